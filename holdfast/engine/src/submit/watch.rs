//! Follows many tasks to their end, with few requests to the cluster.
//!
//! Asking for every task every second would overload the cluster. A *sweep* takes three steps instead:
//!
//! 1. It reads the first page of the list of pending tasks.
//! 2. It reads the list of assigned and running tasks.
//! 3. It fetches the record of each task that has probably ended, which also brings the task's result.
//!
//! Tasks are listed in the order of submission, and usually start in that order. So if task 7 is listed as pending
//! and task 3 is in neither list, then task 3 has probably ended. A run of N tasks costs about N requests for
//! records, and a few small lists a second.
//!
//! Nothing is concluded from a list alone: a task counts as ended when its own record says so.
//! Tasks may start out of order, because retries wait, only some workers have a label, or other runs
//! come first. So after a sweep that finds no ended task, the next one reads twice as many pages,
//! until the entire list is covered.
//!
//! A watch of a test run asks the cluster which of the run's tasks have ended, by long poll. It sweeps only if that
//! leaves a task unaccounted for, or if the nodes are of an earlier release.
//!
//! If none of our tasks runs for some seconds, the cluster is asked why.
//!
//! The lists may hold the tasks of other clients too. *Our* tasks are those that the [`Watch`] follows. Such a task is
//! *open* until its end has been reported. Its *number* is its position in the order of submission, counted from 0.
//! Each record that step 3 fetches is a *guess*, which is right if the task has indeed ended.

use super::waiting::{PATIENCE, WaitReason, WorkerNeeds};
use api::ErrorCode;
use api::fleet::RunProgress;
use api::task::{Attempt, TaskPage, TaskRecord, TaskState};
use cli_base::error::WatchError;
use client::{Client, ClientError};
use futures_util::StreamExt;
use std::collections::{BTreeMap, HashMap, HashSet};
use std::time::{Duration, Instant};

/// The number of tasks on one page of a list.
const PAGE_TASKS: usize = 200;
/// The most pages of one list that one sweep reads.
const MAX_PAGES: usize = 1000;
/// The most requests for single tasks that are under way at once.
const MAX_CONCURRENT: usize = 8;
/// The pause after a sweep that found an ended task.
const SHORT_PAUSE: Duration = Duration::from_millis(100);
/// While no task ends, the pause doubles up to this length.
const LONG_PAUSE: Duration = Duration::from_secs(1);
/// With at most this many open tasks, the pause stays short: the sweeps are small, and the user is waiting for the end.
const FEW_TASKS: usize = 64;
/// The pause between two requests for a run's progress, for each open task. A large run's results come in bunches then.
const PAUSE_PER_OPEN_TASK: Duration = Duration::from_micros(100);
/// The time limit of one request. It is short, because a request to a hung leader takes all of it.
const CALL_LIMIT: Duration = Duration::from_secs(5);
/// If one sweep makes this many wrong guesses, the next sweep reads the pending list from its top.
const WRONG_GUESSES: usize = 64;
/// A task that the cluster does not know in this many sweeps is lost.
const MAX_MISSES: u32 = 3;

/// What became of one task.
#[derive(Debug)]
pub enum WatchOutcome {
    /// The task is in a final state.
    Final(TaskRecord),
    /// The cluster does not know the task.
    NotThere,
}

/// Receives what a [`Watch`] finds out.
pub trait Observer {
    /// Called once for each task, when it has ended.
    fn ended(&mut self, number: usize, end: WatchOutcome);
    /// Called after each successful sweep. If nothing has started for a while, `why` holds the reason.
    fn sweep_succeeded(&mut self, running: &RunningTasks, why: Option<&str>);
    /// Called after each failed sweep. The cluster has not answered for `silent_for`.
    fn unreachable(&mut self, silent_for: Duration, why: &str);
    /// Called before [`Self::sweep_succeeded`]. In a watch of a run, this count is current and the list is not.
    fn counted_running(&mut self, _count: usize) {}
}

/// The running tasks, by number.
pub type RunningTasks = BTreeMap<usize, RunningTask>;

/// A task that a worker has.
#[derive(Debug)]
pub struct RunningTask {
    pub worker_id: String,
    /// When a sweep first saw the task on this worker.
    pub since: Instant,
}

