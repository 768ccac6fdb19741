//! The subcommands of `holdfast`. The `coordinator` program contains them too.
//!
//! Every command is one `clap` struct with a `run` method. A command prints tables for people or, with `--json`, one
//! document for programs on standard output. Progress and errors go to standard error.
//!
//! The exit code is 0 if the command succeeded, and otherwise [`EXIT_NOT_SO`] or [`EXIT_UNKNOWN`].

mod clock_jump;
mod cluster;
pub mod delegate;
mod doctor;
mod drill;
pub mod dry_run;
mod health;
pub mod help;
mod history_read;
mod id_prefix;
mod incidents;
pub mod json_error;
mod local_stack;
mod login;
mod maintenance;
mod members;
mod node;
mod peers;
pub mod process;
mod repair;
mod report;
mod rolling_restart;
mod runs;
mod secrets;
mod settings;
mod snapshot;
mod tasks;
mod upgrade;
mod worker;
mod workers;

pub use cli_base::{CliError, ClusterArgs, EXIT_NOT_SO, EXIT_UNKNOWN, print, style};
pub use engine::submit;

use cli_base::outage;
use engine::{project, test_run};
use std::path::PathBuf;
use std::pin::Pin;
use std::process::ExitCode;

/// The subcommands that talk to a cluster.
#[derive(Debug, clap::Subcommand)]
pub enum Command {
    /// Start a cluster on this machine, to try Holdfast.
    ///
    /// The stack has nodes, a monitor, a recovery daemon and a worker. If it is partly running, this starts the missing parts and returns.
    Up(local_stack::UpCommand),
    /// Stop what `up` started; its data stays.
    Down(local_stack::StackArgs),
    /// Cause a failure and watch the repair, or send a test alert.
    ///
    /// Without NODE, the failure hits the stack that `up` started. Exit code 0: the drill passed. 1: it
    /// failed. 2: it could not be run, or a test alert could not be followed.
    Drill(drill::DrillCommand),
    /// Run the cluster's tasks on this host.
    Worker(worker::WorkerCommand),
    /// List the workers, or stop giving tasks to one.
    #[command(subcommand)]
    Workers(workers::WorkersCommand),
    /// Run a project's tests on the workers.
    Test(test_run::TestCommand),
    /// Write a project's first holdfast.toml.
    ///
    /// The file lists, as comments, the ignored files and the variables that the tests may need. This needs no cluster.
    Init(project::init::InitCommand),
    /// List and compare runs, and find their slow and flaky tests.
    #[command(subcommand)]
    Runs(runs::RunsCommand),
    /// Run shell commands on the workers, one task for each line.
    Submit(submit::SubmitCommand),
    /// Show whether the cluster is healthy, and each node's state.
    ///
    /// Exit code 0: there is a leader. 1: nodes respond, but none knows a leader. 2: no node responds.
    Status(cluster::StatusCommand),
    /// List, add, remove and replace the cluster's nodes.
    Members(members::MembersCommand),
    /// Check or repair one node.
    Node(node::NodeCommand),
    /// List, show, cancel and retry tasks.
    #[command(subcommand)]
    Tasks(tasks::TasksCommand),
    /// Stop accepting tasks for a while, or accept them again.
    ///
    /// During maintenance, no new task is accepted or given to a worker, so you can stop the nodes.
    #[command(subcommand)]
    Maintenance(maintenance::MaintenanceCommand),
    /// Show or pause automatic repair, or take an incident over.
    #[command(subcommand)]
    Repair(repair::RepairCommand),
    /// List incidents, or draft the postmortem of one.
    #[command(subcommand)]
    Incidents(incidents::IncidentsCommand),
    /// Write a report on a period of time as one HTML file.
    Report(report::ReportCommand),
    /// Show and change the cluster's retention, timeouts and limits.
    #[command(subcommand)]
    Settings(settings::SettingsCommand),
    /// Transfer leadership to another node.
    Transfer(cluster::TransferCommand),
    /// Check every node, and say what is wrong and what to do.
    ///
    /// It also says whether the cluster is protected against the next failure, and saves what it has collected in an
    /// archive, without secrets.
    ///
    /// Exit code 0: nothing is wrong. 1: something is. 2: no node responds, or the archive can't be written.
    Doctor(doctor::DoctorCommand),
    /// Ask one program whether it is healthy, as containers do.
    Health(health::HealthCommand),
    /// Make every coordinator write a snapshot now.
    Snapshot(snapshot::SnapshotCommand),
    /// Restart the nodes one at a time, without losing the quorum.
    RollingRestart(rolling_restart::RollingRestartCommand),
    /// Show whether an upgrade can be undone, or finalize it.
    #[command(subcommand)]
    Upgrade(upgrade::UpgradeCommand),
    /// Set up a production site, change it, and rotate its keys.
    #[command(subcommand)]
    Site(installer::SiteCommand),
    /// Restore a backup or rotate keys on Kubernetes.
    ///
    /// Run these commands in the controller's pod, with `kubectl exec -it controller-0 -- holdfast kubernetes …`.
    #[command(subcommand)]
    Kubernetes(controller::KubernetesCommand),
    /// Log in to a cluster, so that other commands need no flags.
    ///
    /// The addresses, authorities and tokens are kept in `~/.config/holdfast/profile.json`, or in the file that
    /// HOLDFAST_PROFILE names. Flags and variables still win. Without arguments, this renews the last login.
    Login(login::LoginCommand),
    /// Delete the profile that `login` wrote.
    Logout,
    /// Hash a password for `auth_users` in a node's config.
    ///
    /// The password is asked for, or read from standard input. The hash is argon2id.
    HashPassword(secrets::HashPasswordCommand),
    /// Create or revoke a token for a program or a script.
    Token(secrets::TokenCommand),
    /// Print the completion script for a shell.
    Completions {
        /// bash, zsh, fish, elvish or powershell.
        shell: clap_complete::Shell,
    },
}

