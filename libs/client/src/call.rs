//! One call of the client. It tries one *candidate* (an address at which a node may answer) after another, until there
//! is an answer or the deadline passes.
//!
//! A *change* is a request that must take effect once and never late. It carries an *order*, which is a header with an
//! expiry time and a *key* (see [`api::order`]). Each attempt sends one *copy* of the request. All copies have the same
//! key, by which the receiver recognizes a repetition. (A submission needs no key, because its ids are unique.)
//!
//! To set the expiry time, an attempt first gets a *ticket*, which is a reading of the receiver's clock. Asking for a
//! ticket changes nothing, so a frozen node, a broken proxy or a lost quorum is usually found before any change has
//! left this process.
//!
//! The call asks two questions about each failure:
//!
//! - May this copy have taken effect ([`may_have_happened`])? If so, the copy is *in doubt*. Otherwise, whatever the
//!   candidate has answered is a *refusal*, be it a node's error or a proxy's page.
//! - What could another attempt bring ([`Prospect`])?
//!
//! Invariant: after a copy that may have taken effect, no error says that nothing was done, and a request with
//! [`Repeat::Never`] is not sent again.

use crate::candidates::Candidate;
use crate::exchange::{Failed, Request};
use crate::order::{HeldTicket, fresh_key};
use crate::{Client, ClientError, Contact, FailuresByAddress, Repeat, lock};
use api::ErrorCode;
use api::order::{Change, Order, Ticket};
use reqwest::Method;
use serde::de::DeserializeOwned;
use std::time::{Duration, Instant};

/// The first pause between two attempts. Each further pause is twice as long.
const FIRST_PAUSE: Duration = Duration::from_millis(20);
/// The longest pause between two attempts.
const LONGEST_PAUSE: Duration = Duration::from_millis(250);
/// How long a candidate may take to issue a ticket at first. A follower waits up to 1.5 s for a leader.
const TICKET_LIMIT: Duration = Duration::from_secs(2);

/// What another attempt could bring.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Prospect {
    /// Another attempt is useless, because the failure is the cluster's answer.
    Final,
    /// This candidate will not change its answer, but another one may serve.
    Elsewhere,
    /// This candidate may serve in a moment.
    Later,
    /// No node was reached through this candidate, so nothing is known about another attempt.
    Unreached,
}

/// A copy of a change that has left this process.
#[derive(Clone, Copy)]
struct SentCopy {
    sent_at: Instant,
    /// When the receiver starts to refuse the copy as too late.
    expires_at: Instant,
    /// The ticket from which the expiry time was set. `None` if the copy was sent without a ticket.
    ticket: Option<Ticket>,
}

/// What a call knows about its copies that may have taken effect.
struct Doubt {
    /// The first copy in doubt.
    first_copy: SentCopy,
    /// When the latest copy in doubt expires.
    last_expires_at: Instant,
    /// The error that tells the caller that the outcome is unknown.
    error: ClientError,
}

/// One call, with what its attempts have found out so far.
pub(crate) struct Call<'a> {
    client: &'a Client,
    request: Request<'a>,
    repeat: Repeat,
    /// The kind of change that the request makes. `None` if the request needs no ticket.
    change: Option<Change>,
    /// The key that all copies carry. `None` for a submission, and for a request that needs no ticket.
    key: Option<u64>,
    began: Instant,
    /// The copy that the current attempt has sent. `None` until it is sent, and always for a GET.
    current_copy: Option<SentCopy>,
    /// Set once a copy may have taken effect.
    doubt: Option<Doubt>,
    /// The log index in the ticket of the first copy that may have reached a leader. Later copies send it as
    /// `after_index`, which tells the leader how far back to look for an earlier copy.
    first_index: Option<u64>,
    /// The name of each candidate that was tried, with the prospect after its last failure.
    prospects: Vec<(String, Prospect)>,
    /// The refusal that best explains why the call failed.
    refusal: Option<ClientError>,
    /// Why each candidate failed, for the error that says that the cluster is unreachable.
    failures: FailuresByAddress,
}

