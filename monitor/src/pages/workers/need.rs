//! PURE. Answers "do we need more workers?" with a sentence for each pool, and charts the evidence.
//!
//! Invariant: only tasks that wait for a slot lead to a yes, and a no needs measurements.

use super::{PoolHistory, WorkerQuery, load_of};
use crate::history::pools::{NOTABLE_WAIT_MS, Need, PoolUse, points};
use crate::history::{Answer, metric};
use crate::pages::charts::Columns;
use crate::pages::cluster_lookup::{ClusterLookup, LookupFailure};
use crate::pages::format::{counted, grouped, moment};
use crate::pages::{PageModel, Range, Subject};
use api::pool::{MAX_POOLS, PoolLoad, Pools, WaitingTasks};
use std::collections::{BTreeMap, BTreeSet};
use triage::evidence::report::{Span, shorten};
use triage::workers::{ListedWorker, WorkerFilter};
use web::charts::{Charts, NoCharts, RangePicker};
use web::fragments::{Mark, Tone};
use web::trend::Trend;
use web::workers::{NeedSection, PoolRow};

/// The most characters of what tasks require, in a sentence.
const REQUIREMENT_CHARS: usize = 120;

/// The answer for one pool.
#[derive(Debug, PartialEq)]
pub(super) struct Verdict {
    /// `None` if there is no evidence.
    pub(super) need: Option<Need>,
    pub(super) sentence: String,
}

