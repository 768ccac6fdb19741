//! What the help of all programs has in common: its width, and a section of examples.

use clap::Command;
use clap::builder::{StyledStr, Styles};
use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::io::IsTerminal;

/// The most columns of a line of help.
const MAX_COLUMNS: usize = 100;
/// The maximum width of an example. A longer one would wrap in a terminal of 80 columns, and could not be copied.
const MAX_EXAMPLE_COLUMNS: usize = 78;

/// A command line that can be copied, and what it is good for.
#[derive(Debug, Clone, Copy)]
pub struct Example {
    purpose: &'static str,
    line: &'static str,
}

/// An example. Its line begins with the program's name, and may use single quotes and end with a redirection.
pub const fn example(purpose: &'static str, line: &'static str) -> Example {
    Example { purpose, line }
}

impl Example {
    fn word(&self, position: usize) -> Option<&'static str> {
        self.line.split(' ').nth(position)
    }
}

/// Wraps the help to the terminal. In a pipe it has the full width, whichever terminal the pipe was started from.
pub(crate) fn wrapped(command: Command) -> Command {
    if std::io::stdout().is_terminal() {
        command.max_term_width(MAX_COLUMNS)
    } else {
        command.term_width(MAX_COLUMNS)
    }
}

/// The section "Examples", for a command's `after_help`.
pub fn section(examples: &[Example]) -> StyledStr {
    let styles = Styles::default();
    let heading = styles.get_header();
    let literal = styles.get_literal();

    let mut text = StyledStr::new();
    let _ = write!(text, "{heading}Examples:{heading:#}");
    for (number, Example { purpose, line }) in examples.iter().enumerate() {
        let gap = if number == 0 { "" } else { "\n" };
        let _ = write!(text, "{gap}\n  # {purpose}\n  {literal}{line}{literal:#}");
    }
    text
}

/// Adds to each subcommand's help the examples that call it. A subcommand with subcommands of its own shows only the
/// first example for each of them.
pub fn with_examples(program: Command, examples: &[Example]) -> Command {
    distribute(program, examples, 1)
}

/// Adds the examples to the subcommands of `command`, recursively. `position` is the index of the word that names the
/// subcommand in an example's line.
fn distribute(command: Command, examples: &[Example], position: usize) -> Command {
    command.mut_subcommands(|subcommand| {
        let mut calls = examples.to_vec();
        calls.retain(|example| example.word(position) == Some(subcommand.get_name()));
        if calls.is_empty() {
            return subcommand;
        }

        // Of the examples for each nested subcommand, show only the first. `insert` returns false for the later ones.
        let mut named = BTreeSet::new();
        let mut shown = calls.clone();
        shown.retain(|example| match example.word(position + 1) {
            Some(name) if subcommand.find_subcommand(name).is_some() => named.insert(name),
            _ => true,
        });
        distribute(subcommand.after_help(section(&shown)), &calls, position + 1)
    })
}

/// A command's examples as the lines of a shell script.
pub fn script(command: &Command) -> Vec<String> {
    let section = command.get_after_help().map(ToString::to_string).unwrap_or_default();
    section.lines().skip(1).map(|line| line.trim().to_owned()).collect()
}

/// Lists the mistakes in a program's help: commands without an example, examples that don't parse, and lines that are
/// too long. Each program's tests call this.
pub fn mistakes(program: Command) -> Vec<String> {
    let mut built = program.clone().term_width(MAX_COLUMNS);
    built.build();

    let mut mistakes = Vec::new();
    let mut unchecked = vec![built];
    while let Some(mut command) = unchecked.pop() {
        let name = command.get_bin_name().unwrap_or(command.get_name()).to_owned();
        let mut examples = script(&command);
        examples.retain(|line| !line.is_empty() && !line.starts_with('#'));
        if examples.is_empty() {
            mistakes.push(format!("`{name}` has no example"));
        }

        for line in examples {
            if let Err(error) = program.clone().try_get_matches_from(words(&line)) {
                mistakes.push(format!("`{line}` does not parse: {error}"));
            }
            if line.chars().count() > MAX_EXAMPLE_COLUMNS {
                mistakes.push(format!("`{line}` has more than {MAX_EXAMPLE_COLUMNS} columns"));
            }
        }

        let help = format!("{}\n{}", command.render_help(), command.render_long_help());
        let too_long = help.lines().filter(|line| line.trim_end().chars().count() > MAX_COLUMNS);
        mistakes.extend(too_long.map(|line| format!("the help of `{name}` has too long a line: {line}")));

        let is_for_users = |below: &&Command| below.get_name() != "help" && !below.is_hide_set();
        unchecked.extend(command.get_subcommands().filter(is_for_users).cloned());
    }
    mistakes
}

/// The words that a shell would pass to the program of an example.
fn words(line: &str) -> Vec<&str> {
    let mut words = Vec::new();
    for (number, piece) in line.split('\'').enumerate() {
        let is_quoted = number % 2 == 1;
        if is_quoted {
            words.push(piece);
        } else {
            words.extend(piece.split_whitespace());
        }
    }
    words.into_iter().take_while(|word| !["<", ">", "|"].contains(word)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const EXAMPLES: [Example; 3] = [
        example("One", "x runs show 'a b' > file"),
        example("Two", "x runs show 2"),
        example("Wrong", "x runs list --all"),
    ];

    fn program() -> Command {
        let show = Command::new("show").arg(clap::Arg::new("run"));
        let runs = Command::new("runs").subcommands([show, Command::new("list")]);
        let program = Command::new("x").subcommands([runs, Command::new("bare")]);
        with_examples(program.after_help(section(&EXAMPLES[..1])), &EXAMPLES)
    }

    #[test]
    fn a_command_shows_its_examples_and_the_first_of_each_subcommand() {
        let program = program();
        let runs = program.find_subcommand("runs").unwrap();
        let show = runs.find_subcommand("show").unwrap();

        assert_eq!(script(show), ["# One", "x runs show 'a b' > file", "", "# Two", "x runs show 2"]);
        assert_eq!(script(runs), ["# One", "x runs show 'a b' > file", "", "# Wrong", "x runs list --all"]);
    }

    #[test]
    fn a_missing_example_and_a_wrong_one_are_mistakes() {
        let (missing, others): (Vec<_>, Vec<_>) =
            mistakes(program()).into_iter().partition(|it| it.ends_with("bare` has no example"));

        assert_eq!(missing.len(), 1, "{others:?}");
        assert!(!others.is_empty());
        assert!(others.iter().all(|it| it.starts_with("`x runs list --all` does not parse")), "{others:?}");
    }
}
