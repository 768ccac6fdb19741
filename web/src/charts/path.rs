//! SVG paths in a box of 100 by 100, which the browser stretches to the size of the drawing.
//!
//! In a list of vertices, `None` is a gap in the data.

/// A point, in percent of the width from the left and of the height from the top.
#[derive(Debug, Clone, Copy)]
pub struct Vertex {
    pub x: f64,
    pub y: f64,
}

/// Splits the vertices at the gaps into runs of consecutive vertices.
fn runs(vertices: &[Option<Vertex>]) -> impl Iterator<Item = Vec<Vertex>> {
    let runs = vertices.split(Option::is_none).filter(|run| !run.is_empty());
    runs.map(|run| run.iter().flatten().copied().collect())
}

/// Returns the path that connects the vertices of one run.
fn path_through(run: &[Vertex]) -> String {
    let points: Vec<String> = run.iter().map(|vertex| format!("{:.1} {:.1}", vertex.x, vertex.y)).collect();
    format!("M{}", points.join("L"))
}

/// Returns the path of a line that breaks at every gap.
pub fn line(vertices: &[Option<Vertex>]) -> String {
    runs(vertices).filter(|run| run.len() > 1).map(|run| path_through(&run)).collect()
}

/// Returns a very short line for each vertex that has no neighbour. Round line caps turn each into a dot.
pub fn dots(vertices: &[Option<Vertex>]) -> String {
    runs(vertices).filter(|run| run.len() == 1).map(|run| path_through(&run) + "h.01").collect()
}

/// Returns the path of the area between the line and the bottom.
pub fn area(vertices: &[Option<Vertex>]) -> String {
    let closed = |run: Vec<Vertex>| format!("{}V100H{:.1}Z", path_through(&run), run[0].x);
    runs(vertices).filter(|run| run.len() > 1).map(closed).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_gap_breaks_the_line_and_a_single_value_is_a_dot() {
        let at = |x, y| Some(Vertex { x, y });
        let vertices = [at(0.0, 100.0), at(20.0, 50.0), None, at(60.0, 0.0), None, at(100.0, 0.0)];

        assert_eq!(line(&vertices), "M0.0 100.0L20.0 50.0");
        assert_eq!(area(&vertices), "M0.0 100.0L20.0 50.0V100H0.0Z");
        assert_eq!(dots(&vertices), "M60.0 0.0h.01M100.0 0.0h.01");
    }
}
