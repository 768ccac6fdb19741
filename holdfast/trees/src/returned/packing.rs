//! Reads the files that a batch wrote, and packs as many as the limits allow.
//!
//! The masked contents wait in an unnamed temporary file, so a batch takes a few pieces of memory whatever it returns.

use super::find::{Written, WrittenFile};
use super::manifest::{ListedFile, Manifest};
use super::{MAX_BATCH_BYTES, MAX_FILE_BYTES, MAX_FILES, MAX_PATH_BYTES, PIECE_BYTES, Receipt};
use pieces::PieceId;
use program::units;
use std::io::{self, Read, Seek, SeekFrom, Write};
use tempfile::SpooledTempFile;

/// How files in the formats zip, gzip, zstd, xz and bzip2 begin.
const COMPRESSED_STARTS: [&[u8]; 5] = [b"PK\x03\x04", b"\x1f\x8b", b"\x28\xb5\x2f\xfd", b"\xfd7zXZ", b"BZh"];

/// Copies a name or a file, and hides its secrets.
type Mask<'a> = &'a dyn Fn(&mut dyn Read, &mut dyn Write) -> io::Result<()>;

/// The compressed pieces of a batch's files, each made when it is asked for. The manifest comes first, so that a transfer
/// which breaks off still yields some files.
#[derive(Debug)]
pub struct Packed {
    pub receipt: Receipt,
    /// `None` once it has been handed out.
    manifest: Option<Vec<u8>>,
    contents: SpooledTempFile,
}

impl Iterator for Packed {
    type Item = io::Result<(PieceId, Vec<u8>)>;

    fn next(&mut self) -> Option<Self::Item> {
        let content = self.manifest.take().map(Ok).or_else(|| next_piece(&mut self.contents).transpose())?;
        Some(content.and_then(|content| Ok((PieceId::of(&content), pieces::pack(&content)?))))
    }
}

/// Packs the files. The name and the content of each pass through `mask`, and only its results leave the worker.
pub fn pack(written: &Written, mask: Mask) -> io::Result<Packed> {
    let mut receipt = Receipt::default();
    let mut manifest = Manifest::default();
    let mut contents = SpooledTempFile::new(PIECE_BYTES);

    for file in &written.files {
        let mut name = Vec::new();
        mask(&mut file.path.to_string_lossy().as_bytes(), &mut name)?;
        let mut path = String::from_utf8_lossy(&name).into_owned();
        if path.len() > MAX_PATH_BYTES {
            path = path.chars().take(MAX_PATH_BYTES / 4).collect();
            receipt.left_out.add(format!("{path}... (a path may have {MAX_PATH_BYTES} bytes)"));
            continue;
        }

        match append(written, file, &receipt, mask, &mut contents) {
            Ok(bytes) => {
                receipt.bytes += bytes;
                receipt.files.add(path.clone());
                manifest.files.push(ListedFile { path, bytes });
            }
            Err(why) => {
                contents.set_len(receipt.bytes)?;
                contents.seek(SeekFrom::End(0))?;
                receipt.left_out.add(format!("{path} ({why})"));
            }
        }
    }
    receipt.left_out.count += written.surplus;
    if manifest.files.is_empty() {
        return Ok(Packed { receipt, manifest: None, contents });
    }

    contents.rewind()?;
    while let Some(content) = next_piece(&mut contents)? {
        manifest.pieces.push(PieceId::of(&content));
    }
    contents.rewind()?;

    let encoded = manifest.encode().map_err(io::Error::other)?;
    receipt.manifest = Some(PieceId::of(&encoded));
    Ok(Packed { receipt, manifest: Some(encoded), contents })
}

/// Appends the masked content of a file to `contents`, and returns its size. Fails unless it fits beside those in `receipt`.
fn append(
    written: &Written,
    file: &WrittenFile,
    receipt: &Receipt,
    mask: Mask,
    contents: &mut SpooledTempFile,
) -> io::Result<u64> {
    let opened = written.open(file)?;
    let bytes = opened.metadata()?.len();
    check_room(bytes, receipt)?;

    // The file may be a log that still grows.
    let mut reader = opened.take(bytes);
    let mut beginning = Vec::new();
    reader.by_ref().take(8).read_to_end(&mut beginning)?;
    let is_compressed = COMPRESSED_STARTS.iter().any(|start| beginning.starts_with(start));
    if written.may_hold_secrets && is_compressed && file.is_unnamed {
        return Err(io::Error::other(
            "variables can't be masked in a compressed file; --bring-back returns it anyway",
        ));
    }

    // Masking can make a file longer.
    mask(&mut beginning.as_slice().chain(reader), contents)?;
    let masked_bytes = contents.stream_position()? - receipt.bytes;
    check_room(masked_bytes, receipt)?;
    Ok(masked_bytes)
}

fn next_piece(contents: &mut SpooledTempFile) -> io::Result<Option<Vec<u8>>> {
    let mut piece = Vec::new();
    contents.take(PIECE_BYTES as u64).read_to_end(&mut piece)?;
    Ok((!piece.is_empty()).then_some(piece))
}

fn check_room(bytes: u64, receipt: &Receipt) -> io::Result<()> {
    let why = if bytes > MAX_FILE_BYTES {
        format!("it has {}, and a file may have {}", units::bytes(bytes), units::bytes(MAX_FILE_BYTES))
    } else if receipt.bytes + bytes > MAX_BATCH_BYTES {
        format!("a batch may return {}", units::bytes(MAX_BATCH_BYTES))
    } else if receipt.files.count == MAX_FILES {
        format!("a batch may return {MAX_FILES} files")
    } else {
        return Ok(());
    };
    Err(io::Error::other(why))
}
