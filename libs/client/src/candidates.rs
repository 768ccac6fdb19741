//! Chooses the address to which the next attempt of a call goes. Each possible address is a *candidate*. There are
//! three lists of candidates: the *given* addresses with which the client was created, the DNS *records* of their host
//! names, and the *members* that the cluster has listed in a response.
//!
//! The client stays with its *preferred* candidate, which is usually the leader. Without a preferred candidate, it
//! takes the candidate whose last failure is oldest. Members are a last resort and alternate with the given addresses,
//! because a client behind a load balancer may not be able to reach the members at all.
//!
//! A failure makes a candidate *unusable*, unless it is a node's temporary refusal such as `no_leader`. The client then
//! *avoids* the candidate for a while, which means that it does not prefer it even if it is the leader. An election
//! gives its winner another chance, because requests to any node may time out while there is no leader.

use crate::{Client, connector, lock};
use std::collections::HashMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

/// How long the client avoids an unusable candidate, even if that is the leader. Other nodes forward to the leader.
const AVOIDANCE: Duration = Duration::from_secs(30);
/// How long a failure is remembered.
const FAILURE_MEMORY: Duration = AVOIDANCE.saturating_mul(10);
/// How long the client tries only the given addresses and their records, before it tries the members too.
const MEMBERS_AFTER: Duration = Duration::from_secs(1);
/// How long the members and the records of a name count as current.
const REFRESH: Duration = Duration::from_secs(5);
/// How long a call waits for a name's records. A slower lookup serves later attempts.
const LOOKUP_PATIENCE: Duration = Duration::from_millis(100);
/// The most members, and the most records of one name, that are kept.
const MAX_LEARNED: usize = 32;

/// One way to reach a node.
#[derive(Debug, Clone)]
pub(crate) struct Candidate {
    /// `host:port`, as the URL has it.
    pub address: String,
    /// One DNS record of the host name, and an HTTP client that connects only to that IP address. TLS still verifies
    /// the host name.
    pub record: Option<(IpAddr, reqwest::Client)>,
    /// If the address comes from the list of members, the id of the cluster that listed it. The address may since have
    /// passed to another cluster, so the id is confirmed before each request.
    pub member_of: Option<Arc<str>>,
}

impl Candidate {
    /// Creates the candidate for a plain address, which is tied to no DNS record and no cluster id.
    pub fn at(address: &str) -> Candidate {
        Candidate { address: address.to_owned(), record: None, member_of: None }
    }

    /// Identifies the candidate, also in messages.
    pub fn name(&self) -> String {
        match &self.record {
            Some((ip, _)) => format!("{} ({ip})", self.address),
            None => self.address.clone(),
        }
    }
}

/// What all clones of a client know about the ways to their cluster.
#[derive(Debug)]
pub(crate) struct Candidates {
    /// The addresses with which the client was created. Never empty.
    given: Vec<String>,
    /// Whether the client asks the cluster for its members. False for a client of one node.
    learns_members: bool,
    learned: Mutex<Learned>,
}

/// What the client has found out from responses, failures and DNS lookups.
#[derive(Debug, Default)]
struct Learned {
    /// The leader, or else the candidate that has served a request. It gets the requests until it fails.
    preferred: Option<Candidate>,
    /// The candidates for the DNS records of the given host names.
    records: Vec<Candidate>,
    /// When the last DNS lookup of each given address began.
    resolved_at: HashMap<String, Instant>,
    /// The members that the cluster has last listed.
    members: Vec<Candidate>,
    /// When the cluster last listed its members.
    members_listed_at: Option<Instant>,
    /// Each candidate's last failure, oldest first.
    failures: Vec<Failure>,
    /// The time of the first failure since a request was last served.
    failing_since: Option<Instant>,
    /// The leader's Raft term in the last ticket.
    term: Option<u64>,
    /// When the client last saw that the term had changed.
    election_seen_at: Option<Instant>,
}

