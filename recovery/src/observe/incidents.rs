//! PURE. Turns one observation into incidents.
//!
//! The detectors' findings rest on the nodes' reports. For each *silent* node, which gave no report, this module adds what
//! this host knows about the node's process. The diagnosis in [`triage::diagnose`] then groups the findings by cause.
//!
//! Only its host can prove that a process is dead: a refused connection is just a hint, and a node whose
//! process is alive is never started.

use crate::audit::incident_history::{IncidentHistory, fault_key};
use crate::decide::timing::VERIFY_PAUSE;
use crate::observe::observation::{NodeView, Observation, ProcessState, Route};
use api::probe::Phase;
use std::collections::{BTreeMap, BTreeSet};
use triage::detectors::Limits;
use triage::diagnose_on_host;
use triage::evidence::host_facts::{HostFact, Process};
use triage::fault::cause::Place;
use triage::observer::Detector;
use triage::{Cause, Detail, FaultKind, Finding, ScrapeFailure, Severity};

/// How far back the detectors look.
const WINDOW_SECONDS: f64 = 60.0;
/// The most lines of evidence that one incident keeps.
const MAX_EVIDENCE: usize = 32;

/// The host's proof for each finding, by the finding's `fault_key`.
type Proofs = BTreeMap<String, Proof>;

/// What the host proves about a node that seems to have crashed. Most other failures carry [`Proof::Finding`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Proof {
    /// The host proves that the process is gone.
    Dead,
    /// The process does not run, and its data is gone.
    Emptied,
    /// The process was stopped on purpose, at this time (Unix milliseconds) if it is known.
    Stopped { at_ms: Option<u64> },
    /// The node looks dead, but its process is alive: it is starting, or stuck.
    Alive {
        /// Its pid, if it is known.
        pid: Option<i32>,
    },
    /// The service manager is about to start the process. The text is what the service manager says.
    Pending(String),
    /// The host can't tell whether the process runs. The text says why.
    Unclear(String),
    /// The daemon has no actuator for the node, so it can neither inspect nor start the process.
    NoActuator,
    /// The cause is gone; its containment is still in force.
    Over,
    /// There is no proof beyond the finding itself.
    Finding,
    /// Another cluster has replaced the known one.
    Replaced { known: String, found: String },
}

/// An incident, with what the host proves of it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Incident {
    pub kind: FaultKind,
    pub cause: Cause,
    /// The nodes, sorted.
    pub nodes: Vec<String>,
    /// The evidence for the cause, followed by the symptoms.
    pub evidence: Vec<String>,
    /// What an operator should do.
    pub instruction: String,
    /// What the host proves about the incident.
    pub proof: Proof,
}

impl Incident {
    /// An incident that comes from what the daemon remembers, and not from the diagnosis.
    pub fn remembered(cause: Cause, nodes: Vec<String>, evidence: Vec<String>, proof: Proof) -> Self {
        Incident { kind: cause.kind(), cause, nodes, evidence, instruction: String::new(), proof }
    }

    /// A key that stays the same for one incident from round to round.
    pub fn key(&self) -> String {
        fault_key(self.kind, &self.nodes)
    }
}

/// The daemon's detectors. They need no confirmation, because the tracker counts its own rounds.
pub fn detector(limits: Limits) -> Detector {
    Detector::new(Limits { confirmations: 1, ..limits }, WINDOW_SECONDS, VERIFY_PAUSE.as_secs_f64())
}

/// If the host shows that a node was stopped on purpose, passes the time to the detectors for their next round.
pub(super) fn note_shutdown(detector: &mut Detector, process: &ProcessState) {
    if let ProcessState::Stopped { at_ms: Some(at_ms), .. } = process
        && let Ok(at) = jiff::Timestamp::from_millisecond(*at_ms as i64)
    {
        detector.memory.note_shutdown(at);
    }
}

/// Splits the findings into two lists: those that get a plan, and the *notices*, which only go into the ledger.
///
/// A daemon can judge neither the clients' path nor whether any daemon runs, so it drops those findings.
pub fn split_off_notices(mut findings: Vec<Finding>) -> (Vec<Finding>, Vec<Finding>) {
    // Drop findings that are only informational. Keep a refused token, because it may explain a serious incident.
    findings.retain(|found| found.severity > Severity::Info || found.is_refusal());
    findings.retain(|found| !matches!(found.cause, Cause::ClientPath | Cause::RecoveryDown));
    for finding in &mut findings {
        finding.nodes.sort();
        finding.nodes.dedup();
    }
    findings.into_iter().partition(|finding| !is_notice(finding))
}

/// Whether the finding gets no plan: it is a program's condition, is about a held worker, or has one of these causes.
fn is_notice(finding: &Finding) -> bool {
    use Cause::*;
    finding.condition.is_some()
        || finding.kind == FaultKind::WorkerHeld
        || matches!(
            finding.cause,
            UnplaceableTasks
                | CapacityLost
                | RunsFailing
                | TasksFailing
                | TestHangs
                | KeepsCrashing
                | StartedEmpty
                | Unguarded
                | TokenExpiring
                | AuthenticationOff
                | AccessDiffers
                | SettingsDiffer
        )
}

