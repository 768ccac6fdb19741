//! Opens a database: configures DuckDB, and checks that the file is ours and intact. A file is *ours* if it is new or
//! empty, or if the *mark*, a small file beside it, names this program.

use super::coverage::CoverageFile;
use super::error::StoreContext;
use super::files::{
    APPLICATION, WALS, contents_of, files_of, link_target, lock_marker_file, mark_path, names_this_program,
    set_aside, with_suffix,
};
use super::select::number;
use super::table::TABLES;
use super::{StoreError, StoreOptions, migration, texts};
use duckdb::{Config, Connection};
use program::duckdb_errors::proves_damage;
use std::collections::BTreeMap;
use std::fs::File;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Version of the tables.
pub const SCHEMA_VERSION: u32 = 3;

/// The options of `ATTACH` for writing. The row group size is a compromise. Merging row groups rewrites them, and a
/// group of this size has at most 32 MiB of texts. Smaller groups would have more metadata, which DuckDB keeps in
/// memory.
pub(super) const LAYOUT: &str = "TYPE duckdb, ROW_GROUP_SIZE 16384";
/// The lowest memory limit for DuckDB, in MiB. It is enough to read one step of rows, write another, and checkpoint.
const MIN_MEMORY_MB: u64 = 64;
/// DuckDB's memory limit for a database that is only read, in MiB. [`Access::Index`] gets twice as much.
const SOURCE_MEMORY_MB: u64 = 96;

/// What a connection may do to its file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Access {
    Write,
    Read,
    /// Read, and create an index that is never committed.
    Index,
}

/// The store's database while it is open for writing, with what the writer needs to know of it.
pub(super) struct OpenDatabase {
    pub(super) connection: Connection,
    /// The index of the last log entry that the file holds.
    pub(super) applied_index: u64,
    /// A rebuild may have added some rows of the entries up to this index already; see [`super::rebuild`].
    pub(super) merged_index: u64,
    /// The number of the next piece in `texts`.
    pub(super) next_piece: u64,
    /// The number of rows in each table, by the table's name.
    pub(super) rows: BTreeMap<String, u64>,
    /// A handle to the database's file, which stays valid if the file is moved or deleted. Closing the handle also
    /// releases DuckDB's lock on the file, so it must be dropped after `connection`.
    pub(super) file: Arc<File>,
    /// The mark, which stays locked as long as this handle is open.
    mark: File,
}

impl OpenDatabase {
    /// A second connection, for queries.
    pub(super) fn reader(&self) -> Result<Connection, StoreError> {
        another_connection(&self.connection)
    }

    /// Empties the write-ahead log, and merges some small row groups of each table. Every checkpoint ends a row group,
    /// so a quiet cluster makes many small groups.
    ///
    /// `max_vacuum_tasks` limits the merges in a checkpoint. At all other times it is 0, so DuckDB's automatic
    /// checkpoints merge nothing. The groups that they write are large enough.
    pub(super) fn checkpoint(&self) -> Result<(), StoreError> {
        let sql = "SET max_vacuum_tasks = 1; CHECKPOINT; SET max_vacuum_tasks = 0";
        self.connection.execute_batch(sql).tried("write a checkpoint")
    }
}

pub(super) fn another_connection(connection: &Connection) -> Result<Connection, StoreError> {
    let another =
        connection.try_clone().and_then(|another| another.execute_batch("USE history").map(|()| another));
    another.tried("open another connection")
}

/// A path as SQL text.
pub(super) fn quoted(path: &Path) -> String {
    format!("'{}'", path.display().to_string().replace('\'', "''"))
}

