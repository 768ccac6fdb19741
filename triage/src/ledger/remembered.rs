//! Keeps an incident shown while its fault pauses, or while the evidence for it can't get through.

use super::entry::{Detection, Entry};
use super::key::Subject;
use crate::diagnosis::stops_service;
use crate::evidence::cluster_view::{ClusterView, Hearing, NodeView};
use crate::evidence::report::{ScrapeFailure, seconds_between};
use crate::fault::cause::{Cause, Place, Property};
use crate::fault::detail::Detail;
use crate::fault::finding::{FaultKind, Finding, Severity, overlap};

/// How long a faulty or slow link is blamed for the lack of the measurements that would show it.
const UNMEASURED_LINK_SECONDS: f64 = 60.0;

/// How long timed-out requests alone keep an unreachable host's incident open. Detectors confirm a lasting fault sooner.
const UNANSWERED_SECONDS: f64 = 15.0;

impl Entry {
    /// The finding that keeps this incident visible although this round's detectors did not find it: the fault comes
    /// and goes, its worker still reports it, or it is one of a disk whose node does not write enough to show it.
    pub(super) fn remembered(&self, view: &ClusterView, detected: &[Finding]) -> Option<Finding> {
        // A stored record ends when the daemon's plan does, and that may be during a pause of an intermittent fault. So
        // the end is ignored as long as every round still shows the incident.
        if self.end_unless_shown().is_some() {
            return None;
        }
        let detection = self.last_detection.as_ref()?;

        let mut finding = self.finding.clone();
        let is_pause =
            self.is_flapping(view) && self.flapping.remembers(detection.at, self.cooling_period(), view);
        let may_persist =
            is_pause || self.is_link_unmeasured(detection, view) || self.is_host_still_silent(view);
        let is_unchallenged = || !detected.iter().any(|found| self.gives_way_to(found, view));
        let why = if may_persist && is_unchallenged() {
            finding.severity = finding.severity.min(Severity::Warning);
            "as last seen; it comes and goes"
        } else if self.are_workers_on_probation(detection, detected, view) && is_unchallenged() {
            finding.detail = Detail::WorkersReleased(detection.workers.clone());
            "as last seen; the hold has ended"
        } else if self.is_disk_unmeasured(detection, view) && is_unchallenged() {
            "as last seen; there is still no leader"
        } else if matches!(finding.cause, Cause::DiskFull | Cause::DiskLow) {
            finding.nodes.retain(|name| self.is_disk_state_unknown(name, view, detected));
            if finding.nodes.is_empty() {
                return None;
            }
            "as last seen; the node does not serve now"
        } else {
            return None;
        };

        Some(Finding { evidence: vec![format!("{} ({why})", detection.evidence)], ..finding })
    }

    /// While bad links keep the service down, adds the nodes that the incident has named during this outage. Which of those
    /// links carry a packet in one round is chance, and a change of nodes would be news to people.
    pub(super) fn keep_nodes_of_outage(&self, finding: &mut Finding, view: &ClusterView) {
        let Some(outage_began_at) = self.life.critical_since() else { return };
        if !finding.cause.is_between_nodes() || finding.nodes.is_empty() || !stops_service(finding, view) {
            return;
        }

        for signal in self.signals.iter().filter(|signal| signal.is_shown_since(outage_began_at)) {
            let Subject { cause, nodes, .. } = signal.subject();
            if cause.is_between_nodes() && !nodes.iter().any(|node| view.non_members.contains(node)) {
                finding.add_nodes(nodes);
            }
        }
    }

    /// Whether `found` is only one of the links of this incident's node, which is known to lose packets. Such a finding
    /// would also blame the healthy node at the other end.
    pub(super) fn covers_link(&self, found: &Finding, view: &ClusterView) -> bool {
        let is_its_link = found.cause == Cause::Partition
            && found.detail == Detail::OneLink
            && matches!(&self.finding.nodes[..], [node] if found.names(node));
        is_its_link && self.flapping.is_packet_loss() && self.remembered(view, &[]).is_some()
    }

    /// Whether the incident's workers have just been released, and one still reports trouble. One passed task releases a
    /// worker, so this may be only the first pause of its fault.
    fn are_workers_on_probation(
        &self,
        detection: &Detection,
        detected: &[Finding],
        view: &ClusterView,
    ) -> bool {
        // Without a leader, the release is not known for sure.
        let is_released = self.finding.cause == Cause::WorkerHeld && view.leader.is_some();
        let is_cooling = view.at.duration_since(detection.at) < self.cooling_period();

        // A graver condition than a note needs an incident of its own.
        let is_from_its_worker = |found: &&Finding| {
            let reporter = found.condition.as_ref().and_then(|condition| condition.worker_id.as_ref());
            reporter.is_some_and(|worker| detection.workers.contains(worker))
        };
        let gravest = detected.iter().filter(is_from_its_worker).map(|found| found.severity).max();

        is_released && is_cooling && gravest == Some(Severity::Info)
    }

