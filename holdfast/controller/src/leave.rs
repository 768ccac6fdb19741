//! `holdfast kubernetes leave`, the preStop hook of a node's pod.
//!
//! When the count falls, Kubernetes stops the surplus pods at once. If the image changes too, it stops another node and
//! the controller with them. So every stopping node keeps voting until the surplus members are gone, and removes them
//! itself instead of relying on the controller.

use crate::Error;
use crate::cluster::{client_of_node, config_of_node};
use crate::members::{Round, remove_next, update_roster};
use crate::objects::StatefulSet;
use crate::state::State;
use kubernetes::Api;
use std::time::Duration;

/// The longest delay of a stop. The node needs the rest of its pod's grace period of 60 seconds.
const LIMIT: Duration = Duration::from_secs(40);
/// How long an ordinary stop waits for Kubernetes' API.
const API_LIMIT: Duration = Duration::from_secs(5);
const PAUSE: Duration = Duration::from_millis(200);

pub async fn run(api: &Api) -> Result<(), Error> {
    // The API may be down, or the chart uninstalled. Neither is a reason to hold the node up.
    let Ok(Ok(true)) = tokio::time::timeout(API_LIMIT, is_shrinking(api)).await else { return Ok(()) };
    let client = client_of_node(&config_of_node()?)?;

    let mut last_error = None;
    let shrink = async {
        loop {
            match remove_one(api, &client).await {
                Ok(Progress::Done) | Err(Error::Missing(_)) => return,
                Ok(Progress::Shrinking) => last_error = None,
                Err(error) => last_error = Some(error),
            }
            tokio::time::sleep(PAUSE).await;
        }
    };
    if tokio::time::timeout(LIMIT, shrink).await.is_ok() {
        return Ok(());
    }

    // Kubernetes shows this in the event FailedPreStopHook, and stops the node all the same.
    last_error.map_or(Ok(()), Err)
}

/// Whether members have to leave. This asks no node, so a hung node's pod is not held up.
async fn is_shrinking(api: &Api) -> Result<bool, Error> {
    let Some(state) = State::read(api).await? else { return Ok(false) };
    let Some(mut roster) = state.roster()? else { return Ok(false) };
    let set = StatefulSet::read(api).await?;

    roster.follow_count(&set.metadata.uid, set.count()?);
    Ok(roster.is_shrinking())
}

enum Progress {
    Shrinking,
    Done,
}

async fn remove_one(api: &Api, client: &client::Client) -> Result<Progress, Error> {
    let Some(state) = State::read(api).await? else { return Ok(Progress::Done) };
    let set = StatefulSet::read(api).await?;
    let Round { roster, serving } = update_roster(api, Ok(client), &state, &set).await?;
    if !roster.is_shrinking() {
        return Ok(Progress::Done);
    }

    remove_next(client, &roster, &serving?).await?;
    Ok(Progress::Shrinking)
}
