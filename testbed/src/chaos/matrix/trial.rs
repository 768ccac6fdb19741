//! One trial: start a cluster, inject the faults, wait for the expected ending, end the cause, and judge.

use super::checks::{self, TimedAuditRecord};
use super::figures::Outcome;
use super::recorder::{Recorder, SAMPLE_EVERY, WRITE_DEADLINE, now_s};
use super::site::Site;
use super::timeline::{Incident, Lives, Sample};
use super::variants::{Ending, Fault, Variant};
use crate::chaos::faults::{INVALID_KEY, Injection};
use crate::{Error, history, judge, wait};
use jiff::Timestamp;
use serde::Deserialize;
use serde_json::Value;
use std::path::Path;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::sleep;

/// Writes before the fault, for the baseline.
const BASELINE_S: f64 = 6.0;
/// How long it may take until a fault is named, until it ends as expected, and until all is well after its cause.
const NAMED_S: f64 = 35.0;
const ENDED_S: f64 = 75.0;
const SETTLED_S: f64 = 45.0;
/// How long containment may take once the fault is named.
const CONTAIN_S: f64 = 10.0;
/// The shortest and the longest window over which containment is measured.
const WINDOW_S: (f64, f64) = (13.0, 39.0);
/// How long an operator takes to arrive, and how long a trial is watched after its end.
const ARRIVAL: Duration = Duration::from_secs(8);
const AFTERMATH_S: f64 = 4.0;

/// Clusters start one at a time, so that the trials beside them keep their share of the CPU.
static STARTING: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());

struct Trial<'a> {
    variant: &'a Variant,
    site: Site,
    recorder: Recorder,
    control: &'a Recorder,
    /// When the injection began, and when the fault was there.
    injecting_s: f64,
    zero_s: f64,
    /// What the nodes had been when the trial began to act as the operator.
    unattended: Option<[Lives; 3]>,
    outcome: &'a mut Outcome,
}

/// Runs a trial in `folder`. `control` records the writes to a cluster without a fault.
pub async fn run(
    variant: &Variant,
    folder: &Path,
    daemon: bool,
    history_tasks: u64,
    control: &Recorder,
    outcome: &mut Outcome,
) -> Result<(), Error> {
    let site = start(variant, folder, daemon, history_tasks).await?;
    let (recorder, mut tasks) = (Recorder::default(), JoinSet::new());
    let addresses = if variant.has(Injection::splits) {
        site.home_addresses()
    } else {
        site.injector.client.addresses().to_vec()
    };
    recorder.write(addresses, &mut tasks)?;
    recorder.watch(&site, &mut tasks);
    let mut trial = Trial {
        variant,
        site,
        recorder,
        control,
        injecting_s: 0.0,
        zero_s: now_s(),
        unattended: None,
        outcome,
    };
    let injected = trial.inject().await;
    if injected.is_ok() {
        let followed = trial.follow().await;
        trial.check(followed);
        tasks.shutdown().await;
        trial.judge();
        let verified = trial.verify_data().await;
        trial.check(verified);
    }
    let text = trial.recorder.timeline().text(trial.zero_s);
    std::fs::write(folder.join("timeline.txt"), text).map_err(Error::io("write the timeline"))?;
    injected
}

async fn start(variant: &Variant, folder: &Path, daemon: bool, history_tasks: u64) -> Result<Site, Error> {
    let turn = STARTING.lock().await;
    let small = variant.faults.iter().filter(|fault| fault.way.needs_small_disk());
    let mut site =
        Site::start(folder, &small.map(|fault| fault.node).collect::<Vec<_>>(), history_tasks).await?;
    site.start_worker().await?;
    drop(turn);
    for fault in &variant.faults {
        site.injector.preload(fault.way, fault.node).await?;
    }
    if daemon {
        site.start_daemon().await?;
    }
    site.start_monitor()?;
    Ok(site)
}

/// Checks at the pace of the samples until `check` holds.
async fn until<T>(what: &str, limit_s: f64, check: impl AsyncFn() -> Result<T, String>) -> Result<T, Error> {
    wait::until(what, Duration::from_secs_f64(limit_s.max(0.0)), || async {
        let checked = check().await;
        if checked.is_err() {
            sleep(SAMPLE_EVERY / 2).await;
        }
        checked
    })
    .await
}

