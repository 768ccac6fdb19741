//! PURE. The result of asking one node for its report: the report, or why there is none.
//!
//! The kinds of failure are kept apart because they say different things. A refused connection
//! is an answer: the host is up and nothing listens there. A time-out is no answer at all, and
//! says nothing about the process. Only a refused connection can show that a node is down.

use api::access::TokenRefusal;
use api::cluster::{Goodbye, Report};
use api::probe::{Phase, ProbeFailure};
use api::report::{FullReport, NodeFacts};
use api::service::{MAX_DAEMONS, MAX_NOTES, Service};
use api::witness::Witness;
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use std::borrow::Cow;

pub use program::units::{Span, bytes};

/// The most members, peers or learners a report may name and still be believed.
const MAX_MEMBERS: usize = 64;
/// The most checkpoints a report may carry; a node keeps 64.
const MAX_CHECKPOINTS: usize = 256;
/// The most operations a report may carry.
const MAX_OPERATIONS: usize = 1_000;
/// The greatest length of a node id or a cluster id.
const MAX_ID_BYTES: usize = 256;
/// The length at which each text in a report is cut.
const MAX_TEXT_BYTES: usize = 4_096;

/// One node's answer in one round.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct NodeReport {
    /// The `host:port` at which the node was asked, as configured.
    pub address: String,
    /// The id of the node that the observer expects at this address.
    pub expected: Option<String>,
    /// When the request ended, by the observer's clock.
    pub at: Timestamp,
    /// How long the request took.
    pub took_ms: f64,
    /// The report, or why there is none.
    pub outcome: Result<Report, ScrapeFailure>,
    /// How the node serves clients. Nodes of earlier releases send neither this field nor the next three.
    pub service: Option<Service>,
    /// What the node has seen of its links, the workers and the daemons.
    pub witness: Option<Witness>,
    /// The conditions that the node and other programs have reported.
    pub stated: Option<api::condition::Stated>,
    /// The node's facts, and the daemons' facts that it relays.
    pub facts: Option<NodeFacts>,
    /// The node's authentication settings, if it has reported them.
    pub access: Option<AccessRules>,
    /// The node's last probe, if a recent one has ended.
    pub probe: Option<Probe>,
    /// If there is no report: the goodbye that the observer itself has heard from the last process that gave one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub goodbye: Option<Goodbye>,
}

impl NodeReport {
    /// An answer that has nothing but the outcome.
    pub fn new(address: String, at: Timestamp, took_ms: f64, outcome: Result<Report, ScrapeFailure>) -> Self {
        NodeReport {
            address,
            at,
            took_ms,
            outcome,
            service: None,
            witness: None,
            access: None,
            stated: None,
            facts: None,
            expected: None,
            probe: None,
            goodbye: None,
        }
    }

    /// The answer of a node that has given this report.
    pub fn from_full_report(address: String, at: Timestamp, took_ms: f64, mut report: FullReport) -> Self {
        let service = report.service.take();
        let witness = report.witness.take();
        let stated = report.stated.take();
        let facts = report.facts.take();
        NodeReport {
            service,
            witness,
            stated,
            facts,
            ..NodeReport::new(address, at, took_ms, Ok(report.into()))
        }
    }
}

/// A node's authentication settings.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccessRules {
    pub requires_token: bool,
    /// Descriptions of the other authentication settings, by config key. A node of an earlier release sends none.
    pub settings: std::collections::BTreeMap<String, String>,
}

/// What a new client would have experienced at a node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Probe {
    /// Whether the probe passed all its phases. At a node of an earlier release, a probe neither passes nor fails.
    pub passed: bool,
    pub failure: Option<ProbeFailure>,
    pub took_ms: u64,
    /// For how long every probe has failed.
    pub failing_ms: u64,
    /// Whether this probe and the previous one failed in the same phase.
    pub is_repeated: bool,
}

impl Probe {
    /// The phase in which the probe failed.
    pub fn phase(&self) -> Option<Phase> {
        self.failure.as_ref().map(|failure| failure.phase)
    }
}

