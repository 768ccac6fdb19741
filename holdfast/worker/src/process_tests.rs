use super::*;
use std::os::unix::fs::PermissionsExt;

const GRACE: Duration = Duration::from_secs(2);

fn shell(line: &str) -> Spec {
    Spec {
        argv: vec!["/bin/sh".into(), "-c".into(), line.into()],
        cwd: None,
        namespace: None,
        env: BTreeMap::new(),
        output_limit_bytes: 1024 * 1024,
        printed_bytes: Arc::default(),
        timeout: Duration::from_secs(60),
        kill_grace: GRACE,
        keeps_leftovers: false,
        owns_descendants: true,
        pid_file: None,
    }
}

async fn ran(spec: Spec) -> ProcessOutcome {
    run(&spec, &Guard::default(), &Stop::default()).await
}

/// True while the process runs; a zombie does not.
fn runs(pid: &str) -> bool {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
    stat.rsplit_once(") ").is_some_and(|(_, rest)| !rest.starts_with(['Z', 'X']))
}

async fn until(awaited: &str, mut condition: impl FnMut() -> bool) {
    let deadline = Instant::now() + Duration::from_secs(20);
    while !condition() {
        assert!(Instant::now() < deadline, "not within 20 s: {awaited}");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

/// The pid that a task wrote to `path`, once it is there.
async fn pid_in(path: &Path) -> String {
    until("the task writes its pid", || std::fs::read_to_string(path).is_ok_and(|t| t.ends_with('\n'))).await;
    std::fs::read_to_string(path).unwrap().trim().to_owned()
}

#[tokio::test]
async fn output_exit_code_directory_and_environment_are_the_tasks() {
    let folder = tempfile::tempdir().unwrap();
    let cwd = folder.path().canonicalize().unwrap().to_str().unwrap().to_owned();
    let mut spec = shell("pwd; echo $WORD; echo oops >&2; cat; exit 3");
    spec.cwd = Some(cwd.clone());
    spec.env = BTreeMap::from([("WORD".into(), "a b".into())]);
    let ran = ran(spec).await;
    assert_eq!(ran.stdout, format!("{cwd}\na b\n"), "standard input is empty");
    assert_eq!((ran.stderr.as_str(), ran.exit_code, ran.signal), ("oops\n", Some(3), None));
    assert!(ran.error.is_none() && !ran.timed_out && !ran.stopped);
}

#[tokio::test]
async fn a_list_command_gets_the_environment_as_it_was_asked_for() {
    let folder = tempfile::tempdir().unwrap();
    let cwd = folder.path().canonicalize().unwrap().to_str().unwrap().to_owned();
    let asked = ["my.var", "1a", "a-b", "É", "IFS", "OPTIND", "PPID", "_", "with space"];
    let mut spec = shell("");
    spec.argv = vec!["env".into(), "-0".into()];
    spec.cwd = Some(cwd.clone());
    spec.env = asked.map(|name| (name.to_owned(), "one\ntwo".to_owned())).into();
    let seen = ran(spec).await.stdout;
    let seen: BTreeMap<&str, &str> = seen.split('\0').filter_map(|entry| entry.split_once('=')).collect();
    for name in asked {
        assert_eq!(seen.get(name), Some(&"one\ntwo"), "{name}");
    }
    assert_eq!(seen["PWD"], cwd);
    let others =
        std::env::vars().filter(|(name, _)| name != "PWD" && !asked.contains(&name.as_str())).count();
    assert!(seen.len() <= others + asked.len() + 1, "something was added: {seen:?}");
}

#[tokio::test]
async fn a_task_may_open_as_many_files_as_the_worker_was_started_to() {
    use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
    let before = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: Some(300), ..before }).unwrap();
    program::descriptors::raise_limit();
    assert!(program::descriptors::limit() > 300, "{before:?}");
    assert_eq!(ran(shell("ulimit -Sn")).await.stdout, "300\n");
}

