//! Founds a new cluster, or finds the existing one that this node should join.
//!
//! To *found* a cluster means to create it. That takes three steps:
//!
//! 1. The configured peers ask each other who they are, until every one has answered. The answer is a *card*
//!    ([`IdentityCard`]).
//! 2. The node with the lowest id in byte order, the *founder*, writes the *founding record*. It holds the cluster's id
//!    and the first voters with their incarnations. Messages to operators call it the bootstrap record.
//! 3. The founder durably *accepts* that record, and asks the others to accept it. An incarnation accepts only one
//!    record.
//!
//! Raft starts only when every member has accepted, so it starts from the same voters everywhere.
//!
//! A node *rejoins* if it is not a member, but remembers the cluster that it belongs in. That is the case after it got a
//! new incarnation, for example. Such a node joins that cluster, and never founds one.
//!
//! Invariants:
//! - No node founds a cluster while any configured peer is silent, has data, or names other nodes.
//! - A node that finds its peers in a cluster never founds a second one: it joins that one
//!   ([`crate::raft::join`]).
//! - Entries of the peer list that turn out to be the node itself (by id and boot nonce, not by
//!   address) are left out, so that a list may name every node.

mod survey;

use crate::raft::identity::{Founding, Identity, KnownMembers, Member, random_hex};
use crate::raft::join::own_request;
use coordinator_config::Config;
use coordinator_config::access::outbound::{Outbound, PeerError};
use coordinator_core::machine::version::MACHINE_VERSION;
use coordinator_core::members::checks::{MAX_MEMBERS, fault_of_member};
use parking_lot::Mutex;
use program::condition::Reason;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use survey::{Answer, Contact, Survey, ask_all, cluster_of_the_others};

/// The path that tells who a node is.
pub const IDENTITY_PATH: &str = "/raft/identity";
/// The path that asks a node to accept a founding record.
pub const FOUND_PATH: &str = "/raft/found";
/// How long a peer may take to answer.
const ANSWER_LIMIT: Duration = Duration::from_secs(1);
/// The pause between two rounds of asking the peers.
const PAUSE: Duration = Duration::from_millis(100);
/// How often, and at what interval, a node with a new address asks again whether it also runs at its former address.
const COPY_CHECKS: u32 = 10;
const COPY_CHECK_INTERVAL: Duration = Duration::from_millis(300);

/// How far a node has come with founding or joining a cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Stage {
    /// Knows no cluster.
    Uninitialised,
    /// Has accepted a founding record that others may not have.
    Accepted,
    /// Is a member of a founded cluster.
    Founded,
}

/// `GET /raft/identity`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct IdentityCard {
    pub node_id: String,
    pub incarnation: String,
    /// The `host:port` that the node advertises to its peers.
    pub address: String,
    /// Unique to this start of the process.
    pub boot_nonce: u64,
    /// How far the node has come with founding or joining.
    pub stage: Stage,
    /// The founding record that the node has accepted.
    pub founding: Option<Founding>,
    /// The ids of all nodes in the node's config, including its own. Empty until all of those nodes have answered.
    pub node_ids: BTreeSet<String>,
    /// The newest machine version its program knows.
    pub machine_version: u32,
}

/// The node's identity and its progress with founding or joining. The HTTP handlers read both.
pub struct Bootstrap {
    identity: Mutex<Identity>,
    address: String,
    /// The ids of all configured nodes. Empty until all of them have answered.
    node_ids: Mutex<BTreeSet<String>>,
    waiting: Mutex<Waiting>,
    /// Counts the rounds of a rejoin, so that each round asks another member.
    rounds: AtomicUsize,
}

/// Why the node does not serve yet.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Waiting {
    /// True if the node waits to join an existing cluster, and false if it waits for a cluster to be founded.
    pub joining: bool,
    /// What it waits for.
    pub why: String,
}

impl Waiting {
    /// The node waits for a cluster to be founded.
    fn for_founding(why: impl Into<String>) -> Waiting {
        Waiting { joining: false, why: why.into() }
    }

