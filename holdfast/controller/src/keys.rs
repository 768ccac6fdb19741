//! Makes the Secrets of a cluster, renews what is in them, and rotates their keys.
//!
//! The Secret `holdfast-authority` holds the `record`: every key, and every credential that was issued. Each of the other
//! `secrets` belongs to one program, and `render` derives it from the record. A Secret that the controller has not
//! made is *supplied* by the user, and what it holds takes the place of the record's keys. Programs reload their files,
//! and `restarts` replaces the pods that have an outdated variable. A `rotation` changes the record step by step, and
//! `issuers` passes a supplied certificate's new authority on in the same steps.
//!
//! Invariants:
//! - A key is saved in the record before any program gets it, so [`keep`] can be interrupted at any point.
//! - A supplied Secret is never changed.
//! - No Secret is changed while the record is missing, or is older than that Secret.
//! - No type that holds a secret implements `Debug`, and no error quotes one.

mod ci;
mod evidence;
mod issuers;
mod names;
mod order;
mod record;
mod render;
mod restarts;
mod rotation;
mod secrets;
#[cfg(test)]
mod tests;
mod users;

pub use order::{RotateArguments, rotate};

use clap::builder::PossibleValuesParser;
use kubernetes::Api;
use record::Record;
use render::Rendering;
use secrets::{Files, Found, Holder};
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

/// The folder in which the `holdfast` command of this pod finds its credentials.
const COMMAND_FOLDER: &str = "/run/holdfast";

/// Which Secrets to keep, and for which names.
#[derive(Debug, Clone, Default, clap::Args)]
#[group(id = "keys")]
pub struct Options {
    /// Make and renew the Secrets for logins and TLS.
    #[arg(long)]
    pub secure: bool,
    /// The DNS domain of the Kubernetes cluster.
    #[arg(long, default_value = "cluster.local", value_name = "DOMAIN")]
    pub cluster_domain: String,
    /// A further name or IP address for the certificates of the nodes and the monitor.
    #[arg(long = "extra-name", value_name = "NAME")]
    pub extra_names: Vec<String>,
    /// A Secret that you supply, such as holdfast-admin. The controller waits for it, and never creates or changes it.
    #[arg(long, value_name = "SECRET", value_parser = PossibleValuesParser::new(secrets::suppliable()), hide_possible_values = true)]
    pub existing: Vec<String>,
    /// A namespace whose jobs submit tests. It gets its own Secret holdfast-ci.
    #[arg(long = "ci-namespace", value_name = "NAMESPACE")]
    pub ci_namespaces: Vec<String>,
}

