//! IO: sources of node addresses. A file is read again when it changes, and a DNS name is resolved periodically.

use super::MAX_NODES;
use crate::config::node_address;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant, SystemTime};

/// The time between two DNS lookups of a name.
const LOOKUP_INTERVAL: Duration = Duration::from_secs(10);
/// How long a look-up may take.
const LOOKUP_LIMIT: Duration = Duration::from_secs(3);

/// The most addresses that one call of [`resolve`] looks up.
const MAX_RESOLVED: usize = 64;

/// A file of addresses: a JSON array, or a list in which `#` starts a comment.
#[derive(Debug)]
pub struct NodesFile {
    path: PathBuf,
    /// Whether the monitor asks the nodes by https.
    secure: bool,
    /// The file's modification time and size when it was last read.
    last_read: Option<(SystemTime, u64)>,
}

impl NodesFile {
    /// A file that was not read yet. `secure` says whether the monitor asks the nodes by https.
    pub fn new(path: PathBuf, secure: bool) -> Self {
        NodesFile { path, secure, last_read: None }
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    /// The file's addresses, or none if it has not changed since it was last read.
    pub async fn read_if_changed(&mut self) -> Option<Result<Vec<String>, String>> {
        let metadata = match tokio::fs::metadata(&self.path).await {
            Ok(metadata) => metadata,
            Err(error) => {
                self.last_read = None;
                return Some(Err(format!("{}: {error}", self.path.display())));
            }
        };
        let modified_and_size = (metadata.modified().unwrap_or(SystemTime::UNIX_EPOCH), metadata.len());
        if self.last_read == Some(modified_and_size) {
            return None;
        }

        let path = self.path.clone();
        let text = match tokio::task::spawn_blocking(move || program::input::read_text(&path)).await.ok()? {
            Ok(text) => text,
            Err(error) => return Some(Err(format!("{}: {error}", self.path.display()))),
        };
        self.last_read = Some(modified_and_size);
        Some(read_addresses(&text, self.secure).map_err(|why| format!("{}: {why}", self.path.display())))
    }
}

/// The addresses in the text of a file.
fn read_addresses(text: &str, secure: bool) -> Result<Vec<String>, String> {
    // A leading bracket means JSON, unless it begins an IPv6 address such as `[::1]:8080`.
    let is_json = text.trim_start().strip_prefix('[').is_some_and(|rest| {
        rest.split_once("]:").is_none_or(|(host, _)| host.parse::<std::net::Ipv6Addr>().is_err())
    });
    let lines: Vec<String> = if is_json {
        serde_json::from_str(text).map_err(|e| format!("no JSON array of addresses: {e}"))?
    } else {
        text.split(['\n', '\r']).map(|line| line.split('#').next().unwrap_or_default().to_owned()).collect()
    };

    let entries: Vec<String> =
        lines.iter().flat_map(|line| program::input::list(line)).map(Into::into).collect();
    if entries.len() > MAX_NODES {
        return Err(format!("has {} addresses; at most {MAX_NODES} nodes can be watched", entries.len()));
    }
    let (_, is_https) = client::http::addresses(entries.iter().cloned()).map_err(|e| e.to_string())?;
    if is_https && !secure {
        return Err("names https nodes, but the others are asked by http".into());
    }

    let mut addresses = Vec::new();
    for entry in entries {
        let address = node_address(&entry).map_err(|why| {
            format!("`{}`: {why}", api::name::one_line(&program::input::without_credentials(&entry), 100))
        })?;
        if !addresses.contains(&address) {
            addresses.push(address);
        }
    }
    if addresses.is_empty() {
        return Err("names no node; the last ones are kept".into());
    }
    Ok(addresses)
}

/// A DNS name, all of whose addresses are nodes.
#[derive(Debug)]
pub struct NodesName {
    name: String,
    last_lookup: Option<Instant>,
}

impl NodesName {
    /// A name (`host:port`) that was not looked up yet.
    pub fn new(name: String) -> Self {
        NodesName { name, last_lookup: None }
    }

    pub fn name(&self) -> &str {
        &self.name
    }

