//! Every connection from its first byte: how many there may be, TLS, and how long a client may
//! take to say what it wants.
//!
//! - Up to a [`Limit`] are served. Beyond that, [`RESERVE`] more are taken on which only a
//!   coordinator's peers and [probes](probe) are served and everybody else is asked to try again later (503), so
//!   that a crowd of clients can't keep nodes from one another, nor have a healthy node restarted. Beyond that,
//!   connections are closed unread.
//! - The TLS handshake and the head of a request each have [`HEAD_LIMIT`]; an idle connection is
//!   kept for [`IDLE_LIMIT`], longer than our clients keep theirs. A client that has sent part of its headers
//!   gets 408.
//! - A client that takes nothing of its answer for [`WRITE_LIMIT`] is cut off, with TLS as without: its
//!   place is another's.
//! - A head has at most [`MAX_HEADERS`] fields and [`MAX_HEAD_BYTES`].

use crate::answer::{PROBLEM_JSON, refuse};
use crate::probe;
use crate::write_timeout::WriteTimeout;
use api::{ErrorCode, Problem};
use axum::Router;
use axum::body::Body;
use axum::extract::{FromRequestParts, Request};
use axum::http::request::Parts;
use axum::http::{HeaderValue, StatusCode, header};
use axum::response::Response;
use hyper::body::Incoming;
use hyper_util::rt::{TokioIo, TokioTimer};
use std::convert::Infallible;
use std::future::Future;
use std::net::{IpAddr, Ipv4Addr};
use std::pin::Pin;
use std::sync::atomic::{AtomicU8, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tower::ServiceExt;

/// Connections beyond the limit on which peers are still served; fewer where the process has few descriptors.
pub const RESERVE: usize = 64;
/// Descriptors that clients never get.
const FOR_FILES: u64 = 320;
/// How long a handshake or the head of a request may take.
pub const HEAD_LIMIT: Duration = Duration::from_secs(10);
/// How long a connection may be idle between two requests.
pub const IDLE_LIMIT: Duration = Duration::from_secs(120);
/// How long a client may read nothing while its answer waits.
pub const WRITE_LIMIT: Duration = Duration::from_secs(60);
/// The most fields of a head.
pub const MAX_HEADERS: usize = 100;
/// The largest head.
pub const MAX_HEAD_BYTES: usize = 64 * 1024;
/// After an error of accepting (no file descriptors, mostly).
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// How many connections there may be, and are.
#[derive(Debug)]
pub struct Limit {
    most: AtomicUsize,
    share: Share,
    open: AtomicUsize,
    refused: AtomicU64,
    overflow: OnceLock<Arc<dyn Overflow>>,
}

/// A program's say in the requests that arrive beyond the limit.
pub trait Overflow: std::fmt::Debug + Send + Sync {
    /// Whether the request is served on the reserve. If not, it is refused.
    fn admits(&self, request: &Request) -> bool;
}

/// What connections may take of the file descriptors of their process.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Share {
    most: usize,
    reserve: usize,
}

impl Share {
    /// PURE. The rest is for the log, snapshots and the database, which must never find none left, and for what the
    /// process asks of others: a follower takes a second descriptor for each request that it forwards.
    fn of(descriptors: u64) -> Share {
        let most = (descriptors.saturating_sub(FOR_FILES) / 2).max(descriptors / 8);
        let reserve = descriptors / 16;
        Share { most: most as usize, reserve: (reserve as usize).min(RESERVE) }
    }
}

impl Limit {
    /// At most so many, and no more than this process has descriptors for.
    pub fn new(most: usize) -> Arc<Limit> {
        let share = Share::of(program::descriptors::limit());
        Arc::new(Limit {
            most: AtomicUsize::new(most.min(share.most)),
            share,
            open: AtomicUsize::new(0),
            refused: AtomicU64::new(0),
            overflow: OnceLock::new(),
        })
    }

    /// Lets `overflow` decide on requests beyond the limit. Only the first call counts.
    pub fn on_overflow(&self, overflow: Arc<dyn Overflow>) {
        let _ = self.overflow.set(overflow);
    }

    fn turns_away(&self, request: &Request) -> bool {
        self.open() > self.most() && !self.overflow.get().is_some_and(|overflow| overflow.admits(request))
    }

