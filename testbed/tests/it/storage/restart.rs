//! What a start needs: `coordinator check-log` proves that it is there, and a running node keeps it there.

use super::{LIMIT, admin, coordinator, cut, damage_snapshots, delete, flush_log, node, reasons};
use api::task::TaskRecord;
use client::Repeat;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;
use testbed::binaries::Binaries;
use testbed::cluster::READY_LIMIT;
use testbed::judge::write;
use testbed::{Cluster, runtime, wait};

/// A sole node whose first task is only in its snapshot.
async fn compacted() -> (Cluster, PathBuf) {
    let mut cluster = Cluster::prepare(1, Binaries::find().unwrap(), "coordinator").unwrap();
    let config = json!({"enable_redundancy": false, "snapshot_threshold": 10, "disk_reserve_mb": 1});
    cluster.configure(0, &config).unwrap();
    cluster.start_all().await.unwrap();
    for number in 0..30 {
        write(&node(&cluster, 0), &format!("task-{number}")).await;
    }
    wait::until("a short log", LIMIT, || async {
        admin(&cluster, 0, "snapshot").await;
        let first = cluster.status(0).await?.first_log_index;
        if first > 15 { Ok(()) } else { Err(format!("it begins at {first}")) }
    })
    .await
    .unwrap();
    flush_log(&cluster, "after the snapshot").await;
    // A restart leaves only the snapshot that the log names.
    restart_whole(&mut cluster).await;
    let data_dir = cluster.place(0).data_dir.clone();
    (cluster, data_dir)
}

async fn restart_whole(cluster: &mut Cluster) {
    cluster.kill9(0);
    cluster.start_node(0).unwrap();
    cluster.wait_ready(0, READY_LIMIT).await.unwrap();
    node(cluster, 0).get::<TaskRecord>("/api/tasks/task-0").await.unwrap();
}

fn check_log(data_dir: &Path) -> Result<String, String> {
    let output = coordinator(&["check-log", &data_dir.display().to_string()]);
    match output.status.code() {
        Some(0) => Ok(String::from_utf8(output.stdout).unwrap()),
        Some(1) => Err(String::from_utf8(output.stderr).unwrap()),
        _ => panic!("{output:?}"),
    }
}

fn contents(folder: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let of_path = |path: PathBuf| match path.is_dir() {
        true => contents(&path),
        false => BTreeMap::from([(path.clone(), std::fs::read(path).unwrap())]),
    };
    folder.read_dir().unwrap().flat_map(|entry| of_path(entry.unwrap().path())).collect()
}

fn snapshots(data_dir: &Path) -> Vec<PathBuf> {
    contents(&data_dir.join("snapshots")).into_keys().collect()
}

fn put(path: PathBuf, text: &str) {
    std::fs::create_dir_all(path.parent().unwrap()).unwrap();
    std::fs::write(path, text).unwrap();
}

const LOG: &str = "raft/0000000000000001.raftlog";

