//! Snapshot files: the state machine saved at one index, so that the log up to that index can be dropped.
//!
//! A [`SnapshotName`] is more than a file name: it also has the snapshot's index, term, length and hash.
//!
//! A snapshot is written to a temporary `.part` file, synced and renamed. It takes effect once the log *names* it, that
//! is, records its `SnapshotName` in the same batch as the compaction that it allows. Files that the log does not name
//! are deleted at the next start. A *sweep* deletes a superseded file once no peer has asked for it for a while.
//!
//! A peer fetches a snapshot in chunks, each with its hash. The chunks are kept in a `.fetch` file until the snapshot
//! is complete, so an interrupted transfer resumes where it stopped.
//!
//! Invariant: a snapshot replaces nothing until it has been read to its end, and both the hash in its name and its own
//! checksum have been verified.

use super::data_dir::{create_volume, duplicate, own_files};
use super::peer_http::PeerHttp;
use coordinator_core::machine::{Cut, CutTasks, Machine, SnapshotEncoder};
use parking_lot::Mutex;
use program::condition::Reason;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fs::File;
use std::io::{BufReader, Read, Seek, SeekFrom, Write};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};
use xxhash_rust::xxh3::Xxh3;

/// The path under which peers fetch a snapshot file.
pub const SNAPSHOT_PATH: &str = "/raft/snapshot/{file}";
/// The largest snapshot that is taken from a peer.
const MAX_BYTES: u64 = 16 * 1024 * 1024 * 1024;
/// Bytes of a snapshot that travel in one answer.
pub const CHUNK_BYTES: u64 = 1024 * 1024;
/// A file that a peer asked for within this time is being fetched.
const SERVED_LATELY: Duration = Duration::from_secs(30);
/// Requests that may fail in a row before a fetch is given up. The chunks received so far are kept.
const FETCH_ATTEMPTS: u32 = 6;

/// Names a snapshot file; travels in Raft's snapshot message and in the log engine.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotName {
    /// The file's name in the snapshot folder.
    pub file: String,
    /// Index of the last entry in it.
    pub index: u64,
    /// Term of that entry.
    pub term: u64,
    pub bytes: u64,
    /// xxh3-128 of its bytes, hex.
    pub hash: String,
}

impl SnapshotName {
    /// Whether this is `other`, or was taken after it.
    pub fn is_at_least(&self, other: &SnapshotName) -> bool {
        sort_key(&self.file) >= sort_key(&other.file)
    }
}

/// Why a snapshot can't be used.
#[derive(Debug, thiserror::Error)]
pub enum SnapshotError {
    /// The file can't be read or written.
    #[error("snapshot {path}: {source}")]
    Io {
        path: PathBuf,
        /// What the system said.
        source: std::io::Error,
    },
    /// The file's content does not match its [`SnapshotName`].
    #[error("snapshot {path}: {why}")]
    Damaged { path: PathBuf, why: String },
    /// The state machine was replaced while the snapshot was being written, or its records are damaged.
    #[error("a snapshot at index {index} failed: {why}")]
    Abandoned { index: u64, why: String },
    /// The snapshot could not be fetched from the peer.
    #[error("snapshot {file} from {address}: {why}")]
    Fetch { file: String, address: String, why: String },
}

/// The folder of snapshot files. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Snapshots {
    folder: PathBuf,
    state: Arc<Mutex<FolderState>>,
}

/// What the node remembers about its snapshot files.
#[derive(Debug, Default)]
struct FolderState {
    newest: Option<SnapshotName>,
    /// The stamp of the newest snapshot's file when that file was last known to be intact.
    stamp: Option<FileStamp>,
    /// The snapshot that a check found damaged. Its file stays until it is replaced.
    damaged: Option<SnapshotName>,
    /// When a peer last asked for each file, by the file's name.
    last_served_at: BTreeMap<String, Instant>,
    /// Asks for a check of the snapshot, for example because a peer has restarted a fetch. Cleared when the check
    /// begins.
    snapshot_needs_check: bool,
    /// Asks for a check of the state, because records in memory contradicted their hashes during a snapshot. Cleared
    /// when the check begins.
    machine_needs_check: bool,
}

