use super::*;
use crate::pages::cluster_lookup::{ClusterLookup, LookupFailure};
use crate::pages::run::{self, Answer, ListQuery, Question, Tab};
use crate::pages::search::{self, SearchResults};
use crate::pages::test_results::{self, TestBackground, TestQuery};
use crate::pages::tests::{HOSTILE, answered, assert_harmless, seen};
use api::run::{NotCollected, RunTest, RunTestPage, RunningBatches, TestCounts, TestHistoryPage};
use askama::Template;
use jiff::Timestamp;
use serde_json::json;
use std::sync::Arc;
use triage::fixture::Scene;
use triage::fixture::reports::after;

/// Seconds after the staged cluster's time begins, when all runs here begin.
pub(in crate::pages) fn at(seconds: f64) -> Timestamp {
    after(seconds)
}

/// A running run of that many tests.
pub(in crate::pages) fn run(number: u64, tests: u32) -> RunRecord {
    let record = json!({
        "run": number, "state": "running", "started_at": at(0.0),
        "spec": {"run_id": format!("id-{number}"), "name": "checkout-main", "project": "shop", "commit": "1a2b3c4d",
                 "started_by": "ci", "tests": tests},
        "outcomes": TestCounts::default(),
        "tasks": {"waiting": 0, "running": 0, "completed": 0, "failed": 0, "cancelled": 0},
    });
    serde_json::from_str(&record.to_string()).unwrap()
}

fn seen_at(seconds: f64) -> PageModel {
    let mut model = seen();
    let view = Arc::make_mut(&mut model.view);
    (view.at, view.known_at) = (at(seconds), at(seconds));
    model
}

fn test(name: &str, outcome: &str, message: &str) -> RunTest {
    let test = json!({
        "run": 418, "test": name, "outcome": outcome, "seconds": 1.2, "message": message, "flaky": false,
        "output": format!("def {name}\n  {message}\n"), "worker_id": "worker-b", "task_id": "t-1", "finished_at": at(9.0),
    });
    serde_json::from_value(test).unwrap()
}

fn tests_page(tests: Vec<RunTest>) -> ClusterLookup<RunTestPage> {
    let total = tests.len() as u64;
    answered(RunTestPage { tests, total, next: None })
}

fn page_of(model: &PageModel, run: &RunRecord, tests: Vec<RunTest>) -> web::runs::RunPage {
    run::run_page(model, run, None, &ListQuery::default(), &Answer::Tests(tests_page(tests)))
}

fn figures_of(page: &web::runs::RunPage) -> Vec<String> {
    page.figures.iter().map(|figure| format!("{} {}", figure.label, figure.value)).collect()
}

#[test]
fn the_cluster_view_says_what_waits_and_for_how_long() {
    let mut running = run(418, 2_000);
    running.outcomes = TestCounts { passed: 816, failed: 14, ..TestCounts::default() };
    running.tasks.running = 8;
    let mut ended = run(417, 400);
    (ended.state, ended.finished_at) = (RunState::Finished, Some(at(51.0)));
    ended.outcomes = TestCounts { passed: 400, ..TestCounts::default() };
    let page = RunPage { runs: vec![running, ended], next: None };
    let newest = newest(&seen_at(60.0), Some(&page));
    let figures: Vec<String> =
        newest.figures.iter().map(|f| format!("{} {} {}", f.value, f.name, f.detail)).collect();

    assert!(figures[0].starts_with("3 of 8 slots busy on "), "{figures:?}");
    assert_eq!(figures[1], "1,162 tests waiting about 1m 30s");
    let html = newest.render().unwrap();
    for part in
        ["830 of 2,000 tests", "14 failed", "about 1m 30s left", "passed", "400 tests", "51 s", "/runs/418"]
    {
        assert!(html.contains(part), "{part} is missing in {html}");
    }
    let unheard = super::newest(&seen(), None);
    assert!(unheard.empty.contains("No node has listed"), "{}", unheard.empty);
}

#[test]
fn one_failed_test_of_many_thousand_is_seen() {
    let mut run = run(1, 100_000);
    run.outcomes = TestCounts { passed: 99_999, failed: 1, ..TestCounts::default() };
    let stretches = bar(&run, 100_000);
    assert_eq!(stretches.last().unwrap(), &Stretch { x: 994, width: 6, class: "bad" });
    assert_eq!(state(&run, &seen().view).tone.class(), "warn");
    run.state = RunState::Finished;
    assert_eq!(state(&run, &seen().view).text, "failed");
    run.outcomes = TestCounts { passed: 99_990, ..TestCounts::default() };
    assert_eq!(
        (state(&run, &seen().view).text.as_str(), troubles(&run)[0].text.as_str()),
        ("incomplete", "10 without a result")
    );
}

