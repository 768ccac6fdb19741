//! The ten failures, made on real programs from outside: by signals, limits, proxies on the ways
//! between nodes, and bytes that are changed in files and in memory.

mod damage;
mod injector;
mod limits;

pub use damage::{Damage, newest_log};
pub use injector::{INVALID_KEY, Injection, Injector, start_coordinator};
pub use limits::{SmallDisk, limit_descriptors};

use super::observed_cluster::{LIMIT, ObservedCluster};
use crate::layout::NodePlace;
use crate::{Error, process, wait};
use serde_json::{Value, json};
use std::time::Instant;

/// A failure that can be made, and the alert that must name it.
#[derive(Debug, Clone, Copy)]
pub struct Failure {
    /// Its name in `/api/anomalies`.
    pub kind: &'static str,
    /// Of the shipped rules.
    pub alert: &'static str,
    /// How it is made.
    pub made_by: &'static str,
    /// The node it must be pinned on; none if it concerns all.
    pub node: Option<&'static str>,
    /// The same for the program.
    pub way: Injection,
}

const fn of_node_2(
    kind: &'static str,
    alert: &'static str,
    made_by: &'static str,
    way: Injection,
) -> Failure {
    Failure { kind, alert, made_by, node: Some("node-2"), way }
}

const fn of_all(kind: &'static str, alert: &'static str, made_by: &'static str, way: Injection) -> Failure {
    Failure { kind, alert, made_by, node: None, way }
}

/// The ten, harmless ones first.
pub const FAILURES: [Failure; 10] = [
    of_node_2("process_crash", "HoldfastProcessCrash", "kill -9", Injection::Kill),
    of_node_2(
        "deadlock",
        "HoldfastDeadlock",
        "SIGSTOP: it takes connections and answers nothing",
        Injection::Pause,
    ),
    of_node_2(
        "network_partition",
        "HoldfastNetworkPartition",
        "the connection between two followers is cut",
        Injection::CutOneLink,
    ),
    of_node_2(
        "slow_follower",
        "HoldfastSlowFollower",
        "every connection to it has 350 ms more latency",
        Injection::SlowLinks(350),
    ),
    of_node_2(
        "resource_exhaustion",
        "HoldfastResourceExhaustion",
        "a limit of descriptors just above those open",
        Injection::FewDescriptors,
    ),
    of_all(
        "term_divergence",
        "HoldfastTermDivergence",
        "the leader is paused (SIGSTOP) until another is elected, four times",
        Injection::PauseLeaders,
    ),
    of_node_2(
        "database_corruption",
        "HoldfastDatabaseCorruption",
        "DuckDB's file is deleted, and again once the node has repaired it",
        Injection::Database(Damage::Deleted),
    ),
    of_node_2(
        "state_divergence",
        "HoldfastStateDivergence",
        "a record changed in the process' memory, then `verify`",
        Injection::ChangedRecord,
    ),
    of_node_2(
        "log_corruption",
        "HoldfastLogCorruption",
        "bits flipped in the log's file, then `verify`",
        Injection::Log(Damage::Flipped),
    ),
    of_all(
        "split_brain",
        "HoldfastSplitBrain",
        "a node loses its disk and founds a cluster of its own",
        Injection::FoundAnother,
    ),
];

impl Failure {
    /// The index of the node that is hurt.
    fn victim(self) -> usize {
        if self.way == Injection::FoundAnother { 2 } else { 1 }
    }
}

/// An observed cluster with a proxy on each link between its nodes.
pub struct FaultInjector {
    injector: Injector,
    pub cluster: ObservedCluster,
}

impl FaultInjector {
    /// Starts a cluster, and starts its nodes again behind their proxies.
    pub async fn prepare() -> Result<FaultInjector, Error> {
        let cluster = ObservedCluster::start().await?;
        let injector = Injector::between(cluster.whole.places()).await?;
        cluster.restart_all(&injector.places).await?;
        Ok(FaultInjector { injector, cluster })
    }

    /// Injects a failure, and returns when it began.
    pub async fn make(&self, failure: Failure) -> Result<Instant, Error> {
        self.injector.inject(failure.way, failure.victim()).await
    }

    /// Takes the failure's cause away. What an operator must do is done; the rest is the daemon's.
    pub async fn undo(&self, failure: Failure, is_repaired: bool) -> Result<(), Error> {
        self.injector.lift(failure.way, failure.victim()).await?;
        let place = &self.injector.places[failure.victim()];
        let order = json!({"by_hand": true, "why": "it was damaged on purpose"});
        match failure.way {
            _ if is_repaired => Ok(()),
            Injection::Database(_) => self.cluster.post(&place.url("/api/admin/rebuild_db"), &order).await,
            Injection::ChangedRecord | Injection::Log(_) => {
                self.cluster.post(&place.url("/api/admin/force_sync"), &order).await
            }
            Injection::FoundAnother => self.injector.bring_back(place),
            _ => Ok(()),
        }
    }
}

impl ObservedCluster {
    /// Ends coordinators as an operator does, all at once, starts them again, and waits until they serve.
    pub async fn restart_all(&self, places: &[NodePlace]) -> Result<(), Error> {
        let running: Vec<_> =
            places.iter().map(|place| self.whole.coordinator(&place.id)).collect::<Result<_, _>>()?;
        process::end(&running, LIMIT)?;
        places.iter().try_for_each(|place| self.start_coordinator(place))?;
        for place in places {
            let (what, url) = (format!("{} to serve again", place.id), place.url("/api/health/ready"));
            let back = wait::until(&what, LIMIT, || wait::answers(&self.http, &url)).await;
            back.map_err(|error| error.with_tail(&place.log_file))?;
        }
        // Monitor and daemon compare reports: what happens before the first one of a process is not noticed.
        let rounds = self.daemon_rounds().await.unwrap_or_default();
        wait::until("monitor and daemon to hear them", LIMIT, || async {
            if self.daemon_rounds().await? < rounds + 2 {
                return Err("the daemon has not looked".to_owned());
            }
            let known: Value = wait::get(&self.http, &self.cluster_url()).await?;
            let pids = known["nodes"].as_array().into_iter().flatten().map(|n| &n["report"]["status"]["pid"]);
            let pids: Vec<u64> = pids.filter_map(Value::as_u64).collect();
            for place in places {
                let pid = self.whole.coordinator(&place.id).map_err(|e| e.to_string())?.pid;
                if !pids.contains(&u64::from(pid)) {
                    return Err(format!("it knows {pids:?}, not {pid}"));
                }
            }
            Ok(())
        })
        .await
    }

    /// How often the recovery daemon has looked at the cluster.
    async fn daemon_rounds(&self) -> Result<u64, String> {
        const ROUNDS: &str = "holdfast_recovery_round_duration_seconds_count";
        let url = format!("http://127.0.0.1:{}/metrics", self.whole.layout().recovery_port());
        let why = |e: reqwest::Error| program::error_chain(&e);
        let text = self.http.get(&url).send().await.map_err(why)?.text().await.map_err(why)?;
        let count =
            text.lines().find_map(|line| line.strip_prefix(ROUNDS)?.split(' ').next_back()?.parse().ok());
        count.ok_or_else(|| format!("{url} has no {ROUNDS}"))
    }

    /// Starts a coordinator that does not run.
    pub fn start_coordinator(&self, place: &NodePlace) -> Result<(), Error> {
        start_coordinator(place)
    }
}