/// Device, inode, length and time of the last change: enough to notice that a file was touched.
type FileStamp = (u64, u64, u64, i64, i64);

impl Snapshots {
    /// Snapshots in `{data_dir}/snapshots`.
    pub fn new(data_dir: &Path) -> Snapshots {
        Snapshots { folder: data_dir.join("snapshots"), state: Arc::default() }
    }

    /// Where damaged files go: beside the folder.
    pub fn quarantine_root(&self) -> PathBuf {
        self.folder.with_file_name("quarantine")
    }

    /// The path of the file with that name; none if the name is not one of ours.
    pub fn path(&self, file: &str) -> Option<PathBuf> {
        let plain = file.ends_with(".snapshot")
            && file.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'-' || b == b'.');
        (plain && !file.contains("..")).then(|| self.folder.join(file))
    }

    /// The newest snapshot that this node wrote or started from.
    pub fn newest(&self) -> Option<SnapshotName> {
        self.state.lock().newest.clone()
    }

    /// The snapshot that a check found damaged, until it is replaced.
    pub fn damaged(&self) -> Option<SnapshotName> {
        self.state.lock().damaged.clone()
    }

    /// Records that a check found this snapshot damaged.
    pub fn note_damaged(&self, name: &SnapshotName) {
        self.state.lock().damaged = Some(name.clone());
    }

    pub fn forget_damaged(&self) {
        self.state.lock().damaged = None;
    }

    /// Forgets everything about the snapshot files. Call this after the files have been moved away.
    pub fn forget_all(&self) {
        *self.state.lock() = FolderState::default();
    }

    /// Records this snapshot as the newest.
    pub fn set_newest(&self, name: &SnapshotName) {
        let stamp = self.stamp_of(name);
        let mut state = self.state.lock();
        state.newest = Some(name.clone());
        state.stamp = stamp;
    }

    fn stamp_of(&self, name: &SnapshotName) -> Option<FileStamp> {
        let found = self.folder.join(&name.file).metadata().ok()?;
        Some((found.dev(), found.ino(), found.len(), found.ctime(), found.ctime_nsec()))
    }

    /// Checks the newest snapshot if `stat` shows that its file was touched, and notes any damage.
    pub fn check_if_touched(&self) {
        let Some(name) = self.newest() else { return };
        let stamp = self.stamp_of(&name);
        let is_untouched = stamp.is_some() && stamp == self.state.lock().stamp;
        if !is_untouched {
            self.check_newest();
        }
    }

    /// Reads the newest snapshot again, and notes any damage.
    pub fn check_newest(&self) {
        let Some(name) = self.newest() else { return };
        if self.damaged().as_ref() == Some(&name) {
            return;
        }

        let stamp = self.stamp_of(&name);
        let checked = self.check(&name);
        let mut state = self.state.lock();
        if state.newest.as_ref() != Some(&name) {
            // The snapshot was superseded during the check, and its file may have been removed.
            return;
        }
        match checked {
            Ok(()) => state.stamp = stamp,
            Err(SnapshotError::Io { source, .. }) if !super::is_gone(&source) && !is_disk_error(&source) => {}
            Err(error) => {
                program::passing!(error, %error, "the newest snapshot is damaged or gone; taking a new one from memory");
                state.damaged = Some(name);
            }
        }
    }

    /// Removes the superseded snapshots. A failure is reported as a condition, which lasts until a sweep succeeds.
    pub(crate) fn sweep_or_raise(&self, named: &SnapshotName) {
        let failure =
            self.sweep(named).err().map(|error| format!("can't remove superseded snapshots: {error}"));
        Reason::CannotTidy
            .about("old snapshots")
            .set(failure, "Fix what the error names. The next snapshot removes them.");
    }

    /// Asks for an integrity check, which reports a damaged snapshot in the node's health.
    pub fn request_check(&self) {
        self.state.lock().snapshot_needs_check = true;
    }

    /// The complete snapshot files, named by the log or not.
    pub fn complete_files(&self) -> Vec<PathBuf> {
        self.files_where(|file| sort_key(file).is_some())
    }

    /// The complete snapshot files that are ahead of `index`.
    pub fn newer_than(&self, index: u64) -> Vec<PathBuf> {
        self.files_where(|file| sort_key(file).is_some_and(|(at, _)| at > index))
    }

    /// The node's files in the folder whose names pass `wanted`.
    pub fn files_where(&self, wanted: impl Fn(&str) -> bool) -> Vec<PathBuf> {
        let mut files = own_files(&self.folder).unwrap_or_default();
        files.retain(|path| is_snapshot_file(path));
        files.retain(|path| path.file_name().and_then(|name| name.to_str()).is_some_and(&wanted));
        files
    }

    /// Copies the verified snapshot at `from` into this folder, unless the folder has it already. If another file has its
    /// file name, that file gets the suffix `.replaced` once the copy is complete.
    pub fn take_over(&self, from: &Path, name: &SnapshotName) -> Result<(), SnapshotError> {
        if self.check(name).is_ok() {
            return Ok(());
        }
        let path = self.folder.join(&name.file);
        let part = path.with_extension("part");
        let error = |source| SnapshotError::Io { path: path.clone(), source };

        create_volume(&self.folder).and_then(|()| duplicate(from, &part)).map_err(error)?;
        if path.exists() {
            std::fs::rename(&path, path.with_extension("snapshot.replaced")).map_err(error)?;
        }
        self.rename_into_place(&part, &path)?;
        self.check(name)
    }

    /// Durably writes a snapshot of `cut`, which is a view of the state machine at one index.
    ///
    /// `next` supplies the tasks in portions, so that the machine need not stay locked. It returns an empty portion at
    /// the end, and `None` if a newer snapshot has ended this view.
    pub fn write(
        &self,
        cut: &Cut,
        next: impl FnMut() -> Option<CutTasks>,
    ) -> Result<SnapshotName, SnapshotError> {
        let (file, path) = self.unused_file_name(cut.index(), cut.term());
        let part = path.with_extension("part");
        let error = |source| SnapshotError::Io { path: path.clone(), source };
        create_volume(&self.folder).map_err(error)?;

        coordinator_store::failpoint!("snapshot_before_write");
        let mut out = Hashing::new(File::create(&part).map_err(error)?);
        let name = match self.write_part_file(cut, next, &mut out, file, &path) {
            Ok(name) => name,
            Err(failure) => {
                // Failed attempts must not fill the disk.
                let _ = std::fs::remove_file(&part);
                return Err(failure);
            }
        };

        self.rename_into_place(&part, &path)?;
        self.set_newest(&name);
        Ok(name)
    }

    /// Encodes `cut` into `out`, which is the open `.part` file, and syncs it. `file` and `path` are the file name and the
    /// path that the complete snapshot will have.
    fn write_part_file(
        &self,
        cut: &Cut,
        mut next: impl FnMut() -> Option<CutTasks>,
        out: &mut Hashing<File>,
        file: String,
        path: &Path,
    ) -> Result<SnapshotName, SnapshotError> {
        let abandoned = |why: String| SnapshotError::Abandoned { index: cut.index(), why };
        let error = |source| SnapshotError::Io { path: path.to_owned(), source };

        let mut encoder = SnapshotEncoder::new(cut);
        loop {
            let tasks = next().ok_or_else(|| abandoned("another snapshot was started".into()))?;
            if tasks.is_empty() {
                break;
            }
            encoder.add(&tasks);
            out.write_all(&encoder.take()).map_err(error)?;
        }
        let end = match encoder.finish() {
            Ok(end) => end,
            Err(why) => {
                // The records in memory contradict their hashes.
                self.state.lock().machine_needs_check = true;
                return Err(abandoned(why.to_string()));
            }
        };
        out.write_all(&end).map_err(error)?;
        out.inner.sync_all().map_err(error)?;

        let name =
            SnapshotName { file, index: cut.index(), term: cut.term(), bytes: out.bytes, hash: out.hash() };
        if cut.is_migrating() {
            // The old snapshot and log are deleted once the log names this snapshot, so check that it can be read.
            read_verified(&path.with_extension("part"), &name)?;
        }
        Ok(name)
    }

    /// Picks a file name that is ordered after every other snapshot of this index. A name is not reused even if its
    /// file was deleted, because the log may still refer to it.
    fn unused_file_name(&self, index: u64, term: u64) -> (String, PathBuf) {
        let on_disk =
            self.complete_files().into_iter().filter_map(|path| sort_key(path.file_name()?.to_str()?));
        let taken = on_disk.chain(self.newest().and_then(|name| sort_key(&name.file)));
        let file = match taken.filter(|(at, _)| *at == index).max() {
            None => format!("{index:020}-{term}.snapshot"),
            Some((_, repeat)) => format!("{index:020}-{term}-{}.snapshot", repeat.saturating_add(1)),
        };
        (file.clone(), self.folder.join(file))
    }

    /// Writes a machine that is not shared.
    pub fn write_machine(&self, machine: &mut Machine) -> Result<SnapshotName, SnapshotError> {
        const TASKS_AT_ONCE: usize = 4096;
        let cut = machine.begin_cut();
        let written = self.write(&cut, || machine.read_cut(&cut, TASKS_AT_ONCE));
        machine.end_cut(&cut);
        written
    }

    /// Durably renames a complete, synced file into place.
    fn rename_into_place(&self, from: &Path, path: &Path) -> Result<(), SnapshotError> {
        let error = |source| SnapshotError::Io { path: path.to_owned(), source };
        coordinator_store::failpoint!("snapshot_before_rename");
        std::fs::rename(from, path).map_err(error)?;
        File::open(&self.folder).and_then(|folder| folder.sync_all()).map_err(error)?;
        coordinator_store::failpoint!("snapshot_after_rename");
        Ok(())
    }

    /// Reads and verifies a snapshot.
    pub fn read(&self, name: &SnapshotName) -> Result<Machine, SnapshotError> {
        read_verified(&self.folder.join(&name.file), name)
    }

    /// Reads a snapshot's bytes again and compares them with its name.
    ///
    /// An error of the disk is returned only if a second read meets it too. It then counts as a bad block, as in the log.
    pub fn check(&self, name: &SnapshotName) -> Result<(), SnapshotError> {
        const REREAD_PAUSE: std::time::Duration = std::time::Duration::from_millis(100);

        match self.check_once(name) {
            Err(SnapshotError::Io { source, .. }) if is_disk_error(&source) => {
                std::thread::sleep(REREAD_PAUSE);
                self.check_once(name)
            }
            checked => checked,
        }
    }

    fn check_once(&self, name: &SnapshotName) -> Result<(), SnapshotError> {
        let path = self.folder.join(&name.file);
        let error = |source| SnapshotError::Io { path: path.clone(), source };
        let mut from = Hashing::new(File::open(&path).map_err(error)?);
        std::io::copy(&mut from, &mut std::io::sink()).map_err(error)?;
        from.verify_against(name).map_err(|why| SnapshotError::Damaged { path: path.clone(), why })
    }

    /// A chunk for a peer: its bytes, and the file's length.
    pub fn chunk(&self, file: &str, from: u64) -> std::io::Result<(Vec<u8>, u64)> {
        let missing = || std::io::Error::from(std::io::ErrorKind::NotFound);
        let mut open = File::open(self.path(file).ok_or_else(missing)?)?;
        let length = open.metadata()?.len();
        {
            let mut state = self.state.lock();
            // A peer resumes an interrupted fetch, and starts over only if the file failed its verification. So a second
            // request that begins at byte 0 suggests that this node's file is damaged.
            let was_served = state.last_served_at.insert(file.to_owned(), Instant::now()).is_some();
            state.snapshot_needs_check |= was_served && from == 0;
        }
        open.seek(SeekFrom::Start(from))?;
        let mut bytes = Vec::new();
        open.take(CHUNK_BYTES).read_to_end(&mut bytes)?;
        Ok((bytes, length))
    }

    /// Whether a check of the snapshot was asked for since the last call, for example because a peer restarted a fetch.
    pub fn take_check_request(&self) -> bool {
        std::mem::take(&mut self.state.lock().snapshot_needs_check)
    }

    /// Whether a snapshot failed because the records in memory contradict their hashes, since this was asked last.
    pub fn take_state_check_request(&self) -> bool {
        std::mem::take(&mut self.state.lock().machine_needs_check)
    }

    /// Index of the oldest snapshot that a peer is fetching: it needs the entries after it.
    pub fn fetched_index(&self) -> Option<u64> {
        let mut state = self.state.lock();
        state.last_served_at.retain(|_, at| at.elapsed() < SERVED_LATELY);
        state.last_served_at.keys().filter_map(|file| sort_key(file)).map(|(index, _)| index).min()
    }

    /// Fetches a snapshot from a peer, verifies it and keeps it durably. Chunks that an earlier
    /// attempt received are not fetched again.
    pub async fn fetch(
        &self,
        http: &PeerHttp,
        address: &str,
        name: &SnapshotName,
    ) -> Result<(), SnapshotError> {
        let failed = |why: String| fetch_error(name, address, why);

        // The name comes from a peer, and both its file name and its hash become part of a path. So both are checked, or
        // they could lead out of the folder.
        let is_plausible = name.bytes <= MAX_BYTES && name.hash.len() == 32 && is_hex(&name.hash);
        let path = match self.path(&name.file) {
            Some(path) if is_plausible => path,
            _ => return Err(failed("its name or size is invalid".into())),
        };

        let part = path.with_extension(format!("{}.fetch", &name.hash[..16]));
        self.download(http, address, name, &part).await?;

        let snapshots = self.clone();
        let name = name.clone();
        blocking(move || snapshots.finish_fetch(&part, &path, &name)).await.map_err(failed)?
    }

    /// Appends the snapshot's missing chunks to the file `part`.
    async fn download(
        &self,
        http: &PeerHttp,
        address: &str,
        name: &SnapshotName,
        part: &Path,
    ) -> Result<(), SnapshotError> {
        let failed = |why: String| fetch_error(name, address, why);

        let snapshots = self.clone();
        let owned_part = part.to_owned();
        let begun = blocking(move || snapshots.begin_fetch(&owned_part)).await.map_err(failed)?;
        let mut bytes_on_disk = begun?;

        let mut failures = 0;
        while bytes_on_disk < name.bytes {
            let route = format!("{}?from={bytes_on_disk}", SNAPSHOT_PATH.replace("{file}", &name.file));
            match http.chunk(address, &route, CHUNK_BYTES).await {
                Ok(chunk) if !chunk.is_empty() && bytes_on_disk + chunk.len() as u64 <= name.bytes => {
                    failures = 0;
                    bytes_on_disk += chunk.len() as u64;
                    let owned_part = part.to_owned();
                    let appended = blocking(move || append(&owned_part, &chunk)).await.map_err(failed)?;
                    appended.map_err(|source| SnapshotError::Io { path: part.to_owned(), source })?;
                }
                Ok(_) => return Err(failed("its length is not the announced one".into())),
                Err(why) if failures + 1 >= FETCH_ATTEMPTS => {
                    return Err(failed(format!("{why}; keeping {bytes_on_disk} bytes to resume from")));
                }
                Err(why) => {
                    tracing::debug!(file = %name.file, have = bytes_on_disk, why, "a chunk did not arrive; requesting it again");
                    // The pause doubles with each failure in a row.
                    tokio::time::sleep(Duration::from_millis(50 << failures)).await;
                    failures += 1;
                }
            }
        }
        Ok(())
    }

    /// Verifies and syncs the downloaded file `part`, and renames it to `path`. A file that fails the verification is
    /// deleted, so that the next fetch starts over.
    fn finish_fetch(&self, part: &Path, path: &Path, name: &SnapshotName) -> Result<(), SnapshotError> {
        let verified = read_verified(part, name).map(drop);
        if let Err(error) = verified {
            let _ = std::fs::remove_file(part);
            return Err(error);
        }

        let synced = File::open(part).and_then(|file| file.sync_all());
        synced.map_err(|source| SnapshotError::Io { path: part.to_owned(), source })?;
        self.rename_into_place(part, path)
    }

    /// Returns how many bytes of this transfer are on disk already, after cutting off an incomplete last chunk.
    /// Deletes the files of other transfers.
    fn begin_fetch(&self, part: &Path) -> Result<u64, SnapshotError> {
        let error = |source| SnapshotError::Io { path: part.to_owned(), source };
        create_volume(&self.folder).map_err(error)?;
        for other in self.files_where(|file| file.ends_with(".fetch")).iter().filter(|path| *path != part) {
            let _ = std::fs::remove_file(other);
        }
        let file = File::options().create(true).append(true).open(part).map_err(error)?;
        let length = file.metadata().map_err(error)?.len();
        let complete_bytes = length - length % CHUNK_BYTES;
        file.set_len(complete_bytes).map_err(error)?;
        Ok(complete_bytes)
    }

    /// Removes the snapshots that are older than `named`, the one that the log names. A snapshot stays if a peer is
    /// fetching it or an older one, or if a check found it damaged.
    pub fn sweep(&self, named: &SnapshotName) -> std::io::Result<()> {
        let mut oldest_needed = sort_key(&named.file).unwrap_or_default();
        if let Some(fetched_index) = self.fetched_index() {
            // This is the lowest sort key at that index, so every snapshot of the index stays.
            oldest_needed = oldest_needed.min((fetched_index, 0));
        }

        let damaged = self.damaged().map(|name| name.file);
        let superseded = |file: &str| {
            sort_key(file).is_some_and(|key| key < oldest_needed) && damaged.as_deref() != Some(file)
        };
        self.files_where(superseded).iter().try_for_each(std::fs::remove_file)
    }

    /// Removes every snapshot except `file`: the others are superseded or were never named by the log. Partial
    /// transfers stay, so that they can resume.
    pub fn keep_only(&self, file: Option<&str>) -> std::io::Result<()> {
        let unneeded = self.files_where(|name| Some(name) != file && !name.ends_with(".fetch"));
        unneeded.iter().try_for_each(std::fs::remove_file)
    }
}

