//! The output of commands: results, tables and JSON go to standard output, remarks and errors to standard error.
//!
//! The module also formats durations and counts, and makes text from servers and tasks safe to show on a terminal.

use crate::style::{Palette, Tone};
use crate::table::Table;
use crate::wrap;
use api::name::without_escapes;
use serde::Serialize;
use std::io::Write;
use std::sync::OnceLock;
use std::time::{Duration, Instant};

/// The longest time that a waiting command prints nothing. A CI system ends a job that stays silent for long.
pub const SILENCE: Duration = Duration::from_secs(25);

/// Begins a notice about a wait. `holdfast site` recognizes such lines on other hosts, which may run another release.
pub const WAITING: &str = "waiting ";
/// Begins a notice that files were saved. `holdfast site` recognizes such lines in the same way as [`WAITING`].
pub const KEPT: &str = "kept ";

/// Returns the name under which this program was started. Its error messages begin with that name.
pub fn program() -> String {
    let path = std::env::args_os().next().map(std::path::PathBuf::from);
    let name = path.as_deref().and_then(std::path::Path::file_name);
    name.map_or_else(|| "coordinator".into(), |name| name.to_string_lossy().into_owned())
}

/// The first error that kept something from being written to standard output.
static LOST_OUTPUT: OnceLock<std::io::Error> = OnceLock::new();

/// Prints text for people on standard output. On a terminal, long lines are broken to fit.
pub fn out(text: &str) {
    verbatim(&wrap::fitted(text, wrap::columns_of(std::io::stdout())));
}

/// Prints a document, or a program's output, on standard output without breaking its lines. A failed write is kept for
/// [`lost_output`], unless the reader has closed the pipe.
pub fn verbatim(text: &str) {
    let text = Palette::of_stdout().labelled(text);
    if let Err(error) = writeln!(std::io::stdout().lock(), "{text}")
        && error.kind() != std::io::ErrorKind::BrokenPipe
    {
        let _ = LOST_OUTPUT.set(error);
    }
}

/// Returns the reason why something is missing from standard output, such as a full disk.
pub fn lost_output() -> Option<&'static std::io::Error> {
    LOST_OUTPUT.get()
}

/// Prints a remark on standard error. On a terminal, long lines are broken to fit.
pub fn say(text: &str) {
    say_verbatim(&wrap::fitted(text, wrap::columns_of(std::io::stderr())));
}

/// Prints a document, or a program's output, on standard error without breaking its lines.
pub fn say_verbatim(text: &str) {
    let text = Palette::of_stderr().labelled(text);
    let _ = writeln!(std::io::stderr().lock(), "{text}");
}

/// Prints the error that ends the command on standard error. The text may quote a server or a user, so its control
/// characters are escaped.
pub fn error(text: &str) {
    // ssh ends its lines with a carriage return.
    let text = visible(&text.replace("\r\n", "\n"));
    let label = Palette::of_stderr().paint(Tone::Bad, &format!("{}:", program()));

    // A message of several lines is laid out already, or quotes another program.
    let message = format!("{label} {text}");
    if text.contains('\n') { say_verbatim(&message) } else { say(&message) }
}

/// The stream on which a command reports to people. That is standard error if standard output carries a file or JSON.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stream {
    Out,
    Err,
}

impl Stream {
    /// Returns the function that prints a line on this stream as it is.
    pub fn writer(self) -> fn(&str) {
        match self {
            Stream::Out => verbatim,
            Stream::Err => say_verbatim,
        }
    }

    pub fn palette(self) -> Palette {
        match self {
            Stream::Out => Palette::of_stdout(),
            Stream::Err => Palette::of_stderr(),
        }
    }
}

/// Prints the progress of a waiting command on standard error, without repeating the same line at every poll.
#[derive(Debug)]
pub struct WaitNotice {
    /// The text that was last given to [`WaitNotice::print_if_changed`].
    last_text: String,
    /// When the last line was printed or, before the first line, when the wait began.
    silent_since: Instant,
}

impl Default for WaitNotice {
    fn default() -> Self {
        WaitNotice { last_text: String::new(), silent_since: Instant::now() }
    }
}

impl WaitNotice {
    /// Prints the text if it has changed, or if nothing was printed for [`SILENCE`].
    pub fn print_if_changed(&mut self, text: String) {
        if text != self.last_text {
            self.silent_since = Instant::now();
            say(&text);
            self.last_text = text;
        } else {
            self.print_if_silent(&text);
        }
    }

    /// Prints the text only if nothing was printed for [`SILENCE`].
    pub fn print_if_silent(&mut self, text: &str) {
        if self.silent_since.elapsed() >= SILENCE {
            self.silent_since = Instant::now();
            say(text);
        }
    }
}

/// Prints one JSON document on standard output.
pub fn json<T: Serialize + ?Sized>(document: &T) {
    match serde_json::to_string_pretty(document) {
        Ok(text) => verbatim(&text),
        Err(error) => {
            let _ = LOST_OUTPUT.set(error.into());
        }
    }
}

