//! Traces, metrics and log lines as a collector gets them, decoded by the protocol's own package.

mod protocols;
mod tail_sampling;
mod variables;

use api::task::{TaskRecord, TaskState};
use client::Repeat;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::time::Duration;
use testbed::binaries::Binaries;
use testbed::cluster::READY_LIMIT;
use testbed::process::{ChildProcess, Lifetime};
use testbed::scrape::Samples;
use testbed::{Cluster, wait};

const LIMIT: Duration = Duration::from_secs(90);
/// The span of the client in every trace.
const CLIENT_SPAN: &str = "00f067aa0ba902b7";

fn runtime() -> tokio::runtime::Runtime {
    tokio::runtime::Builder::new_multi_thread().enable_all().build().expect("a runtime")
}

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("testbed lies in the workspace").to_owned()
}

/// The Python in which `./dev test` has put the package; none if it could not.
fn python() -> Option<PathBuf> {
    let found = root().join(".tools/opentelemetry-proto/bin/python");
    if found.exists() {
        return Some(found);
    }
    testbed::skip::outside_ci("opentelemetry-proto is missing; `./dev test` installs it");
    None
}

/// The collector; it ends with the test.
struct Collector {
    process: ChildProcess,
    url: String,
}

impl Collector {
    async fn start(python: &Path, folder: &Path) -> Collector {
        Collector::run(python, folder, "receiver.py", &[]).await
    }

    /// Runs a script of `testbed/otlp`, which prints its ports to `collector.log`.
    async fn run(python: &Path, folder: &Path, script: &str, files: &[&Path]) -> Collector {
        let log = folder.join("collector.log");
        let mut arguments =
            vec!["-B".to_owned(), root().join("testbed/otlp").join(script).display().to_string()];
        arguments.extend(files.iter().map(|file| file.display().to_string()));
        let process = ChildProcess::spawn("collector", python, &arguments, &log, Lifetime::WithParent)
            .expect("a collector");
        let port = wait::until("the collector's port", LIMIT, || async {
            let text = std::fs::read_to_string(&log).unwrap_or_default();
            let line = text.lines().find_map(|line| line.strip_prefix("port "));
            line.map(str::to_owned).ok_or(text)
        });
        let url = format!("http://127.0.0.1:{}", port.await.unwrap());
        Collector { process, url }
    }

    async fn seen(&self, http: &reqwest::Client) -> Result<Seen, String> {
        let told: Value = wait::get(http, &format!("{}/seen", self.url)).await?;
        assert_eq!(told["faults"], json!([]), "messages that are not as the protocol has them");
        Ok(Seen(told))
    }

    /// Waits until what came satisfies `look`.
    async fn until<T>(
        &self,
        http: &reqwest::Client,
        what: &str,
        look: impl Fn(&Seen) -> Result<T, String>,
    ) -> T {
        wait::until(what, LIMIT, || async { look(&self.seen(http).await?) }).await.unwrap()
    }
}

impl Drop for Collector {
    fn drop(&mut self) {
        self.process.kill9();
    }
}

/// What the collector was told.
struct Seen(Value);

impl Seen {
    fn list(&self, kind: &str) -> &[Value] {
        self.0[kind].as_array().map(Vec::as_slice).unwrap_or_default()
    }

    fn trace(&self, trace: &str) -> Trace {
        let spans = self.list("spans").iter().filter(|span| span["trace_id"] == trace).cloned();
        Trace(spans.map(|span| (text(&span, "span_id"), span)).collect())
    }

    /// Every trace but those of DuckDB's transactions, which are their own.
    fn traces(&self) -> BTreeSet<String> {
        let spans = self.list("spans").iter().filter(|span| span["name"] != "store.write");
        spans.map(|span| text(span, "trace_id")).collect()
    }

    /// What a trace did is in every node's database: a transaction there names its span.
    fn stored(&self, trace: &Trace, nodes: &[String]) -> Result<(), String> {
        for at in nodes {
            let applied = trace.one("machine.apply", at, |_| true)?;
            let names_it = |span: &&Value| {
                let links = span["links"].as_array().into_iter().flatten();
                node(span) == *at && links.clone().any(|link| link["span_id"] == applied["span_id"])
            };
            let mut writes = self.list("spans").iter().filter(|span| span["name"] == "store.write");
            let write = writes.find(names_it).ok_or_else(|| format!("not in the database of {at}"))?;
            assert_eq!(write["parent_span_id"], "", "it is a trace of its own");
        }
        Ok(())
    }
}

fn text(value: &Value, key: &str) -> String {
    value[key].as_str().unwrap_or_default().to_owned()
}

fn node(item: &Value) -> String {
    text(&item["resource"], "holdfast.node.id")
}

