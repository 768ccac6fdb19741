//! PURE. Chooses the lines of the input that become tasks.
//!
//! The user gives a command template, which each task fills in with one line. Every line that is not blank becomes a
//! task, whatever it starts with, unless that template runs pytest.
//!
//! In that case the input is likely to be the output of `pytest --collect-only -q`. That output ends with a summary for
//! people, from a heading (`=== … ===`) to a total (`12 tests collected in 0.03s`). The summary is left out, and the
//! errors in it are reported. Of the other lines, those that name a test (`::`) are kept. If none does, all are taken as
//! files or directories, without the count that a very quiet pytest puts after them (`tests/test_a.py: 12`).

/// The longest line, in bytes. Linux refuses to pass a longer argument to a program.
pub const MAX_LINE_BYTES: usize = 128 * 1024;
/// The most lines of one run.
pub const MAX_LINES: usize = 1_000_000;

/// The lines that become tasks.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct TaskLines<'a> {
    /// The chosen lines, in the order of the input.
    pub lines: Vec<&'a str>,
    /// The number of lines that were left out, not counting blank ones.
    pub skipped: usize,
    /// The lines in which pytest says that it could not collect something.
    pub collection_errors: Vec<&'a str>,
}

/// Why the input can't be used.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InputError {
    #[error("line {line} is not valid UTF-8")]
    NotText {
        /// The line's number, counted from 1.
        line: usize,
    },
    /// No argument can carry a NUL.
    #[error("line {line} contains a NUL character")]
    Nul {
        /// The line's number, counted from 1.
        line: usize,
    },
    #[error("line {line} has {bytes} bytes; the limit is {MAX_LINE_BYTES}")]
    TooLong {
        /// The line's number, counted from 1.
        line: usize,
        bytes: usize,
    },
    #[error("the input has more than {MAX_LINES} lines; split it into several runs")]
    TooMany,
}

/// Chooses the lines of `input` that become tasks.
pub fn choose(input: &[u8], runs_pytest: bool) -> Result<TaskLines<'_>, InputError> {
    let mut lines = Vec::new();
    for (position, line) in input.split(|b| *b == b'\n').enumerate() {
        let number = position + 1;
        let line = line.strip_suffix(b"\r").unwrap_or(line);
        if line.len() > MAX_LINE_BYTES {
            return Err(InputError::TooLong { line: number, bytes: line.len() });
        }

        let text = std::str::from_utf8(line).map_err(|_| InputError::NotText { line: number })?;
        if text.contains('\0') {
            return Err(InputError::Nul { line: number });
        }

        if !text.trim().is_empty() {
            lines.push(text);
        }
        if lines.len() > MAX_LINES {
            return Err(InputError::TooMany);
        }
    }

    if !runs_pytest {
        return Ok(TaskLines { lines, ..TaskLines::default() });
    }
    Ok(choose_from_pytest_output(&lines))
}

/// Chooses the tests or files in the output of `pytest --collect-only -q`.
fn choose_from_pytest_output<'a>(output: &[&'a str]) -> TaskLines<'a> {
    // Test lines may follow a summary, if the input joins the output of several commands.
    let mut in_summary = false;
    let mut lines: Vec<&str> = Vec::new();
    for &line in output {
        if is_total_line(line) {
            in_summary = false;
        } else if is_heading(line) {
            in_summary = true;
        } else if !in_summary && !is_error(line) {
            lines.push(line);
        }
    }

    if lines.iter().any(|line| names_a_test(line)) {
        lines.retain(|line| names_a_test(line));
    } else {
        lines = lines.into_iter().map(without_test_count).collect();
    }

    let skipped = output.len() - lines.len();
    TaskLines { lines, skipped, collection_errors: collection_errors(output) }
}

/// Returns the lines in which pytest says that it could not collect something.
fn collection_errors<'a>(output: &[&'a str]) -> Vec<&'a str> {
    let errors: Vec<&str> = output.iter().copied().filter(|line| is_error(line)).collect();
    if !errors.is_empty() {
        return errors;
    }

    // If the list of errors is turned off, pytest says only how many there were.
    let counts_errors = |line: &str| (is_heading(line) || is_total_line(line)) && line.contains(" error");
    output.iter().copied().filter(|line| counts_errors(line)).take(1).collect()
}

/// Whether the line is like `tests/test_a.py::test_one`. Indented lines belong to warnings and tracebacks.
fn names_a_test(line: &str) -> bool {
    line.contains("::") && !line.starts_with(char::is_whitespace)
}

/// Whether the line is like `ERROR tests/test_a.py - No module named 'x'`.
fn is_error(line: &str) -> bool {
    line.starts_with("ERROR ")
}

/// Whether the line is like `=== warnings summary ===` or `!!! Interrupted: 1 error during collection !!!`.
fn is_heading(line: &str) -> bool {
    line.starts_with("===") || line.starts_with("!!!")
}

