use super::*;
use api::metrics;

fn telemetry() -> Telemetry {
    Telemetry::new("n1").unwrap()
}

/// The text without the label that every series has.
fn without_node(text: &str) -> String {
    assert!(text.lines().all(|line| line.starts_with('#') || line.contains("node=\"n1\"")), "{text}");
    [("{node=\"n1\"}", ""), ("node=\"n1\",", ""), (",node=\"n1\"", "")]
        .iter()
        .fold(text.to_owned(), |text, (label, nothing)| text.replace(label, nothing))
}

#[test]
fn metrics_that_nobody_reads_are_no_error() {
    use tracing_subscriber::prelude::*;
    let lines = ring::LogRing::default();
    let _logged = tracing_subscriber::registry().with(ring::RingLayer::new(lines.clone())).set_default();
    let telemetry = Telemetry::exporting("n1", Export::off(), false).unwrap();
    telemetry.election();
    let logged = lines.read(None, tracing::Level::WARN, 10).lines;
    assert!(logged.is_empty(), "{logged:?}");
}

#[test]
fn what_is_recorded_can_be_scraped_under_its_declared_name() {
    let telemetry = telemetry();
    telemetry.log_sync(Duration::from_micros(300), 3, None);
    telemetry.applied(Duration::from_micros(30));
    record_write(&telemetry, 7, Duration::from_millis(2), Duration::from_millis(3));
    telemetry.proposals_ended(ProposalOutcome::Unknown, 2);
    telemetry.backup_known(1_700_000_000_500);
    telemetry.backup_failed();
    telemetry.read(ReadOutcome::Served);
    telemetry.entry_commands(12);
    telemetry.election();
    telemetry.peer_message("n2", Direction::Sent, 2, 100);
    telemetry.store_write(Duration::from_millis(4), 20);
    telemetry.http_request("/api/tasks/{id}", "GET", 200, Duration::from_millis(1), None);

    let text = without_node(&telemetry.render().unwrap());
    for expected in [
        "holdfast_log_sync_duration_seconds_bucket{le=\"0.0005\"} 1",
        "holdfast_log_sync_entries_count 1",
        "holdfast_raft_commit_duration_seconds_bucket{le=\"0.0025\"} 1",
        "holdfast_raft_proposal_duration_seconds_bucket{le=\"0.0025\"} 0",
        "holdfast_backup_last_timestamp_seconds 1700000000.5",
        "holdfast_backups_total{outcome=\"failed\"} 1",
        "holdfast_raft_proposals_total{outcome=\"applied\"} 7",
        "holdfast_raft_proposals_total{outcome=\"dropped\"} 0",
        "holdfast_raft_proposals_total{outcome=\"unknown\"} 2",
        "holdfast_raft_proposal_duration_seconds_count 1",
        "holdfast_raft_reads_total{outcome=\"served\"} 1",
        "holdfast_raft_elections_total 1",
        "holdfast_peer_messages_total{direction=\"sent\",peer=\"n2\"} 2",
        "holdfast_peer_transferred_bytes_total{direction=\"sent\",peer=\"n2\"} 100",
        "holdfast_store_write_duration_seconds_count 1",
        "http_server_request_duration_seconds_count{http_request_method=\"GET\",http_response_status_code=\"200\",http_route=\"/api/tasks/{id}\"} 1",
        "holdfast_tasks_submitted_total 0",
    ] {
        assert!(text.contains(expected), "`{expected}` is missing in:\n{text}");
    }
    assert!(!text.contains("otel_scope"), "scope labels are noise");
}

#[test]
fn every_scraped_name_is_declared() {
    let telemetry = telemetry();
    telemetry.applied(Duration::from_micros(30));
    let declared: Vec<String> = metrics::ALL.iter().map(metrics::Metric::prometheus_name).collect();
    for family in telemetry.registry.gather() {
        assert!(
            family.name() == "target_info" || declared.iter().any(|name| name == family.name()),
            "{} is not declared",
            family.name()
        );
    }
}

#[test]
fn a_flood_of_peers_makes_no_flood_of_series() {
    let telemetry = telemetry();
    for i in 0..1000 {
        telemetry.peer_message(&format!("n{i}"), Direction::Received, 1, 1);
    }
    assert_eq!(telemetry.counters.peers().len(), MAX_PEERS);
}

/// Records a write of a sole voter, which is committed and answered this long after its arrival.
pub(crate) fn record_write(telemetry: &Telemetry, commands: usize, committed: Duration, answered: Duration) {
    let arrived_at = Instant::now();
    let write = slow_writes::ProposedWrite::new(1, arrived_at, arrived_at, None).commit(
        1,
        &[1],
        arrived_at + committed,
    );
    telemetry.committed(&write);
    telemetry.answered(commands, &write, arrived_at + answered, |_| None);
}
