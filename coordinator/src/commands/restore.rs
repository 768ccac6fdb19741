//! `coordinator restore`: creates the data directories of a new cluster from a backup.
//!
//! [`restore`] does the work. This module loads the configs, asks for confirmation, and tells the operator what to do
//! next. A *stack* is the local cluster that `holdfast up` runs.

use super::advice::{end_maintenance, undo_restore};
use super::backup::{history_of, warn_of_gaps};
use super::confirmation::{self, Confirmation};
use super::progress::printer;
use cli::delegate::{check_backup, runs_as_holdfast, stack_of};
use cli::dry_run::{Forecast, say_undo_advice};
use cli::{CliError, print};
use coordinator_config::Config;
use coordinator_config::environment::{Environment, names_a_node, of_this_process};
use coordinator_services::backup::{
    BackupError, RestoreOptions, RestoreSummary, occupied_directories, preview, restore,
};
use std::path::{Path, PathBuf};

/// The arguments of `restore`. Its help is on [`super::Command::Restore`].
#[derive(Debug, clap::Args)]
pub struct RestoreCommand {
    /// The backup; `-` is standard input.
    #[arg(long, value_name = "FILE")]
    backup: PathBuf,
    /// Configs of the nodes whose directories are on this host. Without them, the node's config is read from the
    /// environment. If that has none, `holdfast restore` restores the stack of `holdfast up`.
    #[arg(long, num_args = 1.., value_name = "FILE")]
    config: Vec<PathBuf>,
    /// On the other hosts of the cluster: the id that the first one printed.
    #[arg(long, value_name = "ID")]
    restore_id: Option<String>,
    /// Move the files of a node that are in the directories into quarantine. --ask includes this.
    #[arg(long)]
    quarantine_existing: bool,
    /// Verify the backup, say what would happen, and change nothing. Exit code 0: it would be done. 1: it would not.
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    confirmation: Confirmation,
    /// Print one JSON document.
    #[arg(long)]
    json: bool,
}

/// Asks for confirmation if the restore would replace a node's data. Fails unless the restore may go ahead.
fn confirm(confirmation: &Confirmation, options: &RestoreOptions, is_stack: bool) -> Result<(), CliError> {
    check_backup(&options.archive).map_err(CliError::NotSo)?;

    let refused = |error: BackupError| CliError::NotSo(error.to_string());
    if occupied_directories(options).map_err(refused)?.is_empty() || !confirmation.is_needed()? {
        return Ok(());
    }

    // The backup is read once for the question and once for the restore, which a pipe does not allow.
    if options.archive.metadata().is_ok_and(|found| !found.is_file()) || options.archive.as_os_str() == "-" {
        return Err(CliError::Usage("--backup is not a regular file: name one, or add --yes".into()));
    }

    let mut effects = effects(options).map_err(refused)?;
    if !is_stack {
        effects.push("If these nodes belong to a site, stop here, and use `holdfast site restore`.".into());
    }
    confirmation::ask(&effects)
}

/// Verifies the backup, and describes what the restore would do, with one entry for each effect.
fn effects(options: &RestoreOptions) -> Result<Vec<String>, BackupError> {
    let occupied = occupied_directories(options)?;
    let previewed = preview(options, &printer())?;
    let manifest = &previewed.manifest;
    warn_of_gaps(manifest.unconfirmed_copy_of.as_deref(), manifest.partial.as_deref());

    let mut effects = vec![format!(
        "The backup is verified. It was taken of cluster {} at {}, and has {}.",
        manifest.cluster_id,
        manifest.created_at.strftime("%Y-%m-%d %H:%M:%S UTC"),
        print::counted(previewed.tasks as usize, "recent task")
    )];
    for Config { node_id, data_dir, .. } in &options.configs {
        effects.push(if occupied.contains(data_dir) {
            format!(
                "The data of {node_id} in {} would be replaced, and kept in its quarantine folder.",
                data_dir.display()
            )
        } else {
            format!("{node_id} would be restored into {}, which has no node's data.", data_dir.display())
        });
    }
    effects.push(format!(
        "The new cluster ({}) would start in maintenance mode, without anything that happened after the backup.",
        previewed.members
    ));
    Ok(effects)
}

