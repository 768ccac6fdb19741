//! `holdfast up`: the whole product on this machine. The programs that it runs are called the *stack*.
//!
//! The coordinators start first; once they serve, the recovery daemon, the monitor and the workers start together.
//! If a stage fails, or the user interrupts it, everything that was started is stopped again.
//!
//! The stack's *record* is a file in its data folder that lists its processes, so that `holdfast down` can stop them.
//! While `holdfast up` runs in the foreground, the record lists it too, as the *supervisor*.

mod missing_parts;

use crate::binaries::Binaries;
use crate::layout::{Layout, NodePlace};
use crate::observability::{self, Tools};
use crate::process::{ChildProcess, Lifetime, ProcessRef, listener_on};
use crate::prometheus::Prometheus;
use crate::record::Record;
use crate::registry::command_line;
use crate::{Error, data_dir, down, drill, registry, wait};
use api::protection::{Answer, Safeguard};
use api::upgrade::Upgrade;
use api::worker::WorkerState;
use client::Client;
use std::net::TcpListener;
use std::path::Path;
use std::time::Duration;
use tokio::signal::unix::{SignalKind, signal};
use triage::verdict::Verdict;

/// How long the coordinators may take until they serve.
const READY_LIMIT: Duration = Duration::from_secs(60);
/// How long each other program may take until it answers.
const ANSWER_LIMIT: Duration = Duration::from_secs(30);
/// How long Prometheus may take until it has scraped and evaluated everything.
const PROMETHEUS_LIMIT: Duration = Duration::from_secs(90);
/// The pause between two requests for the monitor's verdict, which changes once a second.
const VERDICT_PAUSE: Duration = Duration::from_millis(200);
/// Tasks that each worker runs at once, at least.
const MIN_SLOTS: usize = 2;
/// Each worker is named after a letter of the alphabet.
const MAX_WORKERS: usize = 26;
/// The lowest and the highest base port that is suggested when a port is taken, and the step between two candidates.
const LOWEST_BASE_PORT: u16 = 8080;
const HIGHEST_BASE_PORT: u16 = 65_000;
const BASE_PORT_STEP: usize = 200;

/// The result of the crash drill, which is `Ok` if no drill was asked for. Unlike a failed start, a failed drill leaves
/// the stack running, so that the user can examine it.
type DrillOutcome = Result<(), Error>;

/// The options of `holdfast up`.
#[derive(Debug, Clone)]
pub struct Options {
    pub layout: Layout,
    pub workers: usize,
    /// Start the recovery daemon too.
    pub recovery: bool,
    /// Start Prometheus and Alertmanager too.
    pub observability: bool,
    /// Leave everything running and return.
    pub detach: bool,
    /// Continue with the data that an earlier `holdfast up` left.
    pub keep: bool,
    /// Run a crash drill once everything is ready.
    pub drill: bool,
    /// Let other commands find the stack without flags.
    pub register: bool,
}

/// Starts the stack, or the missing parts of a running one. Unless it is detached, a new stack runs until the user
/// stops it.
pub async fn run(options: Options, binaries: &Binaries) -> Result<(), Error> {
    options.layout.check()?;
    if options.workers > MAX_WORKERS {
        return Err(Error::Setting(format!("--workers {}: at most {MAX_WORKERS}", options.workers)));
    }
    if missing_parts::start(&options, binaries).await? {
        say!(
            "the rest was running already; stop it all with: {}",
            command_line("down", &options.layout.data)
        );
        return Ok(());
    }

    let mut stop = Stop::listen()?;
    let began = std::time::Instant::now();
    let layout = &options.layout;
    let programs = Programs::find(binaries, &options)?;
    data_dir::refuse_if_running(&layout.data)?;
    check_ports(&options)?;

    let mut running = RunningStack::prepare(&options)?;
    if options.register {
        register_or_warn(layout);
    }

    let started = tokio::select! {
        started = running.start_and_drill(&options, &programs, began) => started,
        why = stop.recv() => Err(Error::Interrupted(why)),
    };
    let drill_outcome = match started {
        Ok(drill_outcome) => drill_outcome,
        Err(error) => {
            running.stop_all().await?;
            return Err(error);
        }
    };

    if options.recovery && !options.drill {
        say!("see it repair itself: {}", command_line("drill crash", &layout.data));
    }
    if options.detach {
        running.record.supervisor = None;
        running.record.write()?;
        say!("running; stop it with: {}", command_line("down", &layout.data));
        return drill_outcome;
    }
    if let Err(error) = &drill_outcome {
        say!("{error}");
    }

    // From here on, print through the logger. The stack must be able to stop even if nobody reads the output.
    let _ = program::log::start(program::log::Output::TextStdout);
    say!("running until Ctrl-C");
    running.wait_for_stop(&mut stop).await;
    running.stop_all().await?;
    drill_outcome
}

