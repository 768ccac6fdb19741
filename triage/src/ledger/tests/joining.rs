//! Which incident a finding belongs to, and which signals keep that incident open.

use super::*;

fn is_firing(book: &Book, id: &Option<String>) -> bool {
    let has_id = |incident: &Unclosed| {
        incident.former_ids.iter().chain([&incident.id]).any(|it| Some(it) == id.as_ref())
    };
    book.ledger.unclosed().iter().any(|incident| has_id(incident) && !incident.escalations.is_empty())
}

fn outage() -> ClusterView {
    view(|answers| answers.service(2).commit_wait_ms = 9_000)
}

#[test]
fn a_key_stays_with_its_incident_whatever_was_shown_in_between() {
    let mut book = Book::new(Role::Monitor);
    let id = book.one(SlowDisk).id;
    assert_eq!(book.one(Lagging).id, id);

    // A stalled disk alone would not have joined the lagging node's incident.
    book.rounds(20, &[]);
    assert_eq!(book.one(DiskStalled).id, id);
}

#[test]
fn a_key_is_released_once_it_has_cooled() {
    let mut book = Book::new(Role::Monitor);
    let id = book.one(SlowDisk).id;
    book.rounds(40, &[(Lagging, "node-3")]);
    book.rounds(2, &[]);

    assert_ne!(book.one(DiskStalled).id, id);
}

#[test]
fn another_fault_of_the_node_is_another_incident_while_the_first_one_cools() {
    for (first, second) in [(DiskLow, SlowDisk), (Memory, Cpu), (Hung, Crashed), (SlowLink, Crashed)] {
        let mut book = Book::new(Role::Monitor);
        let id = book.one(first).id;
        book.rounds(3, &[]);

        assert_ne!(book.one(second).id, id, "{first:?}, {second:?}");
    }
}

#[test]
fn a_second_cause_on_the_keys_of_an_incident_gets_one_of_its_own() {
    let mut book = Book::new(Role::Monitor);
    let id = book.rounds(1, &[(Crashed, "node-1"), (Crashed, "node-3")]).incidents.remove(0).id;

    let shown = book.rounds(2, &[(CannotStart, "node-1"), (Crashed, "node-3")]).incidents;

    assert_eq!(Vec::from_iter(shown.iter().map(|incident| incident.id == id)), [false, true]);
}

#[test]
fn the_all_clear_waits_for_a_signal_that_is_no_longer_shown() {
    let mut book = Book::new(Role::Daemon);
    let id = book.rounds(11, &[(SlowDisk, "node-1"), (SlowDisk, "node-3")]).incidents.remove(0).id;

    book.view.nodes[0].report = None;
    book.rounds(5, &[(SlowDisk, "node-3")]);
    book.rounds(200, &[]);
    assert!(is_firing(&book, &id));

    book.view.nodes = view(|_| {}).nodes;
    book.rounds(31, &[]);
    assert!(!is_firing(&book, &id));
}

#[test]
fn slow_disks_are_one_incident_whichever_node_is_the_slowest() {
    let mut book = Book::new(Role::Monitor);
    let id = book.rounds(1, &[(SlowDisks, "node-1")]).incidents.remove(0).id;

    for found in [(SlowDisk, "node-2"), (SlowDisk, "node-3"), (DiskStalled, "node-2")] {
        book.rounds(12, &[]);
        assert_eq!(book.rounds(1, &[found]).incidents[0].id, id, "{found:?}");
    }
}

#[test]
fn elections_that_outlast_their_cause_stay_in_its_incident() {
    for (cause, began_during_it) in [(SlowDisk, true), (SlowLink, true), (Cpu, true), (SlowDisk, false)] {
        let mut book = Book::new(Role::Monitor);
        let id = book.rounds(5, &[(cause, "node-3")]).incidents.remove(0).id;
        let last_shown = book.view.at;

        book.view.at += jiff::SignedDuration::from_secs(1);
        let since = if began_during_it { last_shown } else { book.view.at };
        let elections = [Finding::first_seen(RepeatedElections, Vec::new(), Vec::new(), since)];
        let shown = book.ledger.update(&book.view, &elections, &book.accounts).incidents;

        assert_eq!(shown.iter().all(|incident| incident.id == id), began_during_it, "{cause:?}");
        assert!(!shown.is_empty());
    }
}

#[test]
fn a_bare_outage_and_a_flapping_cause_of_outages_are_one_incident_in_either_order() {
    for causes in [[NoLeader, DiskStalled], [DiskStalled, NoLeader]] {
        let mut book = Book::new(Role::Monitor);
        let ids = causes.map(|cause| {
            book.view = ClusterView { at: book.view.at, ..view(|_| {}) };
            book.rounds(15, &[]);

            book.view = ClusterView { at: book.view.at, ..outage() };
            let nodes = if cause == NoLeader { vec![] } else { vec!["node-2".to_owned()] };
            let found = [Finding::first_seen(cause, nodes, Vec::new(), book.view.at)];
            book.ledger.update(&book.view, &found, &book.accounts).incidents.remove(0).id
        });
        assert_eq!(ids[0], ids[1], "{causes:?}");
    }
}

#[test]
fn a_flapping_incident_ends_together_with_its_alerts() {
    let mut book = Book::new(Role::Daemon);
    let id = book.one(SlowDisk).id;
    for _ in 0..4 {
        book.rounds(6, &[(SlowDisk, "node-3")]);
        book.rounds(25, &[]);
    }

    let mut last_seconds = (0, 0);
    for second in 1..100 {
        if !book.rounds(1, &[]).incidents.is_empty() {
            last_seconds.0 = second;
        }
        if is_firing(&book, &id) {
            last_seconds.1 = second;
        }
    }
    assert_eq!(last_seconds, (22, 23));
}

