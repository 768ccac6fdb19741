//! An operator's shell beside a test cluster, with a monitor and a recovery daemon if the test wants them.

use crate::node_calls::LIMIT;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::Stdio;
use testbed::binaries::Binaries;
use testbed::layout::NodePlace;
use testbed::ports::Ports;
use testbed::process::{self, ChildProcess, Lifetime};
use testbed::{Cluster, wait};

/// Lays out nodes whose timers a loaded machine does not trip, and starts none.
pub fn calm_nodes(count: usize, program: &'static str) -> Cluster {
    let cluster = Cluster::prepare(count, Binaries::find().unwrap(), program).unwrap();
    let timers =
        json!({"heartbeat_interval": 100, "election_timeout_min": 1000, "election_timeout_max": 1500});
    (0..count).for_each(|node| cluster.configure(node, &timers).unwrap());
    cluster
}

pub async fn calm_cluster(count: usize) -> Cluster {
    let mut cluster = calm_nodes(count, "coordinator");
    cluster.start_all().await.unwrap();
    cluster
}

/// How a command ended.
#[derive(Debug)]
pub struct Said {
    pub code: i32,
    /// Standard output, then standard error.
    pub text: String,
}

impl Said {
    /// Asserts that the output has all these words.
    #[track_caller]
    pub fn says(self, words: &[&str]) -> Said {
        assert!(words.iter().all(|word| self.text.contains(word)), "{words:?} in:\n{}", self.text);
        self
    }

    #[track_caller]
    pub fn exits(self, code: i32) -> Said {
        assert_eq!(self.code, code, "{}", self.text);
        self
    }
}

pub struct Operator {
    pub folder: PathBuf,
    pub variables: BTreeMap<&'static str, String>,
    places: Vec<NodePlace>,
    started: Vec<ChildProcess>,
    /// The monitor's, the daemon's, and one on which nothing listens.
    ports: Ports,
}

impl Operator {
    /// A shell in the cluster's folder, with the variables that the runbooks begin with.
    pub fn of(cluster: &Cluster) -> Operator {
        let ports = Ports::take(3).unwrap();
        let programs = Binaries::find().unwrap().path("holdfast").unwrap();
        let (own, programs) = (cluster.folder().join("bin"), programs.parent().unwrap());
        let path = format!("{}:{}:{}", own.display(), programs.display(), std::env::var("PATH").unwrap());
        let variables = BTreeMap::from([
            ("PATH", path),
            ("HOLDFAST_COORDINATORS", cluster.addresses().join(",")),
            ("HOLDFAST_MONITOR", format!("127.0.0.1:{}", ports.as_slice()[0])),
            ("HOLDFAST_RECOVERY", format!("127.0.0.1:{}", ports.as_slice()[1])),
        ]);
        let places = (0..cluster.len()).map(|node| cluster.place(node).clone()).collect();
        let mut operator =
            Operator { folder: cluster.folder().into(), variables, places, started: Vec::new(), ports };
        operator.attend_to(0);
        operator
    }

    /// Makes `$NODE_ID`, `$NODE`, `$DATA_DIR` and `node.json` those of this node.
    pub fn attend_to(&mut self, node: usize) {
        let (place, link) = (&self.places[node], self.folder.join("node.json"));
        self.variables.extend([
            ("NODE_ID", place.id.clone()),
            ("NODE", place.address()),
            ("DATA_DIR", place.data_dir.display().to_string()),
        ]);
        let _ = std::fs::remove_file(&link);
        std::os::unix::fs::symlink(&place.config, link).unwrap();
    }

    pub fn closed_address(&self) -> String {
        format!("127.0.0.1:{}", self.ports.as_slice()[2])
    }

    pub async fn run(&self, line: &str) -> Said {
        let mut shell = tokio::process::Command::new("bash");
        shell.args(["-o", "pipefail", "-c", line]).envs(&self.variables).current_dir(&self.folder);
        let ended = tokio::time::timeout(2 * LIMIT, shell.stdin(Stdio::null()).kill_on_drop(true).output());
        let ended = ended.await.expect(line).unwrap();
        let text = String::from_utf8_lossy(&[ended.stdout, ended.stderr].concat()).into_owned();
        Said { code: ended.status.code().unwrap_or(-1), text }
    }

