//! Cuts the batches that still wait into smaller ones when workers join, so that the newcomers get their share.

use super::batch_queue::BatchQueue;
use super::{Run, cancel};
use crate::print;
use crate::test_run::history::History;
use api::task::{PAGE_MAX, TaskPage, TaskState};
use api::worker::WorkerRecord;
use runners::ListedTest;
use std::collections::HashSet;
use std::time::Duration;

/// How long a worker that has just joined is given to take a batch. Cancelling one that it is taking would waste a start.
const SETTLING: Duration = Duration::from_millis(200);

impl Run<'_> {
    pub(super) async fn welcome(
        &mut self,
        joiners: Vec<WorkerRecord>,
        queue: &mut BatchQueue<'_>,
        history: &History,
    ) {
        joiners.into_iter().for_each(|worker| self.add_worker(worker));
        queue.set_workers(self.names(), self.slots());
        tokio::time::sleep(SETTLING).await;

        let waiting = self.waiting_batches(queue).await;
        let tests_of = |numbers: &[usize], queue: &BatchQueue<'_>| -> Vec<ListedTest> {
            let batches = numbers.iter().filter_map(|number| queue.sent[*number].as_ref());
            let names: HashSet<&String> =
                batches.flat_map(|batch| &batch.tests).map(|listed| &listed.test).collect();
            queue.listing.tests.iter().filter(|listed| names.contains(&listed.test)).cloned().collect()
        };
        // Batches that name their workers have to be replaced in any case, to let the newcomers in.
        let finer = self.cut(&tests_of(&waiting, queue), queue.listing, history, self.slots(), true);
        if waiting.is_empty() || (finer.len() <= waiting.len() && !self.is_choosy) {
            return;
        }

        // The last batch is the least likely to start meanwhile.
        let mut cancelled = Vec::new();
        queue.expect_cancelled(&waiting);
        for number in waiting.into_iter().rev() {
            if cancel(self.client, &self.open[&number]).await == Some(TaskState::Cancelled) {
                cancelled.push(number);
            }
        }
        let batches = self.cut(&tests_of(&cancelled, queue), queue.listing, history, self.slots(), true);
        for number in cancelled {
            queue.sent[number] = None;
            self.open.remove(&number);
        }

        let count = print::counted_as(batches.len(), "batch", "batches");
        let slots = print::counted(self.slots(), "slot");
        self.screen
            .remark(&format!("workers have joined: the tests that wait are now in {count}, for {slots}"));
        queue.next.extend(self.batches(batches));
    }

    /// The numbers of the batches that no worker has yet, and whose tests may run in any company.
    async fn waiting_batches(&self, queue: &BatchQueue<'_>) -> Vec<usize> {
        let path = format!("/api/tasks?run={}&status={}&limit={PAGE_MAX}", self.number, TaskState::Pending);
        let Ok(page) = self.client.get::<TaskPage>(&path).await else { return Vec::new() };
        let pending: HashSet<String> = page.tasks.into_iter().map(|task| task.task_id).collect();

        let waiting =
            self.open.iter().filter(|(number, id)| pending.contains(*id) && queue.may_be_cut(**number));
        waiting.map(|(number, _)| *number).collect()
    }
}
