//! PURE. Decides which findings are exported as series, and which series are set to 0 because their finding is over.
//!
//! A series that disappears is ambiguous: either the fault is gone, or the monitor is. So the alert rules use a series'
//! last value for an hour, and only a 0 ends an alert sooner.
//!
//! Invariants:
//! - If a finding ends or changes its severity, its old series is exported as 0 for an hour.
//! - A new monitor does not know what the previous monitor exported. Once it has watched for long enough to detect any
//!   fault, it exports 0 for every possible combination of labels that has no finding.
//! - A 0 needs an observation. A node that does not report is not known to be healthy, so it has a series only if there
//!   is a finding about it.

use api::page::Escalation;
use jiff::Timestamp;
use std::collections::{BTreeMap, BTreeSet};
use triage::evidence::report::{seconds_between, shorten};
use triage::ledger::life::severity_of;
use triage::observer::Round;
use triage::{Cause, ClusterView, FaultKind, Finding, NodeView, Severity};

/// The label of a node whose id is not known yet. Its address is not used as a label.
const UNIDENTIFIED: &str = "unidentified";
/// How long alerts keep a last value, in seconds.
const REMEMBERED_SECONDS: f64 = 3_600.0;
/// How long the slowest detector needs before it reports: leader changes are counted over a minute.
const SLOWEST_DETECTION_SECONDS: f64 = 75.0;
/// The most nodes for which a new monitor exports every possible combination of labels.
const MAX_NODES: usize = 32;

/// Kind, node and severity.
pub type Labels = (&'static str, String, &'static str);
/// How many findings there are, by labels.
pub type FindingCounts = BTreeMap<Labels, u64>;

/// The name of a node in labels.
pub fn label(node: &NodeView) -> String {
    node.node_id.clone().unwrap_or_else(|| UNIDENTIFIED.to_owned())
}

/// The label of each node of a finding; one empty label if it names none.
pub fn node_labels(finding: &Finding, view: &ClusterView) -> impl Iterator<Item = String> {
    labels_of_nodes(&finding.nodes, view)
}

fn labels_of_nodes(nodes: &[String], view: &ClusterView) -> impl Iterator<Item = String> {
    let names = nodes.iter().map(|name| view.node(name).map_or_else(|| name.clone(), label));
    names.chain(nodes.is_empty().then(String::new))
}

/// The labels of the alerts that these escalations raise, one for each node.
pub fn alert_labels(escalations: &[Escalation], view: &ClusterView) -> Vec<Labels> {
    let mut labels = Vec::new();
    for escalation in escalations {
        let Some(kind) = FaultKind::parse(&escalation.kind) else { continue };
        let severity = severity_of(escalation).as_str();
        labels.extend(labels_of_nodes(&escalation.nodes, view).map(|node| (kind.as_str(), node, severity)));
    }
    labels
}

/// The labels of the alerts that fire. A red project has a metric of its own.
///
/// An incident from before the monitor's start counts only once a round has shown it, because it may have ended long ago.
/// Until then, the rules keep the previous monitor's value.
pub fn firing_alerts(round: &Round) -> BTreeSet<Labels> {
    let relayed = round
        .unclosed
        .iter()
        .filter(|incident| !incident.is_restored && incident.finding.project().is_none());
    relayed.flat_map(|incident| alert_labels(&incident.escalations, &round.view)).collect()
}

