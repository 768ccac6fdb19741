//! What nodes and daemons report, and what probes find.

pub mod alerting;
pub mod client_probe;
pub mod cluster_view;
pub mod daemon_api;
pub mod daemon_orders;
pub(crate) mod difference;
pub(crate) mod disk_use;
pub mod episode;
pub mod events;
pub mod exits;
pub mod host_facts;
pub mod known_changes;
pub mod lineage;
pub mod pods;
mod probe;
pub mod recording;
pub mod released;
pub mod report;
pub mod roster;
pub mod safeguards;
pub mod scrape;
pub mod storage;
