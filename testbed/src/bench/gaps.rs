//! How long no write succeeds when the leader goes: killed, stopped, or handed over.
//!
//! Writers send one small task after the other through the client that `holdfast` and the workers use.
//! The gap is the longest time between two acknowledgements, of whichever writer,
//! round the moment in which the leader goes. As many trials in which nothing is done to it say what
//! of that the machine takes by itself.

use super::raw::Connection;
use super::report::Figure;
use super::{Arguments, Findings, HOLDFAST, LEADER_LIMIT};
use crate::{Cluster, Error, wait};
use client::{Client, Repeat};
use serde_json::{Value, json};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use tokio::task::JoinHandle;

/// Between two attempts of one writer.
const PAUSE: Duration = Duration::from_millis(2);
/// Calm writing before the leader goes.
const CALM: Duration = Duration::from_millis(500);
/// How long the writers are watched at most until they succeed again.
const WATCHED: Duration = Duration::from_secs(15);
/// How long they must have succeeded until the trial is over.
const RECOVERED: Duration = Duration::from_millis(700);
/// How long a node may take to serve again.
const BACK_LIMIT: Duration = Duration::from_secs(30);
const SIZES: [usize; 2] = [3, 5];

/// How the leader goes.
#[derive(Debug, Clone, Copy, clap::ValueEnum)]
pub enum LeaderLoss {
    Kill,
    Stop,
    Transfer,
    Stays,
}

impl LeaderLoss {
    fn name(self) -> &'static str {
        match self {
            LeaderLoss::Kill => "kill -9",
            LeaderLoss::Stop => "SIGSTOP",
            LeaderLoss::Transfer => "transfer",
            LeaderLoss::Stays => "nothing done",
        }
    }
}

/// Measures clusters of three and of five.
pub async fn measure(arguments: &Arguments, findings: &mut Findings) -> Result<(), Error> {
    for size in SIZES {
        let mut cluster = Cluster::start(size).await?;
        for way in arguments.leader.iter().copied() {
            let mut gaps_ms = Vec::new();
            let mut failed = 0;
            for trial in 1..=arguments.trials {
                let (gap, failures) = one(&mut cluster, way).await?;
                gaps_ms.push(gap.as_secs_f64() * 1e3);
                failed += failures;
                println!(
                    "{size} nodes, {}, trial {trial}: no write for {:.0} ms",
                    way.name(),
                    gaps_ms[trial - 1]
                );
            }
            let name = format!("write gap, {size} nodes, {}", way.name());
            findings.figures.push(Figure::of(HOLDFAST, &name, "ms", &gaps_ms));
            if matches!(way, LeaderLoss::Transfer | LeaderLoss::Stays) {
                let name = format!("failed writes, {size} nodes, {}", way.name());
                let each = failed as f64 / arguments.trials as f64;
                findings.figures.push(Figure::of(HOLDFAST, name, "a trial", &[each]));
            }
        }
    }
    Ok(())
}

async fn one(cluster: &mut Cluster, way: LeaderLoss) -> Result<(Duration, u64), Error> {
    cluster.wait_all_ready(BACK_LIMIT).await?;
    let leader = cluster.leader(LEADER_LIMIT).await?;
    let writers = Writers::start(&cluster.addresses())?;
    tokio::time::sleep(CALM).await;
    let failed_before = writers.failed.load(Ordering::Relaxed);
    let began = Instant::now();
    match way {
        LeaderLoss::Kill => cluster.kill9(leader),
        LeaderLoss::Stop => drop(cluster.pause(leader)),
        LeaderLoss::Stays => {}
        LeaderLoss::Transfer => hand_over(&cluster.place(leader).address()).await?,
    }
    let watched = wait::until("writes to succeed again", WATCHED, || async {
        let gap = writers.gap_since(began - CALM / 2, RECOVERED);
        gap.ok_or_else(|| "no acknowledgements".to_owned())
    })
    .await;
    let failed = writers.failed.load(Ordering::Relaxed) - failed_before;
    writers.stop().await;
    cluster.resume(leader);
    cluster.start_node(leader)?;
    Ok((watched?, failed))
}

