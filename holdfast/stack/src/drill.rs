//! `holdfast drill`: causes a fault on the leader of a local stack under a light load, and reports what came of it.
//!
//! A *stack* is the set of programs that one `holdfast up` runs on this machine. A *write* is the submission of a task.
//!
//! The drill repairs nothing. It learns from the monitor and from the recovery daemon's audit log when the fault was
//! detected, and which repair steps were taken. It measures the end of the fault and the gap in writes itself.
//!
//! Invariant: it touches only the processes and files of a stack's own folder, and only while that stack is healthy.

use crate::announcement::Announcement;
use crate::layout::{Layout, NodePlace};
use crate::load::Writers;
use crate::process::ProcessRef;
use crate::progress::Progress;
use crate::record::Record;
use crate::{Error, damage, data_dir, wait};
use api::ErrorCode;
use api::cluster::{Maintenance, Report, Role};
use api::task::{NewTask, TaskRecord};
use client::{Client, Repeat};
use jiff::Timestamp;
use rustix::process::Signal;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use triage::evidence::daemon_api::{AuditRecord, DaemonHealth, Plan, Plans};
use triage::evidence::storage;

/// How long a write may take. This is short, because a write that kept waiting for a frozen leader would hide that the
/// cluster has a new leader.
const WRITE_DEADLINE: Duration = Duration::from_secs(1);
const WRITE_INTERVAL: Duration = Duration::from_millis(50);
/// Writes that must be acknowledged before the fault, and again after the repair.
const WRITES_AROUND: u64 = 10;
/// How long the drill waits for a healthy stack, for its writes, or for the monitor's incident.
const HEALTH_LIMIT: Duration = Duration::from_secs(30);
/// How long the drill waits for the answer to `verify`. If the check takes longer, the node continues it, and the
/// result shows in the node's reports.
const VERIFY_LIMIT: Duration = Duration::from_secs(5);
/// How long a repair may go without progress.
const REPAIR_LIMIT: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(80);

/// What happens to the leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, clap::ValueEnum)]
#[serde(rename_all = "snake_case")]
pub enum Fault {
    /// Its process is killed.
    Crash,
    /// Its process is frozen.
    Hang,
    /// Bits flip in its database.
    Database,
    /// Bits flip in its Raft log.
    Log,
}

impl Fault {
    /// What the monitor and the daemon must call it.
    pub const fn kind(self) -> &'static str {
        match self {
            Fault::Crash => "process_crash",
            Fault::Hang => "deadlock",
            Fault::Database => "database_corruption",
            Fault::Log => "log_corruption",
        }
    }
}

/// The result of a drill. The times of detection and repair count from the moment of the fault.
#[derive(Debug, Serialize)]
pub struct DrillReport {
    fault: Fault,
    node: String,
    detected_seconds: Option<f64>,
    /// The kind of incident as which the fault was detected.
    detected_as: Option<&'static str>,
    repaired_seconds: Option<f64>,
    /// The repair steps that the recovery daemon took.
    steps: Vec<String>,
    /// Why the fault was not repaired.
    failure: Option<String>,
    /// The longest time between two acknowledged writes.
    seconds_without_writes: f64,
    writes_acknowledged: usize,
    writes_lost: usize,
    incident_url: Option<String>,
}

impl DrillReport {
    /// An error unless the fault was repaired and every acknowledged write is there.
    pub fn outcome(&self) -> Result<(), Error> {
        match (&self.failure, self.writes_lost) {
            (None, 0) if self.detected_as.is_none() => Err(Error::DrillFailed(format!(
                "neither the monitor nor the daemon reported {}",
                self.fault.kind()
            ))),
            (None, 0) => Ok(()),
            (Some(why), 0) => Err(Error::DrillFailed(why.clone())),
            (_, lost) => Err(Error::DrillFailed(format!("{lost} acknowledged writes were lost"))),
        }
    }
}

