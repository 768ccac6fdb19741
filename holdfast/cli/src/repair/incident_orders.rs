//! `repair ack` and `repair retry`: the orders that concern one incident.

use super::DaemonArgs;
use super::plans::{by_incident, headline, incident_id};
use cli_base::{CliError, EXIT_NOT_SO, print};
use reqwest::Method;
use serde_json::{Value, json};
use triage::evidence::daemon_api::Plan;
use triage::evidence::daemon_orders::OrderAnswer;

/// What an operator asks the daemons to do about an incident.
#[derive(Debug, Clone, Copy)]
pub(super) enum IncidentOrder {
    TakeOver,
    Retry,
}

/// An order for one plan that the daemon has accepted.
struct AcceptedOrder {
    /// The daemon's answer, which `--json` prints.
    answer: Value,
    /// The text that tells the user what was done.
    message: String,
}

impl DaemonArgs {
    /// Returns the plans that the user means by `wanted`. Fails unless they belong to exactly one incident.
    async fn find_plans(&self, wanted: &str) -> Result<Vec<Plan>, CliError> {
        let plans = matching_plans(self.plans().await?, wanted);
        let headlines = Vec::from_iter(by_incident(&plans).iter().map(|plans| headline(plans)));
        match headlines.len() {
            1 => Ok(plans),
            0 => Err(CliError::NotSo(format!(
                "this daemon has no open incident with the id {wanted:?}, or on such a node; see `holdfast repair status`"
            ))),
            _ => Err(CliError::Usage(format!("{wanted:?} may be any of these:\n{}", headlines.join("\n")))),
        }
    }

    /// Gives an order for each of an incident's plans. If the order fails for one plan, the others still get it.
    pub(super) async fn order_for_incident(
        &self,
        incident: &str,
        order: IncidentOrder,
    ) -> Result<u8, CliError> {
        let plans = self.find_plans(incident).await?;
        if let [plan] = &plans[..] {
            let accepted = self.order_for_plan(plan, order).await?;
            return Ok(self.print_answer(&accepted.answer, &accepted.message));
        }

        let mut answers = Vec::new();
        let mut failures = Vec::new();
        let mut code = 0;
        for plan in &plans {
            if let Some(colleague) = colleague_who_keeps(plan, &plans) {
                let why = format!(
                    "skipped, because {colleague} has taken it over. To end that, repeat this command with the id {}",
                    plan.id
                );
                failures.push((plan, CliError::NotSo(why)));
                continue;
            }

            match self.order_for_plan(plan, order).await {
                // The answers are printed together at the end, because they must make one JSON document.
                Ok(accepted) if self.json => {
                    if !OrderAnswer::read(&accepted.answer).unreached().is_empty() {
                        code = EXIT_NOT_SO;
                    }
                    answers.push(accepted.answer);
                }
                Ok(accepted) => {
                    let plan_code = self.print_answer(&accepted.answer, &accepted.message);
                    code = code.max(plan_code);
                }
                Err(error) => failures.push((plan, error)),
            }
        }

        if !answers.is_empty() {
            print::json(&json!({ "answers": answers }));
        }
        match combined_error(&failures) {
            Some(error) => Err(error),
            None => Ok(code),
        }
    }

    async fn order_for_plan(&self, plan: &Plan, order: IncidentOrder) -> Result<AcceptedOrder, CliError> {
        match order {
            IncidentOrder::TakeOver => self.take_over(plan).await,
            IncidentOrder::Retry => self.retry(plan).await,
        }
    }

    /// Tells the daemon to leave the plan to the user.
    async fn take_over(&self, plan: &Plan) -> Result<AcceptedOrder, CliError> {
        let mut message = format!("you have taken over: {}", headline(&[plan]));
        message.extend(ended_take_over_line(plan));
        if plan.cause.as_deref() == Some(triage::Cause::ClusterReplaced.as_str()) {
            message.push_str("\nonly this daemon accepts the new cluster: repeat this on each daemon's host");
        } else {
            message.push_str(&format!(
                "\nto hand it back: holdfast repair hand-back {} --recovery {}",
                plan.id,
                program::shell_word(&program::secrets::without_login(&self.recovery))
            ));
        }

        let answer = self.ask(Method::POST, &format!("/api/ack/{}", plan.id), Some(&json!({}))).await?;
        Ok(AcceptedOrder { answer, message })
    }

    /// Hands the plan back to the daemon, or tells the daemon to try its repair again.
    async fn retry(&self, plan: &Plan) -> Result<AcceptedOrder, CliError> {
        let path = format!("/api/retry/{}", plan.id);
        let order = json!({});
        let answer: Value = self.ask(Method::POST, &path, Some(&order)).await?;

        // A daemon of an earlier release accepts the order even for a crashed node that it may not or can't start. It
        // does not pass the order on to another daemon either, so its answer has no `relayed`. Nobody will then retry
        // the repair, and the command must not report success.
        let is_crash = plan.kind == triage::FaultKind::ProcessCrash.as_str();
        let cannot_start_node =
            !plan.can_retry && matches!(plan.gate.as_deref(), Some("policy" | "actuator"));
        if is_crash && cannot_start_node && OrderAnswer::read(&answer).relayed.is_none() {
            return Err(CliError::NotSo(print::visible(&format!(
                "nothing is tried: {}. If the daemon on that node's host has given up, run this command there",
                plan.why
            ))));
        }

        let what = if plan.operator().is_some() { "handed back" } else { "trying again" };
        let message =
            format!("{what}: {}{}", headline(&[plan]), ended_take_over_line(plan).unwrap_or_default());
        Ok(AcceptedOrder { answer, message })
    }
}

