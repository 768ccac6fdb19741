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

/// How long a small request on a fast link stays valid. If the sender is killed, the receiver can still begin to carry
/// out the request, but only within this time.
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

    /// Makes an order, translating `sent` and `expires` to the issuer's clock. Returns `None` if there is no ticket.
    ///
    /// The translation assumes that the issuer read its clock at the moment when the ticket arrived here. In fact it
    /// read the clock a little earlier, so its clock is ahead of what we assume. The order therefore expires at the
    /// issuer a little before `expires`, and never after it.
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
    let retry = request.try_clone();
    let response = send_once(&http, request, limit).await?;

    // Status 408 means that the order has expired or the leader has changed, and that nothing was done. So it is safe
    // to send the request once more, with a new ticket.
    if response.status() == StatusCode::REQUEST_TIMEOUT
        && let Some(retry) = retry
    {
        return send_once(&http, retry, limit.saturating_sub(began.elapsed())).await;
    }
    Ok(response)
}

/// Sends the request once. If the request is a change, first fetches a ticket and adds an order.
async fn send_once(
    http: &reqwest::Client,
    request: reqwest::Request,
    limit: Duration,
) -> reqwest::Result<Response> {
    let began = Instant::now();
    let time_left = || limit.saturating_sub(began.elapsed());

    let mut order = None;
    if let Some(ticket_request) = ticket_request_for(http, &request) {
        let ticket = fetch_ticket(ticket_request.timeout(limit)).await?;
        let held = HeldTicket::new(ticket, began);

        let now = Instant::now();
        // The lifetime includes no extra time for uploading the body.
        let body_bytes = 0;
        let lifetime = held.lifetime(body_bytes).min(time_left());
        order = held.order(Some(fresh_key()), now, now + lifetime);
    }

    let mut request = RequestBuilder::from_parts(http.clone(), request);
    if let Some(order) = order {
        request = request.header(HEADER, order.to_string().into_bytes());
    }
    request.timeout(time_left()).send().await
}

/// Builds the GET that fetches a ticket for `request`, from the same server and with the same credentials. Returns
/// `None` if `request` needs no order.
fn ticket_request_for(http: &reqwest::Client, request: &reqwest::Request) -> Option<RequestBuilder> {
    // A proxy may serve the API below a prefix, as in `/holdfast/api/tasks`.
    let path = request.url().path();
    let (prefix, api_path) = path.split_at(path.find("/api/").unwrap_or(0));
    let change = Change::of(request.method().as_str(), api_path)?;

    let mut url = request.url().clone();
    url.set_path(&format!("{prefix}{}", change.ticket_path()));
    url.set_query(None);

    let mut ticket_request = http.get(url);
    for credentials in request.headers().get_all(AUTHORIZATION) {
        ticket_request = ticket_request.header(AUTHORIZATION, credentials);
    }
    Some(ticket_request)
}

/// Sends the request for a ticket. Returns `None` if the change has to be sent without an order.
async fn fetch_ticket(ticket_request: RequestBuilder) -> reqwest::Result<Option<Ticket>> {
    let response = ticket_request.send().await?;
    let is_server_error = response.status().is_server_error();
    match crate::body::json::<Ticket>(response).await {
        Ok(ticket) => Ok(Some(ticket)),
        Err(crate::body::BodyError::Broken(error)) => Err(error),
        // A server error may be temporary, so the server may well support orders. Use the all-zero ticket, which is
        // valid nowhere. The server then refuses the change, instead of applying it without the protection of an order.
        Err(_) if is_server_error => Ok(Some(Ticket::default())),
        // The server has given no ticket, as an old version does that does not support orders.
        Err(_) => Ok(None),
    }
}
