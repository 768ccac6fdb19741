//! PURE. Which of the daemons that share a webhook sends an alert.
//!
//! Nobody sends what the webhook already has ([`super::shared_pages`]). For any news, a daemon that has already sent the
//! alert goes first. Next comes a daemon on the host of an affected node, because it
//! knows most. The lowest id breaks a tie. A daemon that can't reach the webhook keeps its turn, but the next daemon
//! sends too, because its own path to the webhook may work.
//!
//! Invariant: daemons don't wait for each other for ever. Two that blame each other's hosts would each go second, so after
//! `HOSTS_TURN_MS` a daemon on another host goes by the ids alone, among those that ask for an operator.
//!
//! Each daemon tells the others its [`DaemonState`]. That lists the incidents that the daemon has *confirmed*, and those
//! that it only *suspects*. Daemons compare incidents by their [`Subject`], which is the cause and the affected nodes.

use super::outbox::{Alert, AlertChanges, Audience, Outbox};
use super::shared_pages::{Listings, SharedPages};
use crate::status::PublishedStatus;
use api::witness::{DaemonState, HeldIncident};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use triage::Cause;
use triage::fault::finding::overlap;
use triage::ledger::Subject;

/// For how long an alert that needs an operator is left to the daemon on the affected host. That covers the daemon's own
/// wait before it alerts, and its tries before it hands over.
const HOSTS_TURN_MS: u64 = 30_000;

/// Whose turn it is to send an alert.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Turn {
    Own,
    /// The daemons that go first can't reach the webhook, so this one sends in their place.
    StandIn,
    /// This daemon leaves the alert to another one.
    Others,
}

/// Suppresses the alerts about other hosts if there is an alert about this host. `own_nodes` are the nodes that this
/// daemon can start. To suppress an alert is to mark it as not needing an operator.
///
/// This is for times when no node answers. The daemons then can't hear each other, and can only guess at the state of
/// other hosts, so each daemon reports its own host.
pub fn keep_to_own_host(alerts: &mut [Alert], own_nodes: &[String]) {
    let is_own = |alert: &Alert| alert.nodes.iter().any(|node| own_nodes.contains(node));
    if alerts.iter().any(|alert| is_own(alert) && !alert.has_ended) {
        let elsewhere = alerts.iter_mut().filter(|alert| !alert.nodes.is_empty() && !is_own(alert));
        elsewhere.for_each(|alert| alert.asks_since_ms = None);
    }
}

/// Suppresses the alert that this daemon has halted, if another alert already reports its disk as full or failing.
///
/// A daemon halts when it can't write its audit log. If it is still halted when the disk's incident has ended, the
/// suppressed alert is sent.
pub fn leave_halt_to_disk(alerts: &mut [Alert], is_on_own_disk: impl Fn(&str) -> bool) {
    let names_own_disk = |alert: &Alert| {
        matches!(alert.cause, Some(Cause::DiskFailing | Cause::DiskFull))
            && alert.asks_since_ms.is_some()
            && alert.nodes.iter().any(|node| is_on_own_disk(node.as_str()))
    };
    // The alert about the halt is the only one without a cause.
    let is_about_halt = |alert: &Alert| alert.cause.is_none();
    if alerts.iter().any(is_about_halt) && alerts.iter().any(names_own_disk) {
        let about_halt = alerts.iter_mut().filter(|alert| is_about_halt(alert));
        about_halt.for_each(|alert| alert.asks_since_ms = None);
    }
}

/// A daemon's priority as the sender of an alert. The fields are compared in order, and the greater value goes first.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Priority<'a> {
    has_sent: bool,
    is_preferred: bool,
    id: Reverse<&'a str>,
}

impl<'a> Priority<'a> {
    fn of(id: &'a str, state: &DaemonState, subject: Subject<'_>, do_hosts_count: bool) -> Self {
        Priority {
            has_sent: has_sent(state, subject),
            is_preferred: do_hosts_count && is_preferred(state, subject),
            id: Reverse(id),
        }
    }
}

