//! PURE. What a bundle would change on a host, or why the host must not take it.
//!
//! A *bundle* holds the services and files that a site gives one host. Each change of the site begins a new *revision*.
//! The host's *record* says which revision and which files it has installed.
//!
//! Each service runs as a systemd *unit*. Prometheus and Alertmanager take their command-line *flags* from a file in
//! `/etc/default`. A site takes over either of them by writing that file.

use crate::bundle::{Action, Bundle, File, Service};
use crate::{DATA_DIR, RECORD, digest};
use node_config::{KEYS, Reload};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use std::collections::{BTreeMap, BTreeSet};

/// A host refuses a bundle whose time of issue is this far ahead of the host's clock. Certificates are valid from a day
/// before they are issued, so this limit leaves a margin.
const MAX_SKEW_HOURS: u64 = 12;
/// The content that the site leaves in the `/etc/default` file of Prometheus or Alertmanager when it stops managing
/// that service.
pub const NO_FLAGS: &[u8] = b"ARGS=\"\"\n";

/// What a host remembers of the bundles that it has installed.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Record {
    pub site_id: String,
    pub host: String,
    pub revision: String,
    pub cluster_id: Option<String>,
    /// The paths of each service's files.
    pub services: BTreeMap<Service, BTreeSet<String>>,
    /// For each file, the digests of what the site wrote. Any other content means that someone edited the file. A file
    /// has several digests while it is being replaced.
    pub digests: BTreeMap<String, BTreeSet<String>>,
    /// The actions that have been begun, but are not known to have succeeded.
    pub pending: BTreeMap<Service, Action>,
}

impl Record {
    /// Whether the site wrote this content to `path`.
    pub fn wrote(&self, path: &str, content: &[u8]) -> bool {
        self.digests.get(path).is_some_and(|known| known.contains(&digest(content)))
    }

    /// Whether the host has services that were installed under another host name than the bundle's.
    fn has_other_name(&self, bundle: &Bundle) -> bool {
        self.host != bundle.host && !self.services.is_empty()
    }

    /// Notes an action before any of its files is written.
    pub fn begin(&mut self, service: Service, action: Action, files: &[File]) {
        self.pending.insert(service, action);
        for file in files {
            self.services.entry(service).or_default().insert(file.path.clone());
            self.digests.entry(file.path.clone()).or_default().insert(digest(&file.content));
        }
    }

    /// Notes that the service runs with these files or, if there are none, has stopped.
    pub fn finish(&mut self, service: Service, files: &[File]) {
        self.pending.remove(&service);
        self.digests.extend(files.iter().map(|file| (file.path.clone(), [digest(&file.content)].into())));
        if files.is_empty() {
            self.services.remove(&service);
        }
    }
}

/// The present state of a host, which a bundle is compared with.
#[derive(Default)]
pub struct Host {
    pub record: Option<Record>,
    pub files: BTreeMap<String, Present>,
    /// The units that are installed.
    pub units: BTreeMap<Service, Unit>,
    /// Where Prometheus has stored metrics, and Alertmanager silences, if they have any.
    pub stored_data: BTreeMap<Service, String>,
    pub identity: Option<Identity>,
    /// See [`Findings::machine`].
    pub machine: Option<String>,
    pub now_s: u64,
}

/// A file that is present on the host.
pub struct Present {
    pub content: Vec<u8>,
    /// Whether it is as its package installed it.
    pub is_pristine: bool,
    /// Whether it has the owner, group and mode that the bundle asks for.
    pub has_access: bool,
}

/// The state of a service's systemd unit.
#[derive(Debug, Clone, Copy, Default)]
pub struct Unit {
    pub is_active: bool,
    pub is_enabled: bool,
    /// Whether its program has been replaced since it started.
    pub is_outdated: bool,
    /// Whether it starts Prometheus or Alertmanager in another way than Debian's unit does.
    pub is_customized: bool,
    /// One of its ports that something else listens on.
    pub taken_port: Option<u16>,
}

/// The node and the cluster whose data is in the node's directory. A field is `None` if the directory does not say.
#[derive(Debug, Clone, Default)]
pub struct Identity {
    pub node_id: Option<String>,
    pub cluster_id: Option<String>,
}

