//! What a node reports of itself, made from its real replica and machine.

use super::host::{Database, Process, seconds};
use super::{name, time};
use crate::admission::Exclusion;
use crate::members::INCARNATION;
use crate::node::RunningNode;
use crate::world::World;
use api::cluster::*;
use api::performance::{Latency, Performance};
use api::service::{CheckIn, Containment, DaemonContact, Service};
use coordinator_core::replica::Place;
use raft::StateRole;
use std::collections::{BTreeMap, BTreeSet};
use triage::ScrapeFailure;

pub const CLUSTER: &str = "cluster";
/// Milliseconds after which a question is given up.
const ANSWER_LIMIT_MS: u64 = 1_000;
/// A thread that stalls for longer than this many seconds fails its node's health check.
const STUCK_SECONDS: f64 = 10.0;

/// Where the node at a place is asked.
pub fn address(place: usize) -> String {
    format!("{}:8080", name(place))
}

fn name_of(id: u64) -> String {
    name((id % INCARNATION) as usize - 1)
}

impl World {
    /// What a question to the node at `at` brings; `reached` is false if the way to it is cut.
    pub fn answer(&self, at: usize, reached: bool) -> Result<Report, ScrapeFailure> {
        let silence = |connected| Err(ScrapeFailure::TimedOut { connected, waited_ms: ANSWER_LIMIT_MS });
        match (reached, self.site.hosts[at].process, &self.nodes[at].running) {
            (false, ..) => silence(false),
            (_, Process::Up, Some(_)) if self.nodes[at].paused_until > self.now => silence(true),
            (_, Process::Up, Some(running)) => Ok(self.report(at, Some(running))),
            (_, Process::Failed, _) => Ok(self.report(at, None)),
            (_, Process::Stray { .. }, _) => Ok(self.report_of_stray(at)),
            _ => Err(ScrapeFailure::Refused),
        }
    }

    /// What the node says of its service.
    pub fn service(&self, at: usize) -> Service {
        let left = |(containment, until): (Containment, u64)| Containment {
            ttl_ms: until.saturating_sub(self.now) * super::STEP_MS,
            ..containment
        };
        let contact = |(id, (_, since)): (&String, &(_, u64))| DaemonContact {
            check_in: CheckIn { id: id.clone(), host: id.clone(), ..CheckIn::default() },
            age_ms: (self.now - since) * super::STEP_MS,
        };
        Service {
            daemons: self.site.hosts[at].check_ins.iter().map(contact).collect(),
            containment: self.site.hosts[at].containment.map(left),
            election_timeout_ms: 10 * super::STEP_MS,
            held_client_data: !matches!(
                self.site.hosts[at].process,
                Process::Stray { holds_tasks: false, .. }
            ),
            ..Service::default()
        }
    }

    fn report_of_stray(&self, at: usize) -> Report {
        let mut report = self.report(at, None);
        (report.health.status, report.log.healthy, report.progress.raft_turns) =
            (HealthStatus::Ok, true, self.now);
        report.status = Status {
            cluster_id: Some("stray".into()),
            role: Role::Leader,
            current_leader: Some(name(at)),
            term: 1,
            voters: vec![name(at)],
            peers: Vec::new(),
            elections: Some(1),
            ..report.status
        };
        report
    }

    fn report(&self, at: usize, running: Option<&RunningNode>) -> Report {
        let (node, host) = (&self.nodes[at], &self.site.hosts[at]);
        let status = self.status(at, running);
        let sound = running.is_some() && !node.damaged && status.role != Role::Suspect;
        let stuck_seconds = host.ails_since.map_or(0.0, |since| seconds(self.now - since));
        let hangs = host.stuck && stuck_seconds > STUCK_SECONDS;
        let health = match status.current_leader.is_none() || running.is_none() || hangs {
            true => HealthStatus::Failing,
            false => HealthStatus::Ok,
        };
        let given_up = host.database == Database::GivenUp;
        let details = BTreeMap::from([
            ("mending_given_up".to_owned(), given_up.into()),
            ("damaged".to_owned(), (host.database != Database::Sound).into()),
            ("history".to_owned(), serde_json::json!(api::history::HistoryStatus::default())),
        ]);
        let applied = running.map_or(0, |running| running.machine.applied_index());
        let free = if host.short_of_disk { 4 } else { 60 };
        Report {
            now: time(self.now),
            health: Health { status: health, checks: Vec::new() },
            db: PartHealth { healthy: host.database == Database::Sound, details },
            log: PartHealth { healthy: sound, details: self.forks(at) },
            state_checksum: running.map_or_else(nothing, |running| running.machine.state_checksum()),
            resources: Resources {
                cpu_usage: 5.0,
                memory_usage: if host.leaks { 95.0 } else { 5.0 },
                disk_usage: 100.0 - free as f64,
                memory_bytes: 5,
                memory_total_bytes: 100,
                disk_free_bytes: free,
                disk_total_bytes: 100,
                data_dir_bytes: 1,
                open_fds: 10,
                max_fds: 1000,
                threads: 9,
            },
            operations: Operations { operations: self.operations(at) },
            progress: Progress {
                raft_turns: running.map_or(0, |running| running.turns),
                log_syncs: running.map_or(0, |running| running.syncs),
                log_busy_ms: 0,
                applied_entries: applied,
                apply_busy_ms: if host.stuck { (stuck_seconds * 1000.0) as u64 } else { 0 },
            },
            totals: BTreeMap::new(),
            performance: running.map_or_else(Performance::default, |running| syncs(running.syncs)),
            config: ConfigStanding::default(),
            config_differs: Vec::new(),
            unplaceable: Vec::new(),
            status,
        }
    }

