use super::*;
use crate::account::instruction;
use crate::evidence::cluster_view::ServiceState;
use crate::evidence::report::ScrapeFailure;
use crate::fixture::{Answers, Scene};
use crate::{Incident, diagnose};
use api::service::{CheckIn, DaemonContact, IncidentNote, Obstacle, Reason};

/// What is diagnosed after 15 s of this. node-2 leads.
fn after(bend: impl FnMut(&mut Answers)) -> (ClusterView, Vec<Incident>) {
    let (view, findings) = Scene::new(3).calm(2).rounds(15, bend);
    let incidents = diagnose(&view, findings);
    (view, incidents)
}

fn summaries(incidents: &[Incident]) -> Vec<&str> {
    incidents.iter().map(|incident| incident.summary.as_str()).collect()
}

fn obstacle(reason: Reason) -> Option<Obstacle> {
    Some(Obstacle { reason, detail: "as measured".into() })
}

/// A full disk as a node of the last release reports it.
fn fill_disk(answers: &mut Answers, n: usize) {
    let report = answers.report(n);
    (report.resources.disk_usage, report.resources.disk_free_bytes) = (100.0, 0);
    (report.log.healthy, report.db.healthy) = (false, false);
    (report.progress.log_syncs, report.progress.log_busy_ms) = (5, 12_000);
    (report.status.applied_index, report.progress.applied_entries) = (10, 10);
}

fn daemon(age_ms: u64, notes: Vec<IncidentNote>) -> Vec<DaemonContact> {
    vec![DaemonContact { check_in: CheckIn { notes, ..CheckIn::default() }, age_ms }]
}

#[test]
fn a_leader_over_its_memory_limit_is_an_outage_from_the_first_round() {
    let over = |a: &mut Answers| a.service(2).refuses = obstacle(Reason::Memory);
    let (first, _) = Scene::new(3).round(over);
    assert_eq!(first.service.headline, "Not accepting tasks: node-2 is over max_memory_mb");
    let (_, incidents) = after(over);
    assert_eq!(summaries(&incidents), ["out of memory on node-2"]);
    assert_eq!(incidents[0].finding.severity, Severity::Critical);

    let (_, incidents) = after(|a| (1..=3).for_each(|n| a.service(n).refuses = obstacle(Reason::Memory)));
    assert_eq!(summaries(&incidents), ["out of memory on all nodes"]);
}

#[test]
fn a_full_disk_is_one_incident_and_no_copy() {
    let (view, incidents) = after(|a| fill_disk(a, 3));
    assert_eq!(summaries(&incidents), ["disk full on node-3"]);
    assert!(!incidents[0].symptoms.is_empty());
    assert_eq!((view.quorum.can_lose, view.service.state), (0, ServiceState::ServingWithoutSpare));
}

#[test]
fn independent_faults_stay_apart() {
    let (_, incidents) = after(|a| fill_disk(a.kill(1), 3));
    assert_eq!(summaries(&incidents), ["process crash on node-1", "disk full on node-3"]);
    let (_, incidents) = after(|a| {
        a.report(3).resources.disk_usage = 88.0;
        a.report(3).progress.raft_turns = 5;
    });
    assert_eq!(summaries(&incidents), ["deadlock on node-3", "disk nearly full on node-3"]);
}

#[test]
fn an_outage_that_nothing_explains_is_an_incident_with_the_errors_of_clients() {
    let (_, incidents) = after(|a| {
        a.kill(3);
        (a.service(2).failing_ms, a.service(2).last_error) = (5_000, Some("a new kind of error".into()));
    });
    assert_eq!(summaries(&incidents), ["process crash on node-3", "cause unknown"]);
    assert_eq!(incidents[1].finding.evidence[1], "clients of node-2 get: a new kind of error");
}

