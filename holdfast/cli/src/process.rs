//! Runs a command as a process: parses the command line, starts the runtime and decides the exit code.
//!
//! The programs `coordinator` and `holdfast` share this code, so they begin and end alike.
//! A *delegated* command is one that `holdfast` passes on to `coordinator`; see [`crate::delegate`].

use crate::delegate::{self, Delegated};
use crate::json_error::{self, JsonError};
use crate::{Command, help};
use clap::CommandFactory;
use cli_base::connection;
use engine::submit;
use runners::Runner;
use std::process::ExitCode;
use std::time::Duration;

/// How long the process waits for threads that are still busy after the command has returned. By then, a worker's last
/// tasks have ended or were given up.
const SHUTDOWN_LIMIT: Duration = Duration::from_secs(1);

/// Watches, repairs and operates a Holdfast cluster, and runs tests on it.
#[derive(Debug, clap::Parser)]
#[command(name = "holdfast", version = api::BUILD)]
#[command(after_help = program::help::section(help::examples::FIRST_STEPS))]
pub(crate) struct HoldfastArguments {
    #[command(subcommand)]
    command: HoldfastCommand,
}

#[derive(Debug, clap::Subcommand)]
enum HoldfastCommand {
    #[command(flatten)]
    Own(Command),
    #[command(flatten)]
    Delegated(Delegated),
}

/// The entry point of the program `holdfast`.
pub fn main() -> ExitCode {
    program::begin();
    trees::namespace::serve_if_asked();
    if let Some(command) = Delegated::for_help() {
        return crate::exit(command.run());
    }

    let declared = connection::with_addresses(
        help::completed(HoldfastArguments::command()),
        cli_base::running_stack::all_addresses,
    );
    match parse_as::<HoldfastArguments>(declared).command {
        HoldfastCommand::Own(command) => command.run_as_process(),
        HoldfastCommand::Delegated(command) => crate::exit(command.run()),
    }
}

/// Prints the script with which a shell completes the commands and options of `holdfast`.
pub(crate) fn print_completions(shell: clap_complete::Shell) -> u8 {
    cli_base::print::verbatim(completion_script(shell).trim_end());
    0
}

fn completion_script(shell: clap_complete::Shell) -> String {
    // The parser takes any word in the runner's place, because it may be an argument for the project's own runner.
    let with_runners = |argument: clap::Arg| {
        if argument.get_id() == "runner_name" {
            argument.value_parser(Runner::ALL.map(Runner::name))
        } else {
            argument
        }
    };
    let mut declared = HoldfastArguments::command().mut_subcommands(|command| command.mut_args(with_runners));

    let mut script = Vec::new();
    clap_complete::generate(shell, &mut declared, "holdfast", &mut script);
    String::from_utf8_lossy(&script).into_owned()
}

/// Parses the command line. If it is invalid, the error replaces any old `--junit` report, and the process exits.
pub fn parse<Arguments: clap::Parser>() -> Arguments {
    trees::namespace::serve_if_asked();
    // Only `coordinator` begins here. It loads DuckDB, which would add about 20 ms to every task of a worker.
    worker::use_forks_as_reapers();

    let mut declared = help::completed(Arguments::command());
    if delegate::runs_as_holdfast() {
        declared = declared.mut_subcommands(delegate::with_help_of_holdfast);
    }

    // A node's start must not depend on a home directory, so only subcommands read the profile.
    let is_subcommand =
        std::env::args_os().nth(1).is_some_and(|word| declared.find_subcommand(word).is_some());
    if is_subcommand {
        declared = connection::with_addresses(declared, Vec::new);
    }
    parse_as(declared)
}

/// Parses the command line against the `declared` commands and options, or reports the error and exits.
fn parse_as<Arguments: clap::Parser>(declared: clap::Command) -> Arguments {
    let declared = with_cleaned_variables(declared, &|name| std::env::var(name).ok());
    let mut words = help::with_default_subcommand(std::env::args_os().collect());
    if words.len() == 2 && words[1] == "version" {
        words[1] = "--version".into();
    }
    let words = engine::test_run::leave_options_to_runner(words, &declared);
    json_error::note_command_line(&declared, &words);

    program::arguments::try_parse(declared, words).unwrap_or_else(|error| {
        // Clap also returns the texts of `--help` and `--version` as errors.
        if !error.use_stderr() {
            error.exit();
        }

        let arguments: Vec<_> = std::env::args_os().collect();
        let error = help::hints::with_hint(error, &arguments);
        submit::overwrite_report_after_usage_error(&arguments, &error.to_string());
        let _ = error.print();
        JsonError::of_command_line(&error).print();
        std::process::exit(error.exit_code())
    })
}

