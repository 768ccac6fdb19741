//! A site's folder on the operator's machine.

use crate::description::{Description, Receivers};
use crate::keys::{Keys, Kind, Phase, random};
use crate::team_certificate::TeamCertificate;
use crate::users::User;
use crate::{Error, digest, json_text};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{File, TryLockError};
use std::path::{Path, PathBuf};

const DESCRIPTION: &str = "site.json";
const RECEIVERS: &str = "receivers.json";
const STATE: &str = "keys.json";

/// Everything from which a site's files are rendered.
#[derive(Clone)]
pub struct Site {
    pub description: Description,
    pub receivers: Receivers,
    pub state: State,
    pub(crate) team_certificate: Option<TeamCertificate>,
}

/// `keys.json`, which only the commands write.
#[derive(Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct State {
    pub(crate) id: String,
    /// A random id for each change of the description, the receivers or the keys. If two copies of the folder are
    /// changed independently, their lists differ, which lets a host refuse the stale copy.
    pub(crate) revisions: Vec<String>,
    /// The digest of the site's content at the last revision. A different digest begins a new revision.
    content: String,
    pub cluster_id: Option<String>,
    /// The hosts that may have files of this site.
    pub hosts: BTreeSet<String>,
    /// The latest step of the key rotation that is in progress, if any.
    pub rotation: Option<(Kind, Phase)>,
    /// Whether the step in `rotation` has been reported as finished.
    pub is_step_finished: bool,
    /// The ids of the site's tokens that must stay revoked, also after a restore.
    pub retired: BTreeSet<String>,
    pub keys: Keys,
    /// The users besides the admin, by name.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub users: BTreeMap<String, User>,
}

impl Site {
    pub fn new(description: Description, receivers: Receivers, now_s: u64) -> Result<Site, Error> {
        description.check()?;
        receivers.check()?;
        let state = State {
            id: random(),
            revisions: Vec::new(),
            content: String::new(),
            cluster_id: None,
            hosts: BTreeSet::new(),
            rotation: None,
            is_step_finished: true,
            retired: BTreeSet::new(),
            keys: Keys::new(&description.monitor, now_s)?,
            users: BTreeMap::new(),
        };
        let mut site = Site { description, receivers, state, team_certificate: None };
        site.refresh(&BTreeSet::new(), now_s)?;
        Ok(site)
    }

    /// Issues the credentials that are due, and begins a new revision if anything has changed.
    pub fn refresh(&mut self, revoked: &BTreeSet<String>, now_s: u64) -> Result<(), Error> {
        self.state.retired.extend(self.state.keys.renew(&self.description, revoked, now_s)?);

        // The users and the team's certificate enter the digest only if the site has any. A site without them thus
        // keeps the digest, and so the revision, that older versions of Holdfast gave it.
        let mut content = json_text(&(&self.description, &self.receivers, &self.state.keys));
        if !self.state.users.is_empty() || self.team_certificate.is_some() {
            content += &json_text(&(&self.state.users, &self.team_certificate));
        }

        let content_digest = digest(content);
        if content_digest != self.state.content {
            self.state.content = content_digest;
            self.state.revisions.push(random());
        }
        Ok(())
    }

    /// Takes the next step of a rotation. The previous step must have reached every host.
    pub fn rotate(&mut self, kind: Kind, now_s: u64) -> Result<Phase, Error> {
        let last = self.state.rotation.map(|(_, phase)| phase);
        let phase = self.state.keys.rotate(kind, last, &self.description.monitor, now_s)?;
        self.state.rotation = Some((kind, phase));
        self.state.is_step_finished = false;
        if (kind, phase) == (Kind::TokenSecret, Phase::Use) {
            // The retired tokens need no revocation any more: they were signed with the secret that the next step
            // removes.
            self.state.retired.clear();
        }
        self.refresh(&BTreeSet::new(), now_s)?;
        Ok(phase)
    }
}

/// The folder, which is locked against other commands.
pub struct Folder {
    pub path: PathBuf,
    _lock: File,
}

impl Folder {
    /// Writes a new site into a folder that is missing or empty.
    pub fn create(path: &Path, site: &Site) -> Result<Folder, Error> {
        if std::fs::read_dir(path).is_ok_and(|mut entries| entries.next().is_some()) {
            let path = path.display();
            return Err(Error::Invalid(format!(
                "{path} is not empty. Name a new folder, or edit the {DESCRIPTION} of an existing site"
            )));
        }

        program::private::folder(path).map_err(Error::file("create", path))?;
        let folder = Folder::lock(path)?;
        folder.write(
            ".gitignore",
            &format!("# Everything else holds secrets.\n*\n!.gitignore\n!{DESCRIPTION}\n"),
        )?;
        // Serialize the struct directly, so that the file has its keys in the order of the fields.
        let description =
            serde_json::to_string_pretty(&site.description).map_err(|e| Error::Invalid(e.to_string()))?;
        folder.write(DESCRIPTION, &(description + "\n"))?;
        folder.write(RECEIVERS, &json_text(&site.receivers))?;
        folder.save(site)?;
        Ok(folder)
    }