#[test]
fn slow_links_are_blamed_on_the_node_that_they_share_or_else_on_the_timers() {
    let slow = |is_slow: fn(usize, &str) -> bool| {
        after(|a| {
            for n in 1..=3 {
                a.service(n).election_timeout_ms = 150;
                let peers = a.report(n).status.peers.iter_mut();
                peers.filter(|peer| is_slow(n, &peer.node_id)).for_each(|peer| peer.rtt_ms = Some(700.0));
            }
        })
        .1
    };
    assert_eq!(summaries(&slow(|n, peer| n == 2 || peer == "node-2")), ["slow link on node-2"]);
    assert_eq!(summaries(&slow(|_, _| true)), ["slow network"]);
}

#[test]
fn a_starved_node_that_stops_answering_is_not_hung() {
    let mut round = 0;
    let (_, incidents) = after(|a| {
        round += 1;
        a.service(3).cpu_wait_percent = 95.0;
        if round > 5 {
            a.fail(3, ScrapeFailure::TimedOut { connected: true, waited_ms: 800 });
        }
    });
    assert_eq!(summaries(&incidents), ["CPU starvation on node-3"]);
}

#[test]
fn a_crash_loop_shows_the_last_error_and_the_command_of_the_daemon() {
    let note = IncidentNote {
        cause: "crash_loop".into(),
        nodes: vec!["node-3".into()],
        host_evidence: Some("unknown key `prot`".into()),
        retry: Some("holdfast repair retry node-3".into()),
        ..IncidentNote::default()
    };
    let mut daemons = daemon(500, vec![note.clone()]);
    daemons[0].check_in.host = "c.example".into();
    let (_, incidents) = after(|a| a.kill(3).service(1).daemons = daemons.clone());
    assert_eq!(summaries(&incidents), ["crash loop on node-3"]);
    assert!(incidents[0].instruction.contains(": on c.example, run `"), "{incidents:?}");
    assert_eq!(incidents[0].finding.evidence[0], "unknown key `prot`");
    assert_eq!((&incidents[0].command, incidents[0].needs_operator), (&note.retry, true));
}

#[test]
fn nobody_is_told_to_restart_a_node_that_might_not_start_again() {
    let freeze = |a: &mut Answers, n| {
        _ = a.kill(n).fail(n, ScrapeFailure::TimedOut { connected: true, waited_ms: 800 })
    };
    let refusal = "node-3 was not restarted, because it might not start again. Do not kill it";
    let note = IncidentNote {
        cause: "hung".into(),
        nodes: vec!["node-3".into()],
        host_evidence: Some(refusal.into()),
        ..IncidentNote::default()
    };
    let (_, incidents) = after(|a| {
        freeze(a, 1);
        freeze(a, 3);
        a.service(2).daemons = daemon(500, vec![note.clone()]);
    });
    let told = |node: &str| &incidents.iter().find(|one| one.finding.nodes == [node]).unwrap().instruction;
    assert!(told("node-3").starts_with("Do not kill node-3: it might not start again"), "{incidents:?}");
    assert!(
        told("node-1").contains("restart it only if `coordinator check-log DATA_DIR --node node-1` passes"),
        "{incidents:?}"
    );
}

#[test]
fn the_word_of_a_dead_daemon_keeps_no_operator_away() {
    let note = IncidentNote {
        cause: "crashed".into(),
        nodes: vec!["node-3".into()],
        repairing: true,
        ..IncidentNote::default()
    };
    let seen = |age_ms| after(|a| a.kill(3).service(1).daemons = daemon(age_ms, vec![note.clone()])).1;
    assert!(!seen(500)[0].needs_operator);
    let incidents = seen(60_000);
    assert_eq!(summaries(&incidents), ["process crash on node-3", "nothing repairs this cluster"]);
    assert!(incidents[0].needs_operator);
}

#[test]
fn a_removed_node_that_is_down_is_no_failure() {
    let (_, incidents) = after(|a| a.kill(3).report(2).status.voters.truncate(2));
    assert_eq!(summaries(&incidents), ["not a member on node-3"]);
    assert!(!incidents[0].needs_operator);
}

