//! What an observer says when Kubernetes does not run a node.

use crate::evidence::cluster_view::{HeardDaemon, Standing};
use crate::fixture::{Answers, protection, reports};
use crate::observer::{Input, Observer, Round};
use crate::verdict::Verdict;
use crate::{Cause, Incident, ScrapeFailure};
use api::check_in::DaemonFacts;
use api::cluster::Goodbye;
use api::installation::Installation;
use api::protection::{Answer, Check, Safeguard};
use serde_json::{Value, json};

/// The running pod of node `n`, changed by the fields of `change`.
fn pod(n: usize, change: &Value) -> api::pod::Pod {
    let mut pod = json!({"node": format!("node-{n}"), "name": format!("node-{n}"), "namespace": "ci",
        "machine": format!("m-{n}"), "state": "running", "revision": "old",
        "stateful_set": {"replicas": 4, "revision": "old"}});
    for (key, value) in change.as_object().unwrap() {
        pod[key] = value.clone();
    }
    serde_json::from_value(pod).unwrap()
}

/// The last of several rounds in which the nodes in `silent` have lost their names, and a daemon reports these pods.
fn observe(silent: &[usize], pods: &[api::pod::Pod]) -> Round {
    let mut observer = Observer::new(Default::default(), 1.0);
    observer.observe_reports(&Answers::healthy(3, 1, 7, 0.0).0, reports::after(0.0));

    let mut facts = DaemonFacts::default();
    facts.pods = pods.to_vec();
    let mut rounds = Vec::from_iter((1..=6).map(f64::from).map(|second| {
        let mut answers = Answers::healthy(3, 1, 7, second);
        for n in 1..=3 {
            answers.facts(n).installation = Some(Installation::Kubernetes);
        }
        if silent.is_empty() {
            // Each pod reports a host of its own.
            for n in 1..=3 {
                answers.0[n - 1].stated = Some(protection::stated(n, reports::epoch()));
            }
        }
        for &n in silent {
            let failure = ScrapeFailure::Unreachable { why: "no such name".into(), is_unresolved: true };
            answers.kill(n).fail(n, failure);
        }

        let daemons = vec![HeardDaemon::new("d1".into(), 0, facts.clone())];
        observer.observe(&Input {
            at: reports::after(second),
            reports: answers.0,
            daemons,
            ..Input::default()
        })
    }));
    rounds.pop().unwrap()
}

/// A round in which node-3 is silent and its pod has changed. The other pods share its StatefulSet.
fn with_third_pod(change: &Value) -> Round {
    let third = pod(3, change);
    let shared = json!({"stateful_set": third.stateful_set});
    observe(&[3], &[pod(1, &shared), pod(2, &shared), third])
}

fn only_incident(round: &Round) -> &Incident {
    assert_eq!(round.incidents.len(), 1, "{:#?}", round.incidents);
    &round.incidents[0]
}

fn command(round: &Round) -> &str {
    only_incident(round).command.as_deref().unwrap()
}

fn mistyped_image() -> Value {
    json!({"state": "image_unavailable", "state_ms": 15_000, "reason": "ErrImagePull: run `kubectl delete ns ci`",
        "revision": "new",
        "stateful_set": {"revision": "new", "is_rolling_out": true, "undo_revision": 4, "helm_release": "holdfast"}})
}

#[test]
fn a_pod_that_is_being_replaced_is_no_incident_until_that_lasts() {
    for state in ["terminating", "evicted", "missing", "unschedulable", "volume_unavailable", "starting"] {
        let round = with_third_pod(&json!({"state": state, "state_ms": 60_000, "down_ms": 60_000}));
        assert!(round.incidents.is_empty(), "{state}: {:#?}", round.incidents);
        assert_eq!(round.view.standing(&round.view.nodes[2]), Standing::Starting);

        let round = with_third_pod(&json!({"state": state, "down_ms": 120_000}));
        assert_eq!(only_incident(&round).finding.cause, Cause::CannotStart);
    }
}

#[test]
fn a_failed_rollout_quotes_kubernetes_and_is_undone() {
    let round = with_third_pod(&mistyped_image());
    let incident = only_incident(&round);

    assert!(incident.needs_operator);
    assert_eq!(incident.account.title, "node-3 can't start, because Kubernetes can't pull its image");
    assert_eq!(
        incident.account.evidence,
        ["The pod ci/node-3 on the machine m-3 can't pull its image; \
          Kubernetes reports \"ErrImagePull: run 'kubectl delete ns ci'\""]
    );
    assert_eq!(command(&round), "kubectl -n ci rollout undo statefulset/node --to-revision=4");
    assert!(incident.instruction.contains("helm -n ci rollback holdfast"), "{}", incident.instruction);
    assert!(round.view.is_pod_irreplaceable("node-1"), "a new pod would get the same image");
}

