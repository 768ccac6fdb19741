//! The way of a tree from a project to a copy, without a cluster.

mod choice;
mod copies;

use crate::cache::{Cache, CacheError, Copy, Placement};
use crate::compare::{self, OwnFolder};
use crate::files::{Contents, RootSummary};
use crate::format::{self, Body, Item};
use crate::snapshot::{Limits, Refusal};
use crate::times::{self, DatedPiece};
use crate::{Files, Index, Role, Root, Rules, Selection, Snapshot, project};
use pieces::PieceId;
use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::SystemTime;

/// A project and a worker's cache in one temporary folder.
struct Scene {
    folder: tempfile::TempDir,
    project: PathBuf,
    cache: Cache,
    rules: Rules,
}

impl Scene {
    fn with(names: &str) -> Scene {
        let folder = tempfile::tempdir().unwrap();
        let project = folder.path().join("shop");
        fs::create_dir(&project).unwrap();
        let cache = Cache { folder: folder.path().join("cache"), limit_bytes: 100 << 20 };
        let scene = Scene { folder, project, cache, rules: Rules::default() };
        names.split_whitespace().for_each(|name| scene.write(name, name));
        scene
    }

    fn write(&self, name: &str, content: impl AsRef<[u8]>) {
        let file = self.project.join(name);
        fs::create_dir_all(file.parent().unwrap()).unwrap();
        fs::write(file, content).unwrap();
    }

    fn git(&self, line: &str) {
        let mut git = std::process::Command::new("git");
        assert!(
            git.args(line.split(' ')).current_dir(&self.project).output().unwrap().status.success(),
            "{line}"
        );
    }

    fn snapshot(&self) -> Snapshot {
        let root = Root::new(&self.project, Role::Project, Selection::Source);
        Snapshot::take(vec![root], &self.rules, Some(&self.cache.folder), &AtomicU64::new(0))
    }

    fn listed(&self) -> String {
        let snapshot = self.snapshot();
        let relative = |path: PathBuf| path.strip_prefix(&self.project).unwrap().display().to_string();
        snapshot.roots[0].paths().map(relative).collect::<Vec<_>>().join(" ")
    }

    fn describe(&self, snapshot: &Snapshot) -> Files {
        Files {
            run: "run-1".into(),
            tree: Some(snapshot.tree),
            roots: snapshot.summaries(true),
            rules: self.rules.clone(),
            proof: None,
            trusts_unlisted: false,
        }
    }

    /// Unpacks a snapshot as if its root were at `path`. Returns the copy, and how many pieces were fetched.
    fn unpack(
        &self,
        snapshot: &Snapshot,
        path: &Path,
        placement: Placement,
    ) -> Result<(Copy, usize), CacheError> {
        let mut files = self.describe(snapshot);
        files.roots[0].root.path = path.to_owned();
        let content = |id| Ok(snapshot.content(id).unwrap());
        let pieces = times::dated_pieces(snapshot.tree, &files, &content, SystemTime::now()).unwrap();
        let copy = self.cache.claim(&[&files.roots[0]], placement)?.remove(0);

        let fetched = AtomicUsize::new(0);
        let fetch = |id| {
            fetched.fetch_add(1, Ordering::Relaxed);
            Ok(snapshot.content(id).unwrap())
        };
        copy.update(&files, &files.roots[0], &pieces[0], &fetch, &AtomicU64::new(0)).unwrap();
        Ok((copy, fetched.into_inner()))
    }

    fn copy(&self) -> (Copy, usize) {
        self.unpack(&self.snapshot(), &self.project, Placement::InCache).unwrap()
    }
}

/// Everything in a folder, without following links.
fn picture(folder: &Path) -> BTreeMap<PathBuf, (&'static str, Vec<u8>)> {
    let mut all = BTreeMap::new();
    let mut folders = vec![folder.to_owned()];
    while let Some(next) = folders.pop() {
        for entry in fs::read_dir(next).unwrap().map(Result::unwrap) {
            let found = entry.metadata().unwrap();
            let shown = if found.is_dir() {
                folders.push(entry.path());
                ("folder", Vec::new())
            } else if found.is_symlink() {
                ("link", entry.path().read_link().unwrap().into_os_string().into_encoded_bytes())
            } else {
                let kind = if found.permissions().mode() & 0o100 == 0 { "file" } else { "program" };
                (kind, fs::read(entry.path()).unwrap())
            };
            all.insert(entry.path().strip_prefix(folder).unwrap().to_owned(), shown);
        }
    }
    all
}

