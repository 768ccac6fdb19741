use super::message::Message;
use super::resolution::Present;
use super::*;
use crate::fault::cause::Cause;
use crate::fault::finding::{Severity, StatedCondition};
use crate::fixture::{Answers, Scene, reports};

use api::change::ChangeKind;
use api::condition::Area;
use api::installation::Installation;
use api::repair::Explanation;

fn packaged() -> Installation {
    Installation::Systemd { unit: "holdfast-coordinator@node".into() }
}

fn install(answers: &mut Answers, installation: &Installation) {
    for answer in &mut answers.0 {
        answer.facts.get_or_insert_default().installation = Some(installation.clone());
    }
}

/// Three healthy nodes, each on its own host and under the package's unit.
pub(super) fn packaged_site() -> ClusterView {
    let (mut view, _) = Scene::new(3).round(|answers| install(answers, &packaged()));
    for node in &mut view.nodes {
        node.address = format!("{}:8080", node.name());
    }
    view
}

/// The account of a finding that no daemon has in hand.
pub(super) fn account_of(finding: &Finding, view: &ClusterView, repairs: &[&api::repair::Repair]) -> Account {
    of(&Situation {
        finding,
        view,
        role: crate::ledger::Role::Command,
        stops_service: view.service.is_out(),
        needs_operator: finding.severity > Severity::Info,
        is_beyond_daemons: false,
        repairs,
    })
}

/// The account of the first incident after these nodes have died in a cluster that ran in this way.
fn after_death_of(dead: &[usize], installation: &Installation) -> Account {
    let mut scene = Scene::new(3);
    scene.rounds(2, |answers| install(answers, installation));

    let (view, findings) = scene.rounds(30, |answers| {
        install(answers, installation);
        for n in dead {
            answers.kill(*n);
        }
    });
    let crashes = findings.into_iter().filter(|finding| finding.cause == Cause::Crashed);
    let nodes = crashes.flat_map(|finding| finding.nodes).collect();
    account_of(
        &Finding::first_seen(Cause::Crashed, nodes, vec!["its port refuses".into()], view.at),
        &view,
        &[],
    )
}

#[test]
fn a_crash_is_one_message_with_the_command_of_this_installation() {
    let account = after_death_of(&[3], &packaged());

    assert_eq!(
        Message::of(&account, Severity::Warning).in_cluster(Some("prod")).to_string(),
        "Warning, prod: node-3 has crashed\n\
         Impact    Tasks are still accepted. One more failure would stop the cluster.\n\
         Evidence  Its port refuses\n\
         Changed   Holdfast saw no change in the last hour\n\
         Repair    Not tried, because no recovery daemon is running\n\
         Do this   On node-3, run `sudo systemctl start holdfast-coordinator@node`."
    );
    assert_eq!(
        account.next_step.command,
        Some(Command::on("node-3", "sudo systemctl start holdfast-coordinator@node"))
    );
}

#[test]
fn no_other_installation_is_told_to_use_systemctl() {
    for installation in [Installation::Container, Installation::Kubernetes, Installation::Process] {
        let step = after_death_of(&[3], &installation).next_step;
        assert!(step.text.contains("node-3") && !step.text.contains("systemctl"), "{step:?}");
    }
}

#[test]
fn an_outage_says_how_many_nodes_it_takes_and_which_to_leave_alone() {
    let step = after_death_of(&[1, 2], &packaged()).next_step;
    assert_eq!(
        step.text,
        "On node-1 and node-2, run `sudo systemctl start holdfast-coordinator@node`. \
         One of them is enough for a majority. Leave node-3 running."
    );
}

#[test]
fn a_clock_that_is_off_is_named_with_its_direction() {
    for (offset_ms, direction) in [(10_800_000, "ahead of"), (-10_800_000, "behind")] {
        let (view, findings) = Scene::new(3).rounds(5, |answers| {
            for n in [1, 3] {
                let peers = &mut answers.report(n).status.peers;
                peers.iter_mut().find(|peer| peer.node_id == "node-2").unwrap().clock_offset_ms =
                    Some(offset_ms);
            }
        });

        let account = diagnose(&view, findings).remove(0).account;
        assert_eq!(account.title, format!("node-2's clock is 3h {direction} the others"));
    }
}

#[test]
fn a_second_cluster_is_blamed_on_the_restore_that_made_it() {
    let (view, _) = Scene::new(3).round(|answers| {
        let status = &mut answers.report(1).status;
        status.restored_from = status.cluster_id.replace("restored".into());
    });
    let finding = Finding::first_seen(Cause::TwoClusters, Vec::new(), Vec::new(), view.at);
    let restore =
        Change::new("2027-01-01T02:10:30Z".parse().unwrap(), ChangeKind::Restore, "node-1", "backup");

    assert_eq!(
        title::of(&finding, &view, &[restore]),
        "node-1 runs a separate cluster: a backup was restored there at 02:10 UTC"
    );
}

