//! What has changed around a program: its own file, its config, its keys, and its host's boot.
//!
//! A [`Journal`] remembers the last known value of each of these things, and records the differences. The journal is
//! saved to disk, so it also finds changes that were made while the program was down. [`files`] reads the values.
//!
//! Terms:
//! - A *place* is the node or program to which a change belongs, usually given as a node id. A node's journal covers
//!   only that node. A recovery daemon's journal has a place for each node on its host.
//! - An [`Item`] is one value that can change, such as a config key.
//! - A [`Reading`] has the current values of one *group* of items, such as all keys of a config file.
//! - A *pass* compares the readings of all places once, and ends with [`Journal::end_pass`].
//!
//! Invariants:
//! - A journal holds no secret, only a 16-bit digest of it, which is never reported. The digest could still help to
//!   guess a weak secret, so the journal's file must be in a private folder.
//! - Setting the clock does not alter the age of a change that happened since the host last booted.

pub mod files;
mod moment;
#[cfg(test)]
mod tests;

pub use moment::Moment;

use api::change::{self, Change, ChangeKind, MAX_CHANGES, ReportedChange};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

/// The name of a journal's file.
pub const FILE: &str = "changes.json";
/// The largest journal that is read.
pub const MAX_FILE_BYTES: u64 = 1 << 20;
/// How long a change is kept.
const KEPT: Duration = Duration::from_secs(24 * 3600);
/// A file that was written this recently may be half written, and is left for the next pass.
const SETTLING: Duration = Duration::from_millis(200);
/// If the journal knows no earlier boot, the current boot counts as a reboot only if it is this recent. The reboot
/// itself may be why the journal is missing, for example if its disk was not mounted again.
const FRESH_BOOT: Duration = Duration::from_secs(300);

/// One thing that can change, as it is now.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Item {
    kind: ChangeKind,
    /// What a change of this item is called in reports.
    subject: String,
    /// The item's value, if that may be shown.
    shown: Option<String>,
    /// A hash of the value, which reveals a change even if the value is hidden.
    digest: u16,
}

impl Item {
    /// An item whose value anybody may see.
    pub fn public(kind: ChangeKind, subject: &str, value: &str) -> Item {
        let shown = api::name::one_line(value, change::MAX_CHANGE_CHARS);
        Item { shown: Some(shown), ..Item::hidden(kind, subject, value.as_bytes()) }
    }

    /// An item whose value is secret. The journal reports only that the value has changed.
    pub fn hidden(kind: ChangeKind, subject: &str, content: &[u8]) -> Item {
        let subject = api::name::one_line(subject, change::MAX_CHANGE_CHARS);
        Item { kind, subject, shown: None, digest: digest(content) }
    }
}

/// FNV-1a, folded to 16 bits. The standard hasher may differ between builds, so after an upgrade every item would seem
/// to have changed.
fn digest(content: &[u8]) -> u16 {
    let hash = content
        .iter()
        .fold(0x811c_9dc5_u32, |hash, byte| (hash ^ u32::from(*byte)).wrapping_mul(0x0100_0193));
    (hash >> 16) as u16 ^ hash as u16
}

/// Items that are read together, such as the keys of one config file.
#[derive(Debug, Clone)]
pub struct Reading {
    /// Names the group in the journal.
    group: String,
    /// The items, keyed by a name that is unique in the group.
    items: BTreeMap<String, Item>,
    /// How long ago their file was last written, if they have one.
    written_ago: Option<Duration>,
}

impl Reading {
    /// A group of one item.
    pub fn of(group: &str, item: Item) -> Reading {
        Reading { group: group.to_owned(), items: BTreeMap::from([(String::new(), item)]), written_ago: None }
    }

    /// The version of this program.
    pub fn own_version() -> Reading {
        Reading::of("version", Item::public(ChangeKind::Program, "version", api::BUILD))
    }
}

/// A change in the journal.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Entry {
    change: Change,
    /// When the journal found the change.
    found: Moment,
    /// How long before `found` the change had happened.
    age_when_found: Duration,
}

impl Entry {
    fn age(&self, now: &Moment) -> Duration {
        now.since(&self.found).saturating_add(self.age_when_found)
    }
}

/// The last known items of each place (a node or program), and the recent changes.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Journal {
    /// The last known items, keyed by place, then by group, then by the item's name.
    seen: BTreeMap<String, BTreeMap<String, BTreeMap<String, Item>>>,
    /// For each place, its host's boot id at the last comparison.
    boots: BTreeMap<String, String>,
    /// For each place, the names of the files that its readings come from. See [`Journal::set_source`].
    sources: BTreeMap<String, String>,
    /// The recent changes, in the order in which they were found.
    entries: Vec<Entry>,
    /// When the last pass ended. Any difference that the current pass finds arose after that.
    compared: Option<Moment>,
    /// Whether the journal has changed since it was last saved.
    #[serde(skip)]
    is_unsaved: bool,
}

impl Journal {
    /// Parses a saved journal. A damaged or missing file gives an empty journal, which has nothing to compare with.
    pub fn parse(bytes: &[u8]) -> Journal {
        serde_json::from_slice(bytes).unwrap_or_default()
    }

