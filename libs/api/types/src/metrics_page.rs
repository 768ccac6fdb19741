//! Generates `docs/metrics.md` from the declarations in [`crate::metrics`].

use crate::metrics::{ALL, Kind, Metric};

/// Returns the program that exports a metric, or `all` if every program does.
///
/// The prefix of the metric's name decides. A metric without the prefix of the monitor, the recovery daemon or the
/// worker belongs to the coordinator.
pub fn program(metric: &Metric) -> &'static str {
    let name = metric.name;
    if name == crate::metrics::BUILD_INFO.name {
        "all"
    } else if name.starts_with("holdfast.monitor.") {
        "monitor"
    } else if name.starts_with("holdfast.recovery.") {
        "recovery"
    } else if name.starts_with("holdfast.worker.") {
        "worker"
    } else {
        "coordinator"
    }
}

/// Returns the text of `docs/metrics.md`.
pub fn page() -> String {
    let mut text = INTRODUCTION.to_owned();
    for (exporter, title) in [
        ("all", "Every program"),
        ("coordinator", "Coordinator (`prometheus_port`)"),
        ("monitor", "Monitor"),
        ("recovery", "Recovery daemon"),
        ("worker", "Worker (exported by OTLP; it listens on no port)"),
    ] {
        text.push_str(&format!(
            "\n## {title}\n\n| name | type | unit | labels | meaning |\n|---|---|---|---|---|\n"
        ));
        for metric in ALL {
            if program(metric) == exporter {
                text.push_str(&row(metric));
            }
        }
    }
    text.push_str(LAST_SECTION);
    text
}

/// Returns the metric's row in a Markdown table.
fn row(metric: &Metric) -> String {
    let kind = match metric.kind {
        Kind::Counter => "counter",
        Kind::Gauge => "gauge",
        Kind::Histogram => "histogram",
    };
    let unit = match metric.unit {
        "s" => "seconds",
        "By" => "bytes",
        thing => thing.trim_matches(['{', '}']),
    };
    let labels: Vec<String> = metric.labels.iter().map(|label| format!("`{label}`")).collect();
    format!(
        "| `{}` | {kind} | {unit} | {} | {} |\n",
        metric.prometheus_name(),
        labels.join(", "),
        metric.help
    )
}

const INTRODUCTION: &str = "\
# Metrics

Each program serves Prometheus metrics at `GET /metrics`: a coordinator on `prometheus_port`, the monitor and the recovery
daemon on their API port. A histogram has the series `_bucket`, `_sum` and `_count`.

Every coordinator counts all tasks, so take the `max` over the nodes, not the sum. Requests and proposals are counted on
the node that receives them, so add those up. A forwarded request counts only on the node that the client asked.

Counters and histograms start at 0. Only the series of a peer or a node, and of a request that is no submission, appear on
first use. Only the leader reports
`holdfast_peer_lag`, and `holdfast_tls_certificate_end_timestamp_seconds` needs TLS.
";

const LAST_SECTION: &str = "
## Other series

A coordinator also exports the metrics of its log engine (`raft_engine_…`, described by their help text) and
`target_info`, whose labels name the service, the node and the version.
";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_page_is_current() {
        let path = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../docs/metrics.md");
        if std::env::var_os("UPDATE").is_some() {
            std::fs::write(&path, page()).unwrap();
        }
        let stands = std::fs::read_to_string(&path).unwrap_or_default();
        assert!(
            stands == page(),
            "docs/metrics.md is not current: UPDATE=1 cargo test -p api-types the_page_is_current"
        );
    }

    #[test]
    fn every_metric_is_on_the_page_once() {
        let page = page();
        for metric in ALL {
            let cell = format!("| `{}` |", metric.prometheus_name());
            assert_eq!(page.matches(&cell).count(), 1, "{cell}");
        }
    }
}
