//! The file `testbed.json`, in which `holdfast up` lists its processes so that `holdfast down` can stop them.
//!
//! The file is written after each process has started, and before the next process starts. So if `holdfast up` dies
//! half-way, the file lists everything that it had started. The file also marks the folder as a stack's data folder.

use crate::Error;
use crate::layout::Layout;
use crate::process::ProcessRef;
use serde::{Deserialize, Serialize};
use std::path::{Path, PathBuf};

/// The content of `testbed.json`. A *stack* is the set of programs that one `holdfast up` runs on this machine.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    /// The stack's data folder, number of nodes and base port.
    pub layout: Layout,
    /// The `holdfast up` process, as long as it runs in the foreground.
    pub supervisor: Option<ProcessRef>,
    pub recovery: Option<ProcessRef>,
    /// Prometheus and Alertmanager, if they were started.
    #[serde(default)]
    pub observability: Vec<ProcessRef>,
    pub workers: Vec<ProcessRef>,
    pub monitor: Option<ProcessRef>,
    /// The coordinators that `holdfast up` started. The recovery daemon may have started others since.
    pub coordinators: Vec<ProcessRef>,
    /// False if an earlier release wrote the record. Such a release overwrites the configs, and keeps no baselines.
    #[serde(default)]
    pub keeps_baselines: bool,
}

impl Record {
    /// Creates a record without any processes.
    pub fn new(layout: Layout) -> Record {
        Record {
            layout,
            supervisor: None,
            recovery: None,
            observability: Vec::new(),
            workers: Vec::new(),
            monitor: None,
            coordinators: Vec::new(),
            keeps_baselines: true,
        }
    }

    /// The path of the record's file in a data folder.
    pub fn path(data: &Path) -> PathBuf {
        data.join("testbed.json")
    }

    /// Reads the record of a data folder; none if there is no such file.
    pub fn read(data: &Path) -> Result<Option<Record>, Error> {
        let path = Record::path(data);
        let text = match std::fs::read(&path) {
            Ok(text) => text,
            Err(e) if e.kind() == std::io::ErrorKind::NotFound => return Ok(None),
            Err(e) => return Err(Error::io(format!("read {}", path.display()))(e)),
        };

        let invalid = |why: String| {
            Error::Setting(format!(
                "{} can't be read: {why}; restore it, or choose another folder with --data",
                path.display()
            ))
        };
        let record: Record = serde_json::from_slice(&text).map_err(|e| invalid(e.to_string()))?;
        record.layout.check().map_err(|e| invalid(e.to_string()))?;

        let data = crate::registry::resolve(data)?;
        // If the user has copied the data folder, the record still lists the processes and files of the original
        // folder. So keep only its layout, with the path of this folder.
        let is_original = record.layout.data.canonicalize().is_ok_and(|original| original == data);
        if is_original {
            return Ok(Some(record));
        }
        let keeps_baselines = record.keeps_baselines;
        Ok(Some(Record { keeps_baselines, ..Record::new(Layout { data, ..record.layout }) }))
    }

    /// Writes the record atomically.
    pub fn write(&self) -> Result<(), Error> {
        let path = Record::path(&self.layout.data);

        let text = serde_json::to_vec_pretty(self).map_err(std::io::Error::other);
        text.and_then(|text| program::durable::replace(&path, &text))
            .map_err(Error::io(format!("write {}", path.display())))
    }

    /// The stack's running processes, including coordinators that the recovery daemon started.
    pub fn running(&self) -> Vec<ProcessRef> {
        let mut all: Vec<ProcessRef> = self.recovery.iter().cloned().collect();
        all.extend(self.observability.iter().cloned());
        all.extend(self.workers.iter().cloned());
        all.extend(self.monitor.clone());
        all.retain(ProcessRef::is_alive);
        all.extend(self.running_coordinators());
        all
    }

    /// The stack's running coordinators. Recorded coordinators are found by their pid, and others by their config file.
    pub fn running_coordinators(&self) -> Vec<ProcessRef> {
        let mut found: Vec<ProcessRef> = self.coordinators.iter().filter(|p| p.is_alive()).cloned().collect();
        for node in self.layout.node_places() {
            for process in crate::process::coordinators_with_config(&node.id, &node.config) {
                if !found.iter().any(|known| known.pid == process.pid) {
                    found.push(process);
                }
            }
        }
        found
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_survives_its_file() {
        let folder = tempfile::tempdir().unwrap();
        assert_eq!(Record::read(folder.path()).unwrap(), None);
        let mut record = Record::new(Layout { data: folder.path().into(), nodes: 3, base_port: 8080 });
        record.monitor = ProcessRef::of("monitor", std::process::id());
        assert!(record.monitor.is_some());
        record.write().unwrap();
        assert_eq!(Record::read(folder.path()).unwrap(), Some(record.clone()));
        assert_eq!(record.running(), record.monitor.into_iter().collect::<Vec<_>>());
    }
}
