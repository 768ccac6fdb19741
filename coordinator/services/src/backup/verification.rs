//! Verifies an archive in one pass, and unpacks its history on request.
//!
//! The archive is untrusted. Its tar headers are read raw, so that an extension header can't give the next entry a
//! longer name or another size. Only plain files are read, and each must have exactly the length that the manifest
//! gives. So unpacking never creates a link or a device, and never expands a sparse file.
//!
//! Invariant: an archive is reported as damaged only because of its content. A failure to read or write is reported
//! as an I/O error.

use super::{BACKUP_VERSION, BackupError, FORMAT, MACHINE, MANIFEST, Manifest, OnProgress, io};
use coordinator_core::machine::{Machine, SnapshotError};
use coordinator_store::Store;
use std::collections::BTreeSet;
use std::fs::File;
use std::io::{BufRead, BufReader, ErrorKind, Read};
use std::path::Path;
use xxhash_rust::xxh3::{Xxh3, xxh3_128};

/// The bytes that are read at once.
const PIECE_BYTES: usize = 256 * 1024;
/// The size limit of a manifest. It is generous, because the manifest lists every file of the history.
const MAX_MANIFEST_BYTES: u64 = 64 << 20;
/// The magic bytes of compressed files, with the program that writes each.
const COMPRESSED: [(&[u8], &str); 4] = [
    (&[0x1f, 0x8b], "gzip"),
    (&[0x28, 0xb5, 0x2f, 0xfd], "zstd"),
    (&[0xfd, b'7', b'z', b'X', b'Z', 0], "xz"),
    (b"BZh", "bzip2"),
];

/// An archive whose every file matches its manifest.
#[derive(Debug)]
pub struct VerifiedArchive {
    pub manifest: Manifest,
    /// The manifest's hash, which covers every file.
    pub(super) hash: u128,
    pub(super) machine: Machine,
}

impl VerifiedArchive {
    /// The number of tasks in the archive's state machine.
    pub fn tasks(&self) -> u64 {
        self.machine.task_counts().values().sum()
    }
}

/// Compares every file of the archive in `source` with the manifest, and the machine with its own checksum.
/// Errors call the archive `name`. The history is written below `unpack_to`, if that is given.
pub fn verify(
    source: impl Read,
    name: &Path,
    unpack_to: Option<&Path>,
    progress: OnProgress,
) -> Result<VerifiedArchive, BackupError> {
    let mut source =
        BufReader::with_capacity(PIECE_BYTES, ErrorKeepingReader { inner: source, failure: None });
    let beginning = source.fill_buf().unwrap_or_default();
    if let Some((_, program)) = COMPRESSED.iter().find(|(bytes, _)| beginning.starts_with(bytes)) {
        return Err(BackupError::Compressed { path: name.to_owned(), program });
    }

    // A failed read looks like bad content to the decoders, so it takes precedence over their error.
    let outcome = read_archive(&mut source, unpack_to, progress);
    if let Some(failure) = source.into_inner().failure {
        return Err(io(name)(failure));
    }

    match outcome {
        Err(BackupError::Damaged(why)) => Err(damaged(format!("{}: {why}", name.display()))),
        other => other,
    }
}

/// Reads the manifest of the archive in `source`, without verifying the other files.
pub fn read_manifest(source: impl Read) -> Result<Manifest, BackupError> {
    let mut tar = tar::Archive::new(source);
    let first = tar.entries().map_err(malformed)?.raw(true).next().ok_or_else(|| damaged("it is empty"))?;
    parse_manifest(&manifest_text(first.map_err(malformed)?)?)
}

/// Keeps a reader's first error, which the tar and snapshot decoders would report as bad content.
struct ErrorKeepingReader<R> {
    inner: R,
    failure: Option<std::io::Error>,
}

impl<R: Read> Read for ErrorKeepingReader<R> {
    fn read(&mut self, buffer: &mut [u8]) -> std::io::Result<usize> {
        while self.failure.is_none() {
            match self.inner.read(buffer) {
                Ok(count) => return Ok(count),
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => self.failure = Some(error),
            }
        }
        Ok(0)
    }
}

/// Hashes and counts what is read through it.
struct HashingReader<R> {
    inner: R,
    hash: Xxh3,
    bytes: u64,
}

impl<R: Read> Read for HashingReader<R> {
    fn read(&mut self, buffer: &mut [u8]) -> std::io::Result<usize> {
        let count = self.inner.read(buffer)?;
        self.hash.update(&buffer[..count]);
        self.bytes += count as u64;
        Ok(count)
    }
}

fn damaged(why: impl Into<String>) -> BackupError {
    BackupError::Damaged(why.into())
}

fn truncated() -> BackupError {
    damaged("it is truncated; copy it again")
}

/// The error for an archive that the tar decoder can't read.
fn malformed(error: std::io::Error) -> BackupError {
    // The tar crate has no error kind for an early end.
    let why = error.to_string();
    if why.contains("entire block") || why.contains("unexpected EOF") { truncated() } else { damaged(why) }
}

