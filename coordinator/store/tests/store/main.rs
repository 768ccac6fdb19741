//! Tests of the store, on real DuckDB files in temporary folders.

mod damage;
mod full_disk;
mod golden;
mod history;
mod kill;
mod large;
mod maintenance;
mod migration;
mod no_descriptors;
mod record;
mod retention;
mod runs;
