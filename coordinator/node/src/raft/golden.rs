//! Golden tests that pin what nodes send to each other, and the format of their identity file.
//!
//! The expected values are those of a released build of version 0.1.0, commit `7f9347b`.
//! If one of these tests fails, old and new nodes would not understand each other during a rolling upgrade.
//!
//! Expected bytes are written in hex, with a comment for each field. Postcard writes an integer in groups of seven bits
//! (300 is `ac02`), and first maps a signed integer to an unsigned one (-2 is `03`). It writes a length before a list
//! or a string, and `01` before the value of a `Some`. Protobuf writes a tag byte before each field.
//!
//! Commands and snapshots are pinned in `coordinator/core/tests/machine`, the log's files in `log.rs`.

use super::bootstrap::IdentityCard;
use super::frames::{KIND_ECHO, KIND_GOODBYE, KIND_PULSE, frame, pack, unpack};
use super::handshake::{HANDSHAKE, Handshake, RefusalEffect, VERDICT};
use super::identity::Identity;
use super::join::{JoinRequest, Welcome};
use super::pulse::Pulse;
use super::snapshots::SnapshotName;
use coordinator_core::machine::members::{MemberChange, MemberRecord, MemberStep};
use protobuf::Message as _;
use raft::eraftpb::{Message, MessageType};
use serde::{Serialize, de::DeserializeOwned};
use serde_json::{Value, json};

const IDENTITY: &str = include_str!("../../tests/formats/identity-1.json");
/// A frame's payload follows its length (four bytes) and its kind (one byte).
const FRAME_HEADER_BYTES: usize = 5;
/// The time at which a pulse was sent, which its echo repeats.
const PULSE_SENT_NS: u64 = 300;

/// Decodes hex digits, and ignores spaces.
fn bytes(hex: &str) -> Vec<u8> {
    let hex = hex.replace(' ', "");
    (0..hex.len()).step_by(2).map(|at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap()).collect()
}

/// Asserts that `T` reads the document and writes each of its fields back. `T` may add fields, which older nodes
/// ignore.
fn assert_keeps<T: Serialize + DeserializeOwned>(released: &Value) {
    let written = serde_json::to_value(T::deserialize(released).unwrap()).unwrap();
    for (key, value) in released.as_object().unwrap() {
        assert_eq!(&written[key], value, "{key}");
    }
}

#[test]
fn frames_are_unchanged() {
    let sender_id = 7;
    let message =
        Message { msg_type: MessageType::MsgAppend, to: 2, from: sender_id, term: 4, ..Message::default() };
    let golden = bytes(concat!(
        "00000019 01",         // the frame's length and kind
        "00000008",            // the first message's length
        "0803 1002 1807 2004", // msg_type, to, from, term (protobuf)
        "00000008",            // the second message's length
        "0803 1002 1807 2004", // the same fields again
    ));
    let (sender, mut queue) = super::queue::queue();
    assert!(sender.put(message.clone()));
    let mut packed = bytes::BytesMut::new();
    pack(&mut packed, message.clone(), &mut queue).unwrap();
    assert_eq!(packed, golden);
    let payload = golden[FRAME_HEADER_BYTES..].to_vec();
    assert_eq!(unpack(payload.into(), sender_id).unwrap(), [message.clone(), message]);

    let peer_clock_us: i64 = -2;
    let echo = postcard::to_vec(&(PULSE_SENT_NS, peer_clock_us)).unwrap();
    let golden_echo = bytes(concat!(
        "00000004 03", // the frame's length and kind
        "ac02",        // PULSE_SENT_NS
        "03",          // peer_clock_us
    ));
    assert_eq!(frame(KIND_ECHO, &echo), golden_echo);

    // A goodbye has only a length and a kind.
    assert_eq!(frame(KIND_GOODBYE, &[]), bytes("00000001 04"));
}

