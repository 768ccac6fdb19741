//! The coordinator: a node from its config to its end, and the command line.

pub mod boot;
pub mod cli;
pub mod commands;
pub mod server;
