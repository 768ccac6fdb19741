//! Tests of pods whose names are still spreading through DNS caches.

use super::*;
use crate::ScrapeFailure;
use crate::fixture::{Answers, reports};
use api::cluster::{Goodbye, PeerStatus};

/// Three nodes, led by node-1, and their monitor.
struct Cluster {
    observer: Observer,
    is_in_pod: bool,
    seconds: u64,
}

impl Cluster {
    fn new(is_in_pod: bool) -> Cluster {
        Cluster { observer: Observer::new(Limits::default(), 1.0), is_in_pod, seconds: 0 }
    }

    /// A cluster whose node-3 has just been stopped by a rollout.
    fn in_rollout(is_in_pod: bool) -> Cluster {
        let mut cluster = Cluster::new(is_in_pod);
        assert_eq!(cluster.watch(60, |_, _| {}), []);
        assert_eq!(cluster.watch(5, |answers, _| stop(answers)), []);
        cluster
    }

    /// Runs one round per second, and returns the causes of all incidents that were open in any of them. `change` gets
    /// the healthy answers, and the seconds since this call.
    fn watch(&mut self, seconds: u64, change: impl Fn(&mut Answers, u64)) -> Vec<Cause> {
        let mut causes = Vec::new();
        for second in 1..=seconds {
            self.seconds += 1;
            let mut answers = Answers::healthy(3, 1, 7, self.seconds as f64);
            change(&mut answers, second);

            let at = reports::after(self.seconds as f64);
            let input = Input { at, reports: answers.0, is_in_pod: self.is_in_pod, ..Input::default() };
            for finding in self.observer.observe(&input).findings {
                if !causes.contains(&finding.cause) {
                    causes.push(finding.cause);
                }
            }
        }
        causes
    }
}

/// What node `from` says about node-3.
fn link_to_third(answers: &mut Answers, from: usize) -> &mut PeerStatus {
    answers.report(from).status.peers.iter_mut().find(|peer| peer.node_id == "node-3").unwrap()
}

fn stop(answers: &mut Answers) {
    let boot_nonce = answers.report(3).status.boot_nonce.clone();
    answers.kill(3);
    link_to_third(answers, 1).goodbye = Some(Goodbye { boot_nonce, ago_ms: 0 });
}

/// The new process of node-3 calls its peers, but these nodes still have its old address.
fn restart(answers: &mut Answers, uptime_seconds: u64, outdated: &[usize]) {
    let status = &mut answers.report(3).status;
    status.boot_nonce = "new".into();
    status.uptime_seconds = uptime_seconds as f64;

    for from in outdated {
        link_to_third(answers, *from).reachable = false;
    }
}

fn hide_from_observer(answers: &mut Answers, n: usize) {
    answers.fail(n, ScrapeFailure::unresolved("no such name"));
}

#[test]
fn a_rollout_is_no_incident_whichever_cache_is_outdated() {
    for outdated in [&[][..], &[2], &[1, 2]] {
        for is_hidden in [false, true] {
            let mut cluster = Cluster::in_rollout(true);
            let found = cluster.watch(35, |answers, second| {
                restart(answers, second, outdated);
                if is_hidden {
                    hide_from_observer(answers, 3);
                }
            });
            assert_eq!(found, [], "{outdated:?}, {is_hidden}");
        }
    }
}

#[test]
fn a_new_pod_that_stays_cut_off_is_reported() {
    let mut cluster = Cluster::in_rollout(true);
    assert_eq!(cluster.watch(50, |answers, second| restart(answers, second, &[1, 2])), [Cause::Partition]);
}

#[test]
fn a_fault_is_found_at_once_after_a_new_pod_was_reached() {
    let mut cluster = Cluster::in_rollout(true);
    assert_eq!(cluster.watch(10, |answers, second| restart(answers, second, &[])), []);

    let found = cluster.watch(3, |answers, second| restart(answers, 10 + second, &[1, 2]));
    assert_eq!(found, [Cause::Partition]);
}

#[test]
fn outside_kubernetes_nothing_is_awaited() {
    let mut cluster = Cluster::in_rollout(false);
    assert_eq!(cluster.watch(15, |answers, second| restart(answers, second, &[1, 2])), [Cause::Partition]);
}

#[test]
fn a_first_installation_has_time_to_get_its_names() {
    let hide_all = |answers: &mut Answers, _: u64| (1..=3).for_each(|n| hide_from_observer(answers, n));

    let mut cluster = Cluster::new(true);
    assert_eq!(cluster.watch(120, hide_all), []);
    assert_eq!(cluster.watch(20, hide_all), [Cause::Names]);
}
