//! The config of a running node, which is reloaded on SIGHUP.
//!
//! A component that can apply new values while it runs registers a callback with [`Live::on_reload`]. Other components
//! keep the values that they started with, and [`Live::reload`] reports their changed keys as needing a restart.
//!
//! The config's *standing* is its status in the node's report: its file, and how the last reload went. *Drift* is a
//! difference between the running config and the config that a restart would load. A *fault* is an error that would
//! keep the node from starting.
//!
//! Invariant: if the reloaded config has a fault, nothing changes.

use crate::access::{Access, AccessError};
use crate::environment::Environment;
use crate::{Config, Grade, Reading, reload};
use api::cluster::{ConfigReload, ConfigStanding};
use jiff::Timestamp;
use parking_lot::{Mutex, RwLock};
use program::changes::files::{self, ConfigSource};
use program::checks::files::{Drift, can_be_reread};
use program::config::ConfigError;
use serde_json::{Map, Value};
use std::path::{Path, PathBuf};
use std::sync::Arc;

type ReloadCallback = Box<dyn Fn(&Config) + Send + Sync>;

/// The running config. Cheap to clone.
#[derive(Clone)]
pub struct Live {
    shared: Arc<Shared>,
}

struct Shared {
    path: Option<PathBuf>,
    environment: Environment,
    config: RwLock<Arc<Config>>,
    callbacks: Mutex<Vec<ReloadCallback>>,
    standing: Mutex<ConfigStanding>,
}

impl Live {
    /// Wraps a config that was read from the file at `path` and from `environment`.
    pub fn new(config: Config, path: Option<PathBuf>, environment: Environment) -> Live {
        let standing = ConfigStanding {
            file: path.as_ref().map(|path| path.display().to_string()),
            loaded_at: Some(Timestamp::now()),
            zone: config.zone.clone(),
            ..ConfigStanding::default()
        };
        Live {
            shared: Arc::new(Shared {
                path,
                environment,
                config: RwLock::new(Arc::new(config)),
                callbacks: Mutex::default(),
                standing: Mutex::new(standing),
            }),
        }
    }

    /// A config that never changes.
    pub fn fixed(config: Config) -> Live {
        Live::new(config, None, Environment::new())
    }

    /// The effective config.
    pub fn config(&self) -> Arc<Config> {
        self.shared.config.read().clone()
    }

    /// Calls `callback` with the effective config after every successful reload.
    pub fn on_reload(&self, callback: impl Fn(&Config) + Send + Sync + 'static) {
        self.shared.callbacks.lock().push(Box::new(callback));
    }

    /// Whether the file or the environment sets this key.
    pub fn is_set(&self, key: &str) -> bool {
        // A file that can't be read sets no keys.
        let mut ignored_warnings = Vec::new();
        let mut keys = match &self.shared.path {
            Some(path) => {
                program::config::read_with_warnings(path, &mut ignored_warnings).unwrap_or_default()
            }
            None => Map::new(),
        };
        self.add_environment(&mut keys);
        keys.contains_key(key)
    }

    /// Adds the keys that the environment sets to `keys`, where they override the file's values.
    fn add_environment(&self, keys: &mut Map<String, Value>) {
        let has_file = self.shared.path.is_some();
        let mut ignored_warnings = Vec::new();
        crate::environment::overlay(keys, &self.shared.environment, has_file, &mut ignored_warnings);
    }

    /// Reads the config, and the secret and certificate files that it names, as they are on disk. The node's journal
    /// (`program::changes`) compares the result with earlier results, to tell operators what has changed.
    pub fn readings(&self) -> Vec<program::changes::Reading> {
        files::config(&ConfigSource {
            file: self.shared.path.as_deref(),
            // The empty folder leaves the config's paths relative to the working directory.
            folder: Path::new(""),
            overlay: &|keys| self.add_environment(keys),
            open: &|path| std::fs::File::open(path),
        })
    }

    /// The config's status, for the report.
    pub fn standing(&self) -> ConfigStanding {
        self.shared.standing.lock().clone()
    }

    /// Returns the reason why a restart would fail with the config that is on disk, if there is one. Changes nothing.
    pub fn start_fault(&self) -> Option<String> {
        // Check a regular file or a missing file. Skip anything else, such as a pipe, which can be read only once.
        let path = self.shared.path.as_deref().filter(|path| path.is_file() || !path.exists())?;
        let Reading { config, faults, .. } = Config::read(Some(path), &self.shared.environment);
        let config = match config {
            Some(config) if faults.is_empty() => config,
            _ => return Some(describe_faults(path, &faults)),
        };

        let running = self.config();
        if config.node_id != running.node_id && config.data_dir == running.data_dir {
            return Some(format!("{} now has another `node_id` for the same data", path.display()));
        }

        for file in needed_paths(&config) {
            if let Err(error) = check_readable(file) {
                return Some(format!("can't read {}: {error}", file.display()));
            }
        }
        None
    }

    /// Loads the secrets and certificates that the node would have after a restart. Returns `None` if one of their
    /// files can't be read a second time, such as a pipe.
    pub fn next_access(&self) -> Result<Option<Access>, AccessError> {
        let next = self.read_from_disk().map_or_else(|| self.config(), Arc::new);
        if !needed_paths(&next).all(|file| can_be_reread(file) || file.is_dir()) {
            return Ok(None);
        }
        Access::from_config(&next).map(Some)
    }

    /// Reads the config that a restart would load. Returns `None` if there is no regular file, or it yields no config.
    fn read_from_disk(&self) -> Option<Config> {
        let path = self.shared.path.as_deref().filter(|path| path.is_file())?;
        Config::read(Some(path), &self.shared.environment).config
    }

