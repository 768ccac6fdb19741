//! Lists the tasks that a forked node has and its cluster lacks (*lost tasks*), so that an operator can submit them
//! again. A node is *forked* if its committed log entries differ from its cluster's.
//!
//! The node asks a peer first about the tasks in memory, and then about the *evicted* tasks, which have left memory and
//! are only in the database.

use super::sample::Scope;
use super::{ANY_INDEX, Comparison, Comparisons};
use api::cluster::{Role, Status};
use api::task::TaskRecord;
use coordinator_node::Node;
use coordinator_node::raft::peer_http::PeerHttp;
use coordinator_store::{ResultFilter, Store};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::AsyncWriteExt;

/// The file in the data directory that lists the lost tasks.
const FILE: &str = "fork_tasks.jsonl";
const POLL_INTERVAL: Duration = Duration::from_millis(250);
const RETRY_AFTER: Duration = Duration::from_secs(5);
const TASKS_AT_ONCE: u64 = 128;
/// How many ids the node's report shows.
const NAMED_TASKS: usize = 5;

/// The status and address of the peer to compare with: the leader, or else the peer with the highest term. Only peers
/// that answer and have applied an entry are considered.
pub(super) async fn find_peer(node: &Node, http: &PeerHttp) -> Result<(Status, String), String> {
    let mut peers = Vec::new();
    for address in node.other_addresses() {
        if let Ok(status) = http.get::<Status>(&address, "/api/status").await {
            peers.push((status, address));
        }
    }
    peers.retain(|(status, _)| status.applied_index > 0);
    let best = peers.into_iter().max_by_key(|(status, _)| (status.role == Role::Leader, status.term));
    best.ok_or_else(|| "no other node with a state answers".into())
}

/// The file of lost tasks while it is written.
struct LostTasks {
    file: tokio::fs::File,
    count: usize,
    /// The ids of the first [`NAMED_TASKS`] tasks.
    first_ids: Vec<String>,
}

impl LostTasks {
    async fn add(&mut self, task: TaskRecord) -> std::io::Result<()> {
        self.file.write_all((serde_json::to_string(&task)? + "\n").as_bytes()).await?;
        self.count += 1;
        if self.count <= NAMED_TASKS {
            self.first_ids.push(task.task_id);
        }
        Ok(())
    }

    /// Adds the lost tasks that are in memory. The peer is asked about [`TASKS_AT_ONCE`] task numbers at a time. `path`
    /// names the list in errors.
    async fn add_from_memory(&mut self, comparison: &Comparison<'_>, path: &Path) -> Result<(), String> {
        let node = comparison.node;
        let first_seq_after = |after| node.machine().task_hashes(after).next().map(|(seq, _)| seq);

        let mut compared_through = 0;
        while let Some(first_seq) = first_seq_after(compared_through) {
            let last_seq = first_seq + TASKS_AT_ONCE - 1;
            let ids = node.machine().task_ids(compared_through, last_seq);
            for id in comparison.absent_on_peer(ids).await? {
                let Some(task) = node.machine().task(&id) else { continue };
                self.add(task).await.map_err(|error| write_error(path, error))?;
            }
            compared_through = last_seq;
        }
        Ok(())
    }

    /// Adds the lost tasks that are evicted. The database is read in pages, newest task first. Lost tasks were submitted
    /// after the fork, so the search stops at the first page of which the peer has every task.
    async fn add_evicted(&mut self, store: &Arc<Store>, comparison: &Comparison<'_>) -> Result<(), String> {
        let mut after = None;
        loop {
            let limit = TASKS_AT_ONCE as usize;
            let filter = ResultFilter { limit, after, newest_first: true, ..ResultFilter::default() };
            let store = Arc::clone(store);
            let page = tokio::task::spawn_blocking(move || store.results(&filter)).await;
            let page = page.map_err(|error| error.to_string())?.map_err(|error| error.to_string())?;

            let ids = page.tasks.iter().map(|task| task.task_id.clone()).collect();
            let absent = comparison.absent_on_peer(ids).await?;
            for task in page.tasks {
                let is_evicted = comparison.node.machine().task(&task.task_id).is_none();
                if is_evicted && absent.contains(&task.task_id) {
                    self.add(task).await.map_err(|error| error.to_string())?;
                }
            }

            after = page.next.and_then(|next| next.parse().ok());
            if absent.is_empty() || after.is_none() {
                return Ok(());
            }
        }
    }
}

