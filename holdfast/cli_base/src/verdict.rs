//! Gets and prints the *verdict* on a cluster: whether it serves, which incidents are open, and what to do next.
//!
//! The monitor's verdict is preferred, because only the monitor has watched the cluster for long. Without a monitor, the
//! command observes the nodes itself for a few rounds, and adds what the recovery daemons have reported to the nodes.
//! A monitor is *blind* if it gets no node's report although this command does.

use crate::no_cluster::Absence;
use crate::profile::file_variable;
use crate::style::{Palette, Tone};
use crate::{CliError, connection, print};
use client::http::Access;
use serde::Serialize;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use triage::account::message::{Message, State};
use triage::detectors::Limits;
use triage::evidence::cluster_view::ServiceState;
use triage::evidence::roster::Target;
use triage::evidence::scrape::Relay;
use triage::fault::cause::Place;
use triage::observer::{Input, Round};
use triage::verdict::{IncidentSummary, MonitorAnswer, Verdict};
use triage::{Cause, Observer, Scraper, Severity};

pub(crate) const DEFAULT_MONITOR: &str = "http://127.0.0.1:8090";
/// The variable that stands for `--monitor-ca`.
pub const CA_VARIABLE: &str = "HOLDFAST_MONITOR_CA";
/// The variable that stands for `--monitor-token-file`.
pub const TOKEN_FILE_VARIABLE: &str = "HOLDFAST_MONITOR_TOKEN_FILE";
/// How long the monitor, or a node, may take to answer.
const ANSWER_LIMIT: Duration = Duration::from_secs(1);
/// The time between two rounds when a command observes the nodes itself.
const ROUND_INTERVAL: Duration = Duration::from_millis(500);

/// The monitor whose verdict a command shows.
#[derive(Debug, Clone, clap::Args)]
pub struct VerdictArgs {
    /// Address of the monitor whose incidents are shown, if it watches this cluster.
    #[arg(long, env = "HOLDFAST_MONITOR", default_value = DEFAULT_MONITOR, value_name = "URL", value_parser = connection::address())]
    monitor: String,
    /// File with the token of the monitor's `access_token_file`.
    #[arg(long, env = TOKEN_FILE_VARIABLE, value_name = "FILE")]
    monitor_token_file: Option<PathBuf>,
    /// Certificates (PEM) of the authorities to trust for the monitor; by default those of --ca and the system.
    #[arg(long, env = CA_VARIABLE, value_name = "FILE")]
    monitor_ca: Option<PathBuf>,
}

/// Where a verdict comes from.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
enum Source {
    Monitor,
    /// The command's own observation, with what the recovery daemons report.
    Daemons,
    /// The command's own observation alone.
    FirstLook,
}

/// A verdict together with its source.
#[derive(Debug, Serialize)]
pub struct SourcedVerdict {
    #[serde(flatten)]
    pub verdict: Verdict,
    source: Source,
    /// Why the verdict is not the monitor's.
    #[serde(skip_serializing_if = "Option::is_none")]
    monitor_error: Option<String>,
    /// What the command could not check from its host.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub not_checked: Option<String>,
    /// What is wrong with the monitor itself.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub monitor_faults: Vec<String>,
    /// The monitor's limits, if it names them.
    #[serde(skip)]
    pub limits: Option<Limits>,
    /// Whether the verdict is from a monitor that gets no node's report, although this command does.
    #[serde(skip)]
    pub is_blind: bool,
}

impl VerdictArgs {
    /// Creates the arguments for a command that has its own `--monitor` option.
    pub fn at(monitor: Option<String>) -> Self {
        VerdictArgs {
            monitor: monitor.unwrap_or_else(|| DEFAULT_MONITOR.to_owned()),
            monitor_token_file: file_variable(TOKEN_FILE_VARIABLE),
            monitor_ca: file_variable(CA_VARIABLE),
        }
    }