/// Why a Secret can't be kept, or a key can't be rotated.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Kubernetes(#[from] kubernetes::Error),
    #[error(transparent)]
    Issue(#[from] site::Error),
    #[error("can't write the Secret {name}: {why}")]
    Write { name: &'static str, why: String },
    #[error("the Secret {name} was changed at the same time; try again")]
    Conflict { name: &'static str },
    #[error("can't write {}: {reason}", path.display())]
    File { path: PathBuf, reason: std::io::Error },
    #[error("the Secret {name} is listed as an existing one, but is missing; create it in this namespace")]
    Awaited { name: &'static str },
    #[error("the Secret {name} has no value for the key `{key}`; add one")]
    MissingKey { name: &'static str, key: &'static str },
    #[error("the key `{key}` of the Secret {name} can't be used: {why}")]
    InvalidKey { name: &'static str, key: String, why: String },
    #[error("can't keep holdfast-ci in the namespace {namespace}: {why}")]
    Ci { namespace: String, why: String },
    /// Unlike [`Error::Ci`], this holds no rotation up.
    #[error("holdfast-ci in the namespace {namespace} is not kept up to date: {why}")]
    CiGivenUp { namespace: String, why: String },
    #[error(
        "the Secret holdfast-authority is missing, so the other Secrets stay as they are and are not renewed. Restore it \
         from a backup, or replace it without an outage: kubectl -n {namespace} exec controller-0 -- holdfast kubernetes \
         rotate ca"
    )]
    RecordLost { namespace: String },
    #[error(
        "the Secret holdfast-authority is older than {name}, so no Secret is changed. Restore a newer copy, or delete \
         it. To go back to its keys instead, delete all the other Secrets that the controller has made"
    )]
    RecordOutdated { name: &'static str },
    #[error(
        "the Secret holdfast-authority is damaged, or lacks the label app.kubernetes.io/managed-by=holdfast. Restore it \
         from a backup, or delete it"
    )]
    RecordUnusable,
    #[error(
        "the Secrets holdfast-authority and holdfast-coordinator are both missing. Restore them from a backup, or begin \
         with new keys, which interrupts the service for a few minutes: kubectl -n {namespace} delete secret -l \
         app.kubernetes.io/managed-by=holdfast"
    )]
    KeysLost { namespace: String },
    #[error(
        "the Secret {name} has changed, but the pod {pod} still accepts the old users and passwords. Its restart waits \
         until every member has a pod, and all pods of its StatefulSet are ready"
    )]
    RestartHeld { name: &'static str, pod: String },
    #[error(
        "`security.existingSecrets` has changed where the certificate in {name} comes from. Replacing a certificate \
         and its CA at once breaks connections, so no Secret is changed or renewed. Set the value as it was. Or accept an \
         interruption of a few minutes: kubectl -n {namespace} delete secret {name}"
    )]
    SourceChanged { name: &'static str, namespace: String },
    #[error("this cluster has no keys to rotate; the chart's value `security.enabled` turns them on")]
    NoKeys,
    #[error("that key is in your own Secret holdfast-coordinator, so replace it there")]
    SuppliedKey,
    #[error("you must update your own Secrets ({names}) between the steps, so pass --step")]
    NeedsSteps { names: String },
    #[error("a rotation of {kind} is unfinished; finish it first with `holdfast kubernetes rotate {kind}`")]
    OtherRotation { kind: String },
    #[error(
        "the rotation still waits for {waits_for}. It continues by itself; run this command again to follow it"
    )]
    StillWaiting { waits_for: String },
    #[error("{}", Vec::from_iter(.0.iter().map(ToString::to_string)).join("; "))]
    Many(Vec<Error>),
}

/// The errors of a pass that continues in spite of them.
#[derive(Default)]
struct Problems(Vec<Error>);

impl Problems {
    /// Notes the error of `result`, if it has one. Several Secrets may fail for one reason, which is noted once.
    fn note<T>(&mut self, result: Result<T, Error>) -> Option<T> {
        match result {
            Ok(value) => Some(value),
            Err(error) => {
                if !self.0.iter().any(|known| known.to_string() == error.to_string()) {
                    self.0.push(error);
                }
                None
            }
        }
    }

    fn into_result(mut self) -> Result<(), Error> {
        match self.0.len() {
            0 => Ok(()),
            1 => Err(self.0.remove(0)),
            _ => Err(Error::Many(self.0)),
        }
    }
}

/// Brings the Secrets up to date, and carries an ordered rotation on. An error names what could not be done, and the
/// rest has been done.
pub async fn keep(api: &Api, options: &Options) -> Result<(), Error> {
    if !options.secure {
        return Ok(());
    }

    // The keys of a rotation's next step go out in a further pass.
    loop {
        let mut problems = Problems::default();
        let outcome = pass(api, options, &mut problems).await;
        // If `rotate` has changed the record meanwhile, the next call starts from that.
        if matches!(outcome, Err(Error::Conflict { .. })) || problems.note(outcome) != Some(true) {
            return problems.into_result();
        }
    }
}

