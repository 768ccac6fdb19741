//! The memory, descriptors and disk space that the programs use over a cluster's life.

use crate::lab::Lab;
use std::collections::BTreeMap;

/// Prints a number and its name on each line. Backups and quarantines are left out: they grow up to a count.
const MEASURE: &str = r#"for pid in $(pgrep -P 1 -x 'coordinator|monitor|recovery|holdfast'); do
    name=$(cat /proc/$pid/comm) || continue
    echo "$(($(ps -o rss= $pid || echo 0) / 1024)) $name: MiB of memory"
    echo "$(ls /proc/$pid/fd | wc -l) $name: descriptors"
done 2>/dev/null
cd /var/lib/holdfast
[ ! -d monitor ] || echo "$(($(cat monitor/snapshots.jsonl* | wc -c) >> 20)) snapshots.jsonl: MiB of disk"
du -sm --exclude=quarantine --exclude='backups*' --exclude='snapshots.jsonl*' * 2>/dev/null | sed 's/\t/ /; s/$/: MiB of disk/'"#;
/// The manual's limit for `snapshots.jsonl` and its rotated files.
const SNAPSHOTS_MIB: u64 = 50;
/// Growth by this much, in any unit, shows no leak: DuckDB's write-ahead log alone swings by 16 MiB.
const SLACK: u64 = 16;

/// For each figure, its highest value on any host after each event.
#[derive(Default)]
pub struct Usage(BTreeMap<String, Vec<u64>>);

/// Gives the monitor the rotated snapshots that it has after an hour. A life is too short to reach their limit.
pub fn fill_snapshots(lab: &Lab) {
    lab.root("ops", "cd /var/lib/holdfast/monitor; truncate --size=10M $(seq -f snapshots.jsonl.%g 4)");
    lab.root("ops", "cd /var/lib/holdfast/monitor; chown --reference=. snapshots.jsonl.*");
}

impl Usage {
    pub fn measure(&mut self, lab: &Lab) {
        let mut peaks = BTreeMap::new();
        for host in lab.hosts.keys().filter(|host| *host != "desk") {
            for (value, name) in lab.root(host, MEASURE).lines().map(|line| line.split_once(' ').unwrap()) {
                let peak = peaks.entry(name.to_owned()).or_insert(0);
                *peak = value.parse::<u64>().unwrap().max(*peak);
            }
        }
        peaks.into_iter().for_each(|(name, peak)| self.0.entry(name).or_default().push(peak));
    }

    /// Fails if a figure's median in the last third of the life is well above its peak in the first third.
    pub fn assert_level(&self) {
        self.0.iter().for_each(|(name, values)| println!("usage of {name}: {values:?}"));
        assert_eq!(self.0.keys().filter(|name| name.ends_with("memory")).count(), 4, "a program is missing");
        let snapshots = &self.0["snapshots.jsonl: MiB of disk"];
        assert!(snapshots.iter().all(|size| *size <= SNAPSHOTS_MIB), "snapshots.jsonl is over its limit");
        for (name, values) in &self.0 {
            let third = values.len().div_ceil(3);
            let (early, mut late) =
                (values[..third].iter().max().unwrap(), values[values.len() - third..].to_vec());
            late.sort_unstable();
            assert!(late[third / 2] <= early * 3 / 2 + SLACK, "{name} keeps growing");
        }
    }
}
