use super::cluster_lookup::{ClusterLookup, LookupAnswer, LookupFailure};
use super::logs::{LogQuery, NodeLines};
use super::task_list::{self, Part, TaskList, TaskQuery};
use super::*;
use crate::cluster_history::ClusterHistory;
use crate::incidents::{EntryKind, IncidentReport, TimelineEntry};
use api::cluster::{HealthStatus, LogLine};
use api::task::{TaskPage, TaskRecord};
use serde_json::json;
use triage::FaultKind;
use triage::fixture::Scene;
use triage::observer::Round;

pub(super) const HOSTILE: &str = "<script>alert(1)</script>\"'&\u{202e}\u{1b}[31m\0";

pub(super) fn seen() -> PageModel {
    let (view, _) = Scene::new(3).round(|_| {});
    PageModel {
        cluster_name: None,
        view: Arc::new(view),
        findings: vec![],
        records: Vec::new(),
        availability: Default::default(),
        incidents: Vec::new(),
        cluster_history: ClusterHistory::default(),
        runs: None,
        audit: None,
        limits: Default::default(),
        links: Default::default(),
        interval: Duration::from_secs(1),
        own: Default::default(),
    }
}

fn feed_of(daemon: Daemon) -> AuditFeed {
    let contact = crate::directory::Contact { url: "http://127.0.0.1:1".into(), ..Default::default() };
    AuditFeed::new(vec![crate::daemon::Reading {
        contact,
        answers: Some(daemon.into()),
        ..Default::default()
    }])
}

fn crash(model: &PageModel) -> Finding {
    Finding {
        kind: FaultKind::ProcessCrash,
        cause: triage::Cause::Crashed,
        last_event_at: None,
        daemon_instruction: None,
        detail: triage::Detail::None,
        condition: None,
        nodes: vec!["node-3".into()],
        severity: Severity::Critical,
        evidence: vec![HOSTILE.into()],
        look_at: vec![],
        since: model.view.at,
        rounds: 2,
    }
}

/// The same with a crash of node-3, found by the observer.
fn seen_crash() -> PageModel {
    let mut model = seen();
    let finding = crash(&model);
    let round = Round {
        incidents: Vec::new(),
        view: model.view.clone(),
        findings: vec![finding.clone()],
        begun: vec![],
        ended: vec![],
        closed: vec![],
        reopened: vec![],
        unclosed: vec![],
        limits: Default::default(),
        events: vec![],
    };
    model.cluster_history.record_round(&round);
    model.records = vec![Arc::new(IncidentRecord {
        repair_ids: vec!["f-1".into()],
        ..IncidentRecord::new(&finding, finding.since)
    })];
    model.incidents = triage::diagnose(&model.view, vec![finding.clone()]);
    model.incidents[0].id = Some(model.records[0].id.clone());
    model.findings = vec![finding];
    model
}

pub(super) fn answered<T>(value: T) -> ClusterLookup<T> {
    let answered = LookupAnswer { node: "node-2".into(), value, partial: None };
    ClusterLookup { outcome: Ok(answered), missing: vec![] }
}

fn record(more: serde_json::Value) -> TaskRecord {
    let mut record = json!({
        "task_id": HOSTILE, "type": HOSTILE, "priority": 5, "state": "failed", "config": {"note": HOSTILE},
        "timeout_seconds": 600.0, "max_retries": 2, "retry_backoff_seconds": 1.0,
        "created_at": "2026-09-21T13:00:00Z", "finished_at": "2026-09-21T13:00:09Z", "attempt": 2,
        "worker_id": HOSTILE, "error": HOSTILE,
        "attempts": [
            {"attempt": 1, "worker_id": "w-1", "token": 7, "assigned_at": "2026-09-21T13:00:01Z",
             "started_at": "2026-09-21T13:00:02Z", "finished_at": "2026-09-21T13:00:04Z", "outcome": "lease_expired"},
            {"attempt": 2, "worker_id": HOSTILE, "token": 9, "assigned_at": "2026-09-21T13:00:06Z",
             "started_at": "2026-09-21T13:00:06Z", "finished_at": "2026-09-21T13:00:09Z", "outcome": "failed",
             "error": HOSTILE}
        ],
        "result": {"exit_code": 3, "signal": null, "stdout": HOSTILE, "stderr": "x".repeat(1 << 20),
                   "dropped_bytes": 2048, "duration_seconds": 2.5}
    });
    record.as_object_mut().unwrap().extend(more.as_object().cloned().unwrap_or_default());
    // A raw value can only be read from text.
    serde_json::from_str(&record.to_string()).unwrap()
}

