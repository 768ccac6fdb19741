//! What is exported, and where to.

use crate::bounded::SIGNALS;
use crate::client_certificate::ClientCertificate;
use crate::sampler::Sampler;
use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

/// The standard variable that names the collector.
pub const ENDPOINT_VARIABLE: &str = "OTEL_EXPORTER_OTLP_ENDPOINT";
/// The standard variable that names the sampler.
pub const SAMPLER_VARIABLE: &str = "OTEL_TRACES_SAMPLER";
/// The standard variable with the share of requests that begin a trace.
pub const RATIO_VARIABLE: &str = "OTEL_TRACES_SAMPLER_ARG";
/// The standard variable with the milliseconds between two exports of metrics.
pub const INTERVAL_VARIABLE: &str = "OTEL_METRIC_EXPORT_INTERVAL";
/// Seconds between two exports of metrics.
pub const METRICS_INTERVAL_SECONDS: u64 = 15;

/// Which signals are exported.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Signals {
    pub traces: bool,
    pub metrics: bool,
    pub logs: bool,
}

impl Signals {
    pub const ALL: Signals = Signals { traces: true, metrics: true, logs: true };

    /// Reads `traces,metrics,logs`, or some of them.
    pub fn parse(text: &str) -> Result<Signals, SettingsError> {
        let mut signals = Signals { traces: false, metrics: false, logs: false };
        for name in text.split(',').map(str::trim).filter(|name| !name.is_empty()) {
            match name {
                "traces" => signals.traces = true,
                "metrics" => signals.metrics = true,
                "logs" => signals.logs = true,
                other => return Err(SettingsError::Signal(other.to_owned())),
            }
        }
        Ok(signals)
    }
}

/// What is exported where.
#[derive(Debug, Clone)]
pub struct Settings {
    /// The collector's base address, `http://host:4318`; none if each signal has its own address.
    pub endpoint: Option<String>,
    /// In the order of [`SIGNALS`]; none for a signal that is not exported.
    pub(crate) destinations: [Option<Destination>; 3],
    /// Headers for every request to the collector. The SDK adds the headers from the `OTEL_*` variables.
    pub headers: HashMap<String, String>,
    /// The PEM file of the certificate authority for all signals. It overrides a destination's own `ca`.
    pub ca: Option<PathBuf>,
    /// The time between two exports of metrics.
    pub metrics_interval: Duration,
    pub sampler: Sampler,
    /// The user's resource attributes; of two with the same key, the later one counts.
    pub(crate) attributes: Vec<(String, String)>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Protocol {
    Http,
    Grpc,
}

/// Where one signal is sent, and how.
#[derive(Debug, Clone)]
pub(crate) struct Destination {
    pub(crate) url: String,
    pub(crate) protocol: Protocol,
    /// The PEM file of the collector's certificate authority. Without it, the system's authorities are trusted.
    pub(crate) ca: Option<PathBuf>,
    pub(crate) client_certificate: Option<Arc<ClientCertificate>>,
    pub(crate) gzip: bool,
    /// How long the collector may take to answer.
    pub(crate) timeout: Duration,
    /// Unused for metrics, which have no queue.
    pub(crate) batching: Batching,
}

/// How spans or log records are gathered into messages.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Batching {
    /// Items that may wait to be sent; more are dropped.
    pub(crate) queue: u32,
    /// The maximum number of items in one message.
    pub(crate) message: u32,
    /// How long items gather for one message.
    pub(crate) delay: Duration,
}

impl Batching {
    pub(crate) const SPANS: Batching = Batching { queue: 8_192, message: 512, delay: Duration::from_secs(2) };
    pub(crate) const LOGS: Batching = Batching { queue: 4_096, ..Batching::SPANS };
}

/// Why something can't be exported as it was asked for.
#[derive(Debug, thiserror::Error)]
pub enum SettingsError {
    /// The endpoint is not a valid collector address.
    #[error(
        "{endpoint:?} is no address of a collector: must be http://host:port or https://host:port, without user, query or path of a signal"
    )]
    Endpoint { endpoint: String },
    /// The name is not one of the three signals.
    #[error("{0:?} is no signal: must be some of traces, metrics, logs")]
    Signal(String),
    /// The file with headers can't be read.
    #[error("headers {path}: {source}; check that it exists and that this user may read it")]
    HeadersFile {
        path: PathBuf,
        /// What the system said.
        source: std::io::Error,
    },
    /// A line in the file with headers is not a valid header.
    #[error("headers {path}, line {line}: must be `name: value`, in ASCII")]
    Headers { path: PathBuf, line: usize },
}

