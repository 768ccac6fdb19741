//! Drills on a cluster that the command knows only by its address.

use axum::http::StatusCode;
use axum::{Json, Router, routing::post};
use serde_json::{Value, json};
use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};
use std::sync::{Arc, Mutex};
use testbed::binaries::Binaries;
use testbed::chaos::observed_cluster::LIMIT;
use testbed::full_product::FullProduct;
use testbed::process::{ChildProcess, Lifetime};
use testbed::{ports, runtime, wait};

fn holdfast(site: &FullProduct, line: &str) -> Command {
    let mut command = Command::new(Binaries::find().unwrap().path("holdfast").unwrap());
    command.args(line.split(' ')).stdin(Stdio::null());
    command.env("HOLDFAST_COORDINATORS", site.places()[0].address());
    command.env("HOLDFAST_RECOVERY", site.layout().recovery_url(""));
    command.env("HOLDFAST_MONITOR", site.layout().monitor_url(""));
    command
}

#[track_caller]
fn says(site: &FullProduct, line: &str, code: i32, parts: &[&str]) {
    let output = holdfast(site, line).output().unwrap();
    let said = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    assert!(
        output.status.code() == Some(code) && parts.iter().all(|part| said.contains(part)),
        "{line}: {said}"
    );
}

async fn until_shown(url: String, part: &str) {
    let shown = wait::until(part, LIMIT, || async {
        let text = wait::get::<Value>(&wait::http(), &url).await?.to_string();
        if text.contains(part) { Ok(()) } else { Err(text) }
    });
    shown.await.unwrap();
}

#[test]
fn a_named_node_is_crashed_only_when_that_is_safe_and_the_records_say_drill() {
    runtime().block_on(async {
        let site = FullProduct::start(3, &[]).await.unwrap();
        let (node, crash) = (site.coordinator("node-2").unwrap(), "drill crash --node node-2 --yes");
        says(&site, "drill crash --node node-2", 2, &["This kills node-2", "not confirmed"]);
        says(&site, "drill log --node node-2 --yes", 2, &["damages data"]);
        says(&site, "drill crash --node node-9 --yes", 2, &["node-1, node-2, node-3"]);
        for (hold, reason, release) in [
            ("repair pause", "automatic repair is paused", "repair resume"),
            ("repair pause --node node-3", "repair of node-3 is paused", "repair resume --node node-3"),
        ] {
            says(&site, hold, 0, &[]);
            says(&site, crash, 2, &[reason]);
            says(&site, release, 0, &[]);
        }
        assert!(node.is_alive());

        says(&site, crash, 0, &["killed node-2", "repaired        after"]);
        until_shown(site.layout().monitor_url("/api/history/incidents"), "node-2 has crashed (drill)").await;
        until_shown(site.layout().recovery_url("/api/audit"), "\"drill\":").await;

        std::fs::write(&site.places()[2].config, "{").unwrap();
        says(&site, "drill crash --node node-3 --yes", 2, &["node-3 may not start again"]);
    });
}

#[test]
fn a_fault_that_nobody_repairs_is_undone_even_if_the_drill_is_killed() {
    runtime().block_on(async {
        let site = FullProduct::start(3, &["--no-recovery"]).await.unwrap();
        let node = site.coordinator("node-2").unwrap();
        says(
            &site,
            "drill hang --node node-2 --yes --timeout-seconds 1",
            1,
            &["not repaired", "node-2 is back"],
        );
        assert!(node.is_alive());

        let mut hang =
            holdfast(&site, "drill hang --node node-2 --yes").stderr(Stdio::piped()).spawn().unwrap();
        let mut lines = BufReader::new(hang.stderr.take().unwrap()).lines().map(Result::unwrap);
        assert!(lines.next().unwrap().contains("froze node-2"));
        assert!(node.signal(rustix::process::Signal::CONT));
        assert!(lines.any(|line| line.contains("thawed by something else")));
        assert_eq!(hang.wait().unwrap().code(), Some(1));

        let mut drill =
            holdfast(&site, "drill crash --node node-2 --yes").stderr(Stdio::piped()).spawn().unwrap();
        let said = BufReader::new(drill.stderr.as_mut().unwrap()).lines().next().unwrap().unwrap();
        assert!(said.contains("killed node-2"), "{said}");
        says(&site, "drill crash --node node-3 --yes", 2, &["another drill is under way"]);
        says(&site, "drill crash --node node-3", 2, &["node-2 does not report"]);
        drill.kill().unwrap();
        drill.wait().unwrap();
        until_shown(site.places()[1].url("/api/status"), "\"current_leader\":\"").await;
        assert!(!node.is_alive());
    });
}

