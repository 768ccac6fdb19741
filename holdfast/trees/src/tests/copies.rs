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
