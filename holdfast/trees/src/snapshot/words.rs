//! Searches a project's code for words, such as the names of environment variables.
//!
//! The pieces without any of the words are remembered, so the next search reads only what has changed.

use super::{RootSnapshot, Snapshot, read_part};
use crate::format::{PIECE_BYTES, Part};
use crate::hash_memory::{HashMemory, Ids};
use crate::walk::{Entry, Kind};
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use xxhash_rust::xxh3::{xxh3_64, xxh3_128_with_seed};

/// The extensions of the files that are searched, besides executables and [`SEARCHED_NAMES`].
const SEARCHED_EXTENSIONS: [&str; 38] = [
    "bash",
    "bats",
    "c",
    "cc",
    "cjs",
    "cpp",
    "cs",
    "cts",
    "erb",
    "ex",
    "exs",
    "go",
    "gradle",
    "h",
    "java",
    "js",
    "jsx",
    "kt",
    "kts",
    "lua",
    "mjs",
    "mk",
    "mts",
    "php",
    "pl",
    "pm",
    "prisma",
    "properties",
    "py",
    "rb",
    "rs",
    "scala",
    "sh",
    "svelte",
    "t",
    "ts",
    "tsx",
    "vue",
];
const SEARCHED_NAMES: [&str; 5] =
    ["Makefile", "package.json", "database.yml", "application.yml", "application.yaml"];
/// Folders with documentation, CI jobs and other people's code, which name many variables that no test reads.
const SKIPPED_FOLDERS: [&str; 8] =
    [".circleci", ".git", ".github", ".husky", ".yarn", "docs", "node_modules", "vendor"];

impl Snapshot {
    /// Returns those of the `words` that occur in the code under test, each with a file that has it.
    pub fn find_words(
        &self,
        words: &BTreeSet<String>,
        cache_folder: Option<&Path>,
    ) -> BTreeMap<String, PathBuf> {
        let mut found = BTreeMap::new();
        if !words.is_empty() {
            for root in self.roots.iter().filter(|root| root.holds_sources()) {
                root.find_words(words, cache_folder, &mut found);
            }
        }
        found
    }
}

impl RootSnapshot {
    fn find_words(
        &self,
        words: &BTreeSet<String>,
        cache_folder: Option<&Path>,
        found: &mut BTreeMap<String, PathBuf>,
    ) {
        // No root has this path, so the memory is apart from that of the pieces' ids.
        let memory = cache_folder.map(|folder| HashMemory::of(folder, &self.root.path.join("\0words")));
        let remembered = memory.as_ref().map(HashMemory::load).unwrap_or_default();
        let seed = xxh3_64(format!("{} {words:?}", api::BUILD).as_bytes());

        let mut without_words = Ids::new();
        for piece in &self.pieces {
            let key = xxh3_128_with_seed(&piece.id.0, seed);
            let mut is_without_words = true;
            if !remembered.contains_key(&key) {
                for part in &piece.parts {
                    is_without_words &= self.search_part(part, words, found) == Some(0);
                }
            }
            if is_without_words {
                without_words.insert(key, piece.id);
            }
        }

        if let Some(memory) = memory
            && without_words != remembered
        {
            // If saving fails, the next search only takes longer.
            let _ = memory.save(&without_words);
        }
    }

    /// Adds the words in one file to `found`, and counts them. Returns `None` if the file can't be read.
    fn search_part(
        &self,
        part: &Part,
        words: &BTreeSet<String>,
        found: &mut BTreeMap<String, PathBuf>,
    ) -> Option<usize> {
        let entry = &self.listing.entries[part.entry];
        if !is_code(entry) {
            return Some(0);
        }
        let file = self.root.path.join(&entry.path);
        let content = read_part(&file, part).ok()?;

        // A name in lower case can't be told from an ordinary identifier.
        let identifiers = content.split(|byte| !byte.is_ascii_alphanumeric() && *byte != b'_');
        let capitalized = identifiers.filter(|word| word.first().is_some_and(u8::is_ascii_uppercase));

        let mut count = 0;
        for word in capitalized.filter_map(|word| words.get(str::from_utf8(word).ok()?)) {
            found.entry(word.clone()).or_insert_with(|| file.clone());
            count += 1;
        }
        Some(count)
    }
}

fn is_code(entry: &Entry) -> bool {
    let Kind::File { is_executable } = entry.kind else { return false };
    let is_searched_kind = match entry.path.extension() {
        Some(extension) => SEARCHED_EXTENSIONS.iter().any(|searched| extension == *searched),
        None => is_executable,
    };
    let is_searched_name = SEARCHED_NAMES.iter().any(|name| entry.path.ends_with(name));
    let is_skipped = entry.path.iter().any(|name| SKIPPED_FOLDERS.iter().any(|skipped| name == *skipped));

    (is_searched_kind || is_searched_name) && !is_skipped && entry.stamp.size <= PIECE_BYTES
}
