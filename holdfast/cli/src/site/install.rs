//! `holdfast site install`: makes this host match its bundle.
//!
//! The checks before a node's restart and a worker's drain run here. So they also protect a site without `apply`, and
//! a step goes on to its end if the operator's connection breaks.

use super::configs::{self, Place};
use super::{system, wait};
use crate::members::of_leader;
use crate::profile::Profile;
use crate::rolling_restart::restart_member;
use crate::{CliError, print};
use api::ErrorCode;
use client::{Client, ClientError, Repeat, http::Access};
use serde_json::{Value, json};
use site::bundle::{Action, Bundle, File, Service};
use site::compare::{Change, Host, Record};
use site::render::variable;
use site::{DATA_DIR, Error, HOST_PROFILE, RECORD, accounts};
use std::io::Read;
use std::path::{Path, PathBuf};
use std::time::Duration;

const LOCK: &str = "/run/holdfast-site.lock";
const MAX_BUNDLE_BYTES: u64 = 16 << 20;
/// How long a program that does not tell systemd when it is ready must stay up.
const START_PROOF: Duration = Duration::from_secs(1);

#[derive(Debug, clap::Args)]
pub struct InstallCommand {
    /// The file from `holdfast site bundle`; `-` is standard input.
    bundle: PathBuf,
    /// Show what would change, and change nothing.
    #[arg(long)]
    dry_run: bool,
    /// Also replace files that someone else wrote or edited. A copy of each is kept beside it.
    #[arg(long)]
    overwrite: bool,
    /// Install it even if the host has a newer revision.
    #[arg(long)]
    accept_stale: bool,
    /// Confirm that the bundle corrects this host's name. That works only until the cluster has formed.
    #[arg(long, value_name = "OLD-NAME")]
    renamed_from: Option<String>,
    /// Write only the files that a running program rereads by itself.
    #[arg(long, hide = true)]
    credentials: bool,
    /// Write the files, and leave the start to a later install.
    #[arg(long, hide = true)]
    no_start: bool,
    /// Take a backup even if none of its files has changed.
    #[arg(long, hide = true)]
    back_up: bool,
    /// Change only these services.
    #[arg(long, num_args = 0.., value_name = "SERVICE")]
    only: Option<Vec<Service>>,
    /// How long to wait for a program to start, and until the cluster can lose this host's node.
    #[arg(long, value_name = "N", default_value_t = 300)]
    timeout_seconds: u64,
    /// Print the changes as one line of JSON.
    #[arg(long)]
    json: bool,
}

