//! Takes each message from the OpenTelemetry SDK, amends it, and delivers it to the collector.
//!
//! The SDK takes this module for its HTTP client, so an answer that came by gRPC is given to it as an HTTP response. Only the
//! SDK's own threads wait for the answers. The requests run on the program's Tokio runtime.

use crate::bounded::{Counts, SIGNALS, Signal};
use crate::ended_series::EndedSeries;
use crate::exemplars::Exemplars;
use crate::message::{Message, add_node_label};
use crate::transport::Transport;
use async_trait::async_trait;
use bytes::Bytes;
use http::header::RETRY_AFTER;
use opentelemetry_http::{HttpClient, HttpError, Request, Response};
use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceResponse;
use parking_lot::Mutex;
use program::secrets::Secrets;
use prost::Message as _;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};
use tokio::runtime::Handle;

/// The longest pause that a collector can ask for.
const MAX_PAUSE: Duration = Duration::from_secs(3_600);
/// The most characters of a refusal that are quoted.
const MAX_QUOTED_CHARS: usize = 200;

/// The cluster's id. A node starts to export before it knows this id, and the SDK's resource is created only once.
/// So the id is added to each message as it is sent.
pub(crate) type Cluster = Arc<OnceLock<String>>;

/// Sends the encoded messages of one signal to the collector.
#[derive(Debug)]
pub(crate) struct Collector {
    pub(crate) transport: Transport,
    pub(crate) runtime: Handle,
    pub(crate) cluster: Cluster,
    /// Receives the reason when a message can't be delivered.
    pub(crate) counts: Counts,
    pub(crate) signal: Signal,
    /// The end of the pause that the collector has asked for with `Retry-After`. Until then, messages get status 429
    /// without being sent. The SDK obeys that header for one message only, and would send the next message at once.
    pub(crate) paused_until: Mutex<Option<Instant>>,
    pub(crate) ended_series: Mutex<EndedSeries>,
    pub(crate) exemplars: Arc<Exemplars>,
}

#[async_trait]
impl HttpClient for Collector {
    async fn send_bytes(&self, request: Request<Bytes>) -> Result<Response<Bytes>, HttpError> {
        let pause = self.paused_until.lock().and_then(|end| end.checked_duration_since(Instant::now()));
        if let Some(pause) = pause {
            // Answer in the collector's place, with the rest of the pause in whole seconds, rounded up.
            return Ok(Response::builder()
                .status(429)
                .header(RETRY_AFTER, pause.as_secs() + 1)
                .body(Bytes::new())?);
        }

        let url = request.uri().to_string();
        let secrets = secrets_of(&request);
        let answer = self.send(request).await;
        match &answer {
            Ok(success) if success.status().is_success() => {
                self.ended_series.lock().delivered();
                self.count_rejected(success.body(), &secrets);
            }
            Ok(refusal) => {
                self.set_pause(retry_after(refusal));
                self.record_failure(&url, &describe_refusal(refusal, &secrets));
            }
            Err(error) => {
                // An error of HTTP/2 may quote the collector.
                let why = api::name::one_line(&secrets.hide(&error.to_string()), 2 * MAX_QUOTED_CHARS);
                self.record_failure(&url, &format!("failed: {why}"));
            }
        }
        answer
    }
}

impl Collector {
    /// Starts the pause that the collector has asked for, or ends any pause if it has asked for none.
    fn set_pause(&self, pause: Option<Duration>) {
        *self.paused_until.lock() = pause.map(|pause| Instant::now() + pause.min(MAX_PAUSE));
    }

    /// Records why a message to `url` was not delivered, for the log line about the failing export.
    fn record_failure(&self, url: &str, why: &str) {
        let shown = program::input::without_credentials(url);
        let proxy = self.transport.proxy_note(url);
        self.counts.record_failure_reason(self.signal, format!("{shown} {why}{proxy}"));
    }

    /// Counts the items that a successful response lists as rejected. The response is always decoded as one for traces,
    /// because `partial_success` has the same encoding for all three signals.
    fn count_rejected(&self, body: &[u8], secrets: &Secrets) {
        let partial = ExportTraceServiceResponse::decode(body).ok().and_then(|answer| answer.partial_success);
        if let Some(partial) =
            partial.filter(|partial| partial.rejected_spans > 0 || !partial.error_message.is_empty())
        {
            let explanation = api::name::one_line(&secrets.hide(&partial.error_message), MAX_QUOTED_CHARS);
            self.counts.record_rejection(
                self.signal,
                partial.rejected_spans.try_into().unwrap_or(0),
                &explanation,
            );
        }
    }

    /// Adds what the SDK does not know to a message, and sends it.
    async fn send(&self, request: Request<Bytes>) -> Result<Response<Bytes>, HttpError> {
        let (parts, body) = request.into_parts();
        let mut message = Message::decode(self.signal, body)?;
        if let Some(cluster) = self.cluster.get() {
            message.add_cluster(cluster);
        }
        if let Message::Metrics(metrics) = &mut message {
            self.exemplars.attach(metrics);
            add_node_label(metrics);
            self.ended_series.lock().mark(metrics);
        }

        let delivery = self.transport.prepare(message, parts.headers)?;
        Ok(self.runtime.spawn(delivery).await??)
    }
}

/// Describes an error response by its status and the start of its body, with the `secrets` hidden.
fn describe_refusal(refusal: &Response<Bytes>, secrets: &Secrets) -> String {
    let body = secrets.hide(&String::from_utf8_lossy(refusal.body()));
    let explanation: String = body.chars().take(MAX_QUOTED_CHARS).collect();
    match refusal.extensions().get::<tonic::Code>() {
        Some(code) => format!("answered {code:?} by gRPC: {explanation:?}"),
        None => format!("answered {}: {explanation:?}", refusal.status()),
    }
}

/// The parts of the URL and the headers that come from the config. They may be secret, and a collector's error may
/// repeat them.
fn secrets_of(request: &Request<Bytes>) -> Secrets {
    // The signal's path, such as `/v1/traces`, was appended to the configured endpoint, and is no secret.
    let url = request.uri().to_string();
    let endpoint =
        SIGNALS.iter().find_map(|signal| url.strip_suffix(&format!("/v1/{signal}"))).unwrap_or(&url);

    let mut secrets = Secrets::of_url(endpoint);
    for (name, value) in request.headers() {
        let is_set_by_sdk = matches!(name.as_str(), "content-type" | "user-agent");
        if !is_set_by_sdk {
            secrets = secrets.with(&String::from_utf8_lossy(value.as_bytes()));
        }
    }
    secrets
}

/// Reads the header `Retry-After`, which holds either seconds or a date.
fn retry_after(answer: &Response<Bytes>) -> Option<Duration> {
    let text = answer.headers().get(RETRY_AFTER)?.to_str().ok()?;
    program::retry_after::parse(text, jiff::Timestamp::now())
}
