//! A node's host: the node's process, and what is really wrong with the node.

use super::orders::NodeOperation;
use super::{STEP_MS, time};
use crate::disk::ProcessEnd;
use crate::members::INCARNATION;
use crate::node::SimNode;
use crate::world::World;
use coordinator_core::replica::Place;
use recovery::decide::step::Action;
use recovery::decide::verify::limit_ms;
use recovery::observe::observation::ProcessState;

/// Steps from the start of a process until it answers.
const START_STEPS: u64 = 8;
/// For this many steps a stuck thread or a diverged state may be undetectable.
const HIDDEN_STEPS: u64 = 150;
/// Steps that a node takes to rebuild its own database.
const OWN_REBUILD_STEPS: u64 = 40;
/// Steps for which a removed node stays down.
const REMOVED_STEPS: u64 = 50;

#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub enum Process {
    /// It runs the replica.
    #[default]
    Up,
    /// It was started, and answers from this step on.
    Starting(u64),
    /// It answers, and takes no part: its log is damaged.
    Failed,
    /// It lost its data, and leads its own cluster.
    Stray { holds_tasks: bool, fenced: bool },
    /// It ended by itself.
    Dead,
    /// The same, and its data directory is empty.
    Emptied,
    /// An operator stopped it at this step.
    Stopped(u64),
}

#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub enum Database {
    #[default]
    Sound,
    /// The node is rebuilding it, and is done at this step.
    Rebuilding(u64),
    /// It could not.
    GivenUp,
}

/// What a start needs beside the log.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub enum StartFiles {
    #[default]
    Sound,
    /// Since this step.
    SnapshotDamaged(u64),
    /// Every check passes, and the node comes up failed.
    BadUnseen,
}

/// The host at one place, whichever incarnation of the node runs there.
#[derive(Debug, Default)]
pub struct Host {
    pub process: Process,
    /// When the process was started.
    pub began: u64,
    pub stuck: bool,
    /// Its state is not what its log made.
    pub diverged: bool,
    /// Since when it is stuck or diverged.
    hidden_since: Option<u64>,
    pub database: Database,
    pub files: StartFiles,
    /// The holds that the node relays; they survive its process.
    pub holds: api::holds::Holds,
    /// What each daemon has last told its process, and at which step.
    pub check_ins: std::collections::BTreeMap<String, (api::witness::DaemonState, u64)>,
    /// Its disk is nearly full.
    pub short_of_disk: bool,
    /// Its process leaks memory, until it ends.
    pub leaks: bool,
    /// The containment in force, and the step at which it expires.
    pub containment: Option<(api::service::Containment, u64)>,
    /// The daemon that is restarting it without a lease.
    pub restarted_by: Option<usize>,
    /// Cleaning up makes room.
    pub can_be_cleaned: bool,
    /// It ends right after each start, until an operator fixes its config.
    pub breaks_at_start: bool,
    /// The highest epoch it has seen.
    pub fence: u64,
    /// What it was told to do and works on.
    pub work: Option<NodeOperation>,
    /// Since when it is being repaired by something of which there may be only one in the cluster.
    pub repaired_since: Option<u64>,
    /// Since when not all is well with it.
    pub ails_since: Option<u64>,
    /// Since when all is.
    pub well_since: u64,
    /// A daemon started this process, and it has not served yet.
    pub on_trial: bool,
    /// Starts in a row after which it ended without having served, and when it last did.
    pub failed_starts: (u32, u64),
}

impl World {
    /// The process at this place has ended.
    pub fn process_ended(&mut self, at: usize) {
        let now = self.now;
        let Some(host) = self.site.hosts.get_mut(at) else { return };
        if std::mem::take(&mut host.on_trial) {
            host.failed_starts = (host.failed_starts.0 + 1, now);
        }
        (host.process, host.stuck, host.diverged) = (Process::Dead, false, false);
        host.check_ins.clear();
        // What it worked on has ended with it.
        (host.work, host.repaired_since) = (None, None);
        (host.leaks, host.containment, host.restarted_by) = (false, None, None);
        self.nodes[at].paused_until = 0;
    }

    /// Starts a process if none is running.
    pub fn launch(&mut self, at: usize) {
        let host = &mut self.site.hosts[at];
        (host.process, host.began) = (Process::Starting(self.now + START_STEPS), self.now);
        self.trace.tell(self.now, || format!("the process of {} is started", super::name(at)));
    }

