//! The process actuator on real processes.

use crate::fake::{Fakes, wait_for};
use jiff::Timestamp;
use program::stop_mark::{self, StopMark};
use recovery::act::Actuators;
use recovery::act::process::ProcessActuator;
use recovery::act::service::Systemd;
use recovery::config::ProcessSpec;
use recovery::decide::preconditions::StartProof;
use recovery::error::RecoveryError;
use recovery::observe::observation::ProcessState;
use std::sync::Arc;

fn actuator(fakes: &Fakes, node: &str) -> ProcessActuator {
    std::fs::create_dir_all(fakes.recovery_dir()).unwrap();
    ProcessActuator::new(fakes.spec(node), &fakes.recovery_dir())
}

fn refusal(result: Result<recovery::act::process::StartOutcome, RecoveryError>) -> String {
    match result {
        Err(e @ RecoveryError::NotStarted { .. }) => e.to_string(),
        other => panic!("not refused: {other:?}"),
    }
}

#[test]
fn recovery_does_not_start_a_twin() {
    let mut fakes = Fakes::prepare();
    let n1 = actuator(&fakes, "n1");
    fakes.start_by_hand("n1");
    let pid = fakes.pid("n1");
    assert_eq!(n1.probe(), ProcessState::Running { pid });
    assert!(refusal(n1.start()).contains("it runs"));
    // One that holds its lock and answers nothing is alive too.
    std::fs::write(fakes.data_dir("n2").join("mute"), "").unwrap();
    fakes.start_by_hand("n2");
    wait_for("n2 to hold its lock", || fakes.pid("n2").is_some() && fakes.starts("n2") == 1);
    assert!(refusal(actuator(&fakes, "n2").start()).contains("it runs"));
    assert_eq!((fakes.starts("n1"), fakes.starts("n2")), (1, 1));
}

#[test]
fn a_process_without_its_lock_and_a_foreign_listener_are_no_dead_node() {
    let fakes = Fakes::prepare();
    std::fs::write(fakes.data_dir("n1").join("LOCK"), "1").unwrap();
    let spec = fakes.spec("n1");
    let mut child = std::process::Command::new(&spec.command[0])
        .args(&spec.command[1..])
        .envs(&spec.env)
        .env("FAKE_WITHOUT_LOCK", "1")
        .spawn()
        .unwrap();
    wait_for("n1 to listen", || std::net::TcpStream::connect(&spec.address).is_ok());
    assert_eq!(actuator(&fakes, "n1").probe(), ProcessState::Running { pid: Some(child.id() as i32) });
    child.kill().unwrap();
    child.wait().unwrap();
    // Another process listens on n2's port.
    std::fs::write(fakes.data_dir("n2").join("LOCK"), "1").unwrap();
    let _stranger = std::net::TcpListener::bind((fakes.host.as_str(), fakes.ports[1])).unwrap();
    let state = actuator(&fakes, "n2").probe();
    assert!(
        matches!(&state, ProcessState::Unclear { why } if why.contains("something listens")),
        "{state:?}"
    );
}

#[test]
fn unknown_error_fails_closed() {
    let fakes = Fakes::prepare();
    let why = |node: &str| match actuator(&fakes, node).probe() {
        ProcessState::Unclear { why } => why,
        other => panic!("{node}: {other:?}"),
    };
    assert!(why("n1").contains("never started here"));
    std::fs::create_dir(fakes.data_dir("n2").join("LOCK")).unwrap();
    assert!(why("n2").contains("is no file"));
    std::os::unix::fs::symlink("LOCK", fakes.data_dir("n3").join("LOCK")).unwrap();
    assert!(why("n3").contains("can't open"));
    for node in crate::fake::NODES {
        refusal(actuator(&fakes, node).start());
        assert_eq!(fakes.starts(node), 0);
    }
}

#[test]
fn a_marked_stop_is_no_crash_and_neither_is_a_goodbye_where_no_mark_could_be_written() {
    let mut fakes = Fakes::prepare();
    fakes.start_by_hand("n1");
    let n1 = actuator(&fakes, "n1");
    let is_stopped = |state| matches!(state, ProcessState::Stopped { .. });
    StopMark::leave(&fakes.data_dir("n1")).unwrap();
    assert!(is_stopped(n1.probe()), "it is ending");
    fakes.kill("n1");
    assert!(is_stopped(n1.probe()));
    assert!(refusal(n1.start()).contains("stopped on purpose"));
    std::fs::write(fakes.data_dir("n1").join(stop_mark::FILE), "").unwrap();
    assert!(matches!(n1.probe(), ProcessState::Unclear { .. }));
    assert!(is_stopped(n1.probe_with_goodbye(Some(Timestamp::now()))));
    StopMark::remove(&fakes.data_dir("n1")).unwrap();
    assert!(is_stopped(n1.probe_with_goodbye(Some(Timestamp::now()))));
    let of_an_earlier_process = Timestamp::now() - jiff::SignedDuration::from_mins(1);
    assert!(matches!(n1.probe_with_goodbye(Some(of_an_earlier_process)), ProcessState::Dead { .. }));
}

