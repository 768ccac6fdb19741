//! `holdfast runs list`: finds runs, and prints them as a table.

use super::{elapsed_time, limit, number_of, outcome_summary, tone};
use crate::history_read;
use crate::incidents::note_zone;
use api::name::one_line;
use api::run::{RunPage, RunRecord, RunResult, RunState};
use api::run_search::RunSearch;
use api::task::PAGE_MAX;
use cli_base::table::Table;
use cli_base::{CliError, ClusterArgs, print};
use client::Client;
use jiff::{SignedDuration, Timestamp};
use program::percent_encode;
use program::units::Span;

/// The most characters of a run's name in the table for a narrow terminal.
const NARROW_NAME_CHARS: usize = 26;

#[derive(Debug, clap::Args)]
pub struct ListCommand {
    #[command(flatten)]
    cluster: ClusterArgs,
    /// Only runs of this project.
    #[arg(long)]
    project: Option<String>,
    /// Only runs with this in their name.
    #[arg(long)]
    name: Option<String>,
    /// Only runs of this git branch.
    #[arg(long, value_parser = clap::builder::NonEmptyStringValueParser::new())]
    branch: Option<String>,
    /// Only runs that this user started: `ann`, or `ann@laptop` for one host.
    #[arg(long, visible_alias = "by", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    user: Option<String>,
    /// Only runs that ended like this.
    #[arg(long, conflicts_with = "running")]
    result: Option<Ending>,
    /// Only runs that have not ended.
    #[arg(long)]
    running: bool,
    /// Only runs that started since then: a duration such as 12h or 7d, or a time.
    #[arg(long, value_name = "WHEN")]
    since: Option<String>,
    /// Only runs that started before then, in the same forms.
    #[arg(long, value_name = "WHEN")]
    until: Option<String>,
    /// Maximum number of runs.
    #[arg(long, default_value_t = 20, value_name = "N", value_parser = limit)]
    limit: usize,
}

/// How a run has ended. A cancelled run has no [`RunResult`], so the API selects it by its state.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum Ending {
    Passed,
    Failed,
    Incomplete,
    #[value(alias = "nothing_ran", alias = "nothing ran")]
    NothingRan,
    Cancelled,
}

impl Ending {
    fn result(self) -> Option<RunResult> {
        match self {
            Ending::Passed => Some(RunResult::Passed),
            Ending::Failed => Some(RunResult::Failed),
            Ending::Incomplete => Some(RunResult::Incomplete),
            Ending::NothingRan => Some(RunResult::NothingRan),
            Ending::Cancelled => None,
        }
    }
}

/// Which side applies the search.
#[derive(Clone, Copy)]
enum Searcher {
    Node,
    /// The node is too old to search, and sends all its runs.
    Command,
}

impl ListCommand {
    pub(super) async fn run(self) -> Result<u8, CliError> {
        let now = Timestamp::now();
        let search = self.search(now)?;
        let client = self.cluster.client()?;

        let page = match self.find(&client, &search, Searcher::Node).await {
            Err(CliError::Client(error))
                if error.code() == Some(api::ErrorCode::Validation) && !search.is_empty() =>
            {
                self.find(&client, &search, Searcher::Command).await?
            }
            answer => answer?,
        };
        if self.cluster.json {
            print::json(&page);
            return Ok(0);
        }

        let whole = whole_table(&page.runs);
        if whole.fits() {
            whole.print();
        } else {
            narrow_table(&page.runs, now).print();
        }
        Ok(0)
    }

    /// Collects the conditions that a [`RunSearch`] holds. A duration counts back from `now`.
    fn search(&self, now: Timestamp) -> Result<RunSearch, CliError> {
        let time_of = |flag: &str, when: Option<&str>| {
            let parsed = when.map(|text| parse_time(text, now)).transpose();
            parsed.map_err(|why| CliError::Usage(format!("{flag}: {why}")))
        };

        let mut search = RunSearch::default();
        search.branch.clone_from(&self.branch);
        search.user.clone_from(&self.user);
        search.result = self.result.and_then(Ending::result);
        search.since = time_of("--since", self.since.as_deref())?;
        search.until = time_of("--until", self.until.as_deref())?;

        if let Some((since, until)) = search.since.zip(search.until)
            && since >= until
        {
            return Err(CliError::Usage(format!("--since ({since:.0}) is not before --until ({until:.0})")));
        }
        note_zone(&Vec::from_iter(self.since.iter().chain(&self.until).map(String::as_str)));
        Ok(search)
    }

