//! Wall clocks that jump: no lease ends, nothing stops, no history is deleted, and the nodes see each other's offset.
//!
//! The coordinators preload a library that shifts the wall clock and leaves the monotonic one alone, as a step by an
//! administrator or a time server does.

use crate::node_calls::{post, shows};
use crate::operator::{Operator, calm_nodes};
use api::ErrorCode;
use api::cluster::{LogPage, NamedLease, NamedLeaseRequest, Report, Role, Status};
use api::task::{Submitted, TaskRecord, TaskState};
use client::http::Access;
use client::{Client, Repeat};
use serde_json::{Value, json};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;
use testbed::binaries::Binaries;
use testbed::cluster::READY_LIMIT;
use testbed::load::WriteOutcomes;
use testbed::{Cluster, judge, wait};

const LIMIT: Duration = Duration::from_secs(60);
const HOUR_MS: i64 = 3_600_000;
const YEAR_SECONDS: i64 = 365 * 86_400;

/// Compiles a library that adds the seconds in the file `HOLDFAST_CLOCK_FILE` to a process's wall clock.
fn stepping_library(folder: &Path) -> PathBuf {
    const SOURCE: &str = "
        #define _GNU_SOURCE
        #include <stdio.h>
        #include <stdlib.h>
        #include <sys/syscall.h>
        #include <time.h>
        #include <unistd.h>
        int clock_gettime(clockid_t clock, struct timespec *now) {
            int result = syscall(SYS_clock_gettime, clock, now);
            const char *name = getenv(\"HOLDFAST_CLOCK_FILE\");
            if (result == 0 && clock == CLOCK_REALTIME && name) {
                FILE *file = fopen(name, \"r\");
                long seconds = 0;
                if (file) {
                    if (fscanf(file, \"%ld\", &seconds) == 1) now->tv_sec += seconds;
                    fclose(file);
                }
            }
            return result;
        }
    ";
    let (source, library) = (folder.join("clock.c"), folder.join("clock.so"));
    std::fs::write(&source, SOURCE).unwrap();
    let compiled =
        Command::new("cc").args(["-shared", "-fPIC", "-O1", "-o"]).arg(&library).arg(&source).status();
    assert!(compiled.expect("a C compiler (cc)").success(), "the library that steps clocks does not compile");
    library
}

fn clock_file(cluster: &Cluster, index: usize) -> PathBuf {
    cluster.folder().join(format!("clock-{index}"))
}

fn set_clock(cluster: &Cluster, index: usize, offset_seconds: i64) {
    let file = clock_file(cluster, index);
    let new = file.with_extension("new");
    std::fs::write(&new, offset_seconds.to_string()).and_then(|()| std::fs::rename(&new, file)).unwrap();
}

/// Three coordinators whose clocks can be stepped, and a worker.
async fn start_cluster() -> Cluster {
    let mut cluster = Cluster::prepare(3, Binaries::find().unwrap(), "coordinator").unwrap();
    make_clocks_steppable(&mut cluster);
    cluster.start_all().await.unwrap();
    cluster.start_worker("", 2).await.unwrap();
    cluster
}

fn make_clocks_steppable(cluster: &mut Cluster) {
    let library = stepping_library(cluster.folder());
    for index in 0..cluster.len() {
        let file = clock_file(cluster, index);
        cluster.set_environment(index, "LD_PRELOAD", library.to_str().unwrap());
        cluster.set_environment(index, "HOLDFAST_CLOCK_FILE", file.to_str().unwrap());
    }
}

/// Starts the task `long`, which runs until the file `end` exists. Returns the index of its submission.
async fn start_long_task(client: &Client, end: &Path) -> u64 {
    let command = format!("until [ -e '{}' ]; do sleep 0.1; done", end.display());
    let task = json!({
        "task_id": "long", "type": "command", "config": {"command": command}, "timeout_seconds": 600, "max_retries": 3,
    });
    let submitted: Submitted = client.post("/api/tasks", &task, Repeat::Idempotent).await.unwrap();
    wait::until("the task to run", LIMIT, || async {
        let task: TaskRecord = client.get("/api/tasks/long").await.map_err(|e| e.to_string())?;
        if task.state == TaskState::Running { Ok(()) } else { Err(task.state.to_string()) }
    })
    .await
    .unwrap();
    submitted.index
}

/// Waits until another node reports this offset for node `index`.
async fn await_offset(cluster: &Cluster, index: usize, offset_seconds: i64) {
    let id = &cluster.place(index).id;
    let url = cluster.place((index + 1) % cluster.len()).url("/api/report");
    wait::until("the offset to show", LIMIT, || async {
        let report: Report = wait::get(&wait::http(), &url).await?;
        let peer = report.status.peers.into_iter().find(|peer| peer.node_id == *id).ok_or("no peer")?;
        let offset_ms = peer.clock_offset_ms.ok_or("no offset")?;
        let near = (offset_ms - offset_seconds * 1000).abs() < 60_000;
        if near && peer.rtt_ms.is_some() { Ok(()) } else { Err(format!("{offset_ms} ms")) }
    })
    .await
    .unwrap();
}

/// The log's times, in the order of the log.
async fn log_times(cluster: &Cluster, index: usize) -> Vec<(i64, i64)> {
    let page: LogPage =
        wait::get(&wait::http(), &cluster.place(index).url("/api/debug/raft_log?limit=1000")).await.unwrap();
    let commands = page.entries.into_iter().flat_map(|entry| entry.commands);
    commands
        .map(|command: Value| (command["log_ms"].as_i64().unwrap(), command["wall_ms"].as_i64().unwrap()))
        .collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_clock_that_is_stepped_ends_no_lease_and_shows() {
    let cluster = start_cluster().await;
    let client = cluster.client().unwrap().with_deadline(LIMIT);
    let end = cluster.folder().join("end");
    let mut writes = WriteOutcomes::default();
    writes.acknowledged.push(("long".into(), start_long_task(&client, &end).await));
    let ask = |holder: &str| NamedLeaseRequest { holder: holder.into(), ttl_ms: 600_000 };
    let first: NamedLease = client.post("/api/leases/l", &ask("a"), Repeat::Idempotent).await.unwrap();
    for (round, seconds) in [3600, -3600, 0].into_iter().enumerate() {
        let leader = cluster.leader(READY_LIMIT).await.unwrap();
        set_clock(&cluster, leader, seconds);
        await_offset(&cluster, leader, seconds).await;
        for number in 0..20 {
            let id = format!("step-{round}-{number}");
            let task = json!({"task_id": id, "type": "noop"});
            let answer: Submitted = client.post("/api/tasks", &task, Repeat::Idempotent).await.unwrap();
            writes.acknowledged.push((id, answer.index));
        }
        let other = client.post::<_, NamedLease>("/api/leases/l", &ask("b"), Repeat::Idempotent).await;
        assert_eq!(other.unwrap_err().code(), Some(ErrorCode::LeaseHeld), "an hour did not pass");
        set_clock(&cluster, leader, 0);
        // Across leaders too.
        let _: Value =
            client.post("/api/cluster/transfer", &json!({}), Repeat::Never).await.unwrap_or_default();
    }
    let again: NamedLease = client.post("/api/leases/l", &ask("a"), Repeat::Idempotent).await.unwrap();
    assert_eq!(again.epoch, first.epoch, "renewed, not taken anew");

    std::fs::write(end, "").unwrap();
    let discrepancies = judge::all(&cluster, &writes).await.unwrap();
    assert!(discrepancies.is_clean(), "{discrepancies:#?}");
    let task: TaskRecord = client.get("/api/tasks/long").await.unwrap();
    assert_eq!(task.attempts.len(), 1, "its lease was ended by the clock: {:?}", task.attempts);
    for index in 0..cluster.len() {
        assert_ne!(cluster.status(index).await.unwrap().role, Role::Failed);
    }

    let times = log_times(&cluster, cluster.leader(READY_LIMIT).await.unwrap()).await;
    assert!(times.windows(2).all(|pair| pair[0].0 <= pair[1].0), "log time went back: {times:?}");
    assert!(times.last().unwrap().0 < HOUR_MS, "log time jumped with the clock: {times:?}");
    let walls = times.iter().map(|(_, wall)| wall);
    let span = walls.clone().max().unwrap() - walls.min().unwrap();
    assert!(span > HOUR_MS, "the wall clock was stepped: {span} ms");
}

/// Nodes whose clocks can be stepped, and whose history has the task `old`.
async fn cluster_with_history(nodes: usize) -> Cluster {
    let mut cluster = calm_nodes(nodes, "coordinator");
    make_clocks_steppable(&mut cluster);
    cluster.start_all().await.unwrap();
    finish(&cluster, "old").await;
    cluster
}

/// Submits and cancels a task, and waits until the first node has stored it.
async fn finish(cluster: &Cluster, id: &str) {
    crate::node_calls::submit(cluster, id).await;
    Operator::of(cluster).run(&format!("holdfast tasks cancel {id}")).await.exits(0);
    shows(cluster, 0, &format!("/api/results?id_prefix={id}"), "/tasks/0/task_id", id).await;
}

/// Restarts the first node with this offset, and waits until its history is whole.
async fn restart_with_clock(cluster: &mut Cluster, offset_seconds: i64) {
    cluster.stop_node(0).unwrap();
    set_clock(cluster, 0, offset_seconds);
    cluster.start_node(0).unwrap();
    cluster.wait_all_ready(LIMIT).await.unwrap();
    shows(cluster, 0, "/api/health/db", "/details/history/state", "whole").await;
}

/// Has the first node clean up, and returns whether it still has the task `old`.
async fn keeps_old_task(cluster: &Cluster, by_hand: bool) -> bool {
    let (status, answer) =
        post(cluster, 0, "/api/admin/cleanup_resources", json!({"by_hand": by_hand})).await;
    assert_eq!(status, 200, "{answer}");

    let url = cluster.place(0).url("/api/results?id_prefix=old&consistency=local");
    let page: Value = wait::get(&wait::http(), &url).await.unwrap();
    page["tasks"] != json!([])
}

#[tokio::test(flavor = "multi_thread")]
async fn history_expires_only_by_the_clocks_of_a_majority() {
    let mut cluster = cluster_with_history(3).await;
    restart_with_clock(&mut cluster, YEAR_SECONDS).await;
    if cluster.leader(LIMIT).await.unwrap() != 0 {
        let transfer = format!("holdfast transfer --to {}", cluster.place(0).id);
        Operator::of(&cluster).run(&transfer).await.exits(0);
    }
    finish(&cluster, "ahead").await;
    assert!(keeps_old_task(&cluster, true).await, "one clock of three is ahead");

    cluster.stop_node(1).unwrap();
    cluster.stop_node(2).unwrap();
    assert!(keeps_old_task(&cluster, true).await, "no other clock can be read");

    set_clock(&cluster, 1, YEAR_SECONDS);
    cluster.start_node(1).unwrap();
    finish(&cluster, "a-year-later").await;
    assert!(!keeps_old_task(&cluster, true).await, "two clocks of three agree");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_whose_clock_is_ahead_accepts_tokens_and_forgets_no_revocation() {
    let mut cluster = calm_nodes(3, "coordinator");
    make_clocks_steppable(&mut cluster);
    let mut operator = Operator::of(&cluster);
    operator.write("secret", "0123456789abcdef0123456789abcdef\n");
    let access = json!({"enable_auth": true, "jwt_secret_file": operator.folder.join("secret")});
    (0..3).for_each(|index| cluster.configure(index, &access).unwrap());

    let issue = "holdfast token --config node.json --role";
    let tokens =
        format!("umask 077; {issue} admin >admin && {issue} viewer --days 7 --subject leaked >leaked");
    operator.run(&tokens).await.exits(0);
    operator.variables.insert("HOLDFAST_TOKEN_FILE", "admin".into());
    cluster.start_all().await.unwrap();
    operator.sees("holdfast token revoke leaked", &["is revoked"]).await;

    let token = std::fs::read_to_string(operator.folder.join("admin")).unwrap();
    let access = Access::load(None, Some(token.trim().to_owned()), None).unwrap();
    let admin = Client::with_access(cluster.addresses(), access).unwrap();
    let status: Status = admin.get("/api/status").await.unwrap();
    let leader =
        (0..3).find(|index| status.current_leader.as_ref() == Some(&cluster.place(*index).id)).unwrap();

    set_clock(&cluster, leader, YEAR_SECONDS);
    operator.sees("holdfast token revoke --id another", &["is revoked"]).await;
    set_clock(&cluster, leader, 0);

    operator.run("holdfast token revoked").await.exits(0).says(&["leaked", "another"]);
}

/// A shell line that runs `command` on a terminal, and types `answer`.
fn on_terminal(command: &str, answer: &str) -> String {
    format!("echo '{answer}' | script --quiet --return --command '{command}' /dev/null")
}

#[tokio::test(flavor = "multi_thread")]
async fn a_jump_of_all_clocks_outlasts_a_restart_until_an_operator_confirms_it() {
    let mut cluster = cluster_with_history(3).await;
    let operator = Operator::of(&cluster);
    assert!(keeps_old_task(&cluster, false).await);

    (0..3).for_each(|index| set_clock(&cluster, index, YEAR_SECONDS));
    let report = format!("curl -s {}", cluster.place(0).url("/api/report"));
    operator.sees(&report, &["the clock has jumped 365d ahead"]).await;

    restart_with_clock(&mut cluster, YEAR_SECONDS).await;
    finish(&cluster, "ahead").await;
    operator.sees(&report, &["the clock has jumped 365d ahead"]).await;
    assert!(keeps_old_task(&cluster, false).await);

    let clean_up = format!("holdfast node clean-up {}", cluster.place(0).address());
    operator.run(&on_terminal(&clean_up, "yes")).await.exits(0).says(&["as today's date"]);
    assert!(!keeps_old_task(&cluster, false).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn during_a_jump_history_expires_by_the_time_without_it() {
    let mut cluster = cluster_with_history(1).await;
    restart_with_clock(&mut cluster, 10 * 86_400).await;
    assert!(keeps_old_task(&cluster, true).await, "it is ten days old");
    finish(&cluster, "recent").await;

    restart_with_clock(&mut cluster, YEAR_SECONDS).await;
    finish(&cluster, "ahead").await;
    assert!(keeps_old_task(&cluster, false).await);

    cluster.reload(0, &json!({"db_retention_days": 5})).await.unwrap();
    assert!(!keeps_old_task(&cluster, false).await, "it is too old even without the jump");
    shows(&cluster, 0, "/api/results?id_prefix=recent", "/tasks/0/task_id", "recent").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn after_a_jump_a_sole_node_keeps_its_history_until_an_operator_cleans_up() {
    let mut cluster = cluster_with_history(1).await;
    let operator = Operator::of(&cluster);
    let clean_up = format!("holdfast node clean-up {}", cluster.place(0).address());
    assert!(keeps_old_task(&cluster, false).await);

    // A second start with the same clock is no second opinion.
    for task in ["ahead", "still-ahead"] {
        restart_with_clock(&mut cluster, YEAR_SECONDS).await;
        finish(&cluster, task).await;
        assert!(keeps_old_task(&cluster, false).await, "a daemon confirms nothing");
        operator.sees("holdfast doctor", &["the clock has jumped 365d ahead", &clean_up]).await;
    }

    operator.run(&format!("{clean_up} --distrust-clock")).await.exits(0).says(&["kept history"]);
    let asked = operator.run(&on_terminal(&clean_up, "")).await.exits(0);
    asked.says(&["are too old (1 in all)", "Is the node's date right?", "kept history"]);
    assert!(keeps_old_task(&cluster, false).await);

    operator.run(&clean_up).await.exits(0).says(&["are too old (1 in all)", "as today's date"]);
    assert!(!keeps_old_task(&cluster, false).await);
    let said = operator.run("holdfast doctor").await;
    assert!(!said.text.contains("the clock has jumped"), "{}", said.text);
}
