//! The summary in Markdown, as CI systems show it beside a job.

use super::report::Report;
use crate::print;
use api::run::TestResult;
use std::fmt::Write as _;
use std::io::Write as _;
use std::path::Path;
use std::time::Duration;

/// Failures that are listed with their message.
const MAX_FAILURES: usize = 50;
/// Flaky tests and files that could not be collected that are listed.
const MAX_OTHERS: usize = 20;
/// Characters of a failure's output; systems refuse summaries beyond 1 MiB.
const MAX_OUTPUT_CHARS: usize = 4_000;

/// What the summary says of the run beside its tests.
#[derive(Debug)]
pub struct RunHeader<'a> {
    pub number: u64,
    pub page: Option<&'a str>,
    pub took: Duration,
    /// The command that runs the failed tests again.
    pub again: &'a str,
}

pub fn markdown(report: &Report, about: &RunHeader<'_>) -> String {
    let tally = report.tally();
    let mark = if report.is_green() { "✅" } else { "❌" };
    let mut text = format!("### {mark} {} in {}\n\n", tally.describe(), print::duration(about.took));
    let run = match about.page {
        Some(page) => format!("[Run {}]({page})", about.number),
        None => format!("Run {}", about.number),
    };
    let again = if report.is_green() { String::new() } else { format!(" · again: `{}`", about.again) };
    let _ = writeln!(text, "{run}{again}\n");
    let failures: Vec<&TestResult> = report.failures().collect();
    for result in failures.iter().take(MAX_FAILURES) {
        let message = result.message.as_deref().unwrap_or_default().lines().next().unwrap_or_default();
        let _ = writeln!(
            text,
            "<details><summary><code>{}</code> {}</summary>\n",
            html(&result.test),
            html(message)
        );
        let output: String =
            result.output.as_deref().unwrap_or("(no output)").chars().take(MAX_OUTPUT_CHARS).collect();
        let _ = writeln!(text, "<pre>{}</pre>\n</details>\n", html(&output));
    }
    if failures.len() > MAX_FAILURES {
        let _ = writeln!(text, "and {} more failures\n", failures.len() - MAX_FAILURES);
    }
    list(&mut text, "The whole run", report.gate.iter().map(|gate| gate.message.as_str()));
    list(&mut text, "Flaky", report.flaky());
    list(&mut text, "Not collected", report.not_collected());
    text
}

fn list<'a>(text: &mut String, title: &str, items: impl Iterator<Item = &'a str>) {
    let items: Vec<&str> = items.collect();
    if items.is_empty() {
        return;
    }
    let _ = writeln!(text, "**{title}**\n");
    for item in items.iter().take(MAX_OTHERS) {
        let _ = writeln!(text, "- <code>{}</code>", html(item));
    }
    if items.len() > MAX_OTHERS {
        let _ = writeln!(text, "- and {} more", items.len() - MAX_OTHERS);
    }
    text.push('\n');
}

/// Markdown takes HTML as it is, so that nothing a test is called or prints can be read as markup.
fn html(text: &str) -> String {
    let mut safe = String::with_capacity(text.len());
    for c in print::visible(text).chars() {
        match c {
            '&' => safe.push_str("&amp;"),
            '<' => safe.push_str("&lt;"),
            '>' => safe.push_str("&gt;"),
            // An empty line would end the element for Markdown.
            '\n' => safe.push_str("&#10;"),
            '`' | '*' | '_' | '[' | ']' | '|' | '\\' | '~' => {
                let _ = write!(safe, "&#{};", u32::from(c));
            }
            c => safe.push(c),
        }
    }
    safe
}

/// Adds the text to a file that others may have begun.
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
        report.take(result, "anna", false);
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
