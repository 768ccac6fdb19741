use super::*;
use axum::Router;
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
        let task = tokio::spawn(serve(listener, router.into(), limit.clone(), None, stop.clone()));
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
    for descriptors in [64, 160, 256, 1_024, 4_096, 12_000] {
        let Capacity { most, reserve } = Capacity::for_descriptors(descriptors);
        // Each client may cost a second one; the Prometheus port has its own share.
        let taken = (2 * most + reserve + most.min(64) + reserve) as u64;
        assert!(most >= 8 && taken + (descriptors / 2).min(128) <= descriptors, "{descriptors}: {most}");
    }
    assert!(Capacity::for_descriptors(65_536).most >= 25_000, "the default of a coordinator");
    assert_eq!(Capacity::for_descriptors(u64::MAX).reserve, RESERVE);
}

#[test]
fn many_connections_share_the_descriptors_for_forwarding() {
    for descriptors in [16_384, 20_000, 65_536] {
        let limit = Limit::with_descriptors(usize::MAX, descriptors);

        let mut forwards = Vec::from_iter(std::iter::from_fn(|| limit.begin_forward()));

        assert!(limit.most() as u64 > descriptors / 2);
        assert!((limit.most() + forwards.len()) as u64 + FOR_FILES < descriptors);
        forwards.pop();
        assert!(limit.begin_forward().is_some());
    }
}

#[test]
fn the_limit_that_binds_and_the_busiest_address_are_known() {
    let limit = Limit::with_descriptors(10_000, 256);
    assert_eq!((limit.most(), limit.binding_file_limit()), (32, Some(256)));
    limit.set(8);
    assert_eq!((limit.most(), limit.binding_file_limit()), (8, None));

    let [quiet, busy] = [2, 1].map(|last| IpAddr::from([192, 0, 2, last]));
    let places = [busy, quiet, busy].map(|from| limit.enter(from));
    assert_eq!(limit.busiest_address(), Some((busy, 2)));
    drop(places);
    assert_eq!(limit.busiest_address(), None);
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
    assert!(refused.contains("overloaded") && refused.contains("max_concurrent_connections"), "{refused}");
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
    assert!(ask(&mut serving.connect().await, "/").await.ends_with("served"), "and nothing else happened");
    serving.end().await;
}

#[tokio::test]
async fn a_slow_head_is_cut_off_and_an_idle_connection_is_not() {
    let head_limit = Duration::from_millis(200);
    let limits = Timeouts { head: head_limit, ..TIMEOUTS };
    let (mut client, server) = tokio::io::duplex(1024);
    let limit = Limit::new(1);
    let router = Router::new().route("/", get(|| async { "served" }));
    let stop = CancellationToken::new();
    let place = limit.enter(Ipv4Addr::LOCALHOST.into()).unwrap();
    let task = tokio::spawn(connection(server, place, router.into(), None, limits, stop));
    let request = b"GET / HTTP/1.1\r\nhost: x\r\n\r\n";
    client.write_all(request).await.unwrap();
    let mut bytes = vec![0; 1024];
    assert!(client.read(&mut bytes).await.unwrap() > 0);
    // Idle for longer than a head may take, after a stray empty line: still served.
    client.write_all(b"\r\n").await.unwrap();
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

/// A connection whose answer has the given size, through a pipe of `pipe_bytes`.
fn answering(
    bytes: usize,
    pipe_bytes: usize,
    tls: Option<Tls>,
) -> (tokio::io::DuplexStream, Arc<Limit>, tokio::task::JoinHandle<()>) {
    let limits = Timeouts { write: Duration::from_millis(200), ..TIMEOUTS };
    let (client, server) = tokio::io::duplex(pipe_bytes);
    let limit = Limit::new(1);
    let router = Router::new().route("/", get(move || async move { "s".repeat(bytes) }));
    let place = limit.enter(Ipv4Addr::LOCALHOST.into()).unwrap();
    let stop = CancellationToken::new();
    let task = tokio::spawn(connection(server, place, router.into(), tls, limits, stop));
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
    let made = rcgen::generate_simple_self_signed(vec!["node".to_owned()]).unwrap();
    let (cert, key) = (made.cert.der().clone(), made.signing_key.serialize_der());
    let mut roots = rustls::RootCertStore::empty();
    roots.add(cert.clone()).unwrap();
    let client = program::tls::client().with_root_certificates(roots).with_no_client_auth();
    let key = rustls::pki_types::PrivatePkcs8KeyDer::from(key);
    let server =
        program::tls::server().with_no_client_auth().with_single_cert(vec![cert], key.into()).unwrap();
    let acceptor = TlsAcceptor::from(Arc::new(server));
    (Arc::new(move || acceptor.clone()), Arc::new(client).into())
}

/// The whole answer is in TLS' own buffer: it waits in a flush, and no write is under way.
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
