//! Finds the node that gives `coordinator backup` its archive.
//!
//! Nodes are asked one at a time, and the next only after the last has refused or stalled.

use super::progress::{NO_DEADLINE, while_working};
use api::ErrorCode;
use api::cluster::{PartHealth, Status};
use cli::{CliError, print};
use client::{Client, ClientError};
use coordinator_node::HistoryGap;
use futures_util::future::join_all;
use std::time::{Duration, Instant};

/// How long a node may take to say how far it is.
const STATUS_LIMIT: Duration = Duration::from_secs(5);
/// How long a node may take to report on its database; one that does not is asked last.
const REPORT_LIMIT: Duration = Duration::from_secs(2);

/// Which archive is wanted.
#[derive(Debug, Clone, Copy)]
pub struct Order {
    pub allow_stale: bool,
    pub state_only: bool,
}

/// An archive that a node has begun to send.
pub struct Download {
    pub node: Client,
    pub answer: reqwest::Response,
    /// False for releases up to 0.1.1, which count a backup when they have sent it.
    pub wants_receipt: bool,
}

impl Order {
    /// The download from the first coordinator that gives a backup.
    pub async fn place(self, client: &Client) -> Result<Download, CliError> {
        let error = match self.ask_each(client).await {
            Err(CliError::Client(error))
                if matches!(error.code(), Some(ErrorCode::Unavailable | ErrorCode::NoLeader)) =>
            {
                error
            }
            answer => return answer,
        };
        // One node that was named by itself is meant, even if it is a fenced stray.
        if is_fenced(client).await {
            return self.ask(client, "stray").await;
        }
        let survivors = survivors(client).await;
        if self.allow_stale {
            for (node, status) in &survivors {
                match self.ask(node, "local").await {
                    Ok(download) => return Ok(download),
                    Err(why) => print::say(&format!("{} gives no copy: {why}", print::name(&status.node_id))),
                }
            }
        } else if !survivors.is_empty() && survivors.iter().all(|(_, status)| status.current_leader.is_none())
        {
            return Err(CliError::CouldNotTell(format!(
                "no backup was taken: without a quorum, no node can confirm that its state is current ({} of {} nodes answer: {error}). Start the missing nodes, or add --allow-stale to save the copy of {}, which may lack the last writes",
                survivors.len(),
                client.addresses().len(),
                print::name(&survivors[0].1.node_id)
            )));
        }
        Err(error.into())
    }

    /// If no node gives an archive, a node's refusal counts before a failure to connect.
    async fn ask_each(self, client: &Client) -> Result<Download, CliError> {
        let (began, mut refusal, mut failures) = (Instant::now(), None, Vec::new());
        for node in self.ranked(client).await {
            match self.ask(&node, "linearizable").await {
                Ok(download) => return Ok(download),
                Err(CliError::Client(ClientError::Unreachable { last, .. })) => failures.push(last),
                Err(error) => refusal = refusal.or(Some(error)),
            }
        }
        Err(refusal.unwrap_or_else(|| {
            let (waited_ms, addresses) = (began.elapsed().as_millis(), client.addresses().join(", "));
            ClientError::Unreachable { waited_ms, addresses, last: failures.join("; ") }.into()
        }))
    }

    /// The nodes, best first: those that answer, that have a whole history, and that are newer than 0.1.1.
    async fn ranked(self, client: &Client) -> Vec<Client> {
        let asked = client.addresses().iter().map(async |address| {
            let node = client.at(address);
            let database = database_of(&node).await;
            let lacks_history = !self.state_only && HistoryGap::of(database.as_ref()).is_some();
            let is_old = database.as_ref().is_some_and(|db| !db.details.contains_key("history"));
            ((database.is_none(), lacks_history, is_old), node)
        });
        let mut nodes = join_all(asked).await;
        nodes.sort_by_key(|(rank, _)| *rank);
        nodes.into_iter().map(|(_, node)| node).collect()
    }

    async fn ask(self, node: &Client, consistency: &str) -> Result<Download, CliError> {
        let plain = format!("/api/backup?consistency={consistency}");
        let download =
            async |path: &str| while_working(node, "backup", node.download(path, NO_DEADLINE)).await;
        match download(&format!("{plain}&receipt=true&state_only={}", self.state_only)).await {
            // Releases up to 0.1.1 refuse these parameters.
            Err(CliError::Client(error)) if error.code() == Some(ErrorCode::Validation) => {}
            answer => return Ok(Download { node: node.clone(), answer: answer?, wants_receipt: true }),
        }
        self.check_old_node(node).await?;
        let answer = download(&plain).await?;
        self.check_old_node(node).await?;
        Ok(Download { node: node.clone(), answer, wants_receipt: false })
    }

    /// Refuses a node of an earlier release that lacks history, because its manifest would not say so.
    /// A rescue takes what there is, with a warning.
    async fn check_old_node(self, node: &Client) -> Result<(), CliError> {
        let Some(gap) = database_of(node).await.and_then(|db| HistoryGap::of(Some(&db))) else {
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

async fn database_of(node: &Client) -> Option<PartHealth> {
    // Unlike `get`, a download does not retry a node that is down.
    let read =
        async { client::body::json(node.download("/api/health/db", REPORT_LIMIT).await.ok()?).await.ok() };
    tokio::time::timeout(REPORT_LIMIT, read).await.ok()?
}

/// Whether the client has one node, and that one is a fenced stray.
async fn is_fenced(client: &Client) -> bool {
    client.addresses().len() == 1
        && client.get::<serde_json::Value>("/api/report").await.is_ok_and(|report| {
            report["service"]["refuses"]["reason"] == api::service::Reason::Fenced.as_str()
        })
}

/// The nodes that answer, the one that has applied the most first.
async fn survivors(client: &Client) -> Vec<(Client, Status)> {
    let asked = client.addresses().iter().map(async |address| {
        let node = client.at(address);
        let status = node.with_deadline(STATUS_LIMIT).get::<Status>("/api/status").await.ok()?;
        Some((node, status))
    });
    let mut found: Vec<_> = join_all(asked).await.into_iter().flatten().collect();
    found.sort_by_key(|(_, status)| std::cmp::Reverse(status.applied_index));
    found
}
