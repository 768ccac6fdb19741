//! The drill that proves recovery through Alertmanager. It freezes a node, and the node's daemon holds the repair back
//! until Alertmanager has delivered an alert about it.
//!
//! The node is frozen and not killed, because systemd would restart a killed node before Prometheus noticed. The daemon
//! enforces the deadline itself, and reports a check for each [`Link`] of the path, which the nodes relay.
//!
//! Invariant: the node is frozen only after every daemon that could restart it has promised to wait.

use super::fault::Target;
use super::{ANSWER_LIMIT, Cluster, LEASE_TTL, hold_lease, refused};
use api::cluster::Status;
use api::condition::{Program, Statement};
use api::drill::{ALERTMANAGER, Drill, Link, MAX_DELAY};
use api::protection::Answer;
use api::report::FullReport;
use api::service::CheckIn;
use cli_base::{CliError, print};
use program::units::Span;
use serde::Serialize;
use stack::drill::Fault;
use stack::up::Stop;
use std::time::{Duration, Instant};
use tokio::time::sleep;

const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// How long a daemon may take to learn of the drill. One that nothing wakes examines the cluster every 30 seconds.
const PROMISE_LIMIT: Duration = Duration::from_secs(35);
/// If no daemon reports on the drill in this many polls in a row, the fault is undone.
const MAX_SILENT_POLLS: u32 = 40;
/// How long the daemon may take to verify its repair, once the node has caught up.
const VERIFY_LIMIT: Duration = Duration::from_secs(15);

/// The result of the drill, as `--json` prints it.
#[derive(Serialize)]
struct Outcome {
    id: String,
    fault: &'static str,
    node: String,
    /// What the node's daemon has reported last.
    links: Vec<LinkReport>,
    /// When a new process of the node had caught up, counted from the fault.
    repaired_seconds: Option<f64>,
    /// The longest time between two acknowledged writes.
    seconds_without_writes: f64,
    /// Why the drill has failed. `None` if it has passed.
    failure: Option<String>,
}

/// Whether one link has worked.
#[derive(Debug, Serialize)]
struct LinkReport {
    link: &'static str,
    answer: Answer,
    evidence: String,
    remedy: String,
}

impl LinkReport {
    fn in_words(&self) -> String {
        let remedy = self.remedy.trim_end_matches('.');
        if remedy.is_empty() { self.evidence.clone() } else { format!("{}. {remedy}", self.evidence) }
    }
}

/// Runs the drill on `node`, and returns the exit code. `limit` is how long the repair may take.
pub async fn run(cluster: &Cluster, node: &str, is_confirmed: bool, limit: Duration) -> Result<u8, CliError> {
    let target = Target::find(cluster, Fault::Hang, node).await?;
    if !is_confirmed {
        target.check_preconditions().await.map_err(refused)?;
        let effect = format!(" Its repair waits for Alertmanager, for {} at most.", Span::from(MAX_DELAY));
        target.confirm(&effect, limit)?;
    }

    let outcome = cluster.exclusively(drill(cluster, &target, limit)).await?;
    if cluster.prints_json {
        print::json(&outcome);
    } else {
        print_text(&outcome);
    }
    match outcome.failure {
        None => Ok(0),
        Some(why) => Err(stack::Error::DrillFailed(print::visible(&why)).into()),
    }
}

fn print_text(outcome: &Outcome) {
    for LinkReport { link, answer, evidence, .. } in &outcome.links {
        super::print_result(*answer, &format!("{link:<13} {evidence}"));
    }
    if outcome.failure.is_none()
        && let Some(seconds) = outcome.repaired_seconds
    {
        let node = print::visible(&outcome.node);
        print::out(&format!("the drill passed: {node} was repaired through Alertmanager in {seconds:.1} s"));
    }
}

async fn drill(cluster: &Cluster, target: &Target<'_>, limit: Duration) -> Result<Outcome, CliError> {
    let node = target.node_id();
    target.check_preconditions().await.map_err(refused)?;
    let daemons = daemons_that_restart(cluster, node).await?;
    move_leadership_from(cluster, node).await?;

    let mut stop = Stop::listen()?;
    let announcement = cluster.announce(ALERTMANAGER, node).await;
    let mut run = DrillRun { cluster, target, drill: &announcement.drill, links: Vec::new() };
    let outcome = run.freeze_and_watch(&daemons, &mut stop, limit).await;

    announcement.end().await;
    outcome
}