/// One candidate's last failure.
#[derive(Debug)]
struct Failure {
    /// The [`Candidate::name`] of the candidate.
    name: String,
    at: Instant,
    /// The earliest time at which the failure may have been caused.
    caused_since: Instant,
    /// Whether to avoid the candidate for [`AVOIDANCE`], as after a failed connection. False if a coordinator has
    /// refused the request but may serve it later.
    is_unusable: bool,
    /// Whether the candidate came from the list of members.
    is_of_member: bool,
}

impl Learned {
    /// The index of the candidate's last failure in `failures`. As a sort key, it puts candidates without a failure
    /// first, and then the candidate whose failure is oldest.
    fn failure_index(&self, candidate: &Candidate) -> Option<usize> {
        let name = candidate.name();
        self.failures.iter().position(|failure| failure.name == name)
    }

    /// Whether the candidate was unusable within the last [`AVOIDANCE`].
    fn avoids(&self, candidate: &Candidate) -> bool {
        let failure = self.failure_index(candidate).map(|index| &self.failures[index]);
        failure.is_some_and(|failure| failure.is_unusable && failure.at.elapsed() < AVOIDANCE)
    }

    /// Whether the candidate's last failure may have been caused before the client saw the last election.
    fn failed_before_election(&self, candidate: &Candidate) -> bool {
        let failure = self.failure_index(candidate).map(|index| &self.failures[index]);
        failure.zip(self.election_seen_at).is_some_and(|(failure, seen_at)| failure.caused_since < seen_at)
    }

    /// Whether the next attempt should go to a member, instead of a given address or a record.
    fn is_members_turn(&self, best_given_or_record: &Candidate, call_began: Instant) -> bool {
        // Earlier calls may have been failing already when this call began. Their time counts too.
        let trying_since = self.failing_since.map_or(call_began, |since| since.min(call_began));
        if trying_since.elapsed() < MEMBERS_AFTER {
            return false;
        }

        // The best candidate is the one whose failure is oldest. If even that one has failed since `trying_since`, all
        // given addresses and records have.
        let have_all_failed = self
            .failure_index(best_given_or_record)
            .is_some_and(|index| self.failures[index].at >= trying_since);
        if !have_all_failed {
            return false;
        }

        // Members alternate with the other candidates, so no member is tried directly after a member has failed.
        self.failures.last().is_some_and(|last| !last.is_of_member)
    }
}

impl Candidates {
    /// Creates the candidates of a client that may use any node of the cluster. `given` must not be empty.
    pub fn of_cluster(given: Vec<String>) -> Candidates {
        Candidates { given, learns_members: true, learned: Mutex::default() }
    }

    /// Creates the candidates of a client that talks to one node, and never to other members.
    pub fn of_node(address: &str) -> Candidates {
        Candidates { learns_members: false, ..Candidates::of_cluster(vec![address.to_owned()]) }
    }

    pub fn given(&self) -> &[String] {
        &self.given
    }

    /// Returns `[given addresses, their records, members]`. One node may be in each of the lists.
    pub fn lists(&self) -> [Vec<Candidate>; 3] {
        let learned = lock(&self.learned);
        let given = self.given.iter().map(|address| Candidate::at(address)).collect();
        [given, learned.records.clone(), learned.members.clone()]
    }

    /// Returns the candidate for the next attempt of a call. `suits_any_member` is false if the request is about the
    /// node that answers it. Such a request never goes to an address from the list of members.
    pub fn next(&self, call_began: Instant, suits_any_member: bool) -> Candidate {
        let learned = lock(&self.learned);
        if let Some(preferred) = &learned.preferred
            && (suits_any_member || preferred.member_of.is_none())
        {
            return preferred.clone();
        }

        let given_and_records =
            self.given.iter().map(|address| Candidate::at(address)).chain(learned.records.clone());
        let best_given_or_record = given_and_records
            .min_by_key(|it| learned.failure_index(it))
            .unwrap_or_else(|| Candidate::at(&self.given[0]));
        if !suits_any_member || !learned.is_members_turn(&best_given_or_record, call_began) {
            return best_given_or_record;
        }

        let other_members = learned.members.iter().filter(|it| !self.given.contains(&it.address));
        other_members.min_by_key(|it| learned.failure_index(it)).cloned().unwrap_or(best_given_or_record)
    }