    /// Whether the node has yet to hear that it is a member, and no voter has its name.
    fn is_new_node(&self, at: usize) -> bool {
        let has_vote = self.truth.members.voters.iter().any(|id| id % INCARNATION == at as u64 + 1);
        let running = self.nodes[at].running.as_ref();
        !has_vote && running.is_some_and(|running| running.replica.status().place == Place::None)
    }

    /// What happens at a place where no replica runs.
    pub fn mind_host(&mut self, at: usize) {
        // No daemon starts a node that was removed: the operator who wants it back does.
        let is_removed = self.truth.members.all().iter().all(|id| id % INCARNATION != at as u64 + 1);
        let host = &mut self.site.hosts[at];
        match host.process {
            Process::Starting(ready) if ready <= self.now => {
                host.restarted_by = None;
                if host.breaks_at_start || self.nodes[at].full_until > self.now {
                    self.process_ended(at);
                } else if self.nodes[at].damaged {
                    (host.process, host.repaired_since, host.on_trial) = (Process::Failed, None, false);
                } else {
                    (host.process, host.repaired_since) = (Process::Up, None);
                    self.start(at);
                }
            }
            Process::Starting(_) | Process::Up => {}
            Process::Failed if self.site.by_hand && host.work.is_none() => {
                self.wipe(at);
                self.launch(at);
            }
            Process::Failed => {}
            _ if self.site.by_hand
                || (is_removed && self.nodes[at].down_until + REMOVED_STEPS <= self.now) =>
            {
                host.breaks_at_start = false;
                self.launch(at);
            }
            _ => {}
        }
    }

    /// What changes at a host by itself, and how its node really is.
    pub fn follow_host(&mut self, at: usize) {
        if self.site.by_hand {
            self.repair_by_hand(at);
        }
        self.go_on_with_work(at);
        self.watch_snapshot(at);
        // No daemon restarts a node that is no member yet: the operator who wants it to join resumes it.
        if self.healed && self.nodes[at].paused_until > self.now && self.is_new_node(at) {
            self.nodes[at].paused_until = 0;
        }
        if self.site.hosts[at].containment.is_some_and(|(_, until)| until <= self.now) {
            self.contain(at, None);
        }
        let (well, takes_part) = (self.is_well(at), self.takes_part(at));
        let now = self.now;
        let host = &mut self.site.hosts[at];
        if matches!(host.database, Database::Rebuilding(done) if done <= now) {
            host.database = Database::Sound;
        }
        let hidden = host.stuck || host.diverged;
        host.hidden_since = hidden.then(|| host.hidden_since.unwrap_or(now));
        if takes_part {
            (host.on_trial, host.failed_starts) = (false, (0, 0));
        }
        // A process that ends later did start, though perhaps into a cluster without a leader.
        host.on_trial &= (now - host.began) * STEP_MS < limit_ms(Action::StartProcess);
        if !well {
            host.ails_since.get_or_insert(now);
        } else if host.ails_since.take().is_some() {
            host.well_since = now;
        }
    }

    /// Whether nothing at all is wrong with the node.
    pub fn is_well(&self, at: usize) -> bool {
        let host = &self.site.hosts[at];
        let id = self.nodes[at].id;
        let linked = !self.network.cut.iter().any(|(from, to)| *from == id || *to == id)
            && !self.network.slow.keys().any(|(from, to)| *from == id || *to == id);
        self.works(at) && linked && host.database == Database::Sound && !host.short_of_disk && !host.leaks
    }

    /// Whether the node can vote and be elected, so that with a majority of such nodes there has to be a leader.
    /// One that hangs with a change of the membership before it does not ask for votes, and its log may be the longest.
    /// One that does not know yet that it has a vote gives none.
    pub fn can_lead(&self, at: usize) -> bool {
        let node = &self.nodes[at];
        let Some(running) = node.running.as_ref().filter(|_| node.paused_until <= self.now) else {
            return false;
        };
        let votes = self.truth.members.voters.contains(&node.id);
        let knows_it = running.replica.status().place == Place::Voter;
        votes && knows_it && !node.suspect() && !self.site.hosts[at].stuck
    }

    /// Whether something is wrong with the node that shows without a leader too. A thread that hangs shows if
    /// there is work for it; a state that is never compared does not.
    pub fn ails_visibly(&self, at: usize) -> bool {
        let (node, host) = (&self.nodes[at], &self.site.hosts[at]);
        let Some(running) = node.running.as_ref().filter(|_| node.paused_until <= self.now) else {
            return true;
        };
        let has_work = running.replica.status().commit > running.machine.applied_index();
        let hangs = host.stuck && has_work;
        hangs || node.doubtful() || host.database != Database::Sound || host.short_of_disk
    }

