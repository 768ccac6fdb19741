use super::*;
use crate::pages::cluster_lookup::LookupFailure;
use crate::pages::projects::projects_page;
use crate::pages::runs::tests::{at, run};
use crate::pages::tests::{HOSTILE, answered, assert_harmless, seen};
use askama::Template;
use serde_json::{Value, json};

/// Finished runs from `newest` down to 1. Every fifth is on the branch `fix`, and has failed.
fn runs(newest: u64, tests: u32) -> Vec<RunRecord> {
    let finished = |number: u64| {
        let mut run = run(number, tests);
        let is_fix = number.is_multiple_of(5);
        run.state = RunState::Finished;
        run.finished_at = Some(at(60.0));
        run.outcomes.failed = u32::from(is_fix);
        run.outcomes.passed = tests - run.outcomes.failed;
        run.spec.labels.insert(BRANCH_LABEL.into(), if is_fix { "fix" } else { "main" }.into());
        run
    };
    (1..=newest).rev().map(finished).collect()
}

fn of_branch(branch: &str) -> ProjectQuery {
    ProjectQuery { name: "shop".into(), branch: branch.into() }
}

fn page_of(wanted: &ProjectQuery, runs: Vec<RunRecord>, facts: &TestFacts) -> ProjectPage {
    project_page(&seen(), wanted, &answered(RunPage { runs, next: None }), facts)
}

/// Trends of runs 1 and 2, with one test of this name in every list.
fn trends(name: &str, changes: Value) -> TestFacts {
    let test = json!({"test": name, "seconds": 3.0, "earlier_seconds": 1.0, "verdicts": [
        {"run": 1, "outcome": "failed", "seconds": 1.0, "flaky": true},
        {"run": 2, "outcome": "passed", "seconds": 3.0, "flaky": false}]});
    let mut trends = json!({"runs": [1, 2], "flaky": [test], "flaky_total": 1, "slowest": [test], "slower": [test],
        "slower_total": 1, "compared": 1});
    trends.as_object_mut().unwrap().extend(changes.as_object().unwrap().clone());
    TestFacts::Trends(answered(serde_json::from_value(trends).unwrap()))
}

fn values(page: &ProjectPage) -> Vec<&str> {
    page.figures.iter().map(|figure| figure.value.as_str()).collect()
}

#[test]
fn a_project_names_its_flaky_and_slower_tests() {
    let page = page_of(&of_branch(""), runs(2, 10), &trends("test_pay", json!({"flaky_total": 70})));

    assert_eq!(values(&page), ["70", "1", "100", "1m"]);
    assert_eq!(page.flaky.rows[0].flaky, "1 of 2 runs");
    assert_eq!(page.flaky.rows[0].href, "/runs/1/test?name=test_pay");
    assert_eq!(page.flaky.note, "The first 50 of 70 tests are shown.");
    assert_eq!((page.slower.rows[0].takes.as_str(), page.slower.rows[0].before.as_str()), ("3 s", "was 1 s"));
    assert!(page.source.missing.is_empty(), "{:?}", page.source);
}

#[test]
fn the_covered_runs_are_bounded_and_named() {
    let all = of_branch("");
    let covered = |tests| all.covered(&runs(300, tests)).len();
    assert_eq!([covered(10), covered(3_000), covered(90_000)], [50, 20, 12]);

    let page = page_of(&all, runs(300, 3_000), &trends("t", json!({})));
    assert!(
        page.coverage.starts_with("The last 20 ended runs on all branches, since 20"),
        "{}",
        page.coverage
    );
    assert!(page.source.missing[0].starts_with("The lists of tests cover only 2 of these runs"));
}

