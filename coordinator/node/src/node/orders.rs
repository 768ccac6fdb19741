//! Binds the commands of a request to its [`Order`], so that no handler has to.
//!
//! A client may send the same order several times, and each sending is a *copy* of the order. Each command that the
//! request proposes is a *step*. An applied step leaves a *receipt* under its key, so that a later copy can return
//! the first reply instead of proposing the command again.
//!
//! Invariant: a copy enters the log only in its ticket's term. A leader that has applied an entry of its own term has
//! therefore applied every copy from an earlier term that will ever be committed, so no receipt for such a copy can
//! appear later.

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
    /// Set if an earlier copy may have taken effect. Only the entries after this index can contain that copy.
    after_index: Option<u64>,
}

/// Runs `work` so that whatever it proposes is subject to the order.
pub async fn carry_out<T>(order: Order, expires: Instant, work: impl Future<Output = T>) -> T {
    CURRENT.scope(RunningOrder { order, expires, proposed: RefCell::default() }, work).await
}

/// The step for the next command, which is called `name`. Returns `None` unless the current tokio task carries out an
/// order that has a key.
///
/// The step's key is a hash of the order's key, the command's name, and the number of earlier commands with that
/// name. So every copy of the order derives the same keys.
pub(super) fn next_step(name: &'static str) -> Option<Step> {
    let step = |RunningOrder { order, expires, proposed }: &RunningOrder| {
        let mut proposed = proposed.borrow_mut();
        let earlier_with_name = proposed.iter().filter(|earlier| **earlier == name).count();
        let key = xxh3_64_with_seed(format!("{name} {earlier_with_name}").as_bytes(), order.key?);
        // Only the first step can expire. An order that has begun is carried out to its end.
        let expires = proposed.is_empty().then_some(*expires);
        proposed.push(name);
        Some(Step {
            conditions: OrderConditions { key, term: order.term, expires },
            after_index: order.after_index,
        })
    };
    CURRENT.try_with(step).ok().flatten()
}

/// The conditions for a membership change, if the current tokio task carries out an order. Such a change leaves no
/// receipt, because the membership itself shows whether the change was made.
pub(super) fn for_members() -> Option<OrderConditions> {
    CURRENT
        .try_with(|running| OrderConditions {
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