/// Lets other commands find the stack without flags. The stack also works without that, so a failure is only a warning.
fn register_or_warn(layout: &Layout) {
    if let Err(why) = registry::add(layout) {
        say!(
            "warning: other commands will need --data or --coordinators to find this stack ({why}); set XDG_STATE_HOME to a folder that you can write to"
        );
    }
}

/// Fails if one of the stack's ports is taken. The error suggests a base port at which all ports are free.
fn check_ports(options: &Options) -> Result<(), Error> {
    let first_taken_port = |base_port| {
        let ports =
            Layout { base_port, ..options.layout.clone() }.ports(options.recovery, options.observability);
        ports.into_iter().find(|(port, _)| TcpListener::bind(("127.0.0.1", *port)).is_err())
    };

    let base_port = options.layout.base_port;
    let Some((port, purpose)) = first_taken_port(base_port) else { return Ok(()) };

    // Try the higher base ports first, and then the lower ones.
    let mut candidates =
        (base_port..=HIGHEST_BASE_PORT).chain(LOWEST_BASE_PORT..base_port).step_by(BASE_PORT_STEP);
    let free_base_port =
        candidates.find(|candidate| first_taken_port(*candidate).is_none()).unwrap_or(base_port);
    Err(Error::PortTaken { port, purpose, holder: listener_on(port), free_base_port })
}

/// The programs that are started.
struct Programs {
    coordinator: std::path::PathBuf,
    monitor: std::path::PathBuf,
    recovery: Option<std::path::PathBuf>,
    observability: Option<Tools>,
}

impl Programs {
    fn find(binaries: &Binaries, options: &Options) -> Result<Programs, Error> {
        Ok(Programs {
            coordinator: binaries.path("coordinator")?,
            monitor: binaries.path("monitor")?,
            recovery: options.recovery.then(|| binaries.path("recovery")).transpose()?,
            observability: options.observability.then(Tools::find).transpose()?,
        })
    }
}

/// The signals with which a user asks the stack to stop.
pub struct Stop {
    interrupt: tokio::signal::unix::Signal,
    terminate: tokio::signal::unix::Signal,
    hang_up: tokio::signal::unix::Signal,
    under_nohup: bool,
}

impl Stop {
    /// Takes over the signals that would end the process.
    pub fn listen() -> Result<Stop, Error> {
        let on = |kind| signal(kind).map_err(Error::io("listen for signals"));
        Ok(Stop {
            under_nohup: program::ignores_hangup(),
            interrupt: on(SignalKind::interrupt())?,
            terminate: on(SignalKind::terminate())?,
            hang_up: on(SignalKind::hangup())?,
        })
    }

    /// Waits for one of the signals, and returns its name.
    pub async fn recv(&mut self) -> &'static str {
        tokio::select! {
            _ = self.interrupt.recv() => "Ctrl-C",
            _ = self.terminate.recv() => "SIGTERM",
            _ = self.hang_up.recv(), if !self.under_nohup => "SIGHUP",
        }
    }
}

/// The stack's child processes, and the record that lists them on disk.
struct RunningStack {
    record: Record,
    children: Vec<ChildProcess>,
}

impl RunningStack {
    /// Prepares the data folder, and writes a record that lists only this process. Starts no program.
    fn prepare(options: &Options) -> Result<RunningStack, Error> {
        let _lock = data_dir::prepare(&options.layout, options.keep)?;
        let mut record = Record::new(options.layout.clone());
        record.supervisor = ProcessRef::of("holdfast up", std::process::id());
        record.write()?;
        Ok(RunningStack { record, children: Vec::new() })
    }

    /// Starts every program, prints the addresses, and runs the drill if the options ask for it. Fails if the start fails.
    async fn start_and_drill(
        &mut self,
        options: &Options,
        programs: &Programs,
        began: std::time::Instant,
    ) -> Result<DrillOutcome, Error> {
        self.start_all(options, programs).await?;
        say!("ready in {:.1} s", began.elapsed().as_secs_f64());
        print_urls(options);
        remind_of_upgrade(&options.layout).await;

        let drill_outcome = if options.drill { self.crash_drill().await } else { Ok(()) };
        Ok(drill_outcome)
    }

