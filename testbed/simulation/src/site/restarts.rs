//! What a running node no longer has on its disk, and the rule that no restart makes the cluster unrecoverable.

use super::host::StartFiles;
use super::omissions::Omission;
use super::orders::Order;
use crate::world::World;
use recovery::decide::preconditions::{Preconditions, StartProof};

/// Steps until a node that runs has noticed a damaged snapshot and written another.
const REWRITE_STEPS: u64 = 30;

impl World {
    /// Something that a start needs goes bad while the process runs.
    pub fn spoil_start(&mut self, at: usize, what: u64) {
        let host = &mut self.site.hosts[at];
        let kind = match what {
            0 => {
                host.breaks_at_start = true;
                "config broken under a running node"
            }
            1 => {
                host.files = StartFiles::BadUnseen;
                "start spoilt in a way that no check sees"
            }
            _ => {
                host.files = StartFiles::SnapshotDamaged(self.now);
                "snapshot damaged"
            }
        };
        self.faults.count(kind);
        self.trace.tell(self.now, || format!("{kind}: {}", super::name(at)));
    }

    /// A node that is not hung replaces a damaged snapshot from its memory.
    pub fn watch_snapshot(&mut self, at: usize) {
        let (host, node) = (&mut self.site.hosts[at], &self.nodes[at]);
        if let StartFiles::SnapshotDamaged(since) = host.files
            && since + REWRITE_STEPS <= self.now
            && node.paused_until <= self.now
            && !host.stuck
        {
            host.files = StartFiles::Sound;
        }
    }

    /// What the daemon's checks find before it kills a process, as far as the step's preconditions ask for them.
    pub fn start_check(&self, order: &Order) -> Option<&'static str> {
        let (host, omission) = (&self.site.hosts[order.place], self.site.daemons[order.daemon].omission);
        let proof = Preconditions::of(&order.step).start;
        let has_no_snapshot = matches!(host.files, StartFiles::SnapshotDamaged(_));
        match proof {
            StartProof::None => None,
            _ if host.breaks_at_start && omission != Omission::LaunchCheck => Some("its config is broken"),
            StartProof::Files if self.nodes[order.place].damaged => Some("its log is damaged"),
            StartProof::Files if has_no_snapshot && omission != Omission::SnapshotCheck => {
                Some("its snapshot is damaged")
            }
            StartProof::Launch | StartProof::Files => None,
        }
    }

    /// Panics if this kill loses a node that could have come back, or one that a majority needs.
    pub fn judge_kill(&self, order: &Order) {
        let (at, step) = (order.place, &order.step);
        let host = &self.site.hosts[at];
        assert!(!host.breaks_at_start, "rule 11: {step}: it can't start again");
        let is_last_copy = matches!(host.files, StartFiles::SnapshotDamaged(_)) || self.nodes[at].damaged;
        // A restart under the lease is judged by the voters that worked when the daemon looked.
        let (left, needed) = self.voters_without(at, |_| true);
        assert!(
            !is_last_copy || order.has_lease() || left >= needed,
            "rule 11: {step}: its files are damaged, and {left} voters can still vote of {needed} needed"
        );
    }
}
