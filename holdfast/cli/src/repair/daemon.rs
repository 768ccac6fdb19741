//! Chooses a recovery daemon, and sends it requests.

use api::Problem;
use cli_base::{CliError, connection, print};
use reqwest::{Method, StatusCode};
use serde::Deserialize;
use serde_json::Value;
use std::path::PathBuf;
use std::time::Duration;
use triage::evidence::daemon_api::{DaemonHealth, OPERATOR_HEADER, Plan, Plans};
use triage::evidence::released;

/// How long the daemon may take to answer.
const ANSWER_LIMIT: Duration = Duration::from_secs(10);
/// How long a daemon may take to answer before the next one in the profile is tried.
const CHOICE_LIMIT: Duration = Duration::from_secs(2);

/// Where the recovery daemon is.
#[derive(Debug, Clone, clap::Args)]
pub struct DaemonArgs {
    /// Address of the recovery daemon, with `https://` if it serves TLS.
    #[arg(long, env = "HOLDFAST_RECOVERY", default_value = "127.0.0.1:8070", value_name = "HOST:PORT")]
    pub recovery: String,
    /// File with the token that the daemon's `webhook_token_file`, or else its `token_file`, holds; without it,
    /// your token for the cluster is used.
    #[arg(long, env = "HOLDFAST_RECOVERY_TOKEN_FILE", value_name = "FILE")]
    pub token_file: Option<PathBuf>,
    /// Certificates (PEM) of the authorities to trust for https, instead of the system's.
    #[arg(long, env = "HOLDFAST_CA", value_name = "FILE")]
    pub ca: Option<PathBuf>,
    /// Print one JSON document instead of text.
    #[arg(long)]
    pub json: bool,
}

impl DaemonArgs {
    /// Creates the arguments for a command that has its own `--recovery` option.
    pub fn at(address: &str, ca: Option<PathBuf>) -> Self {
        DaemonArgs { recovery: address.to_owned(), token_file: None, ca, json: false }
    }

    /// Sets `recovery` to the first of the profile's daemons that answers a health request. An order is then sent only
    /// once, to that daemon.
    ///
    /// Returns whether a daemon was skipped because it did not answer.
    pub(super) async fn choose_daemon(&mut self) -> bool {
        let daemons = connection::daemons_to_choose_from(&self.recovery);
        // The token in `--token-file` may be meant for one daemon only, so it is not sent to the others.
        if daemons.len() < 2 || self.token_file.is_some() {
            return false;
        }

        let mut has_skipped = false;
        for address in daemons {
            let candidate = DaemonArgs { recovery: address.clone(), ..self.clone() };
            let health = candidate.ask::<DaemonHealth>(Method::GET, "/api/health", None);
            let shown = print::visible(&program::secrets::without_login(address));
            if let Ok(Ok(_)) = tokio::time::timeout(CHOICE_LIMIT, health).await {
                print::say(&format!("asking the recovery daemon at {shown}"));
                self.recovery.clone_from(address);
                break;
            }

            print::say(&format!(
                "skipping a daemon that fails; see: holdfast repair status --recovery {}",
                program::shell_word(&shown)
            ));
            has_skipped = true;
        }
        has_skipped
    }

    /// Fetches the daemon's plans, and translates those of an earlier release into the current form.
    pub(super) async fn plans(&self) -> Result<Vec<Plan>, CliError> {
        let Plans { plans, .. } = self.ask(Method::GET, "/api/plans", None).await?;
        Ok(plans.into_iter().map(|plan| released::plan(plan, jiff::Timestamp::now())).collect())
    }

    /// Sends one request to the daemon, and decodes its JSON answer. A request with a body also names the operator.
    pub async fn ask<T: for<'a> Deserialize<'a>>(
        &self,
        method: Method,
        path: &str,
        body: Option<&Value>,
    ) -> Result<T, CliError> {
        let usage = |why: String| CliError::Usage(format!("--recovery: {why}"));
        let url = client::http::base_url(&connection::with_scheme(&self.recovery)).map_err(usage)?;
        let address = url.trim_start_matches("http://");
        let shown = program::input::without_credentials(address);
        let proxy = client::http::proxy_note(&url);
        let no_answer =
            |why: String| CliError::CouldNotTell(format!("the recovery daemon at {shown}: {why}{proxy}"));

        let is_order = method != Method::GET;
        let access = connection::to_daemon(&url, self.token_file.as_deref(), self.ca.as_deref(), is_order)?;
        let builder = access.builder(url.starts_with("https")).map_err(client::ClientError::from)?;
        let http = builder.build().map_err(|e| no_answer(program::error_chain(&e)))?;

        let mut request = access.authorize(http.request(method, format!("{url}{path}")));
        if let Some(body) = body {
            request = request.json(body).header(OPERATOR_HEADER, cli_base::authorship::author().as_bytes());
        }

        let response = client::order::send(request, ANSWER_LIMIT).await.map_err(|error| {
            let why = program::error_chain(&error.without_url());
            cli_base::no_cluster::explain(no_answer(why + &connection::other_daemons(&url)))
        })?;
        let status = response.status();
        let text = client::body::text(response, client::body::MAX_BYTES)
            .await
            .map_err(|e| no_answer(e.to_string()))?;

        match decode_answer(status, &text, address) {
            Some(outcome) => outcome,
            None => Err(no_answer(format!("it answered {status}, and is probably another program"))),
        }
    }
}

/// Decodes a response of the daemon at `address` as the expected answer, or else as a refusal. None if it is neither.
fn decode_answer<T: for<'a> Deserialize<'a>>(
    status: StatusCode,
    text: &str,
    address: &str,
) -> Option<Result<T, CliError>> {
    // A daemon that repairs nothing answers with 503, but still sends its whole status.
    if (status.is_success() || status == StatusCode::SERVICE_UNAVAILABLE)
        && let Ok(answer) = serde_json::from_str(text)
    {
        return Some(Ok(answer));
    }

    let problem: Problem = serde_json::from_str(text).ok()?;
    let why = if status == StatusCode::UNAUTHORIZED {
        format!(
            "{} (--token-file), or run `holdfast login --recovery {}`",
            problem.detail,
            program::shell_word(&program::secrets::without_login(address))
        )
    } else {
        problem.detail
    };
    Some(Err(CliError::NotSo(why)))
}
