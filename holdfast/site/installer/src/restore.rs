//! `holdfast site restore`: gives every node of a site the same backup, and starts them as a new cluster.
//!
//! Invariants:
//! - No node is stopped before the backup has been verified, and every host has accepted its bundle.
//! - Nothing is deleted: what a node had goes into its quarantine folder.

mod backup;

use super::apply::{ApplyCommand, SiteRun, refused};
use super::ssh::HostError;
use super::survey::survey;
use super::{shell_path, summary};
use api::cluster::SwitchMaintenance;
use backup::{Backup, Source};
use cli_base::{CliError, print};
use client::Repeat;
use serde_json::Value;
use site::bundle::Service;
use site::compare::Findings;
use site::plan::plan;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

#[derive(Debug, clap::Args)]
pub struct RestoreCommand {
    /// The site's folder.
    folder: PathBuf,
    #[command(flatten)]
    source: Source,
    /// Restore although most nodes still have their data. All that happened after the backup is undone.
    #[arg(long)]
    roll_back: bool,
    /// Don't ask for confirmation.
    #[arg(long)]
    yes: bool,
    /// Leave the new cluster in maintenance mode, so that you can cancel tasks that must not run again.
    #[arg(long)]
    keep_maintenance: bool,
    /// Confirm that these hosts, which site.json no longer lists, are to leave. Their data stays.
    #[arg(long, value_delimiter = ',', value_name = "HOST,…")]
    remove: Vec<String>,
    /// Leave these hosts as they are, for example while they are down. No node can be skipped.
    #[arg(long, value_delimiter = ',', value_name = "HOST,…")]
    skip: Vec<String>,
    /// Don't try the names and ports that rebuilt hosts need.
    #[arg(long)]
    no_network_check: bool,
    /// How long each wait may take. Copying and restoring the backup have no limit.
    #[arg(long, value_name = "N", default_value_t = 300)]
    timeout_seconds: u64,
}

/// What is left of the site's cluster.
struct Remains {
    /// The id of the cluster that the site had before the restore, if the folder or a host knows it.
    cluster_id: Option<String>,
    /// The nodes that still have the data of that cluster.
    survivors: Vec<String>,
    /// The hosts that still have a node, although site.json does not list them as nodes.
    leaving: Vec<String>,
    /// Whether that cluster still has a leader.
    has_leader: bool,
}

impl RestoreCommand {
    pub async fn run(self) -> Result<u8, CliError> {
        let mut run = SiteRun::open(ApplyCommand {
            folder: self.folder.clone(),
            remove: self.remove.clone(),
            skip: self.skip.clone(),
            no_network_check: self.no_network_check,
            timeout_seconds: self.timeout_seconds,
            ..ApplyCommand::default()
        })?;
        self.source.check()?;
        let (remains, hosts) = self.survey_site(&mut run).await?;

        let backup = self.source.fetch(&run, &remains).await?;
        backup.verify(&run).await?;
        self.confirm(&run, &remains, &backup)?;

        run.site.state.hosts.extend(hosts.keys().cloned());
        save_with_old_cluster_id(&run, &remains)?;
        run.record_revision(&hosts).await?;

        replace_data(&run, &remains, &backup)
            .await
            .map_err(|error| self.with_retry_advice(&error, &backup))?;
        self.start_new_cluster(&mut run).await
    }

    /// Adds to the error of a half-done restore the command that repeats the restore.
    fn with_retry_advice(&self, error: &CliError, backup: &Backup) -> CliError {
        let roll_back = if self.roll_back { " --roll-back" } else { "" };
        CliError::NotSo(format!(
            "{error}\nThe restore is unfinished, and nodes may be stopped. Fix the cause, and run:\n  \
             holdfast site restore {} --backup {}{roll_back}",
            self.site_arguments(),
            shell_path(&backup.path)
        ))
    }

    /// Starts the site on the restored data, and ends maintenance mode unless the operator wants to keep it. Returns the
    /// command's exit code.
    async fn start_new_cluster(&self, run: &mut SiteRun) -> Result<u8, CliError> {
        print::out(&format!(
            "Every node has the backup. If this command stops before its end, don't restore again, but run:\n  \
             holdfast site apply {} --new-cluster{}",
            self.site_arguments(),
            if self.keep_maintenance { "" } else { " && holdfast maintenance disable" }
        ));
        run.converge().await?;
        print::out(
            "The site runs on the restored data. Revoke again any token of your own that you revoked after the backup.",
        );

        if self.keep_maintenance {
            cli_base::upgrade_notice::remind(&run.client()?).await;
            print::out("No task is assigned until you run: holdfast maintenance disable");
            return Ok(0);
        }
        let limit = run.timeout();
        switch_maintenance(run, "disable", limit).await.map_err(|error| {
            CliError::CouldNotTell(format!(
                "maintenance mode may still be on: {error}\nRun: holdfast maintenance disable"
            ))
        })?;
        summary::show(run).await
    }

