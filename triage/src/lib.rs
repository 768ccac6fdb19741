//! From what can be seen of a cluster to what an operator is told.
//!
//! Data flows one way, and each stage uses only earlier ones:
//! 1. [`fault`] has the vocabulary: [`Cause`], [`Severity`] and [`Finding`].
//! 2. [`evidence`] asks every node for its report, and joins a round's answers into a [`ClusterView`].
//! 3. [`detectors`] report what is wrong in that view, as findings.
//! 4. [`diagnosis`] groups the findings by their causes.
//! 5. [`ledger`] makes an incident of each cause, follows it from round to round, and decides when people are told.
//! 6. [`changes`] and [`account`] put each [`Incident`] into words.
//! 7. [`protection`] says which safeguards would work in a failure, and [`verdict`] writes the headline and the next step.
//!
//! An [`Observer`] runs the stages in each round, and an [`incident_log`] writes the lines about its incidents.
//!
//! Only the scraper, its probes and that log do IO. The monitor, the recovery daemon and the command all use this crate, so they
//! can't judge the same evidence differently.
//!
//! Invariant: what was not observed is reported as unknown. An observer never blames a node for its own failure to
//! observe. It also never adds up numbers across nodes if they describe replicated data, such as the count of tasks.

pub mod account;
pub mod changes;
pub mod detectors;
pub mod diagnosis;
pub mod evidence;
pub mod fault;
#[cfg(any(test, feature = "fixture"))]
pub mod fixture;
pub mod incident_log;
pub mod ledger;
pub mod observer;
pub mod protection;
pub mod verdict;
pub mod workers;

pub use account::{Incident, diagnose, diagnose_on_host};
pub use evidence::cluster_view::{ClusterView, Memory, NodeState, NodeView};
pub use evidence::report::{NodeReport, ScrapeFailure};
pub use evidence::scrape::Scraper;
pub use fault::cause::Cause;
pub use fault::detail::Detail;
pub use fault::finding::{FaultKind, Finding, Severity};
pub use observer::Observer;