    /// Sends the next requests to this candidate, unless it was unusable a short while ago.
    pub fn prefer(&self, candidate: Candidate) {
        let mut learned = lock(&self.learned);
        if !learned.avoids(&candidate) {
            learned.preferred = Some(candidate);
        }
    }

    /// Sends the next requests to the leader that has just served one, unless it was unusable a short while ago and
    /// there has been no election since.
    pub fn follow_leader(&self, leader: Candidate) {
        let mut learned = lock(&self.learned);
        if !learned.avoids(&leader) || learned.failed_before_election(&leader) {
            learned.preferred = Some(leader);
        }
    }

    /// Records the Raft term of a ticket from the leader.
    pub fn saw_term(&self, term: u64) {
        let mut learned = lock(&self.learned);
        let earlier_term = learned.term.replace(term);
        if earlier_term.is_some_and(|earlier| earlier != term) {
            learned.election_seen_at = Some(Instant::now());
        }
    }

    /// Whether the candidate was unusable within the last [`AVOIDANCE`].
    pub fn avoids(&self, candidate: &Candidate) -> bool {
        lock(&self.learned).avoids(candidate)
    }

    /// Records that a candidate has served a request. It becomes the preferred candidate if there is none.
    pub fn served(&self, candidate: &Candidate) {
        let mut learned = lock(&self.learned);
        learned.failing_since = None;
        learned.preferred.get_or_insert_with(|| candidate.clone());
    }

    /// Records a failure, so that the next attempt goes elsewhere. If `is_unusable` is true, the candidate is avoided
    /// for [`AVOIDANCE`], or until it turns out to lead after an election that was seen later than `caused_since`, the
    /// earliest time at which the failure may have been caused.
    pub fn failed(&self, candidate: &Candidate, caused_since: Instant, is_unusable: bool) {
        let mut learned = lock(&self.learned);
        let name = candidate.name();
        let at = Instant::now();
        learned.preferred.take_if(|preferred| preferred.name() == name);
        learned.failing_since.get_or_insert(at);
        learned.failures.retain(|failure| failure.name != name && failure.at.elapsed() < FAILURE_MEMORY);
        let is_of_member = candidate.member_of.is_some();
        learned.failures.push(Failure { name, at, caused_since, is_unusable, is_of_member });
    }

    /// Whether the next request should ask for the members.
    pub fn wants_members(&self) -> bool {
        self.learns_members && lock(&self.learned).members_listed_at.is_none_or(|at| at.elapsed() >= REFRESH)
    }

    /// Replaces the members with those in the header [`api::MEMBERS`], which holds the cluster's id and then the
    /// members' addresses, separated by spaces.
    pub fn replace_members(&self, header: &str) {
        let mut words = header.split(' ');
        let member_of = words.next().map(Arc::from);
        let addresses = words.filter(|word| api::name::fault_of_address(word).is_none()).take(MAX_LEARNED);
        let mut learned = lock(&self.learned);
        learned.members =
            addresses.map(|it| Candidate { member_of: member_of.clone(), ..Candidate::at(it) }).collect();
        learned.members_listed_at = Some(Instant::now());
    }

    /// Records that a DNS lookup of `address` begins, and returns true. Returns false instead if the previous lookup
    /// began less than [`REFRESH`] ago.
    fn try_begin_lookup(&self, address: &str) -> bool {
        let mut learned = lock(&self.learned);
        if learned.resolved_at.get(address).is_some_and(|at| at.elapsed() < REFRESH) {
            return false;
        }
        learned.resolved_at.insert(address.to_owned(), Instant::now());
        true
    }
}

