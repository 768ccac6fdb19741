//! PURE. From findings to causes: each thing that is wrong is explained once.
//!
//! A dead process makes its peers lose contact, leaves its log behind and may start an election;
//! a partition makes followers slow and terms run. Repairing the symptom would be a second,
//! wrong repair. `EXPLAINS` says which failure accounts for which others on the same nodes;
//! what is accounted for becomes evidence of the cause instead of a cause of its own.
//!
//! The death of a process is proven by its host and by nobody else: a refused connection is only
//! a hint, and a node whose process is alive is never diagnosed as crashed.

use crate::observe::observation::{NodeView, Observation, ProcessState, Sighting};
use FaultKind::*;
use monitor_observe::FaultKind;
use monitor_observe::finding::{NO_LEADER, OPERATION_OVERDUE, STOPPED_ON_PURPOSE, title};
use std::collections::BTreeSet;

/// How sure a process crash is; other failures carry [`Proof::Finding`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Proof {
    /// The host proves that the process is gone.
    Dead,
    /// It does not run, and its data is gone.
    Emptied,
    /// It was stopped on purpose, at this time (Unix milliseconds) where it is known.
    Stopped {
        /// When.
        at_ms: Option<u64>,
    },
    /// It looks dead, but the process lives: starting, or stuck.
    Alive {
        /// Its pid, where it is known.
        pid: Option<i32>,
    },
    /// Its service manager is about to run it.
    Pending(String),
    /// The host can't tell.
    Unclear(String),
    /// Nobody can look or act: no actuator.
    NoActuator,
    /// A detector's word.
    Finding,
    /// Another cluster stands where the known one was.
    Replaced {
        /// The known one.
        known: String,
        /// The other one.
        found: String,
    },
}

/// One cause.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Incident {
    /// Which failure.
    pub kind: FaultKind,
    /// The nodes, sorted.
    pub nodes: Vec<String>,
    /// What shows it, and what it explains.
    pub evidence: Vec<String>,
    /// How sure it is.
    pub proof: Proof,
}

impl Incident {
    /// Names the same fault from round to round.
    pub fn key(&self) -> String {
        format!("{}/{}", self.kind.as_str(), self.nodes.join(","))
    }

    /// True where enough voters are up and elect nobody. Another node's fault is no reason for that.
    pub fn is_leaderless(&self) -> bool {
        title(self.kind.as_str(), &self.evidence) == NO_LEADER
    }
}

/// Which failure accounts for which others, strongest first.
const EXPLAINS: &[(FaultKind, &[FaultKind])] = &[
    (SplitBrain, &[TermDivergence, StateDivergence, NetworkPartition, SlowFollower]),
    (LogCorruption, &[StateDivergence, DatabaseCorruption, SlowFollower, Deadlock]),
    (NetworkPartition, &[TermDivergence, SlowFollower, Deadlock]),
    (StateDivergence, &[DatabaseCorruption]),
    (ResourceExhaustion, &[Deadlock, SlowFollower, TermDivergence]),
    (DatabaseCorruption, &[Deadlock, SlowFollower]),
    (Deadlock, &[SlowFollower, TermDivergence]),
    (TermDivergence, &[SlowFollower]),
];

/// What a dead process accounts for: all that is said of its node, and the unrest it leaves.
const A_CRASH_EXPLAINS: &[FaultKind] =
    &[NetworkPartition, Deadlock, SlowFollower, TermDivergence, ResourceExhaustion];

/// The causes behind an observation, strongest first.
pub fn diagnose(look: &Observation) -> Vec<Incident> {
    let mut crashes: Vec<Incident> =
        look.nodes.iter().filter_map(|(id, view)| crash(id, view, &look.sightings)).collect();
    let mut others: Vec<Incident> = look
        .sightings
        .iter()
        .filter(|sighting| sighting.kind != ProcessCrash)
        .map(|s| Incident {
            kind: s.kind,
            nodes: s.nodes.clone(),
            evidence: s.evidence.clone(),
            proof: Proof::Finding,
        })
        .collect();
    others.sort_by_key(|cause| (rank(cause.kind), cause.nodes.clone()));
    others.dedup_by(|again, first| {
        let same = again.key() == first.key();
        if same {
            first.evidence.append(&mut again.evidence);
        }
        same
    });
    absorb_into_crashes(&mut crashes, &mut others);
    absorb(&mut others);
    for cause in others.iter_mut().filter(|cause| matches!(cause.kind, TermDivergence | SlowFollower)) {
        cause.evidence.extend(figures(look));
    }
    crashes.extend(others);
    for cause in &mut crashes {
        cause.evidence.truncate(MAX_EVIDENCE);
    }
    crashes
}

/// Lines of evidence that one cause keeps at most.
const MAX_EVIDENCE: usize = 32;

fn rank(kind: FaultKind) -> usize {
    EXPLAINS.iter().position(|(cause, _)| *cause == kind).unwrap_or(EXPLAINS.len())
}

