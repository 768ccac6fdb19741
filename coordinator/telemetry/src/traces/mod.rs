//! Makes the node's spans. They follow a write from the request through the log to every node's state machine and
//! database, and they follow a task from its submission to its lease and its result.
//!
//! ```text
//! POST /api/tasks (follower) ─ forward ─ POST /api/tasks (leader) ─ raft.propose
//!   raft.propose ─┬─ raft.sync (leader)         ┬ raft.commit
//!                 ├─ raft.replicate (each peer) ─ raft.sync (that peer)
//!                 ├─ machine.apply (each node)
//!                 └─ task.queue, task.lease ─ task.run (worker) ─ task.result ─ raft.propose
//! ```
//!
//! A run has thousands of tasks, and people read its trace. So only the submission, which the client waited for, gets
//! all of these spans. The write of a result gets only `raft.propose`. DuckDB is written in the background, in batches,
//! so `store.write` is a separate trace, with links to the commands whose effects it wrote.
//!
//! A *place* is a trace context: the ids of a trace and of the span under which new spans go. A command's place is its
//! `raft.propose` span. The place travels with the command to the Raft thread, and with the log entry ([`entry`]) to
//! every node. A task's place is remembered outside the state machine ([`tasks`]).
//!
//! A collector may be set up to keep only some traces, such as those with a failure. It decides soon after a trace's
//! first span. A long task has not failed yet at that time, so the collector would drop its trace. The span
//! `task.unfinished` tells it to keep the trace. Every node emits that span, so a change of leader can't lose it.
//!
//! A span is *recorded*, which means handed to the exporter, when it is dropped.
//!
//! Invariants:
//! - With tracing off, each call here costs one `if`. With tracing on, a command that is not sampled costs one check of
//!   an empty list.
//! - Nothing here changes what is applied, answered or hashed.

pub mod entry;
pub mod in_flight;
pub mod tasks;

use super::task_log;
use api::task::AttemptOutcome;
use api::worker::{FinishedAttempt, LeasedTask};
use axum::extract::Request;
use coordinator_core::machine::Effect;
use coordinator_core::replica::LogWrite;
use entry::{Places, replicate_id};
use otlp::{Context, Parent, Span, SpanKind, Tracer, context};
use parking_lot::Mutex;
use raft::eraftpb::{Entry, EntryType};
use std::collections::VecDeque;
use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};
use tasks::TaskPlaces;

/// The most entries that wait for their `store.write` span at one time. Further entries get no link from that span.
const MAX_UNWRITTEN: usize = 4_096;
/// The most commands that one `store.write` span links to.
const MAX_LINKS: usize = 128;
/// A task gets the span `task.unfinished` after one to two of these intervals. `decision_wait` in the collector's
/// config must be longer than that.
const UNFINISHED_INTERVAL: Duration = Duration::from_secs(20);

/// Makes the node's spans, or nothing. Cheap to clone; clones share everything.
#[derive(Debug, Clone, Default)]
pub struct Traces(Option<Arc<Enabled>>);

/// The state that exists only while tracing is on.
#[derive(Debug)]
struct Enabled {
    tracer: Tracer,
    /// This node's Raft id, or 0 before Raft has started.
    raft_id: AtomicU64,
    tasks: Mutex<TaskPlaces>,
    /// The entries that wait for their `store.write` span, the oldest first.
    unwritten: Mutex<VecDeque<Unwritten>>,
}

/// An applied entry that DuckDB does not hold yet.
#[derive(Debug)]
struct Unwritten {
    index: u64,
    applied_at: Instant,
    /// The `machine.apply` spans of the entry's commands that had effects. `store.write` links to them.
    apply_spans: Vec<Context>,
}

/// A traced command that is being applied. [`Traces::begin`] returns it, and [`Applying::applied`] takes it back.
#[derive(Debug)]
pub struct BegunCommand {
    /// The command's `machine.apply` span. A replayed command has none.
    span: Option<Span>,
    place: Context,
}

