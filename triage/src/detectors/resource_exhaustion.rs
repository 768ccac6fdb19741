//! Resource exhaustion: disk, memory, CPU, descriptors, connections or the room for tasks run out.
//!
//! A node that refuses tasks reports which resource it lacks, and that report is believed. The observer's own limits
//! give a warning before the node gets that far.
//!
//! Each limit has a *low-water mark* somewhat below it. A shortage begins above the limit and ends only below the mark,
//! so that a value near the limit does not start and end a finding in every round.

use super::measures::{dropouts, lacks_descriptors};
use super::{Cause, Finding, Limits, Streak, Window};
use crate::evidence::cluster_view::{ClusterView, NodeView};
use crate::evidence::disk_use::DiskUse;
use crate::evidence::report::shorten;
use crate::fault::detail::{Detail, Usage, permille};
use crate::fault::finding::Severity;
use api::service::Reason;

/// How long a node has to wait for CPU before that is more than a burst.
const CPU_WAIT_SECONDS: f64 = 3.0;
/// A starved node misses rounds. Its last report is used for this long.
const CPU_LOOKBACK_SECONDS: f64 = 15.0;
/// How often a node must stall or miss a round within [`CPU_LOOKBACK_SECONDS`] before its wait for CPU is a failure.
const LEAST_STALLS: u64 = 3;
/// For how long the memory use from before a restart still counts. Whether the restart has freed memory shows only once
/// the new process has loaded its state.
const RESTART_SECONDS: f64 = 5.0;
/// How long a process must have run before its report can show that a shortage is over.
const SETTLE_SECONDS: f64 = RESTART_SECONDS / 2.0;
/// A disk that was full is reported as full for this much longer before it counts as low. Otherwise a disk that is being
/// emptied would be reported as low for a moment.
const EMPTYING_SECONDS: f64 = 2.5;
/// For how long the leader must keep refusing some submissions before that is a finding.
const REFUSING_SECONDS: f64 = 5.0;
/// The longest gap between two refusals for which the leader still counts as refusing.
const REFUSAL_GAP_SECONDS: f64 = REFUSING_SECONDS / 2.0;

/// At most one finding about the cluster's task limits, and a finding for each resource that a node is short of.
pub fn detect(now: &ClusterView, window: &Window, limits: &Limits) -> Vec<Finding> {
    let mut findings = Vec::from_iter(
        task_limit(now, window, limits).or_else(|| limit_on_some_submissions(now, window, limits)),
    );
    for node in &now.nodes {
        findings.extend(GAUGES.iter().filter_map(|gauge| gauge.detect(node.name(), now, window, limits)));
    }
    findings
}

/// A resource that a node is short of.
struct Shortage {
    cause: Cause,
    severity: Severity,
    sign: Sign,
}

/// What shows a shortage.
enum Sign {
    /// The node says so.
    Reported { words: String, detail: Detail },
    /// The node uses more than this limit allows.
    AboveLimit { usage: Usage, limit_percent: f64 },
    /// The usage has been above the limit, and is not yet below this low-water mark.
    Receding { usage: Usage, mark_percent: f64 },
}

impl Shortage {
    fn measured(cause: Cause, severity: Severity, usage: Usage, limit_percent: f64) -> Shortage {
        Shortage { cause, severity, sign: Sign::AboveLimit { usage, limit_percent } }
    }

    /// Turns a shortage that was measured against the low-water marks into a warning that says when it will clear.
    fn receding(self) -> Shortage {
        let sign = match self.sign {
            Sign::AboveLimit { usage, limit_percent } => {
                Sign::Receding { usage, mark_percent: limit_percent }
            }
            other => other,
        };
        Shortage { cause: self.cause, severity: Severity::Warning, sign }
    }

