//! Peers talk on the API port: an HTTP upgrade, then length-delimited frames.
//!
//! Each node opens one connection to every peer, and sends its messages only on that connection. It receives on the
//! connection that the peer opened. A frame is a length (4 bytes, big-endian), a kind, and a payload. The kinds are
//! Raft messages (many per frame), a pulse (the sender's status and clock), the echo of a pulse, which measures the
//! round trip, and a goodbye. A process says goodbye only if it ends on purpose, so observers can tell a stop from a
//! crash.
//!
//! A handshake precedes the first frame: cluster, node id, incarnation, boot counter and nonce. A caller that is not a
//! member is refused before any of its frames is parsed.
//!
//! Messages may be lost (a full queue, a broken connection), and Raft repeats those that matter. Heartbeats and votes
//! overtake entries (`super::queue`). The sending tasks never wait behind clients' requests ([`crate::threads`]).
//!
//! The set of peers follows the membership in the log ([`Transport::follow_roster`]): a connection begins when a member
//! is added, and ends when it is removed. A process that calls after its removal, or from a data directory that was
//! rolled back, is told so in the response to its handshake. That conclusion is the peer's *verdict*
//! ([`RefusalEffect`]).
//!
//! A *boot* is the pair of boot counter and nonce, which identifies one process of a node. The *owner thread* is the
//! thread of the `Driver`, which owns the replica. It calls the transport to send, and receives through its [`Inbox`].

mod admission;

use crate::raft::dial::{self, Greeting};
use crate::raft::frames::{
    Frames, KIND_ECHO, KIND_GOODBYE, KIND_MESSAGES, KIND_PULSE, frame, invalid, pack, unpack,
};
use crate::raft::handshake::{HANDSHAKE, Handshake, PeerHealth, PeerState, VERDICT};
use crate::raft::identity::Member;
use crate::raft::inbox::{Inbox, Input};
use crate::raft::member_directory::MemberDirectory;
use crate::raft::peer_http::PeerHttp;
use crate::raft::pulse::{Pulse, Trouble};
use crate::raft::queue::{Queue, Sender, queue};
use crate::raft::snapshots::{SnapshotName, Snapshots};
use admission::Caller;
use api::cluster::{Goodbye, PeerStatus};
use api::installation::Installation;
use api::report::LinkFault;
use api::witness::LinkQuality;
use axum::body::Body;
use axum::http::{Request, Response, StatusCode, header};
use bytes::BytesMut;
use coordinator_config::access::outbound::Outbound;
use coordinator_config::access::peers::CHALLENGE;
use coordinator_core::awake::Awake;
use coordinator_core::members::admission::{PeerRecord, shows_participation};
use coordinator_telemetry::{Direction, Telemetry};
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use listener::connections::ConnectionPermit;
use parking_lot::{Mutex, RwLock};
use program::condition::Reason;
use raft::eraftpb::{Message, MessageType};
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

pub use crate::raft::handshake::RefusalEffect;

/// The path of the upgrade.
pub const CONNECT_PATH: &str = "/raft/connect";
const PROTOCOL: &str = "holdfast-raft-1";
const PULSE_EVERY: Duration = Duration::from_millis(100);
/// A longer pause between two echoes counts as an interruption of the link. It suggests a lost packet, which TCP sends
/// again after 200 ms.
const INTERRUPTION_MS: u64 = 280;
/// The first pause between attempts to connect. It doubles with each failure, up to `MAX_RECONNECT_PAUSE`.
const RECONNECT_PAUSE: Duration = Duration::from_millis(20);
const MAX_RECONNECT_PAUSE: Duration = Duration::from_millis(500);
/// The first pause after an established connection broke. If the peer has exited, the next attempt is refused, and that
/// refusal starts the failover. So a short pause makes the failover fast.
const PAUSE_AFTER_BREAK: Duration = Duration::from_millis(1);
/// A connection that is silent for this long is closed.
const SILENCE_LIMIT: Duration = Duration::from_secs(3);
/// The owner thread reads the clock every 10 ms. A longer gap than this means that this process was paused.
const AWAKE_STEP_MS: u64 = 200;
/// How long DNS caches may give a new process's former address, or none. Kubernetes caches answers for 30 s.
const DNS_CACHE_LIMIT: Duration = Duration::from_secs(60);
/// How long a stopping node waits for its goodbyes to be sent.
const GOODBYE_LIMIT: Duration = Duration::from_millis(500);

/// What this node says of itself in a handshake.
#[derive(Debug, Clone)]
pub struct LocalPeer {
    pub cluster_id: String,
    pub member: Member,
    /// How often this node was started.
    pub boot_counter: u64,
    /// A random number that is unique to this start.
    pub boot_nonce: u64,
    /// This node's status until the owner thread first calls [`Transport::set_pulse`]. A handshake may need it earlier.
    pub first_pulse: Pulse,
}

