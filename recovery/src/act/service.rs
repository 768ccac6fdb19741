//! Uses systemd to read the state of a unit, to start a unit, and to create a unit for a node that has none.
//!
//! A child of this daemon would live in the daemon's own unit. It would end with the daemon, and share the daemon's
//! sandbox and resource limits. So [`Systemd::run`] creates a transient unit for each such start.
//!
//! Invariant: a service manager that hangs does not hang the daemon, because every command has a time limit.

use super::identity::Identity;
use super::launch::Launch;
use api::last_words::Exit;
use jiff::{SignedDuration, Timestamp};
use rustix::process::{Pid, Signal, kill_process_group};
use std::collections::BTreeMap;
use std::io::Write;
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};
use std::time::{Duration, Instant};

/// How long `systemctl`, `journalctl` or `systemd-run` may take.
const ANSWER_LIMIT: Duration = Duration::from_secs(10);
/// How often the daemon checks whether the program that it asked has ended.
const POLL: Duration = Duration::from_millis(5);
/// The `RuntimeDirectory` of the daemon's unit: only root can change it, and a sandbox leaves it writable.
const RUNTIME: &str = "/run/holdfast-recovery";
/// What is asked of a unit.
const PROPERTIES: &str = "LoadState,User,UnitFileState,ActiveState,Job,Result,Transient,MainPID,StateChangeTimestampMonotonic,InactiveEnterTimestampMonotonic,ActiveEnterTimestampMonotonic,ExecMainStartTimestampMonotonic,ExecMainPID,ExecMainCode,ExecMainStatus";

/// The service manager of this host.
#[derive(Debug, Clone)]
pub struct Systemd {
    program: PathBuf,
}

impl Default for Systemd {
    fn default() -> Self {
        Systemd { program: "systemctl".into() }
    }
}

/// A node's process that [`Systemd::run`] is to start in a unit of its own.
pub struct OwnUnit<'a> {
    pub node: &'a str,
    pub launch: &'a Launch,
    /// Receives its standard output and error; without one, the journal does.
    pub log_file: Option<&'a Path>,
}

/// How the last main process of a unit has failed.
#[derive(Debug, Clone)]
pub struct UnitExit {
    pub pid: i32,
    /// When the process was started.
    pub began: Timestamp,
    pub exit: Exit,
}

impl Systemd {
    /// Creates a client that runs `program` in place of `systemctl`.
    pub fn through(program: &Path) -> Self {
        Systemd { program: program.to_owned() }
    }

    fn show_unit(&self, unit: &str) -> Option<Unit> {
        let property = format!("--property={PROPERTIES}");
        // Without systemd, or without an answer, nothing is known about the unit.
        let output =
            output_or_error(Command::new(&self.program).args(["show", &property, "--", unit]), ANSWER_LIMIT)
                .ok()?;
        Some(Unit::read(&String::from_utf8_lossy(&output.stdout)))
    }

    /// When systemd was told to stop the unit, if it was stopped on purpose. `was_marked` says whether the node has left
    /// a *stop mark*, in this boot or an earlier one. A node writes that file when it is told to stop.
    pub fn stopped_at(&self, unit: &str, was_marked: bool) -> Option<Timestamp> {
        time_after_boot(self.show_unit(unit)?.stopped_us(was_marked)?)
    }

    /// How the unit's last main process failed, if it did. `known` is the last answer, which saves reading the journal
    /// again for the same process.
    pub fn failure(&self, unit: &str, known: Option<UnitExit>) -> Option<UnitExit> {
        let found = self.show_unit(unit)?;
        let mut exit = found.failure()?;

        // Reuse the error line that is known for this process. While there is none, read the journal on every call,
        // because the line may arrive a moment after the process has ended.
        let known = known.filter(|known| known.pid == found.last_pid);
        exit.last_error = known.and_then(|known| known.exit.last_error).or(exit.last_error);
        if exit.is_own_failure() && exit.last_error.is_none() {
            exit.quote(&self.last_line(unit, &format!("_PID={}", found.last_pid)).unwrap_or_default());
        }
        Some(UnitExit { pid: found.last_pid, began: time_after_boot(found.begun_us)?, exit })
    }

