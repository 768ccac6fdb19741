//! Collects the [`Difference`]s of one run on which neither its options nor the project's settings have decided.

use super::TestCommand;
use super::report::Report;
use super::run::Observed;
use super::suite_files::SuiteFiles;
use crate::differences::files::Group;
use crate::differences::mentions::Mentions;
use crate::differences::{self, Difference, OtherVersion, variables};
use clap::builder::{NonEmptyStringValueParser, PossibleValuesParser};
use cli_base::print;
use runners::{CollectionError, Listing, Runner, versions};
use serde::{Deserialize, Serialize};
use std::path::{Path, PathBuf};
use trees::Snapshot;

// The options that accept differences, or refuse them. `--exclude` does the former for files.
#[derive(Debug, Clone, Default, PartialEq, clap::Args, Serialize, Deserialize)]
#[serde(default)]
pub struct Decisions {
    /// Accept that the tests don't get this variable of your shell. It may be a pattern with *.
    #[arg(long, value_name = "NAME")]
    leave_env: Vec<String>,
    /// Accept whichever version of this program the workers have, such as node or go.
    #[arg(long, value_name = "PROGRAM", value_parser = PossibleValuesParser::new(versions::names()), hide_possible_values = true)]
    any_version: Vec<String>,
    /// Accept that the workers skip tests which would run here, if the skip's reason contains this text.
    #[arg(long, value_name = "REASON", value_parser = NonEmptyStringValueParser::new())]
    accept_skip: Vec<String>,
    /// Exit with 2 if a file, variable, version or skip differs on the workers, and no option or setting accepts that.
    #[arg(long)]
    fail_on_difference: bool,
    /// Only name such differences, although the project's settings say `strict = true`.
    #[arg(long, conflicts_with = "fail_on_difference")]
    no_fail_on_difference: bool,
}

impl Decisions {
    /// Whether `--leave-env` matches this variable.
    pub fn leaves(&self, name: &str) -> bool {
        self.leave_env
            .iter()
            .flat_map(|pattern| glob::Pattern::new(pattern))
            .any(|pattern| pattern.matches(name))
    }
}

impl TestCommand {
    /// Whether the user has left this very variable. A pattern such as `*` must not take `PATH` from the tests.
    pub(super) fn leaves_by_name(&self, name: &str) -> bool {
        self.decisions.leave_env.iter().chain(&self.settings.leave_env).any(|left| left == name)
    }
}

/// What a run tells its user about its differences.
#[derive(Debug)]
pub struct Undecided {
    /// For the terminal.
    pub paragraph: String,
    /// For a CI job's summary.
    pub lines: Vec<String>,
    /// The error of a run whose differences are not to be tolerated.
    pub refusal: Option<CollectionError>,
}

/// Everything that shows how a run has differed from a plain one.
pub struct Comparison<'a> {
    pub command: &'a TestCommand,
    pub cwd: &'a Path,
    pub files: &'a SuiteFiles<'a>,
    pub listing: &'a Listing,
    pub observed: Observed,
}