#[test]
fn a_run_shows_its_branch_its_uncommitted_changes_and_the_time_spent_preparing() {
    let html_with = |labels: serde_json::Value| {
        let mut run = run(418, 300);
        run.spec.labels = serde_json::from_value(labels).unwrap();
        page_of(&seen(), &run, vec![]).render().unwrap()
    };

    let html =
        html_with(json!({"branch": "main", "uncommitted": "cart.py and 2 more", "preparing_seconds": "1.4"}));
    for part in [
        "href=\"/projects?name=shop\"",
        "<bdi>main</bdi>",
        "<bdi>1a2b3c4d</bdi>",
        "<dt>Uncommitted changes</dt><dd><bdi>cart.py and 2 more</bdi>",
        "<dt>Preparing the files</dt><dd>1.4 s",
    ] {
        assert!(html.contains(part), "{part} is missing in {html}");
    }

    let html = html_with(json!({}));
    assert!(!html.contains("Uncommitted") && !html.contains("Preparing"), "{html}");
    assert_harmless(&html_with(
        json!({"branch": HOSTILE, "uncommitted": HOSTILE, "preparing_seconds": HOSTILE}),
    ));
}

#[test]
fn a_run_whose_batches_were_cancelled_and_cut_again_has_passed() {
    let mut run = run(418, 300);
    run.state = RunState::Finished;
    run.finished_at = Some(at(51.0));
    run.outcomes.passed = 300;
    run.tasks = api::run::RunTasks { completed: 20, cancelled: 6, failed: 1, ..Default::default() };

    let page = page_of(&seen(), &run, vec![]);
    assert_eq!(page.run.state.text, "passed");
    assert!(page.run.troubles.is_empty());
    assert_eq!(figures_of(&page), ["Failed 0", "Flaky 0", "Passed 300", "Duration 51 s"]);
}

#[test]
fn in_maintenance_a_run_is_paused_and_has_no_end() {
    let mut scene = Scene::new(3);
    let (view, _) = scene.rounds(2, |a| {
        (1..=3).for_each(|n| a.report(n).status.maintenance.enabled = true);
    });
    let mut run = run(418, 300);
    run.outcomes.passed = 83;
    let text = pause_notice(&view, &[&run]);
    assert!(text.ends_with(": maintenance is on. 217 tests wait, none is lost."), "{text}");
    let seen = PageModel { view: Arc::new(view), ..seen() };
    assert!(row(&seen, &run, &[]).left.is_empty());
}

#[test]
fn without_a_majority_a_run_is_paused_and_nothing_is_lost() {
    let mut scene = Scene::new(3);
    scene.calm(2);
    let (view, _) = scene.rounds(4, |a| {
        a.kill(1).kill(2);
    });
    let mut run = run(418, 300);
    run.outcomes.passed = 83;
    let text = pause_notice(&view, &[&run]);
    assert_eq!(text, "Paused since 14:13:22: no quorum. 217 tests wait, none is lost.");
    let seen = PageModel { view: Arc::new(view), ..seen() };
    let html = page_of(&seen, &run, vec![]).render().unwrap();
    assert!(html.contains(&text) && !html.contains(" left</small>"), "{html}");
    run.state = RunState::Finished;
    assert_eq!(pause_notice(&seen.view, &[&run]), "");
    assert_eq!(pause_notice(&scene.round(|_| {}).0, &[&run]), "");
}

#[test]
fn failures_with_the_same_error_stand_together() {
    let mut run = run(418, 2_000);
    run.outcomes.failed = 4;
    let tests = vec![
        test("test_a", "failed", "assert <Cart at 0x7f01> is None"),
        test("test_b", "failed", "KeyError: 'total'"),
        test("test_c", "failed", "assert <Cart at 0x7fff> is None"),
        test("test_d", "error", ""),
    ];
    let page = page_of(&seen_at(60.0), &run, tests);
    let web::runs::RunListing::Failures(groups) = &page.listed else { panic!("{:?}", page.listed) };
    let firsts: Vec<&str> = groups.iter().map(|group| group.test.name.as_str()).collect();
    assert_eq!(firsts, ["test_a", "test_b", "test_d"]);
    assert_eq!(groups[0].others_count, "the same error in 1 more");
    assert_eq!(groups[0].others, [("test_c".to_owned(), "/runs/418/test?name=test_c".to_owned())]);
    assert!(groups[1].output.ends_with("KeyError: 'total'") && !groups[1].is_cut);
    let html = page.render().unwrap();
    assert!(html.contains("holdfast runs cancel 418") && html.contains("0 %, checkout-main #418"), "{html}");
}

