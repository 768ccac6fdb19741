//! What a daemon's rounds become in its ledger and its alerts.

use crate::sample::{dead, found, look, silent, stopped, well};
use crate::simulated::Daemon;
use api::last_words::{DiskFault, DiskState, Exit, LastWords};
use jiff::Timestamp;
use recovery::act::outbox::Alert;
use recovery::decide::Round;
use recovery::observe::incidents::split_off_notices;
use recovery::observe::observation::{NodeView, Observation};
use recovery::observe::other_daemons::OtherDaemons;
use recovery::status::PublishedStatus;
use std::sync::Arc;
use triage::evidence::cluster_view::{RunningDaemon, ServiceState};
use triage::ledger::{Ledger, Role};
use triage::{Cause, FaultKind, Severity};

struct Pager {
    daemon: Daemon,
    ledger: Ledger,
    second: u64,
}

impl Pager {
    /// That of a daemon that only watches.
    fn new() -> Pager {
        let mut daemon = Daemon::new();
        daemon.policy.rule_mut(FaultKind::ProcessCrash).enabled = false;
        Pager { daemon, ledger: Ledger::new(Role::Daemon, 1), second: 0 }
    }

    /// The alerts that ask for an operator after five seconds of this.
    fn watch(&mut self, nodes: [NodeView; 3], causes: &[(Cause, &str)]) -> Vec<Alert> {
        let (findings, notices) =
            split_off_notices(causes.iter().map(|(cause, node)| found(*cause, &[node])).collect());
        let (mut seen, mut alerts) = (Observation { findings, notices, ..look(0, nodes) }, Vec::new());
        for _ in 0..5 {
            self.second += 1;
            let (at, daemon) = (Timestamp::from_second(self.second as i64).unwrap(), &mut self.daemon);
            (seen.at_ms, Arc::make_mut(&mut seen.cluster).at) = (self.second * 1_000, at);
            let round = Round {
                observation: &seen,
                policy: &daemon.policy,
                history: &daemon.history,
                at,
                generation: self.second,
                max_evidence_age_ms: 2_000,
                round_gap_ms: 800,
                proven_gap_ms: 400,
                dry_run: false,
                lease: daemon.lease,
            };
            let mut decision = daemon.tracker.round(&round, &mut || {
                daemon.ids += 1;
                daemon.ids.to_string()
            });
            alerts = recovery::reporting::report(&mut self.ledger, &round, &mut decision).alerts;
            daemon.write(decision.records);
        }
        alerts.retain(|alert| alert.asks_since_ms.is_some());
        alerts
    }
}

fn all_well() -> [NodeView; 3] {
    ["n1", "n2", "n3"].map(well)
}

#[test]
fn whatever_needs_an_operator_is_an_alert_with_the_ledgers_severity() {
    use Severity::{Critical, Warning};
    for (cause, severity) in [
        (Cause::DiskFull, Critical),
        (Cause::UnplaceableTasks, Warning),
        (Cause::WorkerHeld, Warning),
        (Cause::AccessDiffers, Critical),
    ] {
        let alerts = Pager::new().watch(all_well(), &[(cause, "n2")]);
        assert_eq!(
            Vec::from_iter(alerts.iter().map(|alert| (&*alert.title, alert.severity))),
            [(cause.title(), severity)]
        );
    }
}

#[test]
fn a_planned_stop_and_a_kind_that_the_policy_mutes_alert_nobody() {
    assert_eq!(Pager::new().watch([well("n1"), stopped(0), well("n3")], &[]), []);
    let mut pager = Pager::new();
    pager.daemon.policy.rule_mut(FaultKind::WorkerHeld).escalate = false;
    assert_eq!(pager.watch(all_well(), &[(Cause::WorkerHeld, "n2")]), []);
}

#[test]
fn one_cause_on_two_nodes_is_one_alert_whose_id_outlasts_the_daemon() {
    let mut pager = Pager::new();
    let before = pager.watch([well("n1"), dead(), dead()], &[]);
    assert_eq!((before.len(), before[0].nodes.join(" ")), (1, "n2 n3".into()));
    pager = Pager { daemon: pager.daemon.restarted(), ledger: Ledger::new(Role::Daemon, 1), ..pager };
    assert_eq!(pager.watch([well("n1"), dead(), dead()], &[])[0].incident, before[0].incident);
}

