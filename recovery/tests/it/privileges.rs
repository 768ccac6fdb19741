//! A daemon that runs as root gives nobody more than they had. These tests need root.

use crate::fake::{Fakes, kill_hard, wait_for};
use recovery::act::Actuators;
use recovery::act::identity::Identity;
use recovery::config::ProcessSpec;
use rustix::fs::OFlags;
use std::os::unix::fs::{PermissionsExt, chown, lchown, symlink};
use std::path::Path;

const USER: u32 = 54_321;
/// A script that holds the lock of the folder `$1`, as a node does.
const NODE: &str = r#"exec 9>>"$1/LOCK"; flock 9; echo $$ >"$1/LOCK"; while sleep 0.1 9>&-; do :; done"#;

/// Fake nodes that an ordinary user can reach, and how `n1` is started; none without root.
fn site() -> Option<(Fakes, ProcessSpec)> {
    if !rustix::process::geteuid().is_root() {
        crate::skip::because("only root can start a process as another user");
        return None;
    }
    let fakes = Fakes::prepare();
    std::fs::set_permissions(fakes.dir.path(), PermissionsExt::from_mode(0o755)).unwrap();
    std::fs::create_dir(fakes.recovery_dir()).unwrap();
    std::fs::set_permissions(fakes.recovery_dir(), PermissionsExt::from_mode(0o700)).unwrap();
    std::fs::set_permissions(fakes.data_dir("n1"), PermissionsExt::from_mode(0o700)).unwrap();
    let command = ["/bin/sh", "-c", NODE, "node", fakes.data_dir("n1").to_str().unwrap()].map(str::to_owned);
    let trusted = recovery::paths::writers(fakes.dir.path());
    let spec = ProcessSpec { command: command.to_vec(), cwd: Some("/".into()), trusted, ..fakes.spec("n1") };
    Some((fakes, spec))
}

fn user() -> Identity {
    let net_bind_service = 1 << 10;
    let (ambient, bounding) = (net_bind_service, net_bind_service);
    Identity { uid: USER, gid: USER + 1, groups: vec![USER + 2], ambient, bounding, no_new_privileges: true }
}

fn start_by_hand(fakes: &Fakes, spec: &ProcessSpec, identity: Option<Identity>) -> u32 {
    let mut command = std::process::Command::new(&spec.command[0]);
    command.args(&spec.command[1..]).envs(&spec.env).current_dir("/");
    identity.inspect(|identity| identity.assume(&mut command));
    let mut child = command.spawn().unwrap();
    let pid = child.id();
    std::thread::spawn(move || child.wait());
    wait_for("n1 to hold its lock", || fakes.pid("n1") == Some(pid as i32));
    pid
}

fn daemon(fakes: &Fakes, spec: &ProcessSpec) -> Actuators {
    Actuators::new(&[("n1".to_owned(), Some(spec.clone()))].into(), &fakes.recovery_dir(), true)
}

fn learning(spec: &ProcessSpec) -> ProcessSpec {
    ProcessSpec { command: Vec::new(), env: Default::default(), learns_start_method: true, ..spec.clone() }
}

/// What the kernel says of a process's rights.
fn rights(pid: u32) -> Vec<String> {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).unwrap();
    let is_right =
        |line: &&str| ["Uid", "Gid", "Groups", "Cap", "NoNewPrivs"].iter().any(|key| line.starts_with(key));
    status.lines().filter(is_right).map(str::to_owned).collect()
}

#[tokio::test]
async fn a_node_is_restarted_with_all_of_its_identity_whoever_owns_its_data_by_then() {
    for learns in [true, false] {
        let Some((fakes, spec)) = site() else { return };
        let folder = fakes.data_dir("n1");
        chown(&folder, Some(USER), Some(0)).unwrap();
        let pid = start_by_hand(&fakes, &spec, Some(user()));
        let had = rights(pid);
        assert!(
            had.concat().contains("54323") && had.contains(&"CapAmb:\t0000000000000400".into()),
            "{had:?}"
        );
        let spec = if learns { learning(&spec) } else { spec };
        daemon(&fakes, &spec).inspect_new_process("n1", pid).await;
        fakes.kill("n1");
        chown(&folder, Some(0), Some(USER + 1)).unwrap();
        std::fs::set_permissions(&folder, PermissionsExt::from_mode(0o770)).unwrap();
        // Another daemon, which has only the record.
        let started = daemon(&fakes, &spec).start("n1").await.unwrap().pid.unwrap();
        assert_eq!(rights(started), had);
        kill_hard(started as i32);
    }
}

