//! The sender's side of an [`Order`]: a change takes effect once, and not after the sender has given up.
//!
//! The sender first asks for a [`Ticket`], which is a reading of the clock of the receiver (the ticket's *issuer*). From
//! the ticket, it computes when the order expires on that clock.
//!
//! [`Client`](crate::Client) does this by itself. A program that addresses one node or daemon uses [`send`].

use api::order::{Change, HEADER, Order, Ticket};
use reqwest::header::AUTHORIZATION;
use reqwest::{RequestBuilder, Response, StatusCode};
use std::hash::{BuildHasher, RandomState};
use std::time::{Duration, Instant};

/// How long a small request on a fast link stays valid. This bounds how late it can begin if its sender is killed.
const LIFETIME: Duration = Duration::from_secs(5);
/// The slowest upload for which a request's lifetime leaves room.
const SLOWEST_BYTES_PER_MS: u64 = 10;

/// The answer to a request for a ticket.
#[derive(Debug, Clone, Copy)]
pub(crate) struct HeldTicket {
    /// `None` if the server's version does not support orders.
    pub ticket: Option<Ticket>,
    /// When the answer arrived.
    received: Instant,
    /// How long the answer took to arrive.
    round_trip: Duration,
}

impl HeldTicket {
    /// Records an answer that has just arrived, to a request that was sent at `asked`.
    pub fn new(ticket: Option<Ticket>, asked: Instant) -> HeldTicket {
        HeldTicket { ticket, received: Instant::now(), round_trip: asked.elapsed() }
    }

    /// True if the ticket is so recent that the issuer's clock and ours can't have drifted apart.
    pub fn is_fresh(&self) -> bool {
        self.received.elapsed() < LIFETIME
    }

    /// How long a request with a body of this size stays valid.
    pub fn lifetime(&self, body_bytes: usize) -> Duration {
        LIFETIME + 2 * self.round_trip + Duration::from_millis(body_bytes as u64 / SLOWEST_BYTES_PER_MS)
    }

    /// Makes an order, translating `sent` and `expires` to the issuer's clock. The issuer read its clock before the
    /// ticket arrived, so the order expires no later on the issuer's clock than on ours.
    pub fn order(&self, key: Option<u64>, sent: Instant, expires: Instant) -> Option<Order> {
        let Ticket { issuer, term, clock_ms, .. } = self.ticket?;
        let on_issuers_clock = |at: Instant| match at.checked_duration_since(self.received) {
            Some(later) => clock_ms.saturating_add(later.as_millis() as u64),
            // The `+ 1` makes an earlier time round down too.
            None => clock_ms.saturating_sub((self.received - at).as_millis() as u64 + 1),
        };
        let sent_ms = on_issuers_clock(sent);
        let expires_ms = on_issuers_clock(expires);
        Some(Order { issuer, term, sent_ms, expires_ms, key, after_index: None })
    }
}

/// Returns a random key for a new order.
pub(crate) fn fresh_key() -> u64 {
    RandomState::new().hash_one(std::process::id())
}

/// Sends a request to the address in its URL, without failover, and waits for at most `limit`. A request that changes
/// something is sent as an order.
pub async fn send(request: RequestBuilder, limit: Duration) -> reqwest::Result<Response> {
    let (http, request) = request.build_split();
    let request = request?;
    let began = Instant::now();
    let again = request.try_clone();
    let answer = send_once(&http, request, limit).await?;
    match again {
        // Send the request once more, with a new ticket. Status 408 means that the order has expired or the leader has
        // changed, and that nothing was done.
        Some(again) if answer.status() == StatusCode::REQUEST_TIMEOUT => {
            send_once(&http, again, limit.saturating_sub(began.elapsed())).await
        }
        _ => Ok(answer),
    }
}

/// Sends the request once. If the request is a change, first fetches a ticket and adds an order.
async fn send_once(
    http: &reqwest::Client,
    request: reqwest::Request,
    limit: Duration,
) -> reqwest::Result<Response> {
    let asked = Instant::now();
    let path = request.url().path();
    // A proxy may serve the API below a prefix.
    let (prefix, path) = path.split_at(path.find("/api/").unwrap_or(0));

    let mut order = None;
    if let Some(change) = Change::of(request.method().as_str(), path) {
        let mut url = request.url().clone();
        url.set_path(&format!("{prefix}{}", change.ticket_path()));
        url.set_query(None);
        let logins = request.headers().get_all(AUTHORIZATION).iter();
        let question = logins.fold(http.get(url), |question, login| question.header(AUTHORIZATION, login));
        let answer = question.timeout(limit).send().await?;

        // Without a ticket, the change is sent without an order, as an old server needs. But a server error may be
        // temporary, so it yields the all-zero ticket, which is valid nowhere. The server then refuses the change
        // instead of applying it unprotected.
        let fallback_ticket = answer.status().is_server_error().then(Ticket::default);
        let ticket = match crate::body::json(answer).await {
            Err(crate::body::BodyError::Broken(error)) => return Err(error),
            read => read.ok().or(fallback_ticket),
        };

        let held = HeldTicket::new(ticket, asked);
        let now = Instant::now();
        let lifetime = held.lifetime(0).min(limit.saturating_sub(asked.elapsed()));
        order = held.order(Some(fresh_key()), now, now + lifetime);
    }

    let mut request = RequestBuilder::from_parts(http.clone(), request);
    if let Some(order) = order {
        request = request.header(HEADER, order.to_string());
    }
    request.timeout(limit.saturating_sub(asked.elapsed())).send().await
}