impl std::fmt::Display for DrillReport {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let after = |seconds: Option<f64>, what: &str| {
            seconds.map_or("no".into(), |seconds| format!("after {seconds:.1} s: {what}"))
        };
        let steps =
            if self.steps.is_empty() { "the node repaired itself".into() } else { self.steps.join("; ") };
        writeln!(
            f,
            "detected        {}",
            after(self.detected_seconds, self.detected_as.unwrap_or_default())
        )?;
        writeln!(f, "repaired        {}", after(self.repaired_seconds, &steps))?;
        writeln!(f, "without writes  {:.2} s", self.seconds_without_writes)?;
        writeln!(f, "writes lost     {} of {}", self.writes_lost, self.writes_acknowledged)?;
        write!(f, "incident        {}", self.incident_url.as_deref().unwrap_or("none was recorded"))
    }
}

/// The monitor's answer to `/api/history/incidents`.
#[derive(Deserialize)]
struct Incidents {
    incidents: Vec<Incident>,
}

#[derive(Deserialize)]
struct Incident {
    id: String,
    kind: String,
    nodes: Vec<String>,
    detected_at: Timestamp,
    ended_at: Option<Timestamp>,
}

/// The leader's process, which gets the fault. Dropping this sends SIGCONT, so that an interrupted drill leaves nothing
/// frozen.
struct Victim {
    process: ProcessRef,
}

impl Drop for Victim {
    fn drop(&mut self) {
        self.process.signal(Signal::CONT);
    }
}

struct Drill<'a> {
    layout: &'a Layout,
    http: reqwest::Client,
    fault: Fault,
}

/// Runs a drill on the stack in `data`. Progress goes to standard error.
pub async fn run(data: &Path, fault: Fault) -> Result<DrillReport, Error> {
    let record = suitable_stack(data, fault)?;
    let _only_drill = data_dir::lock(data)?;
    let drill = Drill { layout: &record.layout, http: wait::http(), fault };
    drill.refuse_if_unfit().await?;
    drill.await_long_jobs().await?;
    let leader = drill.await_healthy_leader().await?;
    let victim = Victim { process: process_of(&record, &leader)? };

    // Start one writer, and see that the cluster accepts its writes.
    let addresses: Vec<String> = record.layout.node_places().iter().map(NodePlace::address).collect();
    let writers = Writers::with_deadline(WRITE_DEADLINE, &addresses, 1, WRITE_INTERVAL, noop_task)
        .map_err(Error::client("start the load"))?;
    await_more_writes(&writers).await?;

    // Announce the drill to the nodes, so that the fault does not count as a real one. Then cause the fault.
    let clients = addresses.iter().flat_map(|address| Client::new([address.clone()])).collect();
    let announcement = Announcement::begin(clients, fault.kind(), &leader.id, "a local user".into()).await;
    let began = drill.cause_fault(&leader, &victim).await?;
    let repaired = drill.await_repair(&leader, began).await;
    // If the repair has failed, the process may still be frozen. This lets it continue.
    drop(victim);

    // Stop the writer once the cluster accepts writes again. If it never does, the last gap lasts until now.
    let resumed = await_more_writes(&writers).await;
    let seconds_without_writes = longest_gap(writers.moments(), Instant::now()).as_secs_f64();
    let acknowledged = writers.finish().await.acknowledged;

    // Ask the daemon and the monitor what they have seen.
    let audit_records = drill.audit(&leader, began).await.unwrap_or_default();
    let incident = drill.settled_incident(&leader, began, repaired.is_ok()).await;
    announcement.end().await;
    let detected = detection_time(fault, &audit_records, incident.as_ref(), began);
    let incident_url = incident.map(|one| record.layout.monitor_url(&format!("/incidents/{}", one.id)));

    // In a stack without workers, the drill's tasks would wait for ever.
    let cancel_tasks = record.workers.is_empty();
    let writes_lost = count_lost(addresses, &acknowledged, cancel_tasks).await?;

    let seconds = |at: Timestamp| at.duration_since(began).as_secs_f64();
    Ok(DrillReport {
        fault,
        node: leader.id,
        detected_seconds: detected.map(seconds),
        detected_as: detected.map(|_| fault.kind()),
        repaired_seconds: repaired.as_ref().ok().copied().map(seconds),
        steps: steps_in(&audit_records),
        failure: repaired.err().or(resumed.err()).map(|error| error.to_string()),
        seconds_without_writes,
        writes_acknowledged: acknowledged.len(),
        writes_lost,
        incident_url,
    })
}

