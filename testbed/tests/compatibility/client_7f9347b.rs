//! A client written against release 7f9347b. It must keep compiling and working without a change.

use api::ErrorCode;
use api::task::{NewTask, Submitted, TaskRecord, TaskState};
use client::http::Access;
use client::{Client, ClientError, Repeat};
use std::time::Duration;

pub async fn run(addresses: Vec<String>) -> Result<(), ClientError> {
    let client = Client::with_access(addresses, Access::load(None, None, None)?)?
        .with_deadline(Duration::from_secs(60));
    let task = NewTask {
        task_id: Some("7f9347b".into()),
        kind: "noop".into(),
        priority: Some(7),
        config: None,
        requirements: None,
        timeout_seconds: None,
        max_retries: None,
        retry_backoff_seconds: None,
        run: None,
    };
    let Submitted { task_id, index: _ } = client.post("/api/tasks", &task, Repeat::Idempotent).await?;
    let stored: TaskRecord = client.get(&format!("/api/tasks/{task_id}")).await?;
    assert_eq!((stored.task_id.as_str(), stored.priority, stored.state), ("7f9347b", 7, TaskState::Pending));
    let missing = client.get::<TaskRecord>("/api/tasks/missing").await.unwrap_err();
    assert_eq!(missing.code(), Some(ErrorCode::UnknownTask));
    Ok(())
}

