//! A client written against release d1965f2. It must keep compiling and working without a change.

use api::cluster::{Leadership, Transfer};
use api::service::{CheckIn, CheckedIn, IncidentNote, RepairPause, ServiceReport, StrayCall};
use client::{Client, ClientError, Repeat};
use serde_json::Value;

pub async fn run(addresses: Vec<String>) -> Result<(), ClientError> {
    let client = Client::new(addresses)?;
    let note = IncidentNote {
        cause: "crashed".into(),
        nodes: vec!["node-2".into()],
        host_evidence: None,
        repairing: false,
        status: "paused".into(),
        retry: None,
    };
    let pause = RepairPause { version: 1, why: Some("upgrade".into()) };
    let check_in = CheckIn {
        id: "d1965f2".into(),
        host: "host".into(),
        listen: String::new(),
        pause: pause.clone(),
        notes: vec![note],
    };
    let answer: CheckedIn = client.post("/api/admin/check_in", &check_in, Repeat::Idempotent).await?;
    assert_eq!(answer.pause, pause);

    let ServiceReport { report, service } = client.get("/api/report").await?;
    assert_eq!(service.unwrap().daemons[0].check_in, check_in);
    let stay = Transfer { to: Some(report.status.node_id) };
    let after: Leadership = client.post("/api/cluster/transfer", &stay, Repeat::Never).await?;
    assert_eq!(after.leader, stay.to);

    let elsewhere = StrayCall {
        cluster_id: "another".into(),
        home_cluster_id: "home".into(),
        peers: Vec::new(),
        by_hand: false,
    };
    let refused = client.post::<_, Value>("/api/admin/set_aside", &elsewhere, Repeat::Never).await;
    assert!(matches!(refused, Err(ClientError::Problem(_))), "{refused:?}");
    Ok(())
}

/// Builds each struct by a literal, which stops compiling when a field is added, removed or given another type.
macro_rules! literals {
    ($($name:ident { $($field:ident: $type:ty),* })*) => {
        $(let _ = |$($field: $type),*| $name { $($field),* };)*
    };
}

