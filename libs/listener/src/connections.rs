//! Accepts and serves connections: limits their number, does the TLS handshake, and disconnects slow clients. A
//! request's *head* is its request line and its headers. A *probe* is a health check, as a load balancer sends it.
//!
//! - Connections up to the [`Limit`] are served normally.
//! - Up to [`RESERVE`] further connections are accepted, as the *reserve*. They serve a coordinator's peers,
//!   [probes](probe), and the requests that the program's [`Overflow`] admits. Other requests get status 503. So a
//!   crowd of clients can neither separate the nodes nor get a healthy node restarted. Connections beyond the reserve
//!   are closed unread.
//! - The TLS handshake and the head of a request must each be complete within [`HEAD_LIMIT`]. A client that has sent
//!   only a part of its head by then gets status 408.
//! - An idle connection is kept for [`IDLE_LIMIT`], which is longer than our clients keep an idle connection.
//! - A client that reads nothing of its answer for [`WRITE_LIMIT`] is disconnected, with or without TLS, so that
//!   another client can connect.
//! - A head may have at most [`MAX_HEADERS`] fields and [`MAX_HEAD_BYTES`].

use crate::answer::{PROBLEM_JSON, refuse};
use crate::probe;
use crate::routes::Routes;
use crate::write_timeout::WriteTimeout;
use api::{ErrorCode, Problem};
use axum::body::Body;
use axum::extract::{FromRequestParts, Request};
use axum::http::request::Parts;
use axum::http::{HeaderValue, StatusCode, header};
use axum::response::Response;
use futures_util::future::{BoxFuture, Either};
use hyper::body::Incoming;
use hyper_util::rt::{TokioIo, TokioTimer};
use parking_lot::Mutex;
use program::condition::Reason;
use std::collections::HashMap;
use std::future::Future;
use std::net::{IpAddr, Ipv4Addr};
use std::pin::Pin;
use std::sync::atomic::{AtomicU8, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsAcceptor;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// Connections beyond the limit on which peers are still served; fewer if the process has few descriptors.
pub const RESERVE: usize = 64;
/// File descriptors that are set aside for the process's own files.
const FOR_FILES: u64 = 320;
/// How long a handshake or the head of a request may take.
pub const HEAD_LIMIT: Duration = Duration::from_secs(10);
/// How long a connection may be idle between two requests.
pub const IDLE_LIMIT: Duration = Duration::from_secs(120);
/// How long a client may read nothing while its answer waits.
pub const WRITE_LIMIT: Duration = Duration::from_secs(60);
/// The most fields of a head.
pub const MAX_HEADERS: usize = 100;
/// The largest head of a request.
pub const MAX_HEAD_BYTES: usize = 64 * 1024;
/// The pause after `accept` has failed, which mostly means that no file descriptor is left.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);
/// The most descriptors that are kept from connections for the sake of forwarded requests.
const FOR_FORWARDING: u64 = 6_144;
/// How many of those are left to idle connections between nodes, and to transfers of files.
const FORWARDING_MARGIN: u64 = 1_024;

/// The limit on open connections, and their current count.
#[derive(Debug)]
pub struct Limit {
    /// The limit that the program asks for. The effective limit is lower if `capacity` allows fewer connections.
    wanted: AtomicUsize,
    /// The process's limit of open files at its start.
    descriptors: u64,
    /// How many connections those descriptors allow.
    capacity: Capacity,
    /// How many connections are open, including those on the reserve.
    open: AtomicUsize,
    /// Each request that is being forwarded holds a clone.
    forwards: Arc<()>,
    /// The open connections of each address that has any.
    by_address: Mutex<HashMap<IpAddr, usize>>,
    /// How many connections have arrived beyond the limit, whether or not the reserve then served them.
    refused: AtomicU64,
    overflow: OnceLock<Arc<dyn Overflow>>,
    handshake_watch: OnceLock<Arc<dyn HandshakeWatch>>,
}

/// Tells a program of the TLS handshakes that either side has rejected.
pub trait HandshakeWatch: std::fmt::Debug + Send + Sync {
    fn failed(&self, from: IpAddr, error: &std::io::Error);
}

/// Lets a program decide about the requests that arrive beyond the limit.
pub trait Overflow: std::fmt::Debug + Send + Sync {
    /// Whether the request is served on the reserve. If not, it is refused.
    fn admits(&self, request: &Request) -> bool;
}

/// How many connections the process's file descriptors allow: `most` normal ones, and `reserve` more.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Capacity {
    most: usize,
    reserve: usize,
}

