//! PURE. Splits a suite into batches: few enough that starting the runner costs little, and enough that no slot
//! waits long for the others at the end.
//!
//! Suppose that the tests take the total time T on k slots, and that a start of the runner takes s. With n batches for
//! each slot, a slot spends n·s on starts. At the end, it waits for the others for about half a batch, which is
//! T / (2·k·n). The sum of these two costs is least for n = √(T / (2·k·s)).
//!
//! The batches shrink toward the end of the run, which shortens that wait: the first is eight times as long as the last.
//!
//! The tests of a file stay together, since they share fixtures, unless the file is too long for one batch. A *group* is
//! tests that the project wants in one process. It stays together however long it takes. Both are a [`Bundle`]: the
//! planner first makes bundles of the tests, and then fills the batches with whole bundles.
//!
//! [`plan`] is free to reorder the bundles. But if one process runs batch after batch, the order of the batches decides
//! which tests precede which. [`plan_in_order`] therefore follows the runner's listing, as pytest-xdist does.

use std::collections::{BTreeMap, BinaryHeap};

/// The most tests in one batch. The batch's result has a verdict for each, and must fit into one entry of the Raft log.
pub const MAX_TESTS: usize = 1_000;
/// The most bytes of test names in one batch, which also have to fit into that log entry.
const MAX_NAME_BYTES: usize = 80 * 1024;
/// The mean batch takes no longer than this, so that other runs get their turn soon.
const MAX_MEAN_SECONDS: f64 = 4.0;
/// If the runner starts slowly, the mean batch may instead take as long as this many starts, so that starting does not
/// take most of the time.
const MAX_MEAN_STARTS: f64 = 3.0;
/// In a large fleet some slot is free soon anyway. Batches are longer there, so that about this many end each second.
const BATCHES_PER_SECOND: f64 = 200.0;
/// The limit on the mean batch in such a fleet. A draining worker has to finish its batch.
const MAX_FLEET_MEAN_SECONDS: f64 = 12.0;
/// What each slot of a run adds to a start, because all their batches pass through one leader and one client.
const START_SECONDS_PER_SLOT: f64 = 0.000_3;
/// The size of the first batch, as a multiple of the mean. [`target_seconds`] scales both factors to fit the total.
const FIRST_BATCH_FACTOR: f64 = 2.0;
/// The size of the last batch, as a multiple of the mean.
const LAST_BATCH_FACTOR: f64 = 0.25;

/// What the planner needs to know about a test.
#[derive(Debug, Clone, PartialEq)]
pub struct PlannedTest<'a> {
    /// Where the test is, usually its file. Tests of one place belong together.
    pub place: &'a str,
    /// How long the test will probably take.
    pub seconds: f64,
    /// The length of the test's name.
    pub bytes: usize,
    /// The group or lane whose tests have to share a batch with this one.
    pub group: Option<usize>,
}

/// Tests that stay together: a file, a group, a part of either, or a batch that is being filled.
///
/// The times and the name lengths are the sums over these tests.
#[derive(Default)]
struct Bundle {
    seconds: f64,
    bytes: usize,
    /// The positions of the tests in the suite.
    tests: Vec<usize>,
}

impl Bundle {
    fn has_room(&self, other: &Bundle) -> bool {
        fits_one_batch(self.tests.len() + other.tests.len(), self.bytes + other.bytes)
    }

    fn add(&mut self, other: Bundle) {
        self.seconds += other.seconds;
        self.bytes += other.bytes;
        self.tests.extend(other.tests);
    }
}

/// The tests that belong to groups.
#[derive(Default)]
struct GroupBundles {
    /// One bundle for each group that fits into a batch.
    unsplit: Vec<Bundle>,
    /// The parts of the groups with too many tests or too long names for one batch, in order. Each part becomes a batch of its own.
    parts: Vec<Bundle>,
}

/// Whether one batch can hold this many tests, whose names have this many bytes in all.
pub fn fits_one_batch(tests: usize, name_bytes: usize) -> bool {
    tests <= MAX_TESTS && name_bytes <= MAX_NAME_BYTES
}

