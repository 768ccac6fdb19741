//! The words for a node whose start has stopped making progress.

use super::wording::Wording;
use super::{Command, NextStep};
use crate::fault::finding::Finding;
use api::start::StartStage;

pub(super) fn wording(finding: &Finding, stage: StartStage) -> Wording {
    let node = program::headline::in_words(&finding.nodes);
    let next_step = NextStep::using(
        "look for disk errors with",
        Command::on(&node, "sudo dmesg"),
        ", and check that the volume of the data directory answers",
    );

    Wording {
        title: Some(format!("{node} has not finished starting, and is still {}", stage.activity())),
        no_repair: Some("a restart does not help if the disk is the cause".into()),
        next_step: Some(next_step.then("If the disk works, restart the node.")),
        ..Wording::default()
    }
}
