//! PURE. Keeps a batch's verdicts within the size that the cluster accepts for a result.
//!
//! The client can't foresee that size, because an entry may turn out to hold thousands of tests.

use super::verdicts::{MergedVerdicts, as_verdict_on_entry, entry_around};
use crate::Supplement;
use crate::result::{MAX_RESULT_BYTES, bare_bytes};
use api::run::TestResult;
use std::collections::{HashMap, HashSet};

/// Returns verdicts that fit into a result. `asked_count` is the number of names for which the batch asks for a verdict.
///
/// The entries whose verdicts take the most room are left out, and so run again by themselves. A batch with a single
/// entry can't be split, so it gets more room. If its verdicts still don't fit, they are merged into one, and the
/// `supplement` takes the separate ones to the client.
pub(super) fn fit(
    verdicts: Vec<TestResult>,
    asked_count: usize,
    supplement: &mut Supplement,
) -> Vec<TestResult> {
    let is_alone = asked_count == 1;
    let limit = if is_alone { MAX_RESULT_BYTES * 5 / 6 } else { MAX_RESULT_BYTES / 2 };
    if is_alone && verdicts.iter().map(bare_bytes).sum::<usize>() > limit {
        supplement.verdicts.clone_from(&verdicts);
    }

    let too_large = entries_that_do_not_fit(&verdicts, limit);
    let mut kept = MergedVerdicts::default();
    for verdict in verdicts {
        match entry_around(&verdict).filter(|entry| too_large.contains(entry)) {
            None => kept.add(verdict),
            Some(entry) if is_alone => kept.add(as_verdict_on_entry(verdict, &entry)),
            Some(_) => {}
        }
    }
    kept.into_vec()
}

/// Chooses entries, the largest first, until the verdicts of the remaining ones take at most `limit` bytes.
fn entries_that_do_not_fit(verdicts: &[TestResult], limit: usize) -> HashSet<String> {
    let mut bytes_by_entry: HashMap<String, usize> = HashMap::new();
    for verdict in verdicts {
        if let Some(entry) = entry_around(verdict) {
            *bytes_by_entry.entry(entry).or_default() += bare_bytes(verdict);
        }
    }
    let mut by_size: Vec<(usize, String)> =
        bytes_by_entry.into_iter().map(|(entry, bytes)| (bytes, entry)).collect();
    by_size.sort_unstable();

    let mut remaining_bytes: usize = verdicts.iter().map(bare_bytes).sum();
    let mut chosen = HashSet::new();
    while remaining_bytes > limit
        && let Some((bytes, largest)) = by_size.pop()
    {
        remaining_bytes -= bytes;
        chosen.insert(largest);
    }
    chosen
}
