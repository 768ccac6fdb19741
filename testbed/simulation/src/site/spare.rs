//! A spare: a learner that a daemon may give the vote of an unreachable voter.
//!
//! The node that was replaced comes back empty, and stays a learner.

use super::omissions::Omission;
use super::orders::Order;
use super::{name, place_of};
use crate::members::record;
use crate::world::World;
use coordinator_core::machine::members::MemberRecord;
use coordinator_core::members::{MemberStatus, checks};

impl World {
    /// The place of the node that leads and can be asked.
    pub fn leading_place(&self) -> Option<usize> {
        (0..self.nodes.len())
            .find(|at| self.nodes[*at].paused_until <= self.now && self.glimpse(*at, true).leads)
    }

    /// The leader's real check, on what it knows of its members. The reconciler then makes the change.
    pub fn replace_member(&mut self, order: &Order, leader: usize) -> Result<(), String> {
        let members = self.members_seen_by(leader);
        let spare = order.step.others.first().ok_or("no spare is named")?;
        if self.site.spare != place_of(spare) {
            return Err(format!("{spare} is not a spare"));
        }
        if self.site.daemons[order.daemon].omission != Omission::SpareCheck {
            checks::may_replace(&members, &order.step.node, spare)?;
        }
        let is_there = |node: &str| members.iter().any(|m| m.node_id == node && (m.reachable || m.own));
        assert!(!is_there(&order.step.node), "rule 1: {}: the voter works again", order.step);
        assert!(is_there(spare), "rule 1: {}: the spare does not respond", order.step);
        self.site.spare = Some(order.patient);
        self.faults.count("voter replaced by a spare");
        Ok(())
    }

    fn members_seen_by(&self, leader: usize) -> Vec<MemberStatus> {
        let Some(running) = &self.nodes[leader].running else { return Vec::new() };
        let (own, conf) = (self.nodes[leader].id, running.replica.conf_state());
        let (last, progress) = (running.replica.status().last, running.replica.progress());
        let status = |id: &u64| {
            let node = self.nodes.iter().find(|node| node.id == *id);
            let runs = node.is_some_and(|node| node.running.is_some() && node.paused_until <= self.now);
            let MemberRecord { node_id, address, .. } = record(*id);
            MemberStatus {
                raft_id: *id,
                voter: conf.voters.contains(id),
                replaces: None,
                wants_vote: self.site.spare.map(name).as_ref() != Some(&node_id),
                own: *id == own,
                reachable: runs && self.network.open(own, *id) && self.network.open(*id, own),
                damaged: node.is_some_and(|node| node.damaged),
                cannot_persist: false,
                silent_ms: 0,
                lag_entries: progress.iter().find(|(of, _)| of == id).map(|(_, at)| last.saturating_sub(*at)),
                machine_version: None,
                moved_to: None,
                node_id,
                address,
            }
        };
        conf.voters.iter().chain(&conf.learners).map(status).collect()
    }
}
