//! `holdfast drill`: causes a failure on purpose, in the local stack or in a node on this host, or sends a test alert.
//!
//! A drill on a real cluster talks only to the nodes. The nodes pass the drill's announcement on to the monitor and the
//! recovery daemons, and relay what the daemons do. A named lease keeps two drills from running at once.

mod alertmanager;
mod fault;
mod host;
mod page;

use crate::local_stack::StackArgs;
use api::ErrorCode;
use api::cluster::{Member, NamedLease, NamedLeaseRequest};
use api::protection::Answer;
use cli_base::style::{Palette, Tone};
use cli_base::{CliError, ClusterArgs, print};
use client::{Client, ClientError, Repeat};
use stack::announcement::Announcement;
use stack::drill::Fault;
use stack::layout::NodePlace;
use stack::up::Stop;
use std::time::Duration;
use triage::observer::Round;

/// How long the lease lasts without a renewal, and so how long it outlasts a drill that was killed.
const LEASE_TTL: Duration = Duration::from_secs(20);
/// How long one node may take to answer.
const ANSWER_LIMIT: Duration = Duration::from_secs(3);

#[derive(Debug, Clone, Copy, clap::ValueEnum)]
enum Kind {
    /// The node's process is killed.
    Crash,
    /// The node's process is frozen.
    Hang,
    /// Bits flip in the leader's database; only in the local stack.
    Database,
    /// Bits flip in the leader's Raft log; only in the local stack.
    Log,
    /// A test alert is sent along every configured path.
    Page,
    /// A follower is frozen, and is repaired only once Alertmanager has told its recovery daemon.
    Alertmanager,
}

#[derive(Debug, clap::Args)]
pub struct DrillCommand {
    /// What happens: crash, hang, database, log, page or alertmanager.
    fault: Kind,
    /// The name of the node to crash or freeze in a real cluster; it must run on this host.
    #[arg(value_name = "NODE", conflicts_with_all = ["node", "data"])]
    name: Option<String>,
    /// The same as NODE.
    #[arg(long, value_name = "NODE", allow_hyphen_values = true, conflicts_with = "data")]
    node: Option<String>,
    /// Do not ask for confirmation.
    #[arg(long)]
    yes: bool,
    /// How long to wait for the test alert, or for the repair of NODE before the fault is undone.
    #[arg(long, value_name = "N", default_value_t = 120, value_parser = clap::value_parser!(u64).range(1..=3600))]
    timeout_seconds: u64,
    #[command(flatten)]
    stack: StackArgs,
    #[command(flatten)]
    cluster: ClusterArgs,
}

impl DrillCommand {
    pub async fn run(mut self) -> Result<u8, CliError> {
        // The node can be named by a positional argument or by `--node`.
        self.node = self.name.take().or(self.node);

        let limit = Duration::from_secs(self.timeout_seconds);
        let usage_error = |why: &str| Err(CliError::Usage(why.into()));
        let fault = match self.fault {
            Kind::Crash => Fault::Crash,
            Kind::Hang | Kind::Alertmanager => Fault::Hang,
            Kind::Database => Fault::Database,
            Kind::Log => Fault::Log,
            Kind::Page if self.node.is_some() || self.stack.data.is_some() => {
                return usage_error(
                    "a page drill takes neither --node nor --data; name the cluster with --coordinators",
                );
            }
            Kind::Page => return page::run(&Cluster::find(self.cluster).await?, limit).await,
        };

        // Only the command line counts here. Addresses from a profile or a variable don't select a real cluster.
        let names_a_cluster =
            std::env::args_os().any(|word| word.as_encoded_bytes().starts_with(b"--coordinators"));
        let tests_alertmanager = matches!(self.fault, Kind::Alertmanager);
        if self.node.is_none() && !names_a_cluster {
            if tests_alertmanager {
                return self.test_local_alertmanager(limit).await;
            }
            return self.run_in_local_stack(fault).await;
        }

        if matches!(fault, Fault::Database | Fault::Log) {
            return usage_error(
                "this drill damages data, so it runs only in the stack that `holdfast up` started",
            );
        }
        let Some(node) = &self.node else {
            return usage_error(
                "on a real cluster, run the drill on a node's host and name that node with --node; for the stack that `holdfast up` started, leave out --coordinators",
            );
        };
        let cluster = Cluster::find(self.cluster).await?;
        if tests_alertmanager {
            return alertmanager::run(&cluster, node, self.yes, limit).await;
        }
        fault::run(&cluster, fault, node, self.yes, limit).await
    }

    /// Runs the drill of Alertmanager on a follower of the stack that `holdfast up` started.
    async fn test_local_alertmanager(self, limit: Duration) -> Result<u8, CliError> {
        let (layout, _only_drill) = stack::drill::reserve_observed_stack(&self.stack.data())?;

        let mut args = self.cluster;
        args.coordinators = layout.node_places().iter().map(NodePlace::address).collect();
        args.token_file = None;
        args.ca = None;
        let cluster = Cluster::find(args).await?;

        let status: api::cluster::Status = cluster.client.get("/api/status").await.map_err(refused)?;
        let follower = status.voters.iter().find(|voter| Some(*voter) != status.current_leader.as_ref());
        let Some(follower) = follower else {
            return Err(refused("the cluster can't lose its only voter; start a stack with --nodes 3"));
        };

        let is_confirmed = true;
        alertmanager::run(&cluster, follower, is_confirmed, limit).await
    }

