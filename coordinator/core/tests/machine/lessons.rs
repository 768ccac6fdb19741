//! Faults that comparable systems shipped, each shown not to be here.

use api::ErrorCode;
use api::task::TaskState;
use coordinator_core::command::{Command, Reply, Stamp, TaskSpec, WorkerSpec};
use coordinator_core::machine::version::REPLACES_GONE_WORKERS_SINCE;
use coordinator_core::machine::{Machine, PageSoFar, TaskFilter};
use coordinator_core::scheduler::{Offer, plan};
use std::collections::BTreeMap;

#[derive(Default)]
struct Log {
    machine: Machine,
    index: u64,
    log_ms: u64,
}

impl Log {
    fn apply(&mut self, command: &Command) -> Reply {
        self.index += 1;
        let stamp = Stamp { log_ms: self.log_ms, wall_ms: self.log_ms as i64 };
        let reply = self.machine.apply(self.index, 1, stamp, command, &mut Vec::new());
        self.machine.finish_entry(self.index, 1, &command.encode());
        reply
    }

    fn submit(&mut self, line: &str) {
        let words: Vec<&str> = line.split(' ').collect();
        let task: TaskSpec = crate::script::task(&words);
        assert_eq!(self.apply(&Command::Submit { tasks: vec![task] }), Reply::Submitted { created: 1 });
    }

    fn register(&mut self, line: &str) {
        let words: Vec<&str> = line.split(' ').collect();
        let worker: WorkerSpec = crate::script::worker(&words);
        assert_eq!(self.apply(&Command::RegisterWorker { worker }), Reply::Done);
    }

    fn assign(&mut self, task: &str, worker: &str) -> Option<u64> {
        let pairs = vec![(task.to_owned(), worker.to_owned())];
        let count = self.apply(&Command::Assign { pairs });
        (count == Reply::Count(1)).then(|| self.machine.task(task).unwrap().token.unwrap())
    }

    fn complete(&mut self, task: &str, worker: &str, token: u64) -> Reply {
        self.apply(&Command::Complete {
            task_id: task.into(),
            worker_id: worker.into(),
            token,
            status: api::task::ReportedStatus::Completed,
            result: Some(format!("\"{worker}\"")),
            error: None,
            started_ms: 0,
            finished_ms: 0,
            resources: BTreeMap::new(),
            tests: None,
        })
    }

    fn plan(&self, slots: u32) -> Vec<(String, String)> {
        let offer = |w: api::worker::WorkerRecord| Offer::new(w.worker_id, slots);
        let offers: Vec<Offer> = self.machine.workers().into_iter().map(offer).collect();
        plan(&self.machine, self.log_ms, &offers, 1000)
    }
}

fn is_refused(reply: &Reply, with: ErrorCode) -> bool {
    matches!(reply, Reply::Refused { code, .. } if *code == with)
}

/// It was higher-first in one module and lower-first in another.
#[test]
fn higher_priority_first_everywhere() {
    let mut log = Log::default();
    log.register("w slots=100 labels=os:linux");
    for n in 0..40 {
        // Four classes, priorities all over.
        let label = if n % 2 == 0 { " labels=os:linux" } else { "" };
        let kind = if n % 3 == 0 { "noop" } else { "command" };
        log.submit(&format!("t{n} priority={} kind={kind}{label}", (n * 7) % 10));
    }
    let planned = log.plan(100);
    assert_eq!(planned.len(), 40);
    let order: Vec<(u8, u32)> = planned
        .iter()
        .map(|(id, _)| (9 - log.machine.task(id).unwrap().priority, id[1..].parse().unwrap()))
        .collect();
    assert!(order.is_sorted(), "priority first, then submission: {planned:?}");
    // With too few slots it is the most urgent that go.
    assert_eq!(log.plan(10), planned[..10]);
}

/// The scheduler fell back to any worker.
#[test]
fn requirements_are_never_dropped() {
    let mut log = Log::default();
    log.register("plain slots=9");
    log.register("linux slots=9 labels=os:linux resources=mem:10");
    log.register("gpu slots=9 types=gpu labels=os:linux");
    log.submit("needs-mac priority=9 labels=os:mac");
    log.submit("needs-much priority=9 resources=mem:11");
    log.submit("needs-both priority=9 labels=os:linux,arch:arm");
    log.submit("needs-type priority=9 kind=fuzz");
    assert_eq!(log.plan(9), [], "nobody fits");
    let unplaceable =
        |log: &Log| log.machine.backlog(0).unplaceable().iter().map(|some| some.tasks).sum::<u64>();
    assert_eq!(unplaceable(&log), 4, "and that is said");
    for task in ["needs-mac", "needs-much", "needs-both", "needs-type"] {
        for worker in ["plain", "linux", "gpu"] {
            assert_eq!(log.assign(task, worker), None, "{task} on {worker}: the machine checks too");
        }
    }
    log.register("arm slots=9 labels=os:linux,arch:arm");
    assert_eq!(log.plan(9), [("needs-both".to_owned(), "arm".to_owned())]);
    assert_eq!(unplaceable(&log), 3);
}

