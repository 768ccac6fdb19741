//! Explains a divergence: a node that differs compares its records with a peer's, and saves the result before its
//! state is replaced.
//!
//! Both nodes keep applying entries. So a record is read here, then there, then here again, each time at an index
//! at least as high. It differs only if both readings here are equal, and the one between them is not.

mod fields;
mod sample;

use crate::App;
use crate::extract::{JsonBody, Params};
use crate::problem::{ApiError, ApiResult};
use api::ErrorCode;
use api::cluster::StateChecksum;
use api::divergence::{Divergence, DivergenceReport, FieldDifference, RecordDifference};
use axum::Json;
use axum::extract::State;
use coordinator_core::machine::inspect::RecordKey;
use coordinator_node::Node;
use coordinator_node::raft::peer_http::PeerHttp;
use sample::{BUCKETS_AT_ONCE, Sample, SampleRequest, Scope};
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

pub(crate) const SAMPLE_PATH: &str = "/raft/state_sample";
const FILE: &str = "divergence.json";
const MAX_RECORDS: usize = 20;
/// The longest that a comparison takes, and so delays a repair.
const LIMIT: Duration = Duration::from_secs(10);
/// The least time between two comparisons.
const PAUSE: Duration = Duration::from_secs(30);

/// When the last comparison ended; locked while one runs.
pub(crate) type LastComparison = tokio::sync::Mutex<Option<Instant>>;

#[derive(Debug, Default, serde::Deserialize, utoipa::IntoParams)]
#[serde(deny_unknown_fields)]
pub(crate) struct DivergenceQuery {
    /// Starts a new comparison in the background, unless one ended in the last 30 s.
    compare: Option<bool>,
}

/// GET /api/health/divergence
pub(crate) async fn show(
    State(app): State<App>,
    Params(query): Params<DivergenceQuery>,
) -> Json<DivergenceReport> {
    let saved = tokio::fs::read(app.config.data_dir.join(FILE)).await.unwrap_or_default();
    if query.compare == Some(true) && app.last_comparison.try_lock().is_ok() {
        tokio::spawn(async move { explain(&app).await });
    }
    Json(DivergenceReport { last: serde_json::from_slice(&saved).ok() })
}

/// POST /raft/state_sample
pub(crate) async fn give_sample(
    State(app): State<App>,
    JsonBody(request): JsonBody<SampleRequest>,
) -> ApiResult<Json<Sample>> {
    sample::take(&app.node, request).await.map(Json).map_err(|why| ApiError::new(ErrorCode::Unavailable, why))
}

/// Compares this node with a peer, and saves what differs. A failure is logged: it must not stop a repair.
pub(crate) async fn explain(app: &App) {
    let mut last = app.last_comparison.lock().await;
    if last.is_some_and(|at| at.elapsed() < PAUSE) {
        return;
    }
    if let Err(why) = compare_and_save(app).await {
        tracing::warn!(why, "can't compare this node's records with a peer's");
    }
    *last = Some(Instant::now());
}

async fn compare_and_save(app: &App) -> Result<(), String> {
    let (node, leader) = (&app.node, app.node.view().leader);
    let peers = node.peers().into_iter().filter(|peer| peer.reachable);
    let peer =
        peers.max_by_key(|peer| Some(&peer.node_id) == leader.as_ref()).ok_or("no peer is reachable")?;
    let http = PeerHttp::new(app.access.outbound().map_err(|error| error.to_string())?);
    let mut found = Divergence {
        node: node.node_id().into(),
        reference: peer.node_id,
        compared_at: jiff::Timestamp::now(),
        agreed_at_index: None,
        differed_at_index: None,
        count: 0,
        complete: false,
        records: Vec::new(),
    };
    let comparison = Comparison { node, http, address: peer.address };
    let ended = tokio::time::timeout(LIMIT, comparison.fill(&mut found))
        .await
        .unwrap_or_else(|_| Err(format!("it took more than {} s", LIMIT.as_secs())));
    found.complete = ended.is_ok();
    if found.count > 0 || found.differed_at_index.is_some() {
        tracing::warn!(
            records = found.count,
            reference = found.reference,
            "this node's state differs from a peer's"
        );
        let path = app.config.data_dir.join(FILE);
        let saved = tokio::task::spawn_blocking(move || {
            program::durable::replace(&path, &serde_json::to_vec(&found)?)
        })
        .await;
        saved
            .unwrap_or_else(|error| Err(error.into()))
            .map_err(|error| format!("can't write {FILE}: {error}"))?;
    }
    ended
}

