//! Looks up host names with a time limit, so that a hanging name server is not mistaken for a hanging host.
//!
//! The system's resolver blocks, often for ten seconds or more, and can't be cancelled. Each lookup therefore has a
//! thread of its own. On the runtime's pool, lookups that hang would delay the work on files, and the program's exit.
//!
//! Invariant: no answer is cached or shared, so a lookup finds what a new client would.

use std::collections::BTreeMap;
use std::io::{Error, ErrorKind, Result};
use std::net::{IpAddr, SocketAddr, ToSocketAddrs};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

/// The most lookups of one name that run at once. Further lookups of that name wait for their turn. The limit is per
/// name, so a name whose lookups hang does not delay other names.
const MAX_RUNNING: usize = 64;

/// How many lookups of each name are running.
static RUNNING: Mutex<BTreeMap<String, usize>> = Mutex::new(BTreeMap::new());
/// Wakes the lookups that wait for a [`Turn`].
static TURN_ENDED: Condvar = Condvar::new();

/// Why a name has no address.
#[derive(Debug, Clone, thiserror::Error)]
#[non_exhaustive]
pub enum Unresolved {
    /// The resolver found no address. The text is its error message.
    #[error("{0}")]
    Failed(String),
    /// The resolver has not answered in this time.
    // The message must start like the system's own error. Versions up to 0.2.0 recognize a failed lookup by those
    // words.
    #[error("failed to lookup address information, because the name server gave no answer within {:.1} s", .0.as_secs_f64())]
    NoAnswer(Duration),
}

impl Unresolved {
    /// The failed lookup that is behind an error, if there is one.
    pub fn behind<'a>(error: &'a (dyn std::error::Error + 'static)) -> Option<&'a Unresolved> {
        std::iter::successors(Some(error), |error| error.source()).find_map(|cause| {
            // The source of an `io::Error` skips the error that it wraps.
            let wrapped = cause.downcast_ref::<Error>().and_then(Error::get_ref);
            wrapped.and_then(|inner| inner.downcast_ref()).or_else(|| cause.downcast_ref())
        })
    }
}

/// Resolves `host:port`. If the name does not resolve, [`Unresolved::behind`] finds the reason in the error.
pub async fn lookup(address: &str, limit: Duration) -> Result<Vec<SocketAddr>> {
    lookup_with(ask_system, address, limit).await
}

/// Like [`lookup`], for a thread that may block.
pub fn lookup_blocking(address: &str, limit: Duration) -> Result<Vec<SocketAddr>> {
    if let Ok(literal) = address.parse() {
        return Ok(vec![literal]);
    }

    let (sender, answer) = std::sync::mpsc::channel();
    spawn_lookup(ask_system, address, limit, move |found| drop(sender.send(found)))?;
    answer.recv_timeout(limit).unwrap_or_else(|_| Err(no_answer(limit)))
}

/// Makes an HTTP client look up names with [`lookup`]. `limit` must be shorter than the client's connect timeout.
pub fn resolver(limit: Duration) -> Arc<dyn reqwest::dns::Resolve> {
    Arc::new(Resolver { ask: ask_system, limit })
}

/// A blocking function that resolves `host:port`. It is [`ask_system`], except in tests.
type Ask = fn(&str) -> Result<Vec<SocketAddr>>;

/// The resolver that [`resolver`] gives to an HTTP client.
struct Resolver {
    ask: Ask,
    limit: Duration,
}

impl reqwest::dns::Resolve for Resolver {
    fn resolve(&self, name: reqwest::dns::Name) -> reqwest::dns::Resolving {
        let Resolver { ask, limit } = *self;
        Box::pin(async move {
            // The client replaces port 0 by that of the URL.
            let address = match name.as_str().parse::<IpAddr>() {
                Ok(ip) => SocketAddr::new(ip, 0).to_string(),
                Err(_) => format!("{}:0", name.as_str()),
            };
            let found = lookup_with(ask, &address, limit).await?;
            Ok(Box::new(found.into_iter()) as reqwest::dns::Addrs)
        })
    }
}

/// Like [`lookup`], but resolves the name with `ask`.
async fn lookup_with(ask: Ask, address: &str, limit: Duration) -> Result<Vec<SocketAddr>> {
    if let Ok(literal) = address.parse() {
        return Ok(vec![literal]);
    }

    let (sender, answer) = tokio::sync::oneshot::channel();
    spawn_lookup(ask, address, limit, move |found| drop(sender.send(found)))?;
    match tokio::time::timeout(limit, answer).await {
        Ok(Ok(found)) => found,
        _ => Err(no_answer(limit)),
    }
}

/// Starts the thread of one lookup. The thread ends without a result if it gets no [`Turn`] within `limit`.
fn spawn_lookup(
    ask: Ask,
    address: &str,
    limit: Duration,
    deliver: impl FnOnce(Result<Vec<SocketAddr>>) + Send + 'static,
) -> Result<()> {
    let address = address.to_owned();
    let work = move || {
        if let Some(_turn) = Turn::take(&address, limit) {
            deliver(ask(&address).map_err(mark_if_unresolved));
        }
    };
    std::thread::Builder::new().name("lookup".into()).spawn(work).map(drop)
}

fn ask_system(address: &str) -> Result<Vec<SocketAddr>> {
    address.to_socket_addrs().map(Vec::from_iter)
}

fn no_answer(limit: Duration) -> Error {
    Error::other(Unresolved::NoAnswer(limit))
}

/// Wraps an error in [`Unresolved::Failed`] if it means that the name does not resolve.
fn mark_if_unresolved(error: Error) -> Error {
    // The resolver's own answers have no errno. An error with an errno, such as EMFILE, says nothing about the name,
    // and neither does a malformed address. Both are returned unchanged.
    if error.raw_os_error().is_some() || error.kind() == ErrorKind::InvalidInput {
        return error;
    }
    Error::other(Unresolved::Failed(error.to_string()))
}

/// The right to run one lookup of a name.
struct Turn<'a> {
    address: &'a str,
}

