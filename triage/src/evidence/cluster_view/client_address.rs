//! PURE. Decides whether the address that clients use is *blocked*: its probes keep failing while the nodes serve.
//!
//! A load balancer or a Kubernetes Service drops nodes that are not ready, and takes some seconds to find them again. So
//! its failures count only from the moment when the nodes serve, and an outage of the cluster is never blamed on it.

use super::{ClusterView, Memory, NodeView, ServiceHealth, ServiceState};
use crate::evidence::client_probe::ClientProbe;
use crate::evidence::report::{Probe, seconds_between};
use api::probe::{Phase, ProbeFailure};
use jiff::Timestamp;

/// How long a load balancer may take to find the nodes that serve.
const CATCH_UP_SECONDS: f64 = 20.0;
/// A node that serves may still call itself not ready for this long after its start, while its peers look up its name.
const START_SECONDS: f64 = 60.0;
/// A pause of the cluster this short, such as an election, makes no load balancer drop its nodes.
const PAUSE_SECONDS: f64 = 5.0;
/// For this long, an accepted task shows that some clients have another way to the nodes.
const ACCEPTED_SECONDS: f64 = 300.0;

/// The address that clients use, while it is blocked.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BlockedAddress {
    /// `host:port`.
    pub address: String,
    pub failure: ProbeFailure,
    pub since: Timestamp,
}

/// Follows the probes of the clients' address from round to round.
#[derive(Debug, Default)]
pub(crate) struct ClientAddress {
    failing: Option<Failing>,
}

/// A series of failed probes for which the nodes are not to blame.
#[derive(Debug, Clone, Copy)]
struct Failing {
    since: Timestamp,
    /// The last round in which the nodes served.
    served_at: Timestamp,
}

impl ClientAddress {
    /// Judges this round's probe. If the address is blocked, says so in `view` and in its headline.
    pub(crate) fn judge(&mut self, view: &mut ClusterView, probe: Option<&ClientProbe>, memory: &Memory) {
        let earlier = self.failing.take();
        let Some(ClientProbe { address, probe }) = probe else { return };
        let Some(failure) = failure_of(probe, view) else { return };

        let accepts_tasks = view.service.state.accepts_tasks();
        let has_settled_node = view.reporting().any(|(_, it)| it.status.uptime_seconds >= START_SECONDS);
        self.failing = if accepts_tasks && view.passes_probe() && has_settled_node {
            Some(Failing { since: earlier.map_or(view.at, |earlier| earlier.since), served_at: view.at })
        } else {
            earlier.filter(|earlier| seconds_between(earlier.served_at, view.at) <= PAUSE_SECONDS)
        };
        let Some(Failing { since, .. }) = self.failing else { return };
        if seconds_between(since, view.at) < CATCH_UP_SECONDS {
            return;
        }

        let is_recent = |at: Timestamp| at > since && seconds_between(at, view.at) < ACCEPTED_SECONDS;
        let do_others_get_through = memory.accepted_at(view).is_some_and(is_recent);
        if accepts_tasks && !do_others_get_through {
            let state = ServiceState::NotServing;
            let headline = format!("{}: clients can't reach the cluster at {address}", state.title());
            view.service = ServiceHealth { state, headline, ..ServiceHealth::default() };
        }
        view.blocked_address = Some(BlockedAddress { address: address.clone(), failure, since });
    }
}

/// Why the probe would have failed a client.
fn failure_of(probe: &Probe, view: &ClusterView) -> Option<ProbeFailure> {
    if probe.passed || probe.failure.is_some() {
        return probe.failure.clone();
    }

    // Something has answered that does not know the probe. That is a node of an earlier release, if the cluster has one.
    // Otherwise it is another program, or the error page of a load balancer.
    let is_old = |node: &NodeView| node.probe.as_ref().is_some_and(|it| !it.passed && it.failure.is_none());
    let has_old_node = view.nodes.iter().any(is_old);
    (!has_old_node).then(|| Phase::Answer.failed("something answers there, but no node does"))
}
