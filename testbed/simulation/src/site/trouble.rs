//! What goes wrong when daemons are at work: with nodes, with the network, and with the daemons themselves.

use super::Focus;
use super::host::Process;
use crate::disk::ProcessEnd;
use crate::faults::Boundary;
use crate::world::World;
use coordinator_core::command::{Command, Stamp};

/// Faults of nodes that a run has to see, beside those of the daemons and of people.
pub const KINDS: [&str; 33] = [
    "process killed",
    "power loss everywhere",
    "process killed that can't start again",
    "process frozen",
    "applier stuck",
    "log found damaged",
    "state diverged",
    "database damaged",
    "disk nearly full",
    "memory leaked",
    "majority frozen",
    "snapshot damaged",
    "config broken under a running node",
    "start spoilt in a way that no check sees",
    "voter replaced by a spare",
    "pause or resume relayed",
    "take-over relayed",
    "disk lost for good",
    "network cut between nodes",
    "links slowed",
    "network too slow for the timers",
    "stray cluster founded",
    "clock stepped by an hour",
    "node stopped on purpose",
    "maintenance",
    "brake put on or taken off",
    "fault acknowledged",
    "daemon's config with a fault",
    "daemon killed",
    "daemon cut off",
    "daemon stalled",
    "daemon's disk full",
    "alerts, late or repeated",
];

impl World {
    /// One step of misfortune.
    pub fn trouble(&mut self) {
        if self.healed {
            self.release_daemons();
            return;
        }
        match self.site.focus {
            Focus::Everything => self.operate(),
            Focus::Hangs if self.random.chance(30) => self.take_over(),
            Focus::Hangs | Focus::Losses => {}
        }
        if self.random.chance(if self.site.focus == Focus::Losses { 8 } else { 20 }) {
            self.network.cut.clear();
            if self.site.slow_until <= self.now {
                self.network.slow.clear();
            }
        }
        if self.random.chance(12) {
            let at = self.random.below(self.nodes.len() as u64) as usize;
            self.hurt(at);
        }
        if self.random.chance(if self.site.focus == Focus::Losses { 20 } else { 8 }) {
            self.hurt_daemon();
        }
        if self.random.chance(15) {
            // Of what was, or still is: they only wake a daemon, each of them at once.
            let which = self.random.below(self.site.daemons.len() as u64) as usize;
            self.site.daemons[which].alerts = 1 + self.random.below(4);
            self.faults.count("alerts, late or repeated");
        }
    }

    /// The number of the next fault of a node.
    fn draw_fault(&mut self) -> u64 {
        match self.site.focus {
            Focus::Everything => self.random.below(21),
            Focus::Hangs => [7, 8, 16, 16][self.random.below(4) as usize],
            Focus::Losses => [9, 14, 14, 14][self.random.below(4) as usize],
        }
    }

    fn hurt(&mut self, at: usize) {
        let runs = self.nodes[at].running.is_some();
        let kind = match self.draw_fault() {
            0..3 => {
                let which = self.random.below(Boundary::ALL.len() as u64) as usize;
                self.nodes[at].armed = Some(Boundary::ALL[which]);
                return;
            }
            3 | 4 => {
                let end = self.draw_end(at);
                self.crash(at, end);
                "process killed"
            }
            5 => {
                (0..self.nodes.len())
                    .for_each(|at| self.crash(at, ProcessEnd::Power { kept: 0, torn: false }));
                "power loss everywhere"
            }
            6 => {
                self.crash(at, ProcessEnd::Kill);
                self.site.hosts[at].breaks_at_start = true;
                "process killed that can't start again"
            }
            7 if runs => {
                self.nodes[at].paused_until = u64::MAX;
                // Whatever becomes of it now, its start did not fail.
                self.site.hosts[at].on_trial = false;
                "process frozen"
            }
            8 if runs => {
                self.site.hosts[at].stuck = true;
                "applier stuck"
            }
            9 => return self.damage_logs(at),
            10 if runs => return self.diverge(at),
            11 if runs => {
                let fails = self.random.chance(600);
                self.rebuild_own_database(at, fails);
                "database damaged"
            }
            12 => {
                let can_be_cleaned = self.random.chance(600);
                let host = &mut self.site.hosts[at];
                (host.short_of_disk, host.can_be_cleaned) = (true, can_be_cleaned);
                "disk nearly full"
            }
            13 => return self.lose_disk(at),
            17 => return self.found_a_stray(at),
            14 => {
                let ids: Vec<u64> = self.nodes.iter().map(|node| node.id).collect();
                self.partition(&ids);
                "network cut between nodes"
            }
            15 if runs => {
                self.site.hosts[at].leaks = true;
                "memory leaked"
            }
            16 => {
                self.freeze_majority(at);
                "majority frozen"
            }
            19 if runs => {
                let what = self.random.below(4);
                return self.spoil_start(at, what);
            }
            _ => return self.disturb_ways(at),
        };
        self.faults.count(kind);
        self.trace.tell(self.now, || format!("{kind}: {}", super::name(at)));
    }