    /// Whether starting the unit would start this process again. The process must be the unit's main process or a child
    /// of it, which excludes a process that was started from a shell under `ssh.service` or by a cron job. The unit
    /// must not be transient, because a transient unit disappears with its process.
    pub fn runs(&self, unit: &str, pid: i32) -> bool {
        let Some(unit) = self.show_unit(unit).filter(|unit| unit.main_pid > 0 && !unit.transient) else {
            return false;
        };
        let parent =
            procfs::process::Process::new(pid).and_then(|process| process.stat()).map(|stat| stat.ppid);
        unit.main_pid == pid || parent.is_ok_and(|parent| parent == unit.main_pid)
    }

    /// Whether the unit runs its processes as this user.
    pub fn runs_as(&self, unit: &str, identity: &Identity) -> bool {
        self.show_unit(unit).is_some_and(|unit| identity.is_user(&unit.user))
    }

    /// Why systemd would refuse to start the unit, if it says so.
    pub fn unloadable(&self, unit: &str) -> Option<String> {
        let load = self.show_unit(unit)?.load;
        (!matches!(&*load, "loaded" | "")).then(|| format!("systemd can't load {unit} ({load})"))
    }

    /// Evidence that nothing of the unit is running or about to run; none otherwise.
    pub fn ended(&self, unit: &str) -> Option<String> {
        let found = self.show_unit(unit)?;
        if found.job != 0 || !matches!(&*found.active, "inactive" | "failed") {
            return None;
        }
        let ending = format!("{unit} is {}, with the result {}", found.active, found.result);
        Some(match self.last_line(unit, "--since=-1min") {
            Some(line) => format!("{line} ({ending})"),
            None => ending,
        })
    }

    /// The last line that the unit's own processes wrote to the journal, if this user may read it. `selection` is one more
    /// argument of `journalctl`.
    fn last_line(&self, unit: &str, selection: &str) -> Option<String> {
        let suffix = if unit.ends_with(".service") { "" } else { ".service" };
        let mut command = Command::new(self.program.with_file_name("journalctl"));
        command.args([
            "--quiet",
            "--output=cat",
            "--lines=1",
            selection,
            &format!("_SYSTEMD_UNIT={unit}{suffix}"),
        ]);

        let printed = output_or_error(&mut command, ANSWER_LIMIT).ok()?.stdout;
        let line = api::name::one_line(String::from_utf8_lossy(&printed).trim(), 300);
        (!line.is_empty()).then_some(line)
    }

    /// Tells systemd to start the unit, without waiting for the start. A running unit stays as it is.
    pub fn start(&self, unit: &str) -> Result<(), String> {
        self.order("start", unit)
    }

    /// Tells systemd to restart the unit, without waiting for the restart. A stuck process ends only after the unit's
    /// stop timeout, which may be minutes.
    pub fn restart(&self, unit: &str) -> Result<(), String> {
        self.order("restart", unit)
    }

    fn order(&self, verb: &str, unit: &str) -> Result<(), String> {
        let ask = |verb: &str| {
            let mut command = Command::new(&self.program);
            command.args([verb, "--no-block", "--no-ask-password", "--", unit]);
            run_successfully(&mut command, &format!("systemctl {verb} {unit}"))
        };
        // Reset the failures first, or systemd refuses a unit that has failed too often. This daemon limits the attempts itself.
        let _ = ask("reset-failed");
        ask(verb)
    }

