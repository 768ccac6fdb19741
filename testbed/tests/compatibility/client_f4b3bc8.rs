//! A client written against release f4b3bc8. It must keep compiling and working without a change.

use api::ErrorCode;
use api::client::Repeat;
use api::http::Access;
use api::task::{NewTask, Submitted, TaskRecord, TaskState};
use api::{Client, ClientError};
use std::time::Duration;

pub async fn run(addresses: Vec<String>) -> Result<(), ClientError> {
    let client = Client::with_access(addresses, Access::load(None, None, None)?)?
        .with_deadline(Duration::from_secs(60));
    let mut keys = serde_json::from_str(r#"{"task_id": "f4b3bc8", "type": "noop"}"#).unwrap();
    api::config::overlay_env(&mut keys, &["priority"], &[], |name| (name == "PRIORITY").then(|| "7".into()));
    let task: NewTask = api::config::from_object(keys).unwrap();
    let Submitted { task_id, index: _ } = client.post("/api/tasks", &task, Repeat::Idempotent).await?;
    let stored: TaskRecord = client.get(&format!("/api/tasks/{task_id}")).await?;
    assert_eq!((stored.task_id.as_str(), stored.priority, stored.state), ("f4b3bc8", 7, TaskState::Pending));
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
        use api::client::{Client, ClientError, Repeat, error_chain, last_link};
    }
    {
        use api::cluster::{
            AddMember, CanLose, Check, CheckpointRecord, ConfigReload, ConfigStanding, Goodbye, Health,
            HealthStatus, Leadership, LogEntry, LogLine, LogLines, LogPage, Maintenance, Member,
            MemberChanged, Members, NamedLease, NamedLeaseRequest, Operation, Operations, PartHealth,
            PeerStatus, Progress, Rejoin, RejoinStarted, Report, Resources, Role, SettingRecord, Settings,
            StateChecksum, Status, SwitchMaintenance, Transfer,
        };
    }
    {
        use api::config::{ConfigError, from_object, from_value, nearest, overlay_env, read_object};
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
        use api::http::{Access, AccessError, TOKEN_VARIABLE, addresses, builder, install_crypto, scheme};
    }
    {
        use api::{
            AccessRole, ErrorCode, FORWARDED_BY, IDEMPOTENCY_KEY, IDEMPOTENCY_REPLAYED, Problem, SERVED_BY,
            VERSION,
        };
    }
    {
        use api::metrics::{
            ALL, APPLY_DURATION, BACKUP_LAST, BACKUPS, BUILD_INFO, COUNT, DATA_SIZE, DISK_FREE, DISK_SIZE,
            DURATION, HEALTH_CHECK, HTTP_CONNECTIONS, HTTP_CONNECTIONS_REFUSED, HTTP_REQUEST_DURATION,
            INTEGRITY_CHECKS, INTEGRITY_DAMAGED, INTEGRITY_LAST_CHECK, Kind, LATENCY, LOG_LINES_LOST,
            LOG_SYNC_DURATION, LOG_SYNC_ENTRIES, MAINTENANCE, MEMBERS, MENDS, MONITOR_ANOMALIES,
            MONITOR_DETECTION_DELAY, MONITOR_HISTORY_LOST, MONITOR_HISTORY_SIZE, MONITOR_NODES,
            MONITOR_ROUND_DURATION, MONITOR_ROUND_LATE, MONITOR_ROUNDS_DROPPED, MONITOR_SCRAPE_DURATION,
            MONITOR_SCRAPE_FAILURES, MONITOR_SOURCES_FAILING, Metric, NODE_UPTIME, OTLP_ITEMS, PEER_BYTES,
            PEER_CLOCK_OFFSET, PEER_LAG, PEER_LAST_CONTACT, PEER_MESSAGES, PEER_REACHABLE, PEER_RTT,
            PROCESS_CPU, PROCESS_FDS, PROCESS_FDS_LIMIT, PROCESS_MEMORY, PROCESS_MEMORY_LIMIT,
            PROCESS_THREADS, RAFT_APPLIED_INDEX, RAFT_COMMIT_DURATION, RAFT_COMMIT_INDEX, RAFT_ELECTIONS,
            RAFT_ENTRY_COMMANDS, RAFT_HAS_LEADER, RAFT_LAST_INDEX, RAFT_LEADER_CHANGES,
            RAFT_PROPOSAL_DURATION, RAFT_PROPOSALS, RAFT_READS, RAFT_ROLE, RAFT_SNAPSHOT_INDEX, RAFT_TERM,
            RECOVERY_ATTEMPTS, RECOVERY_BRAKE, RECOVERY_DENIALS, RECOVERY_DURATION, RECOVERY_FAULTS,
            RECOVERY_HALTED, RECOVERY_LAST_ACTION, RECOVERY_OUTCOMES, RECOVERY_ROUND_DURATION,
            SNAPSHOT_DURATION, SNAPSHOT_FAILURES, SNAPSHOT_FETCHES, SNAPSHOT_SIZE, STATE_CHECKPOINT_INDEX,
            STORE_APPLIED_INDEX, STORE_BATCH, STORE_BYTES, STORE_DURATION, STORE_HEALTHY, STORE_LAG,
            TASK_QUEUE_WAIT, TASK_RUN_TIME, TASKS, TASKS_CANCELLED, TASKS_COMPLETED, TASKS_EXPIRED,
            TASKS_FAILED, TASKS_RETRIED, TASKS_SUBMITTED, TLS_CERTIFICATE_END, WORKERS,
        };
    }
    {
        use api::metrics_page::{page, program};
    }
    {
        use api::openmetrics::answer;
    }
    {
        use api::performance::{Latency, Performance};
    }
    {
        use api::task::{
            Attempt, AttemptOutcome, BatchSubmitted, CommandConfig, CommandLine, CommandOutput,
            DEFAULT_MAX_RETRIES, DEFAULT_PRIORITY, DEFAULT_RETRY_BACKOFF_SECONDS, DEFAULT_TIMEOUT_SECONDS,
            MAX_BATCH_TASKS, MAX_PRIORITY, MAX_TASK_ID_BYTES, NewBatch, NewTask, PAGE_DEFAULT, PAGE_MAX,
            RETRY_DEFAULT, RETRY_MAX, ReportedStatus, Requirements, ResultReport, Retried, RetryMany,
            Submitted, TaskPage, TaskRecord, TaskStanding, TaskState,
        };
    }
    {
        use api::unique::{Unique, map, maps};
    }
    {
        use api::worker::{
            FinishedAttempt, HEARTBEAT_INTERVAL_MS, Heartbeat, HeartbeatAnswer, LEASE_TTL_MS, LeaseAnswer,
            LeaseRequest, LeasedTask, MAX_LEASE_WAIT_MS, MAX_RESULTS, MAX_SLOTS, Register, Registered,
            ResultBatch, ResultVerdict, ResultVerdicts, WORKER_LOST_MS, WorkerList, WorkerRecord,
            WorkerState, satisfies,
        };
    }
};
