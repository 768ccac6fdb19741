//! IO: the monitor's main loop. Each round updates the list of nodes, scrapes them, evaluates their reports,
//! stores the result and publishes it to the pages.
//!
//! Terms in this file:
//!
//! - A *run of the monitor* lasts from one start of its process to the following stop. Only `newest_runs` and the fields
//!   named `runs` mean runs of tests.
//! - A *seed* is a node address from the config, the nodes file or DNS. Other addresses are learned from the cluster's
//!   list of members.
//! - The *roster* is the list of all addresses that are scraped.
//! - A *reign* is a period in which one node was the leader.
//!
//! Three things keep the past: the [`Journal`] writes the files in the output directory, `shared.history` is the
//! database of measurements and incidents, and [`ClusterHistory`] holds the recent past in memory for the pages.

use crate::change_log;
use crate::clock_watch::{ClockWatch, days_of_jump};
use crate::cluster_history::{self, ClusterHistory};
use crate::config::MonitorConfig;
use crate::discovery::sources::{NodesFile, NodesName, resolve};
use crate::discovery::{Seeds, SourceState};
use crate::history::sample::{OwnFigures, Sampler, count_above_info};
use crate::history::{FindingEnd, FindingStart, HistoryError, Record};
use crate::incidents::{Changes, Inputs, Recorder};
use crate::journal::Journal;
use crate::pages::PageModel;
use crate::self_check::{OwnState, ProcessMeter, RoundTiming};
use crate::shared::Shared;
use api::condition::{Program, Stated};
use jiff::{SignedDuration, Timestamp};
use program::condition::Reason;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::time::MissedTickBehavior;
use triage::evidence::client_probe::{ClientProbe, ClientProber};
use triage::evidence::events::{Event, EventKind};
use triage::evidence::roster::{Change, Roster};
use triage::incident_log::IncidentLog;
use triage::observer::{Input, Round};
use triage::{ClusterView, Observer, Scraper, Severity};

/// How far back the leaders and changes from earlier runs of the monitor are loaded.
const LOADED_HOURS: i64 = 30 * 24;
/// The most earlier runs of the monitor whose end is looked up.
const MAX_LOADED_RUNS: usize = 50;

/// The nodes to scrape, and the sources of their addresses.
struct Discovery {
    seeds: Seeds,
    roster: Roster,
    /// Whether the cluster's members are scraped in addition to the seeds.
    follows_members: bool,
    file: Option<NodesFile>,
    dns_name: Option<NodesName>,
}

impl Discovery {
    fn new(config: &MonitorConfig, journal: Option<&Journal>) -> Self {
        // Begin with the members that the previous run of the monitor had learned.
        let roster = match journal {
            Some(journal) if config.follow_members => journal.roster(),
            _ => Roster::default(),
        };
        Discovery {
            seeds: Seeds::new(config.nodes.clone()),
            roster,
            follows_members: config.follow_members,
            file: config.nodes_file.clone().map(|path| NodesFile::new(path, config.secure)),
            dns_name: config.dns.clone().map(NodesName::new),
        }
    }

    /// Reads the nodes file and the DNS name if they are due. Returns the addresses that were added or removed.
    async fn refresh_seeds(&mut self) -> Vec<Change> {
        let mut changes = Vec::new();
        if let Some(file) = &mut self.file
            && let Some(outcome) = file.read_if_changed().await
        {
            // Log an error only once: `seeds` remembers the last error of each source.
            if let Err(why) = &outcome
                && !self.seeds.sources().iter().any(|source| source.error.as_ref() == Some(why))
            {
                program::diagnosed!(
                    "HoldfastMonitorDiscoveryFails",
                    warn,
                    "can't read the list of nodes: {why}"
                );
            }
            changes.extend(self.seeds.set("file", &file.path().display().to_string(), outcome));
        }

        if let Some(dns_name) = &mut self.dns_name
            && let Some(outcome) = dns_name.resolve_if_due().await
        {
            let name = dns_name.name().to_owned();
            changes.extend(self.seeds.set("dns", &name, outcome));
        }

        self.roster.set_seeds(self.seeds.addresses());
        changes
    }