    /// The node waits to join an existing cluster.
    fn for_joining(why: String) -> Waiting {
        Waiting { joining: true, why }
    }
}

impl Bootstrap {
    pub fn new(identity: Identity, config: &Config) -> Arc<Bootstrap> {
        Arc::new(Bootstrap {
            identity: Mutex::new(identity),
            address: config.address(),
            node_ids: Mutex::default(),
            rounds: AtomicUsize::new(0),
            waiting: Mutex::new(Waiting { joining: false, why: api::start::STARTING.into() }),
        })
    }

    /// What this node tells about itself.
    pub fn card(&self) -> IdentityCard {
        let identity = self.identity.lock();
        let stage = if identity.founded() {
            Stage::Founded
        } else if identity.founding().is_some() {
            Stage::Accepted
        } else {
            Stage::Uninitialised
        };
        IdentityCard {
            node_id: identity.node_id().into(),
            incarnation: identity.incarnation().into(),
            address: self.address.clone(),
            boot_nonce: identity.boot_nonce,
            stage,
            founding: identity.founding().cloned(),
            node_ids: self.node_ids.lock().clone(),
            machine_version: MACHINE_VERSION,
        }
    }

    /// How often this node was started.
    pub fn boot_counter(&self) -> u64 {
        self.identity.lock().boot_counter()
    }

    /// The members as they were seen at the last stop.
    pub fn known(&self) -> KnownMembers {
        self.identity.lock().known().clone()
    }

    /// Notes the members for the next start.
    pub fn set_known(&self, known: KnownMembers) {
        if let Err(error) = self.identity.lock().set_known(known) {
            program::passing!(warn, %error, "can't save the member list for the next start; the log still has it");
        }
    }

    /// The boot counter and boot nonce of the newest process of this peer that this node has seen.
    pub fn boot_of(&self, raft_id: u64) -> Option<(u64, Option<u64>)> {
        self.identity.lock().boot_of(raft_id)
    }

    /// Saves a peer's boot counter and boot nonce, so that this node can tell if the peer later starts from an older
    /// copy of its data directory.
    pub fn note_boot(&self, raft_id: u64, boot: (u64, u64)) {
        if let Err(error) = self.identity.lock().note_boot(raft_id, boot) {
            program::passing!(warn, %error, "can't save a peer's boot counter");
        }
    }

    /// Why the node does not serve yet.
    pub fn waiting(&self) -> Waiting {
        self.waiting.lock().clone()
    }

    /// Answers a founder: durably accepts its record, or says why not.
    pub fn accept(&self, founding: &Founding) -> Result<(), String> {
        let fault = |m: &Member| fault_of_member(&m.node_id, &m.incarnation, &m.address);
        if let Some(why) = founding.members.iter().find_map(fault) {
            return Err(format!("the bootstrap record names an invalid member: {why}"));
        }
        let mut identity = self.identity.lock();
        let listed = founding.members.iter().find(|m| m.node_id == identity.node_id());
        match listed {
            Some(member) if member.incarnation == identity.incarnation() => identity.accept(founding),
            Some(_) => {
                Err(format!("the bootstrap record names another incarnation of node {}", identity.node_id()))
            }
            None => Err(format!("the bootstrap record does not name node {}", identity.node_id())),
        }
    }

    /// Founds or joins a cluster, and returns its founding record once this node is a member. A node that is a member
    /// already only checks that it does not run on a copy of another node's data.
    pub async fn found(
        &self,
        config: &Config,
        outbound: &Outbound,
    ) -> Result<Founding, crate::raft::DataError> {
        let was_founded = self.identity.lock().founded();
        if was_founded {
            self.refuse_a_copy_with_retries(outbound).await?;
        }

        let founding = self.found_or_join(config, outbound).await?;

        if let Some(warning) = self.home().and_then(|(_, members)| redundancy_warning(config, &members)) {
            program::passing!(warn, "{warning}");
        }
        let incarnation = self.identity.lock().incarnation().to_owned();
        if !was_founded && founding.members.iter().any(|m| m.incarnation == incarnation) {
            program::passing!(warn,
                cluster_id = %founding.cluster_id,
                nodes = founding.members.iter().map(|m| m.node_id.as_str()).collect::<Vec<_>>().join(", "),
                "bootstrapped a new, empty cluster, because none of its nodes had data. If there was a cluster here before: stop all nodes, then start them with the directories that hold its data, or restore a backup (coordinator restore --quarantine-existing)"
            );
        }
        Ok(founding)
    }