impl Capacity {
    /// PURE. Works out how many of the process's descriptors may go to connections.
    ///
    /// [`FOR_FILES`] descriptors are set aside, because the log, the snapshots and the database must never run out.
    /// So is half of the rest, up to [`FOR_FORWARDING`], because a follower needs a second descriptor for each request
    /// that it forwards. With very few descriptors that would leave nothing, so connections get at least an eighth of all.
    fn for_descriptors(descriptors: u64) -> Capacity {
        let rest = descriptors.saturating_sub(FOR_FILES);
        let most = (rest - rest.div_ceil(2).min(FOR_FORWARDING)).max(descriptors / 8);
        let reserve = descriptors / 16;
        Capacity { most: most as usize, reserve: (reserve as usize).min(RESERVE) }
    }
}

impl Limit {
    /// At most `most` connections, and no more than this process has descriptors for.
    pub fn new(most: usize) -> Arc<Limit> {
        Limit::with_descriptors(most, program::descriptors::limit())
    }

    fn with_descriptors(most: usize, descriptors: u64) -> Arc<Limit> {
        Arc::new(Limit {
            wanted: AtomicUsize::new(most),
            descriptors,
            capacity: Capacity::for_descriptors(descriptors),
            open: AtomicUsize::new(0),
            forwards: Arc::default(),
            by_address: Mutex::default(),
            refused: AtomicU64::new(0),
            overflow: OnceLock::new(),
            handshake_watch: OnceLock::new(),
        })
    }

    /// Lets `overflow` decide on requests beyond the limit. Only the first call counts.
    pub fn on_overflow(&self, overflow: Arc<dyn Overflow>) {
        let _ = self.overflow.set(overflow);
    }

    /// Tells `watch` of failed handshakes. Only the first call counts.
    pub fn on_failed_handshake(&self, watch: Arc<dyn HandshakeWatch>) {
        let _ = self.handshake_watch.set(watch);
    }

    /// Whether to refuse a request on the reserve. It is served if the count of connections is back within the limit,
    /// or if the program's [`Overflow`] admits it.
    fn turns_away(&self, request: &Request) -> bool {
        self.open() > self.most() && !self.overflow.get().is_some_and(|overflow| overflow.admits(request))
    }

    /// Changes the limit. Connections that are already open stay open.
    pub fn set(&self, most: usize) {
        self.wanted.store(most, Ordering::Relaxed);
    }

    /// The effective limit: what the program asks for, or less if the file descriptors allow less.
    pub fn most(&self) -> usize {
        self.wanted.load(Ordering::Relaxed).min(self.capacity.most)
    }

    /// Takes a descriptor for forwarding a request, until the result is dropped. Returns `None` if none is left.
    pub fn begin_forward(&self) -> Option<Arc<()>> {
        // With fewer spare descriptors than `FOR_FORWARDING`, every connection has one.
        let spare = self.descriptors.saturating_sub(FOR_FILES + self.most() as u64).max(FOR_FORWARDING);
        let forward = Arc::clone(&self.forwards);
        (Arc::strong_count(&forward) as u64 <= spare - FORWARDING_MARGIN).then_some(forward)
    }

    /// The process's limit of open files, if that allows fewer connections than the program asks for.
    pub fn binding_file_limit(&self) -> Option<u64> {
        (self.capacity.most < self.wanted.load(Ordering::Relaxed)).then_some(self.descriptors)
    }

    /// The address that holds the most connections, and how many.
    pub fn busiest_address(&self) -> Option<(IpAddr, usize)> {
        let by_address = self.by_address.lock();
        by_address
            .iter()
            .map(|(address, count)| (*address, *count))
            .max_by_key(|&(address, count)| (count, address))
    }

