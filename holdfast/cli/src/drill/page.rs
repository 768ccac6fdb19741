//! The drill that sends a test alert along every configured *path*. A path leads from a recovery daemon to one of its
//! receivers, or from Prometheus to Alertmanager.
//!
//! While the drill is announced, the nodes export a series on which Prometheus alerts, and each daemon alerts its own
//! receivers. The daemons report how far each alert got, as [`Check`]s, and the nodes relay those checks.
//!
//! A *routine check* is one that a program makes all the time, with or without a drill. For example, a daemon checks that
//! an always-firing alert keeps arriving from Alertmanager.

use super::{ANSWER_LIMIT, Cluster, LEASE_TTL, hold_lease, refused};
use api::drill::{Drill, PAGE, PROMETHEUS};
use api::protection::{Answer, Check, Safeguard};
use cli_base::{CliError, print};
use serde::Serialize;
use stack::up::Stop;
use std::time::{Duration, Instant};
use triage::ClusterView;

/// The pause between two collections of the nodes' reports.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// How far the alert has got on one path.
#[derive(Serialize)]
struct Progress {
    /// The program that sends the alert.
    from: String,
    /// The receiver of the alert.
    to: String,
    /// `Yes` if the alert has arrived, `No` if it has failed, and `Unknown` while neither is known.
    answer: Answer,
    /// The observation on which `answer` rests.
    evidence: String,
}

/// Runs the drill, and returns the exit code. `limit` is how long the alerts may take.
pub async fn run(cluster: &Cluster, limit: Duration) -> Result<u8, CliError> {
    let mut stop = Stop::listen()?;
    let drill = async {
        // A test alert concerns no node, so the node's name is empty.
        let announcement = cluster.announce(PAGE, "").await;
        let id = announcement.drill.id.clone();
        let paths = tokio::select! {
            paths = follow(cluster, &announcement.drill, limit) => paths,
            why = stop.recv() => Err(stack::Error::Interrupted(why).into()),
        };
        announcement.end().await;
        Ok((id, paths?))
    };
    let (id, paths) = cluster.exclusively(drill).await?;

    if cluster.prints_json {
        print::json(&serde_json::json!({"id": id, "fault": PAGE, "paths": paths}));
    } else {
        print_paths(&paths);
    }
    conclude(&id, &paths)
}

fn print_paths(paths: &[Progress]) {
    for Progress { from, to, answer, evidence } in paths {
        super::print_result(*answer, &format!("{from} -> {to}: {evidence}"));
    }
}

/// Decides the result of the drill with this `id`. It fails if there is no path, or if a path has failed or is unknown.
fn conclude(id: &str, paths: &[Progress]) -> Result<u8, CliError> {
    if paths.is_empty() {
        let why = "nobody would be alerted: no Prometheus scrapes the nodes, and no running recovery daemon has \
                   `alerts.webhook_url` or `alerts.alertmanager_urls`";
        return Err(stack::Error::DrillFailed(why.into()).into());
    }

    let all_paths = print::counted(paths.len(), "path");
    let failed = paths.iter().filter(|path| path.answer == Answer::No).count();
    if failed > 0 {
        return Err(stack::Error::DrillFailed(format!("{failed} of {all_paths} did not pass")).into());
    }

    let unknown = paths.iter().filter(|path| path.answer == Answer::Unknown).count();
    if unknown > 0 {
        return Err(CliError::CouldNotTell(format!(
            "{unknown} of {all_paths} could not be followed; check whether a person has received the test alert of drill {id}"
        )));
    }

    print::say(&format!("Now check that a person has received the test alert of drill {id}."));
    Ok(0)
}

/// Watches until every path has passed or failed, or until `limit` has passed. Returns the progress on each path.
async fn follow(cluster: &Cluster, drill: &Drill, limit: Duration) -> Result<Vec<Progress>, CliError> {
    // With a limit of zero, `observe` collects the reports once and does not keep watching.
    if cluster.observe(Duration::ZERO).await?.view.drill() != Some(drill) {
        return Err(refused("no node has accepted it; if they run an earlier release, upgrade them first"));
    }
    print::say(&format!("drill {}: sending a test alert", drill.id));

    let began = Instant::now();
    let mut waiting = print::WaitNotice::default();
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        // A failed renewal does not end the drill, because the alerts that are on their way need no quorum.
        let _ = hold_lease(&cluster.client.with_deadline(ANSWER_LIMIT), LEASE_TTL).await;

        let view = cluster.observe(Duration::ZERO).await?.view;
        let is_time_up = began.elapsed() >= limit;
        let mut paths = daemon_paths(&view, drill);
        paths.extend(prometheus_path(&view, drill, is_time_up));
        if is_time_up {
            return Ok(paths);
        }

        if let Some(path) = paths.iter().find(|path| path.answer == Answer::Unknown) {
            waiting.print_if_changed(print::visible(&format!("waiting for {} -> {}", path.from, path.to)));
        } else if view.drill().is_none() {
            // No node has reported the drill in this round, so the list of paths may be incomplete.
            waiting.print_if_changed("waiting for a node's report".into());
        } else {
            return Ok(paths);
        }
    }
}

