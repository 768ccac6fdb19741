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