    /// Adds the cluster's members from this round's reports to the addresses that are scraped.
    async fn add_members(&mut self, view: &ClusterView, cluster_id: &str) -> Vec<Change> {
        let unlisted_members: Vec<String> =
            Roster::missing(view, cluster_id).into_iter().map(|(_, address)| address.clone()).collect();
        // A seed's node id is unknown until the seed answers for the first time.
        let silent_nodes = view.nodes.iter().filter(|node| node.node_id.is_none());
        let silent_seeds: Vec<String> = silent_nodes.map(|node| node.address.clone()).collect();

        // A silent seed may be a member's address under another name, such as `localhost`. To avoid listing that node
        // twice, resolve the names of both and compare the results.
        let (resolved_members, resolved_seeds) = if unlisted_members.is_empty() || silent_seeds.is_empty() {
            Default::default()
        } else {
            tokio::join!(resolve(&unlisted_members), resolve(&silent_seeds))
        };
        let is_alias_of_seed = |address: &str| {
            let Some(member_sockets) = resolved_members.get(address) else { return false };
            resolved_seeds.values().flatten().any(|seed_socket| member_sockets.contains(seed_socket))
        };
        self.roster.update_members(view, cluster_id, is_alias_of_seed)
    }

    /// The state of each source of addresses. The members that are not seeds count as one more source.
    fn sources(&self) -> Vec<SourceState> {
        let seeds = BTreeSet::from_iter(self.seeds.addresses());
        let mut addresses = self.roster.addresses();
        addresses.retain(|address| !seeds.contains(address));
        let members = SourceState { kind: "members", name: None, addresses, error: None };
        self.seeds.sources().iter().cloned().chain(self.follows_members.then_some(members)).collect()
    }
}

/// Runs rounds forever. The caller stops it by dropping the future, at any await point.
pub(crate) async fn run(
    shared: &Arc<Shared>,
    config: &MonitorConfig,
    mut scraper: Scraper,
    mut client_prober: Option<ClientProber>,
    journal: &mut Option<Journal>,
) -> ! {
    // The observer is told which cluster the previous run of the monitor watched.
    let known_cluster = journal.as_ref().and_then(Journal::known_cluster);
    let new_observer = |cluster| {
        Observer::new(config.limits.clone(), config.interval.as_secs_f64()).with_known_cluster(cluster)
    };
    let mut observer = new_observer(known_cluster);
    let monitor_started = Instant::now();
    let mut clocks = ClockWatch::default();
    let mut sampling = Sampler::default();
    let mut discovery = Discovery::new(config, journal.as_ref());

    // The history's file may not be open yet. This first load then finds no past, and the loop loads it again later.
    let mut has_loaded_past = shared.history.has_past();
    // `begin_run` records this start. It returns how the previous run ended, if that run had no orderly shutdown.
    let abrupt_end = journal.as_ref().and_then(Journal::begin_run);
    let (mut cluster_history, mut recorder) = load_earlier_runs(shared, abrupt_end).await;
    let mut incident_log = log_of_restored(&recorder);

    let mut process_meter = ProcessMeter::default();
    let mut timing = RoundTiming::default();
    let mut ticks = tokio::time::interval(config.interval);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        let planned_start = ticks.tick().await;
        let late = planned_start.elapsed();

        if !has_loaded_past && shared.history.has_past() {
            (cluster_history, recorder) = load_earlier_runs(shared, abrupt_end).await;
            incident_log = log_of_restored(&recorder);
            has_loaded_past = true;
        }

        // Scrape the nodes.
        let round_started = Instant::now();
        let mut roster_changes = discovery.refresh_seeds().await;
        scraper.watch(discovery.roster.targets());
        let probing = async { client_prober.as_mut()?.round().await };
        let (mut reports, client_probe) = tokio::join!(scraper.round(), probing);
        roster_changes.extend(discovery.roster.apply_moves_and_filter_answers(&mut reports));
        let input = observer_input(shared, config, &scraper, &recorder, reports, client_probe);

        // When the wall clock jumps, the observer starts over, as after a restart. It measures durations by the rounds'
        // timestamps, so a jump forward would look like a long stall, and a jump back would prolong every wait.
        if let Some(step) = clocks.detect_step(input.at, monitor_started.elapsed()) {
            program::passing!(
                warn,
                seconds = step.as_secs(),
                "this host's clock was set; the cluster is judged anew"
            );
            observer = new_observer(observer.cluster().cloned());
        }

        // Save the observer's input to a file, if the environment asks for a recording.
        triage::evidence::recording::record(|| &input);

        // Judge the reports.
        let mut round = observer.observe(&input);
        if config.follow_members
            && let Some(known) = observer.cluster()
        {
            roster_changes.extend(discovery.add_members(&round.view, &known.cluster_id).await);
        }

        // Write the round's events to the log and the journal.
        round.events.extend(roster_changes.iter().map(|change| roster_event(change, round.view.at)));
        for event in &round.events {
            tracing::info!(kind = event.kind.title(), severity = event.severity.as_str(), "{}", event.text);
        }
        if let Some(journal) = journal {
            journal.record(&round.view, &round.events, observer.cluster(), &discovery.roster);
        }

        // Store the round.
        let took = round_started.elapsed();
        let mut incident_changes = record_incidents(shared, &mut recorder, &round);
        incident_changes.entries.extend(cluster_history.changes.add_reported(&round.view.changes));
        let cluster_at = time_for_retention(&mut clocks, &round.view, monitor_started.elapsed());
        let mut record = history_record(&mut sampling, &round, cluster_at, took, late, incident_changes);
        let pools = shared.unrecorded_pools.lock().take();
        record.samples.extend(pools.iter().flat_map(crate::history::pools::samples));
        shared.history.record(record);

        // Check the monitor itself.
        let (rounds, dropped_rounds) = timing.count_round(late, config.interval);
        let own = OwnState {
            interval_ms: config.interval.as_millis() as u64,
            nodes: round.view.nodes.len(),
            round_ms: milliseconds(took),
            late_ms: milliseconds(late),
            rounds,
            dropped_rounds,
            process: process_meter.measure_if_due(),
            history: shared.history.status(),
            sources: discovery.sources(),
            troubles: Vec::new(),
        }
        .with_troubles();

        // Publish the round to the log, the metrics and the pages.
        let records = recorder.records();
        incident_log.update(records.iter().map(|record| record.standing()));
        shared.metrics.record_round(&input.reports, &round, &own, &records);
        cluster_history.record_round(&round);
        shared.publish_round(PageModel {
            cluster_name: config.cluster_name.clone(),
            view: round.view,
            findings: round.findings,
            incidents: round.incidents,
            records,
            availability: recorder.availability().clone(),
            cluster_history: cluster_history.clone(),
            runs: shared.newest_runs.read().clone(),
            audit: shared.audit(),
            interval: config.interval,
            limits: round.limits,
            links: config.links.clone(),
            own,
        });
    }
}

