//! Detects that the node which keeps a request waiting is frozen, or that its host is down. That node is the *suspect*.
//!
//! A frozen node does not close its connections, so it looks the same as a slow or distant node. The client therefore
//! does not resend a request merely because it has waited. It asks other nodes, the *informants*. An informant holds the
//! question until the suspect is silent and another node leads, or until [`FAILOVER_WAIT_MS`] has passed.
//!
//! The questions about one suspect during that time are a *round*. All calls of a client share the round, so a healthy
//! cluster gets only a few questions per round.
//!
//! The informants come from the client's three lists of addresses (see [`crate::candidates`]):
//!
//! - The *given addresses* are those with which the client was created.
//! - The *records* are the IP addresses that DNS returns for a given host name.
//! - The *members* are the addresses that the cluster has listed in a response.

use crate::candidates::Candidate;
use crate::exchange::{Failed, Request};
use crate::{Client, lock};
use api::probe::{FAILOVER_PATH, FAILOVER_WAIT_MS, Failover, Suspicion};
use serde::de::DeserializeOwned;
use std::collections::HashSet;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

/// How long a request waits before another node is asked. With the default timers, an election is over by then.
const PATIENCE: Duration = Duration::from_millis(500);
/// How long a round lasts if no informant reports a replacement.
const ROUND_DURATION: Duration = Duration::from_millis(FAILOVER_WAIT_MS);
/// How long an informant may take to answer. It may hold the question for a whole round.
const ANSWER_LIMIT: Duration = ROUND_DURATION.saturating_add(Duration::from_secs(5));

/// Receives the informant that reports the suspect's replacement. The channel closes when the round is over.
type Round = watch::Receiver<Option<Candidate>>;

/// The addresses that a client is asking about.
#[derive(Debug, Default)]
pub(crate) struct Suspects {
    /// The name of each suspect, with its round.
    rounds: Mutex<Vec<(String, Round)>>,
    /// Set once the client has had an answer or has started a round. See [`Suspects::claim_first_request`].
    is_past_first_request: AtomicBool,
}

impl Suspects {
    /// Records that the cluster has answered one of the client's calls.
    pub fn record_answer(&self) {
        self.is_past_first_request.store(true, Ordering::Relaxed);
    }

    /// Returns whether a new round may set [`Suspicion::is_first_request`]. Returns true at most once, and only before
    /// the cluster's first answer.
    ///
    /// A new client may know a frozen node only by an alias, which no informant recognizes. The flag allows an
    /// informant to guess that the alias means whichever member is silent. A wrong guess makes the client leave a
    /// healthy node, so the client allows only one guess.
    fn claim_first_request(&self) -> bool {
        let was_past_first_request = self.is_past_first_request.swap(true, Ordering::Relaxed);
        !was_past_first_request
    }
}

/// The nodes to ask about one suspect.
struct Informants {
    /// The informants, in the order in which to ask them.
    in_order: Vec<Candidate>,
    /// How many of them to ask at the same time.
    at_once: usize,
}

impl Client {
    /// Sends a request that may be repeated, and stops waiting once its node has been replaced.
    pub(crate) async fn exchange_unless_replaced<T: DeserializeOwned>(
        &self,
        to: &Candidate,
        request: Request<'_>,
        limit: Duration,
    ) -> Result<T, Failed> {
        tokio::select! {
            biased;
            answer = self.exchange(to, request, limit) => answer,
            () = self.until_replaced(to, request.suits_any_member()) => {
                Err(Failed::Broken { why: "no answer, and another node leads".into(), out_of_time: false })
            }
        }
    }

    /// Returns when the waiting request should leave the suspect, because an informant has reported its replacement.
    /// `suits_any_member` is false if the request is about the node that receives it, such as `/api/status`.
    async fn until_replaced(&self, suspect: &Candidate, suits_any_member: bool) {
        let informant = self.wait_for_informant(suspect).await;

        // A request about one node is never sent on to a member. So it can only move to another given address or to a
        // record. If neither is in sight, the request would go to the suspect again, and may as well keep waiting.
        let is_only_given_address = self.addresses() == [suspect.address.as_str()];
        let can_go_elsewhere = suits_any_member || !is_only_given_address || informant.record.is_some();
        if !can_go_elsewhere {
            return std::future::pending().await;
        }

        // The next request goes to the informant, because the next address in the list might be an alias of the suspect.
        self.shared.candidates.prefer(informant);
    }

    /// Waits until an informant reports that the suspect has been replaced, and returns that informant.
    async fn wait_for_informant(&self, suspect: &Candidate) -> Candidate {
        let patience_ends_at = Instant::now() + PATIENCE;

        // Joining another call's round costs no further question, so the call does that at once.
        if let Some(round) = self.join_round(suspect)
            && let Some(informant) = outcome_of(round).await
        {
            return informant;
        }

        // The call starts rounds of its own only after it has waited for `PATIENCE`.
        sleep_until(patience_ends_at).await;
        loop {
            let round = self.join_or_start_round(suspect);
            if let Some(informant) = outcome_of(round).await {
                return informant;
            }
        }
    }

