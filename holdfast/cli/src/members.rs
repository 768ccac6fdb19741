//! `holdfast members`: lists, adds, removes and replaces the cluster's nodes, and lets a node rejoin.
//!
//! A new node joins as a learner, and becomes a voter once it has caught up. `add` and `replace` wait for that.

mod forecast;

use crate::dry_run::say_undo_advice;
use crate::node;
use crate::node::{KEPT_BY_REJOIN, Repair};
use api::cluster::{
    AddMember, Member, MemberChanged, Members, PartHealth, Rejoin, RejoinStarted, Role, Status,
};
use api::history::HistoryStatus;
use cli_base::leader::fetch_from_leader;
use cli_base::roll_call::ANSWER_LIMIT;
use cli_base::style::Tone;
use cli_base::{CliError, ClusterArgs, EXIT_NOT_SO, connection, node_name, print};
use client::{Client, Repeat};
use serde_json::json;
use std::time::{Duration, Instant};

/// How long a change may take to be committed.
const CHANGE_LIMIT: Duration = Duration::from_secs(30);
/// How long a node may take to begin its rejoin. The threads of its old incarnation have to end first.
const REJOIN_LIMIT: Duration = Duration::from_secs(60);
/// The pause between two requests while a command waits for a change.
const PAUSE: Duration = Duration::from_millis(200);

/// List, add, remove and replace members; lists them without a subcommand.
#[derive(Debug, clap::Args)]
#[command(args_conflicts_with_subcommands = true)]
pub struct MembersCommand {
    #[command(subcommand)]
    action: Option<Action>,
    #[command(flatten)]
    list: ListCommand,
}

#[derive(Debug, clap::Subcommand)]
enum Action {
    /// Show the members as the leader sees them.
    List(ListCommand),
    /// Add a node, and wait until it is a voter.
    Add(AddCommand),
    /// Remove a member; a leader transfers leadership first.
    Remove(RemoveCommand),
    /// Replace a voter with a new node, in one change.
    Replace(ReplaceCommand),
    /// Let a failed or removed node rejoin as a new member.
    Rejoin(RejoinCommand),
}

/// Show the members as the leader sees them.
///
/// Exit code 0: every member is reachable. 1: one is not. 2: unknown.
#[derive(Debug, clap::Args)]
pub struct ListCommand {
    #[command(flatten)]
    cluster: ClusterArgs,
}

/// Add a node, and wait until it is a voter.
///
/// The node must be running, with a config whose `peers` name members of the cluster. (Such a node joins by
/// itself; this command adds the wait, and --learner.) Exit code 0: it is a member as requested. 1: refused.
/// 2: unknown.
#[derive(Debug, clap::Args)]
pub struct AddCommand {
    /// HOST:PORT of the new node, or its name if the cluster knows it already.
    #[arg(value_name = "NODE")]
    address: String,
    /// Add it as a permanent learner, without a vote.
    #[arg(long)]
    learner: bool,
    /// How long to wait until it is a voter; 0 does not wait.
    #[arg(long, value_name = "N", default_value_t = 300)]
    wait_seconds: u64,
    #[command(flatten)]
    cluster: ClusterArgs,
}

/// Remove a member; a leader transfers leadership first.
///
/// The node itself keeps running, in role removed. Exit code 0: it was removed. 1: refused. 2: unknown.
#[derive(Debug, clap::Args)]
pub struct RemoveCommand {
    /// The member's name.
    #[arg(value_name = "NODE")]
    node_id: String,
    /// Say what would happen, and change nothing. Exit code 0: it would be done. 1: it would not. 2: unknown.
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    cluster: ClusterArgs,
}

/// Replace a voter with a new node, in one change.
///
/// Exit code 0: done. 1: refused. 2: unknown.
#[derive(Debug, clap::Args)]
pub struct ReplaceCommand {
    /// The name of the voter to replace.
    #[arg(value_name = "OLD")]
    old: String,
    /// HOST:PORT of the new node, or its name if the cluster knows it already.
    #[arg(value_name = "NEW")]
    address: String,
    /// Say what would happen, and change nothing. Exit code 0: it would be done. 1: it would not. 2: unknown.
    #[arg(long)]
    dry_run: bool,
    /// How long to wait for the change.
    #[arg(long, value_name = "N", default_value_t = 300)]
    wait_seconds: u64,
    #[command(flatten)]
    cluster: ClusterArgs,
}

