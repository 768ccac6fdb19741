//! `GET /api/events`: what happens in the cluster, as it happens.
//!
//! Every node reports the events that it sees itself, without forwarding or waiting for consensus. It keeps only its
//! latest events, and a restart loses them. A client that has missed events for either reason is told of a *gap*.
//!
//! The answer is normally a stream of server-sent events. A client that accepts only JSON gets a *document* instead:
//! one list of the events so far. Both begin with the oldest kept event, or after the event that `since` or
//! `Last-Event-ID` names.
//!
//! A stream ends after an hour, when its token becomes invalid, or when the node stops. A browser's `EventSource` then
//! reconnects with the id of the last event that it has received, and other clients should do the same.

use crate::App;
use crate::extract::Params;
use crate::problem::{ApiError, ApiResult};
use api::ErrorCode;
use api::event::{ClusterEvent, EventList};
use axum::Json;
use axum::extract::State;
use axum::http::{HeaderMap, HeaderValue, header};
use axum::response::sse::{Event, KeepAlive, Sse};
use axum::response::{IntoResponse, Response};
use coordinator_node::events::{Events, ListenerSlot, MAX_LISTENERS, Read, Since};
use futures_util::{Stream, StreamExt};
use serde::Deserialize;
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;

/// How long a stream lasts at most.
const STREAM_LIMIT: Duration = Duration::from_secs(3600);
/// How often a stream's token is checked.
const TOKEN_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The time between two keep-alive messages of a quiet stream.
const KEEP_ALIVE: Duration = Duration::from_secs(15);
/// How long a client should wait before it reconnects.
const RECONNECT_DELAY: Duration = Duration::from_secs(2);
/// How many of the node's kept events a stream reads at once.
const BATCH_EVENTS: usize = 64;
/// The number of events in one document if the request has no `limit`.
const LIMIT_DEFAULT: usize = 200;
const LIMIT_MAX: usize = coordinator_node::events::MAX_EVENTS;
/// The header in which a client names the last event that it has received.
const LAST_EVENT_ID: &str = "last-event-id";

/// Query of `events`.
#[derive(Debug, Deserialize, utoipa::IntoParams)]
#[serde(deny_unknown_fields)]
pub struct EventsQuery {
    /// The id of the last event that is known, or `now`; without it, the oldest that are kept come first.
    since: Option<String>,
    /// The most events of one document, 200 by default; a stream has no such bound.
    #[param(minimum = 1, maximum = 1024)]
    limit: Option<usize>,
}

pub(crate) async fn events(
    State(app): State<App>,
    Params(query): Params<EventsQuery>,
    headers: HeaderMap,
) -> ApiResult<Response> {
    let events = app.node.events();
    let limit = query.limit.unwrap_or(LIMIT_DEFAULT);
    if !(1..=LIMIT_MAX).contains(&limit) {
        let why = format!("`limit` is {limit}; must be 1 to {LIMIT_MAX}");
        return Err(ApiError::new(ErrorCode::Validation, why));
    }

    let since = start_position(events, query.since.as_deref(), headers.get(LAST_EVENT_ID))?;
    if wants_document(&headers) {
        return Ok(Json(document(events, since, limit)).into_response());
    }

    let Some(slot) = events.take_listener_slot() else {
        let why = format!("the limit of {MAX_LISTENERS} open event streams is reached; try again later");
        return Err(ApiError::new(ErrorCode::Overloaded, why));
    };
    let access = app.access.clone();
    let until_token_is_invalid = async move {
        while crate::layers::access::current_token_error(&access, &headers).is_none() {
            tokio::time::sleep(TOKEN_CHECK_INTERVAL).await;
        }
    };

    let sse = Sse::new(stream(events.clone(), since, slot).take_until(until_token_is_invalid))
        .keep_alive(KeepAlive::new().interval(KEEP_ALIVE));
    let mut response = sse.into_response();
    // A proxy that buffers the stream would hold the events back.
    response.headers_mut().insert("x-accel-buffering", HeaderValue::from_static("no"));
    Ok(response)
}

/// Where the client starts reading. `Last-Event-ID` overrides `since`, because a client that reconnects repeats its
/// first request, and adds this header to say how far it got.
fn start_position(
    events: &Events,
    since: Option<&str>,
    last_event_id: Option<&HeaderValue>,
) -> ApiResult<Since> {
    if let Some(value) = last_event_id
        && !value.is_empty()
    {
        // An unknown id is no error, because the node may have restarted since it issued the id. With `OtherRun`, the
        // client is told of a gap, and gets all kept events.
        let position = value.to_str().ok().and_then(|id| events.since(id));
        return Ok(position.unwrap_or(Since::OtherRun));
    }

    match since {
        None => Ok(Since::Kept),
        Some("now") => Ok(Since::Now),
        Some(id) => events.since(id).ok_or_else(|| {
            let why = format!("`since` is `{id}`; must be the id of an event, or `now`");
            ApiError::new(ErrorCode::Validation, why)
        }),
    }
}

