//! `holdfast kubernetes restore`: gives the order to restore a backup, and follows it.

use super::order::{Order, Phase};
use super::{pinned_path, transfer};
use crate::Error;
use crate::backups::{self, Manifest, in_utc};
use crate::cluster::{Serving, client_of_controller};
use crate::coordinator::Coordinator;
use crate::objects::{StatefulSet, node_name};
use crate::state::{CONFIG_MAP, RESTORE, State};
use cli_base::print::{self, WaitNotice};
use jiff::{SignedDuration, Timestamp};
use kubernetes::Api;
use serde::Deserialize;
use serde_json::json;
use std::collections::BTreeSet;
use std::io::IsTerminal;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

const PAUSE: Duration = Duration::from_secs(1);
/// For how long after a restore the same command is taken for the retry of an interrupted one.
const REPETITION_WINDOW: SignedDuration = SignedDuration::from_hours(1);

#[derive(Debug, clap::Args)]
pub struct RestoreArguments {
    /// A name that `holdfast kubernetes backups` lists, or the path of a file in this pod.
    #[arg(value_name = "BACKUP")]
    backup: PathBuf,
    /// Don't ask for confirmation.
    #[arg(long)]
    yes: bool,
    /// Verify the backup, say what would happen, and change nothing.
    #[arg(long)]
    dry_run: bool,
    /// Leave the new cluster in maintenance mode, so that you can cancel tasks that must not run again.
    #[arg(long)]
    keep_maintenance: bool,
    /// Restore the backup although it was restored within the last hour.
    #[arg(long)]
    again: bool,
    /// How long to follow the restore. It continues afterwards.
    #[arg(long, value_name = "N", default_value_t = 3600)]
    wait_seconds: u64,
}

/// What `coordinator backup verify --json` prints.
#[derive(Deserialize)]
struct Verification {
    restored: Contents,
}

#[derive(Deserialize)]
struct Contents {
    tasks: usize,
    finished_tasks: usize,
    skips_run_numbers: bool,
}

impl RestoreArguments {
    pub(crate) async fn run(self, api: &Api) -> Result<(), Error> {
        let client = client_of_controller()?;
        let file = self.find_file()?;
        let checksum = transfer::checksum(&file).map_err(|error| bad_backup(&file, error))?;

        let missing = || Error::Missing(format!("the controller's ConfigMap {CONFIG_MAP}"));
        let state = State::read(api).await?.ok_or_else(missing)?;
        let set = StatefulSet::read(api).await?;
        let earlier = state.order(&set)?;
        if let Some(order) = earlier.as_ref().filter(|order| !self.dry_run && order.checksum == checksum) {
            let Phase::Finished { at } = order.phase else {
                return self.resume(api, &state, order, &file).await;
            };
            if !self.again && Timestamp::now().duration_since(at) < REPETITION_WINDOW {
                return Err(Error::RestoredAlready { at: in_utc(at) });
            }
        }

        print::say(&format!("verifying {}", file.display()));
        let contents = verify(&file).await?;
        let manifest = Manifest::read(&file).map_err(|error| bad_backup(&file, error))?;
        let nodes = state.roster()?.ok_or_else(missing)?.to_restore(set.spec.replicas);

        let present_id = Serving::find(&client).await.ok().map(|serving| serving.cluster_id);
        describe(&manifest, &contents, present_id.as_deref(), &nodes);
        if earlier.is_some_and(|order| !order.is_finished()) {
            print::out("warning: another restore is unfinished. This one replaces it.");
        }
        if self.dry_run {
            print::out("This was a dry run: nothing was changed.");
            return Ok(());
        }
        self.confirm()?;

        let order = Order {
            id: ulid::Ulid::generate().to_string(),
            installation: set.metadata.uid,
            file: pin(&file, &checksum)?,
            checksum,
            nodes,
            keeps_maintenance: self.keep_maintenance,
            phase: Phase::Ordered,
            waits_for: None,
        };
        State::write(api, RESTORE, json!(order)).await?;
        print::say("The restore has begun, and continues even if this command is interrupted.");
        self.follow(api, &order).await
    }

