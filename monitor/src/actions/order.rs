//! PURE. What each action says it will do, and the requests that do it.

use crate::directory::Contact;
use crate::pages::PageModel;
use program::{percent_encode, shell_word};
use serde::Deserialize;
use serde_json::{Value, json};
use std::num::NonZeroU16;
use triage::evidence::daemon_orders::PauseRequest;

/// What an operator can do from a page.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Action {
    Pause,
    Resume,
    TakeOver,
    HandBack,
    Retry,
    Transfer,
    Verify,
    StartMaintenance,
    EndMaintenance,
    HoldWorker,
    ReleaseWorker,
    EnableAutoHold,
    DisableAutoHold,
}

/// Who carries an order out.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Recipient {
    /// A daemon, which records the order in its audit.
    Daemon(Contact),
    /// Each node at these addresses.
    Nodes(Vec<String>),
}

/// An action prepared for the cluster's current state: the texts that describe it, and the request that performs it.
#[derive(Debug)]
pub(crate) struct Order {
    pub title: String,
    /// The text that tells the operator what the order will do.
    pub effect: &'static str,
    /// The message that is shown once the order has been carried out.
    pub result: String,
    /// The shell command that has the same effect.
    pub command: String,
    pub recipient: Recipient,
    /// The path at the recipient to which `body` is posted.
    pub path: String,
    pub body: Value,
}

impl Order {
    /// Whether the nodes report this order in their list of changes. They do when maintenance or a worker's hold begins
    /// or ends.
    pub(crate) fn is_listed_as_change(&self) -> bool {
        ["/api/maintenance/", "/api/workers/"].iter().any(|route| self.path.starts_with(*route))
    }

    /// Says why the recipient may not get an operator's token, or none if it may.
    pub(crate) fn reason_to_withhold_token(&self) -> Option<String> {
        let Recipient::Daemon(daemon) = &self.recipient else { return None };
        (!daemon.takes_tokens()).then(|| {
            format!(
                "The monitor can't verify the daemon at {}, so it won't send your login there. Use the command below. To act from this page, set cert_path and key_path in that daemon's config, or name it with the monitor's --other-daemons.",
                daemon.url
            )
        })
    }
}

/// What an operator chose on the page of an action.
#[derive(Debug, Default)]
pub(crate) struct Choices<'a> {
    /// What the action applies to: a worker's id, a node's name, or an incident's id. Empty if there is no single
    /// target.
    pub target: &'a str,
    /// The reason for a pause or a hold.
    pub note: &'a str,
    /// How long a pause lasts; none until it is resumed.
    pub minutes: Option<NonZeroU16>,
}

const MAX_WORKER_ID_BYTES: usize = 256;
/// The effect of a pause that applies to one node only.
const PAUSE_OF_NODE: &str = "No recovery daemon touches this node until its pause ends, not even to restart it after a crash. The other nodes are still repaired, and alerts are still sent.";

impl Action {
    /// The order for this action. An error tells the operator why the action is not possible.
    pub(crate) fn order(
        self,
        model: &PageModel,
        choices: &Choices<'_>,
        operator_name: &str,
    ) -> Result<Order, String> {
        match self {
            Action::Pause | Action::Resume => self.pause_or_resume(model, choices),
            Action::TakeOver | Action::HandBack | Action::Retry => self.for_incident(model, choices.target),
            Action::HoldWorker | Action::ReleaseWorker | Action::EnableAutoHold | Action::DisableAutoHold => {
                self.for_workers(model, choices, operator_name)
            }
            Action::Transfer | Action::Verify | Action::StartMaintenance | Action::EndMaintenance => {
                self.for_nodes(model, choices.target, operator_name)
            }
        }
    }

