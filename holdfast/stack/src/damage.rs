//! Damage to files that a process has open.

use crate::Error;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

/// DuckDB's headers, which identify the file.
const HEADER_BYTES: u64 = 3 * 4_096;
/// The smallest block that DuckDB can use.
const BLOCK_BYTES: u64 = 16_384;
/// The size up to which the first quarter of a file is left undamaged. A larger database may have all its data in that
/// quarter, and only free blocks after it.
const SMALL_FILE_BYTES: u64 = 1 << 20;

/// Flips bits at regular intervals in a file that a process has open. In a large file, the damage begins after the
/// headers and reaches every block. In a small file, it begins after the first quarter.
pub fn flip(path: &Path) -> std::io::Result<()> {
    let file = std::fs::File::options().read(true).write(true).open(path)?;
    let length = written_length(path)?;
    let mut byte = [0];
    let from = if length > SMALL_FILE_BYTES { HEADER_BYTES } else { length / 4 };
    // Aim for about 10,000 damaged bytes, and at least one in every block.
    let interval = (length / 10_000).clamp(101, BLOCK_BYTES) as usize;
    for at in (from..length).step_by(interval) {
        file.read_exact_at(&mut byte, at)?;
        file.write_all_at(&[byte[0] ^ 0x11], at)?;
    }
    file.sync_all()
}

/// Returns the length of a file without its trailing zeros. In a log file, those zeros are preallocated space, where
/// damage would soon be overwritten.
pub fn written_length(path: &Path) -> std::io::Result<u64> {
    let file = std::fs::File::open(path)?;
    let mut end = file.metadata()?.len();
    let mut buffer = [0; BLOCK_BYTES as usize];
    while end > 0 {
        let start = end.saturating_sub(BLOCK_BYTES);
        let block = &mut buffer[..(end - start) as usize];
        file.read_exact_at(block, start)?;
        if let Some(last) = block.iter().rposition(|byte| *byte != 0) {
            return Ok(start + last as u64 + 1);
        }
        end = start;
    }
    Ok(0)
}

/// Returns the Raft log file with the highest number.
pub fn newest_log(folder: &Path) -> Result<PathBuf, Error> {
    let entries = std::fs::read_dir(folder).map_err(Error::io(format!("read {}", folder.display())))?;
    let files = entries.flatten().map(|entry| entry.path());
    let newest = files.filter(|path| path.extension().is_some_and(|e| e == "raftlog")).max();
    newest.ok_or_else(|| Error::Setting(format!("{} has no log file", folder.display())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_block_of_a_large_file_is_damaged_and_its_headers_are_not() {
        let (file, length) = (tempfile::NamedTempFile::new().unwrap(), HEADER_BYTES + (8 << 20));
        file.as_file().set_len(length + 100_000).unwrap();
        file.as_file().write_all_at(&[1], length - 1).unwrap();
        assert_eq!(written_length(file.path()).unwrap(), length);
        flip(file.path()).unwrap();
        let is_damaged = |at, bytes| {
            let mut block = vec![0; bytes as usize];
            file.as_file().read_exact_at(&mut block, at).unwrap();
            block.contains(&0x11)
        };
        assert!(!is_damaged(0, HEADER_BYTES));
        assert!((HEADER_BYTES..length).step_by(BLOCK_BYTES as usize).all(|at| is_damaged(at, BLOCK_BYTES)));
    }
}