/// Returns the layout of the stack in `data`, and a lock that keeps other drills away from it. Fails unless the stack was
/// started with Prometheus and Alertmanager. Whether they still work is for the drill to find out.
pub fn reserve_observed_stack(data: &Path) -> Result<(Layout, data_dir::FolderLock), Error> {
    let record = suitable_stack(data, Fault::Hang)?;
    if record.observability.is_empty() {
        return Err(Error::Setting(
            "this drill needs Prometheus and Alertmanager; stop the stack and start it with --observability"
                .into(),
        ));
    }
    Ok((record.layout, data_dir::lock(data)?))
}

/// Returns the running process of `node`. Fails if it is not one of the stack's processes.
fn process_of(record: &Record, node: &NodePlace) -> Result<ProcessRef, Error> {
    let process = record.running_coordinators().into_iter().find(|process| process.name == node.id);
    process.ok_or_else(|| Error::Setting(format!("{} is not a process of this stack", node.address())))
}

/// Returns the longest time between two of the sorted `moments`, or between the last of them and `end`.
fn longest_gap(mut moments: Vec<Instant>, end: Instant) -> Duration {
    moments.push(end);
    moments.windows(2).map(|pair| pair[1] - pair[0]).max().unwrap_or_default()
}

/// Returns when the fault was first noticed, by either the daemon or the monitor.
fn detection_time(
    fault: Fault,
    audit_records: &[AuditRecord],
    incident: Option<&Incident>,
    began: Timestamp,
) -> Option<Timestamp> {
    let by_daemon =
        audit_records.iter().find(|record| record.kind == fault.kind()).and_then(AuditRecord::time);
    let by_monitor = incident.and_then(|incident| monitor_detection_time(incident, began));
    by_daemon.into_iter().chain(by_monitor).min()
}

/// Returns when the monitor noticed the fault that was caused at `began`.
fn monitor_detection_time(incident: &Incident, began: Timestamp) -> Option<Timestamp> {
    if incident.detected_at >= began {
        return Some(incident.detected_at);
    }
    // The fault followed an earlier one so closely that the monitor continued the earlier incident. That incident's
    // time of detection belongs to the earlier fault, so use its end instead.
    incident.ended_at.filter(|end| *end >= began)
}

/// The steps that the daemon took, with those that failed marked. The daemon writes an `intent` record before each step,
/// and an `outcome` record after it.
fn steps_in(records: &[AuditRecord]) -> Vec<String> {
    let mut steps: Vec<String> = Vec::new();
    for record in records {
        match (record.phase.as_str(), record.outcome.as_str(), steps.last_mut()) {
            ("intent", ..) => steps.push(record.detail.clone()),
            ("outcome", "failed", Some(step)) => step.push_str(" (failed)"),
            _ => {}
        }
    }
    steps
}

/// Returns the record of the stack that runs from `data`. Fails if that stack can't detect and repair `fault`.
fn suitable_stack(data: &Path, fault: Fault) -> Result<Record, Error> {
    let Some(record) = Record::read(data)?.filter(|record| !record.running().is_empty()) else {
        return Err(Error::Setting(format!(
            "no local stack is running from {}; name a node of a real cluster with --node, or start a stack with: holdfast up --detach",
            data.display()
        )));
    };
    let is_alive = |process: &Option<ProcessRef>| process.as_ref().is_some_and(ProcessRef::is_alive);
    if !is_alive(&record.recovery) || !is_alive(&record.monitor) {
        return Err(Error::Setting("a drill needs the recovery daemon and the monitor; stop the stack and start it without --no-recovery".into()));
    }
    if fault != Fault::Crash && record.layout.nodes < 3 {
        return Err(Error::Setting(
            "this drill needs a healthy majority to repair from; start a stack with --nodes 3".into(),
        ));
    }
    if let Some(program) = deleted_program(&record.layout) {
        return Err(Error::Setting(format!(
            "{} has been deleted, so the recovery daemon could not start a node again; install or build it there again",
            program.display()
        )));
    }
    Ok(record)
}

