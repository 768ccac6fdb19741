//! PURE. Decides afterwards whether a *blackout*, a time in which the monitor saw no node, was an *outage*, a time in
//! which the cluster accepted no tasks.
//!
//! A monitor that reaches no node can't tell a power failure from a failure of its own network, and a monitor that lost
//! power too has seen nothing. Afterwards each node reports its uptime, which shows whether it has restarted or is a
//! *survivor*. The blackout was an outage if the restarted voters were down together, and the other voters were too few
//! for a majority. The outage is then *charged* to an incident's record, which adds it to that incident's impact.
//!
//! A *span* is a stretch of time in which the service was in one state. A *boot nonce* identifies one process of a node.
//!
//! Invariant: restarts alone prove no outage, because a rolling restart also replaces every process.

use super::availability::ServiceSpan;
use super::{EntryKind, IncidentOutcome, Recorder};
use api::change::ChangeKind;
use api::run::RunRecord;
use jiff::{SignedDuration, Timestamp};
use std::collections::{BTreeMap, BTreeSet};
use triage::evidence::cluster_view::{NodeView, ServiceState};
use triage::ledger::OBSERVER_LAG;
use triage::{Cause, ClusterView, Finding, ScrapeFailure, Severity};

/// Nodes that start within this time of each other were down together. A rolling restart takes longer.
const MAX_START_SPREAD: SignedDuration = SignedDuration::from_secs(3);
/// A node's restart explains a blackout only if the monitor gets an answer within this time of the start.
const MAX_ANSWER_DELAY: SignedDuration = SignedDuration::from_secs(60);
/// If the first node starts more than this long after the monitor crashed, the two failures may be unrelated.
const MAX_RELATED_DELAY: SignedDuration = SignedDuration::from_mins(10);

/// How the previous monitor ended, if it was not shut down in an orderly way.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AbruptEnd {
    /// Only its process is known to have ended.
    Process,
    /// Its host has booted since.
    Host,
}

/// A time in which no node was seen. It is tracked until it is proven to be an outage, or the cluster serves again.
#[derive(Debug)]
pub(super) struct Blackout {
    /// When the blackout began. Once it is proven to be an outage, this is when the outage began.
    pub(super) from: Timestamp,
    /// How the previous monitor ended. None if the monitor kept running during the blackout.
    pub(super) monitor_end: Option<AbruptEnd>,
    /// When the first node reported again.
    answered_at: Option<Timestamp>,
    /// Whether a round has shown the cluster refusing tasks since the blackout began.
    saw_outage: bool,
    /// When each node with a new process started.
    starts: BTreeMap<String, Timestamp>,
    /// The nodes whose processes are older than the blackout.
    survivors: BTreeSet<String>,
    /// The nodes that had announced their stop.
    stopped: BTreeSet<String>,
}

impl Blackout {
    fn new(from: Timestamp, monitor_end: Option<AbruptEnd>) -> Blackout {
        Blackout {
            from,
            monitor_end,
            answered_at: None,
            saw_outage: false,
            starts: BTreeMap::new(),
            survivors: BTreeSet::new(),
            stopped: BTreeSet::new(),
        }
    }

    /// Classifies each node that reports again as restarted or as a survivor. `boot_nonces` has the boot nonce that each
    /// node reported before this round.
    fn classify_nodes(&mut self, view: &ClusterView, boot_nonces: &BTreeMap<String, String>) {
        self.saw_outage |= view.service.is_out();
        let stopped = view.nodes.iter().filter(|node| node.stopped_at.is_some());
        self.stopped.extend(stopped.map(|node| node.name().to_owned()));

        for (node, report) in view.reporting() {
            let name = node.name();
            self.answered_at.get_or_insert(view.at);
            if self.starts.contains_key(name) || self.survivors.contains(name) {
                continue;
            }

            let uptime = SignedDuration::try_from_secs_f64(report.status.uptime_seconds).ok();
            let started_at = uptime.and_then(|uptime| view.at.checked_sub(uptime).ok());
            // A node with an unchanged boot nonce is a survivor, whatever its uptime says. The uptime of a suspended
            // machine stands still, so its old process seems to have started later than it did.
            let is_same_process = boot_nonces.get(name) == Some(&report.status.boot_nonce);
            if let Some(at) = started_at
                && at > self.from
                && !is_same_process
            {
                self.starts.insert(name.to_owned(), at);
            } else {
                self.survivors.insert(name.to_owned());
            }
        }
    }

