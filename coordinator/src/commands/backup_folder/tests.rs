use super::*;
use serde_json::{Value, json};
use std::io::Write;

const TONIGHT: &str = "20260131T023000Z";

fn manifest(cluster_id: &str, index: u64) -> Value {
    json!({"format": "holdfast-backup", "version": 1, "program": "0.2.0", "created_at": parse_time(TONIGHT),
        "cluster_id": cluster_id, "index": index, "term": 1, "checksum": "", "schema_version": 1,
        "files": [{"name": "machine.snapshot", "bytes": 0, "xxh3_128": ""}]})
}

fn with(mut manifest: Value, pointer: &str, value: Value) -> Value {
    manifest["partial"] = Value::Null;
    *manifest.pointer_mut(pointer).unwrap() = value;
    manifest
}

/// The beginning of an archive: the manifest as the first file of a tar.
fn archive(manifest: &Value) -> Vec<u8> {
    let text = manifest.to_string();
    let mut header = [0; 512];
    let mut put = |at: usize, field: &str| header[at..at + field.len()].copy_from_slice(field.as_bytes());
    put(0, "manifest.json");
    put(124, &format!("{:011o}", text.len()));
    put(148, "        0");

    let checksum: u32 = header.iter().copied().map(u32::from).sum();
    header[148..155].copy_from_slice(format!("{checksum:06o}\0").as_bytes());
    [&header, text.as_bytes()].concat()
}

struct Share(tempfile::TempDir);

impl Share {
    fn new() -> Share {
        Share(tempfile::tempdir().unwrap())
    }

    fn on(&self, host: &str, time: &str) -> BackupFolder {
        BackupFolder::new(self.0.path().into(), host, parse_time(time).unwrap())
    }

    fn put(&self, name: &str, content: impl AsRef<[u8]>) {
        std::fs::write(self.0.path().join(name), content).unwrap();
    }

    /// Stores a backup at this time. Returns its name, and the names of the files that are outdated if two are kept.
    fn back_up(&self, time: &str, manifest: &Value) -> (String, Vec<String>) {
        let folder = self.on("ops", time);
        let mut part = folder.create_part().unwrap();
        part.write_all(&archive(manifest)).unwrap();

        let manifest: Manifest = serde_json::from_value(manifest.clone()).unwrap();
        let stored = folder.store(part, &manifest).unwrap();
        let outdated = folder.outdated(&stored, &manifest, 2).unwrap();

        let name = |path: &PathBuf| path.file_name().unwrap().to_str().unwrap().to_owned();
        (name(&stored), outdated.iter().map(name).collect())
    }
}

#[test]
fn only_whole_nightly_backups_of_this_cluster_count_and_are_deleted() {
    let share = Share::new();
    let ours = |index| manifest("ours", index);
    share.put("20250101T000000Z.tar", archive(&manifest("theirs", 1)));
    share.put("20250102T000000Z.tar", "not an archive");
    share.put("20250103T000000Z.tar", archive(&with(ours(1), "/partial", json!("no history"))));
    share.put("20250104T000000Z.tar", archive(&with(ours(8), "/files/0/bytes", json!(1 << 20))));
    share.put("20250105T000000Z.tar", archive(&ours(900)));
    share.put("0-before-the-upgrade.tar", archive(&ours(1)));
    std::os::unix::fs::symlink("0-before-the-upgrade.tar", share.0.path().join("20250106T000000Z.tar"))
        .unwrap();
    share.put("20260129T023000Z.tar", archive(&ours(5)));
    share.put("20260130T023000Z.tar", archive(&ours(6)));

    assert_eq!(share.back_up(TONIGHT, &ours(9)).1, ["20260129T023000Z.tar"]);
}

#[test]
fn the_log_says_which_backup_is_oldest_whatever_the_clock_said() {
    let share = Share::new();
    share.put("20370101T000000Z.tar", archive(&manifest("ours", 1)));
    share.put("20260101T000000Z.tar", archive(&manifest("ours", 2)));
    share.put("20380101T000000Z.tar", archive(&manifest("ours", 3)));
    share.put("19700101T000000Z.tar", archive(&manifest("ours", 3)));

    let (_, outdated) = share.back_up(TONIGHT, &manifest("ours", 3));
    assert_eq!(outdated, ["20370101T000000Z.tar", "20260101T000000Z.tar", "20380101T000000Z.tar"]);
}

#[test]
fn a_backup_replaces_no_file_of_another_cluster() {
    let share = Share::new();
    assert_eq!(share.back_up(TONIGHT, &manifest("theirs", 1)).0, "20260131T023000Z.tar");
    assert_eq!(share.back_up(TONIGHT, &manifest("ours", 1)).0, "20260131T023001Z.tar");

    let partial = |cluster| share.back_up(TONIGHT, &with(manifest(cluster, 1), "/partial", json!("a gap"))).0;
    assert_eq!(
        ["theirs", "ours", "theirs"].map(partial),
        ["last.partial", "last.ours.partial", "last.partial"]
    );
}

#[test]
fn a_part_is_interrupted_if_it_is_this_hosts_and_nobody_writes_it() {
    let share = Share::new();
    let folder = share.on("ops", TONIGHT);
    let _running = folder.create_part().unwrap();
    share.put("20260130T023000Z-abcdef.ops.tar.part", "");
    share.put("20260130T023000Z-abcdef.other.ops.tar.part", "");
    share.put("by-hand.ops.tar.part", "");

    let interrupted = share.0.path().join("20260130T023000Z-abcdef.ops.tar.part");
    assert_eq!(folder.interrupted_parts().unwrap(), [interrupted]);
}

#[test]
fn parts_of_an_earlier_release_go_unless_another_job_may_need_them() {
    let share = Share::new();
    share.put("20260101T023000Z.tar.part", "");
    share.put("20260102T023000Z.tar.part", archive(&manifest("theirs", 1)));
    share.put("20260103T023000Z.tar.part", "of another program");
    share.put("20260104T023000Z.tar.part", archive(&manifest("ours", 1)));
    share.put("20260131T020000Z.tar.part", archive(&manifest("ours", 1)));
    share.put("20260131T022900Z.tar.part", "");

    // This host's clock is a year ahead of the node's.
    let (_, mut outdated) = share.back_up("20270131T023000Z", &manifest("ours", 2));
    outdated.sort();
    assert_eq!(outdated, ["20260101T023000Z.tar.part", "20260104T023000Z.tar.part"]);
}
