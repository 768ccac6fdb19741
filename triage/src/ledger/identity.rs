//! Decides whether two observations are the same incident, and makes the ids of incidents.
//!
//! [`Subject::likeness`] is the one comparison for this, whether the observations come from different rounds,
//! observers, stored records or alerts.
//!
//! Every cause has a *kind* ([`FaultKind`]), which is the coarser category that alerts use, and a *place* ([`Place`]),
//! which is the part of the system that the fault is in, such as the disk or the network. A cause is *vague* if it may
//! turn out to be another cause. For example, a node that seems hung may turn out to have a stalled disk.

use crate::evidence::episode::RELAPSE;
use crate::fault::cause::{Cause, Place, Property};
use crate::fault::finding::FaultKind::{self, NetworkPartition, ProcessCrash};
use crate::fault::finding::{Finding, overlap};
use jiff::{SignedDuration, Timestamp};
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;

/// A cause that returns within this time continues its incident. One that [may flicker](Cause::may_flicker) has longer.
pub const FLICKER: SignedDuration = SignedDuration::from_secs(5);
/// The longest reason of a condition that may be used as the first part of an id.
const MAX_LABEL_BYTES: usize = 40;

/// What an incident is about. Without nodes, it is about the whole cluster.
#[derive(Debug, Clone, Copy)]
pub struct Subject<'a> {
    pub cause: Cause,
    pub nodes: &'a [String],
    /// Set if it is about one project's red runs. Such a subject is like no other.
    pub project: Option<&'a str>,
}

/// Why two subjects are one incident, the weakest reason first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Likeness {
    /// A vague cause has turned out to be a more precise one.
    Refined,
    /// The cause is the same and the nodes differ, but people see this cause as one incident on all its nodes.
    Spread,
    /// The causes differ, but are two names for one problem of the same node.
    Renamed,
    /// The cause is the same, and the subjects have a node in common.
    Same,
}

/// When and how an incident ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct End {
    pub at: Timestamp,
    /// Whether a repair was verified. A failure after a verified repair is a new incident, however soon it comes.
    pub is_repaired: bool,
}

impl Finding {
    pub fn subject(&self) -> Subject<'_> {
        Subject { project: self.project(), ..Subject::of_kind(self.kind, Some(self.cause), &self.nodes) }
    }
}

impl<'a> Subject<'a> {
    pub fn new(cause: Cause, nodes: &'a [String]) -> Self {
        Subject { cause, nodes, project: None }
    }

    /// The subject that another program names; none if only a later release knows the cause.
    pub fn parse(name: &'a str, nodes: &'a [String]) -> Option<Self> {
        let (cause, project) =
            name.split_once(':').map_or((name, None), |(cause, project)| (cause, Some(project)));
        Some(Subject { cause: Cause::parse(cause)?, nodes, project })
    }

    /// The name under which daemons tell each other of the subject, such as `crashed` or `runs_failing:shop`.
    ///
    /// A daemon up to 0.4.0 ignores a name with a project. Otherwise it would take a red project for any incident about
    /// the work, and would leave that one's alert to the other daemon.
    pub fn name(self) -> String {
        match self.project {
            Some(project) => format!("{}:{project}", self.cause.as_str()),
            None => self.cause.as_str().to_owned(),
        }
    }

    /// The subject of a stored incident. Earlier releases stored only the kind. If `cause` is missing or belongs to
    /// another kind, the first cause of `kind` is used.
    pub fn of_kind(kind: FaultKind, cause: Option<Cause>, nodes: &'a [String]) -> Self {
        let mut causes = cause.into_iter().chain(Cause::ALL.iter().copied());
        Subject::new(causes.find(|cause| cause.kind() == kind).unwrap_or(Cause::Unknown), nodes)
    }

    /// Why the two subjects are one incident. Returns `None` if they are separate incidents.
    pub fn likeness(self, other: Subject<'_>) -> Option<Likeness> {
        if self.project != other.project {
            return None;
        }
        if !self.may_share_nodes(other) {
            let has_spread = self.cause == other.cause && self.cause.is(Property::ShownJoined);
            return has_spread.then_some(Likeness::Spread);
        }
        if self.cause == other.cause {
            return Some(Likeness::Same);
        }
        self.is_other_name_for(other).then_some(Likeness::Renamed)
    }