    /// Retries `refuse_a_copy` for a few seconds, because a node that has moved may start while its process at the
    /// old address is still ending.
    async fn refuse_a_copy_with_retries(&self, outbound: &Outbound) -> Result<(), crate::raft::DataError> {
        for _ in 0..COPY_CHECKS {
            if self.refuse_a_copy(outbound).await.is_ok() {
                return Ok(());
            }
            tokio::time::sleep(COPY_CHECK_INTERVAL).await;
        }
        self.refuse_a_copy(outbound).await
    }

    /// Fails if another process with this node's incarnation answers at the node's former address.
    ///
    /// This node then runs on a copy of a data directory or of a whole machine. A copy must not run beside the
    /// original, because each would lead its own cluster and run every task. A node that has really moved finds no
    /// such process.
    async fn refuse_a_copy(&self, outbound: &Outbound) -> Result<(), crate::raft::DataError> {
        let own_card = self.card();
        let known =
            self.known().members.into_iter().chain(own_card.founding.iter().flat_map(|f| f.members.clone()));
        let mut at_former_address =
            known.filter(|m| m.incarnation == own_card.incarnation && m.address != own_card.address);
        let Some(Member { address, .. }) = at_former_address.next() else { return Ok(()) };
        match card_at(outbound, &address).await {
            Ok(card)
                if card.incarnation == own_card.incarnation && card.boot_nonce != own_card.boot_nonce =>
            {
                Err(crate::raft::DataError::Damaged {
                    path: identity_path(),
                    why: format!(
                        "is a copy: the node at {address} is running on the original, and both would run every task. To start a second cluster, restore a backup (coordinator restore)"
                    ),
                })
            }
            _ => Ok(()),
        }
    }

    /// Repeats rounds of asking the peers until this node is in a cluster. A single node founds one at once.
    async fn found_or_join(
        &self,
        config: &Config,
        outbound: &Outbound,
    ) -> Result<Founding, crate::raft::DataError> {
        if !config.enable_redundancy && self.identity.lock().rejoins().is_none() {
            return self.found_alone();
        }
        let not_joined = Reason::NotJoined.about("");
        loop {
            match self.round(config, outbound).await {
                Ok(founding) => {
                    not_joined.clear();
                    self.identity.lock().set_founded()?;
                    return Ok(founding);
                }
                Err(waiting) => {
                    not_joined.raise_quietly(
                        format!("not a member of a cluster yet: {}", waiting.why),
                        "Start the other nodes. If they run, check this node's config with --check-peers.",
                    );
                    *self.waiting.lock() = waiting;
                }
            }
            tokio::time::sleep(PAUSE).await;
        }
    }

    /// Founds a cluster with this node as its only member, unless the node already has a founding record.
    fn found_alone(&self) -> Result<Founding, crate::raft::DataError> {
        let mut identity = self.identity.lock();
        let founding = match identity.founding() {
            Some(accepted) => accepted.clone(),
            None => {
                let member = Member {
                    node_id: identity.node_id().into(),
                    incarnation: identity.incarnation().into(),
                    address: self.address.clone(),
                };
                let founding = Founding {
                    cluster_id: random_hex()?,
                    members: vec![member],
                    machine_version: MACHINE_VERSION,
                    restored_from: None,
                };
                identity
                    .accept(&founding)
                    .map_err(|why| crate::raft::DataError::Damaged { path: identity_path(), why })?;
                founding
            }
        };
        identity.set_founded()?;
        Ok(founding)
    }

