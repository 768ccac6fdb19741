//! IO. Hears a node's *goodbye*, the announcement of an orderly stop, from the node itself.
//!
//! Usually the peers pass a goodbye on in their reports. But the last node to stop has no peer left, and in a rollout a
//! node may have no connection to its new peers yet. Such a stop would look like a crash, and it is over too quickly for
//! a round to catch it. So the observer keeps each node's stream of events open, whose last event is the goodbye.
//!
//! Nodes up to release 0.4.0 don't send that event.

use super::{ScraperError, direct_client_builder};
use crate::evidence::report::NodeReport;
use api::cluster::Goodbye;
use client::http::Access;
use client::names;
use std::collections::HashMap;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};
use tokio::task::JoinHandle;

/// The line of the stream that names the event's kind.
const GOODBYE_LINE: &[u8] = b"event: node_stopping\n";
/// A node sends a keep-alive message every 15 s, so a stream that is silent for this long is broken.
const SILENCE_LIMIT: Duration = Duration::from_secs(45);
/// Only this many nodes are listened to, which is more than a cluster has voters.
const MAX_LISTENERS: usize = 16;

/// Listens to the process that last reported at each address.
#[derive(Debug)]
pub(super) struct Goodbyes {
    /// The streams have their own client, so that they don't take the connections for the reports.
    http: reqwest::Client,
    access: Access,
    secure: bool,
    /// By address.
    listeners: HashMap<String, Listener>,
}

/// Listens to one process, until it is dropped.
#[derive(Debug)]
struct Listener {
    boot_nonce: String,
    heard_at: Arc<OnceLock<Instant>>,
    task: JoinHandle<()>,
}

impl Goodbyes {
    pub(super) fn new(access: Access, secure: bool) -> Result<Goodbyes, ScraperError> {
        let http = direct_client_builder(&access, secure)?
            .dns_resolver(names::resolver(SILENCE_LIMIT))
            .read_timeout(SILENCE_LIMIT)
            .build()?;
        Ok(Goodbyes { http, access, secure, listeners: HashMap::new() })
    }

    /// Listens to each node that has reported in this round, and adds the goodbye to the answer of each that has not.
    pub(super) fn add_to(&mut self, answers: &mut [NodeReport]) {
        self.listeners.retain(|address, _| answers.iter().any(|answer| answer.address == *address));

        for answer in answers.iter_mut().take(MAX_LISTENERS) {
            let listener = self.listeners.get(&answer.address);
            let Ok(report) = &answer.outcome else {
                answer.goodbye = listener.and_then(Listener::goodbye);
                continue;
            };

            // The report has just shown that a node of the cluster has this address, so the token may go there.
            let boot_nonce = &report.status.boot_nonce;
            if !listener.is_some_and(|listener| listener.covers(boot_nonce)) {
                let listener = self.listen(&answer.address, boot_nonce);
                self.listeners.insert(answer.address.clone(), listener);
            }
        }
    }

    fn listen(&self, address: &str, boot_nonce: &str) -> Listener {
        let url = format!("{}://{address}/api/events?since=now", client::http::scheme(self.secure));
        let request = self.access.authorize(self.http.get(url));

        let heard_at = Arc::new(OnceLock::new());
        let result = Arc::clone(&heard_at);
        let task = tokio::spawn(async move {
            if wait_for_goodbye(request).await.is_some() {
                result.get_or_init(Instant::now);
            }
        });
        Listener { boot_nonce: boot_nonce.to_owned(), heard_at, task }
    }
}

impl Listener {
    /// Whether it still listens to this process, or has heard its goodbye.
    fn covers(&self, boot_nonce: &str) -> bool {
        self.boot_nonce == boot_nonce && (!self.task.is_finished() || self.heard_at.get().is_some())
    }

    fn goodbye(&self) -> Option<Goodbye> {
        let ago_ms = self.heard_at.get()?.elapsed().as_millis() as u64;
        Some(Goodbye { boot_nonce: self.boot_nonce.clone(), ago_ms })
    }
}

impl Drop for Listener {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// Reads a stream of events up to the goodbye. Returns `None` if the stream is refused, or ends without one.
async fn wait_for_goodbye(request: reqwest::RequestBuilder) -> Option<()> {
    let mut stream = request.send().await.ok()?.error_for_status().ok()?;

    // A line may come in several chunks. Only its beginning is kept, since a longer line is another one anyway.
    let mut line = Vec::new();
    loop {
        for byte in stream.chunk().await.ok()?? {
            if line.len() < GOODBYE_LINE.len() {
                line.push(byte);
            }
            if line == GOODBYE_LINE {
                return Some(());
            }
            if byte == b'\n' {
                line.clear();
            }
        }
    }
}
