//! IO: the names under which a program is reached.
//!
//! Any web site can point its own name at our address, and a browser then lets that site read our answers (DNS
//! rebinding). So a name is accepted only if the config lists it or it is this machine's name. DNS is never asked,
//! because such a site controls the answer.

use parking_lot::Mutex;
use program::machine::{self, plain_name as plain};
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::{Duration, Instant};

/// A booting machine may get its name late, so an unknown name is looked up again after this interval.
const REREAD: Duration = Duration::from_secs(1);

/// The host names under which this program may be reached. IP addresses are always allowed, and are not listed here.
#[derive(Debug, Default)]
pub struct Names {
    cache: Mutex<NameCache>,
}

#[derive(Debug, Default)]
struct NameCache {
    /// The names from the config.
    configured: Vec<String>,
    /// Every accepted name, including the short forms.
    all: BTreeSet<String>,
    /// When this machine's names were last read.
    read_at: Option<Instant>,
}

impl Names {
    /// Accepts the `configured` names, `localhost`, and this machine's own names.
    pub fn new<T: AsRef<str>>(configured: impl IntoIterator<Item = T>) -> Names {
        let names = Names::default();
        names.set(configured);
        names
    }

    /// Replaces the configured names.
    pub fn set<T: AsRef<str>>(&self, configured: impl IntoIterator<Item = T>) {
        let mut cache = self.cache.lock();
        cache.configured = configured.into_iter().map(|name| plain(name.as_ref())).collect();
        cache.rebuild();
    }

    /// True if `name` is one of the names. Case and a trailing dot are ignored.
    pub fn has(&self, name: &str) -> bool {
        let name = plain(name);
        let mut cache = self.cache.lock();
        if !cache.all.contains(&name) && cache.read_at.is_none_or(|at| at.elapsed() >= REREAD) {
            cache.rebuild();
        }
        cache.all.contains(&name)
    }
}

impl NameCache {
    /// Reads this machine's names, and computes `all` from them and the configured names.
    fn rebuild(&mut self) {
        let names = self.configured.iter().cloned().chain(machine::names());
        let mut all = BTreeSet::from(["localhost".to_owned()]);
        for name in names.filter(|name| !name.is_empty() && name.parse::<IpAddr>().is_err()) {
            let (short, domain) = name.split_once('.').unwrap_or((&name, ""));
            // For `node-1.holdfast.svc`, also accept `node-1`, `holdfast.svc` and `holdfast`. In Kubernetes, the domain
            // of the nodes' names is the name of their headless Service. This admits no outsider: a domain's owner
            // already controls the names in it, and a name without dots belongs to no web site.
            all.extend([short, domain, domain.split('.').next().unwrap_or_default()].map(str::to_owned));
            all.insert(name);
        }
        all.remove("");
        self.all = all;
        self.read_at = Some(Instant::now());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_counts_in_any_case_with_its_dot_without_its_domain_and_so_does_the_domain() {
        let names = Names::new(["Node1.Example.com.", "10.0.0.1"]);
        for own in
            ["node1.example.com", "NODE1.example.com.", "node1", "example.com", "localhost", "LocalHost."]
        {
            assert!(names.has(own), "{own}");
        }
        for other in ["evil.example", "node1.example", "com", "node1.example.com.evil.example", "10", "", "."]
        {
            assert!(!names.has(other), "{other}");
        }
        names.set(["coordinator-0.coordinator"]);
        assert!(names.has("coordinator") && !names.has("node1.example.com"));
    }
}