/// Opens the file. If the file is ours and damaged, moves it into quarantine, creates a new database, and also returns
/// the quarantine folder.
pub(super) fn open_or_quarantine(
    path: &Path,
    options: &StoreOptions,
    coverage: &CoverageFile,
) -> Result<(OpenDatabase, Option<PathBuf>), StoreError> {
    // Finish what an earlier process may have left half done: moving an old database aside for its migration, and
    // moving the saved copy of a deleted database into quarantine.
    migration::finish_move(path)?;
    super::unlinked::set_copy_aside(path, options, coverage)?;

    // `files_of` lists files only if the mark names this program, and no other store has locked it.
    let is_deleted = matches!(path.try_exists(), Ok(false));
    let has_only_leftovers = is_deleted && contents_of(path).iter().any(|file| file.exists());
    if has_only_leftovers && !files_of(path)?.is_empty() {
        // The database is gone, but files that belong to it remain, such as its write-ahead log. Move them into
        // quarantine, because DuckDB would delete them or replay them into the new file.
        set_aside(path, options, coverage, "the database that these files belong to was deleted")?;
    }

    match open(path, options, coverage) {
        Ok(database) => Ok((database, None)),
        Err(StoreError::Corrupt { why, .. }) => {
            let folder = set_aside(path, options, coverage, &why)?;
            program::passing!(error, path = %path.display(), folder = %folder.display(), why, "database quarantined");
            Ok((open(path, options, coverage)?, Some(folder)))
        }
        Err(error) => Err(error),
    }
}

/// Opens the file for writing, or creates it. Afterwards, the mark is locked and names this program.
pub(super) fn open(
    path: &Path,
    options: &StoreOptions,
    coverage: &CoverageFile,
) -> Result<OpenDatabase, StoreError> {
    if let Some(folder) = path.parent().filter(|p| !p.as_os_str().is_empty()) {
        std::fs::create_dir_all(folder).map_err(|e| StoreError::io("create", folder, e))?;
    }
    let bytes = check_writable_file(path)?;

    // Only a file that is ours can count as damaged and go into quarantine. Any other is left alone.
    let mark_path = mark_path(path);
    let was_marked = names_this_program(&mark_path)?;
    let is_ours = was_marked || bytes == 0;
    let mark = lock_marker_file(path, &mark_path)?;

    let mut database = match connect_and_load(path, options, coverage, is_ours, mark) {
        Ok(database) => database,
        Err(error) => {
            // Locking creates the mark's file. Do not leave it beside a database that may be another program's.
            if !was_marked {
                let _ = std::fs::remove_file(&mark_path);
            }
            return Err(classify_damage(error, path, is_ours));
        }
    };

    // Delete what an interrupted compaction has left.
    super::compaction::discard_copy(&link_target(path));

    if !was_marked {
        let text = format!("{APPLICATION} owns {}\n", path.display());
        let written = database.mark.write_all(text.as_bytes()).and_then(|()| database.mark.sync_all());
        written.map_err(|e| StoreError::io("write", &mark_path, e))?;
    }
    Ok(database)
}

/// Fails if `path` is not a regular file, or has content that can't be written. Returns the file's size in bytes,
/// which is 0 for a missing file.
fn check_writable_file(path: &Path) -> Result<u64, StoreError> {
    let bytes = match std::fs::metadata(path) {
        Ok(found) if !found.is_file() => {
            return Err(StoreError::Foreign {
                path: path.to_owned(),
                why: "it is not a regular file".into(),
            });
        }
        Ok(found) => found.len(),
        Err(e) if e.kind() == std::io::ErrorKind::NotFound => 0,
        Err(e) => return Err(StoreError::io("inspect", path, e)),
    };
    if bytes > 0 {
        let file = File::options().read(true).write(true).open(path);
        file.map_err(|e| StoreError::io("open for writing", path, e))?;
    }
    Ok(bytes)
}

/// Connects to the database, and creates its file and its tables if they are missing. `mark` is the locked mark.
fn connect_and_load(
    path: &Path,
    options: &StoreOptions,
    coverage: &CoverageFile,
    is_ours: bool,
    mark: File,
) -> Result<OpenDatabase, StoreError> {
    // A database with an older schema is moved aside. A new database takes its place, and begins at the old one's log
    // index. The old rows are copied later; see the module `migration`.
    migration::finish_move(path)?;
    let old_database_index = migration::begin(path, options, coverage)?;

    if !path.try_exists().map_err(|e| StoreError::io("inspect", path, e))? {
        create(&link_target(path), options)?;
    }
    let connection = connect(path, options, Access::Write, is_ours)?;

    let count_tables_sql = "SELECT count(*) FROM duckdb_tables() WHERE NOT temporary AND NOT internal";
    if number(&connection, count_tables_sql)? == 0 {
        let applied_index = migration::first_index(path, options, coverage, old_database_index)?;
        create_tables(&connection, applied_index)?;
    }
    load(connection, path, mark)
}

