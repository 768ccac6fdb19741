//! `coordinator recover-quorum`: makes a new cluster from one stopped node, after a quorum was lost for good.
//!
//! A *survivor* is a node whose data directory still exists. The command compares the survivors' logs. With `--found`,
//! it *founds* a new cluster, whose only member is the survivor with the most complete log.
//!
//! The old and the new cluster must not both serve. So the command refuses while an old member is running. If it can't
//! tell whether one is, the new cluster starts in maintenance mode.

use super::advice::{ACCEPT_OLD_CLUSTER, end_maintenance};
use super::confirmation::{self, Confirmation};
use cli::dry_run::{Forecast, say_undo_advice};
use cli::{CliError, print};
use coordinator_node::raft::bootstrap::{IDENTITY_PATH, IdentityCard};
use coordinator_node::raft::identity::has_unfinished_change;
use coordinator_node::repair::quorum_recovery::{
    ExaminedSurvivor, RecoverError, Survivor, best, examine, found,
};
use futures_util::future::join_all;
use serde_json::json;
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;

/// How long a member may take to accept a connection, and how long it may take to answer a request.
const ASK_LIMIT: Duration = Duration::from_secs(2);

/// The arguments of `recover-quorum`. Its help is on [`super::Command::RecoverQuorum`].
#[derive(Debug, clap::Args)]
pub struct RecoverQuorumCommand {
    /// A survivor's data directory; can be given several times.
    #[arg(long = "data-dir", value_name = "DIR", required = true)]
    data_dirs: Vec<PathBuf>,
    /// Create the new cluster from the best of the given directories.
    #[arg(long)]
    found: bool,
    /// With --found: refuse if the best of the directories is another node's, as on the wrong host.
    #[arg(long, value_name = "ID", requires = "found", allow_hyphen_values = true)]
    node: Option<String>,
    /// With --found: say what would happen, and change nothing. Exit code 0: it would be done. 1: it would not.
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    confirmation: Confirmation,
    /// Print one JSON document instead of a table.
    #[arg(long)]
    json: bool,
}

impl RecoverQuorumCommand {
    pub async fn run(self) -> Result<u8, CliError> {
        // A directory with an interrupted repair or restore can be read only after its files have been moved.
        let unfinished = Vec::from_iter(self.data_dirs.iter().filter(|dir| has_unfinished_change(dir)));
        if self.dry_run
            && let Some(dir) = unfinished.first()
        {
            let why = format!(
                "a repair or restore in {} has not finished, so its data can't be read without changing it. If the \
                 node is stopped, run this command without --found and --dry-run: that finishes or undoes the change, \
                 as the node's next start would.",
                dir.display()
            );
            return Ok(Forecast::Unknown(why).show(self.json));
        }

        let dirs = self.data_dirs.clone();
        let examining = tokio::task::spawn_blocking(move || {
            dirs.iter().map(|dir| examine(dir)).collect::<Result<Vec<_>, _>>()
        });
        let examined = task_result(examining.await)?;
        for dir in unfinished {
            print::say(&format!(
                "note: an interrupted repair or restore in {} was finished or undone first, as at a start of the node",
                dir.display()
            ));
        }

        let chosen = choose_survivor(&examined)?;
        if !self.found {
            self.show_survivors(&examined, chosen);
            return Ok(0);
        }
        self.found_cluster(examined, chosen).await
    }

