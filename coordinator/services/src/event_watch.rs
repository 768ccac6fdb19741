//! Turns changes in a node's own condition into events.
//!
//! Events are the differences between two samples. The watch wakes when role, leader or term change, and polls
//! the rest (disk, memory, peers, clocks, database, checks) twice a second. A change that comes and goes between
//! two samples makes no event.

use crate::integrity::{Integrity, Part};
use api::cluster::{PeerStatus, Role};
use coordinator_node::capacity::DiskLevel;
use coordinator_node::events::NewEvent;
use coordinator_node::{Node, RaftView};
use coordinator_store::Store;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// The polling interval for changes that send no wake-up.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The offset above which a peer's clock is reported as wrong.
const CLOCK_OFF_MS: u64 = 250;
/// The offset below which a wrong clock is reported as right again.
const CLOCK_RIGHT_MS: u64 = 200;

/// The node's condition at one moment.
#[derive(Debug, Clone, PartialEq)]
struct NodeSample {
    node_id: String,
    role: Role,
    role_detail: Option<String>,
    leader: Option<String>,
    term: u64,
    disk: DiskLevel,
    /// Whether the node uses more memory than its limit.
    memory_over: bool,
    peers: BTreeMap<String, Peer>,
    /// What is wrong with the database.
    db_fault: Option<String>,
    /// What the last check of a part found wrong.
    damage: BTreeMap<&'static str, String>,
}

/// A peer's condition in one sample.
#[derive(Debug, Clone, Default, PartialEq)]
struct Peer {
    reachable: bool,
    error: Option<String>,
    clock_offset_ms: Option<i64>,
    /// Whether the peer's clock counts as wrong.
    clock_off: bool,
}

impl NodeSample {
    /// The sample that the first real one is compared with.
    fn initial(node_id: &str) -> NodeSample {
        NodeSample {
            node_id: node_id.to_owned(),
            role: Role::Uninitialised,
            role_detail: None,
            leader: None,
            term: 0,
            disk: DiskLevel::Open,
            memory_over: false,
            peers: BTreeMap::new(),
            db_fault: None,
            damage: BTreeMap::new(),
        }
    }

    /// Reads everything that sends no wake-up when it changes.
    fn refresh(&mut self, node: &Node, store: &Store, integrity: &Integrity) {
        self.disk = node.capacity().disk();
        self.memory_over = node.capacity().memory_over();
        self.set_peers(node.peers());
        let db = store.health();
        self.db_fault = (!db.healthy).then_some(db.detail);
        let damage_of = |part: Part| {
            let last = integrity.last(part)?;
            (!last.sound).then_some((part.as_str(), last.detail))
        };
        self.damage = Part::ALL.into_iter().filter_map(damage_of).collect();
    }

    fn set_view(&mut self, view: RaftView) {
        self.role = view.role;
        self.role_detail = view.role_detail;
        self.leader = view.leader;
        self.term = view.term;
    }

    fn set_peers(&mut self, statuses: Vec<PeerStatus>) {
        let before = std::mem::take(&mut self.peers);
        let peers = statuses.into_iter().map(|status| {
            let was_off = before.get(&status.node_id).is_some_and(|peer| peer.clock_off);
            let bound_ms = if was_off { CLOCK_RIGHT_MS } else { CLOCK_OFF_MS };
            let clock_off = status.clock_offset_ms.is_some_and(|ms| ms.unsigned_abs() > bound_ms);
            let peer = Peer {
                reachable: status.reachable,
                error: status.error,
                clock_offset_ms: status.clock_offset_ms,
                clock_off,
            };
            (status.node_id, peer)
        });
        self.peers = peers.collect();
    }
}

/// The events that lead from one sample to the next.
fn differences(before: &NodeSample, after: &NodeSample) -> Vec<NewEvent> {
    let mut events = Vec::new();
    add_role_event(before, after, &mut events);
    add_leader_event(before, after, &mut events);
    add_resource_events(before, after, &mut events);
    for (id, peer) in &after.peers {
        add_peer_events(id, before.peers.get(id), peer, &mut events);
    }
    let own_id = after.node_id.as_str();

    match (&before.db_fault, &after.db_fault) {
        (None, Some(why)) => events.push(NewEvent::new("database_broken", own_id, why.clone())),
        (Some(_), None) => events.push(NewEvent::new("database_sound", own_id, "accepting writes again")),
        _ => {}
    }

    for (part, what) in &after.damage {
        if before.damage.get(part) != Some(what) {
            events.push(NewEvent::new("damage_found", own_id, format!("{part}: {what}")));
        }
    }
    for part in before.damage.keys().filter(|part| !after.damage.contains_key(*part)) {
        events.push(NewEvent::new("damage_gone", own_id, format!("{part}: the last check found no damage")));
    }
    events
}

