//! PURE. The result of a batch on the wire: verdicts that the cluster reads, and a compressed supplement for the client.
//!
//! A *verdict* is the result of one test, and its *texts* are its message and its output. The *plain* part of a result
//! is the uncompressed part, which the cluster reads. To *pack* a supplement is to compress it and encode it in Base64.
//!
//! Invariant: to make a result fit the size limit, texts are shortened, but no verdict is dropped.

use crate::text::{fair_share, shorten};
use api::run::{BatchResult, TestResult};
use base64::prelude::{BASE64_STANDARD, Engine};
use flate2::Compression;
use flate2::read::{ZlibDecoder, ZlibEncoder};
use serde::{Deserialize, Serialize, Serializer};
use serde_json::value::{RawValue, to_raw_value};
use std::collections::{BTreeMap, BTreeSet};
use std::io::Read;
use std::path::PathBuf;

/// The largest JSON of a result. The cluster accepts 512 KiB.
pub(crate) const MAX_RESULT_BYTES: usize = 508 * 1024;
/// The longest output of one test.
pub(crate) const MAX_TEXT_BYTES: usize = 64 * 1024;
/// The room that is reserved for a batch's plain texts before the supplement is packed. The cluster's history shows
/// these texts.
const RESERVED_PLAIN_TEXT_BYTES: usize = 32 * 1024;
/// The most room that a batch's plain texts get.
const MAX_PLAIN_TEXT_BYTES: usize = 224 * 1024;
/// The largest JSON of a supplement before compression.
const MAX_UNPACKED_BYTES: usize = 64 * 1024 * 1024;
/// Stands for a supplement that does not fit. It is no Base64, so the client knows that one is lost.
const LOST_SUPPLEMENT: &str = "-";
/// By how much a test's duration may exceed that of its batch. Runners round durations, some to whole seconds.
const ROUNDING_SECONDS: f64 = 1.0;

/// Names and values, as in a JUnit report.
pub type Properties = Vec<(String, String)>;

/// What a runner reports about a test besides its verdict. Unknown parts are empty.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct TestDetails {
    /// The name of its `<testsuite>`.
    pub suite: String,
    pub file: String,
    /// Its line in that file.
    pub line: String,
    /// The properties that it recorded.
    pub properties: Properties,
    /// The test's standard output.
    pub out: String,
    /// The test's standard error.
    pub err: String,
    /// Whether the runner itself ran the test again after a failure.
    pub was_rerun: bool,
}

/// The part of a result that only the client reads.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Supplement {
    /// All verdicts, if the plain result had to shorten or merge some.
    pub verdicts: Vec<TestResult>,
    /// Details by test name.
    pub details: BTreeMap<String, TestDetails>,
    /// Properties by suite name.
    pub suites: BTreeMap<String, Properties>,
    /// The words in the failures that look like names of environment variables, such as `DATABASE_URL`, but are not
    /// set on the worker.
    pub unset: BTreeSet<String>,
    /// The variables that the tests asked for. Only pytest reports them.
    pub reads: VariableReads,
    /// The seconds of each fixture that several tests share, by name. Only pytest reports them.
    pub fixtures: BTreeMap<String, f64>,
    /// Whether `verdicts`, `details` and `suites` were dropped for their size, and no `recording` makes up for them.
    pub is_truncated: bool,
    /// pytest's own reports, for the controller. Only the plugin reads them.
    pub recording: Vec<String>,
    /// Tests whose failure must not be rerun, because a pass would prove nothing. For example, pytest blames the last
    /// test of a scope when another test's fixture fails in its teardown.
    pub no_rerun: Vec<String>,
    /// Those of `no_rerun` that are property tests, and have found a counterexample.
    pub counterexamples: Vec<String>,
    /// The skipped tests, by reason.
    pub skips: Vec<crate::SkippedTests>,
    /// The entries that count as skipped because their report has no test.
    pub empty_entries: Vec<String>,
    /// Whether the worker has sent a supplement that can't be read. All other fields are then empty.
    #[serde(skip)]
    pub is_unreadable: bool,
    /// Why a test asked for the whole run to end.
    pub stop_reason: Option<String>,
    /// Whether the batch left tests to a later one on purpose, as when its result is full.
    pub has_deferred: bool,
    /// How the runner failed outside its tests. A successful rerun does not undo such a failure.
    pub runner_failure: Option<String>,
    /// The tests during which a process of the runner ended. `None` if the worker is of an earlier release.
    pub died_in: Option<Vec<String>>,
    /// How a command failed that ran several tests without saying which of them failed. The client then runs each of
    /// those tests alone.
    pub joint_failure: Option<String>,
    /// Whether a report has tests that don't name their file. They get verdicts only if their file runs alone.
    pub has_tests_without_file: bool,
    /// Why the passes of a rerun don't count.
    pub doubt: Option<String>,
    /// Files of the project that changed while a failed batch ran.
    #[serde(serialize_with = "lossy_paths")]
    pub changed: Vec<PathBuf>,
    /// Says which of the files that the batch wrote come back.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub returned: Option<trees::returned::Receipt>,
    /// Whether the worker can return files. One of an earlier release can't.
    pub returns_files: bool,
    /// The id of the runner's process, if it can run several batches.
    pub process: Option<u64>,
    /// Whether that process waits for another batch.
    pub stays: bool,
    /// Whether the worker keeps processes that the tests left running.
    pub has_leftovers: bool,
    /// Whether the worker repeats a test's whole batch in a rerun. A worker of an older version runs only the failed
    /// test.
    pub repeats_batches: bool,
    /// Which files the worker tests. None if the worker or the client is of an older version.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub preparation: Option<Preparation>,
}

