//! A leader and its workers in simulated time. A follower that restarts from snapshots must keep the same checksum.

use crate::script;
use api::task::{ReportedStatus, TaskState};
use api::work::Work;
use coordinator_core::command::{Command, HoldChange, Reply, Stamp, TestTally};
use coordinator_core::machine::Machine;
use coordinator_core::outcomes::Outcomes;
use coordinator_core::scheduler::{Offer, plan};
use coordinator_core::work_health;
use std::collections::BTreeSet;

const STEP_MS: u64 = 50;

/// How a task ends, and after how many milliseconds.
#[derive(Clone, Copy)]
pub enum End {
    Pass(u64),
    Fail(u64),
    /// The worker reports at once that it can't run the task.
    NotRun,
    /// A batch of ten tests, this many of which fail, in 200 ms.
    Tests(i32),
}

#[derive(Default)]
pub struct Farm {
    pub machine: Machine,
    follower: Machine,
    pub outcomes: Outcomes,
    tried_with_tests: BTreeSet<String>,
    attempts_seen: u64,
    now_ms: u64,
    submitted: u64,
    /// The options of new tasks, as in the golden scripts.
    pub task: &'static str,
    pub retries: u32,
    /// The error of each task that fails.
    pub error: Option<String>,
    /// Why the cluster can't hold workers yet.
    pub obstacle: Option<&'static str>,
    /// The workers that keep reporting progress in preparing a project's files.
    pub preparing: &'static [&'static str],
    pub work: Work,
    pub ever_named: BTreeSet<String>,
    pub ever_confirmed: BTreeSet<String>,
}

impl Farm {
    pub fn of(workers: &[&str]) -> Farm {
        let mut farm = Farm::default();
        farm.apply(Command::RaiseVersion { to: 3 });
        workers.iter().for_each(|worker| farm.register(worker));
        farm
    }

    pub fn apply(&mut self, command: Command) -> Reply {
        let (index, stamp) = (self.machine.applied_index() + 1, Stamp { log_ms: self.now_ms, wall_ms: 0 });
        let [reply, _] = [&mut self.machine, &mut self.follower].map(|machine| {
            let reply = machine.apply(index, 1, stamp, &command, &mut Vec::new());
            machine.finish_entry(index, 1, &[]);
            reply
        });
        assert_eq!(self.machine.checksum(), self.follower.checksum());
        reply
    }

    pub fn change(&mut self, change: HoldChange) -> Reply {
        let reply = self.apply(Command::ChangeHolds { change });
        self.follower = Machine::decode_snapshot(&self.machine.encode_snapshot()).unwrap();
        reply
    }

    /// Starts or restarts a worker with two slots, unless the line says otherwise.
    pub fn register(&mut self, line: &str) {
        let words: Vec<_> = line.split(' ').chain((!line.contains("slots=")).then_some("slots=2")).collect();
        self.apply(Command::RegisterWorker { worker: script::worker(&words) });
    }

    pub fn lose(&mut self, worker_id: &str) {
        self.apply(Command::WorkerLost { worker_id: worker_id.into(), instance: None });
    }

    pub fn submit(&mut self, count: u64) {
        for _ in 0..count {
            self.submitted += 1;
            let line = format!("{} retries={} {}", self.submitted, self.retries, self.task);
            self.apply(Command::Submit {
                tasks: vec![script::task(&Vec::from_iter(line.split_whitespace()))],
            });
        }
    }

    /// Lets time pass while `rate` tasks arrive each second. `end` takes a worker's id and a task's number.
    pub fn run(&mut self, seconds: u64, rate: u64, end: impl Fn(&str, u64) -> End) {
        for _ in 0..seconds * 1_000 / STEP_MS {
            self.submit((self.now_ms + STEP_MS) * rate / 1_000 - self.now_ms * rate / 1_000);
            let offers = self.machine.workers().into_iter().map(|it| Offer {
                spoils_runs: self.tried_with_tests.contains(&it.worker_id),
                ..Offer::new(it.worker_id, 2)
            });
            self.apply(Command::Assign {
                pairs: plan(&self.machine, self.now_ms, &Vec::from_iter(offers), 100),
            });
            self.now_ms += STEP_MS;
            self.finish(&end);
            if self.now_ms.is_multiple_of(250) {
                self.review();
            }
        }
    }

    fn finish(&mut self, end: &impl Fn(&str, u64) -> End) {
        for lease in self.machine.all_leases() {
            let (status, ms, tests) = match end(&lease.worker_id, lease.task_id.parse().unwrap()) {
                End::Pass(ms) => (ReportedStatus::Completed, ms, None),
                End::Fail(ms) => (ReportedStatus::Failed, ms, None),
                End::NotRun => (ReportedStatus::NotRun, 0, None),
                End::Tests(failed) => (
                    ReportedStatus::Completed,
                    200,
                    Some(TestTally { passed: 10 - failed, failed, ..TestTally::default() }),
                ),
            };
            if self.now_ms >= lease.assigned_log_ms + ms {
                self.apply(Command::Complete {
                    task_id: lease.task_id,
                    worker_id: lease.worker_id,
                    token: lease.token,
                    status,
                    result: None,
                    error: if status == ReportedStatus::Failed { self.error.clone() } else { None },
                    started_ms: 0,
                    finished_ms: 0,
                    resources: Default::default(),
                    tests,
                });
            }
        }
    }

    fn review(&mut self) {
        for ended in self.machine.ended_attempts(&mut self.attempts_seen) {
            self.outcomes.record(&ended.to_attempt());
        }

        let mut survey = self.machine.survey(self.now_ms);
        for worker_id in self.preparing {
            survey.note_preparing(worker_id, self.now_ms);
        }

        let review = work_health::review(&survey, &mut self.outcomes, self.obstacle);
        for change in review.changes {
            self.change(change);
        }
        self.tried_with_tests = review.tried_with_tests;
        self.work = review.work;
        self.work.bad_workers.extend(self.machine.holds().bad_workers);
        for bad in &self.work.bad_workers {
            self.ever_named.insert(bad.worker_id.clone());
            self.ever_confirmed.extend(bad.confirmed.then(|| bad.worker_id.clone()));
        }
    }

    /// Each bad worker with its state.
    pub fn verdicts(&self) -> Vec<String> {
        let verdicts = self.work.bad_workers.iter().map(|bad| {
            let certainty = if bad.confirmed { "bad" } else { "suspected" };
            format!("{} {certainty}, {}", bad.worker_id, bad.not_held_because.as_deref().unwrap_or("held"))
        });
        verdicts.collect()
    }

    pub fn count(&self, state: TaskState) -> u64 {
        self.machine.task_counts()[&state]
    }
}
