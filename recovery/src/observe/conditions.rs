//! IO. The conditions of this host: the daemon's own, and those of local nodes that can't report them through their
//! API.
//!
//! A *condition* is a lasting problem of one program, and a *statement* lists all conditions of one program.

use super::observation::ProcessState;
use super::relay::Relay;
use crate::act::Actuators;
use crate::act::process::last_words::refusal_of;
use crate::status::Shared;
use api::condition::{LIFETIME, Program, Statement};
use api::last_words::LastWords;
use parking_lot::Mutex;
use program::condition;
use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::Instant;

/// The statements of this host's programs. The rounds update them, and the check-in tasks send them to the nodes.
#[derive(Debug, Clone, Default)]
pub struct HostConditions {
    daemon_id: Arc<OnceLock<String>>,
    node_statements: Arc<Mutex<BTreeMap<String, Statement>>>,
}

impl HostConditions {
    /// Sets the name in the daemon's own statement.
    pub fn set_daemon_id(&self, id: &str) {
        self.daemon_id.get_or_init(|| id.to_owned());
    }

    /// Updates the statement of a silent node: from its running process, or from the reason why it can't start.
    pub(super) async fn inspect(
        &self,
        node: &str,
        process: &ProcessState,
        last_words: Option<&LastWords>,
        actuators: &Actuators,
    ) {
        let broken_program = last_words.and_then(|words| words.program.as_ref());
        let conditions = match (process, broken_program) {
            // The node's program file is broken. A dead node gets no condition for that, because the daemon tries to
            // start it, and the error of that start becomes the incident.
            (ProcessState::Running { .. } | ProcessState::Stopped { .. }, Some(program)) => {
                Some(vec![refusal_of(program)])
            }
            (&ProcessState::Running { pid: Some(pid) }, None) => {
                let read = tokio::task::spawn_blocking(move || condition::notice::read(pid)).await;
                read.ok().flatten().map(|statement| statement.conditions)
            }
            (ProcessState::Stopped { .. }, None) => {
                actuators.start_refusal(node).await.map(|refusal| vec![refusal])
            }
            _ => None,
        };

        let mut node_statements = self.node_statements.lock();
        node_statements.remove(node);
        if let Some(conditions) = conditions {
            let mut statement = Statement::new(Program::Node, node.to_owned(), conditions);
            statement.bound();
            node_statements.insert(node.to_owned(), statement);
        }
    }

    /// One statement for each program of this host that has conditions or checks.
    pub fn statements(&self) -> Vec<Statement> {
        let own = self.daemon_id.get().and_then(|id| condition::statement(Program::Daemon, id));
        self.node_statements.lock().values().cloned().chain(own).collect()
    }
}

/// Sends this host's statements to one node whenever they change, and again before they expire. This runs beside the
/// check-ins, so that it can't delay them.
pub(super) async fn send_statements_to(node: String, relay: Relay, shared: Arc<Shared>) {
    let mut sent = Vec::<Statement>::new();
    let mut sent_at = Instant::now();
    loop {
        tokio::time::sleep(LIFETIME / 10).await;
        let conditions = {
            let published = shared.published.read();
            // A dry run or a stalled daemon sends nothing, because other programs must not rely on it.
            let is_silent = published.dry_run || published.is_stalled;
            let node_answers = published.answers.get(&node).is_some_and(Option::is_some);
            if !node_answers || is_silent {
                continue;
            }
            published.conditions.clone()
        };
        let current = conditions.statements();
        let is_due = current != sent || sent_at.elapsed() > LIFETIME / 4;
        if !is_due {
            continue;
        }

        // A program that no longer has a statement gets an empty one, which withdraws its conditions.
        sent.retain(|old| current.iter().all(|new| (new.program, &new.name) != (old.program, &old.name)));
        let ended_statements = std::mem::replace(&mut sent, current);
        for ended in ended_statements {
            relay.send_statement(&node, &Statement::new(ended.program, ended.name, Vec::new())).await;
        }

        sent_at = Instant::now();
        for statement in &sent {
            relay.send_statement(&node, statement).await;
        }
    }
}
