//! A client for the HTTP API of a Prometheus server: its targets, rules, alerts and queries.

use serde_json::Value;
use std::collections::BTreeMap;

/// [`Prometheus::health`] expects a rule to have been evaluated only if its group's interval is at most this long.
const AWAITED_INTERVAL_SECONDS: f64 = 15.0;

/// A client for one Prometheus server.
#[derive(Debug, Clone)]
pub struct Prometheus {
    base_url: String,
    http: reqwest::Client,
}

/// One series of an answer, with its newest value.
#[derive(Debug, Clone, PartialEq)]
pub struct Series {
    pub labels: BTreeMap<String, String>,
    /// NaN if Prometheus did not return a number.
    pub value: f64,
}

/// An alert that is pending or firing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Alert {
    pub name: String,
    pub labels: BTreeMap<String, String>,
    /// True once it fires.
    pub firing: bool,
    /// True if its cause is gone, and it only keeps firing so that a recurrence does not page again.
    pub kept: bool,
}

/// Whether everything that was configured works.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PrometheusHealth {
    pub targets_up: usize,
    /// Rules that were evaluated without an error.
    pub rules_ok: usize,
    /// One message for each target or rule that does not work, or does not work yet.
    pub faults: Vec<String>,
}

impl Prometheus {
    /// The server on this port of this machine.
    pub fn on_port(port: u16, http: reqwest::Client) -> Prometheus {
        Prometheus { base_url: format!("http://127.0.0.1:{port}"), http }
    }

    /// Sends a GET request to an API path, and returns the `data` field of the answer.
    async fn api(&self, path: &str, query: &[(&str, &str)]) -> Result<Value, String> {
        let url = format!("{}/api/v1/{path}", self.base_url);
        let describe = |e: reqwest::Error| format!("{url}: {}", program::error_chain(&e));
        let url = reqwest::Url::parse_with_params(&url, query).map_err(|e| format!("{url}: {e}"))?;
        let answer: Value =
            self.http.get(url).send().await.map_err(describe)?.json().await.map_err(describe)?;
        match answer["status"].as_str() {
            Some("success") => Ok(answer["data"].clone()),
            _ => Err(format!("{path}: {}", answer["error"].as_str().unwrap_or("no answer that can be read"))),
        }
    }

    /// Checks the health of every target and every rule.
    pub async fn health(&self) -> Result<PrometheusHealth, String> {
        let mut health = PrometheusHealth::default();
        for target in list(&self.api("targets", &[("state", "active")]).await?["activeTargets"]) {
            if target["health"] == "up" {
                health.targets_up += 1;
            } else {
                health.faults.push(format!(
                    "target {} is {}: {}",
                    text(&target["scrapeUrl"]),
                    text(&target["health"]),
                    text(&target["lastError"])
                ));
            }
        }

        for group in list(&self.api("rules", &[]).await?["groups"]) {
            let is_infrequent =
                group["interval"].as_f64().is_some_and(|seconds| seconds > AWAITED_INTERVAL_SECONDS);
            for rule in list(&group["rules"]) {
                // The health is `unknown` until the first evaluation, which in an infrequent group may be far off.
                let is_not_due_yet = is_infrequent && rule["health"] == "unknown";
                if rule["health"] == "ok" {
                    health.rules_ok += 1;
                } else if !is_not_due_yet {
                    let name = text(&rule["name"]);
                    let state = text(&rule["health"]);
                    health.faults.push(format!("rule {name} is {state}: {}", text(&rule["lastError"])));
                }
            }
        }
        Ok(health)
    }

    /// Alerts that are pending or firing now.
    pub async fn alerts(&self) -> Result<Vec<Alert>, String> {
        let data = self.api("alerts", &[]).await?;
        let alerts = list(&data["alerts"]).map(|alert| {
            let mut labels = string_map(&alert["labels"]);
            Alert {
                name: labels.remove("alertname").unwrap_or_default(),
                labels,
                firing: alert["state"] == "firing",
                kept: alert["keepFiringSince"].is_string(),
            }
        });
        Ok(alerts.collect())
    }

    /// Evaluates a query at the current time.
    pub async fn query(&self, expression: &str) -> Result<Vec<Series>, String> {
        let data = self.api("query", &[("query", expression)]).await?;
        if data["resultType"] == "scalar" {
            let value = text(&data["result"][1]).parse().unwrap_or(f64::NAN);
            return Ok(vec![Series { labels: BTreeMap::new(), value }]);
        }
        let series = list(&data["result"]).map(|series| Series {
            labels: string_map(&series["metric"]),
            value: text(&series["value"][1]).parse().unwrap_or(f64::NAN),
        });
        Ok(series.collect())
    }
}

/// Returns the elements of a JSON array. Any other value has none.
fn list(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

/// Returns a JSON string. Any other value counts as empty.
fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

fn string_map(value: &Value) -> BTreeMap<String, String> {
    let entries = value.as_object().into_iter().flatten();
    entries.map(|(name, value)| (name.clone(), text(value).to_owned())).collect()
}
