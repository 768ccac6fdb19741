//! `holdfast repair`: shows what the recovery daemon does, and gives it orders.
//!
//! A *plan* is what the daemon would do about an incident on one node, so an incident may have several plans. An *order*
//! is an operator's request to pause or resume repairs, or to take over or retry a plan. The command sends an order to
//! one daemon, which passes it on to the others. The daemon's API calls the pause of all repairs the *brake*.
//!
//! A plan's *standing* says how far its repair has come, and its *gate* is the check that denies its next step. The
//! *verdict* is the monitor's summary of the cluster's state. A *colleague* is any operator other than the user of this
//! command.

use api::Problem;
use api::protection::{Answer, Check, Safeguard};
use cli_base::roll_call::{ANSWER_LIMIT as NODE_LIMIT, RollCall};
use cli_base::style::{Palette, Tone};
use cli_base::verdict::{SourcedVerdict, VerdictArgs};
use cli_base::{CliError, EXIT_NOT_SO, connection, print};
use reqwest::{Method, StatusCode};
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;
use triage::evidence::daemon_api::{DaemonHealth, OPERATOR_HEADER, Plan, Plans};
use triage::evidence::daemon_orders::{OrderAnswer, PauseRequest};
use triage::evidence::released;

/// How long the daemon may take to answer.
const ANSWER_LIMIT: Duration = Duration::from_secs(10);
/// How long a daemon may take to answer before the next one in the profile is tried.
const CHOICE_LIMIT: Duration = Duration::from_secs(2);
/// Printed after an order to resume, if a colleague's pause remains.
const STILL_PAUSED: &str = "one pause has ended, but automatic repair stays paused";
/// Printed after an order that has not reached every daemon.
const PARTLY_IN_FORCE: &str =
    "the exit code is 1, but the change stays in force at this daemon and at those it reached";

/// What the recovery daemon does, and what it may do.
#[derive(Debug, clap::Subcommand)]
pub enum RepairCommand {
    /// Show whether automatic repair is on, and the incidents that it is dealing with.
    ///
    /// Exit code 0: there is no such incident. 1: there is one, or automatic repair is paused. 2: the daemon does not respond.
    Status {
        #[command(flatten)]
        daemon: DaemonArgs,
        #[command(flatten)]
        verdict: VerdictArgs,
    },
    /// Show what the daemon would do about each incident, what it is waiting for, and the evidence. Exit codes as for
    /// `status`.
    Plan {
        #[command(flatten)]
        daemon: DaemonArgs,
        #[command(flatten)]
        verdict: VerdictArgs,
    },
    /// Pause automatic repair on all daemons. They keep watching, and keep alerting operators.
    ///
    /// Exit code 0: every daemon has confirmed it. 1: it was refused, or a daemon has not confirmed it; then it is still
    /// in force at the others. 2: no response. The same holds for `resume`, `ack` and `retry`.
    Pause {
        #[command(flatten)]
        daemon: DaemonArgs,
        /// Leave only this node alone; the others are still repaired.
        #[arg(long, value_name = "NODE", allow_hyphen_values = true)]
        node: Option<String>,
        /// End the pause after this time, such as 30m or 2h.
        #[arg(long = "for", value_name = "DURATION", value_parser = parse_seconds)]
        lasts: Option<u32>,
        /// The reason, which is shown wherever the pause is.
        why: Vec<String>,
    },
    /// Lift your pause of automatic repair.
    ///
    /// Repairs stay off while a colleague's pause remains. If you have no pause of your own, this lifts everyone's.
    Resume {
        #[command(flatten)]
        daemon: DaemonArgs,
        /// End the pause of the node with this name. Without it, the pauses of single nodes stay.
        #[arg(value_name = "NODE", conflicts_with = "node")]
        name: Option<String>,
        /// The same as NODE.
        #[arg(long, value_name = "NODE", allow_hyphen_values = true)]
        node: Option<String>,
    },
    /// Take an incident over: all daemons leave it to you, except that they start dead processes.
    Ack {
        #[command(flatten)]
        daemon: DaemonArgs,
        /// The incident's id or the start of it, or the name of a node.
        #[arg(value_parser = clap::builder::NonEmptyStringValueParser::new())]
        incident: String,
    },
    /// Hand an incident back to the daemons, or try its repair again after they have given up.
    ///
    /// Any daemon passes the request on to the one that can repair the node. A retry exits with 1 if nothing will be
    /// tried, as during a pause. `hand-back` is another name for this command.
    #[command(visible_alias = "hand-back")]
    Retry {
        #[command(flatten)]
        daemon: DaemonArgs,
        /// The incident's id or the start of it, or the name of a node.
        #[arg(value_parser = clap::builder::NonEmptyStringValueParser::new())]
        incident: String,
    },
}

