//! The differences between this machine and the workers that can change a verdict.
//!
//! A run names each one, also if it is green, until the project has *decided* on it: by sending the file or passing the
//! variable, or by leaving it on purpose. Nothing is sent on a guess, because ignored files and variables hold secrets.

pub mod files;
pub mod mentions;
pub mod variables;

use cli_base::print;
use std::path::{Path, PathBuf};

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

        let line = match self {
            Difference::Files(group) => {
                let given = argument(&group.argument(cwd));
                let subject = match &group.paths[..] {
                    [only] if files::looks_secret(only) => format!("{given}, which may hold secrets, was"),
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
                let path = argument(&path.to_string_lossy());
                let home = argument(&home.to_string_lossy());
                format!(
                    "the tests looked for {path} in a worker's home folder: pass --include {path} --env HOME={home}"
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
        };

        print::name(&line)
    }

    /// The option that accepts a difference of this kind.
    fn accepting_option(&self) -> &'static str {
        match self {
            Difference::Variable { .. } => "--leave-env NAME",
            Difference::Version(_) => "--any-version PROGRAM",
            _ => "--exclude PATH",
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

    let mut accepting = Vec::from_iter(differences.iter().map(Difference::accepting_option));
    accepting.dedup();
    let keeping = match settings_file {
        Some(file) => format!("Keep your decisions in {}", relative_to(cwd, file).display()),
        None => "`holdfast init` writes a file for your decisions".to_owned(),
    };
    Some(format!(
        "These differences from this machine can change a verdict:\n  {}\n\
         Options go before the runner's name. Accept a difference with {}.\n{keeping}.",
        lines(differences, cwd).join("\n  "),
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