#[test]
fn only_a_cluster_that_never_held_tasks_is_a_stray() {
    for (held, cause) in [(false, StrayCluster), (true, TwoClusters)] {
        let (view, incidents) = after(|a| {
            a.report(3).status.cluster_id = Some("another".into());
            a.service(3).held_client_data = held;
        });
        assert_eq!((incidents.len(), incidents[0].finding.cause), (1, cause));
        assert_eq!(view.service.state, ServiceState::ServingWithoutSpare);
        let command = "holdfast node set-aside 127.0.0.1:8003 --node node-3 --coordinators 127.0.0.1:8001,127.0.0.1:8002";
        assert_eq!(incidents[0].command.as_deref(), Some(command));
    }
}

#[test]
fn commands_have_the_scheme_and_are_quoted_for_a_shell() {
    let (mut view, findings) = Scene::new(3).rounds(2, |a| {
        a.0[0].address = "[::1]:8001".into();
        crate::fixture::reports::damage_database(a.report(1));
    });
    view.secure = true;
    let command = diagnose(&view, findings).remove(0).command;
    assert_eq!(command.as_deref(), Some("holdfast node rebuild-db 'https://[::1]:8001' --node node-1"));
}

#[test]
fn a_command_with_a_loopback_address_belongs_on_that_nodes_host_and_names_the_node() {
    let (mut view, incidents) = after(|a| crate::fixture::reports::damage_database(a.report(1)));
    let told = |view: &ClusterView, cause| {
        instruction::for_cause(&Finding { cause, ..incidents[0].finding.clone() }, view, None).text
    };

    // A daemon may know its own node by a loopback address, and the others by name.
    view.nodes[1].address = "b:1".into();
    view.nodes[2].address = "c:1".into();
    for (cause, ending) in [
        (StateDiffers, ": on node-1, run `holdfast node force-sync 127.0.0.1:8001 --node node-1`."),
        (LogGrowth, ": on node-1, run `holdfast transfer --coordinators 127.0.0.1:8001,b:1,c:1`."),
    ] {
        assert!(told(&view, cause).ends_with(ending), "{}", told(&view, cause));
    }

    view.nodes[0].address = "a:1".into();
    for (cause, ending) in [
        (StateDiffers, ": on any machine, run `holdfast node force-sync a:1`."),
        (LogGrowth, ": on any machine, run `holdfast transfer --coordinators a:1,b:1,c:1`."),
    ] {
        assert!(told(&view, cause).ends_with(ending), "{}", told(&view, cause));
    }
}

#[test]
fn the_command_for_a_task_limit_raises_that_limit() {
    let full = Reason::TaskLimit.because("50001 of 50000 unfinished tasks (setting unfinished_tasks)");
    let command = after(|a| a.service(2).refuses = Some(full.clone())).1.remove(0).command.unwrap();
    assert!(command.starts_with("holdfast settings set unfinished_tasks=100000 "), "{command}");
}

#[test]
fn the_successor_of_a_stuck_leader_is_not_blamed_for_its_newer_term() {
    let (_, incidents) = after(|a| {
        let stuck = a.report(1);
        (stuck.status.role, stuck.status.term, stuck.progress.raft_turns) =
            (api::cluster::Role::Leader, 6, 5);
    });
    assert_eq!(summaries(&incidents), ["deadlock on node-1"]);
}

