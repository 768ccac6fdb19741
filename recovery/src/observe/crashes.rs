//! PURE. Remembers how this daemon's nodes have crashed, to explain a node that keeps crashing.
//!
//! A node's last words are known only while it is down, but a series of crashes is reported while it runs.

use super::observation::{Observation, ProcessState};
use api::last_words::{Exit, PastCrash};
use api::past::{CRASH_MEMORY_MS, MAX_CRASHES};

#[derive(Debug)]
struct Entry {
    crash: PastCrash,
    at_ms: u64,
    /// Whether the node has answered since. Until then, each round sees the same crash again.
    is_over: bool,
}

/// The crashes of the last hour, the latest first.
#[derive(Debug, Default)]
pub(crate) struct RecentCrashes(Vec<Entry>);

impl RecentCrashes {
    pub(crate) fn add_round(&mut self, observation: &Observation) {
        for (id, node) in &observation.nodes {
            let words = observation.cluster.own_last_words.iter().find(|words| words.node == *id);
            let exit = words.map(|words| words.exit.clone()).unwrap_or_default();

            match node.process {
                _ if node.reported().is_some() => self.note_answer(id),
                ProcessState::Dead { .. } => self.note_crash(id, exit, observation.at_ms),
                // A service manager also restarts a node on request, so only a bad exit shows a crash.
                ProcessState::Pending { .. } if exit.signal.is_some() || exit.is_own_failure() => {
                    self.note_crash(id, exit, observation.at_ms);
                }
                _ => {}
            }
        }

        self.0.retain_mut(|entry| {
            let ago_ms = observation.at_ms.saturating_sub(entry.at_ms);
            entry.crash.ago_ms = Some(ago_ms);
            ago_ms <= CRASH_MEMORY_MS
        });
    }

    /// Notes that this daemon has started the node's process.
    pub(crate) fn note_restart(&mut self, node: &str) {
        if let Some(entry) = self.latest(node) {
            entry.crash.was_restarted = true;
        }
    }

    pub(crate) fn report(&self) -> Vec<PastCrash> {
        self.0.iter().map(|entry| entry.crash.clone()).collect()
    }

    fn note_answer(&mut self, node: &str) {
        if let Some(entry) = self.latest(node) {
            entry.is_over = true;
        }
    }

    fn note_crash(&mut self, node: &str, exit: Exit, at_ms: u64) {
        // The exit may become known a round after the crash.
        if let Some(entry) = self.latest(node).filter(|entry| !entry.is_over) {
            if exit != Exit::default() {
                entry.crash.exit = exit;
            }
            return;
        }

        let mut crash = PastCrash::default();
        crash.node = node.to_owned();
        crash.exit = exit;
        self.0.insert(0, Entry { crash, at_ms, is_over: false });
        self.0.truncate(MAX_CRASHES);
    }

    fn latest(&mut self, node: &str) -> Option<&mut Entry> {
        self.0.iter_mut().find(|entry| entry.crash.node == node)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_crash_counts_once_however_many_rounds_see_it() {
        let killed = Exit::new(None, Some(9));
        let mut crashes = RecentCrashes::default();
        for exit in [Exit::default(), killed.clone(), Exit::default()] {
            crashes.note_crash("n1", exit, 0);
        }
        crashes.note_restart("n1");
        crashes.note_answer("n1");
        crashes.note_crash("n1", Exit::default(), 1);

        let seen =
            Vec::from_iter(crashes.report().into_iter().map(|crash| (crash.exit, crash.was_restarted)));
        assert_eq!(seen, [(Exit::default(), false), (killed, true)]);
    }
}
