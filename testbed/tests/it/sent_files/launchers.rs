//! Tasks run alike however their worker was started, and whatever becomes of its program file.

use super::{Team, text_of};
use std::cell::RefCell;
use std::path::Path;
use testbed::process::{ChildProcess, Lifetime};

/// Passes if the task's parent is a fresh program, and not a fork with the worker's command line.
const HAS_FRESH_REAPER: &str = "grep -qxz holdfast-reaper /proc/$PPID/cmdline";

/// Starts a worker on the developer's machine through `env`. The last of `launch` is the worker's program.
fn launch_worker(team: &mut Team, launch: &[&str]) {
    let coordinators = team.cluster.addresses().join(",");
    let cache = text_of(&team.path("cache"));
    let worker = ["worker", "--id=w1", "--slots=2", "--cache-dir", &cache, "--coordinators", &coordinators];
    let arguments: Vec<String> = [launch, &worker].concat().into_iter().map(str::to_owned).collect();

    let log = team.path("log");
    let started =
        ChildProcess::spawn_with("w1", Path::new("env"), &arguments, &[], &log, Lifetime::WithParent);
    team.workers.push(started.unwrap());
    team.await_registration("w1");
}

/// Checks that the command passes, and that a failing one beside it fails.
#[track_caller]
fn expect_pass(team: &Team, command: &str) {
    team.write("home/shop", &[("commands", &format!("{command}\nexit 3\n"))]);
    team.expect("holdfast submit --wait --timeout-seconds 30 <commands", 1, &["1 passed", "1 failed"]);
}

#[test]
fn signals_that_the_launcher_ignores_or_blocks_work_for_the_worker_and_its_tasks() {
    let Some(mut team) = Team::with(1, &[]) else { return };
    let program = text_of(&team.holdfast);
    launch_worker(&mut team, &["--ignore-signal=CHLD,HUP,QUIT,USR1", "--block-signal=TERM,USR2", &program]);

    expect_pass(&team, "test $(grep -cE '^Sig(Ign|Blk):.*0{7}$' /proc/self/status) = 2");

    let worker = RefCell::new(team.workers.remove(0));
    team.expect(&format!("kill {}", worker.borrow().process.pid), 0, &[]);
    team.until("the worker to drain", async || !worker.borrow_mut().is_alive());
}

#[test]
fn a_preloaded_library_reaches_the_task_but_not_its_reaper() {
    // Like libfaketime, this library wraps a call that the reaper makes. Only the reaper makes this one.
    let source = "#include <stdlib.h>\nint signalfd(void) { abort(); }\n";
    let Some(mut team) = Team::with(1, &[("wrapper.c", source)]) else { return };
    team.expect("cc -shared -fPIC -o wrapper.so wrapper.c", 0, &[]);
    let preload = format!("LD_PRELOAD={}", team.path("home/shop/wrapper.so").display());
    let program = text_of(&team.holdfast);
    launch_worker(&mut team, &[&preload, &program]);

    expect_pass(&team, "grep -q wrapper.so /proc/self/maps");
}

#[test]
fn tasks_run_after_an_upgrade_has_replaced_the_workers_program_and_libraries() {
    let Some(mut team) = Team::with(1, &[]) else { return };
    team.expect("mkdir lib && cp \"$(command -v holdfast)\" program", 0, &[]);
    let libraries = format!("LD_LIBRARY_PATH={}", team.path("home/shop/lib").display());
    let program = text_of(&team.path("home/shop/program"));
    launch_worker(&mut team, &[&libraries, &program]);

    team.expect("rm program && cp /bin/false program", 0, &[]);
    expect_pass(&team, HAS_FRESH_REAPER);

    // The worker's program needs this library, and the shell does not.
    team.write("home/shop/lib", &[("libgcc_s.so.1", "no library")]);
    expect_pass(&team, &format!("! {HAS_FRESH_REAPER}"));
}