#[test]
fn a_task_that_the_guard_does_not_know_yet_has_not_begun() {
    let folder = tempfile::tempdir().unwrap();
    let mark = folder.path().join("mark");
    let mut command = build_command(&shell(&format!("echo begun > '{}'", mark.display()))).unwrap();
    let mut held = pause_before_program(&mut command).unwrap();
    held.set_nonblocking(false).unwrap();
    let starting = std::thread::spawn(move || command.spawn().map(|_| ()));
    held.read_exact(&mut [0; 4]).unwrap();
    // What the kernel does to a worker that is killed before it told the guard: its end closes.
    drop(held);
    assert!(starting.join().unwrap().is_err());
    assert!(!mark.exists(), "it ran though nobody could have ended it");
}

#[tokio::test]
async fn processor_time_is_measured() {
    let ran = ran(shell("i=0; while [ $i -lt 200000 ]; do i=$((i+1)); done")).await;
    let cpu = ran.cpu.unwrap();
    assert!(cpu > Duration::from_millis(5) && cpu <= ran.duration + Duration::from_millis(200), "{cpu:?}");
}

#[tokio::test]
async fn a_signal_is_told_from_an_exit_code() {
    let ran = ran(shell("kill -9 $$")).await;
    assert_eq!((ran.exit_code, ran.signal), (None, Some(9)));
}

#[tokio::test]
async fn a_missing_interpreter_and_an_oversized_variable_are_named() {
    let folder = tempfile::tempdir().unwrap();
    for (text, why) in
        [(r"#!/bin/sh\r\n", "Windows line endings"), (r"#!/no/python\n", "interpreter \"/no/python\"")]
    {
        // A child writes it: a file that this process has open for writing may be busy when it is run.
        let mut spec = shell(&format!("printf '{text}' > script; chmod +x script"));
        spec.cwd = Some(folder.path().display().to_string());
        ran(spec.clone()).await;
        spec.argv = vec!["./script".into()];
        let said = ran(spec).await.not_started.unwrap();
        assert!(said.contains(why), "{said}");
    }
    let mut spec = shell("true");
    spec.env.insert("BIG".into(), "x".repeat(200_000));
    assert!(ran(spec).await.not_started.unwrap().contains("the variable \"BIG\" is too long"));
}

#[tokio::test]
async fn what_can_not_be_started_says_why() {
    let mut spec = shell("");
    spec.argv = vec!["no-such-program-anywhere".into()];
    let missing = ran(spec.clone()).await;
    assert!(
        missing.not_started.as_ref().unwrap().contains("\"no-such-program-anywhere\" can't be started"),
        "{missing:?}"
    );
    let plain = tempfile::NamedTempFile::new().unwrap();
    spec.argv = vec![plain.path().display().to_string()];
    let forbidden = ran(spec.clone()).await.not_started.unwrap();
    assert!(forbidden.contains("can't be started: Permission denied"), "{forbidden}");
    spec.argv = vec!["true".into()];
    spec.cwd = Some("/no/such/folder".into());
    let nowhere = ran(spec.clone()).await.not_started.unwrap();
    assert_eq!(nowhere, "the folder /no/such/folder does not exist on this worker");

    let home = tempfile::tempdir().unwrap();
    let project = home.path().join("project");
    std::fs::create_dir(&project).unwrap();
    std::fs::set_permissions(home.path(), PermissionsExt::from_mode(0o600)).unwrap();
    spec.cwd = Some(project.display().to_string());
    let why = ran(spec).await.not_started.unwrap_or_default();
    std::fs::set_permissions(home.path(), PermissionsExt::from_mode(0o700)).unwrap();
    if rustix::process::geteuid().is_root() {
        assert_eq!(why, "", "nothing is closed to root");
    } else {
        let folder = project.display();
        let expected =
            format!("the worker's user can't open the folder {folder}: Permission denied (os error 13)");
        assert_eq!(why, expected);
    }
}

#[tokio::test]
async fn much_output_is_bounded_to_head_and_tail() {
    let mut spec = shell("echo first; head -c 3000000 /dev/zero | tr '\\0' x; echo; echo last");
    spec.output_limit_bytes = 1000;
    let ran = ran(spec).await;
    assert!(ran.stdout.starts_with("first\nxxx") && ran.stdout.ends_with("xxx\nlast\n"));
    assert_eq!(ran.dropped_bytes, 3_000_000 + 6 + 1 + 5 - 1000);
    assert!(ran.stdout.len() < 1100, "{}", ran.stdout.len());
}

