//! The client's side of a run's record in the cluster: starts the run, keeps it running and ends it.
//!
//! A run is over once it is in the state *finished* or *cancelled*. A client or a user may *end* it with a request. The
//! cluster also ends a run by itself, in a way that depends on the kind of run:
//!
//! - The client of an *attended* run sends signs of life ([`StartedRun::attend`]). If they stop, the cluster cancels
//!   the run.
//! - An *unattended* run needs no signs of life. The cluster finishes it once it has had no unfinished task for ten
//!   seconds. That may happen while its client is still submitting tasks. [`StartedRun::keep_open`] prevents it, and
//!   [`StartedRun::resume`] undoes it.

use crate::submit::screen::Screen;
use crate::submit::send::post_until_answered;
use api::run::{EndRun, NewRun, RunRecord, RunStanding, RunStarted, RunState};
use cli_base::{CliError, ClusterArgs};
use client::{Client, ClientError, Repeat};
use program::secrets::without_login;
use runners::checkout;
use serde_json::json;
use std::path::Path;
use std::time::{Duration, Instant};

/// The time between two signs of life. Several fit into the time after which a silent client's run is cancelled.
const SIGN_OF_LIFE_INTERVAL: Duration = Duration::from_secs(12);
/// The time between two requests that keep an unattended run open. The cluster finishes it after ten idle seconds.
const KEEP_OPEN_INTERVAL: Duration = Duration::from_secs(3);
/// How long the request that ends a run may take. The limit is short, because the client already has its results.
pub const END_LIMIT: Duration = Duration::from_secs(1);
/// The monitor's default port.
const MONITOR_PORT: u16 = 8090;
/// How long the monitor may take to accept a connection.
const MONITOR_LIMIT: Duration = Duration::from_millis(300);

/// Where people look at runs.
#[derive(Debug, Clone, Default, clap::Args)]
pub struct PagesArgs {
    /// Address of the monitor, whose pages show the runs; by default port 8090 of the first coordinator's host.
    #[arg(long, env = "HOLDFAST_MONITOR", value_name = "URL")]
    pub monitor: Option<String>,
}

impl PagesArgs {
    /// Returns the URL that leads to a run's page when the run's number is appended.
    ///
    /// Returns none if `--monitor` is invalid, or if it is not given and nothing listens at the default address.
    pub async fn find(&self, client: &Client) -> Option<String> {
        if let Some(given) = &self.monitor {
            let url = client::http::base_url(given).ok()?;
            return Some(format!("{}/runs/", without_login(&url)));
        }

        let (host, _) = client.addresses().first()?.rsplit_once(':')?;
        let address = format!("{host}:{MONITOR_PORT}");
        let connection = tokio::time::timeout(MONITOR_LIMIT, tokio::net::TcpStream::connect(&address)).await;
        match connection {
            Ok(Ok(_)) => Some(format!("http://{address}/runs/")),
            _ => None,
        }
    }
}

/// A run that this process has started.
#[derive(Debug, Clone)]
pub struct StartedRun {
    client: Client,
    /// The number by which people and tasks refer to the run.
    pub number: u64,
    /// The request that started the run. Sending it again keeps the run open, or resumes it.
    request: NewRun,
}

impl StartedRun {
    /// Starts the run, or finds it if the cluster already knows its id. The request is repeated for up to `give_up_after`.
    pub async fn start(
        client: &Client,
        run: &NewRun,
        give_up_after: Duration,
        screen: &Screen,
    ) -> Result<StartedRun, ClientError> {
        let started: RunStarted =
            post_until_answered(client, "/api/runs", run, give_up_after, screen).await?;
        Ok(StartedRun { client: client.clone(), number: started.run, request: run.clone() })
    }

    /// Keeps the cluster from finishing an unattended run, until the future is dropped.
    ///
    /// This repeats the request that started the run. Each such request makes the ten idle seconds begin again.
    pub async fn keep_open(&self) -> ! {
        loop {
            tokio::time::sleep(KEEP_OPEN_INTERVAL).await;
            // Errors are ignored, because the submission meets the same errors and reports them.
            let _ = self.client.post::<_, RunStarted>("/api/runs", &self.request, Repeat::Idempotent).await;
        }
    }

    /// Resumes the run if the cluster has finished it for being idle. Returns whether this call has resumed it.
    ///
    /// A run that a client or a user has ended stays over.
    pub async fn resume(&self, give_up_after: Duration, screen: &Screen) -> Result<bool, ClientError> {
        let began = Instant::now();
        let time_left = || give_up_after.saturating_sub(began.elapsed());

        if self.fetch_state(time_left(), screen).await? != RunState::Finished {
            return Ok(false);
        }

        // The state does not say who has finished the run. So start it again, which resumes it only if the cluster has
        // finished it, and see whether it is running afterwards.
        Self::start(&self.client, &self.request, time_left(), screen).await?;
        Ok(self.fetch_state(time_left(), screen).await? == RunState::Running)
    }