#[test]
fn a_page_of_failures_has_a_bound() {
    let mut run = run(418, 100_000);
    run.outcomes.failed = 1_000;
    let failed = |n: usize| {
        let mut test =
            test(&format!("tests/{}.py::{n}", "x".repeat(10_000)), "failed", &format!("error {n}"));
        test.result.output = Some("line of output\n".repeat(5_000));
        test
    };
    let html = page_of(&seen_at(60.0), &run, (0..200).map(failed).collect()).render().unwrap();
    assert!(html.len() < 600_000, "{} bytes", html.len());
}

#[test]
fn tests_with_hostile_names_are_text_and_are_found_again() {
    let (seen, mut run) = (seen_at(60.0), run(418, 3));
    run.spec.name = HOSTILE.into();
    run.spec.not_collected = vec![NotCollected { place: HOSTILE.into(), message: HOSTILE.into() }];
    run.outcomes.failed = 2;
    let long = |end: &str| format!("tests/é {HOSTILE}[{}{end}]", "ü".repeat(10_000));
    let tests = vec![
        test(HOSTILE, "failed", HOSTILE),
        test(&long("a"), "failed", "x"),
        test(&long("b"), "failed", "x"),
    ];
    let html = page_of(&seen, &run, tests.clone()).render().unwrap();
    assert_harmless(&html);
    assert!(html.contains("⟨U+202E⟩") && html.contains("the same error in 1 more"), "{html}");
    let page = RunTestPage { total: 3, next: None, tests: tests.clone() };
    for wanted in &tests {
        let listed = page_of(&seen, &run, vec![wanted.clone()]);
        let web::runs::RunListing::Failures(groups) = &listed.listed else { panic!("{:?}", listed.listed) };
        let (_, address) = groups[0].test.href.split_once('?').unwrap();
        assert!(address.len() < 2_000, "{} bytes", address.len());
        let uri: axum::http::Uri = format!("http://m/?{address}").parse().unwrap();
        let query = axum::extract::Query::<TestQuery>::try_from_uri(&uri).unwrap().0;
        assert_eq!(query.pick(&page), Some(wanted));
    }
    let history = json!({"total": 1, "tests": [
        {"test": HOSTILE, "runs": 20, "failed": 3, "flaky": 1, "seconds": 1.2, "last_run": 418}]});
    let history: ClusterLookup<TestHistoryPage> = answered(serde_json::from_value(history).unwrap());
    let around = TestBackground { past: tests.clone(), history, failed: Some(page), task: None };
    let html = test_results::test_page(&seen, &run, &tests[0], &around).render().unwrap();
    assert_harmless(&html);
    assert!(html.contains("Failure 1 of 3") && html.contains("Next failure") && !html.contains("Previous"));
    assert!(html.contains("Of the last 20 runs that have it, it failed in 3 and was flaky in 1"), "{html}");
}

#[test]
fn a_run_that_ended_early_says_why_and_what_was_not_collected() {
    let mut run = run(418, 2_000);
    (run.state, run.reason, run.finished_at) =
        (RunState::Cancelled, Some("its client has gone".into()), Some(at(40.0)));
    run.outcomes.passed = 1_200;
    run.spec.not_collected = vec![NotCollected { place: "tests/a.py".into(), message: "SyntaxError".into() }];
    let page = page_of(&seen_at(60.0), &run, vec![]);
    assert_eq!(figures_of(&page)[3], "Without a result 800");
    let html = page.render().unwrap();
    for part in [
        "after 40 s: its client has gone. 1,200 of 2,000 tests had ended",
        "tests/a.py",
        "SyntaxError",
        "holdfast runs retry 418 --coordinators 127.0.0.1:8001,",
        "data-poll-seconds=\"0\"",
    ] {
        assert!(html.contains(part), "{part} is missing in {html}");
    }
}

#[test]
fn a_run_whose_verdicts_are_gone_does_not_say_that_none_failed() {
    let mut run = run(418, 4);
    (run.state, run.finished_at) = (RunState::Finished, Some(at(40.0)));
    run.outcomes = TestCounts { passed: 3, failed: 1, ..TestCounts::default() };
    let seen = seen_at(60.0);

    let note = page_of(&seen, &run, vec![]).note;
    assert_eq!(note, "The history no longer has all results of this run. This list has 0 of 1 tests.");
    assert_eq!(page_of(&seen, &run, vec![test("a", "failed", "x")]).note, "");

    // The counts say nothing about a search, so there the node's word decides.
    let mut found = tests_page(vec![]);
    found.outcome.as_mut().unwrap().partial = Some("the history is partial".into());
    let search = ListQuery { find: "a".into(), ..ListQuery::default() };
    let page = run::run_page(&seen, &run, None, &search, &Answer::Tests(found));
    assert_eq!(page.note, "The history no longer has all results of this run.");
    assert_eq!(page.source.missing, ["The history is partial"]);
}