impl InstallCommand {
    pub async fn run(self) -> Result<u8, CliError> {
        let mut bundle = self.read()?;
        if !rustix::process::geteuid().is_root() {
            return Err(CliError::Usage("only root can install a bundle; run this with sudo".into()));
        }
        let limit = Duration::from_secs(self.timeout_seconds);
        let lock = std::fs::File::create(LOCK).map_err(Error::file("create", LOCK))?;
        let take = async || lock.try_lock().map_err(|_| "it is still running".to_owned());
        wait("an earlier `holdfast site install` has ended", limit, take).await?;

        // An archive that was unpacked by hand has not created these groups.
        if accounts::groups().iter().all(|group| system::group_id(group).is_some()) {
            accounts::separate(&mut bundle);
        }

        let mut host = system::observe(&bundle)?;
        host.units.entry(Service::Backup).and_modify(|unit| unit.is_outdated = self.back_up);
        if let Some(record) = host.record.as_ref().filter(|_| self.accept_stale) {
            bundle.revisions.insert(0, record.revision.clone());
        }
        let findings =
            host.compare(&bundle, self.overwrite).map_err(|why| CliError::NotSo(why.to_string()))?;

        // Another host's bundle looks just like a corrected name. `apply` tells them apart by the answer to its dry run.
        if let Some(earlier) = &findings.earlier_name
            && !(self.dry_run && self.json)
            && self.renamed_from.as_ref() != Some(earlier)
        {
            return Err(CliError::NotSo(format!(
                "this machine is {earlier}, but the bundle is for {}. Check the bundle. If the name {earlier} was a \
                 mistake, add --renamed-from {earlier}",
                bundle.host
            )));
        }

        let is_wanted = |service: &Service| self.only.as_ref().is_none_or(|only| only.contains(service));
        for (&service, change) in findings.changes.iter().filter(|(service, _)| is_wanted(service)) {
            if change.files.iter().any(|path| path == service.config()) {
                let checked = configs::check(&bundle, service, Place::Host, Path::new("/run"));
                checked.map_err(|fault| CliError::NotSo(fault.to_string()))?;
            }
        }

        let record = Record {
            site_id: bundle.site_id.clone(),
            host: bundle.host.clone(),
            revision: bundle.revisions.last().cloned().unwrap_or_default(),
            cluster_id: bundle
                .cluster_id
                .clone()
                .or(findings.cluster_id.clone())
                .or(findings.recorded_cluster_id.clone()),
            ..host.record.clone().unwrap_or_default()
        };
        let mut installer = Installer { bundle, host, record, limit, is_planned: self.only.is_some() };
        if !self.dry_run && !findings.has_revision {
            installer.save()?;
        }
        for (&service, change) in findings.changes.iter().filter(|(service, _)| is_wanted(service)) {
            if !self.json {
                print::out(&describe(service, change));
            }
            if !self.dry_run {
                installer.make(service, change, self.extent()).await?;
            }
        }
        if self.json {
            print::out(&json!(findings).to_string());
        } else if findings.changes.is_empty() {
            print::out("Nothing to change.");
        }
        Ok(0)
    }

    fn extent(&self) -> Extent {
        if self.credentials {
            Extent::Credentials
        } else if self.no_start {
            Extent::Files
        } else {
            Extent::Whole
        }
    }

    fn read(&self) -> Result<Bundle, Error> {
        let failed = Error::file("read", &self.bundle);
        let source: Box<dyn Read> = if self.bundle == Path::new("-") {
            Box::new(std::io::stdin())
        } else {
            Box::new(std::fs::File::open(&self.bundle).map_err(&failed)?)
        };
        let mut bytes = Vec::new();
        source.take(MAX_BUNDLE_BYTES).read_to_end(&mut bytes).map_err(failed)?;
        site::parse("the bundle", &bytes)
    }
}

/// A line such as "restart worker (worker.env)".
pub fn describe(service: Service, change: &Change) -> String {
    let names = Vec::from_iter(change.files.iter().filter_map(|path| path.rsplit('/').next()));
    let files = match names.len() {
        0 => String::new(),
        1..=3 => format!(" ({})", names.join(", ")),
        count => format!(" ({count} files)"),
    };
    format!("{} {service}{files}", format!("{:?}", change.action).to_lowercase())
}

/// How much of a change is made.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Extent {
    Credentials,
    Files,
    Whole,
}

struct Installer {
    bundle: Bundle,
    /// As it was before the first change.
    host: Host,
    record: Record,
    limit: Duration,
    /// Whether the caller chooses the order of the steps.
    is_planned: bool,
}

impl Installer {
    fn save(&self) -> Result<(), Error> {
        program::durable::replace(Path::new(RECORD), site::json_text(&self.record).as_bytes())
            .map_err(Error::file("write", RECORD))
    }

    async fn make(&mut self, service: Service, change: &Change, extent: Extent) -> Result<(), CliError> {
        let mut files = self.bundle.services.get(&service).cloned().unwrap_or_default();
        files.retain(|file| extent != Extent::Credentials || file.needs == Action::Update);

        if change.action == Action::Stop {
            self.stop(service).await?;
        } else {
            if service == Service::Node {
                self.set_aside_misnamed_node()?;
            }
            for file in files.iter().filter(|file| change.files.contains(&file.path)) {
                self.keep_copy(file)?;
                self.record.begin(service, change.action, std::slice::from_ref(file));
                self.save()?;
                system::write(file)?;
            }
            if extent != Extent::Whole {
                return Ok(());
            }

            self.record.begin(service, change.action, &files);
            self.save()?;
            if change.action >= Action::Restart && files.iter().any(|file| accounts::is_drop_in(&file.path)) {
                reload_units()?;
            }
            self.act(service, change.action).await?;
        }

        self.record.finish(service, &files);
        Ok(self.save()?)
    }

