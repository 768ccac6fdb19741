//! PURE. How the used space on a node's disk divides between its data directory and everything else.

use crate::evidence::report::bytes;
use api::cluster::Resources;
use std::fmt;

/// The used space on the disk of one node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct DiskUse {
    /// The size of the node's data.
    data_bytes: u64,
    /// The size of all other files. They include the node's cache of projects, which the node does not count as data.
    other_bytes: u64,
}

impl DiskUse {
    /// Divides the used space that a node reports. Returns `None` if a size is missing, or if the data can't all be on
    /// this disk, as when the log has a volume of its own.
    pub(crate) fn from_resources(resources: &Resources) -> Option<DiskUse> {
        let data_bytes = resources.data_dir_bytes;
        if data_bytes == 0 {
            return None;
        }

        let used_bytes = resources.disk_total_bytes.checked_sub(resources.disk_free_bytes)?;
        Some(DiskUse { data_bytes, other_bytes: used_bytes.checked_sub(data_bytes)? })
    }

    pub(crate) fn is_mostly_data(self) -> bool {
        self.data_bytes > self.other_bytes
    }
}

impl fmt::Display for DiskUse {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "the node's data takes {}, and other files take {}",
            bytes(self.data_bytes),
            bytes(self.other_bytes)
        )
    }
}
