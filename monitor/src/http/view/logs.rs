//! IO: the page of log lines, from the nodes' memory or from the monitor's history.
//!
//! A *source* of lines is a node, the recovery daemon or the monitor. The URL's parameter `node` can name any of them.

use super::{RangeAddress, TEXT_CHARS, bad_address, last_round, or_answer, page};
use crate::history::LineFilter;
use crate::incidents::{DAEMON_LOG, MONITOR_LOG};
use crate::pages::logs::{self, LogQuery, NodeLines};
use crate::pages::{PageModel, Range};
use crate::shared::Shared;
use api::cluster::LogLines;
use api::{ErrorCode, Problem};
use axum::extract::{Query, State};
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use listener::answer::refuse;
use serde::Deserialize;
use std::sync::Arc;
use triage::NodeView;
use triage::evidence::report::shorten;

/// The size limit of one node's answer.
const LINES_BYTES: usize = 8 << 20;
/// How many lines a text search reads. A node keeps no more than this many in memory.
const SEARCHED_LINES: usize = 2_000;

/// The query parameters of the page's URL. `q` is the text to search for.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct LogsAddress {
    level: String,
    node: String,
    q: String,
    limit: String,
    follow: String,
    #[serde(flatten)]
    range: RangeAddress,
}

impl LogsAddress {
    /// Validates the parameters. `range` is the parsed form of `self.range`.
    fn query(self, range: Option<Range>) -> Result<LogQuery, String> {
        let level = match self.level.to_ascii_uppercase().as_str() {
            "" => logs::DEFAULT_LEVEL.to_owned(),
            level if logs::LEVELS.contains(&level) => level.to_owned(),
            other => return Err(format!("There is no log level {}.", shorten(other, 60))),
        };
        let limit = self.limit.parse().ok().filter(|limit| logs::LIMITS.contains(limit));
        // A range with a name, such as `15m`, ends at the present. A range with fixed bounds has an empty name. It gets
        // no new lines, so the page need not follow it.
        let reaches_present = range.is_none_or(|range| !range.name.is_empty());
        Ok(LogQuery {
            level,
            node: self.node,
            text: self.q.trim().chars().take(TEXT_CHARS).collect(),
            limit: limit.unwrap_or(logs::DEFAULT_LIMIT),
            follow: self.follow != "off" && reaches_present,
            range,
        })
    }
}

/// Serves the stored lines as a text file, by default those of the last day.
pub(super) async fn download(
    State(shared): State<Arc<Shared>>,
    Query(address): Query<LogsAddress>,
) -> Response {
    let wanted = match address.range.parse().and_then(|range| address.query(range)) {
        Ok(wanted) => LogQuery { limit: logs::FILE_LINES, ..wanted },
        Err(why) => return refuse(&Problem::new(ErrorCode::Validation, why)),
    };
    let sources = stored_lines(&shared, &wanted, &wanted.node, wanted.range.unwrap_or(Range::DAY)).await;
    if let Some((why, _)) = sources.iter().find_map(|node| node.outcome.as_ref().err()) {
        return refuse(&Problem::new(ErrorCode::Unavailable, why.clone()));
    }
    let attachment = (header::CONTENT_DISPOSITION, "attachment; filename=\"holdfast-logs.txt\"");
    ([attachment], logs::text_file(&wanted, &sources)).into_response()
}