    /// Reads pages until it has found `--limit` runs, or there are no more.
    async fn find(
        &self,
        client: &Client,
        search: &RunSearch,
        searcher: Searcher,
    ) -> Result<RunPage, CliError> {
        let mut found = RunPage { runs: Vec::new(), next: None };
        loop {
            let before = found.next;
            let page = history_read::get(client, &self.path(search, searcher, before)).await?;
            search.add_matches(&mut found, page, self.limit);

            let has_older_page = found.next.is_some_and(|next| before.is_none_or(|before| next < before));
            if found.runs.len() == self.limit || !has_older_page {
                return Ok(found);
            }
        }
    }

    /// The request for one page of the runs whose numbers are below `before`.
    fn path(&self, search: &RunSearch, searcher: Searcher, before: Option<u64>) -> String {
        let state = if self.result == Some(Ending::Cancelled) {
            Some(RunState::Cancelled)
        } else {
            self.running.then_some(RunState::Running)
        };
        let (page_size, conditions) = match searcher {
            Searcher::Node => (self.limit, search.parameters()),
            Searcher::Command => (PAGE_MAX, Vec::new()),
        };

        // A node of any release that is asked for a name, even an empty one, also searches the runs in its history.
        let needs_history = matches!(searcher, Searcher::Command) || state == Some(RunState::Cancelled);
        let name = self.name.clone().or(needs_history.then(String::new));

        let optional = [
            ("project", self.project.clone()),
            ("name", name),
            ("state", state.map(|state| state.as_str().to_owned())),
            ("before", before.map(|run| run.to_string())),
        ];
        let given = optional.into_iter().filter_map(|(key, value)| Some((key, value?)));

        let mut path = format!("/api/runs?limit={page_size}");
        for (key, value) in given.chain(conditions) {
            path.push_str(&format!("&{key}={}", percent_encode(&value)));
        }
        path
    }
}

/// Parses a time, or a duration that means "this long before `now`".
fn parse_time(when: &str, now: Timestamp) -> Result<Timestamp, String> {
    if when == "now" {
        return Ok(now);
    }

    let time = match listener::time::duration_seconds(when) {
        Some(ago) => {
            i64::try_from(ago).ok().and_then(|ago| now.checked_sub(SignedDuration::from_secs(ago)).ok())
        }
        None => listener::time::parse(when.strip_suffix(" UTC").unwrap_or(when)),
    };
    time.ok_or_else(|| {
        format!("{when:?} is neither a duration such as 12h or 7d, nor a time such as {now:.0}")
    })
}

/// The table with every column, which pipes and wide terminals get.
fn whole_table(runs: &[RunRecord]) -> Table {
    // OUTCOME has any number of words, or none. So scripts count the columns before it from the left, and those
    // after it from the right. A new column must go directly after OUTCOME, where it changes neither count.
    let header = ["RUN", "NAME", "PROJECT", "STATE", "OUTCOME", "RESULT", "TOOK", "STARTED", "BY"];
    let result_column = 5;

    let rows = runs.iter().map(|run| {
        let cells = [
            number_of(run).to_string(),
            run.spec.name.clone(),
            print::or_dash(run.spec.project.as_ref()),
            run.state.as_str().to_owned(),
            outcome_summary(run),
            print::or_dash(run.result().map(RunResult::as_str)),
            print::result_time(elapsed_time(run)),
            run.started_at.to_string(),
            print::or_dash(run.spec.started_by.as_ref()),
        ];
        (tone(run), cells)
    });
    Table::new(header, result_column, rows)
}

/// The table for a narrow terminal. It has one column for state and result, and shortens the name, the start and the user.
fn narrow_table(runs: &[RunRecord], now: Timestamp) -> Table {
    let header = ["RUN", "NAME", "RESULT", "OUTCOME", "TOOK", "STARTED", "BY", "PROJECT"];
    let result_column = 2;

    let rows = runs.iter().map(|run| {
        let started_by = run.spec.started_by.as_deref().unwrap_or("-");
        let user = started_by.rsplit_once('@').map_or(started_by, |(user, _)| user);
        let cells = [
            number_of(run).to_string(),
            one_line(&run.spec.name, NARROW_NAME_CHARS),
            run.result().map_or(run.state.as_str(), RunResult::as_str).to_owned(),
            outcome_summary(run),
            Span::from(elapsed_time(run)).to_string(),
            ago(now.duration_since(run.started_at)),
            user.to_owned(),
            print::or_dash(run.spec.project.as_ref()),
        ];
        (tone(run), cells)
    });
    Table::new(header, result_column, rows)
}