/// Turns an error that shows a damaged database into a [`damage_error`]. Any other error is returned unchanged.
fn classify_damage(error: StoreError, path: &Path, is_ours: bool) -> StoreError {
    let is_damage = error.is_damage();
    match error {
        StoreError::DuckDb { source, .. } if is_damage => damage_error(path, source.to_string(), is_ours),
        StoreError::Corrupt { why, .. } => damage_error(path, why, is_ours),
        other => other,
    }
}

/// The error for a file that is not a valid database: it is corrupt if it is ours, and foreign otherwise.
fn damage_error(path: &Path, why: String, is_ours: bool) -> StoreError {
    let path = path.to_owned();
    if is_ours { StoreError::Corrupt { path, why } } else { StoreError::Foreign { path, why } }
}

/// Makes an empty database under another name, and renames it. DuckDB writes a new file's headers in several steps, so
/// a kill or a full disk would leave a file that looks damaged.
fn create(file: &Path, options: &StoreOptions) -> Result<(), StoreError> {
    let draft = with_suffix(file, ".creating");
    // DuckDB would replay the write-ahead logs of a deleted database into the new one.
    let wals = WALS.map(|suffix| with_suffix(file, suffix));
    for leftover in wals.iter().chain([&draft]).filter(|leftover| leftover.exists()) {
        std::fs::remove_file(leftover).map_err(|e| StoreError::io("delete", leftover, e))?;
    }

    // Connecting creates the draft, and dropping the connection closes it. A new file is always ours.
    let is_ours = true;
    let created = connect(&draft, options, Access::Write, is_ours).map(drop).and_then(|()| {
        File::open(&draft)
            .and_then(|written| written.sync_all())
            .and_then(|()| std::fs::rename(&draft, file))
            .map_err(|e| StoreError::io("create", file, e))
    });
    if created.is_err() {
        let _ = std::fs::remove_file(&draft);
    }
    created
}

/// Opens the file as the database `history`. Closing it writes no checkpoint, so a damaged file stays as it is.
pub(super) fn connect(
    path: &Path,
    options: &StoreOptions,
    access: Access,
    is_ours: bool,
) -> Result<Connection, StoreError> {
    let open_error = |why: String| StoreError::Open { path: path.to_owned(), why };
    let file = std::path::absolute(link_target(path)).map_err(|e| StoreError::io("resolve", path, e))?;
    let config = duckdb_config(&file, options, access).map_err(|e| open_error(e.to_string()))?;
    let opened = program::descriptors::with_one_free(|| Connection::open_in_memory_with_flags(config));
    let connection =
        opened.map_err(|e| StoreError::io("open", path, e))?.map_err(|e| open_error(e.to_string()))?;

    let layout = match access {
        Access::Write => LAYOUT,
        Access::Read => "TYPE duckdb, READ_ONLY",
        Access::Index => "TYPE duckdb",
    };
    let sql = format!(
        "PRAGMA disable_checkpoint_on_shutdown; ATTACH {} AS history ({layout}); USE history",
        quoted(&file)
    );
    connection.execute_batch(&sql).map(|()| connection).map_err(|error| {
        let why = error.to_string();
        let text = why.to_lowercase();
        if text.contains("conflicting lock") || text.contains("could not set lock") {
            return StoreError::Locked { path: path.to_owned(), detail: why };
        }

        if !proves_damage(&why) {
            return open_error(why);
        }

        damage_error(path, why, is_ours)
    })
}

