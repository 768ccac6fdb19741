//! The differences between this machine and the workers that can change a verdict.
//!
//! A run names each one, also if it is green, until the project has *decided* on it: by sending the file or passing the
//! variable, or by leaving it on purpose. Nothing is sent on a guess, because ignored files and variables hold secrets.

pub mod files;
pub mod mentions;
pub mod skips;
pub mod variables;

use crate::project::may_match_credentials;
use cli_base::print;
use std::path::{Path, PathBuf};
use trees::Rules;

/// The most differences of one kind that a run prints.
const SHOWN_OF_ONE_KIND: usize = 6;

/// A difference on which the project has not decided.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Difference {
    /// Files or folders that exist here, and are not sent.
    Files(files::Group),
    /// A link that is sent without its target.
    Link {
        link: PathBuf,
        target: PathBuf,
    },
    /// The tests looked in a worker's home folder for `path`, which is in the user's `home`.
    InHome {
        path: PathBuf,
        home: PathBuf,
    },
    /// Git does not work here, so tracked files count as ignored if a pattern matches them.
    NoGit,
    /// A variable that is set here, and is not passed.
    Variable {
        name: String,
        evidence: variables::Evidence,
    },
    Version(OtherVersion),
    Skip(skips::SkippedThere),
    /// A listed file without a test. In a plain run, its hooks would apply to the tests of other files.
    EmptyFile(String),
    /// See [`runners::Listing::misses_unused_snapshots`].
    UnusedSnapshots,
}

/// A worker has another version of a program that runs the tests.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OtherVersion {
    pub program: String,
    pub here: String,
    /// Empty if the worker lacks the program.
    pub there: String,
    pub worker: String,
    /// The folder that would give the workers this machine's version.
    pub installation: Option<PathBuf>,
}

impl Difference {
    /// Says what differs, and which option removes the difference for a command that is started in `cwd`.
    pub fn describe(&self, cwd: &Path) -> String {
        let word = |path: &Path| argument(&relative_to(cwd, path).to_string_lossy());

        if let Some(path) = self.credentials(cwd) {
            let path = argument(&path.to_string_lossy());
            return print::name(&format!(
                "{path} may hold your credentials, and was not sent: give the workers their own"
            ));
        }

        let line = match self {
            Difference::Files(group) => {
                let given = argument(&group.argument(cwd));
                let subject = match &group.paths[..] {
                    [only] if files::may_hold_secrets(only) => format!("{given}, which may hold secrets, was"),
                    [_] => format!("{given} was"),
                    few @ ([_, _] | [_, _, _]) => {
                        format!("{} were", Vec::from_iter(few.iter().map(|it| word(it))).join(", "))
                    }
                    many => format!("{} and {} more were", word(&many[0]), print::grouped(many.len() - 1)),
                };
                format!("{subject} not sent: pass --include {given}")
            }

            Difference::Link { link, target } => {
                format!(
                    "the link {} leads to {1}, which was not sent: pass --include {1}",
                    word(link),
                    word(target)
                )
            }

            Difference::InHome { path, home } => {
                let warning = if files::may_hold_secrets(path) { ", and yours may hold secrets" } else { "" };
                let path = argument(&path.to_string_lossy());
                let home = argument(&home.to_string_lossy());
                format!(
                    "the tests looked for {path} in a worker's home folder{warning}: pass --include {path} --env HOME={home}"
                )
            }

            Difference::NoGit => {
                "git does not run here, so tracked files that match .gitignore were not sent: install git"
                    .to_owned()
            }

            Difference::Variable { name, evidence } => {
                format!(
                    "{name} was not passed, and {}: pass --env {}",
                    evidence.describe(cwd),
                    argument(name)
                )
            }

            Difference::Version(OtherVersion { program, here, there, worker, installation }) => {
                let there = if there.is_empty() { "missing" } else { there };
                let remedy = match installation {
                    Some(folder) => format!("pass --include {}", argument(&folder.to_string_lossy())),
                    None => format!("install {here} there"),
                };
                format!("{program} is {here} here, and {there} on {worker}: {remedy}")
            }

            Difference::Skip(skips::SkippedThere { reason, tests, worker, lacks }) => {
                let first = tests.first().map_or("", String::as_str);
                let others = match tests.len() {
                    0 | 1 => String::new(),
                    count => format!(" and {} more", print::grouped(count - 1)),
                };
                let why = match lacks {
                    Some(what) => format!("and lacks {what}, unlike this machine"),
                    None => "which would run here".to_owned(),
                };
                format!("{worker} skipped {first}{others} ({reason:?}), {why}: give the workers what is missing")
            }

            Difference::EmptyFile(file) => format!(
                "{}, so its hooks reach only its own batch: load it in --run, and leave it out of --list",
                skips::reason_of_empty(file)
            ),

            Difference::UnusedSnapshots => {
                "this version of syrupy finds no unused snapshots in a parallel run: upgrade it to 5.5 or later, or do \
                 without that check by giving pytest --snapshot-warn-unused"
                    .to_owned()
            }
        };

        print::name(&line)
    }

