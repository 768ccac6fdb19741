//! What the ledger remembers of one incident: its signals, its last finding, and its end.

use super::flapping::Flapping;
use super::key::Subject;
use super::life::{Cooling, Life, Status};
use super::remembered::hides;
use super::signal::Signal;
use super::{Assessment, OBSERVER_LAG};
use crate::diagnosis::start_errors::StartError;
use crate::diagnosis::stops_service;
use crate::evidence::cluster_view::ClusterView;
use crate::evidence::report::seconds_between;
use crate::fault::cause::Property;
use crate::fault::detail::Detail;
use crate::fault::finding::{Finding, Severity};
use api::page::Escalation;
use jiff::{SignedDuration, Timestamp};
use serde::{Deserialize, Serialize};

/// How long a running program may take to notice that its files were corrected.
const CORRECTION_SECONDS: f64 = 30.0;

/// How many former ids an entry keeps. An outbox and a check-in follow each change of id within seconds.
const MAX_FORMER_IDS: usize = 8;

/// When and how an incident ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct End {
    pub at: Timestamp,
    /// Whether a repair was verified. A failure after a verified repair is a new incident, however soon it comes.
    pub is_repaired: bool,
}

/// What the observer's own detectors last found of an incident.
#[derive(Debug)]
pub(super) struct Detection {
    /// The time of that round, or of the last event that the finding had counted.
    pub(super) at: Timestamp,
    /// The first line of the detectors' evidence.
    pub(super) evidence: String,
    /// The workers that they blamed.
    pub(super) workers: Vec<String>,
}