/// The findings of an observation, corrected by what the host shows of each silent node, and the host's proofs.
/// Findings that are only about removed nodes are left out.
pub(crate) fn findings_of(observation: &Observation, history: &IncidentHistory) -> (Vec<Finding>, Proofs) {
    let mut findings = Vec::new();
    let mut proofs = BTreeMap::new();
    let is_absent = |id: &str| has_absent_pod(id, observation);
    for (id, view) in observation.nodes.iter().filter(|(id, _)| !is_absent(id)) {
        if let Some((mut finding, proof)) = explain_silence(id, view, observation) {
            // A new pod is silent while it starts, and the daemon's first rounds come before its first survey.
            let may_come = matches!(proof, Proof::Alive { .. } | Proof::Pending(_));
            if may_come && observation.cluster.awaits_name(id) {
                continue;
            }

            // A dead process whose last start has failed is in a crash loop.
            if proof == Proof::Dead
                && let Some(error) =
                    history.attempts_for(&fault_key(finding.kind, &finding.nodes)).start_error()
            {
                finding.cause = Cause::CrashLoop;
                finding.evidence.insert(0, error);
            }
            proofs.insert(fault_key(finding.kind, &finding.nodes), proof);
            findings.push(finding);
        }
    }

    // The detectors' crashes are left out, because `explain_silence` has judged those with what the host knows.
    let is_kept = |finding: &&Finding| {
        finding.detail == Detail::Pod
            || (finding.kind != FaultKind::ProcessCrash && !finding.follows_from_absence(is_absent))
    };
    findings.extend(observation.findings.iter().filter(is_kept).cloned());
    findings.retain(|finding| {
        finding.nodes.is_empty() || !finding.nodes.iter().all(|node| is_removed(node, observation, history))
    });
    (findings, proofs)
}

/// Whether Kubernetes does not run the node's pod, so that the detectors say when that is a fault. This round's probe
/// counts too, because the facts about the pod may be a few seconds old.
fn has_absent_pod(id: &str, observation: &Observation) -> bool {
    let cluster = &observation.cluster;
    let is_pending =
        observation.nodes.get(id).is_some_and(|view| matches!(view.process, ProcessState::Pending { .. }));
    cluster.absent_pod(id).is_some() || (is_pending && cluster.pod(id).is_some())
}

/// The processes that this host proves to be gone.
pub(crate) fn host_facts(observation: &Observation) -> Vec<HostFact> {
    let gone = observation
        .nodes
        .iter()
        .filter(|(_, view)| matches!(view.process, ProcessState::Dead { .. } | ProcessState::Emptied { .. }));
    gone.map(|(node, _)| HostFact {
        node: node.clone(),
        process: Process::Gone,
        evidence: None,
        is_confirmed: false,
    })
    .collect()
}

/// The incidents of an observation. If several have the same kind and the same nodes, only the most serious is
/// returned.
pub fn incidents_of(observation: &Observation, history: &IncidentHistory) -> Vec<Incident> {
    let (mut findings, mut proofs) = findings_of(observation, history);
    // `AuthenticationOff` gets no plan, but it can explain another finding. It therefore takes part in the diagnosis,
    // and is removed from the result.
    let is_authentication_off = |finding: &Finding| finding.cause == Cause::AuthenticationOff;
    findings.extend(observation.notices.iter().filter(|notice| is_authentication_off(notice)).cloned());

    let mut incidents: Vec<Incident> = Vec::new();
    for diagnosed in diagnose_on_host(&observation.cluster, findings, &host_facts(observation)) {
        if is_authentication_off(&diagnosed.finding) {
            continue;
        }
        let Finding { kind, cause, nodes, mut evidence, .. } = diagnosed.finding;

        // The diagnosis lists the most serious incident first, so a later one with the same key is dropped.
        let key = fault_key(kind, &nodes);
        if incidents.iter().any(|earlier| earlier.key() == key) {
            continue;
        }
        let proof = proofs.remove(&key).unwrap_or(Proof::Finding);

        let mut distinct_lines = BTreeSet::new();
        evidence.retain(|line| distinct_lines.insert(line.clone()));
        evidence.extend(diagnosed.symptoms.iter().map(|symptom| format!("as a result: {symptom}")));
        evidence.truncate(MAX_EVIDENCE);

        let mut instruction = diagnosed.instruction;
        if let Some(own_node) = own_node_that_may_be_cut_off(cause, &nodes, observation) {
            instruction
                .push_str(&format!(" If they are fine, check the host of {own_node}, which reports this."));
        }
        incidents.push(Incident { kind, cause, nodes, evidence, instruction, proof });
    }
    incidents
}

