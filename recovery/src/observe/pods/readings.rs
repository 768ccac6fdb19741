//! PURE. Describes a StatefulSet or a pod for the journal of changes, which then finds rollouts and scaling.

use super::objects::{PodSpec, Resources, SetObject};
use api::change::ChangeKind;
use program::changes::{Item, Reading};
use serde::Deserialize;
use serde_json::Value;

/// The readings of a StatefulSet. Its template changes before any pod does, and also if no pod can be made from it.
pub(super) fn of_set(name: &str, set: &SetObject) -> Vec<Reading> {
    let owner = format!("the StatefulSet {name}");
    let template = &set.spec.template;
    let mut readings = of_pod(&owner, &PodSpec::deserialize(&template["spec"]).unwrap_or_default());
    readings.push(public(ChangeKind::Other, &format!("scale of {owner}"), &set.spec.replicas.to_string()));

    // The rest of the template may hold secrets, so the journal says only that it has changed.
    let subject = format!("pod template of {owner}");
    let rest = without_images_and_resources(template).to_string();
    readings.push(Reading::of(&subject, Item::hidden(ChangeKind::Other, &subject, rest.as_bytes())));
    readings
}

/// The image and the resources of the node's container. `owner` names the pod or its StatefulSet in a sentence.
pub(super) fn of_pod(owner: &str, spec: &PodSpec) -> Vec<Reading> {
    let named = spec.containers.iter().find(|container| container.name == "coordinator");
    let Some(container) = named.or(spec.containers.first()) else { return Vec::new() };
    vec![
        public(ChangeKind::Program, &format!("image of {owner}"), &container.image),
        public(ChangeKind::Other, &format!("resources of {owner}"), &describe(&container.resources)),
    ]
}

fn public(kind: ChangeKind, subject: &str, value: &str) -> Reading {
    Reading::of(subject, Item::public(kind, subject, value))
}

/// Such as "(requests.cpu=500m, limits.memory=2Gi)".
fn describe(resources: &Resources) -> String {
    let requests = resources.requests.iter().map(|(name, amount)| format!("requests.{name}={amount}"));
    let limits = resources.limits.iter().map(|(name, amount)| format!("limits.{name}={amount}"));
    let amounts = Vec::from_iter(requests.chain(limits));
    if amounts.is_empty() { "none".to_owned() } else { format!("({})", amounts.join(", ")) }
}

fn without_images_and_resources(template: &Value) -> Value {
    let mut rest = template.clone();
    for list in ["/spec/containers", "/spec/initContainers"] {
        let containers = rest.pointer_mut(list).and_then(Value::as_array_mut).into_iter().flatten();
        for container in containers.filter_map(Value::as_object_mut) {
            container.retain(|key, _| key != "image" && key != "resources");
        }
    }
    rest
}

#[cfg(test)]
mod tests {
    use super::*;
    use program::changes::{Journal, Moment, RecentChanges};
    use serde_json::json;

    /// What the journal says when a StatefulSet's container changes from `before` to `after`.
    fn changes(before: Value, after: Value) -> Vec<String> {
        let mut journal = Journal::default();
        for container in [before, after] {
            let set = json!({"spec": {"replicas": 3, "template": {"spec": {"containers": [container]}}}});
            for reading in of_set("coordinator", &serde_json::from_value(set).unwrap()) {
                journal.compare("", reading, &Moment::now());
            }
        }

        let recent = RecentChanges::default();
        recent.publish(&journal);
        recent.report().iter().map(|reported| reported.change.to_string()).collect()
    }

    #[test]
    fn a_rollout_is_one_change_that_shows_no_variable() {
        assert_eq!(
            changes(json!({"image": "holdfast:1"}), json!({"image": "holdfast:typo"})),
            ["The image of the StatefulSet coordinator changed from holdfast:1 to holdfast:typo"]
        );
        assert_eq!(
            changes(json!({}), json!({"resources": {"requests": {"cpu": "64"}}})),
            ["The resources of the StatefulSet coordinator changed from none to (requests.cpu=64)"]
        );
        assert_eq!(
            changes(json!({}), json!({"env": [{"name": "KEY", "value": "secret"}]})),
            ["The pod template of the StatefulSet coordinator changed"]
        );
    }
}
