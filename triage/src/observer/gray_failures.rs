//! Tests of *gray failures*: faults that a node's own report does not show. Each test stages a fault for some rounds,
//! and checks what the operator is told.

use super::*;
use crate::evidence::cluster_view::ServiceState;
use crate::evidence::report::{Probe, ScrapeFailure};
use crate::fault::cause::Cause::*;
use crate::fixture::{Answers, reports};
use crate::verdict::Verdict;
use api::cluster::Role;
use api::probe::Phase;
use api::service::{CheckIn, DaemonContact, Reason};
use api::witness::{DaemonState, HeldIncident, LinkQuality};
use api::worker::WorkerState;

const NO_ANSWER: ScrapeFailure = ScrapeFailure::TimedOut { connected: true, waited_ms: 800 };
const NO_CONNECTION: ScrapeFailure = ScrapeFailure::TimedOut { connected: false, waited_ms: 800 };

/// A cluster led by node-1, whose probes pass and which accepts no task unless a test says so.
struct Site {
    observer: Observer,
    input: Input,
    nodes: usize,
    seconds: u64,
}

impl Site {
    fn new(nodes: usize) -> Self {
        let mut site = Site {
            input: Input::default(),
            observer: Observer::new(Limits::default(), 1.0),
            nodes,
            seconds: 0,
        };
        assert_eq!(site.watch(6, |_| {}).incidents, []);
        site
    }

    /// Runs the next round, one second later. `change` gets the healthy answers and the seconds since the start.
    fn round(&mut self, change: impl FnOnce(&mut Answers, u64)) -> Round {
        self.seconds += 1;
        let mut answers = Answers::healthy(self.nodes, 1, 7, self.seconds as f64);
        for n in 1..=self.nodes {
            answers.0[n - 1].probe = Some(Probe { passed: true, ..Probe::default() });
            answers.report(n).totals.insert("submitted".into(), 0);
        }
        change(&mut answers, self.seconds);
        self.observer.observe(&Input {
            reports: answers.0,
            at: reports::after(self.seconds as f64),
            ..self.input.clone()
        })
    }

    /// Runs one round per second with the same change, and returns the last verdict. Panics if an earlier round names a
    /// cause that the last one does not.
    fn watch(&mut self, seconds: usize, change: impl Fn(&mut Answers)) -> Verdict {
        let verdicts: Vec<_> =
            (0..seconds).map(|_| Verdict::of(&self.round(|answers, _| change(answers)))).collect();
        let last = verdicts.last().unwrap().clone();
        let mut named = verdicts.iter().flat_map(|verdict| &verdict.incidents);
        assert!(
            named.all(|early| last.incidents.iter().any(|late| late.cause == early.cause)),
            "{verdicts:#?}"
        );
        last
    }
}

fn summaries(verdict: &Verdict) -> Vec<&str> {
    verdict.incidents.iter().map(|incident| incident.summary.as_str()).collect()
}

fn fail_probe(answers: &mut Answers, n: usize, phase: Phase) {
    let failure = Some(phase.failed("as staged"));
    answers.0[n - 1].probe =
        Some(Probe { failure, failing_ms: 4_000, is_repeated: true, ..Probe::default() });
}

/// Makes node `n` unreachable for the observer, its probes and the other nodes.
fn silence(answers: &mut Answers, n: usize, failure: ScrapeFailure) {
    fail_probe(answers, n, if failure == NO_ANSWER { Phase::Answer } else { Phase::Connect });
    answers.fail(n, failure);
    (1..=answers.0.len()).filter(|from| *from != n).for_each(|from| _ = answers.cut(from, n));
}

/// The daemon of node `guarded` checked in at every node `age_ms` ago.
fn check_in(answers: &mut Answers, guarded: usize, age_ms: u64, state: DaemonState) {
    let id = format!("daemon-{guarded}");
    let host = format!("host-{guarded}");
    for n in 1..=answers.0.len() {
        let check_in = CheckIn { id: id.clone(), host: host.clone(), ..CheckIn::default() };
        answers.service(n).daemons.push(DaemonContact { check_in, age_ms });
        let state = DaemonState { guards: vec![reports::name(guarded)], ..state.clone() };
        answers.0[n - 1].witness.get_or_insert_default().daemons.insert(id.clone(), state);
    }
}

