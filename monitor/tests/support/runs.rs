//! Runs that a staged coordinator has: one of 2,000 tests under way, and one that is over.

use super::Kept;
use jiff::{SignedDuration, Timestamp};
use serde_json::{Value, json};

/// Names that would like to be more than names.
pub const HOSTILE: &str = "tests/test_odd.py::test[<img src=x onerror=alert(1)> \"'& \u{202e}txt]";

fn test(name: &str, outcome: &str, seconds: f64, message: &str, at: Timestamp) -> Value {
    let output = match outcome {
        "failed" => format!(
            "    def {name}():\n        cart = Cart()\n>       assert cart.total() == 1999\nE       {message}\n"
        ),
        _ => String::new(),
    };
    json!({"run": 418, "test": name, "outcome": outcome, "seconds": seconds, "message": message, "output": output,
        "flaky": false, "worker_id": "worker-b", "task_id": "batch-7", "finished_at": at})
}

fn page(tests: Vec<Value>, total: u64) -> Value {
    json!({ "tests": tests, "total": total })
}

pub(super) fn run(number: u64, name: &str, tests: u32, began: Timestamp, more: Value) -> Value {
    let mut run = json!({
        "run": number, "state": "running", "started_at": began,
        "spec": {"run_id": format!("id-{number}"), "name": name, "project": "shop", "commit": "1a2b3c4d5e6f",
                 "started_by": "ci", "tests": tests},
        "outcomes": {"passed": 0, "failed": 0, "errors": 0, "skipped": 0, "flaky": 0},
        "tasks": {"waiting": 0, "running": 0, "completed": 0, "failed": 0, "cancelled": 0},
    });
    run.as_object_mut().unwrap().extend(more.as_object().cloned().unwrap_or_default());
    run
}

/// The timeline of a run that waited for this many workers, each of which then ran two batches.
fn timeline(began: Timestamp, workers: usize) -> Value {
    let stretch =
        |part: &str, from: f64, seconds: f64| json!({"part": part, "from": from, "seconds": seconds});
    let lane = |number: usize| {
        let bar = |from: f64| {
            json!({"task_id": HOSTILE, "attempts": 1, "tests": 60, "is_critical": number == 0,
                "stretches": [stretch("setup", from, 1.0), stretch("tests", from + 1.0, 9.0 - number as f64 / 10.0)]})
        };
        json!({"worker_id": format!("runner-pool-eu-west-1-{number:03}"), "bars": [bar(31.0), bar(41.0)]})
    };

    json!({
        "began_at": began, "seconds": 51.0, "workers": workers, "slots": workers,
        "summary": "Waiting for a slot took 28 s of the run's 51 s: more workers that suit this run would help.",
        "parts": {"collecting": 3.0, "waiting": 28.0, "setup": 2.0, "tests": 18.0},
        "path": [stretch("collecting", 0.0, 3.0), stretch("waiting", 3.0, 28.0), stretch("setup", 31.0, 2.0), stretch("tests", 33.0, 18.0)],
        "lanes": (0..workers.min(20)).map(lane).collect::<Vec<_>>(),
        "running": (0..60).map(|period| if period < 37 { 0 } else { workers }).collect::<Vec<_>>(),
    })
}

/// What a coordinator answers `seconds` after `began`: 20 tests end each second.
pub fn staged(began: Timestamp, seconds: f64) -> Vec<Kept> {
    let before = |seconds: i64| began - SignedDuration::from_secs(seconds);
    let passed = 1_120 + (seconds * 20.0) as u64 % 800;
    let running = json!({
        "outcomes": {"passed": passed, "failed": 20, "errors": 0, "skipped": 5, "flaky": 3},
        "tasks": {"waiting": 9, "running": 8, "completed": 14, "failed": 0, "cancelled": 0}});
    let mut running = run(418, "checkout-main", 2_000, before(60), running);
    running["spec"]["labels"] =
        json!({"branch": "main", "uncommitted": "cart.py and 2 more", "preparing_seconds": "1.4"});
    let ended = json!({
        "state": "finished", "finished_at": before(720),
        "outcomes": {"passed": 393, "failed": 7, "errors": 0, "skipped": 0, "flaky": 0},
        "tasks": {"waiting": 0, "running": 0, "completed": 12, "failed": 0, "cancelled": 0}});
    let mut ended = run(417, "nightly", 400, before(771), ended);
    ended["spec"]["not_collected"] = json!([{"place": "tests/test_new.py", "message": "SyntaxError: invalid syntax (test_new.py, line 7)"}]);
    let name = |n: usize| format!("tests/test_cart.py::TestTotals::test_case_{n:04}");
    let mut failed: Vec<Value> =
        (800..819).map(|n| test(&name(n), "failed", 1.2, "assert 1998 == 1999", before(9))).collect();
    failed.push(test(HOSTILE, "failed", 0.02, "KeyError: '<b>total</b>'", before(3)));
    let slow = |n: usize| test(&name(n), "passed", 15.0 - n as f64 / 8.0, "", before(20));
    let mut flaky = test("tests/test_mail.py::test_retry", "passed", 0.4, "", before(12));
    flaky["flaky"] = true.into();
    let skipped = test("tests/test_mail.py::test_smtp", "skipped", 0.0, "no mail server here", before(12));
    let batch = |n: usize| {
        json!({"task_id": format!("batch-{n}"), "worker_id": if n.is_multiple_of(2) { "worker-a" } else { "worker-b" },
        "since": before(30 - n as i64), "tests": 60, "test": name(n * 60)})
    };
    let kept = |path: &str, query, answer| Kept { path: path.to_owned(), query, answer };
    let past = super::project::past_runs(began);
    let with_past = json!({"runs": ([vec![running.clone(), ended.clone()], past].concat())});
    vec![
        kept("/api/tests/trends", "", super::project::trends()),
        kept("/api/runs", "project=nothing", json!({"runs": []})),
        kept("/api/runs", "project=shop&limit=300", with_past.clone()),
        kept("/api/runs", "limit=1000", with_past),
        kept("/api/runs", "name=nothing", json!({"runs": []})),
        kept("/api/runs", "name=test", json!({"runs": []})),
        kept("/api/runs", "", json!({"runs": [running.clone(), ended.clone()]})),
        kept("/api/runs/418", "", running),
        kept("/api/runs/417", "", ended),
        kept("/api/runs/417/timeline", "", timeline(before(771), 2)),
        kept("/api/runs/418/timeline", "", timeline(before(60), 500)),
        kept("/api/runs/418/running", "", json!({"batches": (1..9).map(batch).collect::<Vec<_>>()})),
        kept("/api/runs/418/tests", "outcome=bad", page(failed.clone(), 20)),
        kept("/api/runs/418/tests", "outcome=flaky", page(vec![flaky], 3)),
        kept("/api/runs/418/tests", "outcome=skipped", page(vec![skipped], 5)),
        kept("/api/runs/418/tests", "order=slowest", page((0..100).map(slow).collect(), passed)),
        kept("/api/runs/418/tests", "find=nothing", page(vec![], 0)),
        kept("/api/runs/418/tests", "", page(failed.clone(), 1_163)),
        kept("/api/runs/417/tests", "", page(vec![], 0)),
        kept("/api/tests", "find=nothing", page(vec![], 0)),
        kept("/api/tests", "", page(failed, 20)),
        kept(
            "/api/tests/history",
            "",
            json!({"total": 1, "tests": [
            {"test": name(800), "runs": 20, "failed": 3, "flaky": 1, "seconds": 1.1, "last_run": 418}]}),
        ),
    ]
}
