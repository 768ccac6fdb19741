//! Reads from the history of finished tasks, which a node may hold only in part.

use cli_base::{CliError, print};
use client::Client;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::value::RawValue;
use std::sync::Once;

/// The field that a node adds to an answer if its history is incomplete.
#[derive(Deserialize)]
struct PartialMark {
    partial: String,
}

/// Sends a GET request for `path`. If the node marks its answer as partial, this warns on standard error, once per process.
pub async fn get<T: DeserializeOwned>(client: &Client, path: &str) -> Result<T, CliError> {
    static WARNING: Once = Once::new();

    // The answer is parsed twice, because a struct with `#[serde(flatten)]` can't hold a task's raw JSON.
    let answer: Box<RawValue> = client.get(path).await?;
    if let Ok(PartialMark { partial }) = serde_json::from_str(answer.get()) {
        WARNING.call_once(|| print::say(&format!("warning: {}", print::name(&partial))));
    }

    serde_json::from_str(answer.get()).map_err(|error| {
        let why = api::name::abridged(error.to_string(), 600);
        CliError::CouldNotTell(format!("{path}: the answer can't be read: {why}"))
    })
}
