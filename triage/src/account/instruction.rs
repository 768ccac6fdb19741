//! PURE. What an operator should do about each cause.
//!
//! The result is a [`NextStep`]: a text, and perhaps a command to copy. The *purpose* of a command is the text that
//! leads up to it, such as "To list the workers".
//!
//! Invariants:
//! - A command works when it is pasted, and says on which machine it belongs.
//! - The command that is offered for copying is a [`Command`], and does no harm on the wrong machine.
//! - The text has no number that changes from round to round, because it becomes a metric label and an audit record.

use crate::ScrapeFailure;
use crate::account::command::cluster_option;
use crate::account::{Command, NextStep, Situation, start};
use crate::evidence::cluster_view::ClusterView;
use crate::evidence::disk_use::DiskUse;
use crate::evidence::report::shorten;
use crate::fault::cause::Cause::*;
use crate::fault::detail::{Detail, Usage};
use crate::fault::finding::{Finding, Severity};
use crate::fault::words::with_full_stop;
use api::cluster::Role;
use api::repair::{Blocker, HostCommand, Repair};
use api::worker::WorkerState;
use program::headline::in_words;
use program::shell_word;

/// The lowest value that is suggested for a raised limit. A very low limit that is only doubled would be reached again.
const LEAST_RAISED_LIMIT: u64 = 10_000;
/// The most characters of a node's own instruction.
const MAX_QUOTED_CHARS: usize = 900;

/// The next step of an incident. `from_detail` is the step that the finding's [`Detail`] suggests, if any.
///
/// A daemon's refusal to restart the node comes first, then maintenance that blocks the repair. Otherwise the usual step
/// for the cause applies, with added words during an outage or a pause.
pub(crate) fn next_step(situation: &Situation<'_>, from_detail: Option<NextStep>) -> NextStep {
    let Situation { finding, view, repairs, .. } = *situation;

    let step = after_refused_restart(finding, view, repairs)
        .or_else(|| during_maintenance(situation))
        .unwrap_or_else(|| {
            let retry = situation.best_repair_report().and_then(|repair| repair.explanation.retry.as_ref());
            let usual = from_detail.unwrap_or_else(|| for_cause(finding, view, retry));
            during_pause(situation, during_outage(situation, usual))
        });

    // If systemd's watchdog is going to kill the node, say so in every case.
    match repairs.iter().find_map(|repair| repair.explanation.watchdog.as_ref()) {
        Some(watchdog) => step.then(&format!("{watchdog}.")),
        None => step,
    }
}

/// What helps against the finding's cause. `retry` is the command that makes a daemon try its repair again.
///
/// The sources are tried from the most exact one to the most general one, which is the table of causes.
pub(crate) fn for_cause(finding: &Finding, view: &ClusterView, retry: Option<&HostCommand>) -> NextStep {
    if let Some(condition) = &finding.condition {
        return NextStep::by_hand(condition.instruction());
    }
    if let Some(step) = start_missing_program(finding, view) {
        return step;
    }

    // A daemon sees on its host that the node was stopped, whatever the detectors make of that.
    if finding.cause == Stopped
        && let [node] = &finding.nodes[..]
        && view.is_being_removed(node)
    {
        return remove_from_cluster(node, view);
    }

    // These texts take the place of the usual command for the cause.
    if let Some(text) = lost_log_instruction(finding, view)
        .or_else(|| history_instruction(finding, view))
        .or_else(|| old_cluster_instruction(finding, view))
        .or_else(|| finding.daemon_instruction.clone())
    {
        return NextStep::by_hand(text);
    }

    if finding.cause == CrashLoop
        && let Some(retry) = retry
    {
        // This step fits whether the daemon has given up or only waits for its next attempt.
        let nodes = in_words(&finding.nodes);
        let purpose = format!(
            "Fix the error that keeps {nodes} from starting. Then, to have the recovery daemon try right away"
        );
        return NextStep::to(&purpose, Command::retry(retry));
    }
    if let Some(step) = step_with_command(finding, view) {
        return step;
    }

    let text = manual_instruction(finding, view);
    match retry {
        Some(retry) => {
            NextStep::to("Once that is done, have the recovery daemon try again", Command::retry(retry))
                .after(&text)
        }
        None => NextStep::by_hand(text),
    }
}