    /// Whether the incident is about a faulty or slow link, and the reports or echoes that would show it don't get through.
    fn is_link_unmeasured(&self, detection: &Detection, view: &ClusterView) -> bool {
        let is_link = matches!(self.finding.cause, Cause::FaultyLink | Cause::SlowLink);
        let is_shown_link = is_link && self.is_shown();
        let is_recent = seconds_between(detection.at, view.at) < UNMEASURED_LINK_SECONDS;

        let is_unmeasured = |node: &NodeView| {
            let is_meant_to_run = node.stopped_at.is_none() && !view.is_planned_stop(node);
            is_meant_to_run && (node.report.is_none() || is_silent_to_a_peer(view, node.name()))
        };
        let mut own_nodes = self.finding.nodes.iter().filter_map(|name| member(view, name));

        is_shown_link && is_recent && own_nodes.any(is_unmeasured)
    }

    /// Whether the incident is about disks that have prevented an election, and there is still no leader. The nodes then sync
    /// only their votes, so a round between two of those shows nothing.
    fn is_disk_unmeasured(&self, detection: &Detection, view: &ClusterView) -> bool {
        let is_about_syncs = matches!(self.finding.cause, Cause::DiskStalled | Cause::SlowDisks);
        let is_same_outage = self.is_shown() && self.flapping.has_stopped_service() && view.leader.is_none();
        is_about_syncs && is_same_outage && view.at.duration_since(detection.at) < self.cooling_period()
    }

    /// Whether the incident is about one host that was cut off, and requests to it still time out. Under heavy loss, a
    /// single packet that reaches a peer makes the detectors start over.
    pub(super) fn is_host_still_silent(&self, view: &ClusterView) -> bool {
        let [name] = &self.finding.nodes[..] else { return false };
        let Some((node, detection)) = member(view, name).zip(self.last_detection.as_ref()) else {
            return false;
        };

        let is_shown_cut =
            matches!(self.finding.cause, Cause::Unreachable | Cause::Partition) && self.is_shown();
        let is_recent = seconds_between(detection.at, view.at) < UNANSWERED_SECONDS;
        let times_out = matches!(node.failure, Some(ScrapeFailure::TimedOut { .. }));
        is_shown_cut && is_recent && times_out && node.stopped_at.is_none() && !view.is_planned_stop(node)
    }

    /// Whether this round tells nothing about the disk of the node `name`. A node that does not serve gives no evidence
    /// that its disk has space again.
    fn is_disk_state_unknown(&self, name: &String, view: &ClusterView, detected: &[Finding]) -> bool {
        let is_out_of_service = member(view, name).is_some_and(|node| !node.takes_part());
        let has_disk_finding =
            detected.iter().any(|found| found.cause.place() == Place::Disk && found.names(name));
        is_out_of_service && !has_disk_finding
    }

    /// Whether the remembered finding must give way to one that the detectors have found.
    ///
    /// It stays beside unrelated findings, and above its own milder forms, so that the incident keeps its name. It must
    /// hide nothing else: a node that lacked CPU a moment ago may be unreachable now.
    fn gives_way_to(&self, found: &Finding, view: &ClusterView) -> bool {
        let remembered = self.finding.subject();
        if found.severity == Severity::Info {
            return found.cause == remembered.cause;
        }

        let is_explained = remembered.cause.explains(found.cause);
        let is_its_outage = found.cause == Cause::NoLeader && remembered.cause.is(Property::BlocksElection);
        if (is_explained && is_mild(found)) || is_its_outage {
            return false;
        }
        self.bond(found, view).is_some() || (is_explained && remembered.overlaps(found.subject()))
    }
}

/// Whether a remembered `cause` hides a finding on one of its nodes. The fault then lasts, although only its effect shows.
pub(super) fn hides(cause: &Finding, found: &Finding) -> bool {
    found.severity > Severity::Info
        && cause.cause.explains(found.cause)
        && is_mild(found)
        && overlap(&cause.nodes, &found.nodes)
}

/// Whether the finding is one that a remembered cause may stand above.
fn is_mild(found: &Finding) -> bool {
    found.kind == FaultKind::SlowFollower
        || matches!(found.cause, Cause::RepeatedElections | Cause::DiskLow | Cause::Unknown)
}

/// Whether a node that reports does not hear the node `name`.
fn is_silent_to_a_peer(view: &ClusterView, name: &str) -> bool {
    let mut links = view.reporting().filter_map(|(peer, _)| view.link(peer.name(), name));
    links.any(|link| link.hearing == Hearing::Silent)
}

/// The node of this name, unless it is known not to be a member.
fn member<'a>(view: &'a ClusterView, name: &String) -> Option<&'a NodeView> {
    if view.non_members.contains(name) {
        return None;
    }
    view.node(name)
}
