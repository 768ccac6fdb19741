//! The profile: the private file in which `holdfast login` keeps one cluster's addresses, authorities and tokens.

use crate::CliError;
use serde::{Deserialize, Serialize};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

pub use program::input::file_variable;

/// Names the profile's file, or turns the profile off with `none`.
pub const VARIABLE: &str = "HOLDFAST_PROFILE";

/// The contents of the profile's file. The type does not implement `Debug`, because that would show the tokens.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Profile {
    /// The addresses of nodes that the user gave.
    pub coordinators: Vec<String>,
    /// The members' addresses at the last login.
    pub members: Vec<String>,
    /// The file with the certificate authorities that are trusted for the cluster.
    pub ca_path: Option<PathBuf>,
    /// The user whose password the next login asks for.
    pub user: Option<String>,
    /// The user's token for the cluster.
    pub token: Option<String>,
    /// A file with the token. It takes precedence over `token`, and a long-running command follows changes to it.
    pub token_file: Option<PathBuf>,
    /// The monitor's URL.
    pub monitor: Option<String>,
    /// The file with the certificate authorities that are trusted for the monitor.
    pub monitor_ca_path: Option<PathBuf>,
    /// The user's token for the monitor.
    pub monitor_token: Option<String>,
    /// The recovery daemon that the user gave.
    pub recovery: Option<String>,
    /// The daemons that served TLS on a member's host, at the last login that found any daemon running.
    pub daemons: Vec<String>,
}

/// Returns the path of the user's profile. None if the profile is turned off, or if the user has no home.
pub fn path() -> Option<PathBuf> {
    if let Some(named) = file_variable(VARIABLE) {
        if named == Path::new("none") {
            return None;
        }
        return Some(program::input::full_path(&named));
    }

    let folder = |name| file_variable(name).filter(|path| path.is_absolute());
    let config = match folder("XDG_CONFIG_HOME") {
        Some(config) => config,
        None => folder("HOME")?.join(".config"),
    };
    Some(config.join("holdfast/profile.json"))
}

/// Returns this user's profile, or else the host's. The file is read once for the whole process.
///
/// A missing file is an error only if [`VARIABLE`] names it.
pub fn current() -> Result<Option<&'static Profile>, CliError> {
    static CURRENT: LazyLock<Result<Option<Profile>, String>> = LazyLock::new(read_current);

    CURRENT.as_ref().map(Option::as_ref).map_err(|why| {
        CliError::Usage(format!(
            "the profile can't be used: {why}\nWrite a new one with `holdfast login --coordinators ADDRESS`, \
             or set {VARIABLE}=none to do without it."
        ))
    })
}

/// Finds and reads the profile that [`current`] keeps.
fn read_current() -> Result<Option<Profile>, String> {
    let is_named = file_variable(VARIABLE).is_some();
    if let Some(user_path) = path()
        && (user_path.exists() || is_named)
    {
        return Profile::read(&user_path).map(Some);
    }

    // The host's profile applies only to users who are allowed to read it.
    let host_path = Path::new(site::HOST_PROFILE);
    if !is_named && std::fs::File::open(host_path).is_ok() {
        return Profile::read(host_path).map(Some);
    }
    Ok(None)
}

/// Whether two addresses have the same scheme, host, port and path. An invalid address equals no other.
pub fn is_same(one: &str, other: &str) -> bool {
    let Some(one) = parse_address(one) else { return false };
    let Some(other) = parse_address(other) else { return false };
    one.origin() == other.origin() && one.path() == other.path()
}

fn parse_address(address: &str) -> Option<reqwest::Url> {
    client::http::base_url(address).ok()?.parse().ok()
}

impl Profile {
    /// Reads the profile at `path`, and checks its addresses and tokens.
    pub fn read(path: &Path) -> Result<Profile, String> {
        let invalid = |why: String| format!("{}: {why}", path.display());
        let object = program::config::read_object(path).map_err(|e| program::error_chain(&e))?;
        let mut profile: Profile =
            program::config::from_object(object).map_err(|e| invalid(e.to_string()))?;

        if profile.coordinators.is_empty() {
            return Err(invalid("`coordinators` names no address".into()));
        }
        for address in profile.nodes().chain(profile.all_daemons()).chain(&profile.monitor) {
            client::http::base_url(address).map_err(invalid)?;
        }
        for (key, token) in [("token", &profile.token), ("monitor_token", &profile.monitor_token)] {
            client::http::Access::load(None, token.clone(), None)
                .map_err(|_| invalid(format!("`{key}` is not a token")))?;
        }

        // A relative path in the profile starts at the profile's own folder.
        let files = [&mut profile.ca_path, &mut profile.token_file, &mut profile.monitor_ca_path];
        for file in files.into_iter().flatten() {
            *file = path.with_file_name(&*file);
        }
        Ok(profile)
    }