impl<'a> Call<'a> {
    pub fn new(client: &'a Client, request: Request<'a>, repeat: Repeat) -> Self {
        let change = Change::of(request.method.as_str(), request.path);
        let needs_key = change.is_some_and(|change| change != Change::Submission);
        Call {
            client,
            request,
            repeat,
            change,
            key: needs_key.then(fresh_key),
            began: Instant::now(),
            current_copy: None,
            doubt: None,
            first_index: None,
            prospects: Vec::new(),
            refusal: None,
            failures: FailuresByAddress::default(),
        }
    }

    /// Makes attempts until one succeeds, the cluster refuses for good, or the call has to give up.
    pub async fn run<T: DeserializeOwned>(mut self) -> Result<T, ClientError> {
        let shared = &self.client.shared;
        let mut pause = FIRST_PAUSE;
        let mut has_renewed_ticket = false;
        loop {
            let to = shared.candidates.next(self.began, self.request.suits_any_member());
            let failed = match self.attempt(&to).await {
                Ok(answer) => {
                    shared.suspects.record_answer();
                    shared.candidates.served(&to);
                    *lock(&shared.contact) = Contact::answered_now();
                    return Ok(answer);
                }
                Err(failed) => failed,
            };

            // The first time that the request expires, retry at once with a new ticket, if time remains. The usual
            // cause is a ticket from an earlier leader, so this does not count as a failure of the candidate.
            if has_expired(&failed) && self.time_left() > pause && !has_renewed_ticket {
                has_renewed_ticket = true;
                *lock(&shared.ticket) = None;
                continue;
            }

            let prospect = self.judge_failure(&to, &failed);
            if prospect == Prospect::Final {
                *lock(&shared.contact) = Contact::answered_now();
                return Err(self.final_error(error_of(&to, failed)));
            }
            lock(&shared.contact).is_unreachable = prospect == Prospect::Unreached;
            self.update_shared_state(&to, &failed, prospect);
            self.record_failure(&to, failed, prospect);
            self.client.resolve(&to.address).await;

            let must_not_repeat = self.doubt.is_some() && self.repeat == Repeat::Never;
            if must_not_repeat || self.is_hopeless() || self.time_left() <= pause {
                return Err(self.give_up().await);
            }
            tokio::time::sleep(pause).await;
            pause = (pause * 2).min(LONGEST_PAUSE);
        }
    }

    /// The time until the call's deadline.
    fn time_left(&self) -> Duration {
        self.client.deadline.saturating_sub(self.began.elapsed())
    }

    /// Gets a ticket if the request needs one, sends one copy to the candidate, and reads the answer.
    async fn attempt<T: DeserializeOwned>(&mut self, to: &Candidate) -> Result<T, Failed> {
        self.current_copy = None;
        let held = match self.change {
            Some(change) => Box::pin(self.get_ticket(to, change)).await?,
            // This request needs no ticket. An empty `HeldTicket` makes no order below.
            None => HeldTicket::new(None, self.began),
        };

        let now = Instant::now();
        let lifetime = held.lifetime(self.request.body.map_or(0, <[u8]>::len)).min(self.time_left());
        let copy = SentCopy { sent_at: now, expires_at: now + lifetime, ticket: held.ticket };
        self.current_copy = (self.request.method != Method::GET).then_some(copy);

        // A receiver remembers only recent keys, and refuses an order that is so old that it may have forgotten the key.
        // So the order must show the age of the first copy in doubt, and not that of this copy.
        let first_sent_at = self.doubt.as_ref().map_or(now, |doubt| doubt.first_copy.sent_at);
        let after_index = self.first_index;
        let order = held.order(self.key, first_sent_at, copy.expires_at);
        let request = Request { order: order.map(|order| Order { after_index, ..order }), ..self.request };

        // A request that can't be sent again gains nothing by leaving a slow node, so it waits until the deadline.
        if self.repeat == Repeat::Never {
            return self.client.exchange(to, request, self.time_left()).await;
        }

        // Once a copy has expired, the leader has either begun to carry it out or will refuse it. The next copy has the
        // same key, so the leader's answer to it tells which. So an order with a key stops waiting for the leader when
        // it expires. Any other request waits until the call's deadline.
        let is_keyed_order_to_leader = order.is_some() && self.change == Some(Change::Cluster);
        let limit = if is_keyed_order_to_leader { lifetime } else { self.time_left() };
        self.client.exchange_unless_replaced(to, request, limit).await
    }