    /// Starts every program, and waits until all of them answer.
    async fn start_all(&mut self, options: &Options, programs: &Programs) -> Result<(), Error> {
        let layout = &options.layout;
        let nodes = layout.node_places();
        for node in &nodes {
            node.create_log_folder()?;
            node.config_file(&nodes).update(&layout.data)?;
        }
        for node in &nodes {
            self.start_coordinator(node, programs)?;
        }

        let http = wait::http();
        if let Some(tools) = &programs.observability {
            self.start_observability(options, tools, &http).await?;
        }
        for node in &nodes {
            let url = node.url("/api/health/ready");
            self.await_answer(&node.id, &url, &http, READY_LIMIT, &node.log_file).await?;
        }

        if let Some(program) = &programs.recovery {
            self.start_recovery(options, program, &programs.coordinator)?;
        }
        self.start_monitor(options, programs)?;
        for index in 0..options.workers {
            self.start_worker(index, options, programs)?;
        }

        if options.recovery {
            let url = layout.recovery_url("/api/plans");
            self.await_answer("recovery", &url, &http, ANSWER_LIMIT, &layout.log_file("recovery")).await?;
        }
        let url = layout.monitor_url("/api/cluster");
        self.await_answer("monitor", &url, &http, ANSWER_LIMIT, &layout.log_file("monitor")).await?;
        self.await_workers(options).await?;
        if options.observability {
            self.await_observability(options, &http).await?;
        }
        if options.observability && options.recovery {
            await_alert_path(layout, &http).await;
        }
        Ok(())
    }

    async fn crash_drill(&mut self) -> DrillOutcome {
        // The drill kills a coordinator, which stays a zombie until this process reaps it. Detaching a child starts a
        // thread that reaps it as soon as it exits. The coordinators were started first, so they are the first children.
        self.children.drain(..self.record.coordinators.len()).for_each(ChildProcess::detach);

        let report = drill::run(&self.record.layout.data, drill::Fault::Crash).await?;
        say!("{report}\n");
        report.outcome()
    }

    /// Starts Alertmanager and then Prometheus, so that Prometheus finds Alertmanager. Call this early, so that both
    /// see the other programs start.
    async fn start_observability(
        &mut self,
        options: &Options,
        tools: &Tools,
        http: &reqwest::Client,
    ) -> Result<(), Error> {
        observability::update_files(&options.layout, options.recovery)?;
        for launch in observability::starts(&options.layout, tools) {
            let log = options.layout.log_file(launch.name);
            let process = self.spawn_child(launch.name, &launch.program, &launch.arguments, &log)?;
            self.record.observability.push(process);
            self.record.write()?;
            self.await_answer(launch.name, &launch.ready_url, http, ANSWER_LIMIT, &log).await?;
        }
        Ok(())
    }

    /// Waits until all of Prometheus's targets are up, and its rules have been evaluated without an error.
    async fn await_observability(&self, options: &Options, http: &reqwest::Client) -> Result<(), Error> {
        let prometheus = Prometheus::on_port(options.layout.prometheus_port(), http.clone());
        say!("waiting for Prometheus to see every target and to have evaluated every rule");
        let wanted = observability::target_count(&options.layout, options.recovery);
        let what = "every target to be up and every rule to be evaluated";

        // The user's edits may add targets that are down, or remove some. That is no reason to stop the stack.
        let is_edited = observability::is_edited(&options.layout);
        let limit = if is_edited { ANSWER_LIMIT } else { PROMETHEUS_LIMIT };
        let awaited = wait::until(what, limit, || async {
            let health = prometheus.health().await?;
            let all_work = health.faults.is_empty() && health.targets_up >= wanted && health.rules_ok > 0;
            if all_work { Ok(health) } else { Err(format!("{health:?}")) }
        })
        .await;

        match awaited {
            Ok(health) => {
                say!("{} targets up, {} rules loaded, none in error", health.targets_up, health.rules_ok)
            }
            Err(error) if is_edited => say!("warning: {error}"),
            Err(error) => return Err(error),
        }
        Ok(())
    }