    /// Runs a process in a unit that is made for it, and returns the unit's name.
    ///
    /// Any user can read a unit's properties, so variables go through a file that only root can read.
    pub fn run(&self, process: &OwnUnit<'_>) -> Result<String, String> {
        let unit = own_unit(process.node);
        let launch = process.launch;
        let variables = Path::new(RUNTIME).join(format!("{unit}.env"));

        // The file must belong to root, but the daemon may create its files as the owner of `recovery_dir`. So a
        // separate thread switches to the owner of `/run` and writes the file.
        let write_as_root = || {
            program::owner::create_for_owner_of(|| Some("/run".into()));
            std::fs::DirBuilder::new().recursive(true).mode(0o700).create(RUNTIME)?;
            write_variables(&variables, &launch.env)
        };
        let written = std::thread::scope(|scope| scope.spawn(write_as_root).join());
        let written = written.unwrap_or_else(|panic| std::panic::resume_unwind(panic));
        let advice = "if the daemon's unit is sandboxed, add RuntimeDirectory=holdfast-recovery to it";
        written.map_err(|e| format!("can't write {}: {e}; {advice}", variables.display()))?;

        let mut command = Command::new(self.program.with_file_name("systemd-run"));
        command.args(["--collect", "--no-ask-password", "--service-type=exec"]);
        command.arg(format!("--unit={unit}"));
        command.arg(format!("--description=Holdfast {}, started by the recovery daemon", process.node));

        let mut property = |name: &str, value: &str| {
            command.arg(format!("--property={name}={value}"));
        };
        property("EnvironmentFile", &variables.display().to_string());
        for (name, value) in launch.identity.iter().flat_map(Identity::unit_properties) {
            property(name, &value);
        }
        if let Some(file) = process.log_file {
            for stream in ["StandardOutput", "StandardError"] {
                property(stream, &format!("append:{}", file.display()));
            }
        }
        if let Some(cwd) = &launch.cwd {
            property("WorkingDirectory", &cwd.display().to_string());
        }

        // systemd expands variables in a command line, and reads `$$` as a plain `$`.
        command.arg("--").args(launch.words.iter().map(|word| word.replace('$', "$$")));
        let started = run_successfully(&mut command, &format!("systemd-run {unit}"));
        let _ = std::fs::remove_file(&variables);
        started.map(|()| unit)
    }
}

/// The unit in which this daemon starts a node that has none. Bytes that a unit's name can't hold are written in hex.
pub fn own_unit(node: &str) -> String {
    let escape = |byte: u8| {
        let is_allowed = byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
        if is_allowed { char::from(byte).to_string() } else { format!("_{byte:02x}") }
    };
    format!("holdfast-recovered-{}.service", node.bytes().map(escape).collect::<String>())
}

/// Writes a systemd `EnvironmentFile`. Each value is in double quotes, with the special characters escaped.
fn write_variables(path: &Path, variables: &BTreeMap<String, String>) -> std::io::Result<()> {
    let _ = std::fs::remove_file(path);
    let mut file = std::fs::OpenOptions::new().write(true).create_new(true).mode(0o600).open(path)?;
    for (name, value) in variables {
        let mut quoted = String::with_capacity(value.len());
        for sign in value.chars() {
            if matches!(sign, '"' | '\\' | '`' | '$') {
                quoted.push('\\');
            }
            quoted.push(sign);
        }
        writeln!(file, "{name}=\"{quoted}\"")?;
    }
    Ok(())
}

/// Runs the command. If it fails, the error has the first line of its standard error.
fn run_successfully(command: &mut Command, what: &str) -> Result<(), String> {
    let output = output_or_error(command, ANSWER_LIMIT).map_err(|why| format!("{what}: {why}"))?;
    let errors = String::from_utf8_lossy(&output.stderr);
    let why = errors.lines().next().unwrap_or_default();
    output.status.success().then_some(()).ok_or_else(|| format!("{what}: {why}"))
}

/// Runs the command and returns its output. Fails if the command can't be run, or does not end within `limit`.
pub(super) fn output_or_error(command: &mut Command, limit: Duration) -> Result<Output, String> {
    let output = output_within(command, limit).map_err(|e| format!("can't be run: {e}"))?;
    output.ok_or_else(|| format!("no answer within {} s", limit.as_secs()))
}

/// Runs the command and returns its output. Kills the command and returns `None` if it does not end within `limit`.
///
/// The output must be short enough to fit in a pipe, because it is read only after the command has ended.
pub(super) fn output_within(command: &mut Command, limit: Duration) -> std::io::Result<Option<Output>> {
    let mut child = command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
    let began = Instant::now();
    while child.try_wait()?.is_none() {
        if began.elapsed() > limit {
            // If the caller gave it a process group of its own, its children end with it.
            let _ = kill_process_group(Pid::from_child(&child), Signal::KILL);
            let _ = child.kill();
            let _ = child.wait();
            return Ok(None);
        }
        std::thread::sleep(POLL);
    }
    child.wait_with_output().map(Some)
}

