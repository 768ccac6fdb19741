//! Learns from the cluster which workers spoil verdicts, so that reruns avoid them.
//!
//! A worker is *suspected* if the cluster lists it as a confirmed bad worker, whether or not it is held, or if it is an
//! outlier in this run (see `report`). It stays so for the rest of the run. The run's other workers are *trusted* while
//! they take tasks.
//!
//! Invariant: once any worker is suspected, every rerun names trusted workers. If there is none, its tests stay failed.

use super::batch_queue::BatchQueue;
use super::{MAX_NAMED_WORKERS, Run};
use api::outcome::WorkerOutcomes;
use api::work::Work;
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

/// How long each request may take. Without an answer, the run continues with what it knows.
const ASK_LIMIT: Duration = Duration::from_secs(3);
/// How long a run waits in all for the cluster to judge its outliers, and how often it asks meanwhile.
const JUDGEMENT_PATIENCE: Duration = Duration::from_secs(5);
const ASK_INTERVAL: Duration = Duration::from_millis(250);

/// What the run knows about the workers that the cluster suspects.
#[derive(Debug, Default)]
pub struct Suspects {
    /// The cluster's evidence, by suspected worker.
    evidence: BTreeMap<String, String>,
    /// The trusted workers, as many as a batch can name. `None` while no worker is suspected.
    pub trusted: Option<Vec<String>>,
    /// The workers on which a test or a batch of this run has failed.
    pub with_failures: BTreeSet<String>,
    /// How much of [`JUDGEMENT_PATIENCE`] is used up.
    waited: Duration,
}

impl Run<'_> {
    /// Finds the run's outliers, and asks the cluster whom it suspects. Makes no request unless a test has failed.
    pub(super) async fn update_suspects(&mut self, queue: &mut BatchQueue<'_>) {
        if queue.report.failed() == 0 {
            return;
        }

        queue.report.find_outliers();
        self.ask_for_bad_workers(queue).await;
        self.ask_for_outliers(queue).await;

        // The cluster needs a moment to judge the rerun that has just passed. Its answer decides on further reruns.
        while queue.report.has_outlier_in_doubt() && queue.suspects.waited < JUDGEMENT_PATIENCE {
            let began = Instant::now();
            tokio::time::sleep(ASK_INTERVAL).await;
            self.ask_for_bad_workers(queue).await;
            queue.suspects.waited += began.elapsed();
        }
        if queue.suspects.evidence.is_empty() && queue.report.outliers.is_empty() {
            return;
        }

        // A rerun waits for a trusted worker that is busy, but not for one that has gone.
        self.check_in(queue).await;
        let mut trusted = self.workers.ids();
        trusted.retain(|id| !queue.suspects.evidence.contains_key(id) && !queue.report.outliers.contains(id));
        trusted.sort_by_key(|id| self.outdated_workers.contains(id));
        trusted.truncate(MAX_NAMED_WORKERS);
        queue.suspects.trusted = Some(trusted);
    }

    /// The cluster has compared the workers over many runs, so it may know an outlier by a single failure in this one.
    async fn ask_for_outliers(&self, queue: &mut BatchQueue<'_>) {
        let client = self.client.with_deadline(ASK_LIMIT);
        let outcomes: WorkerOutcomes = client.get("/api/work/outcomes").await.unwrap_or_default();

        // A slow worker is still better for a rerun than none.
        let named = outcomes.worse_than_peers;
        if self.workers.ids().iter().any(|id| !named.contains(id)) {
            queue
                .report
                .outliers
                .extend(named.into_iter().filter(|id| queue.suspects.with_failures.contains(id)));
        }
    }

    async fn ask_for_bad_workers(&mut self, queue: &mut BatchQueue<'_>) {
        // A node of an earlier release lacks the route, and suspects nobody.
        let client = self.client.with_deadline(ASK_LIMIT);
        let mut work: Work = client.get("/api/work").await.unwrap_or_default();
        work.bound();

        let suspects = &mut queue.suspects;
        let confirmed = work.bad_workers.into_iter().filter(|bad| bad.confirmed);
        suspects.evidence.extend(confirmed.map(|bad| (bad.worker_id, bad.evidence)));
        queue.report.bad_workers.clone_from(&suspects.evidence);
        queue.report.bad_workers.retain(|id, _| suspects.with_failures.contains(id));
    }
}