/// A traced command that was applied.
#[derive(Debug)]
struct AppliedCommand {
    /// The command's `machine.apply` span. A replayed command has none.
    span: Option<Span>,
    place: Context,
    /// Which of the entry's effects this command produced.
    effects: Range<usize>,
}

/// The traced commands of an entry that is being applied.
#[derive(Debug, Default)]
pub struct Applying {
    places: Places,
    /// The traced commands that have been applied so far.
    commands: Vec<AppliedCommand>,
    /// Whether the entry is applied again after a restart.
    replayed: bool,
}

impl Traces {
    /// Makes spans with `tracer`. If the tracer is on, this spawns a task, so it must be called on a Tokio runtime.
    pub fn new(tracer: &Tracer) -> Traces {
        if !tracer.is_on() {
            return Traces(None);
        }

        let enabled = Arc::new(Enabled {
            tracer: tracer.clone(),
            raft_id: AtomicU64::new(0),
            tasks: Mutex::default(),
            unwritten: Mutex::default(),
        });
        tokio::spawn(report_unfinished(Arc::downgrade(&enabled)));
        Traces(Some(enabled))
    }

    /// Whether tracing is on.
    #[inline]
    pub fn is_on(&self) -> bool {
        self.0.is_some()
    }

    /// Sets this node's Raft id.
    pub fn set_raft_id(&self, raft_id: u64) {
        if let Some(enabled) = &self.0 {
            enabled.raft_id.store(raft_id, Ordering::Relaxed);
        }
    }

    /// A span below `place` that began at `start`.
    fn span_from(&self, name: &'static str, kind: SpanKind, place: Context, start: Instant) -> Option<Span> {
        self.0.as_ref()?.tracer.span_since(name, kind, place.into(), start.elapsed())
    }

    /// The span of a request, if it is sampled. With `may_begin`, a request that is in no trace may begin one.
    #[inline]
    pub fn request(&self, request: &Request, route: &'static str, may_begin: bool) -> Option<Span> {
        self.0.as_ref()?.request(request, route, may_begin)
    }

    /// Records the `raft.sync` spans of `writes`, which the log writer began to sync at `begun`. Returns one of them.
    #[inline]
    pub fn synced(&self, writes: &[LogWrite], begun: Instant) -> Option<Context> {
        self.0.as_ref()?.synced(writes, begun)
    }

    /// Reads the places of an entry that is about to be applied. An entry that is `replayed` after a restart gets no
    /// spans.
    #[inline]
    pub fn applying(&self, entry: &Entry, replayed: bool) -> Applying {
        match &self.0 {
            Some(_) if !entry.context.is_empty() => {
                Applying { places: Places::decode(&entry.context), commands: Vec::new(), replayed }
            }
            _ => Applying::default(),
        }
    }

    /// Begins the `machine.apply` span of the command at this position in the entry. Returns `None` if the command is
    /// not traced.
    #[inline]
    pub fn begin(&self, applying: &Applying, position: usize) -> Option<BegunCommand> {
        if applying.places.is_empty() {
            return None;
        }

        let place = applying.places.at(position)?;
        if applying.replayed {
            return Some(BegunCommand { span: None, place });
        }
        let span = self.span_from("machine.apply", SpanKind::Internal, place, Instant::now());
        Some(BegunCommand { span, place })
    }

    /// Writes the log lines of an applied entry, each within its task's trace, and records the entry's spans. Only the
    /// node that proposed the entry records `task.queue` and `task.failed`.
    #[inline]
    pub fn log_applied(
        &self,
        index: u64,
        term: u64,
        effects: &[Effect],
        applying: Applying,
        proposed_here: bool,
    ) {
        match &self.0 {
            Some(enabled) => enabled.log_applied(index, term, effects, applying, proposed_here),
            None => task_log::applied(index, term, effects),
        }
    }

    /// Remembers the places of the tasks in an entry that was replayed after a restart. Makes no spans or log lines.
    #[inline]
    pub fn remember(&self, effects: &[Effect], applying: &Applying) {
        if let Some(enabled) = &self.0 {
            enabled.update_task_places(effects, &applying.commands);
        }
    }