/// Every public path of the release.
#[allow(unused_imports)]
const _: () = {
    {
        use api::access::{LoggedIn, Login, Role};
    }
    {
        use api::admin::{
            AdminCall, Cancelled, CleanedUp, ForceSyncStarted, IntegrityCheck, Rebuilt, SnapshotTaken,
            Verified,
        };
    }
    {
        use api::cluster::{
            AddMember, CanLose, Check, CheckpointRecord, ConfigReload, ConfigStanding, DISK_PLENTY_BYTES,
            Goodbye, Health, HealthStatus, Leadership, LogEntry, LogLine, LogLines, LogPage, Maintenance,
            Member, MemberChanged, Members, NOT_CONFIGURED, NamedLease, NamedLeaseRequest, Operation,
            Operations, PartHealth, PeerStatus, Progress, Rejoin, RejoinStarted, Report, Resources, Role,
            SettingRecord, Settings, Slots, StateChecksum, Status, SwitchMaintenance, Transfer, Unplaceable,
        };
    }
    {
        use api::error::{ErrorCode, Problem};
    }
    {
        use api::event::{ClusterEvent, EventList};
    }
    {
        use api::failpoint::{Point, When};
    }
    {
        use api::{
            AccessRole, BUILD, BY_PROGRAM, ErrorCode, FORWARDED_BY, IDEMPOTENCY_KEY, IDEMPOTENCY_REPLAYED,
            Problem, SERVED_BY, VERSION,
        };
    }
    {
        use api::metrics::{
            ALL, APPLY_DURATION, BACKUP_LAST, BACKUPS, BUILD_INFO, COUNT, DATA_SIZE, DISK_FREE, DISK_SIZE,
            DURATION, HEALTH_CHECK, HTTP_CONNECTIONS, HTTP_CONNECTIONS_REFUSED, HTTP_REQUEST_DURATION,
            INTEGRITY_CHECKS, INTEGRITY_DAMAGED, INTEGRITY_LAST_CHECK, Kind, LATENCY, LOG_LINES_LOST,
            LOG_SYNC_DURATION, LOG_SYNC_ENTRIES, MAINTENANCE, MEMBERS, MENDS, MONITOR_ANOMALIES,
            MONITOR_DETECTION_DELAY, MONITOR_EVIDENCE, MONITOR_HISTORY_LOST, MONITOR_HISTORY_SIZE,
            MONITOR_NODES, MONITOR_ROUND_DURATION, MONITOR_ROUND_LATE, MONITOR_ROUNDS_DROPPED,
            MONITOR_SCRAPE_DURATION, MONITOR_SCRAPE_FAILURES, MONITOR_SOURCES_FAILING, Metric, NODE_UPTIME,
            OTLP_ITEMS, PEER_BYTES, PEER_CLOCK_OFFSET, PEER_LAG, PEER_LAST_CONTACT, PEER_MESSAGES,
            PEER_REACHABLE, PEER_RTT, PROCESS_CPU, PROCESS_FDS, PROCESS_FDS_LIMIT, PROCESS_MEMORY,
            PROCESS_MEMORY_LIMIT, PROCESS_THREADS, RAFT_APPLIED_INDEX, RAFT_COMMIT_DURATION,
            RAFT_COMMIT_INDEX, RAFT_ELECTIONS, RAFT_ENTRY_COMMANDS, RAFT_HAS_LEADER, RAFT_LAST_INDEX,
            RAFT_LEADER_CHANGES, RAFT_PROPOSAL_DURATION, RAFT_PROPOSALS, RAFT_READS, RAFT_ROLE,
            RAFT_SNAPSHOT_INDEX, RAFT_TERM, RECOVERY_ALERTS, RECOVERY_ATTEMPTS, RECOVERY_BRAKE,
            RECOVERY_DENIALS, RECOVERY_DURATION, RECOVERY_FAULTS, RECOVERY_HALTED, RECOVERY_LAST_ACTION,
            RECOVERY_OUTCOMES, RECOVERY_ROUND_DURATION, RUNS_ENDED, RUNS_RUNNING, SNAPSHOT_DURATION,
            SNAPSHOT_FAILURES, SNAPSHOT_FETCHES, SNAPSHOT_SIZE, STATE_CHECKPOINT_INDEX, STORE_APPLIED_INDEX,
            STORE_BATCH, STORE_BYTES, STORE_DURATION, STORE_HEALTHY, STORE_LAG, TASK_QUEUE_WAIT,
            TASK_RUN_TIME, TASKS, TASKS_CANCELLED, TASKS_COMPLETED, TASKS_EXPIRED, TASKS_FAILED,
            TASKS_OLDEST_PENDING, TASKS_RETRIED, TASKS_SUBMITTED, TASKS_UNPLACEABLE, TASKS_WAITING, TESTS,
            TLS_CERTIFICATE_END, WORK, WORKER_CAPACITY, WORKER_CONNECTED, WORKER_SLOTS, WORKER_TASK_DURATION,
            WORKER_TASKS, WORKERS, WORKERS_FAILING, WORKERS_HELD, WORKERS_SLOWEST,
        };
    }
    {
        use api::metrics_page::{page, program};
    }
    {
        use api::name::{
            MAX_NODE_ID_BYTES, MAX_REASON_CHARS, fault, fault_of_address, fault_of_host, fault_of_node_id,
            fault_of_text, is_loopback, one_line, without_escapes,
        };
    }
    {
        use api::openmetrics::answer;
    }
    {
        use api::performance::{Latency, Performance};
    }
    {
        use api::run::{
            BatchResult, Case, Checkout, DEFAULT_GRACE_SECONDS, DEFAULT_STUCK_AFTER_SECONDS, EndRun,
            MAX_ORIGIN_BYTES, NewRun, NotCollected, RunPage, RunRecord, RunStanding, RunStarted, RunState,
            RunTasks, RunTest, RunTestPage, RunWorker, RunWorkers, RunningBatch, RunningBatches, TESTS,
            TestBatch, TestCounts, TestHistory, TestHistoryPage, TestOutcome, TestResult,
        };
    }
    {
        use api::task::{
            Attempt, AttemptOutcome, BatchSubmitted, CommandConfig, CommandLine, CommandOutput,
            DEFAULT_MAX_RETRIES, DEFAULT_PRIORITY, DEFAULT_RETRY_BACKOFF_SECONDS, DEFAULT_TIMEOUT_SECONDS,
            MAX_BATCH_TASKS, MAX_PRIORITY, MAX_TASK_ID_BYTES, NewBatch, NewTask, PAGE_DEFAULT, PAGE_MAX,
            RETRY_DEFAULT, RETRY_MAX, ReportedStatus, Requirements, ResultReport, Retried, RetryMany,
            Submitted, TaskPage, TaskRecord, TaskStanding, TaskState, timeout_source,
        };
    }
    {
        use api::unique::{Unique, map, maps};
    }
    {
        use api::worker::{
            Drain, FinishedAttempt, HEARTBEAT_INTERVAL_MS, Heartbeat, HeartbeatAnswer, ID_LABEL,
            LEASE_TTL_MS, LeaseAnswer, LeaseRequest, LeasedTask, MAX_LEASE_WAIT_MS, MAX_RESULTS, MAX_SLOTS,
            Register, Registered, ResultBatch, ResultVerdict, ResultVerdicts, WORKER_LOST_MS, WorkerList,
            WorkerRecord, WorkerState, held_text, misfit, satisfies, wanted,
        };
    }
    {
        use client::files::wait_for;
    }
    {
        use client::http::{
            Access, AccessError, TOKEN_VARIABLE, addresses, builder, install_crypto, marked, scheme,
        };
    }
    {
        use client::{Client, ClientError, Repeat};
    }
};
