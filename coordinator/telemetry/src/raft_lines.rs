//! Forwards the Raft library's log lines to the node's log.
//!
//! The library logs through `slog`, and names members by their Raft ids, which are long numbers. This module replaces
//! those with node ids. Warnings and errors are always forwarded, and other lines only with `log_raft_events`.

use slog::{Drain, KV, Logger, OwnedKVList, Record, Serializer};
use std::fmt::Write as _;

/// Creates a logger for the library. `members` has the Raft id and the node id of each member.
pub fn logger(members: &[(u64, String)]) -> Logger {
    let names = members.iter().map(|(raft_id, node_id)| (raft_id.to_string(), node_id.clone())).collect();
    Logger::root(Forwarder { names }.fuse(), slog::o!())
}

/// Receives the library's lines, and logs them through `tracing`.
struct Forwarder {
    /// Each member's Raft id, as text, with its node id.
    names: Vec<(String, String)>,
}

impl Drain for Forwarder {
    type Ok = ();
    type Err = slog::Never;

    fn log(&self, record: &Record<'_>, values: &OwnedKVList) -> Result<(), slog::Never> {
        // In `slog`, a greater level is less severe.
        let is_below_warning = record.level() > slog::Level::Warning;
        if !tracing::enabled!(target: "raft", tracing::Level::DEBUG) && is_below_warning {
            return Ok(());
        }

        let mut pairs = Pairs { names: &self.names, term: None, detail: String::new() };
        // A value that can't be written is left out; the line is worth having without it.
        let _ = record.kv().serialize(record, &mut pairs);
        let _ = values.serialize(record, &mut pairs);

        let message = record.msg().to_string();
        let term = pairs.term;
        let detail = pairs.detail;
        match record.level() {
            slog::Level::Critical | slog::Level::Error => {
                program::passing!(error, target: "raft", term, detail, "{message}");
            }
            slog::Level::Warning => program::passing!(warn, target: "raft", term, detail, "{message}"),
            slog::Level::Info => tracing::info!(target: "raft", term, detail, "{message}"),
            slog::Level::Debug | slog::Level::Trace => {
                tracing::debug!(target: "raft", term, detail, "{message}");
            }
        }
        Ok(())
    }
}

/// Collects the key-value pairs of one line.
struct Pairs<'a> {
    /// Each member's Raft id, as text, with its node id.
    names: &'a [(String, String)],
    /// The Raft term, if the line has one. It becomes a numeric field, as in the node's own lines.
    term: Option<u64>,
    /// All other pairs, as `key=value` with spaces between them.
    detail: String,
}

impl Serializer for Pairs<'_> {
    fn emit_arguments(&mut self, key: slog::Key, value: &std::fmt::Arguments<'_>) -> slog::Result {
        let mut text = value.to_string();
        // Remove the quoted bytes of a message or an entry, because they contain tasks with their environment
        // variables.
        if matches!(key, "msg" | "ents")
            && let Some((first, last)) = text.find('"').zip(text.rfind('"'))
        {
            text.replace_range(first..=last, "…");
        }

        if key == "term"
            && let Ok(term) = text.parse()
        {
            self.term = Some(term);
            return Ok(());
        }

        let named = self.names.iter().find(|(raft_id, _)| *raft_id == text);
        let shown = named.map_or(text.as_str(), |(_, node_id)| node_id);
        let space = if self.detail.is_empty() { "" } else { " " };
        write!(self.detail, "{space}{key}={shown}").map_err(Into::into)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ring::{LogRing, RingLayer};
    use tracing_subscriber::prelude::*;

    #[test]
    fn members_are_named_and_the_term_stands_by_itself() {
        let ring = LogRing::default();
        let subscriber = tracing_subscriber::registry().with(RingLayer::new(ring.clone()));
        tracing::subscriber::with_default(subscriber, || {
            let logger = logger(&[(77, "node-2".into())]);
            slog::info!(logger, "cast vote"; "from" => 77u64, "term" => 4u64, "log" => 9u64);
            slog::info!(logger, "no term here");
        });
        let line = ring.read(None, tracing::Level::TRACE, 2).lines.remove(0);
        assert_eq!((line.message.as_str(), line.fields["term"].as_str()), ("cast vote", "4"));
        assert!(line.fields["detail"].contains("from=node-2"), "{line:?}");
        assert!(line.fields["detail"].contains("log=9"), "{line:?}");
        assert!(!ring.read(None, tracing::Level::TRACE, 1).lines[0].fields.contains_key("term"));
    }
}
