//! The arguments that most commands share.

use crate::{CliError, connection, no_cluster, outage, print};
use client::{Client, ClientError, http::Access};
use std::path::PathBuf;

/// Where the cluster is, and for whom the answer is.
#[derive(Debug, Clone, clap::Args)]
pub struct ClusterArgs {
    /// Addresses of the nodes. One is enough, but list them all so that the command works while one is down.
    #[arg(
        long,
        env = "HOLDFAST_COORDINATORS",
        default_value = no_cluster::DEFAULT_NODE,
        value_delimiter = ',',
        value_parser = connection::address(),
        value_name = "HOST:PORT,…"
    )]
    pub coordinators: Vec<String>,
    /// File with the access token; without it, HOLDFAST_TOKEN or that of `holdfast login` is used.
    #[arg(long, env = "HOLDFAST_TOKEN_FILE", value_name = "FILE")]
    pub token_file: Option<PathBuf>,
    /// Certificates (PEM) of the authorities to trust for https, instead of the system's.
    #[arg(long, env = "HOLDFAST_CA", value_name = "FILE")]
    pub ca: Option<PathBuf>,
    /// Print one JSON document instead of tables. An error is also printed as JSON, as the last line of standard error.
    #[arg(long)]
    pub json: bool,
}

impl ClusterArgs {
    /// Fails unless every address in `--coordinators` is valid and ends with a port.
    pub fn check_addresses(&self) -> Result<(), CliError> {
        let usage = |why: String| CliError::Usage(format!("--coordinators: {why}"));
        let (addresses, _) = client::http::addresses(self.coordinators.clone()).map_err(ClientError::from)?;
        for address in addresses {
            client::http::base_url(&address).map_err(usage)?;
            let has_port = address.rsplit_once(':').is_some_and(|(_, port)| port.parse::<u16>().is_ok());
            if !has_port {
                return Err(usage(format!(
                    "{:?} is not host:port or https://host:port: it must end with the port",
                    program::input::without_credentials(&address)
                )));
            }
        }
        Ok(())
    }

    /// The token and the certificate authorities for this cluster.
    pub fn access(&self) -> Result<Access, CliError> {
        connection::to_nodes(&self.coordinators, self.token_file.as_deref(), self.ca.as_deref())
    }

    /// A client of one node. An address without a scheme gets the scheme of the cluster that the user has named.
    pub fn node(&self, address: &str) -> Result<Client, CliError> {
        // If the profile names the cluster, `with_scheme` looks the address up in the profile instead.
        let is_secure =
            !connection::uses_profile() && self.coordinators.iter().any(|given| given.contains("https://"));
        let address = if is_secure && !address.contains("://") {
            format!("https://{}", address.trim())
        } else {
            connection::with_scheme(address)
        };
        ClusterArgs { coordinators: vec![address], ..self.clone() }.client_even_if_absent()
    }

    /// A client of this cluster. Fails if no cluster is set up.
    pub fn client(&self) -> Result<Client, CliError> {
        let client = self.client_even_if_absent()?;
        if self.coordinators == [no_cluster::DEFAULT_NODE] {
            no_cluster::require_cluster()?;
        }
        Ok(client)
    }

    /// A client of these addresses, for a command that waits for a cluster to appear, or reports its absence itself.
    pub fn client_even_if_absent(&self) -> Result<Client, CliError> {
        self.check_addresses()?;
        let access = self.access()?;

        // Loading the token has already logged this warning. So it is printed only if the process has no log.
        if !tracing::dispatcher::has_been_set()
            && let Some(why) = self.token_file.as_deref().and_then(program::private::exposed)
        {
            print::say(&format!("warning: `--token-file` {why}"));
        }

        let client = Client::with_access(self.coordinators.iter().cloned(), access)?;
        outage::note_cluster(&client);
        Ok(client)
    }
}

/// Parses `key=value`, for clap.
pub fn pair(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((key, value)) if !key.is_empty() => Ok((key.to_owned(), value.to_owned())),
        _ => Err(format!("{text:?} is not key=value")),
    }
}

/// Parses `key=number`, for clap.
pub fn amount(text: &str) -> Result<(String, u64), String> {
    let (key, value) = pair(text)?;
    let number = value.parse().map_err(|_| format!("{text:?}: {value:?} is not a whole number"))?;
    Ok((key, number))
}