#[test]
fn a_node_whose_data_vanished_is_not_started() {
    let mut fakes = Fakes::prepare();
    fakes.start_by_hand("n1");
    fakes.kill("n1");
    std::fs::remove_file(fakes.data_dir("n1").join("identity.json")).unwrap();
    assert!(refusal(actuator(&fakes, "n1").start()).contains("holds no data of a node"));
}

#[test]
fn a_dead_node_is_started_once_however_many_try() {
    let mut fakes = Fakes::prepare();
    fakes.start_by_hand("n1");
    fakes.kill("n1");
    let n1 = Arc::new(actuator(&fakes, "n1"));
    let ProcessState::Dead { proof } = n1.probe() else { panic!("{:?}", n1.probe()) };
    assert_eq!(proof.len(), 3, "{proof:?}");
    // Several daemons with one recovery_dir, and one with another.
    std::fs::create_dir_all(fakes.dir.path().join("elsewhere")).unwrap();
    let elsewhere = Arc::new(ProcessActuator::new(fakes.spec("n1"), &fakes.dir.path().join("elsewhere")));
    let results: Vec<_> = std::thread::scope(|scope| {
        let tries: Vec<_> = (0..8)
            .map(|i| if i == 7 { elsewhere.clone() } else { n1.clone() })
            .map(|actuator| scope.spawn(move || actuator.start()))
            .collect();
        tries.into_iter().map(|thread| thread.join().unwrap()).collect()
    });
    assert!(results.iter().any(Result::is_ok), "{results:?}");
    wait_for("n1 to listen", || std::net::TcpStream::connect(&fakes.spec("n1").address).is_ok());
    // The two folders may both have seen it dead; the data directory's lock decides between them.
    assert_eq!(fakes.starts("n1"), 2, "one start by hand, one by all of these: {results:?}");
}

#[test]
fn the_end_of_a_process_that_the_daemon_did_not_start_is_known() {
    let mut fakes = Fakes::prepare();
    fakes.start_by_hand("n1");
    let n1 = actuator(&fakes, "n1");
    n1.watch(fakes.pid("n1").unwrap().cast_unsigned(), "first");
    fakes.kill("n1");
    let words = n1.last_words(&n1.probe());
    assert_eq!((words.exit.signal, words.exit.last_error, words.disk), (Some(9), None, None));

    // The daemon has not seen the next process, so it must not repeat what it knows of the first.
    fakes.start_by_hand("n1");
    fakes.kill("n1");
    assert_eq!(n1.last_words(&n1.probe()).exit, Default::default());
}

#[test]
fn a_start_that_fails_tells_the_last_words_and_leaves_no_zombie() {
    let mut fakes = Fakes::prepare();
    fakes.start_by_hand("n1");
    fakes.kill("n1");
    std::fs::write(fakes.data_dir("n1").join("fail"), "").unwrap();
    let n1 = actuator(&fakes, "n1");
    let error = n1.start().unwrap_err().to_string();
    assert!(error.contains("exit status: 3") && error.contains("the disk is on fire"), "{error}");
    let exit = n1.last_words(&n1.probe()).exit;
    assert_eq!((exit.status, exit.last_error.as_deref()), (Some(3), Some("the disk is on fire")));
    // The same once it is fixed: the child is ours, and is reaped.
    std::fs::remove_file(fakes.data_dir("n1").join("fail")).unwrap();
    let pid = n1.start().unwrap().pid.unwrap() as i32;
    fakes.kill("n1");
    wait_for("the dead child to be reaped", || !std::path::Path::new(&format!("/proc/{pid}")).exists());
    assert!(matches!(n1.probe(), ProcessState::Dead { .. }));
}

