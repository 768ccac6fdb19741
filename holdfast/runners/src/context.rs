//! What a client tells workers about a batch beyond [`TestBatch`].
//!
//! Older coordinators and workers reject unknown fields in a batch, so this travels as one of its variables.

use crate::ListedTest;
use api::run::TestBatch;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::ops::Range;

pub(crate) const VARIABLE: &str = "HOLDFAST_BATCH";

/// The context of one batch. It is empty if the client is an older one.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct BatchContext {
    /// The client's [`crate::checkout::fingerprints`].
    pub fingerprints: Option<BTreeMap<String, String>>,
    /// The numbers that each worker gives its slots: `gw0`, `gw1` and so on.
    pub slots: BTreeMap<String, Range<u64>>,
    /// How many such numbers there are, or are expected if no worker is there yet.
    pub slot_count: u64,
    /// What pytest's controller tells its workers. Only the plugin reads it.
    pub from_controller: String,
    /// In a rerun, all tests of the group. They run instead of the batch's tests, which alone get a verdict.
    pub whole_group: Vec<ListedTest>,
    /// The identity and the group of each test that runs, as in a [`crate::Listing`].
    pub traits: Vec<(String, Option<usize>)>,
}

impl BatchContext {
    /// Reads the context that came with a batch.
    pub fn of(batch: &TestBatch) -> Result<BatchContext, String> {
        let Some(json) = batch.env.get(VARIABLE) else { return Ok(BatchContext::default()) };
        serde_json::from_str(json).map_err(|e| format!("{VARIABLE} of this batch can't be read: {e}"))
    }

    /// The variable that carries it.
    pub fn variable(&self) -> (String, String) {
        (VARIABLE.to_owned(), serde_json::json!(self).to_string())
    }
}
