//! Tests of the address that clients use, such as a Kubernetes Service.

use super::*;
use crate::Severity;
use crate::evidence::cluster_view::ServiceState;
use crate::evidence::report::Probe;
use crate::fixture::{Answers, reports};
use api::probe::Phase;

/// Three nodes behind `holdfast:8080`.
struct Cluster {
    observer: Observer,
    seconds: u64,
}

impl Cluster {
    fn new() -> Cluster {
        let mut cluster = Cluster { observer: Observer::new(Limits::default(), 1.0), seconds: 0 };
        cluster.watch(6, &passed(), |_, _| {});
        cluster
    }

    /// Runs one round per second, in which the clients' address gives this `probe`. `change` gets the healthy answers
    /// and the seconds since the start.
    fn watch(&mut self, seconds: u64, probe: &Probe, change: impl Fn(&mut Answers, u64)) -> Vec<Round> {
        let mut rounds = Vec::new();
        for _ in 0..seconds {
            self.seconds += 1;
            let mut answers = Answers::healthy(3, 1, 7, self.seconds as f64);
            for n in 1..=3 {
                answers.0[n - 1].probe = Some(passed());
                answers.report(n).totals.insert("submitted".into(), 0);
            }
            change(&mut answers, self.seconds);

            rounds.push(self.observer.observe(&Input {
                at: reports::after(self.seconds as f64),
                reports: answers.0,
                client_probe: Some(ClientProbe { address: "holdfast:8080".into(), probe: probe.clone() }),
                ..Input::default()
            }));
        }
        rounds
    }
}

fn passed() -> Probe {
    Probe { passed: true, ..Probe::default() }
}

fn refused() -> Probe {
    Probe { failure: Some(Phase::Connect.failed("connection refused")), ..Probe::default() }
}

fn blames_address(round: &Round) -> bool {
    round.findings.iter().any(|finding| finding.cause == Cause::ClientPath)
}

#[test]
fn an_address_that_leads_to_no_node_is_one_outage() {
    let error_page = Probe::default();
    for probe in [refused(), error_page] {
        let mut cluster = Cluster::new();
        let last = cluster.watch(40, &probe, |_, _| {}).pop().unwrap();

        assert_eq!(last.view.service.state, ServiceState::NotServing);
        let [incident] = &last.incidents[..] else { panic!("{:#?}", last.incidents) };
        assert_eq!(
            (incident.finding.cause, incident.finding.severity),
            (Cause::ClientPath, Severity::Critical)
        );
        assert!(incident.needs_operator && incident.account.title.contains("holdfast:8080"));

        let after = cluster.watch(1, &passed(), |_, _| {}).pop().unwrap();
        assert_eq!(after.view.service.state, ServiceState::Serving);
    }
}

#[test]
fn it_is_no_outage_while_other_clients_submit_tasks() {
    let submit = |answers: &mut Answers, seconds: u64| {
        answers.report(1).totals.insert("submitted".into(), seconds);
    };
    let last = Cluster::new().watch(40, &refused(), submit).pop().unwrap();

    assert!(blames_address(&last));
    assert!(last.view.service.state.accepts_tasks() && last.view.service.runs_affected);
}

#[test]
fn failures_during_a_rollout_are_no_incident() {
    let mut cluster = Cluster::new();
    for _ in 0..5 {
        let mut rounds = cluster.watch(10, &refused(), |_, _| {});
        rounds.extend(cluster.watch(1, &passed(), |_, _| {}));
        assert!(rounds.iter().all(|round| round.incidents.is_empty()));
    }
}

#[test]
fn nodes_that_have_all_just_started_get_time_to_become_ready() {
    let start_all = |answers: &mut Answers, seconds: u64| {
        for n in 1..=3 {
            answers.report(n).status.uptime_seconds = seconds as f64;
        }
    };
    let rounds = Cluster::new().watch(70, &refused(), start_all);
    assert!(!rounds.iter().any(blames_address));
}

#[test]
fn an_outage_of_the_nodes_is_not_blamed_on_the_address() {
    let mut cluster = Cluster::new();
    let kill_all = |answers: &mut Answers, _: u64| {
        for n in 1..=3 {
            answers.kill(n);
        }
    };

    let mut rounds = cluster.watch(40, &refused(), kill_all);
    // The Service finds the nodes some seconds after they are back.
    rounds.extend(cluster.watch(15, &refused(), |_, _| {}));
    assert!(!rounds.iter().any(blames_address));
}
