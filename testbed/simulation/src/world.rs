//! The world: nodes, network, clients, time in steps of ten milliseconds.
//!
//! One thread, one generator: everything that happens follows from the seed.

use crate::checks::Truth;
use crate::clients::Clients;
use crate::faults::{Faults, Plan};
use crate::members::founders;
use crate::mutations::Mutation;
use crate::network::{Network, PacketFaults, Payload};
use crate::node::{Input, SimNode};
use crate::random::Random;
use crate::site::omissions::Omission;
use crate::site::{self, Focus, Site};

/// Milliseconds per step when the nodes run without hosts.
const STEP_MS: u64 = 10;
const STORMY_STEPS: u64 = 1_200;
/// Steps after healing within which writes must go through.
const PROGRESS_STEPS: u64 = 600;
/// Steps after healing within which all nodes must converge; a peer that was sent a snapshot and lost it is
/// sent another after 1,500.
const SETTLE_STEPS: u64 = 4_000;

pub struct World {
    pub mutation: Mutation,
    /// Milliseconds of a step.
    pub step_ms: u64,
    /// Who looks after the nodes.
    pub site: Site,
    /// Who founded the cluster.
    pub founders: Vec<u64>,
    pub random: Random,
    pub plan: Plan,
    pub now: u64,
    pub nodes: Vec<SimNode>,
    pub network: Network,
    pub truth: Truth,
    pub clients: Clients,
    pub faults: Faults,
    /// No more faults.
    pub healed: bool,
    /// No more writes.
    pub quiet: bool,
    pub trace: Trace,
}

/// What happened, as a hash that two runs of a seed must share; printed to standard output when a seed is
/// replayed.
#[derive(Default)]
pub struct Trace {
    pub hash: u64,
    told: bool,
}

impl Trace {
    pub fn mark(&mut self, mark: u64) {
        self.hash = (self.hash ^ mark).wrapping_mul(0x0000_0100_0000_01b3).rotate_left(7);
    }

    pub fn tell(&self, now: u64, line: impl FnOnce() -> String) {
        if self.told {
            println!("{now:>6} {}", line());
        }
    }
}

impl World {
    pub fn new(seed: u64, mutation: Mutation, told: bool) -> World {
        let mut random = Random::new(seed);
        let size = if seed.is_multiple_of(3) { 5 } else { 3 };
        let plan = Plan::draw(seed, &mut random);
        let mut world = World {
            mutation,
            step_ms: STEP_MS,
            site: Site::default(),
            founders: (1..=size).collect(),
            plan,
            now: 0,
            nodes: (1..=size).map(SimNode::new).collect(),
            network: Network::default(),
            truth: Truth::default(),
            clients: Clients::default(),
            faults: Faults::default(),
            healed: false,
            quiet: false,
            trace: Trace { hash: 0, told },
            random,
        };
        world.trace.tell(0, || format!("{size} nodes, {plan:?}"));
        world.truth.see_members(&founders(&world.founders));
        (0..world.nodes.len()).for_each(|at| world.start(at));
        world
    }

    /// A world in which recovery daemons look after the nodes.
    pub fn attended(seed: u64, omission: Omission, told: bool) -> World {
        let mut world = World::new(seed, Mutation::None, told);
        world.plan = Plan { power: world.plan.power, damage: world.plan.damage, ..Plan::default() };
        world.step_ms = site::STEP_MS;
        let focus = Focus::of(seed);
        let spare = (seed % 5 == 1 || focus == Focus::Losses).then_some(world.nodes.len());
        world.nodes.extend(spare.map(|at| SimNode::new(at as u64 + 1)));
        world.site = Site::new(world.nodes.len(), spare, omission, &mut world.random);
        world.site.focus = focus;
        spare.into_iter().for_each(|at| world.start(at));
        world
    }

    pub fn step(&mut self) {
        self.now += 1;
        match self.site.is_attended() {
            true => self.trouble(),
            false => self.misfortune(),
        }
        self.follow_advice();
        self.retire_removed();
        self.deliver();
        self.member_reconciler();
        for at in 0..self.nodes.len() {
            self.step_node(at);
        }
        if self.site.is_attended() {
            self.step_site();
        }
        if !self.quiet {
            self.ask();
        }
    }