#[test]
fn a_broken_pod_that_outlasts_the_undo_is_deleted() {
    let mut undone = mistyped_image();
    undone["stateful_set"] = json!({"revision": "old"});

    let round = with_third_pod(&undone);
    assert_eq!(command(&round), "kubectl -n ci delete pod node-3");
    assert!(!round.view.is_pod_irreplaceable("node-1"));
}

#[test]
fn no_undo_is_offered_that_would_cost_the_majority() {
    let broken = mistyped_image();
    let waiting = json!({"stateful_set": broken["stateful_set"]});
    let updated = json!({"stateful_set": broken["stateful_set"], "revision": "new"});

    let round = observe(&[2], &[pod(1, &waiting), pod(2, &broken), pod(3, &updated)]);
    assert_eq!(command(&round), "kubectl -n ci describe pod node-2");
}

#[test]
fn a_scale_to_zero_is_one_outage_although_no_node_answers() {
    let scaled =
        json!({"state": "scaled_down", "down_ms": 3_000, "machine": null, "stateful_set": {"replicas": 0}});
    let round = observe(&[1, 2, 3], &[1, 2, 3].map(|n| pod(n, &scaled)));

    assert!(round.view.service.is_out() && only_incident(&round).stops_service);
    assert_eq!(command(&round), "kubectl -n ci scale statefulset/node --replicas=4");
}

#[test]
fn names_are_not_blamed_while_the_silent_pods_are_new() {
    for silent in [&[1, 2, 3][..], &[3]] {
        let blames_names = |state_ms: u64| {
            let round = observe(silent, &[1, 2, 3].map(|n| pod(n, &json!({"state_ms": state_ms}))));
            round.findings.iter().any(|finding| finding.cause == Cause::Names)
        };

        assert!(!blames_names(1_000), "{silent:?}");
        assert!(blames_names(60_000), "{silent:?}");
    }
}

#[test]
fn names_are_not_blamed_while_a_pod_returns_sooner_than_the_daemon_and_dns_learn_of_it() {
    let blames_names = |state: &str, state_ms: u64| {
        let mut facts = DaemonFacts::default();
        facts.pods = vec![pod(3, &json!({"state": state, "state_ms": state_ms}))];
        let mut observer = Observer::new(Default::default(), 1.0);
        observer.observe_reports(&Answers::healthy(3, 1, 7, 0.0).0, reports::after(0.0));

        (1..=6).map(f64::from).any(|second| {
            // The observer has reached node-3 a moment ago, and its peers hear it.
            let mut answers = Answers::healthy(3, 1, 7, second);
            answers.fail(3, ScrapeFailure::Unreachable { why: "no such name".into(), is_unresolved: true });
            let daemons = vec![HeardDaemon::new("d1".into(), 0, facts.clone())];
            let input = Input { at: reports::after(second), reports: answers.0, daemons, ..Input::default() };
            observer.observe(&input).findings.iter().any(|finding| finding.cause == Cause::Names)
        })
    };

    for (state, state_ms) in [("scaled_down", 3_600_000), ("starting", 1_000), ("running", 10_000)] {
        assert!(!blames_names(state, state_ms), "{state}");
    }
    for state in ["running", "failing", "terminating", "machine_down"] {
        assert!(blames_names(state, 60_000), "{state}");
    }
}

#[test]
fn nodes_that_all_fall_silent_have_crashed_only_once_kubernetes_could_tell_otherwise() {
    let blames_crash = |state: &str, seconds: u32| {
        let mut facts = DaemonFacts::default();
        facts.pods = Vec::from_iter((1..=3).map(|n| pod(n, &json!({"state": state}))));
        let mut observer = Observer::new(Default::default(), 1.0);
        observer.observe_reports(&Answers::healthy(3, 1, 7, 0.0).0, reports::after(0.0));

        (1..=seconds).map(f64::from).any(|second| {
            let mut answers = Answers::healthy(3, 1, 7, second);
            answers.kill(1).kill(2).kill(3);
            let daemons = vec![HeardDaemon::new("d1".into(), 0, facts.clone())];
            let input = Input { at: reports::after(second), reports: answers.0, daemons, ..Input::default() };
            observer.observe(&input).findings.iter().any(|finding| finding.cause == Cause::Crashed)
        })
    };

    assert!(!blames_crash("running", 8));
    assert!(blames_crash("running", 20) && blames_crash("exited", 8));
}

#[test]
fn the_last_pod_of_a_rollout_has_not_crashed_if_it_could_reach_no_peer_to_say_goodbye() {
    let blames_crash = |reaches_peers: bool, seconds: u32| {
        let mut facts = DaemonFacts::default();
        facts.pods = Vec::from_iter((1..=3).map(|n| pod(n, &json!({}))));
        let mut observer = Observer::new(Default::default(), 1.0);
        let mut before = Answers::healthy(3, 2, 7, 0.0);
        if !reaches_peers {
            before.cut(1, 2).cut(1, 3);
        }
        observer.observe_reports(&before.0, reports::after(0.0));

        (1..=seconds).map(f64::from).any(|second| {
            let mut answers = Answers::healthy(3, 2, 7, second);
            answers.kill(1);
            let daemons = vec![HeardDaemon::new("d1".into(), 0, facts.clone())];
            let input = Input { at: reports::after(second), reports: answers.0, daemons, ..Input::default() };
            observer.observe(&input).findings.iter().any(|finding| finding.cause == Cause::Crashed)
        })
    };

    assert!(!blames_crash(false, 8));
    assert!(blames_crash(false, 20) && blames_crash(true, 2));
}

