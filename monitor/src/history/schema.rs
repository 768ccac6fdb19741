//! The history's DuckDB file: its tables, and how it is opened.
//!
//! Each [`tier`] has a table of samples. A sample refers by id to its row in `series`, which has its metric, node and
//! peer. The table `tiers` has the time range that each aggregated tier covers. [`super::incidents`] adds the tables of
//! the incidents.
//!
//! A sample stores only a number, but the values of some metrics are names. If a metric has a fixed list of such names
//! (its `states`), the sample stores a position in that list. Any other name, such as the leader's, gets an id in the
//! table `names`, and the sample stores that id.
//!
//! A damaged file is replaced by what can be read of it ([`salvage`]). A file that another monitor has open, or that
//! is another program's, is refused. After any other failure, the file stays as it is and is tried again.

use super::error::{HistoryContext, HistoryError};
use super::salvage;
use super::tier::{self, TierRange};
use duckdb::{Config, Connection, Row};
use program::duckdb_errors::proves_damage;
use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

/// Version of the tables.
const SCHEMA_VERSION: u32 = 1;
/// The name in the table `meta` that marks a file as the monitor's.
const APPLICATION: &str = "holdfast-monitor";
/// Bytes of DuckDB's write-ahead log at which it is moved into the file: about once an hour.
const CHECKPOINT_THRESHOLD: &str = "16MB";

/// Metric, node and peer.
pub(super) type SeriesKey = (String, Option<String>, Option<String>);
/// The id of each series. Ids count from 1, and a series is never removed.
pub(super) type SeriesIds = BTreeMap<SeriesKey, u32>;

/// A connection to the database, with the state that the writer keeps in memory about it.
pub(super) struct OpenDatabase {
    pub(super) connection: Connection,
    pub(super) series: SeriesIds,
    /// The table `names`: the id that samples store in place of each name.
    pub(super) names: BTreeMap<String, u64>,
    /// The time range that each [`tier`] covers.
    pub(super) tier_ranges: [TierRange; tier::COUNT],
    /// Rows of each tier.
    pub(super) rows: [u64; tier::COUNT],
    /// The time of the last round; after opening, that of the newest sample. `None` if history is empty.
    pub(super) newest_ms: Option<i64>,
    /// The file's inode; none in memory.
    pub(super) inode: Option<u64>,
}

/// Opens the file at `path`, and replaces it first if it is damaged. Without a path, opens a database in memory.
pub(super) fn open(path: Option<&Path>, memory_limit_mb: u64) -> Result<OpenDatabase, HistoryError> {
    let Some(path) = path else {
        let connection =
            Connection::open_in_memory_with_flags(config(memory_limit_mb)?).tried("open memory")?;
        return prepare(connection);
    };

    if let Some(folder) = path.parent().filter(|p| !p.as_os_str().is_empty()) {
        std::fs::create_dir_all(folder)
            .map_err(|source| HistoryError::File { path: folder.to_owned(), source })?;
    }
    // The monitor may have been killed while it replaced a damaged file, just after moving that file away.
    if !path.exists() {
        salvage::finish_replacement(path)
            .map_err(|source| HistoryError::File { path: path.to_owned(), source })?;
    }

    let mut opened = open_file(path, memory_limit_mb);
    if let Err(OpenFailure::Damaged(why)) = &opened {
        salvage::replace(path, why, memory_limit_mb)?;
        opened = open_file(path, memory_limit_mb);
    }
    opened.map_err(|failure| match failure {
        OpenFailure::Unavailable(why) => HistoryError::Unavailable { path: path.to_owned(), why },
        OpenFailure::Unusable(why) | OpenFailure::Damaged(why) => {
            HistoryError::Open { path: path.to_owned(), why: program::owner::refusal(path).unwrap_or(why) }
        }
    })
}

/// Why the file could not be opened.
enum OpenFailure {
    /// The file is not known to be damaged, but the monitor can't use it: for example, it is another program's.
    Unusable(String),
    /// The file may be usable later: for example, its disk is full.
    Unavailable(String),
    Damaged(String),
}

