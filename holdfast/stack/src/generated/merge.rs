//! PURE. Three-way merges: applies to a `baseline` both the changes that lead to `edited` and those that lead to `new`.
//!
//! Invariant: where the two change the same part in different ways, `new` wins, and the result says so.

use serde_json::{Map, Value};
use std::collections::BTreeSet;
use std::ops::Range;

/// The most pairs of lines that are compared, at four bytes each. A larger difference counts as one change.
const MAX_LINE_PAIRS: usize = 4_000_000;

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Merged<T> {
    pub value: T,
    /// Whether an edit was dropped.
    pub has_conflict: bool,
}

/// Merges objects key by key, and lists of the same length item by item.
pub(super) fn json(baseline: &Value, edited: &Value, new: &Value) -> Merged<Value> {
    let mut has_conflict = false;
    let value = json_part(Some(baseline), Some(edited), Some(new), &mut has_conflict);
    Merged { value: value.unwrap_or_default(), has_conflict }
}

/// `None` stands for a missing key.
fn json_part(
    baseline: Option<&Value>,
    edited: Option<&Value>,
    new: Option<&Value>,
    has_conflict: &mut bool,
) -> Option<Value> {
    if edited == baseline || edited == new {
        return new.cloned();
    }
    if new == baseline {
        return edited.cloned();
    }

    match (baseline, edited, new) {
        // A section such as `alerts` comes and goes with a flag, but the user's keys in it stay.
        (_, Some(Value::Object(keys)), None | Some(Value::Object(_))) => {
            let new_keys = new.and_then(Value::as_object).into_iter().flat_map(Map::keys);
            let mut merged = Map::new();
            for key in BTreeSet::from_iter(keys.keys().chain(new_keys)) {
                let [baseline, edited, new] = [baseline, edited, new].map(|object| object?.get(key));
                merged
                    .extend(json_part(baseline, edited, new, has_conflict).map(|value| (key.clone(), value)));
            }
            Some(Value::Object(merged))
        }
        (Some(Value::Array(baseline)), Some(Value::Array(edited)), Some(Value::Array(new)))
            if baseline.len() == edited.len() && baseline.len() == new.len() =>
        {
            let item = |at| json_part(baseline.get(at), edited.get(at), new.get(at), has_conflict);
            Some(Value::Array((0..new.len()).filter_map(item).collect()))
        }
        _ => {
            *has_conflict = true;
            new.cloned()
        }
    }
}

/// The replacement of some lines of the baseline. An insertion replaces an empty range.
#[derive(PartialEq, Eq)]
struct Change<'a> {
    replaced: Range<usize>,
    lines: &'a [&'a str],
}

impl Change<'_> {
    /// Changes that merely touch don't collide, but two insertions at one place do.
    fn collides_with(&self, other: &Change<'_>) -> bool {
        let overlaps = self.replaced.start < other.replaced.end && other.replaced.start < self.replaced.end;
        overlaps || self.replaced == other.replaced
    }
}

/// Merges texts line by line.
pub(super) fn lines(baseline: &str, edited: &str, new: &str) -> Merged<String> {
    if new == baseline {
        return Merged { value: edited.to_owned(), has_conflict: false };
    }
    let [baseline, edited, new] = [baseline, edited, new].map(|text| Vec::from_iter(text.lines()));

    let mut applied = changes(&baseline, &new);
    let mut edits = changes(&baseline, &edited);
    edits.retain(|edit| !applied.contains(edit));
    let edit_count = edits.len();
    edits.retain(|edit| !applied.iter().any(|change| change.collides_with(edit)));
    let has_conflict = edits.len() < edit_count;

    applied.extend(edits);
    applied.sort_by_key(|change| (change.replaced.start, change.replaced.end));

    let mut merged: Vec<&str> = Vec::new();
    let mut next = 0;
    for change in applied {
        merged.extend(&baseline[next..change.replaced.start]);
        merged.extend(change.lines);
        next = change.replaced.end;
    }
    merged.extend(&baseline[next..]);
    Merged { value: merged.into_iter().flat_map(|line| [line, "\n"]).collect(), has_conflict }
}

/// The changes that turn `from` into `to`, in order. They leave a longest common subsequence of lines untouched.
fn changes<'a>(from: &[&str], to: &'a [&'a str]) -> Vec<Change<'a>> {
    if from == to {
        return Vec::new();
    }
    let width = to.len() + 1;
    if (from.len() + 1).saturating_mul(width) > MAX_LINE_PAIRS {
        return vec![Change { replaced: 0..from.len(), lines: to }];
    }

    // `common[old * width + new]` is the number of lines that `from[old..]` and `to[new..]` can share.
    let mut common = vec![0u32; (from.len() + 1) * width];
    for old in (0..from.len()).rev() {
        for new in (0..to.len()).rev() {
            let at = old * width + new;
            common[at] = if from[old] == to[new] {
                common[at + width + 1] + 1
            } else {
                common[at + width].max(common[at + 1])
            };
        }
    }

    let mut changes = Vec::new();
    let (mut old, mut new) = (0, 0);
    let is_shared = |old: usize, new: usize| from.get(old) == to.get(new);
    while old < from.len() || new < to.len() {
        // Skip to the next shared line. The ends of both texts count as one.
        let (first_old, first_new) = (old, new);
        while !is_shared(old, new) {
            let at = old * width + new;
            if new == to.len() || (old < from.len() && common[at + width] >= common[at + 1]) {
                old += 1;
            } else {
                new += 1;
            }
        }

        if (old, new) != (first_old, first_new) {
            changes.push(Change { replaced: first_old..old, lines: &to[first_new..new] });
        }
        old += 1;
        new += 1;
    }
    changes
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    /// A text of few different lines, so that they repeat.
    const TEXT: &str = "([abc]\n){0,8}";

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), cases: 256, ..Default::default() })]

        #[test]
        fn the_same_change_on_one_side_or_both_gives_that_text(baseline in TEXT, changed in TEXT) {
            let expected = Merged { value: changed.clone(), has_conflict: false };
            prop_assert_eq!(&lines(&baseline, &baseline, &changed), &expected);
            prop_assert_eq!(&lines(&baseline, &changed, &baseline), &expected);
            prop_assert_eq!(&lines(&baseline, &changed, &changed), &expected);
        }

        #[test]
        fn an_added_line_is_kept_or_reported(baseline in TEXT, before in TEXT, after in TEXT, new in TEXT) {
            let merged = lines(&baseline, &format!("{before}mine\n{after}"), &format!("port\n{new}"));
            prop_assert!(merged.value.contains("port"));
            prop_assert!(merged.value.contains("mine") || merged.has_conflict);
        }
    }
}
