//! `holdfast repair`: shows what the recovery daemon does, and gives it orders.
//!
//! A *plan* is what the daemon would do about an incident on one node, so an incident may have several plans. An *order*
//! is an operator's request to pause or resume repairs, or to take over or retry a plan. The command sends an order to
//! one daemon, which passes it on to the others. The daemon's API calls the pause of all repairs the *brake*.
//!
//! A plan's *standing* says how far its repair has come, and its *gate* is the check that denies its next step. The
//! *verdict* is the monitor's summary of the cluster's state. A *colleague* is any operator other than the user of this
//! command.

mod answers;
mod daemon;
mod incident_orders;
mod pauses;
mod plans;
mod status;

pub use daemon::DaemonArgs;

use cli_base::verdict::VerdictArgs;
use cli_base::{CliError, EXIT_NOT_SO};
use incident_orders::IncidentOrder;
use plans::Detail;

/// What the recovery daemon does, and what it may do.
#[derive(Debug, clap::Subcommand)]
pub enum RepairCommand {
    /// Show whether automatic repair is on, and the incidents that it is dealing with.
    ///
    /// Exit code 0: there is no such incident. 1: there is one, or automatic repair is paused. 2: the daemon does not respond.
    Status {
        #[command(flatten)]
        daemon: DaemonArgs,
        #[command(flatten)]
        verdict: VerdictArgs,
    },
    /// Show what the daemon would do about each incident, what it is waiting for, and the evidence. Exit codes as for
    /// `status`.
    Plan {
        #[command(flatten)]
        daemon: DaemonArgs,
        #[command(flatten)]
        verdict: VerdictArgs,
    },
    /// Pause automatic repair on all daemons. They keep watching, and keep alerting operators.
    ///
    /// Exit code 0: every daemon has confirmed it. 1: it was refused, or a daemon has not confirmed it; then it is still
    /// in force at the others. 2: no response. The same holds for `resume`, `ack` and `retry`.
    Pause {
        #[command(flatten)]
        daemon: DaemonArgs,
        /// Leave only this node alone; the others are still repaired.
        #[arg(long, value_name = "NODE", allow_hyphen_values = true)]
        node: Option<String>,
        /// End the pause after this time, such as 30m or 2h.
        #[arg(long = "for", value_name = "DURATION", value_parser = parse_seconds)]
        lasts: Option<u32>,
        /// The reason, which is shown wherever the pause is. If it begins with a node's name, a terminal is asked whether
        /// you mean `--node`.
        why: Vec<String>,
    },
    /// Lift your pause of automatic repair.
    ///
    /// Repairs stay off while a colleague's pause remains. If you have no pause of your own, this lifts everyone's.
    /// Exit code 1 also if NODE has no pause of its own, and stays paused with all nodes.
    Resume {
        #[command(flatten)]
        daemon: DaemonArgs,
        /// End the pause of the node with this name. Without it, the pauses of single nodes stay.
        #[arg(value_name = "NODE", conflicts_with = "node")]
        name: Option<String>,
        /// The same as NODE.
        #[arg(long, value_name = "NODE", allow_hyphen_values = true)]
        node: Option<String>,
    },
    /// Take an incident over: all daemons leave it to you, except that they start dead processes.
    Ack {
        #[command(flatten)]
        daemon: DaemonArgs,
        /// The incident's id or the start of it, or the name of a node.
        #[arg(value_parser = clap::builder::NonEmptyStringValueParser::new())]
        incident: String,
    },
    /// Hand an incident back to the daemons, or try its repair again after they have given up.
    ///
    /// Any daemon passes the request on to the one that can repair the node. A retry exits with 1 if nothing will be
    /// tried, as during a pause. `hand-back` is another name for this command.
    #[command(visible_alias = "hand-back")]
    Retry {
        #[command(flatten)]
        daemon: DaemonArgs,
        /// The incident's id or the start of it, or the name of a node.
        #[arg(value_parser = clap::builder::NonEmptyStringValueParser::new())]
        incident: String,
    },
}

/// Reads a duration such as `90m` as whole seconds.
pub(crate) fn parse_seconds(text: &str) -> Result<u32, String> {
    let seconds = listener::time::duration_seconds(text).and_then(|seconds| u32::try_from(seconds).ok());
    seconds.filter(|seconds| *seconds > 0).ok_or_else(|| "expected a time such as 90s, 30m, 2h or 1d".into())
}

impl RepairCommand {
    pub async fn run(mut self) -> Result<u8, CliError> {
        let (Self::Status { daemon, .. }
        | Self::Plan { daemon, .. }
        | Self::Pause { daemon, .. }
        | Self::Resume { daemon, .. }
        | Self::Ack { daemon, .. }
        | Self::Retry { daemon, .. }) = &mut self;
        let has_skipped_a_daemon = daemon.choose_daemon().await;

        // A daemon that fails is a problem, so `status` and `plan` must not report success after skipping one.
        let min_exit_code = if has_skipped_a_daemon { EXIT_NOT_SO } else { 0 };

        match self {
            RepairCommand::Status { daemon, verdict } => {
                let code = daemon.show(&verdict, Detail::Brief).await?;
                Ok(code.max(min_exit_code))
            }
            RepairCommand::Plan { daemon, verdict } => {
                let code = daemon.show(&verdict, Detail::Full).await?;
                Ok(code.max(min_exit_code))
            }
            RepairCommand::Pause { daemon, node, lasts, why } => daemon.pause(node, lasts, &why).await,
            RepairCommand::Resume { daemon, name, node } => daemon.resume(name.or(node)).await,
            RepairCommand::Ack { daemon, incident } => {
                daemon.order_for_incident(&incident, IncidentOrder::TakeOver).await
            }
            RepairCommand::Retry { daemon, incident } => {
                daemon.order_for_incident(&incident, IncidentOrder::Retry).await
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pause_lasts_a_positive_time_with_a_unit() {
        assert_eq!(["90s", "30m", "1h 30m", "1d"].map(parse_seconds), [90, 1_800, 5_400, 86_400].map(Ok));
        assert!(
            ["", "30", "0s", "-5m", "2 months", "soon"].into_iter().all(|text| parse_seconds(text).is_err())
        );
    }
}