/// The running daemons that may restart the node. One of an early release does not say which nodes those are.
async fn daemons_that_restart(cluster: &Cluster, node: &str) -> Result<Vec<CheckIn>, CliError> {
    let view = cluster.observe(Duration::ZERO).await?.view;
    let may_restart = |daemon: &&CheckIn| view.state_of(daemon).is_none() || view.guards(daemon, node);
    Ok(view.live_daemons().into_iter().filter(may_restart).cloned().collect())
}

/// Lets another node lead if `node` does, because an election would count as a further loss of redundancy.
async fn move_leadership_from(cluster: &Cluster, node: &str) -> Result<(), CliError> {
    let status: Status = cluster.client.get("/api/status").await.map_err(refused)?;
    if status.current_leader.as_deref() != Some(node) {
        return Ok(());
    }

    print::say(&print::visible(&format!("{node} is the leader: transferring leadership first")));
    cli_base::restart::transfer_leadership(&cluster.client, node).await.map_err(refused)
}

/// The announced drill, and what the daemons have said about it.
struct DrillRun<'a> {
    cluster: &'a Cluster,
    target: &'a Target<'a>,
    drill: &'a Drill,
    /// The latest report of the daemon that has got furthest.
    links: Vec<LinkReport>,
}

impl DrillRun<'_> {
    /// Freezes the node once the `daemons` have promised to wait, and follows the repair.
    async fn freeze_and_watch(
        &mut self,
        daemons: &[CheckIn],
        stop: &mut Stop,
        limit: Duration,
    ) -> Result<Outcome, CliError> {
        let target = self.target;
        let promised = tokio::select! {
            promised = self.await_promises(daemons) => promised,
            why = stop.recv() => return Err(stack::Error::Interrupted(why).into()),
        };
        if let Err(why) = promised {
            return Ok(self.outcome(Some(format!("{why}. No failure was caused"))));
        }

        let began = Instant::now();
        let mut guard = target.begin_fault(&self.drill.id, stop, began, limit).await?;
        let (repaired_at, write_gap) = tokio::select! {
            measured = target.watch_repair(stop, began, limit) => (measured.repaired_at, measured.longest_write_gap),
            why = self.follow_daemons() => (Err(why), Duration::ZERO),
        };

        // Once its input is closed, the guard thaws the node, unless the node has been repaired.
        drop(guard.stdin.take());
        let failure = match &repaired_at {
            Ok(_) => {
                self.await_verification().await;
                why_failed(&self.links)
            }
            Err(why) => Some(format!("{why}{}", target.await_undo(stop, &mut guard).await)),
        };

        Ok(Outcome {
            repaired_seconds: repaired_at.ok().map(|at| (at - began).as_secs_f64()),
            seconds_without_writes: write_gap.as_secs_f64(),
            ..self.outcome(failure)
        })
    }

    fn outcome(&mut self, failure: Option<String>) -> Outcome {
        Outcome {
            id: self.drill.id.clone(),
            fault: ALERTMANAGER,
            node: self.drill.node.clone(),
            links: std::mem::take(&mut self.links),
            repaired_seconds: None,
            seconds_without_writes: 0.0,
            failure,
        }
    }

    /// Waits until each of the `daemons` has said that it will hold the repair back. The error says which will not.
    async fn await_promises(&self, daemons: &[CheckIn]) -> Result<(), String> {
        let node = &self.drill.node;
        if daemons.is_empty() {
            return Err(format!("no running recovery daemon can restart {node}; see: holdfast doctor"));
        }

        let began = Instant::now();
        let mut waiting = print::WaitNotice::default();
        for daemon in daemons {
            let who = format!("the daemon on {}", daemon.host);
            let promise = loop {
                sleep(POLL_INTERVAL).await;
                // A lease that is lost here stops the drill at its next renewal, which comes before the fault.
                let _ = hold_lease(&self.cluster.client.with_deadline(ANSWER_LIMIT), LEASE_TTL).await;

                let statements = self.daemon_statements().await;
                let own = statements.iter().filter(|statement| statement.name == daemon.id);
                let mut links = own.flat_map(|statement| links_in(statement, self.drill));
                if let Some(delay) = links.find(|report| report.link == Link::Delay.as_str()) {
                    break delay;
                }

                if began.elapsed() >= PROMISE_LIMIT {
                    return Err(format!(
                        "{who} has not promised to wait for Alertmanager. It may run an earlier release, which can't: \
                         upgrade it. With --no-probes, it needs an --interval of at most 30 s"
                    ));
                }
                waiting.print_if_changed(print::visible(&format!("waiting for {who} to join the drill")));
            };
            if promise.answer != Answer::Yes {
                return Err(promise.in_words());
            }
        }
        Ok(())
    }

    /// Keeps `links` current. Returns only if the daemons have fallen silent, with a message that says so.
    async fn follow_daemons(&mut self) -> String {
        // Polls are counted instead of time, so that a command that was suspended does not blame the daemon.
        let mut silent_polls = 0;
        while silent_polls < MAX_SILENT_POLLS {
            sleep(POLL_INTERVAL).await;
            silent_polls = if self.update_links().await { 0 } else { silent_polls + 1 };
        }
        format!("the recovery daemon of {} has stopped reporting", self.drill.node)
    }

    /// Waits until a daemon has verified its repair, for [`VERIFY_LIMIT`] at most.
    async fn await_verification(&mut self) {
        let began = Instant::now();
        while !has_worked(&self.links, Link::Repair) && began.elapsed() < VERIFY_LIMIT {
            sleep(POLL_INTERVAL).await;
            self.update_links().await;
        }
    }

    /// Takes the report of the daemon that has got furthest. Returns false if no daemon reports on the drill.
    async fn update_links(&mut self) -> bool {
        let statements = self.daemon_statements().await;
        let reports = statements.iter().map(|statement| links_in(statement, self.drill));
        let progress =
            |links: &Vec<LinkReport>| (has_worked(links, Link::Repair), has_worked(links, Link::Webhook));

        let Some(furthest) = reports.filter(|links| !links.is_empty()).max_by_key(progress) else {
            return false;
        };
        self.links = furthest;
        true
    }

    /// The daemons' statements, as the first of the other nodes that answers relays them.
    async fn daemon_statements(&self) -> Vec<Statement> {
        for other in self.target.other_clients() {
            let Ok(report) = other.get::<FullReport>("/api/report").await else { continue };
            let mut statements = report.stated.unwrap_or_default().statements;
            statements.retain(|statement| statement.program == Program::Daemon);
            return statements;
        }
        Vec::new()
    }
}

