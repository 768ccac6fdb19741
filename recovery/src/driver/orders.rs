//! The operators' orders, which the loop carries out between two rounds. The API sends each order as a [`Command`].
//!
//! A daemon *guards* the nodes that it can start. If an operator orders a retry for a node that another daemon guards,
//! this daemon passes the order on in a *request* (see [`crate::decide::retries`]).

use super::Driver;
use crate::audit::record::Record;
use crate::decide::pauses::{PauseOrder, PauseReceipt};
use crate::decide::{holds, retries};
use crate::error::RecoveryError;
use api::holds::TakeOver;
use api::repair_orders::{Retry, RetryState};
use jiff::Timestamp;
use tokio::sync::oneshot;

/// What an operator asks of the daemon. The outer error of each reply says why the audit can't be written.
#[derive(Debug)]
pub enum Command {
    /// Pause or resume repairs. The inner error is why the order is refused.
    Pause { order: PauseOrder, reply: oneshot::Sender<Result<Result<PauseReceipt, String>, String>> },
    /// Take a fault over. The reply has the take-overs that must reach the other daemons, or `None` if the fault is
    /// unknown.
    Acknowledge { id: String, by: String, reply: oneshot::Sender<Result<Option<Vec<TakeOver>>, String>> },
    /// Reset a fault's count of attempts, and end its take-over. The reply is `None` if the fault is unknown.
    Retry { id: String, by: String, reply: oneshot::Sender<Result<Option<RetryReceipt>, String>> },
    /// Close a request for another attempt that no daemon has answered.
    CloseRequest(Retry),
}

/// What a daemon has done about an order to try again.
#[derive(Debug)]
pub struct RetryReceipt {
    /// The take-overs that the order has ended.
    pub handed_back: Vec<TakeOver>,
    /// Why this daemon still takes no step.
    pub obstacle: Option<String>,
    /// Whether this daemon had given up on the repair. If so, the order needs no other daemon to take effect.
    pub had_given_up: bool,
    /// The request that passes the order on to the daemon that can start the node.
    pub request: Option<Retry>,
}

fn take_overs_in(records: &[Record]) -> Vec<TakeOver> {
    records.iter().filter_map(|record| record.take_over.clone()).collect()
}

impl Driver {
    /// Carries out one command, and sends its reply.
    pub(super) fn execute_command(&mut self, command: Command) {
        let now = self.clock.now();
        match command {
            // Drop a resume whose caller has hung up, because that operator believes that repairs are still paused.
            Command::Pause { order, reply } if !order.on && reply.is_closed() => {}
            Command::Pause { order, reply } => {
                let _ = reply.send(self.pause_or_resume(order, now).map_err(|e| e.to_string()));
            }
            Command::Acknowledge { id, by, reply } => {
                let _ = reply.send(self.take_over(&id, &by, now).map_err(|e| e.to_string()));
            }
            Command::Retry { id, by, reply } => {
                let _ = reply.send(self.retry(&id, &by).map_err(|e| e.to_string()));
            }
            Command::CloseRequest(request) => self.close_unanswered(&request, now),
        }
    }

    /// Writes a pause or a resume to the audit. The inner error is why the order is refused.
    fn pause_or_resume(
        &mut self,
        mut order: PauseOrder,
        now: Timestamp,
    ) -> Result<Result<PauseReceipt, String>, RecoveryError> {
        // The end of a pause is given in the nodes' time, so that all daemons agree on it.
        order.clock_skew = self.observer.clock_skew.agreed.unwrap_or_default();

        let history = self.audit.history();
        let conflict = || order.refusal(history, now).map(|refusal| refusal.to_string());
        if let Some(refusal) = self.unknown_node_refusal(&order).or_else(conflict) {
            return Ok(Err(refusal));
        }

        let receipt = order.receipt(history, now);
        let record = order.record(history, now);
        self.write(record)?;
        Ok(Ok(receipt))
    }

