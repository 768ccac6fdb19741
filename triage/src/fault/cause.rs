//! PURE. The table of causes. A [`FaultKind`] is a group of causes, and is what policies and alerts name.
//!
//! Cause A *explains* cause B if B may follow from A on the same node, as a slow disk follows from a failing one.
//! A must come before B in the table; the compiler checks that. The order means nothing else.
//! A cause with [`Property::HasSteps`] gets the steps of its kind, unless the daemon's `repair_steps.rs` lists an exception.

use crate::fault::finding::FaultKind;
use Cause::*;
use serde::{Deserialize, Serialize};

/// The part of the system that a fault is in.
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
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Property {
    /// It can keep the cluster from accepting tasks.
    Stops,
    /// A recovery daemon has steps for it.
    HasSteps,
    /// It explains why the cluster elects again and again.
    Unsettles,
    /// It explains why the cluster elects nobody.
    BlocksElection,
    /// If several nodes have it, people see one incident. A daemon still repairs each node separately.
    ShownJoined,
    /// If several nodes have it, both people and daemons see one incident. This implies `ShownJoined`.
    Joined,
    /// It remains when the node's process ends, so a crash or a stop does not explain it.
    OutlastsProcess,
    /// It may turn out to be another cause, even one with another [`Place`].
    Vague,
    /// It is critical even while tasks are accepted.
    Critical,
    /// It lies outside the process, and takes some time to be detected. So a restart only hides it for a while.
    SurvivesRestart,
    /// It is about workers, tasks or clients, or delays every write. While its incident is above `Info`, the headline says
    /// that runs are affected.
    AffectsRuns,
}

const SLOWNESS: &[Cause] = &[RepeatedElections, Lagging, OperationOverdue, Unknown];
const DATABASE: &[Cause] = &[DatabaseDamaged, DatabaseUnavailable];
const DISK: &[Cause] = &[DiskFailing, DiskStalled, SlowDisk, DatabaseDamaged, DatabaseUnavailable];
const NETWORK: &[Cause] = &[FaultyLink, Partition, Unreachable, ClientPath];
/// Stands for every cause further down the table.
const ALL_BELOW: &[Cause] = &[];

macro_rules! causes {
    ($($cause:ident {
        name: $name:literal,
        kind: $kind:ident,
        place: $place:ident,
        title: $title:literal,
        headline: $headline:literal,
        meaning: $meaning:literal,
        instruction: $instruction:literal,
        properties: [$($property:ident),*],
        explains: [$($symptoms:expr),*],
    })*) => {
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
                        headline: $headline,
                        meaning: $meaning,
                        instruction: $instruction,
                        properties: &[$(Property::$property),*],
                        symptoms: &[$($symptoms),*],
                    },)*
                }
            }
        }
    };
}

/// One cause's entry in the table. The methods of [`Cause`] describe the fields.
struct Row {
    name: &'static str,
    kind: FaultKind,
    place: Place,
    title: &'static str,
    /// A sentence about `NODE`. `[is|are]` gives the words for one node and for several.
    headline: &'static str,
    meaning: &'static str,
    instruction: &'static str,
    properties: &'static [Property],
    /// What may follow from the cause on the same node.
    symptoms: &'static [&'static [Cause]],
}

