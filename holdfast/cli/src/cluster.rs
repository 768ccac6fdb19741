//! `holdfast status` and `holdfast transfer`.
//!
//! `status` shows a table of the nodes below a verdict, which is the headline and the open incidents. The verdict comes
//! from the monitor. If the monitor can't give one, the command examines the nodes itself.

use crate::peers::{Answered, Routes};
use api::cluster::{PeerStatus, Role, Status};
use api::upgrade::Upgrade;
use api::worker::held_text;
use cli_base::leader::{STATUS_LIMIT, leader_status, reason};
use cli_base::no_cluster::{self, Absence};
use cli_base::style::{Palette, Tone};
use cli_base::verdict::{self, SourcedVerdict, VerdictArgs};
use cli_base::{CliError, ClusterArgs, EXIT_NOT_SO, EXIT_UNKNOWN, print};
use client::{Client, ClientError, Repeat};
use futures_util::future::join_all;
use program::last_link;
use serde::Serialize;
use serde_json::json;
use std::collections::BTreeSet;
use std::io::{IsTerminal, Write};
use std::time::{Duration, Instant};
use triage::evidence::cluster_view::furthest_applied;
use triage::evidence::storage;

/// How long the command searches for the cause of a failure by itself, if there is no monitor.
const DIAGNOSIS_LIMIT: Duration = Duration::from_secs(4);
/// The pause between two updates of `status --watch`.
const WATCH_PAUSE: Duration = Duration::from_secs(2);
/// Clears a terminal and moves the cursor to its first line.
const CLEAR_SCREEN: &str = "\x1b[H\x1b[2J";
/// How long `transfer` waits for the new leader.
const TRANSFER_LIMIT: Duration = Duration::from_secs(10);

/// Show the verdict on the cluster, and every coordinator: role, term, log, tasks.
///
/// Exit code 0: there is a leader. 1: nodes respond, but none knows a leader. 2: no node responds.
#[derive(Debug, clap::Args)]
pub struct StatusCommand {
    #[command(flatten)]
    pub cluster: ClusterArgs,
    #[command(flatten)]
    verdict: VerdictArgs,
    /// Exit with 1 if an operator is needed, and with 0 if not.
    #[arg(long)]
    check: bool,
    /// Show it again every two seconds, until Ctrl-C. With --json, each document takes one line.
    #[arg(long, conflicts_with = "check")]
    watch: bool,
}

/// The result of asking one address for its status. `status --json` prints one for each node.
#[derive(Debug, Default, Serialize)]
struct NodeAnswer {
    address: String,
    /// The name that the node gives or, if it sent no status, the name that its peers have for this address.
    #[serde(skip_serializing_if = "Option::is_none")]
    node_id: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    status: Option<Status>,
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<String>,
    /// One sentence for each long operation on the node, such as the copy of its history.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    progress: Vec<String>,
    /// The node's checks that could not run, and why its database accepts no writes.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    storage_warnings: Vec<String>,
    /// Whether the cluster can go back to an earlier release.
    #[serde(skip_serializing_if = "Option::is_none")]
    upgrade: Option<Upgrade>,
    /// Why the node would fail to start if it were restarted.
    #[serde(skip)]
    start_fault: Option<String>,
    /// Whether the node passes questions on to other members.
    #[serde(skip)]
    relays: bool,
    /// True if the address answered, but with an error or with something that is not a status.
    #[serde(skip)]
    refused: bool,
}

impl crate::peers::Answer for NodeAnswer {
    fn status(&self) -> Option<&Status> {
        self.status.as_ref()
    }

    fn failed(address: String, why: String) -> Self {
        NodeAnswer { address, error: Some(why), ..NodeAnswer::default() }
    }
}

impl NodeAnswer {
    fn tone(&self) -> Tone {
        match self.status.as_ref().map(|status| status.role) {
            Some(Role::Leader | Role::Follower | Role::Learner) => Tone::Good,
            Some(Role::Failed) | None => Tone::Bad,
            Some(_) => Tone::Warn,
        }
    }

