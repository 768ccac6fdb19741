//! Tries the names and connections that a site needs, from the operator's machine and from each host.

use super::apply::{HOSTS_AT_ONCE, Run};
use crate::{CliError, print};
use futures_util::StreamExt;
use futures_util::future::join_all;
use site::compare::Findings;
use site::network::{Reach, Target, between_hosts, from_operator};
use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::net::{TcpStream, lookup_host};

/// Long enough for two lost packets.
const CONNECT_LIMIT: Duration = Duration::from_secs(5);
const OPERATOR: &str = "this machine";

#[derive(Debug, clap::Args)]
pub struct ProbeCommand {
    #[arg(value_name = "HOST:PORT")]
    addresses: Vec<String>,
}

impl ProbeCommand {
    pub async fn run(self) -> Result<u8, CliError> {
        print::json(&join_all(self.addresses.into_iter().map(try_to_reach)).await);
        Ok(0)
    }
}

/// Connects directly, and sends nothing.
async fn try_to_reach(address: String) -> Reach {
    // A site's programs listen on IPv4 alone.
    let found = lookup_host(address).await.ok().and_then(|mut all| all.find(SocketAddr::is_ipv4));
    let Some(address) = found else { return Reach::UnknownName };
    if address.ip().is_loopback() {
        return Reach::Loopback;
    }

    match tokio::time::timeout(CONNECT_LIMIT, TcpStream::connect(address)).await {
        Ok(Ok(_)) => Reach::Answered,
        Ok(Err(error)) if error.kind() == ErrorKind::ConnectionRefused => Reach::Answered,
        Ok(Err(error)) => Reach::Blocked(error.to_string()),
        Err(_) => Reach::Blocked(format!("no answer within {} s", CONNECT_LIMIT.as_secs())),
    }
}

/// What is wrong with a connection, in the order in which it is reported.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Fault {
    UnknownName(String),
    Loopback(String),
    Blocked { address: String, why: String },
}

impl Fault {
    fn of(target: &Target, reach: Reach) -> Option<Fault> {
        match reach {
            Reach::Answered => None,
            Reach::UnknownName => Some(Fault::UnknownName(target.name.clone())),
            Reach::Loopback => Some(Fault::Loopback(target.name.clone())),
            Reach::Blocked(why) => Some(Fault::Blocked { address: target.address(), why }),
        }
    }

    fn describe(&self, callers: &str) -> String {
        match self {
            Fault::UnknownName(name) => format!("{name}: the name has no IPv4 address on {callers}"),
            Fault::Loopback(name) => {
                format!("{name}: the name leads to a loopback address on {callers}. Correct /etc/hosts there")
            }
            Fault::Blocked { address, why } => format!(
                "{address} can't be reached from {callers} ({}). Open that port in the firewall",
                print::visible(why)
            ),
        }
    }
}

/// Each fault with the machines that have it.
type Faults = BTreeMap<Fault, BTreeSet<String>>;

/// A line for each connection that would fail, followed by advice.
pub async fn faults(
    run: &Run,
    hosts: &BTreeMap<String, Findings>,
    has_cluster_answered: bool,
) -> Vec<String> {
    let mut faults = Faults::new();
    let own_targets = from_operator(&run.site.description, hosts, has_cluster_answered);
    let mut lines = try_from_here(&own_targets, has_cluster_answered, &mut faults).await;
    lines.extend(try_from_hosts(run, hosts, &mut faults).await);

    for (fault, callers) in &faults {
        lines.push(fault.describe(&Vec::from_iter(callers.iter().map(String::as_str)).join(", ")));
    }
    if faults.keys().any(|fault| matches!(fault, Fault::UnknownName(_))) {
        lines.push(
            "An alias in ~/.ssh/config is not enough: the hosts call each other by these names. In site.json, list \
             each host by a name that all of them resolve, or by its IPv4 address."
                .into(),
        );
    }
    if faults.keys().any(|fault| matches!(fault, Fault::Blocked { .. })) {
        lines.push(
            "If a port opens only once its program runs, use `apply` or `restore` with --no-network-check."
                .into(),
        );
    }
    lines
}

/// Also returns a line if a proxy is in the way.
async fn try_from_here(targets: &[Target], has_cluster_answered: bool, faults: &mut Faults) -> Vec<String> {
    let reached = join_all(targets.iter().map(|target| try_to_reach(target.address()))).await;

    let mut needless_proxy = BTreeMap::<String, BTreeSet<&str>>::new();
    for (target, reach) in targets.iter().zip(reached) {
        // The operator may work on one of the hosts.
        let reach = if reach == Reach::Loopback { Reach::Answered } else { reach };
        let proxy = client::http::proxy_note(&format!("https://{}", target.address()));

        // A proxy answers alike whether it can't reach a host or nothing listens there yet, so it can't be tried.
        if proxy.is_empty() {
            if let Some(fault) = Fault::of(target, reach) {
                faults.entry(fault).or_default().insert(OPERATOR.into());
            }
        } else if !has_cluster_answered && reach == Reach::Answered {
            needless_proxy.entry(proxy).or_default().insert(&target.name);
        } else if !has_cluster_answered {
            print::say(&format!(
                "warning: can't tell whether {OPERATOR} reaches {}{proxy}",
                target.address()
            ));
        }
    }

    let line = |(proxy, names): (String, BTreeSet<&str>)| {
        let names = Vec::from_iter(names).join(",");
        format!(
            "{OPERATOR} reaches the hosts directly, but its requests would take a detour{proxy}. On {OPERATOR}, run:\n    \
             export no_proxy=\"{names},${{NO_PROXY:-$no_proxy}}\"; export NO_PROXY=\"$no_proxy\""
        )
    };
    needless_proxy.into_iter().map(line).collect()
}

/// Also returns a line for each host that could not try.
async fn try_from_hosts(run: &Run, hosts: &BTreeMap<String, Findings>, faults: &mut Faults) -> Vec<String> {
    let mut connections = between_hosts(&run.site.description, hosts);
    connections.retain(|host, _| hosts[host].is_current);

    let asked = connections.iter().map(|(host, targets)| async move {
        let addresses = Vec::from_iter(targets.iter().map(Target::address)).join(" ");
        let command = format!("holdfast site probe {addresses}");
        (host, targets, run.remote(host).json::<Vec<Reach>>(&command, tokio::io::empty()).await)
    });
    let answers: Vec<_> = futures_util::stream::iter(asked).buffered(HOSTS_AT_ONCE).collect().await;

    let mut lines = Vec::new();
    for (host, targets, answer) in answers {
        let reached = answer.unwrap_or_else(|error| {
            lines.push(format!("{host}: {error}"));
            Vec::new()
        });
        for (target, reach) in targets.iter().zip(reached) {
            // Debian gives a machine's own name a loopback address.
            let is_own_name = reach == Reach::Loopback && target.host == *host;
            if !is_own_name && let Some(fault) = Fault::of(target, reach) {
                faults.entry(fault).or_default().insert(host.clone());
            }
        }
    }
    lines
}
