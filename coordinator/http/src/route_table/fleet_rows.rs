//! The rows of the routes by which a client follows its run.

use super::{Content, Describe, Endpoint, OPERATE, VIEW, WORK, get, post};
use crate::routes::fleet;
use api::ErrorCode::{NoLeader, Unavailable, UnknownRun};
use api::fleet::{FleetChanges, RunCheckIn, RunProgress, RunnerExit};

pub(super) fn all() -> Vec<Endpoint> {
    vec![
        get(
            "/api/runs/{run}/progress",
            VIEW,
            "Which tasks of a run have ended, by long poll.",
            fleet::progress,
        )
        .query::<fleet::ProgressQuery>()
        .gives::<RunProgress>(200, "The changes.")
        .refuses(&[UnknownRun, NoLeader, Unavailable]),
        post(
            "/api/runs/{run}/check_in",
            OPERATE,
            "Reports the unsubmitted tasks of the run with this id, and asks which workers have changed.",
            fleet::check_in,
        )
        .takes::<RunCheckIn>()
        .gives::<FleetChanges>(200, "The changes.")
        .leader_only(),
        post(
            "/api/workers/{id}/exits",
            WORK,
            "Leaves a runner's final report for its client.",
            fleet::leave_exit,
        )
        .takes::<RunnerExit>()
        .answers(200, "The leader has it in memory, unless the run is over.", Content::AnyJson)
        .leader_only(),
    ]
}
