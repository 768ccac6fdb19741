//! Writes the summary of a run in Markdown, which CI systems show beside a job.

use super::report::Report;
use api::run::TestResult;
use cli_base::print;
use std::fmt::Write as _;
use std::io::Write as _;
use std::path::Path;
use std::time::Duration;

/// The most failures that are listed with their message and output.
const MAX_FAILURES: usize = 50;
/// The most entries in each of the other lists: flaky tests, and files that could not be collected.
const MAX_OTHERS: usize = 20;
/// The most characters that are shown of a failure's output. CI systems refuse summaries beyond 1 MiB.
const MAX_OUTPUT_CHARS: usize = 4_000;

/// What the summary says about the run itself, above the tests.
#[derive(Debug)]
pub struct RunHeader<'a> {
    pub number: u64,
    /// The address of the run's page in the cluster view.
    pub page: Option<&'a str>,
    pub took: Duration,
    /// The command that runs the failed tests again.
    pub again: &'a str,
}

/// Returns the summary: a heading with the counts, a link to the run, and the tests that need attention.
pub fn markdown(report: &Report, header: &RunHeader<'_>) -> String {
    let tally = report.tally();
    let mark = if report.is_green() { "✅" } else { "❌" };
    let mut text = format!("### {mark} {} in {}\n\n", tally.describe(), print::result_time(header.took));

    let run = match header.page {
        Some(page) => format!("[Run {}]({page})", header.number),
        None => format!("Run {}", header.number),
    };
    let again = if report.is_green() { String::new() } else { format!(" · again: `{}`", header.again) };
    let _ = writeln!(text, "{run}{again}\n");

    let failures: Vec<&TestResult> = report.failures().collect();
    for result in failures.iter().take(MAX_FAILURES) {
        write_failure(&mut text, result);
    }
    if failures.len() > MAX_FAILURES {
        let _ = writeln!(text, "and {} more failures\n", failures.len() - MAX_FAILURES);
    }

    write_list(&mut text, "The whole run", report.gates().map(|gate| gate.message.as_str()));
    let differences = report.undecided.iter().flat_map(|undecided| &undecided.lines);
    write_list(&mut text, "Differences that can change a verdict", differences.map(String::as_str));
    let suspicions: Vec<String> = report.suspicions().collect();
    write_list(&mut text, "Suspected workers", suspicions.iter().map(String::as_str));
    write_list(&mut text, "Flaky", report.flaky());
    write_list(&mut text, "Skipped", report.skip_lines().iter().map(String::as_str));
    write_list(&mut text, "Not collected", report.not_collected());
    text
}

/// Writes a line with the test's name and message, which unfolds to show its output.
fn write_failure(text: &mut String, result: &TestResult) {
    let message = result.message.as_deref().unwrap_or_default();
    let first_line = message.lines().next().unwrap_or_default();
    let _ = writeln!(
        text,
        "<details><summary><code>{}</code> {}</summary>\n",
        escape(&result.test),
        escape(first_line)
    );

    let output = result.output.as_deref().unwrap_or("(no output)");
    let shown: String = output.chars().take(MAX_OUTPUT_CHARS).collect();
    let _ = writeln!(text, "<pre>{}</pre>\n</details>\n", escape(&shown));
}

/// Writes a list with a title, or nothing if there are no items.
fn write_list<'a>(text: &mut String, title: &str, items: impl Iterator<Item = &'a str>) {
    let items: Vec<&str> = items.collect();
    if items.is_empty() {
        return;
    }

    let _ = writeln!(text, "**{title}**\n");
    for item in items.iter().take(MAX_OTHERS) {
        let _ = writeln!(text, "- <code>{}</code>", escape(item));
    }
    if items.len() > MAX_OTHERS {
        let _ = writeln!(text, "- and {} more", items.len() - MAX_OTHERS);
    }
    text.push('\n');
}

/// Replaces the special characters of HTML and Markdown with entities, so that a test's name or output can't be markup.
fn escape(text: &str) -> String {
    let mut safe = String::with_capacity(text.len());
    for c in print::visible(text).chars() {
        match c {
            '&' => safe.push_str("&amp;"),
            '<' => safe.push_str("&lt;"),
            '>' => safe.push_str("&gt;"),
            // In Markdown, an empty line would end the HTML element.
            '\n' => safe.push_str("&#10;"),
            '`' | '*' | '_' | '[' | ']' | '|' | '\\' | '~' => {
                let _ = write!(safe, "&#{};", u32::from(c));
            }
            c => safe.push(c),
        }
    }
    safe
}

/// Appends the text to a file, to which other programs may have written before.
pub fn append(path: &Path, text: &str) -> std::io::Result<()> {
    std::fs::File::options().create(true).append(true).open(path)?.write_all(text.as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;
    use api::run::TestOutcome;
    use runners::{ListedTest, Listing};

    #[test]
    fn names_and_outputs_can_not_become_markup() {
        let test = "test_a[<b>|`x`]".to_owned();
        let tests = vec![ListedTest { test: test.clone(), place: String::new() }];
        let mut report = Report::new(&Listing { tests, ..Listing::default() });
        let output = Some("one\n\n</pre><script>".to_owned());
        let result = TestResult {
            test,
            outcome: TestOutcome::Failed,
            seconds: 0.1,
            message: Some("a < b".into()),
            output,
            case: None,
        };
        report.record_verdict(result, "anna", false);
        let about =
            RunHeader { number: 7, page: Some("http://m/runs/7"), took: Duration::from_secs(2), again: "x" };
        let text = markdown(&report, &about);
        assert!(
            text.starts_with("### ❌ 1 failed in 2.0s\n\n[Run 7](http://m/runs/7) · again: `x`\n"),
            "{text}"
        );
        assert!(
            text.contains("<code>test&#95;a&#91;&lt;b&gt;&#124;&#96;x&#96;&#93;</code> a &lt; b"),
            "{text}"
        );
        assert!(text.contains("<pre>one&#10;&#10;&lt;/pre&gt;&lt;script&gt;</pre>"), "{text}");
    }
}
