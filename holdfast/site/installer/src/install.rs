//! `holdfast site install`: makes this host match its bundle.
//!
//! The command first compares the host with the bundle. The result is the host's [`Findings`], with a [`Change`] for
//! each service that differs. A change lists the files to write, and the [`Action`] that makes them take effect, such as
//! a restart. The [`Installer`] then makes these changes, one service at a time.
//!
//! The checks before a node's restart and the draining of a worker run here, on the host. So they also protect a site
//! that does not use `apply`, and a step runs to its end even if the operator's connection breaks.
//!
//! The host keeps a [`Record`] of its revision, of the files that it wrote, and of unfinished actions. The installer
//! saves the record before it writes a file or starts a service, so the next install finishes an interrupted one.

use super::configs::{self, Place};
use super::{system, wait_until};
use api::ErrorCode;
use cli_base::leader::fetch_from_leader;
use cli_base::print::{KEPT, WAITING};
use cli_base::profile::Profile;
use cli_base::restart::restart_member;
use cli_base::{CliError, print};
use client::{Client, ClientError, Repeat, http::Access};
use serde_json::{Value, json};
use site::bundle::{Action, Bundle, File, Service};
use site::compare::{Change, Findings, Host, Record};
use site::render::variable;
use site::{DATA_DIR, Error, HOST_PROFILE, RECORD, accounts};
use std::io::Read;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The file whose lock lets only one install run on a host at a time.
const LOCK: &str = "/run/holdfast-site.lock";
const MAX_BUNDLE_BYTES: u64 = 16 << 20;
/// How long a program must stay up to count as started, if it does not tell systemd when it is ready.
const MIN_UPTIME: Duration = Duration::from_secs(1);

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
        let mut bundle = self.read_bundle()?;
        if !rustix::process::geteuid().is_root() {
            return Err(CliError::Usage("only root can install a bundle; run this with sudo".into()));
        }
        let limit = Duration::from_secs(self.timeout_seconds);
        let lock = lock_host(limit).await?;

        separate_accounts_if_possible(&mut bundle);
        let mut host = system::observe(&bundle)?;
        host.machine = machine_of(&lock);
        self.request_backup_if_asked(&mut host);
        if self.accept_stale {
            add_revision_of_host(&mut bundle, &host);
        }

        let findings =
            host.compare(&bundle, self.overwrite).map_err(|why| CliError::NotSo(why.to_string()))?;
        self.check_rename(&bundle, &findings)?;
        self.check_configs(&bundle, &findings)?;

        let record = updated_record(&host, &bundle, &findings);
        let mut installer =
            Installer { bundle, host, record, limit, caller_removes_member: self.only.is_some() };
        if !self.dry_run && !findings.has_revision {
            installer.save_record()?;
        }
        for (service, change) in self.selected_changes(&findings) {
            if !self.json {
                print::out(&describe(service, change));
            }
            if !self.dry_run {
                installer.make_change(service, change, self.extent()).await?;
            }
        }

        if self.json {
            print::verbatim(&json!(findings).to_string());
        } else if findings.changes.is_empty() {
            print::out("Nothing to change.");
        }
        Ok(0)
    }

    /// Marks the backup's unit as outdated if `--back-up` was given, and as up to date otherwise.
    ///
    /// The comparison with the bundle asks for a restart of an outdated unit, and restarting this unit takes a backup.
    fn request_backup_if_asked(&self, host: &mut Host) {
        if let Some(unit) = host.units.get_mut(&Service::Backup) {
            unit.is_outdated = self.back_up;
        }
    }

    /// Refuses a bundle that has another name for this host, unless `--renamed-from` confirms the new name.
    ///
    /// This host can't tell whether the operator has corrected its name, or has given it another host's bundle. `apply`
    /// can tell, because it sees whether site.json still lists the earlier name. It learns that name from its dry run,
    /// the survey, so the survey is not refused.
    fn check_rename(&self, bundle: &Bundle, findings: &Findings) -> Result<(), CliError> {
        let Some(earlier) = &findings.earlier_name else { return Ok(()) };
        let is_survey = self.dry_run && self.json;
        let is_confirmed = self.renamed_from.as_ref() == Some(earlier);
        if is_survey || is_confirmed {
            return Ok(());
        }

        Err(CliError::NotSo(format!(
            "this machine is {earlier}, but the bundle is for {}. Check the bundle. If the name {earlier} was a \
             mistake, add --renamed-from {earlier}",
            bundle.host
        )))
    }

    /// Checks each config that is about to be written.
    fn check_configs(&self, bundle: &Bundle, findings: &Findings) -> Result<(), CliError> {
        for (service, change) in self.selected_changes(findings) {
            if change.files.iter().any(|path| path == service.config()) {
                let checked = configs::check(bundle, service, Place::Host, Path::new("/run"));
                checked.map_err(|fault| CliError::NotSo(fault.to_string()))?;
            }
        }
        Ok(())
    }

    /// Returns the changes to the services that `--only` names, or all changes without that flag.
    fn selected_changes<'a>(&self, findings: &'a Findings) -> Vec<(Service, &'a Change)> {
        let mut changes = Vec::from_iter(findings.changes.iter().map(|(service, change)| (*service, change)));
        if let Some(only) = &self.only {
            changes.retain(|(service, _)| only.contains(service));
        }
        changes
    }

    /// Returns how much of each change the flags ask for.
    fn extent(&self) -> Extent {
        if self.credentials {
            Extent::Credentials
        } else if self.no_start {
            Extent::Files
        } else {
            Extent::FilesAndAction
        }
    }

    fn read_bundle(&self) -> Result<Bundle, Error> {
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

/// Waits until no other install runs on this host. The returned file holds the lock until it is dropped.
async fn lock_host(limit: Duration) -> Result<std::fs::File, CliError> {
    let lock = std::fs::File::create(LOCK).map_err(Error::file("create", LOCK))?;
    let try_lock = async || lock.try_lock().map_err(|_| "it is still running".to_owned());
    wait_until("an earlier `holdfast site install` has ended", limit, try_lock).await?;
    Ok(lock)
}

/// Identifies this machine by its kernel's boot and its `lock` file.
///
/// `/etc/machine-id` and the host name would not do, because clones of one image often share them. Containers share the
/// kernel, but each has its own lock file.
fn machine_of(lock: &std::fs::File) -> Option<String> {
    let boot = std::fs::read_to_string("/proc/sys/kernel/random/boot_id").ok()?;
    let file = lock.metadata().ok()?;
    Some(site::digest(format!("{boot} {} {}", file.dev(), file.ino())))
}

/// Changes the bundle so that the monitor and the backup run under their own accounts, if this host has their groups.
///
/// The package creates those groups, so a host on which an archive was unpacked by hand lacks them.
fn separate_accounts_if_possible(bundle: &mut Bundle) {
    if accounts::groups().iter().all(|group| system::group_id(group).is_some()) {
        accounts::separate(bundle);
    }
}

/// Keeps the host from refusing the bundle as stale.
///
/// A bundle lists all the revisions of its folder, the latest last. It is stale if the host's revision is not in that
/// list. So this adds the host's revision, at the front, where it does not count as the latest.
fn add_revision_of_host(bundle: &mut Bundle, host: &Host) {
    if let Some(record) = &host.record {
        bundle.revisions.insert(0, record.revision.clone());
    }
}

/// Returns the host's record with the site, the host name and the revision of the bundle, and with the cluster's id.
fn updated_record(host: &Host, bundle: &Bundle, findings: &Findings) -> Record {
    // A bundle may lack the cluster's id. The id then comes from the node's data, or else from the earlier record.
    let cluster_id =
        bundle.cluster_id.clone().or(findings.cluster_id.clone()).or(findings.recorded_cluster_id.clone());
    Record {
        site_id: bundle.site_id.clone(),
        host: bundle.host.clone(),
        revision: bundle.revisions.last().cloned().unwrap_or_default(),
        cluster_id,
        ..host.record.clone().unwrap_or_default()
    }
}

/// Describes a change in one line, such as "restart worker (worker.env)".
pub fn describe(service: Service, change: &Change) -> String {
    let verb = format!("{:?}", change.action).to_lowercase();
    let names = Vec::from_iter(change.files.iter().filter_map(|path| path.rsplit('/').next()));
    let files = match names.len() {
        0 => String::new(),
        1..=3 => format!(" ({})", names.join(", ")),
        count => format!(" ({count} files)"),
    };
    format!("{} {service}{files}", verb)
}

/// How much of a change the installer makes.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Extent {
    /// Write only the files that a running program rereads by itself.
    Credentials,
    /// Write all files, but don't start, restart or reload the service.
    Files,
    /// Write all files, and then take the change's action.
    FilesAndAction,
}

