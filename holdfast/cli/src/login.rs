//! `holdfast login` and `holdfast logout`, which write and delete the profile.
//!
//! The profile is the private file from which other commands take the cluster's addresses, its certificate authorities
//! and the user's tokens. A login writes it only after the cluster has accepted the credentials.
//!
//! A login starts from the last profile if that is for the same cluster. If no flag or variable names the nodes
//! ([`connection::uses_profile`]), the command renews the last login. A failure of the monitor is only a warning.

use api::ErrorCode;
use api::access::{LoggedIn, Login, TokenHolder};
use api::cluster::Members;
use cli_base::profile::{self, Profile, VARIABLE, is_same};
use cli_base::{CliError, ClusterArgs, connection, password, print, verdict};
use client::http::{Access, base_url, scheme};
use client::{Client, ClientError, Repeat};
use program::input::{full_path, list};
use program::secrets::without_login;
use serde_json::json;
use std::path::{Path, PathBuf};
use std::time::Duration;

const WHOAMI: &str = "/api/auth/whoami";
const LOGIN: &str = "/api/auth/login";
/// How long the monitor may take to answer.
const MONITOR_LIMIT: Duration = Duration::from_secs(10);

/// The arguments of `holdfast login`.
#[derive(Debug, clap::Args)]
pub struct LoginCommand {
    #[command(flatten)]
    cluster: ClusterArgs,
    /// A name in the nodes' `auth_users`. The password is asked for, or read from standard input.
    #[arg(long, visible_alias = "username", value_name = "NAME")]
    user: Option<String>,
    /// Address of the monitor.
    #[arg(long, env = "HOLDFAST_MONITOR", value_name = "URL", value_parser = connection::address())]
    monitor: Option<String>,
    /// Certificates (PEM) of the authorities to trust for the monitor; by default those of --ca and the system.
    #[arg(long, env = verdict::CA_VARIABLE, value_name = "FILE")]
    monitor_ca: Option<PathBuf>,
    /// File with the token of the monitor's `access_token_file`. Without it, --user logs in to the monitor too.
    #[arg(long, env = verdict::TOKEN_FILE_VARIABLE, value_name = "FILE")]
    monitor_token_file: Option<PathBuf>,
    /// Address of a recovery daemon. Those that serve TLS are found without it.
    #[arg(long, env = "HOLDFAST_RECOVERY", value_name = "HOST:PORT", value_parser = connection::address())]
    recovery: Option<String>,
}

impl LoginCommand {
    pub async fn run(self) -> Result<u8, CliError> {
        let path = replaceable_profile_path()?;
        let mut profile = self.draft_profile()?;
        cli_base::no_cluster::require_cluster()?;
        self.authenticate(&mut profile).await?;

        // This request checks the token, and tells whose it is.
        let client = client_of(&profile, profile.token.clone())?;
        let holder: TokenHolder = client.get(WHOAMI).await.map_err(|error| match error.code() {
            Some(ErrorCode::Unauthorized) => {
                CliError::NotSo(format!("{error}. Give --user NAME, or another --token-file"))
            }
            _ => error.into(),
        })?;

        let mut cluster_id = None;
        if let Some((id, members)) = fetch_id_and_members(&client).await? {
            record_members_and_daemons(&client, &id, members, &mut profile).await?;
            cluster_id = Some(id);
        }
        if let Err(why) = check_monitor(&profile, cluster_id.as_slice()).await {
            print::say(&format!("warning: {why}"));
        }

        profile
            .write(&path)
            .map_err(|source| CliError::Io { what: format!("writing {}", path.display()), source })?;

        let expires_at =
            client.access().token_expiry().and_then(|end| jiff::Timestamp::from_second(end).ok());
        self.show(&profile, &path, holder.verified.then_some(&holder), expires_at);
        Ok(0)
    }

    /// Builds a profile from the arguments. What they leave out comes from the last login to the same cluster.
    fn draft_profile(&self) -> Result<Profile, CliError> {
        self.cluster.check_addresses()?;
        let mut profile = self.last_profile()?;

        // The new profile holds the token itself, and not the path of a file. If the file can't be read, the new
        // profile begins without a token.
        if let Some(file) = profile.token_file.take() {
            profile.token = Access::load(Some(&file), None, None).ok().and_then(|access| access.token());
        }

        // Nodes that a flag or a variable names replace those of the last login.
        if !connection::uses_profile() {
            let given = self.cluster.coordinators.iter().flat_map(|text| list(text));
            profile.coordinators =
                given.map(|address| url_of_flag("--coordinators", address)).collect::<Result<_, _>>()?;
        }

        // If the user leaves out `--recovery`, clap fills in the profile's first daemon. So only a different value
        // shows that the user has chosen a daemon.
        if let Some(recovery) = &self.recovery
            && profile.all_daemons().next() != Some(recovery)
        {
            profile.recovery = Some(url_of_flag("--recovery", recovery)?);
        }

        self.apply_monitor_flags(&mut profile)?;
        profile.ca_path = self.cluster.ca.as_deref().map(full_path).or(profile.ca_path);
        Ok(profile)
    }

