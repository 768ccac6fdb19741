//! Restarts the programs that read a credential only at their start: the users of the nodes and the monitor, and the
//! workers' token.
//!
//! A restart is an ordinary rollout, begun by an annotation on the pod template. The chart does not have that annotation,
//! so Helm and Argo CD leave it alone.
//!
//! Invariant: a rollout begins only if a pod is *outdated*, which means that it started before its credential changed.

use super::record::Record;
use super::secrets::{Found, Holder};
use super::{Error, Problems};
use crate::state::State;
use jiff::Timestamp;
use kubernetes::Api;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

/// The annotation that begins a rollout.
const RESTARTED_FOR: &str = "holdfast/restarted-for";
/// How far the clocks of the cluster's machines may differ.
const CLOCK_SLACK_S: u64 = 5;
/// How long after a change a server's rollout counts as stuck.
const ROLLOUT_LIMIT_S: u64 = 600;
/// How many objects are asked for at once.
const PAGE_SIZE: usize = 100;

/// The holders that need a restart, with the key that they take from a variable.
const READ_AT_START: [(Holder, &str); 3] =
    [(Holder::Coordinator, "users.json"), (Holder::Monitor, "users.json"), (Holder::Worker, "token")];

/// The part of a Secret that its program reads only at its start.
#[derive(Clone, Serialize, Deserialize)]
pub struct Version {
    digest: String,
    /// A container that has started since this time has read it.
    pub since_s: u64,
    /// Whether no pod is outdated any more. The pods are then not listed again.
    pub is_in_force: bool,
}

/// Records the changes of what programs read only at their start.
pub fn note_versions(record: &mut Record, found: &Found, now_s: u64) {
    for (holder, key) in READ_AT_START {
        let name = holder.secret();
        let (Some(secret), Some(value)) = (found.get(name), found.value(name, key)) else { continue };
        // The monitor signs its logins with the access token that it had at its start.
        let access_token = found.value(name, "access.token").and_then(|text| text.lines().next());
        let digest = site::digest(format!("{value}{}", access_token.unwrap_or_default()));

        let since_s = match record.versions.get(name) {
            Some(known) if known.digest == digest => continue,
            Some(_) => now_s + CLOCK_SLACK_S,
            // The pods of a new installation have waited for the Secret, so none of them is outdated.
            None => secret.created_s.saturating_sub(CLOCK_SLACK_S),
        };
        record.versions.insert(name.to_owned(), Version { digest, since_s, is_in_force: false });
    }
}

/// Begins the rollouts that are due. While a pod may be outdated, returns what a rotation must wait for.
pub async fn restart_outdated_pods(
    api: &Api,
    record: &mut Record,
    now_s: u64,
    problems: &mut Problems,
) -> Option<String> {
    let mut waits_for = None;
    for (holder, _) in READ_AT_START {
        let name = holder.secret();
        let Some(version) = record.versions.get_mut(name) else { continue };
        if version.is_in_force {
            continue;
        }

        let outcome = restart(api, holder, version.since_s, now_s, problems).await;
        match problems.note(outcome) {
            Some(Some(pod)) => waits_for = Some(format!("the restart of the pod {pod}")),
            Some(None) if now_s >= version.since_s => version.is_in_force = true,
            _ => waits_for = Some(format!("the restart of the pods that use {name}")),
        }
    }
    waits_for
}

/// Begins a rollout of each workload of `holder` that has an outdated pod. Returns the name of one such pod.
async fn restart(
    api: &Api,
    holder: Holder,
    since_s: u64,
    now_s: u64,
    problems: &mut Problems,
) -> Result<Option<String>, Error> {
    let mut outdated = None;
    for (path, workload) in workloads(api, holder).await? {
        let labels = workload["spec"]["selector"]["matchLabels"].as_object().into_iter().flatten();
        let selector = Vec::from_iter(labels.map(|(key, value)| format!("{key}={}", text(value)))).join(",");
        let pods =
            list(api, &api.path("v1", "pods")?, &selector, |pod| is_outdated(pod, since_s, now_s)).await?;
        let Some(pod) = pods.first() else { continue };
        let pod = text(&pod["metadata"]["name"]).to_owned();
        outdated = Some(pod.clone());

        let has_begun = is_marked(&workload["spec"]["template"], since_s);
        let is_held = !has_begun && holder == Holder::Coordinator && !can_spare_a_node(api, &workload).await;
        if is_held || (has_begun && is_overdue(holder, since_s, now_s)) {
            problems.note::<()>(Err(Error::RestartHeld { name: holder.secret(), pod }));
        }
        if has_begun || is_held {
            continue;
        }
        let template = json!({"metadata": {"annotations": {RESTARTED_FOR: mark(since_s)}}});
        api.patch::<Value>(&path, &json!({"spec": {"template": template}})).await?;

        let name = text(&workload["metadata"]["name"]);
        tracing::info!("restarting the pods of {name}, because the Secret {} has changed", holder.secret());
    }
    Ok(outdated)
}

