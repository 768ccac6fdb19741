//! `holdfast report`: the monitor's report on a range of time, as one HTML file.

use crate::incidents::{note_zone, to_monitor_time};
use cli_base::monitor::MonitorArgs;
use cli_base::{CliError, print};
use std::path::{Path, PathBuf};

/// The most incidents that the monitor lists at once.
const MAX_LISTED: usize = 1_000;

/// Write everything that happened in a range of time as one self-contained HTML file.
///
/// The file has the availability, each incident with its timeline, charts, the operators' actions, events, and the
/// warnings and errors of the nodes and the recovery daemon. `--json` prints the file's name, the `availability` with its
/// target, and the range's newest 1,000 incidents; `truncated` says whether there may be more.
#[derive(Debug, clap::Args)]
pub struct ReportCommand {
    #[command(flatten)]
    monitor: MonitorArgs,
    /// The start: a duration such as 12h or 7d, or a time.
    #[arg(long, default_value = "24h", value_name = "WHEN", value_parser = to_monitor_time)]
    since: String,
    /// The end, in the same forms.
    #[arg(long, default_value = "now", value_name = "WHEN", value_parser = to_monitor_time)]
    until: String,
    /// The file, which is replaced if it exists; `-` is standard output. By default holdfast-report-TIME.html in the current directory.
    #[arg(long, short, visible_alias = "out", value_name = "FILE")]
    pub output: Option<PathBuf>,
}

impl ReportCommand {
    pub async fn run(self) -> Result<u8, CliError> {
        note_zone(&[&self.since, &self.until]);
        let range = [("from", self.since), ("to", self.until)];
        let html = self.monitor.get(&["report.html"], &range).await?;

        let path = self.output.unwrap_or_else(default_path);
        if path == Path::new("-") {
            print::verbatim(html.trim_end());
            return Ok(0);
        }
        write_report(&path, &html)?;

        if self.monitor.json {
            print_summary(&self.monitor, &range, &path).await?;
        } else {
            print::out(&format!("the report is in {}", path.display()));
        }
        Ok(0)
    }
}

fn default_path() -> PathBuf {
    format!("holdfast-report-{}.html", jiff::Timestamp::now().strftime("%Y%m%dT%H%M%SZ")).into()
}

/// Writes the report to `path`.
///
/// A regular file is replaced atomically, so a failed write keeps an earlier report. A link, a pipe or a device is
/// written to in place.
fn write_report(path: &Path, html: &str) -> Result<(), CliError> {
    let is_special = path.symlink_metadata().is_ok_and(|found| !found.is_file());
    let written = if is_special {
        std::fs::write(path, html)
    } else {
        program::durable::replace(path, html.as_bytes())
    };
    written.map_err(|source| CliError::Io { what: format!("writing {}", path.display()), source })
}

/// Prints the document of `--json`: the availability and the incidents in the range, and the name of the report's file.
async fn print_summary(
    monitor: &MonitorArgs,
    range: &[(&str, String)],
    report_path: &Path,
) -> Result<(), CliError> {
    let mut query = range.to_vec();
    query.push(("limit", MAX_LISTED.to_string()));
    let mut answer = monitor.get_json(&["api", "history", "incidents"], &query).await?;

    // The monitor of an earlier release lacks this route. The rest of the document is still worth printing.
    let availability = match monitor.get_json(&["api", "history", "availability"], range).await {
        Ok(availability) => availability,
        Err(error) => {
            print::say(&format!("the availability is only in the file: {error}"));
            serde_json::Value::Null
        }
    };

    let is_truncated = answer["incidents"].as_array().is_some_and(|incidents| incidents.len() >= MAX_LISTED);
    if let Some(fields) = answer.as_object_mut() {
        fields.insert("file".into(), report_path.display().to_string().into());
        fields.insert("availability".into(), availability);
        fields.insert("truncated".into(), is_truncated.into());
    }
    print::json(&answer);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::{BufRead, BufReader, Write};

    #[tokio::test]
    async fn only_a_whole_report_replaces_the_last_one() {
        for page in ["<html>Sign in</html>", "<html><h1>Report: today</h1><p>One inci", "{}", ""] {
            let proxy = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
            let monitor = proxy.local_addr().unwrap().to_string();
            std::thread::spawn(move || {
                let (mut stream, _) = proxy.accept().unwrap();
                BufReader::new(&stream).lines().map_while(Result::ok).find(String::is_empty);
                write!(stream, "HTTP/1.0 200 OK\r\n\r\n{page}").unwrap();
            });
            let file = tempfile::NamedTempFile::new().unwrap();
            std::fs::write(&file, "the last report").unwrap();
            let command = ReportCommand {
                monitor: MonitorArgs { monitor, token_file: None, ca: None, cluster_ca: None, json: false },
                since: "-60s".into(),
                until: "now".into(),
                output: Some(file.path().into()),
            };
            let error = command.run().await.unwrap_err().to_string();
            assert!(error.contains("such as a proxy's sign-in page"), "{error}");
            assert_eq!(std::fs::read_to_string(&file).unwrap(), "the last report");
        }
    }
}
