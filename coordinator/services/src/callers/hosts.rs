//! PURE. The addresses from which this node has accepted workers and recovery daemons.
//!
//! They are saved, because a new certificate or secret often takes effect at a restart. After that restart, no worker
//! gets far enough to say who it is.

use api::condition::Program;
use std::collections::BTreeMap;
use std::net::IpAddr;

/// Beyond this many addresses, the one that has been silent longest is forgotten.
const MAX_HOSTS: usize = 16_384;

#[derive(Debug, Default)]
pub(super) struct Hosts {
    /// The value of `calls` at each address's last call.
    last_calls: BTreeMap<(Program, IpAddr), u64>,
    /// The worker that has called last from each of those addresses. This is not saved.
    worker_ids: BTreeMap<IpAddr, String>,
    calls: u64,
    has_changed: bool,
}

impl Hosts {
    /// Damaged content counts as an empty list.
    pub(super) fn decode(saved: &[u8]) -> Hosts {
        let hosts: Vec<(Program, IpAddr)> = serde_json::from_slice(saved).unwrap_or_default();
        let last_calls = hosts.into_iter().take(MAX_HOSTS).map(|host| (host, 0)).collect();
        Hosts { last_calls, ..Hosts::default() }
    }

    /// The content to save, if an address was added since the last call.
    pub(super) fn encode_if_changed(&mut self) -> Option<Vec<u8>> {
        if !std::mem::take(&mut self.has_changed) {
            return None;
        }
        serde_json::to_vec(&Vec::from_iter(self.last_calls.keys())).ok()
    }

    pub(super) fn contains(&self, program: Program, host: IpAddr) -> bool {
        self.last_calls.contains_key(&(program, host))
    }

    pub(super) fn worker_at(&self, host: IpAddr) -> Option<&String> {
        self.worker_ids.get(&host)
    }

    pub(super) fn note_worker(&mut self, host: IpAddr, worker_id: &str) {
        if self.worker_at(host).is_none_or(|known| known != worker_id) {
            self.worker_ids.insert(host, worker_id.to_owned());
        }
    }

    pub(super) fn note(&mut self, program: Program, host: IpAddr) {
        self.calls += 1;
        self.has_changed |= self.last_calls.insert((program, host), self.calls).is_none();

        if self.last_calls.len() > MAX_HOSTS
            && let Some((&longest_silent, _)) = self.last_calls.iter().min_by_key(|(_, call)| **call)
        {
            self.last_calls.remove(&longest_silent);
            self.worker_ids.remove(&longest_silent.1);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_addresses_that_called_last_outlast_a_restart() {
        let host = |number: usize| IpAddr::from((number as u32).to_be_bytes());
        let mut hosts = Hosts::decode(b"damaged");
        for number in (0..MAX_HOSTS).chain([0, MAX_HOSTS]) {
            hosts.note(Program::Worker, host(number));
        }

        let mut restarted = Hosts::decode(&hosts.encode_if_changed().unwrap());
        assert!(restarted.contains(Program::Worker, host(0)));
        assert!(!restarted.contains(Program::Worker, host(1)));
        assert!(!restarted.contains(Program::Daemon, host(0)));

        restarted.note(Program::Worker, host(0));
        assert_eq!(restarted.encode_if_changed(), None);
    }
}
