//! PURE. The list of tasks.
//!
//! A node keeps unfinished tasks in memory, but only the newest finished ones. So the list is made of parts that are
//! read one after another: the running and the pending tasks from memory, and then the finished ones from the history.

use super::PageModel;
use super::cluster_lookup::{ClusterLookup, NO_LIST};
use super::format::{LOCAL, grouped, query};
use super::tasks::task_rows;
use api::history::ResultCounts;
use api::task::{TaskPage, TaskRecord, TaskState};
use web::listings::{Choice, Entry, Tasks};
use web::pages::{NavSection, TasksPage};

/// The page sizes that the reader can choose, in rows.
pub const LIMITS: [usize; 4] = [25, 50, 100, 200];
/// The page size if the URL gives none.
pub const DEFAULT_LIMIT: usize = 50;
/// Where a node counts the finished tasks in its history.
pub const COUNTS_PATH: &str = "/api/results/counts?consistency=local";
/// A page that reads the history is fetched less often than one that reads memory.
const HISTORY_POLL_SECONDS: u64 = 5;

/// A part of the list, which one request reads.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Part {
    #[default]
    Running,
    Pending,
    Finished,
    /// The only part of a list that is filtered by worker or by an unfinished state. The history can't be searched by
    /// worker, and has no unfinished tasks.
    Memory,
}

impl Part {
    /// The value of `from` in the address of a page that begins in this part.
    fn as_str(self) -> &'static str {
        match self {
            Part::Running | Part::Memory => "",
            Part::Pending => "pending",
            Part::Finished => "record",
        }
    }

    /// Parses the value of `from`. An unknown value means the first part.
    pub fn named(name: &str) -> Part {
        [Part::Pending, Part::Finished].into_iter().find(|part| part.as_str() == name).unwrap_or_default()
    }
}

/// Where a page begins.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Cursor {
    pub part: Part,
    /// The node's cursor within that part; empty at its beginning.
    pub after: String,
}

/// Which tasks are wanted, from the query string.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TaskQuery {
    /// Only in this state.
    pub state: Option<TaskState>,
    /// Only of this type.
    pub kind: String,
    /// Only tasks whose current or last attempt is on this worker.
    pub worker: String,
    pub start: Cursor,
    pub limit: usize,
}

/// One page of the list.
#[derive(Debug, Clone, Default)]
pub struct TaskList {
    pub tasks: Vec<TaskRecord>,
    pub next: Option<Cursor>,
}

impl TaskList {
    /// Appends a node's answer for one part.
    pub fn add(&mut self, part: Part, page: TaskPage) {
        // A task that changed its state between two requests is in both answers. Keep only its newer record.
        self.tasks.retain(|known| {
            !page
                .tasks
                .iter()
                .any(|task| task.task_id == known.task_id && task.created_at == known.created_at)
        });
        self.tasks.extend(page.tasks);
        self.next = page.next.map(|after| Cursor { part, after });
    }
}

impl TaskQuery {
    /// The parts from which this page may be filled, in order. The first starts at the query's cursor, and each later
    /// part at its own beginning.
    pub fn parts(&self) -> Vec<Cursor> {
        let mut parts = match self.state {
            _ if !self.worker.is_empty() => vec![Part::Memory],
            Some(state) if state.is_final() => vec![Part::Finished],
            Some(_) => vec![Part::Memory],
            None => vec![Part::Running, Part::Pending, Part::Finished],
        };
        // Skip the parts that earlier pages have shown.
        if parts.len() > 1 {
            parts.retain(|part| *part >= self.start.part);
        }

        // `take` gives the cursor to the first part, and leaves an empty one for the later parts.
        let mut after = self.start.after.clone();
        parts.into_iter().map(|part| Cursor { part, after: std::mem::take(&mut after) }).collect()
    }

    /// The coordinator's API path that lists `limit` tasks from this cursor on.
    pub fn path(&self, cursor: &Cursor, limit: usize) -> String {
        let (route, state) = match cursor.part {
            Part::Running => ("/api/tasks", Some(TaskState::Running)),
            Part::Pending => ("/api/tasks", Some(TaskState::Pending)),
            Part::Finished => ("/api/results", self.state),
            Part::Memory => ("/api/tasks", self.state),
        };
        let limit = limit.to_string();
        let fields = [
            ("status", state.map_or("", TaskState::as_str)),
            ("type", &self.kind),
            ("worker", &self.worker),
            ("limit", &limit),
            ("after", &cursor.after),
            ("order", "newest"),
            LOCAL,
        ];
        format!("{route}{}", query(&fields))
    }

    /// Whether the list is filtered by type or worker. The nodes count tasks only by state, so the length of such a
    /// list is not known.
    pub fn is_narrowed(&self) -> bool {
        !self.kind.is_empty() || !self.worker.is_empty()
    }

    /// The address of the monitor's page that lists these tasks.
    fn href(&self) -> String {
        let limit = if self.limit == DEFAULT_LIMIT { String::new() } else { self.limit.to_string() };
        let fields = [
            ("status", self.state.map_or("", TaskState::as_str)),
            ("type", &self.kind),
            ("worker", &self.worker),
            ("limit", &limit),
            ("from", self.start.part.as_str()),
            ("after", &self.start.after),
        ];
        format!("/tasks{}", query(&fields))
    }

    /// The query for the first page of the tasks in `state`, with the other filters unchanged.
    fn with_state(&self, state: Option<TaskState>) -> TaskQuery {
        TaskQuery { state, start: Cursor::default(), ..self.clone() }
    }
}

