//! Reads a complete request body, within limits of size and time.
//!
//! A client that trickles bytes could otherwise hold a handler indefinitely. Many large bodies at once could exhaust
//! the process's memory, so all bodies share one memory budget. A body that does not fit into the budget is refused at
//! once, so no request waits for another.

use crate::answer::refuse;
use api::{ErrorCode, Problem};
use axum::body::{Body, Bytes, HttpBody};
use axum::extract::{Request, State};
use axum::http::{HeaderMap, header};
use axum::middleware::Next;
use axum::response::Response;
use http_body_util::{BodyExt, Limited};
use std::task::Poll;
use std::time::Duration;
use tokio::sync::{Semaphore, SemaphorePermit};

/// How long a client may take to send its body.
pub const BODY_LIMIT: Duration = Duration::from_secs(30);
/// This much of each body does not count against [`BUDGET_KIB`].
const UNCHARGED_BYTES: usize = 64 * 1024;
/// The memory budget that all bodies share, in KiB.
const BUDGET_KIB: usize = 128 * 1024;

/// The unused part of the budget, with one permit per KiB.
static BUDGET: Semaphore = Semaphore::const_new(BUDGET_KIB);

/// Middleware: later layers get a fully read body of at most `most_bytes`.
pub async fn whole(State(most_bytes): State<usize>, request: Request, next: Next) -> Response {
    let (parts, body) = request.into_parts();
    match read(&parts.headers, body, most_bytes, BODY_LIMIT).await {
        Ok(bytes) => next.run(Request::from_parts(parts, Body::from(bytes))).await,
        Err(problem) => refuse(&problem),
    }
}

/// Reads a body of at most `most_bytes` that is complete within `limit`.
pub async fn read(
    headers: &HeaderMap,
    body: Body,
    most_bytes: usize,
    limit: Duration,
) -> Result<Bytes, Problem> {
    let too_large = || {
        let why = format!("the body is larger than {most_bytes} bytes; send less at once");
        Problem::new(ErrorCode::BodyTooLarge, why)
    };
    let announced = headers.get(header::CONTENT_LENGTH).and_then(|v| v.to_str().ok()?.parse().ok());
    if announced.is_some_and(|bytes: u64| bytes > most_bytes as u64) {
        return Err(too_large());
    }

    let mut gathering = std::pin::pin!(gather(Limited::new(body, most_bytes), &BUDGET));
    // Most bodies arrive together with their headers. Poll once first, and start a timer only if the body is
    // incomplete.
    let gathered = match futures_util::poll!(gathering.as_mut()) {
        Poll::Ready(done) => Ok(done),
        Poll::Pending => Box::pin(tokio::time::timeout(limit, gathering)).await,
    };

    // The outer error is the timeout, the inner error is a failed read, and `None` means that the budget is used up.
    match gathered {
        Ok(Ok(Some(body))) => Ok(body),
        Ok(Ok(None)) => {
            let why = "too many large requests at once; nothing was done, send it again, or less at once";
            Err(Problem::new(ErrorCode::Overloaded, why))
        }
        Ok(Err(e)) if e.downcast_ref::<http_body_util::LengthLimitError>().is_some() => Err(too_large()),
        Ok(Err(e)) => {
            let why = format!("the connection broke while the body was read: {e}");
            Err(Problem::new(ErrorCode::MalformedJson, why))
        }
        Err(_) => {
            let why = format!("the body was not complete after {} s", limit.as_secs_f64());
            Err(Problem::new(ErrorCode::RequestTimeout, why))
        }
    }
}

/// A body that returns its share of the memory budget when it is dropped.
struct BudgetedBody {
    bytes: Vec<u8>,
    /// The body's share of the budget, with one permit per KiB.
    permits: Option<SemaphorePermit<'static>>,
}

impl AsRef<[u8]> for BudgetedBody {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

/// Reads the complete body, or returns `None` if the budget is used up. Only bytes that have arrived count.
async fn gather(
    mut body: Limited<Body>,
    budget: &'static Semaphore,
) -> Result<Option<Bytes>, axum::BoxError> {
    let mut budgeted = BudgetedBody { bytes: Vec::new(), permits: None };
    while let Some(frame) = body.frame().await {
        let Ok(data) = frame?.into_data() else { continue };
        // A body that arrives in a single frame is returned as it is, without using the budget.
        if budgeted.bytes.is_empty() && body.is_end_stream() {
            return Ok(Some(data));
        }

        let charged_kib = |bytes: usize| bytes.saturating_sub(UNCHARGED_BYTES).div_ceil(1024);
        let bytes_before = budgeted.bytes.len();
        let more_kib = charged_kib(bytes_before + data.len()) - charged_kib(bytes_before);
        let Ok(more_permits) = budget.try_acquire_many(more_kib as u32) else { return Ok(None) };
        match &mut budgeted.permits {
            Some(permits) => permits.merge(more_permits),
            none => *none = Some(more_permits),
        }
        budgeted.bytes.extend_from_slice(&data);
    }
    Ok(Some(Bytes::from_owner(budgeted)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn large_bodies_share_a_bound_and_give_their_room_back() {
        let room: &'static Semaphore = Box::leak(Box::new(Semaphore::new(100)));
        let body = |pieces: usize| {
            let piece = || Ok::<_, std::io::Error>(Bytes::from(vec![b' '; 32 * 1024]));
            let pieces: Vec<_> = (0..pieces).map(|_| piece()).collect();
            gather(Limited::new(Body::from_stream(futures_util::stream::iter(pieces)), 1 << 20), room)
        };
        let first = body(4).await.unwrap().unwrap();
        assert_eq!((first.len(), room.available_permits()), (128 * 1024, 36));
        assert!(body(4).await.unwrap().is_none(), "there is no room for a second one");
        assert!(body(2).await.unwrap().is_some(), "a small one needs none");
        let copy = first.clone();
        drop(first);
        assert_eq!(room.available_permits(), 36);
        drop(copy);
        assert_eq!(room.available_permits(), 100);
    }

    #[tokio::test]
    async fn a_body_is_not_waited_for_for_ever_and_a_broken_one_is_named() {
        // A byte now and then is not enough to be waited for.
        let slow = futures_util::stream::unfold((), |()| async {
            tokio::time::sleep(Duration::from_millis(5)).await;
            Some((Ok::<_, std::io::Error>(Bytes::from_static(b" ")), ()))
        });
        let limit = Duration::from_millis(50);
        let read = async |body| read(&HeaderMap::new(), body, 1_000, limit).await.unwrap_err().code;
        assert_eq!(read(Body::from_stream(slow)).await, ErrorCode::RequestTimeout);
        let broken = futures_util::stream::iter([
            Ok(Bytes::from_static(b"{\"ty")),
            Err(std::io::Error::from(std::io::ErrorKind::UnexpectedEof)),
        ]);
        assert_eq!(read(Body::from_stream(broken)).await, ErrorCode::MalformedJson);
        assert_eq!(read(Body::from(vec![b' '; 1_001])).await, ErrorCode::BodyTooLarge);
    }
}