    /// A node that has waited for its peers under a wrong name has no data yet, but its folder is bound to that name.
    fn set_aside_misnamed_node(&self) -> Result<(), CliError> {
        let name = self.host.identity.as_ref().and_then(|identity| identity.node_id.as_ref());
        if name.is_none_or(|name| *name == self.bundle.host) {
            return Ok(());
        }

        self.systemctl("stop", Service::Node.unit())?;
        if system::identity()?.is_some_and(|identity| identity.cluster_id.is_some()) {
            self.systemctl("start", Service::Node.unit())?;
            return Err(CliError::NotSo(
                "the node has just joined a cluster under its earlier name. Put that name back into site.json".into(),
            ));
        }

        let saved = system::set_node_files_aside().map_err(Error::file("move the files in", DATA_DIR))?;
        print::say(&format!(
            "kept the files that the node had under its earlier name in {}",
            saved.display()
        ));
        Ok(())
    }

    fn keep_copy(&mut self, file: &File) -> Result<(), Error> {
        if self.host.is_edited(&file.path)
            && let Some(old) = self.host.files.remove(&file.path)
        {
            let copy = format!("{}.{}.saved", file.path, jiff::Timestamp::now().strftime("%Y%m%dT%H%M%SZ"));
            program::durable::replace(Path::new(&copy), &old.content).map_err(Error::file("write", &copy))?;
            print::say(&format!("kept the edited file as {copy}"));
        }
        Ok(())
    }

    async fn act(&self, service: Service, action: Action) -> Result<(), CliError> {
        let unit = service.unit();
        if !self.host.units[&service].is_enabled {
            self.systemctl("enable", unit)?;
        }
        match (service, action) {
            (_, Action::Update) => return Ok(()),
            (_, Action::Reload) => return self.systemctl("reload", unit),
            (Service::Node, Action::Restart) => return self.restart_node().await,
            (Service::Worker, Action::Restart) => self.drain().await?,
            _ => {}
        }
        self.systemctl("restart", unit)?;
        match service {
            Service::Backup => {
                // A backup takes as long as its history needs, and gives up by itself.
                let unit = "holdfast-backup.service";
                system::run(&["systemctl", "start", unit]).map(drop).map_err(|_| failure(unit, "has failed"))
            }
            Service::Worker | Service::Prometheus | Service::Alertmanager => {
                tokio::time::sleep(START_PROOF).await;
                system::run(&["systemctl", "is-active", unit])
                    .map(drop)
                    .map_err(|_| failure(unit, "ended at once"))
            }
            Service::Node | Service::Monitor | Service::Recovery => Ok(()),
        }
    }

    fn systemctl(&self, verb: &str, unit: &str) -> Result<(), CliError> {
        let done = system::run(&["timeout", &self.limit.as_secs().to_string(), "systemctl", verb, unit]);
        done.map(drop).map_err(|_| failure(unit, &format!("did not {verb}")))
    }

    async fn restart_node(&self) -> Result<(), CliError> {
        let client = host_client()?;
        let member = wait("the cluster can lose this node", self.limit, async || {
            let members = of_leader(&client).await.map_err(|e| e.to_string())?.members;
            Ok(members.into_iter().find(|member| member.node_id == self.bundle.host))
        });
        let restart = async || self.systemctl("restart", Service::Node.unit());
        match member.await? {
            Some(member) => restart_member(&client, &member, self.limit, restart).await.map(drop),
            None => restart().await,
        }
    }

