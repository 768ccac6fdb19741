//! PURE. What the nodes' hosts know about how their processes ended.

use super::cluster_view::{ClusterView, DAEMON_SILENCE_MS};
use api::last_words::{Exit, LastWords, PastCrash};

/// How many of the latest crashes are compared. Earlier ones may have had another cause.
pub(crate) const COMPARED_CRASHES: usize = 4;

impl ClusterView {
    /// The last words of a node that gives no report. The observer's own inspection is preferred, because it is newer
    /// than any check-in. Daemons that have gone silent are ignored, because their facts may be outdated.
    pub fn last_words(&self, node: &str) -> Option<&LastWords> {
        if self.report_of(node).is_some() {
            return None;
        }
        let is_about_node = |words: &&LastWords| words.node == node;
        if let Some(inspected) = self.own_last_words.iter().find(is_about_node) {
            return Some(inspected);
        }

        // Of two daemons that watch the node, only the one on its host can see its disk and its program file. So
        // prefer the last words that say something about those.
        let running = self.heard_daemons.iter().filter(|daemon| daemon.age_ms < DAEMON_SILENCE_MS);
        let heard = running.flat_map(|daemon| &daemon.facts.last_words).filter(is_about_node);
        heard.max_by_key(|words| (words.disk.is_some(), words.program.is_some()))
    }

    /// Whether the node has ended on a disk on which it would fail again.
    pub fn has_ended_on_failed_disk(&self, node: &str) -> bool {
        self.last_words(node).is_some_and(|words| words.failed_disk().is_some())
    }
}

/// The node's latest crashes, the latest first, from the daemon that knows most of their exits.
pub(crate) fn latest_crashes<'a>(node: &str, view: &'a ClusterView) -> Vec<&'a PastCrash> {
    let by_daemon = view.recent_daemon_facts().map(|facts| {
        Vec::from_iter(facts.crashes.iter().filter(|crash| crash.node == node).take(COMPARED_CRASHES))
    });
    by_daemon
        .max_by_key(|crashes| crashes.iter().filter(|crash| crash.exit != Exit::default()).count())
        .unwrap_or_default()
}

/// One line of evidence for each way in which the node's latest crashes ended.
pub(crate) fn describe_latest_crashes(node: &str, view: &ClusterView) -> Vec<String> {
    let exits =
        Vec::from_iter(latest_crashes(node, view).iter().filter_map(|crash| describe_exit(&crash.exit)));

    let mut lines = Vec::new();
    for exit in &exits {
        let count = exits.iter().filter(|other| *other == exit).count();
        let line = format!("in {count} of the latest crashes of {node}, {exit}");
        if !lines.contains(&line) {
            lines.push(line);
        }
    }
    lines
}

/// How a process ended, as a line of evidence; none if nothing is known.
pub fn describe_exit(exit: &Exit) -> Option<String> {
    let end = match (exit.status, exit.signal) {
        _ if exit.out_of_memory => "the kernel killed its process for lack of memory".to_owned(),
        (Some(status), _) => format!("its process ended with exit status {status}"),
        (_, Some(signal)) => format!("its process {}", describe_signal(signal)),
        _ if exit.last_error.is_some() => "its process ended".to_owned(),
        _ => return None,
    };
    Some(match &exit.last_error {
        Some(error) => format!("{end}, and its last error was \"{error}\""),
        None => end,
    })
}

/// The numbers are those of Linux on the supported processors.
fn describe_signal(signal: i32) -> String {
    match signal {
        1 => "ended on SIGHUP".to_owned(),
        4 => "crashed on an instruction that this processor lacks (SIGILL)".to_owned(),
        6 => "aborted (SIGABRT)".to_owned(),
        7 => "crashed on a memory or disk error (SIGBUS)".to_owned(),
        9 => "was killed (SIGKILL)".to_owned(),
        11 => "crashed (SIGSEGV)".to_owned(),
        15 => "ended on SIGTERM".to_owned(),
        _ => format!("was killed by signal {signal}"),
    }
}
