//! A run says what it waits for.

use super::{Machine, SCRIPTS, Team, expect_end};
use api::worker::WorkerActivities;

#[test]
fn a_run_without_results_names_the_running_test() {
    let waiting_test = "until [ -e $HOME/go ]; do sleep 0.1; done";
    let Some(mut team) = Team::with(1, &[("waits.sh", waiting_test)]) else { return };
    team.add_worker("w1", Machine::Host, &[]);
    let client = team.cluster.client().unwrap();

    let run = team.begin(&format!("holdfast test {SCRIPTS} >../log 2>&1"));
    let log = || std::fs::read_to_string(team.path("home/log")).unwrap_or_default();
    team.until("the run to name its test", async || log().contains("batch 1 on w1: waits.sh"));
    let activities: WorkerActivities =
        team.runtime.block_on(client.get("/api/workers/w1/activities")).unwrap();
    team.write("w1", &[("go", "")]);

    expect_end(run, 0, &[]);
    assert_eq!(Vec::from_iter(activities.tasks.into_values()), ["waits.sh"]);
}

#[test]
fn a_wait_for_a_held_worker_keeps_its_reason() {
    let Some(mut team) = Team::with(1, &[("README", "")]) else { return };
    team.add_worker("w1", Machine::Host, &[]);
    team.expect("holdfast workers hold w1", 0, &[]);

    let run = team.begin("echo true | holdfast submit --wait --cwd /");
    team.expect(
        "until holdfast tasks | grep -q pending; do sleep 0.1; done; holdfast workers release w1",
        0,
        &[],
    );
    expect_end(run, 0, &[]);

    team.expect("holdfast runs show 1 --json", 0, &["\"held_workers\""]);
}