impl Comparison<'_> {
    /// Adds the undecided differences to the report.
    pub fn add_to(&self, report: &mut Report) {
        let Some(current) = &self.files.current else { return };
        let TestCommand { decisions, settings, .. } = self.command;
        let accepted_skips = Vec::from_iter(decisions.accept_skip.iter().chain(&settings.accept_skips));

        let mut found = self.of_files(&current.snapshot, report);
        found.extend(self.of_variables(&current.snapshot));
        found.extend(self.of_versions());
        found.extend(differences::skips::of(&self.observed.skips, self.listing, &accepted_skips, self.cwd));
        found.extend(differences::skips::of_empty_entries(&report.empty_entries, &accepted_skips, self.cwd));
        found.extend(self.listing.misses_unused_snapshots.then_some(Difference::UnusedSnapshots));

        let Some(paragraph) = differences::paragraph(&found, self.cwd, settings.file.as_deref()) else {
            return;
        };
        let is_strict = decisions.fail_on_difference || (settings.strict && !decisions.no_fail_on_difference);
        let strict_refusal =
            || format!("this run is strict, and has {}", print::counted(found.len(), "undecided difference"));
        let refusal = self.refuse_other_settings(&found).or(is_strict.then(strict_refusal));
        let refusal = refusal.map(|message| CollectionError {
            place: "differences".to_owned(),
            message,
            output: paragraph.clone(),
        });
        report.undecided =
            Some(Undecided { paragraph, lines: differences::lines(&found, self.cwd), refusal });
    }

    /// Without its settings, the runner judges the tests by other rules than those that its header names. The file is not
    /// sent unasked, because a project may ignore it for the secrets in it.
    fn refuse_other_settings(&self, found: &[Difference]) -> Option<String> {
        let is_unsent = |file: &&PathBuf| {
            let covers = |group: &Group| group.paths.iter().any(|path| file.starts_with(path));
            found.iter().any(|difference| matches!(difference, Difference::Files(group) if covers(group)))
        };
        let file = differences::relative_to(self.cwd, self.files.runner_settings.iter().find(is_unsent)?);
        Some(format!(
            "the verdicts don't count, because the workers ran without the settings in {}: include or exclude that file",
            file.display()
        ))
    }

    fn of_files(&self, snapshot: &Snapshot, report: &mut Report) -> Vec<Difference> {
        // Nobody knows yet where the tests of a detached run will land.
        let may_lack_files =
            self.observed.has_other_folder || (self.command.detach && self.observed.hosts.is_empty());
        if !may_lack_files || self.command.no_send {
            return Vec::new();
        }

        let mut mentions = Mentions::new(snapshot, self.cwd, self.files.project());
        mentions.other_homes = self.observed.hosts.values().filter_map(|host| host.home.clone()).collect();
        let skips = report.skips().filter(|skipped| !self.listing.declared_skips.contains(&skipped.test));
        for result in report.failures().chain(skips) {
            mentions.read(
                result.message.as_deref().unwrap_or_default(),
                result.output.as_deref().unwrap_or_default(),
            );
        }
        if report.failed() > 0 {
            report.notes.extend(mentions.notes_on_excluded());
        }

        report.notes.extend(self.note_on_mounts(report));
        report.notes.extend(self.note_on_localhost(report));

        let mut found = differences::files::of(snapshot, &self.files.left_behind, &mentions.unsent);
        found.extend(mentions.in_home);
        found
    }

    /// In a namespace, a copy is a mount of its own, and Linux neither renames nor links a file from one mount to another.
    fn note_on_mounts(&self, report: &Report) -> Option<String> {
        let mut texts = report.failures().flat_map(|failure| failure.message.iter().chain(&failure.output));
        texts.find(|text| text.contains("cross-device link"))?;

        let project = program::shell_word(&self.files.project().to_string_lossy());
        Some(format!(
            "a test moved or linked a file across mounts, and a worker's copy may be on another mount than its temporary \
             folder: pass --env TMPDIR={project}"
        ))
    }

    fn note_on_localhost(&self, report: &Report) -> Option<String> {
        let is_local =
            |text: &str| ["localhost", "127.0.0.1", "[::1]"].iter().any(|host| text.contains(host));
        let is_refusal = |text: &&String| {
            ["onnection refused", "ConnectionRefused", "ECONNREFUSED"].iter().any(|it| text.contains(it))
        };
        let texts = report.failures().flat_map(|failure| failure.message.iter().chain(&failure.output));
        let refusals = Vec::from_iter(texts.filter(is_refusal));

        let stored = self.command.variables();
        let mut values =
            self.command.passed.values().iter().chain(stored.iter().map(|(name, value)| (name, value)));
        let subject = match values.find(|(_, value)| is_local(value)) {
            Some((name, _)) if !refusals.is_empty() => {
                format!("a connection was refused, and {name} names localhost")
            }
            _ if refusals.iter().any(|text| is_local(text)) => {
                "a connection to localhost was refused".to_owned()
            }
            _ => return None,
        };
        Some(format!(
            "{subject}, which on a worker is that worker: start the service there, or give the tests an address that the \
             workers reach"
        ))
    }

    fn of_variables(&self, snapshot: &Snapshot) -> Vec<Difference> {
        let command = self.command;
        let mut decided =
            [&command.env_names()[..], &command.decisions.leave_env, &command.settings.leave_env].concat();
        decided.extend(command.variables().into_iter().map(|(name, _)| name));
        decided.extend(self.files.variables.keys().cloned());

        let mut reads = self.observed.reads.clone();
        reads.merge(&self.listing.reads);
        reads.is_incomplete |= command.runner != Runner::Pytest || command.detach;

        let undecided = variables::undecided(&decided);
        variables::of(&undecided, Some(command.runner), &reads, &self.observed.unset_in_failures, snapshot)
    }

    /// Returns one difference for each other version, with the first worker that has it.
    fn of_versions(&self) -> Vec<Difference> {
        let TestCommand { decisions, settings, workers_environment, runner, .. } = self.command;
        if *workers_environment {
            return Vec::new();
        }
        let environment = &self.files.environment;
        let mut own = environment.versions.clone();
        own.extend(environment.python.as_ref().map(|python| ("python".to_owned(), python.version.clone())));
        own.retain(|program, _| {
            !decisions.any_version.contains(program) && !settings.any_version.contains(program)
        });

        let mut found: Vec<OtherVersion> = Vec::new();
        for (worker, host) in &self.observed.hosts {
            for (program, there) in &host.versions {
                let Some(here) = own.get(program).filter(|here| *here != there) else { continue };
                if found.iter().any(|known| known.program == *program && known.there == *there) {
                    continue;
                }

                // pytest's interpreter is sent whenever it can be.
                let installation = if *runner == Runner::Pytest {
                    None
                } else {
                    versions::installation_of(program, self.cwd, std::env::var_os("PATH").as_deref())
                };
                found.push(OtherVersion {
                    program: program.clone(),
                    here: here.clone(),
                    there: there.clone(),
                    worker: worker.clone(),
                    installation,
                });
            }
        }
        found.into_iter().map(Difference::Version).collect()
    }
}
