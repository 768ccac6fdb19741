//! Sets up and changes a production site, starting from one description of its hosts.
//!
//! A site's [`folder`] holds its [`description`] and its [`keys`]. Each change of them begins a new *revision*.
//! [`render`] turns them into a [`bundle`] for each host: the host's services with their files. On the host,
//! [`compare`] finds what the bundle would change. From those findings, [`plan`] orders the steps, which the command
//! carries out.
//!
//! Invariants:
//! - A key is saved in the folder before any host gets it, and a host records a change before it makes it. So every
//!   step can be repeated after an interruption.
//! - A host takes no bundle from a folder that lacks the host's revision.
//! - No type that holds a secret implements `Debug`.

pub mod accounts;
pub mod bundle;
pub mod certificates;
pub mod compare;
pub mod credentials;
pub mod description;
pub mod folder;
mod integrations;
pub mod keys;
mod monitoring;
pub mod network;
pub mod plan;
pub mod render;
mod team_certificate;
#[cfg(test)]
mod tests;
pub mod users;

use sha2::{Digest, Sha256};
use std::path::{Path, PathBuf};

/// The profile of root on a node's host.
pub const HOST_PROFILE: &str = "/etc/holdfast/site/profile.json";
/// Where a host keeps its [`compare::Record`]: beside the data, because both outlive the package.
pub const RECORD: &str = "/var/lib/holdfast/site.json";
pub const DATA_DIR: &str = "/var/lib/holdfast/node";

/// Why a site's files can't be read, written or rendered.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("{0}")]
    Invalid(String),
    #[error("can't {verb} {path}: {source}")]
    File { verb: &'static str, path: PathBuf, source: std::io::Error },
    #[error("can't issue a certificate: {0}")]
    Certificate(#[from] rcgen::Error),
    #[error("can't issue a token: {0}")]
    Token(#[from] tokens::TokenError),
    #[error("can't hash a password: {0}")]
    Password(String),
}

impl Error {
    pub fn file(verb: &'static str, path: impl AsRef<Path>) -> impl Fn(std::io::Error) -> Error {
        move |source| Error::File { verb, path: path.as_ref().to_owned(), source }
    }
}

/// A short checksum, from which the content can't be recovered.
pub fn digest(content: impl AsRef<[u8]>) -> String {
    Sha256::digest(content)[..16].iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Parses a file that this program wrote. The error quotes nothing of it, because it may hold secrets.
pub fn parse<T: serde::de::DeserializeOwned>(name: &str, bytes: &[u8]) -> Result<T, Error> {
    let bytes = program::input::decode(bytes).map_err(Error::file("read", name))?;
    serde_json::from_slice(&bytes).map_err(|error| {
        let why = if error.is_eof() {
            "is cut short"
        } else {
            "is damaged, or is not from this version of `holdfast site`"
        };
        Error::Invalid(format!("{name} {why} (line {})", error.line()))
    })
}

/// The text of a JSON file.
pub fn json_text(value: &impl serde::Serialize) -> String {
    format!("{:#}\n", serde_json::json!(value))
}