#[test]
fn an_election_is_an_outage_only_once_it_outlasts_the_patience_of_the_nodes() {
    let electing = |a: &mut Answers| {
        for n in 1..=3 {
            let status = &mut a.report(n).status;
            (status.role, status.current_leader) = (api::cluster::Role::Candidate, None);
            status.commit_index = 1;
            // A request that was on its way to the old leader.
            a.service(n).failing_ms = 1;
        }
    };
    let mut scene = Scene::new(3);
    scene.calm(2);
    assert!(scene.round(electing).0.service.state.accepts_tasks());
    assert!(scene.round(electing).0.service.state.accepts_tasks(), "two rounds prove only one second");
    assert!(scene.round(electing).0.service.is_out());

    let elected = |a: &mut Answers| (1..=3).for_each(|n| a.report(n).status.commit_index = 1);
    assert!(scene.round(elected).0.service.is_out(), "a leader that has committed nothing ends no outage");
    assert!(scene.round(electing).0.service.is_out());
    assert!(scene.round(|_| {}).0.service.state.accepts_tasks());
}

#[test]
fn a_leader_that_is_deposed_before_its_first_commit_prolongs_no_brief_election() {
    let stuck = |a: &mut Answers| (1..=3).for_each(|n| a.report(n).status.commit_index = 1);
    let electing = |a: &mut Answers| {
        stuck(a);
        for n in 1..=3 {
            let status = &mut a.report(n).status;
            (status.role, status.current_leader) = (api::cluster::Role::Candidate, None);
        }
    };
    let mut scene = Scene::new(3);
    scene.calm(2).round(electing);

    scene.term += 1;
    assert!(scene.round(stuck).0.service.state.accepts_tasks());
    assert!(scene.round(electing).0.service.is_out());
}

#[test]
fn a_brief_election_beside_a_second_cluster_is_no_outage() {
    let split = |a: &mut Answers| {
        let status = &mut a.report(3).status;
        (status.cluster_id, status.role) = (Some("other".into()), api::cluster::Role::Leader);
    };
    let mut scene = Scene::new(3);
    scene.calm(2).rounds(10, split);
    let (view, _) = scene.round(|a| {
        split(a);
        for n in 1..=2 {
            let status = &mut a.report(n).status;
            (status.role, status.current_leader) = (api::cluster::Role::Candidate, None);
        }
    });
    assert!(view.service.state.accepts_tasks(), "{}", view.service.headline);
}

#[test]
fn the_first_node_that_is_back_from_a_full_outage_calls_no_operator() {
    let mut scene = Scene::new(3);
    scene.calm(2).round(|a| (1..=3).for_each(|n| _ = a.kill(n)));
    let (view, findings) = scene.round(|a| {
        let status = &mut a.kill(2).kill(3).report(1).status;
        (status.role, status.current_leader, status.cluster_id) =
            (api::cluster::Role::Uninitialised, None, None);
        (status.voters, status.uptime_seconds) = (Vec::new(), 0.2);
        status.role_detail = Some("starting".into());
    });
    assert_eq!(view.service.headline, "Not accepting tasks: the nodes that answer are still starting");
    let incidents = diagnose(&view, findings);
    assert!(
        !incidents.is_empty() && incidents.iter().all(|incident| !incident.needs_operator),
        "{incidents:?}"
    );
}

#[test]
fn a_leader_at_its_connection_limit_serves_through_its_followers_until_they_fail_too() {
    let crowd = |a: &mut Answers, n| a.service(n).refuses = obstacle(Reason::Connections);
    assert!(after(|a| crowd(a, 2)).0.service.state.accepts_tasks());
    assert!(after(|a| (1..=3).for_each(|n| crowd(a, n))).0.service.is_out());
    assert!(
        after(|a| {
            crowd(a, 2);
            a.service(2).failing_ms = 2_000;
        })
        .0
        .service
        .is_out()
    );
}

#[test]
fn a_restart_for_a_repair_is_no_crash_unless_the_node_stays_down() {
    let note = IncidentNote {
        cause: "data_removed".into(),
        nodes: vec!["node-1".into()],
        repairing: true,
        ..IncidentNote::default()
    };
    for (rounds, severity) in [(3, Severity::Info), (8, Severity::Warning)] {
        let (view, findings) = Scene::new(3)
            .calm(2)
            .rounds(rounds, |a| a.kill(1).service(2).daemons = daemon(0, vec![note.clone()]));
        assert_eq!(diagnose(&view, findings)[0].finding.severity, severity);
    }
}

