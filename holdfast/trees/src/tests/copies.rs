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
