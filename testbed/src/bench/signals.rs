//! What it costs to be watched: writes to clusters that differ in nothing else, measured in turns.
//!
//! Metrics are read once a second, as a monitor and a Prometheus would. Traces go out by OTLP to a
//! collector in this process that takes everything. One cluster also has a monitor and a recovery daemon.
//!
//! Every run has a fresh cluster to itself, so that no run pays for another's backlog or watchers.

use super::rates::{Load, Shot};
use super::report::{Figure, Run, Series};
use super::{Arguments, Findings, HOLDFAST, LEADER_LIMIT, body, mass, pids};
use crate::binaries::Binaries;
use crate::layout::write_json;
use crate::ports::Ports;
use crate::process::{ChildProcess, Lifetime};
use crate::{Cluster, Error, ports, wait};
use axum::Router;
use axum::http::StatusCode;
use serde_json::{Value, json};
use std::time::Duration;
use tokio::task::JoinSet;

/// Between two looks at a node's metrics.
const SCRAPED_EVERY: Duration = Duration::from_secs(1);
const WATCHED: &str = "write, metrics, 1 % of traces, monitor and daemon";

/// Measures it. The last figures are the rates beside the first cluster's, which has nothing on.
pub async fn measure(arguments: &Arguments, findings: &mut Findings) -> Result<(), Error> {
    // A collector that takes everything.
    let all = Router::new().fallback(|_: axum::body::Bytes| async { StatusCode::OK });
    let (collector, _serving) = ports::serve(all).await?;
    let traced = |ratio: f64| {
        json!({
            "otlp_endpoint": format!("http://127.0.0.1:{collector}"),
            "otlp_signals": "traces",
            "trace_sample_ratio": ratio,
        })
    };
    let subjects = [
        ("write, no metrics", json!({"enable_prometheus": false})),
        ("write, metrics", json!({})),
        ("write, metrics and 1 % of traces", traced(0.01)),
        (WATCHED, traced(0.01)),
        ("write, metrics and every trace", traced(1.0)),
    ];
    let clients = arguments.clients.iter().copied().max().unwrap_or(1);
    let mut runs: Vec<Vec<Run>> = subjects.iter().map(|_| Vec::new()).collect();
    for round in 1..=arguments.runs {
        for ((case, settings), runs) in subjects.iter().zip(&mut runs) {
            let cluster = start(arguments.nodes, settings).await?;
            let watchers = if *case == WATCHED { Some(Watchers::start(&cluster).await?) } else { None };
            let _scraping = settings.get("enable_prometheus").is_none().then(|| scrape(&cluster));
            let mut pids = pids(&cluster);
            pids.extend(watchers.iter().flat_map(|w| &w.programs).map(|child| child.process.pid));
            let leader = cluster.place(cluster.leader(LEADER_LIMIT).await?).address();
            let load = Load::post(&leader, "/api/tasks", &body(), 201);
            let (run, tasks) = Shot::new(HOLDFAST, *case, clients, &pids, load).run(round, arguments).await?;
            findings.count(&cluster, tasks).await?;
            runs.push(run);
        }
    }
    for ((case, _), with) in subjects.iter().zip(&runs).skip(1) {
        let percents: Vec<f64> =
            with.iter().zip(&runs[0]).map(|(with, none)| 100.0 * with.per_second / none.per_second).collect();
        findings.figures.push(Figure::of(HOLDFAST, format!("{case}: rate beside none"), "%", &percents));
    }
    let series = subjects.iter().zip(runs).map(|((case, _), runs)| Series::of(HOLDFAST, case, clients, runs));
    findings.series.extend(series);
    Ok(())
}

async fn start(nodes: usize, settings: &Value) -> Result<Cluster, Error> {
    let mut cluster = Cluster::prepare(nodes, Binaries::find()?, "coordinator")?;
    for index in 0..nodes {
        cluster.configure(index, settings)?;
    }
    cluster.start_all().await?;
    mass::make_room(&cluster).await?;
    Ok(cluster)
}

/// A monitor with its history on disk, and a recovery daemon that only observes.
struct Watchers {
    programs: Vec<ChildProcess>,
    _ports: Ports,
}

impl Watchers {
    async fn start(cluster: &Cluster) -> Result<Watchers, Error> {
        let ports = Ports::take(2)?;
        let [monitor, daemon] = [0, 1].map(|at| format!("127.0.0.1:{}", ports.as_slice()[at]));
        let path = |name: &str| cluster.folder().join(name);
        let nodes = (0..cluster.len()).map(|index| cluster.place(index));
        let nodes: Vec<Value> = nodes
            .map(|node| json!({"id": node.id, "host": "127.0.0.1", "port": node.port, "data_dir": node.data_dir}))
            .collect();
        let configs = [
            (
                "monitor",
                json!({"nodes": cluster.addresses(), "output_dir": path("monitor"), "interval": 1,
                "listen": monitor, "recovery": format!("http://{daemon}")}),
            ),
            (
                "recovery",
                json!({"nodes": nodes, "recovery_dir": path("recovery"), "listen": daemon,
                "monitor_url": format!("http://{monitor}"), "recovery_options": {"auto_restart": false}}),
            ),
        ];
        let mut watchers = Watchers { programs: Vec::new(), _ports: ports };
        for (name, config) in configs {
            let (file, log) = (path(&format!("{name}.json")), path(&format!("{name}.log")));
            write_json(&file, &config)?;
            let mut arguments = vec!["--config".to_owned(), file.display().to_string()];
            arguments.extend((name == "recovery").then(|| "--daemon".to_owned()));
            let program = Binaries::find()?.path(name)?;
            watchers.programs.push(ChildProcess::spawn(
                name,
                &program,
                &arguments,
                &log,
                Lifetime::WithParent,
            )?);
        }
        for address in [&monitor, &daemon] {
            wait::until("the monitor and the daemon to listen", LEADER_LIMIT, || async {
                tokio::net::TcpStream::connect(address).await.map(drop).map_err(|e| format!("{address}: {e}"))
            })
            .await?;
        }
        Ok(watchers)
    }
}

impl Drop for Watchers {
    fn drop(&mut self) {
        self.programs.iter_mut().for_each(ChildProcess::kill9);
    }
}

/// Reads every node's metrics once a second, until the result is dropped.
fn scrape(cluster: &Cluster) -> JoinSet<()> {
    let mut beside = JoinSet::new();
    for index in 0..cluster.len() {
        let url = format!("http://127.0.0.1:{}/metrics", cluster.place(index).prometheus_port);
        beside.spawn(async move {
            let http = wait::http();
            loop {
                if let Ok(answer) = http.get(&url).send().await {
                    let _ = answer.bytes().await;
                }
                tokio::time::sleep(SCRAPED_EVERY).await;
            }
        });
    }
    beside
}
