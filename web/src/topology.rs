//! The picture of nodes and links.

use crate::fragments::{Mark, Tone};
use askama::Template;

/// The picture.
#[derive(Debug, Clone, Template)]
#[template(path = "topology.html")]
pub struct Topology {
    /// The nodes.
    pub vertices: Vec<Vertex>,
    /// The links.
    pub edges: Vec<Edge>,
    /// The same in a sentence.
    pub summary: Mark,
}

/// A node.
#[derive(Debug, Clone)]
pub struct Vertex {
    /// Its name, shortened.
    pub name: String,
    /// Its page.
    pub href: String,
    /// Its centre.
    pub at: (i32, i32),
    /// The baseline of its name.
    pub label_y: i32,
    /// Its health.
    pub tone: Tone,
    /// What is drawn inside it.
    pub sign: &'static str,
}

/// The link between two nodes.
#[derive(Debug, Clone)]
pub struct Edge {
    /// One end.
    pub from: (i32, i32),
    /// The other end.
    pub to: (i32, i32),
    /// Whether they hear each other.
    pub tone: Tone,
    /// What is wrong with it.
    pub label: &'static str,
}
