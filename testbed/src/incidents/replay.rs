//! Plays recorded incidents to a real Prometheus and Alertmanager, faster than they were.
//!
//! Each recording is a separate cluster, whose programs are paths of one small server. Before it begins, its
//! first values are held for `LEAD_S`: rules that look back must find what they would find in a cluster
//! that has run for long. Counters grow before and after it as they did at its ends: a flat one would suggest
//! a stalled program.

use super::pager::{Page, Pager};
use super::recording::{Recording, STEP_S};
use super::time_scale::hurried;
use crate::layout::Layout;
use crate::observability::{self, Tools};
use crate::ports::{self, Ports};
use crate::process::{ChildProcess, Lifetime};
use crate::{Error, wait};
use axum::extract::Path;
use axum::http::StatusCode;
use axum::routing::get;
use axum::{Extension, Router};
use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

/// Seconds of calm before the recording.
const LEAD_S: u64 = 330;
/// Seconds after it: a group reports at most this much later that its alerts are over.
const TAIL_S: u64 = 330;
/// Seconds between two scrapes. More often than it was recorded tells nothing new, and costs.
const SCRAPE_S: u64 = 20;
/// A counter's growth is measured over this many steps.
const SLOPE_STEPS: usize = 4;
/// How long the programs may take to start.
const READY: Duration = Duration::from_secs(60);

/// What people were sent, by the name of the incident.
pub type PagesByIncident = BTreeMap<String, Vec<Page>>;

/// A target of a recording: its job and its instance.
type Target = (String, String);

/// The recordings on a stage.
struct Playback {
    speed: u64,
    /// Set when the programs that look at it are there.
    begun: OnceLock<Instant>,
    by_name: BTreeMap<String, (Recording, Vec<Target>)>,
}

impl Playback {
    /// Seconds of the incidents since the lead began.
    fn seconds(&self, at: Instant) -> u64 {
        let begun = self.begun.get().copied().unwrap_or(at);
        at.saturating_duration_since(begun).as_millis() as u64 * self.speed / 1_000
    }

    /// The metrics of a target now; none while it does not answer.
    fn metrics(&self, name: &str, number: usize) -> Option<String> {
        let (recording, targets) = self.by_name.get(name)?;
        let (job, instance) = targets.get(number)?;
        let step = self.seconds(Instant::now()) as i64 / STEP_S as i64 - (LEAD_S / STEP_S) as i64;
        let mut text = String::new();
        for (labels, values) in &recording.series {
            let is_here = labels.get("job") == Some(job) && labels.get("instance") == Some(instance);
            let Some(value) = value_at(&labels["__name__"], values, step).filter(|_| is_here) else {
                continue;
            };
            if labels["__name__"] == "up" {
                if value != "1" {
                    return None;
                }
                continue;
            }
            let own = labels
                .iter()
                .filter(|(key, _)| !["__name__", "job", "instance", "cluster"].contains(&key.as_str()));
            let pairs: Vec<String> = own.map(|(key, value)| format!("{key}={value:?}")).collect();
            // Writing into a string can't fail.
            let _ = writeln!(text, "{}{{{}}} {value}", labels["__name__"], pairs.join(","));
        }
        Some(text)
    }

    /// How to scrape all of them on this port.
    fn scrape_configs(&self, port: u16) -> String {
        let mut jobs: BTreeMap<&str, String> = BTreeMap::new();
        for (name, (_, targets)) in &self.by_name {
            for (number, (job, instance)) in targets.iter().enumerate() {
                // Writing into a string can't fail.
                let _ = writeln!(
                    jobs.entry(job).or_default(),
                    "      - targets: ['127.0.0.1:{port}']\n        labels: {{cluster: {name}, instance: '{instance}', __metrics_path__: /{name}/{number}}}"
                );
            }
        }
        let job =
            |(name, targets): (&str, String)| format!("  - job_name: {name}\n    static_configs:\n{targets}");
        format!("scrape_configs:\n{}", jobs.into_iter().map(job).collect::<String>())
    }
}

/// A series' value at a step, which may be before the first or after the last one.
fn value_at(name: &str, values: &[Option<String>], step: i64) -> Option<String> {
    let last = values.len().checked_sub(1)?;
    let inside = step.clamp(0, last as i64) as usize;
    let value = values[inside].as_deref()?;
    let beyond = step - inside as i64;
    let counts = ["_total", "_count", "_sum", "_bucket"].iter().any(|end| name.ends_with(end));
    if beyond == 0 || !counts {
        return Some(value.to_owned());
    }
    let near = if inside == 0 { SLOPE_STEPS.min(last) } else { last.saturating_sub(SLOPE_STEPS) };
    let number = |at: usize| values[at].as_deref()?.parse::<f64>().ok();
    let each = number(near).zip(number(inside)).map_or(0.0, |(there, here)| {
        // A counter that was reset in between says nothing about its growth.
        ((there - here) / (near as f64 - inside as f64)).max(0.0)
    });
    Some((value.parse::<f64>().ok()? + each * beyond as f64).to_string())
}

