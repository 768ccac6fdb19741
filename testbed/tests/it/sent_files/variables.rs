//! Variables that are passed by name reach the tests, and their values are stored nowhere.

use super::{LIMIT, Machine, SCRIPTS, Team, expect_end, text_of};
use crate::verdicts::{assert_has, python_tools};
use client::Repeat;
use serde_json::{Value, json};
use testbed::ports::Ports;
use testbed::process::{ChildProcess, Lifetime};

/// No escaping changes this part of the value. It is at both ends, which remain when a text is cut.
const MARKER: &str = "ZQ7XK9W";
const EXPORT: &str = r#"export KEY='ZQ7XK9W4T"é\ and a long middle, J2M5N8ZQ7XK9W';"#;
const CARELESS_SUITE: &str = r#"import json, os, warnings, pytest
KEY = os.environ["KEY"]

def test_prints(record_property):
    print("the key is", KEY, repr(KEY), KEY.encode(), json.dumps(KEY))
    record_property("key", KEY)
    warnings.warn(KEY)
    assert KEY == "another"

def test_is_cut_at_the_limit_of_a_message():
    raise OSError("." * 970 + KEY)

@pytest.mark.parametrize("key", [KEY])
def test_is_named_after_it(key):
    assert len(key) == 45

def test_output_is_captured_in_memory():
    assert os.system(f"stat -f -c %T /proc/{os.getpid()}/fd/1 | grep -q tmpfs") == 0

def test_skips():
    pytest.skip(KEY)
"#;

impl Team {
    /// Starts a program that lasts as long as the result. Its log is in the cluster's folder.
    fn start_program(&self, program: &str, line: &str) -> ChildProcess {
        let arguments: Vec<String> = line.split(' ').map(str::to_owned).collect();
        let log = self.cluster.folder().join(format!("{program}.log"));
        ChildProcess::spawn(
            program,
            &self.holdfast.with_file_name(program),
            &arguments,
            &log,
            Lifetime::WithParent,
        )
        .unwrap()
    }

    /// Saves the history and the pages of the first run in the folder `saved`.
    fn save_what_the_cluster_shows(&self) {
        let node = &self.cluster.addresses()[0];
        let ports = Ports::take(1).unwrap();
        let monitor = format!("127.0.0.1:{}", ports.as_slice()[0]);
        let _monitor =
            self.start_program("monitor", &format!("--nodes {node} --listen {monitor} --interval 0.2"));

        let http = crate::patient_http();
        for (file, url) in [
            ("results", format!("http://{node}/api/results")),
            ("tests", format!("http://{node}/api/runs/1/tests")),
            ("page", format!("http://{monitor}/runs/1")),
        ] {
            self.until(&url, async || {
                let Ok(response) = http.get(&url).send().await else { return false };
                let text = response.text().await.unwrap();
                self.write("saved", &[(file, &text)]);
                text.contains("the key is")
            });
        }
    }

    /// Saves a backup. Its content is compressed, so the node is restored from it, and its history is saved too.
    fn save_a_backup(&mut self) {
        self.expect("coordinator backup --out ../../saved/backup.tar", 0, &[]);
        self.cluster.stop_node(0).unwrap();
        let config = text_of(&self.cluster.place(0).config);
        let restore = "coordinator restore --backup ../../saved/backup.tar --quarantine-existing";
        self.expect(&format!("{restore} --config '{config}'"), 0, &[]);
        self.runtime.block_on(self.cluster.start_all()).unwrap();

        let client = self.cluster.client().unwrap();
        self.until("the restored history", async || {
            let results = client.get::<Value>("/api/results").await.unwrap_or_default().to_string();
            self.write("saved", &[("restored", &results)]);
            results.contains("the key is")
        });
    }

    /// Lists the files of the nodes, of the worker and in `saved` that have this text.
    fn search(&self, text: &str) -> String {
        let script = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/it/sent_files/variables/search.py");
        let cluster = text_of(self.cluster.folder());
        self.expect(&format!("python3 '{script}' '{text}' '{cluster}' ../../w1 ../../saved"), 0, &[])
    }

    /// Begins a run whose only test needs the variable, and waits until the leader has had the value.
    fn begin_run_that_needs_the_key(&self, setup: &str) -> std::process::Child {
        self.write("home/shop", &[("needs.sh", "[ ${#KEY} -gt 40 ]")]);
        let line = format!(
            "{EXPORT} {setup} holdfast test --env KEY {SCRIPTS} >../log 2>&1; code=$?; cat ../log; exit $code"
        );
        let run = self.begin(&line);
        let has_started =
            async || std::fs::read_to_string(self.path("home/log")).is_ok_and(|log| log.contains("run 1"));
        self.until("the run to start", has_started);
        run
    }
}

#[test]
fn a_value_that_failing_tests_print_is_stored_nowhere() {
    let Some(tools) = python_tools("pytest") else { return };
    let report = r#"printf '<testsuite name="a"><testcase classname="a" name="at %s"><failure>%s</failure></testcase></testsuite>' \
        "$(printenv KEY | sed 's/"/\&quot;/')" "$KEY" >"$1/report.xml"; exit 1"#;
    let broken = "import os\nraise OSError(os.environ['KEY'])\n";
    let files = [("test_key.py", CARELESS_SUITE), ("test_broken.py", broken), ("report", report)];
    let Some(mut team) = Team::with(1, &files) else { return };
    team.add_worker("w1", Machine::Host, &[]);
    let shell = format!("{EXPORT} PATH='{}':$PATH;", text_of(&tools.canonicalize().unwrap()));

    let masked = ["the key is *** '***' b'***' \"***\"", "2 passed"];
    team.expect(&format!("{shell} holdfast test --env KEY pytest"), 1, &masked);
    team.expect(&format!("{shell} holdfast runs retry 1"), 1, &masked);
    team.expect("holdfast runs retry 1", 2, &["KEY", "not set in this shell"]);
    let command = "command --list 'echo a' --run 'sh report {batch} {tests}' --report '{batch}/*.xml'";
    team.expect(&format!("{shell} holdfast test --env KEY {command}"), 1, &["a::at ***"]);
    let submit = "echo 'printenv KEY; false' | holdfast submit --cwd / --wait --env KEY";
    team.expect(&format!("{shell} {submit}"), 1, &["***"]);
    team.expect("holdfast runs retry 4", 1, &["submit the work again"]);
    team.save_what_the_cluster_shows();
    team.save_a_backup();

    assert_eq!(team.search(MARKER), "");
    // The search does see into each layer, where the mask stands in the value's place.
    let layers =
        ["raftlog: plain", "raftlog: recording", "results: recording", "restored: recording", "page: plain"];
    assert_has(&team.search("the key is ***"), &layers);
}