    fn finding(self, name: &str, held: Streak) -> Finding {
        let (evidence, detail) = match self.sign {
            Sign::Reported { words, detail } => (words, detail),
            Sign::AboveLimit { usage, limit_percent } => {
                (format!("{usage}, limit {limit_percent} %"), Detail::Shortage(usage))
            }
            Sign::Receding { usage, mark_percent } => {
                (format!("{usage}; this clears below {mark_percent} %"), Detail::Shortage(usage))
            }
        };
        Finding::new(self.cause, self.severity, held, vec![name.to_owned()], vec![evidence])
            .with_detail(detail)
    }
}

/// How one resource is judged.
struct Gauge {
    /// Finds the shortage in one report of a node.
    read: fn(&NodeView, &Limits) -> Option<Shortage>,
    /// How long a shortage has to last before it is a finding.
    least_seconds: f64,
    /// For how long an earlier report stands in while the node is silent, or has only just started.
    lookback_seconds: f64,
}

const GAUGES: [Gauge; 5] = [
    Gauge { read: disk, least_seconds: 0.0, lookback_seconds: 0.0 },
    Gauge { read: memory, least_seconds: 0.0, lookback_seconds: RESTART_SECONDS },
    Gauge { read: descriptors, least_seconds: 0.0, lookback_seconds: 0.0 },
    Gauge { read: connections, least_seconds: 0.0, lookback_seconds: 0.0 },
    Gauge { read: cpu, least_seconds: CPU_WAIT_SECONDS, lookback_seconds: CPU_LOOKBACK_SECONDS },
];

impl Gauge {
    /// The node's shortage as of the round of `view`.
    ///
    /// The newest round within `lookback_seconds` decides. A round without a shortage is skipped if it proves nothing,
    /// because the node was silent or had only just started.
    fn shortage(&self, name: &str, view: &ClusterView, window: &Window, limits: &Limits) -> Option<Shortage> {
        for node in window.recent(view, self.lookback_seconds).filter_map(|then| then.node(name)) {
            let shortage = (self.read)(node, limits);
            let is_settled =
                node.report.as_ref().is_some_and(|report| report.status.uptime_seconds >= SETTLE_SECONDS);
            if shortage.is_some() || is_settled {
                return shortage;
            }
        }
        None
    }

    /// The finding about this resource on the named node, once its shortage has lasted long enough.
    fn detect(&self, name: &str, now: &ClusterView, window: &Window, limits: &Limits) -> Option<Finding> {
        let low_water = limits.low_water();
        let above_limit = |view: &ClusterView| self.shortage(name, view, window, limits);
        let above_mark = |view: &ClusterView| self.shortage(name, view, window, &low_water);
        let held = window.streak_with_hysteresis(
            now,
            limits.confirmations,
            self.least_seconds,
            |view| above_limit(view).is_some(),
            |view| above_mark(view).is_some(),
        )?;

        let mut shortage = above_limit(now).or_else(|| above_mark(now).map(Shortage::receding))?;

        // If the disk was full a moment ago, somebody may be emptying it. Keep reporting it as full.
        if shortage.cause == Cause::DiskLow {
            let mut earlier = window.recent(now, EMPTYING_SECONDS).filter_map(above_limit);
            shortage = earlier.find(|earlier| earlier.cause == Cause::DiskFull).unwrap_or(shortage);
        }

        // Every process on a busy host waits for CPU. That is a failure only if the node stalls.
        if shortage.cause == Cause::Cpu && !keeps_stalling(name, now, window) {
            return None;
        }

        let mut finding = shortage.finding(name, held);
        add_disk_use(&mut finding, name, now);
        Some(finding)
    }
}

/// Appends what fills the disk to the first line of evidence. It gets no line of its own, because a message shows only
/// three lines for all nodes.
fn add_disk_use(finding: &mut Finding, name: &str, now: &ClusterView) {
    let lacks_space =
        matches!(finding.cause, Cause::DiskFull | Cause::DiskLow) && finding.detail != Detail::Quota;
    if lacks_space
        && let Some(disk_use) =
            now.report_of(name).and_then(|report| DiskUse::from_resources(&report.resources))
        && let Some(first) = finding.evidence.first_mut()
    {
        *first = format!("{first}; {disk_use}");
    }
}

