//! Reads what a client asked for and what a worker reported, and gives each ended attempt its outcome.
//!
//! The structs here declare the few fields that a node needs from the messages between `holdfast test` and its workers.
//! A message that can't be read leaves the attempt with the outcome that the state machine gave it.

use super::quotes::{Quoter, last_error_line};
use api::outcome::Outcome;
use api::run::{BatchResult, RunDescription, TESTS, TestBatch, TestOutcome, TestResult};
use base64::prelude::{BASE64_STANDARD, Engine};
use coordinator_core::machine::EndedAttempt;
use coordinator_core::outcomes::{
    Attempt, Batch, MAX_FAILURES_OF_PART, MAX_SKIPS_OF_BATCH, Origin, Provenance, hash_of,
};
use flate2::read::ZlibDecoder;
use serde::Deserialize;
use serde::de::{DeserializeOwned, IgnoredAny};
use std::cell::LazyCell;
use std::io::Read;

/// The variables that a client generates for each run. They differ between runs of the same files, and hold no secret.
pub(super) const GENERATED_VARIABLES: [&str; 4] =
    [CONTEXT_VARIABLE, api::tree::VARIABLE, api::variables::VARIABLE, HASH_SEED_VARIABLE];
const HASH_SEED_VARIABLE: &str = "PYTHONHASHSEED";
const CONTEXT_VARIABLE: &str = "HOLDFAST_BATCH";
/// The most that is unpacked of a worker's answer to a question.
const MAX_ANSWER_BYTES: u64 = 256 << 10;

/// A batch without tests is a *question*, which asks a worker to get ready, unless it has one of these.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Context {
    errand: Option<IgnoredAny>,
    whole_group: Vec<IgnoredAny>,
    run: RunDescription,
}

#[derive(Default, Deserialize)]
struct Files {
    roots: Vec<Root>,
}

#[derive(Deserialize, Hash)]
struct Root {
    role: String,
    contents: Option<Contents>,
}

#[derive(Deserialize, Hash)]
struct Contents {
    digest: String,
}

/// Returns `None` for the tasks with which a run only cleans up.
pub(super) fn read(ended: &EndedAttempt) -> Option<Attempt> {
    let mut attempt = ended.to_attempt();

    if ended.task.demand.kind == TESTS
        && let Ok(config) = serde_json::from_str::<TestBatch>(&ended.task.config)
    {
        let mut results = Vec::new();
        let mut description = RunDescription::default();
        if config.tests.is_empty() {
            let context: Context = variable(&config, CONTEXT_VARIABLE);
            if context.errand.is_some() || !context.whole_group.is_empty() {
                return None;
            }
            description = context.run;
            read_answer(ended, &mut attempt);
        } else {
            results = read_results(ended, &mut attempt);
        }

        let origin = origin_of(ended, &config, &description);
        let run_id = config.session.or_else(|| Some(ended.run.as_ref()?.run_id.clone()));
        attempt.batch =
            run_id.map(|run_id| Batch { run_id, origin, is_rerun: config.again.is_some(), results });
    } else if ended.outcome == Outcome::Failed {
        attempt.error = ended.result.as_deref().and_then(last_error_line).or(attempt.error);
    }

    quote_errors(&mut attempt, &ended.task.config);
    Some(attempt)
}

fn variable<T: DeserializeOwned + Default>(config: &TestBatch, name: &str) -> T {
    config.env.get(name).and_then(|json| serde_json::from_str(json).ok()).unwrap_or_default()
}

fn read_answer(ended: &EndedAttempt, attempt: &mut Attempt) {
    // A worker of a release before 0.3.0 declines by failing the task.
    if matches!(ended.outcome, Outcome::Failed | Outcome::NotStarted) {
        attempt.outcome = Outcome::Declined;
    }
    if let Some((outcome, why)) = ended.result.as_deref().and_then(negative_answer) {
        attempt.outcome = outcome;
        attempt.error = Some(why);
    }
}

/// Why the worker is not ready. It says so in the compressed part of a successful result.
fn negative_answer(result: &str) -> Option<(Outcome, String)> {
    #[derive(Deserialize)]
    struct Packed {
        supplement: String,
    }
    let Packed { supplement } = serde_json::from_str(result).ok()?;
    let compressed = BASE64_STANDARD.decode(supplement).ok()?;
    let mut json = Vec::new();
    ZlibDecoder::new(&compressed[..]).take(MAX_ANSWER_BYTES).read_to_end(&mut json).ok()?;

    let supplement: serde_json::Value = serde_json::from_slice(&json).ok()?;
    let files = &supplement["preparation"]["files"];
    if let Some(why) = files["failed"].as_str() {
        return Some((Outcome::NotStarted, why.to_owned()));
    }
    Some((Outcome::Declined, files["refused"].as_str()?.to_owned()))
}

