//! The values of the variables that runs pass by name ([`api::variables`]).
//!
//! Invariant: the values are only in the memory of the leader, and only until their run ends. They are not replicated,
//! because a client repeats its offer.

use api::run::RunState;
use api::variables::{PassedNames, Variables};
use coordinator_node::Node;
use parking_lot::Mutex;
use serde::Deserialize;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The most runs that have values here. With [`api::variables::MAX_BYTES`] each, they take 32 MiB.
const MAX_RUNS: usize = 512;
/// How long an offer lasts before its run has started. Workers prepare for a run while its client still lists the tests.
const UNSTARTED_LIMIT: Duration = Duration::from_secs(15);
const SWEEP_INTERVAL: Duration = Duration::from_secs(1);

/// Why values are not taken or given.
#[derive(Debug, thiserror::Error)]
pub enum VariablesError {
    #[error("{MAX_RUNS} runs already pass variables by name; try again when one of them has ended")]
    TooManyRuns,
    #[error("worker `{worker_id}` holds no lease with the token {token}")]
    NoLease { worker_id: String, token: u64 },
}

struct Offer {
    variables: Variables,
    made_at: Instant,
}

/// The offers of the runs' clients.
pub struct RunVariables {
    node: Node,
    by_run_id: Mutex<HashMap<String, Offer>>,
}

impl RunVariables {
    pub fn new(node: Node) -> RunVariables {
        RunVariables { node, by_run_id: Mutex::default() }
    }

    /// Keeps the values for the run with this id, which need not have started.
    pub fn offer(&self, run_id: String, variables: Variables) -> Result<(), VariablesError> {
        let mut offers = self.by_run_id.lock();
        if offers.len() >= MAX_RUNS && !offers.contains_key(&run_id) {
            return Err(VariablesError::TooManyRuns);
        }
        offers.insert(run_id, Offer { variables, made_at: Instant::now() });
        Ok(())
    }

    /// Returns the values for the task that this worker holds under `token`. They are empty if no client offers any.
    pub fn of_lease(&self, worker_id: &str, token: u64) -> Result<Variables, VariablesError> {
        let no_lease = || VariablesError::NoLease { worker_id: worker_id.to_owned(), token };
        let lease = self.node.machine().lease(token);
        let lease = lease.filter(|lease| lease.worker_id == worker_id).ok_or_else(no_lease)?;
        let spec = self.node.machine().spec(&lease.task_id).ok_or_else(no_lease)?;
        let Some(passed) = names_in_config(&spec.config) else { return Ok(Variables::default()) };

        let offers = self.by_run_id.lock();
        Ok(offers.get(&passed.run_id).map(|offer| offer.variables.clone()).unwrap_or_default())
    }

    /// Keeps forgetting the values that are no longer needed, until it is aborted.
    pub async fn run(self: Arc<Self>) {
        loop {
            tokio::time::sleep(SWEEP_INTERVAL).await;
            self.sweep();
        }
    }

    /// Forgets the values of the runs that have ended. A node that does not lead forgets all.
    pub fn sweep(&self) {
        let leads = self.node.leads();
        self.by_run_id.lock().retain(|run_id, offer| leads && self.is_needed(run_id, offer));
    }

    fn is_needed(&self, run_id: &str, offer: &Offer) -> bool {
        let machine = self.node.machine();
        match machine.run_of_id(run_id).and_then(|number| machine.run(number)) {
            Some(run) => run.state() == RunState::Running,
            None => offer.made_at.elapsed() < UNSTARTED_LIMIT,
        }
    }
}

fn names_in_config(config: &str) -> Option<PassedNames> {
    #[derive(Deserialize)]
    struct WithEnv {
        env: BTreeMap<String, String>,
    }
    let WithEnv { env } = serde_json::from_str(config).ok()?;
    PassedNames::from_env(&env).ok()?
}