/// Whether the node has lately stalled, lost all its peers or missed a round at least [`LEAST_STALLS`] times in all.
fn keeps_stalling(name: &str, now: &ClusterView, window: &Window) -> bool {
    let missed_rounds = window
        .recent(now, CPU_LOOKBACK_SECONDS)
        .filter_map(|then| then.node(name))
        .filter(|node| node.accepts_silently());
    missed_rounds.count() as u64 + dropouts(now, window, name, CPU_LOOKBACK_SECONDS) >= LEAST_STALLS
}

/// The shortage that the node reports itself, if it refuses tasks or can't store entries for this `reason`.
fn reported(node: &NodeView, reason: Reason, cause: Cause, severity: Severity) -> Option<Shortage> {
    let words = shorten(&node.obstacle(reason)?.detail, 300);
    let is_quota = reason == Reason::DiskFull && node.facts.exceeds_quota;
    let detail = if is_quota { Detail::Quota } else { Detail::None };
    Some(Shortage { cause, severity, sign: Sign::Reported { words, detail } })
}

fn disk(node: &NodeView, limits: &Limits) -> Option<Shortage> {
    let resources = &node.report.as_ref()?.resources;
    let refusal = reported(node, Reason::DiskFull, Cause::DiskFull, Severity::Critical)
        .or_else(|| reported(node, Reason::DiskFailing, Cause::DiskFailing, Severity::Critical));
    if refusal.is_some() {
        return refusal;
    }

    // A usage that was not measured is NaN, which is above no limit.
    let is_above_limit = resources.disk_usage >= limits.disk_warn_percent;
    let has_plenty = resources.disk_free_bytes >> 20 >= limits.disk_plenty_mb;
    if has_plenty || !is_above_limit {
        return None;
    }

    let usage =
        Usage::Disk { used_permille: permille(resources.disk_usage), free_bytes: resources.disk_free_bytes };
    Some(if resources.disk_usage >= limits.disk_floor_percent {
        Shortage::measured(Cause::DiskFull, Severity::Critical, usage, limits.disk_floor_percent)
    } else {
        Shortage::measured(Cause::DiskLow, Severity::Warning, usage, limits.disk_warn_percent)
    })
}

fn memory(node: &NodeView, limits: &Limits) -> Option<Shortage> {
    let resources = &node.report.as_ref()?.resources;
    if let Some(over) = node.obstacle(Reason::Memory) {
        let words = format!("{} is over max_memory_mb: {}", node.name(), shorten(&over.detail, 200));
        let sign = Sign::Reported { words, detail: Detail::None };
        return Some(Shortage { cause: Cause::Memory, severity: Severity::Warning, sign });
    }

    let used_bytes = resources.memory_bytes;
    let limit_bytes = node.service.as_ref().map_or(0, |service| service.memory_limit_bytes);
    let is_near_own_limit =
        limit_bytes > 0 && used_bytes as f64 * 100.0 >= limit_bytes as f64 * limits.memory_percent;
    let usage = if is_near_own_limit {
        Usage::AllowedMemory { used_bytes, limit_bytes }
    } else if resources.memory_usage >= limits.memory_percent {
        Usage::Memory { used_permille: permille(resources.memory_usage) }
    } else {
        return None;
    };
    Some(Shortage::measured(Cause::Memory, Severity::Warning, usage, limits.memory_percent))
}

fn descriptors(node: &NodeView, limits: &Limits) -> Option<Shortage> {
    let report = node.report.as_ref()?;
    let usage = Usage::Descriptors { open: report.resources.open_fds, most: report.resources.max_fds };
    lacks_descriptors(report, limits)
        .then(|| Shortage::measured(Cause::Descriptors, Severity::Warning, usage, limits.fds_percent))
}

fn connections(node: &NodeView, _: &Limits) -> Option<Shortage> {
    reported(node, Reason::Connections, Cause::Connections, Severity::Warning)
}

