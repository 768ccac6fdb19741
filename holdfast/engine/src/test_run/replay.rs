//! The end of a pytest run: the controller's output, and its verdict on the entire run, such as a coverage minimum.
//!
//! The *controller* is the pytest process on this machine that has listed the tests. It stays alive and replays the
//! reports of the batches, so that pytest and its plugins write their usual output. A *gate* is a check of theirs that
//! fails the run although no test has failed.

use super::report::Report;
use super::run::RunOutcome;
use api::name::without_escapes;
use cli_base::print;
use cli_base::style::Palette;
use runners::{CollectionError, Conclusion, Controller, RunnerFailure};

/// Words that mark the line in which pytest or a plugin says why a run fails although its tests passed.
const GATE_WORDS: [&str; 6] = ["FAIL ", "ERROR", "Error: ", "Exit: ", "exceeded", " unused."];

/// Returns the variables that make the controller, which writes to a file, format its output for this terminal.
///
/// A variable that the user has set is left out.
pub fn terminal_variables(palette: Palette) -> Vec<(String, String)> {
    let is_set = |name: &str| std::env::var_os(name).is_some();
    let mut variables = Vec::new();
    if let Ok(size) = rustix::termios::tcgetwinsize(std::io::stdout())
        && !is_set("COLUMNS")
    {
        variables.push(("COLUMNS".to_owned(), size.ws_col.to_string()));
    }
    if palette == Palette::Colour && !is_set("PY_COLORS") {
        variables.push(("PY_COLORS".to_owned(), "1".to_owned()));
    }
    variables
}

/// Lets the controller finish its reports, and adds its findings to `report`.
///
/// Returns the run's final outcome. Does nothing if there is no controller, or if something other than the tests ended
/// the run, such as a signal.
pub async fn conclude(
    controller: Option<&mut Controller>,
    mut ended: RunOutcome,
    report: &mut Report,
) -> RunOutcome {
    let Some(controller) = controller else { return ended };
    let stop_reason = match &ended {
        RunOutcome::Complete | RunOutcome::EnoughFailures => None,
        RunOutcome::StoppedByTest(why) => Some(why),
        _ => return ended,
    };

    controller.end(&report.failures().collect::<Vec<_>>(), stop_reason);
    let mut conclusion = loop {
        match controller.conclusion() {
            Ok(Some(conclusion)) => break conclusion,
            Ok(None) => tokio::time::sleep(Controller::POLL).await,
            Err(error) => return RunOutcome::Unknown(format!("pytest's output can't be read: {error}")),
        }
    };
    report.details.extend(std::mem::take(&mut conclusion.details));

    let has_pytest_passed = conclusion.is_complete && conclusion.status.success();
    if report.is_green() && !has_pytest_passed {
        report.gate = Some(failed_gate(&conclusion));
        if !conclusion.is_complete {
            ended = RunOutcome::Unknown("pytest could not finish its reports".to_owned());
        }
    }

    report.conclusion = Some(conclusion);
    ended
}

/// Describes why pytest failed a run in which no test failed. Quotes the last line of output that looks like the reason.
fn failed_gate(conclusion: &Conclusion) -> CollectionError {
    let output = without_escapes(&format!("{}{}", conclusion.out, conclusion.err));
    let reason = output.lines().rfind(|line| GATE_WORDS.iter().any(|word| line.contains(word)));
    let quoted_reason =
        reason.map(|line| format!(": {}", api::name::one_line(line, 300))).unwrap_or_default();
    let message =
        RunnerFailure::DespitePasses.describe(&format!("pytest did ({}){quoted_reason}", conclusion.status));
    CollectionError { place: "pytest".to_owned(), message, output }
}

/// Prints what the controller wrote: its standard output with `out`, and the rest to standard error.
pub fn show(conclusion: &Conclusion, out: fn(&str)) {
    if !conclusion.out.trim().is_empty() {
        out(print::visible_in_colour(&conclusion.out).trim_end());
    }
    if !conclusion.err.trim().is_empty() {
        print::say_verbatim(print::visible_in_colour(&conclusion.err).trim_end());
    }

    for kind in &conclusion.lost {
        print::say(&format!(
            "a batch's {} data did not fit into its result (512 KiB) and is missing from pytest's reports; \
             workers that can write to this project's .pytest_cache have no such limit",
            print::name(kind)
        ));
    }
}