    /// Returns the arguments with which to ask this monitor for other things than its verdict.
    pub fn monitor(&self, cluster_ca: Option<PathBuf>) -> crate::monitor::MonitorArgs {
        crate::monitor::MonitorArgs {
            monitor: self.monitor.clone(),
            token_file: self.monitor_token_file.clone(),
            ca: self.monitor_ca.clone(),
            cluster_ca,
            json: false,
        }
    }

    /// Asks the monitor for its verdict.
    ///
    /// Fails unless the monitor watches a cluster with one of these ids or, if no id is known, one of these addresses.
    pub async fn ask_for_verdict(
        &self,
        ids: &[String],
        addresses: &[String],
        ca: Option<&Path>,
    ) -> Result<SourcedVerdict, String> {
        let url = client::http::base_url(&self.monitor).map_err(|why| format!("--monitor: {why}"))?;
        let access =
            connection::to_monitor(&url, self.monitor_token_file.as_deref(), self.monitor_ca.as_deref(), ca)
                .map_err(|e| e.to_string())?;
        ask_monitor(&url, &access, ids, addresses).await
    }
}

/// Asks the monitor at `url` for its verdict. `ids` and `addresses` identify the cluster, as for [`VerdictArgs::ask_for_verdict`].
pub async fn ask_monitor(
    url: &str,
    access: &Access,
    ids: &[String],
    addresses: &[String],
) -> Result<SourcedVerdict, String> {
    let shown_url = program::input::without_credentials(url);
    let proxy_note = client::http::proxy_note(url);
    let describe_failure = |why: String| format!("the monitor at {shown_url} {why}{proxy_note}");

    let builder = access.builder(url.starts_with("https")).map_err(|e| e.to_string())?;
    let http = builder.timeout(ANSWER_LIMIT).build().map_err(|e| e.to_string())?;
    let request = access.authorize(http.get(format!("{url}/api/incidents")));

    let response = request.send().await.map_err(|error| {
        describe_failure(crate::monitor::tls_fault(&error).unwrap_or_else(|| "does not answer".into()))
    })?;
    if let Some(why) = crate::monitor::describe_missing_credentials(&response, "--monitor-token-file") {
        return Err(describe_failure(why));
    }

    let answer: MonitorAnswer = client::body::json(response)
        .await
        .map_err(|_| describe_failure("gives an answer that can't be read".into()))?;
    let monitor_faults = answer.monitor_faults.clone();
    // Cluster ids come from the nodes, so a known id is taken as the sign that this command can reach a node.
    let is_blind = answer.sees_no_cluster() && !ids.is_empty();
    let limits = answer.limits.as_ref().map(Limits::with_changes);

    let verdict = answer.verdict_on(ids, addresses).map_err(describe_failure)?;
    // Fill in the facts that a monitor of an earlier release leaves out.
    let verdict = triage::verdict::released::verdict(verdict, &[], jiff::Timestamp::now());
    Ok(SourcedVerdict {
        verdict,
        source: Source::Monitor,
        monitor_error: None,
        not_checked: None,
        limits,
        monitor_faults,
        is_blind,
    })
}

/// Observes the nodes in rounds as the monitor does, and returns the last round.
///
/// It stops when an incident explains every sign of trouble, or when `limit` has passed.
pub async fn observe_with(
    client: &client::Client,
    addresses: Vec<String>,
    cluster_id: Option<&String>,
    limit: Duration,
) -> Result<Round, CliError> {
    observe_through(client, addresses, BTreeMap::new(), cluster_id, limit).await
}

