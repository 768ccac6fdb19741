//! The Workers page, and the page of one worker.

use crate::charts::{Charts, RangePicker};
use crate::components::KeyFigure;
use crate::fragments::{Button, Fact, Mark};
use crate::listings::{Choice, Entry, Source};
use crate::pages::Frame;
use crate::trend::Trend;
use askama::Template;

/// The totals, the pools and the list of workers.
#[derive(Debug, Clone, Template)]
#[template(path = "workers_page.html")]
pub struct WorkersPage {
    pub frame: Frame,
    /// Set if there are workers, but none is in service.
    pub warning: Option<Mark>,
    /// Empty if there are no workers.
    pub totals: Vec<KeyFigure>,
    pub need: NeedSection,
    /// The charts of the chosen pool, or of all pools together.
    pub charts: Charts,
    pub workers: Workers,
}

/// The answer to "do we need more workers?".
#[derive(Debug, Clone)]
pub struct NeedSection {
    pub picker: RangePicker,
    /// What concerns no single pool, such as tasks that no worker could take.
    pub warnings: Vec<Mark>,
    /// The pools, those in need first.
    pub pools: Vec<PoolRow>,
    pub notes: Vec<String>,
}

/// A pool, with its answer and the evidence.
#[derive(Debug, Clone)]
pub struct PoolRow {
    pub name: String,
    /// The address of the pool's charts and workers.
    pub href: String,
    pub is_chosen: bool,
    /// Its present workers and slots, in words.
    pub size: String,
    /// Whether it needs more workers, in a word or two.
    pub answer: Mark,
    pub sentence: String,
    /// The average share of its slots that were in use.
    pub used: String,
    pub used_trend: Option<Trend>,
    pub longest_wait: String,
    pub wait_trend: Option<Trend>,
}

/// One page of the list of workers, with its filters.
#[derive(Debug, Clone)]
pub struct Workers {
    /// The links that filter the list by state.
    pub states: Vec<Choice>,
    /// The options of the filter by pool. The chosen one also names the charts.
    pub pools: Vec<Entry>,
    /// The current value of the filter by text.
    pub text: String,
    /// The name and the value of each field of the address that the filter's form passes on.
    pub kept_fields: Vec<(&'static str, String)>,
    pub source: Source,
    pub rows: Vec<WorkerRow>,
    /// Which part of the list this is. `None` if it is all of it.
    pub position: Option<String>,
    /// The addresses of the neighbouring pages.
    pub previous: Option<String>,
    pub next: Option<String>,
    /// A sentence that says whether bad workers are held automatically, and the button that changes the setting.
    pub automatic_hold: Option<(&'static str, Button)>,
    /// The text that is shown if there are no rows.
    pub empty: String,
    /// A hint on how to get workers, which is shown with `empty`; may be empty.
    pub empty_hint: &'static str,
}

/// A worker in a list, or on its own page.
#[derive(Debug, Clone)]
pub struct WorkerRow {
    pub id: String,
    /// The address of the worker's page.
    pub href: String,
    pub state: Mark,
    /// How many slots are in use, and how many there are.
    pub slots: String,
    /// The share of the slots that are in use, from 0 to 100.
    pub percent: u8,
    /// The labels, and then the resources.
    pub labels: Vec<String>,
    /// How many of those are left out.
    pub more_labels: usize,
    /// Which tasks the worker is limited to, in words.
    pub limit: Option<String>,
    pub host: String,
    /// When the worker last contacted the cluster.
    pub seen: String,
    /// What became of the worker's latest attempts.
    pub outcomes: Option<String>,
    /// The newest error among those attempts, and its age.
    pub last_error: Option<String>,
    /// Why the worker is held or counts as bad.
    pub remark: Option<String>,
    pub buttons: Vec<Button>,
}

/// Everything about one worker.
#[derive(Debug, Clone, Template)]
#[template(path = "worker_page.html")]
pub struct WorkerPage {
    pub frame: Frame,
    pub source: Source,
    pub worker: WorkerRow,
    pub facts: Vec<Fact>,
    pub pool: String,
    pub pool_href: String,
    pub tasks_href: String,
    /// False if no node reports the outcomes of workers.
    pub has_outcomes: bool,
}
