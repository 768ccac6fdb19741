//! Starts Raft on this node: first the log and the state machine, then the connections, then the threads.
//!
//! The *driver* thread runs the replica. It hands new entries to the *log writer*, and committed entries to the
//! *applier*. The *founders* are the cluster's first members.

use super::Node;
use super::life;
use crate::raft::applier::{Applier, Work};
use crate::raft::driver::{Driver, TICK};
use crate::raft::handover::Fitness;
use crate::raft::identity::{Founding, Member};
use crate::raft::inbox::{Inbox, InboxReceiver, inbox};
use crate::raft::log::RaftLog;
use crate::raft::log_end::SUSPECT_MARK;
use crate::raft::publish::Publisher;
use crate::raft::pulse::Pulse;
use crate::raft::transport::{LocalPeer, Transport};
use api::cluster::Role;
use api::start::StartStage;
use coordinator_config::Config;
use coordinator_core::machine::version::admit_founding;
use coordinator_core::replica::{LogWrite, RecoveredLog, Replica, ReplicaConfig};
use coordinator_core::stall::Stall;
use coordinator_store::Store;
use coordinator_telemetry::{Telemetry, raft_lines};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::mpsc::{self, Sender};
use std::time::Duration;

/// Bytes of the log's tail kept in memory.
const LOG_CACHE_BYTES: u64 = 32 * 1024 * 1024;
/// Bytes of proposals in flight.
const UNCOMMITTED_BYTES: u64 = 64 * 1024 * 1024;

/// The parts from which Raft's threads are built.
struct ThreadParts {
    node: Node,
    raft_id: u64,
    log: RaftLog,
    inbox: Inbox,
    transport: Arc<Transport>,
    store: Arc<Store>,
    telemetry: Telemetry,
    /// Stops Raft on this node. The argument is the reason that the node then reports.
    fail: Arc<dyn Fn(String) + Send + Sync>,
}

impl Node {
    /// Starts Raft. `suspect` is true if the log has lost a torn last record, in which case the node must catch up
    /// before it votes.
    pub(super) fn start_raft(
        &self,
        config: &Config,
        founding: &Founding,
        suspect: bool,
        store: Arc<Store>,
        telemetry: Telemetry,
    ) -> Result<(), String> {
        let end = self.shared.end.child_token();
        let _starting = self.shared.life.start(end.clone());
        let card = self.shared.bootstrap.card();
        let local_member = Member {
            node_id: card.node_id.clone(),
            incarnation: card.incarnation.clone(),
            address: card.address.clone(),
        };
        let raft_id = local_member.raft_id();
        telemetry.traces().set_raft_id(raft_id);

        admit_founding(founding.machine_version)?;
        let meter = &self.shared.start_meter;
        let opened = meter.during(StartStage::Log, || RaftLog::open(&config.data_dir.join("raft")));
        let log = opened.map_err(|e| e.to_string())?;
        let founders = founding.membership();
        let founder_conf_state = founders.conf_state();
        let mut recovered = log.recovered(founders.conf_state())?;
        self.stay_out_if_forked(founding, &log, &recovered)?;
        let replay_until = recovered.last.index;

        // The machine begins with the founders. A snapshot, if there is one, replaces it.
        self.shared.machine.write().found(founders, founding.machine_version);
        let snapshot_index = meter.during(StartStage::Snapshot, || {
            self.load_snapshot(&log, &mut recovered, &founder_conf_state, &store)
        })?;

        let replica = self.build_replica(config, raft_id, suspect, recovered, &log)?;
        let (inbox, inbox_receiver) = inbox();
        let transport = Transport::start(
            LocalPeer {
                cluster_id: founding.cluster_id.clone(),
                member: local_member,
                boot_counter: self.shared.bootstrap.boot_counter(),
                boot_nonce: card.boot_nonce,
                first_pulse: Pulse::of(&replica),
            },
            self.shared.directory.clone(),
            inbox.clone(),
            telemetry.clone(),
            Duration::from_secs(config.connection_timeout),
            config.connection_retry_limit,
            self.shared.snapshots.clone(),
            self.outbound()?,
            end.clone(),
            Arc::new(self.clone()),
        )?;
        self.members_changed(&self.shared.machine.read().members().clone(), &transport, raft_id);
        tokio::spawn(end.clone().run_until_cancelled_owned(self.clone().find_moved_members()));
        if suspect {
            let mark = config.data_dir.join("raft").join(SUSPECT_MARK);
            tokio::spawn(end.clone().run_until_cancelled_owned(self.clone().unmark_once_caught_up(mark)));
        }

        let fail: Arc<dyn Fn(String) + Send + Sync> = Arc::new({
            let node = self.clone();
            move |why| drop(node.fail(why))
        });
        let parts =
            ThreadParts { node: self.clone(), raft_id, log, inbox, transport, store, telemetry, fail };
        parts
            .start_threads(config, replica, inbox_receiver, snapshot_index, replay_until, &end)
            .map_err(|e| format!("can't start a thread: {e}"))
    }

    /// Deletes the file that marks the log as suspect, once the replica has caught up.
    async fn unmark_once_caught_up(self, mark: PathBuf) {
        let caught_up = [Role::Leader, Role::Follower, Role::Candidate, Role::Learner];
        if self.watch().wait_for(|view| caught_up.contains(&view.role)).await.is_ok() {
            // A failure to delete the file is harmless: the node then catches up before it votes at its next start
            // too.
            let _ = tokio::fs::remove_file(mark).await;
        }
    }

