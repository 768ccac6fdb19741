//! Explains a divergence: a node that differs compares its records with a peer's, and saves the result before its
//! state is replaced.
//!
//! A *record* is one item of the state machine: a task, a run, a worker, or the cluster's settings. The nodes exchange
//! *samples*, which hold the hashes of some records or the content of one. The saved result calls the peer `reference`.
//!
//! Both nodes keep applying entries during the comparison. So a record is read on this node, then on the peer, then
//! on this node again, each time at an index at least as high as before. The record counts as different only if
//! this node's two readings are equal and the peer's reading differs from them.

mod fields;
mod fork;
pub mod sample;

use api::cluster::StateChecksum;
use api::divergence::{Divergence, FieldDifference, RecordDifference};
use coordinator_config::access::Access;
use coordinator_core::machine::inspect::RecordKey;
use coordinator_node::Node;
use coordinator_node::raft::peer_http::PeerHttp;
use sample::{BUCKETS_AT_ONCE, Sample, SampleRequest, Scope};
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The path under which peers ask for a [`Sample`].
pub const SAMPLE_PATH: &str = "/raft/state_sample";
const FILE: &str = "divergence.json";
/// The most records whose differing fields are listed.
const MAX_RECORDS: usize = 20;
/// The time limit of a comparison, and so the longest that a comparison can delay a repair.
const TIME_LIMIT: Duration = Duration::from_secs(10);
/// The least time between two comparisons.
const PAUSE: Duration = Duration::from_secs(30);
/// The `min_index` of a sample that is read at once, whatever the node has applied.
const ANY_INDEX: u64 = 0;

/// Compares this node's records with a peer's, one comparison at a time.
pub struct Comparisons {
    node: Node,
    /// Proves this node's membership to the peer.
    access: Access,
    /// The file with the last difference that was found.
    path: PathBuf,
    /// When the last comparison ended; locked while one runs.
    last_ended: tokio::sync::Mutex<Option<Instant>>,
}

impl Comparisons {
    pub fn new(node: Node, access: Access, data_dir: &Path) -> Comparisons {
        Comparisons { node, access, path: data_dir.join(FILE), last_ended: Default::default() }
    }

    /// The last difference that was found.
    pub async fn saved(&self) -> Option<Divergence> {
        serde_json::from_slice(&tokio::fs::read(&self.path).await.ok()?).ok()
    }

    /// Starts a comparison in the background, unless one is running.
    pub fn spawn(self: Arc<Self>) {
        if self.last_ended.try_lock().is_ok() {
            tokio::spawn(async move { self.compare_with_peer().await });
        }
    }

    /// Compares this node with a peer, and saves what differs. A failure is logged: it must not stop a repair.
    pub async fn compare_with_peer(&self) {
        let mut last = self.last_ended.lock().await;
        if last.is_some_and(|at| at.elapsed() < PAUSE) {
            return;
        }
        if let Err(why) = self.compare_and_save().await {
            program::passing!(warn, why, "can't compare this node's records with a peer's");
        }
        *last = Some(Instant::now());
    }

    /// The id and address of the peer to compare with, the leader if possible.
    async fn choose_peer(&self, http: &PeerHttp) -> Result<(String, String), String> {
        if self.node.fork().is_some() {
            let (status, address) = fork::find_peer(&self.node, http).await?;
            return Ok((status.node_id, address));
        }
        let peers = self.node.peers().into_iter().filter(|peer| peer.reachable);
        let leader = self.node.view().leader;
        let peer =
            peers.max_by_key(|peer| Some(&peer.node_id) == leader.as_ref()).ok_or("no peer is reachable")?;
        Ok((peer.node_id, peer.address))
    }

    async fn compare_and_save(&self) -> Result<(), String> {
        let node = &self.node;
        let http = PeerHttp::new(self.access.outbound().map_err(|error| error.to_string())?);
        let (peer_id, address) = self.choose_peer(&http).await?;
        let mut found = Divergence {
            node: node.node_id().into(),
            reference: peer_id,
            compared_at: jiff::Timestamp::now(),
            agreed_at_index: None,
            differed_at_index: None,
            count: 0,
            complete: false,
            records: Vec::new(),
        };

        let comparison = Comparison { node, http, address };
        let outcome = tokio::time::timeout(TIME_LIMIT, comparison.run(&mut found))
            .await
            .unwrap_or_else(|_| Err(format!("it took more than {} s", TIME_LIMIT.as_secs())));
        found.complete = outcome.is_ok();

        if found.count > 0 || found.differed_at_index.is_some() {
            program::diagnosed!(
                "state_differs",
                warn,
                records = found.count,
                reference = found.reference,
                "this node's state differs from a peer's"
            );
            self.save(found).await.map_err(|error| format!("can't write {FILE}: {error}"))?;
        }
        outcome
    }

    /// Replaces the file with the last difference.
    async fn save(&self, found: Divergence) -> std::io::Result<()> {
        let path = self.path.clone();
        let write = move || program::durable::replace(&path, &serde_json::to_vec(&found)?);
        tokio::task::spawn_blocking(write).await?
    }
}

/// One comparison with one peer.
struct Comparison<'a> {
    node: &'a Node,
    http: PeerHttp,
    address: String,
}

