//! PURE. The life of an incident's alerts: when people are notified, and when they get the all-clear.
//!
//! ```text
//! pending ──► firing ◄──► cooling ──► closed
//! ```
//!
//! - An incident is *pending* until it has needed a person for a while ([`Patience`]). Short spells add up.
//! - It then *fires* with an [`Escalation`]. Another node or a higher severity is pending in the same way, and adds one.
//! - It *cools* while its fault is known to be absent. The clock stops while nobody can tell.
//! - It *closes* when it has cooled for long enough. That is the all-clear.
//!
//! Invariant: an incident only escalates, because receivers take the end of an alert for an all-clear. The exception is
//! an incident that has *eased* for [`LASTING_EASE`]. Its old escalations would hide its next outage.

use crate::evidence::episode::RELAPSE;
use crate::fault::finding::{Finding, Severity};
use api::page::Escalation;
use jiff::{SignedDuration, Timestamp};

/// How long an incident, or news of it, must have needed a person before a daemon notifies anybody.
pub const PENDING: SignedDuration = SignedDuration::from_secs(10);
/// An incident that stays milder, or on fewer nodes, than people were told is told anew after this long.
const LASTING_EASE: SignedDuration = SignedDuration::from_mins(15);
/// The shortest cooling. A fault that may come and go cools for [`RELAPSE`] at least.
const MIN_COOLING: SignedDuration = SignedDuration::from_secs(10);
/// The limit up to which relapses extend the cooling.
const MAX_COOLING: SignedDuration = SignedDuration::from_secs(120);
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

/// For how long news has waited for a person.
#[derive(Debug, Default)]
struct Wait {
    total: SignedDuration,
    /// The last round with news.
    news_at: Option<Timestamp>,
    is_paused: bool,
}

impl Wait {
    fn record(&mut self, has_news: bool, patience: Patience, at: Timestamp) {
        if has_news {
            let elapsed = at.duration_since(self.news_at.unwrap_or(at)).max(SignedDuration::ZERO);
            if !self.is_paused {
                self.total += elapsed;
            } else if elapsed > patience.longest_pause {
                self.total = SignedDuration::ZERO;
            } else {
                // The last spell has lasted into its pause.
                self.total += elapsed.min(SignedDuration::from_secs(1));
            }
            self.news_at = Some(at);
        }
        self.is_paused = !has_news;
    }
}

/// What a round shows of an incident's fault.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Signal {
    Present,
    Absent,
    #[default]
    Unknown,
}

/// The escalation that would tell people of this finding.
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

/// Where one incident stands in its life.
#[derive(Debug, Default)]
pub struct Life {
    escalations: Vec<Escalation>,
    wait: Wait,
    critical_since: Option<Timestamp>,
    /// Since when every round that showed the incident has shown less than people were told.
    eased_since: Option<Timestamp>,
    /// Whether escalations were withdrawn after a lasting ease.
    has_eased: bool,
    signal: Signal,
    signal_at: Timestamp,
    /// For how long the fault has been known to be absent since it was last present.
    quiet: SignedDuration,
    /// The longest such time after which it has returned.
    longest_pause: SignedDuration,
    is_closed: bool,
    /// Whether the incident has fired at any time, also before it closed.
    has_fired: bool,
}

impl Life {
    /// The life of an incident that fired before this program started.
    ///
    /// Its pauses are forgotten, and the detectors start from zero. So a fault that may come and go gets the longest
    /// cooling.
    pub fn restored(escalations: Vec<Escalation>, may_flap: bool) -> Life {
        let longest_pause = if may_flap { MAX_COOLING } else { SignedDuration::ZERO };
        Life { escalations, longest_pause, has_fired: true, ..Life::default() }
    }

    /// A life that is over, as after it was handed on to another incident.
    pub fn closed() -> Life {
        Life { is_closed: true, ..Life::default() }
    }