/// Another member, to which this node keeps a connection.
struct Peer {
    raft_id: u64,
    member: Member,
    /// The messages that wait to be sent to the peer.
    queue: Sender,
    state: Mutex<PeerState>,
    /// When the peer was added, by [`Transport::now_ms`].
    added_at_ms: u64,
    /// Cancelled when the peer is removed from the members, or the transport ends.
    end: CancellationToken,
}

/// How an attempt to connect to a peer and send to it has ended.
struct EndedAttempt {
    /// How long the connection lasted. `None` if no connection was made.
    connected_for: Option<Duration>,
    /// `None` if the connection ended because the queue was closed.
    error: Option<std::io::Error>,
}

/// The transport's callbacks into the node. They pass on the peers' verdicts, and keep the peers' boots on disk.
pub trait Listener: Send + Sync {
    /// Reports that a peer has refused this node for good.
    fn on_refusal(&self, verdict: RefusalEffect, why: String);
    /// Durably records the boot counter and nonce of a peer's process that takes part in Raft.
    fn record_boot(&self, raft_id: u64, boot: (u64, u64));
    /// The boot counter and nonce that were last recorded for a peer.
    fn recorded_boot(&self, raft_id: u64) -> Option<(u64, Option<u64>)>;
}

/// The connections to all peers.
pub struct Transport {
    local: LocalPeer,
    directory: Arc<MemberDirectory>,
    peers: RwLock<HashMap<u64, Arc<Peer>>>,
    /// The runtime of the connections to peers. It is kept here because any thread may add a member.
    runtime: tokio::runtime::Handle,
    /// Receives refusals of this node, and records the peers' processes.
    listener: Arc<dyn Listener>,
    inbox: Inbox,
    /// This node's current status.
    pulse: RwLock<Pulse>,
    telemetry: Telemetry,
    end: CancellationToken,
    connect_timeout: Duration,
    /// Attempts that fail in a row before the log says that a peer can't be reached.
    retry_limit: u32,
    snapshots: Snapshots,
    outbound: Outbound,
    http: PeerHttp,
    /// True while a snapshot is fetched; one at a time.
    fetching: Arc<AtomicBool>,
    /// Counts connections, so that their lines in the log can be told apart.
    connection_count: AtomicU64,
    /// Cancelled when this process ends on purpose.
    leaving: CancellationToken,
    /// Notified whenever a peer has received the goodbye.
    goodbye_sent: Notify,
    began: Instant,
    /// The clock behind [`Transport::now_ms`].
    awake: Mutex<Awake>,
}

impl Transport {
    /// Starts a connection to every peer of the roster.
    pub fn start(
        local: LocalPeer,
        directory: Arc<MemberDirectory>,
        inbox: Inbox,
        telemetry: Telemetry,
        connect_timeout: Duration,
        retry_limit: u32,
        snapshots: Snapshots,
        outbound: Outbound,
        end: CancellationToken,
        listener: Arc<dyn Listener>,
    ) -> Result<Arc<Transport>, String> {
        let transport = Arc::new(Transport {
            pulse: RwLock::new(local.first_pulse.clone()),
            local,
            directory,
            peers: RwLock::default(),
            runtime: crate::threads::peers()?,
            listener,
            inbox,
            telemetry,
            end,
            connect_timeout,
            retry_limit,
            snapshots,
            http: PeerHttp::new(outbound.clone()),
            outbound,
            fetching: Arc::default(),
            connection_count: AtomicU64::new(0),
            leaving: CancellationToken::new(),
            goodbye_sent: Notify::new(),
            began: Instant::now(),
            awake: Mutex::new(Awake::new(AWAKE_STEP_MS)),
        });

        transport.follow_roster();
        Ok(transport)
    }

    /// The clock that measures a peer's silence. It leaves out pauses of this process. The owner thread reads
    /// it every tick.
    pub fn now_ms(&self) -> u64 {
        let (awake_ms, _was_paused) = self.awake.lock().advance(self.began.elapsed().as_millis() as u64);
        awake_ms
    }

