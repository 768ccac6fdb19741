//! `holdfast site apply`: asks every host what would change, and then takes the plan's steps in turn.
//!
//! [`SiteRun`] does this work. The commands `bundle`, `rotate`, `restore` and `user` use it too.
//!
//! The dry run on every host is the *survey*, and a host's answer to it is its [`Findings`]. Each host keeps a *record*
//! of what it has installed. A token is *retired* when the site has no more use for it, and it then has to be revoked.
//! The parent module explains *folder*, *bundle* and *revision*.
//!
//! Invariant: nothing is saved or changed until every host has accepted its bundle.

use super::ssh::{HostError, Remote};
use super::survey::survey;
use super::{check, install, rotate, shell_path, summary, wait_until};
use api::cluster::{Member, MemberChanged, Members, Role, Status};
use api::protection::Answer;
use cli_base::leader::fetch_from_leader;
use cli_base::restart::has_caught_up;
use cli_base::{CliError, print};
use client::{Client, ClientError, Repeat, http::Access};
use futures_util::StreamExt;
use serde_json::{Value, json};
use site::bundle::{Action, NODE_PORT, Service};
use site::compare::Findings;
use site::folder::{Folder, Site};
use site::plan::{Step, plan};
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::time::Duration;
use triage::protection::Protection;

const REVOCATIONS: &str = "/api/auth/revocations";
/// The deadline of an ordinary request to the nodes.
const ANSWER_LIMIT: Duration = Duration::from_secs(5);
/// The deadline of a request that needs a leader. It is longer, because an election may follow a node's restart.
const LEADER_LIMIT: Duration = Duration::from_secs(30);
/// The flag `--only` without a service after it. It makes a host update its record, and change no service.
const RECORD_ONLY: &str = "--only";
/// How many ssh connections are open at once. The sshd of a jump host begins to refuse connections at ten.
pub const HOSTS_AT_ONCE: usize = 8;

#[derive(Debug, Default, clap::Args)]
pub struct ApplyCommand {
    /// The site's folder.
    pub folder: PathBuf,
    /// Show the plan, and change nothing.
    #[arg(long)]
    pub dry_run: bool,
    /// Also replace files that someone else wrote or edited. A copy of each is kept beside it.
    #[arg(long)]
    pub overwrite: bool,
    /// Confirm that these hosts or nodes, which site.json no longer lists, are to leave. Their data stays.
    #[arg(long, value_delimiter = ',', value_name = "HOST,…")]
    pub remove: Vec<String>,
    /// Leave these hosts as they are, for example while they are down.
    #[arg(long, value_delimiter = ',', value_name = "HOST,…")]
    pub skip: Vec<String>,
    /// Accept that the nodes hold a restored cluster, or have all lost their data.
    #[arg(long)]
    pub new_cluster: bool,
    /// Apply this folder although a newer copy was applied, if no key has been rotated since.
    #[arg(long)]
    pub accept_stale: bool,
    /// Don't try the names and ports that new hosts need.
    #[arg(long)]
    pub no_network_check: bool,
    /// How long each wait may take. A worker's tasks and a backup have their own limits.
    #[arg(long, value_name = "N", default_value_t = 300)]
    pub timeout_seconds: u64,
}

impl ApplyCommand {
    pub async fn run(self) -> Result<u8, CliError> {
        let mut run = SiteRun::open(self)?;
        let has_steps = run.converge().await?;

        if !has_steps {
            print::out("Nothing to change.");
        }
        if let Some((kind, _)) = run.site.state.rotation {
            print::out(&rotate::unfinished_notice(&run.options.folder, kind));
        }
        if !run.options.dry_run {
            return summary::show(&run).await;
        }

        // Standard output has only the plan, which scripts compare.
        check::receiver_warnings(&run.options.folder, &run.site)
            .iter()
            .for_each(|warning| print::say(warning));
        Ok(0)
    }
}

/// The state of one command that works on a site: its options, the locked folder, and the site in memory.
pub struct SiteRun {
    pub options: ApplyCommand,
    /// The site's folder, which stays locked while the command runs.
    pub folder: Folder,
    /// The folder's content. A change reaches the disk only through [`Folder::save`].
    pub site: Site,
    /// The hosts that still have the package of release 0.2.0. The survey fills this set.
    pub outdated_hosts: BTreeSet<String>,
}