/// Follows tasks until each has ended.
#[derive(Debug)]
pub struct Watch {
    client: Client,
    /// The number of each task, by its id.
    numbers: HashMap<String, usize>,
    /// The tasks that have not ended, by number.
    open: BTreeMap<usize, OpenTask>,
    /// The cursor of the first page of pending tasks that had one of ours. Sweeps skip the pages before it.
    start_after: Option<String>,
    /// How many pages of pending tasks the next sweep reads, counted from the first that has one of ours.
    pages_to_read: usize,
    running: RunningTasks,
    /// What the tasks ask of a worker. This is used to explain why none of them starts.
    needs: WorkerNeeds,
    /// Whether the watch fails, instead of waiting, if no worker could ever take the tasks.
    fail_if_unplaceable: bool,
    /// The run that all tasks belong to. If it is set, the cluster lists only that run's tasks.
    run: Option<u64>,
    /// Up to where the run's progress has been read. `None` if the nodes can't tell what has changed.
    cursor: Option<u64>,
    running_count: usize,
    /// The pause before the next poll.
    pause: Duration,
    /// Since when every poll has failed.
    silent_since: Option<Instant>,
    idle: IdlePeriod,
}

/// A task that has not ended.
#[derive(Debug)]
struct OpenTask {
    task_id: String,
    /// The number of sweeps in which the cluster did not know the task.
    misses: u32,
}

/// A period in which none of our tasks has run or ended.
#[derive(Debug)]
struct IdlePeriod {
    /// When the cluster is next asked for the reason.
    ask_at: Instant,
    /// The latest reason that the cluster has given for it.
    why: Option<String>,
}

impl IdlePeriod {
    fn starting_now() -> IdlePeriod {
        IdlePeriod { ask_at: Instant::now() + PATIENCE, why: None }
    }
}

/// What a sweep learned from the records of the tasks that had probably ended.
#[derive(Default)]
struct Guesses {
    /// The number of tasks that had indeed ended.
    right: usize,
    /// The number of tasks that were still pending or running.
    wrong: usize,
}

impl Watch {
    /// Watches the tasks with these ids, given in the order of submission. All must have the same `needs`.
    pub fn new(
        client: &Client,
        ids: impl IntoIterator<Item = String>,
        needs: WorkerNeeds,
        fail_if_unplaceable: bool,
    ) -> Watch {
        let mut watch = Watch {
            client: client.with_deadline(CALL_LIMIT),
            numbers: HashMap::new(),
            open: BTreeMap::new(),
            start_after: None,
            pages_to_read: 1,
            running: RunningTasks::new(),
            needs,
            fail_if_unplaceable,
            run: None,
            cursor: None,
            running_count: 0,
            pause: Duration::ZERO,
            silent_since: None,
            idle: IdlePeriod::starting_now(),
        };
        watch.add(ids);
        watch
    }

    /// Declares that all tasks belong to the run with this number. `cursor` is from before the first was submitted.
    pub fn of_run(self, number: u64, cursor: Option<u64>) -> Watch {
        Watch { run: Some(number), cursor, ..self }
    }

    /// Watches more tasks. They must have been submitted after the others, and get the next numbers.
    pub fn add(&mut self, ids: impl IntoIterator<Item = String>) {
        for task_id in ids {
            let number = self.numbers.len();
            self.numbers.insert(task_id.clone(), number);
            self.open.insert(number, OpenTask { task_id, misses: 0 });
            self.restart_idle_period();
        }
    }

    /// Polls until every task has ended. Fails if no node has answered for `give_up`.
    pub async fn follow(
        &mut self,
        give_up: Duration,
        observer: &mut impl Observer,
    ) -> Result<(), WatchError> {
        while !self.open.is_empty() {
            self.poll(give_up, observer).await?;
        }
        Ok(())
    }

