//! IO. The last check before a hung node is killed while the cluster has no quorum.
//!
//! Its memory may hold the only sound copy of its log. A node that starts on a damaged or missing log does not vote
//! again, and without its vote the others can't take it back.

use super::executor::coordinator_program;
use super::processes::has_thread_in;
use std::path::Path;
use std::time::Duration;

/// How long reading the whole log may take.
const CHECK_LIMIT: Duration = Duration::from_secs(30);

/// Why the node would not vote after a restart. A check that can't be made counts as failed.
pub async fn hazard(pid: i32, data_dir: &Path) -> Option<String> {
    if has_thread_in(pid, 'D') {
        return Some("one of its threads is blocked in the kernel, probably on its disk".into());
    }
    let mut check = tokio::process::Command::new(coordinator_program());
    check.arg("check-log").arg(data_dir).kill_on_drop(true);
    match tokio::time::timeout(CHECK_LIMIT, check.output()).await {
        Ok(Ok(output)) if output.status.success() => None,
        Ok(Ok(output)) => Some(api::name::one_line(String::from_utf8_lossy(&output.stderr).trim(), 400)),
        Ok(Err(error)) => Some(format!("`coordinator check-log` can't be run: {error}")),
        Err(_) => Some(format!("its log could not be read within {} s", CHECK_LIMIT.as_secs())),
    }
}