/// Whether the item's `service.instance.id` is `name` with a suffix.
fn is_instance_of(item: &Value, name: &str) -> bool {
    text(&item["resource"], "service.instance.id").rsplit_once('-').is_some_and(|(front, _)| front == name)
}

/// The spans of one trace by id.
struct Trace(BTreeMap<String, Value>);

impl Trace {
    /// The one span of this name on this node (or worker) for which `fits`.
    fn one(&self, name: &str, at: &str, fits: impl Fn(&Value) -> bool) -> Result<&Value, String> {
        let here = |span: &&Value| node(span) == at || is_instance_of(span, at);
        let found: Vec<&Value> =
            self.0.values().filter(|s| s["name"] == name).filter(here).filter(|s| fits(s)).collect();
        match found.as_slice() {
            [one] => Ok(one),
            other => Err(format!("{} spans {name} at {at}; there are: {}", other.len(), self.names())),
        }
    }

    fn below(&self, name: &str, at: &str, parent: &Value) -> Result<&Value, String> {
        self.one(name, at, |span| span["parent_span_id"] == parent["span_id"])
    }

    fn names(&self) -> String {
        let names = self.0.values().map(|s| format!("{}@{}", text(s, "name"), node(s)));
        names.collect::<Vec<_>>().join(", ")
    }

    /// The spans of a write from its `raft.propose` on, on every node.
    fn written(&self, propose: &Value, leader: &str, nodes: &[String]) -> Result<(), String> {
        self.below("raft.sync", leader, propose)?;
        self.below("raft.commit", leader, propose)?;
        for at in nodes {
            self.below("machine.apply", at, propose)?;
            if at != leader {
                let replicate = self.one("raft.replicate", leader, |span| {
                    span["parent_span_id"] == propose["span_id"]
                        && span["attributes"]["holdfast.peer.node.id"] == at.as_str()
                })?;
                assert_eq!(replicate["kind"], "SPAN_KIND_CLIENT");
                self.below("raft.sync", at, replicate)?;
            }
        }
        Ok(())
    }

    /// Every span hangs on another, and the first on the client's.
    fn is_one_tree(&self) -> Result<(), String> {
        for span in self.0.values() {
            let parent = text(span, "parent_span_id");
            if parent != CLIENT_SPAN && !self.0.contains_key(&parent) {
                return Err(format!("{}@{} hangs on nothing", text(span, "name"), node(span)));
            }
        }
        Ok(())
    }
}

fn traceparent(trace: &str, sampled: bool) -> String {
    format!("00-{trace}-{CLIENT_SPAN}-0{}", u8::from(sampled))
}

async fn submit(http: &reqwest::Client, url: &str, id: &str, traceparent: Option<String>) {
    let script = ["/bin/sh", "-c", "printf %s \"$TRACEPARENT\""];
    let body = json!({"task_id": id, "type": "command", "config": {"command": script}, "max_retries": 0});
    let mut request = http.post(format!("{url}/api/tasks")).timeout(LIMIT).json(&body);
    if let Some(place) = traceparent {
        request = request.header("traceparent", place);
    }
    let answer = request.send().await.unwrap();
    assert_eq!(answer.status(), 201, "{}", answer.text().await.unwrap());
}

struct Traced {
    cluster: Cluster,
    collector: Collector,
    http: reqwest::Client,
}

impl Traced {
    async fn start(python: &Path) -> Traced {
        let mut cluster = Cluster::prepare(3, Binaries::find().unwrap(), "coordinator").unwrap();
        let collector = Collector::start(python, cluster.folder()).await;
        for index in 0..3 {
            let keys = json!({
                "otlp_endpoint": collector.url,
                "otlp_metrics_interval_seconds": 1,
                "log_level": "DEBUG",
            });
            cluster.configure(index, &keys).unwrap();
        }
        cluster.start_all().await.unwrap();
        Traced { cluster, collector, http: crate::patient_http() }
    }

    fn name(&self, index: usize) -> String {
        self.cluster.place(index).id.clone()
    }

    fn names(&self) -> Vec<String> {
        (0..3).map(|index| self.name(index)).collect()
    }

    fn url(&self, index: usize) -> String {
        self.cluster.place(index).url("")
    }
}

#[test]
fn one_trace_goes_through_every_node_and_from_submit_to_result() {
    let Some(python) = python() else { return };
    runtime().block_on(async {
        let mut traced = Traced::start(&python).await;
        let leader = traced.cluster.leader(READY_LIMIT).await.unwrap();
        let follower = (leader + 1) % 3;
        a_write_is_one_trace(&traced, leader, follower).await;
        the_task_goes_on_in_it(&mut traced, leader).await;
        metrics_and_lines_arrive(&traced).await;
        what_is_not_sampled_is_not_told(&traced, follower).await;
        a_submission_belongs_to_its_callers_trace(&traced).await;
        monitor_and_daemon_tell_theirs(&traced).await;
        the_end_of_a_node_holds_nothing_back(&mut traced, (leader + 2) % 3).await;
        a_collector_that_is_gone_holds_up_nobody(&mut traced, leader).await;
    });
}

