//! What a client tells workers about a batch beyond [`TestBatch`].
//!
//! Older coordinators and workers reject unknown fields in a batch, so this travels as one of its variables.

use api::run::TestBatch;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

pub(crate) const VARIABLE: &str = "HOLDFAST_BATCH";

/// The context of one batch. It is empty if the client is an older one.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct BatchContext {
    /// The client's [`crate::checkout::fingerprints`].
    pub fingerprints: Option<BTreeMap<String, String>>,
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
