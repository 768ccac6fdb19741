//! The rows of the table, by resource.

use super::{
    ADMINISTER, ANY_ROLE, ANYBODY, Content, Describe, Endpoint, OPERATE, PEERS, VIEW, WORK, WORK_OR_OPERATE,
    delete, get, openapi, post, put, reference,
};
use crate::layers::orders;
use crate::read::Freshness;
use crate::routes::admin::Fencing;
use crate::routes::tasks::{ListQuery, Nothing, Repeated};
use crate::routes::{
    admin, auth, backup, check_in, cluster, conditions, config, containment, divergence, events, health,
    history, logs, maintenance, named_leases, probe, results, revocations, runs, settings, spare, status,
    tasks, timeline, trends, upgrade, work, workers,
};
use api::ErrorCode::{
    ChangePending, DiskFull, IdempotencyKeyReused, InvalidState, LeaseHeld, Maintenance as InMaintenance,
    RateLimited, StaleEpoch, StaleToken, TaskIdTaken, Unauthorized, Unavailable, UnknownMember,
    UnknownOutcome, UnknownRun, UnknownTask, UnknownWorker, Validation, WorkerIdTaken,
};
use api::condition::Statement;
use api::{access, admin as repairs, cluster as wire, run, service, task, worker};

/// Why a submission is refused. A task may name a run that is unknown or has ended.
const SUBMISSION_ERRORS: &[api::ErrorCode] =
    &[TaskIdTaken, IdempotencyKeyReused, UnknownRun, InvalidState, InMaintenance, DiskFull];

pub(super) fn all() -> Vec<Endpoint> {
    [
        node(),
        probes(),
        tickets(),
        task_rows(),
        run_rows(),
        test_rows(),
        worker_rows(),
        super::variable_rows::all(),
        super::fleet_rows::all(),
        work_rows(),
        maintenance_rows(),
        cluster_rows(),
        upgrade_rows(),
        admin_rows(),
        containment_rows(),
        settings_rows(),
        access_and_description(),
        super::piece_rows::all(),
        super::peer_rows::all(),
        history_copies(),
    ]
    .concat()
}

fn node() -> Vec<Endpoint> {
    vec![
        get("/api/status", VIEW, "Role, term, log and peers of this node.", status::show_status)
            .gives::<wire::Status>(200, "The node's status."),
        get(
            "/api/report",
            VIEW,
            "The node's full report about itself, in one document.",
            status::show_report,
        )
        .gives::<api::report::FullReport>(200, "The report."),
        get("/", ANYBODY, "The same as `/api/health`, for probes that name no path.", health::overall)
            .gives::<wire::Health>(200, "It serves.")
            .gives::<wire::Health>(503, "It does not serve."),
        get("/api/health", ANYBODY, "Each check of the node's health.", health::overall)
            .gives::<wire::Health>(200, "It serves.")
            .gives::<wire::Health>(503, "It does not serve."),
        get("/api/health/live", ANYBODY, "Do the node's threads make progress?", health::live)
            .gives::<wire::Health>(
                200,
                "They do, or the check `restart` says why the node must not be killed.",
            )
            .gives::<wire::Health>(503, "One is stuck, and the node may be restarted."),
        get("/api/health/ready", ANYBODY, "Are reads and writes served?", health::ready)
            .gives::<wire::Health>(200, "They are.")
            .gives::<wire::Health>(503, "They are not."),
        get("/api/health/db", VIEW, "Health of the DuckDB database.", health::db)
            .gives::<wire::PartHealth>(200, "Its status."),
        get("/api/health/log", VIEW, "Health of the Raft log.", health::log)
            .gives::<wire::PartHealth>(200, "Its status."),
        get(
            "/api/health/state_checksum",
            VIEW,
            "Checksums of the state, for comparing nodes.",
            health::state_checksum,
        )
        .query::<health::ChecksumQuery>()
        .gives::<wire::StateChecksum>(200, "The checksums."),
        get(
            "/api/health/divergence",
            VIEW,
            "The records in which this node last differed from a peer.",
            divergence::show,
        )
        .query::<divergence::DivergenceQuery>()
        .gives::<api::divergence::DivergenceReport>(200, "The last comparison."),
        get("/api/health/resources", VIEW, "Resource usage of the process.", health::resources)
            .gives::<wire::Resources>(200, "CPU, memory, disk."),
        get("/api/health/operations", VIEW, "Long-running operations.", health::operations)
            .gives::<wire::Operations>(200, "The operations."),
        get("/api/debug/raft_log", OPERATE, "Entries of the log, decoded.", logs::raft_log)
            .query::<logs::LogQuery>()
            .gives::<wire::LogPage>(200, "A page of entries.")
            .refuses(&[Unavailable]),
        get("/api/logs", VIEW, "The last log lines.", logs::logs)
            .query::<logs::LinesQuery>()
            .gives::<wire::LogLines>(200, "Log lines, oldest first."),
        get(
            "/api/events",
            VIEW,
            "Cluster events as they happen; one document for clients that accept only JSON.",
            events::events,
        )
        .query::<events::EventsQuery>()
        .answers(200, "The stream.", Content::Other("text/event-stream"))
        .gives::<api::event::EventList>(200, "The stored events."),
    ]
}

