//! The handshake that precedes the first frame of a connection, and the checks that admit or refuse a peer.
//!
//! A handshake names the sender's cluster, node id, incarnation and *boot* (the counter and nonce that identify one
//! process), and says where its log ends. Two kinds of process are refused before their messages reach Raft, because
//! their votes and acknowledgements can't be trusted: a second process of one incarnation, and a process whose data
//! directory was rolled back to an older copy.

use coordinator_core::clocks::PeerClock;
use coordinator_core::members::admission::{Arrival, PeerRecord};
use coordinator_core::replica::LogPosition;
use listener::connections::RemoteAddress;
use program::condition::Reason;
use serde::{Deserialize, Serialize};
use std::time::{Duration, Instant};

/// The header that carries the handshake.
pub const HANDSHAKE: &str = "x-holdfast-handshake";
/// The header of a refusal that carries the [`RefusalEffect`].
pub(super) const VERDICT: &str = "x-holdfast-verdict";
/// A member's process counts as alive if it was heard within this time.
const ALIVE_MS: u64 = 700;
/// A refused peer calls twice a second, so one that is silent for this long has stopped.
const REFUSED_CALLS_WITHIN: Duration = Duration::from_secs(4);

/// What a node says about itself when a connection opens.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Handshake {
    pub(super) cluster_id: String,
    pub(super) node_id: String,
    pub(super) incarnation: String,
    pub(super) boot_counter: u64,
    pub(super) boot_nonce: u64,
    /// The sender's wall clock, in Unix milliseconds.
    pub(super) now_ms: i64,
    /// The sender's address, from its current config.
    pub(super) address: String,
    /// The newest machine version that the sender's program supports.
    pub(super) machine_version: u32,
    /// Whether the sender's log lost its last record in a crash.
    pub(super) suspect: bool,
    /// The last index of the sender's log. An earlier release may not send it.
    pub(super) last_index: Option<u64>,
    /// Term of the entry at `last_index`. Earlier releases send neither this field nor the fields below.
    pub(super) last_term: Option<u64>,
    pub(super) term: Option<u64>,
    /// The index and term of the sender's last committed entry.
    pub(super) committed: Option<(u64, u64)>,
}

impl Handshake {
    /// The boot counter and nonce, which identify the sender's process.
    pub(super) fn boot(&self) -> (u64, u64) {
        (self.boot_counter, self.boot_nonce)
    }

    /// Encodes the handshake as JSON, with non-ASCII characters escaped. A node id may contain such characters, and
    /// earlier releases read only ASCII header values.
    pub(super) fn header_value(&self) -> String {
        let json = serde_json::to_string(self).unwrap_or_default();
        let escaped = |unit: u16| match u8::try_from(unit) {
            Ok(byte) if byte.is_ascii() => char::from(byte).to_string(),
            _ => format!("\\u{unit:04x}"),
        };
        json.encode_utf16().map(escaped).collect()
    }
}

/// What a peer's refusal means for this node. It is also called the peer's *verdict*.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RefusalEffect {
    /// This node was removed from the cluster.
    Removed,
    /// This node's data directory is an older copy, which lacks what the node has already acknowledged.
    RolledBack,
    /// This node's data is outdated, as with `RolledBack`, but it holds committed entries that the peer lacks.
    Forked,
}

impl RefusalEffect {
    pub(super) const fn as_str(self) -> &'static str {
        match self {
            RefusalEffect::Removed => "removed",
            RefusalEffect::RolledBack => "rolled_back",
            RefusalEffect::Forked => "forked",
        }
    }

    pub(super) fn parse(text: &str) -> Option<RefusalEffect> {
        [RefusalEffect::Removed, RefusalEffect::RolledBack, RefusalEffect::Forked]
            .into_iter()
            .find(|v| v.as_str() == text)
    }
}

/// Why a handshake is refused.
pub(super) struct Refusal {
    pub(super) why: String,
    /// What the refused node must conclude about itself. `None` if it should only try again.
    pub(super) verdict: Option<RefusalEffect>,
    /// Whether another process of the same member is connected.
    pub(super) is_twin: bool,
    /// Whether the handshake may be a delayed one, which the caller gave up on long ago. Such a refusal is not
    /// reported.
    pub(super) may_be_late: bool,
}

