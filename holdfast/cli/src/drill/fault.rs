//! The drill that crashes or freezes one node of a real cluster, and then watches the repair.
//!
//! The drill holds a named lease, which keeps other drills from running at the same time. The drill submits no tasks.
//! Instead it renews that lease often, and so measures how long writes pause, because each renewal goes through the
//! Raft log.
//!
//! The *guard* is a separate process that undoes the fault if no repair comes; see [`super::host`].
//!
//! Invariant: the checks are repeated after the operator's confirmation, and the guard starts before the fault is caused.

use super::host::LocalNode;
use super::{ANSWER_LIMIT, Cluster, LEASE_TTL, hold_lease, refused};
use api::check_in::{CheckInAnswer, FullCheckIn};
use api::cluster::Status;
use api::holds::{Holds, TakeOverState};
use api::protection::{Answer, Safeguard};
use api::repair_orders::released_form::{Entry, read_entry};
use api::report::FullReport;
use cli_base::restart::{can_lose, has_caught_up};
use cli_base::{CliError, print};
use client::{Client, Repeat};
use program::condition::Reason;
use program::units::Span;
use rustix::process::Signal;
use serde::Serialize;
use stack::drill::Fault;
use stack::up::Stop;
use std::collections::BTreeSet;
use std::time::{Duration, Instant};
use tokio::process::Child;
use tokio::time::{sleep, sleep_until, timeout};
use triage::{FaultKind, Severity};

/// The pause between two checks while the drill waits for the node.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// The deadline of each write. It is short, because a write that waits for a frozen leader would hide that the cluster
/// has a new leader.
const WRITE_DEADLINE: Duration = Duration::from_secs(1);
/// If the cluster accepts no write for this long, the fault is undone.
const OUTAGE_LIMIT: Duration = Duration::from_secs(10);
/// How long the node may take to return after the fault was undone.
const RETURN_LIMIT: Duration = Duration::from_secs(60);
/// How long the drill goes on after the node's return. In this time it measures the last pause of the writes, and a
/// monitor or daemon that lags behind still sees the drill's announcement.
const LINGER: Duration = Duration::from_secs(2);

/// The result of the drill, as `--json` prints it. The times of detection and repair count from the start of the guard,
/// which comes just before the fault.
#[derive(Serialize)]
struct Outcome<'a> {
    /// The drill's id, under which it was announced.
    id: String,
    fault: Fault,
    node: &'a str,
    /// When a recovery daemon first reported on the node.
    detected_seconds: Option<f64>,
    /// When a new process of the node had caught up.
    repaired_seconds: Option<f64>,
    /// The longest time between two acknowledged writes.
    seconds_without_writes: f64,
    /// Why the drill has failed. `None` if it has passed.
    failure: Option<String>,
}

impl Outcome<'_> {
    fn print_text(&self) {
        let after = |seconds: f64| format!("after {seconds:.1} s");
        print::out(&format!(
            "detected        {}\nrepaired        {}\nwithout writes  {:.1} s at most",
            self.detected_seconds.map_or("no recovery daemon reported it".into(), after),
            self.repaired_seconds.map_or("no".into(), after),
            self.seconds_without_writes,
        ));
        if self.failure.is_none() {
            print::out("the drill passed");
        }
    }
}

/// What the drill has measured while it waited for the repair.
pub(super) struct Measurements {
    /// When a recovery daemon first reported on the node.
    detected_at: Option<Instant>,
    /// When a new process of the node had caught up, or why the drill stopped waiting for that.
    pub(super) repaired_at: Result<Instant, String>,
    /// The longest time between two acknowledged writes.
    pub(super) longest_write_gap: Duration,
}

/// The node in which the drill causes the fault.
pub(super) struct Target<'a> {
    cluster: &'a Cluster,
    fault: Fault,
    /// A client that calls only this node.
    client: &'a Client,
    /// The node's status before the fault.
    status_before: Status,
    /// The node's process on this host.
    local: LocalNode,
}

