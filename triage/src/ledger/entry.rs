//! Tracks one incident from round to round, including its relapses and its end.
//!
//! An incident ends only on evidence that its cause is gone. A node that does not answer gives no such evidence. Nor does
//! a pause of a fault that comes and goes ([`super::flicker`]).
//!
//! A round *shows* an incident if the incident is in that round's result. A *fact* is a finding of severity `Info`. A
//! cause's *place* is the part of the system that it is in, such as the disk or the network.

use super::Assessment;
use super::flicker::{self, Flicker};
use super::identity::{End, FLICKER, Subject};
use super::life::Life;
use crate::diagnosis::start_errors::StartError;
use crate::diagnosis::stops_service;
use crate::evidence::cluster_view::{ClusterView, Hearing, NodeView};
use crate::evidence::report::{ScrapeFailure, seconds_between};
use crate::evidence::safeguards::deadlines;
use crate::fault::cause::{Cause, Property};
use crate::fault::detail::Detail;
use crate::fault::finding::{FaultKind, Finding, Severity};
use api::page::Escalation;
use jiff::Timestamp;

/// How long the detectors may need to see a fault again after its node has restarted.
const REDETECTION_SECONDS: f64 = 20.0;

/// How long a running program may take to notice that its files were corrected.
const CORRECTION_SECONDS: f64 = 30.0;

/// How long a faulty or slow link is blamed for the lack of the measurements that would show it.
const UNMEASURED_LINK_SECONDS: f64 = 60.0;

/// How long timed-out requests alone keep an unreachable host's incident open. Detectors confirm a lasting fault sooner.
const UNANSWERED_SECONDS: f64 = 15.0;

/// How many former ids an entry keeps. An outbox and a check-in follow each change of id within seconds.
const MAX_FORMER_IDS: usize = 8;

/// The last round in which the observer's own detectors found an incident.
#[derive(Debug)]
struct Detection {
    at: Timestamp,
    /// The first line of the detectors' evidence.
    evidence: String,
}

/// What the ledger remembers of one incident, or of one fact.
#[derive(Debug)]
pub(super) struct Entry {
    /// The incident's id. It is empty for a fact.
    pub(super) id: String,
    /// The ids under which its alerts went before, the oldest first.
    pub(super) former_ids: Vec<String>,
    /// The incident's finding in the last round that showed it.
    pub(super) finding: Finding,
    /// The time of the last round that showed the incident.
    pub(super) shown_at: Timestamp,
    /// The number of rounds since the incident was last shown, or `u32::MAX` if it was never shown.
    pub(super) absent_rounds: u32,
    /// When and how the incident ended. `None` while it is open.
    pub(super) end: Option<End>,
    pub(super) life: Life,
    /// What the operator knew who has taken the incident over. `None` if nobody has.
    pub(super) known_at_take_over: Option<Vec<Escalation>>,
    /// `None` if the observer's own detectors have never found the incident.
    last_detection: Option<Detection>,
    flicker: Flicker,
    /// When the incident last showed that a node failed to start, and the error of that start.
    failed_start: Option<(Timestamp, StartError)>,
    /// For how long the incident has needed an operator. Rounds that don't show the incident are not counted, and the
    /// count is reset when a daemon takes the incident up.
    waited_ms: Option<u64>,
}

impl Entry {
    /// An incident that has not been shown yet. Until it is, its finding is a placeholder with only the cause and nodes.
    pub(super) fn new(id: String, subject: Subject<'_>, at: Timestamp) -> Entry {
        let detail = subject.project.map_or(Detail::None, |project| Detail::RedProject(project.to_owned()));
        Entry {
            id,
            former_ids: Vec::new(),
            finding: Finding::first_seen(subject.cause, subject.nodes.to_vec(), Vec::new(), at)
                .with_detail(detail),
            shown_at: at,
            absent_rounds: u32::MAX,
            end: None,
            life: Life::default(),
            known_at_take_over: None,
            last_detection: None,
            flicker: Flicker::default(),
            failed_start: None,
            waited_ms: None,
        }
    }

