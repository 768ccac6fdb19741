//! The commands that need a node's storage code. `holdfast` does not contain that code, so it has `coordinator` run them.
//!
//! `coordinator` replaces the `holdfast` process, and so takes over its streams, its signals and its exit code. It reads
//! the same profile and variables, so no secret is put on a command line.
//!
//! `coordinator` also contains this crate, and calls the functions here that concern its help, its messages and the
//! backup's file. The *local stack* is the cluster that `holdfast up` runs on this machine.

use cli_base::{CliError, connection, print};
use stack::binaries::Binaries;
use stack::record::Record;
use stack::registry;
use std::ffi::OsString;
use std::fmt::Write as _;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

const PROGRAM: &str = "coordinator";
/// The flag that makes `coordinator` ask before it replaces data. By default it does not ask, because scripts call it.
const ASK: &str = "--ask";
/// A hint that ends the error messages of `restore`.
const SITE_RESTORE_HINT: &str = "To restore a site, run: holdfast site restore FOLDER --backup FILE";

/// The commands that `coordinator` runs for `holdfast`.
#[derive(Debug, clap::Subcommand)]
pub enum Delegated {
    /// Save a verified backup of the cluster, or test one.
    Backup(Words),
    /// Replace the data of this host's stopped nodes with a backup.
    Restore(Words),
    /// Create a new cluster from a surviving node, when a quorum is lost for good.
    RecoverQuorum(Words),
    /// Check that a stopped node would start from its files.
    CheckLog(Words),
}

/// All that follows the command's name, `--help` included.
#[derive(Debug, clap::Args)]
#[command(disable_help_flag = true)]
pub struct Words {
    /// The command's arguments.
    #[arg(trailing_var_arg = true, allow_hyphen_values = true, hide = true)]
    words: Vec<OsString>,
}

impl Words {
    /// Whether the arguments contain `flag`, alone or as `flag=VALUE`.
    fn has_flag(&self, flag: &str) -> bool {
        self.words.iter().any(|word| word.to_string_lossy().split('=').next() == Some(flag))
    }

    /// Whether the arguments ask for the command's help.
    fn asks_for_help(&self) -> bool {
        self.has_flag("--help") || self.has_flag("-h")
    }

    /// The path in `--backup FILE` or `--backup=FILE`.
    fn backup_path(&self) -> Option<&Path> {
        let apart = self.words.iter().skip_while(|word| *word != "--backup").nth(1).map(Path::new);
        let joined = self.words.iter().find_map(|word| word.to_str()?.strip_prefix("--backup="));
        apart.or(joined.map(Path::new))
    }
}

impl Delegated {
    /// Turns `holdfast help NAME` into `holdfast NAME --help` if NAME is a delegated command, whose help only `coordinator`
    /// has. Returns None for any other command line.
    pub fn for_help() -> Option<Delegated> {
        let mut given = std::env::args_os().skip(1);
        if given.next()? != "help" {
            return None;
        }

        // The rewritten command line goes to a parser that knows only the delegated commands, so any other NAME fails.
        let words = [OsString::from("holdfast")].into_iter().chain(given).chain(["--help".into()]);
        let declared = <Delegated as clap::Subcommand>::augment_subcommands(clap::Command::new("holdfast"));
        let matches = declared.disable_help_subcommand(true).try_get_matches_from(words).ok()?;
        clap::FromArgMatches::from_arg_matches(&matches).ok()
    }