/// Waiting was measured when it ended, so that what never ended was never seen.
#[test]
fn what_tasks_wait_for_is_known_while_they_wait() {
    let mut log = Log::default();
    log.register("linux slots=1 labels=os:linux");
    log.submit("first backoff=5000 retries=1");
    let token = log.assign("first", "linux").unwrap();
    log.log_ms = 10_000;
    (0..3).for_each(|n| log.submit(&format!("busy-{n}")));
    log.log_ms = 12_000;
    (0..7).for_each(|n| log.submit(&format!("mac-{n} labels=os:mac-{n}")));
    let failed = Command::Complete {
        task_id: "first".into(),
        worker_id: "linux".into(),
        token,
        status: api::task::ReportedStatus::Failed,
        result: None,
        error: None,
        started_ms: 0,
        finished_ms: 0,
        resources: BTreeMap::new(),
        tests: None,
    };
    assert_eq!(log.apply(&failed), Reply::Task { state: TaskState::Pending });
    // No entry is needed for time to pass.
    let waiting = log.machine.backlog(15_000).waiting();
    assert_eq!((waiting.longest_ms, waiting.free_slot), (5_000, 3));
    assert_eq!((waiting.no_worker, waiting.retry_time, waiting.maintenance), (7, 1, 0));
    assert_eq!((waiting.asked_for.len(), waiting.asked_for["other"]), (6, 2));
    assert_eq!(waiting.asked_for["os=mac-0"], 1);
    assert_eq!(log.machine.backlog(17_000).waiting().free_slot, 4, "its retry time has come");
    assert_eq!(log.machine.slots(), (0, 1));
    log.assign("busy-0", "linux").unwrap();
    assert_eq!(log.machine.slots(), (1, 1));
    assert_eq!(log.machine.backlog(17_000).waiting().longest_ms, 7_000);
    log.apply(&Command::Maintenance { enabled: true, by: None });
    let waiting = log.machine.backlog(17_000).waiting();
    assert_eq!((waiting.maintenance, waiting.free_slot, waiting.no_worker), (10, 0, 0));
}

/// Results were accepted from any worker; attempts were never written, so retries never ended.
#[test]
fn result_only_from_lease_holder() {
    let mut log = Log::default();
    log.register("w1");
    log.register("w2");
    log.submit("t");
    assert!(is_refused(&log.complete("t", "w1", 1), ErrorCode::StaleToken), "never leased");
    let token = log.assign("t", "w1").unwrap();
    assert!(is_refused(&log.complete("t", "w2", token), ErrorCode::StaleToken));
    assert!(is_refused(&log.complete("t", "w1", token + 1), ErrorCode::StaleToken));
    assert!(is_refused(&log.complete("x", "w1", token), ErrorCode::UnknownTask));
    assert_eq!(log.complete("t", "w1", token), Reply::Task { state: TaskState::Completed });
    assert_eq!(log.machine.task("t").unwrap().result.unwrap().get(), "\"w1\"");
    assert_eq!(log.machine.task("t").unwrap().attempts.len(), 1);
}

/// Locks without fencing are unsafe: a holder that was given up must not act on.
#[test]
fn lease_is_fenced() {
    let mut log = Log::default();
    log.register("w1");
    log.register("w2");
    log.submit("t backoff=0");
    let old = log.assign("t", "w1").unwrap();
    log.apply(&Command::WorkerLost { worker_id: "w1".into(), instance: None });
    let new = log.assign("t", "w2").unwrap();
    assert!(new > old);
    assert!(is_refused(&log.complete("t", "w1", old), ErrorCode::StaleToken));
    assert_eq!(log.complete("t", "w2", new), Reply::Task { state: TaskState::Completed });
    assert!(is_refused(&log.complete("t", "w1", old), ErrorCode::StaleToken));
    assert_eq!(log.machine.task("t").unwrap().result.unwrap().get(), "\"w2\"");

    // The same worker, given up and back: only the token tells its first attempt from its second.
    log.submit("again backoff=0");
    let old = log.assign("again", "w2").unwrap();
    log.apply(&Command::WorkerLost { worker_id: "w2".into(), instance: None });
    log.register("w2");
    let new = log.assign("again", "w2").unwrap();
    assert!(
        is_refused(&log.complete("again", "w2", old), ErrorCode::StaleToken),
        "its first attempt is over"
    );
    assert_eq!(log.complete("again", "w2", new), Reply::Task { state: TaskState::Completed });

    let take = |log: &mut Log, holder: &str| {
        log.apply(&Command::NamedLease { name: "repair".into(), holder: holder.into(), ttl_ms: 100 })
    };
    let Reply::Lease { epoch: first } = take(&mut log, "a") else { panic!("free") };
    assert!(first > new, "epochs and tokens come from one counter");
    assert!(is_refused(&take(&mut log, "b"), ErrorCode::LeaseHeld));
    log.log_ms += 100;
    let Reply::Lease { epoch: second } = take(&mut log, "b") else { panic!("expired") };
    assert!(second > first);
}

