//! IO. Watches the pods of the nodes that Kubernetes runs, for the daemon's facts and its journal of changes.
//!
//! A *survey* reads every pod once, with its StatefulSet and its machine. Surveys run in their own task, so no round
//! waits for one. They are rare while all nodes answer.
//!
//! The config need not list every pod. The daemon *adopts* each member that is named like a further pod of a configured
//! StatefulSet, if it may read that pod. So the number of nodes can change without a change of the config.
//!
//! Invariant: only the right to read the pods is required. Any other object that can't be read is left out.

pub(crate) mod facts;
pub(crate) mod objects;
mod readings;

use super::members::Directory;
use crate::act::Actuators;
use crate::act::engine::Pod;
use api::change::{Change, ChangeKind};
use api::pod::{PodState, set_and_ordinal};
use facts::Objects;
use jiff::Timestamp;
use kubernetes::Api;
use objects::{ControllerRevision, Event, Events, Machine, PodObject, SetObject};
use parking_lot::Mutex;
use program::changes::{Journal, Moment, Reading};
use serde::de::DeserializeOwned;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::Notify;
use triage::evidence::roster::Target;

/// How long the next survey waits for a node to fall silent.
const CALM_WAIT: Duration = Duration::from_secs(10);
/// The least time between two surveys.
const SHORT_PAUSE: Duration = Duration::from_secs(1);
/// The time between two surveys once a node has been silent for `QUICK_SURVEYS` surveys.
const LONG_PAUSE: Duration = Duration::from_secs(3);
const QUICK_SURVEYS: u32 = 30;
/// Older facts are not passed on, as when the API server is down.
const MAX_AGE: Duration = Duration::from_secs(30);
/// How long the machine of a ready pod is not read again.
const MACHINE_LIFETIME: Duration = Duration::from_secs(300);

/// What the surveys have found. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub struct Pods {
    known: Arc<Mutex<Known>>,
    wanted: Arc<Notify>,
}

#[derive(Debug, Default)]
struct Known {
    /// The pods by node id.
    sightings: BTreeMap<String, Sighting>,
    /// The readings that the journal has not compared yet, each with its place.
    readings: Vec<(String, Reading)>,
    /// The evictions that the journal has not recorded yet, by node id.
    evictions: BTreeMap<String, Change>,
}

/// A pod as it was last read.
#[derive(Debug)]
struct Sighting {
    facts: api::pod::Pod,
    read_at: Instant,
    state_since: Instant,
    /// Since when the pod has not been running. `None` while it is.
    down_since: Option<Instant>,
}

impl Pods {
    /// Asks for a survey, because a node is silent.
    pub(crate) fn survey_soon(&self) {
        self.wanted.notify_one();
    }

    /// The recent facts about each pod.
    pub(crate) fn report(&self, now: Instant) -> Vec<api::pod::Pod> {
        let age_ms = |since: Instant| now.saturating_duration_since(since).as_millis() as u64;
        let with_ages = |sighting: &Sighting| {
            let mut facts = sighting.facts.clone();
            facts.state_ms = age_ms(sighting.state_since);
            facts.down_ms = sighting.down_since.map_or(0, age_ms);
            facts
        };

        let known = self.known.lock();
        let recent =
            known.sightings.values().filter(|it| now.saturating_duration_since(it.read_at) < MAX_AGE);
        recent.map(with_ages).collect()
    }

    /// Has the journal record what the last survey has found changed.
    pub(crate) fn update_journal(&self, journal: &mut Journal, now: &Moment) {
        let mut known = self.known.lock();
        for (place, reading) in std::mem::take(&mut known.readings) {
            journal.compare(&place, reading, now);
        }
        for eviction in std::mem::take(&mut known.evictions).into_values() {
            journal.record(eviction, now);
        }
    }
}

impl Known {
    /// Stores a pod's facts, and continues what the earlier ones had begun.
    fn update(&mut self, mut facts: api::pod::Pod, now: Instant) {
        let earlier = self.sightings.remove(&facts.node);
        let same_state = earlier.as_ref().filter(|earlier| earlier.facts.state == facts.state);
        let state_since = same_state.map_or(now, |earlier| earlier.state_since);
        let was_down_since = earlier.as_ref().and_then(|earlier| earlier.down_since);
        let down_since = (facts.state != PodState::Running).then(|| was_down_since.unwrap_or(now));

        if facts.state == PodState::Evicted && same_state.is_none() {
            self.evictions.insert(facts.node.clone(), eviction(&facts));
        }

        // A new pod does not know why the one before it ended.
        if facts.last_exit.is_none() {
            facts.last_exit = earlier.and_then(|earlier| earlier.facts.last_exit);
        }
        self.sightings.insert(facts.node.clone(), Sighting { facts, read_at: now, state_since, down_since });
    }
}

