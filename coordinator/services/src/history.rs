//! Copies finished history between peers: one node exports its tables as Parquet, the other imports what it lacks.
//!
//! The machine's snapshot holds only what still lives in memory. What left memory is in every node's
//! database, and a database that was rebuilt gets it from a peer: table by table, slice by slice, each with
//! its hash. A slice that did not come is asked for again; the note that history is missing stays beside the
//! database until all of it came, so that a restart resumes it. Rows that are there already are left out, so
//! that nothing is doubled, whatever is repeated.

use crate::integrity::{Integrity, Part};
use api::ErrorCode;
use api::cluster::PartHealth;
use coordinator_node::Node;
use coordinator_node::raft::peer_http::{HASH_HEADER, PeerHttp};
use coordinator_store::Store;
use reqwest::header::HeaderMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// The path under which peers fetch history.
pub const HISTORY_PATH: &str = "/raft/history/{table}";
/// The header with the last log index whose rows a slice holds.
const UPTO_HEADER: &str = "holdfast-upto";
/// The header that is `true` if more slices follow.
const MORE_HEADER: &str = "holdfast-more";
/// The header with the version of the columns.
const SCHEMA_HEADER: &str = "holdfast-schema";
/// The largest slice that is accepted. Real ones are smaller, because their rows and text are bounded.
const SLICE_FILE_BYTES: u64 = 1 << 30;
/// The most slices that are exported at once.
const MAX_EXPORTS: usize = 2;
/// How long a slice may wait for this node's writer.
const IMPORT_LIMIT: Duration = Duration::from_secs(120);
/// How often the node checks whether it lacks history.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The pause after a failed import.
const RETRY_PAUSE: Duration = Duration::from_secs(2);

/// Exports this node's history for its peers.
pub struct HistorySource {
    store: Arc<Store>,
    folder: PathBuf,
    exports: Arc<tokio::sync::Semaphore>,
}