#[test]
fn a_branch_limits_the_figures_and_the_tests() {
    let page = page_of(&of_branch(""), runs(10, 10), &TestFacts::NoTests);
    let branches: Vec<_> = page.branches.iter().map(|row| (row.name.as_str(), row.passed.as_str())).collect();
    assert_eq!(branches, [("fix", "0 of 2"), ("main", "8 of 8")]);
    assert_eq!(Vec::from_iter(page.failed_runs.iter().map(|run| run.number)), [10, 5]);

    let fix = of_branch("fix");
    let path = fix.path_of_trends(&runs(10, 10)).unwrap();
    assert!(path.starts_with("/api/tests/trends?runs=10%2C5&"), "{path}");
    let page = page_of(&fix, runs(10, 10), &TestFacts::NoTests);
    assert_eq!((values(&page)[2], page.branch_runs.len()), ("0", 2));
}

#[test]
fn what_is_not_known_is_not_shown_as_zero() {
    let silent =
        ClusterLookup { outcome: Err(LookupFailure::Nobody), missing: vec!["node-1 is down".into()] };
    for facts in [TestFacts::NoTests, TestFacts::Trends(silent), trends("t", json!({"runs": []}))] {
        let page = page_of(&of_branch(""), runs(2, 10), &facts);
        assert_eq!(values(&page)[..2], ["–", "–"], "{facts:?}");
        assert!(!page.render().unwrap().contains("No test was flaky"), "{facts:?}");
    }

    let young = trends("t", json!({"slower": [], "slower_total": 0, "compared": 0}));
    let page = page_of(&of_branch(""), runs(2, 10), &young);
    assert_eq!(values(&page)[1], "–");
    assert!(page.slower.empty.starts_with("Too few runs to tell"), "{}", page.slower.empty);
}

#[test]
fn older_nodes_give_flaky_and_slow_tests_and_the_page_says_what_they_lack() {
    let history = json!({"total": 2, "tests": [
        {"test": "test_pay", "runs": 10, "failed": 0, "flaky": 2, "seconds": 1.0, "last_run": 2},
        {"test": "test_broken", "runs": 10, "failed": 9, "flaky": 0, "seconds": 1.0, "last_run": 2}]});
    let asked = || answered(serde_json::from_value(history.clone()).unwrap());
    let page = page_of(&of_branch(""), runs(2, 10), &TestFacts::Totals { flaky: asked(), slowest: asked() });

    assert_eq!(values(&page)[..2], ["1", "–"]);
    assert_eq!((page.flaky.rows.len(), page.slowest.rows.len()), (1, 2));
    assert!(page.slower.empty.starts_with("Upgrade the nodes"), "{}", page.slower.empty);
    assert!(page.source.missing[0].contains("last 10 runs of all branches"), "{:?}", page.source);
}

#[test]
fn names_of_projects_branches_and_tests_stay_text() {
    let mut runs = runs(2, 10);
    runs[0].spec.project = Some(HOSTILE.into());
    runs[0].spec.labels.insert(BRANCH_LABEL.into(), HOSTILE.into());
    runs[1].spec.project = None;

    for branch in ["", HOSTILE] {
        let wanted = ProjectQuery { name: HOSTILE.into(), branch: branch.into() };
        assert_harmless(&page_of(&wanted, runs.clone(), &trends(HOSTILE, json!({}))).render().unwrap());
    }

    let list = projects_page(&seen(), &answered(RunPage { runs, next: None }), 0);
    assert_harmless(&list.render().unwrap());
    let [project] = &list.rows[..] else { panic!("{:?}", list.rows) };
    let address: axum::http::Uri = project.href.as_ref().unwrap().parse().unwrap();
    assert_eq!(axum::extract::Query::<ProjectQuery>::try_from_uri(&address).unwrap().name, HOSTILE);
}

#[test]
fn many_projects_are_listed_in_pages() {
    let mut runs = runs(150, 10);
    for run in &mut runs {
        run.spec.project = Some(format!("project-{}", run.run));
    }
    let lookup = answered(RunPage { runs, next: None });

    let first = projects_page(&seen(), &lookup, 0);
    let second = projects_page(&seen(), &lookup, 100);

    assert_eq!((first.rows.len(), first.next.as_deref()), (100, Some("/projects?after=100")));
    assert_eq!((second.rows[0].name.as_str(), second.next.as_deref()), ("project-50", None));
    assert_eq!(projects_page(&seen(), &lookup, usize::MAX).rows.len(), 100);
}
