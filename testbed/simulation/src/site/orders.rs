//! Orders of the daemons on their way, and what they do to a node.
//!
//! A node's process is started and ended by a daemon on its host, all else the node does itself when it is
//! asked by its API. Such a request may be late, its answer may be lost, and a paused process reads it when
//! it resumes, whatever has become of the sender.

use super::host::{Database, Process};
use super::omissions::Omission;
use super::report::CLUSTER;
use super::{STEP_MS, name, place_of};
use crate::disk::ProcessEnd;
use crate::world::World;
use api::ErrorCode;
use api::admin::AdminCall;
use api::service::Containment;
use coordinator_core::fence::{self, Knowledge, LEASE};
use raft::StateRole;
use raft::eraftpb::Snapshot;
use recovery::RecoveryError;
use recovery::decide::step::{Action, Restart, Step};
use triage::FaultKind;

/// Steps between the end of a process and its new start.
const RESTART_STEPS: u64 = 2;

/// What a node was told to do and works on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NodeOperation {
    pub action: Action,
    /// It is done at this step.
    pub until: u64,
}

/// A step of a repair on its way.
#[derive(Debug)]
pub struct Order {
    pub number: u64,
    pub daemon: usize,
    /// The daemon's process that gave it.
    pub boot: u64,
    pub kind: FaultKind,
    pub step: Step,
    /// Who does it, and who is repaired by it.
    pub place: usize,
    pub patient: usize,
    pub epoch: Option<u64>,
    pub arrives: u64,
    pub answer_is_lost: bool,
    /// The process has ended, and is to be started again.
    pub half_done: bool,
}

impl Order {
    /// Whether it is a step under the lease, and not the restart of a hung majority.
    pub fn has_lease(&self) -> bool {
        self.step.restart != Some(Restart::WithoutQuorum)
    }
}

/// What an order came to; none while it waits.
type Answer = Option<Result<String, RecoveryError>>;

fn failed(step: &Step, why: &str) -> Answer {
    Some(Err(RecoveryError::StepFailed { step: step.to_string(), why: why.to_owned() }))
}

fn done(what: &str) -> Answer {
    Some(Ok(what.to_owned()))
}

impl World {
    pub fn carry_out_orders(&mut self) {
        for mut order in std::mem::take(&mut self.site.orders) {
            let answer = if order.arrives > self.now { None } else { self.carry_out(&mut order) };
            let Some(answer) = answer else {
                self.site.orders.push(order);
                continue;
            };
            self.trace.tell(self.now, || format!("{}: {answer:?}", order.step));
            let answer = match answer {
                Ok(_) if order.answer_is_lost => Ok("no answer: the connection was reset".to_owned()),
                answer => answer,
            };
            self.site.daemons[order.daemon].hear(order.boot, order.number, answer);
        }
    }

    fn carry_out(&mut self, order: &mut Order) -> Answer {
        let daemon = &self.site.daemons[order.daemon];
        let lives = daemon.is_process(order.boot) && daemon.stalled_until <= self.now;
        match order.step.action {
            Action::StartProcess | Action::RestartProcess | Action::Backup if !lives => {
                // No other daemon does it.
                if daemon.is_process(order.boot) {
                    return None;
                }
                // A restart that was broken off leaves a dead process like any other.
                self.site.hosts[order.place].restarted_by.take_if(|_| order.half_done);
                done("")
            }
            Action::StartProcess => self.start_process(order),
            Action::RestartProcess => self.restart_process(order),
            Action::Backup => self.back_up(order),
            _ => self.ask_node(order),
        }
    }

    /// The host is asked once more whether the process is really gone.
    fn start_process(&mut self, order: &Order) -> Answer {
        let at = order.place;
        match self.site.hosts[at].process {
            Process::Dead | Process::Emptied => {
                self.launch(at);
                self.site.hosts[at].on_trial = true;
                done("started")
            }
            process => {
                let why = format!("its process is {process:?}");
                Some(Err(RecoveryError::NotStarted { node: name(at), why }))
            }
        }
    }

    fn restart_process(&mut self, order: &mut Order) -> Answer {
        let at = order.place;
        if order.half_done {
            self.launch(at);
            return done("started again");
        }
        if !matches!(self.site.hosts[at].process, Process::Up | Process::Failed) {
            return failed(&order.step, "no process of it runs");
        }
        if let Some(why) = self.start_check(order) {
            *self.site.tally.refused.entry((11, "the start check")).or_default() += 1;
            return Some(Err(RecoveryError::WouldNotStart { node: name(at), why: why.into() }));
        }
        self.judge_kill(order);
        let has_lease = order.has_lease();
        if has_lease {
            self.judge_begin(order);
        } else {
            self.judge_begin_without_lease(order);
        }
        self.crash(at, ProcessEnd::Kill);
        self.process_ended(at);
        let host = &mut self.site.hosts[at];
        (host.repaired_since, host.restarted_by) =
            if has_lease { (Some(self.now), None) } else { (None, Some(order.daemon)) };
        (order.half_done, order.arrives) = (true, self.now + RESTART_STEPS);
        None
    }

