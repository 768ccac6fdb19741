//! The texts here are copied from the releases, and never change.

use super::*;
use crate::evidence::cluster_view::ServiceState;
use crate::evidence::daemon_api::Plan;
use crate::evidence::events::EventKind;
use crate::fixture::Answers;
use crate::fixture::reports::{self, after, epoch};
use crate::verdict::Verdict;
use crate::verdict::released::verdict;
use crate::{Cause, Observer};
use api::access::TokenRefusal;
use api::cluster::Unplaceable;
use api::repair::{Blocker, Explanation, HostCommand, Repair, Watchdog};
use api::report::{FullReport, LinkFault, LogEvent, NodeFacts, ReachedLimit};
use api::service::{Reason, Service};
use jiff::Timestamp;
use serde_json::json;

const WATCHDOG: &str = "Beware: systemd's watchdog kills node-1 once it has hung for 60 s, by 00:00:30 UTC. To prevent \
    that, run `sudo systemctl service-watchdogs no` on its host, and later the same with `yes`";

fn at(time: &str) -> Timestamp {
    time.parse().unwrap()
}

/// A report of 0.2.0 that has every sentence.
fn troubled() -> FullReport {
    let mut full = FullReport::from(reports::healthy(1, 5, 2, 7, epoch()));
    let errors = [
        "the peer rejected our proof: the cluster secrets differ",
        "failed to lookup address information: Name or service not known",
        "10.0.0.4:8080 answers as node node-2",
        "peer closed connection without sending TLS close_notify: https://docs.rs/rustls",
    ];
    full.status.peers.iter_mut().zip(errors).for_each(|(peer, error)| peer.error = Some(error.into()));
    full.status.role_detail = Some("it is gone. Take a backup first: `x`. Then restart node-3.".into());
    full.status.warnings = vec![
        "no metrics are served: another process has port 9090".into(),
        "node-1 would not start again, so fix this before it restarts: a.json: unknown key".into(),
    ];
    full.config_differs =
        vec!["n8 is configured, but not a member".into(), "n9 is a member, but not configured".into()];
    full.unplaceable = vec![Unplaceable { tasks: 3, why: "no worker is running".into() }];
    full.service = Some(Service {
        cannot_persist: Some(
            Reason::DiskFull.because("can't write in raft: Disk quota exceeded (os error 122)"),
        ),
        refuses: Some(Reason::TaskLimit.because("10 of 9 unfinished tasks (setting unfinished_tasks)")),
        last_error: Some("the limit of 2 unfinished runs is reached (setting unfinished_runs); wait".into()),
        ..Service::default()
    });
    full
}

#[test]
fn the_sentences_of_a_report_become_facts() {
    let (read, facts) = report(troubled());

    let node = "node-2".to_owned();
    let faults = [LinkFault::SecretDiffers, LinkFault::NameUnresolved, LinkFault::OtherNode { node }];
    assert_eq!(Vec::from_iter(facts.link_faults.into_values()), faults);
    assert!(read.status.peers[3].error.as_ref().unwrap().ends_with("close_notify"));

    assert_eq!(facts.refusing_limit, Some(ReachedLimit::new("unfinished_tasks", 9)));
    assert_eq!(facts.last_error_limit, Some(ReachedLimit::new("unfinished_runs", 2)));
    assert!(facts.exceeds_quota && facts.lacks_any_worker && facts.metrics_fault.is_some());
    assert_eq!(facts.start_fault.unwrap(), "a.json: unknown key");
    assert_eq!(facts.lost_log_instruction.unwrap(), "Take a backup first: `x`. Then restart node-3.");
    assert_eq!([facts.configured_non_members, facts.unconfigured_members], [["n8"], ["n9"]]);
}

#[test]
fn the_words_of_a_node_that_sends_facts_are_not_read() {
    let mut full = troubled();
    full.facts = Some(NodeFacts::default());
    assert_eq!(report(full).1, NodeFacts::default());
}

#[test]
fn a_released_client_reads_the_whole_report_but_its_facts() {
    let mut full = troubled();
    full.witness = Some(Default::default());
    full.stated = Some(Default::default());
    let without_facts = json!(full);
    full.facts = Some(report(troubled()).1);

    let released: api::condition::StatedReport = serde_json::from_value(json!(full)).unwrap();
    assert_eq!(json!(released), without_facts);
}

#[test]
fn refusals_and_log_lines_get_their_fields() {
    let refusals = [
        "this cluster requires a token: run `holdfast login`",
        "the token is not signed with this cluster's secret",
        "the token has expired",
        "Sign in",
    ];
    let expected =
        [Some(TokenRefusal::Missing), Some(TokenRefusal::Signature), Some(TokenRefusal::Invalid), None];
    assert_eq!(refusals.map(token_refusal), expected);
    assert_eq!(still_running("`verify-3` is still running after 300 s"), Some("verify-3"));

    for (message, event) in [
        ("this node repaired itself", LogEvent::SelfRepair),
        ("an operator gave up missing history", LogEvent::LossAccepted),
    ] {
        let line = json!({"seq": 1, "at": epoch(), "level": "WARN", "target": "", "message": message});
        assert!(event.is_in(&log_line(serde_json::from_value(line).unwrap())));
    }
}

