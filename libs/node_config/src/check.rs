//! Validates a config. Faults keep the node from starting; warnings and notes don't.
//!
//! Each group of keys has its own check. All checks run, so that a config can be fixed in one go. The recommended
//! ranges come from the operator guide. A value outside its range causes a warning if it can cost availability, and a
//! note if it is only unusual.

use super::Config;
use super::findings::Findings;
use api::name::{self, is_loopback};
use api::protection::Safeguard;
use program::secrets::without_login;
use std::collections::BTreeSet;
use std::ops::RangeInclusive;

const MAX_PEERS: usize = 1_024;
/// The largest value of a timer. It keeps sums and multiples of the timers from overflowing.
const MAX_TIMER_MS: u64 = 1_000_000_000_000_000;

/// Checks every value, also against the others.
pub fn check(config: &Config) -> Findings {
    let mut found = Findings::default();
    check_node(config, &mut found);
    check_peers(config, &mut found);
    check_timers(config, &mut found);
    check_limits(config, &mut found);
    check_logs(config, &mut found);
    crate::access::check(config, &mut found);
    check_database(config, &mut found);
    check_network(config, &mut found);
    check_export(config, &mut found);
    check_left_out(config, &mut found);
    found
}

/// Checks that `left_out` names only safeguards that a cluster may do without.
fn check_left_out(config: &Config, found: &mut Findings) {
    let known = Safeguard::OPTIONAL.map(Safeguard::as_str);
    for name in config.left_out.iter().filter(|name| !known.contains(&name.as_str())) {
        found.fault("left_out", format!("`{name}` can't be left out; choose from {}", known.join(", ")));
    }
}

/// Checks the node's id, addresses, ports and data directory.
fn check_node(config: &Config, found: &mut Findings) {
    let id = &config.node_id;
    let ends_with_number =
        id.rsplit_once('-').is_some_and(|(_, n)| !n.is_empty() && n.bytes().all(|b| b.is_ascii_digit()));
    if let Some(why) = name::fault_of_node_id(id) {
        found.fault("node_id", why);
    } else if !ends_with_number {
        found.note("node_id", format!("is {id}; a name and a number, as in node-1, are usual"));
    }

    if let Some(why) = name::fault_of_host(&config.host) {
        found.fault("host", format!("is `{}`: {why}", without_login(&config.host)));
    }
    if config.enable_redundancy && ["0.0.0.0", "::", "[::]"].contains(&config.host.as_str()) {
        found.fault(
            "host",
            format!(
                "is {}: this address is advertised to peers, and they can't reach it. Give the node's name here: the node listens on all addresses anyway",
                config.host
            ),
        );
    }
    if let Some(listen) = &config.listen
        && name::fault_of_host(listen).is_some()
    {
        found.fault(
            "listen",
            format!("`{listen}` is not an address to bind; give an IP address without port"),
        );
    }
    for name in &config.host_names {
        if name::fault_of_host(name).is_some() {
            found.fault(
                "host_names",
                format!("`{name}` is not a host name; give names without scheme and port"),
            );
        }
    }

    if config.port == 0 {
        found.fault("port", "must not be 0: this port is advertised to peers");
    } else if !(8080..=8089).contains(&config.port) {
        found.note("port", format!("is {}; 8080 to 8089 are usual", config.port));
    }
    if config.enable_prometheus && config.prometheus_port == config.port {
        found
            .fault("prometheus_port", format!("is {}, the same as `port`; choose another port", config.port));
    }

    if config.data_dir.as_os_str().is_empty() {
        found.fault("data_dir", "must not be empty");
    } else if config.data_dir.is_relative() {
        found.note("data_dir", "is relative: it depends on the directory in which the node is started");
    }
}