    fn start_monitor(&mut self, options: &Options, programs: &Programs) -> Result<(), Error> {
        let layout = &options.layout;
        let address = format!("127.0.0.1:{}", layout.monitor_port());
        let mut arguments = vec!["--nodes".to_owned()];
        arguments.extend(layout.node_places().iter().map(|n| n.address()));
        arguments.extend(["--interval", "1", "--listen", &address].map(str::to_owned));
        arguments.extend(["--cluster-name".into(), "Local cluster".into()]);
        arguments.extend(["--cluster-view".into(), layout.monitor_url("")]);
        arguments.extend(["--output-dir".into(), layout.data.join("monitor").display().to_string()]);
        if options.recovery {
            arguments.push("--recovery".into());
            arguments.push(layout.recovery_url(""));
        }
        if options.observability {
            arguments.extend(["--alertmanager".into(), layout.alertmanager_url()]);
            arguments.extend(["--prometheus-ui".into(), layout.prometheus_url()]);
        }
        if options.observability && options.recovery {
            // With Alertmanager in the stack, the recovery daemon requires a token. The cluster has no users who could
            // log in, so the monitor gets the same token as Alertmanager.
            let token_file = observability::token_file(layout);
            arguments.extend(["--recovery-token-file".into(), token_file.display().to_string()]);
        }

        let log = layout.log_file("monitor");
        self.record.monitor = Some(self.spawn_child("monitor", &programs.monitor, &arguments, &log)?);
        self.record.write()
    }

    fn start_recovery(&mut self, options: &Options, program: &Path, coordinator: &Path) -> Result<(), Error> {
        let layout = &options.layout;
        let token_file = options.observability.then(|| observability::token_file(layout));
        layout.recovery_config_file(coordinator, token_file.as_deref()).update(&layout.data)?;
        let config = layout.recovery_config().display().to_string();
        let arguments = ["--config", &config, "--interval", "1", "--daemon"].map(str::to_owned);
        let log = layout.log_file("recovery");
        self.record.recovery = Some(self.spawn_child("recovery", program, &arguments, &log)?);
        self.record.write()
    }

    fn start_coordinator(&mut self, node: &NodePlace, programs: &Programs) -> Result<(), Error> {
        let arguments = ["--config".to_owned(), node.config.display().to_string()];
        let process = self.spawn_child(&node.id, &programs.coordinator, &arguments, &node.log_file)?;
        missing_parts::add_or_replace(&mut self.record.coordinators, process);
        self.record.write()
    }

    fn start_worker(&mut self, index: usize, options: &Options, programs: &Programs) -> Result<(), Error> {
        let layout = &options.layout;
        let addresses: Vec<String> = layout.node_places().iter().map(|n| n.address()).collect();
        let addresses = addresses.join(",");
        let name = worker_name(index);
        let labels = format!("zone={}", zone_name(index));
        let processors = std::thread::available_parallelism().map_or(1, usize::from);
        let slots = (processors / options.workers.max(1)).max(MIN_SLOTS).to_string();

        let arguments =
            ["worker", "--id", &name, "--coordinators", &addresses, "--labels", &labels, "--slots", &slots]
                .map(str::to_owned);
        let process = self.spawn_child(&name, &programs.coordinator, &arguments, &layout.log_file(&name))?;
        missing_parts::add_or_replace(&mut self.record.workers, process);
        self.record.write()
    }

    async fn await_workers(&self, options: &Options) -> Result<(), Error> {
        let layout = &options.layout;
        let client = Client::new(layout.node_places().iter().map(|n| n.address()))
            .map_err(Error::client("make a client"))?;
        let awaited = wait::until("every worker to register", ANSWER_LIMIT, || async {
            let list: api::worker::WorkerList =
                client.get("/api/workers").await.map_err(|e| e.to_string())?;
            let active = list
                .workers
                .iter()
                .filter(|w| matches!(w.state, WorkerState::Active | WorkerState::Busy))
                .count();
            if active >= options.workers { Ok(()) } else { Err(format!("{active} active")) }
        })
        .await;
        awaited.map_err(|error| error.with_tail(&layout.log_file("worker-a")))
    }

    /// Starts a program in its own session, and adds it to the children. The caller adds it to the record.
    fn spawn_child(
        &mut self,
        name: &str,
        program: &Path,
        arguments: &[String],
        log_file: &Path,
    ) -> Result<ProcessRef, Error> {
        let started = ChildProcess::spawn(name, program, arguments, log_file, Lifetime::OwnSession)?;
        let process = started.process.clone();
        say!("started {name} (pid {})", process.pid);
        self.children.push(started);
        Ok(process)
    }

    /// Waits until `url` answers with success. Fails at once if any child process exits meanwhile.
    async fn await_answer(
        &mut self,
        name: &str,
        url: &str,
        http: &reqwest::Client,
        limit: Duration,
        log_file: &Path,
    ) -> Result<(), Error> {
        let children = std::cell::RefCell::new(&mut self.children);
        let exit_error = std::cell::RefCell::new(None);
        let awaited = wait::until(name, limit, || async {
            let gone = children.borrow_mut().iter_mut().find_map(|child| child.check_alive().err());
            if let Some(error) = gone {
                // A child has exited. `Ok` only ends the wait; the error is returned below.
                *exit_error.borrow_mut() = Some(error);
                return Ok(());
            }
            wait::answers(http, url).await
        })
        .await;
        match exit_error.into_inner() {
            Some(error) => Err(error),
            None => awaited.map_err(|error| error.with_tail(log_file)),
        }
    }