    /// Returns the running round about `suspect`, if there is one.
    fn join_round(&self, suspect: &Candidate) -> Option<Round> {
        let mut rounds = lock(&self.shared.suspects.rounds);
        drop_ended_rounds(&mut rounds);
        find_round(&rounds, suspect)
    }

    /// Returns the running round about `suspect`. If there is none, starts one.
    fn join_or_start_round(&self, suspect: &Candidate) -> Round {
        let mut rounds = lock(&self.shared.suspects.rounds);
        drop_ended_rounds(&mut rounds);
        if let Some(round) = find_round(&rounds, suspect) {
            return round;
        }

        let (sender, round) = watch::channel(None);
        rounds.push((suspect.name(), round.clone()));
        let client = Client { traceparent: None, ..self.clone() };
        let suspect = suspect.clone();
        tokio::spawn(async move { sender.send_replace(client.run_round(suspect).await) });
        round
    }

    /// Chooses the informants to ask about the candidate whose name is `suspect`.
    fn informants(&self, suspect: &str) -> Informants {
        let [given, records, mut members] = self.shared.candidates.lists();
        // Members are a last resort, and are asked only if fewer than three addresses were given.
        if given.len() >= 3 {
            members.clear();
        }
        let lists = [given, records, members];
        let at_once = informants_at_once(&lists, suspect);

        // Take each candidate once, and leave out the suspect.
        let mut seen_names = HashSet::from([suspect.to_owned()]);
        let mut in_order = Vec::new();
        for candidate in lists.into_iter().flatten() {
            let is_new = seen_names.insert(candidate.name());
            if is_new {
                in_order.push(candidate);
            }
        }

        // Different processes begin at different nodes, which spreads their questions over the cluster.
        let first = std::process::id() as usize % in_order.len().max(1);
        in_order.rotate_left(first);
        // The informants that the client avoids after a recent failure come last. Within each of the two groups, the
        // members come last.
        in_order.sort_by_key(|it| (self.shared.candidates.avoids(it), it.member_of.is_some()));
        Informants { in_order, at_once }
    }

    /// Runs one round. Returns the first informant that reports the replacement, or `None` if the round ends without
    /// one.
    async fn run_round(&self, suspect: Candidate) -> Option<Candidate> {
        let ends_at = Instant::now() + ROUND_DURATION;
        self.resolve(&suspect.address).await;
        let Informants { in_order, at_once } = self.informants(&suspect.name());
        let address = suspect.address;
        let is_first_request = self.shared.suspects.claim_first_request();
        let body = serde_json::to_vec(&Suspicion { address, is_first_request }).unwrap_or_default();

        // Deal the informants out to `at_once` tasks, each of which asks its share one after another.
        let mut questions = JoinSet::new();
        for first in 0..at_once {
            let share: Vec<Candidate> = in_order.iter().skip(first).step_by(at_once).cloned().collect();
            let client = self.clone();
            let body = body.clone();
            questions.spawn(async move { client.ask_in_turn(&share, &body, ends_at).await });
        }

        while let Some(answer) = questions.join_next().await {
            if let Ok(Some(informant)) = answer {
                return Some(informant);
            }
        }
        None
    }

    /// Asks one informant after another, and returns the first that reports the replacement. If none does, waits until
    /// `ends_at`, so that the next round does not start early.
    async fn ask_in_turn(
        &self,
        informants: &[Candidate],
        body: &[u8],
        ends_at: Instant,
    ) -> Option<Candidate> {
        for informant in informants.iter().take_while(|_| Instant::now() < ends_at) {
            let question =
                Request { body: Some(body), ..Request::new(&reqwest::Method::POST, FAILOVER_PATH) };
            let answer = self.exchange(informant, question, ANSWER_LIMIT);
            if let Ok(Failover { is_replaced: true }) = answer.await {
                return Some(informant.clone());
            }
        }
        sleep_until(ends_at).await;
        None
    }
}

/// Waits for the end of a round. Returns the informant that has reported the replacement, or `None` if none has.
async fn outcome_of(mut round: Round) -> Option<Candidate> {
    let informant = round.wait_for(Option::is_some).await.ok()?;
    informant.clone()
}

fn drop_ended_rounds(rounds: &mut Vec<(String, Round)>) {
    // `has_changed` fails once the channel is closed.
    rounds.retain(|(_, round)| round.has_changed().is_ok());
}

fn find_round(rounds: &[(String, Round)], suspect: &Candidate) -> Option<Round> {
    let (_, round) = rounds.iter().find(|(name, _)| *name == suspect.name())?;
    Some(round.clone())
}