/// The state of a daemon that has an open incident on `node`, and asks for an operator.
fn daemon_with_incident(cause: Cause, node: usize) -> DaemonState {
    let held = HeldIncident {
        id: "01HELD".into(),
        cause: cause.as_str().into(),
        nodes: vec![reports::name(node)],
        evidence: "what the host shows".into(),
        instruction: "Do what the daemon says.".into(),
        needs_operator: true,
        alerted: false,
    };
    DaemonState { incidents: vec![held], ..DaemonState::default() }
}

#[test]
fn a_link_that_drops_large_packets_is_no_hang() {
    let verdict = Site::new(3).watch(12, |answers| {
        answers.fail(1, NO_ANSWER);
        [(1, Phase::LargeRequest), (2, Phase::Forward), (3, Phase::Forward)]
            .into_iter()
            .for_each(|(n, phase)| fail_probe(answers, n, phase));
    });
    assert_eq!(verdict.service.headline, "Not accepting tasks: requests do not get through to the leader");
    assert_eq!(summaries(&verdict), ["faulty link on node-1"]);
}

#[test]
fn names_that_do_not_resolve_are_an_outage_unless_tasks_are_still_accepted() {
    let unresolved = |answers: &mut Answers| (1..=3).for_each(|n| fail_probe(answers, n, Phase::Resolve));
    let mut site = Site::new(3);
    let verdict = site.watch(12, unresolved);
    assert_eq!(verdict.service.headline, "Not accepting tasks: the nodes' names do not resolve");
    assert_eq!(summaries(&verdict), ["name not resolved on all nodes"]);
    let round = site.round(|answers, _| {
        unresolved(answers);
        answers.report(1).totals.insert("submitted".into(), 1);
    });
    assert_eq!((round.view.service.state, round.incidents.len()), (ServiceState::Serving, 1));
}

#[test]
fn a_leader_that_admits_only_its_peers_still_leads() {
    let mut site = Site::new(3);
    let firewall = |answers: &mut Answers| {
        answers.fail(1, NO_CONNECTION);
        fail_probe(answers, 1, Phase::Connect);
    };
    let verdict = site.watch(30, firewall);
    assert_eq!(verdict.service.state, ServiceState::Serving);
    assert_eq!(summaries(&verdict), ["unreachable for clients on node-1"]);
    assert_eq!(site.round(|answers, _| firewall(answers)).view.leader.as_deref(), Some("node-1"));
}

#[test]
fn a_firewall_that_spares_open_connections_is_found_by_the_probe() {
    let verdict = Site::new(3).watch(5, |answers| fail_probe(answers, 2, Phase::Connect));
    assert_eq!(summaries(&verdict), ["unreachable for clients on node-2"]);
}

#[test]
fn a_firewall_that_shuts_the_observer_out_is_no_outage_and_no_hosts_fault() {
    // A request on an open connection gets no answer when the rule comes, and a connection is made too late for an
    // answer when it goes. The probes' failures outlast it.
    let mut rounds = vec![Some(NO_ANSWER)];
    rounds.extend(vec![Some(NO_CONNECTION); 20]);
    rounds.extend([Some(NO_ANSWER), None, None]);

    let mut site = Site::new(3);
    for (index, failure) in rounds.into_iter().enumerate() {
        let round = site.round(|answers, _| {
            for n in 1..=3 {
                answers.0[n - 1].probe = None;
                if index > 0 {
                    fail_probe(answers, n, Phase::Connect);
                }
                if let Some(failure) = &failure {
                    answers.fail(n, failure.clone());
                }
            }
        });

        assert!(!round.view.service.is_out(), "round {index}");
        let is_about_observer = |finding: &Finding| finding.cause == Unreachable && finding.nodes.is_empty();
        assert!(round.findings.iter().all(is_about_observer), "round {index}: {:#?}", round.findings);
        assert_eq!(round.findings.len(), usize::from((2..=21).contains(&index)), "round {index}");
    }
}

