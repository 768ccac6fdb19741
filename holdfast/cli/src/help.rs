//! The overview of the commands, their examples, and what a command with subcommands does when none is named.

pub(crate) mod examples;
pub(crate) mod hints;

use clap::builder::StyledStr;
use cli_base::wrap;
use std::ffi::OsString;
use std::fmt::Write as _;

/// The commands, grouped by purpose. The most used come first.
const GROUPS: [(&str, &[&str]); 6] = [
    ("During and after an incident", &["status", "incidents", "repair", "doctor", "node", "report"]),
    ("Tests and tasks", &["test", "init", "runs", "submit", "tasks", "worker", "workers"]),
    ("A stack on this machine", &["up", "down"]),
    (
        "Planned work",
        &[
            "maintenance",
            "rolling-restart",
            "upgrade",
            "drill",
            "transfer",
            "members",
            "snapshot",
            "settings",
        ],
    ),
    ("Backup and disaster recovery", &["backup", "restore", "recover-quorum", "check-log"]),
    ("Setup", &["site", "kubernetes", "login", "logout", "token", "hash-password", "health", "completions"]),
];

/// The subcommand that each of these commands runs if none is named. All of them only read.
const DEFAULTS: [(&str, &str); 8] = [
    ("incidents", "list"),
    ("maintenance", "status"),
    ("repair", "status"),
    ("runs", "list"),
    ("settings", "get"),
    ("tasks", "list"),
    ("upgrade", "status"),
    ("workers", "list"),
];

/// The options with the addresses of a cluster's programs, and the credentials for them.
const CONNECTION_OPTIONS: [&str; 7] =
    ["coordinators", "token-file", "ca", "monitor", "monitor-token-file", "monitor-ca", "recovery"];
/// The place of `--json` among a command's options: just before `--help`, which clap gives 999.
const JSON_POSITION: usize = 998;

/// Completes the help of `holdfast` or `coordinator` with the groups, the order of the options and the examples.
pub fn completed(program: clap::Command) -> clap::Command {
    let program = grouped(program).mut_subcommands(with_own_options_first);
    program::help::with_examples(program, examples::OF_COMMANDS)
}

/// Moves the options that most commands share behind the own options of a command, and of each of its subcommands.
fn with_own_options_first(command: clap::Command) -> clap::Command {
    // How to connect is what `login` is about.
    if command.get_name() == "login" {
        return command;
    }

    let mut command = command.mut_subcommands(with_own_options_first).mut_args(|option| {
        if option.get_long() == Some("json") { option.display_order(JSON_POSITION) } else { option }
    });
    let shared = command.get_arguments().filter(|option| is_about_connection(option));
    for id in Vec::from_iter(shared.map(|option| option.get_id().clone())) {
        // This also makes the option the last one, which puts its heading after those of the command.
        command = command.mut_arg(id, |option| option.help_heading("Connection options"));
    }
    command
}

/// Whether the option says how to reach a cluster. Each of these has a variable, unlike `site init --monitor`.
fn is_about_connection(option: &clap::Arg) -> bool {
    option.get_env().is_some() && option.get_long().is_some_and(|name| CONNECTION_OPTIONS.contains(&name))
}

/// Makes the help list the commands in groups. They stay in one indented block, which is how scripts find them.
fn grouped(command: clap::Command) -> clap::Command {
    let heading = *command.get_styles().get_header();
    let name_style = *command.get_styles().get_literal();

    // The list is part of the template, which clap does not wrap. It is wrapped here for a terminal only, because scripts
    // would take a continued line for a command.
    let columns = wrap::columns_of(std::io::stdout());
    let mut template = StyledStr::new();
    let _ = write!(template, "{{about}}\n\n{{usage-heading}} {{usage}}\n\n{heading}Commands:{heading:#}");
    for (title, names) in GROUPS {
        let _ = write!(template, "\n  [{title}]");
        for subcommand in names.iter().filter_map(|name| command.find_subcommand(name)) {
            let about = subcommand.get_about().map(ToString::to_string).unwrap_or_default();
            let line = format!("  {name_style}{:<16}{name_style:#} {about}", subcommand.get_name());
            let _ = write!(template, "\n{}", wrap::fitted(&line, columns));
        }
    }
    let _ = write!(template, "\n\n{heading}Options:{heading:#}\n{{options}}{{after-help}}");
    command.help_template(template)
}

/// Inserts the default subcommand into a command line, if the command is followed by nothing or by a long option.
///
/// `--help` is an exception, so that it shows the help of the command itself.
pub(crate) fn with_default_subcommand(mut words: Vec<OsString>) -> Vec<OsString> {
    // Word 0 is the program, word 1 the command, and word 2 the place of its subcommand.
    let is_option = |word: &OsString| word.as_encoded_bytes().starts_with(b"--") && word != "--help";
    let lacks_subcommand = words.get(2).is_none_or(is_option);

    let default = words.get(1).and_then(|word| DEFAULTS.iter().find(|(command, _)| word == command));
    if lacks_subcommand && let Some((_, subcommand)) = default {
        words.insert(2, subcommand.into());
    }
    words
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::process::HoldfastArguments;
    use clap::{CommandFactory, Parser};

    #[test]
    fn the_overview_lists_every_command_once() {
        let command = HoldfastArguments::command();
        let mut declared: Vec<&str> = command.get_subcommands().map(clap::Command::get_name).collect();
        let help = grouped(command.clone()).render_help().to_string();
        let block = help.split_once("Commands:\n").unwrap().1.split_once("\n\n").unwrap().0;
        let words = block.lines().map(|line| line.strip_prefix("  ").unwrap().split(' ').next().unwrap());
        let mut listed: Vec<&str> = words.filter(|word| !word.starts_with('[')).collect();
        assert_eq!(listed[0], "status");
        declared.sort_unstable();
        listed.sort_unstable();
        assert_eq!(listed, declared);
    }

    #[test]
    fn every_command_has_an_example_that_parses_and_help_that_fits() {
        let mistakes = program::help::mistakes(completed(HoldfastArguments::command()));
        assert!(mistakes.is_empty(), "{}", mistakes.join("\n"));
    }

    #[test]
    fn a_commands_own_options_come_before_those_for_the_connection() {
        let help_of = |line: &str| {
            let program = completed(HoldfastArguments::command());
            program.try_get_matches_from(line.split(' ')).unwrap_err().to_string()
        };

        for (command, own_option) in [("runs list", "--limit"), ("status", "--watch"), ("report", "--since")]
        {
            let help = help_of(&format!("holdfast {command} -h"));
            let (own, connection) = help.split_once("Connection options:").expect(&help);
            assert!(own.find(own_option).unwrap() < own.find("    --json").unwrap(), "{help}");
            assert!(!own.contains("--token-file") && connection.contains("--token-file"), "{help}");
        }
        assert!(!help_of("holdfast site init -h").contains("Connection options:"));
    }

    #[test]
    fn a_bare_command_shows_what_there_is() {
        let with_default =
            |line: &str| with_default_subcommand(line.split(' ').map(OsString::from).collect());
        for (command, _) in DEFAULTS {
            for line in [format!("holdfast {command}"), format!("holdfast {command} --json")] {
                assert!(HoldfastArguments::try_parse_from(with_default(&line)).is_ok(), "{line}");
            }
        }
        for line in ["holdfast repair --help", "holdfast repair -h", "holdfast repair pause", "holdfast"] {
            assert_eq!(with_default(line).join(" ".as_ref()), line);
        }
    }
}