fn log_of_restored(recorder: &Recorder) -> IncidentLog {
    IncidentLog::knowing(recorder.records().iter().map(|record| record.standing()))
}

/// The observer's input: the nodes' reports, with what the daemons and the monitor itself know.
fn observer_input(
    shared: &Shared,
    config: &MonitorConfig,
    scraper: &Scraper,
    recorder: &Recorder,
    reports: Vec<triage::NodeReport>,
    client_probe: Option<ClientProbe>,
) -> Input {
    let at = Timestamp::now();
    let feed = shared.audit();
    let daemon = feed.as_ref().and_then(|feed| feed.joined.as_ref());

    // The accounts are what the monitor and the daemons already say about the open incidents.
    let mut accounts = recorder.accounts(daemon, at);
    // Take the facts about hosts directly from the daemons only if no node answers. Otherwise the nodes relay them.
    if let Some(daemon) = daemon
        && reports.iter().all(|answer| answer.outcome.is_err())
    {
        accounts.host_facts = daemon.host_facts();
    }

    // These statements reach the observer without passing through a node: the monitor's own, and the daemons'.
    let mut direct = Stated::default();
    direct.statements.extend(program::condition::statement(Program::Monitor, ""));
    if let Some(daemon_state) = daemon.and_then(|daemon| daemon.health.as_ref().ok()) {
        direct.statements.extend(daemon_state.statements.iter().cloned());
    }
    // Cut them to the sizes that a node would send.
    direct.bound();

    Input {
        at,
        reports,
        client_probe,
        secure: config.secure,
        is_in_pod: program::installation::own() == api::installation::Installation::Kubernetes,
        accounts,
        daemons: feed.as_ref().map(|feed| feed.heard_daemons(at)).unwrap_or_default(),
        daemon_error: feed.and_then(|feed| feed.error()),
        token_expires_at: scraper.token_expires_at(),
        own_statements: direct.statements,
    }
}

/// Loads the incidents, leaders and changes that earlier runs of this monitor have stored.
async fn load_earlier_runs(
    shared: &Shared,
    abrupt_end: Option<crate::incidents::AbruptEnd>,
) -> (ClusterHistory, Recorder) {
    let now = Timestamp::now();
    let from = now.checked_sub(SignedDuration::from_hours(LOADED_HOURS)).unwrap_or(now);
    let stored = shared
        .history
        .load_recorder_state(now)
        .await
        .inspect_err(|error| program::passing!(warn, %error, "earlier incidents can't be read"));
    let mut recorder = Recorder::restore(
        stored.unwrap_or_default(),
        SignedDuration::from_secs_f64(shared.interval.as_secs_f64()),
        now,
    );
    if let Some(end) = abrupt_end {
        recorder.note_abrupt_end(end);
    }

    let mut cluster_history = ClusterHistory::default();
    if let Err(error) = load_reigns(shared, from, now, &mut cluster_history).await {
        program::passing!(warn, %error, "who led before is not known");
    }
    match shared.history.changes(from, Timestamp::MAX, change_log::MAX_KEPT).await {
        Ok(changes) => cluster_history.changes.add_stored(changes),
        Err(error) => program::passing!(warn, %error, "earlier changes can't be read"),
    }
    (cluster_history, recorder)
}