#[tokio::test]
async fn a_record_that_a_user_can_write_starts_nothing_but_that_users_processes() {
    let Some((fakes, spec)) = site() else { return };
    let pid = start_by_hand(&fakes, &spec, None);
    let spec = learning(&spec);
    daemon(&fakes, &spec).inspect_new_process("n1", pid).await;
    fakes.kill("n1");
    assert!(daemon(&fakes, &spec).can_start("n1"));
    chown(fakes.recovery_dir(), Some(USER), Some(USER)).unwrap();
    let file = fakes.recovery_dir().join("starts/n1.json");
    let record: serde_json::Value = serde_json::from_slice(&std::fs::read(&file).unwrap()).unwrap();
    let own = Identity::of_user(USER, USER);
    let unit = serde_json::json!({"unit": "reboot.target"});
    for (identity, place, is_believed) in [
        (Identity::of_user(0, 0), "nobody".into(), false),
        (Identity::of_user(USER + 1, USER), "nobody".into(), false),
        (Identity { gid: 0, ..own.clone() }, "nobody".into(), false),
        (Identity { groups: vec![0], ..own.clone() }, "nobody".into(), false),
        (Identity { ambient: 1, ..own.clone() }, "nobody".into(), false),
        (own.clone(), unit, false),
        (own, "nobody".into(), true),
    ] {
        let mut forged = record.clone();
        (forged["identity"], forged["place"]) = (serde_json::json!(identity), place);
        std::fs::write(&file, forged.to_string()).unwrap();
        match daemon(&fakes, &spec).find_start_method("n1").await {
            Ok(how) => assert!(is_believed, "{identity:?}: {how}"),
            Err(why) => assert!(!is_believed && why.contains("user 54321 can change"), "{identity:?}: {why}"),
        }
    }
}

#[tokio::test]
async fn nothing_runs_as_root_from_a_file_that_a_user_can_change() {
    let Some((fakes, spec)) = site() else { return };
    let config = fakes.dir.path().join("node.json");
    std::fs::write(&config, "{}").unwrap();
    chown(&config, Some(USER), None).unwrap();
    std::fs::write(fakes.data_dir("n1").join("LOCK"), "1").unwrap();
    let command = vec!["/bin/true".into(), format!("--config={}", config.display())];
    let error = daemon(&fakes, &ProcessSpec { command, ..spec }).start("n1").await.unwrap_err().to_string();
    assert!(error.contains("it would run as root, and user 54321 can change"), "{error}");
}

#[test]
fn root_follows_a_users_link_only_to_what_that_user_owns() {
    let Some((fakes, _)) = site() else { return };
    let (folder, precious) = (fakes.recovery_dir(), fakes.dir.path().join("precious"));
    chown(&folder, Some(USER), Some(USER)).unwrap();
    std::fs::write(&precious, "root's").unwrap();
    let link = |target: &Path, name: &str| {
        symlink(target, folder.join(name)).unwrap();
        lchown(folder.join(name), Some(USER), Some(USER)).unwrap();
    };
    link(&precious, "audit.jsonl");
    link(fakes.dir.path(), "logs");
    std::fs::hard_link(fakes.data_dir("n1").join("identity.json"), folder.join("holder")).unwrap();
    let error = recovery::audit::Audit::open(&folder, jiff::Timestamp::now()).unwrap_err().to_string();
    assert!(error.contains("is a link of user 54321 to something of user 0"), "{error}");
    for name in ["logs/precious", "logs/new", "holder"] {
        assert!(
            recovery::paths::open(&folder.join(name), OFlags::WRONLY | OFlags::CREATE).is_err(),
            "{name}"
        );
    }
    assert_eq!(std::fs::read_to_string(&precious).unwrap(), "root's");
    chown(&precious, Some(USER), None).unwrap();
    assert_eq!(recovery::paths::read(&folder.join("audit.jsonl"), 99).unwrap(), b"root's");
}