#[test]
fn a_new_leader_gets_the_values() {
    let Some(mut team) = Team::with(3, &[]) else { return };
    let run = team.begin_run_that_needs_the_key("");

    let leader = team.runtime.block_on(team.cluster.leader(LIMIT)).unwrap();
    team.cluster.kill9(leader);
    team.add_worker("w1", Machine::Container, &[]);

    expect_end(run, 0, &["1 passed"]);
}

#[test]
fn a_node_that_requires_tokens_gets_the_values_again_after_a_restart() {
    let Some(mut team) = Team::with(1, &[]) else { return };
    team.write("home", &[("secret", &"0123456789abcdef".repeat(3))]);
    let make_tokens = "chmod 600 ../secret; for role in operator worker; do \
        coordinator token --role $role --jwt-secret-file ../secret >../$role || exit; done";
    team.expect(make_tokens, 0, &[]);
    let auth = json!({"enable_auth": true, "auth_type": "jwt", "jwt_secret_file": team.path("home/secret")});
    team.runtime.block_on(team.cluster.reconfigure_all(&auth)).unwrap();
    let run = team.begin_run_that_needs_the_key("HOLDFAST_TOKEN_FILE=../operator");

    team.cluster.kill9(0);
    team.runtime.block_on(team.cluster.start_all()).unwrap();
    let node = &team.cluster.addresses()[0];
    let token = text_of(&team.path("home/worker"));
    let _worker =
        team.start_program("holdfast", &format!("worker --coordinators {node} --token-file {token}"));

    expect_end(run, 0, &["1 passed"]);
}

#[test]
fn a_run_that_cannot_keep_the_promise_is_refused() {
    let Some(team) = Team::with(1, &[("passes.sh", "true")]) else { return };

    for (line, why) in [
        (format!("test --env KEY --detach {SCRIPTS}"), "leave out --detach"),
        ("submit --env KEY passes.sh".into(), "add --wait"),
        ("test --env KEY pytest -k \"$KEY\"".into(), "in the runner's arguments"),
        ("test --env KEY command --list 'printenv KEY' --run 'true {tests}'".into(), "in the name of a test"),
    ] {
        team.expect(&format!("{EXPORT} holdfast {line}"), 2, &[why]);
    }

    assert_eq!(team.search(MARKER), "");
}

#[test]
fn a_worker_of_an_earlier_release_is_named_and_gets_no_tests() {
    let Some(mut team) = Team::with(1, &[("passes.sh", "true")]) else { return };
    let client = team.cluster.client().unwrap();
    let released = json!({"worker_id": "old", "slots": 8, "types": ["tests"]});
    let register = || client.post::<_, Value>("/api/workers/register", &released, Repeat::Idempotent);
    let line = format!("{EXPORT} holdfast test --env KEY {SCRIPTS}");

    team.runtime.block_on(register()).unwrap();
    team.expect(&line, 2, &["no worker can run these tests", "upgrade old"]);

    team.add_worker("w1", Machine::Host, &[]);
    team.runtime.block_on(register()).unwrap();
    team.expect(&line, 0, &["upgrade old", "on 1 worker", "1 passed"]);
}

#[test]
fn a_returned_file_is_masked_or_stays_on_the_worker() {
    let files = [
        ("writes.sh", r#"echo "key: $KEY" >log && echo "$KEY" | gzip >trace.gz && false"#),
        ("holdfast.toml", "env = ['KEY', 'NOT_SET']"),
    ];
    let Some(mut team) = Team::with(1, &files) else { return };
    team.add_worker("w1", Machine::Host, &[]);

    team.expect(&format!("{EXPORT} holdfast test --reruns 0 {SCRIPTS}"), 1, &["left on w1: trace.gz"]);
    assert_eq!(team.expect("cat .holdfast-files/*/*/*", 0, &[]), "key: ***\n");
}

#[test]
fn a_value_gets_out_neither_through_another_variable_nor_through_a_later_run() {
    let files = [("appends.sh", r#"echo "key: $KEY" >>log && [ -n "$KEY" ]"#), (".gitignore", "log\n")];
    let Some(mut team) = Team::with(1, &files) else { return };
    team.write("w1/disk/shop", &files);
    team.add_worker("w1", Machine::Host, &[]);

    let with_url = "URL=db://ann:Hunter22@host holdfast test --env URL --env OTHER=Hunter22";
    team.expect(&format!("{with_url} {SCRIPTS}"), 2, &["the value of URL is in --env OTHER"]);

    team.expect(&format!("{EXPORT} holdfast test --env KEY {SCRIPTS}"), 0, &[]);
    team.test("--reruns 0", 1, &[]);
    assert_eq!(team.expect("cat .holdfast-files/*/*/log", 0, &[]), "key: ***\nkey: \n");
}
