//! Watches what the next start needs outside the data directory: the config, the files that it names, and the program.

use crate::App;
use crate::problem::{ApiError, ApiResult};
use crate::routes::admin::blocking;
use api::ErrorCode;
use std::path::Path;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// Between two checks.
const INTERVAL: Duration = Duration::from_secs(5);

impl App {
    /// Keeps the node's warning about its next start current, until `stop`.
    pub async fn watch_next_start(self, stop: CancellationToken) {
        while stop.run_until_cancelled(tokio::time::sleep(INTERVAL)).await.is_some() {
            let warning = self.start_obstacle().await;
            let before = std::mem::replace(&mut *self.start_warning.lock(), warning.clone());
            if let Some(warning) = warning.filter(|warning| before.as_ref() != Some(warning)) {
                tracing::warn!("{warning}");
            }
        }
    }

    /// Refuses a repair that restarts the process, if the node would not come back.
    pub(crate) async fn admit_restart(&self) -> ApiResult<()> {
        let refuse = |why| Err(ApiError::new(ErrorCode::InvalidState, format!("{why}; nothing was done")));
        self.start_obstacle().await.map_or(Ok(()), refuse)
    }

    async fn start_obstacle(&self) -> Option<String> {
        let live = self.live.clone();
        let why = blocking(move || live.start_fault().or_else(missing_program)).await.ok()??;
        Some(format!("{} would not start again, so fix this before it restarts: {why}", self.node.node_id()))
    }
}

fn missing_program() -> Option<String> {
    // After an upgrade the running file is gone, and the name that it was called by leads to the new one.
    let called = std::env::args().next().filter(|name| name.contains('/'))?;
    let is_there = Path::new(&called).exists() || std::env::current_exe().is_ok_and(|path| path.exists());
    (!is_there).then(|| format!("its program {called} is gone"))
}