/// Makes a bundle's changes on this host, and keeps the host's record up to date.
struct Installer {
    bundle: Bundle,
    /// The host as it was before the first change.
    host: Host,
    /// The host's record in memory, which [`Installer::save_record`] writes to disk.
    record: Record,
    /// How long each wait may take.
    limit: Duration,
    /// True if the caller chooses the order of the steps with `--only`, as `apply` does. Such a caller has to remove a
    /// node from the cluster before it stops that node, so the installer does not check this.
    caller_removes_member: bool,
}

impl Installer {
    fn save_record(&self) -> Result<(), Error> {
        program::durable::replace(Path::new(RECORD), site::json_text(&self.record).as_bytes())
            .map_err(Error::file("write", RECORD))
    }

    /// Stops the service, or else writes its files and takes the change's action, as far as `extent` allows.
    async fn make_change(
        &mut self,
        service: Service,
        change: &Change,
        extent: Extent,
    ) -> Result<(), CliError> {
        let mut files = self.bundle.services.get(&service).cloned().unwrap_or_default();
        if extent == Extent::Credentials {
            // A file needs only `Update`, and no reload or restart, if its program rereads it by itself.
            files.retain(|file| file.needs == Action::Update);
        }

        if change.action == Action::Stop {
            self.stop(service).await?;
        } else {
            if service == Service::Node {
                self.set_aside_misnamed_node()?;
            }
            self.write_files(service, change, &files)?;
            if extent != Extent::FilesAndAction {
                // The record does not mark the action as finished, so a later install takes it.
                return Ok(());
            }
            self.record_and_take_action(service, change.action, &files).await?;
        }

        self.record.finish(service, &files);
        Ok(self.save_record()?)
    }