impl<'a> Turn<'a> {
    /// Waits until fewer than [`MAX_RUNNING`] lookups of the name run. Returns `None` if that takes longer than `limit`.
    fn take(address: &'a str, limit: Duration) -> Option<Turn<'a>> {
        let deadline = Instant::now() + limit;
        let mut counts = lock_running();
        while counts.get(address).is_some_and(|count| *count >= MAX_RUNNING) {
            let left = deadline.checked_duration_since(Instant::now())?;
            counts = TURN_ENDED.wait_timeout(counts, left).unwrap_or_else(PoisonError::into_inner).0;
        }

        *counts.entry(address.to_owned()).or_default() += 1;
        Some(Turn { address })
    }
}

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        let mut counts = lock_running();
        match counts.get_mut(self.address) {
            Some(count) if *count > 1 => *count -= 1,
            _ => drop(counts.remove(self.address)),
        }
        TURN_ENDED.notify_all();
    }
}

fn lock_running() -> MutexGuard<'static, BTreeMap<String, usize>> {
    RUNNING.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;

    const LONG: Duration = Duration::from_secs(60);

    fn hang(_: &str) -> Result<Vec<SocketAddr>> {
        loop {
            std::thread::park();
        }
    }

    async fn request_error(ask: Ask, limit: Duration) -> reqwest::Error {
        let builder = crate::http::builder().no_proxy().connect_timeout(LONG);
        let http = builder.dns_resolver(Arc::new(Resolver { ask, limit })).build().unwrap();
        http.get("http://node.invalid:1/").send().await.unwrap_err()
    }

    #[tokio::test]
    async fn a_request_shows_by_its_type_that_the_name_server_hangs_or_refuses() {
        let hung = request_error(hang, Duration::from_millis(1)).await;
        assert!(matches!(Unresolved::behind(&hung), Some(Unresolved::NoAnswer(_))), "{hung:?}");

        let refused = request_error(|_| Err(Error::other("no such name")), LONG).await;
        assert_eq!(Unresolved::behind(&refused).unwrap().to_string(), "no such name");

        let out_of_files = request_error(|_| Err(Error::from_raw_os_error(24)), LONG).await;
        assert!(Unresolved::behind(&out_of_files).is_none(), "{out_of_files:?}");
    }

    #[tokio::test]
    async fn an_address_needs_no_name_server() {
        assert_eq!(lookup_with(hang, "[::1]:7", LONG).await.unwrap(), ["[::1]:7".parse().unwrap()]);
    }

    #[test]
    fn lookups_that_hang_are_bounded_and_delay_no_other_name() {
        let turns = Vec::from_iter((0..MAX_RUNNING).map(|_| Turn::take("stuck:1", LONG).unwrap()));
        assert!(Turn::take("stuck:1", Duration::ZERO).is_none());
        assert!(Turn::take("other:1", Duration::ZERO).is_some());

        drop(turns);
        assert!(!lock_running().contains_key("stuck:1"));
    }
}
