//! Whether this process would be started when its host boots.
//!
//! It reads the links that `systemctl enable` makes, which works in a sandbox and needs no child process.

use crate::condition::Reason;
use crate::shell_word;
use api::protection::{Answer, Check, Safeguard};
use std::path::{Path, PathBuf};

/// The folder of the administrator's own units, relative to the root.
const ADMIN_FOLDER: &str = "etc/systemd/system";
/// The folders of units that will still be there at the next boot.
const UNIT_FOLDERS: [&str; 5] = [
    ADMIN_FOLDER,
    "usr/local/lib/systemd/system",
    "usr/lib/systemd/system",
    "lib/systemd/system",
    "run/systemd/generator",
];

/// The usual names of the units of Prometheus and Alertmanager.
const ALERTING_UNITS: [&str; 3] =
    ["prometheus.service", "alertmanager.service", "prometheus-alertmanager.service"];

/// Publishes the check for this process, which operators know as `who`.
pub fn publish(who: &str) {
    // Process 1 is the main process of a container, which systemd does not start.
    let check = if std::process::id() == 1 {
        check_container(who)
    } else {
        check_process(who, &own_control_groups(), Path::new("/"))
    };
    super::publish(check, Reason::UnitDisabled);
}

/// The check for the main process of a container.
fn check_container(who: &str) -> Check {
    let check = |answer, evidence: String| Safeguard::Reboot.check(who, answer, evidence);
    if std::env::var_os("KUBERNETES_SERVICE_HOST").is_some() {
        check(Answer::Yes, format!("Kubernetes runs {who}"))
    } else {
        check(Answer::Unknown, format!("{who} can't see the restart policy of its container"))
    }
}

/// The content of `/proc/self/cgroup`, which names the unit that this process runs in. It is empty if systemd did not
/// start this process, because that unit would not start the process at boot either.
fn own_control_groups() -> String {
    if !is_run_by_systemd() {
        return String::new();
    }
    std::fs::read_to_string("/proc/self/cgroup").unwrap_or_default()
}

/// Publishes a failed check for each unit of Prometheus or Alertmanager that runs on this host, but would not start
/// after a reboot.
pub fn publish_alerting_units() {
    for unit in ALERTING_UNITS {
        match failed_check_if_running(unit, Path::new("/")) {
            Some(check) if is_run_by_systemd() => super::publish(check, Reason::UnitDisabled),
            _ => super::withdraw(Safeguard::Reboot, unit),
        }
    }
}

/// Returns a failed check if `unit` runs now, but would not start after a reboot.
fn failed_check_if_running(unit: &str, root: &Path) -> Option<Check> {
    // systemd keeps this link while the unit is active.
    let runs = root.join(format!("run/systemd/units/invocation:{unit}")).is_symlink();
    let who = format!("{} on {}", unit.trim_end_matches(".service"), crate::machine::host_name());
    if !runs {
        return None;
    }

    // `check_process` takes the unit from the last part of a control group's path, so the unit's name can stand in for
    // the path.
    let groups = unit;
    let check = check_process(&who, groups, root);
    (check.answer == Answer::No).then(|| Check { subject: unit.to_owned(), ..check })
}

/// Whether a systemd unit started this process or its wrapper script. Being inside a unit is not enough: a cron job
/// runs in cron's unit, but starting that unit does not start the job.
pub(crate) fn is_run_by_systemd() -> bool {
    let parent = std::os::unix::process::parent_id();
    match std::env::var("SYSTEMD_EXEC_PID") {
        Ok(pid) => pid.parse::<u32>().is_ok_and(|pid| pid == std::process::id() || pid == parent),
        // systemd before version 248 does not set that variable, so look for other signs of a service.
        Err(_) => parent == 1 && std::env::var_os("INVOCATION_ID").is_some(),
    }
}

/// The service unit that `groups` (the content of `/proc/PID/cgroup`) names. `None` if there is no such unit, or if it
/// is transient, as those of `systemd-run` are.
pub(crate) fn lasting_unit<'a>(groups: &'a str, root: &Path) -> Option<&'a str> {
    let mut names = groups.lines().filter_map(|line| line.rsplit('/').next());
    let unit = names.find(|name| name.ends_with(".service"))?;
    (!root.join("run/systemd/transient").join(unit).exists()).then_some(unit)
}

/// Checks whether the unit that `groups` names (see [`lasting_unit`]) starts the program `who` at boot. The system's
/// files are under `root`.
fn check_process(who: &str, groups: &str, root: &Path) -> Check {
    let check = |answer, evidence: String| Safeguard::Reboot.check(who, answer, evidence);
    let Some(unit) = lasting_unit(groups, root) else {
        return check(Answer::NotSetUp, format!("no systemd unit starts {who} at boot"))
            .remedy("Run it as a systemd service that starts at boot. The package has such units.");
    };
    if groups.contains("/user@") {
        return check(Answer::Unknown, format!("a user's own service manager runs {who}, as {unit}"));
    }
    check_unit(who, unit, root)
}

