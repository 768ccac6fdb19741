//! Measures the whole product, with default limits, on a cluster that it fills.
//!
//! Each figure is printed at once, and a step that fails does not stop the later ones.

use super::fill::PROJECT;
use super::{Profile, Workload, await_whole, back_up, check, fill, keep_few_in_memory, restore, run_program};
use crate::bench::sample::Processor;
use crate::full_product::FullProduct;
use crate::up::Stop;
use crate::{Error, process, wait};
use api::cluster::Status;
use clap::Args;
use client::Client;
use serde_json::{Value, json};
use std::cell::RefCell;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};
use tempfile::TempDir;

const DATABASE: &str = "coordinator.duckdb";
/// How often each list and page is requested.
const READS: usize = 5;

/// What to measure.
#[derive(Debug, Args)]
pub struct Arguments {
    /// The kind of tasks
    profile: Profile,
    /// Multiplies the profile's usual size; may be a fraction
    #[arg(long, default_value_t = 1.0)]
    scale: f64,
    /// How many coordinators
    #[arg(long, default_value_t = 3)]
    nodes: usize,
    /// Keep the default finished_tasks and finished_bytes, instead of 1,000 tasks and 16 MB
    #[arg(long)]
    default_settings: bool,
    /// Fill with at most this many tasks a second
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..))]
    rate: Option<u32>,
    /// Compare every result on every node, and on a node that is restored from the backup
    #[arg(long)]
    compare: bool,
    /// Run the four drills and take another backup; implies --compare
    #[arg(long)]
    drills: bool,
}

/// Runs the benchmark. Fails at the end if a step failed.
pub async fn run(arguments: Arguments) -> Result<(), Error> {
    if !(arguments.scale > 0.0 && arguments.scale <= 1_000.0) {
        return Err(Error::Setting("--scale must be above 0 and at most 1000".into()));
    }
    if arguments.drills && arguments.nodes < 3 {
        return Err(Error::Setting("--drills needs at least three nodes; use --compare".into()));
    }
    let mut signals = Stop::listen()?;
    let product = FullProduct::start(arguments.nodes, &[]).await?;
    let workload = Workload::scaled(arguments.profile, arguments.scale);
    let bench = Bench { client: product.client()?, product, workload, failed: RefCell::default() };
    let layout = bench.product.layout();
    println!("{} tasks in {}; monitor: {}", workload.tasks, layout.data.display(), layout.monitor_url("/"));
    println!("| {:?}, {} tasks | Result |\n|---|---|", arguments.profile, workload.tasks);
    tokio::select! {
        measured = bench.measure(&arguments) => measured?,
        signal = signals.recv() => return Err(Error::Interrupted(signal)),
    }
    let failed = bench.failed.take().join(", ");
    if failed.is_empty() {
        return Ok(());
    }
    let kept =
        TempDir::with_prefix("holdfast-logs-").map_err(Error::io("create a folder for the logs"))?.keep();
    std::fs::rename(layout.data.join("logs"), &kept).map_err(Error::io("keep the logs"))?;
    Err(Error::Setting(format!("these steps failed: {failed}; the logs are in {}", kept.display())))
}

struct Bench {
    product: FullProduct,
    client: Client,
    workload: Workload,
    /// The names of the steps that failed.
    failed: RefCell<Vec<String>>,
}

impl Bench {
    async fn measure(&self, arguments: &Arguments) -> Result<(), Error> {
        if !arguments.default_settings {
            keep_few_in_memory(&self.client).await?;
        }
        let (places, term) = (self.product.places(), self.status().await?.term);
        let backup = self.product.layout().data.with_file_name("backup.tar");
        self.time("fill", self.fill(arguments.rate)).await;
        self.note("calm during the fill", self.calm_since(term).await);
        self.read_lists_and_pages().await;
        for place in &places {
            let verify = async { run_program("holdfast", &["node", "verify", &place.address()]).await };
            self.time(&format!("verify {}", place.id), verify).await;
        }
        self.note("database, MiB", Ok(self.database_sizes()));
        self.note("synced copy and sha256", copy_and_hash(&places[0].data_dir.join(DATABASE), &backup));
        self.back_up(&backup).await;
        self.note("calm until the rebuild", self.calm_since(term).await);
        self.time("rebuild until whole", self.rebuild()).await;
        if arguments.drills {
            for fault in ["crash", "hang", "database", "log"] {
                self.time(&format!("drill {fault}"), self.drill(fault)).await;
            }
            self.back_up(&backup).await;
        }
        if arguments.drills || arguments.compare {
            self.time("every result on every node", check(&self.client, self.workload)).await;
            if let Some(restored) = self.time("restore one node", restore(&backup, &json!({}))).await {
                self.time("every result after the restore", check(&restored.client()?, self.workload)).await;
            }
        }
        self.note("database at the end, MiB", Ok(self.database_sizes()));
        self.note("in all", self.disturbances(term).await.map(|(_, text)| text));
        Ok(())
    }