    /// Another bound from now on; connections that are open stay.
    pub fn set(&self, most: usize) {
        self.most.store(most.min(self.share.most), Ordering::Relaxed);
    }

    /// The bound.
    pub fn most(&self) -> usize {
        self.most.load(Ordering::Relaxed)
    }

    /// Connections that are open.
    pub fn open(&self) -> usize {
        self.open.load(Ordering::Relaxed)
    }

    /// Connections that were closed or told to come again since the start.
    pub fn refused(&self) -> u64 {
        self.refused.load(Ordering::Relaxed)
    }

    fn enter(self: &Arc<Self>) -> Option<OpenConnection> {
        let before = self.open.fetch_add(1, Ordering::AcqRel);
        let most = self.most();
        let from = Ipv4Addr::UNSPECIFIED.into();
        let place = OpenConnection { limit: Arc::clone(self), is_beyond: before >= most, from };
        if before >= most {
            self.refused.fetch_add(1, Ordering::Relaxed);
        }
        (before < most.saturating_add(self.share.reserve)).then_some(place)
    }
}

/// A connection's place; it is free again when this is dropped.
struct OpenConnection {
    limit: Arc<Limit>,
    /// Beyond the limit, on the reserve.
    is_beyond: bool,
    from: IpAddr,
}

impl Drop for OpenConnection {
    fn drop(&mut self) {
        self.limit.open.fetch_sub(1, Ordering::AcqRel);
    }
}

/// Gives what the next connection's TLS begins with: a renewed certificate counts at once.
pub type Tls = Arc<dyn Fn() -> TlsAcceptor + Send + Sync>;

/// Marks a connection whose other end showed a certificate that the TLS of this program demands.
#[derive(Debug, Clone, Copy)]
pub struct CertifiedPeer;

/// The address that a request came from. Behind a proxy it is the proxy's.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CameFrom(pub IpAddr);

impl<S: Sync> FromRequestParts<S> for CameFrom {
    type Rejection = Infallible;

    async fn from_request_parts(parts: &mut Parts, _state: &S) -> Result<Self, Infallible> {
        // None is there only where no socket is, in tests of a router.
        Ok(parts.extensions.get().copied().unwrap_or(CameFrom(Ipv4Addr::UNSPECIFIED.into())))
    }
}

/// Serves until `stop`, then lets the requests in flight end.
pub async fn serve(
    listener: TcpListener,
    router: Router,
    limit: Arc<Limit>,
    tls: Option<Tls>,
    stop: CancellationToken,
) {
    let tasks = TaskTracker::new();
    let mut failures: u64 = 0;
    loop {
        let accepted = tokio::select! {
            () = stop.cancelled() => break,
            accepted = listener.accept() => accepted,
        };
        let (tcp, from) = match accepted {
            Ok(accepted) => accepted,
            Err(error) => {
                failures += 1;
                // It may go on for long, many times a second.
                if failures.is_power_of_two() {
                    tracing::warn!(%error, failures, "can't accept a connection");
                }
                tokio::time::sleep(ACCEPT_PAUSE).await;
                continue;
            }
        };
        let Some(mut place) = limit.enter() else { continue };
        if let Err(error) = tcp.set_nodelay(true) {
            tracing::debug!(%error, "a connection broke while it was accepted");
            continue;
        }
        place.from = from.ip().to_canonical();
        tasks.spawn(connection(tcp, place, router.clone(), tls.clone(), LIMITS, stop.clone()));
    }
    drop(listener);
    tasks.close();
    tasks.wait().await;
}

async fn connection<S>(
    stream: S,
    place: OpenConnection,
    router: Router,
    tls: Option<Tls>,
    limits: Limits,
    stop: CancellationToken,
) where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let stream = WriteTimeout::new(stream, limits.write);
    let Some(tls) = tls else {
        return speak(stream, place, router, limits.head, false, stop).await;
    };
    match tokio::time::timeout(limits.head, tls().accept(stream)).await {
        Ok(Ok(stream)) => {
            // The verifier took it, so an authority of its config has signed it.
            let certified = stream.get_ref().1.peer_certificates().is_some();
            speak(stream, place, router, limits.head, certified, stop).await;
        }
        Ok(Err(error)) => tracing::debug!(%error, "a TLS handshake failed"),
        Err(_) => tracing::debug!("a TLS handshake took too long"),
    }
}

/// How long a client may take.
#[derive(Clone, Copy)]
struct Limits {
    head: Duration,
    write: Duration,
}

