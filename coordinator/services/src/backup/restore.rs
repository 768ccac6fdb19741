//! Restores an archive into the data directories of a new cluster.
//!
//! Every node of the cluster gets the same snapshot, an empty log that begins after the snapshot, the same history
//! and the same founding record. Each node gets its own incarnation. The cluster id and the incarnations are
//! derived from the archive's hash and a restore id. So hosts that separately restore the same archive with the
//! same id create the same cluster. A restore id is normally *bound*: it contains hashes of the voters and of the
//! archive, so that a host with other voters or another archive is refused (see `restore_id`).
//!
//! The *founding record* names a cluster's id and its first members. The *quarantine* is a folder in a data directory,
//! to which replaced files are moved. A *stop mark* is a file that tells recovery daemons not to start the node.
//!
//! Invariant: nothing is touched before the archive was verified and every directory was checked. The identity is
//! written last, so that a partly restored directory is not taken for a node.
//!
//! Invariant: either all directories are restored, or all are left as they were. If a failed restore can't undo its
//! changes at once, the next start or restore undoes them.
//!
//! Invariant: a directory is marked as stopped before its files are moved, and stays so. A recovery daemon would
//! otherwise take the restore for a hung node, or start the node before the other hosts are restored.

use super::restore_id::{self, Voters};
use super::verification::{VerifiedArchive, verify};
use super::{BackupError, Manifest, OnProgress, io};
use coordinator_config::Config;
use coordinator_core::machine::Effect;
use coordinator_core::upgrade::SKIPPING_RUN_NUMBERS;
use coordinator_node::raft::data_dir::{create_volume, state, state_files};
use coordinator_node::raft::identity::{Founding, Identity, Member, lock};
use coordinator_node::raft::log::RaftLog;
use coordinator_node::raft::snapshots::{SnapshotName, Snapshots};
use coordinator_store::quarantine::{QuarantinedFiles, put_back, unfinished};
use coordinator_store::{Rebuild, Store, StoreOptions, paths_of};
use program::stop_mark::{self, StopMark};
use raft::eraftpb::Snapshot;
use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::time::Duration;
use xxhash_rust::xxh3::xxh3_128;

/// The name of the folder in which the archive is unpacked. The process's id is appended to it.
const SCRATCH_PREFIX: &str = ".restore-";
/// The bytes of a database that are copied between two reports of progress.
const COPY_BYTES: u64 = 64 << 20;
/// How long one step of the database may take.
const STORE_TIMEOUT: Duration = Duration::from_secs(3600);

/// What to restore, and where.
#[derive(Debug, Clone)]
pub struct RestoreOptions {
    /// The archive's path. `-` means standard input.
    pub archive: PathBuf,
    /// The configs of the nodes whose directories are on this host.
    pub configs: Vec<Config>,
    /// The id that all hosts of the new cluster must share; generated if none is given.
    pub restore_id: Option<String>,
    /// Whether a node's existing files are moved into quarantine. If not, a directory that has such files is refused.
    pub quarantine_existing: bool,
}

/// What a restore has done.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize)]
pub struct RestoreSummary {
    /// The new cluster's id.
    pub cluster_id: String,
    /// The cluster that the backup is of.
    pub restored_from: String,
    /// The node that the backup was taken from, if no majority confirmed that this node was up to date.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unconfirmed_copy_of: Option<String>,
    /// What the backup lacks, and why. `None` if its history is complete.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub partial: Option<String>,
    /// The id that the other hosts must give in order to restore the same cluster.
    pub restore_id: String,
    /// Node ids of the new cluster's voters.
    pub voters: Vec<String>,
    /// The voters with their addresses, which must be the same on every host.
    pub members: String,
    /// Node ids whose directories were written.
    pub written: Vec<String>,
    /// Tasks in the machine.
    pub tasks: u64,
    /// Finished tasks in the history.
    pub finished_tasks: u64,
    /// The log index at which the new cluster begins.
    pub index: u64,
    /// Whether new runs skip the numbers that the old cluster may have used. If not, that needs a finalized upgrade.
    pub skips_run_numbers: bool,
    /// The folders that now hold the directories' earlier files.
    pub quarantined: Vec<PathBuf>,
}