async fn hand_over(leader: &str) -> Result<(), Error> {
    let mut connection = Connection::open(leader).await?;
    match connection.post("/api/cluster/transfer", "{}").await? {
        200..300 => Ok(()),
        status => {
            Err(Error::Http { address: leader.into(), why: format!("{status}: {}", connection.excerpt()) })
        }
    }
}

/// As many writers as nodes.
struct Writers {
    end: Arc<AtomicBool>,
    acknowledged: Arc<Mutex<Vec<Instant>>>,
    failed: Arc<AtomicU64>,
    tasks: Vec<JoinHandle<()>>,
}

impl Writers {
    fn start(addresses: &[String]) -> Result<Writers, Error> {
        let end = Arc::new(AtomicBool::new(false));
        let acknowledged = Arc::new(Mutex::new(Vec::new()));
        let failed = Arc::new(AtomicU64::new(0));
        let start = |address: &String| {
            let client = Client::new(addresses.to_vec());
            let client = client.map_err(|e| Error::Http { address: address.clone(), why: e.to_string() })?;
            Ok(tokio::spawn(write(client, end.clone(), acknowledged.clone(), failed.clone())))
        };
        let tasks = addresses.iter().map(start).collect::<Result<_, Error>>()?;
        Ok(Writers { end, acknowledged, failed, tasks })
    }

    /// The longest time without an acknowledgement since `from`; none until they have come again for
    /// `recovered`.
    fn gap_since(&self, from: Instant, recovered: Duration) -> Option<Duration> {
        let acknowledged = self.acknowledged.lock().unwrap_or_else(|e| e.into_inner());
        longest_gap(&acknowledged, from, Instant::now(), recovered)
    }

    async fn stop(self) {
        self.end.store(true, Ordering::Relaxed);
        for task in self.tasks {
            let _ = task.await;
        }
    }
}

fn longest_gap(
    acknowledged: &[Instant],
    from: Instant,
    now: Instant,
    recovered: Duration,
) -> Option<Duration> {
    let mut last = from;
    let (mut longest, mut ended) = (Duration::ZERO, from);
    for at in acknowledged.iter().filter(|at| **at >= from) {
        if *at - last > longest {
            (longest, ended) = (*at - last, *at);
        }
        last = *at;
    }
    let over =
        now.saturating_duration_since(ended) > recovered && now.saturating_duration_since(last) < recovered;
    (longest > Duration::ZERO && over && now.saturating_duration_since(from) > 2 * recovered)
        .then_some(longest)
}

async fn write(
    client: Client,
    end: Arc<AtomicBool>,
    acknowledged: Arc<Mutex<Vec<Instant>>>,
    failed: Arc<AtomicU64>,
) {
    while !end.load(Ordering::Relaxed) {
        let task = json!({"task_id": format!("{:x}", rand::random::<u128>()), "type": "bench"});
        match client.post::<_, Value>("/api/tasks", &task, Repeat::Idempotent).await {
            Ok(_) => acknowledged.lock().unwrap_or_else(|e| e.into_inner()).push(Instant::now()),
            Err(_) => drop(failed.fetch_add(1, Ordering::Relaxed)),
        }
        tokio::time::sleep(PAUSE).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_longest_gap_counts_once_writes_succeed_again() {
        let from = Instant::now();
        let at = |ms: u64| from + Duration::from_millis(ms);
        let recovered = Duration::from_millis(100);
        let mut seen = vec![at(10), at(20), at(320), at(330)];
        assert_eq!(longest_gap(&seen, from, at(340), recovered), None, "not long enough");
        seen.extend([at(400), at(440)]);
        assert_eq!(longest_gap(&seen, from, at(450), recovered), Some(Duration::from_millis(300)));
        assert_eq!(longest_gap(&seen, from, at(700), recovered), None, "silent again");
        assert_eq!(longest_gap(&[], from, at(700), recovered), None);
    }
}
