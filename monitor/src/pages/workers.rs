//! PURE. The Workers page, with its totals and its list, and the page of one worker.
//!
//! Invariant: the size of a page does not depend on the number of workers or pools.

mod need;
mod row;

use super::cluster_lookup::{ClusterLookup, NO_LIST};
use super::format::{counted, grouped, percent_of, query};
use super::{PageModel, Range};
use crate::history::Answer;
use api::outcome::WorkerOutcomes;
use api::pool::{PoolLoad, Pools};
use api::worker::WorkerList;
use std::collections::BTreeSet;
use triage::evidence::report::Span;
use triage::workers::{ListedWorker, StateFilter, WorkerFilter, WorkerHealth};
use web::components::KeyFigure;
use web::fragments::{Mark, Tone};
use web::listings::{Choice, Entry};
use web::pages::NavSection;
use web::workers::{WorkerPage, Workers, WorkersPage};

/// How many workers one page of the list has.
const PAGE_ROWS: usize = 50;

pub(super) fn worker_href(id: &str) -> String {
    format!("/workers/{}", program::percent_encode(id))
}

/// What the address of the Workers page asks for.
#[derive(Debug, Clone)]
pub struct WorkerQuery {
    pub filter: WorkerFilter,
    /// The page of the list, counted from 1.
    pub page: usize,
    pub range: Range,
}

impl Default for WorkerQuery {
    fn default() -> Self {
        WorkerQuery { filter: WorkerFilter::default(), page: 1, range: Range::default() }
    }
}

impl WorkerQuery {
    /// The fields of the address, without those that have their default value.
    fn fields(&self) -> Vec<(&'static str, String)> {
        let mut fields = vec![
            ("state", self.filter.state.map_or("", StateFilter::as_str).to_owned()),
            ("pool", self.filter.pool.clone()),
            ("q", self.filter.text.clone()),
        ];
        if self.page > 1 {
            fields.push(("page", self.page.to_string()));
        }
        if self.range != Range::default() {
            fields.extend(self.range.fields());
        }
        fields.retain(|(_, value)| !value.is_empty());
        fields
    }

    /// The fields that a form must pass on, if it has inputs for those in `own`.
    fn fields_except(&self, own: &[&str]) -> Vec<(&'static str, String)> {
        self.fields().into_iter().filter(|(name, _)| !own.contains(name)).collect()
    }

    fn href(&self) -> String {
        let fields = self.fields();
        let fields = Vec::from_iter(fields.iter().map(|(name, value)| (*name, value.as_str())));
        format!("/workers{}", query(&fields))
    }

    /// The address that opens the page at its list.
    fn list_href(&self) -> String {
        self.href() + "#list"
    }

    /// The first page of the list with another filter.
    fn with_filter(&self, filter: WorkerFilter) -> WorkerQuery {
        WorkerQuery { filter, page: 1, range: self.range }
    }
}

/// What the nodes say about the workers. Nodes of earlier releases have only the list.
#[derive(Debug)]
pub struct WorkerSources {
    pub list: ClusterLookup<WorkerList>,
    pub outcomes: ClusterLookup<WorkerOutcomes>,
    pub pools: ClusterLookup<Pools>,
}

impl WorkerSources {
    /// All workers, the troubled ones first.
    fn listed(&self, model: &PageModel) -> Vec<ListedWorker<'_>> {
        let Some(list) = self.list.value() else { return Vec::new() };
        triage::workers::list(
            &list.workers,
            model.view.work_health(),
            self.outcomes.value(),
            self.pools.value(),
        )
    }
}

/// The recorded load of the pools.
#[derive(Debug)]
pub struct PoolHistory {
    /// The series of all pools together, and those of the chosen pool.
    pub charted: Answer,
    /// The series of every pool, in fewer steps.
    pub of_each: Answer,
}

