//! The check-in of a recovery daemon. The daemon announces itself and passes on its *holds*, which are pauses and
//! operators' take-overs of incidents. It gets a summary of this node's state.

use crate::App;
use crate::extract::JsonBody;
use crate::problem::{ApiError, ApiResult};
use api::ErrorCode;
use api::check_in::{CheckInAnswer, FullCheckIn};
use api::service::Reason;
use axum::Json;
use axum::extract::State;
use coordinator_services::trouble;

pub(crate) async fn check_in(
    State(app): State<App>,
    JsonBody(daemon): JsonBody<FullCheckIn>,
) -> ApiResult<Json<CheckInAnswer>> {
    app.crash_log.excuse_kill_by_daemon(&daemon.notes);
    let knows_pauses = daemon.pauses.is_some();
    let kept = app.daemons.check_in(daemon).map_err(|why| ApiError::new(ErrorCode::Validation, why))?;
    let holds = kept.holds;

    let mut answer = CheckInAnswer::default();
    answer.boot_nonce = app.node.boot_nonce().to_owned();
    answer.cluster_id = app.node.cluster_id();
    answer.term = app.node.view().term;
    answer.trouble = trouble(&app);
    answer.maintenance =
        app.admission.obstacle().is_some_and(|obstacle| obstacle.reason == Reason::Maintenance);

    answer.daemons = app.daemons.contacts();
    answer.daemons.iter_mut().for_each(|daemon| daemon.check_in.notes.clear());
    // `informed` lists the daemons that already know these take-overs.
    answer.informed = app.daemons.ids_with_take_overs(&holds.take_overs);
    answer.pause = holds.pause;
    answer.take_overs = holds.take_overs;
    answer.pauses = knows_pauses.then_some(kept.pauses);
    Ok(Json(answer))
}

/// The first sign of trouble in this node or its peers.
pub(crate) fn trouble(app: &App) -> Option<String> {
    trouble::first_sign(&app.node, app.health.vitals(), &app.admission, &app.probes, &app.sampler)
        .or_else(|| app.statements.trouble(app.node.node_id()))
        .or_else(|| {
            // Only a drill in which the daemons take part is reported. They must notice any other like a real fault.
            let drill = app.drill.current().filter(|drill| drill.is_page() || drill.tests_alertmanager())?;
            Some(drill.to_string())
        })
}
