//! The node's effective config, without its secrets.

use crate::App;
use axum::Json;
use axum::extract::State;
use coordinator_config::effective::effective;
use serde_json::{Map, Value};

pub(crate) async fn show(State(app): State<App>) -> Json<Map<String, Value>> {
    Json(effective(&app.live.config()))
}