impl Refusal {
    /// Reports this refusal to operators as a condition, which lasts while the refused peer keeps calling.
    pub(super) fn report(&self, headers: &axum::http::HeaderMap, from: Option<&RemoteAddress>) {
        if self.may_be_late {
            return;
        }

        let node = handshake_in(headers).map(|handshake| handshake.node_id).unwrap_or_default();
        let host =
            from.map_or_else(|| "an unknown host".to_owned(), |from| from.0.to_canonical().to_string());
        let (reason, remedy) = if self.is_twin {
            (
                Reason::Cloned,
                format!(
                    "Stop the copy of {node} that calls from {host}, and keep it from starting again. \
                     Until then, do not restart the process that is connected."
                ),
            )
        } else {
            (Reason::PeerRefused, format!("Stop the node on {host}, or correct its `peers` and `data_dir`."))
        };
        reason.about(node).recur(
            REFUSED_CALLS_WITHIN,
            format!("a peer on {host} was refused: {}", self.why),
            remedy,
        );
    }
}

impl From<String> for Refusal {
    fn from(why: String) -> Self {
        Refusal { why, verdict: None, is_twin: false, may_be_late: false }
    }
}

/// A peer's health, for decisions about members.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PeerHealth {
    pub raft_id: u64,
    /// True while this node's connection to the peer is up.
    pub reachable: bool,
    /// Whether the peer reports that its log is damaged.
    pub damaged: bool,
    /// Whether the peer reports a full, failing or stalled disk.
    pub cannot_persist: bool,
    /// Milliseconds since the peer last sent something, or else since this node began to connect to it.
    pub silent_ms: u64,
    /// The index up to which the peer's log matches the leader's. Only the leader knows it.
    pub match_index: Option<u64>,
    /// The newest machine version that the peer's program knows. `None` before its first handshake.
    pub machine_version: Option<u32>,
}

/// What the transport knows about one peer.
#[derive(Debug, Default)]
pub(super) struct PeerState {
    /// True while this node's connection to the peer is up.
    pub(super) connected: bool,
    /// Whether this process has ever been connected to the peer.
    pub(super) has_answered: bool,
    /// Whether the peer has ever opened a connection to this process.
    pub(super) has_called: bool,
    /// When the peer last sent something, by [`Transport::now_ms`](super::transport::Transport::now_ms).
    pub(super) last_heard_ms: Option<u64>,
    /// The round trip to the peer, and the offset of its clock.
    pub(super) clock: PeerClock,
    /// When the peer last sent its wall clock, and that clock's reading in Unix milliseconds.
    pub(super) last_clock: Option<(Instant, i64)>,
    /// How often the peer's echoes have paused.
    pub(super) interruptions: u64,
    /// Why the last connection to the peer failed or ended.
    pub(super) error: Option<String>,
    /// The cause of `error`, if it is known.
    pub(super) fault: Option<api::report::LinkFault>,
    /// The boot counter and nonce of the peer's newest admitted process.
    pub(super) boot: Option<(u64, u64)>,
    /// When that process last sent something, by the clock of `last_heard_ms`. `None` once its connection has ended.
    pub(super) boot_heard_ms: Option<u64>,
    /// What the peer has promised so far. A new process of the peer is refused if it has forgotten any of that.
    pub(super) record: PeerRecord,
    /// The last committed entry of a refused process, and whether comparing it with this node's log showed a fork.
    pub(super) compared: Option<(LogPosition, bool)>,
    /// The index up to which the peer's log matches this node's, while this node leads.
    pub(super) match_index: Option<u64>,
    /// Whether the peer reports that its log is damaged.
    pub(super) damaged: bool,
    /// Whether the peer reports a full, failing or stalled disk.
    pub(super) cannot_persist: bool,
    pub(super) machine_version: Option<u32>,
    /// The boot nonce of the process that said goodbye, and when it did. Cleared when a new process is admitted.
    pub(super) goodbye_received: Option<(u64, Instant)>,
    /// True once the peer has been sent this process's goodbye.
    pub(super) goodbye_sent: bool,
}

