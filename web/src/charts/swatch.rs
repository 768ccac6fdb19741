//! The colour and shape by which a line, or a node, is recognised.

use askama::Template;

/// The classes that set `--series` to the colour of a node. `charts.css` defines them.
const NODE_CLASSES: [&str; Swatch::NODES] = [
    "node-colour-0",
    "node-colour-1",
    "node-colour-2",
    "node-colour-3",
    "node-colour-4",
    "node-colour-5",
    "node-colour-6",
    "node-colour-7",
];

/// The shapes, as SVG paths around the origin. They are for readers who can't tell the colours apart.
const SHAPES: [&str; Swatch::NODES] = [
    "M-4 0a4 4 0 1 0 8 0a4 4 0 1 0-8 0z",                   // circle
    "M-3.6-3.6h7.2v7.2h-7.2z",                              // square
    "M0-4.6L4.8 3.8H-4.8z",                                 // triangle
    "M0-5L5 0L0 5L-5 0z",                                   // diamond
    "M0 4.6L4.8-3.8H-4.8z",                                 // triangle, pointing down
    "M-1.5-4.5h3v3h3v3h-3v3h-3v-3h-3v-3h3z",                // plus
    "M-4.5-4.5L0-2L4.5-4.5L2 0L4.5 4.5L0 2L-4.5 4.5L-2 0z", // star
    "M-5-2h10v4h-10z",                                      // bar
];

/// A colour with a shape. Rendered, it is the small key before a name.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Template)]
#[template(path = "swatch.html")]
pub struct Swatch {
    class: &'static str,
    shape: &'static str,
}

impl Swatch {
    /// How many nodes get a colour of their own.
    pub const NODES: usize = 8;

    /// The main line of a chart that is not about a node.
    pub const MAIN: Swatch = Swatch { class: "main-colour", shape: SHAPES[0] };
    /// The line that the main line is compared with.
    pub const SECOND: Swatch = Swatch { class: "second-colour", shape: SHAPES[3] };
    /// A line that counts failures.
    pub const FAILED: Swatch = Swatch { class: "failed-colour", shape: SHAPES[6] };

    /// Returns the swatch of the node in this slot. When the colours are used up, they repeat with other shapes.
    pub fn of_node(slot: usize) -> Swatch {
        let colour = slot % Swatch::NODES;
        let shape = (colour + slot / Swatch::NODES) % Swatch::NODES;
        Swatch { class: NODE_CLASSES[colour], shape: SHAPES[shape] }
    }

    /// Returns the CSS class that sets `--series` to the swatch's colour.
    pub fn class(&self) -> &'static str {
        self.class
    }

    pub fn shape(&self) -> &'static str {
        self.shape
    }
}

impl Default for Swatch {
    fn default() -> Self {
        Swatch::MAIN
    }
}
