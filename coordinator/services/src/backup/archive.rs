//! Builds, streams and verifies backup archives.

use super::{BACKUP_VERSION, BackupError, FORMAT, MACHINE, MANIFEST, Manifest, ManifestFile, io};
use bytes::Bytes;
use coordinator_core::machine::Machine;
use coordinator_node::Node;
use coordinator_node::raft::snapshots::Snapshots;
use coordinator_store::Store;
use coordinator_store::quarantine::hash_of;
use std::collections::BTreeSet;
use std::fs::File;
use std::io::{BufRead, Read, Write};
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

/// Tasks copied out of the machine under one lock.
const TASKS_AT_ONCE: usize = 256;
/// How long the database may take to reach the index of the machine.
const STORE_LIMIT: Duration = Duration::from_secs(60);
/// The size of the pieces in which an archive is sent.
const PIECE_BYTES: usize = 256 * 1024;
/// The largest manifest: it names the slices of a history.
const MANIFEST_BYTES: u64 = 64 << 20;
/// The magic bytes of compressed files, with the program that writes each.
const COMPRESSED: [(&[u8], &str); 4] = [
    (&[0x1f, 0x8b], "gzip"),
    (&[0x28, 0xb5, 0x2f, 0xfd], "zstd"),
    (&[0xfd, b'7', b'z', b'X', b'Z', 0], "xz"),
    (b"BZh", "bzip2"),
];

/// A folder in which an archive is put together. Dropping the stage deletes the folder.
#[derive(Debug)]
pub struct Stage {
    folder: PathBuf,
    manifest: Manifest,
}

impl Drop for Stage {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir_all(&self.folder);
    }
}

impl Stage {
    pub fn manifest(&self) -> &Manifest {
        &self.manifest
    }

    /// Puts an archive of this node's present state together below `scratch`. `is_confirmed` says that a majority
    /// has confirmed that the node has every acknowledged write.
    pub fn make(
        node: &Node,
        is_confirmed: bool,
        store: &Store,
        scratch: &Path,
        stop: &CancellationToken,
    ) -> Result<Stage, BackupError> {
        static NEXT: AtomicU64 = AtomicU64::new(0);
        let number = NEXT.fetch_add(1, Ordering::Relaxed);
        let folder = scratch.join(format!("backup-{}-{number}", std::process::id()));
        std::fs::create_dir_all(folder.join("history")).map_err(io(&folder))?;
        let mut stage = Stage {
            manifest: Manifest {
                format: FORMAT.into(),
                version: BACKUP_VERSION,
                program: api::VERSION.into(),
                created_at: jiff::Timestamp::now(),
                cluster_id: node.cluster_id().unwrap_or_default(),
                index: 0,
                term: 0,
                checksum: String::new(),
                unconfirmed_copy_of: (!is_confirmed).then(|| node.node_id().to_owned()),
                schema_version: Store::tables().1,
                files: Vec::new(),
            },
            folder,
        };
        stage.add_machine(node)?;
        let store_failed = |e: coordinator_store::StoreError| BackupError::NotNow(e.to_string());
        store.wait_for(stage.manifest.index, STORE_LIMIT).map_err(store_failed)?;
        for table in Store::tables().0 {
            let (mut after, mut number) = (0, 0);
            loop {
                if stop.is_cancelled() {
                    return Err(BackupError::NotNow("it was cancelled".into()));
                }
                let name = format!("history/{table}-{number:06}.parquet");
                let path = stage.folder.join(&name);
                let slice =
                    store.export_slice(table, after, stage.manifest.index, &path).map_err(store_failed)?;
                stage.add(&name)?;
                if !slice.more || slice.upto <= after {
                    break;
                }
                (after, number) = (slice.upto, number + 1);
            }
        }
        let path = stage.folder.join(MANIFEST);
        let text = serde_json::to_vec_pretty(&stage.manifest).unwrap_or_default();
        std::fs::write(&path, text).map_err(io(&path))?;
        Ok(stage)
    }

    fn add_machine(&mut self, node: &Node) -> Result<(), BackupError> {
        let cut = node.with_machine_mut(Machine::begin_cut).without_members();
        let files = Snapshots::new(&self.folder);
        let next = || node.with_machine_mut(|machine| machine.read_cut(&cut, TASKS_AT_ONCE));
        let written = files.write(&cut, next);
        node.with_machine_mut(|machine| machine.end_cut(&cut));
        let name = written.map_err(|e| BackupError::NotNow(format!("{e}; try again")))?;
        let from = files.path(&name.file).unwrap_or_default();
        let to = self.folder.join(MACHINE);
        std::fs::rename(&from, &to).map_err(io(&from))?;
        std::fs::remove_dir_all(self.folder.join("snapshots")).map_err(io(&self.folder))?;
        (self.manifest.index, self.manifest.term) = (cut.index(), cut.term());
        self.manifest.checksum = format!("{:032x}", cut.checksum());
        self.add(MACHINE)
    }