#[test]
fn lost_hosts_are_one_incident_that_forbids_no_restart() {
    let verdict =
        Site::new(5).watch(20, |answers| [4, 5].into_iter().for_each(|n| silence(answers, n, NO_CONNECTION)));
    assert_eq!(summaries(&verdict), ["host unreachable on node-4, node-5"]);
    assert!(verdict.next_step.unwrap().starts_with("Check that the hosts of node-4 and node-5 are running"));
}

#[test]
fn a_lossy_link_is_named_by_its_peers_but_a_process_that_stalls_is_not() {
    for (stalls_a_second, expected) in [(0, vec![FaultyLink]), (1, vec![])] {
        let mut site = Site::new(3);
        let lossy = |answers: &mut Answers, second: u64| {
            answers.service(3).stalls = second * stalls_a_second;
            for peer in [1, 2] {
                let link = LinkQuality { interruptions: second, shortest_rtt_ms: Some(0.2) };
                answers.0[peer - 1].witness.get_or_insert_default().links.insert("node-3".into(), link);
            }
        };
        let round = (0..5).map(|_| site.round(lossy)).last().unwrap();
        let found: Vec<Cause> =
            round.findings.iter().filter(|f| f.nodes == ["node-3"]).map(|f| f.cause).collect();
        assert_eq!(found, expected);
    }
}

#[test]
fn links_that_stall_twice_and_then_fall_silent_lose_packets() {
    for (interruptions, failure, is_lossy) in
        [(2, NO_CONNECTION, true), (1, NO_CONNECTION, false), (2, NO_ANSWER, false)]
    {
        let count = |answers: &mut Answers, interruptions| {
            for peer in [1, 2] {
                let link = LinkQuality { interruptions, shortest_rtt_ms: Some(0.2) };
                answers.0[peer - 1].witness.get_or_insert_default().links.insert("node-3".into(), link);
            }
        };
        let mut site = Site::new(3);
        site.round(|answers, _| count(answers, 0));

        let verdict = site.watch(4, |answers| {
            count(answers, interruptions);
            silence(answers, 3, failure.clone());
        });

        assert_eq!(summaries(&verdict) == ["faulty link on node-3"], is_lossy, "{interruptions}, {failure}");
    }
}

#[test]
fn an_unreachable_host_stays_shown_during_a_pause_only_if_its_links_had_stalled() {
    for interruptions in [0, 1] {
        let count = |answers: &mut Answers, interruptions| {
            for peer in [1, 2] {
                let link = LinkQuality { interruptions, shortest_rtt_ms: Some(0.2) };
                answers.0[peer - 1].witness.get_or_insert_default().links.insert("node-3".into(), link);
            }
        };
        let mut site = Site::new(3);
        site.round(|answers, _| count(answers, 0));
        site.watch(13, |answers| {
            count(answers, interruptions);
            silence(answers, 3, NO_CONNECTION);
        });

        let in_pause = site.watch(10, |answers| count(answers, interruptions));
        assert_eq!(summaries(&in_pause) == ["host unreachable on node-3"], interruptions > 0);

        (0..20).for_each(|_| _ = site.round(|answers, _| count(answers, interruptions)));
        assert_eq!(site.round(|answers, _| count(answers, interruptions)).incidents, []);
    }
}

#[test]
fn a_node_is_often_isolated_only_if_it_ran_and_no_other_was() {
    let often_isolated = |isolations: [u64; 3], stalls: u64| {
        let mut site = Site::new(3);
        site.round(|answers, _| (1..=3).for_each(|node| answers.service(node).isolations = 0));

        let round = site.round(|answers, _| {
            for node in 1..=3 {
                answers.service(node).isolations = isolations[node - 1];
                answers.service(node).stalls = stalls;
            }
        });
        round.view.often_isolated.clone()
    };

    assert_eq!(often_isolated([0, 5, 1], 0).as_deref(), Some("node-2"));
    assert_eq!(often_isolated([0, 2, 0], 0), None);
    assert_eq!(often_isolated([0, 5, 0], 4), None);
    assert_eq!(often_isolated([5, 5, 5], 0), None);
}