    fn back_up(&mut self, order: &Order) -> Answer {
        let sound = |at: usize| at != order.patient && self.works(at);
        let source = (0..self.nodes.len()).find(|at| sound(*at));
        if source.is_none() {
            return failed(&order.step, "no healthy node could give one");
        }
        self.site.daemons[order.daemon].backups.push((self.now, order.patient));
        done("saved and verified")
    }

    fn ask_node(&mut self, order: &mut Order) -> Answer {
        if order.step.action == Action::ReplaceMember {
            let Some(leader) = self.leading_place() else { return failed(&order.step, "there is no leader") };
            order.place = leader;
        }
        let (at, action) = (order.place, order.step.action);
        if self.site.daemons[order.daemon].deaf.contains(&at) {
            return failed(&order.step, "no connection");
        }
        match self.site.hosts[at].process {
            Process::Up if self.nodes[at].paused_until > self.now => return None,
            Process::Up if self.nodes[at].running.is_some() => {}
            Process::Stray { holds_tasks, fenced } => return self.ask_stray(order, holds_tasks, fenced),
            Process::Failed => {}
            _ => return failed(&order.step, "connection refused"),
        }
        if let Err((code, why)) = self.pass_fence(order) {
            return match code {
                ErrorCode::StaleEpoch => {
                    *self.site.tally.refused.entry((2, "the node: stale epoch")).or_default() += 1;
                    Some(Err(RecoveryError::LeaseLost { why }))
                }
                _ => failed(&order.step, &why),
            };
        }
        if self.site.hosts[at].work.is_some() {
            return failed(&order.step, "another operation is running");
        }
        let takes = |least, most| self.now + least + most;
        let until = match action {
            Action::StepDown => return self.step_down(order),
            Action::ReplaceMember => {
                return self
                    .replace_member(order, at)
                    .map_or_else(|why| failed(&order.step, &why), |()| done("done"));
            }
            Action::FenceWrites | Action::SetAside => {
                return failed(&order.step, "it is not in that cluster");
            }
            Action::TransferLeadership => return self.transfer_leadership(order),
            _ if action.is_containment() => {
                for at in order.step.nodes().into_iter().filter_map(place_of) {
                    let present = self.service(at).containment;
                    self.contain(at, Some(order.step.containment(present)).filter(|next| next.ttl_ms > 0));
                }
                return done("in force");
            }
            Action::Snapshot => {
                self.nodes[at].running.iter_mut().for_each(|running| running.snapshot_wanted = true);
                return done("a snapshot is taken");
            }
            Action::Rejoin if self.site.hosts[at].process != Process::Failed => {
                return failed(&order.step, "this node keeps its log");
            }
            Action::ForceSync | Action::Rejoin => takes(10, self.random.below(40)),
            _ => takes(5, self.random.below(15)),
        };
        if action.is_destructive() {
            self.judge_begin(order);
            self.site.hosts[at].repaired_since = Some(self.now);
        }
        self.site.hosts[at].work = Some(NodeOperation { action, until });
        done("accepted")
    }

    fn ask_stray(&mut self, order: &Order, holds_tasks: bool, fenced: bool) -> Answer {
        match order.step.action {
            Action::FenceWrites => {
                self.site.hosts[order.place].process = Process::Stray { holds_tasks, fenced: true }
            }
            Action::SetAside if fenced => self.launch(order.place),
            _ => return failed(&order.step, "it is in another cluster"),
        }
        done("done")
    }

    /// The real rule of the nodes, on what this one knows.
    fn pass_fence(&mut self, order: &Order) -> Result<(), (ErrorCode, String)> {
        let running = self.nodes[order.place].running.as_ref();
        let lease = running.map(|running| running.machine.lease_epoch(LEASE));
        let known = Knowledge {
            cluster_id: Some(CLUSTER.into()),
            lease_epoch: lease.and_then(|(epoch, _)| epoch),
            // One that has not applied the newest lease asks the leader before it answers.
            last_epoch: lease
                .map(|(_, last)| last)
                .filter(|last| order.epoch.is_some_and(|epoch| epoch <= *last)),
        };
        let action = order.step.action;
        let is_unfenced = self.site.daemons[order.daemon].omission == Omission::Epoch
            && matches!(action, Action::Rejoin | Action::TransferLeadership | Action::ReplaceMember);
        let epoch = order.epoch.filter(|_| !is_unfenced);
        let call = AdminCall { epoch, cluster_id: Some(CLUSTER.into()), ..AdminCall::default() };
        let host = &mut self.site.hosts[order.place];
        let destructive = action.is_destructive() && action != Action::Rejoin;
        if let Some(epoch) = fence::judge(&call, &known, host.fence, destructive)? {
            host.fence = host.fence.max(epoch);
        }
        let newest = host.fence.max(known.lease_epoch.unwrap_or(0));
        assert!(order.epoch.is_none_or(|epoch| epoch >= newest), "rule 2: {} under an old epoch", order.step);
        Ok(())
    }

