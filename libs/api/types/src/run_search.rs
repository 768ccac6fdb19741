//! Searching runs by their branch, their user, their result and their start.
//!
//! A node applies a [`RunSearch`] to `GET /api/runs`. Nodes up to 0.3.0 refuse its parameters, so a client of such a node
//! reads plain pages and applies the search itself, with [`RunSearch::add_matches`].

use crate::run::{BRANCH_LABEL, RunPage, RunRecord, RunResult};
use jiff::Timestamp;

/// Each result that can be searched for, with its name in a query.
pub const RESULTS: [(RunResult, &str); 4] = [
    (RunResult::Passed, "passed"),
    (RunResult::Failed, "failed"),
    (RunResult::Incomplete, "incomplete"),
    (RunResult::NothingRan, "nothing_ran"),
];

/// Parses a result's name in a query.
pub fn result_named(name: &str) -> Option<RunResult> {
    RESULTS.iter().find(|(_, known)| *known == name).map(|(result, _)| *result)
}

/// The conditions that a run must all meet. By default there are none.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct RunSearch {
    /// The git branch, in full.
    pub branch: Option<String>,
    /// Who started the run: `ann@laptop`, or `ann` on any host.
    pub user: Option<String>,
    /// The result, which only a finished run has.
    pub result: Option<RunResult>,
    /// The run started at this time or later.
    pub since: Option<Timestamp>,
    /// The run started before this time.
    pub until: Option<Timestamp>,
}

impl RunSearch {
    /// Whether every run matches.
    pub fn is_empty(&self) -> bool {
        *self == RunSearch::default()
    }

    /// Whether the run meets every condition.
    pub fn matches(&self, run: &RunRecord) -> bool {
        let branch = run.spec.labels.get(BRANCH_LABEL);
        let started_by = run.spec.started_by.as_deref().unwrap_or_default();
        let without_host = started_by.rsplit_once('@').map_or(started_by, |(user, _)| user);

        self.branch.as_ref().is_none_or(|wanted| branch == Some(wanted))
            && self.user.as_deref().is_none_or(|wanted| wanted == started_by || wanted == without_host)
            && self.result.is_none_or(|wanted| run.result() == Some(wanted))
            && self.since.is_none_or(|since| run.started_at >= since)
            && self.until.is_none_or(|until| run.started_at < until)
    }

    /// The query parameters of the conditions that are set. The values are not percent-encoded yet.
    pub fn parameters(&self) -> Vec<(&'static str, String)> {
        let result = RESULTS.iter().find(|(result, _)| self.result == Some(*result));
        let all = [
            ("branch", self.branch.clone()),
            ("user", self.user.clone()),
            ("result", result.map(|(_, name)| (*name).to_owned())),
            ("since", self.since.map(|time| time.to_string())),
            ("until", self.until.map(|time| time.to_string())),
        ];
        all.into_iter().filter_map(|(name, value)| Some((name, value?))).collect()
    }

    /// Adds the matching runs of `page` to `found`, until that has `limit` runs. `found.next` then says where the search
    /// continues.
    pub fn add_matches(&self, found: &mut RunPage, page: RunPage, limit: usize) {
        found.runs.extend(page.runs.into_iter().filter(|run| self.matches(run)));
        found.next = page.next;

        if found.runs.len() > limit {
            found.runs.truncate(limit);
            found.next = found.runs.last().map(|last| last.run);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::run::{NewRun, RunState, RunTasks, TestCounts};

    /// A finished run of one task, which started `number` seconds after 1970.
    fn run(number: u64, started_by: &str) -> RunRecord {
        RunRecord {
            run: number,
            spec: NewRun { started_by: Some(started_by.into()), ..NewRun::default() },
            state: RunState::Finished,
            reason: None,
            outcomes: TestCounts::default(),
            more_tests: 0,
            tasks: RunTasks { completed: 1, ..RunTasks::default() },
            started_at: Timestamp::from_second(number as i64).unwrap(),
            finished_at: None,
        }
    }

    fn by(user: &str) -> RunSearch {
        RunSearch { user: Some(user.into()), ..RunSearch::default() }
    }

    #[test]
    fn a_user_is_named_in_full_with_or_without_the_host() {
        let of_anna = run(1, "anna@laptop");
        let matches = ["anna", "anna@laptop", "ann", "anna@ci"].map(|user| by(user).matches(&of_anna));
        assert_eq!(matches, [true, true, false, false]);
    }

    #[test]
    fn a_range_includes_its_start_but_not_its_end() {
        let since = Timestamp::from_second(2).ok();
        let until = Timestamp::from_second(4).ok();
        let search = RunSearch { since, until, ..RunSearch::default() };
        assert_eq!(
            [1, 2, 3, 4].map(|number| search.matches(&run(number, "ann"))),
            [false, true, true, false]
        );
    }

    #[test]
    fn a_search_continues_after_the_last_run_that_it_has_kept() {
        let mut found = RunPage { runs: Vec::new(), next: None };

        let first = RunPage { runs: vec![run(9, "ann"), run(8, "bob")], next: Some(8) };
        by("ann").add_matches(&mut found, first, 2);
        assert_eq!((found.runs.len(), found.next), (1, Some(8)));

        let last = RunPage { runs: vec![run(7, "ann"), run(6, "ann")], next: None };
        by("ann").add_matches(&mut found, last, 2);
        assert_eq!((found.runs.len(), found.next), (2, Some(7)));
    }
}
