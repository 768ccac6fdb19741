//! The thread that writes log lines to the log file, standard error or standard output.
//!
//! A slow disk or a pipe that nobody reads must not hold up a thread that logs, least of all the Raft thread. Lines
//! go through a bounded queue; when it is full they are dropped and counted.
//!
//! An output that can't be written ends nothing. It is said once on standard error, the lines are
//! counted, and it is tried again once a second; when it can be written again, a line there says how
//! many are missing.

use crossbeam_channel::{Receiver, Sender, TrySendError};
use program::rotating_file::RotatingFile;
use std::io::{self, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};
use tracing_subscriber::fmt::MakeWriter;

/// Lines that wait to be written.
const QUEUE_LINES: usize = 8192;
/// How long the end of the process waits for the last lines.
const FLUSH_LIMIT: Duration = Duration::from_secs(2);
/// Between two attempts to open a file that can't be opened.
const REOPEN_PAUSE: Duration = Duration::from_secs(1);

/// Log lines that could not be written since the process started. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub struct LostLines(Arc<AtomicU64>);

impl LostLines {
    pub fn count(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }

    fn add(&self) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }
}

/// Where lines are written.
pub enum Output {
    File(RotatingFile),
    /// Text for people.
    Stderr,
    /// JSON for a collector.
    Stdout,
}

impl Output {
    fn write_line(&mut self, line: &[u8]) -> io::Result<()> {
        match self {
            Output::File(file) => file.write_line(line),
            Output::Stderr => program::log_lines().write_all(line),
            Output::Stdout => io::stdout().write_all(line),
        }
    }

    fn name(&self) -> String {
        match self {
            Output::File(file) => format!("log_file {}", file.path().display()),
            Output::Stderr => "standard error".into(),
            Output::Stdout => "standard output".into(),
        }
    }
}

enum Work {
    Line(Vec<u8>),
    /// The sender is dropped when the lines before it are written.
    Flush(Sender<()>),
}

/// Where formatted lines go. Cheap to clone.
#[derive(Debug, Clone)]
pub struct LineQueue {
    lines: Sender<Work>,
    lost: LostLines,
}

impl LineQueue {
    /// Starts the thread that writes to `output`; lines that are lost are counted in `lost`.
    pub fn start(output: Output, lost: LostLines) -> io::Result<LineQueue> {
        let (lines, waiting) = crossbeam_channel::bounded(QUEUE_LINES);
        let writer = Writer { output, told: lost.count(), lost: lost.clone(), trouble: None };
        std::thread::Builder::new().name("log-lines".into()).spawn(move || writer.run(waiting))?;
        Ok(LineQueue { lines, lost })
    }

    /// Waits until the queued lines are written, or gives up on an output that blocks.
    pub fn flush(&self) {
        let (flush, flushed) = crossbeam_channel::bounded(0);
        let deadline = Instant::now() + FLUSH_LIMIT;
        if self.lines.send_deadline(Work::Flush(flush), deadline).is_ok() {
            let _ = flushed.recv_deadline(deadline);
        }
    }
}

struct Writer {
    output: Output,
    lost: LostLines,
    /// How many lost lines the output has already reported.
    told: u64,
    /// Since the output can't be written: when it is tried again.
    trouble: Option<Instant>,
}

impl Writer {
    fn run(mut self, waiting: Receiver<Work>) {
        for work in waiting {
            match work {
                Work::Line(line) => self.write(&line),
                Work::Flush(done) => drop(done),
            }
        }
    }

    fn write(&mut self, line: &[u8]) {
        if self.trouble.is_some_and(|again| Instant::now() < again) {
            return self.lost.add();
        }
        match self.tell_lost().and_then(|()| self.output.write_line(line)) {
            Ok(()) if self.trouble.take().is_some() => {
                say(&format!("{} can be written again", self.output.name()));
            }
            Ok(()) => {}
            Err(error) => {
                self.lost.add();
                if self.trouble.is_none() {
                    let name = self.output.name();
                    say(&format!(
                        "can't write {name}: {error}; the node keeps running and counts the lost lines"
                    ));
                }
                self.trouble = Some(Instant::now() + REOPEN_PAUSE);
            }
        }
    }

    /// Says in the output how many lines are missing before the next one.
    fn tell_lost(&mut self) -> io::Result<()> {
        let lost = self.lost.count();
        if lost == self.told {
            return Ok(());
        }
        let (now, missing) = (jiff::Timestamp::now(), lost - self.told);
        let message = "log lines are missing here: writing them failed or was too slow";
        let note = match self.output {
            Output::Stderr => format!("{now}  WARN {message} lost_lines={missing}\n"),
            Output::File(_) | Output::Stdout => format!(
                "{{\"timestamp\":\"{now}\",\"level\":\"WARN\",\"message\":\"{message}\",\"lost_lines\":{missing}}}\n"
            ),
        };
        self.output.write_line(note.as_bytes())?;
        self.told = lost;
        Ok(())
    }
}

/// The log itself can't tell that it can't be written.
fn say(text: &str) {
    let _ = writeln!(io::stderr().lock(), "coordinator: {text}");
}

/// One event's line on its way into the queue.
#[derive(Debug)]
pub struct Line<'a> {
    queue: &'a LineQueue,
    bytes: Vec<u8>,
}

impl Write for Line<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.bytes.extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Drop for Line<'_> {
    fn drop(&mut self) {
        let bytes = std::mem::take(&mut self.bytes);
        if bytes.is_empty() {
            return;
        }
        if let Err(TrySendError::Full(_)) = self.queue.lines.try_send(Work::Line(bytes)) {
            self.queue.lost.add();
        }
    }
}

impl<'a> MakeWriter<'a> for LineQueue {
    type Writer = Line<'a>;

    fn make_writer(&'a self) -> Line<'a> {
        Line { queue: self, bytes: Vec::with_capacity(256) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use program::rotating_file::FileLimits;
    use std::path::Path;

    fn start(path: &Path, lost: LostLines) -> LineQueue {
        LineQueue::start(Output::File(RotatingFile::new(path, FileLimits::new(1 << 20, 1))), lost).unwrap()
    }

    #[test]
    fn the_last_lines_are_written_before_the_end() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("n.log");
        let queue = start(&path, LostLines::default());
        for i in 0..1000 {
            writeln!(queue.make_writer(), "line {i}").unwrap();
        }
        queue.flush();
        let text = std::fs::read_to_string(&path).unwrap();
        assert_eq!(text.lines().count(), 1000);
        assert_eq!(text.lines().last(), Some("line 999"));
    }

    #[test]
    fn a_file_that_cant_be_written_loses_lines_and_comes_back() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("n.log");
        // A directory in its place: also root can't write to that.
        std::fs::create_dir(&path).unwrap();
        let lost = LostLines::default();
        let queue = start(&path, lost.clone());
        writeln!(queue.make_writer(), "first").unwrap();
        let began = Instant::now();
        while lost.count() == 0 {
            assert!(began.elapsed() < Duration::from_secs(10), "the line was not counted as lost");
            std::thread::yield_now();
        }
        std::fs::remove_dir(&path).unwrap();
        let mut written = String::new();
        while !written.contains("second") {
            assert!(began.elapsed() < Duration::from_secs(20), "the file did not come back: {written}");
            writeln!(queue.make_writer(), "second").unwrap();
            std::thread::sleep(Duration::from_millis(50));
            written = std::fs::read_to_string(&path).unwrap_or_default();
        }
        queue.flush();
        assert!(written.contains("\"lost_lines\":"), "{written}");
        assert!(!written.contains("first"), "{written}");
    }
}
