//! IO: history that a Prometheus-compatible server keeps, read through its HTTP API.
//!
//! A metric that declares a PromQL query is read from the server. Metrics that only the monitor knows, such as the
//! leader, still come from the embedded history. The server gives one value per step, taken at the step's end, so a
//! point's mean, minimum, maximum and last value are equal.
//!
//! The server labels series by instance, but pages show nodes. The metric `target_info` maps instances to nodes. If
//! that metric is missing, the instance is used as the node's name.

use super::error::HistoryError;
use super::metric::Metric;
use super::query::{MAX_ANSWER_POINTS, Point, Query, Series};
use client::http::Access;
use futures_util::future::try_join_all;
use jiff::Timestamp;
use program::percent_encode;
use serde::Deserialize;
use std::collections::BTreeMap;
use std::time::Duration;

/// The largest answer that is read.
const MAX_BODY_BYTES: usize = 64 * 1024 * 1024;
/// How long an answer may take.
const TIMEOUT: Duration = Duration::from_secs(10);
/// The most concurrent requests to the server.
const MAX_IN_FLIGHT: usize = 4;
/// The narrowest window of a rate, seconds: four scrapes at the usual 15.
const LEAST_WINDOW_SECONDS: u64 = 60;

/// A server that keeps history.
#[derive(Debug, Clone)]
pub struct Server {
    /// The server's address without credentials, for messages.
    url: String,
    /// The URL to which queries are sent.
    query_range: reqwest::Url,
    /// The PromQL label matchers that choose one cluster's nodes.
    selector: String,
    http: reqwest::Client,
    access: Access,
}

/// The server's JSON answer to a range query.
#[derive(Deserialize)]
struct Answer {
    status: String,
    data: Option<Data>,
    error: Option<String>,
}

#[derive(Deserialize)]
struct Data {
    result: Vec<RangeSeries>,
}

/// One series in the server's answer.
#[derive(Deserialize)]
struct RangeSeries {
    /// The series' labels.
    metric: BTreeMap<String, String>,
    /// Pairs of a time in Unix seconds and a number as text.
    #[serde(default)]
    values: Vec<(f64, String)>,
}

impl Server {
    /// A server at `url`, which may include a path prefix. `selector` has the PromQL label matchers that choose one
    /// cluster's nodes.
    pub fn new(url: &str, selector: &str, access: Access) -> Result<Server, HistoryError> {
        let parsed = reqwest::Url::parse(url);
        let url = program::input::without_credentials(url.trim_end_matches('/'));
        let server_error = |why: String| HistoryError::Server { url: url.clone(), why };
        let parsed = parsed.map_err(|e| server_error(e.to_string()))?;
        if !matches!(parsed.scheme(), "http" | "https") || parsed.host_str().is_none() {
            return Err(server_error("it is no http:// or https:// address".into()));
        }

        let http = access
            .builder(parsed.scheme() == "https")
            .map_err(|e| server_error(e.to_string()))?
            .no_proxy()
            .redirect(reqwest::redirect::Policy::none())
            .timeout(TIMEOUT)
            .build()
            .map_err(|e| server_error(e.to_string()))?;

        let mut query_range = parsed.clone();
        query_range.set_path(&format!("{}/api/v1/query_range", parsed.path().trim_end_matches('/')));
        Ok(Server { url, query_range, selector: selector.to_owned(), http, access })
    }

    pub fn url(&self) -> &str {
        &self.url
    }

    /// Fetches the series of the query's metrics. Metrics without a PromQL query are skipped.
    pub(super) async fn ask(&self, query: &Query) -> Result<Vec<Series>, HistoryError> {
        let metrics: Vec<&'static Metric> =
            query.metrics.iter().copied().filter(|metric| metric.promql.is_some()).collect();
        // A rate's window covers a whole step, and at least four scrapes.
        let window_seconds =
            query.step_seconds.max(LEAST_WINDOW_SECONDS).max(4 * self.scrape_seconds(query).await?);

        let mut found = Vec::new();
        for chunk in metrics.chunks(MAX_IN_FLIGHT) {
            let asked: Vec<_> =
                chunk.iter().map(|metric| self.ask_one(metric, query, window_seconds)).collect();
            found.extend(chunk.iter().copied().zip(try_join_all(asked).await?));
        }

        // The names are fetched last, so that a node that has only just been scraped has its name, too.
        let names = self.node_names(query).await?;
        let series: Vec<Series> = found
            .into_iter()
            .flat_map(|(metric, found)| convert_series(metric, found, query, &names))
            .collect();
        let points: usize = series.iter().map(|s| s.points.len()).sum();
        if points > MAX_ANSWER_POINTS {
            return Err(HistoryError::TooLong { most: MAX_ANSWER_POINTS });
        }
        Ok(series)
    }

    async fn ask_one(
        &self,
        metric: &'static Metric,
        query: &Query,
        window_seconds: u64,
    ) -> Result<Vec<RangeSeries>, HistoryError> {
        let promql = metric.promql.unwrap_or_default().replace("$w", &format!("{window_seconds}s"));
        self.send_range_query(&self.with_selector(&promql), query).await
    }

