//! Tables: aligned columns without borders.
//!
//! A pipe gets the whole table, with one line for each row. A terminal that is too narrow gets the same content in more
//! lines: cells are broken at their spaces, and a column that still does not fit becomes a *note* below each row. No word
//! is split or cut, so an id can always be copied.

use crate::print;
use crate::style::{Palette, Tone};
use crate::wrap::{self, width};

/// The columns that a cell takes beyond its text: a space on each side.
const PADDING: usize = 2;
/// A cell is not broken into lines that are narrower than this.
const MIN_TEXT_COLUMNS: usize = 14;

/// A table whose cells are safe to show on a terminal.
#[derive(Debug)]
pub struct Table {
    header: Vec<String>,
    /// The column that a row's tone colours.
    state_column: usize,
    rows: Vec<(Tone, Vec<String>)>,
}

/// A column that is shown as such, and how wide its text may be.
#[derive(Debug, Clone, Copy)]
struct Column {
    index: usize,
    width: usize,
}

impl Table {
    /// Each row comes with a tone, which colours its cell in `state_column`.
    pub fn new<const N: usize>(
        header: [&str; N],
        state_column: usize,
        rows: impl IntoIterator<Item = (Tone, [String; N])>,
    ) -> Table {
        let rows =
            rows.into_iter().map(|(tone, row)| (tone, row.iter().map(|cell| print::visible(cell)).collect()));
        Table { header: header.map(str::to_owned).into(), state_column, rows: rows.collect() }
    }

    /// Whether standard output can show each row on one line.
    pub fn fits(&self) -> bool {
        wrap::columns_of(std::io::stdout())
            .is_none_or(|columns| total_width(&self.whole_columns()) <= columns)
    }

    /// Prints the table on standard output.
    pub fn print(&self) {
        print::verbatim(&self.render(Palette::of_stdout(), wrap::columns_of(std::io::stdout())));
    }

    /// Renders the table for a terminal of this width, or else for a pipe.
    fn render(&self, palette: Palette, terminal_width: Option<usize>) -> String {
        let whole = self.whole_columns();
        let Some(limit) = terminal_width.filter(|limit| total_width(&whole) > *limit) else {
            return self.grid(palette, &whole).0.join("\n");
        };

        let shown = self.fitting_columns(limit);
        let is_noted = |index: &usize| shown.iter().all(|column| column.index != *index);
        let (shared_notes, own_notes): (Vec<usize>, Vec<usize>) =
            (0..self.header.len()).filter(is_noted).partition(|index| self.is_same_in_all_rows(*index));

        // Put each row's notes after the row's last line.
        let (grid_lines, heights) = self.grid(palette, &shown);
        let mut grid_lines = grid_lines.into_iter();
        let mut lines = Vec::from_iter(grid_lines.by_ref().take(heights[0]));
        for ((_, row), height) in self.rows.iter().zip(&heights[1..]) {
            lines.extend(grid_lines.by_ref().take(*height));
            lines.extend(self.notes(row, &own_notes).map(|note| format!("   {note}")));
        }
        if let Some((_, row)) = self.rows.first() {
            lines.extend(self.notes(row, &shared_notes).map(|note| format!(" In all rows, {note}")));
        }
        wrap::fitted(&lines.join("\n"), Some(limit))
    }

    /// The texts of one column, with its title first.
    fn cells(&self, index: usize) -> impl Iterator<Item = &String> {
        std::iter::once(&self.header[index]).chain(self.rows.iter().map(move |(_, row)| &row[index]))
    }

    fn is_same_in_all_rows(&self, index: usize) -> bool {
        self.rows.len() > 1 && self.rows.iter().all(|(_, row)| row[index] == self.rows[0].1[index])
    }

    /// The cells of `row` in these columns, each after its title. Empty cells are left out.
    fn notes(&self, row: &[String], columns: &[usize]) -> impl Iterator<Item = String> {
        let filled = columns.iter().filter(|index| !["", "-"].contains(&row[**index].as_str()));
        filled.map(|index| {
            format!("{}: {}", self.header[*index].to_lowercase(), row[*index].replace('\n', " "))
        })
    }

    /// Every column, as wide as its widest line.
    fn whole_columns(&self) -> Vec<Column> {
        let widest_line = |index: usize| self.cells(index).flat_map(|cell| cell.lines()).map(width).max();
        (0..self.header.len()).map(|index| Column { index, width: widest_line(index).unwrap_or(0) }).collect()
    }

    /// Chooses the columns that are shown within `limit`, and their widths.
    fn fitting_columns(&self, limit: usize) -> Vec<Column> {
        let whole = self.whole_columns();
        let narrowest = |column: &Column| {
            let words = self.cells(column.index).flat_map(|cell| cell.split([' ', '\n']));
            let widest_word = words.map(width).max().unwrap_or(0);
            Column { width: widest_word.max(column.width.min(MIN_TEXT_COLUMNS)), ..*column }
        };
        let mut shown = Vec::from_iter(whole.iter().map(narrowest));

        // Turn columns into notes until the others fit. Later columns matter less, so take the last one that makes enough
        // room by itself, or else the widest. The first column and the state always stay.
        while total_width(&shown) > limit {
            let excess = total_width(&shown) - limit;
            let movable = || shown.iter().filter(|column| ![0, self.state_column].contains(&column.index));
            let sufficient = movable().rfind(|column| column.width + PADDING >= excess);
            let Some(&moved) = sufficient.or_else(|| movable().max_by_key(|column| column.width)) else {
                break;
            };
            shown.retain(|column| column.index != moved.index);
        }

        // Share the remaining room among the columns with broken cells, the narrowest first.
        for _ in total_width(&shown)..limit {
            let broken = shown.iter_mut().filter(|column| column.width < whole[column.index].width);
            let Some(column) = broken.min_by_key(|column| column.width) else { break };
            column.width += 1;
        }
        shown
    }