/// Runs the drill on `node`, and returns the exit code. `limit` is how long the repair may take.
pub async fn run(
    cluster: &Cluster,
    fault: Fault,
    node: &str,
    is_confirmed: bool,
    limit: Duration,
) -> Result<u8, CliError> {
    let target = Target::find(cluster, fault, node).await?;

    // The checks come first, so that the operator is not asked to confirm a drill that would be refused.
    if !is_confirmed {
        target.check_preconditions().await.map_err(refused)?;
        let is_leader = target.status_before.current_leader.as_deref() == Some(node);
        let effect =
            if is_leader { " It is the leader, so writes pause until another is elected." } else { "" };
        target.confirm(effect, limit)?;
    }

    let outcome = cluster.exclusively(target.drill(limit)).await?;
    if cluster.prints_json {
        print::json(&outcome);
    } else {
        outcome.print_text();
    }
    match outcome.failure {
        None => Ok(0),
        Some(why) => Err(stack::Error::DrillFailed(print::visible(&why)).into()),
    }
}

/// Returns true if an open incident with this finding rules out a drill.
fn rules_out_drill(finding: &triage::Finding) -> bool {
    match finding.severity {
        Severity::Critical => true,
        // A gap in the set-up does not rule out a drill, because the drill shows what that gap would lead to.
        Severity::Warning => {
            !finding.nodes.is_empty()
                && finding.kind != FaultKind::BadReport
                && !finding.cause.is_about_protection()
                && finding.condition_reason() != Some(Reason::MonitoringBroken.as_str())
        }
        Severity::Info => false,
    }
}

/// Prints the status of a repair, as the daemon on `host` reports it, unless the same status was printed before.
///
/// `printed` keeps only the letters of each status, so a change in a count or a time does not make a status new.
fn print_status_once(host: &str, status: &str, printed: &mut BTreeSet<String>) {
    let letters = status.replace(|c: char| !c.is_alphabetic(), "");
    if printed.insert(letters) {
        print::say(&print::visible(&format!("  the daemon on {host}: {status}")));
    }
}