    /// Connections that are open.
    pub fn open(&self) -> usize {
        self.open.load(Ordering::Relaxed)
    }

    /// How many connections have arrived beyond the limit since the start, including those that the reserve served.
    pub fn refused(&self) -> u64 {
        self.refused.load(Ordering::Relaxed)
    }

    /// Counts a new connection, and returns its slot. Returns `None` if even the reserve is full.
    fn enter(self: &Arc<Self>, from: IpAddr) -> Option<OpenConnection> {
        *self.by_address.lock().entry(from).or_default() += 1;
        let open_before = self.open.fetch_add(1, Ordering::AcqRel);
        let most = self.most();
        let slot = OpenConnection { limit: Arc::clone(self), is_on_reserve: open_before >= most, from };
        if slot.is_on_reserve {
            self.refused.fetch_add(1, Ordering::Relaxed);
        }

        let is_reserve_full = open_before >= most.saturating_add(self.capacity.reserve);
        if is_reserve_full {
            // Dropping the slot takes the connection out of `open` and `by_address` again.
            drop(slot);
            return None;
        }
        Some(slot)
    }
}

/// One connection's *slot* in the [`Limit`]. Dropping this value frees the slot.
struct OpenConnection {
    limit: Arc<Limit>,
    /// True if the connection arrived beyond the limit, and so is on the reserve.
    is_on_reserve: bool,
    from: IpAddr,
}

impl OpenConnection {
    /// Whether to refuse a request on this connection because the server is overloaded. That happens only on the
    /// reserve, and never to a request from a peer or to a probe.
    fn must_refuse(&self, request: &Request) -> bool {
        let path = request.uri().path();
        let is_always_served = path.starts_with("/raft/") || probe::is_probe(path);
        self.is_on_reserve && !is_always_served && self.limit.turns_away(request)
    }
}

impl Drop for OpenConnection {
    fn drop(&mut self) {
        self.limit.open.fetch_sub(1, Ordering::AcqRel);

        let mut by_address = self.limit.by_address.lock();
        if let Some(count) = by_address.get_mut(&self.from) {
            *count -= 1;
            if *count == 0 {
                by_address.remove(&self.from);
            }
        }
    }
}

/// Returns the TLS acceptor for the next connection, so a renewed certificate takes effect at once.
pub type Tls = Arc<dyn Fn() -> TlsAcceptor + Send + Sync>;

/// Marks a connection whose client presented a certificate that this program's TLS config accepts.
#[derive(Debug, Clone, Copy)]
pub struct CertifiedPeer;

/// The address that a request came from. Behind a proxy it is the proxy's.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RemoteAddress(pub IpAddr);

impl<S: Sync> FromRequestParts<S> for RemoteAddress {
    type Rejection = !;

    async fn from_request_parts(parts: &mut Parts, _state: &S) -> Result<Self, !> {
        // It is missing only if there is no socket, as in router tests.
        Ok(parts.extensions.get().copied().unwrap_or(RemoteAddress(Ipv4Addr::UNSPECIFIED.into())))
    }
}

/// Serves until `stop`, then lets the requests in flight end.
///
/// Boxed, so that the HTTP server is compiled once, here, and not in each program that awaits it.
pub fn serve(
    listener: TcpListener,
    routes: Routes,
    limit: Arc<Limit>,
    tls: Option<Tls>,
    stop: CancellationToken,
) -> BoxFuture<'static, ()> {
    let allows_local_http = false;
    Box::pin(accept(listener, routes, limit, tls, allows_local_http, stop))
}

/// As [`serve`], but TLS is optional for clients on this machine, whose requests cross no network.
pub fn serve_with_local_http(
    listener: TcpListener,
    routes: Routes,
    limit: Arc<Limit>,
    tls: Option<Tls>,
    stop: CancellationToken,
) -> BoxFuture<'static, ()> {
    let allows_local_http = true;
    Box::pin(accept(listener, routes, limit, tls, allows_local_http, stop))
}