/// The crash of one node, as far as it can be known; or that its process is paused.
fn crash(id: &str, view: &NodeView, sightings: &[Sighting]) -> Option<Incident> {
    if view.report.is_ok() {
        return None;
    }
    let named: Vec<String> = sightings
        .iter()
        .filter(|s| s.kind == ProcessCrash && s.nodes.iter().any(|node| node == id))
        .flat_map(|s| s.evidence.clone())
        .collect();
    let refused = view.report == Err(monitor_observe::ScrapeFailure::Refused);
    let (proof, mut evidence) = match &view.process {
        ProcessState::Dead { proof } => (Proof::Dead, proof.clone()),
        ProcessState::Emptied { proof } => (Proof::Emptied, proof.clone()),
        ProcessState::Stopped { at_ms, proof } => {
            let evidence = std::iter::once(STOPPED_ON_PURPOSE.to_owned()).chain(proof.iter().cloned());
            (Proof::Stopped { at_ms: *at_ms }, evidence.collect())
        }
        ProcessState::Pending { why } => (Proof::Pending(why.clone()), vec![why.clone()]),
        // Nothing but its host can tell a paused process from one that is cut off.
        ProcessState::Paused { pid } => {
            (Proof::Finding, vec![format!("its process (pid {pid}) is paused: it gets no processor time")])
        }
        ProcessState::Running { pid } if refused || !named.is_empty() => {
            let evidence = match pid {
                Some(pid) => format!("its process runs (pid {pid})"),
                None => "its process runs: it holds the lock of its data directory".to_owned(),
            };
            (Proof::Alive { pid: *pid }, vec![evidence])
        }
        ProcessState::Unclear { why } if refused || !named.is_empty() => {
            (Proof::Unclear(why.clone()), vec![why.clone()])
        }
        ProcessState::NoActuator if !named.is_empty() => (Proof::NoActuator, Vec::new()),
        _ => return None,
    };
    if let Err(failure) = &view.report {
        evidence.push(format!("asked for its report: {failure}"));
    }
    evidence.extend(named);
    let kind = if proof == Proof::Finding { Deadlock } else { ProcessCrash };
    Some(Incident { kind, nodes: vec![id.to_owned()], evidence, proof })
}

/// What a crash accounts for goes into its evidence: only on the dead node, except for the
/// election that the death of a leader starts.
fn absorb_into_crashes(crashes: &mut [Incident], others: &mut Vec<Incident>) {
    let dead: BTreeSet<String> = crashes.iter().flat_map(|cause| cause.nodes.clone()).collect();
    if dead.is_empty() {
        return;
    }
    others.retain(|other| {
        let on_the_dead = other.nodes.iter().all(|node| dead.contains(node));
        let touches = other.nodes.iter().any(|node| dead.contains(node));
        let explained = A_CRASH_EXPLAINS.contains(&other.kind)
            && !other.is_leaderless()
            && (on_the_dead
                || other.kind == TermDivergence
                || (other.kind == NetworkPartition && touches && other.nodes.len() <= dead.len() + 1));
        if explained {
            for crash in crashes.iter_mut() {
                if touches && !other.nodes.contains(&crash.nodes[0]) {
                    continue;
                }
                crash.evidence.push(explanation(other));
            }
        }
        !explained
    });
}

/// The stronger cause takes the weaker ones on nodes it shares. A split brain, a partition and
/// repeated elections concern the whole cluster.
fn absorb(causes: &mut Vec<Incident>) {
    let mut kept: Vec<Incident> = Vec::with_capacity(causes.len());
    for cause in causes.drain(..) {
        let by = kept.iter_mut().find(|stronger| {
            let explains =
                EXPLAINS.iter().find(|(kind, _)| *kind == stronger.kind).map_or(&[][..], |(_, e)| *e);
            let whole_cluster = matches!(stronger.kind, SplitBrain | NetworkPartition);
            let one_for_all = cause.kind == TermDivergence && !cause.is_leaderless();
            let shared = cause.nodes.iter().any(|node| stronger.nodes.contains(node));
            // Nothing waits for the database but operations on it.
            let stands_still = stronger.kind == DatabaseCorruption
                && cause.kind == Deadlock
                && title(cause.kind.as_str(), &cause.evidence) != OPERATION_OVERDUE;
            explains.contains(&cause.kind) && !stands_still && (shared || whole_cluster || one_for_all)
        });
        match by {
            Some(stronger) => stronger.evidence.push(explanation(&cause)),
            None => kept.push(cause),
        }
    }
    *causes = kept;
}

/// What an operator weighs election timeouts against.
fn figures(look: &Observation) -> Vec<String> {
    look.reports()
        .map(|(node, report)| {
            let status = &report.status;
            let rtt_ms = status.peers.iter().filter_map(|peer| peer.rtt_ms).fold(0.0, f64::max);
            let sync = report.performance.log_sync.quantile(0.99);
            let sync = sync.map_or("unknown".to_owned(), |seconds| format!("{:.0} ms", seconds * 1_000.0));
            let elections = status.elections.unwrap_or_default();
            format!(
                "{node}: {elections} elections begun since its start, round trips up to {rtt_ms:.1} ms, p99 of log syncs {sync}"
            )
        })
        .collect()
}

fn explanation(cause: &Incident) -> String {
    let why = cause.evidence.first().map(|line| format!(" ({line})")).unwrap_or_default();
    format!("explains {} of {}{why}", cause.kind.as_str(), cause.nodes.join(", "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_a_cause_explains_is_no_page_of_its_own() {
        let routes = include_str!("../../../alerts/alertmanager.yml");
        let rules: Vec<&str> = routes.split("- source_matchers: ").skip(1).collect();
        let crash = (ProcessCrash, A_CRASH_EXPLAINS);
        for (cause, explained) in EXPLAINS.iter().copied().chain([crash]) {
            for explained in explained {
                let suppresses = |rule: &&&str| {
                    let mut lines = rule.lines();
                    let is_source = lines.next() == Some(&format!("[alertname=\"Holdfast{cause:?}\"]"));
                    is_source && lines.next().is_some_and(|to| to.contains(&format!("Holdfast{explained:?}")))
                };
                assert!(rules.iter().find(suppresses).is_some(), "{cause} does not suppress {explained}");
            }
        }
    }
}