fn add_role_event(before: &NodeSample, after: &NodeSample, events: &mut Vec<NewEvent>) {
    if before.role == after.role {
        return;
    }
    let kind = match after.role {
        Role::Suspect => "node_suspect",
        Role::Failed => "node_failed",
        Role::Removed => "node_removed",
        _ => "role_changed",
    };
    let why = after.role_detail.as_deref().map_or(String::new(), |why| format!(": {why}"));
    events.push(NewEvent::new(kind, &after.node_id, format!("{} -> {}{why}", before.role, after.role)));
}

fn add_leader_event(before: &NodeSample, after: &NodeSample, events: &mut Vec<NewEvent>) {
    match (&before.leader, &after.leader) {
        (Some(old), None) => {
            events.push(NewEvent::new(
                "leader_lost",
                old,
                format!("no leader is known in term {}", after.term),
            ));
        }
        (old, Some(new)) if old.as_ref() != Some(new) || before.term != after.term => {
            events.push(NewEvent::new("leader_changed", new, format!("leads term {}", after.term)));
        }
        _ => {}
    }
}

fn add_resource_events(before: &NodeSample, after: &NodeSample, events: &mut Vec<NewEvent>) {
    let own_id = after.node_id.as_str();
    if before.disk != after.disk {
        events.push(match after.disk {
            DiskLevel::Open => NewEvent::new(
                "disk_writable",
                own_id,
                "free disk space is above the limit again; writes are accepted",
            ),
            DiskLevel::ReadOnly => NewEvent::new(
                "disk_read_only",
                own_id,
                "free disk space is below the limit; writes are refused",
            ),
            DiskLevel::Closed => NewEvent::new(
                "disk_closed",
                own_id,
                "the disk is full; the log can't grow until space is freed",
            ),
        });
    }

    if !before.memory_over && after.memory_over {
        events.push(NewEvent::new("memory_over", own_id, "above `max_memory_mb`; new tasks are refused"));
    } else if before.memory_over && !after.memory_over {
        events.push(NewEvent::new("memory_below", own_id, "below `max_memory_mb` again"));
    }
}

fn add_peer_events(id: &str, before: Option<&Peer>, after: &Peer, events: &mut Vec<NewEvent>) {
    let never_seen = Peer::default();
    let before = before.unwrap_or(&never_seen);
    if before.reachable && !after.reachable {
        let why = after.error.as_deref().unwrap_or("connection lost");
        events.push(NewEvent::new("peer_unreachable", id, why));
    } else if !before.reachable && after.reachable {
        events.push(NewEvent::new("peer_reachable", id, "connected"));
    }

    let offset_ms = after.clock_offset_ms.unwrap_or(0);
    if !before.clock_off && after.clock_off {
        let why = format!("its clock is {offset_ms} ms off ours; is time synchronised on both?");
        events.push(NewEvent::new("clock_off", id, why));
    } else if before.clock_off && !after.clock_off {
        events.push(NewEvent::new("clock_right", id, format!("its clock is {offset_ms} ms off ours")));
    }
}