pub fn workers_page(
    model: &PageModel,
    wanted: &WorkerQuery,
    sources: &WorkerSources,
    past: &Result<PoolHistory, String>,
) -> WorkersPage {
    let all = sources.listed(model);
    let mut frame = super::polling_frame(model, "Workers", NavSection::Workers);
    frame.poll_seconds = super::poll_seconds(wanted.range);

    WorkersPage {
        frame,
        warning: service_warning(&all),
        totals: if all.is_empty() { Vec::new() } else { totals(wanted, &all, sources.pools.value()) },
        need: need::section(model, wanted, &all, &sources.pools, past),
        charts: need::charts(model, wanted, past),
        workers: list(model, wanted, &all, sources),
    }
}

/// The page of one worker. `None` if it is not in the list.
pub fn worker_page(model: &PageModel, id: &str, sources: &WorkerSources) -> Option<WorkerPage> {
    let worker = sources.listed(model).into_iter().find(|worker| worker.record.worker_id == id)?;
    let row = row::in_full(model, &worker);
    let of_pool = WorkerFilter { pool: worker.pool.clone(), ..WorkerFilter::default() };

    Some(WorkerPage {
        frame: super::polling_frame(model, &row.id, NavSection::Workers),
        source: sources.list.source_notice(model),
        facts: row::facts(model, worker.record),
        tasks_href: format!("/tasks{}", query(&[("worker", id)])),
        pool_href: WorkerQuery::default().with_filter(of_pool).href(),
        pool: worker.pool,
        has_outcomes: sources.outcomes.value().is_some(),
        worker: row,
    })
}

/// The workers and slots of these workers. The list does not show which tasks wait.
fn load_of<'a, 'w: 'a>(workers: impl Iterator<Item = &'a ListedWorker<'w>>) -> PoolLoad {
    let mut load = PoolLoad::default();
    for worker in workers {
        let record = worker.record;
        load.add_worker(record.state, record.slots, record.running, worker.health == WorkerHealth::Replaced);
    }
    load
}

