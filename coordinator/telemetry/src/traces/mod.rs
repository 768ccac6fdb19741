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
//! A collector that samples by outcome decides soon after a trace's first span, when a long task has no outcome yet.
//! `task.unfinished` tells it to keep such a trace. Every node emits that span, so a change of leader can't lose it.
//!
//! A span is recorded when it is dropped.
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
    /// The `machine.apply` spans of the entry's commands that had effects.
    places: Vec<Context>,
}

/// A traced command that was applied.
#[derive(Debug)]
struct ApplySpan {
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
    applied: Vec<ApplySpan>,
    /// Whether the entry is applied again after a restart.
    replayed: bool,
}

impl Traces {
    /// Spans for this tracer. If the tracer is on, this must be called on a runtime.
    pub fn new(tracer: &Tracer) -> Traces {
        let new_state = || Enabled {
            tracer: tracer.clone(),
            raft_id: AtomicU64::new(0),
            tasks: Mutex::default(),
            unwritten: Mutex::default(),
        };
        let enabled = tracer.is_on().then(|| Arc::new(new_state()));
        if let Some(enabled) = &enabled {
            tokio::spawn(report_unfinished(Arc::downgrade(enabled)));
        }
        Traces(enabled)
    }

    /// Whether spans are taken.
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

    /// The span of a request, if it is sampled. If `may_begin` is true, it may start a new trace.
    #[inline]
    pub fn request(&self, request: &Request, route: &'static str, may_begin: bool) -> Option<Span> {
        self.0.as_ref()?.request(request, route, may_begin)
    }

    /// Records the `raft.sync` spans of `writes`, which the log writer began to sync at `begun`.
    #[inline]
    pub fn synced(&self, writes: &[LogWrite], begun: Instant) {
        if let Some(enabled) = &self.0 {
            enabled.synced(writes, begun);
        }
    }

    /// An entry is about to be applied. One that is `replayed` after a restart gets no spans.
    #[inline]
    pub fn applying(&self, entry: &Entry, replayed: bool) -> Applying {
        match &self.0 {
            Some(_) if !entry.context.is_empty() => {
                Applying { places: Places::decode(&entry.context), applied: Vec::new(), replayed }
            }
            _ => Applying::default(),
        }
    }

    /// Begins the `machine.apply` span of the command at this position. Returns the span and the command's place, or
    /// `None` if the command is not traced. A replayed command has a place but no span.
    #[inline]
    pub fn begin(&self, applying: &Applying, position: usize) -> Option<(Option<Span>, Context)> {
        if applying.places.is_empty() {
            return None;
        }
        let place = applying.places.at(position)?;
        let span = || self.span_from("machine.apply", SpanKind::Internal, place, Instant::now());
        Some((if applying.replayed { None } else { span() }, place))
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
            enabled.update_task_places(effects, &applying.applied);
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

    /// The span of a result that came with others in one request.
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
    /// Ends the span of a traced command. `effects` is the range of the entry's effects that this command produced.
    pub fn applied(&mut self, (mut span, place): (Option<Span>, Context), effects: Range<usize>) {
        span.as_mut().map(Span::end);
        self.applied.push(ApplySpan { span, place, effects });
    }
}

impl Enabled {
    fn request(&self, request: &Request, route: &'static str, may_begin: bool) -> Option<Span> {
        let header = |name: &str| str::from_utf8(request.headers().get(name)?.as_bytes()).ok();
        let forwarded_by = header(api::FORWARDED_BY);
        // The node that forwarded it has already decided whether to sample it.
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

    fn synced(&self, writes: &[LogWrite], begun: Instant) {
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
                drop(span.map(|span| {
                    span.with("holdfast.raft.index", entry.index as i64)
                        .with("holdfast.raft.term", entry.term as i64)
                }));
            }
        }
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
        if applying.applied.is_empty() && self.tasks.lock().is_empty() {
            return task_log::applied(index, term, effects);
        }

        // An effect belongs to the trace of the command that caused it, or else to the trace of its task.
        let commands = applying.applied;
        for (at, effect) in effects.iter().enumerate() {
            let cause = commands.iter().find(|command| command.effects.contains(&at));
            let command_place = cause.map(|command| command.place);
            let place = command_place.or_else(|| self.tasks.lock().get(task_of(effect)?));

            let write_line = || task_log::applied(index, term, std::slice::from_ref(effect));
            match place {
                Some(place) => {
                    if proposed_here {
                        self.record_queue_span(effect, place, index);
                        self.record_failure_span(effect, place);
                    }
                    context::call_within(&self.tracer, place, write_line);
                }
                None => write_line(),
            }
        }
        self.update_task_places(effects, &commands);
        self.remember_unwritten(index, &commands);

        for span in commands.into_iter().filter_map(|command| command.span) {
            drop(span.with("holdfast.raft.index", index as i64).with("holdfast.raft.term", term as i64));
        }
    }

    /// Remembers the spans of the commands that had effects, so that `store.write` can link to them.
    fn remember_unwritten(&self, index: u64, commands: &[ApplySpan]) {
        let with_effects = commands.iter().filter(|command| !command.effects.is_empty());
        let places: Vec<Context> =
            with_effects.filter_map(|command| command.span.as_ref().map(Span::context)).collect();
        if places.is_empty() {
            return;
        }

        let mut unwritten = self.unwritten.lock();
        if unwritten.len() < MAX_UNWRITTEN {
            unwritten.push_back(Unwritten { index, applied_at: Instant::now(), places });
        }
    }

    /// If the effect assigns a task, records a `task.queue` span for the time that the task waited for a worker.
    fn record_queue_span(&self, effect: &Effect, place: Context, index: u64) {
        let Effect::Assigned { spec, worker_id, token, waited_ms } = effect else { return };
        let waited = Duration::from_millis(*waited_ms);
        let span = self.tracer.span_since("task.queue", SpanKind::Internal, place.into(), waited);
        drop(span.map(|span| {
            span.with("holdfast.task.id", spec.id.to_string())
                .with("holdfast.task.token", *token as i64)
                .with("cicd.worker.id", worker_id.to_string())
                .with("holdfast.raft.index", index as i64)
        }));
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
    fn update_task_places(&self, effects: &[Effect], applied: &[ApplySpan]) {
        let mut tasks = self.tasks.lock();
        for ApplySpan { place, effects: range, .. } in applied {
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
        let places = written.iter().flat_map(|done| &done.places).take(MAX_LINKS);
        let span = places.fold(span, |span, place| span.linked(Some(*place)));
        drop(span.with("holdfast.raft.index", index as i64));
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
    // A task is overdue if it was already known one interval ago.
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
            drop(span.map(|span| span.with("holdfast.task.id", task_id)));
        }
    }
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
