//! PURE. Reads the runner from the words after `holdfast test`. For a tool that wraps a runner, it shows the way that works.

use cli_base::CliError;
use runners::Runner;

/// A runner with its arguments.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RunnerChoice {
    pub runner: Runner,
    /// The interpreter in `python -m pytest`.
    pub python: Option<String>,
    pub arguments: Vec<String>,
}

/// Why the words name no runner.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum NoRunner {
    #[error("name a runner, as in `holdfast test pytest`: pytest, nextest, cargo or command")]
    Missing,
    #[error(
        "{0:?} is not a runner; known are: pytest, nextest, cargo, command; for single commands use `submit`"
    )]
    Unknown(String),
    #[error("{tool} is not a runner that Holdfast can split; {way}")]
    OtherTool { tool: String, way: String },
}

impl RunnerChoice {
    pub fn of(words: &[String]) -> Result<RunnerChoice, NoRunner> {
        let [first, rest @ ..] = words else { return Err(NoRunner::Missing) };
        if let Some(runner) = Runner::parse(first) {
            return Ok(RunnerChoice { runner, python: None, arguments: rest.to_vec() });
        }

        let mut tool = first.as_str();
        let program = first
            .rsplit('/')
            .next()
            .unwrap_or_default()
            .trim_end_matches(|c: char| c.is_ascii_digit() || c == '.');
        if let ("python" | "pypy", [option, module, arguments @ ..]) = (program, rest)
            && option == "-m"
        {
            if module == "pytest" {
                let python = Some(first.clone());
                return Ok(RunnerChoice { runner: Runner::Pytest, python, arguments: arguments.to_vec() });
            }
            tool = module;
        } else if words.iter().take(2).any(|word| word.ends_with("manage.py")) {
            tool = "manage.py";
        }

        match way_for(tool) {
            Some(way) => Err(NoRunner::OtherTool { tool: tool.to_owned(), way }),
            None => Err(NoRunner::Unknown(first.clone())),
        }
    }

    /// Returns the words that name the runner.
    pub fn name(&self) -> String {
        match &self.python {
            Some(python) => format!("{python} -m pytest"),
            None => self.runner.name().to_owned(),
        }
    }
}

fn way_for(tool: &str) -> Option<String> {
    Some(match tool {
        "tox" => "let it make the environment, and run inside that: `tox run -e py --notest && tox exec -e py \
                  -x 'testenv.pass_env+=CI,HOME,HOLDFAST_*' -x testenv.allowlist_externals+=holdfast -- holdfast test pytest`"
            .to_owned(),
        "nox" => r#"in its session, call session.run("holdfast", "test", "pytest", external=True)"#.to_owned(),
        "coverage" => "install pytest-cov, and run `holdfast test pytest --cov`".to_owned(),
        "manage.py" => "install pytest-django, and run `holdfast test pytest`".to_owned(),
        path if path.ends_with("/pytest") => format!("name its interpreter: `holdfast test {}python -m pytest`", path.trim_end_matches("pytest")),
        "unittest" | "py.test" => "pytest runs the same tests: `holdfast test pytest`".to_owned(),
        "uv" | "poetry" | "pdm" | "pipenv" | "hatch" | "pixi" => format!("put it in front: `{tool} run holdfast test pytest`"),
        "go" | "jest" | "vitest" | "mocha" | "playwright" | "npm" | "npx" | "pnpm" | "yarn" => {
            "use `holdfast test command --list CMD --run 'CMD {tests}'`, for which the manual has recipes".to_owned()
        }
        _ => return None,
    })
}

impl From<NoRunner> for CliError {
    fn from(why: NoRunner) -> CliError {
        CliError::Usage(why.to_string())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn choice(line: &str) -> Result<RunnerChoice, NoRunner> {
        RunnerChoice::of(&Vec::from_iter(line.split_whitespace().map(str::to_owned)))
    }

    #[test]
    fn pytest_may_be_a_module_and_its_wrappers_are_recognized() {
        let module = choice(".venv/bin/python3.12 -m pytest -m slow").unwrap();
        assert_eq!(module.name(), ".venv/bin/python3.12 -m pytest");
        assert_eq!(module.arguments, ["-m", "slow"]);

        for line in ["tox -e py", "coverage run -m pytest", "python -m coverage run", "uv run pytest"] {
            assert!(matches!(choice(line), Err(NoRunner::OtherTool { .. })), "{line}");
        }
        assert_eq!(choice("tests/a.py"), Err(NoRunner::Unknown("tests/a.py".into())));
    }
}