    /// The median scrape interval, which is how much a node's uptime grows from one sample to the next.
    async fn scrape_seconds(&self, query: &Query) -> Result<u64, HistoryError> {
        let found = self
            .send_range_query(&self.with_selector("max(idelta(holdfast_uptime_seconds{$j}[15m]))"), query)
            .await?;
        let points = found.iter().flat_map(|series| &series.values).filter_map(|value| point(value, query));
        let mut seconds: Vec<u64> = points.map(|point| point.last.min(900.0).round() as u64).collect();
        seconds.sort_unstable();
        Ok(seconds.get(seconds.len() / 2).copied().unwrap_or(0))
    }

    /// Puts the selector into a query, in place of the placeholder `$j`. If the selector is empty, this also removes
    /// the comma before `$j`.
    fn with_selector(&self, promql: &str) -> String {
        let comma = if self.selector.is_empty() { "" } else { "," };
        promql.replace(",$j", &format!("{comma}$j")).replace("$j", &self.selector)
    }

    /// Node ids by instance.
    async fn node_names(&self, query: &Query) -> Result<BTreeMap<String, String>, HistoryError> {
        // Other programs export `target_info` too, so keep only the instances that also have a Raft term.
        let promql = self.with_selector(
            "max by (instance, service_instance_id) (target_info{$j} and on (job, instance) holdfast_raft_term{$j})",
        );
        let found = self.send_range_query(&promql, query).await?;
        let name = |mut found: RangeSeries| {
            Some((found.metric.remove("instance")?, found.metric.remove("service_instance_id")?))
        };
        Ok(found.into_iter().filter_map(name).collect())
    }

    /// Evaluates `promql` on the server, at the end of each step of `query`.
    async fn send_range_query(&self, promql: &str, query: &Query) -> Result<Vec<RangeSeries>, HistoryError> {
        let failed = |why: String| HistoryError::Server { url: self.url.clone(), why };
        let step = query.step_seconds as f64;
        let start = query.from.as_millisecond() as f64 / 1_000.0 + step;
        // The server is asked for the end of each step. Ask for at least one step, even if the range is shorter.
        let end = (query.to.as_millisecond() as f64 / 1_000.0).max(start);
        let form = [
            ("query", promql.to_owned()),
            ("start", format!("{start:.3}")),
            ("end", format!("{end:.3}")),
            ("step", format!("{step}s")),
            // Without this, VictoriaMetrics would shift the times to the steps of its cache. Prometheus ignores it.
            ("nocache", "1".to_owned()),
        ];

        let body: Vec<String> =
            form.iter().map(|(key, value)| format!("{key}={}", percent_encode(value))).collect();
        let request = self
            .http
            .post(self.query_range.clone())
            .header("content-type", "application/x-www-form-urlencoded")
            .body(body.join("&"));
        let sent = self.access.authorize(request).send().await;
        let response = sent.map_err(|e| failed(program::error_chain(&e.without_url())))?;
        let status = response.status();
        let body = client::body::read(response, MAX_BODY_BYTES).await.map_err(|e| failed(e.to_string()))?;

        let answer: Answer = serde_json::from_slice(&body).map_err(|_| {
            failed(format!("it answered with status {} and no Prometheus JSON", status.as_u16()))
        })?;
        match answer.data {
            Some(data) if answer.status == "success" => Ok(data.result),
            _ => {
                // The server's error text may repeat the credentials that were sent to it.
                let error = answer.error.as_deref().unwrap_or("it gave no data");
                let secrets = self.access.secrets_sent_to(&self.query_range);
                Err(failed(triage::evidence::report::shorten(&secrets.hide(error), 300)))
            }
        }
    }
}

/// Converts the server's series of a metric into ours. `names` maps instances to node names.
fn convert_series(
    metric: &'static Metric,
    found: Vec<RangeSeries>,
    query: &Query,
    names: &BTreeMap<String, String>,
) -> Vec<Series> {
    let mut series: Vec<Series> = found
        .into_iter()
        .map(|found| {
            let instance = found.metric.get("instance");
            let node = instance.map(|instance| names.get(instance).unwrap_or(instance).clone());
            Series {
                metric,
                node,
                peer: found.metric.get("peer").cloned(),
                points: found.values.iter().filter_map(|value| point(value, query)).collect(),
                states: BTreeMap::new(),
            }
        })
        .filter(|s| match (&query.node, &s.node) {
            (Some(only), Some(node)) => only == node,
            _ => true,
        })
        .filter(|s| !s.points.is_empty())
        .collect();
    series.sort_by(|a, b| (&a.node, &a.peer).cmp(&(&b.node, &b.peer)));
    series
}