/// What one daemon reports on the drill's links, in their order.
fn links_in(statement: &Statement, drill: &Drill) -> Vec<LinkReport> {
    let report_on = |link: Link| {
        let subject = drill.subject(link.as_str());
        let check = statement.checks.iter().find(|check| check.subject == subject)?;
        Some(LinkReport {
            link: link.as_str(),
            answer: check.answer,
            evidence: check.evidence.clone(),
            remedy: check.remedy.clone(),
        })
    };
    Link::ALL.into_iter().filter_map(report_on).collect()
}

fn has_worked(links: &[LinkReport], link: Link) -> bool {
    links.iter().any(|report| report.link == link.as_str() && report.answer == Answer::Yes)
}

/// Why a drill whose node is back has failed. Returns `None` if every link has worked.
fn why_failed(links: &[LinkReport]) -> Option<String> {
    if Link::ALL.into_iter().all(|link| has_worked(links, link)) {
        return None;
    }

    let why = match links.iter().find(|report| report.answer == Answer::No) {
        Some(broken) => broken.in_words(),
        None if has_worked(links, Link::Webhook) => {
            "the alert arrived, but the daemon has verified no repair".into()
        }
        None => "no alert reached the daemon, and the evidence does not show where it was lost".into(),
    };
    Some(format!("{why}. The node is back"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn links(answers: [Answer; 5]) -> Vec<LinkReport> {
        let report = |(link, answer): (Link, Answer)| LinkReport {
            link: link.as_str(),
            answer,
            evidence: format!("<{}>", link.as_str()),
            remedy: String::new(),
        };
        Link::ALL.into_iter().zip(answers).map(report).collect()
    }

    #[test]
    fn a_repair_passes_only_if_every_link_has_worked() {
        use Answer::{No, Unknown, Yes};

        assert_eq!(why_failed(&links([Yes; 5])), None);

        assert!(why_failed(&[]).is_some());
        assert!(why_failed(&links([Yes, Unknown, Unknown, Unknown, Yes])).is_some());
        assert!(why_failed(&links([Yes, Yes, Yes, Yes, Unknown])).is_some());
        assert!(why_failed(&links([Yes, Yes, No, Unknown, Yes])).unwrap().starts_with("<alertmanager>"));
    }
}