    /// Resolves the name, or returns none if the next lookup is not due yet.
    pub async fn resolve_if_due(&mut self) -> Option<Result<Vec<String>, String>> {
        if self.last_lookup.is_some_and(|at| at.elapsed() < LOOKUP_INTERVAL) {
            return None;
        }
        self.last_lookup = Some(Instant::now());
        Some(lookup(&self.name).await.map(|found| found.iter().map(ToString::to_string).collect()))
    }
}

/// The addresses of `host:port`, sorted and without duplicates. A name without an address is an error.
async fn lookup(name: &str) -> Result<Vec<SocketAddr>, String> {
    let found = tokio::time::timeout(LOOKUP_LIMIT, tokio::net::lookup_host(name)).await;
    let found = found.map_err(|_| format!("{name}: not looked up within {} s", LOOKUP_LIMIT.as_secs()))?;
    let mut found: Vec<SocketAddr> = found.map_err(|e| format!("{name}: {e}"))?.collect();
    found.sort();
    found.dedup();
    if found.is_empty() {
        return Err(format!("{name}: has no address"));
    }
    Ok(found)
}

/// Resolves the addresses, so that the caller can tell which of them lead to the same node.
pub async fn resolve(addresses: &[String]) -> BTreeMap<String, Vec<SocketAddr>> {
    let lookups = addresses.iter().take(MAX_RESOLVED).map(|address| async {
        let found = lookup(address).await.unwrap_or_default();
        (address.clone(), found)
    });
    futures_util::future::join_all(lookups).await.into_iter().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_is_lines_or_json() {
        let lines = "# ours\n a:1 # first\nhttp://b:2/\n\na:1\n";
        assert_eq!(read_addresses(lines, false).unwrap(), ["a:1", "b:2"]);
        assert_eq!(read_addresses(r#" ["a:1", "b:2"]"#, false).unwrap(), ["a:1", "b:2"]);
        for list in ["a:1,b:2\n", "a:1, b:2,", "a:1 b:2", "a:1;\tb:2", r#""a:1","b:2""#, r#"["a:1,b:2"]"#] {
            assert_eq!(read_addresses(list, false).unwrap(), ["a:1", "b:2"], "{list}");
        }
        assert_eq!(read_addresses("https://a:1", true).unwrap(), ["a:1"]);
        for (text, part) in [
            ("a", "has no port"),
            ("[1]", "no JSON array"),
            ("https://a:1", "asked by http"),
            ("# nothing\n", "names no node"),
        ] {
            let error = read_addresses(text, false).unwrap_err();
            assert!(error.contains(part), "{error}");
        }
    }

    #[tokio::test]
    async fn a_file_is_read_again_when_it_changed() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), "a:1\n").unwrap();
        let mut nodes = NodesFile::new(file.path().to_owned(), false);
        assert_eq!(nodes.read_if_changed().await, Some(Ok(vec!["a:1".to_owned()])));
        assert_eq!(nodes.read_if_changed().await, None);
        std::fs::write(file.path(), "a:1\nb:2\n").unwrap();
        assert_eq!(nodes.read_if_changed().await, Some(Ok(vec!["a:1".to_owned(), "b:2".to_owned()])));
        file.close().unwrap();
        assert!(nodes.read_if_changed().await.unwrap().unwrap_err().contains("No such file"));
    }

    #[tokio::test]
    async fn a_name_gives_every_address_it_has() {
        let mut name = NodesName::new("localhost:8080".into());
        let found = name.resolve_if_due().await.unwrap().unwrap();
        assert!(found.contains(&"127.0.0.1:8080".to_owned()), "{found:?}");
        assert!(name.resolve_if_due().await.is_none());
        let error =
            NodesName::new("no-such-host.invalid:1".into()).resolve_if_due().await.unwrap().unwrap_err();
        assert!(error.contains("no-such-host.invalid"), "{error}");
        let resolved = resolve(&["localhost:1".into(), "127.0.0.1:1".into()]).await;
        assert!(resolved["localhost:1"].iter().any(|at| resolved["127.0.0.1:1"].contains(at)));
    }

    #[tokio::test]
    async fn a_file_from_windows_may_begin_with_an_ipv6_address() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, "\u{feff}[::1]:1\r\nb:2\r\n").unwrap();
        assert_eq!(
            NodesFile::new(file.path().into(), false).read_if_changed().await.unwrap().unwrap(),
            ["[::1]:1", "b:2"]
        );
    }
}