impl RestoreSummary {
    /// Whether nothing checks that all hosts name the same members. That is so if some voters are restored on other
    /// hosts, and the restore id is not bound (it contains no hash of the members).
    pub fn has_unchecked_members(&self) -> bool {
        self.written.len() < self.voters.len() && !restore_id::is_bound(&self.restore_id)
    }
}

/// What a restore would do.
#[derive(Debug)]
pub struct RestorePreview {
    pub manifest: Manifest,
    /// Tasks in the machine.
    pub tasks: u64,
    /// The new cluster's voters with their addresses.
    pub members: String,
}

/// The data directories whose files a restore would move into quarantine. Fails if the restore would refuse one.
/// Nothing is written, not even a lock file.
pub fn occupied_directories(options: &RestoreOptions) -> Result<Vec<PathBuf>, BackupError> {
    let mut occupied = Vec::new();
    for config in &options.configs {
        let data_dir = &config.data_dir;
        let is_locked = |file: File| matches!(file.try_lock_shared(), Err(std::fs::TryLockError::WouldBlock));
        if File::open(data_dir.join("LOCK")).is_ok_and(is_locked) {
            return Err(BackupError::Refused(format!(
                "{} is in use: stop {} first; nothing was changed",
                data_dir.display(),
                config.node_id
            )));
        }

        // An interrupted restore has moved the node's files into quarantine. A new restore would first put them
        // back, so the directory counts as occupied.
        let is_interrupted = !unfinished(&data_dir.join("quarantine")).is_empty();
        if has_node_files(config, options.quarantine_existing).map_err(BackupError::Refused)?
            || is_interrupted
        {
            occupied.push(data_dir.clone());
        }
    }
    Ok(occupied)
}

/// Checks the configs, the restore id and the archive as [`restore`] does, and writes nothing. Blocks the calling thread.
pub fn preview(options: &RestoreOptions, progress: OnProgress) -> Result<RestorePreview, BackupError> {
    let voters = configured_voters(&options.configs).map_err(BackupError::Refused)?;
    restore_id::check_voters(options.restore_id.as_deref(), &voters)?;
    let mut archive = read_archive(&options.archive, None, progress)?;

    let restore_id = restore_id::bind(options.restore_id.as_deref(), &voters, archive.hash)?;
    let members = derive_founding(&restore_id, &archive, &voters).membership();
    let tasks = archive.tasks();

    // The prepared state is not used. Preparing it only shows whether the restore would refuse it.
    archive
        .machine
        .prepare_restored_state(archive.manifest.created_at.as_millisecond(), members)
        .map_err(BackupError::Refused)?;
    Ok(RestorePreview { manifest: archive.manifest, tasks, members: restore_id::listed(&voters) })
}

/// Verifies the archive at `path`, which is standard input if it is `-`.
fn read_archive(
    path: &Path,
    unpack_to: Option<&Path>,
    progress: OnProgress,
) -> Result<VerifiedArchive, BackupError> {
    if path == Path::new("-") {
        return verify(std::io::stdin(), path, unpack_to, progress);
    }
    verify(File::open(path).map_err(io(path))?, path, unpack_to, progress)
}

