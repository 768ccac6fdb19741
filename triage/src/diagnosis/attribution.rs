//! Says which node a line of evidence is about.
//!
//! The evidence of a finding about one node may say "its process" or "the disk". Once such a line stands among the
//! evidence about other nodes, it must name its own.

/// Puts the node's name before each line that lacks it. `nodes` are the nodes that the lines are about. Lines about
/// several nodes, or about none, stay as they are.
pub fn name_node(lines: &mut [String], nodes: &[String]) {
    let [node] = nodes else { return };
    for line in lines.iter_mut().filter(|line| !mentions(line, node)) {
        *line = format!("{node}: {line}");
    }
}

/// Whether `node` is a word of the line. It is not if it is only a part of a longer name, or of a path.
fn mentions(line: &str, node: &str) -> bool {
    line.split(' ').any(|word| word.trim_end_matches([',', ':', ';', '.']).trim_end_matches("'s") == node)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::Scene;
    use crate::ledger::{Ledger, Role};

    #[test]
    fn only_a_line_without_the_name_gets_it() {
        let mut lines =
            ["node-1's disk is full", "node-10 can't reach it", "/data/node-1 is gone"].map(String::from);

        name_node(&mut lines, &["node-1".to_owned()]);

        let expected =
            ["node-1's disk is full", "node-1: node-10 can't reach it", "node-1: /data/node-1 is gone"];
        assert_eq!(lines, expected);
    }

    #[test]
    fn every_line_about_two_crashed_nodes_names_one_of_them() {
        let (view, findings) = Scene::new(3).calm(2).rounds(5, |answers| {
            answers.kill(1);
            answers.kill(3);
        });

        let update = Ledger::new(Role::Monitor, 2).update(&view, &findings, &Default::default());

        let incidents = crate::Incident::describe_all(update.incidents, &view);
        let crash = incidents.iter().find(|incident| incident.finding.nodes.len() == 2).unwrap();
        for node in ["node-1", "node-3"] {
            let own_report = format!("{node}: its last report");
            assert!(crash.account.evidence.iter().any(|line| line.starts_with(&own_report)), "{crash:?}");
        }
    }
}
