//! The commands that an operator uses on a stack that is already running.

use serde_json::Value;
use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};
use std::time::Duration;
use testbed::binaries::Binaries;
use testbed::full_product::FullProduct;
use testbed::process::end;
use testbed::wait;

const LIMIT: Duration = Duration::from_secs(60);

fn holdfast(arguments: &[&str]) -> Command {
    let mut command = Command::new(Binaries::find().unwrap().path("holdfast").unwrap());
    command.args(arguments);
    command
}

#[tokio::test]
async fn up_starts_the_missing_parts_and_the_first_up_still_stops_everything() {
    let whole = FullProduct::start(3, &[]).await.unwrap();
    let up = || holdfast(&["up", "--data"]).arg(&whole.layout().data).output().unwrap();
    let before = whole.record().unwrap();
    let refused = up();
    assert!(String::from_utf8_lossy(&refused.stderr).contains("already running"), "{refused:?}");
    assert_eq!(refused.status.code(), Some(1));
    let (daemon, monitor) = (before.recovery.clone().unwrap(), before.monitor.clone().unwrap());
    end(&[daemon], LIMIT).unwrap();
    end(&[monitor, before.workers[0].clone(), whole.coordinator("node-2").unwrap()], LIMIT).unwrap();

    let completed = up();
    let said = String::from_utf8_lossy(&completed.stdout);
    let started: Vec<&str> =
        said.lines().filter_map(|line| line.strip_prefix("started ")?.split(' ').next()).collect();
    assert_eq!(started, ["node-2", "recovery", "monitor", "worker-a"], "{completed:?}");
    assert!(completed.status.success(), "{completed:?}");
    let http = crate::patient_http();
    wait::until("the monitor to see three healthy nodes", LIMIT, || async {
        let view: Value = wait::get(&http, &whole.layout().monitor_url("/api/cluster")).await?;
        if view["verdict"].to_string().contains("3 of 3 healthy") {
            Ok(())
        } else {
            Err(view["verdict"].to_string())
        }
    })
    .await
    .unwrap();
    let running = whole.record().unwrap().running();
    assert_eq!(running.len(), 5 + before.workers.len());
    drop(whole);
    assert!(running.iter().all(|process| !process.is_alive()), "{running:?}");
}

#[tokio::test]
async fn a_drill_kills_no_node_once_the_program_is_deleted() {
    let whole = FullProduct::start(3, &[]).await.unwrap();
    let data = whole.layout().data.to_str().unwrap();
    let programs = tempfile::tempdir().unwrap();
    for name in ["coordinator", "holdfast", "monitor", "recovery"] {
        let real = Binaries::find().unwrap().path(name).unwrap();
        std::os::unix::fs::symlink(real, programs.path().join(name)).unwrap();
    }

    // The daemon starts again from that folder, which then goes away as uv's cache does.
    end(&[whole.record().unwrap().recovery.unwrap()], LIMIT).unwrap();
    let up = holdfast(&["up", "--data", data]).env("HOLDFAST_BIN_DIR", programs.path()).output().unwrap();
    assert!(up.status.success(), "{up:?}");
    let running = whole.record().unwrap().running();
    drop(programs);

    let drill = holdfast(&["drill", "crash", "--data", data]).output().unwrap();
    assert!(String::from_utf8_lossy(&drill.stderr).contains("coordinator has been deleted"), "{drill:?}");
    assert!(!drill.status.success());
    assert_eq!(whole.record().unwrap().running(), running);
}