impl SiteRun {
    /// Opens and locks the site's folder, and checks the options and the configs.
    pub fn open(options: ApplyCommand) -> Result<SiteRun, CliError> {
        let (folder, mut site) = Folder::open(&options.folder, tokens::now_s())?;
        let is_known =
            |host: &String| site.description.hosts().contains(&host) || site.state.hosts.contains(host);
        if let Some(host) = options.skip.iter().find(|host| !is_known(host)) {
            return Err(CliError::Usage(format!("--skip: {host:?} is not a host of this site")));
        }

        // A config that can't be checked on this machine is no error: the hosts check it before they change anything.
        check::check(&folder, &site)?;

        // The bundles carry this id, and a host refuses a bundle if its node has the data of another cluster.
        if options.new_cluster {
            site.state.cluster_id = None;
        }
        Ok(SiteRun { options, folder, site, outdated_hosts: BTreeSet::new() })
    }

    /// Returns the means to run commands on `host` through ssh.
    pub fn remote<'a>(&'a self, host: &'a str) -> Remote<'a> {
        Remote { user: self.site.description.ssh_user.as_deref(), host }
    }

    /// How long each wait may take.
    pub fn timeout(&self) -> Duration {
        Duration::from_secs(self.options.timeout_seconds)
    }

    /// Creates a client for the nodes from the site's current keys.
    pub fn client(&self) -> Result<Client, CliError> {
        let token = self.site.state.keys.temporary_token(tokens::now_s())?;
        let ca_path = self.folder.save_authorities(&self.site)?;
        let access = Access::load(None, Some(token), Some(&ca_path)).map_err(ClientError::from)?;
        let client = Client::with_access(self.site.urls(NODE_PORT), access)?;
        Ok(client.with_deadline(ANSWER_LIMIT))
    }

    /// Returns the cluster's members, or `None` if no leader answers.
    ///
    /// If a leader answers, this also renews the site's credentials in memory, and so replaces the tokens that the
    /// cluster has revoked.
    pub async fn fetch_members_and_renew_credentials(&mut self) -> Result<Option<Vec<Member>>, CliError> {
        let client = self.client()?;
        if self.options.accept_stale {
            self.check_keys_are_in_force(&client).await?;
        }

        let members = members_after_election(async || fetch_from_leader(&client).await).await;
        if members.is_empty() {
            return Ok(None);
        }

        let revoked = revoked_tokens(&client).await?;
        self.site.refresh(&revoked, tokens::now_s())?;
        Ok(Some(members))
    }

    /// Fails unless a node confirms that it uses the folder's keys.
    ///
    /// A stale copy of the folder may have keys that were rotated since. A node that got those keys could not talk to
    /// the other nodes.
    async fn check_keys_are_in_force(&self, client: &Client) -> Result<(), CliError> {
        let answer = client.get("/api/auth/keys").await;
        let has_current_keys = answer.is_ok_and(|keys| self.site.state.keys.are_in_force(None, &keys));
        if !has_current_keys {
            return Err(refused(&["--accept-stale: no node confirms that this folder has the keys in force, and others would split the cluster".into()]));
        }
        Ok(())
    }