/// What the ledger remembers of one incident, or of one note.
#[derive(Debug)]
pub(super) struct Entry {
    /// The incident's id. It is empty for a note.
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
    /// One for each key that the incident has had.
    pub(super) signals: Vec<Signal>,
    pub(super) life: Life,
    /// What the operator knew who has taken the incident over. `None` if nobody has.
    pub(super) known_at_take_over: Option<Vec<Escalation>>,
    /// `None` if the observer's own detectors have never found the incident.
    pub(super) last_detection: Option<Detection>,
    pub(super) flapping: Flapping,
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
            signals: Signal::all_of(subject, at),
            life: Life::default(),
            known_at_take_over: None,
            last_detection: None,
            flapping: Flapping::default(),
            failed_start: None,
            waited_ms: None,
        }
    }

    /// Continues the alerts of an `earlier` incident on the same key, which has ended.
    pub(super) fn succeed(&mut self, earlier: &mut Entry) {
        // A relapse after an all-clear shows that the cooling was too short. After a silent end, it shows nothing.
        let signals = std::mem::take(&mut earlier.signals);
        if !earlier.life.is_closed() || earlier.life.has_fired() {
            self.signals = signals;
        }

        self.life = std::mem::replace(&mut earlier.life, Life::closed());
        self.former_ids = std::mem::take(&mut earlier.former_ids);
        self.add_former_id(earlier.id.clone());
    }

    /// Counts the time from `end` to `now` as cooling, for an incident that had ended before the ledger learned of it.
    pub(super) fn cool_since(&mut self, end: Timestamp, now: Timestamp) {
        let may_flap = self.finding.cause.may_flap();
        for signal in &mut self.signals {
            for at in [end, now.min(end + signal.cooling.period(may_flap))] {
                signal.observe(Status::Absent, may_flap, at);
            }
        }
    }

    /// Notes an id by which receivers and other daemons may still know the incident.
    pub(super) fn add_former_id(&mut self, id: String) {
        if id != self.id && !self.former_ids.contains(&id) {
            self.former_ids.push(id);
            self.former_ids.drain(..self.former_ids.len().saturating_sub(MAX_FORMER_IDS));
        }
    }

    /// Whether the entry is only a note, which is not stored and alerts nobody.
    pub(super) fn is_note(&self) -> bool {
        self.finding.severity == Severity::Info
    }

    /// Whether the entry is no note, and has not ended.
    pub(super) fn is_open_incident(&self) -> bool {
        self.end.is_none() && !self.is_note()
    }

    /// Whether the last round showed it.
    pub(super) fn is_shown(&self) -> bool {
        self.absent_rounds == 0
    }

    /// The end, unless the last round still showed the incident. The repair of one node ends the stored record, but not
    /// an incident that another node still has.
    pub(super) fn end_unless_shown(&self) -> Option<End> {
        if self.is_shown() { None } else { self.end }
    }

    /// Records that this round shows `incident`, and fills in its beginning and its waiting time from earlier rounds.
    /// `detected` has the findings of the observer's own detectors.
    ///
    /// The caller must already have counted this round in `absent_rounds`.
    pub(super) fn show(
        &mut self,
        incident: &mut Assessment,
        detected: &[Finding],
        max_gap_rounds: u32,
        view: &ClusterView,
    ) {
        let at = view.at;
        let needs_person = incident.needs_person();

        // A finding that was missing for only a few rounds keeps its beginning.
        let finding = &mut incident.finding;
        if self.absent_rounds <= max_gap_rounds && self.finding.kind == finding.kind {
            finding.since = finding.since.min(self.finding.since);
            finding.rounds = finding.rounds.max(self.finding.rounds.saturating_add(1));
        }

        let subject = finding.subject();

        // A fault that has returned before is remembered from the end of its finding, as its pauses were measured.
        let has_returned = self.flapping.has_returned();
        let detected_at = detected
            .iter()
            .filter(|found| found.subject().cause == subject.cause && found.subject().shares_key(subject))
            .map(|found| if has_returned { at } else { found.last_event_at.unwrap_or(at) })
            .max();
        let is_detected = detected_at.is_some();

        // An effect that a remembered cause hides is a signal too, or the incident would cool while the effect lasts.
        for effect in detected.iter().filter(|found| !is_detected && hides(finding, found)) {
            let own_nodes = Vec::from_iter(effect.nodes.iter().filter(|node| finding.names(node)).cloned());
            self.raise_signals(Subject { nodes: &own_nodes, ..effect.subject() }, at);
        }
        self.raise_signals(subject, at);

        if let Some(detected_at) = detected_at {
            let evidence = finding.evidence.first().cloned().unwrap_or_default();
            let workers = view.workers_named_by(finding.cause).into_iter().cloned().collect();
            self.last_detection = Some(Detection { at: detected_at, evidence, workers });
        }
        if let Some(error) = StartError::of_failure(finding) {
            self.failed_start = Some((at, error));
        }

        let was_in_previous_round = self.absent_rounds == 1;
        if !finding.is_probation() {
            self.waited_ms = needs_person.then(|| self.waited_ms_at(at, was_in_previous_round));
        }
        incident.waited_ms = if needs_person { self.waited_ms.unwrap_or(0) } else { 0 };
        incident.is_detected = is_detected;

        self.finding = finding.clone();
        self.shown_at = at;
        self.absent_rounds = 0;
        self.end = None;
    }

    /// Notes that the round at `at` shows the subject's keys. A key that the incident has had before keeps its cooling.
    fn raise_signals(&mut self, subject: Subject<'_>, at: Timestamp) {
        for mut signal in Signal::all_of(subject, at) {
            if let Some(index) = self.signals.iter().position(|known| known.has_key_of(&signal)) {
                signal.cooling = self.signals.swap_remove(index).cooling;
            }
            self.signals.push(signal);
        }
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
        let is_just_after_repair = end.is_repaired && at <= end.at + OBSERVER_LAG;
        !is_just_after_repair && !self.is_note()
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

    /// Adds a round to the signals. Call it once the round's incidents have been shown. `is_remembered` says whether this
    /// one was shown from memory. `shown_nodes` are the nodes that the round's incidents name.
    pub(super) fn observe(
        &mut self,
        view: &ClusterView,
        detected: &[Finding],
        is_remembered: bool,
        shown_nodes: &[String],
    ) {
        let is_shown = self.is_shown();

        for index in 0..self.signals.len() {
            let signal = &self.signals[index];
            let status = if is_shown && !is_remembered && signal.is_shown_at(view.at) {
                Status::Present
            } else if self.has_lost_node_of(signal, shown_nodes) {
                Status::Absent
            } else {
                signal.status(view, detected, is_shown)
            };
            let may_flap = signal.subject().cause.may_flap() && !self.repair_covers(signal);
            self.signals[index].observe(status, may_flap, view.at);
        }

        let signs = detected.iter().filter(|found| is_shown && self.is_spell(found));
        let root = signs.min_by_key(|found| found.cause as usize);
        self.flapping.record(root, is_shown && stops_service(&self.finding, view), view.at);
    }

    /// Whether the signal's node has left this incident for another one. It must not hold back this one's all-clear.
    fn has_lost_node_of(&self, signal: &Signal, shown_nodes: &[String]) -> bool {
        let is_elsewhere = |node: &String| shown_nodes.contains(node) && !self.finding.names(node);
        !signal.is_shown_at(self.shown_at) && signal.subject().nodes.iter().any(is_elsewhere)
    }

    /// Whether a verified repair has ended the signal's fault. That of a crash proves nothing about a fault that survives
    /// a restart.
    fn repair_covers(&self, signal: &Signal) -> bool {
        let subject = signal.subject();
        let is_repaired = self.end.is_some_and(|end| end.is_repaired);
        is_repaired
            && (subject.shares_key(self.finding.subject()) || !subject.cause.is(Property::SurvivesRestart))
    }

    /// Whether a detector's finding is a spell of this incident's fault, which may flap.
    pub(super) fn is_spell(&self, found: &Finding) -> bool {
        found.severity > Severity::Info
            && found.cause.may_flap()
            && self.signals.iter().any(|signal| signal.holds(found))
    }

    /// Whether the fault is known to be absent where it was last shown.
    pub(super) fn is_absent(&self) -> bool {
        let mut last_shown = self.signals.iter().filter(|signal| signal.is_shown_at(self.shown_at));
        last_shown.all(|signal| signal.cooling.status() == Status::Absent)
    }

    pub(super) fn has_cooled(&self) -> bool {
        self.signals.iter().all(Signal::is_released)
    }

    /// How long a flapping fault must stay away to be over.
    pub(super) fn cooling_period(&self) -> SignedDuration {
        let periods = self.signals.iter().map(|signal| signal.cooling.period(true));
        periods.max().unwrap_or_else(|| Cooling::default().period(true))
    }

    /// Whether the fault comes and goes. A verified repair ends that.
    pub(super) fn is_flapping(&self, view: &ClusterView) -> bool {
        let cause = self.finding.cause;
        let is_repaired = self.end.is_some_and(|end| end.is_repaired);
        cause.may_flap() && !self.is_note() && !is_repaired && self.flapping.is_active(cause, view)
    }

    /// Whether the incident needed an operator when it was last shown.
    pub(super) fn has_needed_operator(&self) -> bool {
        self.waited_ms.is_some()
    }
}