#[test]
fn each_list_asks_for_what_it_shows() {
    let mut run = run(418, 2_000);
    let asked = |run: &RunRecord, tab, find: &str| {
        ListQuery { tab, find: find.into(), ..ListQuery::default() }.question(run, true)
    };
    assert_eq!(asked(&run, None, ""), Question::Running("/api/runs/418/running".into()));
    run.outcomes.errors = 1;
    let tests = |query: &str| Question::Tests(format!("/api/runs/418/tests?{query}&consistency=local"));
    assert_eq!(asked(&run, None, ""), tests("outcome=bad&order=listed&limit=200"));
    assert_eq!(asked(&run, None, "a b"), tests("order=listed&find=a%20b&limit=100"));
    assert_eq!(asked(&run, Some(Tab::Slowest), ""), tests("order=slowest&limit=100"));
    run.spec.tests = 0;
    assert_eq!(
        asked(&run, Some(Tab::All), ""),
        Question::Tasks("/api/tasks?run=418&order=newest&limit=100&consistency=local".into())
    );
}

#[test]
fn a_test_is_repeated_by_a_command_that_says_exactly_what_ran() {
    let (seen, run) = (seen_at(60.0), run(418, 3));
    let command = |file: &str, name: &str, runner: &str| {
        let test = test(name, "failed", "x");
        let config = json!({"runner": runner, "program": "/srv/a b/bin/pytest", "cwd": "/srv/shop", "tests": [name],
            "places": [file]});
        let task = json!({"task_id": "t-1", "type": "tests", "priority": 5, "state": "completed", "config": config,
            "timeout_seconds": 600.0, "max_retries": 2, "retry_backoff_seconds": 1.0, "attempt": 1, "attempts": [],
            "created_at": at(0.0)});
        let task = serde_json::from_str(&task.to_string()).unwrap();
        let history = answered(TestHistoryPage { tests: vec![], total: 0 });
        let around = TestBackground { past: vec![], history, failed: None, task: Some(task) };
        let page = test_results::test_page(&seen, &run, &test, &around);
        page.commands.first().map(|command| command.text.clone())
    };
    let text = command("api/tests/a.py", "tests/a.py::test[it's <b>]", "pytest").unwrap();
    assert_eq!(text, r"cd /srv/shop && '/srv/a b/bin/pytest' 'api/tests/a.py::test[it'\''s <b>]'");
    assert_eq!(command("a.py", "a.py::test[\u{202e}]", "pytest"), None, "a page can't show it as it is");
    assert_eq!(command("a", "a::b", "cargo"), None);
}

#[test]
fn workers_of_a_run_lead_to_their_tests() {
    let run = run(418, 2_000);
    let workers = json!({"workers": [
        {"worker_id": HOSTILE, "tests": 1_500, "failed": 9, "flaky": 0, "seconds": 75.0},
        {"worker_id": "b", "tests": 15, "failed": 0, "flaky": 1, "seconds": 0.2}]});
    let answer = Answer::Workers(answered(serde_json::from_value(workers).unwrap()));
    let wanted = ListQuery { tab: Some(Tab::Workers), ..ListQuery::default() };
    assert_eq!(
        wanted.question(&run, true),
        Question::Workers("/api/runs/418/workers?consistency=local".into())
    );
    let html = run::run_page(&seen_at(60.0), &run, None, &wanted, &answer).render().unwrap();
    assert_harmless(&html);
    for part in ["1,500", "9 failed", "1m 15s", "1 flaky", "/runs/418?show=all&#38;worker=b"] {
        assert!(html.contains(part), "{part} is missing in {html}");
    }
    let of_one = ListQuery { worker: "b".into(), ..ListQuery::default() };
    let html =
        run::run_page(&seen_at(60.0), &run, None, &of_one, &Answer::Tests(tests_page(vec![]))).render();
    assert!(html.unwrap().contains("Only tests that ended on <bdi>b</bdi>"));
}