fn eviction(pod: &api::pod::Pod) -> Change {
    let machine = pod.machine.as_deref().unwrap_or("its machine");
    let sentence = format!("Kubernetes evicted the pod {} from {machine} ({})", pod.name, pod.reason);
    Change::new(Timestamp::now(), ChangeKind::Order, &pod.node, &sentence)
}

/// Surveys the pods for as long as the daemon runs. `configured_ids` has all nodes of the config, whatever runs them.
pub(crate) async fn watch(actuators: Actuators, configured_ids: Vec<String>, directory: Directory) {
    let configured = actuators.pod_engines();
    if configured.is_empty() {
        return;
    }

    let pods = actuators.pods().clone();
    let mut surveyor = Surveyor::default();
    let mut surveys_in_a_row = 0;
    loop {
        let mut further = further_pods(&configured, &directory.borrow());
        further.retain(|node, _| !configured_ids.contains(node));
        let mut all = configured.clone();
        all.append(&mut further);

        surveyor.survey(&all, &pods).await;
        all.retain(|node, _| configured.contains_key(node) || pods.known.lock().sightings.contains_key(node));
        actuators.set_pod_engines(all);

        tokio::time::sleep(if surveys_in_a_row < QUICK_SURVEYS { SHORT_PAUSE } else { LONG_PAUSE }).await;
        let is_wanted = tokio::time::timeout(CALM_WAIT, pods.wanted.notified()).await.is_ok();
        surveys_in_a_row = if is_wanted { surveys_in_a_row + 1 } else { 0 };
    }
}

/// The pods of the members whose id and host name are those of a pod in a configured StatefulSet, by node id.
fn further_pods(
    configured: &BTreeMap<String, Pod>,
    members: &BTreeMap<String, Target>,
) -> BTreeMap<String, Pod> {
    let pod_of = |(node, target): (&String, &Target)| {
        let (set, _) = set_and_ordinal(node)?;
        let sibling = configured.values().find(|pod| set_of(pod) == Some(set))?;
        let is_named_like_pod = target.address.split(['.', ':']).next() == Some(node.as_str());
        is_named_like_pod.then(|| (node.clone(), Pod { name: node.clone(), api: sibling.api.clone() }))
    };
    members.iter().filter_map(pod_of).collect()
}

fn set_of(pod: &Pod) -> Option<&str> {
    set_and_ordinal(&pod.name).map(|(set, _)| set)
}

/// Reads the objects.
#[derive(Debug, Default)]
struct Surveyor {
    /// When each machine was last asked for, and the answer, by its name.
    machines: BTreeMap<String, (Instant, Option<Machine>)>,
}

impl Surveyor {
    /// Reads these pods, which are given by node id, and stores the results in `pods`.
    async fn survey(&mut self, engines: &BTreeMap<String, Pod>, pods: &Pods) {
        self.machines.retain(|_, (read_at, _)| read_at.elapsed() < MACHINE_LIFETIME);
        pods.known.lock().sightings.retain(|node, _| engines.contains_key(node));

        let mut sets = BTreeMap::new();
        let mut readings = Vec::new();
        for (node, engine) in engines {
            // The check of the node's restart reports a pod that can't be read.
            let (Ok(pod), Ok(namespace)) = (engine.read().await, engine.api.namespace()) else { continue };

            // The pods share their StatefulSet, so it is read once.
            let set_key = (namespace.clone(), set_of(engine));
            if let Some(name) = set_of(engine)
                && !sets.contains_key(&set_key)
            {
                let set = read_set(&engine.api, name).await;
                let of_set = set.iter().flat_map(|set| readings::of_set(name, set));
                readings.extend(of_set.map(|reading| (String::new(), reading)));
                sets.insert(set_key.clone(), set);
            }
            let set = sets.get(&set_key).and_then(Option::as_ref);

            // Without the StatefulSet, a rollout shows when the pod has been replaced.
            if let (None, Some(pod)) = (set, &pod) {
                let of_pod = readings::of_pod("the pod", &pod.spec).into_iter();
                readings.extend(of_pod.map(|reading| (node.clone(), reading)));
            }

            let mut facts = self.facts_of(engine, &namespace, pod.as_ref(), set).await;
            facts.node.clone_from(node);
            pods.known.lock().update(facts, Instant::now());
        }
        pods.known.lock().readings = readings;
    }