/// Whether the line is like `12 tests collected in 0.03s`, alone or in a heading.
fn is_total_line(line: &str) -> bool {
    // The name of a test may look like a total.
    if line.contains("::") {
        return false;
    }

    let line = line.trim_matches(['=', ' ']);
    let starts_with_count = line.starts_with("no tests ") || line.starts_with(|c: char| c.is_ascii_digit());
    let Some((_, after_in)) = line.rsplit_once(" in ") else { return false };
    let duration = after_in.split(' ').next().unwrap_or("");
    let has_duration = duration.strip_suffix('s').is_some_and(|seconds| seconds.parse::<f64>().is_ok());
    starts_with_count && has_duration
}

/// Turns `tests/test_a.py: 12` into `tests/test_a.py`, and leaves other lines as they are.
fn without_test_count(line: &str) -> &str {
    match line.rsplit_once(": ") {
        Some((file, count)) if count.parse::<u32>().is_ok() => file,
        _ => line,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_blank_lines_are_skipped() {
        let chosen = choose(b"make a\n\n# not a comment\r\n   \n- x", false).unwrap();
        assert_eq!(chosen.lines, ["make a", "# not a comment", "- x"]);
        assert_eq!(chosen.skipped, 0);
    }

    #[test]
    fn pytest_collection_output_becomes_its_tests() {
        let output = "\
tests/test_a.py::test_one
tests/test_a.py::TestX::test_two[a b]
#odd.py::test_three[1 in 2s]

=============================== warnings summary ===============================
tests/test_a.py:3
  /src/tests/test_a.py:3: UserWarning: use Foo::bar
    warnings.warn(\"x\")

-- Docs: https://docs.pytest.org/en/stable/how-to/capture-warnings.html
=========================== short test summary info ============================
ERROR tests/test_bad.py::TestY - ModuleNotFoundError: No module named 'x'
!!!!!!!!!!!!!!!!!!!! Interrupted: 1 error during collection !!!!!!!!!!!!!!!!!!!!
3 tests collected, 1 error in 0.03s
";
        let chosen = choose(output.as_bytes(), true).unwrap();
        assert_eq!(
            chosen.lines,
            [
                "tests/test_a.py::test_one",
                "tests/test_a.py::TestX::test_two[a b]",
                "#odd.py::test_three[1 in 2s]"
            ]
        );
        assert_eq!(chosen.skipped, 9);
        assert_eq!(chosen.collection_errors.len(), 1);
    }

    #[test]
    fn what_pytest_could_not_collect_is_named_however_brief_it_is() {
        let report = "==== ERRORS ====\n___ ERROR collecting test_b.py ___\ntest_b.py:1: in <module>\n\
                      E   RuntimeError: a::b\n==== short test summary info ====\nERROR test_b.py - RuntimeError: a::b\n\
                      !!!! Interrupted: 1 error during collection !!!!\n";
        for (output, lines, error) in [
            (format!("a.py::x\n{report}1 test collected, 1 error in 0.05s\n"), "a.py::x", "ERROR test_b.py"),
            (format!("a.py: 12\nb c.py: 1\n\n{report}"), "a.py|b c.py", "ERROR test_b.py"),
            ("a.py::x\n!!!! Interrupted: 1 error during collection !!!!\n".into(), "a.py::x", "!!!! Interr"),
            ("a.py::x\n\n1 test collected, 1 error in 0.05s\nb.py::y\n".into(), "a.py::x|b.py::y", "1 test"),
        ] {
            let chosen = choose(output.as_bytes(), true).unwrap();
            assert_eq!(chosen.lines.join("|"), lines, "{output}");
            assert!(chosen.collection_errors[0].starts_with(error), "{chosen:?}");
        }
    }

    #[test]
    fn nothing_collected_is_no_task() {
        for output in [
            "\nno tests ran in 0.01s\n",
            "\nno tests collected in 0.00s\n",
            "no tests collected (12 deselected) in 0.01s",
            "============ no tests ran in 0.01s ============",
            "12/20 tests collected (8 deselected) in 65.03s (0:01:05)",
        ] {
            let chosen = choose(output.as_bytes(), true).unwrap();
            assert_eq!((chosen.lines.len(), chosen.skipped), (0, 1), "{output}");
        }
    }

    #[test]
    fn pytest_takes_files_as_well() {
        let chosen = choose(b"tests/test_a.py\ntests/test_b.py\n2 tests collected in 0.1s\n", true).unwrap();
        assert_eq!(chosen.lines, ["tests/test_a.py", "tests/test_b.py"]);
        assert_eq!(chosen.skipped, 1);
    }

    #[test]
    fn what_can_not_be_run_names_its_line() {
        assert_eq!(choose(b"a\nb\xff\n", false), Err(InputError::NotText { line: 2 }));
        assert_eq!(choose(b"a\n\nb\0\n", false), Err(InputError::Nul { line: 3 }));
        let long = vec![b'x'; MAX_LINE_BYTES + 1];
        assert_eq!(choose(&long, false), Err(InputError::TooLong { line: 1, bytes: MAX_LINE_BYTES + 1 }));
    }
}
