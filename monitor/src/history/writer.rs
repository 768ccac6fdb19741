//! The thread that writes rounds to history. It writes the waiting rounds together, in one transaction.
//!
//! A round is written as soon as it arrives, but at least a second after the last transaction unless the batch is
//! full or has timeline entries, for which queries wait. A committed transaction is on disk, so data that a query has
//! returned survives a kill. Rounds that can't be written wait in a bounded queue.
//!
//! While the file can't be opened or is being salvaged, the writer is in *fallback*: a database in memory answers the
//! queries, and the rounds also wait in the queue until the file is open again.
//!
//! The thread also aggregates the samples into the coarser [tiers](super::tier), and deletes old rows (*retention*).

use super::error::{HistoryContext, HistoryError};
use super::metric::Scope;
use super::sample::{Sample, Value};
use super::schema::{self, OpenDatabase, SeriesKey};
use super::settings::Settings;
use super::tier::{self, TierRange};
use super::unsaved::UnsavedRounds;
use super::{FindingEnd, FindingStart, Record, Shared, salvage};
use duckdb::{Connection, params};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::time::{Duration, Instant};
use triage::evidence::events::Event;

/// The least time between two transactions.
const BATCH_INTERVAL: Duration = Duration::from_secs(1);
/// Rounds in one transaction, at most.
const BATCH_ROUNDS: usize = 64;
/// The time between two checks for data that is too old.
const RETENTION_INTERVAL: Duration = Duration::from_secs(60);
/// Between two attempts to open the file.
pub(super) const REOPEN_INTERVAL: Duration = Duration::from_secs(3);
/// The most distinct series and names. Samples of further series or names are dropped.
const MAX_SERIES: usize = 100_000;
const MAX_NAMES: usize = 10_000;
/// The most series of one metric about pools. Series are never removed, so workers whose labels keep changing would
/// otherwise use up the series that nodes need.
const MAX_POOL_SERIES: usize = 1_000;

/// A message to the writer thread.
pub(super) enum WriterMessage {
    Record(Box<Record>),
    Close,
}

/// The state of the writer thread.
pub(super) struct Writer {
    /// The open database: the file, or the one in memory.
    pub(super) open: OpenDatabase,
    pub(super) settings: Settings,
    pub(super) shared: Arc<Shared>,
    last_commit: Option<Instant>,
    unsaved: UnsavedRounds,
    /// When to try to open the file again. It is set if and only if the writer is in fallback.
    pub(super) reopen_at: Option<Instant>,
    retention_checked_at: Instant,
    /// The time from which retention measures a row's age. It is the earlier of the monitor's time and the nodes' time
    /// in the last round, so that one clock that is ahead deletes nothing. None if no node reported.
    retention_now_ms: Option<i64>,
    /// The series and names that the open transaction has added, so that a rollback can remove them.
    added_series: Vec<SeriesKey>,
    added_names: Vec<String>,
}

impl Writer {
    pub(super) fn new(open: OpenDatabase, settings: Settings, shared: Arc<Shared>) -> Self {
        shared.publish(&open);
        Writer {
            open,
            settings,
            shared,
            last_commit: None,
            unsaved: UnsavedRounds::default(),
            reopen_at: None,
            retention_checked_at: Instant::now(),
            retention_now_ms: None,
            added_series: Vec::new(),
            added_names: Vec::new(),
        }
    }

    /// Writes until it is told to close or all senders are gone.
    pub(super) fn run(mut self, messages: &Receiver<WriterMessage>) {
        let mut closing = false;
        while !closing {
            let Ok(first) = messages.recv() else { break };
            let mut batch = Vec::new();
            match first {
                WriterMessage::Record(record) => batch.push(*record),
                WriterMessage::Close => closing = true,
            }

            // Collect more rounds until the next transaction is due.
            let due = self.last_commit.map(|at| at + BATCH_INTERVAL);
            while !closing && batch.len() < BATCH_ROUNDS {
                let is_urgent = batch.iter().any(Record::adds_to_timelines);
                let wait = match due {
                    Some(due) if !is_urgent => due.saturating_duration_since(Instant::now()),
                    _ => Duration::ZERO,
                };
                match messages.recv_timeout(wait) {
                    Ok(WriterMessage::Record(record)) => batch.push(*record),
                    Err(RecvTimeoutError::Timeout) => break,
                    Ok(WriterMessage::Close) | Err(RecvTimeoutError::Disconnected) => closing = true,
                }
            }

            let timeline_rounds = batch.iter().filter(|round| round.adds_to_timelines()).count() as u64;
            self.write_batch(batch, closing);
            self.shared.timeline_rounds_handled.send_modify(|handled| *handled += timeline_rounds);

            if self.retention_checked_at.elapsed() >= RETENTION_INTERVAL {
                self.retention_checked_at = Instant::now();
                self.apply_retention();
            }
        }

        self.shared.note_lost(self.unsaved.len() as u64);
        if let Err(error) = self.open.connection.execute_batch("CHECKPOINT") {
            // The next start replays the write-ahead log: nothing is lost.
            program::passing!(warn, %error, "history was not checkpointed at the end");
        }
    }

