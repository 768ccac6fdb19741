//! How current a read has to be.
//!
//! - By default a read is linearizable: on any node, it sees every write that was answered before the read began.
//! - `?consistency=local` answers from this node's state machine, which is committed but may be behind. A node that
//!   does not follow the log refuses, so that the client asks another node. Such a node has no cluster yet, was
//!   removed, has stopped because of damage, or is a fenced stray (it founded a second cluster by mistake).
//! - `?consistency=stray` lets an operator read a fenced stray's own state.
//! - `?min_index=N` waits until this node has applied entry N. Together with `consistency=local`, it is the cheap way
//!   to read one's own write on any node.

use super::App;
use super::problem::{self, ApiError, ApiResult};
use api::ErrorCode;
use serde::Deserialize;
use std::time::Duration;

/// How long a read waits for an index.
pub const INDEX_LIMIT: Duration = Duration::from_secs(5);

/// `?consistency=`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum Consistency {
    /// Sees every write that was answered before.
    #[default]
    Linearizable,
    /// What this node has applied, however far behind; refused if it does not follow the log.
    Local,
    /// As `local`, but a fenced stray answers too, from the cluster that it founded.
    Stray,
}

/// A request with nothing but `consistency` and `min_index`.
#[derive(Debug, Clone, Default, Deserialize, utoipa::IntoParams)]
#[serde(deny_unknown_fields)]
pub struct Freshness {
    /// How current.
    #[serde(default)]
    pub consistency: Consistency,
    /// Not before this entry is applied here.
    #[serde(default)]
    pub min_index: Option<u64>,
}

impl App {
    /// Waits until this node's state machine is as current as the read requires. Returns an index that it has applied.
    pub async fn catch_up(&self, consistency: Consistency, min_index: Option<u64>) -> ApiResult<u64> {
        let to_api_error = |error| problem::read_error(&error, self.leader_address());
        match consistency {
            Consistency::Stray => self.node.check_own_state().map_err(to_api_error)?,
            _ => self.node.check_readable().map_err(to_api_error)?,
        }

        if let Some(index) = min_index.filter(|index| *index > self.node.applied_index()) {
            self.node.wait_applied(index, INDEX_LIMIT).await.map_err(|_| {
                let applied = self.node.applied_index();
                ApiError::new(
                    ErrorCode::Unavailable,
                    format!(
                        "min_index {index} was not applied here within {} s; this node has applied {applied}",
                        INDEX_LIMIT.as_secs()
                    ),
                )
                .with_leader(self.leader_address())
            })?;
        }
        match consistency {
            Consistency::Local | Consistency::Stray => Ok(self.node.applied_index()),
            Consistency::Linearizable => self.node.read_barrier().await.map_err(to_api_error),
        }
    }
}
