//! Like changes as one: the same edit on three nodes, or the restart of a whole fleet.

use api::change::{Change, ChangeKind};
use jiff::Timestamp;
use program::headline::in_words;
use std::collections::BTreeSet;
use std::fmt;

/// The most changes in a group. Nodes keep few more of one kind, so the size of a larger group is not known.
pub(super) const MAX_GROUPED: usize = 20;
/// How many places a full group names.
const NAMED_PLACES: usize = 3;

/// Changes that differ only in place and time. It has at least one, and displays as a sentence without the time.
#[derive(Debug, Clone)]
pub struct Group<'a>(pub(super) Vec<&'a Change>);

/// Groups the changes, in the order of each group's first change. A full group leaves out its further changes.
pub fn grouped<'a>(changes: impl IntoIterator<Item = &'a Change>) -> Vec<Group<'a>> {
    let mut groups: Vec<Group<'a>> = Vec::new();
    for change in changes {
        match groups.iter_mut().find(|group| is_alike(group.0[0], change)) {
            Some(group) if group.0.len() < MAX_GROUPED => group.0.push(change),
            Some(_) => {}
            None => groups.push(Group(vec![change])),
        }
    }
    groups
}

fn is_alike(one: &Change, other: &Change) -> bool {
    is_about_same_thing(one, other)
        && one.before == other.before
        && one.after == other.after
        && one.place.is_empty() == other.place.is_empty()
}

/// Whether both changes concern the same key, file or sort of order, at whichever place.
pub(super) fn is_about_same_thing(one: &Change, other: &Change) -> bool {
    one.kind == other.kind && thing(one) == thing(other)
}

/// What a change concerns. An order's subject is a whole sentence, but its one value names the sort of order.
fn thing(change: &Change) -> &str {
    match change.before.as_ref().or(change.after.as_ref()) {
        Some(name) if change.kind == ChangeKind::Order => name,
        _ => &change.subject,
    }
}

impl Group<'_> {
    pub(super) fn kind(&self) -> ChangeKind {
        self.0[0].kind
    }

    pub fn first_at(&self) -> Timestamp {
        self.0.iter().map(|change| change.at).min().unwrap_or_default()
    }

    pub fn last_at(&self) -> Timestamp {
        self.0.iter().map(|change| change.at).max().unwrap_or_default()
    }

    fn list(&self, places: &[String]) -> String {
        if self.0.len() < MAX_GROUPED || places.len() <= NAMED_PLACES {
            return in_words(places);
        }
        let (named, others) = places.split_at(NAMED_PLACES);
        format!("{} and at least {} more", named.join(", "), others.len())
    }
}

impl fmt::Display for Group<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let first = self.0[0];
        let mut places =
            Vec::from_iter(BTreeSet::from_iter(self.0.iter().map(|change| change.place.clone())));
        if places.len() == 1 {
            return match self.0.len() {
                1 => write!(f, "{first}"),
                MAX_GROUPED => write!(f, "{first} at least {MAX_GROUPED} times"),
                count => write!(f, "{first} {count} times"),
            };
        }

        let all = self.list(&places);
        let before = first.before.as_deref().unwrap_or_default();
        let after = first.after.as_deref().unwrap_or_default();
        match first.kind {
            ChangeKind::Reboot => write!(f, "The hosts of {all} booted"),
            ChangeKind::WorkerProcess => write!(f, "Workers {all} {after}"),
            ChangeKind::WorkerVersion => {
                write!(f, "The version of workers {all} changed from {before} to {after}")
            }
            ChangeKind::WorkerLabels => {
                write!(f, "The labels of workers {all} changed from {before} to {after}")
            }
            // These sentences have no plural.
            ChangeKind::Order | ChangeKind::Member => {
                places.retain(|place| *place != first.place);
                write!(f, "{first} (the same for {})", self.list(&places))
            }
            _ => {
                let mut everywhere = first.clone();
                everywhere.place = all;
                write!(f, "{everywhere}")
            }
        }
    }
}