/// Whether the client is on this machine and begins with something other than a TLS handshake. Returns false if the
/// client sends nothing in time.
async fn is_local_http(tcp: &TcpStream, from: IpAddr) -> bool {
    // The first byte of every TLS handshake.
    const HANDSHAKE_RECORD: u8 = 22;

    let is_local = from.is_loopback() || tcp.local_addr().is_ok_and(|own| own.ip().to_canonical() == from);
    if !is_local {
        return false;
    }

    let mut first_byte = [0_u8];
    let peeked = tokio::time::timeout(HEAD_LIMIT, tcp.peek(&mut first_byte)).await;
    let has_arrived = matches!(peeked, Ok(Ok(1)));
    has_arrived && first_byte != [HANDSHAKE_RECORD]
}

/// Accepts connections until `stop`, serves each in its own task, and then waits for those tasks.
async fn accept(
    listener: TcpListener,
    routes: Routes,
    limit: Arc<Limit>,
    tls: Option<Tls>,
    allows_local_http: bool,
    stop: CancellationToken,
) {
    let tasks = TaskTracker::new();
    loop {
        let accepted = tokio::select! {
            () = stop.cancelled() => break,
            accepted = listener.accept() => accepted,
        };
        let (tcp, from) = match accepted {
            Ok(accepted) => accepted,
            Err(error) => {
                Reason::CannotAccept.about("").recur(
                    Duration::from_secs(2),
                    format!("can't accept a connection: {error}"),
                    "Raise the limit that the error names, such as LimitNOFILE, or stop what uses it up.",
                );
                tokio::time::sleep(ACCEPT_PAUSE).await;
                continue;
            }
        };

        let Some(slot) = limit.enter(from.ip().to_canonical()) else { continue };
        if let Err(error) = tcp.set_nodelay(true) {
            tracing::debug!(%error, "a connection broke while it was accepted");
            continue;
        }

        // Each poll of a `CancellationToken` takes its lock. So every connection gets a child token, and the
        // connections don't compete for one lock.
        let stop = stop.child_token();
        let routes = routes.clone();
        let tls = tls.clone();
        tasks.spawn(async move {
            let is_plain = allows_local_http && tls.is_some() && is_local_http(&tcp, slot.from).await;
            let tls = if is_plain { None } else { tls };
            connection(tcp, slot, routes, tls, TIMEOUTS, stop).await;
        });
    }

    drop(listener);
    tasks.close();
    tasks.wait().await;
}

/// Serves one connection, after the TLS handshake if `tls` is set.
async fn connection<S>(
    stream: S,
    slot: OpenConnection,
    routes: Routes,
    tls: Option<Tls>,
    timeouts: Timeouts,
    stop: CancellationToken,
) where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let stream = WriteTimeout::new(stream, timeouts.write);
    let Some(tls) = tls else {
        let certified = false;
        return serve_http(stream, slot, routes, timeouts.head, certified, stop).await;
    };
    match tokio::time::timeout(timeouts.head, tls().accept(stream)).await {
        Ok(Ok(stream)) => {
            // The handshake has verified any client certificate, so a trusted authority has signed it.
            let (_, session) = stream.get_ref();
            let certified = session.peer_certificates().is_some();
            serve_http(stream, slot, routes, timeouts.head, certified, stop).await;
        }
        Ok(Err(error)) => {
            tracing::debug!(%error, "a TLS handshake failed");
            // Errors of TLS itself have this kind. A connection that is merely closed may be a check of the port.
            if error.kind() == std::io::ErrorKind::InvalidData
                && let Some(watch) = slot.limit.handshake_watch.get()
            {
                watch.failed(slot.from, &error);
            }
        }
        Err(_) => tracing::debug!("a TLS handshake took too long"),
    }
}

/// How long a client may take.
#[derive(Clone, Copy)]
struct Timeouts {
    /// The time for the TLS handshake, and again for each request's head.
    head: Duration,
    /// For how long the client may read nothing while its answer waits.
    write: Duration,
}