/// Returns the batches, each as a list of positions in `tests`.
///
/// The parts of groups that had to be split come first. The other batches follow, longest first.
pub fn plan(tests: &[PlannedTest<'_>], slots: usize, start_seconds: f64) -> Vec<Vec<usize>> {
    let total_seconds: f64 = tests.iter().map(|test| test.seconds).sum();
    let slots = slots.max(1);
    let count = batch_count(tests.len(), total_seconds, slots, start_seconds);

    let mut bundles = file_bundles(tests, total_seconds / count as f64);
    let groups = group_bundles(tests);
    bundles.extend(groups.unsplit);
    bundles.sort_by(|a, b| b.seconds.total_cmp(&a.seconds));

    let mut batches = fill_emptiest_first(bundles, &target_seconds(count, slots, total_seconds));
    batches.sort_by(|a, b| b.seconds.total_cmp(&a.seconds));
    into_test_positions(groups.parts.into_iter().chain(batches))
}

/// Like [`plan`], but keeps the order of the listing.
///
/// The parts of split groups and unusually long bundles are exceptions. They go first, because the whole run would have
/// to wait for them if they started late.
pub fn plan_in_order(tests: &[PlannedTest<'_>], slots: usize, start_seconds: f64) -> Vec<Vec<usize>> {
    let total_seconds: f64 = tests.iter().map(|test| test.seconds).sum();
    let slots = slots.max(1);
    let count = batch_count(tests.len(), total_seconds, slots, start_seconds);
    let mean_seconds = total_seconds / count as f64;

    // Cut the suite into bundles, and keep them in the order of the listing. Files are cut into parts of half a mean
    // batch. The order is fixed, so only small bundles let a batch come close to its target time.
    let max_part_seconds = mean_seconds / FIRST_BATCH_FACTOR;
    let groups = group_bundles(tests);
    let mut bundles = groups.unsplit;
    let ungrouped: Vec<usize> = (0..tests.len()).filter(|at| tests[*at].group.is_none()).collect();
    for file in ungrouped.chunk_by(|a, b| tests[*a].place == tests[*b].place) {
        bundles.extend(cut_into_bundles(tests, file.to_vec(), max_part_seconds));
    }
    bundles.sort_by_key(|bundle| bundle.tests.first().copied());

    // An unusually long bundle becomes a batch of its own, and starts before the others.
    let longest_usual = FIRST_BATCH_FACTOR * mean_seconds.max(MAX_MEAN_SECONDS);
    let (long, usual): (Vec<Bundle>, Vec<Bundle>) =
        bundles.into_iter().partition(|bundle| bundle.seconds > longest_usual);

    let usual_seconds: f64 = usual.iter().map(|bundle| bundle.seconds).sum();
    let batches = fill_in_order(usual, &target_seconds(count, slots, usual_seconds));
    into_test_positions(groups.parts.into_iter().chain(long).chain(batches))
}

/// Returns batches of at most `size` tests in the order of the listing, for tests whose durations are unknown. A file of
/// up to `whole_file` tests is not split. Groups stay together too, and go first because they are likely to be the longest.
pub fn plan_by_count(tests: &[PlannedTest<'_>], size: usize, whole_file: usize) -> Vec<Vec<usize>> {
    let ungrouped: Vec<usize> = (0..tests.len()).filter(|at| tests[*at].group.is_none()).collect();
    let mut chunks: Vec<Vec<usize>> = Vec::new();
    for file in ungrouped.chunk_by(|a, b| tests[*a].place == tests[*b].place) {
        let part_size = if file.len() <= whole_file { file.len() } else { size };
        for part in file.chunks(part_size) {
            match chunks.last_mut() {
                Some(chunk) if chunk.len() + part.len() <= size => chunk.extend(part),
                _ => chunks.push(part.to_vec()),
            }
        }
    }

    let groups = group_bundles(tests);
    let batches = chunks.into_iter().flat_map(|chunk| cut_into_bundles(tests, chunk, f64::INFINITY));
    into_test_positions(groups.parts.into_iter().chain(groups.unsplit).chain(batches))
}

/// Returns the number of batches that costs the least time.
fn batch_count(tests: usize, total_seconds: f64, slots: usize, start_seconds: f64) -> usize {
    // The module comment derives this formula.
    let start_cost = start_seconds.max(0.01);
    let crowded_start_cost = start_cost + START_SECONDS_PER_SLOT * slots as f64;
    let per_slot =
        (total_seconds / (2.0 * slots as f64 * crowded_start_cost)).sqrt().round().max(1.0) as usize;

    // A batch is not worthwhile if its tests take less than half as long as its start.
    let most_worthwhile = (2.0 * total_seconds / start_cost).ceil().max(1.0) as usize;

    // A batch must neither have too many tests nor take too long.
    let for_fleet = (slots as f64 / BATCHES_PER_SECOND).clamp(MAX_MEAN_SECONDS, MAX_FLEET_MEAN_SECONDS);
    let longest_mean = for_fleet.max(MAX_MEAN_STARTS * start_seconds);
    let fewest_allowed = tests.div_ceil(MAX_TESTS).max((total_seconds / longest_mean).ceil() as usize);

    // The limits on a batch's size override the optimum, and every batch needs a test.
    let best = (slots * per_slot).min(most_worthwhile);
    best.max(fewest_allowed).min(tests).max(1)
}

/// Returns how long each of `count` batches should take, so that they add up to `total_seconds`.
///
/// The times fall evenly from the first batch to the last. They are all equal if no slot gets a second batch.
fn target_seconds(count: usize, slots: usize, total_seconds: f64) -> Vec<f64> {
    let has_second_batches = count > slots;
    let first = if has_second_batches { FIRST_BATCH_FACTOR } else { 1.0 };
    let last = if has_second_batches { LAST_BATCH_FACTOR } else { 1.0 };

    let mean = total_seconds / count as f64;
    let step = (first - last) / count.saturating_sub(1).max(1) as f64;
    // This scales the factors so that their average is 1.
    let scale = 2.0 / (first + last);
    (0..count).map(|n| mean * scale * (first - step * n as f64)).collect()
}

/// Puts each bundle into the batch that is furthest below its target time. Returns the batches that are not empty.
fn fill_emptiest_first(bundles: Vec<Bundle>, targets: &[f64]) -> Vec<Bundle> {
    // A heap needs a total order, which `f64` lacks.
    let micros = |seconds: f64| (seconds * 1e6) as i64;
    let mut batches: Vec<Bundle> = targets.iter().map(|_| Bundle::default()).collect();
    // For each batch that is not full, the heap holds the time that it has left, and its position.
    let mut not_full: BinaryHeap<(i64, usize)> = targets.iter().copied().map(micros).zip(0..).collect();

    for bundle in bundles {
        let (micros_left, at) = match pop_emptiest_with_room(&mut not_full, &batches, &bundle) {
            Some(emptiest) => emptiest,
            // All batches are full, so one is added. It has no target time.
            None => {
                batches.push(Bundle::default());
                (0, batches.len() - 1)
            }
        };
        not_full.push((micros_left.saturating_sub(micros(bundle.seconds)), at));
        batches[at].add(bundle);
    }

    batches.retain(|batch| !batch.tests.is_empty());
    batches
}

/// Removes and returns the heap's entry for the batch that has the most time left and has room for `bundle`.
///
/// A batch that turns out to have no room counts as full, and is removed from the heap for good.
fn pop_emptiest_with_room(
    not_full: &mut BinaryHeap<(i64, usize)>,
    batches: &[Bundle],
    bundle: &Bundle,
) -> Option<(i64, usize)> {
    while let Some((micros_left, at)) = not_full.pop() {
        if batches[at].has_room(bundle) {
            return Some((micros_left, at));
        }
    }
    None
}

/// Fills one batch after the other up to its target time, and keeps the bundles in their order.
fn fill_in_order(bundles: Vec<Bundle>, targets: &[f64]) -> Vec<Bundle> {
    let mut batches: Vec<Bundle> = Vec::new();
    // The time that a batch leaves unused, or overdraws, carries over to the next batch.
    let mut seconds_left = 0.0;
    for bundle in bundles {
        let seconds = bundle.seconds;
        let next_target = targets.get(batches.len()).copied();
        // A bundle joins the current batch if at least half of it fits, or if no further batch is planned.
        let belongs_to_current = seconds / 2.0 <= seconds_left || next_target.is_none();
        match batches.last_mut() {
            Some(batch) if belongs_to_current && batch.has_room(&bundle) => batch.add(bundle),
            _ => {
                seconds_left += next_target.unwrap_or(0.0);
                batches.push(bundle);
            }
        }
        seconds_left -= seconds;
    }
    batches
}

/// Returns the positions of each batch's tests. They are in the runner's order, for which fixtures are designed.
fn into_test_positions(batches: impl Iterator<Item = Bundle>) -> Vec<Vec<usize>> {
    batches
        .map(|mut batch| {
            batch.tests.sort_unstable();
            batch.tests
        })
        .collect()
}

/// Returns a bundle for each file, without the tests of groups. A file that takes longer than `max_seconds` is split.
fn file_bundles(tests: &[PlannedTest<'_>], max_seconds: f64) -> Vec<Bundle> {
    let mut files: BTreeMap<&str, Vec<usize>> = BTreeMap::new();
    for (at, test) in tests.iter().enumerate() {
        if test.group.is_none() {
            files.entry(test.place).or_default().push(at);
        }
    }
    files.into_values().flat_map(|file| cut_into_bundles(tests, file, max_seconds)).collect()
}

/// Returns the bundles of the groups. A group is split only if it exceeds the limits of a batch.
fn group_bundles(tests: &[PlannedTest<'_>]) -> GroupBundles {
    let mut members_by_group: BTreeMap<usize, Vec<usize>> = BTreeMap::new();
    for (at, test) in tests.iter().enumerate() {
        if let Some(group) = test.group {
            members_by_group.entry(group).or_default().push(at);
        }
    }

    let mut groups = GroupBundles::default();
    for members in members_by_group.into_values() {
        let bundles = cut_into_bundles(tests, members, f64::INFINITY);
        if bundles.len() == 1 {
            groups.unsplit.extend(bundles);
        } else {
            groups.parts.extend(bundles);
        }
    }
    groups
}

/// Cuts the tests at the `chosen` positions into consecutive bundles that fit into a batch.
///
/// A bundle takes longer than `max_seconds` only if it is a single test.
fn cut_into_bundles(tests: &[PlannedTest<'_>], chosen: Vec<usize>, max_seconds: f64) -> Vec<Bundle> {
    let mut bundles: Vec<Bundle> = Vec::new();
    for at in chosen {
        let PlannedTest { seconds, bytes, .. } = tests[at];
        let next = Bundle { seconds, bytes, tests: vec![at] };
        match bundles.last_mut() {
            Some(bundle) if bundle.seconds + seconds <= max_seconds && bundle.has_room(&next) => {
                bundle.add(next)
            }
            _ => bundles.push(next),
        }
    }
    bundles
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    /// When the last slot is done, each taking the next batch as it gets free.
    fn end(batches: &[Vec<usize>], tests: &[PlannedTest<'_>], slots: usize, start_seconds: f64) -> f64 {
        let mut free = vec![0.0_f64; slots];
        for batch in batches {
            let next = free.iter_mut().min_by(|a, b| a.total_cmp(b)).unwrap();
            *next += start_seconds + batch.iter().map(|test| tests[*test].seconds).sum::<f64>();
        }
        free.into_iter().fold(0.0, f64::max)
    }

    fn uneven(count: usize, files: usize) -> Vec<(String, f64)> {
        // Most tests are short; one in fifty takes a hundred times as long.
        let seconds =
            |n: usize| if n % 50 == 7 { 1.0 + (n % 13) as f64 * 0.1 } else { 0.01 + (n % 7) as f64 * 0.002 };
        (0..count).map(|n| (format!("file {}", n * files / count), seconds(n))).collect()
    }

    fn expected(tests: &[(String, f64)]) -> Vec<PlannedTest<'_>> {
        tests
            .iter()
            .map(|(place, seconds)| PlannedTest { place, seconds: *seconds, bytes: 50, group: None })
            .collect()
    }

    #[test]
    fn three_thousand_uneven_tests_end_together() {
        let tests = uneven(3000, 60);
        let tests = expected(&tests);
        let total: f64 = tests.iter().map(|test| test.seconds).sum();
        for (batches, most) in [(plan(&tests, 8, 0.3), 1.15), (plan_in_order(&tests, 8, 0.3), 1.2)] {
            let took = end(&batches, &tests, 8, 0.3);
            assert!(took <= most * total / 8.0, "{took:.2} s of at least {:.2} s", total / 8.0);
        }
    }

    #[test]
    fn a_small_suite_starts_the_runner_once_a_slot() {
        let tests = uneven(40, 4);
        assert_eq!(plan(&expected(&tests), 2, 0.5).len(), 2);
        assert_eq!(plan(&expected(&tests[..1]), 8, 0.5), [vec![0]]);
        assert!(plan(&[], 8, 0.5).is_empty());
        let short = ["f", "g"].map(|place| PlannedTest { place, seconds: 0.01, bytes: 50, group: None });
        assert_eq!(plan(&short, 8, 0.5), [vec![0, 1]]);
    }

    #[test]
    fn a_small_suite_is_shared_out_evenly() {
        let tests = uneven(297, 60);
        let batches = plan(&expected(&tests), 2, 3.0);
        assert_eq!(batches.len(), 2);
        let [one, other] = [0, 1].map(|n: usize| batches[n].iter().map(|test| tests[*test].1).sum::<f64>());
        assert!(one <= 1.2 * other, "{one:.1} s and {other:.1} s");
    }

    #[test]
    fn other_runs_get_their_turn_and_starts_do_not_take_most_of_the_time() {
        let tests = uneven(3000, 60);
        let total: f64 = tests.iter().map(|test| test.1).sum();
        for start_seconds in [0.5, 2.0, 8.0] {
            let batches = plan(&expected(&tests), 8, start_seconds);
            let longest = batches.iter().map(|batch| batch.iter().map(|test| tests[*test].1).sum::<f64>());
            let longest = longest.fold(0.0, f64::max);
            assert!(longest <= 2.5 * MAX_MEAN_SECONDS.max(MAX_MEAN_STARTS * start_seconds), "{longest:.1} s");
            let starts = batches.len() as f64 * start_seconds;
            assert!(starts <= (0.5 * total).max(8.0 * start_seconds), "{starts:.0} s beside {total:.0} s");
        }
    }

    #[test]
    fn a_file_stays_together_where_it_can() {
        let tests: Vec<(String, f64)> = (0..100).map(|n| (format!("f{}", n / 5), 0.1)).collect();
        let tests = expected(&tests);
        for batch in plan(&tests, 2, 0.5) {
            for test in &batch {
                let first = test / 5 * 5;
                assert!((first..first + 5).all(|mate| batch.contains(&mate)), "{test} is without its file");
            }
        }
    }

    #[test]
    fn a_group_is_split_only_at_the_limit_of_a_batch_and_then_in_order() {
        let test = |n: usize| PlannedTest { place: "f", seconds: n as f64, bytes: 9, group: Some(n / 1_900) };
        let batches = plan(&(0..2_000).map(test).collect::<Vec<_>>(), 8, 0.1);
        assert_eq!(batches, [0..1_000, 1_000..1_900, 1_900..2_000].map(Vec::from_iter));
    }

    #[test]
    fn long_names_make_smaller_batches() {
        let tests: Vec<PlannedTest<'_>> =
            (0..100).map(|_| PlannedTest { place: "f", seconds: 0.01, bytes: 10_000, group: None }).collect();
        assert!(plan(&tests, 1, 0.5).iter().all(|batch| batch.len() <= 8));
    }

    proptest! {
        #[test]
        fn every_test_is_in_one_batch(
            tests in prop::collection::vec((0..20_u8, 0.0..5.0_f64), 0..400),
            slots in 0..20_usize,
            start_seconds in 0.0..3.0_f64,
        ) {
            let named: Vec<(String, f64)> = tests.iter().map(|(file, s)| (file.to_string(), *s)).collect();
            let mut planned: Vec<usize> =
                plan(&expected(&named), slots, start_seconds).into_iter().flatten().collect();
            planned.sort_unstable();
            prop_assert_eq!(&planned, &(0..tests.len()).collect::<Vec<_>>());
            prop_assert_eq!(plan_in_order(&expected(&named), slots, start_seconds).concat(), planned);
        }
    }
}
