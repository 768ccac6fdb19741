//! The named lease `recovery` in the cluster's own log.
//!
//! The daemon that holds the lease repairs, and the other daemons watch. Destructive calls carry the lease's epoch, and
//! a node refuses an old epoch.
//!
//! Starting a dead process needs no lease. The daemon still asks for the lease, so that the audit log can name the
//! epoch. A cluster without a leader can't grant the lease, and the start then goes ahead without it.

use crate::decide::step::Lease;
use api::ErrorCode;
use api::cluster::{NamedLease, NamedLeaseRequest};
use client::{Client, Repeat};
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::watch;

/// How long a grant lasts.
pub const TTL: Duration = Duration::from_secs(15);
/// How long one request for it may take.
pub const REQUEST_LIMIT: Duration = Duration::from_secs(2);
/// Pause after a refusal.
pub const RETRY: Duration = Duration::from_secs(1);
/// How long giving it back may take at the end.
const RELEASE_LIMIT: Duration = Duration::from_millis(500);

/// After this many failed requests in a row, the lease counts as unavailable. Fewer failures may just be an election.
const MAX_FAILURES: u32 = 3;

/// A lease that the cluster has granted to this daemon.
#[derive(Debug, Clone, Copy)]
struct Grant {
    epoch: u64,
    until_ms: u64,
}

/// PURE. The results of this daemon's requests for the lease. Times are milliseconds of one steady clock.
#[derive(Debug, Default)]
pub struct Requests {
    grant: Option<Grant>,
    /// The error with which the cluster answered the last request, if it did.
    last_error: Option<ErrorCode>,
    /// The number of failed requests in a row.
    failures: u32,
}

impl Requests {
    /// Records a grant. Its TTL is counted from `asked_ms`, when the request was sent, so the daemon never
    /// overestimates how long it holds the lease.
    pub fn granted(&mut self, epoch: u64, asked_ms: u64) {
        let grant = Some(Grant { epoch, until_ms: asked_ms + TTL.as_millis() as u64 });
        *self = Requests { grant, ..Requests::default() };
    }

    /// Records a failed request. `error` is the cluster's answer, if it gave one.
    pub fn failed(&mut self, error: Option<ErrorCode>) {
        self.last_error = error;
        self.failures = self.failures.saturating_add(1);
    }

    pub fn lease(&self, now_ms: u64) -> Lease {
        if let Some(held) = self.grant.filter(|held| now_ms < held.until_ms) {
            return Lease::Held(held.epoch);
        }
        match self.last_error {
            Some(ErrorCode::LeaseHeld) => Lease::Taken,
            _ if self.failures < MAX_FAILURES => Lease::Asked,
            Some(ErrorCode::Unauthorized | ErrorCode::Forbidden) => Lease::Refused,
            _ => Lease::Unavailable,
        }
    }
}

/// Takes the lease while it is wanted, renews it, and gives it back.
#[derive(Debug)]
pub struct LeaseKeeper {
    wanted: watch::Sender<bool>,
    /// The leader to which requests go, if one is known.
    leader: Arc<Mutex<Option<String>>>,
    requests: Arc<Mutex<Requests>>,
    /// The moment from which the times in `requests` are counted.
    began: Instant,
    task: tokio::task::JoinHandle<()>,
}

impl LeaseKeeper {
    /// A keeper that asks `client`'s cluster in the name of `holder`.
    pub fn start(client: Client, holder: String) -> Self {
        let (wanted, watching) = watch::channel(false);
        let requests = Arc::new(Mutex::new(Requests::default()));
        let began = Instant::now();

        let client = client.with_deadline(REQUEST_LIMIT);
        let leader = Arc::new(Mutex::new(None::<String>));
        let known_leader = leader.clone();
        let client_for_leader =
            move || known_leader.lock().as_ref().map_or_else(|| client.clone(), |leader| client.at(leader));
        let task = tokio::spawn(keep(client_for_leader, holder, watching, requests.clone(), began));
        LeaseKeeper { wanted, leader, requests, began, task }
    }

