//! A client written against release 0.3.0 (d1c87e1). It must keep compiling and working without a change.

use api::history::ResultCounts;
use api::report::FullReport;
use client::{Client, ClientError};

pub async fn run(addresses: Vec<String>) -> Result<(), ClientError> {
    let client = Client::with_access(addresses, client::http::Access::default().without_proxy())?;

    let report: FullReport = client.get("/api/report").await?;
    assert!(report.facts.is_some());
    assert!(!client.contact().is_unreachable);

    let _: ResultCounts = client.get("/api/results/counts").await?;
    Ok(())
}

/// The public items that the release added to those of 32810c5.
#[allow(unused_imports, clippy::type_complexity)]
const _: () = {
    use jiff::Timestamp;
    use std::collections::BTreeMap;
    use std::time::{Duration, Instant};

    /// Names the fields of structs that can't be written as literals, because they are `non_exhaustive`.
    macro_rules! fields {
        ($($name:ident { $($field:ident: $type:ty),* })*) => {
            $(let _ = |value: $name| { $(let _: $type = value.$field;)* };)*
        };
    }

    {
        use api::{STILL_RUNNING, TOKEN_REFUSAL};
    }
    {
        use api::access::TokenRefusal;
        let _ = [TokenRefusal::Missing, TokenRefusal::Signature, TokenRefusal::Invalid];
        let _: fn(TokenRefusal) -> &'static str = TokenRefusal::as_str;
        let _: fn(&[u8]) -> TokenRefusal = TokenRefusal::of_header;
    }
    {
        use api::change::{Change, ChangeKind, MAX_CHANGE_CHARS, MAX_CHANGES, ReportedChange, thin_out};
        fields! {
            Change { at: Timestamp, kind: ChangeKind, place: String, subject: String,
                before: Option<String>, after: Option<String> }
            ReportedChange { change: Change, age_ms: u64 }
        }
        let _ = [
            ChangeKind::Program,
            ChangeKind::Config,
            ChangeKind::Setting,
            ChangeKind::Member,
            ChangeKind::Reboot,
            ChangeKind::Credential,
            ChangeKind::Restore,
            ChangeKind::WorkerLabels,
            ChangeKind::Order,
            ChangeKind::Other,
        ];
        let _: fn(ChangeKind) -> &'static str = ChangeKind::as_str;
        let _: &str = Change::REVOKED;
        let _: fn(Timestamp, ChangeKind, &str, &str) -> Change = Change::new;
        let _: fn(Change, Option<&str>, Option<&str>) -> Change = Change::with_values;
        let _: fn(&Change) -> Change = Change::bounded;
        let _: fn(&Change, &Change) -> bool = Change::says_the_same_as;
        let _: fn(Change, u64) -> ReportedChange = ReportedChange::new;
        let _ = |kinds: &mut Vec<ChangeKind>| thin_out(kinds, MAX_CHANGES, |kind| *kind);
        let _: fn(&Change) -> String = Change::to_string;
    }
    {
        use api::change::ReportedChange;
        use api::check_in::{CheckInAnswer, DaemonFacts, FullCheckIn, PauseEnds};
        use api::holds::{Holds, TakeOver};
        use api::last_words::LastWords;
        use api::repair::Repair;
        use api::service::{DaemonContact, IncidentNote, RepairPause};
        use api::witness::DaemonState;
        fields! {
            FullCheckIn { id: String, host: String, listen: String, pause: RepairPause,
                take_overs: Vec<TakeOver>, pause_ends: Option<PauseEnds>, notes: Vec<IncidentNote>,
                state: Option<DaemonState>, facts: Option<DaemonFacts> }
            CheckInAnswer { boot_nonce: String, cluster_id: Option<String>, term: u64,
                trouble: Option<String>, pause: RepairPause, take_overs: Vec<TakeOver>,
                daemons: Vec<DaemonContact>, informed: Vec<String>, maintenance: bool }
            PauseEnds { all: Option<Timestamp>, nodes: BTreeMap<String, Timestamp> }
            DaemonFacts { host: String, guards: Vec<String>, start_commands: BTreeMap<String, String>,
                changes: Vec<ReportedChange>, repairs: Vec<Repair>, last_words: Vec<LastWords> }
        }
        let _: fn(&FullCheckIn) -> Holds = FullCheckIn::holds;
        let _: fn(&FullCheckIn, u64) -> DaemonContact = FullCheckIn::contact;
        let _: fn(&CheckInAnswer) -> Holds = CheckInAnswer::holds;
        let _: fn(&mut DaemonFacts) = DaemonFacts::bound;
    }
    {
        use api::history::ResultCounts;
        use api::task::TaskState;
        fields! {
            ResultCounts { tasks: BTreeMap<TaskState, u64> }
        }
    }
    {
        use api::installation::Installation;
        let _ =
            [Installation::Container, Installation::Kubernetes, Installation::Process, Installation::Other];
        let _ = |unit: String| Installation::Systemd { unit };
    }
    {
        use api::last_words::{BrokenProgram, DiskFault, DiskState, Exit, LastWords, MAX_ERROR_CHARS};
        fields! {
            LastWords { node: String, exit: Exit, disk: Option<DiskFault>, program: Option<BrokenProgram> }
            Exit { status: Option<i32>, signal: Option<i32>, out_of_memory: bool,
                last_error: Option<String> }
            DiskFault { path: String, state: DiskState, error: String }
            BrokenProgram { path: String, changed_at: Option<Timestamp>, error: String }
        }
        let _ = [DiskState::ReadOnly, DiskState::Failing, DiskState::Full, DiskState::Other];
        let _: fn(&str, Exit) -> LastWords = LastWords::new;
        let _: fn(&LastWords) -> Option<&DiskFault> = LastWords::failed_disk;
        let _: fn(Option<i32>, Option<i32>) -> Exit = Exit::new;
        let _: fn(i32) -> Exit = Exit::of_container;
        let _: fn(&Exit) -> bool = Exit::is_own_failure;
        let _: fn(&mut Exit, &str) = Exit::quote;
        let _: fn(&str, DiskState, &str) -> DiskFault = DiskFault::new;
        let _: fn(&str, Option<Timestamp>, &str) -> BrokenProgram = BrokenProgram::new;
    }
    {
        use api::past::{
            CRASH_MEMORY_MS, CrashingWorker, FailingTasks, LostCapacity, MAX_CRASHES, RepeatedCrashes,
            StarvedRun, WorkTrends,
        };
        fields! {
            RepeatedCrashes { count: u32, first_ago_ms: u64, last_ago_ms: u64 }
            WorkTrends { crashing_workers: Vec<CrashingWorker>, lost_capacity: Option<LostCapacity>,
                failing_tasks: Option<FailingTasks>, starved_runs: Vec<StarvedRun> }
            CrashingWorker { worker_id: String, host: Option<String>, crashes: RepeatedCrashes }
            LostCapacity { worker_ids: Vec<String>, lost_workers: u64, slots_before: u64, slots_left: u64,
                waiting_before: u64, waiting: u64, waited_ms: u64 }
            FailingTasks { tasks: u32, failed: u32, workers: u32, passed_before_percent: u32,
                common_error: Option<String> }
            StarvedRun { run: u64, run_id: String, started_by: Option<String>, waited_ms: u64,
                is_outranked: bool }
        }
        let _: fn(Vec<u64>) -> Option<RepeatedCrashes> = RepeatedCrashes::among;
    }
    {
        use api::repair::{Blocker, Explanation, HostCommand, Repair, Watchdog};
        use api::service::IncidentNote;
        fields! {
            Repair { incident: Option<String>, cause: String, nodes: Vec<String>, in_hand: bool,
                blocker: Option<Blocker>, explanation: Explanation, host_evidence: Option<String> }
            Explanation { reason: String, advice: Option<String>, last_error: Option<String>,
                watchdog: Option<Watchdog>, retry: Option<HostCommand> }
            Watchdog { node: String, limit_seconds: u64, deadline: Timestamp }
            HostCommand { host: String, line: String }
        }
        let _ = [
            Blocker::Paused,
            Blocker::Maintenance,
            Blocker::TakenOver,
            Blocker::StoppedOnPurpose,
            Blocker::NotAllowed,
            Blocker::NoSafeStep,
            Blocker::NoAccessToProcess,
            Blocker::MightNotStart,
            Blocker::Uncertain,
            Blocker::Quorum,
            Blocker::OtherRepair,
            Blocker::NoLease,
            Blocker::Cooldown,
            Blocker::AttemptsSpent,
            Blocker::Unconfirmed,
            Blocker::Contained,
            Blocker::DryRun,
            Blocker::Halted,
            Blocker::Other,
        ];
        let _: fn(&Repair) -> bool = Repair::must_not_restart;
        let _: fn(&Repair) -> IncidentNote = Repair::note;
        let _: fn(Explanation, &str) -> Explanation = Explanation::advise;
        let _: fn(&str, u64, Timestamp) -> Watchdog = Watchdog::new;
        let _: fn(&str, &str) -> HostCommand = HostCommand::new;
        let _: fn(String) -> Explanation = Explanation::new;
        let _: fn(&Explanation) -> String = Explanation::to_string;
        let _: fn(&Watchdog) -> String = Watchdog::to_string;
    }
    {
        use api::change::ReportedChange;
        use api::check_in::DaemonFacts;
        use api::cluster::{
            ConfigStanding, Health, LogLine, Operations, PartHealth, Progress, Resources, StateChecksum,
            Status, Unplaceable,
        };
        use api::condition::Stated;
        use api::installation::Installation;
        use api::integrity::CheckOutcome;
        use api::past::{RepeatedCrashes, WorkTrends};
        use api::performance::Performance;
        use api::report::{FullReport, LinkFault, LogEvent, NodeFacts, ReachedLimit};
        use api::service::Service;
        use api::start::StartProgress;
        use api::witness::Witness;
        fields! {
            FullReport { now: Timestamp, status: Status, health: Health, db: PartHealth, log: PartHealth,
                state_checksum: StateChecksum, resources: Resources, operations: Operations,
                progress: Progress, totals: BTreeMap<String, u64>, performance: Performance,
                config: ConfigStanding, config_differs: Vec<String>, unplaceable: Vec<Unplaceable>,
                service: Option<Service>, witness: Option<Witness>, stated: Option<Stated>,
                facts: Option<NodeFacts> }
            NodeFacts { link_faults: BTreeMap<String, LinkFault>, refusing_limit: Option<ReachedLimit>,
                last_error_limit: Option<ReachedLimit>, exceeds_quota: bool, lacks_any_worker: bool,
                start: Option<StartProgress>, installation: Option<Installation>,
                start_fault: Option<String>, fork: Option<String>, metrics_fault: Option<String>,
                lost_log_instruction: Option<String>, state_check: Option<CheckOutcome>,
                unconfigured_members: Vec<String>, configured_non_members: Vec<String>,
                repeated_crashes: Option<RepeatedCrashes>, trends: WorkTrends, changes: Vec<ReportedChange>,
                daemons: BTreeMap<String, DaemonFacts> }
            ReachedLimit { setting: String, value: u64 }
        }
        let _ = [LinkFault::SecretDiffers, LinkFault::NameUnresolved, LinkFault::Other];
        let _ = [LogEvent::SelfRepair, LogEvent::LossAccepted];
        let _: fn(&mut NodeFacts) = NodeFacts::bound;
        let _: &str = ReachedLimit::UNFINISHED_TASKS;
        let _: fn(&str, u64) -> ReachedLimit = ReachedLimit::new;
        let _: &str = LogEvent::FIELD;
        let _: fn(LogEvent) -> &'static str = LogEvent::as_str;
        let _: fn(LogEvent, &LogLine) -> bool = LogEvent::is_in;
        let _ = |node: String| LinkFault::OtherNode { node };
        let _ = |fault: String| LinkFault::Certificate { fault };
    }
    {
        use api::run::{BRANCH_LABEL, PREPARING_LABEL, RunRecord, RunResult, UNCOMMITTED_LABEL};
        let _ = [RunResult::Passed, RunResult::Failed, RunResult::Incomplete, RunResult::NothingRan];
        let _: fn(RunResult) -> &'static str = RunResult::as_str;
        let _: fn(&RunRecord) -> bool = RunRecord::has_failures;
        let _: fn(&RunRecord) -> Option<RunResult> = RunRecord::result;
    }
    {
        use api::start::{STARTING, StartProgress, StartStage};
        fields! {
            StartProgress { stage: StartStage, bytes: u64, still_ms: u64 }
        }
        let _ = [
            StartStage::DataDirectory,
            StartStage::Database,
            StartStage::Log,
            StartStage::Snapshot,
            StartStage::Other,
        ];
        let _: fn(StartStage, u64, u64) -> StartProgress = StartProgress::new;
        let _: fn(StartStage) -> &'static str = StartStage::activity;
    }
    {
        use api::tree::{CONTENT_TYPE, LABEL, LABEL_VALUE, MAX_PIECES, MissingPieces, PieceList, VARIABLE};
        literals! {
            PieceList { pieces: Vec<String> }
            MissingPieces { missing: Vec<String>, is_wanted: bool, cache_bytes: u64 }
        }
    }
    {
        use api::run::TestOutcome;
        use api::trends::{
            MAX_RUNS, MAX_TESTS, MIN_PASSES, RECENT_PASSES, SLOWER_FACTOR, SLOWER_SECONDS, TestTrend,
            TestTrends, TrendVerdict,
        };
        fields! {
            TestTrends { runs: Vec<u64>, flaky: Vec<TestTrend>, flaky_total: u64, slowest: Vec<TestTrend>,
                slower: Vec<TestTrend>, slower_total: u64, compared: u64 }
            TestTrend { test: String, seconds: Option<f64>, earlier_seconds: Option<f64>,
                verdicts: Vec<TrendVerdict> }
            TrendVerdict { run: u64, outcome: TestOutcome, seconds: f64, flaky: bool }
        }
        let _: fn(u64, TestOutcome, f64) -> TrendVerdict = TrendVerdict::new;
    }
    {
        use api::witness::HeldIncident;
        let _: fn(&str, &str) -> String = HeldIncident::start_instruction;
    }
    {
        use api::worker::Registered;
        use api::worker::{ONLY_LABEL, Welcome, is_within_limit};
        literals! {
            Welcome { registered: Registered, respects_only_label: bool }
        }
        let _: fn(&BTreeMap<String, String>, &BTreeMap<String, String>) -> bool = is_within_limit;
    }
    {
        use api::tree::{MissingPieces, PieceList};
        use client::Contact;
        fields! {
            Contact { last_answer: Option<Instant>, is_unreachable: bool }
        }
        let _: fn(&Client) -> Contact = Client::contact;
        let _: fn(&Client, &str) -> Client = Client::with_traceparent;
        let _ = async |client: Client, list: PieceList| {
            let _: Result<(), ClientError> = client.put_piece("piece", b"packed").await;
            let _: Result<MissingPieces, ClientError> = client.missing_pieces("tree", &list).await;
            let _: Result<Vec<u8>, ClientError> = client.get_piece("worker", 1, "piece", false).await;
        };
    }
    {
        use client::http::{certified_hosts, is_foreign_authority, is_not_valid_yet};
        use client::names::{Unresolved, lookup, lookup_blocking, resolver};
        use std::net::SocketAddr;
        let _: fn(String) -> Unresolved = Unresolved::Failed;
        let _: fn(Duration) -> Unresolved = Unresolved::NoAnswer;
        let _: fn(&str, Duration) -> std::io::Result<Vec<SocketAddr>> = lookup_blocking;
        let _: fn(Duration) -> std::sync::Arc<dyn reqwest::dns::Resolve> = resolver;
        let _ = |error: std::io::Error| {
            let _: bool = is_foreign_authority(&error);
            let _: bool = is_not_valid_yet(&error);
            let _: Vec<String> = certified_hosts(&error);
            let _: Option<&Unresolved> = Unresolved::behind(&error);
        };
        let _ = async |limit: Duration| {
            let _: std::io::Result<Vec<SocketAddr>> = lookup("address", limit).await;
        };
    }
};