#[test]
fn the_first_link_of_a_lossy_node_to_fall_silent_does_not_blame_its_other_end() {
    let mut site = Site::new(5);
    let mut named = Vec::new();
    for elapsed in 1..=8 {
        let round = site.round(|answers, _| {
            for peer in 2..=5 {
                let link = LinkQuality { interruptions: elapsed / 2 + 1, shortest_rtt_ms: Some(0.2) };
                answers.0[peer - 1].witness.get_or_insert_default().links.insert("node-1".into(), link);
            }
            if elapsed >= 2 {
                answers.cut(2, 1);
            }
        });
        named.extend(round.incidents.into_iter().map(|incident| incident.summary));
    }
    named.dedup();
    assert_eq!(named, ["faulty link on node-1"]);
}

#[test]
fn a_link_that_has_failed_twice_stays_one_incident_until_it_has_worked_for_a_while() {
    let mut site = Site::new(3);
    let cut = |answers: &mut Answers| {
        [(1, 3), (3, 1), (2, 3), (3, 2)].into_iter().for_each(|(a, b)| _ = answers.cut(a, b))
    };
    site.watch(3, cut);
    assert_eq!(site.round(|_, _| {}).incidents, []);
    site.watch(3, cut);
    assert_eq!(summaries(&site.watch(28, |_| {})), ["network partition on node-3"]);
    assert_eq!((0..3).map(|_| site.round(|_, _| {})).last().unwrap().incidents, []);
}

#[test]
fn a_flapping_link_is_shown_for_thirty_seconds_after_its_last_dropout() {
    let mut site = Site::new(3);
    let dropouts = |answers: &mut Answers, count: u64| {
        answers.service(3).isolations = count;
        for peer in [1, 2] {
            let link = LinkQuality { interruptions: count, shortest_rtt_ms: Some(0.2) };
            answers.0[peer - 1].witness.get_or_insert_default().links.insert("node-3".into(), link);
        }
    };
    for count in 0..=20 {
        site.round(|answers, _| dropouts(answers, count));
    }

    assert_eq!(summaries(&site.watch(28, |answers| dropouts(answers, 20))), ["faulty link on node-3"]);
    assert_eq!((0..3).map(|_| site.round(|answers, _| dropouts(answers, 20))).last().unwrap().incidents, []);
}

#[test]
fn a_full_disk_outlasts_the_crash_of_its_node() {
    let mut site = Site::new(3);
    site.watch(3, |answers| answers.service(3).refuses = Some(Reason::DiskFull.because("no space")));
    let verdict = site.watch(100, |answers| _ = answers.kill(3));
    assert_eq!(summaries(&verdict), ["disk full on node-3", "process crash on node-3"]);
}

#[test]
fn the_failures_that_the_cluster_survives_are_counted_over_the_links_that_work() {
    let mut site = Site::new(5);
    assert_eq!(site.round(|_, _| {}).view.quorum.can_lose, 2);
    let cut = |answers: &mut Answers, _| {
        [(2, 3), (3, 2), (2, 4), (4, 2)].into_iter().for_each(|(a, b)| _ = answers.cut(a, b))
    };
    assert_eq!(site.round(cut).view.quorum.can_lose, 1);
    assert_eq!(site.round(cut).incidents[0].summary, "network partition on node-2");
}

