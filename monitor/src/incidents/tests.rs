mod alerts;
mod blackouts;

use super::*;
use crate::daemon::Daemon;
use crate::history::{History, Record, Settings};
use api::history::HistoryState::{Filling, Lost};
use api::service::Reason;
use jiff::SignedDuration;
use serde_json::{Value, json};
use triage::detectors::Limits;
use triage::evidence::daemon_api::AuditRecord;
use triage::fixture::Answers;
use triage::fixture::reports::{after, set_history};
use triage::observer::{Input, Observer};

/// A monitor without its network. node-2 leads.
struct Watch {
    observer: Observer,
    recorder: Recorder,
    history: History,
    folder: tempfile::TempDir,
    second: u32,
    audit: Vec<Value>,
    lines: Vec<NodeLine>,
    alerting: AlertingSetup,
}

impl Watch {
    async fn start() -> Watch {
        let mut watch = Watch::open(tempfile::tempdir().unwrap(), 0, Vec::new()).await;
        watch.rounds(6, |_| {});
        watch
    }

    async fn open(folder: tempfile::TempDir, second: u32, audit: Vec<Value>) -> Watch {
        let (history, now) = (
            History::open(Some(&folder.path().join("history.duckdb")), &Settings::default()).unwrap(),
            after(second.into()),
        );
        let recorder = Recorder::restore(
            history.load_recorder_state(now).await.unwrap(),
            SignedDuration::from_secs(1),
            now,
        );
        Watch {
            observer: Observer::new(Limits::default(), 1.0),
            recorder,
            history,
            folder,
            second,
            audit,
            lines: Vec::new(),
            alerting: AlertingSetup::default(),
        }
    }

    async fn restart_after(self, seconds: u32) -> Watch {
        self.history.close();
        Watch::open(self.folder, self.second + seconds, self.audit).await
    }

    fn rounds(&mut self, count: u32, bend: impl Fn(&mut Answers)) {
        for _ in 0..count {
            self.second += 1;
            let (mut answers, at) =
                (Answers::healthy(3, 2, 7, self.second.into()), after(self.second.into()));
            (1..=3).for_each(|n| _ = answers.service(n));
            bend(&mut answers);
            let accounts = self.recorder.accounts(None, at);
            let round =
                self.observer.observe(&Input { at, reports: answers.0, accounts, ..Input::default() });
            let daemon = Daemon {
                records: self.audit.iter().rev().map(AuditRecord::read).collect(),
                plans: Ok(vec![]),
                health: Ok(Default::default()),
            };
            let incidents = self.recorder.record_round(
                &round,
                Inputs {
                    daemon: Some(&daemon),
                    alerting: self.alerting.clone(),
                    lines: std::mem::take(&mut self.lines),
                    ..Inputs::default()
                },
            );
            self.history.record(Record {
                cluster_at: None,
                at,
                samples: vec![],
                events: round.events,
                begun: vec![],
                ended: vec![],
                incidents,
            });
        }
    }

    fn audit(&mut self, id: &str, cause: &str, phases: &[(&str, &str)]) {
        let at = after(self.second.into());
        self.audit.extend(phases.iter().map(|(phase, outcome)| {
            json!({"at": at, "id": id, "kind": "process_crash", "cause": cause, "nodes": ["node-1"],
                "phase": phase, "outcome": outcome, "detail": "start"})
        }));
    }

    /// Title, outcome and seconds without writes, the oldest first.
    fn summary(&self) -> Vec<String> {
        self.recorder
            .records()
            .iter()
            .rev()
            .map(|r| format!("{}: {:?}, {}", r.title, r.outcome, r.impact.seconds_without_writes))
            .collect()
    }
}

fn over_memory(answers: &mut Answers) {
    answers.service(2).refuses = Some(Reason::Memory.because("530 of 512 MiB"));
    answers.service(2).refusals.insert("memory".into(), 207);
}

#[tokio::test]
async fn an_outage_is_charged_to_its_cause_and_not_to_what_is_merely_open() {
    let low = |a: &mut Answers| {
        (a.report(3).resources.disk_usage, a.report(3).resources.disk_free_bytes) = (88.0, 1 << 20)
    };
    let mut watch = Watch::start().await;
    watch.rounds(10, low);
    watch.rounds(18, |a| {
        low(a);
        over_memory(a);
    });
    watch.rounds(30, low);
    assert_eq!(
        watch.summary(),
        ["The disk of node-3 is nearly full: Ongoing, 0", "node-2 is running out of memory: Resolved, 18"]
    );
    let refused: Vec<u64> =
        watch.recorder.records().iter().map(|r| r.impact.refusals.values().sum()).collect();
    assert_eq!(refused, [207, 0]);
}

