//! What a client tells workers about a batch beyond [`TestBatch`].
//!
//! Older coordinators and workers reject unknown fields in a batch, so the context travels as JSON in one of the
//! batch's environment variables.

use crate::ListedTest;
use crate::needs::Environment;
use api::run::TestBatch;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::ops::Range;

/// The environment variable that carries the context.
pub(crate) const VARIABLE: &str = api::fleet::CONTEXT_VARIABLE;

/// The context of one batch. It is empty if the client is an older one.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct BatchContext {
    /// The client's [`crate::checkout::fingerprints`].
    pub fingerprints: Option<BTreeMap<String, String>>,
    /// For each worker, the range of numbers that it gives its slots. A number appears in a name such as `gw0` or
    /// `gw1`. In a large fleet the client leaves this empty, and the leader adds the range of the batch's worker.
    pub slots: BTreeMap<String, Range<u64>>,
    /// The number of slots of all workers together, or the expected number if no worker has joined yet.
    pub slot_count: u64,
    /// What pytest's controller tells its workers. Only the plugin reads it.
    pub from_controller: String,
    /// In a rerun, the tests that the process of the first try ran. The rerun executes all of these, but reports
    /// verdicts only for the tests that the batch itself names.
    pub whole_group: Vec<ListedTest>,
    /// The tests in `whole_group` that are known to fail.
    pub failed: Vec<String>,
    /// The identity and the group of each test that runs. The order is that of `whole_group` or, if that is empty, of the
    /// batch's tests. Only batches for pytest have these.
    #[serde(rename = "traits")]
    pub identities_and_groups: Vec<IdentityAndGroup>,
    /// Whether no other batch of the run executes at the same time, so that the runner may schedule the tests as its
    /// configuration says.
    pub is_alone: bool,
    /// Whether the runner waits for the slot's next batch instead of ending. The client then sends [`Errand::End`].
    pub stays: bool,
    /// How long a worker keeps the processes that tests left running, counted from the run's last batch. An
    /// [`Errand::Release`] ends them earlier. With 0, the processes end with their batch.
    pub linger_seconds: u64,
    /// The patterns of `--bring-back`. `None` if the client is of an earlier release, which fetches no files.
    pub bring_back: Option<Vec<String>>,
    /// What the worker is to do, if the batch has no tests.
    pub errand: Option<Errand>,
    /// What a worker checks before it uses an environment.
    pub environment: Environment,
    /// The part of the task's time limit that is meant for fetching files, and that the tests don't get.
    pub preparing_seconds: f64,
    /// In a batch without tests, where its run comes from. Only the nodes read it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub run: Option<api::run::RunDescription>,
}

/// A test's entries in [`crate::Listing::identities`] and [`crate::Listing::groups`]. In JSON, they are a pair.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "(String, Option<usize>)", into = "(String, Option<usize>)")]
pub struct IdentityAndGroup {
    /// Empty if the test has no identity.
    pub identity: String,
    pub group: Option<usize>,
}

impl From<(String, Option<usize>)> for IdentityAndGroup {
    fn from((identity, group): (String, Option<usize>)) -> IdentityAndGroup {
        IdentityAndGroup { identity, group }
    }
}

impl From<IdentityAndGroup> for (String, Option<usize>) {
    fn from(test: IdentityAndGroup) -> (String, Option<usize>) {
        (test.identity, test.group)
    }
}

/// What a batch without tests asks of its worker.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Errand {
    /// End the runner with this [`crate::Supplement::process`], and report how it ended.
    End(u64),
    /// The run with this session name is over: end everything that it has left on the worker.
    Release(String),
}

impl BatchContext {
    /// Reads the context that came with a batch.
    pub fn of(batch: &TestBatch) -> Result<BatchContext, String> {
        let Some(json) = batch.env.get(VARIABLE) else { return Ok(BatchContext::default()) };
        serde_json::from_str(json).map_err(|e| format!("{VARIABLE} of this batch can't be read: {e}"))
    }

    /// Returns the batch with all tests that its process runs. In a rerun, these are the tests of `whole_group`,
    /// including those that get no verdict.
    pub(crate) fn widen(batch: &TestBatch) -> TestBatch {
        let whole = BatchContext::of(batch).unwrap_or_default().whole_group;
        if whole.is_empty() {
            return batch.clone();
        }
        let (tests, places) = whole.into_iter().map(|listed| (listed.test, listed.place)).unzip();
        TestBatch { tests, places, ..batch.clone() }
    }

    /// Returns the name and value of the environment variable that carries this context.
    pub fn variable(&self) -> (String, String) {
        (VARIABLE.to_owned(), serde_json::json!(self).to_string())
    }
}