    /// Returns a ticket for the change, from the client's cache or from the candidate.
    async fn get_ticket(&self, to: &Candidate, change: Change) -> Result<HeldTicket, Failed> {
        // A ticket for a change to one process is never cached, because only that process accepts it.
        let uses_cache = change != Change::Process;
        if uses_cache && let Some(held) = self.cached_ticket(to) {
            return Ok(held);
        }

        // A candidate that has already failed in this call may just be slow, so it gets more time with each attempt.
        let has_failed_before = self.last_prospect_of(to).is_some();
        let limit = if has_failed_before { TICKET_LIMIT + self.began.elapsed() } else { TICKET_LIMIT };
        let question = Request::new(&Method::GET, change.ticket_path());
        let asked_at = Instant::now();
        let untraced = Client { traceparent: None, ..self.client.clone() };
        let answer = untraced.exchange_unless_replaced(to, question, limit.min(self.time_left())).await;
        let ticket = match answer {
            Ok(ticket) => Some(ticket),
            Err(failed) if lacks_ticket_route(&failed) => None,
            // Send a submission even though the ticket was refused, so that the node's metrics count the refusal. The
            // default ticket is invalid, so the submission can't take effect.
            Err(Failed::Problem { .. }) if change == Change::Submission => Some(Ticket::default()),
            Err(failed) => return Err(failed),
        };

        // Only a ticket from the leader has a term.
        if let Some(Ticket { term: term @ 1.., .. }) = ticket {
            self.client.shared.candidates.saw_term(term);
        }

        let held = HeldTicket::new(ticket, asked_at);
        if uses_cache {
            *lock(&self.client.shared.ticket) = Some((held, to.address.clone()));
        }
        Ok(held)
    }

    /// Returns the cached answer to the last request for a ticket, if it is fresh and applies to the candidate.
    fn cached_ticket(&self, to: &Candidate) -> Option<HeldTicket> {
        let cache = lock(&self.client.shared.ticket);
        let (held, asked_address) = cache.as_ref()?;

        // A ticket comes from the leader, so it is valid through every address. But if one address has given no ticket,
        // another address may still give one.
        let applies = held.ticket.is_some() || *asked_address == to.address;
        (held.is_fresh() && applies).then_some(*held)
    }

    /// Decides what another attempt could bring after this failure of the candidate `to`.
    fn judge_failure(&self, to: &Candidate, failed: &Failed) -> Prospect {
        use ErrorCode::*;
        match failed {
            Failed::Unconnected(_) | Failed::Broken { .. } => Prospect::Unreached,
            // Seen from this host, a member's address may lead to another service, whose answer says nothing about the
            // node.
            Failed::Foreign { .. } if to.member_of.is_some() => Prospect::Unreached,
            Failed::Foreign { status, .. } if matches!(status.as_u16(), 408 | 429 | 502..=504) => {
                Prospect::Later
            }
            Failed::Foreign { .. } => Prospect::Elsewhere,
            // After an unreadable answer, try another candidate only if no change was sent.
            Failed::Unexpected(_) if self.current_copy.is_none() => Prospect::Elsewhere,
            Failed::Unexpected(_) => Prospect::Final,
            Failed::Problem { lacks_quorum: true, .. } if !self.client.waits_for_quorum => {
                Prospect::Elsewhere
            }
            Failed::Problem { problem, .. } => match problem.code {
                NoLeader | Unavailable | Overloaded | UnknownOutcome | RequestTimeout => Prospect::Later,
                // Try another candidate: this one alone may have a wrong secret, or may be another Holdfast program. On
                // the authentication routes, these errors are final.
                Unauthorized | UnknownEndpoint if !self.request.path.starts_with("/api/auth/") => {
                    Prospect::Elsewhere
                }
                Internal if self.current_copy.is_none() => Prospect::Elsewhere,
                _ => Prospect::Final,
            },
        }
    }