    /// The refusal of an order that names an unknown node. A node that has left the cluster still counts as known while
    /// it is paused, so that its pause can be ended.
    fn unknown_node_refusal(&self, order: &PauseOrder) -> Option<String> {
        let node = order.node.as_ref()?;
        let nodes = self.relay.nodes.borrow();
        let is_paused = self.audit.history().paused_nodes().any(|paused| paused == node);
        if nodes.contains_key(node) || is_paused {
            return None;
        }

        let known = Vec::from_iter(nodes.keys().cloned()).join(", ");
        Some(format!("this daemon knows no node with the id `{node}`; the nodes are {known}"))
    }

    /// Writes an operator's take-over of the fault `id` to the audit. Returns the take-overs that must reach the other
    /// daemons, or `None` if the fault is unknown.
    fn take_over(
        &mut self,
        id: &str,
        by: &str,
        now: Timestamp,
    ) -> Result<Option<Vec<TakeOver>>, RecoveryError> {
        let history = self.audit.history();
        // A confirmed fault is in the audit. An unconfirmed one is only among the last round's plans.
        let confirmed = history.open.get(id).map(|open| (open.kind, open.cause, open.nodes.clone()));
        let unconfirmed = || {
            let published = self.shared.published.read();
            let plan = published.plans.iter().find(|plan| plan.id == id)?;
            Some((plan.kind, plan.cause, plan.nodes.clone()))
        };
        let Some(fault) = confirmed.or_else(unconfirmed) else { return Ok(None) };

        let records = holds::take_over(history, now, id, fault, by);
        self.write_all(&records)?;
        Ok(Some(take_overs_in(&records)))
    }

    /// Closes a request whose answer has not come in time.
    fn close_unanswered(&mut self, request: &Retry, now: Timestamp) {
        // If the audit no longer has this version of the request, an answer or a newer request has replaced it.
        let history = self.audit.history();
        let is_open = history.retries().any(|known| known == *request);
        if is_open {
            let state = RetryState::Refused { why: "it did not answer in time".to_owned() };
            let record = retries::close(history, now, request, state);
            // The error can be ignored: if the audit can't be written, the next round reports that.
            let _ = self.write(record);
        }
    }

    /// Starts the count of attempts again, here and at the daemon that guards the node. None if the fault is unknown.
    fn retry(&mut self, id: &str, by: &str) -> Result<Option<RetryReceipt>, RecoveryError> {
        let now = self.clock.now();
        let history = self.audit.history();
        let Some(records) = holds::retry(history, now, id, by) else { return Ok(None) };

        let plan = self.shared.published.read().plans.iter().find(|plan| plan.id == id).cloned();
        let mut receipt = RetryReceipt {
            handed_back: take_overs_in(&records),
            obstacle: plan.as_ref().and_then(|plan| retries::obstacle(history, plan)),
            had_given_up: plan.as_ref().is_some_and(|plan| plan.can_retry),
            request: None,
        };
        self.write_all(&records)?;

        if let Some(plan) = &plan
            && let [node] = &plan.nodes[..]
            && self.is_guarded_elsewhere(node)
        {
            let request = retries::request(self.audit.history(), now, plan.kind, node, by);
            self.write(retries::record(self.audit.history(), now, request.clone()))?;
            receipt.request = Some(request);
        }
        Ok(Some(receipt))
    }

    /// Whether another running daemon can start the node, and this one can't.
    fn is_guarded_elsewhere(&self, node: &String) -> bool {
        !self.actuators.startable_nodes().contains(node)
            && self.shared.published.read().others.states().values().any(|state| state.guards.contains(node))
    }

    /// Carries out the orders to try again that other daemons have passed on.
    pub(super) fn serve_retries(&mut self) -> Result<(), RecoveryError> {
        let records = {
            let published = self.shared.published.read();
            // Before its first round, a daemon has no plans by which to answer.
            let Some((state, _)) = &published.round_state else { return Ok(()) };
            retries::serve(self.audit.history(), self.clock.now(), &state.guards, &published.plans)
        };
        self.write_all(&records)
    }
}
