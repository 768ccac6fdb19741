//! The `holdfast` command's overview, and what a command with subcommands does when none is named.

use clap::builder::StyledStr;
use std::ffi::OsString;
use std::fmt::Write as _;

/// The commands by purpose, the most used first.
const GROUPS: [(&str, &[&str]); 5] = [
    ("During and after an incident", &["status", "incidents", "repair", "doctor", "node", "report"]),
    (
        "Planned work",
        &["maintenance", "rolling-restart", "drill", "transfer", "members", "snapshot", "settings"],
    ),
    ("Tests and tasks", &["test", "runs", "submit", "tasks", "worker", "workers"]),
    ("A stack on this machine", &["up", "down"]),
    ("Setup", &["site", "login", "logout", "token", "hash-password", "health", "completions"]),
];

/// The subcommand that each of these commands runs if none is named. All of them only read.
const DEFAULTS: [(&str, &str); 7] = [
    ("incidents", "list"),
    ("maintenance", "status"),
    ("repair", "status"),
    ("runs", "list"),
    ("settings", "get"),
    ("tasks", "list"),
    ("workers", "list"),
];

/// Makes the help list the commands in groups. They stay in one indented block, which is how scripts find them.
pub fn grouped(command: clap::Command) -> clap::Command {
    let (heading, name_style) = (*command.get_styles().get_header(), *command.get_styles().get_literal());
    let mut list = StyledStr::new();
    let _ = write!(list, "{heading}Commands:{heading:#}");
    for (title, names) in GROUPS {
        let _ = write!(list, "\n  [{title}]");
        for below in names.iter().filter_map(|name| command.find_subcommand(name)) {
            let about = below.get_about().map(ToString::to_string).unwrap_or_default();
            let _ = write!(list, "\n  {name_style}{:<16}{name_style:#} {about}", below.get_name());
        }
    }
    let _ = write!(list, "\n\n{heading}Options:{heading:#}");
    command.after_help(list).help_template("{about}\n\n{usage-heading} {usage}{after-help}\n{options}")
}

/// The command line with the default subcommand, where a command is followed by nothing but options.
pub fn with_default_subcommand(mut words: Vec<OsString>) -> Vec<OsString> {
    let is_option = |word: &OsString| word.as_encoded_bytes().starts_with(b"--") && word != "--help";
    let default = words.get(1).and_then(|word| DEFAULTS.iter().find(|(command, _)| word == command));
    if let Some((_, subcommand)) = default.filter(|_| words.get(2).is_none_or(is_option)) {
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
    fn a_bare_command_shows_what_there_is() {
        let completed = |line: &str| with_default_subcommand(line.split(' ').map(OsString::from).collect());
        for (command, _) in DEFAULTS {
            for line in [format!("holdfast {command}"), format!("holdfast {command} --json")] {
                assert!(HoldfastArguments::try_parse_from(completed(&line)).is_ok(), "{line}");
            }
        }
        for line in ["holdfast repair --help", "holdfast repair -h", "holdfast repair pause", "holdfast"] {
            assert_eq!(completed(line).join(" ".as_ref()), line);
        }
    }
}