/// The instruction for a finding that no command of ours helps with.
fn manual_instruction(finding: &Finding, view: &ClusterView) -> String {
    let nodes = in_words(&finding.nodes);
    match finding.cause {
        Hung | ThreadStuck if !view.quorum.is_met() => before_a_risky_restart(finding, view),
        Names if !finding.nodes.iter().any(|name| is_running(view, name)) => format!(
            "Check that the host or container of {nodes} is running: a container that has ended loses its name. \
             If it is, repair DNS or /etc/hosts."
        ),
        NoLeader if !silent_nodes(view).is_empty() => format!(
            "Start every node that is down ({}). If a change of the members is unfinished, an election needs the old \
             members too.",
            in_words(&silent_nodes(view))
        ),
        // A higher max_memory_mb would only bring the kernel's kill closer.
        Memory if matches!(finding.detail, Detail::Shortage(Usage::Memory { .. })) => {
            format!("Free memory on the host of {nodes}, or raise the memory limit of its unit or container.")
        }
        // A renewal by the same CA would not help.
        Certificate if has_foreign_authority(finding, view) => format!(
            "Give {nodes} a certificate from the CA that signed the other nodes' certificates; no restart is needed. If \
             you are replacing the CA, add the new one to the CA file of every program instead."
        ),
        DiskFull | DiskLow if let Some(text) = for_full_disk(finding, view) => text.replace("NODE", &nodes),
        _ => general_instruction(finding).replace("NODE", &nodes),
    }
}

/// Whether each of the finding's nodes has a certificate from a CA that this observer does not trust.
fn has_foreign_authority(finding: &Finding, view: &ClusterView) -> bool {
    let mut failures = finding.nodes.iter().map(|name| view.node(name)?.failure.as_ref());
    !finding.nodes.is_empty()
        && failures.all(|failure| matches!(failure, Some(ScrapeFailure::ForeignAuthority { .. })))
}

/// Where to get space, if the same kind of files fills the disk of every node concerned.
fn for_full_disk(finding: &Finding, view: &ClusterView) -> Option<&'static str> {
    if finding.detail == Detail::Quota || finding.nodes.is_empty() {
        return None;
    }
    let use_of = |name: &String| DiskUse::from_resources(&view.report_of(name)?.resources);
    let uses = finding.nodes.iter().map(use_of).collect::<Option<Vec<_>>>()?;

    if uses.iter().all(|disk| disk.is_mostly_data()) {
        return Some(
            "Holdfast's own data takes most of the used space, so enlarge the disk of NODE. Free space outside the \
             data directory if you can, but delete nothing inside it. Lowering db_retention_rows in the nodes' \
             configs also makes room, but deletes the oldest results for good, so take a backup first.",
        );
    }
    if uses.iter().any(|disk| disk.is_mostly_data()) {
        return None;
    }
    Some(
        "Free space on the disk that holds the data directory of NODE. Other files than the node's data take most of \
         it, so look for large logs and temporary files. Delete nothing inside the data directory; if its cache of \
         projects is large, lower piece_cache_mb. No restart is needed.",
    )
}

/// How to start the missing nodes or daemons, if it is known how this site runs its programs.
fn start_missing_program(finding: &Finding, view: &ClusterView) -> Option<NextStep> {
    match finding.cause {
        Crashed => start::nodes(&finding.nodes, view),
        Stopped if finding.severity == Severity::Critical => start::nodes(&finding.nodes, view),
        Stopped => {
            let step = start::nodes(&finding.nodes, view).filter(|step| step.command.is_some())?;
            Some(step.after(&format!("Check that nobody is still working on {}.", in_words(&finding.nodes))))
        }
        RecoveryDown | Unguarded => start::daemons(finding, view),
        _ => None,
    }
}

