//! Verifies passwords with argon2id. That hash is slow by design, so the attempts to log in are limited.
//!
//! At most [`PARALLEL`] passwords are verified at once, on blocking threads, and a few more logins may wait. Further
//! logins are refused at once, so that a flood can't take threads that the program needs. Each running or waiting login
//! takes a *slot*. One address may have at most half of the slots, so that it can't lock out other addresses.
//!
//! After [`FREE_FAILURES`] failures in a row for one user name from one address, that pair is refused for a while,
//! whatever the password. The pause doubles with each further failure. The user can still log in from other addresses.
//! An attempt counts as failed until it succeeds, so a client gains nothing by sending many attempts at once or by
//! disconnecting.
//!
//! A login with an unknown user name takes as long as one with a known name, so its time reveals no names.

use argon2::Argon2;
use argon2::password_hash::phc::PasswordHash;
use argon2::password_hash::{PasswordHasher, PasswordVerifier};
use parking_lot::Mutex;
use std::collections::HashMap;
use std::net::{IpAddr, Ipv6Addr};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::Semaphore;

/// The most passwords that are verified at once.
pub const PARALLEL: usize = 2;
/// The most logins that may run or wait.
const MAX_LOGINS: usize = 16;
/// The most logins from one address that may run or wait.
const MAX_FROM_ONE: usize = MAX_LOGINS / 2;
/// How many logins may fail in a row before the first pause.
pub const FREE_FAILURES: u32 = 5;
/// The pause after [`FREE_FAILURES`] failures. It doubles with each further failure.
const FIRST_PAUSE: Duration = Duration::from_secs(2);
const LONGEST_PAUSE: Duration = Duration::from_secs(60);
/// The most pairs of user name and address whose failures are remembered.
const MAX_REMEMBERED: usize = 1024;
/// The longest name that is looked up.
const MAX_NAME_BYTES: usize = 256;
/// The longest password that is hashed.
pub const MAX_PASSWORD_BYTES: usize = 1024;

/// Why a login failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum LoginError {
    /// The name or the password is wrong. The error does not reveal which.
    #[error("the name or the password is wrong")]
    Wrong,
    /// This name has failed too often from this address, and is refused until `wait` has passed.
    #[error("too many failed logins under this name from your address; try again in {} s", .wait.as_secs().max(1))]
    Paused { wait: Duration },
    /// Too many logins at once.
    #[error("too many logins at once; try again")]
    Busy,
}

/// The users' passwords and the recent failures.
pub struct Passwords {
    /// The password hash of each user, by name.
    hashes: HashMap<String, String>,
    /// Verified in place of the hash of a user that does not exist.
    decoy: String,
    attempts: Arc<Mutex<Attempts>>,
    /// One permit for each of the [`PARALLEL`] verifications that may run.
    turns: Arc<Semaphore>,
}

impl Passwords {
    /// Creates a verifier from pairs of user name and password hash.
    pub fn new(users: impl IntoIterator<Item = (String, String)>) -> Passwords {
        let hashes: HashMap<_, _> = users.into_iter().collect();
        // The decoy takes as long to verify as a real hash, so the response time does not reveal which users exist.
        let decoy = hashes.values().next().cloned().unwrap_or_default();
        Passwords { hashes, decoy, attempts: Arc::default(), turns: Arc::new(Semaphore::new(PARALLEL)) }
    }

    /// Checks a user's password, within the limits on concurrent and failed logins.
    pub async fn check(&self, username: &str, password: String, from: IpAddr) -> Result<(), LoginError> {
        if username.len() > MAX_NAME_BYTES || password.len() > MAX_PASSWORD_BYTES {
            return Err(LoginError::Wrong);
        }

        let key = (username.to_owned(), network_of(from));
        let slot = Attempts::begin(&self.attempts, &key)?;
        let known = self.hashes.get(username).cloned();
        let is_known = known.is_some();
        let hash = known.unwrap_or_else(|| self.decoy.clone());

        let turn = Arc::clone(&self.turns).acquire_owned().await.map_err(|_| LoginError::Busy)?;
        let verification = tokio::task::spawn_blocking(move || {
            let verified = verify(&hash, &password);
            // Released only here: the work continues if the client disconnects, and must still count against the limits.
            drop((turn, slot));
            verified
        });

        let is_correct = verification.await.unwrap_or(false) && is_known;
        let failures = &mut self.attempts.lock().failures;
        if is_correct {
            failures.remove(&key);
            return Ok(());
        }
        // Restart the pause, so that it counts from the answer and not from the start of the attempt.
        if let Some(streak) = failures.get_mut(&key) {
            streak.last_at = Instant::now();
        }
        Err(LoginError::Wrong)
    }
}

fn verify(hash: &str, password: &str) -> bool {
    PasswordHash::new(hash)
        .is_ok_and(|hash| Argon2::default().verify_password(password.as_bytes(), &hash).is_ok())
}

