//! Resource exhaustion: disk, memory, CPU, descriptors, connections or the room for tasks run out.
//!
//! A node that refuses tasks reports which resource it lacks, and that report is believed. The observer's own limits
//! give a warning before the node gets that far.
//!
//! Each limit has a *low-water mark* somewhat below it. A shortage begins above the limit and ends only below the mark,
//! so that a value near the limit does not start and end a finding in every round.

use super::detail::{Detail, Usage, permille};
use super::measures::{dropouts, lacks_descriptors};
use super::{Cause, Finding, Limits, Streak, Window};
use crate::detectors::finding::Severity;
use crate::evidence::cluster_view::{ClusterView, NodeView};
use crate::evidence::disk_use::DiskUse;
use crate::evidence::report::shorten;
use api::service::Reason;

/// How long a node has to wait for CPU before that is more than a burst.
const CPU_HOLD_SECONDS: f64 = 3.0;
/// A starved node misses rounds. Its last report is used for this long.
const CPU_LOOKBACK_SECONDS: f64 = 15.0;
/// Whether a restart has freed memory shows only once the new process has loaded its state.
const RESTART_SECONDS: f64 = 5.0;
/// A disk that was full is reported as full for this much longer before it counts as low. Otherwise a disk that is being
/// emptied would be reported as low for a moment.
const EMPTYING_SECONDS: f64 = 2.5;
/// Refusals at a limit are a finding once they last this long, with no break of half as long.
const REFUSING_SECONDS: f64 = 5.0;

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

    /// The same shortage, given that it was measured against the low-water marks.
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
    /// How long a shortage has to last.
    hold_seconds: f64,
    /// For how long an earlier report stands in while the node is silent, or has only just started.
    lookback_seconds: f64,
}

const GAUGES: [Gauge; 5] = [
    Gauge { read: disk, hold_seconds: 0.0, lookback_seconds: 0.0 },
    Gauge { read: memory, hold_seconds: 0.0, lookback_seconds: RESTART_SECONDS },
    Gauge { read: descriptors, hold_seconds: 0.0, lookback_seconds: 0.0 },
    Gauge { read: connections, hold_seconds: 0.0, lookback_seconds: 0.0 },
    Gauge { read: cpu, hold_seconds: CPU_HOLD_SECONDS, lookback_seconds: CPU_LOOKBACK_SECONDS },
];

impl Gauge {
    /// The node's shortage in the round of `view`. The newest report decides, except that a process which has only
    /// just started can't show that a shortage is over.
    fn shortage(&self, name: &str, view: &ClusterView, window: &Window, limits: &Limits) -> Option<Shortage> {
        let is_settled = |node: &NodeView| {
            node.report.as_ref().is_some_and(|report| report.status.uptime_seconds >= RESTART_SECONDS / 2.0)
        };
        let mut newest_first = window.recent(view, self.lookback_seconds).filter_map(|then| then.node(name));
        let node = newest_first.find(|node| is_settled(node) || (self.read)(node, limits).is_some())?;
        (self.read)(node, limits)
    }

    /// The finding about this resource on the named node, once its shortage has lasted long enough.
    fn detect(&self, name: &str, now: &ClusterView, window: &Window, limits: &Limits) -> Option<Finding> {
        let low_water = limits.low_water();
        let above_limit = |view: &ClusterView| self.shortage(name, view, window, limits);
        let above_mark = |view: &ClusterView| self.shortage(name, view, window, &low_water);
        let held = window.streak_with_hysteresis(
            now,
            limits.confirmations,
            self.hold_seconds,
            |view| above_limit(view).is_some(),
            |view| above_mark(view).is_some(),
        )?;

        let mut shortage = above_limit(now).or_else(|| above_mark(now).map(Shortage::receding))?;
        if shortage.cause == Cause::DiskLow {
            let mut earlier = window.recent(now, EMPTYING_SECONDS).filter_map(above_limit);
            shortage = earlier.find(|earlier| earlier.cause == Cause::DiskFull).unwrap_or(shortage);
        }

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

/// A finding for each resource of each node that was above a limit and is not below its low-water mark again.
pub fn detect(now: &ClusterView, window: &Window, limits: &Limits) -> Vec<Finding> {
    let mut findings = Vec::from_iter(
        task_limit(now, window, limits).or_else(|| limit_on_some_submissions(now, window, limits)),
    );
    for node in &now.nodes {
        findings.extend(GAUGES.iter().filter_map(|gauge| gauge.detect(node.name(), now, window, limits)));
    }
    findings
}

/// Whether the node keeps stalling or missing rounds. Only then is waiting for CPU a failure, since every process on a
/// busy host waits.
fn keeps_stalling(name: &str, now: &ClusterView, window: &Window) -> bool {
    let missed_rounds = window
        .recent(now, CPU_LOOKBACK_SECONDS)
        .filter_map(|then| then.node(name))
        .filter(|node| node.accepts_silently());
    missed_rounds.count() as u64 + dropouts(now, window, name, CPU_LOOKBACK_SECONDS) >= 3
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

    let (severity, reporter, limit) = match now.node_at_task_limit() {
        Some(node) => (Severity::Critical, node, &node.obstacle(Reason::TaskLimit)?.detail),
        None => (Severity::Warning, now.node(&now.work.as_ref()?.from)?, &flood(now)?.limit),
    };
    let mut clauses = vec![shorten(limit, 300)];
    if let Some(flood) = flood(now) {
        clauses
            .extend(flood.submitter.iter().map(|name| format!("most of the refused work comes from {name}")));
        clauses.extend(flood.largest_group.clone());
    }

    let detail = reporter.facts.refusing_limit.clone().map_or(Detail::None, Detail::Limit);
    Some(
        Finding::new(Cause::TaskLimit, severity, held, Vec::new(), vec![clauses.join("; ")])
            .with_detail(detail),
    )
}

/// The cluster's report of a *flood*: submissions keep the queue near its limit, and some are refused.
fn flood(view: &ClusterView) -> Option<&api::work::Flood> {
    view.work_health()?.flood.as_ref()
}

/// A limit that refuses runs, or requests with a key, while other submissions succeed.
fn limit_on_some_submissions(now: &ClusterView, window: &Window, limits: &Limits) -> Option<Finding> {
    let (leader, _) = now.acting_leader()?;
    let limit = leader.facts.last_error_limit.as_ref()?;
    let error = leader.service.as_ref()?.last_error.as_ref()?;

    let refusal_count = |view: &ClusterView| {
        Some(view.service_of(leader.name())?.refusals.get(Reason::TaskLimit.as_str()).copied().unwrap_or(0))
    };
    // A round counts if the leader's count of refusals has grown lately. The round before it is always
    // compared, because rounds may be further apart than the break that is allowed.
    let held = window.held(now, |then| {
        let earlier = window.recent(then, REFUSING_SECONDS / 2.0).chain(window.back_from(then).take(1));
        then.task_limit().is_none() && earlier.filter_map(refusal_count).min() < refusal_count(then)
    });

    held.at_least(limits.confirmations, REFUSING_SECONDS).then(|| {
        Finding::new(Cause::TaskLimit, Severity::Warning, held, Vec::new(), vec![shorten(error, 300)])
            .with_detail(Detail::Limit(limit.clone()))
    })
}
