//! Judges a timeline. Each function returns what was wrong, in words.

use super::timeline::{Incident, Lives, Sample, Timeline};
use super::variants::{Blame, Ending, Fault, Variant};
use crate::chaos::faults::Injection;
use std::collections::BTreeSet;

/// When writes have failed, or succeeded, for this long, the headline must say so.
const OUTAGE_S: f64 = 3.0;
/// The headline is as old as the monitor's last round, and our last sample of it.
const ROUND_S: f64 = 1.2;
/// Writes succeed while no second passes without an acknowledgement.
const HICCUP_S: f64 = 1.0;
/// The monitor may see an obstacle this much sooner than a write of the client meets it.
const NEXT_WRITE_S: f64 = 0.4;
/// The monitor need not confirm a fault that the daemon has open for no longer than this.
const UNCONFIRMED_S: f64 = 4.0;
/// After this long, a contained fault may need an operator, because it costs redundancy.
const LASTING_S: f64 = 60.0;

/// A record of the daemon's audit, with its time in seconds.
pub type TimedAuditRecord = (f64, Incident);

impl Variant {
    /// True if `incident` names `fault` rightly.
    pub fn names(&self, fault: &Fault, incident: &Incident) -> bool {
        let is_victim = |node: &String| self.faults.iter().any(|f| f.way == fault.way && f.victim() == *node);
        let has_victim = incident.nodes.contains(&fault.victim());
        let blames_rightly = match fault.blame {
            Blame::Victim => has_victim && incident.nodes.iter().all(is_victim),
            Blame::VictimAndPeers => has_victim,
            Blame::Cluster => true,
        };
        let has_cause = incident.cause.as_deref().is_none_or(|cause| fault.causes.contains(&cause));
        incident.kind == fault.kind && has_cause && blames_rightly
    }

    /// When the monitor first named `fault`. Info is enough for a database, which the node rebuilds by itself.
    pub fn named_at_s(&self, fault: &Fault, samples: &[Sample]) -> Option<f64> {
        let counts = |i: &Incident| self.names(fault, i) && (!i.is_info() || i.kind == "database_corruption");
        samples.iter().find(|sample| sample.incidents.iter().any(counts)).map(|sample| sample.at_s)
    }
}

/// Compares the headline with what the client got. Also returns how soon each outage was in the headline.
pub fn headline(variant: &Variant, timeline: &Timeline, zero_s: f64) -> (Vec<String>, Vec<f64>) {
    let down = if variant.is_maintenance() { "maintenance" } else { "not_serving" };
    let between = |from: f64, to: f64| timeline.samples.iter().filter(move |s| (from..to).contains(&s.at_s));
    let (mut wrong, mut delays_s) = (Vec::new(), Vec::new());
    for (from, to) in timeline.gaps(OUTAGE_S) {
        let outage = format!("no write succeeded from {:.1} s to {:.1} s", from - zero_s, to - zero_s);
        let Some(first) = between(from, to + ROUND_S).find(|sample| sample.state == down) else {
            wrong.push(format!("{outage}, and the headline never said so"));
            continue;
        };
        delays_s.push(first.at_s - from);
        // At the end, the monitor may see the service return before the client's next attempt does.
        if let Some(sample) = between(from + OUTAGE_S + ROUND_S, to - HICCUP_S).find(|s| s.state != down) {
            wrong.push(format!(
                "{outage}, but the state was {} at {:.1} s",
                sample.state,
                sample.at_s - zero_s
            ));
        }
    }
    let hiccups = timeline.gaps(HICCUP_S);
    let was_served = |at_s: f64| {
        let mut writes = timeline.sent_between(at_s - OUTAGE_S, at_s + NEXT_WRITE_S);
        writes.all(|write| write.error.is_none())
            && !hiccups.iter().any(|(from, to)| *from < at_s && *to > at_s - OUTAGE_S)
    };
    let last_s = timeline.writes.last().map_or(0.0, |write| write.ended_s);
    if let Some(sample) =
        between(zero_s, last_s).find(|s| !s.state.starts_with("serving") && was_served(s.at_s))
    {
        wrong.push(format!(
            "writes succeeded, but the state was {} at {:.1} s",
            sample.state,
            sample.at_s - zero_s
        ));
    }
    (wrong, delays_s)
}