impl OpenFailure {
    /// Classifies an error by its message, because DuckDB has no error codes for these cases.
    fn classify(error: impl ToString) -> OpenFailure {
        let why = error.to_string();
        let text = why.to_lowercase();
        let mentions_any = |parts: &[&str]| parts.iter().any(|part| text.contains(part));

        // If the file is locked, the message names the holder: "... lock is held in /usr/bin/monitor (PID 7) ...".
        if mentions_any(&["/monitor (pid"]) {
            OpenFailure::Unusable("another monitor has it open; give another --output-dir".into())
        } else if let Some((holder, _)) =
            why.split_once("lock is held in ").and_then(|(_, rest)| rest.split_once(". "))
        {
            OpenFailure::Unavailable(format!("{holder} has it open"))
        } else if proves_damage(&why) {
            OpenFailure::Damaged(why)
        } else if mentions_any(&[
            "could not set lock",
            "no space",
            "quota exceeded",
            "could not write",
            "too many open",
        ]) {
            OpenFailure::Unavailable(why)
        } else if mentions_any(&["permission denied", "read-only", "version number", "cannot open file"]) {
            OpenFailure::Unusable(why)
        } else {
            OpenFailure::Unavailable(why)
        }
    }
}

fn open_file(path: &Path, memory_limit_mb: u64) -> Result<OpenDatabase, OpenFailure> {
    // Remove an empty file. A full disk leaves one when the file is created, and DuckDB would report it as damaged.
    if path.metadata().is_ok_and(|found| found.is_file() && found.len() == 0) {
        let _ = std::fs::remove_file(path);
    }

    let config = config(memory_limit_mb).map_err(|e| OpenFailure::Unusable(e.to_string()))?;
    // DuckDB ends the process if it finds no free file descriptor at its start. The outer error means that none could
    // be freed, and the inner error is DuckDB's own.
    let opened = program::descriptors::with_one_free(|| Connection::open_with_flags(path, config))
        .map_err(|e| OpenFailure::Unusable(e.to_string()))?;
    let connection = opened.map_err(OpenFailure::classify)?;

    let foreign = why_foreign(&connection).map_err(OpenFailure::classify)?;
    if let Some(why) = foreign {
        return Err(OpenFailure::Unusable(why));
    }
    let inode = path.metadata().map_err(OpenFailure::classify)?.ino();
    Ok(OpenDatabase { inode: Some(inode), ..prepare(connection).map_err(OpenFailure::classify)? })
}

/// Why the file belongs to another program or to another version of the tables. None if this monitor can use it.
fn why_foreign(connection: &Connection) -> duckdb::Result<Option<String>> {
    let count =
        "SELECT count(*), count(*) FILTER (table_name = 'meta') FROM duckdb_tables() WHERE NOT internal";
    let (tables, metas): (u64, u64) =
        connection.query_row(count, [], |row| Ok((row.get(0)?, row.get(1)?)))?;
    if tables == 0 {
        return Ok(None);
    }
    if metas == 0 {
        return Ok(Some(format!("it is another program's database, with {tables} tables")));
    }
    let sql = "SELECT application, schema_version FROM meta";
    let row = |row: &Row| Ok((row.get(0)?, row.get(1)?));
    let (application, version): (String, u32) = match connection.query_row(sql, [], row) {
        Ok(found) => found,
        Err(error) if error.to_string().contains("Binder Error") => {
            return Ok(Some("it is another program's database: its `meta` has other columns".into()));
        }
        Err(error) => return Err(error),
    };
    Ok(match (application.as_str(), version) {
        (APPLICATION, SCHEMA_VERSION) => None,
        (APPLICATION, version) => {
            Some(format!("its tables are of version {version}, this monitor knows {SCHEMA_VERSION}"))
        }
        (other, _) => Some(format!("it is a database of `{other}`")),
    })
}

pub(super) fn config(memory_limit_mb: u64) -> Result<Config, HistoryError> {
    program::duckdb_settings::COMMON
        .into_iter()
        .try_fold(Config::default(), |c, (key, value)| c.with(key, value))
        .and_then(|c| c.enable_autoload_extension(false))
        .and_then(|c| c.max_memory(&format!("{memory_limit_mb}MiB")))
        .and_then(|c| c.threads(1))
        .and_then(|c| c.with("checkpoint_threshold", CHECKPOINT_THRESHOLD))
        .tried("set up DuckDB")
}

