//! Collects the daemon's facts about its host and its repairs. They go into its check-ins, its API and its own next
//! round.

use super::Driver;
use crate::status::PublishedStatus;
use api::check_in::DaemonFacts;
use api::last_words::LastWords;

impl Driver {
    /// `last_words` is what the round that has just ended found out about how nodes' processes ended. It is empty in
    /// the facts for the daemon's own next round, which collects the last words again.
    pub(super) fn facts(&self, published: &PublishedStatus, last_words: &[LastWords]) -> DaemonFacts {
        let mut facts = DaemonFacts::default();
        facts.host.clone_from(&published.check_in.host);
        facts.guards = self.actuators.startable_nodes();
        facts.start_commands = self.actuators.start_commands();
        facts.repairs = published.repairs.iter().map(|(repair, _)| repair.clone()).collect();
        facts.last_words = last_words.to_vec();
        facts.paused_nodes = self.audit.history().paused_nodes().cloned().collect();
        facts.crashes = self.crashes.report();
        facts.pods = self.actuators.pods().report(std::time::Instant::now());
        facts.changes = published.changes.report();

        facts.bound();
        facts
    }
}
