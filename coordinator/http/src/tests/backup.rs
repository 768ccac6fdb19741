//! A backup of a live node, its damages, and its way back.

use super::*;
use coordinator_services::backup::{self, BACKUP_VERSION, BackupError, RestoreOptions, RestoreSummary};
use std::path::{Path, PathBuf};

fn restore(options: &RestoreOptions) -> Result<RestoreSummary, BackupError> {
    backup::restore(options, &drop)
}

fn verify(archive: &Path) -> Result<(), BackupError> {
    backup::verify(std::fs::File::open(archive).unwrap(), archive, None, &drop).map(drop)
}

pub(super) async fn bytes_of(live: &Live, path: &str) -> Vec<u8> {
    let request = axum::http::Request::get(path).body(Body::empty()).unwrap();
    let response = live.routes.router.clone().oneshot(request).await.unwrap();
    assert_eq!(response.status(), 200, "{path}");
    response.into_body().collect().await.unwrap().to_bytes().to_vec()
}

/// A node with a pending, a running and a finished task, and a held lease.
async fn busy() -> Live {
    let live = Live::leading().await;
    live.register("w", 2).await;
    busied(live).await
}

async fn busied(live: Live) -> Live {
    for id in ["done", "runs"] {
        live.noop(id).await;
    }
    let leased = live.lease("w", 2, 2000, &[]).await.body;
    let tasks = leased["tasks"].as_array().unwrap().clone();
    let done = tasks.iter().find(|task| task["task_id"] == "done").unwrap();
    let report = json!({"worker_id": "w", "token": done["token"], "status": "completed", "result": {"n": 1},
        "started_at": "2026-01-01T00:00:00Z", "finished_at": "2026-01-01T00:00:01Z"});
    assert_eq!(live.post("/api/tasks/done/result", report).await.status, 200);
    live.noop("waits").await;
    live.post("/api/leases/lock", json!({"holder": "h", "ttl_ms": 600_000})).await;
    live
}

fn config_of(data_dir: &Path) -> Config {
    serde_json::from_value(json!({
        "node_id": "n1", "host": "127.0.0.1", "port": 8080, "data_dir": data_dir, "enable_redundancy": false,
    }))
    .unwrap()
}

pub(super) fn options(archive: &Path, data_dir: &Path) -> RestoreOptions {
    RestoreOptions {
        archive: archive.to_owned(),
        configs: vec![config_of(data_dir)],
        restore_id: None,
        quarantine_existing: false,
    }
}