impl PeerState {
    /// Whether the peer is running, and only one of the two connections with it has been made so far.
    pub(super) fn is_half_connected(&self, now_ms: u64) -> bool {
        let is_running = self.last_heard_ms.is_some_and(|at| now_ms.saturating_sub(at) < ALIVE_MS);
        is_running && self.has_answered != self.has_called
    }

    /// Records a peer's handshake. Refuses a second process of one incarnation, and a process whose data directory is
    /// an older copy.
    pub(super) fn admit(
        &mut self,
        handshake: &Handshake,
        own_last_term: u64,
        now_ms: u64,
    ) -> Result<(), Refusal> {
        let boot = handshake.boot();
        if let Some(known_boot @ (known_counter, _)) = self.boot
            && known_boot != boot
            && self.boot_heard_ms.is_some_and(|at| now_ms.saturating_sub(at) < ALIVE_MS)
        {
            let why = format!(
                "another process of node {} (boot counter {}) is connected; this one has boot counter {}: two processes share one data directory or a copy of it",
                handshake.node_id, known_counter, handshake.boot_counter
            );
            return Err(Refusal { why, verdict: None, is_twin: true, may_be_late: false });
        }

        let Handshake { suspect, term, last_index, last_term, .. } = *handshake;
        let arrival = Arrival { boot, suspect, term, last_index, last_term };
        let is_new_process = self.boot != Some(boot);
        let acknowledged = if is_new_process { self.match_index.unwrap_or(0) } else { 0 };

        // The process that was admitted before can be refused by mistake. If this node is busy, it may read an old,
        // timed-out handshake after newer handshakes and pulses, and the peer then seems to have lost entries. But a
        // process whose virtual machine was reverted, memory included, looks the same, so both are refused. That costs a
        // healthy peer nothing, because it has already given up on that call.
        let may_be_late = !is_new_process;
        self.record.admit(&arrival, acknowledged, own_last_term).map_err(|evidence| Refusal {
            why: format!(
                "node {} {evidence}: its data directory was rolled back, or is an older copy",
                handshake.node_id
            ),
            verdict: Some(RefusalEffect::RolledBack),
            is_twin: false,
            may_be_late,
        })?;

        if is_new_process {
            self.goodbye_received = None;
            self.boot = Some(boot);
            self.boot_heard_ms = Some(now_ms);
        }
        self.machine_version = Some(handshake.machine_version);
        Ok(())
    }
}

fn handshake_in(headers: &axum::http::HeaderMap) -> Option<Handshake> {
    serde_json::from_slice(headers.get(HANDSHAKE)?.as_bytes()).ok()
}

/// The cluster and the address of the peer that sent these headers.
pub fn caller(headers: &axum::http::HeaderMap) -> Option<(String, String)> {
    let handshake = handshake_in(headers)?;
    api::name::fault_of_address(&handshake.address)
        .is_none()
        .then_some((handshake.cluster_id, handshake.address))
}

#[cfg(test)]
mod tests {
    use super::*;
    use coordinator_core::members::admission::Synced;

    fn handshake(boot_counter: u64, boot_nonce: u64, last_index: u64) -> Handshake {
        Handshake {
            cluster_id: "c".into(),
            node_id: "n1".into(),
            incarnation: "i".into(),
            boot_counter,
            boot_nonce,
            now_ms: 0,
            address: String::new(),
            machine_version: 2,
            suspect: false,
            last_index: Some(last_index),
            last_term: None,
            term: None,
            committed: None,
        }
    }

    fn verdict(state: &mut PeerState, handshake: &Handshake) -> Result<(), Option<RefusalEffect>> {
        state.admit(handshake, 0, 0).map_err(|refusal| refusal.verdict)?;
        state.record.record_participant(handshake.boot());
        Ok(())
    }