#[test]
fn the_title_of_a_condition_comes_from_its_reason() {
    let view = packaged_site();
    let title = |reason: &str, subject: &str, program: &str| {
        let condition = StatedCondition {
            reason: reason.into(),
            message: String::new(),
            subjects: vec![subject.into()],
            area: Area::Other,
            depends_on: Vec::new(),
            worker_id: None,
            remedies: vec![("Fix it.".into(), vec![program.into()])],
        };
        let finding = Finding::first_seen(Cause::Condition, Vec::new(), Vec::new(), view.at);
        let incident = diagnose(&view, vec![Finding { condition: Some(condition), ..finding }]).remove(0);
        assert_eq!(incident.summary, incident.account.title);
        incident.summary
    };

    assert_eq!(
        title("monitoring_broken", "receivers: alertmanager am:9093", "the recovery daemon on h1"),
        "Alerts can't be delivered to the alertmanager am:9093"
    );
    assert_eq!(title("cannot_save", "", "the monitor"), "The monitor can't write a file");
    assert_eq!(
        title("worker_cannot_prepare", "", "worker w1"),
        "Worker w1 can't set up the files for a test run"
    );
    assert_eq!(title("of_a_later_release", "", "node-1"), "node-1 reports an error");
}

#[test]
fn the_daemon_that_could_act_says_why_nothing_is_repaired() {
    let view = packaged_site();
    let finding = Finding::first_seen(Cause::Crashed, vec!["node-3".into()], Vec::new(), view.at);
    let blocked = |blocker, reason| {
        let mut repair = api::repair::Repair::default();
        repair.nodes.clone_from(&finding.nodes);
        repair.blocker = Some(blocker);
        repair.explanation = Explanation::new(reason).advise("Start it in one of three ways");
        repair
    };
    let distant = blocked(Blocker::NoAccessToProcess, "it has no actuator");
    let local = blocked(Blocker::Paused, "automatic repair is paused: disk swap");

    let repair = account_of(&finding, &view, &[&local, &distant]).repair;
    assert_eq!(repair.state, RepairProgress::Paused);
    assert_eq!(repair.text, "Not tried, because automatic repair is paused: disk swap");

    let repair = account_of(&finding, &view, &[&distant]).repair;
    assert_eq!(repair.text, "Not tried, because the recovery daemon has no way to start or stop node-3");
}

#[test]
fn a_crash_loop_says_its_error_once_and_has_one_step_before_and_after_the_daemon_gives_up() {
    let view = packaged_site();
    let error = "node-3 failed to start: unknown key `prot` (exit status: 1)";
    let finding = Finding::first_seen(Cause::CrashLoop, vec!["node-3".into()], vec![error.into()], view.at);

    let [waiting, given_up] = [Blocker::Cooldown, Blocker::AttemptsSpent].map(|blocker| {
        let mut repair = api::repair::Repair::default();
        repair.nodes.clone_from(&finding.nodes);
        repair.blocker = Some(blocker);
        repair.explanation.last_error = Some(error.into());
        repair.explanation.retry = Some(api::repair::HostCommand::new("h3", "holdfast repair retry 01J"));
        account_of(&finding, &view, &[&repair])
    });

    for account in [&waiting, &given_up] {
        let message = Message::of(account, Severity::Warning).to_string();
        assert_eq!(message.matches("unknown key").count(), 1, "{message}");
    }
    assert_ne!(waiting.repair.text, given_up.repair.text);
    assert_eq!(waiting.next_step, given_up.next_step);
}

#[test]
fn the_impact_says_why_an_incident_is_critical_while_tasks_are_accepted() {
    let view = packaged_site();
    let finding = Finding::first_seen(Cause::HistoryLost, vec!["node-3".into()], Vec::new(), view.at);
    assert_eq!(
        account_of(&finding, &view, &[]).impact,
        "Tasks are accepted. The missing results can't be looked up."
    );
}

#[test]
fn nodes_that_report_no_changes_are_not_said_to_have_had_none() {
    let (view, _) = Scene::new(3).round(|_| {});
    let finding = Finding::first_seen(Cause::Lagging, vec!["node-3".into()], Vec::new(), view.at);
    assert_eq!(message::changes(&account_of(&finding, &view, &[])), ["Not known"]);
}