    fn is_in_fallback(&self) -> bool {
        self.reopen_at.is_some()
    }

    /// Writes the batch, after any earlier rounds that are still unsaved.
    fn write_batch(&mut self, batch: Vec<Record>, closing: bool) {
        // A damaged file must be closed before it can be salvaged.
        let is_damaged = self.shared.damage.lock().is_some();
        if is_damaged {
            self.enter_fallback(Duration::ZERO);
        }

        // In fallback, the database in memory gets the batch too, so that queries see it.
        if self.is_in_fallback() {
            let written = self.write_transaction(&batch);
            if written.is_ok() {
                self.shared.publish(&self.open);
            }
        }

        // Every batch passes through the queue. If the queue is full, its oldest rounds lose their samples.
        let lost_rounds = self.unsaved.add(batch);
        self.shared.note_lost(lost_rounds);

        // In fallback, the queue waits until it is time to try the file again, or until the writer closes.
        let is_due = self.reopen_at.is_none_or(|at| closing || at <= Instant::now());
        if is_due && let Err(error) = self.write_unsaved_rounds() {
            self.shared.note_failure(&error);
            // After a failed checkpoint, DuckDB refuses everything until the file is opened again.
            if error.to_string().contains("invalidated") {
                self.enter_fallback(REOPEN_INTERVAL);
            }
        }
        self.last_commit = Some(Instant::now());
    }

    /// Closes the file, and uses a database in memory for at least `pause`. Does nothing unless the file is open.
    fn enter_fallback(&mut self, pause: Duration) {
        let is_file_open = self.shared.path.is_some() && !self.is_in_fallback();
        if !is_file_open {
            return;
        }

        let switched = self.switch_to(None);
        if switched.is_ok() {
            self.reopen_at = Some(Instant::now() + pause);
        }
    }

    /// Tries to return to the file. If that fails, it schedules the next attempt.
    fn leave_fallback(&mut self) -> Result<(), HistoryError> {
        let began = Instant::now();
        let reopened = self.reopen_file();

        // Wait ten times as long as the attempt took, so that a salvage that keeps failing does not keep the host busy.
        let pause = REOPEN_INTERVAL.max(10 * began.elapsed());
        self.reopen_at = reopened.is_err().then(|| Instant::now() + pause);
        reopened
    }

    /// Switches to the file, after replacing it if it is damaged.
    fn reopen_file(&mut self) -> Result<(), HistoryError> {
        let Some(path) = self.shared.path.clone() else { return Ok(()) };
        let damage = self.shared.damage.lock().clone();
        if let Some(why) = damage
            && path.exists()
        {
            let state = "it is damaged, and its readable rows are being copied".into();
            self.shared.note_failure(&HistoryError::Unavailable { path: path.clone(), why: state });
            salvage::replace(&path, &why, self.settings.memory_limit_mb)?;
        }
        *self.shared.damage.lock() = None;
        self.switch_to(Some(&path))?;
        *self.shared.set_aside.lock() = salvage::last_set_aside(&path);
        Ok(())
    }

    /// Writes the rounds in the queue. In fallback, it returns to the file first.
    fn write_unsaved_rounds(&mut self) -> Result<(), HistoryError> {
        let was_in_fallback = self.is_in_fallback();
        if was_in_fallback {
            self.leave_fallback()?;
        }

        // Take the queue out of `self` for a moment, because the closure needs `&mut self`.
        let mut unsaved = std::mem::take(&mut self.unsaved);
        let saved = unsaved.save(BATCH_ROUNDS, |rounds| {
            let already_stored = if was_in_fallback { self.count_already_stored(rounds) } else { 0 };
            self.write_transaction(&rounds[already_stored..])?;
            self.shared.publish(&self.open);
            self.shared.note_written(rounds.len() as u64);
            Ok(())
        });
        self.unsaved = unsaved;

        if saved.is_ok() {
            self.shared.has_past.store(true, Ordering::Relaxed);
        }
        saved
    }