    /// Records `action` as unfinished, and then takes it. `files` holds all the service's files.
    async fn record_and_take_action(
        &mut self,
        service: Service,
        action: Action,
        files: &[File],
    ) -> Result<(), CliError> {
        // `write_files` has recorded only the files that it wrote, and nothing at all if it wrote none.
        self.record.begin(service, action, files);
        self.save_record()?;

        // A drop-in file overrides a unit's settings, and systemd must reread it before the unit starts.
        let starts_unit = matches!(action, Action::Restart | Action::Start);
        if starts_unit && files.iter().any(|file| accounts::is_drop_in(&file.path)) {
            reload_units()?;
        }
        self.take_action(service, action).await
    }

    /// Writes those of `files` that the change lists. Records each file first, so that a later install does not mistake
    /// it for someone else's edit.
    fn write_files(&mut self, service: Service, change: &Change, files: &[File]) -> Result<(), Error> {
        for file in files.iter().filter(|file| change.files.contains(&file.path)) {
            self.keep_copy_if_edited(file)?;
            self.record.begin(service, change.action, std::slice::from_ref(file));
            self.save_record()?;
            system::write(file)?;
        }
        Ok(())
    }

    /// Moves the node's files aside if they were created under another host name.
    ///
    /// A node that has waited for its peers under a wrong name has no data yet, but its directory is bound to that name.
    fn set_aside_misnamed_node(&self) -> Result<(), CliError> {
        let name = self.host.identity.as_ref().and_then(|identity| identity.node_id.as_ref());
        if name.is_none_or(|name| *name == self.bundle.host) {
            return Ok(());
        }

        // Read the identity again after the stop, because the node may have joined a cluster in the meantime.
        self.systemctl("stop", Service::Node.unit())?;
        if system::identity()?.is_some_and(|identity| identity.cluster_id.is_some()) {
            self.systemctl("start", Service::Node.unit())?;
            return Err(CliError::NotSo(
                "the node has just joined a cluster under its earlier name. Put that name back into site.json".into(),
            ));
        }

        let saved = system::set_node_files_aside().map_err(Error::file("move the files in", DATA_DIR))?;
        print::say(&format!(
            "{KEPT}the files that the node had under its earlier name in {}",
            saved.display()
        ));
        Ok(())
    }