/// A host's answer to a bundle.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Findings {
    pub changes: BTreeMap<Service, Change>,
    /// Whether the host has recorded the bundle's revision, or has no part in the site.
    pub has_revision: bool,
    /// The cluster of the host's node, if that has data.
    pub cluster_id: Option<String>,
    /// The id of the site's cluster according to the host's record. A copy of the site's folder that was made before
    /// the cluster formed lacks this id.
    pub recorded_cluster_id: Option<String>,
    /// Whether the host's version of Holdfast is later than 0.2.0. This has nothing to do with the revision. An older
    /// version does not check whether others use the host's Prometheus, and reports none of the fields below.
    #[serde(default)]
    pub is_current: bool,
    /// The bundle's services that the host does not run yet.
    #[serde(default)]
    pub new_services: BTreeSet<Service>,
    /// The host name in the host's record, if the bundle gives the host another name.
    #[serde(default)]
    pub earlier_name: Option<String>,
    /// Tells this machine from all others until its next boot. Two names with the same value lead to one machine.
    /// Releases up to 0.3.0 don't report it.
    #[serde(default)]
    pub machine: Option<String>,
}

/// Returns the names of each machine that has answered under more than one.
pub fn names_of_one_machine(hosts: &BTreeMap<String, Findings>) -> Vec<Vec<&str>> {
    let mut names_by_machine = BTreeMap::<_, Vec<&str>>::new();
    for (host, found) in hosts {
        if let Some(machine) = &found.machine {
            names_by_machine.entry(machine).or_default().push(host);
        }
    }
    names_by_machine.into_values().filter(|names| names.len() > 1).collect()
}

impl Findings {
    /// Whether `--overwrite` could give the site's flags to a Prometheus or an Alertmanager that others use.
    pub fn risks_other_monitoring(&self) -> bool {
        let replaces_flags = |(service, change): (&Service, &Change)| {
            service.flags_file().is_some_and(|flags_file| change.files.iter().any(|file| file == flags_file))
        };
        !self.is_current && self.changes.iter().any(replaces_flags)
    }
}

/// What a bundle would change about one service.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Change {
    pub action: Action,
    /// The paths of the files to write.
    pub files: Vec<String>,
}

/// The instructions for running a site without its Prometheus. They include the webhook, without which nobody would be
/// paged.
const WITHOUT_PROMETHEUS: &str = "set \"prometheus\": false in site.json. So that the daemons page you themselves, set \
    \"webhook\" to the pager's URL and \"webhook-format\" to \"alertmanager\" in receivers.json. See \"Your own Prometheus \
    and Grafana\" in the manual";

/// Why a host must not take a bundle.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    #[error(
        "it belongs to another site. Check the host's name, or take it out of that site first (see {RECORD})"
    )]
    OtherSite,
    #[error(
        "this machine is {0}, but the bundle is for another host. Check that no two names lead to one machine. Once the cluster has formed, a host keeps its name"
    )]
    OtherName(String),
    #[error(
        "this copy of the site is stale: the host has a revision that it lacks. Use the folder that was applied last, or a new bundle from it. If that is lost, add --accept-stale"
    )]
    Stale,
    #[error(
        "by its clock, the site's certificates were issued {0} hours in the future. Correct the clock there, or on the machine with the site's folder"
    )]
    Clock(u64),
    #[error("{} is missing or masked. Install the package {}, or unmask the unit", .0.unit(), .0.package())]
    NoPackage(Service),
    #[error("another program listens on port {0}, which the {1} needs. Stop it; `ss -ltnp` names it")]
    PortTaken(u16, Service),
    #[error(
        "{DATA_DIR} holds the data of {0}. If `holdfast site restore` was interrupted, repeat it with --backup FILE. After a restore by hand, add --new-cluster. Otherwise check the host's name, or move that folder away"
    )]
    OtherData(String),
    #[error("someone else wrote or edited {}. Move the changes into site.json, then add --overwrite, which keeps a copy", .0.join(", "))]
    Edited(Vec<String>),
    #[error(
        "its {service} may serve others: {sign}. A site never takes over their config or data. Use a site without --prometheus: {WITHOUT_PROMETHEUS}"
    )]
    OtherMonitoring { service: Service, sign: SignOfUse },
    #[error(
        "someone changed the --storage flags in {0}, and the site's own could delete stored data. Undo that change on that host if the data may go. To keep it, {WITHOUT_PROMETHEUS}"
    )]
    OtherStorage(&'static str),
}