/// Keeps the plans of the node named `wanted`, or else those whose own id or incident's id begins with `wanted`.
fn matching_plans(mut plans: Vec<Plan>, wanted: &str) -> Vec<Plan> {
    // Node names come first, because a short name such as `c` is also how many ids begin.
    let is_on_node = |plan: &Plan| plan.nodes.iter().any(|node| node == wanted);
    if plans.iter().any(is_on_node) {
        plans.retain(is_on_node);
        return plans;
    }

    let prefix = wanted.to_lowercase();
    let has_prefix = |id: &str| id.to_lowercase().starts_with(&prefix);
    plans.retain(|plan| has_prefix(incident_id(plan)) || has_prefix(&plan.id));
    plans
}

/// Returns the colleague whose take-over of `plan` stays in force when the user gives an order for all of `plans`.
///
/// If colleagues have taken over only some of the plans, the order is taken to be for the others. If they have taken
/// over every plan, the user can only mean to end those take-overs, so no colleague keeps a plan.
fn colleague_who_keeps<'a>(plan: &'a Plan, plans: &[Plan]) -> Option<&'a str> {
    if plans.iter().all(|plan| colleague_in_charge(plan).is_some()) {
        return None;
    }
    colleague_in_charge(plan)
}

/// Combines the errors of all plans whose order has failed into one error with the worst exit code.
fn combined_error(failures: &[(&Plan, CliError)]) -> Option<CliError> {
    let code = failures.iter().map(|(_, error)| error.exit_code()).max()?;
    let lines = failures.iter().map(|(plan, error)| format!("{}: {error}", headline(&[plan])));
    let text = Vec::from_iter(lines).join("\n");
    Some(if code == EXIT_NOT_SO { CliError::NotSo(text) } else { CliError::CouldNotTell(text) })
}

/// Returns the colleague who has taken the plan over, if there is one.
fn colleague_in_charge(plan: &Plan) -> Option<&str> {
    // The daemon appends a remark to the name that a command sends, as in `ada@laptop (not logged in)`.
    let own_prefix = format!("{} (", cli_base::authorship::author());
    plan.operator().filter(|operator| !operator.starts_with(&own_prefix))
}

/// Returns a line to append to the message of an order, if that order ends a colleague's take-over.
fn ended_take_over_line(plan: &Plan) -> Option<String> {
    colleague_in_charge(plan).map(|by| format!("\nthis ends the take-over by {by}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn crash_of(node: &str) -> Plan {
        Plan {
            id: format!("plan-{node}"),
            incident: Some("crashed-a+c".into()),
            kind: "process_crash".into(),
            nodes: vec![node.into()],
            ..Plan::default()
        }
    }

    #[test]
    fn the_name_of_a_node_is_not_taken_for_the_start_of_an_id() {
        let found = |wanted| {
            let plans = matching_plans(vec![crash_of("a"), crash_of("c")], wanted);
            Vec::from_iter(plans.into_iter().map(|plan| plan.id))
        };
        assert_eq!(found("c"), ["plan-c"]);
        assert_eq!(found("plan-a"), ["plan-a"]);
        assert_eq!(found("CR"), ["plan-a", "plan-c"]);
    }

    #[test]
    fn an_order_for_an_incident_leaves_a_colleague_their_node() {
        let taken = |node| Plan { acknowledged: true, taken_over_by: Some("ada".into()), ..crash_of(node) };

        let partly = [taken("a"), crash_of("c")];
        assert_eq!(partly.each_ref().map(|plan| colleague_who_keeps(plan, &partly)), [Some("ada"), None]);

        let all = [taken("a"), taken("c")];
        assert_eq!(all.each_ref().map(|plan| colleague_who_keeps(plan, &all)), [None, None]);
    }

    #[test]
    fn every_failed_order_is_named_and_the_worst_sets_the_exit_code() {
        let [first, second] = ["a", "c"].map(crash_of);
        let failures = [
            (&first, CliError::CouldNotTell("no answer".into())),
            (&second, CliError::NotSo("refused".into())),
        ];
        let error = combined_error(&failures).unwrap();

        assert_eq!(error.exit_code(), 2);
        let text = error.to_string();
        assert!(text.contains("on a,") && text.contains("on c,") && text.ends_with("refused"), "{text}");
        assert_eq!(combined_error(&failures[1..]).unwrap().exit_code(), 1);
        assert!(combined_error(&[]).is_none());
    }
}