/// Whether the text has only hex digits, which makes it safe as a part of a file name.
fn is_hex(text: &str) -> bool {
    text.bytes().all(|byte| byte.is_ascii_hexdigit())
}

/// Orders complete snapshots by their file names. The key is the snapshot's index, and then how many snapshots were
/// taken at that index before it. Returns `None` for any other file.
fn sort_key(file: &str) -> Option<(u64, u64)> {
    let numbers = file.strip_suffix(".snapshot")?.split('-').map(|number| number.parse().ok());
    match numbers.collect::<Option<Vec<u64>>>()?[..] {
        [index, _term] => Some((index, 0)),
        [index, _term, repeat] => Some((index, repeat)),
        _ => None,
    }
}

/// Whether the name is that of a snapshot, or of one that is being written, fetched or replaced.
pub(super) fn is_snapshot_file(path: &Path) -> bool {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    name.split_once('.').is_some_and(|(stem, ending)| {
        sort_key(&format!("{stem}.snapshot")).is_some()
            && (["snapshot", "part", "snapshot.replaced"].contains(&ending) || ending.ends_with(".fetch"))
    })
}

fn append(path: &Path, bytes: &[u8]) -> std::io::Result<()> {
    File::options().append(true).open(path)?.write_all(bytes)
}

fn fetch_error(name: &SnapshotName, address: &str, why: String) -> SnapshotError {
    SnapshotError::Fetch { file: name.file.clone(), address: address.into(), why }
}

