//! The client's side of a run: `holdfast test` ([`test_run`]) and `holdfast submit` ([`submit`]), with the project's
//! settings, files and variables.

mod callers_trace;
pub mod differences;
pub mod files;
pub mod project;
mod provenance;
pub mod returned_files;
pub mod run_record;
pub mod submit;
pub mod test_run;
pub mod variables;
