//! The receiver's side of an [`Order`], which is a request that takes effect at most once and expires. A client may
//! send an order several times, and each of those requests is a *copy*. The [`OrderBook`] issues tickets, refuses
//! expired copies, and gives the same answer to all other copies of an order. A *ticket* is a reading of this process's
//! clock, from which a client sets an order's expiry time.
//!
//! Invariant: a full book still accepts new orders, and lets no order run twice. To make room, it forgets its oldest
//! answers. It then can't recognize the copies of those orders, so it refuses every unknown order that is old enough to
//! be one of them.

use crate::answer::refuse;
use api::order::{HEADER, Order, Ticket};
use api::{ErrorCode, Problem};
use axum::body::{Body, Bytes};
use axum::http::{HeaderMap, Uri};
use axum::response::Response;
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, Shared};
use parking_lot::Mutex;
use std::collections::{HashMap, VecDeque};
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The memory for remembered answers.
const MAX_BYTES: usize = 4 << 20;
/// The memory that is charged for each answer, in addition to its body.
const ENTRY_BYTES: usize = 1024;

/// The answer to an order, which every copy awaits.
type Answer = Shared<BoxFuture<'static, Response<Bytes>>>;

/// The orders that one process has received.
#[derive(Debug)]
pub struct OrderBook {
    /// A random number that identifies this process in its tickets.
    issuer: u64,
    /// The zero of the clock that tickets and orders refer to.
    origin: Instant,
    /// Computes an order's *id* from its term, its key and its path.
    hasher: RandomState,
    entries: Arc<Mutex<Entries>>,
}

/// The answers that an [`OrderBook`] remembers.
#[derive(Debug, Default)]
struct Entries {
    /// The answer of each running or finished order, by the order's id.
    answers: HashMap<u64, Answer>,
    /// The finished orders, oldest first.
    finished: VecDeque<FinishedOrder>,
    /// The memory that is charged for all finished orders.
    bytes: usize,
    /// The latest arrival time of any order whose answer has been forgotten.
    forgotten_up_to_ms: Option<u64>,
}

/// What is needed to forget a finished order's answer later.
#[derive(Debug)]
struct FinishedOrder {
    id: u64,
    /// When the first copy arrived, on the book's clock.
    arrived_ms: u64,
    /// The memory that is charged for the answer.
    bytes: usize,
}

impl Entries {
    /// Records that an order has finished, and forgets the oldest answers if they take more than [`MAX_BYTES`].
    fn finish(&mut self, id: u64, arrived_ms: u64, answer: &Response<Bytes>) {
        use ErrorCode::*;
        // Don't remember these refusals. Nothing was done, so the order must run when the client sends it again.
        if matches!(answer.extensions().get(), Some(NoLeader | Unavailable | Overloaded | RequestTimeout)) {
            self.answers.remove(&id);
            return;
        }

        let bytes = ENTRY_BYTES + answer.body().len();
        self.finished.push_back(FinishedOrder { id, arrived_ms, bytes });
        self.bytes += bytes;
        while self.bytes > MAX_BYTES
            && let Some(oldest) = self.finished.pop_front()
        {
            self.answers.remove(&oldest.id);
            self.bytes -= oldest.bytes;
            self.forgotten_up_to_ms = self.forgotten_up_to_ms.max(Some(oldest.arrived_ms));
        }
    }
}

impl Default for OrderBook {
    fn default() -> Self {
        // The issuer must not be 0, which marks an invalid ticket. It has 53 bits, the most that JavaScript reads
        // exactly.
        let issuer = (RandomState::new().hash_one(std::process::id()) >> 11).max(1);
        OrderBook { issuer, origin: Instant::now(), hasher: RandomState::new(), entries: Arc::default() }
    }
}

impl OrderBook {
    fn clock_ms(&self) -> u64 {
        self.origin.elapsed().as_millis() as u64
    }

    /// Issues a ticket. `term` and `index` are 0 if the ticket is for a change to this process, and not to the cluster.
    pub fn ticket(&self, term: u64, index: u64) -> Response {
        let ticket = Ticket { issuer: self.issuer, term, clock_ms: self.clock_ms(), index };
        axum::response::IntoResponse::into_response(([("cache-control", "no-store")], axum::Json(ticket)))
    }

    /// When an order expires.
    pub fn expiry(&self, order: &Order) -> Instant {
        self.origin.checked_add(Duration::from_millis(order.expires_ms)).unwrap_or(self.origin)
    }