/// Every public path of the release, with the fields of its structs and the variants of its exhaustive enums.
#[allow(unused_imports)]
const _: () = {
    {
        use api::{
            AccessRole, BUILD, BY_PROGRAM, Client, ClientError, ErrorCode, FORWARDED_BY, IDEMPOTENCY_KEY,
            IDEMPOTENCY_REPLAYED, Problem, SERVED_BY, VERSION, client, http,
        };
    }
    {
        use api::access::{LoggedIn, Login, Role, TokenHolder};
        literals! {
            Login { username: String, password: String }
            LoggedIn { token: String, role: Role, expires_at: jiff::Timestamp }
            TokenHolder { name: String, role: Role, verified: bool }
        }
        let _ = |value: Role| match value {
            Role::Admin | Role::Operator | Role::Worker | Role::Viewer | Role::Node => {}
        };
    }
    {
        use api::admin::{
            AdminCall, Cancelled, CleanedUp, ForceSyncStarted, IntegrityCheck, Rebuilt, SnapshotTaken,
            Verified,
        };
        use jiff::Timestamp;
        literals! {
            AdminCall { epoch: Option<u64>, cluster_id: Option<String>, by_hand: bool, why: Option<String>,
                id: Option<String> }
            IntegrityCheck { part: String, checked_at: Timestamp, sound: bool, checked: u64, took_ms: u64,
                detail: String }
            Verified { sound: bool, parts: Vec<IntegrityCheck> }
            Rebuilt { index: u64, tasks: u64, quarantined: Option<String>, history_follows: bool }
            SnapshotTaken { index: u64, term: u64, bytes: u64, hash: String }
            CleanedUp { steps: Vec<String>, bytes_before: u64, bytes_after: u64 }
            Cancelled { cancelled: Vec<String>, left: Vec<String> }
            ForceSyncStarted { operation: String }
        }
    }
    {
        use api::cluster::{
            AddMember, CanLose, Check, CheckpointRecord, ConfigReload, ConfigStanding, DISK_PLENTY_BYTES,
            Goodbye, Health, HealthStatus, Leadership, LogEntry, LogLine, LogLines, LogPage, Maintenance,
            Member, MemberChanged, Members, NOT_CONFIGURED, NamedLease, NamedLeaseRequest, Operation,
            Operations, PartHealth, PeerStatus, Progress, Rejoin, RejoinStarted, Report, Resources, Role,
            SettingRecord, Settings, Slots, StateChecksum, Status, SwitchMaintenance, Transfer, Unplaceable,
        };
        use api::task::TaskState;
        use api::worker::WorkerState;
        use jiff::Timestamp;
        use std::collections::BTreeMap;
        literals! {
            PeerStatus { node_id: String, address: String, reachable: bool, last_contact_ms: Option<u64>,
                rtt_ms: Option<f64>, match_index: Option<u64>, clock_offset_ms: Option<i64>,
                error: Option<String>, goodbye: Option<Goodbye> }
            Goodbye { boot_nonce: String, ago_ms: u64 }
            Maintenance { enabled: bool, since: Option<Timestamp>, by: Option<String> }
            SwitchMaintenance { by: Option<String> }
            Status { node_id: String, cluster_id: Option<String>, restored_from: Option<String>, role: Role,
                role_detail: Option<String>, current_leader: Option<String>, leader_address: Option<String>,
                term: u64, commit_index: u64, applied_index: u64, first_log_index: u64, last_log_index: u64,
                snapshot_index: u64, voters: Vec<String>, learners: Vec<String>, peers: Vec<PeerStatus>,
                tasks: BTreeMap<TaskState, u64>, workers: BTreeMap<WorkerState, u64>, slots: Slots,
                held_workers: BTreeMap<String, String>, maintenance: Maintenance, uptime_seconds: f64,
                version: String, pid: u32, boot_nonce: String, leader_changes: u64, elections: Option<u64>,
                forced_handovers: u64, warnings: Vec<String> }
            Slots { busy: u64, total: u64 }
            Check { name: String, status: HealthStatus, detail: String }
            Health { status: HealthStatus, checks: Vec<Check> }
            PartHealth { healthy: bool, details: BTreeMap<String, serde_json::Value> }
            CheckpointRecord { index: u64, checksum: String, log_chain: String }
            StateChecksum { checksum: String, applied_index: u64, term: u64, log_chain: String,
                checkpoints: Vec<CheckpointRecord>, integrity: Option<api::admin::IntegrityCheck> }
            Resources { cpu_usage: f64, memory_usage: f64, disk_usage: f64, memory_bytes: u64,
                memory_total_bytes: u64, disk_free_bytes: u64, disk_total_bytes: u64, data_dir_bytes: u64,
                open_fds: u64, max_fds: u64, threads: u64 }
            Operation { id: String, kind: String, started_at: Timestamp, duration_seconds: f64,
                detail: String }
            Operations { operations: Vec<Operation> }
            Progress { raft_turns: u64, log_syncs: u64, log_busy_ms: u64, applied_entries: u64,
                apply_busy_ms: u64 }
            Report { now: Timestamp, status: Status, health: Health, db: PartHealth, log: PartHealth,
                state_checksum: StateChecksum, resources: Resources, operations: Operations,
                progress: Progress, totals: BTreeMap<String, u64>,
                performance: api::performance::Performance, config: ConfigStanding,
                config_differs: Vec<String>, unplaceable: Vec<Unplaceable> }
            Unplaceable { tasks: u64, why: String }
            ConfigStanding { file: Option<String>, loaded_at: Option<Timestamp>, zone: Option<String>,
                reloads: u64, last_reload: Option<ConfigReload> }
            ConfigReload { at: Timestamp, applied: Vec<String>, needs_restart: Vec<String>,
                faults: Vec<String> }
            LogEntry { index: u64, term: u64, kind: String, bytes: usize, commands: Vec<serde_json::Value> }
            LogPage { first_index: u64, last_index: u64, entries: Vec<LogEntry> }
            NamedLeaseRequest { holder: String, ttl_ms: u64 }
            NamedLease { name: String, holder: String, epoch: u64, ttl_ms: u64, cluster_id: String }
            SettingRecord { name: String, value: u64, default: u64, min: u64, max: u64, help: String }
            Settings { index: u64, settings: Vec<SettingRecord> }
            LogLine { seq: u64, at: Timestamp, level: String, target: String, message: String,
                fields: BTreeMap<String, String> }
            LogLines { lines: Vec<LogLine>, next: u64, lost_lines: u64 }
            Member { node_id: String, address: Option<String>, voter: bool, leader: bool, reachable: bool,
                last_contact_ms: Option<u64>, lag_entries: Option<u64>, takes_place_of: Option<String> }
            Members { members: Vec<Member>, joint: bool, machine_version: u32 }
            AddMember { address: String, replaces: Option<String>, learner: bool }
            MemberChanged { node_id: String, index: Option<u64> }
            Rejoin { node_id: String }
            RejoinStarted { node_id: String, operation: Option<String> }
            CanLose { node: String, can_lose: bool, why: String }
            Transfer { to: Option<String> }
            Leadership { leader: Option<String>, term: u64 }
        }
        let _ = |value: Role| match value {
            Role::Leader
            | Role::Follower
            | Role::Candidate
            | Role::Learner
            | Role::Uninitialised
            | Role::Joining
            | Role::Suspect
            | Role::Failed
            | Role::Removed => {}
        };
        let _ = |value: HealthStatus| match value {
            HealthStatus::Ok | HealthStatus::Degraded | HealthStatus::Failing => {}
        };
    }
    {
        use api::config::{
            ConfigError, from_object, from_value, nearest, overlay_env, read_object, read_with_warnings,
        };
        let _ = |value: ConfigError| match value {
            ConfigError::Read { path: _, source: _ }
            | ConfigError::Json { path: _, line: _, column: _, message: _ }
            | ConfigError::NotAnObject { path: _ }
            | ConfigError::UnknownKey { key: _, nearest: _ }
            | ConfigError::Missing { key: _, variable: _ }
            | ConfigError::Invalid { key: _, message: _ }
            | ConfigError::Many(_) => {}
        };
    }
    {
        use api::divergence::{Divergence, DivergenceReport, FieldDifference, RecordDifference};
        use jiff::Timestamp;
        literals! {
            DivergenceReport { last: Option<Divergence> }
            Divergence { node: String, reference: String, compared_at: Timestamp,
                agreed_at_index: Option<u64>, differed_at_index: Option<u64>, count: u64, complete: bool,
                records: Vec<RecordDifference> }
            RecordDifference { name: String, fields: Vec<FieldDifference> }
            FieldDifference { field: String, value: Option<String>, reference_value: Option<String> }
        }
    }
    {
        use api::error::{ErrorCode, Problem};
        literals! {
            Problem { kind: String, title: String, status: u16, detail: String, code: ErrorCode,
                retryable: bool, leader: Option<String> }
        }
    }
    {
        use api::event::{ClusterEvent, EventList};
        use jiff::Timestamp;
        literals! {
            ClusterEvent { id: String, at: Timestamp, node_id: String, kind: String, subject: String,
                detail: String, index: Option<u64>, term: u64 }
            EventList { events: Vec<ClusterEvent>, next: String, gap: bool }
        }
    }
    {
        use api::failpoint::{Point, When};
        literals! {
            Point { name: String, when: When }
        }
        let _ = |value: When| match value {
            When::Start
            | When::Founding
            | When::Write
            | When::Snapshot
            | When::Install
            | When::Sync
            | When::Rejoin
            | When::Torn
            | When::Database
            | When::Fence
            | When::Recover
            | When::Restore => {}
        };
    }
    {
        use api::metrics::{
            ALL, APPLY_DURATION, BACKUP_LAST, BACKUPS, BUILD_INFO, COUNT, DATA_SIZE, DISK_FREE, DISK_SIZE,
            DURATION, FORMER_PROCESS_CPU, FORMER_PROCESS_FDS, FORMER_PROCESS_FDS_LIMIT,
            FORMER_PROCESS_MEMORY, FORMER_PROCESS_MEMORY_LIMIT, FORMER_PROCESS_THREADS, HEALTH_CHECK,
            HTTP_CONNECTIONS, HTTP_CONNECTIONS_REFUSED, HTTP_REQUEST_DURATION, INTEGRITY_CHECKS,
            INTEGRITY_DAMAGED, INTEGRITY_LAST_CHECK, Kind, LATENCY, LOG_LINES_LOST, LOG_SYNC_DURATION,
            LOG_SYNC_ENTRIES, MAINTENANCE, MEMBERS, MENDS, MONITOR_ANOMALIES, MONITOR_DETECTION_DELAY,
            MONITOR_EVIDENCE, MONITOR_HISTORY_LOST, MONITOR_HISTORY_SIZE, MONITOR_INCIDENT,
            MONITOR_INCIDENT_START, MONITOR_NODES, MONITOR_REPAIRING, MONITOR_ROUND_DURATION,
            MONITOR_ROUND_LATE, MONITOR_ROUNDS_DROPPED, MONITOR_SCRAPE_DURATION, MONITOR_SCRAPE_FAILURES,
            MONITOR_SERVICE, MONITOR_SOURCES_FAILING, Metric, NODE_ACCEPTING, NODE_PERSISTING, NODE_UPTIME,
            OTLP_ITEMS, PEER_BYTES, PEER_CLOCK_OFFSET, PEER_LAG, PEER_LAST_CONTACT, PEER_MESSAGES,
            PEER_REACHABLE, PEER_RTT, PROCESS_CPU, PROCESS_FDS, PROCESS_FDS_LIMIT, PROCESS_MEMORY,
            PROCESS_MEMORY_LIMIT, PROCESS_THREADS, RAFT_APPLIED_INDEX, RAFT_COMMIT_DURATION,
            RAFT_COMMIT_INDEX, RAFT_ELECTIONS, RAFT_ENTRY_COMMANDS, RAFT_HAS_LEADER, RAFT_LAST_INDEX,
            RAFT_LEADER_CHANGES, RAFT_PROPOSAL_DURATION, RAFT_PROPOSALS, RAFT_READS, RAFT_ROLE,
            RAFT_SNAPSHOT_INDEX, RAFT_TERM, RECOVERY_ALERTS, RECOVERY_ATTEMPTS, RECOVERY_BRAKE,
            RECOVERY_DENIALS, RECOVERY_DURATION, RECOVERY_FAULTS, RECOVERY_HALTED, RECOVERY_LAST_ACTION,
            RECOVERY_OUTCOMES, RECOVERY_ROUND_DURATION, RUNS_ENDED, RUNS_RUNNING, SNAPSHOT_DURATION,
            SNAPSHOT_FAILURES, SNAPSHOT_FETCHES, SNAPSHOT_SIZE, STATE_CHECKPOINT_INDEX, STORE_APPLIED_INDEX,
            STORE_BATCH, STORE_BYTES, STORE_DURATION, STORE_HEALTHY, STORE_LAG, SUBMISSIONS_REFUSED,
            TASK_QUEUE_WAIT, TASK_RUN_TIME, TASKS, TASKS_CANCELLED, TASKS_COMPLETED, TASKS_EXPIRED,
            TASKS_FAILED, TASKS_OLDEST_PENDING, TASKS_RETRIED, TASKS_SUBMITTED, TASKS_UNPLACEABLE,
            TASKS_WAITING, TESTS, TLS_CERTIFICATE_END, WORK, WORKER_CAPACITY, WORKER_CONNECTED, WORKER_SLOTS,
            WORKER_TASK_DURATION, WORKER_TASKS, WORKERS, WORKERS_FAILING, WORKERS_HELD, WORKERS_SLOWEST,
        };
        literals! {
            Metric { name: &'static str, unit: &'static str, kind: Kind, help: &'static str,
                labels: &'static [&'static str], boundaries: &'static [f64] }
        }
        let _ = |value: Kind| match value {
            Kind::Counter | Kind::Gauge | Kind::Histogram => {}
        };
    }
    {
        use api::metrics_page::{page, program};
    }
    {
        use api::name::{
            MAX_NODE_ID_BYTES, MAX_REASON_CHARS, abridged, fault, fault_of_address, fault_of_host,
            fault_of_node_id, fault_of_text, is_loopback, one_line, without_escapes,
        };
    }
    {
        use api::openmetrics::answer;
    }
    {
        use api::performance::{Latency, Performance};
        literals! {
            Performance { writes: u64, writes_failed: u64, reads: u64, requests: u64, requests_failed: u64,
                commit: Latency, log_sync: Latency }
            Latency { sum_seconds: f64, buckets: Vec<u64> }
        }
    }
    {
        use api::run::{
            BatchResult, Case, Checkout, DEFAULT_GRACE_SECONDS, DEFAULT_STUCK_AFTER_SECONDS, EndRun,
            MAX_ORIGIN_BYTES, NewRun, NotCollected, RunPage, RunRecord, RunStanding, RunStarted, RunState,
            RunTasks, RunTest, RunTestPage, RunWorker, RunWorkers, RunningBatch, RunningBatches, TESTS,
            TestBatch, TestCounts, TestHistory, TestHistoryPage, TestOutcome, TestResult,
        };
        use jiff::Timestamp;
        use serde_json::value::RawValue;
        use std::collections::BTreeMap;
        literals! {
            NewRun { run_id: String, name: String, project: Option<String>, commit: Option<String>,
                started_by: Option<String>, labels: BTreeMap<String, String>, tests: u32,
                not_collected: Vec<NotCollected>, origin: Option<Box<RawValue>>, grace_seconds: Option<f64>
                }
            NotCollected { place: String, message: String }
            RunStarted { run: u64, index: u64 }
            TestCounts { passed: u32, failed: u32, errors: u32, skipped: u32, flaky: u32 }
            RunTasks { waiting: u32, running: u32, completed: u32, failed: u32, cancelled: u32 }
            RunRecord { run: u64, spec: NewRun, state: RunState, reason: Option<String>,
                outcomes: TestCounts, more_tests: u32, tasks: RunTasks, started_at: Timestamp,
                finished_at: Option<Timestamp> }
            RunPage { runs: Vec<RunRecord>, next: Option<u64> }
            EndRun { cancelled_because: Option<String> }
            RunStanding { state: RunState, index: u64 }
            RunTest { run: u64, result: TestResult, flaky: bool, worker_id: String, task_id: String,
                finished_at: Timestamp }
            RunTestPage { tests: Vec<RunTest>, total: u64, next: Option<u64> }
            RunningBatch { task_id: String, worker_id: String, since: Timestamp, tests: u32,
                test: Option<String> }
            RunningBatches { batches: Vec<RunningBatch> }
            RunWorker { worker_id: String, tests: u64, failed: u64, flaky: u64, seconds: f64 }
            RunWorkers { workers: Vec<RunWorker> }
            TestHistory { test: String, runs: u32, failed: u32, flaky: u32, seconds: f64, last_run: u64 }
            TestHistoryPage { tests: Vec<TestHistory>, total: u64 }
            TestBatch { runner: String, program: String, arguments: Vec<String>, cwd: String,
                env: BTreeMap<String, String>, places: Vec<String>, tests: Vec<String>,
                again: Option<TestOutcome>, session: Option<String>, stuck_after_seconds: Option<f64>,
                checkout: Option<Checkout> }
            Checkout { commit: String, changes: BTreeMap<String, String>, place: String }
            TestResult { test: String, outcome: TestOutcome, seconds: f64, message: Option<String>,
                output: Option<String>, case: Option<Case> }
            Case { of: String, class: String }
            BatchResult { tests: Vec<TestResult>, error: Option<String>, output: String,
                duration_seconds: f64 }
        }
        let _ = |value: RunState| match value {
            RunState::Running | RunState::Finished | RunState::Cancelled => {}
        };
        let _ = |value: TestOutcome| match value {
            TestOutcome::Passed | TestOutcome::Failed | TestOutcome::Error | TestOutcome::Skipped => {}
        };
    }
    {
        use api::admin::AdminCall;
        use api::cluster::Report;
        use api::service::{
            CheckIn, CheckedIn, Contain, Containment, DaemonContact, IncidentNote, MAX_CONTAINMENT_MS,
            MAX_DAEMONS, MAX_NOTE_CHARS, MAX_NOTES, MAX_TIMER_FACTOR, NO_METRICS, Obstacle, Reason,
            RepairPause, Service, ServiceReport, StrayCall,
        };
        use std::collections::BTreeMap;
        literals! {
            ServiceReport { report: Report, service: Option<Service> }
            Service { refuses: Option<Obstacle>, cannot_persist: Option<Obstacle>, commit_wait_ms: u64,
                refusals: BTreeMap<String, u64>, failing_ms: u64, last_error: Option<String>,
                memory_limit_bytes: u64, cpu_wait_percent: f64, stalls: u64, isolations: u64,
                election_timeout_ms: u64, containment: Option<Containment>, held_client_data: bool,
                daemons: Vec<DaemonContact> }
            Obstacle { reason: Reason, detail: String }
            Containment { timer_factor: u32, avoid_leadership: bool, shed_reads: bool, ttl_ms: u64 }
            Contain { call: AdminCall, containment: Containment }
            StrayCall { cluster_id: String, home_cluster_id: String, peers: Vec<String>, by_hand: bool }
            RepairPause { version: u64, why: Option<String> }
            CheckIn { id: String, host: String, listen: String, pause: RepairPause, notes: Vec<IncidentNote>
                }
            IncidentNote { cause: String, nodes: Vec<String>, host_evidence: Option<String>,
                repairing: bool, status: String, retry: Option<String> }
            DaemonContact { check_in: CheckIn, age_ms: u64 }
            CheckedIn { boot_nonce: String, cluster_id: Option<String>, term: u64, trouble: Option<String>,
                pause: RepairPause, daemons: Vec<DaemonContact> }
        }
    }
    {
        use api::task::{
            Attempt, AttemptOutcome, BatchSubmitted, CommandConfig, CommandLine, CommandOutput,
            DEFAULT_MAX_RETRIES, DEFAULT_PRIORITY, DEFAULT_RETRY_BACKOFF_SECONDS, DEFAULT_TIMEOUT_SECONDS,
            MAX_ALTERNATIVES, MAX_BATCH_TASKS, MAX_PRIORITY, MAX_TASK_ID_BYTES, NewBatch, NewTask,
            PAGE_DEFAULT, PAGE_MAX, RETRY_DEFAULT, RETRY_MAX, ReportedStatus, Requirements, ResultReport,
            Retried, RetryMany, Submitted, TaskPage, TaskRecord, TaskStanding, TaskState, timeout_source,
        };
        use jiff::Timestamp;
        use serde_json::value::RawValue;
        use std::collections::BTreeMap;
        literals! {
            Requirements { labels: BTreeMap<String, String>, resources: BTreeMap<String, u64>,
                any_of: Vec<BTreeMap<String, String>> }
            NewTask { task_id: Option<String>, kind: String, priority: Option<u8>,
                config: Option<Box<RawValue>>, requirements: Option<Requirements>,
                timeout_seconds: Option<f64>, max_retries: Option<u32>, retry_backoff_seconds: Option<f64>,
                run: Option<u64> }
            CommandConfig { command: CommandLine, cwd: Option<String>, env: BTreeMap<String, String>,
                output_limit_bytes: Option<usize> }
            CommandOutput { exit_code: Option<i32>, signal: Option<i32>, timed_out: bool, stdout: String,
                stderr: String, dropped_bytes: u64, duration_seconds: f64 }
            Submitted { task_id: String, index: u64 }
            NewBatch { tasks: Vec<NewTask> }
            BatchSubmitted { accepted: usize, task_ids: Vec<String>, index: u64 }
            RetryMany { status: TaskState, kind: Option<String>, worker: Option<String>, limit: Option<u32>
                }
            Retried { retried: usize, more: bool, index: u64 }
            Attempt { attempt: u32, worker_id: String, token: u64, assigned_at: Timestamp,
                started_at: Option<Timestamp>, finished_at: Option<Timestamp>,
                outcome: Option<AttemptOutcome>, error: Option<String> }
            TaskRecord { task_id: String, kind: String, run: Option<u64>, priority: u8, state: TaskState,
                config: Box<RawValue>, requirements: Requirements, timeout_seconds: f64, max_retries: u32,
                retry_backoff_seconds: f64, created_at: Timestamp, finished_at: Option<Timestamp>,
                assigned_at: Option<Timestamp>, attempt: u32, worker_id: Option<String>, token: Option<u64>,
                error: Option<String>, attempts: Vec<Attempt>, result: Option<Box<RawValue>> }
            TaskPage { tasks: Vec<TaskRecord>, next: Option<String> }
            ResultReport { worker_id: String, token: u64, status: ReportedStatus,
                result: Option<Box<RawValue>>, error: Option<String>, started_at: Timestamp,
                finished_at: Timestamp, resources: Option<BTreeMap<String, u64>> }
            TaskStanding { task_id: String, state: TaskState, index: u64 }
        }
        let _ = |value: TaskState| match value {
            TaskState::Pending
            | TaskState::Assigned
            | TaskState::Running
            | TaskState::Completed
            | TaskState::Failed
            | TaskState::Cancelled => {}
        };
        let _ = |value: CommandLine| match value {
            CommandLine::Shell(_) | CommandLine::Argv(_) => {}
        };
        let _ = |value: AttemptOutcome| match value {
            AttemptOutcome::Completed
            | AttemptOutcome::Failed
            | AttemptOutcome::TimedOut
            | AttemptOutcome::LeaseExpired
            | AttemptOutcome::Cancelled
            | AttemptOutcome::HandedBack
            | AttemptOutcome::NotRun => {}
        };
        let _ = |value: ReportedStatus| match value {
            ReportedStatus::Completed | ReportedStatus::Failed | ReportedStatus::NotRun => {}
        };
    }
    {
        use api::unique::{Unique, map, maps};
    }
    {
        use api::error::Problem;
        use api::task::{ReportedStatus, TaskState};
        use api::worker::{
            Drain, FinishedAttempt, HEARTBEAT_INTERVAL_MS, Heartbeat, HeartbeatAnswer, ID_LABEL,
            LEASE_TTL_MS, LeaseAnswer, LeaseRequest, LeasedTask, MAX_LEASE_WAIT_MS, MAX_RESULTS, MAX_SLOTS,
            MAX_TYPES, Register, Registered, ResultBatch, ResultVerdict, ResultVerdicts, WORKER_LOST_MS,
            WorkerList, WorkerRecord, WorkerState, held_text, misfit, satisfies, wanted,
        };
        use jiff::Timestamp;
        use serde_json::value::RawValue;
        use std::collections::BTreeMap;
        literals! {
            Register { worker_id: String, instance: Option<String>, labels: BTreeMap<String, String>,
                resources: BTreeMap<String, u64>, slots: u32, types: Vec<String>, host: Option<String> }
            Registered { worker_id: String, heartbeat_interval_ms: u64, lease_ttl_ms: u64,
                lost_after_ms: u64 }
            Heartbeat { instance: Option<String>, tokens: Vec<u64>, tests: BTreeMap<u64, String> }
            HeartbeatAnswer { cancel: Vec<u64>, draining: bool }
            Drain { instance: Option<String>, stopped: bool, hand_back: Vec<u64> }
            LeaseRequest { instance: Option<String>, slots: u32, wait_ms: u64, tokens: Vec<u64>,
                reporting: Vec<u64> }
            LeaseAnswer { tasks: Vec<LeasedTask>, cancel: Vec<u64>, draining: bool }
            ResultBatch { instance: Option<String>, results: Vec<FinishedAttempt> }
            FinishedAttempt { task_id: String, token: u64, status: ReportedStatus,
                result: Option<Box<RawValue>>, error: Option<String>, started_at: Timestamp,
                finished_at: Timestamp, resources: Option<BTreeMap<String, u64>>,
                traceparent: Option<String> }
            ResultVerdicts { results: Vec<ResultVerdict> }
            ResultVerdict { task_id: String, token: u64, state: Option<TaskState>, problem: Option<Problem>
                }
            LeasedTask { task_id: String, kind: String, config: Box<RawValue>, priority: u8, attempt: u32,
                token: u64, timeout_seconds: f64, default_timeout: bool, kill_grace_seconds: f64,
                lease_expires_at: Timestamp, traceparent: Option<String> }
            WorkerRecord { worker_id: String, state: WorkerState, labels: BTreeMap<String, String>,
                resources: BTreeMap<String, u64>, slots: u32, running: u32, types: Vec<String>,
                host: Option<String>, instance: Option<String>, held_because: Option<String>,
                registered_at: Timestamp, last_seen_ms: Option<u64> }
            WorkerList { workers: Vec<WorkerRecord> }
        }
        let _ = |value: WorkerState| match value {
            WorkerState::Active
            | WorkerState::Busy
            | WorkerState::Draining
            | WorkerState::Lost
            | WorkerState::Stopped
            | WorkerState::Held => {}
        };
    }
    {
        use client::{Client, ClientError, Repeat, error_chain, last_link};
        let _ = |value: Repeat| match value {
            Repeat::Idempotent | Repeat::Never => {}
        };
        let _ = |value: ClientError| match value {
            ClientError::Problem(_)
            | ClientError::Unreachable { waited_ms: _, addresses: _, last: _ }
            | ClientError::UnknownOutcome { address: _, why: _ }
            | ClientError::Malformed { address: _, why: _ }
            | ClientError::NoAddress
            | ClientError::Access(_) => {}
        };
    }
    {
        use client::body::{BodyError, MAX_BYTES, MAX_PAGE_BYTES, excerpt, json, read, refusal, text};
    }
    {
        use client::files::wait_for;
    }
    {
        use client::http::{
            Access, AccessError, TOKEN_VARIABLE, addresses, base_url, builder, install_crypto, marked, scheme,
        };
        let _ = |value: AccessError| match value {
            AccessError::File { what: _, path: _, source: _ }
            | AccessError::Content { what: _, path: _, why: _ }
            | AccessError::Variable(_)
            | AccessError::Mixed { secure: _, plain: _ }
            | AccessError::Client(_) => {}
        };
    }
};