    /// Updates the cached ticket and the choice of candidates, which all calls of this client share, after a failure.
    fn update_shared_state(&self, from: &Candidate, failed: &Failed, prospect: Prospect) {
        let shared = &self.client.shared;
        let temporary_refusal = match failed {
            Failed::Problem { problem, .. } if prospect == Prospect::Later => Some(problem),
            _ => None,
        };
        // After any failure other than a node's temporary refusal, the candidate is unusable.
        let is_unusable = temporary_refusal.is_none();

        // The leader may have changed, so the next attempt normally gets a new ticket. The cached ticket stays only if
        // a request without a key, such as a submission, got a temporary refusal for a reason other than its expiry.
        if has_expired(failed) || is_unusable || self.key.is_some() {
            *lock(&shared.ticket) = None;
        }

        // A call that reaches its deadline may have spent the time on an election, and have left too little for the winner.
        let caused_since = if self.time_left().is_zero() { self.began } else { Instant::now() };
        shared.candidates.failed(from, caused_since, is_unusable);
        if let Some(leader) = temporary_refusal.and_then(|problem| problem.leader.as_deref()) {
            shared.candidates.prefer(Candidate::at(leader));
        }
    }

    /// Records a failed attempt, so that the call's final error can explain it.
    fn record_failure(&mut self, to: &Candidate, failed: Failed, prospect: Prospect) {
        let name = to.name();
        self.failures.note(
            &name,
            reason(&failed),
            matches!(failed, Failed::Broken { out_of_time: true, .. }),
        );
        self.prospects.retain(|(known, _)| *known != name);
        self.prospects.push((name.clone(), prospect));

        self.record_first_index(&failed);
        if let Some(copy) = self.current_copy
            && may_have_happened(&failed)
        {
            self.record_doubt(copy, name, failed);
        } else if self.is_best_refusal(&failed, prospect) {
            self.refusal = Some(error_of(to, failed));
        }
    }

    /// Sets `first_index` if the current copy is the first with a valid ticket that may have reached a leader.
    ///
    /// A refused copy counts too, because a request with several steps may be refused after some of them.
    fn record_first_index(&mut self, failed: &Failed) {
        if self.first_index.is_some() || matches!(failed, Failed::Unconnected(_)) {
            return;
        }
        if let Some(ticket) = self.current_copy.and_then(|copy| copy.ticket)
            && ticket != Ticket::default()
        {
            self.first_index = Some(ticket.index);
        }
    }

    /// Records that `copy`, which was sent to `address`, may have taken effect.
    fn record_doubt(&mut self, copy: SentCopy, address: String, failed: Failed) {
        let error = match failed {
            Failed::Problem { problem, .. } => ClientError::Problem(problem),
            other => ClientError::UnknownOutcome { address, why: reason(&other).to_owned() },
        };
        let first_copy = self.doubt.take().map_or(copy, |doubt| doubt.first_copy);
        self.doubt = Some(Doubt { first_copy, last_expires_at: copy.expires_at, error });
    }

    /// Whether this failure would explain a failed call better than the refusal that is kept so far.
    fn is_best_refusal(&self, failed: &Failed, prospect: Prospect) -> bool {
        match failed {
            // A node's newest error is the best, except for these codes, which name no cause.
            Failed::Problem { problem, .. } => !matches!(
                problem.code,
                ErrorCode::Unavailable | ErrorCode::UnknownOutcome | ErrorCode::RequestTimeout
            ),
            // Any other answer, such as a proxy's page, is only better than nothing.
            _ => prospect != Prospect::Unreached && self.refusal.is_none(),
        }
    }

    /// The prospect after the candidate's last failure. `None` if it has not failed in this call.
    fn last_prospect_of(&self, candidate: &Candidate) -> Option<Prospect> {
        let name = candidate.name();
        self.prospects.iter().find(|(known, _)| *known == name).map(|(_, prospect)| *prospect)
    }

