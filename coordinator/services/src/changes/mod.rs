//! Keeps a node's journal of changes: changes on its host, and changes to its cluster.
//!
//! The work has a thread of its own, because it reads files that may be on a disk that hangs. Once a second, the
//! thread makes a *pass*: it reads the present values, and records how they differ from those of the previous pass.
//!
//! Invariant: a node records a change to the cluster only if it was *following the log*, that is, applying entries
//! as they were committed. A change that the node learns by replaying or catching up would get the wrong time, and
//! its peers have already recorded it.
//!
//! A node is *in touch* while it knows a leader and seems to be caught up. That is only the node's own impression. So it
//! counts as following the log only once a linearizable read has succeeded too, and then until it has been out of
//! touch for `LONGEST_GAP`.

mod cluster;
mod workers;

use api::change::{Change, ChangeKind};
use api::holds::Holds;
use api::repair_orders::released_form;
use cluster::{ClusterSample, Order};
use coordinator_config::live::Live;
use coordinator_core::machine::SETTINGS;
use coordinator_node::Node;
use program::changes::{FILE, Item, Journal, Moment, Reading, RecentChanges, files};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::{Duration, Instant};
use tokio::runtime::Handle;
use tokio::sync::oneshot;

/// The time between two passes.
const INTERVAL: Duration = Duration::from_secs(1);
/// How long a node may be out of touch, as in an election, and still count as following the log.
const LONGEST_GAP: Duration = Duration::from_secs(10);
/// A node that has more committed entries than this to apply is out of touch.
const MAX_LAG_ENTRIES: u64 = 1_000;
/// The name under which the journal remembers the id of a restored cluster.
const CLUSTER_GROUP: &str = "cluster";

/// Returns the pauses and take-overs that the recovery daemons have reported to the node.
pub type ReadHolds = Box<dyn Fn() -> Holds + Send>;

/// Keeps `recent` current until it is aborted.
pub async fn run(node: Node, live: Live, holds: ReadHolds, recent: RecentChanges) {
    // Nothing is ever sent. Aborting this future drops the sender, which tells the thread to stop.
    let (_running, stopped) = mpsc::channel::<!>();
    let mut cluster = ClusterWatch { node, holds, runtime: Handle::current(), state: Following::No };

    let watch = move || {
        let mut host = HostWatch::open(live, recent);
        loop {
            host.compare_files();
            host.note_restore(&cluster.node);
            cluster.compare(&mut host.journal);
            host.end_pass();
            if stopped.recv_timeout(INTERVAL) != Err(RecvTimeoutError::Timeout) {
                return;
            }
        }
    };
    if let Err(error) = std::thread::Builder::new().name("changes".into()).spawn(watch) {
        program::passing!(warn, %error, "can't start a thread, so incidents will not list this node's changes");
    }
    std::future::pending().await
}

/// Records the changes on the node's host. It owns the journal.
struct HostWatch {
    node_id: String,
    live: Live,
    /// The path of the running program.
    program: Option<PathBuf>,
    journal_file: PathBuf,
    journal: Journal,
    /// Where the journal is published for the node's report.
    recent: RecentChanges,
}

impl HostWatch {
    fn open(live: Live, recent: RecentChanges) -> HostWatch {
        let config = live.config();
        let journal_file = config.data_dir.join(FILE);
        let journal = Journal::parse(&std::fs::read(&journal_file).unwrap_or_default());
        HostWatch {
            node_id: config.node_id.clone(),
            live,
            program: files::own_program(),
            journal_file,
            journal,
            recent,
        }
    }

    /// Records what has changed since the last pass: the host's boot, the program, and the config's files.
    fn compare_files(&mut self) {
        let mut readings = vec![Reading::own_version()];
        readings.extend(self.program.as_deref().and_then(files::program));
        readings.extend(self.live.readings());

        let now = Moment::now();
        self.journal.compare_boot(&self.node_id, &now);
        for reading in readings {
            self.journal.compare(&self.node_id, reading, &now);
        }
    }

    /// Records a restore, once. Restored files carry no date, so the change gets the time of the node's first start
    /// on them.
    fn note_restore(&mut self, node: &Node) {
        let Some(cluster_id) = node.cluster_id() else { return };
        // A restore is recorded only while the cluster is still in the maintenance that the restore turned on.
        // Otherwise a node that joins or is upgraded later would record an old restore as new.
        let is_in_restore_maintenance = node.held_back().is_some();
        if !is_in_restore_maintenance {
            return;
        }

        // Each restore creates a new cluster id, so the journal finds a restore as a change of that id. But the journal
        // reports no change for the first id that it sees, so the first restore is recorded directly.
        let now = Moment::now();
        if !self.journal.has_seen(&self.node_id, CLUSTER_GROUP) {
            self.journal.record(Change::new(now.at, ChangeKind::Restore, &self.node_id, "data"), &now);
        }

        // The item is hidden, so that the recorded change does not show the ids.
        let item = Item::hidden(ChangeKind::Restore, "data", cluster_id.as_bytes());
        self.journal.compare(&self.node_id, Reading::of(CLUSTER_GROUP, item), &now);
    }

