//! Logs refused handshakes. A refused peer tries again several times a second, which would crowd out all other lines.

use parking_lot::Mutex;
use std::time::{Duration, Instant};

/// How long a reason is not logged again.
const QUIET: Duration = Duration::from_secs(30);
/// The most reasons that are logged in that time.
const MAX_REASONS: usize = 16;

struct LoggedReasons(Vec<(String, Instant)>);

impl LoggedReasons {
    fn admit(&mut self, why: &str, now: Instant) -> bool {
        self.0.retain(|(_, at)| now.duration_since(*at) < QUIET);
        let is_new = self.0.len() < MAX_REASONS && self.0.iter().all(|(logged, _)| logged != why);
        self.0.extend(is_new.then(|| (why.to_owned(), now)));
        is_new
    }
}

pub(super) fn log(why: &str) {
    static LOGGED: Mutex<LoggedReasons> = Mutex::new(LoggedReasons(Vec::new()));
    if LOGGED.lock().admit(why, Instant::now()) {
        tracing::warn!(why, "a peer was refused");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_reason_is_logged_once_in_a_while() {
        let (mut logged, start) = (LoggedReasons(Vec::new()), Instant::now());
        let admitted = [("a", 0), ("a", 29), ("b", 29), ("a", 30)]
            .map(|(why, seconds)| logged.admit(why, start + Duration::from_secs(seconds)));
        assert_eq!(admitted, [true, false, true, true]);
    }
}