/// Why a node gave no report.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[serde(rename_all = "snake_case", tag = "kind")]
pub enum ScrapeFailure {
    /// Nothing listens on the port: the host answered at once, the process did not.
    #[error("connection refused")]
    Refused,
    /// No answer in time.
    #[error("{}", if *.connected {
        format!("accepts connections, but gave no answer within {waited_ms} ms")
    } else {
        format!("no connection within {waited_ms} ms")
    })]
    TimedOut {
        /// Whether a connection was established. Just after a network failure, this is still true for the one round
        /// that used the old connection.
        connected: bool,
        /// How long the observer waited.
        waited_ms: u64,
    },
    /// The network failed in another way: no route, unknown name, connection reset.
    #[error("unreachable: {why}")]
    Unreachable {
        /// The error's message.
        why: String,
        /// Whether the name server gave no address, so that no connection was tried.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        is_unresolved: bool,
    },
    /// The node answered with a certificate that can't be accepted.
    #[error("its certificate {fault}")]
    Certificate {
        /// What is wrong with the certificate.
        fault: String,
        /// The hosts that the certificate names. Set only if it was refused for not naming the host that was asked.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        hosts: Vec<String>,
        /// Whether the certificate is not valid yet, by the observer's clock.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        is_postdated: bool,
    },
    /// No authority in the observer's CA file has signed the node's certificate.
    #[error("its certificate {fault}")]
    ForeignAuthority {
        /// The error's message, which includes the path of the CA file.
        fault: String,
    },
    /// Something other than the member answers at the member's address.
    #[error("{who} answers there")]
    Stranger { who: String },
    /// The answer had an HTTP error status.
    #[error("answered with status {status}{}", if text.is_empty() { String::new() } else { format!(": {text}") })]
    HttpStatus {
        status: u16,
        /// The beginning of the answer's body.
        text: String,
        /// Why a node has refused the token. None for any other answer, such as a proxy's demand for a login.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        token: Option<TokenRefusal>,
    },
    /// The answer can't be parsed as a report.
    #[error("its report can't be read: {why}")]
    Malformed {
        /// What is wrong with the body.
        why: String,
    },
}

impl ScrapeFailure {
    /// A network failure other than a failed name lookup.
    pub fn unreachable(why: &str) -> Self {
        ScrapeFailure::Unreachable { why: shorten(why, 300), is_unresolved: false }
    }

    /// A failure to look up the node's name.
    pub fn unresolved(why: &str) -> Self {
        ScrapeFailure::Unreachable { why: shorten(why, 200), is_unresolved: true }
    }

    /// An HTTP error that is not a node's refusal of a token.
    pub fn http_status(status: u16, text: impl Into<String>) -> Self {
        ScrapeFailure::HttpStatus { status, text: text.into(), token: None }
    }

    /// The kind of failure, as a metric label.
    pub const fn kind(&self) -> &'static str {
        match self {
            ScrapeFailure::Refused => "refused",
            ScrapeFailure::TimedOut { .. } => "timed_out",
            ScrapeFailure::Unreachable { .. }
            | ScrapeFailure::Certificate { .. }
            | ScrapeFailure::ForeignAuthority { .. } => "unreachable",
            ScrapeFailure::HttpStatus { .. } => "http_status",
            ScrapeFailure::Malformed { .. } | ScrapeFailure::Stranger { .. } => "malformed",
        }
    }

    /// Every value that [`ScrapeFailure::kind`] returns.
    pub const KINDS: [&'static str; 5] = ["refused", "timed_out", "unreachable", "http_status", "malformed"];

    /// Whether something behind the address answered, though not with a report.
    pub const fn answered(&self) -> bool {
        matches!(
            self,
            ScrapeFailure::HttpStatus { .. }
                | ScrapeFailure::Malformed { .. }
                | ScrapeFailure::Certificate { .. }
                | ScrapeFailure::ForeignAuthority { .. }
                | ScrapeFailure::Stranger { .. }
        )
    }
}

/// Truncates every string in the JSON to about [`MAX_TEXT_BYTES`], because the reports of every round are kept and stored.
pub(crate) fn with_short_texts(json: &[u8]) -> Cow<'_, [u8]> {
    // Most reports need no cut, which is quick to check. If no quote is escaped, splitting at the quotes makes each string
    // one piece. So the report is fine if all pieces are short, and none ends in a backslash that could escape a quote.
    if json.split(|byte| *byte == b'"').all(|piece| piece.len() < MAX_TEXT_BYTES && !piece.ends_with(b"\\")) {
        return Cow::Borrowed(json);
    }

    let mut kept = Vec::with_capacity(json.len());
    let mut rest = json;
    // The position in `kept` of the quote that opened the current string. `None` between strings.
    let mut string_start: Option<usize> = None;
    while !rest.is_empty() {
        let (character, after) = rest.split_at(first_character_bytes(rest).min(rest.len()));
        if character == b"\"" {
            string_start = if string_start.is_some() { None } else { Some(kept.len()) };
        }
        if string_start.is_none_or(|start| kept.len() - start < MAX_TEXT_BYTES) {
            kept.extend_from_slice(character);
        }
        rest = after;
    }
    Cow::Owned(kept)
}

