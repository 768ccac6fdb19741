//! Gives an order to the loop, and follows it until it has reached the daemons that must act on it.
//!
//! Invariant: an answer names every daemon that has not confirmed the order. An order is refused if it has no effect,
//! or if another order has overwritten it.
//!
//! An order *spreads* through the nodes: this daemon sends its holds (pauses and take-overs) with each check-in, and the
//! nodes *relay* them to the other daemons. Another daemon has *confirmed* the order once its own check-in has them too.
//!
//! A daemon *guards* the nodes that it can start. An *obstacle* is a reason why a daemon takes no step after a retry.

use super::{Api, Refusal, refuse, send};
use crate::decide::holds::overruled_by;
use crate::decide::pauses::{PauseOrder, PauseReceipt};
use crate::decide::retries;
use crate::driver::{Command, RetryReceipt};
use crate::status::{Confirmations, HoldsPart, PublishedStatus};
use api::ErrorCode;
use api::holds::{Holds, TakeOver, TakeOverState};
use api::name::{MAX_REASON_CHARS, one_line};
use api::repair_orders::{Retry, RetryState};
use program::shell_word;
use std::time::{Duration, Instant};
use tokio::sync::oneshot;
use triage::evidence::daemon_orders::OrderAnswer;

/// How long other daemons get to confirm an order. They must check in to fetch it, run a round to adopt it, and check in
/// again before this daemon sees the confirmation.
const SPREAD_LIMIT: Duration = Duration::from_secs(5);
/// For how long a pause that another order has overwritten is given again. The `holdfast` command waits 10 s for the
/// answer.
const REPEAT_LIMIT: Duration = Duration::from_secs(8);
/// How often the nodes' latest answers are checked while an order spreads.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// How far an order has spread to the other daemons.
struct Spread {
    /// Whether some node has stored the order, and so relays it to the other daemons.
    relayed: bool,
    /// Which of the other daemons have confirmed the order.
    daemons: Confirmations,
    /// Whether waiting would change nothing.
    is_final: bool,
}

impl Spread {
    fn from_status(published: &PublishedStatus, part: HoldsPart) -> Spread {
        let relayed = published.relaying(part).next().is_some();
        let mut daemons = published.other_daemons(part);

        // If no node relays the order and no daemon is listed as unreached, list the other members' hosts instead. A
        // daemon that started during an outage knows of no other daemon, though each of those hosts may have one.
        if !relayed && daemons.unreached.is_empty() {
            daemons.unreached.extend(published.unguarded_members().map(|node| format!("the host of {node}")));
        }

        // Confirmations arrive in the list of daemons in a node's answer. If no answer lists any, waiting is useless.
        let can_be_confirmed = published.answers.values().flatten().any(|answer| !answer.daemons.is_empty());
        let is_confirmed_by_all = relayed && daemons.unreached.is_empty();
        let is_final = is_confirmed_by_all || !can_be_confirmed;
        Spread { relayed, daemons, is_final }
    }

    /// Adds to `answer` which daemons have confirmed the order, and which have not.
    fn added_to(self, mut answer: OrderAnswer) -> OrderAnswer {
        // A silent daemon is excused from confirming if other daemons guard all of its nodes.
        let excuse = |name| format!("the daemon on {name} is silent, and no node depends on it");
        answer.notes.get_or_insert_default().extend(self.daemons.excused.iter().map(excuse));

        answer.relayed = Some(self.relayed);
        answer.reached = Some(Vec::from_iter(self.daemons.reached));
        answer.unreached = Some(Vec::from_iter(self.daemons.unreached));
        answer
    }
}

fn conflict(why: impl Into<String>) -> Refusal {
    Box::new(refuse(ErrorCode::InvalidState, why))
}

fn unknown_fault(id: &str) -> Refusal {
    Box::new(refuse(ErrorCode::UnknownFault, format!("no open fault has the id `{id}`")))
}

