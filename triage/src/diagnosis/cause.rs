//! PURE. The table of causes. A [`FaultKind`] is a family of causes, and is what policies and alerts name.
//!
//! A cause stands above every cause that it explains; the compiler checks that. The order means nothing else.
//! A cause with [`HAS_STEPS`] gets the steps of its kind, unless the daemon's `repair_steps.rs` lists an exception.

use crate::detectors::finding::FaultKind;
use Cause::*;
use serde::{Deserialize, Serialize};

/// Where a fault is. An incident keeps its id while its cause changes within one place.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Place {
    Process,
    Disk,
    /// A node's log, state or database.
    Data,
    /// A host's link, the clients' path or the names.
    Network,
    Credentials,
    /// Tasks and workers.
    Work,
    /// The monitor or a recovery daemon.
    Watcher,
    /// No single node.
    Cluster,
}

/// A property that a cause may have.
pub type Property = u16;
const NONE: Property = 0;
/// It can be why no task is accepted.
pub const STOPS: Property = 1;
/// A recovery daemon has steps for it.
pub const HAS_STEPS: Property = 1 << 1;
/// It explains why the cluster elects again and again.
pub const UNSETTLES: Property = 1 << 2;
/// It explains why the cluster elects nobody.
pub const BLOCKS_ELECTION: Property = 1 << 3;
/// On several nodes it is one incident for people. A daemon still repairs each node by itself.
pub const SHOWN_JOINED: Property = 1 << 4;
/// On several nodes it is one incident for a daemon too.
pub const JOINED: Property = 1 << 5 | SHOWN_JOINED;
/// The end of the node's process neither explains it nor ends it.
pub const OUTLASTS_PROCESS: Property = 1 << 6;
/// It may turn out to be another cause, in any place.
pub const VAGUE: Property = 1 << 7;
/// It is critical even while tasks are accepted.
pub const CRITICAL: Property = 1 << 8;
/// It lies around the process and takes time to show, so a restart only hides it for a while.
pub const SURVIVES_RESTART: Property = 1 << 9;

const SLOWNESS: &[Cause] = &[RepeatedElections, Lagging, OperationOverdue, Unknown];
const DATABASE: &[Cause] = &[DatabaseDamaged, DatabaseUnavailable];
const DISK: &[Cause] = &[DiskFailing, DiskStalled, SlowDisk, DatabaseDamaged, DatabaseUnavailable];
const NETWORK: &[Cause] = &[FaultyLink, Partition, Unreachable, ClientPath];
/// Stands for every cause further down the table.
const ALL_BELOW: &[Cause] = &[];

macro_rules! causes {
    ($($cause:ident $name:literal $kind:ident $place:ident $title:literal $meaning:literal $instruction:literal
        $properties:expr $(, explains [$($symptoms:expr),*])?;)*) => {
        /// The cause of an incident.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
        pub enum Cause {
            $(#[doc = $meaning] #[serde(rename = $name)] $cause,)*
        }

        impl Cause {
            /// Every cause, each before those that it explains.
            pub const ALL: &[Cause] = &[$($cause),*];

            const fn row(self) -> Row {
                match self {
                    $($cause => Row {
                        name: $name,
                        kind: FaultKind::$kind,
                        place: Place::$place,
                        title: $title,
                        meaning: $meaning,
                        instruction: $instruction,
                        properties: $properties,
                        symptoms: &[$($($symptoms),*)?],
                    },)*
                }
            }
        }
    };
}

struct Row {
    name: &'static str,
    kind: FaultKind,
    place: Place,
    title: &'static str,
    meaning: &'static str,
    instruction: &'static str,
    properties: Property,
    /// What may follow from the cause on the same node.
    symptoms: &'static [&'static [Cause]],
}