/// Checks the keys of the OpenTelemetry export.
fn check_export(config: &Config, found: &mut Findings) {
    if !(0.0..=1.0).contains(&config.trace_sample_ratio) {
        found.fault("trace_sample_ratio", format!("is {}; must be 0 to 1", config.trace_sample_ratio));
    }
    if config.otlp_metrics_interval_seconds == 0 {
        found.fault("otlp_metrics_interval_seconds", "must be at least 1 s");
    }
    if let Err(error) = otlp::Signals::parse(&config.otlp_signals) {
        found.fault("otlp_signals", error.to_string());
    }

    let Some(endpoint) = &config.otlp_endpoint else {
        if config.trace_sample_ratio > 0.0 {
            found.note(
                "trace_sample_ratio",
                "has no effect without `otlp_endpoint` or OTEL_EXPORTER_OTLP_TRACES_ENDPOINT",
            );
        }
        return;
    };
    if let Err(error) = otlp::settings::check_endpoint(endpoint) {
        found.fault("otlp_endpoint", error.to_string());
    }
    if let Some(Err(error)) = config.otlp_headers_file.as_deref().map(otlp::settings::read_headers) {
        found.warn("otlp_headers_file", format!("{error}; without it nothing is exported"));
    }
}

fn check_peers(config: &Config, found: &mut Findings) {
    if config.peers.len() > MAX_PEERS {
        return found
            .fault("peers", format!("has {} entries; at most {MAX_PEERS} are allowed", config.peers.len()));
    }

    let mut seen = BTreeSet::new();
    for peer in &config.peers {
        if let Some(why) = name::fault_of_address(&peer.address()) {
            found.fault(
                "peers",
                format!("`{}` is not an address that can be reached: {why}", without_login(&peer.address())),
            );
        }
        if let Some(why) = peer.id.as_deref().and_then(name::fault_of_node_id) {
            found.fault("peers", format!("the node id of {} {why}", peer.address()));
        }
        if !seen.insert(peer.address()) {
            found.fault("peers", format!("{} is listed twice", peer.address()));
        }
    }

    let ids: Vec<_> = config.peers.iter().filter_map(|p| p.id.as_ref()).collect();
    for (i, id) in ids.iter().enumerate() {
        if ids[..i].contains(id) {
            found.fault("peers", format!("node id `{id}` is listed twice"));
        }
    }

    if !config.enable_redundancy {
        if !config.peers.is_empty() {
            found.warn(
                "peers",
                "are not used: `enable_redundancy` is false, so this node is a single-node cluster",
            );
        }
        return;
    }
    if config.peers.is_empty() {
        found.fault("peers", "is required with `enable_redundancy`: list the other nodes, or set enable_redundancy to false for a single-node cluster");
        return;
    }

    check_cluster_layout(config, found);
}

/// Checks the cluster that this node forms with its peers: its size, and whether the peers can reach this node.
fn check_cluster_layout(config: &Config, found: &mut Findings) {
    let own_address = config.address();
    // `peers` may list this node itself. An entry without an id is recognized only by its address. If the address
    // differs, the entry counts as another node here, although it may be this node under another name.
    let others = config.peers.iter().filter(|p| match &p.id {
        Some(id) => *id != config.node_id,
        None => p.address() != own_address,
    });
    let mut has_remote_peer = false;
    let mut count = 1;
    for peer in others {
        count += 1;
        has_remote_peer |= !is_loopback(&peer.host);
    }
    // Note an even cluster size only if the count is certain, which means that no entry may be this node under another
    // name.
    let is_count_certain = config.peers.iter().all(|p| p.id.is_some() || p.address() == own_address);
    if is_count_certain && count % 2 == 0 {
        found.note(
            "peers",
            format!(
                "make a cluster of {count} nodes, which survives no more failures than one of {}",
                count - 1
            ),
        );
    }

    if has_remote_peer && is_loopback(&config.host) {
        found.warn(
            "host",
            format!("is {}, but peers are on other machines: this address is advertised to them, and they would connect to themselves", config.host),
        );
    }
}

/// The first timer that no node can run with, and why.
fn timer_out_of_bounds(
    election_min: u64,
    election_max: u64,
    heartbeat: u64,
) -> Option<(&'static str, String)> {
    if heartbeat == 0 {
        return Some(("heartbeat_interval", "must be at least 1 ms".into()));
    }
    let all = [
        ("heartbeat_interval", heartbeat),
        ("election_timeout_min", election_min),
        ("election_timeout_max", election_max),
    ];
    let (key, ms) = all.into_iter().find(|(_, ms)| *ms > MAX_TIMER_MS)?;
    Some((key, format!("is {ms} ms; must be at most {MAX_TIMER_MS} ms")))
}