/// A hundred thousand tasks that no worker can run cost a round as much as one.
#[test]
fn a_class_that_nobody_can_run_is_asked_about_once() {
    let mut log = Log::default();
    log.register("w slots=8");
    let spec = |n: usize| crate::script::task(&[&format!("t{n}"), "labels=os:none", "priority=9"]);
    for chunk in 0..10 {
        let tasks = (0..10_000).map(|n| spec(chunk * 10_000 + n)).collect();
        assert_eq!(log.apply(&Command::Submit { tasks }), Reply::Submitted { created: 10_000 });
    }
    log.submit("fits priority=0");
    let pending = log.machine.pending();
    assert_eq!(pending.classes(0).len(), 2, "two questions a round, whatever waits");
    assert_eq!(log.plan(8), [("fits".to_owned(), "w".to_owned())]);
}

/// The machine is locked while a page is put together, and every thread that needs it blocks.
#[test]
fn a_page_with_few_of_many_tasks_is_put_together_in_pieces() {
    let mut log = Log::default();
    for chunk in 0..3 {
        let spec = |n: usize| crate::script::task(&[&format!("t{chunk}-{n}"), "priority=1"]);
        let tasks = (0..10_000).map(spec).collect();
        assert_eq!(log.apply(&Command::Submit { tasks }), Reply::Submitted { created: 10_000 });
        log.submit(&format!("rare{chunk} kind=rare"));
    }
    let read = |after, limit| {
        let filter = TaskFilter { kind: Some("rare".into()), after, limit, ..TaskFilter::default() };
        let (mut page, mut pieces) = (PageSoFar::default(), 1);
        while !log.machine.continue_page(&filter, &mut page) {
            pieces += 1;
        }
        let page = page.into_page();
        let ids: Vec<String> = page.tasks.into_iter().map(|task| task.task_id).collect();
        (ids, page.next.map(|next| next.parse().unwrap()), pieces)
    };
    let (first, next, pieces) = read(None, 2);
    assert_eq!((first, pieces), (vec!["rare0".to_owned(), "rare1".to_owned()], 4));
    assert!(next.is_some());
    assert_eq!(read(next, 2), (vec!["rare2".to_owned()], None, 2));
}

#[test]
fn the_one_worker_that_fits_or_nearly_fits_is_found_among_a_thousand() {
    let mut log = Log::default();
    (0..1_000).for_each(|n| log.register(&format!("w{n} slots=1 labels=os:linux,worker:w{n}")));
    log.register("z slots=1 labels=gpu:a100");
    (0..30).for_each(|n| log.submit(&format!("typo-{n} labels=gpu:a{n}")));
    log.submit("fits labels=gpu:a100");
    let backlog = log.machine.backlog(0);
    assert_eq!((backlog.waiting().no_worker, backlog.waiting().free_slot), (30, 1));
    assert!(backlog.unplaceable()[0].why.contains("closest: z gpu=a100"), "{:?}", backlog.unplaceable());
    assert_eq!(log.plan(9), [("fits".to_owned(), "z".to_owned())]);
}