/// Says in one unit how long ago something was, such as `3h ago`.
fn ago(age: SignedDuration) -> String {
    match age.as_mins() {
        ..1 => "now".to_owned(),
        minutes @ 1..120 => format!("{minutes}m ago"),
        120..2_880 => format!("{}h ago", age.as_hours()),
        _ => format!("{}d ago", age.as_hours() / 24),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;
    use std::io::{BufRead, BufReader, Write};

    #[derive(clap::Parser)]
    struct Program {
        #[command(flatten)]
        list: ListCommand,
    }

    fn command(options: &str) -> ListCommand {
        <Program as clap::Parser>::parse_from(["list"].into_iter().chain(options.split(' '))).list
    }

    /// A run's record. Ann has started runs 8, 4 and 2.
    fn finished_run(number: u64) -> serde_json::Value {
        let user = if [8, 4, 2].contains(&number) { "ann@laptop" } else { "bob@ci" };
        json!({
            "run": number, "spec": {"run_id": "r", "name": "n", "started_by": user}, "state": "finished",
            "outcomes": api::run::TestCounts::default(), "tasks": api::run::RunTasks::default(),
            "started_at": "2026-01-01T00:00:00Z",
        })
    }

    /// Starts a node that knows no search, and sends its runs 9 to 1 in pages of three.
    fn old_node() -> String {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap().to_string();

        std::thread::spawn(move || {
            for mut stream in listener.incoming().flatten() {
                let lines = BufReader::new(&stream).lines().map_while(Result::ok);
                let head = Vec::from_iter(lines.take_while(|line| !line.is_empty())).concat();

                let (status, body) = if head.contains("user=") {
                    (422, json!(api::Problem::new(api::ErrorCode::Validation, "unknown field `user`")))
                } else {
                    let before =
                        head.split_once("before=").map_or(10, |(_, rest)| rest[..1].parse().unwrap());
                    let runs = Vec::from_iter((before - 3..before).rev().map(finished_run));
                    (200, json!({"runs": runs, "next": (before > 4).then_some(before - 3)}))
                };
                let _ = write!(stream, "HTTP/1.0 {status} -\r\n\r\n{body}");
            }
        });
        address
    }

    #[tokio::test]
    async fn the_limit_applies_after_the_filter_even_if_the_node_can_not_search() {
        let client = Client::new([old_node()]).unwrap();
        let list = command("--user ann --limit 2");
        let search = list.search(Timestamp::now()).unwrap();

        assert!(list.find(&client, &search, Searcher::Node).await.is_err());
        let found = list.find(&client, &search, Searcher::Command).await.unwrap();
        assert_eq!(Vec::from_iter(found.runs.iter().map(number_of)), [8, 4]);
        assert_eq!(found.next, Some(4));
    }

    #[test]
    fn a_run_whose_tasks_have_ended_says_why_it_is_still_running() {
        let mut run: RunRecord = serde_json::from_value(finished_run(1)).unwrap();
        run.tasks.completed = 1;
        assert_eq!(outcome_summary(&run), "1 completed");

        run.state = RunState::Running;
        assert_eq!(outcome_summary(&run), "1 completed, open for more tasks");
    }

    #[test]
    fn a_time_is_given_as_a_date_or_as_an_age() {
        let now = "2026-03-02T00:00:00Z".parse().unwrap();
        let yesterday = "2026-03-01T00:00:00Z".parse().unwrap();
        for when in ["1d", "24h", "2026-03-01", "2026-03-01 00:00:00 UTC", "2026-03-01T09:00+09:00"] {
            assert_eq!(parse_time(when, now), Ok(yesterday), "{when}");
        }
        for wrong in ["", "7", "yesterday", "-1h", "7000000d"] {
            assert!(parse_time(wrong, now).is_err(), "{wrong}");
        }
        assert!(matches!(command("--since 1h --until 2h").search(now), Err(CliError::Usage(_))));
    }
}
