//! Named leases: cluster-wide locks for other programs, such as the recovery daemons. A lease's *epoch* grows with each
//! new holder, so that requests of an earlier holder can be refused.

use super::tasks::{invalid, unexpected};
use crate::extract::{Id, JsonBody};
use crate::problem::{ApiError, ApiResult};
use crate::{App, validate};
use api::ErrorCode;
use api::cluster::{NamedLease, NamedLeaseRequest};
use axum::Json;
use axum::extract::State;
use coordinator_core::command::{Command, Reply};

/// The longest a named lease may last.
pub const MAX_TTL_MS: u64 = 24 * 3600 * 1000;

/// Takes, renews or gives back the lease `name`.
pub(crate) async fn acquire(
    State(app): State<App>,
    Id(name): Id,
    JsonBody(body): JsonBody<NamedLeaseRequest>,
) -> ApiResult<Json<NamedLease>> {
    validate::named("name", &name).map_err(invalid)?;
    validate::named("holder", &body.holder).map_err(invalid)?;
    if body.ttl_ms > MAX_TTL_MS {
        let why = format!("`ttl_ms` is {}; must be at most {MAX_TTL_MS}", body.ttl_ms);
        return Err(ApiError::new(ErrorCode::Validation, why));
    }

    let NamedLeaseRequest { holder, ttl_ms } = body;
    let command = Command::NamedLease { name: name.clone(), holder: holder.clone(), ttl_ms };
    let epoch = match app.propose(command).await?.reply {
        Reply::Lease { epoch } => epoch,
        // The caller gave back a lease that it did not hold, so there is no epoch.
        Reply::Done => 0,
        other => return Err(unexpected(&other)),
    };
    let cluster_id = app.node.cluster_id().unwrap_or_default();
    Ok(Json(NamedLease { name, holder, epoch, ttl_ms, cluster_id }))
}