    fn find_file(&self) -> Result<PathBuf, Error> {
        // Joining leaves an absolute path as it is.
        let listed = Path::new(backups::FOLDER).join(&self.backup);
        let path = if listed.exists() { &listed } else { &self.backup };
        path.canonicalize().map_err(|error| {
            let advice =
                "`holdfast kubernetes backups` lists the backups, and `kubectl cp` brings others into /tmp";
            bad_backup(&self.backup, format!("{error}. {advice}"))
        })
    }

    fn confirm(&self) -> Result<(), Error> {
        if self.yes {
            return Ok(());
        }
        if !std::io::stdin().is_terminal() {
            return Err(Error::NoTerminal);
        }

        print::say("Type yes to go ahead:");
        let mut answer = String::new();
        let is_read = std::io::stdin().read_line(&mut answer).is_ok();
        if is_read && answer.trim().eq_ignore_ascii_case("yes") { Ok(()) } else { Err(Error::Declined) }
    }

    /// Follows the restore that an interrupted command has ordered.
    async fn resume(&self, api: &Api, state: &State, order: &Order, file: &Path) -> Result<(), Error> {
        print::say("An earlier command has ordered this restore, so it is not ordered again.");

        // Without a volume for backups, the file was lost if the controller's pod has been replaced.
        if !order.file.is_file() {
            let moved = Order { file: pin(file, &order.checksum)?, ..order.clone() };
            state.replace(api, RESTORE, json!(moved)).await?;
        }
        self.follow(api, order).await
    }

    /// Prints what the restore waits for, until it has finished.
    async fn follow(&self, api: &Api, order: &Order) -> Result<(), Error> {
        let began = Instant::now();
        let mut notice = WaitNotice::default();
        loop {
            let waits_for = match read_again(api, order).await {
                Ok(current) if current.is_finished() => break,
                Ok(current) => current.waits_for.unwrap_or_else(|| "waiting for the controller".into()),
                Err(Error::Kubernetes(error)) => error.to_string(),
                Err(error) => return Err(error),
            };
            if began.elapsed().as_secs() >= self.wait_seconds {
                let restored = restored_nodes(api, order).await.ok();
                let advice = advice_on_cancelling(restored.as_deref(), &api.namespace()?);
                return Err(Error::Unfinished(format!(
                    "{waits_for}. The restore continues, and the same command follows it again. {advice}"
                )));
            }
            notice.print_if_changed(print::visible(&waits_for));
            tokio::time::sleep(PAUSE).await;
        }

        print::out("The cluster runs on the backup. Each node's old data is in its quarantine folder.");
        if order.keeps_maintenance {
            print::out("No task is assigned until you run: holdfast maintenance disable");
        }
        Ok(())
    }
}

async fn read_again(api: &Api, order: &Order) -> Result<Order, Error> {
    let state = State::read(api).await?.ok_or(Error::Cancelled)?;
    let current = state.order(&StatefulSet::read(api).await?)?;
    current.filter(|current| current.id == order.id).ok_or(Error::Cancelled)
}

/// The names of the nodes that have reported that they have the backup.
async fn restored_nodes(api: &Api, order: &Order) -> Result<Vec<String>, Error> {
    let state = State::read(api).await?.ok_or(Error::Cancelled)?;
    let mut restored = Vec::new();
    for ordinal in &order.nodes {
        if state.report(order, *ordinal)?.is_some_and(|report| report.failure.is_none()) {
            restored.push(node_name(*ordinal));
        }
    }
    Ok(restored)
}

/// Whether and how the restore can still be cancelled. `restored` is `None` if the nodes' reports can't be read.
fn advice_on_cancelling(restored: Option<&[String]>, namespace: &str) -> String {
    match restored {
        Some([]) => format!(
            "No node has the backup yet. While that is so, you can cancel the restore with `kubectl -n {namespace} delete configmap {CONFIG_MAP}`. When the nodes are back, run: holdfast maintenance disable"
        ),
        Some(nodes) => {
            format!("It can't be cancelled, because the backup is already on {}", nodes.join(", "))
        }
        None => "Don't cancel it, because some nodes may have the backup already".to_owned(),
    }
}

