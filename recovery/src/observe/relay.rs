//! IO. Check-ins at the nodes, which relay operators' holds between the daemons without a quorum.

use super::check_ins::read;
use super::members::Directory;
use crate::config::Config;
use crate::error::RecoveryError;
use api::check_in::{CheckInAnswer, FullCheckIn};
use api::cluster::{Health, HealthStatus};
use api::condition::Statement;
use client::http::{Access, scheme};
use std::time::Duration;

/// The longest that a check-in may take.
const ANSWER_LIMIT: Duration = Duration::from_secs(1);

/// A client for check-ins at the nodes. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Relay {
    http: reqwest::Client,
    access: Access,
    /// Whether the nodes are asked over TLS.
    secure: bool,
    /// The current address of each node.
    pub nodes: Directory,
}

impl Relay {
    pub fn new(config: &Config, nodes: Directory) -> Result<Relay, RecoveryError> {
        let setup_error = |why: String| RecoveryError::Setup { what: "check-ins", why };
        let access = Access::from_flags(config.token_file.as_deref(), config.ca_path.as_deref())
            .map_err(|e| setup_error(e.to_string()))?;
        let http = access.builder(config.enable_tls).map_err(|e| setup_error(e.to_string()))?;
        let http = http.no_proxy().redirect(reqwest::redirect::Policy::none()).timeout(ANSWER_LIMIT);
        Ok(Relay {
            http: http.build().map_err(|e| setup_error(e.to_string()))?,
            access,
            secure: config.enable_tls,
            nodes,
        })
    }

    /// The node's base URL. Returns `None` unless the address is confirmed, because requests to it carry the daemon's
    /// token and the holds.
    pub async fn url_of(&self, node: &str) -> Option<String> {
        let target = self.nodes.borrow().get(node)?.clone();
        target.confirm(&self.http, self.secure, ANSWER_LIMIT).await.ok()?;
        Some(format!("{}://{}", scheme(self.secure), target.address))
    }

    /// Checks in at one node. If the node refuses the check-in, as an older node does, the answer is built from its
    /// `/api/health`.
    pub async fn check_in(&self, node: &str, check_in: &FullCheckIn) -> Option<CheckInAnswer> {
        let url = self.url_of(node).await?;
        let request = self.http.post(format!("{url}/api/admin/check_in")).json(check_in);
        let answer = self.access.authorize(request).send().await.ok()?;
        let is_accepted = answer.status().is_success();
        // Read the body even of a refusal, so that the connection can be reused.
        let checked_in = read(answer).await;
        if is_accepted {
            return checked_in;
        }
        let request = self.access.authorize(self.http.get(format!("{url}/api/health")));
        let health: Health = read(request.send().await.ok()?).await?;

        let mut answer = CheckInAnswer::default();
        answer.trouble = (health.status != HealthStatus::Ok).then(|| health.status.as_str().to_owned());
        Some(answer)
    }

    /// Sends a statement to a node, which includes it in its report. An older node does not accept statements.
    pub(super) async fn send_statement(&self, node: &str, statement: &Statement) -> Option<Statement> {
        let request =
            self.http.post(format!("{}/api/admin/conditions", self.url_of(node).await?)).json(statement);
        read(self.access.authorize(request).send().await.ok()?).await
    }

    /// Checks in at all nodes but the `silent` ones, and returns the answers. Silent nodes are skipped because further
    /// connections would fill a hung node's listen queue, and the node would then seem cut off instead of hung.
    pub async fn check_in_everywhere(&self, check_in: &FullCheckIn, silent: &[String]) -> Vec<CheckInAnswer> {
        let ask = |node: &String| {
            let relay = self.clone();
            let node = node.clone();
            let check_in = check_in.clone();
            async move { relay.check_in(&node, &check_in).await }
        };
        let asked: tokio::task::JoinSet<_> =
            self.nodes.borrow().keys().filter(|node| !silent.contains(node)).map(ask).collect();
        asked.join_all().await.into_iter().flatten().collect()
    }
}