#[test]
fn the_workers_of_a_large_run_come_in_pages() {
    let worker = |number| json!({"worker_id": format!("w{number}"), "tests": 1, "failed": 0, "flaky": 0, "seconds": 1.0});
    let workers = json!({"workers": Vec::from_iter((0..150).map(worker))});
    let answer = Answer::Workers(answered(serde_json::from_value(workers).unwrap()));
    let page_after = |after: &str| {
        let wanted = ListQuery { tab: Some(Tab::Workers), after: after.to_owned(), ..ListQuery::default() };
        run::run_page(&seen_at(60.0), &run(418, 2_000), None, &wanted, &answer)
    };

    let first = page_after("");
    let second = page_after("100");

    assert!(first.next.as_ref().unwrap().contains("after=100") && second.next.is_none());
    assert!(!first.render().unwrap().contains(">w100<") && second.render().unwrap().contains(">w100<"));
}

#[test]
fn what_runs_now_is_named() {
    let mut run = run(418, 2_000);
    run.tasks.running = 2;
    let batches = json!({"batches": [
        {"task_id": "t-1", "worker_id": "worker-a", "since": at(20.0), "tests": 80, "test": HOSTILE},
        {"task_id": "t-2", "worker_id": "worker-b", "since": at(50.0), "tests": 1}]});
    let batches: RunningBatches = serde_json::from_value(batches).unwrap();
    let answer = Answer::Running(answered(batches));
    let page = run::run_page(&seen_at(60.0), &run, None, &ListQuery::default(), &answer);
    let html = page.render().unwrap();
    assert_harmless(&html);
    assert!(
        html.contains("80 tests")
            && html.contains(">40 s<")
            && html.contains(">the test runner is starting<"),
        "{html}"
    );
}

#[test]
fn a_search_stays_in_the_form_and_in_the_links() {
    let mut wanted = RunQuery::default();
    wanted.search.branch = Some(HOSTILE.into());
    wanted.search.user = Some("ann".into());
    wanted.search.result = Some(api::run::RunResult::Failed);

    let page = answered(RunPage { runs: vec![], next: Some(418) });
    let html = runs_page(&seen(), &wanted, &page).render().unwrap();
    assert_harmless(&html);
    for part in ["value=\"failed\" selected", "user=ann&#38;result=failed&#38;before=418", "No match so far"]
    {
        assert!(html.contains(part), "{part} is not in {html}");
    }

    assert!(wanted.path().contains("&user=ann&result=failed&"));
    assert_eq!(wanted.path_without_search(), "/api/runs?limit=1000&consistency=local&name=");
}

#[test]
fn a_list_of_runs_says_why_it_is_empty() {
    let list = |wanted: &RunQuery, asked: &ClusterLookup<RunPage>| {
        runs_page(&seen(), wanted, asked).render().unwrap()
    };
    let none = answered(RunPage { runs: vec![], next: None });
    assert!(list(&RunQuery::default(), &none).contains("holdfast test pytest"));
    let wanted = RunQuery { name: HOSTILE.into(), state: Some(RunState::Running), ..RunQuery::default() };
    let html = list(&wanted, &none);
    assert_harmless(&html);
    assert!(
        html.contains("No run matches") && wanted.path().contains("state=running&name=%3Cscript"),
        "{html}"
    );
    let silent = ClusterLookup {
        outcome: Err(LookupFailure::Nobody),
        missing: vec!["node-3 did not answer in 2 s".into()],
    };
    assert!(list(&RunQuery::default(), &silent).contains("node-3 did not answer in 2 s"));
    let page = answered(RunPage { runs: vec![run(418, 5)], next: Some(418) });
    assert!(list(&wanted, &page).contains("&#38;before=418"));
}

#[test]
fn a_search_opens_the_only_hit() {
    let mut found = SearchResults {
        manual: vec![],
        incidents: vec![],
        tests: tests_page(vec![test("test_cart", "passed", "")]),
        runs: answered(RunPage { runs: vec![], next: None }),
        newest: vec![run(418, 5)],
        run: None,
        task: None,
    };
    let page = search::find_page(&seen(), "cart", Some(&found));
    assert_eq!(search::only_hit(&page), Some("/runs/418/test?name=test_cart"));
    let page = search::find_page(&seen(), "SHO", Some(&found));
    assert_eq!(page.things, [("Project", "shop".to_owned(), "/projects?name=shop".to_owned())]);
    found.run = Some(run(3, 5));
    let page = search::find_page(&seen(), "node-3", Some(&found));
    assert_eq!(page.things, [("Node", "node-3".to_owned(), "/nodes/node-3".to_owned())]);
    assert_eq!(search::only_hit(&page), None);
    let nothing = SearchResults { incidents: vec![], tests: tests_page(vec![]), run: None, ..found };
    let html = search::find_page(&seen(), HOSTILE, Some(&nothing)).render().unwrap();
    assert_harmless(&html);
    assert!(html.contains("No incident, project, test, run, task or node"), "{html}");
}