pub(super) fn assert_harmless(html: &str) {
    assert!(!html.contains("<script>alert"), "markup got through");
    for hidden in ['\u{202e}', '\u{1b}', '\0'] {
        assert!(!html.contains(hidden), "{hidden:?} got through");
    }
    assert!(!html.contains(" style=") && !html.contains(" onclick"), "the policy forbids both");
}

#[test]
fn a_list_of_hostile_tasks_is_a_list() {
    let page = TaskPage { tasks: vec![record(json!({}))], next: Some("17".into()) };
    let wanted =
        TaskQuery { kind: HOSTILE.into(), worker: HOSTILE.into(), limit: 25, ..TaskQuery::default() };
    let mut list = TaskList::default();
    list.add(Part::Memory, page);
    let html = task_list::tasks_page(&seen(), &wanted, &answered(list), None).render().unwrap();
    assert_harmless(&html);
    assert!(html.contains("&#60;script&#62;") && html.contains("⟨U+202E⟩"), "{html}");
    assert!(html.contains("&#38;after=17\"") && !html.contains("From node-2"), "{html}");
}

#[test]
fn a_tasks_life_is_told_from_submission_to_end() {
    let task = record(json!({"type": "command", "config": {"command": ["sh", "-c", HOSTILE]}}));
    let html = tasks::task_page(&seen(), "t", &answered(task), false).unwrap().render().unwrap();
    assert_harmless(&html);
    for part in [
        "submitted",
        "attempt 1 leased",
        "attempt 1 lease expired",
        "attempt 2 failed",
        "+9.0 s",
        "Exit code 3",
        "after 9 s and 2 attempts",
        "The worker dropped 2.0 KiB",
        "are left out here",
        "?output=all",
    ] {
        assert!(html.contains(part), "{part} is missing");
    }
    assert!(html.len() < 200_000, "a long output is cut: {}", html.len());
    let task = record(json!({"type": "command"}));
    let all = tasks::task_page(&seen(), "t", &answered(task), true).unwrap().render().unwrap();
    assert!(all.len() > 1 << 20 && !all.contains("are left out here"));
}

#[test]
fn the_log_of_a_custom_task_is_text_and_its_variables_stay_hidden() {
    let task =
        record(json!({"type": "build", "config": {"script": "make\nmake test", "env": {"KEY": "secret-1"}},
        "result": {"exit_code": 0, "stdout": "compiling\ndone\n"}}));
    let page = tasks::task_page(&seen(), "t", &answered(task), false).unwrap();

    let outputs: Vec<_> =
        page.task.outputs.iter().map(|out| (out.name.as_str(), out.head.as_str())).collect();
    assert_eq!(outputs, [("Standard output", "compiling\ndone\n"), ("Result", "exit_code: 0\n")]);
    let html = page.render().unwrap();
    assert!(html.contains("  make\n  make test") && !html.contains("secret-1"), "{html}");
}

