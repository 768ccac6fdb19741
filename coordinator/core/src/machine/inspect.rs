//! Hashes and contents of single records, for comparing two nodes. Hashes are recomputed, so that they also
//! show a record that changed in memory.

use super::Machine;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use xxhash_rust::xxh3::xxh3_64;

/// Names the same record on every node.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RecordKey {
    /// A task, by its sequence number.
    Task(u64),
    /// A run, by its number.
    Run(u64),
    /// A worker, by its id.
    Worker(String),
    /// Settings, members, locks and maintenance mode.
    Cluster,
}

impl Machine {
    /// Sequence number and hash of each task after this number.
    pub fn task_hashes(&self, after: u64) -> impl Iterator<Item = (u64, u64)> {
        self.tasks.numbered_after(after).map(|(seq, task)| (seq, task.recompute_hash() as u64))
    }

    /// The ids of the tasks in memory whose numbers are above `after`, up to `last`.
    pub fn task_ids(&self, after: u64, last: u64) -> Vec<String> {
        let tasks = self.tasks.numbered_after(after).take_while(|(seq, _)| *seq <= last);
        tasks.map(|(_, task)| task.spec.id.to_string()).collect()
    }

    /// The hashes of the records that are not tasks.
    pub fn other_hashes(&self) -> Vec<(RecordKey, u64)> {
        let runs = self.runs.all().map(|run| (RecordKey::Run(run.number), run.recompute_hash() as u64));
        let workers = self
            .workers
            .iter()
            .map(|(id, worker)| (RecordKey::Worker(id.to_string()), worker.compute_hash() as u64));
        let cluster = xxh3_64(self.cluster_fields().to_string().as_bytes());
        runs.chain(workers).chain([(RecordKey::Cluster, cluster)]).collect()
    }

    /// A record's name for people, and its fields.
    pub fn inspect(&self, key: &RecordKey) -> Option<(String, Value)> {
        Some(match key {
            RecordKey::Task(seq) => {
                let task = self.tasks.get(*seq)?;
                // Text that is not valid JSON is shown as a string, so that a damaged record can be inspected too.
                let parsed = |text: &str| serde_json::from_str(text).unwrap_or_else(|_| json!(text));
                let detailed = false;
                let mut fields = serde_json::to_value(task.record(detailed)).unwrap_or_default();
                fields["config"] = parsed(&task.spec.config);
                fields["result"] = json!(task.result.as_deref().map(parsed));
                fields["ready_at_ms"] = json!(task.ready_at_ms);
                (format!("task {}", task.spec.id), fields)
            }
            RecordKey::Run(number) => {
                let run = self.runs.all().find(|run| run.number == *number)?;
                let with_origin = true;
                (format!("run {number}"), serde_json::to_value(run.record(with_origin)).ok()?)
            }
            RecordKey::Worker(id) => {
                (format!("worker {id}"), serde_json::to_value(self.worker(id)?.record()).ok()?)
            }
            RecordKey::Cluster => ("cluster".into(), self.cluster_fields()),
        })
    }

    /// The content of [`RecordKey::Cluster`]. Its *locks* are the named leases.
    fn cluster_fields(&self) -> Value {
        let locks: Value = self.named.iter().map(|(name, lock)| (name.clone(), lock.epoch)).collect();
        let mut fields = json!({"settings": self.limits, "members": self.members.all(), "lock_epochs": locks, "maintenance": self.maintenance()});
        if !self.revocations.by_id().is_empty() {
            fields["revoked_tokens"] = json!(self.revocations.by_id());
        }
        if !self.holds.is_unused() {
            fields["worker_holds"] = json!(self.holds);
        }
        fields
    }
}