fn read_results(ended: &EndedAttempt, attempt: &mut Attempt) -> Vec<TestResult> {
    let json = ended.result.as_deref().unwrap_or_default();
    let BatchResult { tests, .. } = serde_json::from_str(json).unwrap_or_default();

    if let Some(failed) = tests.iter().find(|test| test.outcome.is_bad()) {
        attempt.outcome = Outcome::Failed;
        attempt.error.clone_from(&failed.message);
    } else if tests.is_empty() && ended.outcome == Outcome::Failed {
        attempt.outcome = Outcome::NoResult;
    }
    tests
}

/// `announced` describes the run until it has a record.
fn origin_of(ended: &EndedAttempt, config: &TestBatch, announced: &RunDescription) -> Origin {
    let Files { roots } = variable(config, api::tree::VARIABLE);
    let packages = Vec::from_iter(roots.iter().filter(|root| root.role == "environment"));
    let variables =
        Vec::from_iter(config.env.iter().filter(|(name, _)| !GENERATED_VARIABLES.contains(&name.as_str())));
    let variable_names = Vec::from_iter(variables.iter().map(|(name, _)| *name));

    // A root that the client has not listed may have changed unseen.
    let is_described = !roots.is_empty() && roots.iter().all(|root| root.contents.is_some());
    let has_unseen_inputs = config.env.contains_key(api::variables::VARIABLE);
    let inputs = if is_described {
        Some(hash_of((&roots, &config.arguments, variables, has_unseen_inputs)))
    } else {
        None
    };

    let run = ended.run.as_deref();
    let line = |text: &String| api::name::one_line(text, super::quotes::MAX_ERROR_CHARS);
    let project = run.map_or(&announced.project, |run| &run.project).as_ref().map(line);
    let user = run.map_or(&announced.started_by, |run| &run.started_by).as_ref().map(line);
    let labels = run.map_or(&announced.labels, |run| &run.labels);
    let commit = run.and_then(|run| run.commit.as_ref()).or(config.checkout.as_ref().map(|it| &it.commit));

    let has_ci_variable =
        config.env.get("CI").is_some_and(|value| !matches!(value.as_str(), "" | "0" | "false"));
    let pool = ended.task.demand.labels.iter().filter(|(key, _)| super::clients::is_users_label(key));

    Origin {
        folder: line(&config.cwd),
        provenance: Provenance::of(user.as_deref(), labels, has_ci_variable),
        project,
        user,
        commit: commit.map(line),
        pool: hash_of(Vec::from_iter(pool)),
        inputs,
        options: hash_of((&config.arguments, variable_names, has_unseen_inputs)),
        has_unseen_inputs,
        hash_seed: config.env.get(HASH_SEED_VARIABLE).and_then(|seed| seed.parse().ok()),
        environment: hash_of((&config.program, packages)),
    }
}

/// Makes each of the attempt's errors and reasons for skips fit for an alert.
fn quote_errors(attempt: &mut Attempt, config: &str) {
    // The text of a cancellation is not the worker's error.
    if matches!(attempt.outcome, Outcome::Passed | Outcome::Other | Outcome::Unanswered) {
        attempt.error = None;
    }

    // Most attempts have nothing to quote, so the config is parsed only on demand.
    let quoter = LazyCell::new(|| Quoter::for_task(config));
    let quote = |text: &mut Option<String>| *text = text.as_deref().map(|text| quoter.quote(text));
    quote(&mut attempt.error);
    if let Some(task) = &mut attempt.sample {
        quote(&mut task.ending);
    }

    let Some(batch) = &mut attempt.batch else { return };
    let not_passed = batch.results.iter_mut().filter(|test| test.outcome != TestOutcome::Passed);
    let (failed, skipped): (Vec<_>, Vec<_>) = not_passed.partition(|test| test.outcome.is_bad());

    // Further messages would not be remembered.
    for (mut tests, most) in [(failed, MAX_FAILURES_OF_PART), (skipped, MAX_SKIPS_OF_BATCH)] {
        tests.iter_mut().take(most).for_each(|test| quote(&mut test.message));
        tests.iter_mut().skip(most).for_each(|test| test.message = None);
    }
}