#[test]
fn a_task_that_is_not_there_says_why() {
    let asked = |outcome, missing: &[&str]| ClusterLookup::<TaskRecord> {
        outcome: Err(outcome),
        missing: missing.iter().map(|m| (*m).to_owned()).collect(),
    };
    let why = tasks::task_page(&seen(), "t-1", &asked(LookupFailure::Unknown, &[]), false).unwrap_err();
    assert!(why.contains("No node knows a task with the id t-1"), "{why}");
    let silent = asked(LookupFailure::Nobody, &["node-3 did not answer in 2 s"]);
    let why = tasks::task_page(&seen(), "t-1", &silent, false).unwrap_err();
    assert!(why.contains("node-3 did not answer in 2 s"), "{why}");
    let list = ClusterLookup::<TaskList> { outcome: Err(LookupFailure::Nobody), missing: silent.missing };
    let html = task_list::tasks_page(&seen(), &TaskQuery::default(), &list, None).render().unwrap();
    assert!(
        html.contains("node-3 did not answer in 2 s")
            && html.contains("No node answered, so there is no list"),
        "{html}"
    );
}

#[test]
fn an_event_that_every_node_has_logged_is_one_row() {
    let line = |second, leader: &str| LogLine {
        seq: 1,
        at: jiff::Timestamp::from_second(second).unwrap(),
        level: "INFO".into(),
        target: String::new(),
        message: "a new leader".into(),
        fields: [("leader".to_owned(), leader.to_owned())].into(),
    };
    let lines = [
        ("node-1", line(10, "a")),
        ("node-2", line(10, "b")),
        ("node-3", line(11, "a")),
        ("node-1", line(11, "a")),
        ("node-2", line(20, "a")),
    ];

    let rows = logs::rows(&seen(), lines.iter().map(|(node, line)| (*node, line)));

    let sources =
        Vec::from_iter(rows.into_iter().map(|row| [vec![row.node], row.other_nodes].concat().join("+")));
    assert_eq!(sources, ["node-1+node-3", "node-2", "node-1", "node-2"]);
}

#[test]
fn log_lines_are_merged_by_time_and_filtered() {
    let line = |seq, at: &str, message: &str| LogLine {
        seq,
        at: at.parse().unwrap(),
        level: "WARN".into(),
        target: "coordinator_node::raft".into(),
        message: message.into(),
        fields: [("task_id".to_owned(), HOSTILE.to_owned())].into(),
    };
    let of = |node: &str, outcome| NodeLines { node: node.into(), outcome, lost_lines: 0 };
    let from = [
        of(
            "node-1",
            Ok(vec![line(1, "2026-09-21T13:00:01Z", "first"), line(2, "2026-09-21T13:00:03Z", "third")]),
        ),
        of("node-2", Ok(vec![line(1, "2026-09-21T13:00:02Z", HOSTILE)])),
        of(
            "node-3",
            Err((
                "node-3 did not answer in 2 s".into(),
                vec![line(9, "2026-09-21T13:00:00Z", "its last word")],
            )),
        ),
    ];
    let wanted = LogQuery {
        level: "INFO".into(),
        node: String::new(),
        text: String::new(),
        limit: 200,
        follow: true,
        range: None,
    };
    let html = logs::logs_page(&seen(), &wanted, &from).render().unwrap();
    assert_harmless(&html);
    assert!(!html.contains("coordinator_node"), "a module's path means nothing to an operator");
    let place = |text: &str| html.find(text).unwrap_or_else(|| panic!("{text} is missing"));
    assert!(place("third") < place("13:00:02.000") && place("13:00:02.000") < place(">first<"));
    assert!(
        html.contains("node-3 did not answer in 2 s; below are its last lines until 13:00:00")
            && html.contains("its last word")
            && html.contains("4 of 4 matching lines"),
        "{html}"
    );
    let searched = LogQuery { text: "THIRD".into(), ..wanted };
    let page = logs::logs_page(&seen(), &searched, &from);
    assert_eq!(page.logs.rows.len(), 1);
    assert!(page.logs.toggle.contains("q=THIRD") && page.logs.toggle.contains("follow=off"));
}