/// The names of the environment variables that a suite has looked up, whether or not they were set.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct VariableReads {
    pub names: BTreeSet<String>,
    /// Whether the suite may have read others unseen, because it copied its environment or started a process.
    pub is_incomplete: bool,
}

impl VariableReads {
    pub fn merge(&mut self, other: &VariableReads) {
        self.names.extend(other.names.iter().cloned());
        self.is_incomplete |= other.is_incomplete;
    }
}

/// What the tests find on a worker in place of what the client has.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct WorkerHost {
    /// Whether the worker reports [`VariableReads`]. One of an earlier release does not.
    pub watches_variables: bool,
    /// The worker's home folder.
    #[serde(serialize_with = "lossy_path")]
    pub home: Option<PathBuf>,
    /// The worker's versions of the programs that the client has asked about.
    pub versions: crate::versions::Versions,
}

/// The result of preparing a run's files on a worker.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Preparation {
    pub files: PreparedFiles,
    /// What the user should know, each as a sentence that follows the worker's name.
    pub notes: Vec<String>,
    /// Whether the client should tell the worker when the run is over, so that the worker can free what it keeps for
    /// the run.
    pub wants_release: bool,
    /// Whether the worker gives the files of a copy their times. A worker of an earlier release does not.
    #[serde(default)]
    pub keeps_file_times: bool,
    #[serde(default)]
    pub host: WorkerHost,
}

/// Which files a worker tests, or why it has none to test.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PreparedFiles {
    /// The worker tests the client's folder itself.
    Shared,
    /// The worker has the same files in a folder of its own.
    Own,
    /// The worker has fetched a copy of at least one root.
    Copy,
    /// The worker has other files, and no way to get the right ones. This is not a fault of the worker.
    Refused(String),
    /// The worker could not make a copy. Other workers may succeed.
    Failed(String),
}

/// Everything that a batch reports.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct BatchReport {
    /// What the cluster counts and keeps in the history of tests.
    pub result: BatchResult,
    /// Empty if the worker is an older one.
    pub supplement: Supplement,
}

/// A [`BatchReport`] as it is sent: the supplement is compressed, and encoded in Base64.
#[derive(Serialize, Deserialize)]
struct WireResult {
    #[serde(flatten)]
    result: BatchResult,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    supplement: String,
}

impl BatchReport {
    /// Whether a test or the runner has failed, or the batch broke off.
    pub fn has_any_failure(&self) -> bool {
        let broke_off = self.result.error.is_some() && !self.supplement.has_deferred;
        broke_off
            || self.supplement.joint_failure.is_some()
            || self.supplement.runner_failure.is_some()
            || self.result.tests.iter().any(|test| test.outcome.is_bad())
    }

    /// Sets the duration of the batch, and corrects the durations of tests that are negative, not finite or longer than
    /// the batch. A test that fakes the clock can make its runner report such a duration.
    pub fn set_duration(&mut self, seconds: f64) {
        self.result.duration_seconds = seconds;
        self.supplement.fixtures.retain(|_, seconds| seconds.is_finite());
        for test in self.result.tests.iter_mut().chain(&mut self.supplement.verdicts) {
            if !test.seconds.is_finite() || test.seconds < 0.0 {
                test.seconds = 0.0;
            } else if test.seconds > seconds + ROUNDING_SECONDS {
                test.seconds = seconds;
            }
        }
    }