fn check_timers(config: &Config, found: &mut Findings) {
    let election_min = config.election_timeout_min;
    let election_max = config.election_timeout_max;
    let heartbeat = config.heartbeat_interval;
    if let Some((key, why)) = timer_out_of_bounds(election_min, election_max, heartbeat) {
        return found.fault(key, why);
    }

    if election_min < 2 * heartbeat {
        found.fault(
            "election_timeout_min",
            format!("is {election_min} ms; must be at least twice `heartbeat_interval` ({heartbeat} ms), or every late heartbeat starts an election"),
        );
    } else if election_min < 3 * heartbeat {
        found.warn(
            "heartbeat_interval",
            format!("is {heartbeat} ms, more than a third of `election_timeout_min` ({election_min} ms): two late heartbeats start an election"),
        );
    } else if election_min > 10 * heartbeat {
        found.warn(
            "heartbeat_interval",
            format!("is {heartbeat} ms, less than a tenth of `election_timeout_min` ({election_min} ms): more traffic than failover needs"),
        );
    }

    if election_max <= election_min {
        found.fault(
            "election_timeout_max",
            format!("is {election_max} ms; must be above `election_timeout_min` ({election_min} ms)"),
        );
    } else if election_max < election_min + election_min / 2 {
        found.warn(
            "election_timeout_max",
            format!("is {election_max} ms, close to `election_timeout_min` ({election_min} ms): nodes campaign at the same time and split their votes; twice as long is usual"),
        );
    }

    let false_alarm = "a slow disk or a busy machine looks like a dead leader";
    let needless_traffic = "more traffic than failover needs";
    warn_if_outside(found, "election_timeout_min", election_min, 150..=600, false_alarm);
    warn_if_outside(found, "election_timeout_max", election_max, 300..=1200, false_alarm);
    warn_if_outside(found, "heartbeat_interval", heartbeat, 30..=200, needless_traffic);

    if !heartbeat.is_multiple_of(10) {
        found.note(
            "heartbeat_interval",
            format!("is {heartbeat} ms; the clock ticks every 10 ms, so it is rounded up"),
        );
    }
}

/// Warns of a timer outside its recommended range. `if_too_short` is the consequence of a value below the range.
fn warn_if_outside(
    found: &mut Findings,
    key: &'static str,
    value_ms: u64,
    recommended_ms: RangeInclusive<u64>,
    if_too_short: &str,
) {
    let (least, most) = recommended_ms.into_inner();
    let why = if value_ms < least {
        if_too_short
    } else if value_ms > most {
        "a dead leader is noticed late"
    } else {
        return;
    };
    found.warn(key, format!("is {value_ms} ms; {least} to {most} ms are recommended: {why}"));
}

