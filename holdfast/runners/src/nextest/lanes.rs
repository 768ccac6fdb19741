//! Which tests a nextest configuration keeps apart, so that their batches stay apart too.
//!
//! Each batch runs its own nextest process, which knows nothing of the other batches. A test group therefore becomes a
//! lane, whose batches never run at once. Some tests depend on the whole run: those that require every thread, have a
//! setup script, or read their slot's number. They go into the lane [`ALONE`], where a single nextest process schedules
//! them as configured.

use super::{SEPARATOR, Suite, ask, suites, without};
use crate::nextest_config::{Profile, option};
use crate::{ALONE, ListError, ListRequest, Listing, mentions};
use std::collections::BTreeMap;
use toml::Value;

/// A number that nextest keeps unique among the tests that run at once.
const GLOBAL_SLOT: &str = "NEXTEST_TEST_GLOBAL_SLOT";

/// Adds to `listing` the lanes that nextest's arguments and `profile` call for.
pub fn add(
    listing: &mut Listing,
    request: &ListRequest,
    profile: &Profile,
    binaries: &BTreeMap<String, Suite>,
) -> Result<(), ListError> {
    let arguments = &request.arguments;
    let threads = threads(request, profile);
    // Whether a `threads-required` value takes every thread. A string, such as "num-cpus", always counts as all.
    let takes_all = |required: &Value| {
        required.is_str() || threads.is_some_and(|threads| required.as_integer() >= Some(threads))
    };

    // The whole run is serial if it has one thread, if its output is not captured (nextest then runs one test at a
    // time), or if every test requires all threads.
    let is_uncaptured = arguments.iter().any(|word| matches!(word.as_str(), "--no-capture" | "--nocapture"));
    if threads == Some(1) || is_uncaptured || profile.setting(&["threads-required"]).is_some_and(takes_all) {
        listing.make_serial();
        return Ok(());
    }

    if profile.has_test_groups || option(arguments, "--tool-config-file").is_some() {
        let shown = ask(request, &["show-config", "test-groups"], arguments)?;
        listing.lanes.extend(group_members(&api::name::without_escapes(&shown)));
    }

    // The lane `ALONE` gets the tests of each rule that requires every thread or has a setup script. To find those
    // tests, nextest lists the suite again with the rules' filters.
    let exclusive =
        profile.rules("overrides").filter(|rule| rule.get("threads-required").is_some_and(takes_all));
    let scripted = profile.rules("scripts").filter(|rule| rule.get("setup").is_some());
    let filters = exclusive.chain(scripted).map(|rule| rule.get("filter").and_then(Value::as_str));
    let mut filtered_arguments: Vec<String> =
        filters.map(|filter| format!("--filterset={}", filter.unwrap_or("all()"))).collect();
    let mut matching = BTreeMap::new();
    if !filtered_arguments.is_empty() {
        filtered_arguments.extend(without(arguments, &[("-E", 1), ("--filterset", 1), ("--partition", 1)]));
        matching = suites(request, &filtered_arguments)?;
    }
    // `ALONE` also gets all tests of a program that contains the name of the slot variable, and so may read it.
    let may_read_slot = |(id, suite): &(&String, &Suite)| {
        suite.tests(id).next().is_some() && mentions(&suite.binary_path, GLOBAL_SLOT)
    };
    let alone = matching.iter().chain(binaries.iter().filter(may_read_slot));
    listing.lanes.extend(alone.flat_map(|(id, suite)| suite.tests(id)).map(|listed| (listed.test, ALONE)));
    Ok(())
}

/// How many tests may run at once, if the run says so with a number.
fn threads(request: &ListRequest, profile: &Profile) -> Option<i64> {
    let given = option(&request.arguments, "-j").or(option(&request.arguments, "--test-threads"));
    let threads: i64 = match given.map(str::to_owned).or_else(|| request.variable("NEXTEST_TEST_THREADS")) {
        Some(text) => text.parse().ok()?,
        None => profile.setting(&["test-threads"])?.as_integer()?,
    };
    (threads > 0).then_some(threads)
}

/// Each test in the output of `show-config test-groups`, with the number of its group. Binaries are indented by six
/// spaces there, and tests by ten.
fn group_members(shown: &str) -> Vec<(String, usize)> {
    let mut members = Vec::new();
    let mut group = 0;
    let mut binary = "";
    for line in shown.lines() {
        if line.starts_with("group: ") {
            group += 1;
        } else if let Some(test) = line.strip_prefix("          ") {
            members.push((format!("{binary}{SEPARATOR}{test}"), group));
        } else if let Some(id) = line.strip_prefix("      ").and_then(|id| id.strip_suffix(':')) {
            binary = id;
        }
    }
    members
}