    /// Repeats a command that only looks, until its output has all these words.
    pub async fn sees(&self, line: &str, words: &[&str]) -> Said {
        let what = format!("`{line}` to say {words:?}");
        let seen = wait::until(&what, LIMIT, || async {
            let said = self.run(line).await;
            if words.iter().all(|word| said.text.contains(word)) { Ok(said) } else { Err(said.text) }
        });
        seen.await.unwrap()
    }

    /// Starts a program that keeps running, with its output in `NAME.log`.
    pub fn start(&mut self, name: &str, line: &str) {
        let script = format!("cd {} && exec {line}", program::shell_word(&self.folder.display().to_string()));
        let variables: Vec<_> =
            self.variables.iter().map(|(name, value)| ((*name).into(), value.clone())).collect();
        let (arguments, log) = (["-c".to_owned(), script], self.folder.join(format!("{name}.log")));
        let started = ChildProcess::spawn_with(
            name,
            "/bin/sh".as_ref(),
            &arguments,
            &variables,
            &log,
            Lifetime::WithParent,
        );
        self.started.push(started.unwrap());
    }

    pub fn write(&self, name: &str, text: impl ToString) {
        let path = self.folder.join(name);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, text.to_string()).unwrap();
    }

    /// Starts a monitor with these further keys in its config.
    pub fn start_monitor(&mut self, mut config: Value) {
        config["nodes"] = self.places.iter().map(NodePlace::address).collect();
        (config["listen"], config["interval"]) = (json!(self.variables["HOLDFAST_MONITOR"]), json!(0.3));
        config["timeout_seconds"] = json!(2);
        self.write("monitor.json", config);
        self.start("monitor", "monitor --config monitor.json");
    }

    /// Starts a recovery daemon with these further keys, and waits until it knows how the nodes are started.
    pub async fn start_daemon(&mut self, mut config: Value) {
        let node = |place: &NodePlace| json!({"id": place.id, "host": "127.0.0.1", "port": place.port, "data_dir": place.data_dir});
        config["nodes"] = self.places.iter().map(node).collect();
        (config["listen"], config["recovery_dir"]) =
            (json!(self.variables["HOLDFAST_RECOVERY"]), json!("recovery"));
        self.write("recovery.json", config);
        self.start("recovery", "recovery --config recovery.json --daemon --interval 0.5");
        self.variables.insert("DAEMON_PID", self.started.last().unwrap().process.pid.to_string());
        self.sees("ls recovery/starts | wc -l", &[&self.places.len().to_string()]).await;
    }

    /// Waits until the monitor's answer to `path` has all these words.
    pub async fn monitor_shows(&self, path: &str, words: &[&str]) -> String {
        let url = format!("http://{}{path}", self.variables["HOLDFAST_MONITOR"]);
        let what = format!("{path} to show {words:?}");
        let shown = wait::until(&what, LIMIT, || async {
            let text = async { wait::http().get(&url).send().await?.text().await }
                .await
                .map_err(|e| e.to_string())?;
            if words.iter().all(|word| text.contains(word)) { Ok(text) } else { Err(text) }
        });
        shown.await.unwrap()
    }

    /// Waits for an incident of this cause whose instruction has a command that begins so, and returns the command.
    pub async fn is_told(&self, cause: &str, beginning: &str) -> String {
        let url = format!("http://{}/api/incidents", self.variables["HOLDFAST_MONITOR"]);
        let what = format!("`{beginning}` in the instruction for {cause}");
        let told = wait::until(&what, LIMIT, || async {
            let answer: Value = wait::get(&wait::http(), &url).await?;
            let incidents =
                answer["incidents"].as_array().unwrap().iter().filter(|found| found["cause"] == cause);
            let mut code = incidents
                .flat_map(|found| found["instruction"].as_str().unwrap().split('`').skip(1).step_by(2));
            code.find(|command| command.starts_with(beginning))
                .map(str::to_owned)
                .ok_or(answer["incidents"].to_string())
        });
        told.await.unwrap()
    }
}

impl Drop for Operator {
    fn drop(&mut self) {
        self.started.iter_mut().for_each(ChildProcess::kill9);
        if self.started.iter().any(|started| started.process.name == "recovery") {
            // The cluster does not know the nodes that the daemon has started.
            for place in &self.places {
                let _ = process::end(&process::coordinators_with_config(&place.id, &place.config), LIMIT);
            }
        }
        for started in self.started.iter().filter(|_| std::thread::panicking()) {
            eprintln!(
                "--- {}\n{}",
                started.process.name,
                process::last_lines(&started.log_file, 15).join("\n")
            );
        }
    }
}