/// Where the recovery daemon is.
#[derive(Debug, Clone, clap::Args)]
pub struct DaemonArgs {
    /// Address of the recovery daemon, with `https://` if it serves TLS.
    #[arg(long, env = "HOLDFAST_RECOVERY", default_value = "127.0.0.1:8070", value_name = "HOST:PORT")]
    pub recovery: String,
    /// File with the token that the daemon's `webhook_token_file`, or else its `token_file`, holds; without it,
    /// your token for the cluster is used.
    #[arg(long, env = "HOLDFAST_RECOVERY_TOKEN_FILE", value_name = "FILE")]
    pub token_file: Option<PathBuf>,
    /// Certificates (PEM) of the authorities to trust for https, instead of the system's.
    #[arg(long, env = "HOLDFAST_CA", value_name = "FILE")]
    pub ca: Option<PathBuf>,
    /// Print one JSON document instead of text.
    #[arg(long)]
    pub json: bool,
}

/// Reads a duration such as `90m` as whole seconds.
pub(crate) fn parse_seconds(text: &str) -> Result<u32, String> {
    let seconds = listener::time::duration_seconds(text).and_then(|seconds| u32::try_from(seconds).ok());
    seconds.filter(|seconds| *seconds > 0).ok_or_else(|| "expected a time such as 90s, 30m, 2h or 1d".into())
}

/// What an operator asks the daemons to do about an incident.
#[derive(Debug, Clone, Copy)]
enum IncidentOrder {
    TakeOver,
    Retry,
}

/// How much the command prints about each plan.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Detail {
    /// The state and the first piece of evidence, for `repair status`.
    Brief,
    /// The state, the next step and all evidence, for `repair plan`.
    Full,
}

/// An order for one plan that the daemon has accepted.
struct AcceptedOrder {
    /// The daemon's answer, which `--json` prints.
    answer: Value,
    /// The text that tells the user what was done.
    message: String,
}

/// Returns the id that the incident has on its page. A daemon of an earlier release reports only the plan's own id.
fn incident_id(plan: &Plan) -> &str {
    plan.incident.as_deref().unwrap_or(&plan.id)
}