fn task_rows() -> Vec<Endpoint> {
    vec![
        post("/api/tasks", OPERATE, "Submits a task.", tasks::submit)
            .takes::<task::NewTask>()
            .gives::<task::Submitted>(201, "The task is new, and stored on the disks of a majority.")
            .gives::<Repeated>(200, "The same task had been submitted before; its record.")
            .leader_only()
            .refuses(SUBMISSION_ERRORS),
        get("/api/tasks", VIEW, "Tasks in memory, in order of submission.", tasks::list)
            .query::<ListQuery>()
            .gives::<task::TaskPage>(200, "A page.")
            .refuses(&[Unavailable]),
        post("/api/tasks/batch", OPERATE, "Submits many tasks; all or none.", tasks::submit_batch)
            .takes::<task::NewBatch>()
            .gives::<task::BatchSubmitted>(201, "All are stored on the disks of a majority.")
            .leader_only()
            .refuses(SUBMISSION_ERRORS),
        get("/api/tasks/{id}", VIEW, "One task with its attempts and its result.", tasks::show)
            .query::<Freshness>()
            .gives::<task::TaskRecord>(200, "The task.")
            .refuses(&[UnknownTask, Unavailable]),
        post(
            "/api/tasks/{id}/cancel",
            OPERATE,
            "Cancels a task; a running attempt is stopped.",
            tasks::cancel,
        )
        .query::<tasks::CancelQuery>()
        .may_take::<Nothing>()
        .gives::<task::TaskStanding>(200, "The task's state.")
        .leader_only()
        .refuses(&[UnknownTask, InvalidState]),
        post("/api/tasks/{id}/retry", OPERATE, "Runs a failed or cancelled task again.", tasks::retry)
            .may_take::<Nothing>()
            .gives::<task::TaskStanding>(200, "The task's state.")
            .leader_only()
            .refuses(&[UnknownTask, InvalidState, IdempotencyKeyReused, DiskFull]),
        post("/api/tasks/retry", OPERATE, "Runs many failed tasks again.", tasks::retry_many)
            .takes::<task::RetryMany>()
            .gives::<task::Retried>(200, "How many, and whether there are more.")
            .leader_only()
            .refuses(&[IdempotencyKeyReused, DiskFull]),
        post("/api/tasks/{id}/result", WORK, "A worker reports the end of an attempt.", tasks::report)
            .takes::<task::ResultReport>()
            .gives::<task::TaskStanding>(200, "Accepted, now or before.")
            .leader_only()
            .refuses(&[UnknownTask, StaleToken, InvalidState, DiskFull]),
        get("/api/results", VIEW, "Finished tasks, from DuckDB.", results::list)
            .query::<results::ResultQuery>()
            .gives::<task::TaskPage>(200, "A page.")
            .answers(
                200,
                "All of them, if `format` is parquet.",
                Content::Other("application/vnd.apache.parquet"),
            )
            .refuses(&[Unavailable, DiskFull]),
        get("/api/results/counts", VIEW, "How many finished tasks the history has.", results::counts)
            .query::<Freshness>()
            .gives::<api::history::ResultCounts>(200, "The counts by state.")
            .refuses(&[Unavailable]),
    ]
}

