//! The guide's `recovery_config.json` unchanged, beside three nodes started by hand from the guide's configs.
//! All of them see the guide's folders and names.

use super::{Hosts, LIMIT, coordinator, runtime, texts};
use rustix::process::Signal;
use serde_json::{Value, json};
use std::cell::Cell;
use std::fs::File;
use std::io::Write;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use testbed::binaries::Binaries;
use testbed::process::ProcessRef;
use testbed::wait;

/// In the guide's own world.
const FOLDER: &str = "/home/coordinator/distributed_testing";
/// A variable that every process of a scene has, also those that the daemon started.
const MARK: &str = "GUIDE_SCENE";

struct Scene {
    hosts: Hosts,
    shell: Child,
}

impl Scene {
    /// A shell in that world, and nothing started yet.
    fn begin() -> Option<Scene> {
        let hosts = Hosts::new(3)?;
        let name = |n: usize| format!("coordinator{n}.example.com");
        let names: Vec<_> = hosts.addresses.iter().cloned().zip((1..=3).map(name)).collect();
        let mut command =
            vec!["env".to_owned(), "-i".into(), format!("{MARK}={}", hosts.folder.path().display())];
        for variable in ["PATH", "LD_LIBRARY_PATH"] {
            command.extend(std::env::var(variable).map(|value| format!("{variable}={value}")));
        }
        command.push("bash".into());
        let words = hosts.words(0, &names, &command);
        let log = File::create(hosts.folder.path().join("shell.log")).unwrap();
        let mut unshare = Command::new("unshare");
        unshare.args(words).stdin(Stdio::piped()).stdout(log.try_clone().unwrap()).stderr(log);
        let scene = Scene { shell: unshare.spawn().unwrap(), hosts };
        let first: Value =
            serde_json::from_slice(&std::fs::read(texts().join("json/node1_config.json")).unwrap()).unwrap();
        for n in 1..=3 {
            let mut config = first.clone();
            config["node_id"] = json!(format!("node-{n}"));
            config["host"] = json!(name(n));
            config["data_dir"] = json!(format!("{FOLDER}/node{n}"));
            config["db_path"] = json!(format!("{FOLDER}/node{n}/coordinator.duckdb"));
            let others = (1..=3).filter(|other| *other != n);
            config["peers"] =
                others.map(|n| json!({"id": format!("node-{n}"), "host": name(n), "port": 8080})).collect();
            std::fs::write(scene.path(&format!("node{n}_config.json")), config.to_string()).unwrap();
            std::fs::create_dir_all(scene.path(&format!("distributed_testing/node{n}"))).unwrap();
        }
        let config = texts().join("json/recovery_config.json");
        std::fs::copy(config, scene.path("recovery_config.json")).unwrap();
        Some(scene)
    }

    /// What is called so in the folder of the guide's user.
    fn path(&self, name: &str) -> PathBuf {
        self.hosts.folder.path().join("host-0/data").join(name)
    }

    fn shell(&mut self, line: &str) {
        let input = self.shell.stdin.as_mut().unwrap();
        writeln!(input, "{line}").and_then(|()| input.flush()).unwrap();
    }

    /// Starts the nodes, as a service manager would, and the daemon, which learns how that was done.
    async fn run(&mut self) {
        for n in 1..=3 {
            let (listen, program) = (self.hosts.addresses[n - 1].clone(), coordinator());
            self.shell(&format!(
                "HOLDFAST_LISTEN={listen} INVOCATION_ID=1 {} --config /data/node{n}_config.json </dev/null >>/data/log 2>&1 &",
                program.display()
            ));
        }
        self.hosts.one_cluster(3).await;
        let listen = format!("{}:8070", self.hosts.addresses[0]);
        self.recovery(&format!(
            "--interval 1 --daemon --listen {listen} </dev/null >>/data/log 2>&1 & daemon=$!"
        ));
        for n in 1..=3 {
            let known = self.path(&format!("distributed_testing/recovery/starts/node-{n}.json"));
            let learned = wait::until("the daemon to know the node", LIMIT, || async {
                std::fs::read_to_string(&known).map_err(|e| e.to_string())
            });
            let learned = learned.await.unwrap_or_else(|e| panic!("{e}\n{}", self.log()));
            assert!(learned.contains("HOLDFAST_LISTEN") && !learned.contains("INVOCATION_ID"), "{learned}");
            assert_eq!(known.metadata().unwrap().permissions().mode() & 0o777, 0o600);
        }
    }

    fn recovery(&mut self, arguments: &str) {
        let program = Binaries::find().unwrap().path("recovery").unwrap();
        self.shell(&format!(
            "{} --config /home/coordinator/recovery_config.json {arguments}",
            program.display()
        ));
    }

    /// What `--check-config` says, and its exit code in the last line.
    async fn checked(&mut self) -> String {
        let file = self.path("checked");
        self.recovery(
            "--check-config >/data/draft 2>/dev/null; echo $? >>/data/draft; mv /data/draft /data/checked",
        );
        let said = wait::until("the config to be checked", LIMIT, || async {
            std::fs::read_to_string(&file).map_err(|e| e.to_string())
        });
        let said = said.await.unwrap_or_else(|e| panic!("{e}\n{}", self.log()));
        std::fs::remove_file(&file).unwrap();
        said
    }

    async fn pid(&self, n: usize) -> u32 {
        self.hosts.status(n - 1).await.unwrap().pid
    }

