//! The daemon from outside: its decisions as tables, its executor on real processes, its API.

mod alerting;
mod api_calls;
mod containment;
mod decisions;
mod deferral;
mod fake;
mod gates;
mod history;
mod holds;
mod leadership;
mod orders;
mod paging;
mod pauses;
mod privileges;
mod process;
mod program;
mod recorded;
mod repair_steps;
mod reporting;
mod rules;
mod sample;
mod simulated;
#[path = "../../../testbed/src/skip.rs"]
mod skip;
mod witnesses;