    /// Begins and ends connections, so that there is one to every other member of the *roster*, which is the list in
    /// the member directory.
    pub fn follow_roster(self: &Arc<Self>) {
        let members = self.directory.members_to_connect();
        let wanted: HashMap<u64, Member> = members
            .into_iter()
            .filter(|m| {
                (&m.node_id, &m.incarnation) != (&self.local.member.node_id, &self.local.member.incarnation)
            })
            .map(|m| (m.raft_id(), m))
            .collect();

        let mut peers = self.peers.write();
        peers.retain(|raft_id, peer| {
            let stays = wanted.contains_key(raft_id);
            if !stays {
                tracing::info!(peer = %peer.member.node_id, "a member was removed; closing its connections");
                peer.end.cancel();
            }
            stays
        });

        for (raft_id, member) in wanted {
            peers.entry(raft_id).or_insert_with(|| {
                let (queue, receiver) = queue();
                let added_at_ms = self.now_ms();
                let end = self.end.child_token();
                let state = PeerState {
                    record: PeerRecord::of(self.listener.recorded_boot(raft_id)),
                    ..PeerState::default()
                };
                let peer =
                    Arc::new(Peer { raft_id, member, queue, state: Mutex::new(state), added_at_ms, end });
                self.runtime.spawn(self.clone().keep_connected(peer.clone(), receiver));
                peer
            });
        }
    }

    fn peer(&self, raft_id: u64) -> Option<Arc<Peer>> {
        self.peers.read().get(&raft_id).cloned()
    }

    /// Queues messages for their peers; what does not fit is dropped and reported.
    pub fn send(&self, messages: Vec<Message>) {
        if messages.is_empty() {
            return;
        }
        let peers = self.peers.read();
        for message in messages {
            let to = message.to;
            let Some(peer) = peers.get(&to) else {
                // A member whose record the machine has not applied yet.
                self.inbox.send(Input::Unreachable(to));
                continue;
            };
            let is_connected = peer.state.lock().connected;
            let was_queued = is_connected && peer.queue.put(message);
            if !was_queued {
                self.inbox.send(Input::Unreachable(to));
            }
        }
    }

    /// Sets this node's current status.
    pub fn set_pulse(&self, pulse: Pulse) {
        let same = *self.pulse.read() == pulse;
        if !same {
            *self.pulse.write() = pulse;
        }
    }

    /// Notifies every peer that this process exits on purpose. Returns once the goodbye was sent to all connected
    /// peers, or after `GOODBYE_LIMIT`.
    pub async fn say_goodbye(&self) {
        self.leaving.cancel();
        let is_done_with = |peer: &Arc<Peer>| {
            let state = peer.state.lock();
            state.goodbye_sent || !state.connected
        };
        let all_done = async {
            while !self.peers.read().values().all(is_done_with) {
                self.goodbye_sent.notified().await;
            }
        };
        if tokio::time::timeout(GOODBYE_LIMIT, all_done).await.is_err() {
            program::passing!(warn, "not every peer was notified that this node is shutting down");
        }
    }

    /// Sets each peer's match index from pairs of Raft id and index. The list is empty on a node that does not lead.
    pub fn set_matched(&self, matched: &[(u64, u64)]) {
        for (raft_id, peer) in self.peers.read().iter() {
            let found = matched.iter().find(|(id, _)| id == raft_id).map(|(_, index)| *index);
            peer.state.lock().match_index = found;
        }
    }

    /// The peers as this node sees them, by node id. Of two incarnations of one node the one
    /// that answers is shown.
    pub fn statuses(&self) -> Vec<PeerStatus> {
        let mut all: Vec<_> = self
            .peers
            .read()
            .values()
            .filter(|p| p.member.node_id != self.local.member.node_id)
            .map(|p| self.status_of(p))
            .collect();
        // A node's reachable incarnation is sorted first, so that `dedup_by` keeps it.
        all.sort_by_key(|status| (status.node_id.clone(), !status.reachable));
        all.dedup_by(|a, b| a.node_id == b.node_id);
        all
    }

    /// The quality of the link to each peer, by node id.
    pub fn link_qualities(&self) -> BTreeMap<String, LinkQuality> {
        let quality_of = |peer: &Arc<Peer>| {
            let state = peer.state.lock();
            let shortest_rtt_ms = state.clock.shortest_rtt().map(|rtt| rtt.as_micros() as f64 / 1e3);
            (peer.member.node_id.clone(), LinkQuality { interruptions: state.interruptions, shortest_rtt_ms })
        };
        self.peers.read().values().map(quality_of).collect()
    }

    /// What is known to keep this node from connecting to each peer, by node id.
    pub fn link_faults(&self) -> BTreeMap<String, LinkFault> {
        let peers = self.peers.read();
        let fault = |peer: &Arc<Peer>| Some((peer.member.node_id.clone(), peer.state.lock().fault.clone()?));
        let mut faults = BTreeMap::from_iter(peers.values().filter_map(fault));

        // Of two incarnations of one node, the one that answers counts.
        for peer in peers.values().filter(|peer| peer.state.lock().connected) {
            faults.remove(&peer.member.node_id);
        }
        faults.remove(&self.local.member.node_id);
        faults
    }

