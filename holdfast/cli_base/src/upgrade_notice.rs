//! Tells the operator whether an upgrade is finalized.

use crate::print;
use api::upgrade::{PATH, Upgrade};
use client::Client;
use std::time::Duration;

/// How long another command waits for the state of the upgrade, which it needs only for a remark.
const REMARK_LIMIT: Duration = Duration::from_secs(2);

/// The state of the upgrade for a terminal, with one sentence on each line.
pub fn text(upgrade: &Upgrade) -> String {
    Vec::from_iter(upgrade.sentences().iter().map(|sentence| print::visible(sentence))).join("\n")
}

/// Reminds the operator, on standard error, if the leader says that the upgrade is not finalized.
pub async fn remind(client: &Client) {
    let answer: Result<Upgrade, _> = client.with_deadline(REMARK_LIMIT).get(PATH).await;
    if let Ok(upgrade) = answer
        && !upgrade.waiting_features.is_empty()
    {
        print::say(&text(&upgrade));
    }
}