/// The node on this host, if a network incident names several `nodes` and this is the only one that it does not name.
/// Then it may be this host that is cut off, and not all the others.
fn own_node_that_may_be_cut_off<'a>(
    cause: Cause,
    nodes: &[String],
    observation: &'a Observation,
) -> Option<&'a String> {
    if cause.place() != Place::Network || nodes.len() < 2 {
        return None;
    }
    let unnamed: Vec<_> = observation.nodes.iter().filter(|(id, _)| !nodes.contains(id)).collect();
    match unnamed[..] {
        [(id, view)] if view.startable => Some(id),
        _ => None,
    }
}

/// Why a node is silent, as far as its host can tell. `None` if the node gave a report, or the host can't explain it.
fn explain_silence(id: &str, view: &NodeView, observation: &Observation) -> Option<(Finding, Proof)> {
    let failure = view.report.as_ref().err()?;
    let crash_finding = observation
        .findings
        .iter()
        .find(|finding| finding.kind == FaultKind::ProcessCrash && finding.names(id));
    let looks_dead = *failure == ScrapeFailure::Refused || crash_finding.is_some();

    let (cause, proof, mut evidence) = match &view.process {
        ProcessState::Dead { proof } => (Cause::Crashed, Proof::Dead, proof.clone()),
        ProcessState::Emptied { proof } => (Cause::Crashed, Proof::Emptied, proof.clone()),
        ProcessState::Stopped { at_ms, proof } => {
            let evidence =
                std::iter::once("it was stopped on purpose".to_owned()).chain(proof.iter().cloned());
            (Cause::Stopped, Proof::Stopped { at_ms: *at_ms }, evidence.collect())
        }
        ProcessState::Pending { why } => (Cause::Crashed, Proof::Pending(why.clone()), vec![why.clone()]),
        ProcessState::Paused { pid } => (
            Cause::Hung,
            Proof::Finding,
            vec![format!("its process (pid {pid}) is paused: it gets no processor time")],
        ),
        ProcessState::Starved { pid } => (
            Cause::Cpu,
            Proof::Finding,
            vec![format!("its process (pid {pid}) is ready to run, but gets almost no CPU")],
        ),
        ProcessState::Running { .. } if let Some(evidence) = hung_api(id, observation) => {
            (Cause::Hung, Proof::Finding, vec![evidence.into()])
        }
        ProcessState::Running { pid } if looks_dead => {
            let evidence = match pid {
                Some(pid) => format!("its process runs (pid {pid})"),
                None => "its process runs".to_owned(),
            };
            (Cause::Crashed, Proof::Alive { pid: *pid }, vec![evidence])
        }
        ProcessState::Unclear { why } if looks_dead => {
            (Cause::Crashed, Proof::Unclear(why.clone()), vec![why.clone()])
        }
        ProcessState::NoActuator if crash_finding.is_some() => {
            (Cause::Crashed, Proof::NoActuator, Vec::new())
        }
        _ => return None,
    };

    evidence.push(format!("asked for its report: {failure}"));
    evidence.extend(crash_finding.into_iter().flat_map(|finding| finding.evidence.clone()));
    let finding = Finding::first_seen(cause, vec![id.to_owned()], evidence, observation.cluster.at);
    let severity = crash_finding.map_or(finding.severity, |crash| crash.severity);
    Some((Finding { severity, ..finding }, proof))
}

/// The evidence that a node's API hangs although its peers still hear the node.
///
/// Unanswered requests from the daemon are not enough, because they may be lost on their way. Either they must reach
/// the process directly, or the requests that all its followers forward to it must fail too.
fn hung_api(id: &str, observation: &Observation) -> Option<&'static str> {
    let node = observation.cluster.node(id)?;
    if !node.is_heard || !node.answers_nothing() {
        return None;
    }
    if observation.host_of(id).route == Route::Direct {
        return Some("its peers hear it, but it answers no request from its own host");
    }

    // A follower passes the daemon's probe on to its leader. If that fails, the probe ends in the phase `Forward`.
    let reporting = observation.cluster.reporting();
    let followers: Vec<_> =
        reporting.filter(|(_, report)| report.status.current_leader.as_deref() == Some(id)).collect();
    let all_fail_to_forward =
        followers.iter().all(|(follower, _)| follower.probe_phase() == Some(Phase::Forward));
    (!followers.is_empty() && all_fail_to_forward)
        .then_some("its followers hear it, but the requests that they forward to it fail too")
}

/// Whether the node is no longer a member.
///
/// The audit alone can't tell, because the node may have joined again while this daemon saw no leader. So the current
/// reports must agree with the audit: the node is silent or reports the role `Removed`, it is not a voter, and the node
/// that has applied the most entries does not list it as a learner.
fn is_removed(node: &String, observation: &Observation, history: &IncidentHistory) -> bool {
    let furthest = observation
        .reports()
        .map(|(_, report)| &report.status)
        .max_by_key(|status| triage::evidence::cluster_view::furthest_applied(status));
    history.non_members.contains(node)
        && observation.report_of(node).is_none_or(|report| report.status.role == api::cluster::Role::Removed)
        && !observation.cluster.is_voter(node)
        && furthest.is_none_or(|status| !status.learners.contains(node))
}