#[test]
fn a_planned_stop_needs_an_operator_once_it_costs_the_majority() {
    let note = |node: &str| IncidentNote {
        cause: "stopped".into(),
        nodes: vec![node.into()],
        host_evidence: Some("it was stopped with SIGTERM".into()),
        repairing: true,
        ..IncidentNote::default()
    };
    let (_, one) = after(|a| a.kill(3).service(1).daemons = daemon(500, vec![note("node-3")]));
    assert!(!one[0].needs_operator);
    let (_, two) =
        after(|a| a.kill(2).kill(3).service(1).daemons = daemon(500, vec![note("node-2"), note("node-3")]));
    assert!(
        two.iter().any(|incident| incident.finding.cause == Stopped && incident.needs_operator),
        "{two:?}"
    );
}

#[test]
fn a_majority_that_is_starting_again_is_no_unknown_cause() {
    let mut scene = Scene::new(3);
    scene.calm(2).rounds(15, |a| _ = a.kill(1).kill(3));
    let mut has_unknown_cause = |rounds| {
        let (_, findings) = scene.rounds(rounds, |a| {
            a.service(2).failing_ms = 15_000;
            [1, 3].into_iter().for_each(|n| a.report(n).status.role = api::cluster::Role::Uninitialised)
        });
        findings.iter().any(|finding| finding.cause == Unknown)
    };
    assert!(!has_unknown_cause(2));
    assert!(has_unknown_cause(12), "unless it gets no further");
}

#[test]
fn expired_certificates_are_one_incident_however_many_nodes_have_them() {
    let expired = || ScrapeFailure::Certificate {
        fault: "expired on Monday; renew it".into(),
        hosts: Vec::new(),
        is_postdated: false,
    };
    for (first, summary) in [(3, "invalid certificate on node-3"), (1, "invalid certificate on all nodes")] {
        let (_, incidents) = after(|a| (first..=3).for_each(|n| _ = a.kill(n).fail(n, expired())));
        assert_eq!(summaries(&incidents), [summary]);
        assert_eq!(
            incidents[0].finding.evidence.last().unwrap(),
            "the certificate of node-3 expired on Monday; renew it"
        );
    }
}

#[test]
fn a_node_without_its_metrics_port_is_shown_and_wakes_nobody() {
    let (_, incidents) = after(|a| a.report(1).status.warnings.push(api::service::NO_METRICS.into()));
    assert_eq!((summaries(&incidents), incidents[0].needs_operator), (vec!["no metrics on node-1"], false));
}

#[test]
fn a_memory_incident_outlasts_a_restart_and_leaves_no_unknown_cause_behind() {
    let causes =
        |(_, findings): (_, Vec<Finding>)| Vec::from_iter(findings.iter().map(|finding| finding.cause));
    let mut scene = Scene::new(3);
    scene.calm(2).rounds(3, |a| a.service(3).refuses = obstacle(Reason::Memory));
    assert_eq!(causes(scene.round(|a| _ = a.kill(3))), [Memory]);
    assert_eq!(causes(scene.round(|a| a.report(3).status.uptime_seconds = 0.5)), [Memory]);
    scene.rounds(15, |a| a.service(2).refuses = obstacle(Reason::Memory));
    assert_eq!(causes(scene.round(|a| a.service(2).failing_ms = 15_000)), []);
}

#[test]
fn a_task_limit_outlasts_a_change_of_leaders() {
    let (view, incidents) = after(|a| {
        (a.service(1).refuses, a.service(1).failing_ms) = (obstacle(Reason::TaskLimit), 5_000);
        a.service(2).failing_ms = 1;
    });
    assert_eq!((summaries(&incidents), view.service.is_out()), (vec!["task limit"], true));
}

