//! The polite ends of a process. After one of them there is time for a report, but not for the cluster.

use crate::EXIT_UNKNOWN;
use std::future::poll_fn;
use std::io;
use std::task::Poll;
use std::time::Duration;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::oneshot;

/// After this long the process exits, whatever holds it up: a pipe with no reader, a hung disk.
const LIMIT: Duration = Duration::from_secs(5);

/// Reports the first signal that asks this process to end.
#[derive(Debug)]
pub struct Stop(oneshot::Receiver<&'static str>);

impl Stop {
    /// Catches these signals from now on.
    pub fn listen() -> io::Result<Stop> {
        let ends = [
            (SignalKind::interrupt(), "interrupted"),
            (SignalKind::terminate(), "stopped by SIGTERM"),
            (SignalKind::hangup(), "stopped by SIGHUP"),
            (SignalKind::quit(), "stopped by SIGQUIT"),
        ];
        let mut signals = Vec::new();
        for (kind, name) in ends {
            if kind != SignalKind::hangup() || !program::ignores_hangup() {
                signals.push((signal(kind)?, name));
            }
        }
        let (tell, told) = oneshot::channel();
        tokio::spawn(async move {
            let name = poll_fn(|context| {
                let mut came =
                    signals.iter_mut().map(|(signal, name)| signal.poll_recv(context).map(|_| *name));
                came.find(Poll::is_ready).unwrap_or(Poll::Pending)
            });
            let _ = tell.send(name.await);
            tokio::time::sleep(LIMIT).await;
            std::process::exit(EXIT_UNKNOWN.into());
        });
        Ok(Stop(told))
    }

    /// Waits for the first of them; what happened, in words.
    pub async fn received(self) -> &'static str {
        match self.0.await {
            Ok(name) => name,
            Err(_) => std::future::pending().await,
        }
    }
}
