//! PURE. Compares the settings of nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;

/// The nodes that differ from the others, and one sentence of evidence for each key on which they differ.
pub(crate) type Difference = (Vec<String>, Vec<String>);

/// Finds the nodes whose settings differ. Each row is a node, a key and that node's value for the key. For each key,
/// the nodes outside the largest group with the same value count as differing, although that group is not necessarily
/// right. Returns `None` if all nodes agree.
pub(crate) fn difference<'a, V: Ord + Display>(
    rows: impl Iterator<Item = (&'a str, &'a str, V)>,
) -> Option<Difference> {
    let mut by_key: BTreeMap<&str, BTreeMap<V, Vec<&str>>> = BTreeMap::new();
    for (node, key, value) in rows {
        by_key.entry(key).or_default().entry(value).or_default().push(node);
    }

    let mut nodes = BTreeSet::new();
    let mut evidence = Vec::new();
    for (key, groups) in by_key.into_iter().filter(|(_, groups)| groups.len() > 1) {
        // Every group after the first and largest one differs.
        let mut groups = Vec::from_iter(groups);
        groups.sort_by_key(|(_, names)| std::cmp::Reverse(names.len()));
        nodes.extend(groups[1..].iter().flat_map(|(_, names)| names).map(|name| (*name).to_owned()));

        let sides = groups.iter().map(|(value, names)| format!("{value} on {}", names.join(", ")));
        evidence.push(format!("{key} is {}", Vec::from_iter(sides).join(", but ")));
    }
    (!nodes.is_empty()).then(|| (Vec::from_iter(nodes), evidence))
}
