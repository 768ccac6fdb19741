//! Grades the measurements of `--check-peers` against the node's config, and says what to do about each problem. PURE.

use super::{Answer, Grade, Line, OwnPort, PeerMeasurements, PeerObservation, PortTaken, SyncTimes};
use crate::boot::{OWN_NAME as OWN_LOOPBACK_ADVICE, PEERS_NAME as PEER_LOOPBACK_ADVICE, loopback_answer};
use api::name::is_loopback;
use coordinator_config::Config;
use coordinator_config::access::comparison::Difference;

/// A larger offset between two clocks confuses the readers of log lines, and everything that expires, such as tokens.
const MAX_CLOCK_OFFSET_MS: i64 = 250;
/// A suggested election timeout lasts at least this many round trips.
const ROUND_TRIPS_PER_TIMEOUT: f64 = 10.0;
/// A suggested election timeout lasts at least this many disk syncs.
const SYNCS_PER_TIMEOUT: f64 = 4.0;

/// Returns a graded line for everything that was measured.
pub fn judge(config: &Config, measured: &PeerMeasurements) -> Vec<Line> {
    let mut lines = vec![judge_own_name(config, &measured.own_addresses)];
    if let Err(why) = &measured.access {
        let says = format!("{why}; so this node can't connect to its peers");
        lines.push(line(Grade::Failure, "access", says));
    }
    if let Some(why) = &measured.certificate {
        lines.push(line(Grade::Failure, "certificate", why.clone()));
    }

    for port in &measured.ports {
        lines.push(judge_port(config, port));
    }
    for peer in &measured.peers {
        lines.extend(judge_peer(config, peer));
    }
    lines.push(judge_disk(config, &measured.disk));
    lines
}

fn line(grade: Grade, subject: &str, says: String) -> Line {
    Line { grade, subject: subject.to_owned(), says }
}

/// Grades what this node's `host` resolves to.
fn judge_own_name(config: &Config, resolved: &Result<Vec<String>, String>) -> Line {
    let addresses = match resolved {
        Ok(addresses) => addresses,
        Err(why) => {
            let says =
                format!("`host` {} does not resolve: {why}; this name is advertised to peers", config.host);
            return line(Grade::Failure, "this node", says);
        }
    };

    // A name such as `localhost` is meant to be a loopback address, and needs no explanation.
    let says = match loopback_answer(addresses) {
        Some(loopback) if !is_loopback(&config.host) => {
            format!("{} {loopback}: {OWN_LOOPBACK_ADVICE}", config.host)
        }
        _ => format!("{} is {}", config.host, addresses.join(", ")),
    };
    line(Grade::Ok, "this node", says)
}

fn judge_port(config: &Config, own_port: &OwnPort) -> Line {
    let OwnPort { key, port, bound } = own_port;
    match bound {
        Ok(()) => line(Grade::Ok, key, format!("port {port} is free")),
        Err(PortTaken::ByItself) => line(Grade::Ok, key, format!("port {port}: this node is running")),
        Err(PortTaken::Otherwise(why)) => line(
            Grade::Failure,
            key,
            format!(
                "port {port} of {} can't be bound: {why}; `ss -ltnp` shows which process uses it",
                config.bind_host().unwrap_or("all addresses")
            ),
        ),
    }
}

/// Grades everything that was measured of one peer. If its name is wrong, only that is reported.
fn judge_peer(config: &Config, peer: &PeerObservation) -> Vec<Line> {
    let addresses = match &peer.resolved {
        Ok(addresses) => addresses,
        Err(why) => {
            let says = format!("{} does not resolve: {why}; fix `peers` or DNS", peer.address);
            return vec![line(Grade::Failure, &peer.name, says)];
        }
    };
    if let Some(loopback) = loopback_answer(addresses)
        && reaches_itself_by_mistake(config, peer)
    {
        let says = format!("{} {loopback}: {PEER_LOOPBACK_ADVICE}", peer.address);
        return vec![line(Grade::Failure, &peer.name, says)];
    }

    let mut lines = vec![judge_answer(config, peer, &addresses.join(", "))];
    lines.extend(judge_access(config, peer));
    lines.extend(judge_round_trips(config, peer));
    if let Some(offset_ms) = peer.clock_offset_ms {
        lines.push(judge_clock(peer, offset_ms));
    }
    lines
}

