//! Workers test exactly the developer's files, in their own folders or in copies.

use super::{Machine, Team};

const CHECKS_PRICE: (&str, &str) = ("price.sh", "grep -qx 1 price");

#[test]
fn each_run_has_the_files_as_they_are_and_none_of_an_earlier_run() {
    for machine in [Machine::Host, Machine::Container] {
        let is_fresh = "grep -qx 1 price && test ! -e litter && test $(wc -l <stock) = 1";
        let litters = format!("{is_fresh} && touch litter && echo changed >>stock");
        let files = [("price.sh", litters.as_str()), ("price", "1\n"), ("stock", "5\n")];
        let Some(mut team) = Team::with(1, &files) else { return };
        team.add_worker("w1", machine, &[]);

        team.test("--reruns 0", 0, &["1 passed", "--list-files shows each file"]);
        team.test("--reruns 0", 0, &["1 passed", "the tests wrote litter and 1 other file"]);
        assert!(!team.path("home/shop/litter").exists());
        assert_eq!(team.path("w1/disk/shop/price").exists(), machine == Machine::Container);

        team.write("home/shop", &[("price", "2\n")]);
        team.test("--reruns 0", 1, &["FAILED price.sh"]);
    }
}

#[test]
fn a_copy_keeps_the_order_of_file_times_even_if_the_clients_clock_is_ahead() {
    let is_built = ("is_built.sh", "test built -nt source && touch new.log && test new.log -nt built");
    let Some(mut team) = Team::with(1, &[is_built, ("built", ""), ("source", "")]) else { return };
    team.add_worker("w1", Machine::Host, &[]);

    team.expect("touch -d '1 hour' source && touch -d '2 hours' built", 0, &[]);
    let output = team.test("--reruns 0", 0, &["1 passed"]);
    assert!(!output.contains("earlier release"), "{output}");

    team.expect("touch -d yesterday built", 0, &[]);
    team.test("--reruns 0", 1, &["1 failed"]);
}

#[test]
fn a_workers_own_folder_is_used_only_if_it_is_equal_and_is_never_changed() {
    let files = [CHECKS_PRICE, ("price", "1\n"), (".gitignore", "own\n"), ("own.sh", "test -e own")];
    let Some(mut team) = Team::with(1, &files) else { return };
    team.write("w1/disk/shop", &files);
    team.write("w1/disk/shop", &[("own", "")]);
    team.add_worker("w1", Machine::Host, &[]);

    let output = team.test("", 0, &["2 passed"]);
    assert!(!output.contains("compressed"), "{output}");

    team.write("home/shop", &[("price", "2\n")]);
    team.test("", 1, &["2 failed", "w1 has other files in ", "price, so it tests a copy", "--no-send"]);
    team.test("--no-send", 2, &["no worker can run these tests", "price"]);
    assert_eq!(std::fs::read_to_string(team.path("w1/disk/shop/price")).unwrap(), "1\n");
}

#[test]
fn code_that_is_edited_on_the_worker_during_a_test_is_not_what_counts() {
    // In the worker's own folder, the test has the code repaired under its feet.
    let files = [
        (".gitignore", "own\n"),
        ("shop.py", "broken\n"),
        ("price.sh", "test ! -e own || echo works >shop.py; grep works shop.py"),
    ];
    let Some(mut team) = Team::with(1, &files) else { return };
    team.write("w1/disk/shop", &files);
    team.write("w1/disk/shop", &[("own", "")]);
    team.add_worker("w1", Machine::Host, &[]);

    team.test("", 1, &["1 failed"]);
}

#[test]
fn a_file_from_outside_the_project_hides_none_of_its_neighbours() {
    let Some(mut team) = Team::with(1, &[("reads.sh", "cat ../keys/theirs && grep new link")]) else {
        return;
    };
    team.write("home/keys", &[("mine", "new")]);
    team.write("w1/disk/keys", &[("mine", "old"), ("theirs", "")]);
    team.add_worker("w1", Machine::Host, &[]);

    team.expect("ln -s ../keys/mine link", 0, &[]);
    team.test("", 1, &["the link link leads to ", "pass --include ../keys/mine"]);
    team.test("--include ../keys/mine", 0, &["1 passed"]);
    team.test("--include ../keys/mine", 0, &["1 passed"]);
    assert!(team.path("w1/disk/keys/theirs").exists());
}

#[test]
fn tests_can_call_git_if_the_repository_is_included() {
    let Some(mut team) = Team::with(1, &[("asks_git.sh", "git ls-files --error-unmatch asks_git.sh")]) else {
        return;
    };
    team.add_worker("w1", Machine::Container, &[]);

    team.expect("git init -q && git add .", 0, &[]);
    team.test("--include .git", 0, &["1 passed"]);
    team.test("", 1, &["not a git repository"]);
}

#[test]
fn ignored_files_stay_at_home_until_they_are_included() {
    let files = [(".gitignore", "data/\n"), ("data/big", ""), (".env", ""), ("reads.sh", "cat data/big")];
    let Some(mut team) = Team::with(1, &files) else { return };
    team.add_worker("w1", Machine::Host, &[]);

    let listed = team.test("--list-files", 0, &["reads.sh\n"]);
    assert!(!listed.contains("data/big") && !listed.contains("shop/.env"), "{listed}");
    team.test("", 1, &["pass --include data\n", "pass --include .env\n"]);
    team.test("--include data/big", 0, &["1 passed"]);
}

#[test]
fn a_test_gains_no_right_and_sees_no_other_copy() {
    let has_no_rights = ("rights.sh", "test $(id -u) = 1000 && grep -q 'CapEff:.0*$' /proc/self/status");
    let sees_no_copies = ("copies.sh", "test -z \"$(find $HOME/cache -name rights.sh)\"");
    let Some(mut team) = Team::with(1, &[has_no_rights, sees_no_copies]) else { return };
    team.add_worker("w1", Machine::Host, &[]);

    team.test("", 0, &["2 passed"]);
    team.expect("find ../../w1/cache -name rights.sh", 0, &["rights.sh"]);
}

#[test]
fn submit_sends_the_folder_when_asked_to() {
    let Some(mut team) = Team::with(1, &[("price", "1\n")]) else { return };
    team.add_worker("w1", Machine::Host, &[]);

    team.expect("echo 'grep -x 1 price' | holdfast submit --wait", 1, &["--send", "--cwd"]);
    team.expect("echo 'grep -x 1 price' | holdfast submit --wait --send", 0, &[]);
    team.expect("echo no-such-program | holdfast submit --wait --send", 2, &[]);
    team.expect("(echo no-such-program; echo false) | holdfast submit --wait --send", 1, &[]);
}

#[test]
fn one_test_is_not_copied_to_every_worker() {
    let Some(mut team) = Team::with(1, &[("passes.sh", "true")]) else { return };
    for number in 1..=6 {
        team.add_worker(&format!("w{number}"), Machine::Container, &[]);
    }

    team.test("", 0, &["1 passed"]);

    let client = team.cluster.client().unwrap();
    let of_last_worker: api::task::TaskPage =
        team.runtime.block_on(client.get("/api/tasks?worker=w6")).unwrap();
    assert!(of_last_worker.tasks.is_empty());
}
