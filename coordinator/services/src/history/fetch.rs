//! Copies from one peer the rows that this node lacks.
//!
//! Task numbers are grouped into *buckets*, and each bucket has a *digest*, which is a hash of its rows. The node
//! requests only the buckets whose digest differs on the peer.
//!
//! The rows arrive in *pages*, one per request. A peer of a release up to 0.1.1 has no digests, and sends its pages as
//! Parquet files.

use super::HistoryError;
use super::serve::{
    DIGEST_TASKS, DIGESTS_PATH, HISTORY_PATH, MORE_HEADER, ROWS_PATH, SCHEMA_HEADER, SUMMARY_PATH, Scratch,
    Summary, UPTO_HEADER,
};
use api::cluster::PartHealth;
use api::history::HistoryStatus;
use coordinator_node::raft::peer_http::PeerHttp;
use coordinator_store::{BUCKET_TASKS, Digests, Ranges, Store, StoreError};
use reqwest::header::HeaderMap;
use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;

/// The largest answer that is accepted. Only a peer of an earlier release sends more than a few MiB at once.
const ANSWER_BYTES: u64 = 512 << 20;
/// How long the import of one page may wait for this node's database.
const IMPORT_LIMIT: Duration = Duration::from_secs(120);
/// The tables whose rows belong to no task. They are small, and are copied whole.
const OTHER_TABLES: [&str; 3] = ["runs", "workers", "events"];

/// What a peer has to offer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Offer {
    /// The peer can send rows by task number.
    Rows(Summary),
    /// The peer runs a release up to 0.1.1, which sends Parquet by log index, and does not count its tasks.
    Parquet { is_whole: bool },
    /// Nothing, for this reason.
    Nothing(String),
}

impl Offer {
    /// Asks the peer at `address` what it can send.
    pub(super) async fn ask_peer(http: &PeerHttp, address: &str) -> Offer {
        match http.get::<PartHealth>(address, "/api/health/db").await {
            // Only releases after 0.1.1 have this key.
            Ok(health) if health.details.contains_key("history") => {
                match http.get::<Summary>(address, SUMMARY_PATH).await {
                    // Clear `pruned_through`. A changed offer makes the next round compare the histories again, and the
                    // progress of a peer's retention must not cause that.
                    Ok(summary) => Offer::Rows(Summary { pruned_through: 0, ..summary }),
                    Err(why) => Offer::Nothing(why),
                }
            }
            Ok(health) if health.healthy => {
                Offer::Parquet { is_whole: HistoryStatus::of(&health).is_whole() }
            }
            Ok(_) => Offer::Nothing("its database is not healthy".into()),
            Err(why) => Offer::Nothing(why),
        }
    }

    /// Whether the peer says that its history is complete.
    pub(super) fn is_whole(&self) -> bool {
        matches!(self, Offer::Rows(Summary { is_whole: true, .. }) | Offer::Parquet { is_whole: true })
    }
}

/// A transfer of rows from one peer. Its methods block the calling thread.
pub(super) struct Fetch<'a> {
    pub(super) store: &'a Store,
    pub(super) http: PeerHttp,
    pub(super) address: &'a str,
    pub(super) stop: &'a CancellationToken,
    /// Called after each page with the table's name and the number of rows added. An error ends the transfer.
    pub(super) progress: &'a mut dyn FnMut(&str, u64) -> Result<(), StoreError>,
}

