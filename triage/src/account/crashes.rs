//! The account of nodes that keep crashing, written from the crashes that their recovery daemons have seen.

use super::{NextStep, Repair, RepairProgress, Wording};
use crate::evidence::cluster_view::ClusterView;
use crate::evidence::exits::{COMPARED_CRASHES, latest_crashes};
use crate::fault::finding::Finding;
use api::last_words::Exit;
use program::headline::fill;

const SIGKILL: i32 = 9;

/// The sorts of exit that call for different advice.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Ending {
    OutOfMemory,
    Error,
    Killed,
    Unexplained,
}

impl Ending {
    fn of(exit: &Exit) -> Ending {
        if exit.out_of_memory {
            Ending::OutOfMemory
        } else if exit.signal == Some(SIGKILL) {
            Ending::Killed
        } else if exit.last_error.is_some() {
            Ending::Error
        } else {
            Ending::Unexplained
        }
    }
}

/// The sort of exit that most of the nodes' latest crashes are known to share, on each of the nodes.
fn usual_ending(nodes: &[String], view: &ClusterView) -> Ending {
    let endings_of = |node: &String| {
        Vec::from_iter(latest_crashes(node, view).iter().map(|crash| Ending::of(&crash.exit)))
    };
    let by_node = Vec::from_iter(nodes.iter().map(endings_of));

    let is_usual = |ending: &Ending| {
        let count = |endings: &Vec<Ending>| endings.iter().filter(|other| *other == ending).count();
        let prevails_on_each = by_node.iter().all(|endings| 2 * count(endings) > endings.len());
        prevails_on_each && by_node.iter().map(count).sum::<usize>() > COMPARED_CRASHES / 2
    };
    by_node.iter().flatten().copied().find(is_usual).unwrap_or(Ending::Unexplained)
}

/// Names a cause, and gives its advice, only if it holds for every node of the incident.
pub(super) fn wording(finding: &Finding, view: &ClusterView) -> Wording {
    let about_nodes = |template| fill(template, "NODE", &finding.nodes, "a node");

    let (title, step) = match usual_ending(&finding.nodes, view) {
        Ending::OutOfMemory => (
            "NODE [keeps|keep] crashing, because the kernel kills [it|them] for lack of memory",
            "Give NODE more memory: raise the limit of [its unit or container|their units or containers], or free \
             memory on [its host|their hosts]. On the [host|hosts] of NODE, `sudo dmesg -T` shows which limit was reached.",
        ),
        Ending::Error => (
            "NODE [keeps|keep] crashing with an error",
            "On the [host|hosts] of NODE, fix the error that the evidence quotes.",
        ),
        Ending::Killed => (
            "NODE [keeps|keep] crashing, because something kills [it|them]",
            "Find out what sends SIGKILL. If it is the kernel, `sudo dmesg -T` on the [host|hosts] of NODE says so.",
        ),
        Ending::Unexplained => return Wording::default(),
    };
    Wording {
        title: Some(about_nodes(title)),
        next_step: Some(NextStep::by_hand(about_nodes(step))),
        ..Wording::default()
    }
}

/// What was done about the crashes. The series has no repair of its own: each crash is repaired as a separate incident.
pub(super) fn repair(finding: &Finding, view: &ClusterView) -> Repair {
    let crashes = view.recent_daemon_facts().flat_map(|facts| &facts.crashes);
    let restarts = crashes.filter(|crash| crash.was_restarted && finding.names(&crash.node)).count();

    // A service manager or an operator may have made the restarts, or a daemon that does not report them.
    if restarts == 0 {
        let text = "Restarts have brought NODE back, but Holdfast can't prevent the next crash";
        return Repair {
            state: RepairProgress::NotTried,
            text: fill(text, "NODE", &finding.nodes, "the node"),
        };
    }

    let crashes = if restarts == 1 { "1 crash".to_owned() } else { format!("{restarts} crashes") };
    let text = format!("Holdfast has restarted NODE after {crashes}, but can't prevent the next one");
    Repair { state: RepairProgress::Failed, text: fill(&text, "NODE", &finding.nodes, "the node") }
}

#[cfg(test)]
mod tests {
    use crate::account::Account;
    use crate::fixture::Scene;
    use serde_json::{Value, json};

    /// The account of node-3, whose daemon has restarted it after each of these exits.
    fn account_after(exits: &[&Value]) -> Account {
        let crash = |exit| json!({"node": "node-3", "exit": exit, "was_restarted": true});
        let (view, findings) = Scene::new(3).rounds(3, |answers| {
            answers.facts(3).repeated_crashes = serde_json::from_value(json!({"count": 4})).unwrap();
            answers.check_in("h3", "", &[1, 2, 3]);
            answers.daemon_facts("h3").crashes =
                serde_json::from_value(exits.iter().map(crash).collect()).unwrap();
        });
        crate::diagnose(&view, findings).remove(0).account
    }

    #[test]
    fn kills_for_memory_and_their_restarts_are_both_told() {
        let account = account_after(&[&json!({"signal": 9, "out_of_memory": true}); 4]);

        assert_eq!(account.title, "node-3 keeps crashing, because the kernel kills it for lack of memory");
        assert_eq!(
            account.evidence[1..],
            ["In 4 of the latest crashes of node-3, the kernel killed its process for lack of memory"]
        );
        assert_eq!(
            account.repair.text,
            "Holdfast has restarted node-3 after 4 crashes, but can't prevent the next one"
        );
        assert!(account.next_step.text.starts_with("Give node-3 more memory"), "{account:?}");
    }

    #[test]
    fn memory_is_blamed_only_if_most_crashes_show_it() {
        let memory = json!({"signal": 9, "out_of_memory": true});
        let killed = json!({"signal": 9});
        let error = json!({"status": 1, "last_error": "no such file"});

        for (exits, advice) in [
            (vec![&killed; 4], "what sends SIGKILL"),
            (vec![&memory, &error, &error, &error, &memory, &memory], "fix the error"),
            (vec![&memory], "read the last errors"),
            (vec![], "read the last errors"),
        ] {
            let step = account_after(&exits).next_step.text;
            assert!(step.contains(advice) && !step.contains("memory"), "{step}");
        }
    }
}
