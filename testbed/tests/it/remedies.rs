//! Each command in the runbooks and in an incident's instruction, run in its situation, has the promised effect.
//!
//! The tests take the commands from `docs/runbooks.md` and from a running monitor, so that neither can drift.

mod availability;
mod damage;
mod disk;
mod forks;
mod places;
mod routine;
mod work;

use crate::operator::{Operator, Said};
use std::path::Path;

/// The commands of our programs in the runbooks, each with the heading above it.
fn commands() -> Vec<(String, String)> {
    let text =
        std::fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/runbooks.md")).unwrap();
    let (mut heading, mut found) = ("", Vec::new());
    for line in text.lines() {
        if line.starts_with('#') {
            heading = line.trim_start_matches(['#', ' ']);
        }
        let is_ours = |code: &&str| {
            ["holdfast ", "coordinator ", "monitor ", "recovery ", "du "]
                .iter()
                .any(|name| code.starts_with(name))
        };
        found.extend(
            line.split('`')
                .skip(1)
                .step_by(2)
                .filter(is_ours)
                .map(|code| (heading.to_owned(), code.to_owned())),
        );
    }
    found
}

/// The command in this alert's runbook that begins so.
fn runbook(alert: &str, beginning: &str) -> String {
    let found =
        commands().into_iter().find(|(heading, command)| heading == alert && command.starts_with(beginning));
    let command = found.unwrap_or_else(|| panic!("the runbook of {alert} has no `{beginning}`")).1;
    // A test has one run.
    command.strip_suffix(" N").map_or(command.clone(), |command| format!("{command} 1"))
}

impl Operator {
    /// Runs the monitor's command for this cause, which must be the runbook's with the addresses filled in.
    async fn follows(&self, cause: &str, of_runbook: &str) -> Said {
        let expected = of_runbook
            .replace("\"$NODE\"", &self.variables["NODE"])
            .replace("\"$NODE_ID\"", &self.variables["NODE_ID"]);
        let verb: Vec<&str> = expected.split(' ').take(2).collect();
        let told = self.is_told(cause, &verb.join(" ")).await;
        let mut words: Vec<&str> = told.split(' ').collect();
        for option in ["--coordinators", "--node"] {
            if let Some(at) = words.iter().position(|word| *word == option) {
                words.drain(at..at + 2);
            }
        }
        assert_eq!(words.join(" "), expected);
        self.pastes(&told).await
    }

    /// Runs an instruction's command in a shell that knows no address.
    async fn pastes(&self, told: &str) -> Said {
        let closed = self.closed_address();
        self.run(&format!("HOLDFAST_COORDINATORS={closed} HOLDFAST_RECOVERY={closed} {told}")).await
    }
}

#[test]
fn every_command_of_the_runbooks_is_run_by_a_test() {
    let files = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/it/remedies").read_dir().unwrap();
    let source: String = files.map(|file| std::fs::read_to_string(file.unwrap().path()).unwrap()).collect();
    let arguments =
        |call: &'_ str| Some((call.split('"').nth(1)?.to_owned(), call.split('"').nth(3)?.to_owned()));
    let tested: Vec<(String, String)> = source.split("runbook(").skip(1).filter_map(arguments).collect();
    let mut untested = commands();
    assert!(untested.len() > 40, "{untested:?}");
    untested.retain(|(alert, command)| {
        !tested.iter().any(|(of, beginning)| of == alert && command.starts_with(beginning))
    });
    assert_eq!(untested, [], "no test in tests/it/remedies runs these");
}
