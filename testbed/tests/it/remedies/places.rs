//! Advice says on which host a command belongs, and a command that is pasted on another host does no harm there.

use super::runbook;
use crate::node_calls::{all_have, submit};
use crate::operator::{Operator, calm_cluster};
use std::path::{Path, PathBuf};

/// The files and folders with advice that is read far from the program that gave it.
const ADVICE: [&str; 11] = [
    "alerts/rules",
    "coordinator/services/src",
    "docs/disasters.md",
    "docs/operator_guide.md",
    "docs/planning.md",
    "docs/runbooks.md",
    "docs/troubleshooting.md",
    "holdfast/cli/src/doctor",
    "libs/program/src/checks",
    "monitor/src",
    "triage/src",
];

/// The first words by which a command is told from other code.
const PROGRAMS: [&str; 18] = [
    "chown",
    "coordinator",
    "dmesg",
    "docker",
    "du",
    "holdfast",
    "iostat",
    "journalctl",
    "kill",
    "kubectl",
    "monitor",
    "mv",
    "ping",
    "recovery",
    "rm",
    "ss",
    "sudo",
    "systemctl",
];

/// Our commands that do the same on every machine, because they only call the cluster. Any other needs a place.
const ANYWHERE: [&str; 19] = [
    "backup",
    "doctor",
    "drill page",
    "hash-password",
    "incidents",
    "login",
    "maintenance",
    "members",
    "node",
    "repair",
    "runs",
    "settings",
    "snapshot",
    "status",
    "submit",
    "tasks",
    "test",
    "transfer",
    "workers",
];

/// The words by which a sentence names a place.
const PLACES: [&str; 3] = ["host", "machine", "where it is deployed"];

fn needs_a_place(code: &str) -> bool {
    let Some((program, arguments)) = code.split_once(' ') else { return false };
    if !PROGRAMS.contains(&program) || arguments.ends_with("--help") {
        return false;
    }

    let is_ours = matches!(program, "holdfast" | "coordinator");
    let begins_with = |verb: &&str| format!("{arguments} ").starts_with(&format!("{verb} "));
    let is_free = ANYWHERE.iter().any(begins_with);
    !(is_ours && is_free)
}

/// The commands in a paragraph that need a place, and whose sentences name none.
fn unplaced(paragraph: &str) -> Vec<String> {
    let mut sentences = vec![(String::new(), Vec::new())];
    for (at, piece) in paragraph.split('`').enumerate() {
        let is_code = at % 2 == 1;
        if is_code {
            sentences.last_mut().unwrap().1.push(piece);
            continue;
        }
        for (nth, prose) in piece.split(". ").enumerate() {
            if nth > 0 {
                sentences.push((String::new(), Vec::new()));
            }
            sentences.last_mut().unwrap().0.push_str(prose);
        }
    }

    sentences.retain(|(prose, _)| !PLACES.iter().any(|place| prose.contains(place)));
    let code = sentences.into_iter().flat_map(|(_, code)| code);
    code.filter(|code| needs_a_place(code)).map(str::to_owned).collect()
}

/// The stretches of a file that an operator reads as one: a string, a paragraph, a table's row or a list's item.
fn paragraphs(file: &Path) -> Vec<String> {
    let text = std::fs::read_to_string(file).unwrap();
    if file.extension().is_some_and(|kind| kind == "md") {
        let prose: String = text.split("```").step_by(2).collect();
        let parted = prose.replace("\n|", "\n\n|").replace("\n- ", "\n\n- ");
        return parted.split("\n\n").map(|paragraph| paragraph.replace('\n', " ")).collect();
    }

    let product = text.split("#[cfg(test)]\nmod tests {").next().unwrap().replace("\\\n", "");
    let is_comment = |line: &str| line.starts_with("//") || line.starts_with('#');
    product.lines().map(str::trim).filter(|line| !is_comment(line)).map(str::to_owned).collect()
}

/// The files at or under a path, without tests.
fn files(path: PathBuf) -> Vec<PathBuf> {
    if path.file_stem().is_some_and(|name| name.to_string_lossy().ends_with("tests")) {
        return Vec::new();
    }
    if !path.is_dir() {
        return vec![path];
    }
    path.read_dir().unwrap().flat_map(|entry| files(entry.unwrap().path())).collect()
}

#[test]
fn every_command_in_advice_works_anywhere_or_names_its_host() {
    assert_eq!(unplaced("Check its host. Run `sudo rm a. b`, then `holdfast status`."), ["sudo rm a. b"]);
    assert_eq!(unplaced("Run `holdfast worker --id host`. On its host, run `ss -tnp`.").len(), 1);

    let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap();
    let mut wrong = Vec::new();
    for file in ADVICE.into_iter().flat_map(|path| files(root.join(path))) {
        for command in paragraphs(&file).iter().flat_map(|paragraph| unplaced(paragraph)) {
            wrong.push(format!("{}: `{command}`", file.display()));
        }
    }
    assert!(wrong.is_empty(), "say in the same sentence on which host these belong:\n{}", wrong.join("\n"));
}

#[test]
fn no_command_of_the_runbooks_acts_on_an_example_node() {
    let mut commands = super::commands();
    commands.retain(|(_, command)| command.contains("node-"));
    assert_eq!(commands, [], "pasted as they are, these act on a healthy node of that name");
}

#[tokio::test]
async fn commands_for_one_node_refuse_its_neighbour() {
    let mut cluster = calm_cluster(3).await;
    submit(&cluster, "kept").await;
    all_have(&cluster, "kept").await;

    // On node-2's host, a loopback address and the data directory's path lead to node-2.
    let mut operator = Operator::of(&cluster);
    operator.attend_to(1);
    operator.variables.insert("NODE_ID", "node-1".into());
    let refusal = ["node-2, not node-1", "host of node-1"];

    operator.run(r#"holdfast node force-sync "$NODE" --node "$NODE_ID""#).await.exits(1).says(&refusal);
    operator.run(&runbook("HoldfastDeadlock", "coordinator check-log")).await.exits(1).says(&refusal);

    (0..3).for_each(|node| cluster.kill9(node));
    let compared = format!("coordinator recover-quorum --data-dir {}", cluster.place(0).data_dir.display());
    let printed = operator.run(&compared).await.exits(0).text;
    let found = printed.lines().find(|line| line.contains("--found")).unwrap();
    let elsewhere =
        found.replace(&cluster.place(0).data_dir.display().to_string(), &operator.variables["DATA_DIR"]);
    operator.run(&elsewhere).await.exits(1).says(&refusal);
    operator.run(r#"! ls "$DATA_DIR"/quarantine/*"#).await.exits(0);

    operator.run(found).await.exits(0).says(&["node-1 is the only node of the new cluster"]);
}
