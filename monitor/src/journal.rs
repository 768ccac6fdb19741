//! IO: writes the files in the monitor's output directory.
//!
//! - `snapshots.jsonl` and `events.jsonl` have one JSON document per line, and are rotated by size.
//! - `report.html` is written when the monitor ends.
//! - `cluster.json` identifies the watched cluster. A monitor that starts without it accepts any cluster that it finds.
//! - `members.json` lists the cluster's members.
//! - `running` exists until an orderly shutdown, so that the next monitor can recognize a crash.
//!
//! A dedicated thread writes, behind a bounded queue: a full or slow disk loses lines, which are counted and
//! reported, and never holds up observation.

use crate::incidents::AbruptEnd;
use program::condition::Reason;
use program::rotating_file::{FileLimits, RotatingFile};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{Receiver, SyncSender, TrySendError, sync_channel};
use std::thread::JoinHandle;
use std::time::Duration;
use triage::ClusterView;
use triage::evidence::cluster_view::KnownCluster;
use triage::evidence::events::Event;
use triage::evidence::roster::{self, Roster};

/// A file is rotated when it has grown to this size.
pub const MAX_FILE_BYTES: u64 = 10 * 1024 * 1024;
/// How many files of each kind there are, the one being written included.
pub const MAX_FILES: u32 = 5;
/// The file that names the cluster.
const CLUSTER_FILE: &str = "cluster.json";
/// The file that exists from the first round until an orderly end.
const RUNNING_FILE: &str = "running";
/// The file with the kernel's id for the host's current boot.
const BOOT_ID: &str = "/proc/sys/kernel/random/boot_id";
/// Rounds that may wait to be written.
const QUEUE_ROUNDS: usize = 64;

/// Why the output directory can't be used.
#[derive(Debug, thiserror::Error)]
#[error("output directory: can't write to {path}")]
pub struct JournalError {
    path: PathBuf,
    /// What the system said.
    source: io::Error,
}

/// What the writing thread gets for one round. `roster` lists the members, and `cluster` identifies the cluster.
struct QueuedRound {
    view: std::sync::Arc<ClusterView>,
    events: Vec<Event>,
    roster: Roster,
    cluster: Option<KnownCluster>,
}

/// The writer of the output directory.
#[derive(Debug)]
pub struct Journal {
    directory: PathBuf,
    sender: SyncSender<QueuedRound>,
    thread: JoinHandle<()>,
}

impl Journal {
    /// Opens the directory, making it if it is missing, and checks that both files can be written.
    pub fn open(directory: &Path) -> Result<Self, JournalError> {
        let failed = |source| JournalError { path: directory.to_owned(), source };
        let mut files = Files::open(directory).map_err(failed)?;
        let (sender, receiver) = sync_channel(QUEUE_ROUNDS);
        let thread = std::thread::Builder::new()
            .name("journal".into())
            .spawn(move || files.write_until_closed(&receiver))
            .map_err(failed)?;
        Ok(Journal { directory: directory.to_owned(), sender, thread })
    }

    /// Records that the monitor is running. If the previous monitor ended without a shutdown, returns how it ended.
    pub fn begin_run(&self) -> Option<AbruptEnd> {
        let path = self.directory.join(RUNNING_FILE);
        let boot_id = std::fs::read_to_string(BOOT_ID).unwrap_or_default();
        let last_end = std::fs::read_to_string(&path)
            .ok()
            .map(|earlier| if earlier == boot_id { AbruptEnd::Process } else { AbruptEnd::Host });

        if let Err(error) = program::durable::replace(&path, boot_id.as_bytes()) {
            program::passing!(warn, %error, file = %path.display(), "a file can't be written, so an outage that also ends this monitor would not be recorded");
        }
        last_end
    }

    /// The cluster that the previous monitor watched, if `cluster.json` exists and can be read.
    pub fn known_cluster(&self) -> Option<KnownCluster> {
        let path = self.directory.join(CLUSTER_FILE);
        let known = match std::fs::read(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return None,
            read => read.and_then(|text| Ok(serde_json::from_slice(&text)?)),
        };
        known
            .inspect_err(|error| {
                program::passing!(warn, %error, file = %path.display(), "which cluster was watched before can't be read; the present one is accepted");
            })
            .ok()
    }

    /// The members that the previous monitor knew. If their file is lost, they are learned again.
    pub fn roster(&self) -> Roster {
        let text = program::input::read_text(&self.directory.join(roster::FILE));
        text.ok().and_then(|text| serde_json::from_str(&text).ok()).unwrap_or_default()
    }