    /// Notes an id by which receivers and other daemons may still know the incident.
    pub(super) fn add_former_id(&mut self, id: String) {
        if id != self.id && !self.former_ids.contains(&id) {
            self.former_ids.push(id);
            self.former_ids.drain(..self.former_ids.len().saturating_sub(MAX_FORMER_IDS));
        }
    }

    /// Whether the entry is only a fact, which is not stored and alerts nobody.
    pub(super) fn is_fact(&self) -> bool {
        self.finding.severity == Severity::Info
    }

    /// Whether the entry is no fact, and has not ended.
    pub(super) fn is_open_incident(&self) -> bool {
        self.end.is_none() && !self.is_fact()
    }

    /// Records that this round shows `incident`, and fills in its beginning and its waiting time from earlier rounds.
    /// `is_detected` says whether the observer's own detectors found it.
    ///
    /// The caller must already have counted this round in `absent_rounds`.
    pub(super) fn show(
        &mut self,
        incident: &mut Assessment,
        is_detected: bool,
        max_gap_rounds: u32,
        at: Timestamp,
    ) {
        let needs_person = incident.needs_person();

        // A finding that was missing for only a few rounds keeps its beginning.
        let finding = &mut incident.finding;
        if self.absent_rounds <= max_gap_rounds && self.finding.kind == finding.kind {
            finding.since = finding.since.min(self.finding.since);
            finding.rounds = finding.rounds.max(self.finding.rounds.saturating_add(1));
        }

        if is_detected {
            let evidence = finding.evidence.first().cloned().unwrap_or_default();
            self.last_detection = Some(Detection { at, evidence });
        }
        if let Some(error) = StartError::of_failure(finding) {
            self.failed_start = Some((at, error));
        }

        let was_in_previous_round = self.absent_rounds == 1;
        self.waited_ms = if needs_person { Some(self.waited_ms_at(at, was_in_previous_round)) } else { None };
        incident.waited_ms = self.waited_ms.unwrap_or(0);
        incident.is_detected = is_detected;

        self.finding = finding.clone();
        self.shown_at = at;
        self.absent_rounds = 0;
        self.end = None;
    }

    /// For how long the incident has needed an operator, given that it needs one in the round at `at`.
    fn waited_ms_at(&self, at: Timestamp, was_in_previous_round: bool) -> u64 {
        let Some(waited_ms) = self.waited_ms else { return 0 };
        if was_in_previous_round {
            waited_ms + (seconds_between(self.shown_at, at) * 1e3) as u64
        } else {
            waited_ms
        }
    }

    /// Whether the incident would count as reopened if a round showed it at `at`.
    pub(super) fn is_reopened_at(&self, at: Timestamp) -> bool {
        let Some(end) = self.end else { return false };
        // A daemon may verify a repair a moment before this observer sees the effect. The incident is then still shown
        // after its end, but it has not come back.
        let is_just_after_repair = end.is_repaired && at <= end.at + FLICKER;
        !is_just_after_repair
    }

    /// Whether this incident is open, and `finding` is a failed start with the same error that this incident has
    /// reported or warned of.
    pub(super) fn shares_error_with(&self, finding: &Finding) -> bool {
        let errors = StartError::of(&self.finding).zip(StartError::of_failure(finding));
        self.end.is_none() && errors.is_some_and(|(known, new)| new.is_same_as(&known))
    }

    /// Whether the finding only warns of the error that has just kept this incident's nodes from starting.
    pub(super) fn is_warning_of_recent_start_error(&self, finding: &Finding, at: Timestamp) -> bool {
        let Some((failed_at, error)) = &self.failed_start else { return false };
        seconds_between(*failed_at, at) < CORRECTION_SECONDS
            && StartError::of_warning(finding).is_some_and(|warning| error.is_same_as(&warning))
    }