    /// Replaces this process with `coordinator`. It returns only if that program could not be started.
    pub fn run(self) -> Result<u8, CliError> {
        let (name, given) = match &self {
            Delegated::Backup(given) => ("backup", given),
            Delegated::Restore(given) => ("restore", given),
            Delegated::RecoverQuorum(given) => ("recover-quorum", given),
            Delegated::CheckLog(given) => ("check-log", given),
        };
        let program = find_program().ok_or_else(|| self.not_installed(name))?;
        let mut command = Command::new(&program);
        // `coordinator` runs under this program's name, so that its help and its messages speak of `holdfast`.
        command.arg0(print::program()).arg(name);

        let replaces_data = matches!(self, Delegated::Restore(_) | Delegated::RecoverQuorum(_));
        if replaces_data && !given.has_flag(ASK) {
            check_ask_is_supported(&program, name)?;
            command.arg(ASK);
        }
        command.args(&given.words);
        self.direct_to_local_stack(&mut command)?;

        // `exec` returns only on failure.
        Err(CliError::Io { what: format!("starting {}", program.display()), source: command.exec() })
    }

    /// Adds the local stack's addresses or configs to `command`, if the user has named no other cluster or config.
    /// `coordinator` does not look for that stack by itself.
    fn direct_to_local_stack(&self, command: &mut Command) -> Result<(), CliError> {
        if matches!(self, Delegated::Backup(_))
            && connection::names_no_cluster()
            && let Some(stack) = cli_base::running_stack::addresses()
        {
            command.env(connection::COORDINATORS, stack.coordinators);
        }

        if let Delegated::Restore(given) = self
            && !given.has_flag("--config")
            && !given.asks_for_help()
            && !has_node_config_in_environment()
        {
            command.arg("--config").args(configs_of_local_stack(given.backup_path())?);
        }
        Ok(())
    }

    /// The error for when `coordinator` can't be found. It says where to run the command instead.
    fn not_installed(&self, name: &str) -> CliError {
        let advice = match self {
            Delegated::Backup(_) => {
                "Run this command on a node's host, or install the Holdfast package here.".into()
            }
            Delegated::Restore(_) => {
                format!("Run this command on the host of each node.\n{SITE_RESTORE_HINT}")
            }
            _ => "Run this command on the host that has the node's data.".into(),
        };
        CliError::Usage(format!(
            "`holdfast {name}` needs the program `{PROGRAM}`, which is neither beside `holdfast` nor in PATH. {advice}"
        ))
    }
}

/// Whether this process runs under the name `holdfast`, as `coordinator` does when it runs a delegated command.
pub fn runs_as_holdfast() -> bool {
    print::program() == "holdfast"
}

/// Adapts the help that `coordinator` shows for a delegated command.
///
/// `holdfast` can supply the nodes' addresses and configs by itself, so the usage line must not demand them.
pub(crate) fn with_help_of_holdfast(command: clap::Command) -> clap::Command {
    match command.get_name() {
        "backup" => command.override_usage(
            "holdfast backup [OPTIONS] <--out <FILE>|--folder <DIR>>\n       holdfast backup verify [OPTIONS] <FILE>",
        ),
        "restore" => {
            let literal = *command.get_styles().get_literal();
            let mut examples = command.get_after_help().cloned().unwrap_or_default();
            let _ = write!(examples, "\n\n  # Restore the stack of `holdfast up`, after `holdfast down`");
            let _ = write!(examples, "\n  {literal}holdfast restore --backup backup.tar{literal:#}");
            command.override_usage("holdfast restore [OPTIONS] --backup <FILE>").after_help(examples)
        }
        _ => command,
    }
}

/// The data folder of the local stack that a node's config belongs to, if `holdfast up` wrote that config.
pub fn stack_of(config: &Path) -> Option<PathBuf> {
    let config = config.canonicalize().ok()?;
    let record = Record::read(config.parent()?).ok()??;
    Some(record.layout.data)
}

/// Fails if the backup can't be opened. A pipe and `-`, which means standard input, are left unopened, because they can
/// be read only once.
pub fn check_backup(path: &Path) -> Result<(), String> {
    if path == Path::new("-") {
        return Ok(());
    }

    let unreadable = |error: std::io::Error| format!("can't read the backup {}: {error}", path.display());
    let found = path.metadata().map_err(unreadable)?;
    if found.is_dir() {
        return Err(unreadable(std::io::ErrorKind::IsADirectory.into()));
    }
    if found.is_file() {
        std::fs::File::open(path).map_err(unreadable)?;
    }
    Ok(())
}

