//! The picture of nodes and links.

use crate::fragments::{Mark, Tone};
use askama::Template;

#[derive(Debug, Clone, Template)]
#[template(path = "topology.html")]
pub struct Topology {
    pub vertices: Vec<Vertex>,
    pub edges: Vec<Edge>,
    /// The same in a sentence.
    pub summary: Mark,
}

#[derive(Debug, Clone)]
pub struct Vertex {
    /// Its name, shortened.
    pub name: String,
    pub href: String,
    pub at: (i32, i32),
    /// The baseline of its name.
    pub label_y: i32,
    pub tone: Tone,
    /// What is drawn inside it.
    pub sign: &'static str,
}

/// The link between two nodes.
#[derive(Debug, Clone)]
pub struct Edge {
    pub from: (i32, i32),
    pub to: (i32, i32),
    /// Whether they hear each other.
    pub tone: Tone,
    /// What is wrong with it.
    pub label: &'static str,
}