/// Restores an archive. Blocks the calling thread.
pub fn restore(options: &RestoreOptions, progress: OnProgress) -> Result<RestoreSummary, BackupError> {
    let refused = |why: String| BackupError::Refused(why);
    let first =
        options.configs.first().ok_or_else(|| refused("give the config of at least one node".into()))?;
    let voters = configured_voters(&options.configs).map_err(refused)?;
    restore_id::check_voters(options.restore_id.as_deref(), &voters)?;
    for config in &options.configs {
        prepare_directory(config, options.quarantine_existing).map_err(refused)?;
    }

    // Unpack inside the first data directory if it exists, because it may be a separate file system. Otherwise
    // unpack beside it, so that it is not created before the archive is verified.
    let has_data_dir = first.data_dir.exists();
    let scratch_parent = if has_data_dir {
        first.data_dir.clone()
    } else {
        first.data_dir.parent().unwrap_or(&first.data_dir).to_owned()
    };
    std::fs::create_dir_all(&scratch_parent).map_err(io(&scratch_parent))?;
    let scratch = scratch_parent.join(format!("{SCRATCH_PREFIX}{}", std::process::id()));
    if has_data_dir {
        remove_abandoned_scratch(&scratch_parent);
    }

    let verified = read_archive(&options.archive, Some(&scratch), progress);
    let outcome = verified.and_then(|archive| write_all(options, archive, &voters, &scratch, progress));
    let _ = std::fs::remove_dir_all(&scratch);
    outcome
}

/// Deletes the folders that killed restores have unpacked in a data directory. Each is as large as the history. A
/// folder is abandoned if the pid in its name is not running, or has been reused for this process.
fn remove_abandoned_scratch(data_dir: &Path) {
    for entry in data_dir.read_dir().into_iter().flatten().flatten() {
        let pid = entry
            .file_name()
            .to_str()
            .and_then(|name| name.strip_prefix(SCRATCH_PREFIX)?.parse::<u32>().ok());
        if pid.is_some_and(|pid| pid == std::process::id() || !Path::new(&format!("/proc/{pid}")).exists()) {
            let _ = std::fs::remove_dir_all(entry.path());
        }
    }
}

/// Derives the founding record. Every host gets the same record from the same arguments.
fn derive_founding(restore_id: &str, archive: &VerifiedArchive, voters: &Voters) -> Founding {
    let derived = |what: &str| {
        format!("{:032x}", xxh3_128(format!("{restore_id}\0{:032x}\0{what}", archive.hash).as_bytes()))
    };
    let members = voters.iter().map(|(node_id, address)| Member {
        node_id: node_id.clone(),
        incarnation: derived(&format!("node {node_id}")),
        address: address.clone(),
    });
    Founding {
        cluster_id: derived("cluster"),
        members: members.collect(),
        machine_version: archive.machine.version(),
        restored_from: Some(archive.manifest.cluster_id.clone()),
    }
}

