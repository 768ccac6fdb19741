//! PURE. Counts the attempts of known callers, and finds those that are *shut out*.
//!
//! An *attempt* is all calls of one caller within [`ATTEMPT_MS`], because one command makes several calls. It is refused
//! if at least half of those calls are. A caller's *series* is its latest attempts, back to the earliest refusal since
//! which at least half were refused. So a caller that mostly gets through has no series, and takes no memory.
//!
//! A caller is shut out once its series is long enough, whatever the reasons for the refusals.

use api::access::Role;
use std::collections::{BTreeMap, VecDeque};
use std::mem::discriminant;
use std::net::IpAddr;

const ATTEMPT_MS: u64 = 2_000;
/// The most attempts in a series.
const MAX_ATTEMPTS: usize = 16;
/// The most callers of one kind, so that a fleet of refused workers hides no client.
const MAX_CALLERS_PER_KIND: usize = 32;
const MAX_ERROR_BYTES: usize = 300;
/// The refusals must span this long.
const MIN_SPAN_MS: u64 = 15_000;
/// The fewest refused attempts that shut out a worker or a daemon.
const MIN_PROGRAM_REFUSALS: usize = 3;
/// The same for a client. It is higher, because a person may try a few times before reading the error.
const MIN_CLIENT_REFUSALS: usize = 5;
/// Workers and daemons keep calling, so their series ends after this long without a refusal.
const PROGRAM_SILENCE_MS: u64 = 8_000;
/// A client's series ends after this long without a refusal.
const CLIENT_SILENCE_MS: u64 = 2 * 3_600_000;
/// A client stays shut out for at least this long after a refusal.
const MIN_HOLD_MS: u64 = 20_000;
/// At a follower, it stays so for at most this long. Once it works again, it may call only the leader.
const MAX_FOLLOWER_HOLD_MS: u64 = 120_000;

/// A caller whose refusals count.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum KnownCaller {
    /// A program that submits work, such as a CI server, by its token's subject.
    Client(String),
    /// A person who has logged in, by name.
    Login(String),
    Worker(IpAddr),
    Daemon(IpAddr),
    /// Whatever opens a connection from a worker's address.
    WorkerHost(IpAddr),
}

impl KnownCaller {
    fn is_client(&self) -> bool {
        matches!(self, KnownCaller::Client(_) | KnownCaller::Login(_))
    }

    pub(super) fn worker_host(&self) -> Option<IpAddr> {
        match self {
            KnownCaller::Worker(host) | KnownCaller::WorkerHost(host) => Some(*host),
            _ => None,
        }
    }

    /// The role that its token needs.
    pub(super) fn needed_role(&self) -> Role {
        match self {
            KnownCaller::Worker(_) | KnownCaller::WorkerHost(_) => Role::Worker,
            _ => Role::Operator,
        }
    }
}

/// The step at which a call was refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RefusalKind {
    Handshake,
    /// The token is missing or not valid, or does not allow the call.
    Token,
    /// The request itself is invalid or too large.
    Request,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Refusal {
    pub(super) kind: RefusalKind,
    pub(super) error: String,
}

impl Refusal {
    /// Shortens the error and clears it of credentials, since it may quote the request.
    pub fn new(kind: RefusalKind, error: &str) -> Refusal {
        let error = api::condition::line(&program::secrets::without_credentials(error), MAX_ERROR_BYTES);
        Refusal { kind, error }
    }
}

/// A caller that is shut out.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct ShutOut {
    pub(super) caller: KnownCaller,
    pub(super) attempts: usize,
    pub(super) refused: usize,
    pub(super) commonest: Refusal,
}

#[derive(Debug, Default)]
struct Attempt {
    began_ms: u64,
    accepted_calls: u64,
    refused_calls: u64,
    last_refusal: Option<Refusal>,
}

impl Attempt {
    fn is_refused(&self) -> bool {
        self.refused_calls >= self.accepted_calls
    }
}

#[derive(Debug, Default)]
struct Series {
    attempts: VecDeque<Attempt>,
    last_refused_ms: u64,
    /// Whether this node has been a follower since the last refusal, and so may have missed an accepted attempt.
    has_followed: bool,
}

impl Series {
    fn count(&mut self, refusal: Option<Refusal>, now_ms: u64) {
        if self.attempts.back().is_none_or(|attempt| now_ms >= attempt.began_ms + ATTEMPT_MS) {
            if self.attempts.len() == MAX_ATTEMPTS {
                self.attempts.pop_front();
            }
            self.attempts.push_back(Attempt { began_ms: now_ms, ..Attempt::default() });
        }

        let Some(attempt) = self.attempts.back_mut() else { return };
        if refusal.is_none() {
            attempt.accepted_calls += 1;
            return;
        }
        attempt.refused_calls += 1;
        attempt.last_refusal = refusal;
        self.last_refused_ms = now_ms;
        self.has_followed = false;
    }

