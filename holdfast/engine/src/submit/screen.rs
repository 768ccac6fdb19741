//! Shows the progress of `submit` and `test` on standard error: as a bar on a terminal, and as plain lines elsewhere.
//!
//! A long wait is reported repeatedly, because CI systems and users both stop a command that stays silent.

use cli_base::print;
use cli_base::style::{Palette, Tone};
use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};
use std::cell::{Cell, RefCell};
use std::io::IsTerminal;
use std::time::{Duration, Instant};

/// Without a bar, progress is printed after this long, or whenever another tenth of the tasks has ended.
const LINE_INTERVAL: Duration = Duration::from_secs(10);

/// Standard error, with or without a bar.
#[derive(Debug)]
pub struct Screen {
    /// Whether progress and remarks are left out.
    quiet: bool,
    /// The progress bar, while one is shown.
    bar: RefCell<Option<ProgressBar>>,
    /// When the last line was printed.
    last_line_at: Cell<Instant>,
    /// The percentage of ended tasks in the last progress line.
    shown_percent: Cell<u64>,
    /// The counts of the last call of [`Screen::progress`].
    counts: Cell<Counts>,
    /// The current activity, which is printed after a long silence.
    activity: RefCell<String>,
}

/// The number of a run's tasks or tests, by how they ended.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Counts {
    pub total: u64,
    pub passed: u64,
    /// Failures of every kind, including errors such as a timeout.
    pub failed: u64,
    pub cancelled: u64,
    /// Tasks or tests whose end the client could not learn.
    pub unknown: u64,
    /// Tests that failed first and then passed.
    pub flaky: u64,
    /// Tests that their runner left out.
    pub skipped: u64,
}

impl Counts {
    /// Returns the number of tasks or tests that have ended.
    pub fn ended(&self) -> u64 {
        self.passed + self.failed + self.cancelled + self.unknown + self.flaky + self.skipped
    }

    /// Describes the counts as `3 passed, 1 failed`. The other counts appear only if they are not zero.
    pub fn describe(&self, palette: Palette) -> String {
        let part = |count: u64, tone: Tone, name: &str| {
            let tone = if count > 0 { tone } else { Tone::Plain };
            palette.paint(tone, &format!("{count} {name}"))
        };

        let mut parts = vec![part(self.passed, Tone::Good, "passed"), part(self.failed, Tone::Bad, "failed")];
        let others = [
            (self.flaky, Tone::Warn, "flaky"),
            (self.skipped, Tone::Plain, "skipped"),
            (self.cancelled, Tone::Warn, "cancelled"),
            (self.unknown, Tone::Warn, "unknown"),
        ];
        for (count, tone, name) in others {
            if count > 0 {
                parts.push(part(count, tone, name));
            }
        }
        parts.join(", ")
    }

    /// Describes the progress as `4/40 ended: 3 passed, 1 failed`.
    pub fn progress(&self) -> String {
        format!("{}/{} ended: {}", self.ended(), self.total, self.describe(Palette::Plain))
    }
}

impl Screen {
    /// Creates a screen without a bar. If `quiet` is set, it prints neither progress nor remarks.
    pub fn new(quiet: bool) -> Screen {
        Screen {
            quiet,
            bar: RefCell::default(),
            last_line_at: Cell::new(Instant::now()),
            shown_percent: Cell::default(),
            counts: Cell::default(),
            activity: RefCell::default(),
        }
    }

    /// Shows a bar for `total` tasks if there is a terminal.
    pub fn begin(&self, total: u64) {
        if self.quiet || !std::io::stderr().is_terminal() {
            return;
        }

        let bar = ProgressBar::with_draw_target(Some(total), ProgressDrawTarget::stderr());
        let style = ProgressStyle::with_template("{bar:30} {pos}/{len} {msg} [{elapsed}]");
        bar.set_style(style.unwrap_or_else(|_| ProgressStyle::default_bar()));
        bar.enable_steady_tick(Duration::from_millis(200));
        *self.bar.borrow_mut() = Some(bar);
    }

    /// Shows the run's progress.
    pub fn progress(&self, counts: &Counts) {
        self.counts.set(*counts);
        if let Some(bar) = &*self.bar.borrow() {
            bar.set_position(counts.ended());
            bar.set_message(counts.describe(Palette::of_stderr()));
            return;
        }

        let percent = counts.ended() * 100 / counts.total.max(1);
        if percent >= self.shown_percent.get() + 10 || self.last_line_at.get().elapsed() >= LINE_INTERVAL {
            self.remark(&counts.progress());
            self.shown_percent.set(percent);
        }
    }

    /// The progress that was shown last.
    pub fn counts(&self) -> Counts {
        self.counts.get()
    }

    /// Prints the current activity.
    pub fn show_activity(&self) {
        self.remark(&self.activity.borrow());
    }

    /// Sets the current activity, which [`Screen::break_silence`] prints when there is no other output.
    pub fn set_activity(&self, what: impl Into<String>) {
        *self.activity.borrow_mut() = what.into();
    }

    /// Prints the current activity after each long silence, unless there is a bar, which moves by itself.
    pub async fn break_silence(&self) -> ! {
        loop {
            tokio::time::sleep(Duration::from_secs(1)).await;
            if self.bar.borrow().is_none() && self.last_line_at.get().elapsed() >= print::SILENCE {
                self.show_activity();
            }
        }
    }

    /// Prints a line, unless `--quiet` was given.
    pub fn remark(&self, text: &str) {
        if !self.quiet {
            self.say(text);
        }
    }

    /// Prints a line, even with `--quiet`.
    pub fn say(&self, text: &str) {
        self.last_line_at.set(Instant::now());
        match &*self.bar.borrow() {
            Some(bar) => bar.suspend(|| print::say_verbatim(text)),
            None => print::say_verbatim(text),
        }
    }

    pub fn say_all(&self, lines: impl IntoIterator<Item = String>) {
        for line in lines {
            self.say(&line);
        }
    }

    /// Removes the bar.
    pub fn end(&self) {
        if let Some(bar) = self.bar.take() {
            bar.finish_and_clear();
        }
    }
}

impl Drop for Screen {
    fn drop(&mut self) {
        self.end();
    }
}