/// Publishes the node's events until `stop` is cancelled.
pub fn spawn(
    node: Node,
    store: Arc<Store>,
    integrity: Integrity,
    stop: CancellationToken,
) -> tokio::task::JoinHandle<()> {
    tokio::spawn(async move {
        let events = node.events().clone();
        let mut raft = node.watch();
        let mut last = NodeSample::initial(node.node_id());
        events.noticed(0, NewEvent::new("node_started", node.node_id(), api::VERSION));

        let mut ticks = tokio::time::interval(POLL_INTERVAL);
        ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            let mut sample = last.clone();
            tokio::select! {
                () = stop.cancelled() => return,
                changed = raft.changed() => match changed {
                    Ok(()) => {}
                    Err(_) => return,
                },
                _ = ticks.tick() => sample.refresh(&node, &store, &integrity),
            }

            sample.set_view(node.view());
            for what in differences(&last, &sample) {
                events.noticed(sample.term, what);
            }
            last = sample;
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sound() -> NodeSample {
        let mut sample = NodeSample::initial("n1");
        (sample.role, sample.leader, sample.term) = (Role::Follower, Some("n2".into()), 4);
        sample.set_peers(vec![peer("n2", true, 3)]);
        sample
    }

    fn peer(id: &str, reachable: bool, clock_offset_ms: i64) -> PeerStatus {
        PeerStatus {
            node_id: id.into(),
            address: "127.0.0.1:1".into(),
            reachable,
            last_contact_ms: Some(1),
            rtt_ms: None,
            match_index: None,
            clock_offset_ms: Some(clock_offset_ms),
            error: None,
            goodbye: None,
        }
    }

    fn after(change: impl FnOnce(&mut NodeSample)) -> Vec<(&'static str, String)> {
        let before = sound();
        let mut sample = before.clone();
        change(&mut sample);
        differences(&before, &sample).into_iter().map(|what| (what.kind, what.subject)).collect()
    }

    fn one(kind: &'static str, subject: &str) -> Vec<(&'static str, String)> {
        vec![(kind, subject.to_owned())]
    }

    #[test]
    fn nothing_new_is_nothing_told() {
        assert_eq!(after(|_| {}), []);
        assert_eq!(after(|sample| sample.role_detail = Some("another word for it".into())), []);
        assert_eq!(after(|sample| sample.set_peers(vec![peer("n2", true, 240)])), []);
    }

    #[test]
    fn leaders_are_told_when_they_come_go_and_come_again() {
        assert_eq!(after(|sample| sample.leader = None), one("leader_lost", "n2"));
        assert_eq!(after(|sample| sample.leader = Some("n3".into())), one("leader_changed", "n3"));
        assert_eq!(
            after(|sample| sample.term = 5),
            one("leader_changed", "n2"),
            "the same one, elected anew"
        );
        let mut lost = sound();
        (lost.leader, lost.term) = (None, 5);
        let mut later = lost.clone();
        later.term = 6;
        assert_eq!(differences(&lost, &later), [], "a term without a leader is no event");
        assert_eq!(differences(&lost, &sound())[0].kind, "leader_changed");
    }

    #[test]
    fn roles_that_take_no_part_have_a_kind_of_their_own() {
        assert_eq!(after(|sample| sample.role = Role::Candidate), one("role_changed", "n1"));
        assert_eq!(after(|sample| sample.role = Role::Suspect), one("node_suspect", "n1"));
        assert_eq!(after(|sample| sample.role = Role::Failed), one("node_failed", "n1"));
        assert_eq!(after(|sample| sample.role = Role::Removed), one("node_removed", "n1"));
    }

    #[test]
    fn disk_memory_and_database_are_told_both_ways() {
        let full = |sample: &mut NodeSample| {
            (sample.disk, sample.memory_over, sample.db_fault) =
                (DiskLevel::ReadOnly, true, Some("can't be written".into()));
        };
        let kinds = |events: Vec<NewEvent>| events.into_iter().map(|what| what.kind).collect::<Vec<_>>();
        let mut broken = sound();
        full(&mut broken);
        assert_eq!(
            kinds(differences(&sound(), &broken)),
            ["disk_read_only", "memory_over", "database_broken"]
        );
        assert_eq!(
            kinds(differences(&broken, &sound())),
            ["disk_writable", "memory_below", "database_sound"]
        );
        assert_eq!(after(|sample| sample.disk = DiskLevel::Closed), one("disk_closed", "n1"));
    }

    #[test]
    fn damage_is_told_once_and_when_it_is_gone() {
        let mut damaged = sound();
        damaged.damage.insert("db", "12 rows are missing".into());
        assert_eq!(differences(&sound(), &damaged)[0].detail, "db: 12 rows are missing");
        assert_eq!(differences(&damaged, &damaged.clone()), []);
        assert_eq!(differences(&damaged, &sound())[0].kind, "damage_gone");
    }

    #[test]
    fn peers_and_their_clocks_are_told_without_fluttering() {
        assert_eq!(
            after(|sample| sample.set_peers(vec![peer("n2", false, 3)])),
            one("peer_unreachable", "n2")
        );
        let with_third =
            |sample: &mut NodeSample| sample.set_peers(vec![peer("n2", true, 3), peer("n3", true, 0)]);
        assert_eq!(after(with_third), one("peer_reachable", "n3"));
        assert_eq!(after(|sample| sample.set_peers(vec![peer("n2", true, -251)])), one("clock_off", "n2"));
        let mut off = sound();
        off.set_peers(vec![peer("n2", true, 300)]);
        let mut less = off.clone();
        less.set_peers(vec![peer("n2", true, 201)]);
        assert_eq!(differences(&off, &less), []);
        let mut right = less.clone();
        right.set_peers(vec![peer("n2", true, 199)]);
        assert_eq!(differences(&less, &right)[0].kind, "clock_right");
    }
}
