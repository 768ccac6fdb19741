//! The results of this process's checks, which are published together with its conditions.
//!
//! A *safeguard* is a precaution against failures, such as backups or the start after a reboot. A *check* says whether
//! one safeguard works for one *subject*, such as a program or a unit.
//!
//! A failed check is visible at once. It may also raise a [condition](crate::condition), which becomes an incident once
//! it has lasted for [`Reason::patience`].
//!
//! An *expiry* is a check that says when a credential, such as a token or a certificate, runs out. It is published only
//! while the credential is in use, and raises no condition. An expiry can't fail, so its answer has another meaning:
//! it tells observers whether the expiry is planned.
//!
//! Invariant: all checks are in one global list, which is locked only to copy a check in or out. So neither a request
//! nor a repair waits for a check to run.

pub mod backup_timer;
pub mod calls;
pub mod files;
pub mod reboot;

use crate::condition::Reason;
use crate::secrets::without_credentials;
use api::protection::{Answer, Check, MAX_CHECKS, Safeguard};
use jiff::Timestamp;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

/// How many credentials are listed. Those that expire first are kept.
const MAX_EXPIRIES: usize = 6;

/// The time between two rounds of a program's checks.
pub const INTERVAL: Duration = Duration::from_secs(5);

/// The checks of this process.
struct List {
    /// The latest result for each safeguard and subject.
    results: Vec<CheckResult>,
    /// At most one expiry for each credential's name, the earliest first.
    expiries: Vec<Expiry>,
}

struct CheckResult {
    check: Check,
    /// The reason of the condition that the check has raised, if it has raised one.
    raised: Option<Reason>,
}

struct Expiry {
    /// The check to publish. Its `subject` is the credential's name.
    check: Check,
    in_use_until: Instant,
}

impl Expiry {
    fn is_in_use(&self, now: Instant) -> bool {
        now < self.in_use_until
    }
}

/// When the credential of an expiry's check runs out.
fn expires_at(check: &Check) -> Option<Timestamp> {
    check.at
}

/// Whether a credential is meant to run out soon.
#[derive(Clone, Copy)]
enum ExpiryKind {
    /// The credential is meant to last, so observers open an incident when its end is near.
    Unplanned,
    /// The credential was issued for a short time, so its end needs no incident.
    Planned,
}

impl ExpiryKind {
    /// How a check encodes this kind for observers. A check has no field for the kind, so its answer carries it.
    fn as_answer(self) -> Answer {
        match self {
            ExpiryKind::Unplanned => Answer::Yes,
            ExpiryKind::Planned => Answer::No,
        }
    }
}

impl List {
    const fn new() -> List {
        List { results: Vec::new(), expiries: Vec::new() }
    }

    /// Adds a credential's expiry to the list. The credential counts as in use until `now + in_use_for`, and is then
    /// dropped. If two credentials in use have the same name, the list keeps the one that expires first.
    fn add_expiry(&mut self, check: Check, now: Instant, in_use_for: Duration) {
        self.expiries.retain(|old| old.is_in_use(now));

        let has_same_name = |old: &Expiry| old.check.subject == check.subject;
        if self.expiries.iter().any(|old| has_same_name(old) && expires_at(&old.check) < expires_at(&check)) {
            return;
        }
        self.expiries.retain(|old| !has_same_name(old));

        self.expiries.push(Expiry { check, in_use_until: now + in_use_for });
        self.expiries.sort_by_key(|expiry| (expires_at(&expiry.check), expiry.check.subject.clone()));
        self.expiries.truncate(MAX_EXPIRIES);
    }

    /// The checks and the expiries of the credentials in use. Failed checks and planned expiries come first.
    fn published(&self, now: Instant) -> Vec<Check> {
        let expiries =
            self.expiries.iter().filter(|expiry| expiry.is_in_use(now)).map(|expiry| &expiry.check);
        let results = self.results.iter().map(|result| &result.check);
        let mut all = Vec::from_iter(expiries.chain(results));
        all.sort_by_key(|&check| (check.answer != Answer::No, check.safeguard, &check.subject));
        all.into_iter().take(MAX_CHECKS).cloned().collect()
    }
}

fn lock_list() -> MutexGuard<'static, List> {
    static LIST: Mutex<List> = Mutex::new(List::new());
    LIST.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The checks of this process. Failed checks and planned expiries come first.
pub fn current() -> Vec<Check> {
    let mut all = lock_list().published(Instant::now());
    // Cut each check's texts to one line of limited length.
    all.iter_mut().for_each(Check::bound);
    all
}