#[test]
fn a_record_keeps_every_disk_that_was_slow_but_calls_none_stalled_that_was_not() {
    let finding = |cause, nodes: &[&str]| {
        Finding::first_seen(
            cause,
            nodes.iter().map(|node| node.to_string()).collect(),
            Vec::new(),
            after(0.0),
        )
    };
    let mut record = IncidentRecord::new(&finding(Cause::SlowDisks, &["a", "b", "c"]), after(0.0));

    record.update_from_finding(&finding(Cause::SlowDisk, &["a", "b"]));
    assert_eq!(record.nodes, ["a", "b", "c"]);

    record.update_from_finding(&finding(Cause::DiskStalled, &["a"]));
    assert_eq!(record.nodes, ["a"]);
}

#[tokio::test]
async fn a_record_still_names_its_worker_after_a_release() {
    let report_trouble = |answers: &mut Answers| {
        let stated = json!({"statements": [{"program": "worker", "name": "w1", "conditions": [{
            "reason": "cannot_prepare", "area": "other", "since": after(0.0), "message": "no space",
            "remedy": "Free some.", "needs_operator": false}]}]});
        answers.0[0].stated = serde_json::from_value(stated).unwrap();
    };
    let mut watch = Watch::start().await;

    watch.rounds(12, |answers| {
        report_trouble(answers);
        (1..=3)
            .for_each(|n| _ = answers.report(n).status.held_workers.insert("w1".into(), "no space".into()));
    });
    watch.rounds(5, report_trouble);
    assert_eq!(watch.summary(), ["Worker w1 can't run its tasks, so other workers run them: Ongoing, 0"]);

    watch.rounds(1, |_| {});
    assert_eq!(watch.summary(), ["Worker w1 can't run its tasks, so other workers run them: Resolved, 0"]);
}

#[tokio::test]
async fn a_record_is_resolved_only_once_its_fault_can_no_longer_continue_it() {
    let cut_off = |answers: &mut Answers| _ = answers.cut(1, 3).cut(3, 1).cut(2, 3).cut(3, 2);
    let states = |watch: &Watch| {
        Vec::from_iter(watch.recorder.records().iter().map(|record| (record.outcome, record.is_cooling)))
    };
    let mut watch = Watch::start().await;

    watch.rounds(8, cut_off);
    for _ in 0..22 {
        watch.rounds(1, |_| {});
        assert_eq!(states(&watch), [(IncidentOutcome::Resolved, true)]);
    }

    watch = watch.restart_after(1).await;
    watch.rounds(1, |_| {});
    assert_eq!(states(&watch), [(IncidentOutcome::Resolved, true)]);

    watch.rounds(10, |_| {});
    assert_eq!(states(&watch), [(IncidentOutcome::Resolved, false)]);

    watch.rounds(8, cut_off);
    assert_eq!(states(&watch), [(IncidentOutcome::Ongoing, false), (IncidentOutcome::Resolved, false)]);
}

#[tokio::test]
async fn an_outage_that_a_daemon_cannot_explain_joins_the_record_of_its_cause() {
    let mut watch = Watch::start().await;
    watch.rounds(11, over_memory);

    for (phase, outcome) in [("seen", ""), ("needs_person", ""), ("outcome", "gone")] {
        watch.audit.push(json!({"at": after(watch.second.into()), "id": "plan", "kind": "service_outage",
            "cause": "unknown", "phase": phase, "outcome": outcome, "detail": phase}));
        watch.rounds(1, over_memory);

        let records = watch.recorder.records();
        assert_eq!(records.len(), 1, "{:?}", watch.summary());
        assert_eq!(records[0].ended_at, None);
    }
}

#[tokio::test]
async fn a_short_outage_while_its_likely_cause_cools_joins_that_record() {
    let mut watch = Watch::start().await;
    watch.rounds(11, over_memory);
    watch.rounds(22, |_| {});
    watch.rounds(3, |answers| answers.service(2).commit_wait_ms = 2_000);
    watch.rounds(60, |_| {});

    assert_eq!(watch.summary(), ["node-2 is running out of memory: Resolved, 15.5"]);
}