const TRACE: &str = "4bf92f3577b34da6a3ce929d0e0e4736";

async fn a_write_is_one_trace(traced: &Traced, leader: usize, follower: usize) {
    submit(&traced.http, &traced.url(follower), "traced", Some(traceparent(TRACE, true))).await;
    let (at, led_by, nodes) = (traced.name(follower), traced.name(leader), traced.names());
    let look = |seen: &Seen| {
        let trace = seen.trace(TRACE);
        let asked = trace.one("POST /api/tasks", &at, |span| span["parent_span_id"] == CLIENT_SPAN)?;
        assert_eq!(asked["kind"], "SPAN_KIND_SERVER");
        assert_eq!(asked["attributes"]["http.route"], "/api/tasks");
        assert_eq!(asked["attributes"]["http.response.status_code"], 201);
        let forward = trace.below("forward", &at, asked)?;
        let served = trace.below("POST /api/tasks", &led_by, forward)?;
        assert_eq!(served["attributes"]["holdfast.forwarded_by"], at.as_str());
        let propose = trace.below("raft.propose", &led_by, served)?;
        assert_eq!(propose["attributes"]["holdfast.command"], "submit");
        trace.written(propose, &led_by, &nodes)?;
        seen.stored(&trace, &nodes)?;
        trace.is_one_tree()
    };
    traced.collector.until(&traced.http, "the spans of a write", look).await;
}

async fn the_task_goes_on_in_it(traced: &mut Traced, leader: usize) {
    let addresses = traced.cluster.addresses().join(",");
    let arguments = ["worker", "--id", "w-1", "--coordinators", &addresses].map(str::to_owned);
    let log = traced.cluster.folder().join("worker.log");
    let program = Binaries::find().unwrap().path("coordinator").unwrap();
    let environment = [
        ("OTEL_EXPORTER_OTLP_ENDPOINT".to_owned(), traced.collector.url.clone()),
        ("OTEL_METRIC_EXPORT_INTERVAL".to_owned(), "1000".to_owned()),
    ];
    let mut worker =
        ChildProcess::spawn_with("w-1", &program, &arguments, &environment, &log, Lifetime::WithParent)
            .unwrap();
    let client = traced.cluster.client().unwrap();
    let done = wait::until("the task to end", LIMIT, || async {
        let task: TaskRecord = client.get("/api/tasks/traced").await.map_err(|e| e.to_string())?;
        if task.state == TaskState::Completed { Ok(task) } else { Err(format!("{:?}", task.state)) }
    });
    let done = serde_json::to_value(done.await.unwrap()).unwrap();
    let led_by = traced.name(leader);
    let look = |seen: &Seen| {
        let trace = seen.trace(TRACE);
        let submit =
            trace.one("raft.propose", &led_by, |span| span["attributes"]["holdfast.command"] == "submit")?;
        trace.below("task.queue", &led_by, submit)?;
        let lease = trace.below("task.lease", &led_by, submit)?;
        let run = trace.below("task.run", "w-1", lease)?;
        assert_eq!(run["resource"]["service.name"], "holdfast-worker");
        assert_eq!(run["attributes"]["holdfast.task.id"], "traced");
        let result = trace.below("task.result", &led_by, run)?;
        let propose = trace.below("raft.propose", &led_by, result)?;
        assert_eq!(propose["attributes"]["holdfast.command"], "complete");
        assert_eq!(run["attributes"]["process.exit.code"], 0);
        // The way of a result through the cluster is that one span.
        let below = trace.0.values().find(|span| span["parent_span_id"] == propose["span_id"]);
        assert_eq!(below, None);
        trace.is_one_tree()?;
        for name in ["holdfast.worker.tasks", "holdfast.worker.capacity", "holdfast.worker.connected"] {
            let own = |metric: &&Value| metric["resource"]["service.name"] == "holdfast-worker";
            let mut metrics = seen.list("metrics").iter().filter(own);
            metrics.find(|metric| metric["name"] == name).ok_or_else(|| format!("no {name}"))?;
        }
        let line = |log: &&Value| log["body"] == "ended" && log["trace_id"] == TRACE;
        seen.list("logs").iter().find(line).ok_or("no line of the worker in the trace")?;
        Ok(text(run, "span_id"))
    };
    let run = traced.collector.until(&traced.http, "the spans of the task", look).await;
    let told = format!("00-{TRACE}-{run}-01");
    assert!(done.to_string().contains(&told), "the process was not told {told}: {done}");
    worker.kill9();
}