fn every_part() -> Explanation {
    let mut parts = Explanation::new("no safe step exists").advise("Check the host. Then wait");
    parts.last_error = Some("it exited".into());
    parts.watchdog = Some(Watchdog::new("node-1", 60, at("2030-01-02T00:00:30Z")));
    parts.retry = Some(HostCommand::new("host-1", "holdfast repair retry 01J"));
    parts
}

#[test]
fn a_status_is_taken_apart_and_written_as_the_releases_do() {
    let now = at("2030-01-01T23:59:50Z");
    let retry = "Once that is fixed, run on host-1: `holdfast repair retry 01J`";
    let status =
        format!("no safe step exists. Check the host. Then wait. Last error: it exited. {WATCHDOG}. {retry}");
    assert_eq!(explanation(&status, now), every_part());
    assert_eq!(every_part().to_string(), status);

    // From its second round on, a released daemon has the warning inside its instruction.
    let status = format!(
        "no safe step exists. Check the host. Then wait. {WATCHDOG}.. Last error: it exited. {retry}"
    );
    assert_eq!(explanation(&status, now), every_part());
}

#[test]
fn a_repair_survives_a_released_node() {
    let mut repair = Repair::default();
    repair.cause = "hung".into();
    repair.nodes = vec!["node-1".into()];
    repair.blocker = Some(Blocker::MightNotStart);
    repair.explanation = every_part();

    let notes = vec![repair.note()];
    let check_in = api::service::CheckIn { host: "host-1".into(), notes, ..Default::default() };
    assert_eq!(daemon_facts(&check_in, None, at("2030-01-02T00:01:00Z")).repairs, [repair]);
}

#[test]
fn a_released_observer_finds_the_start_command_in_an_instruction() {
    let instruction = api::witness::HeldIncident::start_instruction("node-3", "docker start box3");

    let state =
        json!({"guards": ["node-3"], "incidents": [{"nodes": ["node-3"], "instruction": instruction}]});
    let facts = daemon_facts(&Default::default(), Some(&serde_json::from_value(state).unwrap()), epoch());
    assert_eq!(facts.start_commands["node-3"], "docker start box3");
}

#[test]
fn a_plan_gets_its_reason_and_its_title() {
    let sent = Plan {
        kind: "deadlock".into(),
        why: "repair is paused: v1.2. Really. Restart it.".into(),
        instruction: "Restart it.".into(),
        evidence: vec!["node-1 applied nothing for 12 s".into()],
        ..Plan::default()
    };
    let read = plan(sent.clone(), epoch());
    assert_eq!(read.explanation.reason, "repair is paused: v1.2. Really");
    assert_eq!(read.title(), Cause::ThreadStuck.title());

    let typed = Plan { explanation: Explanation::new("as sent"), ..sent };
    assert_eq!(plan(typed, epoch()).explanation.reason, "as sent");
}

#[test]
fn a_verdict_gets_its_repairs_and_the_reasons_of_its_conditions() {
    let incident = |cause: &str, instruction: &str| {
        json!({"cause": cause, "nodes": [], "severity": "warning", "summary": "", "evidence": [], "needs_operator": true,
            "instruction": instruction, "repair": "automatic repair is paused: disk swap. Start it"})
    };
    let condition = Cause::Condition.as_str();
    let incidents = [
        incident("hung", &format!("Restart it. {WATCHDOG}.")),
        incident(condition, "For the monitor: Free space."),
        incident(condition, "Do something else."),
    ];
    let sent = json!({"service": {"state": "serving", "headline": ""}, "incidents": incidents});
    let stated = json!({"program": "monitor", "name": "", "conditions": [{"reason": "full", "remedy": "Free space."}]});

    let sent: Verdict = serde_json::from_value(sent).unwrap();
    let read = verdict(sent, &[&serde_json::from_value(stated).unwrap()], epoch()).incidents;
    assert_eq!(
        read[0].facts.repair.as_ref().unwrap().explanation.reason,
        "automatic repair is paused: disk swap"
    );
    assert_eq!(read[0].facts.watchdog.as_ref().unwrap().limit_seconds, 60);
    let reasons = Vec::from_iter(read.iter().map(|incident| incident.facts.condition.as_deref()));
    assert_eq!(reasons, [None, Some("full"), Some("Do something else.")]);
}

#[test]
fn stored_lines_get_their_fields() {
    let lines = ["Serving without a spare", "Not accepting tasks: there is no leader", "Not observed"];
    let states = [Some(ServiceState::ServingWithoutSpare), Some(ServiceState::NotServing), None];
    assert_eq!(lines.map(service_state), states);
    assert_eq!(
        ["Repaired (node-1): it is ready", "Not repaired: it is lost"].map(is_repaired),
        [true, false]
    );
    assert_eq!(cause_titled("process crash"), Some(Cause::Crashed));
}

#[test]
fn the_events_of_today_tell_the_term_as_stored_ones_do() {
    let mut observer = Observer::new(Default::default(), 1.0);
    let changes = [(2, 7, 1.0), (1, 8, 2.0)].map(|(leader, term, seconds)| {
        let round = observer.observe_reports(&Answers::healthy(3, leader, term, seconds).0, after(seconds));
        let event = round.events.iter().find(|event| event.kind == EventKind::LeaderChanged).unwrap();
        leader_change(&event.text).map(|change| (change.term, change.is_first_sight))
    });
    assert_eq!(changes, [Some((7, true)), Some((8, false))]);
}
