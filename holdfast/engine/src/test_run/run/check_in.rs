//! A run's regular exchange with the leader: the run says how much it has yet to submit, and learns which workers have
//! come and gone.

use super::Run;
use super::batch_queue::BatchQueue;
use crate::submit::waiting::WorkerNeeds;
use crate::test_run::roster::takes_tests;
use api::ErrorCode;
use api::fleet::{FleetChanges, RunCheckIn, RunnerExit};
use api::worker::{ARCH_LABEL, WorkerList, WorkerRecord, satisfies};
use cli_base::{CliError, print};
use client::{Client, ClientError, Repeat};
use runners::Runner;
use std::collections::BTreeMap;
use std::env::consts::ARCH;
use std::ops::Range;
use std::time::{Duration, Instant};

const CHECK_IN_INTERVAL: Duration = Duration::from_secs(1);
/// How long a check-in may hold up the run.
const CHECK_IN_LIMIT: Duration = Duration::from_secs(3);
/// After a longer gap all workers are read again, because the cluster reports no change of one that it has forgotten.
const LONGEST_GAP: Duration = Duration::from_secs(60);
/// The slot count that tests see if there is no worker yet.
const EXPECTED_SLOTS: u64 = 2;
/// The most workers whose slots the client numbers. The others choose their own, larger numbers.
const MAX_NUMBERED: usize = 500;
/// The most workers whose slot numbers every batch carries.
const MAX_NUMBERED_IN_BATCH: usize = 4;