/// Runs `work` on a thread that may block. Fails only if the work panicked or was cancelled.
async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, String> {
    tokio::task::spawn_blocking(work).await.map_err(|e| e.to_string())
}

/// Hashes what passes through.
struct Hashing<T> {
    inner: T,
    hasher: Xxh3,
    bytes: u64,
}

impl<T> Hashing<T> {
    fn new(inner: T) -> Self {
        Hashing { inner, hasher: Xxh3::new(), bytes: 0 }
    }

    fn hash(&self) -> String {
        format!("{:032x}", self.hasher.digest128())
    }

    fn verify_against(&self, name: &SnapshotName) -> Result<(), String> {
        if self.bytes == name.bytes && self.hash() == name.hash {
            Ok(())
        } else {
            Err(format!("its {} bytes do not match their hash", self.bytes))
        }
    }
}

impl<T: Read> Read for Hashing<T> {
    fn read(&mut self, buffer: &mut [u8]) -> std::io::Result<usize> {
        let count = self.inner.read(buffer)?;
        self.hasher.update(&buffer[..count]);
        self.bytes += count as u64;
        Ok(count)
    }
}

impl<T: Write> Write for Hashing<T> {
    fn write(&mut self, buffer: &[u8]) -> std::io::Result<usize> {
        let count = self.inner.write(buffer)?;
        self.hasher.update(&buffer[..count]);
        self.bytes += count as u64;
        Ok(count)
    }

