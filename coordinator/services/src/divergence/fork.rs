//! Lists the tasks that a forked node has and its cluster lacks (*lost tasks*), so that an operator can submit them
//! again. A node is *forked* if its committed log entries differ from its cluster's.

use super::sample::Scope;
use super::{Comparison, Comparisons};
use api::cluster::{Role, Status};
use api::task::TaskRecord;
use coordinator_node::Node;
use coordinator_node::raft::peer_http::PeerHttp;
use coordinator_store::{ResultFilter, Store};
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

/// The status and address of the peer to compare with: the leader, or else the peer with the highest term.
pub(super) async fn reference(node: &Node, http: &PeerHttp) -> Result<(Status, String), String> {
    let mut peers = Vec::new();
    for address in node.other_addresses() {
        peers.extend(http.get::<Status>(&address, "/api/status").await.map(|status| (status, address)));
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

    /// Adds the lost tasks that have left memory. Lost tasks are the newest, so the search stops at the first page
    /// of which the peer has every task.
    async fn add_evicted(&mut self, store: &Arc<Store>, comparison: &Comparison<'_>) -> Result<(), String> {
        let mut after = None;
        loop {
            let limit = TASKS_AT_ONCE as usize;
            let filter = ResultFilter { limit, after, newest_first: true, ..ResultFilter::default() };
            let store = Arc::clone(store);
            let page = tokio::task::spawn_blocking(move || store.results(&filter)).await;
            let page = page.map_err(|error| error.to_string())?.map_err(|error| error.to_string())?;
            let ids = page.tasks.iter().map(|task| task.task_id.clone()).collect();
            let absent = comparison.peer_sample(&Scope::Absent(ids), 0).await?.absent;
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

impl Comparisons {
    /// Waits until this node has stopped because of a fork and has applied its committed entries. Then lists the
    /// tasks that the cluster lacks, and repeats that until the peer in the comparison is a leader.
    pub async fn watch_for_fork(self: Arc<Self>, store: Arc<Store>) {
        while self.node.fork().is_none()
            || self.node.view().commit_index.max(1) > self.node.machine().applied_index()
        {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        loop {
            match self.list_lost_tasks(&store).await {
                Ok((description, Role::Leader)) => {
                    program::passing!(error, tasks = description, "compared the two sides of the fork");
                    self.node.describe_forked_tasks(description);
                    // Compare the records again without the usual pause. A comparison from before the fork was
                    // known has failed, because it waited for an index that both sides share.
                    *self.last_ended.lock().await = None;
                    return self.compare_with_peer().await;
                }
                Ok((description, _)) => self.node.describe_forked_tasks(description),
                Err(why) => self.node.describe_forked_tasks(format!("its tasks are not compared yet: {why}")),
            }
            tokio::time::sleep(RETRY_AFTER).await;
        }
    }

    /// Writes the record of each lost task to a file, and returns a sentence about them and the peer's role.
    async fn list_lost_tasks(&self, store: &Arc<Store>) -> Result<(String, Role), String> {
        let node = &self.node;
        let path = self.path.with_file_name(FILE);
        let http = PeerHttp::new(node.outbound()?);
        let (Status { node_id: peer, role, .. }, address) = reference(node, &http).await?;
        let comparison = Comparison { node, http, address };

        let write_error = |error: std::io::Error| format!("can't write {}: {error}", path.display());
        let draft = path.with_extension("part");
        let file = tokio::fs::File::create(&draft).await.map_err(write_error)?;
        let mut list = LostTasks { file, count: 0, first_ids: Vec::new() };

        // Ask the peer about the tasks in memory, a page at a time, and then about those in the database.
        let mut after = 0;
        let next_seq = |after| node.machine().task_hashes(after).next().map(|(seq, _)| seq);
        while let Some(first) = next_seq(after) {
            let ids = node.machine().task_ids(after, first + TASKS_AT_ONCE - 1);
            after = first + TASKS_AT_ONCE - 1;
            for id in comparison.peer_sample(&Scope::Absent(ids), 0).await?.absent {
                let Some(task) = node.machine().task(&id) else { continue };
                list.add(task).await.map_err(write_error)?;
            }
        }
        let database_error = list.add_evicted(store, &comparison).await.err();

        let LostTasks { mut file, count, first_ids } = list;
        file.flush().await.and(file.sync_all().await).map_err(write_error)?;
        tokio::fs::rename(&draft, &path).await.map_err(write_error)?;

        let description = if count == 0 {
            format!("{peer} has every task that was compared; results and other changes may differ")
        } else {
            let path = path.display();
            let named = first_ids.join(", ");
            let more = if count > NAMED_TASKS { ", …" } else { "" };
            format!("{peer} lacks {count} of this node's tasks, listed in {path}: {named}{more}")
        };
        let caveat = database_error
            .map(|why| format!("; tasks that have left memory may be missing from the list: {why}"));
        Ok((description + &caveat.unwrap_or_default(), role))
    }
}
