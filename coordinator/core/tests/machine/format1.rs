//! Format 1 against golden bytes: a random log, with the checksums and snapshots that release f4b3bc8 made of it.

use coordinator_core::command::{Batch, Command, Stamp};
use coordinator_core::machine::{Limits, Machine};
use proptest::prelude::*;
use std::collections::BTreeSet;
use std::sync::LazyLock;

#[derive(serde::Deserialize)]
struct Step {
    entry: Vec<u8>,
    checksum: u128,
    log_chain: u128,
    snapshot: Option<Vec<u8>>,
}

static HISTORY: LazyLock<Vec<Step>> =
    LazyLock::new(|| postcard::from_bytes(&std::fs::read("tests/format1/history.bin").unwrap()).unwrap());

fn apply(machine: &mut Machine, entry: &[u8]) {
    let index = machine.applied_index() + 1;
    if !entry.is_empty() {
        let batch = Batch::decode(entry).unwrap();
        assert_eq!(Batch::stamp(entry), Some(batch.stamp));
        for command in &batch.commands {
            machine.apply_logged(index, 1, &batch, command, &mut Vec::new());
        }
    }
    machine.finish_entry(index, 1, entry);
}

fn replay(mut machine: Machine) -> Machine {
    HISTORY[machine.applied_index() as usize..].iter().for_each(|step| apply(&mut machine, &step.entry));
    machine
}

#[test]
fn every_entry_leads_to_the_checksum_that_the_release_had() {
    let (mut machine, mut kinds) = (Machine::new(), BTreeSet::new());
    for step in HISTORY.iter() {
        apply(&mut machine, &step.entry);
        let batch = Batch::decode(&step.entry);
        assert_eq!(machine.format1_checksum(), step.checksum, "{}: {batch:?}", machine.applied_index());
        assert_eq!(machine.state_checksum().log_chain, format!("{:032x}", step.log_chain));
        kinds.extend(batch.iter().flat_map(|batch| &batch.commands).map(Command::name));
    }
    assert_eq!(kinds.len(), 18, "{kinds:?}");
}

#[test]
fn nodes_agree_whichever_snapshot_they_start_from() {
    let whole = replay(Machine::new());
    let snapshots: Vec<_> = HISTORY.iter().filter_map(|step| step.snapshot.as_ref()).collect();
    assert!(snapshots.len() >= 3);
    for bytes in snapshots {
        let mut old = Machine::decode_snapshot(bytes).unwrap();
        assert!(old.begin_cut().is_migrating());
        // A node may write today's snapshot while old entries are still to come.
        let rewritten = Machine::decode_snapshot(&old.encode_snapshot()).unwrap();
        for node in [old, rewritten].map(replay) {
            assert_eq!(node.checksum(), whole.checksum());
            assert!(node.checkpoints().all(|point| whole.checkpoints().any(|other| other == point)));
        }
    }
}

#[test]
fn the_limit_on_bytes_applies_from_the_first_new_entry() {
    let mut small = replay(Machine::with_limits(Limits { finished_bytes: 1, ..Limits::default() }));
    assert_eq!(small.format1_checksum(), HISTORY.last().unwrap().checksum);
    let before = small.task_counts();
    apply(
        &mut small,
        &Batch::pack(Stamp::default(), &[Command::Evict { before_log_ms: 0, limit: 1 }.encode()]),
    );
    assert_ne!(small.task_counts(), before);
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: proptest::test_runner::RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn damaged_bytes_are_refused(at: prop::sample::Index, bits in 1..=255_u8) {
        let mut snapshot = HISTORY.iter().find_map(|step| step.snapshot.clone()).unwrap();
        *at.get_mut(&mut snapshot) ^= bits;
        prop_assert!(Machine::decode_snapshot(&snapshot).is_err());
        let entry = &at.get(&HISTORY).entry;
        prop_assert!(Batch::decode(&entry[..entry.len().saturating_sub(bits.into())]).is_err());
    }
}
