//! Decides which recorded incident a fault belongs to, if no round has shown it as part of one.
//!
//! A daemon may repair a crash between two rounds, and a node may rebuild its database while the monitor is down. Such a
//! fault is known only from a report. Its signals were never followed, so times have to stand in for them.

use super::OBSERVER_LAG;
use super::joining::LastSeen;
use super::life::Cooling;
use crate::fault::cause::Cause;
use crate::fault::family::Family;
use crate::fault::finding::Finding;
use jiff::{SignedDuration, Timestamp};
use std::collections::BTreeMap;

/// How far from an incident's times an event may lie, and still be part of it.
pub const MARGIN: SignedDuration = SignedDuration::from_secs(15);

/// An incident that has a record.
#[derive(Debug, Clone, Copy)]
pub struct Recorded<'a> {
    pub last: LastSeen<'a>,
    pub started_at: Timestamp,
    pub detected_at: Timestamp,
    /// Whether a daemon has taken a step against its cause.
    pub has_daemon_acted: bool,
    /// When each of its hosts was last known to be unreachable.
    pub unreached_at: &'a BTreeMap<String, Timestamp>,
}

impl Recorded<'_> {
    /// Whether the reported fault continues this incident. Its signals get the shortest cooling.
    pub fn is_continued_by(self, finding: &Finding) -> bool {
        if !self.may_describe(finding) || self.started_at > finding.since + MARGIN {
            return false;
        }

        let last = self.last;
        let cooling = Cooling::default().period(last.subject.cause.may_flap());
        let was_cooling = last.end.is_some_and(|end| !end.is_repaired && finding.since <= end.at + cooling);
        if last.subject.shares_key(finding.subject()) {
            return last.was_open_for(finding) || was_cooling;
        }

        let is_outage = finding.cause.family() == Family::Outage;
        last.is_joined_by(finding, was_cooling)
            || (was_cooling && is_outage && last.shares_outages_with(finding))
    }

    /// Whether the repair of the reported fault may end this incident. Only a fault that flaps may change its kind, within one
    /// part of the system or into a bare outage.
    pub fn may_describe(self, finding: &Finding) -> bool {
        let recorded = self.last.subject.cause;
        let found = finding.cause;
        let is_other_form = recorded.place() == found.place() || found.family() == Family::Outage;
        recorded.kind() == finding.kind || (recorded.may_flap() && found.may_flap() && is_other_form)
    }

    /// Whether the finding only says that one of this incident's unreachable hosts is back, and has yet to start its node.
    pub fn has_host_back(self, finding: &Finding) -> bool {
        let has_just_returned = |node: &String| {
            self.unreached_at.get(node).is_some_and(|at| finding.since.duration_since(*at).abs() <= MARGIN)
        };

        // The crash must be newer than the incident. Otherwise the crash is why the node seemed unreachable: a container
        // that has ended does not even refuse connections.
        self.last.subject.cause == Cause::Unreachable
            && finding.cause == Cause::Crashed
            && finding.since > self.started_at + OBSERVER_LAG
            && finding.nodes.iter().all(has_just_returned)
    }

    /// Whether this incident's hang was really a slow start. The monitor saw only that the node did not answer, but a
    /// daemon's `finding` shows that it had just crashed.
    pub fn was_slow_start(self, finding: &Finding) -> bool {
        let subject = self.last.subject;
        subject.cause == Cause::Hung
            && !self.has_daemon_acted
            && finding.cause == Cause::Crashed
            && subject.nodes == finding.nodes
            && (self.started_at - MARGIN..=self.detected_at).contains(&finding.since)
    }
}