    fn deliver(&mut self) {
        for packet in self.network.arrived(self.now, &mut self.faults) {
            let Some(at) = self.nodes.iter().position(|n| n.id == packet.to) else { continue };
            if self.nodes[at].boots != packet.to_boot || !self.admits(at, &packet) {
                continue;
            }
            let Some(running) = &mut self.nodes[at].running else { continue };
            match packet.payload {
                Payload::Raft(message) => running.take_message(message, self.now),
                Payload::Refused => running.inbox.push_back(Input::Refused(packet.from)),
                Payload::Pulse(pulse) => running.inbox.push_back(Input::Pulse(packet.from, pulse)),
            }
        }
    }

    pub fn unruly(&self) -> PacketFaults {
        match (self.healed, self.plan.unruly) {
            (true, _) => PacketFaults::default(),
            (false, true) => PacketFaults { lost: 40, doubled: 30, delayed: 100 },
            (false, false) => PacketFaults { lost: 2, doubled: 0, delayed: 20 },
        }
    }

    /// The steps with faults.
    pub fn weather_the_storm(&mut self) {
        let steps = if self.site.is_attended() { site::STORMY_STEPS } else { STORMY_STEPS };
        while self.now < steps {
            self.step();
        }
    }

    /// Faults, then none; then all nodes must converge, with everything that was acknowledged.
    pub fn run(&mut self) {
        self.weather_the_storm();
        match self.site.is_attended() {
            true => self.be_attended(),
            false => self.end_faults(),
        }
        let (from, acknowledged) = (self.now, self.truth.acknowledged.len());
        while self.truth.acknowledged.len() < acknowledged + 3 {
            assert!(
                self.now < from + PROGRESS_STEPS,
                "no writes went through within {PROGRESS_STEPS} steps after healing: {}",
                self.standings()
            );
            self.step();
        }
        self.quiet = true;
        while let Some(why) = self.apart() {
            assert!(
                self.now < from + SETTLE_STEPS,
                "not together {SETTLE_STEPS} steps after healing: {why}: {}",
                self.standings()
            );
            self.step();
        }
        self.judge_the_end();
        self.start_older_copy();
    }

    /// From now on nothing new breaks. What is broken stays so if daemons look after it.
    pub fn end_faults(&mut self) {
        self.healed = true;
        for running in self.nodes.iter_mut().filter_map(|node| node.running.as_mut()) {
            running.replica.contain(1, false);
        }
        self.trace.tell(self.now, || "nothing new breaks".into());
        self.network.cut.clear();
        self.network.slow.clear();
        for node in &mut self.nodes {
            (node.armed, node.slow_until, node.full_until, node.clock.rate_per_mille) = (None, 0, 0, 1000);
            if !self.site.is_attended() {
                node.paused_until = 0;
            }
        }
    }

    /// What still keeps the nodes from standing together.
    fn apart(&self) -> Option<String> {
        if !self.members_settled() {
            return Some(format!("the members are {:?}", self.truth.members));
        }
        let mut first = None;
        for node in &self.nodes {
            let Some(running) = &node.running else { return Some(format!("node {} is down", node.id)) };
            let standing = running.replica.status();
            if node.damaged {
                return Some(format!("node {} votes, and knows that its log is damaged", node.id));
            }
            if standing.suspect {
                return Some(format!("node {} is suspect", node.id));
            }
            let at = (standing.last, standing.commit, running.machine.applied_index(), standing.term);
            if at.0 != at.1 || at.1 != at.2 || *first.get_or_insert(at) != at {
                return Some(format!("node {} is at {at:?}, another at {first:?}", node.id));
            }
            if !running.is_idle() {
                return Some(format!("node {} is not idle", node.id));
            }
        }
        None
    }

    /// Every node's status, for a failing check.
    pub fn standings(&self) -> String {
        let of = |node: &SimNode| match &node.running {
            Some(running) => format!(
                "node {}: {:?}, applied {}, progress {:?}",
                node.id,
                running.replica.status(),
                running.machine.applied_index(),
                running.replica.progress()
            ),
            None => format!("node {}: down until {}", node.id, node.down_until),
        };
        self.nodes.iter().map(of).collect::<Vec<_>>().join("; ")
    }
}
