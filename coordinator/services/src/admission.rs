//! Decides whether this node would accept a submission now.
//!
//! An *obstacle* is a reason for refusing submissions. A *flood* is a period in which the queue of unfinished tasks
//! is at its limit (see `flood.rs`).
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
    episode: Mutex<Episode>,
    started: Instant,
    /// Until when the senders of submissions must be identified, so that a flood can name its source. It is counted
    /// from `started`, and is 0 if the queue was never full.
    tracing_until_ms: AtomicU64,
}

impl Admission {
    pub fn new(node: Node, connections: Arc<Limit>, submissions: Arc<Submissions>) -> Admission {
        Admission {
            node,
            connections,
            submissions,
            episode: Mutex::default(),
            started: Instant::now(),
            tracing_until_ms: AtomicU64::new(0),
        }
    }

    /// Why a submission would be refused now. The first of these reasons is returned:
    ///
    /// - The node itself refuses writes.
    /// - The connections are at their limit. They also count as full at half the limit if a client was just
    ///   refused, because clients that retry make the count fluctuate.
    /// - The queue of unfinished tasks is full.
    /// - Submissions have been failing for `LASTING_MS`, and the last one failed for a task limit or for overload.
    pub fn obstacle(&self) -> Option<Obstacle> {
        let open = self.connections.open();
        let max_open = self.connections.most();
        let failures = self.submissions.failures();
        let keeps_failing = failures.failing_ms() >= LASTING_MS;

        self.node
            .refuses()
            .or_else(|| {
                let is_full = open >= max_open || (failures.is_crowded() && open >= max_open / 2);
                is_full.then(|| Reason::Connections.because(describe_connections(&self.connections)))
            })
            .or_else(|| {
                let level = self.queue_level();
                self.episode
                    .lock()
                    .is_refusing(level)
                    .then(|| Reason::TaskLimit.because(describe_queue(level)))
            })
            .or(failures.last.filter(|last| {
                keeps_failing && matches!(last.reason, Reason::TaskLimit | Reason::Overloaded)
            }))
    }

    /// The task limit at which submissions are refused. If [`Admission::obstacle`] is a task limit, that limit is
    /// returned. Otherwise the queue's limit is returned during a flood, and `None` at other times.
    pub fn refusing_limit(&self) -> Option<ReachedLimit> {
        let level = self.queue_level();
        let queue_limit = ReachedLimit::new(ReachedLimit::UNFINISHED_TASKS, level.limit);
        let Some(obstacle) = self.obstacle().filter(|obstacle| obstacle.reason == Reason::TaskLimit) else {
            return self.episode.lock().is_open(level).then_some(queue_limit);
        };

        // If the obstacle is the last refused submission, that refusal names the limit, which may not be the
        // queue's.
        let failures = self.submissions.failures();
        if failures.last == Some(obstacle) { failures.last_limit } else { Some(queue_limit) }
    }

    /// How full the queue of unfinished tasks is at this moment.
    fn queue_level(&self) -> Level {
        Level {
            at_ms: self.started.elapsed().as_millis() as u64,
            unfinished: self.node.unfinished_tasks(),
            limit: self.node.settings().unfinished_tasks,
        }
    }

    /// Records the sender and the size of a submission that was just refused, if the queue's limit was the reason.
    pub fn note_refusal(&self, submitter: impl FnOnce() -> String, bytes: usize) {
        let limit = self.submissions.failures().last_limit;
        if limit.is_some_and(|limit| limit.setting == ReachedLimit::UNFINISHED_TASKS) {
            let level = self.queue_level();
            let submitter = submitter();
            self.tracing_until_ms.store(level.at_ms + GAP_MS, Ordering::Relaxed);
            self.episode.lock().refused(level, submitter, bytes as u64);
        }
    }

    /// Whether the queue was full so recently that the senders of submissions should be known.
    pub fn traces_senders(&self) -> bool {
        let until_ms = self.tracing_until_ms.load(Ordering::Relaxed);
        until_ms != 0 && (self.started.elapsed().as_millis() as u64) < until_ms
    }

    /// The current flood, if any. `largest_group` is left empty, because only the state machine knows it.
    pub fn flood(&self) -> Option<Flood> {
        let level = self.queue_level();
        let episode = self.episode.lock();
        episode.is_open(level).then(|| Flood {
            limit: describe_queue(level),
            submitter: episode.main_submitter().cloned(),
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
