//! What the limits of the history delete, and what they keep.

use crate::history::{History, LIMIT, WALL_MS, open};
use coordinator_core::command::Command;
use coordinator_store::{AgeLimit, Milestone, Retention, Store};

const DAY_MS: i64 = 86_400_000;

/// A history whose leader's clock can be set, and its store.
struct Scene {
    history: History,
    store: Store,
    _folder: tempfile::TempDir,
}

impl Scene {
    fn new() -> Scene {
        let folder = tempfile::tempdir().unwrap();
        let (store, _) = open(&folder.path().join("db.duckdb"));
        let mut history = History::default();
        history.register("w");
        Scene { history, store, _folder: folder }
    }

    fn set_clock(&mut self, day: i64) {
        self.history.clock_offset_ms = day * DAY_MS;
    }

    /// Runs a task while the leader's clock says this day.
    fn finish(&mut self, id: &str, day: i64) {
        self.set_clock(day);
        self.history.submit(id, "command");
        self.history.run(id, true, "1");
    }

    /// Runs a suite to its end, in batches of two tests.
    fn run_suite(&mut self, run: u64, batches: usize) {
        self.history.start_run("shop");
        for batch in 0..batches {
            let names = [format!("a{batch}"), format!("b{batch}")];
            let tests = names.each_ref().map(|name| (name.as_str(), "passed", 0.1));
            self.history.run_tests(run, &format!("{run}-{batch}"), None, &tests);
        }
        self.history.apply(&Command::EndRun { run, cancelled_because: None, silent_since_ms: None });
    }

    fn prune(&self, retention: Retention) {
        self.history.feed(&self.store, self.store.applied_index());
        self.store.flush(LIMIT).unwrap();
        while self.store.prune(retention, LIMIT).unwrap() > 0 {}
    }

    /// Applies a retention of 30 days at noon of this day.
    fn prune_on(&self, day: i64) {
        let age = AgeLimit { now_ms: WALL_MS + day * DAY_MS + DAY_MS / 2, keep_ms: 30 * DAY_MS };
        self.prune(Retention { age: Some(age), ..Retention::UNLIMITED });
    }

    /// The numbers of the stored tasks.
    fn kept(&self) -> Vec<u64> {
        self.store.prints(1..100).unwrap().into_keys().collect()
    }
}

#[test]
fn a_run_expires_with_its_tasks_verdicts_and_events() {
    let mut scene = Scene::new();
    scene.run_suite(1, 2);
    scene.finish("new", 31);

    scene.prune_on(31);

    assert_eq!(scene.kept(), [3]);
    let rows = scene.store.health().rows;
    assert_eq!((rows["tests"], rows["runs"], rows["events"]), (0, 0, 0), "{rows:?}");
}

#[test]
fn history_is_no_older_than_its_newest_row_says() {
    let mut scene = Scene::new();
    scene.finish("only", 0);

    scene.prune_on(40);

    assert_eq!(scene.kept(), [1]);
}

#[test]
fn a_task_that_ends_late_holds_back_no_other() {
    let mut scene = Scene::new();
    scene.history.submit("late", "command");
    scene.finish("old", 0);
    scene.set_clock(29);
    scene.history.apply(&Command::Cancel { task_id: "late".into() });
    scene.finish("new", 31);

    scene.prune_on(31);
    assert_eq!(scene.kept(), [1, 3]);

    scene.finish("newer", 60);
    scene.prune_on(60);
    assert_eq!(scene.kept(), [3, 4]);
}

#[test]
fn what_a_clock_that_is_behind_records_stays_as_long_as_what_precedes_it() {
    let mut scene = Scene::new();
    scene.finish("right", 0);
    scene.finish("behind", -365);
    scene.finish("right again", 1);

    scene.prune_on(1);
    assert_eq!(scene.kept(), [1, 2, 3]);

    scene.finish("new", 40);
    scene.prune_on(40);
    assert_eq!(scene.kept(), [4]);
}

#[test]
fn a_milestone_dates_what_no_recent_row_precedes() {
    let mut scene = Scene::new();
    scene.finish("old", 0);
    let milestone = Milestone { at_ms: WALL_MS + 40 * DAY_MS, index: scene.history.index() };
    scene.store.add_milestone(milestone, 30 * DAY_MS).unwrap();
    scene.finish("behind", -365);
    scene.finish("right again", 41);

    scene.prune_on(41);
    assert_eq!(scene.kept(), [2, 3]);

    scene.finish("new", 72);
    scene.prune_on(72);
    assert_eq!(scene.kept(), [4]);
}

#[test]
fn what_a_clock_that_is_ahead_records_holds_back_nothing() {
    let mut scene = Scene::new();
    scene.finish("ahead", 365);
    scene.finish("old", 0);
    scene.finish("new", 31);

    scene.prune_on(31);
    assert_eq!(scene.kept(), [1, 3]);

    // Nor does it once its time has come.
    scene.prune_on(366);
    assert_eq!(scene.kept(), [1]);
}

#[test]
fn the_limit_of_tasks_does_not_count_verdicts() {
    let mut scene = Scene::new();
    scene.finish("build", 0);
    scene.run_suite(1, 3);

    scene.prune(Retention { keep_tasks: 4, ..Retention::UNLIMITED });
    assert_eq!(scene.kept(), [1, 2, 3, 4]);
    assert_eq!(scene.store.first_verdicts(1).unwrap(), 6);

    scene.prune(Retention { keep_tasks: 3, ..Retention::UNLIMITED });
    assert_eq!(scene.kept(), [2, 3, 4]);
}

#[test]
fn the_limit_of_verdicts_spares_tasks_and_the_latest_run() {
    let mut scene = Scene::new();
    scene.run_suite(1, 3);
    scene.run_suite(2, 2);
    let verdicts = || [1, 2].map(|run| scene.store.first_verdicts(run).unwrap());

    scene.prune(Retention { keep_verdicts: 8, ..Retention::UNLIMITED });
    assert_eq!(verdicts(), [4, 4]);

    scene.prune(Retention { keep_verdicts: 1, ..Retention::UNLIMITED });
    assert_eq!(verdicts(), [0, 4]);
    assert!(scene.store.incomplete_tasks(1, 5).unwrap().is_empty());
    scene.store.verify(|_| Ok(())).unwrap();
}
