//! `holdfast health`: asks one program whether it is healthy. Containers use it as their health check.

use cli_base::roll_call::{ANSWER_LIMIT, RollCall};
use cli_base::{CliError, connection, no_cluster, node_name, print};
use client::http::{Access, scheme};
use std::path::PathBuf;
use std::time::Duration;

const DEFAULT_TARGET: &str = "127.0.0.1:8080/api/health/ready";
/// How long the program may take to answer.
const LIMIT: Duration = Duration::from_secs(3);

/// Ask a coordinator, the monitor or the recovery daemon whether it is healthy.
///
/// Exit code 0: it is. 1: it is not, and why. 2: no response.
#[derive(Debug, clap::Args)]
pub struct HealthCommand {
    /// Address of the program, with the path to ask: of a coordinator `/api/health/ready` (does it take
    /// requests?) or `/api/health/live` (would a restart help?), otherwise `/api/health`. A node's name asks
    /// whether that node takes requests.
    #[arg(default_value = DEFAULT_TARGET, value_name = "HOST:PORT/PATH")]
    pub target: String,
    /// Certificates (PEM) of the authorities to trust for https, instead of the system's.
    #[arg(long, env = "HOLDFAST_CA", value_name = "FILE")]
    pub ca: Option<PathBuf>,
}

impl HealthCommand {
    /// If the target is a node's name, returns the URL of that node's readiness check. `None` means that the target is
    /// to be used as an address.
    async fn url_of_node(&self) -> Result<Option<String>, CliError> {
        if node_name::is_address(&self.target) {
            return Ok(None);
        }

        // Only the nodes know their names, so a name can't be looked up without a cluster to ask.
        let Some(cluster) = connection::usual_cluster(self.ca.as_deref()) else { return Ok(None) };
        let Ok(client) = cluster.client() else { return Ok(None) };
        let roll_call = RollCall::take(&client, ANSWER_LIMIT).await;

        // A word that is not the name of a node is taken for a host without a port.
        if !roll_call.names().contains(self.target.as_str()) {
            if !roll_call.answers.is_empty() {
                let target = print::name(&program::secrets::without_login(&self.target));
                print::say(&format!(
                    "note: {target} is taken for a host; the nodes are {}",
                    roll_call.listed_names()
                ));
            }
            return Ok(None);
        }

        let node_client = node_name::find_in(&roll_call, &client, &self.target).await?;
        // A node's client has exactly one address.
        let address = node_client.addresses().concat();
        Ok(Some(format!("{}://{address}/api/health/ready", scheme(node_client.is_secure()))))
    }

    pub async fn run(mut self) -> Result<u8, CliError> {
        if let Some(url) = self.url_of_node().await? {
            self.target = url;
        }

        // This call only checks that the target is a valid address.
        client::http::base_url(&self.target).map_err(CliError::CouldNotTell)?;
        let Endpoint { is_secure, address, path } = Endpoint::parse(&self.target);
        let base = format!("{}://{address}", scheme(is_secure));
        let url = format!("{base}/{path}");

        let access = connection::to_health_endpoint(&base, self.ca.as_deref())?;
        let http = access.builder(is_secure).map_err(client::ClientError::from)?.timeout(LIMIT).build();
        let proxy = client::http::proxy_note(&url);
        let no_answer = |error: reqwest::Error| CliError::CouldNotTell(program::error_chain(&error) + &proxy);
        let response = match http.map_err(no_answer)?.get(&url).send().await.map_err(no_answer) {
            Err(error) if self.target == DEFAULT_TARGET => return Err(no_cluster::explain(error)),
            answer => answer?,
        };

        let is_healthy = response.status().is_success();
        let body = client::body::text(response, client::body::MAX_BYTES)
            .await
            .map_err(|error| CliError::CouldNotTell(error.to_string()))?;
        if is_healthy {
            print::out(body.trim());
            return Ok(0);
        }

        Err(CliError::NotSo(format!(
            "{}: {}{proxy}",
            program::secrets::without_login(&url),
            hide_login(address, body.trim())
        )))
    }
}

/// Hides the login of `address` (`user:password@`) wherever the error page `page` repeats it.
fn hide_login(address: &str, page: &str) -> String {
    // The scheme is added only so that the address parses as a URL. The `Access` is empty because no token was sent.
    let url = format!("http://{address}").parse();
    let secrets = url.map(|parsed| Access::default().secrets_sent_to(&parsed)).unwrap_or_default();
    secrets.hide(page)
}

/// The parts of the URL to ask.
struct Endpoint<'a> {
    is_secure: bool,
    address: &'a str,
    /// The path, without its leading slash.
    path: &'a str,
}

impl<'a> Endpoint<'a> {
    /// Splits a target of the form `[SCHEME://]ADDRESS[/PATH]`, and fills in the missing parts.
    fn parse(target: &'a str) -> Self {
        let without_scheme = target.strip_prefix("https://").or_else(|| target.strip_prefix("http://"));
        let rest = without_scheme.unwrap_or(target);
        let (address, path) = rest.split_once('/').unwrap_or((rest, "api/health"));

        let is_secure = if without_scheme.is_some() {
            target.starts_with("https://")
        } else {
            // `with_scheme` changes an address only if it is known to use TLS.
            connection::with_scheme(address) != address
        };
        Endpoint { is_secure, address, path }
    }
}