/// Findings above info that name none of the injected faults.
pub fn false_findings(
    variant: &Variant,
    samples: &[Sample],
    audit: &[TimedAuditRecord],
    zero_s: f64,
) -> Vec<String> {
    // To put a node into another cluster, the trial stops it. That it is down is true until a round has seen it again.
    let was_down = |fault: &Fault, at_s: f64, i: &Incident| {
        // So is that its new cluster is empty, until the trial has written to it.
        let was_empty =
            fault.way == Injection::FoundAnotherAndWrite && i.cause.as_deref() == Some("stray_cluster");
        fault.way.splits()
            && at_s < zero_s + 2.0 * ROUND_S
            && (i.kind == "process_crash" || was_empty)
            && i.nodes == [fault.victim()]
    };
    let monitor = samples.iter().flat_map(|s| s.incidents.iter().map(|i| ("monitor", s.at_s, i)));
    let plans = samples.iter().flat_map(|s| s.plans.iter().map(|i| ("daemon", s.at_s, i)));
    let records = audit.iter().map(|(at_s, record)| ("daemon", *at_s, record));
    let found = monitor.chain(plans).chain(records).filter(|(_, at_s, i)| {
        !i.is_info()
            && !variant.faults.iter().any(|fault| variant.names(fault, i) || was_down(fault, *at_s, i))
    });
    found
        .map(|(who, _, incident)| format!("{who}: {incident}"))
        .collect::<BTreeSet<_>>()
        .into_iter()
        .collect()
}

/// Each cause must be exactly one incident at the monitor, and at the daemon if there is an audit.
pub fn naming(variant: &Variant, samples: &[Sample], audit: Option<&[TimedAuditRecord]>) -> Vec<String> {
    let mut wrong = Vec::new();
    for fault in variant.faults.iter().filter(|fault| !fault.causes.is_empty()) {
        let name = format!("{} of {}", fault.causes[0], fault.victim());
        let records: Vec<&TimedAuditRecord> =
            audit.into_iter().flatten().filter(|(_, r)| variant.names(fault, r)).collect();
        // The record of a retry is filed under the daemon itself.
        let ids = records
            .iter()
            .map(|(_, record)| &record.id)
            .filter(|id| *id != "daemon")
            .collect::<BTreeSet<_>>()
            .len();
        if audit.is_some() && !(1..=fault.occurrences()).contains(&ids) {
            wrong.push(format!("the daemon opened {ids} incidents for {name}"));
        }
        let (mut open, mut opened) = (0, 0);
        for sample in samples {
            let now = sample.alarms().filter(|incident| variant.names(fault, incident)).count();
            (open, opened) = (now, opened + now.saturating_sub(open));
        }
        let is_repairable = variant.ending == Ending::Repaired || fault.ends_with_restart();
        let was_brief = matches!(records[..], [first, .., last] if last.0 - first.0 <= UNCONFIRMED_S);
        let is_named = variant.named_at_s(fault, samples).is_some() || (is_repairable && was_brief);
        if !is_named || opened > fault.occurrences() {
            wrong.push(format!("the monitor opened {opened} incidents for {name}"));
        }
    }
    wrong
}

/// The first unnecessary call for an operator.
pub fn needless_call(variant: &Variant, samples: &[Sample], zero_s: f64) -> Option<String> {
    let until_s = match variant.ending {
        Ending::Operator => return None,
        Ending::Contained => zero_s + LASTING_S,
        Ending::Repaired | Ending::Open => f64::INFINITY,
    };
    samples.iter().take_while(|sample| sample.at_s < until_s).find_map(|sample| {
        let incident = sample.alarms().chain(&sample.plans).find(|incident| incident.needs_operator)?;
        Some(format!("an operator was called at {:.1} s for {incident}", sample.at_s - zero_s))
    })
}

/// Restarts, new identities and demotions that the faults are no reason for.
pub fn wrong_actions(variant: &Variant, lives: &[Lives]) -> Vec<String> {
    let mut wrong = Vec::new();
    for (node, lives) in lives.iter().enumerate() {
        let fault = variant.faults.iter().find(|fault| fault.node == node);
        let (restarts, identities) = fault.map_or((0, 0), |fault| (fault.restarts, fault.identities));
        for (what, seen, allowed) in
            [("restarts", &lives.processes, restarts), ("new identities", &lives.identities, identities)]
        {
            if seen.len() > allowed + 1 {
                wrong.push(format!("{what} of node-{}: {}, allowed {allowed}", node + 1, seen.len() - 1));
            }
        }
        if lives.was_sidelined && fault.is_none() {
            wrong.push(format!("node-{} was contained, though it is healthy", node + 1));
        }
        if lives.lost_a_voter && !fault.is_some_and(|fault| fault.way.splits()) {
            wrong.push(format!("node-{} demoted or removed a voter", node + 1));
        }
    }
    wrong
}

#[cfg(test)]
mod tests {
    use super::super::timeline::Write;
    use super::*;

    fn variant(name: &str) -> Variant {
        Variant::all().into_iter().find(|variant| variant.name == name).unwrap()
    }

    fn incident(kind: &str, cause: &str, nodes: &str) -> Incident {
        let nodes = nodes.split(' ').map(str::to_owned).collect();
        Incident { kind: kind.into(), cause: Some(cause.into()), nodes, ..Incident::default() }
    }

