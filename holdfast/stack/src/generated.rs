//! The config files that `holdfast up` generates, and that its user may edit.
//!
//! A file's *baseline* is the text that `up` generated for it last time. The differences between the baseline and the
//! file are the user's edits, and those between the baseline and the new text follow from flags or from an upgrade. `up`
//! applies both. Where they collide, the new text wins, because the stack would not work with an old port.
//!
//! Invariant: before an edit is dropped, or anything that may be one, the file is copied and the user is told.

mod merge;

use crate::{Error, configs};
use merge::Merged;
use serde_json::Value;
use std::path::{Path, PathBuf};

/// The folder for the baselines, within the stack's folder.
pub(crate) const BASELINES: &str = ".generated";
/// The folder for copies of the files whose edits were dropped.
const COPIES: &str = "replaced";

/// The keys by which `up` and the daemon find a program and its data. An edit to one of them is dropped.
const PINNED_KEYS: [&str; 5] = ["node_id", "port", "prometheus_port", "data_dir", "listen"];
/// In a JSON config without a baseline, these values are taken for generated: they depend on flags, ports and paths.
const DERIVED_VALUES: [&str; 13] = [
    "/port",
    "/prometheus_port",
    "/data_dir",
    "/peers",
    "/enable_redundancy",
    "/nodes",
    "/recovery_dir",
    "/listen",
    "/monitor_url",
    "/webhook_token_file",
    "/alerts/alertmanager_urls",
    "/alerts/labels",
    "/alerts/cluster_view",
];

/// A config file, with the text that the present flags call for.
#[derive(Debug)]
pub(crate) struct GeneratedFile {
    pub path: PathBuf,
    pub text: String,
}

impl GeneratedFile {
    pub fn json(path: PathBuf, value: &Value) -> GeneratedFile {
        GeneratedFile { path, text: json_text(value) }
    }

    /// Writes the text, whatever the file holds.
    pub fn overwrite(&self) -> Result<(), Error> {
        write(&self.path, &self.text)
    }

    /// Brings the file of the stack in `data` up to date, and keeps the user's edits.
    pub fn update(&self, data: &Path) -> Result<(), Error> {
        let baseline_path = data.join(BASELINES).join(self.path.strip_prefix(data).unwrap_or(self.name()));
        let baseline = read(&baseline_path)?;
        let Some(current) = read(&self.path)?.filter(|current| Some(current) != baseline.as_ref()) else {
            self.overwrite()?;
            return write(&baseline_path, &self.text);
        };

        let merged = self.merge(baseline.as_deref(), &current)?;
        let file = self.path.display();
        if merged.has_conflict {
            let copy = save_copy(data, &self.path)?;
            say!(
                "warning: an edit to {file} was dropped, because `up` must set that part itself; your version is now {}",
                copy.display()
            );
        } else if baseline.is_none() && merged.value != current {
            let copy = save_copy(data, &self.path)?;
            say!(
                "note: updated {file} of an earlier release; if you had edited it, compare it with {}",
                copy.display()
            );
        }
        if merged.value != self.text {
            say!("keeping your edits to {file}");
        }

        if merged.value != current {
            write(&self.path, &merged.value)?;
        }
        write(&baseline_path, &self.text)
    }

    fn name(&self) -> &Path {
        Path::new(self.path.file_name().unwrap_or_default())
    }

    /// Applies the user's edits to the new text.
    fn merge(&self, baseline: Option<&str>, current: &str) -> Result<Merged<String>, Error> {
        if self.path.extension().is_some_and(|extension| extension == "json") {
            return self.merge_json(baseline, current);
        }

        // Without a baseline, an edit can't be told from an earlier release's text. Only receivers for people can.
        let baseline = match baseline {
            Some(baseline) => baseline.to_owned(),
            None if self.name() == Path::new("alertmanager.yml") => {
                configs::without_added_integrations(current)
            }
            None => current.to_owned(),
        };
        Ok(merge::lines(&baseline, current, &self.text))
    }

