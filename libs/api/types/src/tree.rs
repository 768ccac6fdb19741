//! Trees: how the files of a project get from a client to the workers.
//!
//! A client cuts the files into *pieces*, each named by the BLAKE3 hash of its content. A *tree* is one more piece, which
//! lists the others. The nodes keep pieces in a cache, outside the log, and a task only names its tree.
//!
//! Nodes of earlier releases answer these routes with 404.

use serde::{Deserialize, Serialize};

/// The variable of a task's `env` that describes its files: a JSON object whose field `tree` names the tree, if the
/// files can be fetched. A worker may read the pieces of a tree only while it holds a task that names it.
pub const VARIABLE: &str = "HOLDFAST_FILES";
/// The label of the workers that understand [`VARIABLE`].
pub const LABEL: &str = "holdfast/trees";
/// The value of [`LABEL`].
pub const LABEL_VALUE: &str = "yes";
/// The content type of a piece: one zstd frame.
pub const CONTENT_TYPE: &str = "application/octet-stream";
/// The most pieces of one tree, including the tree itself.
pub const MAX_PIECES: usize = 50_000;

/// `POST /api/trees/{id}/missing`. Asking about a piece also keeps it from expiring.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields)]
pub struct PieceList {
    /// The BLAKE3 hash of each piece, in hexadecimal. The list is empty if the client only asks whether a worker waits.
    #[serde(deserialize_with = "crate::bounded::list::<MAX_PIECES, _, _>")]
    pub pieces: Vec<String>,
}

/// Answer to it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(default)]
pub struct MissingPieces {
    /// The pieces of the list that no node which answered has, in the order of the list.
    pub missing: Vec<String>,
    /// Whether a worker has asked in vain for a piece of this tree within the last three seconds.
    pub is_wanted: bool,
    /// The most that the cache of the answering node may hold.
    pub cache_bytes: u64,
}
