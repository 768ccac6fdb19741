//! IO: asks the recovery daemon what it did last, what it would do, and its status. It may be absent, which
//! is then reported.

pub use crate::pages::daemon::AuditFeed;
use crate::pages::daemon::Daemon;
use jiff::Timestamp;
use monitor_observe::daemon_api::AuditRecord;

use monitor_observe::daemon_api::Plan;
use serde::Deserialize;
use serde_json::Value;
use std::time::Duration;

/// How many records are asked for.
const ASKED_RECORDS: usize = 200;
/// How many plans are shown.
const MAX_PLANS: usize = 64;
/// How long it may take to answer.
const TIMEOUT: Duration = Duration::from_secs(2);

/// Asks the daemon at `url` (`http://host:port`).
pub async fn ask(http: &reqwest::Client, url: &str) -> AuditFeed {
    let outcome = tokio::time::timeout(TIMEOUT, fetch(http, url))
        .await
        .unwrap_or_else(|_| Err(format!("no answer within {} s", TIMEOUT.as_secs())));
    AuditFeed { url: url.to_owned(), outcome }
}

async fn fetch(http: &reqwest::Client, url: &str) -> Result<Daemon, String> {
    let audit = format!("{url}/api/audit?limit={ASKED_RECORDS}");
    let (plans, health) = (format!("{url}/api/plans"), format!("{url}/api/health"));
    let (audit, plans, health) =
        tokio::join!(answer(http, &audit, false), answer(http, &plans, false), answer(http, &health, true));
    let audit = audit.map_err(|why| format!("its audit: {why}"))?;
    Ok(Daemon {
        records: records(&audit),
        plans: plans.map(|value| {
            list(&value, "plans").take(MAX_PLANS).filter_map(|plan| Plan::deserialize(plan).ok()).collect()
        }),
        standing: health.and_then(|value| serde_json::from_value(value).map_err(|error| error.to_string())),
    })
}

/// One answer; a failing daemon says why in a 503, which is an answer, too.
async fn answer(http: &reqwest::Client, url: &str, may_fail: bool) -> Result<Value, String> {
    let response = http.get(url).send().await.map_err(|error| program::root_cause(&error))?;
    let status = response.status();
    let is_answer = status.is_success() || may_fail && status.as_u16() == 503;
    if !is_answer {
        return Err(format!("answered with status {}", status.as_u16()));
    }
    client::body::json(response).await.map_err(|error| error.to_string())
}

fn list<'a>(value: &'a Value, key: &str) -> impl Iterator<Item = &'a Value> {
    value.get(key).and_then(Value::as_array).into_iter().flatten()
}

fn records(answer: &Value) -> Vec<AuditRecord> {
    let mut records = AuditRecord::all(answer);
    // Oldest first, as written; those of one moment stay in the order in which they were written.
    records.reverse();
    records.sort_by_key(|record| std::cmp::Reverse(record.at.parse::<Timestamp>().ok()));
    records.truncate(ASKED_RECORDS);
    records
}
