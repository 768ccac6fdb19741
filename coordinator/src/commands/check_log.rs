//! `coordinator check-log`: would this data directory's node vote after a restart?

use coordinator_cli::CliError;
use coordinator_node::raft::log_end::{self, LogEnd};
use std::path::PathBuf;

/// Check every record of a node's log without changing anything; meant for a node that is stopped or hung.
///
/// Exit code 0: the log is whole. 1: it is damaged, torn or missing, and the node would not vote on it.
#[derive(Debug, clap::Args)]
pub struct CheckLogCommand {
    /// The node's data directory.
    data_dir: PathBuf,
}

impl CheckLogCommand {
    pub fn run(self) -> Result<u8, CliError> {
        let folder = self.data_dir.join("raft");
        let has_files = log_end::files(&folder)
            .is_ok_and(|files| files.iter().any(|file| file.extension().is_some_and(|e| e == "raftlog")));
        if !has_files || !self.data_dir.join("identity.json").is_file() {
            return Err(CliError::NotSo(format!(
                "{} holds no readable log and identity",
                self.data_dir.display()
            )));
        }
        let (file, offset, why) =
            match log_end::judge(&folder).map_err(|error| CliError::NotSo(error.to_string()))? {
                LogEnd::Whole => {
                    println!("the log in {} is whole", folder.display());
                    return Ok(0);
                }
                LogEnd::Torn { file, offset, .. } => (file, offset, "its last record is torn".to_owned()),
                LogEnd::Damaged { file, offset, why } => (file, offset, why),
            };
        Err(CliError::NotSo(format!("the log is damaged in {} at byte {offset}: {why}", file.display())))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use coordinator_node::raft::log::{open_engine, write_entries_for_test};

    #[test]
    fn only_a_log_that_is_there_and_whole_passes() {
        let folder = tempfile::tempdir().unwrap();
        let check =
            || CheckLogCommand { data_dir: folder.path().into() }.run().map_err(|error| error.to_string());
        std::fs::write(folder.path().join("identity.json"), "{}").unwrap();
        assert!(check().unwrap_err().contains("no readable log"));
        let engine = open_engine(&folder.path().join("raft")).unwrap();
        (1..=5).for_each(|index| write_entries_for_test(&engine, index));
        assert_eq!(check(), Ok(0));
        let file = folder.path().join("raft/0000000000000001.raftlog");
        let mut bytes = std::fs::read(&file).unwrap();
        bytes[100] ^= 1;
        std::fs::write(&file, bytes).unwrap();
        assert!(check().unwrap_err().contains("damaged"));
    }
}
