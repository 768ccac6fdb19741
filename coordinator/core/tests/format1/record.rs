//! Wrote `history.bin`. It compiles only in a checkout of f4b3bc8, as an example of the package `coordinator`:
//! `cargo run --example record -- 1 1500 > history.bin` (seed, entries).
//!
//! The output is a postcard list of (entry, checksum after it, log chain after it, snapshot or nothing).

use api::task::TaskState;
use coordinator::command::*;
use coordinator::machine::{Effect, Machine};
use std::collections::BTreeMap;
use std::io::Write;

struct Generator {
    random: u64,
    tasks: u64,
    leases: Vec<(String, String, u64)>,
}

impl Generator {
    fn below(&mut self, bound: u64) -> u64 {
        self.random = self.random.wrapping_mul(6364136223846793005).wrapping_add(1442695040888963407);
        (self.random >> 33) % bound
    }

    fn task_id(&mut self) -> String {
        format!("t{}", self.tasks.saturating_sub(self.below(8)))
    }

    fn worker_id(&mut self) -> String {
        format!("w{}", self.below(4))
    }

    fn labels(&mut self) -> BTreeMap<String, String> {
        (0..self.below(2)).map(|_| ("os".into(), "linux".into())).collect()
    }

    fn tasks(&mut self) -> Vec<TaskSpec> {
        self.tasks += 1;
        vec![TaskSpec {
            task_id: format!("t{}", self.tasks),
            kind: "k".into(),
            priority: self.below(10) as u8,
            config: "{}".into(),
            labels: self.labels(),
            resources: [("gpu".into(), self.below(2))].into(),
            timeout_ms: 1500,
            max_retries: self.below(5) as u32,
            retry_backoff_ms: self.below(200),
            any_of: (0..self.below(2)).map(|_| self.labels()).collect(),
        }]
    }

    fn filter(&mut self) -> RetryFilter {
        let state = [TaskState::Failed, TaskState::Cancelled][self.below(2) as usize];
        RetryFilter { state, kind: Some("k".into()), worker: Some(self.worker_id()), limit: 1 }
    }

    fn command(&mut self, log_ms: u64) -> Command {
        let back = self.below(4) as usize;
        let (task_id, worker_id, token) = self.leases.iter().rev().nth(back).cloned().unwrap_or_default();
        match self.below(32) {
            0..3 => Command::Submit { tasks: self.tasks() },
            3 => Command::Cancel { task_id: self.task_id() },
            4 => Command::Retry { task_id },
            5..8 => Command::RegisterWorker {
                worker: WorkerSpec {
                    worker_id: self.worker_id(),
                    labels: self.labels(),
                    resources: [("gpu".into(), 3)].into(),
                    slots: 5,
                    types: vec!["k".into()],
                    host: Some("h".into()),
                },
            },
            8 => Command::DrainWorker { worker_id: self.worker_id() },
            9 => Command::Delivered { tokens: vec![token] },
            10..14 => Command::Complete {
                task_id,
                worker_id,
                token,
                success: self.below(3) > 0,
                result: Some("1".into()),
                error: Some("é".into()),
                started_ms: 1,
                finished_ms: 2,
                resources: [("cpu".into(), 3)].into(),
            },
            14..16 => Command::Expire { leases: vec![(task_id, token, ExpireReason::Silent)] },
            16 => Command::Expire { leases: vec![(task_id, token, ExpireReason::TimedOut)] },
            17 => Command::WorkerLost { worker_id: self.worker_id() },
            18 => Command::Maintenance { enabled: self.below(8) == 0, by: Some("operator".into()) },
            19 => Command::Checkpoint,
            20 => Command::Evict { before_log_ms: log_ms.saturating_sub(3000), limit: 3 },
            21 => Command::NamedLease { name: "lock".into(), holder: worker_id, ttl_ms: self.below(3) * 900 },
            22 => Command::RaiseVersion { to: 2 },
            23 => {
                let settings = [
                    ("attempts_per_task", 2),
                    ("lost_worker_ms", 1000),
                    ("finished_tasks", 100),
                    ("request_key_ttl_ms", 60_000),
                    ("kill_grace_ms", 7),
                ];
                let (name, value) = settings[self.below(5) as usize];
                Command::ChangeSettings {
                    changes: [(name.into(), value), ("default_priority".into(), self.below(11))].into(),
                }
            }
            24 => Command::RetryMany { filter: self.filter() },
            25 => {
                let write = match self.below(3) {
                    0 => KeyedWrite::Submit { tasks: self.tasks() },
                    1 => KeyedWrite::Retry { task_id },
                    _ => KeyedWrite::RetryMany { filter: self.filter() },
                };
                Command::Keyed {
                    key: RequestKey { key: self.task_id(), request_hash: self.below(2).into(), salt: 9 },
                    write,
                }
            }
            _ => Command::Assign { pairs: (0..3).map(|_| (self.task_id(), self.worker_id())).collect() },
        }
    }
}

fn main() {
    let [seed, entries] = [1, 2].map(|at| std::env::args().nth(at).unwrap().parse::<u64>().unwrap());
    let mut generator = Generator { random: seed, tasks: 0, leases: Vec::new() };
    let (mut machine, mut history) = (Machine::new(), Vec::new());
    for index in 1..=entries {
        let stamp = Stamp { log_ms: index * 70, wall_ms: index as i64 };
        let commands: Vec<_> = (0..generator.below(4)).map(|_| generator.command(stamp.log_ms)).collect();
        let mut effects = Vec::new();
        for command in &commands {
            machine.apply(index, 1, stamp, command, &mut effects);
        }
        for effect in effects {
            if let Effect::Assigned { spec, worker_id, token, .. } = effect {
                generator.leases.push((spec.id.to_string(), worker_id.to_string(), token));
            }
        }
        let encoded: Vec<_> = commands.iter().map(Command::encode).collect();
        let entry = if commands.is_empty() { Vec::new() } else { Batch::pack(stamp, &encoded) };
        machine.finish_entry(index, 1, &entry);
        let chain = u128::from_str_radix(&machine.state_checksum().log_chain, 16).unwrap();
        history.push((
            entry,
            machine.checksum(),
            chain,
            (index % 400 == 0).then(|| machine.encode_snapshot()),
        ));
    }
    std::io::stdout().write_all(&postcard::to_stdvec(&history).unwrap()).unwrap();
}
