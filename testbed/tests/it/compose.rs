//! The image and the compose file, with Podman: a cluster that runs tests, and whose recovery daemon starts a killed
//! container through the engine's API.
//!
//! It needs `./dev release --profile debug`, root, Podman and Debian's packages.

use std::path::{Path, PathBuf};
use std::process::{Child, Stdio};
use std::sync::Arc;
use std::time::{Duration, Instant};
use testbed::containers::{DEBIAN_WITH_SYSTEMD, Podman, lacking};
use testbed::wait;

const LIMIT: Duration = Duration::from_secs(120);
const IMAGE: &str = "localhost/holdfast-test/holdfast";
/// All three share the processors of this machine, which has other work.
const PATIENT: &str = "x-patient: &patient [HOLDFAST_HEARTBEAT_INTERVAL=200, HOLDFAST_ELECTION_TIMEOUT_MIN=2000, HOLDFAST_ELECTION_TIMEOUT_MAX=4000]
services:
  coordinator-node1: {environment: *patient}
  coordinator-node2: {environment: *patient}
  coordinator-node3: {environment: *patient}
";

/// The services that need no image of others.
const SERVICES: [&str; 7] = [
    "coordinator-node1",
    "coordinator-node2",
    "coordinator-node3",
    "worker1",
    "worker2",
    "monitor",
    "recovery",
];

struct Composed {
    podman: Arc<Podman>,
    folder: tempfile::TempDir,
    engine: Child,
}

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..").canonicalize().unwrap()
}

impl Composed {
    fn start() -> Composed {
        let podman = Podman::new().unwrap();
        podman.have_image(DEBIAN_WITH_SYSTEMD).unwrap();
        let arguments = [&format!("BASE={DEBIAN_WITH_SYSTEMD}"), "PACKAGES=python3-pytest"];
        podman.build(IMAGE, &root().join("Dockerfile"), &root(), &arguments).unwrap();
        let folder = tempfile::tempdir().unwrap();
        std::fs::write(folder.path().join("patient.yml"), PATIENT).unwrap();
        let socket = format!("unix://{}", folder.path().join("engine.sock").display());
        let mut engine = podman.command("podman");
        let engine =
            engine.args(["system", "service", "--time=0", &socket]).stderr(Stdio::null()).spawn().unwrap();
        let composed = Composed { podman, folder, engine };
        composed.compose(&[&["up", "--detach", "--no-build"], &SERVICES[..]].concat()).unwrap();
        composed
    }

    fn compose(&self, arguments: &[&str]) -> Result<(), String> {
        let mut compose = self.podman.command("podman-compose");
        compose.arg("--project-name").arg(&self.podman.prefix);
        compose
            .arg("-f")
            .arg(root().join("deploy/compose.yml"))
            .arg("-f")
            .arg(self.folder.path().join("patient.yml"));
        compose.env("HOLDFAST_IMAGE", IMAGE).env("DOCKER_SOCKET", self.folder.path().join("engine.sock"));
        let run = compose.args(arguments).output().map_err(|e| e.to_string())?;
        if run.status.success() { Ok(()) } else { Err(String::from_utf8_lossy(&run.stderr).into_owned()) }
    }

    fn run(&self, container: &str, command: &[&str]) -> Result<String, String> {
        self.podman.run(&[&["exec", container], command].concat())
    }

    fn of(&self, service: &str) -> String {
        format!("{}_{service}_1", self.podman.prefix)
    }

    async fn until(&self, what: &str, look: impl Fn() -> Result<(), String>) {
        wait::until(what, LIMIT, || async { look() }).await.unwrap_or_else(|e| {
            let log = self.podman.run(&["logs", "--tail=40", &self.of("recovery")]);
            panic!("{e}\n{log:?}")
        });
    }

    async fn all_is_well(&self) {
        self.until("three nodes that serve", || {
            for node in &SERVICES[..3] {
                self.run(node, &["holdfast", "health"])?;
            }
            self.run(&self.of("monitor"), &["holdfast", "health", "127.0.0.1:8090"])?;
            // A restarted node may be serving only itself.
            let said = self.run(&self.of("recovery"), &["holdfast", "repair", "status"])?;
            if said.contains("3 of 3 nodes report") { Ok(()) } else { Err(said) }
        })
        .await;
    }

    /// Runs a pytest suite from a container that is no worker's, so that the project has to be sent.
    fn run_pytest(&self) -> String {
        let client = self.of("monitor");
        let suite = root().join("testbed/kubernetes/suite");
        self.podman.run(&["cp", suite.to_str().unwrap(), &format!("{client}:/builds/shop")]).unwrap();

        let script = "cd /builds/shop && HOLDFAST_COORDINATORS=coordinator-node1:8080 timeout 100 holdfast test pytest 2>&1";
        self.run(&client, &["sh", "-c", script]).unwrap()
    }

    fn pid(&self, container: &str) -> String {
        self.podman.run(&["inspect", "--format={{.State.Pid}}", container]).unwrap().trim().to_owned()
    }
}

impl Drop for Composed {
    fn drop(&mut self) {
        let _ = self.compose(&["down", "--volumes"]);
        let _ = (self.engine.kill(), self.engine.wait());
    }
}

mod slow {
    use super::*;

    #[test]
    fn the_compose_file_runs_a_cluster_that_repairs_itself() {
        let release = root().join("release/root").exists();
        let release =
            (!release).then(|| "there is no release/root; ./dev release --profile debug makes it".to_owned());
        if let Some(why) = lacking().or(release) {
            testbed::skip::because(&why);
            return;
        }
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(async {
            let began = Instant::now();
            let composed = Composed::start();
            composed.all_is_well().await;
            println!("the services are ready after {:.1} s", began.elapsed().as_secs_f64());
            let suite = "for i in 1 2 3 4 5 6; do echo \"test $i -gt 0\"; done | timeout 100 holdfast submit --wait 2>&1";
            composed.run(&composed.of("worker1"), &["sh", "-c", suite]).unwrap();
            let report = composed.run_pytest();
            assert!(report.contains("6 passed"), "{report}");

            let node = "coordinator-node2";
            let old = composed.pid(node);
            composed.podman.run(&["kill", node]).unwrap();
            composed
                .until("another process", || match composed.pid(node) {
                    pid if pid != "0" && pid != old => Ok(()),
                    pid => Err(pid),
                })
                .await;
            composed.all_is_well().await;
            let said = composed.podman.run(&["exec", &composed.of("recovery"), "cat", "/data/audit.jsonl"]);
            println!("{}", said.unwrap_or_default().lines().last().unwrap_or_default());
        });
    }
}