/// Makes all options of the command and its subcommands tolerate empty and quoted environment variables.
///
/// CI systems and Compose set a variable to nothing if they have no value for it, and `docker run --env-file` keeps
/// quotes and line ends. An empty variable counts as unset, and the others are cleaned.
fn with_cleaned_variables(
    command: clap::Command,
    lookup: &dyn Fn(&std::ffi::OsStr) -> Option<String>,
) -> clap::Command {
    command
        .mut_args(|arg| with_cleaned_variable(arg, lookup))
        .mut_subcommands(|subcommand| with_cleaned_variables(subcommand, lookup))
}

/// Cleans the environment variable of one option.
fn with_cleaned_variable(arg: clap::Arg, lookup: &dyn Fn(&std::ffi::OsStr) -> Option<String>) -> clap::Arg {
    let Some(literal) = arg.get_env().and_then(lookup) else { return arg };
    let cleaned = program::input::unquoted(&literal);
    if cleaned.is_empty() {
        return arg.env(None);
    }

    // A file's name may really contain quotes. So a path is cleaned only later, and only if no file has the literal name.
    let is_path = arg.get_value_names().is_some_and(|names| names == ["FILE"]);
    if cleaned == literal || is_path {
        return arg;
    }

    // Clap would read the literal value, so the cleaned one replaces the variable as the option's default.
    arg.env(None).default_value(&*cleaned.to_owned().leak())
}

/// Runs `work` on a new multi-threaded runtime, and returns the exit code of the process.
pub fn block_on(work: impl Future<Output = ExitCode>) -> ExitCode {
    let runtime = match tokio::runtime::Builder::new_multi_thread().enable_all().build() {
        Ok(runtime) => runtime,
        Err(error) => {
            eprintln!("{}: can't start threads: {error}", cli_base::print::program());
            return ExitCode::FAILURE;
        }
    };

    let code = runtime.block_on(work);
    runtime.shutdown_timeout(SHUTDOWN_LIMIT);

    // A command whose output was lost must not report success.
    let Some(error) = cli_base::print::lost_output() else { return code };
    cli_base::print::say(&format!("{}: writing to standard output: {error}", cli_base::print::program()));
    if code == ExitCode::SUCCESS { cli_base::EXIT_UNKNOWN.into() } else { code }
}

impl Command {
    /// Runs the command as the only job of this process, and returns the exit code.
    pub fn run_as_process(self) -> ExitCode {
        worker::signals::reset_inherited();

        // If a worker is the first process of a container, it runs as a child of this one.
        if matches!(self, Command::Worker(_))
            && let Some(code) = worker::first_process::supervise_if_first_process()
        {
            return ExitCode::from(code);
        }

        // Most commands create their files for the user alone. These commands keep the user's umask instead, because a
        // worker's tests inherit it, and because a JUnit report is for others to read.
        if !matches!(self, Command::Worker(_) | Command::Submit(_) | Command::Test(_) | Command::Up(_)) {
            program::private::keep_private();
        }
        program::owner::create_for_owner_of(|| self.output());

        block_on(self.run())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn completion_offers_the_runners() {
        for shell in [clap_complete::Shell::Bash, clap_complete::Shell::Zsh] {
            assert!(completion_script(shell).contains("pytest nextest cargo command"), "{shell}");
        }
    }

    #[test]
    fn an_empty_variable_is_unset_and_quotes_are_dropped() {
        for (literal, expected) in
            [("", vec!["default"]), ("\"\"", vec!["default"]), ("\"a:1,b:2\"\r", vec!["a:1", "b:2"])]
        {
            // Clap reads the real variable, and PATH is always set.
            let nodes = clap::Arg::new("nodes")
                .long("nodes")
                .env("PATH")
                .value_delimiter(',')
                .default_value("default");
            let command = clap::Command::new("holdfast").subcommand(clap::Command::new("status").arg(nodes));
            let command = with_cleaned_variables(command, &|_| Some(literal.to_owned()));
            let matches = command.get_matches_from(["holdfast", "status"]);
            let nodes = matches.subcommand().unwrap().1.get_many::<String>("nodes").unwrap();
            assert_eq!(nodes.collect::<Vec<_>>(), expected, "{literal:?}");
        }
    }
}
