//! The declaration of every metric: its name, unit, help text, labels and bucket boundaries.
//!
//! The names are in OpenTelemetry's form, and [`Metric::prometheus_name`] converts them for Prometheus. Each label has
//! a bounded number of values, so no label holds a task id or an address.

/// What kind of instrument a metric is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// A value that only grows.
    Counter,
    /// A value that goes up and down.
    Gauge,
    /// A distribution of values over buckets.
    Histogram,
}

/// A metric's declaration.
#[derive(Debug, Clone, Copy)]
pub struct Metric {
    /// The instrument's name in OpenTelemetry, with dots between the words.
    pub name: &'static str,
    /// The unit: `s` for seconds, `By` for bytes, or the counted thing in braces, such as `{task}`. Only seconds and
    /// bytes add a suffix to the Prometheus name.
    pub unit: &'static str,
    /// Whether the metric is a counter, a gauge or a histogram.
    pub kind: Kind,
    /// The help text, for people to read.
    pub help: &'static str,
    /// The names of the metric's labels.
    pub labels: &'static [&'static str],
    /// The upper bounds of a histogram's buckets. Empty for the other kinds.
    pub boundaries: &'static [f64],
}

impl Metric {
    /// Returns the metric's name in Prometheus. For a histogram, this is the name without `_bucket`, `_sum` or
    /// `_count`.
    pub fn prometheus_name(&self) -> String {
        let mut name = self.name.replace('.', "_");
        match self.unit {
            "s" => name.push_str("_seconds"),
            "By" => name.push_str("_bytes"),
            _ => {}
        }
        if self.kind == Kind::Counter {
            name.push_str("_total");
        }
        name
    }
}

/// Boundaries for latencies from 50 us to 10 s, in seconds.
pub const LATENCY: &[f64] = &[
    0.00005, 0.0001, 0.00025, 0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0,
    10.0,
];
/// Boundaries for waits and run times from 5 ms to an hour, in seconds.
pub const DURATION: &[f64] = &[
    0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0, 30.0, 60.0, 300.0, 600.0, 1800.0, 3600.0,
];
/// Boundaries for the times that tasks wait in the queue or run on a worker, in seconds.
pub const WORK: &[f64] = &[
    0.01, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0, 15.0, 30.0, 45.0, 60.0, 90.0, 120.0, 180.0, 240.0,
    300.0, 600.0, 900.0, 1800.0, 3600.0,
];
/// Boundaries for the number of items in a batch.
pub const COUNT: &[f64] =
    &[1.0, 2.0, 5.0, 10.0, 25.0, 50.0, 100.0, 250.0, 500.0, 1000.0, 2500.0, 5000.0, 10000.0];