#[test]
fn errands_are_scheduled_but_are_not_waiting_work() {
    let mut log = Log::default();
    log.submit(r#"question kind=tests priority=9 labels=worker:w config={"tests":[]}"#);
    log.submit(r#"clean-up kind=tests priority=9 any=worker:w config={"tests":[]}"#);
    assert_eq!(log.machine.backlog(60_000).waiting(), Default::default());
    assert_eq!(log.machine.backlog(60_000).unplaceable(), []);

    log.submit(r#"batch kind=tests priority=9 any=worker:w config={"tests":["a"]}"#);
    assert_eq!(log.machine.backlog(0).waiting().no_worker, 1);

    log.register("w slots=3 types=tests labels=worker:w");
    assert_eq!(log.plan(3).len(), 3);
    log.assign("clean-up", "w").unwrap();
    assert_eq!(log.machine.unstarted_errands(), [(TaskState::Pending, 1), (TaskState::Assigned, 1)].into());
    assert_eq!(log.machine.backlog(0).waiting().free_slot, 1);
}

#[test]
fn only_errands_are_abandoned_and_only_once_their_worker_can_not_return() {
    let mut log = Log::default();
    for worker in ["active", "lost", "stopped"] {
        log.register(&format!("{worker} slots=1"));
    }
    log.apply(&Command::DrainWorker { worker_id: "stopped".into(), hand_back: Vec::new() });
    for worker in ["lost", "stopped"] {
        log.apply(&Command::WorkerLost { worker_id: worker.into(), instance: None });
    }

    log.register("renamed slots=1 types=tests labels=worker:alias");
    for worker in ["active", "lost", "stopped", "forgotten", "alias"] {
        log.submit(&format!(r#"{worker} kind=tests priority=9 any=worker:{worker} config={{"tests":[]}}"#));
    }
    log.submit(r#"batch kind=tests priority=9 any=worker:stopped config={"tests":["a"]}"#);

    assert_eq!(Vec::from_iter(log.machine.abandoned_errands()), ["stopped", "forgotten"]);
}

#[test]
fn the_time_since_the_workers_stopped_is_split_at_the_first_task() {
    let mut log = Log::default();
    log.register("w slots=1");
    log.apply(&Command::DrainWorker { worker_id: "w".into(), hand_back: Vec::new() });

    log.log_ms = 40_000;
    log.submit("typo labels=os:linus");
    assert_eq!(log.machine.backlog(50_000).stopped_workers(), None);

    log.submit("fits");
    let stopped = log.machine.backlog(50_000).stopped_workers().unwrap();
    assert_eq!((stopped.waiting, stopped.idle_ms, stopped.waited_ms), (1, 40_000, 10_000));

    log.log_ms = 100_000;
    for task_id in ["typo", "fits"] {
        log.apply(&Command::Cancel { task_id: task_id.into() });
    }
    log.submit("again");
    assert_eq!(log.machine.backlog(110_000).stopped_workers().unwrap().waited_ms, 70_000);
}

fn stop(log: &mut Log, worker: &str) {
    let instance = log.machine.worker(worker).unwrap().spec().instance.clone();
    log.apply(&Command::DrainWorker { worker_id: worker.into(), hand_back: Vec::new() });
    log.apply(&Command::WorkerLost { worker_id: worker.into(), instance });
}

#[test]
fn a_new_worker_takes_the_place_of_a_stopped_one_once_the_upgrade_is_finalized() {
    let mut log = Log::default();
    let newcomer = |id| Command::RegisterWorker { worker: crate::script::worker(&[id, "slots=1"]) };
    log.apply(&Command::ChangeSettings { changes: [("workers".to_owned(), 2)].into() });
    log.register("stays slots=1");
    log.register("stops slots=1");
    stop(&mut log, "stops");
    assert!(is_refused(&log.apply(&newcomer("new")), ErrorCode::Overloaded));

    log.apply(&Command::RaiseVersion { to: REPLACES_GONE_WORKERS_SINCE });

    assert_eq!(log.apply(&newcomer("new")), Reply::Done);
    assert!(log.machine.worker("stops").is_none());
    assert!(is_refused(&log.apply(&newcomer("surplus")), ErrorCode::Overloaded));
}

#[test]
fn a_pool_counts_as_scaled_down_after_its_workers_are_forgotten() {
    let mut log = Log::default();
    log.register("w slots=1 labels=pool:gpu");
    stop(&mut log, "w");
    log.log_ms = 86_400_000;
    log.apply(&Command::Evict { before_log_ms: 0, limit: 1 });
    assert!(log.machine.worker("w").is_none());

    log.submit("typo labels=pool:gpo");
    log.submit("fits labels=pool:gpu");

    assert_eq!(log.machine.backlog(log.log_ms).stopped_workers().unwrap().waiting, 1);
}

fn lose(log: &mut Log, worker: &str) {
    let instance = log.machine.worker(worker).unwrap().spec().instance.clone();
    log.apply(&Command::WorkerLost { worker_id: worker.into(), instance });
}

#[test]
fn a_large_fleet_that_crashes_in_turn_is_noticed() {
    let mut log = Log::default();

    for number in (0..600).cycle().take(600 * 6) {
        log.log_ms += 50;
        log.register(&format!("w{number} slots=1"));
        lose(&mut log, &format!("w{number}"));
    }

    assert!(!log.machine.trends(log.log_ms).crashing_workers.is_empty());
}

#[test]
fn a_loss_is_noticed_while_a_client_keeps_its_window_full() {
    let mut log = Log::default();
    log.register("stays slots=1");
    log.register("dies slots=1");
    log.apply(&Command::StartRun { run: crate::script::run(&["suite", "tests=1000"]) });
    log.log_ms = 60_000;
    lose(&mut log, "dies");

    log.log_ms = 90_000;
    log.submit("first run=1");
    assert_eq!(log.machine.trends(log.log_ms).lost_capacity, None);

    (0..15).for_each(|number| log.submit(&format!("ahead{number} run=1")));
    assert_eq!(log.machine.trends(log.log_ms).lost_capacity.unwrap().lost_workers, 1);
}