    /// Puts a containment in force on the real replica, or ends it.
    pub fn contain(&mut self, at: usize, containment: Option<Containment>) {
        let Some(running) = &mut self.nodes[at].running else { return };
        let (timer_factor, avoids) =
            containment.map_or((1, false), |next| (next.timer_factor, next.avoid_leadership));
        running.replica.contain(timer_factor, avoids);
        self.site.hosts[at].containment = containment.map(|next| (next, self.now + next.ttl_ms / STEP_MS));
    }

    fn transfer_leadership(&mut self, order: &Order) -> Answer {
        let to = self.nodes[order.place].id;
        let mut replicas = self.nodes.iter_mut().filter_map(|node| Some(&mut node.running.as_mut()?.replica));
        match replicas
            .find(|replica| replica.status().role == StateRole::Leader)
            .map(|leader| leader.transfer_to(to))
        {
            Some(Ok(())) => done("leadership is transferred"),
            _ => failed(&order.step, "it can't take leadership over"),
        }
    }

    fn step_down(&mut self, order: &Order) -> Answer {
        let Some(running) = &mut self.nodes[order.place].running else {
            return failed(&order.step, "it takes no part");
        };
        if running.replica.status().role != StateRole::Leader {
            return failed(&order.step, "it does not lead");
        }
        match running.replica.best_transferee(|_| true).map(|to| running.replica.transfer_to(to)) {
            Some(Ok(())) => done("leadership is transferred"),
            _ => failed(&order.step, "nobody can take leadership over"),
        }
    }

    /// Ends what a node works on, when its time has come.
    pub fn go_on_with_work(&mut self, at: usize) {
        let (now, paused) = (self.now, self.nodes[at].paused_until > self.now);
        let Some(work) = self.site.hosts[at].work.take_if(|work| work.until <= now && !paused) else {
            return;
        };
        let host = &mut self.site.hosts[at];
        match work.action {
            Action::CleanUpResources => host.short_of_disk &= !host.can_be_cleaned,
            Action::RebuildDatabase => (host.database, host.repaired_since) = (Database::Sound, None),
            Action::ForceSync => self.replace_state(at),
            Action::Rejoin => {
                self.wipe(at);
                self.launch(at);
                self.site.hosts[at].repaired_since = Some(now);
            }
            _ => {}
        }
    }

    /// The node restarts on the state of a majority of the others, or changes nothing if there is none.
    fn replace_state(&mut self, at: usize) {
        let own = self.nodes[at].id;
        let agrees = |other: &usize| {
            *other != at
                && self.works(*other)
                && self.truth.members.voters.contains(&self.nodes[*other].id)
                && self.network.open(own, self.nodes[*other].id)
        };
        let others: Vec<usize> = (0..self.nodes.len()).filter(agrees).collect();
        let source = self.random.pick(&others).and_then(|source| self.nodes[*source].running.as_ref());
        let source = source.filter(|_| others.len() * 2 > self.truth.members.voters.len());
        let Some(machine) = source.map(|running| &running.machine) else {
            self.site.hosts[at].repaired_since = None;
            return;
        };
        let (index, term) = (machine.applied_index(), machine.applied_term());
        let file = format!("{index}-{term}");
        let bytes = machine.encode_snapshot();
        let mut snapshot = Snapshot { data: file.clone().into_bytes().into(), ..Snapshot::default() };
        let metadata = snapshot.mut_metadata();
        (metadata.index, metadata.term) = (index, term);
        metadata.set_conf_state(machine.members().conf_state());
        self.crash(at, ProcessEnd::Kill);
        self.nodes[at].disk.replace_state(snapshot, bytes);
        self.launch(at);
        self.site.hosts[at].repaired_since = Some(self.now);
    }

    /// What a node works on, as it reports it.
    pub fn operations(&self, at: usize) -> Vec<api::cluster::Operation> {
        let of = |work: &NodeOperation| api::cluster::Operation {
            id: format!("{}-1", work.action.as_str()),
            kind: if work.action == Action::RebuildDatabase { "rebuild_db" } else { work.action.as_str() }
                .into(),
            started_at: super::time(self.now),
            duration_seconds: 1.0,
            detail: String::new(),
        };
        self.site.hosts[at].work.iter().map(of).collect()
    }
}