async fn metrics_and_lines_arrive(traced: &Traced) {
    let cluster_id = traced.cluster.status(0).await.unwrap().cluster_id.unwrap();
    let right = |item: &Value, at: &str| {
        let resource = &item["resource"];
        resource["service.name"] == "holdfast-coordinator"
            && resource["service.version"] == api::VERSION
            && is_instance_of(item, at)
            && resource["holdfast.cluster.id"] == cluster_id.as_str()
    };
    let nodes = traced.names();
    let look = |seen: &Seen| {
        for at in &nodes {
            let of = |kind| seen.list(kind).iter().filter(|item| node(item) == *at);
            for name in ["holdfast.raft.term", "http.server.request.duration", "holdfast.log.sync.duration"] {
                if !of("metrics").any(|metric| metric["name"] == name && right(metric, at)) {
                    return Err(format!("no metric {name} of {at}"));
                }
            }
            let line = |log: &&Value| log["body"] == "task submitted" && log["trace_id"] == TRACE;
            let Some(line) = of("logs").find(line) else {
                return Err(format!("no line of {at} in the trace"));
            };
            assert_eq!(line["attributes"]["task_id"], "traced");
            assert!(right(line, at), "{line}");
            assert!(seen.trace(TRACE).0.contains_key(&text(line, "span_id")), "{line}");
            let spans = of("spans").collect::<Vec<_>>();
            assert!(!spans.is_empty() && spans.iter().all(|span| right(span, at)), "{spans:?}");
        }
        every_field_has_one_type(seen);
        Ok(())
    };
    traced.collector.until(&traced.http, "metrics and lines of every node", look).await;
}

/// An index takes the type of a field from the first line that has it, and refuses lines with another.
fn every_field_has_one_type(seen: &Seen) {
    let kind = |value: &Value| match value {
        Value::Number(_) => "number",
        Value::Bool(_) => "bool",
        _ => "text",
    };
    let mut kinds: BTreeMap<&str, (&str, &Value)> = BTreeMap::new();
    for line in seen.list("logs") {
        for (name, value) in line["attributes"].as_object().into_iter().flatten() {
            let (known, first) = kinds.entry(name).or_insert((kind(value), line));
            assert_eq!(*known, kind(value), "{name} in {line}, and in {first}");
        }
    }
}

async fn what_is_not_sampled_is_not_told(traced: &Traced, follower: usize) {
    let (unsampled, last) = ("a".repeat(32), "b".repeat(32));
    submit(&traced.http, &traced.url(follower), "quiet", Some(traceparent(&unsampled, false))).await;
    submit(&traced.http, &traced.url(follower), "plain", None).await;
    submit(&traced.http, &traced.url(follower), "last", Some(traceparent(&last, true))).await;
    let nodes = traced.names();
    // What came before the last one would be there when all of the last one is.
    let look = |seen: &Seen| {
        let trace = seen.trace(&last);
        seen.stored(&trace, &nodes)?;
        Ok(seen.traces())
    };
    let traces = traced.collector.until(&traced.http, "the last write's spans", look).await;
    assert_eq!(traces, BTreeSet::from([TRACE.to_owned(), last]));
}

/// A program beside the cluster that exports by the standard variables.
fn beside(
    traced: &Traced,
    name: &'static str,
    arguments: &[String],
    more: &[(&str, String)],
) -> ChildProcess {
    let program =
        Binaries::find().unwrap().path(if name == "submit" { "coordinator" } else { name }).unwrap();
    let log = traced.cluster.folder().join(format!("{name}.log"));
    let mut environment = vec![("OTEL_EXPORTER_OTLP_ENDPOINT".to_owned(), traced.collector.url.clone())];
    environment.extend(more.iter().map(|(key, value)| ((*key).to_owned(), value.clone())));
    ChildProcess::spawn_with(name, &program, arguments, &environment, &log, Lifetime::WithParent).unwrap()
}

async fn a_submission_belongs_to_its_callers_trace(traced: &Traced) {
    let trace = "d".repeat(32);
    let lines = traced.cluster.folder().join("lines.txt");
    std::fs::write(&lines, "true\n").unwrap();
    let addresses = traced.cluster.addresses().join(",");
    let arguments = ["submit", "--coordinators", &addresses, &lines.display().to_string()].map(str::to_owned);
    let place = traceparent(&trace, true);
    let mut submitted = beside(traced, "submit", &arguments, &[("TRACEPARENT", place)]);
    let look = |seen: &Seen| {
        let trace = seen.trace(&trace);
        let on_callers = |span: &&Value| span["parent_span_id"] == CLIENT_SPAN;
        let asked: BTreeSet<_> = trace.0.values().filter(on_callers).map(|span| text(span, "name")).collect();
        for wanted in ["POST /api/runs", "POST /api/tasks/batch"] {
            if !asked.contains(wanted) {
                return Err(format!("no {wanted} hangs on the caller's span: {}", trace.names()));
            }
        }
        trace.is_one_tree()?;
        if trace.names().contains("raft.commit") { Ok(()) } else { Err(trace.names()) }
    };
    traced.collector.until(&traced.http, "the spans of a submission", look).await;
    submitted.kill9();
}