/// Waits until the other daemons have confirmed the holds, or until `deadline`. Returns `None` as soon as `is_in_force`
/// says that another order has overwritten this one.
async fn wait_for_spread(
    api: &Api,
    part: HoldsPart,
    deadline: Instant,
    is_in_force: impl Fn(&PublishedStatus) -> bool,
) -> Option<Spread> {
    loop {
        let spread = {
            let published = api.shared.published.read();
            if !is_in_force(&published) {
                return None;
            }
            Spread::from_status(&published, part)
        };
        if spread.is_final || Instant::now() >= deadline {
            return Some(spread);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Pauses or resumes repairs on all daemons.
pub(super) async fn pause(api: &Api, order: PauseOrder) -> Result<OrderAnswer, Refusal> {
    let began = Instant::now();
    // The pause of a single node is stored among the take-overs.
    let part = if order.node.is_some() { HoldsPart::TakeOvers } else { HoldsPart::Pause };
    // A short pause may expire while it spreads. It then vanishes from the holds, but has not been overwritten.
    let has_expired = || order.on && order.lasts.is_some_and(|lasts| began.elapsed() >= lasts.unsigned_abs());

    let mut deadline = began + SPREAD_LIMIT;
    loop {
        let receipt = give_pause(api, order.clone()).await?;
        if receipt.is_own_pause_hidden {
            return Err(conflict(
                "repairs stay paused: the nodes run an earlier release, so this daemon knows several operators' pauses \
                 only as one. Resume at the daemon that took the last of them, or resume here again to end them all",
            ));
        }

        let is_in_force =
            |published: &PublishedStatus| receipt.is_in_force(&published.pauses_in_force) || has_expired();
        if let Some(spread) = wait_for_spread(api, part, deadline, is_in_force).await {
            // After a resume, another operator's pause may still be in force.
            let is_paused = order.on || api.shared.published.read().is_paused(order.node.as_deref());
            let mut answer = OrderAnswer::default();
            answer.on = Some(is_paused);
            answer.node.clone_from(&order.node);
            answer.notes = Some(receipt.notes.clone());
            return Ok(spread.added_to(answer));
        }

        // Another order has overwritten this one. A pause is given again, because it only adds to that order. A resume
        // is refused, because repeating it would lift a pause that its operator has not seen.
        deadline = began + REPEAT_LIMIT;
        if !order.on || Instant::now() >= deadline {
            return Err(conflict(
                "an order at another daemon has overwritten this one; see `holdfast repair status`, and repeat it",
            ));
        }
    }
}

/// Gives the order to this daemon's loop, once.
async fn give_pause(api: &Api, order: PauseOrder) -> Result<PauseReceipt, Refusal> {
    let (reply, receiver) = oneshot::channel();
    let receipt = send(api, Command::Pause { order, reply }, receiver).await?;
    receipt.map_err(|why| Box::new(refuse(ErrorCode::Validation, one_line(&why, 2 * MAX_REASON_CHARS))))
}

/// Takes a fault over on all daemons.
pub(super) async fn acknowledge(api: &Api, id: String, by: String) -> Result<OrderAnswer, Refusal> {
    let deadline = Instant::now() + SPREAD_LIMIT;
    let (reply, receiver) = oneshot::channel();
    let written = send(api, Command::Acknowledge { id: id.clone(), by, reply }, receiver).await?;
    let written = written.ok_or_else(|| unknown_fault(&id))?;

    let answer = answer_about(id, "acknowledged");
    // The acceptance of a replaced cluster is not passed on to the other daemons, so there is nothing to wait for.
    if written.is_empty() {
        return Ok(answer);
    }
    Ok(wait_for_take_overs(api, &written, deadline).await?.added_to(answer))
}

fn answer_about(id: String, result: &str) -> OrderAnswer {
    let mut answer = OrderAnswer::default();
    answer.id = Some(id);
    answer.result = Some(result.to_owned());
    answer
}

/// Waits for the `written` take-overs to reach the other daemons. Refuses if another operator's order overrules one.
async fn wait_for_take_overs(api: &Api, written: &[TakeOver], deadline: Instant) -> Result<Spread, Refusal> {
    let overruling_order = |holds: &Holds| written.iter().find_map(|own| overruled_by(holds, own)).cloned();
    let is_in_force = |published: &PublishedStatus| overruling_order(&published.holds).is_none();
    if let Some(spread) = wait_for_spread(api, HoldsPart::TakeOvers, deadline, is_in_force).await {
        return Ok(spread);
    }

    let what = match overruling_order(&api.shared.published.read().holds) {
        Some(TakeOver { state: TakeOverState::Held, by, .. }) => format!("{by} has taken this fault over"),
        Some(TakeOver { by, .. }) => format!("{by} has handed this fault back"),
        None => "another operator has given an order about this fault".to_owned(),
    };
    Err(conflict(format!("{what} at the same moment; see `holdfast repair status`")))
}

/// Ends the take-over of a fault on all daemons, and makes the daemon that can repair the fault try again.
pub(super) async fn retry(api: &Api, id: String, by: String) -> Result<OrderAnswer, Refusal> {
    let deadline = Instant::now() + SPREAD_LIMIT;
    let (reply, receiver) = oneshot::channel();
    let receipt = send(api, Command::Retry { id: id.clone(), by, reply }, receiver).await?;
    let RetryReceipt { handed_back, mut obstacle, had_given_up, request } =
        receipt.ok_or_else(|| unknown_fault(&id))?;
    api.shared.wake.notify_one();

    let mut answer = answer_about(id, "retried");
    if let Some(request) = request {
        // In a separate task, so that the request is closed even if the caller hangs up.
        let asking = tokio::spawn(ask_guarding_daemon(api.clone(), request, deadline));
        let remote_obstacle =
            asking.await.map_err(|e| Box::new(refuse(ErrorCode::Internal, e.to_string())))?;
        // If this daemon had given up, its own new attempt is the answer. Otherwise the guarding daemon's answer counts.
        if !had_given_up {
            obstacle = remote_obstacle;
            answer.relayed = Some(true);
        }
    }

    // If the order has ended no take-over, a new attempt is its only effect. So an obstacle makes it fail.
    if handed_back.is_empty() {
        return match obstacle {
            Some(why) => Err(conflict(format!("nothing is tried: {why}"))),
            None => Ok(answer),
        };
    }

    // The order has ended a take-over, so it succeeds even if an obstacle prevents the next step.
    answer.notes = Some(obstacle.iter().map(|why| format!("nothing is tried for now: {why}")).collect());
    Ok(wait_for_take_overs(api, &handed_back, deadline).await?.added_to(answer))
}

/// Waits for the answer of the daemon that guards the node. Returns why that daemon does not try again.
async fn ask_guarding_daemon(api: Api, request: Retry, deadline: Instant) -> Option<String> {
    let node = request.node.clone();
    while Instant::now() < deadline {
        let answer = retries::state_of(&api.shared.published.read().retries, &request).cloned();
        match answer {
            Some(RetryState::Trying) => return None,
            Some(RetryState::Refused { why }) => {
                return Some(format!("the daemon on the host of {node} says: {why}"));
            }
            Some(RetryState::Asked { .. }) | None => tokio::time::sleep(POLL_INTERVAL).await,
        }
    }

    // This fails only while the daemon ends.
    let _ = api.commands.send(Command::CloseRequest(request)).await;
    Some(format!(
        "the daemon that can repair {node} has not confirmed the order; it may be cut off, or of an earlier release. On the host of {node}, run `holdfast repair retry {}` with that daemon's address in --recovery",
        shell_word(&node)
    ))
}
