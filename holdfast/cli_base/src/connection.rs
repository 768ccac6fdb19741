//! How every command finds its addresses, its tokens, and the certificate authorities to trust.
//!
//! These are the sources, from the strongest to the weakest:
//!
//! 1. A flag.
//! 2. An environment variable.
//! 3. The *profile*: the file in which `holdfast login` saves one cluster's addresses, tokens and authorities.
//! 4. The *local stack*: the cluster that `holdfast up` started on this machine.
//! 5. The built-in default.
//!
//! Each function named `to_...` returns the [`Access`], which is the token and the authorities, for one kind of program.
//!
//! Invariant: the profile's tokens and authorities are looked up by the address that is about to be called, so no flag
//! or variable can send them elsewhere.

use crate::profile::{self, Profile, file_variable, is_same};
use crate::{CliError, ClusterArgs, print, running_stack};
use client::ClientError;
use client::http::{Access, TOKEN_VARIABLE};
use program::input::{list, unquoted, without_credentials};
use std::path::{Path, PathBuf};
use std::sync::Once;

/// The variable that stands in for `--coordinators`.
pub const COORDINATORS: &str = "HOLDFAST_COORDINATORS";

/// The defaults of `--coordinators`, `--recovery` and `--monitor`.
pub struct Addresses {
    /// The nodes' addresses, separated by commas.
    pub coordinators: String,
    pub recovery: Option<String>,
    pub monitor: Option<String>,
}

impl Addresses {
    /// Whether `nodes` are some of these nodes.
    fn has_nodes(&self, nodes: &[String]) -> bool {
        let is_known = |node: &String| list(&self.coordinators).any(|known| is_same(known, node));
        !nodes.is_empty() && nodes.iter().all(is_known)
    }
}

/// The value of an environment variable, without quotes around it. An empty value counts as unset.
pub(crate) fn variable(name: &str) -> Option<String> {
    let raw = std::env::var(name).ok()?;
    let value = unquoted(&raw);
    if value.is_empty() { None } else { Some(value.to_owned()) }
}

/// The profile, if there is one and it can be read.
fn readable_profile() -> Option<&'static Profile> {
    profile::current().ok().flatten()
}

/// The nodes that the user *gave*: the value of `--coordinators`, or else of its variable.
///
/// This reads the raw arguments, because the value decides the defaults with which clap parses the command line.
fn given_nodes() -> Option<String> {
    let words = std::env::args_os().map(|word| word.to_string_lossy().into_owned());
    let mut words =
        words.take_while(|word| word != "--").skip_while(|word| !word.starts_with("--coordinators"));
    let Some(flag) = words.next() else { return variable(COORDINATORS) };

    match flag.split_once('=') {
        Some((_, value)) => Some(value.to_owned()),
        None => words.next(),
    }
}

/// Whether the profile chooses the cluster: there is a profile, even a broken one, and no flag or variable overrides it.
pub fn uses_profile() -> bool {
    given_nodes().is_none() && !matches!(profile::current(), Ok(None))
}

/// Whether no flag, variable or profile chooses the cluster, in which case the local stack is meant.
pub fn names_no_cluster() -> bool {
    given_nodes().is_none() && !uses_profile()
}

/// The cluster that the variable, the profile or the local stack names, for a command that has no `--coordinators` flag.
pub fn usual_cluster(ca: Option<&Path>) -> Option<ClusterArgs> {
    let of_profile = || readable_profile().map(Profile::default_coordinators);
    let of_stack = || running_stack::addresses().map(|stack| stack.coordinators);
    let nodes = variable(COORDINATORS).or_else(of_profile).or_else(of_stack)?;
    Some(ClusterArgs {
        coordinators: list(&nodes).map(with_scheme).collect(),
        token_file: file_variable("HOLDFAST_TOKEN_FILE"),
        ca: ca.map(Path::to_owned),
        json: false,
    })
}

/// The connection flags that the user typed, each after a space, so that a suggested command reaches the same cluster.
pub fn typed_flags(cluster: &ClusterArgs) -> String {
    let nodes = Vec::from_iter(cluster.coordinators.iter().map(|node| program::secrets::without_login(node)));
    let path = |file: &Option<PathBuf>| file.as_ref().map(|file| file.display().to_string());
    let values = [
        ("--coordinators", Some(nodes.join(","))),
        ("--token-file", path(&cluster.token_file)),
        ("--ca", path(&cluster.ca)),
    ];

    let mut flags = String::new();
    for (flag, value) in values {
        let is_typed = std::env::args_os().any(|word| word.to_string_lossy().split('=').next() == Some(flag));
        if is_typed && let Some(value) = value {
            flags += &format!(" {flag} {}", program::shell_word(&value));
        }
    }
    flags
}