/// Writes the data directory of each config from a verified archive, whose history is unpacked in `scratch`.
fn write_all(
    options: &RestoreOptions,
    archive: VerifiedArchive,
    voters: &Voters,
    scratch: &Path,
    progress: OnProgress,
) -> Result<RestoreSummary, BackupError> {
    let restore_id = restore_id::bind(options.restore_id.as_deref(), voters, archive.hash)?;
    let founding = derive_founding(&restore_id, &archive, voters);
    let tasks = archive.tasks();

    // Write the new cluster's first snapshot once. Every node gets a copy of it.
    let VerifiedArchive { manifest, mut machine, .. } = archive;
    let backup_time_ms = manifest.created_at.as_millisecond();
    machine.prepare_restored_state(backup_time_ms, founding.membership()).map_err(BackupError::Refused)?;
    let snapshots = Snapshots::new(scratch);
    let snapshot = snapshots.write_machine(&mut machine).map_err(|e| BackupError::Refused(e.to_string()))?;
    let snapshot_path = snapshots.path(&snapshot.file).unwrap_or_default();

    // Copy out what the directories need from the machine, and free its memory before the database is built.
    let mut effects_for_first_node = Some(machine.effects_for_rebuild());
    let mut finished_tasks = 0;
    let last_seq = machine.last_seq();
    let revocations = machine.revocations().clone();
    drop(machine);

    // After an error, dropping these three values undoes the restore. They are dropped in reverse order: the old files
    // are put back, then the new stop marks are removed, and only then are the locks released.
    let mut locks = Vec::new();
    let mut marks = NewStopMarks::default();
    let mut old_files = Vec::new();
    for config in &options.configs {
        let data_dir = &config.data_dir;

        // If root runs the restore, the new files must still belong to the directory's owner.
        program::owner::create_for_owner_of(|| Some(data_dir.clone()));
        program::private::folder(data_dir).map_err(io(data_dir))?;
        locks.push(lock(data_dir).map_err(|e| BackupError::Refused(e.to_string()))?);
        marks.add(data_dir).map_err(io(data_dir))?;

        coordinator_store::failpoint!("restore_before_clear");
        old_files.push(quarantine_node_files(config, &manifest)?);
        coordinator_store::failpoint!("restore_after_clear");

        write_log(config, &founding, &snapshot, &snapshot_path)?;
        crate::revoked_tokens::write_copy(data_dir, snapshot.index, &revocations).map_err(io(data_dir))?;
        coordinator_store::failpoint!("restore_after_log");

        // The first node's database is built from the archive, which uses up the effects. The other nodes get copies.
        if let Some(effects) = effects_for_first_node.take() {
            finished_tasks =
                write_database(config, &manifest, scratch, snapshot.index, last_seq, effects, progress)?;
        } else {
            copy_database(&options.configs[0].db_path(), &config.db_path(), progress)?;
        }

        // The identity comes last, because a directory without one is not taken for a node.
        let member = founding.members.iter().find(|member| member.node_id == config.node_id);
        let member =
            member.ok_or_else(|| BackupError::Refused(format!("{} is not a voter", config.node_id)))?;
        coordinator_store::failpoint!("restore_before_identity");
        let data_dir_lock = &locks[locks.len() - 1];
        Identity::write_restored(data_dir, data_dir_lock, member, &founding)
            .map_err(|e| BackupError::Refused(e.to_string()))?;
        coordinator_store::failpoint!("restore_after_identity");
    }

    // Every directory is restored, so nothing must be undone when these values are dropped.
    marks.keep();
    let mut quarantined = Vec::new();
    for files in old_files {
        quarantined.extend(files.keep().map_err(io(&options.archive))?);
    }

    Ok(RestoreSummary {
        unconfirmed_copy_of: manifest.unconfirmed_copy_of.clone(),
        cluster_id: founding.cluster_id.clone(),
        restored_from: manifest.cluster_id.clone(),
        restore_id,
        voters: voters.keys().cloned().collect(),
        written: options.configs.iter().map(|config| config.node_id.clone()).collect(),
        members: restore_id::listed(voters),
        partial: manifest.partial,
        tasks,
        finished_tasks,
        index: snapshot.index,
        skips_run_numbers: SKIPPING_RUN_NUMBERS.check(founding.machine_version).is_ok(),
        quarantined,
    })
}

/// The data directories to which the restore has added a stop mark. Dropping this value removes those marks, unless
/// `keep` was called.
#[derive(Default)]
struct NewStopMarks {
    data_dirs: Vec<PathBuf>,
}

impl NewStopMarks {
    /// Marks the directory as stopped. If it had no mark before, the new one is remembered for removal.
    fn add(&mut self, data_dir: &Path) -> std::io::Result<()> {
        if !matches!(StopMark::read(data_dir), Ok(Some(_))) {
            self.data_dirs.push(data_dir.to_owned());
        }
        StopMark::leave(data_dir)
    }

    fn keep(&mut self) {
        self.data_dirs.clear();
    }
}

impl Drop for NewStopMarks {
    fn drop(&mut self) {
        for data_dir in &self.data_dirs {
            // A failure is ignored: a leftover mark only keeps the node down until an operator starts it.
            let _ = StopMark::remove(data_dir);
        }
    }
}

/// Removes the stop mark from a list of a node's files. The mark does not make a directory occupied, and must stay in
/// place when the other files are moved.
fn without_stop_mark(mut paths: Vec<PathBuf>) -> Vec<PathBuf> {
    paths.retain(|path| !path.ends_with(stop_mark::FILE));
    paths
}