    fn samples(incidents: &[&[&Incident]]) -> Vec<Sample> {
        let sample = |list: &&[&Incident]| Sample {
            incidents: list.iter().copied().cloned().collect(),
            ..Sample::default()
        };
        incidents.iter().map(sample).collect()
    }

    /// A character is half a second; `x` is a failed write, or "not serving".
    fn judge_headline(writes: &str, states: &str) -> (String, Vec<f64>) {
        let mut timeline = Timeline::default();
        for (step, (write, state)) in writes.chars().zip(states.chars()).enumerate() {
            let at_s = step as f64 / 2.0;
            timeline.writes.push(Write {
                sent_s: at_s,
                ended_s: at_s,
                error: (write == 'x').then(String::new),
            });
            let state = if state == 'x' { "not_serving" } else { "serving" }.into();
            timeline.samples.push(Sample { at_s, state, ..Sample::default() });
        }
        let (wrong, delays_s) = headline(&variant("kill"), &timeline, 0.0);
        (wrong.concat(), delays_s)
    }

    #[test]
    fn the_headline_must_follow_the_client() {
        let judge = |states| judge_headline("..xxxxxxxxxxxxxx..........", states);
        assert_eq!(judge(".....xxxxxxxxxxxxx........"), (String::new(), vec![2.0]));
        assert!(judge("..........................").0.contains("never said so"));
        assert!(judge("............xxxxx.........").0.contains("was serving at 5.0 s"));
        assert!(judge(".....xxxxxxxxxxxxxxxxxxxx.").0.contains("writes succeeded"));
        assert!(judge_headline("..xxxxxxxx", "..........").0.contains("never said so"));
        assert_eq!(judge_headline("..xx......", "..........").0, "");
    }

    #[test]
    fn a_wrong_kind_cause_or_node_is_a_false_finding() {
        let (hang, right) = (variant("hang"), incident("deadlock", "hung", "node-2"));
        for wrong in [
            incident("process_crash", "hung", "node-2"),
            incident("deadlock", "disk_stalled", "node-2"),
            incident("deadlock", "hung", "node-1 node-2"),
        ] {
            let info = Incident { severity: "info".into(), ..wrong.clone() };
            assert!(false_findings(&hang, &samples(&[&[&right, &info]]), &[], 0.0).is_empty());
            assert_eq!(false_findings(&hang, &samples(&[&[&right, &wrong]]), &[(0.0, wrong)], 0.0).len(), 2);
        }
    }

    #[test]
    fn one_cause_is_one_incident() {
        let hung = &incident("deadlock", "hung", "node-2");
        let judge = |seen: &[&[&Incident]], times: &[f64]| {
            let audit: Vec<TimedAuditRecord> = times.iter().map(|at_s| (*at_s, hung.clone())).collect();
            naming(&variant("hang"), &samples(seen), Some(&audit)).concat()
        };
        assert_eq!(judge(&[&[hung], &[hung], &[]], &[0.0, 9.0]), "");
        assert_eq!(judge(&[], &[0.0, 1.0]), "", "repaired before the monitor could confirm it");
        assert!(judge(&[], &[0.0, 9.0]).contains("monitor opened 0"));
        assert!(judge(&[&[hung], &[], &[hung]], &[0.0]).contains("monitor opened 2"));
        assert!(judge(&[&[hung, hung]], &[0.0]).contains("monitor opened 2"));
        assert!(judge(&[&[hung]], &[]).contains("daemon opened 0"));
    }

    #[test]
    fn an_operator_is_called_only_where_no_safe_step_is_left() {
        let seen = samples(&[&[&Incident { needs_operator: true, ..Incident::default() }]]);
        let is_needless = |name, after_s: f64| needless_call(&variant(name), &seen, -after_s).is_some();
        assert!(is_needless("hang", 70.0) && is_needless("cut-off", 5.0));
        assert!(!is_needless("cut-off", 70.0) && !is_needless("full-disk", 5.0));
    }

    #[test]
    fn a_repair_may_only_change_what_its_fault_allows() {
        let mut lives = <[Lives; 3]>::default();
        lives[1].processes = ["a".into(), "b".into()].into();
        assert!(wrong_actions(&variant("kill"), &lives).is_empty());
        for name in ["kill-leader", "slow-link", "stalled-disk-majority"] {
            assert_eq!(wrong_actions(&variant(name), &lives), ["restarts of node-2: 1, allowed 0"]);
        }
        lives[1].identities = lives[1].processes.clone();
        assert!(wrong_actions(&variant("log-flipped"), &lives).is_empty());
        lives[0].lost_a_voter = true;
        assert_eq!(wrong_actions(&variant("kill"), &lives).len(), 2);
    }
}
