//! Watches what the next start needs outside the data directory: the config, the files that it names, and the program.

use coordinator_config::live::Live;
use parking_lot::Mutex;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// The time between two checks.
const INTERVAL: Duration = Duration::from_secs(5);

/// Warns if the node would not start again.
pub struct StartWatch {
    live: Live,
    node_id: String,
    fault: Mutex<Option<String>>,
}

impl StartWatch {
    pub fn new(node_id: String, live: Live) -> StartWatch {
        StartWatch { live, node_id, fault: Mutex::default() }
    }

    /// The fault that the last periodic check found, as a complete warning for an operator.
    pub fn warning(&self) -> Option<String> {
        self.fault().map(|why| self.describe(&why))
    }

    /// The fault that the last periodic check found, without the sentence around it.
    pub fn fault(&self) -> Option<String> {
        self.fault.lock().clone()
    }

    /// Keeps the node's warning about its next start current, until `stop`.
    pub async fn run(self: Arc<Self>, stop: CancellationToken) {
        while stop.run_until_cancelled(tokio::time::sleep(INTERVAL)).await.is_some() {
            let fault = self.find_fault().await;
            let before = std::mem::replace(&mut *self.fault.lock(), fault.clone());
            if fault != before
                && let Some(why) = fault
            {
                program::diagnosed!("HoldfastWouldNotStart", warn, "{}", self.describe(&why));
            }
        }
    }

    /// Checks now why the node would not start again.
    pub async fn obstacle(&self) -> Option<String> {
        self.find_fault().await.map(|why| self.describe(&why))
    }

    /// Checks the config and the program now, and returns the fault without the sentence around it.
    pub async fn find_fault(&self) -> Option<String> {
        let live = self.live.clone();
        tokio::task::spawn_blocking(move || live.start_fault().or_else(missing_program)).await.ok()?
    }

    fn describe(&self, why: &str) -> String {
        format!("{} would not start again, so fix this before it restarts: {why}", self.node_id)
    }
}

/// Returns a fault if the node's executable was deleted.
fn missing_program() -> Option<String> {
    // The program counts as present if either the path that started it or the running file exists. After an upgrade
    // the running file is gone, but that path leads to the new program.
    let started_as = std::env::args().next().filter(|name| name.contains('/'))?;
    let is_there = Path::new(&started_as).exists() || std::env::current_exe().is_ok_and(|path| path.exists());
    (!is_there).then(|| format!("its program {started_as} is gone"))
}