/// The time that systemd gives as microseconds after the boot.
fn time_after_boot(at_us: i64) -> Option<Timestamp> {
    let up_us = program::proc_files::uptime()?.as_micros() as i64;
    Some(Timestamp::now() - SignedDuration::from_micros(up_us.saturating_sub(at_us).max(0)))
}

/// What systemd says of a unit. Times are microseconds after the boot, 0 for never.
#[derive(Debug, Default)]
struct Unit {
    /// `LoadState`, such as `loaded` or `masked`.
    load: String,
    user: String,
    /// `UnitFileState`, such as `enabled` or `disabled`.
    enabled: String,
    /// `ActiveState`, such as `active`, `inactive` or `failed`.
    active: String,
    /// The id of a pending start or stop; 0 if there is none.
    job: u64,
    result: String,
    transient: bool,
    main_pid: i32,
    /// When the state last changed.
    changed_us: i64,
    /// When the unit last became inactive or failed.
    inactive_us: i64,
    /// When the unit last became active.
    active_us: i64,
    /// When the last main process was started.
    begun_us: i64,
    /// The last main process, which may have ended.
    last_pid: i32,
    /// How the last main process ended, as `si_code` of waitid(2); 0 while it runs.
    end_code: i32,
    /// Its exit status or signal.
    end_status: i32,
}

