//! Binds the commands of a request to its [`Order`], so that no handler has to.
//!
//! A client may send the same order several times, and each sending is a *copy* of the order. Each command that the
//! request proposes is a *step*. An applied step leaves a *receipt* under its key, so that a later copy can return
//! the first reply instead of proposing the command again.
//!
//! Invariant: a copy enters the log only in the term that it names, which the client took from a leader's ticket.
//!
//! That is why a missing receipt can be trusted. An earlier copy names the current term or an earlier one. Once the
//! leader has applied an entry of its own term, it has applied every entry of the earlier terms that will ever be
//! committed. So if a copy from an earlier term has left no receipt by then, it will never take effect.

use super::Node;
use super::requests::PROPOSAL_LIMIT;
use super::service::serves_repair;
use crate::error::NodeError;
use crate::raft::inbox::{AppliedCommand, OrderConditions};
use api::cluster::Role;
use api::order::Order;
use coordinator_core::command::Command;
use coordinator_core::receipts::Receipt;
use std::cell::RefCell;
use std::time::Instant;
use xxhash_rust::xxh3::xxh3_64_with_seed;

tokio::task_local! {
    static CURRENT: RunningOrder;
}

/// The order that the current tokio task carries out.
struct RunningOrder {
    order: Order,
    expires: Instant,
    /// The names of the commands that the request has proposed so far.
    proposed: RefCell<Vec<&'static str>>,
}

/// One command of an order.
pub(super) struct Step {
    /// The step's key, and the term and the deadline within which its command may enter the log.
    pub conditions: OrderConditions,
    /// Set if an earlier copy of the order may have taken effect. Such a copy can only be in the entries after this
    /// index. `None` if no earlier copy can have taken effect, so that there is no receipt to look for.
    after_index: Option<u64>,
}

impl RunningOrder {
    /// Notes that the request proposes a command called `name`, and returns that command's step. Returns `None` if the
    /// order has no key.
    ///
    /// The step's key is a hash of the order's key, the command's name, and the number of earlier commands with that
    /// name. So every copy of the order derives the same keys.
    fn add_step(&self, name: &'static str) -> Option<Step> {
        let order_key = self.order.key?;
        let mut proposed = self.proposed.borrow_mut();
        let earlier_with_name = proposed.iter().filter(|earlier| **earlier == name).count();
        let key = xxh3_64_with_seed(format!("{name} {earlier_with_name}").as_bytes(), order_key);

        // Only the first step can expire. An order that has begun is carried out to its end.
        let is_first_step = proposed.is_empty();
        let expires = is_first_step.then_some(self.expires);
        proposed.push(name);

        Some(Step {
            conditions: OrderConditions { key, term: self.order.term, expires },
            after_index: self.order.after_index,
        })
    }
}

/// Runs `work` so that whatever it proposes is subject to the order.
pub async fn carry_out<T>(order: Order, expires: Instant, work: impl Future<Output = T>) -> T {
    CURRENT.scope(RunningOrder { order, expires, proposed: RefCell::default() }, work).await
}

/// Adds a step for the command called `name` to the order that the current tokio task carries out. Returns `None` if
/// the task carries out no order, or the order has no key.
pub(super) fn next_step(name: &'static str) -> Option<Step> {
    CURRENT.try_with(|running| running.add_step(name)).ok().flatten()
}

/// The conditions for a membership change, if the current tokio task carries out an order. Such a change leaves no
/// receipt, because the membership itself shows whether the change was made.
pub(super) fn for_members() -> Option<OrderConditions> {
    CURRENT
        .try_with(|running| OrderConditions {
            // The key is unused, because there is no receipt.
            key: 0,
            term: running.order.term,
            expires: Some(running.expires),
        })
        .ok()
}

impl Node {
    /// The outcome of this step if an earlier copy of the order has already applied it, under this or an earlier
    /// leader.
    pub(super) async fn applied_before(
        &self,
        step: &Step,
        command: &Command,
    ) -> Result<Option<AppliedCommand>, NodeError> {
        let Some(after_index) = step.after_index else { return Ok(None) };
        let find_receipt = async {
            // The receipts are complete only once this leader is ready, which means that it has applied an entry of
            // its own term.
            let mut views = self.watch();
            let settled = views.wait_for(|view| view.leader_ready || view.role != Role::Leader);
            let leads_in_same_term = settled
                .await
                .is_ok_and(|view| view.role == Role::Leader && view.term == step.conditions.term);
            if !leads_in_same_term {
                return Err(NodeError::NotLeader);
            }
            let receipt = self.shared.settings.receipts.lock().find(step.conditions.key, after_index);
            match receipt {
                Receipt::NotDone => Ok(None),
                Receipt::Unknown => Err(NodeError::UnknownOutcome),
                Receipt::Done(index, reply) => {
                    // The earlier copy may be committed, but not yet be in a majority of intact logs. So wait as
                    // `propose` does.
                    if !serves_repair(command) {
                        self.shared.settings.durability.confirm(index).await?;
                    }
                    Ok(Some(AppliedCommand { index, reply }))
                }
            }
        };
        tokio::time::timeout(PROPOSAL_LIMIT, find_receipt).await.unwrap_or(Err(NodeError::UnknownOutcome))
    }
}