/// Adds to `cluster_history` which nodes led during earlier runs of this monitor.
async fn load_reigns(
    shared: &Shared,
    from: Timestamp,
    now: Timestamp,
    cluster_history: &mut ClusterHistory,
) -> Result<(), HistoryError> {
    let mut events = shared.history.leader_events(from, now, cluster_history::MAX_REIGNS).await?;
    // Put the oldest event first.
    events.reverse();

    // A reign is known only for as long as the monitor watched. So `restore_reigns` asks when each earlier run of the
    // monitor ended. It can't await the history, so this map holds the answers in advance. The key `Some(time)` gives
    // the last round before that time. The key `None` gives the last round of all, which ended the latest run.
    let mut last_rounds = BTreeMap::from([(None, shared.history.last_round(None).await?)]);

    // A run begins with an event in which it first sees a leader, so the last round before that event ended the previous
    // run. The oldest event is skipped, because there is no reign before it that could end.
    let run_starts =
        events.iter().skip(1).filter(|event| event.leader_change.is_some_and(|change| change.is_first_sight));
    for at in run_starts.rev().take(MAX_LOADED_RUNS).map(|event| event.at) {
        last_rounds.insert(Some(at), shared.history.last_round(Some(at)).await?);
    }

    cluster_history.restore_reigns(&events, |before| last_rounds.get(&before).copied().flatten());
    Ok(())
}

fn milliseconds(time: Duration) -> f64 {
    time.as_secs_f64() * 1_000.0
}

/// The event for an address that was added to the scraped ones, or removed from them.
fn roster_event(change: &Change, at: Timestamp) -> Event {
    let kind = if change.added { EventKind::NodeWatched } else { EventKind::NodeUnwatched };
    let nodes = vec![change.address.clone()];
    let text = change.to_string();
    Event { at, kind, severity: Severity::Info, nodes, text, fault: None }
}

/// The time against which the age of stored measurements is judged.
///
/// It is normally the nodes' time. But if their clocks jump ahead, all measurements would look old and be deleted. So an
/// implausible jump is left out, and this function raises a condition for as long as it leaves one out.
fn time_for_retention(clocks: &mut ClockWatch, view: &ClusterView, uptime: Duration) -> Option<Timestamp> {
    let nodes_time = view.time_of_most_nodes()?;
    let plausible_time = clocks.believed_time(nodes_time, uptime)?;

    let suspended = Reason::RetentionSuspended.about("measurements");
    if let Some(days) = days_of_jump(nodes_time, plausible_time) {
        suspended.raise(
            format!(
                "measurements are kept beyond their retention, because the nodes' clocks have jumped {days} d ahead, or \
                 the monitor's host was suspended for that long"
            ),
            "Check the date on the nodes' hosts, and correct it if it is wrong. If it is right, restart the monitor on its \
             host, which deletes the measurements that are too old.",
        );
    } else {
        suspended.clear();
    }
    Some(plausible_time)
}

/// The record that the history stores for a round.
///
/// `cluster_at` comes from [`time_for_retention`]. `late` is how long after its planned time the round began.
fn history_record(
    sampling: &mut Sampler,
    round: &Round,
    cluster_at: Option<Timestamp>,
    took: Duration,
    late: Duration,
    incidents: Changes,
) -> Record {
    let at = round.view.at;
    let own = OwnFigures { round_ms: milliseconds(took), late_ms: milliseconds(late) };
    let ended = |f: &triage::Finding| FindingEnd { kind: f.kind, nodes: f.nodes.clone(), at };
    Record {
        at,
        cluster_at,
        samples: sampling.sample_round(&round.view, count_above_info(&round.findings), own),
        events: round.events.clone(),
        incidents,
        begun: round.begun.iter().map(|finding| FindingStart { finding: finding.clone(), at }).collect(),
        ended: round.ended.iter().map(ended).collect(),
    }
}

/// Updates the incident records with this round, and returns the changes that must be stored.
fn record_incidents(shared: &Shared, recorder: &mut Recorder, round: &Round) -> Changes {
    let feed = shared.audit().unwrap_or_default();
    let runs = shared.newest_runs.read().clone();
    let inputs = Inputs {
        daemon: feed.joined.as_ref(),
        alerting: feed.alerting(),
        lines: shared.last_lines.take_fresh(&round.view),
        actions: shared.actions.take_timeline_entries(),
        divergences: std::mem::take(&mut shared.divergences.lock()),
        runs: runs.as_ref().map_or(&[], |page| &page.runs),
    };
    recorder.record_round(round, inputs)
}
