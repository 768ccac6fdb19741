//! Whether this daemon would restart a node that is running now.

use crate::act::{Actuators, Readiness};
use crate::decide::policy::Policy;
use crate::status::Shared;
use api::protection::{Answer, Check, Safeguard};
use program::checks;
use program::condition::Reason;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// How often the node's process and the policy are compared with those of the last check.
const TICK: Duration = Duration::from_secs(1);
/// How often the check is repeated while both stay the same.
const REPEAT: Duration = Duration::from_secs(20);

/// What the result of a check depends on. The check is repeated at once when any of it changes.
#[derive(PartialEq)]
struct CheckInputs {
    pid: u32,
    address: String,
    policy: Policy,
}

/// Keeps the checks of the configured nodes current, and those of the pods that the daemon adopts later.
pub(super) async fn watch_all(configured: Vec<String>, actuators: Actuators, shared: Arc<Shared>) {
    let mut watched = BTreeSet::new();
    loop {
        for node in configured.iter().cloned().chain(actuators.pod_engines().into_keys()) {
            if watched.insert(node.clone()) {
                tokio::spawn(watch(node, actuators.clone(), shared.clone()));
            }
        }
        tokio::time::sleep(TICK).await;
    }
}

/// Keeps the check of one node current.
async fn watch(node: String, actuators: Actuators, shared: Arc<Shared>) {
    let mut last_checked = None;
    let mut due = Instant::now();
    loop {
        tokio::time::sleep(TICK).await;
        let Some(inputs) = inputs_if_running(&node, &shared) else {
            // Don't check a silent node. It has its own incident, and the check would test the lock on the data
            // directory just when the node's start needs that lock.
            checks::withdraw(Safeguard::Restart, &node);
            last_checked = None;
            continue;
        };
        if last_checked.as_ref() == Some(&inputs) && Instant::now() < due {
            continue;
        }

        let CheckInputs { pid, address, policy } = &inputs;
        let readiness = actuators.readiness(&node, *pid, address).await;
        if matches!(readiness, Readiness::Broken(_)) {
            // The check may have failed only because the node has just ended. Wait, and drop the result if so.
            tokio::time::sleep(3 * TICK).await;
            if inputs_if_running(&node, &shared).as_ref() != Some(&inputs) {
                continue;
            }
        }

        match judge(&node, readiness, policy) {
            Some(check) => checks::publish(check, Reason::CannotStartNode),
            None => checks::withdraw(Safeguard::Restart, &node),
        }
        last_checked = Some(inputs);
        due = Instant::now() + REPEAT;
    }
}

/// The pid and address of a member that answers, and the policy in force.
fn inputs_if_running(node: &str, shared: &Shared) -> Option<CheckInputs> {
    let published = shared.published.read();
    let answers = published.answers.get(node)?.is_some();
    let is_member = published.non_members.iter().all(|other| other != node);
    if !answers || !is_member {
        return None;
    }

    let (pid, address) = published.processes.get(node)?.clone();
    Some(CheckInputs { pid, address, policy: published.policy.clone()? })
}

/// The check's result, which names the first thing that would prevent a restart. Returns `None` if this daemon is not
/// responsible for the node.
fn judge(node: &str, readiness: Readiness, policy: &Policy) -> Option<Check> {
    let check = |answer, evidence: String| Safeguard::Restart.check(node, answer, evidence);
    let unable = |answer, why| check(answer, format!("its recovery daemon could not restart {node}: {why}"));
    Some(match (readiness, policy.forbidden_restart()) {
        (Readiness::NotResponsible, _) => return None,
        _ if policy.only_watches() => check(Answer::NotSetUp, format!("its recovery daemon only watches {node}, and repairs nothing"))
            .remedy("Set `recovery_options.auto_restart` to true in the daemon's config, and send it SIGHUP."),
        (Readiness::Broken(why), _) => unable(Answer::No, why)
            .remedy("Fix that. If the node's entry in `nodes` of the daemon's config is wrong, correct it and restart the daemon."),
        (Readiness::NeedsActuator(why), _) => unable(Answer::NotSetUp, why).remedy("Name an `actuator` for the node in the daemon's config."),
        (_, Some(kind)) => check(Answer::NotSetUp, format!("the daemon's policy for {} allows no restart of {node}", kind.as_str()))
            .remedy(format!("Enable `policy.{}` with the action `restart`, and send the daemon SIGHUP.", kind.as_str())),
        (Readiness::NeedsPrivilege, _) => check(Answer::Unknown, format!("systemd may not let a daemon that is not root restart {node}"))
            .remedy("Run the daemon as root, as its packaged unit does."),
        (Readiness::Ready, None) => check(Answer::Yes, format!("a recovery daemon would restart {node}")),
    })
}