/// Whether the client accepts JSON and does not ask for a stream.
fn wants_document(headers: &HeaderMap) -> bool {
    lists_media_type(headers, "application/json") && !lists_media_type(headers, "text/event-stream")
}

/// Whether an `Accept` header, such as `text/html, application/json;q=0.9`, names this type. Wildcards don't count.
fn lists_media_type(headers: &HeaderMap, media_type: &str) -> bool {
    for value in headers.get_all(header::ACCEPT) {
        for entry in value.to_str().unwrap_or("").split(',') {
            let without_parameters = entry.split(';').next().unwrap_or(entry);
            if without_parameters.trim().eq_ignore_ascii_case(media_type) {
                return true;
            }
        }
    }
    false
}

fn document(events: &Events, since: Since, limit: usize) -> EventList {
    let read = events.read(since, limit);
    EventList {
        events: read.events.iter().map(|event| ClusterEvent::clone(event)).collect(),
        next: events.id(read.next),
        gap: read.gap,
    }
}

/// The position and pending events of one stream.
struct Listener {
    events: Events,
    /// The position after which the next read begins.
    since: Since,
    /// Changes whenever the node has a new event.
    wake: watch::Receiver<u64>,
    unsent: VecDeque<Event>,
    ends_at: Instant,
    /// Counts this stream against [`MAX_LISTENERS`] until it is dropped.
    _slot: ListenerSlot,
}

fn stream(events: Events, since: Since, slot: ListenerSlot) -> impl Stream<Item = Result<Event, !>> {
    let wake = events.subscribe();
    // Send the reconnection delay at once. It also shows the client that it is connected, even if no event follows.
    let unsent = VecDeque::from([Event::default().retry(RECONNECT_DELAY)]);
    let ends_at = Instant::now() + STREAM_LIMIT;
    let listener = Listener { events, since, wake, unsent, ends_at, _slot: slot };
    futures_util::stream::unfold(listener, |mut listener| async move {
        let event = listener.next().await?;
        Some((Ok(event), listener))
    })
}

impl Listener {
    /// Waits for the next event. Returns `None` if the stream has to end.
    async fn next(&mut self) -> Option<Event> {
        let closed = self.events.closed().clone();
        loop {
            if let Some(event) = self.unsent.pop_front() {
                return Some(event);
            }

            // Reset the signal before reading, so that an event which arrives after the read ends the wait below.
            self.wake.mark_unchanged();
            let read = self.events.read(self.since, BATCH_EVENTS);
            self.enqueue(&read);
            if !self.unsent.is_empty() {
                continue;
            }

            // A node closes its streams right after its last event, which must still be sent.
            tokio::select! {
                biased;
                () = tokio::time::sleep_until(self.ends_at) => return None,
                changed = self.wake.changed() => changed.ok()?,
                () = closed.cancelled() => return None,
            }
        }
    }

    /// Queues the events that were read, after a notice if some were missed, and advances the position.
    fn enqueue(&mut self, read: &Read) {
        if read.gap {
            let why = r#"{"detail":"events in between are no longer kept, or the node was restarted; what follows is everything it has"}"#;
            self.unsent.push_back(Event::default().event("gap").data(why));
        }
        self.unsent.extend(read.events.iter().map(to_sse_event));
        self.since = Since::After(read.next);
    }
}

fn to_sse_event(event: &Arc<ClusterEvent>) -> Event {
    let named = Event::default().event(&event.kind).id(&event.id);
    // Serialising can't fail, because the event has only strings and numbers.
    named.data(serde_json::to_string(event.as_ref()).unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn accepts(value: &str) -> bool {
        let mut headers = HeaderMap::new();
        headers.insert(header::ACCEPT, value.parse().unwrap());
        wants_document(&headers)
    }

    #[test]
    fn a_document_goes_only_to_who_asks_for_one() {
        assert!(accepts("application/json"));
        assert!(accepts("text/html, Application/JSON;q=0.9"));
        assert!(!accepts("*/*"));
        assert!(!accepts("text/event-stream"));
        assert!(!accepts("text/event-stream, application/json"));
        assert!(!wants_document(&HeaderMap::new()));
    }

    #[test]
    fn where_a_reader_stands() {
        let events = Events::new("n1", "ab");
        let header = HeaderValue::from_static;
        let at =
            |since: Option<&str>, last: Option<HeaderValue>| start_position(&events, since, last.as_ref());
        assert_eq!(at(None, None).unwrap(), Since::Kept);
        assert_eq!(at(Some("now"), None).unwrap(), Since::Now);
        assert_eq!(at(Some("ab-0"), None).unwrap(), Since::After(0));
        assert_eq!(at(Some("now"), Some(header("ab-0"))).unwrap(), Since::After(0), "it was cut off");
        assert_eq!(at(None, Some(header("what?"))).unwrap(), Since::OtherRun);
        assert_eq!(at(None, Some(header(""))).unwrap(), Since::Kept);
        assert_eq!(at(Some("what?"), None).unwrap_err().0.code, ErrorCode::Validation);
    }
}