/// The daemons of one webhook, as one of them sees them.
#[derive(Debug, Default)]
pub struct Senders {
    pub own_id: String,
    /// What this daemon tells the others about itself.
    pub own_state: DaemonState,
    /// Whether this daemon has halted because it can't write its audit log. The other daemons then don't rely on it, so
    /// it goes last.
    pub is_halted: bool,
    /// The other daemons that share the webhook, by id.
    others: BTreeMap<String, DaemonState>,
    pages: SharedPages,
    /// The time of the last update of the outbox.
    now_ms: u64,
}

impl Senders {
    /// Updates the outbox of the `webhook` from the last round, and returns the changes that are due. An alert is left out
    /// if it `is_withheld`.
    pub fn update_outbox(
        &mut self,
        outbox: &mut Outbox,
        published: &PublishedStatus,
        webhook: &str,
        audience: Audience,
        is_withheld: impl Fn(&Alert) -> bool,
        now_ms: u64,
    ) -> AlertChanges {
        self.update_others(webhook, &published.others.states());
        self.now_ms = now_ms;
        self.own_state = published.state();
        self.is_halted = published.halted.is_some();
        self.own_id.clone_from(&published.check_in.id);

        let unclosed = published.alerts.as_deref().unwrap_or_default();
        // A stalled daemon hears nobody, and knows nothing new.
        if !published.is_stalled {
            self.follow_pages(outbox, &published.others.pages(), unclosed);
        }

        self.pages.note_news(unclosed, now_ms);
        for alert in unclosed.iter().filter(|alert| alert.is_due() && !is_withheld(alert)) {
            if self.turn(alert) != Turn::Others {
                self.pages.take_over_for(alert, outbox);
            }
        }
        let turn = |alert: &Alert| if is_withheld(alert) { Turn::Others } else { self.turn(alert) };
        outbox.update(unclosed, audience, turn, now_ms)
    }

    /// Merges the other daemons' pages, and takes over those that have lost their sender.
    fn follow_pages(&mut self, outbox: &mut Outbox, all_listings: &Listings, unclosed: &[Alert]) {
        let mut listings = all_listings.clone();
        listings.retain(|daemon, _| self.others.contains_key(daemon));
        self.pages.merge(&self.own_id, &listings, unclosed, outbox);

        self.pages.forget_unseen(unclosed, |page| {
            let held = self.others.get(&page.sender).map_or(&[][..], |sender| &sender.incidents);
            held.iter().any(|incident| incident.id == page.incident)
        });

        let can_deliver = self.own_state.webhook.is_some();
        let goes_first = |(id, other): &(&String, &DaemonState)| {
            other.webhook.is_some() && (**id < self.own_id || !can_deliver)
        };
        let ahead = Vec::from_iter(self.others.iter().filter(goes_first).map(|(id, _)| id));
        self.pages.take_over_orphans(&listings, &ahead, unclosed, outbox);
    }

    /// Tells the other daemons what this one knows the webhook to have.
    pub fn publish(&self, outbox: &Outbox, published: &mut PublishedStatus) {
        published.alerted = outbox.accepted_alerts();

        // A check-in that is too large loses the end of this list.
        let others = self.pages.watched().chain(outbox.resolved_pages().iter().rev()).cloned();
        published.pages = outbox.open_pages(&published.check_in.id).chain(others).collect();
    }

    /// Updates the other daemons that share this webhook. A known daemon that stops naming the webhook stays on
    /// the list: it still has the webhook, but can't deliver to it.
    pub fn update_others(&mut self, webhook: &str, running: &BTreeMap<String, DaemonState>) {
        let known: BTreeSet<String> = self.others.keys().cloned().collect();
        self.others = running.clone();
        self.others.retain(|id, other| match &other.webhook {
            Some(name) => name == webhook,
            None => known.contains(id),
        });
    }