impl Command {
    /// The file that the command writes, if it writes one.
    pub fn output(&self) -> Option<PathBuf> {
        match self {
            Command::Submit(command) => command.junit.clone(),
            Command::Test(command) => command.junit.clone(),
            // If the user names no file, these commands write into the current directory.
            Command::Doctor(command) => Some(command.output.clone().unwrap_or_default()),
            Command::Report(command) => Some(command.output.clone().unwrap_or_default()),
            _ => None,
        }
    }

    /// Runs the command, and prints any error on standard error.
    ///
    /// The future is boxed, so that the commands are compiled once, here, and not again in `coordinator`.
    pub fn run(self) -> Pin<Box<dyn Future<Output = ExitCode>>> {
        Box::pin(self.execute())
    }

    async fn execute(self) -> ExitCode {
        let needs_leader = self.needs_leader();
        let gives_verdict = self.gives_verdict();
        let is_quiet = matches!(&self, Command::Submit(command) if command.quiet);

        let work = Box::pin(self.dispatch());
        let outcome = if needs_leader { outage::explained(work, is_quiet).await } else { work.await };
        match outcome {
            Err(error @ (CliError::Client(_) | CliError::NotSubmitted { .. })) if gives_verdict => {
                exit(Err(CliError::NoVerdict(Box::new(error))))
            }
            outcome => exit(outcome),
        }
    }

    /// Whether exit code 1 means that a test or a task has failed, so that a refused request must not end with it.
    fn gives_verdict(&self) -> bool {
        match self {
            Command::Test(_) | Command::Runs(runs::RunsCommand::Retry(_)) => true,
            Command::Submit(command) => command.wait,
            _ => false,
        }
    }

    /// Whether the command waits or fails while the cluster has no leader.
    ///
    /// The other commands diagnose an outage themselves, or call no cluster.
    fn needs_leader(&self) -> bool {
        matches!(
            self,
            Command::Workers(_)
                | Command::Test(_)
                | Command::Runs(_)
                | Command::Submit(_)
                | Command::Members(_)
                | Command::Tasks(_)
                | Command::Maintenance(_)
                | Command::Settings(_)
                | Command::Transfer(_)
                | Command::RollingRestart(_)
                | Command::Upgrade(_)
                | Command::Token(_)
        )
    }

