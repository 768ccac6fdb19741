//! IO: polls every recovery daemon for its audit records, its plans and its status. The requests carry no token.
//!
//! The [`Directory`] lists the daemons to poll, each as a [`Contact`]. A daemon is either named in the config, or is
//! discovered from its check-ins at the nodes. A [`Reading`] is the result of one poll, and holds the daemon's
//! answers as a [`Daemon`].

use crate::config::MonitorConfig;
use crate::daemon::{AuditFeed, Daemon, Reading};
use crate::directory::{self, Contact, Directory};
use crate::shared::Shared;
use jiff::Timestamp;
use serde::Deserialize;
use serde_json::Value;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinHandle;
use tokio::time::MissedTickBehavior;
use triage::ClusterView;
use triage::evidence::daemon_api::{AuditRecord, DaemonHealth, Plan};
use triage::evidence::released;

/// The shortest time between two polls of a daemon.
const INTERVAL: Duration = Duration::from_secs(2);
/// How many records are asked for.
const ASKED_RECORDS: usize = 200;
/// How many plans are shown.
const MAX_PLANS: usize = 64;
/// How long a daemon may take to answer.
const TIMEOUT: Duration = Duration::from_secs(2);

/// Keeps the [`Directory`] and the daemons' answers up to date, until the future is dropped.
pub(crate) async fn follow(shared: Arc<Shared>, config: MonitorConfig) {
    let mut file = DirectoryFile::load(&config);
    let mut directory = file.saved.clone().with_configured(&config);

    let mut ticks = tokio::time::interval(shared.interval.max(INTERVAL));
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        let Some(model) = shared.latest_model() else {
            // The monitor's first round has not ended yet, so try again soon.
            ticks.reset_after(INTERVAL / 40);
            continue;
        };

        let previous = shared.audit().unwrap_or_default();
        let feed = poll_all(shared.actions.http(), &mut directory, &model.view, &previous.readings).await;
        shared.note_audit(feed);
        *shared.directory.write() = Some(directory.clone());
        file.save_if_changed(&directory).await;
    }
}

/// The file that keeps the discovered part of the [`Directory`] across restarts.
///
/// It is written in the background, so that a disk that hangs does not stop the polling.
struct DirectoryFile {
    /// `None` if the monitor has no output directory.
    path: Option<PathBuf>,
    /// What the file is known to contain.
    saved: Directory,
    /// The last write, until its result is collected. It returns what it wrote, or `None` if it failed.
    write: Option<JoinHandle<Option<Directory>>>,
}

impl DirectoryFile {
    /// Reads the file. An unreadable file counts as empty, because everything in it can be discovered again.
    fn load(config: &MonitorConfig) -> DirectoryFile {
        let path = config.output_dir.as_ref().map(|folder| folder.join(directory::FILE));
        let text = path.as_ref().and_then(|path| program::input::read_text(path).ok());
        let saved: Directory = text.and_then(|text| serde_json::from_str(&text).ok()).unwrap_or_default();
        DirectoryFile { path, saved, write: None }
    }

    /// Starts a write if the file is out of date, unless a write is still running. It never waits for the disk.
    async fn save_if_changed(&mut self, directory: &Directory) {
        if let Some(finished_write) = self.write.take_if(|write| write.is_finished())
            && let Ok(Some(written)) = finished_write.await
        {
            self.saved = written;
        }

        let discovered = directory.clone().without_configured();
        if self.write.is_none()
            && discovered != self.saved
            && let Some(path) = self.path.clone()
        {
            self.write = Some(tokio::task::spawn_blocking(move || save(&path, discovered)));
        }
    }
}

/// Writes `directory` to `file`, and returns it if that succeeded. The error is not reported, because the module
/// `journal` writes to the same folder and reports it if that is unwritable.
fn save(file: &Path, directory: Directory) -> Option<Directory> {
    program::durable::replace(file, &serde_json::to_vec(&directory).ok()?).ok()?;
    Some(directory)
}

/// Updates `directory` from `view`, and polls all of its daemons at once. `previous` has the readings of the last poll.
async fn poll_all(
    http: &reqwest::Client,
    directory: &mut Directory,
    view: &ClusterView,
    previous: &[Reading],
) -> AuditFeed {
    let last_reading = |url: &str| previous.iter().find(|reading| reading.contact.url == url);
    let answered = |url: &str| last_reading(url).is_some_and(|reading| reading.failure.is_none());
    directory.update_from_round(view, answered);
    let polls = directory.daemons.iter().map(|contact| poll(http, contact, last_reading(&contact.url)));
    let readings = futures_util::future::join_all(polls).await;

    // The config gives only a daemon's URL. Take the id from the daemon's answer and update the directory again, so
    // that a configured daemon is matched with its check-in and is not listed twice.
    for (contact, reading) in directory.daemons.iter_mut().zip(&readings) {
        if let Some(health) = reading.health().filter(|health| !health.id.is_empty()) {
            contact.id.clone_from(&health.id);
        }
    }
    directory.update_from_round(view, answered);

    // Keep only the readings of the daemons that are still listed, each with its updated contact.
    let listed = readings.into_iter().filter_map(|reading| {
        let contact = directory.daemons.iter().find(|contact| contact.url == reading.contact.url)?.clone();
        Some(Reading { contact, ..reading })
    });
    AuditFeed::new(listed.collect())
}

