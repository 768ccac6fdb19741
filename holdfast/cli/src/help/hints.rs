//! What the command says when it does not know a word: the nearest harmless command, or the one that does the job.

use clap::builder::StyledStr;
use clap::error::{ContextKind, ContextValue, ErrorKind};
use std::ffi::OsString;

/// The commands, values and options that stop, delete or replace something, or that skip a question.
///
/// These are never suggested for their spelling, because people paste a suggestion without reading about it.
#[rustfmt::skip]
const DESTRUCTIVE: &[&str] = &[
    "restore", "recover-quorum", "rolling-restart", "transfer", "drill", "down", "logout",
    "remove", "replace", "rejoin", "leave", "cancel", "finalize", "rotate", "revoke", "apply", "install",
    "clean-up", "rebuild-db", "accept-loss", "force-sync", "set-aside", "unfence",
    "crash", "hang", "database", "log", "alertmanager",
    "--fresh", "--force", "--yes",
];

/// Commands that people know from other tools, and what does their job here.
const HINTS: &[(&[&str], &str)] = &[
    (&["start"], "`holdfast up` starts a cluster on this machine"),
    (&["stop"], "`holdfast down` stops the cluster that `holdfast up` started, and keeps its data"),
    (
        &["restart", "node restart"],
        "`holdfast rolling-restart NODE` restarts a node without losing the quorum",
    ),
    (
        &["nodes", "ps", "cluster", "endpoint", "leader", "node list", "node show", "node status"],
        "`holdfast status` shows every node",
    ),
    (&["top", "watch"], "`holdfast status --watch` keeps showing every node"),
    (&["ui", "dashboard"], "the monitor serves the cluster view, and `holdfast up` prints its address"),
    (&["node add", "node remove", "node replace"], "`holdfast members --help` shows how to change the nodes"),
    (
        &["log", "logs", "node log", "node logs", "tasks log", "tasks logs"],
        "the cluster view's Logs page has the nodes' log lines, and `holdfast tasks show ID` a task's output",
    ),
    (&["runs logs", "runs status", "runs watch"], "`holdfast runs show RUN` shows a run and its failures"),
    (
        &["run list", "run show", "run view", "run watch", "run cancel", "run rerun"],
        "`holdfast runs --help` lists the commands for runs",
    ),
    (&["run", "exec"], "`holdfast test pytest` runs a suite, and `holdfast submit` runs shell commands"),
    (&["alerts", "events"], "`holdfast incidents list` shows what has gone wrong"),
    (
        &["get", "list", "ls", "show", "describe", "inspect"],
        "the noun comes first, as in `holdfast workers list` and `holdfast runs show RUN`; `holdfast status` shows every node",
    ),
    (
        &["drain", "cordon", "node drain", "node cordon", "workers drain", "workers cordon"],
        "`holdfast workers hold WORKER` gives a worker no new tasks, and lets its running ones finish",
    ),
    (
        &["uncordon", "node uncordon", "workers uncordon"],
        "`holdfast workers release WORKER` gives it tasks again",
    ),
    (&["workers show", "workers status"], "`holdfast workers list` shows every worker"),
    (
        &["ack", "silence", "incidents ack", "incidents resolve"],
        "`holdfast repair ack --help` shows how to take an incident over from the daemons",
    ),
    (&["config"], "`holdfast settings get` shows the cluster's settings"),
];

/// Options with which other tools choose a format.
const FORMAT_OPTIONS: &[&str] = &["-o", "--output", "--format"];
const FORMAT_HINT: &str = "commands that print tables also take `--json`";

