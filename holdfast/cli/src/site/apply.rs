//! `holdfast site apply`: asks every host what would change, and then takes the plan's steps in turn.
//!
//! Invariant: nothing is saved or changed until every host has accepted its bundle.

use super::ssh::{HostError, Remote};
use super::survey::survey;
use super::{check, install, rotate, summary, wait, word};
use crate::members::of_leader;
use crate::rolling_restart::has_caught_up;
use crate::{CliError, print};
use api::cluster::{Member, MemberChanged, Members, Role, Status};
use api::protection::Answer;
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
const ANSWER_LIMIT: Duration = Duration::from_secs(5);
/// For a request that needs a leader. An election may follow a node's restart.
const LEADER_LIMIT: Duration = Duration::from_secs(30);
/// A jump host's sshd begins to refuse connections at ten.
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
        let mut run = Run::open(self)?;
        let has_changed = run.converge().await?;
        if !has_changed {
            print::out("Nothing to change.");
        }
        if let Some((kind, _)) = run.site.state.rotation {
            print::out(&rotate::unfinished(&run.options.folder, kind));
        }
        if run.options.dry_run { Ok(0) } else { summary::show(&run).await }
    }
}

/// One command's work on a site.
pub struct Run {
    pub options: ApplyCommand,
    pub folder: Folder,
    pub site: Site,
    /// The hosts that have answered with the package of 0.2.0.
    pub outdated_hosts: BTreeSet<String>,
}

impl Run {
    pub fn open(options: ApplyCommand) -> Result<Run, CliError> {
        let (folder, mut site) = Folder::open(&options.folder, tokens::now_s())?;
        let is_known =
            |host: &String| site.description.hosts().contains(&host) || site.state.hosts.contains(host);
        if let Some(host) = options.skip.iter().find(|host| !is_known(host)) {
            return Err(CliError::Usage(format!("--skip: {host:?} is not a host of this site")));
        }

        // What can't be checked on this machine is checked by the hosts, before they change anything.
        check::check(&folder, &site)?;

        if options.new_cluster {
            site.state.cluster_id = None;
        }
        Ok(Run { options, folder, site, outdated_hosts: BTreeSet::new() })
    }

    pub fn remote<'a>(&'a self, host: &'a str) -> Remote<'a> {
        Remote { user: self.site.description.ssh_user.as_deref(), host }
    }

    pub fn limit(&self) -> Duration {
        Duration::from_secs(self.options.timeout_seconds)
    }

    /// A client with the keys as they are now.
    pub fn client(&self) -> Result<Client, CliError> {
        let token = self.site.state.keys.temporary_token(tokens::now_s())?;
        let access = Access::load(None, Some(token), Some(&self.folder.save_authorities(&self.site)?));
        let client = Client::with_access(self.site.urls(NODE_PORT), access.map_err(ClientError::from)?)?;
        Ok(client.with_deadline(ANSWER_LIMIT))
    }

    /// Returns the members, or none if no leader answers. Replaces the site's tokens that the cluster has revoked.
    pub async fn ask_cluster(&mut self) -> Result<Vec<Member>, CliError> {
        let client = self.client()?;
        if self.options.accept_stale
            && !client
                .get("/api/auth/keys")
                .await
                .is_ok_and(|answer| self.site.state.keys.are_in_force(None, &answer))
        {
            return Err(refused(&["--accept-stale: no node confirms that this folder has the keys in force, and others would split the cluster".into()]));
        }
        let members = members_after_election(async || of_leader(&client).await).await;
        if !members.is_empty() {
            self.site.refresh(&revoked(&client).await?, tokens::now_s())?;
        }
        Ok(members)
    }

    /// Brings every host to the site's present revision. Returns whether that took any step.
    pub async fn converge(&mut self) -> Result<bool, CliError> {
        let members = self.ask_cluster().await?;
        let hosts = survey(self, !members.is_empty()).await?;

        let steps = plan(&self.site, &hosts, &members, &self.options.remove, self.options.new_cluster)
            .map_err(|why| refused(&[why.to_string()]))?;
        let lines = Vec::from_iter(steps.iter().map(|(host, step)| match step {
            Step::Install(service, _) => {
                format!("{host}: {}", install::describe(*service, &hosts[host].changes[service]))
            }
            Step::WriteCredentials => format!("{host}: update the node's credentials"),
            Step::AwaitVote => format!("{host}: wait until the node votes"),
            Step::RemoveMember => format!("{}: remove the node from the cluster", print::name(host)),
        }));
        if !lines.is_empty() {
            print::out(&format!("Plan for {}:\n  {}", self.site.description.name, lines.join("\n  ")));
        }
        if self.folder.has_outdated_monitor_authority(&self.site) {
            print::out(&format!(
                "The monitor gets another authority. Afterwards, hand out {} again, to colleagues and browsers.",
                word(&self.options.folder.join("client/monitor-ca.pem"))
            ));
        }
        if self.options.dry_run {
            return Ok(!steps.is_empty());
        }
        self.site.state.hosts.extend(hosts.keys().cloned());
        self.site.state.cluster_id = hosts.values().find_map(|found| found.cluster_id.clone());
        self.folder.save(&self.site)?;
        self.record_revision(&hosts).await?;

        for (index, ((host, step), line)) in steps.iter().zip(&lines).enumerate() {
            print::say(&format!("[{}/{}] {line}", index + 1, steps.len()));
            self.take(host, step).await.map_err(|error| {
                let text = format!("{host}: {error}\nThe later steps were not taken. Fix the cause, and run the same command again.");
                if matches!(error, CliError::CouldNotTell(_)) { CliError::CouldNotTell(text) } else { CliError::NotSo(text) }
            })?;
        }
        self.follow_up(&steps, &hosts).await?;
        self.site.state.hosts = self.site.description.hosts().into_iter().cloned().collect();
        self.folder.save(&self.site)?;
        Ok(!steps.is_empty())
    }