/// The StatefulSet or the Deployments that use the Secret of `holder`, each with its path.
async fn workloads(api: &Api, holder: Holder) -> Result<Vec<(String, Value)>, Error> {
    if holder == Holder::Worker {
        let all = api.path("apps/v1", "deployments")?;
        let pools = list(api, &all, "", takes_worker_token).await?;
        let with_path = |pool: Value| (format!("{all}/{}", text(&pool["metadata"]["name"])), pool);
        return Ok(pools.into_iter().map(with_path).collect());
    }

    let name = if holder == Holder::Coordinator { "coordinator" } else { "monitor" };
    let path = api.path("apps/v1", &format!("statefulsets/{name}"))?;
    let set: Option<Value> = api.get(&path).await?;
    Ok(Vec::from_iter(set.map(|set| (path, set))))
}

/// The wanted objects of a collection. It is read in pages, because a pool may have thousands of pods.
async fn list(
    api: &Api,
    path: &str,
    selector: &str,
    is_wanted: impl Fn(&Value) -> bool,
) -> Result<Vec<Value>, Error> {
    let first_page = format!("{path}?limit={PAGE_SIZE}&labelSelector={}", program::percent_encode(selector));
    let mut wanted = Vec::new();
    let mut next = first_page.clone();
    loop {
        let page: Value = api.get(&next).await?.unwrap_or_default();
        wanted.extend(items(&page["items"]).filter(|object| is_wanted(object)).cloned());

        let token = text(&page["metadata"]["continue"]);
        if token.is_empty() {
            return Ok(wanted);
        }
        next = format!("{first_page}&continue={}", program::percent_encode(token));
    }
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

fn items(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

/// The annotation's value for a change at this time.
fn mark(since_s: u64) -> String {
    let at = Timestamp::from_second(since_s.cast_signed()).unwrap_or_default();
    format!("credentials of {at}")
}

/// Whether a pod or a template has the annotation for the change at this time.
fn is_marked(object: &Value, since_s: u64) -> bool {
    object["metadata"]["annotations"][RESTARTED_FOR] == mark(since_s)
}

fn takes_worker_token(deployment: &Value) -> bool {
    let containers = items(&deployment["spec"]["template"]["spec"]["containers"]);
    let mut variables = containers.flat_map(|container| items(&container["env"]));
    variables.any(|variable| variable["valueFrom"]["secretKeyRef"]["name"] == Holder::Worker.secret())
}

/// Whether the pod still runs with what it read before `since_s`. A worker that drains does, until it has ended.
pub fn is_outdated(pod: &Value, since_s: u64, now_s: u64) -> bool {
    let is_before = |time: &Value, limit_s: u64| {
        text(time).parse::<Timestamp>().is_ok_and(|at| at.as_second() < limit_s.cast_signed())
    };
    // This is the time by which the pod must have ended. A pod on a dead machine stays listed beyond it.
    let has_ended = is_before(&pod["metadata"]["deletionTimestamp"], now_s);
    let has_old_container = items(&pod["status"]["containerStatuses"])
        .any(|container| is_before(&container["state"]["running"]["startedAt"], since_s));

    has_old_container && !has_ended && !is_marked(pod, since_s)
}

/// Whether the rollout for a change at `since_s` should have ended. Workers may drain for as long as their pool allows.
pub fn is_overdue(holder: Holder, since_s: u64, now_s: u64) -> bool {
    holder != Holder::Worker && now_s > since_s + ROLLOUT_LIMIT_S
}

/// Whether a rollout of the nodes may begin. It may not while the roster can't be read.
async fn can_spare_a_node(api: &Api, set: &Value) -> bool {
    let Ok(Some(state)) = State::read(api).await else { return false };
    state.roster().ok().flatten().is_some_and(|roster| is_at_rest(set, roster.pods_needed()))
}

/// Whether every pod of the StatefulSet is ready and up to date. Kubernetes begins a rollout with the highest ordinal
/// even while another pod is down, which would cost the quorum. So would a rollout after `kubectl scale` has left fewer
/// than `pods_needed`.
pub fn is_at_rest(set: &Value, pods_needed: u32) -> bool {
    let status = &set["status"];
    let counts = ["replicas", "readyReplicas", "updatedReplicas"];
    status["observedGeneration"] == set["metadata"]["generation"]
        && set["spec"]["replicas"].as_u64().is_some_and(|pods| pods >= u64::from(pods_needed))
        && counts.iter().all(|count| status[count] == set["spec"]["replicas"])
}
