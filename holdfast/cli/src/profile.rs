//! The profile: the private file in which `holdfast login` keeps one cluster's addresses, authorities and tokens.

use crate::CliError;
use serde::{Deserialize, Serialize};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

/// Names the profile's file, or turns the profile off with `none`.
pub const VARIABLE: &str = "HOLDFAST_PROFILE";

/// It has no `Debug`, which would show the tokens.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Profile {
    /// The addresses that the user gave.
    pub coordinators: Vec<String>,
    /// The members' addresses at the last login.
    pub members: Vec<String>,
    pub ca_path: Option<PathBuf>,
    /// Whose password the next login asks for.
    pub user: Option<String>,
    pub token: Option<String>,
    /// A file with the token, which wins over `token`. A command that runs for long follows its changes.
    pub token_file: Option<PathBuf>,
    pub monitor: Option<String>,
    pub monitor_ca_path: Option<PathBuf>,
    pub monitor_token: Option<String>,
    /// The recovery daemon that the user gave.
    pub recovery: Option<String>,
    /// The daemons that served TLS on a member's host at the last login.
    pub daemons: Vec<String>,
}

/// The value of a variable that names a file. An empty one counts as unset.
pub fn file_variable(name: &str) -> Option<PathBuf> {
    let value = std::env::var_os(name)?;
    let Some(text) = value.to_str() else { return Some(value.into()) };
    (!program::input::unquoted(text).is_empty()).then(|| program::input::path(text).0)
}

/// Where the profile is kept. None if it is turned off, or if the user has no home.
pub fn path() -> Option<PathBuf> {
    if let Some(named) = file_variable(VARIABLE) {
        return (named != Path::new("none")).then(|| program::input::full_path(&named));
    }
    let folder = |name| file_variable(name).filter(|path| path.is_absolute());
    let config = folder("XDG_CONFIG_HOME").or_else(|| Some(folder("HOME")?.join(".config")))?;
    Some(config.join("holdfast/profile.json"))
}

/// This user's profile, or else the host's, read once. A missing file is an error only if [`VARIABLE`] names it.
pub fn current() -> Result<Option<&'static Profile>, CliError> {
    static READ: LazyLock<Result<Option<Profile>, String>> = LazyLock::new(|| {
        let is_named = file_variable(VARIABLE).is_some();
        let of_host =
            || Some(site::HOST_PROFILE.into()).filter(|path| !is_named && std::fs::File::open(path).is_ok());
        let path = path().filter(|path| path.exists() || is_named).or_else(of_host);
        path.map(|path| Profile::read(&path)).transpose()
    });
    READ.as_ref().map(Option::as_ref).map_err(|why| {
        CliError::Usage(format!(
            "the profile can't be used: {why}\nWrite a new one with `holdfast login --coordinators ADDRESS`, \
             or set {VARIABLE}=none to do without it."
        ))
    })
}

/// Whether two addresses have the same scheme, host, port and path.
pub fn is_same(one: &str, other: &str) -> bool {
    let place = |address| {
        let url: reqwest::Url = client::http::base_url(address).ok()?.parse().ok()?;
        Some((url.origin(), url.path().to_owned()))
    };
    place(one).is_some_and(|one| Some(one) == place(other))
}

impl Profile {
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
        for file in [&mut profile.ca_path, &mut profile.token_file, &mut profile.monitor_ca_path]
            .into_iter()
            .flatten()
        {
            *file = path.with_file_name(&*file);
        }
        Ok(profile)
    }

    /// Replaces the file in one step. Other users can't read it at any moment.
    pub fn write(&self, path: &Path) -> std::io::Result<()> {
        let folder = path.parent().unwrap_or(Path::new("."));
        std::fs::create_dir_all(folder)?;
        let mut draft = tempfile::NamedTempFile::new_in(folder)?;
        writeln!(draft, "{}", serde_json::to_string_pretty(self)?)?;
        draft.as_file().sync_all()?;
        draft.persist(path)?;
        Ok(())
    }

    pub fn nodes(&self) -> impl Iterator<Item = &String> {
        self.coordinators.iter().chain(&self.members)
    }

    /// The daemons, the default one first.
    pub fn all_daemons(&self) -> impl Iterator<Item = &String> {
        self.recovery.iter().chain(&self.daemons)
    }

    /// Whether every address in these lists is one of its nodes.
    pub fn has_nodes(&self, lists: &[String]) -> bool {
        let mut addresses = lists.iter().flat_map(|list| program::input::list(list));
        addresses.all(|address| self.nodes().any(|own| is_same(own, address)))
    }

    /// The given addresses and the other members. Behind a balancer or a tunnel, only the given ones.
    pub fn default_coordinators(&self) -> String {
        let is_in = |list: &[String], address: &str| list.iter().any(|own| is_same(own, address));
        let is_direct = self.coordinators.iter().any(|given| is_in(&self.members, given));
        let others = self.members.iter().filter(|member| is_direct && !is_in(&self.coordinators, member));
        Vec::from_iter(self.coordinators.iter().chain(others).map(String::as_str)).join(",")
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