    /// The finding that keeps this incident visible although this round's detectors did not find it. There are two
    /// cases: a full or nearly full disk on a node that does not serve, and a pause of a fault that comes and goes.
    pub(super) fn remembered(&self, view: &ClusterView, detected: &[Finding]) -> Option<Finding> {
        // A stored record ends when the daemon's plan does, and that may be during a pause of an intermittent fault. So
        // the end is ignored as long as every round still shows the incident.
        let is_open = self.end.is_none() || self.absent_rounds == 0;
        if !is_open {
            return None;
        }
        let detection = self.last_detection.as_ref()?;

        let mut finding = self.finding.clone();
        let is_pause = self.active_flicker(view).is_some_and(|flicker| flicker.remembers(detection.at, view));
        let may_persist =
            is_pause || self.is_link_unmeasured(detection, view) || self.is_host_still_silent(view);
        let why = if may_persist && !detected.iter().any(|found| flicker::gives_way(&finding, found)) {
            finding.severity = finding.severity.min(Severity::Warning);
            "it comes and goes"
        } else if matches!(finding.cause, Cause::DiskFull | Cause::DiskLow) {
            finding.nodes.retain(|name| self.is_disk_state_unknown(name, view, detected));
            if finding.nodes.is_empty() {
                return None;
            }
            "as last seen; the node does not serve now"
        } else {
            return None;
        };

        Some(Finding { evidence: vec![format!("{} ({why})", detection.evidence)], ..finding })
    }

    /// Whether `found` is only one of the links of this incident's node, which is known to lose packets. Such a finding
    /// would also blame the healthy node at the other end.
    pub(super) fn covers_link(&self, found: &Finding, view: &ClusterView) -> bool {
        let is_its_link = found.cause == Cause::Partition
            && found.detail == Detail::OneLink
            && matches!(&self.finding.nodes[..], [node] if found.names(node));
        is_its_link && self.flicker.is_packet_loss() && self.remembered(view, &[]).is_some()
    }

    /// Whether the incident is about a faulty or slow link, and the reports or echoes that would show it don't get through.
    fn is_link_unmeasured(&self, detection: &Detection, view: &ClusterView) -> bool {
        let is_link = matches!(self.finding.cause, Cause::FaultyLink | Cause::SlowLink);
        let is_shown_link = is_link && self.absent_rounds == 0;
        let is_recent = seconds_between(detection.at, view.at) < UNMEASURED_LINK_SECONDS;

        let is_unmeasured = |node: &NodeView| {
            let is_meant_to_run = node.stopped_at.is_none() && !view.is_planned_stop(node);
            is_meant_to_run && (node.report.is_none() || is_silent_to_a_peer(view, node.name()))
        };
        let mut own_nodes = self.finding.nodes.iter().filter_map(|name| member(view, name));

        is_shown_link && is_recent && own_nodes.any(is_unmeasured)
    }

    /// Whether the incident is about one host that was cut off, and requests to it still time out. Under heavy loss, a
    /// single packet that reaches a peer makes the detectors start over.
    pub(super) fn is_host_still_silent(&self, view: &ClusterView) -> bool {
        let [name] = &self.finding.nodes[..] else { return false };
        let Some((node, detection)) = member(view, name).zip(self.last_detection.as_ref()) else {
            return false;
        };

        let is_shown_cut =
            matches!(self.finding.cause, Cause::Unreachable | Cause::Partition) && self.absent_rounds == 0;
        let is_recent = seconds_between(detection.at, view.at) < UNANSWERED_SECONDS;
        let times_out = matches!(node.failure, Some(ScrapeFailure::TimedOut { .. }));
        is_shown_cut && is_recent && times_out && node.stopped_at.is_none() && !view.is_planned_stop(node)
    }

    /// Whether this round tells nothing about the disk of the node `name`. A node that does not serve gives no evidence
    /// that its disk has space again.
    fn is_disk_state_unknown(&self, name: &String, view: &ClusterView, detected: &[Finding]) -> bool {
        let is_out_of_service = member(view, name).is_some_and(|node| !node.takes_part());
        let has_disk_finding = detected.iter().any(|found| self.is_in_same_place(found) && found.names(name));
        is_out_of_service && !has_disk_finding
    }

