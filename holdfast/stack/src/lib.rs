//! A whole Holdfast stack on one Linux machine: `holdfast up`, `down` and `drill`. The testbed builds on it.
//!
//! Invariant: every process that this crate starts, it also stops, even after a failed start. It also stops the nodes
//! that the recovery daemon has restarted. It never stops an unrelated process that reuses a pid.

/// `println!` that survives a closed pipe, which must not leave a stack half started.
macro_rules! say {
    ($($text:tt)*) => {{
        use std::io::Write;
        let _ = if program::log::is_started() {
            writeln!(program::log::Line::default(), $($text)*)
        } else {
            writeln!(std::io::stdout(), $($text)*)
        };
    }};
}

pub mod announcement;
pub mod binaries;
pub mod configs;
pub mod damage;
mod data_dir;
pub mod down;
pub mod drill;
pub mod error;
mod generated;
pub mod layout;
pub mod load;
pub mod observability;
pub mod process;
pub mod progress;
pub mod prometheus;
pub mod record;
pub mod registry;
pub mod up;
pub mod wait;

pub use data_dir::{FolderLock, deleted_by_fresh_start};
pub use error::Error;