    /// Has every host note the site's revision, and its corrected name if it has one.
    pub async fn record_revision(&self, hosts: &BTreeMap<String, Findings>) -> Result<(), CliError> {
        for (host, found) in hosts {
            if let Some(earlier) = &found.earlier_name {
                let flags = format!("--renamed-from {} --only", program::shell_word(earlier));
                self.ask([host].into_iter(), &flags).await?;
            }
        }

        // Of two copies of the folder that are applied at once, the first host admits only one.
        let mut behind = hosts.iter().filter(|(_, found)| !found.has_revision).map(|(host, _)| host);
        self.ask(behind.next().into_iter(), "--only").await?;
        self.ask(behind, "--only").await.map(drop)
    }

    /// Revokes the retired tokens, and takes a backup if there is no evidence of one.
    async fn follow_up(
        &self,
        steps: &[(String, Step)],
        hosts: &BTreeMap<String, Findings>,
    ) -> Result<(), CliError> {
        let (client, host) = (self.client()?, &self.site.description.monitor);
        let mut patient = client.with_deadline(LEADER_LIMIT);
        for id in self.site.state.retired.difference(&revoked(&client).await?) {
            let body = json!({"id": id});
            if let Err(error) = patient.post::<_, Value>(REVOCATIONS, &body, Repeat::Idempotent).await {
                print::say(&format!("warning: a retired token stays valid until the next apply: {error}"));
                // Without a quorum, each further token would wait as long.
                patient = client.clone();
            }
        }
        for (host, _) in
            steps.iter().filter(|(host, step)| *step == Step::RemoveMember && !hosts.contains_key(host))
        {
            print::out(&format!(
                "{} still has a node's keys. If others could get at its disk, rotate them all.",
                print::name(host)
            ));
        }
        let has_tried = steps
            .iter()
            .any(|(_, step)| matches!(step, Step::Install(Service::Backup, Action::Start | Action::Restart)));
        if !has_tried && hosts.contains_key(host) && self.lacks_backup(&client).await? {
            print::say(&format!("{host}: take a backup, because no node knows of one"));
            if let Err(error) = self.install(host, "--back-up --only backup").await? {
                print::say(&format!("warning: {host}: {error}"));
            }
        }
        Ok(())
    }

    /// A restored cluster knows of no backup.
    async fn lacks_backup(&self, client: &Client) -> Result<bool, CliError> {
        let cluster_id = self.site.state.cluster_id.as_ref();
        let round =
            crate::verdict::look_through(client, client.addresses().to_vec(), cluster_id, Duration::ZERO)
                .await?;
        // The backup of an empty cluster would pass for the newest, just before the operator picks one to restore.
        if self.options.new_cluster
            && round.view.reporting().all(|(_, report)| report.status.restored_from.is_none())
        {
            return Ok(false);
        }
        let is_complete = round.view.reporting().count() == self.site.description.nodes.len();
        let questions = Protection::new(&round.view, &round.incidents).questions;
        Ok(is_complete
            && questions
                .iter()
                .any(|it| it.id == "restore" && !matches!(it.answer, Answer::Yes | Answer::No)))
    }

    /// Sends a host its bundle. Returns what the host found before it made any change.
    pub async fn install(&self, host: &str, flags: &str) -> Result<Result<Findings, HostError>, CliError> {
        let overwrite = if self.options.overwrite { "--overwrite" } else { "" };
        let stale = if self.options.accept_stale { "--accept-stale" } else { "" };
        let flags = format!("--timeout-seconds {} {overwrite} {stale} {flags}", self.options.timeout_seconds);

        let bundle = site::json_text(&self.site.bundle(host)?);
        Ok(self
            .remote(host)
            .json(&format!("holdfast site install - --json {flags}"), bundle.as_bytes())
            .await)
    }