/// Gives every command the profile's addresses as defaults, or the first fitting ones of `fallback` if there is no profile.
///
/// If the user gave nodes that are not among those addresses, the built-in defaults stay.
pub fn with_addresses(mut command: clap::Command, fallback: fn() -> Vec<Addresses>) -> clap::Command {
    let Some(addresses) = default_addresses(fallback) else { return command };

    let defaults = [
        (COORDINATORS, Some(addresses.coordinators)),
        ("HOLDFAST_RECOVERY", addresses.recovery),
        ("HOLDFAST_MONITOR", addresses.monitor),
    ];
    for (variable_name, value) in defaults {
        if let Some(value) = value {
            // clap takes a default as a `&'static str`.
            let value: &'static str = value.leak();
            command = with_default(command, variable_name, value);
        }
    }
    command
}

/// The addresses that [`with_addresses`] sets as defaults, or `None` if the built-in defaults stay.
fn default_addresses(fallback: fn() -> Vec<Addresses>) -> Option<Addresses> {
    let given = given_nodes().map(|nodes| Vec::from_iter(list(&nodes).map(with_scheme)));

    // A broken profile gives no defaults. `profile_if` reports it when the command connects.
    let Ok(profile) = profile::current() else { return None };

    // Unknown nodes may be another cluster, which has its own monitor and daemons.
    let Some(profile) = profile else {
        let is_meant = |stack: &Addresses| given.as_deref().is_none_or(|nodes| stack.has_nodes(nodes));
        return fallback().into_iter().find(is_meant);
    };
    if given.is_some_and(|nodes| !profile.has_nodes(&nodes)) {
        return None;
    }
    Some(Addresses {
        coordinators: profile.default_coordinators(),
        recovery: profile.all_daemons().next().cloned(),
        monitor: profile.monitor.clone(),
    })
}

/// Sets the default of every option that reads the variable `variable_name`.
///
/// The help hides a default that contains a proxy's password.
fn with_default(command: clap::Command, variable_name: &str, value: &'static str) -> clap::Command {
    command.mut_subcommands(|below| with_default(below, variable_name, value)).mut_args(|arg| {
        if arg.get_env().is_some_and(|name| name == variable_name) {
            arg.default_value(value).hide_default_value(value.contains('@'))
        } else {
            arg
        }
    })
}

/// Turns `HOST:PORT` into `https://HOST:PORT` if the profile or `HOLDFAST_COORDINATORS` lists that URL. Any other address
/// is returned unchanged.
pub fn with_scheme(address: &str) -> String {
    let secure = format!("https://{}", address.trim());

    let listed = variable(COORDINATORS).unwrap_or_default();
    let is_in_variable = list(&listed).any(|known| is_same(known, &secure));
    let is_in_profile = readable_profile().is_some_and(|profile| {
        profile
            .nodes()
            .chain(profile.all_daemons())
            .chain(&profile.monitor)
            .any(|known| is_same(known, &secure))
    });

    if is_in_variable || is_in_profile { secure } else { address.to_owned() }
}

/// A value parser for clap that applies [`with_scheme`].
pub fn address() -> impl clap::builder::TypedValueParser<Value = String> {
    |text: &str| Ok::<_, !>(with_scheme(text))
}

/// Tells a user who is logged in that commands go to the profile's cluster, and not to the stack on this machine.
pub fn note_profile_before_stack() {
    if uses_profile()
        && let Some(profile) = readable_profile()
    {
        print::say(&format!(
            "note: commands go to {}, where you are logged in; for the stack on this machine, set {}=none",
            without_credentials(&profile.coordinators[0]),
            profile::VARIABLE
        ));
    }
}