#[test]
fn a_token_is_warned_of_two_weeks_ahead_and_is_one_incident_once_it_has_expired() {
    let mut site = Site::new(3);
    site.input.token_expires_at = Some(reports::after(15.0 * 86_400.0));
    assert_eq!(site.watch(3, |_| {}).incidents, []);
    site.input.token_expires_at = Some(reports::after(13.0 * 86_400.0));
    assert_eq!(summaries(&site.watch(3, |_| {})), ["token expires soon"]);
    let token = Some(api::access::TokenRefusal::Invalid);
    let refusal = ScrapeFailure::HttpStatus { status: 401, text: "the token has expired".into(), token };
    let verdict = site.watch(3, |answers| (1..=3).for_each(|n| _ = answers.fail(n, refusal.clone())));
    assert_eq!(summaries(&verdict), ["token refused on all nodes"]);
    assert!(verdict.incidents[0].evidence[0].ends_with("the token has expired"));
    assert!(verdict.next_step.unwrap().contains("holdfast token"));
}

#[test]
fn the_host_whose_daemon_is_silent_is_named() {
    let verdict = Site::new(3).watch(5, |answers| {
        [(1, 500), (2, 30_000), (3, 500)]
            .into_iter()
            .for_each(|(n, age)| check_in(answers, n, age, DaemonState::default()));
    });
    assert_eq!(summaries(&verdict), ["no recovery daemon on node-2"]);
    assert!(verdict.needs_operator());
}

#[test]
fn a_broken_link_does_not_hide_a_silent_daemon_on_the_same_host() {
    let verdict = Site::new(3).watch(5, |answers| {
        [(1, 500), (2, 500), (3, 30_000)]
            .into_iter()
            .for_each(|(n, age)| check_in(answers, n, age, DaemonState::default()));
        [(1, 3), (2, 3), (3, 1), (3, 2)].into_iter().for_each(|(a, b)| _ = answers.cut(a, b));
    });
    assert_eq!(summaries(&verdict), ["network partition on node-3", "no recovery daemon on node-3"]);
}

#[test]
fn lost_workers_are_an_outage_for_users_while_tasks_wait() {
    let verdict =
        Site::new(3).watch(3, |answers| answers.report(1).status.workers = [(WorkerState::Lost, 2)].into());
    assert_eq!(verdict.service.headline, "No tests are running: both workers were lost");
    assert_eq!((verdict.service.state, summaries(&verdict)), (ServiceState::Serving, vec!["workers lost"]));
    assert!(verdict.next_step.unwrap().contains("on node-1, run `holdfast workers list --coordinators "));
}

#[test]
fn a_new_leader_is_no_evidence_that_silent_workers_are_back() {
    let mut site = Site::new(3);
    let silent = |answers: &mut Answers| {
        answers.0[0].witness.get_or_insert_default().workers_silent_ms = Some(7_000);
        (1..=3).for_each(|n| _ = answers.report(n).totals.insert("completed".into(), 5));
    };
    let id = site.watch(3, silent).incidents[0].id.clone().unwrap();

    let mut in_next_term = |completed: u64| {
        site.round(|answers, _| {
            for n in 1..=3 {
                answers.report(n).status.term = 8;
                answers.report(n).totals.insert("completed".into(), completed);
            }
        })
    };
    for _ in 0..6 {
        let round = in_next_term(5);
        assert!(round.view.service.work_stalled && round.closed.is_empty());
    }

    let round = in_next_term(6);
    assert_eq!((round.view.service.work_stalled, round.closed), (false, vec![id]));
}

#[test]
fn a_new_leader_gets_as_long_to_miss_the_workers_as_the_last_one_needed() {
    let is_stalled_after_20_rounds = |noticed_after_ms: u64| {
        let mut site = Site::new(3);
        site.watch(3, |answers| {
            answers.0[0].witness.get_or_insert_default().workers_silent_ms = Some(noticed_after_ms);
        });

        let in_next_term =
            |_| site.round(|answers, _| (1..=3).for_each(|n| answers.report(n).status.term = 8));
        Vec::from_iter((0..20).map(in_next_term))[19].view.service.work_stalled
    };

    assert!(!is_stalled_after_20_rounds(4_000));
    assert!(is_stalled_after_20_rounds(30_000));
}