/// Groups plans by their incident. A daemon makes one plan for each node that it would repair.
fn by_incident(plans: &[Plan]) -> Vec<Vec<&Plan>> {
    let mut incidents: Vec<Vec<&Plan>> = Vec::new();
    for plan in plans {
        match incidents.iter_mut().find(|known| incident_id(known[0]) == incident_id(plan)) {
            Some(known) => known.push(plan),
            None => incidents.push(vec![plan]),
        }
    }
    incidents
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

/// Describes an incident in one line: its title, nodes, age and id. `plans` must not be empty.
fn headline(plans: &[&Plan]) -> String {
    let nodes = BTreeSet::from_iter(plans.iter().flat_map(|plan| &plan.nodes).map(String::as_str));
    let on_nodes =
        if nodes.is_empty() { String::new() } else { format!(" on {}", Vec::from_iter(nodes).join(", ")) };

    let age_ms = plans.iter().map(|plan| plan.age_ms).max().unwrap_or_default();
    let age = print::duration(Duration::from_millis(age_ms));

    format!("{}{on_nodes}, for {age}  [{}]", plans[0].title(), incident_id(plans[0]))
}

/// Describes an incident: its headline, the state of its repair, and the evidence.
fn incident_lines(plans: &[&Plan], detail: Detail, palette: Palette) -> Vec<String> {
    let mut lines = vec![palette.paint(Tone::Strong, &headline(plans))];

    // A state that all plans share is printed once. Otherwise each state is prefixed with its plan's nodes.
    let is_state_shared = plans.iter().all(|plan| describe_state(plan) == describe_state(plans[0]));
    let plans_with_line = if is_state_shared { &plans[..1] } else { plans };
    for plan in plans_with_line {
        let has_prefix = !is_state_shared && !plan.nodes.is_empty();
        let nodes = if has_prefix { format!("{}: ", plan.nodes.join(", ")) } else { String::new() };
        let tone = if plan.needs_operator { Tone::Warn } else { Tone::Plain };
        lines.push(palette.paint(tone, &format!("  {nodes}{}", describe_state(plan))));
    }

    let max_facts = match detail {
        Detail::Brief => 1,
        Detail::Full => usize::MAX,
    };
    for plan in plans {
        if detail == Detail::Full
            && let Some(step) = &plan.next_step
            && !plan.why.contains(step.as_str())
        {
            lines.push(print::visible(&format!("  next step: {step}")));
        }
        for fact in plan.evidence.iter().take(max_facts) {
            lines.push(print::visible(&format!("  - {fact}")));
        }
    }
    lines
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

/// Describes how far the repair of a plan has come, and why.
///
/// The first case that applies wins: a repair in progress, a take-over, the need for an operator, containment, a wait.
fn describe_state(plan: &Plan) -> String {
    let why = &plan.why;
    if plan.standing == "allowed" {
        return format!("being repaired: {why}");
    }
    if plan.standing == "verifying" {
        return format!("being verified: {why}");
    }
    if let Some(operator) = plan.operator() {
        return match plan.gate.as_deref() {
            Some("acknowledged") => format!("taken over by {operator}"),
            _ => format!("taken over by {operator}; {why}"),
        };
    }
    if plan.needs_operator {
        return format!("needs an operator: {why}");
    }
    if plan.standing == "contained" {
        return format!("contained: {why}");
    }

    match plan.gate.as_deref() {
        // The node was stopped on purpose or repairs are paused, so the daemon is not waiting for anything.
        Some("stopped" | "brake") => why.clone(),
        Some(gate) => format!("waiting ({}): {why}", gate.replace('_', " ")),
        None => format!("waiting: {why}"),
    }
}

impl RepairCommand {
    pub async fn run(mut self) -> Result<u8, CliError> {
        let (Self::Status { daemon, .. }
        | Self::Plan { daemon, .. }
        | Self::Pause { daemon, .. }
        | Self::Resume { daemon, .. }
        | Self::Ack { daemon, .. }
        | Self::Retry { daemon, .. }) = &mut self;
        let has_skipped_a_daemon = daemon.choose_daemon().await;

        // A daemon that fails is a problem, so `status` and `plan` must not report success after skipping one.
        let min_exit_code = if has_skipped_a_daemon { EXIT_NOT_SO } else { 0 };

        match self {
            RepairCommand::Status { daemon, verdict } => {
                let code = daemon.show(&verdict, Detail::Brief).await?;
                Ok(code.max(min_exit_code))
            }
            RepairCommand::Plan { daemon, verdict } => {
                let code = daemon.show(&verdict, Detail::Full).await?;
                Ok(code.max(min_exit_code))
            }
            RepairCommand::Pause { daemon, node, lasts, why } => daemon.pause(node, lasts, &why).await,
            RepairCommand::Resume { daemon, name, node } => daemon.resume(name.or(node)).await,
            RepairCommand::Ack { daemon, incident } => {
                daemon.order_for_incident(&incident, IncidentOrder::TakeOver).await
            }
            RepairCommand::Retry { daemon, incident } => {
                daemon.order_for_incident(&incident, IncidentOrder::Retry).await
            }
        }
    }
}

impl DaemonArgs {
    /// Creates the arguments for a command that has its own `--recovery` option.
    pub fn at(address: &str, ca: Option<PathBuf>) -> Self {
        DaemonArgs { recovery: address.to_owned(), token_file: None, ca, json: false }
    }

    /// Sets `recovery` to the first of the profile's daemons that answers a health request. An order is then sent only
    /// once, to that daemon.
    ///
    /// Returns whether a daemon was skipped because it did not answer.
    async fn choose_daemon(&mut self) -> bool {
        let daemons = connection::daemons_to_choose_from(&self.recovery);
        // The token in `--token-file` may be meant for one daemon only, so it is not sent to the others.
        if daemons.len() < 2 || self.token_file.is_some() {
            return false;
        }

        let mut has_skipped = false;
        for address in daemons {
            let candidate = DaemonArgs { recovery: address.clone(), ..self.clone() };
            let health = candidate.ask::<DaemonHealth>(Method::GET, "/api/health", None);
            let shown = print::visible(&program::secrets::without_login(address));
            if let Ok(Ok(_)) = tokio::time::timeout(CHOICE_LIMIT, health).await {
                print::say(&format!("asking the recovery daemon at {shown}"));
                self.recovery.clone_from(address);
                break;
            }

            print::say(&format!(
                "skipping a daemon that fails; see: holdfast repair status --recovery {}",
                program::shell_word(&shown)
            ));
            has_skipped = true;
        }
        has_skipped
    }

    /// Fetches the daemon's plans, and translates those of an earlier release into the current form.
    async fn plans(&self) -> Result<Vec<Plan>, CliError> {
        let Plans { plans, .. } = self.ask(Method::GET, "/api/plans", None).await?;
        Ok(plans.into_iter().map(|plan| released::plan(plan, jiff::Timestamp::now())).collect())
    }

    /// Prints the daemon's state and plans with the monitor's verdict, and returns the exit code.
    async fn show(&self, monitor: &VerdictArgs, detail: Detail) -> Result<u8, CliError> {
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

    /// Pauses the repair of one node, or of all nodes. `why` has the words of the reason.
    async fn pause(
        &self,
        node: Option<String>,
        lasts_seconds: Option<u32>,
        why: &[String],
    ) -> Result<u8, CliError> {
        let message = pause_message(node.as_deref(), lasts_seconds);
        let is_for_all_nodes = node.is_none();

        let lasts_seconds = lasts_seconds.and_then(std::num::NonZeroU32::new);
        let order = json!(PauseRequest::pause(node, &why.join(" "), lasts_seconds));
        let code = self.send_pause_order(&order, &message).await?;

        if is_for_all_nodes && let [word] = why {
            self.note_name_as_reason(word).await;
        }
        Ok(code)
    }

    /// Prints a note if the one-word reason of a pause is the name of a node.
    ///
    /// `repair resume node-1` names a node, so a user may expect the same of `repair pause node-1`. But scripts rely on
    /// that word being the reason.
    async fn note_name_as_reason(&self, word: &str) {
        let cluster = connection::usual_cluster(self.ca.as_deref());
        let Some(client) = cluster.and_then(|cluster| cluster.client().ok()) else { return };

        if RollCall::take(&client, NODE_LIMIT).await.names().contains(word) {
            print::say(&print::name(&format!(
                "note: {word} was taken as the reason, and repair is paused for every node. To pause it for one node, \
                 resume it, and pause again with --node {}",
                program::shell_word(word)
            )));
        }
    }

    /// Ends one pause, and names those that remain.
    async fn resume(&self, node: Option<String>) -> Result<u8, CliError> {
        let mut health: DaemonHealth = self.ask(Method::GET, "/api/health", None).await?;
        let order = json!(PauseRequest::resume(node.clone()));

        // The message describes the state after the order. `health` is from before the order, so the pause that the
        // order ends is left out here.
        let summary = match node {
            None => describe_unpaused_repair(&health, None),
            Some(node) => {
                let summary = node_resume_message(&health, &node);
                health.paused_nodes.remove(&node);
                summary
            }
        };
        let mut lines = vec![summary];
        lines.extend(health.paused_nodes.iter().map(|(node, by)| paused_node_line(node, by)));

        self.send_pause_order(&order, &lines.join("\n")).await
    }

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
    async fn order_for_incident(&self, incident: &str, order: IncidentOrder) -> Result<u8, CliError> {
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

    /// Sends an order to pause or resume, prints the answer, and returns the exit code.
    async fn send_pause_order(&self, order: &Value, message: &str) -> Result<u8, CliError> {
        let answer: Value = self.ask(Method::POST, "/api/brake", Some(order)).await?;

        // After an order to resume, a colleague's pause may still be in force.
        let is_order_to_resume = order["on"] == false;
        let is_still_paused = is_order_to_resume && OrderAnswer::read(&answer).on == Some(true);
        Ok(self.print_answer(&answer, if is_still_paused { STILL_PAUSED } else { message }))
    }

    /// Prints the answer to an order, and returns the exit code. `message` says what the order has done.
    fn print_answer(&self, raw_answer: &Value, message: &str) -> u8 {
        let answer = OrderAnswer::read(raw_answer);
        if self.json {
            print::json(raw_answer)
        } else {
            print::out(&print::visible(message));
            for note in answer.notes.iter().flatten() {
                print::out(&print::visible(note));
            }
            print_other_daemons(&answer);
        }

        if answer.unreached().is_empty() {
            return 0;
        }
        if !self.json {
            print::out(PARTLY_IN_FORCE);
        }
        EXIT_NOT_SO
    }

    /// Sends one request to the daemon, and decodes its JSON answer. A request with a body also names the operator.
    pub async fn ask<T: for<'a> Deserialize<'a>>(
        &self,
        method: Method,
        path: &str,
        body: Option<&Value>,
    ) -> Result<T, CliError> {
        let usage = |why: String| CliError::Usage(format!("--recovery: {why}"));
        let url = client::http::base_url(&connection::with_scheme(&self.recovery)).map_err(usage)?;
        let address = url.trim_start_matches("http://");
        let shown = program::input::without_credentials(address);
        let proxy = client::http::proxy_note(&url);
        let no_answer =
            |why: String| CliError::CouldNotTell(format!("the recovery daemon at {shown}: {why}{proxy}"));

        let is_order = method != Method::GET;
        let access = connection::to_daemon(&url, self.token_file.as_deref(), self.ca.as_deref(), is_order)?;
        let builder = access.builder(url.starts_with("https")).map_err(client::ClientError::from)?;
        let http = builder.build().map_err(|e| no_answer(program::error_chain(&e)))?;

        let mut request = access.authorize(http.request(method, format!("{url}{path}")));
        if let Some(body) = body {
            request = request.json(body).header(OPERATOR_HEADER, cli_base::authorship::author().as_bytes());
        }

        let response = client::order::send(request, ANSWER_LIMIT).await.map_err(|error| {
            let why = program::error_chain(&error.without_url());
            cli_base::no_cluster::explain(no_answer(why + &connection::other_daemons(&url)))
        })?;
        let status = response.status();
        let text = client::body::text(response, client::body::MAX_BYTES)
            .await
            .map_err(|e| no_answer(e.to_string()))?;

        match decode_answer(status, &text, address) {
            Some(outcome) => outcome,
            None => Err(no_answer(format!("it answered {status}, and is probably another program"))),
        }
    }
}

/// Decodes a response of the daemon at `address` as the expected answer, or else as a refusal. None if it is neither.
fn decode_answer<T: for<'a> Deserialize<'a>>(
    status: StatusCode,
    text: &str,
    address: &str,
) -> Option<Result<T, CliError>> {
    // A daemon that repairs nothing answers with 503, but still sends its whole status.
    if (status.is_success() || status == StatusCode::SERVICE_UNAVAILABLE)
        && let Ok(answer) = serde_json::from_str(text)
    {
        return Some(Ok(answer));
    }

    let problem: Problem = serde_json::from_str(text).ok()?;
    let why = if status == StatusCode::UNAUTHORIZED {
        format!(
            "{} (--token-file), or run `holdfast login --recovery {}`",
            problem.detail,
            program::shell_word(&program::secrets::without_login(address))
        )
    } else {
        problem.detail
    };
    Some(Err(CliError::NotSo(why)))
}

/// Returns the message that confirms a pause, and says how the pause ends.
fn pause_message(node: Option<&str>, lasts_seconds: Option<u32>) -> String {
    let mut of_node = String::new();
    let mut node_option = String::new();
    if let Some(node) = node {
        of_node = format!(" of {node}");
        node_option = format!(" --node {}", program::shell_word(node));
    }

    let mut end = format!("until `holdfast repair resume{node_option}`");
    if let Some(seconds) = lasts_seconds {
        end = format!("for {}, or {end}", print::duration(Duration::from_secs(seconds.into())));
    }
    format!("automatic repair{of_node} is paused {end}; alerts continue")
}

/// Returns the message that confirms an order to resume the repair of `node`. `health` is from before the order.
fn node_resume_message(health: &DaemonHealth, node: &str) -> String {
    let was_paused = health.paused_nodes.contains_key(node);
    let outcome = if was_paused {
        format!("the pause of {node} has ended")
    } else {
        // Another daemon may have a pause that has not reached this one.
        format!("this daemon knew of no pause of {node}")
    };

    match &health.brake {
        Some(why) => format!("{outcome}, but all repair is paused: {why}"),
        None if was_paused => describe_unpaused_repair(health, Some(node)),
        None => format!("{outcome}; {}", describe_unpaused_repair(health, Some(node))),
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
fn describe_unpaused_repair(health: &DaemonHealth, node: Option<&str>) -> String {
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

fn paused_node_line(node: &str, by: &str) -> String {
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

/// Prints which of the other daemons an order has reached, and which it has not.
fn print_other_daemons(answer: &OrderAnswer) {
    for (daemons, outcome) in [
        (&answer.reached, "also reached"),
        (&answer.unreached, "NOT reached, so it may still act as before; repeat this on its host"),
    ] {
        for daemon in daemons.iter().flatten() {
            print_line(&format!("the daemon on {daemon}: {outcome}"));
        }
    }

    if answer.relayed == Some(false) {
        print::out(
            "no node passes this on right now, so no other daemon was reached: repeat it on each host",
        );
    }
}

/// Prints a line that may quote the daemon, with its control characters escaped.
fn print_line(text: &str) {
    print::out(&print::visible(text));
}

/// Prints the text of `repair status` and `repair plan`.
fn print_status(health: &DaemonHealth, verdict: Option<&SourcedVerdict>, plans: &[Plan], detail: Detail) {
    let palette = Palette::of_stdout();
    print::out(&daemon_summary(health, palette));
    print_cluster_state(health, verdict, palette);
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
        (None, Some(why)) => format!("automatic repair is paused: {why}"),
        (None, None) => describe_unpaused_repair(health, None),
    };
    let is_off = health.halted.is_some() || health.brake.is_some();
    let repair = palette.paint(if is_off { Tone::Warn } else { Tone::Plain }, &repair);

    let freshness = match health.last_round_at {
        Some(last_round_at) => {
            let age = print::duration(jiff::Timestamp::now().duration_since(last_round_at).unsigned_abs());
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

/// Prints what keeps the daemon from repairing nodes or alerting operators, and what is wrong with its config.
fn print_limitations(health: &DaemonHealth) {
    for (node, by) in &health.paused_nodes {
        print_line(&paused_node_line(node, by));
    }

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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pause_lasts_a_positive_time_with_a_unit() {
        assert_eq!(["90s", "30m", "1h 30m", "1d"].map(parse_seconds), [90, 1_800, 5_400, 86_400].map(Ok));
        assert!(
            ["", "30", "0s", "-5m", "2 months", "soon"].into_iter().all(|text| parse_seconds(text).is_err())
        );
    }

    #[test]
    fn a_resume_says_if_the_node_was_not_paused() {
        let mut health = DaemonHealth::default();
        health.paused_nodes.insert("a".into(), "ada".into());
        assert_eq!(node_resume_message(&health, "a"), "automatic repair of a is on");
        assert_eq!(
            node_resume_message(&health, "b"),
            "this daemon knew of no pause of b; automatic repair of b is on"
        );

        health.brake = Some("upgrade".into());
        assert!(node_resume_message(&health, "a").starts_with("the pause of a has ended, but all"));
        assert!(node_resume_message(&health, "b").starts_with("this daemon knew of no pause of b, but all"));
    }

    #[test]
    fn one_outage_is_one_incident_with_the_id_of_its_page() {
        let plan = |node: &str, incident: Option<&str>| Plan {
            id: format!("plan-{node}"),
            incident: incident.map(str::to_owned),
            kind: "process_crash".into(),
            nodes: vec![node.into()],
            why: "paused".into(),
            needs_operator: true,
            ..Plan::default()
        };
        let plans = [plan("a", Some("crashed-a+c")), plan("b", None), plan("c", Some("crashed-a+c"))];

        let shown = by_incident(&plans)
            .into_iter()
            .map(|plans| incident_lines(&plans, Detail::Brief, Palette::Plain));
        assert_eq!(
            Vec::from_iter(shown),
            [
                ["process crash on a, c, for 0 s  [crashed-a+c]", "  needs an operator: paused"],
                ["process crash on b, for 0 s  [plan-b]", "  needs an operator: paused"],
            ]
        );
    }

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

    #[test]
    fn a_plan_reads_as_an_operator_would_say_it() {
        let plan = |standing: &str, gate: Option<&str>, needs_operator: bool| Plan {
            cause: None,
            id: "01J".into(),
            kind: "process_crash".into(),
            nodes: vec!["node-2".into()],
            standing: standing.into(),
            gate: gate.map(str::to_owned),
            why: "so it is".into(),
            next_step: None,
            needs_operator,
            evidence: Vec::new(),
            age_ms: 61_000,
            ..Plan::default()
        };
        assert_eq!(headline(&[&plan("denied", None, false)]), "process crash on node-2, for 1m 1s  [01J]");
        for (plan, expected) in [
            (plan("allowed", None, false), "being repaired: so it is"),
            (plan("verifying", None, false), "being verified: so it is"),
            (plan("denied", Some("quorum"), true), "needs an operator: so it is"),
            (
                Plan {
                    acknowledged: true,
                    taken_over_by: Some("ada".into()),
                    ..plan("denied", Some("budget"), true)
                },
                "taken over by ada; so it is",
            ),
            (plan("denied", Some("dry_run"), false), "waiting (dry run): so it is"),
        ] {
            assert_eq!(describe_state(&plan), expected);
        }
    }
}
