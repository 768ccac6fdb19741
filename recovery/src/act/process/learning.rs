//! Finds out how to start a node where the config does not say it.
//!
//! The source is a *launch record*: the command, variables and user of the node's process. The daemon reads it from the
//! running process, or loads the one that an earlier daemon saved. The config decides how much of the record is used:
//!
//! - The process's Unix user and groups (`identity`) are always used.
//! - If the config names neither a type of actuator nor a unit (`learns_start_method`), the record also decides whether
//!   the daemon starts the node through a unit, directly, or not at all.
//! - If the node's config file is not given either (`learns_command`), the record also supplies the command, the working
//!   directory and the variables.

use super::{Lock, ProcessActuator};
use crate::act::launch_record::{self, LaunchRecord, Place};
use crate::act::{launch, processes};
use parking_lot::Mutex;

impl ProcessActuator {
    /// Reads how the node's running process was started.
    ///
    /// Returns `None` if no process runs. It also returns `None` if the process can't be inspected, but the config says
    /// how to start the node.
    pub fn read_launch_record(&self) -> Option<LaunchRecord> {
        let Lock::Held(pid) = self.test_lock() else { return None };

        let unseen =
            "its process can't be seen from here: it runs in a container, or belongs to another user";
        let inspected = match pid {
            Some(pid) => self.inspect_process(pid),
            None => Err(unseen.to_owned()),
        };

        if !self.spec.learns_start_method {
            // The config says how to start the node, so only the process's user and groups are kept.
            let identity = inspected.ok()?.identity;
            return Some(LaunchRecord { identity, ..Default::default() });
        }

        match inspected {
            Ok(record) => Some(record),
            // The process has ended in the meantime.
            Err(_) if pid.is_some_and(|pid| !processes::pid_is_alive(pid)) => None,
            // The daemon can't repeat the start, so it records the node as run by something else.
            Err(why) => Some(LaunchRecord::elsewhere(why)),
        }
    }

    /// Reads the launch record of the process `pid`.
    ///
    /// The record never starts the node as root if an untrusted user can write to the data directory, because that user
    /// could make any process of root look like the node.
    fn inspect_process(&self, pid: i32) -> Result<LaunchRecord, String> {
        let spec = &self.spec;
        let folder = &spec.data_dir;
        let mut record =
            launch_record::inspect_lock_holder(pid, folder, |unit| self.systemd.runs(unit, pid))?;

        let is_root = record.identity.as_ref().is_some_and(|identity| identity.uid == 0);
        if is_root && let Some(writer) = launch::foreign_writer(folder, &spec.trusted) {
            let daemon_repeats_command = spec.learns_command() && record.place == Place::Unmanaged;
            if daemon_repeats_command {
                return Err(format!(
                    "its process runs as root, and {writer} can change {}: start it as the owner of its data",
                    folder.display()
                ));
            }

            // A unit or the config supplies the command, so the record is still of use without its user. `owner`
            // repeats that user for earlier releases, so it must be removed too.
            record.identity = None;
            record.owner = None;
        }
        Ok(record)
    }

    /// An actuator that uses the launch record of an earlier daemon. Returns `None` if it would equal this actuator.
    pub fn with_saved_record(&self) -> Option<ProcessActuator> {
        let node = &self.spec.node;
        let runs_as = |unit: &str, user: &_| self.systemd.runs_as(unit, user);
        match launch_record::load(&self.recovery_dir, node, &self.spec.trusted, runs_as) {
            Ok(saved) => self.with_launch_record(&saved?),
            Err(why) => {
                program::passing!(warn, "how {node} was started is not believed: {why}");
                if self.spec.learns_command() {
                    self.with_launch_record(&LaunchRecord::elsewhere(why))
                } else {
                    None
                }
            }
        }
    }

    /// An actuator that starts the node as `record` describes. Returns `None` if it would equal this actuator.
    ///
    /// The config's settings take precedence. But if the record shows that something else runs the node, the new
    /// actuator starts no second process.
    pub fn with_launch_record(&self, record: &LaunchRecord) -> Option<ProcessActuator> {
        let mut spec = self.spec.clone();
        spec.identity.clone_from(&record.identity);
        if spec.learns_start_method {
            (spec.unit, spec.run_by_other) = match &record.place {
                Place::Unmanaged => (None, None),
                Place::Unit(unit) => (Some(unit.clone()), None),
                Place::Elsewhere(why) => (None, Some(why.clone())),
            };
            spec.by_unit = spec.unit.is_some();
            spec.file_system = record.file_system;
        }
        if spec.learns_command() {
            spec.command = record.command.clone();
            spec.env = record.env.clone();
            spec.cwd = Some(record.cwd.clone());
        }

        (spec != self.spec).then(|| ProcessActuator {
            spec,
            start_lock: self.start_lock.clone(),
            recovery_dir: self.recovery_dir.clone(),
            systemd: self.systemd.clone(),
            stopping_since: Mutex::new(*self.stopping_since.lock()),
            last_child_end: Mutex::new(self.last_child_end.lock().clone()),
            inquiry: self.inquiry.clone(),
            was_on_this_host: self.was_on_this_host().into(),
        })
    }
}