/// Shows the stored lines of a range. Without a range, it shows the lines that the nodes have in memory.
pub(super) async fn logs_page(
    State(shared): State<Arc<Shared>>,
    Query(address): Query<LogsAddress>,
) -> Response {
    let model = or_answer!(last_round(&shared));
    let range = or_answer!(address.range.range_or_error_page(&shared));
    let wanted = match address.query(range) {
        Ok(wanted) => wanted,
        Err(why) => return bad_address(&shared, &why),
    };

    let names_a_node = !["", DAEMON_LOG, MONITOR_LOG].contains(&wanted.node.as_str());
    // Reject an unknown node only if no range is given. With a range the lines come from history, which also has the
    // lines of nodes that have left the cluster.
    if names_a_node && range.is_none() && model.view.node(&wanted.node).is_none() {
        let text = format!("This monitor watches no node named {}.", shorten(&wanted.node, 80));
        return bad_address(&shared, &text);
    }

    let sources = match range {
        Some(range) => stored_lines(&shared, &wanted, &wanted.node, range).await,
        None => {
            let mut sources = fetch_node_lines(&shared, &model, &wanted).await;
            // The daemon's and the monitor's own lines always come from history.
            let is_wanted = |name: &&str| wanted.node.is_empty() || wanted.node == *name;
            for program in [DAEMON_LOG, MONITOR_LOG].into_iter().filter(is_wanted) {
                sources.extend(stored_lines(&shared, &wanted, program, Range::DAY).await);
            }
            sources
        }
    };
    page(StatusCode::OK, &logs::logs_page(&model, &wanted, &sources))
}

/// The lines that the history has of `source`, or of all sources if `source` is empty. `wanted` gives only the level,
/// the text and the limit.
async fn stored_lines(shared: &Shared, wanted: &LogQuery, source: &str, range: Range) -> Vec<NodeLines> {
    let now = jiff::Timestamp::now();
    let filter = LineFilter {
        from: range.start(now),
        to: range.end(now),
        levels: levels_at_least(&wanted.level),
        source: source.to_owned(),
        text: wanted.text.clone(),
        limit: stored_lines_to_read(wanted),
    };
    match shared.history.log_lines(filter).await {
        Ok(lines) => NodeLines::stored(lines),
        Err(error) => {
            // The page shows errors by source. This error concerns no single source, so its source has no name.
            let why = format!("The stored lines can't be read: {error}");
            vec![NodeLines { node: String::new(), lost_lines: 0, outcome: Err((why, Vec::new())) }]
        }
    }
}

/// `level` and all levels that are more severe.
fn levels_at_least(level: &str) -> &'static [&'static str] {
    // `LEVELS` has the most severe level first.
    let index = logs::LEVELS.iter().position(|known| *known == level);
    &logs::LEVELS[..=index.unwrap_or_default()]
}

/// How many lines to read from the history.
fn stored_lines_to_read(wanted: &LogQuery) -> usize {
    // One extra line shows whether there are more than the limit.
    let lines = wanted.limit + 1;
    // A search reads more lines. The history matches the text against a line's entire JSON, and the page then drops the
    // lines in which the match is not visible.
    if wanted.text.is_empty() { lines } else { lines.max(SEARCHED_LINES) }
}

/// Fetches the lines of all wanted nodes concurrently. Nodes that sent no report are asked too, because their lines may
/// say why.
async fn fetch_node_lines(shared: &Shared, model: &PageModel, wanted: &LogQuery) -> Vec<NodeLines> {
    // The request has no search text. For a search, fetch all lines, and let the page filter them.
    let limit = if wanted.text.is_empty() { wanted.limit } else { SEARCHED_LINES };
    let path = format!("/api/logs?level={}&limit={limit}", wanted.level);

    let mut requests = Vec::new();
    for node in &model.view.nodes {
        if wanted.node.is_empty() || node.name() == wanted.node {
            requests.push(fetch_from_node(shared, node, &path, &wanted.level));
        }
    }
    futures_util::future::join_all(requests).await
}

/// Requests `path` from one node. If the node does not answer, the result has the error, and the last lines of at least
/// `level` that the monitor kept of that node.
async fn fetch_from_node(shared: &Shared, node: &NodeView, path: &str, level: &str) -> NodeLines {
    let answer = shared.reader.ask::<LogLines>(node, path, LINES_BYTES).await;
    let name = node.name().to_owned();
    match answer {
        Ok(lines) => NodeLines::of(name, lines),
        Err(error) => {
            let kept = shared.last_lines.lines_of(&node.address, level);
            NodeLines { node: name, lost_lines: 0, outcome: Err((error.to_string(), kept)) }
        }
    }
}