    /// How many daemons have a lower id.
    pub fn rank(&self) -> u32 {
        self.others.keys().filter(|id| **id < self.own_id).count() as u32
    }

    /// Whose turn it is to send the alert. A daemon always sends the alerts about itself.
    pub fn turn(&self, alert: &Alert) -> Turn {
        let Some(subject) = alert.subject() else { return Turn::Own };

        if self.pages.cover(alert) {
            return Turn::Others;
        }

        let waited_ms = alert.asks_since_ms.map_or(0, |since_ms| self.now_ms.saturating_sub(since_ms));
        // The host's own daemon never gives up its turn, because daemons of release 0.4.0 wait for it without a limit.
        let is_hosts_turn = waited_ms < HOSTS_TURN_MS || is_preferred(&self.own_state, subject);

        let mut turn = Turn::Own;
        for (id, other) in &self.others {
            let do_hosts_count = is_hosts_turn || !wants_operator(other, subject);
            let own = Priority::of(&self.own_id, &self.own_state, subject, do_hosts_count);
            let theirs = Priority::of(id, other, subject, do_hosts_count);

            // A daemon that is preferred to this one will alert when that is needed, once it has confirmed the incident.
            let knows_better = theirs.is_preferred && !own.is_preferred && has_confirmed(other, subject);
            let handles_incident = theirs.has_sent || wants_operator(other, subject) || knows_better;
            let goes_first = theirs > own || self.is_halted;

            if handles_incident && goes_first {
                let can_reach_webhook = other.webhook.is_some();
                if theirs.has_sent || can_reach_webhook {
                    return Turn::Others;
                }
                // Keep looking, because another daemon that goes first may be able to deliver.
                turn = Turn::StandIn;
            }
        }
        turn
    }
}

/// The daemon's confirmed and suspected incidents that are about `subject`, each with its own subject.
fn incidents_about<'a>(
    state: &'a DaemonState,
    subject: Subject<'a>,
) -> impl Iterator<Item = (&'a HeldIncident, Subject<'a>)> {
    let all = state.incidents.iter().chain(&state.suspected);
    let with_subjects = all.filter_map(|incident| Some((incident, subject_of(incident)?)));
    with_subjects.filter(move |(_, its_subject)| its_subject.is_about(subject))
}

/// `None` if this release does not know the incident's cause.
fn subject_of(incident: &HeldIncident) -> Option<Subject<'_>> {
    Subject::parse(&incident.cause, &incident.nodes)
}

/// Whether the daemon says that an incident about `subject` needs an operator.
fn wants_operator(state: &DaemonState, subject: Subject<'_>) -> bool {
    incidents_about(state, subject).any(|(incident, _)| incident.needs_operator)
}

/// Whether the daemon has sent an alert of the same kind about `subject`.
fn has_sent(state: &DaemonState, subject: Subject<'_>) -> bool {
    incidents_about(state, subject)
        .any(|(incident, its_subject)| incident.alerted && its_subject.cause.kind() == subject.cause.kind())
}

/// Whether the daemon has confirmed an incident about `subject`, or one that explains it and shares a node with it.
fn has_confirmed(state: &DaemonState, subject: Subject<'_>) -> bool {
    state.incidents.iter().filter_map(subject_of).any(|confirmed| {
        confirmed.is_about(subject)
            || (confirmed.cause.explains(subject.cause) && overlap(confirmed.nodes, subject.nodes))
    })
}

/// Whether the daemon is preferred as the sender, which normally means that it is on the host of an affected node. For
/// a cloned node the rule is reversed: the daemon on that host may have been cloned too, and both clones would send.
fn is_preferred(state: &DaemonState, subject: Subject<'_>) -> bool {
    let is_on_host = subject.nodes.iter().any(|node| state.guards.contains(node));
    if subject.cause == Cause::Cloned { !is_on_host } else { is_on_host }
}