    /// Queues a round for writing. It never waits: if the queue is full, the round is dropped.
    pub fn record(
        &mut self,
        view: &std::sync::Arc<ClusterView>,
        events: &[Event],
        cluster: Option<&KnownCluster>,
        roster: &Roster,
    ) {
        let entry = QueuedRound {
            view: view.clone(),
            events: events.to_vec(),
            cluster: cluster.cloned(),
            roster: roster.clone(),
        };
        match self.sender.try_send(entry) {
            Ok(()) => {}
            Err(TrySendError::Full(_)) => Reason::CannotTidy.about("journal").recur(
                Duration::from_secs(30),
                "the output directory is too slow, so rounds are dropped",
                "Check the disk of the output directory.",
            ),
            Err(TrySendError::Disconnected(_)) => Reason::Impaired
                .about("journal")
                .raise("the journal's thread is gone", "Restart the monitor."),
        }
    }

    /// Writes the rounds that are still queued, then `report.html`.
    pub fn close(self, report_html: Option<&str>) -> Result<(), JournalError> {
        // An error is harmless. If the file stays, the next monitor assumes that this one crashed. But it records an
        // outage only if the nodes' start times prove one.
        let _ = std::fs::remove_file(self.directory.join(RUNNING_FILE));

        drop(self.sender);
        if self.thread.join().is_err() {
            program::passing!(error, "the journal's thread failed");
        }

        let Some(html) = report_html else { return Ok(()) };
        let path = self.directory.join("report.html");
        // The directory may have been removed meanwhile.
        std::fs::create_dir_all(&self.directory)
            .and_then(|()| program::durable::replace(&path, html.as_bytes()))
            .map_err(|source| JournalError { path, source })
    }
}

/// The open files, which the writing thread owns.
struct Files {
    directory: PathBuf,
    snapshots: RotatingFile,
    events: RotatingFile,
    /// The members as they were last written.
    roster: Roster,
    /// The cluster as it was last written to `cluster.json`. None before the first write.
    cluster: Option<KnownCluster>,
}

impl Files {
    fn open(directory: &Path) -> io::Result<Self> {
        let open_file = |name: &str| {
            let limits = FileLimits::new(MAX_FILE_BYTES, MAX_FILES - 1);
            let mut file = RotatingFile::new(&directory.join(name), limits);
            file.check().map(|()| file)
        };
        let snapshots = open_file("snapshots.jsonl")?;
        let events = open_file("events.jsonl")?;
        Ok(Files {
            directory: directory.to_owned(),
            snapshots,
            events,
            cluster: None,
            roster: Roster::default(),
        })
    }

    /// Writes the queued rounds until the [`Journal`] is closed. A failure is reported, and loses only its round.
    fn write_until_closed(&mut self, receiver: &Receiver<QueuedRound>) {
        let save_failure = Reason::CannotSave.about("output directory");
        while let Ok(entry) = receiver.recv() {
            let Err(error) = self.write(&entry) else {
                save_failure.clear();
                continue;
            };
            save_failure.raise(
                format!("rounds can't be written to {}: {error}", self.directory.display()),
                "Free space in the output directory, or make it writable. No restart is needed.",
            );
            // Reopen the files, in case they were removed or replaced, so that a later round can write again.
            if let Ok(opened) = Files::open(&self.directory) {
                *self = opened;
            }
        }
    }

    fn write(&mut self, entry: &QueuedRound) -> io::Result<()> {
        if let Some(cluster) = &entry.cluster
            && self.cluster != entry.cluster
        {
            program::durable::replace(&self.directory.join(CLUSTER_FILE), &serde_json::to_vec(cluster)?)?;
            self.cluster.clone_from(&entry.cluster);
        }

        if self.roster != entry.roster {
            program::durable::replace(
                &self.directory.join(roster::FILE),
                &serde_json::to_vec(&entry.roster)?,
            )?;
            self.roster.clone_from(&entry.roster);
        }

        for event in &entry.events {
            self.events.write_line(&json_line(event)?)?;
        }
        self.snapshots.write_line(&json_line(&entry.view.compact())?)
    }
}

fn json_line(document: &impl serde::Serialize) -> io::Result<Vec<u8>> {
    let mut line = serde_json::to_vec(document)?;
    line.push(b'\n');
    Ok(line)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unusable_directory_is_named() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let error = Journal::open(&file.path().join("below")).unwrap_err().to_string();
        assert!(error.contains("output directory") && error.contains("below"), "{error}");
    }
}
