//! `holdfast kubernetes enter`, the init container of a node's pod. It carries out an ordered restore, and holds back a
//! node that must not join.

use crate::Error;
use crate::cluster::config_of_node;
use crate::objects::{StatefulSet, ordinal_of};
use crate::restore::volume::Volume;
use crate::roster::{Entrant, Roster, Seat};
use crate::state::{CONFIG_MAP, State};
use cli_base::print::WaitNotice;
use kubernetes::Api;
use std::time::Duration;

/// How long a member's start waits for Kubernetes' API.
const API_LIMIT: Duration = Duration::from_secs(5);
const PAUSE: Duration = Duration::from_secs(1);
/// The nodes that `PEERS` lists under the chart.
const SEEDS: u32 = 3;

/// Whether the node may start now.
enum Verdict {
    Start,
    /// The node waits, for this reason.
    Wait(String),
}

pub async fn run(api: &Api) -> Result<(), Error> {
    let config = config_of_node()?;
    let Some(ordinal) = ordinal_of(&config.node_id) else { return Ok(()) };
    let volume = Volume { config, ordinal };

    let mut notice = WaitNotice::default();
    loop {
        match prepare(api, &volume).await {
            Ok(Verdict::Start) => return Ok(()),
            Ok(Verdict::Wait(why)) => notice.print_if_changed(why),
            Err(error @ (Error::Kubernetes(_) | Error::Download(_))) => {
                notice.print_if_changed(error.to_string())
            }
            Err(error) => return Err(error),
        }
        tokio::time::sleep(PAUSE).await;
    }
}

async fn prepare(api: &Api, volume: &Volume) -> Result<Verdict, Error> {
    let read = async {
        let set = StatefulSet::read(api).await?;
        let Some(state) = State::read(api).await? else { return Ok(None) };
        let order = state.order(&set)?;
        let roster = state.roster()?;
        Ok::<_, Error>(Some((state, order, roster)))
    };
    let found = match tokio::time::timeout(API_LIMIT, read).await {
        Ok(Ok(found)) => found,
        Ok(Err(error)) => return without_api(volume, &error.to_string()),
        Err(_) => return without_api(volume, "Kubernetes' API does not answer"),
    };

    let mut roster = None;
    if let Some((state, order, saved_roster)) = found {
        if let Some(order) = order {
            volume.carry_out(api, &state, &order).await?;
        }
        roster = saved_roster;
    }
    volume.forget_unfinished_restore()?;

    if entrant(volume).may_start(roster.as_ref()) {
        return Ok(Verdict::Start);
    }
    Ok(Verdict::Wait(why_held_back(volume, roster.as_ref())))
}

fn without_api(volume: &Volume, why: &str) -> Result<Verdict, Error> {
    // If the node ran on a restore that is then repeated, it would forget its votes.
    if !volume.has_unfinished_restore()? && entrant(volume).may_start(None) {
        return Ok(Verdict::Start);
    }
    Ok(Verdict::Wait(format!("can't find out whether this node may start: {why}")))
}

fn entrant(volume: &Volume) -> Entrant {
    // If the volume can't be read, the node itself says so best.
    let has_data = volume.config.data_dir.join("identity.json").try_exists().unwrap_or(true);
    Entrant { ordinal: volume.ordinal, has_data, is_seed: volume.ordinal < SEEDS }
}

fn why_held_back(volume: &Volume, roster: Option<&Roster>) -> String {
    let node = &volume.config.node_id;
    let Some(roster) = roster else { return format!("{node} waits for the controller to admit it") };

    if roster.seat(volume.ordinal) == Some(Seat::Removed) {
        return format!(
            "{node} was removed from the cluster, and rejoins when the count is raised. To let it join now, delete the ConfigMap {CONFIG_MAP}"
        );
    }
    format!(
        "{node} waits for the controller to admit it. The count is {}; the chart's value `replicas` changes it, but `kubectl scale` does not",
        roster.count
    )
}