    fn add(&mut self, name: &str) -> Result<(), BackupError> {
        let path = self.folder.join(name);
        let (bytes, hash) = hash_of(&path).map_err(io(&path))?;
        self.manifest.files.push(ManifestFile { name: name.into(), bytes, xxh3_128: format!("{hash:032x}") });
        Ok(())
    }

    /// Writes the archive as a tar: the manifest first, then what it names.
    pub fn write(&self, out: impl Write) -> std::io::Result<()> {
        let mut tar = tar::Builder::new(out);
        // A file with holes would be written in a form that is refused when it comes back.
        tar.sparse(false);
        tar.append_path_with_name(self.folder.join(MANIFEST), MANIFEST)?;
        for file in &self.manifest.files {
            tar.append_path_with_name(self.folder.join(&file.name), &file.name)?;
        }
        tar.into_inner()?.flush()
    }
}

/// Sends an archive piece by piece; a receiver that goes away ends it, and so does `cancel`. `ended` learns whether the
/// whole archive was sent.
pub fn stream(
    stage: Stage,
    cancel: CancellationToken,
    ended: impl FnOnce(bool) + Send + 'static,
) -> mpsc::Receiver<std::io::Result<Bytes>> {
    let (sender, receiver) = mpsc::channel(4);
    tokio::task::spawn_blocking(move || {
        let failed = sender.clone();
        let pieces = std::io::BufWriter::with_capacity(PIECE_BYTES, Pieces { sender, cancel });
        let written = stage.write(pieces);
        ended(written.is_ok());
        if let Err(error) = written {
            // The reader sees that the body broke off.
            let _ = failed.blocking_send(Err(error));
        }
    });
    receiver
}

struct Pieces {
    sender: mpsc::Sender<std::io::Result<Bytes>>,
    cancel: CancellationToken,
}

impl Write for Pieces {
    fn write(&mut self, buffer: &[u8]) -> std::io::Result<usize> {
        let sending = self.cancel.run_until_cancelled(self.sender.send(Ok(Bytes::copy_from_slice(buffer))));
        match tokio::runtime::Handle::current().block_on(sending) {
            Some(Ok(())) => Ok(buffer.len()),
            Some(Err(_)) => Err(std::io::ErrorKind::BrokenPipe.into()),
            None => Err(std::io::Error::other("the backup was cancelled")),
        }
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

/// An archive, unpacked and verified. Dropping it deletes its folder.
#[derive(Debug)]
pub struct VerifiedArchive {
    /// Where the archive was unpacked.
    pub(crate) folder: PathBuf,
    pub manifest: Manifest,
    /// The manifest's hash, which covers every file.
    pub(crate) hash: u128,
    /// The number of tasks in the archive's state machine.
    pub tasks: u64,
}

impl Drop for VerifiedArchive {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir_all(&self.folder);
    }
}

impl VerifiedArchive {
    /// Reads the archive's state machine.
    pub(crate) fn machine(&self) -> Result<Machine, BackupError> {
        let path = self.folder.join(MACHINE);
        let file = File::open(&path).map_err(io(&path))?;
        Machine::read_snapshot(std::io::BufReader::new(file)).map_err(BackupError::Machine)
    }

