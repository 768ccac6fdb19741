//! The node's services: the work that a node does beside Raft, in the background or for a route.

pub mod backup;
pub mod dispatch;
pub mod health;
pub mod integrity;
pub mod self_repair;
