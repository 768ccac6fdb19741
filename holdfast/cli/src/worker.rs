//! `coordinator worker`: sets up logging and telemetry, and runs a worker with the options of the command line.

use api::worker::{MAX_SLOTS, ONLY_LABEL};
use cli_base::{CliError, ClusterArgs, amount, pair};
use otlp::{Export, Origin};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;
use trees::cache::Cache;
use worker::{KNOWN_TYPES, Shutdown, WorkerConfig};

/// The worker's service name in its log lines, metrics and spans.
const SERVICE: &str = "holdfast-worker";
/// How long a worker that exits waits for its last spans and log lines to reach the collector.
const FLUSH_LIMIT: Duration = Duration::from_secs(3);

/// Run tasks: lease them, run them as processes, report their results.
///
/// SIGTERM, SIGINT or a closed terminal (SIGHUP) drains the worker: it takes no new tasks, finishes and reports the running ones, and
/// exits with 0. A second signal stops the running tasks, returns them to the cluster for other workers, and
/// exits with 1.
///
/// Exports spans, metrics and log lines if OTEL_EXPORTER_OTLP_ENDPOINT names an OpenTelemetry collector. With
/// HOLDFAST_LOG_FORMAT=json, log lines are JSON on standard output.
#[derive(Debug, clap::Args)]
pub struct WorkerCommand {
    #[command(flatten)]
    pub cluster: ClusterArgs,
    /// Labels of this worker, which tasks can require.
    #[arg(long, value_delimiter = ',', value_parser = pair, value_name = "KEY=VALUE,…")]
    pub labels: Vec<(String, String)>,
    /// A further label, and the worker takes only the tasks that require it. For a CI job that serves one run.
    #[arg(long, value_parser = pair, value_name = "KEY=VALUE")]
    pub only_label: Option<(String, String)>,
    /// Exit with 0 when the runs that it has served are over.
    #[arg(long)]
    pub exit_when_done: bool,
    /// With --exit-when-done, also exit if no task has come within this time.
    #[arg(long, default_value_t = 600, value_name = "SECONDS", requires = "exit_when_done")]
    pub wait_seconds: u64,
    /// Folder for the copies of projects; by default `holdfast` in $XDG_CACHE_HOME or ~/.cache.
    #[arg(long, value_name = "DIRECTORY")]
    pub cache_dir: Option<PathBuf>,
    /// The most that those copies may take, in MiB. The least recently used are deleted first.
    #[arg(long, default_value_t = 10_240, value_name = "MIB")]
    pub cache_mb: u64,
    /// Resources of this worker, which tasks can reserve, in whole units.
    #[arg(long, value_delimiter = ',', value_parser = amount, value_name = "KEY=NUMBER,…")]
    pub resources: Vec<(String, u64)>,
    /// How many tasks run at the same time; `auto` is one for each processor that this process may use.
    #[arg(long, default_value = "1", value_parser = slots, value_name = "NUMBER|auto")]
    pub slots: u32,
    /// The worker's id, used by one process at a time; a second process waits for it. Tasks of a process that
    /// ended without draining count as lost and are assigned again. By default the id that the token is valid
    /// for, or else the host's name and a random part.
    #[arg(long, value_parser = clap::builder::NonEmptyStringValueParser::new())]
    pub id: Option<String>,
    /// Task types to run.
    #[arg(long, value_delimiter = ',', default_values = KNOWN_TYPES, value_parser = KNOWN_TYPES)]
    pub types: Vec<String>,
    /// Time limit of a drain, seconds; tasks that are still running then are returned to the cluster, as
    /// after a second signal. Set it below the time after which a supervisor kills the worker. By default
    /// there is no limit.
    #[arg(long, value_name = "SECONDS", overrides_with = "drain_seconds")]
    pub drain_seconds: Option<u64>,
    /// How long a drain keeps trying to deliver results, seconds.
    #[arg(long, default_value_t = 60, value_name = "SECONDS")]
    pub drain_report_seconds: u64,
}