/// Adds which of the nodes that are down make a majority, and which to leave alone.
fn during_outage(situation: &Situation<'_>, mut step: NextStep) -> NextStep {
    let Situation { finding, view, stops_service, .. } = *situation;
    let running = &view.quorum.reporting;
    let is_outage_of_dead_nodes = stops_service && matches!(finding.cause, Crashed | Stopped);
    if !is_outage_of_dead_nodes || running.is_empty() || view.has_majority() {
        return step;
    }

    let missing = view.quorum.majority.saturating_sub(running.len());
    let down_voters = finding.nodes.iter().filter(|name| view.is_voter(name)).count();
    if missing == 1 && down_voters > 1 {
        step = step.then("One of them is enough for a majority.");
    } else if missing > 1 && down_voters > missing {
        step = step.then(&format!("Any {missing} of them are enough for a majority."));
    }
    step.then(&format!("Leave {} running.", in_words(running)))
}

/// If only a pause keeps the daemons from a routine repair, first suggests ending the pause, which is quicker than
/// repairing by hand.
fn during_pause(situation: &Situation<'_>, step: NextStep) -> NextStep {
    let finding = situation.finding;
    let is_routine = matches!(
        finding.cause,
        Crashed | Hung | ThreadStuck | DataRemoved | LogDamaged | StateDiffers | DatabaseDamaged
    );
    if !is_routine || situation.is_beyond_daemons || finding.daemon_instruction.is_some() {
        return step;
    }

    match situation.view.advice_to_resume(&finding.nodes) {
        Some(resume) => step.after(&resume),
        None => step,
    }
}

/// The daemon's own advice, if maintenance blocks its repair and the daemon can't resolve that by itself.
fn during_maintenance(situation: &Situation<'_>) -> Option<NextStep> {
    let repair = situation
        .best_repair_report()
        .filter(|repair| repair.blocker == Some(Blocker::Maintenance) && !repair.in_hand)?;
    let advice = repair.explanation.advice.as_ref()?;
    Some(NextStep::by_hand(with_full_stop(&program::capital(advice))))
}

fn is_running(view: &ClusterView, name: &str) -> bool {
    view.node(name).is_some_and(|node| node.report.is_some() || node.is_heard)
}

/// The nodes that neither answer nor are heard by another node.
fn silent_nodes(view: &ClusterView) -> Vec<String> {
    let names = view.nodes.iter().map(|node| node.name());
    names.filter(|name| !is_running(view, name)).map(str::to_owned).collect()
}

/// The instruction for a node that a daemon left running, because it might not start again.
fn after_refused_restart(finding: &Finding, view: &ClusterView, repairs: &[&Repair]) -> Option<NextStep> {
    if matches!(finding.cause, Crashed | CrashLoop | Stopped) {
        return None;
    }
    let refusal = repairs.iter().find(|repair| repair.must_not_restart())?;
    let nodes = refusal.nodes.join(", ");

    if view.quorum.is_met()
        && let Some(retry) = &refusal.explanation.retry
    {
        let step =
            NextStep::to("Fix what the recovery daemon names, then have it try again", Command::retry(retry));
        return Some(step.after(&format!("Do not restart {nodes} yet: it might not start again.")));
    }
    Some(NextStep::by_hand(format!(
        "Do not kill {nodes}: it might not start again, and its memory may hold the only good copy of the state. \
         Get it running again (SIGCONT, or repair its disk if that hangs), take a backup, then fix what the recovery \
         daemon names."
    )))
}

/// The nodes' own instruction for when the cluster needs the vote of a node that has lost its log. Only the nodes know
/// which of them may be stopped.
fn lost_log_instruction(finding: &Finding, view: &ClusterView) -> Option<String> {
    Some(shorten(crate::diagnosis::advice_on_lost_log(finding, view)?, MAX_QUOTED_CHARS))
}

/// What a node says to do about its incomplete history, or the warning that the usual repair would discard it.
fn history_instruction(finding: &Finding, view: &ClusterView) -> Option<String> {
    let name = finding.nodes.first()?;
    match finding.cause {
        HistoryBlocked | HistoryLost => Some(shorten(&view.history_of(name)?.instruction?, MAX_QUOTED_CHARS)),
        DatabaseDamaged | LogDiffers | StateDiffers if view.repair_would_lose_history(name) => Some(format!(
            "Copy the data directory of {name}, and upgrade it before any repair: its old version would discard \
             its history, and no other node is known to have a complete one."
        )),
        _ => None,
    }
}

