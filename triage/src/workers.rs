//! Orders and filters a list of workers, in the same way for the Workers page and for `holdfast workers`.

use api::outcome::{Outcome, RecentOutcomes, WorkerOutcomes};
use api::pool::Pools;
use api::work::Work;
use api::worker::{WorkerRecord, WorkerState};
use std::collections::BTreeSet;

/// A worker counts as failing only after this many recent attempts without a result.
const LEAST_FAILURES: u32 = 3;

/// How a worker is doing. Lists are in this order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum WorkerHealth {
    /// It does worse than its peers.
    Bad,
    Held,
    Lost,
    /// At least half of its recent attempts gave no result.
    Failing,
    Draining,
    InService,
    /// It is lost, and another worker has taken its place.
    Replaced,
    Stopped,
}

impl WorkerHealth {
    /// Whether an operator should look at the worker.
    pub fn is_troubled(self) -> bool {
        self <= WorkerHealth::Failing
    }
}

/// A worker, with what only the whole cluster knows about it.
#[derive(Debug, Clone)]
pub struct ListedWorker<'a> {
    pub record: &'a WorkerRecord,
    pub pool: String,
    pub health: WorkerHealth,
    pub recent: Option<&'a RecentOutcomes>,
}

impl ListedWorker<'_> {
    /// The worker's state for people, which is more exact than the one on the wire.
    pub fn state_in_words(&self) -> &'static str {
        match (self.health, self.record.state) {
            (WorkerHealth::Replaced, _) => "lost, replaced",
            (WorkerHealth::Bad | WorkerHealth::Failing, WorkerState::Active) => "active, failing",
            (WorkerHealth::Bad | WorkerHealth::Failing, WorkerState::Busy) => "busy, failing",
            (_, state) => state.as_str(),
        }
    }
}

/// Lists the workers, the troubled ones first, and otherwise by id.
pub fn list<'a>(
    workers: &'a [WorkerRecord],
    work: Option<&Work>,
    outcomes: Option<&'a WorkerOutcomes>,
    pools: Option<&Pools>,
) -> Vec<ListedWorker<'a>> {
    let bad_workers = work.into_iter().flat_map(|work| &work.bad_workers);
    let bad_ids = BTreeSet::from_iter(bad_workers.map(|bad| &bad.worker_id));
    let names = api::pool::names(workers.iter().map(|worker| &worker.labels));

    let mut listed = Vec::with_capacity(workers.len());
    for (record, pool) in workers.iter().zip(names) {
        let recent = outcomes.and_then(|outcomes| outcomes.workers.get(&record.worker_id));
        let is_replaced = pools.is_some_and(|pools| pools.replaced_workers.contains(&record.worker_id));
        let health = match record.state {
            WorkerState::Stopped => WorkerHealth::Stopped,
            WorkerState::Lost if is_replaced => WorkerHealth::Replaced,
            WorkerState::Lost => WorkerHealth::Lost,
            _ if bad_ids.contains(&record.worker_id) => WorkerHealth::Bad,
            WorkerState::Held => WorkerHealth::Held,
            WorkerState::Draining => WorkerHealth::Draining,
            _ if recent.is_some_and(is_failing) => WorkerHealth::Failing,
            WorkerState::Active | WorkerState::Busy => WorkerHealth::InService,
        };
        listed.push(ListedWorker { record, pool, health, recent });
    }

    listed.sort_by_key(|worker| (worker.health, &worker.record.worker_id));
    listed
}

/// Failed tests don't count, because they are usually the fault of the code under test.
fn is_failing(recent: &RecentOutcomes) -> bool {
    let without_result = [Outcome::NotStarted, Outcome::Unanswered, Outcome::NoResult, Outcome::Lost];
    let failures: u32 = without_result.iter().filter_map(|outcome| recent.counts.get(outcome)).sum();
    let attempts: u32 = recent.counts.values().sum();
    failures >= LEAST_FAILURES && 2 * failures >= attempts
}

/// A state by which workers can be chosen.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StateFilter {
    Troubled,
    Is(WorkerState),
}

impl StateFilter {
    pub fn all() -> impl Iterator<Item = StateFilter> {
        std::iter::once(StateFilter::Troubled).chain(WorkerState::ALL.map(StateFilter::Is))
    }