/// Polls one daemon. After a failure, the result keeps the answers of the `last` reading.
async fn poll(http: &reqwest::Client, contact: &Contact, last: Option<&Reading>) -> Reading {
    let new_reading = Reading { contact: contact.clone(), at: Timestamp::now(), ..Reading::default() };
    let answers = match tokio::time::timeout(TIMEOUT, fetch(http, &contact.url)).await {
        Ok(fetched) => fetched.and_then(|answers| check_identity(contact, answers)),
        Err(_) => Err(format!("timed out after {} s", TIMEOUT.as_secs())),
    };

    match answers {
        Ok(answers) => Reading { answers: Some(answers.into()), ..new_reading },
        Err(why) => Reading { failure: Some(why), ..last.cloned().unwrap_or(new_reading) },
    }
}

/// Returns the answers if they come from the daemon that `contact` describes.
///
/// A configured daemon may have any id. A discovered daemon must give its health, with the expected id or with no id.
fn check_identity(contact: &Contact, answers: Daemon) -> Result<Daemon, String> {
    if contact.is_configured {
        return Ok(answers);
    }

    let health = answers.health.as_ref().map_err(String::clone)?;
    if !health.id.is_empty() && health.id != contact.id {
        return Err("another daemon has that port".into());
    }
    Ok(answers)
}

/// Fetches a daemon's audit, plans and health. Fails only if the audit can't be fetched.
async fn fetch(http: &reqwest::Client, url: &str) -> Result<Daemon, String> {
    let audit_url = format!("{url}/api/audit?limit={ASKED_RECORDS}");
    let plans_url = format!("{url}/api/plans");
    let health_url = format!("{url}/api/health");
    let (audit, plans, health) = tokio::join!(
        get_json(http, &audit_url, Accept::Success),
        get_json(http, &plans_url, Accept::Success),
        get_json(http, &health_url, Accept::SuccessOr503)
    );

    let now = Timestamp::now();
    let parse_plan = |plan: &Value| Some(released::plan(Plan::deserialize(plan).ok()?, now));
    Ok(Daemon {
        records: newest_records(&audit?),
        plans: plans
            .map(|value| array_items(&value, "plans").take(MAX_PLANS).filter_map(parse_plan).collect()),
        health: health.and_then(parse_health),
    })
}

/// Parses the answer of `/api/health`, and limits the size of the facts in it.
fn parse_health(answer: Value) -> Result<DaemonHealth, String> {
    let mut health: DaemonHealth = serde_json::from_value(answer).map_err(|error| error.to_string())?;
    health.facts.iter_mut().for_each(api::check_in::DaemonFacts::bound);
    Ok(health)
}

/// Which statuses of a response count as an answer.
#[derive(PartialEq, Eq)]
enum Accept {
    Success,
    /// A failing daemon answers with 503, and says why in the body.
    SuccessOr503,
}

/// Fetches a JSON document.
async fn get_json(http: &reqwest::Client, url: &str, accept: Accept) -> Result<Value, String> {
    let response = http.get(url).send().await.map_err(|error| {
        let fault = program::certificate_fault(&program::error_chain(&error));
        fault.map_or_else(|| program::root_cause(&error), |fault| format!("its certificate {fault}"))
    })?;
    let status = response.status();
    let is_answer = status.is_success() || (accept == Accept::SuccessOr503 && status.as_u16() == 503);
    if !is_answer {
        return Err(format!("answered with status {}", status.as_u16()));
    }
    client::body::json(response).await.map_err(|error| error.to_string())
}

/// The items of the array in the field `key`. There are none if the field is missing or is no array.
fn array_items<'a>(value: &'a Value, key: &str) -> impl Iterator<Item = &'a Value> {
    value.get(key).and_then(Value::as_array).into_iter().flatten()
}

fn newest_records(answer: &Value) -> Vec<AuditRecord> {
    let mut records = AuditRecord::all(answer);
    // The sort is stable, so records of equal time keep their order. Reversing puts the newest of those first, too.
    records.reverse();
    records.sort_by_cached_key(|record| std::cmp::Reverse(record.time()));
    records.truncate(ASKED_RECORDS);
    records
}
