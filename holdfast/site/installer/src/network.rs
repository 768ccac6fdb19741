//! Tries the names and connections that a site needs, from the operator's machine and from each host.
//!
//! `site::network` decides which connections to try. A host tries its connections with `holdfast site probe`.
//!
//! `has_cluster_answered` is true if the leader has answered a request from the operator's machine during this command.

use super::apply::{HOSTS_AT_ONCE, SiteRun};
use cli_base::{CliError, print};
use futures_util::StreamExt;
use futures_util::future::join_all;
use site::compare::Findings;
use site::network::{Reach, Target, between_hosts, from_operator};
use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::net::{TcpStream, lookup_host};

/// How long a connection may take to open. This is long enough for two lost packets.
const CONNECT_LIMIT: Duration = Duration::from_secs(5);
/// What messages call the operator's machine.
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

/// Opens a TCP connection to `address`, without a proxy, and sends nothing.
async fn try_to_reach(address: String) -> Reach {
    // A site's programs listen on IPv4 alone.
    let Ok(mut resolved) = lookup_host(address).await else { return Reach::UnknownName };
    let Some(address) = resolved.find(SocketAddr::is_ipv4) else { return Reach::UnknownName };
    if address.ip().is_loopback() {
        return Reach::Loopback;
    }

    match tokio::time::timeout(CONNECT_LIMIT, TcpStream::connect(address)).await {
        Ok(Ok(_)) => Reach::Answered,
        // A refusal shows that the host can be reached. The program that will listen there may not run yet.
        Ok(Err(error)) if error.kind() == ErrorKind::ConnectionRefused => Reach::Answered,
        Ok(Err(error)) => Reach::Blocked(error.to_string()),
        Err(_) => Reach::Blocked(format!("no answer within {} s", CONNECT_LIMIT.as_secs())),
    }
}

/// What is wrong with a connection. Faults are reported in the order of these variants.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Fault {
    UnknownName(String),
    Loopback(String),
    Blocked { address: String, why: String },
}

impl Fault {
    /// Returns the fault that an attempt to reach `target` has shown, if any.
    fn from_reach(target: &Target, reach: Reach) -> Option<Fault> {
        match reach {
            Reach::Answered => None,
            Reach::UnknownName => Some(Fault::UnknownName(target.name.clone())),
            Reach::Loopback => Some(Fault::Loopback(target.name.clone())),
            Reach::Blocked(why) => Some(Fault::Blocked { address: target.address(), why }),
        }
    }

    /// Returns the message for the operator. `machines` lists the machines whose connections have this fault.
    fn describe(&self, machines: &str) -> String {
        match self {
            Fault::UnknownName(name) => format!("{name}: the name has no IPv4 address on {machines}"),
            Fault::Loopback(name) => {
                format!(
                    "{name}: the name leads to a loopback address on {machines}. Correct /etc/hosts there"
                )
            }
            Fault::Blocked { address, why } => format!(
                "{address} can't be reached from {machines} ({}). Open that port in the firewall",
                print::visible(why)
            ),
        }
    }
}

/// Each fault, with the machines on which it occurs.
type MachinesByFault = BTreeMap<Fault, BTreeSet<String>>;