    /// Waits for up to a second, and reports the tasks that have ended. Fails if no node has answered for `give_up`.
    pub async fn poll(&mut self, give_up: Duration, observer: &mut impl Observer) -> Result<(), WatchError> {
        tokio::time::sleep(self.pause).await;

        let open_before = self.open.len();
        if let Err(error) = self.find_ended(observer).await {
            let since = *self.silent_since.get_or_insert_with(Instant::now);
            let why = self.needs.outage(&self.client).await.unwrap_or_else(|| root_causes(&error));
            observer.unreachable(since.elapsed(), &why);

            self.pause = LONG_PAUSE.min(give_up);
            return if since.elapsed() >= give_up { Err(WatchError::Silent(error)) } else { Ok(()) };
        }

        self.silent_since = None;
        let is_stuck = !self.open.is_empty() && self.open.len() == open_before && self.running_count == 0;
        if !is_stuck {
            self.restart_idle_period();
        } else if Instant::now() >= self.idle.ask_at {
            self.ask_why_nothing_starts().await?;
        }
        observer.counted_running(self.running_count);
        observer.sweep_succeeded(&self.running, self.idle.why.as_deref());
        Ok(())
    }

    /// Reports the tasks that have ended, and chooses the pause before the next poll.
    async fn find_ended(&mut self, observer: &mut impl Observer) -> Result<(), ClientError> {
        if self.read_progress(observer).await? {
            self.pause = (PAUSE_PER_OPEN_TASK * self.open.len() as u32).min(SHORT_PAUSE);
            return Ok(());
        }

        let ended_count = self.sweep(observer).await?;
        self.running_count = self.running.len();
        let may_slow_down = ended_count == 0 && self.open.len() > FEW_TASKS;
        self.pause =
            if may_slow_down { (self.pause * 2).clamp(SHORT_PAUSE, LONG_PAUSE) } else { SHORT_PAUSE };
        Ok(())
    }

    /// Waits for the run's counts to change, and reports the tasks that the cluster names as ended. Returns whether that
    /// accounts for all open tasks. It does not if one has left the cluster's memory meanwhile.
    async fn read_progress(&mut self, observer: &mut impl Observer) -> Result<bool, ClientError> {
        let Some((run, since)) = self.run.zip(self.cursor) else { return Ok(false) };
        let running = self.running_count;
        let waiting = self.open.len().saturating_sub(running);
        let path = format!("/api/runs/{run}/progress?since={since}&waiting={waiting}&running={running}");
        let progress: RunProgress = match self.client.get(&path).await {
            Err(error)
                if matches!(error.code(), Some(ErrorCode::UnknownEndpoint | ErrorCode::UnknownRun)) =>
            {
                return Ok(false);
            }
            answer => answer?,
        };

        let ours = progress.ended.into_iter().filter_map(|id| Some((*self.numbers.get(&id)?, id)));
        let ended = ours.filter(|(number, _)| self.open.contains_key(number)).collect();
        self.fetch_records(ended, observer).await?;

        self.cursor = Some(progress.cursor);
        self.running_count = progress.tasks.running as usize;
        Ok(self.open.len() == self.running_count + progress.tasks.waiting as usize)
    }

    /// Gives the tasks their full time to start before the cluster is asked why they don't.
    pub fn restart_idle_period(&mut self) {
        self.idle = IdlePeriod::starting_now();
    }

    /// Asks the cluster why none of our tasks starts. If it does not answer, the last reason stands.
    async fn ask_why_nothing_starts(&mut self) -> Result<(), WatchError> {
        let attempts = self.attempts_of_first_open_task().await;
        let Ok((reason, pause)) = self.needs.wait_reason(&self.client, &attempts).await else {
            return Ok(());
        };
        self.idle.ask_at = Instant::now() + pause;

        match reason {
            WaitReason::Unplaceable(why) if self.fail_if_unplaceable => Err(WatchError::Unplaceable(why)),
            WaitReason::Unplaceable(why) | WaitReason::Waits(why) => {
                self.idle.why = Some(self.needs.outage(&self.client).await.unwrap_or(why));
                Ok(())
            }
        }
    }

    /// Returns no attempts if the cluster does not answer.
    async fn attempts_of_first_open_task(&self) -> Vec<Attempt> {
        let Some(task) = self.open.values().next() else { return Vec::new() };
        let path = format!("/api/tasks/{}", program::percent_encode(&task.task_id));
        self.client.get::<TaskRecord>(&path).await.map(|record| record.attempts).unwrap_or_default()
    }

