//! The rows of the routes that carry the values of variables.

use super::{Describe, Endpoint, OPERATE, WORK, post};
use crate::routes::variables::{self, VariablesKept, VariablesRequest};
use api::ErrorCode::StaleToken;
use api::variables::Variables;

pub(super) fn all() -> Vec<Endpoint> {
    vec![
        post(
            "/api/runs/{run}/variables",
            OPERATE,
            "Offers the values that the run with this id passes by name. Repeat it every few seconds, for a new leader.",
            variables::offer,
        )
        .takes::<Variables>()
        .gives::<VariablesKept>(200, "The leader has them in memory until the run ends.")
        .leader_only(),
        post("/api/workers/{id}/variables", WORK, "The values of the variables that a leased task names.", variables::fetch)
        .takes::<VariablesRequest>()
        .gives::<Variables>(200, "The values, or none if no client has offered them to this leader.")
        .leader_only()
        .refuses(&[StaleToken]),
    ]
}
