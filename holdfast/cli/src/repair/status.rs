//! `repair status` and `repair plan`: whether repairs are on, and what the daemon does about each incident.

use super::DaemonArgs;
use super::answers::print_line;
use super::plans::{Detail, by_incident, incident_lines};
use api::protection::{Answer, Check, Safeguard};
use api::repair_orders::Pause;
use cli_base::style::{Palette, Tone};
use cli_base::verdict::{SourcedVerdict, VerdictArgs};
use cli_base::{CliError, EXIT_NOT_SO, print};
use program::units::Span;
use reqwest::Method;
use serde_json::{Value, json};
use triage::evidence::daemon_api::{DaemonHealth, Plan};

impl DaemonArgs {
    /// Prints the daemon's state and plans with the monitor's verdict, and returns the exit code.
    pub(super) async fn show(&self, monitor: &VerdictArgs, detail: Detail) -> Result<u8, CliError> {
        let health: DaemonHealth = self.ask(Method::GET, "/api/health", None).await?;
        let plans = self.plans().await?;
        let verdict =
            monitor.ask_for_verdict(health.cluster_id.as_slice(), &[], self.ca.as_deref()).await.ok();

        if self.json {
            let faults = Vec::from_iter(plans.iter().map(with_every_field));
            print::json(&json!({"daemon": health, "faults": faults, "verdict": verdict}));
        } else {
            print_status(&health, verdict.as_ref(), &plans, detail);
        }

        // `halted` says why the daemon repairs nothing at all. `unwatched` lists the voters that no daemon would restart.
        let is_all_clear = plans.is_empty()
            && health.brake.is_none()
            && health.paused_nodes.is_empty()
            && health.halted.is_none()
            && health.unwatched.is_empty();
        Ok(if is_all_clear { 0 } else { EXIT_NOT_SO })
    }
}

/// Returns the daemon's protection checks that have failed, and those of nodes that it is not set up to restart.
fn failed_checks(health: &DaemonHealth) -> impl Iterator<Item = &Check> {
    let checks = health.statements.iter().flat_map(|statement| &statement.checks);
    checks.filter(|check| {
        let lacks_restart = check.safeguard == Safeguard::Restart && check.answer == Answer::NotSetUp;
        check.answer == Answer::No || lacks_restart
    })
}

/// Says whether automatic repair is on, limited or off while no pause is in force: for one node, or else for all.
pub(super) fn describe_unpaused_repair(health: &DaemonHealth, node: Option<&str>) -> String {
    let lacks_restart = failed_checks(health)
        .filter(|check| check.safeguard == Safeguard::Restart)
        .any(|check| node.is_none_or(|node| node == check.subject));
    let state = if health.watches_only {
        "off: this daemon only watches"
    } else if lacks_restart {
        "limited"
    } else {
        "on"
    };

    let of_node = node.map(|node| format!(" of {node}")).unwrap_or_default();
    format!("automatic repair{of_node} is {state}")
}

pub(super) fn paused_node_line(node: &str, by: &str) -> String {
    format!("automatic repair of {node} is paused by {by}")
}

/// Serializes a plan for `--json`.
///
/// A plan's own serialization leaves out these four fields when they are empty. Scripts expect them to be there always.
fn with_every_field(plan: &Plan) -> Value {
    let mut fields = json!(plan);
    fields["gate"] = json!(plan.gate);
    fields["instruction"] = json!(plan.instruction);
    fields["next_step"] = json!(plan.next_step);
    fields["taken_over_by"] = json!(plan.taken_over_by);
    fields
}

/// Prints the text of `repair status` and `repair plan`.
fn print_status(health: &DaemonHealth, verdict: Option<&SourcedVerdict>, plans: &[Plan], detail: Detail) {
    let palette = Palette::of_stdout();
    print::out(&daemon_summary(health, palette));
    print_cluster_state(health, verdict, palette);
    pause_lines(health).iter().for_each(|line| print_line(line));
    print_limitations(health);

    if plans.is_empty() {
        let has_incidents = verdict.is_some_and(|sourced| !sourced.verdict.incidents.is_empty());
        print_line(if has_incidents { "this daemon has nothing to repair" } else { "no fault is open" });
    }
    for incident in by_incident(plans) {
        print::out(&format!("\n{}", incident_lines(&incident, detail, palette).join("\n")));
    }
}

