//! The sampling conditions of `deploy/otel-collector.yml`, applied to the spans that the programs emit.
//!
//! No collector runs here. The conditions are evaluated by a small reader that panics at any syntax it doesn't know.

use super::*;

const CONFIG: &str = include_str!("../../../../deploy/otel-collector.yml");
const LEASE: &str = "POST /api/workers/{id}/lease";

/// Whether this span makes the collector keep its trace.
pub(super) fn keeps(span: &Value) -> bool {
    let (_, policy) = CONFIG.split_once("          span:\n").expect("a policy with conditions");
    let lines = policy.lines().map_while(|line| line.strip_prefix("            "));
    let mut conditions = lines.filter_map(|line| line.strip_prefix("- "));
    conditions.any(|condition| condition.split(" and ").all(|comparison| holds(comparison, span)))
}

fn holds(comparison: &str, span: &Value) -> bool {
    let split = |operator| comparison.split_once(operator).map(|(left, right)| (left, operator, right));
    let (left, operator, right) = [" == ", " != ", " > "].into_iter().find_map(split).expect("a comparison");
    let (left, right) = (operand(left, span), operand(right, span));
    match operator {
        " == " => left == right,
        " != " => left != right,
        _ => left.as_u64().expect("a number") > right.as_u64().expect("a number"),
    }
}

fn operand(term: &str, span: &Value) -> Value {
    match term {
        "nil" => Value::Null,
        "name" => span["name"].clone(),
        "status.code" => span["status"].clone(),
        "STATUS_CODE_ERROR" => term.into(),
        "kind.string" => {
            let kind = text(span, "kind").replace("SPAN_KIND_", "");
            format!("{}{}", &kind[..1], kind[1..].to_lowercase()).into()
        }
        "end_time_unix_nano - start_time_unix_nano" => (nanos(span, "end") - nanos(span, "start")).into(),
        _ => match term.strip_prefix("attributes[\"").and_then(|key| key.strip_suffix("\"]")) {
            Some(key) => span["attributes"][key].clone(),
            None => serde_json::from_str(term).unwrap_or_else(|_| panic!("unknown term {term}")),
        },
    }
}

fn nanos(span: &Value, key: &str) -> u64 {
    span[key].as_u64().expect("a time")
}

/// A node that traces every write, with the worker `w` registered.
async fn node_with_worker(python: &Path) -> Traced {
    let mut cluster = Cluster::prepare(1, Binaries::find().unwrap(), "coordinator").unwrap();
    let collector = Collector::start(python, cluster.folder()).await;
    let keys = json!({"enable_redundancy": false, "peers": [], "otlp_endpoint": collector.url, "trace_sample_ratio": 1});
    cluster.configure(0, &keys).unwrap();
    cluster.start_all().await.unwrap();
    let traced = Traced { cluster, collector, http: crate::patient_http() };
    post(&traced, "/api/workers/register", json!({"worker_id": "w", "slots": 1})).await;
    traced
}

async fn post(traced: &Traced, path: &str, body: Value) -> Value {
    traced.cluster.client().unwrap().post(path, &body, Repeat::Never).await.unwrap()
}

async fn span_named(traced: &Traced, name: &str) -> Value {
    let look = |seen: &Seen| {
        seen.list("spans").iter().find(|span| span["name"] == name).cloned().ok_or_else(String::new)
    };
    traced.collector.until(&traced.http, name, look).await
}

#[test]
fn an_idle_lease_poll_is_not_slow_and_a_failure_is_kept_though_its_worker_exports_nothing() {
    let Some(python) = python() else { return };
    runtime().block_on(async {
        let traced = node_with_worker(&python).await;
        post(&traced, "/api/workers/w/lease", json!({"slots": 1, "wait_ms": 400})).await;
        let mut poll = span_named(&traced, LEASE).await;
        assert!(!keeps(&poll), "{poll}");
        poll["attributes"]["http.route"] = "/api/tasks".into();
        assert!(keeps(&poll), "any other request of this length is slow: {poll}");

        let addresses = traced.cluster.addresses().join(",");
        let task =
            json!({"task_id": "f", "type": "command", "config": {"command": "exit 3"}, "max_retries": 0});
        post(&traced, "/api/tasks", task).await;
        let arguments = ["worker", "--coordinators", &addresses].map(str::to_owned);
        let mut worker = beside(&traced, "submit", &arguments, &[("OTEL_SDK_DISABLED", "true".to_owned())]);
        let failed = span_named(&traced, "task.failed").await;
        assert!(failed["attributes"]["holdfast.task.id"] == "f" && keeps(&failed), "{failed}");
        worker.kill9();
    });
}

mod slow {
    use super::*;

    #[test]
    fn the_trace_of_a_long_task_is_kept_before_its_outcome_is_known() {
        let Some(python) = python() else { return };
        runtime().block_on(async {
            let traced = node_with_worker(&python).await;
            submit(&traced.http, &traced.url(0), "t", Some(traceparent(TRACE, true))).await;
            let (first, unfinished) =
                (span_named(&traced, "POST /api/tasks").await, span_named(&traced, "task.unfinished").await);
            assert!(unfinished["trace_id"] == TRACE && keeps(&unfinished), "{unfinished}");
            let (_, wait) = CONFIG.split_once("decision_wait: ").unwrap();
            let wait = Duration::from_secs(wait.split('s').next().unwrap().parse().unwrap());
            let took = Duration::from_nanos(nanos(&unfinished, "end") - nanos(&first, "start"));
            assert!(took + Duration::from_secs(10) < wait, "{took:?} leaves no time for the export");
        });
    }
}