/// What happens to a data directory, and the words in which that is reported.
type Harm = (fn(&Path), &'static str);

const HARMS: [Harm; 11] = [
    (damage_snapshots, "the log before it is gone"),
    (|dir| std::fs::remove_dir_all(dir.join("snapshots")).unwrap(), "No such file"),
    (|dir| put(dir.join("snapshots/00000000000000009999-2.snapshot"), ""), "it lost its end"),
    (|dir| cut(&dir.join("identity.json")), "identity.json: can't be read"),
    (|dir| put(dir.join("identity.json"), r#"{"version": 2}"#), "update the program"),
    (|dir| put(dir.join("start_over.json"), "{}"), "a repair is unfinished"),
    (|dir| put(dir.join("force_sync/plan.json"), "{}"), "a repair is unfinished"),
    (|dir| delete(&dir.join(LOG)), "it lost its end"),
    (|dir| put(dir.join(LOG), ""), "raft"),
    (|dir| put(dir.join(LOG), "not a log"), "the log is damaged"),
    (|dir| std::fs::remove_dir_all(dir.join("raft")).unwrap(), "no readable log"),
];

#[test]
fn check_log_passes_only_files_that_a_node_starts_from() {
    runtime().block_on(async {
        let (cluster, data_dir) = compacted().await;
        assert!(cluster.pause(0));
        wait::until("the node to be frozen with all it needs", LIMIT, || async {
            let before = contents(&data_dir);
            let said = check_log(&data_dir)?;
            assert!(said.contains("would load its state up to index"), "{said}");
            if contents(&data_dir) == before { Ok(()) } else { Err("its files have changed".into()) }
        })
        .await
        .unwrap();
        for (harm, expected) in HARMS {
            let copy = tempfile::tempdir().unwrap();
            assert!(
                Command::new("cp")
                    .arg("-a")
                    .arg(data_dir.join("."))
                    .arg(copy.path())
                    .status()
                    .unwrap()
                    .success()
            );
            harm(copy.path());
            let said = check_log(copy.path()).expect_err(expected);
            assert!(said.contains(expected), "{expected}: {said}");
        }

        // Older copies are whole files. Only the frozen process shows that they are not its own.
        let (path, log) = (data_dir.join("identity.json"), data_dir.join(LOG));
        let mut identity: Value = serde_json::from_slice(&std::fs::read(&path).unwrap()).unwrap();
        let current = identity.to_string();
        identity["boot_counter"] = json!(1);
        put(path.clone(), &identity.to_string());
        assert!(check_log(&data_dir).unwrap_err().contains("is not the identity that process"));
        put(path, &current);
        std::fs::copy(&log, data_dir.join("copy")).unwrap();
        std::fs::rename(data_dir.join("copy"), &log).unwrap();
        assert!(check_log(&data_dir).unwrap_err().contains("replaced while process"));
    });
}

#[test]
fn a_running_node_rewrites_its_snapshot_and_identity() {
    // Each with the reason that the quarantine then gives, if there is a file to keep.
    let harms: [Harm; 5] = [
        (damage_snapshots, "its bytes do not match"),
        (|dir| snapshots(dir).iter().for_each(|file| delete(file)), ""),
        (|dir| std::fs::remove_dir_all(dir.join("snapshots")).unwrap(), ""),
        (|dir| delete(&dir.join("identity.json")), ""),
        (|dir| cut(&dir.join("identity.json")), "changed while the node ran"),
    ];
    runtime().block_on(async {
        let (mut cluster, data_dir) = compacted().await;
        for (number, (harm, reason)) in harms.into_iter().enumerate() {
            harm(&data_dir);
            wait::until(&format!("harm {number} to be repaired"), Duration::from_secs(20), || async {
                let kept = reasons(&data_dir).join("; ");
                if kept.contains(reason) { check_log(&data_dir) } else { Err(kept) }
            })
            .await
            .unwrap();
        }
        restart_whole(&mut cluster).await;
    });
}

#[test]
fn a_clean_stop_replaces_a_damaged_snapshot_first() {
    runtime().block_on(async {
        let (mut cluster, data_dir) = compacted().await;
        damage_snapshots(&data_dir);
        delete(&data_dir.join("identity.json"));
        cluster.stop_node(0).unwrap();
        restart_whole(&mut cluster).await;
    });
}

#[test]
fn a_sole_node_that_lost_its_log_keeps_its_snapshot_and_refuses_to_rejoin() {
    runtime().block_on(async {
        let (mut cluster, data_dir) = compacted().await;
        cluster.kill9(0);
        let before = snapshots(&data_dir);
        std::fs::remove_dir_all(data_dir.join("raft")).unwrap();
        cluster.start_node(0).unwrap();
        wait::until("the node to miss its log", READY_LIMIT, || async {
            let detail = cluster.status(0).await?.role_detail.unwrap_or_default();
            if detail.contains("is gone; this is the only node") { Ok(()) } else { Err(detail) }
        })
        .await
        .unwrap();
        let call = json!({"node_id": cluster.place(0).id});
        let refused = node(&cluster, 0).post::<_, Value>("/api/admin/rejoin", &call, Repeat::Never).await;
        assert!(refused.unwrap_err().to_string().contains("nothing to rejoin"));
        assert_eq!(snapshots(&data_dir), before);
    });
}

#[tokio::test]
async fn check_log_says_that_a_node_with_a_cut_log_will_not_vote_yet() {
    let mut cluster = Cluster::start(1).await.unwrap();
    cluster.stop_node(0).unwrap();
    let data_dir = &cluster.place(0).data_dir;
    assert!(!check_log(data_dir).unwrap().contains("won't vote"));
    std::fs::write(data_dir.join("raft/suspect"), "").unwrap();
    assert!(check_log(data_dir).unwrap().contains("won't vote until it has caught up"));
}
