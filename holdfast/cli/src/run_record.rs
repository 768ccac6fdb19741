//! A run as the cluster keeps it: what its client says of it, from its start to its end.

use super::submit::screen::Screen;
use super::submit::send::until_taken;
use super::{CliError, ClusterArgs};
use api::run::{EndRun, NewRun, RunRecord, RunStanding, RunStarted, RunState};
use client::{Client, ClientError, Repeat};
use program::secrets::without_login;
use runners::checkout;
use serde_json::json;
use std::convert::Infallible;
use std::path::Path;
use std::time::{Duration, Instant};

/// Between two signs of life: several fit into the time after which a silent client's run is cancelled.
const SIGN_INTERVAL: Duration = Duration::from_secs(12);
/// The same for an unattended run, which the cluster finishes after ten idle seconds.
const KEEP_OPEN_INTERVAL: Duration = Duration::from_secs(3);
/// How long the cluster may take to learn that a run is over: its client has what it wanted.
pub const END_LIMIT: Duration = Duration::from_secs(1);
/// The monitor's default port.
const MONITOR_PORT: u16 = 8090;
/// How long it may take to answer.
const MONITOR_LIMIT: Duration = Duration::from_millis(300);

/// Where people look at runs.
#[derive(Debug, Clone, Default, clap::Args)]
pub struct PagesArgs {
    /// Address of the monitor, whose pages show the runs; by default port 8090 of the first coordinator's host.
    #[arg(long, env = "HOLDFAST_MONITOR", value_name = "URL")]
    pub monitor: Option<String>,
}

impl PagesArgs {
    /// Where the page of each run is: the address before its number. None if no monitor answers.
    pub async fn find(&self, client: &Client) -> Option<String> {
        if let Some(given) = &self.monitor {
            return client::http::base_url(given).ok().map(|url| format!("{}/runs/", without_login(&url)));
        }
        let (host, _) = client.addresses().first()?.rsplit_once(':')?;
        let address = format!("{host}:{MONITOR_PORT}");
        let answers = tokio::time::timeout(MONITOR_LIMIT, tokio::net::TcpStream::connect(&address)).await;
        answers.is_ok_and(|connected| connected.is_ok()).then(|| format!("http://{address}/runs/"))
    }
}

/// A run that was started here.
#[derive(Debug, Clone)]
pub struct StartedRun {
    client: Client,
    /// What people and tasks call it.
    pub number: u64,
    request: NewRun,
}

impl StartedRun {
    /// Starts it, or finds it if its id is known.
    pub async fn start(
        client: &Client,
        run: &NewRun,
        give_up: Duration,
        screen: &Screen,
    ) -> Result<StartedRun, ClientError> {
        let started: RunStarted = until_taken(client, "/api/runs", run, give_up, screen).await?;
        Ok(StartedRun { client: client.clone(), number: started.run, request: run.clone() })
    }

    /// Keeps an unattended run from being finished for being idle. Starting it again counts as a sign of life.
    pub async fn keep_open(&self) -> Infallible {
        loop {
            tokio::time::sleep(KEEP_OPEN_INTERVAL).await;
            // Whatever fails here also fails the submission, which reports it.
            let _ = self.client.post::<_, RunStarted>("/api/runs", &self.request, Repeat::Idempotent).await;
        }
    }

    /// Resumes the run if the cluster finished it for being idle, and returns whether it did so. A run that someone
    /// ended or cancelled while it was running stays over.
    pub async fn resume(&self, give_up: Duration, screen: &Screen) -> Result<bool, ClientError> {
        let (path, body) = (format!("/api/runs/{}/attend", self.number), json!({}));
        let began = Instant::now();
        let left = || give_up.saturating_sub(began.elapsed());
        let standing = || until_taken::<_, RunStanding>(&self.client, &path, &body, left(), screen);
        if standing().await?.state != RunState::Finished {
            return Ok(false);
        }
        Self::start(&self.client, &self.request, left(), screen).await?;
        Ok(standing().await?.state == RunState::Running)
    }

    /// Keeps signalling that its client is alive. Returns why the run is over if it was ended from elsewhere.
    pub async fn attend(&self) -> String {
        loop {
            tokio::time::sleep(SIGN_INTERVAL).await;
            let path = format!("/api/runs/{}/attend", self.number);
            // Without an answer, the batches are missing theirs as well, and that is reported.
            let Ok(standing) =
                self.client.post::<_, RunStanding>(&path, &json!({}), Repeat::Idempotent).await
            else {
                continue;
            };
            if standing.state != RunState::Running {
                return self.why_over().await;
            }
        }
    }

    /// Why it was ended.
    pub async fn why_over(&self) -> String {
        let record = self.client.get::<RunRecord>(&format!("/api/runs/{}", self.number)).await;
        let reason = record.ok().and_then(|record| record.reason);
        reason.unwrap_or_else(|| "no reason was given".to_owned())
    }

    /// Ends it: nothing more comes. With a reason, what is open is cancelled.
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

/// Name of the project that a folder belongs to: its tests share a history, wherever it is checked out.
pub fn project_of(cwd: &Path) -> String {
    let told = checkout::git(cwd, &["rev-parse", "--show-prefix", "--show-toplevel"]);
    project_name(&told.unwrap_or_default(), cwd)
}

/// `told` has a line each: the folder within the tree, and the tree.
fn project_name(told: &str, cwd: &Path) -> String {
    let name =
        |path: &Path| path.file_name().map(|name| name.to_string_lossy().into_owned()).unwrap_or_default();
    let mut lines = told.lines();
    let (Some(within), Some(tree)) = (lines.next(), lines.next()) else { return name(cwd) };
    let within = within.trim_end_matches('/');
    let between = if within.is_empty() { "" } else { "/" };
    format!("{}{between}{within}", name(Path::new(tree)))
}

/// Who starts a run: `anna@laptop`.
pub fn started_by() -> Option<String> {
    let user =
        std::env::var("USER").or_else(|_| std::env::var("LOGNAME")).ok().filter(|name| !name.is_empty())?;
    Some(format!("{user}@{}", program::machine::host_name()))
}

/// The command that cancels a run. It names the cluster, because the shell's default one has runs of these numbers too.
pub(crate) fn cancel_command(number: u64, cluster: &ClusterArgs) -> String {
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
        let name = |told: &str| project_name(told, Path::new("/home/anna/shop/api"));
        assert_eq!(name("api/\n/home/anna/shop\n"), "shop/api");
        assert_eq!(name("\n/srv/shop\n"), "shop");
        assert_eq!(name(""), "api", "no repository");
    }
}
