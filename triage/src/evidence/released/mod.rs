//! PURE. The translator: parses the sentences of releases up to 0.2.0 into the fields that later releases send.
//!
//! Those releases send and store some facts only as text. Each function here is called where such a message arrives or
//! such a record is loaded. It does not change fields that are already set.
//!
//! Invariant: no other code calls the translator, and no other code parses another program's text.
//! `testbed/tests/it/code_rules.rs` lists the permitted callers.
//!
//! Invariant: the strings here are what the old releases wrote, so they never change, and share no constant with current
//! messages. `code_rules.rs` also lists the strings that old observers still look for in current messages.

mod daemon;
mod monitor;
mod node;
#[cfg(test)]
mod tests;
mod titles;

pub use daemon::{explanation, plan};
pub use monitor::{is_repaired, leader_change, missing_history, service_state};
pub use node::{admin_answer, log_line, report, still_running};
pub use titles::{cause_titled, resembled_cause};

pub(super) use daemon::daemon_facts;
pub(crate) use daemon::watchdog;
pub(super) use node::node_facts;
pub(crate) use node::token_refusal;