    /// What the wall clock of each connected peer says now, in Unix milliseconds by Raft id. Unlike an offset, this
    /// does not depend on our own wall clock, which may just have been stepped.
    pub fn peer_clocks_ms(&self) -> BTreeMap<u64, i64> {
        let mut clocks_ms = BTreeMap::new();
        for (raft_id, peer) in self.peers.read().iter() {
            let state = peer.state.lock();
            if state.connected
                && let Some((heard_at, peer_clock_ms)) = state.last_clock
            {
                clocks_ms
                    .insert(*raft_id, peer_clock_ms.saturating_add(heard_at.elapsed().as_millis() as i64));
            }
        }
        clocks_ms
    }

    fn status_of(&self, peer: &Peer) -> PeerStatus {
        let state = peer.state.lock();
        PeerStatus {
            node_id: peer.member.node_id.clone(),
            address: self.address_of(peer),
            reachable: state.connected,
            last_contact_ms: state.last_heard_ms.map(|at| self.now_ms().saturating_sub(at)),
            rtt_ms: state.clock.rtt().map(|rtt| (rtt.as_secs_f64() * 1e6).round() / 1e3),
            match_index: state.match_index,
            clock_offset_ms: state.clock.offset_us().map(|us| (us as f64 / 1e3).round() as i64),
            error: state.error.clone(),
            goodbye: state.goodbye_received.map(|(boot_nonce, at)| Goodbye {
                boot_nonce: format!("{boot_nonce:016x}"),
                ago_ms: at.elapsed().as_millis() as u64,
            }),
        }
    }

    fn address_of(&self, peer: &Peer) -> String {
        self.directory.address_of(peer.raft_id).unwrap_or_else(|| peer.member.address.clone())
    }

    /// The health of every peer.
    pub fn health(&self) -> Vec<PeerHealth> {
        let health_of = |peer: &Arc<Peer>| {
            let state = peer.state.lock();
            PeerHealth {
                raft_id: peer.raft_id,
                reachable: state.connected,
                damaged: state.damaged,
                cannot_persist: state.cannot_persist,
                silent_ms: self.now_ms().saturating_sub(state.last_heard_ms.unwrap_or(peer.added_at_ms)),
                match_index: state.match_index,
                machine_version: state.machine_version,
            }
        };
        self.peers.read().values().map(health_of).collect()
    }

    /// Whether this process is new, and DNS caches may still keep it and a running peer from connecting both ways.
    ///
    /// A rollout stops the next node as soon as this one is ready. If that is the leader, the others can elect a new one
    /// only if each reaches the other. Outside a pod, a restart does not change the address.
    pub fn awaits_dns(&self) -> bool {
        let is_in_pod = program::installation::own() == Installation::Kubernetes;
        if !is_in_pod || self.began.elapsed() >= DNS_CACHE_LIMIT {
            return false;
        }

        let now_ms = self.now_ms();
        self.peers.read().values().any(|peer| peer.state.lock().is_half_connected(now_ms))
    }

    /// This node's Raft id.
    pub fn raft_id(&self) -> u64 {
        self.local.member.raft_id()
    }

    /// A client of the peers.
    pub fn http(&self) -> &PeerHttp {
        &self.http
    }

    /// Answers a peer's request to upgrade its connection. If the peer is admitted, a new task receives its frames.
    pub fn accept(self: &Arc<Self>, mut request: Request<Body>) -> Response<Body> {
        let asks_for_upgrade = request.headers().get(header::UPGRADE).is_some_and(|v| v == PROTOCOL);
        if !asks_for_upgrade {
            return refuse(
                StatusCode::UPGRADE_REQUIRED,
                format!("this path only accepts an upgrade to {PROTOCOL}"),
                None,
            );
        }

        let (raft_id, handshake) = match self.admit(request.headers(), Caller::Peer) {
            Ok(found) => found,
            Err(refusal) => {
                refusal.report(request.headers(), request.extensions().get());
                return refuse(StatusCode::CONFLICT, refusal.why, refusal.verdict);
            }
        };
        let Some(peer) = self.peer(raft_id) else {
            return refuse(
                StatusCode::CONFLICT,
                format!("node {} has just been removed", handshake.node_id),
                None,
            );
        };

        let permit = request.extensions().get::<ConnectionPermit>().cloned();
        let upgrade = hyper::upgrade::on(&mut request);
        let transport = self.clone();
        tokio::spawn(async move {
            let Ok(upgraded) = upgrade.await else { return };
            transport.serve_connection(&peer, &handshake, upgraded).await;
            drop(permit);
        });

        let mut response = Response::new(Body::empty());
        *response.status_mut() = StatusCode::SWITCHING_PROTOCOLS;
        let headers = response.headers_mut();
        headers.insert(header::CONNECTION, header::HeaderValue::from_static("upgrade"));
        headers.insert(header::UPGRADE, header::HeaderValue::from_static(PROTOCOL));
        if let Ok(value) = header::HeaderValue::from_bytes(self.handshake().as_bytes()) {
            headers.insert(HANDSHAKE, value);
        }
        response
    }