causes! {
    ClusterReplaced {
        name: "cluster_replaced",
        kind: SplitBrain,
        place: Cluster,
        title: "cluster replaced",
        headline: "The nodes have lost the cluster's data, and have started a new cluster",
        meaning: "These nodes belonged to another cluster, whose data they no longer have.",
        instruction: "Delete nothing. On each node's host, check whether the old data directory was only moved or unmounted. If so, stop the nodes, put it back and start them; if not, stop them and restore a backup (see `coordinator restore --help`). Either way, you must submit again what the new cluster has accepted. Only if you meant to start a new cluster: on the host of each recovery daemon, run `holdfast repair ack ID` with the id that `holdfast repair status` shows. Then stop the monitor, delete cluster.json from its output directory, and start it.",
        properties: [Critical, Stops, HasSteps, BlocksElection],
        explains: [SLOWNESS, NETWORK, &[StrayCluster, TwoClusters, StaleLeader, StateDiffers]],
    }
    NotMember {
        name: "not_member",
        kind: NotMember,
        place: Cluster,
        title: "not a member",
        headline: "NODE [is|are] watched, but [is not a member|are not members] of the cluster",
        meaning: "The node is watched, but the cluster does not list it.",
        instruction: "If NODE has left the cluster for good, delete it from `nodes` in the configs of the monitor and of each recovery daemon.",
        properties: [Stops, HasSteps],
        explains: [ALL_BELOW],
    }
    StrayCluster {
        name: "stray_cluster",
        kind: SplitBrain,
        place: Cluster,
        title: "stray cluster",
        headline: "NODE [has|have] left the cluster, and started an empty one",
        meaning: "A member created an empty cluster of its own beside the real one.",
        instruction: "Restart nothing, and keep every data directory. Find the cluster that has your tasks, and stop the nodes of the other one.",
        properties: [Critical, Stops, HasSteps],
        explains: [SLOWNESS, NETWORK, &[TwoClusters, StaleLeader, StateDiffers]],
    }
    TwoClusters {
        name: "two_clusters",
        kind: SplitBrain,
        place: Cluster,
        title: "split brain",
        headline: "The nodes run as separate clusters, and each may hold tasks",
        meaning: "The nodes belong to different clusters, each of which may hold tasks.",
        instruction: "Restart nothing, and keep every data directory. Find the cluster that has your tasks, and stop the nodes of the other one.",
        properties: [Critical, Stops, HasSteps, BlocksElection],
        explains: [SLOWNESS, NETWORK, &[StaleLeader, StateDiffers]],
    }
    TwoLeaders {
        name: "two_leaders",
        kind: SplitBrain,
        place: Cluster,
        title: "split brain",
        headline: "Two processes have acted as the leader at the same time, so their data may differ",
        meaning: "Two nodes led one term, or two processes run on copies of one data directory.",
        instruction: "Restart nothing, and keep every data directory. On the hosts that the evidence names, check whether a node was started from a copy of a machine or of a data directory. If so, stop the copy. If not, stop submitting tasks, copy every data directory, and report a bug.",
        properties: [Critical, Stops, HasSteps, BlocksElection, Unsettles],
        explains: [SLOWNESS, NETWORK, &[StaleLeader, StateDiffers, Cloned]],
    }
    CannotStart {
        name: "cannot_start",
        kind: ProcessCrash,
        place: Process,
        title: "blocked start",
        headline: "NODE can't start",
        meaning: "The node was started, but waits for something that it needs, or has ended for lack of it.",
        instruction: "Give NODE the file, volume or address that it waits for; the evidence names it.",
        properties: [Stops, BlocksElection, ShownJoined],
        explains: [ALL_BELOW],
    }
    CrashLoop {
        name: "crash_loop",
        kind: ProcessCrash,
        place: Process,
        title: "crash loop",
        headline: "NODE [fails|fail] again at every start",
        meaning: "The process ends again whenever it is started.",
        instruction: "Fix what the last error of NODE names, then start it.",
        properties: [Stops, HasSteps, Unsettles],
        explains: [ALL_BELOW],
    }
    Crashed {
        name: "crashed",
        kind: ProcessCrash,
        place: Process,
        title: "process crash",
        headline: "NODE [has|have] crashed",
        meaning: "The process is gone: its host refuses the connection and no other node hears it.",
        instruction: "Start NODE with its old data directory: on its host, start its container, run `sudo systemctl start holdfast-coordinator@node` with the package, or the same `holdfast up` again for a local stack. If the data is lost, start it empty: it rejoins.",
        properties: [Stops, HasSteps, ShownJoined],
        explains: [ALL_BELOW],
    }
    Stopped {
        name: "stopped",
        kind: ProcessCrash,
        place: Process,
        title: "shutdown",
        headline: "NODE [was|were] stopped on purpose",
        meaning: "The node was stopped on purpose.",
        instruction: "Start NODE, unless somebody is still working there.",
        properties: [Stops, HasSteps, ShownJoined],
        explains: [ALL_BELOW],
    }
    DataRemoved {
        name: "data_removed",
        kind: LogCorruption,
        place: Data,
        title: "data removed",
        headline: "The task data (Raft log) of NODE was deleted or moved while it was in use",
        meaning: "The node's log was deleted or moved while it ran, so it no longer counts as a copy.",
        instruction: "Read the log of NODE.",
        properties: [Critical, Stops, HasSteps, ShownJoined],
        explains: [SLOWNESS, DISK, &[StateDiffers, ThreadStuck]],
    }
    LogDamaged {
        name: "log_damaged",
        kind: LogCorruption,
        place: Data,
        title: "log corruption",
        headline: "The task data (Raft log) of NODE is damaged",
        meaning: "The node's log is damaged. It must not vote.",
        instruction: "Read the log of NODE.",
        properties: [Critical, Stops, HasSteps],
        explains: [SLOWNESS, DISK, &[StateDiffers, ThreadStuck]],
    }
    LogDiffers {
        name: "log_differs",
        kind: LogCorruption,
        place: Data,
        title: "forked log",
        headline: "NODE may hold accepted tasks that the other nodes lack",
        meaning: "The node's log is intact, but has other committed entries than its peers'. It may be the only copy of accepted writes.",
        instruction: "Keep every data directory and replace nothing. Start the voters that are down, so that a majority can agree.",
        properties: [Critical, Stops, HasSteps],
        explains: [SLOWNESS, DISK, &[StateDiffers, ThreadStuck]],
    }
    DiskFull {
        name: "disk_full",
        kind: ResourceExhaustion,
        place: Disk,
        title: "disk full",
        headline: "NODE [has|have] no space left (disk full)",
        meaning: "The node has no disk space or quota left for new tasks. Its data is intact.",
        instruction: "Free space on the disk that holds the data directory of NODE, but delete nothing inside that directory. No restart is needed.",
        properties: [Critical, Stops, HasSteps, Unsettles, Joined, OutlastsProcess],
        explains: [SLOWNESS, DISK, &[ThreadStuck, StaleLeader, DiskLow]],
    }
    DiskFailing {
        name: "disk_failing",
        kind: ResourceExhaustion,
        place: Disk,
        title: "disk not writable",
        headline: "NODE can't write to [its disk|their disks]",
        meaning: "The node's data directory is read-only, or returns errors.",
        instruction: "Make the data directory of NODE writable again: check its mount, its permissions and dmesg.",
        properties: [Critical, Stops, HasSteps, Unsettles, BlocksElection, ShownJoined],
        explains: [SLOWNESS, DATABASE, &[DiskStalled, SlowDisk, ThreadStuck, StaleLeader]],
    }
    Cpu {
        name: "cpu",
        kind: ResourceExhaustion,
        place: Process,
        title: "CPU starvation",
        headline: "NODE [gets|get] too little CPU time",
        meaning: "The node is ready to run, but its host gives it too little CPU.",
        instruction: "Give NODE more CPU: raise its quota, or move other work off its host.",
        properties: [Stops, HasSteps, Unsettles, ShownJoined, SurvivesRestart],
        explains: [SLOWNESS, NETWORK, &[Hung, DiskStalled, ThreadStuck, SlowDisk, SlowLink, ClockOffset]],
    }
    Descriptors {
        name: "descriptors",
        kind: ResourceExhaustion,
        place: Process,
        title: "out of file descriptors",
        headline: "NODE [is|are] running out of file descriptors",
        meaning: "The process is close to its limit of open files.",
        instruction: "Raise the limit of open files of NODE (LimitNOFILE, ulimit -n), and restart it while the other nodes are healthy.",
        properties: [Stops, HasSteps, ShownJoined],
        explains: [SLOWNESS, NETWORK, DATABASE, &[DiskStalled, SlowDisk, Connections, ThreadStuck]],
    }
    Connections {
        name: "connections",
        kind: ResourceExhaustion,
        place: Process,
        title: "connection limit",
        headline: "NODE [has|have] too many connections, and [turns|turn] new clients away",
        meaning: "The node has as many connections as `max_concurrent_connections` or its limit of open files allows, and turns new clients away.",
        instruction: "Stop the clients that hold connections to NODE, or raise the limit that the evidence names.",
        properties: [Stops, HasSteps, Joined],
        explains: [SLOWNESS, NETWORK, &[Hung, BadReport]],
    }
    Hung {
        name: "hung",
        kind: Deadlock,
        place: Process,
        title: "process not responding",
        headline: "NODE [is|are] running, but [does|do] not answer",
        meaning: "The process runs and accepts connections, but does not answer.",
        instruction: "Check the host and the disk of NODE, then restart its process.",
        properties: [Stops, HasSteps, ShownJoined, Vague],
        explains: [SLOWNESS, NETWORK, &[BadReport]],
    }
    DiskStalled {
        name: "disk_stalled",
        kind: Deadlock,
        place: Disk,
        title: "log write stalled",
        headline: "The [disk|disks] of NODE [has|have] stopped answering",
        meaning: "A write of the node's log does not return.",
        instruction: "On the host of NODE, look for disk errors with `sudo dmesg -T`. Restart the node only if the other nodes are a majority without it.",
        properties: [Stops, HasSteps, Unsettles, BlocksElection, ShownJoined],
        explains: [SLOWNESS, DATABASE, &[SlowDisk, ThreadStuck]],
    }
    ThreadStuck {
        name: "thread_stuck",
        kind: Deadlock,
        place: Process,
        title: "deadlock",
        headline: "NODE [is|are] deadlocked",
        meaning: "A thread of this node makes no progress while there is work.",
        instruction: "Check the host and the disk of NODE, then restart its process.",
        properties: [Stops, HasSteps, Unsettles, ShownJoined],
        explains: [SLOWNESS, &[StaleLeader]],
    }
    StaleLeader {
        name: "stale_leader",
        kind: SplitBrain,
        place: Cluster,
        title: "stale leader",
        headline: "NODE still [acts|act] as the leader, without a majority",
        meaning: "A leader without a majority has not stepped down.",
        instruction: "Stop NODE, and keep its data directory.",
        properties: [Critical, Stops, HasSteps, Unsettles],
        explains: [SLOWNESS, NETWORK, &[StateDiffers]],
    }
    Memory {
        name: "memory",
        kind: ResourceExhaustion,
        place: Process,
        title: "out of memory",
        headline: "NODE [is|are] running out of memory",
        meaning: "The node is at its memory limit. Above `max_memory_mb`, a leader refuses new tasks.",
        instruction: "Raise max_memory_mb of NODE and send it SIGHUP, or give its host more memory.",
        properties: [Stops, HasSteps, Unsettles, ShownJoined],
        explains: [SLOWNESS],
    }
    TaskLimit {
        name: "task_limit",
        kind: ResourceExhaustion,
        place: Work,
        title: "task limit",
        headline: "The cluster has reached its limit of tasks",
        meaning: "The cluster holds as many tasks as its settings allow.",
        instruction: "Read the log of NODE.",
        properties: [Stops, HasSteps, AffectsRuns],
        explains: [],
    }
    AddressMismatch {
        name: "address_mismatch",
        kind: NetworkPartition,
        place: Network,
        title: "address mismatch",
        headline: "Something else answers at the [address|addresses] of NODE",
        meaning: "Another node, or another program, answers at the node's address.",
        instruction: "Make the address of NODE lead to its own host again: correct DNS or /etc/hosts, or give the host its old IP address. Then check that the node runs there, with its own config and certificate.",
        properties: [Stops, Unsettles, BlocksElection, Joined],
        explains: [SLOWNESS, NETWORK, &[Certificate, BadReport, Unguarded]],
    }
    AuthorityOutdated {
        name: "authority_outdated",
        kind: BadReport,
        place: Credentials,
        title: "outdated authority file",
        headline: "This program does not trust the nodes' certificates, because another CA has signed them",
        meaning: "The monitor, a recovery daemon or this command trusts an authority that has signed none of the nodes' certificates.",
        instruction: "Get the current CA certificate from a node: it is the file that ca_path names in the node's config. On the machine that sent this message, copy it over the old CA file, which the evidence names. If you have not replaced the CA, check instead that the nodes' addresses are this cluster's.",
        properties: [Stops, BlocksElection, Joined],
        explains: [SLOWNESS, NETWORK, &[Certificate, BadReport, Unguarded]],
    }
    Certificate {
        name: "certificate",
        kind: BadReport,
        place: Credentials,
        title: "invalid certificate",
        headline: "The TLS [certificate|certificates] of NODE [has|have] expired or [is|are] not trusted",
        meaning: "The node runs, but its TLS certificate has expired or is not trusted, so nothing can connect to it.",
        instruction: "Renew the certificate of NODE: replace its file, or run holdfast site apply if you set the cluster up with that. Do not restart the nodes: they load a new certificate by themselves. If the certificate's dates are fine, check the clock of the machine that sent this message.",
        properties: [Stops, BlocksElection, Joined],
        explains: [SLOWNESS, NETWORK, &[BadReport, Unguarded]],
    }
    SecretDiffers {
        name: "secret_differs",
        kind: NetworkPartition,
        place: Credentials,
        title: "cluster secret differs",
        headline: "NODE [has|have] a different cluster secret than the other nodes",
        meaning: "The node runs, but has another secret than its peers, so they refuse each other.",
        instruction: "Give NODE the same cluster secret as the other nodes (cluster_secret_file, or else the JWT secret), and restart it.",
        properties: [Stops, BlocksElection, Joined],
        explains: [SLOWNESS, NETWORK, &[AccessDiffers, TokenRefused, Unguarded]],
    }
    Names {
        name: "name_resolution",
        kind: NetworkPartition,
        place: Network,
        title: "name not resolved",
        headline: "The host [name|names] of NODE can't be resolved",
        meaning: "The node's host name does not resolve, so no new connection to it can be opened.",
        instruction: "Repair DNS, or /etc/hosts, for the host name of NODE. Open connections keep working until they break.",
        properties: [Stops, BlocksElection, Joined],
        explains: [SLOWNESS, NETWORK, &[Unguarded]],
    }
    FaultyLink {
        name: "faulty_link",
        kind: NetworkPartition,
        place: Network,
        title: "faulty link",
        headline: "The network link of NODE loses packets",
        meaning: "The node's link loses some packets: at random, now and then, or the large ones.",
        instruction: "Check the network link of NODE for packet loss and a wrong MTU (ping -M do -s 1472). A restart does not help.",
        properties: [Stops, HasSteps, Unsettles, BlocksElection, Joined, SurvivesRestart],
        explains: [SLOWNESS, &[Partition, SlowLink, Unreachable, ClientPath, ClockOffset, Unguarded]],
    }
    Partition {
        name: "partition",
        kind: NetworkPartition,
        place: Network,
        title: "network partition",
        headline: "A network partition has cut off NODE",
        meaning: "Nodes that run do not hear each other. A side without a majority takes no writes.",
        instruction: "Repair the network between the hosts that the evidence names. Restart nothing: the nodes catch up by themselves.",
        properties: [Stops, HasSteps, Unsettles, BlocksElection, Joined, Vague, SurvivesRestart],
        explains: [SLOWNESS, &[SlowLink, Unreachable, ClientPath, ClockOffset, Unguarded]],
    }
    StateDiffers {
        name: "state_differs",
        kind: StateDivergence,
        place: Data,
        title: "state divergence",
        headline: "The data of NODE differs from the other nodes' data",
        meaning: "Equal logs made different states: the node in the minority is wrong.",
        instruction: "Keep every data directory and replace nothing. Start the voters that are down, so that a majority can agree.",
        properties: [Critical, Stops, HasSteps],
        explains: [DATABASE, &[Unknown]],
    }
    DatabaseDamaged {
        name: "database_damaged",
        kind: DatabaseCorruption,
        place: Data,
        title: "database corruption",
        headline: "The history database of NODE is damaged",
        meaning: "The node's database is damaged, or differs from its memory. The node keeps serving.",
        instruction: "Read the log of NODE.",
        properties: [HasSteps],
        explains: [&[OperationOverdue, Lagging]],
    }
    HistoryLost {
        name: "history_lost",
        kind: DatabaseDegraded,
        place: Data,
        title: "history lost",
        headline: "The results of some finished tasks are missing on NODE, and no other node has them",
        meaning: "The node lacks finished tasks that no member has.",
        instruction: "New tasks are not affected. Look for an older copy of the results: a backup, or the folder quarantine in the data directory of NODE, where repairs keep the files that they replace. To import one, see `holdfast node import-history --help`. If there is none, see `holdfast node accept-loss --help`, which ends this incident without those results.",
        properties: [Critical],
        explains: [],
    }
    HistoryBlocked {
        name: "history_blocked",
        kind: DatabaseDegraded,
        place: Data,
        title: "history copy blocked",
        headline: "NODE can't copy the results of finished tasks from the other nodes",
        meaning: "The node lacks finished tasks, and can't continue to copy them.",
        instruction: "Fix the error in the evidence, and NODE continues the copy by itself. Keep every data directory, and rebuild no database.",
        properties: [Critical],
        explains: [&[OperationOverdue]],
    }
    DatabaseUnavailable {
        name: "database_unavailable",
        kind: DatabaseDegraded,
        place: Data,
        title: "database unavailable",
        headline: "NODE can't write [its history database|their history databases]",
        meaning: "The node can't write its database, in which no damage was found. The node keeps serving.",
        instruction: "Fix what the evidence names, such as memory, permissions or a lock, and keep the database file. If NODE does not catch up then, restart it.",
        properties: [],
        explains: [],
    }
    DatabaseUnchecked {
        name: "database_unchecked",
        kind: DatabaseDegraded,
        place: Data,
        title: "database check could not run",
        headline: "NODE [runs|run] an old version that has too little memory to check [its database|their databases]",
        meaning: "A node of an earlier release calls its database unhealthy because a check ran out of memory.",
        instruction: "This can wait: upgrade NODE to the current release when it suits you. Do not rebuild its database: no damage was found, and the old version would discard the history.",
        properties: [],
        explains: [],
    }
    SlowDisks {
        name: "slow_disks",
        kind: TermDivergence,
        place: Disk,
        title: "slow disks",
        headline: "The disks of most nodes are so slow that the cluster can't keep a leader",
        meaning: "A majority of the voters needs longer to sync the log than an election may take.",
        instruction: "On the hosts of NODE, see what keeps the disks busy with `iostat -x 1`. Shared storage and a limit on IOPS are common causes. A restart does not help.",
        properties: [Stops, HasSteps, Unsettles, BlocksElection, AffectsRuns],
        explains: [SLOWNESS, &[SlowDisk]],
    }
    SlowNetwork {
        name: "slow_network",
        kind: TermDivergence,
        place: Network,
        title: "slow network",
        headline: "The network between the nodes is too slow to keep a leader",
        meaning: "Round trips to a majority of the voters take longer than an election may.",
        instruction: "Unless you can make the network faster, raise election_timeout_min and election_timeout_max on every node. To get values that fit, go to a node's host and run `coordinator --config node.json --check-peers` in the folder of its config (/etc/holdfast with the package).",
        properties: [Stops, HasSteps, Unsettles, BlocksElection, AffectsRuns],
        explains: [SLOWNESS, &[SlowLink, ClientPath]],
    }
    SlowDisk {
        name: "slow_disk",
        kind: SlowFollower,
        place: Disk,
        title: "slow disk",
        headline: "The [disk|disks] of NODE [is|are] slow",
        meaning: "The node takes long to sync its log.",
        instruction: "Find what keeps the disk of NODE busy, or give it a faster one. A restart does not help.",
        properties: [Stops, HasSteps, Unsettles, ShownJoined, SurvivesRestart],
        explains: [SLOWNESS],
    }
    SlowLink {
        name: "slow_link",
        kind: SlowFollower,
        place: Network,
        title: "slow link",
        headline: "The network link of NODE is slow",
        meaning: "Round trips to the node take long.",
        instruction: "Check the network path to NODE. A restart does not help.",
        properties: [Stops, HasSteps, Unsettles, ShownJoined, SurvivesRestart],
        explains: [SLOWNESS, &[Unreachable, ClientPath, ClockOffset, Unguarded]],
    }
    Unreachable {
        name: "unreachable",
        kind: NetworkPartition,
        place: Network,
        title: "host unreachable",
        headline: "The [host|hosts] of NODE can't be reached",
        meaning: "Nothing answers at the node's address, and no peer hears it. Its host is down, or its network.",
        instruction: "Check that the host of NODE is running. If it is, check its network and firewall.",
        properties: [Stops, HasSteps, BlocksElection, Joined, Vague],
        explains: [SLOWNESS, &[ClientPath, ClockOffset, Unguarded]],
    }
    ClientPath {
        name: "client_path",
        kind: NetworkPartition,
        place: Network,
        title: "unreachable for clients",
        headline: "Clients can't reach NODE",
        meaning: "The node works with its peers, but a client beside the monitor can't get through to it.",
        instruction: "Check the firewall and the network between the clients and NODE. The node works with its peers.",
        properties: [Stops, Joined],
        explains: [],
    }
    RepeatedElections {
        name: "repeated_elections",
        kind: TermDivergence,
        place: Cluster,
        title: "unstable elections",
        headline: "The cluster keeps electing a new leader",
        meaning: "Leaders change too often, a node keeps campaigning, or the timers don't fit the network.",
        instruction: "Find out whether the link or the disk of NODE stalls: on its host, run `coordinator --config node.json --check-peers` in the folder of its config (/etc/holdfast with the package). Repair what it finds slow, or set the election timeouts that it suggests on every node.",
        properties: [Stops, HasSteps, BlocksElection, Vague],
        explains: [&[Lagging, Unknown]],
    }
    NoLeader {
        name: "no_leader",
        kind: TermDivergence,
        place: Cluster,
        title: "no leader",
        headline: "The cluster has no leader, although a majority of the nodes is up",
        meaning: "Enough voters for a leader are up, and they elect none.",
        instruction: "Check that the nodes can reach each other: on each node's host, run `coordinator --config node.json --check-peers` in the folder of its config (/etc/holdfast with the package). Have you just changed the members? Start every node that is down, the old members too.",
        properties: [Critical, Stops, HasSteps, Vague],
        explains: [],
    }
    Lagging {
        name: "lagging",
        kind: SlowFollower,
        place: Process,
        title: "slow follower",
        headline: "NODE [stays|stay] behind the leader",
        meaning: "A voter stays behind though its link is up.",
        instruction: "Check the disk, the CPU and the bandwidth of NODE.",
        properties: [HasSteps, ShownJoined],
        explains: [&[Unknown]],
    }
    OperationOverdue {
        name: "operation_overdue",
        kind: Deadlock,
        place: Process,
        title: "operation overdue",
        headline: "An operation on NODE, such as a backup or a repair, makes no progress",
        meaning: "One operation makes no progress, while the node keeps working.",
        instruction: "Read the log of NODE.",
        properties: [HasSteps],
        explains: [],
    }
    DiskLow {
        name: "disk_low",
        kind: ResourceExhaustion,
        place: Disk,
        title: "disk nearly full",
        headline: "The [disk|disks] of NODE [is|are] nearly full",
        meaning: "The node will refuse tasks if its disk keeps filling.",
        instruction: "Free space on the disk that holds the data directory of NODE, but delete nothing inside that directory. No restart is needed.",
        properties: [HasSteps, Joined, OutlastsProcess],
        explains: [],
    }
    LogGrowth {
        name: "log_growth",
        kind: ResourceExhaustion,
        place: Work,
        title: "log growth",
        headline: "The cluster keeps writing data although no task is submitted",
        meaning: "The log grows though nothing is submitted.",
        instruction: "Read the log of NODE.",
        properties: [HasSteps],
        explains: [],
    }
    AuthenticationOff {
        name: "authentication_off",
        kind: BadReport,
        place: Credentials,
        title: "authentication off",
        headline: "NODE [lets|let] anyone in without a token",
        meaning: "Other members require a token and this node does not. Anyone can read tasks there, and run commands while it leads.",
        instruction: "Give NODE the enable_auth, token secret and auth_users of the other nodes, and restart it.",
        properties: [Critical, Joined],
        explains: [],
    }
    AccessDiffers {
        name: "access_differs",
        kind: BadReport,
        place: Credentials,
        title: "access differs",
        headline: "The users or access settings of NODE differ from those of the other nodes",
        meaning: "The members have different users, roles, token secrets or demands for certificates, so one admits whom another refuses.",
        instruction: "Compare the setting that the evidence names in the configs of NODE and the other members. Make it the same everywhere, and restart the nodes that you changed, one at a time.",
        properties: [Critical, Joined],
        explains: [&[TokenRefused]],
    }
    TokenRefused {
        name: "token_refused",
        kind: BadReport,
        place: Credentials,
        title: "token refused",
        headline: "The nodes refuse the token of the monitor, of a recovery daemon or of this command",
        meaning: "The nodes refuse the token of the monitor, a recovery daemon or this command.",
        instruction: "On a node's host, in the folder of its config (/etc/holdfast with the package), run `holdfast token --config node.json --role viewer`; a recovery daemon needs the role operator. Write the new token to the file that --token-file or token_file names. No restart is needed. If you set the cluster up with holdfast site, apply the site again instead.",
        properties: [Joined],
        explains: [],
    }
    TokenExpiring {
        name: "token_expiring",
        kind: BadReport,
        place: Credentials,
        title: "token expires soon",
        headline: "The token of the monitor or of a recovery daemon expires soon",
        meaning: "The token of the monitor or of a recovery daemon expires within two weeks.",
        instruction: "On a node's host, in the folder of its config (/etc/holdfast with the package), run `holdfast token --config node.json --role viewer`; a recovery daemon needs the role operator. Write the new token to the token file. No restart is needed. If you set the cluster up with holdfast site, apply the site again instead.",
        properties: [],
        explains: [],
    }
    BadReport {
        name: "bad_report",
        kind: BadReport,
        place: Watcher,
        title: "bad report",
        headline: "The [address|addresses] of NODE [gives|give] an answer that can't be read",
        meaning: "The node answers with something that is not its report.",
        instruction: "Check that the address has the right scheme (http or https), that no proxy or other program answers on the port, and that the versions match.",
        properties: [ShownJoined],
        explains: [],
    }
    NoMetrics {
        name: "no_metrics",
        kind: BadReport,
        place: Watcher,
        title: "no metrics",
        headline: "NODE [serves|serve] no metrics, because the metrics port is taken",
        meaning: "The node serves tasks, but another process has its metrics port.",
        instruction: "Set prometheus_port of NODE to a free port, and restart it.",
        properties: [],
        explains: [],
    }
    LimitsDiffer {
        name: "limits_differ",
        kind: BadReport,
        place: Watcher,
        title: "limits differ",
        headline: "A recovery daemon uses other alert limits than the monitor",
        meaning: "A recovery daemon judges by other `limits` than the monitor.",
        instruction: "Give the monitor and the recovery daemons the same `limits`.",
        properties: [],
        explains: [],
    }
    Cloned {
        name: "cloned",
        kind: BadReport,
        place: Data,
        title: "duplicate process",
        headline: "A second process is running as NODE",
        meaning: "A second process calls with this node's identity, from a copy of its machine or data directory. The peers refuse it.",
        instruction: "Stop the copy of NODE on the host that the evidence names, and keep it from starting again. Do not restart the real node before that.",
        properties: [],
        explains: [],
    }
    SettingsDiffer {
        name: "settings_differ",
        kind: BadReport,
        place: Watcher,
        title: "settings differ",
        headline: "The config of NODE differs from the other nodes' configs",
        meaning: "The members differ in timers, retention or the removal of dead nodes.",
        instruction: "Give the keys that the evidence names the same values in every node's config. Then restart the nodes that you changed, one at a time.",
        properties: [Joined],
        explains: [],
    }
    // Its kind is not `process_crash`, which means that a process is gone now, and has the daemon start it.
    KeepsCrashing {
        name: "keeps_crashing",
        kind: BadReport,
        place: Process,
        title: "repeated crashes",
        headline: "NODE [keeps|keep] crashing",
        meaning: "The node comes back after each crash, but has crashed at least four times within 30 minutes, alone or in turn with other nodes.",
        instruction: "On the host of NODE, read the last errors that it printed before each crash. If there are none, read the kernel's log on that host with `sudo dmesg -T`.",
        properties: [ShownJoined, OutlastsProcess],
        explains: [],
    }
    // Its kind is not `log_corruption`, which has the daemon rebuild the node.
    StartedEmpty {
        name: "started_empty",
        kind: BadReport,
        place: Disk,
        title: "empty data directory",
        headline: "NODE started with an empty data directory, though [it|they] had data before",
        meaning: "A member came back without its data, and gets a new copy from the other nodes. Its volume may not be mounted.",
        instruction: "On the host of NODE, check that the volume for its data directory is mounted. If it is not, stop the node, mount the volume and start the node; it then tells you how to let it rejoin. If you emptied or replaced the disk on purpose, do nothing: this ends after an hour.",
        properties: [ShownJoined],
        explains: [],
    }
    RestartAtRisk {
        name: "restart_at_risk",
        kind: BadReport,
        place: Watcher,
        title: "restart at risk",
        headline: "Nothing would restart NODE after a crash",
        meaning: "Recovery daemons would restart other voters, but not this one.",
        instruction: "Run a recovery daemon on the node's host, with `auto_restart` set to true under `recovery_options` in its config.",
        properties: [Joined, OutlastsProcess],
        explains: [],
    }
    AlertingAtRisk {
        name: "alerting_at_risk",
        kind: BadReport,
        place: Watcher,
        title: "alerting at risk",
        headline: "Prometheus does not scrape NODE",
        meaning: "Prometheus scrapes other voters, but not this one.",
        instruction: "Add the node to the targets of Prometheus.",
        properties: [Joined, OutlastsProcess],
        explains: [],
    }
    RestoreAtRisk {
        name: "restore_at_risk",
        kind: BadReport,
        place: Watcher,
        title: "restore at risk",
        headline: "The last good backup is more than 26 hours old",
        meaning: "The last backup that was stored and verified is more than 26 hours old.",
        instruction: "Take a backup with `holdfast backup --out backup-$(date -I).tar` on a machine that is logged in to this cluster. Then check the daily job; with the package, run `journalctl -u holdfast-backup` on the host that takes the backups. If you want no daily backup, add backup to `left_out` in every node's config.",
        properties: [],
        explains: [],
    }
    Expiring {
        name: "expiring",
        kind: BadReport,
        place: Watcher,
        title: "credential expires soon",
        headline: "A certificate or token expires within two weeks",
        meaning: "A certificate, an authority or a token that is in use expires within two weeks.",
        instruction: "Renew what the evidence names: replace a certificate's file, or create a new token with holdfast token. If you set the cluster up with holdfast site, holdfast site apply renews what it has issued.",
        properties: [],
        explains: [],
    }
    Condition {
        name: "condition",
        kind: BadReport,
        place: Watcher,
        title: "lasting error",
        headline: "A program keeps failing at something",
        meaning: "A program keeps waiting for, retrying or refusing something, and no other incident explains it.",
        instruction: "Fix what the evidence names.",
        properties: [],
        explains: [],
    }
    ClockOffset {
        name: "clock_offset",
        kind: ClockOffset,
        place: Cluster,
        title: "clock offset",
        headline: "The [clock|clocks] of NODE [differs|differ] from the other nodes' clocks",
        meaning: "The wall clocks of nodes differ. Elections and leases don't depend on them, but tokens, certificates and logs do.",
        instruction: "Synchronise the time on every host (chrony, systemd-timesyncd). Begin with the host whose clock is off.",
        properties: [],
        explains: [],
    }
    NoWorkers {
        name: "no_workers",
        kind: UnplaceableTasks,
        place: Work,
        title: "workers lost",
        headline: "No worker is taking tasks",
        meaning: "Tasks are accepted, but no worker fetches them.",
        instruction: "Read the log of NODE.",
        properties: [Critical, AffectsRuns],
        explains: [&[CapacityLost, UnplaceableTasks, WorkStalled, LongQueue]],
    }
    CapacityLost {
        name: "capacity_lost",
        kind: UnplaceableTasks,
        place: Work,
        title: "fewer workers",
        headline: "Some workers were lost, and the queue has grown",
        meaning: "Workers with at least a quarter of the slots have stopped responding, and the queue has grown since.",
        instruction: "Check the hosts of the lost workers and start them again, or add other workers.",
        properties: [AffectsRuns],
        explains: [&[LongQueue, RunStarved]],
    }
    WorkerKeepsCrashing {
        name: "worker_keeps_crashing",
        kind: WorkerHeld,
        place: Work,
        title: "worker keeps crashing",
        headline: "A worker keeps crashing",
        meaning: "A worker has crashed at least four times within 30 minutes.",
        instruction: "On the worker's host, read the end of its log, and check the kernel's log for a lack of memory.",
        properties: [AffectsRuns],
        explains: [&[BadWorker]],
    }
    WorkerHeld {
        name: "worker_held",
        kind: WorkerHeld,
        place: Work,
        title: "worker held",
        headline: "A worker can't run its tasks, so other workers run them",
        meaning: "A worker could not run tasks that other workers then ran.",
        instruction: "On the worker's host, fix the error that the evidence names. The worker gets one task every 10 seconds, and returns to normal service as soon as it can run one.",
        properties: [AffectsRuns],
        explains: [&[BadWorker]],
    }
    BadWorker {
        name: "bad_worker",
        kind: WorkerHeld,
        place: Work,
        title: "bad worker",
        headline: "One worker fails tasks that the other workers pass",
        meaning: "A worker fails, or does not finish, the kind of task that its peers pass.",
        instruction: "Read the output of the worker's failed tasks, and repair its host or stop it.",
        properties: [AffectsRuns],
        explains: [],
    }
    UnplaceableTasks {
        name: "unplaceable_tasks",
        kind: UnplaceableTasks,
        place: Work,
        title: "unplaceable tasks",
        headline: "Tasks are waiting that no worker can run",
        meaning: "Tasks ask for a label, a resource or a type that no running worker has.",
        instruction: "Read the log of NODE.",
        properties: [AffectsRuns],
        explains: [],
    }
    RunsFailing {
        name: "runs_failing",
        kind: UnplaceableTasks,
        place: Work,
        title: "runs fail",
        headline: "Runs go wrong on every worker",
        meaning: "Runs keep ending without a verdict, a project stays red, or tests have begun to fail or to slow down on every worker.",
        instruction: "Start from the quoted error, and check what the runs have in common, such as the workers' image, a service or the client's environment.",
        properties: [AffectsRuns],
        explains: [&[TasksFailing]],
    }
    WorkersDiffer {
        name: "workers_differ",
        kind: WorkerHeld,
        place: Work,
        title: "workers differ",
        headline: "Some workers do worse than the others",
        meaning: "Some workers have become slow, or fail what others pass. A commit may be to blame, so they stay in service.",
        instruction: "Run a commit again that passed earlier. If it now fails on these workers, look at their hosts; otherwise a later commit breaks there.",
        properties: [AffectsRuns],
        explains: [],
    }
    TestHangs {
        name: "test_hangs",
        kind: UnplaceableTasks,
        place: Work,
        title: "test hangs",
        headline: "A test is overdue, and may hang",
        meaning: "A test is running far beyond its usual time.",
        instruction: "If the test hangs, cancel its runs, and fix or skip it.",
        properties: [AffectsRuns],
        explains: [&[WorkStalled, RunStarved, LongQueue]],
    }
    TestFlaky {
        name: "test_flaky",
        kind: UnplaceableTasks,
        place: Work,
        title: "flaky test",
        headline: "A test is flaky",
        meaning: "A test needs a second try in at least half of the runs, on workers that also pass it.",
        instruction: "Fix the test, or what its error names, such as a service that it calls.",
        properties: [AffectsRuns],
        explains: [],
    }
    WorkStalled {
        name: "work_stalled",
        kind: UnplaceableTasks,
        place: Work,
        title: "no task finishes",
        headline: "All workers are busy, and no task finishes",
        meaning: "Tasks wait for workers that are busy and finish nothing. Their jobs are long, or hang.",
        instruction: "If the running tasks hang, fix what they wait for, or cancel them.",
        properties: [AffectsRuns],
        explains: [],
    }
    TasksFailing {
        name: "tasks_failing",
        kind: UnplaceableTasks,
        place: Work,
        title: "most tasks fail",
        headline: "Most tasks have started to fail",
        meaning: "Most of the last shell tasks have failed, on most workers.",
        instruction: "Check what the tasks have in common, such as a commit or a service that they use.",
        properties: [AffectsRuns],
        explains: [],
    }
    RunStarved {
        name: "run_starved",
        kind: UnplaceableTasks,
        place: Work,
        title: "run gets no worker",
        headline: "A run is not getting any worker",
        meaning: "None of a run's tasks has had a worker for a minute, while other tasks were started.",
        instruction: "If the wait is too long, add workers or cancel other runs.",
        properties: [AffectsRuns],
        explains: [],
    }
    LongQueue {
        name: "long_queue",
        kind: UnplaceableTasks,
        place: Work,
        title: "long queue",
        headline: "Tasks wait a long time for a worker",
        meaning: "The workers finish tasks, but others wait long for their turn.",
        instruction: "If that is too long, add workers, cancel runs, or submit urgent work with a higher priority.",
        properties: [AffectsRuns],
        explains: [],
    }
    ForgottenVoter {
        name: "forgotten_voter",
        kind: ForgottenVoter,
        place: Cluster,
        title: "forgotten voter",
        headline: "NODE [is|are] in no config any more, but the cluster still counts on [its vote|their votes]",
        meaning: "The node was taken out of every config, but still counts toward the quorum.",
        instruction: "Read the log of NODE.",
        properties: [OutlastsProcess],
        explains: [],
    }
    RecoveryDown {
        name: "recovery_down",
        kind: RecoveryDown,
        place: Watcher,
        title: "nothing repairs this cluster",
        headline: "No recovery daemon is running, so nothing repairs this cluster",
        meaning: "No recovery daemon is running, so every failure waits for an operator.",
        instruction: "Start the recovery daemon on each node's host: `sudo systemctl start holdfast-recovery` with the package, or the same `holdfast up` again for a local stack. If it is running, check its log and its token.",
        properties: [],
        explains: [],
    }
    Unguarded {
        name: "unguarded",
        kind: RecoveryDown,
        place: Watcher,
        title: "no recovery daemon",
        headline: "The recovery [daemon|daemons] of NODE [does|do] not answer",
        meaning: "The recovery daemon of the node's host is silent, so nothing would restart the node.",
        instruction: "Start or restart the recovery daemon on the host of NODE; with the package, `sudo systemctl restart holdfast-recovery`. If that does not help, check its log and its token.",
        properties: [Joined, OutlastsProcess],
        explains: [],
    }
    Unknown {
        name: "unknown",
        kind: ServiceOutage,
        place: Cluster,
        title: "cause unknown",
        headline: "Tasks are not served, and the cause is not known",
        meaning: "The cause is not known; the evidence has what was seen.",
        instruction: "Read the log of NODE.",
        properties: [Stops, Vague],
        explains: [],
    }
}

