//! Runs the user's `--list` command and reads the names of tests from its output. The size of that output is limited,
//! because the command may print without end.

use crate::outcomes::shortened_name;
use crate::{ListError, end_of};
use std::io::{self, Read};
use std::os::fd::OwnedFd;
use std::process::{Command, Output, Stdio};
use std::sync::mpsc;

/// The limit for standard output, and separately for standard error.
const MAX_OUTPUT_BYTES: usize = 128 << 20;
const MAX_TESTS: usize = 1_000_000;
/// A test's name is passed as an argument, and Linux limits an argument to this size.
const MAX_NAME_BYTES: usize = 128 << 10;

/// Runs the command `list` in `shell`, and returns the lines that it prints, without blank ones.
pub fn lines(shell: &mut Command, list: &str) -> Result<Vec<String>, ListError> {
    let refused = |what: String| {
        ListError::Usage(format!("--list {list:?} prints {what}; it must print one test a line, then end"))
    };
    let Output { status, stdout, stderr } = bounded_output(shell.args(["-c", list]))
        .map_err(|source| ListError::Start { program: list.to_owned(), source })?
        .ok_or_else(|| refused(format!("more than {} MiB", MAX_OUTPUT_BYTES >> 20)))?;

    // A command that prints only to standard error counts as failed, even with exit code 0. The exit code of a pipeline
    // is that of its last command, and hides the failure of an earlier command.
    let printed_only_errors = stdout.trim_ascii().is_empty() && !stderr.is_empty();
    if !status.success() || printed_only_errors {
        let output = end_of(if stderr.is_empty() { &stdout } else { &stderr });
        return Err(ListError::Refused { program: list.to_owned(), ended: status.to_string(), output });
    }
    parse(&stdout).map_err(refused)
}

/// Splits the output into test names. The error completes the sentence "--list prints ...".
fn parse(output: &[u8]) -> Result<Vec<String>, String> {
    let text = program::input::decode_lossy(output).map_err(|e| format!("text that can't be read ({e})"))?;
    let line_end = if text.contains('\n') { '\n' } else { '\r' };
    let lines = text.split(line_end).map(str::trim_end).filter(|line| !line.is_empty());
    let check = |(at, line): (usize, &str)| match line {
        _ if at == MAX_TESTS => Err(format!("more than {MAX_TESTS} tests")),
        _ if line.contains('\0') => Err(format!("a NUL byte in {:?}", shortened_name(line))),
        _ if line.len() >= MAX_NAME_BYTES => Err(format!("a line of {} KiB or more", MAX_NAME_BYTES >> 10)),
        _ => Ok(line.to_owned()),
    };
    lines.enumerate().map(check).collect()
}

/// Runs `command` and collects its output. Returns `None` if the output exceeds the limit. In that case the shell is
/// killed, and the process that was writing ends because its pipe is closed.
fn bounded_output(command: &mut Command) -> io::Result<Option<Output>> {
    let mut child = command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
    let pipes = [child.stdout.take().map(OwnedFd::from), child.stderr.take().map(OwnedFd::from)];

    // Each pipe has its own thread, so that the command never blocks on the pipe that is not being read.
    let (sender, finished_pipes) = mpsc::channel();
    for (at, pipe) in pipes.into_iter().flatten().enumerate() {
        let sender = sender.clone();
        let mut bytes = Vec::new();
        let mut pipe = io::PipeReader::from(pipe).take(MAX_OUTPUT_BYTES as u64 + 1);
        std::thread::spawn(move || sender.send((at, pipe.read_to_end(&mut bytes).map(|_| bytes))));
    }
    drop(sender);

    let mut streams = [Vec::new(), Vec::new()];
    for (at, bytes) in finished_pipes {
        streams[at] = bytes?;
        if streams[at].len() > MAX_OUTPUT_BYTES {
            child.kill()?;
            return child.wait().map(|_| None);
        }
    }

    let [stdout, stderr] = streams;
    Ok(Some(Output { status: child.wait()?, stdout, stderr }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn a_list_beyond_a_limit_is_refused_with_that_limit() {
        for (list, limit) in [
            ("yes", "128 MiB"),
            ("while :; do yes >&2; done", "128 MiB"),
            ("seq 1000001", "1000000 tests"),
            ("seq -s, 50000", "128 KiB"),
            (r"printf 'a\0b'", "NUL"),
            (r"printf 'a\0b\0'", "UTF-16 without a byte order mark"),
        ] {
            let error = lines(&mut Command::new("sh"), list).unwrap_err().to_string();
            assert!(error.contains(limit), "{error}");
        }
    }

    proptest! {
        #![proptest_config(crate::seeded(128))]

        #[test]
        fn encoding_and_line_ends_change_no_name(
            names in prop::collection::vec("[a-cé🙂 ]{0,5}x", 0..5),
            end in "\n|\r\n|\r| \n\n",
        ) {
            let text = format!("\u{feff}{}", names.join(&end));
            let wide: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
            prop_assert_eq!(parse(text.as_bytes()), Ok(names.clone()));
            prop_assert_eq!(parse(&wide), Ok(names));
        }
    }
}
