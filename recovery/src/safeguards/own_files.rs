//! Checks whether a restart from the files on disk would give the daemon the settings that it runs with now.

use crate::config::LoadedConfig;
use crate::decide::policy::Policy;
use program::checks::files::{self, Drift, fingerprint_of_file};
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

/// The daemon's config files, as they were at its start and as they are on disk.
pub(super) struct OwnFiles {
    config_path: PathBuf,
    started_with: LoadedConfig,
    /// The fingerprint of `alerts.webhook_url_file`, which is read only at the start.
    webhook_fingerprint: Option<u64>,
    /// The config on disk. Loading it does DNS lookups, so it is loaded only when its fingerprint changes.
    on_disk: LoadedConfig,
    /// The fingerprint of the file from which `on_disk` was loaded.
    on_disk_fingerprint: Option<u64>,
}

fn fingerprint_of_webhook_file(loaded: &LoadedConfig) -> Option<u64> {
    fingerprint_of_file(loaded.config.alerts.webhook_url_file.as_deref()?)
}

impl OwnFiles {
    pub(super) fn new(config_path: &Path, loaded: &LoadedConfig) -> Self {
        OwnFiles {
            config_path: config_path.to_owned(),
            started_with: loaded.clone(),
            on_disk: loaded.clone(),
            on_disk_fingerprint: fingerprint_of_file(config_path),
            webhook_fingerprint: fingerprint_of_webhook_file(loaded),
        }
    }

    /// How the files on disk differ from the running settings, or why they can't be used. `policy` is the policy in
    /// force, which a reload may have changed since the start.
    pub(super) fn drift(&mut self, policy: Option<&Policy>) -> Option<Drift> {
        let fingerprint = fingerprint_of_file(&self.config_path);
        if fingerprint != self.on_disk_fingerprint {
            match LoadedConfig::read(&self.config_path) {
                Ok(loaded) => {
                    self.on_disk = loaded;
                    self.on_disk_fingerprint = fingerprint;
                }
                Err(error) => return Some(Drift::Broken(error.to_string())),
            }
        }

        // `fixed` holds the settings that a reload does not change.
        let old = &self.started_with.fixed;
        let new = &self.on_disk;
        let keys = old.keys().chain(new.fixed.keys()).filter(|key| old.get(*key) != new.fixed.get(*key));
        let mut changed = BTreeSet::from_iter(keys.map(|key| format!("`{key}`")));
        changed.extend((policy != Some(&new.policy)).then(|| "its policy".to_owned()));
        changed.extend(
            (fingerprint_of_webhook_file(new) != self.webhook_fingerprint)
                .then(|| "`alerts.webhook_url_file`".to_owned()),
        );

        let pending = (!changed.is_empty()).then(|| Drift::Pending(Vec::from_iter(changed).join(", ")));
        files::unusable(new.config.needed_files()).or(pending)
    }
}