/// Public items of the release that the clients of earlier releases don't name.
const _: () = {
    use api::run::{TestCounts, TestOutcome, TestResult};
    use api::task::{CommandConfig, TaskState};
    use api::{AccessRole, ErrorCode, Problem};
    use client::http::{Access, AccessError};
    use std::path::Path;

    let _: &[(ErrorCode, &str)] = ErrorCode::MEANINGS;
    let _: fn(Problem, Option<String>) -> Problem = Problem::with_leader;
    let _: fn(&str) -> Option<AccessRole> = AccessRole::named;
    let _: fn(&CommandConfig) -> Option<&str> = CommandConfig::dropped_variable;
    let _: fn(TaskState) -> bool = TaskState::is_final;
    let _: fn(&TestCounts) -> u32 = TestCounts::ended;
    let _: fn(TestOutcome) -> bool = TestOutcome::is_bad;
    let _: fn(&TestResult) -> Option<&str> = |result| result.asked_as(str::is_empty);
    let _: fn(api::failpoint::When) -> bool = api::failpoint::When::in_a_serving_cluster;
    let _: fn(&api::metrics::Metric) -> String = api::metrics::Metric::prometheus_name;
    let _: fn(&api::performance::Latency, f64) -> Option<f64> = api::performance::Latency::quantile;

    let _: fn(&ClientError) -> bool = ClientError::is_unknown_outcome;
    let _: fn(&Access, reqwest::RequestBuilder) -> reqwest::RequestBuilder = Access::authorize;
    let _ = |file: Option<&Path>| -> Result<Access, AccessError> { Access::from_flags(file, file) };
    let _ = async |client: Client, silence: std::time::Duration| {
        let _: Result<reqwest::Response, ClientError> = client.download("path", silence).await;
        let _: Result<u64, ClientError> = client.post_keyed("path", "body", "key").await;
    };
};