impl Fetch<'_> {
    /// Compares the tasks from `first` to `last`, and copies the buckets in which the peer's rows differ.
    pub(super) fn copy_tasks(&mut self, first: u64, last: u64) -> Result<(), HistoryError> {
        // Copy only up to this database's applied index. The node will write later rows itself, as it applies the
        // log, and would then have them twice.
        let max_index = self.store.applied_index();

        for chunk_first in (first..=last).step_by(DIGEST_TASKS as usize) {
            let chunk_last = last.min(chunk_first + DIGEST_TASKS - 1);
            self.copy_differing_buckets(chunk_first, chunk_last, max_index)?;
            // If no bucket differed, `progress` has not been called. Call it without rows, so that it can cancel.
            (self.progress)("", 0)?;
        }
        Ok(())
    }

    /// Requests the peer's digests of the tasks from `first` to `last`, and copies the buckets that differ. Rows after the
    /// log index `max_index` are left out.
    fn copy_differing_buckets(&mut self, first: u64, last: u64, max_index: u64) -> Result<(), HistoryError> {
        let path = format!("{DIGESTS_PATH}?first={first}&last={last}&until={max_index}");
        let peer_digests: Digests = self.wait_for_peer(self.http.get(self.address, &path))?;
        let own_digests = self.store.digests(first, last, max_index)?;

        let (tables, _) = Store::tables();
        for table in tables {
            let Some(peer_buckets) = peer_digests.get(*table) else { continue };
            let Some(own_buckets) = own_digests.get(*table) else { continue };
            let differing = tasks_of_differing_buckets(peer_buckets, own_buckets);
            for (from, to) in differing.intersection(&Ranges::between(first, last)).iter() {
                self.copy_rows(table, from, to, max_index)?;
            }
        }
        Ok(())
    }

    pub(super) async fn summary(&self) -> Result<Summary, String> {
        self.http.get(self.address, SUMMARY_PATH).await
    }

    /// Copies runs, workers and events.
    pub(super) fn copy_other_tables(&mut self) -> Result<(), HistoryError> {
        let max_index = self.store.applied_index();
        OTHER_TABLES.iter().try_for_each(|table| self.copy_rows(table, 0, u64::MAX, max_index))
    }

    /// Copies a table's rows with keys from `first` to `last`, up to the log index `max_index`. The next page is requested
    /// before the current one is written, so that both nodes work at the same time.
    fn copy_rows(&mut self, table: &str, first: u64, last: u64, max_index: u64) -> Result<(), HistoryError> {
        let request_page = |fetch: &Self, first: u64| {
            let path = format!(
                "{}?first={first}&last={last}&until={max_index}",
                ROWS_PATH.replace("{table}", table)
            );
            let http = fetch.http.clone();
            let address = fetch.address.to_owned();
            Handle::current().spawn(async move { http.hashed(&address, &path, ANSWER_BYTES).await })
        };

        let mut next_page = Some(request_page(self, first));
        while let Some(page) = next_page {
            let (headers, bytes) =
                self.wait_for_peer(async { page.await.map_err(|error| error.to_string())? })?;
            if bytes.is_empty() {
                break;
            }
            let last_key = last_key_in_answer(&headers)?;
            next_page = (last_key < last).then(|| request_page(self, last_key + 1));

            let added = self.store.import_packed(table, &bytes, IMPORT_LIMIT)?;
            (self.progress)(table, added)?;
        }
        Ok(())
    }

    /// Copies every row after the log index `gap_after` from a peer of an earlier release. Each page passes through a
    /// temporary file in `folder`.
    pub(super) fn copy_parquet(&mut self, gap_after: u64, folder: &Path) -> Result<(), HistoryError> {
        let (tables, version) = Store::tables();
        for table in tables {
            let mut next = Some(gap_after);
            while let Some(after) = next {
                let path = format!("{}?after={after}", HISTORY_PATH.replace("{table}", table));
                let (headers, bytes) =
                    self.wait_for_peer(self.http.hashed(self.address, &path, ANSWER_BYTES))?;
                if headers.get(SCHEMA_HEADER).is_none_or(|found| *found != version.to_string()) {
                    return Err(HistoryError::Peer("its history has other columns; upgrade it".into()));
                }

                let last_index = last_key_in_answer(&headers)?;
                let scratch = Scratch::new(folder).map_err(HistoryError::Refused)?;
                std::fs::write(&scratch.path, bytes).map_err(|source| StoreError::Io {
                    tried: "write",
                    path: scratch.path.clone(),
                    source,
                })?;
                self.store.wait_for(last_index, IMPORT_LIMIT)?;
                let added = self.store.import(table, &scratch.path, IMPORT_LIMIT)?;
                (self.progress)(table, added)?;

                let has_more = headers.get(MORE_HEADER).is_some_and(|more| more == "true");
                next = (has_more && last_index > after).then_some(last_index);
            }
        }
        Ok(())
    }

    fn wait_for_peer<T>(&self, answer: impl Future<Output = Result<T, String>>) -> Result<T, HistoryError> {
        wait(self.stop, answer)?.map_err(HistoryError::Peer)
    }
}

/// The task numbers in the peer's buckets that this node lacks or has with another digest. Each map leads from a bucket's
/// first task number to its digest.
fn tasks_of_differing_buckets(peer: &BTreeMap<u64, u64>, own: &BTreeMap<u64, u64>) -> Ranges {
    let mut ranges = Vec::new();
    for (&first, digest) in peer {
        if own.get(&first) != Some(digest) {
            ranges.push((first, first + BUCKET_TASKS - 1));
        }
    }
    Ranges::from(ranges)
}

/// Blocks until the future is ready or `stop` is cancelled.
pub(super) fn wait<T>(stop: &CancellationToken, future: impl Future<Output = T>) -> Result<T, StoreError> {
    Handle::current().block_on(stop.run_until_cancelled(future)).ok_or(StoreError::Interrupted)
}

/// The last key or log index whose rows the answer holds.
fn last_key_in_answer(headers: &HeaderMap) -> Result<u64, HistoryError> {
    let upto = headers.get(UPTO_HEADER).and_then(|value| value.to_str().ok()?.parse().ok());
    upto.ok_or_else(|| HistoryError::Peer("its answer does not say where it ends".into()))
}