/// Declares a constant for each metric, and lists them all in `ALL`.
///
/// Each line has the form `CONSTANT = Kind "name" "unit" ["label", ...] "Help text.";`. For a histogram, a comma and
/// the boundaries follow the help text.
macro_rules! metrics {
    ($( $id:ident = $kind:ident $name:literal $unit:literal [$($label:literal),*] $help:literal $( , $bounds:expr )? ; )*) => {
        $(
            #[doc = $help]
            pub const $id: Metric = Metric {
                name: $name,
                unit: $unit,
                kind: Kind::$kind,
                help: $help,
                labels: &[$($label),*],
                boundaries: { #[allow(unused_mut, unused_assignments)] let mut b: &'static [f64] = &[]; $( b = $bounds; )? b },
            };
        )*
        /// Every declared metric.
        pub const ALL: &[Metric] = &[$($id),*];
    };
}

metrics! {
    BUILD_INFO = Gauge "holdfast.build.info" "{info}" ["version"] "Always 1; the labels name the build.";
    NODE_UPTIME = Gauge "holdfast.uptime" "s" [] "Seconds since the process started.";
    NODE_REPEATED_CRASHES = Gauge "holdfast.repeated_crashes" "{crash}" [] "The node's crashes in the last hour while it keeps crashing, and 0 otherwise.";
    LOG_LINES_LOST = Counter "holdfast.log.lines.lost" "{line}" [] "Log lines that are missing because writing them failed or was too slow.";
    OTLP_ITEMS = Counter "holdfast.otlp.items" "{item}" ["signal", "outcome"] "Spans (traces), log records (logs) and collections of metrics (metrics) for the collector, by outcome: sent, failed (it did not take them), dropped (too many waited). All 0 where nothing is exported.";
    RAFT_TERM = Gauge "holdfast.raft.term" "{term}" [] "Raft term of this node.";
    RAFT_ROLE = Gauge "holdfast.raft.role" "{role}" ["state"] "1 for the node's present role, 0 for each other.";
    RAFT_HAS_LEADER = Gauge "holdfast.raft.has.leader" "{leader}" [] "1 while this node knows a leader.";
    RAFT_LEADER_CHANGES = Counter "holdfast.raft.leader.changes" "{change}" [] "Leader changes this node has seen.";
    RAFT_COMMIT_INDEX = Gauge "holdfast.raft.commit.index" "{entry}" [] "Highest index known to be committed.";
    RAFT_APPLIED_INDEX = Gauge "holdfast.raft.applied.index" "{entry}" [] "Highest index applied to the machine.";
    RAFT_LAST_INDEX = Gauge "holdfast.raft.last.index" "{entry}" [] "Last index of the log.";
    RAFT_SNAPSHOT_INDEX = Gauge "holdfast.raft.snapshot.index" "{entry}" [] "Index of the newest snapshot.";
    RAFT_PROPOSALS = Counter "holdfast.raft.proposals" "{command}" ["outcome"] "Proposed commands by outcome: applied, dropped (nothing was done), unknown (leadership or time ran out in flight).";
    RAFT_PROPOSAL_DURATION = Histogram "holdfast.raft.proposal.duration" "s" [] "From the first proposal in a log entry to the replies of all its commands, on the node that proposed it.", LATENCY;
    RAFT_COMMIT_DURATION = Histogram "holdfast.raft.commit.duration" "s" [] "From the first proposal in a log entry to its commit, on the node that proposed it.", LATENCY;
    RAFT_ENTRY_COMMANDS = Histogram "holdfast.raft.entry.commands" "{command}" [] "Commands packed into one log entry.", COUNT;
    RAFT_ELECTIONS = Counter "holdfast.raft.elections" "{election}" [] "Elections this node started because it heard no leader; a leadership transfer needs none.";
    RAFT_READS = Counter "holdfast.raft.reads" "{read}" ["outcome"] "Linearizable reads by outcome: served, expired.";
    APPLY_DURATION = Histogram "holdfast.raft.apply.duration" "s" [] "Time to apply one batch of entries.", LATENCY;
    HEALTH_CHECK = Gauge "holdfast.health.check" "{check}" ["check", "state"] "1 for the present state of each check of `GET /api/health` (ok, degraded, failing), 0 for each other.";
    NODE_ACCEPTING = Gauge "holdfast.node.accepting" "{node}" [] "1 while the node accepts new tasks, or would if it led.";
    NODE_PERSISTING = Gauge "holdfast.node.persisting" "{node}" [] "1 while a log entry would reach the node's disk.";
    SUBMISSIONS_REFUSED = Counter "holdfast.submissions.refused" "{request}" ["reason"] "Submissions that failed on this node, by reason. Client errors don't count.";
    MAINTENANCE = Gauge "holdfast.maintenance" "{cluster}" [] "1 while the cluster is in maintenance: no task is accepted or assigned.";
    UPGRADE_FINALIZED = Gauge "holdfast.upgrade.finalized" "{cluster}" ["oldest_release"] "1 if the cluster has every feature, 0 while some wait for `holdfast upgrade finalize`. The label says how far back the Raft log allows the cluster to go.";
    LOG_SYNC_DURATION = Histogram "holdfast.log.sync.duration" "s" [] "Time of one synced log write.", LATENCY;
    LOG_SYNC_ENTRIES = Histogram "holdfast.log.sync.entries" "{entry}" [] "Log entries made durable by one sync.", COUNT;
    PEER_RTT = Gauge "holdfast.peer.rtt" "s" ["peer"] "Smoothed round trip to a peer.";
    PEER_CLOCK_OFFSET = Gauge "holdfast.peer.clock.offset" "s" ["peer"] "A peer's wall clock minus ours.";
    PEER_LAST_CONTACT = Gauge "holdfast.peer.last.contact" "s" ["peer"] "Seconds since anything was heard of a peer.";
    PEER_LAG = Gauge "holdfast.peer.lag" "{entry}" ["peer"] "Entries a peer's log is behind, on the leader.";
    PEER_REACHABLE = Gauge "holdfast.peer.reachable" "{peer}" ["peer"] "1 while the connection to a peer is up.";
    MEMBERS = Gauge "holdfast.members" "{member}" ["state"] "Members of the cluster by what they are: voter, learner, forgotten (a voter that neither answers nor stands in this node's config).";
    PEER_MESSAGES = Counter "holdfast.peer.messages" "{message}" ["peer", "direction"] "Raft messages to and from a peer.";
    PEER_BYTES = Counter "holdfast.peer.transferred" "By" ["peer", "direction"] "Bytes of Raft messages to and from a peer.";
    TASKS = Gauge "holdfast.tasks" "{task}" ["state"] "Tasks in memory by state.";
    TASKS_WAITING = Gauge "holdfast.tasks.waiting" "{task}" ["reason"] "Pending tasks by what they wait for: free_slot (workers that could take them are busy), no_worker (no running worker ever could), retry_time, maintenance.";
    TASKS_OLDEST_PENDING = Gauge "holdfast.tasks.oldest.pending" "s" [] "For how long the task has been waiting for a worker that has waited longest; 0 where none waits.";
    TASKS_UNPLACEABLE = Gauge "holdfast.tasks.unplaceable" "{task}" ["requirement"] "Pending tasks that no running worker could ever take, by what they ask for: five at most are named, the others counted as other.";
    POOL_DEMAND = Gauge "holdfast.pool.demand.slots" "{slot}" ["pool"] "On the leader: the slots that running, waiting and unsubmitted tasks could use, by the labels that they require. The pool `any` is for tasks that require none. The 50 largest are named, and the rest count as `other`.";
    TASKS_STALLED = Gauge "holdfast.tasks.stalled" "s" [] "On the leader: for how long the busy workers that tasks wait for have finished nothing; 0 below 30 seconds.";
    TASKS_SUBMITTED = Counter "holdfast.tasks.submitted" "{task}" [] "Tasks accepted.";
    TASKS_COMPLETED = Counter "holdfast.tasks.completed" "{task}" [] "Tasks completed.";
    TASKS_FAILED = Counter "holdfast.tasks.failed" "{task}" ["reason"] "Tasks that failed after their last attempt, by reason: exit (the process said so), timeout, worker_lost, not_run (a program, a directory or disk space was missing on the worker).";
    TASKS_CANCELLED = Counter "holdfast.tasks.cancelled" "{task}" [] "Tasks cancelled.";
    TASKS_RETRIED = Counter "holdfast.tasks.retried" "{task}" [] "Attempts that will be followed by another.";
    TASKS_EXPIRED = Counter "holdfast.tasks.expired" "{lease}" [] "Leases ended because their worker stopped responding or the time limit passed.";
    RUNS_RUNNING = Gauge "holdfast.runs.running" "{run}" [] "Runs that have not ended.";
    RUNS_ENDED = Counter "holdfast.runs.ended" "{run}" ["state"] "Runs that have ended, by state: finished, cancelled.";
    RUNS_JUDGED = Counter "holdfast.runs.judged" "{run}" ["outcome"] "Runs that ended while this node led, by outcome: verdict (green or red), no_verdict. A cancelled run counts only if it was far beyond its usual time. Sum it over the nodes.";
    TESTS = Counter "holdfast.tests" "{test}" ["outcome"] "Verdicts of tests by outcome: passed, failed, error (it could not be run), skipped, flaky (it failed first and passed when it ran again).";
    TASK_QUEUE_WAIT = Histogram "holdfast.task.queue.wait" "s" ["type"] "From submission or retry time to assignment.", WORK;
    TASK_RUN_TIME = Histogram "holdfast.task.run.time" "s" ["type"] "From assignment to the accepted result.", WORK;
    WORKERS = Gauge "holdfast.workers" "{worker}" ["state"] "Workers by state.";
    WORKER_SLOTS = Gauge "holdfast.workers.slots" "{slot}" ["state"] "Slots of the workers that run: busy, free.";
    WORKER_POOL_SLOTS = Gauge "holdfast.worker_pool.slots" "{slot}" ["pool", "state"] "On the leader: the busy and the free slots of the workers in service, by their labels. There are 16 pools at most, and the smallest count as `other`.";
    WORKER_POOL_WAITING = Gauge "holdfast.worker_pool.waiting" "{task}" ["pool", "reason"] "On the leader: the tasks that wait for each pool, by reason: free_slot, or other if slots are free. A task that several pools could take counts in each.";
    WORKER_POOL_LONGEST_WAIT = Gauge "holdfast.worker_pool.longest_wait" "s" ["pool", "reason"] "On the leader: for how long the oldest task that waits for each pool has waited, by reason: free_slot, or other if slots are free.";
    WORKERS_HELD = Gauge "holdfast.workers.held" "{worker}" ["worker"] "1 for each worker that is held back because it could not run what others ran; twenty at most.";
    WORKERS_FAILING = Gauge "holdfast.workers.failing" "{task}" ["worker"] "For each worker that is confirmed to fail what its peers pass: how many failed tasks count against it; twenty workers at most.";
    WORKER_HOLDS = Gauge "holdfast.workers.holds" "{worker}" ["reason"] "Held workers by reason: operator, suspected (it does worse than its peers), confirmed.";
    WORKERS_SLOWEST = Gauge "holdfast.workers.slowest" "s" ["worker"] "For each of the ten slowest workers: the mean time of the last ten tasks that ended there.";
    STATE_CHECKPOINT_INDEX = Gauge "holdfast.state.checkpoint.index" "{entry}" [] "Index of the newest checkpoint of the checksum.";
    SNAPSHOT_DURATION = Histogram "holdfast.snapshot.duration" "s" [] "Time to write one snapshot of the machine, beside its work.", DURATION;
    SNAPSHOT_SIZE = Gauge "holdfast.snapshot.size" "By" [] "Size of the newest snapshot.";
    SNAPSHOT_FAILURES = Counter "holdfast.snapshot.failures" "{snapshot}" [] "Snapshots that failed to be written.";
    SNAPSHOT_FETCHES = Counter "holdfast.snapshot.fetches" "{snapshot}" ["outcome"] "Snapshots fetched from a peer by outcome: fetched, failed.";
    INTEGRITY_CHECKS = Counter "holdfast.integrity.checks" "{check}" ["part", "outcome"] "Whole checks of the log, the machine and the database, by outcome: sound, damaged.";
    INTEGRITY_DAMAGED = Gauge "holdfast.integrity.damaged" "{part}" ["part"] "1 while the last check of this part found damage.";
    INTEGRITY_LAST_CHECK = Gauge "holdfast.integrity.last.check.timestamp" "s" ["part"] "Unix time of the last whole check of this part, 0 before any.";
    MENDS = Counter "holdfast.mends" "{repair}" ["part", "outcome"] "Repairs the node made to its own database (db) or newest snapshot file (snapshot), by outcome: mended (repaired), failed.";
    BACKUPS = Counter "holdfast.backups" "{backup}" ["outcome"] "Backups asked of this node by outcome: sent (the archive went out whole), failed.";
    BACKUP_LAST = Gauge "holdfast.backup.last.timestamp" "s" [] "Unix time of the state in the last whole backup that this node knows of; 0 before any. It outlives restarts.";
    STORE_APPLIED_INDEX = Gauge "holdfast.store.applied.index" "{entry}" [] "Highest log index whose effects DuckDB holds.";
    STORE_LAG = Gauge "holdfast.store.lag" "{entry}" [] "Entries DuckDB is behind the machine.";
    STORE_BATCH = Histogram "holdfast.store.batch" "{effect}" [] "Effects written to DuckDB in one transaction.", COUNT;
    STORE_DURATION = Histogram "holdfast.store.write.duration" "s" [] "Time of one DuckDB transaction.", LATENCY;
    STORE_BYTES = Gauge "holdfast.store.size" "By" [] "Size of the DuckDB file.";
    STORE_HEALTHY = Gauge "holdfast.store.healthy" "{store}" [] "1 while DuckDB takes writes.";
    HTTP_REQUEST_DURATION = Histogram "http.server.request.duration" "s" ["http_route", "http_request_method", "http_response_status_code"] "Time to answer an HTTP request.", LATENCY;
    HTTP_CONNECTIONS = Gauge "holdfast.http.connections" "{connection}" [] "Connections to the API port that are open, peers included.";
    HTTP_CONNECTIONS_REFUSED = Counter "holdfast.http.connections.refused" "{connection}" [] "Connections beyond max_concurrent_connections, or beyond what the limit of open files allows: answered with 503 or closed.";
    PAGE_DRILL = Gauge "holdfast.page_drill" "{drill}" ["drill"] "1 while `holdfast drill page` runs; missing otherwise.";
    TLS_CERTIFICATE_END = Gauge "holdfast.tls.certificate.end.timestamp" "s" [] "Unix time at which the certificate of this node or monitor ends; missing without TLS.";
    PROCESS_CPU = Counter "process.cpu" "s" [] "CPU time this process has used.";
    PROCESS_MEMORY = Gauge "process.resident.memory" "By" [] "Resident memory of this process.";
    PROCESS_FDS = Gauge "process.open.fds" "{fd}" [] "Open file descriptors.";
    PROCESS_FDS_LIMIT = Gauge "process.max.fds" "{fd}" [] "The limit on open file descriptors.";
    PROCESS_MEMORY_LIMIT = Gauge "holdfast.memory.limit" "By" [] "Resident memory at which this node refuses new tasks (max_memory_mb).";
    PROCESS_THREADS = Gauge "process.threads" "{thread}" [] "Threads of this process.";
    FORMER_PROCESS_CPU = Counter "holdfast.process.cpu.time" "s" [] "An earlier name of `process_cpu_seconds_total`.";
    FORMER_PROCESS_MEMORY = Gauge "holdfast.process.memory" "By" [] "An earlier name of `process_resident_memory_bytes`.";
    FORMER_PROCESS_FDS = Gauge "holdfast.process.open.fds" "{fd}" [] "An earlier name of `process_open_fds`.";
    FORMER_PROCESS_FDS_LIMIT = Gauge "holdfast.process.max.fds" "{fd}" [] "An earlier name of `process_max_fds`.";
    FORMER_PROCESS_MEMORY_LIMIT = Gauge "holdfast.process.memory.limit" "By" [] "An earlier name of `holdfast_memory_limit_bytes`.";
    FORMER_PROCESS_THREADS = Gauge "holdfast.process.threads" "{thread}" [] "An earlier name of `process_threads`.";
    DISK_FREE = Gauge "holdfast.disk.free" "By" [] "Free bytes on the data directory's file system.";
    DISK_SIZE = Gauge "holdfast.disk.size" "By" [] "Size of the data directory's file system, without what is reserved for the superuser.";
    DATA_SIZE = Gauge "holdfast.data.size" "By" [] "Bytes in the data directory, without the piece cache.";
    PIECE_CACHE_SIZE = Gauge "holdfast.piece.cache.size" "By" [] "Size of the pieces of projects and of returned files that this node keeps.";
    PIECE_CACHE_LIMIT = Gauge "holdfast.piece.cache.limit" "By" [] "The most that the piece cache may hold (piece_cache_mb).";
    PIECE_TRAFFIC = Counter "holdfast.piece.traffic" "By" ["direction"] "Bytes of pieces moved, by direction: from_client, to_worker, from_peer, to_peer.";
    PIECES_DROPPED = Counter "holdfast.pieces.dropped" "{piece}" ["reason"] "Pieces removed from the cache, by reason: expired, full, full_in_use (a run still needed it), damaged, disk_low.";
    PIECES_REFUSED = Counter "holdfast.pieces.refused" "{piece}" ["reason"] "Pieces that this node did not store, by reason: damaged, no_room.";
    MONITOR_SCRAPE_DURATION = Histogram "holdfast.monitor.scrape.duration" "s" ["node"] "Time to scrape one node.", LATENCY;
    MONITOR_SCRAPE_FAILURES = Counter "holdfast.monitor.scrape.failures" "{scrape}" ["node", "kind"] "Failed scrapes by node and kind of failure.";
    MONITOR_EVIDENCE = Gauge "holdfast.monitor.evidence" "{anomaly}" ["kind", "node", "evidence"] "1 for each finding, with what was seen when it began.";
    MONITOR_ANOMALIES = Gauge "holdfast.monitor.anomalies" "{anomaly}" ["kind", "node", "severity"] "Findings: how many there are now; 0 for an hour after one ended or got another severity.";
    MONITOR_SERVICE = Gauge "holdfast.monitor.service" "{state}" ["state"] "1 for the state that clients experience: serving, serving_without_spare, not_serving, maintenance, unknown.";
    MONITOR_INCIDENT_START = Gauge "holdfast.monitor.incident.start.timestamp" "s" ["kind", "node", "id"] "When each incident began, until two minutes after its end. Its page is /incidents/ID.";
    MONITOR_CHANGE = Gauge "holdfast.monitor.change.timestamp" "s" ["kind", "place", "change"] "When each of the last hour's changes was made, for at most 32 of them. `change` describes it.";
    MONITOR_INCIDENT = Gauge "holdfast.monitor.incident" "{incident}" ["kind", "node", "cause", "instruction", "id", "summary", "impact", "repair", "next_step", "stops_service", "changed"] "1 for each node of each incident, with the texts of its alert.";
    MONITOR_ALERT = Gauge "holdfast.monitor.alert" "{alert}" ["kind", "node", "severity"] "1 for each alert that an incident has raised, until its all-clear. 0 for a finding that has raised none, and for an hour after the all-clear.";
    MONITOR_UNATTENDED = Gauge "holdfast.monitor.unattended" "s" ["kind", "node"] "For how long an incident has needed an operator. The incidents of an outage share the longest time.";
    MONITOR_LINKS = Gauge "holdfast.monitor.links" "{info}" ["cluster_view", "grafana", "runbooks"] "Always 1; the labels say where the links of alerts lead.";
    MONITOR_REPAIRING = Gauge "holdfast.monitor.repairing" "{incident}" ["kind", "node"] "1 for each incident that a recovery daemon is repairing, so that it needs no operator.";
    MONITOR_START_BLOCKED = Gauge "holdfast.monitor.start_blocked" "{node}" ["node"] "1 if a running node would not start again: its config, a file that it names, or its program is broken.";
    MONITOR_CONDITIONS = Gauge "holdfast.monitor.conditions" "{condition}" ["program", "name", "reason"] "Conditions that a node, daemon, monitor or worker states, including those that an incident explains.";
    MONITOR_PROTECTION = Gauge "holdfast.monitor.protection" "{answer}" ["question", "answer"] "1 for the present answer (yes, no, not_set_up, unknown) to each question: restart, alerting, restore, expiry, agreement.";
    MONITOR_VERDICT = Gauge "holdfast.monitor.verdict" "{verdict}" ["state", "headline", "next_step"] "The headline and the next step, as pages and commands give them; 1 if an operator is needed.";
    MONITOR_OPEN_INCIDENT = Gauge "holdfast.monitor.open_incident" "{incident}" ["id", "kind", "cause", "nodes", "severity", "stops_service", "summary", "impact", "repair", "instruction"] "Each open incident: 1 if it needs an operator, 0 while a recovery daemon has it in hand.";
    MONITOR_RED_PROJECT = Gauge "holdfast.monitor.red_project" "{project}" ["project", "id", "summary", "evidence", "instruction"] "1 for each project whose runs stay red, with the texts of its alert. Such an incident is in no other metric about incidents.";
    MONITOR_SERVICE_SECONDS = Counter "holdfast.monitor.service.seconds" "{second}" ["state"] "Time in each state that clients experience. Time in which the monitor did not look is unknown.";
    MONITOR_ROUND_DURATION = Histogram "holdfast.monitor.round.duration" "s" [] "Time of one round over all nodes.", LATENCY;
    MONITOR_NODES = Gauge "holdfast.monitor.nodes" "{node}" ["state"] "Nodes by what the monitor knows of them: reporting, unknown, down.";
    MONITOR_DETECTION_DELAY = Histogram "holdfast.monitor.detection.delay" "s" ["kind"] "From the first round that showed a fault to its finding.", DURATION;
    MONITOR_ROUND_LATE = Gauge "holdfast.monitor.round.late" "s" [] "How much later than planned the monitor's last round began.";
    MONITOR_ROUNDS_DROPPED = Counter "holdfast.monitor.rounds.dropped" "{round}" [] "Rounds of the monitor that were not held because one before them took too long.";
    MONITOR_HISTORY_SIZE = Gauge "holdfast.monitor.history.size" "By" [] "Size of the monitor's history file, 0 if history is kept in memory.";
    MONITOR_HISTORY_LOST = Counter "holdfast.monitor.history.rounds.lost" "{round}" [] "Rounds that were not written to history: it was too slow or failed.";
    MONITOR_SOURCES_FAILING = Gauge "holdfast.monitor.discovery.failing" "{source}" [] "Sources of node addresses whose last read failed.";
    WORKER_TASKS = Counter "holdfast.worker.tasks" "{task}" ["type", "outcome"] "Tasks that ended on this worker, by outcome: completed, failed, not_run, stopped (it was cancelled or given back).";
    WORKER_TASK_DURATION = Histogram "holdfast.worker.task.duration" "s" ["type"] "Time from the start of a task on this worker to its end.", WORK;
    WORKER_CAPACITY = Gauge "holdfast.worker.capacity" "{slot}" ["state"] "Slots of this worker: busy, free.";
    WORKER_CONNECTED = Gauge "holdfast.worker.connected" "{worker}" [] "1 while the cluster answers this worker's heartbeats.";
    WORKER_PREPARE_DURATION = Histogram "holdfast.worker.prepare.duration" "s" ["outcome"] "Time that this worker took to get a run's files ready, by outcome: own (it uses its own folders), copy, failed.", WORK;
    WORKER_FETCHED = Counter "holdfast.worker.fetched" "By" [] "Bytes of pieces that this worker has fetched from the nodes.";
    RECOVERY_ATTEMPTS = Counter "holdfast.recovery.attempts" "{repair}" ["kind"] "Repairs begun, by kind of fault.";
    RECOVERY_OUTCOMES = Counter "holdfast.recovery.outcomes" "{repair}" ["kind", "outcome"] "Repairs ended, by outcome: repaired, failed, gone, dry_run.";
    RECOVERY_DURATION = Histogram "holdfast.recovery.duration" "s" ["kind"] "From the first sight of a fault to its verified repair.", DURATION;
    RECOVERY_DENIALS = Counter "holdfast.recovery.gate.denials" "{denial}" ["gate"] "Plans that a gate of the policy denied.";
    RECOVERY_ALERTS = Counter "holdfast.recovery.alerts" "{message}" ["receiver", "outcome"] "Messages of the recovery daemon to operators, by receiver (webhook, alertmanager) and outcome (sent, failed).";
    RECOVERY_BRAKE = Gauge "holdfast.recovery.brake" "{brake}" [] "1 while the brake is on.";
    RECOVERY_NODE_PAUSED = Gauge "holdfast.recovery.node.paused" "{node}" ["node"] "1 while an operator has paused the repair of this node alone.";
    RECOVERY_HALTED = Gauge "holdfast.recovery.halted" "{daemon}" [] "1 while the audit can't be written or the daemon's rounds have stalled, and therefore nothing is repaired.";
    RECOVERY_START_BLOCKED = Gauge "holdfast.recovery.start_blocked" "{daemon}" [] "1 if the daemon refused its config at the last reload, and so would not start again.";
    RECOVERY_FAULTS = Gauge "holdfast.recovery.faults" "{fault}" ["kind"] "Faults that the last round left open.";
    RECOVERY_ROUND_DURATION = Histogram "holdfast.recovery.round.duration" "s" [] "Time of one round: look, decide, write down, act.", DURATION;
    RECOVERY_LAST_ACTION = Gauge "holdfast.recovery.last.action.timestamp" "s" [] "Unix time of the last step taken, 0 before any.";
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn names_are_unique_and_follow_the_conventions() {
        let names: BTreeSet<_> = ALL.iter().map(|m| m.prometheus_name()).collect();
        assert_eq!(names.len(), ALL.len());
        for metric in ALL {
            assert!(
                ["holdfast.", "http.", "process."].iter().any(|begin| metric.name.starts_with(begin)),
                "{}",
                metric.name
            );
            assert_eq!(metric.kind == Kind::Histogram, !metric.boundaries.is_empty(), "{}", metric.name);
            assert!(metric.boundaries.windows(2).all(|w| w[0] < w[1]), "{}", metric.name);
            assert!(
                metric.unit == "s" || metric.unit == "By" || metric.unit.starts_with('{'),
                "{}",
                metric.unit
            );
            assert!(metric.help.ends_with('.'), "{}", metric.name);
        }
    }
}