    /// Records a change for each item that differs from the previous reading of the same group. The first reading of a
    /// group is only remembered.
    pub fn compare(&mut self, place: &str, reading: Reading, now: &Moment) {
        let groups = self.seen.entry(place.to_owned()).or_default();
        let is_being_written = reading.written_ago.is_some_and(|age| age < SETTLING);
        if let Some(known) = groups.get(&reading.group) {
            if *known == reading.items {
                return;
            }
            // The file may be half written, so the next pass compares it.
            if is_being_written {
                return;
            }
        }
        self.is_unsaved = true;
        let Some(before) = groups.insert(reading.group, reading.items.clone()) else { return };

        // Date the change by the file's write time, but only if the file was written since the last pass. An older file
        // can differ too, when a symlink was switched to it. The time of that switch is unknown, so the change is dated
        // now.
        let since_last_pass = self.compared.as_ref().map(|compared| now.since(compared)).unwrap_or_default();
        let age = reading.written_ago.filter(|age| *age <= since_last_pass + SETTLING).unwrap_or_default();

        for name in BTreeSet::from_iter(before.keys().chain(reading.items.keys())) {
            let old = before.get(name);
            let new = reading.items.get(name);
            let Some(item) = new.or(old) else { continue };
            if old.map(|old| (old.digest, &old.shown)) == new.map(|new| (new.digest, &new.shown)) {
                continue;
            }

            let mut change = Change::new(now.earlier_by(age), item.kind, place, &item.subject);
            // Show the values only if neither is hidden. One value alone would read as if the key had been added or
            // removed.
            if old.into_iter().chain(new).all(|item| item.shown.is_some()) {
                let old_value = old.and_then(|old| old.shown.as_deref());
                let new_value = new.and_then(|new| new.shown.as_deref());
                change = change.with_values(old_value, new_value);
            }
            self.push(change, age, now);
        }
    }

    /// Declares which files the readings of `place` come from. This method reads nothing itself. If `files` differs
    /// from the previous call, the journal forgets the items of `place`, so that a switch to other files is not
    /// reported as a change.
    pub fn set_source(&mut self, place: &str, files: &str) {
        if self.sources.insert(place.to_owned(), files.to_owned()).is_some_and(|known| known != files) {
            self.seen.remove(place);
        }
    }

    /// Records a reboot if the host of `place` has booted since the last call.
    pub fn compare_boot(&mut self, place: &str, now: &Moment) {
        let has_booted = match self.boots.insert(place.to_owned(), now.boot_id.clone()) {
            Some(known) if known == now.boot_id => return,
            Some(_) => true,
            None => now.uptime < FRESH_BOOT,
        };
        self.is_unsaved = true;

        if has_booted && !now.boot_id.is_empty() {
            let boot = Change::new(now.earlier_by(now.uptime), ChangeKind::Reboot, place, "host");
            self.push(boot, now.uptime, now);
        }
    }

    /// Whether the place has had a reading of this group.
    pub fn has_seen(&self, place: &str, group: &str) -> bool {
        self.seen.get(place).is_some_and(|groups| groups.contains_key(group))
    }

    /// Records a change that has just happened.
    pub fn record(&mut self, change: Change, now: &Moment) {
        self.push(change, Duration::ZERO, now);
    }

    fn push(&mut self, change: Change, age_when_found: Duration, now: &Moment) {
        self.entries.push(Entry { change, found: now.clone(), age_when_found });
        change::thin_out(&mut self.entries, MAX_CHANGES, |entry| entry.change.kind);
        self.is_unsaved = true;
    }

    /// Ends a pass. Forgets expired changes, and the last known state of every place that is not in `places`.
    pub fn end_pass(&mut self, places: &[String], now: &Moment) {
        self.seen.retain(|place, _| places.contains(place));
        self.boots.retain(|place, _| places.contains(place));
        self.sources.retain(|place, _| places.contains(place));
        self.entries.retain(|entry| entry.age(now) < KEPT);
        self.compared = Some(now.clone());
    }

    /// Calls `write` if there is anything new. After a failure the next call tries again, and the journal still works.
    pub fn save(&mut self, write: impl FnOnce(&Journal) -> std::io::Result<()>) {
        if !self.is_unsaved {
            return;
        }
        match write(self) {
            Ok(()) => self.is_unsaved = false,
            Err(error) => tracing::debug!(%error, "can't save the list of changes"),
        }
    }
}

/// A copy of a journal's changes for other threads. They can read it without waiting for the journal's disk IO.
#[derive(Debug, Clone, Default)]
pub struct RecentChanges(Arc<Mutex<Vec<Entry>>>);

impl RecentChanges {
    /// Replaces this copy with the journal's current changes.
    pub fn publish(&self, journal: &Journal) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).clone_from(&journal.entries);
    }

    /// The changes, with their present ages.
    pub fn report(&self) -> Vec<ReportedChange> {
        self.report_at(&Moment::now())
    }

    fn report_at(&self, now: &Moment) -> Vec<ReportedChange> {
        let entries = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let reported =
            |entry: &Entry| ReportedChange::new(entry.change.bounded(), entry.age(now).as_millis() as u64);
        entries.iter().map(reported).collect()
    }
}
