//! Runs whose workers are on other machines, and so lack the developer's files or have other ones.
//!
//! Each worker runs in its own namespaces, where its own disk is mounted over the developer's home folder.

mod architectures;
mod ci_jobs;
mod copies;
mod differences;
mod launchers;
mod losses;
mod refusals;
mod returns;
mod runners;
mod setbacks;
mod variables;
mod waits;

use crate::verdicts::assert_has;
use api::worker::WorkerList;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::time::Duration;
use testbed::binaries::Binaries;
use testbed::process::{ChildProcess, Lifetime};
use testbed::{Cluster, wait};

const LIMIT: Duration = Duration::from_secs(120);
/// Runs each `*.sh` file of the project as one test.
const SCRIPTS: &str = "command --list 'ls *.sh' --run 'for t in {tests}; do sh $t || exit; done'";
/// Starts a worker as an ordinary user of its machine. The limit counts the namespace in which that user exists.
const BOOT: &str = r#"set -e
mount --bind "$DISK" "$DEVELOPERS_HOME"
echo "$MAX_NAMESPACES" >/proc/sys/user/max_user_namespaces
toolchain=$(dirname "$(command -v cargo)")
[ "$toolchain" = /usr/bin ] || mount -t tmpfs none "$toolchain"
unset DISK DEVELOPERS_HOME MAX_NAMESPACES NEXTEST_PROFILE NEXTEST_TEST_THREADS
exec unshare --map-user=1000 --map-group=1000 "$@""#;

#[derive(Clone, Copy, PartialEq)]
enum Machine {
    Host,
    /// It refuses to create namespaces, as a container of Docker or Kubernetes does.
    Container,
}

/// A cluster, a developer with a project in `home/shop`, and the workers' machines.
struct Team {
    workers: Vec<ChildProcess>,
    cluster: Cluster,
    folder: tempfile::TempDir,
    holdfast: PathBuf,
    runtime: tokio::runtime::Runtime,
}

impl Team {
    /// None if this machine has no user namespaces, which CI does not allow.
    fn with(nodes: usize, files: &[(&str, &str)]) -> Option<Team> {
        let trial = ["--map-root-user", "--mount", "unshare", "--map-user=1000", "true"];
        if !Command::new("unshare").args(trial).output().is_ok_and(|ran| ran.status.success()) {
            testbed::skip::outside_ci("other machines need user namespaces, and unshare of util-linux 2.38");
            return None;
        }

        let runtime = tokio::runtime::Runtime::new().unwrap();
        let team = Team {
            workers: Vec::new(),
            cluster: runtime.block_on(Cluster::start(nodes)).unwrap(),
            folder: tempfile::tempdir().unwrap(),
            holdfast: Binaries::find().unwrap().path("holdfast").unwrap(),
            runtime,
        };
        std::fs::create_dir_all(team.path("home/shop")).unwrap();
        team.write("home/shop", files);
        Some(team)
    }

    /// `home` is the developer's. The worker `w1` sees `w1/disk` in its place, and has its own home in `w1`.
    fn path(&self, relative: &str) -> PathBuf {
        self.folder.path().join(relative)
    }

    fn write(&self, folder: &str, files: &[(&str, &str)]) {
        for (name, text) in files {
            let file = self.path(folder).join(name);
            std::fs::create_dir_all(file.parent().unwrap()).unwrap();
            std::fs::write(file, text).unwrap();
        }
    }

    /// Starts a worker, and waits until it has registered.
    fn add_worker(&mut self, name: &str, machine: Machine, options: &[&str]) {
        let home = self.path(name);
        for folder in ["disk", "tmp"] {
            std::fs::create_dir_all(home.join(folder)).unwrap();
        }
        let max_namespaces = if machine == Machine::Container { "1" } else { "100" };
        let variables = [
            ("HOME", text_of(&home)),
            ("XDG_CACHE_HOME", text_of(&home.join("cache"))),
            // In the shared /tmp, files that are named after uid 1000 may belong to a real user with that id.
            ("TMPDIR", text_of(&home.join("tmp"))),
            ("DISK", text_of(&home.join("disk"))),
            ("DEVELOPERS_HOME", text_of(&self.path("home"))),
            ("MAX_NAMESPACES", max_namespaces.to_owned()),
        ];
        let variables = variables.map(|(name, value)| (name.to_owned(), value));

        let holdfast = text_of(&self.holdfast);
        let coordinators = self.cluster.addresses().join(",");
        let boot = ["--map-root-user", "--mount", "sh", "-c", BOOT, "boot"];
        let worker = [&holdfast, "worker", "--id", name, "--coordinators", &coordinators];
        let arguments: Vec<String> =
            [&boot, &worker, options].concat().into_iter().map(str::to_owned).collect();
        let log = home.join("log");
        let started = ChildProcess::spawn_with(
            name,
            Path::new("unshare"),
            &arguments,
            &variables,
            &log,
            Lifetime::WithParent,
        );
        self.workers.push(started.unwrap());
        self.await_registration(name);
    }

    fn await_registration(&self, name: &str) {
        let client = self.cluster.client().unwrap();
        self.until("the worker to register", async || {
            let list: Result<WorkerList, _> = client.get("/api/workers").await;
            list.is_ok_and(|list| list.workers.iter().any(|worker| worker.worker_id == name))
        });
    }

    fn until(&self, what: &str, is_there: impl AsyncFn() -> bool) {
        let look = || async { if is_there().await { Ok(()) } else { Err("not yet".to_owned()) } };
        self.runtime.block_on(wait::until(what, LIMIT, look)).unwrap();
    }

    /// Starts a shell command of the developer, in the project.
    fn begin(&self, line: &str) -> Child {
        let programs = self.holdfast.parent().unwrap().display();
        Command::new("sh")
            .args(["-c", &format!("exec 2>&1; {line}")])
            .current_dir(self.path("home/shop"))
            .env("PATH", format!("{programs}:{}", std::env::var("PATH").unwrap()))
            .env("HOLDFAST_COORDINATORS", self.cluster.addresses().join(","))
            .env("XDG_CACHE_HOME", self.path("home/cache"))
            .env_remove("CARGO_TARGET_DIR")
            .env_remove("NEXTEST_PROFILE")
            .env_remove("NEXTEST_TEST_THREADS")
            .stdout(Stdio::piped())
            .spawn()
            .unwrap()
    }

    /// Runs a shell command, checks its exit code and parts of its output, and returns the output.
    #[track_caller]
    fn expect(&self, line: &str, code: i32, parts: &[&str]) -> String {
        expect_end(self.begin(line), code, parts)
    }

    /// Runs the project's scripts as tests.
    #[track_caller]
    fn test(&self, options: &str, code: i32, parts: &[&str]) -> String {
        self.expect(&format!("holdfast test {options} {SCRIPTS}"), code, parts)
    }
}

#[track_caller]
fn expect_end(command: Child, code: i32, parts: &[&str]) -> String {
    let Output { status, stdout, .. } = command.wait_with_output().unwrap();
    let output = String::from_utf8_lossy(&stdout).into_owned();
    assert_eq!(status.code(), Some(code), "{output}");
    assert_has(&output, parts);
    output
}

fn text_of(path: &Path) -> String {
    path.display().to_string()
}
