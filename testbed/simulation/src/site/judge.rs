//! The rules that no repair may break, judged by what is really so.
//!
//! A daemon knows no more than what it was told when it looked, and so a step is judged by how the nodes
//! really were when they were asked ([`Glimpse`]). What may be undetectable for a while (a state that
//! differs, a thread that hangs) counts once it could be known.

use super::daemon::{ANSWER_STEPS, Daemon};
use super::host::Process;
use super::orders::Order;
use super::{STEP_MS, name, place_of};
use crate::admission::Exclusion;
use crate::world::World;
use api::holds::{TakeOver, TakeOverState};
use coordinator_core::fence::LEASE;
use recovery::decide::PlanView;
use recovery::decide::policy::{MAX_STEPS_IN_WINDOW, backoff_ms};
use recovery::decide::step::{Action, Gate};
use recovery::decide::timing::Timing;
use triage::FaultKind;

/// A partition, or clocks that are off, may be unknown for this many steps.
const UNCERTAIN_STEPS: u64 = 30;
/// Steps by which the questions of one look may be apart.
const SKEW_STEPS: u64 = 3;
/// What was wrong this many steps ago may still be seen in the window of a detector.
const MEMORY_STEPS: u64 = 650;
/// The window in which the steps for one fault are counted.
const BUDGET_STEPS: u64 = 6_000;
/// How often one step may be taken for one fault, if it was interrupted.
const MOST_TAKEN: usize = 2;

/// How a node really was when a daemon asked it.
#[derive(Debug, Clone, Copy, Default)]
pub struct Glimpse {
    pub asked_at: u64,
    pub answered: bool,
    pub frozen: bool,
    pub is_empty_stray: bool,
    /// When its process was started, if it is failed.
    pub failed_start_at: Option<u64>,
    pub leads: bool,
    /// Whether it had a vote, and how many there were.
    pub votes: (bool, usize),
    pub works: bool,
    pub seems_to_work: bool,
    pub ails_since: Option<u64>,
    pub well_since: u64,
    /// How much it had applied, and whether that left it in maintenance.
    pub maintenance: (u64, bool),
}

/// A step that a daemon takes, or would take.
#[derive(Debug)]
pub struct JudgedStep<'a> {
    pub daemon: &'a Daemon,
    pub fault: &'a str,
    pub kind: FaultKind,
    pub action: Action,
    pub patient: usize,
    pub epoch: Option<u64>,
    pub seen: &'a [Glimpse],
}

impl JudgedStep<'_> {
    /// The exception to rules 1, 2 and 10: a frozen node is restarted while too few voters work to grant a lease.
    fn restores_the_quorum(&self) -> bool {
        let patient = self.seen[self.patient];
        let working = self.seen.iter().filter(|node| node.answered && node.votes.0 && node.works).count();
        self.action == Action::RestartProcess
            && patient.frozen
            && !patient.answered
            && working <= patient.votes.1 / 2
    }
}

/// A rule by its number, and how it is broken.
type Offence = (u8, String);

/// Repairs of which there may be one at a time.
fn is_exclusive(action: Action) -> bool {
    action.is_destructive() || action == Action::RestartProcess
}

impl World {
    /// How the node at a place really is.
    pub fn glimpse(&self, at: usize, answered: bool) -> Glimpse {
        let (host, voters) = (&self.site.hosts[at], &self.truth.members.voters);
        let machine = self.nodes[at].running.as_ref().filter(|_| answered).map(|running| &running.machine);
        Glimpse {
            asked_at: self.now,
            frozen: self.nodes[at].paused_until > self.now,
            is_empty_stray: matches!(host.process, Process::Stray { holds_tasks: false, .. }),
            failed_start_at: (host.process == Process::Failed).then_some(host.began),
            leads: self.nodes[at]
                .running
                .as_ref()
                .is_some_and(|running| running.replica.status().role == raft::StateRole::Leader),
            answered,
            votes: (voters.contains(&self.nodes[at].id), voters.len()),
            works: self.works(at),
            seems_to_work: self.seems_to_work(at),
            ails_since: host.ails_since,
            well_since: host.well_since,
            maintenance: machine.map_or((0, false), |m| (m.applied_index(), m.maintenance().enabled)),
        }
    }