const LIMITS: Limits = Limits { head: HEAD_LIMIT, write: WRITE_LIMIT };

async fn speak<S>(
    stream: S,
    place: OpenConnection,
    router: Router,
    head_limit: Duration,
    certified: bool,
    stop: CancellationToken,
) where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let phase = Arc::new(AtomicU8::new(WAITING));
    let paced = Paced {
        stream,
        phase: Arc::clone(&phase),
        head_limit,
        deadline: Some(Box::pin(tokio::time::sleep(head_limit))),
        begun: false,
    };
    // The upgraded connection outlives this task: the place goes with it.
    let place = Arc::new(place);
    let service = hyper::service::service_fn(move |request: Request<Incoming>| {
        let mut request = request.map(Body::new);
        probe::options_as_get(&mut request);
        let is_probe = probe::is_probe(request.uri().path());
        phase.store(if is_probe { PROBED } else { SERVING }, Ordering::Release);
        let (router, phase, place) = (router.clone(), Arc::clone(&phase), Arc::clone(&place));
        async move {
            if certified {
                request.extensions_mut().insert(CertifiedPeer);
            }
            request.extensions_mut().insert(CameFrom(place.from));
            request.extensions_mut().insert(ConnectionPermit(Arc::clone(&place)));
            let of_peer = request.uri().path().starts_with("/raft/");
            let response = if place.is_beyond && !of_peer && !is_probe && place.limit.turns_away(&request) {
                crowded(place.limit.most())
            } else {
                router.oneshot(request).await.unwrap_or_else(|never| match never {})
            };
            let upgraded = response.status() == StatusCode::SWITCHING_PROTOCOLS;
            phase.store(if upgraded { UPGRADED } else { WAITING }, Ordering::Release);
            if is_probe {
                // Nobody else wakes the connection to read on.
                std::future::poll_fn(|context| {
                    context.waker().wake_by_ref();
                    Poll::Ready(())
                })
                .await;
            }
            Ok::<_, Infallible>(response)
        }
    });
    let mut builder = hyper::server::conn::http1::Builder::new();
    builder
        .timer(TokioTimer::new())
        .header_read_timeout(IDLE_LIMIT)
        .max_headers(MAX_HEADERS)
        .max_buf_size(MAX_HEAD_BYTES);
    let connection = builder.serve_connection(TokioIo::new(paced), service).with_upgrades();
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