    /// Returns the folder and the options that a later command for this site needs too, quoted for a shell.
    fn site_arguments(&self) -> String {
        let mut words = vec![shell_path(&self.folder)];
        for (flag, hosts) in [("--remove", &self.remove), ("--skip", &self.skip)] {
            words.extend(hosts.iter().map(|host| format!("{flag} {}", program::shell_word(host))));
        }
        if self.no_network_check {
            words.push("--no-network-check".into());
        }
        words.join(" ")
    }

    /// Surveys the hosts. Fails unless the site needs a restore, and would come up after it. Returns what is left of the
    /// cluster, and each host's findings.
    ///
    /// This also makes `run` behave as with `--new-cluster` for the rest of the command: its site in memory loses the
    /// cluster's id.
    async fn survey_site(
        &self,
        run: &mut SiteRun,
    ) -> Result<(Remains, BTreeMap<String, Findings>), CliError> {
        if let Some(node) = self.skip.iter().find(|host| run.site.description.nodes.contains(host)) {
            return Err(CliError::Usage(format!(
                "--skip {node}: every node must get the backup. If that host is gone for good, replace it in site.json"
            )));
        }

        let has_leader = run.fetch_members_and_renew_credentials().await?.is_some();

        // The survey must accept the data of any cluster, because each node may hold the old cluster's data, nothing, or
        // what an interrupted restore has written.
        let id_in_folder = run.site.state.cluster_id.take();
        run.options.new_cluster = true;
        let mut hosts = survey(run, has_leader).await?;
        let remains = Remains::from_findings(run, &hosts, id_in_folder, has_leader);

        let nodes = &run.site.description.nodes;
        if let Some(node) = nodes.iter().find(|node| !hosts[*node].is_current) {
            return Err(refused(&[format!(
                "{node}: its holdfast is too old for `holdfast site restore`. Install this version's package on that host"
            )]));
        }
        if !self.roll_back {
            self.check_no_work_is_lost(&remains, nodes.len())?;
        }

        // The restore ends with an apply, so check that this apply will have a valid plan. The old cluster will be gone
        // by then, so the plan is made without its data and its members.
        for found in hosts.values_mut() {
            found.cluster_id = None;
        }
        let no_members = [];
        let is_new_cluster = true;
        plan(&run.site, &hosts, &no_members, &self.remove, is_new_cluster)
            .map_err(|why| refused(&[why.to_string()]))?;

        Ok((remains, hosts))
    }

    /// Fails if the cluster can recover without a restore, or if nodes that are leaving may have newer data.
    fn check_no_work_is_lost(&self, remains: &Remains, node_count: usize) -> Result<(), CliError> {
        let most_nodes_survive = 2 * remains.survivors.len() > node_count;
        if remains.has_leader || most_nodes_survive {
            let evidence = if remains.has_leader {
                "the cluster has a leader"
            } else {
                "most nodes still have their data"
            };
            return Err(refused(&[format!(
                "{evidence}, so a restore would lose work that it still has. `holdfast site apply {}` starts stopped nodes, \
                 and lets empty ones rejoin. If their data is damaged, or to go back to the backup all the same, add --roll-back",
                shell_path(&self.folder)
            )]));
        }

        if !remains.leaving.is_empty() {
            return Err(refused(&[format!(
                "site.json no longer lists the nodes on {}, which may have newer data than the backup. To keep that, \
                 list them again until the new nodes have joined. To give it up, add --roll-back",
                remains.leaving.join(", ")
            )]));
        }
        Ok(())
    }

    /// Says what the restore will do, and asks the operator to confirm it unless `--yes` was given.
    fn confirm(&self, run: &SiteRun, remains: &Remains, backup: &Backup) -> Result<(), CliError> {
        let description = &run.site.description;
        print::out(&backup.describe(remains));
        print::out(&format!(
            "This stops the nodes on {}, and replaces their data with the backup. What they had goes into their \
             quarantine folders. Tasks that were unfinished in the backup run again.",
            description.nodes.join(", ")
        ));

        if !self.source.survivor && !remains.has_leader && !remains.survivors.is_empty() {
            print::out(&format!(
                "warning: the copy on {} is probably newer. To restore that instead, use --survivor.",
                remains.survivors.join(", ")
            ));
        }
        for host in self.remove.iter().filter(|host| self.skip.contains(host)) {
            print::out(&format!("warning: {host} is skipped. If a node still runs there, stop it yourself."));
        }
        if self.yes {
            return Ok(());
        }

        print::say(&format!("Type the site's name, {}, to continue:", description.name));
        let mut answer = String::new();
        let is_read = std::io::stdin().read_line(&mut answer).is_ok();
        if is_read && answer.trim() == description.name {
            return Ok(());
        }
        Err(refused(&["the restore was not confirmed; in a script, add --yes".into()]))
    }
}