/// The evidence that the gravest finding of each kind and node had when it began. The alert's notification shows it.
pub type Evidence = BTreeMap<(&'static str, String), (Cause, String)>;
/// The most characters of evidence in a label.
const EVIDENCE_CHARS: usize = 500;

/// The evidence of the findings, of which the gravest come first. A cause keeps its text from `before`, because a changed
/// label would start a new series.
pub fn evidence(findings: &[Finding], view: &ClusterView, before: &Evidence) -> Evidence {
    let mut shown = Evidence::new();
    for finding in findings {
        for node in node_labels(finding, view) {
            let key = (finding.kind.as_str(), node);
            let kept = before.get(&key).filter(|(cause, _)| *cause == finding.cause).cloned();
            let current = || (finding.cause, shorten(&finding.evidence.join("; "), EVIDENCE_CHARS));
            shown.entry(key).or_insert_with(|| kept.unwrap_or_else(current));
        }
    }
    shown
}

/// The labels of the findings that were exported in the last hour.
#[derive(Debug, Default)]
pub struct ExportedFindings {
    /// The time of this monitor's first round.
    began_at: Option<Timestamp>,
    /// When a finding last had these labels. Labels that the previous monitor may have exported get `began_at`.
    found_at: BTreeMap<Labels, Timestamp>,
}

impl ExportedFindings {
    /// Notes that these labels are in use, so that they get their 0 afterwards.
    pub fn remember(&mut self, labels: impl Iterator<Item = Labels>, now: Timestamp) {
        self.found_at.extend(labels.map(|labels| (labels, now)));
    }

    /// Remembers a round's findings, and returns the series to export: the counts of those findings, and 0 for the
    /// findings that are over.
    pub fn count_round(&mut self, findings: &[Finding], view: &ClusterView) -> FindingCounts {
        let now = view.at;
        self.add_labels_of_previous_monitor(view);

        let mut exported = count_findings(findings, view);
        self.remember(exported.keys().cloned(), now);
        self.found_at.retain(|_, at| seconds_between(*at, now) < REMEMBERED_SECONDS);

        // A finding that this round lacks becomes 0 only if it is known to be over. Otherwise its series is left out.
        let missing = self.found_at.keys().filter(|labels| !exported.contains_key(labels));
        let over: Vec<Labels> =
            missing.filter(|(kind, node, _)| is_over(kind, node, &exported, view)).cloned().collect();
        exported.extend(over.into_iter().map(|labels| (labels, 0)));
        exported
    }

    /// Assumes that the previous monitor exported every possible combination of labels, so that each gets a 0.
    ///
    /// This waits until the slowest detector has had its time, because an earlier 0 could end the alert about a fault
    /// that still exists. It stops after an hour, when the alerts have forgotten the previous monitor's values.
    fn add_labels_of_previous_monitor(&mut self, view: &ClusterView) {
        let began_at = *self.began_at.get_or_insert(view.at);
        let watched_seconds = seconds_between(began_at, view.at);
        if (SLOWEST_DETECTION_SECONDS..REMEMBERED_SECONDS).contains(&watched_seconds) {
            for labels in possible_labels(view) {
                self.found_at.entry(labels).or_insert(began_at);
            }
        }
    }
}

/// Whether an earlier finding of `kind` on `node` is known to be over. `current` has this round's findings, and lacks
/// the earlier one.
fn is_over(kind: &str, node: &str, current: &FindingCounts, view: &ClusterView) -> bool {
    has_other_severity(kind, node, current)
        || has_other_explanation(kind, node, current)
        || is_observed(view, node)
}

/// Whether the node still has a finding of this kind, which means that only the severity has changed.
fn has_other_severity(kind: &str, node: &str, current: &FindingCounts) -> bool {
    current.keys().any(|(found_kind, found_node, _)| *found_kind == kind && found_node == node)
}

/// Whether a finding of `kind` explained why the node was silent, and the node has another finding above `Info`. A
/// silent node has only one explanation at a time, so the new finding ends the earlier one.
fn has_other_explanation(kind: &str, node: &str, current: &FindingCounts) -> bool {
    let silence_kinds =
        [FaultKind::ProcessCrash, FaultKind::Deadlock, FaultKind::NetworkPartition].map(FaultKind::as_str);
    silence_kinds.contains(&kind)
        && current
            .keys()
            .any(|(_, found_node, severity)| found_node == node && *severity != Severity::Info.as_str())
}

/// Whether this round would show a finding on `node` if its fault still existed. That is so if the node reports. A node
/// that is not a member or is not watched counts as observed too, so that its alerts end.
///
/// The empty name stands for the cluster, which is observed if any node reports.
fn is_observed(view: &ClusterView, node: &str) -> bool {
    if node.is_empty() {
        return view.reporting().next().is_some();
    }
    view.nodes
        .iter()
        .filter(|n| label(n) == node)
        .all(|n| n.report.is_some() || view.non_members.iter().any(|name| name == n.name()))
}

/// Every combination of kind, node and severity that a finding could have.
fn possible_labels(view: &ClusterView) -> impl Iterator<Item = Labels> {
    let nodes = view.nodes.iter().take(MAX_NODES).map(label).chain([String::new()]);
    nodes.flat_map(|node| {
        FaultKind::ALL.into_iter().flat_map(move |kind| {
            let node = node.clone();
            Severity::ALL.map(move |severity| (kind.as_str(), node.clone(), severity.as_str()))
        })
    })
}

fn count_findings(findings: &[Finding], view: &ClusterView) -> FindingCounts {
    let mut counts = BTreeMap::new();
    for finding in findings {
        let kind = finding.kind.as_str();
        let severity = finding.severity.as_str();
        for node in node_labels(finding, view) {
            *counts.entry((kind, node, severity)).or_default() += 1;
        }
    }
    counts
}

#[cfg(test)]
mod tests {
    use super::*;
    use triage::Observer;
    use triage::detectors::Limits;
    use triage::fixture::{Answers, reports};

    struct Watch {
        observer: Observer,
        series: ExportedFindings,
        seconds: f64,
    }

    impl Watch {
        fn new(seconds: f64) -> Self {
            Watch {
                observer: Observer::new(Limits::default(), 1.0),
                series: ExportedFindings::default(),
                seconds,
            }
        }

        /// `rounds` rounds, a second apart; what is exported after the last of them.
        fn rounds(&mut self, rounds: usize, mut bend: impl FnMut(&mut Answers)) -> FindingCounts {
            let mut exported = FindingCounts::new();
            for _ in 0..rounds {
                self.seconds += 1.0;
                let mut answers = Answers::healthy(3, 1, 7, self.seconds);
                bend(&mut answers);
                let round = self.observer.observe_reports(&answers.0, reports::after(self.seconds));
                exported = self.series.count_round(&round.findings, &round.view);
            }
            exported
        }
    }

    fn crash_of(node: &str, severity: &'static str) -> Labels {
        ("process_crash", node.to_owned(), severity)
    }

    fn kill_3(answers: &mut Answers) {
        answers.kill(3);
    }

    #[test]
    fn an_alert_fires_after_its_finding_begins_and_outlasts_it() {
        let mut observer = Observer::new(Limits::default(), 1.0);
        let mut firing_seconds = Vec::new();

        for second in 1..80 {
            let mut answers = Answers::healthy(3, 1, 7, f64::from(second) + 100.0);
            if (10..40).contains(&second) {
                answers.kill(3);
            }
            let round = observer.observe_reports(&answers.0, reports::after(f64::from(second) + 100.0));
            if firing_alerts(&round).contains(&crash_of("node-3", "warning")) {
                firing_seconds.push(second);
            }
        }

        assert_eq!(firing_seconds, Vec::from_iter(36..50));
    }

    #[test]
    fn a_finding_that_ended_is_0_for_an_hour() {
        let mut watch = Watch::new(0.0);
        watch.rounds(2, |_| {});
        assert_eq!(watch.rounds(5, kill_3)[&crash_of("node-3", "warning")], 1);
        assert_eq!(watch.rounds(1, |_| {})[&crash_of("node-3", "warning")], 0);
        watch.seconds += 3_700.0;
        assert_eq!(watch.rounds(1, |_| {}), FindingCounts::new());
    }

    #[test]
    fn evidence_keeps_its_first_words_while_a_finding_lasts() {
        let answers = Answers::healthy(3, 1, 7, 1.0);
        let mut observer = Observer::new(Limits::default(), 1.0);
        let round = observer.observe_reports(&answers.0, reports::after(1.0));
        let mut finding = Finding {
            kind: FaultKind::ResourceExhaustion,
            cause: triage::Cause::Unknown,
            last_event_at: None,
            daemon_instruction: None,
            detail: triage::Detail::None,
            condition: None,
            nodes: vec!["node-3".into()],
            severity: Severity::Warning,
            evidence: vec!["the disk is 87.6 % full".into()],
            look_at: Vec::new(),
            since: reports::after(1.0),
            rounds: 1,
        };
        let first = evidence(&[finding.clone()], &round.view, &Evidence::new());
        assert_eq!(first[&("resource_exhaustion", "node-3".to_owned())].1, "the disk is 87.6 % full");
        finding.evidence = vec!["the disk is 88.1 % full".into()];
        assert_eq!(evidence(&[finding], &round.view, &first), first);
        assert_eq!(evidence(&[], &round.view, &first), Evidence::new());
    }

    #[test]
    fn a_changed_severity_leaves_no_old_one_behind() {
        let mut watch = Watch::new(0.0);
        watch.rounds(2, |_| {});
        watch.rounds(5, kill_3);
        let exported = watch.rounds(5, |a| {
            a.kill(3).kill(2);
        });
        let of = |severity| exported[&crash_of("node-3", severity)];
        assert_eq!((of("warning"), of("critical")), (0, 1));
    }

    #[test]
    fn a_monitor_that_starts_says_of_a_dead_node_nothing_but_that_it_is_dead() {
        let mut watch = Watch::new(0.0);
        for _ in 0..200 {
            let exported = watch.rounds(1, kill_3);
            let of_node_3 =
                exported.iter().filter(|((kind, node, _), _)| *kind == "process_crash" && node == "node-3");
            assert!(of_node_3.clone().next().is_none() || of_node_3.map(|(_, n)| n).sum::<u64>() == 1);
        }
    }

    #[test]
    fn a_monitor_that_starts_ends_what_the_one_before_it_exported() {
        let mut watch = Watch::new(0.0);
        assert_eq!(
            watch.rounds(60, |_| {}),
            FindingCounts::new(),
            "a slow detector may still find something"
        );
        let exported = watch.rounds(20, |_| {});
        assert_eq!(exported[&crash_of("node-3", "critical")], 0);
        assert_eq!(exported.len(), 4 * FaultKind::ALL.len() * Severity::ALL.len());
        watch.seconds += 3_700.0;
        assert_eq!(watch.rounds(1, |_| {}), FindingCounts::new(), "only for as long as an alert could go on");
    }

    #[test]
    fn who_sees_nobody_ends_nothing() {
        let mut watch = Watch::new(0.0);
        watch.rounds(2, |_| {});
        watch.rounds(5, kill_3);
        let exported = watch.rounds(10, |a| {
            for n in 1..=3 {
                a.fail(n, triage::ScrapeFailure::TimedOut { connected: false, waited_ms: 9 });
            }
        });
        assert!(!exported.contains_key(&crash_of("node-3", "warning")), "{exported:?}");
    }
}
