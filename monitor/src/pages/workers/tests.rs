use super::need::judge;
use super::*;
use crate::history::pools::{Need, PoolUse, samples};
use crate::history::sample::Value as SampleValue;
use crate::history::{Point, Series};
use crate::pages::cluster_lookup::LookupFailure;
use crate::pages::tests::{HOSTILE, answered, seen};
use askama::Template;
use jiff::SignedDuration;
use serde_json::{Value, from_value, json};
use web::fragments::Mark;

fn worker(id: &str, state: &str, labels: Value) -> Value {
    json!({
        "worker_id": id, "state": state, "slots": 2, "running": 0, "types": ["tests"], "resources": {},
        "labels": labels, "registered_at": "2026-09-21T13:00:01Z",
    })
}

fn sources(workers: Vec<Value>, pools: Value) -> WorkerSources {
    WorkerSources {
        list: answered(from_value(json!({"workers": workers})).unwrap()),
        outcomes: answered(WorkerOutcomes::default()),
        pools: answered(from_value(pools).unwrap()),
    }
}

/// A history in which the pools had this load for `steps` steps.
fn history(pools: &Value, steps: i64) -> Result<PoolHistory, String> {
    let to = seen().view.at;
    let from = to - SignedDuration::from_secs(5 * steps);

    let mut series = Vec::new();
    for sample in samples(&from_value(pools.clone()).unwrap()).into_iter().filter(|_| steps > 0) {
        let SampleValue::Number(mean) = sample.value else { panic!("{sample:?}") };
        let point = |step: i64| Point {
            at: from + SignedDuration::from_secs(5 * step),
            mean,
            min: mean,
            max: mean,
            last: mean,
            weight: 1.0,
        };
        let points = (0..steps).map(point).collect();
        series.push(Series {
            metric: sample.metric,
            node: sample.node,
            peer: None,
            points,
            states: Default::default(),
        });
    }

    let answer = Answer { from, to, step_seconds: 5, source: "embedded".into(), series };
    Ok(PoolHistory { charted: answer.clone(), of_each: answer })
}

fn page_without_history(wanted: &WorkerQuery, sources: &WorkerSources) -> WorkersPage {
    workers_page(&seen(), wanted, sources, &history(&json!({}), 0))
}

#[test]
fn only_waiting_for_a_slot_calls_for_more_workers() {
    let need = |full_percent: f64, longest_wait_for_slot_ms: f64, longest_other_wait_ms: f64| {
        let usage = PoolUse {
            used_percent: Some(90.0),
            full_percent,
            longest_wait_for_slot_ms,
            longest_other_wait_ms,
        };
        judge(None, Some(&usage)).need
    };

    assert_eq!(need(80.0, 2_000.0, 0.0), Some(Need::More));
    assert_eq!(need(3.0, 28_000.0, 0.0), Some(Need::MoreAtPeaks));
    assert_eq!(need(0.0, 0.0, 600_000.0), Some(Need::NotSlots));
    assert_eq!(need(2.0, 900.0, 100.0), Some(Need::Enough));
    assert_eq!(judge(None, None).need, None);
}

#[test]
fn tasks_that_wait_now_count_before_the_history_shows_them() {
    let need = |load: Value| judge(Some(&from_value(load).unwrap()), Some(&PoolUse::default())).need;
    let waiting = json!({"tasks": 3, "longest_ms": 9_000});

    assert_eq!(need(json!({"slots": 0, "waiting_for_slot": waiting})), Some(Need::More));
    assert_eq!(need(json!({"slots": 2, "waiting_for_slot": waiting})), Some(Need::MoreAtPeaks));
    assert_eq!(need(json!({"slots": 2, "waiting_otherwise": waiting})), Some(Need::NotSlots));
}

#[test]
fn the_pool_that_is_too_small_comes_first_and_an_unmet_requirement_stays_text() {
    let pools = json!({
        "pools": {
            "gpu=no": {"slots": 2},
            "gpu=yes": {"slots": 2, "used_slots": 2, "waiting_for_slot": {"tasks": 4, "longest_ms": 48_000}},
        },
        "unmet": {"tasks": 2, "longest_ms": 60_000, "requirement": HOSTILE},
    });
    let workers =
        vec![worker("a", "active", json!({"gpu": "no"})), worker("b", "busy", json!({"gpu": "yes"}))];
    let past = history(&pools, 10);

    let page = workers_page(&seen(), &WorkerQuery::default(), &sources(workers, pools), &past);

    let answers =
        Vec::from_iter(page.need.pools.iter().map(|row| (row.name.as_str(), row.answer.text.as_str())));
    assert_eq!(answers, [("gpu=yes", "Yes"), ("gpu=no", "No")]);
    assert_eq!(
        (page.need.pools[0].used.as_str(), page.need.pools[0].longest_wait.as_str()),
        ("100 %", "48 s")
    );
    assert_eq!((page.need.warnings.len(), page.charts.charts.len()), (1, 2));
    assert!(!page.render().unwrap().contains("<script>alert"));
}