    /// Brings every host to the site's current revision, or only prints the plan in a dry run. Returns true if the plan
    /// has any step.
    pub async fn converge(&mut self) -> Result<bool, CliError> {
        let members = self.fetch_members_and_renew_credentials().await?;
        let has_leader = members.is_some();
        let members = members.unwrap_or_default();
        let hosts = survey(self, has_leader).await?;

        let steps = plan(&self.site, &hosts, &members, &self.options.remove, self.options.new_cluster)
            .map_err(|why| refused(&[why.to_string()]))?;
        let lines = Vec::from_iter(steps.iter().map(|(host, step)| describe_step(host, step, &hosts)));
        self.print_plan(&lines);
        if self.options.dry_run {
            return Ok(!steps.is_empty());
        }

        // Note which hosts may get the site's files, and which cluster's data the nodes have. The plan has checked that
        // no two nodes have the data of different clusters.
        self.site.state.hosts.extend(hosts.keys().cloned());
        self.site.state.cluster_id = hosts.values().find_map(|found| found.cluster_id.clone());

        // The folder gets the keys before any host does, so that an interrupted apply can be run again.
        self.folder.save(&self.site)?;
        self.record_revision(&hosts).await?;

        for (index, (host, step)) in steps.iter().enumerate() {
            let line = &lines[index];
            print::say(&format!("[{}/{}] {line}", index + 1, steps.len()));
            self.take_step(host, step).await.map_err(|error| step_failed(host, &error))?;
        }

        let client = self.client()?;
        self.revoke_retired_tokens(&client).await?;
        warn_of_keys_on_removed_nodes(&steps, &hosts);
        self.take_missing_backup(&client, &steps, &hosts).await?;

        // The folder forgets the hosts that have left only after every step has succeeded.
        self.site.state.hosts = self.site.description.hosts().into_iter().cloned().collect();
        self.folder.save(&self.site)?;
        Ok(!steps.is_empty())
    }

    /// Prints the plan, of which `lines` has one line for each step.
    fn print_plan(&self, lines: &[String]) {
        if !lines.is_empty() {
            print::out(&format!("Plan for {}:\n  {}", self.site.description.name, lines.join("\n  ")));
        }
        if self.folder.has_outdated_monitor_authority(&self.site) {
            print::out(&format!(
                "The monitor gets another authority. Afterwards, hand out {} again, to colleagues and browsers.",
                shell_path(&self.options.folder.join("client/monitor-ca.pem"))
            ));
        }
    }

    /// Makes every host record the site's revision, and every renamed host its corrected name.
    pub async fn record_revision(&self, hosts: &BTreeMap<String, Findings>) -> Result<(), CliError> {
        for (host, found) in hosts {
            if let Some(earlier) = &found.earlier_name {
                let flags = format!("--renamed-from {} {RECORD_ONLY}", program::shell_word(earlier));
                self.install_on_hosts(std::iter::once(host), &flags).await?;
            }
        }

        // Two operators may apply different copies of the folder at the same time. Both then begin with the same host,
        // which accepts only one of the two revisions. So that host is asked alone, before all others.
        let mut lacking_revision =
            hosts.iter().filter(|(_, found)| !found.has_revision).map(|(host, _)| host);
        let Some(first) = lacking_revision.next() else { return Ok(()) };
        self.install_on_hosts(std::iter::once(first), RECORD_ONLY).await?;
        self.install_on_hosts(lacking_revision, RECORD_ONLY).await?;
        Ok(())
    }

    /// Revokes each token that the site has retired and that the cluster still accepts. A failed revocation is only a
    /// warning.
    async fn revoke_retired_tokens(&self, client: &Client) -> Result<(), CliError> {
        let mut revoker = client.with_deadline(LEADER_LIMIT);
        let revoked = revoked_tokens(client).await?;

        for id in self.site.state.retired.difference(&revoked) {
            let body = json!({"id": id});
            if let Err(error) = revoker.post::<_, Value>(REVOCATIONS, &body, Repeat::Idempotent).await {
                print::say(&format!("warning: a retired token stays valid until the next apply: {error}"));
                // The cluster may have no quorum. Each remaining token would then use up the long deadline too, so
                // those tokens get the client's short one.
                revoker = client.clone();
            }
        }
        Ok(())
    }

    /// Takes a backup if no node knows of one, unless one of `steps` has just tried that. A failed backup is only a
    /// warning.
    async fn take_missing_backup(
        &self,
        client: &Client,
        steps: &[(String, Step)],
        hosts: &BTreeMap<String, Findings>,
    ) -> Result<(), CliError> {
        // A host takes a backup whenever it starts or restarts the backup service.
        let has_tried_backup = steps
            .iter()
            .any(|(_, step)| matches!(step, Step::Install(Service::Backup, Action::Start | Action::Restart)));

        // Backups are taken on the monitor's host.
        let host = &self.site.description.monitor;
        let is_host_skipped = !hosts.contains_key(host);
        if has_tried_backup || is_host_skipped {
            return Ok(());
        }

        if self.needs_backup(client).await? {
            print::say(&format!("{host}: take a backup, because no node knows of one"));
            if let Err(error) = self.install(host, "--back-up --only backup").await? {
                print::say(&format!("warning: {host}: {error}"));
            }
        }
        Ok(())
    }