    async fn facts_of(
        &mut self,
        engine: &Pod,
        namespace: &str,
        pod: Option<&PodObject>,
        set: Option<&SetObject>,
    ) -> api::pod::Pod {
        let machine = match pod {
            Some(pod) => self.machine_of(&engine.api, pod).await,
            None => None,
        };
        let objects = Objects { pod, set, machine: machine.as_ref(), events: &[] };
        let without_events = facts::of(&engine.name, namespace, objects, Timestamp::now());

        // Listing events costs the API server the most, so they are read only if nothing else gives a reason.
        let events = match (without_events.state, pod, set) {
            (PodState::Starting, Some(pod), _) => read_events(&engine.api, &pod.metadata.uid).await,
            (PodState::Missing, _, Some(set)) => read_events(&engine.api, &set.metadata.uid).await,
            _ => return without_events,
        };
        facts::of(&engine.name, namespace, Objects { events: &events, ..objects }, Timestamp::now())
    }

    /// The pod's machine. Kubernetes marks the pods of a failed machine as not ready, so for a ready pod an earlier
    /// answer will do.
    async fn machine_of(&mut self, api: &Api, pod: &PodObject) -> Option<Machine> {
        let name = pod.spec.node_name.as_ref()?;
        if pod.is("Ready")
            && let Some((_, machine)) = self.machines.get(name)
        {
            return machine.clone();
        }

        let machine: Option<Machine> = api.get(&format!("/api/v1/nodes/{name}")).await.ok().flatten();
        // A machine that is down is read each time, or it would still count as down when it is back.
        if machine.as_ref().and_then(Machine::unreadiness).is_none() {
            self.machines.insert(name.clone(), (Instant::now(), machine.clone()));
        }
        machine
    }
}

async fn read_set(api: &Api, name: &str) -> Option<SetObject> {
    let mut set: SetObject = read(api, "apps/v1", &format!("statefulsets/{name}")).await?;
    if set.is_rolling_out() {
        let resource = format!("controllerrevisions/{}", set.status.current_revision);
        let current: Option<ControllerRevision> = read(api, "apps/v1", &resource).await;
        set.current_revision_number = current.map(|current| current.revision);
    }
    Some(set)
}

/// The events about the object with this uid.
async fn read_events(api: &Api, uid: &str) -> Vec<Event> {
    let resource = format!("events?fieldSelector=involvedObject.uid%3D{uid}");
    let events: Option<Events> = read(api, "v1", &resource).await;
    events.map(|events| events.items).unwrap_or_default()
}

/// Reads an object that the daemon can do without.
async fn read<T: DeserializeOwned>(api: &Api, api_version: &str, resource: &str) -> Option<T> {
    api.get(&api.path(api_version, resource).ok()?).await.ok()?
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_members_that_are_named_like_further_pods_are_adopted() {
        let api = Api { server: String::new(), account: "/none".into(), namespace: Some("ci".into()) };
        let configured =
            BTreeMap::from([("coordinator-0".to_owned(), Pod { name: "coordinator-0".into(), api })]);
        let members = [
            ("coordinator-3", "coordinator-3.coordinator:8080"),
            ("coordinator-4", "elsewhere.example.com:8080"),
            ("other-5", "other-5.coordinator:8080"),
        ];
        let members = members.map(|(node, address)| (node.to_owned(), Target::seed(address.to_owned())));

        let further = further_pods(&configured, &BTreeMap::from(members));
        assert_eq!(Vec::from_iter(further.keys()), ["coordinator-3"]);
        assert_eq!(further["coordinator-3"].api.namespace.as_deref(), Some("ci"));
    }

    #[test]
    fn a_pod_stays_down_through_its_states_and_old_facts_are_dropped() {
        let began = Instant::now();
        let after = |seconds: u64| began + Duration::from_secs(seconds);
        let pods = Pods::default();
        let states = [PodState::Running, PodState::Evicted, PodState::Evicted, PodState::Unschedulable];
        for (second, state) in (0..).zip(states) {
            let mut facts = api::pod::Pod::default();
            facts.state = state;
            pods.known.lock().update(facts, after(second));
        }

        let reported = pods.report(after(5)).remove(0);
        assert_eq!((reported.state_ms, reported.down_ms), (2_000, 4_000));
        assert_eq!(pods.known.lock().evictions.len(), 1);
        assert!(pods.report(after(3) + MAX_AGE).is_empty());
    }
}