    /// How many rounds at the start of `rounds` the reopened file has already.
    ///
    /// A commit can store its rounds, and still report an error because its checkpoint failed. The rounds then stay in
    /// the queue, and the writer reopens the file. The last of those rounds has the time of the file's newest sample.
    fn count_already_stored(&self, rounds: &[Record]) -> usize {
        let last_stored =
            rounds.iter().position(|round| Some(round.at.as_millisecond()) == self.open.newest_ms);
        last_stored.map_or(0, |index| index + 1)
    }

    /// Switches to the file at `path`, or to memory if there is no path, and closes the previous database.
    fn switch_to(&mut self, path: Option<&std::path::Path>) -> Result<(), HistoryError> {
        let open = schema::open(path, self.settings.memory_limit_mb)?;
        let mut reader = self.shared.reader.lock();
        *reader = Some(open.connection.try_clone().tried("open a second connection")?);
        self.open = open;
        *self.shared.committed.lock() = Default::default();
        self.shared.publish(&self.open);
        Ok(())
    }

    #[cfg(test)]
    pub(super) fn write_for_test(&mut self, batch: &[Record]) {
        self.write_transaction(batch).unwrap();
    }

    /// Writes the rounds in one transaction, or none of them.
    fn write_transaction(&mut self, batch: &[Record]) -> Result<(), HistoryError> {
        // A rollback must also undo the changes to this state in memory.
        let tier_ranges = self.open.tier_ranges;
        let rows = self.open.rows;
        let newest_ms = self.open.newest_ms;

        let outcome = begin(&self.open.connection).and_then(|()| {
            for record in batch {
                self.add_samples(record)?;
                add_events(&self.open.connection, &record.events)?;
                add_findings(&self.open.connection, &record.begun, &record.ended)?;
                super::incidents::store(&self.open.connection, &record.incidents).tried("write incidents")?;
            }
            self.aggregate_tiers()?;
            self.open.connection.execute_batch("COMMIT").tried("commit")
        });

        if outcome.is_err() {
            let _ = self.open.connection.execute_batch("ROLLBACK");
            self.open.tier_ranges = tier_ranges;
            self.open.rows = rows;
            self.open.newest_ms = newest_ms;
            for key in &self.added_series {
                self.open.series.remove(key);
            }
            for name in &self.added_names {
                self.open.names.remove(name);
            }
        }
        self.added_series.clear();
        self.added_names.clear();
        outcome
    }

    /// Appends a round's samples to the first tier.
    fn add_samples(&mut self, record: &Record) -> Result<(), HistoryError> {
        let at_ms = record.at.as_millisecond();
        // The first round of an empty history sets where every tier begins.
        if self.open.newest_ms.is_none() {
            self.open.tier_ranges = std::array::from_fn(|tier| {
                let begin = tier::complete_to(tier, at_ms);
                TierRange { from_ms: begin, to_ms: if tier == 0 { i64::MAX } else { begin } }
            });
        }
        if self.open.newest_ms.is_some_and(|newest_ms| at_ms < newest_ms) {
            self.rewind_tiers(at_ms)?;
        }
        self.retention_now_ms = record.cluster_at.map(|cluster_at| cluster_at.as_millisecond().min(at_ms));

        let mut rows = Vec::with_capacity(record.samples.len());
        let already_inserted = self.added_series.len();
        for sample in &record.samples {
            let Some(series) = self.get_or_add_series_id(sample)? else { continue };
            let Some(value) = self.encode_value(sample)? else { continue };
            rows.push((series, value));
        }

        self.insert_added_series(already_inserted)?;
        let mut out = self.open.connection.appender(tier::table(0)).tried("open an appender")?;
        for (series, value) in &rows {
            out.append_row(params![at_ms, series, value]).tried("append a sample")?;
        }
        out.flush().tried("write samples")?;
        drop(out);

        self.open.rows[0] += rows.len() as u64;
        self.open.newest_ms = Some(at_ms);
        self.open.tier_ranges[0].from_ms = self.open.tier_ranges[0].from_ms.min(at_ms);
        Ok(())
    }

