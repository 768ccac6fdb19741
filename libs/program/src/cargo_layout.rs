//! Where cargo puts test programs.

use std::path::Path;

/// Returns the folder, such as `target/debug`, in which cargo has built this test program. Returns `None` for a program
/// that lies elsewhere.
///
/// Cargo 1.100 builds it in `build/PACKAGE/HASH/out` below that folder. Users' projects may have an older cargo, which
/// builds it in `deps`.
pub fn profile_folder(test_program: &Path) -> Option<&Path> {
    let folder = test_program.parent()?;
    if folder.ends_with("deps") {
        return folder.parent();
    }

    let build_folder = folder.ancestors().nth(3)?;
    if folder.ends_with("out") && build_folder.ends_with("build") { build_folder.parent() } else { None }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_layouts_lead_to_the_profile_and_other_places_do_not() {
        let profile = Some(Path::new("/shop/target/debug"));
        assert_eq!(profile_folder(Path::new("/shop/target/debug/deps/cart-1f")), profile);
        assert_eq!(profile_folder(Path::new("/shop/target/debug/build/shop/1f/out/cart-1f")), profile);

        for elsewhere in
            ["/shop/target/debug/shop", "/build/a/b/bin/shop", "/a/b/c/out/shop", "/out/shop", "shop"]
        {
            assert_eq!(profile_folder(Path::new(elsewhere)), None, "{elsewhere}");
        }
    }
}