impl Comparison<'_> {
    /// Asks the peer which of these tasks it lacks.
    async fn absent_on_peer(&self, ids: Vec<String>) -> Result<Vec<String>, String> {
        let sample = self.peer_sample(&Scope::Absent(ids), ANY_INDEX).await?;
        Ok(sample.absent)
    }
}

impl Comparisons {
    /// Waits until this node has stopped because of a fork and has applied its committed entries. Then lists the
    /// tasks that the cluster lacks, and repeats that until the peer in the comparison is a leader.
    pub async fn watch_for_fork(self: Arc<Self>, store: Arc<Store>) {
        while self.node.fork().is_none() || !self.has_applied_committed_entries() {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        loop {
            match self.list_lost_tasks(&store).await {
                Ok((description, Role::Leader)) => {
                    program::passing!(error, tasks = description, "compared the two sides of the fork");
                    self.node.describe_forked_tasks(description);
                    return self.compare_without_pause().await;
                }
                Ok((description, _)) => self.node.describe_forked_tasks(description),
                Err(why) => self.node.describe_forked_tasks(format!("its tasks are not compared yet: {why}")),
            }
            tokio::time::sleep(RETRY_AFTER).await;
        }
    }

    /// Whether the state machine has reached the commit index. An empty state machine never counts as having reached it.
    fn has_applied_committed_entries(&self) -> bool {
        let commit_index = self.node.view().commit_index;
        self.node.machine().applied_index() >= commit_index.max(1)
    }

    /// Compares the records with a peer's, even if the last comparison has only just ended.
    ///
    /// That comparison may have run before the fork was known. It then waited for one node to reach the other's log
    /// index, which never happens after a fork, and so it failed.
    async fn compare_without_pause(&self) {
        *self.last_ended.lock().await = None;
        self.compare_with_peer().await;
    }

    /// Writes the record of each lost task to a file, and returns a sentence about them and the peer's role.
    async fn list_lost_tasks(&self, store: &Arc<Store>) -> Result<(String, Role), String> {
        let node = &self.node;
        let path = self.path.with_file_name(FILE);
        let http = PeerHttp::new(node.outbound()?);
        let (Status { node_id: peer, role, .. }, address) = find_peer(node, &http).await?;
        let comparison = Comparison { node, http, address };

        let draft = path.with_extension("part");
        let file = tokio::fs::File::create(&draft).await.map_err(|error| write_error(&path, error))?;
        let mut list = LostTasks { file, count: 0, first_ids: Vec::new() };
        list.add_from_memory(&comparison, &path).await?;
        // The list is kept even if the evicted tasks can't be added. The description then says so.
        let evicted_error = list.add_evicted(store, &comparison).await.err();

        let LostTasks { mut file, count, first_ids } = list;
        file.flush().await.and(file.sync_all().await).map_err(|error| write_error(&path, error))?;
        tokio::fs::rename(&draft, &path).await.map_err(|error| write_error(&path, error))?;

        let mut description = if count == 0 {
            format!("{peer} has every task that was compared; results and other changes may differ")
        } else {
            let path = path.display();
            let named = first_ids.join(", ");
            let more = if count > NAMED_TASKS { ", …" } else { "" };
            format!("{peer} lacks {count} of this node's tasks, listed in {path}: {named}{more}")
        };
        if let Some(why) = evicted_error {
            description += &format!("; tasks that have left memory may be missing from the list: {why}");
        }
        Ok((description, role))
    }
}

fn write_error(path: &Path, error: std::io::Error) -> String {
    format!("can't write {}: {error}", path.display())
}
