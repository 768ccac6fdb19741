//! PURE. The life of an incident's alerts: when people are notified, and when they get the all-clear.
//!
//! ```text
//! pending ──► firing ◄──► cooling ──► closed
//! ```
//!
//! - An incident is *pending* until it has needed a person for a while ([`Patience`]). Short spells add up.
//! - It then *fires* with an [`Escalation`]. Another node or a higher severity is pending in the same way, and adds one.
//! - Each of its signals *cools* while it is known to be absent ([`Cooling`]). The clock stops while nobody can tell.
//! - It *closes* when the last of them has cooled. That is the all-clear.
//!
//! Invariant: an incident only escalates, because receivers take the end of an alert for an all-clear. The exception is
//! an incident that has been milder for `DEESCALATION`. Its old escalations would hide its next outage.

use crate::evidence::episode::{Episode, RELAPSE};
use crate::fault::finding::{Finding, Severity};
use api::page::Escalation;
use jiff::{SignedDuration, Timestamp};

/// How long an incident, or news of it, must have needed a person before a daemon notifies anybody.
pub const PENDING: SignedDuration = SignedDuration::from_secs(10);
/// An incident that stays milder, or on fewer nodes, than its alerts say is de-escalated after this long.
const DEESCALATION: SignedDuration = SignedDuration::from_mins(15);
/// The shortest cooling. A fault that may come and go cools for [`RELAPSE`] at least.
const MIN_COOLING: SignedDuration = SignedDuration::from_secs(10);
/// The limit up to which relapses extend the cooling.
pub(super) const MAX_COOLING: SignedDuration = SignedDuration::from_secs(120);
/// An incident that stays critical for this long needs a person, even while a daemon repairs it.
const LONGEST_CRITICAL_REPAIR: SignedDuration = SignedDuration::from_mins(5);

/// How long an observer lets an incident wait for a person.
#[derive(Debug, Clone, Copy)]
pub struct Patience {
    pending: SignedDuration,
    /// After a longer pause, the wait starts over.
    longest_pause: SignedDuration,
}

impl Patience {
    pub const OF_DAEMON: Patience = Patience { pending: PENDING, longest_pause: RELAPSE };

    /// The monitor learns of repairs only through the daemons, which Alertmanager may have to wake first. It inhibits the
    /// daemons' alerts for two minutes after each sign of a fault, so its own wait must outlast such a pause.
    pub const OF_MONITOR: Patience =
        Patience { pending: SignedDuration::from_secs(25), longest_pause: MAX_COOLING };
}

/// What a round shows of a signal.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Status {
    Present,
    Absent,
    #[default]
    Unknown,
}

/// The clock that says when a signal is over.
#[derive(Debug, Default)]
pub struct Cooling {
    status: Status,
    observed_at: Timestamp,
    /// For how long the signal has been known to be absent since it was last present.
    quiet: SignedDuration,
    /// The longest such time after which it has returned.
    longest_pause: SignedDuration,
}

impl Cooling {
    /// The clock of a signal from before this program's start. Its pauses are forgotten, and the detectors start from zero,
    /// so a fault that may flap gets the longest cooling.
    pub fn restored(may_flap: bool) -> Cooling {
        let longest_pause = if may_flap { MAX_COOLING } else { SignedDuration::ZERO };
        Cooling { longest_pause, ..Cooling::default() }
    }

    pub fn status(&self) -> Status {
        self.status
    }

    pub fn observe(&mut self, status: Status, at: Timestamp) {
        if self.status == Status::Absent && status == Status::Absent {
            self.quiet += at.duration_since(self.observed_at).max(SignedDuration::ZERO);
        }
        if status == Status::Present {
            self.longest_pause = self.longest_pause.max(std::mem::take(&mut self.quiet));
        }
        self.status = status;
        self.observed_at = at;
    }

    /// How long the signal must be absent: twice its longest pause, within the limits of cooling.
    pub fn period(&self, may_flap: bool) -> SignedDuration {
        let shortest = if may_flap { RELAPSE } else { MIN_COOLING };
        (self.longest_pause * 2).clamp(shortest, MAX_COOLING)
    }

    pub fn is_over(&self, may_flap: bool) -> bool {
        self.quiet >= self.period(may_flap)
    }
}

/// The escalation for this finding.
pub fn escalation_of(finding: &Finding) -> Escalation {
    Escalation {
        kind: finding.kind.as_str().to_owned(),
        nodes: finding.nodes.clone(),
        is_critical: finding.severity == Severity::Critical,
    }
}

pub fn severity_of(escalation: &Escalation) -> Severity {
    if escalation.is_critical { Severity::Critical } else { Severity::Warning }
}