/// Corrects clap's suggestions in the `error` for the command line `words`, which begins with the program.
pub(crate) fn with_hint(mut error: clap::Error, words: &[OsString]) -> clap::Error {
    let is_unknown_word = matches!(error.kind(), ErrorKind::InvalidSubcommand | ErrorKind::InvalidValue);
    let hint = if is_unknown_word { hint_for(words) } else { None };

    for kind in [ContextKind::SuggestedSubcommand, ContextKind::SuggestedValue, ContextKind::SuggestedArg] {
        let mut similar = match error.remove(kind) {
            Some(ContextValue::String(word)) => vec![word],
            Some(ContextValue::Strings(words)) => words,
            _ => continue,
        };
        similar.retain(|word| !DESTRUCTIVE.contains(&word.as_str()));

        if hint.is_none() && !similar.is_empty() {
            error.insert(kind, ContextValue::Strings(similar));
        } else if kind == ContextKind::SuggestedArg {
            // Clap has put the option into the usage line too.
            error.remove(ContextKind::Usage);
        }
    }

    let mut tips = match error.remove(ContextKind::Suggested) {
        Some(ContextValue::StyledStrs(tips)) => tips,
        _ => Vec::new(),
    };
    tips.extend(hint.or(hint_for_option(&error)).map(StyledStr::from));
    if !tips.is_empty() {
        error.insert(ContextKind::Suggested, ContextValue::StyledStrs(tips));
    }
    error
}

fn hint_for(words: &[OsString]) -> Option<&'static str> {
    let typed = Vec::from_iter(words.iter().skip(1).map(|word| word.to_str().unwrap_or_default()));
    let was_typed = |command: &&str| typed.starts_with(&Vec::from_iter(command.split(' ')));
    HINTS.iter().find(|(commands, _)| commands.iter().any(was_typed)).map(|(_, hint)| *hint)
}

fn hint_for_option(error: &clap::Error) -> Option<&'static str> {
    let Some(ContextValue::String(option)) = error.get(ContextKind::InvalidArg) else { return None };
    FORMAT_OPTIONS.contains(&option.as_str()).then_some(FORMAT_HINT)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::process::HoldfastArguments;
    use clap::Parser;

    /// The tips and the usage line that the command prints for this wrong command line.
    fn tips(line: &str) -> String {
        let words = Vec::from_iter(format!("holdfast {line}").split(' ').map(OsString::from));
        let error = with_hint(HoldfastArguments::try_parse_from(&words).unwrap_err(), &words);
        error.to_string().lines().filter(|line| line.contains("tip:") || line.contains("Usage:")).collect()
    }

    #[test]
    fn no_destructive_word_is_suggested() {
        let mistakes = [
            ("stop", "restore"),
            ("restor", "restore"),
            ("logs", "logout"),
            ("members remov node-1", "remove"),
            ("node force-snc node-1", "force-sync"),
            ("drill crsh", "crash"),
            ("up --fres", "--fresh"),
        ];
        for (line, destructive) in mistakes {
            assert!(!tips(line).contains(destructive), "{line}: {}", tips(line));
        }
    }

    #[test]
    fn a_harmless_word_is_still_suggested() {
        assert!(tips("statsu").contains("'status'"));
        assert!(tips("node verfy node-1").contains("'verify'"));
        assert!(tips("status --wach").contains("'--watch'"));
    }

    #[test]
    fn another_tools_option_for_the_format_points_to_json() {
        for line in ["status -o json", "workers list --output=json", "runs list --format json"] {
            assert!(tips(line).contains(FORMAT_HINT), "{line}: {}", tips(line));
        }
        assert!(!tips("status --wach").contains(FORMAT_HINT));
    }

    #[test]
    fn every_hint_is_shown_and_names_commands_that_exist() {
        for (commands, hint) in HINTS {
            for command in *commands {
                assert!(tips(command).contains(hint), "{command}: {}", tips(command));
            }

            for advice in hint.split('`').skip(1).step_by(2) {
                if let Err(error) = HoldfastArguments::try_parse_from(advice.split(' ')) {
                    assert_eq!(error.kind(), ErrorKind::DisplayHelp, "{advice}: {error}");
                }
            }
        }
    }
}
