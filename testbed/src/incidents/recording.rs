//! What Prometheus had scraped while something happened, as a file that people can read.
//!
//! ```text
//! the leader's process is killed and stays down
//! every 15 s, begins at 4, ends at 26
//! 0:42 page people warning HoldfastProcessCrash: A coordinator's process is gone: node-1.
//!
//! up{instance="host1:9090",job="holdfast-coordinator"} 1*4 0*22 1*9
//! ```
//!
//! Below the pages is one series per line: only what the rules ask for, with its values one step after the
//! other; `_` is none, `1*4` four times 1. Ports of the machine that it was recorded on are replaced by
//! names.

use super::pager::Page;
use crate::Error;
use crate::layout::Layout;
use crate::prometheus::Prometheus;
use stack::configs::RULES;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;

/// Seconds from one value to the next.
pub const STEP_S: u64 = 15;
/// Series of other requests, which no rule looks at.
const SUBMISSIONS: &str = r#"{http_request_method="POST", http_route=~"/api/tasks|/api/tasks/batch"}"#;

/// Labels with the name, and a value for each step.
pub type Series = (BTreeMap<String, String>, Vec<Option<String>>);

#[derive(Debug, Clone, PartialEq)]
pub struct Recording {
    pub what: String,
    /// The step at which it began.
    pub begins: usize,
    /// The step at which its cause was taken away.
    pub ends: usize,
    /// What people were sent.
    pub pages: Vec<String>,
    pub series: Vec<Series>,
}

/// The metrics that the shipped rules read.
fn names() -> BTreeSet<String> {
    let lines = RULES.iter().flat_map(|(_, text)| text.lines()).filter(|line| !line.trim().starts_with('#'));
    let words =
        lines.flat_map(|line| line.split(|c: char| !c.is_ascii_alphanumeric() && c != '_' && c != ':'));
    let ours = |word: &&str| {
        !word.contains(':')
            && ["holdfast_", "http_server_", "process_"].iter().any(|begin| word.starts_with(begin))
    };
    let known: BTreeSet<String> = words.filter(ours).map(str::to_owned).collect();
    known.into_iter().chain(["up".to_owned()]).collect()
}

impl Recording {
    /// Reads what the rules ask for from a Prometheus, for the steps from `from` (Unix seconds) to now.
    pub async fn take(
        prometheus: &Prometheus,
        layout: &Layout,
        what: &str,
        (from, begins_at, ends_at, until): (f64, f64, f64, f64),
        pages: &[Page],
    ) -> Result<Recording, String> {
        let step = STEP_S as f64;
        let steps = ((until - from) / step) as usize + 1;
        let at = |seconds: f64| ((seconds - from) / step).round().max(0.0) as usize;
        let mut series = Vec::new();
        for name in names() {
            let matchers = if name.starts_with("http_server_") { SUBMISSIONS } else { "" };
            for (labels, values) in prometheus.range(&format!("{name}{matchers}"), from, until, step).await? {
                let mut row = vec![None; steps];
                for (seconds, value) in values {
                    if let Some(place) = row.get_mut(at(seconds)) {
                        *place = Some(value);
                    }
                }
                // Only their presence tells something, and there are hundreds.
                let is_silent = row.iter().flatten().all(|value| value == "0");
                if !is_silent
                    || !["holdfast_monitor_anomalies", "holdfast_health_check", "holdfast_otlp_items_total"]
                        .contains(&name.as_str())
                {
                    series.push((labels.into_iter().map(|(k, v)| (k, nameless(&v, layout))).collect(), row));
                }
            }
        }
        Ok(Recording {
            what: what.to_owned(),
            begins: at(begins_at),
            ends: at(ends_at),
            pages: pages.iter().map(|page| nameless(&page.to_string(), layout)).collect(),
            series,
        })
    }

    pub fn text(&self) -> String {
        let mut text = format!(
            "{}\nevery {STEP_S} s, begins at {}, ends at {}\n{}\n\n",
            self.what,
            self.begins,
            self.ends,
            self.pages.join("\n")
        );
        for (labels, values) in &self.series {
            let pairs = labels.iter().filter(|(key, _)| *key != "__name__");
            let pairs: Vec<String> = pairs.map(|(key, value)| format!("{key}={value:?}")).collect();
            // Writing into a string can't fail.
            let _ = write!(text, "{}{{{}}}", labels["__name__"], pairs.join(","));
            for same in values.chunk_by(|a, b| a == b) {
                let value = same[0].as_deref().unwrap_or("_");
                let _ = match same.len() {
                    1 => write!(text, " {value}"),
                    times => write!(text, " {value}*{times}"),
                };
            }
            text.push('\n');
        }
        text
    }

