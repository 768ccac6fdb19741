//! What surrounds the nodes: their hosts, recovery daemons, and an operator.
//!
//! In such a world a step takes a tenth of a second, so that a run lasts for minutes, and a process that
//! ended stays down until it is started. The daemons run the pure part of `recovery` on the reports that the
//! nodes give, and what they order happens to the nodes. [`judge`] knows what is really so, and panics if an
//! order breaks a rule.
//!
//! Limits: a replica that diverged writes no snapshot, so that its state does not spread; a database is no more than
//! its health.

pub mod daemon;
pub mod host;
pub mod judge;
pub mod omissions;
pub mod operator;
pub mod orders;
pub mod relay;
pub mod report;
pub mod restarts;
pub mod spare;
pub mod trouble;
pub mod witness;

use crate::random::Random;
use crate::world::World;
use coordinator_core::command::Reply;
use daemon::Daemon;
use host::{Host, Process};
use jiff::{SignedDuration, Timestamp};
use omissions::Omission;
use orders::Order;
use std::collections::BTreeMap;

/// Milliseconds of a step.
pub const STEP_MS: u64 = 100;
pub const STORMY_STEPS: u64 = 900;
/// Steps within which every fault has to be repaired, or an operator alerted, once nothing new breaks.
const ATTENDED_STEPS: u64 = 9_000;
/// A node that an operator has stopped in maintenance is no incident for an hour.
const PLANNED_STOP_STEPS: u64 = 3_600_000 / STEP_MS;

/// Which faults a seed has. With all of them at once the cluster is seldom well enough for the later steps of a repair.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub enum Focus {
    #[default]
    Everything,
    /// Hung nodes with damaged files, and operators who take them over.
    Hangs,
    /// Lost links and logs, a spare, and orders that arrive late.
    Losses,
}

impl Focus {
    pub const fn of(seed: u64) -> Focus {
        match seed % 7 {
            1 => Focus::Hangs,
            2 => Focus::Losses,
            _ => Focus::Everything,
        }
    }
}

/// Everything but the nodes themselves. Without hosts the nodes run alone, and start again by themselves.
#[derive(Default)]
pub struct Site {
    pub focus: Focus,
    pub hosts: Vec<Host>,
    pub daemons: Vec<Daemon>,
    pub orders: Vec<Order>,
    pub tally: Tally,
    /// What the cluster replied to those who look after it, by tag.
    pub replies: BTreeMap<u64, Reply>,
    /// Since when two nodes that serve can't hear each other.
    pub cut_since: Option<u64>,
    /// Since when the nodes' wall clocks are apart.
    pub clocks_off_since: Option<u64>,
    /// The highest epoch under which a repair began.
    pub newest_epoch: u64,
    /// Slow links stay so until this step.
    pub slow_until: u64,
    /// The place of the node that is to stay a learner.
    pub spare: Option<usize>,
    /// An operator repairs by hand what is still broken.
    pub by_hand: bool,
    next_number: u64,
}

/// What the daemons did, and what they were kept from.
#[derive(Debug, Default, Clone, PartialEq, Eq)]
pub struct Tally {
    /// Steps that were taken, by name.
    pub steps: BTreeMap<&'static str, u64>,
    /// Steps that would have broken a rule, by the rule and by what refused them.
    pub refused: BTreeMap<(u8, &'static str), u64>,
    /// Alerts to an operator.
    pub alerts: u64,
}

impl Tally {
    /// Adds that of another run.
    pub fn add(&mut self, other: &Tally) {
        other.steps.iter().for_each(|(step, count)| *self.steps.entry(step).or_default() += count);
        other.refused.iter().for_each(|(key, count)| *self.refused.entry(*key).or_default() += count);
        self.alerts += other.alerts;
    }
}

impl Site {
    /// Hosts for `size` nodes, the spare among them, and their daemons.
    pub fn new(size: usize, spare: Option<usize>, omission: Omission, random: &mut Random) -> Site {
        Site {
            hosts: (0..size).map(|_| Host::default()).collect(),
            daemons: Daemon::draw(size, spare, omission, random),
            spare,
            ..Site::default()
        }
    }

    pub fn is_attended(&self) -> bool {
        !self.hosts.is_empty()
    }

    fn number(&mut self) -> u64 {
        self.next_number += 1;
        self.next_number
    }
}

/// The time at a step, as every steady clock shows it.
pub fn time(step: u64) -> Timestamp {
    let begin = Timestamp::from_second(1_790_000_000).unwrap_or_default();
    begin + SignedDuration::from_millis((step * STEP_MS) as i64)
}

/// The name of the node at a place.
pub fn name(place: usize) -> String {
    format!("node-{}", place + 1)
}

/// The place of a node of that name.
pub fn place_of(name: &str) -> Option<usize> {
    name.strip_prefix("node-")?.parse::<usize>().ok()?.checked_sub(1)
}

impl World {
    /// Everything round the nodes does one step.
    pub fn step_site(&mut self) {
        (0..self.nodes.len()).for_each(|at| self.follow_host(at));
        self.follow_cuts();
        self.carry_out_orders();
        self.step_daemons();
    }

    /// Nothing new breaks. Every fault has to end repaired, or with an operator alerted; who then repairs the rest.
    pub fn be_attended(&mut self) {
        self.calm_down();
        let mut from = self.now;
        while let Some(why) = self.unattended() {
            if self.is_down_for_maintenance() {
                from = self.now;
            }
            assert!(
                self.now < from + ATTENDED_STEPS,
                "neither repaired nor an operator alerted {} s after the last fault: {why}: {}",
                ATTENDED_STEPS * STEP_MS / 1000,
                self.standings()
            );
            self.step();
        }
        self.site.by_hand = true;
    }

    /// Whether an operator has stopped half of the voters or more in maintenance, within the last hour.
    fn is_down_for_maintenance(&self) -> bool {
        let is_planned = |host: &&Host| matches!(host.process, Process::Stopped(since) if self.now < since + PLANNED_STOP_STEPS);
        let stopped = self.site.hosts.iter().filter(is_planned).count();
        let mut running = self.nodes.iter().filter_map(|node| node.running.as_ref());

        2 * stopped >= self.truth.members.voters.len()
            && running.any(|node| node.machine.maintenance().enabled)
    }

    /// A node that is unwell, and to which no operator was alerted.
    fn unattended(&self) -> Option<String> {
        let able = (0..self.nodes.len()).filter(|at| self.can_lead(*at)).count();
        let has_majority = able > self.truth.members.voters.len() / 2;
        let is_leader_stuck =
            (0..self.nodes.len()).any(|at| self.site.hosts[at].stuck && self.glimpse(at, true).leads);
        (0..self.nodes.len()).find_map(|at| {
            // One that only waits for the others has nothing wrong.
            let cannot_join = is_leader_stuck && !self.truth.members.voters.contains(&self.nodes[at].id);
            let ails = |_: &u64| (has_majority && !cannot_join) || self.ails_visibly(at);
            let since = self.site.hosts[at].ails_since.filter(ails)?;
            let knows = self.site.daemons.iter().any(|daemon| daemon.has_alerted(&name(at)));
            let host = &self.site.hosts[at];
            (!knows).then(|| format!("{} is not well for {} steps: {host:?}", name(at), self.now - since))
        })
    }
}
