//! The judge of workers, for test batches and shell tasks. It gives one verdict on each worker, a [`Suspect`], from
//! which [`crate::work_health`] makes a hold.
//!
//! It compares a worker with its *peers*, the other workers, at two scales:
//!
//! - `attempts` compares the latest attempts. That takes seconds if a worker fails most of its work.
//! - `across_runs` follows one symptom through the test runs. That also finds a worker that fails only a few tests, or
//!   never gets as far as a task, and the group that shares its fault.
//!
//! Invariant: at either scale, failed tests lead to a hold only on one of the grounds in [`super::grounds`].

mod across_runs;
mod attempts;
mod records;

use super::Attempt;
use super::hangs::Hangs;
use super::recent::Recent;
use super::runs::Runs;
use super::symptoms::Symptom;
use crate::machine::{Demand, Survey};
use api::outcome::Setback;
use records::Records;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};

/// The verdict on a worker that does worse than its peers.
#[derive(Debug, Clone, Default)]
pub struct Suspect {
    pub evidence: String,
    pub failures: u32,
    /// Whether the work can't be to blame. Reruns then avoid the worker, and a pass elsewhere excuses a failure there.
    pub is_confirmed: bool,
    /// Set if the worker must stay in service.
    pub why_not_held: Option<&'static str>,
    /// When it last spoiled a test run, if it has done that run after run.
    pub spoiled_run_ms: Option<u64>,
    /// Whether only tests can show that it works again.
    pub is_tried_with_tests: bool,
}

/// What the judge consults beside its own records.
#[derive(Clone, Copy)]
pub(super) struct Evidence<'a> {
    pub(super) survey: &'a Survey,
    pub(super) runs: &'a Runs,
    pub(super) recent: &'a Recent,
    pub(super) hangs: &'a Hangs,
}

#[derive(Default)]
pub(super) struct Judge {
    records: Records,
    /// What the last comparison across runs has found, by the symptom's key.
    findings: BTreeMap<u64, across_runs::Finding>,
}

impl Judge {
    pub(super) fn record(&mut self, attempt: &Attempt) {
        records::add(&mut self.records, attempt);
    }

    pub(super) fn retain(&mut self, is_known: impl Fn(&str) -> bool) {
        self.records.retain(|worker_id, _| is_known(worker_id));
    }

    /// Finds the workers that explain each symptom. `present` has the ids of those that are in service or held.
    pub(super) fn compare_across_runs(&mut self, symptoms: &[Symptom], present: &BTreeSet<String>) {
        let earlier = std::mem::take(&mut self.findings);
        for symptom in symptoms {
            if let Some(finding) = across_runs::find(symptom, present, earlier.get(&symptom.key)) {
                self.findings.insert(symptom.key, finding);
            }
        }
    }

    /// The setback of the workers that explain the symptom, if some do.
    pub(super) fn setback(&self, symptom: &Symptom) -> Option<Setback> {
        Some(self.findings.get(&symptom.key)?.setback.clone())
    }

    /// The strongest and newest evidence that the worker spoils runs.
    pub(super) fn suspect_across_runs(&self, worker_id: &str) -> Option<&Suspect> {
        let suspects = self.findings.values().filter_map(|finding| finding.suspects.get(worker_id));
        suspects.max_by_key(|suspect| (suspect.why_not_held.is_none(), suspect.spoiled_run_ms))
    }

    /// The verdict on each surveyed worker that has something against it, by id.
    pub(super) fn suspects(&mut self, evidence: Evidence) -> BTreeMap<Arc<str>, Suspect> {
        records::update(&mut self.records, evidence.survey);
        for (worker_id, charge) in attempts::find(&self.records, evidence) {
            self.records.entry(worker_id).or_default().accuse(charge);
        }

        let mut suspects = BTreeMap::new();
        for (id, worker) in &evidence.survey.workers {
            let by_attempts = self.records.get(id).and_then(|record| record.charge.clone());
            let by_runs = self.suspect_across_runs(id).cloned();
            if let Some(suspect) = stronger(by_attempts, by_runs, worker.form.released_ms) {
                suspects.insert(Arc::clone(id), suspect);
            }
        }
        suspects
    }

    pub(super) fn recent_demands(&self, worker_id: &str) -> impl Iterator<Item = &Weak<Demand>> {
        let samples = self.records.get(worker_id).into_iter().flat_map(|record| &record.samples);
        samples.map(|sample| &sample.demand)
    }
}

/// Makes one verdict from both comparisons. `released_ms` is when the worker's last hold ended.
fn stronger(by_attempts: Option<Suspect>, by_runs: Option<Suspect>, released_ms: u64) -> Option<Suspect> {
    let Some(mut by_runs) = by_runs else { return by_attempts };
    if by_runs.spoiled_run_ms <= Some(released_ms) {
        by_runs.why_not_held.get_or_insert("it has not failed since its hold ended");
    }

    let Some(by_attempts) = by_attempts else { return Some(by_runs) };
    if by_attempts.is_confirmed && !by_runs.is_confirmed {
        let Suspect { spoiled_run_ms, is_tried_with_tests, .. } = by_runs;
        return Some(Suspect { spoiled_run_ms, is_tried_with_tests, ..by_attempts });
    }
    Some(Suspect { why_not_held: None, ..by_runs })
}