    /// Aligns these columns. Returns the lines, and how many of them the header and each row take.
    fn grid(&self, palette: Palette, columns: &[Column]) -> (Vec<String>, Vec<usize>) {
        let mut grid = comfy_table::Table::new();
        grid.load_style(comfy_table::presets::NOTHING);
        // The palette has decided on colour already, so the library must not look at the terminal again.
        grid.enforce_styling();
        grid.style_text_only();

        let mut heights = Vec::new();
        let mut cells_of = |row: &[String], tone_of: &dyn Fn(usize) -> Tone| {
            let texts =
                Vec::from_iter(columns.iter().map(|column| broken_cell(&row[column.index], column.width)));
            heights.push(texts.iter().map(|text| text.split('\n').count()).max().unwrap_or(1));
            let cells =
                columns.iter().zip(texts).map(|(column, text)| palette.cell(tone_of(column.index), &text));
            Vec::from_iter(cells)
        };
        grid.set_header(cells_of(&self.header, &|_| Tone::Strong));
        for (tone, row) in &self.rows {
            grid.add_row(cells_of(row, &|index| {
                if index == self.state_column { *tone } else { Tone::Plain }
            }));
        }
        (grid.trim_fmt().split('\n').map(str::to_owned).collect(), heights)
    }
}

/// The width of a line with these columns. The space after the last one is not printed.
fn total_width(columns: &[Column]) -> usize {
    columns.iter().map(|column| column.width + PADDING).sum::<usize>().saturating_sub(1)
}

/// Breaks a cell at its spaces into lines of at most `limit` columns.
fn broken_cell(cell: &str, limit: usize) -> String {
    if cell.lines().all(|line| width(line) <= limit) {
        return cell.to_owned();
    }

    let mut lines: Vec<String> = Vec::new();
    for word in cell.split([' ', '\n']).filter(|word| !word.is_empty()) {
        match lines.last_mut() {
            Some(line) if width(line) + 1 + width(word) <= limit => *line += &format!(" {word}"),
            _ => lines.push(word.to_owned()),
        }
    }
    lines.join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn table<const N: usize>(header: [&str; N], rows: &[[&str; N]]) -> Table {
        Table::new(header, 1, rows.iter().map(|row| (Tone::Bad, row.map(str::to_owned))))
    }

    #[test]
    fn colour_moves_no_column() {
        let table = table(["NAME", "STATE", "BY"], &[["größe", "failed", "a"], ["\x1b[31mb", "ok", "b"]]);
        let plain = table.render(Palette::Plain, None);
        let coloured = table.render(Palette::Colour, None);

        assert_eq!(plain, " NAME   STATE   BY\n größe  failed  a\n b      ok      b");
        assert_ne!(coloured, plain);
        assert_eq!(print::visible(&coloured), plain);
    }

    #[test]
    fn a_narrow_terminal_gets_broken_cells_and_then_notes() {
        let rows = [
            ["a", "failed", "the disk of this host is full", "01ARZ3NDEKTSV4RRFFQ6"],
            ["b", "ok", "-", "01BX5ZZKBKACTAV9WEVG"],
        ];
        let table = table(["TASK", "STATE", "ERROR", "ID"], &rows);

        assert_eq!(table.render(Palette::Plain, None).lines().count(), 3);
        let expected = [
            " TASK  STATE   ERROR",
            " a     failed  the disk of this",
            "               host is full",
            "   id: 01ARZ3NDEKTSV4RRFFQ6",
            " b     ok      -",
            "   id: 01BX5ZZKBKACTAV9WEVG",
        ];
        assert_eq!(table.render(Palette::Plain, Some(34)), expected.join("\n"));
    }

    proptest! {
        #![proptest_config(ProptestConfig {
            cases: 100, rng_seed: proptest::test_runner::RngSeed::Fixed(1), ..ProptestConfig::default()
        })]

        #[test]
        fn a_table_fits_and_keeps_every_word(
            rows in prop::collection::vec(prop::array::uniform6("([a-z节]{1,12}[ \n]){0,5}"), 0..5),
            columns in 60_usize..120,
        ) {
            let table = Table::new(["A", "B", "C", "D", "E", "F"], 1, rows.iter().map(|row| (Tone::Good, row.clone())));
            let text = table.render(Palette::Plain, Some(columns));

            prop_assert!(text.lines().all(|line| width(line) <= columns), "{}", text);
            for word in rows.iter().flatten().flat_map(|cell| cell.split_whitespace()) {
                prop_assert!(text.contains(word), "{} is not in {}", word, text);
            }
        }
    }
}
