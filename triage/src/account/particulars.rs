//! The wording of causes whose particulars are in the view: which worker, which link, which date.
//!
//! A [`Wording`] replaces parts of the default text, which the table of causes in `fault::cause` has for each cause.

use super::{NextStep, Situation, Wording};
use crate::detectors::{bad_worker, worker_held};
use crate::evidence::cluster_view::{ClusterView, Hearing};
use crate::fault::cause::Cause;
use crate::fault::finding::Finding;
use crate::fault::words::capitalized;
use crate::ledger::Role;
use program::headline::{fill, in_words};

/// Returns `None` for a cause that is not listed here, or if the view adds nothing to the table of causes.
pub(super) fn wording(situation: &Situation<'_>) -> Option<Wording> {
    let Situation { finding, view, .. } = *situation;
    match finding.cause {
        Cause::WorkerHeld => held_workers(view),
        Cause::BadWorker => bad_workers(view),
        Cause::Partition => single_link(finding, view),
        Cause::ClientPath if finding.nodes.is_empty() => Some(super::client_address::wording(view)),
        Cause::ClientPath => path_from_monitor(situation),
        Cause::DiskStalled => stalled_disk(finding, view),
        Cause::Expiring => first_expiry(finding),
        Cause::ForgottenVoter => Some(Wording {
            no_repair: Some("only an operator knows whether the node is gone for good".into()),
            ..Wording::default()
        }),
        _ => None,
    }
}

fn with_title(title: String) -> Wording {
    Wording { title: Some(title), ..Wording::default() }
}

fn held_workers(view: &ClusterView) -> Option<Wording> {
    let ids = Vec::from_iter(worker_held::held(view)?.keys().cloned());
    let title = "[Worker|Workers] NAMES can't run [its|their] tasks, so other workers run them";

    Some(Wording {
        no_repair: Some("the fault is on the worker's host. Holdfast keeps tasks away from it".into()),
        ..with_title(fill(title, "NAMES", &ids, ""))
    })
}

fn bad_workers(view: &ClusterView) -> Option<Wording> {
    let ids = Vec::from_iter(bad_worker::bad_workers(view).iter().map(|bad| bad.worker_id.clone()));
    if ids.is_empty() {
        return None;
    }

    let title = "[Worker|Workers] NAMES [fails|fail] tasks that the other workers pass";
    Some(Wording {
        no_repair: Some("Holdfast does not repair the workers' hosts".into()),
        ..with_title(fill(title, "NAMES", &ids, ""))
    })
}

/// Words a partition as one broken link, if the finding names two nodes and there are others that all hear both.
///
/// The word of those others is enough, because an observer at one end of the link gets no report from the far end.
fn single_link(finding: &Finding, view: &ClusterView) -> Option<Wording> {
    let [one, other] = &finding.nodes[..] else { return None };
    let with_third_nodes =
        || view.links.iter().filter(|link| finding.names(&link.from) != finding.names(&link.to));
    let mut from_third_nodes = with_third_nodes().filter(|link| finding.names(&link.to)).peekable();

    let are_both_heard =
        from_third_nodes.peek().is_some() && from_third_nodes.all(|link| link.hearing == Hearing::Hears);
    if !are_both_heard || with_third_nodes().any(|link| link.hearing == Hearing::Silent) {
        return None;
    }

    Some(Wording {
        next_step: Some(NextStep::by_hand(format!(
            "Repair the network between {one} and {other}. Restart nothing: the nodes catch up by themselves."
        ))),
        ..with_title(format!("The network link between {one} and {other} is broken"))
    })
}

/// Says that the monitor, rather than all clients, can't reach the nodes: a firewall may block the monitor alone.
/// Returns `None` for other observers, and during an outage, which shows that other clients are affected too.
fn path_from_monitor(situation: &Situation<'_>) -> Option<Wording> {
    if situation.role != Role::Monitor || situation.stops_service {
        return None;
    }

    let nodes = in_words(&situation.finding.nodes);
    Some(Wording {
        next_step: Some(NextStep::by_hand(format!(
            "Check the firewall and the network between the monitor's host and {nodes}. Other clients may be \
             blocked in the same way."
        ))),
        ..with_title(format!("The monitor can't reach {nodes}, though the other nodes can"))
    })
}

/// Tells the operator that a restart is safe, but only if the cluster provably works without these nodes: it accepts
/// tasks, another node leads, and the other voters that can store entries are a majority.
fn stalled_disk(finding: &Finding, view: &ClusterView) -> Option<Wording> {
    let other_copies = view.quorum.copies.iter().filter(|name| !finding.names(name)).count();
    let has_other_leader = view.leader.as_ref().is_some_and(|leader| !finding.names(leader));
    if !view.service.state.accepts_tasks() || !has_other_leader || other_copies < view.quorum.majority {
        return None;
    }

    let nodes = in_words(&finding.nodes);
    let step = format!(
        "On the host of {nodes}, look for disk errors with `sudo dmesg -T`. The cluster works without {nodes}, so a \
         restart is safe, but it helps only once the disk answers again."
    );
    Some(Wording { next_step: Some(NextStep::by_hand(step)), ..Wording::default() })
}

/// Uses the first line of evidence as the title. That line names the credential that expires first, and its date.
fn first_expiry(finding: &Finding) -> Option<Wording> {
    let (first, others) = finding.evidence.split_first()?;
    let more = if others.is_empty() { "" } else { ", and others within two weeks" };
    Some(with_title(capitalized(first, &[]) + more))
}