#[tokio::test]
async fn a_restart_of_the_monitor_leaves_one_incident_and_unknown_time() {
    let mut watch = Watch::start().await;
    watch.rounds(11, over_memory);
    let id = watch.recorder.records()[0].id.clone();
    let mut watch = watch.restart_after(99).await;
    watch.rounds(11, over_memory);
    watch.rounds(30, |_| {});
    let watch = watch.restart_after(0).await;
    assert_eq!(watch.summary(), ["node-2 is running out of memory: Resolved, 21"]);
    let stored = watch.history.incident(id, None).await.unwrap().unwrap();
    assert_eq!(stored.record.impact.unobserved_seconds, 100.0);
    assert_eq!(stored.timeline.iter().filter(|entry| entry.kind == EntryKind::Detection).count(), 1);
    let spent = watch.recorder.availability().seconds(after(1.0), after(150.0));
    assert_eq!((spent.serving, spent.not_serving, spent.unknown), (28.0, 21.0, 100.0));
}

#[tokio::test]
async fn each_quick_repair_is_recorded_once_and_a_rolling_restart_not_at_all() {
    let mut watch = Watch::start().await;
    for id in ["a", "b"] {
        watch.audit(id, "crashed", &[("seen", ""), ("intent", ""), ("outcome", "repaired")]);
        watch.rounds(3, |_| {});
    }
    watch.audit("c", "stopped", &[("seen", ""), ("denied", ""), ("outcome", "gone")]);
    let mut watch = watch.restart_after(5).await;
    watch.rounds(3, |_| {});
    assert_eq!(watch.summary(), ["node-1 has crashed: Repaired, 0"; 2]);
    let watch = watch.restart_after(3 * 86_400).await;
    let stored = watch.history.incident("b".into(), None).await.unwrap().unwrap();
    assert_eq!(stored.timeline.iter().filter(|entry| entry.text == "Step: start").count(), 1);
}

#[tokio::test]
async fn monitor_and_daemon_share_a_record_that_keeps_the_dead_nodes_last_words() {
    let mut watch = Watch::start().await;
    let line = LogLine {
        seq: 1,
        at: after(5.0),
        level: "ERROR".into(),
        target: "raft".into(),
        message: "last words".into(),
        fields: Default::default(),
    };
    watch.lines.push(NodeLine { node: "node-1".into(), line: triage::evidence::released::log_line(line) });
    watch.rounds(4, |a| _ = a.kill(1));
    watch.audit("a", "crashed", &[("seen", ""), ("intent", "")]);
    watch.rounds(2, |_| {});
    watch.audit("a", "crashed", &[("outcome", "repaired")]);
    watch.rounds(2, |_| {});
    let watch = watch.restart_after(0).await;
    assert_eq!(watch.summary(), ["node-1 has crashed: Repaired, 0"]);
    assert_eq!(
        watch.history.incident("a".into(), None).await.unwrap().unwrap().logs[0].line.message,
        "last words"
    );
}

#[tokio::test]
async fn lines_that_were_stored_twice_count_once_against_a_limit() {
    let mut watch = Watch::start().await;
    for seq in (0..5).chain(0..5) {
        let (at, level) = (after(seq as f64), "WARN".into());
        let line =
            LogLine { seq, at, level, target: "t".into(), message: "m".into(), fields: Default::default() };
        watch
            .lines
            .push(NodeLine { node: "node-1".into(), line: triage::evidence::released::log_line(line) });
    }
    watch.rounds(1, |_| {});
    let watch = watch.restart_after(0).await;
    let (source, text) = ("node-1".into(), String::new());
    let filter = crate::history::LineFilter {
        from: after(0.0),
        to: after(9.0),
        levels: &["WARN"],
        source,
        text,
        limit: 4,
    };
    let lines = watch.history.log_lines(filter).await.unwrap();
    assert_eq!(lines.iter().map(|kept| kept.line.seq).collect::<Vec<_>>(), [4, 3, 2, 1]);
}

#[tokio::test]
async fn an_outage_that_ends_before_it_has_a_cause_is_recorded() {
    let mut watch = Watch::start().await;
    watch.rounds(3, |a| a.service(2).commit_wait_ms = 2_000);
    watch.rounds(30, |_| {});
    assert_eq!(watch.summary(), ["Tasks are not served, and the cause is not known: Resolved, 4.5"]);
}

