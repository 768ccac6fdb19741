//! Takes the measurements of `--check-peers`: name resolution, ports, peers, clocks and disk syncs.

use super::{Answer, OwnPort, PeerMeasurements, PeerObservation, PortTaken, SyncTimes};
use crate::boot::lookup;
use coordinator_config::access::outbound::{Outbound, PeerError};
use coordinator_config::access::{Access, comparison};
use coordinator_config::{Config, Peer};
use coordinator_node::raft::bootstrap::{IDENTITY_PATH, IdentityCard};
use futures_util::future::join_all;
use jiff::Timestamp;
use listener::bind::listen;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// How many round trips are measured to each peer.
const ROUND_TRIPS: usize = 20;
/// The route that round trips are measured on. It needs no authentication, so it takes one request and one response.
const LIVE_PATH: &str = "/api/health/live";
/// How many syncs are measured, unless they take longer than [`SYNCS_LIMIT`] together.
const SYNCS: usize = 50;
const SYNCS_LIMIT: Duration = Duration::from_secs(3);
/// How many bytes are written before each sync. This is one block, like a small log entry.
const SYNC_BYTES: usize = 4096;

/// Measures everything that the config names.
pub(super) async fn measure(config: &Config) -> PeerMeasurements {
    // Without a usable certificate or secret, only names, ports and the disk can be checked.
    let (probe, access) = match PeerProbe::new(config) {
        Ok(probe) => (Some(probe), Ok(())),
        Err(why) => (None, Err(why)),
    };
    let certificate = probe.as_ref().and_then(|probe| probe.outbound.tls()?.objection());

    // The disk is measured on another thread while this one checks the network.
    let data_dir = config.data_dir.clone();
    let measuring_disk = tokio::task::spawn_blocking(move || sync_times(&data_dir));

    let own_addresses = lookup(&config.host).await;
    let ports = try_own_ports(probe.as_ref(), config).await;
    let peers: &[Peer] = if config.enable_redundancy { &config.peers } else { &[] };
    let peers = join_all(peers.iter().map(|peer| observe_peer(probe.as_ref(), config, peer))).await;

    let disk = measuring_disk.await.unwrap_or_else(|e| Err(format!("measuring the disk failed: {e}")));
    PeerMeasurements { peers, own_addresses, access, certificate, ports, disk }
}

/// Sends requests to peers as the running node would: with its certificate, and with proof that it knows the cluster
/// secret.
struct PeerProbe {
    access: Access,
    outbound: Outbound,
    /// How long one request may take.
    limit: Duration,
}

impl PeerProbe {
    fn new(config: &Config) -> Result<PeerProbe, String> {
        let access = Access::from_config(config).map_err(|e| e.to_string())?;
        let outbound = access.outbound().map_err(|e| e.to_string())?;
        Ok(PeerProbe { access, outbound, limit: Duration::from_secs(config.connection_timeout + 2) })
    }

    async fn get(&self, address: &str, path: &str) -> Result<reqwest::Response, PeerError> {
        self.outbound.get(address, path, Some(self.limit)).await
    }
}

/// Tries to bind each port that this node would listen on, and releases it at once.
async fn try_own_ports(probe: Option<&PeerProbe>, config: &Config) -> Vec<OwnPort> {
    let mut wanted = vec![("port", config.port)];
    if config.enable_prometheus {
        wanted.push(("prometheus_port", config.prometheus_port));
    }

    let is_running = match probe {
        Some(probe) => {
            let answer = ask_identity(probe, &config.address()).await;
            matches!(answer, Answer::Node(id) if id == config.node_id)
        }
        None => false,
    };

    let mut ports = Vec::new();
    for (key, port) in wanted {
        let is_free = listen(config.bind_host(), port).await.is_ok();
        let bound = if is_free {
            Ok(())
        } else if is_running {
            Err(PortTaken::ByItself)
        } else {
            Err(PortTaken::Otherwise(bind_error(config.bind_host(), port).await))
        };
        ports.push(OwnPort { key, port, bound });
    }
    ports
}

/// Tries once more to bind a port that could not be bound, and returns the reason.
async fn bind_error(host: Option<&str>, port: u16) -> String {
    match listen(host, port).await {
        Ok(_) => "it was in use for a moment".into(),
        Err(error) => error.to_string(),
    }
}

