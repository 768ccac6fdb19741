//! Reads from the history of finished tasks, which a node may hold only in part.

use super::{CliError, print};
use client::Client;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::value::RawValue;
use std::sync::Once;

/// GETs `path`. Warns on standard error, once for the command, if the node says that its answer is partial.
pub async fn get<T: DeserializeOwned>(client: &Client, path: &str) -> Result<T, CliError> {
    #[derive(Deserialize)]
    struct Mark {
        partial: String,
    }
    static WARNING: Once = Once::new();
    // It is parsed twice because a flattened struct can't hold a task's raw JSON.
    let answer: Box<RawValue> = client.get(path).await?;
    if let Ok(Mark { partial }) = serde_json::from_str(answer.get()) {
        WARNING.call_once(|| print::say(&format!("warning: {}", print::name(&partial))));
    }
    serde_json::from_str(answer.get()).map_err(|error| {
        let why = api::name::abridged(error.to_string(), 600);
        CliError::CouldNotTell(format!("{path}: the answer can't be read: {why}"))
    })
}