#[tokio::test]
async fn the_time_limit_ends_grandchildren_that_ignore_the_polite_signal() {
    let folder = tempfile::tempdir().unwrap();
    let pid_file = folder.path().join("pid");
    let mut spec = shell(
        "(trap '' TERM; sh -c 'echo $$ > pid; trap \"\" TERM; while :; do sleep 1; done') & wait; wait",
    );
    spec.cwd = Some(folder.path().to_str().unwrap().into());
    spec.timeout = Duration::from_millis(500);
    spec.kill_grace = Duration::from_millis(100);
    let started = Instant::now();
    let ran = ran(spec).await;
    assert!(ran.timed_out && ran.exit_code.is_none(), "{ran:?}");
    assert!(started.elapsed() < GRACE + PIPE_GRACE + Duration::from_secs(3));
    let pid = pid_in(&pid_file).await;
    until("the grandchild is gone", || !runs(&pid)).await;
}

#[tokio::test]
async fn a_task_may_tidy_up_when_its_time_is_over() {
    let mut spec = shell("trap 'echo tidied; exit 0' TERM; while :; do sleep 0.05; done");
    spec.timeout = Duration::from_millis(300);
    let ran = ran(spec).await;
    assert!(ran.timed_out && ran.exit_code.is_none());
    assert_eq!(ran.stdout, "tidied\n");
    assert!(ran.duration < GRACE, "{:?}", ran.duration);
}

#[tokio::test]
async fn a_grandchild_that_holds_the_output_open_does_not_hang_the_task() {
    let folder = tempfile::tempdir().unwrap();
    let mut spec = shell("sleep 600 & echo $! > pid; echo done");
    spec.cwd = Some(folder.path().to_str().unwrap().into());
    let started = Instant::now();
    let ran = ran(spec).await;
    assert_eq!((ran.stdout.as_str(), ran.exit_code), ("done\n", Some(0)));
    assert!(started.elapsed() < PIPE_GRACE + Duration::from_secs(3), "{:?}", started.elapsed());
    assert!(ran.duration < PIPE_GRACE, "the wait for the pipe is not the task's time");
    let pid = pid_in(&folder.path().join("pid")).await;
    until("the grandchild is gone", || !runs(&pid)).await;
}

#[tokio::test]
async fn a_holder_outside_the_group_costs_only_the_grace() {
    let started = Instant::now();
    let ran = ran(shell("setsid sleep 5 & echo done")).await;
    assert_eq!((ran.stdout.as_str(), ran.exit_code), ("done\n", Some(0)));
    assert!(started.elapsed() < Duration::from_secs(4), "{:?}", started.elapsed());
}

#[tokio::test]
async fn cancelling_and_killing_stop_it() {
    for kill in [false, true] {
        let folder = tempfile::tempdir().unwrap();
        let mut spec = shell("echo $$ > pid; exec sleep 600");
        spec.cwd = Some(folder.path().to_str().unwrap().into());
        let (guard, stop) = (Guard::default(), Stop::default());
        let running = run(&spec, &guard, &stop);
        let stopping = async {
            let pid = pid_in(&folder.path().join("pid")).await;
            if kill {
                stop.kill.cancel()
            } else {
                stop.cancel.cancel()
            };
            pid
        };
        let (ran, pid) = tokio::join!(running, stopping);
        assert!(ran.stopped);
        assert_eq!(ran.signal, Some(if kill { 9 } else { 15 }));
        assert!(!runs(&pid));
        assert!(guard.is_idle());
    }
}

/// The run may be dropped between the start of its process and its arrival.
#[tokio::test]
async fn a_run_dropped_at_any_moment_of_its_start_leaves_no_process() {
    let (guard, stop) = (Guard::default(), Stop::default());
    let mark = format!("mark-{}", std::process::id());
    let spec = shell(&format!(": {mark}; sleep 600; :"));
    for polls in 0..60 {
        let mut starting = Box::pin(run(&spec, &guard, &stop));
        for _ in 0..polls {
            assert!(futures_util::poll!(&mut starting).is_pending());
            tokio::task::yield_now().await;
        }
    }
    // A process that was forgotten has begun by the time that another one has ended.
    assert_eq!(ran(shell("true")).await.exit_code, Some(0));
    until("every process is gone", || with_argument(&mark).is_none()).await;
    assert!(guard.is_idle());
}