fn check_limits(config: &Config, found: &mut Findings) {
    for (key, value, least) in [
        ("max_batch_size", config.max_batch_size as u64, 1),
        ("max_memory_mb", config.max_memory_mb, 64),
        ("max_concurrent_connections", config.max_concurrent_connections as u64, 8),
        ("db_memory_limit", config.db_memory_limit, 16),
        ("snapshot_threshold", config.snapshot_threshold, 1),
        ("connection_timeout", config.connection_timeout, 1),
        ("log_max_size", config.log_max_size, 4096),
        ("db_retention_days", config.db_retention_days, 1),
        ("db_retention_rows", config.db_retention_rows, 1),
        ("db_retention_verdicts", config.db_retention_verdicts, 1),
        ("scrub_cpu_percent", config.scrub_cpu_percent, 1),
        ("disk_floor_percent", config.disk_floor_percent, 1),
    ] {
        if value < least {
            found.fault(key, format!("is {value}; must be at least {least}"));
        }
    }
    for (key, value) in
        [("scrub_cpu_percent", config.scrub_cpu_percent), ("disk_floor_percent", config.disk_floor_percent)]
    {
        if value > 100 {
            found.fault(key, format!("is {value}; must be at most 100"));
        }
    }

    if config.max_log_size < config.snapshot_threshold {
        found.fault(
            "max_log_size",
            format!(
                "is {}; must not be below `snapshot_threshold` ({})",
                config.max_log_size, config.snapshot_threshold
            ),
        );
    }
    if !(1000..=10_000).contains(&config.snapshot_threshold) {
        found.note(
            "snapshot_threshold",
            format!("is {}; 1000 to 10000 are recommended", config.snapshot_threshold),
        );
    }
    if !(10_000..=100_000).contains(&config.max_log_size) {
        found.note("max_log_size", format!("is {}; 10000 to 100000 are recommended", config.max_log_size));
    }

    if config.db_memory_limit >= config.max_memory_mb {
        found.warn(
            "db_memory_limit",
            format!(
                "is {} MiB, as much as the whole node may use (`max_memory_mb` {}): at most half is recommended",
                config.db_memory_limit, config.max_memory_mb
            ),
        );
    }

    if (1..60).contains(&config.dead_node_cleanup_seconds) {
        found.fault(
            "dead_node_cleanup_seconds",
            format!(
                "is {}; must be 0 (never) or at least 60: a restart must not remove a member",
                config.dead_node_cleanup_seconds
            ),
        );
    }
    if config.connection_timeout > 60 {
        found.warn(
            "connection_timeout",
            format!("is {} s: it is in seconds; 1 to 10 are usual", config.connection_timeout),
        );
    }
}

fn check_logs(config: &Config, found: &mut Findings) {
    if let Err(why) = config.log_format.parse::<otlp::log_format::LogFormat>() {
        found.fault("log_format", why);
    }
    let level = config.log_level.to_uppercase();
    if !["ERROR", "WARN", "WARNING", "INFO", "DEBUG", "TRACE"].contains(&level.as_str()) {
        found.fault(
            "log_level",
            format!("`{}` is not one of ERROR, WARN, INFO, DEBUG, TRACE", config.log_level),
        );
    }
    if ["DEBUG", "TRACE"].contains(&level.as_str()) {
        found.note(
            "log_level",
            format!("is {level}: it writes a line for every step of every task; use INFO in production"),
        );
    }
}

fn check_database(config: &Config, found: &mut Findings) {
    for (key, value) in &config.db_pragma {
        match key.as_str() {
            "journal_mode" | "synchronous" => found.warn("db_pragma", format!("`{key}` is an SQLite setting and is ignored: DuckDB always syncs its write-ahead log")),
            "cache_size" => found.warn("db_pragma", "`cache_size` is an SQLite setting and is ignored: DuckDB's memory is set by `db_memory_limit`"),
            "threads" | "temp_directory" | "max_temp_directory_size" | "checkpoint_threshold" | "wal_autocheckpoint" | "preserve_insertion_order" => {
                if !(value.is_string() || value.is_number() || value.is_boolean()) {
                    found.fault("db_pragma", format!("`{key}` is {value}; must be text, a number, true or false"));
                }
            }
            other => found.fault("db_pragma", format!("`{other}` can't be passed to DuckDB here; supported are threads, temp_directory, max_temp_directory_size, checkpoint_threshold, wal_autocheckpoint, preserve_insertion_order")),
        }
    }
}

/// Warns if other machines can reach the node without authentication.
fn check_network(config: &Config, found: &mut Findings) {
    let bound = config.bind_host();
    if !config.allow_insecure_network && !config.enable_auth && !bound.is_some_and(is_loopback) {
        // A cluster secret keeps strangers from joining, so the warning then omits that risk. The other risks remain.
        let join = if config.has_cluster_secret() { "" } else { "join, " };
        found.warn(
            "allow_insecure_network",
            format!(
                "is false, and the node listens on {} without authentication: anyone who can reach port {} can {join}read everything and take over the cluster, and can run commands on every worker; true silences this warning",
                bound.unwrap_or("all addresses"),
                config.port
            ),
        );
    }
}