/// The argon2id hash of a password, with a fresh salt.
pub fn hash(password: &str) -> Result<String, String> {
    if password.is_empty() {
        return Err("the password is empty".into());
    }
    if password.len() > MAX_PASSWORD_BYTES {
        return Err(format!("the password is longer than {MAX_PASSWORD_BYTES} bytes"));
    }
    Argon2::default()
        .hash_password(password.as_bytes())
        .map(|hash| hash.to_string())
        .map_err(|e| e.to_string())
}

/// True for a hash that [`hash`] could have made.
pub fn is_hash(text: &str) -> bool {
    text.starts_with("$argon2id$") && PasswordHash::new(text).is_ok()
}

/// The address under which logins are counted. For IPv6 that is the /64 network, because one host can choose any
/// address in it.
fn network_of(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(v6) => Ipv6Addr::from_bits(v6.to_bits() >> 64 << 64).into(),
        v4 => v4,
    }
}

/// A user name and the address that tried it.
type Key = (String, IpAddr);

/// The attempts of one [`Key`] since its last success.
#[derive(Debug, Clone, Copy)]
struct FailureStreak {
    count: u32,
    /// When the latest counted attempt began, or when its password turned out to be wrong. The pause starts here.
    last_at: Instant,
}

/// The failed and the unfinished attempts to log in.
#[derive(Debug, Default)]
struct Attempts {
    failures: HashMap<Key, FailureStreak>,
    /// How many logins of each key are running or waiting.
    running: HashMap<Key, usize>,
}

/// Counts one login as running or waiting, until it is dropped.
struct Slot {
    attempts: Arc<Mutex<Attempts>>,
    key: Key,
}

impl Drop for Slot {
    fn drop(&mut self) {
        let running = &mut self.attempts.lock().running;
        match running.get_mut(&self.key) {
            Some(count) if *count > 1 => *count -= 1,
            _ => drop(running.remove(&self.key)),
        }
    }
}

impl Attempts {
    /// Counts an attempt as failed and gives it a slot. Fails if the key is paused or no slot is free.
    fn begin(attempts: &Arc<Mutex<Attempts>>, key: &Key) -> Result<Slot, LoginError> {
        let now = Instant::now();
        let mut all = attempts.lock();
        if let Some(wait) = all.pause_of(key, now) {
            // While an attempt of this key is still being verified, it may yet succeed. So answer `Busy`, not `Paused`.
            let may_yet_succeed = all.running.contains_key(key);
            return Err(if may_yet_succeed { LoginError::Busy } else { LoginError::Paused { wait } });
        }

        let (_, address) = key;
        let same_address = all.running.iter().filter(|((_, from), _)| from == address);
        let logins_from_address: usize = same_address.map(|(_, count)| count).sum();
        if logins_from_address >= MAX_FROM_ONE || all.running.values().sum::<usize>() >= MAX_LOGINS {
            return Err(LoginError::Busy);
        }

        all.count_failure(key, now);
        *all.running.entry(key.clone()).or_default() += 1;
        Ok(Slot { attempts: Arc::clone(attempts), key: key.clone() })
    }

    /// How long this user name must still wait at this address, if it is paused.
    fn pause_of(&self, key: &Key, now: Instant) -> Option<Duration> {
        let FailureStreak { count, last_at } = *self.failures.get(key)?;
        let doublings = count.checked_sub(FREE_FAILURES)?;
        let pause = FIRST_PAUSE.saturating_mul(1 << doublings.min(10)).min(LONGEST_PAUSE);
        pause.checked_sub(now.saturating_duration_since(last_at)).filter(|left| !left.is_zero())
    }