/// What shows that somebody else uses a Prometheus or an Alertmanager.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum SignOfUse {
    #[error("someone else wrote or edited {0}")]
    Config(&'static str),
    #[error("its unit does not start it as Debian's package does")]
    Unit,
    // The message says to leave the folder, because on Debian the services can't create it again.
    #[error(
        "{0} already holds data (if nobody needs it, stop the service on that host and move the data away, but leave its folder)"
    )]
    Data(String),
    #[error("another program listens on its port {0}")]
    Port(u16),
}

impl Host {
    /// Whether the file exists, with content that neither the site nor the file's package wrote.
    pub fn is_edited(&self, path: &str) -> bool {
        let is_ours =
            |file: &Present| self.record.as_ref().is_some_and(|record| record.wrote(path, &file.content));
        self.files
            .get(path)
            .is_some_and(|file| !file.is_pristine && file.content != NO_FLAGS && !is_ours(file))
    }

    /// Returns what `bundle` would change on this host. With `overwrite`, files that someone edited may be replaced.
    pub fn compare(&self, bundle: &Bundle, overwrite: bool) -> Result<Findings, Refusal> {
        let record = self.relevant_record(bundle);
        if let Some(record) = record {
            self.check_record(record, bundle)?;
        }
        self.check_clock(bundle)?;

        let installed = BTreeSet::from_iter(record.iter().flat_map(|record| record.services.keys().copied()));
        let cluster_id = self.checked_cluster_id(bundle, installed.contains(&Service::Node))?;

        // Find what each of the bundle's services needs.
        let mut changes = BTreeMap::new();
        for (&service, files) in &bundle.services {
            let is_installed = installed.contains(&service);
            self.check_monitoring(service, files, is_installed)?;

            let mut due_action = record.and_then(|record| record.pending.get(&service).copied());
            if due_action.is_none() && !is_installed {
                // Even if the service's files are right already, it needs an update in order to enter the record.
                due_action = Some(Action::Update);
            }
            if let Some(change) = self.change(service, files, due_action)? {
                changes.insert(service, change);
            }
        }

        let edited = self.edited_files_replaced_by(bundle);
        if !overwrite && !edited.is_empty() {
            return Err(Refusal::Edited(Vec::from_iter(edited)));
        }

        // Stop the installed services that the bundle lacks.
        for &service in &installed {
            if !bundle.services.contains_key(&service) {
                changes.insert(service, Change { action: Action::Stop, files: Vec::new() });
            }
        }

        let new_services = bundle.services.keys().filter(|it| !installed.contains(it)).copied().collect();
        let has_revision = match record {
            Some(record) => Some(&record.revision) == bundle.revisions.last(),
            // A host without a record counts as up to date only if the bundle changes nothing on it.
            None => changes.is_empty(),
        };
        Ok(Findings {
            changes,
            has_revision,
            cluster_id,
            recorded_cluster_id: record.and_then(|record| record.cluster_id.clone()),
            is_current: true,
            new_services,
            earlier_name: record.filter(|record| record.has_other_name(bundle)).map(|it| it.host.clone()),
            machine: self.machine.clone(),
        })
    }

    /// Returns the host's record, unless it is from another site and has no services left. A host with such a record
    /// may join any site.
    fn relevant_record(&self, bundle: &Bundle) -> Option<&Record> {
        self.record.as_ref().filter(|record| !record.services.is_empty() || record.site_id == bundle.site_id)
    }

    /// Refuses a bundle that is from another site, is for another host, or lacks the revision that the host has.
    fn check_record(&self, record: &Record, bundle: &Bundle) -> Result<(), Refusal> {
        if record.site_id != bundle.site_id {
            return Err(Refusal::OtherSite);
        }
        if record.has_other_name(bundle) && !self.may_be_renamed(record, bundle) {
            return Err(Refusal::OtherName(record.host.clone()));
        }
        if !bundle.revisions.contains(&record.revision) {
            return Err(Refusal::Stale);
        }
        Ok(())
    }