    /// Founds the new cluster from `examined[chosen]`, or only describes that with `--dry-run`. Returns the exit code.
    async fn found_cluster(
        &self,
        mut examined: Vec<ExaminedSurvivor>,
        chosen: usize,
    ) -> Result<u8, CliError> {
        let survivor = examined[chosen].survivor.clone();
        let cluster_id = survivor.cluster_id.as_str();
        let holder = format!("{} has the data of", survivor.data_dir.display());
        program::arguments::check_node(self.node.as_deref(), &survivor.node_id, &holder)
            .map_err(CliError::NotSo)?;
        let mut silent = refuse_while_one_runs(&examined, cluster_id).await?;

        if self.dry_run {
            return Ok(Forecast::Proceeds(effects(&survivor, &silent)).show(self.json));
        }
        if self.confirmation.is_needed()? {
            confirmation::ask(&effects(&survivor, &silent))?;

            // Members may have come back while the question was open.
            silent.extend(refuse_while_one_runs(&examined, cluster_id).await?);
            silent.sort();
            silent.dedup();
        }

        let founder = examined.swap_remove(chosen);
        let others_may_run = !silent.is_empty();
        let new_id = task_result(tokio::task::spawn_blocking(move || found(founder, others_may_run)).await)?;

        if others_may_run {
            print::say(&format!(
                "no response from {}: they may still be running. {}",
                silent.join(", "),
                end_maintenance(cluster_id)
            ));
        }
        self.show_new_cluster(&survivor, &new_id);
        Ok(0)
    }

    /// Prints how to go back to the old cluster, and how to start the new one.
    fn show_new_cluster(&self, survivor: &Survivor, new_id: &str) {
        say_undo_advice(&format!(
            "The old log and snapshots are kept in {}. To go back to the old cluster before you move the other nodes' \
             data aside, start a majority of them. Then move this data directory aside, and start this node: it joins them. \
             {ACCEPT_OLD_CLUSTER}",
            survivor.data_dir.join("quarantine").display()
        ));

        if self.json {
            print::json(&json!({ "node_id": survivor.node_id, "cluster_id": new_id, "from": survivor }));
        } else {
            print::out(&format!(
                "{} is the only node of the new cluster {new_id}, with everything up to index {} of term {}.\nStart it; then move the others' data directories aside and start them: they join it.",
                survivor.node_id, survivor.last_index, survivor.last_term
            ));
        }
    }

    /// Prints where each survivor's log ends, and the command that founds a cluster from `examined[chosen]`.
    fn show_survivors(&self, examined: &[ExaminedSurvivor], chosen: usize) {
        if self.json {
            let survivors: Vec<_> = examined.iter().map(|e| &e.survivor).collect();
            print::json(&json!({ "survivors": survivors, "best": examined[chosen].survivor.node_id }));
            return;
        }

        let rows = examined.iter().map(|e| {
            let survivor = &e.survivor;
            [
                survivor.node_id.clone(),
                survivor.last_term.to_string(),
                survivor.last_index.to_string(),
                survivor.commit_index.to_string(),
                if survivor.torn { "torn" } else { "whole" }.to_owned(),
                survivor.tasks.to_string(),
                survivor.data_dir.display().to_string(),
            ]
        });
        print::table(["NODE", "LAST TERM", "LAST INDEX", "COMMIT", "END", "TASKS", "DIRECTORY"], rows);

        let best = &examined[chosen].survivor;
        print::say(&format!("cluster {}, members {}", best.cluster_id, best.members.join(", ")));
        print::say(&format!(
            "nothing was changed. {} has the most complete log of these. If no other survivor has a more complete one, and a quorum is permanently lost, run on this host:\n  {} recover-quorum --data-dir {} --found --node {}",
            best.node_id,
            print::program(),
            program::shell_word(&best.data_dir.to_string_lossy()),
            program::shell_word(&best.node_id)
        ));
    }
}

/// Returns the position of the survivor with the most complete log. Fails unless all are of the same cluster.
fn choose_survivor(examined: &[ExaminedSurvivor]) -> Result<usize, CliError> {
    let Some(chosen) = best(examined) else {
        return Err(CliError::Usage("give --data-dir".into()));
    };

    let cluster_id = &examined[chosen].survivor.cluster_id;
    if let Some(other) = examined.iter().find(|e| e.survivor.cluster_id != *cluster_id) {
        return Err(CliError::Usage(format!(
            "{} belongs to cluster {}, but {} to cluster {cluster_id}: give survivors of one cluster",
            other.survivor.data_dir.display(),
            other.survivor.cluster_id,
            examined[chosen].survivor.data_dir.display()
        )));
    }
    Ok(chosen)
}

