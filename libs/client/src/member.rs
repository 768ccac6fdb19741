//! Checks that an address leads to a member of the cluster, before a token is sent there. This is for addresses that a
//! node has listed and no operator has configured.
//!
//! Through a tunnel, or after the member has gone, the address may lead to any program. So the check itself carries no
//! token. It guards against accidents. Only TLS protects against an impostor.

use crate::{Client, body, error_chain};
use api::{ErrorCode, Problem};

/// Why an address gets no token.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Unconfirmed {
    /// Nothing answered.
    #[error("{}", error_chain(.0))]
    Silent(reqwest::Error),
    /// A node or a proxy turned the question away, with this status and text.
    #[error("answered with status {0}: {1}")]
    Refused(u16, String),
    /// The text says what answered instead of a member.
    #[error("{0} answers there, and was sent no token")]
    Stranger(&'static str),
}

/// Succeeds if `base_url` leads to a node of this cluster, or to a node that is in no cluster. Any node of version
/// 0.1.1 or earlier passes too, because it does not say which cluster it is in.
pub async fn confirm(
    http: &reqwest::Client,
    base_url: &str,
    cluster_id: &str,
    limit: std::time::Duration,
) -> Result<(), Unconfirmed> {
    let question =
        http.get(format!("{base_url}/api/health/live")).header(api::CLUSTER, cluster_id.as_bytes());
    let answer = question.timeout(limit).send().await.map_err(Unconfirmed::Silent)?;

    // A node answers in the same header: `member` if it is in this cluster, or `none` if it is in no cluster.
    let confirms =
        answer.headers().get(api::CLUSTER).is_some_and(|value| value == "member" || value == "none");
    let has_cluster_header = answer.headers().contains_key(api::CLUSTER);
    let status = answer.status();
    let text = body::excerpt(answer).await;
    if confirms || serde_json::from_slice::<api::cluster::Health>(&text).is_ok() {
        return Ok(());
    }

    Err(match serde_json::from_slice::<Problem>(&text) {
        Ok(problem) if has_cluster_header && problem.code == ErrorCode::Unavailable => {
            Unconfirmed::Stranger("a node of another cluster")
        }
        Ok(problem) => Unconfirmed::Refused(status.as_u16(), api::name::one_line(&problem.to_string(), 200)),
        Err(_) if status.is_server_error() => {
            Unconfirmed::Refused(status.as_u16(), "not from a coordinator".into())
        }
        Err(_) => Unconfirmed::Stranger("another program"),
    })
}

impl Client {
    /// Checks an address that a node of this cluster has named, before [`Client::at`] sends the token there.
    pub async fn confirm_peer(&self, address: &str, cluster_id: &str) -> Result<(), Unconfirmed> {
        if self.access.token().is_none() {
            return Ok(());
        }
        let base_url = format!("{}://{address}", crate::http::scheme(self.secure));
        confirm(&self.http, &base_url, cluster_id, self.deadline).await
    }
}