const TIMEOUTS: Timeouts = Timeouts { head: HEAD_LIMIT, write: WRITE_LIMIT };

// The phases of a connection. `serve_http` sets the phase before and after each request. `HeadTimeoutStream` reads it,
// because a stream sees only bytes, and can't tell whether they belong to a head.

/// Waiting for the head of the next request. The head's time limit applies only in this phase.
const WAITING: u8 = 0;
/// A handler is working on a request.
const SERVING: u8 = 1;
/// The connection has switched to another protocol.
const UPGRADED: u8 = 2;
/// A handler is working on a probe, and the stream reads nothing until the answer is ready. Some probes, such as `nc`,
/// close their sending side right after the request. If the server read that close, it would drop the request.
const PROBED: u8 = 3;

/// Serves the HTTP requests of one connection. `certified` is true if the client has presented a valid certificate.
async fn serve_http<S>(
    stream: S,
    slot: OpenConnection,
    routes: Routes,
    head_limit: Duration,
    certified: bool,
    stop: CancellationToken,
) where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let phase = Arc::new(AtomicU8::new(WAITING));
    let timed_stream = HeadTimeoutStream {
        stream,
        phase: Arc::clone(&phase),
        head_limit,
        deadline: Some(Box::pin(tokio::time::sleep(head_limit))),
        head_has_begun: false,
    };

    // An upgraded connection outlives this task and must still count against the limit, so the slot is shared.
    let slot = Arc::new(slot);
    let service = hyper::service::service_fn(move |request: Request<Incoming>| {
        let mut request = request.map(Body::new);
        probe::options_as_get(&mut request);
        let is_probe = probe::is_probe(request.uri().path());
        phase.store(if is_probe { PROBED } else { SERVING }, Ordering::Release);
        let answer = answer_or_refuse(request, &slot, &routes, certified);

        let phase = Arc::clone(&phase);
        async move {
            let response = answer.await;
            let upgraded = response.status() == StatusCode::SWITCHING_PROTOCOLS;
            phase.store(if upgraded { UPGRADED } else { WAITING }, Ordering::Release);
            if is_probe {
                // In the phase `PROBED`, the stream has returned `Pending` without registering a waker. So nothing else
                // would make this task read the next request.
                wake_current_task().await;
            }
            Ok::<_, !>(response)
        }
    });

    // hyper's timer for the head also runs while the connection is idle between two requests, so it serves as the idle
    // limit. The shorter limit for the head itself is enforced by `HeadTimeoutStream`.
    let mut builder = hyper::server::conn::http1::Builder::new();
    builder
        .timer(TokioTimer::new())
        .header_read_timeout(IDLE_LIMIT)
        .max_headers(MAX_HEADERS)
        .max_buf_size(MAX_HEAD_BYTES);

    let connection = builder.serve_connection(TokioIo::new(timed_stream), service).with_upgrades();
    tokio::pin!(connection);
    let ended = tokio::select! {
        ended = connection.as_mut() => ended,
        () = stop.cancelled() => {
            connection.as_mut().graceful_shutdown();
            connection.await
        }
    };
    if let Err(error) = ended {
        tracing::debug!(error = %program::error_chain(&error), "a connection ended");
    }
}

/// Passes a request to `routes`, or refuses it if the server is overloaded. The request's extensions tell the handlers
/// about the connection.
fn answer_or_refuse(
    request: Request,
    slot: &Arc<OpenConnection>,
    routes: &Routes,
    certified: bool,
) -> impl Future<Output = Response> + use<> {
    if slot.must_refuse(&request) {
        return Either::Left(std::future::ready(overloaded_response(&slot.limit)));
    }

    let add_extensions = |request: &mut Request| {
        if certified {
            request.extensions_mut().insert(CertifiedPeer);
        }
        request.extensions_mut().insert(RemoteAddress(slot.from));
        request.extensions_mut().insert(ConnectionPermit(Arc::clone(slot)));
    };
    Either::Right(routes.answer(request, &add_extensions))
}

