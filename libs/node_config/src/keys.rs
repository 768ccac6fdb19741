//! Declares every config key. Keys from the coordinator's original operator guide keep their names and defaults.

use super::declare::{Key, KeyType, Reload, config_keys, or, required, take};
use super::peer::{AuthUser, Peer};
use serde_json::Value;
use std::collections::BTreeMap;
use std::path::PathBuf;

config_keys! {
    "The node" {
        /// Unique identifier of the node: 1 to 128 characters, none of them a space, comma, slash or `=`.
        node_id: String = required(), Restart, recommended "`node-N`";
        /// Host name or address that the node advertises to peers and clients. They resolve it, so what it resolves to on the node itself does not matter.
        host: String = required(), Restart, recommended "a name that every node resolves, or a static address";
        /// Port of the API, also used by peers.
        port: u16 = or(8080), Restart, recommended "8080 to 8089";
        /// IP address to bind. By default the node listens on all addresses of the machine, or on `host`
        /// alone if that is `localhost`, `127.0.0.1` or `::1`.
        listen: Option<String> = or(None), Restart;
        /// Location of the node: a rack, a zone, a region. Shown in the report.
        zone: Option<String> = or(None), Live;
        /// Directory of the node's log, identity and snapshots. One node, one directory. A relative path begins in the working directory.
        data_dir: PathBuf = required(), Restart, recommended "a directory of its own on a local disk";
        /// The DuckDB file; by default `{data_dir}/coordinator.duckdb`.
        db_path: Option<PathBuf> = or(None), Restart, recommended "the default";
    }
    "The cluster" {
        /// False runs a cluster of one node, which needs no peers.
        enable_redundancy: bool = or(true), Restart, recommended "true";
        /// The other nodes; the list may include the node itself. At the first start, the node uses it to bootstrap the cluster, or to join the one that the others are in; later it only gives the addresses of the members. In the environment: `host:port,host:port` or `id=host:port,…`.
        peers: Vec<Peer> = or(Vec::new()), Live, recommended "all other nodes; 3, 5 or 7 nodes in all";
        /// True if `peers` names only some of the members on purpose, as the Helm chart does. The other members are then not reported as missing from the config, nor as forgotten while they are down.
        peers_are_seeds: bool = or(false), Live;
        /// Seconds after which the leader removes an unresponsive member from the cluster; 0 turns this off. A quorum of healthy voters and one spare always remain.
        dead_node_cleanup_seconds: u64 = or(0), Live, recommended "0, or 3600 and more in clusters of five and seven";
        /// Safeguards that the site [does without](protection.md#leave-something-out), so that they are not reported as missing. In the environment: `name,name`.
        left_out: Vec<String> = or(Vec::new()), Live;
        /// Shortest election timeout, ms.
        election_timeout_min: u64 = or(150), Restart, recommended "150 to 300 within one site, 300 to 600 between sites";
        /// Longest election timeout, ms.
        election_timeout_max: u64 = or(300), Restart, recommended "300 to 600 within one site, 600 to 1200 between sites";
        /// Heartbeat interval of the leader, ms; rounded up to a multiple of 10.
        heartbeat_interval: u64 = or(50), Restart, recommended "50 within one site, 100 to 200 between sites; a tenth to a third of `election_timeout_min`";
        /// Log entries after which a snapshot is due; it is taken once the log is larger than a quarter of the state, at most every 10 s.
        snapshot_threshold: u64 = or(1000), Live, recommended "1000 to 10000";
        /// Log entries at which a snapshot is taken in any case.
        max_log_size: u64 = or(10_000), Live, recommended "10000 to 100000";
    }
    "Limits" {
        /// Maximum number of commands in one log entry.
        max_batch_size: usize = or(1000), Live, recommended "100 to 10000";
        /// Memory limit of the process, MiB, but never more than 90 % of what its machine or container has; above it a leader refuses new tasks and workers, and from 90 % of it the node's health is degraded.
        max_memory_mb: u64 = or(1024), Live, recommended "512 or more";
        /// Used space on the data directory's file system at which the node becomes read-only, percent; it applies when less than 16 times `disk_reserve_mb` is free.
        disk_floor_percent: u64 = or(95), Live, recommended "90 to 97";
        /// Free space at which the node becomes read-only, MiB (at most a tenth of a small disk). A ballast file of this size is kept, and removed when the node must still write.
        disk_reserve_mb: u64 = or(64), Live, recommended "64 or more";
        /// Disk space for the project files that clients send to workers, MiB. The node uses less if its disk runs low; 0 turns the cache off.
        piece_cache_mb: u64 = or(4096), Live, recommended "twice the largest project with its environment, or more";
        /// Maximum number of open client connections; fewer if the process may open only few files. Beyond
        /// it, requests are refused (503).
        max_concurrent_connections: usize = or(25_000), Live, recommended "100 or more";
        /// Timeout for connecting to a peer, seconds.
        connection_timeout: u64 = or(5), Restart, recommended "1 to 10";
        /// Failed connection attempts in a row before the log reports a peer as unreachable; the node keeps retrying.
        connection_retry_limit: u32 = or(3), Restart, recommended "3";
    }
    "Database" {
        /// Memory for the history, MiB, but never more than 45 % of what its machine or container has. DuckDB gets three eighths of it, and at least 64 MiB; the rest is left for rows that wait or are being copied.
        db_memory_limit: u64 = or(512), Restart, recommended "at most half of `max_memory_mb`";
        /// Settings for DuckDB: `threads`, `temp_directory`, `max_temp_directory_size`, `checkpoint_threshold`, `wal_autocheckpoint`, `preserve_insertion_order`. The names `journal_mode`, `synchronous` and `cache_size` are SQLite's: accepted with a warning, without effect.
        db_pragma: BTreeMap<String, Value> = or(BTreeMap::new()), Restart;
        /// Days that finished tasks stay in DuckDB.
        db_retention_days: u64 = or(30), Live, recommended "30";
        /// Maximum number of finished tasks in DuckDB; the newest are kept.
        db_retention_rows: u64 = or(50_000_000), Live;
        /// Maximum number of test verdicts in DuckDB; the newest are kept, and all those of the latest run.
        db_retention_verdicts: u64 = or(50_000_000), Live;
    }
    "Integrity" {
        /// Interval in which the scrub checks the log, the state machine and DuckDB once each, seconds. 0 turns it off.
        scrub_interval_seconds: u64 = or(3600), Restart, recommended "3600";
        /// CPU limit of the scrub, percent of one core.
        scrub_cpu_percent: u64 = or(2), Restart, recommended "2";
    }
    "Logs and metrics" {
        /// ERROR, WARN, INFO, DEBUG or TRACE. DEBUG writes a line for every step of every task.
        log_level: String = or("INFO".into()), Live, recommended "INFO; DEBUG for troubleshooting";
        /// Log file, one JSON object per line; `-` is standard output. Without it, the log goes where `log_format` says.
        log_file: Option<PathBuf> = or(None), Restart;
        /// Without `log_file`: `text` for people, on standard error, or `json`, one object per line, on standard output. `HOLDFAST_LOG_FORMAT` applies to the monitor, the recovery daemon and workers as well.
        log_format: String = or("text".into()), Restart, recommended "json in containers whose output is collected";
        /// Size at which the log file is rotated, bytes. A device, a pipe or a symbolic link is never rotated.
        log_max_size: u64 = or(10 * 1024 * 1024), Live, recommended "10485760";
        /// Number of rotated files to keep.
        log_backup_count: u32 = or(10), Live, recommended "10";
        /// Log Raft events in detail: votes, elections, snapshots, peers.
        log_raft_events: bool = or(false), Live;
        /// Serve `/metrics` for Prometheus on `prometheus_port`.
        enable_prometheus: bool = or(true), Restart, recommended "true";
        /// Port of `/metrics`. If it is not set and the default is taken, the node runs without metrics and warns.
        prometheus_port: u16 = or(9090), Restart;
    }
    "Export by OTLP" {
        /// Base address of an OpenTelemetry collector that accepts OTLP over HTTP (protobuf), `http://host:4318`. Without it, nothing is exported and no connection is made. If neither the file nor `HOLDFAST_OTLP_ENDPOINT` sets it, the standard variable `OTEL_EXPORTER_OTLP_ENDPOINT` is used.
        otlp_endpoint: Option<String> = or(None), Restart, recommended "a collector on the same host or in the same network";
        /// Signals to export: any of `traces`, `metrics`, `logs`, separated by commas.
        otlp_signals: String = or("traces,metrics,logs".into()), Restart;
        /// File with headers for the collector, one `name: value` per line: a token, a tenant.
        otlp_headers_file: Option<PathBuf> = or(None), Restart;
        /// Certificate authority of a collector with `https://`, PEM; by default the system's authorities are trusted.
        otlp_ca_path: Option<PathBuf> = or(None), Restart;
        /// Interval between exports of metrics, seconds. If it is not set, `OTEL_METRIC_EXPORT_INTERVAL` is used.
        otlp_metrics_interval_seconds: u64 = or(otlp::settings::METRICS_INTERVAL_SECONDS), Restart, recommended "10 to 60";
        /// Share of writes and worker calls that start a trace, 0 to 1. For a request with a `traceparent`, that header decides instead. If it is not set, `OTEL_TRACES_SAMPLER` and `OTEL_TRACES_SAMPLER_ARG` are used.
        trace_sample_ratio: f64 = or(0.0), Restart, recommended "0 to 0.01; 1 for troubleshooting";
    }
    "Access" {
        /// Require a login.
        enable_auth: bool = or(false), Restart;
        /// `jwt`, the only supported type; any other is refused.
        auth_type: Option<String> = or(None), Restart;
        /// Secret that signs tokens.
        jwt_secret: Option<String> = or(None), Restart;
        /// File with that secret.
        jwt_secret_file: Option<PathBuf> = or(None), Restart;
        /// File with token secrets, one per line: the first signs, and all are accepted. Its content is reread while the node runs. Overrides `jwt_secret` and `jwt_secret_file`.
        jwt_keyring_file: Option<PathBuf> = or(None), Restart;
        /// Users and their password hashes.
        auth_users: Vec<AuthUser> = or(Vec::new()), Restart;
        /// Serve TLS.
        enable_tls: bool = or(false), Restart;
        /// Certificate chain, PEM.
        cert_path: Option<PathBuf> = or(None), Restart;
        /// Private key, PEM.
        key_path: Option<PathBuf> = or(None), Restart;
        /// Certificate authority of clients and peers, PEM.
        ca_path: Option<PathBuf> = or(None), Restart;
        /// File with the secret that peers share.
        cluster_secret_file: Option<PathBuf> = or(None), Restart;
        /// File with cluster secrets, one per line: the node proves itself with the first, and accepts all. Its content is reread while the node runs. Overrides `cluster_secret_file`.
        cluster_keyring_file: Option<PathBuf> = or(None), Restart;
        /// Names under which browsers, scripts and Prometheus may reach this node, in addition to IP addresses, `localhost`, the machine's name, `host` and the hosts of `peers`: for example those of load balancers, proxies and services. A request to any other name is refused. In the environment: `name,name`.
        host_names: Vec<String> = or(Vec::new()), Live;
        /// Silence the warning about an open network.
        allow_insecure_network: bool = or(false), Live;
    }
}