    /// Encodes the report as the task's result, within the cluster's size limit.
    ///
    /// The verdicts without their texts are always kept. The supplement gets the room that they leave, except for a
    /// reserve for the plain texts. The plain texts then share whatever the supplement has not used.
    pub fn encode(self) -> serde_json::Result<Box<RawValue>> {
        let BatchReport { mut result, mut supplement } = self;
        shorten_all(texts(&mut result.tests), MAX_TEXT_BYTES);
        shorten_all(result.error.iter_mut().chain([&mut result.output]), MAX_TEXT_BYTES / 4);

        let text_sizes: Vec<usize> =
            texts(&mut result.tests).map(|text| text.chars().map(json_bytes).sum()).collect();
        let total_text_bytes: usize = text_sizes.iter().sum();
        let bytes_without_texts = serde_json::to_vec(&result)?.len().saturating_sub(total_text_bytes);
        let free_bytes = MAX_RESULT_BYTES.saturating_sub(bytes_without_texts);

        // Plain texts that exceed their reserve may be shortened below. So copy the verdicts into the supplement,
        // where compression lets more of the texts fit.
        if total_text_bytes > RESERVED_PLAIN_TEXT_BYTES && supplement.verdicts.is_empty() {
            supplement.verdicts.clone_from(&result.tests);
        }
        let reserved_bytes = total_text_bytes.min(RESERVED_PLAIN_TEXT_BYTES);
        let packed = supplement.shrink_and_pack(free_bytes.saturating_sub(reserved_bytes));

        let room_for_texts = free_bytes.saturating_sub(packed.len()).min(MAX_PLAIN_TEXT_BYTES);
        shorten_all(texts(&mut result.tests), fair_share(text_sizes, room_for_texts));
        to_raw_value(&WireResult { result, supplement: packed })
    }

    /// Reads a task's result. Without a readable supplement, the plain verdicts still count.
    pub fn decode(json: &str) -> Option<BatchReport> {
        let WireResult { result, supplement } = serde_json::from_str(json).ok()?;
        let unread = || Supplement { is_unreadable: !supplement.is_empty(), ..Supplement::default() };
        Some(BatchReport { result, supplement: Supplement::unpack(&supplement).unwrap_or_else(unread) })
    }
}

impl Supplement {
    /// Packs the supplement into fewer than `room` bytes, and leaves out as much as that requires. Returns an empty
    /// string if the supplement is empty.
    fn shrink_and_pack(mut self, room: usize) -> String {
        if self == Supplement::default() {
            return String::new();
        }

        // Make the texts and the tests' output streams shorter and shorter, until the supplement fits.
        for limit in [MAX_TEXT_BYTES, 16_384, 4_096, 1_024, 256, 64] {
            let streams = self.details.values_mut().flat_map(|details| [&mut details.out, &mut details.err]);
            shorten_all(texts(&mut self.verdicts).chain(streams), limit);
            if let Some(packed) = self.pack(room) {
                return packed;
            }
        }

        // Drop what the supplement says about each test and suite. If there is a recording, pytest's controller can
        // still get the details from that.
        self.verdicts.clear();
        self.details.clear();
        self.suites.clear();
        self.is_truncated = self.recording.is_empty();
        if let Some(packed) = self.pack(room) {
            return packed;
        }

        // As a last resort, drop the recording too.
        self.recording.clear();
        self.is_truncated = true;
        self.pack(room).unwrap_or_else(|| LOST_SUPPLEMENT.to_owned())
    }

    /// Packs the supplement as it is. Returns `None` if that takes `room` bytes or more.
    fn pack(&self, room: usize) -> Option<String> {
        let json = serde_json::to_vec(self).ok()?;
        if json.len() > MAX_UNPACKED_BYTES {
            return None;
        }

        // Stop compressing after `room` bytes. Data that is cut off in this way fails the check of the length below.
        let mut compressed = Vec::new();
        ZlibEncoder::new(&json[..], Compression::default())
            .take(room as u64)
            .read_to_end(&mut compressed)
            .ok()?;
        let packed = BASE64_STANDARD.encode(compressed);
        (packed.len() < room).then_some(packed)
    }

    fn unpack(text: &str) -> Option<Supplement> {
        let compressed = BASE64_STANDARD.decode(text).ok()?;
        let mut json = Vec::new();
        ZlibDecoder::new(&compressed[..]).take(MAX_UNPACKED_BYTES as u64).read_to_end(&mut json).ok()?;
        serde_json::from_slice(&json).ok()
    }
}

/// JSON has no place for a name that is not UTF-8, and one such name must not cost the whole supplement.
fn lossy_paths<S: Serializer>(paths: &[PathBuf], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_seq(paths.iter().map(|path| path.to_string_lossy()))
}