/// Describes what `--found` would do. The `silent` members may still be running.
fn effects(survivor: &Survivor, silent: &[String]) -> Vec<String> {
    let mut effects = vec![
        format!(
            "{} would become the only node of a new cluster, with everything up to index {} of term {}.",
            survivor.node_id, survivor.last_index, survivor.last_term
        ),
        "Its old log and snapshots would go into its quarantine folder. What only the lost nodes had would be missing."
            .into(),
    ];
    if !silent.is_empty() {
        effects.push(format!(
            "The new cluster would start in maintenance mode, because {} may still be running.",
            silent.join(", ")
        ));
    }
    effects
}

/// Converts the outcome of a blocking task into the command's result.
fn task_result<T>(outcome: Result<Result<T, RecoverError>, tokio::task::JoinError>) -> Result<T, CliError> {
    let outcome = outcome.map_err(|e| CliError::CouldNotTell(e.to_string()))?;
    outcome.map_err(|e| CliError::NotSo(e.to_string()))
}

/// What was found at the address of a member of the old cluster.
enum MemberState {
    /// A program listens there, and has not said that it is outside the old cluster. So it may be the member.
    Running,
    /// The host does not even refuse a connection. The member may be running, but cut off from this host.
    Silent,
    /// The host refuses the connection, or the node there is not in the old cluster.
    Gone,
}

/// Finds out whether a member of the cluster `cluster_id` is running. `member` has the form `id=host:port`.
async fn probe_member(member: &str, cluster_id: &str) -> MemberState {
    let address = member.split_once('=').map_or(member, |(_, address)| address);
    let connected = tokio::time::timeout(ASK_LIMIT, tokio::net::TcpStream::connect(address)).await;
    match connected {
        Ok(Ok(_)) => {}
        Ok(Err(e)) if e.kind() == std::io::ErrorKind::ConnectionRefused => return MemberState::Gone,
        _ => return MemberState::Silent,
    }

    let Some(card) = identity_at(address).await else { return MemberState::Running };
    let is_in_old_cluster = card.founding.as_ref().is_some_and(|founding| founding.cluster_id == cluster_id);
    if is_in_old_cluster { MemberState::Running } else { MemberState::Gone }
}

/// Asks the node at `address` who it is, over plain HTTP.
async fn identity_at(address: &str) -> Option<IdentityCard> {
    let url = format!("http://{address}{IDENTITY_PATH}");
    let client = client::http::marked().no_proxy().timeout(ASK_LIMIT).build().ok()?;
    let response = client.get(url).send().await.ok()?;
    client::body::json::<IdentityCard>(response).await.ok()
}

/// Fails if a member that any survivor knows of is running. Otherwise, returns the [`MemberState::Silent`] members.
async fn refuse_while_one_runs(
    examined: &[ExaminedSurvivor],
    cluster_id: &str,
) -> Result<Vec<String>, CliError> {
    let members: BTreeSet<&String> = examined.iter().flat_map(|e| &e.survivor.members).collect();
    let states = join_all(members.iter().map(|member| probe_member(member, cluster_id))).await;

    let mut running: Vec<String> = Vec::new();
    let mut silent: Vec<String> = Vec::new();
    for (member, state) in members.into_iter().zip(states) {
        match state {
            MemberState::Running => running.push(member.clone()),
            MemberState::Silent => silent.push(member.clone()),
            MemberState::Gone => {}
        }
    }

    if running.is_empty() {
        return Ok(silent);
    }
    Err(CliError::NotSo(format!(
        "still running: {}. While a member of cluster {cluster_id} is running, a second cluster would split it: stop it first, and compare the end of its log, too. Nothing was done",
        running.join(", ")
    )))
}
