//! Generates `docs/messages.md`: the message of every cause and of every condition.

use super::message::Message;
use super::tests::{account_of, packaged_site};
use crate::evidence::cluster_view::{ClusterView, ServiceState};
use crate::fault::cause::{Cause, Property};
use crate::fault::detail::Detail;
use crate::fault::finding::{Finding, Severity, StatedCondition};
use api::cluster::Role;
use api::report::ReachedLimit;
use program::condition::Reason;

const INTRODUCTION: &str = "\
# Messages

<!-- Generated: UPDATE=1 cargo nextest run current -->

This page shows the message for every cause of an incident, and for every condition that a program can report.
[The form of a message](monitor.md#the-form-of-a-message) explains the rows.

The examples are from a cluster named `prod`, whose three nodes were installed from the package. No recovery daemon is running
in it, so each message says what you would do by hand. A real message also has the row `Evidence`. Where the evidence shows more,
such as a program's last error, the title and the next step are more exact than here. Where a node gives its own advice, as it does
about its history, the message quotes that.

In most examples, the incident is on one follower. If it keeps the cluster from accepting tasks, a warning becomes critical.
";

const CONDITIONS: &str = "\
## Conditions

A condition is something that a program keeps waiting for, retrying or refusing. Its message has the same form. The program itself
supplies the evidence and an exact next step; the table gives the usual one. In the titles, `node-3` stands for the program that
reports the condition, which may be a node, a worker, a recovery daemon or the monitor.
";

/// A finding of this cause, and the cluster as it would be then.
fn example(cause: Cause) -> (Finding, ClusterView) {
    let mut view = packaged_site();

    let node = vec!["node-3".to_owned()];
    let is_about_node = cause.headline(&node).contains("node-3") || cause.instruction().contains("NODE");
    let nodes = match cause {
        Cause::SlowDisks => vec!["node-2".to_owned(), "node-3".to_owned()],
        _ if is_about_node => node,
        _ => Vec::new(),
    };

    view.service.state = service_during(cause);
    let severity = severity_of(cause, &view);
    let mut finding = Finding { severity, ..Finding::first_seen(cause, nodes, Vec::new(), view.at) };

    // These causes are never found without their figures.
    if cause == Cause::TaskLimit {
        finding.detail = Detail::Limit(ReachedLimit::new(ReachedLimit::UNFINISHED_TASKS, 50_000));
    }
    if cause == Cause::ClockOffset {
        let reports = view.nodes.iter_mut().filter_map(|node| node.report.as_mut());
        let links = reports.flat_map(|report| &mut report.status.peers);
        for link in links {
            link.clock_offset_ms = (link.node_id == "node-3").then_some(3 * 3_600_000);
        }
    }

    // The next step for these causes depends on what the node reports.
    let reports = view.nodes.iter_mut().filter_map(|node| node.report.as_mut());
    for report in reports.filter(|report| report.status.node_id == "node-3") {
        match cause {
            Cause::StrayCluster => report.status.cluster_id = Some("another".to_owned()),
            Cause::LogDamaged => report.status.role = Role::Failed,
            _ => {}
        }
    }
    (finding, view)
}

/// How three nodes serve during an incident of this cause, if the node that has it is a follower.
fn service_during(cause: Cause) -> ServiceState {
    use Cause::*;
    match cause {
        NoLeader | SlowDisks | SlowNetwork | TaskLimit | Unknown => ServiceState::NotServing,
        // The observer can read no node's report.
        AuthorityOutdated | TokenRefused => ServiceState::Unknown,
        // The follower no longer counts toward the majority.
        CannotStart | CrashLoop | Crashed | Stopped | Hung | ThreadStuck | DataRemoved | LogDamaged
        | LogDiffers | DiskFull | DiskFailing | DiskStalled | StrayCluster | TwoClusters | StaleLeader
        | AddressMismatch | Certificate | SecretDiffers | Partition | Unreachable => {
            ServiceState::ServingWithoutSpare
        }
        _ => ServiceState::Serving,
    }
}

/// The severity that the cause's detector and the ledger usually give it.
fn severity_of(cause: Cause, view: &ClusterView) -> Severity {
    use Cause::*;
    match cause {
        NotMember | NoMetrics | LimitsDiffer | WorkStalled | TasksFailing | RunStarved | LongQueue => {
            Severity::Info
        }
        WorkersDiffer | TestHangs | TestFlaky => Severity::Info,
        _ if cause.is(Property::Critical) || view.service.is_out() => Severity::Critical,
        _ => Severity::Warning,
    }
}

fn cause_section(cause: Cause) -> String {
    let (finding, view) = example(cause);
    let message = Message::of(&account_of(&finding, &view, &[]), finding.severity).in_cluster(Some("prod"));
    format!("### `{}`\n\n{}\n\n```text\n{message}\n```\n", cause.as_str(), cause.meaning())
}

fn condition_row(reason: Reason) -> String {
    let view = packaged_site();
    let condition = StatedCondition {
        reason: reason.as_str().to_owned(),
        message: String::new(),
        subjects: Vec::new(),
        area: reason.area(),
        depends_on: Vec::new(),
        worker_id: None,
        remedies: vec![(String::new(), vec!["node-3".to_owned()])],
    };
    let finding = Finding {
        condition: Some(condition),
        ..Finding::first_seen(Cause::Condition, Vec::new(), Vec::new(), view.at)
    };

    let severity = if reason.needs_operator() { Severity::Warning } else { Severity::Info };
    let heading = Message::of(&account_of(&finding, &view, &[]), severity).heading();
    format!("| `{}` | {heading} | {} | {} |\n", reason.as_str(), reason.meaning(), usual_step(reason))
}

/// What the programs' own next steps for this reason have in common.
fn usual_step(reason: Reason) -> &'static str {
    use Reason::*;
    match reason {
        WaitingForFile => "Put the file that the evidence names in place, or correct its path in the config.",
        WaitingForVolume => "Mount the volume. The node then continues by itself.",
        WaitingForAddress => "Give the host that IP address, or correct the address in the config.",
        StartRefused => "Fix the error in the evidence, then start the node.",
        SecretDiffers => "Give every node the same cluster secret, and restart those that you changed.",
        NotJoined => {
            "If the node is new, start the nodes that it waits for. If it had data, check that its volume is mounted."
        }
        Cloned => "Stop the copy on the host that the evidence names. The node in the title only reports it.",
        PeerRefused => "Stop the node that the evidence names, or correct its config.",
        WorkerRefused => "Give the worker a new token, unless its host is not yours.",
        DaemonRefused => "Give the recovery daemon a new token, unless its host is not yours.",
        HandshakeFails => {
            "Read the worker's log, and compare its `--ca` file and its clock with the node's certificate."
        }
        ClientRefused => "Give the client a new token, or correct what it submits, as the quoted error says.",
        LoginRefused => "Nothing: the user sees the error.",
        NameUnresolved => "Repair DNS, or /etc/hosts, on the node's host.",
        CannotFetch => "Check the node's free disk space, and its network link to the other nodes.",
        CallsFail => "On the worker's host, check the network, the nodes' addresses and the worker's token.",
        WorkerIdTaken => "Stop one of the two workers, or give it another `--id`.",
        CannotSave => {
            "Free space on the disk of the file that the evidence names, or correct its permissions."
        }
        DatabaseDeleted => "Leave the node running, and fix what keeps it from saving the database again.",
        CannotTidy => "Check the free space and the permissions of the data directory.",
        RetentionSuspended => "Check the host's clock, and correct it if it is wrong.",
        CacheTooSmall => {
            "Raise `piece_cache_mb`, or free disk space if the evidence says that the disk is the limit."
        }
        CannotPrepare => "On the worker's host, check the free space and the permissions of its cache.",
        TaskBlocked => "On the worker's host, look for a network share or a disk that hangs.",
        CannotMeasure => "Check that the program can read /proc and its data directory.",
        CannotAccept => {
            "Raise the program's limit of open files, or stop the clients that hold its connections."
        }
        Impaired => {
            "The evidence names the part and its error. Fix that, and restart the program if the part stays down."
        }
        FileUnusable => "Correct the file that the evidence names, before the program is next restarted.",
        ConfigRefused => "Correct the error in the config, before the program is next restarted.",
        HeldBack => {
            "Check the restored tasks, and cancel those that must not run again. Then run `holdfast maintenance disable`."
        }
        ExportFailing => "Check that the collector is running, and that its address is right.",
        CannotStartNode => "On the daemon's host, fix what the evidence names. No node has crashed yet.",
        RepairHalted => "Free space in the daemon's `recovery_dir`, or make it writable.",
        AlertsUndelivered => {
            "Check the receiver that the evidence names, and its address and token in the daemon's config."
        }
        DeliveryFailed => "Send a test alert with `holdfast drill page`.",
        MonitoringBroken => "Check that the part that the evidence names is running, and can be reached.",
        MonitorBlind => "Check the firewall and the network between the monitor's host and the nodes.",
        MonitorGone => "Start the monitor, or repair the network to its host.",
        UnitDisabled => "Enable the unit that the evidence names, with `systemctl enable` on its host.",
        FilesChanged => {
            "Put back or correct the file that the evidence names. Do not restart the program before that."
        }
        BackupFailed => {
            "On the backup host, read the error with `journalctl -u holdfast-backup`, or turn the timer on again."
        }
    }
}

