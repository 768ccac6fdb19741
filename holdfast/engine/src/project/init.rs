//! `holdfast init`: writes a project's first settings from what it finds.
//!
//! Each finding is written as a comment, because only the project knows whether a file or a variable may leave the machine.

use super::{FILE_NAME, Settings, leads_outside};
use crate::differences::files::Group;
use crate::differences::{self, Difference, variables};
use crate::files::{FileOptions, Sources};
use crate::submit::screen::Screen;
use crate::submit::writing;
use crate::test_run::runner_choice::RunnerChoice;
use cli_base::{CliError, print};
use runners::{Runner, VariableReads};
use std::collections::BTreeSet;
use std::io::Write;
use std::path::Path;

/// Files that show which runner a project uses.
const RUNNER_MARKERS: [(&str, Runner); 9] = [
    ("pytest.ini", Runner::Pytest),
    ("conftest.py", Runner::Pytest),
    ("pyproject.toml", Runner::Pytest),
    ("setup.py", Runner::Pytest),
    ("tox.ini", Runner::Pytest),
    (".config/nextest.toml", Runner::Nextest),
    ("Cargo.toml", Runner::Cargo),
    ("test_*.py", Runner::Pytest),
    ("*/test_*.py", Runner::Pytest),
];

#[derive(Debug, clap::Args)]
pub struct InitCommand {
    /// The runner and its arguments, as for `test`. By default, the project's files choose the runner.
    #[arg(trailing_var_arg = true, value_name = "RUNNER")]
    words: Vec<String>,
}

impl InitCommand {
    pub async fn run(mut self) -> Result<u8, CliError> {
        let cwd = std::env::current_dir()
            .map_err(|source| CliError::Io { what: "finding the working directory".into(), source })?;
        if let Some(file) = Settings::find(&cwd)?.file {
            return Err(CliError::Usage(format!(
                "this project has its settings in {}: edit that file",
                file.display()
            )));
        }

        // A runner's arguments are relative to the settings, so with arguments the file belongs where they were typed.
        let sources = Sources::of(&cwd, &FileOptions::default(), &Settings::default())?;
        let folder = if self.words.len() > 1 { &cwd } else { &sources.project };
        if self.words.is_empty() {
            let marker = RUNNER_MARKERS.iter().find(|(name, _)| FileOptions::matches_something(folder, name));
            self.words.extend(marker.map(|(_, runner)| runner.name().to_owned()));
        }
        let choice = if self.words.is_empty() { None } else { Some(RunnerChoice::of(&self.words)?) };

        let snapshot = sources.snapshot(&Screen::new(false)).await?;
        let mut found = differences::files::of(&snapshot, &[], &[]);
        let unwatched = VariableReads { is_incomplete: true, ..VariableReads::default() };
        let runner = choice.as_ref().map(|choice| choice.runner);
        found.extend(variables::of(
            &variables::undecided(&[]),
            runner,
            &unwatched,
            &BTreeSet::new(),
            &snapshot,
        ));

        let file = folder.join(FILE_NAME);
        let text = first_version(choice.as_ref(), &found, folder);
        let written = std::fs::File::create_new(&file).and_then(|mut open| open.write_all(text.as_bytes()));
        written.map_err(|source| writing(&file, source))?;

        let next = match found.len() {
            0 => "Commit it".to_owned(),
            count => format!("Decide on its {}, and commit it", print::counted(count, "commented finding")),
        };
        print::out(&print::name(&format!("Wrote {}. {next}.", file.display())));
        Ok(0)
    }
}

fn first_version(choice: Option<&RunnerChoice>, found: &[Difference], folder: &Path) -> String {
    let mut files = String::new();
    let mut names = String::new();
    for difference in found {
        match difference {
            _ if difference.credentials(folder).is_some() => {
                files.push_str(&format!("    # {}\n", difference.describe(folder)))
            }
            Difference::Files(group) => files.push_str(&pattern_line(group, folder)),
            Difference::Link { target, .. } => {
                files.push_str(&pattern_line(&Group::single(target.clone()), folder))
            }
            Difference::Variable { name, evidence } => {
                names.push_str(&format!(
                    "    # {},  # {}\n",
                    quoted(name),
                    print::name(&evidence.describe(folder))
                ));
            }
            _ => files.push_str(&format!("    # {}\n", difference.describe(folder))),
        }
    }

    let runner = match choice {
        Some(choice) => {
            let arguments = Vec::from_iter(choice.arguments.iter().map(|argument| quoted(argument)));
            format!("runner = {}\narguments = [{}]", quoted(&choice.name()), arguments.join(", "))
        }
        None => r#"# runner = "command"
# arguments = ["--list", "ls test/*.test.js", "--run", "node --test {tests}"]"#
            .to_owned(),
    };
    format!(
        r#"# Settings for `holdfast test`. Options on the command line win.
{runner}

# Ignored files that the tests need, as patterns of .gitignore.
# Uncomment a finding to send it, or move it to `exclude`.
include = [
{files}]
exclude = []

# Variables that the tests get from your shell. The cluster does not store their values.
# Uncomment a finding to pass it, or move it to `leave-env`.
env = [
{names}]
leave-env = []

# Files that come back from passing batches too.
# bring-back = ["coverage/"]

# Labels that a worker must have.
# labels = {{ pool = "browsers" }}

# Exit with 2 if a run finds a difference that this file does not decide.
# strict = true
"#
    )
}

fn pattern_line(group: &Group, folder: &Path) -> String {
    let relative = group.pattern_in(folder);
    let pattern = if leads_outside(&relative) { relative } else { format!("/{relative}") };
    format!("    # {},\n", quoted(&pattern))
}

/// Writes a string of TOML. Its escapes are those of JSON, except that DEL needs one too.
pub(super) fn quoted(text: &str) -> String {
    serde_json::Value::from(text).to_string().replace('\u{7f}', "\\u007f")
}