#[tokio::test]
async fn last_night_is_in_the_report_the_logs_and_the_search_after_the_monitor_has_restarted() {
    let whole = FullProduct::start(3, &[]).await.unwrap();
    let (layout, http) = (whole.layout(), crate::patient_http());
    let data = layout.data.to_str().unwrap();
    let drill = holdfast(&["drill", "crash", "--data", data]).output().unwrap();
    assert!(drill.status.success(), "{drill:?}");
    let incident = wait::until("the incident to end", LIMIT, || async {
        let answer: Value = wait::get(&http, &layout.monitor_url("/api/history/incidents")).await?;
        let is_crash = |one: &&Value| one["cause"] == "crashed" && one["outcome"] == "repaired";
        answer["incidents"].as_array().unwrap().iter().find(is_crash).cloned().ok_or(answer.to_string())
    });
    let incident = incident.await.unwrap();
    let title = incident["title"].as_str().unwrap();
    end(&[whole.record().unwrap().monitor.unwrap()], LIMIT).unwrap();
    let at_exit = std::fs::read_to_string(layout.data.join("monitor/report.html")).unwrap();
    assert!(at_exit.contains(title) && at_exit.contains("Step: start the process of"), "{at_exit}");
    assert!(holdfast(&["up", "--data", data]).output().unwrap().status.success());

    let monitor = layout.monitor_url("");
    let text_of = |arguments: &[&str]| {
        let run = holdfast(arguments).args(["--monitor", &monitor]).output().unwrap();
        (run.status.code(), String::from_utf8_lossy(&[run.stdout, run.stderr].concat()).into_owned())
    };
    let (code, report) = text_of(&["report", "--since", "12h", "--output", "-"]);
    assert_eq!(code, Some(0), "{report}");
    for part in
        [title, "href=\"#incident-", "Step: start the process of", "leads term", "recovery daemon</a>"]
    {
        assert!(report.contains(part), "{part} is missing in {report}");
    }
    assert!(
        !report.contains("<script") && !report.contains("href=\"/") && !report.contains("src="),
        "{report}"
    );
    assert!(!text_of(&["report", "--since", "3h", "--until", "2h", "--output", "-"]).1.contains(title));
    for command in ["incidents", "report --output -"] {
        let mut run = holdfast(&command.split(' ').collect::<Vec<_>>());
        let full = std::fs::File::create("/dev/full").unwrap();
        let run = run.args(["--monitor", &monitor]).stdout(full).output().unwrap();
        assert!(
            run.status.code() == Some(2) && String::from_utf8_lossy(&run.stderr).contains("No space"),
            "{run:?}"
        );
    }
    let (code, refusal) = text_of(&["report", "--since", "1h", "--until", "2h"]);
    assert!(code == Some(2) && refusal.contains("--since") && refusal.contains("--until"), "{refusal}");

    let (archive, daemon) = (format!("{data}/doctor.tar.gz"), layout.recovery_url(""));
    let node = whole.places()[0].address();
    text_of(&["doctor", "--coordinators", &node, "--recovery", &daemon, "--output", &archive]);
    for (file, part) in
        [("monitor/incidents.json", title), ("monitor/report.html", title), ("recovery/audit.json", "intent")]
    {
        let unpacked = Command::new("tar").args(["-xOzf", &archive, file]).output().unwrap();
        assert!(String::from_utf8_lossy(&unpacked.stdout).contains(part), "{file}: {unpacked:?}");
    }

    the_logs_and_the_search_have(&monitor, title).await;
}

async fn the_logs_and_the_search_have(monitor: &str, title: &str) {
    // An earlier client may still hold a connection to the monitor that was stopped.
    let http = crate::patient_http();
    let page =
        async |path: &str| http.get(format!("{monitor}{path}")).send().await.unwrap().text().await.unwrap();
    let lines = page("/logs?from=-1h&limit=1000").await;
    for source in ["node-1</a>", "recovery daemon</a>", "this monitor</a>"] {
        assert!(lines.contains(source), "{source} is missing in {lines}");
    }
    assert!(
        page("/logs?from=-1h&q=START+THE+PROCESS&node=recovery+daemon")
            .await
            .contains("start the process of")
    );
    assert!(page("/logs?from=-1h&q=outcome%3Drepaired").await.contains("Showing 1 of 1 matching"));
    assert!(lines.contains(r#"href="/logs.txt?"#), "{lines}");
    let file = page("/logs.txt?from=-1h&q=outcome%3Drepaired").await;
    assert!(file.lines().count() == 1 && file.contains(" INFO  [recovery daemon] outcome: "), "{file}");
    assert!(page("/logs.txt").await.contains("[node-1] "));
    assert!(page("/logs.txt?level=loud").await.contains("no log level LOUD"));
    assert!(page("/logs?from=-3h&to=-2h").await.contains("No stored line of that time matches"));

    // A part of the title finds the incident, in any case.
    let words = Vec::from_iter(title.split(' ').skip(1).take(2)).join("+").to_uppercase();
    assert!(page(&format!("/find?q={words}")).await.contains(title), "{words}");
    assert!(page("/find?q=process+CRASH").await.contains(title), "the short name of its cause");
}

#[tokio::test]
async fn a_watched_status_outlasts_the_node_that_it_was_given_and_ends_with_its_reader() {
    let whole = FullProduct::start(3, &["--no-recovery"]).await.unwrap();
    let (first, monitor) = (whole.places()[0].address(), whole.layout().monitor_url(""));
    let mut watch =
        holdfast(&["status", "--watch", "--json", "--coordinators", &first, "--monitor", &monitor]);
    let mut watch = watch.stdout(Stdio::piped()).spawn().unwrap();
    let answering = |line: std::io::Result<String>| {
        let document: Value = serde_json::from_str(&line.unwrap()).unwrap();
        document["nodes"].as_array().unwrap().iter().filter(|node| node["status"].is_object()).count()
    };
    let mut looks = BufReader::new(watch.stdout.take().unwrap()).lines().map(answering).take(30);
    assert!(looks.any(|nodes| nodes == 3));
    end(&[whole.coordinator("node-1").unwrap()], LIMIT).unwrap();
    assert!(looks.any(|nodes| nodes == 2));
    drop(looks);
    assert!(watch.wait().unwrap().success());
}