    /// Counts one failure of `key`. If the table is full, another entry is evicted.
    fn count_failure(&mut self, key: &Key, now: Instant) {
        let mut inherited = 0;
        if self.failures.len() >= MAX_REMEMBERED && !self.failures.contains_key(key) {
            // Evict the entry with the fewest failures. Otherwise a flood of new names would erase the count of the
            // name that is under attack.
            let least = self
                .failures
                .iter()
                .min_by_key(|(_, streak)| (streak.count, streak.last_at))
                .map(|(key, _)| key.clone());
            // The new entry inherits the count of the evicted one. Otherwise a client could reset its own count, by
            // getting its entry evicted and then trying again.
            inherited = least.and_then(|key| self.failures.remove(&key)).map_or(0, |streak| streak.count);
        }
        let streak =
            self.failures.entry(key.clone()).or_insert(FailureStreak { count: inherited, last_at: now });
        streak.count = streak.count.saturating_add(1);
        streak.last_at = now;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn address(text: &str) -> IpAddr {
        text.parse().unwrap()
    }

    /// With a hash that costs little: a verification takes the costs from the hash.
    fn of_ann() -> Passwords {
        let costs = argon2::Params::new(8, 1, 1, None).unwrap();
        let cheap = Argon2::new(argon2::Algorithm::Argon2id, argon2::Version::V0x13, costs);
        Passwords::new([("ann".to_owned(), cheap.hash_password(b"right").unwrap().to_string())])
    }

    #[tokio::test]
    async fn only_the_right_password_of_a_known_name_counts() {
        let (passwords, here) = (of_ann(), address("192.0.2.1"));
        assert_eq!(passwords.check("ann", "right".into(), here).await, Ok(()));
        for (name, password) in [("ann", "wrong"), ("bob", "right"), ("ann", ""), ("", "")] {
            let checked = passwords.check(name, password.into(), here).await;
            assert_eq!(checked, Err(LoginError::Wrong), "{name}");
        }
        assert_eq!(passwords.check("ann", "x".repeat(2000), here).await, Err(LoginError::Wrong));
        let nobody = Passwords::new([]);
        assert_eq!(nobody.check("", String::new(), here).await, Err(LoginError::Wrong));
    }

    #[tokio::test]
    async fn a_stranger_locks_nobody_out_who_is_elsewhere() {
        let (passwords, stranger) = (of_ann(), address("192.0.2.66"));
        // All at once: what is not decided yet counts, too.
        let tries = (0..20).map(|_| passwords.check("ann", "wrong".into(), stranger));
        let ended = futures_util::future::join_all(tries).await;
        let hashed = ended.iter().filter(|end| **end == Err(LoginError::Wrong)).count();
        assert_eq!(hashed, FREE_FAILURES as usize, "{ended:?}");
        let right = |from| passwords.check("ann", "right".into(), from);
        assert!(matches!(right(stranger).await, Err(LoginError::Paused { .. })));
        assert_eq!(right(address("192.0.2.1")).await, Ok(()));
    }

    #[test]
    fn one_address_has_half_of_the_places() {
        let attempts = Arc::default();
        let begin = |name: usize, from| Attempts::begin(&attempts, &(name.to_string(), address(from)));
        let mut places: Vec<_> = (0..MAX_FROM_ONE).map(|name| begin(name, "192.0.2.66").unwrap()).collect();
        assert_eq!(begin(100, "192.0.2.66").err(), Some(LoginError::Busy));
        places.extend((0..MAX_FROM_ONE).map(|name| begin(name, "192.0.2.1").unwrap()));
        assert_eq!(begin(0, "192.0.2.2").err(), Some(LoginError::Busy), "all places are taken");
        drop(places);
        assert!(attempts.lock().running.is_empty());
        assert!(begin(0, "192.0.2.2").is_ok());
    }

    #[test]
    fn failures_in_a_row_cost_time() {
        let (ann, bob) = (("ann".to_owned(), address("::1")), ("bob".to_owned(), address("::1")));
        let mut attempts = Attempts::default();
        let begin = Instant::now();
        for _ in 0..FREE_FAILURES - 1 {
            attempts.count_failure(&ann, begin);
        }
        assert_eq!(attempts.pause_of(&ann, begin), None);
        attempts.count_failure(&ann, begin);
        assert_eq!(attempts.pause_of(&ann, begin), Some(FIRST_PAUSE));
        assert_eq!(attempts.pause_of(&bob, begin), None, "another name");
        assert_eq!(attempts.pause_of(&ann, begin + FIRST_PAUSE), None, "the pause is over");
        for _ in 0..20 {
            attempts.count_failure(&ann, begin);
        }
        assert_eq!(attempts.pause_of(&ann, begin), Some(LONGEST_PAUSE));
    }

    #[test]
    fn what_is_remembered_is_bounded_and_the_worst_stays() {
        let (mut attempts, begin) = (Attempts::default(), Instant::now());
        let worst = ("ann".to_owned(), address("192.0.2.66"));
        (0..2 * FREE_FAILURES).for_each(|_| attempts.count_failure(&worst, begin));
        for i in 0..3 * MAX_REMEMBERED {
            let key = (format!("name-{i}"), worst.1);
            attempts.count_failure(&key, begin + Duration::from_millis(i as u64));
        }
        assert_eq!(attempts.failures.len(), MAX_REMEMBERED);
        assert!(attempts.failures.contains_key(&worst));
        // Pushed out by others and back again: its count is no lower than theirs was.
        attempts.failures.remove(&worst);
        attempts
            .failures
            .insert(("one-more".into(), worst.1), FailureStreak { count: FREE_FAILURES, last_at: begin });
        attempts.failures.values_mut().for_each(|entry| entry.count = FREE_FAILURES);
        attempts.count_failure(&worst, begin);
        assert!(attempts.failures[&worst].count > FREE_FAILURES);
    }

    #[test]
    fn a_network_of_ipv6_counts_as_one_address() {
        assert_eq!(network_of(address("2001:db8::1")), network_of(address("2001:db8::ffff:2")));
        assert_ne!(network_of(address("2001:db8::1")), network_of(address("2001:db8:0:1::1")));
        assert_eq!(network_of(address("::ffff:192.0.2.1")), address("192.0.2.1"));
    }

    #[test]
    fn a_hash_is_argon2id_and_differs_each_time() {
        let (one, two) = (hash("secret").unwrap(), hash("secret").unwrap());
        assert!(is_hash(&one) && one != two && !is_hash("secret"));
        assert!(verify(&one, "secret") && !verify(&one, "Secret") && !verify("", "secret"));
        assert!(hash("").is_err());
    }
}
