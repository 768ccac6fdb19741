//! Gathers a node's vitals from its threads, its store and its checks.

use super::{Sampler, Vitals};
use crate::integrity::{Integrity, Part};
use crate::self_repair::SelfRepair;
use api::cluster::{PartHealth, StateChecksum};
use api::integrity::CheckResult;
use coordinator_config::live::Live;
use coordinator_node::Node;
use coordinator_store::{Store, StoreHealth};
use std::sync::Arc;

/// Reads the health of a node and of its parts. Changes nothing, and asks no peer.
pub struct NodeHealth {
    node: Node,
    store: Arc<Store>,
    sampler: Sampler,
    integrity: Integrity,
    self_repair: SelfRepair,
    live: Live,
}

impl NodeHealth {
    pub fn new(
        node: Node,
        store: Arc<Store>,
        sampler: Sampler,
        integrity: Integrity,
        self_repair: SelfRepair,
        live: Live,
    ) -> NodeHealth {
        NodeHealth { node, store, sampler, integrity, self_repair, live }
    }

    /// The state's checksums, with the last integrity check of the records in memory.
    pub fn state_checksum(&self) -> StateChecksum {
        let checksums = self.node.machine().state_checksum();
        StateChecksum { integrity: self.integrity.last(Part::Machine), ..checksums }
    }

    /// The database's health, with its last integrity check.
    pub fn database(&self) -> PartHealth {
        self.db_part(&self.store.health())
    }

    /// Adds the last integrity check and the status of the history to the store's own health.
    fn db_part(&self, store: &StoreHealth) -> PartHealth {
        let mut part = with_integrity(super::db_part(store), self.integrity.result(Part::Db));
        let is_damaged = store.damaged || self.integrity.last(Part::Db).is_some_and(|check| !check.sound);
        let history = self.store.history();

        part.details.insert("damaged".to_owned(), is_damaged.into());
        part.details.insert("writable".to_owned(), (store.healthy && !store.rebuilding).into());
        part.details.insert("history_wanted".to_owned(), (!history.is_whole()).into());
        part.details.insert("history".to_owned(), serde_json::to_value(history).unwrap_or_default());
        part.details.insert("mending_given_up".to_owned(), self.self_repair.has_given_up_on_db().into());
        part
    }

    /// The log's health, with its last integrity check.
    pub fn log(&self, vitals: &Vitals) -> PartHealth {
        let log = super::log(vitals);
        let was_healthy_before_check = log.healthy;
        let mut part = with_integrity(log, self.integrity.result(Part::Log));
        // A damaged snapshot also fails the log's integrity check. The log still counts as healthy then, because it
        // is intact and the node replaces the snapshot's file.
        part.healthy |= was_healthy_before_check && self.node.snapshots().damaged().is_some();

        // A peer is *disputed* if its log holds other committed entries than this node's.
        let disputed = self.node.self_check().disputed_peers;
        if !disputed.is_empty() {
            part.details.insert("disputed_peers".to_owned(), disputed.into());
        }
        if let Some(fork) = self.node.fork() {
            part.details.insert(
                "fork".to_owned(),
                serde_json::json!({"evidence": fork.evidence, "tasks": fork.tasks}),
            );
        }
        part
    }

    /// Describes the damage that the last check of each part found.
    fn findings(&self) -> Vec<String> {
        let damaged = |part: Part| self.integrity.last(part).filter(|check| !check.sound);
        let found = Part::ALL.into_iter().filter_map(damaged);
        found.map(|check| format!("{}: {}", check.part, check.detail)).collect()
    }

    /// Gathers everything that the verdicts are made from.
    pub fn vitals(&self) -> Vitals {
        Vitals {
            view: self.node.view(),
            applied_index: self.node.applied_index(),
            progress: self.node.progress(),
            raft_still_ms: self.sampler.raft_still_ms(),
            db: self.db_part(&self.store.health_in_memory()),
            not_ready: self.node.not_ready(),
            disk_obstacle: self.node.disk_obstacle(),
            findings: self.findings(),
            held_back: self.node.held_back(),
            resources: self.sampler.resources(),
            max_memory_bytes: self.live.config().memory_limit_bytes(),
            disk_level: self.node.capacity().disk(),
            clock_offsets_ms: self
                .node
                .peers()
                .into_iter()
                .filter_map(|peer| Some((peer.node_id, peer.clock_offset_ms?)))
                .collect(),
        }
    }
}

/// A part is healthy if it works and its last check found nothing.
fn with_integrity(mut part: PartHealth, check: Option<CheckResult>) -> PartHealth {
    part.healthy &= check.as_ref().is_none_or(|result| result.check.sound);
    part.details.insert("integrity".to_owned(), serde_json::to_value(check).unwrap_or_default());
    part
}