    /// What the table shows in place of the role of a node that sent no status.
    fn failure_label(&self) -> &'static str {
        if self.refused { "refused" } else { "no response" }
    }

    /// Why there is no status. For a node that did not respond, the innermost error is enough; the JSON has the chain.
    fn failure_reason(&self) -> &str {
        let chain = self.error.as_deref().unwrap_or_default();
        if self.refused { chain } else { last_link(chain) }
    }

    /// The node's row in the table.
    fn cells(&self) -> [String; 9] {
        let Some(status) = &self.status else {
            let dash = || "-".to_owned();
            return [
                self.node_id.clone().unwrap_or_else(|| "?".into()),
                self.address.clone(),
                self.failure_label().to_owned(),
                dash(),
                dash(),
                dash(),
                dash(),
                dash(),
                dash(),
            ];
        };

        [
            status.node_id.clone(),
            self.address.clone(),
            status.role.to_string(),
            status.term.to_string(),
            status.commit_index.to_string(),
            status.applied_index.to_string(),
            print::or_dash(status.current_leader.as_ref()),
            print::result_time(Duration::try_from_secs_f64(status.uptime_seconds).unwrap_or_default()),
            api::name::one_line(&status.version, 40),
        ]
    }
}

/// The statuses of those nodes that sent one.
fn statuses(nodes: &[NodeAnswer]) -> impl Iterator<Item = &Status> {
    nodes.iter().filter_map(|node| node.status.as_ref())
}

impl StatusCommand {
    /// Returns the verdict on the cluster of these nodes, together with its source.
    async fn judge(
        &self,
        nodes: &[NodeAnswer],
        routes: &Routes,
        absence: Option<&Absence>,
    ) -> Result<SourcedVerdict, CliError> {
        let client = self.cluster.client_even_if_absent()?;
        if let Some(absence) = absence {
            return SourcedVerdict::of_absence(absence, &client).await;
        }

        let cluster_ids: Vec<String> =
            statuses(nodes).filter_map(|status| status.cluster_id.clone()).collect();
        let addresses: Vec<String> = nodes.iter().map(|node| node.address.clone()).collect();

        let monitor_answer =
            self.verdict.ask_for_verdict(&cluster_ids, &addresses, self.cluster.ca.as_deref()).await;
        let mut sourced = match monitor_answer {
            Ok(from_monitor) if !from_monitor.is_blind => from_monitor,
            // The monitor gave no verdict, or it is blind: it gets no reports from the nodes. So this command examines
            // the nodes itself.
            failed_or_blind => {
                let relays = routes.relays.clone();
                let own_round = verdict::observe_through(
                    &client,
                    addresses,
                    relays,
                    cluster_ids.first(),
                    DIAGNOSIS_LIMIT,
                )
                .await?;
                SourcedVerdict::best(failed_or_blind, &own_round)
            }
        };
        sourced.not_checked.clone_from(&routes.remark);
        Ok(sourced)
    }

    /// Shows the status repeatedly, even during an outage, until standard output is closed.
    async fn watch(&self, mut client: Client) -> Result<u8, CliError> {
        let can_clear = std::io::stdout().is_terminal() && std::env::var("TERM").as_deref() != Ok("dumb");
        let clear = if can_clear { CLEAR_SCREEN } else { "\n" };
        let mut with_peers = None;
        loop {
            // The peers' addresses are added only when needed, because a balancer would no longer be recognized among them.
            let (mut nodes, mut routes) = ask_all_nodes(&client).await;
            let has_lost_cluster = statuses(&nodes).all(|status| status.peers.is_empty());
            if has_lost_cluster && let Some(wider) = with_peers.take() {
                client = wider;
                (nodes, routes) = ask_all_nodes(&client).await;
            }
            let absence = absence_of(&nodes);
            let sourced = self.judge(&nodes, &routes, absence.as_ref()).await?;

            let at = jiff::Timestamp::now();
            let first_line = if self.cluster.json {
                json!({ "at": at, "nodes": nodes, "verdict": sourced }).to_string()
            } else {
                format!("{clear}{}", at.strftime("%Y-%m-%d %H:%M:%S UTC"))
            };
            // `print::out` ignores a closed pipe, but this loop must end when its reader has gone.
            match writeln!(std::io::stdout(), "{first_line}") {
                Ok(()) => {}
                Err(error) if error.kind() == std::io::ErrorKind::BrokenPipe => return Ok(0),
                Err(source) => {
                    return Err(CliError::Io { what: "writing to standard output".into(), source });
                }
            }
            match &absence {
                _ if self.cluster.json => {}
                Some(absence) => show_absence(&sourced, absence),
                None => show(&sourced, &nodes),
            }

            with_peers = with_answering_peers(&client, &nodes, &routes)?;
            tokio::time::sleep(WATCH_PAUSE).await;
        }
    }

