//! `coordinator snapshot`: makes nodes write a snapshot now, one node after another.

use api::admin::{AdminCall, SnapshotTaken};
use cli_base::leader::status_of;
use cli_base::{CliError, ClusterArgs, node_name, print};
use client::{Client, ClientError, Repeat};
use serde_json::json;
use std::collections::BTreeSet;
use std::time::Duration;

/// How long one node may take for a snapshot.
const SNAPSHOT_LIMIT: Duration = Duration::from_secs(300);

/// Make each coordinator that --coordinators names write a snapshot of its state now, and truncate its log if that frees space.
#[derive(Debug, clap::Args)]
pub struct SnapshotCommand {
    /// Only these nodes, each by its name or HOST:PORT.
    #[arg(value_name = "NODE")]
    nodes: Vec<String>,
    #[command(flatten)]
    cluster: ClusterArgs,
}

impl SnapshotCommand {
    /// Returns a client for each node that the user named, or else for each address in `--coordinators`.
    async fn targets(&self) -> Result<Vec<Client>, CliError> {
        if self.nodes.is_empty() {
            let client = self.cluster.client()?;
            return Ok(client.addresses().iter().map(|address| client.at(address)).collect());
        }

        let mut targets = Vec::new();
        for node in &self.nodes {
            let target = node_name::find(&self.cluster, node).await;
            // With etcdctl and consul, `snapshot save FILE` makes a backup.
            if target.is_err() && node == "save" {
                print::say("tip: `holdfast backup --out FILE` saves the cluster's data in a file");
            }
            targets.push(target?);
        }
        Ok(targets)
    }

    pub async fn run(self) -> Result<u8, CliError> {
        let mut snapshots = Vec::new();
        let mut last_error = None;
        let mut coverage = Coverage::default();
        for client in self.targets().await? {
            // Each client has exactly one address.
            let address = client.addresses().concat();
            match take_snapshot(&client, &address, &mut coverage).await {
                Ok(taken) => snapshots.push((address, taken)),
                Err(error) => {
                    print::say(&format!("{address}: {error}"));
                    last_error = Some(error);
                }
            }
        }

        self.print_snapshots(&snapshots);
        if let Some(error) = last_error {
            return Err(error.into());
        }

        let left_out = coverage.members.difference(&coverage.asked);
        let left_out = Vec::from_iter(left_out.map(String::as_str)).join(", ");
        if !left_out.is_empty() && self.nodes.is_empty() {
            print::say(&print::visible(&format!("not in --coordinators, so not asked: {left_out}")));
        }
        Ok(0)
    }

    /// Prints each snapshot with the address of its node.
    fn print_snapshots(&self, snapshots: &[(String, SnapshotTaken)]) {
        if self.cluster.json {
            let rows: Vec<_> =
                snapshots.iter().map(|(node, taken)| json!({"node": node, "snapshot": taken})).collect();
            print::json(&rows);
        } else {
            let row = |(node, taken): &(String, SnapshotTaken)| {
                [node.clone(), taken.index.to_string(), taken.term.to_string(), taken.bytes.to_string()]
            };
            print::table(["NODE", "INDEX", "TERM", "BYTES"], snapshots.iter().map(row));
        }
    }
}

/// Which members exist, and which were asked for a snapshot. The command ends with a note on those that were not asked.
#[derive(Default)]
struct Coverage {
    /// All members that the asked nodes know.
    members: BTreeSet<String>,
    /// The nodes that were asked for a snapshot.
    asked: BTreeSet<String>,
}

/// Makes the node at `address` write a snapshot, and adds it and the members that it knows to `coverage`.
async fn take_snapshot(
    client: &Client,
    address: &str,
    coverage: &mut Coverage,
) -> Result<SnapshotTaken, ClientError> {
    // The status request has a short limit, so a frozen node fails here and does not use up the long limit below.
    let status = status_of(client, address).await?;
    coverage.members.extend(status.voters.into_iter().chain(status.learners));
    coverage.asked.insert(status.node_id);

    let client = client.with_deadline(SNAPSHOT_LIMIT);
    client.post("/api/admin/snapshot", &AdminCall::default(), Repeat::Idempotent).await
}
