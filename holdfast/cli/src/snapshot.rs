//! `coordinator snapshot`.

use super::cluster::status_of;
use super::{CliError, ClusterArgs, print};
use api::admin::{AdminCall, SnapshotTaken};
use client::Repeat;
use serde_json::json;
use std::time::Duration;

/// How long one node may take for a snapshot.
const SNAPSHOT_LIMIT: Duration = Duration::from_secs(300);

/// Make every coordinator write a snapshot of its state now, and truncate its log if that frees space.
#[derive(Debug, clap::Args)]
pub struct SnapshotCommand {
    #[command(flatten)]
    cluster: ClusterArgs,
}

impl SnapshotCommand {
    pub async fn run(self) -> Result<u8, CliError> {
        let mut rows = Vec::new();
        let mut failed = None;
        let client = self.cluster.client()?;
        for address in client.addresses() {
            let one = client.at(address).with_deadline(SNAPSHOT_LIMIT);
            let taken = async {
                // A frozen node must not use up the long time that a working one is allowed.
                status_of(&client, address).await?;
                one.post::<_, SnapshotTaken>("/api/admin/snapshot", &AdminCall::default(), Repeat::Idempotent)
                    .await
            };
            match taken.await {
                Ok(taken) => rows.push((address.clone(), taken)),
                Err(error) => {
                    print::say(&format!("{address}: {error}"));
                    failed = Some(error);
                }
            }
        }
        if self.cluster.json {
            let rows: Vec<_> =
                rows.iter().map(|(node, taken)| json!({"node": node, "snapshot": taken})).collect();
            print::json(&rows);
        } else {
            let row = |(node, taken): &(String, SnapshotTaken)| {
                [node.clone(), taken.index.to_string(), taken.term.to_string(), taken.bytes.to_string()]
            };
            print::table(["NODE", "INDEX", "TERM", "BYTES"], rows.iter().map(row));
        }
        failed.map_or(Ok(0), |error| Err(error.into()))
    }
}