/// What a program beside the cluster must have told: a root span with one below it, a metric, a line.
struct ExpectedSignals<'a> {
    service: &'a str,
    root: &'a str,
    below: &'a str,
    metric: &'a str,
    line: &'a str,
}

impl ExpectedSignals<'_> {
    /// Looks for all of it, with the right resource; returns the span below the root.
    fn look(&self, seen: &Seen) -> Result<Value, String> {
        let own = |item: &&Value| item["resource"]["service.name"] == self.service;
        let right = |item: &Value| {
            let resource = &item["resource"];
            is_instance_of(item, &program::machine::host_name())
                && resource["service.version"] == api::VERSION
                && resource.get("holdfast.node.id").is_none()
        };
        let missing = |what: &str| format!("no {what} of {}", self.service);
        for kind in ["spans", "logs", "metrics"] {
            let wrong = seen.list(kind).iter().filter(own).find(|item| !right(item));
            assert_eq!(wrong, None, "{kind} with another resource");
        }
        let metric = seen.list("metrics").iter().filter(own).find(|metric| metric["name"] == self.metric);
        metric.ok_or_else(|| missing(self.metric))?;
        let said = |line: &Value| line["body"].as_str().is_some_and(|body| body.contains(self.line));
        seen.list("logs").iter().filter(own).find(|line| said(line)).ok_or_else(|| missing(self.line))?;
        let spans: Vec<&Value> = seen.list("spans").iter().filter(own).collect();
        let is_root = |span: &&&Value| span["name"] == self.root && span["parent_span_id"] == "";
        let roots: BTreeSet<String> =
            spans.iter().filter(is_root).map(|span| text(span, "span_id")).collect();
        let below =
            |span: &&&Value| span["name"] == self.below && roots.contains(&text(span, "parent_span_id"));
        spans.iter().find(below).map(|span| (**span).clone()).ok_or_else(|| missing(self.below))
    }
}

async fn monitor_and_daemon_tell_theirs(traced: &Traced) {
    let ports = testbed::ports::Ports::take(2).unwrap();
    let listen = |at: usize| format!("127.0.0.1:{}", ports.as_slice()[at]);
    let all =
        [("OTEL_TRACES_SAMPLER_ARG", "1".to_owned()), ("OTEL_METRIC_EXPORT_INTERVAL", "1000".to_owned())];
    let mut arguments: Vec<String> =
        ["--interval", "1", "--listen", &listen(0), "--nodes"].map(str::to_owned).into();
    arguments.extend(traced.cluster.addresses());
    let mut monitor = beside(traced, "monitor", &arguments, &all);
    let told = ExpectedSignals {
        service: "holdfast-monitor",
        root: "scrape.round",
        below: "scrape",
        metric: "holdfast.monitor.nodes",
        line: "cluster view at",
    };
    let look = |seen: &Seen| {
        let scrape = told.look(seen)?;
        // The trace continues in the node that was asked.
        let trace = seen.trace(&text(&scrape, "trace_id"));
        let asked = trace.0.values().find(|span| span["parent_span_id"] == scrape["span_id"]);
        let asked = asked.ok_or_else(|| format!("a scrape that no node tells of: {}", trace.names()))?;
        assert_eq!((&asked["name"], &asked["kind"]), (&json!("GET /api/report"), &json!("SPAN_KIND_SERVER")));
        assert_eq!(asked["resource"]["service.name"], "holdfast-coordinator");
        Ok(())
    };
    traced.collector.until(&traced.http, "what the monitor exports", look).await;
    monitor.kill9();

    let config = traced.cluster.folder().join("recovery_config.json");
    let nodes: Vec<Value> = (0..3)
        .map(|index| {
            let place = traced.cluster.place(index);
            json!({"id": place.id, "host": "127.0.0.1", "port": place.port,
                "data_dir": place.data_dir, "actuator": {"type": "none"}})
        })
        .collect();
    let keys = json!({
        "nodes": nodes, "recovery_dir": traced.cluster.folder().join("recovery"), "listen": listen(1),
        "recovery_options": {"auto_restart": true},
    });
    std::fs::write(&config, keys.to_string()).unwrap();
    let arguments =
        ["--config", &config.display().to_string(), "--interval", "1", "--daemon", "--listen", &listen(1)];
    let mut daemon = beside(traced, "recovery", &arguments.map(str::to_owned), &all);
    let told = ExpectedSignals {
        service: "holdfast-recovery",
        root: "recovery.round",
        below: "scrape.round",
        metric: "holdfast.recovery.brake",
        line: "recovery daemon",
    };
    traced
        .collector
        .until(&traced.http, "what the recovery daemon exports", |seen| told.look(seen).map(drop))
        .await;
    a_repair_is_one_trace(traced).await;
    daemon.kill9();
}