    /// Refuses a bundle whose certificates might not be valid yet by the host's clock.
    fn check_clock(&self, bundle: &Bundle) -> Result<(), Refusal> {
        let hours_ahead = bundle.issued_s.saturating_sub(self.now_s) / 3600;
        if hours_ahead >= MAX_SKEW_HOURS {
            return Err(Refusal::Clock(hours_ahead));
        }
        Ok(())
    }

    /// Returns the paths of the files that someone has edited, and that the bundle would replace.
    fn edited_files_replaced_by(&self, bundle: &Bundle) -> BTreeSet<String> {
        let files = bundle.services.values().flatten();
        let edited = files.filter(|file| !self.has_content(file) && self.is_edited(&file.path));
        edited.map(|file| file.path.clone()).collect()
    }

    /// Whether the bundle may give this machine another host name. That requires that no cluster has formed, because
    /// its members know each other by name; that the bundle has a new revision; and that the bundle has services.
    fn may_be_renamed(&self, record: &Record, bundle: &Bundle) -> bool {
        let has_cluster = bundle.cluster_id.is_some()
            || record.cluster_id.is_some()
            || self.identity.as_ref().is_some_and(|identity| identity.cluster_id.is_some());
        // Within one revision, another name means that two names lead to this machine.
        let is_same_revision = bundle.revisions.last() == Some(&record.revision);

        !has_cluster && !is_same_revision && !bundle.services.is_empty()
    }

    /// Refuses to take over a Prometheus or an Alertmanager that others use, and to replace storage flags that someone
    /// changed. No option overrides this check: a saved config brings back neither the metrics that a shorter retention
    /// has deleted, nor the alerts that were missed.
    fn check_monitoring(&self, service: Service, files: &[File], is_installed: bool) -> Result<(), Refusal> {
        let Some(flags_file) = service.flags_file() else { return Ok(()) };
        let Some(flags) = files.iter().find(|file| file.path == flags_file) else { return Ok(()) };

        // If the flags file has the bundle's content, the service belongs to the site, even if the record is lost.
        if self.has_content(flags) {
            return Ok(());
        }
        if !is_installed {
            return match self.sign_of_use(service) {
                Some(sign) => Err(Refusal::OtherMonitoring { service, sign }),
                None => Ok(()),
            };
        }

        if self.is_edited(flags_file) {
            let present = String::from_utf8_lossy(&self.files[flags_file].content);
            if storage_flags(&present) != storage_flags(&flags.content) {
                return Err(Refusal::OtherStorage(flags_file));
            }
        }
        Ok(())
    }

    /// Returns the first sign that somebody else uses this Prometheus or Alertmanager.
    fn sign_of_use(&self, service: Service) -> Option<SignOfUse> {
        let mut configs = service.displaced_config().into_iter().chain(service.flags_file());
        if let Some(path) = configs.find(|path| self.is_edited(path)) {
            return Some(SignOfUse::Config(path));
        }

        let unit = self.units.get(&service).copied().unwrap_or_default();
        if unit.is_customized {
            return Some(SignOfUse::Unit);
        }
        if let Some(port) = unit.taken_port {
            return Some(SignOfUse::Port(port));
        }

        // Stored data is no sign of other users if a site ran this service earlier. The record shows that, because it
        // keeps the digests of a stopped service's files.
        let was_ours =
            self.record.as_ref().is_some_and(|record| record.digests.contains_key(service.config()));
        if was_ours {
            return None;
        }
        self.stored_data.get(&service).cloned().map(SignOfUse::Data)
    }

    /// Returns the id of the cluster whose data the host has, if any. Fails if the bundle's node must not run on that
    /// data. `has_our_node` says whether this site has installed a node on the host.
    fn checked_cluster_id(&self, bundle: &Bundle, has_our_node: bool) -> Result<Option<String>, Refusal> {
        if !bundle.services.contains_key(&Service::Node) {
            return Ok(None);
        }
        let Some(identity) = &self.identity else { return Ok(None) };

        if let Some(found) = &identity.cluster_id {
            let is_other_cluster = match &bundle.cluster_id {
                Some(ours) => found != ours,
                // The site knows no cluster yet, so the data is the site's only if the site's own node wrote it.
                None => !has_our_node,
            };
            if is_other_cluster {
                return Err(Refusal::OtherData(format!("another cluster, {found}")));
            }
        }

        // The node's id must be the host's name. The site's own node is exempt until a cluster has formed, because a
        // wrong host name may be corrected until then.
        let may_have_other_id = has_our_node && identity.cluster_id.is_none() && bundle.cluster_id.is_none();
        if let Some(node) = &identity.node_id
            && *node != bundle.host
            && !may_have_other_id
        {
            return Err(Refusal::OtherData(format!("another node, {node:?}")));
        }

        // The data does not say whose it is, and the site has installed no node that could have written it.
        if identity.cluster_id.is_none() && identity.node_id.is_none() && !has_our_node {
            return Err(Refusal::OtherData("an unknown cluster".to_owned()));
        }
        Ok(identity.cluster_id.clone())
    }

