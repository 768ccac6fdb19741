//! `coordinator settings`: shows and changes the settings that the cluster replicates to all nodes.

use api::cluster::Settings;
use cli_base::{CliError, ClusterArgs, print};
use client::Repeat;
use std::collections::BTreeMap;

/// Read and change the replicated settings, which are the same on all nodes.
#[derive(Debug, clap::Subcommand)]
pub enum SettingsCommand {
    /// Show all settings, or only the given ones.
    Get {
        #[command(flatten)]
        cluster: ClusterArgs,
        /// Names of settings.
        names: Vec<String>,
    },
    /// Change settings: all of the given ones, or none.
    Set {
        #[command(flatten)]
        cluster: ClusterArgs,
        /// The settings to change.
        #[arg(required = true, value_parser = cli_base::amount, value_name = "NAME=NUMBER")]
        changes: Vec<(String, u64)>,
    },
}

impl SettingsCommand {
    pub async fn run(self) -> Result<u8, CliError> {
        match self {
            SettingsCommand::Get { cluster, names } => get(&cluster, &names).await?,
            SettingsCommand::Set { cluster, changes } => set(&cluster, changes.into_iter().collect()).await?,
        }
        Ok(0)
    }
}

/// Shows the settings with these names, or all settings if there are no names.
async fn get(cluster: &ClusterArgs, names: &[String]) -> Result<(), CliError> {
    let mut answer: Settings = cluster.client()?.get("/api/settings").await?;

    for name in names {
        if !answer.settings.iter().any(|setting| setting.name == *name) {
            let known: Vec<&str> = answer.settings.iter().map(|setting| setting.name.as_str()).collect();
            let why = format!("there is no setting `{name}`; the settings are {}", known.join(", "));
            return Err(CliError::Usage(why));
        }
    }

    answer.settings.retain(|setting| names.is_empty() || names.contains(&setting.name));
    show(cluster, &answer);
    Ok(())
}

/// Makes all changes in one request, and shows the changed settings.
async fn set(cluster: &ClusterArgs, changes: BTreeMap<String, u64>) -> Result<(), CliError> {
    let client = cluster.client()?.without_waiting_for_quorum();
    let mut updated: Settings = client.post("/api/settings", &changes, Repeat::Idempotent).await?;

    updated.settings.retain(|setting| changes.contains_key(&setting.name));
    show(cluster, &updated);
    Ok(())
}

fn show(cluster: &ClusterArgs, answer: &Settings) {
    if cluster.json {
        print::json(answer);
        return;
    }

    let rows = answer.settings.iter().map(|setting| {
        [
            setting.name.clone(),
            setting.value.to_string(),
            setting.default.to_string(),
            format!("{} to {}", setting.min, setting.max),
            setting.help.clone(),
        ]
    });
    print::table(["SETTING", "VALUE", "DEFAULT", "RANGE", "MEANING"], rows);
}