async fn a_repair_is_one_trace(traced: &Traced) {
    let process = testbed::process::ProcessRef::of("node", traced.cluster.pid(0).unwrap()).unwrap();
    testbed::chaos::faults::limit_descriptors(&process, false).await.unwrap();
    let look = |seen: &Seen| {
        let named = |name: &'static str| seen.list("spans").iter().filter(move |span| span["name"] == name);
        let is_step_of = |root: &Value| {
            named("recovery.repair_call").any(|step| step["parent_span_id"] == root["span_id"])
        };
        let root = named("recovery.repair").find(|root| is_step_of(root)).ok_or("no repair with a step")?;
        let (trace, incident) = (text(root, "trace_id"), text(&root["attributes"], "holdfast.incident.id"));
        let spans = seen.trace(&trace);
        assert!(spans.names().contains("recovery.detected"), "{}", spans.names());
        for span in spans.0.values() {
            assert_eq!(span["attributes"]["holdfast.incident.id"], incident, "{span}");
            assert!(tail_sampling::keeps(span), "{span}");
        }
        let is_of_repair =
            |line: &Value| line["trace_id"] == trace && line["attributes"]["incident"] == incident;
        seen.list("logs").iter().find(|line| is_of_repair(line)).ok_or("no line in the repair's trace")?;
        let is_its_step = |span: &&Value| span["attributes"]["holdfast.incident.id"] == incident;
        named("incident").find(is_its_step).ok_or("no span of the incident itself")?;
        Ok((trace, incident))
    };
    let (trace, incident) = traced.collector.until(&traced.http, "the trace of a repair", look).await;
    let lines_about_it = |file: &str| {
        let text = std::fs::read_to_string(traced.cluster.folder().join(file)).unwrap();
        let lines: Vec<String> =
            text.lines().filter(|line| line.contains(&incident)).map(str::to_owned).collect();
        assert!(!lines.is_empty(), "{file} does not name {incident}: {text}");
        lines
    };
    let (of_incident, of_repair): (Vec<_>, Vec<_>) =
        lines_about_it("recovery.log").into_iter().partition(|line| line.contains("incident_log"));
    assert!(of_incident[0].contains("incident opened: ") && !of_repair.is_empty(), "{of_incident:?}");
    for line in of_repair {
        assert!(line.ends_with(&format!(" incident={incident} trace_id={trace}")), "{line}");
    }
    for line in lines_about_it("recovery/audit.jsonl") {
        assert_eq!(serde_json::from_str::<Value>(&line).unwrap()["trace_id"], trace, "{line}");
    }
}

async fn the_end_of_a_node_holds_nothing_back(traced: &mut Traced, index: usize) {
    let trace = "c".repeat(32);
    submit(&traced.http, &traced.url(index), "farewell", Some(traceparent(&trace, true))).await;
    traced.cluster.stop_node(index).unwrap();
    let seen = traced.collector.seen(&traced.http).await.unwrap();
    let at = traced.name(index);
    seen.trace(&trace).one("POST /api/tasks", &at, |_| true).unwrap();
    let stopped = |log: &&Value| log["body"] == "stopped" && node(log) == at;
    assert!(seen.list("logs").iter().any(|log| stopped(&log)), "its last line is missing");
    traced.cluster.start_node(index).unwrap();
    traced.cluster.wait_ready(index, READY_LIMIT).await.unwrap();
}

