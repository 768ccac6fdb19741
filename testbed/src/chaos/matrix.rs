//! `chaos matrix`: injects every variant of every failure into a new or filled cluster, and judges monitor and recovery
//! daemon from outside. What a client gets is the truth, and what was done is read from the nodes, not from the audit.
//!
//! `variants` says what must come of each fault. A `trial` starts a `site` and injects the fault, while the `recorder`
//! fills a `timeline`. `checks` judges that, and `figures` reports.

mod checks;
mod figures;
mod recorder;
mod site;
mod timeline;
mod trial;
mod variants;

use super::faults::Injection;
use crate::Error;
use crate::up::Stop;
use clap::Args;
use figures::{Figures, Outcome};
use futures_util::{StreamExt, stream};
use recorder::Recorder;
use site::Site;
use std::path::PathBuf;
use tempfile::TempDir;
use tokio::runtime::Handle;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;
use variants::Variant;

/// A machine that delays writes for longer than this causes elections by itself.
const ELECTION_TIMEOUT_S: f64 = 0.15;

/// What to inject, and how often.
#[derive(Debug, Clone, Args)]
pub struct Arguments {
    /// Only these failures (deadlock) or variants (hang-leader)
    #[arg(long, value_delimiter = ',', value_name = "NAME,…")]
    pub only: Vec<String>,
    /// Trials of each failure, spread over its variants; from 10 on, every variant runs at least once
    #[arg(long, default_value_t = 2, value_parser = clap::value_parser!(u32).range(1..=1000))]
    pub trials: u32,
    /// Trials that run side by side
    #[arg(long, default_value_t = 6, value_parser = clap::value_parser!(u32).range(1..=64))]
    pub jobs: u32,
    /// Leave the recovery daemon out, to see what the nodes contain by themselves
    #[arg(long)]
    pub no_daemon: bool,
    /// Fill each cluster with this many finished builds first, and compare their output on every node at the end
    #[arg(long, default_value_t = 0, value_name = "TASKS")]
    pub history: u64,
    /// File for the trials as JSON; those that are in it already are not repeated
    #[arg(long, default_value = "chaos-matrix.json")]
    pub json: PathBuf,
    /// Make no failure: write the trials in the JSON file as this page
    #[arg(long, value_name = "FILE")]
    pub page: Option<PathBuf>,
}

/// The command.
pub async fn run(arguments: Arguments) -> Result<(), Error> {
    let mut trials = variants::schedule(&arguments.only, arguments.trials as usize)?;
    if let Some(page) = &arguments.page {
        return Figures::read(&arguments.json)?.write_page(page);
    }
    let mut figures =
        Figures::resume(&arguments.json, !arguments.no_daemon, arguments.jobs, arguments.history)?;
    trials.retain(|(variant, number)| !figures.has(variant, *number));
    if !rustix::process::geteuid().is_root() {
        for (variant, number) in trials.extract_if(.., |(variant, _)| variant.has(Injection::needs_root)) {
            println!("skip {} #{number}: it needs root", variant.name);
        }
    }
    if !trials.is_empty() {
        run_trials(trials, &arguments, &mut figures).await?;
    }
    println!("\n{}", figures.report());
    figures.judge()
}

async fn run_trials(
    trials: Vec<(Variant, usize)>,
    arguments: &Arguments,
    figures: &mut Figures,
) -> Result<(), Error> {
    let mut signals = Stop::listen()?;
    // A cluster without a fault shows what the machine's load does to latency.
    let folder = folder("control")?;
    let site = Site::start(folder.path(), &[], 0).await?;
    let (control, mut writer) = (Recorder::default(), JoinSet::new());
    control.write(site.injector.client.addresses().to_vec(), &mut writer)?;

    let (stop, daemon, history) = (CancellationToken::new(), !arguments.no_daemon, arguments.history);
    let start = |(variant, number)| {
        let (control, stop) = (control.clone(), stop.clone());
        // Injections block, and must not hold up the proxies and clients of other trials.
        tokio::task::spawn_blocking(move || {
            Handle::current()
                .block_on(stop.run_until_cancelled(run_trial(&variant, number, daemon, history, &control)))
        })
    };
    let mut running = stream::iter(trials).map(start).buffer_unordered(arguments.jobs as usize);
    let collect = async {
        while let Some(ended) = running.next().await {
            if let Some(outcome) = ended.map_err(|e| Error::Setting(e.to_string()))?.transpose()? {
                println!("{outcome}");
                figures.trials.push(outcome);
                figures.write(&arguments.json)?;
            }
        }
        Ok(())
    };
    let result = tokio::select! {
        result = collect => result,
        signal = signals.recv() => Err(Error::Interrupted(signal)),
    };
    // Trials that still run end their processes and mounts first.
    stop.cancel();
    running.count().await;
    result
}

async fn run_trial(
    variant: &Variant,
    number: usize,
    daemon: bool,
    history_tasks: u64,
    control: &Recorder,
) -> Result<Outcome, Error> {
    let (folder, mut outcome) = (folder(variant.name)?, Outcome::new(variant, number));
    let began_s = recorder::now_s();
    if let Err(error) = trial::run(variant, folder.path(), daemon, history_tasks, control, &mut outcome).await
    {
        outcome.problems.push(format!("the trial could not be run: {error}"));
    }
    if !outcome.passed() {
        let p99_s = control.timeline().p99_s(began_s, recorder::now_s());
        if p99_s > ELECTION_TIMEOUT_S {
            outcome.problems.push(format!(
                "the machine is overloaded: p99 without a fault was {p99_s:.2} s; lower --jobs"
            ));
        }
        outcome.folder = Some(folder.keep());
    }
    Ok(outcome)
}

fn folder(name: &str) -> Result<TempDir, Error> {
    TempDir::with_prefix(format!("holdfast-{name}-")).map_err(Error::io("create a temporary folder"))
}
