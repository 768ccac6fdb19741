//! The entry point of `coordinator`: it parses the command line, and runs either a subcommand or a node.
//!
//! For a node, this module sets up what belongs to the process: signals, logging, telemetry export and the restart.
//! [`server`] runs the node itself.

use crate::commands::{self, Arguments, Command};
use crate::server::{self, ServeOptions, ServerExit};
use anyhow::Context;
use cli::process;
use coordinator_config::environment::{Environment, names_a_node};
use coordinator_config::live::Live;
use coordinator_config::{Config, Grade, Remark};
use program::condition::Reason;
use program::stop_mark::StopMark;
use std::os::unix::process::CommandExt;
use std::process::ExitCode;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio_util::sync::CancellationToken;

/// Runs the program, and returns its exit code. `trim_allocator` returns free memory to the system.
pub fn main(trim_allocator: fn()) -> ExitCode {
    program::begin();
    let mut arguments: Arguments = process::parse();
    let command = match arguments.command.take() {
        Some(Command::Client(command)) => return command.run_as_process(),
        other => other,
    };

    program::private::keep_private();
    coordinator_node::capacity::TRIM_ALLOCATOR.get_or_init(|| trim_allocator);
    program::owner::create_for_owner_of(|| match &command {
        Some(command) => command.output(),
        None => arguments.data_dir(),
    });

    let code = process::block_on(async {
        let outcome = match command {
            Some(command) => Ok(command.run().await),
            None => run_node(&arguments).await.inspect_err(|error| record_failed_start(&arguments, error)),
        };
        outcome.unwrap_or_else(|error| {
            let message = program::error_chain(error.as_ref());
            program::log::last_words(&format!("coordinator: {message}"));
            cli::json_error::JsonError::failed(message).print();
            ExitCode::FAILURE
        })
    });
    program::without_exit_handlers(code)
}

/// Records why a start failed in the data directory, where the recovery daemon on this host finds it.
fn record_failed_start(arguments: &Arguments, error: &anyhow::Error) {
    let Some(data_dir) = arguments.data_dir() else { return };
    let is_only_a_check = arguments.check_config || arguments.check_peers || arguments.dry_run;
    if is_only_a_check {
        return;
    }

    let message = format!("its last start failed: {}", program::error_chain(error.as_ref()));
    let remedy = "Fix what the error names, in its config or on its host, and start it again.";
    // If this write fails, the caller still prints the reason on standard error.
    let _ = StopMark::note_refusal(&data_dir, Reason::StartRefused.about("").describe(&message, &remedy));
}

/// Loads the config, and runs the node or the check that the command line asks for.
async fn run_node(arguments: &Arguments) -> anyhow::Result<ExitCode> {
    let environment = coordinator_config::environment::of_this_process();
    if arguments.config.is_none() && !names_a_node(&environment) {
        anyhow::bail!(
            "give --config FILE (or HOLDFAST_NODE_ID, HOLDFAST_HOST, HOLDFAST_DATA_DIR and HOLDFAST_PEERS in the environment), or a subcommand; --help lists them"
        );
    }

    let directory_check = Config::check_working_directory(arguments.config.as_deref(), &environment);
    if arguments.check_config {
        // This is only a warning, because the service may start in another directory than this check.
        directory_check.unwrap_or_else(|fault| cli::print::say(&format!("warning: {fault}")));
        return Ok(commands::check_config(Config::read(arguments.config.as_deref(), &environment)).await);
    }

    let (config, remarks) = Config::load(arguments.config.as_deref(), &environment)?;
    if arguments.check_peers {
        return Ok(commands::check_peers(&config, arguments.json).await);
    }
    directory_check?;
    if arguments.dry_run {
        return Ok(commands::forecast_force_sync(&config));
    }

    serve_until_exit(arguments, config, &remarks, environment).await
}

