//! PURE. The newest holds that daemons have brought to a node, with the times at which their pauses end.
//!
//! Invariant: a pause's end time comes from the same check-in as the version of the pause that is kept.

use api::check_in::PauseEnds;
use api::holds::Holds;
use api::repair_orders::{Pauses, released_form};
use serde::{Deserialize, Serialize};

/// The content of [`api::holds::FILE`]. Releases up to 0.3.0 ignore `pauses` in that file.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct KeptHolds {
    #[serde(flatten)]
    pub holds: Holds,
    /// Each operator's own pause. The node only relays these records.
    #[serde(skip_serializing_if = "Pauses::is_empty")]
    pub pauses: Pauses,
    pub pause_ends: PauseEnds,
}

impl KeptHolds {
    /// Combines holds with their end times. A daemon or file of an earlier release has no `pause_ends`. The end times
    /// are then parsed from the pauses' texts.
    pub(super) fn new(holds: Holds, pauses: Pauses, pause_ends: Option<PauseEnds>) -> KeptHolds {
        KeptHolds {
            pause_ends: pause_ends.unwrap_or_else(|| released_form::pause_ends(&holds)),
            holds,
            pauses,
        }
    }

    /// Reads the file. A damaged one counts as empty: each daemon keeps the holds too, and brings them again.
    pub(crate) fn read(file: &[u8]) -> KeptHolds {
        #[derive(Default, Deserialize)]
        struct Stored {
            #[serde(flatten)]
            holds: Holds,
            #[serde(default)]
            pauses: Pauses,
            pause_ends: Option<PauseEnds>,
        }

        let stored: Stored = serde_json::from_slice(file).unwrap_or_default();
        KeptHolds::new(stored.holds, stored.pauses, stored.pause_ends)
    }

    /// Adds whatever is newer in `brought`, the holds of a daemon's check-in.
    pub(super) fn merge(&mut self, brought: &KeptHolds) {
        let before = self.clone();
        self.holds.merge(&brought.holds);
        self.pauses.merge(&brought.pauses);

        if self.holds.pause != before.holds.pause {
            self.pause_ends.all = brought.pause_ends.all;
        }

        // Each node's pause takes its end time from the side that supplied the pause.
        self.pause_ends.nodes.clear();
        for node in released_form::paused_nodes(&self.holds.take_overs) {
            let text_in = |holds: &Holds| released_form::text_in(holds, Some(node.as_str()));
            let source = if text_in(&before.holds) == text_in(&self.holds) { &before } else { brought };
            if let Some(end) = source.pause_ends.nodes.get(node) {
                self.pause_ends.nodes.insert(node.clone(), *end);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn pauses(version: u64, end: Option<&str>) -> KeptHolds {
        let of_node =
            json!({"version": version, "state": "held", "kind": "pause", "nodes": ["n1"], "by": "ada"});
        let ends = end.map_or(json!({}), |end| json!({"all": end, "nodes": {"n1": end}}));
        let file = json!({"version": version, "why": "a swap", "take_overs": [of_node], "pause_ends": ends});
        KeptHolds::read(file.to_string().as_bytes())
    }

    #[test]
    fn the_end_of_the_newest_pause_counts_in_any_order() {
        let end = Some("2030-01-01T00:00:00Z");
        for (older, newer) in [(pauses(1, end), pauses(2, None)), (pauses(1, None), pauses(2, end))] {
            for order in [[&older, &newer], [&newer, &older]] {
                let mut kept = KeptHolds::default();
                order.into_iter().for_each(|brought| kept.merge(brought));
                assert_eq!(kept, newer);
            }
        }
    }

    #[test]
    fn daemons_and_earlier_releases_read_the_holds_in_the_file() {
        let kept = pauses(1, Some("2030-01-01T00:00:00Z"));
        let file = serde_json::to_vec(&kept).unwrap();

        assert_eq!(serde_json::from_slice::<Holds>(&file).unwrap(), kept.holds);
        assert_eq!(KeptHolds::read(&file), kept);
    }
}