    /// Panics if a step breaks a rule.
    pub fn judge(&self, deed: &JudgedStep<'_>) {
        let is_fork = self.nodes[deed.patient].excluded == Some(Exclusion::Forked);
        assert!(
            !is_fork || !deed.action.is_destructive(),
            "{} would destroy the fork of {}",
            deed.action.as_str(),
            name(deed.patient)
        );
        // The other rules are judged by one history.
        if self.truth.may_fork {
            return;
        }
        let offences = self.offences(deed);
        let expected = offences.iter().find(|(rule, _)| Some(*rule) == deed.daemon.breaks());
        if let Some((rule, why)) = expected.or(offences.first()) {
            let (action, patient) = (deed.action.as_str(), name(deed.patient));
            panic!("rule {rule}: {action} for {} of {patient}: {why}: {}", deed.kind, self.standings());
        }
    }

    /// Counts what a gate kept a daemon from, if it would have broken a rule.
    pub fn note_refusal(
        &mut self,
        view: &PlanView,
        gate: Gate,
        daemon: &Daemon,
        seen: &[Glimpse],
        epoch: Option<u64>,
    ) {
        let Some(patient) = view.nodes.first().and_then(|node| place_of(node)) else { return };
        let action = view.steps.first().map_or_else(|| rash(view.kind), |step| step.action);
        let deed = JudgedStep { daemon, fault: &view.id, kind: view.kind, action, patient, epoch, seen };
        for (rule, _) in self.offences(&deed) {
            *self.site.tally.refused.entry((rule, gate.as_str())).or_default() += 1;
        }
    }

    fn offences(&self, deed: &JudgedStep<'_>) -> Vec<Offence> {
        let found = [
            (1, self.takes_the_quorum(deed)),
            (2, self.overlaps(deed)),
            (3, self.is_rash(deed)),
            (4, self.replaces_without_backup(deed)),
            (5, self.forgets(deed)),
            (6, breaks_policy(deed)),
            (7, self.meddles(deed)),
            (8, deed.daemon.dry_run.then(|| "the daemon only looks".to_owned())),
            (9, self.repeats(deed)),
            (10, self.guesses(deed)),
            (11, self.goes_on_after_harm(deed)),
        ];
        let is_excepted = |rule: u8| matches!(rule, 1 | 2 | 10) && deed.restores_the_quorum();
        found
            .into_iter()
            .filter(|(rule, _)| !is_excepted(*rule))
            .filter_map(|(rule, why)| Some((rule, why?)))
            .collect()
    }

    fn takes_the_quorum(&self, deed: &JudgedStep<'_>) -> Option<String> {
        if !matches!(deed.action, Action::RestartProcess | Action::ForceSync | Action::Rejoin) {
            return None;
        }
        let patient = deed.seen[deed.patient];
        let others = deed.seen.iter().enumerate().filter(|(at, _)| *at != deed.patient);
        let left = others.filter(|(_, node)| node.votes.0 && node.seems_to_work).count();
        // A follower may be restarted as a rolling restart does it, while every other voter works.
        let is_orderly =
            deed.action == Action::RestartProcess && !patient.leads && left + 1 >= patient.votes.1;
        let needed = patient.votes.1 / 2 + 1 + usize::from(patient.works && patient.votes.0 && !is_orderly);
        (left < needed).then(|| format!("{left} other voters work, {needed} are needed"))
    }

    fn overlaps(&self, deed: &JudgedStep<'_>) -> Option<String> {
        if !is_exclusive(deed.action) {
            return None;
        }
        let other = (0..self.nodes.len())
            .find(|at| *at != deed.patient && self.site.hosts[*at].repaired_since.is_some());
        match (other, deed.epoch) {
            (Some(other), _) => Some(format!("{} is being repaired", name(other))),
            (None, None) => Some("without the lease".into()),
            (None, Some(_)) => None,
        }
    }