    /// Whether both are one incident on the same node, so that what is said of one holds for the other.
    pub fn is_about(self, other: Subject<'_>) -> bool {
        matches!(self.likeness(other), Some(Likeness::Renamed | Likeness::Same))
    }

    /// Whether both can be spells of one fault that comes and goes.
    pub fn flickers_with(self, other: Subject<'_>) -> bool {
        // Causes about work name no node, so nothing shows that two different ones are at the same place.
        let place = self.cause.place();
        let is_same_place =
            self.cause == other.cause || (place == other.cause.place() && place != Place::Work);
        self.cause.may_flicker()
            && other.cause.may_flicker()
            && is_same_place
            && self.likeness(other).is_some()
    }

    /// Why `finding` continues the incident on this subject, or `None` if it does not. That incident was last seen at
    /// `seen_at`, and `end` is its end, if it has ended.
    pub fn continuation(self, seen_at: Timestamp, end: Option<End>, finding: &Finding) -> Option<Likeness> {
        let likeness = match self.likeness(finding.subject()) {
            Some(likeness) => likeness,
            None if self.is_refined_by(finding, seen_at) => Likeness::Refined,
            None => return None,
        };
        let Some(end) = end else { return Some(likeness) };

        let pause = finding.since.duration_since(end.at);
        (pause <= self.longest_pause(end, likeness, finding)).then_some(likeness)
    }

    /// Whether this subject's cause is vague, and `finding` reveals what was behind it. The finding must be able to
    /// stop the service, and must have begun by `seen_at`, when the vague incident was last seen.
    fn is_refined_by(self, finding: &Finding, seen_at: Timestamp) -> bool {
        self.cause.is(Property::Vague)
            && finding.cause.is(Property::Stops)
            && finding.since <= seen_at
            && self.may_share_nodes(finding.subject())
    }

    /// How long after the `end` of this subject's incident the finding may begin, and still continue that incident.
    ///
    /// A pause is allowed only if the problem returns on the same node and in the same place, and was not repaired.
    fn longest_pause(self, end: End, likeness: Likeness, finding: &Finding) -> SignedDuration {
        let place = finding.cause.place();
        let is_same_problem =
            matches!(likeness, Likeness::Renamed | Likeness::Same) && self.cause.place() == place;
        if end.is_repaired || !is_same_problem {
            SignedDuration::ZERO
        } else if self.flickers_with(finding.subject()) {
            RELAPSE
        } else {
            FLICKER
        }
    }

    /// Whether two different causes describe the same problem, given that the subjects may share a node.
    fn is_other_name_for(self, other: Subject<'_>) -> bool {
        let a = self.cause;
        let b = other.cause;

        // A fault in the process's environment is still there after a crash, so the fault and the crash are separate
        // incidents.
        if outlasts_crash(a, b) || outlasts_crash(b, a) {
            return false;
        }

        let are_one_silence = is_silence(a) && is_silence(b) && overlap(self.nodes, other.nodes);
        are_closely_related(a, b)
            || are_one_silence
            || (is_slow_sync(a) && is_slow_sync(b))
            || are_both_about_secret(a, b)
            || is_exit_on_failing_disk(a, b)
            || is_exit_on_failing_disk(b, a)
    }

    /// Whether the subjects have a node in common. A subject without nodes is about all nodes.
    pub(super) fn may_share_nodes(self, other: Subject<'_>) -> bool {
        self.nodes.is_empty() || other.nodes.is_empty() || overlap(self.nodes, other.nodes)
    }
}

/// Whether the kinds and places of two causes show that they are one problem.
fn are_closely_related(a: Cause, b: Cause) -> bool {
    let same_kind = a.kind() == b.kind();
    let same_place = a.place() == b.place();

    // All faults of the network are related, whatever their kinds.
    if same_place && a.place() == Place::Network {
        return true;
    }
    // Elsewhere, the kinds must agree too. But the causes of the kind `BadReport` have nothing in common.
    if same_place && same_kind && a.kind() != FaultKind::BadReport {
        return true;
    }
    // If one cause can be an effect of the other, it is enough that either the places or the kinds agree.
    (same_place || same_kind) && (a.explains(b) || b.explains(a))
}

/// Whether the cause is that syncs of the log take too long. These causes differ only in degree.
fn is_slow_sync(cause: Cause) -> bool {
    matches!(cause, Cause::DiskStalled | Cause::SlowDisks | Cause::SlowDisk)
}