/// Goes through all Secrets once. Returns true if a rotation has begun its next step.
async fn pass(api: &Api, options: &Options, problems: &mut Problems) -> Result<bool, Error> {
    let namespace = api.namespace()?;
    let now_s = tokens::now_s();
    let mut found = Found::read(api, &options.existing).await?;
    let mut record =
        Record::open(&found, &namespace, now_s).inspect_err(|_| keep_command_working(&found, problems))?;

    let revoked = evidence::revoked_tokens(&record, &found, now_s).await;
    let supplied_before = record.supplied.clone();
    let rendering = render::render(&mut record, &found, options, &namespace, &revoked, now_s, problems);
    rendering
        .check_sources(&supplied_before, &found, &namespace)
        .inspect_err(|_| keep_command_working(&found, problems))?;
    record.save(api, &mut found).await?;

    let unwritten = publish(api, &rendering, &mut record, &mut found, problems).await;

    // A change is saved before its rollouts begin, or an interruption would make them begin again.
    restarts::note_versions(&mut record, &found, tokens::now_s());
    record.save(api, &mut found).await?;
    let outdated_pod = restarts::restart_outdated_pods(api, &mut record, tokens::now_s(), problems).await;

    let mut has_begun_step = false;
    if record.is_rotating() {
        let is_published = unwritten.is_none();
        let waits_for = if let Some(secret) = unwritten {
            Some(format!("{secret}, which can't be written (the controller's log says why)"))
        } else if outdated_pod.is_some() {
            outdated_pod
        } else {
            evidence::missing(api, &record, &found, now_s).await?
        };
        has_begun_step = record.continue_rotation(is_published, waits_for, tokens::now_s())?;
    }
    record.save(api, &mut found).await?;
    Ok(has_begun_step)
}

/// Gives the command the admin's stored credentials. The operator needs it most while no Secret can be changed.
fn keep_command_working(found: &Found, problems: &mut Problems) {
    if let Some(admin) = found.get(Holder::Admin.secret()) {
        problems.note(write_command_files(Path::new(COMMAND_FOLDER), &admin.files));
    }
}

/// Writes what was rendered. Names a Secret that a rotation must wait for, if one is not up to date.
async fn publish(
    api: &Api,
    rendering: &Rendering,
    record: &mut Record,
    found: &mut Found,
    problems: &mut Problems,
) -> Option<String> {
    // The command's files come first, so that they are there once a pod can start.
    if let Some(files) = &rendering.command {
        problems.note(write_command_files(Path::new(COMMAND_FOLDER), files));
    }

    let mut unwritten = (!rendering.is_complete).then(|| "a Secret".to_owned());
    for (holder, files) in &rendering.secrets {
        let written = found.write(api, holder.secret(), files, record.annotations()).await;
        if problems.note(written).is_none() {
            unwritten = Some(format!("the Secret {}", holder.secret()));
        }
    }

    record.given_up_namespaces.clear();
    for (namespace, files) in &rendering.ci {
        let written = ci::write(api, namespace, files).await;
        match &written {
            Ok(()) => {}
            Err(Error::CiGivenUp { .. }) => record.given_up_namespaces.push(namespace.clone()),
            Err(_) => unwritten = Some(format!("the Secret holdfast-ci in the namespace {namespace}")),
        }
        problems.note(written);
    }
    unwritten
}

/// Puts the command's credentials from `files` into `folder`.
fn write_command_files(folder: &Path, files: &Files) -> Result<(), Error> {
    for name in ["ca.crt", "token", "monitor.token", "recovery.token"] {
        let Some(text) = files.get(name) else { continue };
        let path = folder.join(name);
        if std::fs::read(&path).is_ok_and(|old| old == text.as_bytes()) {
            continue;
        }

        // A reader must find the whole file, and only this user may read it.
        let draft = folder.join(format!("{name}.part"));
        let mut open = std::fs::OpenOptions::new();
        open.write(true).create(true).truncate(true).mode(0o600);
        open.open(&draft)
            .and_then(|mut file| file.write_all(text.as_bytes()))
            .and_then(|()| std::fs::rename(&draft, &path))
            .map_err(|reason| Error::File { path, reason })?;
    }
    Ok(())
}
