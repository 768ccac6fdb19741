//! A client written against release 0.4.0. It must keep compiling and working without a change.

use api::outcome::WorkerOutcomes;
use api::pool::Pools;
use api::upgrade::Upgrade;
use client::{Client, ClientError};

pub async fn run(addresses: Vec<String>) -> Result<(), ClientError> {
    let client = Client::with_access(addresses, client::http::Access::default().without_proxy())?;

    let pools: Pools = client.get("/api/pools").await?;
    assert!(pools.pools.is_empty());
    assert_eq!(pools.total.slots, 0);

    let outcomes: WorkerOutcomes = client.get("/api/work/outcomes").await?;
    assert!(outcomes.workers.is_empty());

    let upgrade: Upgrade = client.get("/api/cluster/upgrade").await?;
    assert!(upgrade.finalized);
    assert!(upgrade.waiting_features.is_empty());
    Ok(())
}

/// The public items that the release added to those of 0.3.0.
#[allow(unused_imports, clippy::type_complexity)]
const _: () = {
    use jiff::Timestamp;
    use std::collections::{BTreeMap, BTreeSet};
    use std::time::Duration;

    /// Names the fields of structs that can't be written as literals, because they are `non_exhaustive`.
    macro_rules! fields {
        ($($name:ident { $($field:ident: $type:ty),* })*) => {
            $(let _ = |value: $name| { $(let _: $type = value.$field;)* };)*
        };
    }

    {
        use api::change::{Change, ChangeKind};
        let _ = [ChangeKind::WorkerProcess, ChangeKind::WorkerVersion];
        let _: [&str; 2] = [Change::STOPPED, Change::RESTARTED];
    }
    {
        use api::check_in::{CheckInAnswer, DaemonFacts, FullCheckIn};
        use api::last_words::PastCrash;
        use api::pod::Pod;
        use api::repair_orders::Pauses;
        fields! {
            FullCheckIn { pauses: Option<Pauses> }
            CheckInAnswer { pauses: Option<Pauses> }
            DaemonFacts { paused_nodes: Vec<String>, crashes: Vec<PastCrash>,
                alert_ids: BTreeMap<String, String>, pods: Vec<Pod> }
        }
    }
    {
        use api::drill::{ALERTMANAGER, Drill, Link, MAX_DELAY};
        let _: &str = ALERTMANAGER;
        let _: Duration = MAX_DELAY;
        let _ = [Link::Delay, Link::Prometheus, Link::Alertmanager, Link::Webhook, Link::Repair];
        let _: &[Link] = &Link::ALL;
        let _: fn(Link) -> &'static str = Link::as_str;
        let _: fn(&Drill) -> bool = Drill::tests_alertmanager;
    }
    {
        use api::fleet::{CONTEXT_VARIABLE, FleetChanges, RunCheckIn, RunProgress, RunnerExit};
        use api::run::RunTasks;
        use api::task::Requirements;
        use api::worker::WorkerRecord;
        use serde_json::value::RawValue;
        fields! {
            RunCheckIn { since: Option<u64>, project: Option<String>, requirements: Requirements,
                unsubmitted: u32 }
            FleetChanges { workers: Vec<WorkerRecord>, warm_workers: Vec<String>, exits: Vec<RunnerExit>,
                cursor: Option<u64> }
            RunnerExit { run_id: String, worker_id: String, result: Box<RawValue> }
            RunProgress { tasks: RunTasks, ended: Vec<String>, cursor: u64 }
        }
        let _: &str = CONTEXT_VARIABLE;
    }
    {
        use api::last_words::{Exit, PastCrash};
        fields! {
            PastCrash { node: String, exit: Exit, was_restarted: bool }
        }
    }
    {
        use api::metrics::{
            Metric, POOL_DEMAND, RUNS_JUDGED, UPGRADE_FINALIZED, WORKER_POOL_LONGEST_WAIT, WORKER_POOL_SLOTS,
            WORKER_POOL_WAITING,
        };
        let _: [Metric; 3] = [POOL_DEMAND, RUNS_JUDGED, UPGRADE_FINALIZED];
        let _: [Metric; 3] = [WORKER_POOL_LONGEST_WAIT, WORKER_POOL_SLOTS, WORKER_POOL_WAITING];
    }
    {
        use api::outcome::{Outcome, RecentOutcomes, Scope, Setback, WorkerOutcomes};
        fields! {
            WorkerOutcomes { workers: BTreeMap<String, RecentOutcomes> }
            RecentOutcomes { counts: BTreeMap<Outcome, u32>, last_error: Option<String>,
                last_error_ago_ms: Option<u64> }
            Setback { scope: Scope, names: Vec<String>, outcome: Outcome, evidence: String, is_fault: bool,
                spoiled_runs: u32, recent_runs: u32 }
        }
        let _ = [
            Outcome::Passed,
            Outcome::Failed,
            Outcome::NotStarted,
            Outcome::Declined,
            Outcome::Unanswered,
            Outcome::NoResult,
            Outcome::Overdue,
            Outcome::Lost,
            Outcome::Skipped,
            Outcome::Other,
        ];
        let _ = [Scope::Workers, Scope::Test, Scope::Client, Scope::Fleet];
        let _: fn(Outcome) -> &'static str = Outcome::in_words;
        let _: fn(&RecentOutcomes) -> String = RecentOutcomes::in_words;
    }
    {
        use api::outcome::Setback;
        use api::past::{StoppedWorkers, WorkTrends};
        fields! {
            StoppedWorkers { waiting: u64, idle_ms: u64, waited_ms: u64 }
            WorkTrends { replaced_workers: u64, setbacks: Vec<Setback> }
        }
    }
    {
        use api::last_words::Exit;
        use api::pod::{ContainerExit, Pod, PodState, StatefulSet, quotation, set_and_ordinal};
        fields! {
            Pod { node: String, name: String, namespace: String, machine: Option<String>,
                zone: Option<String>, state: PodState, state_ms: u64, down_ms: u64, reason: String,
                init_container: Option<String>, revision: Option<String>, last_exit: Option<ContainerExit>,
                stateful_set: Option<StatefulSet> }
            ContainerExit { container: String, at: Timestamp, exit: Exit, memory_limit: Option<String> }
            StatefulSet { replicas: u32, count: Option<u32>, revision: String, is_rolling_out: bool,
                undo_revision: Option<u64>, helm_release: Option<String> }
        }
        let _ = [
            PodState::Running,
            PodState::Exited,
            PodState::Failing,
            PodState::Starting,
            PodState::Initializing,
            PodState::InitFailed,
            PodState::Terminating,
            PodState::Evicted,
            PodState::Missing,
            PodState::ScaledDown,
            PodState::Refused,
            PodState::Unschedulable,
            PodState::ImageUnavailable,
            PodState::Misconfigured,
            PodState::VolumeUnavailable,
            PodState::MachineDown,
            PodState::Other,
        ];
        let _: fn(&Pod) -> bool = Pod::is_in_rollout;
        let _: fn(&Pod) -> bool = Pod::is_outdated;
        let _: fn(&str) -> Option<(&str, u32)> = set_and_ordinal;
        let _: fn(&str) -> String = quotation;
    }
    {
        use api::pool::{MAX_POOLS, OTHER, PoolLoad, Pools, UNLABELLED, WaitingTasks, names};
        use api::worker::WorkerState;
        fields! {
            Pools { pools: BTreeMap<String, PoolLoad>, total: PoolLoad, unmet: WaitingTasks,
                maintenance: bool, replaced_workers: BTreeSet<String> }
            PoolLoad { workers: u64, missing_workers: u64, slots: u64, used_slots: u64,
                waiting_for_slot: WaitingTasks, waiting_otherwise: WaitingTasks }
            WaitingTasks { tasks: u64, longest_ms: u64, requirement: Option<String> }
        }
        let _: usize = MAX_POOLS;
        let _: [&str; 2] = [UNLABELLED, OTHER];
        let _: fn(&mut PoolLoad, WorkerState, u32, u32, bool) = PoolLoad::add_worker;
        let _: fn(&[BTreeMap<String, String>]) -> Vec<String> = |labels| names(labels.iter());
    }
    {
        use api::relay::{FAILURE, FOR_NODE, LIMIT, RelayFailure};
        let _: [&str; 2] = [FOR_NODE, FAILURE];
        let _: Duration = LIMIT;
        let _ = [
            RelayFailure::Unresolved,
            RelayFailure::Refused,
            RelayFailure::NoConnection,
            RelayFailure::NoAnswer,
            RelayFailure::Other,
        ];
        let _: fn(RelayFailure) -> &'static str = RelayFailure::as_str;
        let _: fn(&[u8]) -> RelayFailure = RelayFailure::of_header;
    }
    {
        use api::repair::{MAX_TAKEN_STEPS, Repair, TakenStep};
        fields! {
            Repair { taken: Vec<TakenStep> }
            TakenStep { description: String, has_failed: bool }
        }
        let _: usize = MAX_TAKEN_STEPS;
    }
    {
        use api::repair_orders::{
            MAX_PAUSE_BYTES, MAX_PAUSES, Pause, PauseSource, PauseText, Pauses, Retry, RetryState,
        };
        fields! {
            Pause { version: u64, source: PauseSource, has_ended: bool, node: Option<String>,
                by: Option<String>, why: String, until: Option<Timestamp> }
            PauseText { version: u64, text: Option<String>, node: Option<String>,
                summary_name: Option<String> }
            Pauses { records: Vec<Pause>, texts: Vec<PauseText> }
        }
        literals! {
            Retry { version: u64, kind: String, node: String, state: RetryState }
        }
        let _: [usize; 2] = [MAX_PAUSES, MAX_PAUSE_BYTES];
        let _ = [PauseSource::Summary, PauseSource::Translated, PauseSource::Order];
        let _: fn(RetryState) -> Option<String> = |state| match state {
            RetryState::Asked { by } => Some(by),
            RetryState::Trying => None,
            RetryState::Refused { why } => Some(why),
        };
        let _: fn(&Pause, &Pause) -> bool = Pause::has_same_owner;
        let _: fn(&Pause, &Pause) -> bool = Pause::outlasts;
        let _: fn(&Pause, Timestamp) -> bool = Pause::has_expired;
        let _: fn(&Pause, u64) -> Pause = Pause::ended;
        let _: fn(&Pause) -> String = Pause::reason;
        let _: fn(&Pause) -> usize = Pause::json_bytes;
        let _: fn(&Pause) -> String = Pause::to_string;
        let _: fn(&Pauses) -> bool = Pauses::is_empty;
        let _: fn(&mut Pauses, &Pauses) = Pauses::merge;
        let _: fn(&Pauses, &Pauses) -> bool = Pauses::includes;
        let _: fn(Pauses, u64) -> Pauses = Pauses::sanitized;
        let _ = |pauses: &Pauses, node: Option<&str>| {
            let _: Option<&Pause> = pauses.records_of(node).next();
        };
    }
    {
        use api::past::StoppedWorkers;
        use api::report::NodeFacts;
        use api::task::TaskState;
        use api::upgrade::Upgrade;
        fields! {
            NodeFacts { stopped_workers: Option<StoppedWorkers>, errands: BTreeMap<TaskState, u64>,
                relays: bool, upgrade: Option<Upgrade> }
        }
    }
    {
        use api::run::AFTER_BAD_WORKER;
        let _: &str = AFTER_BAD_WORKER;
    }
    {
        use api::run::{RunPage, RunRecord, RunResult};
        use api::run_search::{RESULTS, RunSearch, result_named};
        fields! {
            RunSearch { branch: Option<String>, user: Option<String>, result: Option<RunResult>,
                since: Option<Timestamp>, until: Option<Timestamp> }
        }
        let _: &[(RunResult, &str)] = &RESULTS;
        let _: fn(&str) -> Option<RunResult> = result_named;
        let _: fn(&RunSearch) -> bool = RunSearch::is_empty;
        let _: fn(&RunSearch, &RunRecord) -> bool = RunSearch::matches;
        let _: fn(&RunSearch) -> Vec<(&'static str, String)> = RunSearch::parameters;
        let _: fn(&RunSearch, &mut RunPage, RunPage, usize) = RunSearch::add_matches;
    }
    {
        use api::run::RunRecord;
        use api::timeline::{
            FIXTURE_PREFIX, FIXTURES_MS, LEAD_IN_LABEL, LaneBar, PREPARING_MS, Part, PathStretch,
            RETURNING_MS, RunTimeline, SlotLane, Speedup,
        };
        fields! {
            RunTimeline { began_at: Timestamp, seconds: f64, parts: BTreeMap<Part, f64>, summary: String,
                remedy: Option<Speedup>, path: Vec<PathStretch>, lanes: Vec<SlotLane>, workers: u32,
                slots: u32, running: Vec<f64> }
        }
        fields! {
            PathStretch { part: Part, from: f64, seconds: f64 }
            SlotLane { worker_id: String, bars: Vec<LaneBar> }
            LaneBar { task_id: String, attempts: u32, tests: u64, is_critical: bool,
                stretches: Vec<PathStretch> }
        }
        let _: fn(Part, f64, f64) -> PathStretch = PathStretch::new;
        let _: fn(String, Vec<LaneBar>) -> SlotLane = SlotLane::new;
        let _: fn() -> LaneBar = LaneBar::default;
        let _: [&str; 5] = [LEAD_IN_LABEL, PREPARING_MS, RETURNING_MS, FIXTURES_MS, FIXTURE_PREFIX];
        let _ = [
            Part::Collecting,
            Part::Sending,
            Part::Waiting,
            Part::Preparing,
            Part::Setup,
            Part::Tests,
            Part::Reruns,
            Part::Outages,
            Part::Other,
        ];
        let _ = [
            Speedup::MoreWorkers,
            Speedup::SplitTest,
            Speedup::QuickerFixture,
            Speedup::QuickerStart,
            Speedup::FewerFiles,
            Speedup::FixFailures,
            Speedup::FixOutage,
            Speedup::Other,
        ];
        let _: fn(Part) -> &'static str = Part::as_str;
        let _: fn(Part) -> &'static str = Part::title;
        let _: fn(&RunRecord) -> BTreeMap<Part, f64> = RunRecord::lead_in;
        let _: fn(&RunRecord) -> Timestamp = RunRecord::began_at;
    }
    {
        use api::upgrade::{FINALIZE_PATH, PATH, Upgrade};
        fields! {
            Upgrade { finalized: bool, began_finalized: bool, oldest_release: String,
                oldest_release_once_finalized: String, waiting_features: Vec<String>,
                obstacle: Option<String> }
        }
        let _: [&str; 2] = [PATH, FINALIZE_PATH];
        let _: fn(&Upgrade) -> Vec<String> = Upgrade::sentences;
    }
    {
        use api::variables::{
            LABEL, LABEL_VALUE, MAX_BYTES, MAX_VARIABLES, PassedNames, VARIABLE, Variables,
        };
        fields! {
            PassedNames { run_id: String, names: Vec<String> }
            Variables { values: BTreeMap<String, String> }
        }
        let _: [&str; 3] = [VARIABLE, LABEL, LABEL_VALUE];
        let _: [usize; 2] = [MAX_VARIABLES, MAX_BYTES];
        let _: fn(&str, &Variables) -> PassedNames = PassedNames::new;
        let _: fn(&BTreeMap<String, String>) -> serde_json::Result<Option<PassedNames>> =
            PassedNames::from_env;
        let _: fn(&PassedNames) -> (String, String) = PassedNames::variable;
        let _: fn(&Variables) -> Option<String> = Variables::excess;
    }
    {
        use api::worker::{VERSION_MARK, WorkerActivities, version_of};
        fields! {
            WorkerActivities { tasks: BTreeMap<String, String> }
        }
        let _: &str = VERSION_MARK;
        let _: fn(&str) -> Option<&str> = version_of;
    }
    {
        let _: fn(&Client, &str) -> Client = Client::for_node;
        let _ = async |client: Client| {
            let _: Result<(), ClientError> = client.put_returned_piece("worker", 1, "piece", b"packed").await;
            let _: Result<Vec<u8>, ClientError> = client.get_returned_piece("piece").await;
        };
    }
    {
        use client::http::{Access, CA_VARIABLE, TOKEN_FILE_VARIABLE};
        let _: [&str; 2] = [TOKEN_FILE_VARIABLE, CA_VARIABLE];
        let _: fn(&Access) -> Vec<String> = Access::accepted_tokens;
    }
};
