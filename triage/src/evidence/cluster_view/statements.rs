//! PURE. The conditions that the programs report about themselves. A *statement* lists the conditions of one program.

use super::{ClusterView, NodeView};
use api::condition::{Program, Statement};
use program::condition::Reason;

impl ClusterView {
    /// The drill that an operator has announced.
    pub fn drill(&self) -> Option<&api::drill::Drill> {
        self.nodes.iter().find_map(|node| node.stated.as_ref()?.drill.as_ref())
    }

    /// One statement for each program that has conditions. For a node that reports, only its own statement is used.
    pub fn statements(&self) -> Vec<&Statement> {
        let direct = self.own_statements.iter().map(|statement| (None, statement));
        let reported = self.nodes.iter().flat_map(|node| {
            let statements = node.stated.iter().flat_map(|stated| &stated.statements);
            statements.map(move |statement| (Some(node.name()), statement))
        });

        // A relayed statement of a node counts only while that node neither reports nor is heard by a peer.
        let is_current = |(via, statement): &(Option<&str>, &Statement)| {
            statement.program != Program::Node
                || *via == Some(statement.name.as_str())
                || self.node(&statement.name).is_none_or(|node| node.report.is_none() && !node.is_heard)
        };

        let mut all =
            Vec::from_iter(direct.chain(reported).filter(is_current).map(|(_, statement)| statement));
        all.sort_by_key(|statement| (statement.program, &statement.name));
        all.dedup_by_key(|statement| (statement.program, &statement.name));
        all
    }

    /// The program's name in a sentence.
    pub(crate) fn speaker(&self, Statement { program, name, .. }: &Statement) -> String {
        match program {
            Program::Monitor => "the monitor".to_owned(),
            Program::Worker => format!("worker {}", program::shell_word(name)),
            Program::Daemon => match self.daemons().into_iter().find(|(daemon, _)| daemon.id == *name) {
                Some((daemon, _)) => format!("the recovery daemon on {}", daemon.host),
                None => format!("the recovery daemon {name}"),
            },
            _ => name.clone(),
        }
    }
}

impl NodeView {
    /// Whether this node reports that the peer has another cluster secret.
    pub(super) fn reports_other_secret(&self, peer: &str) -> bool {
        let statements = self.stated.iter().flat_map(|stated| &stated.statements);
        let of_this_node = statements
            .filter(|statement| statement.program == Program::Node && statement.name == self.name());
        of_this_node
            .flat_map(|statement| &statement.conditions)
            .any(|condition| condition.reason == Reason::SecretDiffers.as_str() && condition.subject == peer)
    }
}