    /// Makes one attempt to found or join a cluster. Returns the founding record once this node is a member, or else
    /// what the node waits for.
    async fn round(&self, config: &Config, outbound: &Outbound) -> Result<Founding, Waiting> {
        let own_card = self.card();
        if own_card.stage == Stage::Founded
            && let Some(founding) = own_card.founding
        {
            return Ok(founding);
        }

        // A node that rejoins asks the members that it remembers first, because the config may name none of them.
        if let Some((contact, member_card)) = self.remembered_member(&own_card, outbound).await {
            // If this node has the cluster's record already, an earlier attempt to join has succeeded.
            if let Some(accepted) = &own_card.founding
                && member_card.founding.as_ref() == Some(accepted)
            {
                return Ok(accepted.clone());
            }
            return self.join(&contact, &own_card, outbound).await;
        }

        let survey = ask_all(config, &own_card, outbound).await?;

        // A node that has accepted a record can only go on with that record.
        if let Some(founding) = &own_card.founding {
            return self.complete_founding(founding, &own_card, &survey.answers, outbound).await;
        }

        // A node that knows of an existing cluster, from its peers or from its own past, must not found another.
        if let Some(contact) = cluster_of_the_others(&own_card, &survey.answers)? {
            return self.join(&contact, &own_card, outbound).await;
        }
        if let Some(cluster_id) = self.identity.lock().rejoins() {
            return Err(Waiting::for_joining(format!(
                "waiting for a member of cluster {cluster_id} to answer, so that this node can rejoin it"
            )));
        }

        // A silent peer may hold a cluster's data, so founding needs an answer from every peer.
        if !survey.silent.is_empty() {
            return Err(Waiting::for_founding(format!("waiting for {}", survey.silent.join(", "))));
        }

        // From here on, this node's card shows the peers which nodes it is configured with.
        let mut node_ids: BTreeSet<String> = survey.answers.keys().cloned().collect();
        node_ids.insert(own_card.node_id.clone());
        *self.node_ids.lock() = node_ids.clone();
        check_may_found(&own_card, &node_ids, &survey)?;

        let founding = new_founding(&own_card, &survey)?;
        self.identity.lock().accept(&founding).map_err(Waiting::for_founding)?;
        tracing::info!(cluster_id = %founding.cluster_id, members = founding.members.len(), "bootstrapping a cluster");
        self.complete_founding(&founding, &self.card(), &survey.answers, outbound).await
    }

    /// Asks a member of an existing cluster to add this node, and saves that cluster's founding record.
    async fn join(
        &self,
        contact: &Contact,
        own_card: &IdentityCard,
        outbound: &Outbound,
    ) -> Result<Founding, Waiting> {
        let cluster_id = contact.cluster_id.as_str();
        let address = contact.address.as_str();
        if let Some(before) = self.identity.lock().rejoins()
            && before != cluster_id
        {
            return Err(Waiting::for_joining(format!(
                "this node was in cluster {before}, but its peers are in cluster {cluster_id}: to join that one, start the node with an empty data directory"
            )));
        }

        let asked = crate::raft::join::ask(outbound, address, &own_request(own_card)).await;
        let welcome = asked
            .map_err(|why| Waiting::for_joining(format!("waiting to join cluster {cluster_id}: {why}")))?;
        if welcome.founding.cluster_id != cluster_id {
            return Err(Waiting::for_joining(format!(
                "{address} belongs to cluster {}",
                welcome.founding.cluster_id
            )));
        }

        let mut identity = self.identity.lock();
        identity.set_known(welcome.known).map_err(|e| Waiting::for_joining(e.to_string()))?;
        identity.accept(&welcome.founding).map_err(Waiting::for_joining)?;
        tracing::info!(cluster_id, "joined the cluster as a learner");
        Ok(welcome.founding)
    }

    /// True while the node asks to be taken into the cluster that an earlier incarnation was in.
    pub fn rejoins(&self) -> bool {
        let identity = self.identity.lock();
        identity.rejoins().is_some() && !identity.founded()
    }

    /// See [`Identity::has_participated`].
    pub fn has_participated(&self) -> bool {
        self.identity.lock().has_participated()
    }

    /// See [`Identity::retake_directory`].
    pub fn retake_directory(&self) -> Result<bool, crate::raft::DataError> {
        self.identity.lock().retake_directory()
    }

