//! PURE. Turns an action into an order.
//!
//! An [`Action`] is what a button on a page offers, such as a pause of repairs. An [`Order`] is that action for one
//! target: the texts that the operator reads, and the request that goes to a recovery daemon or to nodes.
//!
//! A *hold* here takes a worker out of service. The daemons' API calls a pause a `brake`, and a take-over an `ack`.

use crate::directory::Contact;
use crate::pages::PageModel;
use program::{percent_encode, shell_word};
use serde::Deserialize;
use serde_json::{Value, json};
use std::num::{NonZeroU16, NonZeroU32};
use triage::NodeView;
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
    /// How long a pause lasts. `None` means that it lasts until an operator resumes repairs.
    pub minutes: Option<NonZeroU16>,
}

/// The parts of an [`Order`] for nodes that each action fills in itself.
struct NodeRequest {
    title: String,
    command: String,
    path: String,
    body: Value,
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
            Action::Pause => self.pause(model, choices),
            Action::Resume => self.resume(model, choices),
            Action::TakeOver | Action::HandBack | Action::Retry => self.for_incident(model, choices.target),
            Action::HoldWorker | Action::ReleaseWorker => self.hold_or_release(model, choices, operator_name),
            Action::EnableAutoHold | Action::DisableAutoHold => self.switch_auto_hold(model),
            Action::Verify => self.verify(model, choices.target),
            Action::Transfer => self.transfer(model, choices.target),
            Action::StartMaintenance | Action::EndMaintenance => {
                self.switch_maintenance(model, choices.target, operator_name)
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

    /// An order for the nodes at `addresses`.
    fn for_nodes(self, addresses: Vec<String>, request: NodeRequest) -> Order {
        Order {
            title: request.title,
            effect: self.effect(),
            result: self.result().to_owned(),
            command: request.command,
            recipient: Recipient::Nodes(addresses),
            path: request.path,
            body: request.body,
        }
    }

    /// The order that pauses automatic repair, for the node `choices.target` or else for all nodes.
    fn pause(self, model: &PageModel, choices: &Choices<'_>) -> Result<Order, String> {
        let node = node_of_pause(model, choices.target)?;
        let minutes = choices.minutes.map(|minutes| u32::from(minutes.get()));
        let seconds = minutes.and_then(|minutes| NonZeroU32::new(minutes * 60));
        let request = PauseRequest::pause(node.map(str::to_owned), choices.note.trim(), seconds);
        let mut order = self.for_pause_request(model, &request)?;

        // Replace the general texts with ones that fit the node and the duration.
        let of_node = node.map(|node| format!(" of {node}")).unwrap_or_default();
        let end = minutes.map_or("until you resume it".into(), |minutes| format!("for {minutes} minutes"));
        order.result = format!("Automatic repair{of_node} is paused {end}.");
        if node.is_some() {
            order.effect = PAUSE_OF_NODE;
        }
        Ok(order)
    }

    /// The order that resumes automatic repair, for the node `choices.target` or else for all nodes.
    fn resume(self, model: &PageModel, choices: &Choices<'_>) -> Result<Order, String> {
        let node = node_of_pause(model, choices.target)?;
        // `PauseRequest::resume` takes no note, so start from a pause and turn it off.
        let mut request = PauseRequest::pause(node.map(str::to_owned), choices.note.trim(), None);
        request.on = false;
        self.for_pause_request(model, &request)
    }

    /// The order that sends a pause or a resume to one daemon, which passes it on to the others.
    fn for_pause_request(self, model: &PageModel, request: &PauseRequest) -> Result<Order, String> {
        let (title_verb, verb) = if request.on { ("Pause", "pause") } else { ("Resume", "resume") };
        let mut title = format!("{title_verb} automatic repair");
        let mut arguments = verb.to_owned();
        if let Some(node) = &request.node {
            title.push_str(&format!(" of {node}"));
            arguments.push_str(&format!(" --node {}", shell_word(node)));
        }

        let daemon = model.audit.as_ref().and_then(|feed| feed.recipient());
        let daemon = daemon
            .ok_or("This monitor reaches no recovery daemon. Use holdfast repair on a daemon's host.")?;
        Ok(Order { body: json!(request), ..self.for_daemon(daemon, title, &arguments, "/api/brake".into()) })
    }

    /// The order that takes over, hands back or retries the open incident with the id `target`.
    fn for_incident(self, model: &PageModel, target: &str) -> Result<Order, String> {
        let mut plans = model.daemon().into_iter().flat_map(|daemon| daemon.plans.iter().flatten());
        let plan = plans.find(|plan| plan.id == target && !plan.nodes.is_empty());
        let record = model.records.iter().find(|record| record.ended_at.is_none() && record.has_id(target));
        let record = record.ok_or("That incident is no longer open.")?;

        // If the daemon's plan covers only some of the incident's nodes, the title names them.
        let incident_title = match plan.filter(|plan| plan.nodes.len() < record.nodes.len()) {
            Some(plan) => format!("{} (for {} only)", record.title, plan.nodes.join(", ")),
            None => record.title.clone(),
        };

        // The daemons pass a take-over or a hand-back on to each other, but not a retry.
        let is_passed_on = self != Action::Retry;
        let recipient = model.audit.as_ref().and_then(|feed| feed.recipient_for(target, is_passed_on));
        let (daemon, id) =
            recipient.ok_or("No daemon that answers has this repair open. Go back and reload the page.")?;

        let (title_verb, verb) = match self {
            Action::TakeOver => ("Take over", "ack"),
            Action::HandBack => ("Hand back", "hand-back"),
            // `Action::Retry`, the only other action that gets here.
            _ => ("Retry the repair", "retry"),
        };
        // A daemon has one route for both a hand-back and a retry.
        let route = if self == Action::TakeOver { "ack" } else { "retry" };

        let arguments = format!("{verb} {}", shell_word(id));
        let path = format!("/api/{route}/{}", percent_encode(id));
        Ok(self.for_daemon(daemon, format!("{title_verb}: {incident_title}"), &arguments, path))
    }

    /// The order for the leader that holds or releases the worker `choices.target`.
    fn hold_or_release(
        self,
        model: &PageModel,
        choices: &Choices<'_>,
        operator_name: &str,
    ) -> Result<Order, String> {
        let leader = acting_leader(model)?;
        let worker = choices.target;
        if let Some(fault) = api::name::fault(worker, MAX_WORKER_ID_BYTES) {
            return Err(format!("A worker's id {fault}."));
        }

        let (title_verb, verb) =
            if self == Action::HoldWorker { ("Hold", "hold") } else { ("Release", "release") };
        let cluster_flag = cluster_flag(model, leader);
        // Without `--`, the command would read such an id as a flag.
        let separator = if worker.starts_with('-') { "-- " } else { "" };
        let request = NodeRequest {
            title: format!("{title_verb} worker {worker}"),
            command: format!("holdfast workers {verb} {cluster_flag} {separator}{}", shell_word(worker)),
            path: format!("/api/workers/{}/{verb}", percent_encode(worker)),
            body: json!({"by": operator_name, "why": choices.note}),
        };
        Ok(self.for_nodes(vec![leader.address.clone()], request))
    }

    /// The order for the leader that turns the automatic hold of workers on or off.
    fn switch_auto_hold(self, model: &PageModel) -> Result<Order, String> {
        let leader = acting_leader(model)?;

        let enabled = self == Action::EnableAutoHold;
        let state = if enabled { "on" } else { "off" };
        let request = NodeRequest {
            title: format!("Turn the automatic hold {state}"),
            command: format!("holdfast workers auto-hold {state} {}", cluster_flag(model, leader)),
            path: "/api/work/automatic_hold".to_owned(),
            body: json!({"enabled": enabled}),
        };
        Ok(self.for_nodes(vec![leader.address.clone()], request))
    }

    /// The order that makes the node `target` check its data. If `target` is empty, it goes to every node that answers.
    fn verify(self, model: &PageModel, target: &str) -> Result<Order, String> {
        let nodes = require_answering_nodes(model, target)?;

        let commands: Vec<_> =
            nodes.iter().map(|node| format!("holdfast node verify {}", quoted_url(model, node))).collect();
        let request = NodeRequest {
            title: format!("Verify {}", if target.is_empty() { "all nodes" } else { target }),
            command: commands.join("; "),
            path: "/api/admin/verify".to_owned(),
            body: json!({}),
        };
        Ok(self.for_nodes(nodes.iter().map(|node| node.address.clone()).collect(), request))
    }

    /// The order for the leader that transfers leadership to the node `target`, or to any other if `target` is empty.
    fn transfer(self, model: &PageModel, target: &str) -> Result<Order, String> {
        require_answering_nodes(model, target)?;
        let leader = acting_leader(model)?;

        let cluster_flag = cluster_flag(model, leader);
        let path = "/api/cluster/transfer".to_owned();
        let request = if target.is_empty() {
            NodeRequest {
                title: format!("Transfer leadership away from {}", leader.name()),
                command: format!("holdfast transfer {cluster_flag}"),
                path,
                body: json!({}),
            }
        } else {
            NodeRequest {
                title: format!("Transfer leadership to {target}"),
                command: format!("holdfast transfer --to {} {cluster_flag}", shell_word(target)),
                path,
                body: json!({"to": target}),
            }
        };
        Ok(self.for_nodes(vec![leader.address.clone()], request))
    }

    /// The order for the leader that starts or ends maintenance.
    fn switch_maintenance(
        self,
        model: &PageModel,
        target: &str,
        operator_name: &str,
    ) -> Result<Order, String> {
        require_answering_nodes(model, target)?;
        let leader = acting_leader(model)?;

        let (title, verb) = if self == Action::StartMaintenance {
            ("Start maintenance", "enable")
        } else {
            ("End maintenance", "disable")
        };
        let request = NodeRequest {
            title: title.to_owned(),
            command: format!("holdfast maintenance {verb} {}", cluster_flag(model, leader)),
            path: format!("/api/maintenance/{verb}"),
            body: json!({"by": operator_name}),
        };
        Ok(self.for_nodes(vec![leader.address.clone()], request))
    }
}

/// The node that a pause or a resume is for, or `None` for all nodes. The node must be watched, or be paused already.
fn node_of_pause<'a>(model: &PageModel, target: &'a str) -> Result<Option<&'a str>, String> {
    if target.is_empty() {
        return Ok(None);
    }
    if model.view.node(target).is_none() && !model.paused_nodes().any(|(paused, _)| paused == target) {
        return Err("This monitor watches no node of that name.".into());
    }
    Ok(Some(target))
}

/// The answering nodes with the name `target`, or all answering nodes if `target` is empty. Fails if there are none.
fn require_answering_nodes<'a>(model: &'a PageModel, target: &str) -> Result<Vec<&'a NodeView>, String> {
    let answering = model.view.reporting().map(|(node, _)| node);
    let chosen: Vec<_> = answering.filter(|node| target.is_empty() || node.name() == target).collect();
    if chosen.is_empty() {
        return Err("No such node answers the monitor.".into());
    }
    Ok(chosen)
}

fn acting_leader(model: &PageModel) -> Result<&NodeView, String> {
    let (leader, _) = model.view.acting_leader().ok_or("The cluster has no leader that could do this.")?;
    Ok(leader)
}

/// The flag that makes a `holdfast` command talk to `leader`.
fn cluster_flag(model: &PageModel, leader: &NodeView) -> String {
    format!("--coordinators {}", quoted_url(model, leader))
}

/// The node's address as an argument of a shell command. Only https needs a scheme.
fn quoted_url(model: &PageModel, node: &NodeView) -> String {
    let scheme = if model.view.secure { "https://" } else { "" };
    shell_word(&format!("{scheme}{}", node.address))
}