/// A program with which the recovery daemon would start a node, and which does not exist any more.
fn deleted_program(layout: &Layout) -> Option<PathBuf> {
    let config: Value = serde_json::from_slice(&std::fs::read(layout.recovery_config()).ok()?).ok()?;
    let nodes = config["nodes"].as_array()?;
    let mut programs =
        nodes.iter().filter_map(|node| node["actuator"]["command"][0].as_str()).map(PathBuf::from);
    programs.find(|program| program.is_absolute() && program.try_exists().is_ok_and(|exists| !exists))
}

impl Drill<'_> {
    /// Refuses at once if waiting would not make the stack healthy.
    async fn refuse_if_unfit(&self) -> Result<(), Error> {
        let health = wait::get::<DaemonHealth>(&self.http, &self.layout.recovery_url("/api/health")).await;
        let is_paused = health.is_ok_and(|health| health.brake.is_some());
        if is_paused {
            return Err(Error::Setting(
                "automatic repair is paused; first run: holdfast repair resume".into(),
            ));
        }

        let url = self.layout.node_places()[0].url("/api/maintenance");
        if wait::get::<Maintenance>(&self.http, &url).await.is_ok_and(|maintenance| maintenance.enabled) {
            return Err(Error::Setting("maintenance is on; first run: holdfast maintenance disable".into()));
        }

        // The daemon does not start a node that was stopped on purpose, or whose crash needs an operator.
        let stays_down = |plan: &Plan| {
            plan.kind == "process_crash" && (plan.needs_operator || plan.cause.as_deref() == Some("stopped"))
        };
        let plans = self.plans().await.unwrap_or_default();
        if let Some(Plan { why, .. }) = plans.into_iter().find(stays_down) {
            return Err(Error::Setting(format!("a drill needs a healthy stack, but: {why}")));
        }
        Ok(())
    }

    /// Waits until the stack is ready for the fault, and returns its leader.
    async fn await_healthy_leader(&self) -> Result<NodePlace, Error> {
        let leader = wait::until("a healthy stack", HEALTH_LIMIT, || self.leader_without_incident()).await;
        leader.map_err(|error| {
            Error::Setting(format!("no failure was caused: {error}; see: holdfast repair plan"))
        })
    }

    /// Returns the leader if the stack is healthy and the monitor has no open incident of this kind about it.
    async fn leader_without_incident(&self) -> Result<NodePlace, String> {
        let leader = self.healthy_leader().await?;
        match self.incident(&leader, Timestamp::now()).await.ok() {
            Some(_) => Err(format!("the monitor reports {}", self.fault.kind())),
            None => Ok(leader),
        }
    }

    /// Returns the leader if every node is a ready voter with healthy files and a complete history, and no repair is
    /// under way.
    async fn healthy_leader(&self) -> Result<NodePlace, String> {
        // The callers poll this function, and this pause paces them.
        tokio::time::sleep(POLL_INTERVAL).await;

        let mut leader = Err("there is no leader".to_owned());
        for node in self.layout.node_places() {
            let report: Report = wait::get(&self.http, &node.url("/api/report")).await?;
            wait::answers(&self.http, &node.url("/api/health/ready"))
                .await
                .map_err(|_| format!("{} is not ready", node.id))?;

            let history = storage::history(&report);
            if !history.is_whole() {
                return Err(storage::describe(&node.id, &history));
            }
            if let Some(long_job) = storage::progress(&report).pop() {
                return Err(long_job);
            }
            if !report.db.healthy || !report.log.healthy {
                return Err(format!("{} has an unhealthy log or database", node.id));
            }

            match report.status.role {
                Role::Leader => leader = Ok(node),
                Role::Follower => {}
                role => return Err(format!("{} is {role}", node.id)),
            }
        }

        // A plan's `standing` is its state. It is `allowed` when the daemon takes a step, and `verifying` while the
        // daemon checks the result.
        let is_repair = |plan: &Plan| plan.standing == "allowed" || plan.standing == "verifying";
        if let Some(plan) = self.plans().await?.into_iter().find(is_repair) {
            return Err(format!("a repair is under way: {}", plan.why));
        }
        leader
    }

    async fn plans(&self) -> Result<Vec<Plan>, String> {
        let Plans { plans, .. } = wait::get(&self.http, &self.layout.recovery_url("/api/plans")).await?;
        Ok(plans)
    }

    /// Causes the fault, and returns the time at which it began.
    async fn cause_fault(&self, node: &NodePlace, Victim { process }: &Victim) -> Result<Timestamp, Error> {
        let announce = |what: &str| {
            print_progress(&format!("drill: {what} the leader, {} (pid {})", node.id, process.pid))
        };
        let signal = |signal| {
            let now = Timestamp::now();
            process
                .signal(signal)
                .then_some(now)
                .ok_or_else(|| Error::Setting(format!("can't signal {} (pid {})", node.id, process.pid)))
        };

        match self.fault {
            Fault::Crash => {
                announce("killing");
                signal(Signal::KILL)
            }
            Fault::Hang => {
                announce("freezing");
                signal(Signal::STOP)
            }
            Fault::Log => {
                announce("damaging the log of");
                self.damage(node, &damage::newest_log(&node.data_dir.join("raft"))?).await
            }
            Fault::Database => {
                announce("damaging the database of");
                self.damage(node, &node.data_dir.join("coordinator.duckdb")).await
            }
        }
    }

    /// Flips bits in `file`, and asks the node to verify its files at once. The node's periodic scrub could take an
    /// hour to find the damage.
    async fn damage(&self, node: &NodePlace, file: &Path) -> Result<Timestamp, Error> {
        let began = Timestamp::now();
        damage::flip(file).map_err(Error::io(format!("damage {}", file.display())))?;
        // Ignore a failed request: a node that can't answer is also a fault that the daemon repairs.
        let _ =
            self.http.post(node.url("/api/admin/verify")).timeout(VERIFY_LIMIT).json(&json!({})).send().await;
        Ok(began)
    }

    /// What the recovery daemon has recorded about the node since `began`, oldest first.
    async fn audit(&self, node: &NodePlace, began: Timestamp) -> Result<Vec<AuditRecord>, String> {
        let answer: Value = wait::get(&self.http, &self.layout.recovery_url("/api/audit")).await?;
        let mut records = AuditRecord::all(&answer);
        records.retain(|record| {
            let is_recent = record.time().is_some_and(|at| at.as_millisecond() >= began.as_millisecond());
            is_recent && record.nodes.contains(&node.id)
        });
        Ok(records)
    }

    /// The monitor's record of the fault on this node, unless it ended before `since`.
    async fn incident(&self, node: &NodePlace, since: Timestamp) -> Result<Incident, String> {
        let Incidents { incidents } =
            wait::get(&self.http, &self.layout.monitor_url("/api/history/incidents")).await?;
        let is_of_drill = |one: &Incident| {
            one.kind == self.fault.kind()
                && one.nodes.contains(&node.id)
                && one.ended_at.is_none_or(|end| end >= since)
        };
        incidents.into_iter().find(is_of_drill).ok_or_else(|| "the monitor has none".into())
    }

    /// Returns the incident once the monitor has caught up, so that the printed link does not say "ongoing" after a
    /// repair.
    async fn settled_incident(
        &self,
        node: &NodePlace,
        since: Timestamp,
        is_repaired: bool,
    ) -> Option<Incident> {
        let settled = wait::until("the incident", HEALTH_LIMIT, || async {
            let incident = self.incident(node, since).await?;
            if is_repaired && incident.ended_at.is_none() {
                Err("it is ongoing".into())
            } else {
                Ok(incident)
            }
        });
        match settled.await {
            Ok(incident) => Some(incident),
            Err(_) => self.incident(node, since).await.ok(),
        }
    }

    /// Waits until the stack is healthy and the daemon has verified its repair, and returns that time.
    async fn await_repair(&self, node: &NodePlace, began: Timestamp) -> Result<Timestamp, Error> {
        let mut progress = Progress::default();
        loop {
            let records = self.audit(node, began).await.unwrap_or_default();
            let last = records.iter().rfind(|record| record.kind == self.fault.kind());
            if let Some(AuditRecord { detail, id, .. }) = last.filter(|last| last.phase == "needs_person") {
                return Err(Error::Setting(format!(
                    "the recovery daemon asks for an operator: {detail}; to try again: holdfast repair retry {id}"
                )));
            }

            let Err(why_unhealthy) = self.healthy_leader().await else { return Ok(Timestamp::now()) };
            progress.show(&self.long_jobs().await?.join("; "));
            if progress.unchanged_for() >= REPAIR_LIMIT {
                let what = "progress of the repair".to_owned();
                let waited_s = REPAIR_LIMIT.as_secs_f64();
                return Err(Error::TimedOut { what, waited_s, last: why_unhealthy, tail: Vec::new() });
            }
        }
    }

    /// Waits until no node has a long job, such as a migration, or until the jobs stop making progress.
    async fn await_long_jobs(&self) -> Result<(), Error> {
        let mut progress = Progress::default();
        loop {
            let jobs = self.long_jobs().await?;
            if jobs.is_empty() || progress.unchanged_for() >= HEALTH_LIMIT {
                return Ok(());
            }
            progress.show(&jobs.join("; "));
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Returns one sentence of progress for each long job on a node, such as a migration. Fails if a node's history is
    /// blocked or lost, and so needs an operator.
    async fn long_jobs(&self) -> Result<Vec<String>, Error> {
        let mut jobs = Vec::new();
        for node in self.layout.node_places() {
            let Ok(report) = wait::get::<Report>(&self.http, &node.url("/api/report")).await else {
                continue;
            };
            let history = storage::history(&report);
            if storage::needs_operator(&history) {
                return Err(Error::Setting(format!(
                    "{}; see: holdfast status",
                    storage::describe(&node.id, &history)
                )));
            }
            jobs.extend(storage::progress(&report));
        }
        Ok(jobs)
    }
}

/// Builds the task for each of the drill's writes. A worker completes it without running anything.
fn noop_task(_number: u64) -> NewTask {
    NewTask {
        kind: "noop".into(),
        task_id: None,
        priority: None,
        config: None,
        requirements: None,
        timeout_seconds: None,
        max_retries: None,
        retry_backoff_seconds: None,
        run: None,
    }
}

fn print_progress(text: &str) {
    use std::io::Write;
    let _ = writeln!(std::io::stderr(), "{text}");
}

/// Waits until [`WRITES_AROUND`] more writes have been acknowledged.
async fn await_more_writes(writers: &Writers) -> Result<(), Error> {
    let wanted = writers.acknowledged() + WRITES_AROUND;
    wait::until("the cluster to accept writes", HEALTH_LIMIT, || async {
        let count = writers.acknowledged();
        if count >= wanted { Ok(()) } else { Err(format!("{count} of {wanted} acknowledged")) }
    })
    .await
}

/// Reads every acknowledged task back, and returns how many the cluster does not know. With `cancel`, it also cancels
/// each task, so that none keeps waiting for a worker.
async fn count_lost(
    addresses: Vec<String>,
    acknowledged: &[(String, u64)],
    cancel: bool,
) -> Result<usize, Error> {
    let client = Client::new(addresses).map_err(Error::client("make a client"))?;
    let mut lost = 0;
    for (id, _) in acknowledged {
        match client.get::<TaskRecord>(&format!("/api/tasks/{id}")).await {
            Ok(_) if cancel => {
                // A failure to cancel does not change the drill's result.
                let path = format!("/api/tasks/{id}/cancel");
                let _ = client.post::<_, Value>(&path, &json!({}), Repeat::Idempotent).await;
            }
            Ok(_) => {}
            Err(error) if error.code() == Some(ErrorCode::UnknownTask) => lost += 1,
            Err(error) => return Err(Error::client("read the drill's writes back")(error)),
        }
    }
    Ok(lost)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_step_that_failed_is_not_reported_as_done() {
        let records = [
            json!({"phase": "intent", "detail": "back up"}),
            json!({"phase": "outcome", "outcome": "failed"}),
            json!({"phase": "intent", "detail": "rejoin"}),
            json!({"phase": "outcome", "outcome": "repaired"}),
        ];
        assert_eq!(steps_in(&records.each_ref().map(AuditRecord::read)), ["back up (failed)", "rejoin"]);
    }
}