fn run_rows() -> Vec<Endpoint> {
    vec![
        post("/api/runs", OPERATE, "Starts a run, to which tasks then belong.", runs::start)
            .takes::<run::NewRun>()
            .gives::<run::RunStarted>(201, "The run is new.")
            .gives::<run::RunStarted>(200, "The run with this `run_id` had been started before.")
            .leader_only()
            .refuses(&[InMaintenance, DiskFull, InvalidState]),
        get("/api/runs", VIEW, "Runs in memory, the newest first. A search by name, branch, user, result or time continues in the history, and may give a short page that has a `next`.", runs::list)
            .query::<runs::ListQuery>()
            .gives::<run::RunPage>(200, "A page.")
            .refuses(&[Unavailable]),
        get("/api/runs/{run}", VIEW, "One run, by its number or its `run_id`.", runs::show)
            .query::<Freshness>()
            .gives::<run::RunRecord>(200, "The run.")
            .refuses(&[UnknownRun, Unavailable]),
        post(
            "/api/runs/{run}/attend",
            OPERATE,
            "The client of a run is still there; without this, the run is cancelled after its `grace_seconds`.",
            runs::attend,
        )
        .may_take::<Nothing>()
        .gives::<run::RunStanding>(200, "The run's state.")
        .leader_only()
        .refuses(&[UnknownRun]),
        post(
            "/api/runs/{run}/end",
            OPERATE,
            "Ends a run: it gets no further tasks. With a reason it is cancelled, and its open tasks with it.",
            runs::end,
        )
        .may_take::<run::EndRun>()
        .gives::<run::RunStanding>(200, "The run's state.")
        .leader_only()
        .refuses(&[UnknownRun]),
        post("/api/runs/{run}/cancel", OPERATE, "Cancels a run and its open tasks.", runs::cancel)
            .may_take::<run::EndRun>()
            .gives::<run::RunStanding>(200, "The run's state.")
            .leader_only()
            .refuses(&[UnknownRun, InvalidState]),
        post(
            "/api/runs/{run}/retry",
            OPERATE,
            "Puts the failed and cancelled tasks of a run of single commands back into the queue.",
            runs::retry,
        )
        .may_take::<Nothing>()
        .gives::<task::Retried>(200, "How many.")
        .leader_only()
        .refuses(&[UnknownRun, InvalidState, DiskFull]),
        get("/api/runs/{run}/tests", VIEW, "The tests of a run, each with its last verdict.", runs::tests)
            .query::<runs::TestsQuery>()
            .gives::<run::RunTestPage>(200, "A page.")
            .refuses(&[UnknownRun, Unavailable]),
        get("/api/runs/{run}/workers", VIEW, "What each worker did for a run.", runs::workers)
            .query::<Freshness>()
            .gives::<run::RunWorkers>(200, "The workers, those with the most failures first.")
            .refuses(&[UnknownRun, Unavailable]),
        get("/api/runs/{run}/timeline", VIEW, "Where a run's time went.", timeline::show)
            .query::<Freshness>()
            .gives::<api::timeline::RunTimeline>(200, "The parts of its critical path, and what its workers did.")
            .refuses(&[UnknownRun, Unavailable]),
        get("/api/runs/{run}/running", VIEW, "What of a run is with workers now.", runs::running)
            .gives::<run::RunningBatches>(200, "The first thousand, the longest running first.")
            .leader_only()
            .refuses(&[UnknownRun]),
    ]
}