#[cfg(test)]
mod tests {
    use super::Turn::*;
    use super::*;
    use crate::act::outbox::tests::alert;
    use api::repair::Repair;

    fn on(nodes: &[&str]) -> Alert {
        Alert { nodes: nodes.iter().map(|node| node.to_string()).collect(), ..alert("a", Some(0)) }
    }

    /// The turns of three daemons that began with one webhook. Daemon `n` guards node `n`.
    fn turns(alert: &Alert, halted: usize, change: impl Fn(usize, &mut DaemonState)) -> [Turn; 3] {
        let held = HeldIncident {
            cause: "hung".into(),
            nodes: alert.nodes.clone(),
            needs_operator: true,
            ..Default::default()
        };
        [1, 2, 3].map(|own| {
            let state = |n| DaemonState {
                guards: vec![format!("n{n}")],
                incidents: vec![held.clone()],
                webhook: Some("chat".into()),
                ..DaemonState::default()
            };
            let mut all: BTreeMap<_, _> = (1..=3).map(|n| (format!("d{n}"), state(n))).collect();
            let mut senders =
                Senders { own_id: format!("d{own}"), is_halted: own == halted, ..Senders::default() };
            senders.update_others("chat", &all);
            all.values_mut().zip(1..).for_each(|(state, n)| change(n, state));
            senders.own_state = all.remove(&senders.own_id).unwrap();
            senders.update_others(&senders.own_state.webhook.clone().unwrap_or("chat".into()), &all);
            senders.turn(alert)
        })
    }

    #[test]
    fn each_webhook_hears_from_one_daemon() {
        assert_eq!(turns(&on(&["n2"]), 0, |_, _| {}), [Others, Own, Others], "the node's own daemon");
        assert_eq!(turns(&on(&["n2", "n3"]), 0, |_, _| {}), [Others, Own, Others]);
        assert_eq!(turns(&on(&["n4"]), 0, |_, _| {}), [Own, Others, Others], "the lowest id");
        let apart = turns(&on(&["n2"]), 0, |n, state| state.webhook = Some(format!("chat {}", n / 3)));
        assert_eq!(apart, [Others, Own, Own]);
    }

    #[test]
    fn an_alert_is_not_sent_again_while_its_sender_repairs_the_node() {
        let turn = |guarded: &str, planned: &str| {
            let state = DaemonState { guards: vec![guarded.into()], ..DaemonState::default() };
            let mut repair = Repair::default();
            repair.nodes = vec![planned.into()];
            let sender = PublishedStatus {
                round_state: Some((state, std::time::Instant::now())),
                repairs: vec![(repair, 0)],
                alerted: vec![on(&["n2"])],
                webhook: Some("chat".into()),
                ..PublishedStatus::default()
            };
            let mut senders = Senders { own_id: "d1".into(), ..Senders::default() };
            senders.update_others("chat", &[("d2".into(), sender.state())].into());
            senders.turn(&on(&["n2"]))
        };
        assert_eq!(turn("n2", "n2"), Others);
        assert_eq!(turn("n2", "n3"), Own, "the sender has no plan for it");
        assert_eq!(turn("n3", "n2"), Own, "the sender may have lost sight of another host's node");
    }

    #[test]
    fn two_daemons_that_blame_each_others_hosts_do_not_wait_for_each_other_for_ever() {
        let blamed_by = |number| if number == 1 { on(&["n2", "n3"]) } else { on(&["n1", "n3"]) };
        let state = |number| DaemonState {
            guards: vec![format!("n{number}")],
            incidents: vec![HeldIncident {
                cause: "hung".into(),
                nodes: blamed_by(number).nodes,
                needs_operator: true,
                ..Default::default()
            }],
            webhook: Some("chat".into()),
            ..DaemonState::default()
        };
        let turns_at = |now_ms| {
            [(1, 2), (2, 1)].map(|(own, other)| {
                let mut senders = Senders {
                    own_id: format!("d{own}"),
                    own_state: state(own),
                    now_ms,
                    ..Senders::default()
                };
                senders.update_others("chat", &[(format!("d{other}"), state(other))].into());
                senders.turn(&blamed_by(own))
            })
        };

        assert_eq!(turns_at(HOSTS_TURN_MS - 1), [Others, Others]);
        assert_eq!(turns_at(HOSTS_TURN_MS), [Own, Others]);
    }

