//! Setbacks: the places where test runs go wrong, as the nodes judge them from the outcomes of the work.
//!
//! The cause is only a label for the place and the outcome. Workers that are at fault are also in the leader's list of
//! bad workers, which says whether they are held, and `bad_worker` reports them.

use super::measures::{describe_setback, severity_of_setback};
use super::{Cause, Finding, Limits, Window};
use crate::evidence::cluster_view::ClusterView;
use crate::fault::detail::Detail;
use crate::fault::finding::Severity;

/// One finding for each cause, and one for each red project.
pub fn detect(now: &ClusterView, window: &Window, limits: &Limits) -> Vec<Finding> {
    let mut findings = Vec::new();
    for cause in [Cause::RunsFailing, Cause::WorkersDiffer, Cause::TestHangs, Cause::TestFlaky] {
        let Some(mut severity) = now.setbacks(cause).map(severity_of_setback).max() else { continue };
        if cause == Cause::TestHangs && now.is_stall_overdue() {
            severity = severity.max(Severity::Warning);
        }

        let streak = window.held(now, |view| view.setbacks(cause).next().is_some());
        if streak.at_least(limits.confirmations, 0.0) {
            let evidence = now.setbacks(cause).map(describe_setback).collect();
            findings.push(Finding::new(cause, severity, streak, Vec::new(), evidence));
        }
    }

    for red in now.red_projects() {
        let streak = window.held(now, |view| view.red_project(&red.project).is_some());
        if streak.at_least(limits.confirmations, 0.0) {
            let evidence = vec![format!("{}. A commit may be to blame", red.evidence)];
            let finding = Finding::new(Cause::RunsFailing, Severity::Warning, streak, Vec::new(), evidence);
            findings.push(finding.with_detail(Detail::RedProject(red.project.clone())));
        }
    }
    findings
}