#[test]
fn an_incident_says_what_the_daemon_does_and_keeps_hostile_text_as_text() {
    let mut model = seen_crash();
    let plan = json!({"id": "f-1", "gate": "budget", "why": HOSTILE, "can_retry": true});
    let standing = json!({"brake": HOSTILE, "nodes": 3, "nodes_reporting": 2});
    let daemon = Daemon {
        records: vec![],
        plans: Ok(vec![serde_json::from_value(plan).unwrap()]),
        health: Ok(serde_json::from_value(standing).unwrap()),
    };
    model.audit = Some(feed_of(daemon));
    let entry = TimelineEntry {
        by: Some("a|b\n# [c](d)".into()),
        ..TimelineEntry::new(model.view.at, EntryKind::Operator, HOSTILE)
    };
    let report = IncidentReport {
        record: (*model.records[0]).clone(),
        timeline: vec![entry],
        logs: vec![],
        truncated: false,
        is_timeline_cut: false,
    };
    let pages = [
        incident::page(&model, &report, Range::default(), &Err("busy".into()), &Default::default()).render(),
        cluster_page(&model, Range::default(), &ClusterPageExtras { past: Err("busy".into()), runs: None })
            .render(),
    ];
    for html in pages.map(Result::unwrap) {
        assert_harmless(&html);
        for part in [
            "node-3 has crashed",
            "/actions/retry?target=f-1",
            "/incidents/crashed-node-3-",
            "holdfast repair resume --recovery http://127.0.0.1:1",
        ] {
            assert!(html.contains(part), "{part} is missing in {html}");
        }
    }
    let draft = postmortem::draft(&report, &Default::default(), model.view.at);
    assert_harmless(&draft);
    assert!(draft.contains(r"a\|b") && draft.contains(r"\# \[c\](d) |"), "{draft}");
}

#[test]
fn a_postmortem_mentions_nobody_links_nowhere_and_keeps_its_command() {
    let model = seen_crash();
    let record = IncidentRecord {
        evidence: ["@Channel https://a.example WWW.a.example", "1. is down", "--- x", "1.5 s"]
            .map(String::from)
            .into(),
        instruction: Some("If @all stays away: `holdfast members remove 'a`b'`".into()),
        ..(*model.records[0]).clone()
    };
    let report =
        IncidentReport { record, timeline: vec![], logs: vec![], truncated: false, is_timeline_cut: false };
    let draft = postmortem::draft(&report, &Default::default(), model.view.at);
    for line in [
        r"- @&#8203;Channel https\://a.example WWW\.a.example",
        r"- 1\. is down",
        r"- \--- x",
        "- 1.5 s",
        "The operator's instruction: If @&#8203;all stays away: ``holdfast members remove 'a`b'``",
    ] {
        assert!(draft.lines().any(|shown| shown == line), "{line} is missing in {draft}");
    }
}

#[test]
fn the_postmortem_of_a_repaired_incident_does_not_say_that_the_repair_is_under_way() {
    let model = seen_crash();
    let mut account = triage::account::Account::default();
    account.impact = "Tasks are accepted.".into();
    account.repair.state = triage::account::RepairProgress::UnderWay;
    account.repair.text = "Under way: start node-3".into();

    let draft = |ended_at| {
        let record =
            IncidentRecord { account: Some(account.clone()), ended_at, ..(*model.records[0]).clone() };
        let report = IncidentReport {
            record,
            timeline: vec![],
            logs: vec![],
            truncated: false,
            is_timeline_cut: false,
        };
        postmortem::draft(&report, &Default::default(), model.view.at)
    };

    assert!(draft(None).contains("Under way"));
    let ended = draft(Some(model.view.at));
    assert!(ended.contains("Tasks are accepted.") && !ended.contains("Under way"), "{ended}");
}