    /// What people are to be told. Empty while the incident is pending, and once it has closed.
    pub fn escalations(&self) -> &[Escalation] {
        &self.escalations
    }

    pub fn is_closed(&self) -> bool {
        self.is_closed
    }

    /// Adds what a round shows of the fault.
    pub fn observe(&mut self, signal: Signal, at: Timestamp) {
        if self.signal == Signal::Absent && signal == Signal::Absent {
            self.quiet += at.duration_since(self.signal_at).max(SignedDuration::ZERO);
        }

        if signal == Signal::Present {
            // A relapse after an all-clear shows that the cooling was too short. After a silent end, it shows nothing.
            let is_relapse = !self.is_closed || self.has_fired;
            self.longest_pause =
                if is_relapse { self.longest_pause.max(self.quiet) } else { SignedDuration::ZERO };
            self.quiet = SignedDuration::ZERO;
            self.is_closed = false;
        }
        self.signal = signal;
        self.signal_at = at;
    }

    /// Adds a round that shows the incident as `shown`, or does not show it. Fires if the incident has been pending for long
    /// enough.
    pub fn ask(&mut self, shown: Option<Escalation>, needs_person: bool, patience: Patience, at: Timestamp) {
        let is_critical = shown.as_ref().is_some_and(|shown| shown.is_critical);
        self.critical_since = is_critical.then(|| self.critical_since.unwrap_or(at));
        let is_overdue =
            self.critical_since.is_some_and(|since| at.duration_since(since) >= LONGEST_CRITICAL_REPAIR);

        // A daemon has taken the incident up, so the wait for a person starts over.
        if shown.is_some() && !needs_person && !is_overdue {
            self.wait = Wait::default();
            return;
        }

        if let Some(shown) = &shown {
            self.withdraw_after_lasting_ease(shown, at);
        }

        let news = shown.filter(|shown| is_news(shown, &self.escalations));
        self.wait.record(news.is_some(), patience, at);
        if let Some(news) = news
            && self.wait.total >= patience.pending
        {
            self.fire(news);
        }
    }

    /// Replaces the escalations with the present one, once they have overstated the incident for [`LASTING_EASE`].
    fn withdraw_after_lasting_ease(&mut self, shown: &Escalation, at: Timestamp) {
        let present = [shown.clone()];
        let has_eased =
            !is_news(shown, &self.escalations) && self.escalations.iter().any(|told| is_news(told, &present));
        self.eased_since = has_eased.then(|| self.eased_since.unwrap_or(at));

        if self.eased_since.is_some_and(|since| at.duration_since(since) >= LASTING_EASE) {
            self.escalations = present.into();
            self.has_eased = true;
        }
    }

    /// Whether escalations were withdrawn since the incident first fired.
    pub fn has_eased(&self) -> bool {
        self.has_eased
    }

    /// Fires without waiting, if the escalation is news.
    pub fn fire(&mut self, escalation: Escalation) {
        escalate(&mut self.escalations, &[escalation]);
        self.wait = Wait::default();
        self.has_fired = true;
    }

    /// Closes the incident if its fault has been absent for twice its longest pause, within the limits of cooling.
    pub fn close_if_cool(&mut self, may_flap: bool) {
        let shortest = if may_flap { RELAPSE } else { MIN_COOLING };
        if self.quiet >= (self.longest_pause * 2).clamp(shortest, MAX_COOLING) {
            self.escalations.clear();
            self.has_eased = false;
            self.is_closed = true;
        }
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
        let mut changes = Vec::new();

        for (state, second) in seconds.zip(0..) {
            let at = after(second.into());
            let before = life.escalations().len();
            let signal = match state {
                '-' => Signal::Absent,
                '?' => Signal::Unknown,
                _ => Signal::Present,
            };

            life.observe(signal, at);
            life.ask(
                (signal == Signal::Present).then(|| escalation(&["a"], state != 'w')),
                state != 'r',
                patience,
                at,
            );
            life.close_if_cool(true);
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
