//! PURE. Reads and checks the options of `holdfast test command`.

use crate::placeholder;

/// The placeholder in `--run` for the batch's tests, each as a separate argument.
pub(super) const TESTS: &str = "{tests}";
/// The placeholder for an empty folder that belongs to the batch.
pub(super) const BATCH: &str = "{batch}";
/// Where reports are looked for if `--report` says nothing.
const DEFAULT_REPORTS: &str = "{batch}/**/*.xml";

/// The values of `--list`, `--run` and each `--report`.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Options {
    pub list: String,
    pub run: String,
    pub reports: Vec<String>,
}

impl Options {
    /// Whether `--run` tells a runner to write a JUnit report into the batch's folder.
    pub fn asks_for_report(&self) -> bool {
        self.run.contains(BATCH) && self.run.to_lowercase().contains("junit")
    }

    /// Reads `--list CMD --run CMD --report GLOB`.
    pub(super) fn parse(arguments: &[String]) -> Result<Options, String> {
        let mut options = Options::default();
        let mut rest = arguments.iter();
        while let Some(argument) = rest.next() {
            let (name, value) = match argument.split_once('=') {
                Some((name, value)) => (name, Some(value.to_owned())),
                None => (argument.as_str(), None),
            };
            let is_known = matches!(name, "--list" | "--run" | "--report");
            let value = if is_known { value.or_else(|| rest.next().cloned()) } else { None };
            let Some(value) = value else {
                return Err(format!("{argument:?}: `command` takes --list CMD, --run CMD and --report GLOB"));
            };
            match name {
                "--list" => options.list = value,
                "--run" => options.run = value,
                _ => options.reports.push(value),
            }
        }

        if options.list.is_empty() {
            return Err("--list is missing: a command that prints one test a line".to_owned());
        }
        if !options.run.contains(TESTS) {
            return Err(format!(
                "--run must have {TESTS} where the tests of a batch go, and was {:?}",
                options.run
            ));
        }
        if !placeholder::is_bare(&options.run, TESTS) {
            return Err(format!(
                "--run {:?} has {TESTS} inside quotes, a comment or a here-document. Each test is quoted already, so write \
             {TESTS} without them; for another shell: sh -c 'COMMAND \"$@\"' sh {TESTS}",
                options.run
            ));
        }

        if options.reports.is_empty() {
            options.reports.push(DEFAULT_REPORTS.to_owned());
        }
        Ok(options)
    }
}