/// Node ids and addresses of all nodes that the configs name.
fn configured_voters(configs: &[Config]) -> Result<Voters, String> {
    let mut voters: Voters =
        configs.iter().map(|config| (config.node_id.clone(), config.address())).collect();
    if voters.len() < configs.len() {
        return Err("two of the configs have the same node_id".into());
    }
    for config in configs.iter().filter(|config| config.enable_redundancy) {
        for peer in &config.peers {
            match &peer.id {
                Some(id) => {
                    voters.entry(id.clone()).or_insert_with(|| peer.address());
                }
                // A peer needs no id if its address belongs to a voter that is already known.
                None if voters.values().any(|address| *address == peer.address()) => {}
                None => {
                    return Err(format!(
                        "the peer {} of {} has no id: write it as id={} or give its config, too",
                        peer.address(),
                        config.node_id,
                        peer.address()
                    ));
                }
            }
        }
    }
    Ok(voters)
}

/// Undoes an interrupted restore in the data directory, if there was one. Fails if a process uses the directory, or if a
/// node's files are in the way.
fn prepare_directory(config: &Config, quarantine_existing: bool) -> Result<(), String> {
    let shown = config.data_dir.display();
    if config.data_dir.join("LOCK").exists() {
        // Taking the lock is the only way to learn that it is free. The lock is released at the end of this block.
        let _free = lock(&config.data_dir).map_err(|error| error.to_string())?;
        put_back(&config.data_dir.join("quarantine")).map_err(|error| format!("{shown}: {error}"))?;
    }
    has_node_files(config, quarantine_existing).map(drop)
}

/// Whether a node's files are in the data directory. Such files are an error unless `quarantine_existing` is set.
fn has_node_files(config: &Config, quarantine_existing: bool) -> Result<bool, String> {
    let shown = config.data_dir.display();
    let existing_files = without_stop_mark(state_files(config).map_err(|error| format!("{shown}: {error}"))?);
    match existing_files.first() {
        Some(path) if !quarantine_existing => Err(format!(
            "{shown} is not empty: there is a node's {}. Restore into a directory without a node, or move its files into quarantine with --quarantine-existing; nothing was changed",
            path.display()
        )),
        found => Ok(found.is_some()),
    }
}

/// Moves a node's existing files into quarantine. They are put back unless the caller keeps the result.
fn quarantine_node_files(config: &Config, manifest: &Manifest) -> Result<QuarantinedFiles, BackupError> {
    // Every path at which the restore may write. An undo deletes what is there before it puts the old files back.
    let new_paths = without_stop_mark(state(config));
    let root = config.data_dir.join("quarantine");
    let why = format!("replaced by the backup of {} at index {}", manifest.created_at, manifest.index);
    let existing_files = without_stop_mark(state_files(config).map_err(io(&config.data_dir))?);
    QuarantinedFiles::until_replaced(&existing_files, &new_paths, &root, "restore", &why)
        .map_err(io(&config.data_dir))
}

/// Copies the snapshot at `from` into the node's data directory, and creates a log that begins after it.
fn write_log(
    config: &Config,
    founding: &Founding,
    name: &SnapshotName,
    from: &Path,
) -> Result<(), BackupError> {
    let snapshots = Snapshots::new(&config.data_dir);
    let to = snapshots.path(&name.file).unwrap_or_default();
    let folder = config.data_dir.join("snapshots");
    create_volume(&folder).map_err(io(&folder))?;
    std::fs::copy(from, &to).map_err(io(&to))?;
    File::open(&to).and_then(|file| file.sync_all()).map_err(io(&to))?;
    File::open(&folder).and_then(|file| file.sync_all()).map_err(io(&folder))?;
    snapshots.check(name).map_err(|e| BackupError::Refused(e.to_string()))?;

    // Raft's snapshot record carries only the name of the snapshot file, and not the file's content.
    let mut snapshot = Snapshot::default();
    let metadata = snapshot.mut_metadata();
    metadata.index = name.index;
    metadata.term = name.term;
    metadata.set_conf_state(founding.membership().conf_state());
    snapshot.data = serde_json::to_vec(name).unwrap_or_default().into();
    let log =
        RaftLog::open(&config.data_dir.join("raft")).map_err(|e| BackupError::Refused(e.to_string()))?;
    log.replace_state(&snapshot).map_err(BackupError::Refused)
}