/// Returns the profile if `has_address` finds in it the address that is about to be called.
///
/// In any other case it returns an empty profile. That has no token and no authorities, so the caller can use its fields
/// without sending credentials to a foreign address.
fn profile_if(has_address: impl Fn(&Profile) -> bool) -> Result<Profile, CliError> {
    // A command may connect several times, but it warns about the profile only once.
    static WARN_ONCE: Once = Once::new();

    match profile::current() {
        Ok(Some(profile)) if has_address(profile) => {
            WARN_ONCE.call_once(|| warn_about_profile(profile));
            Ok(profile.clone())
        }
        Ok(_) => Ok(Profile::default()),
        // The broken profile was to choose the cluster. Without it, the command would act on whichever cluster runs on
        // this machine.
        Err(error) if uses_profile() => Err(error),
        // The user gave the nodes, so the command can go on without the broken profile.
        Err(error) => {
            WARN_ONCE.call_once(|| print::say(&format!("warning: {error}")));
            Ok(Profile::default())
        }
    }
}

/// Warns if the profile's file is open to other users, and if the profile takes precedence over a running local stack.
fn warn_about_profile(profile: &Profile) {
    if let Some(why) = profile::path().as_deref().and_then(program::private::exposed) {
        print::say(&format!("warning: the profile {why}"));
    }
    if let Some(stack) = running_stack::addresses()
        && !profile.has_nodes(&[stack.coordinators])
    {
        note_profile_before_stack();
    }
}

/// Calls [`Access::load`], in which `token_file` wins over `token`, and converts its error.
fn load_access(
    token_file: Option<&Path>,
    token: Option<String>,
    ca: Option<&Path>,
) -> Result<Access, CliError> {
    Ok(Access::load(token_file, token, ca).map_err(ClientError::from)?)
}

/// The token and the authorities for these coordinators.
pub fn to_nodes(
    addresses: &[String],
    token_file: Option<&Path>,
    ca: Option<&Path>,
) -> Result<Access, CliError> {
    let profile = profile_if(|profile| profile.has_nodes(addresses))?;
    let token = variable(TOKEN_VARIABLE);

    // A token in the variable must win over the profile. But `load_access` prefers any file to a token, so the profile's
    // file is passed only if the variable is unset.
    let profile_file = if token.is_none() { profile.token_file.as_deref() } else { None };
    let access =
        load_access(token_file.or(profile_file), token.or(profile.token), ca.or(profile.ca_path.as_deref()))?;
    Ok(access.with_logins_of(addresses))
}

/// The token and the authorities for the recovery daemon at `url`.
///
/// An order is a request that changes something, such as a pause. Only an order needs the operator's token for
/// the cluster. The token comes from the first of these sources that has one:
///
/// 1. `token_file`.
/// 2. The local stack's token file, if `url` is that stack's daemon.
/// 3. The variable `HOLDFAST_TOKEN`.
/// 4. For an order, the cluster's token file, if the daemon is in the profile or uses TLS.
/// 5. For an order, the profile's token, if the daemon is in the profile.
pub fn to_daemon(
    url: &str,
    token_file: Option<&Path>,
    ca: Option<&Path>,
    is_order: bool,
) -> Result<Access, CliError> {
    let profile = profile_if(|profile| profile.all_daemons().any(|daemon| is_same(daemon, url)))?;
    // For a daemon that is not in the profile, `profile_if` returns an empty profile. A real one always lists a node.
    let is_in_profile = !profile.coordinators.is_empty();
    if is_order && uses_profile() && !is_in_profile {
        let daemon = without_credentials(url);
        print::say(&format!(
            "warning: {daemon} is not a daemon of your login, and may belong to another cluster"
        ));
    }

    let variable_token = variable(TOKEN_VARIABLE);
    // Any local program could listen at the default address, and must not get the cluster's token file.
    let is_trusted = is_in_profile || url.starts_with("https://");
    let may_use_cluster_file = is_order && is_trusted && variable_token.is_none();
    let default_file = match running_stack::recovery_token_file(url.trim_start_matches("http://")) {
        Some(stack_file) => Some(stack_file),
        None if may_use_cluster_file => file_variable("HOLDFAST_TOKEN_FILE").or(profile.token_file),
        None => None,
    };
    let profile_token = if is_order { profile.token } else { None };

    // Plain HTTP needs no authorities.
    let ca = if url.starts_with("https") { ca.or(profile.ca_path.as_deref()) } else { None };
    load_access(token_file.or(default_file.as_deref()), variable_token.or(profile_token), ca)
}