/// Warns if there are workers, but none of them takes tasks.
fn service_warning(all: &[ListedWorker<'_>]) -> Option<Mark> {
    let text = "No worker is in service, so new tasks will wait. Start one with `holdfast worker` on a host that can \
                run your tasks, or bring back one from the list below.";
    (!all.is_empty() && load_of(all.iter()).workers == 0).then(|| Mark::new(Tone::Warn, text))
}

/// The present figures of all workers, whatever the filter.
fn totals(wanted: &WorkerQuery, all: &[ListedWorker<'_>], pools: Option<&Pools>) -> Vec<KeyFigure> {
    let load = load_of(all.iter());
    let in_service = KeyFigure::new("Workers in service", grouped(load.workers))
        .unit(format!("of {}", grouped(all.len() as u64)));
    let slots = KeyFigure::new("Slots in use", grouped(load.used_slots))
        .unit(format!("of {}", grouped(load.slots)))
        .note(format!("{} %", percent_of(load.used_slots, load.slots)));

    let troubled_count = all.iter().filter(|worker| worker.health.is_troubled()).count() as u64;
    let only_troubled = WorkerFilter { state: Some(StateFilter::Troubled), ..WorkerFilter::default() };
    let troubled = KeyFigure::new("Troubled workers", grouped(troubled_count))
        .tone(if troubled_count > 0 { Tone::Warn } else { Tone::Idle })
        .note("bad, held, lost or failing")
        .href(wanted.with_filter(only_troubled).list_href());

    vec![in_service, slots, waiting_figure(pools), troubled]
}

fn waiting_figure(pools: Option<&Pools>) -> KeyFigure {
    const LABEL: &str = "Tasks waiting";
    let Some(pools) = pools else { return KeyFigure::new(LABEL, "–").note("not reported") };
    if pools.maintenance {
        return KeyFigure::new(LABEL, "–").note("not counted in maintenance");
    }

    let groups = [&pools.total.waiting_for_slot, &pools.total.waiting_otherwise, &pools.unmet];
    let tasks: u64 = groups.iter().map(|group| group.tasks).sum();
    let longest_ms = groups.iter().map(|group| group.longest_ms).max().unwrap_or(0);

    let figure = KeyFigure::new(LABEL, grouped(tasks)).href("/tasks?status=pending");
    if tasks == 0 { figure } else { figure.note(format!("for up to {}", Span(longest_ms as f64 / 1_000.0))) }
}

/// One page of the workers that match the filter.
fn list(
    model: &PageModel,
    wanted: &WorkerQuery,
    all: &[ListedWorker<'_>],
    sources: &WorkerSources,
) -> Workers {
    // Each state's link counts the workers that match the rest of the filter.
    let any_state = WorkerFilter { state: None, ..wanted.filter.clone() };
    let candidates = Vec::from_iter(all.iter().filter(|worker| any_state.matches(worker)));
    let in_state = |state: Option<StateFilter>| {
        Vec::from_iter(candidates.iter().copied().filter(|worker| state.is_none_or(|it| it.matches(worker))))
    };
    let has_list = sources.list.value().is_some();
    let choice = |state: Option<StateFilter>| Choice {
        name: program::capital(state.map_or("all", StateFilter::as_str)),
        count: if has_list { grouped(in_state(state).len() as u64) } else { String::new() },
        href: wanted.with_filter(WorkerFilter { state, ..any_state.clone() }).list_href(),
        chosen: state == wanted.filter.state,
    };

    // A list may have shrunk since its address was made. Its last page then stands in for the later ones.
    let matching = in_state(wanted.filter.state);
    let last_page = matching.len().div_ceil(PAGE_ROWS).max(1);
    let page = wanted.page.clamp(1, last_page);
    let page_href = |page: usize| WorkerQuery { page, ..wanted.clone() }.list_href();
    let skipped = (page - 1) * PAGE_ROWS;
    let shown = matching.iter().skip(skipped).take(PAGE_ROWS);
    let rows = Vec::from_iter(shown.map(|worker| row::in_list(model, worker)));

    let [first, last, count] = [skipped + 1, skipped + rows.len(), matching.len()].map(|n| grouped(n as u64));
    let (empty, empty_hint) = empty_list(wanted, has_list, all.len() as u64);
    Workers {
        states: std::iter::once(None).chain(StateFilter::all().map(Some)).map(choice).collect(),
        pools: pool_entries(all, &wanted.filter.pool),
        text: wanted.filter.text.clone(),
        kept_fields: wanted.fields_except(&["pool", "q", "page"]),
        source: sources.list.source_notice(model),
        rows,
        position: (last_page > 1).then(|| format!("{first} to {last} of {count}, the troubled ones first")),
        previous: (page > 1).then(|| page_href(page - 1)),
        next: (page < last_page).then(|| page_href(page + 1)),
        empty,
        empty_hint,
        automatic_hold: row::automatic_hold(model),
    }
}

/// The text and the hint that stand in for an empty list.
fn empty_list(wanted: &WorkerQuery, has_list: bool, registered: u64) -> (String, &'static str) {
    if !has_list {
        return (NO_LIST.to_owned(), "");
    }
    if registered == 0 {
        return (
            "No workers yet".to_owned(),
            "Start one with `holdfast worker` on a host that can run your tasks.",
        );
    }

    let workers = counted(registered, "worker");
    match &wanted.filter {
        WorkerFilter { state: Some(state), pool, text } if pool.is_empty() && text.is_empty() => {
            (format!("None of {workers} is {}", state.as_str()), "")
        }
        _ => (format!("None of {workers} matches the filter"), ""),
    }
}

/// The options of the filter by pool. The chosen pool is among them even if it has no worker now.
fn pool_entries(all: &[ListedWorker<'_>], chosen: &str) -> Vec<Entry> {
    let names = BTreeSet::from_iter(all.iter().map(|worker| worker.pool.as_str()).chain(["", chosen]));
    let entry = |name: &str| Entry {
        value: name.to_owned(),
        name: if name.is_empty() { "All pools" } else { name }.to_owned(),
        chosen: name == chosen,
    };
    names.into_iter().map(entry).collect()
}

#[cfg(test)]
mod tests;