    /// How the incident has come and gone, if it still does. A verified repair ends that.
    pub(super) fn active_flicker(&self, view: &ClusterView) -> Option<&Flicker> {
        let cause = self.finding.cause;
        let is_repaired = self.end.is_some_and(|end| end.is_repaired);
        let is_active =
            cause.may_flicker() && !self.is_fact() && !is_repaired && self.flicker.is_active(cause, view);
        is_active.then_some(&self.flicker)
    }

    /// Adds this round to the incident's bad time. Call it once the round's incidents have been shown.
    pub(super) fn record_flicker(&mut self, view: &ClusterView, detected: &[Finding]) {
        if self.absent_rounds > 0 {
            self.flicker.record(None, false, view.at);
            return;
        }

        let subject = self.finding.subject();
        let signs = detected
            .iter()
            .filter(|found| found.severity > Severity::Info && subject.flickers_with(found.subject()));
        let root = signs.min_by_key(|found| found.cause as usize);
        self.flicker.record(root, stops_service(&self.finding, view), view.at);
    }

    /// Whether the incident needed an operator when it was last shown.
    pub(super) fn has_needed_operator(&self) -> bool {
        self.waited_ms.is_some()
    }

    fn is_in_same_place(&self, other: &Finding) -> bool {
        other.cause.place() == self.finding.cause.place()
    }

    /// Whether this round lacked the evidence to detect the incident. If so, the incident's absence must not end it.
    pub(super) fn lacks_evidence(&self, view: &ClusterView) -> bool {
        // Every voter must report, because any voter may be the only one that knows of a backup or a credential.
        let lacks_a_voter = matches!(self.finding.cause, Cause::RestoreAtRisk | Cause::Expiring)
            && view.quorum.voters.iter().any(|name| view.report_of(name).is_none());

        // The expiry warning also vanishes when the credential actually expires. That must not count as a renewal.
        let has_expired =
            self.finding.cause == Cause::Expiring && deadlines::has_credential_expired(view, self.shown_at);

        // Only the leader hears from the workers, and a new leader needs time to notice that they are missing. So the
        // incident stays open while there is no leader or work is stalled.
        let awaits_leader =
            self.finding.cause == Cause::NoWorkers && (view.leader.is_none() || view.service.work_stalled);

        let none_reports = view.reporting().next().is_none();
        let mut own_nodes = self.finding.nodes.iter().filter_map(|name| member(view, name));

        none_reports
            || lacks_a_voter
            || awaits_leader
            || has_expired
            || own_nodes.any(|node| self.node_lacks_evidence(node, view))
    }

    /// Whether one of the incident's nodes can't show yet that the incident is over.
    fn node_lacks_evidence(&self, node: &NodeView, view: &ClusterView) -> bool {
        let Some(report) = &node.report else { return true };

        // A crash lasts until the new process has opened its data, although the process answers from its first moment.
        let is_starting_after_crash =
            self.finding.kind == FaultKind::ProcessCrash && node.facts.start.is_some();

        // Some faults survive a restart, but the detectors need a while to see them again in the new process.
        let uptime_seconds = report.status.uptime_seconds;
        let has_restarted_since_shown = uptime_seconds < seconds_between(self.shown_at, view.at);
        let may_show_again = has_restarted_since_shown
            && uptime_seconds < REDETECTION_SECONDS
            && self.finding.cause.is(Property::SurvivesRestart);

        // A damaged log counts as repaired only once the node takes part in replication again.
        let may_have_damaged_log = self.finding.kind == FaultKind::LogCorruption && !node.takes_part();

        is_starting_after_crash || may_show_again || may_have_damaged_log
    }
}

/// Whether a node that reports does not hear the node `name`.
fn is_silent_to_a_peer(view: &ClusterView, name: &str) -> bool {
    let mut links = view.reporting().filter_map(|(peer, _)| view.link(peer.name(), name));
    links.any(|link| link.hearing == Hearing::Silent)
}

/// The node of this name, unless it is known not to be a member.
fn member<'a>(view: &'a ClusterView, name: &String) -> Option<&'a NodeView> {
    if view.non_members.contains(name) {
        return None;
    }
    view.node(name)
}