#[test]
fn workers_stay_lost_while_the_one_that_stands_in_can_start_no_task() {
    let are_lost = |bad_workers: serde_json::Value| {
        let verdict = Site::new(3).watch(3, |answers| {
            let work = serde_json::json!({"bad_workers": bad_workers});
            answers.0[0].stated.get_or_insert_default().work = serde_json::from_value(work).unwrap();
            let report = answers.report(1);
            report.status.workers = [(WorkerState::Lost, 2), (WorkerState::Active, 1)].into();
            report.unplaceable = vec![api::cluster::Unplaceable { tasks: 9, why: "they wait".into() }];
        });
        summaries(&verdict).contains(&"workers lost")
    };

    assert!(are_lost(serde_json::json!([{"worker_id": "desk", "not_held_because": "the others are lost"}])));
    assert!(!are_lost(serde_json::json!([])));
}

#[test]
fn replaced_workers_are_not_blamed_if_their_replacements_can_start_no_task() {
    let verdict = Site::new(3).watch(3, |answers| {
        let work =
            serde_json::json!({"bad_workers": [{"worker_id": "new", "not_held_because": "it is the last"}]});
        answers.0[0].stated.get_or_insert_default().work = serde_json::from_value(work).unwrap();
        answers.facts(1).trends.replaced_workers = 1;
        let report = answers.report(1);
        report.status.workers = [(WorkerState::Lost, 1), (WorkerState::Active, 1)].into();
        report.unplaceable = vec![api::cluster::Unplaceable { tasks: 9, why: "they wait".into() }];
    });
    assert!(!summaries(&verdict).contains(&"workers lost"), "{verdict:#?}");
}

#[test]
fn an_operator_is_needed_once_the_daemon_on_the_host_says_so() {
    for (host, is_needed) in [(3, true), (2, false)] {
        let verdict = Site::new(3).watch(4, |answers| {
            check_in(answers, host, 500, daemon_with_incident(Cause::Crashed, 3));
            answers.kill(3);
        });
        assert_eq!(verdict.incidents[0].needs_operator, is_needed, "{verdict:#?}");
    }
}

#[test]
fn a_first_look_takes_the_word_of_the_daemon_on_the_host_of_a_silent_node() {
    let observer = Observer::new(Limits::default(), 1.0).of_running_cluster();
    let mut site = Site { input: Input::default(), observer, nodes: 3, seconds: 100 };
    let verdict = site.watch(3, |answers| {
        check_in(answers, 3, 500, daemon_with_incident(Hung, 3));
        // Node 3 has hung for so long that its queue of connections is full, so connecting to it times out.
        silence(answers, 3, NO_CONNECTION);
    });
    assert_eq!(summaries(&verdict), ["process not responding on node-3"]);
    assert_eq!(verdict.incidents[0].id.as_deref(), Some("01HELD"));
}

#[test]
fn an_incident_that_only_a_daemon_holds_open_is_shown() {
    let verdict =
        Site::new(3).watch(7, |answers| check_in(answers, 2, 500, daemon_with_incident(DiskLow, 2)));
    assert_eq!(summaries(&verdict), ["disk nearly full on node-2"]);
    assert_eq!(verdict.incidents[0].instruction, "Do what the daemon says.");
}

#[test]
fn a_hung_majority_without_a_daemon_is_one_outage_whose_next_step_is_the_daemon() {
    let verdict = Site::new(3).watch(30, |answers| {
        check_in(answers, 1, 60_000, DaemonState::default());
        let status = &mut answers.report(3).status;
        (status.role, status.current_leader) = (Role::Candidate, None);
        fail_probe(answers, 3, Phase::Forward);
        [1, 2].into_iter().for_each(|n| silence(answers, n, NO_ANSWER));
    });
    assert_eq!(
        summaries(&verdict),
        ["process not responding on node-1, node-2", "nothing repairs this cluster"]
    );
    assert!(verdict.next_step.unwrap().starts_with("Start the recovery daemon"));
}