/// Plays them side by side at `speed` times real time, and returns the notifications that were sent.
pub async fn play(recordings: Vec<(&str, Recording)>, speed: u64) -> Result<PagesByIncident, Error> {
    let longest =
        recordings.iter().map(|(_, recording)| recording.steps() as u64 * STEP_S).max().unwrap_or_default();
    let with_targets = |(name, recording): (&str, Recording)| {
        let of = |labels: &BTreeMap<String, String>| {
            Some((labels.get("job")?.clone(), labels.get("instance")?.clone()))
        };
        let mut targets: Vec<Target> = recording.series.iter().filter_map(|(labels, _)| of(labels)).collect();
        targets.sort();
        targets.dedup();
        (name.to_owned(), (recording, targets))
    };
    let by_name = recordings.into_iter().map(with_targets).collect();
    let played = Arc::new(Playback { speed, begun: OnceLock::new(), by_name });
    let pager = Pager::start().await?;
    let (port, _serving) = ports::serve(router(Arc::clone(&played))).await?;
    let _watchers = start_watchers(&played, port, &pager).await?;
    let begun = *played.begun.get_or_init(Instant::now);
    tokio::time::sleep(Duration::from_millis((LEAD_S + longest + TAIL_S) * 1_000 / speed)).await;

    let mut heard: PagesByIncident = played.by_name.keys().map(|name| (name.clone(), Vec::new())).collect();
    for message in pager.messages() {
        let cluster = message.notice.alerts.first().map_or("", |alert| alert.label("cluster"));
        let Some((recording, _)) = played.by_name.get(cluster) else { continue };
        let at_s = played.seconds(message.at.max(begun));
        let began_s = LEAD_S + recording.begins as u64 * STEP_S;
        let page = Page::of(&message, at_s.saturating_sub(began_s));
        // What begins behind the recording did not happen: its last values were drawn on.
        if page.resolved || at_s <= LEAD_S + recording.steps() as u64 * STEP_S {
            heard.entry(cluster.to_owned()).or_default().push(page);
        }
    }
    Ok(heard)
}

fn router(played: Arc<Playback>) -> Router {
    let show = async |Path((name, number)): Path<(String, usize)>,
                      Extension(played): Extension<Arc<Playback>>| {
        played.metrics(&name, number).ok_or(StatusCode::SERVICE_UNAVAILABLE)
    };
    Router::new().route("/{name}/{number}", get(show)).layer(Extension(played))
}

/// Prometheus and Alertmanager, with their folder and ports; they end when this is dropped.
struct Watchers {
    started: Vec<ChildProcess>,
    _folder: tempfile::TempDir,
    _ports: Ports,
}

impl Drop for Watchers {
    fn drop(&mut self) {
        self.started.iter_mut().for_each(ChildProcess::kill9);
    }
}

async fn start_watchers(played: &Playback, port: u16, pager: &Pager) -> Result<Watchers, Error> {
    let tools = Tools::find()?;
    let folder = tempfile::tempdir().map_err(Error::io("create a temporary folder"))?;
    let laid_out = |base_port| Layout { data: folder.path().to_owned(), nodes: 0, base_port };
    let (base_port, ports) = Ports::take_laid_out(|base| {
        vec![laid_out(base).prometheus_port(), laid_out(base).alertmanager_port()]
    })?;
    let layout = laid_out(base_port);
    observability::write_files(&layout, false, Some(pager.port))?;
    observability::change_files(&layout, |text| {
        let text = match text.split_once("scrape_configs:") {
            None => text.to_owned(),
            Some((head, _)) => {
                let head = head.replace("scrape_interval: 5s", &format!("scrape_interval: {SCRAPE_S}s"));
                head + &played.scrape_configs(port)
            }
        };
        hurried(&text, played.speed)
    })?;
    let mut watchers = Watchers { started: Vec::new(), _folder: folder, _ports: ports };
    let http = wait::http();
    for mut start in observability::starts(&layout, &tools) {
        if start.name == "prometheus" {
            let flags = ["--query.lookback-delta=5m", "--rules.alert.resend-delay=1m"];
            start.arguments.extend(flags.map(|flag| hurried(flag, played.speed).trim().to_owned()));
        }
        let log = layout.data.join(format!("{}.log", start.name));
        let process =
            ChildProcess::spawn(start.name, &start.program, &start.arguments, &log, Lifetime::WithParent)?;
        watchers.started.push(process);
        let ready = wait::until(start.name, READY, || wait::answers(&http, &start.ready_url)).await;
        ready.map_err(|error| error.with_tail(&log))?;
    }
    Ok(watchers)
}

#[cfg(test)]
mod tests {
    use super::value_at;

    #[test]
    fn counters_grow_beyond_the_ends_and_everything_else_stands() {
        let values: Vec<_> = [10, 12, 14, 16, 18, 18, 18, 18, 18, 18].map(|v| Some(v.to_string())).into();
        let at = |name, step| value_at(name, &values, step).unwrap();
        assert_eq!([at("x_total", -2), at("x_total", 3), at("x_total", 12)], ["6", "16", "18"]);
        assert_eq!([at("x", -2), at("x", 3), at("x", 12)], ["10", "16", "18"]);
        assert_eq!(value_at("x_total", &[None, Some("1".into())], -1), None);
    }
}
