//! PURE. What an operator should do about each cause.
//!
//! Invariants: a command works when it is pasted, and the text holds no figure that changes from round to
//! round, because it becomes a metric label and an audit record.

use crate::cause::Cause::{self, *};
use crate::cluster_view::{ClusterView, NodeView};
use crate::finding::{Finding, Severity};
use crate::report::shorten;
use api::cluster::Role;
use api::service::{BACK_UP_FIRST, IncidentNote};

/// A limit that was set very low is not merely doubled: it would be reached again at once.
const LEAST_RAISED_LIMIT: u64 = 10_000;
/// The most characters of a node's own instruction.
const MAX_QUOTED_CHARS: usize = 900;

/// The instruction, and the command in it. `retry` makes a daemon that has given up try again.
pub(super) fn of(
    finding: &Finding,
    snapshot: &ClusterView,
    retry: Option<String>,
) -> (String, Option<String>) {
    if let Some(text) = from_nodes(finding, snapshot) {
        return (text, None);
    }
    let nodes = finding.nodes.join(", ");
    let with_command = match retry.filter(|_| finding.cause == CrashLoop) {
        Some(retry) => {
            Some((format!("Fix what the last error of {nodes} names, then run on the daemon's host"), retry))
        }
        None => with_command(finding, snapshot),
    };
    match with_command {
        Some((text, command)) => (format!("{text}: `{command}`"), Some(command)),
        None if matches!(finding.cause, Hung | ThreadStuck) && !snapshot.quorum.is_met() => (
            format!(
                "Check the host and the disk of {nodes}. The cluster needs its vote: restart it only if `coordinator check-log` passes on its data directory."
            ),
            None,
        ),
        None => (by_hand(finding).replace("NODE", &nodes), None),
    }
}

/// The instruction for a node that a daemon left running, because it might not start again.
pub(super) fn after_refused_restart(
    finding: &Finding,
    snapshot: &ClusterView,
    notes: &[&IncidentNote],
) -> Option<(String, Option<String>)> {
    // For any other cause, evidence from the host is the reason for a refusal.
    let is_refusal = |note: &&&IncidentNote| {
        note.host_evidence.is_some()
            && !matches!(Cause::parse(&note.cause), Some(CrashLoop | Cpu | Stopped) | None)
    };
    let note =
        notes.iter().find(is_refusal).filter(|_| !matches!(finding.cause, Crashed | CrashLoop | Stopped))?;
    let nodes = note.nodes.join(", ");
    Some(match note.retry.clone().filter(|_| snapshot.quorum.is_met()) {
        Some(retry) => (
            format!(
                "Do not restart {nodes} yet: it might not start again. Fix what the recovery daemon names, then run on its host: `{retry}`"
            ),
            Some(retry),
        ),
        None => (
            format!(
                "Do not kill {nodes}: it might not start again, and its memory may hold the only good copy of the state. Get it running again (SIGCONT, or repair its disk if that hangs), take a backup, then fix what the recovery daemon names."
            ),
            None,
        ),
    })
}

/// What the nodes say to do while the cluster needs the vote of a lost log. Only they know which one may stop.
pub(super) fn from_nodes(finding: &Finding, snapshot: &ClusterView) -> Option<String> {
    if !matches!(finding.cause, DataRemoved | LogDamaged) {
        return None;
    }
    finding.nodes.iter().chain(&snapshot.quorum.voters).find_map(|name| {
        let detail = snapshot.report_of(name)?.status.role_detail.as_ref()?;
        Some(shorten(&detail[detail.rfind(BACK_UP_FIRST)?..], MAX_QUOTED_CHARS))
    })
}

/// The setting and its value in a refusal such as `9 of 9 unfinished tasks (setting unfinished_tasks)`.
fn reached_limit(refusal: &str) -> Option<(&str, u64)> {
    let (before, after) = refusal.split_once("(setting ")?;
    Some((after.split_once(')')?.0, before.rsplit(' ').find_map(|word| word.parse().ok())?))
}