/// A process of whose command line this is a part.
fn with_argument(part: &str) -> Option<String> {
    let names = std::fs::read_dir("/proc").unwrap().flatten().map(|e| e.file_name().into_string().unwrap());
    let mut pids = names.filter(|name| name.bytes().all(|byte| byte.is_ascii_digit()));
    pids.find(|pid| {
        let line = std::fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
        String::from_utf8_lossy(&line).contains(part) && runs(pid)
    })
}

#[tokio::test]
async fn a_dropped_run_leaves_no_process() {
    let folder = tempfile::tempdir().unwrap();
    let mut spec = shell("echo $$ > pid; exec sleep 600");
    spec.cwd = Some(folder.path().to_str().unwrap().into());
    let (guard, stop) = (Guard::default(), Stop::default());
    let pid_file = folder.path().join("pid");
    let pid = tokio::select! {
        _ = run(&spec, &guard, &stop) => unreachable!("it sleeps"),
        pid = pid_in(&pid_file) => pid,
    };
    until("the process is gone", || !runs(&pid)).await;
}

/// Each line starts a process that gets away from the task in another way, and writes its id to the file of that name.
const ESCAPES: [(&str, &str); 5] = [
    ("group", "timeout 600 sh -c 'echo $$ > group; exec sleep 600' &"),
    ("session", "setsid sh -c 'echo $$ > session; exec sleep 600' &"),
    ("daemon", "(setsid env -i /bin/sh -c 'echo $$ > daemon; exec sleep 600' >/dev/null 2>&1 &);"),
    ("stubborn", "(setsid sh -c 'trap \"\" TERM; echo $$ > stubborn; exec sleep 600' &);"),
    (
        "renamed",
        r#"(setsid sh -c 'printf "\377) Z 1 1" > /proc/$$/comm; echo $$ > renamed; sleep 600; :' &);"#,
    ),
];

fn shell_in(folder: &Path, line: &str) -> Spec {
    Spec { cwd: Some(folder.display().to_string()), ..shell(line) }
}

fn escaping(folder: &Path) -> Spec {
    let lines = ESCAPES.map(|(_, line)| line).join(" ");
    Spec { kill_grace: Duration::from_millis(100), ..shell_in(folder, &format!("{lines} sleep 600")) }
}

async fn escaped(folder: &Path) -> Vec<String> {
    let mut pids = Vec::new();
    for (file, _) in ESCAPES {
        pids.push(pid_in(&folder.join(file)).await);
    }
    pids
}

fn exists(pid: &str) -> bool {
    Path::new("/proc").join(pid).exists()
}

fn kill(pid: &str) {
    rustix::process::kill_process(Pid::from_raw(pid.parse().unwrap()).unwrap(), Signal::KILL).unwrap();
}

#[tokio::test]
async fn stopping_a_task_ends_all_its_descendants_and_none_of_another_task() {
    let guard = Guard::default();
    let other_folder = tempfile::tempdir().unwrap();
    let other_spec = escaping(other_folder.path());
    let other_stop = Stop::default();

    let stop_two_tasks = async {
        let others = escaped(other_folder.path()).await;
        for kills in [false, true] {
            let folder = tempfile::tempdir().unwrap();
            let spec = escaping(folder.path());
            let stop = Stop::default();
            let stopping = async {
                let pids = escaped(folder.path()).await;
                (if kills { &stop.kill } else { &stop.cancel }).cancel();
                pids
            };

            let (ran, pids) = tokio::join!(run(&spec, &guard, &stop), stopping);
            assert!(ran.stopped);
            assert!(!pids.iter().any(|pid| exists(pid)), "of {pids:?}, some are left");
            assert!(others.iter().all(|pid| exists(pid)), "of the other task's {others:?}, some are gone");
        }
        others
    };
    let others = tokio::select! {
        _ = run(&other_spec, &guard, &other_stop) => unreachable!("it sleeps"),
        others = stop_two_tasks => others,
    };

    // Its reaper has lost the connection, as it does when the worker is killed.
    until("the dropped task's processes are gone", || !others.iter().any(|pid| exists(pid))).await;
}

