//! PURE. Log lines of the nodes, the recovery daemon and the monitor, merged by time.
//!
//! A *source* is one of those programs with its lines. The page shows either the newest lines in the programs' memory,
//! or, if the reader has chosen a range of time, the *stored* lines that the monitor has kept.

use super::format::{exact_moment, moment, query};
use super::tasks::task_href;
use super::workers::worker_href;
use super::{PageModel, Range, node_href};
use crate::incidents::{DAEMON_LOG, MONITOR_LOG, NodeLine};
use api::cluster::{LogLine, LogLines};
use jiff::SignedDuration;
use program::percent_encode;
use std::cmp::Reverse;
use triage::evidence::report::shorten;
use web::fragments::{Mark, Tone};
use web::listings::{Entry, LogRow, Logs, Source};
use web::pages::{LogsPage, NavSection};

/// The page sizes that the reader can choose, in lines.
pub const LIMITS: [usize; 4] = [100, 200, 500, 1000];
/// The page size if the URL gives none.
pub const DEFAULT_LIMIT: usize = 200;
/// The log levels, the most severe first. Choosing a level also shows the more severe levels.
pub const LEVELS: [&str; 5] = ["ERROR", "WARN", "INFO", "DEBUG", "TRACE"];
/// The log level if the URL gives none.
pub const DEFAULT_LEVEL: &str = "INFO";
/// The most lines of a downloaded file.
pub const FILE_LINES: usize = 20_000;
/// The most HTML that the lines of the Logs page take.
const PAGE_BYTES: usize = 270_000;
/// The HTML around the texts of a line, and around those of each of its fields.
const ROW_MARKUP_BYTES: usize = 300;
const FIELD_MARKUP_BYTES: usize = 50;
/// The most fields that are shown per line.
const SHOWN_FIELDS: usize = 24;
/// Nodes that write the same line within this time have logged one event of the cluster.
const SAME_EVENT_WITHIN: SignedDuration = SignedDuration::from_secs(2);
/// How many rows back such a line is looked for, which bounds the work for a burst of lines.
const MAX_COMPARED_ROWS: usize = 50;
/// The lines of some libraries name their module and source file in fields with this prefix.
const SOURCE_FIELD_PREFIX: &str = "log.";

/// Which lines are wanted, from the query string.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogQuery {
    /// The least severe level to show.
    pub level: String,
    /// The only node or program whose lines are shown. Empty for all.
    pub node: String,
    /// The text that a line must contain, in upper or lower case.
    pub text: String,
    /// The most lines to show.
    pub limit: usize,
    /// True while the page polls for new lines.
    pub follow: bool,
    /// If set, the lines of this range are read from the monitor's history. Otherwise the nodes send their newest
    /// lines.
    pub range: Option<Range>,
}

impl LogQuery {
    /// Whether the reader wants the stored lines.
    fn is_for_stored_lines(&self) -> bool {
        self.range.is_some()
    }

    /// The address of this query at `path`. Parameters with their default value are left out.
    fn href(&self, path: &str) -> String {
        let limit = if self.limit == DEFAULT_LIMIT { String::new() } else { self.limit.to_string() };
        let fields = [
            ("level", if self.level == DEFAULT_LEVEL { "" } else { &self.level }),
            ("node", &self.node),
            ("q", &self.text),
            ("limit", &limit),
            ("follow", if self.follow { "" } else { "off" }),
        ];
        let range = self.range.map(Range::fields);
        let range = range.iter().flatten().map(|(name, value)| (*name, value.as_str()));
        format!("{path}{}", query(&fields.into_iter().chain(range).collect::<Vec<_>>()))
    }
}

/// The log lines of one node or other program.
#[derive(Debug, Clone)]
pub struct NodeLines {
    pub node: String,
    /// The node's lines. An error has a sentence that says why they can't be read, and the lines that were read
    /// earlier.
    pub outcome: Result<Vec<LogLine>, (String, Vec<LogLine>)>,
    /// How many lines the node failed to write to its log.
    pub lost_lines: u64,
}

impl NodeLines {
    /// What a node answered.
    pub fn of(node: String, lines: LogLines) -> NodeLines {
        NodeLines { node, lost_lines: lines.lost_lines, outcome: Ok(lines.lines) }
    }

    /// Stored lines, by node or program.
    pub fn stored(lines: Vec<NodeLine>) -> Vec<NodeLines> {
        let mut by_node = std::collections::BTreeMap::<_, Vec<_>>::new();
        lines.into_iter().for_each(|kept| by_node.entry(kept.node).or_default().push(kept.line));
        by_node
            .into_iter()
            .map(|(node, lines)| NodeLines { node, lost_lines: 0, outcome: Ok(lines) })
            .collect()
    }

    fn lines(&self) -> &[LogLine] {
        match &self.outcome {
            Ok(lines) | Err((_, lines)) => lines,
        }
    }

    /// Whether the log was read, or at least some of its earlier lines are known.
    fn is_available(&self) -> bool {
        self.outcome.is_ok() || !self.lines().is_empty()
    }
}

