//! Catches the signals that ask this process to end.
//!
//! After such a signal, the process has time to write its report, but not to wait for the cluster.

use cli_base::EXIT_UNKNOWN;
use std::future::poll_fn;
use std::io;
use std::task::Poll;
use std::time::Duration;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::oneshot;

/// The process exits this long after a signal, even if it is stuck on a pipe with no reader or on a hung disk.
const EXIT_DEADLINE: Duration = Duration::from_secs(5);

/// Reports the first signal that asks this process to end.
#[derive(Debug)]
pub struct Stop(oneshot::Receiver<&'static str>);

impl Stop {
    /// Starts to catch SIGINT, SIGTERM, SIGHUP and SIGQUIT.
    pub fn listen() -> io::Result<Stop> {
        let kinds = [
            (SignalKind::interrupt(), "interrupted"),
            (SignalKind::terminate(), "stopped by SIGTERM"),
            (SignalKind::hangup(), "stopped by SIGHUP"),
            (SignalKind::quit(), "stopped by SIGQUIT"),
        ];
        let mut signals = Vec::new();
        for (kind, description) in kinds {
            // Under `nohup`, SIGHUP has to stay ignored.
            if kind != SignalKind::hangup() || !program::ignores_hangup() {
                signals.push((signal(kind)?, description));
            }
        }

        let (sender, receiver) = oneshot::channel();
        tokio::spawn(async move {
            let first_signal = poll_fn(|context| {
                for (signal, description) in &mut signals {
                    if signal.poll_recv(context).is_ready() {
                        return Poll::Ready(*description);
                    }
                }
                Poll::Pending
            });
            let _ = sender.send(first_signal.await);

            tokio::time::sleep(EXIT_DEADLINE).await;
            std::process::exit(EXIT_UNKNOWN.into());
        });
        Ok(Stop(receiver))
    }

    /// Waits for the first signal, and returns its description, such as "interrupted".
    pub async fn received(self) -> &'static str {
        match self.0.await {
            Ok(description) => description,
            Err(_) => std::future::pending().await,
        }
    }
}
