//! The thread that writes a program's log lines to a file, standard error or standard output.
//!
//! Invariant: no program waits for its log. A slow disk or a pipe that nobody reads holds up this thread alone. Lines
//! wait in a bounded queue. When it is full the oldest are dropped, because the newest say why a program ended.
//!
//! An output that fails is tried again once a second. Wherever lines were lost, a line says how many.

use crate::rotating_file::RotatingFile;
use std::borrow::Cow;
use std::collections::VecDeque;
use std::io::{self, Write};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::{Duration, Instant};

/// The most text that waits to be written.
const QUEUE_BYTES: usize = 4 << 20;
/// If a flush times out, only this many bytes of the newest lines stay in the queue.
const FINAL_BACKLOG_BYTES: usize = 4 << 10;
/// How long one wait for the output may delay the end of the process.
const FLUSH_LIMIT: Duration = Duration::from_secs(2);
/// The time between two attempts to write to an output that fails.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

static QUEUE: OnceLock<Arc<Queue>> = OnceLock::new();

/// Where lines are written, and in which format they come.
pub enum Output {
    JsonFile(RotatingFile),
    JsonStdout,
    JsonStderr,
    TextStdout,
    TextStderr,
}

impl Output {
    fn write_line(&mut self, line: &[u8]) -> io::Result<()> {
        match self {
            Output::JsonFile(file) => file.write_line(line),
            Output::JsonStdout | Output::TextStdout => io::stdout().write_all(&escaped(line)),
            Output::JsonStderr | Output::TextStderr => io::stderr().write_all(&escaped(line)),
        }
    }

    /// Writes the line that says how many lines were lost at this point.
    fn write_loss_note(&mut self, lost_lines: u64) -> io::Result<()> {
        let now = jiff::Timestamp::now();
        let message = "log lines are missing here: writing them failed or was too slow";
        let note = if matches!(self, Output::TextStdout | Output::TextStderr) {
            format!("{now}  WARN {message} lost_lines={lost_lines}")
        } else {
            format!(
                r#"{{"timestamp":"{now}","level":"WARN","message":"{message}","lost_lines":{lost_lines}}}"#
            )
        };
        self.write_line((note + "\n").as_bytes())
    }

    fn name(&self) -> String {
        match self {
            Output::JsonFile(file) => format!("log_file {}", file.path().display()),
            Output::JsonStdout | Output::TextStdout => "standard output".into(),
            Output::JsonStderr | Output::TextStderr => "standard error".into(),
        }
    }
}

/// Escapes control characters. A log line may quote what a client sent, and a line feed in that text would let the
/// client forge a log line.
fn escaped(line: &[u8]) -> Cow<'_, [u8]> {
    let text = line.strip_suffix(b"\n").unwrap_or(line);
    // The character ESC (0x1b) is allowed, because it begins the colour codes that `tracing_subscriber` adds. That
    // crate itself removes ESC from logged values.
    let needs_escape = |byte: &u8| byte.is_ascii_control() && !matches!(byte, b'\t' | 0x1b);
    if !text.iter().any(needs_escape) {
        return line.into();
    }

    let mut clean = Vec::with_capacity(line.len() + 16);
    for byte in text {
        if needs_escape(byte) { clean.extend(byte.escape_ascii()) } else { clean.push(*byte) }
    }
    clean.push(b'\n');
    clean.into()
}

/// Starts the log of this process, unless it has one. An exit or a panic flushes it.
pub fn start(output: Output) -> io::Result<()> {
    extern "C" fn flush_at_exit() {
        flush();
    }
    if !is_started() && QUEUE.set(Queue::start(output)?).is_ok() {
        // SAFETY: the handler lives as long as the process, does not unwind, and does not call `exit`.
        #[allow(unsafe_code)]
        unsafe {
            libc::atexit(flush_at_exit);
        }
    }
    Ok(())
}

/// Whether this process has a log.
pub fn is_started() -> bool {
    QUEUE.get().is_some()
}

/// How many lines could not be written since the process started.
pub fn lost_lines() -> u64 {
    QUEUE.get().map_or(0, |queue| queue.lock().lost)
}

/// Waits a limited time for the queued lines. Call it before the process aborts or is replaced.
pub fn flush() {
    if let Some(queue) = QUEUE.get() {
        queue.flush(FLUSH_LIMIT);
    }
}

/// Flushes the log, and then prints a program's last line to standard error. It returns even if nobody reads standard
/// error. Otherwise a failed program would hang, and its supervisor would consider it alive.
pub fn last_words(text: &str) {
    // Let the recovery daemon on this host find the text too.
    crate::fatal_error::leave(text);
    flush();

    // Print on another thread, and wait only a limited time. Dropping `printing` ends the wait.
    let (printing, printed) = std::sync::mpsc::channel::<()>();
    let copy = text.to_owned();
    let print = move || {
        print_to_stderr(&copy);
        drop(printing);
    };
    match std::thread::Builder::new().spawn(print) {
        Ok(_) => _ = printed.recv_timeout(FLUSH_LIMIT),
        Err(_) => print_to_stderr(text),
    }
}

fn print_to_stderr(text: &str) {
    let _ = writeln!(io::stderr().lock(), "{text}");
}

/// Collects one line, and queues it when it is dropped.
#[derive(Debug, Default)]
pub struct Line(Vec<u8>);