    /// Whether the identity file `file` differs from what the node last wrote. The file is read without the
    /// identity's lock, which status requests also take.
    pub fn identity_differs(&self, file: &std::path::Path) -> bool {
        let written = self.identity.lock().written().to_vec();
        crate::raft::identity::differs(file, &written)
    }

    /// See [`Identity::rewrite`].
    pub fn rewrite_identity(&self) -> Result<(), crate::raft::DataError> {
        self.identity.lock().rewrite()
    }

    /// See [`Identity::home`].
    pub fn home(&self) -> Option<(String, Vec<Member>)> {
        self.identity.lock().home()
    }

    /// Notes that `member` lists this node as a member of the cluster `cluster_id`, so that this node joins that
    /// cluster. Does nothing if this node has accepted a founding record, is rejoining another cluster, or already
    /// knows `member`.
    pub fn bind_to_cluster(&self, cluster_id: &str, member: Member) -> Result<(), crate::raft::DataError> {
        let mut identity = self.identity.lock();
        let mut members = identity.known().members.clone();
        if identity.founding().is_some()
            || identity.rejoins().is_some_and(|rejoining| rejoining != cluster_id)
            || members.contains(&member)
        {
            return Ok(());
        }
        program::passing!(
            warn,
            cluster_id,
            peer = member.node_id,
            "a cluster lists this empty node as a member; joining it"
        );
        members.truncate(MAX_MEMBERS);
        members.insert(0, member);
        identity.bind_to_cluster(cluster_id, members)
    }

    /// If this node is rejoining a cluster, finds a remembered member of that cluster that answers. Returns how to
    /// reach that member, and its card.
    async fn remembered_member(
        &self,
        own_card: &IdentityCard,
        outbound: &Outbound,
    ) -> Option<(Contact, IdentityCard)> {
        let (cluster_id, members) = self.home()?;
        if !self.rejoins() {
            return None;
        }

        let others = members.into_iter().filter(|member| member.node_id != own_card.node_id);
        let asked = others.map(|member| async move {
            let card = card_at(outbound, &member.address).await.ok()?;
            Some(Answer { address: member.address, card })
        });
        let mut answers: Vec<Answer> =
            futures_util::future::join_all(asked).await.into_iter().flatten().collect();
        answers.retain(|Answer { card, .. }| {
            card.stage == Stage::Founded && card.founding.as_ref().is_some_and(|f| f.cluster_id == cluster_id)
        });

        // Each round picks the next member, because one that answers may still be failed or cut off.
        let round = self.rounds.fetch_add(1, Ordering::Relaxed);
        if answers.is_empty() {
            return None;
        }
        let position = round % answers.len();
        let Answer { address, card } = answers.swap_remove(position);
        Some((Contact { cluster_id, address }, card))
    }

    /// Gives the node a new incarnation that joins the old one's cluster; see [`Identity::renew`].
    pub fn renew(&self, why: &str) -> Result<(), crate::raft::DataError> {
        *self.node_ids.lock() = BTreeSet::new();
        self.identity.lock().renew(why)
    }

    /// Continues after this node has accepted a founding record. The founder asks every other member to accept
    /// it, and the others wait until a peer reports that the cluster is founded.
    async fn complete_founding(
        &self,
        founding: &Founding,
        own_card: &IdentityCard,
        answers: &BTreeMap<String, Answer>,
        outbound: &Outbound,
    ) -> Result<Founding, Waiting> {
        let has_this_record = |card: &IdentityCard| card.founding.as_ref() == Some(founding);
        if answers.values().any(|peer| peer.card.stage == Stage::Founded && has_this_record(&peer.card)) {
            return Ok(founding.clone());
        }

        // The members are sorted by id, so the first one is the founder.
        let is_founder = founding.members.first().is_some_and(|first| first.node_id == own_card.node_id);
        if !is_founder {
            return Err(Waiting::for_founding("waiting for every member to accept the bootstrap record"));
        }

        for member in founding.members.iter().filter(|m| m.node_id != own_card.node_id) {
            let Some(Answer { address, card }) = answers.get(&member.node_id) else {
                return Err(Waiting::for_founding(format!(
                    "waiting for node {} to accept the bootstrap record",
                    member.node_id
                )));
            };
            if has_this_record(card) {
                continue;
            }

            let answer = outbound.post(address, FOUND_PATH, founding, Some(ANSWER_LIMIT)).await;
            let refused = match answer {
                Ok(answer) if answer.status().is_success() => continue,
                Ok(answer) => client::body::json::<api::Problem>(answer)
                    .await
                    .map_or_else(|e| e.to_string(), |p| p.detail),
                Err(e) => e.to_string(),
            };
            return Err(Waiting::for_founding(format!(
                "node {} did not accept the bootstrap record: {refused}",
                member.node_id
            )));
        }
        Ok(founding.clone())
    }
}

