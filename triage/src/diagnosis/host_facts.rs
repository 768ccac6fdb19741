//! PURE. Refines the cause of a node's silence with what the node's host knows about the process.
//!
//! Over the network, a crash and an orderly stop can look alike. Only the host can tell them apart.
//!
//! Facts about a node have three sources. From the nearest to the most distant, they are:
//!
//! 1. the observer's own inspection of the host;
//! 2. the recovery daemons that *guard* the node, which means that they can see and start its process;
//! 3. all other recovery daemons.
//!
//! Only the nearest source that has any facts is used, because a more distant source may be out of date. For example,
//! another daemon may still report an earlier orderly stop of a node that has since restarted and crashed.

use crate::evidence::cluster_view::ClusterView;
use crate::evidence::host_facts::{HostFact, Process};
use crate::fault::cause::Cause;
use crate::fault::finding::Finding;
use api::service::CheckIn;

/// Replaces the finding's cause with a more exact one, if the facts about its node show one. `inspected` has the facts
/// from the observer's own inspection.
pub(crate) fn refine(finding: &mut Finding, view: &ClusterView, inspected: &[HostFact]) {
    let [node] = &finding.nodes[..] else { return };
    let is_silent = view.report_of(node).is_none();
    for fact in nearest_facts(node, view, inspected) {
        let cause_on_host = fact.process.cause();
        let may_blame_process = fact.is_confirmed && is_silent;
        let is_more_exact = match (finding.cause, cause_on_host) {
            // A process problem can look like a network problem: a hung process stops accepting connections once its
            // listen queue is full, and a container that has ended loses its DNS name. The process is blamed only if
            // the host has confirmed the fact and the node gives no report.
            (
                Cause::Unreachable | Cause::Names | Cause::ClientPath,
                Cause::Crashed | Cause::CrashLoop | Cause::Hung,
            ) => may_blame_process,
            (Cause::Names, Cause::Stopped) => may_blame_process,
            // The process is already blamed, and the fact only adds detail, so it needs no confirmation.
            (Cause::Crashed, Cause::CrashLoop | Cause::Stopped) | (Cause::Hung, Cause::Cpu) => true,
            _ => false,
        };
        if is_more_exact && let Some(evidence) = fact.evidence {
            finding.cause = cause_on_host;
            finding.kind = finding.cause.kind();
            finding.evidence.insert(0, evidence);
        }
    }
}

/// The facts about `node` from the nearest source that has any.
fn nearest_facts(node: &String, view: &ClusterView, inspected: &[HostFact]) -> Vec<HostFact> {
    let inspected_here: Vec<HostFact> = inspected.iter().filter(|fact| fact.node == *node).cloned().collect();
    let mut from_guards = Vec::new();
    let mut from_other_daemons = Vec::new();
    for daemon in view.live_daemons() {
        let source = if view.guards(daemon, node) { &mut from_guards } else { &mut from_other_daemons };
        source.extend(facts_from_daemon(daemon, node, view));
    }

    let nearest_first = [inspected_here, from_guards, from_other_daemons];
    nearest_first.into_iter().find(|facts| !facts.is_empty()).unwrap_or_default()
}

/// The facts about `node` in a daemon's check-in. Open incidents give confirmed facts, but only if the daemon guards the
/// node. The daemon's repairs give unconfirmed facts.
fn facts_from_daemon(daemon: &CheckIn, node: &String, view: &ClusterView) -> Vec<HostFact> {
    let mut facts = Vec::new();

    if let Some(state) = view.state_of(daemon)
        && state.guards.contains(node)
    {
        for incident in &state.incidents {
            if incident.nodes.contains(node)
                && let Some(process) = Process::parse(&incident.cause)
            {
                let evidence = Some(incident.evidence.clone());
                facts.push(HostFact { node: node.clone(), process, evidence, is_confirmed: true });
            }
        }
    }

    for repair in view.repairs_of(daemon) {
        if repair.nodes.contains(node)
            && let Some(process) = Process::parse(&repair.cause)
        {
            let evidence = repair.host_evidence.clone();
            facts.push(HostFact { node: node.clone(), process, evidence, is_confirmed: false });
        }
    }
    facts
}