    /// Receives on a connection that a peer has opened, until that connection ends or the peer is removed.
    async fn serve_connection(&self, peer: &Peer, handshake: &Handshake, upgraded: Upgraded) {
        let connection = self.connection_count.fetch_add(1, Ordering::Relaxed);
        tracing::debug!(peer = %handshake.node_id, connection, "a peer connected");
        peer.state.lock().has_called = true;

        let receiving = self.receive(peer, handshake.boot(), TokioIo::new(upgraded));
        tokio::select! {
            _ = peer.end.cancelled() => {}
            result = receiving => {
                if let Err(why) = &result && why.kind() == std::io::ErrorKind::InvalidData {
                    program::passing!(warn, peer = %handshake.node_id, %why, "a peer's connection was closed");
                }
                tracing::debug!(peer = %handshake.node_id, connection, ?result, "a peer's connection ended");
            }
        }

        // `None` records that the peer has no connection to this node, so its process may have exited.
        peer.state.lock().boot_heard_ms = None;
    }

    /// Handles a peer's frames until the peer disconnects or falls silent. `boot` identifies the process that connected.
    async fn receive<S: AsyncRead + AsyncWrite + Unpin>(
        &self,
        peer: &Peer,
        boot: (u64, u64),
        stream: S,
    ) -> std::io::Result<()> {
        let raft_id = peer.raft_id;
        let node_id = peer.member.node_id.as_str();
        let (reader, mut writer) = tokio::io::split(stream);
        let mut reader = Frames::new(reader);
        loop {
            let (kind, payload) = timeout(SILENCE_LIMIT, reader.next()).await?;
            {
                let mut state = peer.state.lock();
                if state.boot.is_some_and(|known| known != boot) {
                    return Err(invalid("a newer process of this node has connected"));
                }
                let now_ms = Some(self.now_ms());
                state.last_heard_ms = now_ms;
                state.boot_heard_ms = now_ms;
            }

            match kind {
                KIND_MESSAGES => {
                    let bytes = payload.len();
                    let messages = unpack(payload, raft_id)?;
                    self.telemetry.peer_message(
                        node_id,
                        Direction::Received,
                        messages.len() as u64,
                        bytes as u64,
                    );
                    if messages.iter().any(shows_participation) {
                        self.note_participation(peer, boot);
                    }
                    self.deliver_messages(peer, messages);
                }
                KIND_PULSE => {
                    let (sent, pulse) = Pulse::decode(&payload).map_err(invalid)?;
                    if pulse.knows_leader {
                        self.note_participation(peer, boot);
                    }
                    peer.state.lock().record.record_synced(boot, pulse.synced);
                    peer.state.lock().damaged = pulse.release.request.is_some();
                    peer.state.lock().cannot_persist = pulse.trouble != Trouble::default();
                    self.inbox.send(Input::Pulse(raft_id, pulse));
                    let echo = postcard::to_vec(&(sent, now_us())).map_err(invalid)?;
                    writer.write_all(&frame(KIND_ECHO, &echo)).await?;
                }
                KIND_GOODBYE => {
                    tracing::info!(peer = %node_id, "a peer is shutting down");
                    let (_, boot_nonce) = boot;
                    peer.state.lock().goodbye_received = Some((boot_nonce, Instant::now()));
                }
                other => return Err(invalid(format!("unknown frame kind {other}"))),
            }
        }
    }

    /// Passes messages to the replica; a snapshot's file is fetched and verified first.
    fn deliver_messages(&self, peer: &Peer, messages: Vec<Message>) {
        let (snapshots, others): (Vec<_>, Vec<_>) =
            messages.into_iter().partition(|m| m.get_msg_type() == MessageType::MsgSnapshot);
        if !others.is_empty() {
            self.inbox.peer(others);
        }

        for message in snapshots {
            let Ok(name) = serde_json::from_slice::<SnapshotName>(message.get_snapshot().get_data()) else {
                program::passing!(warn, peer = %peer.member.node_id, "a snapshot's name can't be read");
                continue;
            };

            // Only one snapshot is fetched at a time.
            let was_fetching = self.fetching.swap(true, Ordering::AcqRel);
            if !was_fetching {
                self.spawn_snapshot_fetch(peer, name, message);
            }
        }
    }

