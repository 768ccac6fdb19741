//! `coordinator rolling-restart`: restarts every coordinator once, one after another.
//!
//! Before it restarts a node, the command waits until the leader says that the cluster can lose that node.
//! The next node is restarted only after this one runs as a new process, has caught up and has its history.
//! Followers come first; the leader transfers leadership and comes last.

use api::cluster::Member;
use cli_base::leader::fetch_from_leader;
use cli_base::restart::restart_member;
use cli_base::{CliError, ClusterArgs, print};
use program::shell::fill;
use serde_json::json;
use std::time::Duration;

/// Restart the coordinators one after another, while the cluster keeps its quorum.
///
/// With --command the given shell command restarts each node; {node} and {host} in it are replaced by the
/// node's id and host, e.g. --command 'ssh {host} sudo systemctl restart holdfast-coordinator@node'. Without
/// --command, it names the node to restart by hand and waits until that has happened. Exit code 0: all were
/// restarted. 1: a command failed, a node can't complete its history, or a node was left running because it would not
/// start again or its keys would not match. 2: a node did not come back in time.
#[derive(Debug, clap::Args)]
pub struct RollingRestartCommand {
    /// Command that restarts one node; {node} and {host} are replaced.
    #[arg(long, value_name = "SHELL COMMAND")]
    command: Option<String>,
    /// The names of the nodes to restart; by default all.
    #[arg(value_name = "NODE")]
    names: Vec<String>,
    /// The same as NODE.
    #[arg(long, value_delimiter = ',', value_name = "NODE,…")]
    nodes: Vec<String>,
    /// How long a node may take: until the cluster can lose it, and until it is back. A node that migrates or
    /// copies its history may take this long without progress.
    #[arg(long, value_name = "N", default_value_t = 300)]
    timeout_seconds: u64,
    #[command(flatten)]
    cluster: ClusterArgs,
}

impl RollingRestartCommand {
    pub async fn run(mut self) -> Result<u8, CliError> {
        self.nodes.append(&mut self.names);

        let client = self.cluster.client()?;
        let nodes = self.nodes_to_restart(fetch_from_leader(&client).await?.members)?;

        let timeout = Duration::from_secs(self.timeout_seconds);
        let mut restarted = Vec::new();
        for node in &nodes {
            let seconds = restart_member(&client, node, timeout, async || self.restart(node).await).await?;
            restarted.push(json!({ "node_id": node.node_id, "seconds": seconds }));
        }

        if self.cluster.json {
            print::json(&json!({ "restarted": restarted }));
        } else {
            print::out(&format!("{} coordinators were restarted", restarted.len()));
            cli_base::upgrade_notice::remind(&client).await;
        }
        Ok(0)
    }

    /// Returns the members that the user named, or else all of them. The leader comes last.
    fn nodes_to_restart(&self, mut members: Vec<Member>) -> Result<Vec<Member>, CliError> {
        for wanted in &self.nodes {
            if !members.iter().any(|member| member.node_id == *wanted) {
                let known = Vec::from_iter(members.iter().map(|member| member.node_id.as_str())).join(", ");
                let why = format!("{wanted} is not a member of this cluster; the members are {known}");
                return Err(CliError::Usage(print::name(&why)));
            }
        }

        members.retain(|member| self.nodes.is_empty() || self.nodes.contains(&member.node_id));
        members.sort_by_key(|member| member.leader);

        if members.len() == 1 && members[0].leader && self.nodes.is_empty() {
            return Err(CliError::NotSo(
                "the cluster has one node: it can't be restarted without an outage; restart the node itself"
                    .into(),
            ));
        }
        Ok(members)
    }

    /// Restarts one node with `--command`, or else asks the user to restart it.
    async fn restart(&self, node: &Member) -> Result<(), CliError> {
        let address = node.address.as_deref().unwrap_or_default();
        match &self.command {
            Some(command) => run_restart_command(command, &node.node_id, address).await?,
            None => {
                print::say(&format!("restart {} (at {address}) now; waiting until it is back", node.node_id))
            }
        }
        Ok(())
    }
}

/// Fills the node's id and host into the user's `--command`, and runs it in a shell.
async fn run_restart_command(command: &str, node: &str, address: &str) -> Result<(), CliError> {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    // An IPv6 address has brackets only when a port follows, so they are removed together with the port.
    let host = host.trim_matches(['[', ']']);
    let filled = fill(&command.replace("{host}", host), "{node}", node);

    // The command is not printed, because it may hold a password and this output often goes to the log of a CI job.
    print::say(&format!("running: --command for {node}"));
    let status = tokio::process::Command::new("sh").arg("-c").arg(&filled).status().await;
    let status = status.map_err(|source| CliError::Io { what: "run --command".into(), source })?;
    if status.success() {
        return Ok(());
    }
    Err(CliError::NotSo(format!(
        "--command ended with {status}; {node} and the nodes after it were not restarted"
    )))
}