fn test_rows() -> Vec<Endpoint> {
    vec![
        get(
            "/api/tests",
            VIEW,
            "The newest verdict of each test, among the last 500,000 of all runs.",
            runs::find,
        )
        .query::<runs::FindQuery>()
        .gives::<run::RunTestPage>(200, "The tests, the newest verdict first.")
        .refuses(&[Unavailable]),
        get("/api/tests/history", VIEW, "What the last runs say of each test.", runs::history)
            .query::<runs::HistoryQuery>()
            .gives::<run::TestHistoryPage>(200, "A page; one with more than 32 MiB of names ends earlier.")
            .refuses(&[Unavailable]),
        get("/api/tests/trends", VIEW, "The flaky, slowest and slower tests of some runs.", trends::show)
            .query::<trends::TrendsQuery>()
            .gives::<api::trends::TestTrends>(200, "The three lists.")
            .refuses(&[Unavailable]),
    ]
}

fn worker_rows() -> Vec<Endpoint> {
    vec![
        get("/api/workers", VIEW, "Every worker.", workers::list)
            .query::<Freshness>()
            .gives::<worker::WorkerList>(200, "The workers, by id.")
            .refuses(&[Unavailable]),
        post("/api/workers/register", WORK, "Registers a worker and what it can run.", workers::register)
            .takes::<worker::Register>()
            .gives::<worker::Welcome>(200, "The intervals and timeouts for the worker.")
            .leader_only()
            .refuses(&[WorkerIdTaken, DiskFull]),
        get(
            "/api/workers/{id}/activities",
            VIEW,
            "What the worker's tasks are doing now.",
            workers::activities,
        )
        .gives::<worker::WorkerActivities>(200, "The activities; none for an unknown worker.")
        .leader_only(),
        post(
            "/api/workers/{id}/heartbeat",
            WORK,
            "Renews the worker's leases; the answer carries cancellations.",
            workers::heartbeat,
        )
        .query::<workers::HeartbeatQuery>()
        .may_take::<worker::Heartbeat>()
        .gives::<worker::HeartbeatAnswer>(200, "The attempts to stop.")
        .leader_only()
        .refuses(&[UnknownWorker, WorkerIdTaken]),
        post(
            "/api/workers/{id}/conditions",
            WORK,
            "States its conditions for 10 s.",
            conditions::receive_from_worker,
        )
        .takes::<Statement>()
        .gives::<Statement>(200, "The statement, with long texts cut."),
        post("/api/workers/{id}/lease", WORK, "Leases tasks, by long poll.", workers::lease)
            .takes::<worker::LeaseRequest>()
            .gives::<worker::LeaseAnswer>(200, "The tasks to run.")
            .leader_only()
            .refuses(&[UnknownWorker, WorkerIdTaken]),
        post(
            "/api/workers/{id}/results",
            WORK,
            "A worker reports the results of many attempts.",
            workers::results,
        )
        .takes::<worker::ResultBatch>()
        .gives::<worker::ResultVerdicts>(200, "The outcome for each report.")
        .leader_only()
        .refuses(&[UnknownWorker, WorkerIdTaken]),
        post(
            "/api/workers/{id}/drain",
            WORK_OR_OPERATE,
            "Drains a worker: it finishes its tasks and gets no new ones.",
            workers::drain,
        )
        .may_take::<worker::Drain>()
        .answers(200, "The worker is draining.", Content::AnyJson)
        .leader_only()
        .refuses(&[UnknownWorker, WorkerIdTaken]),
    ]
}