/// One word for a shell.
fn quoted(word: &str) -> String {
    match word.chars().all(|c| c.is_ascii_alphanumeric() || "-_.:/,=".contains(c)) {
        true => word.to_owned(),
        false => format!("'{}'", word.replace('\'', r"'\''")),
    }
}

/// The arguments of a command about one node. An id that looks like an option goes last, after `--`.
fn node_and_options(id: &str, options: &str) -> String {
    match id.starts_with('-') {
        true => format!("{options} -- {}", quoted(id)),
        false => format!("{} {options}", quoted(id)),
    }
}

fn with_command(finding: &Finding, snapshot: &ClusterView) -> Option<(String, String)> {
    let url = |node: &NodeView| format!("{}{}", if snapshot.secure { "https://" } else { "" }, node.address);
    let defectors = snapshot.defectors();
    let members =
        snapshot.nodes.iter().filter(|node| defectors.iter().all(|other| other.address != node.address));
    let cluster =
        format!("--coordinators {}", quoted(&members.take(7).map(url).collect::<Vec<_>>().join(",")));
    let name = finding.nodes.first().map_or("", String::as_str);
    let node = snapshot.node(name);
    let on_node = |verb: &str| Some(format!("node {verb} {}", quoted(&url(node?))));
    let (text, command) = match finding.cause {
        StrayCluster | TwoClusters => {
            let stray = defectors.first()?;
            let text = format!(
                "Merge nothing. If the majority's cluster is the one to keep, move the data of {} into quarantine and let it rejoin",
                stray.name()
            );
            (text, format!("node set-aside {} {cluster}", quoted(&url(stray))))
        }
        DataRemoved | LogDamaged if node?.role() != Some(Role::Failed) => {
            let text = format!(
                "Save the data with a backup, and leave {name} running unless its status in the evidence says otherwise"
            );
            return Some((text, format!("coordinator backup {cluster} --out holdfast-rescue.tar")));
        }
        DataRemoved | LogDamaged if !snapshot.quorum.is_met() => (
            format!(
                "If a majority has the role failed, copy every data directory and see `coordinator recover-quorum --help`. Otherwise let {name} rejoin as a new member"
            ),
            on_node("rejoin")?,
        ),
        DataRemoved | LogDamaged => (format!("Let {name} rejoin as a new member"), on_node("rejoin")?),
        LogDiffers | StateDiffers => (
            format!("Give {name} the majority's state; its own goes into quarantine"),
            on_node("force-sync")?,
        ),
        DatabaseDamaged => {
            (format!("Check the disk of {name}, then rebuild its database"), on_node("rebuild-db")?)
        }
        OperationOverdue => ("If the operation hangs, cancel it".into(), on_node("cancel")?),
        TaskLimit => {
            let (setting, limit) = reached_limit(finding.evidence.first()?)?;
            let raised = quoted(&format!("{setting}={}", limit.saturating_mul(2).max(LEAST_RAISED_LIMIT)));
            (
                "Add workers or cancel tasks. If the nodes have memory to spare, raise the limit".into(),
                format!("settings set {raised} {cluster}"),
            )
        }
        LogGrowth => (
            "Keep the leader's log for a bug report, and move leadership".into(),
            format!("transfer {cluster}"),
        ),
        ForgottenVoter => (
            format!("Start {name} and name it in `peers`. If it is not coming back"),
            format!("members remove {}", node_and_options(name, &cluster)),
        ),
        UnplaceableTasks if finding.evidence.iter().all(|line| line.ends_with("no worker is running")) => {
            ("Start a worker on a host that can run the tasks".into(), format!("worker {cluster}"))
        }
        UnplaceableTasks => (
            "Start such a worker, or cancel the tasks and submit them with the right label; to list them"
                .into(),
            format!("tasks list --status pending {cluster}"),
        ),
        Unknown => (
            "Read the errors in the evidence, and collect the nodes' logs".into(),
            format!("doctor {cluster}"),
        ),
        _ => return None,
    };
    Some((text, format!("holdfast {command}")))
}