    /// The profile of the last login if that was to the same cluster, or else an empty profile.
    fn last_profile(&self) -> Result<Profile, CliError> {
        // A login can't be renewed from a broken profile. But if the user names the nodes, that profile is ignored.
        let last =
            if connection::uses_profile() { profile::current()? } else { profile::current().ok().flatten() };
        match last {
            Some(last) if last.has_nodes(&self.cluster.coordinators) => Ok(last.clone()),
            _ => Ok(Profile::default()),
        }
    }

    /// Puts the monitor's address, token and authority into the profile, as far as the arguments give them.
    fn apply_monitor_flags(&self, profile: &mut Profile) -> Result<(), CliError> {
        if let Some(monitor) = &self.monitor {
            // The token and the authority of one monitor must not be used for another.
            if profile.monitor.as_ref().is_some_and(|last| !is_same(last, monitor)) {
                profile.monitor_token = None;
                profile.monitor_ca_path = None;
            }
            profile.monitor = Some(url_of_flag("--monitor", monitor)?);
        } else if self.monitor_ca.is_some() || self.monitor_token_file.is_some() {
            return Err(CliError::Usage(
                "the monitor's authority and token need its address: give --monitor URL".into(),
            ));
        }

        let access = Access::load(self.monitor_token_file.as_deref(), None, self.monitor_ca.as_deref())
            .map_err(ClientError::from)?;
        if let Some(token) = access.token() {
            profile.monitor_token = Some(token);
        }
        if let Some(ca) = self.monitor_ca.as_deref() {
            profile.monitor_ca_path = Some(full_path(ca));
        }
        Ok(())
    }

    /// Puts a token into the profile, if one is given or the cluster needs one.
    async fn authenticate(&self, profile: &mut Profile) -> Result<(), CliError> {
        // No secret is asked for or sent before a coordinator has answered.
        let anonymous = client_of(profile, None)?;
        let needs_token = requires_token(&anonymous).await?;
        if needs_token {
            warn_if_unencrypted(profile);
        }

        self.apply_user_or_token(profile)?;
        if !needs_token {
            return Ok(());
        }

        if let Some(username) = profile.user.clone() {
            self.log_in_with_password(&anonymous, username, profile).await?;
        }
        if profile.token.is_none() {
            return Err(CliError::Usage(
                "this cluster requires a login: give --user NAME or --token-file FILE".into(),
            ));
        }
        Ok(())
    }

    /// Puts `--user` into the profile. Without that flag, a token from a flag or a variable replaces the profile's user.
    fn apply_user_or_token(&self, profile: &mut Profile) -> Result<(), CliError> {
        let given_token =
            Access::from_flags(self.cluster.token_file.as_deref(), None).map(|access| access.token());

        if let Some(user) = &self.user {
            // An error means that a token is given too, but is invalid or can't be read.
            let is_token_given = !matches!(given_token, Ok(None));
            if is_token_given {
                print::say(
                    "warning: unset HOLDFAST_TOKEN and HOLDFAST_TOKEN_FILE, or commands use them instead of this login",
                );
            }
            profile.user = Some(user.clone());
        } else if let Some(token) = given_token.map_err(ClientError::from)? {
            profile.user = None;
            profile.token = Some(token);
        }
        Ok(())
    }

    /// Reads the user's password, and exchanges it for the tokens of the cluster and of the monitor.
    async fn log_in_with_password(
        &self,
        anonymous: &Client,
        username: String,
        profile: &mut Profile,
    ) -> Result<(), CliError> {
        let login = Login { username, password: password::read_password()? };
        if login.password.is_empty() {
            return Err(CliError::Usage(format!("no password for {} on standard input", login.username)));
        }

        let answer: LoggedIn = anonymous.post(LOGIN, &login, Repeat::Idempotent).await?;
        profile.token = Some(answer.token);

        if self.monitor_token_file.is_none()
            && let Err(why) = log_in_to_monitor(profile, &login).await
        {
            print::say(&format!("warning: you are not logged in to the monitor: {}", print::visible(&why)));
        }
        Ok(())
    }