#[test]
fn ignored_files_secrets_and_caches_stay_at_home_with_or_without_git() {
    for is_repository in [false, true] {
        let scene = Scene::with(
            "a.py _version.py fast.so notes.log build/b.py .env .env.local __pycache__/a.pyc v/pyvenv.cfg v/lib.py \
             target/CACHEDIR.TAG target/x node_modules/x/i.js .coverage docs/keep.log",
        );
        scene.write(".gitignore", b"\xef\xbb\xbf*.log\r\n# caf\xe9\r\nbuild/\r\n_version.py\r\n*.so\r\n");
        scene.write("docs/.gitignore", "!keep.log\n");
        if is_repository {
            scene.git("init -q");
        }
        assert_eq!(scene.listed(), ".gitignore _version.py a.py docs/.gitignore docs/keep.log fast.so");
        assert_eq!(
            project::node_modules_in(&scene.project, &scene.rules),
            [scene.project.join("node_modules")]
        );
    }
}

#[test]
fn a_tracked_file_is_found_among_ignored_folders_with_similar_names() {
    let scene = Scene::with("out-a/x out.b out/deep/kept out/other out0/x outer/x");
    scene.write(".gitignore", "out*\n");
    scene.git("init -q");
    scene.git("add -f out-a/x out.b out/deep/kept outer/x");

    assert_eq!(scene.listed(), ".gitignore out-a/x out.b out/deep/kept outer/x");
}

#[test]
fn what_git_tracks_is_sent_whatever_ignores_it_also_in_a_nested_repository() {
    let scene = Scene::with("build/kept build/other .env.example lib/a.log lib/b.tmp lib/c.tmp");
    scene.write(".gitignore", "build/\n*.log\n");
    scene.write("lib/.gitignore", "*.tmp\n");
    scene.git("init -q");
    scene.git("add -f build/kept .env.example");
    scene.git("-C lib init -q");
    scene.git("-C lib add -f b.tmp");
    assert_eq!(scene.listed(), ".env.example .gitignore build/kept lib/.gitignore lib/a.log lib/b.tmp");
}

#[test]
fn include_and_exclude_change_the_list() {
    let mut scene = Scene::with("a.py big/x .env data/a.bin data/b.txt data/deep/c.bin report.xml");
    scene.write(".gitignore", "data/\n");
    let pattern = |name: &str| format!("{}/{name}", Rules::literal(&scene.project));
    scene.rules = Rules {
        include: vec![pattern(".env"), pattern("data/*.bin")],
        exclude: vec![pattern("big")],
        outputs: vec![pattern("report.xml")],
        ..Rules::default()
    };
    assert_eq!(scene.listed(), ".env .gitignore a.py data/a.bin");
}

#[test]
fn a_tracked_folder_that_became_a_link_is_not_followed() {
    let scene = Scene::with("out/a");
    scene.git("init -q");
    scene.git("add .");
    fs::rename(scene.project.join("out"), scene.folder.path().join("private")).unwrap();
    symlink(scene.folder.path().join("private"), scene.project.join("out")).unwrap();
    assert_eq!(scene.listed(), "out");
}

#[test]
fn a_project_is_found_from_a_folder_in_it() {
    let scene = Scene::with("pyproject.toml tests/unit/a.py scratch/other/b.py");
    assert_eq!(project::top_of(&scene.project.join("tests/unit")), scene.project);

    scene.git("init -q");
    scene.write(".gitignore", "scratch/\n");
    scene.write("scratch/other/setup.py", "");
    assert_eq!(project::top_of(&scene.project.join("scratch/other")), scene.project.join("scratch/other"));
}

#[test]
fn one_changed_line_fetches_one_piece_and_undoes_what_tests_did() {
    let scene = Scene::with("");
    (0..4000).for_each(|number| scene.write(&format!("{}/{number}.py", number % 10), "1"));
    scene.write("large.bin", vec![7; 2_500_000]);
    assert!(scene.copy().1 > 10);

    scene.write("3/3.py", "2");
    let (copy, fetched) = scene.copy();
    assert_eq!(fetched, 1);

    let files = copy.files();
    drop(copy);
    fs::write(files.join("4/4.py"), "9").unwrap();
    fs::OpenOptions::new().write(true).open(files.join("large.bin")).unwrap().set_len(5).unwrap();
    fs::create_dir_all(files.join("left/behind")).unwrap();
    fs::set_permissions(files.join("left"), fs::Permissions::from_mode(0o000)).unwrap();
    scene.copy();
    assert_eq!(picture(&files), picture(&scene.project));
}

