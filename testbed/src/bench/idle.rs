//! What a cluster costs that has nothing to do.

use super::report::Figure;
use super::sample::{Processor, resident_bytes};
use super::{Arguments, Findings, HOLDFAST, LEADER_LIMIT, pids};
use crate::{Cluster, Error};
use api::probe::{PATH, Padded, ProbeAnswer};
use std::time::{Duration, Instant};

/// Rest before the measurement, so that starting up does not count.
const REST: Duration = Duration::from_secs(3);
/// How long it is watched.
const WATCHED: Duration = Duration::from_secs(10);

pub async fn measure(arguments: &Arguments, findings: &mut Findings) -> Result<(), Error> {
    println!("watching {} idle coordinators", arguments.nodes);
    let cluster = Cluster::start(arguments.nodes).await?;
    cluster.leader(LEADER_LIMIT).await?;
    tokio::time::sleep(REST).await;
    let own = pids(&cluster);
    let began = Instant::now();
    let before: Vec<_> = own.iter().map(|pid| Processor::used(&[*pid])).collect();
    tokio::time::sleep(WATCHED).await;
    let seconds = began.elapsed().as_secs_f64();
    let percent: Vec<f64> = own
        .iter()
        .zip(before)
        .map(|(pid, before)| Processor::used(&[*pid]).since(before).tested_seconds / seconds * 100.0)
        .collect();
    let memory: Vec<f64> = own.iter().map(|pid| resident_bytes(*pid) as f64 / 1e6).collect();
    findings.figures.push(Figure::of(HOLDFAST, "idle: processor time a node", "% of a core", &percent));
    findings.figures.push(Figure::of(HOLDFAST, "idle: memory a node", "MB", &memory));
    Ok(())
}

/// Watches an idle cluster in turns without probes and with them. The figures are the leader's, which sees all probes.
pub async fn measure_probes(arguments: &Arguments, findings: &mut Findings) -> Result<(), Error> {
    println!("probing {} idle coordinators", arguments.nodes);
    let cluster = Cluster::start(arguments.nodes).await?;
    let leader = cluster.leader(LEADER_LIMIT).await?;
    tokio::time::sleep(REST).await;
    let pid = Vec::from_iter(cluster.pid(leader));
    let log_end = async || Ok::<_, Error>(cluster.status(leader).await.map_err(Error::Setting)?.commit_index);
    let (mut percent, mut entries) = (Vec::new(), Vec::new());
    for _ in 0..arguments.runs {
        let mut costs = Vec::new();
        for addresses in [Vec::new(), cluster.addresses()] {
            let (began, before, first) = (Instant::now(), Processor::used(&pid), log_end().await?);
            while began.elapsed() < WATCHED {
                for address in &addresses {
                    probe(address)
                        .await
                        .map_err(|why| Error::Setting(format!("probe of {address}: {why}")))?;
                }
                tokio::time::sleep(Duration::from_secs(1)).await;
            }
            let share = Processor::used(&pid).since(before).tested_seconds / began.elapsed().as_secs_f64();
            costs.push((share * 100.0, (log_end().await? - first) as f64));
        }
        percent.push(costs[1].0 - costs[0].0);
        entries.push(costs[1].1 - costs[0].1);
    }
    findings.figures.push(Figure::of(HOLDFAST, "probes: added processor time", "% of a core", &percent));
    findings.figures.push(Figure::of(HOLDFAST, "probes: added to the log", "entries", &entries));
    Ok(())
}

/// One probe on a new connection, as the monitor sends it.
async fn probe(address: &str) -> Result<(), Box<dyn std::error::Error>> {
    let request = client::http::builder().build()?.post(format!("http://{address}{PATH}"));
    let answer: ProbeAnswer = request.json(&Padded::large()).send().await?.error_for_status()?.json().await?;
    answer.failure.map_or(Ok(()), |failure| Err(failure.detail.into()))
}