/// What no command of ours can do.
fn by_hand(finding: &Finding) -> &'static str {
    match finding.cause {
        Stopped if finding.severity == Severity::Critical => {
            "Start NODE: the cluster has no majority without it."
        }
        DiskFull if finding.evidence.iter().any(|line| line.to_lowercase().contains("quota exceeded")) => {
            "Raise the disk quota of the user that runs NODE, or delete other files of that user. No restart is needed."
        }
        RepeatedElections if finding.nodes.is_empty() => {
            "Fix the slow network or disks, or raise election_timeout_min and election_timeout_max on every node."
        }
        cause => for_cause(cause),
    }
}

fn for_cause(cause: crate::Cause) -> &'static str {
    match cause {
        ClusterReplaced => {
            "If the old data still exists, stop the nodes, put it back and start them; otherwise restore a backup. To keep the new cluster, delete cluster.json in the monitor's output directory and restart the monitor."
        }
        NotMember => "Take NODE out of `nodes` in the configs of the monitor and the recovery daemon.",
        StrayCluster | TwoClusters | TwoLeaders => {
            "Restart and merge nothing. Keep every data directory, and find out which processes run on which data."
        }
        StaleLeader => "Stop NODE, and keep its data directory.",
        CrashLoop => "Fix what the last error of NODE names, then start it.",
        Crashed => {
            "Start the process of NODE again with its old data directory. If that is lost, start it empty: it rejoins."
        }
        Stopped => "Start NODE when you are done with it.",
        LogDiffers | StateDiffers => {
            "Keep every data directory and replace nothing. Start the voters that are down, so that a majority can agree."
        }
        DiskFull | DiskLow => {
            "Free space on the file system of the data directory of NODE. No restart is needed."
        }
        DiskFailing => {
            "Make the data directory of NODE writable again: check its mount, its permissions and dmesg."
        }
        Cpu => "Give NODE more CPU: raise its quota, or move other work off its host.",
        Descriptors => {
            "Raise the limit of open files of NODE (LimitNOFILE, ulimit -n), and restart it while the other nodes are healthy."
        }
        Connections => "Stop the clients that hold connections to NODE, or raise max_concurrent_connections.",
        Memory => "Raise max_memory_mb of NODE and send it SIGHUP, or give its host more memory.",
        Hung | ThreadStuck => "Check the host and the disk of NODE, then restart its process.",
        DiskStalled => {
            "Check the disk of NODE (dmesg, iostat). Restart it only if the other nodes are a majority."
        }
        Partition => {
            "Repair the network between the hosts that the evidence names. Restart nothing: the nodes catch up by themselves."
        }
        SlowDisk => {
            "Find what keeps the disk of NODE busy, or give it a faster one. A restart does not help."
        }
        SlowLink => "Check the network path to NODE. A restart does not help.",
        Lagging => "Check the disk, the CPU and the bandwidth of NODE.",
        RepeatedElections => {
            "Find out why NODE keeps dropping out: its link, its disk, or pauses of its host."
        }
        NoLeader => {
            "Start every node that is down: an unfinished change of the members needs the old ones too. If all are up, run each coordinator with --check-peers."
        }
        BadReport => {
            "Check for a refused token (--token-file), https:// missing or not wanted in the address, another program on the port, or another version."
        }
        Certificate => {
            "Renew the certificate of NODE, or correct what the evidence names. A node loads the new files without a restart."
        }
        NoMetrics => "Set prometheus_port of NODE to a free port, and restart it.",
        ClockOffset => "Synchronise the time on every host (chrony, systemd-timesyncd).",
        WorkerHeld => {
            "Repair the worker's host. It gets one task every 10 seconds, and is released by the first that it can run."
        }
        RecoveryDown => "Start the recovery daemon. If it is running, check its log and its token.",
        DataRemoved | LogDamaged | DatabaseDamaged | OperationOverdue | TaskLimit | LogGrowth
        | ForgottenVoter | UnplaceableTasks | Unknown => "Read the log of NODE.",
    }
}