/// Keeps a connection's place: an upgrade takes it along.
#[derive(Clone)]
pub struct ConnectionPermit(#[allow(dead_code)] Arc<OpenConnection>);

fn crowded(most: usize) -> Response {
    let why = format!(
        "the limit of {most} open connections is reached (on a coordinator, `max_concurrent_connections`, or less where the process may open few files); nothing was done, try again"
    );
    let mut response = refuse(&Problem::new(ErrorCode::Overloaded, why));
    response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
    response
}

const WAITING: u8 = 0;
const SERVING: u8 = 1;
const UPGRADED: u8 = 2;
/// Serving a probe. Some close their side once they have asked (`nc`), which from anybody else means that the client
/// has gone and nothing more needs to be done for it. So nothing is read until it has its answer.
const PROBED: u8 = 3;

/// The response to a client whose headers arrived too slowly, as it is sent.
fn too_slow(limit: Duration) -> Vec<u8> {
    let why = format!("the request's headers were not complete after {} s", limit.as_secs_f64());
    let problem = Problem::new(ErrorCode::RequestTimeout, why);
    let body = serde_json::to_string(&problem).unwrap_or_default();
    let head = "HTTP/1.1 408 Request Timeout\r\nconnection: close\r\ncontent-type";
    format!("{head}: {PROBLEM_JSON}\r\ncontent-length: {}\r\n\r\n{body}", body.len()).into_bytes()
}

/// A stream that gives a client `head_limit` for each head, from its first byte (the first head:
/// from the beginning of the connection).
struct Paced<S> {
    stream: S,
    phase: Arc<AtomicU8>,
    head_limit: Duration,
    deadline: Option<Pin<Box<tokio::time::Sleep>>>,
    /// Something of the head has come.
    begun: bool,
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncRead for Paced<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<std::io::Result<()>> {
        if self.phase.load(Ordering::Acquire) == PROBED {
            (self.deadline, self.begun) = (None, false);
            return Poll::Pending;
        }
        let filled = buffer.filled().len();
        let read = Pin::new(&mut self.stream).poll_read(context, buffer);
        if self.phase.load(Ordering::Acquire) != WAITING {
            (self.deadline, self.begun) = (None, false);
            return read;
        }
        if read.is_ready() && buffer.filled().len() > filled {
            self.begun = true;
            let limit = self.head_limit;
            self.deadline.get_or_insert_with(|| Box::pin(tokio::time::sleep(limit)));
        }
        let over = self.deadline.as_mut().is_some_and(|deadline| deadline.as_mut().poll(context).is_ready());
        if over && read.is_pending() {
            if self.begun {
                // It fits into what the system buffers; a client that has not read before is not waited for.
                let answer = too_slow(self.head_limit);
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

impl<S: AsyncWrite + Unpin> AsyncWrite for Paced<S> {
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
mod tests {
    use super::*;
    use axum::routing::get;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpStream;

    struct Serving {
        address: std::net::SocketAddr,
        limit: Arc<Limit>,
        stop: CancellationToken,
        task: tokio::task::JoinHandle<()>,
    }

    impl Serving {
        async fn start(most: usize) -> Serving {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let address = listener.local_addr().unwrap();
            let (limit, stop) = (Limit::new(most), CancellationToken::new());
            let router = Router::new()
                .route("/", get(|| async { "served" }))
                .route("/raft/x", get(|| async { "served a peer" }))
                .route(
                    "/api/health",
                    get(|| async {
                        tokio::task::yield_now().await;
                        "well"
                    }),
                );
            let task = tokio::spawn(serve(listener, router, limit.clone(), None, stop.clone()));
            Serving { address, limit, stop, task }
        }

        async fn connect(&self) -> TcpStream {
            TcpStream::connect(self.address).await.unwrap()
        }

        async fn end(self) {
            self.stop.cancel();
            self.task.await.unwrap();
        }
    }

    async fn ask(stream: &mut TcpStream, path: &str) -> String {
        stream.write_all(format!("GET {path} HTTP/1.1\r\nhost: x\r\n\r\n").as_bytes()).await.unwrap();
        let mut bytes = vec![0; 4096];
        let read = stream.read(&mut bytes).await.unwrap();
        String::from_utf8_lossy(&bytes[..read]).into_owned()
    }

    #[test]
    fn clients_leave_descriptors_for_files_and_peers() {
        for descriptors in [64, 160, 256, 1_024, 4_096, 65_536] {
            let Share { most, reserve } = Share::of(descriptors);
            // Each client may cost a second one; the Prometheus port has a share of its own.
            let taken = (2 * most + reserve + most.min(64) + reserve) as u64;
            assert!(most >= 8 && taken + (descriptors / 2).min(128) <= descriptors, "{descriptors}: {most}");
        }
        assert!(Share::of(65_536).most >= 10_000, "the default of a coordinator");
        assert_eq!(Share::of(u64::MAX).reserve, RESERVE);
    }

    #[tokio::test]
    async fn beyond_the_limit_only_peers_and_probes_are_served_and_the_others_are_told() {
        let serving = Serving::start(2).await;
        let (mut one, mut two) = (serving.connect().await, serving.connect().await);
        assert!(ask(&mut one, "/").await.ends_with("served"));
        assert!(ask(&mut two, "/").await.ends_with("served"));
        let mut three = serving.connect().await;
        let refused = ask(&mut three, "/").await.to_lowercase();
        assert!(refused.starts_with("http/1.1 503"), "{refused}");
        assert!(refused.contains("retry-after: ") && refused.contains("connection: close"), "{refused}");
        assert!(
            refused.contains("overloaded") && refused.contains("max_concurrent_connections"),
            "{refused}"
        );
        let mut peer = serving.connect().await;
        assert!(ask(&mut peer, "/raft/x").await.ends_with("served a peer"));
        assert!(ask(&mut peer, "/api/health").await.ends_with("well"), "a crowd is no illness");
        drop((one, two, three, peer));
        let begun = std::time::Instant::now();
        while serving.limit.open() > 0 {
            assert!(begun.elapsed() < Duration::from_secs(20), "places are not given back");
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        assert!(ask(&mut serving.connect().await, "/").await.ends_with("served"), "there is room again");
        assert_eq!(serving.limit.refused(), 2);
        serving.end().await;
    }

    #[tokio::test]
    async fn a_probe_that_closes_its_side_gets_its_answer_and_one_that_does_not_may_ask_again() {
        let serving = Serving::start(2).await;
        let mut closing = serving.connect().await;
        closing.write_all(b"OPTIONS / HTTP/1.0\r\n\r\n").await.unwrap();
        closing.shutdown().await.unwrap();
        let mut answer = String::new();
        closing.read_to_string(&mut answer).await.unwrap();
        assert!(answer.starts_with("HTTP/1.0 200") && answer.ends_with("well"), "{answer}");
        let mut kept = serving.connect().await;
        for (path, served) in [("/api/health", "well"), ("/", "served"), ("/api/health", "well")] {
            assert!(ask(&mut kept, path).await.ends_with(served), "{path}");
        }
        drop(kept);
        serving.end().await;
    }

    #[tokio::test]
    async fn beyond_the_reserve_connections_are_closed() {
        let serving = Serving::start(1).await;
        let mut held = Vec::new();
        for _ in 0..=RESERVE {
            let mut stream = serving.connect().await;
            assert!(!ask(&mut stream, "/raft/x").await.is_empty());
            held.push(stream);
        }
        let mut stream = serving.connect().await;
        let mut byte = [0];
        assert!(matches!(stream.read(&mut byte).await, Ok(0) | Err(_)), "it is closed unread");
        serving.end().await;
    }

    #[tokio::test]
    async fn oversized_heads_are_refused() {
        let serving = Serving::start(8).await;
        for (head, status) in [
            (format!("GET / HTTP/1.1\r\nhost: x\r\nx: {}\r\n\r\n", "a".repeat(2 * MAX_HEAD_BYTES)), "431"),
            (format!("GET / HTTP/1.1\r\nhost: x\r\n{}\r\n", "a: b\r\n".repeat(2 * MAX_HEADERS)), "431"),
            ("\u{0}\u{1}garbage\r\n\r\n".to_owned(), "400"),
        ] {
            let mut stream = serving.connect().await;
            let _ = stream.write_all(head.as_bytes()).await;
            let mut bytes = vec![0; 1024];
            let read = stream.read(&mut bytes).await.unwrap_or(0);
            let answer = String::from_utf8_lossy(&bytes[..read]).into_owned();
            assert!(read == 0 || answer.contains(status), "{answer}");
        }
        assert!(
            ask(&mut serving.connect().await, "/").await.ends_with("served"),
            "and nothing else happened"
        );
        serving.end().await;
    }

    #[tokio::test]
    async fn a_slow_head_is_cut_off_and_an_idle_connection_is_not() {
        let head_limit = Duration::from_millis(200);
        let limits = Limits { head: head_limit, ..LIMITS };
        let (mut client, server) = tokio::io::duplex(1024);
        let limit = Limit::new(1);
        let router = Router::new().route("/", get(|| async { "served" }));
        let stop = CancellationToken::new();
        let place = limit.enter().unwrap();
        let task = tokio::spawn(connection(server, place, router, None, limits, stop));
        let request = b"GET / HTTP/1.1\r\nhost: x\r\n\r\n";
        client.write_all(request).await.unwrap();
        let mut bytes = vec![0; 1024];
        assert!(client.read(&mut bytes).await.unwrap() > 0);
        // Idle for longer than a head may take: still served.
        tokio::time::sleep(3 * head_limit).await;
        client.write_all(request).await.unwrap();
        assert!(client.read(&mut bytes).await.unwrap() > 0);
        // A head that never ends, byte by byte: cut off.
        client.write_all(b"GET / HTTP/1.1\r\nx: ").await.unwrap();
        let begun = std::time::Instant::now();
        while client.write_all(b"x").await.is_ok() {
            assert!(begun.elapsed() < Duration::from_secs(20), "a head that never ends is read for ever");
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        task.await.unwrap();
        assert_eq!(limit.open(), 0);
        let mut told = Vec::new();
        let _ = client.read_to_end(&mut told).await;
        let told = String::from_utf8_lossy(&told).to_lowercase();
        assert!(told.starts_with("http/1.1 408") && told.contains("request_timeout"), "{told}");
    }

    const REQUEST: &[u8] = b"GET / HTTP/1.1\r\nhost: x\r\n\r\n";
    const TAKES_SLOWLY: Duration = Duration::from_millis(50);

    /// A connection that answers with so many bytes, through a pipe of `pipe_bytes`.
    fn answering(
        bytes: usize,
        pipe_bytes: usize,
        tls: Option<Tls>,
    ) -> (tokio::io::DuplexStream, Arc<Limit>, tokio::task::JoinHandle<()>) {
        let limits = Limits { write: Duration::from_millis(200), ..LIMITS };
        let (client, server) = tokio::io::duplex(pipe_bytes);
        let limit = Limit::new(1);
        let router = Router::new().route("/", get(move || async move { "s".repeat(bytes) }));
        let place = limit.enter().unwrap();
        let stop = CancellationToken::new();
        let task = tokio::spawn(connection(server, place, router, tls, limits, stop));
        (client, limit, task)
    }

    /// Takes slowly, for longer than the limit in all: that is no reason. Then it takes nothing any more.
    async fn is_cut_off_once_it_takes_nothing(
        mut client: tokio::io::DuplexStream,
        limit: &Limit,
        task: tokio::task::JoinHandle<()>,
    ) {
        let mut bytes = vec![0; 1024];
        for _ in 0..8 {
            assert!(client.read(&mut bytes).await.unwrap() > 0);
            tokio::time::sleep(TAKES_SLOWLY).await;
        }
        assert_eq!(limit.open(), 1);
        tokio::time::timeout(Duration::from_secs(20), task).await.expect("it is cut off").unwrap();
        assert_eq!(limit.open(), 0);
    }

    #[tokio::test]
    async fn a_client_that_does_not_read_its_answer_gives_its_place_back() {
        let (mut client, limit, task) = answering(600_000, 1024, None);
        client.write_all(REQUEST).await.unwrap();
        is_cut_off_once_it_takes_nothing(client, &limit, task).await;
    }

    /// TLS for a server, and a client that trusts it.
    fn tls() -> (Tls, tokio_rustls::TlsConnector) {
        let _ = rustls::crypto::ring::default_provider().install_default();
        let made = rcgen::generate_simple_self_signed(vec!["node".to_owned()]).unwrap();
        let (cert, key) = (made.cert.der().clone(), made.signing_key.serialize_der());
        let mut roots = rustls::RootCertStore::empty();
        roots.add(cert.clone()).unwrap();
        let client = rustls::ClientConfig::builder().with_root_certificates(roots).with_no_client_auth();
        let key = rustls::pki_types::PrivatePkcs8KeyDer::from(key);
        let server = rustls::ServerConfig::builder()
            .with_no_client_auth()
            .with_single_cert(vec![cert], key.into())
            .unwrap();
        let acceptor = TlsAcceptor::from(Arc::new(server));
        (Arc::new(move || acceptor.clone()), Arc::new(client).into())
    }

    /// The whole answer lies in TLS' own buffer: it waits in a flush, and no write is under way.
    #[tokio::test]
    async fn a_client_that_does_not_read_what_tls_has_buffered_gives_its_place_back() {
        let (tls, connector) = tls();
        let (client, limit, task) = answering(40_000, 1024, Some(tls));
        let mut client = connector.connect("node".try_into().unwrap(), client).await.unwrap();
        client.write_all(REQUEST).await.unwrap();
        client.flush().await.unwrap();
        is_cut_off_once_it_takes_nothing(client.into_inner().0, &limit, task).await;
    }

    /// All was taken; the farewell of TLS was not.
    #[tokio::test]
    async fn a_client_that_does_not_take_the_close_gives_its_place_back() {
        let (tls, connector) = tls();
        let (client, limit, task) = answering(100, 16, Some(tls));
        let client = connector.connect("node".try_into().unwrap(), client).await.unwrap();
        let (mut reader, mut writer) = tokio::io::split(client);
        let ask = async {
            writer.write_all(b"GET / HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n").await.unwrap();
            writer.flush().await.unwrap();
        };
        let hear = async {
            let mut answer = Vec::new();
            while !answer.ends_with(b"ss") {
                answer.push(reader.read_u8().await.unwrap());
            }
        };
        tokio::join!(ask, hear);
        tokio::time::timeout(Duration::from_secs(20), task).await.expect("it is cut off").unwrap();
        assert_eq!(limit.open(), 0);
        drop((reader, writer));
    }
}
