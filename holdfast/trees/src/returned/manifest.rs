//! PURE. The list of a batch's returned files, and the checks that it must pass before anything is unpacked.

use super::{MAX_BATCH_BYTES, MAX_FILE_BYTES, MAX_FILES, MAX_PATH_BYTES, PIECE_BYTES};
use pieces::PieceId;
use postcard::SerializerError;
use serde::{Deserialize, Serialize};
use std::ops::Range;

/// The first byte of an encoded manifest.
const FORMAT: u8 = 1;

/// The files of one batch. Their contents follow each other in the pieces, without gaps.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Manifest {
    pub(super) files: Vec<ListedFile>,
    pub(super) pieces: Vec<PieceId>,
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct ListedFile {
    /// Relative to the project.
    pub path: String,
    pub bytes: u64,
}

/// Why a manifest is refused.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum ManifestError {
    #[error("the worker's list of files can't be read; if the worker is newer, upgrade this program")]
    Unreadable,
    #[error("the worker's list of files exceeds the limits of a batch")]
    TooLarge,
}

impl Manifest {
    pub(super) fn encode(&self) -> Result<Vec<u8>, SerializerError<!, !>> {
        let mut content = vec![FORMAT];
        postcard::to_extend(self, &mut content)?;
        Ok(content)
    }

    pub fn decode(content: &[u8]) -> Result<Manifest, ManifestError> {
        let encoded = content.strip_prefix(&[FORMAT]).ok_or(ManifestError::Unreadable)?;
        let manifest: Manifest = postcard::from_bytes(encoded).map_err(|_| ManifestError::Unreadable)?;

        // The single sizes are checked first, so that their sum can't overflow.
        let is_too_large =
            |file: &ListedFile| file.bytes > MAX_FILE_BYTES || file.path.len() > MAX_PATH_BYTES;
        if manifest.files.len() > MAX_FILES
            || manifest.files.iter().any(is_too_large)
            || manifest.bytes() > MAX_BATCH_BYTES
        {
            return Err(ManifestError::TooLarge);
        }
        if manifest.pieces.len() as u64 != manifest.bytes().div_ceil(PIECE_BYTES as u64) {
            return Err(ManifestError::Unreadable);
        }
        Ok(manifest)
    }

    pub fn pieces(&self) -> &[PieceId] {
        &self.pieces
    }

    /// The size of all files together.
    pub fn bytes(&self) -> u64 {
        self.files.iter().map(|file| file.bytes).sum()
    }
}

/// Returns the parts of the pieces that hold this range of the joined contents. `None` if any part is missing.
pub(super) fn parts_of(mut range: Range<usize>, pieces: &[Option<Vec<u8>>]) -> Option<Vec<&[u8]>> {
    let mut parts = Vec::new();
    while !range.is_empty() {
        let piece = pieces.get(range.start / PIECE_BYTES)?.as_ref()?;
        let offset = range.start % PIECE_BYTES;
        let length = range.len().min(PIECE_BYTES - offset);
        parts.push(piece.get(offset..offset + length)?);
        range.start += length;
    }
    Some(parts)
}