#[test]
fn bytecode_stays_only_beside_unchanged_sources() {
    let scene = Scene::with("edited/a.py");
    (0..1200).for_each(|number| scene.write(&format!("edited/{number}.txt"), ""));
    (0..1200).for_each(|number| scene.write(&format!("same/{number}.py"), ""));
    let files = scene.copy().0.files();
    for folder in ["edited", "same"] {
        fs::create_dir(files.join(folder).join("__pycache__")).unwrap();
    }

    scene.write("edited/0.txt", "other");
    scene.copy();
    assert!(files.join("same/__pycache__").exists() && !files.join("edited/__pycache__").exists());
}

#[test]
fn a_piece_is_not_made_again_from_a_changed_file() {
    let scene = Scene::with("");
    // This is more than a snapshot keeps in memory.
    scene.write("large.bin", vec![1; 70 << 20]);
    let snapshot = scene.snapshot();
    scene.write("large.bin", vec![2; 70 << 20]);
    let error = snapshot.piece_ids().into_iter().find_map(|id| snapshot.content(id).err()).unwrap();
    assert_eq!(error.0, scene.project.join("large.bin"));
}

#[test]
fn a_tree_over_the_limit_is_refused_with_its_largest_folder() {
    let scene = Scene::with("a.py data/x data/y");
    assert!(scene.snapshot().refusal(Limits { bytes: 100, files: 3 }).is_none());
    let refusal = scene.snapshot().refusal(Limits { bytes: 100, files: 2 }).unwrap();
    assert!(
        matches!(&refusal, Refusal::TooLarge { largest, .. } if largest.contains("shop/data (2 files, 12 B), "))
    );
}

#[test]
fn an_own_folder_is_used_only_if_it_has_the_same_files() {
    let scene = Scene::with("a.py b.py");
    let mut files = scene.describe(&scene.snapshot());
    let look = |files: &Files| compare::own_folder(files, &files.roots[0], None, &AtomicU64::new(0));
    fs::create_dir(scene.project.join("empty")).unwrap();
    scene.write("__pycache__/a.pyc", "");
    let OwnFolder::Equal(mut stamps) = look(&files) else { panic!("it differs") };
    assert!(stamps.take_changes().is_empty());

    let (copy, _) = scene.copy();
    scene.write("b.py", "B.py");
    let RootSummary { root, contents } = files.roots[0].clone();
    assert_eq!(stamps.take_changes(), [scene.project.join("b.py")]);
    assert_eq!(look(&files), OwnFolder::Different);
    assert_eq!(compare::sample_that_differs(&root, contents.as_ref().unwrap()), Some("b.py"));
    assert_eq!(compare::file_that_differs(&files, &root, &copy.files()), Some("b.py".into()));

    let proof = project::Proof::write(&scene.project, "run-1").unwrap();
    files.proof = Some(proof.file().to_owned());
    assert_eq!(look(&files), OwnFolder::Shared);
}

#[test]
fn a_copy_serves_one_run_at_a_time_and_the_least_recently_used_goes_first() {
    let mut scene = Scene::with("");
    scene.write("data", vec![0; 40_000]);
    scene.cache.limit_bytes = 100_000;
    let snapshot = scene.snapshot();
    let claim =
        |name: &str| scene.unpack(&snapshot, Path::new(name), Placement::InCache).map(|(copy, _)| copy);

    let first = claim("/a").unwrap();
    let second = claim("/a").unwrap();
    assert_ne!(first.files(), second.files());
    assert!(matches!(claim("/b"), Err(CacheError::InUse { .. })));

    let [older, newer] = [first.files(), second.files()];
    fs::File::open(older.with_file_name("facts.json")).unwrap().set_modified(std::time::UNIX_EPOCH).unwrap();
    drop((first, second));
    claim("/b").unwrap();
    assert!(!older.exists() && newer.exists());
}

