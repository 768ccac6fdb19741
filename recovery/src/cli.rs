//! The command line of `recovery`, and the program's start and shutdown.
//!
//! The program has three modes: `--check-config`, a single pass that prints a report, and `--daemon`. With `--dry-run`,
//! the last two change nothing. This file also takes the lock on `recovery_dir`, and creates the daemon's id.

use crate::act::lease::LeaseKeeper;
use crate::audit::Audit;
use crate::config::LoadedConfig;
use crate::driver::{Driver, Options, Summary};
use crate::error::RecoveryError;
use crate::http::Api;
use crate::observe::Clock;
use crate::paths;
use anyhow::Context;
use clap::Parser;
use listener::connections::{self, Limit};
use otlp::{Export, Origin};
use program::help::{Example, example};
use program::log::last_words;
use rustix::fs::OFlags;
use std::fs::{File, TryLockError};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::{Notify, mpsc};
use tokio_util::sync::CancellationToken;

/// The program's name in its logs, metrics and traces.
const SERVICE: &str = "holdfast-recovery";
/// How long the program waits at its exit for the last logs, metrics and traces to reach their collector.
const FLUSH: Duration = Duration::from_secs(3);

const EXAMPLES: &[Example] = &[
    example(
        "Keep watching the cluster, and repair what fails",
        "recovery --config recovery_config.json --daemon",
    ),
    example("See what would be repaired now", "recovery --config recovery_config.json --dry-run"),
    example(
        "Check a config before you restart the daemon",
        "recovery --config recovery_config.json --check-config",
    ),
];

/// Finds what has failed in a Holdfast cluster, repairs it, and sends alerts.
///
/// Without --daemon, it checks and repairs the cluster once, and prints a report. Exit code 0: the cluster is
/// healthy. 1: it was repaired. 2: it needs an operator.
#[derive(Debug, Parser)]
#[command(version = api::BUILD, after_help = program::help::section(EXAMPLES))]
struct Arguments {
    /// The config file (recovery_config.json).
    #[arg(long)]
    config: PathBuf,
    /// Seconds between two full checks of a healthy cluster; fractions are allowed.
    #[arg(long, default_value = "30", value_parser = seconds)]
    interval: Duration,
    /// Keep running as a daemon.
    #[arg(long)]
    daemon: bool,
    /// Show what would be repaired, without changing or writing anything.
    #[arg(long)]
    dry_run: bool,
    /// Check the config, say how each node would be started, and exit: with 0 if this host's nodes can be started,
    /// and with 1 if not.
    #[arg(long, conflicts_with_all = ["daemon", "dry_run"])]
    check_config: bool,
    /// Check the cluster only at each interval and when Alertmanager calls. Otherwise a failed probe, a node's exit or
    /// a call from the monitor starts a check too.
    #[arg(long, requires = "daemon")]
    no_probes: bool,
    /// Where the API listens, host:port; the config's `listen` otherwise.
    #[arg(long)]
    listen: Option<String>,
}

/// The file in `recovery_dir` that a running daemon keeps locked.
pub(crate) const LOCK_FILE: &str = "recovery.lock";
const DEFAULT_LISTEN: &str = "127.0.0.1:8070";
/// The maximum number of operators' commands that wait for the daemon's loop.
const MAX_COMMANDS: usize = api::repair_orders::MAX_PAUSES;
/// The maximum number of open connections to the API.
const MAX_CONNECTIONS: usize = 128;

fn seconds(text: &str) -> Result<Duration, String> {
    let value: f64 = text.parse().map_err(|_| format!("`{text}` is no number of seconds"))?;
    match Duration::try_from_secs_f64(value) {
        Ok(d) if (Duration::from_millis(50)..=Duration::from_secs(24 * 3600)).contains(&d) => Ok(d),
        _ => Err(format!("{text} must be 0.05 to 86400 seconds")),
    }
}

/// The program.
pub fn main() -> ExitCode {
    program::begin();
    program::private::keep_private();
    let arguments = program::arguments::parse::<Arguments>();
    // If the program runs as root, its new files still belong to the owner of `recovery_dir`. This setting reaches only
    // the threads that start later, so it comes before the runtime.
    program::owner::create_for_owner_of(|| {
        LoadedConfig::read(&arguments.config).ok().map(|loaded| loaded.config.recovery_dir)
    });
    run(arguments)
}

#[tokio::main]
async fn run(arguments: Arguments) -> ExitCode {
    let export = Export::from_environment(&Origin::of_this_process(SERVICE), 0.0).install();

    // Without `--daemon`, the results go to standard output, so log lines must stay on standard error.
    let prints_results = !arguments.daemon;
    if let Err(why) = otlp::log_format::init(&export, SERVICE, prints_results) {
        last_words(&format!("recovery: {why}"));
        return ExitCode::from(2);
    }
    let code = match work(arguments).await {
        Ok(code) => ExitCode::from(code),
        Err(e) => {
            last_words(&format!("recovery: {}", program::error_chain(e.as_ref())));
            ExitCode::from(2)
        }
    };
    export.shutdown(FLUSH).await;
    code
}

