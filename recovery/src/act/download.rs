//! Takes a backup without the `coordinator` program: downloads the archive from a node, and verifies each file in it
//! against the hash in its manifest.

use api::ErrorCode;
use client::Client;
use program::error_chain;
use serde::Deserialize;
use std::fs::File;
use std::io::{BufReader, Read};
use std::path::Path;
use std::time::Duration;
use tokio::io::AsyncWriteExt;
use xxhash_rust::xxh3::Xxh3;

/// How long a node may send nothing. This is long, because the node builds the archive before it sends the first byte.
const SILENCE: Duration = Duration::from_secs(600);
/// The archive's first file.
const MANIFEST: &str = "manifest.json";
const MANIFEST_BYTES: u64 = 64 << 20;
/// Bytes that are read at once.
const PIECE_BYTES: usize = 256 * 1024;

#[derive(Deserialize)]
struct Manifest {
    index: u64,
    files: Vec<ManifestFile>,
}

#[derive(Deserialize)]
struct ManifestFile {
    name: String,
    bytes: u64,
    xxh3_128: String,
}

/// Why an archive did not pass its check.
#[derive(Debug, thiserror::Error)]
enum CheckError {
    #[error("the backup is damaged: {0}")]
    Damaged(String),
    #[error("the backup could not be checked: {0}")]
    CouldNotRun(std::io::Error),
}

impl From<std::io::Error> for CheckError {
    /// Only an error with an OS error code means that the check could not run. The tar and JSON decoders report damaged
    /// content as I/O errors too, but without such a code.
    fn from(error: std::io::Error) -> CheckError {
        if error.raw_os_error().is_some() {
            CheckError::CouldNotRun(error)
        } else {
            CheckError::Damaged(error.to_string())
        }
    }
}

/// Downloads a backup from the first address of `client` that provides one, and verifies it. A failure leaves no file.
pub async fn save(client: &Client, out: &Path) -> Result<String, String> {
    let part = out.with_extension("part");
    let saved = match fetch(client, &part).await {
        Ok(()) => {
            let archive = part.clone();
            let verified = tokio::task::spawn_blocking(move || verify(&archive)).await;
            verified.map_err(|e| e.to_string()).and_then(|verified| verified.map_err(|e| e.to_string()))
        }
        Err(why) => Err(why),
    };
    let kept = saved.and_then(|index| {
        std::fs::rename(&part, out).map_err(|e| format!("{}: {e}", out.display()))?;
        let history = if has_history(out) { "" } else { " without history" };
        Ok(format!("{}: verified{history}, up to index {index}", out.display()))
    });
    if kept.is_err() {
        let _ = std::fs::remove_file(&part);
    }
    kept
}

async fn fetch(client: &Client, part: &Path) -> Result<(), String> {
    let io = |e: std::io::Error| format!("{}: {e}", part.display());
    let answer = match client.download("/api/backup?state_only=true", SILENCE).await {
        // Releases up to 0.1.1 refuse the parameter.
        Err(error) if error.code() == Some(ErrorCode::Validation) => {
            client.download("/api/backup", SILENCE).await
        }
        answer => answer,
    };
    let mut answer = answer.map_err(|e| e.to_string())?;
    let mut file = tokio::fs::File::create(part).await.map_err(io)?;
    loop {
        let piece = tokio::time::timeout(SILENCE, answer.chunk()).await;
        let piece = piece.map_err(|_| "the node stopped sending the backup")?;
        match piece.map_err(|e| format!("the backup was interrupted: {}", error_chain(&e)))? {
            Some(piece) => file.write_all(&piece).await.map_err(io)?,
            None => break,
        }
    }
    // Only a flush reports that the last write failed.
    file.flush().await.map_err(io)?;
    file.sync_all().await.map_err(io)
}

/// Whether an archive's manifest names files of history.
pub fn has_history(archive: &Path) -> bool {
    let read = || manifest(&mut tar::Archive::new(File::open(archive)?).entries()?);
    read().is_ok_and(|manifest| manifest.files.iter().any(|file| file.name.starts_with("history/")))
}

fn manifest(entries: &mut tar::Entries<impl Read>) -> Result<Manifest, CheckError> {
    let first = entries.next().transpose()?;
    let first = first.filter(|first| first.path().is_ok_and(|path| path == Path::new(MANIFEST)));
    let first = first.ok_or_else(|| CheckError::Damaged("it does not begin with its manifest".into()))?;
    Ok(serde_json::from_reader(BufReader::new(first.take(MANIFEST_BYTES))).map_err(std::io::Error::from)?)
}

/// Reads the whole archive; returns the log index up to which it reaches.
fn verify(archive: &Path) -> Result<u64, CheckError> {
    let mut tar = tar::Archive::new(BufReader::new(File::open(archive)?));
    let mut entries = tar.entries()?;
    let manifest = manifest(&mut entries)?;
    for expected in &manifest.files {
        let damaged = || CheckError::Damaged(format!("`{}` is missing or not what it was", expected.name));
        let mut entry = entries.next().ok_or_else(damaged)??;
        let is_next = entry.path().is_ok_and(|path| path == Path::new(&expected.name));

        let mut hash = Xxh3::new();
        let mut piece = vec![0; PIECE_BYTES];
        let mut bytes = 0;
        loop {
            match entry.read(&mut piece)? {
                0 => break,
                read => {
                    hash.update(&piece[..read]);
                    bytes += read as u64;
                }
            }
        }

        let same = format!("{:032x}", hash.digest128()) == expected.xxh3_128;
        if !is_next || bytes != expected.bytes || !same {
            return Err(damaged());
        }
    }
    Ok(manifest.index)
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use serde_json::json;

    pub fn archive(name: &str, content: &[u8], cut: usize) -> tempfile::NamedTempFile {
        let hash = format!("{:032x}", xxhash_rust::xxh3::xxh3_128(b"state"));
        let file = json!({"name": name, "bytes": 5, "xxh3_128": hash});
        let manifest = json!({"index": 7, "files": [file]}).to_string();
        let mut tar = tar::Builder::new(Vec::new());
        for (name, content) in [(MANIFEST, manifest.as_bytes()), (name, content)] {
            let mut header = tar::Header::new_ustar();
            header.set_size(content.len() as u64);
            tar.append_data(&mut header, name, content).unwrap();
        }
        let bytes = tar.into_inner().unwrap();
        let out = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(out.path(), &bytes[..bytes.len() - cut]).unwrap();
        out
    }

    #[test]
    fn only_a_whole_backup_counts() {
        let check = |content, cut| verify(archive("machine", content, cut).path()).map_err(|e| e.to_string());
        assert_eq!(check(b"state", 0), Ok(7));
        assert!(check(b"stAte", 0).unwrap_err().contains("`machine` is missing or not"));
        assert!(check(b"state", 2_000).unwrap_err().contains("damaged"), "it is truncated");
    }

    #[test]
    fn a_file_that_can_not_be_read_is_not_called_damaged() {
        let why = verify(tempfile::tempdir().unwrap().path()).unwrap_err().to_string();
        assert!(why.starts_with("the backup could not be checked"), "{why}");
    }
}