/// Let a failed or removed node rejoin as a new member.
///
/// Its log and snapshots are moved into its quarantine folder; it gets a new incarnation and catches up from
/// the other nodes.
#[derive(Debug, clap::Args)]
pub struct RejoinCommand {
    /// The node's name.
    #[arg(value_name = "NODE")]
    node_id: String,
    /// Its address, if the nodes of --coordinators don't know it.
    #[arg(long, value_name = "HOST:PORT")]
    node: Option<String>,
    /// Say what would happen, and change nothing. Exit code 0: it would be done. 1: it would not. 2: unknown.
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    cluster: ClusterArgs,
}

impl MembersCommand {
    pub async fn run(self) -> Result<u8, CliError> {
        match self.action {
            None => self.list.run().await,
            Some(Action::List(command)) => command.run().await,
            Some(Action::Add(command)) => command.run().await,
            Some(Action::Remove(command)) => command.run().await,
            Some(Action::Replace(command)) => command.run().await,
            Some(Action::Rejoin(command)) => command.run().await,
        }
    }
}

impl ListCommand {
    async fn run(self) -> Result<u8, CliError> {
        let members = fetch_from_leader(&self.cluster.client()?).await?;
        if self.cluster.json {
            print::json(&members);
        } else {
            show_members(&members);
        }

        let has_leader = members.members.iter().any(|member| member.leader);
        if !has_leader {
            print::say("no leader is known");
        }
        let are_all_reachable = members.members.iter().all(|member| member.reachable);
        Ok(if has_leader && are_all_reachable { 0 } else { EXIT_NOT_SO })
    }
}

fn show_members(members: &Members) {
    let header = ["NODE", "KIND", "ADDRESS", "REACHABLE", "CONTACT MS", "BEHIND"];
    let rows = members.members.iter().map(|member| {
        let tone = if member.reachable { Tone::Good } else { Tone::Bad };
        (tone, row(member))
    });
    let reachable_column = 3;
    print::table_of_states(header, reachable_column, rows);

    // `joint` is true while Raft's joint configuration, with both the old and the new voters, is in force.
    if members.joint {
        print::say("a membership change is in progress");
    }
}

fn row(member: &Member) -> [String; 6] {
    let mut kind = if member.voter { "voter" } else { "learner" }.to_owned();
    if member.leader {
        kind.push_str(", leader");
    }
    if let Some(old) = &member.takes_place_of {
        kind.push_str(&format!(", replaces {old}"));
    }

    [
        member.node_id.clone(),
        kind,
        print::or_dash(member.address.as_ref()),
        if member.reachable { "yes" } else { "no" }.to_owned(),
        print::or_dash(member.last_contact_ms),
        print::or_dash(member.lag_entries),
    ]
}

impl AddCommand {
    async fn run(self) -> Result<u8, CliError> {
        let address = address_of_new_node(&self.cluster, &self.address).await?;
        let body = AddMember { address, replaces: None, learner: self.learner };
        let client = self.cluster.client()?.without_waiting_for_quorum().with_deadline(CHANGE_LIMIT);
        let added: MemberChanged = client.post("/api/cluster/members", &body, Repeat::Idempotent).await?;

        let waits_for_vote = !self.learner && self.wait_seconds > 0;
        if waits_for_vote {
            print::say(&format!("{} is a learner and is catching up", added.node_id));
            wait_for_vote(&client, &added.node_id, self.wait_seconds, None).await?;
        }

        if self.cluster.json {
            print::json(&added);
        } else {
            let kind = if waits_for_vote { "voter" } else { "learner" };
            print::out(&format!("{} is a {kind}", added.node_id));
        }
        Ok(0)
    }
}

/// The address at which the leader is to call a new node. `word` is that address, or the node's name.
///
/// The leader refuses an address that it can't use, which gives exit code 1. An unknown name gets the same exit code,
/// instead of the one for wrong usage.
async fn address_of_new_node(cluster: &ClusterArgs, word: &str) -> Result<String, CliError> {
    if word.contains(':') {
        return Ok(without_scheme(word));
    }
    match node_name::find(cluster, word).await {
        Ok(node) => Ok(node.addresses().concat()),
        Err(CliError::Usage(why)) => Err(CliError::NotSo(why)),
        Err(error) => Err(error),
    }
}

