//! PURE. Compares the nodes' logs and states, but only at log indexes that both nodes of a pair have applied.
//!
//! Every checkpoint has two hashes: the *chain* over the applied log, and the *checksum* of the state machine.
//! Different chains mean that the logs differ. Equal chains with different checksums mean that the same log produced two
//! states. A node is called wrong only if a majority of the voters agrees on another hash.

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

/// A disagreement between nodes about the hashes at one index.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Dissent {
    pub index: u64,
    /// Each hash with the nodes that report it (a *camp*), the largest group first.
    pub camps: Vec<(String, Vec<String>)>,
    /// The nodes outside the camp that has a majority of the voters. None if no camp is that large, because then it is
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
    // Index 0 is not compared: no entry produced that state, and it is empty until a starting node has loaded its founders.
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

/// The current disagreements of this kind.
///
/// Two nodes disagree if they differ at the highest index that both remember. A difference at a lower index only has
/// been repaired since.
///
/// A third node may not remember that index. So the search for the wrong nodes goes down from there, to the first index
/// at which a majority of the voters agrees against one of the nodes. If two of the remaining nodes also differ, that is
/// a separate disagreement.
pub fn dissents(view: &ClusterView, kind: DissentIn) -> Vec<Dissent> {
    let unequal = |pair: &&PairComparison| {
        matches!(
            (&pair.agreement, kind),
            (Agreement::LogUnequal { .. }, DissentIn::Log)
                | (Agreement::StateUnequal { .. }, DissentIn::State)
        )
    };
    let mut pairs: Vec<&PairComparison> = view.checksums.iter().filter(unequal).collect();
    if pairs.is_empty() {
        return Vec::new();
    }

    let all = hashes_of_reporting(&view.nodes);
    let mut found = Vec::new();
    while let Some(top) = pairs.iter().filter_map(|pair| pair.agreement.index()).max() {
        let dissent = find_wrong_nodes(view, &all, &pairs, top, kind);

        // Drop the pairs that the wrong nodes explain. If they explain none, another pass would decide the same.
        let unexplained = pairs.len();
        let wrong = dissent.minority.as_deref().unwrap_or_default();
        pairs.retain(|pair| !wrong.contains(&pair.a) && !wrong.contains(&pair.b));
        if pairs.len() == unexplained {
            pairs.clear();
        }
        found.push(dissent);
    }
    found
}

/// Decides which nodes of these pairs are wrong. `top` is the highest index at which one of the pairs differs.
fn find_wrong_nodes(
    view: &ClusterView,
    all: &[NodeHashes],
    pairs: &[&PairComparison],
    top: u64,
    kind: DissentIn,
) -> Dissent {
    let mut indexes: Vec<u64> =
        all.iter().flat_map(|entry| entry.hashes.range(..=top).map(|(i, _)| *i)).collect();
    indexes.sort_unstable();
    indexes.dedup();

    let in_question = |node: &String| pairs.iter().any(|pair| pair.a == *node || pair.b == *node);
    let decided =
        indexes.iter().rev().map(|index| camps_at(view, all, *index, kind)).find(|dissent| {
            dissent.minority.as_ref().is_some_and(|minority| minority.iter().any(in_question))
        });
    decided.unwrap_or_else(|| camps_at(view, all, top, kind))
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