    /// Makes one sweep, and returns the number of tasks that it found to have ended.
    async fn sweep(&mut self, observer: &mut impl Observer) -> Result<usize, ClientError> {
        // The lists are read in the order in which a task passes through the states. So a task that starts between the
        // two requests is seen in the second list.
        let mut listed = HashSet::new();
        let horizon = self.list_pending(&mut listed).await?;
        self.list_running(&mut listed).await?;

        // A task below the horizon would have been listed if it were still pending or running.
        let mut probably_ended = Vec::new();
        for (number, task) in self.open.range(..horizon) {
            if !listed.contains(number) {
                probably_ended.push((*number, task.task_id.clone()));
            }
        }
        let guesses = self.fetch_records(probably_ended, observer).await?;

        self.adapt_next_sweep(&guesses);
        Ok(guesses.right)
    }

    /// Decides which pages of pending tasks the next sweep reads.
    fn adapt_next_sweep(&mut self, guesses: &Guesses) {
        // Many tasks were in no list although they have not ended. They are probably on the pages that were skipped.
        if guesses.wrong >= WRONG_GUESSES {
            self.start_after = None;
        }

        // If no task below the horizon has ended, later tasks may have. Reading more pages moves the horizon further.
        self.pages_to_read = if guesses.right > 0 { 1 } else { (self.pages_to_read * 2).min(MAX_PAGES) };
    }

    /// Fetches the records of these tasks, each given by its number and id, and reports those that have ended.
    async fn fetch_records(
        &mut self,
        tasks: Vec<(usize, String)>,
        observer: &mut impl Observer,
    ) -> Result<Guesses, ClientError> {
        let client = &self.client;
        let mut answers = futures_util::stream::iter(tasks)
            .map(|(number, id)| async move {
                let path = format!("/api/tasks/{}", program::percent_encode(&id));
                (number, client.get::<TaskRecord>(&path).await)
            })
            .buffer_unordered(MAX_CONCURRENT);

        let mut guesses = Guesses::default();
        while let Some((number, answer)) = answers.next().await {
            let end = match answer {
                Ok(task) if task.state.is_final() => WatchOutcome::Final(task),
                Ok(_) => {
                    guesses.wrong += 1;
                    continue;
                }
                Err(error) if error.code() == Some(ErrorCode::UnknownTask) => {
                    let Some(open) = self.open.get_mut(&number) else { continue };
                    open.misses += 1;
                    if open.misses < MAX_MISSES {
                        continue;
                    }
                    WatchOutcome::NotThere
                }
                Err(error) => return Err(error),
            };

            self.open.remove(&number);
            guesses.right += 1;
            observer.ended(number, end);
        }
        Ok(guesses)
    }

    /// Reads as many pages of pending tasks as this sweep may, and adds the numbers of ours to `listed`.
    ///
    /// Returns the *horizon*: every pending task with a lower number is in `listed`.
    async fn list_pending(&mut self, listed: &mut HashSet<usize>) -> Result<usize, ClientError> {
        let mut horizon = 0;
        let mut has_seen_ours = false;
        let mut pages_since_ours = 0;
        let mut after = self.start_after.clone();

        for _ in 0..MAX_PAGES {
            let page = match self.page(TaskState::Pending, after.as_deref()).await {
                Ok(page) => page,
                // The cluster refuses the remembered cursor, so start again at the top of the list.
                Err(error) if self.start_after.is_some() && error.code() == Some(ErrorCode::Validation) => {
                    self.start_after = None;
                    after = None;
                    continue;
                }
                Err(error) => return Err(error),
            };

            let ours = self.numbers_on(&page);
            if let Some(last) = ours.iter().max() {
                // The next sweep can begin at the first page that has one of our tasks.
                if !has_seen_ours {
                    self.start_after = after.clone();
                }
                has_seen_ours = true;
                horizon = horizon.max(last + 1);
            }
            listed.extend(&ours);

            // Pages that come before our first task don't count toward the limit.
            if has_seen_ours {
                pages_since_ours += 1;
            }

            // At the end of the list, every pending task has been seen.
            if page.next.is_none() {
                return Ok(usize::MAX);
            }
            if pages_since_ours >= self.pages_to_read {
                return Ok(horizon);
            }
            after = page.next;
        }
        Ok(horizon)
    }

