//! PURE. The *seeds*: the node addresses from the config, from a file and from a DNS name. The monitor finds the other
//! members through the seeds ([`triage::evidence::roster`]).
//!
//! Invariant: a source that fails keeps its last good addresses.

pub mod sources;

use serde::Serialize;
use triage::evidence::roster::Change;

/// The most nodes one monitor asks.
pub const MAX_NODES: usize = 1_024;

/// A source of addresses, and its status.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct SourceState {
    /// `configured`, `file`, `dns` or `members`.
    pub kind: &'static str,
    /// The file or the name.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    pub addresses: Vec<String>,
    /// Why the last read failed. The addresses are then those of the last successful read.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

/// The seeds, by source.
#[derive(Debug, Clone, Default)]
pub struct Seeds {
    sources: Vec<SourceState>,
}

impl Seeds {
    pub fn new(configured: Vec<String>) -> Self {
        Seeds {
            sources: vec![SourceState { kind: "configured", name: None, addresses: configured, error: None }],
        }
    }

    /// Records a source's addresses or its error, and returns the addresses that it added or removed.
    pub fn set(
        &mut self,
        kind: &'static str,
        name: &str,
        outcome: Result<Vec<String>, String>,
    ) -> Vec<Change> {
        let index = self.sources.iter().position(|s| s.kind == kind && s.name.as_deref() == Some(name));
        let index = index.unwrap_or_else(|| {
            self.sources.push(SourceState {
                kind,
                name: Some(name.to_owned()),
                addresses: Vec::new(),
                error: None,
            });
            self.sources.len() - 1
        });

        let source = &mut self.sources[index];
        let mut addresses = match outcome {
            Ok(addresses) => addresses,
            Err(why) => {
                source.error = Some(why);
                return Vec::new();
            }
        };

        addresses.truncate(MAX_NODES);
        source.error = None;
        let before = std::mem::replace(&mut source.addresses, addresses.clone());

        let change = |address: &String, added| {
            let why = format!("{kind} {name} {}", if added { "names it" } else { "no longer names it" });
            Change { address: address.clone(), added, why }
        };
        let gone = before.iter().filter(|a| !addresses.contains(a)).map(|a| change(a, false));
        let new = addresses.iter().filter(|a| !before.contains(a)).map(|a| change(a, true));
        gone.chain(new).collect()
    }

    /// The addresses of all sources, without duplicates.
    pub fn addresses(&self) -> Vec<String> {
        let mut all: Vec<String> = Vec::new();
        let mut known = std::collections::BTreeSet::new();
        for address in self.sources.iter().flat_map(|s| &s.addresses) {
            if all.len() < MAX_NODES && known.insert(address) {
                all.push(address.clone());
            }
        }
        all
    }

    /// The status of the sources.
    pub fn sources(&self) -> &[SourceState] {
        &self.sources
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_source_that_fails_keeps_what_it_gave() {
        let mut seeds = Seeds::new(vec!["a:1".into()]);
        let changes = seeds.set("file", "nodes.txt", Ok(vec!["b:1".into(), "a:1".into()]));
        assert_eq!(changes.len(), 2);
        assert_eq!(seeds.addresses(), ["a:1", "b:1"]);
        assert!(seeds.set("file", "nodes.txt", Err("no such file".into())).is_empty());
        assert_eq!(seeds.addresses(), ["a:1", "b:1"]);
        assert_eq!(seeds.sources()[1].error.as_deref(), Some("no such file"));
        let changes = seeds.set("file", "nodes.txt", Ok(vec!["c:1".into()]));
        assert_eq!(changes.iter().filter(|c| !c.added).count(), 2);
        assert_eq!(seeds.addresses(), ["a:1", "c:1"]);
    }
}
