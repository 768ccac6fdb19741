//! `holdfast site`: sets up and changes a production installation. The crate `site` renders the files and plans the
//! steps, and this crate carries them out.
//!
//! A site's *folder*, on the operator's machine, holds the description (`site.json`) and the keys. A *bundle* holds
//! all the files of one host. Each change of the folder begins a new *revision*. Every host records its revision, and
//! so can refuse a stale copy of the folder.
//!
//! `apply` runs on the operator's machine. Through `ssh`, it runs `install` on each host, which inspects and
//! changes the host through `system`.

mod apply;
mod check;
mod configs;
mod install;
mod network;
mod restore;
mod rotate;
mod ssh;
mod summary;
mod survey;
mod system;
mod users;
mod workers;

use cli_base::print::WAITING;
use cli_base::{CliError, print};
use site::description::{Description, Receivers, WebhookFormat};
use site::folder::{Folder, Site};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// The variable that holds the pager's URL. That URL is a secret, so the command does not take it as an argument.
const PAGER_VARIABLE: &str = "HOLDFAST_PAGER_URL";

#[derive(Debug, clap::Subcommand)]
pub enum SiteCommand {
    /// Write a new site's description and keys into a folder. No host is contacted.
    ///
    /// Alerts go to the webhook in the variable HOLDFAST_PAGER_URL, in Alertmanager's format; change that later in receivers.json.
    Init(InitCommand),
    /// Find mistakes in a site's files. No host is contacted.
    ///
    /// `apply` and `bundle` begin with the same check. Exit code 0: the files are valid. 2: they are not, or a program
    /// that checks them is not installed.
    Check(check::CheckCommand),
    /// Make the hosts match the description, one at a time, over ssh.
    ///
    /// It also renews certificates and tokens, and restarts programs whose package was upgraded. After an interruption,
    /// run it again. Exit code 0: done. 1: it was refused, a step failed, or a safeguard is broken. 2: the site's files
    /// are invalid, or a wait timed out.
    Apply(apply::ApplyCommand),
    /// Replace a key while the cluster serves: add the new one, use it, and remove the old one.
    ///
    /// After an interruption, run it again.
    Rotate(rotate::RotateCommand),
    /// Add, remove or list the people who may log in to the nodes and the monitor.
    #[command(subcommand)]
    User(users::UserCommand),
    /// Bring back a site that has lost most of its nodes, from a backup or from a node that has survived.
    ///
    /// First install the package on the rebuilt hosts. The command verifies the backup and asks before it stops a node.
    Restore(restore::RestoreCommand),
    /// Write one host's files as a bundle, for a tool such as Ansible or cloud-init.
    Bundle(BundleCommand),
    /// Install a bundle on this host and start its services, as root.
    Install(install::InstallCommand),
    /// Try to connect to these addresses. `apply` runs this on the hosts.
    #[command(hide = true)]
    Probe(network::ProbeCommand),
}

#[derive(Debug, clap::Args)]
pub struct InitCommand {
    /// The new folder; its name is also the site's.
    folder: PathBuf,
    /// The hosts of the coordinators, by the names under which ssh and the other hosts reach them.
    #[arg(long, required = true, num_args = 1.., value_delimiter = ',', value_name = "HOST")]
    nodes: Vec<String>,
    /// The host of the monitor and the nightly backup.
    #[arg(long, value_name = "HOST")]
    monitor: String,
    /// The hosts that run tests.
    #[arg(long, num_args = 1.., value_delimiter = ',', value_name = "HOST")]
    workers: Vec<String>,
    /// Set up Debian's Prometheus and Alertmanager on the monitor's host.
    #[arg(long)]
    prometheus: bool,
    /// The user on the hosts: root, or one with sudo and no password prompt. By default, ssh chooses.
    #[arg(long, value_name = "NAME")]
    ssh_user: Option<String>,
}

#[derive(Debug, clap::Args)]
pub struct BundleCommand {
    /// The site's folder.
    folder: PathBuf,
    /// A host of the description. For one that has left it, the bundle stops its services.
    host: String,
    /// Where to write the bundle, which holds the host's secrets. By default, bundles/HOST.json in the site's folder.
    #[arg(long, value_name = "FILE")]
    out: Option<PathBuf>,
    /// Ask the cluster which of the site's tokens are revoked, and issue new ones.
    #[arg(long)]
    replace_revoked: bool,
}

impl SiteCommand {
    pub async fn run(self) -> Result<u8, CliError> {
        match self {
            SiteCommand::Init(command) => command.run(),
            SiteCommand::Check(command) => command.run(),
            SiteCommand::User(command) => command.run().await,
            SiteCommand::Restore(command) => command.run().await,
            SiteCommand::Probe(command) => command.run().await,
            SiteCommand::Apply(command) => command.run().await,
            SiteCommand::Rotate(command) => command.run().await,
            SiteCommand::Bundle(command) => command.run().await,
            SiteCommand::Install(command) => command.run().await,
        }
    }
}

