//! A node's part of a restore, which its init container carries out.

use super::order::{NodeReport, Order, Phase};
use super::transfer;
use crate::Error;
use crate::coordinator::Coordinator;
use crate::objects::{node_name, sibling_address};
use crate::state::State;
use cli_base::print;
use kubernetes::Api;
use node_config::Config;
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::path::PathBuf;

/// The file that says how far the last restore has come on this volume.
const MARK: &str = "ordered_restore.json";
const DOWNLOAD: &str = "ordered_restore.tar";

#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Mark {
    Begun,
    Done { order_id: String },
}

/// The data directory of this pod's node.
pub struct Volume {
    pub config: Config,
    pub ordinal: u32,
}

impl Volume {
    /// Restores the order's backup if this node has yet to, and reports the outcome in the ConfigMap.
    pub async fn carry_out(&self, api: &Api, state: &State, order: &Order) -> Result<(), Error> {
        let Phase::Restoring { uses_tls } = order.phase else { return Ok(()) };
        let last_report = state.report(order, self.ordinal)?;

        // The report counts even on an empty volume. A node that has lost its restored data joins as a new incarnation.
        let is_restored = last_report.as_ref().is_some_and(|report| report.failure.is_none());
        if is_restored || !order.nodes.contains(&self.ordinal) {
            return Ok(());
        }

        let outcome = self.restore_once(order, uses_tls).await;
        let failure = outcome.as_ref().err().map(Error::to_string);
        let report = NodeReport { order_id: order.id.clone(), failure };
        if last_report.as_ref() != Some(&report) {
            State::write(api, &node_name(self.ordinal), json!(report)).await?;
        }
        outcome
    }

    async fn restore_once(&self, order: &Order, uses_tls: bool) -> Result<(), Error> {
        let done = Mark::Done { order_id: order.id.clone() };
        if self.mark()?.as_ref() == Some(&done) {
            return Ok(());
        }

        self.set_mark(&Mark::Begun)?;
        let outcome = self.fetch_and_restore(order, uses_tls).await;
        let _ = std::fs::remove_file(self.path(DOWNLOAD));
        print::out(&outcome?);
        self.set_mark(&done)
    }

    /// Returns the first line of what `coordinator restore` has printed. The rest is advice for a restore by hand.
    async fn fetch_and_restore(&self, order: &Order, uses_tls: bool) -> Result<String, Error> {
        let download = self.path(DOWNLOAD);
        transfer::fetch(&self.config, order, uses_tls, &download).await?;

        let mut restore = Coordinator::new("restore");
        restore.command.arg("--backup").arg(&download).arg("--quarantine-existing");
        restore.command.args(["--restore-id", order.id.as_str()]).env("HOLDFAST_PEERS", self.peers(order)?);
        let output = restore.run().await?;
        Ok(output.lines().next().unwrap_or_default().to_owned())
    }

    /// The new cluster's members. The pod's own `PEERS` lists only the first three, and without their ids.
    fn peers(&self, order: &Order) -> Result<String, Error> {
        let own_address = self.config.address();
        let peer = |ordinal: &u32| {
            let address = sibling_address(&self.config.node_id, &own_address, *ordinal)?;
            Some(format!("{}={address}", node_name(*ordinal)))
        };
        let peers: Option<Vec<String>> = order.nodes.iter().map(peer).collect();
        let unusable =
            || Error::Config(format!("its address {own_address} does not begin with its pod's name"));
        Ok(peers.ok_or_else(unusable)?.join(","))
    }

    pub fn has_unfinished_restore(&self) -> Result<bool, Error> {
        Ok(self.mark()? == Some(Mark::Begun))
    }

    /// Clears up after a restore that was cancelled. The node itself puts back any files that the restore had moved.
    pub fn forget_unfinished_restore(&self) -> Result<(), Error> {
        if !self.has_unfinished_restore()? {
            return Ok(());
        }
        let _ = std::fs::remove_file(self.path(DOWNLOAD));
        std::fs::remove_file(self.path(MARK)).map_err(Error::io("delete", &self.path(MARK)))
    }

    fn mark(&self) -> Result<Option<Mark>, Error> {
        let path = self.path(MARK);
        let bytes = program::durable::read_or_empty(&path).map_err(Error::io("read", &path))?;
        Ok(serde_json::from_slice(&bytes).ok())
    }

    fn set_mark(&self, mark: &Mark) -> Result<(), Error> {
        let path = self.path(MARK);
        program::durable::replace(&path, json!(mark).to_string().as_bytes())
            .map_err(Error::io("write", &path))
    }

    fn path(&self, name: &str) -> PathBuf {
        self.config.data_dir.join(name)
    }
}