fn written(folder: &Path, bytes: &[u8]) -> PathBuf {
    let path = folder.join("backup.tar");
    std::fs::write(&path, bytes).unwrap();
    path
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backup_becomes_another_cluster_with_the_same_tasks() {
    let live = busy().await;
    let old_cluster = live.app.node.cluster_id().unwrap();
    let old_token = live.get("/api/tasks/runs").await.body["token"].as_u64().unwrap();
    let archive = bytes_of(&live, "/api/backup").await;
    let text = String::from_utf8_lossy(&archive);
    let incarnation = live.app.node.identity_card().incarnation;
    assert!(!text.contains(&incarnation), "an identity is in the archive");
    live.end().await;

    let folder = tempfile::tempdir().unwrap();
    let archive = written(folder.path(), &archive);
    let target = tempfile::tempdir().unwrap();
    let restored = tokio::task::spawn_blocking({
        let options = options(&archive, target.path());
        move || restore(&options).unwrap()
    });
    let restored = restored.await.unwrap();
    assert_eq!((restored.tasks, restored.written.as_slice()), (3, ["n1".to_owned()].as_slice()));
    assert_ne!(restored.cluster_id, old_cluster);

    let again = Live::in_folder(target).started().await;
    assert_eq!(again.app.node.cluster_id(), Some(restored.cluster_id));
    // The old cluster may be alive: nothing runs twice before an operator has seen to it.
    let status = again.get("/api/status").await.body;
    assert_eq!(status["restored_from"], json!(old_cluster));
    let how = status["warnings"][0].as_str().unwrap().to_owned();
    assert!(how.contains(&old_cluster) && how.contains("coordinator maintenance disable"), "{how}");
    let health = again.get("/api/health").await.body;
    assert!(
        health["checks"].as_array().unwrap().iter().any(|check| check["detail"] == json!(how)),
        "{health}"
    );
    assert_eq!(again.get("/api/workers").await.body["workers"], json!([]), "they have to register again");
    again.register("early", 5).await;
    assert_eq!(again.lease("early", 5, 100, &[]).await.body["tasks"], json!([]));
    assert_eq!(again.act("/api/maintenance/disable").await.status, 200);
    assert_eq!(again.get("/api/status").await.body.get("warnings"), None);
    assert_eq!(
        (again.state("done").await.as_str(), again.state("waits").await.as_str()),
        ("completed", "pending")
    );
    let runs = again.get("/api/tasks/runs").await.body;
    assert_eq!(runs["state"], "pending", "its lease is released: {runs}");
    assert_eq!(again.get("/api/results").await.body["tasks"][0]["task_id"], "done");
    let lease = again.post("/api/leases/lock", json!({"holder": "other", "ttl_ms": 1000})).await;
    assert_eq!(lease.status, 200, "{}", lease.body);
    assert!(lease.body["epoch"].as_u64().unwrap() > old_token + (1 << 39), "{}", lease.body);
    {
        let machine = again.app.node.machine();
        assert_eq!(machine.checksum(), machine.recompute_checksum());
    }
    // An old worker's result matches no lease.
    let late = json!({"worker_id": "w", "token": old_token, "status": "completed", "result": 1,
        "started_at": "2026-01-01T00:00:00Z", "finished_at": "2026-01-01T00:00:01Z"});
    assert_eq!(again.post("/api/tasks/runs/result", late).await.status, 409);
    let verified = again.act("/api/admin/verify").await.body;
    assert_eq!(verified["sound"], true, "{verified}");
    again.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_damaged_backup_touches_nothing() {
    let live = busy().await;
    let sound = bytes_of(&live, "/api/backup").await;
    live.end().await;
    let folder = tempfile::tempdir().unwrap();
    let target = folder.path().join("target");
    let refused = |bytes: &[u8]| {
        let archive = written(folder.path(), bytes);
        let why = restore(&options(&archive, &target)).unwrap_err();
        assert!(!target.exists(), "something was written in spite of: {why}");
        why
    };
    for at in (600..sound.len()).step_by(sound.len() / 40) {
        let mut bytes = sound.clone();
        bytes[at] ^= 0x20;
        let archive = written(folder.path(), &bytes);
        // Padding between files holds nothing.
        if verify(&archive).is_err() {
            refused(&bytes);
        } else {
            assert_eq!(sound[at], 0, "byte {at} was overlooked");
        }
    }
    for end in [0, 100, 512, sound.len() / 2] {
        refused(&sound[..end]);
    }
    let find = |needle: &str| sound.windows(needle.len()).position(|w| w == needle.as_bytes()).unwrap();
    let mut newer = sound.clone();
    newer[find("\"version\": 1") + 11] = b'2';
    assert!(matches!(refused(&newer), BackupError::Version { found: 2, .. }));
    assert!(matches!(refused(b"no tar at all"), BackupError::Damaged(_)));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_full_directory_is_refused_or_quarantined_by_flag() {
    let live = busy().await;
    let archive = bytes_of(&live, "/api/backup").await;
    let folder = tempfile::tempdir().unwrap();
    let archive = written(folder.path(), &archive);
    let running = options(&archive, &live.app.config.data_dir);
    let why = restore(&RestoreOptions { quarantine_existing: true, ..running }).unwrap_err().to_string();
    assert!(why.contains("in use by process"), "{why}");
    live.end().await;

    let target = tempfile::tempdir().unwrap();
    let at = |name: &str| target.path().join(name);
    std::fs::write(at("identity.json"), b"data").unwrap();
    std::fs::write(at("notes of an operator"), b"").unwrap();
    let plain = options(&archive, target.path());
    let why = restore(&plain).unwrap_err().to_string();
    assert!(why.contains("identity.json") && why.contains("--quarantine-existing"), "{why}");
    assert_eq!(std::fs::read_dir(target.path()).unwrap().count(), 2);
    let restored = restore(&RestoreOptions { quarantine_existing: true, ..plain }).unwrap();
    assert_eq!(std::fs::read(restored.quarantined[0].join("identity.json")).unwrap(), b"data");
    assert!(at("notes of an operator").exists(), "what is not a node's stays");
    assert!(at(program::stop_mark::FILE).exists(), "no daemon starts it, however the old node has ended");
}

/// The top of a volume holds what file systems, backups and people put there; so may each folder of a node.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_volume_is_empty_and_a_restore_that_fails_leaves_it_so() {
    let live = busy().await;
    let archive = bytes_of(&live, "/api/backup").await;
    live.end().await;
    let folder = tempfile::tempdir().unwrap();
    let archive = written(folder.path(), &archive);
    let target = tempfile::tempdir().unwrap();
    for name in ["lost+found", ".snapshot", ".Trash-0", "raft/lost+found", "snapshots"] {
        std::fs::create_dir_all(target.path().join(name)).unwrap();
    }
    for name in [".gitkeep", ".nfs000000000012d6870000000a", "README"] {
        std::fs::write(target.path().join(name), b"").unwrap();
    }
    let foreign = |path: &Path| -> Vec<String> {
        let entries = path.read_dir().unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap());
        let mut names: Vec<_> =
            entries.filter(|name| !["LOCK", "quarantine"].contains(&name.as_str())).collect();
        names.sort();
        names
    };
    let before = foreign(target.path());
    // The second node's database can't be made, so the first is not restored either.
    let second = tempfile::tempdir().unwrap();
    std::fs::write(second.path().join("file"), b"").unwrap();
    let peers = json!([{"id": "n1", "host": "a"}, {"id": "n2", "host": "b"}]);
    let config = |own: &str, host: &str, data_dir: &Path, db_path: PathBuf| -> Config {
        let text =
            json!({"node_id": own, "host": host, "data_dir": data_dir, "db_path": db_path, "peers": peers});
        serde_json::from_value(text).unwrap()
    };
    let configs = vec![
        config("n1", "a", target.path(), target.path().join("coordinator.duckdb")),
        config("n2", "b", second.path(), second.path().join("file/coordinator.duckdb")),
    ];
    let plain = options(&archive, target.path());
    let why = restore(&RestoreOptions { configs, ..plain.clone() }).unwrap_err();
    assert_eq!(foreign(target.path()), before, "{why}");
    assert_eq!(foreign(second.path()), ["file"]);
    restore(&plain).unwrap();
    let live = Live::in_folder(target).started().await;
    assert_eq!(live.state("done").await, "completed");
    // Whatever a node writes is known as its own, or the next restore would leave it there.
    let (data_dir, config) = (live.app.config.data_dir.clone(), Arc::clone(&live.app.config));
    live.act("/api/admin/snapshot").await;
    let own = coordinator_node::raft::data_dir::names(&config);
    let unknown: Vec<_> =
        foreign(&data_dir).into_iter().filter(|name| !own.contains(&data_dir.join(name))).collect();
    let others: Vec<_> =
        before.into_iter().filter(|name| !["raft", "snapshots"].contains(&name.as_str())).collect();
    assert_eq!(unknown, others);
    live.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn hosts_that_restore_for_themselves_come_to_one_cluster() {
    let live = busy().await;
    let archive = bytes_of(&live, "/api/backup").await;
    live.end().await;
    let folder = tempfile::tempdir().unwrap();
    let archive = written(folder.path(), &archive);
    let config = |own: usize| -> Config {
        let peers: Vec<_> = (1..4).map(|n| json!({"id": format!("n{n}"), "host": format!("h{n}")})).collect();
        serde_json::from_value(json!({
            "node_id": format!("n{own}"), "host": format!("h{own}"), "data_dir": folder.path().join(own.to_string()), "peers": peers,
        }))
        .unwrap()
    };
    let on = |own: usize, restore_id: Option<String>| {
        let plain = options(&archive, folder.path());
        restore(&RestoreOptions { configs: vec![config(own)], restore_id, ..plain }).unwrap()
    };
    let first = on(1, None);
    let second = on(2, Some(first.restore_id.clone()));
    assert_eq!(first.cluster_id, second.cluster_id);
    assert_eq!(first.voters, ["n1", "n2", "n3"]);
    let founding = |own: usize| {
        let identity = Identity::open(&folder.path().join(own.to_string()), &format!("n{own}")).unwrap();
        (identity.founding().cloned().unwrap(), identity.incarnation().to_owned())
    };
    assert_eq!(founding(1).0, founding(2).0);
    assert_ne!(founding(1).1, founding(2).1);
    assert_ne!(on(3, None).cluster_id, first.cluster_id, "another restore is another cluster");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn results_are_given_as_a_parquet_file() {
    let live = busy().await;
    let bytes = bytes_of(&live, "/api/results?format=parquet&status=completed").await;
    assert_eq!(&bytes[..4], b"PAR1");
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("r.parquet");
    std::fs::write(&path, bytes).unwrap();
    let connection = duckdb::Connection::open_in_memory().unwrap();
    let sql = format!("SELECT task_id, result FROM '{}'", path.display());
    let row = connection.query_row(&sql, [], |row| Ok((row.get::<_, String>(0)?, row.get::<_, String>(1)?)));
    assert_eq!(row.unwrap(), ("done".to_owned(), r#"{"n":1}"#.to_owned()));
    assert_eq!(live.get("/api/results?format=parquet&limit=5").await.status, 422);
    assert_eq!(live.get("/api/results?format=csv").await.status, 422);
    live.end().await;
}

/// A node one of whose tasks has left memory; only its history knows of it.
pub(super) async fn long_busy() -> Live {
    let live = Live::leading().await;
    live.register("w", 2).await;
    live.noop("gone").await;
    let leased = live.lease("w", 1, 2000, &[]).await;
    let token = tokens(&leased)[0];
    assert_eq!(live.post("/api/tasks/gone/result", report(token, "w")).await.status, 200);
    assert_eq!(live.post("/api/settings", json!({"finished_retention_ms": 1000})).await.status, 200);
    until("the task to leave memory", || async { live.app.node.machine().task("gone").is_none() }).await;
    assert_eq!(live.post("/api/settings", json!({"finished_retention_ms": 86_400_000})).await.status, 200);
    run_a_suite(&live).await;
    busied(live).await
}

/// A run in progress, with the verdicts of two tests.
async fn run_a_suite(live: &Live) {
    live.post("/api/workers/register", json!({"worker_id": "t", "slots": 1, "types": ["tests"]})).await;
    let run = json!({"run_id": "ci", "name": "suite", "project": "shop", "tests": 3, "grace_seconds": 60});
    assert_eq!(live.post("/api/runs", run).await.status, 201);
    let config = json!({"runner": "pytest", "program": "pytest", "cwd": "/", "tests": ["a", "b"]});
    live.post("/api/tasks", json!({"task_id": "b1", "type": "tests", "run": 1, "config": config})).await;
    let mut report = report(tokens(&live.lease("t", 1, 2000, &[]).await)[0], "t");
    let test = |name: &str, outcome: &str| json!({"test": name, "outcome": outcome, "seconds": 0.5});
    report["result"] = json!({"tests": [test("a", "passed"), test("b", "failed")]});
    assert_eq!(live.post("/api/tasks/b1/result", report).await.status, 200);
}

/// Everything that a restored node reports about its tasks, its history and its settings.
async fn told(live: &Live) -> Value {
    let mut tasks = Vec::new();
    for id in ["gone", "done", "runs", "waits"] {
        tasks.push(live.get(&format!("/api/tasks/{id}")).await.body);
    }
    let lease = live.post("/api/leases/lock", json!({"holder": "another", "ttl_ms": 1000})).await.body;
    json!({
        "cluster_id": live.app.node.cluster_id(),
        "tasks": tasks,
        "list": live.get("/api/tasks").await.body,
        "results": live.get("/api/results").await.body,
        "workers": live.get("/api/workers").await.body,
        "settings": live.get("/api/settings").await.body["settings"],
        "run": live.get("/api/runs/ci").await.body,
        "tests": live.get("/api/runs/ci/tests").await.body,
        "epoch": lease["epoch"],
    })
}

fn kept(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/formats").join(name)
}

/// The archive as this version writes it: a later one must restore it like that, or refuse it by name.
/// A new version's files are written by a run with `HOLDFAST_REWRITE_GOLDEN` in the environment; the
/// old ones stay.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backup_of_this_version_is_restored_as_ever() {
    let archive = kept(&format!("backup-{BACKUP_VERSION}.tar"));
    let rewrite = std::env::var_os("HOLDFAST_REWRITE_GOLDEN").is_some();
    if rewrite {
        let live = long_busy().await;
        std::fs::write(&archive, bytes_of(&live, "/api/backup").await).unwrap();
        live.end().await;
    }
    let target = tempfile::tempdir().unwrap();
    let options = RestoreOptions { restore_id: Some("golden".into()), ..options(&archive, target.path()) };
    let restored = tokio::task::spawn_blocking(move || restore(&options).unwrap()).await.unwrap();
    assert_eq!((restored.tasks, restored.voters.as_slice()), (4, ["n1".to_owned()].as_slice()));
    let live = Live::in_folder(target).started().await;
    let found = serde_json::to_string_pretty(&told(&live).await).unwrap() + "\n";
    let verified = live.act("/api/admin/verify").await.body;
    assert_eq!(verified["sound"], true, "{verified}");
    live.end().await;
    let expected = kept(&format!("backup-{BACKUP_VERSION}.json"));
    if rewrite {
        std::fs::write(&expected, &found).unwrap();
    }
    let expected = std::fs::read_to_string(expected).unwrap();
    assert_eq!(found, expected, "{} is restored to something else than ever", archive.display());
}

/// The files of the kept archive.
fn unpacked() -> Vec<(String, Vec<u8>)> {
    let mut tar = tar::Archive::new(std::fs::File::open(kept("backup-1.tar")).unwrap());
    let read = |entry: std::io::Result<tar::Entry<'_, _>>| {
        let mut entry = entry.unwrap();
        let (name, mut bytes) = (entry.path().unwrap().display().to_string(), Vec::new());
        std::io::Read::read_to_end(&mut entry, &mut bytes).unwrap();
        (name, bytes)
    };
    tar.entries().unwrap().map(read).collect()
}

/// An archive whose manifest says that `machine.snapshot` has `bytes`, with this entry in its place.
fn forged(bytes: u64, entry: &tar::Header, data: &[u8]) -> Vec<u8> {
    let mut manifest: Value = serde_json::from_slice(&unpacked()[0].1).unwrap();
    manifest["files"] = json!([{"name": "machine.snapshot", "bytes": bytes, "xxh3_128": "0"}]);
    let text = serde_json::to_vec(&manifest).unwrap();
    let mut tar = tar::Builder::new(Vec::new());
    let mut header = tar::Header::new_gnu();
    header.set_size(text.len() as u64);
    tar.append_data(&mut header, "manifest.json", text.as_slice()).unwrap();
    tar.append(entry, data).unwrap();
    tar.into_inner().unwrap()
}

#[test]
fn only_plain_files_of_the_length_that_the_manifest_gives_are_unpacked() {
    const HUGE: u64 = 300 << 20;
    let folder = tempfile::tempdir().unwrap();
    let entry = |kind: tar::EntryType, size: u64, more: &dyn Fn(&mut tar::Header)| {
        let mut header = tar::Header::new_gnu();
        header.set_path("machine.snapshot").unwrap();
        header.set_entry_type(kind);
        header.set_size(size);
        more(&mut header);
        header.set_cksum();
        header
    };
    let hole = entry(tar::EntryType::GNUSparse, 0, &|header| {
        let gnu = header.as_gnu_mut().unwrap();
        gnu.set_real_size(HUGE);
        gnu.sparse[0].set_offset(HUGE);
        gnu.sparse[0].set_length(0);
    });
    let link = entry(tar::EntryType::Symlink, 0, &|header| header.set_link_name("/etc/passwd").unwrap());
    let longer = entry(tar::EntryType::Regular, 600, &|_| {});
    for (case, bytes, header, data) in [
        ("a hole", HUGE, &hole, &[][..]),
        ("a link", 0, &link, &[]),
        ("more than the manifest says", 5, &longer, &[7; 600]),
    ] {
        let archive = forged(bytes, header, data);
        assert!(archive.len() < 8 << 10);
        let why = verify(&written(folder.path(), &archive)).unwrap_err().to_string();
        assert!(why.contains("is not a plain file of"), "{case}: {why}");
    }
    // A header that announces a name or size for the next one counts as what it is.
    let announced = entry(tar::EntryType::XHeader, 30, &|_| {});
    let why = verify(&written(folder.path(), &forged(30, &announced, &[b'1'; 30]))).unwrap_err();
    assert!(why.to_string().contains("is not a plain file of"), "{why}");
}

#[test]
fn a_backup_that_was_compressed_is_refused_with_the_way_to_unpack_it() {
    let folder = tempfile::tempdir().unwrap();
    for (program, beginning) in [
        ("gzip", &b"\x1f\x8b\x08\x00"[..]),
        ("zstd", b"\x28\xb5\x2f\xfd\x04"),
        ("xz", b"\xfd7zXZ\x00\x00"),
        ("bzip2", b"BZh91AY"),
    ] {
        let archive = written(folder.path(), &[beginning, &[7; 2000]].concat());
        let target = folder.path().join("target");
        let why = restore(&options(&archive, &target)).unwrap_err().to_string();
        let unpack = format!("`{program} -dc '{0}' > '{0}.unpacked'`", archive.display());
        assert!(why.contains(&unpack) && !why.contains("damaged") && !target.exists(), "{why}");
    }
}

#[test]
fn a_manifest_that_names_other_files_or_one_twice_is_refused() {
    let folder = tempfile::tempdir().unwrap();
    for name in
        ["../x", "/x", "machine.snapshot", "history/tasks-../../x.parquet", "history/tasks-1/2.parquet"]
    {
        let archive = altered("manifest.json", |text| {
            let mut manifest: Value = serde_json::from_slice(text).unwrap();
            manifest["files"]
                .as_array_mut()
                .unwrap()
                .push(json!({"name": name, "bytes": 1, "xxh3_128": "0"}));
            *text = serde_json::to_vec(&manifest).unwrap();
        });
        let why = verify(&written(folder.path(), &archive)).unwrap_err();
        assert!(why.to_string().contains(&format!("the manifest names `{name}`")), "{why}");
    }
}

/// The kept archive with a part changed and its hash made to fit.
fn altered(name: &str, change: impl FnOnce(&mut Vec<u8>)) -> Vec<u8> {
    let mut files = unpacked();
    let (_, bytes) = files.iter_mut().find(|(file, _)| file == name).unwrap();
    change(bytes);
    let hash = format!("{:032x}", xxhash_rust::xxh3::xxh3_128(bytes));
    let mut manifest: Value = serde_json::from_slice(&files[0].1).unwrap();
    for file in manifest["files"].as_array_mut().unwrap().iter_mut().filter(|file| file["name"] == name) {
        file["xxh3_128"] = json!(hash);
    }
    files[0].1 = serde_json::to_vec(&manifest).unwrap();
    let mut tar = tar::Builder::new(Vec::new());
    for (name, bytes) in files {
        let mut header = tar::Header::new_gnu();
        header.set_size(bytes.len() as u64);
        tar.append_data(&mut header, name, bytes.as_slice()).unwrap();
    }
    tar.into_inner().unwrap()
}

#[test]
fn a_backup_of_another_version_is_refused_by_name() {
    let folder = tempfile::tempdir().unwrap();
    let target = folder.path().join("target");
    let refused = |bytes: Vec<u8>| {
        let why = restore(&options(&written(folder.path(), &bytes), &target)).unwrap_err().to_string();
        assert!(!target.exists() && !why.contains("damaged"), "{why}");
        why
    };
    let manifest = |key: &str, version: u32| {
        altered("manifest.json", |text| {
            let mut manifest: Value = serde_json::from_slice(text).unwrap();
            manifest[key] = json!(version);
            *text = serde_json::to_vec(&manifest).unwrap();
        })
    };
    for version in [0, BACKUP_VERSION + 1] {
        let why = refused(manifest("version", version));
        assert!(why.contains(&format!("the backup has version {version}, this program reads")), "{why}");
    }
    for version in [0, coordinator_store::Store::tables().1 + 1] {
        let why = refused(manifest("schema_version", version));
        assert!(why.contains(&format!("history has version {version}, this program reads")), "{why}");
    }
    for version in [1, coordinator_core::machine::SNAPSHOT_VERSION as u8 + 1] {
        let why = refused(altered("machine.snapshot", |bytes| bytes[8] = version));
        assert!(why.contains(&format!("the snapshot has version {version}, this program reads")), "{why}");
    }
}

#[test]
fn a_restore_id_binds_the_members_and_the_backup() {
    let folder = tempfile::tempdir().unwrap();
    let on = |own: usize, host: &str, archive: &Path, id: Option<&str>| {
        let target = tempfile::tempdir().unwrap();
        let peers: Vec<_> = (1..4)
            .filter(|n| *n != own)
            .map(|n| json!({"id": format!("n{n}"), "host": format!("h{n}")}))
            .collect();
        let config =
            json!({"node_id": format!("n{own}"), "host": host, "data_dir": target.path(), "peers": peers});
        let configs = vec![serde_json::from_value(config).unwrap()];
        restore(&RestoreOptions {
            configs,
            restore_id: id.map(Into::into),
            ..options(archive, target.path())
        })
    };
    let (archive, other) =
        (kept("backup-1.tar"), written(folder.path(), &altered("machine.snapshot", |_| ())));
    let first = on(1, "h1", &archive, Some("chosen")).unwrap();
    for (own, host, archive, words) in [
        (4, "h4", &archive, "other members than the configs here name (n1=h1:8080, n2="),
        (2, "alias", &archive, "n2=alias:8080"),
        (2, "h2", &other, "made for another backup"),
    ] {
        let why = on(own, host, archive, Some(&first.restore_id)).unwrap_err().to_string();
        assert!(why.contains(words), "{why}");
    }
    assert_eq!(on(2, "h2", &archive, Some("chosen")).unwrap().cluster_id, first.cluster_id);
    assert_ne!(on(4, "h4", &archive, Some("chosen")).unwrap().cluster_id, first.cluster_id);
    assert!(on(2, "h2", &archive, Some(&"a".repeat(32))).unwrap().has_unchecked_members());
}

#[test]
fn the_database_is_built_once_and_copied_also_through_a_link() {
    let folder = tempfile::tempdir().unwrap();
    let at = |name: &str| folder.path().join(name);
    let second = Config { node_id: "n2".into(), ..config_of(&at("2")) };
    std::fs::create_dir(at("2")).unwrap();
    std::os::unix::fs::symlink(at("elsewhere.db"), second.db_path()).unwrap();
    let mut options = options(&kept("backup-1.tar"), &at("1"));
    options.configs.push(second.clone());
    let said = std::cell::RefCell::new(String::new());
    let restored = backup::restore(&options, &|text| said.borrow_mut().push_str(&text)).unwrap();
    let said = said.into_inner();
    assert!(said.matches("imported 1 of").count() == 1 && said.contains("elsewhere.db"), "{said}");
    let (store, _) = Store::open(second.db_path(), StoreOptions::default()).unwrap();
    assert_eq!((restored.finished_tasks, store.health().rows["results"]), (3, 3));
    assert!(store.history().is_whole() && second.db_path().is_symlink());
}

#[test]
fn history_that_matches_its_hash_but_is_no_parquet_is_damage() {
    let folder = tempfile::tempdir().unwrap();
    let archive = written(folder.path(), &altered("history/results-000000.parquet", |bytes| bytes.fill(7)));
    let why = restore(&options(&archive, &folder.path().join("target"))).unwrap_err();
    assert_eq!(why.outcome(), api::integrity::CheckOutcome::Damaged, "{why}");
    assert!(why.to_string().contains("results-000000.parquet"), "{why}");
}