fn tables_sql() -> String {
    let aggregate_tables = (1..tier::COUNT).map(|tier| {
        format!(
            "CREATE TABLE {} (at_ms BIGINT NOT NULL, series UINTEGER NOT NULL, min DOUBLE NOT NULL,
             max DOUBLE NOT NULL, sum DOUBLE NOT NULL, count UINTEGER NOT NULL, last DOUBLE NOT NULL);",
            tier::table(tier)
        )
    });
    format!(
        "BEGIN;
         CREATE TABLE meta (application VARCHAR NOT NULL, schema_version UINTEGER NOT NULL);
         INSERT INTO meta VALUES ('{APPLICATION}', {SCHEMA_VERSION});
         CREATE TABLE series (id UINTEGER NOT NULL, metric VARCHAR NOT NULL, node VARCHAR, peer VARCHAR);
         CREATE TABLE names (id UBIGINT NOT NULL, name VARCHAR NOT NULL);
         CREATE TABLE tiers (tier UINTEGER NOT NULL, from_ms BIGINT NOT NULL, to_ms BIGINT NOT NULL);
         CREATE TABLE {} (at_ms BIGINT NOT NULL, series UINTEGER NOT NULL, value DOUBLE NOT NULL);
         {}
         CREATE TABLE events (at_ms BIGINT NOT NULL, kind VARCHAR NOT NULL, severity VARCHAR NOT NULL,
             nodes VARCHAR NOT NULL, text VARCHAR NOT NULL, fault VARCHAR);
         CREATE TABLE findings (kind VARCHAR NOT NULL, nodes VARCHAR NOT NULL, severity VARCHAR NOT NULL,
             since BIGINT NOT NULL, found_at BIGINT NOT NULL, ended_at BIGINT, evidence VARCHAR NOT NULL);
         COMMIT;",
        tier::table(0),
        aggregate_tables.collect::<String>()
    )
}

/// Creates the tables if they are missing, and reads the state needed to resume.
pub(super) fn prepare(connection: Connection) -> Result<OpenDatabase, HistoryError> {
    let count = "SELECT count(*) FROM duckdb_tables() WHERE NOT internal";
    let tables: u64 = connection.query_row(count, [], |row| row.get(0)).tried("list the tables")?;
    if tables == 0 {
        connection.execute_batch(&tables_sql()).tried("make the tables")?;
    }

    let series = read_series(&connection).tried("read the series")?;
    let names = read_names(&connection).tried("read the series")?;

    let contents = read_tier_contents(&connection).tried("read the tiers")?;
    let rows = contents.map(|content| content.map_or(0, |content| content.rows));
    let newest_ms = newest_sample_ms(&contents);
    let mut tier_ranges = derive_tier_ranges(&contents);
    apply_saved_tier_ranges(&connection, &mut tier_ranges).tried("read the tiers")?;

    end_open_findings(&connection, newest_ms)?;
    super::incidents::prepare(&connection)?;
    Ok(OpenDatabase { connection, series, names, tier_ranges, rows, newest_ms, inode: None })
}

/// A summary of the table of a tier that has at least one row.
#[derive(Clone, Copy)]
struct TierContent {
    rows: u64,
    /// The time of the oldest row. The time of an aggregated row is the start of its bucket.
    first_ms: i64,
    /// The time of the newest row.
    last_ms: i64,
}

impl TierContent {
    /// The end of the newest bucket, if this is the content of the aggregated tier `tier`.
    fn end_ms(self, tier: usize) -> i64 {
        self.last_ms + tier::SECONDS[tier] as i64 * 1_000
    }
}

/// The content of each tier, beginning with the raw samples. An empty tier has `None`.
type TierContents = [Option<TierContent>; tier::COUNT];

fn read_tier_contents(connection: &Connection) -> duckdb::Result<TierContents> {
    let mut contents: TierContents = [None; tier::COUNT];
    for (tier, content) in contents.iter_mut().enumerate() {
        let sql = format!("SELECT count(*), min(at_ms), max(at_ms) FROM {}", tier::table(tier));
        let row = |row: &Row| Ok((row.get(0)?, row.get(1)?, row.get(2)?));
        let (rows, first, last): (u64, Option<i64>, Option<i64>) = connection.query_row(&sql, [], row)?;
        if let (Some(first_ms), Some(last_ms)) = (first, last) {
            *content = Some(TierContent { rows, first_ms, last_ms });
        }
    }
    Ok(contents)
}

/// The latest time at which a bucket of an aggregated tier ends. `None` if all aggregated tiers are empty.
fn end_of_aggregates_ms(contents: &TierContents) -> Option<i64> {
    (1..tier::COUNT).filter_map(|tier| contents[tier].map(|content| content.end_ms(tier))).max()
}

