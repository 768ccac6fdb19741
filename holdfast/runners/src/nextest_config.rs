//! The nextest profile of a run, as the project's configuration file has it.

use super::{ListRequest, read_toml};
use std::path::PathBuf;
use toml::Value;

/// The longest chain of profiles that inherit from each other.
const MAX_INHERITANCE: usize = 32;

/// A profile. It has no settings if the project has no configuration file.
#[derive(Default)]
pub struct Profile {
    /// Where nextest stores the profile's reports.
    folder: PathBuf,
    /// The profile's TOML table, followed by the tables of the profiles that it inherits from.
    lineage: Vec<Value>,
    pub has_test_groups: bool,
}

impl Profile {
    /// Reads the profile that the request selects. Returns an empty profile if the configuration can't be read.
    pub fn of(request: &ListRequest) -> Profile {
        Profile::read(request).unwrap_or_default()
    }

    fn read(request: &ListRequest) -> Option<Profile> {
        let ListRequest { arguments, cwd, .. } = request;
        let root = crate::cargo::workspace::root(request)?;

        let file = option(arguments, "--config-file")
            .map_or(root.join(".config/nextest.toml"), |file| cwd.join(file));
        let config = read_toml(&file)?;

        let get = |keys: &[&str]| keys.iter().try_fold(&config, |table, key| table.get(key));
        let from_environment = request.variable("NEXTEST_PROFILE");
        let given = option(arguments, "--profile").or(option(arguments, "-P"));
        let name = given.or(from_environment.as_deref()).unwrap_or("default");
        let names = std::iter::successors(Some(name), |name| get(&["profile", name, "inherits"])?.as_str());
        let names = names.take(MAX_INHERITANCE).chain(["default"]);

        let store = get(&["store", "dir"]).and_then(Value::as_str).unwrap_or("target/nextest");
        Some(Profile {
            folder: root.join(store).join(name),
            lineage: names.filter_map(|name| get(&["profile", name]).cloned()).collect(),
            has_test_groups: config.get("test-groups").is_some(),
        })
    }

    /// The value at the path `keys`, from this profile or else from the nearest profile that it inherits from.
    pub fn setting(&self, keys: &[&str]) -> Option<&Value> {
        self.lineage.iter().find_map(|profile| keys.iter().try_fold(profile, |table, key| table.get(key)))
    }

    /// The entries of a list such as `overrides`, including the inherited ones.
    pub fn rules(&self, list: &str) -> impl Iterator<Item = &Value> {
        self.lineage.iter().filter_map(move |profile| profile.get(list)?.as_array()).flatten()
    }

    /// Where the JUnit report goes. Each batch overwrites that file, so the client writes the whole run there at the end.
    pub fn junit_path(&self) -> Option<PathBuf> {
        Some(self.folder.join(self.setting(&["junit", "path"])?.as_str()?))
    }
}

/// The value in `--name value`, `--name=value` or `-Nvalue`.
pub fn option<'a>(arguments: &'a [String], name: &str) -> Option<&'a str> {
    let mut options = arguments.iter().take_while(|argument| *argument != "--").enumerate();
    let is_short_option = name.len() == 2;
    options.find_map(|(at, argument)| match argument.strip_prefix(name)? {
        "" => arguments.get(at + 1).map(String::as_str),
        rest => rest.strip_prefix('=').or(is_short_option.then_some(rest)),
    })
}