    /// Fetches the snapshot that `message` announces, and then passes the message to the replica. Clears `fetching` at
    /// the end.
    fn spawn_snapshot_fetch(&self, peer: &Peer, name: SnapshotName, message: Message) {
        let inbox = self.inbox.clone();
        let snapshots = self.snapshots.clone();
        let fetching = self.fetching.clone();
        let address = self.address_of(peer);
        let http = self.http.clone();
        let telemetry = self.telemetry.clone();
        tokio::spawn(async move {
            let fetched = snapshots.fetch(&http, &address, &name).await;
            telemetry.snapshot_fetched(fetched.is_ok());
            let condition = Reason::CannotFetch.about("snapshot");
            match fetched {
                Ok(()) => {
                    condition.clear();
                    inbox.peer(vec![message]);
                }
                // The message is dropped. The leader gets no answer to it, and announces a snapshot again.
                Err(error) => condition.recur(
                    Duration::from_secs(30),
                    format!("can't fetch a snapshot from {address}: {error}"),
                    "Fix what the error names. The node can't catch up without the snapshot.",
                ),
            }
            fetching.store(false, Ordering::Release);
        });
    }

    /// Keeps one connection to a peer, until the peer is removed or the transport ends.
    async fn keep_connected(self: Arc<Self>, peer: Arc<Peer>, mut queue: Queue) {
        let mut pause = RECONNECT_PAUSE;
        let mut failed_attempts: u32 = 0;
        loop {
            let EndedAttempt { connected_for, error } = tokio::select! {
                _ = peer.end.cancelled() => return,
                ended = self.connect_and_send(&peer, &mut queue) => ended,
            };

            if let Some(connected_for) = connected_for {
                failed_attempts = 0;
                let was_established = connected_for > PULSE_EVERY;
                pause = if was_established { PAUSE_AFTER_BREAK } else { RECONNECT_PAUSE };
            } else {
                failed_attempts = failed_attempts.saturating_add(1);
            }
            self.report_if_exited(&peer, error.as_ref());
            self.record_disconnection(&peer, error.as_ref(), failed_attempts);

            // Drop the messages that were queued for the broken connection. Raft repeats those that matter.
            while queue.try_next().is_some() {}
            tokio::select! { _ = peer.end.cancelled() => return, () = tokio::time::sleep(pause) => {} }
            pause = (pause * 2).min(MAX_RECONNECT_PAUSE);
        }
    }

    /// Makes one attempt to connect to the peer, and sends on that connection until it ends.
    async fn connect_and_send(&self, peer: &Peer, queue: &mut Queue) -> EndedAttempt {
        let stream = match timeout(self.connect_timeout, self.connect(peer)).await {
            Ok(stream) => stream,
            Err(error) => return EndedAttempt { connected_for: None, error: Some(error) },
        };

        let connected_at = Instant::now();
        {
            let mut state = peer.state.lock();
            state.connected = true;
            state.has_answered = true;
            state.error = None;
            state.fault = None;
        }
        tracing::info!(peer = %peer.member.node_id, address = %self.address_of(peer), "connected to a peer");

        let error = self.send_until_broken(peer, stream, queue).await.err();
        EndedAttempt { connected_for: Some(connected_at.elapsed()), error }
    }

    /// Tells the replica if `error` shows that the peer has exited.
    ///
    /// A refused connection alone does not show that, because a firewall may refuse it too. The connection that the peer
    /// opened to this node must also have ended.
    fn report_if_exited(&self, peer: &Peer, error: Option<&std::io::Error>) {
        let was_refused = error.is_some_and(|e| e.kind() == std::io::ErrorKind::ConnectionRefused);
        if was_refused && peer.state.lock().boot_heard_ms.is_none() {
            self.inbox.send(Input::Refused(peer.raft_id));
        }
    }

    /// Marks the peer as disconnected, and records why. A lost connection is logged and reported to the replica. A series
    /// of failed attempts is logged once, when it reaches `retry_limit`.
    fn record_disconnection(&self, peer: &Peer, error: Option<&std::io::Error>, failed_attempts: u32) {
        let why = error.map_or_else(|| "closed".to_owned(), ToString::to_string);
        let why = program::without_manual_link(&why).to_owned();

        let was_connected = std::mem::take(&mut peer.state.lock().connected);
        if was_connected {
            program::passing!(warn, peer = %peer.member.node_id, why, "lost the connection to a peer");
            self.inbox.send(Input::Unreachable(peer.raft_id));
        } else if failed_attempts == self.retry_limit.max(1) {
            let address = self.address_of(peer);
            program::diagnosed!("unreachable", warn, peer = %peer.member.node_id, address, attempts = failed_attempts, why, "a peer is unreachable; still retrying");
        }

        let mut state = peer.state.lock();
        state.error = Some(why);
        state.fault = error.and_then(dial::fault_of);
    }

