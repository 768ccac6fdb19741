//! Finds the programs that the testbed starts.

use crate::Error;
use std::path::{Path, PathBuf};

/// The folder with the programs.
#[derive(Debug, Clone)]
pub struct Binaries {
    folder: PathBuf,
}

impl Binaries {
    /// Uses the folder that HOLDFAST_BIN_DIR names, or else the folder of the running program. For a test program, it
    /// uses the folder of cargo's profile, such as `target/debug`.
    pub fn find() -> Result<Binaries, Error> {
        if let Some(folder) = std::env::var_os("HOLDFAST_BIN_DIR") {
            return Ok(Binaries { folder: folder.into() });
        }
        let own = std::env::current_exe().map_err(Error::io("find the running program"))?;
        let folder = program::cargo_layout::profile_folder(&own).or(own.parent()).unwrap_or(Path::new("."));
        Ok(Binaries::in_folder(folder))
    }

    /// The programs in `folder`.
    pub fn in_folder(folder: impl Into<PathBuf>) -> Binaries {
        Binaries { folder: folder.into() }
    }

    /// The path of a program; an error if it is missing.
    pub fn path(&self, name: &'static str) -> Result<PathBuf, Error> {
        let path = self.folder.join(name);
        if path.is_file() {
            Ok(path)
        } else {
            Err(Error::ProgramMissing { name, folder: self.folder.clone() })
        }
    }
}
