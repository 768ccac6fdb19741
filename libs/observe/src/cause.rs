//! PURE. What exactly is wrong. A [`FaultKind`] is a family of these, and is what policies and alerts name.

use crate::finding::FaultKind;
use serde::{Deserialize, Serialize};

macro_rules! causes {
    ($($cause:ident $name:literal $kind:ident $title:literal $meaning:literal;)*) => {
        /// The cause of an incident. Each one sorts before those that it can explain.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        pub enum Cause {
            $(#[doc = $meaning] #[serde(rename = $name)] $cause,)*
        }

        impl Cause {
            /// Every cause.
            pub const ALL: &[Cause] = &[$(Cause::$cause),*];

            /// The name on the wire and in labels.
            pub const fn as_str(self) -> &'static str {
                match self { $(Cause::$cause => $name,)* }
            }

            /// The family that it belongs to.
            pub const fn kind(self) -> FaultKind {
                match self { $(Cause::$cause => FaultKind::$kind,)* }
            }

            /// Its name for people.
            pub const fn title(self) -> &'static str {
                match self { $(Cause::$cause => $title,)* }
            }

            /// What it means, in a sentence.
            pub const fn meaning(self) -> &'static str {
                match self { $(Cause::$cause => $meaning,)* }
            }
        }
    };
}

causes! {
    ClusterReplaced "cluster_replaced" SplitBrain "cluster replaced"
        "These nodes belonged to another cluster, whose data they no longer have.";
    NotMember "not_member" NotMember "not a member"
        "The node is watched, but the cluster does not list it.";
    StrayCluster "stray_cluster" SplitBrain "stray cluster"
        "A member founded an empty cluster of its own beside the real one.";
    TwoClusters "two_clusters" SplitBrain "split brain"
        "The nodes belong to different clusters, each of which may hold tasks.";
    TwoLeaders "two_leaders" SplitBrain "split brain"
        "Two nodes led one term, or two processes run on copies of one data directory.";
    CrashLoop "crash_loop" ProcessCrash "crash loop"
        "The process ends again whenever it is started.";
    Crashed "crashed" ProcessCrash "process crash"
        "The process is gone: its host refuses the connection and no other node hears it.";
    Stopped "stopped" ProcessCrash "shutdown"
        "The node was stopped on purpose.";
    DataRemoved "data_removed" LogCorruption "data removed"
        "The node's log was deleted or moved while it ran, so it no longer counts as a copy.";
    LogDamaged "log_damaged" LogCorruption "log corruption"
        "The node's log is damaged. It must not vote.";
    LogDiffers "log_differs" LogCorruption "log corruption"
        "The node's log differs from the majority's.";
    DiskFull "disk_full" ResourceExhaustion "disk full"
        "The node has no disk space or quota left for new tasks. Its data is sound.";
    DiskFailing "disk_failing" ResourceExhaustion "disk not writable"
        "The node's data directory is read-only, or returns errors.";
    Cpu "cpu" ResourceExhaustion "CPU starvation"
        "The node is ready to run, but its host gives it too little CPU.";
    Descriptors "descriptors" ResourceExhaustion "out of file descriptors"
        "The process is close to its limit of open files.";
    Connections "connections" ResourceExhaustion "connection limit"
        "The node is at `max_concurrent_connections`, and turns new clients away.";
    Hung "hung" Deadlock "not responding"
        "The process runs and accepts connections, but does not answer.";
    DiskStalled "disk_stalled" Deadlock "log write stalled"
        "A write of the node's log does not return.";
    ThreadStuck "thread_stuck" Deadlock "deadlock"
        "A thread of this node makes no progress while there is work.";
    StaleLeader "stale_leader" SplitBrain "stale leader"
        "A leader without a majority has not stepped down.";
    Memory "memory" ResourceExhaustion "out of memory"
        "The node is at its memory limit. Above `max_memory_mb`, a leader refuses new tasks.";
    TaskLimit "task_limit" ResourceExhaustion "task limit"
        "The cluster holds as many tasks as its settings allow.";
    Certificate "certificate" BadReport "invalid certificate"
        "The node runs, but its TLS certificate has expired or is not trusted, so nothing can connect to it.";
    Partition "partition" NetworkPartition "network partition"
        "Nodes that run do not hear each other. A side without a majority takes no writes.";
    StateDiffers "state_differs" StateDivergence "state divergence"
        "Equal logs made different states: the node in the minority is wrong.";
    DatabaseDamaged "database_damaged" DatabaseCorruption "database corruption"
        "The node's database differs from its memory or can't be read. The node keeps serving.";
    SlowDisk "slow_disk" SlowFollower "slow disk"
        "The node takes long to sync its log.";
    SlowLink "slow_link" SlowFollower "slow link"
        "Round trips to the node take long.";
    RepeatedElections "repeated_elections" TermDivergence "unstable elections"
        "Leaders change too often, a node keeps campaigning, or the timers don't fit the network.";
    NoLeader "no_leader" TermDivergence "no leader"
        "Enough voters for a leader are up, and they elect none.";
    Lagging "lagging" SlowFollower "slow follower"
        "A voter stays behind though its link is up.";
    OperationOverdue "operation_overdue" Deadlock "operation overdue"
        "One operation takes too long, while the node keeps working.";
    DiskLow "disk_low" ResourceExhaustion "disk nearly full"
        "The node will refuse tasks if its disk keeps filling.";
    LogGrowth "log_growth" ResourceExhaustion "log growth"
        "The log grows though nothing is submitted.";
    BadReport "bad_report" BadReport "bad report"
        "The node answers with something that is not its report.";
    NoMetrics "no_metrics" BadReport "no metrics"
        "The node serves tasks, but another process has its metrics port.";
    ClockOffset "clock_offset" ClockOffset "clock offset"
        "The wall clocks of nodes differ. Only the times in logs and on pages depend on them.";
    WorkerHeld "worker_held" WorkerHeld "worker held"
        "A worker could not run tasks that other workers then ran.";
    UnplaceableTasks "unplaceable_tasks" UnplaceableTasks "unplaceable tasks"
        "Tasks ask for a label, a resource or a type that no running worker has.";
    ForgottenVoter "forgotten_voter" ForgottenVoter "forgotten voter"
        "The node was taken out of every config, but still counts toward the quorum.";
    RecoveryDown "recovery_down" RecoveryDown "nothing repairs this cluster"
        "No recovery daemon is running, so every failure waits for an operator.";
    Unknown "unknown" ServiceOutage "cause unknown"
        "The cause is not known; the evidence has what was seen.";
}

impl Cause {
    /// The cause of that name.
    pub fn parse(name: &str) -> Option<Cause> {
        Cause::ALL.iter().copied().find(|cause| cause.as_str() == name)
    }
}
