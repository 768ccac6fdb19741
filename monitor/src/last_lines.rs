//! IO: keeps the last log lines of every node, because they can't be fetched any more once the node has died.

use crate::incidents::NodeLine;
use crate::shared::Shared;
use api::cluster::{LogLine, LogLines};
use parking_lot::Mutex;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::MissedTickBehavior;

/// The most lines that are kept per node.
const KEPT_LINES: usize = 100;
/// The most nodes whose lines are fetched.
const MAX_NODES: usize = 16;
/// The minimum time between two requests to a node. Lines that it logs after the last request are lost if it dies.
const MIN_INTERVAL: Duration = Duration::from_secs(1);
/// The size limit of a node's answer.
const ANSWER_BYTES: usize = 1 << 20;
/// The log levels, the most severe first.
const LEVELS: [&str; 5] = crate::pages::logs::LEVELS;

/// The last lines of nodes, by address.
#[derive(Debug, Default)]
pub struct LastLines(Mutex<BTreeMap<String, NodeLogTail>>);

/// The last lines of one node, and where to continue reading its log.
#[derive(Debug, Default)]
struct NodeLogTail {
    /// Identifies the process that wrote the newest lines.
    boot_nonce: String,
    /// The position in that process's log at which the next request continues. The request names it as `since`.
    next: Option<u64>,
    lines: VecDeque<LogLine>,
    /// How many of the newest lines have not been handed to the incident recorder yet.
    fresh_count: usize,
}

impl LastLines {
    /// The lines of a node that are at least as severe as `level`, oldest first.
    pub fn lines_of(&self, address: &str, level: &str) -> Vec<LogLine> {
        let rank = |level: &str| LEVELS.iter().position(|known| *known == level);
        let is_wanted = |line: &&LogLine| rank(&line.level) <= rank(level);
        let tails = self.0.lock();
        let lines = tails.get(address).map(|tail| tail.lines.iter().filter(is_wanted).cloned());
        lines.into_iter().flatten().collect()
    }

    /// The lines that have come since the last call.
    pub fn take_fresh(&self, view: &triage::ClusterView) -> Vec<NodeLine> {
        let mut fresh = Vec::new();
        for (address, tail) in self.0.lock().iter_mut() {
            let node = view.node_at(address).map_or(address.as_str(), |node| node.name());
            let already_handed = tail.lines.len().saturating_sub(std::mem::take(&mut tail.fresh_count));
            fresh.extend(
                tail.lines
                    .iter()
                    .skip(already_handed)
                    .map(|line| NodeLine { node: node.into(), line: line.clone() }),
            );
        }
        fresh
    }

    /// The position at which to continue reading a node's log. None if the node's process is new.
    fn next(&self, address: &str, boot_nonce: &str) -> Option<u64> {
        self.0.lock().get(address).filter(|tail| tail.boot_nonce == boot_nonce)?.next
    }

    /// Appends the lines of a node's answer, and drops the oldest lines beyond [`KEPT_LINES`].
    fn append(&self, address: &str, boot_nonce: &str, answer: LogLines) {
        let mut all = self.0.lock();
        let tail = all.entry(address.to_owned()).or_default();
        tail.boot_nonce = boot_nonce.to_owned();
        tail.next = Some(answer.next);
        tail.fresh_count += answer.lines.len();
        tail.lines.extend(answer.lines.into_iter().map(triage::evidence::released::log_line));

        let surplus = tail.lines.len().saturating_sub(KEPT_LINES);
        tail.lines.drain(..surplus);
    }

    fn retain(&self, is_watched: impl Fn(&str) -> bool) {
        self.0.lock().retain(|address, _| is_watched(address));
    }
}

/// Periodically fetches the newest lines of the nodes that report.
pub(crate) async fn follow(shared: Arc<Shared>) {
    let mut ticks = tokio::time::interval(shared.interval.max(MIN_INTERVAL));
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            () = shared.end.cancelled() => return,
            _ = ticks.tick() => {}
        }

        let Some(model) = shared.latest_model() else { continue };
        shared.last_lines.retain(|address| model.view.node_at(address).is_some());
        let requests = model.view.reporting().take(MAX_NODES).map(|(node, report)| {
            let boot_nonce = report.status.boot_nonce.as_str();
            let shared = &shared;
            async move {
                let next = shared.last_lines.next(&node.address, boot_nonce);
                let ask =
                    |path: String| async move { shared.reader.ask(node, &path, ANSWER_BYTES).await.ok() };
                // A node that does not answer now is asked again shortly.
                if let Some(lines) = fetch_newest(next, ask).await {
                    shared.last_lines.append(&node.address, boot_nonce, lines);
                }
            }
        });
        futures_util::future::join_all(requests).await;
    }
}

/// Fetches the lines from `next` on. If they fill a whole answer, fetches the newest lines instead: a node returns the
/// oldest lines first, so the monitor would never catch up with a node that logs fast.
async fn fetch_newest<F>(next: Option<u64>, ask: impl Fn(String) -> F) -> Option<LogLines>
where
    F: Future<Output = Option<LogLines>>,
{
    let path = format!("/api/logs?level=INFO&limit={KEPT_LINES}");
    let Some(next) = next else { return ask(path).await };
    let answer = ask(format!("{path}&since={next}")).await?;
    if answer.lines.len() < KEPT_LINES { Some(answer) } else { ask(path).await }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::future::ready;

    fn told(next: u64, lines: &[(u64, &str)]) -> LogLines {
        let line = |(seq, level): &(u64, &str)| LogLine {
            seq: *seq,
            at: jiff::Timestamp::UNIX_EPOCH,
            level: (*level).to_owned(),
            target: String::new(),
            message: seq.to_string(),
            fields: BTreeMap::new(),
        };
        LogLines { lines: lines.iter().map(line).collect(), next, lost_lines: 0 }
    }

    #[tokio::test]
    async fn a_node_that_writes_fast_is_not_left_behind() {
        let lines = |from: u64, to: u64| told(to, &(from..=to).map(|seq| (seq, "INFO")).collect::<Vec<_>>());
        for (written, first) in [(130, 31), (990, 891)] {
            let ask = |path: String| {
                let asked_from_30 = path.ends_with("&since=30");
                ready(Some(if asked_from_30 { lines(31, 130) } else { lines(written - 99, written) }))
            };
            let read = fetch_newest(Some(30), ask).await.unwrap();
            assert_eq!((read.lines[0].seq, read.next), (first, written));
        }
    }

    #[test]
    fn the_last_lines_stay_also_over_a_restart() {
        let last = LastLines::default();
        assert_eq!(last.next("a", "boot-1"), None);
        last.append("a", "boot-1", told(2, &[(1, "INFO"), (2, "ERROR")]));
        assert_eq!((last.next("a", "boot-1"), last.next("a", "boot-2")), (Some(2), None));
        last.append("a", "boot-2", told(1, &[(1, "WARN")]));
        let seqs = |level| last.lines_of("a", level).iter().map(|line| line.seq).collect::<Vec<_>>();
        assert_eq!((seqs("INFO"), seqs("WARN"), seqs("ERROR")), (vec![1, 2, 1], vec![2, 1], vec![2]));
        let many: Vec<(u64, &str)> = (2..500).map(|seq| (seq, "INFO")).collect();
        last.append("a", "boot-2", told(500, &many));
        assert_eq!(last.lines_of("a", "INFO").len(), KEPT_LINES);
        last.retain(|_| false);
        assert!(last.lines_of("a", "INFO").is_empty());
    }
}