// Name, name on the wire, kind, place, title, meaning, instruction, properties, and what it explains.
causes! {
    ClusterReplaced "cluster_replaced" SplitBrain Cluster "cluster replaced"
        "These nodes belonged to another cluster, whose data they no longer have."
        "If the old data still exists, stop the nodes, put it back and start them; otherwise restore a backup. To keep the new cluster, take this incident over at each recovery daemon, then stop the monitor, delete cluster.json in its output directory and start it."
        CRITICAL | STOPS | HAS_STEPS | BLOCKS_ELECTION,
        explains [SLOWNESS, NETWORK, &[StrayCluster, TwoClusters, StaleLeader, StateDiffers]];
    NotMember "not_member" NotMember Cluster "not a member"
        "The node is watched, but the cluster does not list it."
        "Take NODE out of `nodes` in the configs of the monitor and the recovery daemon."
        STOPS | HAS_STEPS,
        explains [ALL_BELOW];
    StrayCluster "stray_cluster" SplitBrain Cluster "stray cluster"
        "A member founded an empty cluster of its own beside the real one."
        "Do not restart or merge anything. Keep every data directory, and find out which processes run on which data."
        CRITICAL | STOPS | HAS_STEPS,
        explains [SLOWNESS, NETWORK, &[TwoClusters, StaleLeader, StateDiffers]];
    TwoClusters "two_clusters" SplitBrain Cluster "split brain"
        "The nodes belong to different clusters, each of which may hold tasks."
        "Do not restart or merge anything. Keep every data directory, and find out which processes run on which data."
        CRITICAL | STOPS | HAS_STEPS | BLOCKS_ELECTION,
        explains [SLOWNESS, NETWORK, &[StaleLeader, StateDiffers]];
    TwoLeaders "two_leaders" SplitBrain Cluster "split brain"
        "Two nodes led one term, or two processes run on copies of one data directory."
        "Do not restart or merge anything. Keep every data directory, and find out which processes run on which data."
        CRITICAL | STOPS | HAS_STEPS | BLOCKS_ELECTION | UNSETTLES,
        explains [SLOWNESS, NETWORK, &[StaleLeader, StateDiffers, Cloned]];
    CannotStart "cannot_start" ProcessCrash Process "blocked start"
        "The node was started, but waits for something that it needs, or has ended for lack of it."
        "Give NODE what the evidence says that it waits for."
        STOPS | BLOCKS_ELECTION | SHOWN_JOINED,
        explains [ALL_BELOW];
    CrashLoop "crash_loop" ProcessCrash Process "crash loop"
        "The process ends again whenever it is started."
        "Fix what the last error of NODE names, then start it."
        STOPS | HAS_STEPS | UNSETTLES,
        explains [ALL_BELOW];
    Crashed "crashed" ProcessCrash Process "process crash"
        "The process is gone: its host refuses the connection and no other node hears it."
        "Start NODE with its old data directory: on its host, start its container, run `sudo systemctl start holdfast-coordinator@node` with the package, or the same `holdfast up` again for a local stack. If the data is lost, start it empty: it rejoins."
        STOPS | HAS_STEPS | SHOWN_JOINED,
        explains [ALL_BELOW];
    Stopped "stopped" ProcessCrash Process "shutdown"
        "The node was stopped on purpose."
        "Start NODE when you are done with it."
        STOPS | HAS_STEPS | SHOWN_JOINED,
        explains [ALL_BELOW];
    DataRemoved "data_removed" LogCorruption Data "data removed"
        "The node's log was deleted or moved while it ran, so it no longer counts as a copy."
        "Read the log of NODE."
        CRITICAL | STOPS | HAS_STEPS,
        explains [SLOWNESS, DISK, &[StateDiffers, ThreadStuck]];
    LogDamaged "log_damaged" LogCorruption Data "log corruption"
        "The node's log is damaged. It must not vote."
        "Read the log of NODE."
        CRITICAL | STOPS | HAS_STEPS,
        explains [SLOWNESS, DISK, &[StateDiffers, ThreadStuck]];
    LogDiffers "log_differs" LogCorruption Data "forked log"
        "The node's log is sound, but has other committed entries than its peers'. It may be the only copy of accepted writes."
        "Keep every data directory and replace nothing. Start the voters that are down, so that a majority can agree."
        CRITICAL | STOPS | HAS_STEPS,
        explains [SLOWNESS, DISK, &[StateDiffers, ThreadStuck]];
    DiskFull "disk_full" ResourceExhaustion Disk "disk full"
        "The node has no disk space or quota left for new tasks. Its data is sound."
        "Free space on the file system of the data directory of NODE. No restart is needed."
        CRITICAL | STOPS | HAS_STEPS | UNSETTLES | JOINED | OUTLASTS_PROCESS,
        explains [SLOWNESS, DISK, &[ThreadStuck, StaleLeader, DiskLow]];
    DiskFailing "disk_failing" ResourceExhaustion Disk "disk not writable"
        "The node's data directory is read-only, or returns errors."
        "Make the data directory of NODE writable again: check its mount, its permissions and dmesg."
        CRITICAL | STOPS | HAS_STEPS | UNSETTLES | BLOCKS_ELECTION | SHOWN_JOINED,
        explains [SLOWNESS, DATABASE, &[DiskStalled, SlowDisk, ThreadStuck, StaleLeader]];
    Cpu "cpu" ResourceExhaustion Process "CPU starvation"
        "The node is ready to run, but its host gives it too little CPU."
        "Give NODE more CPU: raise its quota, or move other work off its host."
        STOPS | HAS_STEPS | UNSETTLES | SHOWN_JOINED | SURVIVES_RESTART,
        explains [SLOWNESS, NETWORK, &[Hung, DiskStalled, ThreadStuck, SlowDisk, SlowLink, ClockOffset]];
    Descriptors "descriptors" ResourceExhaustion Process "out of file descriptors"
        "The process is close to its limit of open files."
        "Raise the limit of open files of NODE (LimitNOFILE, ulimit -n), and restart it while the other nodes are healthy."
        STOPS | HAS_STEPS | SHOWN_JOINED,
        explains [SLOWNESS, NETWORK, DATABASE, &[DiskStalled, SlowDisk, Connections, ThreadStuck]];
    Connections "connections" ResourceExhaustion Process "connection limit"
        "The node has as many connections as `max_concurrent_connections` or its limit of open files allows, and turns new clients away."
        "Stop the clients that hold connections to NODE, or raise the limit that the evidence names."
        STOPS | HAS_STEPS | JOINED,
        explains [SLOWNESS, NETWORK, &[Hung, BadReport]];
    Hung "hung" Deadlock Process "process not responding"
        "The process runs and accepts connections, but does not answer."
        "Check the host and the disk of NODE, then restart its process."
        STOPS | HAS_STEPS | SHOWN_JOINED | VAGUE,
        explains [SLOWNESS, NETWORK, &[BadReport]];
    DiskStalled "disk_stalled" Deadlock Disk "log write stalled"
        "A write of the node's log does not return."
        "Check the disk of NODE (dmesg, iostat). Restart it only if the other nodes are a majority."
        STOPS | HAS_STEPS | UNSETTLES | BLOCKS_ELECTION | SHOWN_JOINED,
        explains [SLOWNESS, DATABASE, &[SlowDisk, ThreadStuck]];
    ThreadStuck "thread_stuck" Deadlock Process "deadlock"
        "A thread of this node makes no progress while there is work."
        "Check the host and the disk of NODE, then restart its process."
        STOPS | HAS_STEPS | UNSETTLES | SHOWN_JOINED,
        explains [SLOWNESS, &[StaleLeader]];
    StaleLeader "stale_leader" SplitBrain Cluster "stale leader"
        "A leader without a majority has not stepped down."
        "Stop NODE, and keep its data directory."
        CRITICAL | STOPS | HAS_STEPS | UNSETTLES,
        explains [SLOWNESS, NETWORK, &[StateDiffers]];
    Memory "memory" ResourceExhaustion Process "out of memory"
        "The node is at its memory limit. Above `max_memory_mb`, a leader refuses new tasks."
        "Raise max_memory_mb of NODE and send it SIGHUP, or give its host more memory."
        STOPS | HAS_STEPS | UNSETTLES | SHOWN_JOINED,
        explains [SLOWNESS];
    TaskLimit "task_limit" ResourceExhaustion Work "task limit"
        "The cluster holds as many tasks as its settings allow."
        "Read the log of NODE."
        STOPS | HAS_STEPS;
    AddressMismatch "address_mismatch" NetworkPartition Network "address mismatch"
        "Another node, or another program, answers at the node's address."
        "Make the address of NODE lead to its own host again: correct DNS or /etc/hosts, or give the host its old IP address. Then check that the node runs there, with its own config and certificate."
        STOPS | UNSETTLES | BLOCKS_ELECTION | JOINED,
        explains [SLOWNESS, NETWORK, &[Certificate, BadReport, Unguarded]];
    AuthorityOutdated "authority_outdated" BadReport Credentials "outdated authority file"
        "The monitor, a recovery daemon or this command trusts an authority that has signed none of the nodes' certificates."
        "On the machine that reports this, replace the file that the evidence names with the cluster's current authority: on a site, client/nodes-ca.pem in the site's folder, otherwise the nodes' ca_path. If the authority was not replaced, check that the addresses and the nodes' certificates are this cluster's."
        STOPS | BLOCKS_ELECTION | JOINED,
        explains [SLOWNESS, NETWORK, &[Certificate, BadReport, Unguarded]];
    Certificate "certificate" BadReport Credentials "invalid certificate"
        "The node runs, but its TLS certificate has expired or is not trusted, so nothing can connect to it."
        "Renew the certificate of NODE, or correct what the evidence names. If the expiry in the evidence is still to come, correct the clock of the host that reports it instead. A node loads the new files without a restart. If holdfast site issued it, apply the site instead."
        STOPS | BLOCKS_ELECTION | JOINED,
        explains [SLOWNESS, NETWORK, &[BadReport, Unguarded]];
    SecretDiffers "secret_differs" NetworkPartition Credentials "cluster secret differs"
        "The node runs, but has another secret than its peers, so they refuse each other."
        "Give NODE the same cluster secret as the other nodes (cluster_secret_file, or else the JWT secret), and restart it."
        STOPS | BLOCKS_ELECTION | JOINED,
        explains [SLOWNESS, NETWORK, &[AccessDiffers, TokenRefused, Unguarded]];
    Names "name_resolution" NetworkPartition Network "name not resolved"
        "The node's host name does not resolve, so no new connection to it can be opened."
        "Repair DNS, or /etc/hosts, for the host name of NODE. Open connections keep working until they break."
        STOPS | BLOCKS_ELECTION | JOINED,
        explains [SLOWNESS, NETWORK, &[Unguarded]];
    FaultyLink "faulty_link" NetworkPartition Network "faulty link"
        "The node's link loses some packets: at random, now and then, or the large ones."
        "Check the network link of NODE for packet loss and a wrong MTU (ping -M do -s 1472). A restart does not help."
        STOPS | HAS_STEPS | UNSETTLES | BLOCKS_ELECTION | JOINED | SURVIVES_RESTART,
        explains [SLOWNESS, &[Partition, SlowLink, Unreachable, ClientPath, ClockOffset, Unguarded]];
    Partition "partition" NetworkPartition Network "network partition"
        "Nodes that run do not hear each other. A side without a majority takes no writes."
        "Repair the network between the hosts that the evidence names. Restart nothing: the nodes catch up by themselves."
        STOPS | HAS_STEPS | UNSETTLES | BLOCKS_ELECTION | JOINED | VAGUE | SURVIVES_RESTART,
        explains [SLOWNESS, &[SlowLink, Unreachable, ClientPath, ClockOffset, Unguarded]];
    StateDiffers "state_differs" StateDivergence Data "state divergence"
        "Equal logs made different states: the node in the minority is wrong."
        "Keep every data directory and replace nothing. Start the voters that are down, so that a majority can agree."
        CRITICAL | STOPS | HAS_STEPS,
        explains [DATABASE, &[Unknown]];
    DatabaseDamaged "database_damaged" DatabaseCorruption Data "database corruption"
        "The node's database is damaged, or differs from its memory. The node keeps serving."
        "Read the log of NODE."
        HAS_STEPS,
        explains [&[OperationOverdue, Lagging]];
    HistoryLost "history_lost" DatabaseDegraded Data "history lost"
        "The node lacks finished tasks that no member has."
        "Import the missing tasks into NODE from its quarantine or a backup, or accept the loss: see `holdfast node --help`."
        CRITICAL;
    HistoryBlocked "history_blocked" DatabaseDegraded Data "history copy blocked"
        "The node lacks finished tasks, and can't continue to copy them."
        "Read the log of NODE for why the copy fails. Keep every data directory, and rebuild no database."
        CRITICAL,
        explains [&[OperationOverdue]];
    DatabaseUnavailable "database_unavailable" DatabaseDegraded Data "database unavailable"
        "The node can't write its database, in which no damage was found. The node keeps serving."
        "Fix what the evidence names, such as memory, permissions or a lock, and keep the database file. If NODE does not catch up then, restart it."
        NONE;
    DatabaseUnchecked "database_unchecked" DatabaseDegraded Data "database check could not run"
        "A node of an earlier release calls its database unhealthy because a check ran out of memory."
        "Upgrade NODE. Do not rebuild its database: no damage was found, and its release would discard the history."
        NONE;
    SlowDisks "slow_disks" TermDivergence Disk "slow disks"
        "A majority of the voters needs longer to sync the log than an election may take."
        "Find what slows the disks of NODE: shared storage, or a limit on IOPS. A restart does not help."
        STOPS | HAS_STEPS | UNSETTLES | BLOCKS_ELECTION,
        explains [SLOWNESS, &[SlowDisk]];
    SlowNetwork "slow_network" TermDivergence Network "slow network"
        "Round trips to a majority of the voters take longer than an election may."
        "Fix the slow network, or raise election_timeout_min and election_timeout_max on every node."
        STOPS | HAS_STEPS | UNSETTLES | BLOCKS_ELECTION,
        explains [SLOWNESS, &[SlowLink, ClientPath]];
    SlowDisk "slow_disk" SlowFollower Disk "slow disk"
        "The node takes long to sync its log."
        "Find what keeps the disk of NODE busy, or give it a faster one. A restart does not help."
        STOPS | HAS_STEPS | UNSETTLES | SHOWN_JOINED | SURVIVES_RESTART,
        explains [SLOWNESS];
    SlowLink "slow_link" SlowFollower Network "slow link"
        "Round trips to the node take long."
        "Check the network path to NODE. A restart does not help."
        STOPS | HAS_STEPS | UNSETTLES | SHOWN_JOINED | SURVIVES_RESTART,
        explains [SLOWNESS, &[Unreachable, ClientPath, ClockOffset, Unguarded]];
    Unreachable "unreachable" NetworkPartition Network "host unreachable"
        "Nothing answers at the node's address, and no peer hears it. Its host is down, or its network."
        "Check that the host of NODE is running, then its network. A ping from another node's host tells the two apart."
        STOPS | HAS_STEPS | BLOCKS_ELECTION | JOINED | VAGUE,
        explains [SLOWNESS, &[ClientPath, ClockOffset, Unguarded]];
    ClientPath "client_path" NetworkPartition Network "unreachable for clients"
        "The node works with its peers, but a client beside the monitor can't get through to it."
        "Check the firewall and the network between the clients and NODE. The node works with its peers."
        STOPS | JOINED;
    RepeatedElections "repeated_elections" TermDivergence Cluster "unstable elections"
        "Leaders change too often, a node keeps campaigning, or the timers don't fit the network."
        "Find out why NODE keeps dropping out: its link, its disk, or pauses of its host."
        STOPS | HAS_STEPS | BLOCKS_ELECTION | VAGUE,
        explains [&[Lagging, Unknown]];
    NoLeader "no_leader" TermDivergence Cluster "no leader"
        "Enough voters for a leader are up, and they elect none."
        "Start every node that is down: an unfinished change of the members needs the old ones too. If all are up, run `coordinator --config node.json --check-peers` on each node's host."
        CRITICAL | STOPS | HAS_STEPS | VAGUE;
    Lagging "lagging" SlowFollower Process "slow follower"
        "A voter stays behind though its link is up."
        "Check the disk, the CPU and the bandwidth of NODE."
        HAS_STEPS | SHOWN_JOINED,
        explains [&[Unknown]];
    OperationOverdue "operation_overdue" Deadlock Process "operation overdue"
        "One operation makes no progress, while the node keeps working."
        "Read the log of NODE."
        HAS_STEPS;
    DiskLow "disk_low" ResourceExhaustion Disk "disk nearly full"
        "The node will refuse tasks if its disk keeps filling."
        "Free space on the file system of the data directory of NODE. No restart is needed."
        HAS_STEPS | JOINED | OUTLASTS_PROCESS;
    LogGrowth "log_growth" ResourceExhaustion Work "log growth"
        "The log grows though nothing is submitted."
        "Read the log of NODE."
        HAS_STEPS;
    AuthenticationOff "authentication_off" BadReport Credentials "authentication off"
        "Other members require a token and this node does not. Anyone can read tasks there, and run commands while it leads."
        "Give NODE the enable_auth, token secret and auth_users of the other members, and restart it. Until then, anyone who reaches it can read all tasks, and run commands on the workers while it leads."
        CRITICAL | JOINED;
    AccessDiffers "access_differs" BadReport Credentials "access differs"
        "The members have different users, roles, token secrets or demands for certificates, so one admits whom another refuses."
        "Compare the key that the evidence names in the configs of NODE and the other members. Make it the same everywhere, and restart the nodes that you changed, one at a time."
        CRITICAL | JOINED,
        explains [&[TokenRefused]];
    TokenRefused "token_refused" BadReport Credentials "token refused"
        "The nodes refuse the token of the monitor, a recovery daemon or this command."
        "Create a new token on a node's host with `holdfast token --config node.json --role viewer` (operator for a recovery daemon) and write it to the file that --token-file or token_file names. No restart is needed. If holdfast site issued it, apply the site instead."
        JOINED;
    TokenExpiring "token_expiring" BadReport Credentials "token expires soon"
        "The token of the monitor or of a recovery daemon expires within two weeks."
        "Create a new token on a node's host with `holdfast token --config node.json --role viewer` (operator for a recovery daemon) and write it to the token file. No restart is needed. If holdfast site issued it, apply the site instead."
        NONE;
    BadReport "bad_report" BadReport Watcher "bad report"
        "The node answers with something that is not its report."
        "Check that the address has the right scheme (http or https), that no proxy or other program answers on the port, and that the versions match."
        SHOWN_JOINED;
    NoMetrics "no_metrics" BadReport Watcher "no metrics"
        "The node serves tasks, but another process has its metrics port."
        "Set prometheus_port of NODE to a free port, and restart it."
        NONE;
    LimitsDiffer "limits_differ" BadReport Watcher "limits differ"
        "A recovery daemon judges by other `limits` than the monitor."
        "Give the monitor and the recovery daemons the same `limits`."
        NONE;
    Cloned "cloned" BadReport Data "duplicate process"
        "A second process calls with this node's identity, from a copy of its machine or data directory. The peers refuse it."
        "Stop the second process of NODE, and keep it from starting again."
        NONE;
    SettingsDiffer "settings_differ" BadReport Watcher "settings differ"
        "The members differ in timers, retention or the removal of dead nodes."
        "Give the keys that the evidence names the same values in every node's config. Then restart the nodes that you changed, one at a time."
        JOINED;
    RestartAtRisk "restart_at_risk" BadReport Watcher "restart at risk"
        "Recovery daemons would restart other voters, but not this one."
        "Run a recovery daemon on the node's host, with `auto_restart` on."
        JOINED | OUTLASTS_PROCESS;
    AlertingAtRisk "alerting_at_risk" BadReport Watcher "alerting at risk"
        "Prometheus scrapes other voters, but not this one."
        "Add the node to the targets of Prometheus."
        JOINED | OUTLASTS_PROCESS;
    RestoreAtRisk "restore_at_risk" BadReport Watcher "restore at risk"
        "The last backup that was stored and verified is more than 26 hours old."
        "Take a backup with `coordinator backup --out backup-$(date -I).tar` on any machine, and check the daily job; with the package, run `journalctl -u holdfast-backup` on the host that takes the backups. If you want no daily backup, add backup to `left_out` in every node's config."
        NONE;
    Expiring "expiring" BadReport Watcher "credential expires soon"
        "A certificate, an authority or a token that is in use expires within two weeks."
        "Renew what the evidence names."
        NONE;
    Condition "condition" BadReport Watcher "reported problem"
        "A program keeps waiting for, retrying or refusing something, and no other incident explains it."
        "Fix what the evidence names."
        NONE;
    ClockOffset "clock_offset" ClockOffset Cluster "clock offset"
        "The wall clocks of nodes differ. Elections and leases don't depend on them, but tokens, certificates and logs do."
        "Synchronise the time on every host (chrony, systemd-timesyncd)."
        NONE;
    NoWorkers "no_workers" UnplaceableTasks Work "workers lost"
        "Tasks are accepted, but no worker fetches them."
        "Read the log of NODE."
        CRITICAL,
        explains [&[UnplaceableTasks, WorkStalled, LongQueue]];
    BadWorker "bad_worker" WorkerHeld Work "bad worker"
        "A worker fails, or does not finish, the kind of task that its peers pass."
        "Read the output of the worker's failed tasks, and repair its host or stop it."
        NONE;
    WorkerHeld "worker_held" WorkerHeld Work "worker held"
        "A worker could not run tasks that other workers then ran."
        "Repair the worker's host. It gets one task every 10 seconds, and is released by the first that it can run."
        NONE;
    UnplaceableTasks "unplaceable_tasks" UnplaceableTasks Work "unplaceable tasks"
        "Tasks ask for a label, a resource or a type that no running worker has."
        "Read the log of NODE."
        NONE;
    WorkStalled "work_stalled" UnplaceableTasks Work "no task finishes"
        "Tasks wait for workers that are busy and finish nothing. Their jobs are long, or hang."
        "If the running tasks hang, fix what they wait for, or cancel them."
        NONE;
    LongQueue "long_queue" UnplaceableTasks Work "long queue"
        "The workers finish tasks, but others wait long for their turn."
        "If that is too long, add workers, cancel runs, or submit urgent work with a higher priority."
        NONE;
    ForgottenVoter "forgotten_voter" ForgottenVoter Cluster "forgotten voter"
        "The node was taken out of every config, but still counts toward the quorum."
        "Read the log of NODE."
        OUTLASTS_PROCESS;
    RecoveryDown "recovery_down" RecoveryDown Watcher "nothing repairs this cluster"
        "No recovery daemon is running, so every failure waits for an operator."
        "Start the recovery daemon on each node's host: `sudo systemctl start holdfast-recovery` with the package, or the same `holdfast up` again for a local stack. If it is running, check its log and its token."
        NONE;
    Unguarded "unguarded" RecoveryDown Watcher "no recovery daemon"
        "The recovery daemon of the node's host is silent, so nothing would restart the node."
        "Start or restart the recovery daemon on the host of NODE; with the package, `sudo systemctl restart holdfast-recovery`. If that does not help, check its log and its token."
        JOINED | OUTLASTS_PROCESS;
    Unknown "unknown" ServiceOutage Cluster "cause unknown"
        "The cause is not known; the evidence has what was seen."
        "Read the log of NODE."
        STOPS | VAGUE;
}