fn work_rows() -> Vec<Endpoint> {
    let gives_work = |row: Endpoint| row.gives::<api::work::Work>(200, "The health of work.").leader_only();
    let as_hold_change = |row: Endpoint| {
        gives_work(row).may_take::<api::work::HoldWorker>().refuses(&[
            UnknownWorker,
            InvalidState,
            Unavailable,
        ])
    };
    vec![
        as_hold_change(post(
            "/api/workers/{id}/hold",
            OPERATE,
            "Holds a worker until it is released, even if it restarts.",
            work::hold,
        )),
        as_hold_change(post(
            "/api/workers/{id}/release",
            OPERATE,
            "Ends any hold on a worker.",
            work::release,
        )),
        gives_work(get("/api/work", VIEW, "Bad and held workers, and work that stands still.", work::show)),
        get("/api/work/outcomes", VIEW, "Each worker's recent outcomes and last error.", work::outcomes)
            .gives::<api::outcome::WorkerOutcomes>(200, "The outcomes that this node has seen."),
        get("/api/pools", VIEW, "Each pool's use of slots, and the tasks that wait for it.", work::pools)
            .gives::<api::pool::Pools>(200, "The pools, as this node sees them."),
        gives_work(post(
            "/api/work/automatic_hold",
            OPERATE,
            "Turns the automatic hold of bad workers on or off.",
            work::switch,
        ))
        .takes::<api::work::AutomaticHold>()
        .refuses(&[InvalidState]),
    ]
}

fn maintenance_rows() -> Vec<Endpoint> {
    vec![
        get("/api/maintenance", VIEW, "Is the cluster in maintenance mode?", maintenance::show)
            .query::<Freshness>()
            .gives::<wire::Maintenance>(200, "Whether it is on, and since when.")
            .refuses(&[Unavailable]),
        post(
            "/api/maintenance/enable",
            OPERATE,
            "Turns maintenance mode on: no new tasks are accepted or assigned.",
            maintenance::enable,
        )
        .may_take::<wire::SwitchMaintenance>()
        .gives::<wire::Maintenance>(200, "The mode.")
        .leader_only(),
        post("/api/maintenance/disable", OPERATE, "Turns maintenance mode off.", maintenance::disable)
            .may_take::<wire::SwitchMaintenance>()
            .gives::<wire::Maintenance>(200, "The mode.")
            .leader_only(),
    ]
}

fn probes() -> Vec<Endpoint> {
    vec![
        post(api::probe::PATH, VIEW, "Would a submission succeed? It writes nothing.", probe::probe)
            .takes::<api::probe::Padded>()
            .gives::<api::probe::ProbeAnswer>(200, "The phase that would fail, if any.")
            .leader_only(),
        post(api::probe::ECHO_PATH, VIEW, "Exchanges several packets with this node.", probe::echo)
            .takes::<api::probe::Padded>()
            .gives::<api::probe::Padded>(200, "Padding."),
        post(
            api::probe::FAILOVER_PATH,
            ANY_ROLE,
            "Has a node that keeps a client waiting been replaced? A long poll.",
            probe::failover,
        )
        .takes::<api::probe::Suspicion>()
        .gives::<api::probe::Failover>(200, "As soon as that is known, or after 25 s."),
    ]
}

fn tickets() -> Vec<Endpoint> {
    use api::order::{LEADER_TICKET_PATH, OWN_TICKET_PATH, Ticket};
    let rows = [
        get(LEADER_TICKET_PATH, ANY_ROLE, "A ticket for changes to the cluster.", orders::leader_ticket)
            .leader_only(),
        get(OWN_TICKET_PATH, VIEW, "A ticket for changes to this node.", orders::own_ticket),
    ];
    rows.map(|row| row.gives::<Ticket>(200, "The values for the header `x-holdfast-order`.")).into()
}