    pub async fn run(self) -> Result<u8, CliError> {
        let client = self.cluster.client_even_if_absent()?;
        if self.watch {
            return self.watch(client).await;
        }

        let absence = no_cluster::after_grace();
        let (nodes, routes) = if absence.is_some() {
            // The default address has just refused every connection, so asking it again would only take time.
            let address = no_cluster::DEFAULT_NODE.to_owned();
            let error = Some(format!("{address}: Connection refused"));
            (vec![NodeAnswer { address, error, ..NodeAnswer::default() }], Routes::default())
        } else {
            ask_all_nodes(&client).await
        };
        let sourced = self.judge(&nodes, &routes, absence.as_ref()).await?;
        match &absence {
            _ if self.cluster.json => print::json(&json!({ "nodes": nodes, "verdict": sourced })),
            Some(absence) => show_absence(&sourced, absence),
            None => show(&sourced, &nodes),
        }

        match absence {
            Some(_) if self.check => return Ok(EXIT_NOT_SO),
            // A script also gets the error as a document. A person has just read it.
            Some(absence) if self.cluster.json => return Err(absence.into()),
            Some(_) => return Ok(EXIT_UNKNOWN),
            None => {}
        }
        if self.check {
            return Ok(if sourced.verdict.needs_operator() { EXIT_NOT_SO } else { 0 });
        }
        if nodes.iter().all(|node| node.status.is_none()) {
            return Err(no_status_error(&nodes));
        }
        let has_leader = statuses(&nodes).any(|status| status.current_leader.is_some());
        Ok(if has_leader { 0 } else { EXIT_NOT_SO })
    }
}

/// Says why none of the `nodes` has sent a status, if the reason is that there is no cluster.
fn absence_of(nodes: &[NodeAnswer]) -> Option<Absence> {
    if statuses(nodes).next().is_some() { None } else { no_cluster::now() }
}

/// Prints that there is no cluster, and how to get one.
fn show_absence(sourced: &SourcedVerdict, absence: &Absence) {
    print::out(&sourced.headline(Palette::of_stdout()));
    print::out(&print::visible(&absence.advice()));
}

/// Returns a client that has the addresses of `client`, and also those of the peers that have sent a status at their own
/// addresses. Returns `None` if there is no such peer.
///
/// The node that the user named may fail later. `status --watch` can then still ask its peers.
fn with_answering_peers(
    client: &Client,
    nodes: &[NodeAnswer],
    routes: &Routes,
) -> Result<Option<Client>, CliError> {
    let is_known = |node: &NodeAnswer| client.addresses().contains(&node.address);
    let answers_directly = |node: &NodeAnswer| node.status.is_some() && !routes.is_relayed(&node.address);
    let has_new_peer = nodes.iter().any(|node| answers_directly(node) && !is_known(node));
    if !has_new_peer {
        return Ok(None);
    }

    let scheme = client::http::scheme(client.is_secure());
    let to_ask = nodes.iter().filter(|node| answers_directly(node) || is_known(node));
    let urls: Vec<String> = to_ask.map(|node| format!("{scheme}://{}", node.address)).collect();
    Ok(Some(Client::with_access(urls, client.access().clone())?))
}

/// The error for when none of the `nodes` has sent a status.
fn no_status_error(nodes: &[NodeAnswer]) -> CliError {
    let answers = if nodes.iter().any(|node| node.refused) { "reports its status" } else { "responds" };
    let tried = Vec::from_iter(nodes.iter().map(|node| node.address.as_str()));
    CliError::CouldNotTell(format!("no coordinator {answers} (tried {})", tried.join(", ")))
}

/// Asks every address that the user gave, and then the peers that those nodes name.
async fn ask_all_nodes(client: &Client) -> (Vec<NodeAnswer>, Routes) {
    let given: Vec<String> = client.addresses().to_vec();
    let mut nodes = join_all(given.iter().map(|address| ask_node(client.at(address), address))).await;

    let answered = Vec::from_iter(nodes.iter().filter_map(|node| {
        Some(Answered { address: &node.address, status: node.status.as_ref()?, relays: node.relays })
    }));
    let routes = Routes::find(client, &answered).await;

    let ask_peer = |peer: Client, address: String| async move { ask_node(peer, &address).await };
    let others = crate::peers::visit(&client.with_deadline(STATUS_LIMIT), &answered, &routes, ask_peer).await;
    nodes.extend(others);

    // A node that sent no status gets the name that its peers have for its address.
    let peers: Vec<PeerStatus> = statuses(&nodes).flat_map(|status| status.peers.iter().cloned()).collect();
    for unnamed in nodes.iter_mut().filter(|node| node.node_id.is_none()) {
        let peer = peers.iter().find(|peer| peer.address == unnamed.address);
        unnamed.node_id = peer.map(|peer| peer.node_id.clone());
    }
    (nodes, routes)
}