    /// Returns how the node would differ after a restart. Changes nothing.
    ///
    /// `access` has the secrets that the node uses at present. Of several differences, a serious one is returned first.
    pub fn drift(&self, access: &Access) -> Option<Drift> {
        let running = self.config();
        let Some(next) = self.read_from_disk() else {
            // There is no config to compare with, but the secret files may have changed all the same.
            return access.drift(&running);
        };
        if next.data_dir != running.data_dir {
            return Some(Drift::Harmful(format!("another `data_dir`, {}", next.data_dir.display())));
        }
        if let Some(drift) = access.drift(&next) {
            return Some(drift);
        }

        let (_, changes) = reload::merge(&running, &next);
        let changed_keys = [changes.restart, changes.live].concat().join("`, `");
        (!changed_keys.is_empty()).then(|| Drift::Pending(format!("`{changed_keys}`")))
    }

    /// Reads the config again, applies the keys that can change without a restart, and returns the outcome.
    pub fn reload(&self) -> ConfigReload {
        let Reading { config, faults, remarks } =
            Config::read(self.shared.path.as_deref(), &self.shared.environment);
        let outcome = match config {
            Some(fresh) if faults.is_empty() => {
                let outcome = self.apply(&fresh);
                let warnings = remarks.iter().filter(|remark| remark.grade == Grade::Warning);
                warnings.for_each(|remark| program::passing!(warn, "{remark}"));
                outcome
            }
            _ => log_refused_reload(&faults),
        };

        let mut standing = self.shared.standing.lock();
        standing.reloads += 1;
        standing.zone = self.config().zone.clone();
        standing.last_reload = Some(outcome.clone());
        outcome
    }

    /// Applies the keys of `fresh` that can change without a restart, and calls the callbacks.
    fn apply(&self, fresh: &Config) -> ConfigReload {
        let (merged, changes) = reload::merge(&self.config(), fresh);
        *self.shared.config.write() = Arc::new(merged.clone());
        self.shared.callbacks.lock().iter().for_each(|callback| callback(&merged));

        if changes.live.is_empty() && changes.restart.is_empty() {
            tracing::info!("reloaded the config; nothing has changed");
        } else {
            tracing::info!(applied = changes.live.join(", "), "reloaded the config");
        }
        if !changes.restart.is_empty() {
            let keys = changes.restart.join(", ");
            program::passing!(warn, keys, "these keys have changed, but take effect only after a restart");
        }

        let names = |keys: Vec<&str>| keys.into_iter().map(str::to_owned).collect();
        ConfigReload {
            at: Timestamp::now(),
            applied: names(changes.live),
            needs_restart: names(changes.restart),
            faults: Vec::new(),
        }
    }
}

/// The paths of the files without which a node with this config can't start.
fn needed_paths(config: &Config) -> impl Iterator<Item = &Path> {
    config.needed_files().into_iter().filter_map(|(_, file)| file)
}

/// Fails if nothing exists at `path`, or if it is a regular file that can't be opened. Other kinds of files are not
/// opened, because opening a pipe could block.
fn check_readable(path: &Path) -> std::io::Result<()> {
    if std::fs::metadata(path)?.is_file() {
        std::fs::File::open(path)?;
    }
    Ok(())
}

/// Joins the faults of the config file at `path` into one message. Puts the path in front, unless a fault names it.
fn describe_faults(path: &Path, faults: &[ConfigError]) -> String {
    let message = faults.iter().map(ToString::to_string).collect::<Vec<_>>().join("; ");
    let path = path.display().to_string();
    if message.contains(&path) { message } else { format!("{path}: {message}") }
}

/// Logs the faults of a reloaded config, and returns the outcome of that reload.
fn log_refused_reload(faults: &[ConfigError]) -> ConfigReload {
    let faults: Vec<String> = faults.iter().map(ToString::to_string).collect();
    program::diagnosed!(
        "HoldfastWouldNotStart",
        error,
        faults = faults.join("; "),
        "the reloaded config has errors; nothing was changed"
    );
    ConfigReload { at: Timestamp::now(), applied: Vec::new(), needs_restart: Vec::new(), faults }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;
    use std::sync::atomic::{AtomicU64, Ordering};

    #[test]
    fn a_reload_is_followed_and_a_faulty_one_changes_nothing() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let write = |threshold: u64, port: u16| {
            let config = json!({"node_id": "n", "host": "127.0.0.1", "data_dir": "/d", "enable_redundancy": false,
                "snapshot_threshold": threshold, "port": port});
            std::fs::write(file.path(), config.to_string()).unwrap();
        };
        write(1000, 8080);
        let (config, _) = Config::load(Some(file.path()), &Environment::new()).unwrap();
        let live = Live::new(config, Some(file.path().to_owned()), Environment::new());
        let seen = Arc::new(AtomicU64::new(0));
        let callback = seen.clone();
        live.on_reload(move |config| callback.store(config.snapshot_threshold, Ordering::Relaxed));

        write(2000, 8081);
        let outcome = live.reload();
        assert_eq!(outcome.applied, ["snapshot_threshold"]);
        assert_eq!(outcome.needs_restart, ["port"]);
        assert_eq!((seen.load(Ordering::Relaxed), live.config().snapshot_threshold), (2000, 2000));
        assert_eq!(live.config().port, 8080);

        write(0, 8080);
        let outcome = live.reload();
        assert!(outcome.faults[0].contains("snapshot_threshold"), "{outcome:?}");
        assert_eq!(live.config().snapshot_threshold, 2000);
        assert_eq!(live.standing().reloads, 2);
        assert_eq!(live.standing().last_reload, Some(outcome));
    }
}
