//! The monitor's entry point: reads the config, sets up logging and signals, and runs the service.

use crate::config::Flags;
use crate::{MonitorConfig, Service};
use anyhow::Context;
use otlp::{Export, Origin};
use program::log::last_words;
use std::process::ExitCode;
use std::time::Duration;
use tokio::signal::unix::{SignalKind, signal};
use tokio_util::sync::CancellationToken;
use web::manual::Manual;

/// The monitor's service name in logs, metrics and traces.
const SERVICE: &str = "holdfast-monitor";
/// The exit code of a command line or config that can't be used.
const EXIT_USAGE: u8 = 2;
/// How long the monitor waits at exit for its last logs, metrics and traces to reach the collector.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(3);

/// Runs the monitor, which serves `manual` among its pages.
pub fn main(manual: Manual) -> ExitCode {
    program::begin();
    program::private::keep_private();
    let flags = program::arguments::parse::<Flags>();
    // If the monitor runs as root, its files should belong to the owner of the output directory. This must be set
    // before any thread starts, so the config is read here just for that path. Its errors are reported later.
    program::owner::create_for_owner_of(|| MonitorConfig::load(flags.clone()).ok()?.output_dir);

    let runtime = match tokio::runtime::Builder::new_multi_thread().enable_all().build() {
        Ok(runtime) => runtime,
        Err(error) => {
            last_words(&format!("monitor: can't start its threads: {error}"));
            return ExitCode::FAILURE;
        }
    };

    let default_trace_ratio = 0.0;
    let export = runtime
        .block_on(async { Export::from_environment(&Origin::of_this_process(SERVICE), default_trace_ratio) })
        .install();
    let prints_results = false;
    if let Err(why) = otlp::log_format::init(&export, SERVICE, prints_results) {
        last_words(&format!("monitor: {why}"));
        return ExitCode::from(EXIT_USAGE);
    }

    let code = load_config_and_run(flags, manual, &runtime);
    runtime.block_on(export.shutdown(FLUSH_TIMEOUT));
    program::without_exit_handlers(code)
}

/// Loads the config and runs the monitor. With `--check-config`, it only checks the config.
fn load_config_and_run(flags: Flags, manual: Manual, runtime: &tokio::runtime::Runtime) -> ExitCode {
    let only_checks = flags.check_config;
    let config = match MonitorConfig::load(flags.clone()) {
        Ok(config) if only_checks => return check_needed_files(&config),
        Ok(config) => MonitorConfig { manual, ..config },
        Err(error) => {
            last_words(&format!("monitor: {error}"));
            return ExitCode::from(EXIT_USAGE);
        }
    };
    match run(flags, config, runtime) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            last_words(&format!("monitor: {}", program::error_chain(error.as_ref())));
            ExitCode::FAILURE
        }
    }
}

/// Checks that every file that the monitor needs at its start can be opened.
fn check_needed_files(config: &MonitorConfig) -> ExitCode {
    for (key, path) in config.needed_files() {
        let Some(path) = path else { continue };
        if let Err(error) = std::fs::File::open(path) {
            last_words(&format!(
                "monitor: `{key}` {}: {}",
                path.display(),
                program::owner::explained(path, error)
            ));
            return ExitCode::from(EXIT_USAGE);
        }
    }
    last_words("the config is valid");
    ExitCode::SUCCESS
}

/// Starts the service, and runs it until a signal stops it.
fn run(flags: Flags, config: MonitorConfig, runtime: &tokio::runtime::Runtime) -> anyhow::Result<()> {
    program::descriptors::raise_limit();
    runtime.block_on(async {
        let end = CancellationToken::new();
        cancel_on_signal(end.clone())?;

        let nodes = config.nodes.join(", ");
        let scheme = client::http::scheme(config.access.enable_tls);
        let starting = async {
            client::files::wait_for(config.needed_files()).await;
            crate::safeguards::start(flags, config.clone());
            Service::bind(config).await
        };
        let Some(service) = end.run_until_cancelled(starting).await.transpose()? else {
            return Ok(());
        };

        let address = service.address()?;
        tracing::info!("watching {nodes}");
        tracing::info!("cluster view at {scheme}://{address}/");
        program::systemd::ready();
        service.run(end).await?;
        tracing::info!("ended");
        Ok(())
    })
}

/// Spawns a task that cancels `end` at the first SIGTERM, SIGINT or SIGHUP. If the process ignores SIGHUP, as it does
/// under `nohup`, that signal stays ignored.
fn cancel_on_signal(end: CancellationToken) -> anyhow::Result<()> {
    let mut terminate = signal(SignalKind::terminate()).context("SIGTERM")?;
    let mut interrupt = signal(SignalKind::interrupt()).context("SIGINT")?;
    let mut hang_up =
        if program::ignores_hangup() { None } else { Some(signal(SignalKind::hangup()).context("SIGHUP")?) };

    tokio::spawn(async move {
        let hung_up = async {
            match &mut hang_up {
                Some(signal) => signal.recv().await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            _ = terminate.recv() => {}
            _ = interrupt.recv() => {}
            _ = hung_up => program::passing!(warn, "SIGHUP stops the monitor; it does not reload, so start it again"),
        }
        end.cancel();
    });
    Ok(())
}
