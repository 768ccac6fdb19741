//! Dedicated threads, so that a heartbeat never waits for a client.
//!
//! A task that is ready to run waits until those before it let go of a thread. Behind sixteen large
//! batches that are being parsed, that is longer than an election timeout: the followers hear nothing
//! and elect another leader. So messages to peers are sent by a thread that does nothing else, and
//! requests with a large body are worked on apart. What is left for the threads that serve connections,
//! those of peers among them, takes microseconds.

use std::sync::LazyLock;
use tokio::runtime::{Builder, Handle, Runtime};

static PEERS: LazyLock<std::io::Result<Runtime>> =
    LazyLock::new(|| Builder::new_multi_thread().worker_threads(1).thread_name("peers").enable_all().build());

static LARGE: LazyLock<std::io::Result<Runtime>> =
    LazyLock::new(|| Builder::new_multi_thread().thread_name("large-requests").enable_all().build());

/// Few threads, because they bound the memory and the processor time that a transfer takes.
static PIECES: LazyLock<std::io::Result<Runtime>> = LazyLock::new(|| {
    Builder::new_multi_thread()
        .worker_threads(1)
        .max_blocking_threads(4)
        .thread_name("pieces")
        .enable_all()
        .build()
});

/// Where messages to peers are sent.
pub fn peers() -> Result<Handle, String> {
    handle(&PEERS)
}

/// Where requests with a large body are worked on.
pub fn large_requests() -> Result<Handle, String> {
    handle(&LARGE)
}

/// Where pieces of projects are checked, stored and passed on.
pub fn pieces() -> Result<Handle, String> {
    handle(&PIECES)
}

fn handle(runtime: &std::io::Result<Runtime>) -> Result<Handle, String> {
    let handle = runtime.as_ref().map(|runtime| runtime.handle().clone());
    handle.map_err(|e| format!("can't start a thread: {e}"))
}
