//! Reads samples of a node's state for a comparison. The state machine is locked for about a millisecond at a time.

use coordinator_core::machine::inspect::RecordKey;
use coordinator_node::Node;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// The size of a *bucket*: tasks with consecutive sequence numbers, which share one hash in the first pass.
const BUCKET_TASKS: u64 = 256;
/// The most buckets whose tasks are listed in one answer.
pub(super) const BUCKETS_AT_ONCE: usize = 32;
/// How long a scan holds the state machine's lock at a time.
const LOCK_SLICE: Duration = Duration::from_millis(1);
/// How long a node may take to apply the index that a request asks for.
const CATCH_UP: Duration = Duration::from_secs(2);

/// What a sample contains.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Scope {
    /// A hash for each bucket. A bucket's key is the sequence number just before its first task: 0, 256, and so on.
    Buckets,
    /// A hash for each task of these buckets.
    Tasks(Vec<u64>),
    /// A hash for each record that is not a task.
    Others,
    /// The fields of one record.
    Record(RecordKey),
    /// Which of these task ids the node does not have.
    Absent(Vec<String>),
}

/// Asks a node for a [`Sample`].
#[derive(Debug, Serialize, Deserialize)]
pub struct SampleRequest {
    pub(super) scope: Scope,
    /// The log index that the node must apply before it reads the sample.
    pub(super) min_index: u64,
}

/// A part of a node's state. The request's scope decides which fields are filled.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Sample {
    /// The applied index when the last record had been read.
    pub(super) index: u64,
    pub(super) hashes: Vec<(RecordKey, u64)>,
    /// The name and the content of the record that was asked for.
    pub(super) record: Option<(String, Value)>,
    /// The ids, of those asked for, that are not in memory.
    #[serde(default)]
    pub absent: Vec<String>,
}

/// Reads a sample once this node has applied `min_index`.
pub async fn collect(
    node: &Node,
    SampleRequest { scope, min_index }: SampleRequest,
) -> Result<Sample, String> {
    let deadline = Instant::now() + CATCH_UP;
    while node.applied_index() < min_index {
        if Instant::now() >= deadline {
            return Err(format!("{} has not applied index {min_index}", node.node_id()));
        }
        tokio::time::sleep(LOCK_SLICE).await;
    }
    let node = node.clone();
    tokio::task::spawn_blocking(move || read(&node, &scope)).await.map_err(|error| error.to_string())
}

fn read(node: &Node, scope: &Scope) -> Sample {
    let mut sample = Sample::default();
    match scope {
        Scope::Buckets => {
            let mut sums = BTreeMap::<u64, u64>::new();
            scan(node, 0, u64::MAX, |seq, hash| {
                let bucket_key = (seq - 1) / BUCKET_TASKS * BUCKET_TASKS;
                *sums.entry(bucket_key).or_default() ^= hash;
            });
            sample.hashes.extend(sums.into_iter().map(|(after, sum)| (RecordKey::Task(after), sum)));
        }
        Scope::Tasks(buckets) => {
            for after in buckets.iter().take(BUCKETS_AT_ONCE) {
                scan(node, *after, after.saturating_add(BUCKET_TASKS), |seq, hash| {
                    sample.hashes.push((RecordKey::Task(seq), hash))
                });
            }
        }
        Scope::Absent(ids) => {
            sample.absent.extend(ids.iter().filter(|id| node.machine().task(id).is_none()).cloned());
        }
        Scope::Others => sample.hashes = node.machine().other_hashes(),
        Scope::Record(key) => sample.record = node.machine().inspect(key),
    }
    Sample { index: node.machine().applied_index(), ..sample }
}

/// Visits the number and hash of each task above `after`, up to `last`. The lock is released every [`LOCK_SLICE`].
fn scan(node: &Node, mut after: u64, last: u64, mut visit: impl FnMut(u64, u64)) {
    'slices: loop {
        let machine = node.machine();
        let began = Instant::now();
        for (seq, hash) in machine.task_hashes(after).take_while(|(seq, _)| *seq <= last) {
            visit(seq, hash);
            if began.elapsed() >= LOCK_SLICE {
                after = seq;
                continue 'slices;
            }
        }
        return;
    }
}
