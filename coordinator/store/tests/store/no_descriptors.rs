//! A process without a free file descriptor: opening the database is refused, and neither the process nor the
//! history ends by it. In a separate process, since the limit is the process's.

use crate::full_disk::fill;
use crate::history::{History, LIMIT, open, options};
use coordinator_store::{Store, StoreError};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use std::fs::File;
use std::path::{Path, PathBuf};

const FOLDER: &str = "HOLDFAST_NO_DESCRIPTORS_CHILD";

fn child(path: &Path) {
    let (store, _) = open(path);
    let mut history = History::default();
    fill(&mut history, &store, 50);
    store.flush(LIMIT).unwrap();
    drop(store);
    let limit = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: Some(64), ..limit }).unwrap();
    let mut taken: Vec<File> = std::iter::from_fn(|| File::open("/dev/null").ok()).collect();
    // What is opened before DuckDB is takes the first; DuckDB itself then finds none, or a few.
    for free in 0..6 {
        match Store::open(path, options()) {
            Ok((store, index)) => {
                assert_eq!((index, store.health().rows["tasks"]), (history.index(), 50), "{free}")
            }
            Err(error) => {
                assert!(
                    matches!(error, StoreError::Io { .. } | StoreError::Open { .. }),
                    "{free} free: {error}"
                );
            }
        }
        taken.pop();
    }
    drop(taken);
    assert_eq!(open(path).1, history.index());
}

#[test]
fn a_store_without_descriptors_ends_neither_its_process_nor_its_history() {
    if let Some(folder) = std::env::var_os(FOLDER) {
        return child(&PathBuf::from(folder).join("db.duckdb"));
    }
    let folder = tempfile::tempdir().unwrap();
    let name = "no_descriptors::a_store_without_descriptors_ends_neither_its_process_nor_its_history";
    let run = std::process::Command::new(std::env::current_exe().unwrap())
        .args([name, "--exact", "--nocapture"])
        .env(FOLDER, folder.path())
        .output()
        .unwrap();
    let text = [&run.stdout, &run.stderr].map(|bytes| String::from_utf8_lossy(bytes).into_owned());
    assert!(run.status.success(), "{}: {}", run.status, text.concat());
}
