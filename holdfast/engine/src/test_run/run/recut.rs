//! Cuts the batches that still wait into smaller ones when workers join, so that the new workers get their share.

use super::batch_queue::BatchQueue;
use super::{Run, cancel};
use crate::test_run::history::History;
use api::task::{PAGE_MAX, TaskPage, TaskState};
use api::worker::WorkerRecord;
use cli_base::print;
use runners::ListedTest;
use std::collections::HashSet;
use std::time::Duration;

/// The time that a new worker gets to take its first batch. Cancelling a batch that it is taking would waste a start.
const FIRST_BATCH_PAUSE: Duration = Duration::from_millis(200);

impl Run<'_> {
    /// Adds workers that have joined, and replaces the waiting batches if that lets those workers do more.
    pub(super) async fn share_with_new_workers(
        &mut self,
        new_workers: Vec<WorkerRecord>,
        queue: &mut BatchQueue<'_>,
        history: &History,
    ) {
        for worker in new_workers {
            self.add_worker(worker);
        }
        queue.set_workers(self.worker_ids(), self.slots());
        tokio::time::sleep(FIRST_BATCH_PAUSE).await;

        let waiting = self.waiting_batches(queue).await;
        if waiting.is_empty() {
            return;
        }
        // Batches that name their workers have to be replaced in any case, or the new workers could not take them.
        let gives_more_batches = self.recut(&waiting, queue, history).len() > waiting.len();
        if !gives_more_batches && !self.must_name_workers {
            return;
        }

        // Cancelling begins with the last batch, which is the least likely to start meanwhile.
        let mut cancelled: Vec<usize> = Vec::new();
        queue.expect_cancelled(&waiting);
        for number in waiting.into_iter().rev() {
            if cancel(self.client, &self.open_tasks[&number]).await == Some(TaskState::Cancelled) {
                cancelled.push(number);
            }
        }

        let batches = self.recut(&cancelled, queue, history);
        for number in cancelled {
            queue.sent[number] = None;
            self.open_tasks.remove(&number);
        }

        let count = print::counted_as(batches.len(), "batch", "batches");
        let slots = print::counted(self.slots(), "slot");
        self.screen
            .remark(&format!("workers have joined: the tests that wait are now in {count}, for {slots}"));
        queue.next.extend(self.batches_from_plan(batches));
    }

    /// Divides the tests of the sent batches with these numbers anew, for the slots that the run has now.
    fn recut(&self, numbers: &[usize], queue: &BatchQueue<'_>, history: &History) -> Vec<Vec<ListedTest>> {
        let batches = numbers.iter().filter_map(|number| queue.sent[*number].as_ref());
        let names: HashSet<&String> =
            batches.flat_map(|batch| &batch.tests).map(|listed| &listed.test).collect();
        let tests: Vec<ListedTest> =
            queue.listing.tests.iter().filter(|listed| names.contains(&listed.test)).cloned().collect();

        let is_for_new_workers = true;
        self.divide_into_batches(&tests, queue.listing, history, self.slots(), is_for_new_workers)
    }

    /// Returns the numbers of the batches that no worker has taken yet, and whose tests need not stay together.
    async fn waiting_batches(&self, queue: &BatchQueue<'_>) -> Vec<usize> {
        let path = format!("/api/tasks?run={}&status={}&limit={PAGE_MAX}", self.number, TaskState::Pending);
        let Ok(page) = self.client.get::<TaskPage>(&path).await else { return Vec::new() };
        let pending: HashSet<String> = page.tasks.into_iter().map(|task| task.task_id).collect();

        let mut waiting = Vec::new();
        for (number, task_id) in &self.open_tasks {
            if pending.contains(task_id) && queue.may_be_cut(*number) {
                waiting.push(*number);
            }
        }
        waiting
    }
}