    /// Prints who is logged in, and where. `holder` is None if the cluster requires no login.
    fn show(
        &self,
        profile: &Profile,
        path: &Path,
        holder: Option<&TokenHolder>,
        expires_at: Option<jiff::Timestamp>,
    ) {
        let nodes = Vec::from_iter(list(&profile.default_coordinators()).map(without_login));
        let monitor = profile.monitor.as_deref().map(without_login);
        let recovery = profile.all_daemons().next().map(|daemon| without_login(daemon));
        if self.cluster.json {
            return print::json(&json!({
                "name": holder.map(|holder| &holder.name), "role": holder.map(|holder| holder.role), "expires_at": expires_at,
                "coordinators": nodes, "monitor": monitor, "recovery": recovery, "profile": path.to_string_lossy(),
            }));
        }

        let until =
            expires_at.map(|end| end.strftime(" until %Y-%m-%d %H:%M UTC").to_string()).unwrap_or_default();
        let identity = match holder {
            Some(holder) => format!("logged in as {} ({}){until}", holder.name, holder.role),
            None => "this cluster requires no login".to_owned(),
        };
        let no_monitor = "none; add it with `holdfast login --monitor URL`";
        let no_daemon = "none; add one with `holdfast login --recovery HOST:PORT`";

        let lines = [
            identity,
            format!("coordinators  {}", nodes.join(", ")),
            format!("monitor       {}", monitor.as_deref().unwrap_or(no_monitor)),
            format!("daemon        {}", recovery.as_deref().unwrap_or(no_daemon)),
            format!("profile       {}", path.display()),
        ];
        for line in &lines {
            print::out(&print::visible(line));
        }
    }
}

/// Converts the address that was given with `flag` into a URL.
fn url_of_flag(flag: &str, address: &str) -> Result<String, CliError> {
    base_url(address).map_err(|why| CliError::Usage(format!("{flag}: {why}")))
}

/// Whether the cluster refuses a client that has no token. Fails if no node answers.
async fn requires_token(anonymous: &Client) -> Result<bool, CliError> {
    match anonymous.get::<api::cluster::Status>("/api/status").await {
        Ok(_) => Ok(false),
        Err(error) if error.code() == Some(ErrorCode::Unauthorized) => Ok(true),
        Err(error) => Err(error.into()),
    }
}

/// Warns if the credentials would go to the nodes or to the recovery daemon without TLS.
fn warn_if_unencrypted(profile: &Profile) {
    // All nodes have the same scheme, so the first stands for all.
    for url in profile.coordinators.iter().take(1).chain(&profile.recovery) {
        if url.starts_with("http:") {
            print::say(&format!(
                "warning: {} has no TLS, so your credentials go there unencrypted",
                without_login(url)
            ));
        }
    }
}

/// A client of the profile's cluster that sends `token`, and not the profile's token.
fn client_of(profile: &Profile, token: Option<String>) -> Result<Client, ClientError> {
    Client::with_access(
        [profile.default_coordinators()],
        Access::load(None, token, profile.ca_path.as_deref())?,
    )
}

/// Asks a node for the id and the members of its cluster. This needs no quorum.
///
/// A node that has failed or has not joined can't tell. The result is then None and not an error, because the node's
/// operator must still be able to log in.
async fn fetch_id_and_members(client: &Client) -> Result<Option<(String, Members)>, CliError> {
    let status: api::cluster::Status = client.get("/api/status").await?;
    let members = client.get::<Members>("/api/cluster/members?consistency=local").await;
    Ok(status.cluster_id.zip(members.ok()))
}

/// Adds the addresses of the members and of the recovery daemons to the profile.
///
/// Later commands send the user's token to these addresses. So a member is added only if it serves TLS or is confirmed
/// to be a node, and a daemon only if it serves TLS.
async fn record_members_and_daemons(
    client: &Client,
    cluster_id: &str,
    members: Members,
    profile: &mut Profile,
) -> Result<(), CliError> {
    let quick_client = client.with_deadline(Duration::from_secs(1));
    let mut addresses = Vec::new();
    for address in members.members.into_iter().filter_map(|member| member.address) {
        // With TLS, a member's certificate identifies it on every call, so even a member that is down can be recorded.
        if client.is_secure() || quick_client.confirm_peer(&address, cluster_id).await.is_ok() {
            addresses.push(address);
        }
    }
    let urls = addresses.iter().map(|address| format!("{}://{address}", scheme(client.is_secure())));
    profile.members = urls.filter_map(|url| base_url(&url).ok()).collect();

    // The nodes' reports say which daemons are running.
    let cluster_id = cluster_id.to_owned();
    let view = verdict::observe_with(client, addresses, Some(&cluster_id), Duration::ZERO).await?.view;
    let running = view.live_daemons();

    // During an outage, the nodes may know of none. The user needs the last login's daemons again after it.
    if !running.is_empty() {
        let daemons = running.into_iter().filter_map(|daemon| view.daemon_address(daemon));
        profile.daemons = daemons.filter(|daemon| daemon.is_secure).map(|daemon| daemon.url).collect();
    }
    Ok(())
}