    /// Waits until another process of the node takes part.
    async fn has_another_process(&self, n: usize, old: u32) {
        let back = wait::until("another process of the node", LIMIT, || async {
            let status = self.hosts.status(n - 1).await?;
            match status.pid != old && status.current_leader.is_some() {
                true => Ok(()),
                false => Err(format!("{status:?}")),
            }
        });
        back.await.unwrap_or_else(|e| panic!("{e}\n{}", self.log()));
    }

    /// Waits until the daemon has finished every repair.
    async fn has_no_plans(&self) {
        let url = format!("http://{}:8070/api/plans", self.hosts.addresses[0]);
        let finished = wait::until("the daemon to finish its repairs", LIMIT, || async {
            let shown: Value = wait::get(&wait::http(), &url).await?;
            if shown["plans"] == json!([]) { Ok(()) } else { Err(shown.to_string()) }
        });
        finished.await.unwrap_or_else(|e| panic!("{e}\n{}", self.log()));
    }

    /// Waits until the daemon says this of each of these nodes, and has looked a few times more.
    async fn only_says(&self, nodes: &[usize], words: &str) {
        let url = format!("http://{}:8070/api/plans", self.hosts.addresses[0]);
        let since = Cell::new(None);
        let what = format!("the daemon to say {words:?} of {nodes:?}");
        let said = wait::until(&what, LIMIT, || async {
            let shown: Value = wait::get(&wait::http(), &url).await?;
            let plans = shown["plans"].as_array().cloned().unwrap_or_default();
            let says = |n: &usize| {
                let mut of_node = plans.iter().filter(|plan| plan["nodes"] == json!([format!("node-{n}")]));
                of_node.any(|plan| plan["why"].to_string().contains(words))
            };
            let generation = shown["generation"].as_u64().unwrap_or(0);
            let first = since.get().filter(|_| nodes.iter().all(says)).unwrap_or(generation);
            since.set(Some(first));
            if generation >= first + 4 { Ok(()) } else { Err(shown.to_string()) }
        });
        said.await.unwrap_or_else(|e| panic!("{e}\n{}", self.log()));
        for n in nodes {
            assert!(self.hosts.status(n - 1).await.is_err(), "node-{n} runs");
        }
    }

    fn log(&self) -> String {
        testbed::process::last_lines(&self.path("log"), 60).join("\n")
    }
}

impl Drop for Scene {
    fn drop(&mut self) {
        let mark = format!("{MARK}={}", self.hosts.folder.path().display());
        let of_scene = || {
            let all = std::fs::read_dir("/proc").unwrap().flatten();
            let pids = all.filter_map(|entry| entry.file_name().to_str()?.parse::<u32>().ok());
            let is_marked = |pid: &u32| {
                let variables = std::fs::read(format!("/proc/{pid}/environ")).unwrap_or_default();
                variables.split(|byte| *byte == 0).any(|variable| variable == mark.as_bytes())
            };
            pids.filter(is_marked).filter_map(|pid| ProcessRef::of("guide", pid)).collect::<Vec<_>>()
        };
        // The daemon may be starting one right now.
        while of_scene().iter().any(|process| process.signal(Signal::KILL)) {
            std::thread::sleep(std::time::Duration::from_millis(20));
        }
        let _ = self.shell.kill();
        let _ = self.shell.wait();
    }
}

#[test]
fn a_killed_node_comes_back_with_the_guides_recovery_config() {
    runtime().block_on(async {
        let Some(mut scene) = Scene::begin() else { return };
        let checked = scene.checked().await;
        let unknown =
            "not known yet, and no process of it runs: start it while this daemon runs, or set its `config`";
        assert!(checked.matches(unknown).count() == 3 && checked.ends_with("\n1\n"), "{checked}");
        scene.run().await;
        let checked = scene.checked().await;
        assert!(checked.matches(": started by `").count() == 3 && checked.ends_with("\n0\n"), "{checked}");
        let old = scene.pid(2).await;
        scene.shell(&format!("kill -KILL {old}"));
        scene.has_another_process(2, old).await;
    });
}

mod slow {
    use super::*;

    /// A disk that is not mounted, and data that is gone everywhere, are nothing that a start repairs.
    #[test]
    fn nodes_without_their_data_are_not_started_where_that_would_lose_it() {
        runtime().block_on(async {
            let Some(mut scene) = Scene::begin() else { return };
            scene.shell(&format!("mount -t tmpfs disk {FOLDER}/node1; mkdir /aside"));
            scene.run().await;
            let old = scene.pid(1).await;
            scene.shell(&format!("mount --move {FOLDER}/node1 /aside; kill -KILL {old}"));
            scene.only_says(&[1], "its disk is not mounted").await;
            scene.shell(&format!("mount --move /aside {FOLDER}/node1"));
            scene.has_another_process(1, old).await;
            // A daemon that is still verifying the start of node-1 would report that, and not the empty directory.
            scene.has_no_plans().await;

            let pids =
                [scene.pid(1).await, scene.pid(2).await, scene.pid(3).await].map(|pid| pid.to_string());
            scene.shell(&format!(
                "kill -STOP $daemon; kill -KILL {}; sleep 0.2; rm -rf {FOLDER}/node?/*; kill -CONT $daemon",
                pids.join(" ")
            ));
            scene
                .only_says(&[1, 2, 3], "the others are no majority that it could join: nothing is started")
                .await;
        });
    }
}