    /// The message that is shown once the action has been carried out.
    fn result(self) -> &'static str {
        match self {
            Action::Pause => "Automatic repair is paused.",
            Action::Resume => "The pause has ended.",
            Action::TakeOver => "This incident is yours now. To hand it back, use the button on its page.",
            Action::HandBack => "The recovery daemons have this incident again.",
            Action::Retry => "The recovery daemon is trying again. The incident's page shows how that goes.",
            Action::Transfer => "Leadership has moved.",
            Action::Verify => "The check has finished.",
            Action::StartMaintenance => "The cluster is in maintenance: it accepts and assigns no new tasks.",
            Action::EndMaintenance => "Maintenance has ended.",
            Action::HoldWorker => "The worker is held until you release it.",
            Action::ReleaseWorker => "The worker is released.",
            Action::EnableAutoHold => "The automatic hold is on.",
            Action::DisableAutoHold => "The automatic hold is off.",
        }
    }

    /// The text that tells the operator what the action will do.
    fn effect(self) -> &'static str {
        match self {
            Action::Pause => {
                "No recovery daemon takes another step until the pause ends, not even the restart of a crashed node. Alerts are still sent."
            }
            Action::Resume => {
                "Every recovery daemon repairs again under its policy, starting with the incidents that are open."
            }
            Action::TakeOver => {
                "Every recovery daemon leaves this incident to you and stops its own alerts for it. A crashed process is still restarted. If the cluster was replaced, this accepts the new one."
            }
            Action::HandBack => {
                "The recovery daemons repair this incident again under their policy. Earlier failed attempts no longer count."
            }
            Action::Retry => {
                "The recovery daemon forgets its failed attempts and tries again at once. This also ends a take-over. Fix the cause first."
            }
            Action::Transfer => {
                "The leader hands over to another voter. Writes wait for a moment, and none is lost."
            }
            Action::Verify => {
                "The log, the state and the database are read back and checked while the cluster serves. Any damage opens an incident, which the recovery daemon may repair."
            }
            Action::StartMaintenance => {
                "The cluster accepts and assigns no new tasks until maintenance is ended. Running tasks finish. The recovery daemon only restarts crashed nodes."
            }
            Action::EndMaintenance => "The cluster accepts and assigns tasks again.",
            Action::HoldWorker => {
                "The worker gets no new tasks until it is released, even if it restarts. Its running tasks finish. Tasks that no other worker can run will wait."
            }
            Action::ReleaseWorker => {
                "The worker gets tasks again, and its earlier failures no longer count. If it is still broken, it will fail some tasks before it is noticed again."
            }
            Action::EnableAutoHold => "The cluster holds workers that fail what their peers pass.",
            Action::DisableAutoHold => {
                "Bad workers are still reported, but keep getting tasks. Those that are held automatically are released."
            }
        }
    }

    /// An order for a daemon. `arguments` are the arguments of the equivalent `holdfast repair` command.
    fn for_daemon(self, daemon: &Contact, title: String, arguments: &str, path: String) -> Order {
        Order {
            title,
            effect: self.effect(),
            result: self.result().to_owned(),
            command: daemon.command(arguments),
            recipient: Recipient::Daemon(daemon.clone()),
            path,
            body: json!({}),
        }
    }

    /// The order that pauses or resumes automatic repair, for the node `choices.target` or else for all nodes.
    fn pause_or_resume(self, model: &PageModel, choices: &Choices<'_>) -> Result<Order, String> {
        let is_pause = self == Action::Pause;
        let (title_verb, verb) = if is_pause { ("Pause", "pause") } else { ("Resume", "resume") };
        let mut title = format!("{title_verb} automatic repair");
        let mut arguments = verb.to_owned();
        let node = Some(choices.target).filter(|node| !node.is_empty());
        if let Some(node) = node {
            if model.view.node(node).is_none() && !model.paused_nodes().any(|(paused, _)| paused == node) {
                return Err("This monitor watches no node of that name.".into());
            }
            title.push_str(&format!(" of {node}"));
            arguments.push_str(&format!(" --node {}", shell_word(node)));
        }

        let minutes = if is_pause { choices.minutes.map(|minutes| u32::from(minutes.get())) } else { None };
        let seconds = minutes.and_then(|minutes| std::num::NonZeroU32::new(minutes * 60));
        let mut request = PauseRequest::pause(node.map(str::to_owned), choices.note.trim(), seconds);
        request.on = is_pause;
        let body = json!(request);

        let daemon = model.audit.as_ref().and_then(|feed| feed.recipient());
        let daemon = daemon
            .ok_or("This monitor reaches no recovery daemon. Use holdfast repair on a daemon's host.")?;
        let mut order = Order { body, ..self.for_daemon(daemon, title, &arguments, "/api/brake".into()) };
        if is_pause {
            let of_node = node.map(|node| format!(" of {node}")).unwrap_or_default();
            let end =
                minutes.map_or("until you resume it".into(), |minutes| format!("for {minutes} minutes"));
            order.result = format!("Automatic repair{of_node} is paused {end}.");
            if node.is_some() {
                order.effect = PAUSE_OF_NODE;
            }
        }
        Ok(order)
    }

    /// The order that takes over, hands back or retries the open incident with the id `target`.
    fn for_incident(self, model: &PageModel, target: &str) -> Result<Order, String> {
        let mut plans = model.daemon().into_iter().flat_map(|daemon| daemon.plans.iter().flatten());
        let plan = plans.find(|plan| plan.id == target && !plan.nodes.is_empty());
        let record = model.records.iter().find(|record| record.ended_at.is_none() && record.has_id(target));
        let record = record.ok_or("That incident is no longer open.")?;

        // If the daemon's plan covers only some of the incident's nodes, the title names them.
        let incident_title = match plan.filter(|plan| plan.nodes.len() < record.nodes.len()) {
            Some(plan) => format!("{}, for {} only", record.title, plan.nodes.join(", ")),
            None => record.title.clone(),
        };

        let (title, verb, route) = match self {
            Action::TakeOver => ("Take over", "ack", "ack"),
            Action::HandBack => ("Hand back", "hand-back", "retry"),
            _ => ("Retry the repair", "retry", "retry"),
        };
        // The daemons pass a take-over or a hand-back on to each other, but not a retry.
        let is_passed_on = self != Action::Retry;
        let recipient = model.audit.as_ref().and_then(|feed| feed.recipient_for(target, is_passed_on));
        let (daemon, id) =
            recipient.ok_or("No daemon that answers has this repair open. Go back and reload the page.")?;

        let arguments = format!("{verb} {}", shell_word(id));
        let path = format!("/api/{route}/{}", percent_encode(id));
        Ok(self.for_daemon(daemon, format!("{title}: {incident_title}"), &arguments, path))
    }

    /// The order for the leader that holds or releases a worker, or that turns the automatic hold on or off.
    fn for_workers(
        self,
        model: &PageModel,
        choices: &Choices<'_>,
        operator_name: &str,
    ) -> Result<Order, String> {
        let (leader, _) =
            model.view.acting_leader().ok_or("The cluster has no leader that could do this.")?;
        let scheme = if model.view.secure { "https://" } else { "" };
        let cluster_flag = format!("--coordinators {}", shell_word(&format!("{scheme}{}", leader.address)));

        let (title, arguments, path, body) = if matches!(self, Action::HoldWorker | Action::ReleaseWorker) {
            let worker = choices.target;
            if let Some(fault) = api::name::fault(worker, MAX_WORKER_ID_BYTES) {
                return Err(format!("A worker's id {fault}."));
            }
            let (title, verb) =
                if self == Action::HoldWorker { ("Hold", "hold") } else { ("Release", "release") };
            // Without `--`, the command would read such an id as a flag.
            let separator = if worker.starts_with('-') { "-- " } else { "" };
            (
                format!("{title} worker {worker}"),
                format!("{verb} {cluster_flag} {separator}{}", shell_word(worker)),
                format!("/api/workers/{}/{verb}", percent_encode(worker)),
                json!({"by": operator_name, "why": choices.note}),
            )
        } else {
            let enabled = self == Action::EnableAutoHold;
            let state = if enabled { "on" } else { "off" };
            (
                format!("Turn the automatic hold {state}"),
                format!("auto-hold {state} {cluster_flag}"),
                "/api/work/automatic_hold".to_owned(),
                json!({"enabled": enabled}),
            )
        };

        Ok(Order {
            title,
            effect: self.effect(),
            result: self.result().to_owned(),
            command: format!("holdfast workers {arguments}"),
            recipient: Recipient::Nodes(vec![leader.address.clone()]),
            path,
            body,
        })
    }

    /// The order that verifies nodes, transfers leadership, or starts or ends maintenance. `target` is a node's name,
    /// or is empty. A verification goes to each chosen node, and the other orders go to the leader.
    fn for_nodes(self, model: &PageModel, target: &str, operator_name: &str) -> Result<Order, String> {
        let view = &model.view;
        let chosen: Vec<_> = view
            .reporting()
            .map(|(node, _)| node)
            .filter(|node| target.is_empty() || node.name() == target)
            .collect();
        if chosen.is_empty() {
            return Err("No such node answers the monitor.".into());
        }

        let scheme = if view.secure { "https://" } else { "" };
        let quoted_url = |address: &str| shell_word(&format!("{scheme}{address}"));
        let make_order = |title, command, addresses, path: &str, body| {
            Ok(Order {
                title,
                effect: self.effect(),
                result: self.result().to_owned(),
                command,
                recipient: Recipient::Nodes(addresses),
                path: path.into(),
                body,
            })
        };

        if self == Action::Verify {
            let commands: Vec<_> = chosen
                .iter()
                .map(|node| format!("holdfast node verify {}", quoted_url(&node.address)))
                .collect();
            let title = format!("Verify {}", if target.is_empty() { "all nodes" } else { target });
            return make_order(
                title,
                commands.join("; "),
                chosen.iter().map(|node| node.address.clone()).collect(),
                "/api/admin/verify",
                json!({}),
            );
        }

        let (leader, _) = view.acting_leader().ok_or("The cluster has no leader that could do this.")?;
        let (title, arguments, path, body) = match self {
            Action::Transfer if target.is_empty() => (
                format!("Transfer leadership away from {}", leader.name()),
                "transfer".into(),
                "/api/cluster/transfer",
                json!({}),
            ),
            Action::Transfer => (
                format!("Transfer leadership to {target}"),
                format!("transfer --to {}", shell_word(target)),
                "/api/cluster/transfer",
                json!({"to": target}),
            ),
            Action::StartMaintenance => (
                "Start maintenance".into(),
                "maintenance enable".into(),
                "/api/maintenance/enable",
                json!({"by": operator_name}),
            ),
            _ => (
                "End maintenance".into(),
                "maintenance disable".into(),
                "/api/maintenance/disable",
                json!({"by": operator_name}),
            ),
        };
        make_order(
            title,
            format!("holdfast {arguments} --coordinators {}", quoted_url(&leader.address)),
            vec![leader.address.clone()],
            path,
            body,
        )
    }
}
