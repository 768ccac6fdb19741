//! What runs out.

use super::kinds;
use crate::fault::finding::{FaultKind, Severity};
use crate::fixture::{Scene, only};

#[test]
fn resources_are_measured_against_their_limits() {
    let mut scene = Scene::new(3);
    let (_, findings) = scene.rounds(2, |a| {
        a.report(1).resources.disk_usage = 85.0;
        a.report(2).resources.disk_usage = 95.0;
        let r = &mut a.report(3).resources;
        (r.memory_usage, r.open_fds, r.max_fds) = (92.0, 980, 1_000);
    });
    assert_eq!(kinds(&findings), [FaultKind::ResourceExhaustion; 4]);
    let severities: Vec<Severity> = findings.iter().map(|f| f.severity).collect();
    assert_eq!(severities, [Severity::Critical, Severity::Warning, Severity::Warning, Severity::Warning]);
    assert_eq!((findings[2].cause, findings[3].cause), (crate::Cause::Memory, crate::Cause::Descriptors));
    let mut scene = Scene::new(3);
    let (_, findings) = scene.rounds(3, |a| {
        let r = &mut a.report(3).resources;
        (r.disk_usage, r.memory_usage, r.open_fds, r.max_fds) = (f64::NAN, f64::NAN, 10, 0);
    });
    assert!(findings.is_empty(), "what was not measured is no shortage: {findings:#?}");
}

#[test]
fn disk_full_is_named() {
    let mut scene = Scene::new(3);
    let (_, findings) = scene.rounds(2, |a| a.report(1).resources.disk_usage = 99.5);
    let found = only(&findings, FaultKind::ResourceExhaustion);
    assert_eq!(
        (found.nodes.as_slice(), found.severity),
        (["node-1".to_owned()].as_slice(), Severity::Critical)
    );
    assert!(found.evidence[0].starts_with("disk 99.5 % used, 4.0 GiB free, limit 95 %"), "{found:?}");
}

#[test]
fn a_full_disk_that_is_being_emptied_is_no_second_incident() {
    let mut scene = Scene::new(3);
    let mut cause = |rounds, usage: f64| {
        let (_, findings) = scene.rounds(rounds, |a| a.report(1).resources.disk_usage = usage);
        findings.first().map(|finding| finding.cause)
    };
    assert_eq!(cause(2, 100.0), Some(crate::Cause::DiskFull));
    assert_eq!(cause(1, 89.6), Some(crate::Cause::DiskFull));
    assert_eq!(cause(1, 10.0), None);
    assert_eq!(cause(2, 100.0), Some(crate::Cause::DiskFull));
    assert_eq!(cause(3, 89.6), Some(crate::Cause::DiskLow), "too little was freed");
}

#[test]
fn a_tenth_of_a_large_disk_is_plenty() {
    let used = |percent: f64, free_gib: u64| {
        move |a: &mut crate::fixture::Answers| {
            let resources = &mut a.report(1).resources;
            (resources.disk_usage, resources.disk_free_bytes) = (percent, free_gib << 30);
        }
    };
    let mut scene = Scene::new(3);
    assert!(scene.rounds(3, used(89.8, 9)).1.is_empty());
    assert!(scene.rounds(3, used(99.0, 20)).1.is_empty());
    assert_eq!(kinds(&scene.rounds(2, used(89.8, 4)).1), [FaultKind::ResourceExhaustion]);
    assert_eq!(kinds(&scene.rounds(2, used(89.8, 5)).1), [FaultKind::ResourceExhaustion], "it sways");
    assert!(scene.rounds(2, used(89.8, 6)).1.is_empty());
}

#[test]
fn a_figure_that_sways_round_its_limit_is_one_finding() {
    let mut scene = Scene::new(3);
    scene.rounds(2, |a| a.report(1).resources.disk_usage = 86.0);
    for usage in [84.0, 86.0, 83.0, 84.9] {
        let (_, findings) = scene.round(|a| a.report(1).resources.disk_usage = usage);
        assert_eq!(only(&findings, FaultKind::ResourceExhaustion).severity, Severity::Warning, "{usage}");
    }
    let (_, findings) = scene.round(|a| a.report(1).resources.disk_usage = 81.0);
    assert!(findings.is_empty(), "{findings:#?}");
    let (_, findings) = scene.rounds(3, |a| a.report(1).resources.disk_usage = 84.0);
    assert!(findings.is_empty(), "{findings:#?}");
}
