//! PURE. The format of a tree's pieces, and the rule that divides a listing into pieces.
//!
//! A *tree* is all files of a run, and a *root* is one of its top folders. A *listing* has the files, links and empty
//! folders of one root. They travel in *pieces*, each named by the hash of its content.
//!
//! A piece is a list of [`Item`]s, encoded with postcard. The tree itself is an [`Index`], encoded as JSON.
//!
//! Invariant: [`decode`] returns only paths that stay inside their root.

use crate::walk::{Entry, Kind, OWN_PREFIX};
use pieces::PieceId;
use serde::{Deserialize, Serialize, Serializer};
use std::ffi::OsStr;
use std::ops::Range;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use xxhash_rust::xxh3::xxh3_64;

/// The average number of paths in a piece.
///
/// A piece ends after each path whose hash is a multiple of this number. So adding a file changes only the piece that it
/// falls into, and not all that follow. With smaller pieces, a transfer would spend most of its time on requests.
const PATHS_PER_PIECE: u64 = 256;
/// A piece also ends at this size. It is small enough to cross a slow link within one request's time limit.
pub(crate) const PIECE_BYTES: u64 = 1 << 20;
/// The most bytes that an encoded item needs in addition to its path and content.
const ITEM_OVERHEAD_BYTES: u64 = 32;

/// A file or a part of one, a link, or an empty folder.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Item<'a> {
    #[serde(serialize_with = "as_bytes")]
    pub path: &'a [u8],
    pub body: Body,
    /// The bytes of the file from its offset on, or the target of the link.
    #[serde(serialize_with = "as_bytes")]
    pub content: &'a [u8],
}

/// The kind of an item.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Body {
    /// The item holds the file's bytes from `offset` on. `size` is the size of the entire file.
    File {
        is_executable: bool,
        size: u64,
        offset: u64,
    },
    Link,
    EmptyFolder,
}

/// The list of a tree's pieces. It is stored as a piece too, and the id of that piece is the id of the tree.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Index {
    /// The pieces of all roots, root after root, and then those with the files' times. Nodes read this field.
    pub pieces: Vec<PieceId>,
    /// The number of pieces that belong to each root.
    pub counts: Vec<usize>,
    /// The number of pieces with the files' times. A client of an earlier release sends none.
    #[serde(default)]
    pub time_count: usize,
}

/// Why a piece can't be used although it has the right hash.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum FormatError {
    #[error("a piece of the tree can't be read; if its client is newer, upgrade this worker")]
    Malformed,
    #[error("the tree has the path {0:?}, which would not stay inside its folder")]
    BadPath(String),
}

/// The bytes of one entry that go into a piece.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Part {
    /// The position of the entry in the listing.
    pub entry: usize,
    pub bytes: Range<u64>,
}

impl Item<'_> {
    pub fn path(&self) -> &Path {
        Path::new(OsStr::from_bytes(self.path))
    }
}

impl Index {
    /// Decodes an index, and returns the pieces of each root and those with the times.
    ///
    /// Fails unless the index has exactly `root_count` roots.
    pub(crate) fn split(
        content: &[u8],
        root_count: usize,
    ) -> Result<(Vec<Vec<PieceId>>, Vec<PieceId>), FormatError> {
        let index: Index = serde_json::from_slice(content).map_err(|_| FormatError::Malformed)?;
        if index.counts.len() != root_count {
            return Err(FormatError::Malformed);
        }

        let mut rest = index.pieces.as_slice();
        let mut by_root = Vec::new();
        for count in index.counts {
            let (of_this_root, of_later_roots) =
                rest.split_at_checked(count).ok_or(FormatError::Malformed)?;
            by_root.push(of_this_root.to_vec());
            rest = of_later_roots;
        }

        let with_times = rest.get(..index.time_count).ok_or(FormatError::Malformed)?;
        Ok((by_root, with_times.to_vec()))
    }
}

/// Divides those entries of a sorted listing that are `chosen` into pieces.
///
/// A file that is larger than a piece gets pieces of its own. So a piece holds either complete entries or a single part
/// of one file.
pub(crate) fn cut(entries: &[Entry], chosen: impl Fn(&Entry) -> bool) -> Vec<Vec<Part>> {
    let mut pieces = Vec::new();
    let mut current = Vec::new();
    let mut current_bytes = 0;

    for (position, entry) in entries.iter().enumerate().filter(|(_, entry)| chosen(entry)) {
        let path = entry.path.as_os_str().as_bytes();
        let size = entry.stamp.size;
        if size > PIECE_BYTES && matches!(entry.kind, Kind::File { .. }) {
            for start in (0..size).step_by(PIECE_BYTES as usize) {
                pieces.push(vec![Part { entry: position, bytes: start..size.min(start + PIECE_BYTES) }]);
            }
        } else {
            current.push(Part { entry: position, bytes: 0..size });
            current_bytes += size + path.len() as u64 + ITEM_OVERHEAD_BYTES;
        }

        let is_boundary = xxh3_64(path).is_multiple_of(PATHS_PER_PIECE) || current_bytes >= PIECE_BYTES;
        if is_boundary && !current.is_empty() {
            pieces.push(std::mem::take(&mut current));
            current_bytes = 0;
        }
    }

    if !current.is_empty() {
        pieces.push(current);
    }
    pieces
}

/// Appends an item to the content of a piece.
pub(crate) fn append(content: &mut Vec<u8>, item: &Item<'_>) {
    postcard::to_extend(item, content).expect("a vector takes every write");
}

/// Decodes the items of a piece. Fails if a path is unsafe, or if a part of a file ends beyond the file's size.
pub(crate) fn decode(mut content: &[u8]) -> Result<Vec<Item<'_>>, FormatError> {
    let mut items = Vec::new();
    while !content.is_empty() {
        let (item, rest): (Item<'_>, _) =
            postcard::take_from_bytes(content).map_err(|_| FormatError::Malformed)?;
        content = rest;

        if !item.path.split(|byte| *byte == b'/').all(is_safe_name) {
            return Err(FormatError::BadPath(String::from_utf8_lossy(item.path).into_owned()));
        }
        if let Body::File { size, offset, .. } = item.body
            && offset.checked_add(item.content.len() as u64).is_none_or(|end| end > size)
        {
            return Err(FormatError::Malformed);
        }
        items.push(item);
    }
    Ok(items)
}

/// Whether this component of a path names an entry of its folder, other than one of Holdfast's own files.
fn is_safe_name(name: &[u8]) -> bool {
    !matches!(name, b"" | b"." | b"..") && !name.contains(&0) && !name.starts_with(OWN_PREFIX.as_bytes())
}

/// Serializes a slice in one step. By default, serde would write it one byte at a time.
fn as_bytes<S: Serializer>(bytes: &&[u8], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_bytes(bytes)
}