/// The token and the authorities for the monitor at `url`.
///
/// If no authority is given for the monitor itself, the cluster's authorities and the system's are trusted.
pub fn to_monitor(
    url: &str,
    token_file: Option<&Path>,
    ca: Option<&Path>,
    cluster_ca: Option<&Path>,
) -> Result<Access, CliError> {
    let profile =
        profile_if(|profile| profile.monitor.as_ref().is_some_and(|monitor| is_same(monitor, url)))?;
    to_monitor_of(profile, url, token_file, ca, cluster_ca)
}

/// Like [`to_monitor`], but takes the credentials from `profile`. The caller ensures that they are meant for `url`.
pub fn to_monitor_of(
    profile: Profile,
    url: &str,
    token_file: Option<&Path>,
    ca: Option<&Path>,
    cluster_ca: Option<&Path>,
) -> Result<Access, CliError> {
    // Plain HTTP needs no authorities.
    if !url.starts_with("https") {
        return load_access(token_file, profile.monitor_token, None);
    }

    // If the monitor has authorities of its own, only those are trusted.
    if let Some(ca) = ca.or(profile.monitor_ca_path.as_deref()) {
        return load_access(token_file, profile.monitor_token, Some(ca));
    }

    let default_ca = file_variable("HOLDFAST_CA").or(profile.ca_path);
    let access = load_access(token_file, profile.monitor_token, cluster_ca.or(default_ca.as_deref()))?;
    Ok(access.with_system_authorities().map_err(ClientError::from)?)
}

/// The authorities for a health check of the program at `url`.
///
/// For the monitor, the result also holds the monitor's token, but a health check does not send it.
pub fn to_health_endpoint(url: &str, ca: Option<&Path>) -> Result<Access, CliError> {
    let Some(profile) = readable_profile() else { return load_access(None, None, ca) };
    let is_url = |address: &String| is_same(address, url);
    if profile.monitor.iter().any(is_url) {
        return to_monitor(url, None, ca, None);
    }

    let is_in_profile = profile.nodes().chain(profile.all_daemons()).any(is_url);
    let profile_ca = if is_in_profile { profile.ca_path.as_deref() } else { None };
    load_access(None, None, ca.or(profile_ca))
}

/// The profile's daemons, in the order in which to try them. The list is empty if the user chose a daemon with
/// `--recovery` or its variable, or if `url` is not in the profile.
///
/// The daemon that was given at the login comes first, and then the daemon on this host.
pub fn daemons_to_choose_from(url: &str) -> Vec<&'static String> {
    let mut words = std::env::args_os().take_while(|word| word != "--");
    let is_named = variable("HOLDFAST_RECOVERY").is_some()
        || words.any(|word| word.to_string_lossy().starts_with("--recovery"));
    let Some(profile) = readable_profile() else { return Vec::new() };
    if is_named || !profile.all_daemons().any(|daemon| is_same(daemon, url)) {
        return Vec::new();
    }

    let mut daemons = Vec::from_iter(profile.all_daemons());
    daemons.sort_by_cached_key(|daemon| {
        let was_given = profile.recovery.as_ref() == Some(*daemon);
        // `false` sorts first.
        (!was_given, !is_on_this_host(daemon))
    });
    daemons
}

/// Whether `url` names this host. Host names are compared without resolving them, because DNS may be what has failed.
fn is_on_this_host(url: &str) -> bool {
    let Ok(url) = reqwest::Url::parse(url) else { return false };
    let host = url.host_str().unwrap_or_default().trim_matches(['[', ']']);
    match host.parse::<std::net::IpAddr>() {
        // A socket can be bound only to an address of this host.
        Ok(address) => std::net::UdpSocket::bind((address, 0)).is_ok(),
        Err(_) => host.split('.').next() == program::machine::host_name().to_lowercase().split('.').next(),
    }
}

/// The end of an error message that suggests the profile's other daemons, when the daemon at `url` does not answer.
///
/// It is empty if `url` is not in the profile, or if the profile has no other daemon.
pub fn other_daemons(url: &str) -> String {
    let Some(profile) = readable_profile() else { return String::new() };
    let (tried, others): (Vec<_>, Vec<_>) = profile.all_daemons().partition(|daemon| is_same(daemon, url));
    if tried.is_empty() || others.is_empty() {
        return String::new();
    }

    let flag = |daemon: &String| {
        format!("--recovery {}", program::shell_word(&program::secrets::without_login(daemon)))
    };
    format!("; try {}", Vec::from_iter(others.into_iter().map(flag)).join(" or "))
}
