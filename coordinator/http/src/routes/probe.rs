//! The probe, which asks whether a submission would succeed, and its echo.

use crate::App;
use crate::extract::JsonBody;
use api::probe::{Padded, ProbeAnswer};
use axum::Json;
use axum::extract::State;
use std::sync::Arc;

pub(crate) async fn echo(JsonBody(_): JsonBody<Padded>) -> Json<Padded> {
    Json(Padded::large())
}

pub(crate) async fn probe(State(app): State<App>, JsonBody(_): JsonBody<Padded>) -> Json<ProbeAnswer> {
    let failure = Arc::clone(&app.probes).first_failure().await;
    Json(ProbeAnswer { failure, padding: Padded::large().padding })
}