#[test]
fn the_command_of_an_action_names_its_node_as_a_shell_word() {
    for (id, word) in [("node+2", "node+2"), ("nöde-2", "nöde-2"), ("a;b'c", r"'a;b'\''c'")] {
        let (view, _) = Scene::new(3).round(|answers| answers.report(2).status.node_id = id.into());
        let seen = PageModel { view: Arc::new(view), ..seen() };
        let choices = crate::actions::Choices { target: id, ..Default::default() };
        let command = crate::actions::Action::Transfer.order(&seen, &choices, "").unwrap().command;
        assert!(command.starts_with(&format!("holdfast transfer --to {word} --coordinators ")), "{command}");
    }
}

#[test]
fn a_page_of_the_list_does_not_end_among_incidents_that_started_together() {
    let model = seen_crash();
    let record = |n: i64| IncidentRecord {
        started_at: jiff::Timestamp::from_second(1_000 - n / 3).unwrap(),
        ..(*model.records[0]).clone()
    };
    let page = incidents::page(&model, &(0..100).map(record).collect::<Vec<_>>(), &[], true);
    assert_eq!(
        (page.rows.len(), page.next.unwrap().as_str()),
        (51, "/incidents?before=1970-01-01T00%3A16%3A24Z")
    );
}

#[test]
fn the_pages_of_findings_and_nodes_are_drawn_with_and_without_history() {
    let model = seen_crash();
    let html = incidents::page(&model, &[], &[], true).render().unwrap();
    assert!(html.contains("No incident is on record") && html.contains("id=\"problems\">(1)<"), "{html}");
    let past: HistoryAnswer = Err("it is busy".into());
    let html = node_page(&model, "node-3", Range::default(), &past).unwrap().render().unwrap();
    assert!(html.contains("it is busy") && html.contains("/logs?node=node-3"), "{html}");
    let html = nodes_page(&model, Range::default(), &past).render().unwrap();
    assert!(html.contains("No change of leader") && html.contains("all nodes are connected"), "{html}");
    let html =
        cluster_page(&model, Range::default(), &ClusterPageExtras { past, runs: None }).render().unwrap();
    assert!(!html.contains("No change of leader") && html.contains("it is busy"), "{html}");
}

#[test]
fn without_a_majority_a_problem_says_whom_it_hurts_and_what_to_do() {
    let mut scene = Scene::new(3);
    scene.calm(2);
    let (view, _) = scene.rounds(4, |a| {
        a.kill(1).kill(2);
        let health = &mut a.report(3).health;
        let leader = health.checks.iter_mut().find(|check| check.name == "leader").unwrap();
        (health.status, leader.status) = (HealthStatus::Failing, HealthStatus::Failing);
    });
    let mut run = runs::tests::run(418, 300);
    run.outcomes.passed = 83;
    let runs = Some(Arc::new(RunPage { runs: vec![run], next: None }));
    let seen = PageModel { view: Arc::new(view), runs, ..seen() };
    let html = incidents::page(&seen, &[], &[], true).render().unwrap();
    for part in [
        "<strong>Not accepting tasks</strong>",
        "No majority",
        "1 of 3 voters up; it takes 2 to elect a leader",
        "no quorum. 217 tests wait, none is lost.",
        "Start node-1 or node-2. Don&#39;t restart node-3.",
    ] {
        assert!(html.contains(part), "{part} is missing in {html}");
    }
    let survivor =
        node_page(&seen, "node-3", Range::default(), &Err("busy".into())).unwrap().render().unwrap();
    assert!(survivor.contains("waiting for a majority") && !survivor.contains("failing"), "{survivor}");
}

