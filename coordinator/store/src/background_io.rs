//! A low-priority thread that writes the batches for which no caller is waiting.
//!
//! Writing a batch is a burst of work, on every node at nearly the same time. If the cores are busy, these bursts would
//! delay the threads that serve requests. So the writer hands a batch that is not urgent to this thread, and waits until
//! the batch is written. A separate thread is needed because a thread may lower its priority, but not raise it again.
//!
//! Invariant: low-priority work never starves. If a caller is waiting or a full batch has gathered, the writer writes
//! on its own thread. On a host that is always busy, the backlog would otherwise grow until effects are dropped.

use super::writer::Writer;
use coordinator_core::machine::Effect;
use crossbeam_channel::{Receiver, Sender};

/// The thread's added nice value. It gets about a third of a usual thread's share if both want the same core.
const NICE_INCREMENT: i32 = 5;

/// The writer, which is lent to the thread, and the entries to write.
type Batch = (Writer, Vec<(u64, Vec<Effect>)>);

/// The thread. It ends when this is dropped.
pub(super) struct BackgroundIo {
    batches: Sender<Batch>,
    /// Returns the writer once its batch is written.
    done: Receiver<Writer>,
}

impl BackgroundIo {
    /// Starts the thread. If that fails, the writer writes every batch itself.
    pub(super) fn start() -> Option<BackgroundIo> {
        let (batches, queue) = crossbeam_channel::bounded::<Batch>(1);
        let (give_back, done) = crossbeam_channel::bounded(1);
        let work = move || {
            crate::background::lower_priority_by(NICE_INCREMENT);
            for (mut writer, entries) in queue {
                writer.write(entries, false);
                if give_back.send(writer).is_err() {
                    return;
                }
            }
        };
        let thread = std::thread::Builder::new().name("store-calm".into()).spawn(work);
        thread.ok().map(|_| BackgroundIo { batches, done })
    }

    /// Writes the entries at low priority, and returns the writer. `None` if the thread has died, which loses the writer.
    pub(super) fn write(&self, writer: Writer, entries: Vec<(u64, Vec<Effect>)>) -> Option<Writer> {
        self.batches.send((writer, entries)).ok()?;
        self.done.recv().ok()
    }
}