    fn merge_json(&self, baseline: Option<&str>, current: &str) -> Result<Merged<String>, Error> {
        let parse =
            |text: &str| serde_json::from_str::<serde_json::Map<String, Value>>(text).map(Value::Object);
        let invalid = |error: serde_json::Error| {
            Error::Setting(format!(
                "{} is not a JSON object: {error}; correct it, or delete it to get a new one",
                self.path.display()
            ))
        };
        let edited = parse(current).map_err(invalid)?;
        let new = parse(&self.text).map_err(invalid)?;
        let baseline =
            baseline.and_then(|text| parse(text).ok()).unwrap_or_else(|| guess_baseline(&edited, &new));

        let Merged { mut value, mut has_conflict } = merge::json(&baseline, &edited, &new);
        for key in PINNED_KEYS {
            if let Some(pinned) = new.get(key)
                && value[key] != *pinned
            {
                value[key] = pinned.clone();
                has_conflict = true;
            }
        }

        // A file whose values stay the same keeps its layout too.
        let text = if value == edited { current.to_owned() } else { json_text(&value) };
        Ok(Merged { value: text, has_conflict })
    }
}

/// What an earlier release has probably generated: the `new` config, with the derived values of the `current` one.
fn guess_baseline(current: &Value, new: &Value) -> Value {
    let mut baseline = new.clone();
    for pointer in DERIVED_VALUES {
        let (section, key) =
            pointer[1..].split_once('/').map_or((None, &pointer[1..]), |(a, b)| (Some(a), b));
        let parent = match section {
            Some(section) if current.get(section).is_none() => {
                baseline.as_object_mut().and_then(|keys| keys.remove(section));
                continue;
            }
            Some(section) => &mut baseline[section],
            None => &mut baseline,
        };

        if let Some(value) = current.pointer(pointer) {
            parent[key] = value.clone();
        } else if let Some(keys) = parent.as_object_mut() {
            keys.remove(key);
        }
    }
    baseline
}

/// The generated files of the stack in `data` that differ from their baselines.
pub(crate) fn edited_files(data: &Path) -> Vec<PathBuf> {
    let baselines = data.join(BASELINES);
    let mut edited = Vec::new();
    let mut pending = vec![baselines.clone()];
    while let Some(path) = pending.pop() {
        if let Ok(entries) = std::fs::read_dir(&path) {
            pending.extend(entries.flatten().map(|entry| entry.path()));
        } else if let Ok(relative) = path.strip_prefix(&baselines)
            && let (Ok(baseline), Ok(current)) = (std::fs::read(&path), std::fs::read(data.join(relative)))
            && baseline != current
        {
            edited.push(data.join(relative));
        }
    }
    edited
}

/// Deletes the baselines. They are wrong once an earlier release has run the stack, because it overwrites the files.
pub(crate) fn forget_baselines(data: &Path) -> Result<(), Error> {
    let folder = data.join(BASELINES);
    if !folder.exists() {
        return Ok(());
    }
    std::fs::remove_dir_all(&folder).map_err(Error::io(format!("delete {}", folder.display())))
}

/// Copies a file to where no start deletes or overwrites it, and returns the copy's path.
pub(crate) fn save_copy(data: &Path, file: &Path) -> Result<PathBuf, Error> {
    let folder = data.join(COPIES);
    let name = file.file_name().unwrap_or_default().to_string_lossy();
    let mut number = 1;
    while folder.join(format!("{name}.{number}")).exists() {
        number += 1;
    }

    let copy = folder.join(format!("{name}.{number}"));
    std::fs::create_dir_all(&folder)
        .and_then(|()| std::fs::copy(file, &copy))
        .map_err(Error::io(format!("copy {} to {}", file.display(), copy.display())))?;
    Ok(copy)
}

fn json_text(value: &Value) -> String {
    format!("{value:#}\n")
}

/// Returns `None` if there is no such file.
fn read(path: &Path) -> Result<Option<String>, Error> {
    match std::fs::read_to_string(path) {
        Ok(text) => Ok(Some(text)),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(Error::io(format!("read {}", path.display()))(error)),
    }
}

/// Replaces the file atomically, because half a file would pass for an edit. A link and the permissions stay.
fn write(path: &Path, text: &str) -> Result<(), Error> {
    let target = path.canonicalize().unwrap_or_else(|_| path.to_owned());
    let replace = || -> std::io::Result<()> {
        if let Some(folder) = target.parent() {
            std::fs::create_dir_all(folder)?;
        }
        let permissions = target.metadata().map(|file| file.permissions());
        program::durable::replace(&target, text.as_bytes())?;
        permissions.map_or(Ok(()), |permissions| std::fs::set_permissions(&target, permissions))
    };
    replace().map_err(Error::io(format!("write {}", path.display())))
}

#[cfg(test)]
mod tests;