#[test]
fn an_outage_has_one_open_card_with_one_next_step() {
    let mut scene = Scene::new(3);
    scene.calm(2);
    let (view, findings) = scene.rounds(8, |answers| {
        answers.kill(1).kill(2);
    });
    let unconfirmed = PageModel { view: Arc::new(view), ..seen() };
    let incidents = triage::diagnose(&unconfirmed.view, findings.clone());
    let confirmed = PageModel { incidents, findings, ..unconfirmed.clone() };

    for (model, title) in [(unconfirmed, "no quorum"), (confirmed, "crashed")] {
        let now = findings::current(&model);
        let open: Vec<_> = now.rows.iter().filter(|row| !row.is_folded).collect();
        assert_eq!(open.len(), 1, "{now:?}");
        assert!(open[0].title.contains(title) && open[0].account.step.is_some(), "{now:?}");
        assert_eq!(now.next_step, None);

        let refusals = open[0].account.evidence.iter().filter(|line| line.contains("refuses connections"));
        assert_eq!(refusals.count(), open[0].nodes.len(), "each crashed node has its evidence: {now:?}");

        let counted = now.rows.iter().filter(|row| row.mark.tone != Tone::Idle).count();
        assert_eq!(findings::count(&model), format!("({counted})"));
        assert!(!verdict(&model).to_string().contains("Start node"), "the state repeats the step");
    }
}

#[test]
fn a_dead_node_is_shown_as_it_was_last() {
    let mut scene = Scene::new(3);
    let mut cluster_history = ClusterHistory::default();
    let mut last = None;
    for round in 0..4 {
        let (view, findings) = scene.round(|a| {
            if round >= 2 {
                a.kill(1);
            }
        });
        let view = Arc::new(view);
        let round = Round {
            closed: vec![],
            reopened: vec![],
            unclosed: vec![],
            limits: Default::default(),
            incidents: Vec::new(),
            view: view.clone(),
            findings,
            begun: vec![],
            ended: vec![],
            events: vec![],
        };
        cluster_history.record_round(&round);
        last = Some(view);
    }
    let seen = PageModel { view: last.unwrap(), cluster_history, ..seen() };
    let row = table::nodes(&seen).rows.remove(0);
    assert!(
        row.figures.is_none() && row.last.starts_with("Last known: follower, caught up, term"),
        "{row:?}"
    );
    let past: HistoryAnswer = Err("it is busy".into());
    let html = node_page(&seen, "node-1", Range::default(), &past).unwrap().render().unwrap();
    assert!(html.contains("Last known state at") && html.contains("Commit index"), "{html}");

    let own_part = node::page(&seen, &seen.view.nodes[0]).to_string();
    assert!(own_part.contains("was ok") && !own_part.contains(" good\""), "{own_part}");
}

#[test]
fn nothing_is_called_well_before_it_was_checked() {
    let text = |model: &PageModel| incidents::page(model, &[], &[], true).render().unwrap();
    assert!(text(&seen()).contains("No incident is open. All 3 nodes are reporting."));
    let mut model = seen();
    let (view, findings) = Scene::new(3).round(|a| {
        a.kill(1);
    });
    assert!(findings.is_empty(), "one round proves nothing");
    model.view = Arc::new(view);
    let html = text(&model);
    assert!(html.contains("Checking node-1 …") && !html.contains("No incident is open"), "{html}");
}

#[test]
fn without_a_leader_tasks_and_workers_are_a_memory_and_no_clock_runs() {
    let mut scene = Scene::new(3);
    scene.calm(2);
    let mut pages = Vec::new();
    for _ in 0..3 {
        let (view, _) = scene.round(|a| {
            a.kill(1).kill(2);
        });
        let seen = PageModel { view: Arc::new(view), ..seen() };
        let html = runs::newest(&seen, None).render().unwrap();
        assert!(html.contains("Last known state at 14:13:22 UTC, from node-3"), "{html}");
        let task =
            record(json!({"state": "running", "finished_at": null, "assigned_at": "2026-09-21T13:00:06Z"}));
        let list = TaskList { tasks: vec![task], next: None };
        let page = task_list::tasks_page(&seen, &TaskQuery::default(), &answered(list), None).tasks;
        assert_eq!(page.rows[0].waited, "6 s");
        pages.push((page.source.text.clone(), page.rows[0].took.clone()));
    }
    assert!(pages[0].0.starts_with("Last known state at"), "{pages:?}");
    pages.dedup();
    assert_eq!(pages.len(), 1, "{pages:?}");
}

