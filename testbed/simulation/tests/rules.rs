//! Recovery daemons look after the cluster, and break none of their rules in any seed.
//!
//! `HOLDFAST_SEED=n` replays one seed and prints what happens in it, `HOLDFAST_SEEDS=n` runs that many
//! (`./dev chaos rules --seeds n`), from `HOLDFAST_FROM_SEED=n` on. `HOLDFAST_RULES` names a file in which the daemon's own tests left what they tried:
//! then the table of all rules is printed.

use simulation::{
    ATTENDED_KINDS, Failure, Omission, attend_seed, attend_seeds, broken_without, chosen_seeds, rules_table,
};

/// Seeds of a plain test run. Every kind of fault must occur in them, and the rarest does in about one seed of forty.
const SEEDS: u64 = 120;
/// Within this many seeds a daemon without a safeguard must break its rule.
const MANY_SEEDS: u64 = 2_000;

#[test]
fn no_rule_is_broken_and_every_fault_is_repaired_or_known_to_an_operator() {
    let (seeds, replayed) = chosen_seeds(SEEDS);
    let (total, green, failures) = attend_seeds(seeds, replayed);
    let tests = std::env::var_os("HOLDFAST_RULES")
        .map(|path| std::fs::read_to_string(path).expect("what tests left"));
    if let Some(tests) = &tests {
        let without = Omission::ALL.map(|omission| (omission, broken_without(MANY_SEEDS, omission)));
        println!("{}\n", rules_table(&total, tests, &without));
        assert!(
            without.iter().all(|(_, broken)| broken.is_some()),
            "a safeguard that is missing was not noticed"
        );
    }
    println!("{green} seeds, {} steps, {} tasks acknowledged", total.steps, total.acknowledged);
    println!(
        "faults {:#?}\nsteps taken {:#?}, alerts {}",
        total.faults.0, total.tally.steps, total.tally.alerts
    );
    assert!(failures.is_empty(), "\n{}", failures.iter().map(Failure::to_string).collect::<String>());
    if !replayed {
        let missing: Vec<_> =
            ATTENDED_KINDS.iter().filter(|kind| !total.faults.0.contains_key(*kind)).collect();
        assert!(missing.is_empty(), "these faults never happened: {missing:?}");
    }
}

#[test]
fn rare_combinations_of_faults_break_no_rule() {
    for (seed, what) in [
        (1021, "a slow link explains the offset of a clock that is really off"),
        (3221, "the spare freezes before it hears that it is a member"),
        (4815, "leadership passes from one full disk to the next"),
        (4993, "an earlier daemon's order to rejoin arrives late, and another log is damaged"),
    ] {
        assert!(attend_seeds(seed..seed + 1, false).2.is_empty(), "seed {seed}: {what}");
    }
}

#[test]
fn the_same_seed_gives_the_same_run() {
    for seed in [2, 3] {
        assert_eq!(attend_seed(seed, Omission::None, false), attend_seed(seed, Omission::None, false));
    }
}

/// The judge is worth something only if it notices what it is there for.
macro_rules! rule_breaks {
    ($($test:ident: $omission:ident,)*) => {$(
        #[test]
        fn $test() {
            let broken = broken_without(MANY_SEEDS, Omission::$omission);
            println!("{broken:?}");
            assert!(broken.is_some(), "the rule holds without its safeguard in {MANY_SEEDS} seeds");
        }
    )*};
}

rule_breaks! {
    rule_1_breaks_without_a_count_of_the_quorum: Quorum,
    rule_2_breaks_without_the_lease: Lease,
    rule_3_breaks_without_fresh_evidence: Freshness,
    rule_4_breaks_without_backups: Backup,
    rule_5_breaks_without_the_audit: Memory,
    rule_6_breaks_where_a_policy_with_a_fault_counts: Policy,
    rule_7_breaks_where_operators_are_not_heard: Hands,
    rule_8_breaks_where_a_dry_run_acts: DryRun,
    rule_9_breaks_without_a_budget: Budget,
    rule_10_breaks_where_ambiguity_does_not_matter: Ambiguity,
    rule_1_breaks_where_a_spare_takes_any_voters_place: SpareCheck,
    rule_2_breaks_where_a_call_carries_no_epoch: Epoch,
    rule_7_breaks_where_a_pause_is_not_relayed: PauseRelay,
    rule_7_breaks_where_a_take_over_is_not_relayed: TakeOverRelay,
    rule_11_breaks_without_a_check_of_the_config: LaunchCheck,
    rule_11_breaks_without_a_check_of_the_snapshot: SnapshotCheck,
    rule_11_breaks_where_restarts_go_on_after_harm: StopAfterHarm,
}
