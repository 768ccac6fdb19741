//! Reads documents from the monitor, and explains why that fails.

use crate::{CliError, connection, no_cluster, verdict};
use api::Problem;
use reqwest::{StatusCode, Url};
use serde_json::Value;
use std::path::PathBuf;
use std::time::Duration;

/// How long the monitor may take to answer.
const ANSWER_LIMIT: Duration = Duration::from_secs(30);

/// Which monitor to ask.
#[derive(Debug, clap::Args)]
pub struct MonitorArgs {
    /// Address of the monitor.
    #[arg(long, env = "HOLDFAST_MONITOR", default_value = verdict::DEFAULT_MONITOR, value_name = "URL", value_parser = connection::address())]
    pub monitor: String,
    /// File with the token of the monitor's `access_token_file`.
    #[arg(long, visible_alias = "monitor-token-file", env = verdict::TOKEN_FILE_VARIABLE, value_name = "FILE")]
    pub token_file: Option<PathBuf>,
    /// Certificates (PEM) of the authorities to trust for the monitor; by default those of HOLDFAST_CA and the system.
    #[arg(long, visible_alias = "monitor-ca", env = verdict::CA_VARIABLE, value_name = "FILE")]
    pub ca: Option<PathBuf>,
    /// The `--ca` of a command that also talks to the nodes.
    #[arg(skip)]
    pub cluster_ca: Option<PathBuf>,
    /// Print JSON.
    #[arg(long)]
    pub json: bool,
}

impl MonitorArgs {
    /// The error for a request that brought no usable answer.
    pub fn read_error(&self, why: impl std::fmt::Display) -> CliError {
        let shown = program::input::without_credentials(&self.monitor);
        let proxy = client::http::proxy_note(&client::http::base_url(&self.monitor).unwrap_or_default());
        CliError::CouldNotTell(format!(
            "can't read from the monitor at {shown}: {why}{proxy}; check --monitor"
        ))
    }

    /// Fetches the JSON document at this path.
    pub async fn get_json(&self, path: &[&str], query: &[(&str, String)]) -> Result<Value, CliError> {
        serde_json::from_str(&self.get(path, query).await?).map_err(|error| self.read_error(error))
    }

    /// Fetches the text of the page at this path.
    pub async fn get(&self, path: &[&str], query: &[(&str, String)]) -> Result<String, CliError> {
        let address = client::http::base_url(&self.monitor)
            .map_err(|why| CliError::Usage(format!("--monitor: {why}")))?;
        let url = page_url(&address, path, query)?;
        let answer = self.send(&address, url).await?;

        let status = answer.status();
        let missing_credentials = describe_missing_credentials(&answer, "--token-file");
        let text =
            client::body::text(answer, client::body::MAX_PAGE_BYTES).await.map_err(|e| self.read_error(e))?;

        if status.is_success() {
            if is_expected_document(path, &text) {
                return Ok(text);
            }
            return Err(self.read_error(format!(
                "its answer to /{} is cut short or is another page, such as a proxy's sign-in page",
                path.join("/")
            )));
        }
        if let Some(why) = missing_credentials {
            return Err(CliError::Usage(format!("{} {why}", program::input::without_credentials(&address))));
        }
        Err(self.error_of_answer(status, &text))
    }

    /// Sends a GET request for `url`, with the token and the authorities for the monitor at `address`.
    async fn send(&self, address: &str, url: Url) -> Result<reqwest::Response, CliError> {
        let access = connection::to_monitor(
            address,
            self.token_file.as_deref(),
            self.ca.as_deref(),
            self.cluster_ca.as_deref(),
        )?;

        let usage = |error: client::http::AccessError| CliError::Usage(error.to_string());
        let failed = |error: reqwest::Error| self.read_error(program::error_chain(&error.without_url()));
        let http = access
            .builder(url.scheme() == "https")
            .map_err(usage)?
            .timeout(ANSWER_LIMIT)
            .build()
            .map_err(failed)?;
        let answer = access.authorize(http.get(url)).send().await.map_err(failed);
        if self.monitor == verdict::DEFAULT_MONITOR { answer.map_err(no_cluster::explain) } else { answer }
    }

    /// The error for an answer with an error status.
    fn error_of_answer(&self, status: StatusCode, body: &str) -> CliError {
        let Ok(problem) = serde_json::from_str::<Problem>(body) else { return self.read_error(status) };
        match problem.code {
            api::ErrorCode::UnknownFault => CliError::NotSo(problem.detail),
            // The monitor names its query parameters, but the user has typed flags.
            api::ErrorCode::Validation => {
                CliError::Usage(problem.detail.replace("`from`", "--since").replace("`to`", "--until"))
            }
            _ => self.read_error(problem),
        }
    }
}

/// If the answer is a 401, says which credentials the monitor, or a proxy in front of it, asks for.
///
/// The text continues a sentence whose subject is the monitor.
pub fn describe_missing_credentials(answer: &reqwest::Response, token_flag: &str) -> Option<String> {
    if answer.status() != StatusCode::UNAUTHORIZED {
        return None;
    }

    let challenge =
        answer.headers().get(reqwest::header::WWW_AUTHENTICATE).and_then(|value| value.to_str().ok());
    let is_basic = challenge.is_some_and(|challenge| challenge.to_lowercase().starts_with("basic"));
    if is_basic {
        Some("is behind a proxy that requires a valid user and password: give --monitor http://USER:PASSWORD@HOST:PORT".into())
    } else {
        Some(format!(
            "requires a token: log in with `holdfast login --user NAME --monitor URL`, or pass its `access_token_file` as {token_flag}"
        ))
    }
}

/// What is wrong with the monitor's certificate or with the scheme of its address, if that made a request fail.
pub fn tls_fault(error: &reqwest::Error) -> Option<String> {
    let chain = program::error_chain(error);
    if program::is_other_protocol(&chain) {
        return Some("speaks another protocol (check http:// or https://, and the port)".into());
    }

    let fault = program::certificate_fault(&chain)?;
    // The text may end with a hint in brackets. That hint is about the nodes' authority, so it is replaced.
    let fault = fault.split(" (").next()?;
    Some(format!("has a certificate that {fault} (--monitor-ca FILE names its authority)"))
}

/// Whether `text` looks like the document that the monitor serves at this path.
///
/// Status 200 does not prove that, because a proxy may send it with a page of its own, or with a document that is cut
/// short.
fn is_expected_document(path: &[&str], text: &str) -> bool {
    match path.last().copied() {
        Some("report.html") => text.contains("<h1>Report: ") && text.contains("</html>"),
        Some("logs.txt") => !text.trim_start().starts_with('<'),
        Some("postmortem.md") => text.starts_with("# "),
        _ => serde_json::from_str::<serde::de::IgnoredAny>(text).is_ok(),
    }
}

/// The URL of a page of the monitor at `address`.
fn page_url(address: &str, path: &[&str], query: &[(&str, String)]) -> Result<Url, CliError> {
    let invalid = || CliError::Usage("--monitor: expected http://HOST:PORT or https://HOST:PORT".into());
    let mut url = Url::parse(address).map_err(|_| invalid())?;
    url.path_segments_mut().map_err(|()| invalid())?.pop_if_empty().extend(path);
    url.query_pairs_mut().extend_pairs(query);
    Ok(url)
}