#[test]
fn nodes_of_an_earlier_release_give_slots_but_no_answer() {
    let mut sources = sources(vec![worker("a", "active", json!({}))], json!({}));
    sources.pools = ClusterLookup { outcome: Err(LookupFailure::Unsupported), missing: Vec::new() };

    let page = page_without_history(&WorkerQuery::default(), &sources);

    assert_eq!(page.need.pools[0].answer, Mark::new(Tone::Idle, "Unknown"));
    assert_eq!(page.need.pools[0].size, "1 worker, 0 of 2 slots in use now");
    assert_eq!(page.need.warnings.len(), 1);
}

#[test]
fn a_thousand_workers_with_labels_of_their_own_make_a_small_page_with_the_lost_one_first() {
    let of_fleet = |n: usize| {
        let labels = Value::from_iter([(format!("own{n}"), "yes")]);
        worker(&format!("w{n:03}"), if n == 999 { "lost" } else { "active" }, labels)
    };
    let sources = sources((0..1_000).map(of_fleet).collect(), json!({}));

    let first = page_without_history(&WorkerQuery::default(), &sources);
    assert_eq!((first.workers.rows.len(), first.workers.rows[0].id.as_str()), (PAGE_ROWS, "w999"));
    assert_eq!(first.need.pools.len(), api::pool::MAX_POOLS);
    assert!(first.render().unwrap().len() < 150_000);

    let beyond = page_without_history(&WorkerQuery { page: usize::MAX, ..WorkerQuery::default() }, &sources);
    assert_eq!(beyond.workers.rows.last().unwrap().id, "w998");
    assert_eq!(
        (beyond.workers.previous.as_deref(), beyond.workers.next.as_deref()),
        (Some("/workers?page=19#list"), None)
    );
}

#[test]
fn links_keep_the_filter_and_the_range() {
    let filter = WorkerFilter { state: None, pool: "a=b".into(), text: "x y".into() };
    let wanted = WorkerQuery { filter, page: 1, range: Range::DAY };

    let page = page_without_history(&wanted, &sources(Vec::new(), json!({})));

    assert_eq!(page.workers.states[1].href, "/workers?state=troubled&pool=a%3Db&q=x%20y&range=24h#list");
    assert_eq!(page.need.picker.ranges[0].href, "/workers?pool=a%3Db&q=x%20y&range=5m");
}

#[test]
fn a_workers_limit_is_shown_in_words_and_holdfasts_own_labels_are_hidden() {
    let labels = json!({"job": "17", "worker": "ci-1", "holdfast/only": "job", "holdfast/trees": "yes"});
    let page = page_without_history(
        &WorkerQuery::default(),
        &sources(vec![worker("ci-1", "active", labels)], json!({})),
    );

    assert_eq!(page.workers.rows[0].labels, ["job=17"]);
    assert!(page.render().unwrap().contains("Takes only tasks that require job=17"));
}

#[test]
fn a_lost_worker_is_no_trouble_once_it_is_replaced() {
    let workers = vec![worker("a", "lost", json!({})), worker("b", "lost", json!({}))];
    let page =
        page_without_history(&WorkerQuery::default(), &sources(workers, json!({"replaced_workers": ["a"]})));

    let states = Vec::from_iter(page.workers.rows.into_iter().map(|row| row.state));
    assert_eq!(states, [Mark::new(Tone::Bad, "lost"), Mark::new(Tone::Idle, "lost, replaced")]);
}

#[test]
fn both_pages_show_a_workers_outcomes_and_its_last_error_stays_text() {
    let mut sources = sources(vec![worker("w", "active", json!({}))], json!({}));
    let outcomes = json!({"workers": {"w": {
        "counts": {"not_started": 3, "passed": 29}, "last_error": "<marquee>no inodes", "last_error_ago_ms": 5000,
    }}});
    sources.outcomes = answered(from_value(outcomes).unwrap());

    let list = page_without_history(&WorkerQuery::default(), &sources).render().unwrap();
    let own = worker_page(&seen(), "w", &sources).unwrap().render().unwrap();
    for html in [list, own] {
        assert!(html.contains("29 passed, 3 not started"), "{html}");
        assert!(html.contains("no inodes") && !html.contains("<marquee>"), "{html}");
    }
    assert!(worker_page(&seen(), "another", &sources).is_none());
}

#[test]
fn a_wait_beside_free_slots_is_a_warning_that_names_the_pools_resource() {
    let pools =
        json!({"pools": {"zone=a": {"slots": 2, "waiting_otherwise": {"tasks": 3, "longest_ms": 52_000}}}});
    let mut with_database = worker("a", "active", json!({"zone": "a"}));
    with_database["resources"] = json!({"db": 1});

    let page = page_without_history(&WorkerQuery::default(), &sources(vec![with_database], pools));

    let pool = &page.need.pools[0];
    assert_eq!(pool.answer, Mark::new(Tone::Warn, "Not for slots"));
    assert!(pool.sentence.contains("the resource “db”"), "{}", pool.sentence);
}

#[test]
fn the_page_warns_if_no_worker_is_in_service() {
    let warns = |state: &str| {
        let sources = sources(vec![worker("a", state, json!({}))], json!({}));
        page_without_history(&WorkerQuery::default(), &sources).warning.is_some()
    };

    assert!(warns("stopped"));
    assert!(!warns("active"));
}
