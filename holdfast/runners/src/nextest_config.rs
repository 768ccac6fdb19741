//! Finds where a project's nextest profile puts its JUnit report. Each batch overwrites that file, so the client writes
//! the whole run there at the end.

use super::read_toml;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The longest chain of profiles that inherit from each other.
const MAX_INHERITANCE: usize = 32;

pub fn junit_path(cargo: &Path, arguments: &[String], cwd: &Path) -> Option<PathBuf> {
    let mut locate = Command::new(cargo);
    locate.args(["locate-project", "--workspace", "--message-format=plain"]).current_dir(cwd);
    locate.args(option(arguments, "--manifest-path").map(|path| format!("--manifest-path={path}")));
    let manifest = String::from_utf8(locate.output().ok()?.stdout).ok()?;
    let root = Path::new(manifest.trim_end()).parent()?;
    let file =
        option(arguments, "--config-file").map_or(root.join(".config/nextest.toml"), |file| cwd.join(file));
    let config = read_toml(&file)?;
    let text = |keys: &[&str]| keys.iter().try_fold(&config, |table, key| table.get(key))?.as_str();
    let of_shell = std::env::var("NEXTEST_PROFILE").ok();
    let given = option(arguments, "--profile").or(option(arguments, "-P"));
    let profile = given.or(of_shell.as_deref()).unwrap_or("default");
    let lineage = std::iter::successors(Some(profile), |name| text(&["profile", name, "inherits"]));
    let path = lineage
        .take(MAX_INHERITANCE)
        .chain(["default"])
        .find_map(|name| text(&["profile", name, "junit", "path"]))?;
    Some(root.join(text(&["store", "dir"]).unwrap_or("target/nextest")).join(profile).join(path))
}

/// The value in `--name value`, `--name=value` or `-Nvalue`.
fn option<'a>(arguments: &'a [String], name: &str) -> Option<&'a str> {
    let mut own = arguments.iter().take_while(|argument| *argument != "--").enumerate();
    own.find_map(|(at, argument)| match argument.strip_prefix(name)? {
        "" => arguments.get(at + 1).map(String::as_str),
        rest => rest.strip_prefix('=').or((name.len() == 2).then_some(rest)),
    })
}
