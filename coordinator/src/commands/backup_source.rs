//! Chooses the node from which `coordinator backup` downloads its archive.
//!
//! The nodes are asked one at a time. The next one is asked only after the previous one has refused or stalled.
//! A normal backup needs a quorum. Without one, `--allow-stale` takes the unconfirmed copy of a single node.
//!
//! A *fenced* node has been cut off from its cluster, and refuses ordinary requests. An *old* node runs a release up to
//! 0.1.1.

use super::progress::{NO_DEADLINE, while_working};
use api::ErrorCode;
use api::cluster::{PartHealth, Status};
use cli::{CliError, print};
use client::{Client, ClientError};
use coordinator_node::HistoryGap;
use futures_util::future::join_all;
use std::time::{Duration, Instant};

/// How long a node may take to report its status.
const STATUS_LIMIT: Duration = Duration::from_secs(5);
/// How long a node may take to report on its database. A node that takes longer is the last to be asked for a backup.
const REPORT_LIMIT: Duration = Duration::from_secs(2);

// The values of the query parameter `consistency`.
/// Asks for a backup that a quorum has confirmed to be current.
const CONFIRMED: &str = "linearizable";
/// Asks for what the node has applied, however far behind it is.
const UNCONFIRMED: &str = "local";
/// Works like [`UNCONFIRMED`], but a fenced node answers too.
const EVEN_IF_FENCED: &str = "stray";

/// The kind of backup that the operator asks for.
#[derive(Debug, Clone, Copy)]
pub struct BackupRequest {
    /// Whether a copy that no majority has confirmed is acceptable.
    pub allow_stale: bool,
    /// Whether the history is left out.
    pub state_only: bool,
}

/// An archive that a node has begun to send.
pub struct Download {
    pub node: Client,
    pub response: reqwest::Response,
    /// Whether the node expects to be told that the backup is stored. An old node does not, because it counts a backup
    /// as soon as it has sent it.
    pub wants_receipt: bool,
}

/// The reasons to ask a node later than others, the weightiest first. The nodes are sorted by this value.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Drawbacks {
    /// Whether the node gave no usable report on its database in time.
    is_silent: bool,
    /// Whether the backup needs the history, and the node's history has a gap.
    lacks_history: bool,
    /// Whether the node is old.
    is_old: bool,
}

impl BackupRequest {
    /// Starts the download from the first node that agrees to send a backup.
    pub async fn start_download(self, client: &Client) -> Result<Download, CliError> {
        match self.ask_each(client).await {
            Err(CliError::Client(refusal)) if may_lack_quorum(&refusal) => {
                self.start_without_quorum(client, refusal).await
            }
            outcome => outcome,
        }
    }

    /// Starts the download of an unconfirmed copy, if the operator wants one. `error` is the refusal of a confirmed one.
    async fn start_without_quorum(self, client: &Client, error: ClientError) -> Result<Download, CliError> {
        // An operator who names a single node wants that node's data, even if the node is fenced off from the cluster.
        if is_fenced(client).await {
            return self.ask(client, EVEN_IF_FENCED).await;
        }

        let answering = answering_nodes(client).await;
        if self.allow_stale {
            for (node, status) in &answering {
                match self.ask(node, UNCONFIRMED).await {
                    Ok(download) => return Ok(download),
                    Err(why) => print::say(&format!("{} gives no copy: {why}", print::name(&status.node_id))),
                }
            }
            return Err(error.into());
        }

        // No backup is taken. If the reason is a lost quorum, tell the operator what `--allow-stale` would save.
        let has_lost_quorum = answering.iter().all(|(_, status)| status.current_leader.is_none());
        if has_lost_quorum && let Some((_, furthest)) = answering.first() {
            return Err(CliError::CouldNotTell(format!(
                "no backup was taken: without a quorum, no node can confirm that its state is current ({} of {} nodes answer: {error}). Start the missing nodes, or add --allow-stale to save the copy of {}, which may lack the last writes",
                answering.len(),
                client.addresses().len(),
                print::name(&furthest.node_id)
            )));
        }
        Err(error.into())
    }

    /// Asks one node after the other for a backup that a quorum has confirmed.
    ///
    /// If no node sends one, the error is the first refusal. Failures to connect are reported only if no node refused.
    async fn ask_each(self, client: &Client) -> Result<Download, CliError> {
        let began = Instant::now();
        let mut first_refusal: Option<CliError> = None;
        let mut connection_failures = Vec::new();
        for node in self.ranked(client).await {
            match self.ask(&node, CONFIRMED).await {
                Ok(download) => return Ok(download),
                Err(CliError::Client(ClientError::Unreachable { last, .. })) => {
                    connection_failures.push(last)
                }
                Err(error) => first_refusal = first_refusal.or(Some(error)),
            }
        }

        if let Some(refusal) = first_refusal {
            return Err(refusal);
        }
        let unreachable = ClientError::Unreachable {
            waited_ms: began.elapsed().as_millis(),
            addresses: client.addresses().join(", "),
            last: connection_failures.join("; "),
        };
        Err(unreachable.into())
    }