/// Observes the nodes as [`observe_with`] does. The addresses in `relays` are asked through their relays.
pub async fn observe_through(
    client: &client::Client,
    addresses: Vec<String>,
    relays: BTreeMap<String, Relay>,
    cluster_id: Option<&String>,
    limit: Duration,
) -> Result<Round, CliError> {
    let access = client.access().clone();
    let secure = client.is_secure();
    let mut scraper = Scraper::with_access(Vec::new(), ANSWER_LIMIT, access, secure)
        .map_err(|e| CliError::Usage(e.to_string()))?;

    // An address that the user did not give has to confirm the cluster's id before it gets the token.
    let given = client.addresses();
    let target = |address: String| Target {
        member_of: if given.contains(&address) { None } else { cluster_id.cloned() },
        ..Target::seed(address)
    };
    scraper.watch(addresses.into_iter().map(target).collect());
    scraper.set_relays(relays);

    let mut observer = Observer::new(Limits::default(), ROUND_INTERVAL.as_secs_f64()).of_running_cluster();
    let began = Instant::now();
    loop {
        // The interval starts here, so it includes the time that the nodes take to answer.
        let next_round = tokio::time::sleep(ROUND_INTERVAL);
        let round = observer.observe(&Input {
            reports: scraper.round().await,
            at: jiff::Timestamp::now(),
            secure,
            ..Input::default()
        });

        let is_explained = !crate::symptoms::is_unexplained(&round);
        if (round.view.round > 1 && is_explained) || began.elapsed() >= limit {
            return Ok(round);
        }

        // There are always at least two rounds. If the first one left nothing unexplained, the second follows at once.
        if !is_explained {
            next_round.await;
        }
    }
}

impl SourcedVerdict {
    /// Chooses the monitor's verdict, or else the verdict of the command's own `round`.
    ///
    /// A blind monitor's incidents are added to the command's own verdict, because they say why the monitor is blind.
    pub fn best(monitor_answer: Result<Self, String>, round: &Round) -> Self {
        let from_blind_monitor = match monitor_answer {
            Ok(found) if found.is_blind => found,
            Ok(found) => return found,
            Err(why) => return SourcedVerdict::from_own_round(round, why),
        };

        let mut combined = SourcedVerdict::from_own_round(round, "the monitor gets no node's report".into());
        for mut incident in from_blind_monitor.verdict.incidents {
            let is_known = combined.verdict.incidents.iter().any(|known| known.cause == incident.cause);
            if !is_known {
                attribute_to_monitor(&mut incident);
                combined.verdict.incidents.push(incident);
            }
        }

        combined.verdict.next_step = combined.verdict.next_step.or(from_blind_monitor.verdict.next_step);
        SourcedVerdict { monitor_faults: from_blind_monitor.monitor_faults, ..combined }
    }

    /// Makes the verdict of the command's own `round`. `monitor_error` says why the monitor's verdict is not used.
    pub fn from_own_round(round: &Round, monitor_error: String) -> Self {
        let verdict = Verdict::of(round);
        let has_daemons = !round.view.live_daemons().is_empty();
        let source = if has_daemons { Source::Daemons } else { Source::FirstLook };
        SourcedVerdict {
            verdict,
            source,
            monitor_error: Some(monitor_error),
            not_checked: None,
            monitor_faults: Vec::new(),
            limits: None,
            is_blind: false,
        }
    }

    /// Makes the verdict for when there is no cluster. It has the fields of any other verdict, but names no incident.
    pub async fn of_absence(absence: &Absence, client: &client::Client) -> Result<Self, CliError> {
        let round = observe_with(client, client.addresses().to_vec(), None, Duration::ZERO).await?;
        let mut sourced = SourcedVerdict::from_own_round(&round, "there is no monitor".into());

        sourced.verdict.service.headline = program::capital(&absence.reason());
        sourced.verdict.incidents.clear();
        sourced.verdict.next_step = Some(absence.advice().replace('\n', " "));
        Ok(sourced)
    }

    /// Whether the cluster is out of service, or its work has stalled.
    pub fn is_outage(&self) -> bool {
        self.verdict.service.is_out() || self.verdict.service.work_stalled
    }