#[tokio::test]
async fn findings_of_an_earlier_release_keep_their_addresses_and_claim_no_impact() {
    let watch = Watch::start().await;
    watch.history.close();
    let earlier = r#"DROP TABLE incidents; DROP TABLE timeline; DROP TABLE log_lines; DROP TABLE service;
        INSERT INTO findings VALUES ('deadlock', '["node-1"]', 'warning', 1000, 2000, 9000, '["silence"]')"#;
    duckdb::Connection::open(watch.folder.path().join("history.duckdb"))
        .unwrap()
        .execute_batch(earlier)
        .unwrap();
    let watch = watch.restart_after(0).await;
    let record = watch.history.incident("deadlock-node-1-1000".into(), None).await.unwrap().unwrap().record;
    assert_eq!(
        (record.title.as_str(), record.impact.unobserved_seconds),
        ("Process not responding on node-1", 8.0)
    );
}

#[tokio::test]
async fn one_cause_on_two_nodes_is_one_record_and_two_causes_share_one_outage() {
    let mut watch = Watch::start().await;
    watch.rounds(5, |a| _ = a.kill(1));
    let leave_alone = |a: &mut Answers| {
        let alone = &mut a.kill(1).kill(3).report(2).status;
        (alone.role, alone.current_leader) = (api::cluster::Role::Candidate, None);
    };
    watch.rounds(10, leave_alone);
    watch.rounds(5, |a| _ = a.kill(3));
    watch.rounds(30, |_| {});
    assert_eq!(watch.summary(), ["node-1 and node-3 have crashed: Resolved, 10"]);

    let silent = triage::ScrapeFailure::TimedOut { connected: true, waited_ms: 800 };
    watch.rounds(10, |a| {
        leave_alone(a);
        a.fail(3, silent.clone());
    });
    let records = watch.recorder.records();
    let outages = outages::outages(watch.recorder.availability(), &records);
    let causes: Vec<_> = outages.iter().map(|outage| (outage.to.is_some(), outage.incidents.len())).collect();
    assert_eq!(causes, [(false, 2), (true, 1)]);
}

#[tokio::test]
async fn a_link_that_fails_again_continues_its_record() {
    let mut watch = Watch::start().await;
    for _ in 0..3 {
        watch.rounds(4, |a| _ = a.cut(1, 3).cut(3, 1).cut(2, 3).cut(3, 2));
        watch.rounds(15, |_| {});
    }
    watch.rounds(30, |_| {});
    assert_eq!(watch.summary(), ["A network partition has cut off node-3: Resolved, 0"]);
}

#[tokio::test]
async fn a_record_takes_the_id_of_a_daemon_that_saw_the_incident_first_and_knows_a_later_one() {
    let crashed = |id: &'static str| {
        move |answers: &mut Answers| {
            answers.kill(1);
            let held = json!({"suspected": [{"id": id, "cause": "unreachable", "nodes": ["node-1"]}]});
            answers.0[1].witness = serde_json::from_value(json!({"daemons": {"d": held}})).unwrap();
            let check_in = api::service::CheckIn { id: "d".into(), ..Default::default() };
            answers.service(2).daemons.push(api::service::DaemonContact { check_in, age_ms: 0 });
        }
    };
    let mut watch = Watch::start().await;
    watch.rounds(4, crashed("first"));
    assert_eq!(watch.recorder.records()[0].id, "first");
    watch.rounds(20, |_| {});
    watch.rounds(4, crashed("first"));
    watch.rounds(4, crashed("later"));
    let again = watch.recorder.records().remove(0);
    assert!(again.id.starts_with("crashed-node-1-"), "{again:?}");
    assert_eq!(again.repair_ids, ["later"]);
}

/// A monitor that reads of node-1's own rebuild one round before the reports show it.
async fn after_rebuild(damaged: bool) -> Watch {
    let mut watch = Watch::start().await;
    let line = LogLine {
        seq: 1,
        at: after(7.5),
        level: "WARN".into(),
        target: "repair".into(),
        message: "this node repaired itself".into(),
        fields: [("part".into(), "db".into()), ("damaged".into(), damaged.to_string())].into(),
    };
    watch.lines.push(NodeLine { node: "node-1".into(), line: triage::evidence::released::log_line(line) });
    watch.rounds(1, |_| {});
    watch.rounds(40, filling);
    watch
}

fn filling(answers: &mut Answers) {
    set_history(answers.report(1), Filling, "copied 5 of 9 tasks");
}

#[tokio::test]
async fn a_self_repair_counts_once_the_history_is_whole() {
    let mut watch = after_rebuild(true).await.restart_after(5).await;
    watch.rounds(3, filling);
    assert_eq!(watch.summary(), ["The history database of node-1 is damaged: Ongoing, 0"]);
    assert!(watch.recorder.records()[0].evidence.concat().ends_with("copied 5 of 9 tasks"));
    watch.rounds(1, |_| {});
    assert_eq!(watch.summary(), ["The history database of node-1 is damaged: SelfRepaired, 0"]);
    assert_eq!(watch.recorder.records()[0].ended_at, Some(after(watch.second.into())));
}

