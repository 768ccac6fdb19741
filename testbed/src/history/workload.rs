//! The tasks of each profile. Their texts are slices of two pools that are already escaped for JSON.

use clap::{Args, ValueEnum};
use std::fmt::Write;
use std::ops::Range;
use std::sync::LazyLock;

pub(super) const TESTS_PER_TASK: u64 = 100;
const TASKS_PER_RUN: u64 = 50;
/// The limit of a config, and the default limit of each stream of output.
const LIMIT_BYTES: usize = 1 << 20;

/// A build log of 24 MB.
static LOG: LazyLock<String> = LazyLock::new(|| {
    let mut log = String::new();
    for drawn in (0..400_000).map(mix) {
        let (ms, step, part) = (drawn % 900_000, (drawn >> 24) % 400, (drawn >> 40) % 3_000);
        let _ = write!(log, "[{:4}.{:03}] step {step}: ", ms / 1_000, ms % 1_000);
        let _ = write!(log, r"built src/part_{part}.o ({:012x})\n", mix(drawn) >> 16);
    }
    log
});

/// 16 MiB of random printable characters, which no compressor shrinks by more than a fifth.
static NOISE: LazyLock<String> = LazyLock::new(|| {
    let printable = |byte: u8| char::from(b'#' + byte % 92);
    let noise: String = (0..2 << 20).flat_map(|n| mix(n).to_le_bytes()).map(printable).collect();
    noise.replace('\\', "!")
});

/// SplitMix64's output function: a number that looks random and is the same in every build.
fn mix(number: u64) -> u64 {
    let x = number.wrapping_add(1).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    let x = (x ^ (x >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let x = (x ^ (x >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    x ^ (x >> 31)
}

/// The part of a pool that `key` selects. It never ends within an escape.
fn slice(pool: &str, key: u64, bytes: usize) -> &str {
    pool[mix(key) as usize % (pool.len() - bytes)..][..bytes].trim_end_matches('\\')
}

/// One of the three texts of a loud task.
fn loud_text(number: u64, which: u64, bytes: usize) -> &'static str {
    slice(if number.is_multiple_of(2) { &LOG } else { &NOISE }, 3 * number + which, bytes)
}

/// What a cluster is used for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Profile {
    /// Tasks with a log of 3 kB; one in a hundred fails with 100 kB. Usually 300,000
    Builds,
    /// Runs of 5,000 tests in 50 tasks; one test in a hundred fails with 4 kB. Usually 600 runs
    Suites,
    /// Tasks with 1 MiB each of config, standard output and standard error, half of them random. Usually 300
    Loud,
}

/// The tasks of a profile that have the numbers below `tasks`.
#[derive(Debug, Clone, Copy, Args)]
pub struct Workload {
    /// The kind of tasks
    pub profile: Profile,
    /// The number of tasks
    #[arg(long)]
    pub tasks: u64,
}

impl Workload {
    /// The usual size of a profile, multiplied by `scale`.
    pub fn scaled(profile: Profile, scale: f64) -> Workload {
        let usual = match profile {
            Profile::Builds => 300_000,
            Profile::Suites => 600 * TASKS_PER_RUN,
            Profile::Loud => 300,
        };
        Workload { profile, tasks: (usual as f64 * scale).round().max(1.0) as u64 }
    }

    /// The numbers of the tasks that are submitted together. In `suites`, each group is a run.
    pub(super) fn groups(self) -> impl Iterator<Item = Range<u64>> {
        let size = match self.profile {
            Profile::Builds => 200,
            Profile::Suites => TASKS_PER_RUN,
            Profile::Loud => 1,
        };
        (0..self.tasks).step_by(size as usize).map(move |first| first..self.tasks.min(first + size))
    }
}

impl Profile {
    /// The type of its tasks.
    pub(super) fn kind(self) -> &'static str {
        match self {
            Profile::Builds => "build",
            Profile::Suites => api::run::TESTS,
            Profile::Loud => "loud",
        }
    }

    pub fn task_id(self, number: u64) -> String {
        format!("aged-{}-{number}", self.kind())
    }

    /// The inverse of [`Profile::task_id`].
    pub(super) fn number_of(self, id: &str) -> Option<u64> {
        id.strip_prefix("aged-")?.strip_prefix(self.kind())?.strip_prefix('-')?.parse().ok()
    }

    /// The state in which a task ends.
    pub(super) fn status(self, number: u64) -> &'static str {
        if self == Profile::Builds && number % 100 == 37 { "failed" } else { "completed" }
    }

    /// A task's config, as JSON.
    pub(super) fn config(self, number: u64) -> String {
        match self {
            Profile::Builds => format!(r#"{{"command":"make part_{number}"}}"#),
            Profile::Suites => {
                let tests = list((0..TESTS_PER_TASK).map(|test| format!(r#""{}""#, test_name(number, test))));
                format!(r#"{{"runner":"pytest","program":"pytest","cwd":"/","tests":[{tests}]}}"#)
            }
            Profile::Loud => format!(r#"{{"input":"{}"}}"#, loud_text(number, 0, LIMIT_BYTES - 12)),
        }
    }

    /// A task's result, as JSON.
    pub fn result(self, number: u64) -> String {
        let (code, stdout, stderr) = match self {
            Profile::Builds if self.status(number) == "failed" => (1, slice(&LOG, number, 100_000), ""),
            Profile::Builds => (0, slice(&LOG, number, 3_000), ""),
            Profile::Loud => (0, loud_text(number, 1, LIMIT_BYTES), loud_text(number, 2, LIMIT_BYTES)),
            Profile::Suites => {
                let tests = list((0..TESTS_PER_TASK).map(|test| verdict(number, test)));
                return format!(r#"{{"tests":[{tests}],"duration_seconds":1.5}}"#);
            }
        };
        format!(r#"{{"exit_code":{code},"stdout":"{stdout}","stderr":"{stderr}"}}"#)
    }
}

/// The items of a JSON array, without its brackets.
pub(super) fn list(items: impl Iterator<Item = String>) -> String {
    items.collect::<Vec<_>>().join(",")
}

fn test_name(task: u64, test: u64) -> String {
    format!("tests/test_part_{}.py::test_case_{test}", task % TASKS_PER_RUN)
}

/// The position of the one test that fails in a task.
pub(super) fn failing_test(task: u64) -> u64 {
    mix(task) % TESTS_PER_TASK
}

/// The verdict of a task's test, as JSON.
pub(super) fn verdict(task: u64, test: u64) -> String {
    let (name, time) = (test_name(task, test), mix(task * TESTS_PER_TASK + test) % 1_000);
    if test != failing_test(task) {
        return format!(r#"{{"test":"{name}","outcome":"passed","seconds":0.{time:03}5}}"#);
    }
    let output = slice(&LOG, task, 4_000);
    format!(
        r#"{{"test":"{name}","outcome":"failed","seconds":0.5,"message":"assert 0","output":"{output}"}}"#
    )
}
