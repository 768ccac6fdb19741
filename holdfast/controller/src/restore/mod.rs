//! Restores a backup on every node.
//!
//! 1. The operator's [`command`] verifies the backup, and writes an [`Order`] into the ConfigMap.
//! 2. The controller offers the backup on a port ([`transfer`]), and deletes each pod that runs on the old data.
//! 3. Each new pod's init container fetches the backup, restores it into its [`volume`], and reports that.
//! 4. When all nodes have it and serve, the controller ends the new cluster's maintenance, and marks the order finished.
//!
//! Invariant: a node that has started on the restored data never restores the same order again, because it would forget
//! its votes. Both its volume and the ConfigMap remember the order.

pub mod command;
pub mod order;
mod transfer;
pub mod volume;

use crate::Error;
use crate::backups;
use crate::cluster::Serving;
use crate::events::announce;
use crate::jobs::Context;
use crate::objects::{Pod, StatefulSet, node_name};
use crate::roster::Seat;
use crate::state::{RESTORE, State};
use api::cluster::SwitchMaintenance;
use client::{Client, Repeat};
use kubernetes::Api;
use order::{Need, Order, Phase, PodStage, need};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;
use transfer::Offer;

/// How long the monitor and the daemon need to notice maintenance.
const NOTICE_TIME: Duration = Duration::from_secs(5);

/// Where a backup is kept during its restore, so that it outlasts the controller's pod and the deletion of old backups.
fn pinned_path() -> PathBuf {
    Path::new(backups::FOLDER).join("being-restored")
}

/// The controller's part of a restore.
pub struct Restorer {
    is_secure: bool,
    offer: Option<Offer>,
}

impl Restorer {
    pub fn new(is_secure: bool) -> Restorer {
        Restorer { is_secure, offer: None }
    }

    /// Takes the next step of the order, if there is one. Fails for as long as the order is unfinished.
    pub async fn round(&mut self, context: &Context<'_>) -> Result<(), Error> {
        let Some(order) = unfinished_order(context.api).await? else {
            self.offer = None;
            return Ok(());
        };

        let outcome = self.advance(context, &order).await;
        let next = match &outcome {
            Ok(phase) => Order { phase: *phase, waits_for: None, ..order.clone() },
            Err(Error::Unfinished(why)) => Order { waits_for: Some(why.clone()), ..order.clone() },
            Err(error) => Order { waits_for: Some(error.to_string()), ..order.clone() },
        };
        if next != order {
            update(context.api, &order, &next).await?;
        }

        if next.is_finished() {
            // If the file stays, the next restore replaces it.
            let _ = std::fs::remove_file(pinned_path());
            announce(context.api, "Restored", "the cluster runs on the backup").await;
        }
        outcome.map(drop)
    }

    /// Returns the order's next phase, once the present one is complete.
    async fn advance(&mut self, context: &Context<'_>, order: &Order) -> Result<Phase, Error> {
        if order.phase == Phase::Ordered {
            self.offer_backup(context.api, order).await?;
            announce(context.api, "Restoring", "an operator has ordered a restore, so the nodes restart")
                .await;

            // In maintenance, the stop pages nobody. A cluster that needs a restore may well refuse.
            if let Ok(client) = context.client()
                && switch_maintenance(client, "enable").await.is_ok()
            {
                tokio::time::sleep(NOTICE_TIME).await;
            }
            return Ok(Phase::Restoring { uses_tls: self.is_secure });
        }

        let pods = Pods::survey(context.api, order).await?;
        if !pods.unrestored.is_empty() {
            // No node is stopped unless it can get the backup.
            self.offer_backup(context.api, order).await?;
            return Err(Error::Unfinished(pods.restart_outdated(context.api).await?));
        }

        let client = context.client()?;
        let serving = Serving::find(client).await?;
        let is_up = |node: &&String| serving.members.iter().any(|it| it.node_id == **node && it.reachable);
        if let Some(node) = pods.restored.iter().find(|node| !is_up(node)) {
            return Err(Error::Unfinished(format!("{node} has the backup, and has yet to start")));
        }
        if !order.keeps_maintenance {
            switch_maintenance(client, "disable").await?;
        }
        Ok(Phase::Finished { at: jiff::Timestamp::now() })
    }