    fn refused(&self) -> impl Iterator<Item = &Attempt> {
        self.attempts.iter().filter(|attempt| attempt.is_refused())
    }

    /// Drops the oldest attempts until the series begins with a refusal, and at least half of it is refused.
    fn trim(&mut self) {
        while let Some(first) = self.attempts.front() {
            if first.is_refused() && 2 * self.refused().count() >= self.attempts.len() {
                return;
            }
            self.attempts.pop_front();
        }
    }

    /// For how long after its last refusal the caller counts as shut out. That bridges the pauses between its attempts,
    /// so that a CI job every ten minutes makes one incident, and not one for each job.
    fn hold_ms(&self) -> u64 {
        if !self.attempts.back().is_some_and(Attempt::is_refused) {
            return MIN_HOLD_MS;
        }

        let neighbours = self.attempts.iter().zip(self.attempts.iter().skip(1));
        let longest_pause_ms = neighbours.map(|(earlier, later)| later.began_ms - earlier.began_ms).max();
        let most_ms = if self.has_followed { MAX_FOLLOWER_HOLD_MS } else { CLIENT_SILENCE_MS };
        (2 * longest_pause_ms.unwrap_or(0)).clamp(MIN_HOLD_MS, most_ms)
    }

    fn judge(&self, caller: &KnownCaller, now_ms: u64) -> Option<ShutOut> {
        let refusals = Vec::from_iter(self.refused().filter_map(|attempt| attempt.last_refusal.as_ref()));
        let min_refusals = if caller.is_client() { MIN_CLIENT_REFUSALS } else { MIN_PROGRAM_REFUSALS };
        let has_lasted = self.last_refused_ms >= self.attempts.front()?.began_ms + MIN_SPAN_MS;
        let is_current = now_ms <= self.last_refused_ms + self.hold_ms();
        if refusals.len() < min_refusals || !has_lasted || !is_current {
            return None;
        }

        let occurrences = |refusal: &&Refusal| refusals.iter().filter(|other| *other == refusal).count();
        let commonest = refusals.iter().copied().max_by_key(occurrences)?.clone();
        Some(ShutOut {
            caller: caller.clone(),
            attempts: self.attempts.len(),
            refused: refusals.len(),
            commonest,
        })
    }
}

/// The series of all callers that have one. Times are those of a monotonic clock.
#[derive(Debug, Default)]
pub(super) struct Tally(BTreeMap<KnownCaller, Series>);

impl Tally {
    pub(super) fn contains(&self, caller: &KnownCaller) -> bool {
        self.0.contains_key(caller)
    }

    pub(super) fn has_clients(&self) -> bool {
        self.0.keys().any(KnownCaller::is_client)
    }

    pub(super) fn accepted(&mut self, caller: &KnownCaller, now_ms: u64) {
        if let Some(series) = self.0.get_mut(caller) {
            series.count(None, now_ms);
        }
    }

    pub(super) fn refused(&mut self, caller: KnownCaller, refusal: Refusal, now_ms: u64) {
        if self.contains(&caller) || self.make_room(&caller, now_ms) {
            self.0.entry(caller).or_default().count(Some(refusal), now_ms);
        }
    }

    /// Returns whether there is room for a new caller. Only a silent caller gives way: in a crowd, callers would otherwise
    /// replace each other before any series is long enough.
    fn make_room(&mut self, new: &KnownCaller, now_ms: u64) -> bool {
        let same_kind = self.0.iter().filter(|(caller, _)| discriminant(*caller) == discriminant(new));
        if same_kind.clone().count() < MAX_CALLERS_PER_KIND {
            return true;
        }

        let silent = same_kind.filter(|(_, series)| now_ms > series.last_refused_ms + series.hold_ms());
        let longest_silent = silent.min_by_key(|(_, series)| series.last_refused_ms);
        let Some(caller) = longest_silent.map(|(caller, _)| caller.clone()) else { return false };
        self.0.remove(&caller);
        true
    }

    /// The addresses from which a worker was refused lately.
    pub(super) fn worker_hosts(&self) -> Vec<IpAddr> {
        self.0.keys().filter_map(KnownCaller::worker_host).collect()
    }

