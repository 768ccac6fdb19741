//! Projects that tempt a parallel run into a wrong verdict, through a real cluster and the real runners.

mod command;
mod plugins;
mod pytest;
mod rust;

use std::path::{Path, PathBuf};
use std::process::Command;
use testbed::Cluster;
use testbed::binaries::Binaries;

/// A project's folder, and a cluster with two workers of one slot.
struct Project {
    cluster: Cluster,
    folder: tempfile::TempDir,
    /// The programs of its Python environment.
    python: PathBuf,
    _runtime: tokio::runtime::Runtime,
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
        let project = Project {
            cluster,
            folder: tempfile::tempdir().unwrap(),
            python: PathBuf::from("."),
            _runtime: runtime,
        };
        files.iter().for_each(|(name, text)| project.write(name, text));
        project
    }

    /// With a Python environment that `./dev test` installs. None if that is missing, which CI does not allow.
    fn with_python(environment: &str, files: &[(&str, &str)]) -> Option<Project> {
        let python = Path::new(env!("CARGO_MANIFEST_DIR")).join("../.tools").join(environment).join("bin");
        if python.join("pytest").is_file() {
            return Some(Project { python, ..Project::with(files) });
        }
        assert!(std::env::var_os("CI").is_none(), "no pytest in {}", python.display());
        println!("SKIPPED: no {environment}; `./dev test` installs it");
        None
    }

    fn write(&self, name: &str, text: &str) {
        let file = self.folder.path().join(name);
        std::fs::create_dir_all(file.parent().unwrap()).unwrap();
        std::fs::write(file, text).unwrap();
    }

    fn read(&self, name: &str) -> String {
        std::fs::read_to_string(self.folder.path().join(name)).expect(name)
    }

    /// Runs a shell command, checks its exit code and parts of its output, and returns the output.
    #[track_caller]
    fn expect(&self, line: &str, code: i32, parts: &[&str]) -> String {
        let holdfast = Binaries::find().unwrap().path("holdfast").unwrap();
        let (own, python) = (holdfast.parent().unwrap(), &self.python);
        let ran = Command::new("sh")
            .args(["-c", &format!("exec 2>&1; {line}")])
            .current_dir(self.folder.path())
            .env("PATH", format!("{}:{}:{}", own.display(), python.display(), std::env::var("PATH").unwrap()))
            .env("HOLDFAST_COORDINATORS", self.cluster.addresses().join(","))
            .env("CARGO_TARGET_DIR", self.folder.path().join("target"))
            .env("HOLDFAST_MONITOR", "monitor.example")
            .env_remove("NEXTEST_PROFILE")
            .output()
            .unwrap();
        let output = String::from_utf8_lossy(&ran.stdout).into_owned();
        assert_eq!(ran.status.code(), Some(code), "{line}\n{output}");
        assert_has(&output, parts);
        output
    }
}

#[track_caller]
fn assert_has(text: &str, parts: &[&str]) {
    for part in parts {
        assert!(text.contains(part), "{part}\nis not in\n{text}");
    }
}
