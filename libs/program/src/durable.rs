//! Files that are replaced atomically: a reader finds the old content or the new, even after a crash.

use std::fs::File;
use std::io::{Error, ErrorKind, Result, Write};
use std::path::{Path, PathBuf};

/// The new content of a file, synced to a temporary file in the same folder.
#[must_use = "the file has its old content until `take_place`"]
pub struct Draft {
    draft: PathBuf,
    file: PathBuf,
}

/// Reads a file that need not exist. A missing file counts as empty, but one that can't be read is an error, which names
/// the file: whoever took it for empty would act without its content, and then overwrite it.
pub fn read_or_empty(file: &Path) -> Result<Vec<u8>> {
    match std::fs::read(file) {
        Ok(content) => Ok(content),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(Vec::new()),
        Err(error) => Err(Error::new(error.kind(), format!("can't read {}: {error}", file.display()))),
    }
}

/// Replaces the content of `file`, or creates it.
pub fn replace(file: &Path, content: &[u8]) -> Result<()> {
    draft(file, content)?.take_place()
}

/// Writes the new content to a temporary file. Use this instead of [`replace`] if there is work to do before
/// [`Draft::take_place`] renames it. A file must have only one writer at a time.
pub fn draft(file: &Path, content: &[u8]) -> Result<Draft> {
    let mut name = file.file_name().unwrap_or_default().to_owned();
    name.push(".part");
    let draft = file.with_file_name(name);
    let written = File::create(&draft).and_then(|mut open| {
        open.write_all(content)?;
        open.sync_all()
    });
    match written {
        Ok(()) => Ok(Draft { draft, file: file.to_owned() }),
        Err(error) => {
            // Remove the partial file, because the disk may be full.
            let _ = std::fs::remove_file(&draft);
            Err(error)
        }
    }
}

impl Draft {
    /// Renames the new content into place.
    pub fn take_place(self) -> Result<()> {
        std::fs::rename(&self.draft, &self.file)?;
        let folder = self.file.parent().filter(|folder| !folder.as_os_str().is_empty());
        File::open(folder.unwrap_or(Path::new(".")))?.sync_all()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_has_its_old_content_or_the_new() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("state.json");
        replace(&file, b"old").unwrap();
        let next = draft(&file, b"new").unwrap();
        assert_eq!(std::fs::read(&file).unwrap(), b"old");
        next.take_place().unwrap();
        assert_eq!(std::fs::read(&file).unwrap(), b"new");
        assert_eq!(folder.path().read_dir().unwrap().count(), 1);
        assert!(replace(&folder.path().join("missing/state.json"), b"").is_err());
    }
}
