//! The versions of the interpreters and toolchains that a test command needs, and that a run does not send.
//!
//! The client and each worker ask their own programs, and the client names the versions that differ.

use crate::{ListRequest, Start, environment, program};
use api::run::TestBatch;
use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

/// The version of each program, by the program's name. It is empty for a program that is missing.
pub type Versions = BTreeMap<String, String>;

/// A program that runs tests.
struct Runtime {
    name: &'static str,
    version_argument: &'static str,
    /// Commands that start this program.
    front_ends: &'static [&'static str],
}

#[rustfmt::skip]
const RUNTIMES: [Runtime; 11] = [
    Runtime { name: "node", version_argument: "--version", front_ends: &["npm", "npx", "pnpm", "yarn", "node_modules", "jest", "vitest", "mocha", "playwright"] },
    Runtime { name: "bun", version_argument: "--version", front_ends: &["bunx"] },
    Runtime { name: "deno", version_argument: "--version", front_ends: &[] },
    Runtime { name: "go", version_argument: "version", front_ends: &["gotestsum"] },
    Runtime { name: "python", version_argument: "--version", front_ends: &[] },
    Runtime { name: "python3", version_argument: "--version", front_ends: &[] },
    Runtime { name: "ruby", version_argument: "--version", front_ends: &["bundle", "rake", "rspec", "rails"] },
    Runtime { name: "php", version_argument: "--version", front_ends: &["phpunit", "pest"] },
    Runtime { name: "perl", version_argument: "--version", front_ends: &["prove"] },
    Runtime { name: "java", version_argument: "-version", front_ends: &["mvn", "mvnw", "gradle", "gradlew"] },
    Runtime { name: "dotnet", version_argument: "--version", front_ends: &[] },
];

/// The programs whose versions are compared.
pub fn names() -> impl Iterator<Item = &'static str> {
    RUNTIMES.iter().map(|runtime| runtime.name)
}

/// Returns this machine's versions of the programs that a shell command starts.
pub(crate) fn on_client(request: &ListRequest, command: &str) -> Versions {
    let words: Vec<&str> = command.split(|c: char| c.is_whitespace() || "/;&|()'\"`".contains(c)).collect();
    let is_used = |runtime: &&Runtime| {
        words.iter().any(|word| *word == runtime.name || runtime.front_ends.contains(word))
    };

    let mut versions = Versions::new();
    for runtime in RUNTIMES.iter().filter(is_used) {
        let mut ask = Command::new(runtime.name);
        ask.arg(runtime.version_argument).current_dir(&request.cwd).envs(request.variables.iter().cloned());
        let Ok(answer) = ask.stdin(Stdio::null()).output() else { continue };

        let text = String::from_utf8_lossy(&[answer.stdout, answer.stderr].concat()).into_owned();
        if answer.status.success()
            && let Some(version) = version_in(&text)
        {
            versions.insert(runtime.name.to_owned(), version.to_owned());
        }
    }
    versions
}

/// Returns how a worker asks for the version of the program that this batch would find under `name`.
pub fn question(name: &str, batch: &TestBatch) -> Option<Start> {
    let Runtime { name, version_argument, .. } = RUNTIMES.iter().find(|runtime| runtime.name == name)?;
    let line = format!("answer=$({name} {version_argument} 2>&1) && echo \"$answer\"");
    Some(Start { command: vec!["/bin/sh".into(), "-c".into(), line], env: environment(batch) })
}

/// Returns the first number with a dot in a program's answer, such as `1.22.1` in `go version go1.22.1 linux/amd64`.
pub fn version_in(answer: &str) -> Option<&str> {
    let numbers = answer.split(|c: char| !c.is_ascii_digit() && c != '.');
    numbers.map(|number| number.trim_matches('.')).find(|number| number.contains('.') && number.len() < 40)
}

/// Returns the folder of the installation that provides `name` here, if sending that folder gives a worker the program.
pub fn installation_of(name: &str, cwd: &Path, path: Option<&OsStr>) -> Option<PathBuf> {
    let program = program::find_as_shell(name, cwd, path)?;
    let folder = program.parent().filter(|folder| folder.ends_with("bin"))?.parent()?;
    is_installation(folder).then(|| folder.to_owned())
}

/// Whether a folder holds one runtime and nothing else, as those of version managers do.
pub fn is_installation(folder: &Path) -> bool {
    let is_shared = ["/usr", "/usr/local"].iter().any(|shared| folder == Path::new(shared))
        || folder.ends_with(".local")
        || folder.join(".git").exists()
        || trees::project::is_home_or_above(folder);

    // A link that leaves the folder, or that leads to a shim, needs more than this folder.
    let Ok(real_folder) = folder.canonicalize() else { return false };
    let has_program = |name: &str| {
        let Ok(real) = folder.join("bin").join(name).canonicalize() else { return false };
        real.starts_with(&real_folder)
            && real.file_name().is_some_and(|file| file.to_string_lossy().starts_with(name))
    };
    !is_shared && names().any(has_program)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_version_is_found_in_each_programs_answer() {
        for (answer, version) in [
            ("v22.3.0\n", Some("22.3.0")),
            ("go version go1.22.1 linux/amd64", Some("1.22.1")),
            ("openjdk version \"17.0.15\" 2025-04-15", Some("17.0.15")),
            ("This is perl 5, version 36, subversion 0 (v5.36.0)", Some("5.36.0")),
            ("sh: 1: node: not found.", None),
        ] {
            assert_eq!(version_in(answer), version);
        }
    }
}