/// Asks one node for its status and, if it answers, for its report. The node is shown under `address`.
async fn ask_node(node: Client, address: &str) -> NodeAnswer {
    let node = node.with_deadline(STATUS_LIMIT);
    let mut answer = NodeAnswer { address: address.to_owned(), ..NodeAnswer::default() };
    let mut status: Status = match node.get("/api/status").await {
        Ok(status) => status,
        Err(error) => {
            answer.refused = matches!(error, ClientError::Problem(_) | ClientError::Malformed { .. });
            answer.error = Some(reason(&error));
            return answer;
        }
    };

    // The report only adds details, so the node is shown even if it sends none.
    if let Ok((report, facts)) = cli_base::long_work::report_and_facts(&node).await {
        // A balancer may have sent the second request to another node.
        if report.status.node_id != status.node_id {
            status = report.status.clone();
        }
        answer.relays = facts.relays;
        answer.progress = storage::progress(&report);
        answer.storage_warnings = storage::unfinished_checks(&report, &facts);
        if let Some(why) = storage::write_fault(&report.db) {
            answer.storage_warnings.push(format!("{} can't write its database: {why}", status.node_id));
        }
        answer.start_fault = facts.start_fault;
        answer.upgrade = facts.upgrade;
    }

    answer.node_id = Some(status.node_id.clone());
    answer.status = Some(status);
    answer
}

/// Prints the status for people: the verdict, the table of the nodes, and the remarks below it.
fn show(sourced: &SourcedVerdict, nodes: &[NodeAnswer]) {
    show_verdict(sourced);

    let header = ["NODE", "ADDRESS", "ROLE", "TERM", "COMMIT", "APPLIED", "LEADER", "UP", "VERSION"];
    let role_column = 2;
    print::table_of_states(header, role_column, nodes.iter().map(|node| (node.tone(), node.cells())));
    show_reasons(nodes);

    // The leader's counts are the newest; any other node's are a moment old.
    if let Some(newest) = statuses(nodes).max_by_key(|status| furthest_applied(status)) {
        show_cluster_summary(newest, nodes);
    }

    for text in nodes.iter().flat_map(|node| &node.storage_warnings) {
        print::out(&print::visible(&format!("warning: {text}")));
    }
    for line in nodes.iter().flat_map(|node| &node.progress) {
        print::out(&print::visible(line));
    }
    show_upgrade(nodes);
}

/// Prints how far back the cluster can go, unless it never had an upgrade to finalize.
fn show_upgrade(nodes: &[NodeAnswer]) {
    let known = nodes.iter().filter_map(|node| node.status.as_ref().zip(node.upgrade.as_ref()));
    if let Some((_, upgrade)) = known.max_by_key(|(status, _)| furthest_applied(status))
        && !upgrade.began_finalized
    {
        print::out(&format!("\n{}", cli_base::upgrade_notice::text(upgrade)));
    }
}

/// Prints the headline, the incidents, any pause of the repairs, and how well the cluster is protected.
fn show_verdict(sourced: &SourcedVerdict) {
    let palette = Palette::of_stdout();
    for line in sourced.lines(palette) {
        print::out(&line);
    }
    for incident in &sourced.verdict.cooling {
        print::out(&print::visible(&incident.to_string()));
    }
    if let Some(paused) = &sourced.verdict.paused {
        print::out(&palette.paint(Tone::Warn, paused));
    }
    if let Some(protection) = &sourced.verdict.protection {
        print::out(&cli_base::protection::summary(protection, palette));
    }
    print::out("");
}

/// Prints why nodes sent no status, and what the other nodes say to explain their roles.
fn show_reasons(nodes: &[NodeAnswer]) {
    // Several nodes often fail for one reason, such as a proxy. They then share a line.
    let mut reasons: Vec<(String, Vec<&str>)> = Vec::new();
    for node in nodes.iter().filter(|node| node.status.is_none()) {
        let why = format!("{}: {}", node.failure_label(), node.failure_reason());
        match reasons.iter_mut().find(|(known, _)| *known == why) {
            Some((_, addresses)) => addresses.push(&node.address),
            None => reasons.push((why, vec![&node.address])),
        }
    }
    for status in statuses(nodes) {
        if let Some(why) = &status.role_detail {
            reasons.push((why.clone(), vec![status.node_id.as_str()]));
        }
    }

    for (index, (why, names)) in reasons.iter().enumerate() {
        // A blank line separates the first reason from the table.
        let between = if index == 0 { "\n" } else { "" };
        let line = format!("{}: {why}", names.join(", "));
        print::out(&format!("{between}{}", print::visible(&line)));
    }
}