struct Comparison<'a> {
    node: &'a Node,
    http: PeerHttp,
    address: String,
}

impl Comparison<'_> {
    async fn own(&self, scope: &Scope, min_index: u64) -> Result<Sample, String> {
        sample::take(self.node, SampleRequest { scope: scope.clone(), min_index }).await
    }

    async fn other(&self, scope: &Scope, min_index: u64) -> Result<Sample, String> {
        self.http
            .post(&self.address, SAMPLE_PATH, &SampleRequest { scope: scope.clone(), min_index }, LIMIT)
            .await
    }

    async fn fill(&self, found: &mut Divergence) -> Result<(), String> {
        let theirs = self.http.get(&self.address, "/api/health/state_checksum").await?;
        (found.agreed_at_index, found.differed_at_index) =
            parting(&self.node.machine().state_checksum(), &theirs);
        let (own, other) = tokio::try_join!(self.own(&Scope::Buckets, 0), self.other(&Scope::Buckets, 0))?;
        let buckets: Vec<u64> = unequal(&own, &other)
            .into_iter()
            .filter_map(|key| if let RecordKey::Task(after) = key { Some(after) } else { None })
            .collect();
        let mut scopes = vec![Scope::Others];
        scopes.extend(buckets.chunks(BUCKETS_AT_ONCE).map(|chunk| Scope::Tasks(chunk.to_vec())));
        for scope in scopes {
            let before = self.own(&scope, 0).await?;
            let other = self.other(&scope, before.index).await?;
            let after = self.own(&scope, other.index).await?;
            let keys = &unequal(&before, &other) - &unequal(&before, &after);
            found.count += keys.len() as u64;
            for key in keys.into_iter().take(MAX_RECORDS - found.records.len()) {
                found.records.extend(self.record(key).await?);
            }
        }
        Ok(())
    }

    async fn record(&self, key: RecordKey) -> Result<Option<RecordDifference>, String> {
        let scope = Scope::Record(key);
        let own = self.own(&scope, 0).await?;
        let (other_name, other) = self.other(&scope, own.index).await?.record.unzip();
        let (name, own) = own.record.unzip();
        let mut fields = fields::differences(own.as_ref(), other.as_ref());
        if fields.is_empty() {
            fields.push(FieldDifference {
                field: "an internal field".into(),
                value: None,
                reference_value: None,
            });
        }
        Ok(other_name.or(name).map(|name| RecordDifference { name, fields }))
    }
}

fn unequal(a: &Sample, b: &Sample) -> BTreeSet<RecordKey> {
    let [a, b] = [a, b].map(|sample| BTreeSet::from_iter(&sample.hashes));
    a.symmetric_difference(&b).map(|(key, _)| key.clone()).collect()
}

/// The last index at which the checksums agreed, and the first one after it.
fn parting(own: &StateChecksum, other: &StateChecksum) -> (Option<u64>, Option<u64>) {
    let [own, other] = [own, other].map(|sums| {
        let checkpoints = sums.checkpoints.iter().map(|at| (at.index, &at.checksum));
        BTreeMap::from_iter(checkpoints.chain([(sums.applied_index, &sums.checksum)]))
    });
    let shared = || own.keys().copied().filter(|index| other.contains_key(index));
    let agreed = shared().rfind(|index| own[index] == other[index]);
    (agreed, shared().find(|index| Some(*index) > agreed))
}