/// Returns the progress on the paths from each running daemon to its own receivers.
fn daemon_paths(view: &ClusterView, drill: &Drill) -> Vec<Progress> {
    // The subject of a check about this drill is this prefix, followed by the name of a path.
    let prefix = drill.subject("");
    let mut paths = Vec::new();

    for daemon in view.live_daemons() {
        let progress = |to: &str, answer: Answer, evidence: &str| Progress {
            from: format!("the daemon on {}", daemon.host),
            to: to.into(),
            answer,
            evidence: evidence.into(),
        };
        let statements = view.statements().into_iter().filter(|statement| statement.name == daemon.id);

        let mut knows_drill = false;
        for check in statements.flat_map(|statement| &statement.checks) {
            let Some(path) = check.subject.strip_prefix(&prefix) else { continue };
            knows_drill = true;
            // All daemons share the path from Prometheus, so `prometheus_path` lists it once.
            if path != PROMETHEUS {
                paths.push(progress(path, check.answer, &check.evidence));
            }
        }
        if !knows_drill {
            let evidence = "it has not taken up the drill; it may run an earlier release";
            paths.push(progress("its receivers", Answer::Unknown, evidence));
        }
    }
    paths
}

/// Returns the progress on the path from Prometheus to Alertmanager, as far as any daemon has seen it. Returns `None` if
/// nothing shows that there is a Prometheus.
fn prometheus_path(view: &ClusterView, drill: &Drill, is_time_up: bool) -> Option<Progress> {
    let checks: Vec<&Check> = view.statements().into_iter().flat_map(|statement| &statement.checks).collect();

    // A daemon's report on this very alert decides. If the daemons disagree, a failure wins.
    let subject = drill.subject(PROMETHEUS);
    for answer in [Answer::No, Answer::Yes, Answer::Unknown] {
        if let Some(check) = checks.iter().find(|check| check.subject == subject && check.answer == answer) {
            return Some(prometheus_progress(answer, check.evidence.clone()));
        }
    }

    judge_missing_alert(&checks, is_time_up)
}

/// Judges the path from Prometheus by the routine checks, when no daemon has seen the alert. Returns `None` if nothing
/// shows that there is a Prometheus.
fn judge_missing_alert(checks: &[&Check], is_time_up: bool) -> Option<Progress> {
    // Until the time is up, the alert may still arrive.
    let failed_if_time_is_up = if is_time_up { Answer::No } else { Answer::Unknown };

    // A routine check that fails shows why the alert is missing.
    let failed_check = find_routine_check(checks, Safeguard::Alertmanager, Answer::No)
        .or_else(|| find_routine_check(checks, Safeguard::Prometheus, Answer::No));
    if let Some(check) = failed_check {
        let evidence = format!("no daemon has seen it arrive: {}. {}", check.evidence, check.remedy);
        return Some(prometheus_progress(failed_if_time_is_up, evidence));
    }

    let answer = if find_routine_check(checks, Safeguard::Alertmanager, Answer::Yes).is_some() {
        // Other alerts from Alertmanager reach a daemon, so this one should too.
        failed_if_time_is_up
    } else if find_routine_check(checks, Safeguard::Prometheus, Answer::Yes).is_some() {
        // There is a Prometheus, but no daemon is known to get its alerts. So this one may have gone only to a person.
        Answer::Unknown
    } else {
        return None;
    };
    let evidence = "the nodes export it, but no daemon has seen it arrive; check that Prometheus has the rule \
                    HoldfastDrill, and that Alertmanager routes it to a daemon";
    Some(prometheus_progress(answer, evidence.to_owned()))
}

fn prometheus_progress(answer: Answer, evidence: String) -> Progress {
    Progress { from: "Prometheus".into(), to: "Alertmanager".into(), answer, evidence }
}

/// Finds a routine check of `safeguard` that has this answer.
///
/// A daemon may have an Alertmanager as its own receiver. If an earlier drill failed there, the daemon reports that as a
/// failed check of Alertmanager, with the receiver's name as its subject. Such a check says nothing about Prometheus, so
/// it is skipped.
fn find_routine_check<'a>(checks: &[&'a Check], safeguard: Safeguard, answer: Answer) -> Option<&'a Check> {
    let is_receiver = |name: &str| {
        checks.iter().any(|check| check.safeguard == Safeguard::Receivers && check.subject == name)
    };
    checks
        .iter()
        .copied()
        .find(|check| check.safeguard == safeguard && check.answer == answer && !is_receiver(&check.subject))
}
