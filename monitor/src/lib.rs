//! The monitor, which watches the cluster. In each round, it requests one report from every node.
//!
//! [`triage`] fetches the reports, joins them into a `ClusterView` and diagnoses what is wrong. This crate
//! schedules the rounds ([`rounds`]), stores their results ([`history`], [`journal`]) and shows them ([`pages`],
//! [`http`], [`metrics`]).

pub mod access;
pub mod actions;
pub mod audit_feed;
pub mod change_log;
pub mod cli;
mod clock_watch;
pub mod cluster_history;
pub mod config;
pub mod daemon;
pub mod directory;
pub mod discovery;
pub mod history;
pub mod http;
pub mod incidents;
pub mod journal;
pub mod last_lines;
pub mod metrics;
pub mod pages;
mod pools;
pub mod rounds;
mod safeguards;
pub mod self_check;
pub mod service;
pub mod shared;
pub mod stream;

pub use config::MonitorConfig;
pub use service::{Service, ServiceError};
pub use web::embed_manual;