#[test]
fn a_resolution_says_only_what_the_nodes_show() {
    let all = Vec::from_iter((1..=3).map(reports::name));
    let (view, _) = Scene::new(3).round(|answers| {
        for n in 1..=3 {
            answers.report(n).resources.disk_free_bytes = (11 + n as u64) << 30;
        }
    });
    let resolution = Present::of(&view).resolution(Cause::DiskFull, &all).unwrap();
    assert!(resolution.starts_with("all 3 nodes have space again (at least 12"), "{resolution}");

    let (view, _) = Scene::new(3).round(|answers| _ = answers.kill(3));
    assert_eq!(Present::of(&view).resolution(Cause::Crashed, &all[..1]).unwrap(), "node-1 is running again");
    assert_eq!(Present::of(&view).resolution(Cause::Crashed, &all[2..]), None);
}

#[test]
fn an_account_of_a_later_release_can_be_read() {
    let later =
        serde_json::json!({"title": "t", "more": 1, "repair": {"state": "postponed", "text": "Later"}});
    let account: Account = serde_json::from_value(later).unwrap();
    assert_eq!(account.repair.state, RepairProgress::Unknown);
}

/// With UPDATE set, the page is rewritten.
#[test]
fn the_page_of_messages_is_current() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/messages.md");
    if std::env::var_os("UPDATE").is_some() {
        std::fs::write(path, reference::page()).unwrap();
    }

    let is_current = std::fs::read_to_string(path).is_ok_and(|text| text == reference::page());
    assert!(is_current, "docs/messages.md is not current: run this test with UPDATE=1");
}

fn finding_on(cause: Cause, nodes: &[&str], evidence: &[&str], view: &ClusterView) -> Finding {
    let owned = |texts: &[&str]| Vec::from_iter(texts.iter().map(|text| (*text).to_owned()));
    Finding::first_seen(cause, owned(nodes), owned(evidence), view.at)
}

#[test]
fn one_broken_link_cuts_nobody_off() {
    let title = |bend: fn(&mut Answers)| {
        let (view, _) = Scene::new(5).round(bend);
        account_of(&finding_on(Cause::Partition, &["node-1", "node-3"], &[], &view), &view, &[]).title
    };
    assert_eq!(title(|a| _ = a.cut(1, 3).cut(3, 1)), "The network link between node-1 and node-3 is broken");
    assert_eq!(title(|a| _ = a.cut(1, 2).cut(3, 4)), "A network partition has cut off node-1 and node-3");
}

#[test]
fn the_monitor_speaks_only_of_its_own_path_while_tasks_are_accepted() {
    let view = packaged_site();
    let finding = finding_on(Cause::ClientPath, &["node-2"], &[], &view);
    let title = |stops_service| {
        let role = crate::ledger::Role::Monitor;
        let needs_operator = true;
        of(&Situation {
            finding: &finding,
            view: &view,
            role,
            stops_service,
            needs_operator,
            is_beyond_daemons: true,
            repairs: &[],
        })
        .title
    };
    assert_eq!(title(false), "The monitor can't reach node-2, though the other nodes can");
    assert_eq!(title(true), "Clients can't reach node-2");
}

#[test]
fn a_node_with_a_stalled_disk_may_be_restarted_only_beside_a_majority() {
    let view = packaged_site();
    let step = |nodes: &[&str]| {
        account_of(&finding_on(Cause::DiskStalled, nodes, &[], &view), &view, &[]).next_step.text
    };
    assert!(step(&["node-3"]).contains("The cluster works without node-3"));
    for needed in [&["node-1", "node-3"][..], &["node-2"]] {
        assert!(step(needed).contains("only if the other nodes are a majority"), "{needed:?}");
    }
}

#[test]
fn the_title_of_an_expiry_has_the_first_date() {
    let view = packaged_site();
    let evidence = ["the certificate of node-1 expires on 2030-01-02 03:04 UTC", "another expires later"];
    assert_eq!(
        account_of(&finding_on(Cause::Expiring, &[], &evidence, &view), &view, &[]).title,
        "The certificate of node-1 expires on 2030-01-02 03:04 UTC, and others within two weeks"
    );
}

#[test]
fn a_full_disk_says_what_fills_it() {
    let account = |data_mib: u64| {
        let (view, findings) = Scene::new(3).rounds(2, |answers| {
            let resources = &mut answers.report(1).resources;
            resources.disk_usage = 100.0;
            resources.disk_total_bytes = 500 << 20;
            resources.disk_free_bytes = 0;
            resources.data_dir_bytes = data_mib << 20;
        });
        account_of(findings.iter().find(|finding| finding.cause == Cause::DiskFull).unwrap(), &view, &[])
    };

    let foreign = account(20);
    assert!(foreign.evidence[0].contains("; the node's data takes 20"), "{foreign:?}");
    assert!(foreign.evidence[0].contains("other files take 480"), "{foreign:?}");
    assert!(foreign.next_step.text.contains("look for large logs"), "{foreign:?}");

    let own = account(450);
    assert!(own.next_step.text.contains("enlarge the disk of node-1"), "{own:?}");

    let on_two_volumes = account(900);
    assert!(!on_two_volumes.evidence[0].contains("other files"), "{on_two_volumes:?}");
    assert_eq!(on_two_volumes.next_step.text, Cause::DiskFull.instruction().replace("NODE", "node-1"));
}

