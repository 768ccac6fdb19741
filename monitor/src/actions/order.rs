//! PURE. What each action says it will do, and the requests that do it.

use crate::pages::PageModel;
use program::{percent_encode, shell_word};
use serde::Deserialize;
use serde_json::{Value, json};

/// What an operator can do from a page.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Action {
    Pause,
    Resume,
    TakeOver,
    Retry,
    Transfer,
    Verify,
    StartMaintenance,
    EndMaintenance,
}

/// Who carries an order out.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Recipient {
    /// The daemon at this URL, which records the order in its audit.
    Daemon(String),
    /// Each node at these addresses.
    Nodes(Vec<String>),
}

/// An action on the cluster as it is now.
#[derive(Debug)]
pub(crate) struct Order {
    pub title: String,
    pub effect: &'static str,
    /// The same from a shell.
    pub command: String,
    pub recipient: Recipient,
    pub path: String,
    pub body: Value,
}

impl Action {
    /// `target` is a node or a daemon's incident, and must be one that the monitor knows. `note` is the reason for a
    /// pause, and `by` the operator's name.
    pub(crate) fn order(
        self,
        model: &PageModel,
        target: &str,
        note: &str,
        by: &str,
    ) -> Result<Order, String> {
        match self {
            Action::Pause | Action::Resume | Action::TakeOver | Action::Retry => {
                self.for_daemon(model, target, note)
            }
            _ => self.for_nodes(model, target, by),
        }
    }

    fn effect(self) -> &'static str {
        match self {
            Action::Pause => {
                "No recovery daemon takes another step until repair is resumed, not even the restart of a crashed node. Alerts are still sent."
            }
            Action::Resume => {
                "Every recovery daemon repairs again under its policy, starting with the incidents that are open."
            }
            Action::TakeOver => {
                "Every recovery daemon leaves this incident to you and stops its own alerts for it. A crashed process is still restarted. If the cluster was replaced, this accepts the new one."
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
        }
    }

    fn for_daemon(self, model: &PageModel, target: &str, note: &str) -> Result<Order, String> {
        let url = &model.audit.as_ref().ok_or("This monitor knows no recovery daemon. Start it with --recovery URL, or use `holdfast repair`.")?.url;
        let mut plans = model.daemon().into_iter().flat_map(|daemon| daemon.plans.iter().flatten());
        let plan = plans.find(|plan| plan.id == target && !plan.nodes.is_empty());
        let incident = || {
            model
                .records
                .iter()
                .find(|record| record.ended_at.is_none() && record.has_id(target))
                .map(|record| match plan.filter(|plan| plan.nodes.len() < record.nodes.len()) {
                    Some(plan) => format!("{}, for {} only", record.title, plan.nodes.join(", ")),
                    None => record.title.clone(),
                })
                .ok_or("That incident is no longer open.")
        };
        let id = percent_encode(target);
        let (title, verb, path, body) = match self {
            Action::Pause => (
                "Pause automatic repair".into(),
                "pause".into(),
                "/api/brake".into(),
                json!({"on": true, "why": Some(note.trim()).filter(|why| !why.is_empty())}),
            ),
            Action::Resume => {
                ("Resume automatic repair".into(), "resume".into(), "/api/brake".into(), json!({"on": false}))
            }
            Action::TakeOver => (
                format!("Take over: {}", incident()?),
                format!("ack {}", shell_word(target)),
                format!("/api/ack/{id}"),
                json!({}),
            ),
            _ => (
                format!("Retry the repair: {}", incident()?),
                format!("retry {}", shell_word(target)),
                format!("/api/retry/{id}"),
                json!({}),
            ),
        };
        Ok(Order {
            title,
            effect: self.effect(),
            command: format!("holdfast repair {verb} --recovery {}", shell_word(url)),
            recipient: Recipient::Daemon(url.clone()),
            path,
            body,
        })
    }

    fn for_nodes(self, model: &PageModel, target: &str, by: &str) -> Result<Order, String> {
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
        let url = |address: &str| shell_word(&format!("{scheme}{address}"));
        let order = |title, command, addresses, path: &str, body| {
            Ok(Order {
                title,
                effect: self.effect(),
                command,
                recipient: Recipient::Nodes(addresses),
                path: path.into(),
                body,
            })
        };
        if self == Action::Verify {
            let commands: Vec<_> =
                chosen.iter().map(|node| format!("holdfast node verify {}", url(&node.address))).collect();
            let title = format!("Verify {}", if target.is_empty() { "all nodes" } else { target });
            return order(
                title,
                commands.join("; "),
                chosen.iter().map(|node| node.address.clone()).collect(),
                "/api/admin/verify",
                json!({}),
            );
        }
        let (leader, _) = view.acting_leader().ok_or("The cluster has no leader that could do this.")?;
        let (title, verb, path, body) = match self {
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
                json!({"by": by}),
            ),
            _ => (
                "End maintenance".into(),
                "maintenance disable".into(),
                "/api/maintenance/disable",
                json!({"by": by}),
            ),
        };
        order(
            title,
            format!("holdfast {verb} --coordinators {}", url(&leader.address)),
            vec![leader.address.clone()],
            path,
            body,
        )
    }
}