async fn a_collector_that_is_gone_holds_up_nobody(traced: &mut Traced, leader: usize) {
    traced.collector.process.kill9();
    let client = traced.cluster.client().unwrap();
    for number in 0..50 {
        let place = Some(traceparent(&format!("{:032x}", number + 1), true));
        submit(&traced.http, &traced.url(leader), &format!("unseen-{number}"), place).await;
    }
    let url = format!("http://127.0.0.1:{}/metrics", traced.cluster.place(leader).prometheus_port);
    for signal in ["traces", "logs", "metrics"] {
        wait::until(&format!("{signal} to be counted as failed"), LIMIT, || async {
            let samples = Samples::of(&traced.http, &url).await.map_err(|e| e.to_string())?;
            let failed =
                samples.sum("holdfast_otlp_items_total", &[("signal", signal), ("outcome", "failed")]);
            if failed.is_some_and(|failed| failed > 0.0) { Ok(()) } else { Err(format!("{failed:?}")) }
        })
        .await
        .unwrap();
    }
    let task: TaskRecord = client.get("/api/tasks/unseen-49").await.unwrap();
    assert_eq!(task.task_id, "unseen-49");
    for signal in ["traces", "logs", "metrics"] {
        let said = |line: &&str| line.contains("the collector does not take") && line.contains(signal);
        let what = format!("the log to name the failure of {signal}");
        let times = wait::until(&what, LIMIT, || async {
            let log = std::fs::read_to_string(&traced.cluster.place(leader).log_file).unwrap();
            Some(log.lines().filter(said).count()).filter(|times| *times > 0).ok_or(log)
        });
        assert_eq!(times.await.unwrap(), 1, "{signal}: a failure is said once");
    }
}

/// By default there is neither a connection nor a thread for one, whatever the caller wants.
#[test]
fn off_there_is_nothing() {
    runtime().block_on(async {
        let mut cluster = Cluster::prepare(1, Binaries::find().unwrap(), "coordinator").unwrap();
        cluster.configure(0, &json!({"enable_redundancy": false, "peers": []})).unwrap();
        cluster.start_all().await.unwrap();
        let http = crate::patient_http();
        submit(&http, &cluster.place(0).url(""), "t", Some(traceparent(TRACE, true))).await;
        let client = cluster.client().unwrap();
        let register = json!({"worker_id": "w", "slots": 1});
        client.post::<_, Value>("/api/workers/register", &register, Repeat::Never).await.unwrap();
        let ask = json!({"slots": 1, "wait_ms": 20_000});
        let lease: Value = client.post("/api/workers/w/lease", &ask, Repeat::Never).await.unwrap();
        assert_eq!(lease["tasks"][0]["task_id"], "t", "{lease}");
        assert!(lease["tasks"][0].get("traceparent").is_none(), "{lease}");
        let tasks = format!("/proc/{}/task", cluster.pid(0).unwrap());
        let threads = std::fs::read_dir(tasks).unwrap().flatten();
        let names = threads.filter_map(|thread| std::fs::read_to_string(thread.path().join("comm")).ok());
        let names: Vec<String> = names.collect();
        assert!(
            !names.is_empty() && !names.iter().any(|name| name.starts_with("OpenTelemetry")),
            "{names:?}"
        );
        let url = format!("http://127.0.0.1:{}/metrics", cluster.place(0).prometheus_port);
        let samples = Samples::of(&http, &url).await.unwrap();
        for outcome in ["sent", "failed", "dropped"] {
            let traces = [("signal", "traces"), ("outcome", outcome)];
            assert_eq!(samples.sum("holdfast_otlp_items_total", &traces), Some(0.0));
        }
    });
}

impl Trace {
    /// The spans as people see them: below one another, with where and how long.
    fn tree(&self) -> String {
        let mut drawn = String::new();
        for root in self.0.values().filter(|span| !self.0.contains_key(&text(span, "parent_span_id"))) {
            self.draw(root, 0, &mut drawn);
        }
        drawn
    }

    fn draw(&self, span: &Value, depth: usize, into: &mut String) {
        let took_ms = (span["end"].as_u64().unwrap_or(0) - span["start"].as_u64().unwrap_or(0)) / 1_000_000;
        let at = text(&span["resource"], "service.instance.id");
        let mark = if span["status"] == "STATUS_CODE_ERROR" { "  FAILED" } else { "" };
        into.push_str(&format!("{}{} {took_ms} ms  {at}{mark}\n", "  ".repeat(depth), text(span, "name")));
        let mut below: Vec<&Value> =
            self.0.values().filter(|other| other["parent_span_id"] == span["span_id"]).collect();
        below.sort_by_key(|span| span["start"].as_u64());
        below.into_iter().for_each(|span| self.draw(span, depth + 1, into));
    }
}

/// Every test gets the caller's trace state and the host's attributes, but not the worker's name.
const CHECK_OF_VARIABLES: &str = "import os
def pytest_runtest_setup():
    names = ['TRACESTATE', 'OTEL_RESOURCE_ATTRIBUTES', 'OTEL_SERVICE_NAME']
    assert [os.environ.get(name) for name in names] == ['ci=7', 'rack=4', None]
";

/// One test that fails, one that passes when it runs again, and many that pass.
const SUITE: &str = r#"
import os, pytest

@pytest.mark.parametrize("n", range(COUNT))
def test_passes(n): pass

def test_fails(): assert 1 == 2, "the reason"

def test_flaky():
    if not os.path.exists("seen.log"):
        open("seen.log", "w").close()
        assert False, "only the first time"