/// Rows of one table as a Parquet file.
pub struct Slice {
    /// What the importing peer needs to check the file and to ask for the next.
    pub headers: [(&'static str, String); 4],
    pub bytes: Vec<u8>,
}

impl HistorySource {
    /// `folder` holds the files while they are exported.
    pub fn new(store: Arc<Store>, folder: PathBuf) -> HistorySource {
        HistorySource { store, folder, exports: Arc::new(tokio::sync::Semaphore::new(MAX_EXPORTS)) }
    }

    /// Exports the rows of `table` that follow the log index `after`.
    pub async fn export(&self, table: String, after: u64) -> Result<Slice, (ErrorCode, String)> {
        let Ok(permit) = Arc::clone(&self.exports).try_acquire_owned() else {
            let why = "history is already being sent to other peers; try again";
            return Err((ErrorCode::Overloaded, why.into()));
        };
        let (store, folder) = (Arc::clone(&self.store), self.folder.clone());
        let exported = tokio::task::spawn_blocking(move || {
            let scratch = Scratch::new(&folder)?;
            let slice =
                store.export_slice(&table, after, u64::MAX, &scratch.path).map_err(|e| e.to_string())?;
            let bytes =
                std::fs::read(&scratch.path).map_err(|e| format!("{}: {e}", scratch.path.display()))?;
            drop(permit);
            Ok::<_, String>((slice, bytes))
        });
        let exported = exported.await.map_err(|e| (ErrorCode::Internal, e.to_string()))?;
        let (slice, bytes) = exported.map_err(|why| (ErrorCode::Unavailable, why))?;
        let headers = [
            (HASH_HEADER, format!("{:032x}", xxhash_rust::xxh3::xxh3_128(&bytes))),
            (UPTO_HEADER, slice.upto.to_string()),
            (MORE_HEADER, slice.more.to_string()),
            (SCHEMA_HEADER, Store::tables().1.to_string()),
        ];
        Ok(Slice { headers, bytes })
    }
}

/// A temporary file, deleted on drop.
pub struct Scratch {
    pub path: PathBuf,
}

impl Scratch {
    /// A unique name in `folder`.
    pub fn new(folder: &Path) -> Result<Scratch, String> {
        static NEXT: AtomicU64 = AtomicU64::new(0);
        std::fs::create_dir_all(folder).map_err(|e| format!("can't create {}: {e}", folder.display()))?;
        let name = format!("{}-{}.parquet", std::process::id(), NEXT.fetch_add(1, Ordering::Relaxed));
        Ok(Scratch { path: folder.join(name) })
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        let _ = std::fs::remove_file(&self.path);
    }
}

/// Imports a peer's history whenever this node's database was rebuilt. Runs until it is aborted.
pub async fn import_when_wanted(node: Node, store: Arc<Store>, folder: PathBuf, integrity: Integrity) {
    // Deletes the files that a crash left behind.
    let left = folder.clone();
    let _ = tokio::task::spawn_blocking(move || std::fs::remove_dir_all(left)).await;
    let mut logged_error = String::new();
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        let Some(transport) = node.transport().filter(|_| store.history_wanted() && store.health().healthy)
        else {
            continue;
        };
        let outcome = match node.members().0.len() {
            // No peer has more than this node.
            1 => complete(&store).map(|()| 0),
            _ => import(&node, &store, &folder, transport.http()).await,
        };
        match outcome {
            Ok(rows) => {
                integrity.forget(Part::Db);
                tracing::info!(rows, "the history that is no longer in memory is complete again");
                logged_error.clear();
            }
            Err(why) => {
                if why != logged_error {
                    tracing::warn!(why, "can't import history; retrying");
                    logged_error = why;
                }
                tokio::time::sleep(RETRY_PAUSE).await;
            }
        }
    }
}

fn complete(store: &Store) -> Result<(), String> {
    store.history_complete().map_err(|e| e.to_string())
}

async fn import(node: &Node, store: &Arc<Store>, folder: &Path, http: &PeerHttp) -> Result<u64, String> {
    let operation =
        node.operation_book().begin_cancellable("history", "looking for a peer with intact history");
    let mut last_error = "no peer is reachable".to_owned();
    for peer in node.peers().into_iter().filter(|peer| peer.reachable) {
        let health: Result<PartHealth, String> = http.get(&peer.address, "/api/health/db").await;
        match health {
            Ok(health) if health.healthy && health.details.get("history_wanted") != Some(&true.into()) => {}
            Ok(_) => {
                last_error = format!("the history of {} is damaged or incomplete, too", peer.node_id);
                continue;
            }
            Err(why) => {
                last_error = why;
                continue;
            }
        }
        operation.says(format!("importing the history of {}", peer.node_id));
        let work = import_from(store, folder, http, &peer.address);
        let outcome = tokio::select! {
            outcome = work => outcome,
            () = operation.token().cancelled() => return Err("it was cancelled".into()),
        };
        match outcome {
            Ok(rows) => {
                complete(store)?;
                return Ok(rows);
            }
            Err(why) => last_error = why,
        }
    }
    Err(last_error)
}

async fn import_from(
    store: &Arc<Store>,
    folder: &Path,
    http: &PeerHttp,
    address: &str,
) -> Result<u64, String> {
    let mut total = 0;
    let (tables, schema) = Store::tables();
    for table in tables {
        let mut after = 0;
        loop {
            let path = format!("{}?after={after}", HISTORY_PATH.replace("{table}", table));
            let (headers, bytes) = http.hashed(address, &path, SLICE_FILE_BYTES).await?;
            let (upto, more) = parse_headers(&headers, schema)?;
            let (store, folder) = (Arc::clone(store), folder.to_owned());
            let imported = tokio::task::spawn_blocking(move || {
                let scratch = Scratch::new(&folder)?;
                std::fs::write(&scratch.path, bytes)
                    .map_err(|e| format!("{}: {e}", scratch.path.display()))?;
                // Rows that this node has yet to write itself would come twice.
                store.wait_for(upto, IMPORT_LIMIT).map_err(|e| e.to_string())?;
                store.import(table, &scratch.path, IMPORT_LIMIT).map_err(|e| e.to_string())
            });
            total += imported.await.map_err(|e| e.to_string())??;
            if !more || upto <= after {
                break;
            }
            after = upto;
        }
    }
    Ok(total)
}

/// Reads a slice's last index from its headers, and whether more follow.
fn parse_headers(headers: &HeaderMap, schema: u32) -> Result<(u64, bool), String> {
    let text = |name: &str| headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default();
    if text(SCHEMA_HEADER) != schema.to_string() {
        return Err(format!(
            "the peer's database has schema version `{}`, this one {schema}: run the same version of the program on both",
            text(SCHEMA_HEADER)
        ));
    }
    let upto = text(UPTO_HEADER).parse().map_err(|_| "the slice does not name its last index".to_owned())?;
    Ok((upto, text(MORE_HEADER) == "true"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use reqwest::header::HeaderValue;

    #[test]
    fn another_schema_is_refused_by_name() {
        let mut headers = HeaderMap::new();
        headers.insert(SCHEMA_HEADER, HeaderValue::from_static("2"));
        headers.insert(UPTO_HEADER, HeaderValue::from_static("7"));
        headers.insert(MORE_HEADER, HeaderValue::from_static("true"));
        assert_eq!(parse_headers(&headers, 2), Ok((7, true)));
        assert!(parse_headers(&headers, 1).unwrap_err().contains("schema version `2`"));
        headers.remove(UPTO_HEADER);
        assert!(parse_headers(&headers, 2).is_err());
    }
}