#[test]
fn a_limit_that_keeps_refusing_runs_is_an_incident_while_tasks_are_accepted() {
    for (last_refusal, expected) in [(15, vec!["task limit"]), (3, vec![])] {
        let mut round = 0;
        let (_, incidents) = after(|a| {
            round += 1;
            a.service(2).refusals.insert("task_limit".into(), round.min(last_refusal));
            a.service(2).last_error =
                Some("the limit of 2 unfinished runs is reached (setting unfinished_runs)".into());
        });
        assert_eq!(summaries(&incidents), expected);
    }
}

#[test]
fn the_instruction_for_lost_logs_is_the_one_that_the_nodes_give() {
    let told = "Take a backup first: `coordinator backup`. Then restart node-3.";
    let (_, incidents) = after(|a| {
        for n in [1, 3] {
            a.service(n).cannot_persist = obstacle(Reason::DataRemoved);
            a.report(n).status.role_detail = Some(format!("a file of node-{n} is gone. {told}"));
        }
    });
    assert_eq!(incidents.iter().map(|incident| &incident.instruction).collect::<Vec<_>>(), [told; 2]);
}

#[test]
fn a_node_of_an_earlier_release_with_a_lost_log_is_not_contradicted() {
    let (_, incidents) = after(|a| {
        a.service(3).cannot_persist = obstacle(Reason::DataRemoved);
        a.report(3).status.role_detail = Some("Restart this node first".into());
    });
    assert!(incidents[0].instruction.contains("Save the cluster's data with a backup"), "{incidents:?}");
    assert!(incidents[0].finding.evidence.contains(&"Restart this node first".to_owned()));
}

#[test]
fn failed_nodes_are_told_to_rejoin_only_if_the_others_are_a_majority() {
    for (first, start) in [(3, "Let node-3 rejoin"), (2, "If a majority has the role failed, copy")] {
        let (_, incidents) = after(|a| {
            for n in first..=3 {
                a.service(n).cannot_persist = obstacle(Reason::LogDamaged);
                a.report(n).status.role = api::cluster::Role::Failed;
            }
        });
        assert!(incidents[0].instruction.starts_with(start), "{incidents:?}");
    }
}

#[test]
fn a_node_id_that_looks_like_an_option_follows_two_dashes() {
    let (view, incidents) = after(|answers| _ = answers.kill(3));
    let cause = crate::Cause::ForgottenVoter;
    let finding = Finding { cause, nodes: vec!["-n".into()], ..incidents[0].finding.clone() };
    let command = instruction::for_cause(&finding, &view, None).command.unwrap().line;
    assert!(
        command.starts_with("holdfast members remove --coordinators ") && command.ends_with(" -- -n"),
        "{command}"
    );
}

#[test]
fn a_node_that_lost_its_secret_with_its_authentication_has_one_incident() {
    let (view, _) = after(|_| {});
    let with_open_node = |others: &[(crate::Cause, &str)]| {
        let found = [(AuthenticationOff, "node-3")].iter().chain(others);
        let findings =
            found.map(|&(cause, node)| Finding::first_seen(cause, vec![node.into()], vec![], view.at));
        Vec::from_iter(diagnose(&view, findings.collect()).iter().map(|incident| incident.finding.cause))
    };
    assert_eq!(with_open_node(&[(SecretDiffers, "node-3"), (Partition, "node-3")]), [AuthenticationOff]);
    assert_eq!(with_open_node(&[(SecretDiffers, "node-1")]), [SecretDiffers, AuthenticationOff]);
    assert_eq!(with_open_node(&[(Partition, "node-3")]), [Partition, AuthenticationOff]);
}

