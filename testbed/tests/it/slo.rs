//! The SLO's figures against what a client outside the cluster measures.

use serde_json::json;
use stack::configs::RULES;
use std::time::Duration;
use testbed::cluster::READY_LIMIT;
use testbed::scrape::Samples;
use testbed::{Cluster, runtime, wait};

const LIMIT: Duration = Duration::from_secs(120);

/// The submissions with this status, summed over these nodes.
async fn counted(cluster: &Cluster, nodes: &[usize], status: &str) -> Result<f64, String> {
    let labels = [
        ("http_route", "/api/tasks"),
        ("http_request_method", "POST"),
        ("http_response_status_code", status),
    ];
    let mut sum = 0.0;
    for node in nodes {
        let url = format!("http://127.0.0.1:{}/metrics", cluster.place(*node).prometheus_port);
        let count = Samples::of(&wait::http(), &url)
            .await?
            .sum("http_server_request_duration_seconds_count", &labels);
        sum += count.ok_or_else(|| format!("{url} has no series for {status}"))?;
    }
    Ok(sum)
}

#[test]
fn a_forwarded_submission_counts_once_and_so_does_one_whose_client_gives_up() {
    runtime().block_on(async {
        let mut cluster = Cluster::start(3).await.unwrap();
        let (http, task) = (wait::http(), json!({"type": "noop"}));
        let leader = cluster.leader(READY_LIMIT).await.unwrap();
        let mut accepted = 0.0;
        for node in (0..3).cycle().take(9) {
            let sent =
                http.post(cluster.place(node).url("/api/tasks")).timeout(LIMIT).json(&task).send().await;
            accepted += f64::from(sent.unwrap().status() == 201);
        }
        assert!(accepted > 3.0);
        assert_eq!(counted(&cluster, &[0, 1, 2], "201").await, Ok(accepted));

        // A node without a leader holds a submission for 1.5 s. A busy machine may not let it read one in time.
        let survivor = (leader + 1) % 3;
        (0..3).filter(|node| *node != survivor).for_each(|node| cluster.kill9(node));
        wait::until("a submission to count as given up", LIMIT, || async {
            let request = http.post(cluster.place(survivor).url("/api/tasks")).json(&task);
            let sent = request.timeout(Duration::from_millis(700)).send().await;
            let given_up = counted(&cluster, &[survivor], "499").await?;
            if given_up > 0.0 { Ok(()) } else { Err(format!("{sent:?}")) }
        })
        .await
        .unwrap();
    });
}

#[test]
fn rules_over_several_days_are_evaluated_at_most_once_a_minute() {
    for (file, text) in RULES {
        for group in text.split("\n  - name: ").skip(1) {
            let interval = group.lines().find_map(|line| line.trim().strip_prefix("interval: "));
            let reads_days = group
                .lines()
                .any(|line| !line.trim().starts_with('#') && line.replace("[1d]", "").contains("d]"));
            let name = group.lines().next().unwrap();
            assert!(!reads_days || interval.is_some_and(|every| every.ends_with('m')), "{file}: {name}");
        }
    }
}

mod slow {
    use super::*;
    use crate::observability::tools_are_here;
    use rustix::process::Signal;
    use testbed::chaos::observed_cluster::ObservedCluster;
    use tokio::time::{Instant, sleep};

    const PACE: Duration = Duration::from_millis(100);
    /// How long the client waits for an answer.
    const PATIENCE: Duration = Duration::from_secs(2);
    const OUTAGE: Duration = Duration::from_secs(25);
    const CALM: Duration = Duration::from_secs(40);

    /// Submits at a steady pace until `end`, and returns the share that failed. Like a load balancer, it turns to the
    /// next node only if one refuses the connection.
    async fn share_that_fails(cluster: &ObservedCluster, end: Instant) -> f64 {
        let urls: Vec<String> = cluster.whole.places().iter().map(|place| place.url("/api/tasks")).collect();
        let (mut tick, mut submissions) = (tokio::time::interval(PACE), tokio::task::JoinSet::new());
        while tick.tick().await < end {
            let (http, mut urls) = (cluster.http.clone(), urls.clone());
            urls.rotate_left(submissions.len() % 3);
            submissions.spawn(async move {
                for url in urls {
                    match http.post(url).timeout(PATIENCE).json(&json!({"type": "noop"})).send().await {
                        Err(error) if error.is_connect() => {}
                        answer => return answer.is_ok_and(|answer| answer.status().is_success()),
                    }
                }
                false
            });
        }
        let succeeded = submissions.join_all().await;
        succeeded.iter().filter(|succeeded| !**succeeded).count() as f64 / succeeded.len() as f64
    }

    /// All nodes dead, then no majority, then the leader and a follower frozen.
    async fn three_outages(cluster: &ObservedCluster) {
        let places = cluster.whole.places();
        let signal = |id: &str, signal| assert!(cluster.whole.coordinator(id).unwrap().signal(signal));
        for dead in [&places[..], &places[1..]] {
            sleep(CALM).await;
            dead.iter().for_each(|place| signal(&place.id, Signal::KILL));
            sleep(OUTAGE).await;
            dead.iter().for_each(|place| cluster.start_coordinator(place).unwrap());
        }
        sleep(CALM).await;
        let leader = cluster.leader().await.unwrap();
        let frozen = [leader.as_str(), &places.iter().find(|place| place.id != leader).unwrap().id];
        frozen.iter().for_each(|id| signal(id, Signal::STOP));
        sleep(OUTAGE).await;
        frozen.iter().for_each(|id| signal(id, Signal::CONT));
    }

    /// The SLO's five-minute ratio minus the client's, after five minutes with three outages.
    async fn error_of_the_slo(has_monitor: bool) -> f64 {
        let cluster = ObservedCluster::start().await.unwrap();
        cluster.brake(true).await.unwrap();
        if !has_monitor {
            assert!(cluster.whole.record().unwrap().monitor.unwrap().signal(Signal::KILL));
        }
        let end = Instant::now() + Duration::from_secs(300);
        let (measured, ()) = tokio::join!(share_that_fails(&cluster, end), three_outages(&cluster));
        let recorded =
            cluster.prometheus.query("cluster_job:holdfast_write_errors:ratio_rate5m").await.unwrap();
        println!(
            "the client measured {:.1} %, the SLO says {:.1} %",
            100.0 * measured,
            100.0 * recorded[0].value
        );
        assert!(measured > 0.2, "the outages were not felt");
        recorded[0].value - measured
    }

    #[test]
    fn the_slo_is_within_two_points_of_a_client() {
        if tools_are_here() {
            assert!(runtime().block_on(error_of_the_slo(true)).abs() < 0.02);
        }
    }

    /// Each start and end of an outage is then known only to the 5 s between two samples.
    #[test]
    fn without_a_monitor_the_slo_is_within_five_points() {
        if tools_are_here() {
            assert!(runtime().block_on(error_of_the_slo(false)).abs() < 0.05);
        }
    }
}