/// Returns how many informants to ask at the same time, so that at least one of them is not frozen. `lists` has the
/// given addresses, the records and the members.
fn informants_at_once(lists: &[Vec<Candidate>], suspect: &str) -> usize {
    // A cluster of five works with two frozen nodes. The suspect is one of those, so one of any two informants answers.
    let node_count = lists.iter().map(Vec::len).max().unwrap_or(1);
    let tolerated_failures = (node_count - 1) / 2;

    // A list that lacks the suspect's name may have the suspect under an alias, and a question to that alias is wasted.
    let lists_without_suspect =
        lists.iter().filter(|list| !list.is_empty() && list.iter().all(|it| it.name() != suspect));
    tolerated_failures.max(1) + lists_without_suspect.count()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Repeat;
    use serde_json::{Value, json};
    use std::sync::Arc;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    type Paths = Arc<Mutex<Vec<String>>>;

    /// A node that answers with `body` after `delay`; its address, and the paths that it is asked for.
    async fn node(delay: Duration, body: Value) -> (String, Paths) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (address, paths) = (listener.local_addr().unwrap().to_string(), Paths::default());
        let (asked, body) = (paths.clone(), body.to_string());
        let answer =
            format!("HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: {}\r\n\r\n{body}", body.len());
        tokio::spawn(async move {
            while let Ok((mut stream, _)) = listener.accept().await {
                let (asked, answer) = (asked.clone(), answer.clone());
                tokio::spawn(async move {
                    let mut request = [0; 4096];
                    let length = stream.read(&mut request).await.unwrap();
                    let request = String::from_utf8_lossy(&request[..length]).into_owned();
                    asked.lock().unwrap().extend(request.split(' ').nth(1).map(str::to_owned));
                    tokio::time::sleep(delay).await;
                    stream.write_all(answer.as_bytes()).await
                });
            }
        });
        (address, paths)
    }

    #[tokio::test]
    async fn a_request_leaves_a_node_that_has_been_replaced() {
        let (frozen, _) = node(Duration::from_secs(3_600), json!({})).await;
        let (other, asked) = node(Duration::ZERO, json!({"is_replaced": true})).await;
        let client = Client::new([frozen, other]).unwrap().with_deadline(Duration::from_secs(60));
        client.post::<_, Value>("/api/tasks", &(), Repeat::Idempotent).await.unwrap();
        assert_eq!(*asked.lock().unwrap(), [FAILOVER_PATH, api::order::LEADER_TICKET_PATH, "/api/tasks"]);
    }

    #[tokio::test]
    async fn a_frozen_leader_is_left_although_the_client_also_knows_it_by_another_name() {
        let (leader, _) = node(Duration::from_secs(3_600), json!({})).await;
        let (alias, _) = node(Duration::from_secs(3_600), json!({})).await;
        let (other, _) = node(Duration::ZERO, json!({"is_replaced": true})).await;
        for given in [[alias.clone(), other.clone()], [other.clone(), alias]] {
            let client = Client::new(given).unwrap();
            assert!(
                tokio::time::timeout(ROUND_DURATION, client.until_replaced(&Candidate::at(&leader), true))
                    .await
                    .is_ok()
            );
            assert_eq!(client.shared.candidates.next(std::time::Instant::now(), true).address, other);
        }
    }

    #[tokio::test]
    async fn a_frozen_leader_of_five_is_left_whichever_follower_is_frozen_too() {
        for frozen in 1..5 {
            let mut addresses = Vec::new();
            for place in 0..5 {
                let delay = if [0, frozen].contains(&place) { 3_600 } else { 0 };
                addresses.push(node(Duration::from_secs(delay), json!({"is_replaced": true})).await.0);
            }
            let client = Client::new(addresses.clone()).unwrap();
            assert!(
                tokio::time::timeout(
                    ROUND_DURATION,
                    client.until_replaced(&Candidate::at(&addresses[0]), true)
                )
                .await
                .is_ok()
            );
            assert_ne!(
                client.shared.candidates.next(std::time::Instant::now(), true).address,
                addresses[frozen]
            );
        }
    }

    #[tokio::test]
    async fn a_slow_node_gets_each_request_once_and_causes_one_question() {
        let (slow, sent) = node(3 * PATIENCE, json!({})).await;
        let (other, asked) = node(Duration::ZERO, json!({"is_replaced": false})).await;
        let client = Client::new([slow, other]).unwrap();
        for _ in 0..2 {
            let (one, other) = tokio::join!(client.get::<Value>("/a"), client.get::<Value>("/a"));
            one.and(other).unwrap();
        }
        assert_eq!(*sent.lock().unwrap(), ["/a"; 4]);
        assert_eq!(*asked.lock().unwrap(), [FAILOVER_PATH]);
    }

    #[tokio::test]
    async fn a_request_that_must_not_be_repeated_waits_for_its_answer() {
        let (slow, _) = node(3 * PATIENCE, json!({})).await;
        let (other, asked) = node(Duration::ZERO, json!({"is_replaced": true})).await;
        Client::new([slow, other]).unwrap().post::<_, Value>("/a", &(), Repeat::Never).await.unwrap();
        assert!(asked.lock().unwrap().is_empty());
    }
}
