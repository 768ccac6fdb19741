//! The rows of the routes that nodes call among themselves.

use super::{Content, Describe, Endpoint, PEERS, get, post};
use crate::routes::tasks::Nothing;
use crate::routes::{backup, divergence, peers, probe};
use api::ErrorCode::{BodyTooLarge, ChangePending, InvalidState, StaleEpoch, Unavailable, UnknownEndpoint};
use coordinator_node::raft::bootstrap::{FOUND_PATH, IDENTITY_PATH};
use coordinator_node::raft::join::JOIN_PATH;
use coordinator_node::raft::snapshots::SNAPSHOT_PATH;
use coordinator_node::raft::transport::CONNECT_PATH;
use coordinator_node::repair::force_sync::SNAPSHOT_NOW_PATH;
use coordinator_services::backup::last::TELL_PATH;
use coordinator_services::divergence::SAMPLE_PATH;
use coordinator_services::probe::ROUND_PATH;

pub(super) fn all() -> Vec<Endpoint> {
    vec![
        get(IDENTITY_PATH, PEERS, "The identity of this node.", peers::identity).answers(
            200,
            "Its identity card.",
            Content::AnyJson,
        ),
        post(FOUND_PATH, PEERS, "Accepts the bootstrap record of a new cluster.", peers::found)
            .takes_json()
            .answers(204, "Accepted, durably.", Content::Empty)
            .refuses(&[InvalidState, BodyTooLarge]),
        get(CONNECT_PATH, PEERS, "Upgrades the connection to the peer protocol.", peers::connect)
            .answers(101, "The connection uses the peer protocol.", Content::Empty)
            .answers(
                426,
                "The request did not ask for the upgrade.",
                Content::Other("application/problem+json"),
            )
            .refuses(&[StaleEpoch, InvalidState, Unavailable]),
        post(SAMPLE_PATH, PEERS, "Hashes or fields of records, for a comparison.", divergence::sample)
            .takes_json()
            .answers(200, "The sample.", Content::AnyJson)
            .refuses(&[Unavailable]),
        post(ROUND_PATH, PEERS, "Exchanges several packets with the leader.", probe::echo)
            .takes_json()
            .answers(200, "Padding.", Content::AnyJson),
        post(TELL_PATH, PEERS, "Tells this node of the last backup.", backup::record_from_peer)
            .takes_json()
            .answers(204, "Noted.", Content::Empty),
        post(JOIN_PATH, PEERS, "Asks to join the cluster.", peers::join)
            .takes_json()
            .answers(200, "The node was added.", Content::AnyJson)
            .refuses(super::NO_LEADER_ERRORS)
            .refuses(&[InvalidState, ChangePending]),
        post(SNAPSHOT_NOW_PATH, PEERS, "Takes a snapshot for a peer.", peers::snapshot_now)
            .may_take::<Nothing>()
            .answers(200, "Its name.", Content::AnyJson)
            .refuses(&[InvalidState, Unavailable]),
        get(SNAPSHOT_PATH, PEERS, "A snapshot file.", peers::snapshot)
            .answers(200, "The file.", Content::Other("application/octet-stream"))
            .refuses(&[UnknownEndpoint]),
    ]
}