    /// The number that is stored for a sample, or none if the sample must be dropped.
    ///
    /// A name is stored as its index among the metric's states. If the metric lists no states, a name is stored as its
    /// id in the table `names`, and a new name is added to that table.
    fn encode_value(&mut self, sample: &Sample) -> Result<Option<f64>, HistoryError> {
        match &sample.value {
            Value::Number(number) => Ok(Some(*number)),
            Value::Name(name) if sample.metric.states.is_empty() => {
                Ok(self.get_or_add_name_id(name)?.map(|id| id as f64))
            }
            Value::Name(name) => Ok(super::sample::state_index(sample.metric, name)),
        }
    }

    /// Makes aggregation continue from `at_ms`, after the clock was set back. Rows with later times are kept, because
    /// nobody knows whether the clock was wrong before the change or is wrong after it.
    fn rewind_tiers(&mut self, at_ms: i64) -> Result<(), HistoryError> {
        for (tier, range) in self.open.tier_ranges.iter_mut().enumerate().skip(1) {
            let bucket_ms = tier::complete_to(tier, at_ms);
            range.from_ms = range.from_ms.min(bucket_ms);
            range.to_ms = range.to_ms.min(bucket_ms);
        }
        self.save_tier_ranges()
    }

    /// The id of the sample's series. A new series gets the next id, or none if there are `MAX_SERIES` already.
    fn get_or_add_series_id(&mut self, sample: &Sample) -> Result<Option<u32>, HistoryError> {
        let key = (sample.metric.name.to_owned(), sample.node.clone(), sample.peer.clone());
        if let Some(id) = self.open.series.get(&key) {
            return Ok(Some(*id));
        }
        if self.open.series.len() >= MAX_SERIES {
            return Ok(None);
        }
        if sample.metric.scope == Scope::Pool && sample.node.is_some() {
            let from_first = self.open.series.range((key.0.clone(), None::<String>, None::<String>)..);
            if from_first.take_while(|((metric, _, _), _)| *metric == key.0).count() >= MAX_POOL_SERIES {
                return Ok(None);
            }
        }

        let id = self.open.series.len() as u32 + 1;
        self.added_series.push(key.clone());
        self.open.series.insert(key, id);
        Ok(Some(id))
    }

    /// Writes `added_series[already_inserted..]` to the table `series`. It uses an appender, because the first round
    /// of a large cluster adds thousands of series.
    fn insert_added_series(&self, already_inserted: usize) -> Result<(), HistoryError> {
        if self.added_series.len() == already_inserted {
            return Ok(());
        }
        let mut out = self.open.connection.appender("series").tried("open an appender")?;
        for key in &self.added_series[already_inserted..] {
            let (metric, node, peer) = key;
            out.append_row(params![self.open.series.get(key), metric, node, peer]).tried("name a series")?;
        }
        out.flush().tried("name series")
    }

    /// The id of a name. A new name gets the next id, or none if there are `MAX_NAMES` already.
    fn get_or_add_name_id(&mut self, name: &str) -> Result<Option<u64>, HistoryError> {
        if let Some(id) = self.open.names.get(name) {
            return Ok(Some(*id));
        }
        if self.open.names.len() >= MAX_NAMES {
            return Ok(None);
        }
        let id = self.open.names.len() as u64 + 1;
        self.open
            .connection
            .execute("INSERT INTO names VALUES (?, ?)", params![id, name])
            .tried("keep a name")?;
        self.added_names.push(name.to_owned());
        self.open.names.insert(name.to_owned(), id);
        Ok(Some(id))
    }

    /// Aggregates the complete buckets of each tier from the next finer tier.
    fn aggregate_tiers(&mut self) -> Result<(), HistoryError> {
        let Some(newest_ms) = self.open.newest_ms else { return Ok(()) };

        let mut has_aggregated = false;
        // The time up to which the next finer tier has all its rows.
        let mut available_ms = newest_ms;
        for tier in 1..tier::COUNT {
            let from_ms = self.open.tier_ranges[tier].to_ms;
            let to_ms = tier::complete_to(tier, available_ms);
            if to_ms <= from_ms {
                break;
            }
            let added = self.open.connection.execute(&aggregation_sql(tier), params![from_ms, to_ms]);
            self.open.rows[tier] += added.tried("join samples")? as u64;
            self.open.tier_ranges[tier].to_ms = to_ms;
            available_ms = to_ms;
            has_aggregated = true;
        }

        if has_aggregated {
            self.save_tier_ranges()?;
        }
        Ok(())
    }

