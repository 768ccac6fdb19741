//! From what can be seen of a cluster to what an operator is told.
//!
//! Data flows one way:
//! 1. [`evidence`] asks every node for its report, and joins a round's answers into a [`ClusterView`].
//! 2. [`detectors`] report what is wrong in that view, as [`Finding`]s.
//! 3. [`diagnosis`] groups the findings by their [`Cause`]s.
//! 4. [`ledger`] makes an [`Incident`] of each cause, and follows it from round to round.
//! 5. [`verdict`] writes the headline and the next step, and [`protection`] says which safeguards would work in a
//!    failure.
//!
//! Only the scraper and its probes do IO. The monitor, the recovery daemon and the command all use this crate, so they
//! can't judge the same evidence differently.
//!
//! Invariant: what was not observed is reported as unknown. An observer never blames a node for its own failure to
//! observe. It also never adds up numbers across nodes if they describe replicated data, such as the count of tasks.

pub mod account;
pub mod changes;
pub mod detectors;
pub mod diagnosis;
pub mod evidence;
#[cfg(any(test, feature = "fixture"))]
pub mod fixture;
pub mod ledger;
pub mod observer;
pub mod protection;
pub mod verdict;
pub mod workers;

pub use detectors::detail::Detail;
pub use detectors::finding::{FaultKind, Finding, Severity};
pub use diagnosis::cause::Cause;
pub use evidence::cluster_view::{ClusterView, Memory, NodeState, NodeView};
pub use evidence::report::{NodeReport, ScrapeFailure};
pub use evidence::scrape::Scraper;
pub use ledger::{Incident, diagnose};
pub use observer::Observer;