    /// Returns true if every node reports, and none knows of a backup. That is the case after a restore, for example.
    async fn needs_backup(&self, client: &Client) -> Result<bool, CliError> {
        let cluster_id = self.site.state.cluster_id.as_ref();
        let round =
            cli_base::verdict::observe_with(client, client.addresses().to_vec(), cluster_id, Duration::ZERO)
                .await?;

        // A new cluster that was not restored is empty, and the operator may be about to restore the newest backup. If
        // the empty cluster were backed up, its backup would be that newest one.
        let is_restored = round.view.reporting().any(|(_, report)| report.status.restored_from.is_some());
        if self.options.new_cluster && !is_restored {
            return Ok(false);
        }

        let all_nodes_report = round.view.reporting().count() == self.site.description.nodes.len();
        let questions = Protection::new(&round.view, &round.incidents).questions;
        // The question `restore` asks whether the cluster could be restored from a backup. `Yes` means that the backups
        // work, and `No` that they are set up but broken. Any other answer means that nothing is known of a backup.
        let is_backup_unknown = questions
            .iter()
            .any(|question| question.id == "restore" && !matches!(question.answer, Answer::Yes | Answer::No));
        Ok(all_nodes_report && is_backup_unknown)
    }

    /// Sends a host its bundle, and runs `holdfast site install` there with `flags`. Returns what the host found before
    /// it made any change.
    ///
    /// The outer error means that the bundle can't be rendered. The inner error comes from ssh or from the host.
    pub async fn install(&self, host: &str, flags: &str) -> Result<Result<Findings, HostError>, CliError> {
        let overwrite = if self.options.overwrite { "--overwrite" } else { "" };
        let stale = if self.options.accept_stale { "--accept-stale" } else { "" };
        let flags = format!("--timeout-seconds {} {overwrite} {stale} {flags}", self.options.timeout_seconds);
        let command = format!("holdfast site install - --json {flags}");

        let bundle = site::json_text(&self.site.bundle(host)?);
        Ok(self.remote(host).json(&command, bundle.as_bytes()).await)
    }

    /// Calls [`SiteRun::install`] for several hosts at once. The error lists every host that has failed.
    ///
    /// `flags` must not let a host change any service, because services have to change one at a time, in the plan's
    /// order.
    pub async fn install_on_hosts(
        &self,
        hosts: impl Iterator<Item = &String>,
        flags: &str,
    ) -> Result<BTreeMap<String, Findings>, CliError> {
        let requests = hosts.map(|host| async move { (host, self.install(host, flags).await) });
        let answers: Vec<_> = futures_util::stream::iter(requests).buffered(HOSTS_AT_ONCE).collect().await;

        let mut found = BTreeMap::new();
        let mut faults = Vec::new();
        for (host, answer) in answers {
            let is_listed = self.site.description.hosts().contains(&host);
            match answer? {
                Ok(findings) => {
                    found.insert(host.clone(), findings);
                }
                // A host that is leaving the site may be gone already.
                Err(error) if !is_listed && error.is_absence() => {
                    print::say(&format!("warning: {host}: {error}\n    If it comes back, apply with `--remove {host}` again, which stops its services."));
                }
                Err(error @ HostError::Unreachable(_)) => faults.push(format!(
                    "{host}: {error}\n    Check the name, and that `ssh {host}` asks no question. If the host is down, repeat this command with `--skip {host}`. A rotation needs every host, and a restore every node: bring it back for those, or replace it in site.json."
                )),
                Err(error) => faults.push(format!("{host}: {error}")),
            }
        }

        if faults.is_empty() { Ok(found) } else { Err(refused(&faults)) }
    }