    /// Reads the run's state from the answer to a sign of life. An unattended run ignores the sign of life itself.
    async fn fetch_state(&self, give_up_after: Duration, screen: &Screen) -> Result<RunState, ClientError> {
        let path = format!("/api/runs/{}/attend", self.number);
        let body = json!({});
        let standing: RunStanding =
            post_until_answered(&self.client, &path, &body, give_up_after, screen).await?;
        Ok(standing.state)
    }

    /// Keeps sending the client's signs of life. Returns only if the run was ended from elsewhere, with the reason.
    pub async fn attend(&self) -> String {
        let path = format!("/api/runs/{}/attend", self.number);
        loop {
            tokio::time::sleep(SIGN_OF_LIFE_INTERVAL).await;

            // Errors are ignored, because the requests for the batches meet the same errors and report them.
            let answer = self.client.post::<_, RunStanding>(&path, &json!({}), Repeat::Idempotent).await;
            if answer.is_ok_and(|standing| standing.state != RunState::Running) {
                return self.fetch_end_reason().await;
            }
        }
    }

    /// Asks the cluster why the run was ended.
    pub async fn fetch_end_reason(&self) -> String {
        let record = self.client.get::<RunRecord>(&format!("/api/runs/{}", self.number)).await;
        let reason = record.ok().and_then(|record| record.reason);
        reason.unwrap_or_else(|| "no reason was given".to_owned())
    }

    /// Tells the cluster that the run gets no more tasks. With a reason, its unfinished tasks are cancelled.
    pub async fn end(&self, cancelled_because: Option<&str>) -> Result<(), CliError> {
        end(&self.client, &self.number.to_string(), cancelled_because).await.map(drop)
    }
}

/// Ends the run with this number or id.
pub async fn end(
    client: &Client,
    run: &str,
    cancelled_because: Option<&str>,
) -> Result<RunStanding, CliError> {
    let path = format!("/api/runs/{}/end", program::percent_encode(run));
    let body = EndRun { cancelled_because: cancelled_because.map(str::to_owned) };
    Ok(client.post(&path, &body, Repeat::Idempotent).await?)
}

/// Returns the name of the project that a folder belongs to, such as `shop/api`.
///
/// The name does not depend on where the project is checked out, so its tests share one history.
pub fn project_of(cwd: &Path) -> String {
    let git_output = checkout::git(cwd, &["rev-parse", "--show-prefix", "--show-toplevel"]);
    project_name(&git_output.unwrap_or_default(), cwd)
}

/// Names a project after its git working tree and the folder within it or, outside a repository, after `cwd`.
///
/// `git_output` has two lines: the folder relative to the working tree, and the path of the working tree.
fn project_name(git_output: &str, cwd: &Path) -> String {
    let mut lines = git_output.lines();
    let Some(subfolder) = lines.next() else { return folder_name(cwd) };
    let Some(tree) = lines.next() else { return folder_name(cwd) };

    let tree_name = folder_name(Path::new(tree));
    let subfolder = subfolder.trim_end_matches('/');
    if subfolder.is_empty() { tree_name } else { format!("{tree_name}/{subfolder}") }
}

fn folder_name(path: &Path) -> String {
    path.file_name().map(|name| name.to_string_lossy().into_owned()).unwrap_or_default()
}

/// Returns the user and host that start a run, such as `anna@laptop`.
pub fn started_by() -> Option<String> {
    let user = std::env::var("USER").or_else(|_| std::env::var("LOGNAME")).ok()?;
    if user.is_empty() {
        return None;
    }
    Some(format!("{user}@{}", program::machine::host_name()))
}

/// Returns the command line that cancels a run.
///
/// The command names the cluster, because the shell's default cluster may have another run with the same number.
pub fn cancel_command(number: u64, cluster: &ClusterArgs) -> String {
    let addresses = cluster.coordinators.iter().map(|address| program::input::without_credentials(address));
    let addresses = Vec::from_iter(addresses).join(",");
    format!("holdfast runs cancel {number} --coordinators {}", program::shell_word(&addresses))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_link_has_no_password() {
        for url in ["https://ada:p@ss@ops:81/a@b", "https://ops:81/a@b"] {
            assert_eq!(without_login(url), "https://ops:81/a@b");
        }
    }

    #[test]
    fn a_project_is_named_after_its_tree_and_the_folder_in_it() {
        let name = |git_output: &str| project_name(git_output, Path::new("/home/anna/shop/api"));
        assert_eq!(name("api/\n/home/anna/shop\n"), "shop/api");
        assert_eq!(name("\n/srv/shop\n"), "shop");
        assert_eq!(name(""), "api", "no repository");
    }
}