    /// Connects and shakes hands.
    async fn connect(&self, peer: &Peer) -> std::io::Result<TokioIo<Upgraded>> {
        let address = self.address_of(peer);
        let last_term = self.pulse.read().last_term;
        let own_handshake = self.handshake();
        let greeting = Greeting {
            address: &address,
            path: CONNECT_PATH,
            protocol: PROTOCOL,
            handshake: &own_handshake,
            // The lookup times out just before the whole attempt would, so that the error names the slow step.
            lookup_limit: self.connect_timeout * 19 / 20,
        };

        let sent_us = now_us();
        let sent_at = Instant::now();
        let response = dial::send(&self.outbound, &greeting).await;
        dial::report_secret_mismatch(&peer.member.node_id, response.as_ref().err());
        let response = response?;

        if response.status() != StatusCode::SWITCHING_PROTOCOLS {
            return Err(self.handle_refusal(peer, response, last_term).await);
        }

        let (raft_id, handshake) =
            self.admit(response.headers(), Caller::ThisNode).map_err(|r| std::io::Error::other(r.why))?;
        if raft_id != peer.raft_id {
            let why = format!("{address} answers as node {}", handshake.node_id);
            return Err(dial::failure(LinkFault::OtherNode { node: handshake.node_id }, why));
        }

        self.directory.reached(raft_id, &address, &handshake.address);
        {
            // What was measured over the last connection is no longer valid.
            let mut state = peer.state.lock();
            state.clock.forget();
            state.clock.sample(sent_us, handshake.now_ms.saturating_mul(1000), sent_at.elapsed());
            state.last_clock = Some((Instant::now(), handshake.now_ms));
        }
        hyper::upgrade::on(response).await.map(TokioIo::new).map_err(std::io::Error::other)
    }

    /// Reads a peer's refusal of this node's handshake, passes any verdict to the listener, and returns the error.
    /// `last_term` is the term of the log's last entry when the handshake was sent.
    async fn handle_refusal(
        &self,
        peer: &Peer,
        response: Response<hyper::body::Incoming>,
        last_term: u64,
    ) -> std::io::Error {
        let status = response.status();
        // `dial` answers every challenge if this node has a cluster secret. So a challenge that gets here shows that this
        // node has none.
        let lacks_secret = status == StatusCode::UNAUTHORIZED && response.headers().contains_key(CHALLENGE);
        let verdict =
            response.headers().get(VERDICT).and_then(|v| v.to_str().ok()).and_then(RefusalEffect::parse);
        let body =
            http_body_util::BodyExt::collect(http_body_util::Limited::new(response.into_body(), 64 * 1024))
                .await
                .map(|b| b.to_bytes())
                .unwrap_or_default();
        let why =
            serde_json::from_slice::<api::Problem>(&body).map_or_else(|_| status.to_string(), |p| p.detail);

        // If a new leader has continued our log since the handshake was sent, the verdict is about an outdated
        // log. It is ignored, and the next attempt asks the peer again.
        if let Some(verdict) = verdict
            && self.pulse.read().last_term == last_term
        {
            self.listener.on_refusal(verdict, format!("{} says: {why}", peer.member.node_id));
        }

        let why = format!("refused: {why}");
        if lacks_secret {
            return dial::failure(LinkFault::SecretDiffers, why);
        }
        std::io::Error::other(why)
    }

    /// Sends the queued messages and the pulses, and reads the echoes, until the connection fails.
    async fn send_until_broken<S: AsyncRead + AsyncWrite + Unpin>(
        &self,
        peer: &Peer,
        stream: S,
        queue: &mut Queue,
    ) -> std::io::Result<()> {
        let (reader, mut writer) = tokio::io::split(stream);
        let mut echoes = Frames::new(reader);
        let connected_at = Instant::now();
        let mut pulse_timer = tokio::time::interval(PULSE_EVERY);
        pulse_timer.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Skip);
        let mut last_echo_ms = self.now_ms();
        let mut buffer = BytesMut::with_capacity(64 * 1024);
        let detour = self.directory.detour(peer.raft_id);
        let mut said_goodbye = false;