pub(super) fn page() -> String {
    let causes =
        Cause::ALL.iter().filter(|cause| **cause != Cause::Condition).map(|cause| cause_section(*cause));
    let conditions = String::from_iter(Reason::ALL.iter().map(|reason| condition_row(*reason)));

    let mut sections = vec![INTRODUCTION.to_owned(), "## Causes\n".to_owned()];
    sections.extend(causes);
    sections.push(CONDITIONS.to_owned());
    sections.push(format!("| Reason | Title | Meaning | What to do |\n|---|---|---|---|\n{conditions}"));
    sections.join("\n")
}

#[test]
fn no_message_has_a_placeholder_or_names_a_kind() {
    for cause in Cause::ALL {
        let (finding, view) = example(*cause);
        let account = account_of(&finding, &view, &[]);
        let message = Message::of(&account, finding.severity).to_string();

        for leftover in ["NODE", "PROGRAM", "|", "actuator", "reported problem"] {
            assert!(!message.contains(leftover), "{leftover:?} in {message}");
        }
        assert!(!account.title.contains('_') && !account.title.ends_with('.'), "{message}");
        if let Some(command) = &account.next_step.command {
            assert_eq!(message.matches(&command.to_string()).count(), 1, "{message}");
            assert!(account.next_step.text.contains(command.machine()), "{message}");
        }
    }
}
