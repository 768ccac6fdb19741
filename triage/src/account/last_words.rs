//! The account of nodes that have ended or can't start, written from their *last words*: what a node's host knows about
//! how the process ended, such as a failed disk or a broken program file.

use super::{Command, NextStep, Wording};
use crate::evidence::cluster_view::ClusterView;
use crate::fault::cause::Cause;
use crate::fault::finding::Finding;
use api::last_words::{BrokenProgram, DiskFault, DiskState, LastWords};
use program::headline::{fill, in_words};

/// Words the incident from its nodes' last words. A reason is given only if it holds for every node of the incident.
pub(super) fn wording(finding: &Finding, all_words: &[LastWords], view: &ClusterView) -> Wording {
    let of_node = |node: &String| all_words.iter().find(|words| words.node == *node);
    let Some(per_node) = finding.nodes.iter().map(of_node).collect::<Option<Vec<_>>>() else {
        return Wording::default();
    };

    // Each of these two is `None` unless every node has that fault.
    let disks: Option<Vec<_>> = per_node.iter().map(|words| words.failed_disk()).collect();
    let programs: Option<Vec<_>> = per_node.iter().map(|words| words.program.as_ref()).collect();
    let is_out_of_memory = per_node.iter().all(|words| words.exit.out_of_memory);

    match (finding.cause, disks.as_deref(), programs.as_deref()) {
        (Cause::DiskFailing | Cause::CrashLoop | Cause::Crashed, Some(disks @ [_, ..]), _) => {
            failed_disks_wording(&finding.nodes, disks)
        }
        (Cause::CannotStart | Cause::CrashLoop | Cause::Crashed, _, Some(programs @ [_, ..])) => {
            broken_programs_wording(finding, programs, view)
        }
        (Cause::Crashed, ..) if is_out_of_memory => Wording {
            title: Some(fill_in_nodes(
                &finding.nodes,
                "NODE [was|were] killed, because [it|they] ran out of memory",
            )),
            ..Wording::default()
        },
        _ => Wording::default(),
    }
}

/// Puts the nodes' names into a template, and chooses its singular or plural words.
fn fill_in_nodes(nodes: &[String], template: &str) -> String {
    fill(template, "NODE", nodes, "a node")
}

fn failed_disks_wording(nodes: &[String], disks: &[&DiskFault]) -> Wording {
    let title = if disks.iter().all(|disk| disk.state == DiskState::ReadOnly) {
        "NODE [has|have] stopped, because [its disk is|their disks are] read-only"
    } else {
        "NODE [has|have] stopped, because [its disk is|their disks are] failing"
    };

    let repair = format!(", then repair and remount the file system of {}", disks[0].path);
    let mut next_step =
        NextStep::using("find the disk error with", Command::on(&nodes[0], "sudo dmesg"), &repair);
    if nodes.len() > 1 {
        next_step = next_step.then(&format!("Do the same for {}.", in_words(&nodes[1..])));
    }
    // Repairs may be paused, or the node may have been stopped on purpose, so nothing is promised.
    let next_step = next_step
        .then(&fill_in_nodes(nodes, "Then start [the node|the nodes], unless Holdfast already has."));

    Wording {
        title: Some(fill_in_nodes(nodes, title)),
        no_repair: Some("a restart would fail in the same way".to_owned()),
        next_step: Some(next_step),
        ..Wording::default()
    }
}

fn broken_programs_wording(finding: &Finding, programs: &[&BrokenProgram], view: &ClusterView) -> Wording {
    let nodes = &finding.nodes;
    let title = if programs.iter().all(|program| program.changed_at.is_some()) {
        "NODE can't start, because [its|their] program was replaced by one that does not run"
    } else {
        "NODE can't start, because [its|their] program does not run"
    };
    let wording = Wording { title: Some(fill_in_nodes(nodes, title)), ..Wording::default() };

    // For a crash loop, change only the title. The daemon has given up, and supplies its own step for trying again.
    if finding.cause == Cause::CrashLoop {
        return wording;
    }
    let install = format!(
        "{} as {}, or put the previous version back.",
        fill_in_nodes(nodes, "On the [host|hosts] of NODE, install a working program"),
        programs[0].path
    );
    let next_step = match super::start::nodes(nodes, view) {
        Some(start) => start.after(&install),
        None => NextStep::by_hand(install).then(&fill_in_nodes(nodes, "Then start [the node|the nodes].")),
    };
    Wording {
        no_repair: Some("a start would fail in the same way".to_owned()),
        next_step: Some(next_step),
        ..wording
    }
}