impl Comparison<'_> {
    /// Builds a request for a sample. After a fork, `min_index` is dropped, because neither side will ever reach
    /// the other side's index.
    fn request(&self, scope: &Scope, min_index: u64) -> SampleRequest {
        SampleRequest {
            scope: scope.clone(),
            min_index: if self.node.fork().is_some() { ANY_INDEX } else { min_index },
        }
    }

    /// Reads a sample on this node, once it has applied `min_index`.
    async fn own_sample(&self, scope: &Scope, min_index: u64) -> Result<Sample, String> {
        sample::collect(self.node, self.request(scope, min_index)).await
    }

    /// Reads a sample on the peer, once it has applied `min_index`.
    async fn peer_sample(&self, scope: &Scope, min_index: u64) -> Result<Sample, String> {
        self.http.post(&self.address, SAMPLE_PATH, &self.request(scope, min_index), TIME_LIMIT).await
    }

    /// Runs the comparison, and adds each difference to `found` at once, so that a timeout leaves a partial result.
    async fn run(&self, found: &mut Divergence) -> Result<(), String> {
        let peer_checksums = self.http.get(&self.address, "/api/health/state_checksum").await?;
        (found.agreed_at_index, found.differed_at_index) =
            last_agreement_and_next_difference(&self.node.machine().state_checksum(), &peer_checksums);

        // Compare all records that are not tasks, but only those tasks whose bucket differs.
        let buckets = self.differing_buckets().await?;
        let mut scopes = vec![Scope::Others];
        scopes.extend(buckets.chunks(BUCKETS_AT_ONCE).map(|chunk| Scope::Tasks(chunk.to_vec())));

        for scope in scopes {
            let keys = self.differing_records(&scope).await?;
            found.count += keys.len() as u64;
            for key in keys.into_iter().take(MAX_RECORDS - found.records.len()) {
                found.records.extend(self.compare_record(key).await?);
            }
        }
        Ok(())
    }

    /// The keys of the buckets that differ on the peer. A *bucket* is a range of tasks that share one hash.
    async fn differing_buckets(&self) -> Result<Vec<u64>, String> {
        let (own, peer) = tokio::try_join!(
            self.own_sample(&Scope::Buckets, ANY_INDEX),
            self.peer_sample(&Scope::Buckets, ANY_INDEX)
        )?;

        let mut buckets = Vec::new();
        for key in differing_keys(&own, &peer) {
            // A sample of buckets uses `RecordKey::Task` for the key of a bucket.
            if let RecordKey::Task(bucket) = key {
                buckets.push(bucket);
            }
        }
        Ok(buckets)
    }

    /// The records in `scope` that differ on the peer, without those that changed on this node while the peer was read.
    async fn differing_records(&self, scope: &Scope) -> Result<BTreeSet<RecordKey>, String> {
        let own_before = self.own_sample(scope, ANY_INDEX).await?;
        let peer = self.peer_sample(scope, own_before.index).await?;
        let own_after = self.own_sample(scope, peer.index).await?;

        let changed_meanwhile = differing_keys(&own_before, &own_after);
        let mut keys = differing_keys(&own_before, &peer);
        keys.retain(|key| !changed_meanwhile.contains(key));
        Ok(keys)
    }

    /// Reads one record on both nodes, and lists the fields that differ. `None` if neither node has the record.
    async fn compare_record(&self, key: RecordKey) -> Result<Option<RecordDifference>, String> {
        let scope = Scope::Record(key);
        let own_sample = self.own_sample(&scope, ANY_INDEX).await?;
        let (peer_name, peer_record) = self.peer_sample(&scope, own_sample.index).await?.record.unzip();
        let (own_name, own_record) = own_sample.record.unzip();

        let mut fields = fields::differences(own_record.as_ref(), peer_record.as_ref());
        // The hashes differed, so if the visible fields are equal, the difference is in a hidden field.
        if fields.is_empty() {
            fields.push(FieldDifference {
                field: "an internal field".into(),
                value: None,
                reference_value: None,
            });
        }
        Ok(peer_name.or(own_name).map(|name| RecordDifference { name, fields }))
    }
}

/// The keys whose hashes differ between the samples, or that only one sample has.
fn differing_keys(a: &Sample, b: &Sample) -> BTreeSet<RecordKey> {
    let [a, b] = [a, b].map(|sample| BTreeSet::from_iter(&sample.hashes));
    a.symmetric_difference(&b).map(|(key, _)| key.clone()).collect()
}

/// Returns the last log index at which the nodes' checksums agree, and the first later index at which they differ. Only
/// the indexes for which both nodes have a checksum are considered.
fn last_agreement_and_next_difference(
    own: &StateChecksum,
    peer: &StateChecksum,
) -> (Option<u64>, Option<u64>) {
    let peer_checksums = checksums_by_index(peer);
    let mut agreed_at = None;
    let mut differed_at = None;
    for (index, own_checksum) in checksums_by_index(own) {
        let Some(&peer_checksum) = peer_checksums.get(&index) else { continue };
        if own_checksum == peer_checksum {
            agreed_at = Some(index);
            differed_at = None;
        } else if differed_at.is_none() {
            differed_at = Some(index);
        }
    }
    (agreed_at, differed_at)
}

/// A node's checksums at its checkpoints and at its applied index.
fn checksums_by_index(state: &StateChecksum) -> BTreeMap<u64, &str> {
    let mut checksums = BTreeMap::new();
    for checkpoint in &state.checkpoints {
        checksums.insert(checkpoint.index, checkpoint.checksum.as_str());
    }
    checksums.insert(state.applied_index, state.checksum.as_str());
    checksums
}