/// Publishes `check`, replacing any earlier check of the same safeguard and subject. While the check fails (its answer
/// is no), a condition with the reason `if_failed` is raised.
pub fn publish(mut check: Check, if_failed: impl Into<Option<Reason>>) {
    check.evidence = without_credentials(&check.evidence);
    let if_failed: Option<Reason> = if_failed.into();
    let reason = if check.answer == Answer::No { if_failed } else { None };
    let safeguard = check.safeguard;
    let subject = check.subject.clone();
    if let Some(reason) = reason {
        reason.about(condition_subject(safeguard, &subject)).raise_quietly(&check.evidence, &check.remedy);
    }
    replace(safeguard, &subject, Some(CheckResult { check, raised: reason }));
}

/// Removes a check and ends its condition.
pub fn withdraw(safeguard: Safeguard, subject: &str) {
    replace(safeguard, subject, None);
}

/// Replaces or removes a check. If the old check had raised a condition that the new one doesn't, that condition ends.
fn replace(safeguard: Safeguard, subject: &str, new: Option<CheckResult>) {
    let new_reason = new.as_ref().and_then(|new| new.raised);
    let mut list = lock_list();
    let index =
        list.results.iter().position(|old| old.check.safeguard == safeguard && old.check.subject == subject);
    let old_reason = match index {
        Some(index) => list.results.swap_remove(index).raised,
        None => None,
    };
    list.results.extend(new);
    drop(list);

    if old_reason != new_reason
        && let Some(ended) = old_reason
    {
        ended.about(condition_subject(safeguard, subject)).clear();
    }
}

/// The subject of a check's condition. It includes the safeguard, because several safeguards of one subject can share a
/// reason.
fn condition_subject(safeguard: Safeguard, subject: &str) -> String {
    format!("{}: {subject}", safeguard.as_str())
}

/// The safeguard and the subject of the check that has raised a condition with this subject.
pub fn safeguard_of(condition_subject: &str) -> Option<(Safeguard, &str)> {
    let (name, subject) = condition_subject.split_once(": ")?;
    Some((serde_json::from_value(name.into()).ok()?, subject))
}

/// Publishes when a credential expires (`end_s`, in Unix seconds). The entry is dropped after `in_use_for`, unless
/// another call renews it.
pub fn publish_expiry(credential: &str, end_s: i64, remedy: &str, in_use_for: Duration) {
    add_expiry_check(credential, ExpiryKind::Unplanned, end_s, remedy, in_use_for);
}

/// Like [`publish_expiry`], for a credential that was issued for two weeks or less. Observers learn that the expiry
/// is planned, and open no incident for it.
pub fn publish_planned_expiry(credential: &str, end_s: i64, remedy: &str, in_use_for: Duration) {
    add_expiry_check(credential, ExpiryKind::Planned, end_s, remedy, in_use_for);
}

fn add_expiry_check(credential: &str, kind: ExpiryKind, end_s: i64, remedy: &str, in_use_for: Duration) {
    let expiry_time = Timestamp::from_second(end_s).unwrap_or(Timestamp::MAX);
    let check = Safeguard::Expiry.check(credential, kind.as_answer(), "").remedy(remedy).at(expiry_time);
    lock_list().add_expiry(check, Instant::now(), in_use_for);
}

/// Repeats checks until the process ends. They get their own thread, because a file may block its reader.
pub fn repeat(mut checks: impl FnMut() + Send + 'static) {
    let started = std::thread::Builder::new().name("checks".into()).spawn(move || {
        loop {
            checks();
            std::thread::sleep(INTERVAL);
        }
    });
    let failure = started.err().map(|error| format!("the safeguards can't be checked: {error}"));
    Reason::Impaired.about("checks").set(failure, "Raise the limit on threads, and restart the program.");
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_earliest_expiries_are_listed_while_their_credentials_are_in_use() {
        let (mut list, start) = (List::new(), Instant::now());
        let mut used = |name: i64, end: i64, second: u64| {
            let check =
                Safeguard::Expiry.check(name, Answer::Yes, "").at(Timestamp::from_second(end).unwrap());
            let now = start + Duration::from_secs(second);
            list.add_expiry(check, now, Duration::from_secs(30));
            Vec::from_iter(list.published(now).iter().map(|check| check.at.unwrap().as_second()))
        };
        assert_eq!(
            [used(0, 900, 0), used(0, 100, 1), used(0, 900, 30), used(0, 900, 31)],
            [[900], [100], [100], [900]]
        );
        for name in (2..100).rev() {
            used(name, name, 32);
        }
        assert_eq!(used(1, 1, 32), [1, 2, 3, 4, 5, 6]);
    }
}
