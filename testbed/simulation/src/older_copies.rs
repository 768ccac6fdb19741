//! The last act of a run: a machine is cloned, or reverted to an earlier copy of its disk.
//!
//! It comes last because Raft's guarantees end with a reverted disk. These take their place:
//! - Nothing is lost if the nodes that the copy meets have heard what it forgot.
//! - Otherwise, a node that knows a lost task to be committed keeps it and reports a fork, and a daemon pages.
//! - A clone that was refused does not cost the original its place.

use crate::admission::Exclusion;
use crate::disk::{Disk, ProcessEnd};
use crate::site::host::Process;
use crate::world::World;
use raft::StateRole;

/// Steps in which a pulse certainly arrives.
const HEARD_STEPS: u64 = 20;
/// Steps within which a fork has to be reported, even if neither side has a leader.
const REPORT_STEPS: u64 = 4_000;
/// Steps for which the daemons get the chance to destroy a fork.
const TEMPTED_STEPS: u64 = 100;

/// A node's disk at one instant.
struct Image {
    disk: Disk,
    boot_counter: u64,
}

impl World {
    /// Clones or reverts a voter of a settled cluster, in three runs of four.
    pub fn start_older_copy(&mut self) {
        (self.quiet, self.site.by_hand, self.plan) = (false, false, Default::default());
        self.stall_daemons(u64::MAX);
        self.site.orders.clear();
        self.site.hosts.iter_mut().for_each(|host| host.work = None);
        let mut voters: Vec<usize> = (0..self.founders.len()).collect();
        voters.rotate_left(self.random.below(self.founders.len() as u64) as usize);
        match self.random.below(4) {
            0 => {}
            1 => self.clone_machine(voters[0]),
            _ => self.revert_machine(&voters[..=voters.len() / 2]),
        }
    }

    /// The clone reaches the followers, who know nothing against it, before the leader.
    fn clone_machine(&mut self, at: usize) {
        let Some(leader) = self.working_leader().filter(|leader| *leader != at) else { return };
        let (own, leader) = (self.nodes[at].id, self.nodes[leader].id);
        let (clone, with_leader) = (self.image(at), [(own, leader), (leader, own)]);
        self.cut_off(&[at]);
        self.network.cut.retain(|link| !with_leader.contains(link));
        self.pass(60);
        let original = self.image(at);
        self.faults.count("machine cloned");
        self.network.cut = with_leader.into();
        self.boot_from(at, clone);
        self.pass(2 * HEARD_STEPS);
        self.network.cut = [(leader, own)].into();
        self.pass(HEARD_STEPS);
        self.network.cut.clear();
        if self.nodes[at].excluded.is_some() {
            self.boot_from(at, original);
            self.pass(2 * HEARD_STEPS);
            assert_eq!(self.nodes[at].excluded, None, "a refused clone cost node {own} its place");
        }
    }

    /// Reverts the first node of a majority whose other nodes have fallen behind.
    fn revert_machine(&mut self, majority: &[usize]) {
        let (at, behind) = (majority[0], &majority[1..]);
        let image = self.image(at);
        let mut is_known = false;
        if self.random.chance(300) {
            self.pass(2 * HEARD_STEPS);
            let synced = self.nodes[at].running.as_ref().map(|running| running.replica.synced().index);
            is_known = synced > Some(image.disk.written.last().index);
            self.pass(HEARD_STEPS);
        }
        self.cut_off(behind);
        self.pass_up_to(120);
        if self.random.chance(300) {
            self.restart(at);
            self.pass_up_to(120);
        }
        self.faults.count("disk reverted");
        self.truth.may_fork = !is_known;
        self.cut_off(majority);
        self.boot_from(at, image);
        self.pass_up_to(300);
        for other in 0..self.nodes.len() {
            if other != at && !is_known && self.random.chance(200) {
                self.restart(other);
            }
        }
        self.network.cut.clear();
        self.stall_daemons(self.now);
        self.await_report(at);
    }

