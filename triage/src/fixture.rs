//! A simulated cluster for tests. Each round starts with healthy answers, which a test then changes to stage a fault.

pub mod protection;
pub mod reports;

use crate::detectors::{Limits, Window, detect_all};
use crate::evidence::cluster_view::{ClusterView, Memory};
use crate::evidence::report::{NodeReport, ScrapeFailure};
use crate::fault::finding::{FaultKind, Finding};
use api::check_in::DaemonFacts;
use api::cluster::Report;
use api::report::NodeFacts;
use api::service::{CheckIn, DaemonContact, Service};

/// The address of node `n`.
pub fn address(n: usize) -> String {
    format!("127.0.0.1:{}", 8_000 + n)
}

/// The answers of one round, which a test may change. The answer of node `n` is at index `n - 1`.
pub struct Answers(pub Vec<NodeReport>);

impl Answers {
    /// The answers of `node_count` healthy nodes, `seconds` after the start. Nodes are numbered from 1.
    pub fn healthy(node_count: usize, leader: usize, term: u64, seconds: f64) -> Self {
        let at = reports::after(seconds);
        let answer =
            |n| NodeReport::new(address(n), at, 2.0, Ok(reports::healthy(n, node_count, leader, term, at)));
        Answers((1..=node_count).map(answer).collect())
    }

    /// The report of node `n`.
    pub fn report(&mut self, n: usize) -> &mut Report {
        self.0[n - 1].outcome.as_mut().unwrap()
    }

    /// What node `n` says of its service.
    pub fn service(&mut self, n: usize) -> &mut Service {
        self.0[n - 1].service.get_or_insert_default()
    }

    /// The facts of node `n`. A node without any is of an earlier release, and its sentences are read instead.
    pub fn facts(&mut self, n: usize) -> &mut NodeFacts {
        self.0[n - 1].facts.get_or_insert_default()
    }

    /// Makes node `n` a starting node that has made no progress in `stage` for `still_ms`. No other node reaches it.
    pub fn start(&mut self, n: usize, stage: api::start::StartStage, still_ms: u64) {
        for other in (1..=self.0.len()).filter(|other| *other != n) {
            self.cut(other, n);
        }
        self.facts(n).start = Some(api::start::StartProgress::new(stage, 4_096, still_ms));

        self.report(n).progress = Default::default();
        let status = &mut self.report(n).status;
        status.uptime_seconds = 100.0;
        status.role = api::cluster::Role::Uninitialised;
        status.role_detail = Some(api::start::STARTING.into());
        status.cluster_id = None;
        status.current_leader = None;
        status.term = 0;
        status.commit_index = 0;
        status.applied_index = 0;
        status.voters.clear();
        status.peers.clear();
    }

    /// The facts that node 1 relays of the daemon that has [checked in](Answers::check_in) from this host.
    pub fn daemon_facts(&mut self, host: &str) -> &mut DaemonFacts {
        let facts = self.facts(1).daemons.entry(host.into()).or_default();
        facts.host = host.into();
        facts
    }

    /// Makes node 1 report that a daemon has just checked in. The daemon's id is `host`, its address is `listen`, and
    /// it can restart the nodes in `guards`.
    pub fn check_in(&mut self, host: &str, listen: &str, guards: &[usize]) {
        let check_in =
            CheckIn { id: host.into(), host: host.into(), listen: listen.into(), ..CheckIn::default() };
        self.service(1).daemons.push(DaemonContact { check_in, age_ms: 0 });
        let state = self.0[0].witness.get_or_insert_default().daemons.entry(host.into()).or_default();
        state.guards = guards.iter().copied().map(reports::name).collect();
    }

    /// Replaces the report of node `n` with this failure.
    pub fn fail(&mut self, n: usize, failure: ScrapeFailure) -> &mut Self {
        self.0[n - 1].outcome = Err(failure);
        self
    }

    /// Makes node `from` report that it can't reach node `to`.
    pub fn cut(&mut self, from: usize, to: usize) -> &mut Self {
        if let Ok(report) = &mut self.0[from - 1].outcome {
            let link = report.status.peers.iter_mut().find(|p| p.node_id == reports::name(to)).unwrap();
            link.reachable = false;
            link.last_contact_ms = Some(5_000);
            link.error = Some("no answer".into());
        }
        self
    }

    /// Makes node `n` refuse connections, and the other nodes report that they can't reach it.
    pub fn kill(&mut self, n: usize) -> &mut Self {
        self.fail(n, ScrapeFailure::Refused);
        for from in (1..=self.0.len()).filter(|from| *from != n) {
            self.cut(from, n);
        }
        self
    }
}

/// Runs the detectors on one simulated round after another.
pub struct Scene {
    /// The number of nodes in the cluster.
    pub node_count: usize,
    /// The number of the node that leads.
    pub leader: usize,
    pub term: u64,
    /// The time between two rounds.
    pub interval_seconds: f64,
    /// The detectors' thresholds.
    pub limits: Limits,
    /// What is remembered of the rounds before.
    pub memory: Memory,
    /// The views of the earlier rounds.
    pub window: Window,
    round: u64,
}

impl Scene {
    /// A cluster of `node_count` nodes, led by node-2 in term 7.
    pub fn new(node_count: usize) -> Self {
        Scene {
            node_count,
            leader: 2,
            term: 7,
            interval_seconds: 1.0,
            limits: Limits::default(),
            memory: Memory::default(),
            window: Window::default(),
            round: 0,
        }
    }

    /// Runs the next round, after `change` has changed its healthy answers. Returns the view and the findings.
    pub fn round(&mut self, change: impl FnOnce(&mut Answers)) -> (ClusterView, Vec<Finding>) {
        self.round += 1;
        let seconds = self.round as f64 * self.interval_seconds;
        let mut answers = Answers::healthy(self.node_count, self.leader, self.term, seconds);
        change(&mut answers);
        let view = ClusterView::join(&answers.0, &self.memory, self.round, reports::after(seconds));
        self.memory.record_round(&view);
        self.memory.record_cluster_identity(&view);
        let findings = detect_all(&view, &self.window, &self.limits);
        self.window.push(&view);
        (view, findings)
    }

    /// Runs `count` rounds with the same change, and returns the result of the last round.
    pub fn rounds(
        &mut self,
        count: usize,
        mut change: impl FnMut(&mut Answers),
    ) -> (ClusterView, Vec<Finding>) {
        (0..count).map(|_| self.round(&mut change)).last().unwrap()
    }

    /// Runs `count` healthy rounds, and panics if the detectors find anything.
    pub fn calm(&mut self, count: usize) -> &mut Self {
        for _ in 0..count {
            let (_, findings) = self.round(|_| {});
            assert!(findings.is_empty(), "{findings:#?}");
        }
        self
    }
}

/// The only finding of that kind, which must be there.
pub fn only(findings: &[Finding], kind: FaultKind) -> &Finding {
    let found: Vec<&Finding> = findings.iter().filter(|f| f.kind == kind).collect();
    assert_eq!(found.len(), 1, "wanted one {kind} in {findings:#?}");
    found[0]
}
