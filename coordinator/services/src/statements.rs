//! The conditions that daemons and workers have sent to this node, for its report.
//!
//! A *statement* is one program's message with its current conditions and checks. It expires unless it is sent again,
//! so a program that has ended leaves no condition behind.

use api::condition::{LIFETIME, MAX_STATEMENTS, Program, Stated, Statement};
use coordinator_config::Config;
use parking_lot::Mutex;
use std::time::Instant;

/// The most statements of one kind of program, so that many workers crowd out no daemon.
const MAX_PER_KIND: usize = (MAX_STATEMENTS - 1) / 3;
/// The most bytes of JSON that the statements of one kind of program add to each report.
const MAX_BYTES_PER_KIND: usize = 16 << 10;
/// The most bytes of JSON that the daemons' statements add to each report. This limit is higher, because a daemon's
/// statement always includes its checks, which make it large.
const MAX_BYTES_OF_DAEMONS: usize = 64 << 10;

/// A statement that another program has sent, with its size as JSON.
struct Received {
    statement: Statement,
    bytes: usize,
    received_at: Instant,
}

/// The newest statement of each other program.
#[derive(Default)]
pub struct Statements(Mutex<Vec<Received>>);

impl Statements {
    /// Replaces a program's statement. If the new statement does not fit, it is dropped.
    pub fn receive(&self, mut statement: Statement, now: Instant) {
        statement.bound();
        let bytes = serde_json::to_vec(&statement).map_or(0, |json| json.len());
        let is_same_kind = |other: &Received| other.statement.program == statement.program;

        let mut all = self.0.lock();
        // Remove the expired statements, and this program's previous statement.
        all.retain(|other| {
            now - other.received_at < LIFETIME
                && !(is_same_kind(other) && other.statement.name == statement.name)
        });

        // In a large fleet, workers' mild conditions could take all the room. So one of them gives way to a grave one.
        let is_grave =
            |statement: &Statement| statement.conditions.iter().any(|condition| condition.needs_operator);
        let is_full = all.iter().filter(|other| is_same_kind(other)).count() >= MAX_PER_KIND;
        if is_full
            && statement.program == Program::Worker
            && is_grave(&statement)
            && let Some(mild) =
                all.iter().position(|other| is_same_kind(other) && !is_grave(&other.statement))
        {
            all.remove(mild);
        }

        let sizes = Vec::from_iter(all.iter().filter(|other| is_same_kind(other)).map(|other| other.bytes));
        let most_bytes =
            if statement.program == Program::Daemon { MAX_BYTES_OF_DAEMONS } else { MAX_BYTES_PER_KIND };
        let has_room = sizes.len() < MAX_PER_KIND && sizes.iter().sum::<usize>() + bytes <= most_bytes;
        let is_empty = statement.conditions.is_empty() && statement.checks.is_empty();
        if has_room && !is_empty {
            all.push(Received { statement, bytes, received_at: now });
        }
    }

    /// The other programs' statements that have not expired.
    fn relayed(&self, now: Instant) -> Vec<Statement> {
        self.0
            .lock()
            .iter()
            .filter(|it| now - it.received_at < LIFETIME)
            .map(|it| it.statement.clone())
            .collect()
    }

    fn local_and_relayed(&self, node_id: &str) -> impl Iterator<Item = Statement> {
        program::condition::statement(Program::Node, node_id).into_iter().chain(self.relayed(Instant::now()))
    }

    /// The reason of a condition that needs an operator, which wakes the daemons.
    pub fn trouble(&self, node_id: &str) -> Option<String> {
        let mut conditions = self.local_and_relayed(node_id).flat_map(|statement| statement.conditions);
        conditions.find(|condition| condition.needs_operator).map(|condition| condition.reason)
    }

    /// This node's conditions, the relayed ones, and the settings that all nodes should share.
    pub fn stated(&self, config: &Config, work: api::work::Work) -> Stated {
        let settings = [
            ("heartbeat_interval", config.heartbeat_interval),
            ("election_timeout_min", config.election_timeout_min),
            ("election_timeout_max", config.election_timeout_max),
            ("dead_node_cleanup_seconds", config.dead_node_cleanup_seconds),
            ("db_retention_days", config.db_retention_days),
            ("db_retention_rows", config.db_retention_rows),
            ("db_retention_verdicts", config.db_retention_verdicts),
        ];
        Stated {
            work,
            drill: None,
            metrics_port: None,
            left_out: (api::protection::Safeguard::OPTIONAL.into_iter())
                .filter(|safeguard| config.left_out.iter().any(|name| name == safeguard.as_str()))
                .collect(),
            statements: self.local_and_relayed(&config.node_id).collect(),
            settings: settings.map(|(key, value)| (key.to_owned(), value)).into(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use api::condition::Condition;

    #[test]
    fn mild_conditions_of_many_workers_hide_no_grave_one() {
        let all = Statements::default();
        let now = Instant::now();

        for name in 0..=100 {
            let condition = Condition { needs_operator: name == 100, ..Condition::default() };
            all.receive(Statement::new(Program::Worker, name.to_string(), vec![condition]), now);
        }

        assert!(all.relayed(now).iter().any(|statement| statement.name == "100"));
    }

    #[test]
    fn statements_are_bounded_and_end_when_withdrawn_or_not_repeated() {
        let (all, now) = (Statements::default(), Instant::now());
        let send = |program, name: usize, count| {
            let conditions = vec![Condition { message: "x".repeat(100_000), ..Condition::default() }; count];
            all.receive(Statement::new(program, name.to_string(), conditions), now);
        };
        let programs = |at| Vec::from_iter(all.relayed(at).iter().map(|statement| statement.program));
        (0..100).for_each(|name| send(Program::Worker, name, 8));
        send(Program::Daemon, 0, 1);
        assert_eq!(programs(now), [Program::Worker, Program::Worker, Program::Daemon]);
        send(Program::Worker, 0, 0);
        assert_eq!(programs(now), [Program::Worker, Program::Daemon]);
        assert_eq!(programs(now + LIFETIME), []);
    }
}