/// Succeeds if this node is the founder, and every peer has confirmed that it is configured with the same `node_ids`.
fn check_may_found(
    own_card: &IdentityCard,
    node_ids: &BTreeSet<String>,
    survey: &Survey,
) -> Result<(), Waiting> {
    for Answer { address, card } in survey.answers.values() {
        if !card.node_ids.is_empty() && card.node_ids != *node_ids {
            return Err(Waiting::for_founding(format!(
                "node {} at {address} is configured with the nodes {:?}, this one with {:?}: fix `peers` in their configs",
                card.node_id, card.node_ids, node_ids
            )));
        }
    }

    // Only the node with the lowest id writes the founding record, so there can't be two records.
    if node_ids.first() != Some(&own_card.node_id) {
        return Err(Waiting::for_founding(format!(
            "waiting for node {} to bootstrap the cluster",
            node_ids.first().cloned().unwrap_or_default()
        )));
    }

    // A peer with an empty list has not reached all of its own peers yet, so its list may still turn out to differ.
    for Answer { address, card } in survey.answers.values() {
        if card.node_ids.is_empty() {
            return Err(Waiting::for_founding(format!(
                "waiting for node {} at {address} to reach its peers",
                card.node_id
            )));
        }
    }
    Ok(())
}

/// Builds the founding record of a new cluster, whose members are this node and the peers that answered.
fn new_founding(own_card: &IdentityCard, survey: &Survey) -> Result<Founding, Waiting> {
    let peer_cards = || survey.answers.values().map(|answer| &answer.card);
    let mut members: Vec<Member> = peer_cards()
        .chain([own_card])
        .map(|card| Member {
            node_id: card.node_id.clone(),
            incarnation: card.incarnation.clone(),
            address: card.address.clone(),
        })
        .collect();
    members.sort_by(|a, b| a.node_id.cmp(&b.node_id));

    let cluster_id = random_hex().map_err(|e| Waiting::for_founding(e.to_string()))?;

    // A new cluster has no earlier release to go back to, so it has every feature that all its founders support.
    let machine_version = peer_cards().map(|card| card.machine_version).fold(MACHINE_VERSION, u32::min);
    Ok(Founding { cluster_id, members, machine_version, restored_from: None })
}

/// Asks the node at `address` who it is.
pub async fn card_at(outbound: &Outbound, address: &str) -> Result<IdentityCard, PeerError> {
    let answer = outbound.get(address, IDENTITY_PATH, Some(ANSWER_LIMIT)).await?;
    Ok(client::body::json(answer.error_for_status()?).await?)
}

/// The warning for a member of a larger cluster whose config describes a single node.
pub fn redundancy_warning(config: &Config, members: &[Member]) -> Option<String> {
    let others: BTreeSet<&str> =
        members.iter().filter(|m| m.node_id != config.node_id).map(|m| m.address.as_str()).collect();
    if config.enable_redundancy || others.is_empty() {
        return None;
    }
    Some(format!(
        "`enable_redundancy` is false, but this node is one of {} members: if it loses its disk while the others can't reach it, it founds a second cluster. Set `enable_redundancy` to true and `peers` to {}",
        others.len() + 1,
        Vec::from_iter(others.iter().copied()).join(",")
    ))
}

