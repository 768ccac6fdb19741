//! PURE. Finds the state on which a majority agrees, and checks this node's log and the fetched snapshot against
//! it.
//!
//! A *checkpoint* is the checksum that a node's state had at an earlier index. The *log chain* is a running hash of the
//! log's entries.

use api::cluster::StateChecksum;
use coordinator_core::machine::Machine;
use serde::{Deserialize, Serialize};

/// What a majority agrees on.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct MajorityState {
    pub nodes: Vec<String>,
    /// The log index at which these nodes agree. Each of them has applied it.
    pub index: u64,
    pub checksum: String,
    /// The running hash of the log entries up to `index`.
    pub log_chain: String,
}

/// Finds the newest state on which more than half of the `voters` agree. `answers` has each peer's id and checksums.
///
/// The peers' checkpoints are tried first, because a snapshot that is taken a moment later can be verified only
/// against a checkpoint. The peers' current states count only if no checkpoint has a majority.
pub(super) fn majority(voters: usize, answers: &[(String, StateChecksum)]) -> Result<MajorityState, String> {
    let mut at_checkpoints = Vec::new();
    let mut all_states = Vec::new();
    for (node, sums) in answers {
        for checkpoint in &sums.checkpoints {
            let state = State {
                index: checkpoint.index,
                checksum: &checkpoint.checksum,
                log_chain: &checkpoint.log_chain,
            };
            at_checkpoints.push((state, node.as_str()));
        }
        let current =
            State { index: sums.applied_index, checksum: &sums.checksum, log_chain: &sums.log_chain };
        all_states.push((current, node.as_str()));
    }
    all_states.extend(&at_checkpoints);

    newest_agreed(voters, at_checkpoints).or_else(|| newest_agreed(voters, all_states)).ok_or_else(|| {
        let names: Vec<&str> = answers.iter().map(|(node, _)| node.as_str()).collect();
        format!(
            "no majority of the {voters} voters agrees on a state at one index (answers came from: {}); nothing is replaced",
            if names.is_empty() { "nobody".to_owned() } else { names.join(", ") }
        )
    })
}

/// A state that a node reports. States are ordered by their index first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct State<'a> {
    index: u64,
    checksum: &'a str,
    log_chain: &'a str,
}

/// The state with the highest index that more than half of the `voters` report. Each report is a state, and the id of
/// a node that had this state.
fn newest_agreed(voters: usize, mut reports: Vec<(State<'_>, &str)>) -> Option<MajorityState> {
    reports.sort();
    reports.dedup();

    let mut groups = reports.chunk_by(|(one, _), (other, _)| one == other);
    let agreeing = groups.rfind(|group| group.len() * 2 > voters)?;
    let (state, _) = agreeing[0];
    Some(MajorityState {
        nodes: agreeing.iter().map(|&(_, node)| node.to_owned()).collect(),
        index: state.index,
        checksum: state.checksum.to_owned(),
        log_chain: state.log_chain.to_owned(),
    })
}

/// Describes how this node's log chain differs from the majority's. Returns `None` if the chains are equal, or if
/// this node has no chain for the agreed index.
pub(super) fn log_differs(own: &StateChecksum, agreed: &MajorityState) -> Option<String> {
    let mut points = own.checkpoints.iter().map(|c| (c.index, &c.log_chain)).collect::<Vec<_>>();
    points.push((own.applied_index, &own.log_chain));
    let (_, chain) = points.into_iter().find(|(index, _)| *index == agreed.index)?;
    (*chain != agreed.log_chain).then(|| {
        format!(
            "at index {} this node's log chain is {chain}, the majority's {}",
            agreed.index, agreed.log_chain
        )
    })
}

/// Checks that the fetched machine has the majority's checksum, as its current state or at a checkpoint.
pub(super) fn confirm(machine: &Machine, agreed: &MajorityState) -> Result<(), String> {
    let sums = machine.state_checksum();
    let matches_current_state = sums.applied_index == agreed.index
        && sums.checksum == agreed.checksum
        && sums.log_chain == agreed.log_chain;
    let matches_checkpoint = sums
        .checkpoints
        .iter()
        .any(|c| c.index == agreed.index && c.checksum == agreed.checksum && c.log_chain == agreed.log_chain);

    if matches_current_state || matches_checkpoint {
        Ok(())
    } else {
        Err(format!(
            "the snapshot at index {} lacks checksum {} at index {}, on which the majority agrees",
            sums.applied_index, agreed.checksum, agreed.index
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use api::cluster::CheckpointRecord;

    fn sums(points: &[(u64, &str)]) -> StateChecksum {
        let (last, before) = points.split_last().unwrap();
        let record = |(index, text): &(u64, &str)| CheckpointRecord {
            index: *index,
            checksum: (*text).into(),
            log_chain: format!("log-{index}"),
        };
        StateChecksum {
            checksum: last.1.into(),
            applied_index: last.0,
            term: 1,
            log_chain: format!("log-{}", last.0),
            checkpoints: before.iter().map(record).collect(),
            integrity: None,
        }
    }

    fn told(nodes: &[(&str, &[(u64, &str)])]) -> Vec<(String, StateChecksum)> {
        nodes.iter().map(|(id, points)| ((*id).to_owned(), sums(points))).collect()
    }

    #[test]
    fn divergence_blames_the_minority() {
        let told = told(&[
            ("n2", &[(256, "a"), (512, "b"), (600, "c")]),
            ("n3", &[(256, "a"), (512, "b"), (700, "d")]),
        ]);
        let agreed = majority(3, &told).unwrap();
        assert_eq!((agreed.index, agreed.checksum.as_str()), (512, "b"));
        assert_eq!(agreed.nodes, ["n2", "n3"]);
    }

    /// While much is written, two nodes that happen to be at one index are past it in a moment.
    #[test]
    fn what_is_remembered_goes_before_where_they_stand() {
        let told = told(&[
            ("n2", &[(256, "a"), (512, "b"), (600, "c")]),
            ("n3", &[(256, "a"), (512, "b"), (600, "c")]),
        ]);
        assert_eq!(majority(3, &told).unwrap().index, 512);
    }

    #[test]
    fn without_a_majority_nothing_is_replaced() {
        let one = told(&[("n2", &[(256, "a"), (512, "b")])]);
        assert!(majority(3, &one).unwrap_err().contains("no majority of the 3 voters"));
        let differ = told(&[("n2", &[(256, "a"), (512, "b")]), ("n3", &[(256, "x"), (512, "y")])]);
        assert!(majority(3, &differ).is_err());
        assert!(majority(3, &[]).unwrap_err().contains("nobody"));
        // One node's checkpoint and present state at one index are one voice.
        let twice = told(&[("n2", &[(512, "b"), (512, "b")])]);
        assert!(majority(3, &twice).is_err());
    }

    #[test]
    fn a_log_of_another_chain_is_not_kept() {
        let agreed = majority(3, &told(&[("n2", &[(512, "b")]), ("n3", &[(512, "b")])])).unwrap();
        assert_eq!(log_differs(&sums(&[(512, "other state")]), &agreed), None);
        assert_eq!(log_differs(&sums(&[(511, "other state")]), &agreed), None);
        let mut own = sums(&[(512, "b")]);
        own.log_chain = "torn".into();
        assert!(log_differs(&own, &agreed).unwrap().contains("torn"));
    }
}