impl Settings {
    /// The signals that are exported.
    pub fn signals(&self) -> Signals {
        let [traces, logs, metrics] = self.destinations.each_ref().map(Option::is_some);
        Signals { traces, metrics, logs }
    }

    /// Turns off the export of every signal that is false in `signals`.
    pub fn limit_to(&mut self, signals: Signals) {
        for (destination, kept) in
            self.destinations.iter_mut().zip([signals.traces, signals.logs, signals.metrics])
        {
            if !kept {
                *destination = None;
            }
        }
    }
}

/// Fails if this is not a valid collector address.
pub fn check_endpoint(endpoint: &str) -> Result<(), SettingsError> {
    let path = endpoint.trim().trim_end_matches('/');
    let is_of_a_signal = SIGNALS.iter().any(|signal| path.ends_with(&format!("/v1/{signal}")));
    if is_url(endpoint) && !endpoint.contains('?') && !is_of_a_signal {
        Ok(())
    } else {
        Err(SettingsError::Endpoint { endpoint: program::input::without_credentials(endpoint) })
    }
}

/// Whether `text` is an HTTP or HTTPS URL that has a host and no login.
pub(crate) fn is_url(text: &str) -> bool {
    text.trim().parse::<http::Uri>().is_ok_and(|url| {
        let has_host = url
            .authority()
            .is_some_and(|authority| !authority.host().is_empty() && !authority.as_str().contains('@'));
        has_host && matches!(url.scheme_str(), Some("http" | "https"))
    })
}

pub(crate) fn is_header(name: &str, value: &str) -> bool {
    http::HeaderName::from_bytes(name.as_bytes()).is_ok() && http::HeaderValue::from_str(value).is_ok()
}

/// Reads a file with one `name: value` header on each line. Empty lines and lines that start with `#` are skipped.
pub fn read_headers(path: &Path) -> Result<HashMap<String, String>, SettingsError> {
    let failed = |source| SettingsError::HeadersFile { path: path.to_owned(), source };
    let text = program::input::read_text(path).map_err(failed)?;
    let mut headers = HashMap::new();
    for (index, line) in text.lines().enumerate() {
        let line = line.trim();
        if line.is_empty() || line.starts_with('#') {
            continue;
        }

        let wrong = || SettingsError::Headers { path: path.to_owned(), line: index + 1 };
        let (name, value) = line.split_once(':').ok_or_else(wrong)?;
        let name = name.trim();
        let value = value.trim();
        if !is_header(name, value) {
            return Err(wrong());
        }
        headers.insert(name.to_owned(), value.to_owned());
    }
    Ok(headers)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_endpoint_is_a_base_address() {
        for good in [
            "http://localhost:4318",
            "https://otel.example:4318/",
            "http://[::1]:4318",
            "http://p/api/v1/otlp",
        ] {
            assert!(check_endpoint(good).is_ok(), "{good}");
        }
        for bad in [
            "",
            "localhost:4318",
            "grpc://c:4317",
            "http://",
            "http://u:p@c:1",
            "http://c:1/v1/traces",
            "http://c?x=1",
        ] {
            assert!(check_endpoint(bad).is_err(), "{bad:?}");
        }
    }

    #[test]
    fn headers_are_lines() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), "# for the collector\nAuthorization: Bearer a:b\n\nx-tenant: t 1\n")
            .unwrap();
        let headers = read_headers(file.path()).unwrap();
        assert_eq!(headers["Authorization"], "Bearer a:b");
        assert_eq!((headers["x-tenant"].as_str(), headers.len()), ("t 1", 2));
        std::fs::write(file.path(), "a: b\nno header\n").unwrap();
        let error = read_headers(file.path()).unwrap_err().to_string();
        assert!(error.contains("line 2"), "{error}");
    }

    #[test]
    fn signals_are_named() {
        assert_eq!(Signals::parse("traces, metrics,logs").unwrap(), Signals::ALL);
        let logs = Signals { traces: false, metrics: false, logs: true };
        assert_eq!(Signals::parse("logs").unwrap(), logs);
        assert!(Signals::parse("trace").unwrap_err().to_string().contains("\"trace\""));
    }
}