    /// Takes one step of the plan for `host`, and waits until the step has ended.
    async fn take_step(&mut self, host: &str, step: &Step) -> Result<(), CliError> {
        let client = self.client()?;
        match step {
            Step::Install(service, _) => match self.install(host, &format!("--only {service}")).await? {
                Ok(_) => Ok(()),
                // A failed backup must not stop a rotation, which would keep a leaked key in force. The summary
                // reports the missing backup.
                Err(error @ HostError::Failed(_)) if *service == Service::Backup => {
                    print::say(&format!("warning: {host}: {error}"));
                    Ok(())
                }
                Err(error) => Err(CliError::NotSo(error.to_string())),
            },
            Step::WriteCredentials => match self.install(host, "--credentials --only node").await? {
                Ok(_) => Ok(()),
                Err(error) => Err(CliError::NotSo(error.to_string())),
            },
            Step::AwaitVote => {
                let status = await_vote(&client, host, self.timeout()).await?;
                // A new cluster has no id until it has formed, so this is the first chance to save the id.
                if self.site.state.cluster_id.is_none() {
                    self.site.state.cluster_id = status.cluster_id;
                }
                Ok(self.folder.save(&self.site)?)
            }
            Step::RemoveMember => remove_member(&client, host, self.timeout()).await,
        }
    }
}

/// Returns the line that shows a step in the plan.
fn describe_step(host: &str, step: &Step, hosts: &BTreeMap<String, Findings>) -> String {
    match step {
        Step::Install(service, _) => {
            format!("{host}: {}", install::describe(*service, &hosts[host].changes[service]))
        }
        Step::WriteCredentials => format!("{host}: update the node's credentials"),
        Step::AwaitVote => format!("{host}: wait until the node votes"),
        Step::RemoveMember => format!("{}: remove the node from the cluster", print::name(host)),
    }
}

/// Warns of each node that `steps` has removed from the cluster, but whose host did not take part in the survey. Such a
/// host was skipped or is gone, so nothing has deleted the keys on it.
fn warn_of_keys_on_removed_nodes(steps: &[(String, Step)], hosts: &BTreeMap<String, Findings>) {
    for (host, step) in steps {
        if *step == Step::RemoveMember && !hosts.contains_key(host) {
            print::out(&format!(
                "{} still has a node's keys. If others could get at its disk, rotate them all.",
                print::name(host)
            ));
        }
    }
}

/// Adds the host and advice to the error of a step. A timeout keeps its own exit code.
fn step_failed(host: &str, error: &CliError) -> CliError {
    let text = format!(
        "{host}: {error}\nThe later steps were not taken. Fix the cause, and run the same command again."
    );
    match error {
        CliError::CouldNotTell(_) => CliError::CouldNotTell(text),
        _ => CliError::NotSo(text),
    }
}

/// Returns the error of a command that stops, for these reasons, before it has changed any service.
pub fn refused(faults: &[String]) -> CliError {
    CliError::NotSo(format!("no service was changed:\n  {}", faults.join("\n  ")))
}

/// Returns the ids of the revoked tokens. Nodes of an earlier release lack the route, and so have revoked none.
async fn revoked_tokens(client: &Client) -> Result<BTreeSet<String>, ClientError> {
    match client.with_deadline(LEADER_LIMIT).get::<api::access::RevocationList>(REVOCATIONS).await {
        Ok(list) => Ok(list.revocations.into_iter().map(|revocation| revocation.id).collect()),
        Err(error) if error.code() == Some(api::ErrorCode::UnknownEndpoint) => Ok(BTreeSet::new()),
        Err(error) => Err(error),
    }
}

/// Returns the members. Fails if they have no leader.
async fn members_with_leader(client: &Client) -> Result<Vec<Member>, String> {
    let members = fetch_from_leader(client).await.map_err(|e| e.to_string())?.members;
    if members.iter().any(|member| member.leader) { Ok(members) } else { Err("there is no leader".into()) }
}

