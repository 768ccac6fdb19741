//! A receiver of what Alertmanager sends to people.

use crate::{Error, ports};
use axum::extract::Path;
use axum::routing::post;
use axum::{Json, Router};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Instant;
use tokio_util::task::AbortOnDropHandle;

/// One message to people.
#[derive(Debug, Clone)]
pub struct Message {
    pub at: Instant,
    /// The receiver in the shipped routes: `people` or `people-urgent`.
    pub to: String,
    pub notice: Notice,
}

/// What Alertmanager posts, as far as people read it.
#[derive(Debug, Clone, Deserialize)]
pub struct Notice {
    /// `firing` while one of its alerts fires, else `resolved`.
    pub status: String,
    /// The alerts of its group.
    pub alerts: Vec<PagedAlert>,
}

/// One alert of a message.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PagedAlert {
    /// `firing` or `resolved`.
    pub status: String,
    pub labels: BTreeMap<String, String>,
    /// Its texts and links.
    pub annotations: BTreeMap<String, String>,
}

impl PagedAlert {
    /// One of its labels.
    pub fn label(&self, name: &str) -> &str {
        self.labels.get(name).map_or("", String::as_str)
    }

    /// One of its texts.
    pub fn text(&self, name: &str) -> &str {
        self.annotations.get(name).map_or("", String::as_str)
    }
}

/// Listens until it is dropped.
pub struct Pager {
    /// Its port on this machine.
    pub port: u16,
    messages: Arc<Mutex<Vec<Message>>>,
    _serving: AbortOnDropHandle<()>,
}

impl Pager {
    /// Listens on a port that the system chooses.
    pub async fn start() -> Result<Pager, Error> {
        let messages = Arc::new(Mutex::new(Vec::new()));
        let heard = Arc::clone(&messages);
        let take = move |Path(to): Path<String>, Json(notice): Json<Notice>| {
            let message = Message { at: Instant::now(), to, notice };
            heard.lock().unwrap_or_else(PoisonError::into_inner).push(message);
            std::future::ready(())
        };
        let (port, _serving) = ports::serve(Router::new().route("/{to}", post(take))).await?;
        Ok(Pager { port, messages, _serving })
    }

    /// What came so far.
    pub fn messages(&self) -> Vec<Message> {
        self.messages.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
}

/// A message as the table has it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Page {
    /// Seconds after the incident began.
    pub at_s: u64,
    pub to: String,
    /// The worst severity of its alerts.
    pub severity: String,
    /// Whether it says that the alerts of its group are over.
    pub resolved: bool,
    /// The alert, and its summary.
    pub text: String,
}

impl Page {
    /// A message that came `at_s` seconds after the incident began.
    pub fn of(message: &Message, at_s: u64) -> Page {
        let resolved = message.notice.status == "resolved";
        let alerts = message.notice.alerts.iter().filter(|alert| resolved || alert.status == "firing");
        let mut texts: Vec<String> =
            alerts.clone().map(|a| format!("{}: {}", a.label("alertname"), a.text("summary"))).collect();
        texts.sort();
        texts.dedup();
        let rank =
            |severity: &&str| ["critical", "warning", "info"].iter().position(|known| known == severity);
        let worst = alerts.map(|alert| alert.label("severity")).min_by_key(rank).unwrap_or_default();
        Page { at_s, to: message.to.clone(), severity: worst.to_owned(), resolved, text: texts.join(" / ") }
    }

    /// The same without the time, which differs from one run to the next.
    pub fn said(&self) -> String {
        let what = if self.resolved { "over" } else { "page" };
        format!("{what} {} {} {}", self.to, self.severity, self.text)
    }
}

impl std::fmt::Display for Page {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}:{:02} {}", self.at_s / 60, self.at_s % 60, self.said())
    }
}