impl<'a> Target<'a> {
    /// Finds the member `node`, and its process on this host.
    pub(super) async fn find(cluster: &'a Cluster, fault: Fault, node: &str) -> Result<Target<'a>, CliError> {
        let Some(member) = cluster.nodes.iter().find(|member| member.id == node) else {
            let known = Vec::from_iter(cluster.nodes.iter().map(|member| member.id.as_str())).join(", ");
            return Err(refused(format!("{node} is not among the members that answer: {known}")));
        };
        let status_before: Status = member.client.get("/api/status").await.map_err(refused)?;
        let local = LocalNode::find(&status_before).map_err(refused)?;
        Ok(Target { cluster, fault, client: &member.client, status_before, local })
    }

    pub(super) fn node_id(&self) -> &str {
        &self.status_before.node_id
    }

    /// Returns a client for each of the other nodes.
    pub(super) fn other_clients(&self) -> impl Iterator<Item = &Client> {
        self.cluster.nodes.iter().filter(|member| member.id != self.node_id()).map(|member| &member.client)
    }

    /// Checks that the cluster can afford the fault now, and that the node would start again. The error says why not.
    pub(super) async fn check_preconditions(&self) -> Result<(), String> {
        let node = self.node_id();
        self.local.check_start().await?;

        let round = self.cluster.observe(ANSWER_LIMIT).await.map_err(|e| e.to_string())?;
        if let Some(voter) =
            self.status_before.voters.iter().find(|voter| round.view.report_of(voter).is_none())
        {
            return Err(format!("{voter} does not report; see: holdfast status"));
        }
        self.check_can_lose().await?;
        if let Some(incident) = round.incidents.iter().find(|incident| rules_out_drill(&incident.finding)) {
            return Err(format!("an incident is open: {}; see: holdfast status", incident.summary));
        }

        // The node checks for itself whether its files would bring it back after a restart (`Safeguard::Files`).
        for check in round.view.statements().into_iter().flat_map(|statement| &statement.checks) {
            if check.safeguard == Safeguard::Files && check.answer == Answer::No && check.subject == node {
                return Err(format!("{}. {}", check.evidence, check.remedy));
            }
        }
        Ok(())
    }

    /// Checks that no operator has stopped repairs, and that the cluster keeps its quorum without the node.
    async fn check_can_lose(&self) -> Result<(), String> {
        let node = self.node_id();
        self.check_no_operator_hold().await?;
        can_lose(&self.cluster.client, node)
            .await
            .map_err(|why| format!("the cluster can't lose {node}: {why}"))
    }

    /// Fails if an operator has turned maintenance on, paused repairs, or taken over an incident. The nodes know of these
    /// orders even while no recovery daemon runs. Also fails if one of the other nodes does not answer.
    async fn check_no_operator_hold(&self) -> Result<(), String> {
        // The nodes list these orders in their answer to a recovery daemon's check-in, so the drill sends one too. The
        // check-in has no id, so that the node does not record the drill as a daemon.
        let anonymous = FullCheckIn::default();
        let mut holds = Holds::default();
        for other in self.other_clients() {
            let request =
                other.post::<_, CheckInAnswer>("/api/admin/check_in", &anonymous, Repeat::Idempotent);
            let answer =
                request.await.map_err(|e| format!("the request to another node has failed, so the cluster may not be able to spare this one: {e}"))?;
            if answer.maintenance {
                return Err("maintenance is on; to end it: holdfast maintenance disable".into());
            }
            holds.merge(&answer.holds());
        }

        if let Some(why) = holds.pause.why {
            return Err(format!("automatic repair is paused: {why}; to end that: holdfast repair resume"));
        }

        let Some(held) = holds.take_overs.iter().find(|take_over| take_over.state == TakeOverState::Held)
        else {
            return Ok(());
        };
        let what = if matches!(read_entry(held), Entry::NodePause(_)) { "paused" } else { "taken over" };
        Err(format!(
            "the repair of {} is {what} by {}; see: holdfast repair status",
            held.nodes.join(", "),
            held.by
        ))
    }

    /// Says what the drill will do and with which `effect`, and fails unless the operator types the node's name.
    pub(super) fn confirm(&self, effect: &str, limit: Duration) -> Result<(), CliError> {
        let node = self.node_id();
        let pid = self.status_before.pid;
        let verb = if self.fault == Fault::Crash { "kills" } else { "freezes" };
        let unit = self.local.unit.as_ref().map(|unit| format!(", {unit}")).unwrap_or_default();

        let mut text =
            format!("This {verb} {node} (pid {pid}{unit}) of cluster {}.{effect}", self.cluster.id);
        text += &format!("\nIf no repair comes within {}, the drill undoes the failure.", Span::from(limit));
        print::say(&print::visible(&format!("{text}\nType the node's name to go on:")));

        let mut answer = String::new();
        std::io::stdin().read_line(&mut answer).map_err(refused)?;
        if answer.trim() == node {
            Ok(())
        } else {
            Err(refused("it was not confirmed; in a script, add --yes"))
        }
    }

    /// Causes the fault and waits for the repair. If no repair comes, waits until the guard has undone the fault.
    async fn drill(&self, limit: Duration) -> Result<Outcome<'_>, CliError> {
        self.check_preconditions().await.map_err(refused)?;

        let mut stop = Stop::listen()?;
        let announcement = self.cluster.announce(self.fault.kind(), self.node_id()).await;
        let id = announcement.drill.id.clone();
        let began = Instant::now();
        let mut guard = match self.begin_fault(&id, &mut stop, began, limit).await {
            Ok(guard) => guard,
            Err(error) => {
                // Otherwise a real failure of the node would be taken for this drill.
                announcement.end().await;
                return Err(error);
            }
        };

        let measured = self.watch_repair(&mut stop, began, limit).await;

        // Once its input is closed, the guard undoes the fault, unless the node has been repaired.
        drop(guard.stdin.take());

        let seconds_until = |at: Instant| (at - began).as_secs_f64();
        let mut outcome = Outcome {
            id,
            fault: self.fault,
            node: self.node_id(),
            detected_seconds: measured.detected_at.map(seconds_until),
            repaired_seconds: None,
            seconds_without_writes: measured.longest_write_gap.as_secs_f64(),
            failure: None,
        };
        match measured.repaired_at {
            Ok(at) => outcome.repaired_seconds = Some(seconds_until(at)),
            Err(mut why) => {
                let aftermath = self.await_undo(&mut stop, &mut guard).await;
                why.push_str(&aftermath);
                outcome.failure = Some(why);
            }
        }

        announcement.end().await;
        Ok(outcome)
    }

