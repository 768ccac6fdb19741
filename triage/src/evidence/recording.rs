//! IO. Records an observer's input for the testbed, which replays it in `recovery/tests/it/recorded.rs`.

use program::condition::Reason;
use program::rotating_file::{FileLimits, RotatingFile};
use serde::Serialize;
use std::path::Path;

/// Names the file that gets one line of JSON per round. Each round waits for the write, so this is only for tests.
const VARIABLE: &str = "TESTBED_RECORD_ROUNDS";
/// The size at which the recording's file is rotated.
const MAX_BYTES: u64 = 256 << 20;

/// Appends a round to the recording, if one is being made.
pub fn record<T: Serialize>(round: impl FnOnce() -> T) {
    let Some(path) = std::env::var_os(VARIABLE) else { return };
    let mut file = RotatingFile::new(Path::new(&path), FileLimits::new(MAX_BYTES, 1));
    let line = serde_json::to_string(&round()).map_err(std::io::Error::from);
    let written = line.and_then(|line| file.write_line((line + "\n").as_bytes()));

    // Report a failed write as a condition. A successful write clears that condition.
    let message = written.err().map(|error| format!("can't record in {}: {error}", file.path().display()));
    Reason::CannotSave
        .about(VARIABLE)
        .set(message, "Make the file writable, or restart without the variable.");
}
