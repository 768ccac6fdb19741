//! Fills a [`Timeline`]: writes as a client, and polls monitor, daemon and nodes.

use super::site::Site;
use super::timeline::{Incident, Sample, Timeline, Write};
use crate::layout::NodePlace;
use crate::{Error, wait};
use api::cluster::Role;
use api::report::FullReport;
use client::Client;
use serde::Deserialize;
use serde_json::{Value, json};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use tokio::task::JoinSet;
use tokio::time::sleep;

/// A write is sent this often, whether or not the ones before it were answered.
const WRITE_EVERY: Duration = Duration::from_millis(125);
/// A write that is not acknowledged within this time has failed.
pub const WRITE_DEADLINE: Duration = Duration::from_millis(1_500);
pub const SAMPLE_EVERY: Duration = Duration::from_millis(200);
const NODES_EVERY: Duration = Duration::from_secs(1);

/// Seconds since the run began.
pub fn now_s() -> f64 {
    static BEGAN: LazyLock<Instant> = LazyLock::new(Instant::now);
    BEGAN.elapsed().as_secs_f64()
}

/// A timeline that several tasks add to.
#[derive(Clone, Default)]
pub struct Recorder {
    timeline: Arc<Mutex<Timeline>>,
    reconnect: Arc<AtomicBool>,
}

impl Recorder {
    pub fn timeline(&self) -> MutexGuard<'_, Timeline> {
        self.timeline.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn note(&self, event: String) {
        self.timeline().events.push((now_s(), event));
    }

    pub fn latest(&self) -> Sample {
        self.timeline().samples.last().cloned().unwrap_or_default()
    }

    /// Writes to these nodes for as long as `tasks` lives.
    pub fn write(&self, addresses: Vec<String>, tasks: &mut JoinSet<()>) -> Result<(), Error> {
        let connect =
            move || Client::new(addresses.clone()).map(|client| client.with_deadline(WRITE_DEADLINE));
        let (mut client, recorder) = (connect().map_err(Error::client("make a client"))?, self.clone());
        tasks.spawn(async move {
            let mut in_flight = JoinSet::new();
            for number in 0..u64::MAX {
                if recorder.reconnect.swap(false, Ordering::Relaxed) {
                    client = connect().unwrap_or(client);
                }
                in_flight.spawn(recorder.clone().submit(client.clone(), format!("write-{number}")));
                while in_flight.try_join_next().is_some() {}
                sleep(WRITE_EVERY).await;
            }
        });
        Ok(())
    }

    /// Has the client give up the connections that it keeps.
    pub fn reconnect(&self) {
        self.reconnect.store(true, Ordering::Relaxed);
    }

    async fn submit(self, client: Client, id: String) {
        let sent_s = now_s();
        let answer = client.post_keyed("/api/tasks", &json!({"task_id": id, "type": "noop"}), &id).await;
        let error = answer.as_ref().err().map(ToString::to_string);
        let mut timeline = self.timeline();
        timeline.writes.push(Write { sent_s, ended_s: now_s(), error });
        timeline.told.record(id, answer);
    }

    /// Polls monitor, daemon and nodes for as long as `tasks` lives.
    pub fn watch(&self, site: &Site, tasks: &mut JoinSet<()>) {
        let (recorder, http) = (self.clone(), site.http.clone());
        let (monitor, daemon) = (site.monitor.clone(), site.daemon.clone());
        tasks.spawn(async move {
            loop {
                let sample = sample(&http, &monitor, daemon.as_deref()).await.unwrap_or_else(|headline| {
                    Sample { state: "no_answer".into(), headline, ..recorder.latest() }
                });
                recorder.timeline().samples.push(Sample { at_s: now_s(), ..sample });
                sleep(SAMPLE_EVERY).await;
            }
        });
        for (node, place) in site.places().iter().enumerate() {
            tasks.spawn(self.clone().watch_node(site.http.clone(), node, place.clone()));
        }
    }

    async fn watch_node(self, http: reqwest::Client, node: usize, place: NodePlace) {
        let mut before = String::new();
        loop {
            let mut now = "no answer".to_owned();
            if let Ok(FullReport { status, service, .. }) = wait::get(&http, &place.url("/api/report")).await
            {
                let card: Value = wait::get(&http, &place.url("/raft/identity")).await.unwrap_or_default();
                now = format!("{} in term {}, pid {}", status.role, status.term, status.pid);
                let lives = &mut self.timeline().lives[node];
                lives.processes.insert(status.boot_nonce);
                lives.was_sidelined |=
                    service.and_then(|service| service.containment).is_some_and(|c| c.avoid_leadership);
                lives.identities.extend(card["incarnation"].as_str().map(str::to_owned));
                lives.lost_a_voter |= status.role == Role::Leader && status.voters.len() < 3;
            }
            if now != before {
                self.note(format!("{}: {now}", place.id));
                before = now;
            }
            sleep(NODES_EVERY).await;
        }
    }
}

async fn sample(http: &reqwest::Client, monitor: &str, daemon: Option<&str>) -> Result<Sample, String> {
    let get = |url: String| async move { wait::get::<Value>(http, &url).await };
    let list = |list: &Value| Vec::<Incident>::deserialize(list).map_err(|e| e.to_string());
    let text = |text: &Value| text.as_str().unwrap_or_default().to_owned();
    let mut sample = Sample::default();
    if let Some(daemon) = daemon {
        sample.plans = list(&get(format!("http://{daemon}/api/plans")).await?["plans"])?;
    }
    match get(format!("http://{monitor}/api/incidents")).await {
        Ok(said) => {
            (sample.state, sample.headline) =
                (text(&said["service"]["state"]), text(&said["service"]["headline"]));
            sample.incidents = list(&said["incidents"])?;
            sample.incidents.iter_mut().for_each(|incident| _ = incident.cause.get_or_insert_default());
        }
        // An older monitor says "Running" while it knows a leader, and leaves it to the daemon to call an operator.
        Err(why) if why.contains("404 Not Found") => {
            let cluster = get(format!("http://{monitor}/api/cluster")).await?;
            sample.state = if cluster["leader"].is_null() { "not_serving" } else { "serving" }.into();
            sample.headline = text(&cluster["verdict"]);
            sample.incidents = list(&get(format!("http://{monitor}/api/anomalies")).await?["anomalies"])?;
            for incident in &mut sample.incidents {
                incident.needs_operator =
                    sample.plans.iter().any(|plan| plan.kind == incident.kind && plan.needs_operator);
            }
        }
        Err(why) => return Err(why),
    }
    // That is true then, and no fault of the trial.
    sample.incidents.retain(|incident| daemon.is_some() || incident.kind != "recovery_down");
    Ok(sample)
}