    /// Causes the fault in the stack that `holdfast up` started, and prints the drill's report.
    async fn run_in_local_stack(self, fault: Fault) -> Result<u8, CliError> {
        let mut stop = Stop::listen()?;
        let data = self.stack.data();
        let report = tokio::select! {
            report = stack::drill::run(&data, fault) => report?,
            why = stop.recv() => return Err(stack::Error::Interrupted(why).into()),
        };

        if self.cluster.json {
            print::json(&report)
        } else {
            print::out(&print::visible(&report.to_string()))
        }
        report.outcome()?;
        Ok(0)
    }
}

/// Returns the error of a drill that ends before it has caused a failure or sent an alert.
fn refused(why: impl std::fmt::Display) -> CliError {
    CliError::CouldNotTell(print::visible(&format!("the drill was not run: {why}")))
}

/// Prints one line of a drill's result, after a word that says whether that part has passed.
fn print_result(answer: Answer, text: &str) {
    let (tone, mark) = match answer {
        Answer::Yes => (Tone::Good, "passed"),
        Answer::No => (Tone::Bad, "FAILED"),
        Answer::NotSetUp | Answer::Unknown => (Tone::Warn, "unknown"),
    };
    let mark = Palette::of_stdout().paint(tone, &format!("{mark:<8}"));
    print::out(&format!("{mark} {}", print::visible(text)));
}

/// The real cluster that a drill runs on.
struct Cluster {
    id: String,
    /// A client for the addresses that the user gave.
    client: Client,
    /// The members that answer as nodes of this cluster.
    nodes: Vec<Node>,
    /// The addresses of all members, including those that don't answer.
    addresses: Vec<String>,
    /// True if the drill prints its result as JSON.
    prints_json: bool,
}

/// A member of the cluster, with a client that calls only this member.
struct Node {
    id: String,
    client: Client,
}

impl Cluster {
    /// Asks the leader for the members, and checks which of them answer.
    async fn find(args: ClusterArgs) -> Result<Cluster, CliError> {
        let client = args.client()?;
        let members = cli_base::leader::fetch_from_leader(&client).await.map_err(refused)?.members;
        let status: api::cluster::Status = client.get("/api/status").await.map_err(refused)?;
        let cluster_id = status.cluster_id.unwrap_or_default();

        let mut nodes = Vec::new();
        let mut addresses = Vec::new();
        for Member { node_id, address, .. } in members {
            let Some(address) = address else { continue };
            if client.with_deadline(ANSWER_LIMIT).confirm_peer(&address, &cluster_id).await.is_ok() {
                nodes.push(Node { id: node_id, client: client.at(&address).with_deadline(ANSWER_LIMIT) });
            }
            addresses.push(address);
        }

        Ok(Cluster { id: cluster_id, client, nodes, addresses, prints_json: args.json })
    }

    /// Collects and diagnoses the nodes' reports. While they show trouble without a known cause, keeps watching for up
    /// to `limit`. With a `limit` of zero, the reports are collected once.
    async fn observe(&self, limit: Duration) -> Result<Round, CliError> {
        cli_base::verdict::observe_with(&self.client, self.addresses.clone(), Some(&self.id), limit).await
    }

    /// Tells the nodes that a drill of this `kind` is under way on `node`, until the announcement is ended or dropped.
    async fn announce(&self, kind: &str, node: &str) -> Announcement {
        let clients = self.nodes.iter().map(|member| member.client.clone()).collect();
        Announcement::begin(clients, kind, node, cli_base::authorship::author()).await
    }

    /// Takes the lease that excludes other drills, runs `drill`, and releases the lease. `drill` must renew the lease.
    async fn exclusively<T>(&self, drill: impl Future<Output = Result<T, CliError>>) -> Result<T, CliError> {
        hold_lease(&self.client, LEASE_TTL).await.map_err(|error| match error.code() {
            Some(ErrorCode::LeaseHeld) => refused(format!("another drill is under way ({error})")),
            _ => refused(error),
        })?;

        let outcome = drill.await;

        // If the release fails, the lease expires by itself.
        let _ = hold_lease(&self.client.with_deadline(ANSWER_LIMIT), Duration::ZERO).await;
        outcome
    }
}

/// Takes or renews the drills' lease, or releases it if `ttl` is zero.
async fn hold_lease(client: &Client, ttl: Duration) -> Result<NamedLease, ClientError> {
    // Without the nonce, two drills by the same user would count as one holder.
    static NONCE: std::sync::LazyLock<ulid::Ulid> = std::sync::LazyLock::new(ulid::Ulid::generate);

    let holder = format!("{} {}", cli_base::authorship::author(), *NONCE);
    let request = NamedLeaseRequest { holder, ttl_ms: ttl.as_millis() as u64 };
    client.post("/api/leases/holdfast-drill", &request, Repeat::Idempotent).await
}