/// Parses the value of `--slots`.
fn slots(text: &str) -> Result<u32, String> {
    let number = match text {
        "auto" => std::thread::available_parallelism().ok().and_then(|n| u32::try_from(n.get()).ok()),
        _ => text.parse().ok(),
    };
    number
        .filter(|n| (1..=MAX_SLOTS).contains(n))
        .ok_or_else(|| format!("must be auto or a number from 1 to {MAX_SLOTS}"))
}

impl WorkerCommand {
    pub async fn run(self) -> Result<u8, CliError> {
        let worker_id = self.id.clone().or_else(|| self.id_in_token()).unwrap_or_else(worker::default_id);

        // Two processes can have the same worker id, while one waits for the other. The process id tells them apart.
        let place = std::process::id().to_string();
        let origin = Origin { service: SERVICE, name: worker_id.clone(), place, node_id: None };
        let default_sampling_ratio = 0.0;
        let export = Export::from_environment(&origin, default_sampling_ratio);
        let prints_results = false;
        otlp::log_format::init(&export, SERVICE, prints_results).map_err(CliError::Usage)?;

        // Keep the tasks from reading the worker's token out of its memory.
        worker::secrets::close_memory();
        let outcome = self.work(worker_id, &export).await;
        export.shutdown(FLUSH_LIMIT).await;
        outcome
    }

    /// Returns the worker id that the token is valid for, if the token can be read already.
    fn id_in_token(&self) -> Option<String> {
        // The file may not exist yet. A pipe is left unread, because it can be read only once.
        if let Some(file) = &self.cluster.token_file
            && !file.is_file()
        {
            return None;
        }
        self.cluster.access().ok()?.token_worker_id()
    }

    /// Runs the worker until it exits. It uses `fallback_id` if neither `--id` nor the token names an id.
    async fn work(self, fallback_id: String, export: &Export) -> Result<u8, CliError> {
        let files =
            [("--token-file", self.cluster.token_file.as_deref()), ("--ca", self.cluster.ca.as_deref())];
        client::files::wait_for(files).await;

        // Keep checking whether the worker would start again after a reboot.
        program::checks::repeat(|| program::checks::reboot::publish("the worker"));
        let client = self.cluster.client_even_if_absent()?;
        let shutdown = Shutdown::from_signals(self.drain_seconds.map(Duration::from_secs))
            .map_err(|source| CliError::Io { what: "listening for signals".into(), source })?;

        let cache_folder = match &self.cache_dir {
            Some(folder) => std::path::absolute(folder).ok(),
            None => trees::default_cache_folder(),
        };
        let limit_bytes = self.cache_mb.saturating_mul(1 << 20);
        let cache = cache_folder.map(|folder| Cache { folder, limit_bytes });

        let mut labels = BTreeMap::from_iter(self.labels);
        if let Some((key, value)) = self.only_label {
            // `ONLY_LABEL` names the label that a task must require in order to run on this worker.
            labels.insert(ONLY_LABEL.to_owned(), key.clone());
            labels.insert(key, value);
        }

        let config = WorkerConfig {
            // The token is read again, because its file may have appeared only during the wait above.
            worker_id: self.id.or_else(|| client.access().token_worker_id()).unwrap_or(fallback_id),
            labels,
            resources: self.resources.into_iter().collect(),
            slots: self.slots,
            types: self.types,
            drain_report_limit: Duration::from_secs(self.drain_report_seconds),
            cache,
            exit_when_done: self.exit_when_done.then(|| Duration::from_secs(self.wait_seconds)),
            tracer: export.tracer().clone(),
            meter: export.meter().map_err(|e| CliError::Usage(e.to_string()))?,
        };
        match worker::run(config, client, shutdown).await {
            Ok(()) => Ok(0),
            Err(error @ worker::WorkerError::NeverRegistered { .. }) => {
                Err(CliError::CouldNotTell(error.to_string()))
            }
            Err(error) => Err(CliError::NotSo(error.to_string())),
        }
    }
}
