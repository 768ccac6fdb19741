//! The rows of the routes that move pieces of projects.

use super::{Content, Describe, Endpoint, OPERATE, PEERS, WORK, get, post, put};
use crate::routes::pieces::{self, LeaseQuery, PeerQuery, WorkerQuery};
use api::ErrorCode::{DiskFull, NoLeader, StaleToken, Unavailable, UnknownPiece};
use api::tree::{CONTENT_TYPE, MissingPieces, PieceList};
use coordinator_services::piece_cache::peers::{PIECE_PATH, RETURNED_PATH, SURVEY_PATH};

pub(super) fn all() -> Vec<Endpoint> {
    let rows = [
        put(
            "/api/pieces/{id}",
            OPERATE,
            "Stores a piece of a project: one zstd frame, named by the BLAKE3 hash of its content.",
            pieces::store,
        )
        .takes_bytes(CONTENT_TYPE)
        .answers(204, "This node has it, and so has one peer if any could take it.", Content::Empty)
        .refuses(&[DiskFull, Unavailable]),
        post(
            "/api/trees/{id}/missing",
            OPERATE,
            "Says which pieces of a tree no node has, and keeps the others from expiring.",
            pieces::missing,
        )
        .takes::<PieceList>()
        .gives::<MissingPieces>(200, "The pieces to send."),
        get("/api/workers/{id}/pieces", WORK, "A piece of the tree that a leased task names.", pieces::fetch)
            .query::<WorkerQuery>()
            .answers(200, "The piece, as one zstd frame.", Content::Other(CONTENT_TYPE))
            .refuses(&[StaleToken, UnknownPiece, NoLeader, Unavailable]),
        put(
            "/api/pieces/returned/{id}",
            WORK,
            "Stores a piece of the files that a leased task wrote.",
            pieces::store_returned,
        )
        .query::<LeaseQuery>()
        .takes_bytes(CONTENT_TYPE)
        .answers(204, "This node has it, and so has one peer if any could take it.", Content::Empty)
        .refuses(&[StaleToken, DiskFull, NoLeader, Unavailable]),
        get(
            "/api/pieces/returned/{id}",
            OPERATE,
            "A piece of the files that a task wrote; never a piece of a project.",
            pieces::fetch_returned,
        )
        .answers(200, "The piece, as one zstd frame.", Content::Other(CONTENT_TYPE))
        .refuses(&[UnknownPiece, Unavailable]),
        put(RETURNED_PATH, PEERS, "Stores a peer's copy of a returned piece.", pieces::store_returned_copy)
            .takes_bytes(CONTENT_TYPE)
            .answers(204, "Stored.", Content::Empty)
            .refuses(&[DiskFull, Unavailable]),
        get(RETURNED_PATH, PEERS, "This node's copy of a returned piece.", pieces::fetch_returned_copy)
            .query::<PeerQuery>()
            .answers(200, "The piece.", Content::Other(CONTENT_TYPE))
            .refuses(&[UnknownPiece]),
        put(PIECE_PATH, PEERS, "Stores a peer's copy of a piece.", pieces::store_copy)
            .takes_bytes(CONTENT_TYPE)
            .answers(204, "Stored.", Content::Empty)
            .refuses(&[DiskFull, Unavailable]),
        get(PIECE_PATH, PEERS, "This node's copy of a piece.", pieces::fetch_copy)
            .query::<PeerQuery>()
            .answers(200, "The piece.", Content::Other(CONTENT_TYPE))
            .refuses(&[UnknownPiece]),
        post(SURVEY_PATH, PEERS, "Renews pieces, and says which of them this node lacks.", pieces::survey)
            .takes_json()
            .answers(200, "Their positions in the list.", Content::AnyJson),
    ];
    rows.into_iter().map(|row| Endpoint { moves_pieces: true, ..row }).collect()
}