#[test]
fn a_copy_in_place_replaces_only_what_is_ours() {
    let scene = Scene::with("a.py");
    let snapshot = scene.snapshot();
    let place = scene.folder.path().join("home/anna/shop");
    let unpack = |path: &Path| scene.unpack(&snapshot, path, Placement::InPlace).map(drop);
    assert!(matches!(unpack(&scene.project), Err(CacheError::Occupied(_))));

    // The copy of a folder further up takes the place of the first one.
    unpack(&place).unwrap();
    unpack(&scene.folder.path().join("home")).unwrap();
    assert!(!place.exists() && scene.folder.path().join("home/a.py").exists());
    unpack(&place).unwrap();

    // Somebody makes a checkout there.
    fs::create_dir(place.join(".git")).unwrap();
    assert!(matches!(unpack(&place), Err(CacheError::Occupied(_))));
    assert!(matches!(unpack(&scene.folder.path().join("home")), Err(CacheError::Occupied(_))));
    assert!(place.join(".git").exists() && place.join("a.py").exists());
}

#[test]
fn a_copy_in_place_follows_no_link_and_spares_a_later_checkout_but_not_one_of_its_tests() {
    let mut scene = Scene::with("a.py");
    let precious = scene.folder.path().join("precious");
    fs::create_dir_all(precious.join("inside")).unwrap();
    symlink(&precious, scene.project.join("link")).unwrap();
    let snapshot = scene.snapshot();
    let place = scene.folder.path().join("place");

    let (copy, _) = scene.unpack(&snapshot, &place, Placement::InPlace).unwrap();
    fs::create_dir_all(place.join("of_a_test/.git")).unwrap();
    // This is another worker, which knows nothing of the first one's copies.
    scene.cache.folder.set_file_name("other-cache");
    let unpack = |path: &Path| scene.unpack(&snapshot, path, Placement::InPlace).map(drop);
    assert!(matches!(unpack(&place), Err(CacheError::PlaceInUse(_))));
    assert!(matches!(unpack(&place.join("link")), Err(CacheError::PlaceInUse(_))));
    drop(copy);

    unpack(&place.join("link")).unwrap();
    unpack(&place).unwrap();
    assert!(precious.join("inside").exists() && !place.join("of_a_test").exists());

    // The clock that stamps files has to move on.
    std::thread::sleep(std::time::Duration::from_millis(50));
    fs::create_dir_all(place.join("theirs/.git")).unwrap();
    assert!(matches!(unpack(&place), Err(CacheError::Occupied(_))));
    assert!(matches!(
        unpack(scene.folder.path().join("place/theirs").as_path()),
        Err(CacheError::Occupied(_))
    ));
    assert!(place.join("theirs/.git").exists());
}

#[test]
fn a_file_of_patterns_that_the_repository_names_counts() {
    let scene = Scene::with("a.py secret.key");
    fs::write(scene.folder.path().join("patterns"), "*.key\n").unwrap();
    scene.git("init -q");
    scene.git("config core.excludesFile ../patterns");
    assert_eq!(scene.listed(), "a.py");
}

#[test]
fn links_to_what_is_not_sent_are_found() {
    let scene = Scene::with("a.py");
    let library = scene.folder.path().canonicalize().unwrap().join("library");
    fs::create_dir(&library).unwrap();
    for (link, target) in [("in", "a.py"), ("out", "../library"), ("broken", "gone"), ("shell", "/bin/sh")] {
        symlink(target, scene.project.join(link)).unwrap();
    }
    assert_eq!(scene.snapshot().links_leading_out(), [(scene.project.join("out"), library)]);
}

/// Paths that collide often, and some that try to leave.
fn any_path() -> impl Strategy<Value = String> {
    let name = prop_oneof![8 => "[abc]", 1 => Just("..".to_owned()), 1 => Just(String::new())];
    prop::collection::vec(name, 1..4).prop_map(|names| names.join("/"))
}

