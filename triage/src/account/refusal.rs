//! The accounts of callers that the nodes refuse.

use super::{NextStep, Wording};
use crate::{Cause, Finding};
use program::condition::Reason;
use program::headline::fill;

/// For workers or recovery daemons that are missing while the nodes refuse one.
///
/// The title joins the two facts with "and", not "because": the refused caller may not be one of the missing programs.
pub(super) fn wording(cause: Cause, reason: Reason) -> Wording {
    let absence = match cause {
        Cause::NoWorkers => "No worker fetches tasks",
        Cause::CapacityLost => "Some workers were lost",
        Cause::UnplaceableTasks => "Tasks wait for a worker",
        _ => "A recovery daemon is missing",
    };
    let title = format!("{absence}, and {}", crate::diagnosis::refusal_clause(reason));

    let step = match reason {
        Reason::HandshakeFails => {
            "Read the log of a worker that the evidence lists, which has its side of the error. Compare its --ca file, \
             its --coordinators and its clock with the nodes' certificates."
                .to_owned()
        }
        Reason::WorkerRefused => new_token_step("worker", "worker"),
        _ => new_token_step("recovery daemon", "operator"),
    };
    Wording { title: Some(title), next_step: Some(NextStep::by_hand(step)), ..Wording::default() }
}

fn new_token_step(caller: &str, role: &str) -> String {
    format!(
        "Give each {caller} that the evidence lists a new token, unless its host is not yours. Create the token on a \
         node's host with `holdfast token --role {role} --config NODE_CONFIG`."
    )
}

/// Names the refused clients, rather than the nodes that report them. `None` for any other condition.
pub(super) fn of_clients(finding: &Finding) -> Option<Wording> {
    let condition = finding.condition.as_ref()?;
    if condition.reason != Reason::ClientRefused.as_str() || condition.subjects.is_empty() {
        return None;
    }

    let with_names = |template| fill(template, "NAMES", &condition.subjects, "");
    let remedies = Vec::from_iter(condition.remedies.iter().map(|(remedy, _)| remedy.as_str()));
    Some(Wording {
        title: Some(with_names("The cluster keeps refusing the [client|clients] NAMES")),
        impact: Some(with_names("The refused runs and tasks of NAMES don't start.")),
        next_step: Some(NextStep::by_hand(remedies.join(" "))),
        ..Wording::default()
    })
}
