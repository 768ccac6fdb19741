//! Waits for files that a service needs, such as tokens and certificates. A booting machine may provide them late.
//!
//! If the service exited instead, its supervisor would restart it a few times within a second, and then give up.

use program::condition::Reason;
use std::path::Path;
use std::time::Duration;

/// How often to check whether the file exists.
const PAUSE: Duration = Duration::from_secs(1);

/// Waits until each file exists. Each path comes with the config key that names it. While a file is missing, a raised
/// condition reports the path and the key.
pub async fn wait_for<'a>(files: impl IntoIterator<Item = (&'a str, Option<&'a Path>)>) {
    for (key, path) in files {
        let Some(path) = path else { continue };
        let missing = Reason::WaitingForFile.about(key);
        while matches!(path.try_exists(), Ok(false)) {
            let path = program::input::full_path(path);
            let message = format!("waiting for {} (`{key}`), which does not exist", path.display());
            let remedy = format!(
                "Put the file there, and the start continues. If `{key}` is wrong, correct it and restart."
            );
            missing.raise(message, remedy);
            tokio::time::sleep(PAUSE).await;
        }
        missing.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_file_that_comes_late_is_waited_for() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("token");
        let waiting = wait_for([("ca_path", None), ("token_file", Some(path.as_path()))]);
        tokio::pin!(waiting);
        assert!(tokio::time::timeout(Duration::ZERO, &mut waiting).await.is_err());
        std::fs::write(&path, "x").unwrap();
        waiting.await;
    }
}