/// The instruction for nodes that still run the cluster from before a restore. Returns `None` if the leader lists such
/// nodes as members, because [`for_second_cluster`] then offers a command that sets them aside.
fn old_cluster_instruction(finding: &Finding, view: &ClusterView) -> Option<String> {
    if finding.cause != TwoClusters || view.cluster_ids.len() != 2 || !view.defectors().is_empty() {
        return None;
    }

    let mut origins = view.reporting().filter_map(|(_, report)| report.status.restored_from.as_ref());
    let origin = origins.find(|origin| view.cluster_ids.contains(origin))?;
    let old = view.reporting().filter(|(_, report)| report.status.cluster_id.as_ref() == Some(origin));
    let mut names: Vec<&str> = old.map(|(node, _)| node.name()).collect();
    names.sort_unstable();
    let names = names.join(", ");

    Some(format!(
        "The cluster from before the restore still runs on {names}, and may have newer tasks. If the \
         restored one is the one to keep, back up the old one if it still serves, then stop {names} and \
         move the data directories aside. Delete nothing."
    ))
}

/// The arguments of a command about one node. An id that looks like an option goes last, after `--`.
fn node_and_options(id: &str, options: &str) -> String {
    if id.starts_with('-') {
        format!("{options} -- {}", shell_word(id))
    } else {
        format!("{} {options}", shell_word(id))
    }
}

/// The command `holdfast ARGUMENTS`, with the option that points it at this cluster.
fn holdfast_command(view: &ClusterView, arguments: &str) -> Command {
    Command::for_cluster(view, |cluster| format!("holdfast {arguments} {cluster}"))
}

/// The step for a cause that one of our commands helps with. `None` for the other causes.
fn step_with_command(finding: &Finding, view: &ClusterView) -> Option<NextStep> {
    let name = finding.nodes.first().map_or("", String::as_str);
    match finding.cause {
        StrayCluster | TwoClusters => Some(for_second_cluster(view)),
        DataRemoved | LogDamaged => for_lost_log(name, view),
        UnplaceableTasks => Some(for_unplaceable_tasks(finding, view)),
        _ => step_with_node_repair(finding, name, view)
            .or_else(|| step_with_cluster_command(finding, name, view)),
    }
}

/// The step for nodes that run as two clusters. If the leader lists a node of the other cluster as its member, that node
/// is told to rejoin. Otherwise the operator has to choose the cluster to keep.
fn for_second_cluster(view: &ClusterView) -> NextStep {
    let defectors = view.defectors();
    let Some(stray) = defectors.first() else {
        return NextStep::to(
            "Restart nothing, and keep every data directory. Stop submitting tasks until you have chosen the cluster \
             to keep, and have stopped the nodes of the other one. To see which nodes form which cluster",
            holdfast_command(view, "doctor"),
        );
    };
    let purpose = format!(
        "Check that your recent tasks are on the other nodes. If they are, let {} rejoin them. The command \
         keeps its present data in quarantine",
        stray.name()
    );
    NextStep::to(&purpose, Command::set_aside(view, stray))
}

/// The step for a node whose log is damaged or removed. `None` if the view has no node of that name.
fn for_lost_log(name: &str, view: &ClusterView) -> Option<NextStep> {
    let node = view.node(name)?;
    if node.role() != Some(Role::Failed) {
        let purpose = format!(
            "If the evidence has advice from {name} itself, follow that. Otherwise leave it running: its memory \
             may hold data that is no longer on its disk. Save the cluster's data with a backup first"
        );
        let backup = Command::for_cluster(view, |cluster| {
            format!("coordinator backup {cluster} --out holdfast-rescue.tar")
        });
        return Some(NextStep::to(&purpose, backup));
    }

    let purpose = if view.quorum.is_met() {
        format!("Let {name} rejoin as a new member")
    } else {
        format!(
            "If a majority has the role failed, copy every data directory and see `coordinator \
             recover-quorum --help`. Otherwise let {name} rejoin as a new member"
        )
    };
    Some(NextStep::to(&purpose, Command::for_node(view, node, "rejoin")))
}