    /// What freezes several nodes at once, such as a storage fault, often damages their files too.
    fn freeze_majority(&mut self, first: usize) {
        let (size, what) = (self.nodes.len(), self.random.below(6));
        for at in (first..=first + size / 2).map(|at| at % size) {
            if self.nodes[at].running.is_some() {
                (self.nodes[at].paused_until, self.site.hosts[at].on_trial) = (u64::MAX, false);
                if what < 4 && self.random.chance(800) {
                    self.spoil_start(at, what);
                }
            }
        }
    }

    fn disturb_ways(&mut self, at: usize) {
        if self.random.chance(500) {
            let hour_ms = 3_600_000;
            self.nodes[at].clock.wall_offset_ms += if self.random.chance(500) { hour_ms } else { -hour_ms };
            self.faults.count("clock stepped by an hour");
            self.trace.tell(self.now, || format!("the clock of {} steps by an hour", super::name(at)));
            return;
        }
        let (own, steps, everywhere) = (self.nodes[at].id, 4 + self.random.below(6), self.random.chance(300));
        let ids = || self.nodes.iter().map(|node| node.id);
        let links = ids().flat_map(|from| ids().map(move |to| (from, to)));
        let links = links.filter(|(from, to)| from != to && (everywhere || *from == own || *to == own));
        self.network.slow.extend(links.map(|link| (link, steps)));
        self.site.slow_until = self.now + self.random.below(400);
        self.faults.count(if everywhere { "network too slow for the timers" } else { "links slowed" });
    }

    fn found_a_stray(&mut self, at: usize) {
        self.lose_disk(at);
        if self.site.hosts[at].process == Process::Emptied {
            self.site.hosts[at].process =
                Process::Stray { holds_tasks: self.random.chance(300), fenced: false };
            self.faults.count("stray cluster founded");
        }
    }

    /// One more task in one node's state than its log gave it.
    fn diverge(&mut self, at: usize) {
        let number = self.site.number();
        let Some(running) = &mut self.nodes[at].running else { return };
        let machine = &mut running.machine;
        let (index, term) = (machine.applied_index() + 1, machine.applied_term());
        let stamp = Stamp { log_ms: machine.log_ms(), wall_ms: 0 };
        let command = Command::Submit { tasks: vec![crate::clients::task(&format!("stray-{number}"), 0)] };
        let before = machine.checksum();
        machine.apply(index, term, stamp, &command, &mut Vec::new());
        // In maintenance a task is refused.
        if machine.checksum() == before {
            return;
        }
        self.site.hosts[at].diverged = true;
        self.faults.count("state diverged");
        self.trace.tell(self.now, || format!("the state of {} diverges", super::name(at)));
    }

    fn hurt_daemon(&mut self) {
        let (now, which) = (self.now, self.random.below(self.site.daemons.len() as u64) as usize);
        let (what, steps) = (self.random.below(8), self.random.below(200));
        let places: Vec<usize> = (0..self.nodes.len()).filter(|_| self.random.chance(700)).collect();
        let daemon = &mut self.site.daemons[which];
        let kind = match what {
            0..3 => {
                daemon.end(now + 5 + steps / 2);
                "daemon killed"
            }
            3 => {
                daemon.stalled_until = now + steps;
                "daemon stalled"
            }
            4 => {
                daemon.full_until = now + steps;
                "daemon's disk full"
            }
            5 | 6 => {
                daemon.deaf.extend(places);
                "daemon cut off"
            }
            _ => return daemon.deaf.clear(),
        };
        self.faults.count(kind);
        self.trace.tell(now, || format!("{kind}: {which}"));
    }

    /// Whether the state of the node at a place may be another than its log made.
    pub fn is_diverged(&self, at: usize) -> bool {
        self.site.hosts.get(at).is_some_and(|host| host.diverged)
    }
}