/// Three of five nodes were restored from an old backup, and the other two were left running.
fn restore_after_growth() -> (ClusterView, Vec<Finding>) {
    Scene::new(5).calm(2).rounds(15, |a| {
        for n in 1..=3 {
            let status = &mut a.report(n).status;
            status.restored_from = status.cluster_id.replace("restored".into());
            status.voters.truncate(3);
            status.peers.truncate(2);
        }
        (4..=5).for_each(|n| a.report(n).status.commit_index += 1_000_000);
    })
}

#[test]
fn a_restored_node_is_not_behind_the_cluster_that_it_replaced() {
    let (healthy, _) = Scene::new(5).round(|_| {});
    assert_eq!(restore_after_growth().0.lag_entries("node-3"), healthy.lag_entries("node-3"));
}

#[test]
fn the_nodes_that_a_restore_left_running_are_named() {
    let (view, findings) = restore_after_growth();
    let incidents = diagnose(&view, findings);
    let split = incidents.iter().find(|incident| incident.finding.cause == TwoClusters).unwrap();
    assert!(split.instruction.contains("stop node-4, node-5 and move the data"), "{split:?}");
}

#[test]
fn an_outage_does_not_lose_its_cause_when_the_nodes_at_fault_go_down() {
    let mut scene = Scene::new(3);
    scene.calm(2).rounds(15, |a| (2..=3).for_each(|n| fill_disk(a, n)));
    for _ in 0..4 {
        let (view, findings) = scene.round(|a| _ = a.kill(2).kill(3));
        assert!(view.service.is_out());
        let incidents = diagnose(&view, findings);
        assert!(incidents.iter().all(|incident| incident.finding.cause != Unknown), "{incidents:#?}");
    }
}

#[test]
fn instructions_go_by_facts_whatever_the_words_are() {
    let (_, incidents) = after(|a| {
        a.service(2).refuses = obstacle(Reason::TaskLimit);
        a.facts(2).refusing_limit = Some(api::report::ReachedLimit::new("unfinished_runs", 20_000));
    });
    assert!(incidents[0].instruction.contains("settings set unfinished_runs=40000"), "{incidents:?}");

    for exceeds_quota in [true, false] {
        let (_, incidents) = after(|a| {
            a.service(3).cannot_persist = Some(Reason::DiskFull.because("can't write in /quota exceeded"));
            a.facts(3).exceeds_quota = exceeds_quota;
        });
        assert_eq!(incidents[0].instruction.contains("Raise the disk quota"), exceeds_quota, "{incidents:?}");
    }

    let (_, incidents) = after(|a| {
        a.cut(1, 3).cut(2, 3);
        a.facts(1).link_faults.insert("node-3".into(), api::report::LinkFault::NameUnresolved);
    });
    assert_eq!(incidents[0].finding.cause, Names);
}

#[test]
fn an_incident_has_the_parts_of_its_repair() {
    use api::repair::{Blocker, Explanation, HostCommand, Repair, Watchdog};
    let mut repair = Repair::default();
    repair.cause = "hung".into();
    repair.nodes = vec!["node-3".into()];
    repair.blocker = Some(Blocker::MightNotStart);
    repair.explanation = Explanation::new("its config has a typo. It would not start").advise("Fix it");
    repair.explanation.retry = Some(HostCommand::new("h3", "holdfast repair retry 01J"));
    repair.explanation.watchdog = Some(Watchdog::new("node-3", 60, jiff::Timestamp::UNIX_EPOCH));

    let (_, incidents) = after(|a| {
        a.kill(3).fail(3, ScrapeFailure::TimedOut { connected: true, waited_ms: 800 });
        a.check_in("h3", "", &[3]);
        a.daemon_facts("h3").repairs.push(repair.clone());
    });
    let incident = &incidents[0];
    assert_eq!(incident.facts.watchdog, repair.explanation.watchdog);
    assert_eq!(incident.facts.repair, Some(repair));
    assert_eq!(incident.instruction.matches("Beware: ").count(), 1, "{incident:?}");
}