/// A page of tasks. `stored` has the numbers of finished tasks, and is `None` if no node counted them.
pub fn tasks_page(
    model: &PageModel,
    wanted: &TaskQuery,
    asked: &ClusterLookup<TaskList>,
    stored: Option<&ResultCounts>,
) -> TasksPage {
    let is_first = wanted.start == Cursor::default();
    let is_filtered = wanted.state.is_some() || wanted.is_narrowed();
    let (empty, empty_hint) = match asked.value() {
        None => (NO_LIST, ""),
        Some(_) if !is_first => ("There are no more tasks", ""),
        Some(_) if is_filtered => ("No task matches", ""),
        Some(_) => ("No tasks yet", "Start some with `holdfast test` or `holdfast submit`."),
    };
    let order = match wanted.state {
        _ if !wanted.worker.is_empty() => {
            "A worker's current and most recent tasks. Older ones are not listed by worker."
        }
        Some(_) => "The newest first.",
        None => "Running tasks come first, then pending and finished ones, each with the newest first.",
    };

    let next = asked.value().and_then(|list| list.next.clone());
    let limit_entry =
        |n: usize| Entry { value: n.to_string(), name: n.to_string(), chosen: n == wanted.limit };
    let tasks = Tasks {
        order,
        states: state_filters(model, wanted, stored),
        state: wanted.state.map_or("", TaskState::as_str).to_owned(),
        kind: wanted.kind.clone(),
        worker: wanted.worker.clone(),
        limits: LIMITS.map(limit_entry).into(),
        source: asked.source_notice(model),
        rows: asked.value().map(|list| task_rows(model, &list.tasks)).unwrap_or_default(),
        empty,
        empty_hint,
        first: (!is_first).then(|| wanted.with_state(wanted.state).href()),
        next: next.map(|start| TaskQuery { start, ..wanted.clone() }.href()),
    };

    let mut frame = super::polling_frame(model, "Tasks", NavSection::Tasks);
    if wanted.parts().iter().any(|cursor| cursor.part == Part::Finished) {
        frame.poll_seconds = HISTORY_POLL_SECONDS;
        frame.refresh_seconds = Some(HISTORY_POLL_SECONDS);
    }
    TasksPage { frame, tasks }
}

/// The links that filter the list by state, each with its number of tasks if that is known.
fn state_filters(model: &PageModel, wanted: &TaskQuery, stored: Option<&ResultCounts>) -> Vec<Choice> {
    let count_in_state = |state: TaskState| {
        let counts = if state.is_final() { &stored?.tasks } else { &model.view.work.as_ref()?.tasks };
        Some(counts.get(&state).copied().unwrap_or(0))
    };
    let list_length = |state: Option<TaskState>| -> Option<u64> {
        match state {
            _ if wanted.is_narrowed() => None,
            None => TaskState::ALL.into_iter().map(count_in_state).sum(),
            // A node lists assigned tasks among the running ones.
            Some(TaskState::Running) => {
                Some(count_in_state(TaskState::Running)? + count_in_state(TaskState::Assigned)?)
            }
            Some(state) => count_in_state(state),
        }
    };

    let choice = |state: Option<TaskState>| Choice {
        name: program::capital(state.map_or("all", TaskState::as_str)),
        count: list_length(state).map(grouped).unwrap_or_default(),
        href: wanted.with_state(state).href(),
        chosen: wanted.state == state,
    };
    // The list of running tasks includes the assigned ones, so Assigned has a link only while it is chosen.
    let offered = TaskState::ALL
        .into_iter()
        .filter(|state| *state != TaskState::Assigned || wanted.state == Some(*state));
    std::iter::once(None).chain(offered.map(Some)).map(choice).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pages::tests::{answered, seen};
    use serde_json::json;

    fn paths(wanted: &TaskQuery) -> Vec<String> {
        let path = |cursor: &Cursor| wanted.path(cursor, 9).replace("&order=newest&consistency=local", "");
        wanted.parts().iter().map(path).collect()
    }

    #[test]
    fn finished_tasks_come_from_the_history_after_the_unfinished_ones() {
        let start = Cursor { part: Part::Pending, after: "17".into() };
        let later_page = TaskQuery { start, ..TaskQuery::default() };
        assert_eq!(
            paths(&later_page),
            ["/api/tasks?status=pending&limit=9&after=17", "/api/results?limit=9"]
        );

        let failed = TaskQuery { state: Some(TaskState::Failed), ..TaskQuery::default() };
        assert_eq!(paths(&failed), ["/api/results?status=failed&limit=9"]);
        let of_worker = TaskQuery { worker: "w".into(), ..failed };
        assert_eq!(paths(&of_worker), ["/api/tasks?status=failed&worker=w&limit=9"]);
    }

    #[test]
    fn a_count_is_the_length_of_its_list_or_is_left_out() {
        let stored: ResultCounts = serde_json::from_value(json!({"tasks": {"completed": 20_000}})).unwrap();
        let count = |name: &str, wanted: &TaskQuery, stored| {
            let page = tasks_page(&seen(), wanted, &answered(TaskList::default()), stored);
            page.tasks.states.into_iter().find(|choice| choice.name == name).unwrap().count
        };

        let all = TaskQuery::default();
        assert_eq!(count("Completed", &all, Some(&stored)), "20,000");
        assert_eq!(count("Failed", &all, Some(&stored)), "0");
        assert_eq!(count("Completed", &all, None), "", "an older node can't count its history");
        assert_eq!(count("All", &all, None), "");
        assert_eq!(count("Completed", &TaskQuery { kind: "build".into(), ..all }, Some(&stored)), "");
    }
}
