//! `holdfast up` for a stack that is partly running: it starts the rest, and stops nothing.
//!
//! The stack's *record*, a file in its data folder, says which processes were started.

use super::{ANSWER_LIMIT, Options, Programs, READY_LIMIT, RunningStack, await_alert_path, worker_name};
use crate::binaries::Binaries;
use crate::process::{ChildProcess, ProcessRef};
use crate::record::Record;
use crate::{Error, data_dir, generated, observability, wait};
use std::net::TcpListener;
use std::path::PathBuf;

/// A program that was started, and whose HTTP API has yet to answer.
struct Awaited {
    name: String,
    url: String,
    log_file: PathBuf,
}

/// Starts what a running stack lacks. Returns false if no stack runs, if nothing is missing, or if the options ask
/// for another stack.
pub(super) async fn start(options: &Options, binaries: &Binaries) -> Result<bool, Error> {
    let layout = &options.layout;
    let Some(unlocked_record) = Record::read(&layout.data)? else { return Ok(false) };
    if !asks_for_same_stack(options, &unlocked_record) || unlocked_record.running().is_empty() {
        return Ok(false);
    }

    // Read the record again under the lock, because another command may have changed it meanwhile.
    let _lock = data_dir::lock(&layout.data)?;
    let Some(mut record) = Record::read(&layout.data)? else { return Ok(false) };
    if !record.keeps_baselines {
        generated::forget_baselines(&layout.data)?;
        record.keeps_baselines = true;
    }

    // The stack gets back all workers and tools that it had, even if this command does not ask for them.
    let options = Options {
        workers: options.workers.max(record.workers.len()),
        observability: options.observability || !record.observability.is_empty(),
        ..options.clone()
    };
    let programs = Programs::find(binaries, &options)?;

    let mut stack = RunningStack { record, children: Vec::new() };
    let outcome = stack.start_missing(&options, &programs).await;
    let has_started_any = !stack.children.is_empty();

    // This command returns at once, and the new processes keep running, even if one of them has failed to start.
    stack.children.drain(..).for_each(ChildProcess::detach);
    outcome.map(|()| has_started_any)
}

/// Whether the options ask to continue the stack that `record` describes.
///
/// Without `keep`, they ask for a stack with new data. A drill is run only on a stack that the command starts entirely.
fn asks_for_same_stack(options: &Options, record: &Record) -> bool {
    options.keep && !options.drill && record.layout == options.layout
}

impl RunningStack {
    /// Starts each program that does not run, and waits until those with an HTTP API answer.
    async fn start_missing(&mut self, options: &Options, programs: &Programs) -> Result<(), Error> {
        let layout = &options.layout;
        let http = wait::http();
        let running = self.record.running();
        let is_running = |name: &str| running.iter().any(|process| process.name == name);
        // A program is missing only if its port is free too, because a program that was started by hand is not in the
        // record.
        let is_missing =
            |name: &str, port: u16| !is_running(name) && TcpListener::bind(("127.0.0.1", port)).is_ok();

        let mut awaited = Vec::new();
        for node in layout.node_places().iter().filter(|node| is_missing(&node.id, node.port)) {
            self.start_coordinator(node, programs)?;
            // A node that is still opening its data passes the other health checks, but does not answer on this route.
            let url = node.url("/api/health/operations");
            awaited.push(Awaited { name: node.id.clone(), url, log_file: node.log_file.clone() });
        }

        let mut has_started_alerting = false;
        if let Some(tools) = &programs.observability {
            let mut missing = Vec::from(observability::starts(layout, tools));
            missing.retain(|launch| !is_running(launch.name));
            has_started_alerting = !missing.is_empty();
            if has_started_alerting {
                observability::update_files(layout, options.recovery)?;
            }
            for launch in missing {
                let log = layout.log_file(launch.name);
                let process = self.spawn_child(launch.name, &launch.program, &launch.arguments, &log)?;
                add_or_replace(&mut self.record.observability, process);
                self.record.write()?;
                self.await_answer(launch.name, &launch.ready_url, &http, ANSWER_LIMIT, &log).await?;
            }
        }

        if let Some(program) = &programs.recovery
            && is_missing("recovery", layout.recovery_port())
        {
            self.start_recovery(options, program, &programs.coordinator)?;
            has_started_alerting |= options.observability;
            let url = layout.recovery_url("/api/plans");
            awaited.push(Awaited { name: "recovery".into(), url, log_file: layout.log_file("recovery") });
        }
        if is_missing("monitor", layout.monitor_port()) {
            self.start_monitor(options, programs)?;
            let url = layout.monitor_url("/api/cluster");
            awaited.push(Awaited { name: "monitor".into(), url, log_file: layout.log_file("monitor") });
        }
        for index in (0..options.workers).filter(|index| !is_running(&worker_name(*index))) {
            self.start_worker(index, options, programs)?;
        }

        // Wait only for the answers, and don't fail if a child exits. The recovery daemon may have started the same
        // coordinator first, in which case our child exits although the node runs.
        for Awaited { name, url, log_file } in awaited {
            let answered = wait::until(&name, READY_LIMIT, || wait::answers(&http, &url)).await;
            answered.map_err(|error| error.with_tail(&log_file))?;
        }
        if has_started_alerting && options.recovery {
            await_alert_path(layout, &http).await;
        }
        Ok(())
    }
}

/// Adds `process` to the list, and removes any earlier process with the same name.
pub(super) fn add_or_replace(processes: &mut Vec<ProcessRef>, process: ProcessRef) {
    processes.retain(|earlier| earlier.name != process.name);
    processes.push(process);
}