#[test]
fn a_program_that_is_not_there_is_named() {
    let fakes = Fakes::prepare();
    std::fs::write(fakes.data_dir("n1").join("LOCK"), "1").unwrap();
    let mut spec = fakes.spec("n1");
    spec.command = vec!["/nowhere/coordinator".into(), "--config".into(), "x".into()];
    std::fs::create_dir_all(fakes.recovery_dir()).unwrap();
    let error = ProcessActuator::new(spec, &fakes.recovery_dir()).start().unwrap_err().to_string();
    assert!(error.starts_with("n1: `/nowhere/coordinator …` can't be run"), "{error}");
}

fn pause(pid: i32) {
    let pid = rustix::process::Pid::from_raw(pid).unwrap();
    rustix::process::kill_process(pid, rustix::process::Signal::STOP).unwrap();
}

#[test]
fn a_paused_process_is_ended_and_started_again_with_a_report_of_its_threads() {
    let mut fakes = Fakes::prepare();
    fakes.start_by_hand("n1");
    let (n1, pid) = (actuator(&fakes, "n1"), fakes.pid("n1").unwrap());
    pause(pid);
    wait_for("n1 to be paused", || n1.probe() == ProcessState::Paused { pid });
    let started = n1.restart(StartProof::Launch, &Default::default()).unwrap();
    assert_eq!(fakes.pid("n1"), started.pid.map(|pid| pid as i32));
    assert_eq!(fakes.starts("n1"), 2);
    let reports: Vec<_> = fakes.recovery_dir().join("threads").read_dir().unwrap().flatten().collect();
    let text = std::fs::read_to_string(reports[0].path()).unwrap();
    assert!(text.starts_with(&format!("pid {pid}, n1")) && text.contains("state T"), "{text}");
}

/// A node in a container writes down the number that its process has there.
#[test]
fn a_process_that_only_has_the_number_of_the_nodes_is_left_alone() {
    let mut fakes = Fakes::prepare();
    fakes.start_by_hand("n1");
    wait_for("n1 to have written its pid", || fakes.pid("n1").is_some());
    let pid = fakes.pid("n1").unwrap();
    let mut stranger = std::process::Command::new("sleep").arg("1000").spawn().unwrap();
    let lock = fakes.data_dir("n1").join("LOCK");
    std::fs::write(&lock, stranger.id().to_string()).unwrap();
    pause(stranger.id() as i32);
    wait_for("the stranger to be paused", || recovery::act::processes::pid_is_paused(stranger.id() as i32));
    let n1 = actuator(&fakes, "n1");
    assert_eq!(n1.probe(), ProcessState::Running { pid: None });
    let error = n1.restart(StartProof::Launch, &Default::default()).unwrap_err().to_string();
    assert!(error.contains("no process that this daemon can see"), "{error}");
    assert_eq!(stranger.try_wait().unwrap(), None, "it was ended in the node's place");
    std::fs::write(&lock, pid.to_string()).unwrap();
    stranger.kill().unwrap();
    stranger.wait().unwrap();
}

#[test]
fn a_node_is_started_as_it_was_started_before() {
    let mut fakes = Fakes::prepare();
    fakes.start_by_hand("n1");
    let spec = ProcessSpec {
        command: Vec::new(),
        env: Default::default(),
        learns_start_method: true,
        ..fakes.spec("n1")
    };
    std::fs::create_dir_all(fakes.recovery_dir()).unwrap();
    let n1 = ProcessActuator::new(spec, &fakes.recovery_dir());
    assert!(!n1.spec().is_startable());
    let learned = n1.read_launch_record().unwrap();
    let n1 = n1.with_launch_record(&learned).unwrap();
    assert!(n1.with_launch_record(&learned).is_none(), "nothing new");
    assert_eq!(n1.spec().command, fakes.spec("n1").command);
    assert!(!format!("{:?} {}", n1.spec(), n1.spec().shown()).contains("fake_node"), "it is not shown");
    fakes.kill("n1");
    n1.start().unwrap();
    wait_for("n1 to listen", || std::net::TcpStream::connect(&n1.spec().address).is_ok());
    // Its data is gone, and its disk is not.
    fakes.kill("n1");
    let folder = fakes.data_dir("n1");
    std::fs::remove_dir_all(&folder).unwrap();
    let lost_its_data = || matches!(n1.probe(), ProcessState::Emptied { .. });
    assert!(lost_its_data(), "{:?}", n1.probe());
    std::fs::create_dir_all(folder.join("lost+found")).unwrap();
    assert!(lost_its_data(), "{:?}", n1.probe());
    let elsewhere = ProcessSpec { file_system: Some((0, 0)), ..n1.spec().clone() };
    let elsewhere = ProcessActuator::new(elsewhere, &fakes.recovery_dir());
    assert!(refusal(elsewhere.start()).contains("its disk is not mounted"));
}