impl Run<'_> {
    /// Finds the workers that meet the run's requirements, and numbers their slots for pytest.
    pub async fn find_workers(&mut self, project: &str) -> Result<(), CliError> {
        let mut request = RunCheckIn::default();
        request.project = Some(project.to_owned());
        let fleet = self.fetch_changes(self.client, &request).await?;
        self.prefer_own_architecture(&fleet.workers);

        let mut numbers = number_slots(&fleet.workers);
        self.context.slot_count = numbers.values().map(|range| range.end).max().unwrap_or(0);
        self.cursor = fleet.cursor;
        self.workers.warm.extend(fleet.warm_workers);
        self.workers.update(fleet.workers, true, &self.requirements);
        if self.workers.slots() == 0 {
            self.context.slot_count = self.context.slot_count.max(EXPECTED_SLOTS);
        }
        if self.command.runner != Runner::Pytest {
            return Ok(());
        }

        // A leader that gives a cursor also takes each worker's numbers from the run's record.
        let likely = self.workers.ids_by_likelihood().into_iter().take(MAX_NUMBERED);
        let slots = BTreeMap::from_iter(likely.filter_map(|id| numbers.remove_entry(&id)));
        if slots.len() > MAX_NUMBERED_IN_BATCH && self.cursor.is_some() {
            self.stored_slots = slots;
        } else {
            self.context.slots = slots;
        }
        Ok(())
    }

    /// If workers of several architectures could take the run, requires the client's. Only there do its packages and
    /// programs run, and a test must not pass or fail by the worker that it happens to get.
    fn prefer_own_architecture(&mut self, workers: &[WorkerRecord]) {
        if self.command.workers_environment {
            return;
        }

        let is_candidate = |worker: &&WorkerRecord| {
            takes_tests(worker) && satisfies(&self.requirements, &worker.labels, &worker.resources)
        };
        let labelled = workers.iter().filter(is_candidate).map(|worker| worker.labels.get(ARCH_LABEL));
        // The requirement would also shut out the workers of an earlier release, which name no architecture.
        let Some(architectures) = labelled.collect::<Option<Vec<&String>>>() else { return };
        let (own, others): (Vec<&String>, Vec<&String>) =
            architectures.into_iter().partition(|name| *name == ARCH);
        let Some(other) = others.first() else { return };
        if own.is_empty() {
            return;
        }

        self.requirements.labels.insert(ARCH_LABEL.to_owned(), ARCH.to_owned());
        self.screen.remark(&format!(
            "leaving out {} of another architecture than this machine's {ARCH}; to test there, pass --label {ARCH_LABEL}={}",
            print::counted(others.len(), "worker"),
            print::visible(other)
        ));
    }

    /// Waits until a worker can run the tests, while those show as demand. Fails if there is none after `patience`.
    pub(super) async fn wait_for_first_worker(
        &mut self,
        queue: &mut BatchQueue<'_>,
        needs: &WorkerNeeds,
        patience: Duration,
    ) -> Result<(), CliError> {
        self.screen.set_activity("waiting for a worker that can run the tests");
        let began = Instant::now();
        loop {
            self.check_in(queue).await;
            if self.workers.slots() > 0 {
                return Ok(());
            }
            if began.elapsed() >= patience {
                return needs.wait_for_fitting_worker(self.client, Duration::ZERO).await;
            }
            tokio::time::sleep(CHECK_IN_INTERVAL / 2).await;
        }
    }

    pub(super) async fn check_in_if_due(&mut self, queue: &mut BatchQueue<'_>) {
        if self.checked_in_at.elapsed() >= CHECK_IN_INTERVAL {
            self.check_in(queue).await;
        }
    }

    /// Errors are ignored, because the watch on the batches reports a cluster that does not answer.
    pub(super) async fn check_in(&mut self, queue: &mut BatchQueue<'_>) {
        let before = (self.workers.ids(), self.workers.slots());
        let client = self.client.with_deadline(CHECK_IN_LIMIT);
        let exits = self.update_workers(&client, queue.unsubmitted()).await.unwrap_or_default();
        self.checked_in_at = Instant::now();
        if before != (self.workers.ids(), self.workers.slots()) {
            queue.set_workers(self.workers.ids(), self.workers.slots());
        }

        queue.rounds.keep_exits(exits);
        let withdrawn = self.withdraw(|number| queue.waits_in_vain(number, &self.workers)).await;
        queue.expect_cancelled(withdrawn);
    }

    /// Brings the roster up to date. Returns the reports that draining workers have left.
    pub(super) async fn update_workers(
        &mut self,
        client: &Client,
        unsubmitted: usize,
    ) -> Result<Vec<RunnerExit>, ClientError> {
        let mut request = RunCheckIn::default();
        if self.cursor_read_at.elapsed() < LONGEST_GAP {
            request.since = self.cursor;
        }
        request.requirements = self.requirements.clone();
        request.unsubmitted = unsubmitted as u32;
        let changes = self.fetch_changes(client, &request).await?;

        let is_complete = request.since.is_none() || changes.cursor.is_none();
        self.cursor = changes.cursor;
        self.cursor_read_at = Instant::now();
        self.workers.update(changes.workers, is_complete, &self.requirements);
        Ok(changes.exits)
    }

    /// Nodes of an earlier release give all workers, and no cursor.
    async fn fetch_changes(
        &self,
        client: &Client,
        request: &RunCheckIn,
    ) -> Result<FleetChanges, ClientError> {
        let path = format!("/api/runs/{}/check_in", self.run_id);
        match client.post(&path, request, Repeat::Idempotent).await {
            Err(error) if error.code() == Some(ErrorCode::UnknownEndpoint) => {
                let mut changes = FleetChanges::default();
                changes.workers = client.get::<WorkerList>("/api/workers").await?.workers;
                Ok(changes)
            }
            answer => answer,
        }
    }
}

/// Gives each slot the number that tests see in a name such as `gw0`.
///
/// The workers that this run can't use are included, so that runs with different requirements agree on the numbers.
fn number_slots(workers: &[WorkerRecord]) -> BTreeMap<String, Range<u64>> {
    let mut workers = Vec::from_iter(workers.iter().filter(|worker| takes_tests(worker)));
    workers.sort_by_key(|worker| &worker.worker_id);

    let mut numbers = BTreeMap::new();
    let mut next = 0;
    for worker in workers {
        let first = next;
        next += u64::from(worker.slots);
        numbers.insert(worker.worker_id.clone(), first..next);
    }
    numbers
}
