use super::manifest::ListedFile;
use super::*;
use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use std::collections::BTreeMap;
use std::fs;
use std::io::{self, Read, Write};
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};
use tempfile::{TempDir, tempdir};

const TASK: &str = "run-abcd-00001";

fn project_with(paths: &[&str]) -> TempDir {
    let project = tempdir().unwrap();
    for path in paths {
        let file = project.path().join(path);
        fs::create_dir_all(file.parent().unwrap()).unwrap();
        fs::write(file, "original").unwrap();
    }
    project
}

fn search_since(since: SystemTime, project: &TempDir, lines: &[&str], has_failed: bool) -> Written {
    let lines: Vec<String> = lines.iter().map(ToString::to_string).collect();
    let patterns = &Patterns::new(&lines).unwrap();
    Search { project: project.path(), copies: &[], since, patterns, has_failed }.run()
}

fn everything_in(project: &TempDir) -> Written {
    search_since(SystemTime::UNIX_EPOCH, project, &[], true)
}

fn run_folder(project: &TempDir) -> RunFolder {
    RunFolder::new(project.path(), 1, "run-abcd")
}

fn unmasked(from: &mut dyn Read, to: &mut dyn Write) -> io::Result<()> {
    io::copy(from, to).map(drop)
}

/// The manifest and the contents of the other pieces, as a client gets them.
fn receive(packed: &mut Packed) -> (Manifest, Vec<Option<Vec<u8>>>) {
    let mut contents = packed.map(Result::unwrap).map(|(id, packed)| pieces::unpack(id, &packed).unwrap());
    (Manifest::decode(&contents.next().unwrap()).unwrap(), contents.map(Some).collect())
}

/// Unpacks an empty file for each path.
fn unpack_paths(folder: &RunFolder, task: &str, paths: &[impl ToString]) -> std::io::Result<Unpacked> {
    let files = paths.iter().map(|path| ListedFile { path: path.to_string(), bytes: 0 }).collect();
    folder.unpack(task, &Manifest { files, pieces: Vec::new() }, &[])
}

fn files_below(folder: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut files = BTreeMap::new();
    for entry in fs::read_dir(folder).unwrap().flatten() {
        let kind = entry.file_type().unwrap();
        if kind.is_dir() {
            files.extend(files_below(&entry.path()));
        } else if kind.is_file() {
            files.insert(entry.path(), fs::read(entry.path()).unwrap());
        }
    }
    files
}

#[test]
fn a_failure_returns_all_but_by_products_and_a_pass_only_what_is_named() {
    let by_products =
        [".env", ".git/a.log", "__pycache__/a", "target/CACHEDIR.TAG", "target/b.log", ".holdfast-files/a"];
    let project = project_with(&[&["a.png", "out/a.log"], &by_products[..]].concat());
    symlink("a.png", project.path().join("link")).unwrap();

    let cases: [(&[&str], bool, &str); 7] = [
        (&[], true, "a.png, out/a.log"),
        (&[], false, ""),
        (&["*.log"], false, "out/a.log"),
        (&["out/"], true, "out/a.log, a.png"),
        (&["target/*.log", "/a.log"], false, "target/b.log"),
        (&["!out/"], true, "a.png"),
        (&["!*"], true, ""),
    ];
    for (lines, has_failed, expected) in cases {
        let written = search_since(SystemTime::UNIX_EPOCH, &project, lines, has_failed);
        assert_eq!(pack(&written, &unmasked).unwrap().receipt.files.to_string(), expected, "{lines:?}");
    }

    let later = SystemTime::now() + Duration::from_secs(1);
    assert!(search_since(later, &project, &["*"], true).is_empty());
}

#[test]
fn files_beyond_the_limits_are_named_and_counted() {
    let project = project_with(&["small"]);
    fs::File::create(project.path().join("video")).unwrap().set_len(MAX_FILE_BYTES + 1).unwrap();
    let receipt = pack(&everything_in(&project), &unmasked).unwrap().receipt;
    assert_eq!(receipt.files.first, ["small"]);
    assert!(receipt.left_out.first[0].starts_with("video ("));

    for number in 0..MAX_FILES + 10 {
        fs::hard_link(project.path().join("small"), project.path().join(number.to_string())).unwrap();
    }
    let mut packed = pack(&everything_in(&project), &unmasked).unwrap();
    assert_eq!(receive(&mut packed).0.files.len(), MAX_FILES);
    assert_eq!(packed.receipt.left_out.count, 12);
}

#[test]
fn names_and_contents_pass_through_the_mask() {
    let project = project_with(&["name"]);
    let upper_case = |from: &mut dyn Read, to: &mut dyn Write| {
        to.write_all(io::read_to_string(from)?.to_uppercase().as_bytes())
    };
    let mut packed = pack(&everything_in(&project), &upper_case).unwrap();

    let (manifest, contents) = receive(&mut packed);
    assert_eq!(packed.receipt.files.first, ["NAME"]);
    assert_eq!(manifest.files[0].path, "NAME");
    assert_eq!(contents, [Some(b"ORIGINAL".to_vec())]);
}

#[test]
fn a_file_that_breaks_off_leaves_nothing_among_the_others() {
    let project = project_with(&["a", "c"]);
    fs::write(project.path().join("b"), "breaking").unwrap();
    let breaking = |from: &mut dyn Read, to: &mut dyn Write| {
        let text = io::read_to_string(from)?;
        to.write_all(text.as_bytes())?;
        if text == "breaking" { Err(io::Error::other("broke off")) } else { Ok(()) }
    };

    let mut packed = pack(&everything_in(&project), &breaking).unwrap();

    assert_eq!(packed.receipt.left_out.first, ["b (broke off)"]);
    assert_eq!(receive(&mut packed).1, [Some(b"originaloriginal".to_vec())]);
}