/// Returns the members, or an empty list if they have no leader. Waits for a leader only while enough voters respond to
/// elect one.
async fn members_after_election(mut ask: impl AsyncFnMut() -> Result<Members, CliError>) -> Vec<Member> {
    let elected = wait_until("the cluster has a leader", LEADER_LIMIT, async || {
        let members = ask().await.map(|list| list.members).unwrap_or_default();
        if members.iter().any(|member| member.leader) {
            return Ok(members);
        }

        // If most voters respond, they are about to elect a leader, and the error makes `wait_until` ask again.
        let voters = members.iter().filter(|member| member.voter).count();
        let reachable_voters = members.iter().filter(|member| member.voter && member.reachable).count();
        if 2 * reachable_voters > voters {
            return Err("most voters respond, but none leads".into());
        }

        // Too few voters respond to elect a leader, so end the wait.
        Ok(Vec::new())
    });
    elected.await.unwrap_or_default()
}

/// Removes the node on `host` from the cluster, if it is still a member.
async fn remove_member(client: &Client, host: &str, limit: Duration) -> Result<(), CliError> {
    let path = format!("/api/cluster/members?node={}", program::percent_encode(host));

    // The leader refuses until the other nodes are a healthy majority, and one of them has the complete history.
    wait_until("the cluster can do without it", limit, async || {
        let members = members_with_leader(client).await?;
        if members.iter().any(|member| member.node_id == host) {
            let call = client.call::<(), MemberChanged>(reqwest::Method::DELETE, &path, None, Repeat::Never);
            call.await.map_err(|e| e.to_string())?;
        }
        Ok(())
    })
    .await
}

/// Waits until the node on `host` votes and has caught up, and returns its status.
async fn await_vote(client: &Client, host: &str, limit: Duration) -> Result<Status, CliError> {
    let address = format!("{host}:{NODE_PORT}");
    let status = wait_until("the node votes", limit, async || settled_status(client, &address).await).await?;

    match status.role {
        Role::Removed => Err(CliError::NotSo(format!(
            "it has the data of a removed member. Run `holdfast node rejoin https://{address}` on that host, as root"
        ))),
        Role::Failed => Err(CliError::NotSo(format!(
            "the node has failed: {}",
            print::visible(&status.role_detail.unwrap_or_default())
        ))),
        _ => Ok(status),
    }
}

/// Returns the status of the node at `address` if there is nothing more to wait for: the node votes and has caught up,
/// or it has failed or been removed. Otherwise the error says what is missing.
async fn settled_status(client: &Client, address: &str) -> Result<Status, String> {
    let answer = client.at(address).get::<Status>("/api/status").await;
    let status = answer.map_err(|error| format!("this machine must reach its port {NODE_PORT}: {error}"))?;

    match status.role {
        Role::Leader | Role::Follower => {
            has_caught_up(client, &status).await?;
            Ok(status)
        }
        Role::Removed | Role::Failed => Ok(status),
        Role::Joining if members_with_leader(client).await.is_err() => Err("there is no leader to admit it. Bring the other nodes back; if most have lost their data, use `holdfast site restore`".into()),
        role => Err(format!("its role is {role}. {}", status.role_detail.unwrap_or_default())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::{BufRead, BufReader, Write};

    #[tokio::test]
    async fn an_election_is_waited_for_and_an_outage_is_not() {
        for (reachable, expected) in [(2, 3), (1, 0)] {
            let mut has_leader = [false, true].into_iter();
            let members = members_after_election(async || {
                let has_leader = has_leader.next().unwrap();
                let member = |n| json!({"node_id": format!("n{n}"), "voter": true, "leader": has_leader && n == 1, "reachable": n <= reachable});
                let members = [1, 2, 3].map(member);
                Ok(serde_json::from_value(json!({"members": members})).unwrap())
            });
            assert_eq!(members.await.len(), expected, "{reachable} of 3 voters respond");
        }
    }

    #[tokio::test]
    async fn the_revoked_tokens_may_take_longer_than_other_answers() {
        let node = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let client = Client::new([node.local_addr().unwrap().to_string()]).unwrap();
        std::thread::spawn(move || {
            for mut stream in node.incoming().flatten() {
                BufReader::new(&stream).lines().map_while(Result::ok).find(String::is_empty);
                std::thread::sleep(Duration::from_millis(200));
                let _ = write!(stream, "HTTP/1.0 200 OK\r\n\r\n{}", json!({"revocations": []}));
            }
        });
        assert_eq!(
            revoked_tokens(&client.with_deadline(Duration::from_millis(10))).await.unwrap(),
            BTreeSet::new()
        );
    }
}