/// Grades who answered at the peer's address. `addresses` lists the IP addresses of its host.
fn judge_answer(config: &Config, peer: &PeerObservation, addresses: &str) -> Line {
    let say = |grade, says| line(grade, &peer.name, says);
    match &peer.answer {
        Answer::Node(id) if expects_another_id(peer, id) => say(
            Grade::Failure,
            format!(
                "{} ({addresses}) is node `{id}`, but the config calls it `{}`: fix `peers`",
                peer.address,
                peer.expected_id.as_deref().unwrap_or_default()
            ),
        ),
        Answer::Node(id) if *id == config.node_id => {
            say(Grade::Ok, format!("{} ({addresses}) is this node itself", peer.address))
        }
        Answer::Node(id) => say(Grade::Ok, format!("{} ({addresses}) is node `{id}`", peer.address)),
        Answer::Closed(why) => say(
            Grade::Failure,
            format!(
                "{} ({addresses}) and this node don't accept each other as peers: {why}; `cluster_secret_file`, `enable_tls`, `cert_path` and `ca_path` must match on both",
                peer.address
            ),
        ),
        Answer::Refused => say(
            Grade::Unknown,
            format!(
                "{} ({addresses}): the host responds, but nothing listens on the port; is the node running?",
                peer.address
            ),
        ),
        Answer::Unasked => say(Grade::Unknown, format!("{} ({addresses}) was not asked", peer.address)),
        Answer::Silent(why) => say(
            Grade::Failure,
            format!(
                "{} ({addresses}) does not respond: {why}; check that the host is up and no firewall blocks the connection",
                peer.address
            ),
        ),
        Answer::Foreign(what) => {
            say(Grade::Failure, format!("{} ({addresses}) is not a coordinator: {what}", peer.address))
        }
    }
}

/// Whether the config gives the peer an id, and that id is not the one with which the peer answered.
fn expects_another_id(peer: &PeerObservation, answered_id: &str) -> bool {
    peer.expected_id.as_deref().is_some_and(|expected| expected != answered_id)
}

fn judge_clock(peer: &PeerObservation, offset_ms: i64) -> Line {
    // The measurement may be off by the time that a request takes, so the shortest round trip is allowed for.
    let uncertainty_ms = peer.round_trips_ms.first().map_or(0, |ms| ms.ceil() as i64);
    if offset_ms.abs() - uncertainty_ms > MAX_CLOCK_OFFSET_MS {
        let says = format!(
            "its clock is {offset_ms} ms off ours: run NTP or chrony. The log keeps its own time, but log lines and tokens depend on the clock"
        );
        line(Grade::Warning, &peer.name, says)
    } else {
        line(Grade::Ok, &peer.name, format!("its clock is {offset_ms} ms off ours"))
    }
}

/// Returns a line for each difference between the peer's access settings and this node's.
fn judge_access(config: &Config, peer: &PeerObservation) -> Vec<Line> {
    let Some(differences) = &peer.access else {
        if config.enable_auth && matches!(&peer.answer, Answer::Node(id) if *id != config.node_id) {
            return vec![line(
                Grade::Unknown,
                &peer.name,
                "it did not say whether it requires a token".into(),
            )];
        }
        return Vec::new();
    };

    let judge = |difference: &Difference| {
        // While an operator adds a user, the nodes' lists of users differ for a while. That lets no stranger in.
        let grade = if *difference == Difference::OtherUsers { Grade::Warning } else { Grade::Failure };
        line(grade, &peer.name, format!("it {difference}"))
    };
    differences.iter().map(judge).collect()
}

/// Whether this node would reach itself when it tries to reach `peer`, whose name resolves to a loopback address.
///
/// A loopback address alone is no mistake, because several nodes may run on one machine. Nor is an entry in `peers` that
/// is meant to be this node.
fn reaches_itself_by_mistake(config: &Config, peer: &PeerObservation) -> bool {
    let is_own_port = peer.address.ends_with(&format!(":{}", config.port));
    let listens_on_all_addresses = config.bind_host().is_none();
    match &peer.answer {
        Answer::Node(id) => *id == config.node_id && expects_another_id(peer, id),
        // Nothing listens there yet, but this node will when it runs.
        Answer::Refused => listens_on_all_addresses && is_own_port,
        _ => false,
    }
}

