//! Work that outlasts a request: listed while it runs, and cancelled on demand.
//!
//! Code that starts long work registers it here and holds the [`Operation`] until it ends. Work that polls
//! its token can be cancelled from outside, so that a hung repair does not hold up the next one.

use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};
use tokio_util::sync::CancellationToken;

/// The running operations. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub struct OperationBook {
    shared: Arc<Shared>,
}

#[derive(Debug, Default)]
struct Shared {
    next_number: AtomicU64,
    running: Mutex<BTreeMap<u64, Entry>>,
}

#[derive(Debug)]
struct Entry {
    kind: &'static str,
    detail: String,
    began: Instant,
    /// `None` if the operation can't be cancelled.
    cancel: Option<CancellationToken>,
}

/// Whether [`OperationBook::cancel`] can end an operation.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Cancellable {
    Yes,
    No,
}

/// An operation; it is over when this is dropped.
#[derive(Debug)]
pub struct Operation {
    shared: Arc<Shared>,
    number: u64,
    cancel: CancellationToken,
}

impl OperationBook {
    /// Registers an operation that can't be cancelled.
    pub fn begin(&self, kind: &'static str, detail: impl Into<String>) -> Operation {
        self.register(kind, detail.into(), Cancellable::No)
    }

    /// Registers an operation that ends when its token is cancelled.
    pub fn begin_cancellable(&self, kind: &'static str, detail: impl Into<String>) -> Operation {
        self.register(kind, detail.into(), Cancellable::Yes)
    }

    /// Like [`OperationBook::begin`], but if an operation of this kind is running, fails with that operation's id.
    pub fn begin_alone(&self, kind: &'static str, detail: impl Into<String>) -> Result<Operation, String> {
        self.register_alone(kind, detail.into(), Cancellable::No)
    }

    /// Like [`OperationBook::begin_alone`], for an operation that can be cancelled.
    pub fn begin_alone_cancellable(
        &self,
        kind: &'static str,
        detail: impl Into<String>,
    ) -> Result<Operation, String> {
        self.register_alone(kind, detail.into(), Cancellable::Yes)
    }

    fn register(&self, kind: &'static str, detail: String, cancellable: Cancellable) -> Operation {
        self.insert(&mut self.shared.running.lock(), kind, detail, cancellable)
    }

    fn register_alone(
        &self,
        kind: &'static str,
        detail: String,
        cancellable: Cancellable,
    ) -> Result<Operation, String> {
        let mut running = self.shared.running.lock();
        match running.iter().find(|(_, entry)| entry.kind == kind) {
            Some((number, _)) => Err(id_of(kind, *number)),
            None => Ok(self.insert(&mut running, kind, detail, cancellable)),
        }
    }

    fn insert(
        &self,
        running: &mut BTreeMap<u64, Entry>,
        kind: &'static str,
        detail: String,
        cancellable: Cancellable,
    ) -> Operation {
        let number = self.shared.next_number.fetch_add(1, Ordering::Relaxed);
        let cancel = CancellationToken::new();
        let entry = Entry {
            kind,
            detail,
            began: Instant::now(),
            cancel: (cancellable == Cancellable::Yes).then(|| cancel.clone()),
        };
        running.insert(number, entry);
        Operation { shared: Arc::clone(&self.shared), number, cancel }
    }

    /// Whether an operation of this kind is running.
    pub fn is_running(&self, kind: &str) -> bool {
        self.shared.running.lock().values().any(|entry| entry.kind == kind)
    }

    /// How many operations of this kind are running.
    pub fn count(&self, kind: &str) -> usize {
        self.shared.running.lock().values().filter(|entry| entry.kind == kind).count()
    }

    /// The id, kind, elapsed time and detail of each running operation.
    pub fn list(&self) -> Vec<(String, &'static str, Duration, String)> {
        let running = self.shared.running.lock();
        let row = |(number, entry): (&u64, &Entry)| {
            (id_of(entry.kind, *number), entry.kind, entry.began.elapsed(), entry.detail.clone())
        };
        running.iter().map(row).collect()
    }

    /// Cancels the operation with this id, or all operations if `id` is `None`. Returns the ids of the cancelled
    /// operations, and the ids of the operations that can't be cancelled.
    pub fn cancel(&self, id: Option<&str>) -> (Vec<String>, Vec<String>) {
        let mut cancelled = Vec::new();
        let mut not_cancellable = Vec::new();
        for (number, entry) in self.shared.running.lock().iter() {
            let entry_id = id_of(entry.kind, *number);
            if id.is_some_and(|id| id != entry_id) {
                continue;
            }
            match &entry.cancel {
                Some(cancel) => {
                    cancel.cancel();
                    cancelled.push(entry_id);
                }
                None => not_cancellable.push(entry_id),
            }
        }
        (cancelled, not_cancellable)
    }
}

fn id_of(kind: &str, number: u64) -> String {
    format!("{kind}-{number}")
}

impl Operation {
    pub fn token(&self) -> &CancellationToken {
        &self.cancel
    }

    pub fn id(&self) -> String {
        let running = self.shared.running.lock();
        running.get(&self.number).map(|entry| id_of(entry.kind, self.number)).unwrap_or_default()
    }

    /// Sets the text that describes the operation's progress.
    pub fn set_detail(&self, detail: impl Into<String>) {
        if let Some(entry) = self.shared.running.lock().get_mut(&self.number) {
            entry.detail = detail.into();
        }
    }
}

impl Drop for Operation {
    fn drop(&mut self) {
        self.shared.running.lock().remove(&self.number);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_goes_on_is_listed_and_ended() {
        let book = OperationBook::default();
        let verify = book.begin_cancellable("verify", "reading the log");
        let snapshot = book.begin("snapshot", "");
        assert!(book.is_running("verify"));
        verify.set_detail("reading the database");
        let kinds: Vec<_> = book.list().into_iter().map(|(id, kind, _, detail)| (id, kind, detail)).collect();
        assert_eq!(
            kinds,
            [
                ("verify-0".to_owned(), "verify", "reading the database".to_owned()),
                ("snapshot-1".to_owned(), "snapshot", String::new())
            ]
        );
        assert_eq!(book.cancel(Some("nothing")), (vec![], vec![]));
        assert_eq!(book.cancel(None), (vec![verify.id()], vec![snapshot.id()]));
        assert!(verify.token().is_cancelled() && !snapshot.token().is_cancelled());
        drop((verify, snapshot));
        assert!(book.list().is_empty());
    }

    #[test]
    fn of_two_that_ask_at_once_one_begins_and_the_other_is_told_which() {
        let book = OperationBook::default();
        let began = std::thread::scope(|scope| {
            let ask = || scope.spawn(|| book.begin_alone("rebuild_db", ""));
            let asked: Vec<_> = (0..8).map(|_| ask()).collect();
            asked.into_iter().map(|thread| thread.join().unwrap()).collect::<Vec<_>>()
        });
        let (began, told): (Vec<_>, Vec<_>) = began.into_iter().partition(Result::is_ok);
        assert_eq!((began.len(), told.len()), (1, 7));
        let id = began[0].as_ref().unwrap().id();
        assert!(told.iter().all(|other| other.as_ref().err() == Some(&id)));
        drop(began);
        assert!(book.begin_alone_cancellable("rebuild_db", "").is_ok());
    }
}
