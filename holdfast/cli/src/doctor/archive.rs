//! Writes the doctor's archive: one tar.gz file with a folder for each node.

use super::collect::NodeObservation;
use super::records::NamedText;
use flate2::Compression;
use flate2::write::GzEncoder;
use serde::Serialize;
use std::fs::OpenOptions;
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

/// Writes the archive to a new file. Fails if the file exists, and removes the new file if writing fails.
pub fn create(path: &Path, nodes: &[NodeObservation], files: &[NamedText]) -> io::Result<()> {
    // Only the owner may read the archive, because log lines may name hosts and people.
    let mut file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(path)?;

    let written = write(&mut file, nodes, files).and_then(|()| file.sync_all());
    if written.is_err() {
        let _ = std::fs::remove_file(path);
    }
    written
}

/// Writes the archive to a stream: first `files`, and then the folder of each node.
pub fn write(out: &mut dyn Write, nodes: &[NodeObservation], files: &[NamedText]) -> io::Result<()> {
    let mut tar = tar::Builder::new(GzEncoder::new(out, Compression::default()));
    for (name, text) in files {
        add_file(&mut tar, name, text.as_bytes())?;
    }
    for node in nodes {
        add_node(&mut tar, node)?;
    }
    tar.into_inner()?.finish()?.flush()
}

fn add_node<W: Write>(tar: &mut tar::Builder<W>, node: &NodeObservation) -> io::Result<()> {
    let folder = node_folder(&node.name());

    match &node.report {
        Some(report) => add_json(tar, &format!("{folder}/report.json"), report)?,
        None => {
            let why = node.error.as_deref().unwrap_or("no response");
            let text = format!("{}: {why}\n", node.address);
            add_file(tar, &format!("{folder}/no-answer.txt"), text.as_bytes())?;
        }
    }

    for (file, document) in &node.documents {
        add_json(tar, &format!("{folder}/{file}"), document)?;
    }
    if let Some(text) = &node.metrics {
        add_file(tar, &format!("{folder}/metrics.txt"), text.as_bytes())?;
    }
    if !node.missing.is_empty() {
        add_json(tar, &format!("{folder}/missing.json"), &node.missing)?;
    }
    Ok(())
}

/// Returns the folder for a node's id or address. A valid id stays as it is, so that no two nodes share a folder. In
/// any other name, unsafe characters are replaced.
pub(super) fn node_folder(name: &str) -> String {
    let is_valid_id = api::name::fault_of_node_id(name).is_none();
    let is_address = api::name::fault_of_address(name).is_none();
    if is_valid_id && !is_address {
        return format!("nodes/{name}");
    }

    let safe = |c: char| if c.is_ascii_alphanumeric() || "-_.".contains(c) { c } else { '_' };
    let folder: String = name.chars().map(safe).collect();
    format!("nodes/{}", folder.trim_start_matches('.'))
}

fn add_json<W: Write, T: Serialize + ?Sized>(
    tar: &mut tar::Builder<W>,
    name: &str,
    document: &T,
) -> io::Result<()> {
    add_file(tar, name, &serde_json::to_vec_pretty(document)?)
}

fn add_file<W: Write>(tar: &mut tar::Builder<W>, name: &str, bytes: &[u8]) -> io::Result<()> {
    let mut header = tar::Header::new_gnu();
    header.set_size(bytes.len() as u64);
    header.set_mode(0o600);
    header.set_mtime(jiff::Timestamp::now().as_second().unsigned_abs());
    tar.append_data(&mut header, name, bytes)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Read;

    #[test]
    fn the_archive_holds_what_was_seen_and_is_not_overwritten() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("a.tar.gz");
        let node = NodeObservation {
            address: "../h:1".into(),
            error: Some("refused".into()),
            documents: [("logs.json", serde_json::json!({"lines": []}))].into(),
            ..NodeObservation::default()
        };
        create(&path, std::slice::from_ref(&node), &[("verdict.txt".into(), "all is well".into())]).unwrap();
        let mut tar = tar::Archive::new(flate2::read::GzDecoder::new(std::fs::File::open(&path).unwrap()));
        let mut names = Vec::new();
        for entry in tar.entries().unwrap() {
            let mut entry = entry.unwrap();
            let mut text = String::new();
            entry.read_to_string(&mut text).unwrap();
            names.push((entry.path().unwrap().display().to_string(), text));
        }
        let found: Vec<_> = names.iter().map(|(name, _)| name.as_str()).collect();
        assert_eq!(found, ["verdict.txt", "nodes/_h_1/no-answer.txt", "nodes/_h_1/logs.json"]);
        assert_eq!(names[0].1, "all is well");
        assert!(names[1].1.contains("refused"));
        assert_eq!(create(&path, &[node], &[]).unwrap_err().kind(), io::ErrorKind::AlreadyExists);
    }

    #[test]
    fn nodes_with_similar_ids_get_folders_of_their_own() {
        let folders = ["节点", "结点", "127.0.0.1:8080", "../x"].map(node_folder);
        assert_eq!(folders, ["nodes/节点", "nodes/结点", "nodes/127.0.0.1_8080", "nodes/_x"]);
    }
}