    /// Saves a copy of the host's version of `file`, if someone else wrote or edited that version.
    fn keep_copy_if_edited(&mut self, file: &File) -> Result<(), Error> {
        if self.host.is_edited(&file.path)
            && let Some(old) = self.host.files.remove(&file.path)
        {
            let copy = format!("{}.{}.saved", file.path, jiff::Timestamp::now().strftime("%Y%m%dT%H%M%SZ"));
            program::durable::replace(Path::new(&copy), &old.content).map_err(Error::file("write", &copy))?;
            print::say(&format!("{KEPT}the edited file as {copy}"));
        }
        Ok(())
    }

    /// Enables the service's unit, and reloads, starts or restarts it as `action` says.
    async fn take_action(&self, service: Service, action: Action) -> Result<(), CliError> {
        let unit = service.unit();
        if !self.host.units[&service].is_enabled {
            self.systemctl("enable", unit)?;
        }

        match (service, action) {
            (_, Action::Update) => Ok(()),
            (_, Action::Reload) => self.systemctl("reload", unit),
            (Service::Node, Action::Restart) => self.restart_node().await,
            (Service::Worker, Action::Restart) => {
                self.drain_worker().await?;
                self.start_or_restart(service).await
            }
            _ => self.start_or_restart(service).await,
        }
    }

    /// Starts or restarts the service's unit at once, and checks that the service works.
    async fn start_or_restart(&self, service: Service) -> Result<(), CliError> {
        // `systemctl restart` also starts a unit that is down.
        self.systemctl("restart", service.unit())?;
        verify_start(service).await
    }

    /// Runs `systemctl` under the time limit.
    fn systemctl(&self, verb: &str, unit: &str) -> Result<(), CliError> {
        let seconds = self.limit.as_secs().to_string();
        system::run(&["timeout", &seconds, "systemctl", verb, unit])
            .map_err(|_| unit_failure(unit, &format!("did not {verb}")))?;
        Ok(())
    }

    /// Restarts the node. If the node is a member, first waits until the cluster can lose it.
    async fn restart_node(&self) -> Result<(), CliError> {
        let client = host_client()?;
        let member = wait_until("the cluster can lose this node", self.limit, async || {
            let members = fetch_from_leader(&client).await.map_err(|e| e.to_string())?.members;
            Ok(members.into_iter().find(|member| member.node_id == self.bundle.host))
        })
        .await?;

        let restart = async || self.systemctl("restart", Service::Node.unit());
        match member {
            Some(member) => restart_member(&client, &member, self.limit, restart).await.map(drop),
            None => restart().await,
        }
    }