fn cluster_rows() -> Vec<Endpoint> {
    vec![
        get("/api/cluster/members", VIEW, "The members of the cluster.", cluster::members)
            .query::<Freshness>()
            .gives::<wire::Members>(200, "Voters first.")
            .refuses(&[Unavailable]),
        post("/api/cluster/members", ADMINISTER, "Adds a node, as a learner first.", cluster::add)
            .takes::<wire::AddMember>()
            .gives::<wire::MemberChanged>(201, "The node was added.")
            .gives::<wire::MemberChanged>(200, "The node was already a member.")
            .leader_only()
            .refuses(&[InvalidState, ChangePending, UnknownMember]),
        delete(
            "/api/cluster/members",
            ADMINISTER,
            "Removes a member, whatever its node id is.",
            cluster::remove_named,
        )
        .query::<cluster::NamedMember>()
        .gives::<wire::MemberChanged>(200, "The member was removed.")
        .leader_only()
        .refuses(&[InvalidState, ChangePending, UnknownMember]),
        get("/api/cluster/members/{node_id}", VIEW, "One member.", cluster::member)
            .query::<Freshness>()
            .gives::<wire::Member>(200, "The member.")
            .refuses(&[UnknownMember, Unavailable]),
        delete("/api/cluster/members/{node_id}", ADMINISTER, "Removes a member.", cluster::remove)
            .gives::<wire::MemberChanged>(200, "The member was removed.")
            .leader_only()
            .refuses(&[InvalidState, ChangePending, UnknownMember]),
        post("/api/cluster/transfer", OPERATE, "Transfers leadership to another voter.", cluster::transfer)
            .query::<cluster::TransferGuard>()
            .may_take::<wire::Transfer>()
            .gives::<wire::Leadership>(200, "The new leader.")
            .leader_only()
            .refuses(&[UnknownMember, InvalidState, StaleEpoch]),
        get(
            "/api/cluster/can_lose",
            VIEW,
            "Does the cluster keep its quorum without this node?",
            cluster::can_lose,
        )
        .query::<cluster::WithoutNode>()
        .gives::<wire::CanLose>(200, "The answer and the reason.")
        .leader_only()
        .refuses(&[UnknownMember]),
        post(
            "/api/leases/{name}",
            OPERATE,
            "Acquires, renews or releases a named lease.",
            named_leases::acquire,
        )
        .takes::<wire::NamedLeaseRequest>()
        .gives::<wire::NamedLease>(200, "The lease, with its fencing epoch.")
        .leader_only()
        .refuses(&[LeaseHeld]),
    ]
}

fn upgrade_rows() -> Vec<Endpoint> {
    use api::upgrade::{FINALIZE_PATH, PATH, Upgrade};
    vec![
        get(PATH, VIEW, "Can the cluster go back to an earlier release?", upgrade::show)
            .gives::<Upgrade>(200, "How far back it can go, and which features wait.")
            .leader_only(),
        post(FINALIZE_PATH, ADMINISTER, "Finalizes an upgrade, which can't be undone.", upgrade::finalize)
            .may_take::<Nothing>()
            .gives::<Upgrade>(200, "The cluster has every feature.")
            .leader_only()
            .refuses(&[InvalidState]),
    ]
}

fn admin_rows() -> Vec<Endpoint> {
    vec![
        post(
            "/api/admin/step_down",
            OPERATE,
            "This node transfers leadership to another voter.",
            admin::step_down,
        )
        .may_take::<repairs::AdminCall>()
        .gives::<wire::Leadership>(200, "The new leader.")
        .refuses(super::NO_LEADER_ERRORS)
        .refuses(&[InvalidState, StaleEpoch]),
        post(
            "/api/admin/rejoin",
            OPERATE,
            "Lets a failed or removed node rejoin as a new member.",
            cluster::rejoin,
        )
        .query::<Fencing>()
        .takes::<wire::Rejoin>()
        .gives::<wire::RejoinStarted>(202, "The node is rejoining in the background.")
        .refuses(&[InvalidState, StaleEpoch, Unavailable]),
        repair::<repairs::SnapshotTaken>(post(
            "/api/admin/snapshot",
            OPERATE,
            "Takes a snapshot now.",
            admin::snapshot,
        )),
        repair::<repairs::Rebuilt>(post(
            "/api/admin/rebuild_db",
            OPERATE,
            "Rebuilds this node's database.",
            admin::rebuild_db,
        )),
        repair::<api::integrity::Verification>(post(
            "/api/admin/verify",
            OPERATE,
            "Checks the log, the state machine and the database.",
            admin::verify,
        )),
        repair::<repairs::Cancelled>(post(
            "/api/admin/cancel_operations",
            OPERATE,
            "Cancels long-running operations.",
            admin::cancel_operations,
        )),
        repair::<repairs::CleanedUp>(post(
            "/api/admin/cleanup_resources",
            OPERATE,
            "Frees disk space and memory.",
            admin::cleanup_resources,
        )),
        post(
            "/api/admin/force_sync",
            OPERATE,
            "Replaces this node's state with the majority's.",
            admin::force_sync,
        )
        .may_take::<repairs::AdminCall>()
        .gives::<repairs::ForceSyncStarted>(202, "The operation has started.")
        .refuses(REPAIR_REFUSALS),
        get("/api/backup", OPERATE, "A consistent archive, streamed.", backup::backup)
            .query::<backup::BackupQuery>()
            .answers(200, "The archive.", Content::Other("application/x-tar"))
            .refuses(&[InvalidState, Unavailable, DiskFull]),
        post("/api/backup/receipt", OPERATE, "Counts a stored archive as the last backup.", backup::receipt)
            .takes::<backup::BackupReceipt>()
            .gives::<backup::BackupReceipt>(200, "It is counted."),
    ]
}