#[tokio::test]
async fn a_detached_process_gets_the_grace_period_although_the_task_ends_at_once() {
    let folder = tempfile::tempdir().unwrap();
    let daemon = "trap 'sleep 1.5; echo > tidied; exit' TERM; echo $$ > pid; while :; do sleep 0.05; done";
    std::fs::write(folder.path().join("daemon"), daemon).unwrap();
    let line = "(setsid sh daemon >/dev/null 2>&1 &); sleep 600";
    let spec = Spec { kill_grace: Duration::from_secs(60), ..shell_in(folder.path(), line) };
    let guard = Guard::default();
    let stop = Stop::default();
    let cancel = async {
        pid_in(&folder.path().join("pid")).await;
        stop.cancel.cancel();
    };

    let (ran, ()) = tokio::join!(run(&spec, &guard, &stop), cancel);
    assert!(folder.path().join("tidied").exists() && !ran.killed, "{ran:?}");
}

#[tokio::test]
async fn a_task_that_ends_by_itself_keeps_what_it_has_detached() {
    let folder = tempfile::tempdir().unwrap();
    let (file, escape) = ESCAPES[2];
    let line = format!("{escape} until [ -s {file} ]; do sleep 0.01; done; exit 1");
    assert_eq!(ran(shell_in(folder.path(), &line)).await.exit_code, Some(1));

    // Nor does it belong to a later task.
    assert!(ran(Spec { timeout: Duration::ZERO, ..shell("sleep 600") }).await.timed_out);
    let daemon = pid_in(&folder.path().join(file)).await;
    assert!(runs(&daemon));
    kill(&daemon);
}

#[tokio::test]
async fn a_daemon_that_a_task_ends_leaves_no_zombie() {
    let folder = tempfile::tempdir().unwrap();
    let (file, escape) = ESCAPES[2];
    let line = format!(
        "{escape} until [ -s {file} ]; do sleep 0.01; done; while kill $(cat {file}); do sleep 0.01; done"
    );
    assert_eq!(ran(shell_in(folder.path(), &line)).await.exit_code, Some(0));
}

#[tokio::test]
async fn a_task_whose_reaper_is_killed_ends_and_says_so() {
    let ran = ran(shell("echo $$; kill -s TERM $PPID; kill -s KILL $PPID; sleep 600")).await;
    assert!(ran.error.unwrap().contains("holdfast-reaper, was killed"));
    until("the task is gone", || !runs(ran.stdout.trim())).await;
}

/// Opening a file waits for the holder of a lease on it, as it waits for a share that hangs.
#[tokio::test]
#[allow(unsafe_code)] // There is no safe call for leases.
async fn a_start_that_blocks_ends_at_the_time_limit_and_at_a_cancellation() {
    let folder = tempfile::tempdir().unwrap();
    // A child writes it: a file that this process has open for writing may be busy when it is run.
    ran(shell_in(folder.path(), "cp /bin/true program")).await;
    let leased = std::fs::File::open(folder.path().join("program")).unwrap();
    // SAFETY: neither call takes a pointer.
    unsafe {
        libc::signal(libc::SIGIO, libc::SIG_IGN);
        assert_eq!(libc::fcntl(leased.as_raw_fd(), libc::F_SETLEASE, libc::F_WRLCK), 0);
    }
    let spec =
        Spec { argv: vec!["./program".into()], timeout: Duration::ZERO, ..shell_in(folder.path(), "") };

    let blocked = ran(spec.clone()).await;
    let why = blocked.not_started.as_deref().unwrap_or_default();
    assert!(why.contains("\"./program\" does not answer"), "{blocked:?}");
    assert_eq!(blocked.signal, Some(15));

    let stop = Stop::default();
    stop.cancel.cancel();
    let cancelled = run(&Spec { timeout: Duration::MAX, ..spec }, &Guard::default(), &stop).await;
    assert!(cancelled.stopped && cancelled.signal == Some(15), "{cancelled:?}");
}
