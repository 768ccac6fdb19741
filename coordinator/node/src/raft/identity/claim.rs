//! Which identity a process runs with, readable from outside while the process is frozen.
//!
//! The process keeps an empty, anonymous file open whose name is a hash of its node id, incarnation and boot
//! counter. `/proc` shows that name, so a check can tell that `identity.json` was replaced with another node's
//! or with an older copy, which the peers would refuse after a restart.

use super::IdentityFile;
use rustix::fs::{MemfdFlags, memfd_create};
use std::os::fd::OwnedFd;
use std::path::Path;
use xxhash_rust::xxh3::xxh3_64;

const PREFIX: &str = "holdfast-identity-";

/// The name that stands for an identity, and the open file if this process has published it.
#[derive(Debug, Default)]
pub struct Claim {
    name: String,
    file: Option<OwnedFd>,
}

impl Claim {
    /// Computes the name for this identity, without opening a file.
    pub(super) fn for_identity(stored: &IdentityFile) -> Claim {
        let text = format!("{} {} {}", stored.node_id, stored.incarnation, stored.boot_counter);
        Claim { name: format!("{PREFIX}{:016x}", xxh3_64(text.as_bytes())), file: None }
    }

    /// Opens the anonymous file for this identity. A failure is ignored: it only keeps an outside check from noticing
    /// a replaced `identity.json`.
    pub(super) fn publish(&mut self, stored: &IdentityFile) {
        let Claim { name, .. } = Claim::for_identity(stored);
        if name != self.name || self.file.is_none() {
            *self = Claim { file: memfd_create(&name, MemfdFlags::CLOEXEC).ok(), name };
        }
    }

    /// Whether a process's open file, as `/proc` names it, is the claim to a different identity.
    pub fn contradicts(&self, open_file: &Path) -> bool {
        let name = open_file.to_str().and_then(|path| path.strip_prefix("/memfd:"));
        name.is_some_and(|name| name.starts_with(PREFIX) && name != self.name)
    }
}