    /// Whether more attempts are useless: every candidate was tried, at least one refused permanently, and none may
    /// serve later.
    fn is_hopeless(&self) -> bool {
        let [mut to_try, records, members] = self.client.shared.candidates.lists();
        to_try.extend(records);
        // After a refusal for lack of a quorum, the members must be tried too: the refusing node may be the only one
        // that is isolated.
        let lacks_quorum = self.refusal.as_ref().and_then(ClientError::code) == Some(ErrorCode::NoLeader);
        if lacks_quorum {
            to_try.extend(members);
        }

        let any_has = |wanted| self.prospects.iter().any(|(_, prospect)| *prospect == wanted);
        any_has(Prospect::Elsewhere)
            && !any_has(Prospect::Later)
            && to_try.iter().all(|candidate| self.last_prospect_of(candidate).is_some())
    }

    /// Chooses the error to return when the cluster's final answer is `error`.
    fn final_error(self, error: ClientError) -> ClientError {
        let Some(doubt) = self.doubt else { return error };

        // An earlier copy may have taken effect, and without a key the receiver does not look for that copy.
        // For example, a submission is accepted but its answer is lost, and the second copy is refused because
        // maintenance has begun. That refusal would claim that nothing was done, so the outcome is reported as unknown.
        let claims_no_effect = error.code().is_some_and(ErrorCode::retryable);
        if self.key.is_none() && claims_no_effect { doubt.error } else { error }
    }

    /// Chooses the error to return when no more attempts are made: an unknown outcome if a copy may have taken effect,
    /// otherwise the best refusal, otherwise that the cluster is unreachable.
    async fn give_up(self) -> ClientError {
        let Some(doubt) = self.doubt else {
            return self.refusal.unwrap_or_else(|| self.client.unreachable(&self.failures, self.began));
        };
        if self.key.is_some() && doubt.first_copy.ticket.is_some() {
            // Wait until the last copy in doubt has expired, so that it can't take effect after the caller's next
            // change.
            tokio::time::sleep_until(doubt.last_expires_at.into()).await;
        }
        doubt.error
    }
}

/// Whether a change that failed in this way may have taken effect, or still may.
fn may_have_happened(failed: &Failed) -> bool {
    match failed {
        Failed::Unconnected(_) => false,
        Failed::Broken { .. } | Failed::Unexpected(_) => true,
        Failed::Problem { problem, .. } => problem.code == ErrorCode::UnknownOutcome,
        Failed::Foreign { status, .. } => !status.is_client_error(),
    }
}

/// Whether a failed request for a ticket shows that the candidate issues no tickets. An earlier release lacks the route,
/// and a proxy may block it. The change is then sent without an order.
fn lacks_ticket_route(failed: &Failed) -> bool {
    match failed {
        Failed::Problem { problem, .. } => problem.code == ErrorCode::UnknownEndpoint,
        Failed::Foreign { status, .. } => matches!(status.as_u16(), 403..=405),
        Failed::Unexpected(_) => true,
        Failed::Unconnected(_) | Failed::Broken { .. } => false,
    }
}

/// Whether a node refused the copy as too late, so that the copy did nothing.
fn has_expired(failed: &Failed) -> bool {
    matches!(failed, Failed::Problem { problem, .. } if problem.code == ErrorCode::RequestTimeout)
}

/// Describes the failure, for an error message.
fn reason(failed: &Failed) -> &str {
    match failed {
        Failed::Problem { problem, .. } => &problem.detail,
        Failed::Unconnected(why)
        | Failed::Unexpected(why)
        | Failed::Broken { why, .. }
        | Failed::Foreign { why, .. } => why,
    }
}

/// The error for a failure in which the candidate did answer.
fn error_of(from: &Candidate, failed: Failed) -> ClientError {
    match failed {
        Failed::Problem { problem, .. } => ClientError::Problem(problem),
        other => ClientError::Malformed { address: from.name(), why: reason(&other).to_owned() },
    }
}

#[cfg(test)]
mod tests;