    /// Drains this host's worker, and waits until its tasks have ended.
    ///
    /// Stopping the unit would hand a long task back to the cluster, which would then run it twice. The wait for the
    /// tasks needs no limit, because each task has its own.
    async fn drain_worker(&self) -> Result<(), CliError> {
        let Some(client) = worker_client()? else { return Ok(()) };
        let path = format!("/api/workers/{}/drain", self.bundle.host);
        let mut notice = print::WaitNotice::default();

        loop {
            let request = async || request_drain(&client, &path).await;
            let count = wait_until("the cluster drains the worker", self.limit, request).await?;
            if count == 0 {
                return Ok(());
            }

            notice.print_if_silent(&format!("{WAITING}for the worker's tasks: {count} running"));
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
    }

    /// Stops a service, and deletes its configs and credentials. Its data stays.
    async fn stop(&self, service: Service) -> Result<(), CliError> {
        let unit = system::unit(service).map_err(CliError::NotSo)?;
        let is_running = unit.is_some_and(|unit| unit.is_active);

        if is_running && service == Service::Node && !self.caller_removes_member {
            self.check_node_has_left().await?;
        }
        if is_running && service == Service::Worker {
            // The drain fails if this host has missed a rotation of the keys. But then its worker can't get tasks from
            // the cluster either, so the error is ignored.
            let _ = self.drain_worker().await;
        }

        if unit.is_some() {
            self.systemctl("disable", service.unit())?;
            self.systemctl("stop", service.unit())?;
        }
        if service == Service::Backup {
            // Delete the timer's stamp file. While it exists, a recovery daemon on this host expects backups.
            let _ = system::run(&["systemctl", "clean", "--what=state", service.unit()]);
        }

        self.remove_files(service)
    }

    /// Fails while this host's node is a member of the cluster.
    async fn check_node_has_left(&self) -> Result<(), CliError> {
        let host = &self.bundle.host;
        let members = fetch_from_leader(&host_client()?).await?.members;
        if members.iter().any(|member| member.node_id == *host) {
            return Err(CliError::NotSo(format!(
                "{host} is still a member. First run `holdfast members remove {host}`"
            )));
        }
        Ok(())
    }

    /// Removes a service's files, except those that another service uses or that someone has edited.
    fn remove_files(&self, service: Service) -> Result<(), CliError> {
        let services = &self.record.services;
        for path in &services[&service] {
            let is_shared = services.iter().any(|(other, paths)| *other != service && paths.contains(path));
            if is_shared {
                continue;
            }
            let Some(content) = system::read(path)? else { continue };
            if !self.record.wrote(path, &content) {
                continue;
            }

            // Debian's units don't start without their file of flags, so that file stays, with no flags in it.
            let removed = if path.starts_with("/etc/default/") {
                std::fs::write(path, site::compare::NO_FLAGS)
            } else {
                std::fs::remove_file(path)
            };
            removed.map_err(Error::file("remove", path))?;
            if accounts::is_drop_in(path) {
                reload_units()?;
            }
        }
        Ok(())
    }
}

/// Checks that a service works after its unit was started.
async fn verify_start(service: Service) -> Result<(), CliError> {
    match service {
        Service::Backup => {
            // The unit that was started is only a timer, so take a backup. This call has no time limit: a backup takes
            // as long as the history needs, and gives up by itself.
            let unit = "holdfast-backup.service";
            system::run(&["systemctl", "start", unit]).map_err(|_| unit_failure(unit, "has failed"))?;
        }
        Service::Worker | Service::Prometheus | Service::Alertmanager => {
            let unit = service.unit();
            tokio::time::sleep(MIN_UPTIME).await;
            system::run(&["systemctl", "is-active", unit])
                .map_err(|_| unit_failure(unit, "ended at once"))?;
        }
        // These programs tell systemd when they are ready.
        Service::Node | Service::Monitor | Service::Recovery => {}
    }
    Ok(())
}

/// Creates a client from root's profile on a node's host.
fn host_client() -> Result<Client, CliError> {
    let profile = Profile::read(Path::new(HOST_PROFILE)).map_err(CliError::NotSo)?;
    let access = Access::load(profile.token_file.as_deref(), None, profile.ca_path.as_deref())
        .map_err(ClientError::from)?;
    Ok(Client::with_access(profile.coordinators, access.without_proxy())?)
}

/// Creates a client from the worker's config on this host. Returns `None` if that config lacks the nodes or the CA.
fn worker_client() -> Result<Option<Client>, CliError> {
    let bytes = system::read(Service::Worker.config())?.unwrap_or_default();
    let config = String::from_utf8_lossy(&bytes).into_owned();
    let Some(nodes) = variable(&config, "HOLDFAST_COORDINATORS") else { return Ok(None) };
    let Some(ca) = variable(&config, "HOLDFAST_CA") else { return Ok(None) };
    let token = variable(&config, "HOLDFAST_TOKEN");

    let access = Access::load(None, token, Some(Path::new(&ca))).map_err(ClientError::from)?;
    let client = Client::with_access(nodes.split(',').map(str::to_owned), access.without_proxy())?;
    Ok(Some(client))
}

/// Posts to a worker's drain route at `path`, and returns how many tasks that worker still runs.
async fn request_drain(client: &Client, path: &str) -> Result<u64, String> {
    match client.post::<_, Value>(path, &json!({}), Repeat::Idempotent).await {
        Ok(answer) => answer["running"].as_u64().ok_or("the leader runs an earlier release".into()),
        // A worker that the cluster does not know, or whose token it refuses, can hold no lease on a task.
        Err(error) if matches!(error.code(), Some(ErrorCode::UnknownWorker | ErrorCode::Unauthorized)) => {
            Ok(0)
        }
        Err(error) => Err(error.to_string()),
    }
}

fn reload_units() -> Result<(), CliError> {
    system::run(&["systemctl", "daemon-reload"])
        .map_err(|output| CliError::NotSo(format!("`systemctl daemon-reload` has failed: {output}")))?;
    Ok(())
}

/// Returns an error that says what happened to a unit, followed by the unit's last log lines.
fn unit_failure(unit: &str, what: &str) -> CliError {
    let log = system::run(&["journalctl", "--quiet", "--output=cat", "--lines=6", "--unit", unit])
        .unwrap_or_default();
    CliError::NotSo(format!("{unit} {what}. Its log ends with:\n{}", log.trim_end()))
}
