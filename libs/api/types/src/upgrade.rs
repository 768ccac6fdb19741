//! Whether a cluster can go back to an earlier release, and the operator's order that ends that possibility.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// `GET` returns the leader's [`Upgrade`].
pub const PATH: &str = "/api/cluster/upgrade";
/// `POST` finalizes the upgrade, and returns the resulting [`Upgrade`].
pub const FINALIZE_PATH: &str = "/api/cluster/upgrade/finalize";

/// How far back a cluster can go, and what finalizing its upgrade would change (`GET /api/cluster/upgrade`).
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct Upgrade {
    /// Whether the cluster has every feature of this node's program.
    pub finalized: bool,
    /// Whether the cluster has had all those features since it was created or restored.
    pub began_finalized: bool,
    /// The oldest release that is known to read the cluster's Raft log. The cluster may never have run that release.
    pub oldest_release: String,
    /// What `oldest_release` is once the upgrade is finalized.
    pub oldest_release_once_finalized: String,
    /// The features that are off until the upgrade is finalized, each in a few words.
    pub waiting_features: Vec<String>,
    /// Why the upgrade can't be finalized now. Only the leader sets this field.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub obstacle: Option<String>,
}

impl Upgrade {
    /// Says how far back the cluster can go, and how to finalize. Commands are in backticks.
    pub fn sentences(&self) -> Vec<String> {
        let way_back = format!("the Raft log allows going back as far as release {}", self.oldest_release);
        if self.began_finalized {
            return vec![format!("There is no upgrade to finalize: {way_back}.")];
        }
        if self.finalized {
            return vec![format!("The upgrade is finalized: {way_back}.")];
        }

        let mut sentences = vec![
            format!("The upgrade is not finalized: {way_back}."),
            format!("These features are off: {}.", self.waiting_features.join(", ")),
            format!(
                "`holdfast upgrade finalize` turns them on, and rules out releases before {}.",
                self.oldest_release_once_finalized
            ),
        ];
        if let Some(why) = &self.obstacle {
            sentences.push(format!("It would be refused now: {why}."));
        }
        sentences
    }
}