    pub(super) fn blocked_clients(&self, now_ms: u64) -> Vec<String> {
        let shut_out = self.0.iter().filter_map(|(caller, series)| series.judge(caller, now_ms));
        let blocked = shut_out.filter_map(|case| match case.caller {
            KnownCaller::Client(subject) if case.refused == case.attempts => Some(subject),
            _ => None,
        });
        blocked.collect()
    }

    /// Forgets the series that have ended, and returns the callers that are shut out.
    pub(super) fn review(&mut self, now_ms: u64, leads: bool) -> Vec<ShutOut> {
        self.0.retain(|caller, series| {
            series.has_followed |= !leads;
            series.trim();
            let silence_ms = if caller.is_client() { CLIENT_SILENCE_MS } else { PROGRAM_SILENCE_MS };
            !series.attempts.is_empty() && now_ms <= series.last_refused_ms + silence_ms
        });
        self.0.iter().filter_map(|(caller, series)| series.judge(caller, now_ms)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LEADS: bool = true;
    const MINUTE_MS: u64 = 60_000;

    fn ci() -> KnownCaller {
        KnownCaller::Client("ci".into())
    }

    fn refusal(error: char) -> Refusal {
        Refusal::new(RefusalKind::Token, &error.to_string())
    }

    /// The tally after calls at this interval. A dot is an accepted call, and a letter is the error of a refused one.
    fn after(calls: &str, interval_ms: u64) -> Tally {
        let mut tally = Tally::default();
        for (number, call) in calls.chars().enumerate() {
            let now_ms = number as u64 * interval_ms;
            match call {
                '.' => tally.accepted(&ci(), now_ms),
                error => tally.refused(ci(), refusal(error), now_ms),
            }
            tally.review(now_ms, LEADS);
        }
        tally
    }

    #[test]
    fn refusals_add_up_whatever_their_reason_and_the_commonest_is_quoted() {
        let found = after("......ab.b.bc", 5_000).review(MINUTE_MS, LEADS);

        assert_eq!(found, [ShutOut { caller: ci(), attempts: 7, refused: 5, commonest: refusal('b') }]);
    }

    #[test]
    fn a_client_is_blocked_only_if_it_is_shut_out_and_nothing_gets_through() {
        assert_eq!(after("..aaaaa", 5_000).blocked_clients(30_000), ["ci"]);
        assert_eq!(after("aa.aaaa", 5_000).blocked_clients(30_000), [""; 0]);
        assert_eq!(after("...aaaa", 5_000).blocked_clients(30_000), [""; 0]);
    }

    #[test]
    fn a_few_tries_a_burst_and_a_small_share_shut_nobody_out() {
        let harmless = [
            ("aaaa".to_owned(), 10_000),
            ("a".repeat(1_000), 10),
            ("a..".repeat(50) + "a", 5_000),
            ("a....".repeat(500) + "a", 50),
        ];

        for (calls, interval_ms) in harmless {
            let last_ms = (calls.len() as u64 - 1) * interval_ms;
            assert_eq!(after(&calls, interval_ms).review(last_ms, LEADS), [], "{calls}");
        }
    }

    #[test]
    fn a_rare_job_stays_shut_out_until_it_gets_through_or_stops_coming() {
        let mut tally = after("aaaaa", 10 * MINUTE_MS);
        assert_eq!(tally.review(55 * MINUTE_MS, LEADS).len(), 1);
        assert_eq!(tally.review(61 * MINUTE_MS, LEADS), []);

        assert_eq!(after("aaaaa.", 10 * MINUTE_MS).review(50 * MINUTE_MS, LEADS), []);
    }

    #[test]
    fn a_node_that_may_have_missed_the_recovery_does_not_insist() {
        let mut tally = after("aaaaa", 10 * MINUTE_MS);

        assert_eq!(tally.review(41 * MINUTE_MS, !LEADS).len(), 1);
        assert_eq!(tally.review(43 * MINUTE_MS, LEADS), []);
    }

    #[test]
    fn a_crowd_of_refused_workers_is_bounded_and_hides_no_client() {
        let mut tally = Tally::default();
        for now_ms in (0..=15_000).step_by(1_000) {
            let workers = (0..=255).map(|number| KnownCaller::Worker([192, 0, 2, number].into()));
            workers.chain([ci()]).for_each(|caller| tally.refused(caller, refusal('a'), now_ms));
        }

        assert_eq!(tally.review(15_000, LEADS).len(), MAX_CALLERS_PER_KIND + 1);
        assert_eq!(tally.review(24_000, LEADS).len(), 1, "the workers have stopped calling");
    }
}