/// The length of the first character in `json`, which must not be empty. An escape, a surrogate pair and a UTF-8
/// sequence each count as one character, because a cut must not split them.
fn first_character_bytes(json: &[u8]) -> usize {
    match json {
        // A surrogate pair is two escapes, and the first is between D800 and DBFF.
        [b'\\', b'u', b'd' | b'D', b'8' | b'9' | b'a' | b'b' | b'A' | b'B', ..] => 12,
        [b'\\', b'u', ..] => 6,
        [b'\\', ..] => 2,
        // The leading ones of the first byte give the length of a UTF-8 sequence.
        _ => (json[0].leading_ones() as usize).max(1),
    }
}

/// Reads a report, and refuses one whose lists are longer than any node's can be.
///
/// The bounds keep one broken node from filling the observer's memory round after round.
pub fn parse(body: &[u8]) -> Result<FullReport, ScrapeFailure> {
    let mut json = serde_json::Deserializer::from_slice(body);
    let mut report: FullReport = serde_path_to_error::deserialize(&mut json).map_err(|error| {
        let path = error.path().to_string();
        let inner = error.into_inner();
        let why = if path == "." { inner.to_string() } else { format!("{path}: {inner}") };
        ScrapeFailure::Malformed { why: shorten(&why, 300) }
    })?;
    json.end().map_err(|error| ScrapeFailure::Malformed { why: error.to_string() })?;

    let status = &report.status;
    let bounds = [
        ("voters", status.voters.len(), MAX_MEMBERS),
        ("learners", status.learners.len(), MAX_MEMBERS),
        ("peers", status.peers.len(), MAX_MEMBERS),
        ("checkpoints", report.state_checksum.checkpoints.len(), MAX_CHECKPOINTS),
        ("operations", report.operations.operations.len(), MAX_OPERATIONS),
        ("bytes of node_id", status.node_id.len(), MAX_ID_BYTES),
        ("bytes of cluster_id", status.cluster_id.as_ref().map_or(0, String::len), MAX_ID_BYTES),
    ];
    for (what, found, most) in bounds {
        if found > most {
            return Err(ScrapeFailure::Malformed {
                why: format!("{found} {what}, at most {most} are believed"),
            });
        }
    }
    if status.node_id.is_empty() {
        return Err(ScrapeFailure::Malformed { why: "status.node_id is empty".into() });
    }

    limit_optional_parts(&mut report);
    Ok(report)
}

/// Limits the optional parts of a report, which earlier releases lack, to the sizes that a correct node sends.
fn limit_optional_parts(report: &mut FullReport) {
    if let Some(service) = &mut report.service {
        service.daemons.truncate(MAX_DAEMONS);
        service.daemons.iter_mut().for_each(|daemon| daemon.check_in.notes.truncate(MAX_NOTES));
    }

    report
        .witness
        .take_if(|witness| witness.links.len() > MAX_MEMBERS || witness.daemons.len() > MAX_DAEMONS);
    for state in report.witness.iter_mut().flat_map(|witness| witness.daemons.values_mut()) {
        state.incidents.truncate(MAX_NOTES);
    }

    report.stated.iter_mut().for_each(api::condition::Stated::bound);
    report.facts.iter_mut().for_each(NodeFacts::bound);
}

/// The beginning of `text`, one line, at most `most` characters.
pub fn shorten(text: &str, most: usize) -> String {
    api::name::one_line(text, most)
}

/// Seconds from `earlier` to `later`, 0 if the clock went back.
pub fn seconds_between(earlier: Timestamp, later: Timestamp) -> f64 {
    later.duration_since(earlier).as_secs_f64().max(0.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_or_broken_text_becomes_one_short_line() {
        assert_eq!(shorten("a\r\n b\tc", 10), "a b c");
        assert_eq!(shorten("abcdefgh", 4), "abc…");
    }

    #[test]
    fn long_texts_are_cut_between_characters_wherever_the_limit_falls() {
        for (character, offset) in ["a", "é", "😀", r"\\", r#"\""#, r"\u00e9", r"\ud83d\ude00"]
            .into_iter()
            .flat_map(|c| (0..12).map(move |n| (c, n)))
        {
            let json = format!(r#"["{}{}", "short"]"#, "x".repeat(offset), character.repeat(5_000));
            let whole: [String; 2] = serde_json::from_str(&json).unwrap();
            let [long, short]: [String; 2] =
                serde_json::from_slice(&with_short_texts(json.as_bytes())).unwrap();
            assert!(
                whole[0].starts_with(&long)
                    && (1_000..MAX_TEXT_BYTES + 12).contains(&long.len())
                    && short == "short"
            );
        }
    }
}