/// As a container's process does, it has another number there than here.
#[tokio::test]
async fn a_node_that_moved_into_a_container_is_not_started_as_it_was_before() {
    let mut fakes = Fakes::prepare();
    fakes.start_by_hand("n1");
    std::fs::create_dir_all(fakes.recovery_dir()).unwrap();
    let spec = ProcessSpec {
        command: Vec::new(),
        env: Default::default(),
        learns_start_method: true,
        ..fakes.spec("n1")
    };
    let specs = [("n1".to_owned(), Some(spec))].into();
    let actuators = Actuators::new(&specs, &fakes.recovery_dir(), true);
    assert!(!actuators.can_start("n1"));
    assert!(actuators.find_start_method("n1").await.is_ok());
    assert!(actuators.can_start("n1"));
    wait_for("n1 to have written its pid", || fakes.pid("n1").is_some());
    let (lock, pid) = (fakes.data_dir("n1").join("LOCK"), fakes.pid("n1").unwrap());
    std::fs::write(&lock, "1").unwrap();
    actuators.inspect_new_process("n1", 1).await;
    let why = actuators.find_start_method("n1").await.unwrap_err();
    assert!(why.contains("it runs in a container"), "{why}");
    std::fs::write(&lock, pid.to_string()).unwrap();
    fakes.kill("n1");
    // Nor by a daemon that has not seen it run.
    for actuators in [&actuators, &Actuators::new(&specs, &fakes.recovery_dir(), true)] {
        assert!(!actuators.can_start("n1"));
        assert!(refusal(actuators.start("n1").await).contains("it runs in a container"));
    }
}

#[test]
fn a_node_of_a_unit_is_started_through_it_and_never_beside_it() {
    let mut fakes = Fakes::prepare();
    fakes.start_by_hand("n1");
    let spec = fakes.spec("n1");
    let (script, log) = (fakes.dir.path().join("systemctl"), fakes.dir.path().join("orders"));
    let quoted = |path: &std::path::Path| program::shell_word(path.to_str().unwrap());
    let words = spec.env.iter().map(|(name, value)| format!("{name}={value}")).chain(spec.command.clone());
    let words: Vec<String> = words.map(|word| program::shell_word(&word)).collect();
    let text = format!(
        "#!/bin/sh\nfor unit; do :; done\necho \"$1 $unit\" >> {0}\n[ $1 = restart ] && kill -9 $(cat {1}/LOCK) && flock {1}/LOCK true\ncase $1 in *start) env {2} > /dev/null 2>&1 & ;; esac\n",
        quoted(&log),
        quoted(&spec.data_dir),
        words.join(" ")
    );
    std::fs::write(&script, text).unwrap();
    std::fs::set_permissions(&script, std::os::unix::fs::PermissionsExt::from_mode(0o700)).unwrap();
    let spec = ProcessSpec { by_unit: true, unit: Some("holdfast@n1.service".into()), ..spec };
    let n1 = ProcessActuator::new(spec, &fakes.recovery_dir()).with_systemd(Systemd::through(&script));
    std::fs::create_dir_all(fakes.recovery_dir()).unwrap();
    fakes.kill("n1");
    n1.start().unwrap();
    n1.restart(StartProof::Launch, &Default::default()).unwrap();
    assert_eq!(fakes.starts("n1"), 3);
    let orders = std::fs::read_to_string(log).unwrap();
    // Of what a unit merely contains, it is not the one to start.
    let own = std::process::id();
    std::fs::write(&script, format!("#!/bin/sh\necho MainPID={own}\n")).unwrap();
    assert!(Systemd::through(&script).runs("ssh.service", own as i32));
    assert!(!Systemd::through(&script).runs("ssh.service", 1));
    std::fs::write(&script, format!("#!/bin/sh\necho MainPID={own}; echo Transient=yes\n")).unwrap();
    assert!(!Systemd::through(&script).runs("run-7.service", own as i32), "it goes with its process");
    let orders: Vec<&str> = orders.lines().filter(|line| !line.starts_with("show")).collect();
    let of_unit = ["reset-failed", "start", "reset-failed", "restart"]
        .map(|verb| format!("{verb} holdfast@n1.service"));
    assert_eq!(orders, of_unit);
}