    /// What the node's log health says about forks.
    fn forks(&self, at: usize) -> BTreeMap<String, serde_json::Value> {
        let node = &self.nodes[at];
        let detail = if node.excluded == Some(Exclusion::Forked) {
            ("fork".to_owned(), serde_json::json!({"evidence": "its committed entries differ"}))
        } else {
            let peers = node.running.iter().flat_map(|running| running.replica.disputed_peers());
            ("disputed_peers".to_owned(), peers.map(name_of).collect())
        };
        BTreeMap::from([detail])
    }

    fn status(&self, at: usize, running: Option<&RunningNode>) -> Status {
        let (node, host) = (&self.nodes[at], &self.site.hosts[at]);
        let standing = running.map(|running| running.replica.status());
        let role = standing.as_ref().map_or(Role::Failed, |standing| match (standing.place, standing.role) {
            _ if standing.suspect => Role::Suspect,
            (Place::None, _) => Role::Joining,
            (Place::Learner, _) => Role::Learner,
            (Place::Voter, StateRole::Leader) => Role::Leader,
            (Place::Voter, StateRole::Follower) => Role::Follower,
            (Place::Voter, _) => Role::Candidate,
        });
        let names = |ids: &[u64]| -> Vec<String> {
            ids.iter().map(|id| name_of(*id)).collect::<BTreeSet<_>>().into_iter().collect()
        };
        let conf = running.map(|running| running.replica.conf_state()).unwrap_or_default();
        let leader = standing.as_ref().map(|standing| standing.leader).filter(|leader| *leader != 0);
        Status {
            node_id: name(at),
            cluster_id: Some(CLUSTER.into()),
            restored_from: None,
            role,
            role_detail: None,
            current_leader: leader.map(name_of),
            leader_address: None,
            term: standing.as_ref().map_or(0, |standing| standing.term),
            commit_index: standing.as_ref().map_or(0, |standing| standing.commit),
            applied_index: running.map_or(0, |running| running.machine.applied_index()),
            first_log_index: standing.as_ref().map_or(0, |standing| standing.first),
            last_log_index: standing.as_ref().map_or(0, |standing| standing.last),
            snapshot_index: standing.as_ref().map_or(0, |standing| standing.snapshot),
            voters: names(&conf.voters),
            learners: names(&conf.learners),
            peers: self.peers(at),
            tasks: running.map(|running| running.machine.task_counts()).unwrap_or_default(),
            workers: BTreeMap::new(),
            slots: Slots::default(),
            held_workers: BTreeMap::new(),
            maintenance: running.map(|running| running.machine.maintenance()).unwrap_or_default(),
            uptime_seconds: seconds(self.now - host.began),
            version: api::VERSION.to_owned(),
            pid: 100 + node.boots as u32,
            boot_nonce: format!("{at}-{}", node.boots),
            leader_changes: 0,
            elections: running.map(|running| running.replica.elections()),
            forced_handovers: 0,
            warnings: Vec::new(),
        }
    }

    fn peers(&self, at: usize) -> Vec<PeerStatus> {
        let own = &self.nodes[at];
        let others = self.nodes.iter().enumerate().filter(|(place, _)| *place != at);
        others
            .map(|(place, peer)| {
                let alive = peer.running.is_some() && peer.paused_until <= self.now;
                let reachable = alive && self.network.open(own.id, peer.id);
                let slow = |from, to| self.network.slow.get(&(from, to)).copied().unwrap_or(0);
                let round_trip = slow(own.id, peer.id) + slow(peer.id, own.id);
                let goodbye = match self.site.hosts[place].process {
                    Process::Stopped(since) => Some(Goodbye {
                        boot_nonce: format!("{place}-{}", peer.boots),
                        ago_ms: (seconds(self.now - since) * 1000.0) as u64,
                    }),
                    _ => None,
                };
                PeerStatus {
                    node_id: name(place),
                    address: address(place),
                    reachable,
                    last_contact_ms: Some(if reachable { 10 } else { 10_000 }),
                    rtt_ms: Some(seconds(round_trip) * 1000.0 + 1.0),
                    match_index: None,
                    clock_offset_ms: Some(peer.clock.wall_offset_ms - own.clock.wall_offset_ms),
                    error: None,
                    goodbye,
                }
            })
            .collect()
    }
}

fn nothing() -> StateChecksum {
    StateChecksum {
        checksum: String::new(),
        applied_index: 0,
        term: 0,
        log_chain: String::new(),
        checkpoints: Vec::new(),
        integrity: None,
    }
}

/// `count` syncs of the log, all of them quick.
fn syncs(count: u64) -> Performance {
    let mut buckets = vec![0; api::metrics::LATENCY.len() + 1];
    buckets[0] = count;
    Performance { log_sync: Latency { sum_seconds: 0.0, buckets }, ..Performance::default() }
}
