//! Builds and streams backup archives.
//!
//! An archive's files are first written to a temporary folder, the [`Stage`], and are then sent as one tar. The
//! *machine* is the state machine, and the *store* is the database that holds the history. Each table of the
//! history is exported in *slices*: one file for each range of log indexes.

use super::{BACKUP_VERSION, BackupError, FORMAT, MACHINE, MANIFEST, Manifest, ManifestFile, io};
use bytes::Bytes;
use coordinator_core::machine::Machine;
use coordinator_node::Node;
use coordinator_node::operations::Operation;
use coordinator_node::raft::snapshots::Snapshots;
use coordinator_store::quarantine::hash_of;
use coordinator_store::{Store, StoreError};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::mpsc;

/// How many tasks are copied out of the state machine each time that it is locked.
const TASKS_AT_ONCE: usize = 256;
/// How long the database may take to reach the index of the machine.
const STORE_TIMEOUT: Duration = Duration::from_secs(60);
/// The size of the pieces in which an archive is sent.
const PIECE_BYTES: usize = 256 * 1024;

/// What goes into an archive.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Contents {
    /// The state and the history.
    Everything,
    /// Only the state machine, which has just the unfinished and the recently finished tasks. The
    /// time that this takes does not depend on the size of the history.
    StateOnly,
}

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
        contents: Contents,
        operation: &Operation,
    ) -> Result<Stage, BackupError> {
        static NEXT: AtomicU64 = AtomicU64::new(0);
        let number = NEXT.fetch_add(1, Ordering::Relaxed);
        let folder = scratch.join(format!("backup-{}-{number}", std::process::id()));
        std::fs::create_dir_all(folder.join("history")).map_err(io(&folder))?;

        // The index, the term, the checksum and the files are filled in as the contents are added.
        let (_, schema_version) = Store::tables();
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
                finished_tasks: Some(0),
                partial: None,
                schema_version,
                files: Vec::new(),
            },
            folder,
        };

        match contents {
            Contents::Everything => stage.add_everything(node, store, operation)?,
            Contents::StateOnly => {
                stage.add_machine(node)?;
                let lacks = "it holds the state only, without the tasks that have left memory";
                stage.manifest.partial = Some(lacks.into());
            }
        }

        let path = stage.folder.join(MANIFEST);
        let text = serde_json::to_vec_pretty(&stage.manifest).unwrap_or_default();
        std::fs::write(&path, text).map_err(io(&path))?;
        Ok(stage)
    }

    /// Writes the state machine to the stage, and then the history up to the machine's log index.
    fn add_everything(
        &mut self,
        node: &Node,
        store: &Store,
        operation: &Operation,
    ) -> Result<(), BackupError> {
        let health_before = store.health_in_memory();
        // A gap is the reason why the node lacks a part of the history.
        let gap = node.history_gap();
        self.add_machine(node)?;
        store.wait_for(self.manifest.index, STORE_TIMEOUT).map_err(export_failed)?;

        // If a repair replaces the database during the export, the slices don't belong together. A replacement shows as
        // a new quarantine, or as a gap that the history did not have before.
        let is_database_replaced = || {
            store.health_in_memory().quarantined != health_before.quarantined
                || (gap.is_none() && node.history_gap().is_some())
        };
        let (tables, _) = Store::tables();
        for table in tables {
            let expected_rows = health_before.rows.get(*table).copied().unwrap_or(0);
            let rows = self.add_table(store, table, expected_rows, operation, is_database_replaced)?;
            if *table == "results" {
                self.manifest.finished_tasks = Some(rows);
            }
        }

        self.manifest.partial = gap.map(|gap| format!("it comes from {}, which {gap}", node.node_id()));
        Ok(())
    }

    /// Writes one table of the history to the stage, slice by slice, up to the manifest's log index. Returns the number
    /// of rows written. `expected_rows` is used only to report the progress.
    fn add_table(
        &mut self,
        store: &Store,
        table: &str,
        expected_rows: u64,
        operation: &Operation,
        is_database_replaced: impl Fn() -> bool,
    ) -> Result<u64, BackupError> {
        // The log index up to which the table has been exported.
        let mut exported_index = 0;
        let mut slice_number = 0;
        let mut rows: u64 = 0;
        loop {
            if operation.token().is_cancelled() {
                return Err(BackupError::NotNow("it was cancelled".into()));
            }

            let name = format!("history/{table}-{slice_number:06}.parquet");
            let path = self.folder.join(&name);
            let exported = store.export_slice(table, exported_index, self.manifest.index, &path);
            // A replacement may also have made the export fail, so it is reported in place of the export's error.
            if is_database_replaced() {
                return Err(BackupError::Rebuilt);
            }
            let slice = exported.map_err(export_failed)?;
            self.list_in_manifest(&name)?;

            rows += slice.rows;
            let total = rows.max(expected_rows);
            operation.set_detail(format!("exported {rows} of {total} rows of {table}"));

            // Stop also if the slice has not advanced, because the same slice would then be exported for ever.
            if !slice.more || slice.upto <= exported_index {
                return Ok(rows);
            }
            exported_index = slice.upto;
            slice_number += 1;
        }
    }

    /// Writes the state machine to the stage, and records its index, term and checksum in the manifest.
    fn add_machine(&mut self, node: &Node) -> Result<(), BackupError> {
        // A cut is a view of the state machine at one index, which can be read while later entries are applied.
        let cut = node.with_machine_mut(Machine::begin_cut).without_members();
        let snapshots = Snapshots::new(&self.folder);
        let read_next_tasks = || node.with_machine_mut(|machine| machine.read_cut(&cut, TASKS_AT_ONCE));
        let written = snapshots.write(&cut, read_next_tasks);
        node.with_machine_mut(|machine| machine.end_cut(&cut));
        let snapshot = written.map_err(|e| BackupError::NotNow(format!("{e}; try again")))?;

        // The snapshot was written to the subfolder `snapshots`. Move it to its place in the archive.
        let from = snapshots.path(&snapshot.file).unwrap_or_default();
        let to = self.folder.join(MACHINE);
        std::fs::rename(&from, &to).map_err(io(&from))?;
        std::fs::remove_dir_all(self.folder.join("snapshots")).map_err(io(&self.folder))?;

        self.manifest.index = cut.index();
        self.manifest.term = cut.term();
        self.manifest.checksum = format!("{:032x}", cut.checksum());
        self.list_in_manifest(MACHINE)
    }

    /// Lists a file of the stage in the manifest, with its length and hash.
    fn list_in_manifest(&mut self, name: &str) -> Result<(), BackupError> {
        let path = self.folder.join(name);
        let (bytes, hash) = hash_of(&path).map_err(io(&path))?;
        self.manifest.files.push(ManifestFile { name: name.into(), bytes, xxh3_128: format!("{hash:032x}") });
        Ok(())
    }

    /// Writes the archive as a tar: first the manifest, then the files that it lists.
    pub fn write(&self, out: impl Write) -> std::io::Result<()> {
        let mut tar = tar::Builder::new(out);
        // Verification accepts only plain files, so a file with holes must not be written as a sparse entry.
        tar.sparse(false);
        tar.append_path_with_name(self.folder.join(MANIFEST), MANIFEST)?;
        for file in &self.manifest.files {
            tar.append_path_with_name(self.folder.join(&file.name), &file.name)?;
        }
        tar.into_inner()?.flush()
    }
}