    #[test]
    fn the_daemon_of_the_affected_host_keeps_its_turn_however_long_it_has_waited() {
        let held = HeldIncident {
            cause: "hung".into(),
            nodes: vec!["n2".into()],
            needs_operator: true,
            ..Default::default()
        };
        let state = |guarded: &str| DaemonState {
            guards: vec![guarded.into()],
            incidents: vec![held.clone()],
            webhook: Some("chat".into()),
            ..DaemonState::default()
        };
        let mut senders = Senders {
            own_id: "d2".into(),
            own_state: state("n2"),
            now_ms: HOSTS_TURN_MS,
            ..Senders::default()
        };
        senders.update_others("chat", &[("d1".into(), state("n1"))].into());

        assert_eq!(senders.turn(&on(&["n2"])), Own);
    }

    #[test]
    fn a_clone_is_reported_from_another_host() {
        let clone = Alert { cause: Some(Cause::Cloned), ..on(&["n1"]) };
        assert_eq!(
            turns(&clone, 0, |_, state| state.incidents[0].cause = "cloned".into()),
            [Others, Own, Others]
        );
    }

    #[test]
    fn one_daemon_stands_in_for_another_that_cannot_deliver() {
        let fail = |n, state: &mut DaemonState| _ = state.webhook.take_if(|_| n == 2);
        assert_eq!(turns(&on(&["n2"]), 0, fail), [StandIn, Own, Others]);
        assert_eq!(turns(&on(&["n2"]), 0, |_, state| state.webhook = None), [StandIn, Own, StandIn]);
        let sent = turns(&on(&["n2"]), 0, |n, state| state.incidents[0].alerted = n == 3);
        assert_eq!(sent, [Others, Others, Own]);
    }

    #[test]
    fn a_halt_pages_unless_a_page_names_the_disk_of_the_audit_log() {
        let halt_pages = |cause, node: &str, asks_since_ms| {
            let incident = Alert { cause: Some(cause), asks_since_ms, ..on(&[node]) };
            let mut alerts = [incident, Alert::halted(String::new(), 0)];
            leave_halt_to_disk(&mut alerts, |node| node == "n1");
            alerts[1].asks_since_ms.is_some()
        };
        assert!(!halt_pages(Cause::DiskFailing, "n1", Some(0)));
        assert!(halt_pages(Cause::DiskFailing, "n2", Some(0)));
        assert!(halt_pages(Cause::DiskFull, "n1", None));
        assert!(halt_pages(Cause::Crashed, "n1", Some(0)));
    }

    #[test]
    fn a_halted_daemon_sends_only_what_no_other_does() {
        let halt = |n, state: &mut DaemonState| _ = state.webhook.take_if(|_| n == 2);
        assert_eq!(turns(&on(&["n2"]), 2, halt), [StandIn, Others, Others]);
        assert_eq!(turns(&Alert::halted(String::new(), 0), 2, halt)[1], Own);
    }

    #[test]
    fn while_no_node_answers_a_daemon_speaks_for_its_own_host_if_that_has_an_incident() {
        for (guard, expected) in [("n1", [true, false, true]), ("n3", [true; 3])] {
            let mut alerts = [on(&["n1"]), on(&["n2"]), on(&[])];
            keep_to_own_host(&mut alerts, &[guard.to_owned()]);
            assert_eq!(alerts.map(|alert| alert.asks_since_ms.is_some()), expected);
        }
    }
}
