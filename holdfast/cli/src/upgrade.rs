//! `holdfast upgrade`: shows whether the cluster can go back to an earlier release, and finalizes an upgrade.

use crate::dry_run::Forecast;
use api::ErrorCode;
use api::access::Role;
use api::upgrade::{FINALIZE_PATH, PATH, Upgrade};
use cli_base::upgrade_notice::text;
use cli_base::{CliError, ClusterArgs, print};
use client::{Client, ClientError, Repeat};
use serde_json::json;

const EARLIER_RELEASE: &str = "a node still runs an earlier release: upgrade every node first";

#[derive(Debug, clap::Subcommand)]
pub enum UpgradeCommand {
    /// Show how far back the cluster can go, and which features wait.
    Status {
        #[command(flatten)]
        cluster: ClusterArgs,
    },
    /// Turn on the features that wait. This can't be undone.
    ///
    /// Releases that lack those features can't read the cluster's data afterwards. Every node must be upgraded and
    /// running, and you need the role admin.
    Finalize {
        #[command(flatten)]
        cluster: ClusterArgs,
        /// Show what would happen, and change nothing.
        #[arg(long)]
        dry_run: bool,
    },
}

impl UpgradeCommand {
    pub async fn run(self) -> Result<u8, CliError> {
        match self {
            UpgradeCommand::Status { cluster } => show(&cluster, cluster.client()?.get(PATH).await),
            UpgradeCommand::Finalize { cluster, dry_run: true } => {
                Ok(forecast(&cluster.client()?).await?.show(cluster.json))
            }
            UpgradeCommand::Finalize { cluster, dry_run: false } => {
                let client = cluster.client()?.without_waiting_for_quorum();
                show(&cluster, finalize(&client).await)
            }
        }
    }
}

async fn finalize(client: &Client) -> Result<Upgrade, ClientError> {
    // Read first: a node that lacks these routes would blame the order's ticket, and the client would keep retrying.
    let _: Upgrade = client.get(PATH).await?;
    client.post(FINALIZE_PATH, &json!({}), Repeat::Idempotent).await
}

fn show(cluster: &ClusterArgs, answer: Result<Upgrade, ClientError>) -> Result<u8, CliError> {
    match answer {
        Ok(upgrade) if cluster.json => print::json(&upgrade),
        Ok(upgrade) => print::out(&text(&upgrade)),
        Err(error) if lacks_route(&error) => return Err(CliError::NotSo(EARLIER_RELEASE.into())),
        Err(error) => return Err(error.into()),
    }
    Ok(0)
}

async fn forecast(client: &Client) -> Result<Forecast, CliError> {
    if let Some(refusal) = Forecast::refusal_for_role(client, &[Role::Admin]).await? {
        return Ok(refusal);
    }
    let upgrade: Upgrade = match client.get(PATH).await {
        Err(error) if lacks_route(&error) => return Ok(Forecast::Refused(EARLIER_RELEASE.into())),
        answer => answer?,
    };

    if upgrade.finalized {
        return Ok(Forecast::Proceeds(vec!["Nothing would change: the cluster has every feature.".into()]));
    }
    if let Some(why) = upgrade.obstacle {
        return Ok(Forecast::Refused(why));
    }
    Ok(Forecast::Proceeds(vec![
        format!("These features would be turned on: {}.", upgrade.waiting_features.join(", ")),
        format!(
            "Releases before {} could no longer read the Raft log, or later backups.",
            upgrade.oldest_release_once_finalized
        ),
    ]))
}

fn lacks_route(error: &ClientError) -> bool {
    error.code() == Some(ErrorCode::UnknownEndpoint)
}