fn lossy_path<S: Serializer>(path: &Option<PathBuf>, serializer: S) -> Result<S::Ok, S::Error> {
    path.as_ref().map(|path| path.to_string_lossy()).serialize(serializer)
}

/// The messages and outputs of `tests`.
fn texts(tests: &mut [TestResult]) -> impl Iterator<Item = &mut String> {
    tests.iter_mut().flat_map(|test| [&mut test.message, &mut test.output]).flatten()
}

/// Shortens each text to at most `limit` bytes of JSON.
fn shorten_all<'a>(texts: impl Iterator<Item = &'a mut String>, limit: usize) {
    texts.for_each(|text| *text = shorten(text, limit, json_bytes));
}

/// How many bytes a character takes in a JSON string.
fn json_bytes(c: char) -> usize {
    match c {
        '"' | '\\' | '\n' | '\r' | '\t' | '\u{8}' | '\u{c}' => 2,
        '\0'..' ' => 6,
        _ => c.len_utf8(),
    }
}

/// An upper bound for the size of a verdict in JSON, if its message and output are shortened to nothing.
pub(crate) fn bare_bytes(test: &TestResult) -> usize {
    // The length of `,"case":{"of":"","class":""}`.
    const EMPTY_CASE_BYTES: usize = 28;
    // The length of `,"message":""`, which is longer than `,"output":""`.
    const EMPTY_TEXT_BYTES: usize = 13;
    // Room for the outcome, the duration, and the remaining keys and punctuation.
    const OTHER_BYTES: usize = 64;

    let bytes = |text: &str| text.chars().map(json_bytes).sum::<usize>();
    let case = test.case.as_ref().map_or(0, |case| bytes(&case.of) + bytes(&case.class) + EMPTY_CASE_BYTES);
    let text_count = test.message.iter().chain(&test.output).count();
    bytes(&test.test) + case + text_count * EMPTY_TEXT_BYTES + OTHER_BYTES
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::text::CUT;
    use api::run::TestOutcome;
    use proptest::prelude::*;

    fn failures(count: usize, text: &str) -> BatchReport {
        let failure = |n: usize| TestResult {
            test: n.to_string(),
            outcome: TestOutcome::Failed,
            seconds: 0.0,
            message: Some("no".into()),
            output: Some(format!("first{text}last")),
            case: None,
        };
        let result = BatchResult { tests: (0..count).map(failure).collect(), ..BatchResult::default() };
        BatchReport { result, ..BatchReport::default() }
    }

    #[test]
    fn every_long_output_keeps_its_beginning_and_its_end() {
        for (count, bytes) in [(1, 270_000), (1_000, 4_000)] {
            let sent = failures(count, &"x".repeat(bytes)).encode().unwrap();
            let received = BatchReport::decode(sent.get()).unwrap();
            for output in received.result.tests.iter().map(|test| test.output.as_ref().unwrap()) {
                assert!(output.starts_with("first") && output.contains(CUT) && output.ends_with("last"));
            }
            assert!(received.supplement.verdicts[count - 1].output.as_ref().unwrap().len() > 4_000);
        }
    }

    #[test]
    fn a_name_that_is_not_utf8_does_not_cost_the_supplement() {
        let mut report = failures(1, "");
        let name: &std::ffi::OsStr = std::os::unix::ffi::OsStrExt::from_bytes(b"caf\xe9");
        report.supplement.changed = vec![name.into()];

        let received = BatchReport::decode(report.encode().unwrap().get()).unwrap();

        assert_eq!(received.supplement.changed, [PathBuf::from("caf\u{fffd}")]);
    }

    #[test]
    fn no_test_takes_longer_than_its_batch() {
        for (reported, believed) in
            [(1.5e9, 2.0), (-1.5e9, 0.0), (f64::NAN, 0.0), (f64::INFINITY, 0.0), (0.5, 0.5)]
        {
            let mut report = failures(1, "");
            report.result.tests[0].seconds = reported;
            report.set_duration(2.0);
            assert_eq!(report.result.tests[0].seconds, believed);
        }
    }

    proptest! {
        #![proptest_config(crate::seeded(12))]

        #[test]
        fn a_result_fits_and_keeps_every_verdict(count in 1..40_usize, text in "[a-c\u{1}\n\"é]{0,300}", copies in 1..90_usize) {
            let sent = failures(count, &text.repeat(copies)).encode().unwrap();
            prop_assert!(sent.get().len() <= MAX_RESULT_BYTES);
            prop_assert_eq!(serde_json::from_str::<BatchResult>(sent.get()).unwrap().tests.len(), count);
        }
    }
}