impl Remains {
    /// Derives the remains from the hosts' findings. `id_in_folder` is the cluster's id in the site's folder.
    fn from_findings(
        run: &SiteRun,
        hosts: &BTreeMap<String, Findings>,
        id_in_folder: Option<String>,
        has_leader: bool,
    ) -> Remains {
        let nodes = &run.site.description.nodes;
        let cluster_id = old_cluster_id(nodes, hosts, id_in_folder);

        let has_data = |node: &&String| cluster_id.is_some() && hosts[*node].cluster_id == cluster_id;
        let survivors = nodes.iter().filter(has_data).cloned().collect();

        // If site.json does not list a host as a node, the only possible change to its node is to stop it. So such a
        // change shows that the host still has a node.
        let is_leaving =
            |host: &&String| !nodes.contains(host) && hosts[*host].changes.contains_key(&Service::Node);
        let leaving = hosts.keys().filter(is_leaving).cloned().collect();

        Remains { cluster_id, survivors, leaving, has_leader }
    }
}

/// Returns the id of the cluster that the site had before the restore. That is the first of these that exists:
///
/// 1. An id that is both in a node's data and in its host's record of what the site has installed.
/// 2. The id in the site's folder.
/// 3. An id in any host's record.
///
/// The folder is not first, because its id may be out of date. Someone may have restored the site from another copy of
/// the folder, and so have given the nodes a new cluster.
fn old_cluster_id(
    nodes: &[String],
    hosts: &BTreeMap<String, Findings>,
    id_in_folder: Option<String>,
) -> Option<String> {
    let id_in_data_and_record = nodes
        .iter()
        .map(|node| &hosts[node])
        .filter(|found| found.cluster_id == found.recorded_cluster_id)
        .find_map(|found| found.cluster_id.clone());
    let id_in_any_record = hosts.values().find_map(|found| found.recorded_cluster_id.clone());
    id_in_data_and_record.or(id_in_folder).or(id_in_any_record)
}

/// Saves the site in its folder with the old cluster's id, although the site in memory has no id during a restore.
///
/// The restore may be interrupted, and the operator may then run a plain apply. If the folder had no id, that apply
/// would take the site for a new one, and found an empty cluster.
fn save_with_old_cluster_id(run: &SiteRun, remains: &Remains) -> Result<(), CliError> {
    let mut site = run.site.clone();
    site.state.cluster_id.clone_from(&remains.cluster_id);
    Ok(run.folder.save(&site)?)
}

/// Stops every node, and gives it the backup.
async fn replace_data(run: &SiteRun, remains: &Remains, backup: &Backup) -> Result<(), CliError> {
    let nodes = &run.site.description.nodes;
    let failed = |host: &str, error: HostError| CliError::NotSo(format!("{host}: {error}"));

    for host in nodes {
        print::say(&format!("{host}: write the node's config"));
        run.install(host, "--no-start --only node").await?.map_err(|error| failed(host, error))?;
    }

    // In maintenance mode, the stop pages nobody.
    if remains.has_leader
        && let Err(error) = switch_maintenance(run, "enable", Duration::from_secs(10)).await
    {
        print::say(&format!(
            "warning: can't turn maintenance mode on, so the stop may page someone: {error}"
        ));
    }

    let stop = format!("systemctl stop {} {}", Service::Recovery.unit(), Service::Node.unit());
    for host in nodes.iter().chain(&remains.leaving) {
        print::say(&format!("{host}: stop the node and its recovery daemon"));
        run.remote(host).text(&stop, tokio::io::empty()).await.map_err(|error| failed(host, error))?;
    }

    // The nodes derive their new cluster's id from the backup and the restore id, so all must get the same restore id.
    let restore = format!(
        "coordinator restore --backup - --config {} --quarantine-existing --restore-id site-{}",
        Service::Node.config(),
        ulid::Ulid::generate()
    );
    for host in nodes {
        print::say(&format!("{host}: restore the backup"));
        let input = backup.open().await?;
        run.remote(host).text(&restore, input).await.map_err(|error| failed(host, error))?;
    }
    Ok(())
}

/// Turns maintenance mode on or off. `verb` is the last part of the route: `enable` or `disable`.
async fn switch_maintenance(run: &SiteRun, verb: &str, limit: Duration) -> Result<(), CliError> {
    let client = run.client()?.with_deadline(limit);
    let body = SwitchMaintenance { by: Some(cli_base::authorship::author()) };
    client.post::<_, Value>(&format!("/api/maintenance/{verb}"), &body, Repeat::Idempotent).await?;
    Ok(())
}