#[test]
fn a_host_that_is_back_is_no_longer_named() {
    let mut pager = Pager::new();
    pager.watch([well("n1"), silent(), silent()], &[(Cause::Unreachable, "n2"), (Cause::Unreachable, "n3")]);
    let alerts = pager.watch([well("n1"), well("n2"), silent()], &[(Cause::Unreachable, "n3")]);
    assert!(alerts.iter().all(|alert| alert.nodes == ["n3"]), "{alerts:?}");
}

/// The cause that `holdfast repair status` shows for n2, whose host has these last words.
fn shown_cause(node: NodeView, words: LastWords) -> Vec<Option<Cause>> {
    let mut seen = look(1_000, [well("n1"), node, well("n3")]);
    Arc::make_mut(&mut seen.cluster).own_last_words.push(words);

    let mut ledger = Ledger::new(Role::Daemon, 1);
    let mut alerts = None;
    let decision = Daemon::new().sees_and(&seen, |round, decision| {
        alerts = Some(recovery::reporting::report(&mut ledger, round, decision).alerts);
    });

    let published = PublishedStatus { plans: decision.plans, alerts, ..PublishedStatus::default() };
    published.shown_plans().iter().map(|plan| plan.cause).collect()
}

#[test]
fn the_plan_for_a_node_that_ended_on_a_failed_disk_is_shown_with_that_cause() {
    let mut words = LastWords::new("n2", Exit::default());
    assert_eq!(shown_cause(dead(), words.clone()), [Some(Cause::Crashed)]);

    words.disk = Some(DiskFault::new("/data", DiskState::ReadOnly, "an error"));
    assert_eq!(shown_cause(dead(), words), [Some(Cause::DiskFailing)]);
}

/// What the daemon of n1 reports when only n1 answers, and has last heard its peers `silent_ms` ago.
fn behind_lossy_link(silent_ms: u64, findings: Vec<triage::Finding>) -> Vec<(Cause, Severity)> {
    let elsewhere = || NodeView { startable: false, ..silent() };
    let follower = crate::sample::reporting("n1", |report| report.status.role = api::cluster::Role::Follower);
    let mut seen = look(1_000, [follower, elsewhere(), elsewhere()]);
    let is_link_found = findings.iter().any(|finding| finding.nodes == ["n1"]);
    seen.findings = findings;

    let view = Arc::make_mut(&mut seen.cluster);
    if !is_link_found {
        view.often_isolated = Some("n1".to_owned());
    }
    view.service.state = ServiceState::NotServing;
    for link in &mut view.links {
        link.last_contact_ms = Some(silent_ms);
    }

    let mut alerts = Vec::new();
    Daemon::new().sees_and(&seen, |round, decision| {
        alerts = recovery::reporting::report(&mut Ledger::new(Role::Daemon, 1), round, decision).alerts;
    });
    let shown = alerts.iter().filter(|alert| alert.account.is_some());
    shown.map(|alert| (alert.cause.unwrap(), alert.severity)).collect()
}

#[test]
fn a_daemon_behind_a_lossy_link_reports_neither_its_peers_nor_an_outage() {
    for cause in [Cause::Unreachable, Cause::Hung] {
        let findings = vec![found(Cause::FaultyLink, &["n1"]), found(cause, &["n3"])];
        assert_eq!(behind_lossy_link(5_000, findings), [(Cause::FaultyLink, Severity::Warning)]);
    }
}

#[test]
fn a_daemon_whose_node_keeps_losing_its_peers_blames_its_own_link() {
    for cause in [Cause::Unreachable, Cause::FaultyLink] {
        assert_eq!(
            behind_lossy_link(5_000, vec![found(cause, &["n3"])]),
            [(Cause::FaultyLink, Severity::Warning)]
        );
    }
}

#[test]
fn a_lossy_link_hides_neither_a_long_silence_nor_another_cause() {
    for (silent_ms, cause) in [(30_000, Cause::Unreachable), (5_000, Cause::DiskStalled)] {
        let without_link = vec![found(cause, &["n3"])];
        let with_link = vec![found(Cause::FaultyLink, &["n1"]), found(cause, &["n3"])];
        for findings in [without_link, with_link] {
            assert!(
                behind_lossy_link(silent_ms, findings).contains(&(cause, Severity::Critical)),
                "{cause:?}"
            );
        }
    }
}

