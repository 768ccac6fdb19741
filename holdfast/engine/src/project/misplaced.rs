//! Finds settings that were meant for Holdfast, but stand where it does not read them. Ignoring them would drop their
//! exclusions and `strict`.

use super::FILE_NAME;
use super::parse::PYPROJECT_TABLE;
use std::path::Path;

/// Names of files that can only be ours, without a leading dot and in lower case.
const NEAR_NAMES: [&str; 4] = ["holdfast.toml", "holdfast.toml.txt", "holdfast.tml", "holdfastrc"];
/// Files with these names may also be a workflow or a chart's values, so they count only with one of [`OWN_KEYS`].
const OTHER_FORMATS: [&str; 4] = ["holdfast.yaml", "holdfast.yml", "holdfast.ini", "holdfast.cfg"];
const OWN_KEYS: [&str; 5] = ["runner", "exclude", "strict", "leave-env", "bring-back"];
/// Files in which tools have sections, and the headings that ours might get there.
const SHARED_FILES: [&str; 4] = ["pyproject.toml", "setup.cfg", "tox.ini", "Cargo.toml"];
const HEADINGS: [&str; 6] = [
    "[holdfast]",
    "[tool.holdfast]",
    "[tools.holdfast]",
    "[tool:holdfast]",
    "[package.metadata.holdfast]",
    "[workspace.metadata.holdfast]",
];

/// Says what is misplaced in this folder and how to mend that, if anything is.
pub(super) fn find(folder: &Path) -> Option<String> {
    let text_of = |file: &Path| {
        if file.is_file() { program::input::read_text(file).unwrap_or_default() } else { String::new() }
    };

    let entries = std::fs::read_dir(folder).into_iter().flatten().flatten().map(|entry| entry.path());
    for file in entries.chain([folder.join(".config").join(FILE_NAME)]) {
        let name = file.file_name()?.to_string_lossy().trim_start_matches('.').to_lowercase();
        let is_ours = NEAR_NAMES.contains(&name.as_str())
            || (OTHER_FORMATS.contains(&name.as_str()) && has_own_key(&text_of(&file)));
        if is_ours && file != folder.join(FILE_NAME) && file.is_file() {
            return Some(format!(
                "{} is not read: put its settings into {FILE_NAME}, or remove it",
                file.display()
            ));
        }
    }

    SHARED_FILES.into_iter().find_map(|name| {
        let file = folder.join(name);
        let (line, heading) = misplaced_heading(&text_of(&file), name == "pyproject.toml")?;
        Some(format!(
            "{}, line {line}: {heading} is not read: put its settings into {FILE_NAME}, or under [{PYPROJECT_TABLE}] in \
             pyproject.toml",
            file.display()
        ))
    })
}

fn has_own_key(text: &str) -> bool {
    text.lines()
        .filter_map(|line| line.split_once([':', '=']))
        .any(|(key, _)| OWN_KEYS.contains(&key.trim_end()))
}

/// Returns a heading that is nearly ours, with the number of its line.
fn misplaced_heading(text: &str, is_pyproject: bool) -> Option<(usize, String)> {
    (1..).zip(text.lines()).find_map(|(number, line)| {
        let heading = line.split('#').next()?.replace([' ', '\t', '"', '\''], "");
        let is_read = is_pyproject && heading == format!("[{PYPROJECT_TABLE}]");
        let is_near = HEADINGS.contains(&heading.to_lowercase().replace(['-', '_'], "").as_str());
        (is_near && !is_read).then_some((number, heading))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_was_meant_for_holdfast_is_misplaced() {
        for (name, text, is_misplaced) in [
            (".holdfast.toml", "", true),
            ("Holdfast.toml", "", true),
            ("holdfast.yml", "strict: true", true),
            ("pyproject.toml", "[tools.holdfast] # ours", true),
            ("pyproject.toml", "[tool.Hold-fast]", true),
            ("Cargo.toml", "[package.metadata.holdfast]", true),
            ("setup.cfg", "[tool:holdfast]", true),
            ("holdfast.toml", "strict = true", false),
            ("holdfast.toml.example", "strict = true", false),
            ("holdfast.yml", "kind: Pod\n  strict: true", false),
            ("pyproject.toml", "[ tool.\"holdfast\" ]", false),
            ("Cargo.toml", "[dependencies.holdfast]", false),
        ] {
            let folder = tempfile::tempdir().unwrap();
            std::fs::write(folder.path().join(name), text).unwrap();
            assert_eq!(find(folder.path()).is_some(), is_misplaced, "{name}: {text}");
        }
    }
}
