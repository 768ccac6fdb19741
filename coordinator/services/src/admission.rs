//! Decides whether this node would accept a submission now.
//!
//! An *obstacle* is a reason for refusing submissions. A *task limit* is a setting that limits the cluster's work, such
//! as the number of unfinished runs. The *queue's limit* is the task limit on the number of unfinished tasks.
//!
//! A *flood* is a period in which submissions keep being refused at the queue's limit (see `flood.rs`). It outlasts the
//! moments in which the queue has room, so a flood can be under way while there is no obstacle.
//!
//! Invariant: nothing here waits for the disk, the state machine's lock or another node.

use crate::flood::{Episode, GAP_MS, Level};
use crate::submissions::Submissions;
use api::report::ReachedLimit;
use api::service::{Obstacle, Reason};
use api::work::Flood;
use coordinator_node::Node;
use listener::connections::Limit;
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

/// A limit that refuses only some submissions counts as an obstacle once every submission has failed for this long.
const LASTING_MS: u64 = 1_000;

/// Finds the obstacles in the node's state, its connections and the outcomes of recent submissions.
pub struct Admission {
    node: Node,
    connections: Arc<Limit>,
    submissions: Arc<Submissions>,
    /// The recent refusals for a full queue, which decide whether there is a flood.
    queue_refusals: Mutex<Episode>,
    started: Instant,
    /// Until when submitters must be identified, so that a flood can name its source. The time is counted from
    /// `started`, and is 0 if the queue was never full.
    identify_submitters_until_ms: AtomicU64,
}

impl Admission {
    pub fn new(node: Node, connections: Arc<Limit>, submissions: Arc<Submissions>) -> Admission {
        Admission {
            node,
            connections,
            submissions,
            queue_refusals: Mutex::default(),
            started: Instant::now(),
            identify_submitters_until_ms: AtomicU64::new(0),
        }
    }

    /// Why a submission would be refused now. If there are several reasons, the first that is checked is returned.
    pub fn obstacle(&self) -> Option<Obstacle> {
        let open = self.connections.open();
        let max_open = self.connections.most();
        let failures = self.submissions.failures();
        let keeps_failing = failures.failing_ms() >= LASTING_MS;

        if let Some(obstacle) = self.node.refuses() {
            return Some(obstacle);
        }

        // Clients that retry make the number of connections fluctuate. So half of the limit counts as full too, if the
        // limit has just turned a client away.
        let just_turned_client_away = failures.is_crowded();
        if open >= max_open || (just_turned_client_away && open >= max_open / 2) {
            return Some(Reason::Connections.because(describe_connections(&self.connections)));
        }

        let level = self.queue_level();
        let is_queue_full = self.queue_refusals.lock().is_refusing(level);
        if is_queue_full {
            return Some(Reason::TaskLimit.because(describe_queue(level)));
        }

        // Overload and the other task limits show only in the submissions that they make fail.
        let last_failure = failures.last?;
        let is_at_limit = matches!(last_failure.reason, Reason::TaskLimit | Reason::Overloaded);
        (keeps_failing && is_at_limit).then_some(last_failure)
    }

    /// The task limit that is refusing submissions, or that has refused them during the current flood. The node's report
    /// names this limit, so that an observer can say which setting to raise.
    pub fn refusing_limit(&self) -> Option<ReachedLimit> {
        let level = self.queue_level();
        let queue_limit = ReachedLimit::new(ReachedLimit::UNFINISHED_TASKS, level.limit);

        let Some(obstacle) = self.obstacle().filter(|obstacle| obstacle.reason == Reason::TaskLimit) else {
            // No task limit is the obstacle at this moment, but a flood may still be under way.
            let is_flood = self.queue_refusals.lock().is_open(level);
            return is_flood.then_some(queue_limit);
        };

        // An obstacle does not say which task limit it concerns. It is either the full queue, or a copy of the last
        // failure, whose limit was recorded with it.
        let failures = self.submissions.failures();
        let is_last_failure = failures.last == Some(obstacle);
        if is_last_failure { failures.last_limit } else { Some(queue_limit) }
    }

    /// How full the queue of unfinished tasks is at this moment.
    fn queue_level(&self) -> Level {
        Level {
            at_ms: self.started.elapsed().as_millis() as u64,
            unfinished: self.node.unfinished_tasks(),
            limit: self.node.settings().unfinished_tasks,
        }
    }

    /// Records the submitter and the size of a submission that was just refused, if the queue's limit was the reason.
    pub fn note_refusal(&self, submitter: impl FnOnce() -> String, bytes: usize) {
        let limit = self.submissions.failures().last_limit;
        if limit.is_some_and(|limit| limit.setting == ReachedLimit::UNFINISHED_TASKS) {
            let level = self.queue_level();
            let submitter = submitter();
            self.identify_submitters_until_ms.store(level.at_ms + GAP_MS, Ordering::Relaxed);
            self.queue_refusals.lock().refused(level, submitter, bytes as u64);
        }
    }

    /// Whether the submitter of each submission must be identified. That is so for `GAP_MS` after the full queue has
    /// refused one, because further refusals may make a flood, whose report names the main submitter.
    pub fn traces_senders(&self) -> bool {
        let until_ms = self.identify_submitters_until_ms.load(Ordering::Relaxed);
        until_ms != 0 && (self.started.elapsed().as_millis() as u64) < until_ms
    }

    /// The current flood, if any. `largest_group` is left empty, because only the state machine knows it.
    pub fn flood(&self) -> Option<Flood> {
        let level = self.queue_level();
        let refusals = self.queue_refusals.lock();
        let is_flood = refusals.is_open(level);
        is_flood.then(|| Flood {
            limit: describe_queue(level),
            submitter: refusals.main_submitter().cloned(),
            largest_group: None,
        })
    }

    /// The last failure of a submission, while submissions keep failing.
    pub(crate) fn current_failure(&self) -> Option<Obstacle> {
        let failures = self.submissions.failures();
        if failures.failing_ms() > 0 { failures.last } else { None }
    }
}

fn describe_queue(Level { unfinished, limit, .. }: Level) -> String {
    format!("{unfinished} of {limit} unfinished tasks (setting unfinished_tasks)")
}

/// Describes the open connections, the address that has the most, and the source of the limit. Only the lower of
/// the two limits (open files, or the config's) is named, because raising the other would change nothing.
fn describe_connections(limit: &Limit) -> String {
    let busiest = limit.busiest_address().map(|(address, count)| format!(", {count} of them from {address}"));
    let origin = match limit.binding_file_limit() {
        Some(files) => format!(
            "the limit comes from the {files} open files that the node may have (raise LimitNOFILE or ulimit -n, and restart it)"
        ),
        None => "the limit is max_concurrent_connections".to_owned(),
    };

    format!("{} of {} connections{}; {origin}", limit.open(), limit.most(), busiest.unwrap_or_default())
}
