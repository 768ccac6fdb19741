//! PURE. Decides afterwards whether a *blackout*, a time in which the monitor saw no node, was an outage.
//!
//! A monitor that reaches no node can't tell a power failure from a failure of its own network, and a monitor that lost
//! power too has seen nothing. Afterwards each node reports its uptime, which shows whether it has restarted or is a
//! *survivor*. The blackout was an outage if the restarted voters were down together, and the other voters were too few
//! for a majority.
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
use triage::ledger::identity::FLICKER;
use triage::{Cause, ClusterView, Finding, ScrapeFailure, Severity};

/// Nodes that start within this time of each other were down together. A rolling restart takes longer.
const MAX_START_SPREAD: SignedDuration = SignedDuration::from_secs(3);
/// A node's start explains the silence before it only if the monitor gets an answer within this time of the start.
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
    /// When the blackout began.
    pub(super) from: Timestamp,
    /// How the previous monitor ended. None if the monitor kept running during the blackout.
    monitor_end: Option<AbruptEnd>,
    /// When the first node reported again.
    answered_at: Option<Timestamp>,
    /// Whether a round has shown the cluster refusing tasks since the blackout began.
    saw_outage: bool,
    /// When each node with a new process started.
    starts: BTreeMap<String, Timestamp>,
    /// The nodes whose processes are older than the blackout.
    survivors: BTreeSet<String>,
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
        }
    }

    /// Classifies each node that reports again as restarted or as a survivor. `boot_nonces` has each node's previous boot
    /// nonce, which identifies its process.
    fn classify_nodes(&mut self, view: &ClusterView, boot_nonces: &BTreeMap<String, String>) {
        self.saw_outage |= view.service.is_out();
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

        let survivors = voters.iter().filter(|voter| self.survivors.contains(*voter)).count();
        let first = *starts.first()?;
        // This start completed the majority, together with the survivors and the nodes that started before it.
        let majority_start = *starts.get(view.quorum.majority - survivors - 1)?;

        // Rule out a rolling restart, and a silence that went on long after the nodes had started. If the monitor was
        // down itself, the silence needs no other explanation.
        let were_down_together = self.saw_outage || starts.last()?.duration_since(first) <= MAX_START_SPREAD;
        let explains_silence =
            self.monitor_end.is_some() || self.answered_at?.duration_since(first) <= MAX_ANSWER_DELAY;
        (were_down_together && explains_silence).then_some(majority_start)
    }

    /// When the outage began, which is normally when the blackout began.
    ///
    /// If only the monitor's process ended and the nodes started much later, they may have been up for most of the
    /// blackout: a start shows when a node came up, not when it went down. The outage then begins at the first start if
    /// the cluster was seen refusing tasks, and is unproven otherwise.
    fn proven_beginning(&self) -> Option<Timestamp> {
        let first_start = *self.starts.values().min()?;
        let may_be_unrelated = self.monitor_end == Some(AbruptEnd::Process)
            && first_start.duration_since(self.from) > MAX_RELATED_DELAY;
        if !may_be_unrelated {
            return Some(self.from);
        }
        self.saw_outage.then_some(first_start)
    }

    /// Builds a finding that names the restarted nodes, and every other voter that is not a known survivor. Its
    /// cause is `Unreachable` if anything shows that the hosts were down, and `Crashed` otherwise.
    fn finding(&self, view: &ClusterView, were_unreachable: bool) -> Finding {
        let other_voters = view.quorum.voters.iter().filter(|voter| !self.survivors.contains(*voter));
        let nodes = Vec::from_iter(BTreeSet::from_iter(self.starts.keys().chain(other_voters).cloned()));
        let evidence = self
            .starts
            .iter()
            .map(|(node, at)| format!("{node} started again at {}", at.strftime("%Y-%m-%d %H:%M:%S UTC")));
        let mut finding = Finding::first_seen(Cause::Crashed, nodes, evidence.collect(), view.at);

        let changes = triage::changes::before(view, &finding);
        let has_booted =
            changes.iter().any(|change| change.kind == ChangeKind::Reboot && change.at > self.from);
        let is_host_silent = finding.nodes.iter().filter_map(|name| view.node(name)).any(takes_no_connection);
        if were_unreachable || has_booted || is_host_silent {
            finding.cause = Cause::Unreachable;
            finding.kind = finding.cause.kind();
        }
        Finding { since: self.from, severity: Severity::Critical, ..finding }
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

    /// Follows a blackout, and returns the outage if this round has shown that it was one.
    pub(super) fn track_blackout(&mut self, view: &ClusterView, runs: &[RunRecord]) -> Option<ServiceSpan> {
        let current_span = self.availability.last_span()?;
        if self.blackout.is_none()
            && current_span.state == ServiceState::Unknown
            && view.reporting().next().is_none()
        {
            self.blackout = self.availability.unknown_since().map(|from| Blackout::new(from, None));
        }
        if let Some(blackout) = &mut self.blackout {
            blackout.classify_nodes(view, &self.boot_nonces);
        }

        self.boot_nonces.retain(|name, _| view.node(name).is_some());
        for (node, report) in view.reporting() {
            self.boot_nonces.insert(node.name().to_owned(), report.status.boot_nonce.clone());
        }

        let mut blackout = self.blackout.take()?;
        let Some(majority_started_at) = blackout.majority_started_at(view) else {
            let is_over = matches!(current_span.state, ServiceState::Serving | ServiceState::Maintenance);
            if !is_over {
                self.blackout = Some(blackout);
            }
            return None;
        };

        blackout.from = blackout.proven_beginning()?;

        // The outage lasts until the current span began, if the monitor watched the cluster return. A monitor that came
        // back after the nodes does not know what they did meanwhile, so it counts only until a majority had started.
        let has_seen_return = blackout.monitor_end.is_none() || blackout.saw_outage;
        let until =
            if has_seen_return { current_span.from } else { majority_started_at.min(current_span.from) };
        Some(self.record_blackout(&blackout, until.max(blackout.from), view, runs))
    }

    /// The index of the newest record with this cause that was current during the blackout, or just before it.
    fn newest_record_during(&self, blackout: &Blackout, cause: Cause) -> Option<usize> {
        self.tracked.iter().rposition(|tracked| {
            tracked.record.cause == Some(cause)
                && tracked.seen_at.max(tracked.record.started_at) >= blackout.from - FLICKER
        })
    }

    /// Records the blackout as an outage that ended at `until`, and charges it to one record that names all its nodes.
    fn record_blackout(
        &mut self,
        blackout: &Blackout,
        until: Timestamp,
        view: &ClusterView,
        runs: &[RunRecord],
    ) -> ServiceSpan {
        // Reuse a record from the time of the blackout: the newest about unreachable hosts, or else the newest about a
        // crash. If there is neither, open a record.
        let unreachable_index = self.newest_record_during(blackout, Cause::Unreachable);
        let reused_index = unreachable_index.or_else(|| self.newest_record_during(blackout, Cause::Crashed));
        let finding = blackout.finding(view, unreachable_index.is_some());

        let index = match reused_index {
            Some(index) => index,
            None => {
                let index = self.open(&finding, until, None);
                // End the new record at once if the service and all nodes are back. Otherwise the ledger continues the
                // incident, and ends it later.
                if !view.service.is_out() && finding.nodes.iter().all(|node| view.report_of(node).is_some()) {
                    self.tracked[index].record.end(until, IncidentOutcome::Resolved);
                }
                index
            }
        };

        // Turn the unobserved time into an outage, and merge it with the outages that it touches.
        let observed = self.availability.clone();
        let outage = self.availability.record_outage(blackout.from, until);
        for tracked in &mut self.tracked {
            tracked.record.impact.join_outages(&outage);
        }

        let tracked = &mut self.tracked[index];
        tracked.extend_to_blackout(&finding, &blackout.starts);
        tracked.meter.prepare_recharge(&mut tracked.record, &outage, &observed);
        tracked.meter.charge(&mut tracked.record, &self.availability, &self.refusals, runs);

        let text = "The nodes' start times show that no majority was running, so the time that was not observed counts as an outage";
        self.entries.extend(tracked.note_once(until, EntryKind::Service, text.to_owned()));
        outage
    }
}
