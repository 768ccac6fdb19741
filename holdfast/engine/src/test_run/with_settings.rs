//! Completes the options of `holdfast test` from the project's settings. An option that was given wins.

use super::TestCommand;
use super::runner_choice::{NoRunner, RunnerChoice};
use crate::project::Settings;
use crate::variables::EnvOption;
use cli_base::CliError;
use std::path::{Path, PathBuf};
use trees::GitPatterns;

impl TestCommand {
    /// Reads the settings that apply in `cwd`, and returns the folder in which the runner starts.
    pub(super) fn apply_settings(&mut self, cwd: &Path) -> Result<PathBuf, CliError> {
        self.settings = Settings::find(cwd)?;
        let folder = self.choose_runner(cwd)?;
        if folder != cwd {
            self.files.make_absolute(cwd);
        }

        for (key, value) in self.settings.labels.clone() {
            if !self.labels.iter().any(|(given, _)| *given == key) {
                self.labels.push((key, value));
            }
        }
        self.reruns = self.reruns.or(self.settings.reruns);
        self.fail_on_flaky |= self.settings.fail_on_flaky && !self.no_fail_on_flaky;
        self.add_variables_of_settings();
        self.add_files_to_bring_back(cwd);
        if self.python.is_some() {
            self.prepend_to_python_path(&folder);
        }
        Ok(folder)
    }

    /// Lets the tests import from the working directory, which is how `python -m pytest` differs from `pytest`.
    fn prepend_to_python_path(&mut self, cwd: &Path) {
        const NAME: &str = "PYTHONPATH";
        // This tells the plugin to take the folder out again, because the tests' child processes must not have it.
        const MARKER: &str = "HOLDFAST_PYTEST_AS_MODULE";
        let is_retry = self.env_names().iter().any(|name| name == MARKER);
        if is_retry {
            return;
        }

        let given = self.variables().into_iter().rfind(|(name, _)| name == NAME).map(|(_, value)| value);
        let mut folders = vec![cwd.display().to_string()];
        folders.extend(given.or_else(|| std::env::var(NAME).ok()).filter(|current| !current.is_empty()));
        self.env.push(EnvOption::Stored(NAME.to_owned(), folders.join(":")));
        self.env.push(EnvOption::Stored(MARKER.to_owned(), "1".to_owned()));
    }

    /// Takes the runner from the command line, or else from the settings. Returns the folder in which it starts.
    fn choose_runner(&mut self, cwd: &Path) -> Result<PathBuf, CliError> {
        let Settings { runner, arguments, .. } = &self.settings;
        let words = Vec::from_iter(self.runner_name.iter().chain(&self.arguments).cloned());

        let mut folder = cwd;
        let choice = match RunnerChoice::of(&words) {
            Err(NoRunner::Missing | NoRunner::Unknown(_)) if !runner.is_empty() => {
                // The settings' arguments may have paths, which are relative to their file.
                if !arguments.is_empty() {
                    folder = self.settings.folder().unwrap_or(cwd);
                }
                refuse_relative_paths(&words, cwd, folder)?;
                RunnerChoice::of(&[&runner[..], arguments, &words].concat())?
            }
            named => named?,
        };
        let folder = folder.to_owned();

        self.runner = choice.runner;
        self.python = choice.python.or(self.python.take());
        self.arguments = choice.arguments;
        self.restore_separator();
        Ok(folder)
    }

    /// Puts the settings' patterns before those of the options, because the last match decides.
    fn add_files_to_bring_back(&mut self, cwd: &Path) {
        let Some(folder) = self.settings.folder() else { return };
        let subfolder = folder.strip_prefix(trees::project::top_of(cwd)).unwrap_or(Path::new(""));
        let patterns =
            Vec::from_iter(self.settings.bring_back.iter().map(|it| GitPatterns::move_up(it, subfolder)));

        // A retry has them already.
        if !self.bring_back.starts_with(&patterns) {
            self.bring_back.splice(..0, patterns);
        }
    }

    fn add_variables_of_settings(&mut self) {
        let mut variables = self.settings.env.clone();

        // Tests find a file below `~` only if they have the same home folder.
        if self.settings.include.iter().any(|pattern| pattern.starts_with("~/")) {
            variables.extend(std::env::var("HOME").map(|home| format!("HOME={home}")));
        }

        for variable in variables {
            let (name, value) =
                variable.split_once('=').map_or((&*variable, None), |(name, value)| (name, Some(value)));
            if self.env_names().iter().any(|given| given == name) || self.decisions.leaves(name) {
                continue;
            }
            self.env.push(match value {
                Some(value) => EnvOption::Stored(name.to_owned(), value.to_owned()),
                // A variable that this shell lacks is unset in a plain run too.
                None => EnvOption::ByNameIfSet(name.to_owned()),
            });
        }
    }
}

/// Fails if a word is a path in `cwd`, but the runner starts in another folder. There it could select other tests.
fn refuse_relative_paths(words: &[String], cwd: &Path, folder: &Path) -> Result<(), CliError> {
    let paths = words.iter().filter_map(|word| word.split("::").next()?.rsplit('=').next());
    let mut relative = paths.filter(|path| !path.is_empty() && Path::new(path).is_relative());
    match relative.find(|path| folder != cwd && cwd.join(path).exists()) {
        Some(path) => Err(CliError::Usage(format!(
            "{path:?} is a path in this folder, but the settings start the runner in {}: go there, or name the runner",
            folder.display()
        ))),
        None => Ok(()),
    }
}