"#;

/// Runs a suite of `tests` tests; its trace has a span for what failed and for what ran again, and few
/// others.
async fn a_run_can_be_read(python: &Path, tests: usize, most_spans: usize) {
    let pytest = root().join(".tools/pytest/bin");
    if !pytest.join("pytest").is_file() {
        testbed::skip::outside_ci("pytest is missing; `./dev test` installs it");
        return;
    }
    let traced = Traced::start(python).await;
    let project = tempfile::tempdir().unwrap();
    std::fs::write(project.path().join("test_many.py"), SUITE.replace("COUNT", &tests.to_string())).unwrap();
    std::fs::write(project.path().join("conftest.py"), CHECK_OF_VARIABLES).unwrap();
    let addresses = traced.cluster.addresses().join(",");
    let worker = ["worker", "--id", "w-1", "--coordinators", &addresses, "--slots", "2"].map(str::to_owned);
    let identity = [
        ("OTEL_SERVICE_NAME", "mine".to_owned()),
        ("OTEL_RESOURCE_ATTRIBUTES", "service.version=7,rack=4".to_owned()),
    ];
    let mut worker = beside(&traced, "submit", &worker, &identity);
    // A run that finds no worker plans for many slots, and each of those batches has its own spans.
    traced.cluster.wait_for_workers(1).await.unwrap();
    let trace = "c".repeat(32);
    let path = format!("{}:{}", pytest.display(), std::env::var("PATH").unwrap_or_default());
    let ran = tokio::process::Command::new(Binaries::find().unwrap().path("holdfast").unwrap())
        .args(["test", "pytest", "-q"])
        .current_dir(project.path())
        .env("PATH", path)
        .env("HOLDFAST_COORDINATORS", &addresses)
        .env("XDG_CACHE_HOME", project.path().join("cache"))
        .env("OTEL_EXPORTER_OTLP_ENDPOINT", &traced.collector.url)
        .env("TRACEPARENT", traceparent(&trace, true))
        .env("TRACESTATE", "ci=7")
        .output();
    let ran = ran.await.unwrap();
    // Thousands are grouped.
    let out = String::from_utf8_lossy(&ran.stdout).replace(',', "");
    assert!(out.contains(&format!("{tests} passed 1 failed 1 flaky")), "{out}");
    let printed = format!("{out}{}", String::from_utf8_lossy(&ran.stderr));
    assert!(printed.contains(&format!("trace {trace}")), "{printed}");
    let record: Value = traced.cluster.client().unwrap().get("/api/runs/1").await.unwrap();
    assert_eq!(record["spec"]["labels"]["trace_id"], trace);
    let look = |seen: &Seen| {
        let trace = seen.trace(&trace);
        trace.is_one_tree()?;
        let of = |test: &str, status: &str| {
            let spans = trace.0.values().filter(|span| span["name"] == format!("test_many.py::{test}"));
            spans.filter(|span| span["attributes"]["test.case.result.status"] == status).count()
        };
        let told = [of("test_fails", "fail"), of("test_flaky", "fail"), of("test_flaky", "pass")];
        let run = trace.0.values().find(|span| span["name"] == "run");
        let run = run.ok_or_else(|| format!("no span of the run: {}", trace.names()))?;
        assert_eq!(run["attributes"]["test.suite.run.status"], "failure");
        assert_eq!(run["trace_state"], "ci=7");

        let names = trace.0.values().filter_map(|span| span["name"].as_str());
        let mut parts: Vec<&str> = names.filter(|name| name.starts_with("run.")).collect();
        parts.sort_unstable();
        assert!(parts.windows(2).all(|pair| pair[0] != pair[1]), "a part has several spans: {parts:?}");
        let has_parts = ["run.collecting", "run.setup", "run.reruns"].iter().all(|part| parts.contains(part));

        match told == [2, 1, 1] && has_parts {
            true => Ok((trace.0.len() - parts.len(), trace.tree())),
            false => Err(format!("{told:?} in\n{}", trace.tree())),
        }
    };
    let (spans, tree) = traced.collector.until(&traced.http, "the spans of the run", look).await;
    println!("{spans} spans of {tests} tests, and those of the parts\n{tree}");
    assert!(spans <= most_spans, "{spans} spans:\n{tree}");
    worker.kill9();
}

#[test]
fn a_run_is_one_trace_that_shows_what_failed_and_what_ran_again() {
    let Some(python) = python() else { return };
    runtime().block_on(a_run_can_be_read(&python, 50, 120));
}

mod slow {
    use super::*;

    #[test]
    fn a_run_of_two_thousand_tests_is_still_read_by_people() {
        let Some(python) = python() else { return };
        runtime().block_on(a_run_can_be_read(&python, 2_000, 400));
    }
}