fn identity_path() -> std::path::PathBuf {
    "identity.json".into()
}

#[cfg(test)]
mod tests {
    use super::survey::{OwnEntry, fault_of_own_entries};
    use super::*;
    use coordinator_telemetry::ring::{LogRing, RingLayer};
    use tracing_subscriber::prelude::*;

    #[test]
    fn names_of_others_that_lead_here_found_no_cluster() {
        let folder = tempfile::tempdir().unwrap();
        let object = serde_json::json!({"node_id": "n1", "host": "a", "data_dir": folder.path()});
        let config: Config = serde_json::from_value(object).unwrap();
        let own_card = Bootstrap::new(Identity::open(folder.path(), "n1").unwrap(), &config).card();
        let sound = |itself: &[(&str, bool)], is_alone| {
            let own_entries: Vec<OwnEntry> = itself
                .iter()
                .map(|(address, is_meant)| OwnEntry {
                    address: (*address).to_owned(),
                    may_mean_this_node: *is_meant,
                })
                .collect();
            fault_of_own_entries(&own_card, &own_entries, is_alone).is_none()
        };
        assert!(sound(&[], false) && sound(&[("a:8080", true)], true), "the list names the node");
        assert!(sound(&[("a.example:8080", true)], false), "by another name");
        assert!(!sound(&[("b:8080", true)], true), "the only other node seems to be this one");
        assert!(!sound(&[("b:8080", false)], false), "the config says that it is another");
        assert!(!sound(&[("b:8080", true), ("c:8080", true)], false));
    }

    #[tokio::test]
    async fn a_copy_does_not_start_beside_the_original() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let (folder, copy) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let config = |folder: &std::path::Path, port: u16| -> Config {
            let object = serde_json::json!({"node_id": "n1", "host": "127.0.0.1", "port": port, "data_dir": folder, "enable_redundancy": false});
            serde_json::from_value(object).unwrap()
        };
        let start = async |folder: &std::path::Path, port: u16| {
            let config = config(folder, port);
            let bootstrap = Bootstrap::new(Identity::open(folder, "n1").unwrap(), &config);
            let founded = bootstrap.found(&config, &Outbound::new(None, None).unwrap()).await;
            founded.map(|_| bootstrap)
        };
        let original = start(folder.path(), port).await.unwrap();
        std::fs::copy(folder.path().join("identity.json"), copy.path().join("identity.json")).unwrap();
        let card = original.card();
        let told = axum::routing::get(move || std::future::ready(axum::Json(card.clone())));
        let served =
            tokio::spawn(axum::serve(listener, axum::Router::new().route(IDENTITY_PATH, told)).into_future());
        let why = start(copy.path(), port ^ 1).await.err().unwrap().to_string();
        assert!(why.contains(&format!("127.0.0.1:{port}")) && why.contains("coordinator restore"), "{why}");
        served.abort();
        let _ = served.await;
        assert!(start(copy.path(), port ^ 1).await.is_ok(), "it moved");
    }

    #[tokio::test]
    async fn a_cluster_that_begins_empty_says_so_once() {
        let folder = tempfile::tempdir().unwrap();
        let object = serde_json::json!({"node_id": "n1", "host": "h", "data_dir": folder.path(), "enable_redundancy": false});
        let config: Config = serde_json::from_value(object).unwrap();
        let ring = LogRing::default();
        let _logged = tracing_subscriber::registry().with(RingLayer::new(ring.clone())).set_default();
        for start in 1..3 {
            let bootstrap = Bootstrap::new(Identity::open(folder.path(), "n1").unwrap(), &config);
            let founding = bootstrap.found(&config, &Outbound::new(None, None).unwrap()).await.unwrap();
            let lines = ring.read(None, tracing::Level::WARN, 100).lines;
            assert_eq!(lines.len(), 1, "start {start}: {lines:?}");
            assert_eq!(lines[0].fields["cluster_id"], founding.cluster_id);
            assert!(lines[0].message.contains("bootstrapped a new, empty cluster"), "{lines:?}");
        }
    }
}