    /// When a majority of the voters was running again. None unless the start times prove that the majority was lost.
    fn majority_started_at(&self, view: &ClusterView) -> Option<Timestamp> {
        let voters = &view.quorum.voters;
        let mut starts = Vec::from_iter(voters.iter().filter_map(|voter| self.starts.get(voter)).copied());
        starts.sort();
        // The voters that are not known to have restarted may have kept a majority.
        if voters.len() - starts.len() >= view.quorum.majority {
            return None;
        }

        // The survivors alone are no majority, as the check above has shown. Find the start that completed one.
        let survivors = voters.iter().filter(|voter| self.survivors.contains(*voter)).count();
        let starts_needed = view.quorum.majority - survivors;
        let majority_start = *starts.get(starts_needed - 1)?;

        let first_start = *starts.first()?;
        let last_start = *starts.last()?;
        let is_proven =
            self.were_down_together(first_start, last_start) && self.is_explained_by_start(first_start);
        is_proven.then_some(majority_start)
    }

    /// Whether the restarted voters were down at the same time, and not one after another as in a rolling restart. That
    /// is so if a round has shown the cluster refusing tasks, or if the voters all started at nearly the same time.
    fn were_down_together(&self, first_start: Timestamp, last_start: Timestamp) -> bool {
        self.saw_outage || last_start.duration_since(first_start) <= MAX_START_SPREAD
    }

    /// Whether the nodes' restart can be the reason why the monitor saw no node.
    ///
    /// If a running monitor still got no answer long after the first node had started, something else kept it from
    /// seeing the nodes. A monitor that was down itself could get no answer anyway, so the delay says nothing then.
    fn is_explained_by_start(&self, first_start: Timestamp) -> bool {
        self.monitor_end.is_some()
            || self.answered_at.is_some_and(|at| at.duration_since(first_start) <= MAX_ANSWER_DELAY)
    }

    /// When the outage began, which is normally when the blackout began. None if the outage is unproven after all.
    ///
    /// A start shows when a node came up, but not when it went down. So if only the monitor's process ended and the nodes
    /// started much later, they may have been up for most of the blackout. In that case there was an outage only if a
    /// round has shown the cluster refusing tasks, and the outage counts from the first start.
    fn outage_start(&self) -> Option<Timestamp> {
        let first_start = *self.starts.values().min()?;
        let may_be_unrelated = self.monitor_end == Some(AbruptEnd::Process)
            && first_start.duration_since(self.from) > MAX_RELATED_DELAY;
        if !may_be_unrelated {
            return Some(self.from);
        }
        self.saw_outage.then_some(first_start)
    }

    /// When the outage ended. `current_span` is the span that reaches up to this round.
    fn outage_end(&self, majority_started_at: Timestamp, current_span: ServiceSpan) -> Timestamp {
        let monitor_came_back_after_nodes = self.monitor_end.is_some() && !self.saw_outage;
        let end = if monitor_came_back_after_nodes {
            // The monitor does not know what the nodes did after they started, so only the time until then counts.
            majority_started_at.min(current_span.from)
        } else {
            // The monitor has watched the cluster return, so the outage lasted until the current span began.
            current_span.from
        };
        end.max(self.from)
    }

