//! Checksums that can be compared between nodes and cost nothing to keep.
//!
//! The state's checksum is a multiset hash: the wrapping sum of one 128-bit hash per record. A change subtracts the
//! record's old hash and adds its new hash, so the order of records never matters. The *log chain* is a second hash:
//! each applied entry is hashed together with the chain's previous value.
//!
//! Invariant: [`Canon`] writes a record's fields in a fixed order, and each field of variable size with its length, so
//! that two different records never give the same bytes.
//!
//! If code changes a record without updating the checksum, the scrub (a node's periodic check of its own data) and the
//! property tests notice, because they recompute the checksum from the records
//! ([`super::Machine::recompute_checksum`]).

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use xxhash_rust::xxh3::{Xxh3, xxh3_128};

/// Checksum and chain, remembered at one index.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Checkpoint {
    /// The index at which both were taken.
    pub index: u64,
    pub checksum: u128,
    /// The hash chain over the applied log.
    pub log_chain: u128,
}

/// Writes a record's canonical bytes.
pub struct Canon(Vec<u8>);

impl Canon {
    /// Begins a record; `tag` keeps the kinds of records apart.
    pub fn new(tag: u8) -> Self {
        let mut bytes = Vec::with_capacity(512);
        bytes.push(tag);
        Canon(bytes)
    }

    pub fn u8(&mut self, value: u8) -> &mut Self {
        self.0.push(value);
        self
    }

    /// Writes a number in little-endian order.
    pub fn u64(&mut self, value: u64) -> &mut Self {
        self.0.extend_from_slice(&value.to_le_bytes());
        self
    }

    /// Writes a signed number in little-endian order.
    pub fn i64(&mut self, value: i64) -> &mut Self {
        self.0.extend_from_slice(&value.to_le_bytes());
        self
    }

    /// Writes a hash in little-endian order.
    pub fn u128(&mut self, value: u128) -> &mut Self {
        self.0.extend_from_slice(&value.to_le_bytes());
        self
    }

    /// Writes a text's length, and then the text.
    pub fn text(&mut self, value: &str) -> &mut Self {
        self.u64(value.len() as u64);
        self.0.extend_from_slice(value.as_bytes());
        self
    }

    /// Writes 0 for `None`, or else 1 and the text.
    pub fn maybe_text(&mut self, value: Option<&str>) -> &mut Self {
        match value {
            None => self.u8(0),
            Some(text) => self.u8(1).text(text),
        }
    }

    /// Writes 0 for `None`, or else 1 and the number.
    pub fn maybe_i64(&mut self, value: Option<i64>) -> &mut Self {
        match value {
            None => self.u8(0),
            Some(number) => self.u8(1).i64(number),
        }
    }

    /// Writes the number of entries, and then each key and its text.
    pub fn texts(&mut self, map: &BTreeMap<String, String>) -> &mut Self {
        self.u64(map.len() as u64);
        for (key, value) in map {
            self.text(key).text(value);
        }
        self
    }

    /// Writes the number of entries, and then each key and its amount.
    pub fn amounts(&mut self, map: &BTreeMap<String, u64>) -> &mut Self {
        self.u64(map.len() as u64);
        for (key, value) in map {
            self.text(key).u64(*value);
        }
        self
    }

    /// The hash of what was written.
    pub fn hash(&self) -> u128 {
        xxh3_128(&self.0)
    }
}

/// Returns the log chain after this entry, given the chain before it.
pub fn chain(previous: u128, index: u64, term: u64, data: &[u8]) -> u128 {
    let mut hasher = Xxh3::new();
    hasher.update(&previous.to_le_bytes());
    hasher.update(&index.to_le_bytes());
    hasher.update(&term.to_le_bytes());
    hasher.update(data);
    hasher.digest128()
}

/// 32 hex digits.
pub fn hex(value: u128) -> String {
    format!("{value:032x}")
}
