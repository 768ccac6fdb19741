//! What the checks found in a config.

use super::{Grade, Remark};
use program::config::ConfigError;

/// What was found.
#[derive(Debug, Default)]
pub struct Findings {
    /// What keeps the node from starting.
    pub faults: Vec<ConfigError>,
    /// What it should be told about.
    pub remarks: Vec<Remark>,
}

impl Findings {
    pub(crate) fn fault(&mut self, key: &str, why: impl Into<String>) {
        self.faults.push(ConfigError::invalid(key, why));
    }

    pub(crate) fn warn(&mut self, key: &str, text: impl Into<String>) {
        self.remarks.push(Remark { grade: Grade::Warning, key: key.to_owned(), text: text.into() });
    }

    pub(crate) fn note(&mut self, key: &str, text: impl Into<String>) {
        self.remarks.push(Remark { grade: Grade::Note, key: key.to_owned(), text: text.into() });
    }
}