    /// Every acknowledged task that a surviving node knows to be committed stays in the cluster, or in a fork.
    fn await_report(&mut self, reverted: usize) {
        let survivors = (0..self.nodes.len()).filter(|at| *at != reverted);
        let evidence: Vec<_> = survivors.map(|at| (at, self.acknowledged_tasks(at))).collect();
        let from = self.now;
        loop {
            self.pass(HEARD_STEPS);
            let kept = self.working_leader().map(|leader| self.acknowledged_tasks(leader));
            let is_unreported = |(at, tasks): &&(usize, Vec<String>)| match &kept {
                Some(kept) => {
                    !self.is_reported(*at) && tasks.iter().any(|task| kept.binary_search(task).is_err())
                }
                None => !(0..self.nodes.len()).any(|at| self.is_reported(at)),
            };
            let Some((at, _)) = evidence.iter().find(is_unreported) else { break };
            assert!(
                self.now < from + REPORT_STEPS,
                "acknowledged tasks of node {} are lost unreported: {}",
                self.nodes[*at].id,
                self.standings()
            );
        }
        if self.site.is_attended() {
            self.pass(TEMPTED_STEPS);
        }
    }

    fn is_reported(&self, at: usize) -> bool {
        let is_paged = self.site.daemons.iter().any(|daemon| daemon.has_alerted(&crate::site::name(at)));
        let node = &self.nodes[at];
        // With the copy refused, neither side may have a majority. Then no node stops.
        let is_stalemate = self.working_leader().is_none()
            && self.nodes.iter().any(|node| node.excluded == Some(Exclusion::OlderCopy))
            && node.running.as_ref().is_some_and(|running| running.replica.disputed_peers().next().is_some());
        (node.excluded == Some(Exclusion::Forked) || is_stalemate) && (is_paged || !self.site.is_attended())
    }

    /// The acknowledged tasks in a node's state, sorted.
    fn acknowledged_tasks(&self, at: usize) -> Vec<String> {
        let mut tasks: Vec<_> =
            self.nodes[at].running.iter().flat_map(|running| running.machine.task_ids(0, u64::MAX)).collect();
        tasks.retain(|task| self.truth.acknowledged.contains_key(task));
        tasks.sort();
        tasks
    }

    fn working_leader(&self) -> Option<usize> {
        let standings = self
            .nodes
            .iter()
            .enumerate()
            .filter_map(|(at, node)| Some((at, node.running.as_ref()?.replica.status())));
        let leaders =
            standings.filter(|(_, standing)| standing.role == StateRole::Leader && standing.leader_ready);
        leaders.max_by_key(|(_, standing)| standing.term).map(|(at, _)| at)
    }

    fn image(&self, at: usize) -> Image {
        let node = &self.nodes[at];
        Image { disk: node.disk.0.borrow().clone(), boot_counter: node.boots - node.forgotten_boots }
    }

    fn boot_from(&mut self, at: usize, image: Image) {
        self.crash(at, ProcessEnd::Kill);
        let node = &mut self.nodes[at];
        *node.disk.0.borrow_mut() = image.disk;
        node.disk.end(ProcessEnd::Kill, false);
        (node.forgotten_boots, node.is_copy, node.excluded) = (node.boots - image.boot_counter, true, None);
        self.restart(at);
    }

    fn restart(&mut self, at: usize) {
        self.crash(at, ProcessEnd::Kill);
        self.start(at);
        if let Some(host) = self.site.hosts.get_mut(at) {
            (host.process, host.began) = (Process::Up, self.now);
        }
    }

    /// Cuts the links between these nodes and the rest, and no others.
    fn cut_off(&mut self, side: &[usize]) {
        self.trace.tell(self.now, || format!("the nodes at {side:?} are cut off"));
        let nodes = || self.nodes.iter().enumerate().map(|(at, node)| (node.id, side.contains(&at)));
        self.network.cut =
            nodes().flat_map(|a| nodes().filter(move |b| a.1 != b.1).map(move |b| (a.0, b.0))).collect();
    }

    fn stall_daemons(&mut self, until: u64) {
        self.site.daemons.iter_mut().for_each(|daemon| daemon.stalled_until = until);
    }

    fn pass(&mut self, steps: u64) {
        (0..steps).for_each(|_| self.step());
    }

    fn pass_up_to(&mut self, steps: u64) {
        let steps = self.random.below(steps);
        self.pass(steps);
    }
}