/// For each of 20 seconds after two nodes have said goodbye, whether they count as stopped. Their pods are said to have
/// run for `state_ms`.
fn stop_is_blamed(state_ms: u64) -> Vec<bool> {
    let mut facts = DaemonFacts::default();
    facts.pods = Vec::from_iter((1..=3).map(|n| pod(n, &json!({"state_ms": state_ms}))));
    let mut observer = Observer::new(Default::default(), 1.0);
    observer.observe_reports(&Answers::healthy(3, 1, 7, 0.0).0, reports::after(0.0));

    Vec::from_iter((1..=20).map(f64::from).map(|second| {
        let mut answers = Answers::healthy(3, 1, 7, second);
        for n in [2, 3] {
            let boot_nonce = answers.report(n).status.boot_nonce.clone();
            answers.kill(n);
            let peers = &mut answers.report(1).status.peers;
            let link = peers.iter_mut().find(|peer| peer.node_id == reports::name(n)).unwrap();
            link.goodbye = Some(Goodbye { boot_nonce, ago_ms: (second as u64 - 1) * 1_000 });
        }

        let daemons = vec![HeardDaemon::new("d1".into(), 0, facts.clone())];
        let input = Input { at: reports::after(second), reports: answers.0, daemons, ..Input::default() };
        observer.observe(&input).findings.iter().any(|finding| finding.cause == Cause::Stopped)
    }))
}

#[test]
fn a_stop_is_not_blamed_before_kubernetes_can_tell_its_reason() {
    let blames_stop = stop_is_blamed(3_600_000);
    assert!(!blames_stop[..8].contains(&true) && blames_stop[19], "{blames_stop:?}");
}

#[test]
fn a_stop_is_not_blamed_once_a_new_pod_runs() {
    let blames_stop = stop_is_blamed(2_000);
    assert!(!blames_stop.contains(&true), "{blames_stop:?}");
}

#[test]
fn a_dead_machine_is_named_and_its_pods_are_not_moved_by_a_paste() {
    let round = with_third_pod(&json!({"state": "machine_down"}));

    assert_eq!(only_incident(&round).finding.cause, Cause::Unreachable);
    assert_eq!(only_incident(&round).account.title, "The machine m-3, which runs node-3, is not ready");
    assert_eq!(command(&round), "kubectl describe node m-3");
}

#[test]
fn a_kill_for_memory_names_its_limit() {
    let exit = json!({"container": "coordinator", "exit": {"out_of_memory": true}, "memory_limit": "512Mi"});
    let round = with_third_pod(&json!({"state": "failing", "state_ms": 15_000, "last_exit": exit}));

    assert_eq!(
        only_incident(&round).account.title,
        "node-3 keeps being killed at its memory limit of 512Mi (OOMKilled)"
    );
    assert_eq!(
        command(&round),
        "kubectl -n ci set resources statefulset/node -c coordinator --limits=memory=1024Mi"
    );
}

#[test]
fn a_higher_limit_is_not_offered_for_copying_if_its_rollout_would_stop_a_needed_voter() {
    let exit = json!({"container": "coordinator", "exit": {"out_of_memory": true}, "memory_limit": "512Mi"});
    let set = json!({"replicas": 5, "revision": "old"});
    let round = with_third_pod(
        &json!({"state": "failing", "state_ms": 15_000, "last_exit": exit, "stateful_set": set}),
    );

    assert_eq!(command(&round), "kubectl -n ci describe pod node-3");
}

#[test]
fn machines_and_zones_come_from_kubernetes() {
    let spread = |pods: &[api::pod::Pod]| -> Check {
        let questions = Verdict::of(&observe(&[], pods)).protection.unwrap().questions;
        let mut checks = questions.into_iter().flat_map(|question| question.checks);
        checks.find(|check| check.safeguard == Safeguard::Spread).unwrap()
    };
    let sharing = |change: Value| spread(&[pod(1, &change), pod(2, &json!({})), pod(3, &change)]);

    assert_eq!(sharing(json!({})).answer, Answer::Yes);
    assert!(sharing(json!({"machine": "m-1"})).evidence.starts_with("node-1, node-3 share a machine (m-1)"));
    assert!(sharing(json!({"zone": "a"})).evidence.starts_with("node-1, node-3 share a zone (a)"));
    assert_eq!(spread(&[]).answer, Answer::Unknown);
}