impl Write for Line {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Drop for Line {
    fn drop(&mut self) {
        if let Some(queue) = QUEUE.get()
            && !self.0.is_empty()
        {
            queue.push(std::mem::take(&mut self.0));
        }
    }
}

/// The content of the [`Queue`]: the lines that wait to be written, and counters. Lines are numbered from 1, so a gap
/// in the numbers shows that some were lost.
#[derive(Default)]
struct Backlog {
    lines: VecDeque<Vec<u8>>,
    /// The memory that `lines` occupy.
    bytes: usize,
    /// How many lines were ever queued, which is also the number of the newest.
    queued: u64,
    /// The number of the last line that the writer has finished with.
    last_handled: u64,
    /// How many lines were dropped or could not be written.
    lost: u64,
    /// The value that `last_handled` had at the start of the latest wait in [`Queue::flush`] that timed out.
    handled_before_timeout: Option<u64>,
}

impl Backlog {
    /// Whether a flush has timed out, and the writer has not finished a single line since that wait began.
    fn is_writer_stuck(&self) -> bool {
        self.handled_before_timeout == Some(self.last_handled)
    }

    fn pop(&mut self) -> Option<Vec<u8>> {
        self.lines.pop_front().inspect(|line| self.bytes -= line.capacity())
    }

    /// Drops the oldest lines, but never the newest.
    fn trim(&mut self, max_bytes: usize) {
        while self.bytes > max_bytes && self.lines.len() > 1 {
            self.pop();
            self.lost += 1;
        }
    }
}

/// Passes lines from all threads to the thread that writes them.
#[derive(Default)]
struct Queue {
    backlog: Mutex<Backlog>,
    /// Wakes the writing thread when a line is queued.
    pushed: Condvar,
    /// Wakes a flush when the writing thread has finished with a line.
    written: Condvar,
}

impl Queue {
    fn start(output: Output) -> io::Result<Arc<Queue>> {
        let queue = Arc::new(Queue::default());
        let shared = Arc::clone(&queue);
        let mut writer = Writer { output, last_written: 0, retry_at: None };
        std::thread::Builder::new().name("log-lines".into()).spawn(move || {
            loop {
                shared.write_next(&mut writer);
            }
        })?;
        Ok(queue)
    }

    fn lock(&self) -> MutexGuard<'_, Backlog> {
        self.backlog.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn push(&self, line: Vec<u8>) {
        let mut backlog = self.lock();
        backlog.bytes += line.capacity();
        backlog.queued += 1;
        backlog.lines.push_back(line);
        backlog.trim(QUEUE_BYTES);
        drop(backlog);
        self.pushed.notify_one();
    }

    /// Waits for a line and writes it. The backlog is not locked during the write.
    fn write_next(&self, writer: &mut Writer) {
        let waited = self.pushed.wait_while(self.lock(), |backlog| backlog.lines.is_empty());
        let mut backlog = waited.unwrap_or_else(PoisonError::into_inner);
        let Some(line) = backlog.pop() else { return };
        let number = backlog.queued - backlog.lines.len() as u64;
        drop(backlog);

        let is_written = writer.write(number, &line);

        let mut backlog = self.lock();
        backlog.last_handled = number;
        backlog.lost += u64::from(!is_written);
        self.written.notify_all();
    }

    /// Waits until the lines that are queued now are written. It waits at most twice, for up to `limit` each time:
    ///
    /// 1. It waits for all lines. If that times out, it drops all but the newest, which say why the program ends.
    /// 2. It waits for those newest lines.
    ///
    /// A wait is skipped if the writer is stuck, because it would only time out again. That holds for later calls too.
    fn flush(&self, limit: Duration) {
        let mut backlog = self.lock();
        let newest_line = backlog.queued;
        for _wait in 1..=2 {
            if backlog.is_writer_stuck() {
                return;
            }

            let handled_before = backlog.last_handled;
            let waited =
                self.written.wait_timeout_while(backlog, limit, |backlog| backlog.last_handled < newest_line);
            (backlog, _) = waited.unwrap_or_else(PoisonError::into_inner);
            if backlog.last_handled >= newest_line {
                return;
            }

            // The wait has timed out.
            backlog.handled_before_timeout = Some(handled_before);
            backlog.trim(FINAL_BACKLOG_BYTES);
        }
    }
}

/// The state of the thread that writes the lines.
struct Writer {
    output: Output,
    /// The number of the last line that was written, or reported as lost.
    last_written: u64,
    /// When an output that has failed is tried again.
    retry_at: Option<Instant>,
}

impl Writer {
    /// Returns whether the line was written. A failure is reported once, on standard error.
    fn write(&mut self, number: u64, line: &[u8]) -> bool {
        if self.retry_at.is_some_and(|at| Instant::now() < at) {
            return false;
        }

        let result = self.write_after_gap(number, line);
        match (&result, self.retry_at) {
            (Ok(()), Some(_)) => print_to_stderr(&format!("{} can be written again", self.output.name())),
            (Err(error), None) => print_to_stderr(&format!(
                "can't write {}: {error}; the program keeps running and counts the lost lines",
                self.output.name()
            )),
            _ => {}
        }
        self.retry_at = result.is_err().then(|| Instant::now() + RETRY_INTERVAL);
        result.is_ok()
    }

    /// Writes a line. If lines before it were lost, first writes a note that says how many.
    fn write_after_gap(&mut self, number: u64, line: &[u8]) -> io::Result<()> {
        let lost_lines = number - self.last_written - 1;
        if lost_lines > 0 {
            self.output.write_loss_note(lost_lines)?;
            self.last_written += lost_lines;
        }
        self.output.write_line(line)?;
        self.last_written = number;
        Ok(())
    }
}

#[cfg(test)]
mod tests;
