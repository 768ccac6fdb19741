//! Repairs that must not happen, and repairs that must work with the documented token.

use super::{Daemon, LIMIT, Scene};
use crate::node_calls::{post, shows, submit};
use rustix::process::Signal;
use serde_json::{Value, json};
use std::process::Command;
use testbed::binaries::Binaries;
use testbed::process::ProcessRef;
use testbed::{Cluster, wait};

fn program(name: &'static str) -> Command {
    Command::new(Binaries::find().unwrap().path(name).unwrap())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_hung_node_that_holds_the_only_good_copy_is_not_killed() {
    let mut cluster = Cluster::prepare(1, Binaries::find().unwrap(), "coordinator").unwrap();
    cluster.set_environment(0, "WATCHDOG_USEC", "60000000");
    cluster.configure(0, &json!({"snapshot_threshold": 10})).unwrap();
    let mut scene = Scene::of(cluster).await;
    for task in 0..40 {
        submit(&scene.cluster, &format!("t{task}")).await;
    }
    let compacted = wait::until("a compacted log", LIMIT, || async {
        post(&scene.cluster, 0, "/api/admin/snapshot", json!({})).await;
        let status = scene.cluster.status(0).await?;
        if status.first_log_index > 5 { Ok(()) } else { Err(format!("{status:?}")) }
    });
    compacted.await.unwrap();
    // The status shows a compaction before its record is written. A later write waits for that record.
    submit(&scene.cluster, "after the snapshot").await;
    assert_eq!(scene.daemon.shell(&["pause"]).0, 0);
    scene.cluster.pause(0);
    std::fs::remove_dir_all(scene.cluster.place(0).data_dir.join("snapshots")).unwrap();
    assert_eq!(scene.daemon.shell(&["resume"]).0, 0);
    let words = ["needs an operator", "might not start again", "check-log", "Do not kill it", "SIGCONT"];
    scene.daemon.shell_says(&["status"], &words).await;
    let deadline = ["watchdog kills node-1 once it has hung for 60 s, by ", "systemctl service-watchdogs no"];
    scene.daemon.shell_says(&["status"], &deadline).await;
    assert!(scene.cluster.is_running(0) && scene.cluster.resume(0));
    shows(&scene.cluster, 0, "/api/tasks/t3", "/task_id", "t3").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_whose_config_is_broken_is_restarted_only_once_that_is_fixed() {
    let scene = Scene::start().await;
    assert_eq!(scene.daemon.shell(&["pause"]).0, 0);
    let (stuck, pid) = scene.pause_a_follower().await;
    let place = scene.cluster.place(stuck);
    let sound = std::fs::read(&place.config).unwrap();
    scene.cluster.configure(stuck, &json!({"log_levle": "INFO"})).unwrap();
    assert_eq!(scene.daemon.shell(&["resume"]).0, 0);
    let words =
        ["might not start again", "log_levle", "Fix that before you restart it", "holdfast repair retry"];
    scene.daemon.shell_says(&["status"], &words).await;
    assert!(
        ProcessRef::of("stuck", pid).is_some_and(|process| process.signal(Signal::STOP)),
        "it was killed"
    );
    let unused = testbed::ports::Ports::take(1).unwrap();
    for (key, value) in [("node_id", json!("renamed")), ("port", json!(unused.as_slice()[0]))] {
        std::fs::write(&place.config, &sound).unwrap();
        scene.cluster.configure(stuck, &json!({key: value})).unwrap();
        assert_eq!(scene.daemon.shell(&["retry", &place.id]).0, 0);
        scene.daemon.shell_says(&["status"], &[&format!("its config now has another `{key}`")]).await;
    }
    std::fs::write(&place.config, sound).unwrap();
    assert_eq!(scene.daemon.shell(&["retry", &place.id]).0, 0);
    scene.has_another_process(stuck, pid).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_needed_voter_is_not_restarted_with_a_secret_that_its_peers_lack() {
    let cluster = Cluster::prepare(3, Binaries::find().unwrap(), "coordinator").unwrap();
    let secret = cluster.folder().join("secret");
    std::fs::write(&secret, "0123456789abcdef".repeat(4)).unwrap();
    (0..3).for_each(|index| cluster.configure(index, &json!({"cluster_secret_file": secret})).unwrap());
    let mut scene = Scene::of(cluster).await;
    std::fs::write(&secret, "fedcba9876543210".repeat(4)).unwrap();
    assert!(scene.cluster.pause(1) && scene.cluster.pause(2));
    let words = ["node-2 was not restarted", "node-3 was not restarted", "its peers may refuse it"];
    scene.daemon.shell_says(&["status"], &words).await;
    assert!((1..3).all(|index| scene.cluster.is_running(index) && scene.cluster.resume(index)));
    submit(&scene.cluster, "after").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_take_over_binds_every_daemon_until_it_is_handed_back() {
    let scene = Scene::start().await;
    let mut other = Daemon::start(&scene.cluster, "other").await;
    assert_eq!(scene.daemon.shell(&["pause"]).0, 0);
    let (stuck, pid) = scene.pause_a_follower().await;
    let node = &scene.cluster.place(stuck).id;
    scene.daemon.wait_for("deadlock", "phase", "seen").await;
    let (code, said) = scene.daemon.shell(&["ack", node]);
    assert!(code == 0 && said.contains(&other.address), "{said}");
    other.wait_for("deadlock", "phase", "acknowledged").await;
    other.kill_and_start_again();
    assert_eq!(scene.daemon.shell(&["resume"]).0, 0);
    let newcomer = Daemon::start_with(&scene.cluster, "newcomer", |_| {});
    for daemon in [&scene.daemon, &other, &newcomer] {
        daemon.wait_for("deadlock", "gate", "acknowledged").await;
        assert!(daemon.has_written("deadlock", "phase", "intent").is_err());
    }
    let gone = newcomer.address.clone();
    drop(newcomer);
    // The exit code depends on how long the newcomer has been silent.
    let (_, said) = scene.daemon.shell(&["retry", node]);
    assert!(said.contains("handed back") && said.contains(&gone), "the newcomer is gone: {said}");
    // Only the other daemon is left to act.
    scene.daemon.process.signal(Signal::STOP);
    scene.has_another_process(stuck, pid).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_single_pass_obeys_a_pause_that_only_the_disks_of_dead_nodes_hold() {
    let mut scene = Scene::start().await;
    assert_eq!(scene.daemon.shell(&["pause", "moving", "racks"]).0, 0);
    let file = scene.cluster.place(0).data_dir.join("repair_pause.json");
    let saved = || async {
        std::fs::read_to_string(&file).ok().filter(|text| text.contains("racks")).ok_or(String::new())
    };
    wait::until("the pause on a node's disk", LIMIT, saved).await.unwrap();
    scene.daemon.process.kill9();
    (0..3).for_each(|index| scene.cluster.kill9(index));
    let config = Daemon::configure(&scene.cluster, "single", |config| {
        (0..3).for_each(|index| config["nodes"][index]["config"] = json!(scene.cluster.place(index).config));
    });
    let pass = program("recovery").arg("--config").arg(config).output().unwrap();
    let said = String::from_utf8_lossy(&pass.stdout);
    assert_eq!(said.matches("automatic repair is paused: moving racks").count(), 3, "{said}");
    assert_eq!(pass.status.code(), Some(2));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_operators_token_replaces_an_unreachable_voter_with_a_spare_and_gains_nothing_else() {
    let mut cluster = Cluster::prepare(3, Binaries::find().unwrap(), "coordinator").unwrap();
    let (secret, token_file) = (cluster.folder().join("secret"), cluster.folder().join("token"));
    std::fs::write(&secret, "0123456789abcdef".repeat(4)).unwrap();
    let token = |role: &str| {
        let made =
            program("holdfast").args(["token", "--role", role, "--jwt-secret-file"]).arg(&secret).output();
        String::from_utf8(made.unwrap().stdout).unwrap().trim().to_owned()
    };
    let (admin, operator) = (token("admin"), token("operator"));
    std::fs::write(&token_file, &operator).unwrap();
    let auth = json!({"enable_auth": true, "auth_type": "jwt", "jwt_secret_file": secret});
    (0..3).for_each(|index| cluster.configure(index, &auth).unwrap());
    cluster.start_all().await.unwrap();
    let spare = cluster.lay_out_node().unwrap();
    cluster.configure(spare, &auth).unwrap();
    cluster.start_node(spare).unwrap();
    let places: Vec<_> = (0..4).map(|index| cluster.place(index).clone()).collect();
    let call = async |node: usize, token: &str, path: &str, body: Option<Value>| {
        let url = places[node].url(path);
        let request = body.map_or_else(|| wait::http().get(&url), |body| wait::http().post(&url).json(&body));
        let answer = request.timeout(LIMIT).bearer_auth(token).send().await.unwrap();
        (answer.status().as_u16(), answer.json::<Value>().await.unwrap())
    };
    let add = json!({"address": places[spare].address(), "learner": true});
    let joined = wait::until("the spare to be a learner", LIMIT, || async {
        let added = call(0, &admin, "/api/cluster/members", Some(add.clone())).await;
        let (_, status) = call(0, &admin, "/api/status", None).await;
        let is_learner = added.0 < 300 && status["learners"] == json!([places[spare].id]);
        let leader = places.iter().position(|place| status["current_leader"] == place.id);
        leader.filter(|_| is_learner).ok_or(format!("{added:?} {status}"))
    });
    let leader = joined.await.unwrap();
    let lost = (leader + 1) % 3;

    let replace = async |voter: usize, spare: usize| {
        let order = json!({"call": {"by_hand": true}, "voter": places[voter].id, "spare": places[spare].id});
        call(leader, &operator, "/api/admin/replace_member", Some(order)).await.1["detail"].to_string()
    };
    assert_eq!(call(leader, &operator, "/api/cluster/members", Some(add)).await.0, 403);
    assert!(replace(lost, spare).await.contains("only an unreachable voter is replaced"));
    assert!(replace(spare, lost).await.contains("is not a voter"));

    let _daemon = Daemon::start_with(&cluster, "recovery", |config| {
        config["nodes"][spare]["spare"] = json!(true);
        config["nodes"][lost]["actuator"] = json!({"type": "none"});
        (config["token_file"], config["recovery_options"]["dead_node_seconds"]) =
            (json!(token_file), json!(1));
    });
    cluster.kill9(lost);
    let replaced = wait::until("the spare to vote", LIMIT, || async {
        let voters = call(leader, &admin, "/api/status", None).await.1["voters"].to_string();
        let is_done = voters.contains(&places[spare].id) && !voters.contains(&places[lost].id);
        if is_done { Ok(()) } else { Err(voters) }
    });
    replaced.await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_whose_config_is_broken_warns_and_does_not_restart_itself() {
    let cluster = Cluster::start(3).await.unwrap();
    cluster.configure(1, &json!({"cluster_secret_file": cluster.folder().join("gone")})).unwrap();
    let (status, answer) = post(&cluster, 1, "/api/admin/force_sync", json!({"by_hand": true})).await;
    assert!(status == 409 && answer["detail"].to_string().contains("would not start again"), "{answer}");
    let warned = wait::until("the warning", LIMIT, || async {
        let status =
            program("holdfast").args(["status", "--coordinators", &cluster.addresses().join(",")]).output();
        let status = status.unwrap();
        let said =
            [status.stdout, status.stderr].map(|text| String::from_utf8_lossy(&text).into_owned()).concat();
        if said.contains("node-2 would not start again") && said.contains("gone") {
            Ok(())
        } else {
            Err(said)
        }
    });
    warned.await.unwrap();
}