    /// Reads a file; the error names the line.
    pub fn parse(text: &str) -> Result<Recording, Error> {
        let wrong = |line: &str| Error::Setting(format!("no line of a recorded incident: {line}"));
        let (head, body) = text.split_once("\n\n").ok_or_else(|| wrong("the head"))?;
        let mut head = head.lines();
        let what = head.next().unwrap_or_default().to_owned();
        let times = head.next().unwrap_or_default();
        let number = |after: &str| {
            let digits = times.split(after).nth(1)?.trim_start();
            digits.split(|c: char| !c.is_ascii_digit()).next()?.parse::<usize>().ok()
        };
        let (begins, ends) = number("begins at").zip(number("ends at")).ok_or_else(|| wrong(times))?;
        let series = body.lines().map(|line| series(line).ok_or_else(|| wrong(line)));
        Ok(Recording {
            what,
            begins,
            ends,
            pages: head.map(str::to_owned).collect(),
            series: series.collect::<Result<_, _>>()?,
        })
    }

    /// How many steps it has.
    pub fn steps(&self) -> usize {
        self.series.iter().map(|(_, values)| values.len()).max().unwrap_or_default()
    }
}

fn series(line: &str) -> Option<Series> {
    // A label's value may hold a space or a brace: the last brace ends the labels.
    let (head, values) = line.rsplit_once("} ")?;
    let (name, _) = head.split_once('{')?;
    let sample = crate::scrape::Samples::parse(&format!("{head}}} 0")).ok()?;
    let mut labels = sample.of_name(name, &[]).next()?.labels.clone();
    labels.insert("__name__".to_owned(), name.to_owned());
    let mut row = Vec::new();
    for part in values.split(' ') {
        let (value, times) = part.split_once('*').unwrap_or((part, "1"));
        let value = (value != "_").then(|| value.to_owned());
        row.extend(std::iter::repeat_n(value, times.parse().ok()?));
    }
    Some((labels, row))
}

/// Names in place of this machine's ports.
fn nameless(text: &str, layout: &Layout) -> String {
    let mut names: Vec<(u16, String)> = Vec::new();
    for (at, node) in layout.node_places().iter().enumerate() {
        names.push((node.prometheus_port, format!("host{}:9090", at + 1)));
        names.push((node.port, format!("host{}:8080", at + 1)));
    }
    names.push((layout.monitor_port(), "monitor:8090".to_owned()));
    names.push((layout.recovery_port(), "recovery:8070".to_owned()));
    names.iter().fold(text.to_owned(), |text, (port, name)| text.replace(&format!("127.0.0.1:{port}"), name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_is_read_as_it_was_written() {
        let labels = |name: &str, value: &str| {
            BTreeMap::from([
                ("__name__".to_owned(), name.to_owned()),
                ("evidence".to_owned(), value.to_owned()),
            ])
        };
        let value = |text: &str| Some(text.to_owned());
        let recording = Recording {
            what: "a node is killed".into(),
            begins: 4,
            ends: 26,
            pages: vec!["0:42 page people warning Gone".into()],
            series: vec![
                (labels("up", "host2 \"refuses\""), vec![value("1"), value("1"), None]),
                (labels("holdfast_raft_term", "x"), vec![value("2.5"), value("NaN"), value("2.5")]),
            ],
        };
        let text = recording.text();
        assert!(text.ends_with("up{evidence=\"host2 \\\"refuses\\\"\"} 1*2 _\nholdfast_raft_term{evidence=\"x\"} 2.5 NaN 2.5\n"), "{text}");
        assert_eq!(Recording::parse(&text).unwrap(), recording);
        assert!(Recording::parse("x\nevery\n\n").is_err());
    }

    #[test]
    fn only_what_the_rules_read_is_recorded() {
        let names = names();
        assert!(names.contains("up") && names.contains("holdfast_monitor_anomalies"));
        assert!(names.iter().all(|name| !name.contains(':')) && names.len() > 30, "{names:?}");
    }
}