/// Finds `coordinator`. The copy beside this program is preferred to those in PATH, because it is of the same release.
fn find_program() -> Option<PathBuf> {
    if let Ok(beside) = Binaries::find().and_then(|programs| programs.path(PROGRAM)) {
        return Some(beside);
    }

    let folders = std::env::var_os("PATH")?;
    let folders = std::env::split_paths(&folders).filter(|folder| folder.is_absolute());
    folders.map(|folder| folder.join(PROGRAM)).find(|path| path.is_file())
}

/// Fails if `program` is of an earlier release that lacks `--ask`.
///
/// Without this check, the user would get an error about a flag that they never typed.
fn check_ask_is_supported(program: &Path, name: &str) -> Result<(), CliError> {
    let answer = Command::new(program).args([name, ASK, "--help"]).stdin(Stdio::null()).output();
    let is_usage_error =
        answer.is_ok_and(|answer| answer.status.code() == Some(cli_base::EXIT_UNKNOWN.into()));
    if is_usage_error {
        return Err(CliError::Usage(format!(
            "{} is older than `holdfast`, and would replace data without asking. Upgrade it, or run `{PROGRAM} {name}` \
             yourself",
            program.display()
        )));
    }
    Ok(())
}

/// Whether this process's variables are a node's config, as in the node's container.
///
/// This is stricter than [`node_config::environment::names_a_node`], for which a bare `NODE_ID` is enough. The runbooks
/// have the operator export `NODE_ID` and `DATA_DIR`, and that shell must not be taken for a node's.
fn has_node_config_in_environment() -> bool {
    let is_set = |name: &str| std::env::var_os(name).is_some_and(|value| !value.is_empty());
    is_set("HOLDFAST_NODE_ID") || ["NODE_ID", "HOST", "DATA_DIR"].into_iter().all(is_set)
}

/// The configs for a restore without `--config`, which are those of the stack that `holdfast up` created.
///
/// Fails if the user's commands go to another cluster, or if the stack is still running.
fn configs_of_local_stack(backup: Option<&Path>) -> Result<Vec<PathBuf>, CliError> {
    let no_nodes = || {
        CliError::Usage(format!(
            "name the configs of this host's nodes with --config FILE.\n{SITE_RESTORE_HINT}"
        ))
    };
    if !connection::names_no_cluster() {
        return Err(no_nodes());
    }

    if let Some(running) = registry::running() {
        // Nobody should stop the stack only to learn that the file's name was wrong.
        if let Some(backup) = backup {
            check_backup(backup).map_err(CliError::NotSo)?;
        }
        return Err(stack_is_running(&running));
    }

    let stopped = Record::read(&registry::default_data())?.ok_or_else(no_nodes)?;
    print::say(&format!(
        "note: this is for the stack in {}; `holdfast up` starts it afterwards",
        stopped.layout.data.display()
    ));
    Ok(node_configs(&stopped))
}

/// The refusal to restore a running stack. It says how to stop the stack and try again.
fn stack_is_running(running: &Record) -> CliError {
    if running.layout.data == registry::default_data() {
        return CliError::NotSo(
            "the stack on this machine is running, so nothing was changed. Stop it with `holdfast down`, and then \
             run this command again"
                .into(),
        );
    }

    // A stopped stack is found only in the default folder, so the next attempt must name the configs.
    let quoted = Vec::from_iter(node_configs(running).iter().map(|config| registry::quoted(config)));
    CliError::NotSo(format!(
        "the stack on this machine is running, so nothing was changed. Stop it with `holdfast down --data {}`, \
         and then run this command again with: --config {}",
        registry::quoted(&running.layout.data),
        quoted.join(" ")
    ))
}

fn node_configs(record: &Record) -> Vec<PathBuf> {
    record.layout.node_places().into_iter().map(|node| node.config).collect()
}