    /// Returns the coloured line that says whether the cluster accepts tasks.
    pub fn headline(&self, palette: Palette) -> String {
        let service = &self.verdict.service;
        let tone = if self.is_outage() || service.intermittent {
            Tone::Bad
        } else if service.state == ServiceState::Serving && !service.runs_affected {
            Tone::Good
        } else {
            Tone::Warn
        };
        palette.paint(tone, &service.headline)
    }

    /// Returns the lines to print: the headline, the next step, the origin, and the message of each incident.
    pub fn lines(&self, palette: Palette) -> Vec<String> {
        let mut lines = vec![self.headline(palette)];
        lines.extend(self.next_step_unless_given().map(|step| print::visible(&step)));
        lines.extend(self.source_line().map(|origin| print::visible(&origin)));
        lines.extend(self.not_checked_line().map(|line| print::visible(&line)));

        let shown = Vec::from_iter(self.verdict.incidents.iter().filter(|incident| is_shown(incident)));
        for incident in &shown {
            lines.push(String::new());
            lines.extend(message_lines(&Message::of(&incident.account(), incident.severity), palette));
        }
        if !shown.is_empty() {
            lines.push(String::new());
        }
        lines
    }

    /// Returns the line with the next step, unless the message of an incident already tells the operator what to do.
    pub fn next_step_unless_given(&self) -> Option<String> {
        if self.verdict.incidents.iter().any(|incident| incident.needs_operator) {
            return None;
        }
        self.next_step()
    }

    pub fn next_step(&self) -> Option<String> {
        self.verdict.next_step.as_ref().map(|step| format!("Next step: {step}"))
    }

    /// Returns a line that says what could not be checked, unless the verdict is the monitor's, which has checked it.
    pub fn not_checked_line(&self) -> Option<String> {
        if self.source == Source::Monitor {
            return None;
        }
        let what = self.not_checked.as_ref()?;
        Some(format!("({what})"))
    }

    /// Returns a line that says where the verdict comes from, if it is not the monitor's.
    pub fn source_line(&self) -> Option<String> {
        let why = self.monitor_error.as_ref()?;
        let with =
            if self.source == Source::Daemons { ", with what the recovery daemons report" } else { "" };
        Some(format!("(checked by this command just now{with}; {why})"))
    }
}

/// Marks the first piece of evidence as the monitor's, both in the incident and in its account.
fn attribute_to_monitor(incident: &mut IncidentSummary) {
    const PREFIX: &str = "the monitor reports: ";

    if let Some(fact) = incident.evidence.first_mut() {
        fact.insert_str(0, PREFIX);
    }
    if let Some(account) = &mut incident.account
        && let Some(fact) = account.evidence.first_mut()
    {
        fact.insert_str(0, PREFIX);
    }
}

/// Whether a verdict prints this incident. A merely informational one is printed only if it is about the cluster's work,
/// or about a removal that is unfinished.
fn is_shown(incident: &IncidentSummary) -> bool {
    let is_worth_a_note = |cause: Cause| cause.place() == Place::Work || cause == Cause::ForgottenVoter;
    incident.severity > Severity::Info || Cause::parse(&incident.cause).is_some_and(is_worth_a_note)
}

/// Renders an incident's message with its heading in the tone of its severity, and its labels in bold.
pub fn message_lines(message: &Message, palette: Palette) -> Vec<String> {
    let tone = match message.state {
        State::Open(severity) => Tone::of_severity(severity),
        State::TakenOver | State::Resolved => Tone::Strong,
    };
    let mut lines = vec![palette.paint(tone, &message.heading())];

    // Each line of the body is paired with the label of its row. Only the first line of a row begins with that label.
    let labels = message.rows.iter().flat_map(|row| row.lines.iter().map(|_| row.label.as_str()));
    for (label, line) in labels.zip(message.body(print::visible)) {
        lines.push(match line.strip_prefix(label) {
            Some(text) => palette.paint(Tone::Strong, label) + text,
            None => line,
        });
    }
    lines
}
