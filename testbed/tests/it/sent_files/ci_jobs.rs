//! CI jobs as the workers of one run.

use super::{Machine, SCRIPTS, Team, expect_end};
use api::task::TaskRecord;
use std::cell::RefCell;

const FOR_ONE_RUN: [&str; 3] = ["--only-label", "pipeline=7", "--exit-when-done"];

#[test]
fn jobs_that_join_late_share_the_run_take_nothing_else_and_exit() {
    let Some(mut team) = Team::with(1, &[]) else { return };
    // No test ends before both jobs have begun one.
    let arrivals = team.path("arrivals");
    std::fs::create_dir(&arrivals).unwrap();
    let meets = format!(
        "cd {}; touch $(basename $HOME); until [ -e w1 -a -e w2 ]; do sleep 0.1; done",
        arrivals.display()
    );
    for number in 0..12 {
        team.write("home/shop", &[(&format!("meets_{number}.sh"), &meets)]);
    }
    let client = team.cluster.client().unwrap();
    let other = serde_json::json!({"task_id": "other", "type": "noop"});
    let submit = client.post::<_, serde_json::Value>("/api/tasks", &other, client::Repeat::Idempotent);
    team.runtime.block_on(submit).unwrap();

    let run = team.begin(&format!("holdfast test --label pipeline=7 --wait-for-workers 100 {SCRIPTS}"));
    // A run that finds one slot may put all tests into one batch, and leave none for the second job.
    team.until("the run to start", async || client.get::<serde_json::Value>("/api/runs/1").await.is_ok());
    team.add_worker("w1", Machine::Container, &FOR_ONE_RUN);
    team.until("the first job to begin a test", async || arrivals.join("w1").exists());
    team.add_worker("w2", Machine::Container, &FOR_ONE_RUN);
    expect_end(run, 0, &["12 passed"]);

    let jobs = RefCell::new(std::mem::take(&mut team.workers));
    team.until("the jobs to exit", async || !jobs.borrow_mut().iter_mut().any(|job| job.is_alive()));
    let other: TaskRecord = team.runtime.block_on(client.get("/api/tasks/other")).unwrap();
    assert_eq!(other.assigned_at, None);
}

#[test]
fn a_run_gives_up_if_no_job_joins() {
    let Some(team) = Team::with(1, &[("passes.sh", "true")]) else { return };

    team.test("--label pipeline=7 --wait-for-workers 1", 2, &["no worker"]);

    team.expect("holdfast runs show 1", 0, &["cancelled", "no worker"]);
}
