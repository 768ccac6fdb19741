//! Runs a check that may block for ever on its own thread, so that the daemon's rounds continue.

use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::time::{Duration, Instant};

/// A repeated check and its latest result. Only one run is under way at a time, so blocked threads don't pile up.
#[derive(Debug)]
pub(super) struct Background<T> {
    /// Delivers the result of the run that is under way.
    running: Option<Receiver<T>>,
    /// When the last result was collected, and that result.
    finished: Option<(Instant, T)>,
}

impl<T> Default for Background<T> {
    fn default() -> Self {
        Background { running: None, finished: None }
    }
}

impl<T: Send + 'static> Background<T> {
    /// Returns the latest result. If there is none younger than `max_age` and no check is under way, this first starts
    /// `check` and waits up to `wait` for it.
    pub(super) fn refresh(
        &mut self,
        max_age: Duration,
        wait: Duration,
        check: impl FnOnce() -> T + Send + 'static,
    ) -> Option<&T> {
        self.collect(Duration::ZERO);

        let is_due = self.finished.as_ref().is_none_or(|(at, _)| at.elapsed() >= max_age);
        if is_due && self.running.is_none() {
            let (sender, receiver) = channel();
            let thread = std::thread::Builder::new().name("last-words".into());
            // A thread that can't be started drops its sender, and the next call tries again.
            let _ = thread.spawn(move || drop(sender.send(check())));
            self.running = Some(receiver);
            self.collect(wait);
        }
        self.latest()
    }

    /// The result of the last run that has finished.
    pub(super) fn latest(&self) -> Option<&T> {
        self.finished.as_ref().map(|(_, result)| result)
    }

    /// Waits up to `wait` for the run that is under way, and stores its result.
    fn collect(&mut self, wait: Duration) {
        let Some(running) = &self.running else { return };
        match running.recv_timeout(wait) {
            Ok(result) => self.finished = Some((Instant::now(), result)),
            Err(RecvTimeoutError::Timeout) => return,
            Err(RecvTimeoutError::Disconnected) => {}
        }
        self.running = None;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_check_that_blocks_keeps_the_last_result_and_is_not_run_twice() {
        let mut check = Background::default();
        assert_eq!(check.refresh(Duration::ZERO, Duration::MAX, || 1), Some(&1));

        let (_unblock, blocked) = channel::<i32>();
        assert_eq!(
            check.refresh(Duration::ZERO, Duration::ZERO, move || blocked.recv().unwrap_or(2)),
            Some(&1)
        );
        assert_eq!(check.refresh(Duration::ZERO, Duration::MAX, || 3), Some(&1));
    }
}