#[test]
fn limits_that_differ_between_monitor_and_daemon_are_shown() {
    let limits = Limits { lag_entries: 5_000, ..Limits::default() };
    let mut site =
        Site { input: Input::default(), observer: Observer::new(limits.clone(), 1.0), nodes: 3, seconds: 0 };
    let verdict = site.watch(3, |answers| check_in(answers, 1, 500, DaemonState::default()));
    let difference =
        "limits.lag_entries is 5000 in the monitor, and the default in the recovery daemon on host-1";
    assert_eq!(verdict.incidents[0].evidence, [difference]);
    let tuned = DaemonState { limits: limits.changed(), ..DaemonState::default() };
    assert_eq!(site.round(|answers, _| check_in(answers, 1, 500, tuned)).incidents, []);
}

#[test]
fn with_the_daemon_and_all_nodes_dead_there_is_one_next_step() {
    let mut site = Site::new(3);
    site.input.daemon_error = Some("connection refused".into());
    let rounds = (0..40).map(|_| site.round(|answers, _| (1..=3).for_each(|n| _ = answers.kill(n))));
    let mut steps: Vec<_> = rounds.filter_map(|round| Verdict::of(&round).next_step).collect();
    steps.dedup();
    assert_eq!(steps, ["Start node-1, node-2 and node-3."]);
}

#[test]
fn a_pause_is_remembered_while_no_node_answers() {
    let mut site = Site::new(3);
    site.watch(2, |answers| {
        check_in(answers, 1, 500, DaemonState::default());
        answers.service(1).daemons[0].check_in.pause =
            api::service::RepairPause { version: 1, why: Some("an upgrade".into()) };
    });
    let rounds = (0..3).map(|_| site.round(|answers, _| (1..=3).for_each(|n| _ = answers.kill(n))));
    let round = rounds.collect::<Vec<_>>().pop().unwrap();
    assert_eq!(
        round.incidents[0].account.repair.text,
        "Not tried, because automatic repair is paused: an upgrade"
    );
}

#[test]
fn full_disks_on_all_nodes_are_not_blamed_on_the_leader() {
    let round = Site::new(3).round(|answers, _| {
        (1..=3).for_each(|n| answers.service(n).refuses = Some(Reason::DiskFull.because("0 bytes free")));
    });
    assert_eq!(round.view.service.headline, "Not accepting tasks: the disks of all nodes are full");
}

#[test]
fn one_link_is_blamed_only_if_the_others_carry_their_pulses() {
    for (silence_ms, expected) in [(20, vec!["faulty link on node-1, node-2"]), (1_200, vec![])] {
        let mut site = Site::new(3);
        let lossy = |answers: &mut Answers, second: u64| {
            for (from, to, interruptions) in [(2, 1, 2 * second), (3, 1, 0), (3, 2, 0)] {
                let link = LinkQuality { interruptions, shortest_rtt_ms: Some(0.2) };
                answers.0[from - 1].witness.get_or_insert_default().links.insert(reports::name(to), link);
            }
            answers.report(3).status.peers[0].last_contact_ms = Some(silence_ms);
        };
        (0..9).for_each(|_| _ = site.round(lossy));
        assert_eq!(summaries(&Verdict::of(&site.round(lossy))), expected);
    }
}

fn in_maintenance(answers: &mut Answers) {
    (1..=3).for_each(|n| answers.report(n).status.maintenance.enabled = true);
}

#[test]
fn nodes_that_are_stopped_in_maintenance_are_no_outage_for_an_hour() {
    let stopped = |answers: &mut Answers| (1..=3).for_each(|n| _ = answers.kill(n));
    let mut site = Site::new(3);
    site.watch(2, |answers| {
        in_maintenance(answers);
        let goodbye =
            api::cluster::Goodbye { boot_nonce: answers.report(3).status.boot_nonce.clone(), ago_ms: 0 };
        answers.kill(3).report(1).status.peers[1].goodbye = Some(goodbye);
    });
    for _ in ["before the observer's restart", "after it"] {
        site.watch(2, stopped);
        site.seconds += 1_000;
        let verdict = site.watch(20, stopped);
        assert_eq!((verdict.service.headline.as_str(), summaries(&verdict)), ("In maintenance", vec![]));
        site.observer =
            Observer::new(Limits::default(), 1.0).with_known_cluster(site.observer.cluster().cloned());
    }
    site.watch(1, stopped);
    site.seconds += 1_600;
    assert!(site.watch(3, stopped).needs_operator());
}