    /// Reads the list of running tasks, adds the numbers of ours to `listed`, and updates `self.running`.
    async fn list_running(&mut self, listed: &mut HashSet<usize>) -> Result<(), ClientError> {
        let previous = std::mem::take(&mut self.running);
        let mut after = None;
        for _ in 0..MAX_PAGES {
            let page = self.page(TaskState::Running, after.as_deref()).await?;
            for task in &page.tasks {
                let Some(number) = self.numbers.get(&task.task_id).copied() else { continue };
                let worker_id = task.worker_id.clone().unwrap_or_default();
                let since = match previous.get(&number) {
                    Some(known) if known.worker_id == worker_id => known.since,
                    _ => Instant::now(),
                };
                listed.insert(number);
                self.running.insert(number, RunningTask { worker_id, since });
            }

            after = page.next;
            if after.is_none() {
                break;
            }
        }
        Ok(())
    }

    /// Fetches one page of the tasks in `state`. `after` is the cursor from the page before.
    async fn page(&self, state: TaskState, after: Option<&str>) -> Result<TaskPage, ClientError> {
        let mut path = format!("/api/tasks?status={state}&limit={PAGE_TASKS}");
        if let Some(run) = self.run {
            path.push_str(&format!("&run={run}"));
        }
        if let Some(after) = after {
            path.push_str(&format!("&after={}", program::percent_encode(after)));
        }
        self.client.get(&path).await
    }

    /// Returns the numbers of our tasks on this page.
    fn numbers_on(&self, page: &TaskPage) -> Vec<usize> {
        page.tasks.iter().filter_map(|task| self.numbers.get(&task.task_id).copied()).collect()
    }
}

/// Returns each distinct root cause of an error once, without the nodes' addresses and the layers that passed it on.
fn root_causes(error: &ClientError) -> String {
    let ClientError::Unreachable { last, .. } = error else { return error.to_string() };
    let reasons: std::collections::BTreeSet<&str> =
        split_reasons(last).into_iter().map(program::last_link).collect();
    Vec::from_iter(reasons).join("; ")
}

/// Splits a text such as `a:1, b:2: why; c:3: why` into its reasons, each with its addresses.
///
/// A reason may contain semicolons itself. So a semicolon counts only outside brackets, and before an address.
fn split_reasons(text: &str) -> Vec<&str> {
    let begins_with_address =
        |rest: &str| rest.split_whitespace().next().is_some_and(|word| word.ends_with([':', ',']));

    let mut reasons = Vec::new();
    let mut start = 0;
    let mut depth = 0_usize;
    for (at, letter) in text.char_indices() {
        match letter {
            '(' => depth += 1,
            ')' => depth = depth.saturating_sub(1),
            ';' if depth == 0 && begins_with_address(&text[at + 1..]) => {
                reasons.push(text[start..at].trim_start());
                start = at + 1;
            }
            _ => {}
        }
    }
    reasons.push(text[start..].trim_start());
    reasons
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_waiting_run_is_told_each_reason_once() {
        let refused = |node| {
            format!(
                "{node}: error sending request for url (http://{node}/api): tcp connect error: Connection refused"
            )
        };
        let last = [refused("a:1"), refused("b:2"), "c:3: there is no leader".into()].join("; ");
        let error = ClientError::Unreachable { waited_ms: 5_000, addresses: "a:1, b:2, c:3".into(), last };
        assert_eq!(root_causes(&error), "Connection refused; there is no leader");
    }

    #[test]
    fn a_reason_with_a_semicolon_stays_in_one_piece() {
        let not_http = "invalid HTTP version parsed (it does not speak plain HTTP; if it serves TLS, give https://host:port)";
        let expired = "its certificate expired on 2026-01-01 00:00 UTC; renew it";
        let last = format!("a:1: client error: {not_http}; b:2, c:3: invalid peer certificate: {expired}");
        let error = ClientError::Unreachable { waited_ms: 5_000, addresses: "a:1, b:2, c:3".into(), last };
        assert_eq!(root_causes(&error), format!("{not_http}; {expired}"));
    }
}
