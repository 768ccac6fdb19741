//! IO: the trends of a project's tests, which the monitor keeps for large projects.
//!
//! A node reads up to half a million verdicts for them, which takes longer than a page should. But they cover only
//! ended runs, so the answer holds until the project's next run ends. The monitor then asks ahead of the first reader.

use super::{LIST_BYTES, TASK_BYTES};
use crate::pages::PageModel;
use crate::pages::cluster_lookup::ClusterLookup;
use crate::pages::project::ProjectQuery;
use crate::shared::Shared;
use api::run::{RunPage, RunRecord, TestCounts};
use api::trends::TestTrends;
use jiff::Timestamp;
use parking_lot::Mutex;
use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

/// A project is large if one of the runs that its page covers has this many tests.
const LARGE_RUN_TESTS: u32 = 20_000;
/// The most answers that are kept.
const MAX_KEPT: usize = 16;
/// An answer whose tests' names take more than this is not kept. The rest of an answer is small.
const MAX_NAME_BYTES: usize = 256 << 10;

/// What an answer depends on. A retry changes a run's end and counts, and a restored cluster may reuse its number.
#[derive(Debug, Clone, PartialEq, Eq)]
struct RunVersion {
    run: u64,
    finished_at: Option<Timestamp>,
    outcomes: TestCounts,
}

impl RunVersion {
    fn of(run: &RunRecord) -> RunVersion {
        RunVersion { run: run.run, finished_at: run.finished_at, outcomes: run.outcomes }
    }
}

/// The latest answers for large projects, the oldest first, each with the runs that it covers.
#[derive(Debug, Default)]
pub struct KeptTrends(Mutex<VecDeque<(Vec<RunVersion>, ClusterLookup<TestTrends>)>>);

impl KeptTrends {
    fn get(&self, runs: &[RunVersion]) -> Option<ClusterLookup<TestTrends>> {
        self.0.lock().iter().find(|(covered, _)| covered == runs).map(|(_, lookup)| lookup.clone())
    }

    /// Keeps the answer, unless it is partial or too large.
    fn keep(&self, runs: Vec<RunVersion>, lookup: &ClusterLookup<TestTrends>) {
        let Some(trends) = lookup.value() else { return };
        let tests = trends.flaky.iter().chain(&trends.slower).chain(&trends.slowest);
        let name_bytes: usize = tests.map(|test| test.test.len()).sum();
        if lookup.partial().is_some() || name_bytes > MAX_NAME_BYTES {
            return;
        }

        let mut kept = self.0.lock();
        if kept.len() == MAX_KEPT {
            kept.pop_front();
        }
        kept.push_back((runs, ClusterLookup { outcome: lookup.outcome.clone(), missing: Vec::new() }));
    }
}

fn is_large(run: &RunRecord) -> bool {
    run.outcomes.ended() >= LARGE_RUN_TESTS
}

/// The trends of those `runs` that the project's page covers. `None` if no test has ended in them.
pub(super) async fn of_project(
    shared: &Shared,
    model: &PageModel,
    wanted: &ProjectQuery,
    runs: &[RunRecord],
) -> Option<ClusterLookup<TestTrends>> {
    let path = wanted.path_of_trends(runs)?;
    let covered = wanted.covered(runs);
    let versions = Vec::from_iter(covered.iter().copied().map(RunVersion::of));
    if let Some(kept) = shared.trends.get(&versions) {
        return Some(kept);
    }

    // A node's database may lag behind its list of runs. So only a linearizable answer is kept, which needs a leader.
    if !covered.into_iter().any(is_large) || model.view.leader.is_none() {
        return Some(shared.reader.ask_any(model, &format!("{path}&consistency=local"), LIST_BYTES).await);
    }
    let lookup = shared.reader.ask_any(model, &path, LIST_BYTES).await;
    shared.trends.keep(versions, &lookup);
    Some(lookup)
}

/// Fetches the trends of a project whenever one of its large runs has ended.
pub(crate) async fn follow_large_projects(shared: Arc<Shared>) {
    let mut seen: Vec<RunVersion> = Vec::new();
    loop {
        tokio::time::sleep(shared.interval).await;
        let newest = shared.newest_runs.read().clone();
        let Some((model, newest)) = shared.latest_model().zip(newest) else { continue };

        let ended =
            Vec::from_iter(newest.runs.iter().filter(|run| run.finished_at.is_some() && is_large(run)));
        let unseen = ended.iter().filter(|run| !seen.contains(&RunVersion::of(run)));
        let projects = BTreeSet::from_iter(unseen.filter_map(|run| run.spec.project.clone()));
        seen = ended.into_iter().map(RunVersion::of).collect();

        for name in projects {
            let wanted = ProjectQuery { name, branch: String::new() };
            let lookup = shared.reader.ask_any::<RunPage>(&model, &wanted.path_of_runs(), TASK_BYTES).await;
            if let Some(page) = lookup.value() {
                of_project(&shared, &model, &wanted, &page.runs).await;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pages::cluster_lookup::LookupAnswer;

    fn answer(partial: Option<&str>) -> ClusterLookup<TestTrends> {
        let partial = partial.map(str::to_owned);
        let answer = LookupAnswer { node: "node-1".into(), value: TestTrends::default(), partial };
        ClusterLookup { outcome: Ok(answer), missing: Vec::new() }
    }

    fn runs(run: u64, failed: u32) -> Vec<RunVersion> {
        vec![RunVersion { run, finished_at: None, outcomes: TestCounts { failed, ..TestCounts::default() } }]
    }

    #[test]
    fn only_a_whole_answer_about_unchanged_runs_is_used_again() {
        let kept = KeptTrends::default();

        kept.keep(runs(1, 5), &answer(None));
        kept.keep(runs(2, 5), &answer(Some("the history is partial")));

        assert!(kept.get(&runs(1, 5)).is_some());
        assert!(kept.get(&runs(1, 0)).is_none(), "a retry has changed the run");
        assert!(kept.get(&runs(2, 5)).is_none());
    }

    #[test]
    fn the_oldest_answer_makes_room() {
        let kept = KeptTrends::default();

        for run in 0..=MAX_KEPT as u64 {
            kept.keep(runs(run, 0), &answer(None));
        }

        assert!(kept.get(&runs(0, 0)).is_none());
        assert!(kept.get(&runs(1, 0)).is_some());
    }
}
