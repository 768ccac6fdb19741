use super::Strategy::{Held, OnDelete, Rolling};
use super::*;

const NOW: &str = "2027-01-01T12:00:00Z";
const JUST_NOW: &str = "2027-01-01T11:59:50Z";
const LONG_AGO: &str = "2027-01-01T08:00:00Z";

fn stateful_set(current: &str, update: &str, annotations: &Value, strategy: &Value) -> StatefulSet {
    let object = json!({
        "metadata": {"uid": "u", "resourceVersion": "7", "annotations": annotations},
        "spec": {"replicas": 3, "template": {}, "updateStrategy": strategy},
        "status": {"currentRevision": current, "updateRevision": update},
    });
    serde_json::from_value(object).unwrap()
}

/// A pod from words: its revision, and any of `down`, `young`, `stopping` and `overdue`. `missing` is no pod.
fn pod(words: &str) -> Option<Pod> {
    let object = json!({
        "metadata": {
            "uid": "u",
            "resourceVersion": "1",
            "labels": {"controller-revision-hash": words.split(' ').next()},
            "creationTimestamp": if words.contains("young") { JUST_NOW } else { LONG_AGO },
            "deletionTimestamp": words.contains("stopping").then_some(if words.contains("overdue") { LONG_AGO } else { JUST_NOW }),
        },
        "status": {"conditions": [{"type": "Ready", "status": if words.contains("down") { "False" } else { "True" }}]},
    });
    (words != "missing").then(|| serde_json::from_value(object).unwrap())
}

/// The pods from ordinal 0 up, in a StatefulSet whose last finished rollout led to the revision `a`.
fn rollout_to(update: &str, pods: &[&str]) -> Rollout {
    Rollout {
        set: stateful_set("a", update, &json!({}), &Value::Null),
        pods: pods.iter().map(|words| pod(words)).collect(),
        count: pods.len().max(3),
        now: NOW.parse().unwrap(),
    }
}

fn replaced(rollout: &Rollout) -> Option<usize> {
    rollout.pod_to_replace().map(|(ordinal, _)| ordinal)
}

#[test]
fn an_ordinary_rollout_is_never_held() {
    let steps = [
        ["a", "a", "a"],
        ["a", "a", "a stopping"],
        ["a", "a", "b young down"],
        ["a", "a stopping", "b"],
        ["a", "missing", "b"],
        ["a", "b young down", "b"],
        ["missing", "b", "b"],
        ["b young down", "b", "b"],
        ["b", "b", "b"],
    ];
    for pods in steps {
        assert_eq!(rollout_to("b", &pods).strategy(Rolling), Rolling, "{pods:?}");
    }
}

#[test]
fn a_lower_pod_that_is_down_holds_rollouts_before_one_begins() {
    for down in ["a down", "a young down", "a stopping", "missing"] {
        assert_eq!(rollout_to("a", &[down, "a", "a"]).strategy(Rolling), Held, "{down}");
        assert_eq!(rollout_to("a", &["a", down, "a"]).strategy(Rolling), Held, "{down}");
        assert_eq!(rollout_to("a", &["a", "a", down]).strategy(Rolling), Rolling, "{down}");
    }
    assert_eq!(rollout_to("a", &["a", "a"]).strategy(Rolling), Held);
}

#[test]
fn a_pod_that_is_down_gets_the_new_template_first() {
    let begun = rollout_to("b", &["a down", "a", "a"]);
    assert_eq!(begun.strategy(Rolling), OnDelete);
    assert_eq!(replaced(&begun), Some(0));

    for (first, expected) in
        [("a down stopping", OnDelete), ("missing", OnDelete), ("b young down", Held), ("b young", Rolling)]
    {
        let rollout = rollout_to("b", &[first, "a", "a"]);
        assert_eq!((rollout.strategy(Rolling), replaced(&rollout)), (expected, None), "{first}");
    }
}

#[test]
fn the_rollback_of_a_stuck_rollout_begins_with_the_stuck_pod() {
    let pods = ["a", "b down", "b"];
    assert_eq!(rollout_to("b", &pods).strategy(Rolling), Held);

    let rollback = rollout_to("a", &pods);
    assert_eq!(rollback.strategy(Rolling), OnDelete);
    assert_eq!(replaced(&rollback), Some(1));
}

#[test]
fn an_undone_rollout_replaces_the_highest_pod_without_a_hold() {
    let rollback = rollout_to("a", &["a", "a", "b down"]);
    assert_eq!((rollback.strategy(Rolling), replaced(&rollback)), (Rolling, Some(2)));

    let begun_by_kubernetes = rollout_to("a", &["a", "a", "b down stopping"]);
    assert_eq!(replaced(&begun_by_kubernetes), None);
}

#[test]
fn no_pod_is_deleted_if_the_quorum_needs_it_or_the_new_template_may_be_broken() {
    let cases: [&[&str]; 4] = [
        &["a down", "a down", "a"],
        &["a down", "a", "b down"],
        &["a down", "a", "a", "a", "b down"],
        &["a down", "a stopping", "a", "a", "a"],
    ];
    for pods in cases {
        assert_eq!(replaced(&rollout_to("b", pods)), None, "{pods:?}");
    }
}

#[test]
fn a_pod_that_does_not_end_holds_a_rollout() {
    assert_eq!(rollout_to("b", &["a", "a stopping overdue", "b"]).strategy(Rolling), OnDelete);
}

#[test]
fn a_lost_quorum_begins_no_hold_and_releases_no_held_rollout() {
    let rollout = rollout_to("b", &["b down", "a down", "a down"]);
    assert_eq!([Rolling, Held].map(|present| rollout.strategy(present)), [Rolling, OnDelete]);
    assert_eq!(replaced(&rollout), None);

    assert_eq!(rollout_to("a", &["a down", "a down", "a down"]).strategy(Held), Rolling);
}

#[test]
fn only_our_own_strategies_are_changed() {
    let untouched = stateful_set("a", "a", &json!({}), &Value::Null);
    for strategy in [Held, OnDelete] {
        let patch = strategy.patch(&untouched);
        let (mark, set_to) = (&patch["metadata"]["annotations"], &patch["spec"]["updateStrategy"]);

        assert_eq!(Strategy::of(&stateful_set("a", "a", mark, set_to)), Some(strategy));
        assert_eq!(Strategy::of(&stateful_set("a", "a", &json!({}), set_to)), None);
    }
    assert_eq!(Strategy::of(&untouched), Some(Rolling));

    let canary = json!({"type": "RollingUpdate", "rollingUpdate": {"partition": 2}});
    assert_eq!(Strategy::of(&stateful_set("a", "a", &json!({HELD_ANNOTATION: "true"}), &canary)), None);
}