impl RestoreCommand {
    pub async fn run(self) -> Result<u8, CliError> {
        let configs = load_configs(&self.config)?;
        let stack = self.config.first().and_then(|config| stack_of(config));
        let has_tokens = configs.iter().any(|config| config.enable_auth);
        let options = RestoreOptions {
            archive: self.backup,
            configs,
            restore_id: self.restore_id,
            quarantine_existing: self.quarantine_existing || self.confirmation.ask,
        };

        if self.dry_run {
            return Ok(forecast(&options).show(self.json));
        }
        if self.confirmation.ask {
            confirm(&self.confirmation, &options, stack.is_some())?;
        }

        let restored = tokio::task::spawn_blocking(move || restore(&options, &printer())).await;
        let restored = restored
            .map_err(|e| CliError::CouldNotTell(e.to_string()))?
            .map_err(|e| CliError::NotSo(e.to_string()))?;

        warn_of_backup_and_members(&restored);
        if has_tokens {
            print::say(
                "warning: revocations made after this backup are lost, so those tokens are valid again. Repeat `holdfast token revoke` for each, or rotate the token secret",
            );
        }
        if !restored.quarantined.is_empty() {
            say_undo_advice(&undo_restore(stack.as_deref()));
        }

        if self.json {
            print::json(&restored);
        } else {
            print_summary(&restored);
            print_next_steps(&restored, stack.as_deref());
        }
        Ok(0)
    }
}

fn load_configs(paths: &[PathBuf]) -> Result<Vec<Config>, CliError> {
    if paths.is_empty() {
        return Ok(vec![config_from_environment()?]);
    }

    // Environment variables describe one node, so they apply only if there is a single config.
    let environment = if paths.len() == 1 { of_this_process() } else { Environment::new() };

    let mut configs = Vec::new();
    for path in paths {
        let loaded = Config::load(Some(path), &environment);
        let (config, _) = loaded.map_err(|e| CliError::Usage(format!("{}: {e}", path.display())))?;
        configs.push(config);
    }
    Ok(configs)
}

/// Reads the config of a node that has no config file, as in a container.
fn config_from_environment() -> Result<Config, CliError> {
    let environment = of_this_process();
    if !names_a_node(&environment) {
        return Err(CliError::Usage(
            "name the configs of this host's nodes with --config FILE, or set the node's variables".into(),
        ));
    }

    let (config, _) = Config::load(None, &environment).map_err(|e| CliError::Usage(e.to_string()))?;
    Ok(config)
}

/// Works out the answer to `--dry-run`.
fn forecast(options: &RestoreOptions) -> Forecast {
    if let Err(why) = check_backup(&options.archive) {
        return Forecast::Refused(why);
    }
    match effects(options) {
        Ok(effects) => Forecast::Proceeds(effects),
        Err(error) => Forecast::Refused(error.to_string()),
    }
}

/// Warns if the backup was incomplete, if run numbers may repeat, or if the other hosts could restore a different list
/// of members without anybody noticing.
fn warn_of_backup_and_members(restored: &RestoreSummary) {
    warn_of_gaps(restored.unconfirmed_copy_of.as_deref(), restored.partial.as_deref());
    if restored.partial.is_some() {
        print::say(
            "the new cluster accepts that loss; `holdfast node import-history` adds the tasks of an earlier backup",
        );
    }
    if !restored.skips_run_numbers {
        print::say(
            "warning: the backup is from before an upgrade was finalized, so new runs may repeat the numbers of lost \
             ones. To prevent that, run `holdfast upgrade finalize` before you end maintenance mode.",
        );
    }
    if restored.has_unchecked_members() {
        print::say(&format!(
            "warning: this restore id does not bind the members. Check that every host restores these: {}",
            restored.members
        ));
    }
}

/// Prints what was restored, and where the previous files are.
fn print_summary(restored: &RestoreSummary) {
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
}

/// Prints how to restore the remaining nodes, and how to start the new cluster.
fn print_next_steps(restored: &RestoreSummary, stack: Option<&Path>) {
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

    if runs_as_holdfast() && restored.skips_run_numbers {
        print::out("New runs will get much higher numbers than before, so that no number is used twice.");
    }
    if runs_as_holdfast() && stack.is_some() {
        print::out(
            "Start the stack with `holdfast up` and your usual options, but not --fresh. It starts in maintenance \
             mode and runs no tests until you run `holdfast maintenance disable`.",
        );
    } else {
        print::out("once every node is restored, start each on its host; no recovery daemon does that");
        print::out(&end_maintenance(&restored.restored_from));
    }
}