    fn note(&self, name: &str, figure: Result<String, Error>) {
        let text = figure.unwrap_or_else(|error| {
            self.failed.borrow_mut().push(name.to_owned());
            format!("FAILED: {error}")
        });
        println!("| {name:<32} | {} |", text.replace('\n', " "));
    }

    /// Runs a step, and prints its duration and the peak memory of each node's process so far.
    async fn time<T>(&self, name: &str, step: impl Future<Output = Result<T, Error>>) -> Option<T> {
        let began = Instant::now();
        let outcome = step.await;
        let seconds = began.elapsed().as_secs_f64();
        let peak = |id: &str| peak_mib(self.product.coordinator(id).ok()?.pid).map(|mib| mib.to_string());
        let peaks: Vec<_> =
            self.product.places().iter().map(|node| peak(&node.id).unwrap_or("-".into())).collect();
        self.note(name, Ok(format!("{seconds:.2} s; peak memory {} MiB", peaks.join(", "))));
        outcome.map_err(|error| self.note(name, Err(error))).ok()
    }

    async fn status(&self) -> Result<Status, Error> {
        self.client.get("/api/status").await.map_err(Error::client("read the status"))
    }

    async fn fill(&self, rate: Option<u32>) -> Result<(), Error> {
        let pids: Vec<u32> =
            self.product.record()?.running_coordinators().iter().map(|node| node.pid).collect();
        let before = Processor::used(&pids);
        tokio::select! {
            filled = fill(&self.client, self.workload, rate) => filled?,
            () = self.show_progress() => {}
        }
        await_whole(&self.client, self.workload.tasks).await?;
        let Processor { tested_seconds, own_seconds, .. } = Processor::used(&pids).since(before);
        self.note(
            "processor time of the fill",
            Ok(format!("nodes {tested_seconds:.1} s, filler {own_seconds:.1} s")),
        );
        Ok(())
    }

    async fn show_progress(&self) {
        loop {
            tokio::time::sleep(Duration::from_secs(15)).await;
            if let Ok((_, results)) = super::status(&self.client, &self.client.addresses()[0]).await {
                println!("    {results} results; databases of {} MiB", self.database_sizes());
            }
        }
    }

    /// The size of each node's database with its write-ahead log, in MiB.
    fn database_sizes(&self) -> String {
        let size = |file: &Path| (file_bytes(file) + file_bytes(&file.with_extension("duckdb.wal"))) >> 20;
        let sizes =
            self.product.places().into_iter().map(|node| size(&node.data_dir.join(DATABASE)).to_string());
        sizes.collect::<Vec<_>>().join(", ")
    }

    /// Counts and describes the elections since `term` and the monitor's incidents.
    async fn disturbances(&self, term: u64) -> Result<(u64, String), Error> {
        let elections = self.status().await?.term.saturating_sub(term);
        let url = self.product.layout().monitor_url("/api/history/incidents");
        let answer: Value = wait::get(&wait::http(), &url).await.map_err(Error::Setting)?;
        let incidents = answer["incidents"].as_array().ok_or(Error::Setting(format!("{url} has no list")))?;
        let mut text = format!("{elections} elections, {} incidents", incidents.len());
        for incident in incidents.iter().rev() {
            let field = |key| incident[key].as_str().unwrap_or("open");
            text += &format!("; {} ({}, {})", field("title"), field("severity"), field("outcome"));
        }
        Ok((elections + incidents.len() as u64, text))
    }

    async fn calm_since(&self, term: u64) -> Result<String, Error> {
        let (count, text) = self.disturbances(term).await?;
        if count == 0 { Ok(text) } else { Err(Error::Setting(text)) }
    }

