//! Deadlock: one of a node's threads makes no progress while there is work, or the node does not respond.
//!
//! A slow disk makes progress, slowly; a stuck thread makes none. So this detector compares the progress counters of one
//! process between rounds. Three threads have such a counter: the *applier* counts the entries that it has applied, the
//! *log writer* its syncs, and the *Raft thread* its *turns*, which are the passes through its loop. A node also lists
//! its running *operations*, such as rebuilding its database.
//!
//! A process that accepts connections and answers nothing, round after round, is *not responding*. (A crashed process
//! refuses connections, and a partitioned one can't be connected to.) [`Finding::title`] does not call that a deadlock,
//! because only the node's own counters can prove one.
//!
//! A process that has just started is exempt, because versions up to 0.2.0 accept connections before they can answer.

use super::{Cause, Finding, Limits, Streak, Window};
use crate::evidence::cluster_view::{ClusterView, NodeView};
use crate::evidence::report::{ScrapeFailure, Span, seconds_between, shorten};
use crate::fault::finding::Severity;
use api::cluster::Report;
use api::service::Reason;

/// Operations that are never overdue, because they may wait for other nodes indefinitely.
const PATIENT_OPERATIONS: [&str; 1] = ["founding"];

/// If a log write has taken this long, an idle applier is assumed to be waiting for that write.
const SLOW_WRITE_MS: u64 = 500;

/// A host that took no connections this recently may be losing packets, which lets some connect and none be answered.
const LOSSY_SECONDS: f64 = 10.0;

/// One sign that a node is stalled: what is stalled, for how long, and the evidence.
struct Sign {
    cause: Cause,
    held: Streak,
    evidence: String,
}

/// A finding for each stalled node, with every sign of it.
pub fn detect(now: &ClusterView, window: &Window, limits: &Limits) -> Vec<Finding> {
    now.nodes.iter().filter_map(|node| of_node(node, now, window, limits)).collect()
}

/// Joins all signs of one node into one finding. It has the longest streak, and the cause that explains the others.
fn of_node(node: &NodeView, now: &ClusterView, window: &Window, limits: &Limits) -> Option<Finding> {
    let signs = match &node.report {
        Some(report) => {
            let mut signs = ThreadChecks { name: node.name(), report, now, window, limits }.signs();
            signs.extend(overdue_operation(node.name(), report, now, window, limits));
            signs
        }
        None => answers_nothing(node, now, window, limits).into_iter().collect(),
    };

    let longest = signs.iter().map(|sign| sign.held).max_by_key(|held| held.rounds)?;
    let cause = signs.iter().map(|sign| sign.cause).reduce(|a, b| if b.explains(a) { b } else { a })?;
    let evidence = signs.into_iter().map(|sign| sign.evidence).collect();
    let nodes = vec![node.name().to_owned()];

    // If another node leads, runs continue.
    let severity = match now.leader.as_deref() {
        Some(leader) if leader != node.name() => Severity::Warning,
        _ => Severity::Critical,
    };
    Some(Finding::new(cause, severity, longest, nodes, evidence))
}

/// Checks the threads of one node that has given a report.
struct ThreadChecks<'a> {
    name: &'a str,
    /// The node's report in the present round.
    report: &'a Report,
    now: &'a ClusterView,
    window: &'a Window,
    limits: &'a Limits,
}

impl ThreadChecks<'_> {
    /// A sign for each thread that has made no progress for too long.
    fn signs(&self) -> Vec<Sign> {
        let disk_stall = self.reported_disk_stall();

        let mut signs = Vec::new();
        signs.extend(self.stuck_applier(disk_stall));
        signs.extend(self.stuck_log_writer(disk_stall));
        signs.extend(self.stuck_raft_thread());
        signs
    }

    /// For how long `is_so` has been true of the node's reports. A restart ends the streak, because it resets the counters.
    fn held_in_process(&self, is_so: impl Fn(&Report) -> bool) -> Streak {
        let is_same_process = |then: &Report| then.status.boot_nonce == self.report.status.boot_nonce;
        self.window.held(self.now, |view| {
            view.report_of(self.name).is_some_and(|then| is_same_process(then) && is_so(then))
        })
    }

    /// For how long the node itself has said that its disk is stalled, and has completed no sync.
    fn reported_disk_stall(&self) -> Streak {
        let syncs = self.report.progress.log_syncs;
        self.window.held(self.now, |view| {
            view.node(self.name).is_some_and(|then| then.obstacle(Reason::DiskStalled).is_some())
                && view.report_of(self.name).is_some_and(|then| then.progress.log_syncs == syncs)
        })
    }

    /// The applier is stuck if committed entries wait while its counter stands still.
    fn stuck_applier(&self, disk_stall: Streak) -> Option<Sign> {
        let ThreadChecks { name, report, limits, .. } = *self;

        // An applier that is idle behind a slow log write is not stuck itself.
        let is_idle = report.progress.apply_busy_ms == 0;
        let is_log_slow = report.progress.log_busy_ms >= SLOW_WRITE_MS || disk_stall.rounds > 0;
        if is_idle && is_log_slow {
            return None;
        }

        let applied = report.progress.applied_entries;
        let held = self.held_in_process(|then| {
            then.progress.applied_entries == applied && then.status.commit_index > then.status.applied_index
        });

        // The node says how long the applier has been in its current batch. That may reach further back than the streak.
        let busy_seconds = if held.rounds > 0 { report.progress.apply_busy_ms as f64 / 1_000.0 } else { 0.0 };
        let stuck_seconds = held.seconds.max(busy_seconds);
        let is_stuck = held.rounds >= limits.confirmations && stuck_seconds >= limits.stall_seconds;
        if !is_stuck {
            return None;
        }

        let waiting = report.status.commit_index - report.status.applied_index;
        let evidence =
            format!("{name} applied nothing for {}, {waiting} committed entries wait", Span(stuck_seconds));
        Some(Sign { cause: Cause::ThreadStuck, held, evidence })
    }

    /// The log writer is stuck if it is busy and completes no sync.
    fn stuck_log_writer(&self, disk_stall: Streak) -> Option<Sign> {
        let ThreadChecks { name, report, limits, .. } = *self;

        let syncs = report.progress.log_syncs;
        let held =
            self.held_in_process(|then| then.progress.log_syncs == syncs && then.progress.log_busy_ms > 0);
        let busy_seconds = report.progress.log_busy_ms as f64 / 1_000.0;
        if held.rounds >= limits.confirmations && busy_seconds >= limits.log_stall_seconds {
            let evidence = format!("{name}'s log writer has waited for its disk for {}", Span(busy_seconds));
            return Some(Sign { cause: Cause::DiskStalled, held, evidence });
        }

        // If the node itself reports a stalled disk, half of the usual time is enough.
        if disk_stall.at_least(limits.confirmations, limits.log_stall_seconds / 2.0) {
            let evidence = format!(
                "{name}'s log writer has waited for its disk for more than {}",
                Span(disk_stall.seconds)
            );
            return Some(Sign { cause: Cause::DiskStalled, held: disk_stall, evidence });
        }
        None
    }

    /// The Raft thread is stuck if its counter stands still, because it turns even when the node is idle.
    fn stuck_raft_thread(&self) -> Option<Sign> {
        let ThreadChecks { name, report, window, limits, .. } = *self;

        let turns = report.progress.raft_turns;
        let held = self.held_in_process(|then| takes_part(then) && then.progress.raft_turns == turns);
        // Require one round more than usual: the first round only read the counter, and the later ones found it unchanged.
        let is_stuck = held.rounds > limits.confirmations && held.seconds >= limits.stall_seconds;
        if !is_stuck {
            return None;
        }

        let evidence = format!("{name}'s Raft thread has not turned for {}", window.describe_length(held));
        Some(Sign { cause: Cause::ThreadStuck, held, evidence })
    }
}