#[test]
fn a_pulse_is_unchanged() {
    let golden = bytes(concat!(
        "0000001e 02",    // the frame's length and kind
        "ac02",           // PULSE_SENT_NS
        "01 00 01",       // leads, knows_leader, suspect
        "02 03 04",       // term, last_index, last_term
        "05 06 07",       // verified_index, commit_index, commit_term
        "00",             // fetching
        "01 00",          // trouble: stalled, full
        "08 02090a 010b", // sets: index, voters, outgoing
        "01 0c 0d 0e",    // release.request: Some, member, boot, tick
        "01 0f 10 11",    // release.examined: Some, member, boot, tick
        "01",             // release.granted
    ));
    let pulse = json!({"leads": true, "knows_leader": false, "suspect": true, "term": 2, "last_index": 3,
        "last_term": 4, "verified_index": 5, "commit_index": 6, "commit_term": 7, "fetching": false,
        "trouble": {"stalled": true, "full": false}, "sets": {"index": 8, "voters": [9, 10], "outgoing": [11]},
        "release": {"request": {"member": 12, "boot": 13, "tick": 14},
            "examined": {"member": 15, "boot": 16, "tick": 17}, "granted": true}});
    let sent: (u64, Pulse) = (PULSE_SENT_NS, serde_json::from_value(pulse).unwrap());
    assert_eq!(frame(KIND_PULSE, &postcard::to_vec(&sent).unwrap()), golden);
    assert_eq!(postcard::from_bytes(&golden[FRAME_HEADER_BYTES..]), Ok(sent));
}

#[test]
fn a_handshake_is_unchanged() {
    assert_eq!([HANDSHAKE, VERDICT], ["x-holdfast-handshake", "x-holdfast-verdict"]);
    assert_eq!(
        [RefusalEffect::Removed, RefusalEffect::RolledBack].map(RefusalEffect::as_str),
        ["removed", "rolled_back"]
    );
    assert_keeps::<Handshake>(
        &json!({"cluster_id": "c", "node_id": "n", "incarnation": "i", "boot_counter": 3,
        "boot_nonce": u64::MAX, "now_ms": 5, "address": "h:1", "machine_version": 2, "suspect": true,
        "last_index": 9}),
    );
}

#[test]
fn founding_joining_and_snapshot_messages_are_unchanged() {
    let identity: Value = serde_json::from_str(IDENTITY).unwrap();
    for stage in ["uninitialised", "accepted", "founded"] {
        assert_keeps::<IdentityCard>(
            &json!({"node_id": "n", "incarnation": "i", "address": "h:1", "boot_nonce": 4,
            "stage": stage, "founding": identity["founding"], "node_ids": ["n"], "machine_version": 2}),
        );
    }
    assert_keeps::<JoinRequest>(
        &json!({"node_id": "n", "incarnation": "i", "address": "h:1", "machine_version": 2}),
    );
    assert_keeps::<Welcome>(&json!({"founding": identity["founding"], "known": identity["known"]}));
    assert_keeps::<SnapshotName>(&json!({"file": "f", "index": 9, "term": 2, "bytes": 300, "hash": "ab"}));
}

#[test]
fn a_membership_entry_is_unchanged() {
    let golden = bytes(concat!(
        "1202 1001",      // a step (protobuf): Raft id 1, with the default type, which adds a voter
        "1204 0802 1002", // a step: add a learner, Raft id 2
        "1204 0801 1003", // a step: remove, Raft id 3
        "1a0d 01",        // the context's tag, length and version; the rest is postcard
        "03",             // wall_ms
        "01 02",          // one record, for Raft id 2
        "016e 0169 0161", // node_id, incarnation, address
        "0103 01",        // replaces, wants_vote
    ));
    let record = MemberRecord {
        node_id: "n".into(),
        incarnation: "i".into(),
        address: "a".into(),
        replaces: Some(3),
        wants_vote: true,
    };
    let steps = vec![MemberStep::Voter(1), MemberStep::Learner(2), MemberStep::Remove(3)];
    let change = MemberChange { steps, records: vec![(2, record)], wall_ms: -2 };
    assert_eq!(change.to_raft().write_to_bytes().unwrap(), golden);
    assert_eq!(MemberChange::decode(&golden), Ok(change));
}

#[test]
fn raft_ids_are_unchanged() {
    let members =
        [("node-2", "0d948ad2674bf86e96e3dbc38f91ef4d"), ("node-3", "4310216f10905be34c74e766f7d0d76e")];
    let mut ids = members.map(|(node, incarnation)| coordinator_core::members::raft_id(node, incarnation));
    ids.sort_unstable();
    assert_eq!(ids, [13_519_639_425_937_267_918, 17_626_286_444_214_749_397]);
}

#[test]
fn a_start_changes_only_the_boot_counter_of_the_identity_file() {
    for unfinished in ["", r#""renewing": "place","#, r#""renewing": {"quarantine": "why"},"#] {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("identity.json");
        std::fs::write(&path, format!("{{{unfinished}{}", &IDENTITY[1..])).unwrap();
        Identity::open(folder.path(), "n").unwrap();
        let expected = IDENTITY.replace(r#""boot_counter": 3"#, r#""boot_counter": 4"#);
        assert_eq!(std::fs::read_to_string(&path).unwrap(), expected);
    }
}