    /// Whether the node does the work of a voter, or of the spare.
    pub fn works(&self, at: usize) -> bool {
        let host = &self.site.hosts[at];
        self.serves(at) && !host.stuck && !host.diverged
    }

    /// Whether it works, as far as can be known yet.
    pub fn seems_to_work(&self, at: usize) -> bool {
        let host = &self.site.hosts[at];
        self.serves(at) && host.hidden_since.is_none_or(|since| self.now - since < HIDDEN_STEPS)
    }

    fn serves(&self, at: usize) -> bool {
        self.takes_part(at) && !self.nodes[at].damaged
    }

    /// Whether it follows or leads, whatever its log is worth.
    fn takes_part(&self, at: usize) -> bool {
        let node = &self.nodes[at];
        let Some(running) = &node.running else { return false };
        let standing = running.replica.status();
        node.paused_until <= self.now
            && !standing.suspect
            && standing.leader != 0
            && (standing.place == Place::Voter || standing.place == Place::Learner && self.is_spare(node.id))
    }

    /// Begins the node's own repair of its database.
    pub fn rebuild_own_database(&mut self, at: usize, fails: bool) {
        let done = self.now + OWN_REBUILD_STEPS;
        self.site.hosts[at].database = if fails { Database::GivenUp } else { Database::Rebuilding(done) };
    }

    /// What a daemon on the node's host can find out of its process.
    pub fn probe(&mut self, at: usize) -> ProcessState {
        if self.random.chance(20) {
            return ProcessState::Unclear { why: "the look at its lock failed".into() };
        }
        let proof = |what: &str| vec![what.to_owned()];
        let pid = 100 + self.site.hosts[at].began as i32;
        match self.site.hosts[at].process {
            Process::Up if self.nodes[at].paused_until > self.now => ProcessState::Paused { pid },
            Process::Starting(_) | Process::Up | Process::Failed | Process::Stray { .. } => {
                ProcessState::Running { pid: Some(pid) }
            }
            Process::Dead => ProcessState::Dead { proof: proof("no process of it is alive") },
            Process::Emptied => ProcessState::Emptied { proof: proof("its data directory is empty") },
            Process::Stopped(at) => {
                let at_ms = u64::try_from(time(at).as_millisecond()).ok();
                ProcessState::Stopped { at_ms, proof: proof("the stop is marked") }
            }
        }
    }

    /// An operator, who was alerted, repairs what is left.
    fn repair_by_hand(&mut self, at: usize) {
        self.site.hosts[at].files = StartFiles::Sound;
        let hangs = self.site.hosts[at].stuck
            || self.site.hosts[at].diverged
            || self.nodes[at].paused_until > self.now;
        if hangs && self.nodes[at].running.is_some() {
            self.crash(at, ProcessEnd::Kill);
            self.launch(at);
        }
        let host = &mut self.site.hosts[at];
        (host.short_of_disk, host.breaks_at_start, host.leaks) = (false, false, false);
        if host.database == Database::GivenUp {
            host.database = Database::Sound;
        }
    }

    /// Two nodes that serve and can't hear each other are a partition.
    pub fn follow_cuts(&mut self) {
        let serves = |id: u64| {
            let running = self.nodes.iter().find(|n| n.id == id).and_then(|n| n.running.as_ref());
            running.is_some_and(|running| running.replica.status().place != Place::None)
        };
        let is_cut = self.network.cut.iter().any(|(from, to)| serves(*from) && serves(*to));
        self.site.cut_since = is_cut.then(|| self.site.cut_since.unwrap_or(self.now));
        // The clock of a node that is not running can't be read, and it stamps nothing.
        let runs = |node: &&SimNode| node.running.is_some() && node.paused_until <= self.now;
        let mut clocks = self.nodes.iter().filter(runs).map(|node| node.clock.wall_offset_ms);
        let first = clocks.next();
        let are_off = clocks.any(|offset_ms| Some(offset_ms) != first);
        self.site.clocks_off_since = are_off.then(|| self.site.clocks_off_since.unwrap_or(self.now));
    }
}

/// Seconds that steps take.
pub fn seconds(steps: u64) -> f64 {
    (steps * STEP_MS) as f64 / 1000.0
}