    /// Sets whether the lease is wanted. Requests go to `leader` if one is known, because another node may hang, or
    /// lead another cluster.
    pub fn want(&self, wanted: bool, leader: Option<String>) {
        let before = std::mem::replace(&mut *self.leader.lock(), leader.clone());
        // Reset the failures for a new leader: it may grant the lease although the previous leader did not.
        if leader.is_some() && leader != before {
            self.requests.lock().failures = 0;
        }

        self.wanted.send_if_modified(|current| {
            let has_changed = *current != wanted;
            *current = wanted;
            has_changed
        });
    }

    /// Returns a function that another task can call to release the lease. A later `want(true, ..)` takes it again.
    pub fn releaser(&self) -> impl Fn() + use<> {
        let wanted = self.wanted.clone();
        move || _ = wanted.send_replace(false)
    }

    pub fn lease(&self) -> Lease {
        self.requests.lock().lease(self.began.elapsed().as_millis() as u64)
    }

    /// Releases the lease and stops.
    pub async fn end(self) {
        drop(self.wanted);
        let _ = tokio::time::timeout(RELEASE_LIMIT, self.task).await;
    }
}

/// Acquires and renews the lease while it is wanted. A request with a TTL of zero releases it.
async fn keep(
    client: impl Fn() -> Client,
    holder: String,
    mut wanted: watch::Receiver<bool>,
    requests: Arc<Mutex<Requests>>,
    began: Instant,
) {
    loop {
        if !*wanted.borrow_and_update() {
            let was_held = std::mem::take(&mut *requests.lock()).grant.is_some();
            if was_held && let Err(e) = ask(&client(), &holder, Duration::ZERO).await {
                tracing::debug!(error = %e, "releasing the recovery lease failed; it expires by itself");
            }
            if wanted.changed().await.is_err() {
                return;
            }
            continue;
        }

        let asked_ms = began.elapsed().as_millis() as u64;
        let pause = match ask(&client(), &holder, TTL).await {
            Ok(lease) => {
                requests.lock().granted(lease.epoch, asked_ms);
                TTL / 3
            }
            Err(e) => {
                tracing::debug!(error = %e, "no recovery lease");
                requests.lock().failed(e.code());
                RETRY
            }
        };

        // A closed channel means that the keeper has ended.
        if let Ok(Err(_)) = tokio::time::timeout(pause, wanted.changed()).await {
            let is_held = std::mem::take(&mut *requests.lock()).grant.is_some();
            if is_held {
                let _ = ask(&client(), &holder, Duration::ZERO).await;
            }
            return;
        }
    }
}

async fn ask(client: &Client, holder: &str, ttl: Duration) -> Result<NamedLease, client::ClientError> {
    let request = NamedLeaseRequest { holder: holder.to_owned(), ttl_ms: ttl.as_millis() as u64 };
    client.post("/api/leases/recovery", &request, Repeat::Idempotent).await
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::decide::preconditions::LeaseNeed;
    use std::collections::BTreeSet;

    fn after_failures(error: Option<ErrorCode>) -> Lease {
        let mut requests = Requests::default();
        (0..MAX_FAILURES).for_each(|_| requests.failed(error));
        requests.lease(0)
    }

    #[test]
    fn a_refused_token_and_a_lost_quorum_are_different_reasons_for_having_no_lease() {
        assert_eq!(after_failures(Some(ErrorCode::LeaseHeld)), Lease::Taken);
        assert_eq!(after_failures(Some(ErrorCode::Unauthorized)), Lease::Refused);
        assert_eq!(after_failures(Some(ErrorCode::Forbidden)), Lease::Refused);
        assert_eq!(after_failures(None), Lease::Unavailable);

        let cases = [(Lease::Refused, true), (Lease::Unavailable, true), (Lease::Unavailable, false)];
        let reasons = cases.map(|(lease, has_quorum)| LeaseNeed::Held.unmet(lease, has_quorum).unwrap());
        assert_eq!(BTreeSet::from(reasons).len(), cases.len());
    }
}