/// The time of the newest sample. `None` if all tiers are empty.
fn newest_sample_ms(contents: &TierContents) -> Option<i64> {
    match contents[0] {
        Some(raw) => Some(raw.last_ms),
        // Without raw samples the exact time is unknown, so assume the last millisecond of the newest bucket.
        None => end_of_aggregates_ms(contents).map(|end_ms| end_ms - 1),
    }
}

/// Derives each tier's range from its oldest and newest row.
///
/// An empty tier gets a range that fits the other tiers. With a wrong range, queries would read the empty tier for
/// times that another tier has, and aggregation would not resume at the right time.
fn derive_tier_ranges(contents: &TierContents) -> [TierRange; tier::COUNT] {
    let raw_from_ms = match contents[0] {
        Some(raw) => Some(raw.first_ms),
        // An empty tier of raw samples begins where the aggregated tiers end.
        None => end_of_aggregates_ms(contents),
    };
    let Some(raw_from_ms) = raw_from_ms else { return ranges_of_empty_history() };

    // The tier of raw samples has no end. Each further tier's range may depend on the range before it.
    let raw = TierRange { from_ms: raw_from_ms, to_ms: i64::MAX };
    let mut ranges = [raw; tier::COUNT];
    for (tier, content) in contents.iter().enumerate().skip(1) {
        ranges[tier] = range_of_aggregated_tier(tier, *content, ranges[tier - 1]);
    }
    ranges
}

/// The range of the aggregated tier `tier`. `finer` is the range of the next finer tier.
fn range_of_aggregated_tier(tier: usize, content: Option<TierContent>, finer: TierRange) -> TierRange {
    match content {
        Some(content) => TierRange { from_ms: content.first_ms, to_ms: content.end_ms(tier) },
        None => {
            // An empty tier begins and ends where the finer tier begins, so that aggregation resumes from there.
            let from_ms = tier::complete_to(tier, finer.from_ms);
            TierRange { from_ms, to_ms: from_ms }
        }
    }
}

/// The ranges that send every query to the raw samples. The writer replaces them at the first round.
fn ranges_of_empty_history() -> [TierRange; tier::COUNT] {
    std::array::from_fn(|tier| if tier == 0 { TierRange::ALL_TIME } else { TierRange::NO_TIME })
}

/// Replaces the derived ranges with those in the table `tiers`, where it has any. The saved ranges are more exact: a
/// bucket without a sample leaves no row, so a tier may cover more time than its rows show.
fn apply_saved_tier_ranges(
    connection: &Connection,
    ranges: &mut [TierRange; tier::COUNT],
) -> duckdb::Result<()> {
    let mut statement = connection.prepare("SELECT tier, from_ms, to_ms FROM tiers")?;
    let row = |row: &Row| Ok((row.get(0)?, row.get(1)?, row.get(2)?));
    let rows: Vec<(u32, i64, i64)> = statement.query_map([], row)?.collect::<duckdb::Result<_>>()?;

    for (tier, from_ms, to_ms) in rows {
        if let Some(range) = ranges.get_mut(tier as usize) {
            *range = TierRange { from_ms, to_ms };
        }
    }
    Ok(())
}

/// Ends the findings that were still open when the monitor stopped. They end at the time of its last round.
fn end_open_findings(connection: &Connection, newest_ms: Option<i64>) -> Result<(), HistoryError> {
    let last_round_ms = newest_ms.unwrap_or(0).max(0);
    let sql = "UPDATE findings SET ended_at = greatest(found_at, ?) WHERE ended_at IS NULL";
    connection.execute(sql, [last_round_ms]).tried("end what was found before")?;
    Ok(())
}

/// Loads the table `series`.
fn read_series(connection: &Connection) -> duckdb::Result<SeriesIds> {
    let mut statement = connection.prepare("SELECT id, metric, node, peer FROM series")?;
    let row = |row: &Row| Ok(((row.get(1)?, row.get(2)?, row.get(3)?), row.get(0)?));
    statement.query_map([], row)?.collect()
}

/// Loads the table `names`.
fn read_names(connection: &Connection) -> duckdb::Result<BTreeMap<String, u64>> {
    let mut statement = connection.prepare("SELECT name, id FROM names")?;
    statement.query_map([], |row| Ok((row.get(0)?, row.get(1)?)))?.collect()
}