/// Whether the node has a role in which its Raft thread must keep turning.
fn takes_part(report: &Report) -> bool {
    use api::cluster::Role;
    matches!(report.status.role, Role::Leader | Role::Follower | Role::Candidate | Role::Learner)
}

/// The operation that has made no progress for longest, if that exceeds the limit.
fn overdue_operation(
    name: &str,
    report: &Report,
    now: &ClusterView,
    window: &Window,
    limits: &Limits,
) -> Option<Sign> {
    let operations = report.operations.operations.iter();
    let (operation, idle_seconds) = operations
        .filter(|candidate| !PATIENT_OPERATIONS.contains(&candidate.kind.as_str()))
        .map(|candidate| (candidate, now.seconds_without_progress(name, candidate)))
        .max_by(|(_, one), (_, other)| one.total_cmp(other))?;

    // An earlier round counts only if the operation was already past the limit then.
    let held = window.held(now, |view| {
        idle_seconds - seconds_between(view.at, now.at) > limits.operation_seconds
            && view.report_of(name).is_some_and(|then| {
                then.operations.operations.iter().any(|candidate| candidate.id == operation.id)
            })
    });
    if !held.at_least(limits.confirmations, 0.0) {
        return None;
    }

    let kind = shorten(&operation.kind, 60);
    let detail = shorten(&operation.detail, 200);
    let still = Span(idle_seconds);
    let limit = Span(limits.operation_seconds);
    let evidence = format!("{name}'s {kind} runs for {still} without progress, limit {limit}: {detail}");
    Some(Sign { cause: Cause::OperationOverdue, held, evidence })
}

/// Finds a process that accepts connections and gives no answer.
///
/// This takes one round more than usual, because the first round may have used a connection from before a partition.
/// Nothing is found if no node reports and no outage is known, because the observer itself may then be at fault.
fn answers_nothing(node: &NodeView, now: &ClusterView, window: &Window, limits: &Limits) -> Option<Sign> {
    if now.reporting().next().is_none() && !now.service.is_out() {
        return None;
    }

    let address = &node.address;
    let held = |is_so: fn(&NodeView) -> bool| {
        window.held(now, |view| {
            view.node_at(address).is_some_and(|then| then.starting_since.is_none() && is_so(then))
        })
    };
    // A node is *silent* if it does not answer this observer. It is *unheard* if no peer hears from it either.
    let silent = held(NodeView::answers_nothing);
    let unheard = held(NodeView::is_unresponsive);

    // The second streak may be one round shorter. In the first silent round, a peer has usually heard from the node
    // within the last second.
    let is_confirmed = silent.rounds > limits.confirmations && unheard.rounds >= limits.confirmations.max(2);
    if !is_confirmed {
        return None;
    }

    let took_no_connection = |then: &&NodeView| {
        matches!(then.failure, Some(ScrapeFailure::TimedOut { .. })) && !then.accepts_silently()
    };
    let lately = window.recent(now, LOSSY_SECONDS).filter_map(|view| view.node_at(address));
    if lately.filter(took_no_connection).count() > 1 {
        return None;
    }

    let behaviour = if node.queue_is_full {
        "accepted connections until its queue was full"
    } else {
        "accepts connections"
    };
    let lasted = match node.last_report_at {
        Some(at) => Span(seconds_between(at, now.at)).to_string(),
        None => window.describe_length(silent),
    };
    let evidence = format!("{address} {behaviour}, but has not answered for {lasted}");
    Some(Sign { cause: Cause::Hung, held: unheard, evidence })
}