/// Converts a value that the server took at the end of a step into a point at that step's start. Returns none unless
/// the value is a finite number.
fn point((at, value): &(f64, String), query: &Query) -> Option<Point> {
    let value: f64 = value.parse().ok().filter(|value: &f64| value.is_finite())?;
    let begin_ms = (at * 1_000.0).round() as i64 - query.step_seconds as i64 * 1_000;
    let at = Timestamp::from_millisecond(begin_ms).ok()?;
    Some(Point { at, mean: value, min: value, max: value, last: value, weight: 1.0 })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::metric;
    use axum::extract::Form;
    use axum::routing::post;
    use parking_lot::Mutex;
    use std::sync::Arc;

    type Asked = Arc<Mutex<Vec<BTreeMap<String, String>>>>;

    /// A server that gives one answer for all, but for `target_info`.
    async fn serve(answer: serde_json::Value) -> (String, Asked) {
        let asked: Asked = Arc::default();
        let seen = asked.clone();
        let respond = move |Form(form): Form<BTreeMap<String, String>>| {
            let names = serde_json::json!({"status": "success", "data": {"result": [
                {"metric": {"instance": "h1:9090", "service_instance_id": "node-1"}, "values": [[1.0, "1"]]}
            ]}});
            let is_names = form["query"].contains("target_info");
            seen.lock().push(form);
            let answer = if is_names { names } else { answer.clone() };
            async move { axum::Json(answer) }
        };
        let app = axum::Router::new().route("/prom/api/v1/query_range", post(respond));
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}/prom/", listener.local_addr().unwrap());
        tokio::spawn(async move { axum::serve(listener, app).await });
        (url, asked)
    }

    fn query() -> Query {
        let from: Timestamp = "2026-11-23T12:00:00Z".parse().unwrap();
        let to = from + jiff::SignedDuration::from_secs(60);
        Query::new(vec![&metric::WRITES, &metric::ROLE], None, from, to, 10).unwrap()
    }

    #[tokio::test]
    async fn instances_become_nodes_and_a_step_is_named_by_its_begin() {
        let at = query().from.as_second() as f64 + 10.0;
        let (url, asked) = serve(serde_json::json!({"status": "success", "data": {"result": [
            {"metric": {"instance": "h1:9090"}, "values": [[at, "2.5"], [at + 10.0, "NaN"]]},
            {"metric": {"instance": "h2:9090"}, "values": [[at, "4"]]},
            {"metric": {"instance": "h3:9090"}, "values": [[at, "+Inf"]]}
        ]}}))
        .await;
        let server = Server::new(&url, "job=\"coordinator\"", Access::default()).unwrap();
        let series = server.ask(&query()).await.unwrap();
        let nodes: Vec<_> = series.iter().map(|s| s.node.as_deref().unwrap()).collect();
        assert_eq!(nodes, ["h2:9090", "node-1"], "no series for what has no figure");
        assert_eq!(series[1].points.len(), 1);
        assert_eq!((series[1].points[0].at, series[1].points[0].mean), (query().from, 2.5));
        let asked = asked.lock();
        assert_eq!(asked.len(), 3, "a metric that the server can't have is not asked for");
        assert!(asked[1]["query"].contains("job=\"coordinator\"}[60s]"), "{:?}", asked[1]);
        assert_eq!(asked[1]["step"], "10s");
    }

    #[tokio::test]
    async fn a_server_that_fails_is_named_with_what_it_said() {
        let (url, _) = serve(serde_json::json!({"status": "error", "error": "too many samples"})).await;
        let server = Server::new(&url, "", Access::default()).unwrap();
        let error = server.ask(&query()).await.unwrap_err().to_string();
        assert!(error.contains("too many samples") && error.contains("/*** can't be asked"), "{error}");
        let server = Server::new("http://127.0.0.1:9", "", Access::default()).unwrap();
        assert!(server.ask(&query()).await.unwrap_err().to_string().contains("127.0.0.1:9"));
        assert!(Server::new("ftp://x", "", Access::default()).is_err());
    }

    #[tokio::test]
    async fn a_rate_spans_four_scrapes() {
        let answer = async |form: String| {
            let values = Vec::from_iter(
                (form.contains("idelta") || form.contains(&percent_encode("[240s]")))
                    .then_some((60, "60.01")),
            );
            axum::Json(
                serde_json::json!({"status": "success", "data": {"result": [{"metric": {}, "values": values}]}}),
            )
        };
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let server =
            Server::new(&format!("http://{}", listener.local_addr().unwrap()), "", Access::default())
                .unwrap();
        tokio::spawn(axum::serve(listener, axum::Router::new().fallback(answer)).into_future());
        let query = Query::new(
            vec![&crate::history::metric::WRITES],
            None,
            Timestamp::UNIX_EPOCH,
            Timestamp::constant(60, 0),
            5,
        )
        .unwrap();
        assert_eq!(server.ask(&query).await.unwrap().len(), 1);
    }

    #[test]
    fn credentials_are_sent_and_not_shown() {
        let server = Server::new("http://u:secret@h:1/prefix/?key=secret", "", Access::default()).unwrap();
        assert_eq!(server.query_range.as_str(), "http://u:secret@h:1/prefix/api/v1/query_range?key=secret");
        assert_eq!(server.url(), "http://***@h:1/***?***");
    }
}