    /// The files of the history: table and path.
    pub(crate) fn history(&self) -> impl Iterator<Item = (&str, PathBuf)> {
        self.manifest.files.iter().filter_map(|file| {
            let table = file.name.strip_prefix("history/")?.rsplit_once('-')?.0;
            Some((table, self.folder.join(&file.name)))
        })
    }
}

/// Unpacks an archive into a new folder below `scratch` and compares every file with the
/// manifest, and the machine with its own checksum. `-` is standard input.
///
/// The archive is untrusted. Its headers are read raw, so that none can announce a longer name or size for
/// the next, and only plain files are read, of exactly the length that the manifest gives: a link or device
/// is never made, and a hole of any size never filled.
pub fn verify(archive: &Path, scratch: &Path) -> Result<VerifiedArchive, BackupError> {
    let damaged = |why: String| BackupError::Damaged(format!("{}: {why}", archive.display()));
    let truncated = || damaged("it is truncated; copy it again".into());
    // The tar crate has no error kind for an early end.
    let unreadable = |e: std::io::Error| match e.to_string() {
        why if why.contains("entire block") || why.contains("unexpected EOF") => truncated(),
        why => damaged(why),
    };
    let folder = scratch.join(format!("unpacked-{}", std::process::id()));
    let opened = match archive == Path::new("-") {
        true => std::io::stdin().as_fd().try_clone_to_owned().map(File::from),
        false => File::open(archive),
    };
    let mut file = std::io::BufReader::new(opened.map_err(io(archive))?);
    let beginning = file.fill_buf().map_err(io(archive))?;
    if let Some((_, program)) = COMPRESSED.iter().find(|(bytes, _)| beginning.starts_with(bytes)) {
        return Err(BackupError::Compressed { path: archive.to_owned(), program });
    }
    let mut tar = tar::Archive::new(file);
    let mut entries = tar.entries().map_err(|e| damaged(e.to_string()))?.raw(true);
    let first = entries.next().ok_or_else(|| damaged("it is empty".into()))?;
    let mut first = first.map_err(unreadable)?;
    let named = first.path().is_ok_and(|path| path == Path::new(MANIFEST));
    if !named || !first.header().entry_type().is_file() || first.size() > MANIFEST_BYTES {
        return Err(damaged("it does not begin with its manifest".into()));
    }
    let mut text = Vec::new();
    if (first.read_to_end(&mut text).map_err(unreadable)? as u64) < first.size() {
        return Err(truncated());
    }
    let manifest = parse(&text).map_err(|e| match e {
        BackupError::Damaged(why) => damaged(why),
        other => other,
    })?;
    std::fs::create_dir_all(folder.join("history")).map_err(io(&folder))?;
    let mut verified =
        VerifiedArchive { folder, manifest, hash: xxhash_rust::xxh3::xxh3_128(&text), tasks: 0 };
    let mut named = verified.manifest.files.iter();
    for entry in entries {
        let mut entry = entry.map_err(unreadable)?;
        let name = entry.path().map_err(|e| damaged(e.to_string()))?.display().to_string();
        let file = named.next().filter(|file| file.name == name);
        let file = file.ok_or_else(|| damaged(format!("`{name}` is not the next file in the manifest")))?;
        if !entry.header().entry_type().is_file() || entry.size() != file.bytes {
            return Err(damaged(format!("`{name}` is not a plain file of {} bytes", file.bytes)));
        }
        let path = verified.folder.join(&file.name);
        let mut out = File::create_new(&path).map_err(io(&path))?;
        std::io::copy(&mut entry, &mut out).map_err(|e| damaged(format!("`{name}`: {e}")))?;
        let (bytes, hash) = hash_of(&path).map_err(io(&path))?;
        if bytes < file.bytes {
            return Err(truncated());
        } else if format!("{hash:032x}") != file.xxh3_128 {
            return Err(damaged(format!("`{name}` does not match the manifest")));
        }
    }
    if let Some(missing) = named.next() {
        return Err(damaged(format!("`{}` is missing: the archive is truncated", missing.name)));
    }
    let machine = verified.machine()?;
    let mut sums = machine.state_checksum();
    if verified.manifest.schema_version == 1 {
        sums.checksum = format!("{:032x}", machine.format1_checksum());
    }
    if (sums.applied_index, &sums.checksum) != (verified.manifest.index, &verified.manifest.checksum) {
        return Err(damaged("its state does not match the manifest".into()));
    }
    verified.tasks = machine.task_counts().values().sum();
    Ok(verified)
}

fn parse(text: &[u8]) -> Result<Manifest, BackupError> {
    #[derive(serde::Deserialize)]
    struct Head {
        format: String,
        version: u32,
    }
    let unread = |e: serde_json::Error| BackupError::Damaged(format!("the manifest can't be read: {e}"));
    let head: Head = serde_json::from_slice(text).map_err(unread)?;
    if head.format != FORMAT {
        return Err(BackupError::Damaged(format!("its format is `{}`", head.format)));
    }
    let (tables, schema) = Store::tables();
    let check_version = |part, found, known| match (1..=known).contains(&found) {
        true => Ok(()),
        false => Err(BackupError::Version { part, found, known }),
    };
    check_version("the backup", head.version, BACKUP_VERSION)?;
    let manifest: Manifest = serde_json::from_slice(text).map_err(unread)?;
    check_version("the backup's history", manifest.schema_version, schema)?;
    let mut names = BTreeSet::new();
    for file in &manifest.files {
        let slice = file.name.strip_prefix("history/").and_then(|rest| rest.strip_suffix(".parquet"));
        let known = file.name == MACHINE
            || slice.and_then(|slice| slice.rsplit_once('-')).is_some_and(|(table, number)| {
                tables.contains(&table) && number.bytes().all(|byte| byte.is_ascii_digit())
            });
        if !known || !names.insert(&file.name) {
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