    /// Builds a finding that names the restarted nodes, and every other voter that is not a known survivor. Its
    /// cause is `Stopped` if they all announced that, `Unreachable` if anything shows that the hosts were down, and
    /// `Crashed` otherwise. `were_unreachable` means that a record already says that hosts were unreachable.
    fn finding(&self, view: &ClusterView, were_unreachable: bool) -> Finding {
        let maybe_down_voters = view.quorum.voters.iter().filter(|voter| !self.survivors.contains(*voter));
        let nodes = Vec::from_iter(BTreeSet::from_iter(self.starts.keys().chain(maybe_down_voters).cloned()));
        let evidence = self
            .starts
            .iter()
            .map(|(node, at)| format!("{node} started again at {}", at.strftime("%Y-%m-%d %H:%M:%S UTC")));

        // Assume a crash at first, because the search for reboots needs a finding.
        let mut finding = Finding::first_seen(Cause::Crashed, nodes, evidence.collect(), view.at);
        if finding.nodes.iter().all(|node| self.stopped.contains(node)) {
            finding.cause = Cause::Stopped;
        } else if were_unreachable || self.shows_hosts_were_down(view, &finding) {
            finding.cause = Cause::Unreachable;
            finding.kind = finding.cause.kind();
        }
        Finding { since: self.from, severity: Severity::Critical, ..finding }
    }

    /// Whether a host has booted since the blackout began, or one of the finding's nodes still takes no connection.
    fn shows_hosts_were_down(&self, view: &ClusterView, finding: &Finding) -> bool {
        let changes = triage::changes::before(view, finding);
        let has_booted =
            changes.iter().any(|change| change.kind == ChangeKind::Reboot && change.at > self.from);
        has_booted || finding.nodes.iter().filter_map(|name| view.node(name)).any(takes_no_connection)
    }
}

/// Whether the monitor could not even connect to the node, which suggests that its host is down.
fn takes_no_connection(node: &NodeView) -> bool {
    matches!(
        node.failure,
        Some(ScrapeFailure::TimedOut { connected: false, .. } | ScrapeFailure::Unreachable { .. })
    )
}

impl Recorder {
    /// Begins a blackout because the previous monitor ended abruptly. The same failure may have stopped the nodes.
    pub fn note_abrupt_end(&mut self, end: AbruptEnd) {
        self.blackout = self.availability.unknown_since().map(|from| Blackout::new(from, Some(end)));
    }

    /// Begins or updates a blackout. If this round proves that the blackout was an outage, records and returns that outage.
    pub(super) fn track_blackout(&mut self, view: &ClusterView, runs: &[RunRecord]) -> Option<ServiceSpan> {
        let current_span = self.availability.last_span()?;
        let sees_no_node = current_span.state == ServiceState::Unknown && view.reporting().next().is_none();
        if self.blackout.is_none() && sees_no_node {
            self.blackout = self.availability.unknown_since().map(|from| Blackout::new(from, None));
        }

        // Classify the nodes first, because that needs the boot nonces from before this round.
        if let Some(blackout) = &mut self.blackout {
            blackout.classify_nodes(view, &self.boot_nonces);
        }
        self.remember_boot_nonces(view);

        self.decide_blackout(current_span, view, runs)
    }

    fn remember_boot_nonces(&mut self, view: &ClusterView) {
        self.boot_nonces.retain(|name, _| view.node(name).is_some());
        for (node, report) in view.reporting() {
            self.boot_nonces.insert(node.name().to_owned(), report.status.boot_nonce.clone());
        }
    }

    /// Ends the blackout if it can be decided. Returns the outage if the blackout was one.
    fn decide_blackout(
        &mut self,
        current_span: ServiceSpan,
        view: &ClusterView,
        runs: &[RunRecord],
    ) -> Option<ServiceSpan> {
        let Some(majority_started_at) = self.blackout.as_ref()?.majority_started_at(view) else {
            // Nothing is proven yet. Wait for more nodes to report, unless the cluster is back already.
            if matches!(current_span.state, ServiceState::Serving | ServiceState::Maintenance) {
                self.blackout = None;
            }
            return None;
        };

        // The blackout ends here. If the outage has no proven start, its time remains unobserved.
        let mut blackout = self.blackout.take()?;
        blackout.from = blackout.outage_start()?;
        let until = blackout.outage_end(majority_started_at, current_span);
        Some(self.record_blackout(&blackout, until, view, runs))
    }