    /// Waits until the user stops the stack, and prints a line for each child process that exits meanwhile.
    async fn wait_for_stop(&mut self, stop: &mut Stop) {
        let mut tick = tokio::time::interval(Duration::from_millis(500));
        loop {
            tokio::select! {
                why = stop.recv() => {
                    say!("{why}: stopping everything");
                    return;
                }
                _ = tick.tick() => {
                    // `is_alive` also reaps a child that has exited, so that other commands don't mistake its zombie
                    // for a running process.
                    self.children.retain_mut(|child| {
                        let alive = child.is_alive();
                        if !alive {
                            say!("{} (pid {}) exited", child.process.name, child.process.pid);
                        }
                        alive
                    });
                }
            }
        }
    }

    /// Stops all processes of the stack.
    async fn stop_all(mut self) -> Result<(), Error> {
        // Another `holdfast up` may have started missing programs since. Only the record on disk lists those, so use it
        // if it has a running process that ours lacks.
        if let Ok(Some(on_disk)) = Record::read(&self.record.layout.data)
            && on_disk.running().iter().any(|process| !self.record.running().contains(process))
        {
            self.record = on_disk;
        }

        let ended = tokio::task::spawn_blocking(move || {
            let ended = down::end_all(&mut self.record);
            // `is_alive` is called only to reap the children.
            for child in &mut self.children {
                child.is_alive();
            }
            ended
        })
        .await
        .map_err(|e| Error::Setting(format!("stopping the processes panicked: {e}")))??;
        for process in &ended {
            say!("stopped {} (pid {})", process.name, process.pid);
        }
        Ok(())
    }
}

fn worker_name(index: usize) -> String {
    format!("worker-{}", zone_name(index))
}

/// Returns the letter of the worker with this index: `a` for 0, `b` for 1, and so on.
fn zone_name(index: usize) -> char {
    char::from(b'a' + u8::try_from(index).unwrap_or(25).min(25))
}

/// Waits until the monitor knows that Alertmanager's alerts reach the daemon, or `holdfast status` would say that
/// Alertmanager is not set up. The stack works without those alerts, so a failure is only a warning.
async fn await_alert_path(layout: &Layout, http: &reqwest::Client) {
    say!("waiting for Alertmanager to reach the recovery daemon");
    let url = layout.monitor_url("/api/incidents");
    let awaited = wait::until("Alertmanager's first alert", ANSWER_LIMIT, || async {
        tokio::time::sleep(VERDICT_PAUSE).await;
        let verdict: Verdict = wait::get(http, &url).await?;

        let questions = verdict.protection.into_iter().flat_map(|protection| protection.questions);
        let mut checks = Vec::from_iter(questions.flat_map(|question| question.checks));
        checks.retain(|check| check.safeguard == Safeguard::Alertmanager);
        if checks.iter().any(|check| check.answer == Answer::Yes) {
            return Ok(());
        }
        Err(Vec::from_iter(checks.into_iter().map(|check| check.evidence)).join("; "))
    });

    if let Err(error) = awaited.await {
        say!(
            "warning: {error}; to find the broken link: {}",
            command_line("drill alertmanager", &layout.data)
        );
    }
}

/// Says so if the stack runs on the data of an earlier release, and some features wait for that reason.
async fn remind_of_upgrade(layout: &Layout) {
    let Some(node) = layout.node_places().into_iter().next() else { return };
    let answer: Result<Upgrade, _> = wait::get(&wait::http(), &node.url(api::upgrade::PATH)).await;
    if let Ok(upgrade) = answer
        && !upgrade.finalized
    {
        say!("{}\n", upgrade.sentences().join("\n"));
    }
}

fn print_urls(options: &Options) {
    let layout = &options.layout;
    say!();
    for node in layout.node_places() {
        say!("{}       {}", node.id, node.url("/api/status"));
    }
    say!("cluster view http://127.0.0.1:{}/", layout.monitor_port());
    if options.recovery {
        say!("recovery     http://127.0.0.1:{}/api/audit", layout.recovery_port());
    }
    if options.observability {
        say!("prometheus   http://127.0.0.1:{}/", layout.prometheus_port());
        say!("alertmanager http://127.0.0.1:{}/api/v2/alerts", layout.alertmanager_port());
    }
    say!("logs         {}", layout.data.join("logs").display());
    say!();
}