    /// Waits for the worker's tasks, each of which has its own time limit. The unit's stop would hand a long one back,
    /// and so run it twice.
    async fn drain(&self) -> Result<(), CliError> {
        let file = String::from_utf8_lossy(&system::read(Service::Worker.config())?.unwrap_or_default())
            .into_owned();
        let (Some(nodes), Some(ca)) =
            (variable(&file, "HOLDFAST_COORDINATORS"), variable(&file, "HOLDFAST_CA"))
        else {
            return Ok(());
        };
        let access = Access::load(None, variable(&file, "HOLDFAST_TOKEN"), Some(Path::new(&ca)));
        let client = Client::with_access(
            nodes.split(',').map(str::to_owned),
            access.map_err(ClientError::from)?.without_proxy(),
        )?;
        let path = format!("/api/workers/{}/drain", self.bundle.host);
        let mut notice = print::WaitNotice::default();
        loop {
            let running = wait("the cluster drains the worker", self.limit, async || {
                match client.post::<_, Value>(&path, &json!({}), Repeat::Idempotent).await {
                    Ok(answer) => {
                        answer["running"].as_u64().ok_or("the leader runs an earlier release".into())
                    }
                    // A worker that is unknown or refused can hold no lease.
                    Err(error)
                        if matches!(
                            error.code(),
                            Some(ErrorCode::UnknownWorker | ErrorCode::Unauthorized)
                        ) =>
                    {
                        Ok(0)
                    }
                    Err(error) => Err(error.to_string()),
                }
            });
            match running.await? {
                0 => return Ok(()),
                count => notice.still(&format!("waiting for the worker's tasks: {count} running")),
            }
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
    }

    /// Stops a service, and deletes its configs and credentials. Its data stays.
    async fn stop(&self, service: Service) -> Result<(), CliError> {
        let unit = system::unit(service).map_err(CliError::NotSo)?;
        match service {
            _ if !unit.is_some_and(|unit| unit.is_active) => {}
            Service::Node if !self.is_planned => {
                let host = &self.bundle.host;
                if of_leader(&host_client()?).await?.members.iter().any(|member| member.node_id == *host) {
                    return Err(CliError::NotSo(format!(
                        "{host} is still a member. First run `holdfast members remove {host}`"
                    )));
                }
            }
            // A host that has missed a rotation can't ask the cluster, and has no tasks either.
            Service::Worker => drop(self.drain().await),
            _ => {}
        }
        if unit.is_some() {
            self.systemctl("disable", service.unit())?;
            self.systemctl("stop", service.unit())?;
        }
        if service == Service::Backup {
            // This deletes the timer's stamp, by which a daemon on this host would still expect backups.
            let _ = system::run(&["systemctl", "clean", "--what=state", service.unit()]);
        }
        let is_shared = |path| {
            self.record.services.iter().any(|(other, paths)| *other != service && paths.contains(path))
        };
        for path in self.record.services[&service].iter().filter(|path| !is_shared(*path)) {
            if system::read(path)?.is_some_and(|content| self.record.wrote(path, &content)) {
                // Debian's units don't start without their file of flags.
                let is_needed = path.starts_with("/etc/default/");
                let removed = if is_needed {
                    std::fs::write(path, site::compare::NO_FLAGS)
                } else {
                    std::fs::remove_file(path)
                };
                removed.map_err(Error::file("remove", path))?;
                if accounts::is_drop_in(path) {
                    reload_units()?;
                }
            }
        }
        Ok(())
    }
}

fn host_client() -> Result<Client, CliError> {
    let profile = Profile::read(Path::new(HOST_PROFILE)).map_err(CliError::NotSo)?;
    let access = Access::load(profile.token_file.as_deref(), None, profile.ca_path.as_deref());
    Ok(Client::with_access(profile.coordinators, access.map_err(ClientError::from)?.without_proxy())?)
}

fn reload_units() -> Result<(), CliError> {
    let reloaded = system::run(&["systemctl", "daemon-reload"]);
    reloaded
        .map(drop)
        .map_err(|said| CliError::NotSo(format!("`systemctl daemon-reload` has failed: {said}")))
}

fn failure(unit: &str, what: &str) -> CliError {
    let log = system::run(&["journalctl", "--quiet", "--output=cat", "--lines=6", "--unit", unit])
        .unwrap_or_default();
    CliError::NotSo(format!("{unit} {what}. Its log ends with:\n{}", log.trim_end()))
}