    /// Starts the guard, causes the fault, and returns the guard. After an error, the fault has not been caused.
    pub(super) async fn begin_fault(
        &self,
        id: &str,
        stop: &mut Stop,
        began: Instant,
        limit: Duration,
    ) -> Result<Child, CliError> {
        // The guard acts later than the drill's deadline. Otherwise the drill could take the guard's work for a repair.
        let guard_limit = limit + ANSWER_LIMIT;
        let mut guard = self.local.start_guard(self.fault, guard_limit).await.map_err(refused)?;

        // The preparation has used up some of the lease's time.
        hold_lease(&self.cluster.client.with_deadline(ANSWER_LIMIT), LEASE_TTL).await.map_err(refused)?;

        // Another voter may have failed during the preparation, so the check is repeated. It must end before
        // `guard_limit` has passed, because nothing would undo a fault that is caused after the guard has acted.
        let check_deadline = began + limit + ANSWER_LIMIT / 2;
        if let Err(why) = self.recheck_can_lose(stop, check_deadline).await {
            let _ = guard.kill().await;
            return Err(refused(why));
        }

        self.cause_fault(id)?;
        Ok(guard)
    }

    /// Repeats [`Target::check_can_lose`], but gives up at a signal or at `deadline`.
    async fn recheck_can_lose(&self, stop: &mut Stop, deadline: Instant) -> Result<(), String> {
        tokio::select! {
            biased;
            why = stop.recv() => Err(format!("it was interrupted by {why}")),
            () = sleep_until(deadline.into()) => {
                Err("its preparation took longer than --timeout-seconds".to_owned())
            }
            checked = self.check_can_lose() => checked,
        }
    }

    /// Kills or freezes the node's process, and says so under the drill's `id`.
    fn cause_fault(&self, id: &str) -> Result<(), CliError> {
        let node = self.node_id();
        let signal = if self.fault == Fault::Crash { Signal::KILL } else { Signal::STOP };
        if !self.local.process.signal(signal) {
            return Err(refused(format!("can't signal {node} (pid {})", self.status_before.pid)));
        }

        let done = if self.fault == Fault::Crash { "killed" } else { "froze" };
        print::say(&print::visible(&format!("drill {id}: {done} {node} (pid {})", self.status_before.pid)));
        Ok(())
    }

    /// Watches the cluster until the node is repaired, `limit` has passed since `began`, or the drill has to stop.
    pub(super) async fn watch_repair(
        &self,
        stop: &mut Stop,
        began: Instant,
        limit: Duration,
    ) -> Measurements {
        let node = self.node_id();
        let mut detected_at = None;
        let mut longest_write_gap = Duration::ZERO;

        let repaired_at = tokio::select! {
            // The deadline has priority, because a node that returns after the deadline was started by the guard.
            biased;
            () = sleep_until((began + limit).into()) => {
                Err(format!("{node} was not repaired within {}", Span::from(limit)))
            }
            why = stop.recv() => Err(format!("it was interrupted by {why}")),
            why = self.keep_writing(&mut longest_write_gap) => Err(why),
            why = self.follow_daemons(&mut detected_at) => Err(why),
            () = self.until_thawed() => Err(format!("{node} was thawed by something else before any repair")),
            at = self.until_restarted() => Ok(at),
        };

        Measurements { detected_at, repaired_at, longest_write_gap }
    }