    /// Records the `store.write` span, once DuckDB holds the effects up to this index.
    pub fn written(&self, index: u64) {
        if let Some(enabled) = &self.0 {
            enabled.written(index);
        }
    }

    /// Records a `task.lease` span for each traced task that is handed to the worker, and sets the task's
    /// `traceparent`.
    #[inline]
    pub fn leased(&self, tasks: &mut [LeasedTask], worker_id: &str) {
        if let Some(enabled) = &self.0 {
            tasks.iter_mut().for_each(|task| enabled.leased(task, worker_id));
        }
    }

    /// The `task.result` span of one result in a request that carries several. The span is in its own task's trace, and
    /// links to the request's span.
    #[inline]
    pub fn result(&self, done: &FinishedAttempt) -> Option<Span> {
        let enabled = self.0.as_ref()?;
        let parent = enabled.tracer.accept(done.traceparent.as_deref(), false)?;
        let span = enabled.tracer.span("task.result", SpanKind::Server, parent)?;
        let span = span.linked(context::current());
        Some(
            span.with("holdfast.task.id", done.task_id.clone())
                .with("holdfast.task.token", done.token as i64),
        )
    }
}

impl Applying {
    /// Notes that a traced command was applied. `effects` is the range of the entry's effects that it produced.
    ///
    /// This only sets the end time of the command's span. [`Traces::log_applied`] records the span later.
    pub fn applied(&mut self, command: BegunCommand, effects: Range<usize>) {
        let BegunCommand { mut span, place } = command;
        if let Some(span) = &mut span {
            span.end();
        }
        self.commands.push(AppliedCommand { span, place, effects });
    }
}

impl Enabled {
    fn request(&self, request: &Request, route: &'static str, may_begin: bool) -> Option<Span> {
        let header = |name: &str| str::from_utf8(request.headers().get(name)?.as_bytes()).ok();
        let forwarded_by = header(api::FORWARDED_BY);
        // A forwarded request begins no trace, because the forwarding node has already decided whether to sample it.
        let parent = self.tracer.accept(header(context::TRACEPARENT), may_begin && forwarded_by.is_none())?;

        let method = crate::method_label(request.method());
        let span = self.tracer.span(format!("{method} {route}"), SpanKind::Server, parent)?;
        let span = span
            .with("http.request.method", method)
            .with("http.route", route)
            .with("url.path", request.uri().path().to_owned())
            .with("network.protocol.version", version_of(request.version()));
        let span = match header("user-agent") {
            Some(agent) => span.with("user_agent.original", agent.to_owned()),
            None => span,
        };
        let span = match header("host") {
            Some(host) => with_server_address(span, host),
            None => span,
        };
        Some(match forwarded_by {
            Some(by) => span.with("holdfast.forwarded_by", by.to_owned()),
            None => span,
        })
    }

    fn synced(&self, writes: &[LogWrite], begun: Instant) -> Option<Context> {
        let mut last_span = None;
        let own_raft_id = self.raft_id.load(Ordering::Relaxed);
        let entries = writes.iter().flat_map(|write| &write.entries);
        for entry in entries.filter(|entry| is_traced(entry)) {
            let places = Places::decode(&entry.context);
            for place in places.firsts() {
                let parent = if places.proposer == own_raft_id {
                    Parent::from(place)
                } else {
                    // On a follower, the parent is the span in which the proposer sent the entry here.
                    Parent::Remote(Context { span: replicate_id(place.span, own_raft_id), ..place })
                };
                let span = self.tracer.span_since("raft.sync", SpanKind::Internal, parent, begun.elapsed());
                if let Some(span) = span {
                    last_span = Some(span.context());
                    record(with_log_position(span, entry.index, entry.term));
                }
            }
        }
        last_span
    }