impl Unit {
    fn read(text: &str) -> Unit {
        let value = |name: &str| {
            let found = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix('='));
            found.unwrap_or_default().to_owned()
        };
        let number = |name: &str| value(name).parse().unwrap_or(0);
        Unit {
            load: value("LoadState"),
            user: value("User"),
            enabled: value("UnitFileState"),
            active: value("ActiveState"),
            job: value("Job").parse().unwrap_or(0),
            result: value("Result"),
            transient: value("Transient") == "yes",
            main_pid: value("MainPID").parse().unwrap_or(0),
            changed_us: number("StateChangeTimestampMonotonic"),
            inactive_us: number("InactiveEnterTimestampMonotonic"),
            active_us: number("ActiveEnterTimestampMonotonic"),
            begun_us: number("ExecMainStartTimestampMonotonic"),
            last_pid: value("ExecMainPID").parse().unwrap_or(0),
            end_code: value("ExecMainCode").parse().unwrap_or(0),
            end_status: value("ExecMainStatus").parse().unwrap_or(0),
        }
    }

    /// How the last main process ended, unless it runs or systemd counts its end as a success.
    fn failure(&self) -> Option<Exit> {
        const EXITED: i32 = 1;
        const KILLED: i32 = 2;
        const DUMPED: i32 = 3;
        // systemd's own statuses for a program that it could not run.
        const NO_PROGRAM: i32 = 203;
        const NO_USER: i32 = 217;

        let mut exit = match self.end_code {
            _ if self.result == "success" => return None,
            EXITED => Exit::new(Some(self.end_status), None),
            KILLED | DUMPED => Exit::new(None, Some(self.end_status)),
            _ => return None,
        };
        exit.out_of_memory = self.result == "oom-kill";
        match exit.status {
            Some(NO_PROGRAM) => exit.quote("systemd can't execute the program of its unit"),
            Some(NO_USER) => exit.quote("the user of its unit does not exist"),
            _ => {}
        }
        Some(exit)
    }

    /// When the unit was stopped on purpose. Returns `None` if it runs, has crashed, or is unknown to systemd.
    ///
    /// A unit counts as stopped on purpose in these cases:
    ///
    /// - It is `deactivating`, and nothing has failed.
    /// - It is `inactive` after it has run in this boot. A crash would have left it `failed`.
    /// - It is `inactive` and disabled, and the node has left a stop mark (`was_marked`). This covers a stop before the boot.
    /// - It is masked and not running. A masked unit must never be started.
    /// - It is `failed` with a timeout after it was up, so the process did not exit when told to. A timeout before the
    ///   unit was up is a failed start.
    fn stopped_us(&self, was_marked: bool) -> Option<i64> {
        let has_run = self.inactive_us > 0;
        let killed_in_its_stop = self.result == "timeout" && self.active_us >= self.begun_us;
        let stopped = match (&*self.load, &*self.active) {
            // The unit is still stopping. After a crash, the result would not be `success`.
            ("loaded", "deactivating") => return (self.result == "success").then_some(self.changed_us),
            ("loaded", "inactive") => has_run || (was_marked && self.enabled == "disabled"),
            ("masked", "inactive" | "failed") => true,
            ("loaded", "failed") => has_run && killed_in_its_stop,
            _ => false,
        };
        stopped.then_some(self.inactive_us)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_known_unit_that_ran_and_was_told_to_end_was_stopped() {
        let marked = |was_marked, load, active, result, at: i64, up: i64| {
            let text = format!(
                "LoadState={load}\nUnitFileState=disabled\nActiveState={active}\nResult={result}\nStateChangeTimestampMonotonic=9\nInactiveEnterTimestampMonotonic={at}\nActiveEnterTimestampMonotonic={up}\nExecMainStartTimestampMonotonic=5\n"
            );
            Unit::read(&text).stopped_us(was_marked)
        };
        let stop_time = |load, active, result, at, up| marked(false, load, active, result, at, up);
        assert_eq!(stop_time("loaded", "inactive", "success", 7, 6), Some(7));
        assert_eq!(stop_time("loaded", "inactive", "success", 0, 0), None, "it has not run since the boot");
        assert_eq!(stop_time("loaded", "failed", "exit-code", 7, 6), None);
        assert_eq!(stop_time("loaded", "failed", "signal", 7, 6), None);
        assert_eq!(
            stop_time("loaded", "failed", "timeout", 7, 6),
            Some(7),
            "it was killed, since it did not end"
        );
        assert_eq!(stop_time("loaded", "failed", "timeout", 7, 2), None, "it did not get up in time");
        assert_eq!(stop_time("masked", "failed", "signal", 7, 6), Some(7));
        assert_eq!(stop_time("not-found", "inactive", "success", 7, 6), None);
        assert_eq!(stop_time("masked", "inactive", "success", 0, 0), Some(0), "nobody may start it");
        assert_eq!(stop_time("loaded", "deactivating", "success", 0, 6), Some(9), "it has not ended yet");
        assert_eq!(stop_time("loaded", "deactivating", "signal", 0, 6), None, "what a crash left is ended");
        assert_eq!(
            marked(true, "loaded", "inactive", "success", 0, 0),
            Some(0),
            "stopped, disabled, rebooted"
        );
        assert_eq!(Unit::read("").stopped_us(false), None);
    }

    #[test]
    fn a_unit_says_how_its_process_failed() {
        let failure = |result: &str, code: i32, status: i32| {
            Unit::read(&format!("Result={result}\nExecMainCode={code}\nExecMainStatus={status}\n")).failure()
        };
        assert_eq!(failure("success", 1, 0), None);
        assert_eq!(failure("exit-code", 0, 0), None, "the next process runs");
        assert_eq!(failure("exit-code", 1, 127), Some(Exit::new(Some(127), None)));
        assert_eq!(failure("core-dump", 3, 6), Some(Exit::new(None, Some(6))));
        assert!(failure("oom-kill", 2, 9).unwrap().out_of_memory);
        assert!(failure("exit-code", 1, 203).unwrap().last_error.unwrap().contains("can't execute"));
    }

    #[test]
    fn variables_reach_the_process_as_they_are_and_nobody_else_reads_them() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("n1.env");
        let variables = BTreeMap::from([("A".to_owned(), "a \"b\" $HOME \\ `x`\nsecond 'line'".to_owned())]);
        write_variables(&path, &variables).unwrap();
        let text = std::fs::read_to_string(&path).unwrap();
        assert_eq!(text, "A=\"a \\\"b\\\" \\$HOME \\\\ \\`x\\`\nsecond 'line'\"\n");
        assert_eq!(
            std::os::unix::fs::PermissionsExt::mode(&path.metadata().unwrap().permissions()) & 0o777,
            0o600
        );
    }

    #[test]
    fn every_node_id_makes_a_valid_unit_name() {
        assert_eq!(own_unit("node-3"), "holdfast-recovered-node-3.service");
        assert_eq!(own_unit("nö@+"), "holdfast-recovered-n_c3_b6_40_2b.service");
    }

    #[test]
    fn a_service_manager_that_hangs_is_not_waited_for() {
        let error = output_or_error(Command::new("sleep").arg("1000"), Duration::ZERO).unwrap_err();
        assert!(error.starts_with("no answer within"), "{error}");
    }
}