    fn build_replica(
        &self,
        config: &Config,
        raft_id: u64,
        suspect: bool,
        recovered: RecoveredLog,
        log: &RaftLog,
    ) -> Result<Replica<RaftLog>, String> {
        let boot_nonce = self.shared.bootstrap.card().boot_nonce;
        let (applied, applied_log_ms) = {
            let machine = self.shared.machine.read();
            (machine.applied_index(), machine.log_ms())
        };

        let ticks = |ms: u64| (ms as usize).div_ceil(TICK.as_millis() as usize).max(1);
        let replica_config = ReplicaConfig {
            raft_id,
            boot_nonce,
            heartbeat_ticks: ticks(config.heartbeat_interval),
            election_ticks_min: ticks(config.election_timeout_min),
            election_ticks_max: ticks(config.election_timeout_max),
            applied,
            applied_log_ms,
            cache_limit_bytes: LOG_CACHE_BYTES,
            max_uncommitted_bytes: UNCOMMITTED_BYTES,
            suspect,
            seed: boot_nonce,
        };

        let names: Vec<(u64, String)> = self
            .shared
            .directory
            .members_to_connect()
            .into_iter()
            .map(|m| (m.raft_id(), m.node_id))
            .collect();
        let logger = raft_lines::logger(&names);
        Replica::with_logger(replica_config, recovered, log.clone(), &logger)
    }
}

impl ThreadParts {
    /// Starts the log writer, then the applier, and then the driver, which sends work to the other two.
    fn start_threads(
        self,
        config: &Config,
        replica: Replica<RaftLog>,
        inbox_receiver: InboxReceiver,
        snapshot_index: u64,
        replay_until: u64,
        end: &tokio_util::sync::CancellationToken,
    ) -> std::io::Result<()> {
        let shared = &self.node.shared;
        let transport = self.transport.clone();
        let (writer, writer_thread) = self.log.start_writer(
            self.inbox.clone(),
            move |messages| transport.send(messages),
            shared.writer.clone(),
            self.telemetry.clone(),
            shared.capacity.clone(),
        )?;

        let applied = shared.machine.read().applied_index();
        let (to_applier, applier_queue) = mpsc::channel();
        let applier = self.build_applier(snapshot_index, replay_until);
        let driver = self.build_driver(config, replica, inbox_receiver, writer, to_applier.clone());

        let member = life::Member {
            inbox: self.inbox.clone(),
            applier: to_applier,
            transport: self.transport.clone(),
            log: self.log.clone(),
            end: end.clone(),
        };
        shared.life.join(member, || {
            let thread = |name: &str| std::thread::Builder::new().name(name.into());
            let applier_thread = thread("applier").spawn(move || applier.run(&applier_queue))?;
            let driver_thread = thread("raft").spawn(move || driver.run(applied))?;
            let watch_thread =
                self.log.start_watch(shared.writer.clone(), shared.bootstrap.clone(), end.clone())?;
            Ok(vec![driver_thread, writer_thread, applier_thread, watch_thread])
        })
    }

    fn build_applier(&self, snapshot_index: u64, replay_until: u64) -> Applier {
        let shared = &self.node.shared;
        Applier {
            machine: shared.machine.clone(),
            settings: shared.settings.clone(),
            store: self.store.clone(),
            snapshots: shared.snapshots.clone(),
            limits: shared.limits.clone(),
            snapshot_index,
            named_snapshot: Arc::new({
                let log = self.log.clone();
                move || log.named_snapshot()
            }),
            operations: shared.operations.clone(),
            events: shared.events.clone(),
            replay_until,
            inbox: self.inbox.clone(),
            applied: shared.applied.clone(),
            progress: shared.applier.clone(),
            telemetry: self.telemetry.clone(),
            members_changed: Arc::new({
                let node = self.node.clone();
                let transport = self.transport.clone();
                let raft_id = self.raft_id;
                move |members| node.members_changed(members, &transport, raft_id)
            }),
            fail: self.fail.clone(),
        }
    }

    fn build_driver(
        &self,
        config: &Config,
        replica: Replica<RaftLog>,
        inbox_receiver: InboxReceiver,
        writer: Sender<LogWrite>,
        applier: Sender<Work>,
    ) -> Driver<RaftLog> {
        let shared = &self.node.shared;
        let fitness = Fitness {
            capacity: shared.capacity.clone(),
            writer: shared.writer.clone(),
            applier: shared.applier.clone(),
            stall: Stall::new(Duration::from_millis(config.election_timeout_max)),
            election_timeout: Duration::from_millis(config.election_timeout_min),
            check: shared.check.clone(),
            settings: shared.settings.clone(),
            requires_token: config.enable_auth,
        };

        // Each callback owns a handle to the part of the node that it calls.
        let store = self.store.clone();
        let snapshots = shared.snapshots.clone();
        let node = self.node.clone();

        Driver {
            replica,
            outbox: inbox_receiver,
            writer,
            applier,
            store_durable: Box::new(move || store.needs_log_after()),
            fetched_index: Box::new(move || snapshots.fetched_index()),
            transport: self.transport.clone(),
            publisher: Publisher::new(shared.view.clone(), self.transport.clone(), shared.directory.clone()),
            limits: shared.limits.clone(),
            telemetry: self.telemetry.clone(),
            fitness,
            turns: shared.turns.clone(),
            forked: Box::new(move |fork| node.stop_for_fork(fork)),
            fail: self.fail.clone(),
            raft_id: self.raft_id,
        }
    }
}