    async fn offer_backup(&mut self, api: &Api, order: &Order) -> Result<(), Error> {
        if !order.file.is_file() {
            let file = order.file.display();
            return Err(Error::Unfinished(format!("{file} is gone. Copy it in, and run the restore again")));
        }
        if self.offer.as_ref().is_none_or(|offer| !offer.is_for(order)) {
            self.offer = None;
            self.offer = Some(Offer::open(api, order, self.is_secure).await?);
        }
        Ok(())
    }
}

/// The order that is being carried out, if there is one.
pub async fn unfinished_order(api: &Api) -> Result<Option<Order>, Error> {
    let Some(state) = State::read(api).await? else { return Ok(None) };
    if !state.has_unfinished_order()? {
        return Ok(None);
    }
    Ok(state.order(&StatefulSet::read(api).await?)?.filter(|order| !order.is_finished()))
}

/// Saves `next`, unless a command has changed or replaced the order since it was read as `before`.
async fn update(api: &Api, before: &Order, next: &Order) -> Result<(), Error> {
    let set = StatefulSet::read(api).await?;
    match State::read(api).await? {
        Some(state) if state.order(&set)?.as_ref() == Some(before) => {
            state.replace(api, RESTORE, json!(next)).await
        }
        _ => Err(Error::Cancelled),
    }
}

/// `verb` is the last part of the route: `enable` or `disable`.
async fn switch_maintenance(client: &Client, verb: &str) -> Result<(), Error> {
    let body = SwitchMaintenance { by: Some("holdfast kubernetes restore".into()) };
    let path = format!("/api/maintenance/{verb}");
    client.without_waiting_for_quorum().post::<_, Value>(&path, &body, Repeat::Idempotent).await?;
    Ok(())
}

/// The pods of an order's nodes.
struct Pods {
    /// The names of the nodes that have the backup.
    restored: Vec<String>,
    unrestored: Vec<Unrestored>,
}

struct Unrestored {
    ordinal: u32,
    pod_uid: Option<String>,
    need: Need,
}

impl Pods {
    async fn survey(api: &Api, order: &Order) -> Result<Pods, Error> {
        let mut found = BTreeMap::new();
        for ordinal in &order.nodes {
            found.insert(*ordinal, api.get::<Pod>(&Pod::path(api, *ordinal)?).await?);
        }
        let state = State::read(api).await?.ok_or(Error::Cancelled)?;
        let roster = state.roster()?;

        let mut pods = Pods { restored: Vec::new(), unrestored: Vec::new() };
        for (ordinal, pod) in found {
            // If the count has fallen meanwhile, this pod won't come back. Its member is removed after the restore.
            let seat = roster.as_ref().and_then(|roster| roster.seat(ordinal));
            if pod.is_none() && matches!(seat, Some(Seat::Leaving | Seat::Retired)) {
                continue;
            }

            match need(stage_of(pod.as_ref()), state.report(order, ordinal)?.as_ref()) {
                Need::Nothing => pods.restored.push(node_name(ordinal)),
                need => {
                    pods.unrestored.push(Unrestored { ordinal, pod_uid: pod.map(|it| it.metadata.uid), need })
                }
            }
        }
        Ok(pods)
    }

    /// Deletes the pods that run on the old data. Returns what the restore waits for.
    async fn restart_outdated(&self, api: &Api) -> Result<String, Error> {
        let mut waits = Vec::new();
        for Unrestored { ordinal, pod_uid, need } in &self.unrestored {
            let node = node_name(*ordinal);
            if let Need::Wait(why) = need {
                waits.push(format!("{node} {why}"));
                continue;
            }

            Pod::delete(api, *ordinal, pod_uid.as_deref()).await?;
            waits.push(format!("{node} is stopping"));
        }
        Ok(waits.join("; "))
    }
}

fn stage_of(pod: Option<&Pod>) -> PodStage {
    match pod {
        None => PodStage::Absent,
        Some(pod) if pod.is_stopping() => PodStage::Stopping,
        Some(pod) if pod.has_entered() => PodStage::Running,
        Some(_) => PodStage::Entering,
    }
}