fn export_failed(error: StoreError) -> BackupError {
    BackupError::Export(Box::new(error))
}

/// Sends an archive piece by piece. Sending stops if the receiver is dropped or the operation is cancelled. `ended`
/// is called at the end, with true if the whole archive was sent.
pub fn stream(
    stage: Stage,
    operation: Arc<Operation>,
    ended: impl FnOnce(bool) + Send + 'static,
) -> mpsc::Receiver<std::io::Result<Bytes>> {
    let (sender, receiver) = mpsc::channel(4);
    tokio::task::spawn_blocking(move || {
        let error_sender = sender.clone();
        let total_bytes = stage.manifest.files.iter().map(|file| file.bytes).sum();
        let pieces = PieceSender { sender, operation, sent_bytes: 0, total_bytes };
        let pieces = std::io::BufWriter::with_capacity(PIECE_BYTES, pieces);
        let written = stage.write(pieces);
        ended(written.is_ok());
        if let Err(error) = written {
            // Pass the error on, so that the receiver does not take the pieces so far for a complete archive.
            let _ = error_sender.blocking_send(Err(error));
        }
    });
    receiver
}

/// A writer that sends each write as one piece of the archive, and reports the progress to the operation.
struct PieceSender {
    sender: mpsc::Sender<std::io::Result<Bytes>>,
    operation: Arc<Operation>,
    sent_bytes: u64,
    total_bytes: u64,
}

impl Write for PieceSender {
    fn write(&mut self, buffer: &[u8]) -> std::io::Result<usize> {
        let sending =
            self.operation.token().run_until_cancelled(self.sender.send(Ok(Bytes::copy_from_slice(buffer))));
        match tokio::runtime::Handle::current().block_on(sending) {
            Some(Ok(())) => {
                self.sent_bytes = self.total_bytes.min(self.sent_bytes + buffer.len() as u64);
                self.operation.set_detail(format!(
                    "sent {} of {} MiB",
                    self.sent_bytes >> 20,
                    self.total_bytes >> 20
                ));
                Ok(buffer.len())
            }
            Some(Err(_)) => Err(std::io::ErrorKind::BrokenPipe.into()),
            None => Err(std::io::Error::other("the backup was cancelled")),
        }
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}