/// Resolves a peer's name and asks who is there. If another node answers, measures it too.
async fn observe_peer(probe: Option<&PeerProbe>, config: &Config, peer: &Peer) -> PeerObservation {
    let address = peer.address();
    let mut observation = PeerObservation {
        name: peer.id.clone().unwrap_or_else(|| address.clone()),
        expected_id: peer.id.clone(),
        resolved: lookup(&peer.host).await,
        // This is a placeholder. It stays only if the name does not resolve, and the answer is then not graded.
        answer: Answer::Refused,
        round_trips_ms: Vec::new(),
        clock_offset_ms: None,
        access: None,
        address,
    };
    if observation.resolved.is_err() {
        return observation;
    }

    let Some(probe) = probe else {
        observation.answer = Answer::Unasked;
        return observation;
    };
    let is_this_node = peer.id.as_ref() == Some(&config.node_id) || observation.address == config.address();
    observation.answer = match ask_identity(probe, &observation.address).await {
        // The list of peers may include this node, which need not be running for this check.
        Answer::Refused if is_this_node => Answer::Node(config.node_id.clone()),
        other => other,
    };

    let is_other_node = matches!(&observation.answer, Answer::Node(id) if *id != config.node_id);
    if is_other_node {
        observation.round_trips_ms = round_trips_ms(probe, &observation.address).await;
        observation.clock_offset_ms = clock_offset_ms(probe, &observation.address).await;
        observation.access =
            comparison::compare(&probe.access, config, &observation.address, probe.limit).await;
    }
    observation
}

/// Returns the times of the round trips that succeeded, the shortest first.
async fn round_trips_ms(probe: &PeerProbe, address: &str) -> Vec<f64> {
    let mut times = Vec::new();
    for _ in 0..ROUND_TRIPS {
        let began = Instant::now();
        if probe.get(address, LIVE_PATH).await.is_ok() {
            times.push(began.elapsed().as_secs_f64() * 1000.0);
        }
    }
    times.sort_by(f64::total_cmp);
    times
}

/// Asks who listens at an address.
async fn ask_identity(probe: &PeerProbe, address: &str) -> Answer {
    match probe.get(address, IDENTITY_PATH).await {
        Err(PeerError::Refused(_)) => Answer::Refused,
        Err(error @ (PeerError::Unproved { .. } | PeerError::Untrusted(_))) => {
            Answer::Closed(error.to_string())
        }
        Err(error) if program::is_other_protocol(&error.to_string()) => {
            Answer::Closed("only one of them has TLS on, or another program has the port".into())
        }
        Err(error) => Answer::Silent(error.to_string()),
        Ok(answer) if matches!(answer.status().as_u16(), 401 | 403) => {
            Answer::Closed(refusal_reason(answer).await)
        }
        Ok(answer) => {
            let status = answer.status();
            match client::body::json::<IdentityCard>(answer).await {
                Ok(card) => Answer::Node(card.node_id),
                Err(_) => Answer::Foreign(format!("status {status}")),
            }
        }
    }
}

/// Returns the reason that a response gives for refusing a request, or its status if it gives none.
async fn refusal_reason(answer: reqwest::Response) -> String {
    let status = answer.status();
    let problem = client::body::json::<api::Problem>(answer).await;
    problem.map_or_else(|_| format!("status {status}"), |problem| problem.detail)
}

/// Returns the peer's clock minus this host's, assuming that the peer read its clock in the middle of the round trip.
async fn clock_offset_ms(probe: &PeerProbe, address: &str) -> Option<i64> {
    let sent_ms = Timestamp::now().as_millisecond();
    let answer = probe.get(address, "/api/report").await.ok()?;
    let report: serde_json::Value = client::body::json(answer.error_for_status().ok()?).await.ok()?;
    let middle_ms = (sent_ms + Timestamp::now().as_millisecond()) / 2;
    let theirs: Timestamp = report["now"].as_str()?.parse().ok()?;
    Some(theirs.as_millisecond() - middle_ms)
}

/// Measures how long it takes to write and sync a block on the disk that holds `data_dir`.
fn sync_times(data_dir: &Path) -> Result<SyncTimes, String> {
    // Before the first start, the directory does not exist. It will be on the disk of its nearest existing ancestor.
    let folder = data_dir
        .ancestors()
        .find(|folder| folder.is_dir())
        .map_or_else(|| PathBuf::from("."), Path::to_owned);
    let failed = |e: std::io::Error| {
        format!("{} can't be written: {e}; the node needs a directory of its own there", folder.display())
    };
    let mut file = tempfile::tempfile_in(&folder).map_err(failed)?;

    let block = [0x5a_u8; SYNC_BYTES];
    let mut times = Vec::with_capacity(SYNCS);
    let first_began = Instant::now();
    while times.is_empty() || (times.len() < SYNCS && first_began.elapsed() < SYNCS_LIMIT) {
        let began = Instant::now();
        file.write_all(&block).and_then(|()| file.sync_data()).map_err(failed)?;
        times.push(began.elapsed().as_secs_f64() * 1000.0);
    }

    times.sort_by(f64::total_cmp);
    Ok(SyncTimes {
        median_ms: times[times.len() / 2],
        longest_ms: times[times.len() - 1],
        count: times.len(),
    })
}
