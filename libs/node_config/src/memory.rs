//! A node's memory limits: the configured values, capped by the memory of its machine or container.

use super::{Config, Grade, Remark};

const MIB: u64 = 1 << 20;

impl Config {
    /// The resident memory above which the node refuses new tasks: `max_memory_mb`, but at most 90 % of the available
    /// memory, so that the node reacts before the system kills it.
    pub fn memory_limit_bytes(&self) -> u64 {
        capped_mb(self.max_memory_mb, program::machine::memory_bytes(), 90).saturating_mul(MIB)
    }

    /// The memory for the database in MiB: `db_memory_limit`, but at most 45 % of the available memory.
    pub fn db_memory_mb(&self) -> u64 {
        capped_mb(self.db_memory_limit, program::machine::memory_bytes(), 45)
    }
}

/// PURE. `mb`, or `percent` of the available memory if that is less.
fn capped_mb(mb: u64, available_bytes: Option<u64>, percent: u64) -> u64 {
    available_bytes.map_or(mb, |bytes| mb.min(bytes / MIB * percent / 100))
}

/// A note if the effective limit is lower than the configured one.
pub(super) fn remark(config: &Config) -> Option<Remark> {
    let available = program::machine::memory_bytes()? / MIB;
    let configured = config.max_memory_mb;
    let effective = config.memory_limit_bytes() / MIB;
    let text = format!(
        "is {configured} MiB, but this process may use only {available} MiB, the limit of its machine, container or systemd unit: {effective} MiB count"
    );
    (effective < configured).then_some(Remark { grade: Grade::Note, key: "max_memory_mb".to_owned(), text })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_takes_no_more_than_its_container_has() {
        assert_eq!(capped_mb(1024, None, 90), 1024);
        assert_eq!(capped_mb(1024, Some(24 << 30), 90), 1024);
        assert_eq!(capped_mb(1024, Some(400 * MIB), 90), 360);
        assert_eq!(capped_mb(512, Some(400 * MIB), 45), 180);
        assert_eq!(capped_mb(64, Some(400 * MIB), 90), 64);
    }
}
