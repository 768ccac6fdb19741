//! Limits how long a task may take to start. A start blocks if the task's folder or program is on a network share that
//! hangs.
//!
//! A task that does not start in time is reported as not run. So the cluster gives the task to another worker, and
//! throttles this worker.

use super::process::running_time;
use super::state::WorkerState;
use parking_lot::Mutex;
use program::condition::Reason;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// A start may take this long even if the task's limit is shorter, since a busy host is not a broken one.
const MIN_LIMIT: Duration = Duration::from_secs(3);
/// How often a start that is still blocked is reported as a condition.
const REPORT_EVERY: Duration = Duration::from_secs(5);
/// The condition lasts this long after the last report. That bridges the ten seconds between the tasks of a throttled
/// worker.
const SHOWN_FOR: Duration = Duration::from_secs(30);

/// Waits until the time for a start is over, and returns the error message for the task. Meanwhile it reports that the
/// start is blocked on `awaited`, such as "the folder /src". The caller drops this future if the start succeeds.
pub async fn overdue(awaited: &str, timeout: Duration) -> String {
    let mut left = timeout.max(MIN_LIMIT);
    let limit_seconds = left.as_secs_f64();
    while !left.is_zero() {
        let step = left.min(REPORT_EVERY);
        running_time(step).await;
        left -= step;

        Reason::TaskBlocked.about("").recur(
            SHOWN_FOR,
            format!("a task can't start, because {awaited} does not answer"),
            "On this worker's host, check the disk or network share that holds it.",
        );
    }
    format!(
        "it did not start within {limit_seconds} s, because {awaited} does not answer on this worker; check the disk or \
         network share that holds it"
    )
}

/// Runs `read`, which accesses `folder`, within the task's time limit. Returns `None` if the task was stopped
/// meanwhile.
pub async fn read_folder_within_limit<T: Send + 'static>(
    worker: &WorkerState,
    folder: &Path,
    timeout: Duration,
    taken_back: &CancellationToken,
    read: impl FnOnce() -> T + Send + 'static,
) -> Option<Result<T, String>> {
    tokio::select! {
        biased;
        () = taken_back.cancelled() => None,
        () = worker.shutdown.kill.cancelled() => None,
        outcome = within_limit(folder, timeout, read) => Some(outcome),
    }
}

/// Runs `read` on a blocking thread. Fails if it has not returned when the time for a start is over.
async fn within_limit<T: Send + 'static>(
    folder: &Path,
    timeout: Duration,
    read: impl FnOnce() -> T + Send + 'static,
) -> Result<T, String> {
    // A blocked thread can't be cancelled, so reads of one folder take turns. With a thread for each task, the
    // worker would soon have none left.
    let in_turn = async {
        let turn = lock_of(folder).lock_owned().await;
        let read = move || {
            let _turn = turn;
            read()
        };
        tokio::task::spawn_blocking(read).await.map_err(|error| error.to_string())
    };

    let awaited = format!("the folder {}", folder.display());
    tokio::select! {
        biased;
        outcome = in_turn => outcome,
        why = overdue(&awaited, timeout) => Err(why),
    }
}

type FolderLock = tokio::sync::Mutex<()>;

/// The lock that all reads of `folder` share.
fn lock_of(folder: &Path) -> Arc<FolderLock> {
    static LOCKS: Mutex<BTreeMap<PathBuf, Weak<FolderLock>>> = Mutex::new(BTreeMap::new());
    let mut locks = LOCKS.lock();
    locks.retain(|_, lock| lock.strong_count() > 0);

    let lock = locks.get(folder).and_then(Weak::upgrade).unwrap_or_default();
    locks.insert(folder.to_owned(), Arc::downgrade(&lock));
    lock
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_folder_that_hangs_costs_its_tasks_their_limit_and_the_worker_one_thread() {
        let share = Path::new("/share/project");
        let (answer, hang) = std::sync::mpsc::channel::<()>();
        let (first, second, elsewhere) = tokio::join!(
            biased;
            within_limit(share, Duration::ZERO, move || hang.recv()),
            within_limit(share, Duration::ZERO, || "it took another thread"),
            within_limit(Path::new("/local"), Duration::ZERO, || 1),
        );

        let why = first.unwrap_err();
        assert!(why.contains("within 3 s, because the folder /share/project does not answer"), "{why}");
        assert_eq!(second, Err(why));
        assert_eq!(elsewhere, Ok(1));

        drop(answer);
        assert_eq!(within_limit(share, Duration::from_secs(60), || 2).await, Ok(2));
    }
}