    /// Sends several hosts their bundles at once, with flags that change no service. The error names every failure.
    pub async fn ask(
        &self,
        hosts: impl Iterator<Item = &String>,
        flags: &str,
    ) -> Result<BTreeMap<String, Findings>, CliError> {
        let asked = hosts.map(|host| async move { (host, self.install(host, flags).await) });
        let answers: Vec<_> = futures_util::stream::iter(asked).buffered(HOSTS_AT_ONCE).collect().await;
        let (mut found, mut faults) = (BTreeMap::new(), Vec::new());
        for (host, answer) in answers {
            match answer? {
                Ok(findings) => drop(found.insert(host.clone(), findings)),
                Err(error) if !self.site.description.hosts().contains(&host) && error.is_absence() => {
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

    async fn take(&mut self, host: &str, step: &Step) -> Result<(), CliError> {
        let client = self.client()?;
        match step {
            Step::Install(service, _) => match self.install(host, &format!("--only {service}")).await? {
                // The five questions report it. It must not keep a leaked key in force.
                Err(error @ HostError::Failed(_)) if *service == Service::Backup => {
                    print::say(&format!("warning: {host}: {error}"));
                    Ok(())
                }
                installed => installed.map(drop).map_err(|error| CliError::NotSo(error.to_string())),
            },
            Step::WriteCredentials => {
                let installed = self.install(host, "--credentials --only node").await?;
                installed.map(drop).map_err(|error| CliError::NotSo(error.to_string()))
            }
            Step::AwaitVote => {
                let status = await_vote(&client, host, self.limit()).await?;
                self.site.state.cluster_id = self.site.state.cluster_id.take().or(status.cluster_id);
                Ok(self.folder.save(&self.site)?)
            }
            Step::RemoveMember => {
                let path = format!("/api/cluster/members?node={}", program::percent_encode(host));
                // The leader refuses until the others are a healthy majority, and one of them has the whole history.
                wait("the cluster can do without it", self.limit(), async || {
                    if members(&client).await?.iter().any(|member| member.node_id == host) {
                        let call = client.call::<(), MemberChanged>(
                            reqwest::Method::DELETE,
                            &path,
                            None,
                            Repeat::Never,
                        );
                        call.await.map_err(|e| e.to_string())?;
                    }
                    Ok(())
                })
                .await
            }
        }
    }
}

pub fn refused(faults: &[String]) -> CliError {
    CliError::NotSo(format!("no service was changed:\n  {}", faults.join("\n  ")))
}

/// The ids of the revoked tokens. Nodes of an earlier release have none.
async fn revoked(client: &Client) -> Result<BTreeSet<String>, ClientError> {
    match client.with_deadline(LEADER_LIMIT).get::<api::access::RevocationList>(REVOCATIONS).await {
        Err(error) if error.code() == Some(api::ErrorCode::UnknownEndpoint) => Ok(BTreeSet::new()),
        list => Ok(list?.revocations.into_iter().map(|revocation| revocation.id).collect()),
    }
}

/// The members, if they have a leader.
async fn members(client: &Client) -> Result<Vec<Member>, String> {
    let members = of_leader(client).await.map_err(|e| e.to_string())?.members;
    if members.iter().any(|member| member.leader) { Ok(members) } else { Err("there is no leader".into()) }
}

/// The members, or none if they have no leader. Waits for one only while a majority is there to elect it.
async fn members_after_election(mut ask: impl AsyncFnMut() -> Result<Members, CliError>) -> Vec<Member> {
    let elected = wait("the cluster has a leader", LEADER_LIMIT, async || {
        let members = ask().await.map(|list| list.members).unwrap_or_default();
        let voters = || members.iter().filter(|member| member.voter);
        if members.iter().any(|member| member.leader) {
            Ok(members)
        } else if 2 * voters().filter(|voter| voter.reachable).count() > voters().count() {
            Err("most voters respond, but none leads".into())
        } else {
            Ok(Vec::new())
        }
    });
    elected.await.unwrap_or_default()
}

async fn await_vote(client: &Client, host: &str, limit: Duration) -> Result<Status, CliError> {
    let address = format!("{host}:{NODE_PORT}");
    let status = wait("the node votes", limit, async || {
        let asked = client.at(&address).get::<Status>("/api/status").await;
        let status =
            asked.map_err(|error| format!("this machine must reach its port {NODE_PORT}: {error}"))?;
        match status.role {
            Role::Leader | Role::Follower => has_caught_up(client, &status).await.map(|()| status),
            Role::Removed | Role::Failed => Ok(status),
            Role::Joining if members(client).await.is_err() => Err("there is no leader to admit it. Bring the other nodes back; if most have lost their data, use `holdfast site restore`".into()),
            role => Err(format!("its role is {role}. {}", status.role_detail.unwrap_or_default())),
        }
    })
    .await?;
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
        assert_eq!(revoked(&client.with_deadline(Duration::from_millis(10))).await.unwrap(), BTreeSet::new());
    }
}