#[test]
fn a_manifest_beyond_the_limits_is_refused() {
    for (count, bytes) in [(MAX_FILES + 1, 0), (2, u64::MAX), (3, MAX_FILE_BYTES)] {
        let files = (0..count).map(|_| ListedFile { path: "a".into(), bytes }).collect();
        let encoded = Manifest { files, pieces: Vec::new() }.encode().unwrap();
        assert_eq!(Manifest::decode(&encoded).unwrap_err(), ManifestError::TooLarge);
    }
}

#[test]
fn what_a_runner_would_collect_gets_another_ending() {
    let project = project_with(&[]);
    let name_of = |path| unpack_paths(&run_folder(&project), TASK, &[path]).unwrap().arrived.to_string();

    for path in ["a.test.ts", "__tests__/a.js", "conftest.py", "a.js.snap", "dist/package.json"] {
        assert_eq!(name_of(path), format!("{path}.returned"));
    }
    for path in ["coverage/sorter.js", "test-results/test.png", "a.test.ts.html"] {
        assert_eq!(name_of(path), path);
    }
}

#[test]
fn a_link_in_place_of_the_folder_is_not_followed() {
    let project = project_with(&["src/a"]);
    symlink("src", project.path().join(FOLDER)).unwrap();

    assert!(unpack_paths(&run_folder(&project), TASK, &["a"]).is_err());
    assert_eq!(files_below(project.path()).len(), 1);
}

#[test]
fn only_the_last_ten_runs_keep_their_folders() {
    let project = project_with(&[]);
    let folders: Vec<_> = (10..22).map(|number| RunFolder::new(project.path(), number, "run-abcd")).collect();
    for folder in &folders {
        unpack_paths(folder, TASK, &["a"]).unwrap();
    }

    let are_kept: Vec<bool> = folders.iter().map(|folder| folder.path().exists()).collect();
    assert_eq!(are_kept, [&[false; 2][..], &[true; 10]].concat());
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), cases: 32, ..ProptestConfig::default() })]

    #[test]
    fn a_file_arrives_whole_or_is_counted_as_lost(
        sizes in prop::collection::vec(prop_oneof![0..9_usize, PIECE_BYTES - 2..PIECE_BYTES + 2], 1..4),
        lost_piece in 0..4_usize,
    ) {
        let worker = project_with(&[]);
        for (number, size) in sizes.iter().enumerate() {
            let content = [number as u8, 7, 8].repeat(size / 3 + 1);
            fs::write(worker.path().join(number.to_string()), &content[..*size]).unwrap();
        }
        let (manifest, mut contents) = receive(&mut pack(&everything_in(&worker), &unmasked).unwrap());
        let has_loss = contents.get_mut(lost_piece).and_then(Option::take).is_some();

        let client = project_with(&[]);
        let unpacked = run_folder(&client).unpack(TASK, &manifest, &contents).unwrap();

        let arrived = files_below(&run_folder(&client).path_of(TASK));
        prop_assert_eq!(unpacked.lost.count > 0, has_loss);
        prop_assert_eq!(arrived.len() + unpacked.lost.count, sizes.len());
        for (path, content) in arrived {
            prop_assert!(content == fs::read(worker.path().join(path.file_name().unwrap())).unwrap());
        }
    }

    #[test]
    fn no_path_leaves_the_folder_or_replaces_a_file(
        paths in prop::collection::vec(r"(TOP/|(\.\./){1,3})?((a|link|\.|\.\.|\.git|)/){0,2}(a|kept|link|\x00)", 1..30),
        task in r"(\.\./|a){0,3}",
    ) {
        let project = project_with(&["kept"]);
        let folder = run_folder(&project);
        let batch = folder.path_of(&task);
        unpack_paths(&folder, &task, &["kept"]).unwrap();
        fs::write(batch.join("kept"), "edited").unwrap();
        symlink("../../..", batch.join("link")).unwrap();
        let before = files_below(project.path());

        let top = project.path().to_str().unwrap();
        let paths: Vec<String> = paths.iter().map(|path| path.replace("TOP", top)).collect();
        let unpacked = unpack_paths(&folder, &task, &paths).unwrap();

        let mut after = files_below(project.path());
        after.retain(|path, _| before.contains_key(path) || !path.starts_with(&batch));
        prop_assert_eq!(after, before);
        prop_assert!(!batch.join(".git").exists());
        prop_assert_eq!(unpacked.arrived.count + unpacked.refused.count, paths.len());
    }

    #[test]
    fn a_changed_manifest_is_refused_or_accounts_for_every_file(at in 0..12_usize, byte: u8) {
        let project = project_with(&["a", "b/c"]);
        let (manifest, contents) = receive(&mut pack(&everything_in(&project), &unmasked).unwrap());
        let mut encoded = manifest.encode().unwrap();
        encoded[at] = byte;

        if let Ok(changed) = Manifest::decode(&encoded) {
            let Unpacked { arrived, lost, refused } = run_folder(&project).unpack(TASK, &changed, &contents).unwrap();
            prop_assert_eq!(arrived.count + lost.count + refused.count, changed.files.len());
        }
    }
}