impl Client {
    /// Adds each DNS record of a given host name as a candidate. Otherwise, a connection would always go to the
    /// first record that accepts it.
    pub(crate) async fn resolve(&self, address: &str) {
        let is_ip_address = address.parse::<SocketAddr>().is_ok();
        let is_given = self.addresses().iter().any(|given| given == address);
        if is_ip_address || !is_given {
            return;
        }
        if !self.shared.candidates.try_begin_lookup(address) {
            return;
        }

        // The lookup is a task of its own, so a slow one still adds its records after we have stopped waiting.
        let client = self.clone();
        let address = address.to_owned();
        let lookup = tokio::spawn(async move {
            if let Ok(found) = tokio::net::lookup_host(&address).await {
                client.learn_records(&address, found.take(MAX_LEARNED).collect());
            }
        });
        let _ = tokio::time::timeout(LOOKUP_PATIENCE, lookup).await;
    }

    /// Replaces the candidates for the DNS records of `address` with those in `found`.
    pub(crate) fn learn_records(&self, address: &str, found: Vec<SocketAddr>) {
        let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
        // A record becomes a candidate only if the name has another record of the same IP version. One IPv4 record and
        // one IPv6 record are taken to be the same host.
        let has_sibling =
            |one: &&SocketAddr| found.iter().any(|it| it != *one && it.is_ipv4() == one.is_ipv4());
        let candidate = |record: &SocketAddr| {
            let http = connector(&self.access, self.secure).ok()?.resolve(host, *record).build().ok()?;
            Some(Candidate { record: Some((record.ip(), http)), ..Candidate::at(address) })
        };

        // The order is reversed, because the first record is probably the one that has just failed.
        let new: Vec<Candidate> = found.iter().rev().filter(has_sibling).filter_map(candidate).collect();
        let records = &mut lock(&self.shared.candidates.learned).records;
        records.retain(|known| known.address != address);
        records.extend(new);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_leader_that_could_not_be_reached_is_not_followed() {
        let candidates = Candidates::of_cluster(vec!["a:1".into(), "b:1".into()]);
        // Several calls were under way.
        (0..2).for_each(|_| candidates.failed(&Candidate::at("a:1"), Instant::now(), true));
        // Neither the first term that the client sees nor its repetition is an election.
        (0..2).for_each(|_| candidates.saw_term(5));
        for (leader, next) in [("a:1", "b:1"), ("c:1", "c:1")] {
            candidates.follow_leader(Candidate::at(leader));
            assert_eq!(candidates.next(Instant::now(), true).address, next);
        }
    }

    #[test]
    fn the_winner_of_an_election_is_followed_until_it_fails_again() {
        let candidates = Candidates::of_cluster(vec!["a:1".into(), "b:1".into()]);
        let winner = Candidate::at("a:1");
        let before_election = Instant::now() - Duration::from_secs(1);
        candidates.saw_term(1);
        candidates.saw_term(2);

        for (caused_since, next) in [(before_election, "a:1"), (Instant::now(), "b:1")] {
            candidates.failed(&winner, caused_since, true);
            candidates.follow_leader(winner.clone());
            assert_eq!(candidates.next(Instant::now(), true).address, next);
        }
    }

    #[test]
    fn members_take_turns_with_a_balancer_and_get_no_call_that_is_about_one_node() {
        let candidates = Candidates::of_cluster(vec!["balancer:1".into()]);
        candidates.replace_members("cluster a:1 not/an/address b:1");
        let began = Instant::now() - MEMBERS_AFTER;
        for expected in ["balancer:1", "a:1", "balancer:1", "b:1", "balancer:1", "a:1"] {
            assert_eq!(candidates.next(began, false).address, "balancer:1");
            let next = candidates.next(began, true);
            assert_eq!(next.address, expected);
            candidates.failed(&next, began, true);
        }
    }
}