/// Returns the first line of the status: whether repair is on, and how many nodes report to the daemon.
fn daemon_summary(health: &DaemonHealth, palette: Palette) -> String {
    let repair = match (&health.halted, &health.brake) {
        (Some(why), _) => format!("nothing is repaired: {why}"),
        (None, Some(why)) => match pauses_of_all_nodes(health).len() {
            0 | 1 => format!("automatic repair is paused: {why}"),
            count => format!("automatic repair is paused by {count} operators"),
        },
        (None, None) => describe_unpaused_repair(health, None),
    };
    let is_off = health.halted.is_some() || health.brake.is_some();
    let repair = palette.paint(if is_off { Tone::Warn } else { Tone::Plain }, &repair);

    let freshness = match health.last_round_at {
        Some(last_round_at) => {
            let age = Span::from(jiff::Timestamp::now().duration_since(last_round_at).unsigned_abs());
            format!("as of {age} ago")
        }
        None => "not checked yet".to_owned(),
    };

    format!("{repair}; {} of {} nodes report ({freshness})", health.nodes_reporting, health.nodes)
}

/// Prints the monitor's verdict on the cluster or, without a monitor, the daemon's own headline.
fn print_cluster_state(health: &DaemonHealth, verdict: Option<&SourcedVerdict>, palette: Palette) {
    let Some(sourced) = verdict else {
        if !health.service.headline.is_empty() {
            print_line(&health.service.headline);
            if let Some(step) = &health.next_step {
                print_line(&format!("Next step: {step}"));
            }
        }
        return;
    };

    print::out(sourced.lines(palette).join("\n").trim_end());
    if let Some(protection) = &sourced.verdict.protection
        && protection.is_at_risk()
        && health.brake.is_none()
    {
        print_line(&protection.summary);
    }
}

fn pauses_of_all_nodes(health: &DaemonHealth) -> Vec<&Pause> {
    health.pauses.iter().filter(|pause| pause.node.is_none()).collect()
}

/// Returns one line for each operator's pause. A lone pause of all nodes gets none, because the summary has it.
fn pause_lines(health: &DaemonHealth) -> Vec<String> {
    // A daemon of an earlier release has one text for each node, and lists no operators.
    if health.pauses.is_empty() {
        return health.paused_nodes.iter().map(|(node, by)| paused_node_line(node, by)).collect();
    }

    let is_lone = pauses_of_all_nodes(health).len() == 1;
    let line = |pause: &Pause| match &pause.node {
        Some(node) => Some(format!("automatic repair of {node} is paused{pause}")),
        None if is_lone => None,
        None => Some(format!("automatic repair is paused{pause}")),
    };
    health.pauses.iter().filter_map(line).collect()
}

/// Prints what keeps the daemon from repairing nodes or alerting operators, and what is wrong with its config.
fn print_limitations(health: &DaemonHealth) {
    if let Some(why) = &health.config_fault {
        print_line(&format!("the daemon refused its changed config, and would not start again: {why}"));
    }
    for node in &health.non_members {
        print_line(&format!("{node} is not a member any more; take it out of `nodes`"));
    }
    if health.nodes_startable == Some(0) {
        print_line("this daemon can restart no node; `recovery --check-config` says why");
    }
    for node in &health.unwatched {
        print_line(&format!(
            "{node} is a member, but not in `nodes` of this daemon's config: no daemon would restart it"
        ));
    }

    // A receiver is a place to which the daemon sends alerts.
    for (receiver, why) in &health.unreached {
        print_line(&format!("operators can't be alerted through {receiver}: {why}"));
    }
    // A receiver that can't be reached also fails a check. That check is left out, because it would repeat the line above.
    for check in failed_checks(health).filter(|check| !health.unreached.contains_key(&check.subject)) {
        print_line(&format!("{}. {}", check.evidence, check.remedy));
    }
}
