//! `holdfast up` and `holdfast down`, and how the other commands find the stack that `up` started.
//!
//! A stack is a cluster on this machine, together with its monitor, its recovery daemon and its workers.

use crate::dry_run::Forecast;
use cli_base::connection::{self};
use cli_base::{CliError, print};
use stack::binaries::Binaries;
use stack::layout::Layout;
use stack::record::Record;
use stack::{registry, up};
use std::path::PathBuf;

/// The number of nodes of a new stack.
const DEFAULT_NODES: usize = 3;
/// The port of the first node of a new stack.
const DEFAULT_BASE_PORT: u16 = 8080;

#[derive(Debug, clap::Args)]
#[command(args_override_self = true)]
pub struct UpCommand {
    /// Return once everything is ready, and leave it running.
    #[arg(long, short)]
    detach: bool,
    /// Number of coordinators, 1 to 7; by default as last time, or 3.
    #[arg(long, value_name = "N")]
    nodes: Option<usize>,
    /// Port of the first coordinator; by default as last time, or 8080. The monitor takes PORT+10, the recovery
    /// daemon PORT+11, and the coordinators' metrics start at PORT+100.
    #[arg(long, value_name = "PORT")]
    base_port: Option<u16>,
    /// Directory for configs, data and logs; by default `~/.local/state/holdfast/stack`.
    #[arg(long, value_name = "DIR")]
    data: Option<PathBuf>,
    /// Number of workers; they carry the labels zone=a, zone=b and so on.
    #[arg(long, default_value_t = 1, value_name = "N")]
    workers: usize,
    /// Delete the data of the last start first.
    #[arg(long)]
    fresh: bool,
    /// With --fresh: list what would be deleted, and neither delete nor start anything.
    #[arg(long, requires = "fresh")]
    dry_run: bool,
    /// Leave out the recovery daemon.
    #[arg(long)]
    no_recovery: bool,
    /// Also start Prometheus and Alertmanager, from PATH, with the shipped rules.
    #[arg(long)]
    observability: bool,
    /// Run a crash drill once everything is ready.
    #[arg(long, conflicts_with = "no_recovery")]
    drill: bool,
}

impl UpCommand {
    pub async fn run(self) -> Result<u8, CliError> {
        let running = registry::running();
        let uses_default_folder = self.data.is_none();
        let data = registry::resolve(&self.data.unwrap_or_else(registry::default_data))?;
        if uses_default_folder
            && let Some(running) = running
            && running.layout.data != data
        {
            let other = registry::quoted(&running.layout.data);
            print::say(&format!(
                "note: another stack is running; to start its missing parts instead: holdfast up --data {other}"
            ));
        }

        // Unless the start is fresh, the stack keeps the size and the ports of its last start.
        let (default_nodes, default_base_port) = match Record::read(&data)? {
            Some(last) if !self.fresh => (last.layout.nodes, last.layout.base_port),
            _ => (DEFAULT_NODES, DEFAULT_BASE_PORT),
        };
        let options = up::Options {
            layout: Layout {
                data,
                nodes: self.nodes.unwrap_or(default_nodes),
                base_port: self.base_port.unwrap_or(default_base_port),
            },
            workers: self.workers,
            recovery: !self.no_recovery,
            observability: self.observability,
            detach: self.detach,
            keep: !self.fresh,
            drill: self.drill,
            register: true,
        };
        if self.dry_run {
            let as_json = false;
            return Ok(forecast_fresh_start(&options.layout).show(as_json));
        }

        connection::note_profile_before_stack();
        up::run(options, &Binaries::find()?).await?;
        Ok(0)
    }
}

/// What `holdfast up --fresh` would delete and start.
fn forecast_fresh_start(layout: &Layout) -> Forecast {
    let paths = match stack::deleted_by_fresh_start(layout) {
        Ok(paths) => paths,
        Err(error) => return Forecast::Refused(error.to_string()),
    };

    let mut effects =
        Vec::from_iter(paths.iter().map(|path| format!("{} would be deleted for good.", path.display())));
    effects.push(format!("An empty stack would start in {}, if its ports are free.", layout.data.display()));
    Forecast::Proceeds(effects)
}

#[derive(Debug, clap::Args)]
#[command(args_override_self = true)]
pub struct StackArgs {
    /// The directory that was given to `up`; by default that of the running stack that you started last.
    #[arg(long, value_name = "DIR")]
    pub data: Option<PathBuf>,
}

impl StackArgs {
    /// The stack's data folder: the one that the user named, or else that of the running stack, or else the default.
    pub fn data(self) -> PathBuf {
        if let Some(named) = self.data {
            return named;
        }
        match registry::running() {
            Some(running) => running.layout.data,
            None => registry::default_data(),
        }
    }

    pub fn down(self) -> Result<u8, CliError> {
        stack::down::run(&self.data())?;
        Ok(0)
    }
}