    fn flush(&mut self) -> std::io::Result<()> {
        self.inner.flush()
    }
}

/// Whether the disk or the file system could not deliver a block.
fn is_disk_error(error: &std::io::Error) -> bool {
    use rustix::io::Errno;
    matches!(Errno::from_io_error(error), Some(Errno::IO | Errno::BADMSG | Errno::UCLEAN))
}

/// Reads a snapshot file, and checks its length, hash and index against `name`.
fn read_verified(path: &Path, name: &SnapshotName) -> Result<Machine, SnapshotError> {
    let damaged = |why: String| SnapshotError::Damaged { path: path.to_owned(), why };
    let file = File::open(path).map_err(|source| SnapshotError::Io { path: path.to_owned(), source })?;
    let mut from = BufReader::with_capacity(1 << 18, Hashing::new(file));
    let machine = Machine::read_snapshot(&mut from).map_err(|e| damaged(e.to_string()))?;
    from.into_inner().verify_against(name).map_err(damaged)?;
    if machine.applied_index() != name.index {
        return Err(damaged(format!("holds index {}, not {}", machine.applied_index(), name.index)));
    }
    Ok(machine)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn written(snapshots: &Snapshots, machine: &mut Machine) -> SnapshotName {
        let cut = machine.begin_cut();
        snapshots.write(&cut, || machine.read_cut(&cut, 100)).unwrap()
    }

    fn at_index(index: u64) -> Machine {
        let mut machine = Machine::new();
        machine.finish_entry(index, 2, &[]);
        machine
    }

    #[test]
    fn what_was_written_is_read_and_a_flipped_bit_is_refused() {
        let folder = tempfile::tempdir().unwrap();
        let snapshots = Snapshots::new(folder.path());
        let mut machine = at_index(7);
        let name = written(&snapshots, &mut machine);
        assert_eq!(snapshots.read(&name).unwrap().checksum(), machine.checksum());
        snapshots.check(&name).unwrap();
        let path = snapshots.path(&name.file).unwrap();
        let sound = std::fs::read(&path).unwrap();
        for at in 0..sound.len() {
            let mut bytes = sound.clone();
            bytes[at] ^= 4;
            std::fs::write(&path, bytes).unwrap();
            assert!(matches!(snapshots.read(&name), Err(SnapshotError::Damaged { .. })), "byte {at}");
            assert!(snapshots.check(&name).is_err(), "byte {at}");
        }
    }

    #[test]
    fn a_superseded_file_goes_when_no_peer_fetches_it() {
        let folder = tempfile::tempdir().unwrap();
        let snapshots = Snapshots::new(folder.path());
        let names: Vec<_> = (7..10).map(|index| written(&snapshots, &mut at_index(index))).collect();
        assert_eq!(snapshots.newest().as_ref(), names.last());
        snapshots.chunk(&names[1].file, 0).unwrap();
        assert_eq!(snapshots.fetched_index(), Some(8));
        assert!(!snapshots.take_check_request());
        snapshots.chunk(&names[1].file, 0).unwrap();
        assert!(snapshots.take_check_request(), "what came of it before was not what it should be");
        snapshots.sweep(&names[2]).unwrap();
        let there = |name: &SnapshotName| snapshots.path(&name.file).unwrap().exists();
        assert_eq!(names.iter().map(there).collect::<Vec<_>>(), [false, true, true]);
    }

    #[test]
    fn a_transfer_goes_on_where_it_was() {
        let folder = tempfile::tempdir().unwrap();
        let snapshots = Snapshots::new(folder.path());
        std::fs::create_dir_all(&snapshots.folder).unwrap();
        let part = snapshots.folder.join("7-2.00.fetch");
        std::fs::write(&part, vec![1; CHUNK_BYTES as usize + 5]).unwrap();
        std::fs::write(snapshots.folder.join("6-2.11.fetch"), b"of another").unwrap();
        assert_eq!(snapshots.begin_fetch(&part).unwrap(), CHUNK_BYTES);
        assert_eq!(std::fs::read_dir(&snapshots.folder).unwrap().count(), 1);
        snapshots.keep_only(None).unwrap();
        assert!(part.exists());
    }

    #[test]
    fn names_that_lead_elsewhere_are_refused() {
        let snapshots = Snapshots::new(Path::new("/data"));
        for name in ["../identity.json", "a/b.snapshot", "..snapshot", "identity.json", ""] {
            assert_eq!(snapshots.path(name), None, "{name}");
        }
        assert!(snapshots.path("00000000000000000007-2.snapshot").is_some());
    }

    #[test]
    fn snapshots_of_one_index_neither_pile_up_nor_share_a_name() {
        let folder = tempfile::tempdir().unwrap();
        let snapshots = Snapshots::new(folder.path());
        let mut named = written(&snapshots, &mut at_index(7));
        for _ in 0..12 {
            let next = written(&snapshots, &mut at_index(7));
            snapshots.sweep(&named).unwrap();
            assert_eq!(snapshots.complete_files().len(), 2);
            named = next;
        }
        std::fs::remove_dir_all(&snapshots.folder).unwrap();
        snapshots.check_if_touched();
        assert_eq!(snapshots.damaged().as_ref(), Some(&named));
        assert!(!named.is_at_least(&written(&snapshots, &mut at_index(7))));
    }

    #[test]
    fn a_read_error_that_is_not_the_disks_is_no_damage() {
        let folder = tempfile::tempdir().unwrap();
        let snapshots = Snapshots::new(folder.path());
        let name = written(&snapshots, &mut at_index(1));
        snapshots.set_newest(&name);
        let file = snapshots.folder.join(&name.file);

        // Not even root can open a link to itself.
        std::fs::remove_file(&file).unwrap();
        std::os::unix::fs::symlink(&file, &file).unwrap();
        snapshots.check_newest();
        assert_eq!(snapshots.damaged(), None);

        std::fs::remove_file(&file).unwrap();
        snapshots.check_newest();
        assert_eq!(snapshots.damaged(), Some(name));
    }
}