    /// Reads the site in the folder at `path`, and refreshes it in memory.
    pub fn open(path: &Path, now_s: u64) -> Result<(Folder, Site), Error> {
        // The operator may name the folder's site.json instead of the folder.
        let path = if path.ends_with(DESCRIPTION) { &path.with_file_name(".") } else { path };
        if !path.join(DESCRIPTION).exists() {
            return Err(Error::Invalid(format!(
                "can't find {}; `holdfast site init` creates a site",
                path.join(DESCRIPTION).display()
            )));
        }

        let folder = Folder::lock(path)?;
        let file = folder.path.join(STATE);
        let state = std::fs::read(&file).map_err(Error::file("read the site's keys in", &file))?;
        let mut site = Site {
            description: folder.read(DESCRIPTION, Description::check)?,
            receivers: folder.read(RECEIVERS, Receivers::check)?,
            state: crate::parse(&file.to_string_lossy(), &state)?,
            team_certificate: None,
        };
        if let Some(files) = &site.description.monitor_certificate {
            let name = site.description.monitor_name();
            site.team_certificate = Some(TeamCertificate::read(&folder.path, files, name, now_s)?);
        }

        // Make the folder private again, because copying it may have changed its permissions.
        program::private::folder(path).map_err(Error::file("protect", path))?;
        site.refresh(&BTreeSet::new(), now_s)?;
        Ok((folder, site))
    }

    fn lock(path: &Path) -> Result<Folder, Error> {
        let path = path.canonicalize().map_err(Error::file("open", path))?;
        let lock = File::open(&path).map_err(Error::file("open", &path))?;
        // Ignore other errors, because some network file systems can't lock a folder. If two commands then run at once,
        // the hosts still protect themselves: a host refuses a bundle that lacks the revision which it has installed.
        if let Err(TryLockError::WouldBlock) = lock.try_lock() {
            return Err(Error::Invalid(format!(
                "another `holdfast site` is using {}; wait until it ends",
                path.display()
            )));
        }
        Ok(Folder { path, _lock: lock })
    }

    /// Reads and checks a file that the operator edits. Even a warning about a key is an error.
    fn read<T: DeserializeOwned>(&self, name: &str, check: fn(&T) -> Result<(), Error>) -> Result<T, Error> {
        let path = self.path.join(name);
        let invalid = |why: String| Error::Invalid(format!("{}: {why}", path.display()));

        let mut warnings = Vec::new();
        let object = program::config::read_with_warnings(&path, &mut warnings)
            .map_err(|e| Error::Invalid(program::error_chain(&e)))?;
        if let Some((key, why)) = warnings.first() {
            return Err(invalid(format!("`{key}` {why}")));
        }

        let value = program::config::from_object(object).map_err(|e| invalid(e.to_string()))?;
        check(&value).map_err(|e| invalid(e.to_string()))?;
        Ok(value)
    }

    /// Writes `keys.json`, and then the files that are made from it: the operator's credentials in `client/`, and the
    /// configs for external tools.
    pub fn save(&self, site: &Site) -> Result<(), Error> {
        self.write(STATE, &json_text(&site.state))?;
        let of_client = site.client_files().map(|(name, text)| (format!("client/{name}"), text));
        of_client
            .into_iter()
            .chain(site.files_for_external_tools())
            .try_for_each(|(name, text)| self.write(&name, &text))
    }

    /// Writes the nodes' authorities, which a copy of the folder may lack, and returns their path.
    pub fn save_authorities(&self, site: &Site) -> Result<PathBuf, Error> {
        let name = "client/nodes-ca.pem";
        self.write(name, &site.state.keys.nodes_ca.text()).map(|()| self.path.join(name))
    }

    /// Whether `client/monitor-ca.pem` lacks the authority in use, so that clients which were given that file will
    /// refuse the monitor's certificate.
    pub fn has_outdated_monitor_authority(&self, site: &Site) -> bool {
        let handed_out = std::fs::read_to_string(self.path.join("client/monitor-ca.pem"));
        let in_use = match &site.team_certificate {
            Some(certificate) => &certificate.authority,
            None => &site.state.keys.monitor_ca.used.certificate,
        };
        handed_out.is_ok_and(|authorities| !authorities.contains(in_use))
    }

    /// Writes the operator's profile, and returns its path.
    pub fn save_profile(&self, site: &Site) -> Result<PathBuf, Error> {
        let name = "client/profile.json";
        self.write(name, &site.profile("admin.token")).map(|()| self.path.join(name))
    }

    /// Replaces the file `name` in the folder, unless it has this text already.
    fn write(&self, name: &str, text: &str) -> Result<(), Error> {
        let path = self.path.join(name);
        if std::fs::read(&path).is_ok_and(|old| old == text.as_bytes()) {
            return Ok(());
        }
        let created = path.parent().map_or(Ok(()), std::fs::create_dir_all);
        created
            .and_then(|()| program::durable::replace(&path, text.as_bytes()))
            .map_err(Error::file("write", &path))
    }
}