    /// Publishes the journal and saves it.
    fn end_pass(&mut self) {
        self.journal.end_pass(std::slice::from_ref(&self.node_id), &Moment::now());
        self.recent.publish(&self.journal);

        // Save the journal only beside an identity. A data directory that was emptied must stay empty, or it would
        // seem to hold a node's state.
        if self.journal_file.with_file_name("identity.json").exists() {
            self.journal
                .save(|journal| program::durable::replace(&self.journal_file, &serde_json::to_vec(journal)?));
        }
    }
}

/// Whether the node is known to follow the log.
enum Following {
    No,
    /// A linearizable read is under way. Its success proves that the node has applied all that was committed.
    Asking(oneshot::Receiver<bool>),
    Yes {
        /// The sample with which the next sample is compared.
        last: Box<ClusterSample>,
        /// When the node was last in touch.
        in_touch_at: Instant,
    },
}

/// Records the changes to the cluster, by comparing samples of its state.
struct ClusterWatch {
    node: Node,
    holds: ReadHolds,
    runtime: Handle,
    state: Following,
}

impl ClusterWatch {
    /// Records the changes since the last sample if the node is following the log. Otherwise takes the next step
    /// towards proving that it follows again.
    fn compare(&mut self, journal: &mut Journal) {
        let is_in_touch = self.is_in_touch();

        let previous_state = std::mem::replace(&mut self.state, Following::No);
        self.state = match previous_state {
            Following::No if is_in_touch => Following::Asking(self.start_read_barrier()),
            Following::Asking(mut answer) => match answer.try_recv() {
                Ok(true) => Following::Yes { last: Box::new(self.sample()), in_touch_at: Instant::now() },
                Err(oneshot::error::TryRecvError::Empty) => Following::Asking(answer),
                _ => Following::No,
            },
            Following::Yes { last, in_touch_at } if in_touch_at.elapsed() < LONGEST_GAP => {
                let sample = self.sample();
                let now = Moment::now();
                for change in cluster::differences(&last, &sample, now.at) {
                    journal.record(change, &now);
                }
                let in_touch_at = if is_in_touch { Instant::now() } else { in_touch_at };
                Following::Yes { last: Box::new(sample), in_touch_at }
            }
            _ => Following::No,
        };
    }

    /// Whether the node knows a leader, is nearly caught up with the log, and is ready to serve.
    fn is_in_touch(&self) -> bool {
        let view = self.node.view();
        let lag_entries = view.commit_index.saturating_sub(self.node.applied_index());
        view.leader.is_some() && lag_entries <= MAX_LAG_ENTRIES && self.node.not_ready().is_none()
    }

    /// Starts a linearizable read. The receiver gets true if the read succeeds.
    fn start_read_barrier(&self) -> oneshot::Receiver<bool> {
        let (reply, answer) = oneshot::channel();
        let node = self.node.clone();
        self.runtime.spawn(async move { reply.send(node.read_barrier().await.is_ok()) });
        answer
    }

    fn sample(&self) -> ClusterSample {
        let mut sample = ClusterSample::default();
        self.add_machine(&mut sample);
        self.add_members(&mut sample);
        self.add_repair_pauses(&mut sample);
        sample
    }

    /// Adds the settings, the workers, the revoked tokens and maintenance from the state machine.
    fn add_machine(&self, sample: &mut ClusterSample) {
        // No entry can be applied while this lock is held, so the sample is filled after the lock is released.
        let machine = self.node.machine();
        let workers = machine.worker_views();
        let worker_holds = machine.holds();
        let is_in_maintenance = machine.maintenance().enabled;
        let revocations = machine.revocations().clone();
        let limits = machine.limits().clone();
        drop(machine);

        for setting in SETTINGS {
            sample.settings.insert(setting.name.to_owned(), setting.value(&limits).to_string());
        }
        let automatic_hold = if worker_holds.automatic_hold_off { "off" } else { "on" };
        sample.settings.insert("automatic_hold".to_owned(), automatic_hold.to_owned());

        sample.workers = workers::sample(&workers);
        let revoked = revocations.ids().filter_map(|id| revocations.get(id));
        sample.revoked_tokens = revoked.map(|token| (token.id, token.subject)).collect();

        sample.orders.extend(worker_holds.held_by_operator.into_iter().map(Order::WorkerOutOfService));
        if is_in_maintenance {
            sample.orders.insert(Order::Maintenance);
        }
    }

    fn add_members(&self, sample: &mut ClusterSample) {
        let (voters, learners) = self.node.members();
        // A node with a new disk can be both: its old incarnation is a voter, and its new one a learner. It counts as a
        // voter, because the voters are inserted last and so overwrite the learners.
        let learners = learners.into_iter().map(|node| (node, "learner".to_owned()));
        let voters = voters.into_iter().map(|node| (node, "voter".to_owned()));
        sample.roles = BTreeMap::from_iter(learners.chain(voters));

        let records = self.node.membership().records.into_values();
        sample.addresses = records.map(|record| (record.node_id, record.address)).collect();
    }

    fn add_repair_pauses(&self, sample: &mut ClusterSample) {
        let holds = (self.holds)();
        if holds.pause.why.is_some() {
            sample.orders.insert(Order::Pause);
        }

        sample.orders.extend(released_form::paused_nodes(&holds.take_overs).cloned().map(Order::PauseOfNode));
    }
}