    /// Returns the request's order, or `None` if it has none. Fails if the order is malformed, has expired, or is for
    /// another process or term. Call this only after the whole body has arrived, because the order may expire
    /// meanwhile.
    pub fn admit(&self, headers: &HeaderMap, term: impl FnOnce() -> u64) -> Result<Option<Order>, Problem> {
        let Some(value) = headers.get(HEADER) else { return Ok(None) };
        let Some(order) = value.to_str().ok().and_then(Order::parse) else {
            let why = format!(
                "the header {HEADER} must be `issuer=N,term=N,sent_ms=N,expires_ms=N`, with whole numbers"
            );
            return Err(Problem::new(ErrorCode::Validation, why));
        };

        if (order.issuer, order.term) != (self.issuer, term()) {
            return Err(too_late("the request's ticket is from another process or an earlier leader"));
        }
        match self.clock_ms().checked_sub(order.expires_ms) {
            Some(late_ms) => Err(too_late(&format!("the request arrived {late_ms} ms after it had expired"))),
            None => Ok(Some(order)),
        }
    }

    /// Runs `work` for the first copy of an admitted order, and gives its answer to every copy.
    pub async fn once(
        &self,
        order: Order,
        uri: &Uri,
        work: impl Future<Output = Response> + Send + 'static,
    ) -> Response {
        let Some(key) = order.key else { return work.await };
        let id = self.hasher.hash_one((order.term, key, uri.path()));
        let answer = {
            let mut entries = self.entries.lock();
            // Every forgotten order had arrived by `up_to_ms`, and so was first sent by then. An unknown order that was
            // first sent by then may be one of them, and may have run already.
            let may_be_forgotten =
                entries.forgotten_up_to_ms.is_some_and(|up_to_ms| order.sent_ms <= up_to_ms);
            if may_be_forgotten && !entries.answers.contains_key(&id) {
                return refuse(&too_late(
                    "the request is older than the answers that this process remembers",
                ));
            }
            entries.answers.entry(id).or_insert_with(|| self.shared_answer(id, work)).clone()
        };
        let _finisher = Finisher { answer: answer.clone() };
        answer.await.map(Body::from)
    }

    /// Wraps `work` in a future that all copies can await, and that records the answer when `work` ends.
    fn shared_answer(&self, id: u64, work: impl Future<Output = Response> + Send + 'static) -> Answer {
        let entries = Arc::clone(&self.entries);
        let arrived_ms = self.clock_ms();
        let answer = async move {
            let (head, body) = work.await.into_parts();
            // The answer to a change is a small document that is already in memory.
            let body = axum::body::to_bytes(body, usize::MAX).await.unwrap_or_default();
            let answer = Response::from_parts(head, body);
            entries.lock().finish(id, arrived_ms, &answer);
            answer
        };
        answer.boxed().shared()
    }
}

/// If a connection closes before its order is answered, this guard finishes the order in a new task. The next copy then
/// gets the order's answer.
struct Finisher {
    answer: Answer,
}

impl Drop for Finisher {
    fn drop(&mut self) {
        if !std::thread::panicking()
            && self.answer.peek().is_none()
            && let Ok(runtime) = tokio::runtime::Handle::try_current()
        {
            runtime.spawn(self.answer.clone());
        }
    }
}

fn too_late(why: &str) -> Problem {
    Problem::new(ErrorCode::RequestTimeout, format!("{why}; this copy did nothing, send it again"))
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn send(
        book: &OrderBook,
        key: u64,
        sent_ms: u64,
        work: impl Future<Output = ErrorCode> + Send + 'static,
    ) -> ErrorCode {
        let order = Order { key: Some(key), sent_ms, ..Order::default() };
        let answer =
            book.once(order, &Uri::default(), work.map(|code| refuse(&Problem::new(code, "")))).await;
        *answer.extensions().get().unwrap()
    }

    #[tokio::test]
    async fn a_copy_gets_the_answer_of_the_first_although_its_connection_closed() {
        let (book, (finish, finished)) = (OrderBook::default(), tokio::sync::oneshot::channel());
        assert_eq!(send(&book, 1, 0, async { ErrorCode::Overloaded }).await, ErrorCode::Overloaded);
        assert_eq!(send(&book, 1, 0, finished.map(Result::unwrap)).now_or_never(), None);
        finish.send(ErrorCode::LeaseHeld).unwrap();
        assert_eq!(send(&book, 1, 0, async { ErrorCode::Internal }).await, ErrorCode::LeaseHeld);
    }

    #[tokio::test]
    async fn a_full_book_takes_new_orders_and_refuses_those_that_it_forgot() {
        let book = OrderBook::default();
        for key in 0..(MAX_BYTES / ENTRY_BYTES) as u64 {
            assert_eq!(
                send(&book, key, book.clock_ms() + 1, async { ErrorCode::LeaseHeld }).await,
                ErrorCode::LeaseHeld
            );
        }
        assert_eq!(send(&book, 0, 0, async { ErrorCode::Internal }).await, ErrorCode::RequestTimeout);
        assert!(book.entries.lock().bytes <= MAX_BYTES);
    }
}