/// Makes the runtime poll the current task once more. The returned future is ready at once.
fn wake_current_task() -> impl Future<Output = ()> {
    std::future::poll_fn(|context| {
        context.waker().wake_by_ref();
        Poll::Ready(())
    })
}

/// Keeps a connection counted against the [`Limit`]. A handler that upgrades the connection holds on to this permit.
#[derive(Clone)]
pub struct ConnectionPermit(#[allow(dead_code)] Arc<OpenConnection>);

/// The response to a request beyond the limit. It names no other client's address, because the sender has not been
/// authenticated.
fn overloaded_response(limit: &Limit) -> Response {
    let origin = match limit.binding_file_limit() {
        Some(files) => format!("the server may open only {files} files"),
        None => "on a coordinator, `max_concurrent_connections`".to_owned(),
    };
    let most = limit.most();
    let why =
        format!("the limit of {most} open connections is reached ({origin}); nothing was done, try again");

    let mut response = refuse(&Problem::new(ErrorCode::Overloaded, why));
    response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
    response
}

/// The response to a client whose headers arrived too slowly, as it is sent.
fn head_timeout_response(limit: Duration) -> Vec<u8> {
    let why = format!("the request's headers were not complete after {} s", limit.as_secs_f64());
    let problem = Problem::new(ErrorCode::RequestTimeout, why);
    let body = serde_json::to_string(&problem).unwrap_or_default();
    let head = "HTTP/1.1 408 Request Timeout\r\nconnection: close\r\ncontent-type";
    format!("{head}: {PROBLEM_JSON}\r\ncontent-length: {}\r\n\r\n{body}", body.len()).into_bytes()
}

/// A stream that fails if the head of a request takes longer than `head_limit`. The time counts from the head's first
/// byte, or for the first request from the start of the connection.
struct HeadTimeoutStream<S> {
    stream: S,
    /// The connection's phase: [`WAITING`], [`SERVING`], [`UPGRADED`] or [`PROBED`].
    phase: Arc<AtomicU8>,
    head_limit: Duration,
    /// The timer of the head that is being read, once that timer has started.
    deadline: Option<Pin<Box<tokio::time::Sleep>>>,
    /// True once a part of the head has arrived.
    head_has_begun: bool,
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncRead for HeadTimeoutStream<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<std::io::Result<()>> {
        if self.phase.load(Ordering::Acquire) == PROBED {
            self.deadline = None;
            self.head_has_begun = false;
            return Poll::Pending;
        }

        let filled_before = buffer.filled().len();
        let read = Pin::new(&mut self.stream).poll_read(context, buffer);
        if self.phase.load(Ordering::Acquire) != WAITING {
            self.deadline = None;
            self.head_has_begun = false;
            return read;
        }

        // Most heads arrive in one read, so the timer starts only when a second read is needed.
        if self.head_has_begun {
            let limit = self.head_limit;
            self.deadline.get_or_insert_with(|| Box::pin(tokio::time::sleep(limit)));
        }
        // Some clients send an empty line after a body; it starts no request.
        self.head_has_begun |= buffer.filled()[filled_before..].iter().any(|byte| !b"\r\n".contains(byte));

        let is_overdue =
            self.deadline.as_mut().is_some_and(|deadline| deadline.as_mut().poll(context).is_ready());
        if is_overdue && read.is_pending() {
            if self.head_has_begun {
                // Try the write only once. The answer fits into the socket's buffer, unless the client has left earlier
                // answers unread, and such a client is not worth waiting for.
                let answer = head_timeout_response(self.head_limit);
                let _ = Pin::new(&mut self.stream).poll_write(context, &answer);
                let _ = Pin::new(&mut self.stream).poll_flush(context);
            }
            let error =
                std::io::Error::new(std::io::ErrorKind::TimedOut, "the request's headers arrived too slowly");
            return Poll::Ready(Err(error));
        }
        read
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for HeadTimeoutStream<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<std::io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<std::io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<std::io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[std::io::IoSlice<'_>],
    ) -> Poll<std::io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(context, parts)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }
}

#[cfg(test)]
mod tests;