/// Sets the process up for a node, and serves until the node stops or has to restart.
async fn serve_until_exit(
    arguments: &Arguments,
    config: Config,
    remarks: &[Remark],
    environment: Environment,
) -> anyhow::Result<ExitCode> {
    program::fatal_error::prepare();
    // This comes before anything slow. Without the handlers, a signal would end the process like a crash.
    let signals = Signals::listen()?;

    let origin = otlp::Origin {
        service: coordinator_telemetry::SERVICE,
        name: config.node_id.clone(),
        place: config.address(),
        node_id: Some(config.node_id.clone()),
    };
    let export_start = config
        .export(&environment)
        .map_err(Into::into)
        .and_then(|wanted| otlp::Export::start(wanted, &origin));
    // A node serves whether or not it can be monitored.
    let (export, export_error) = match export_start {
        Ok(export) => (export, None),
        Err(error) => (otlp::Export::off(), Some(error)),
    };

    // Problems with the config and the export can be logged only after this call.
    let (logs, log_control) = coordinator_telemetry::logs::init(&config, &export)?;
    for remark in remarks {
        match remark.grade {
            Grade::Warning => program::passing!(warn, "{remark}"),
            Grade::Note => tracing::info!("{remark}"),
        }
    }
    if let Some(error) = export_error {
        Reason::ExportFailing.about("").raise(
            format!("nothing is exported by OTLP: {}", program::error_chain(&error)),
            "Fix what the error names, and restart the node.",
        );
    }

    let data_dir = config.data_dir.clone();
    let live = Live::new(config, arguments.config.clone(), environment);
    live.on_reload(move |config| log_control.apply_config(config));
    let stop = CancellationToken::new();
    signals.watch(&live, &stop);

    let options = ServeOptions { force_sync: arguments.force_sync };
    let ended = server::serve(live, logs, export.clone(), stop.clone(), options).await;
    if let Err(error) = &ended {
        program::passing!(error, %error, "the node exits with an error");
    }
    export.shutdown(server::FLUSH_LIMIT).await;
    program::log::flush();

    match ended? {
        ServerExit::Stopped => Ok(ExitCode::SUCCESS),
        // A request to stop that arrived during the shutdown cancels the restart.
        ServerExit::Restart if stop.is_cancelled() => {
            server::mark_stop(&data_dir);
            Ok(ExitCode::SUCCESS)
        }
        ServerExit::Restart => restart_process(),
    }
}

/// Replaces this process with a fresh one of the same program and arguments. Returns only if that fails.
///
/// The process id stays the same, so a supervisor notices nothing. Open files and sockets are closed.
fn restart_process() -> anyhow::Result<ExitCode> {
    let mut arguments = std::env::args_os();
    let invoked_as = arguments.next().unwrap_or_else(|| "coordinator".into());
    let program = match std::env::current_exe() {
        Ok(path) if path.exists() => path.into_os_string(),
        // A program that was replaced on the disk since it was started has no path any more.
        _ => invoked_as.clone(),
    };

    let error = std::process::Command::new(program).arg0(invoked_as).args(arguments).exec();
    Err(anyhow::Error::new(error).context("the program can't restart itself; start it again"))
}

/// The signals that a node handles. SIGTERM and SIGINT stop it, and SIGHUP makes it reload its config.
struct Signals {
    terminate: Signal,
    interrupt: Signal,
    hangup: Signal,
}

impl Signals {
    /// Installs the handlers. A signal that arrives before [`Signals::watch`] is called is kept until then.
    fn listen() -> anyhow::Result<Self> {
        Ok(Signals {
            terminate: signal(SignalKind::terminate()).context("can't watch for SIGTERM")?,
            interrupt: signal(SignalKind::interrupt()).context("can't watch for SIGINT")?,
            hangup: signal(SignalKind::hangup()).context("can't watch for SIGHUP")?,
        })
    }

    /// Spawns a task that reloads `live` or cancels `stop` when a signal arrives.
    fn watch(mut self, live: &Live, stop: &CancellationToken) {
        let live = live.clone();
        let stop = stop.clone();

        tokio::spawn(async move {
            loop {
                tokio::select! {
                    _ = self.terminate.recv() => break,
                    _ = self.interrupt.recv() => break,
                    _ = self.hangup.recv() => drop(live.reload()),
                }
            }
            stop.cancel();
        });
    }
}