/// Tries the connections. Returns a line for each one that would fail, followed by advice.
pub async fn faults(
    run: &SiteRun,
    hosts: &BTreeMap<String, Findings>,
    has_cluster_answered: bool,
) -> Vec<String> {
    let mut faults = MachinesByFault::new();
    let operator_targets = from_operator(&run.site.description, hosts, has_cluster_answered);
    let mut lines = try_from_here(&operator_targets, has_cluster_answered, &mut faults).await;
    lines.extend(try_from_hosts(run, hosts, &mut faults).await);

    for (fault, machines) in &faults {
        let machines = Vec::from_iter(machines.iter().map(String::as_str)).join(", ");
        lines.push(fault.describe(&machines));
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

/// Tries `targets` from the operator's machine, and adds the failures to `faults`. Returns a line for each proxy that
/// requests would use although the hosts can be reached directly.
async fn try_from_here(
    targets: &[Target],
    has_cluster_answered: bool,
    faults: &mut MachinesByFault,
) -> Vec<String> {
    let reached = join_all(targets.iter().map(|target| try_to_reach(target.address()))).await;

    let mut needless_proxies = BTreeMap::<String, BTreeSet<&str>>::new();
    for (target, reach) in targets.iter().zip(reached) {
        // A loopback address is no fault here, because the operator may work on one of the hosts.
        let reach = if reach == Reach::Loopback { Reach::Answered } else { reach };

        let Some(proxy_note) = proxy_note_for(target) else {
            if let Some(fault) = Fault::from_reach(target, reach) {
                faults.entry(fault).or_default().insert(OPERATOR.into());
            }
            continue;
        };

        // Requests to this target go through a proxy, but `reach` is about a direct connection. The route through the
        // proxy can't be tried: a proxy gives the same answer when it can't reach a host as when nothing listens there
        // yet. Only an answer from the cluster shows that the route works.
        if has_cluster_answered {
            continue;
        }

        // The proxy may or may not work. If the direct connection does, the operator can avoid the proxy.
        if reach == Reach::Answered {
            needless_proxies.entry(proxy_note).or_default().insert(&target.name);
        } else {
            print::say(&format!(
                "warning: can't tell whether {OPERATOR} reaches {}{proxy_note}",
                target.address()
            ));
        }
    }

    needless_proxies
        .into_iter()
        .map(|(proxy_note, names)| advice_to_avoid_proxy(&proxy_note, names))
        .collect()
}

/// Returns the words that name, in a message, the proxy that requests to `target` would use. Returns `None` if they
/// would use no proxy.
fn proxy_note_for(target: &Target) -> Option<String> {
    let note = client::http::proxy_note(&format!("https://{}", target.address()));
    if note.is_empty() { None } else { Some(note) }
}

/// Tells the operator how to reach the hosts in `names` without the proxy.
fn advice_to_avoid_proxy(proxy_note: &str, names: BTreeSet<&str>) -> String {
    let names = Vec::from_iter(names).join(",");
    format!(
        "{OPERATOR} reaches the hosts directly, but its requests would take a detour{proxy_note}. On {OPERATOR}, run:\n    \
         export no_proxy=\"{names},${{NO_PROXY:-$no_proxy}}\"; export NO_PROXY=\"$no_proxy\""
    )
}

/// Makes each host try its connections, and adds the failures to `faults`. Returns a line for each host that could not
/// run the probe.
async fn try_from_hosts(
    run: &SiteRun,
    hosts: &BTreeMap<String, Findings>,
    faults: &mut MachinesByFault,
) -> Vec<String> {
    let mut connections = between_hosts(&run.site.description, hosts);
    // Ask only the hosts whose package is later than 0.2.0, because that release lacks `holdfast site probe`.
    connections.retain(|host, _| hosts[host].is_current);

    let probes = connections.iter().map(|(host, targets)| async move {
        let addresses = Vec::from_iter(targets.iter().map(Target::address)).join(" ");
        let command = format!("holdfast site probe {addresses}");
        (host, run.remote(host).json::<Vec<Reach>>(&command, tokio::io::empty()).await)
    });
    let answers: Vec<_> = futures_util::stream::iter(probes).buffered(HOSTS_AT_ONCE).collect().await;

    let mut lines = Vec::new();
    for (host, answer) in answers {
        let reached = match answer {
            Ok(reached) => reached,
            Err(error) => {
                lines.push(format!("{host}: {error}"));
                continue;
            }
        };
        for (target, reach) in connections[host].iter().zip(reached) {
            // Debian gives a machine's own name a loopback address, so that is no fault.
            let is_own_name = reach == Reach::Loopback && target.host == *host;
            if !is_own_name && let Some(fault) = Fault::from_reach(target, reach) {
                faults.entry(fault).or_default().insert(host.clone());
            }
        }
    }
    lines
}