/// Reads the manifest, and then checks each file against it. The files must come in the manifest's order.
fn read_archive(
    source: impl Read,
    unpack_to: Option<&Path>,
    progress: OnProgress,
) -> Result<VerifiedArchive, BackupError> {
    let mut tar = tar::Archive::new(source);
    let mut entries = tar.entries().map_err(malformed)?.raw(true);
    let text = manifest_text(entries.next().ok_or_else(|| damaged("it is empty"))?.map_err(malformed)?)?;
    let manifest = parse_manifest(&text)?;
    if let Some(folder) = unpack_to {
        std::fs::create_dir_all(folder.join("history")).map_err(io(folder))?;
    }

    let total_bytes = manifest.files.iter().map(|file| file.bytes).fold(0, u64::saturating_add);
    let mut expected_files = manifest.files.iter();
    let mut machine = None;
    let mut read_bytes = 0;
    for entry in entries {
        let entry = entry.map_err(malformed)?;
        let name = entry.path().map_err(malformed)?.display().to_string();
        let file = expected_files.next().filter(|file| file.name == name);
        let file = file.ok_or_else(|| damaged(format!("`{name}` is not the next file in the manifest")))?;
        if !entry.header().entry_type().is_file() || entry.size() != file.bytes {
            return Err(damaged(format!("`{name}` is not a plain file of {} bytes", file.bytes)));
        }

        let mut content = BufReader::with_capacity(
            PIECE_BYTES,
            HashingReader { inner: entry, hash: Xxh3::new(), bytes: 0 },
        );
        if name == MACHINE {
            machine = Some(Machine::read_snapshot(&mut content));
        } else if let Some(path) = unpack_to.map(|folder| folder.join(&name)) {
            File::create_new(&path)
                .and_then(|mut out| std::io::copy(&mut content, &mut out))
                .map_err(io(&path))?;
        }

        // Read whatever is left of the file, so that the hash covers all of it.
        std::io::copy(&mut content, &mut std::io::sink()).map_err(malformed)?;
        let HashingReader { hash, bytes, .. } = content.into_inner();
        if bytes < file.bytes {
            return Err(truncated());
        } else if format!("{:032x}", hash.digest128()) != file.xxh3_128 {
            return Err(damaged(format!("`{name}` does not match the manifest")));
        }
        read_bytes += bytes;
        progress(format!("checked {} of {} MiB", read_bytes >> 20, total_bytes >> 20));
    }

    if let Some(missing) = expected_files.next() {
        return Err(damaged(format!("`{}` is missing: the archive is truncated", missing.name)));
    }
    let machine = check_machine(machine.ok_or_else(truncated)?, &manifest)?;
    Ok(VerifiedArchive { manifest, hash: xxh3_128(&text), machine })
}

/// Reads the archive's first entry, which must be the manifest.
fn manifest_text(mut first: tar::Entry<impl Read>) -> Result<Vec<u8>, BackupError> {
    let is_named = first.path().is_ok_and(|path| path == Path::new(MANIFEST));
    if !is_named || !first.header().entry_type().is_file() || first.size() > MAX_MANIFEST_BYTES {
        return Err(damaged("it does not begin with its manifest"));
    }
    let mut text = Vec::new();
    if (first.read_to_end(&mut text).map_err(malformed)? as u64) < first.size() {
        return Err(truncated());
    }
    Ok(text)
}

/// Returns the state machine from the archive, if it could be decoded and has the manifest's index and checksum.
fn check_machine(read: Result<Machine, SnapshotError>, manifest: &Manifest) -> Result<Machine, BackupError> {
    let machine = read.map_err(|error| match error {
        SnapshotError::Newer { .. } | SnapshotError::Older { .. } | SnapshotError::Machine { .. } => {
            BackupError::Machine(error)
        }
        _ => damaged(error.to_string()),
    })?;
    let mut sums = machine.state_checksum();
    // The oldest archives record a checksum that was computed in another way.
    if manifest.schema_version == 1 {
        sums.checksum = format!("{:032x}", machine.format1_checksum());
    }
    if (sums.applied_index, &sums.checksum) != (manifest.index, &manifest.checksum) {
        return Err(damaged("its state does not match the manifest"));
    }
    Ok(machine)
}

/// Parses a manifest, and checks its format, its versions and the names of its files.
fn parse_manifest(text: &[u8]) -> Result<Manifest, BackupError> {
    #[derive(serde::Deserialize)]
    struct Head {
        format: String,
        version: u32,
    }

    // Read the format and the version first, because another version may have other fields.
    let unreadable = |e: serde_json::Error| BackupError::Damaged(format!("the manifest can't be read: {e}"));
    let head: Head = serde_json::from_slice(text).map_err(unreadable)?;
    if head.format != FORMAT {
        return Err(BackupError::Damaged(format!("its format is `{}`", head.format)));
    }

    let (tables, schema) = Store::tables();
    let check_version = |part, found, known| {
        if (1..=known).contains(&found) { Ok(()) } else { Err(BackupError::Version { part, found, known }) }
    };
    check_version("the backup", head.version, BACKUP_VERSION)?;
    let manifest: Manifest = serde_json::from_slice(text).map_err(unreadable)?;
    check_version("the backup's history", manifest.schema_version, schema)?;

    // The names become paths when the archive is unpacked. So only `machine.snapshot` and
    // `history/TABLE-NUMBER.parquet` are accepted, each name once.
    let mut names = BTreeSet::new();
    for file in &manifest.files {
        let is_allowed = file.name == MACHINE || is_history_file(&file.name, tables);
        if !is_allowed || !names.insert(&file.name) {
            return Err(BackupError::Damaged(format!(
                "the manifest names `{}`, which does not belong in a backup, or appears twice",
                file.name
            )));
        }
    }
    if !names.contains(&MACHINE.to_owned()) {
        return Err(BackupError::Damaged(format!("the manifest names no {MACHINE}")));
    }
    Ok(manifest)
}

/// Whether `name` has the form `history/TABLE-NUMBER.parquet`, with one of these tables.
fn is_history_file(name: &str, tables: &[&str]) -> bool {
    let stem = name.strip_prefix("history/").and_then(|rest| rest.strip_suffix(".parquet"));
    let Some((table, number)) = stem.and_then(|stem| stem.rsplit_once('-')) else { return false };
    tables.contains(&table) && number.bytes().all(|byte| byte.is_ascii_digit())
}
