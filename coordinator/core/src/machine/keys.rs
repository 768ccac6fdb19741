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

/// The reply to a request, in the form in which it is remembered. Only the replies to successful writes have this form.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
enum Answer {
    Submitted(u64),
    Task(TaskState),
    Retried { count: u64, more: bool },
}

impl Answer {
    /// Returns `None` for a reply that is not remembered, such as a refusal.
    fn of(reply: &Reply) -> Option<Answer> {
        match reply {
            Reply::Submitted { created } => Some(Answer::Submitted(*created as u64)),
            Reply::Task { state } => Some(Answer::Task(*state)),
            Reply::Retried { count, more } => Some(Answer::Retried { count: *count as u64, more: *more }),
            _ => None,
        }
    }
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

    /// The reply to a repetition of this request.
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
        request: &RequestKey,
        write: &KeyedWrite,
        at: Stamp,
        effects: &mut Vec<Effect>,
    ) -> Reply {
        if let Some(reply) = self.reply_to_known_key(request, at) {
            return reply;
        }
        if !self.has_room_for_key(at) {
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
        if let Some(answer) = Answer::of(&reply) {
            self.remember_request(index, request, answer, at);
        }
        reply
    }

    /// Answers a request whose key was used before. Returns `None` if the key is new, or has expired.
    fn reply_to_known_key(&self, request: &RequestKey, at: Stamp) -> Option<Reply> {
        let done = self.keys.done.get(&request.key)?;
        if self.key_has_expired(done.done_log_ms, at.log_ms) {
            return None;
        }
        if done.request_hash == request.request_hash {
            return Some(done.reply());
        }

        let detail = format!(
            "Idempotency-Key `{}` was used for another request, at index {}; use a new key for a new request",
            request.key, done.index
        );
        Some(refused(ErrorCode::IdempotencyKeyReused, detail))
    }

    /// Whether one more key stays within the limit on the number of keys.
    fn has_room_for_key(&self, at: Stamp) -> bool {
        // Before `remember_request` adds a key, it removes up to `MAX_FORGOTTEN` expired keys. So those don't count.
        let oldest = self.keys.order.iter().take(MAX_FORGOTTEN);
        let removable =
            oldest.filter(|(done_log_ms, _)| self.key_has_expired(*done_log_ms, at.log_ms)).count();
        let remaining = (self.keys.done.len() - removable) as u64;
        remaining < self.limits.request_keys
    }

    /// Removes expired keys, and then remembers the request that was done at this log index.
    fn remember_request(&mut self, index: u64, request: &RequestKey, answer: Answer, at: Stamp) {
        self.forget_keys(at);
        // The key may have been used before, and have expired. `forget_keys` misses it if too many older keys have
        // expired too, so remove it by name.
        self.forget_key(&request.key);

        let done = DoneRequest {
            request_hash: request.request_hash,
            salt: request.salt,
            index,
            done_log_ms: at.log_ms,
            answer,
        };
        let hash = self.keys.insert(&request.key, done);
        self.records_hash = self.records_hash.wrapping_add(hash);
    }

    fn forget_key(&mut self, key: &str) {
        if let Some(hash) = self.keys.remove(key) {
            self.records_hash = self.records_hash.wrapping_sub(hash);
        }
    }

    /// Removes up to [`MAX_FORGOTTEN`] expired keys, the oldest first.
    pub(super) fn forget_keys(&mut self, at: Stamp) {
        for _ in 0..MAX_FORGOTTEN {
            let Some(key) = self.oldest_expired_key(at.log_ms).map(str::to_owned) else { return };
            self.forget_key(&key);
        }
    }

    /// Whether `forget_keys` would remove a key at this log time.
    pub(super) fn has_expired_key(&self, log_ms: u64) -> bool {
        self.oldest_expired_key(log_ms).is_some()
    }

    fn oldest_expired_key(&self, log_ms: u64) -> Option<&str> {
        let (done_log_ms, key) = self.keys.order.first()?;
        self.key_has_expired(*done_log_ms, log_ms).then_some(key.as_str())
    }

    /// Whether the key of a request that was done at `done_log_ms` has expired by `now_log_ms`.
    fn key_has_expired(&self, done_log_ms: u64, now_log_ms: u64) -> bool {
        done_log_ms < now_log_ms.saturating_sub(self.limits.request_key_ttl_ms)
    }

    /// How many idempotency keys are remembered.
    pub fn request_keys(&self) -> usize {
        self.keys.done.len()
    }
}
