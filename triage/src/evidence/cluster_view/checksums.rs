//! PURE. Compares the nodes' logs and states, but only at log indexes that both nodes of a pair have applied.
//!
//! Every checkpoint has two hashes: the *chain* over the applied log, and the *checksum* of the state machine.
//! Different chains mean that the logs differ. Equal chains with different checksums mean that the same log produced two
//! states.
//!
//! A *dissent* is such a difference at one index. The nodes that report the same hash there form a *camp*. If one camp
//! has a majority of the voters, the nodes of the other camps are the *minority*, and count as wrong.

use super::{ClusterView, NodeView, reporting};
use api::cluster::Report;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// What a comparison of two nodes gave.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", tag = "is")]
pub enum Agreement {
    /// Chain and checksum are equal at the highest index both passed.
    Equal { index: u64 },
    /// The logs are equal, the states are not.
    StateUnequal {
        /// The highest index where that shows.
        index: u64,
    },
    /// The logs are not equal.
    LogUnequal {
        /// The highest index where that shows.
        index: u64,
    },
    /// There is no index that both remember, or they are of different clusters.
    NotComparable { why: String },
}

impl Agreement {
    /// The index that was compared.
    pub const fn index(&self) -> Option<u64> {
        match self {
            Agreement::Equal { index }
            | Agreement::StateUnequal { index }
            | Agreement::LogUnequal { index } => Some(*index),
            Agreement::NotComparable { .. } => None,
        }
    }
}

/// Two nodes, compared.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PairComparison {
    pub a: String,
    pub b: String,
    /// What came of it.
    pub agreement: Agreement,
}

/// Which of the two hashes differs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DissentIn {
    /// The chain over the log.
    Log,
    /// The machine's checksum, with equal chains.
    State,
}

/// A difference between the nodes' hashes at one index.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Dissent {
    pub index: u64,
    /// Each hash with the nodes that report it, the largest camp first.
    pub camps: Vec<(String, Vec<String>)>,
    /// The nodes outside the camp that has a majority of the voters. `None` if no camp is that large, because then it is
    /// unknown which camp is right.
    pub minority: Option<Vec<String>>,
}

/// The chain and the checksum, by log index.
type Hashes<'a> = BTreeMap<u64, (&'a str, &'a str)>;

/// A reporting node and its hashes.
struct NodeHashes<'a> {
    node: &'a NodeView,
    report: &'a Report,
    hashes: Hashes<'a>,
}

/// One node's hashes, at its checkpoints and at its applied index.
fn hashes_of(report: &Report) -> Hashes<'_> {
    let state = &report.state_checksum;
    let mut hashes: BTreeMap<u64, (&str, &str)> =
        state.checkpoints.iter().map(|c| (c.index, (c.log_chain.as_str(), c.checksum.as_str()))).collect();
    hashes.insert(state.applied_index, (&state.log_chain, &state.checksum));
    // Index 0 is not compared. No entry produced that state, and it changes while a starting node loads the list of the
    // cluster's first members.
    hashes.remove(&0);
    hashes
}

fn hashes_of_reporting(nodes: &[NodeView]) -> Vec<NodeHashes<'_>> {
    reporting(nodes).map(|(node, report)| NodeHashes { node, report, hashes: hashes_of(report) }).collect()
}

/// With more reporting nodes than this, each node is compared with one reference node instead of with all others.
const MAX_PAIRED_NODES: usize = 16;

/// Compares every pair of reporting nodes. With more than [`MAX_PAIRED_NODES`], compares each node with `reference`.
pub(super) fn compare_all(nodes: &[NodeView], reference: Option<&str>) -> Vec<PairComparison> {
    let all = hashes_of_reporting(nodes);
    let pair = |a: &NodeHashes, b: &NodeHashes| PairComparison {
        a: a.node.name().to_owned(),
        b: b.node.name().to_owned(),
        agreement: compare(a, b),
    };

    if all.len() > MAX_PAIRED_NODES {
        let Some(one) = all.iter().find(|entry| Some(entry.node.name()) == reference) else {
            return Vec::new();
        };
        let others = all.iter().filter(|other| other.node.address != one.node.address);
        return others.map(|other| pair(one, other)).collect();
    }

    let mut pairs = Vec::new();
    for (i, a) in all.iter().enumerate() {
        pairs.extend(all[i + 1..].iter().map(|b| pair(a, b)));
    }
    pairs
}

