//! `holdfast kubernetes enter`, the init container of a node's pod. It carries out an ordered restore, and holds back a
//! node that must not join.

use crate::Error;
use crate::cluster::{client_of_node, config_of_node};
use crate::objects::{MAX_COUNT, StatefulSet, node_name, ordinal_of, sibling_address};
use crate::restore::volume::Volume;
use crate::roster::{Entrant, Roster, Seat};
use crate::state::{CONFIG_MAP, ROSTER, State};
use cli_base::leader::status_of;
use cli_base::print::WaitNotice;
use kubernetes::Api;
use serde_json::json;
use std::collections::BTreeMap;
use std::time::Duration;

/// How long a member's start waits for Kubernetes' API.
const API_LIMIT: Duration = Duration::from_secs(5);
const PAUSE: Duration = Duration::from_secs(1);
/// The nodes that `PEERS` lists under the chart.
const SEEDS: u32 = 3;
/// The seed that founds a new cluster, because it has the lowest id.
const FOUNDER: u32 = 0;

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
        let Some(state) = State::read(api).await? else { return Ok((set.spec.replicas, None)) };
        let order = state.order(&set)?;
        let roster = state.roster()?;
        Ok::<_, Error>((set.spec.replicas, Some((state, order, roster))))
    };
    let (pods, found) = match tokio::time::timeout(API_LIMIT, read).await {
        Ok(Ok(found)) => found,
        Ok(Err(error)) => return without_api(volume, &error.to_string()).await,
        Err(_) => return without_api(volume, "Kubernetes' API does not answer").await,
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
        return check_founding(volume, roster.as_ref(), pods).await;
    }
    Ok(Verdict::Wait(why_held_back(volume.ordinal, roster.as_ref(), &api.namespace()?)))
}

async fn without_api(volume: &Volume, why: &str) -> Result<Verdict, Error> {
    // If the node ran on a restore that is then repeated, it would forget its votes.
    if !volume.has_unfinished_restore()? && entrant(volume).may_start(None) {
        return check_founding(volume, None, MAX_COUNT).await;
    }
    Ok(Verdict::Wait(format!("can't find out whether this node may start: {why}")))
}

/// Holds an empty founder back while it could found a second cluster. It would ask only the seeds, and if they have all
/// lost their volumes, the other `pods` may still have the data.
async fn check_founding(volume: &Volume, roster: Option<&Roster>, pods: u32) -> Result<Verdict, Error> {
    let mut members = roster.map(|roster| roster.ordinals(Seat::Member)).unwrap_or_default();
    members.retain(|ordinal| roster.is_some_and(|roster| *ordinal < roster.count));
    let has_only_seeds = pods <= SEEDS && members.iter().all(|ordinal| *ordinal < SEEDS);
    if volume.ordinal != FOUNDER || entrant(volume).has_data || has_only_seeds {
        return Ok(Verdict::Start);
    }

    let config = &volume.config;
    let client = client_of_node(config)?;
    let mut has_data = BTreeMap::new();
    for ordinal in FOUNDER + 1..pods.min(MAX_COUNT) {
        let Some(address) = sibling_address(&config.node_id, &config.address(), ordinal) else { continue };
        if let Ok(status) = status_of(&client, &address).await {
            has_data.insert(ordinal, status.cluster_id.is_some());
        }
    }

    let Some(survivor) = possible_survivor(&members, &has_data) else { return Ok(Verdict::Start) };
    Ok(Verdict::Wait(format!(
        "{} has an empty volume, and founds no new cluster, because {} may have the data of the old one. It starts when coordinator-1 or coordinator-2 is in a cluster. If the quorum is lost for good, run `holdfast kubernetes restore` in controller-0. To begin with an empty cluster instead, delete the volumes and pods of all nodes",
        config.node_id,
        node_name(survivor)
    )))
}

/// A node beyond the seeds that may be in a cluster which no seed leads to. `has_data` lists the nodes that answer.
fn possible_survivor(members: &[u32], has_data: &BTreeMap<u32, bool>) -> Option<u32> {
    if has_data.range(..SEEDS).any(|(_, has_data)| *has_data) {
        return None;
    }
    (SEEDS..MAX_COUNT).find(|ordinal| has_data.get(ordinal).copied().unwrap_or(members.contains(ordinal)))
}

fn entrant(volume: &Volume) -> Entrant {
    // If the volume can't be read, the node itself says so best.
    let has_data = volume.config.data_dir.join("identity.json").try_exists().unwrap_or(true);
    Entrant { ordinal: volume.ordinal, has_data, is_seed: volume.ordinal < SEEDS }
}

fn why_held_back(ordinal: u32, roster: Option<&Roster>, namespace: &str) -> String {
    let node = node_name(ordinal);
    let Some(roster) = roster else { return format!("{node} waits for the controller to admit it") };

    if roster.seat(ordinal) == Some(Seat::Removed) {
        let removed = format!("{node} was removed from the cluster, and rejoins when the count is raised");
        // A new roster would forget who has to leave.
        if roster.is_shrinking() {
            return removed;
        }

        // Only the roster goes, because the ConfigMap may also hold an unfinished restore.
        let patch = json!({"data": {ROSTER: null}});
        return format!(
            "{removed}. To let every removed node with an empty volume join now, run: kubectl -n {namespace} patch configmap {CONFIG_MAP} -p '{patch}'"
        );
    }
    format!(
        "{node} waits for the controller to admit it. The count is {}; the chart's value `replicas` changes it, but `kubectl scale` does not",
        roster.count
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_removed_node_is_told_to_drop_only_the_roster_and_not_during_a_lowering() {
        let mut roster = Roster::new("u", 5);
        roster.follow_members("c", &[0, 1, 2, 3, 4].into());
        roster.follow_members("c", &[0, 2, 3, 4].into());
        assert!(why_held_back(1, Some(&roster), "prod").ends_with(r#"-p '{"data":{"roster":null}}'"#));

        roster.follow_count("u", 3);
        assert!(!why_held_back(1, Some(&roster), "prod").contains("kubectl"));
    }

    #[test]
    fn empty_seeds_found_no_cluster_beside_surviving_members() {
        let five = [0, 1, 2, 3, 4];
        let survivor = |members: &[u32], answers: &[(u32, bool)]| {
            possible_survivor(members, &answers.iter().copied().collect())
        };

        assert_eq!(survivor(&five, &[(1, false), (2, false), (3, true), (4, true)]), Some(3));
        assert_eq!(survivor(&five, &[(3, false)]), Some(4), "a silent member may have data");
        assert_eq!(survivor(&[], &[(4, true)]), Some(4), "the roster was lost");

        assert_eq!(survivor(&five, &[(2, true), (3, true)]), None, "a seed leads to the cluster");
        assert_eq!(survivor(&five, &[(3, false), (4, false)]), None, "every volume is new");
        assert_eq!(survivor(&[], &[]), None, "a first installation");
    }
}