/// Prints a table on standard output.
pub fn table<const N: usize>(header: [&str; N], rows: impl IntoIterator<Item = [String; N]>) {
    table_of_states(header, 0, rows.into_iter().map(|row| (Tone::Plain, row)));
}

/// Prints a table on standard output. Each row comes with a tone, which colours its cell in `state_column`.
pub fn table_of_states<const N: usize>(
    header: [&str; N],
    state_column: usize,
    rows: impl IntoIterator<Item = (Tone, [String; N])>,
) {
    Table::new(header, state_column, rows).print();
}

/// Prints one field of a record on standard output, such as `state      running`.
pub fn field(name: &str, tone: Tone, value: &str) {
    let palette = Palette::of_stdout();
    let label = palette.paint(Tone::Strong, &format!("{name:<10}"));
    out(&format!("{label} {}", palette.paint(tone, value)));
}

/// Formats a value, or returns `-` if there is none.
pub fn or_dash<T: ToString>(value: Option<T>) -> String {
    value.map_or_else(|| "-".into(), |v| v.to_string())
}

/// Formats a time that scripts read, and whose form is therefore fixed: in the line that ends a run, as in
/// `12 passed in 3.3s`, and in the tables whose words they count. Everything else uses [`program::units::Span`].
pub fn result_time(took: Duration) -> String {
    let seconds = took.as_secs();
    match seconds {
        0..60 => format!("{:.1}s", took.as_secs_f64()),
        60..3600 => format!("{}m {}s", seconds / 60, seconds % 60),
        3600..172_800 => format!("{}h {}m", seconds / 3600, seconds % 3600 / 60),
        _ => format!("{}d {}h", seconds / 86_400, seconds % 86_400 / 3600),
    }
}

/// Formats a count with its noun: `1 warning`, `2,000 warnings`.
pub fn counted(count: usize, noun: &str) -> String {
    counted_as(count, noun, &format!("{noun}s"))
}

/// Formats a count with a noun whose plural is irregular.
pub fn counted_as(count: usize, one: &str, several: &str) -> String {
    format!("{} {}", grouped(count), if count == 1 { one } else { several })
}

/// Formats a number with commas between the thousands: `1,204,331`.
pub fn grouped(number: usize) -> String {
    let digits = number.to_string();
    let parts: Vec<&str> =
        digits.as_bytes().rchunks(3).rev().filter_map(|part| std::str::from_utf8(part).ok()).collect();
    parts.join(",")
}

/// Removes colours from the text and escapes its other control characters, except line feeds and tabs.
///
/// This keeps a task's output from moving the cursor or setting the title of an operator's terminal.
pub fn visible(text: &str) -> String {
    let mut shown = String::with_capacity(text.len());
    for c in without_escapes(text).chars() {
        match c {
            '\n' | '\t' => shown.push(c),
            c if c.is_control() || changes_layout(c) => shown.extend(c.escape_unicode()),
            c => shown.push(c),
        }
    }
    shown
}

/// Whether the character is one of Unicode's line and paragraph separators, or changes the direction of the text.
fn changes_layout(c: char) -> bool {
    matches!(c, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// Like [`visible`], but also escapes line feeds, so that a name can't begin a new line.
pub fn name(text: &str) -> String {
    visible(text).replace('\n', r"\n")
}

/// Like [`visible`], but keeps the colours.
pub fn visible_in_colour(text: &str) -> String {
    let mut shown = String::with_capacity(text.len());
    let mut copied_up_to = 0;

    // A colour sequence consists of `ESC [`, digits and semicolons, and a final `m`.
    for (start, opening) in text.match_indices("\u{1b}[") {
        let after_opening = &text[start + opening.len()..];
        let after_parameters = after_opening.trim_start_matches(|c: char| c.is_ascii_digit() || c == ';');
        let Some(after_sequence) = after_parameters.strip_prefix('m') else { continue };
        let end = text.len() - after_sequence.len();

        shown.push_str(&visible(&text[copied_up_to..start]));
        shown.push_str(&text[start..end]);
        copied_up_to = end;
    }

    shown + &visible(&text[copied_up_to..])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_time_of_a_result_keeps_the_form_that_scripts_read() {
        for (ms, text) in [(5_600, "5.6s"), (184_000, "3m 4s"), (3_725_000, "1h 2m")] {
            assert_eq!(result_time(Duration::from_millis(ms)), text);
        }
    }

    #[test]
    fn large_numbers_are_grouped() {
        assert_eq!([0, 999, 1_000, 1_204_331].map(grouped), ["0", "999", "1,000", "1,204,331"]);
    }

    #[test]
    fn no_control_character_is_sent() {
        assert_eq!(visible("a\x1b[31m\tb\x1b\x08\n"), "a\tb\\u{1b}\\u{8}\n");
    }
}