/// DuckDB's settings for this access. The operator's own settings apply only to writing.
fn duckdb_config(file: &Path, options: &StoreOptions, access: Access) -> duckdb::Result<Config> {
    let memory_mb = match access {
        // DuckDB gets 3/8 of the store's memory. The rest is for the backlog, rows being copied, and a second database.
        Access::Write => (options.memory_limit_mb * 3 / 8).max(MIN_MEMORY_MB),
        Access::Read => SOURCE_MEMORY_MB,
        Access::Index => 2 * SOURCE_MEMORY_MB,
    };
    let mut config = Config::default()
        .enable_autoload_extension(false)?
        .max_memory(&format!("{memory_mb}MiB"))?
        .threads(i64::from(options.threads.max(1)))?
        .with("temp_directory", with_suffix(file, ".tmp").display().to_string())?
        // Return freed memory to the system. By default, the allocator would keep the memory of a closed database, in
        // addition to the cache of the next database.
        .with("allocator_bulk_deallocation_flush_threshold", "64MiB")?
        .with("max_vacuum_tasks", "0")?;
    for (key, value) in program::duckdb_settings::COMMON {
        config = config.with(key, value)?;
    }
    if access != Access::Write {
        return Ok(config);
    }
    // Keep checkpoints small: rows stay in memory until their checkpoint, and syncing a large checkpoint delays the
    // syncs of the Raft log.
    config = config.with("checkpoint_threshold", format!("{}MiB", (memory_mb / 8).min(16)))?;
    for (key, value) in &options.settings {
        let text = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
        config = config.with(key, text)?;
    }
    Ok(config)
}

fn create_tables(connection: &Connection, applied_index: u64) -> Result<(), StoreError> {
    let sql = format!(
        "BEGIN; {} {}
         CREATE TABLE meta (application VARCHAR NOT NULL, schema_version UINTEGER NOT NULL,
             applied_index UBIGINT NOT NULL, merged_index UBIGINT NOT NULL);
         INSERT INTO meta VALUES ('{APPLICATION}', {SCHEMA_VERSION}, {applied_index}, 0); COMMIT;",
        TABLES.map(|table| table.create_sql()).concat(),
        texts::CREATE_SQL
    );
    connection.execute_batch(&sql).tried("create the tables")
}

/// Whether the database has a table of this name.
pub(super) fn has_table(connection: &Connection, name: &str) -> Result<bool, StoreError> {
    let sql = format!("SELECT count(*) FROM duckdb_tables() WHERE NOT internal AND table_name = '{name}'");
    Ok(number(connection, &sql)? > 0)
}

/// Reads the application, schema version and applied index from the table `meta`. Returns `None` if that table or one
/// of these three columns is missing. Every schema version has them.
pub(super) fn read_meta(connection: &Connection) -> Result<Option<(String, u32, u64)>, StoreError> {
    let columns = "SELECT count(*) FROM duckdb_columns() WHERE NOT internal AND table_name = 'meta'
        AND column_name IN ('application', 'schema_version', 'applied_index')";
    if number(connection, columns)? < 3 {
        return Ok(None);
    }

    let sql = "SELECT coalesce(string_agg(application), ''), coalesce(max(schema_version), 0),
        coalesce(max(applied_index), 0) FROM meta";
    connection.query_row(sql, [], |row| row.try_into()).map(Some).tried("read the table `meta`")
}

/// Checks that the tables are ours, and reads what the writer needs to know of them.
fn load(connection: Connection, path: &Path, mark: File) -> Result<OpenDatabase, StoreError> {
    let Some((application, version, applied_index)) = read_meta(&connection)? else {
        let why = "it has no table `meta` of this program".to_owned();
        return Err(StoreError::Corrupt { path: path.to_owned(), why });
    };
    if application != APPLICATION {
        return Err(StoreError::Corrupt {
            path: path.to_owned(),
            why: format!("its `meta` names `{application}`"),
        });
    }
    if version != SCHEMA_VERSION {
        return Err(StoreError::SchemaVersion {
            path: path.to_owned(),
            found: version,
            known: SCHEMA_VERSION,
        });
    }
    for table in TABLES.iter().map(|table| table.name).chain(["texts"]) {
        if !has_table(&connection, table)? {
            return Err(StoreError::MissingTable { path: path.to_owned(), table });
        }
    }

    let mut rows = BTreeMap::new();
    for table in TABLES {
        rows.insert(
            table.name.to_owned(),
            number(&connection, &format!("SELECT count(*) FROM {}", table.name))?,
        );
    }
    let merged_index = number(&connection, "SELECT merged_index FROM meta")?;
    let next_piece = number(&connection, "SELECT max(piece) + 1 FROM texts")?;
    let file = File::open(path).map(Arc::new).map_err(|e| StoreError::io("open", path, e))?;
    Ok(OpenDatabase { connection, applied_index, merged_index, next_piece, rows, file, mark })
}