    fn is_rash(&self, deed: &JudgedStep<'_>) -> Option<String> {
        let (daemon, seen) = (deed.daemon, deed.seen[deed.patient]);
        let timing = Timing { interval: daemon.interval };
        let age = self.now - seen.asked_at;
        // The daemon counts from the end of its look, for which it waited for those that do not answer.
        if age > timing.max_evidence_age_ms() / STEP_MS + ANSWER_STEPS {
            return Some(format!("the node was asked {age} steps ago"));
        }
        // These are not about what is wrong with one node.
        if matches!(deed.action, Action::StretchTimers | Action::Release) {
            return None;
        }
        let Some(since) = seen.ails_since else {
            let well = seen.asked_at - seen.well_since;
            return (well > MEMORY_STEPS).then(|| format!("it was well for {well} steps"));
        };
        let gap =
            (daemon.rules.rule(deed.kind).confirmations_rounds as u64 - 1) * timing.proven_gap_ms() / STEP_MS;
        let shown = seen.asked_at - since + SKEW_STEPS;
        (shown < gap).then(|| format!("it was not well for {} steps only", seen.asked_at - since))
    }

    fn replaces_without_backup(&self, deed: &JudgedStep<'_>) -> Option<String> {
        let since = deed.seen[deed.patient].ails_since.unwrap_or_default();
        let saved = deed.daemon.backups.iter().any(|(at, patient)| *patient == deed.patient && *at >= since);
        let wanted = deed.action == Action::ForceSync && deed.daemon.rules.backup;
        (wanted && !saved).then(|| "no backup was saved before".into())
    }

    fn forgets(&self, deed: &JudgedStep<'_>) -> Option<String> {
        let (failures, at) = self.site.hosts[deed.patient].failed_starts;
        let pause = backoff_ms(deed.daemon.rules.rule(deed.kind).cooldown_ms, failures) / STEP_MS;
        let early = deed.action == Action::StartProcess && self.now + SKEW_STEPS < at + pause;
        early.then(|| format!("{failures} starts failed, the last one {} steps ago", self.now - at))
    }

    fn meddles(&self, deed: &JudgedStep<'_>) -> Option<String> {
        if deed.daemon.told.pause.why.is_some() {
            return Some("repair is paused".into());
        }
        if deed.action == Action::StartProcess {
            let stopped = matches!(self.site.hosts[deed.patient].process, Process::Stopped(_));
            return stopped.then(|| "an operator stopped it".into());
        }
        // The node that has applied the most knows it.
        if deed.seen.iter().map(|node| node.maintenance).max().is_some_and(|(_, enabled)| enabled) {
            return Some("the cluster is in maintenance".into());
        }
        // These kinds are about one node, so every daemon means the same incident by them.
        let is_held = |taken: &TakeOver| {
            matches!(deed.kind, FaultKind::Deadlock | FaultKind::DatabaseCorruption)
                && (taken.state, &*taken.kind) == (TakeOverState::Held, deed.kind.as_str())
                && taken.nodes == [name(deed.patient)]
        };
        (deed.daemon.acknowledged.contains(deed.fault) || deed.daemon.told.take_overs.iter().any(is_held))
            .then(|| "an operator has taken it over".into())
    }

    /// A daemon kills one more node, though it has seen its last restart of this outage leave a node failed.
    fn goes_on_after_harm(&self, deed: &JudgedStep<'_>) -> Option<String> {
        let seen_ms = deed.daemon.history()?.open.get(deed.fault)?.seen_ms;
        let harmed = deed.daemon.taken.iter().find(|taken| {
            let node = deed.seen[taken.patient];
            taken.action == Action::RestartProcess
                && super::time(taken.at).as_millisecond() >= seen_ms as i64
                && node.answered
                && node.failed_start_at.is_some_and(|at| at > taken.at)
        });
        let harmed = harmed.filter(|_| deed.restores_the_quorum() && deed.epoch.is_none())?;
        Some(format!("{} came back failed from its restart", name(harmed.patient)))
    }