/// The step for tasks that no worker can run.
fn for_unplaceable_tasks(finding: &Finding, view: &ClusterView) -> NextStep {
    if finding.detail == Detail::NoWorker {
        let cluster = cluster_option(view);
        let purpose = format!(
            "Start a worker on a host that has the tasks' programs and folders, since it would fail \
             them anywhere else. On that host, run `holdfast worker {cluster}`. To list the waiting tasks"
        );
        NextStep::to(&purpose, holdfast_command(view, "tasks list --status pending"))
    } else if finding.detail == Detail::WorkersStopped {
        NextStep::to(
            "Start the workers again. If they are running already, their logs say why they don't get through to \
             the nodes. To list them",
            holdfast_command(view, "workers list"),
        )
    } else if let Detail::WorkersLost(ids) = &finding.detail {
        let purpose = "Check the [host|hosts] of NAMES, and start [that worker|those workers] again, or another like [it|them]. \
                       To list the workers";
        NextStep::to(
            &program::headline::fill(purpose, "NAMES", ids, ""),
            holdfast_command(view, "workers list"),
        )
    } else if finding.severity == Severity::Critical {
        NextStep::to(
            "The workers have changed. Restart them with the labels and resources that the tasks ask for. \
             To list what they have now",
            holdfast_command(view, "workers list"),
        )
    } else if view.workers(&[WorkerState::Held]) > 0 {
        NextStep::to(
            "Release a held worker that fits the tasks, start another one, or cancel them. To see the workers, \
             and who holds them",
            holdfast_command(view, "workers list"),
        )
    } else {
        NextStep::to(
            "Start a worker that has what the tasks ask for, or cancel the tasks and submit them with the right \
             label. To list them",
            holdfast_command(view, "tasks list --status pending"),
        )
    }
}

/// The step for a cause that a repair of the node `name` helps with. `None` for the other causes, and if the command
/// can't be built because the view has no node of that name.
fn step_with_node_repair(finding: &Finding, name: &str, view: &ClusterView) -> Option<NextStep> {
    let on_node = |repair: &str| view.node(name).map(|node| Command::for_node(view, node, repair));

    let (purpose, command): (String, Command) = match finding.cause {
        // Without a leader, there is no data to replace the node's with.
        LogDiffers if view.acting_leader().is_none() => (
            "Copy every data directory, and start the voters that are down. If no leader is elected, read \
             how to found a new cluster from the side to keep"
                .into(),
            Command::lost_quorum_help(),
        ),
        LogDiffers => (
            format!(
                "First copy the data directory of {name} to a safe place; the node may keep running. The file \
                 fork_tasks.jsonl in it, if there is one, lists the tasks that the other nodes lack. Submit again \
                 those that you need (see \"A forked log\" in the manual). Only then replace the data of \
                 {name} with that of the other nodes"
            ),
            on_node("force-sync")?,
        ),
        StateDiffers => (
            format!("Replace the data of {name} with that of the other nodes; its own is kept in quarantine"),
            on_node("force-sync")?,
        ),
        DatabaseDamaged => {
            (format!("Check the disk of {name}, then rebuild its database"), on_node("rebuild-db")?)
        }
        OperationOverdue => ("Cancel the operation that the evidence names".into(), on_node("cancel")?),
        _ => return None,
    };
    Some(NextStep::to(&purpose, command))
}

/// The step for a voter that no config names any more.
fn remove_from_cluster(name: &str, view: &ClusterView) -> NextStep {
    let command = Command::for_cluster(view, |cluster| {
        format!("holdfast members remove {}", node_and_options(name, cluster))
    });
    NextStep::to(&format!("If {name} is gone for good, remove it from the cluster"), command)
        .then("If you still need it, start it and add it to `peers` in the nodes' configs.")
}

