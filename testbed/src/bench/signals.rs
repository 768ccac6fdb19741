//! What it costs to be watched: writes to clusters that differ in nothing else, measured in turns.
//!
//! Metrics are read once a second, as a monitor and a Prometheus would. Traces go out by OTLP to a
//! collector in this process that takes everything. One cluster also has a monitor and a recovery daemon.

use super::rates::{Load, Shot, in_turns};
use super::report::Figure;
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
    // What runs beside the clusters ends with this.
    let mut beside = JoinSet::new();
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
    let (mut clusters, mut shots) = (Vec::new(), Vec::new());
    let mut watchers = None;
    for (case, settings) in subjects {
        println!("starting {} coordinators: {case}", arguments.nodes);
        let cluster = start(arguments.nodes, &settings).await?;
        let leader = cluster.place(cluster.leader(LEADER_LIMIT).await?).address();
        let load = Load::post(&leader, "/api/tasks", &body(), 201);
        let mut shot = Shot::new(HOLDFAST, case, clients, &pids(&cluster), load);
        if case == WATCHED {
            let watchers = watchers.insert(Watchers::start(&cluster).await?);
            shot.watchers = watchers.programs.iter().map(|child| child.process.clone()).collect();
            shot.pids.extend(shot.watchers.iter().map(|process| process.pid));
        }
        shots.push(shot);
        if settings.get("enable_prometheus").is_none() {
            scrape(&cluster, &mut beside);
        }
        clusters.push(cluster);
    }
    let from = findings.series.len();
    let mut acknowledged = in_turns(&shots, arguments, &mut findings.series).await?;
    for cluster in &clusters {
        findings.count(cluster, std::mem::take(&mut acknowledged)).await?;
    }
    let measured = &findings.series[from..];
    for with in &measured[1..] {
        let percent = 100.0 * with.ratio_to(&measured[0]);
        let name = format!("{}: rate beside none", with.case);
        findings.figures.push(Figure::of(HOLDFAST, name, "%", &[percent]));
    }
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

/// Reads every node's metrics once a second.
fn scrape(cluster: &Cluster, beside: &mut JoinSet<()>) {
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
}