    fn save_tier_ranges(&self) -> Result<(), HistoryError> {
        let rows: Vec<String> = (1..tier::COUNT)
            .map(|tier| {
                format!(
                    "({tier}, {}, {})",
                    self.open.tier_ranges[tier].from_ms, self.open.tier_ranges[tier].to_ms
                )
            })
            .collect();
        let sql = format!("DELETE FROM tiers; INSERT INTO tiers VALUES {};", rows.join(", "));
        self.open.connection.execute_batch(&sql).tried("note the tiers")
    }

    /// Deletes the rows that are too old or exceed the row limit.
    fn apply_retention(&mut self) {
        let tier_ranges = self.open.tier_ranges;
        let rows = self.open.rows;
        if let Err(error) = self.try_retention() {
            let _ = self.open.connection.execute_batch("ROLLBACK");
            self.open.tier_ranges = tier_ranges;
            self.open.rows = rows;
            self.shared.note_failure(&error);
        }
        self.shared.publish(&self.open);
    }

    /// Deletes old samples, events, findings and incidents in one transaction. After an error, the caller must roll it
    /// back.
    pub(super) fn try_retention(&mut self) -> Result<(), HistoryError> {
        if self.open.newest_ms.is_none() {
            return Ok(());
        }
        let settings = if self.is_in_fallback() { self.settings.in_memory() } else { self.settings.clone() };
        begin(&self.open.connection)?;

        for tier in 0..tier::COUNT {
            self.delete_old_samples(tier, &settings)?;
        }
        self.save_tier_ranges()?;
        self.delete_old_rows_of_other_tables(&settings)?;

        self.open.connection.execute_batch("COMMIT").tried("commit")
    }

    /// Deletes a tier's rows that are too old or exceed the row limit, and moves the start of the tier's range.
    fn delete_old_samples(&mut self, tier: usize, settings: &Settings) -> Result<(), HistoryError> {
        let keep_from_ms = self.oldest_time_to_keep(tier, settings)?;
        if keep_from_ms > self.open.tier_ranges[tier].from_ms {
            let sql = format!("DELETE FROM {} WHERE at_ms < ?", tier::table(tier));
            let deleted = self.open.connection.execute(&sql, [keep_from_ms]).tried("drop old samples")?;
            self.open.rows[tier] = self.open.rows[tier].saturating_sub(deleted as u64);
            self.open.tier_ranges[tier].from_ms = keep_from_ms;
        }
        Ok(())
    }

    /// The time before which retention deletes a tier's rows. It is always the start of a bucket.
    fn oldest_time_to_keep(&self, tier: usize, settings: &Settings) -> Result<i64, HistoryError> {
        let from_ms = self.open.tier_ranges[tier].from_ms;
        let max_age_ms = settings.age_ms(tier);
        let mut keep_from_ms = from_ms;

        // Delete only once the oldest row is 5 % past its age limit: many small deletions cost more than a few large
        // ones.
        if let Some(now_ms) = self.retention_now_ms
            && now_ms.saturating_sub(from_ms) > max_age_ms + max_age_ms / 20
        {
            keep_from_ms = now_ms - max_age_ms;
        }

        if self.open.rows[tier] > settings.max_rows {
            keep_from_ms = keep_from_ms.max(self.end_of_oldest_tenth(tier)?);
        }

        // Rows that the next tier has not aggregated yet must stay.
        let aggregated_to_ms = self.open.tier_ranges.get(tier + 1).map_or(i64::MAX, |next| next.to_ms);
        Ok(tier::complete_to(tier, keep_from_ms.min(aggregated_to_ms)))
    }