/// Runs the mode that the arguments select, and returns the exit code.
async fn work(arguments: Arguments) -> anyhow::Result<u8> {
    program::descriptors::raise_limit();

    // Only a daemon handles signals. It installs the handlers first, because a SIGHUP without a handler would kill it.
    let mut signals = if arguments.daemon { Some(Signals::listen()?) } else { None };

    let path = arguments.config.clone();
    let loaded = tokio::task::spawn_blocking(move || LoadedConfig::read(&path))
        .await
        .context("reading the config")?
        .with_context(|| format!("{}", arguments.config.display()))?;
    for warning in &loaded.warnings {
        program::passing!(warn, "{warning}");
    }

    if arguments.check_config {
        return Ok(u8::from(!crate::check_config::passes(&loaded).await));
    }

    // A daemon waits until the files that its config names exist, such as tokens and certificates.
    if let Some(signals) = &mut signals {
        let reload = Notify::new();
        tokio::select! {
            () = client::files::wait_for(loaded.config.needed_files()) => {}
            () = signals.until_end(&reload) => return Ok(0),
        }
    }

    // A dry run writes nothing, so it needs no instance lock, no id and no lease.
    let clock = Clock::start();
    let dir = &loaded.config.recovery_dir;
    let (audit, _instance_lock) = if arguments.dry_run {
        (Audit::open_read_only(dir)?, None)
    } else {
        let instance_lock = take_instance_lock(dir)?;
        // Create the folder for the nodes' logs early, because the disk may be full when a node must be started. If this
        // fails, that start reports the error.
        let _ = paths::folder(&paths::logs(dir));
        (Audit::open(dir, clock.now())?, Some(instance_lock))
    };
    let id = if arguments.dry_run { None } else { Some(daemon_id(&loaded)?) };
    let lease = id.clone().map(|id| start_lease(&loaded, id)).transpose()?;
    let options = Options {
        config_path: arguments.config.clone(),
        interval: arguments.interval,
        dry_run: arguments.dry_run,
    };
    let mut driver = Driver::new(options, &loaded, audit, lease, clock)?;

    // A daemon runs until a signal ends it. Otherwise the program makes one pass and prints the report.
    if let Some(signals) = signals {
        serve(driver, &loaded, clock, arguments, id.unwrap_or_default(), signals).await?;
        return Ok(0);
    }
    let summary = driver.one_pass().await;
    program::log::flush();
    print!("{}", report(&summary));
    Ok(summary.exit_code())
}

/// Runs the daemon's API and its loop of rounds, until a signal ends both.
async fn serve(
    mut driver: Driver,
    loaded: &LoadedConfig,
    clock: Clock,
    arguments: Arguments,
    id: String,
    mut signals: Signals,
) -> anyhow::Result<()> {
    let listen = arguments
        .listen
        .or_else(|| loaded.config.listen.clone())
        .unwrap_or_else(|| DEFAULT_LISTEN.to_owned());
    let access = loaded.config.access_to_orders()?;
    let tls = loaded.config.tls()?;
    let (host, port) = listen.rsplit_once(':').unwrap_or((&listen, ""));
    let port = port.parse().with_context(|| format!("`listen` {listen} is not host:port"))?;
    let host = host.trim_start_matches('[').trim_end_matches(']');
    let reload = Arc::new(Notify::new());
    let bound = tokio::select! {
        bound = listener::bind::listen_when_possible(Some(host), port, "listen") => bound,
        () = signals.until_end(&reload) => return Ok(()),
    };
    let listener = bound.map_err(|source| RecoveryError::Listen { address: listen.clone(), source })?;
    let address = listener.local_addr()?;
    tracing::info!(%address, version = api::VERSION, "recovery daemon");
    let scheme = if tls.is_some() { "https://" } else { "" };
    driver.start_check_ins(id, format!("{scheme}{address}"), !arguments.no_probes);
    program::systemd::ready();

    let end = CancellationToken::new();
    let (command_sender, command_receiver) = mpsc::channel(MAX_COMMANDS);
    let api = Api::new(driver.shared(), command_sender, access, &listen)
        .named(&loaded.config.own_names(tls.as_deref()))
        .verifying(crate::callers::TokenVerifier::new(&loaded.config, driver.relay())?);
    if api.refuses_orders() {
        program::passing!(
            warn,
            listen,
            "others than this machine reach the API, and no order is taken there: name a token in `webhook_token_file`"
        );
    }
    let limit = Limit::new(MAX_CONNECTIONS);
    let routes = api.router().into();
    let tls = tls.map(|tls| tls.start(end.clone()));
    let server = tokio::spawn(connections::serve_with_local_http(listener, routes, limit, tls, end.clone()));
    driver.watch_pods(loaded);
    if !driver.is_dry_run() {
        crate::act::alerts::start(loaded, &driver.shared(), clock, &end)?;
        driver.start_checks(loaded);
        driver.watch_changes(loaded);
    }

    // The loop gets its own thread, because it syncs the audit log. If the disk hangs, the API and the alerts still work.
    let rounds = Box::pin(driver.run(command_receiver, reload.clone(), end.clone()));
    let running = tokio::task::spawn_blocking(|| tokio::runtime::Handle::current().block_on(rounds));

    signals.until_end(&reload).await;
    end.cancel();
    running.await.context("the loop")?;
    // Wait only briefly for the server, so that an open connection can't delay the exit.
    let _ = tokio::time::timeout(Duration::from_secs(1), server).await;
    Ok(())
}