    /// Does the work of [`Traces::log_applied`] while tracing is on.
    fn log_applied(
        &self,
        index: u64,
        term: u64,
        effects: &[Effect],
        applying: Applying,
        proposed_here: bool,
    ) {
        if applying.commands.is_empty() && self.tasks.lock().is_empty() {
            return task_log::applied(index, term, effects);
        }

        let commands = applying.commands;
        for (effect_index, effect) in effects.iter().enumerate() {
            let write_line = || task_log::applied(index, term, std::slice::from_ref(effect));
            let Some(place) = self.place_of_effect(effect, effect_index, &commands) else {
                write_line();
                continue;
            };
            if proposed_here {
                self.record_queue_span(effect, place, index);
                self.record_failure_span(effect, place);
            }
            context::call_within(&self.tracer, place, write_line);
        }

        self.update_task_places(effects, &commands);
        self.remember_unwritten(index, &commands);

        for apply_span in commands.into_iter().filter_map(|command| command.span) {
            record(with_log_position(apply_span, index, term));
        }
    }

    /// The place for an effect's spans and log line. This is the place of the command that caused the effect. If that
    /// command is not traced, it is the place of the effect's task.
    fn place_of_effect(
        &self,
        effect: &Effect,
        effect_index: usize,
        commands: &[AppliedCommand],
    ) -> Option<Context> {
        if let Some(cause) = commands.iter().find(|command| command.effects.contains(&effect_index)) {
            return Some(cause.place);
        }
        let task_id = task_of(effect)?;
        self.tasks.lock().get(task_id)
    }

    /// Remembers the spans of the commands that had effects, so that `store.write` can link to them.
    fn remember_unwritten(&self, index: u64, commands: &[AppliedCommand]) {
        let with_effects = commands.iter().filter(|command| !command.effects.is_empty());
        let apply_spans: Vec<Context> =
            with_effects.filter_map(|command| command.span.as_ref().map(Span::context)).collect();
        if apply_spans.is_empty() {
            return;
        }

        let mut unwritten = self.unwritten.lock();
        if unwritten.len() < MAX_UNWRITTEN {
            unwritten.push_back(Unwritten { index, applied_at: Instant::now(), apply_spans });
        }
    }

    /// If the effect assigns a task, records a `task.queue` span for the time that the task waited for a worker.
    fn record_queue_span(&self, effect: &Effect, place: Context, index: u64) {
        let Effect::Assigned { spec, worker_id, token, waited_ms } = effect else { return };
        let waited = Duration::from_millis(*waited_ms);
        let span = self.tracer.span_since("task.queue", SpanKind::Internal, place.into(), waited);
        let Some(span) = span else { return };
        record(
            span.with("holdfast.task.id", spec.id.to_string())
                .with("holdfast.task.token", *token as i64)
                .with("cicd.worker.id", worker_id.to_string())
                .with("holdfast.raft.index", index as i64),
        );
    }

    /// If the effect ends a failed attempt, records a `task.failed` span. The node does this because the worker may be
    /// lost, or may export no spans.
    fn record_failure_span(&self, effect: &Effect, place: Context) {
        use AttemptOutcome::{Failed, LeaseExpired, NotRun, TimedOut};
        let Effect::AttemptEnded { spec, attempt, .. } = effect else { return };
        let Some(outcome @ (Failed | TimedOut | LeaseExpired | NotRun)) = attempt.outcome else { return };
        let Some(mut span) = self.tracer.span("task.failed", SpanKind::Internal, place.into()) else {
            return;
        };
        span.put("holdfast.task.id", spec.id.to_string());
        span.put("holdfast.task.attempt", i64::from(attempt.attempt));
        span.put("cicd.worker.id", attempt.worker_id.to_string());
        span.put("error.type", outcome.as_str());
        span.fail(attempt.error.as_deref().unwrap_or(outcome.as_str()).to_owned());
    }

    /// Remembers the places of submitted and reopened tasks, and forgets the places of finished tasks.
    fn update_task_places(&self, effects: &[Effect], commands: &[AppliedCommand]) {
        let mut tasks = self.tasks.lock();
        for AppliedCommand { place, effects: range, .. } in commands {
            for effect in effects.get(range.clone()).unwrap_or_default() {
                if let Effect::TaskSubmitted { spec } | Effect::TaskReopened { spec, .. } = effect {
                    tasks.put(&spec.id, *place);
                }
            }
        }
        if tasks.is_empty() {
            return;
        }
        for effect in effects {
            if let Effect::TaskFinished { spec, .. } = effect {
                tasks.remove(&spec.id);
            }
        }
    }

