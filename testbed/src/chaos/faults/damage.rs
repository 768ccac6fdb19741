//! Damage to files that a process has open.

use crate::Error;
pub use stack::damage::newest_log;
use stack::damage::{flip, written_length};
use std::path::Path;

/// What happens to a file that a process has open.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Damage {
    Flipped,
    /// Its end is cut off.
    Cut,
    Deleted,
}

impl Damage {
    pub(super) fn does(self, path: &Path) -> Result<(), Error> {
        let done = match self {
            Damage::Flipped => flip(path),
            Damage::Cut => cut(path),
            Damage::Deleted => std::fs::remove_file(path),
        };
        done.map_err(Error::io(format!("damage {}", path.display())))
    }
}

/// Cuts off the second half.
fn cut(path: &Path) -> std::io::Result<()> {
    std::fs::File::options().write(true).open(path)?.set_len(written_length(path)? / 2)
}