    /// Waits until the guard has brought the node back. Returns a sentence on how that went, to be appended to the
    /// reason for the drill's failure.
    pub(super) async fn await_undo(&self, stop: &mut Stop, guard: &mut Child) -> String {
        let node = self.node_id();
        print::say("undoing the failure");

        let is_back = tokio::select! {
            returned = timeout(RETURN_LIMIT, self.until_back()) => returned.is_ok(),
            _ = stop.recv() => false,
        };
        if !is_back {
            return format!(". {node} is NOT back yet; see: holdfast status");
        }

        if self.local.process.is_alive() {
            // The frozen process was thawed and lives on. The guard waits a moment longer, in case that process exits.
            // If the next drill killed the process in that time, this guard would start the node again.
            let _ = guard.kill().await;
        }
        format!(
            ". The failure was undone, and {node} is back; for gaps in its protection, see: holdfast doctor"
        )
    }

    /// Renews the lease through the other nodes in turn, and records the longest time between two renewals. Returns
    /// only if the cluster has stopped accepting writes, with a message that says so.
    async fn keep_writing(&self, longest_gap: &mut Duration) -> String {
        let mut written_at = Instant::now();
        let others = Vec::from_iter(self.other_clients().map(|other| other.with_deadline(WRITE_DEADLINE)));

        for other in others.iter().cycle() {
            sleep(POLL_INTERVAL / 4).await;
            let is_written = hold_lease(other, LEASE_TTL).await.is_ok();
            *longest_gap = written_at.elapsed().max(*longest_gap);
            if is_written {
                written_at = Instant::now();
            } else if *longest_gap >= OUTAGE_LIMIT {
                break;
            }
        }
        format!("the cluster accepted no write for {}", Span::from(OUTAGE_LIMIT))
    }

    /// Prints what the recovery daemons report about the node, and records when the first report came. Returns only if
    /// an operator steps in or another node stops answering, with a message that says so.
    async fn follow_daemons(&self, detected_at: &mut Option<Instant>) -> String {
        let mut printed_statuses = BTreeSet::new();
        loop {
            sleep(POLL_INTERVAL).await;
            if let Err(why) = self.check_no_operator_hold().await {
                return why;
            }

            // A node's report relays the daemons' latest check-ins.
            let Some(other) = self.other_clients().next() else { continue };
            let Ok(report) = other.get::<FullReport>("/api/report").await else { continue };
            for daemon in report.service.unwrap_or_default().daemons {
                let is_running = daemon.age_ms < triage::evidence::cluster_view::DAEMON_SILENCE_MS;
                if !is_running {
                    continue;
                }

                for note in daemon.check_in.notes.iter().filter(|note| note.nodes == [self.node_id()]) {
                    detected_at.get_or_insert_with(Instant::now);
                    print_status_once(&daemon.check_in.host, &note.status, &mut printed_statuses);
                }
            }
        }
    }

    /// Waits until a new process of the node has caught up, and then for [`LINGER`]. Returns when the node caught up.
    async fn until_restarted(&self) -> Instant {
        while self.local.process.is_alive() {
            sleep(POLL_INTERVAL).await;
        }
        self.until_back().await;
        let caught_up_at = Instant::now();

        sleep(LINGER).await;
        caught_up_at
    }

    /// Waits until the process that got the fault has been answering for [`LINGER`]. No repair will come then. A shorter
    /// time proves nothing, because a restart may let the process run while it ends.
    async fn until_thawed(&self) {
        let mut silent_at = Instant::now();
        while silent_at.elapsed() < LINGER {
            sleep(POLL_INTERVAL).await;
            let status = self.client.get::<Status>("/api/status").await;
            if !status.is_ok_and(|status| status.boot_nonce == self.status_before.boot_nonce) {
                silent_at = Instant::now();
            }
        }
    }

    /// Waits until the node answers and has caught up.
    async fn until_back(&self) {
        loop {
            sleep(POLL_INTERVAL).await;
            if let Ok(status) = self.client.get::<Status>("/api/status").await
                && has_caught_up(&self.cluster.client, &status).await.is_ok()
            {
                return;
            }
        }
    }
}
