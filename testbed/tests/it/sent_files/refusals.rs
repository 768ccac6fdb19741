//! A run that can't test the developer's files exits with 2 and says why. It never gives a verdict.

use super::{Machine, SCRIPTS, Team};

const PASSES: (&str, &str) = ("passes.sh", "true");

#[test]
fn a_tree_over_a_limit_is_refused_with_its_largest_folder() {
    let large = "x".repeat(3 << 20);
    let Some(mut team) = Team::with(1, &[PASSES, ("videos/intro", &large)]) else { return };
    team.add_worker("w1", Machine::Host, &["--cache-mb", "2"]);

    team.test("--max-send-mb 1", 2, &["--max-send-mb", "videos"]);
    team.test("--max-send-files 1", 2, &["--max-send-files"]);
    team.test("", 2, &["no worker can run these tests", "--cache-mb"]);
    team.test("--exclude videos", 0, &["1 passed"]);
}

#[test]
fn a_container_never_replaces_files_that_are_not_its_copy() {
    let Some(mut team) = Team::with(1, &[PASSES]) else { return };
    team.write("w1/disk/shop", &[("notes", "mine")]);
    team.add_worker("w1", Machine::Container, &[]);

    team.test("", 2, &["no worker can run these tests", "may not create a namespace"]);
    team.expect("ls -A ../../w1/disk/shop | xargs echo only", 0, &["only notes\n"]);

    team.add_worker("w2", Machine::Container, &[]);
    team.test("", 0, &["w1 gets no tests", "1 passed"]);
}

#[test]
fn a_tree_over_a_limit_is_refused_unread() {
    let Some(mut team) = Team::with(1, &[PASSES]) else { return };
    team.add_worker("w1", Machine::Host, &[]);
    // Reading this sparse file would take many minutes.
    team.expect("truncate -s 1T disk.img", 0, &[]);

    for command in [&format!("test {SCRIPTS}"), "submit --send --wait", "submit --send --list-files"] {
        let line = format!("echo true | timeout -s KILL 60 holdfast {command}");
        team.expect(&line, 2, &["--max-send-mb", "disk.img"]);
    }
}

#[test]
fn a_tree_over_a_limit_is_still_compared_with_a_workers_own_folder() {
    let files = [PASSES, ("price", "1")];
    let Some(mut team) = Team::with(1, &files) else { return };
    team.write("w1/disk/shop", &files);
    team.add_worker("w1", Machine::Host, &[]);

    team.test("--max-send-files 1", 0, &["1 passed"]);
    team.write("home/shop", &[("price", "2")]);
    team.test("--max-send-files 1", 2, &["--max-send-files", "other files than yours"]);
}
