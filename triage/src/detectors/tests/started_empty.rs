//! A member that comes back without its data.

use crate::fault::finding::Severity;
use crate::fixture::{Answers, Scene};
use crate::{Cause, Finding};
use api::service::Reason;

const NEW_DIRECTORY_BYTES: u64 = 17_021;

/// node-3 runs as the process `boot_nonce`, with this much data on a disk of this size.
fn running(boot_nonce: &'static str, data_bytes: u64, disk_gib: u64) -> impl Fn(&mut Answers) {
    move |answers| {
        let report = answers.report(3);
        report.status.boot_nonce = boot_nonce.into();
        report.resources.data_dir_bytes = data_bytes;
        report.resources.disk_total_bytes = disk_gib << 30;
    }
}

/// The finding of an empty start after three such rounds.
fn found(scene: &mut Scene, bend: impl FnMut(&mut Answers)) -> Option<Finding> {
    let (_, findings) = scene.rounds(3, bend);
    findings.into_iter().find(|finding| finding.cause == Cause::StartedEmpty)
}

#[test]
fn an_empty_start_on_another_disk_is_a_warning_until_the_next_start() {
    let mut scene = Scene::new(3);
    scene.calm(2).rounds(2, |answers| _ = answers.kill(3));
    assert_eq!(found(&mut scene, running("second", 0, 0)), None, "it has not measured yet");

    let finding = found(&mut scene, running("second", NEW_DIRECTORY_BYTES, 90)).unwrap();
    assert_eq!(finding.severity, Severity::Warning);
    assert_eq!(finding.nodes, ["node-3"]);
    assert!(finding.evidence[1].contains("of 7.0 GiB, and is now on one of 90"), "{finding:?}");

    assert!(found(&mut scene, running("second", 300 << 20, 90)).is_some(), "a refill mounts nothing");
    assert_eq!(found(&mut scene, running("third", 300 << 20, 7)), None);
}

#[test]
fn an_empty_start_on_the_same_disk_is_a_note_for_an_hour() {
    let mut scene = Scene::new(3);
    scene.calm(2);
    let finding = found(&mut scene, running("second", NEW_DIRECTORY_BYTES, 7)).unwrap();
    assert_eq!(finding.severity, Severity::Info);

    scene.interval_seconds = 1_000.0;
    assert_eq!(found(&mut scene, running("second", 300 << 20, 7)), None);
}

#[test]
fn a_new_member_and_a_move_to_another_disk_are_no_empty_start() {
    assert_eq!(found(&mut Scene::new(3), running("first", NEW_DIRECTORY_BYTES, 90)), None);
    assert_eq!(found(Scene::new(3).calm(2), running("second", 300 << 20, 90)), None);
}

#[test]
fn joining_a_restored_cluster_is_no_empty_start() {
    let restored = |answers: &mut Answers| {
        running("second", NEW_DIRECTORY_BYTES, 90)(answers);
        for n in 1..=3 {
            answers.report(n).status.cluster_id = Some("restored".into());
        }
    };
    assert_eq!(found(Scene::new(3).calm(2), restored), None);
}

#[test]
fn the_repair_of_removed_data_is_no_second_incident() {
    let mut scene = Scene::new(3);
    scene.calm(2).round(|answers| {
        answers.service(3).cannot_persist = Some(Reason::DataRemoved.because("its log is gone"));
    });
    assert_eq!(found(&mut scene, running("second", NEW_DIRECTORY_BYTES, 90)), None);
}