/// Whether one cause is that authentication is off, and the other is that the cluster secret differs.
fn are_both_about_secret(a: Cause, b: Cause) -> bool {
    matches!(
        (a, b),
        (Cause::AuthenticationOff, Cause::SecretDiffers) | (Cause::SecretDiffers, Cause::AuthenticationOff)
    )
}

/// Whether `crash` is the end of a process, and `fault` is still there after the restart.
fn outlasts_crash(fault: Cause, crash: Cause) -> bool {
    crash.kind() == ProcessCrash && fault.is(Property::SurvivesRestart)
}

/// Whether `exit` is the end of a process and `disk` is a failing disk.
///
/// A node exits a moment before its host reports the failing disk, and returns a moment after the disk does. So the
/// cause looks like a plain exit at the beginning and at the end, although it is one incident throughout.
fn is_exit_on_failing_disk(exit: Cause, disk: Cause) -> bool {
    disk == Cause::DiskFailing && matches!(exit, Cause::Crashed | Cause::CrashLoop | Cause::Stopped)
}

/// Whether the cause is a possible reason why a node does not answer. Observers on different hosts may give different
/// reasons for the same silent node.
fn is_silence(cause: Cause) -> bool {
    cause == Cause::Hung
        || cause.place() == Place::Network
        || matches!(cause.kind(), ProcessCrash | NetworkPartition)
}

/// Pairs items of `new` with items of `known`. `fit` rates a pair, or returns `None` if the two can't be paired. The
/// best pairs are chosen first, and no item is in two pairs.
///
/// Returns, for each item of `new`, the index of its partner in `known`.
pub fn pair<K, N, F: Ord>(known: &[K], new: &[N], fit: impl Fn(&K, &N) -> Option<F>) -> Vec<Option<usize>> {
    let mut fits = Vec::new();
    for (known_index, known_item) in known.iter().enumerate() {
        for (new_index, new_item) in new.iter().enumerate() {
            if let Some(quality) = fit(known_item, new_item) {
                fits.push((Reverse(quality), known_index, new_index));
            }
        }
    }
    fits.sort();

    let mut partners = vec![None; new.len()];
    for (_, known_index, new_index) in fits {
        if partners[new_index].is_none() && !partners.contains(&Some(known_index)) {
            partners[new_index] = Some(known_index);
        }
    }
    partners
}

/// The id for a new incident. If another observer has given it an id (`claimed`) that is unused here, that id is kept.
/// Otherwise the id is made of the cause, the nodes and the time of the first sign in Unix milliseconds, followed by
/// `-2`, `-3` and so on if it is already in use.
pub fn new_id(finding: &Finding, claimed: Option<&String>, is_unused: impl Fn(&str) -> bool) -> String {
    if let Some(id) = claimed.filter(|id| !id.is_empty() && is_unused(id)) {
        return id.clone();
    }

    let mut nodes = finding.nodes.clone();
    nodes.sort();
    let who = if nodes.is_empty() { "cluster".to_owned() } else { nodes.join("+") };
    let id = format!("{}-{who}-{}", label(finding), finding.since.as_millisecond());
    let numbered = (2..).map(|number: u32| format!("{id}-{number}"));
    std::iter::once(id.clone()).chain(numbered).find(|id| is_unused(id)).unwrap_or_default()
}

/// The first part of an id: the most specific name that the incident has. It is only for people, since programs parse
/// nothing but the time out of an id.
fn label(finding: &Finding) -> &str {
    // A reason is used only if it is short and plain, because it comes from another program, and an id becomes part of
    // URLs and commands.
    let is_plain = |reason: &&str| {
        (1..=MAX_LABEL_BYTES).contains(&reason.len())
            && reason.bytes().all(|b| b.is_ascii_lowercase() || b == b'_')
    };
    match finding.cause {
        Cause::Unknown => finding.kind.as_str(),
        Cause::Condition => finding.condition_reason().filter(is_plain).unwrap_or(Cause::Condition.as_str()),
        cause => cause.as_str(),
    }
}

/// The id that was made first.
pub(super) fn oldest<'a>(ids: impl IntoIterator<Item = &'a String>) -> Option<&'a String> {
    // The time is the last long number in an id. A short one after it only makes the id unique.
    let made_ms =
        |id: &str| id.rsplit('-').filter(|part| part.len() > 9).find_map(|part| part.parse::<u64>().ok());
    ids.into_iter().min_by_key(|id| (made_ms(id).unwrap_or(u64::MAX), *id))
}
