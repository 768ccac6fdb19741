//! Projects that tempt a parallel run into a wrong verdict, through a real cluster and the real runners.

mod command;
mod differential;
mod plugins;
mod pytest;
mod reruns;
mod rust;
mod sessions;
mod suspects;
mod window;

use std::path::{Path, PathBuf};
use std::process::Command;
use testbed::Cluster;
use testbed::binaries::Binaries;

/// A project's folder, and a cluster with two workers of one slot.
struct Project {
    cluster: Cluster,
    /// Its parent is for what a test keeps outside of the project.
    folder: PathBuf,
    _parent: tempfile::TempDir,
    /// The programs of its Python environment.
    python: PathBuf,
    runtime: tokio::runtime::Runtime,
}

impl Project {
    fn with(files: &[(&str, &str)]) -> Project {
        let runtime = tokio::runtime::Runtime::new().unwrap();
        let cluster = runtime.block_on(async {
            let mut cluster = Cluster::start(1).await.unwrap();
            cluster.start_worker("", 1).await.unwrap();
            cluster.start_worker("", 1).await.unwrap();
            let client = cluster.client().unwrap();
            let both = || async {
                let list: api::worker::WorkerList =
                    client.get("/api/workers").await.map_err(|e| e.to_string())?;
                if list.workers.len() == 2 {
                    Ok(())
                } else {
                    Err(format!("{} are there", list.workers.len()))
                }
            };
            testbed::wait::until("two workers", std::time::Duration::from_secs(60), both).await.unwrap();
            cluster
        });
        let parent = tempfile::tempdir().unwrap();
        let folder = parent.path().join("project");
        std::fs::create_dir(&folder).unwrap();
        let project = Project { cluster, folder, _parent: parent, python: PathBuf::from("."), runtime };
        files.iter().for_each(|(name, text)| project.write(name, text));
        project
    }

    /// With a Python environment that `./dev test` installs, if it is there.
    fn with_python(environment: &str, files: &[(&str, &str)]) -> Option<Project> {
        Some(Project { python: python_tools(environment)?, ..Project::with(files) })
    }

    fn write(&self, name: &str, text: &str) {
        let file = self.folder.join(name);
        std::fs::create_dir_all(file.parent().unwrap()).unwrap();
        std::fs::write(file, text).unwrap();
    }

    fn read(&self, name: &str) -> String {
        std::fs::read_to_string(self.folder.join(name)).expect(name)
    }

    /// Runs a shell command, checks its exit code and parts of its output, and returns the output.
    #[track_caller]
    fn expect(&self, line: &str, code: i32, parts: &[&str]) -> String {
        let (exit_code, output) = self.run(line);
        assert_eq!(exit_code, Some(code), "{line}\n{output}");
        assert_has(&output, parts);
        output
    }

    /// Waits until a shell command without single quotes succeeds.
    #[track_caller]
    fn until(&self, condition: &str) {
        self.expect(&format!("timeout 300 sh -c 'until {condition}; do sleep 0.1; done'"), 0, &[]);
    }

    /// The exit code and the output of a shell command.
    fn run(&self, line: &str) -> (Option<i32>, String) {
        let holdfast = Binaries::find().unwrap().path("holdfast").unwrap();
        let (own, python) = (holdfast.parent().unwrap(), &self.python);
        let ran = Command::new("sh")
            .args(["-c", &format!("exec 2>&1; {line}")])
            .current_dir(&self.folder)
            .env("PATH", format!("{}:{}:{}", own.display(), python.display(), std::env::var("PATH").unwrap()))
            .env("HOLDFAST_COORDINATORS", self.cluster.addresses().join(","))
            .env("CARGO_TARGET_DIR", self.folder.join("target"))
            .env("HOLDFAST_MONITOR", "monitor.example")
            .env_remove("NEXTEST_PROFILE")
            .env_remove("NEXTEST_TEST_THREADS")
            .output()
            .unwrap();
        (ran.status.code(), String::from_utf8_lossy(&ran.stdout).into_owned())
    }
}

/// The programs of a Python environment that `./dev test` installs. None if that is missing, which CI does not allow.
pub fn python_tools(environment: &str) -> Option<PathBuf> {
    let python = Path::new(env!("CARGO_MANIFEST_DIR")).join("../.tools").join(environment).join("bin");
    if python.join("pytest").is_file() {
        return Some(python);
    }
    testbed::skip::outside_ci(&format!("{environment} is missing; `./dev test` installs it"));
    None
}

pub fn has_nextest() -> bool {
    let version = Command::new("cargo").args(["nextest", "--version"]).output();
    let is_there = version.is_ok_and(|version| version.status.success());
    if !is_there {
        testbed::skip::because("cargo-nextest is missing");
    }
    is_there
}

#[track_caller]
pub fn assert_has(text: &str, parts: &[&str]) {
    for part in parts {
        assert!(text.contains(part), "{part}\nis not in\n{text}");
    }
}
