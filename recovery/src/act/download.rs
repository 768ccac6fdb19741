//! A backup without the `coordinator` program: fetched from a node, and read back with every hash that its
//! manifest names.

use client::Client;
use program::error_chain;
use serde::Deserialize;
use std::fs::File;
use std::io::{BufReader, Read};
use std::path::Path;
use std::time::Duration;
use tokio::io::AsyncWriteExt;
use xxhash_rust::xxh3::Xxh3;

/// How long a node may send nothing: it puts the archive together first.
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

/// Saves a backup from the first address of `client` that gives one, and verifies it. What fails leaves no file.
pub async fn save(client: &Client, out: &Path) -> Result<String, String> {
    let part = out.with_extension("part");
    let saved = match fetch(client, &part).await {
        Ok(()) => {
            let archive = part.clone();
            let verified = tokio::task::spawn_blocking(move || verify(&archive)).await;
            verified.map_err(|e| e.to_string()).and_then(|verified| verified)
        }
        Err(why) => Err(why),
    };
    let kept = saved.and_then(|index| {
        std::fs::rename(&part, out).map_err(|e| format!("{}: {e}", out.display()))?;
        Ok(format!("{}: verified, up to index {index}", out.display()))
    });
    if kept.is_err() {
        let _ = std::fs::remove_file(&part);
    }
    kept
}

async fn fetch(client: &Client, part: &Path) -> Result<(), String> {
    let io = |e: std::io::Error| format!("{}: {e}", part.display());
    let mut answer = client.download("/api/backup", SILENCE).await.map_err(|e| e.to_string())?;
    let mut file = tokio::fs::File::create(part).await.map_err(io)?;
    loop {
        let piece = tokio::time::timeout(SILENCE, answer.chunk()).await;
        let piece = piece.map_err(|_| "the node stopped sending the backup")?;
        match piece.map_err(|e| format!("the backup was interrupted: {}", error_chain(&e)))? {
            Some(piece) => file.write_all(&piece).await.map_err(io)?,
            None => return file.sync_all().await.map_err(io),
        }
    }
}

/// Reads the whole archive; returns the log index up to which it reaches.
fn verify(archive: &Path) -> Result<u64, String> {
    let io = |e: std::io::Error| format!("the backup is damaged: {e}");
    let mut tar = tar::Archive::new(BufReader::new(File::open(archive).map_err(io)?));
    let mut entries = tar.entries().map_err(io)?;
    let first = entries.next().ok_or("the backup is empty")?.map_err(io)?;
    if !first.path().is_ok_and(|path| path == Path::new(MANIFEST)) {
        return Err("the backup does not begin with its manifest".into());
    }
    let manifest: Manifest = serde_json::from_reader(first.take(MANIFEST_BYTES))
        .map_err(|e| format!("the backup's manifest can't be read: {e}"))?;
    for expected in &manifest.files {
        let damaged = || format!("the backup is damaged: `{}` is missing or not what it was", expected.name);
        let mut entry = entries.next().ok_or_else(damaged)?.map_err(io)?;
        let is_next = entry.path().is_ok_and(|path| path == Path::new(&expected.name));
        let (mut hash, mut piece, mut bytes) = (Xxh3::new(), vec![0; PIECE_BYTES], 0);
        loop {
            match entry.read(&mut piece).map_err(io)? {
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
mod tests {
    use super::*;
    use serde_json::json;

    fn archive(content: &[u8], cut: usize) -> tempfile::NamedTempFile {
        let hash = format!("{:032x}", xxhash_rust::xxh3::xxh3_128(b"state"));
        let file = json!({"name": "machine", "bytes": 5, "xxh3_128": hash});
        let manifest = json!({"index": 7, "files": [file]}).to_string();
        let mut tar = tar::Builder::new(Vec::new());
        for (name, content) in [(MANIFEST, manifest.as_bytes()), ("machine", content)] {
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
        assert_eq!(verify(archive(b"state", 0).path()), Ok(7));
        assert!(verify(archive(b"stAte", 0).path()).unwrap_err().contains("`machine` is missing or not"));
        assert!(verify(archive(b"state", 2_000).path()).is_err(), "it is truncated");
    }
}