    /// Replaces the file at `path` atomically. Other users can't read the new file at any moment.
    pub fn write(&self, path: &Path) -> std::io::Result<()> {
        let folder = path.parent().unwrap_or(Path::new("."));
        std::fs::create_dir_all(folder)?;

        let mut draft = tempfile::NamedTempFile::new_in(folder)?;
        writeln!(draft, "{}", serde_json::to_string_pretty(self)?)?;
        draft.as_file().sync_all()?;
        draft.persist(path)?;
        Ok(())
    }

    /// Returns the addresses that the user gave, followed by those of the members.
    pub fn nodes(&self) -> impl Iterator<Item = &String> {
        self.coordinators.iter().chain(&self.members)
    }

    /// Returns the addresses of the recovery daemons, with the default one first.
    pub fn all_daemons(&self) -> impl Iterator<Item = &String> {
        self.recovery.iter().chain(&self.daemons)
    }

    /// Whether every address in these lists belongs to one of the profile's nodes.
    pub fn has_nodes(&self, lists: &[String]) -> bool {
        let mut addresses = lists.iter().flat_map(|list| program::input::list(list));
        addresses.all(|address| self.nodes().any(|known| is_same(known, address)))
    }

    /// Returns the default of `--coordinators`: the addresses that the user gave, followed by the other members.
    ///
    /// If none of the given addresses is a member's, the user goes through a balancer or a tunnel, and the members are
    /// left out.
    pub fn default_coordinators(&self) -> String {
        let is_in = |list: &[String], address: &str| list.iter().any(|known| is_same(known, address));
        let is_direct = self.coordinators.iter().any(|given| is_in(&self.members, given));

        let mut addresses = self.coordinators.clone();
        if is_direct {
            let others = self.members.iter().filter(|member| !is_in(&self.coordinators, member));
            addresses.extend(others.cloned());
        }
        addresses.join(",")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn through(given: &str) -> Profile {
        let members = vec!["https://a:1".into(), "https://b:1".into()];
        Profile { coordinators: vec![given.into()], members, ..Profile::default() }
    }

    #[test]
    fn an_address_is_its_own_only_with_the_same_scheme_host_and_port() {
        let profile = through("https://a:1");
        for own in ["https://A:1/", "https://u:p@b:1", "https://b:1, https://a:1"] {
            assert!(profile.has_nodes(&[own.into()]), "{own}");
        }
        for other in
            ["http://a:1", "https://a:11", "https://a:1@c:1", "https://a:1/x", "https://a:1 https://c:1"]
        {
            assert!(!profile.has_nodes(&[other.into()]), "{other}");
        }
    }

    #[test]
    fn members_are_added_unless_the_user_goes_through_a_balancer() {
        assert_eq!(through("https://b:1").default_coordinators(), "https://b:1,https://a:1");
        assert_eq!(through("https://balancer:1").default_coordinators(), "https://balancer:1");
    }

    proptest! {
        #![proptest_config(ProptestConfig {
            cases: 32, rng_seed: proptest::test_runner::RngSeed::Fixed(1), ..ProptestConfig::default()
        })]

        #[test]
        fn a_profile_reads_back_and_a_cut_one_is_refused_without_its_token(
            user in "\\PC{1,20}", token in "[A-Za-z0-9]{30}", cut: prop::sample::Index,
        ) {
            let folder = tempfile::tempdir().unwrap();
            let path = folder.path().join("profile.json");
            let profile = Profile { user: Some(user), token: Some(token.clone()), ..through("https://a:1") };
            profile.write(&path).unwrap();
            prop_assert!(Profile::read(&path) == Ok(profile));
            let bytes = std::fs::read(&path).unwrap();
            std::fs::write(&path, &bytes[..cut.index(bytes.len() - 1)]).unwrap();
            let why = Profile::read(&path).err().unwrap();
            prop_assert!(why.contains("profile.json") && !why.contains(&token[..10]), "{}", why);
        }
    }
}