/// The lines that contain the wanted text, each with its node, the latest first.
fn matching<'a>(wanted: &LogQuery, sources: &'a [NodeLines]) -> Vec<(&'a str, &'a LogLine)> {
    let needle = wanted.text.to_lowercase();
    let fits = |line: &LogLine| {
        let contains = |text: &str| text.to_lowercase().contains(&needle);
        needle.is_empty()
            || contains(&line.message)
            || contains(&line.target)
            || line.fields.iter().any(|(name, value)| contains(&format!("{name}={value}")))
    };
    let all = sources.iter().flat_map(|node| node.lines().iter().map(|line| (node.node.as_str(), line)));
    let mut lines: Vec<(&str, &LogLine)> = all.filter(|(_, line)| fits(line)).collect();
    lines.sort_by_key(|&(node, line)| (Reverse(line.at), node, Reverse(line.seq)));
    lines
}

/// The matching lines as text, the oldest first. If there are too many, the first line says so.
pub fn text_file(wanted: &LogQuery, sources: &[NodeLines]) -> String {
    let lines = matching(wanted, sources);
    let as_text = |(node, line): &(&str, &LogLine)| {
        let fields: String = line.fields.iter().map(|(name, value)| format!(" {name}={value}")).collect();
        format!("{:.3} {:5} [{node}] {}: {}{fields}", line.at, line.level, line.target, line.message)
    };

    let mut file_lines = Vec::new();
    if lines.len() > wanted.limit {
        file_lines
            .push(format!("# Only the newest {} lines. Choose an earlier end for older ones.", wanted.limit));
    }
    file_lines.extend(lines.iter().take(wanted.limit).rev().map(as_text));
    file_lines.into_iter().map(|line| line.replace(char::is_control, " ") + "\n").collect()
}

pub fn logs_page(model: &PageModel, wanted: &LogQuery, sources: &[NodeLines]) -> LogsPage {
    let lines = matching(wanted, sources);
    let newest = &lines[..lines.len().min(wanted.limit)];
    let rows = rows_within(self::rows(model, newest.iter().copied()).into_iter(), PAGE_BYTES);
    let shown_count = rows.iter().map(|row| 1 + row.other_nodes.len()).sum();

    let mut text = source_text(wanted, sources, shown_count, lines.len());
    if shown_count < newest.len() {
        text += " No more fit on a page, but the download has more.";
    }
    let source = Source { text, missing: missing_lines(model, sources) };
    let logs = Logs {
        levels: LEVELS.map(|level| entry(level, &wanted.level)).into(),
        nodes: nodes(model, wanted),
        limits: LIMITS.map(|limit| entry(&limit.to_string(), &wanted.limit.to_string())).into(),
        text: wanted.text.clone(),
        following: wanted.follow,
        range: wanted.range.map(|range| range.name),
        window: wanted.range.map(Range::window).unwrap_or_default(),
        toggle: LogQuery { follow: !wanted.follow, ..wanted.clone() }.href("/logs"),
        // The default values keep `follow` and `limit` out of the file's address.
        download: LogQuery { follow: true, limit: DEFAULT_LIMIT, ..wanted.clone() }.href("/logs.txt"),
        source,
        rows,
        empty: text_without_lines(wanted, sources),
    };

    let mut frame = super::polling_frame(model, "Logs", NavSection::Logs);
    if !wanted.follow {
        frame.poll_seconds = 0;
        frame.refresh_seconds = None;
    }
    LogsPage { frame, logs }
}

/// The first rows, as far as they take about `most_bytes` of HTML.
pub(super) fn rows_within(rows: impl Iterator<Item = LogRow>, most_bytes: usize) -> Vec<LogRow> {
    let mut bytes = 0;
    let fits = |row: &LogRow| {
        bytes += ROW_MARKUP_BYTES + row.key.len() + row.node.len() + row.href.len() + row.message.len();
        bytes += row.other_nodes.iter().map(String::len).sum::<usize>();
        for (name, value, href) in &row.fields {
            bytes += FIELD_MARKUP_BYTES + name.len() + value.len() + href.len();
        }
        bytes <= most_bytes
    };
    rows.take_while(fits).collect()
}

/// Says how many of the matching lines are shown, and where they come from.
fn source_text(
    wanted: &LogQuery,
    sources: &[NodeLines],
    shown_count: usize,
    matching_count: usize,
) -> String {
    let names: Vec<&str> =
        sources.iter().filter(|source| source.is_available()).map(|source| source.node.as_str()).collect();
    if names.is_empty() {
        return if wanted.is_for_stored_lines() { String::new() } else { "No log can be read.".to_owned() };
    }

    if wanted.is_for_stored_lines() && matching_count > shown_count {
        return format!(
            "Showing the newest {shown_count} matching lines. Choose an earlier end to see older ones."
        );
    }
    format!(
        "Showing {shown_count} of {matching_count} matching lines from {}. Times are from each node's own clock.",
        names.join(", ")
    )
}