    /// Returns a client for each node, in the order in which the nodes should be asked.
    async fn ranked(self, client: &Client) -> Vec<Client> {
        let asked = client.addresses().iter().map(async |address| {
            let node = client.at(address);
            let database = database_health(&node).await;
            let drawbacks = Drawbacks {
                is_silent: database.is_none(),
                lacks_history: !self.state_only && HistoryGap::of(database.as_ref()).is_some(),
                // An old node's report has no detail `history`.
                is_old: database.as_ref().is_some_and(|db| !db.details.contains_key("history")),
            };
            (drawbacks, node)
        });

        let mut nodes = join_all(asked).await;
        nodes.sort_by_key(|(drawbacks, _)| *drawbacks);
        nodes.into_iter().map(|(_, node)| node).collect()
    }

    /// Asks one node for a backup. `consistency` is the value of the query parameter of that name.
    async fn ask(self, node: &Client, consistency: &str) -> Result<Download, CliError> {
        let basic_path = format!("/api/backup?consistency={consistency}");
        let download =
            async |path: &str| while_working(node, "backup", node.download(path, NO_DEADLINE)).await;

        // An old node does not know the parameters `receipt` and `state_only`, and refuses them as invalid.
        let outcome = download(&format!("{basic_path}&receipt=true&state_only={}", self.state_only)).await;
        let is_old =
            matches!(&outcome, Err(CliError::Client(error)) if error.code() == Some(ErrorCode::Validation));
        if !is_old {
            return Ok(Download { node: node.clone(), response: outcome?, wants_receipt: true });
        }

        // Ask the old node again without them. Its history is checked twice, because it may get a gap while the node
        // prepares the archive.
        self.check_old_node(node).await?;
        let response = download(&basic_path).await?;
        self.check_old_node(node).await?;
        Ok(Download { node: node.clone(), response, wants_receipt: false })
    }

    /// Fails if an old node lacks some history, because its backup would still claim to be complete.
    ///
    /// With `--state-only` or `--allow-stale`, this only warns, and the backup takes what the node has.
    async fn check_old_node(self, node: &Client) -> Result<(), CliError> {
        let Some(gap) = database_health(node).await.and_then(|db| HistoryGap::of(Some(&db))) else {
            return Ok(());
        };

        let why = format!(
            "{} {gap}, and its release does not mark a backup as partial",
            node.addresses().join(", ")
        );
        if self.state_only || self.allow_stale {
            print::say(&format!("warning: {why}"));
            return Ok(());
        }
        Err(CliError::CouldNotTell(format!(
            "no backup was taken: {why}. Try again later, name another node, or add --allow-stale to save what it has"
        )))
    }
}

/// Whether a node may have refused a request because its cluster has no quorum.
fn may_lack_quorum(refusal: &ClientError) -> bool {
    matches!(refusal.code(), Some(ErrorCode::Unavailable | ErrorCode::NoLeader))
}

/// Asks a node for the health of its database. Returns `None` if it gives no usable answer in time.
async fn database_health(node: &Client) -> Option<PartHealth> {
    let read = async {
        // This uses `download` because it tries only once. `get` would keep retrying a node that is down.
        let response = node.download("/api/health/db", REPORT_LIMIT).await.ok()?;
        client::body::json(response).await.ok()
    };
    tokio::time::timeout(REPORT_LIMIT, read).await.ok()?
}

/// Returns whether the client has a single node, and that node refuses requests because it is fenced.
async fn is_fenced(client: &Client) -> bool {
    if client.addresses().len() != 1 {
        return false;
    }
    let Ok(report) = client.get::<serde_json::Value>("/api/report").await else { return false };
    report["service"]["refuses"]["reason"] == api::service::Reason::Fenced.as_str()
}

/// Returns the nodes that answer, each with its status. The node that has applied the most entries comes first.
async fn answering_nodes(client: &Client) -> Vec<(Client, Status)> {
    let asked = client.addresses().iter().map(async |address| {
        let node = client.at(address);
        let status = node.with_deadline(STATUS_LIMIT).get::<Status>("/api/status").await.ok()?;
        Some((node, status))
    });
    let mut found: Vec<_> = join_all(asked).await.into_iter().flatten().collect();
    found.sort_by_key(|(_, status)| std::cmp::Reverse(status.applied_index));
    found
}
