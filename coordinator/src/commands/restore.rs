//! `coordinator restore`.

use super::backup::{history_of, warn_of_gaps};
use super::progress::printer;
use cli::{CliError, print};
use coordinator_config::Config;
use coordinator_config::environment::{Environment, of_this_process};
use coordinator_core::machine::restore::how_to_go_on;
use coordinator_services::backup::{RestoreOptions, restore};
use std::path::PathBuf;

/// Create the data directories of a new cluster from a backup. Nothing is changed before the backup is
/// verified; the nodes must not be running. The new cluster starts in maintenance mode.
#[derive(Debug, clap::Args)]
pub struct RestoreCommand {
    /// The backup; `-` is standard input.
    #[arg(long, value_name = "FILE")]
    backup: PathBuf,
    /// Configs of the nodes whose directories are on this host.
    #[arg(long, required = true, num_args = 1.., value_name = "FILE")]
    config: Vec<PathBuf>,
    /// On the other hosts of the cluster: the id that the first one printed.
    #[arg(long, value_name = "ID")]
    restore_id: Option<String>,
    /// Move the files of a node that are in the directories into quarantine.
    #[arg(long)]
    quarantine_existing: bool,
    /// Print one JSON document.
    #[arg(long)]
    json: bool,
}

impl RestoreCommand {
    pub async fn run(self) -> Result<u8, CliError> {
        let mut configs = Vec::new();
        // Variables are those of one node.
        let environment = if self.config.len() == 1 { of_this_process() } else { Environment::new() };
        for path in &self.config {
            let loaded = Config::load(Some(path), &environment);
            let (config, _) = loaded.map_err(|e| CliError::Usage(format!("{}: {e}", path.display())))?;
            configs.push(config);
        }
        let has_tokens = configs.iter().any(|config| config.enable_auth);
        let options = RestoreOptions {
            archive: self.backup,
            configs,
            restore_id: self.restore_id,
            quarantine_existing: self.quarantine_existing,
        };
        let restored = tokio::task::spawn_blocking(move || restore(&options, &printer())).await;
        let restored = restored
            .map_err(|e| CliError::CouldNotTell(e.to_string()))?
            .map_err(|e| CliError::NotSo(e.to_string()))?;
        warn_of_gaps(restored.unconfirmed_copy_of.as_deref(), restored.partial.as_deref());
        if restored.partial.is_some() {
            print::say(
                "the new cluster accepts that loss; `holdfast node import-history` adds the tasks of an earlier backup",
            );
        }
        if restored.has_unchecked_members() {
            print::say(&format!(
                "warning: this restore id does not bind the members. Check that every host restores these: {}",
                restored.members
            ));
        }
        if has_tokens {
            print::say(
                "warning: revocations made after this backup are lost, so those tokens are valid again. Repeat `holdfast token revoke` for each, or rotate the token secret",
            );
        }
        if self.json {
            print::json(&restored);
            return Ok(0);
        }
        print::out(&format!(
            "restored {} tasks and {} at index {} as cluster {} of {}",
            restored.tasks,
            history_of(restored.finished_tasks, restored.partial.as_deref()),
            restored.index,
            restored.cluster_id,
            restored.voters.join(", ")
        ));
        for folder in &restored.quarantined {
            print::out(&format!("the previous files are in {}", folder.display()));
        }
        if restored.written.len() < restored.voters.len() {
            print::out(&format!(
                "written here: {}; on the hosts of the other nodes, run this with the same backup and --restore-id {}\n\
                 their configs must name the same members: {}\n\
                 if the other nodes still serve, a restore would roll them back: leave them alone, and start this node with an \
                 empty data directory instead, so that it rejoins",
                restored.written.join(", "),
                program::shell_word(&restored.restore_id),
                restored.members
            ));
        }
        print::out("once every node is restored, start each on its host; no recovery daemon does that");
        print::out(&how_to_go_on(&restored.restored_from));
        Ok(0)
    }
}
