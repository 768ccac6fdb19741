//! IO. Probes the address that clients use, such as that of a load balancer or a Kubernetes Service.
//!
//! The nodes may all work while that address leads nowhere. `cluster_view::client_address` judges the results.

use crate::evidence::probe::Prober;
use crate::evidence::report::Probe;
use crate::evidence::roster::Target;
use crate::evidence::scrape::ScraperError;
use client::http::Access;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// What a new client would have experienced at the address that clients use.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClientProbe {
    /// `host:port`.
    pub address: String,
    pub probe: Probe,
}

/// Sends the nodes' probe to the address that clients use.
#[derive(Debug)]
pub struct ClientProber {
    prober: Prober,
    target: Target,
}

impl ClientProber {
    /// A prober of `url`, which is `http://host:port` or `https://host:port`.
    pub fn new(url: &str, access: Access, timeout: Duration) -> Result<ClientProber, ScraperError> {
        let (addresses, secure) = client::http::addresses([url.to_owned()])?;
        let target = Target::seed(addresses.concat());
        Ok(ClientProber { prober: Prober::new(access, secure, timeout)?, target })
    }

    /// Starts a probe unless one is running, and returns the latest result.
    pub async fn round(&mut self) -> Option<ClientProbe> {
        self.prober.begin(std::slice::from_ref(&self.target)).await;
        let probe = self.prober.result(&self.target.address).await?;
        Some(ClientProbe { address: self.target.address.clone(), probe })
    }
}