#[test]
fn the_incident_and_the_verdict_both_say_how_to_end_the_pause_that_prolongs_an_outage() {
    let pause_all: fn(&mut Answers) = |a| a.service(1).daemons[0].check_in.pause.why = Some("swap".into());
    let pause_one: fn(&mut Answers) = |a| a.daemon_facts("h1").paused_nodes.push("node-2".into());

    for (pause, command) in [(pause_all, "repair resume`"), (pause_one, "repair resume --node=node-2`")] {
        let mut scene = Scene::new(3);
        scene.calm(2);
        let (view, findings) = scene.rounds(30, |answers| {
            answers.kill(2).kill(3).check_in("h1", "", &[1, 2, 3]);
            pause(answers);
        });

        let incidents = diagnose(&view, findings);
        let of_verdict = crate::verdict::next_step(&view, &incidents).unwrap();
        assert!(of_verdict.contains(command), "{of_verdict}");
        assert!(incidents[0].instruction.contains(command), "{incidents:?}");
    }
}

#[test]
fn a_repair_lists_its_steps_and_is_not_called_untried_after_one() {
    let view = packaged_site();
    let finding = finding_on(Cause::SlowDisk, &["node-3"], &[], &view);
    let steps = " Steps taken: transfer leadership (failed); keep reads away";

    for (blocker, state, status) in [
        (Blocker::Contained, RepairProgress::Failed, "Holdfast can't fix this cause."),
        (Blocker::Quorum, RepairProgress::Failed, "Nothing more is tried, because it must wait."),
        (Blocker::Paused, RepairProgress::Paused, "Nothing more is tried, because it must wait."),
    ] {
        let report = serde_json::json!({"blocker": blocker, "explanation": {"reason": "it must wait"},
            "taken": [{"description": "transfer leadership", "has_failed": true}, {"description": "keep reads away"}]});
        let report = serde_json::from_value(report).unwrap();

        let repair = account_of(&finding, &view, &[&report, &report]).repair;
        assert_eq!(repair, Repair { state, text: format!("{status}{steps}") });
    }
}

#[test]
fn a_node_on_a_host_without_memory_is_not_told_to_use_more() {
    let (view, findings) = Scene::new(3).rounds(3, |answers| answers.report(3).resources.memory_usage = 99.0);

    let step = diagnose(&view, findings).remove(0).instruction;
    assert!(
        step.starts_with("Free memory on the host of node-3") && !step.contains("max_memory_mb"),
        "{step}"
    );
}

#[test]
fn a_certificate_of_another_authority_is_not_taken_for_an_expired_one() {
    let (view, _) = Scene::new(3).round(|answers| {
        answers.fail(3, crate::ScrapeFailure::ForeignAuthority { fault: "is of another CA".into() });
    });
    let name = view.nodes.iter().find(|node| node.failure.is_some()).unwrap().name();

    let step = account_of(&finding_on(Cause::Certificate, &[name], &[], &view), &view, &[]).next_step.text;
    assert!(step.contains("from the CA that signed") && !step.contains("Renew"), "{step}");
}

#[test]
fn a_message_says_how_much_evidence_it_leaves_out() {
    let view = packaged_site();
    let account =
        account_of(&finding_on(Cause::NoWorkers, &[], &["a", "b", "c", "d", "e"], &view), &view, &[]);

    assert!(Message::of(&account, Severity::Critical).to_string().contains("And 2 more"));
    assert!(!Message::in_full(&account, Severity::Critical).to_string().contains("And 2 more"));
}

#[test]
fn one_broken_link_has_the_same_title_from_either_of_its_ends() {
    for unseen in [None, Some(1), Some(3)] {
        let (view, findings) = Scene::new(3).calm(2).rounds(8, |answers| {
            answers.cut(1, 3).cut(3, 1);
            if let Some(node) = unseen {
                answers.fail(node, crate::ScrapeFailure::TimedOut { connected: false, waited_ms: 800 });
            }
        });

        let titles =
            Vec::from_iter(diagnose(&view, findings).into_iter().map(|incident| incident.account.title));
        assert_eq!(titles, ["The network link between node-1 and node-3 is broken"], "{unseen:?}");
    }
}
