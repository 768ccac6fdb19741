//! The settings with which the node and the monitor open every DuckDB database.

/// Names and values, for `duckdb::Config::with`.
pub const COMMON: [(&str, &str); 2] = [
    // The file format of all our releases. DuckDB 1 can't open DuckDB 2's default format, so after a rollback a program
    // would fail on each file that was created, compacted or rebuilt since the upgrade.
    ("storage_compatibility_version", "v0.10.2"),
    // By default, each open database starts four I/O threads a core, which `threads` does not limit.
    ("async_threads", "0"),
];
