//! The node's services: the work that a node does beside Raft, in the background or for a route.
//!
//! Invariant: a service receives the parts that it uses and nothing else, so its constructor shows what it may
//! touch. No service knows the router: `coordinator-http` calls them and turns their results into responses.

pub mod admission;
pub mod backup;
pub mod callers;
pub mod changes;
pub mod clean_up;
pub mod config_drift;
pub mod crash_log;
pub mod daemons;
pub mod dispatch;
pub mod divergence;
pub mod drill;
pub mod event_watch;
pub mod fence;
mod flood;
pub mod gauges;
mod growth;
pub mod health;
pub mod history;
pub mod integrity;
pub mod keyring_watch;
pub mod piece_cache;
pub mod probe;
pub mod revoked_tokens;
pub mod run_variables;
pub mod safeguards;
pub mod self_repair;
pub mod start_watch;
pub mod statements;
pub mod submissions;
pub mod timeline;
pub mod trouble;