/// Writes the archive's history and the state machine's effects at `index` to a new database.
/// Returns the number of its finished tasks.
fn write_database(
    config: &Config,
    manifest: &Manifest,
    unpacked: &Path,
    index: u64,
    last_seq: u64,
    effects: Vec<Effect>,
    progress: OnProgress,
) -> Result<u64, BackupError> {
    let path = config.db_path();
    let failed = |error| BackupError::Database { path: path.clone(), source: Box::new(error) };
    let options = StoreOptions { memory_limit_mb: config.db_memory_mb(), ..StoreOptions::default() };
    let (store, _) = Store::open(&path, options).map_err(failed)?;

    // The files of the history are named `history/TABLE-NUMBER.parquet`.
    let slices = manifest.files.iter().filter_map(|file| {
        let table = file.name.strip_prefix("history/")?.rsplit_once('-')?.0;
        Some((table, unpacked.join(&file.name)))
    });
    let count = slices.clone().count();
    for (number, (table, file)) in (1..).zip(slices) {
        store.import(table, &file, STORE_TIMEOUT).map_err(failed)?;
        // The unpacked archive shrinks as the database grows.
        let _ = std::fs::remove_file(&file);
        progress(format!("imported {number} of {count} files of history"));
    }

    store.rebuild(index, effects, Rebuild::Merge);
    store.wait_for(index, STORE_TIMEOUT).map_err(failed)?;
    store.flush(STORE_TIMEOUT).map_err(failed)?;
    store.history_restored(last_seq).map_err(failed)?;
    let finished_tasks = store.health().rows.get("results").copied().unwrap_or(0);
    store.close();
    Ok(finished_tasks)
}

/// Copies a closed database and its companion files. Either path may be a symbolic link, so each source file is
/// paired with the target that has the same suffix.
fn copy_database(from: &Path, to: &Path, progress: OnProgress) -> Result<(), BackupError> {
    let targets = paths_by_suffix(to);
    for (suffix, source) in paths_by_suffix(from).iter().filter(|(_, source)| source.is_file()) {
        if let Some((_, target)) = targets.iter().find(|(other, _)| other == suffix) {
            copy_synced(source, target, progress).map_err(io(target))?;
        }
    }
    Ok(())
}

/// The paths of a database's files, each with the suffix that it adds to the database's path. For example, `db.wal` has
/// the suffix `.wal`, and the main file `db` has an empty suffix.
///
/// If `database` is a symbolic link, a file may be named after the link or after its target. If both names fit, the
/// shorter suffix counts.
fn paths_by_suffix(database: &Path) -> Vec<(String, PathBuf)> {
    let paths = paths_of(database);
    let main_file = &paths[0];
    let names = [main_file.to_string_lossy(), database.to_string_lossy()];
    let with_suffix = |path: &PathBuf| {
        let text = path.to_string_lossy();
        let suffix =
            names.iter().filter_map(|name| text.strip_prefix(&**name)).min_by_key(|rest| rest.len())?;
        Some((suffix.to_owned(), path.clone()))
    };
    paths.iter().filter_map(with_suffix).collect()
}

/// Copies a file in pieces, reports the progress, and syncs the copy and its folder to disk.
fn copy_synced(from: &Path, to: &Path, progress: OnProgress) -> std::io::Result<()> {
    let folder = to.parent().filter(|folder| !folder.as_os_str().is_empty()).unwrap_or(Path::new("."));
    std::fs::create_dir_all(folder)?;
    let source = File::open(from)?;
    let mut target = File::create(to)?;

    let total_bytes = source.metadata()?.len();
    let mut bytes = 0;
    while let count @ 1.. = std::io::copy(&mut (&source).take(COPY_BYTES), &mut target)? {
        bytes += count;
        progress(format!("copied {} of {} MiB to {}", bytes >> 20, total_bytes >> 20, to.display()));
    }

    target.sync_all()?;
    File::open(folder)?.sync_all()
}