pub(super) fn section(
    model: &PageModel,
    wanted: &WorkerQuery,
    all: &[ListedWorker<'_>],
    pools: &ClusterLookup<Pools>,
    past: &Result<PoolHistory, String>,
) -> NeedSection {
    let history = past.as_ref().ok().map(|past| &past.of_each);
    let uses: BTreeMap<&str, PoolUse> = history.map(PoolUse::of_each).unwrap_or_default();

    // The waiting tasks of this moment say nothing about a past range, or about the workers while none can get a task.
    let is_about_now = wanted.range.is_live() && model.view.leader.is_some();
    let present = pools.value().filter(|pools| is_about_now && !pools.maintenance);

    let mut rows = Vec::new();
    let names =
        BTreeSet::from_iter(all.iter().map(|worker| worker.pool.as_str()).chain(uses.keys().copied()));
    for name in names {
        let usage = uses.get(name);
        let mut verdict = judge(present.and_then(|pools| pools.pools.get(name)), usage);
        if verdict.need == Some(Need::NotSlots) {
            verdict.sentence = format!("{} {}", verdict.sentence, other_causes(all, name));
        }
        let load = load_of(all.iter().filter(|worker| worker.pool == name));
        // A pool is also absent if its workers now count under another name, such as `other`.
        let is_present = all.iter().any(|worker| worker.pool == name);
        let of_pool = WorkerFilter { pool: name.to_owned(), ..WorkerFilter::default() };

        let rank = (verdict.need.unwrap_or(Need::Enough), std::cmp::Reverse(load.slots));
        let row = PoolRow {
            name: name.to_owned(),
            href: wanted.with_filter(of_pool).href() + "#over-time",
            is_chosen: wanted.filter.pool == name,
            size: if is_present { size(&load) } else { "Known only from the history".to_owned() },
            answer: mark(verdict.need),
            sentence: verdict.sentence,
            used: usage.and_then(|usage| usage.used_percent).map_or("–".to_owned(), percent),
            used_trend: history.and_then(|history| used_trend(history, name)),
            longest_wait: usage.map_or("–".to_owned(), |usage| span(longest_wait_ms(usage))),
            wait_trend: history.and_then(|history| wait_trend(history, name)),
        };
        rows.push((rank, row));
    }
    rows.sort_by_key(|(rank, _)| *rank);

    // A long range also has the pools that have gone since.
    let mut notes = Vec::from_iter(past.as_ref().ok().and_then(|past| evidence_note(model, &past.charted)));
    if rows.len() > MAX_POOLS {
        let hidden = counted((rows.len() - MAX_POOLS) as u64, "further pool");
        notes.push(format!("Not shown: {hidden}, whose need was no greater."));
        rows.truncate(MAX_POOLS);
    }

    NeedSection {
        picker: picker(wanted),
        warnings: warning(pools, present).into_iter().collect(),
        pools: rows.into_iter().map(|(_, row)| row).collect(),
        notes,
    }
}

/// Judges a pool by the tasks that wait for it now, and by its recorded use.
pub(super) fn judge(present: Option<&PoolLoad>, usage: Option<&PoolUse>) -> Verdict {
    let verdict = |need: Need, sentence: String| Verdict { need: Some(need), sentence };
    let is_notable = |waiting: &WaitingTasks| waiting.longest_ms as f64 >= NOTABLE_WAIT_MS;
    let recorded_need = usage.map(PoolUse::need);
    let first_step = match present.map_or(0, |load| load.missing_workers) {
        0 => String::new(),
        missing => format!(", but first bring back {}", counted(missing, "held or lost worker")),
    };

    if let Some(load) = present {
        let for_slot = &load.waiting_for_slot;
        if load.slots == 0 && for_slot.tasks > 0 {
            let sentence =
                format!("No worker is in service, and {}: start one{first_step}.", waits(for_slot));
            return verdict(Need::More, sentence);
        }
        if is_notable(for_slot) && recorded_need != Some(Need::More) {
            let sentence = format!(
                "Right now, {} for a slot: more workers in this pool would help{first_step}.",
                waits(for_slot)
            );
            return verdict(Need::MoreAtPeaks, sentence);
        }

        let has_lacked_slots = matches!(recorded_need, Some(Need::More | Need::MoreAtPeaks));
        if is_notable(&load.waiting_otherwise) && !has_lacked_slots {
            let sentence = format!("Although slots are free, {}.", waits(&load.waiting_otherwise));
            return verdict(Need::NotSlots, sentence);
        }
    }

    let Some(usage) = usage else {
        return Verdict { need: None, sentence: "No waiting time was recorded in this range.".to_owned() };
    };
    let full = percent(usage.full_percent);
    let for_slot = span(usage.longest_wait_for_slot_ms);
    let sentence = match usage.need() {
        Need::More => format!(
            "Tasks waited for a slot {full} of the time, for up to {for_slot}: more workers in this pool would help{first_step}."
        ),
        Need::MoreAtPeaks => format!(
            "Tasks waited up to {for_slot} for a slot, but only {full} of the time: more workers in this pool would help only then."
        ),
        Need::NotSlots => {
            format!("Tasks waited up to {} although slots were free.", span(usage.longest_other_wait_ms))
        }
        Need::Enough => enough(usage),
    };
    verdict(usage.need(), sentence)
}

/// What tasks can wait for while their pool has free slots. The history does not record which it was.
fn other_causes(all: &[ListedWorker<'_>], pool: &str) -> String {
    let members = all.iter().filter(|worker| worker.pool == pool);
    let resources = BTreeSet::from_iter(members.flat_map(|worker| worker.record.resources.keys()));
    if resources.is_empty() {
        return "Look for a resource or a particular worker that the tasks need.".to_owned();
    }

    let names = Vec::from_iter(resources.iter().map(|name| format!("“{name}”"))).join(" or ");
    let names = shorten(&names, REQUIREMENT_CHARS);
    format!("The likely cause is too little of the resource {names}, or else a wait for a particular worker.")
}

fn enough(usage: &PoolUse) -> String {
    let longest_ms = longest_wait_ms(usage);
    let waits = if longest_ms > 0.0 {
        format!("The longest wait was {}", span(longest_ms))
    } else {
        "No task was seen waiting".to_owned()
    };
    match usage.used_percent {
        Some(used) => format!("{waits}, and {} of the slots were in use on average.", percent(used)),
        None => format!("{waits}, and no worker was in service."),
    }
}

fn longest_wait_ms(usage: &PoolUse) -> f64 {
    usage.longest_wait_for_slot_ms.max(usage.longest_other_wait_ms)
}

/// `12 tasks have waited up to 28 s (the oldest needs gpu=a100)`.
fn waits(waiting: &WaitingTasks) -> String {
    let time = span(waiting.longest_ms as f64);
    let needs = shorten(waiting.requirement.as_deref().unwrap_or("any worker"), REQUIREMENT_CHARS);
    match waiting.tasks {
        1 => format!("1 task has waited {time} (it needs {needs})"),
        tasks => format!("{} tasks have waited up to {time} (the oldest needs {needs})", grouped(tasks)),
    }
}

fn span(ms: f64) -> String {
    Span(ms / 1_000.0).to_string()
}

fn percent(value: f64) -> String {
    if value > 0.0 && value < 1.0 { "under 1 %".to_owned() } else { format!("{value:.0} %") }
}

fn mark(need: Option<Need>) -> Mark {
    match need {
        Some(Need::More) => Mark::new(Tone::Warn, "Yes"),
        Some(Need::MoreAtPeaks) => Mark::new(Tone::Warn, "At peaks"),
        Some(Need::NotSlots) => Mark::new(Tone::Warn, "Not for slots"),
        Some(Need::Enough) => Mark::new(Tone::Good, "No"),
        None => Mark::new(Tone::Idle, "Unknown"),
    }
}

fn size(load: &PoolLoad) -> String {
    if load.workers == 0 {
        return "No worker in service now".to_owned();
    }
    let workers = counted(load.workers, "worker");
    format!("{workers}, {} of {} in use now", grouped(load.used_slots), counted(load.slots, "slot"))
}

/// What the reader must know beside the pools' answers.
fn warning(lookup: &ClusterLookup<Pools>, present: Option<&Pools>) -> Option<Mark> {
    if matches!(lookup.outcome, Err(LookupFailure::Unsupported)) {
        let text = "The nodes run a release that does not measure the waiting time of pools. Upgrade them for an answer.";
        return Some(Mark::new(Tone::Idle, text));
    }
    if lookup.value().is_some_and(|pools| pools.maintenance) {
        return Some(Mark::new(
            Tone::Idle,
            "In maintenance, tasks wait on purpose. That time does not count here.",
        ));
    }

    let unmet = &present?.unmet;
    (unmet.tasks > 0).then(|| {
        let text = format!(
            "{} for a requirement that no worker meets. No pool below can take such a task, however many \
             workers it gets: correct the requirement, or start a new kind of worker that meets it.",
            waits(unmet)
        );
        Mark::new(Tone::Warn, text)
    })
}

/// Says which time the answers rest on, which may be less than the chosen range.
fn evidence_note(model: &PageModel, answer: &Answer) -> Option<String> {
    let times = Columns::of(answer).times;
    let [from, to] = [times.first()?, times.last()?].map(|at| moment(*at, model.view.at).text);
    Some(format!("Judged by the measurements from {from} to {to} UTC."))
}

/// One metric of a pool at each of the times at which any pool was measured, so that all trend lines share their axis.
fn aligned(history: &Answer, pool: &str, metric: &metric::Metric) -> Vec<Option<f64>> {
    let own = points(history, Some(pool), metric);
    let at_same_time = |of_all: &crate::history::Point| {
        let nth = own.binary_search_by_key(&of_all.at, |point| point.at).ok()?;
        Some(own[nth].mean)
    };
    points(history, None, metric).iter().map(at_same_time).collect()
}

fn used_trend(history: &Answer, pool: &str) -> Option<Trend> {
    let used = aligned(history, pool, &metric::POOL_USED);
    let slots = aligned(history, pool, &metric::POOL_SLOTS);
    let share = |(used, slots): (Option<f64>, Option<f64>)| Some(100.0 * used? / slots?.max(1.0));
    let values = Vec::from_iter(used.into_iter().zip(slots).map(share));
    Trend::up_to(100.0, &values, "The share of the slots in use, over time")
}

fn wait_trend(history: &Answer, pool: &str) -> Option<Trend> {
    let for_slot = aligned(history, pool, &metric::POOL_SLOT_WAIT);
    let otherwise = aligned(history, pool, &metric::POOL_OTHER_WAIT);
    let longer = |(for_slot, otherwise): (Option<f64>, Option<f64>)| Some(f64::max(for_slot?, otherwise?));
    let values = Vec::from_iter(for_slot.into_iter().zip(otherwise).map(longer));
    Trend::up_to(NOTABLE_WAIT_MS, &values, "The longest wait, over time")
}

/// The range picker, which keeps the page's filter.
fn picker(wanted: &WorkerQuery) -> RangePicker {
    let mut picker = wanted.range.picker("/workers");
    for choice in &mut picker.ranges {
        let range = Range::named(&choice.name).unwrap_or_default();
        choice.href = WorkerQuery { range, ..wanted.clone() }.href();
    }
    picker.kept_fields = wanted.fields_except(&["range", "from", "to"]);
    picker
}

/// The charts of the chosen pool, or of all pools together.
pub(super) fn charts(model: &PageModel, wanted: &WorkerQuery, past: &Result<PoolHistory, String>) -> Charts {
    let of_chosen = |past: &PoolHistory| {
        let mut answer = past.charted.clone();
        answer.series.retain(|series| series.node.as_deref().unwrap_or_default() == wanted.filter.pool);
        // The charts would take a pool's name for that of a node.
        answer.series.iter_mut().for_each(|series| series.node = None);
        answer
    };
    let answer = past.as_ref().map(of_chosen).map_err(String::clone);

    if answer.as_ref().is_ok_and(|answer| answer.series.is_empty()) {
        let hint = "The monitor records the pools while the cluster has a leader, is not in maintenance, and runs a \
                    release that measures them.";
        let no_charts = NoCharts { title: "Nothing was recorded in this time", hint: hint.to_owned() };
        return Charts { no_charts: Some(no_charts), ..Charts::default() };
    }
    crate::pages::charts::charts(model, Subject::Workers, wanted.range, &answer)
}