impl Trial<'_> {
    fn check(&mut self, step: Result<(), Error>) {
        self.outcome.problems.extend(step.err().map(|error| error.to_string()));
    }

    fn age_s(&self) -> f64 {
        now_s() - self.zero_s
    }

    async fn inject(&mut self) -> Result<(), Error> {
        until("a healthy cluster before the fault", SETTLED_S, async || self.is_well().await).await?;
        // The random part keeps the fault out of step with the rounds of monitor and daemon.
        sleep(Duration::from_secs_f64(BASELINE_S + rand::random::<f64>())).await;
        self.site.elect_first_node().await?;
        self.injecting_s = now_s();
        for fault in &self.variant.faults {
            self.site.injector.inject(fault.way, fault.node).await?;
            self.recorder.note(format!(
                "injected {:?} into {} at {}",
                fault.way,
                fault.victim(),
                Timestamp::now()
            ));
        }
        self.zero_s = now_s();
        if self.variant.has(|way| way == Injection::Crowd) {
            // The limit refuses only new connections, once the node has read it.
            sleep(SAMPLE_EVERY).await;
            self.recorder.reconnect();
        }
        Ok(())
    }

    /// Follows the fault to its ending, and the cluster back to health.
    async fn follow(&mut self) -> Result<(), Error> {
        let named = until("every fault to be named", NAMED_S, async || self.is_named()).await;
        self.outcome.named_s = (named.is_ok() && !self.variant.is_maintenance()).then(|| self.age_s());
        if self.site.daemon.is_none() {
            return self.follow_without_daemon().await;
        }
        let ended_s = match self.variant.ending {
            Ending::Contained => self.await_containment().await,
            Ending::Operator => self.act_as_operator().await,
            _ => self.await_health("the repair", ENDED_S - self.age_s()).await,
        };
        if ended_s.is_err() || self.variant.ending == Ending::Contained {
            self.lift().await?;
        }
        let ended_s = ended_s?;
        if self.variant.ending != Ending::Repaired {
            self.await_health("the incident to end", SETTLED_S).await?;
        }
        // If the fault was never seen, a calm monitor proves nothing.
        named?;
        (self.outcome.ending, self.outcome.ended_s) = (self.variant.ending, Some(ended_s));
        Ok(())
    }

    /// No ending is expected: it records what the nodes do by themselves.
    async fn follow_without_daemon(&mut self) -> Result<(), Error> {
        sleep(Duration::from_secs_f64(CONTAIN_S)).await;
        let contained = self.measure().await;
        let may_heal = self.variant.ending == Ending::Repaired && self.outcome.named_s.is_some();
        self.outcome.ending = match contained {
            _ if may_heal && self.is_well().await.is_ok() => Ending::Repaired,
            Ok(()) => Ending::Contained,
            Err(_) => Ending::Open,
        };
        self.lift().await
    }

    async fn lift(&self) -> Result<(), Error> {
        // The operator has done it.
        if self.unattended.is_some() {
            return Ok(());
        }
        for fault in &self.variant.faults {
            self.site.injector.lift(fault.way, fault.node).await?;
        }
        self.recorder.note("ended the cause".into());
        Ok(())
    }

    fn audit(&self) -> Vec<TimedAuditRecord> {
        let read = |record: &Value| {
            let at: Timestamp = record["at"].as_str()?.parse().ok()?;
            let incident = Incident::deserialize(record).ok().filter(|incident| !incident.kind.is_empty())?;
            Some((now_s() - Timestamp::now().duration_since(at).as_secs_f64(), incident))
        };
        self.site.audit().iter().filter_map(read).collect()
    }

    fn is_named(&self) -> Result<(), String> {
        let (variant, audit, timeline) = (self.variant, self.audit(), self.recorder.timeline());
        let is_named = |fault: &Fault| {
            let by_daemon = audit.iter().any(|(_, record)| variant.names(fault, record));
            by_daemon || variant.named_at_s(fault, &timeline.samples).is_some()
        };
        let unnamed = variant.faults.iter().find(|fault| !fault.causes.is_empty() && !is_named(fault));
        unnamed.map_or(Ok(()), |fault| Err(format!("no {} of {}", fault.causes[0], fault.victim())))
    }

    /// Monitor, daemon, client and nodes all say so.
    async fn is_well(&self) -> Result<(), String> {
        let sample = self.recorder.latest();
        let is_ours = |i: &&Incident| self.variant.faults.iter().any(|fault| self.variant.names(fault, i));
        if let Some(open) = sample.incidents.iter().chain(&sample.plans).find(|i| !i.is_info() || is_ours(i))
        {
            return Err(format!("{open} is open"));
        }
        if sample.state != "serving" {
            return Err(format!("the state is {}: {}", sample.state, sample.headline));
        }
        let failed = self.recorder.timeline().writes.last().and_then(|write| write.error.clone());
        failed.map_or(Ok(()), Err)?;
        self.site.is_whole().await
    }

    /// Waits until all is well and stays so. Returns how long after the fault that began.
    async fn await_health(&self, what: &str, limit_s: f64) -> Result<f64, Error> {
        until(what, limit_s, async || {
            self.is_well().await?;
            let since_s = self.age_s();
            while self.age_s() < since_s + AFTERMATH_S {
                sleep(SAMPLE_EVERY * 2).await;
                self.is_well().await?;
            }
            Ok(since_s)
        })
        .await
    }

    /// Returns how long after the fault the clean window began.
    async fn await_containment(&mut self) -> Result<f64, Error> {
        sleep(Duration::from_secs_f64(CONTAIN_S)).await;
        let contained_s = self.age_s();
        self.measure().await?;
        let sample = self.recorder.latest();
        for fault in &self.variant.faults {
            let is_open = sample.alarms().any(|incident| self.variant.names(fault, incident));
            if is_open == fault.ends_with_restart() {
                let how = if is_open { "was not repaired" } else { "lasts, but is no open incident" };
                return Err(Error::Setting(format!("{} of {} {how}", fault.causes[0], fault.victim())));
            }
        }
        Ok(contained_s)
    }

    /// From now on no write may fail, and p99 must be within twice the baseline. The p99 of a short window is little
    /// more than its slowest write, so a window that misses is extended; no write is ever dropped from it.
    async fn measure(&mut self) -> Result<(), Error> {
        let from_s = now_s();
        let mut to_s = from_s;
        sleep(WRITE_DEADLINE).await;
        loop {
            sleep(Duration::from_secs_f64(WINDOW_S.0)).await;
            to_s += WINDOW_S.0;
            let timeline = self.recorder.timeline();
            if let Some((write, why)) =
                timeline.sent_between(from_s, to_s).find_map(|w| Some((w, w.error.as_ref()?)))
            {
                let at_s = write.sent_s - self.zero_s;
                return Err(Error::Setting(format!("not contained: a write failed at {at_s:.1} s: {why}")));
            }
            let before_s = timeline.p99_s(self.injecting_s - BASELINE_S, self.injecting_s - 0.5);
            let baseline_s =
                before_s.max(self.control.timeline().p99_s(from_s, to_s)) + self.variant.unavoidable_s();
            let (p99_ms, baseline_ms) = (timeline.p99_s(from_s, to_s) * 1e3, baseline_s * 1e3);
            self.outcome.p99_and_baseline_ms = Some((p99_ms, baseline_ms));
            if p99_ms <= 2.0 * baseline_ms {
                return Ok(());
            }
            if (to_s - from_s).round() >= WINDOW_S.1 {
                return Err(Error::Setting(format!(
                    "not contained: p99 is {p99_ms:.0} ms, its baseline {baseline_ms:.0} ms"
                )));
            }
        }
    }

    /// The incidents that call an operator, if there is one for every fault.
    fn calls(&self, sample: &Sample) -> Result<Vec<Incident>, String> {
        let call = |fault: &Fault| {
            let is_final = |i: &Incident| i.cause.as_deref().is_none_or(|cause| cause == fault.causes[0]);
            let call =
                sample.alarms().find(|i| self.variant.names(fault, i) && i.needs_operator && is_final(i));
            call.cloned().ok_or_else(|| format!("no call for {} of {}", fault.causes[0], fault.victim()))
        };
        self.variant.faults.iter().filter(|fault| !fault.causes.is_empty()).map(call).collect()
    }

    /// Waits to be called, does the manual part, and pastes the printed commands. Returns when it was called.
    async fn act_as_operator(&mut self) -> Result<f64, Error> {
        let is_called = async || self.calls(&self.recorder.latest());
        until("an operator to be called", ENDED_S - self.age_s(), is_called).await?;
        let called_s = self.age_s();
        sleep(ARRIVAL).await;
        let spare = self.check_no_spare().await;
        self.check(spare);
        let calls = self.calls(&self.recorder.latest());
        let calls =
            calls.map_err(|why| Error::Setting(format!("when the operator arrived, there was {why}")))?;
        for call in &calls {
            if call.instruction.is_empty() || call.instruction.contains("curl") {
                self.outcome.problems.push(format!("{call} has no instruction that an operator can follow"));
            }
            let shows_error = call
                .evidence
                .iter()
                .chain([&call.summary, &call.instruction])
                .any(|t| t.contains(INVALID_KEY));
            if self.variant.has(|way| way == Injection::KillWithInvalidConfig) && !shows_error {
                self.outcome.problems.push(format!("{call} does not show the node's last error"));
            }
        }
        let lives = self.recorder.timeline().lives.clone();
        self.lift().await?;
        self.unattended = Some(lives);
        let mut commands: Vec<String> = calls.into_iter().filter_map(|call| call.command).collect();
        commands.dedup();
        for command in commands {
            self.recorder.note(format!("pasted: {command}"));
            self.site.paste(&command).await?;
        }
        Ok(called_s)
    }

    /// While one voter can't persist, neither the headline nor `can_lose` may count on it.
    async fn check_no_spare(&self) -> Result<(), Error> {
        let [fault] = self.variant.faults[..] else { return Ok(()) };
        if matches!(fault.way, Injection::TaskLimit(_) | Injection::Maintenance) {
            return Ok(());
        }
        for place in self.site.places().iter().filter(|place| place.id != fault.victim()) {
            let url = place.url(&format!("/api/cluster/can_lose?node={}", place.id));
            let answer =
                self.site.http.get(url).send().await.map_err(|e| Error::Setting(program::error_chain(&e)))?;
            let answer: Value = answer.json().await.unwrap_or_default();
            if answer["can_lose"] != false {
                return Err(Error::Setting(format!("can_lose does not refuse an outage: {answer}")));
            }
        }
        match self.recorder.latest().state.as_str() {
            "serving_without_spare" => Ok(()),
            state => Err(Error::Setting(format!("two voters are left, but the state is {state}"))),
        }
    }

    fn judge(&mut self) {
        let (variant, audit, timeline) = (self.variant, self.audit(), self.recorder.timeline());
        let (outcome, has_daemon) = (&mut *self.outcome, self.site.daemon.is_some());
        (outcome.wrong_headlines, outcome.headline_s) = checks::headline(variant, &timeline, self.zero_s);
        outcome.false_findings = checks::false_findings(variant, &timeline.samples, &audit, self.zero_s);
        outcome.problems.extend(checks::naming(variant, &timeline.samples, has_daemon.then_some(&audit)));
        outcome
            .problems
            .extend(checks::needless_call(variant, &timeline.samples, self.zero_s).filter(|_| has_daemon));
        let mut lives = timeline.lives.clone();
        // These faults end only when the operator's command restarts their victim.
        let by_command = |fault: &&Fault| fault.way.splits() || fault.way == Injection::KillWithInvalidConfig;
        if let Some((fault, before)) = variant.faults.iter().find(by_command).zip(self.unattended.as_ref()) {
            lives[fault.node] = before[fault.node].clone();
        }
        outcome.wrong_actions = checks::wrong_actions(variant, &lives);
        outcome.acknowledged = timeline.told.acknowledged.len();
        outcome.failed_writes = timeline.writes.len() - outcome.acknowledged;
    }

    /// Looks for every acknowledged write and every finished task, also after a trial that failed.
    async fn verify_data(&mut self) -> Result<(), Error> {
        self.site.start_dead_nodes()?;
        let told = std::mem::take(&mut self.recorder.timeline().told);
        let home = self.site.home_addresses();
        let client = client::Client::new(home).map_err(Error::client("make a client"))?;
        self.outcome.lost = judge::lost(&client, &told).await?;
        let has_ended = self.outcome.ended_s.is_some() || self.outcome.ending == Ending::Repaired;
        if let Some(workload) = self.site.history {
            // The victim of a fault that has not ended may lack the history.
            let is_spared = |node: &usize| self.variant.faults.iter().all(|fault| fault.node != *node);
            for node in (0..3).filter(|node| has_ended || is_spared(node)) {
                let checked = history::check(&client.at(&self.site.places()[node].address()), workload).await;
                self.outcome.lost.extend(checked.err().map(|error| error.to_string()));
            }
        }
        if has_ended {
            until("equal checksums", CONTAIN_S, async || self.site.nodes_agree().await).await?;
        }
        Ok(())
    }
}
