//! What a copy is like apart from its contents: its locks, permissions, size and file times.

use super::*;

#[test]
fn a_copy_in_place_leaves_the_lock_of_its_folder_to_the_tasks() {
    let scene = Scene::with("a.py");
    let place = scene.folder.path().join("place");
    let unpack = || scene.unpack(&scene.snapshot(), &place, Placement::InPlace);

    let copy = unpack().unwrap();
    let folder = fs::File::open(&place).unwrap();
    folder.try_lock().unwrap();

    // A worker of an earlier release holds the same lock while it uses the place.
    drop(copy);
    assert!(matches!(unpack(), Err(CacheError::PlaceInUse(_))));
}

#[test]
fn other_users_cannot_read_a_copy_in_place() {
    let scene = Scene::with("keys/secret");
    let mode_of = |path: &Path| path.metadata().unwrap().permissions().mode() & 0o777;
    let unpack = |place: &Path| drop(scene.unpack(&scene.snapshot(), place, Placement::InPlace).unwrap());

    let created = scene.folder.path().join("created");
    unpack(&created);
    assert_eq!(mode_of(&created), 0o700);

    // This is in /tmp, because TMPDIR may be closed to others already.
    let volume = tempfile::tempdir_in("/tmp").unwrap();
    fs::set_permissions(volume.path(), fs::Permissions::from_mode(0o777)).unwrap();
    unpack(volume.path());
    assert_eq!(mode_of(volume.path()), 0o777);
    assert_eq!(mode_of(&volume.path().join("keys/secret")), 0o600);
}

#[test]
fn what_tasks_write_counts_towards_the_limit() {
    for placement in [Placement::InCache, Placement::InPlace] {
        let mut scene = Scene::with("a.c");
        scene.cache.limit_bytes = 100_000;
        let noise: Vec<u8> = (0..2000_u32).flat_map(|number| PieceId::of(&number.to_le_bytes()).0).collect();
        let build_in = |name: &str| {
            let (copy, _) =
                scene.unpack(&scene.snapshot(), &scene.folder.path().join(name), placement).unwrap();
            let product = copy.files().join("built");
            fs::write(&product, &noise).unwrap();
            product
        };

        // The third claim finds that only one of the earlier copies fits.
        let products = ["first", "second", "third"].map(build_in);
        assert_eq!(products.each_ref().map(|file| file.exists()), [false, true, true]);

        scene.cache.trim().unwrap();
        assert_eq!(products.each_ref().map(|file| file.exists()), [false, false, true]);
    }
}

fn set_time(file: &Path, seconds: i64) {
    fs::File::open(file).unwrap().set_modified(times::system_time(seconds * 1_000_000_000 + 7)).unwrap();
}

fn time_of(file: &Path) -> SystemTime {
    file.metadata().unwrap().modified().unwrap()
}

#[test]
fn files_get_their_times_and_new_times_fetch_no_content() {
    let scene = Scene::with("calc.c z.py");
    scene.write("libcalc.so", vec![7; 1_500_000]);
    symlink("calc.c", scene.project.join("link")).unwrap();
    let names = ["calc.c", "libcalc.so", "z.py"];
    let times_in = |folder: &Path| names.map(|name| time_of(&folder.join(name)));

    for (round, all_seconds) in [[300, 200, -100], [100, 400, 400], [100, 400, 400]].into_iter().enumerate() {
        for (name, seconds) in names.into_iter().zip(all_seconds) {
            set_time(&scene.project.join(name), seconds);
        }

        let (copy, fetched) = scene.copy();
        assert_eq!(times_in(&copy.files()), times_in(&scene.project));
        assert_eq!(fetched > 0, round == 0);
    }
}

#[test]
fn the_modules_of_a_reinstalled_environment_keep_the_times_of_their_bytecode() {
    let scene = Scene::with("module.py header.h");
    let names = ["module.py", "header.h"];
    let install_at = |seconds| {
        names.iter().for_each(|name| set_time(&scene.project.join(name), seconds));
        let root = Root::new(&scene.project, Role::Environment, Selection::Everything);
        let snapshot = Snapshot::take(vec![root], &scene.rules, None, &AtomicU64::new(0));
        let (copy, _) = scene.unpack(&snapshot, &scene.project, Placement::InCache).unwrap();
        names.map(|name| time_of(&copy.files().join(name)))
    };

    let [first_module, first_header] = install_at(100);
    let [second_module, second_header] = install_at(200);
    assert_eq!(second_module, first_module);
    assert!(second_header > first_header);
}

#[test]
fn a_changed_file_with_its_old_time_and_size_meets_nothing_that_was_built_from_it() {
    // Large files have pieces of their own, so no neighbour is written again with this module.
    let scene = Scene::with("shop/other.py linked/other.py");
    symlink("../shop/price.py", scene.project.join("linked/price.py")).unwrap();
    let copy_version = |version: u8| {
        scene.write("shop/price.py", vec![version; 1_100_000]);
        set_time(&scene.project.join("shop/price.py"), 100);
        scene.copy().0.files()
    };

    // A task builds from the module, and then deletes it.
    let files = copy_version(1);
    let products = ["shop/__pycache__/price.pyc", "linked/__pycache__/price.pyc", "build/price.o"];
    for product in products.map(|name| files.join(name)) {
        fs::create_dir(product.parent().unwrap()).unwrap();
        fs::write(product, "").unwrap();
    }
    fs::remove_file(files.join("shop/price.py")).unwrap();

    assert_eq!(copy_version(2), files);
    assert_eq!(products.map(|name| files.join(name).exists()), [false; 3]);
}

#[test]
fn a_tree_of_an_earlier_release_is_unpacked_without_times() {
    let scene = Scene::with("a.py");
    let snapshot = scene.snapshot();
    let files = scene.describe(&snapshot);
    let ids = Vec::from_iter(snapshot.roots[0].piece_ids());
    let index = serde_json::json!({"pieces": ids, "counts": [1]}).to_string().into_bytes();
    let tree = PieceId::of(&index);
    let fetch = |id| Ok(if id == tree { index.clone() } else { snapshot.content(id).unwrap() });

    let pieces = times::dated_pieces(tree, &files, &fetch, SystemTime::now()).unwrap();
    let copy = scene.cache.claim(&[&files.roots[0]], Placement::InCache).unwrap().remove(0);
    copy.update(&files, &files.roots[0], &pieces[0], &fetch, &AtomicU64::new(0)).unwrap();
    assert_eq!(picture(&copy.files()), picture(&scene.project));
}