/// The token and the authorities that the profile has for its monitor, which is at `url`.
fn monitor_access(profile: &Profile, url: &str) -> Result<Access, String> {
    // The three `None`s stand for flags that would override the profile.
    connection::to_monitor_of(profile.clone(), url, None, None, None).map_err(|e| e.to_string())
}

/// Whether the monitor at `url` needs a new login, which it shows by refusing a request with 401.
///
/// A monitor that does not answer needs none. [`check_monitor`] reports that failure.
async fn monitor_needs_login(http: &reqwest::Client, url: &str, access: &Access) -> bool {
    let mut request = http.get(format!("{url}/api/incidents"));

    // A token that never expires is sent, so the profile keeps it for as long as it works. A token that expires is left
    // out, so that the monitor refuses the request and the login renews the token.
    if access.token_expiry().is_none() {
        request = access.authorize(request);
    }
    request.send().await.is_ok_and(|answer| answer.status() == reqwest::StatusCode::UNAUTHORIZED)
}

/// Puts a token for this user into the profile, if its monitor asks for one.
async fn log_in_to_monitor(profile: &mut Profile, login: &Login) -> Result<(), String> {
    let Some(url) = profile.monitor.clone() else { return Ok(()) };
    let access = monitor_access(profile, &url)?;

    let is_secure = url.starts_with("https");
    let builder = access.builder(is_secure).map_err(|e| e.to_string())?;
    let http = builder.redirect(reqwest::redirect::Policy::none()).timeout(MONITOR_LIMIT).build();
    let http = http.map_err(|e| e.to_string())?;

    // The password is sent only to a monitor that needs it. If the nodes have TLS, the monitor must have TLS too.
    if !monitor_needs_login(&http, &url, &access).await {
        return Ok(());
    }
    if !is_secure && profile.coordinators.iter().any(|node| node.starts_with("https")) {
        return Err("it has no TLS, so your password was not sent there".into());
    }

    let answer = http.post(format!("{url}{LOGIN}")).json(login).send().await;
    let answer = answer.map_err(|error| program::error_chain(&error.without_url()))?;
    if !answer.status().is_success() {
        return Err(format!(
            "it has refused {} ({}). Check that its `auth_users` has this user and password, and that it is of this release",
            login.username,
            answer.status()
        ));
    }

    let logged_in: LoggedIn = client::body::json(answer).await.map_err(|_| "its answer has no token")?;
    profile.monitor_token = Some(logged_in.token);
    Ok(())
}

/// Checks that later commands will get a verdict from the monitor with this profile.
async fn check_monitor(profile: &Profile, cluster_ids: &[String]) -> Result<(), String> {
    let Some(url) = &profile.monitor else { return Ok(()) };
    let access = monitor_access(profile, url)?;
    verdict::ask_monitor(url, &access, cluster_ids, &[]).await.map(drop)
}

/// The path of the profile, which the caller may overwrite or delete.
///
/// Fails if `HOLDFAST_PROFILE` names a file that is not a valid profile, because that file must not be lost.
fn replaceable_profile_path() -> Result<PathBuf, CliError> {
    let path = profile::path().ok_or_else(|| {
        CliError::Usage(format!(
            "{VARIABLE} is `none`, or HOME is not set: set {VARIABLE} to the profile's file"
        ))
    })?;

    // A missing or empty file has nothing to lose. A file at the default path is Holdfast's own, even if it is broken.
    let is_occupied = path.metadata().is_ok_and(|found| !found.is_file() || found.len() > 0);
    let is_named_by_user = profile::file_variable(VARIABLE).is_some();
    if is_occupied && is_named_by_user && profile::current().is_err() {
        return Err(CliError::Usage(format!(
            "{VARIABLE} names {}, which is not a valid profile: name another file, or move that one away",
            path.display()
        )));
    }
    Ok(path)
}

/// Deletes the profile.
pub fn log_out() -> Result<u8, CliError> {
    let path = replaceable_profile_path()?;
    match std::fs::remove_file(&path) {
        Ok(()) => print::out(&format!("deleted {}", path.display())),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => print::out("you are not logged in"),
        Err(source) => return Err(CliError::Io { what: format!("deleting {}", path.display()), source }),
    }
    Ok(0)
}