/// Checks whether the system unit `unit`, which runs the program `who`, starts at boot.
pub(super) fn check_unit(who: &str, unit: &str, root: &Path) -> Check {
    let check = |answer, evidence: String| Safeguard::Reboot.check(who, answer, evidence);
    if is_masked(unit, root) {
        check(Answer::No, format!("{who} would not start after a reboot: {unit} is masked"))
            .remedy(format!("Run `sudo systemctl unmask {}` on its host.", shell_word(unit)))
    } else if is_enabled(unit, root) {
        check(Answer::Yes, format!("systemd starts {who} at boot"))
    } else if is_wanted_by_another_unit(unit, root) {
        check(Answer::Unknown, format!("{unit} of {who} is not enabled, but another unit may start it"))
    } else {
        check(Answer::No, format!("{who} would not start after a reboot: {unit} is not enabled"))
            .remedy(format!("Run `sudo systemctl enable {}` on its host.", shell_word(unit)))
    }
}

/// Masking a unit links its name to `/dev/null`, so that nothing can start it.
fn is_masked(unit: &str, root: &Path) -> bool {
    root.join(ADMIN_FOLDER).join(unit).read_link().is_ok_and(|target| target == Path::new("/dev/null"))
}

/// Enabling a unit creates a link to it in a subfolder whose name has an extension, such as `multi-user.target.wants`.
fn is_enabled(unit: &str, root: &Path) -> bool {
    let mut subfolders = UNIT_FOLDERS.into_iter().flat_map(|folder| paths_in(root.join(folder)));
    subfolders.any(|subfolder| subfolder.extension().is_some() && subfolder.join(unit).exists())
}

/// Whether one of the administrator's units names `unit` in `Wants=` or `Requires=`.
fn is_wanted_by_another_unit(unit: &str, root: &Path) -> bool {
    paths_in(root.join(ADMIN_FOLDER)).any(|file| {
        let text = std::fs::read_to_string(file).unwrap_or_default();
        text.lines()
            .any(|line| (line.starts_with("Wants=") || line.starts_with("Requires=")) && line.contains(unit))
    })
}

/// The files and subfolders in `folder`. Whatever can't be read is left out.
fn paths_in(folder: PathBuf) -> impl Iterator<Item = PathBuf> {
    std::fs::read_dir(folder).into_iter().flatten().flatten().map(|entry| entry.path())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn another_unit_is_named_only_while_it_runs_without_being_enabled() {
        let folder = tempfile::tempdir().unwrap();
        let root = folder.path();
        let is_named_after = |link: &str| {
            std::fs::create_dir_all(root.join(link).parent().unwrap()).unwrap();
            std::os::unix::fs::symlink(root, root.join(link)).unwrap();
            failed_check_if_running("a.service", root).is_some()
        };
        assert!(!is_named_after("lib/systemd/system/a.service"));
        assert!(is_named_after("run/systemd/units/invocation:a.service"));
        assert!(!is_named_after("etc/systemd/system/multi-user.target.wants/a.service"));
    }

    #[test]
    fn only_a_link_that_outlasts_a_reboot_counts() {
        for (link, target, said) in [
            ("etc/systemd/system/multi-user.target.wants/a@n.service", "unit", "systemd starts n1 at boot"),
            ("etc/systemd/system/multi-user.target.wants/a@n.service", "deleted", "`sudo systemctl enable "),
            ("etc/systemd/system/multi-user.target.wants/a@m.service", "unit", "a@n.service is not enabled"),
            ("run/systemd/system/multi-user.target.wants/a@n.service", "unit", "a@n.service is not enabled"),
            ("etc/systemd/system/a@n.service", "/dev/null", "`sudo systemctl unmask "),
            ("etc/systemd/system/site.target", "unit", "another unit may start it"),
            ("run/systemd/transient/a@n.service", "unit", "no systemd unit starts n1"),
        ] {
            let folder = tempfile::tempdir().unwrap();
            let root = folder.path();
            std::fs::write(root.join("unit"), "Wants=a@n.service\n").unwrap();
            std::fs::create_dir_all(root.join(link).parent().unwrap()).unwrap();
            std::os::unix::fs::symlink(root.join(target), root.join(link)).unwrap();
            let check = check_process("n1", "1:cpu:/\n0::/system.slice/system-a.slice/a@n.service\n", root);
            assert!(format!("{} {}", check.evidence, check.remedy).contains(said), "{link}: {check:?}");
        }
    }
}