    /// Whether the host has this file with exactly this content.
    fn has_content(&self, file: &File) -> bool {
        self.files.get(&file.path).is_some_and(|present| present.content == file.content.as_bytes())
    }

    /// Returns what the service needs in order to run with `files`, or `None` if it needs nothing. `due_action` is
    /// needed even if the files and the unit are as they should be.
    fn change(
        &self,
        service: Service,
        files: &[File],
        due_action: Option<Action>,
    ) -> Result<Option<Change>, Refusal> {
        let unit = self.units.get(&service).ok_or(Refusal::NoPackage(service))?;
        if let Some(port) = unit.taken_port {
            return Err(Refusal::PortTaken(port, service));
        }

        // Collect the actions that the files and the unit need.
        let mut actions = Vec::new();
        let mut files_to_write = Vec::new();
        for file in files {
            if let Some(action) = self.action_for_file(file) {
                actions.push(action);
                files_to_write.push(file.path.clone());
            }
        }
        if !unit.is_enabled {
            actions.push(Action::Update);
        }
        if unit.is_outdated {
            actions.push(Action::Restart);
        }
        if !unit.is_active {
            actions.push(Action::Start);
        }
        if let Some(action) = due_action {
            // An interrupted `Start` or `Stop` becomes a `Restart`, because the service may be running, and the bundle
            // wants it to run. If it is not running, `Start` has been added above.
            actions.push(action.min(Action::Restart));
        }

        // The strongest action covers all others.
        let Some(mut action) = actions.into_iter().max() else { return Ok(None) };

        // If the node still waits for its cluster to form, any action beyond an update becomes `Start`. Such a node
        // serves nothing, so it needs no careful restart, and it reads its peers only when it starts.
        if service == Service::Node && self.is_waiting_for_cluster() && action > Action::Update {
            action = Action::Start;
        }
        Ok(Some(Change { action, files: files_to_write }))
    }

    /// Returns the action that is needed to put `file` into effect, or `None` if the host has it as it should be.
    fn action_for_file(&self, file: &File) -> Option<Action> {
        let Some(present) = self.files.get(&file.path) else { return Some(file.needs) };
        if self.has_content(file) {
            return if present.has_access { None } else { Some(Action::Update) };
        }
        if file.path == Service::Node.config() && can_reload(&present.content, &file.content) {
            return Some(Action::Reload);
        }
        Some(file.needs)
    }

    /// Whether the host's node has been started, but has not joined a cluster yet.
    fn is_waiting_for_cluster(&self) -> bool {
        self.identity.as_ref().is_some_and(|it| it.node_id.is_some() && it.cluster_id.is_none())
    }
}

/// The flags in a file of `/etc/default` that say where data is stored, and for how long.
fn storage_flags(text: &str) -> Vec<&str> {
    let lines = text.lines().filter(|line| !line.trim_start().starts_with('#'));
    let words = lines.flat_map(|line| line.split([' ', '\t', '"', '\'']));
    words.filter(|word| word.starts_with("--storage.") || word.starts_with("--data.retention")).collect()
}

/// Whether two configs of a node differ only in keys that a running node can reload.
fn can_reload(old: &[u8], new: &str) -> bool {
    let without_live_keys = |text| {
        let mut config: Map<String, Value> = serde_json::from_slice(text).ok()?;
        config.retain(|name, _| !KEYS.iter().any(|key| key.name == name && key.reload == Reload::Live));
        Some(config)
    };
    without_live_keys(old) == without_live_keys(new.as_bytes())
}
