//! PURE. The links to Grafana's dashboards.

use crate::fault::cause::{Cause, Place};
use jiff::Timestamp;

/// How much the dashboard shows before and after an incident. The links in the alert rules use the same margin.
const MARGIN_MS: i64 = 600_000;

/// The link to the overview dashboard. `grafana` is Grafana's base URL.
pub fn overview(grafana: &str) -> String {
    format!("{}/d/holdfast-overview", grafana.trim_end_matches('/'))
}

/// The dashboard of one node.
pub fn of_node(grafana: &str, node: &str) -> String {
    format!("{}/d/holdfast-node?var-node={}", grafana.trim_end_matches('/'), program::percent_encode(node))
}

/// The link to the dashboard for an incident's cause, and for the time around it. `end` is `None` while the incident lasts.
pub fn around(
    grafana: &str,
    cluster: Option<&str>,
    cause: Option<Cause>,
    start: Timestamp,
    end: Option<Timestamp>,
) -> String {
    let is_about_work = cause.is_some_and(|cause| cause.place() == Place::Work);
    let board = if is_about_work { "waiting" } else { "recovery" };
    let cluster = cluster.map(|name| format!("var-cluster={}&", program::percent_encode(name)));
    let from = (start.as_millisecond() - MARGIN_MS).max(0);
    let to = end.map_or("now".into(), |end| (end.as_millisecond() + MARGIN_MS).to_string());
    format!(
        "{}/d/holdfast-{board}?{}from={from}&to={to}",
        grafana.trim_end_matches('/'),
        cluster.unwrap_or_default()
    )
}