/// An item of a tree: its path, its kind, and which target it has if it is a link.
fn any_items() -> impl Strategy<Value = Vec<(String, u8, usize)>> {
    prop::collection::vec((any_path(), 0..4_u8, 0..5_usize), 0..4)
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), cases: 200, ..ProptestConfig::default() })]

    #[test]
    fn a_copy_equals_its_project_after_any_changes(rounds in prop::collection::vec(any_items(), 1..5)) {
        let scene = Scene::with("");
        for (round, items) in rounds.iter().enumerate() {
            for (name, kind, _) in items.iter().filter(|(name, ..)| name.split('/').all(|it| it.len() == 1)) {
                let path = scene.project.join(name);
                for above in Vec::from_iter(path.ancestors().take_while(|it| *it != scene.project)).iter().rev() {
                    let _ = fs::remove_file(above);
                }
                let _ = fs::remove_dir_all(&path);
                fs::create_dir_all(path.parent().unwrap()).unwrap();
                match kind {
                    0 => fs::write(&path, round.to_string()).unwrap(),
                    1 => symlink("/nowhere", &path).unwrap(),
                    2 => fs::create_dir(&path).unwrap(),
                    _ => {}
                }
            }
            prop_assert_eq!(picture(&scene.copy().0.files()), picture(&scene.project));
        }
    }

    #[test]
    fn no_tree_writes_outside_its_copy(trees in prop::collection::vec(prop::collection::vec(any_items(), 1..4), 1..4)) {
        let scene = Scene::with("a/a b");
        let before = picture(&scene.project);
        let outside = scene.project.display().to_string();
        let targets = [outside.clone(), format!("{outside}/b"), "../../../../shop".into(), "..".into(), "a".into()];
        let contents = Contents { entries: 100, bytes: 10_000, digest: PieceId::of(b""), newest: BTreeMap::new() };
        let summary = RootSummary { root: Root::new("/shop", Role::Project, Selection::Source), contents: Some(contents) };
        let files = Files { roots: vec![summary.clone()], ..scene.describe(&scene.snapshot()) };

        let mut pieces = BTreeMap::new();
        for tree in trees {
            for items in tree {
                let mut piece = Vec::new();
                for (path, kind, target) in &items {
                    let (body, content) = match kind {
                        0 => (Body::EmptyFolder, &b""[..]),
                        1 => (Body::File { is_executable: true, size: 1, offset: 0 }, &b"x"[..]),
                        _ => (Body::Link, targets[*target].as_bytes()),
                    };
                    format::append(&mut piece, &Item { path: path.as_bytes(), body, content });
                }
                if format::decode(&piece).is_ok() {
                    pieces.insert(PieceId::of(&piece), piece);
                }
            }
            // Earlier pieces stay in the tree, so that later ones meet their links.
            let copy = scene.cache.claim(&[&summary], Placement::InCache).unwrap().remove(0);
            let ids = Vec::from_iter(pieces.keys().map(|&id| DatedPiece { id, times: vec![Some(0); 3] }));
            let _ = copy.update(&files, &summary, &ids, &|id| Ok(pieces[&id].clone()), &AtomicU64::new(0));
            prop_assert_eq!(&picture(&scene.project), &before);
            prop_assert_ne!(scene.project.join("b").metadata().unwrap().modified().unwrap(), SystemTime::UNIX_EPOCH);
            prop_assert!(["a", "b", "c"].iter().all(|name| !copy.files().with_file_name(name).exists()));
        }
    }

    #[test]
    fn only_plain_paths_are_decoded(path in any_path(), noise: Vec<u8>) {
        let item = Item { path: path.as_bytes(), body: Body::Link, content: b"x" };
        let mut piece = Vec::new();
        format::append(&mut piece, &item);
        let is_plain = path.split('/').all(|name| name.len() == 1);
        prop_assert_eq!(format::decode(&piece).ok(), is_plain.then(|| vec![item]));

        piece.extend(&noise);
        let _ = format::decode(&piece);
        let _ = Index::split(&noise, 1);
    }
}

#[test]
fn a_wrong_remembered_id_fails_only_one_run() {
    let scene = Scene::with("a.py");
    let memory = crate::hash_memory::HashMemory::of(&scene.cache.folder, &scene.project);
    let deadline = std::time::Instant::now() + std::time::Duration::from_secs(30);
    while memory.load().is_empty() {
        assert!(std::time::Instant::now() < deadline, "the file's id is never remembered");
        std::thread::sleep(std::time::Duration::from_millis(100));
        scene.snapshot();
    }
    let wrong = PieceId::of(b"other content");
    memory.save(&memory.load().into_keys().map(|key| (key, wrong)).collect()).unwrap();

    assert!(scene.snapshot().content(wrong).is_err());
    let next = scene.snapshot();
    assert!(next.piece_ids().into_iter().all(|id| next.content(id).is_ok()));
}