/// Compares two nodes at the highest index for which both have hashes.
fn compare(a: &NodeHashes, b: &NodeHashes) -> Agreement {
    if a.report.status.cluster_id.is_none() || a.report.status.cluster_id != b.report.status.cluster_id {
        return Agreement::NotComparable { why: "not of one cluster".into() };
    }

    let mut common =
        a.hashes.iter().rev().filter_map(|(index, of_a)| Some((*index, *of_a, *b.hashes.get(index)?)));
    let Some((index, (chain_a, sum_a), (chain_b, sum_b))) = common.next() else {
        return Agreement::NotComparable { why: "no index that both remember".into() };
    };
    if chain_a != chain_b {
        Agreement::LogUnequal { index }
    } else if sum_a != sum_b {
        Agreement::StateUnequal { index }
    } else {
        Agreement::Equal { index }
    }
}

/// The current dissents of this kind.
///
/// Only the pairs of nodes that differ at their highest common index count. If a pair agrees there, any difference at a
/// lower index has been repaired.
///
/// Usually one wrong node explains all those pairs, and there is one dissent. If two of the other nodes differ too, that
/// is a second dissent.
pub fn dissents(view: &ClusterView, kind: DissentIn) -> Vec<Dissent> {
    let unequal = |pair: &&PairComparison| {
        matches!(
            (&pair.agreement, kind),
            (Agreement::LogUnequal { .. }, DissentIn::Log)
                | (Agreement::StateUnequal { .. }, DissentIn::State)
        )
    };
    let mut unexplained: Vec<&PairComparison> = view.checksums.iter().filter(unequal).collect();
    if unexplained.is_empty() {
        return Vec::new();
    }

    let all = hashes_of_reporting(&view.nodes);
    let mut found = Vec::new();
    while let Some(highest_index) = unexplained.iter().filter_map(|pair| pair.agreement.index()).max() {
        let dissent = find_minority(view, &all, &unexplained, highest_index, kind);

        // A pair is explained if one of its nodes is in the minority.
        let count_before = unexplained.len();
        let minority = dissent.minority.as_deref().unwrap_or_default();
        unexplained.retain(|pair| !minority.contains(&pair.a) && !minority.contains(&pair.b));
        found.push(dissent);

        // If this dissent explains no pair, another pass would only find it again.
        if unexplained.len() == count_before {
            break;
        }
    }
    found
}

/// Finds the dissent that shows which nodes of these differing pairs are wrong. `highest_index` is the highest index at
/// which one of the pairs differs.
///
/// Too few voters may remember that index to form a majority. So the search goes down from there, to the first index at
/// which a node of the pairs is in the minority. If there is no such index, the result is the dissent at `highest_index`.
fn find_minority(
    view: &ClusterView,
    all: &[NodeHashes],
    pairs: &[&PairComparison],
    highest_index: u64,
    kind: DissentIn,
) -> Dissent {
    let mut indexes: Vec<u64> =
        all.iter().flat_map(|entry| entry.hashes.range(..=highest_index).map(|(i, _)| *i)).collect();
    indexes.sort_unstable();
    indexes.dedup();

    let is_in_a_pair = |node: &String| pairs.iter().any(|pair| pair.a == *node || pair.b == *node);
    for index in indexes.into_iter().rev() {
        let dissent = camps_at(view, all, index, kind);
        if dissent.minority.iter().flatten().any(is_in_a_pair) {
            return dissent;
        }
    }
    camps_at(view, all, highest_index, kind)
}

/// Groups the nodes by their hashes at `index`, and finds the minority if a majority of the voters agrees.
fn camps_at(view: &ClusterView, all: &[NodeHashes], index: u64, kind: DissentIn) -> Dissent {
    let mut camps: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for NodeHashes { node, hashes, .. } in all {
        let Some((chain, checksum)) = hashes.get(&index) else { continue };
        let camp = match kind {
            DissentIn::Log => (*chain).to_owned(),
            // States are comparable only if the logs are equal, so the chain is part of the key.
            DissentIn::State => format!("{chain}/{checksum}"),
        };
        camps.entry(camp).or_default().push(node.name().to_owned());
    }
    let mut camps: Vec<(String, Vec<String>)> = camps.into_iter().collect();
    camps.sort_by_key(|(_, nodes)| std::cmp::Reverse(nodes.len()));

    let votes = |nodes: &[String]| nodes.iter().filter(|n| view.is_voter(n)).count();
    let majority = view.quorum.majority;
    let majority_camp = camps.iter().position(|(_, nodes)| majority > 0 && votes(nodes) >= majority);
    let minority = majority_camp.map(|majority_camp| {
        let others = camps.iter().enumerate().filter(|(i, _)| *i != majority_camp);
        others.flat_map(|(_, (_, nodes))| nodes.clone()).collect()
    });
    Dissent { index, camps, minority }
}
