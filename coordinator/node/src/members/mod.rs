//! How members come and go, by the rules of [`coordinator_core::members`].
//!
//! - `join`: how a node comes into a cluster that exists.
//! - `member_reconciler`: what the leader does by itself: promote learners, raise the machine's version, and
//!   remove dead members if the config allows it.

pub mod join;
pub mod member_reconciler;