#[tokio::test]
async fn a_lag_that_the_node_makes_up_is_no_incident() {
    assert_eq!(after_rebuild(false).await.summary(), [""; 0]);
}

#[tokio::test]
async fn an_accepted_loss_is_no_repair() {
    let mut watch = after_rebuild(true).await;
    watch.rounds(5, |a| set_history(a.report(1), Lost, "4 tasks are missing"));
    let line = LogLine {
        seq: 2,
        at: after(watch.second.into()),
        level: "WARN".into(),
        target: "history".into(),
        message: "an operator gave up missing history".into(),
        fields: [("done".into(), "accepted the loss of 4 finished tasks".into())].into(),
    };
    watch.lines.push(NodeLine { node: "node-1".into(), line: triage::evidence::released::log_line(line) });
    watch.rounds(5, |_| {});
    assert_eq!(
        watch.summary(),
        [
            "The history database of node-1 is damaged: Resolved, 0",
            "The results of some finished tasks are missing on node-1, and no other node has them: Resolved, 0"
        ]
    );
    assert!(
        watch
            .recorder
            .records()
            .iter()
            .all(|record| record.evidence.concat().ends_with("4 tasks are missing"))
    );
    let id = watch.recorder.records()[0].id.clone();
    let watch = watch.restart_after(0).await;
    let timeline = watch.history.incident(id, None).await.unwrap().unwrap().timeline;
    let said = "Not repaired: on node-1, an operator accepted the loss of 4 finished tasks";
    assert!(timeline.iter().any(|entry| entry.text == said), "{timeline:?}");
}

#[tokio::test]
async fn the_repair_of_an_earlier_daemon_waits_for_the_history_too() {
    let mut watch = Watch::start().await;
    watch.audit("a", "crashed", &[("seen", ""), ("intent", ""), ("outcome", "repaired")]);
    watch.rounds(40, filling);
    assert_eq!(watch.summary(), ["node-1 has crashed: Ongoing, 0"]);
    watch.rounds(1, |_| {});
    assert_eq!(watch.summary(), ["node-1 has crashed: Repaired, 0"]);
}

#[tokio::test]
async fn a_pause_that_is_too_short_to_measure_is_not_shown_as_none() {
    let mut watch = Watch::start().await;
    watch.rounds(4, |a| _ = a.kill(1));
    let row = crate::pages::incidents::row(&watch.recorder.records()[0], after(20.0));
    assert_eq!(row.without_writes.text, "under 3 s");

    // A pause that was measured, and is just as short, has the same colour.
    let mut record = IncidentRecord::clone(&watch.recorder.records()[0]);
    record.impact.seconds_without_writes = 1.0;
    record.impact.unobserved_seconds = 1.0;
    let measured = crate::pages::incidents::row(&record, after(20.0)).without_writes;
    assert_eq!((measured.text.as_str(), measured.tone), ("up to 2 s", row.without_writes.tone));
}

#[tokio::test]
async fn short_outages_that_keep_returning_are_one_record() {
    let mut watch = Watch::start().await;
    for _ in 0..6 {
        watch.rounds(3, |answers| answers.service(2).commit_wait_ms = 2_000);
        watch.rounds(17, |_| {});
    }
    watch.rounds(65, |_| {});

    let records = watch.recorder.records();
    assert_eq!(records.len(), 1, "{records:#?}");
    assert_eq!(records[0].impact.outages.len(), 6);
    assert_eq!(records[0].outcome, IncidentOutcome::Resolved);
}

#[tokio::test]
async fn a_report_has_the_steps_of_the_round_that_has_just_ended() {
    let mut watch = Watch::start().await;
    while watch.history.status().rounds_written < u64::from(watch.second) {
        tokio::time::sleep(std::time::Duration::from_millis(5)).await;
    }

    watch.audit("a", "crashed", &[("intent", ""), ("outcome", "repaired")]);
    watch.rounds(1, |_| {});

    let limits = crate::pages::report::FILE_LIMITS;
    let period = watch.history.period((after(0.0), after(60.0)), Vec::new(), limits).await.unwrap();
    assert!(period.stories[0].timeline.iter().any(|entry| entry.is_repaired));
}
