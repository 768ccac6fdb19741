//! Checks this node's safeguards (its precautions against failures): its systemd unit, files, Prometheus scrapes,
//! certificates, disk and host. Each result is published with `checks::publish`, for the node's report.

use crate::growth::Growth;
use crate::health::Sampler;
use crate::piece_cache::PieceCache;
use crate::start_watch::StartWatch;
use api::protection::{Answer, Check, Safeguard};
use coordinator_config::Config;
use coordinator_config::access::Access;
use coordinator_config::live::Live;
use coordinator_node::Node;
use jiff::Timestamp;
use program::checks::calls::SCRAPES;
use program::checks::files::{self, Drift};
use program::checks::{self, reboot};
use program::condition::Reason;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The parts of a node that its checks read.
pub struct Safeguards {
    pub node: Node,
    pub live: Live,
    pub access: Access,
    pub sampler: Sampler,
    pub piece_cache: Arc<PieceCache>,
    pub start_watch: Arc<StartWatch>,
}

impl Safeguards {
    /// Keeps the node's checks current.
    pub async fn run(self) {
        // The answer is always yes, because this check only reports the host's fingerprint. Observers compare the
        // nodes' fingerprints to find voters that share a host.
        checks::publish(Safeguard::Spread.check(machine_fingerprint(), Answer::Yes, ""), None);

        let parts = Arc::new(self);
        let began = Instant::now();
        let mut growth = Growth::default();
        loop {
            let config = parts.live.config();
            checks::publish(parts.scrape_check(&config), Reason::MonitoringBroken);
            parts.access.publish_tokens_in_use();

            let reader = Arc::clone(&parts);
            let read = tokio::task::spawn_blocking(move || {
                reader.publish_file_checks();
                std::fs::metadata(reader.live.config().db_path())
            });
            if let Ok(Ok(database)) = read.await {
                growth.observe(began.elapsed().as_secs(), database.len());
            }
            checks::publish(parts.disk_check(&config, &growth), None);
            tokio::time::sleep(checks::INTERVAL).await;
        }
    }

    /// Publishes the checks that read files: the start after a reboot, the certificates and the config. Blocks.
    fn publish_file_checks(&self) {
        let id = self.node.node_id();
        reboot::publish(id);
        if let Some(tls) = self.access.tls() {
            tls.publish_checks(id);
        }
        files::publish(
            id,
            self.start_watch.fault().map(Drift::Broken).or_else(|| self.live.drift(&self.access)),
        );
    }

    /// Checks whether Prometheus scrapes this node.
    fn scrape_check(&self, config: &Config) -> Check {
        let id = &config.node_id;
        // A node without a leader may be cut off from the network, so missed scrapes are not blamed on Prometheus.
        if self.node.view().leader.is_none() {
            SCRAPES.excuse(Instant::now());
        }
        let token = "a valid token from `holdfast token --role viewer --subject prometheus --config NODE_CONFIG` (run it on a node's host)";
        let check = SCRAPES.check(id, Some(token), Instant::now());
        let is_pushed = config.otlp_endpoint.is_some() && config.otlp_signals.contains("metrics");
        if check.answer == Answer::NotSetUp && is_pushed {
            Safeguard::Prometheus.check(
                id,
                Answer::Unknown,
                format!("{id} pushes its metrics, and can't see who stores them"),
            )
        } else if config.enable_prometheus {
            check
        } else {
            check.remedy("Set `enable_prometheus` in the node's config, and restart it.")
        }
    }

    /// Forecasts when the growing history will fill the disk.
    fn disk_check(&self, config: &Config, growth: &Growth) -> Check {
        let id = &config.node_id;
        let evidence = if growth.can_forecast() {
            format!("{id} has seen no growth that would fill its disk")
        } else {
            format!("the disk of {id} has room now; a forecast needs an hour of uptime")
        };
        let check = Safeguard::Disk.check(id, Answer::Yes, evidence);

        // The piece cache's space counts as free, because the cache shrinks as the history grows.
        let free_bytes = self.sampler.resources().disk_free_bytes + self.piece_cache.bytes();
        let left = growth.seconds_left(free_bytes, config.db_retention_days);
        match left.and_then(|seconds| Timestamp::now().checked_add(Duration::from_secs(seconds)).ok()) {
            Some(full_at) => {
                check.at(full_at).remedy("Enlarge the disk, or lower `db_retention_days` on every node.")
            }
            None => check,
        }
    }
}

/// Identifies this host by its name, its running kernel and its network namespace. The name alone is not enough,
/// because two hosts can have the same name.
fn machine_fingerprint() -> String {
    let boot = std::fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default();
    let network = std::fs::read_link("/proc/self/ns/net").unwrap_or_default();
    let identity = format!("{} {boot} {}", program::machine::host_name(), network.display());
    format!("{:016x}", xxhash_rust::xxh3::xxh3_64(identity.as_bytes()))
}
