//! Reads the files that a batch wrote, and packs as many as the limits allow.

use super::find::{Written, WrittenFile};
use super::manifest::{ListedFile, Manifest};
use super::{MAX_BATCH_BYTES, MAX_FILE_BYTES, MAX_FILES, MAX_PATH_BYTES, PIECE_BYTES, Receipt};
use pieces::PieceId;
use program::units;
use std::io::{self, Read};

/// How files in the formats zip, gzip, zstd, xz and bzip2 begin.
const COMPRESSED_STARTS: [&[u8]; 5] = [b"PK\x03\x04", b"\x1f\x8b", b"\x28\xb5\x2f\xfd", b"\xfd7zXZ", b"BZh"];

/// The files of a batch, ready to be sent.
#[derive(Debug)]
pub struct Packed {
    pub receipt: Receipt,
    /// The compressed pieces. The manifest comes first, so that a transfer which breaks off still yields some files.
    pub pieces: Vec<(PieceId, Vec<u8>)>,
}

/// Packs the files. The name and the whole content of each pass through `mask`, and only its results leave the worker.
pub fn pack(written: &Written, mask: impl Fn(Vec<u8>) -> Vec<u8>) -> io::Result<Packed> {
    let mut receipt = Receipt::default();
    let mut manifest = Manifest::default();
    let mut joined = Vec::new();

    for file in &written.files {
        let name = mask(file.path.as_os_str().as_encoded_bytes().to_vec());
        let mut path = String::from_utf8_lossy(&name).into_owned();
        if path.len() > MAX_PATH_BYTES {
            path = path.chars().take(MAX_PATH_BYTES / 4).collect();
            receipt.left_out.add(format!("{path}... (a path may have {MAX_PATH_BYTES} bytes)"));
            continue;
        }

        match read(written, file, &receipt, &mask) {
            Ok(content) => {
                let bytes = content.len() as u64;
                joined.extend_from_slice(&content);
                receipt.bytes += bytes;
                receipt.files.add(path.clone());
                manifest.files.push(ListedFile { path, bytes });
            }
            Err(why) => receipt.left_out.add(format!("{path} ({why})")),
        }
    }
    receipt.left_out.count += written.surplus;
    if manifest.files.is_empty() {
        return Ok(Packed { receipt, pieces: Vec::new() });
    }

    let mut packed = Vec::new();
    for content in joined.chunks(PIECE_BYTES) {
        let id = PieceId::of(content);
        manifest.pieces.push(id);
        packed.push((id, pieces::pack(content)?));
    }

    let encoded = manifest.encode().map_err(io::Error::other)?;
    let id = PieceId::of(&encoded);
    receipt.manifest = Some(id);
    packed.insert(0, (id, pieces::pack(&encoded)?));
    Ok(Packed { receipt, pieces: packed })
}

/// Returns the masked content of a file, if it fits beside those in `receipt`.
fn read(
    written: &Written,
    file: &WrittenFile,
    receipt: &Receipt,
    mask: impl Fn(Vec<u8>) -> Vec<u8>,
) -> io::Result<Vec<u8>> {
    let opened = written.open(file)?;
    let bytes = opened.metadata()?.len();
    check_room(bytes, receipt)?;

    // The file may be a log that still grows. Masking can make it longer too.
    let mut content = Vec::with_capacity(bytes as usize);
    opened.take(bytes).read_to_end(&mut content)?;
    let is_compressed = COMPRESSED_STARTS.iter().any(|start| content.starts_with(start));
    if written.may_hold_secrets && is_compressed && file.is_unnamed {
        return Err(io::Error::other(
            "variables can't be masked in a compressed file; --bring-back returns it anyway",
        ));
    }

    let content = mask(content);
    check_room(content.len() as u64, receipt)?;
    Ok(content)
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