    fn written(&self, index: u64) {
        let mut written: Vec<Unwritten> = Vec::new();
        let mut unwritten = self.unwritten.lock();
        while let Some(done) = unwritten.pop_front_if(|waiting| waiting.index <= index) {
            written.push(done);
        }
        drop(unwritten);

        let Some(first) = written.first() else { return };
        let span = self.tracer.span_since(
            "store.write",
            SpanKind::Internal,
            Parent::None,
            first.applied_at.elapsed(),
        );
        let Some(span) = span else { return };
        let links = written.iter().flat_map(|entry| &entry.apply_spans).take(MAX_LINKS);
        let span = links.fold(span, |span, link| span.linked(Some(*link)));
        record(span.with("holdfast.raft.index", index as i64));
    }

    fn leased(&self, task: &mut LeasedTask, worker_id: &str) {
        let Some(place) = self.tasks.lock().get(&task.task_id) else { return };
        let Some(span) = self.tracer.span("task.lease", SpanKind::Producer, place.into()) else { return };
        let span = span
            .linked(context::current())
            .with("holdfast.task.id", task.task_id.clone())
            .with("holdfast.task.token", task.token as i64)
            .with("holdfast.task.attempt", i64::from(task.attempt))
            .with("cicd.worker.id", worker_id.to_owned());
        task.traceparent = Some(span.context().traceparent());
    }
}

/// Emits `task.unfinished` for the traces of long tasks, until the node ends.
async fn report_unfinished(enabled: Weak<Enabled>) {
    // A task is overdue if it was already known one interval ago. `TaskPlaces` numbers the tasks as they arrive, and
    // calls that number the serial. So the overdue tasks are those up to the last serial of the previous interval.
    let mut previous_serial = 0;
    loop {
        tokio::time::sleep(UNFINISHED_INTERVAL).await;
        let Some(enabled) = enabled.upgrade() else { return };
        let overdue = {
            let mut tasks = enabled.tasks.lock();
            let overdue = tasks.take_overdue(previous_serial);
            previous_serial = tasks.last_serial();
            overdue
        };
        for (task_id, place) in overdue {
            let span = enabled.tracer.span("task.unfinished", SpanKind::Internal, place.into());
            if let Some(span) = span {
                record(span.with("holdfast.task.id", task_id));
            }
        }
    }
}

/// Records the span now, by dropping it.
fn record(span: Span) {
    drop(span);
}

/// Adds a log entry's index and term to the span.
fn with_log_position(span: Span, index: u64, term: u64) -> Span {
    span.with("holdfast.raft.index", index as i64).with("holdfast.raft.term", term as i64)
}

/// The HTTP version in OpenTelemetry's notation.
fn version_of(version: axum::http::Version) -> &'static str {
    match version {
        axum::http::Version::HTTP_2 => "2",
        axum::http::Version::HTTP_10 => "1.0",
        _ => "1.1",
    }
}

/// Adds the server's address and port to the span, taken from the request's `Host` header.
fn with_server_address(span: Span, host: &str) -> Span {
    match host.rsplit_once(':').and_then(|(name, port)| Some((name, port.parse::<i64>().ok()?))) {
        Some((name, port)) => span.with("server.address", name.to_owned()).with("server.port", port),
        None => span.with("server.address", host.to_owned()),
    }
}

fn is_traced(entry: &Entry) -> bool {
    !entry.context.is_empty() && entry.get_entry_type() == EntryType::EntryNormal
}

/// The task that an effect is about.
fn task_of(effect: &Effect) -> Option<&str> {
    match effect {
        Effect::TaskSubmitted { spec }
        | Effect::Assigned { spec, .. }
        | Effect::AttemptEnded { spec, .. }
        | Effect::TaskFinished { spec, .. }
        | Effect::TaskReopened { spec, .. } => Some(&spec.id),
        Effect::WorkerChanged { .. }
        | Effect::RunChanged { .. }
        | Effect::TestsCounted { .. }
        | Effect::Event { .. } => None,
    }
}