    /// The index of the newest record with this cause that began or was last seen during the blackout, or just before it.
    fn newest_record_during(&self, blackout: &Blackout, cause: Cause) -> Option<usize> {
        self.tracked.iter().rposition(|tracked| {
            tracked.record.cause == Some(cause)
                && tracked.seen_at.max(tracked.record.started_at) >= blackout.from - OBSERVER_LAG
        })
    }

    /// The index of the record of a hang that the blackout's restarts have ended. To restart hung nodes is no crash.
    fn hang_ended_by(&self, blackout: &Blackout, finding: &Finding) -> Option<usize> {
        let index = self.newest_record_during(blackout, Cause::Hung)?;
        let hang = &self.tracked[index].record;

        // A hang that began later is a slow start.
        let came_first = hang.started_at < blackout.from;
        (finding.cause == Cause::Crashed && came_first && hang.covers(finding)).then_some(index)
    }

    /// The index of the record which says that Kubernetes did not run the nodes during the blackout.
    fn absent_pods_during(
        &self,
        blackout: &Blackout,
        finding: &Finding,
        view: &ClusterView,
    ) -> Option<usize> {
        let are_in_pods = finding.nodes.iter().any(|node| view.pod(node).is_some());
        if !are_in_pods {
            return None;
        }
        self.newest_record_during(blackout, Cause::CannotStart)
    }

    /// Records the blackout as an outage that ended at `until`, and charges it to one record that names all affected nodes.
    fn record_blackout(
        &mut self,
        blackout: &Blackout,
        until: Timestamp,
        view: &ClusterView,
        runs: &[RunRecord],
    ) -> ServiceSpan {
        // Reuse a record from the time of the blackout: the newest about unreachable hosts, or else the newest about a
        // crash, a stop or a hang. If there is none, open a record. A record about absent pods comes first. It keeps its
        // cause, and so does one about a hang.
        let unreachable_index = self.newest_record_during(blackout, Cause::Unreachable);
        let finding = blackout.finding(view, unreachable_index.is_some());
        let hang_index = self.hang_ended_by(blackout, &finding);
        let blocked_index = self.absent_pods_during(blackout, &finding, view);
        let crash_index = self.newest_record_during(blackout, Cause::Crashed);
        let stop_index = if finding.cause == Cause::Stopped {
            self.newest_record_during(blackout, Cause::Stopped)
        } else {
            None
        };
        let reused_index = blocked_index.or(unreachable_index).or(crash_index).or(stop_index).or(hang_index);

        let index = match reused_index {
            Some(index) => index,
            None => {
                let index = self.open(&finding, until, None);
                // End the new record at once if the service and all nodes are back. Otherwise later rounds continue the
                // record, and end it.
                if !view.service.is_out() && finding.nodes.iter().all(|node| view.report_of(node).is_some()) {
                    self.tracked[index].record.end(until, IncidentOutcome::Resolved);
                }
                index
            }
        };

        // Turn the unobserved time into an outage, and merge it with the outages that it touches.
        let before_extension = self.availability.clone();
        let outage = self.availability.record_outage(blackout.from, until);
        for tracked in &mut self.tracked {
            tracked.record.impact.join_outages(&outage);
        }

        let tracked = &mut self.tracked[index];
        if hang_index != Some(index) && blocked_index.is_none() {
            tracked.extend_to_blackout(&finding, &blackout.starts);
        }
        tracked.meter.prepare_recharge(&mut tracked.record, &outage, &before_extension);
        tracked.meter.charge(&mut tracked.record, &self.availability, &self.refusals, runs);

        let text = "The nodes' start times show that no majority was running, so the time that was not observed counts as an outage";
        self.entries.extend(tracked.note_once(until, EntryKind::Service, text.to_owned()));
        outage
    }
}
