//! The client replaces pieces that the nodes have lost, as long as its files allow.

use super::{Machine, SCRIPTS, Team, expect_end};
use std::process::Child;

/// Begins a run before there is a worker, and deletes all that it has sent.
fn begin_and_lose_the_pieces(team: &Team) -> Child {
    let run = team.begin(&format!("holdfast test {SCRIPTS} >../log 2>&1; code=$?; cat ../log; exit $code"));
    let has_sent =
        async || std::fs::read_to_string(team.path("home/log")).is_ok_and(|log| log.contains("compressed"));
    team.until("the files to be sent", has_sent);

    let caches = (0..team.cluster.len()).map(|node| team.cluster.place(node).data_dir.join("pieces"));
    let pieces: Vec<_> =
        caches.flat_map(std::fs::read_dir).flatten().flatten().map(|piece| piece.path()).collect();
    let deleted = pieces.iter().filter(|piece| std::fs::remove_file(piece).is_ok());
    assert!(deleted.count() > 0);
    run
}

#[test]
fn a_run_survives_the_loss_of_every_cache_and_of_the_leader() {
    let Some(mut team) = Team::with(3, &[("passes.sh", "true")]) else { return };
    let run = begin_and_lose_the_pieces(&team);

    let leader = team.runtime.block_on(team.cluster.leader(super::LIMIT)).unwrap();
    team.cluster.kill9(leader);
    team.add_worker("w1", Machine::Host, &[]);

    expect_end(run, 0, &["1 passed"]);
}

#[test]
fn a_file_that_is_being_edited_is_sent_again_as_it_was() {
    let Some(mut team) = Team::with(1, &[("passes.sh", "true")]) else { return };
    let run = begin_and_lose_the_pieces(&team);

    team.write("home/shop", &[("passes.sh", "false")]);
    team.add_worker("w1", Machine::Host, &[]);

    expect_end(run, 0, &["1 passed"]);
}

#[test]
fn a_lost_piece_that_cannot_be_made_again_ends_the_run_without_a_verdict() {
    // This is more than the client keeps in memory.
    let large = "x".repeat(70 << 20);
    let Some(mut team) = Team::with(1, &[("passes.sh", "true"), ("large", &large)]) else { return };
    let run = begin_and_lose_the_pieces(&team);

    team.write("home/shop", &[("large", "")]);
    team.add_worker("w1", Machine::Host, &[]);

    expect_end(run, 2, &["large has changed", "start the run again"]);
}