        // Count zero messages, so that this peer's counters exist. Two followers exchange no messages until an election.
        self.telemetry.peer_message(&peer.member.node_id, Direction::Sent, 0, 0);
        loop {
            tokio::select! {
                () = self.leaving.cancelled(), if !said_goodbye => {
                    timeout(SILENCE_LIMIT, writer.write_all(&frame(KIND_GOODBYE, &[]))).await?;
                    said_goodbye = true;
                    peer.state.lock().goodbye_sent = true;
                    self.goodbye_sent.notify_one();
                }
                message = queue.next() => {
                    let Some(message) = message else { return Ok(()) };
                    let count = pack(&mut buffer, message, queue)?;
                    self.telemetry.peer_message(&peer.member.node_id, Direction::Sent, count as u64, buffer.len() as u64);
                    timeout(SILENCE_LIMIT, writer.write_all_buf(&mut buffer)).await?;
                }
                _ = pulse_timer.tick() => {
                    if self.now_ms().saturating_sub(last_echo_ms) > SILENCE_LIMIT.as_millis() as u64 {
                        return Err(std::io::Error::new(std::io::ErrorKind::TimedOut, "no echo"));
                    }
                    // A detour is another address, which is used while the peer's usual one does not answer. If this
                    // connection took a detour that has ended, close it, so that the next one takes the current address.
                    if detour.as_ref().is_some_and(|detour| *detour != self.address_of(peer)) {
                        return Err(std::io::Error::other("its usual address answers again"));
                    }
                    let payload = self.encode_pulse(connected_at)?;
                    timeout(SILENCE_LIMIT, writer.write_all(&frame(KIND_PULSE, &payload))).await?;
                }
                echo = echoes.next() => {
                    let (kind, payload) = echo?;
                    if kind != KIND_ECHO {
                        return Err(invalid(format!("unexpected frame kind {kind}")));
                    }
                    last_echo_ms = self.record_echo(peer, &payload, connected_at, last_echo_ms)?;
                }
            }
        }
    }

    /// Encodes this node's pulse. Its timestamp is the age of the connection in nanoseconds, which the echo returns.
    fn encode_pulse(&self, connected_at: Instant) -> std::io::Result<Vec<u8>> {
        let timestamp_ns = connected_at.elapsed().as_nanos() as u64;
        let fetching = self.fetching.load(Ordering::Acquire);
        let pulse = Pulse { fetching, ..self.pulse.read().clone() };
        pulse.encode(timestamp_ns).map_err(invalid)
    }

    /// Records what an echo reveals: the round trip, the peer's wall clock, and whether the link was interrupted since the
    /// previous echo. Returns when the echo arrived, by [`Transport::now_ms`].
    fn record_echo(
        &self,
        peer: &Peer,
        payload: &[u8],
        connected_at: Instant,
        previous_echo_ms: u64,
    ) -> std::io::Result<u64> {
        let (pulse_timestamp_ns, peer_clock_us): (u64, i64) =
            postcard::from_bytes(payload).map_err(invalid)?;
        let arrived_ms = self.now_ms();
        let was_interrupted = arrived_ms.saturating_sub(previous_echo_ms) > INTERRUPTION_MS;
        let rtt = connected_at.elapsed().saturating_sub(Duration::from_nanos(pulse_timestamp_ns));

        let mut state = peer.state.lock();
        // The pulse was sent one round trip ago. This is that moment on this node's wall clock.
        let sent_us = now_us() - i64::try_from(rtt.as_micros()).unwrap_or(0);
        state.clock.sample(sent_us, peer_clock_us, rtt);
        state.last_clock = Some((Instant::now(), peer_clock_us / 1000));
        state.last_heard_ms = Some(arrived_ms);
        state.interruptions += u64::from(was_interrupted);
        Ok(arrived_ms)
    }
}

/// The response that refuses a peer's request to upgrade its connection.
fn refuse(status: StatusCode, why: String, verdict: Option<RefusalEffect>) -> Response<Body> {
    let mut problem = api::Problem::new(api::ErrorCode::InvalidState, why);
    problem.status = status.as_u16();
    let body = serde_json::to_vec(&problem).unwrap_or_default();

    let mut response = Response::new(Body::from(body));
    *response.status_mut() = status;
    let content_type = header::HeaderValue::from_static(listener::answer::PROBLEM_JSON);
    response.headers_mut().insert(header::CONTENT_TYPE, content_type);
    if let Some(verdict) = verdict {
        response.headers_mut().insert(VERDICT, header::HeaderValue::from_static(verdict.as_str()));
    }
    response
}

/// The wall clock, Unix microseconds.
fn now_us() -> i64 {
    jiff::Timestamp::now().as_microsecond()
}

/// Bounds a step that has no timeout itself.
async fn timeout<T>(limit: Duration, step: impl Future<Output = std::io::Result<T>>) -> std::io::Result<T> {
    tokio::time::timeout(limit, step).await.map_err(|_| {
        std::io::Error::new(std::io::ErrorKind::TimedOut, format!("timed out after {limit:?}"))
    })?
}