/// Whether `new` has a higher severity or another node than people have been `told` of. Another kind is no news.
pub fn is_news(new: &Escalation, told: &[Escalation]) -> bool {
    let as_grave = || told.iter().filter(|old| old.is_critical || !new.is_critical);
    let is_known = |node: &String| as_grave().any(|old| old.nodes.contains(node));
    as_grave().next().is_none() || !new.nodes.iter().all(is_known)
}

/// Adds those of the `new` escalations that are news.
pub fn escalate(told: &mut Vec<Escalation>, new: &[Escalation]) {
    for escalation in new {
        if is_news(escalation, told) {
            told.push(escalation.clone());
        }
    }
}

/// The state of one incident's alerts.
#[derive(Debug, Default)]
pub struct Life {
    escalations: Vec<Escalation>,
    /// The rounds in which news has waited for a person.
    wait: Episode,
    critical_since: Option<Timestamp>,
    /// Since when every round has shown the incident, and as less than people were told.
    eased_since: Option<Timestamp>,
    /// How often escalations were withdrawn.
    deescalations: u32,
    is_closed: bool,
    /// Whether the incident has fired at any time, also before it closed.
    has_fired: bool,
}

impl Life {
    /// The life of an incident that fired before this program started.
    pub fn restored(escalations: Vec<Escalation>) -> Life {
        Life { escalations, has_fired: true, ..Life::default() }
    }

    /// A life that is over, as after it was handed on to another incident.
    pub fn closed() -> Life {
        Life { is_closed: true, ..Life::default() }
    }

    /// The alerts that have fired. Empty while the incident is pending, and once it has closed.
    pub fn escalations(&self) -> &[Escalation] {
        &self.escalations
    }

    pub fn is_closed(&self) -> bool {
        self.is_closed
    }

    /// Since when every round has shown the incident as critical.
    pub fn critical_since(&self) -> Option<Timestamp> {
        self.critical_since
    }

    pub fn has_fired(&self) -> bool {
        self.has_fired
    }

    /// Notes that the incident has not ended. One that had closed is pending again.
    pub fn open(&mut self) {
        self.is_closed = false;
    }

    /// Adds a round that shows the incident as `shown`, or does not show it. Fires if the incident has been pending for long
    /// enough.
    pub fn ask(&mut self, shown: Option<Escalation>, needs_person: bool, patience: Patience, at: Timestamp) {
        let is_critical = shown.as_ref().is_some_and(|shown| shown.is_critical);
        self.critical_since = is_critical.then(|| self.critical_since.unwrap_or(at));
        let is_overdue =
            self.critical_since.is_some_and(|since| at.duration_since(since) >= LONGEST_CRITICAL_REPAIR);

        self.deescalate_if_due(shown.as_ref(), at);

        // A daemon has taken the incident up, so the wait for a person starts over.
        if shown.is_some() && !needs_person && !is_overdue {
            self.wait = Episode::default();
            return;
        }

        let news = shown.filter(|shown| is_news(shown, &self.escalations));
        self.wait.record_within(patience.longest_pause, news.is_some(), at);
        if let Some(news) = news
            && self.wait.bad_time >= patience.pending
        {
            self.fire(news);
        }
    }

    /// Replaces the escalations with the present one, once they have overstated the incident for [`DEESCALATION`].
    fn deescalate_if_due(&mut self, shown: Option<&Escalation>, at: Timestamp) {
        let Some(shown) = shown else {
            self.eased_since = None;
            return;
        };

        let present = [shown.clone()];
        let has_eased =
            !is_news(shown, &self.escalations) && self.escalations.iter().any(|told| is_news(told, &present));
        self.eased_since = has_eased.then(|| self.eased_since.unwrap_or(at));

        if self.eased_since.is_some_and(|since| at.duration_since(since) >= DEESCALATION) {
            self.escalations = present.into();
            self.deescalations += 1;
        }
    }

    pub fn deescalations(&self) -> u32 {
        self.deescalations
    }

    /// Fires without waiting, if the escalation is news.
    pub fn fire(&mut self, escalation: Escalation) {
        escalate(&mut self.escalations, &[escalation]);
        self.wait = Episode::default();
        self.has_fired = true;
    }