impl InitCommand {
    fn run(self) -> Result<u8, CliError> {
        let InitCommand { folder: path, nodes, monitor, workers, prometheus, ssh_user } = self;
        let name =
            program::input::full_path(&path).file_name().unwrap_or_default().to_string_lossy().into_owned();
        let description =
            Description { name, nodes, monitor, workers, prometheus, ssh_user, ..Description::default() };
        let pager = pager_url();
        let receivers = initial_receivers(pager.clone(), prometheus)?;

        let site = Site::new(description, receivers, tokens::now_s())?;
        Folder::create(&path, &site)?.save_profile(&site)?;

        print::out(&format!(
            "Wrote {}. The folder has the only copy of the site's keys: keep it private, and back it up.",
            shell_path(&path.join("site.json"))
        ));
        if pager.is_none() {
            print::out(&format!(
                "Alerts reach nobody until you name a receiver in {}.",
                shell_path(&path.join("receivers.json"))
            ));
        }
        print::out(&format!("Next: holdfast site apply {}", shell_path(&path)));
        Ok(0)
    }
}

/// Returns the URL in [`PAGER_VARIABLE`], unless that variable is unset or empty.
fn pager_url() -> Option<String> {
    let value = std::env::var(PAGER_VARIABLE).ok()?;
    let url = program::input::unquoted(&value);
    if url.is_empty() { None } else { Some(url.to_owned()) }
}

/// Returns the alert receivers of a new site. With Prometheus, Alertmanager calls the pager. Without Prometheus, the
/// recovery daemons call the pager themselves, in Alertmanager's format.
fn initial_receivers(pager: Option<String>, has_prometheus: bool) -> Result<Receivers, CliError> {
    let mut receivers = Receivers { webhook: pager, ..Receivers::default() };
    receivers
        .check()
        .map_err(|_| CliError::Usage(format!("{PAGER_VARIABLE} is not an http or https URL")))?;

    if has_prometheus {
        receivers.people = receivers.webhook.take().into();
        receivers.people_urgent = receivers.people.clone();
    } else if receivers.webhook.is_some() {
        receivers.webhook_format = Some(WebhookFormat::Alertmanager);
    }
    Ok(receivers)
}

impl BundleCommand {
    async fn run(self) -> Result<u8, CliError> {
        let mut run =
            apply::SiteRun::open(apply::ApplyCommand { folder: self.folder.clone(), ..Default::default() })?;
        if self.replace_revoked && run.fetch_members_and_renew_credentials().await?.is_none() {
            return Err(CliError::CouldNotTell(
                "no leader answers, so the revoked tokens are unknown".into(),
            ));
        }
        let apply::SiteRun { folder, mut site, .. } = run;

        // A bundle without services stops all services, which makes sense only for a host that was part of the site.
        let bundle = site.bundle(&self.host)?;
        let is_new_host = site.state.hosts.insert(self.host.clone());
        if is_new_host && bundle.services.is_empty() {
            return Err(CliError::Usage(format!("{:?} is not a host in site.json", self.host)));
        }

        let out = self.out.unwrap_or_else(|| self.folder.join(format!("bundles/{}.json", self.host)));
        if out == Path::new("-") || !can_write_bundle_to(&out) {
            return Err(CliError::Usage(format!(
                "--out {}: name a new file or an earlier bundle",
                shell_path(&out)
            )));
        }

        // The folder must have the keys before any host can get them.
        folder.save(&site)?;
        folder.save_profile(&site)?;
        write_bundle(&out, &bundle).map_err(site::Error::file("write", &out))?;

        print::out(&format!(
            "Wrote {}. Copy it to {}, and there run: sudo holdfast site install FILE",
            shell_path(&out),
            self.host
        ));
        Ok(0)
    }
}

/// Returns true if `path` does not exist, or is a regular file that is empty or holds an earlier bundle.
fn can_write_bundle_to(path: &Path) -> bool {
    if !path.exists() {
        return true;
    }
    if !path.is_file() || path.is_symlink() {
        return false;
    }

    let Ok(old) = std::fs::read(path) else { return false };
    old.is_empty() || site::parse::<site::bundle::Bundle>("", &old).is_ok()
}

fn write_bundle(path: &Path, bundle: &site::bundle::Bundle) -> std::io::Result<()> {
    if let Some(parent) = path.parent() {
        std::fs::create_dir_all(parent)?;
    }
    program::durable::replace(path, site::json_text(bundle).as_bytes())
}

/// Quotes a path so that it can be pasted into a shell.
fn shell_path(path: &Path) -> String {
    program::shell_word(&path.to_string_lossy())
}

/// Calls `poll` until it succeeds or `limit` has passed, and returns its value.
///
/// `what` completes the words "waiting until". Progress notices and the timeout error quote the last error of `poll`.
async fn wait_until<T>(
    what: &str,
    limit: Duration,
    mut poll: impl AsyncFnMut() -> Result<T, String>,
) -> Result<T, CliError> {
    let began = Instant::now();
    let mut notice = print::WaitNotice::default();

    loop {
        let text = match poll().await {
            Ok(value) => return Ok(value),
            Err(why) => format!("{WAITING}until {what}: {}", print::visible(&why)),
        };
        if began.elapsed() >= limit {
            return Err(CliError::CouldNotTell(format!(
                "timed out after {} s (--timeout-seconds), {text}",
                limit.as_secs()
            )));
        }

        notice.print_if_silent(&text);
        tokio::time::sleep(Duration::from_millis(500)).await;
    }
}