/// Grades the round-trip times against the shortest election timeout. Returns `None` if none were measured.
fn judge_round_trips(config: &Config, peer: &PeerObservation) -> Option<Line> {
    let longest = *peer.round_trips_ms.last()?;
    let median = peer.round_trips_ms[peer.round_trips_ms.len() / 2];
    let summary = format!("round trip: median {median:.1} ms, maximum {longest:.1} ms");

    let timeout_ms = config.election_timeout_min as f64;
    let advice = |says: &str| {
        format!(
            "{summary}: {says} `election_timeout_min` ({timeout_ms} ms); for this network: {}",
            suggest_timers(median * ROUND_TRIPS_PER_TIMEOUT)
        )
    };

    let (grade, says) = if median > timeout_ms / 3.0 {
        (Grade::Failure, advice("more than a third of"))
    } else if median > timeout_ms / ROUND_TRIPS_PER_TIMEOUT || longest > timeout_ms {
        (Grade::Warning, advice("too much for"))
    } else {
        (Grade::Ok, summary)
    };
    Some(line(grade, &peer.name, says))
}

/// Suggests timer settings whose shortest election timeout is at least `needed_ms`.
fn suggest_timers(needed_ms: f64) -> String {
    // The timeout is at least 300 ms, and is rounded up to a multiple of 50 ms. The heartbeat interval is a third of it,
    // rounded down to a multiple of 10 ms.
    let election = (needed_ms.max(300.0) / 50.0).ceil() * 50.0;
    format!(
        "heartbeat_interval {:.0}, election_timeout_min {election:.0}, election_timeout_max {:.0}",
        (election / 30.0).floor() * 10.0,
        election * 2.0
    )
}

