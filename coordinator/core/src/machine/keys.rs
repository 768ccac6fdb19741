//! Idempotency keys: a request that was sent twice is done once.
//!
//! For each key, the machine remembers the request's hash and its reply. A key expires after `request_key_ttl_ms` of
//! log time. When the limit on the number of keys is reached, a request with a new key is refused, because forgetting
//! an old key early would let its request be applied twice.
//!
//! A request that was refused is not remembered: nothing was done, and it may succeed later.

use super::checksum::Canon;
use super::effect::Effect;
use super::tasks::state_index;
use super::{Machine, at_limit, refused};
use crate::command::{KeyedWrite, Reply, RequestKey, Stamp};
use api::ErrorCode;
use api::task::TaskState;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The maximum number of expired keys that one command removes, so that it does not block the machine for long.
const MAX_FORGOTTEN: usize = 1000;

/// The reply to a request, in the form in which it is remembered.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
enum Answer {
    Submitted(u64),
    Task(TaskState),
    Retried { count: u64, more: bool },
}

/// A request that was done.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct DoneRequest {
    request_hash: u128,
    /// The seed of the ids that were generated for the request.
    salt: u128,
    /// The log index of the request.
    index: u64,
    done_log_ms: u64,
    answer: Answer,
}

impl DoneRequest {
    pub(super) fn compute_hash(&self, key: &str) -> u128 {
        let mut canon = Canon::new(8);
        canon.text(key).u128(self.request_hash).u128(self.salt).u64(self.index).u64(self.done_log_ms);
        match &self.answer {
            Answer::Submitted(count) => canon.u8(0).u64(*count),
            Answer::Task(state) => canon.u8(1).u8(state_index(*state) as u8),
            Answer::Retried { count, more } => canon.u8(2).u64(*count).u8(u8::from(*more)),
        };
        canon.hash()
    }

    fn reply(&self) -> Reply {
        let reply = match &self.answer {
            Answer::Submitted(count) => Reply::Submitted { created: *count as usize },
            Answer::Task(state) => Reply::Task { state: *state },
            Answer::Retried { count, more } => Reply::Retried { count: *count as usize, more: *more },
        };
        Reply::Repeated { salt: self.salt, index: self.index, reply: Box::new(reply) }
    }
}

/// The keys that are remembered.
#[derive(Debug, Default)]
pub(super) struct Keys {
    done: BTreeMap<String, DoneRequest>,
    /// (log time of the request, key), the oldest first.
    order: BTreeSet<(u64, String)>,
}

impl Keys {
    /// Remembers a request, and returns its hash for the state's checksum.
    fn insert(&mut self, key: &str, done: DoneRequest) -> u128 {
        let hash = done.compute_hash(key);
        self.order.insert((done.done_log_ms, key.to_owned()));
        self.done.insert(key.to_owned(), done);
        hash
    }

    /// Forgets a request, and returns its hash for the state's checksum.
    fn remove(&mut self, key: &str) -> Option<u128> {
        let done = self.done.remove(key)?;
        self.order.remove(&(done.done_log_ms, key.to_owned()));
        Some(done.compute_hash(key))
    }

    /// The sum of the hashes of all remembered requests.
    pub(super) fn sum(&self) -> u128 {
        self.done.iter().map(|(key, done)| done.compute_hash(key)).fold(0, u128::wrapping_add)
    }

    /// The keys in the form in which a snapshot stores them.
    pub(super) fn to_body(&self) -> BTreeMap<String, DoneRequest> {
        self.done.clone()
    }

    pub(super) fn from_body(body: BTreeMap<String, DoneRequest>) -> Self {
        let order = body.iter().map(|(key, done)| (done.done_log_ms, key.clone())).collect();
        Keys { done: body, order }
    }
}

impl Machine {
    /// Applies a write and remembers its key. If the key is known, repeats the first reply instead.
    pub(super) fn keyed(
        &mut self,
        index: u64,
        key: &RequestKey,
        write: &KeyedWrite,
        at: Stamp,
        effects: &mut Vec<Effect>,
    ) -> Reply {
        let expired_before_ms = at.log_ms.saturating_sub(self.limits.request_key_ttl_ms);
        match self.keys.done.get(&key.key).filter(|done| done.done_log_ms >= expired_before_ms) {
            Some(done) if done.request_hash == key.request_hash => return done.reply(),
            Some(done) => {
                let detail = format!(
                    "Idempotency-Key `{}` was used for another request, at index {}; use a new key for a new request",
                    key.key, done.index
                );
                return refused(ErrorCode::IdempotencyKeyReused, detail);
            }
            None => {}
        }

        // Expired keys that `forget_keys` removes below don't count against the limit.
        let expired = self
            .keys
            .order
            .iter()
            .take(MAX_FORGOTTEN)
            .filter(|(done_log_ms, _)| *done_log_ms < expired_before_ms)
            .count();
        if (self.keys.done.len() - expired) as u64 >= self.limits.request_keys {
            let detail = format!(
                "the limit of {} idempotency keys is reached (setting request_keys); wait, or send the request without a key",
                self.keys.done.len()
            );
            return at_limit("request_keys", self.limits.request_keys, detail);
        }

        let reply = match write {
            KeyedWrite::Submit { tasks } => self.submit(tasks, at, effects),
            KeyedWrite::Retry { task_id } => self.retry(task_id, at, effects),
            KeyedWrite::RetryMany { filter } => self.retry_many(filter, at, effects),
        };
        let answer = match &reply {
            Reply::Submitted { created } => Answer::Submitted(*created as u64),
            Reply::Task { state } => Answer::Task(*state),
            Reply::Retried { count, more } => Answer::Retried { count: *count as u64, more: *more },
            _ => return reply,
        };

        // Also remove this key by name: it may have an expired entry that `forget_keys` did not reach within its bound.
        self.forget_keys(at);
        self.forget_key(&key.key);
        let done = DoneRequest {
            request_hash: key.request_hash,
            salt: key.salt,
            index,
            done_log_ms: at.log_ms,
            answer,
        };
        let hash = self.keys.insert(&key.key, done);
        self.records_hash = self.records_hash.wrapping_add(hash);
        reply
    }

    fn forget_key(&mut self, key: &str) {
        if let Some(hash) = self.keys.remove(key) {
            self.records_hash = self.records_hash.wrapping_sub(hash);
        }
    }

    /// Removes up to [`MAX_FORGOTTEN`] expired keys, the oldest first.
    pub(super) fn forget_keys(&mut self, at: Stamp) {
        for _ in 0..MAX_FORGOTTEN {
            match self.keys.order.first() {
                Some((_, key)) if self.key_is_due(at.log_ms) => {
                    let key = key.clone();
                    self.forget_key(&key);
                }
                _ => return,
            }
        }
    }

    /// Whether the oldest key has expired.
    pub(super) fn key_is_due(&self, log_ms: u64) -> bool {
        let expired_before_ms = log_ms.saturating_sub(self.limits.request_key_ttl_ms);
        self.keys.order.first().is_some_and(|(done_log_ms, _)| *done_log_ms < expired_before_ms)
    }

    /// How many idempotency keys are remembered.
    pub fn request_keys(&self) -> usize {
        self.keys.done.len()
    }
}