#[test]
fn a_test_alert_says_how_far_it_got() {
    runtime().block_on(async {
        let site = FullProduct::start(1, &["--no-recovery"]).await.unwrap();
        says(&site, "drill page", 1, &["nobody would be alerted"]);
        says(&site, "drill crash --node node-1 --yes", 2, &["can't lose node-1"]);

        let chat = Arc::new(Mutex::new((StatusCode::FORBIDDEN, Vec::new())));
        let shared = chat.clone();
        let hear = move |Json(message): Json<Value>| {
            let (status, heard) = &mut *shared.lock().unwrap();
            heard.extend(message.get("drill").map(|_| message["text"].to_string()));
            std::future::ready(*status)
        };
        let (port, _serving) = ports::serve(Router::new().route("/", post(hear))).await.unwrap();
        let (layout, programs) = (site.layout(), Binaries::find().unwrap());
        layout.write_recovery_config(&programs.path("coordinator").unwrap(), None).unwrap();
        let file = layout.recovery_config();
        let mut config: Value = serde_json::from_slice(&std::fs::read(&file).unwrap()).unwrap();
        config["alerts"] = json!({"webhook_url": format!("http://127.0.0.1:{port}/")});
        std::fs::write(&file, config.to_string()).unwrap();
        let arguments = ["--daemon".into(), format!("--config={}", file.display())];
        let (program, log) = (programs.path("recovery").unwrap(), layout.log_file("recovery"));
        let mut daemon =
            ChildProcess::spawn("recovery", &program, &arguments, &log, Lifetime::WithParent).unwrap();
        until_shown(site.places()[0].url("/api/report"), "\"guards\":").await;

        says(&site, "drill page", 1, &["FAILED", &format!("webhook 127.0.0.1:{port}"), "403"]);
        chat.lock().unwrap().0 = StatusCode::OK;
        says(&site, "drill page", 0, &["passed", "it was accepted"]);
        daemon.kill9();
        let heard = chat.lock().unwrap().1.clone();
        assert!(heard.len() == 2 && heard.iter().all(|text| text.contains("DRILL")), "{heard:?}");
    });
}

#[test]
fn the_drill_of_alertmanager_freezes_nothing_unless_a_daemon_takes_part() {
    runtime().block_on(async {
        let site = FullProduct::start(3, &["--no-recovery"]).await.unwrap();

        let reasons = ["no running recovery daemon can restart node-2", "No failure was caused"];
        says(&site, "drill alertmanager node-2 --yes", 1, &reasons);
    });
}

mod slow {
    use super::*;

    #[test]
    fn a_repair_waits_for_alertmanager_and_a_silence_is_named() {
        if !crate::incidents::tools_are_here() {
            return;
        }
        runtime().block_on(async {
            let site = FullProduct::start(3, &["--observability"]).await.unwrap();
            let verdict: Value = wait::get(&wait::http(), &site.layout().monitor_url("/api/incidents")).await.unwrap();
            let summary = verdict["protection"]["summary"].as_str().unwrap();
            assert!(summary.contains("a receiver in Alertmanager"), "{summary}");

            says(&site, "drill alertmanager node-2 --yes", 0, &["node-2 was repaired through Alertmanager"]);

            let silence = json!({"matchers": [{"name": "alertname", "value": "HoldfastWakeUp", "isRegex": false}],
                "startsAt": "2020-01-01T00:00:00Z", "endsAt": "2200-01-01T00:00:00Z", "createdBy": "ada",
                "comment": "forgotten"});
            let url = format!("{}/api/v2/silences", site.layout().alertmanager_url());
            crate::patient_http().post(url).json(&silence).send().await.unwrap().error_for_status().unwrap();

            let findings = ["FAILED   alertmanager  the silence", "passed   repair"];
            says(&site, "drill alertmanager node-3 --yes", 1, &findings);
        });
    }

    #[test]
    fn a_test_alert_is_followed_through_alertmanager_and_a_hang_is_repaired() {
        if !crate::incidents::tools_are_here() {
            return;
        }
        runtime().block_on(async {
            let site = FullProduct::start(3, &["--observability"]).await.unwrap();
            let verdict = || site.layout().monitor_url("/api/incidents");
            until_shown(verdict(), "notifies nobody of what it routes to people or people-urgent").await;
            says(&site, "drill page", 1, &["where no person is notified"]);
            until_shown(verdict(), "Protection at risk: Alertmanager").await;

            let pager = testbed::incidents::pager::Pager::start().await.unwrap();
            testbed::observability::write_files(site.layout(), true, Some(pager.port)).unwrap();
            for process in site.record().unwrap().observability {
                assert!(process.signal(rustix::process::Signal::HUP));
            }
            let alertmanager = format!("http://127.0.0.1:{}/api/v2", site.layout().alertmanager_port());
            until_shown(format!("{alertmanager}/status"), "name: people\\n  webhook_configs").await;
            says(
                &site,
                "drill page",
                0,
                &["passed   Prometheus", "-> alertmanager", "routed to people, people-urgent"],
            );
            assert!(pager.messages().iter().any(|message| message.to == "people-urgent"));
            until_shown(verdict(), "Protection not set up").await;

            let silence = json!({"matchers": [{"name": "severity", "value": "critical", "isRegex": false}],
                "startsAt": "2020-01-01T00:00:00Z", "endsAt": "2200-01-01T00:00:00Z", "createdBy": "ada",
                "comment": "forgotten"});
            let url = format!("{alertmanager}/silences");
            crate::patient_http().post(url).json(&silence).send().await.unwrap().error_for_status().unwrap();
            says(&site, "drill page", 1, &["the silence", "2 of 2 paths did not pass"]);

            says(
                &site,
                "drill hang --node node-1 --yes",
                0,
                &["detected        after", "repaired        after"],
            );
        });
    }
}
