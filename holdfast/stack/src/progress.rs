//! Prints the progress of a long operation in a terminal, and measures how long the operation has made no progress.

use std::io::Write;
use std::time::{Duration, Instant};

/// The least time between two lines. Work that ends sooner prints nothing.
const LINE_PAUSE: Duration = Duration::from_secs(2);
/// Unchanged progress is repeated after this long, because a CI system ends a job that prints nothing.
const REPEAT_PAUSE: Duration = Duration::from_secs(25);

/// The last progress that a command has seen, and the last that it has printed.
#[derive(Debug)]
pub struct Progress {
    /// The latest progress text, printed or not.
    latest_text: String,
    /// When `latest_text` last changed.
    changed_at: Instant,
    printed_text: String,
    printed_at: Instant,
}

impl Default for Progress {
    fn default() -> Self {
        Progress {
            latest_text: String::new(),
            changed_at: Instant::now(),
            printed_text: String::new(),
            printed_at: Instant::now(),
        }
    }
}

impl Progress {
    /// Records the operation's current progress text, and prints the text on standard error if a line is due.
    pub fn show(&mut self, text: &str) {
        if self.record_and_check_due(text, Instant::now()) {
            let _ = writeln!(std::io::stderr(), "{}", api::name::one_line(text, 1_000));
        }
    }

    /// How long ago the progress text last changed. An empty text does not count as a change.
    pub fn unchanged_for(&self) -> Duration {
        self.changed_at.elapsed()
    }

    /// Records `text`, and returns whether it should be printed now.
    fn record_and_check_due(&mut self, text: &str, now: Instant) -> bool {
        if text.is_empty() {
            return false;
        }
        if text != self.latest_text {
            self.latest_text = text.to_owned();
            self.changed_at = now;
        }

        let pause = if text == self.printed_text { REPEAT_PAUSE } else { LINE_PAUSE };
        let is_due = now - self.printed_at >= pause;
        if is_due {
            self.printed_text = text.to_owned();
            self.printed_at = now;
        }
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_new_text_is_progress_and_lines_are_spaced() {
        let mut progress = Progress::default();
        let start = progress.printed_at;
        let at = |seconds| start + Duration::from_secs(seconds);
        let said = [("a", 1), ("b", 2), ("c", 3), ("c", 4), ("", 9), ("c", 10), ("c", 29)];
        let printed = said.map(|(text, second)| progress.record_and_check_due(text, at(second)));
        assert_eq!(printed, [false, true, false, true, false, false, true]);
        assert_eq!(progress.changed_at, at(3));
    }
}