    /// Deletes old rows from the tables of events, findings and incidents. These tables have the age limit of the
    /// coarsest tier, and a row limit too.
    fn delete_old_rows_of_other_tables(&self, settings: &Settings) -> Result<(), HistoryError> {
        let oldest_ms = self.retention_now_ms.map_or(0, |now_ms| now_ms - settings.age_ms(tier::COUNT - 1));

        // Each table, with the SQL expression for the time of a row.
        let tables = [("events", "at_ms"), ("findings", "coalesce(ended_at, found_at)")];
        for (table, time) in tables.into_iter().chain(super::incidents::AGED_BY) {
            // A log line takes the room of about forty samples.
            let max_rows =
                if table == "log_lines" { (settings.max_rows / 40).max(1_000) } else { settings.max_rows };
            // The subquery finds the time of the newest row beyond the row limit. Delete the rows before that time or
            // before `oldest_ms`, whichever is later.
            let sql = format!(
                "DELETE FROM {table} WHERE {time} < greatest(?, coalesce((SELECT {time} FROM {table}
                 ORDER BY 1 DESC LIMIT 1 OFFSET {max_rows}), ?))"
            );
            self.open.connection.execute(&sql, [oldest_ms, oldest_ms]).tried("drop old events")?;
        }
        Ok(())
    }

    /// The time before which about a tenth of a tier's rows lie. This counts rows and not time: if a wrong clock has
    /// stretched the tier's range, the first tenth of that range could hold nearly all rows.
    fn end_of_oldest_tenth(&self, tier: usize) -> Result<i64, HistoryError> {
        let sql = format!("SELECT coalesce(approx_quantile(at_ms, 0.1), 0) FROM {}", tier::table(tier));
        let at_ms: i64 =
            self.open.connection.query_row(&sql, [], |row| row.get(0)).tried("find the oldest samples")?;
        Ok(at_ms + tier::SECONDS[tier] as i64 * 1_000)
    }
}

fn begin(connection: &Connection) -> Result<(), HistoryError> {
    connection.execute_batch("BEGIN").tried("begin a transaction")
}

/// The statement that aggregates the next finer tier's rows between `$1` and `$2` into the buckets of `tier`.
fn aggregation_sql(tier: usize) -> String {
    let width_ms = tier::SECONDS[tier] * 1_000;
    let source = tier::table(tier - 1);
    let target = tier::table(tier);
    let aggregates = match tier {
        1 => "min(value), max(value), sum(value), count(*), arg_max(value, at_ms)",
        _ => "min(min), max(max), sum(sum), sum(count), arg_max(last, at_ms)",
    };

    // After the clock was set back, a bucket may be aggregated a second time. The `ANTI JOIN` leaves out the buckets that
    // the target has already.
    format!(
        "INSERT INTO {target} SELECT joined.* FROM (
             SELECT (at_ms // {width_ms}) * {width_ms} AS bucket, series, {aggregates}
             FROM {source} WHERE at_ms >= $1 AND at_ms < $2 GROUP BY bucket, series) joined
         ANTI JOIN (SELECT at_ms AS bucket, series FROM {target} WHERE at_ms >= $1 AND at_ms < $2) earlier
         USING (bucket, series) ORDER BY bucket, series"
    )
}

fn add_events(connection: &Connection, events: &[Event]) -> Result<(), HistoryError> {
    for event in events {
        let nodes = serde_json::to_string(&event.nodes).unwrap_or_default();
        let kind = serde_json::to_value(event.kind).unwrap_or_default();
        connection
            .execute(
                "INSERT INTO events VALUES (?, ?, ?, ?, ?, ?)",
                params![
                    event.at.as_millisecond(),
                    kind.as_str().unwrap_or_default(),
                    event.severity.as_str(),
                    nodes,
                    event.text,
                    event.fault.map(|fault| fault.as_str())
                ],
            )
            .tried("write an event")?;
    }
    Ok(())
}

fn add_findings(
    connection: &Connection,
    begun: &[FindingStart],
    ended: &[FindingEnd],
) -> Result<(), HistoryError> {
    for FindingStart { finding, at } in begun {
        connection
            .execute(
                "INSERT INTO findings VALUES (?, ?, ?, ?, ?, NULL, ?)",
                params![
                    finding.kind.as_str(),
                    super::nodes_key(&finding.nodes),
                    finding.severity.as_str(),
                    finding.since.as_millisecond(),
                    at.as_millisecond(),
                    serde_json::to_string(&finding.evidence).unwrap_or_default()
                ],
            )
            .tried("write a finding")?;
    }

    for FindingEnd { kind, nodes, at } in ended {
        connection
            .execute(
                "UPDATE findings SET ended_at = ? WHERE ended_at IS NULL AND kind = ? AND nodes = ?",
                params![at.as_millisecond(), kind.as_str(), super::nodes_key(nodes)],
            )
            .tried("end a finding")?;
    }
    Ok(())
}