/// The step for a cause that a command to the whole cluster helps with. `None` for the other causes. `name` is the
/// finding's first node, if it has one.
fn step_with_cluster_command(finding: &Finding, name: &str, view: &ClusterView) -> Option<NextStep> {
    let holdfast = |arguments: &str| holdfast_command(view, arguments);

    let (purpose, command): (String, Command) = match finding.cause {
        TaskLimit => {
            let Detail::Limit(limit) = &finding.detail else { return None };
            let value = limit.value.saturating_mul(2).max(LEAST_RAISED_LIMIT);
            let raised = format!("{}={value}", shell_word(&limit.setting));
            (
                "If the tasks were submitted by mistake, stop their submitter and cancel them. If you want them \
                 all, and the nodes have enough memory, raise the limit".into(),
                holdfast(&format!("settings set {raised}")),
            )
        }
        LogGrowth => (
            "This is a bug in Holdfast, so save the leader's log file for a report. Then make another node the leader"
                .into(),
            holdfast("transfer"),
        ),
        ForgottenVoter if !view.has_majority() => (
            format!("Start {name} and name it in `peers`. Only a majority can remove it. If a majority is \
             gone for good, read how to recover"),
            Command::lost_quorum_help(),
        ),
        ForgottenVoter => return Some(remove_from_cluster(name, view)),
        BadWorker => (
            "Run one of the failed tasks by hand on the worker's host, and fix what it lacks there. If Holdfast has \
             taken the worker out of service, it tests it now and then, and puts it back once it passes. You have to \
             retry the failed tasks yourself. To see what it has failed".into(),
            holdfast("workers list"),
        ),
        WorkStalled if finding.detail == Detail::WorkersCutOff => (
            "Read the workers' logs, and check that large requests get from their hosts to the nodes. To list the workers".into(),
            holdfast("workers list"),
        ),
        WorkStalled => (
            "Long jobs need nothing. If they hang, fix what they wait for, or cancel them. To list them".into(),
            holdfast("tasks list --status running"),
        ),
        NoWorkers => (
            "Check the workers' hosts, their network, their logs and their token. Restart a worker on its \
             own host: another machine may lack what the tasks need. To list the workers".into(),
            holdfast("workers list"),
        ),
        Unknown => (
            "Fix what the errors in the evidence name. If they name nothing, report a bug \
             with the nodes' logs. To check every node and collect its log".into(),
            holdfast("doctor"),
        ),
        _ => return None,
    };
    Some(NextStep::to(&purpose, command))
}

/// What to do about hung nodes whose vote the cluster needs. Their memory may hold the only good copy of the state.
fn before_a_risky_restart(finding: &Finding, view: &ClusterView) -> String {
    let nodes = finding.nodes.join(", ");

    // The data directory has the same path on every host. Without the node id, the check would pass if the operator ran
    // it on a healthy node's host by mistake.
    let known_id = match &finding.nodes[..] {
        [name] => view.node(name).and_then(|node| node.node_id.as_deref()),
        _ => None,
    };
    let id = shell_word(known_id.unwrap_or("ID"));
    format!(
        "Check the host and the disk of {nodes}. The cluster needs its vote: restart it only if \
         `coordinator check-log DATA_DIR --node {id}` passes on its host."
    )
}

/// The instruction from the table of causes, or a variant that fits the finding better. `NODE` stands for its nodes.
fn general_instruction(finding: &Finding) -> &'static str {
    match finding.cause {
        Stopped if finding.severity == Severity::Critical => "Start NODE: the cluster has no majority.",
        Crashed if finding.nodes.len() > 1 => {
            "Start NODE with their old data directories: on the host of each, start its container, run \
             `sudo systemctl start holdfast-coordinator@node` with the package, or the same `holdfast up` \
             again for a local stack."
        }
        DiskFull if finding.detail == Detail::Quota => {
            "Raise the disk quota of the user that runs NODE, or delete other files of that user. No restart is needed."
        }
        RepeatedElections if finding.nodes.is_empty() => {
            "Measure the network and the disks: on each node's host, run `coordinator --config node.json --check-peers` \
             in the folder of its config (/etc/holdfast with the package). Repair what it finds slow, or raise \
             election_timeout_min and election_timeout_max on every node."
        }
        Unreachable if finding.nodes.is_empty() => {
            "Check the network of the machine that reports this, then that the nodes' hosts are running."
        }
        Unreachable if finding.nodes.len() > 1 => {
            "Check that the hosts of NODE are running. If they are, check their network and firewall."
        }
        cause => cause.instruction(),
    }
}