    #[test]
    fn a_restart_is_met_and_a_twin_is_not() {
        let mut state = PeerState::default();
        assert_eq!(verdict(&mut state, &handshake(1, 10, 5)), Ok(()));
        assert_eq!(verdict(&mut state, &handshake(1, 10, 5)), Ok(()), "a second connection of one process");
        assert_eq!(verdict(&mut state, &handshake(2, 20, 5)), Err(None), "the first one is still heard");
        state.boot_heard_ms = None;
        assert_eq!(verdict(&mut state, &handshake(2, 20, 5)), Ok(()), "a restart");
        state.boot_heard_ms = None;
        assert_eq!(
            verdict(&mut state, &handshake(1, 30, 5)),
            Err(Some(RefusalEffect::RolledBack)),
            "an older copy"
        );
        assert_eq!(verdict(&mut state, &handshake(2, 30, 5)), Err(Some(RefusalEffect::RolledBack)));
    }

    #[test]
    fn a_goodbye_is_forgotten_once_another_process_is_met() {
        let mut state = PeerState::default();
        assert_eq!(verdict(&mut state, &handshake(1, 10, 5)), Ok(()));
        state.goodbye_received = Some((10, Instant::now()));
        assert_eq!(verdict(&mut state, &handshake(1, 10, 5)), Ok(()), "the process that is going");
        assert!(state.goodbye_received.is_some());
        state.boot_heard_ms = None;
        assert_eq!(verdict(&mut state, &handshake(2, 20, 5)), Ok(()));
        assert_eq!(state.goodbye_received, None);
    }

    #[test]
    fn an_older_copy_is_known_after_a_restart_of_this_node() {
        let mut state = PeerState { record: PeerRecord::of(Some((5, Some(7)))), ..PeerState::default() };
        assert_eq!(verdict(&mut state, &handshake(4, 1, 9)), Err(Some(RefusalEffect::RolledBack)));
        assert_eq!(
            verdict(&mut state, &handshake(5, 1, 9)),
            Err(Some(RefusalEffect::RolledBack)),
            "started again from it"
        );
        assert_eq!(verdict(&mut state, &handshake(5, 7, 9)), Ok(()), "it ran all the time");
    }

    #[test]
    fn a_log_that_ends_before_what_it_acknowledged_is_refused() {
        let mut state = PeerState { match_index: Some(100), ..PeerState::default() };
        assert_eq!(verdict(&mut state, &handshake(3, 1, 99)), Err(Some(RefusalEffect::RolledBack)));
        assert_eq!(verdict(&mut state, &handshake(3, 1, 100)), Ok(()));
        state.boot_heard_ms = None;
        let torn = Handshake { suspect: true, ..handshake(4, 2, 99) };
        assert_eq!(verdict(&mut state, &torn), Ok(()), "a torn end is told as such");
        let verdicts = [RefusalEffect::Removed, RefusalEffect::RolledBack];
        assert!(verdicts.into_iter().all(|v| RefusalEffect::parse(v.as_str()) == Some(v)));
    }

    #[test]
    fn a_late_handshake_of_the_known_process_is_refused_but_may_be_harmless() {
        let mut state = PeerState::default();
        assert_eq!(verdict(&mut state, &handshake(1, 10, 325)), Ok(()));
        state.record.record_synced((1, 10), Synced { term: 4, index: 325 });

        let late = state.admit(&handshake(1, 10, 322), 4, 0).unwrap_err();
        assert!(late.may_be_late);
        assert_eq!(late.verdict, Some(RefusalEffect::RolledBack), "or it was reverted with its memory");

        state.boot_heard_ms = None;
        let restarted = state.admit(&handshake(2, 20, 322), 4, 0).unwrap_err();
        assert!(!restarted.may_be_late);
    }

    #[test]
    fn only_a_running_peer_is_expected_to_call_back() {
        let mut state = PeerState { has_answered: true, last_heard_ms: Some(1_000), ..PeerState::default() };
        assert!(state.is_half_connected(1_100));
        assert!(!state.is_half_connected(1_000 + ALIVE_MS));

        state.has_called = true;
        assert!(!state.is_half_connected(1_100));
    }

    #[test]
    fn a_node_id_in_any_script_travels_as_ascii() {
        let sent = Handshake { node_id: "nöde-🦀".into(), ..handshake(1, 1, 1) };
        let value = sent.header_value();
        assert!(value.is_ascii(), "{value}");
        assert_eq!(serde_json::from_str::<Handshake>(&value).unwrap(), sent);
    }
}