/// The text shown if no line matches. It says why there is none.
fn text_without_lines(wanted: &LogQuery, sources: &[NodeLines]) -> String {
    let read_count: usize = sources.iter().map(|source| source.lines().len()).sum();
    if wanted.is_for_stored_lines() {
        "No stored line of that time matches".to_owned()
    } else if !sources.iter().any(NodeLines::is_available) {
        "No node answered, so there are no lines".to_owned()
    } else if read_count == 0 {
        format!("No line of level {} or above is in the nodes' memory", wanted.level)
    } else {
        format!("None of the {read_count} newest lines contains that text")
    }
}

/// One sentence for each source whose log can't be read, and one for each source that has lost lines.
fn missing_lines(model: &PageModel, sources: &[NodeLines]) -> Vec<String> {
    let mut sentences: Vec<String> =
        sources.iter().filter_map(|source| read_failure(model, source)).collect();
    for source in sources.iter().filter(|source| source.lost_lines > 0) {
        sentences.push(format!("{}: {} lines are missing from its own log", source.node, source.lost_lines));
    }
    sentences
}

/// Says why a node's log can't be read, and whether its earlier lines are shown. None if the log was read.
fn read_failure(model: &PageModel, node: &NodeLines) -> Option<String> {
    let (why, kept) = node.outcome.as_ref().err()?;
    let standing = model.view.node(&node.node).map(|n| model.view.standing(n));
    let why = match standing.filter(|standing| !standing.is_healthy()) {
        Some(standing) => format!("{} is {}, so its log can't be read", node.node, standing.as_str()),
        None => why.clone(),
    };
    Some(match kept.last() {
        Some(last) => {
            format!("{why}; below are its last lines until {}", moment(last.at, model.view.at).text)
        }
        None => why,
    })
}

/// An entry of a drop-down list that is named after its value.
fn entry(value: &str, chosen_value: &str) -> Entry {
    Entry { value: value.to_owned(), name: value.to_owned(), chosen: value == chosen_value }
}

/// The entries of the drop-down list of nodes and other programs.
fn nodes(model: &PageModel, wanted: &LogQuery) -> Vec<Entry> {
    let mut entries = vec![Entry { name: "all".to_owned(), ..entry("", &wanted.node) }];
    let names = model.view.nodes.iter().map(|node| node.name()).chain([DAEMON_LOG, MONITOR_LOG]);
    entries.extend(names.map(|name| entry(name, &wanted.node)));
    entries
}

/// The rows for these lines, which are sorted by time in either direction. An event that several nodes have logged is one row.
pub(super) fn rows<'a>(
    model: &PageModel,
    lines: impl Iterator<Item = (&'a str, &'a LogLine)>,
) -> Vec<LogRow> {
    let mut rows: Vec<(LogRow, &LogLine)> = Vec::new();
    for (node, line) in lines {
        let is_close = |earlier: &LogLine| line.at.duration_since(earlier.at).abs() <= SAME_EVENT_WITHIN;
        let close_rows = rows.iter_mut().rev().take_while(|(_, earlier)| is_close(earlier));
        let same_event = close_rows.take(MAX_COMPARED_ROWS).find(|(row, earlier)| {
            let has_node = row.node == node || row.other_nodes.iter().any(|other| other == node);
            !has_node && says_the_same(line, earlier)
        });

        match same_event {
            Some((row, _)) => row.other_nodes.push(node.to_owned()),
            None => rows.push((row(model, node, line), line)),
        }
    }
    rows.into_iter().map(|(row, _)| row).collect()
}

fn says_the_same(one: &LogLine, other: &LogLine) -> bool {
    one.level == other.level && one.message == other.message && one.fields == other.fields
}

fn row(model: &PageModel, node: &str, line: &LogLine) -> LogRow {
    let tone = match line.level.as_str() {
        "ERROR" => Tone::Bad,
        "WARN" => Tone::Warn,
        _ => Tone::Idle,
    };
    let href = |name: &str, value: &str| match name {
        "task_id" => task_href(value),
        "incident" => format!("/incidents/{}", percent_encode(value)),
        "node" | "peer" | "leader" if model.view.node(value).is_some() => node_href(value),
        "worker_id" => worker_href(value),
        _ => String::new(),
    };

    let fields =
        line.fields.iter().filter(|(name, _)| !name.starts_with(SOURCE_FIELD_PREFIX)).take(SHOWN_FIELDS);
    LogRow {
        // After a restart a node numbers its lines from the start.
        key: format!("{}-{}-{}", percent_encode(node), line.at.as_millisecond(), line.seq),
        at: exact_moment(line.at, model.view.at),
        level: Mark::new(tone, line.level.to_lowercase()),
        node: node.to_owned(),
        other_nodes: Vec::new(),
        href: match node {
            DAEMON_LOG | MONITOR_LOG => format!("/logs{}", query(&[("node", node)])),
            _ => node_href(node),
        },
        // The target of a daemon's line is the phase of a repair. Any other target is a module of our source code.
        phase: if node == DAEMON_LOG { shorten(&line.target, 80) } else { String::new() },
        message: line.message.chars().take(2_000).collect(),
        fields: fields.map(|(k, v)| (shorten(k, 60), shorten(v, 300), href(k, v))).collect(),
    }
}
