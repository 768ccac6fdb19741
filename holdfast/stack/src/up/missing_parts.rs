//! `holdfast up` for a stack that is partly running: it starts the rest, and stops nothing.

use super::{ANSWER_LIMIT, Options, Programs, READY_LIMIT, RunningStack, worker_name};
use crate::binaries::Binaries;
use crate::process::{ChildProcess, ProcessRef};
use crate::record::Record;
use crate::{Error, data_dir, observability, wait};
use std::net::TcpListener;

/// Starts what a running stack lacks. Returns false if no stack runs, if nothing is missing, or if the options ask
/// for another stack.
pub(super) async fn start(options: &Options, binaries: &Binaries) -> Result<bool, Error> {
    let layout = &options.layout;
    let is_this_stack = |record: &Record| options.keep && !options.drill && record.layout == *layout;
    let can_complete = Record::read(&layout.data)?
        .is_some_and(|record| is_this_stack(&record) && !record.running().is_empty());
    if !can_complete {
        return Ok(false);
    }

    // Read the record again under the lock, because another command may have changed it meanwhile.
    let _lock = data_dir::lock(&layout.data)?;
    let Some(record) = Record::read(&layout.data)? else { return Ok(false) };
    let options = Options {
        workers: options.workers.max(record.workers.len()),
        observability: options.observability || !record.observability.is_empty(),
        ..options.clone()
    };
    let programs = Programs::find(binaries, &options)?;

    let mut stack = RunningStack { record, children: Vec::new() };
    let started = stack.start_missing(&options, &programs).await;
    let has_started_any = !stack.children.is_empty();
    stack.children.drain(..).for_each(ChildProcess::detach);
    started.map(|()| has_started_any)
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

        // The name, the URL to poll and the log file of each program whose answer is awaited at the end.
        let mut awaited = Vec::new();
        for node in layout.node_places().iter().filter(|node| is_missing(&node.id, node.port)) {
            self.start_coordinator(node, programs)?;
            // A node that is still opening its data passes the health checks, but does not answer here.
            awaited.push((node.id.clone(), node.url("/api/health/operations"), node.log_file.clone()));
        }

        if let Some(tools) = &programs.observability {
            observability::write_files(layout, options.recovery, None)?;
            for launch in
                observability::starts(layout, tools).into_iter().filter(|launch| !is_running(launch.name))
            {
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
            awaited.push(("recovery".into(), layout.recovery_url("/api/plans"), layout.log_file("recovery")));
        }
        if is_missing("monitor", layout.monitor_port()) {
            self.start_monitor(options, programs)?;
            awaited.push(("monitor".into(), layout.monitor_url("/api/cluster"), layout.log_file("monitor")));
        }
        for index in (0..options.workers).filter(|index| !is_running(&worker_name(*index))) {
            self.start_worker(index, options, programs)?;
        }

        // Wait only for the answers, and don't fail if a child exits. The recovery daemon may have started the same
        // coordinator first, in which case our child exits although the node runs.
        for (name, url, log) in awaited {
            let answered = wait::until(&name, READY_LIMIT, || wait::answers(&http, &url)).await;
            answered.map_err(|error| error.with_tail(&log))?;
        }
        Ok(())
    }
}

/// Adds `process` to the list, and removes any earlier process with the same name.
pub(super) fn add_or_replace(processes: &mut Vec<ProcessRef>, process: ProcessRef) {
    processes.retain(|earlier| earlier.name != process.name);
    processes.push(process);
}