fn cpu(node: &NodeView, limits: &Limits) -> Option<Shortage> {
    let waiting_percent = node.service.as_ref()?.cpu_wait_percent;
    let usage = Usage::Cpu { waiting_percent: waiting_percent.round() as u32 };
    (waiting_percent >= limits.cpu_wait_percent)
        .then(|| Shortage::measured(Cause::Cpu, Severity::Warning, usage, limits.cpu_wait_percent))
}

/// Finds submissions that are refused at a task limit. The limit is a setting of the cluster, so no node is named.
fn task_limit(now: &ClusterView, window: &Window, limits: &Limits) -> Option<Finding> {
    let held = window.held(now, |s| s.task_limit().is_some() || flood(s).is_some());
    if !held.at_least(limits.confirmations, 0.0) {
        return None;
    }

    // The finding is critical while a node refuses tasks at the limit.
    if let Some(node) = now.node_at_task_limit() {
        let limit_text = &node.obstacle(Reason::TaskLimit)?.detail;
        return Some(task_limit_finding(Severity::Critical, held, node, limit_text, now));
    }

    // Otherwise there is a flood, in which some submissions still succeed.
    let reporter = now.node(&now.work.as_ref()?.from)?;
    Some(task_limit_finding(Severity::Warning, held, reporter, &flood(now)?.limit, now))
}

/// The finding for a task limit that the node `reporter` describes as `limit_text`. During a flood, the evidence also
/// says where the tasks come from.
fn task_limit_finding(
    severity: Severity,
    held: Streak,
    reporter: &NodeView,
    limit_text: &str,
    now: &ClusterView,
) -> Finding {
    let mut clauses = vec![shorten(limit_text, 300)];
    if let Some(flood) = flood(now) {
        clauses
            .extend(flood.submitter.iter().map(|name| format!("most of the refused work comes from {name}")));
        clauses.extend(flood.largest_group.clone());
    }

    let detail = reporter.facts.refusing_limit.clone().map_or(Detail::None, Detail::Limit);
    Finding::new(Cause::TaskLimit, severity, held, Vec::new(), vec![clauses.join("; ")]).with_detail(detail)
}

/// The cluster's report of a *flood*: submissions keep the queue near its limit, and some are refused.
fn flood(view: &ClusterView) -> Option<&api::work::Flood> {
    view.work_health()?.flood.as_ref()
}

/// Finds a limit that only some submissions reach, such as the limit on unfinished runs or on request keys.
fn limit_on_some_submissions(now: &ClusterView, window: &Window, limits: &Limits) -> Option<Finding> {
    let (leader, _) = now.acting_leader()?;
    let limit = leader.facts.last_error_limit.as_ref()?;
    let error = leader.service.as_ref()?.last_error.as_ref()?;

    let held = window
        .held(now, |then| then.task_limit().is_none() && has_refused_lately(leader.name(), then, window));
    held.at_least(limits.confirmations, REFUSING_SECONDS).then(|| {
        Finding::new(Cause::TaskLimit, Severity::Warning, held, Vec::new(), vec![shorten(error, 300)])
            .with_detail(Detail::Limit(limit.clone()))
    })
}

/// Whether the node's count of refusals at a task limit has grown within the [`REFUSAL_GAP_SECONDS`] before `view`.
fn has_refused_lately(name: &str, view: &ClusterView, window: &Window) -> bool {
    let refusal_count = |round: &ClusterView| {
        Some(round.service_of(name)?.refusals.get(Reason::TaskLimit.as_str()).copied().unwrap_or(0))
    };
    let Some(count) = refusal_count(view) else { return false };

    // An observer with a long interval has no earlier round in that period, so the previous round is always included.
    let previous_round = window.back_from(view).take(1);
    let rounds = window.recent(view, REFUSAL_GAP_SECONDS).chain(previous_round);
    rounds.filter_map(refusal_count).any(|earlier_count| earlier_count < count)
}