/// Advice on how to bring back a member that is about to be removed.
///
/// Call this before the removal, because the advice needs the member's address, which the cluster then forgets.
async fn rejoin_advice(cluster: &ClusterArgs, client: &Client, name: &str) -> String {
    let kept = format!("The data of {name} stays on its host.");
    let members =
        client.with_deadline(ANSWER_LIMIT).get::<Members>("/api/cluster/members?consistency=local").await;
    let Ok(members) = members else { return kept };
    let member = members.members.into_iter().find(|member| member.node_id == name);
    let Some(address) = member.and_then(|member| member.address) else { return kept };

    format!(
        "{kept} To make it a member again, have it running, and run:\n  holdfast node rejoin {} --node {}{}",
        program::shell::address_word(&address, client.is_secure()),
        program::shell_word(name),
        connection::typed_flags(cluster)
    )
}

/// Reduces a URL to `HOST:PORT`. A member's address has no scheme, but operators paste the URL from other commands.
fn without_scheme(address: &str) -> String {
    address.trim_start_matches("https://").trim_start_matches("http://").trim_end_matches('/').to_owned()
}

/// Waits until `node` is a voter. If it takes the place of another node, also waits until `replaced` has left.
async fn wait_for_vote(
    client: &Client,
    node: &str,
    wait_seconds: u64,
    replaced: Option<&str>,
) -> Result<(), CliError> {
    let started = Instant::now();
    let mut waiting = print::WaitNotice::default();
    loop {
        let progress_or_error = match fetch_from_leader(client).await {
            Ok(members) => match reason_to_wait(client, &members, node, replaced).await {
                Some(reason) => reason,
                None => return Ok(()),
            },
            Err(error) => error.to_string(),
        };

        if started.elapsed() >= Duration::from_secs(wait_seconds) {
            return Err(CliError::CouldNotTell(format!(
                "{node} is not a voter after {wait_seconds} s ({progress_or_error}); it is still catching up: holdfast members list"
            )));
        }
        waiting.print_if_silent(&format!("{node} is not a voter yet: {progress_or_error}"));
        tokio::time::sleep(PAUSE).await;
    }
}

/// Describes how far `node` is from being a voter. None once the change that [`wait_for_vote`] waits for is complete.
async fn reason_to_wait(
    client: &Client,
    members: &Members,
    node: &str,
    replaced: Option<&str>,
) -> Option<String> {
    let is_voter = members.members.iter().any(|member| member.node_id == node && member.voter);
    let is_old_still_member =
        replaced.is_some_and(|old| members.members.iter().any(|member| member.node_id == old));
    if is_voter && !is_old_still_member && !members.joint {
        return None;
    }

    let new_member = members.members.iter().find(|member| member.node_id == node);
    let mut reason = match new_member.and_then(|member| member.lag_entries) {
        Some(n) => format!("{n} entries behind"),
        None => "the end of its log is unknown".to_owned(),
    };
    if is_old_still_member
        && let Some(address) = new_member.and_then(|member| member.address.as_deref())
        && let Some(remark) = missing_history_remark(client, address).await
    {
        reason.push_str(&remark);
    }
    Some(reason)
}

/// A remark to append if the history of the node at `address` is incomplete, because that can hold up a replacement.
async fn missing_history_remark(client: &Client, address: &str) -> Option<String> {
    let node = client.at(address).with_deadline(Duration::from_secs(1));
    let database: PartHealth = node.get("/api/health/db").await.ok()?;
    let history = HistoryStatus::of(&database);

    let detail = if !database.healthy {
        "its database does not work".to_owned()
    } else if history.is_whole() {
        return None;
    } else {
        format!(
            "{}. Wait for the copy, or give up the missing tasks with `holdfast node accept-loss {}`",
            print::name(&history.detail),
            program::shell::address_word(address, client.is_secure())
        )
    };
    Some(format!("; a remaining member needs the whole history, and this one lacks it: {detail}"))
}