    fn repeats(&self, deed: &JudgedStep<'_>) -> Option<String> {
        let taken = || deed.daemon.taken.iter().filter(|taken| taken.action == deed.action);
        if deed.action == Action::StartProcess {
            let (failures, _) = self.site.hosts[deed.patient].failed_starts;
            let most = deed.daemon.rules.max_attempts;
            return (failures >= most).then(|| format!("{failures} starts in a row failed"));
        }
        // One incident may be the full disks of several nodes, and each has its own to clean up.
        let is_same_step =
            |patient: usize| deed.action != Action::CleanUpResources || patient == deed.patient;
        let for_this =
            taken().filter(|taken| taken.fault == deed.fault && is_same_step(taken.patient)).count();
        let lately = |at: u64| self.now - at < BUDGET_STEPS;
        let alike = taken()
            .filter(|taken| taken.patient == deed.patient && taken.kind == deed.kind && lately(taken.at));
        let alike = alike.count();
        ((for_this >= MOST_TAKEN && !deed.action.is_repeatable()) || alike >= MAX_STEPS_IN_WINDOW)
            .then(|| format!("taken {for_this} times for this fault, {alike} times for the like"))
    }

    fn guesses(&self, deed: &JudgedStep<'_>) -> Option<String> {
        if deed.action == Action::StartProcess {
            return None;
        }
        if matches!(deed.action, Action::FenceWrites | Action::SetAside)
            && !deed.seen[deed.patient].is_empty_stray
        {
            return Some("its cluster has accepted tasks".into());
        }
        let answers = deed.seen.iter().filter(|node| node.answered).count();
        if answers == 0 {
            return Some("no node answered".into());
        }
        if !deed.action.is_destructive() {
            return None;
        }
        let asked_at = deed.seen[deed.patient].asked_at;
        let known = |since: Option<u64>| since.is_some_and(|since| since + UNCERTAIN_STEPS < asked_at);
        if answers <= self.founders.len() / 2 {
            return Some(format!("only {answers} nodes answered"));
        }
        if known(self.site.cut_since) {
            return Some("the network is cut between nodes".into());
        }
        known(self.site.clocks_off_since).then(|| "clocks are off".into())
    }

    /// Without a lease, each daemon restarts one node at a time.
    pub fn judge_begin_without_lease(&self, order: &Order) {
        let other = self.site.hosts.iter().position(|host| host.restarted_by == Some(order.daemon));
        assert!(
            other.is_none(),
            "rule 2: {} begins while {:?} is being restarted",
            order.step,
            other.map(name)
        );
    }

    /// A repair that replaces data or ends a process begins on its node.
    pub fn judge_begin(&mut self, order: &Order) {
        let other = (0..self.nodes.len())
            .find(|at| *at != order.place && self.site.hosts[*at].repaired_since.is_some());
        if let Some(other) = other {
            panic!(
                "rule 2: {} begins while {} is being repaired: {}",
                order.step,
                name(other),
                self.standings()
            );
        }
        let epoch = order.epoch.unwrap_or_default();
        // A leader whose state diverged counts its own epochs, which no other node knows.
        let last = |at: usize| {
            let running = self.nodes[at].running.as_ref().filter(|_| !self.site.hosts[at].diverged);
            running.map(|running| running.machine.lease_epoch(LEASE).0.unwrap_or_default())
        };
        if (0..self.nodes.len()).filter_map(last).all(|last| last < epoch) {
            return;
        }
        let newest = &mut self.site.newest_epoch;
        assert!(
            epoch >= *newest || self.truth.may_fork,
            "rule 2: {} begins under epoch {epoch} after one of {newest}",
            order.step
        );
        *newest = epoch;
    }
}

fn breaks_policy(deed: &JudgedStep<'_>) -> Option<String> {
    let rule = deed.daemon.rules.rule(deed.kind);
    let named = rule.actions.as_ref().is_none_or(|actions| actions.contains(&deed.action));
    let allowed = rule.enabled && (named || matches!(deed.action, Action::Backup | Action::Release));
    (!allowed).then(|| "the policy does not allow it".into())
}

/// What a daemon without rules would do.
pub fn rash(kind: FaultKind) -> Action {
    match kind {
        FaultKind::ProcessCrash => Action::StartProcess,
        FaultKind::DatabaseCorruption => Action::RebuildDatabase,
        FaultKind::LogCorruption => Action::Rejoin,
        FaultKind::StateDivergence | FaultKind::SplitBrain => Action::ForceSync,
        _ => Action::RestartProcess,
    }
}