    async fn dispatch(self) -> Result<u8, CliError> {
        match self {
            // Setting up a cluster.
            Command::Up(command) => command.run().await,
            Command::Down(stack) => stack.down(),
            Command::Site(command) => command.run().await,
            Command::Kubernetes(command) => command.run().await,

            // Running work.
            Command::Init(command) => command.run().await,
            Command::Test(command) => command.run().await,
            Command::Submit(command) => command.run().await,
            Command::Runs(command) => command.run().await,
            Command::Tasks(command) => command.run().await,
            Command::Worker(command) => command.run().await,
            Command::Workers(command) => command.run().await,

            // Inspecting a cluster.
            Command::Status(command) => command.run().await,
            Command::Health(command) => command.run().await,
            Command::Doctor(command) => command.run().await,
            Command::Incidents(command) => command.run().await,
            Command::Report(command) => command.run().await,

            // Operating a cluster.
            Command::Members(command) => command.run().await,
            Command::Node(command) => command.run().await,
            Command::Maintenance(command) => command.run().await,
            Command::Repair(command) => command.run().await,
            Command::Settings(command) => command.run().await,
            Command::Transfer(command) => command.run().await,
            Command::Snapshot(command) => command.run().await,
            Command::RollingRestart(command) => command.run().await,
            Command::Upgrade(command) => command.run().await,
            Command::Drill(command) => command.run().await,

            // Credentials and the user's shell.
            Command::Login(command) => command.run().await,
            Command::Logout => login::log_out(),
            Command::HashPassword(command) => command.run(),
            Command::Token(command) => command.run().await,
            Command::Completions { shell } => Ok(process::print_completions(shell)),
        }
    }
}

/// Turns the outcome of a command into its exit code, and prints any error on standard error.
pub fn exit(outcome: Result<u8, CliError>) -> ExitCode {
    let error = match outcome {
        Ok(code) => return ExitCode::from(code),
        Err(error) => error,
    };

    let message = error.to_string();
    if program::log::is_started() {
        program::log::last_words(&format!("{}: {}", print::program(), print::visible(&message)));
    } else {
        print::error(&message);
    }
    json_error::JsonError::of(&error).print();
    ExitCode::from(error.exit_code())
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Parser;
    use client::ClientError;

    #[derive(Debug, clap::Parser)]
    struct Program {
        #[command(subcommand)]
        command: Command,
    }

    #[test]
    fn the_command_line_is_consistent() {
        use clap::CommandFactory;
        Program::command().debug_assert();
    }

    #[test]
    fn a_worker_takes_lists_of_pairs() {
        let line = "x worker --coordinators a:1,b:2 --labels os=linux,gpu=a100 --resources mem=4 --slots 3";
        let Command::Worker(worker) = Program::parse_from(line.split(' ')).command else { panic!() };
        assert_eq!(worker.cluster.coordinators, ["a:1", "b:2"]);
        assert_eq!(worker.labels, [("os".into(), "linux".into()), ("gpu".into(), "a100".into())]);
        assert_eq!(worker.resources, [("mem".into(), 4)]);
        assert_eq!(worker.slots, 3);
        for wrong in ["x worker --labels os", "x worker --resources mem=lots", "x worker --slots 0"] {
            assert!(Program::try_parse_from(wrong.split(' ')).is_err(), "{wrong}");
        }
    }

    #[test]
    fn an_address_without_a_port_is_named() {
        let cluster = |list: &str| ClusterArgs {
            coordinators: list.split(',').map(str::to_owned).collect(),
            token_file: None,
            ca: None,
            json: false,
        };
        assert!(cluster("127.0.0.1:8080, [::1]:8081").client().is_ok());
        assert!(cluster("http://127.0.0.1:8080/").client().is_ok());
        assert!(matches!(cluster("https://a:1,b:2").client(), Err(CliError::Client(ClientError::Access(_)))));
        for wrong in ["localhost", "a:1,b", ":8080", "a:0", "a:99999"] {
            assert!(matches!(cluster(wrong).client(), Err(CliError::Usage(_))), "{wrong}");
        }
        assert!(matches!(cluster("").client(), Err(CliError::Client(ClientError::NoAddress))));
    }
}