    /// Gives the all-clear.
    pub fn close(&mut self) {
        self.escalations.clear();
        self.is_closed = true;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::reports::after;

    fn escalation(nodes: &[&str], is_critical: bool) -> Escalation {
        let nodes = nodes.iter().map(|node| node.to_string()).collect();
        Escalation { kind: "deadlock".into(), nodes, is_critical }
    }

    /// Plays stretches of seconds in which the fault is a warning (`w`), critical (`c`), critical but under repair (`r`),
    /// absent (`-`) or unknown (`?`). Returns each second at which the number of escalations changes, with that number.
    fn changes(stretches: &[(char, u32)]) -> Vec<(u32, usize)> {
        changes_with(Patience::OF_DAEMON, stretches)
    }

    fn changes_with(patience: Patience, stretches: &[(char, u32)]) -> Vec<(u32, usize)> {
        let seconds =
            stretches.iter().flat_map(|(state, length)| std::iter::repeat_n(*state, *length as usize));
        let mut life = Life::default();
        let mut cooling = Cooling::default();
        let mut changes = Vec::new();

        for (state, second) in seconds.zip(0..) {
            let at = after(second.into());
            let before = life.escalations().len();
            let signal = match state {
                '-' => Status::Absent,
                '?' => Status::Unknown,
                _ => Status::Present,
            };

            cooling.observe(signal, at);
            life.ask(
                (signal == Status::Present).then(|| escalation(&["a"], state != 'w')),
                state != 'r',
                patience,
                at,
            );
            if cooling.is_over(true) {
                life.close();
            }
            if life.escalations().len() != before {
                changes.push((second, life.escalations().len()));
            }
        }
        changes
    }

    #[test]
    fn an_incident_that_eases_keeps_its_escalations_until_it_closes() {
        let life = [('w', 20), ('c', 20), ('w', 60), ('c', 20), ('-', 40)];
        assert_eq!(changes(&life), [(10, 1), (30, 2), (150, 0)]);
    }

    #[test]
    fn short_spells_add_up_unless_they_are_far_apart() {
        assert_eq!(changes(&[('w', 6), ('-', 10), ('w', 6)]), [(20, 1)]);
        assert_eq!(changes(&[('w', 6), ('-', 50), ('w', 6)]), []);
    }

    #[test]
    fn the_monitor_adds_up_spells_for_as_long_as_it_inhibits_the_daemons_alerts() {
        let life = [('w', 15), ('-', 100), ('w', 15)];
        assert_eq!(changes_with(Patience::OF_MONITOR, &life), [(125, 1)]);
    }

    #[test]
    fn an_outage_long_after_the_last_one_is_news_again() {
        let life = [('w', 20), ('c', 20), ('w', 1_000), ('c', 20)];
        assert_eq!(changes(&life), [(10, 1), (30, 2), (940, 1), (1_050, 2)]);
    }

    #[test]
    fn only_the_time_in_which_an_incident_shows_as_milder_counts_towards_a_deescalation() {
        assert_eq!(changes(&[('w', 20), ('c', 20), ('w', 1), ('?', 1_000), ('w', 20)]), [(10, 1), (30, 2)]);
    }

    #[test]
    fn brief_outages_do_not_turn_an_old_warning_critical() {
        assert_eq!(changes(&[('w', 60), ('c', 3)].repeat(10)), [(10, 1)]);
    }

    #[test]
    fn the_clock_stops_while_the_signal_is_unknown() {
        assert_eq!(changes(&[('w', 20), ('-', 11), ('?', 500), ('-', 30)]), [(10, 1), (551, 0)]);
    }

    #[test]
    fn cooling_grows_with_the_pauses_up_to_a_limit() {
        let life = [('w', 20), ('-', 26), ('w', 4), ('-', 46), ('w', 4), ('-', 81), ('w', 4), ('-', 200)];
        assert_eq!(changes(&life), [(10, 1), (305, 0)]);
    }

    #[test]
    fn a_fault_that_returns_after_its_all_clear_gets_no_second_false_one() {
        let life = [('w', 20), ('-', 50)].repeat(5);
        assert_eq!(changes(&life), [(10, 1), (50, 0), (80, 1)]);
    }

    #[test]
    fn a_repair_excuses_a_critical_incident_for_five_minutes() {
        assert_eq!(changes(&[('c', 9), ('r', 400)]), [(310, 1)]);
    }

    #[test]
    fn only_another_node_or_a_higher_severity_is_news() {
        let told = [escalation(&["a"], true), escalation(&["b"], false)];

        assert!(!is_news(&Escalation { kind: "process_crash".into(), ..escalation(&["a"], true) }, &told));
        assert!(!is_news(&escalation(&["a", "b"], false), &told));
        assert!(!is_news(&escalation(&[], true), &told));
        assert!(is_news(&escalation(&["b"], true), &told));
        assert!(is_news(&escalation(&["c"], false), &told));
        assert!(is_news(&escalation(&[], false), &[]));
    }
}