#[test]
fn an_unannounced_end_of_all_nodes_in_maintenance_is_an_outage_soon_or_once_their_hosts_show_crashes() {
    use crate::evidence::host_facts::{HostFact, Process};
    let ended = |answers: &mut Answers| (1..=3).for_each(|n| _ = answers.kill(n));
    let gone =
        |n| HostFact { node: reports::name(n), process: Process::Gone, evidence: None, is_confirmed: true };
    for (seconds, facts) in [(120, Vec::new()), (0, Vec::from([1, 2, 3].map(gone)))] {
        let mut site = Site::new(3);
        site.watch(2, in_maintenance);
        assert_eq!(site.watch(3, ended).service.headline, "In maintenance");
        site.seconds += seconds;
        site.input.accounts.host_facts = facts;
        assert_eq!(summaries(&site.watch(3, ended)), ["process crash on all nodes"]);
    }
}

#[test]
fn a_majority_that_crashes_in_maintenance_is_an_outage() {
    let verdict = Site::new(3).watch(3, |answers| {
        in_maintenance(answers);
        answers.kill(1).kill(2);
    });
    assert!(verdict.service.is_out());
    assert_eq!(summaries(&verdict), ["process crash on node-1, node-2"]);
}

#[test]
fn an_observer_that_does_not_speak_the_nodes_protocol_claims_no_outage() {
    let verdict = Site::new(3).watch(12, |answers| {
        for n in 1..=3 {
            answers.fail(n, ScrapeFailure::Malformed { why: "it does not speak plain HTTP".into() });
            fail_probe(answers, n, Phase::Answer);
        }
    });
    assert_eq!(verdict.service.state, ServiceState::Unknown);
    assert!(verdict.next_step.unwrap().contains("http or https"));
}

#[test]
fn a_silent_node_without_a_name_may_be_a_container_that_has_ended() {
    let verdict = Site::new(3).watch(4, |answers| {
        silence(answers, 3, ScrapeFailure::unresolved("dns error"));
        fail_probe(answers, 3, Phase::Resolve);
    });
    assert!(verdict.next_step.unwrap().starts_with("Check that the host or container of node-3 is running"));
}

#[test]
fn a_host_that_is_off_is_not_also_reported_for_its_daemon() {
    let verdict = Site::new(3).watch(8, |answers| {
        check_in(answers, 1, 500, DaemonState::default());
        check_in(answers, 3, 30_000, DaemonState::default());
        silence(answers, 3, NO_CONNECTION);
    });
    assert_eq!(summaries(&verdict), ["host unreachable on node-3"]);
}

#[test]
fn a_command_judges_by_the_limits_of_the_daemons() {
    let tuned = Limits { disk_warn_percent: 93.0, lag_entries: 5_000, ..Limits::default() };
    for (limits, expected) in [(Limits::default(), vec!["disk nearly full on node-1"]), (tuned, vec![])] {
        let mut site = Site::new(3);
        site.observer = Observer::new(Limits::default(), 1.0).of_running_cluster();
        let verdict = site.watch(3, |answers| {
            check_in(answers, 1, 500, DaemonState { limits: limits.changed(), ..DaemonState::default() });
            answers.report(1).resources.disk_usage = 90.0;
        });
        assert_eq!(summaries(&verdict), expected);
    }
}

#[test]
fn the_next_step_for_a_dead_node_has_the_command_that_its_daemon_knows() {
    let mut state = daemon_with_incident(Crashed, 3);
    state.incidents[0].instruction =
        "Start node-3 with its old data, where it is deployed: `docker start box3`.".into();
    let verdict = Site::new(3).watch(4, |answers| check_in(answers.kill(3), 3, 500, state.clone()));
    let command = "docker start box3";
    assert_eq!(verdict.next_step.unwrap(), format!("On node-3, run `{command}`."));
}
