use super::*;
use crate::detectors::Limits;
use crate::fixture::{Answers, address, reports};
use crate::observer::Round;
use crate::{Observer, ScrapeFailure};

const ELSEWHERE: &str = "elsewhere:1";

/// An observer of five nodes, led by node-4.
struct Watch {
    roster: Roster,
    observer: Observer,
    seconds: f64,
}

impl Watch {
    fn with(mut roster: Roster, seeds: &[usize]) -> Self {
        roster.set_seeds(seeds.iter().copied().map(address).collect());
        Watch { roster, observer: Observer::new(Limits::default(), 1.0), seconds: 0.0 }
    }

    fn settled(seeds: &[usize]) -> Self {
        let mut watch = Watch::with(Roster::default(), seeds);
        assert_eq!(watch.summaries(|_| {}), [""; 0]);
        watch
    }

    fn restarted(&self, seeds: &[usize]) -> Self {
        Watch::with(serde_json::from_slice(&serde_json::to_vec(&self.roster).unwrap()).unwrap(), seeds)
    }

    fn round(&mut self, bend: impl Fn(&mut Answers)) -> Round {
        self.seconds += 1.0;
        let (mut world, at) = (Answers::healthy(5, 4, 7, self.seconds), reports::after(self.seconds));
        bend(&mut world);
        let ask = |target: Target| {
            let answer = world.0.iter().find(|answer| answer.address == target.address).cloned();
            let refusal = NodeReport::new(target.address, at, 1.0, Err(ScrapeFailure::Refused));
            NodeReport { expected: target.node_id, ..answer.unwrap_or(refusal) }
        };
        let mut answers = self.roster.targets().into_iter().map(ask).collect();
        self.roster.apply_moves_and_filter_answers(&mut answers);
        let round = self.observer.observe_reports(&answers, at);
        if let Some(known) = self.observer.cluster() {
            self.roster.update_members(&round.view, &known.cluster_id, |_| false);
        }
        round
    }

    /// The incidents after ten such rounds.
    fn summaries(&mut self, bend: impl Fn(&mut Answers)) -> Vec<String> {
        (0..9).for_each(|_| _ = self.round(&bend));
        self.round(bend).incidents.into_iter().map(|incident| incident.summary).collect()
    }
}

fn statuses(world: &mut Answers) -> impl Iterator<Item = &mut Status> {
    world.0.iter_mut().filter_map(|answer| answer.outcome.as_mut().ok()).map(|report| &mut report.status)
}

fn remove(world: &mut Answers, n: usize) {
    for status in statuses(world.kill(n)) {
        status.voters.retain(|voter| *voter != reports::name(n));
        status.peers.retain(|peer| peer.node_id != reports::name(n));
    }
}

fn peers_reach_node_1_elsewhere(world: &mut Answers) {
    let peers = statuses(world).flat_map(|status| &mut status.peers);
    peers.filter(|peer| peer.node_id == "node-1").for_each(|peer| peer.address = ELSEWHERE.into());
}

fn move_node_1(world: &mut Answers) {
    peers_reach_node_1_elsewhere(world);
    world.0[0].address = ELSEWHERE.into();
}

#[test]
fn one_follower_leads_to_all_members_and_only_the_seed_is_vouched_for() {
    let mut watch = Watch::with(Roster::default(), &[2]);
    assert_eq!(watch.round(|_| {}).view.leader.as_deref(), Some("node-4"));
    assert!(watch.round(|_| {}).view.verdict.starts_with("5 of 5 healthy, leader node-4"));
    let vouched_for = watch.roster.targets().into_iter().filter(|target| target.member_of.is_none());
    assert_eq!(Vec::from_iter(vouched_for.map(|target| target.address)), [address(2)]);
}

#[test]
fn a_member_that_is_down_stays_and_one_that_was_removed_goes() {
    let mut watch = Watch::settled(&[1]);
    assert_eq!(watch.summaries(|world| _ = world.kill(5)), ["process crash on node-5"]);
    assert_eq!(watch.summaries(|world| remove(world, 5)), [""; 0]);
    assert_eq!(watch.roster.addresses(), [1, 2, 3, 4].map(address));
}

#[test]
fn a_restarted_observer_finds_a_cluster_that_has_outlived_its_seed() {
    let mut watch = Watch::settled(&[1]).restarted(&[1]);
    assert_eq!(watch.summaries(|world| remove(world, 1)), ["not a member on node-1"]);
    assert!(watch.roster.targets()[0].member_of.is_some(), "a stranger may get that address");
    assert_eq!(watch.restarted(&[9]).roster.addresses(), [address(9)]);
}

#[test]
fn a_member_is_followed_to_its_new_address_and_back() {
    let mut watch = Watch::settled(&[1, 2]);
    assert_eq!(watch.summaries(move_node_1), [""; 0]);
    let mut watch = watch.restarted(&[1, 2]);
    watch.roster.name_seed("node-1", &address(1));
    assert_eq!(watch.round(move_node_1).view.nodes[0].address, ELSEWHERE);
    assert_eq!(watch.summaries(|_| {}), [""; 0]);
    assert_eq!(watch.roster.addresses(), [1, 2, 3, 4, 5].map(address));
}

#[test]
fn the_peers_own_network_does_not_hide_a_broken_path_for_clients() {
    let mut watch = Watch::with(Roster::default(), &[1]);
    watch.summaries(peers_reach_node_1_elsewhere);
    assert_eq!(watch.summaries(move_node_1), ["unreachable for clients on node-1"]);
}

#[test]
fn a_stray_at_the_seed_changes_no_member() {
    let mut watch = Watch::settled(&[4]);
    let before = watch.roster.addresses();
    watch.summaries(|world| {
        [1, 2, 3, 5].into_iter().for_each(|n| remove(world, n));
        world.report(4).status.cluster_id = Some("stray".into());
    });
    assert_eq!(watch.roster.addresses(), before);
}

#[test]
fn swapped_addresses_are_one_incident_that_says_who_answers_where() {
    let swap = |world: &mut Answers| {
        (world.0[0].address, world.0[1].address) = (address(2), address(1));
        for to in [1, 2] {
            (1..=5).filter(|from| *from != to).for_each(|from| _ = world.cut(from, to));
        }
    };
    let mut watch = Watch::settled(&[1, 2]);
    assert_eq!(watch.summaries(swap), ["address mismatch on node-1, node-2"]);
    let evidence = &watch.round(swap).incidents[0].finding.evidence[0];
    assert_eq!(evidence, "127.0.0.1:8001 is the address of node-1, but node-2 answers there");
}

#[test]
fn with_tls_swapped_addresses_are_no_reason_to_renew_certificates() {
    let mut world = Answers::healthy(3, 3, 7, 1.0);
    for (n, other) in [(1, 2), (2, 1)] {
        let fault = format!(
            r#"is not accepted: certificate not valid for name "h{n}"; certificate is only valid for DnsName("h{other}")"#
        );
        let hosts = vec![format!("h{other}")];
        world.kill(n).fail(n, ScrapeFailure::Certificate { fault, hosts, is_postdated: false });
        (world.0[n - 1].address, world.0[n - 1].expected) = (format!("h{n}:1"), Some(reports::name(n)));
    }
    let mut observer = Observer::new(Limits::default(), 1.0);
    let rounds = [1.0, 2.0].map(|seconds| observer.observe_reports(&world.0, reports::after(seconds)));
    let summaries = Vec::from_iter(rounds[1].incidents.iter().map(|incident| &incident.summary));
    assert_eq!(summaries, ["address mismatch on node-1, node-2"]);
}