fn containment_rows() -> Vec<Endpoint> {
    let changes = |status, row: Endpoint| {
        row.gives::<service::Service>(status, "The node's service after the change.").refuses(REPAIR_REFUSALS)
    };
    vec![
        post(
            "/api/admin/conditions",
            OPERATE,
            "States a host's conditions for 10 s.",
            conditions::receive_from_host,
        )
        .takes::<Statement>()
        .gives::<Statement>(200, "The statement, with long texts cut."),
        post(
            "/api/admin/drill",
            OPERATE,
            "Announces a drill for 10 s; causes no fault.",
            conditions::receive_drill,
        )
        .takes::<api::drill::Drill>()
        .gives::<api::drill::Drill>(200, "The announcement, with long texts cut."),
        post("/api/admin/check_in", OPERATE, "A recovery daemon's probe of this node.", check_in::check_in)
            .takes::<api::check_in::FullCheckIn>()
            .gives::<api::check_in::CheckInAnswer>(200, "Signs of trouble, the pause and the other daemons."),
        changes(
            200,
            post("/api/admin/contain", OPERATE, "Replaces this node's containment.", containment::contain),
        )
        .takes::<service::Contain>(),
        changes(
            200,
            post(
                "/api/admin/fence_writes",
                OPERATE,
                "Stops a stray node from accepting writes.",
                containment::fence_writes,
            ),
        )
        .query::<Fencing>()
        .takes::<service::StrayCall>()
        .refuses(super::NO_LEADER_ERRORS),
        changes(
            200,
            post(
                "/api/admin/unfence_writes",
                OPERATE,
                "Lifts the fence against writes for good.",
                containment::unfence_writes,
            ),
        )
        .may_take::<repairs::AdminCall>(),
        changes(
            202,
            post(
                "/api/admin/set_aside",
                OPERATE,
                "Quarantines a stray node's state and returns the node to its cluster.",
                containment::set_aside,
            ),
        )
        .query::<Fencing>()
        .takes::<service::StrayCall>()
        .refuses(super::NO_LEADER_ERRORS),
        post(
            "/api/admin/replace_member",
            OPERATE,
            "On the leader: gives the vote of an unreachable voter to a spare.",
            spare::replace_member,
        )
        .takes::<spare::ReplaceMember>()
        .gives::<wire::MemberChanged>(200, "The spare gets the vote once it has caught up.")
        .refuses(super::NO_LEADER_ERRORS)
        .refuses(&[InvalidState, StaleEpoch, ChangePending, UnknownMember]),
    ]
}

fn settings_rows() -> Vec<Endpoint> {
    vec![
        get("/api/config", OPERATE, "The node's effective config, without its secrets.", config::show)
            .answers(200, "Every key with its value.", Content::AnyJson),
        get("/api/settings", VIEW, "The replicated settings.", settings::show)
            .query::<Freshness>()
            .gives::<wire::Settings>(200, "Each with its value, default and range.")
            .refuses(&[Unavailable]),
        changes_settings(post("/api/settings", ADMINISTER, CHANGES_SETTINGS, settings::change)),
        changes_settings(put("/api/settings", ADMINISTER, CHANGES_SETTINGS, settings::change)),
    ]
}