#[test]
fn a_report_is_drawn_also_of_nothing() {
    let html = report::of_nothing(Duration::from_secs(1)).unwrap();
    assert!(html.contains("before its first round was over") && html.contains("<style>"), "{html}");
}

#[test]
fn an_incident_on_two_nodes_can_be_taken_over_until_both_plans_are() {
    let offered = |acknowledged: [bool; 2]| {
        let mut model = seen_crash();
        Arc::make_mut(&mut model.records[0]).repair_ids.push("f-2".into());
        let plan = |(id, acknowledged): (&str, bool)| triage::evidence::daemon_api::Plan {
            id: id.into(),
            acknowledged,
            ..Default::default()
        };
        let plans = Ok(["f-1", "f-2"].into_iter().zip(acknowledged).map(plan).collect());
        model.audit = Some(feed_of(Daemon { records: Vec::new(), plans, health: Ok(Default::default()) }));
        let rows = incident::account_rows(&model, Some(&model.records[0]), None);
        rows.buttons.into_iter().find(|(label, _)| *label == "Take over the repair").map(|(_, href)| href)
    };
    assert!(offered([false, false]).unwrap().contains("f-1"));
    assert!(offered([true, false]).unwrap().contains("f-2"));
    assert_eq!(offered([true, true]), None);
}

#[test]
fn an_incident_links_to_the_dashboard_of_its_time_and_to_its_trace() {
    let mut record = Arc::unwrap_or_clone(seen_crash().records.remove(0));
    record.end(record.started_at, crate::incidents::IncidentOutcome::Repaired);
    record.trace_ids = vec!["4bf9".into()];
    let start_ms = record.started_at.as_millisecond();
    let report = crate::incidents::IncidentReport {
        record,
        timeline: vec![],
        logs: vec![],
        truncated: false,
        is_timeline_cut: false,
    };
    let html = |links| {
        incident::page(&seen(), &report, Range::default(), &Err("busy".into()), &links).render().unwrap()
    };
    let plain = html(crate::config::Links::default());
    assert!(plain.contains("4bf9") && !plain.contains(">Dashboard<"), "{plain}");
    let (grafana, traces) = (Some("https://g".into()), Some("https://j/trace/TRACE_ID".into()));
    let links = crate::config::Links { grafana, traces, ..Default::default() };
    let linked = html(links.clone()).replace("&#38;", "&");
    let (from, to) = (start_ms - 600_000, start_ms + 600_000);
    assert!(linked.contains(&format!("\"https://g/d/holdfast-recovery?from={from}&to={to}\"")), "{linked}");
    assert!(linked.contains("\"https://j/trace/4bf9\""), "{linked}");

    let draft = postmortem::draft(&report, &links, report.record.started_at);
    assert!(draft.contains(&format!("<https://g/d/holdfast-recovery?from={from}&to={to}>")), "{draft}");
    assert!(draft.contains("**Trace:** <https://j/trace/4bf9>"), "{draft}");
}

#[test]
fn pages_show_a_copy_and_a_check_that_could_not_run() {
    use triage::fixture::reports::{fail_old_check, set_history};
    let (view, _) = Scene::new(3).round(|a| {
        fail_old_check(a.report(1), "Out of Memory");
        set_history(a.report(3), api::history::HistoryState::Filling, "copied 5 of 9 tasks");
    });
    let model =
        PageModel { view: Arc::new(view), findings: Vec::new(), incidents: Vec::new(), ..seen_crash() };
    assert_eq!(findings::count(&model), "(1)");
    let overview = findings::current(&model).to_string();
    for text in ["has crashed", "copied 5 of 9 tasks", "db check of node-1 could not run: Out of Memory"] {
        assert_eq!(overview.matches(text).count(), 1, "{text}: {overview}");
    }
    let page = |n: usize| node::page(&model, &model.view.nodes[n - 1]).to_string();
    assert!(page(1).contains("<dd>could not run: Out of Memory</dd>") && !page(1).contains("copied"));
    assert!(page(3).contains("<dd>partial: copied 5 of 9 tasks</dd>"));
}