    pub fn as_str(self) -> &'static str {
        match self {
            StateFilter::Troubled => "troubled",
            StateFilter::Is(state) => state.as_str(),
        }
    }

    /// The filter of that name. The error lists the names.
    pub fn parse(name: &str) -> Result<StateFilter, String> {
        Self::all().find(|filter| filter.as_str() == name).ok_or_else(|| {
            let known = Vec::from_iter(Self::all().map(Self::as_str)).join(", ");
            format!("there is no worker state {}; choose one of {known}", api::name::one_line(name, 60))
        })
    }

    pub fn matches(self, worker: &ListedWorker<'_>) -> bool {
        match self {
            StateFilter::Troubled => worker.health.is_troubled(),
            StateFilter::Is(state) => worker.record.state == state,
        }
    }
}

/// Which workers are wanted. An empty field matches every worker.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct WorkerFilter {
    pub state: Option<StateFilter>,
    pub pool: String,
    /// Words that must all match. `KEY=VALUE` matches exactly that label. Any other word matches a part of the id, of
    /// the host or of a label, whatever its case.
    pub text: String,
}

impl WorkerFilter {
    pub fn matches(&self, worker: &ListedWorker<'_>) -> bool {
        self.state.is_none_or(|state| state.matches(worker))
            && (self.pool.is_empty() || self.pool == worker.pool)
            && self.text.split_whitespace().all(|word| has_word(worker.record, word))
    }
}

fn has_word(worker: &WorkerRecord, word: &str) -> bool {
    if let Some((key, wanted)) = word.split_once('=') {
        return worker.worker_id == word || worker.labels.get(key).is_some_and(|value| value == wanted);
    }

    let word = word.to_lowercase();
    let labels = own_labels(worker).flat_map(|(key, value)| [key, value]);
    let mut texts = std::iter::once(&worker.worker_id).chain(&worker.host).chain(labels);
    texts.any(|text| text.to_lowercase().contains(&word))
}

/// The labels that an operator gave the worker, without those that it adds itself.
pub fn own_labels(worker: &WorkerRecord) -> impl Iterator<Item = (&String, &String)> {
    worker.labels.iter().filter(|(key, _)| *key != api::worker::ID_LABEL && !key.starts_with("holdfast/"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{from_value, json};

    fn worker(id: &str, state: &str, zone: &str) -> WorkerRecord {
        let record = json!({
            "worker_id": id, "state": state, "slots": 2, "running": 0, "types": [], "resources": {},
            "labels": {"zone": zone}, "host": "Rack-7", "registered_at": "2026-09-21T13:00:01Z",
        });
        from_value(record).unwrap()
    }

    #[test]
    fn troubled_workers_come_first_and_replaced_ones_late() {
        let states = ["lost", "busy", "active", "active", "lost", "held", "active"];
        let ids = ["a", "b", "c", "d", "e", "f", "g"];
        let workers = Vec::from_iter(ids.into_iter().zip(states).map(|(id, state)| worker(id, state, "1")));
        let work = from_value(json!({"bad_workers": [{"worker_id": "g"}]})).unwrap();
        let outcomes =
            json!({"workers": {"c": {"counts": {"failed": 9}}, "d": {"counts": {"not_started": 3}}}});
        let outcomes = from_value(outcomes).unwrap();
        let pools = from_value(json!({"replaced_workers": ["a"]})).unwrap();

        let listed = list(&workers, Some(&work), Some(&outcomes), Some(&pools));

        assert_eq!(String::from_iter(listed.iter().map(|it| it.record.worker_id.as_str())), "gfedbca");
        assert_eq!(listed.iter().filter(|it| it.health.is_troubled()).count(), 4);
    }

    #[test]
    fn a_label_matches_exactly_and_other_words_in_part() {
        let workers = [worker("w1", "active", "1"), worker("w2", "lost", "10")];
        let listed = list(&workers, None, None, None);
        let count = |text: &str| {
            let filter = WorkerFilter { text: text.to_owned(), ..WorkerFilter::default() };
            listed.iter().filter(|worker| filter.matches(worker)).count()
        };

        assert_eq!(["", "zone=1", "rack", "rack W2", "zone=", "nothing"].map(count), [2, 1, 2, 1, 0, 0]);
    }
}
