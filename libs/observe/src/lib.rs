//! What an observer sees of a cluster, and what is wrong in it.
//!
//! Data flows one way. [`scrape`] asks every node for its report, [`cluster_view`] joins the answers of a
//! round into a [`ClusterView`], [`detectors`] name what is wrong in it as [`Finding`]s,
//! [`diagnose`] folds those into one [`Incident`] for each cause, and an
//! [`Observer`] keeps what one round needs of those before it. Only [`scrape`] and its probes touch the world; the rest
//! are functions of their arguments. The monitor and the recovery daemon both look through this crate, so
//! they can't see a cluster differently.
//!
//! Invariant: what was not observed is said to be unknown. An observer never turns its own blindness into
//! a statement about a node, and it never adds up what replicas each hold whole.

pub mod cause;
pub mod cluster_view;
mod continuity;
pub mod daemon_api;
pub mod dashboard;
pub mod detectors;
pub mod diagnosis;
pub mod events;
pub mod finding;
#[cfg(any(test, feature = "fixture"))]
pub mod fixture;
pub mod incident_id;
pub mod lineage;
pub mod observer;
mod probe;
pub mod report;
pub mod scrape;
pub mod sentences;
pub mod storage;
pub mod verdict;

pub use cause::Cause;
pub use cluster_view::{ClusterView, Memory, NodeState, NodeView};
pub use continuity::RELAPSE_SECONDS;
pub use diagnosis::{Incident, diagnose};
pub use finding::{FaultKind, Finding, Severity};
pub use observer::Observer;
pub use report::{NodeReport, ScrapeFailure};
pub use scrape::Scraper;
