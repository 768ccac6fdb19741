//! Generates `docs/cli.md` from the declarations of the command line, and tests that the file is current.
//!
//! Each argument becomes a *row* of a Markdown table. Rows are compared as text, to list shared options only once.

use clap::{Arg, Args, Command, Subcommand};
use std::fmt::Write as _;

const INTRODUCTION: &str = "# Command line

Use `holdfast` to run tests and workers and to operate a cluster. [`coordinator`](#coordinator) runs a node and has the commands \
that need a node's storage code, such as backup and restore. Where it is installed, `holdfast` has those commands too, and asks \
before they replace data. `coordinator` also accepts every command of `holdfast`.

Results go to standard output, progress and errors to standard error. Unless a command says otherwise, the exit code is 0 for \
success; 1 if the answer is no, the request was refused or a task failed; and 2 if the outcome is unknown or the usage was wrong.

With `--json`, a command that ends with an error prints `{\"error\": {…}}` as the last line of standard error, with the keys `kind` \
(`usage`, `failed` or `unknown`), `code` (the API's error code, or null), `message` and `exit_code`.

Output is coloured on a terminal. `NO_COLOR=1` turns colour off, and `CLICOLOR_FORCE=1` keeps it in a pipe or a CI log.

Without a subcommand, `incidents`, `members`, `runs`, `settings` and `tasks` list what there is, and `maintenance` and `repair` show their \
status. The package installs completions for bash, zsh and fish; elsewhere, use [`holdfast completions`](#holdfast-completions).

## Common options

Commands that talk to a cluster take these options.
";

/// Returns the page for the command line of `coordinator`, which includes that of `holdfast`.
pub fn page(command: &Command) -> String {
    let mut common = cli::ClusterArgs::augment_args(Command::new("common"));
    common.build();
    let common = rows(&common);
    let mut page = format!("{INTRODUCTION}{HEAD}{}", common.concat());

    // The commands of `holdfast` come first, and then those that only `coordinator` has.
    let (client, node): (Vec<&Command>, Vec<&Command>) =
        subcommands(command).into_iter().partition(|below| cli::Command::has_subcommand(below.get_name()));
    for below in client {
        write_tree(&mut page, below, "holdfast", &common, &[]);
    }
    write_section(&mut page, command, "coordinator", &common, &[]);
    for below in node {
        write_tree(&mut page, below, "coordinator", &common, &[]);
    }
    page
}

/// The header of a table of arguments.
const HEAD: &str = "\n| argument | default | meaning |\n|---|---|---|\n";

fn subcommands(command: &Command) -> Vec<&Command> {
    command.get_subcommands().filter(|below| below.get_name() != "help" && !below.is_hide_set()).collect()
}

/// Writes the sections of a command and its subcommands. Options that all the subcommands take are listed once.
///
/// `common` has the rows of the common options, and `listed` has the rows that the parent's section already shows.
fn write_tree(page: &mut String, command: &Command, parent: &str, common: &[String], listed: &[String]) {
    let path = format!("{parent} {}", command.get_name());
    write_section(page, command, &path, common, listed);

    let below = subcommands(command);
    let mut shared = if below.len() > 1 { rows(below[0]) } else { Vec::new() };
    shared.retain(|row| !common.contains(row) && below.iter().all(|one| rows(one).contains(row)));
    if !shared.is_empty() {
        let _ = write!(page, "\nAll its subcommands take these options.\n{HEAD}{}", shared.concat());
    }

    for one in below {
        write_tree(page, one, &path, common, &shared);
    }
}

/// Writes the section of one command, without the rows that are `listed` with its parent.
///
/// If the command takes all of the `common` options, a link replaces their rows.
fn write_section(page: &mut String, command: &Command, path: &str, common: &[String], listed: &[String]) {
    let _ = write!(page, "\n## `{path}`\n");
    if let Some(about) = command.get_long_about().or_else(|| command.get_about()) {
        let _ = write!(page, "\n{}\n", about.to_string().trim());
    }

    let mut shown = rows(command);
    shown.retain(|row| !listed.contains(row));
    let takes_common = common.iter().all(|row| shown.contains(row));
    if takes_common {
        shown.retain(|row| !common.contains(row));
    }
    if !shown.is_empty() {
        let _ = write!(page, "{HEAD}{}", shown.concat());
    }
    if takes_common {
        page.push_str("\nTakes the [common options](#common-options).\n");
    }

    // If a command requires a subcommand, its examples are shown in the sections of the subcommands.
    let is_group = command.is_subcommand_required_set();
    let examples = program::help::script(command);
    if !is_group && !examples.is_empty() {
        let _ = write!(page, "\n```sh\n{}\n```\n", examples.join("\n"));
    }
}

/// Returns a row for each argument of the command, except `--help` and `--version`.
fn rows(command: &Command) -> Vec<String> {
    let shown = command.get_arguments().filter(|arg| !["help", "version"].contains(&arg.get_id().as_str()));
    shown.map(row).collect()
}

/// Formats one argument as a row with its name, its default and its help.
fn row(arg: &Arg) -> String {
    let values: Vec<String> =
        arg.get_value_names().unwrap_or_default().iter().map(|name| format!(" {name}")).collect();
    let takes_values = arg.get_action().takes_values();
    let name = match (arg.get_long(), takes_values) {
        (Some(long), true) => format!("--{long}{}", values.concat()),
        (Some(long), false) => format!("--{long}"),
        (None, _) => values.concat().trim().to_owned(),
    };
    let name = name.replace('|', "\\|");

    let defaults: Vec<_> =
        arg.get_default_values().iter().map(|v| v.to_string_lossy().into_owned()).collect();
    let default = if defaults.is_empty() || !takes_values {
        String::new()
    } else {
        format!("`{}`", defaults.join(","))
    };

    let env =
        arg.get_env().map(|env| format!(" (environment: `{}`)", env.to_string_lossy())).unwrap_or_default();
    let help = arg.get_long_help().or_else(|| arg.get_help()).map(ToString::to_string).unwrap_or_default();
    let help = help.split_whitespace().collect::<Vec<_>>().join(" ").replace('|', "\\|");
    let choices: Vec<String> = arg
        .get_possible_values()
        .iter()
        .filter_map(|value| Some(format!("<br>`{}`: {}", value.get_name(), value.get_help()?)))
        .collect();

    format!("| `{name}` | {default} | {help}{env}{} |\n", choices.concat())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::Arguments;
    use clap::CommandFactory;

    #[test]
    fn the_reference_is_current() {
        let path = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/cli.md");
        let mut command = cli::help::completed(Arguments::command());
        command.build();
        let written = page(&command);
        if std::env::var_os("UPDATE").is_some() {
            std::fs::write(&path, &written).unwrap();
        }
        let stands = std::fs::read_to_string(&path).unwrap_or_default();
        assert!(
            stands == written,
            "docs/cli.md is not current: UPDATE=1 cargo test -p coordinator --lib the_reference_is_current"
        );
    }

    #[test]
    fn every_command_has_an_example_that_parses_and_help_that_fits() {
        let mistakes = program::help::mistakes(cli::help::completed(Arguments::command()));
        assert!(mistakes.is_empty(), "{}", mistakes.join("\n"));
    }

    #[test]
    fn every_command_that_talks_to_a_cluster_takes_addresses_and_json() {
        fn walk(command: &Command, path: &str, seen: &mut usize) {
            let below: Vec<_> = command.get_subcommands().filter(|c| c.get_name() != "help").collect();
            for c in &below {
                walk(c, &format!("{path} {}", c.get_name()), seen);
            }
            let takes = |name: &str| command.get_arguments().any(|arg| arg.get_long() == Some(name));
            if below.is_empty() && takes("coordinators") {
                assert!(takes("json"), "{path} has no --json");
                *seen += 1;
            }
        }
        let mut seen = 0;
        walk(&Arguments::command(), "coordinator", &mut seen);
        assert!(seen >= 12, "{seen} commands");
    }
}