/// What a repair refuses.
const REPAIR_REFUSALS: &[api::ErrorCode] =
    &[InvalidState, StaleEpoch, Unavailable, DiskFull, UnknownOutcome, Validation];

fn repair<T: utoipa::ToSchema>(row: Endpoint) -> Endpoint {
    row.may_take::<repairs::AdminCall>().gives::<T>(200, "What was done.").refuses(REPAIR_REFUSALS)
}

const CHANGES_SETTINGS: &str = "Changes replicated settings: all that are given, or none.";

fn changes_settings(row: Endpoint) -> Endpoint {
    row.takes_json().gives::<wire::Settings>(200, "The new settings.").leader_only()
}

/// The calls that complete a node's history.
fn history_copies() -> Vec<Endpoint> {
    use api::history::{HistoryChanged, ImportHistory};
    use coordinator_services::history::{DIGESTS_PATH, HISTORY_PATH, ROWS_PATH, SUMMARY_PATH};
    let file = |row: Endpoint| {
        row.answers(200, "A file.", Content::Other("application/octet-stream"))
            .refuses(&[InvalidState, Unavailable])
    };
    let json = |row: Endpoint| {
        row.answers(200, "What it holds.", Content::AnyJson).refuses(&[InvalidState, Unavailable])
    };
    vec![
        post(
            "/api/admin/import_history",
            OPERATE,
            "Adds the finished tasks of a quarantined database or an unpacked backup.",
            admin::import_history,
        )
        .may_take::<ImportHistory>()
        .gives::<HistoryChanged>(200, "What was done.")
        .refuses(&[InvalidState, Unavailable]),
        repair::<HistoryChanged>(post(
            "/api/admin/accept_history_loss",
            OPERATE,
            "Gives up the finished tasks that this node lacks.",
            admin::accept_history_loss,
        )),
        json(get(SUMMARY_PATH, PEERS, "How complete this node's history is.", history::summary)),
        json(get(DIGESTS_PATH, PEERS, "Digests of a range of tasks.", history::digests))
            .refuses(&[Validation]),
        file(get(ROWS_PATH, PEERS, "Rows of history for a peer.", history::rows)),
        file(get(HISTORY_PATH, PEERS, "The same as Parquet, for releases up to 0.1.1.", history::slice)),
    ]
}

fn access_and_description() -> Vec<Endpoint> {
    vec![
        post("/api/auth/login", ANYBODY, "Issues a token for a name and its password.", auth::login)
            .takes::<access::Login>()
            .gives::<access::LoggedIn>(200, "The token.")
            .refuses(&[Unauthorized, RateLimited, InvalidState, Unavailable]),
        get("/api/auth/whoami", VIEW, "The name and role in the caller's token.", auth::whoami)
            .gives::<access::NodeAccess>(200, "Its holder, and the rules of access that members must share."),
        get("/api/auth/keys", OPERATE, "The ids of this node's secrets and certificates.", auth::keys)
            .gives::<access::NodeKeys>(200, "Those in force, and those of its next start."),
        get("/api/auth/revocations", OPERATE, "The revoked tokens.", revocations::list)
            .gives::<access::RevocationList>(200, "The list.")
            .leader_only(),
        post("/api/auth/revocations", ADMINISTER, "Revokes one token on every node.", revocations::revoke)
            .takes::<access::RevokeToken>()
            .gives::<access::Revocation>(200, "It is revoked, or was already.")
            .refuses(&[InvalidState])
            .leader_only(),
        get("/api/docs", ANYBODY, "This description, as a page for people.", reference::show).answers(
            200,
            "The page.",
            Content::Other("text/html"),
        ),
        get("/api/openapi.json", ANYBODY, "This description, for programs.", openapi::show).answers(
            200,
            "An OpenAPI 3.1 document.",
            Content::AnyJson,
        ),
    ]
}