#[test]
fn the_time_without_writes_reads_well_with_and_without_a_number() {
    for (lost, unobserved, words) in [
        (0.0, 0.0, r#"<li>time without writes: <strong class="good">none seen</strong></li>"#),
        (0.0, 9.0, r#"<li>time without writes: <strong class="idle">unknown</strong></li>"#),
        (9.0, 0.0, r#"<li><strong class="bad">9 s</strong> without writes</li>"#),
    ] {
        let mut record = Arc::unwrap_or_clone(seen_crash().records.remove(0));
        (record.impact.seconds_without_writes, record.impact.unobserved_seconds) = (lost, unobserved);
        let report = IncidentReport {
            record,
            timeline: vec![],
            logs: vec![],
            truncated: false,
            is_timeline_cut: false,
        };
        let page =
            incident::page(&seen(), &report, Range::default(), &Err("busy".into()), &Default::default());
        let html = page.render().unwrap();
        assert!(html.contains(words), "{words} is missing in {html}");
    }
}

#[test]
fn a_term_is_outdated_only_within_its_cluster() {
    let (view, _) = Scene::new(3).round(|a| {
        a.report(1).status.term += 1;
        a.report(3).status.term += 50;
        a.report(3).status.cluster_id = Some("another".into());
    });
    let rows = table::nodes(&PageModel { view: Arc::new(view), ..seen() }).rows;
    let tones = Vec::from_iter(rows.into_iter().map(|row| row.figures.unwrap().term.tone.class()));
    assert_eq!(tones, ["idle", "warn", "idle"]);
}

#[test]
fn many_elections_are_folded_and_a_repair_among_them_stays() {
    let at = seen().view.at;
    let mut timeline = vec![TimelineEntry::new(at, EntryKind::Election, "no leader"); 30];
    timeline.insert(15, TimelineEntry::new(at, EntryKind::Repair, "Step"));

    let folded = super::incident::fold_elections(&timeline);

    assert_eq!((folded.len(), folded[3].kind), (6, EntryKind::Repair));
    assert!(folded[2].text.starts_with("26 more lines"), "{}", folded[2].text);
    assert_eq!(super::incident::fold_elections(&timeline[..5]).len(), 5);
}

#[test]
fn a_red_project_colours_the_headline_and_is_only_in_its_own_metric() {
    let trends =
        json!({"red_projects": [{"project": "my shop", "branch": "main", "evidence": "main is red"}]});
    let mut observer = triage::Observer::new(Default::default(), 1.0);
    let rounds = (1..=30).map(f64::from).map(|seconds| {
        let mut answers = triage::fixture::Answers::healthy(3, 1, 7, seconds);
        answers.facts(1).trends = serde_json::from_value(trends.clone()).unwrap();
        observer.observe_reports(&answers.0, triage::fixture::reports::after(seconds))
    });
    let round = Vec::from_iter(rounds).pop().unwrap();
    let model = PageModel { view: round.view, incidents: round.incidents, ..seen() };

    let metrics = crate::metrics::MonitorMetrics::new().unwrap();
    metrics.show_verdict(&model);
    let text = metrics.text().unwrap();

    let row = text.lines().find(|line| line.starts_with("holdfast_monitor_red_project{")).unwrap();
    assert!(row.contains(r#"project="my shop""#) && row.contains("--project='my shop'"), "{row}");
    assert!(!text.contains("holdfast_monitor_open_incident{"), "{text}");
    assert_eq!(headline::verdict(&model).mark.tone, web::fragments::Tone::Warn);
}
