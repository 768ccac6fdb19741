//! What a running node makes of its config: the credentials that it checks and shows ([`access`]), and the values
//! that are in force after a reload ([`live`]).
//!
//! The keys and their checks are in [`node_config`], because `holdfast token` and `holdfast doctor` read a node's
//! config too.

pub mod access;
pub mod live;

pub use node_config::{Config, Grade, Peer, Reading, Remark, effective, environment, join_host_port, reload};
