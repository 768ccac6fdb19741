//! The log file, written by a dedicated thread.
//!
//! A full or slow disk must not hold up a thread that logs, least of all the Raft thread. Lines go through a
//! bounded queue; when it is full they are dropped and counted.
//!
//! A file that can't be written ends nothing. It is said once on standard error, the lines are
//! counted, and opening it is tried again once a second; when it can be written again, that is
//! said in the file with the number of lines that are missing.

use crossbeam_channel::{Receiver, Sender, TrySendError};
use program::rotating_file::RotatingFile;
use std::io::{self, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};
use tracing_subscriber::fmt::MakeWriter;

/// Lines that wait to be written.
const QUEUE_LINES: usize = 8192;
/// How long the end of the process waits for the last lines.
const CLOSE_LIMIT: Duration = Duration::from_secs(2);
/// Between two attempts to open a file that can't be opened.
const REOPEN_PAUSE: Duration = Duration::from_secs(1);

/// Log lines that did not reach the file since the process started. Cheap to clone.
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

/// Where formatted lines go. Cheap to clone.
#[derive(Debug, Clone)]
pub struct LineQueue {
    lines: Sender<Vec<u8>>,
    lost: LostLines,
}

/// Ends the writer thread when it is dropped, after the lines that wait.
#[derive(Debug)]
pub struct WriterGuard {
    lines: Option<Sender<Vec<u8>>>,
    done: Receiver<()>,
    thread: Option<JoinHandle<()>>,
}

/// Starts the thread that writes to `file`; lines that are lost are counted in `lost`.
pub fn spawn(file: RotatingFile, lost: LostLines) -> io::Result<(LineQueue, WriterGuard)> {
    let (lines, waiting) = crossbeam_channel::bounded(QUEUE_LINES);
    let (finished, done) = crossbeam_channel::bounded(1);
    let writer = Writer { file, told: lost.count(), lost: lost.clone(), trouble: None };
    let thread = std::thread::Builder::new().name("log-file".into()).spawn(move || {
        writer.run(&waiting);
        // The receiver is gone if the guard gave up waiting.
        let _ = finished.send(());
    })?;
    let queue = LineQueue { lines: lines.clone(), lost };
    Ok((queue, WriterGuard { lines: Some(lines), done, thread: Some(thread) }))
}

struct Writer {
    file: RotatingFile,
    lost: LostLines,
    /// How many lost lines the file has already reported.
    told: u64,
    /// Since the file can't be written: when it is tried again.
    trouble: Option<Instant>,
}

impl Writer {
    /// An empty line ends it: the queue's clones live as long as the global subscriber, for ever.
    fn run(mut self, waiting: &Receiver<Vec<u8>>) {
        while let Ok(line) = waiting.recv() {
            if line.is_empty() {
                return;
            }
            if self.trouble.is_some_and(|again| Instant::now() < again) {
                self.lost.add();
                continue;
            }
            match self.tell_lost().and_then(|()| self.file.write_line(&line)) {
                Ok(()) if self.trouble.take().is_some() => {
                    say(&format!("log_file {} can be written again", self.file.path().display()));
                }
                Ok(()) => {}
                Err(error) => {
                    self.lost.add();
                    if self.trouble.is_none() {
                        say(&format!(
                            "can't write log_file {}: {error}; the node keeps running and counts the lost lines",
                            self.file.path().display()
                        ));
                    }
                    self.trouble = Some(Instant::now() + REOPEN_PAUSE);
                }
            }
        }
    }

    /// Says in the file how many lines are missing before the next one.
    fn tell_lost(&mut self) -> io::Result<()> {
        let lost = self.lost.count();
        if lost == self.told {
            return Ok(());
        }
        let missing = lost - self.told;
        let note = format!(
            "{{\"timestamp\":\"{}\",\"level\":\"WARN\",\"message\":\"log lines are missing here: writing the file failed or was too slow\",\"lost_lines\":{missing}}}\n",
            jiff::Timestamp::now()
        );
        self.file.write_line(note.as_bytes())?;
        self.told = lost;
        Ok(())
    }
}

/// The log itself can't tell that it can't be written.
fn say(text: &str) {
    let _ = writeln!(io::stderr().lock(), "coordinator: {text}");
}

impl Drop for WriterGuard {
    fn drop(&mut self) {
        if let Some(lines) = self.lines.take() {
            let asked = lines.send_timeout(Vec::new(), CLOSE_LIMIT).is_ok();
            if asked && self.done.recv_timeout(CLOSE_LIMIT).is_ok() {
                let ended = self.thread.take().map(JoinHandle::join);
                debug_assert!(ended.is_none_or(|e| e.is_ok()), "the log thread panicked");
            }
        }
    }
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
        if let Err(TrySendError::Full(_)) = self.queue.lines.try_send(bytes) {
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

    fn file(path: &Path, max_bytes: u64, backup_count: u32) -> RotatingFile {
        RotatingFile::new(path, FileLimits::new(max_bytes, backup_count))
    }

    #[test]
    fn the_last_lines_are_written_before_the_end() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("n.log");
        let (queue, guard) = spawn(file(&path, 1 << 20, 1), LostLines::default()).unwrap();
        for i in 0..1000 {
            writeln!(queue.make_writer(), "line {i}").unwrap();
        }
        drop(guard);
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
        let (queue, guard) = spawn(file(&path, 1 << 20, 1), lost.clone()).unwrap();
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
        drop(guard);
        assert!(written.contains("\"lost_lines\":"), "{written}");
        assert!(!written.contains("first"), "{written}");
    }
}