#[test]
fn look_alikes_are_one_fault_only_on_the_same_node() {
    let [one, other] = [["node-1".to_owned()], ["node-2".to_owned()]];
    for &cause in Cause::ALL {
        for &another in Cause::ALL.iter().filter(|another| another.family() != cause.family()) {
            assert!(!Subject::new(cause, &one).is_about(Subject::new(another, &other)));
            assert!(!Subject::new(cause, &one).is_about(Subject::new(another, &[])));
        }
    }
    assert!(Subject::new(Crashed, &one).is_about(Subject::new(Unreachable, &one)));
}

#[test]
fn a_fault_between_the_nodes_is_one_incident_whichever_links_show_it() {
    let mut book = after_three_spells(FaultyLink);
    let id = book.one(FaultyLink).id;

    let incidents = book.rounds(1, &[(Partition, "node-1")]).incidents;

    assert_eq!(Vec::from_iter(incidents.iter().map(|incident| &incident.id)), [&id]);
    assert_eq!(incidents[0].finding.nodes, ["node-1"]);

    let both = book.rounds(1, &[(FaultyLink, "node-3"), (Partition, "node-1")]).incidents;
    assert_eq!(both[0].finding.nodes, ["node-1", "node-3"], "neither hides the other's node");
}

#[test]
fn bad_links_keep_their_nodes_for_as_long_as_they_stop_the_service() {
    let mut book = Book::new(Role::Monitor);
    book.rounds(1, &[(Partition, "node-1")]);
    let outage = ClusterView { at: book.view.at, ..outage() };
    let serving = std::mem::replace(&mut book.view, outage);
    let named =
        |book: &mut Book, cause, node| book.rounds(1, &[(cause, node)]).incidents.remove(0).finding.nodes;

    book.rounds(1, &[(Partition, "node-2"), (Partition, "node-3")]);
    assert_eq!(named(&mut book, FaultyLink, "node-2"), ["node-2", "node-3"]);
    assert_eq!(named(&mut book, Partition, "node-2"), ["node-2", "node-3"]);

    book.view = ClusterView { at: book.view.at, ..serving };
    assert_eq!(named(&mut book, Partition, "node-3"), ["node-3"]);
}

#[test]
fn an_outage_stays_critical_through_its_elections() {
    let mut book = Book::new(Role::Monitor);
    let severity = |book: &mut Book| book.rounds(1, &[(SlowDisk, "node-2")]).incidents[0].finding.severity;
    book.view = ClusterView { leaderless_seconds: Some(1.0), ..outage() };
    assert_eq!(severity(&mut book), Severity::Warning);

    book.view.leaderless_seconds = None;
    assert_eq!(severity(&mut book), Severity::Critical);

    book.view.leaderless_seconds = Some(1.0);
    assert_eq!(severity(&mut book), Severity::Critical);
}

#[test]
fn a_node_that_has_moved_to_another_incident_does_not_hold_back_the_all_clear() {
    let mut book = Book::new(Role::Daemon);
    book.view = view(|answers| _ = answers.kill(1));
    let id = book.rounds(11, &[(Crashed, "node-1"), (Crashed, "node-3")]).incidents.remove(0).id;

    book.rounds(2, &[(CannotStart, "node-1"), (Crashed, "node-3")]);
    book.rounds(12, &[(CannotStart, "node-1")]);

    assert!(!is_firing(&book, &id));
}

#[test]
fn two_forms_of_a_flapping_fault_do_not_split_its_incident() {
    let mut book = Book::new(Role::Monitor);
    let id = book.rounds(1, &[(FaultyLink, "node-1"), (FaultyLink, "node-3")]).incidents.remove(0).id;

    let shown = book.rounds(1, &[(FaultyLink, "node-1"), (Partition, "node-3")]).incidents;
    assert_eq!(Vec::from_iter(shown.iter().map(|one| (&one.id, one.symptoms.len()))), [(&id, 1)]);

    // A node that the incident has not had is no symptom of it.
    assert_eq!(book.rounds(1, &[(FaultyLink, "node-1"), (Partition, "node-2")]).incidents.len(), 2);
}

#[test]
fn an_outage_stays_with_the_cause_that_it_has_joined() {
    let mut book = Book::new(Role::Monitor);
    book.view = outage();
    let found =
        |cause, nodes: &[String]| Finding::first_seen(cause, nodes.to_vec(), Vec::new(), book.view.at);
    let (disk, outage) = (found(SlowDisk, &["node-2".into()]), found(NoLeader, &[]));

    let ids = [vec![disk.clone()], vec![outage.clone()], vec![disk, outage]].map(|found| {
        book.view.at += jiff::SignedDuration::from_secs(1);
        Vec::from_iter(
            book.ledger.update(&book.view, &found, &book.accounts).incidents.into_iter().map(|it| it.id),
        )
    });
    assert!(ids.iter().all(|shown| *shown == ids[0]), "{ids:?}");
}

#[test]
fn harm_that_spreads_from_a_worker_to_all_runs_is_one_incident_unless_people_were_told_of_the_worker() {
    for (seconds, is_one) in [(5, true), (15, false)] {
        let mut book = Book::new(Role::Daemon);
        let id = book.rounds(seconds, &[(WorkerHeld, "node-3")]).incidents.remove(0).id;
        book.rounds(2, &[]);

        assert_eq!(book.one(RunsFailing).id == id, is_one);
    }
}