    async fn read_lists_and_pages(&self) {
        let (first, task) =
            (self.product.places().remove(0), self.workload.profile.task_id(self.workload.tasks / 3));
        let page = |path: &str| self.product.layout().monitor_url(path);
        let mut reads = vec![
            ("list of tasks", first.url("/api/tasks")),
            ("list of results", first.url("/api/results")),
            ("list of the newest results", first.url("/api/results?order=newest")),
            ("list of failed results", first.url("/api/results?status=failed")),
            ("a task", first.url(&format!("/api/tasks/{task}"))),
            ("page of tasks", page("/tasks")),
            ("page of a task", page(&format!("/tasks/{task}"))),
            ("page of runs", page("/runs")),
        ];
        if self.workload.profile == Profile::Suites {
            let run = self.workload.groups().count().div_ceil(3);
            reads.extend([
                ("list of runs", first.url("/api/runs")),
                ("list of a run's tests", first.url(&format!("/api/runs/{run}/tests"))),
                ("history of the tests", first.url(&format!("/api/tests/history?project={PROJECT}"))),
                ("page of projects", page("/projects")),
                ("page of a project", page(&format!("/projects?name={PROJECT}"))),
                ("page of a run", page(&format!("/runs/{run}"))),
                ("page of a test", page(&format!("/runs/{run}/test?name=tests/test_part_0.py::test_case_0"))),
            ]);
        }
        for (name, url) in reads {
            let times = time_reads(&url).await;
            self.note(name, times.map_err(|error| Error::Setting(program::error_chain(&error))));
        }
    }

    async fn back_up(&self, file: &Path) {
        let _ = std::fs::remove_file(file);
        if self.time("backup", back_up(&self.client, file)).await.is_some() {
            self.note("backup, MiB", Ok((file_bytes(file) >> 20).to_string()));
        }
    }

    /// Rebuilds the database of a follower, or of the only node.
    async fn rebuild(&self) -> Result<(), Error> {
        let (leader, nodes) = (self.status().await?.leader_address, self.client.addresses());
        let node = nodes.iter().find(|node| Some(*node) != leader.as_ref()).unwrap_or(&nodes[0]);
        run_program("holdfast", &["node", "rebuild-db", node]).await?;
        await_whole(&self.client, self.workload.tasks).await
    }

    /// Runs a drill, which brings its own load, and waits until every node is whole again.
    async fn drill(&self, fault: &str) -> Result<(), Error> {
        let data = self.product.layout().data.to_string_lossy();
        let report = run_program("holdfast", &["drill", fault, "--data", &data]).await?;
        println!("    {}", report.replace('\n', "\n    "));
        await_whole(&self.client, self.workload.tasks).await
    }
}

async fn time_reads(url: &str) -> reqwest::Result<String> {
    let http = client::http::builder().timeout(Duration::from_secs(30)).build()?;
    let (mut times_ms, mut bytes) = (Vec::new(), 0);
    for _ in 0..READS {
        let began = Instant::now();
        bytes = http.get(url).send().await?.error_for_status()?.bytes().await?.len();
        times_ms.push(began.elapsed().as_millis());
    }
    let first_ms = times_ms[0];
    times_ms.sort_unstable();
    Ok(format!("first {first_ms} ms, median {} ms; {} kB", times_ms[READS / 2], bytes / 1_000))
}

/// Times the least that any verified copy of a file takes. `dd` makes the copy, because `cp` may only share blocks.
fn copy_and_hash(file: &Path, copy: &Path) -> Result<String, Error> {
    let time = |command: &mut Command| {
        let began = Instant::now();
        process::run(command).map(|_| began.elapsed().as_secs_f64()).map_err(Error::Setting)
    };
    let files = [format!("if={}", file.display()), format!("of={}", copy.display())];
    let copy_s = time(Command::new("dd").args(files).args(["bs=1M", "conv=fsync"]))?;
    let hash_s = time(Command::new("sha256sum").arg(copy))?;
    Ok(format!("{:.2} s: dd {copy_s:.2} s, sha256sum {hash_s:.2} s", copy_s + hash_s))
}

fn file_bytes(file: &Path) -> u64 {
    file.metadata().map_or(0, |found| found.len())
}

fn peak_mib(pid: u32) -> Option<u64> {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
    Some(status.split_once("VmHWM:")?.1.split_whitespace().next()?.parse::<u64>().ok()? >> 10)
}