// The compiler checks the order of the table here. Constant code can't use iterators, hence the `while` loops.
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

    /// The kind that it belongs to.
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

    /// What has happened to these nodes, as a sentence without its full stop.
    pub fn headline(self, nodes: &[String]) -> String {
        if nodes.is_empty() && self == Unreachable {
            return "No node can be reached".to_owned();
        }
        program::headline::fill(self.row().headline, "NODE", nodes, "a node")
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
    pub fn is(self, property: Property) -> bool {
        let properties = self.row().properties;
        let is_implied = property == Property::ShownJoined && properties.contains(&Property::Joined);
        is_implied || properties.contains(&property)
    }

    /// Whether the fault may pause and return by itself, so that its absence does not prove its end. That is not so for
    /// a process that has ended, for damaged data, or for a mistake in the setup.
    pub fn may_flap(self) -> bool {
        let ends_for_good = matches!(self.place(), Place::Data | Place::Credentials | Place::Watcher)
            || matches!(self.kind(), FaultKind::ProcessCrash | FaultKind::SplitBrain | FaultKind::BadReport)
            || matches!(self, NotMember | ForgottenVoter);
        !ends_for_good
    }

    /// Whether the cause concerns a future failure, and so says nothing of a node's present health.
    pub fn is_about_protection(self) -> bool {
        matches!(self, RestartAtRisk | AlertingAtRisk | RestoreAtRisk | Expiring)
    }

    /// Whether `symptom` may follow from this cause on the same node.
    pub fn explains(self, symptom: Cause) -> bool {
        // `ALL_BELOW` covers the causes further down the table, except those that outlast the node's process. Only
        // `NotMember` explains those too.
        let is_further_down = symptom as usize > self as usize;
        let is_in_all_below =
            is_further_down && (self == NotMember || !symptom.is(Property::OutlastsProcess));

        let mut lists = self.row().symptoms.iter();
        lists.any(|list| if *list == ALL_BELOW { is_in_all_below } else { list.contains(&symptom) })
    }

    /// The cause of that name.
    pub fn parse(name: &str) -> Option<Cause> {
        Cause::ALL.iter().copied().find(|cause| cause.as_str() == name)
    }
}