/// Grades the disk's sync times against the heartbeat interval and the shortest election timeout.
fn judge_disk(config: &Config, disk: &Result<SyncTimes, String>) -> Line {
    let times = match disk {
        Ok(times) => times,
        Err(why) => return line(Grade::Failure, "data_dir", why.clone()),
    };
    let summary = format!(
        "{} syncs: median {:.1} ms, maximum {:.1} ms",
        times.count, times.median_ms, times.longest_ms
    );

    let heartbeat_ms = config.heartbeat_interval as f64;
    let timeout_ms = config.election_timeout_min as f64;
    if times.median_ms > timeout_ms / 2.0 {
        line(
            Grade::Failure,
            "data_dir",
            format!(
                "{summary}: votes and writes wait for them, and `election_timeout_min` is {timeout_ms} ms; use a faster disk, or set on every node: {}",
                suggest_timers(times.median_ms * SYNCS_PER_TIMEOUT)
            ),
        )
    } else if times.median_ms > heartbeat_ms || times.longest_ms > timeout_ms {
        line(
            Grade::Warning,
            "data_dir",
            format!(
                "{summary}: slow compared with the timers ({heartbeat_ms} and {timeout_ms} ms); this may cause unnecessary elections"
            ),
        )
    } else {
        line(Grade::Ok, "data_dir", summary)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn config() -> Config {
        serde_json::from_value(json!({"node_id": "node-1", "host": "a", "data_dir": "/d",
            "peers": [{"id": "node-2", "host": "b"}]}))
        .unwrap()
    }

    fn peer(answer: Answer) -> PeerObservation {
        PeerObservation {
            name: "node-2".into(),
            expected_id: Some("node-2".into()),
            address: "b:8080".into(),
            resolved: Ok(vec!["10.0.0.2".into()]),
            answer,
            round_trips_ms: vec![0.2, 0.3, 0.4],
            clock_offset_ms: Some(3),
            access: Some(Vec::new()),
        }
    }

    fn measured(peer: PeerObservation) -> PeerMeasurements {
        PeerMeasurements {
            peers: vec![peer],
            own_addresses: Ok(vec!["10.0.0.1".into()]),
            access: Ok(()),
            certificate: None,
            ports: vec![OwnPort { key: "port", port: 8080, bound: Ok(()) }],
            disk: Ok(SyncTimes { median_ms: 2.0, longest_ms: 9.0, count: 50 }),
        }
    }

    fn worst(seen: &PeerMeasurements) -> Line {
        judge(&config(), seen).into_iter().max_by_key(|line| line.grade).unwrap()
    }

    #[test]
    fn a_sound_place_has_only_good_lines() {
        let lines = judge(&config(), &measured(peer(Answer::Node("node-2".into()))));
        assert!(lines.iter().all(|line| line.grade == Grade::Ok), "{lines:#?}");
        assert_eq!(lines.len(), 6);
    }

    #[test]
    fn every_answer_of_a_peer_has_its_verdict() {
        for (answer, grade, says) in [
            (Answer::Node("node-1".into()), Grade::Failure, "is node `node-1`, but the config calls it"),
            (
                Answer::Node("node-3".into()),
                Grade::Failure,
                "is node `node-3`, but the config calls it `node-2`",
            ),
            (
                Answer::Closed("the cluster secrets differ".into()),
                Grade::Failure,
                "the cluster secrets differ",
            ),
            (Answer::Unasked, Grade::Unknown, "was not asked"),
            (Answer::Refused, Grade::Unknown, "is the node running"),
            (Answer::Silent("timed out".into()), Grade::Failure, "firewall"),
            (Answer::Foreign("404".into()), Grade::Failure, "not a coordinator"),
        ] {
            let lines = judge(&config(), &measured(peer(answer.clone())));
            let found = lines
                .iter()
                .find(|line| line.says.contains(says))
                .unwrap_or_else(|| panic!("{answer:?}: {lines:#?}"));
            assert_eq!(found.grade, grade, "{found:?}");
        }
    }

    #[test]
    fn a_list_may_name_the_node_itself() {
        let own = PeerObservation { expected_id: None, ..peer(Answer::Node("node-1".into())) };
        let lines = judge(&config(), &measured(own));
        assert!(
            lines.iter().any(|line| line.grade == Grade::Ok && line.says.contains("is this node itself"))
        );
    }

    #[test]
    fn a_name_that_does_not_resolve_is_a_failure() {
        let mut seen = peer(Answer::Refused);
        seen.resolved = Err("no such name".into());
        let line = worst(&measured(seen));
        assert_eq!(line.grade, Grade::Failure);
        assert!(line.says.contains("does not resolve"), "{line:?}");
    }

    #[test]
    fn a_loopback_answer_is_named() {
        let mut seen = measured(peer(Answer::Node("node-2".into())));
        seen.own_addresses = Ok(vec!["127.0.1.1".into()]);
        let lines = judge(&config(), &seen);
        assert!(
            lines[0].grade == Grade::Ok && lines[0].says.contains("127.0.1.1 on this machine, a loopback")
        );
        assert!(lines.iter().all(|line| line.grade == Grade::Ok), "it does no harm: {lines:#?}");
        for answer in [Answer::Refused, Answer::Node("node-1".into())] {
            let mut peer = peer(answer);
            peer.resolved = Ok(vec!["127.0.1.1".into()]);
            let line = worst(&measured(peer));
            assert_eq!(line.grade, Grade::Failure);
            assert!(line.says.contains("would connect to itself"), "{line:?}");
        }
        let mut neighbour = peer(Answer::Node("node-2".into()));
        neighbour.resolved = Ok(vec!["127.0.0.2".into()]);
        assert_eq!(worst(&measured(neighbour)).grade, Grade::Ok, "all nodes are on one machine");
    }

    #[test]
    fn round_trips_are_held_against_the_timers() {
        let with = |ms: f64| {
            let mut seen = peer(Answer::Node("node-2".into()));
            seen.round_trips_ms = vec![ms; 3];
            worst(&measured(seen))
        };
        assert_eq!(with(14.0).grade, Grade::Ok);
        let wide = with(40.0);
        assert_eq!(wide.grade, Grade::Warning);
        assert!(wide.says.contains("election_timeout_min 400, election_timeout_max 800"), "{wide:?}");
        assert_eq!(with(60.0).grade, Grade::Failure);
    }

    #[test]
    fn a_slow_disk_and_a_wrong_clock_are_warned_of() {
        let mut seen = measured(peer(Answer::Node("node-2".into())));
        seen.disk = Ok(SyncTimes { median_ms: 60.0, longest_ms: 70.0, count: 50 });
        assert_eq!(worst(&seen).grade, Grade::Warning);
        seen.disk = Ok(SyncTimes { median_ms: 80.0, longest_ms: 90.0, count: 50 });
        assert_eq!(worst(&seen).grade, Grade::Failure);
        assert!(worst(&seen).says.ends_with("110, election_timeout_min 350, election_timeout_max 700"));
        let mut late = peer(Answer::Node("node-2".into()));
        late.clock_offset_ms = Some(-2_000);
        let line = worst(&measured(late));
        assert!(line.grade == Grade::Warning && line.says.contains("-2000 ms"), "{line:?}");
    }

    #[test]
    fn a_port_that_is_taken_says_by_whom() {
        let mut seen = measured(peer(Answer::Node("node-2".into())));
        seen.ports = vec![OwnPort { key: "port", port: 8080, bound: Err(PortTaken::ByItself) }];
        assert_eq!(worst(&seen).grade, Grade::Ok);
        seen.ports =
            vec![OwnPort { key: "port", port: 8080, bound: Err(PortTaken::Otherwise("in use".into())) }];
        assert_eq!(worst(&seen).grade, Grade::Failure);
    }
}
