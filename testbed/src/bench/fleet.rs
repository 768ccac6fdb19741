//! What it costs to watch a cluster with many workers and unplaceable tasks, at one size and at ten times that.

use super::report::Figure;
use super::sample::Processor;
use super::{Arguments, Findings, HOLDFAST, LEADER_LIMIT, pids};
use crate::{Cluster, Error, wait};
use client::{Client, Repeat};
use futures_util::{StreamExt, TryStreamExt, stream};
use serde_json::{Value, json};
use std::time::Duration;

/// Workers; there is one unplaceable task for every ten.
const SIZES: [usize; 2] = [1_000, 10_000];
/// Rounds in one run. Each asks every node for its report and its metrics.
const ROUNDS: u32 = 20;

/// Measures both sizes in turns.
pub async fn measure(arguments: &Arguments, findings: &mut Findings) -> Result<(), Error> {
    let mut runs = [Vec::new(), Vec::new()];
    for _ in 0..arguments.runs {
        for (workers, runs) in SIZES.into_iter().zip(&mut runs) {
            println!("watching a cluster with {workers} workers");
            runs.push(watch(arguments.nodes, workers).await?);
        }
    }
    for (workers, runs) in SIZES.into_iter().zip(runs) {
        let (milliseconds, elections): (Vec<f64>, Vec<f64>) = runs.into_iter().unzip();
        findings.figures.push(Figure::of(
            HOLDFAST,
            format!("{workers} workers: processor time a round"),
            "ms",
            &milliseconds,
        ));
        findings.figures.push(Figure::of(HOLDFAST, format!("{workers} workers: elections"), "", &elections));
    }
    Ok(())
}

/// Returns the processor time of a round, in milliseconds, and the number of elections.
async fn watch(nodes: usize, workers: usize) -> Result<(f64, f64), Error> {
    let cluster = Cluster::start(nodes).await?;
    let leader = cluster.leader(LEADER_LIMIT).await?;
    let term = async || cluster.status(leader).await.map(|status| status.term).map_err(Error::Setting);
    let first_term = term().await?;
    fill(&cluster, workers).await.map_err(Error::client("register workers and submit tasks"))?;
    // The database writes the registrations first.
    tokio::time::sleep(Duration::from_secs(2)).await;
    let (http, before) = (wait::http(), Processor::used(&pids(&cluster)));
    for place in (0..ROUNDS).flat_map(|_| (0..nodes).map(|node| cluster.place(node))) {
        for url in [place.url("/api/report"), format!("http://127.0.0.1:{}/metrics", place.prometheus_port)] {
            wait::answers(&http, &url).await.map_err(Error::Setting)?;
        }
    }
    let seconds = Processor::used(&pids(&cluster)).since(before).tested_seconds;
    Ok((seconds * 1e3 / f64::from(ROUNDS), (term().await? - first_term) as f64))
}

async fn fill(cluster: &Cluster, workers: usize) -> Result<(), client::ClientError> {
    let client = Client::new(cluster.addresses())?;
    let post =
        async |path, body: Value| client.post::<_, Value>(path, &body, Repeat::Idempotent).await.map(drop);
    post("/api/settings", json!({"worker_lost_ms": 600_000})).await?;
    let worker = |n| json!({"worker_id": format!("w{n}"), "slots": 1, "labels": {"os": "linux", "rack": format!("r{}", n % 40), "worker": format!("w{n}")}});
    stream::iter(0..workers)
        .map(|n| post("/api/workers/register", worker(n)))
        .buffer_unordered(32)
        .try_collect::<()>()
        .await?;
    let task =
        |n| json!({"type": "noop", "requirements": {"labels": {"os": "linux", "gpu": format!("g{n}")}}});
    post("/api/tasks/batch", json!({"tasks": Vec::from_iter((0..workers / 10).map(task))})).await
}
