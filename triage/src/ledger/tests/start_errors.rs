//! One bad file on every host.

use super::*;
use crate::fault::finding::StatedCondition;
use api::last_words::{Exit, LastWords};

const TYPO: &str = "config: `max_memory_mb`: invalid type: string \"2G\", expected u64";

fn stated(cause: Cause, node: &str, reason: &str, message: String) -> Finding {
    let evidence = vec![format!("{node}: {message}")];
    let condition = StatedCondition {
        reason: reason.into(),
        message,
        subjects: Vec::new(),
        area: api::condition::Area::Other,
        depends_on: Vec::new(),
        worker_id: None,
        remedies: Vec::new(),
    };
    Finding {
        condition: Some(condition),
        ..Finding::first_seen(cause, vec![node.into()], evidence, after(0.0))
    }
}

fn warning(node: &str, error: &str) -> Finding {
    stated(
        Condition,
        node,
        "files_changed",
        format!("the next start of {node} would fail: /etc/{node}.json: {error}"),
    )
}

fn refusal(node: &str, error: &str) -> Finding {
    stated(CannotStart, node, "start_refused", format!("its last start failed: {error}"))
}

fn crash_loop(node: &str, error: &str) -> Finding {
    let mut exit = Exit::new(Some(1), None);
    exit.quote(&format!("coordinator: {error}"));
    let finding = Finding::first_seen(CrashLoop, vec![node.into()], vec![error.into()], after(1.0));
    finding.with_detail(Detail::LastWords(vec![LastWords::new(node, exit)]))
}

/// The incidents that are more than notes, some seconds later.
fn shown(book: &mut Book, seconds: i64, found: &[Finding]) -> Vec<Assessment> {
    book.view.at += jiff::SignedDuration::from_secs(seconds);
    let mut incidents = book.ledger.update(&book.view, found, &book.accounts).incidents;
    incidents.retain(|incident| incident.finding.severity > Severity::Info);
    incidents
}

#[test]
fn one_typo_in_all_configs_is_one_incident_from_its_first_warning() {
    let mut book = Book::new(Role::Monitor);
    let id =
        shown(&mut book, 1, &["node-1", "node-2", "node-3"].map(|node| warning(node, TYPO))).remove(0).id;

    let crash = Finding::first_seen(Crashed, vec!["node-1".into()], Vec::new(), book.view.at);
    shown(&mut book, 1, &[crash, warning("node-2", TYPO), warning("node-3", TYPO)]);
    let found = [crash_loop("node-1", TYPO), warning("node-2", TYPO), refusal("node-3", TYPO)];
    let [incident] = &shown(&mut book, 1, &found)[..] else { panic!("not one incident") };
    assert_eq!((&incident.id, incident.finding.cause), (&id, CrashLoop));
    assert_eq!(incident.finding.nodes, ["node-1", "node-3"]);
    assert!(incident.finding.evidence[1].contains("the next start of node-2 would fail"));

    // A daemon still plans for each node.
    assert_eq!(diagnose(&book.view, found.to_vec()).len(), 3);

    // The node that kept running gets a moment to read the corrected file.
    assert_eq!(shown(&mut book, 15, &[warning("node-2", TYPO)]), []);
    assert_eq!(shown(&mut book, 15, &[warning("node-2", TYPO)]).len(), 1);
}

#[test]
fn starts_that_fail_for_different_reasons_stay_apart() {
    let count = |one: &str, other: &str| {
        let found = [crash_loop("node-1", one), crash_loop("node-3", other)];
        shown(&mut Book::new(Role::Monitor), 1, &found).len()
    };
    let missing = |file: &str| format!("{file}: No such file or directory (os error 2)");
    assert_eq!(count(&missing("/etc/key.pem"), &missing("/var/lib/holdfast")), 2);
    assert_eq!(count(TYPO, &TYPO.replace("max_memory_mb", "port")), 2);
    assert_eq!(count(&missing("/etc/node-1/key.pem"), &missing("/etc/node-3/key.pem")), 1);
}