    /// Returns the path of this difference if the settings would refuse to send it. No advice may then propose that.
    pub fn credentials(&self, cwd: &Path) -> Option<&Path> {
        let paths = match self {
            Difference::Files(group) => &group.paths[..],
            Difference::Link { target: path, .. } | Difference::InHome { path, .. } => {
                std::slice::from_ref(path)
            }
            _ => &[],
        };
        let home = std::env::home_dir().unwrap_or_default();
        let is_refused = |path: &&PathBuf| {
            let from_home = Path::new("~").join(path.strip_prefix(&home).unwrap_or(path));
            [from_home, relative_to(cwd, path)]
                .iter()
                .any(|form| may_match_credentials(&Rules::literal(form)))
        };
        paths.iter().find(is_refused).map(PathBuf::as_path)
    }

    /// The option that accepts a difference of this kind. `None` if its own line names one of the runner.
    fn accepting_option(&self) -> Option<&'static str> {
        match self {
            Difference::Variable { .. } => Some("--leave-env NAME"),
            Difference::Version(_) => Some("--any-version PROGRAM"),
            Difference::Skip(_) | Difference::EmptyFile(_) => Some("--accept-skip REASON"),
            Difference::UnusedSnapshots => None,
            _ => Some("--exclude PATH"),
        }
    }
}

/// Returns a line for each of the first differences of each kind, and one that counts the others.
pub fn lines(differences: &[Difference], cwd: &Path) -> Vec<String> {
    let mut lines = Vec::new();
    for kind in differences.chunk_by(|a, b| std::mem::discriminant(a) == std::mem::discriminant(b)) {
        let (shown, others) = kind.split_at(kind.len().min(SHOWN_OF_ONE_KIND));
        lines.extend(shown.iter().map(|difference| difference.describe(cwd)));

        let rest = match others.first() {
            None => continue,
            Some(Difference::Files(_) | Difference::Link { .. }) => ", which --list-files names".to_owned(),
            Some(Difference::Variable { .. }) => format!(": {}", variable_names(others).join(", ")),
            Some(_) => String::new(),
        };
        lines.push(print::name(&format!("and {} more{rest}", others.len())));
    }
    lines
}

/// Returns the paragraph that a run of tests prints, or `None` if there is no difference.
///
/// `settings_file` is the project's, if it has one.
pub fn paragraph(differences: &[Difference], cwd: &Path, settings_file: Option<&Path>) -> Option<String> {
    if differences.is_empty() {
        return None;
    }

    let mut accepting = Vec::from_iter(differences.iter().filter_map(Difference::accepting_option));
    accepting.dedup();
    let found = format!(
        "These differences from this machine can change a verdict:\n  {}",
        lines(differences, cwd).join("\n  ")
    );
    if accepting.is_empty() {
        return Some(found);
    }

    let keeping = match settings_file {
        Some(file) => format!("Keep your decisions in {}", relative_to(cwd, file).display()),
        None => "`holdfast init` writes a file for your decisions".to_owned(),
    };
    Some(format!(
        "{found}\nOptions go before the runner's name. Accept a difference with {}.\n{keeping}.",
        accepting.join(" or "),
    ))
}

fn variable_names(differences: &[Difference]) -> Vec<&str> {
    let names = differences.iter().filter_map(|difference| match difference {
        Difference::Variable { name, .. } => Some(name.as_str()),
        _ => None,
    });
    names.collect()
}

/// Returns the way from the folder `from` to `path`. Both are absolute.
pub fn relative_to(from: &Path, path: &Path) -> PathBuf {
    let shared = from.iter().zip(path).take_while(|(a, b)| a == b).count();
    let upwards = from.iter().skip(shared).map(|_| "..".as_ref());
    upwards.chain(path.iter().skip(shared)).collect()
}

/// Quotes a value so that a shell passes it unchanged, and the command does not take it for an option.
fn argument(value: &str) -> String {
    let prefix = if value.starts_with('-') { "./" } else { "" };
    program::shell_word(&format!("{prefix}{value}")).to_string()
}