/// SIGTERM and SIGINT end the daemon, SIGHUP makes it read its config again.
struct Signals {
    terminate: Signal,
    interrupt: Signal,
    hangup: Signal,
}

impl Signals {
    fn listen() -> std::io::Result<Self> {
        Ok(Signals {
            terminate: signal(SignalKind::terminate())?,
            interrupt: signal(SignalKind::interrupt())?,
            hangup: signal(SignalKind::hangup())?,
        })
    }

    async fn until_end(&mut self, reload: &Notify) {
        loop {
            tokio::select! {
                _ = self.terminate.recv() => return,
                _ = self.interrupt.recv() => return,
                _ = self.hangup.recv() => reload.notify_one(),
            }
        }
    }
}

/// Takes the lock that allows only one daemon per `recovery_dir`. The lock lasts until the returned file is dropped.
fn take_instance_lock(dir: &Path) -> Result<File, RecoveryError> {
    paths::folder(dir).map_err(|e| RecoveryError::file("can't create", dir, e))?;
    let path = dir.join(LOCK_FILE);
    let mut file = paths::open(&path, OFlags::RDWR | OFlags::CREATE)
        .map_err(|e| RecoveryError::file("can't open", &path, e))?;
    match file.try_lock() {
        Ok(()) => {}
        Err(TryLockError::WouldBlock) => {
            let pid = std::io::read_to_string(&file).unwrap_or_default().trim().to_owned();
            return Err(RecoveryError::SecondDaemon { path, pid });
        }
        Err(TryLockError::Error(e)) => return Err(RecoveryError::file("can't lock", &path, e)),
    }
    let written = file.set_len(0).and_then(|()| writeln!(file, "{}", std::process::id()));
    written.map_err(|e| RecoveryError::file("can't write", &path, e))?;
    Ok(file)
}

/// Reads the daemon's id from `recovery_dir`, or creates it. The id names the holder of the repair lease, and is stored
/// so that a restarted daemon can renew its own lease.
fn daemon_id(loaded: &LoadedConfig) -> anyhow::Result<String> {
    let path = loaded.config.recovery_dir.join("holder");
    Ok(match paths::read(&path, 256).map(String::from_utf8) {
        Ok(Ok(text)) if !text.trim().is_empty() => text.trim().to_owned(),
        _ => {
            let fresh = format!("recovery-{}", ulid::Ulid::generate());
            let file = paths::open(&path, OFlags::WRONLY | OFlags::CREATE | OFlags::TRUNC);
            file.and_then(|mut file| file.write_all(fresh.as_bytes()))
                .map_err(|e| RecoveryError::file("can't write", &path, e))?;
            fresh
        }
    })
}

fn start_lease(loaded: &LoadedConfig, holder: String) -> anyhow::Result<LeaseKeeper> {
    let config = &loaded.config;
    let access = client::http::Access::from_flags(config.token_file.as_deref(), config.ca_path.as_deref())?;
    let scheme = client::http::scheme(config.enable_tls);
    let addresses = config.nodes.iter().map(|node| format!("{scheme}://{}", node.address()));
    let client = client::Client::with_access(addresses, access.without_proxy())?;
    Ok(LeaseKeeper::start(client, holder))
}

/// The report that a single pass prints.
fn report(summary: &Summary) -> String {
    let (reporting, all) = summary.reporting;
    let mut text = format!("{reporting} of {all} nodes report\n");
    for record in &summary.repaired {
        let kind = record.kind.map_or("fault", |kind| kind.as_str());
        text.push_str(&format!("repaired: {kind} of {}: {}\n", record.nodes.join(", "), record.detail));
    }
    for plan in &summary.open {
        let gate = plan.gate.map_or("", |gate| gate.as_str());
        text.push_str(&format!("open: {} of {} ({gate}): {}\n", plan.kind, plan.nodes.join(", "), plan.why));
        for line in &plan.evidence {
            text.push_str(&format!("    {line}\n"));
        }
    }
    text.push_str(match summary.exit_code() {
        0 => "healthy\n",
        1 => "repaired\n",
        _ if summary.open.is_empty() && !summary.blind => {
            "needs an operator: a node gives no report, and nothing here says why\n"
        }
        _ if summary.blind => {
            "needs an operator: no node answers, and this daemon may be the one that is cut off\n"
        }
        _ => "needs an operator\n",
    });
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_examples_parse_and_the_help_fits() {
        let mistakes = program::help::mistakes(<Arguments as clap::CommandFactory>::command());
        assert!(mistakes.is_empty(), "{}", mistakes.join("\n"));
    }
}