impl RemoveCommand {
    async fn run(self) -> Result<u8, CliError> {
        let client = self.cluster.client()?.without_waiting_for_quorum().with_deadline(CHANGE_LIMIT);
        if self.dry_run {
            return Ok(forecast::removal(&client, &self.node_id).await?.show(self.cluster.json));
        }
        let advice = rejoin_advice(&self.cluster, &client, &self.node_id).await;

        // The id goes into the query, because a path can't hold every node id. The URL serves only to encode the query,
        // so its host is never called.
        let url = reqwest::Url::parse_with_params("http://h/api/cluster/members", [("node", &self.node_id)]);
        let url = url.map_err(|e| CliError::Usage(e.to_string()))?;
        let path = format!("{}?{}", url.path(), url.query().unwrap_or_default());
        let removed: MemberChanged =
            match client.call(reqwest::Method::DELETE, &path, None::<&()>, Repeat::Never).await {
                Ok(removed) => removed,
                Err(error) => return Err(node_name::with_known_names(&client, error).await),
            };

        if self.cluster.json {
            print::json(&removed);
        } else {
            print::out(&format!(
                "{} is no longer a member; if its process is still running, you can stop it",
                removed.node_id
            ));
        }
        say_undo_advice(&advice);
        Ok(0)
    }
}

impl ReplaceCommand {
    async fn run(self) -> Result<u8, CliError> {
        let client = self.cluster.client()?.without_waiting_for_quorum().with_deadline(CHANGE_LIMIT);
        let address = address_of_new_node(&self.cluster, &self.address).await?;
        if self.dry_run {
            return Ok(forecast::replacement(&client, &self.old, &address).await?.show(self.cluster.json));
        }
        let advice = rejoin_advice(&self.cluster, &client, &self.old).await;

        let body = AddMember { address, replaces: Some(self.old.clone()), learner: false };
        let added: MemberChanged = match client.post("/api/cluster/members", &body, Repeat::Idempotent).await
        {
            Ok(added) => added,
            Err(error) => return Err(node_name::with_known_names(&client, error).await),
        };

        print::say(&format!("{} is catching up to replace {}", added.node_id, self.old));
        wait_for_vote(&client, &added.node_id, self.wait_seconds, Some(&self.old)).await?;

        if self.cluster.json {
            print::json(&json!({ "node_id": added.node_id, "replaced": self.old }));
        } else {
            print::out(&format!("{} has replaced {}", added.node_id, self.old));
        }
        say_undo_advice(&advice);
        Ok(0)
    }
}

impl RejoinCommand {
    /// The dry run: checks that `client` leads to the named node, and prints what a rejoin would do.
    async fn forecast(&self, client: &Client) -> Result<u8, CliError> {
        let status: Status = client.get("/api/status").await?;
        let error_prefix = format!("{} leads to", client.addresses().concat());
        program::arguments::check_node(Some(&self.node_id), &status.node_id, &error_prefix)
            .map_err(CliError::NotSo)?;

        let request = node::forecast::Request { repair: Repair::Rejoin, from: None, distrust_clock: false };
        Ok(request.forecast(client, &self.cluster).await?.show(self.cluster.json))
    }

    async fn run(self) -> Result<u8, CliError> {
        let client = node_name::find(&self.cluster, self.node.as_ref().unwrap_or(&self.node_id)).await?;
        let client = client.with_deadline(CHANGE_LIMIT);
        if self.dry_run {
            return self.forecast(&client).await;
        }

        let body = Rejoin { node_id: self.node_id.clone() };
        let started: RejoinStarted = client.post("/api/admin/rejoin", &body, Repeat::Idempotent).await?;

        // The rejoin has begun once the node is neither failed nor removed.
        let deadline = Instant::now() + REJOIN_LIMIT;
        loop {
            let status: Status = client.get("/api/status").await?;
            if !matches!(status.role, Role::Failed | Role::Removed) {
                break;
            }
            if Instant::now() >= deadline {
                print::say(&format!(
                    "{} has not started to rejoin yet: {}",
                    self.node_id,
                    status.role_detail.unwrap_or_default()
                ));
                return Ok(EXIT_NOT_SO);
            }
            tokio::time::sleep(PAUSE).await;
        }

        if self.cluster.json {
            print::json(&started);
        } else {
            print::out(&format!(
                "{} is rejoining as a new incarnation; its old log is in quarantine",
                self.node_id
            ));
        }
        say_undo_advice(KEPT_BY_REJOIN);
        Ok(0)
    }
}