/// Prints the counts of tasks and workers, and the warnings, from the status of the node that is furthest ahead.
fn show_cluster_summary(newest: &Status, nodes: &[NodeAnswer]) {
    let tasks = newest.tasks.iter().map(|(state, count)| (state.as_str(), *count));
    let workers = newest.workers.iter().map(|(state, count)| (state.as_str(), *count));
    print::out("");
    print::out(&format!("tasks    {}", join_counts(tasks)));
    print::out(&format!("workers  {}", join_counts(workers)));
    for (worker_id, why) in &newest.held_workers {
        print::out(&format!("warning: {}", print::visible(&held_text(worker_id, why))));
    }

    // Warnings about the cluster come only from the node that is furthest ahead. Any other node adds a warning only if
    // it would fail to start.
    let mut warnings = BTreeSet::from_iter(newest.warnings.iter().cloned());
    for node in nodes {
        if let Some(id) = &node.node_id
            && *id != newest.node_id
            && let Some(fault) = &node.start_fault
        {
            warnings.insert(format!("{id} would not start again, so fix this before it restarts: {fault}"));
        }
    }
    for warning in warnings {
        print::out(&format!("warning: {}", print::visible(&warning)));
    }

    if newest.maintenance.enabled {
        let since = cli_base::authorship::describe_since_and_by(&newest.maintenance);
        let line = format!("maintenance is on{since}: no new tasks are accepted or assigned");
        print::out(&Palette::of_stdout().paint(Tone::Warn, &line));
    }
}

/// Joins counts into a list such as `3 running, 1 failed`.
fn join_counts<'a>(counts: impl Iterator<Item = (&'a str, u64)>) -> String {
    counts.map(|(name, n)| format!("{n} {name}")).collect::<Vec<_>>().join(", ")
}

/// Move leadership to another node.
///
/// Exit code 0: the other node leads. 1: refused, or another node leads. 2: unknown.
#[derive(Debug, clap::Args)]
pub struct TransferCommand {
    #[command(flatten)]
    pub cluster: ClusterArgs,
    /// The name of the new leader; by default the most caught-up voter.
    #[arg(value_name = "NODE", conflicts_with = "to")]
    node: Option<String>,
    /// The same as NODE.
    #[arg(long, value_name = "NODE", allow_hyphen_values = true)]
    pub to: Option<String>,
}

impl TransferCommand {
    pub async fn run(mut self) -> Result<u8, CliError> {
        // The new leader can be named by a positional argument or by `--to`.
        self.to = self.node.take().or(self.to);

        let client = self.cluster.client()?.without_waiting_for_quorum();
        let before = leader_status(&client).await?;
        let leaderless =
            || CliError::NotSo("there is no leader; `holdfast status` says why, and what to do".into());
        let from = before.current_leader.clone().ok_or_else(leaderless)?;

        let is_leader_already = self.to.as_deref() == Some(from.as_str());
        if !is_leader_already {
            let body = match &self.to {
                Some(to) => json!({ "to": to }),
                None => json!({}),
            };
            let _: serde_json::Value = client.post("/api/cluster/transfer", &body, Repeat::Never).await?;
        }
        let leader = self.wait_for_new_leader(&client, &from, before.term).await?;

        if self.cluster.json {
            print::json(&json!({ "from": from, "leader": leader }));
        } else if is_leader_already && leader == from {
            print::out(&format!("{leader} is the leader already, so nothing was changed"));
        } else {
            print::out(&format!("{leader} is the leader (before: {from})"));
        }

        // A transfer starts an election, which any voter may win, even the previous leader. So the winner is checked.
        let has_succeeded = match &self.to {
            Some(to) => *to == leader,
            None => leader != from,
        };
        Ok(if has_succeeded { 0 } else { EXIT_NOT_SO })
    }

    /// Waits until an election has ended the leadership that `from` had in `term`, and returns the winner's name.
    ///
    /// If the user asked for the node that already leads, no election is awaited.
    async fn wait_for_new_leader(&self, client: &Client, from: &str, term: u64) -> Result<String, CliError> {
        let started = Instant::now();
        loop {
            if let Ok(status) = leader_status(client).await
                && status.role == Role::Leader
            {
                let was_elected = status.term > term || status.node_id != from;
                if was_elected || self.to.as_deref() == Some(from) {
                    return Ok(status.node_id);
                }
            }

            if started.elapsed() >= TRANSFER_LIMIT {
                return Err(CliError::CouldNotTell(format!(
                    "no new leader was elected within {} s",
                    TRANSFER_LIMIT.as_secs()
                )));
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }
}