/// The nodes and the severity of each page that the daemon of n1 sends while it reaches no other host. The monitor sees the
/// service in `monitors_state`, and has these findings.
fn pages_while_cut_off(
    monitors_state: ServiceState,
    findings: Vec<triage::Finding>,
) -> Vec<(String, Severity)> {
    let elsewhere = || NodeView { startable: false, ..silent() };
    let own = crate::sample::reporting("n1", |report| report.status.role = api::cluster::Role::Follower);
    let mut seen = look(1_000, [own, elsewhere(), elsewhere()]);
    seen.findings = vec![found(Cause::Unreachable, &["n2", "n3"])];
    Arc::make_mut(&mut seen.cluster).service.state = ServiceState::NotServing;

    let healthy = look(1_000, ["n1", "n2", "n3"].map(well)).cluster;
    let mut verdict = triage::verdict::Verdict::new(&healthy, &triage::diagnose(&healthy, findings));
    verdict.service.state = monitors_state;
    seen.monitor = Some(verdict);

    let (mut daemon, mut ledger) = (Daemon::new(), Ledger::new(Role::Daemon, 1));
    let mut alerts = Vec::new();
    for second in 1..120 {
        seen.at_ms = second * 1_000;
        Arc::make_mut(&mut seen.cluster).at = Timestamp::from_second(second as i64).unwrap();
        daemon.sees_and(&seen, |round, decision| {
            alerts = recovery::reporting::report(&mut ledger, round, decision).alerts;
        });
    }
    alerts.retain(Alert::is_due);
    Vec::from_iter(alerts.into_iter().map(|alert| (alert.nodes.join("+"), alert.severity)))
}

#[test]
fn a_daemon_that_is_cut_off_blames_its_own_link_while_the_monitor_sees_the_cluster_serve() {
    let pages = pages_while_cut_off(ServiceState::Serving, vec![found(Cause::Partition, &["n1"])]);
    assert_eq!(pages, [("n1".to_owned(), Severity::Warning)]);
}

#[test]
fn a_daemon_names_the_monitors_nodes_for_an_outage_that_the_links_alone_have_caused() {
    for cause in [Cause::Partition, Cause::FaultyLink] {
        let all_links = triage::Finding { severity: Severity::Critical, ..found(cause, &["n1", "n2", "n3"]) };
        let pages = pages_while_cut_off(ServiceState::NotServing, vec![all_links]);
        assert_eq!(pages, [("n1+n2+n3".to_owned(), Severity::Critical)], "{cause:?}");
    }
}

#[test]
fn an_older_check_in_of_another_daemon_never_replaces_a_newer_one() {
    let mut others = OtherDaemons::default();
    let mut pages_after_hearing = |at_ms, check_in: Option<(u64, usize)>| {
        let mut seen = look(at_ms, all_well());
        let mut verdict = triage::verdict::Verdict::new(&seen.cluster, &[]);
        if let Some((age_ms, page_count)) = check_in {
            let pages = vec![Default::default(); page_count];
            verdict
                .daemons
                .insert("other".into(), RunningDaemon { age_ms, pages, ..RunningDaemon::default() });
        }
        seen.monitor = Some(verdict);

        others.note_round("own", &seen);
        others.pages().get("other").map(Vec::len)
    };

    assert_eq!(pages_after_hearing(20_000, Some((500, 1))), Some(1));
    assert_eq!(pages_after_hearing(21_000, Some((8_000, 0))), Some(1));
    assert_eq!(pages_after_hearing(22_000, None), Some(1));
    assert_eq!(pages_after_hearing(23_000, Some((500, 2))), Some(2));
    assert_eq!(pages_after_hearing(33_000, None), None);
}

#[test]
fn a_daemon_that_is_cut_off_reports_what_it_sees_unless_the_monitor_explains_it() {
    let link = |node| found(Cause::Partition, &[node]);
    for (state, findings) in [
        (ServiceState::Unknown, vec![link("n1")]),
        (ServiceState::Serving, vec![link("n2")]),
        (ServiceState::NotServing, vec![link("n1"), found(Cause::Crashed, &["n2"])]),
        (ServiceState::NotServing, vec![found(Cause::Unreachable, &["n1"])]),
    ] {
        let pages = pages_while_cut_off(state, findings.clone());
        assert!(pages.iter().any(|(nodes, _)| nodes.contains("n2+n3")), "{state:?}, {findings:?}: {pages:?}");
    }
}