const _: () = {
    let mut at = 0;
    while at < Cause::ALL.len() {
        let mut lists = Cause::ALL[at].row().symptoms;
        while let [list, other_lists @ ..] = lists {
            let mut symptoms = *list;
            while let [symptom, others @ ..] = symptoms {
                assert!(*symptom as usize > at, "a cause must stand above the causes that it explains");
                symptoms = others;
            }
            lists = other_lists;
        }
        at += 1;
    }
};

impl Cause {
    /// The name on the wire and in labels.
    pub const fn as_str(self) -> &'static str {
        self.row().name
    }

    /// The family that it belongs to.
    pub const fn kind(self) -> FaultKind {
        self.row().kind
    }

    /// Where the fault is.
    pub const fn place(self) -> Place {
        self.row().place
    }

    /// Its name for people.
    pub const fn title(self) -> &'static str {
        self.row().title
    }

    /// What it means, in a sentence.
    pub const fn meaning(self) -> &'static str {
        self.row().meaning
    }

    /// What an operator should do where no command of ours helps. `NODE` stands for the nodes concerned.
    /// A sentence with a command says on which host it belongs.
    pub const fn instruction(self) -> &'static str {
        self.row().instruction
    }

    /// Whether the table gives it this property.
    pub const fn is(self, property: Property) -> bool {
        self.row().properties & property == property
    }

    /// Whether `symptom` may follow from this cause on the same node.
    pub fn explains(self, symptom: Cause) -> bool {
        let is_below =
            symptom as usize > self as usize && (self == NotMember || !symptom.is(OUTLASTS_PROCESS));
        self.row()
            .symptoms
            .iter()
            .any(|list| if *list == ALL_BELOW { is_below } else { list.contains(&symptom) })
    }

    /// The cause of that name.
    pub fn parse(name: &str) -> Option<Cause> {
        Cause::ALL.iter().copied().find(|cause| cause.as_str() == name)
    }
}
