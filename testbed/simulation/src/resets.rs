//! Connections that are reset and then refused: by a process that has exited, or by a link that flaps.
//!
//! A follower can't tell the two apart. It must replace a dead leader quickly and leave a living one alone.

use crate::disk::ProcessEnd;
use crate::faults::Plan;
use crate::mutations::Mutation;
use crate::network::Payload;
use crate::node::Input;
use crate::world::World;
use raft::StateRole;

/// Steps in which a cluster without faults has elected its first leader.
const FIRST_ELECTION_STEPS: u64 = 200;

impl World {
    /// The process at `at` has exited, and its host says so to every peer.
    pub fn refuse_connections(&mut self, at: usize) {
        for to in self.nodes.iter().map(|node| node.id).collect::<Vec<_>>() {
            self.post(at, to, Payload::Refused);
        }
        self.faults.count("connections refused after a crash");
    }

    /// The link between two nodes is down for a few steps, and both ends are refused.
    pub fn flap(&mut self, a: usize, b: usize) {
        let until = self.now + 1 + self.random.below(25);
        for (at, other) in [(a, b), (b, a)] {
            let link = (self.nodes[at].id, self.nodes[other].id);
            self.network.down_until.insert(link, until);
            if let Some(running) = &mut self.nodes[at].running {
                running.inbox.push_back(Input::Refused(link.1));
            }
        }
        self.faults.count("link flapped");
    }

    /// A cluster under load with a leader, and without faults.
    fn calm(seed: u64) -> World {
        let mut world = World::new(seed, Mutation::None, false);
        world.plan = Plan { resets: true, ..Plan::default() };
        world.healed = true;
        (0..FIRST_ELECTION_STEPS).for_each(|_| world.step());
        world
    }

    /// The position and the term of the node that leads the newest term.
    fn newest_leader(&self) -> Option<(usize, u64)> {
        let status = self.nodes.iter().map(|node| node.running.as_ref().map(|r| r.replica.status()));
        let leading = status.enumerate().filter_map(|(at, status)| Some((at, status?)));
        let leading = leading.filter(|(_, status)| status.role == StateRole::Leader);
        leading.map(|(at, status)| (at, status.term)).max_by_key(|(_, term)| *term)
    }

    /// Whether the node at `at` follows the one at `leader` over a link that is up.
    fn follows(&self, at: usize, leader: usize) -> bool {
        let (node, leader) = (&self.nodes[at], self.nodes[leader].id);
        self.network.down_until.get(&(leader, node.id)).is_none_or(|until| *until <= self.now)
            && node.running.as_ref().is_some_and(|running| running.replica.status().leader == leader)
    }
}

/// Resets the links of a leader again and again, each time one that leaves it a majority, or, without
/// `spare_majority`, any. Returns how many were reset, and whether the leader kept its term.
pub fn flap_links(seed: u64, spare_majority: bool) -> (u64, bool) {
    let mut world = World::calm(seed);
    let (leader, term) = world.newest_leader().expect("a cluster without faults has a leader");
    let (size, mut flaps) = (world.nodes.len(), 0);
    for _ in 0..1_000 {
        let at = world.random.below(size as u64) as usize;
        let left = (0..size).filter(|other| *other != at && world.follows(*other, leader)).count();
        if at != leader && world.random.chance(200) && (left > size / 2 || !spare_majority) {
            world.flap(at, leader);
            flaps += 1;
        }
        world.step();
    }
    (flaps, world.newest_leader() == Some((leader, term)))
}

/// Kills the leader, and returns the steps until another node leads. With `refused`, its host refuses connections.
pub fn steps_to_fail_over(seed: u64, refused: bool) -> u64 {
    let mut world = World::calm(seed);
    let (leader, _) = world.newest_leader().expect("a cluster without faults has a leader");
    world.plan.resets = refused;
    world.crash(leader, ProcessEnd::Kill);
    // The world restarts it at once: keep it from taking part.
    world.nodes[leader].paused_until = u64::MAX;
    let killed = world.now;
    while world.newest_leader().is_none() {
        assert!(world.now < killed + FIRST_ELECTION_STEPS, "no leader: {}", world.standings());
        world.step();
        // A node keeps reconnecting, so a refusal also follows the leader's last message.
        if refused && world.now == killed + 1 {
            world.refuse_connections(leader);
        }
    }
    world.now - killed
}