fn bad_backup(path: &Path, why: impl ToString) -> Error {
    Error::BadBackup { path: path.to_owned(), why: why.to_string() }
}

/// Has a throw-away node restore the backup and check its data.
async fn verify(file: &Path) -> Result<Contents, Error> {
    let mut verify = Coordinator::new("backup verify");
    verify.command.arg("--json").arg(file);
    let output = verify.run().await.map_err(|error| bad_backup(file, error))?;

    let verification: Verification =
        serde_json::from_str(&output).map_err(|error| bad_backup(file, error))?;
    Ok(verification.restored)
}

/// Says what the backup holds, and what the restore loses. `present_id` is the cluster that serves now, if one does.
fn describe(manifest: &Manifest, contents: &Contents, present_id: Option<&str>, nodes: &BTreeSet<u32>) {
    let say = |text: &str| print::out(&print::visible(text));
    let taken = in_utc(manifest.created_at);
    let names = Vec::from_iter(nodes.iter().copied().map(node_name)).join(", ");

    say(&format!(
        "The backup is verified. It was taken of cluster {} at {taken}, and has {} and a history of {}.",
        manifest.cluster_id,
        print::counted(contents.tasks, "recent task"),
        print::counted(contents.finished_tasks, "finished task")
    ));
    say(&format!(
        "This stops {names}, and moves their data into quarantine. Every task, result, setting and token revocation since {taken} is lost, and tasks that were unfinished then run again."
    ));

    if let Some(present_id) = present_id.filter(|id| *id != manifest.cluster_id) {
        say(&format!(
            "warning: the running cluster is another one, {present_id}. All of its data is replaced."
        ));
    }
    if let Some(lacks) = &manifest.partial {
        say(&format!("warning: this backup is partial: {lacks}"));
    }
    if let Some(node) = &manifest.unconfirmed_copy_of {
        say(&format!(
            "warning: this backup is the copy of {node} alone, and may lack its cluster's last writes."
        ));
    }
    if !contents.skips_run_numbers {
        say(
            "warning: the backup is from before an upgrade was finalized, so new runs may repeat the numbers of lost ones. To prevent that, add --keep-maintenance, and run `holdfast upgrade finalize` before you end maintenance.",
        );
    }
}

/// Keeps the file on the volume of the backups, if there is one. Returns the path from which the controller serves it.
fn pin(file: &Path, checksum: &str) -> Result<PathBuf, Error> {
    let pinned = pinned_path();
    if !Path::new(backups::FOLDER).is_dir() || file == pinned {
        return Ok(file.to_owned());
    }

    // An earlier file may be a link to a backup, which a copy would overwrite.
    match std::fs::remove_file(&pinned) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
            return Err(Error::io("delete", &pinned)(error));
        }
        _ => {}
    }
    let stored = std::fs::hard_link(file, &pinned)
        .or_else(|_| std::fs::copy(file, &pinned).map(drop))
        .and_then(|()| std::fs::File::open(&pinned)?.sync_all())
        .and_then(|()| transfer::checksum(&pinned));

    match stored {
        Ok(found) if found == checksum => Ok(pinned),
        Ok(_) => Err(bad_backup(file, "it has changed since it was verified")),
        Err(error) => {
            let _ = std::fs::remove_file(&pinned);
            Err(Error::io("write", &pinned)(error))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cancelling_is_offered_only_while_no_node_has_the_backup() {
        let offer = advice_on_cancelling(Some(&[]), "prod");
        assert!(offer.contains("delete configmap") && offer.contains("holdfast maintenance disable"));

        assert!(!advice_on_cancelling(Some(&[node_name(1)]), "prod").contains("kubectl"));
        assert!(!advice_on_cancelling(None, "prod").contains("kubectl"));
    }
}
