//! PURE. Reads a project's settings from TOML. Each mistake gets its line and a suggestion.

use super::{Settings, leads_outside, may_match_credentials};
use crate::test_run::runner_choice::RunnerChoice;
use toml::Spanned;
use toml::de::{DeTable, DeValue};
use trees::GitPatterns;

pub(super) const PYPROJECT_TABLE: &str = "tool.holdfast";

/// Each key, with an example of its value.
const KEYS: [(&str, &str); 14] = [
    ("runner", r#""pytest""#),
    ("arguments", r#"["tests", "-m", "not slow"]"#),
    ("include", r#"["*.mo"]"#),
    ("exclude", r#"["local_settings.py"]"#),
    ("env", r#"["DATABASE_URL", "TZ=UTC"]"#),
    ("leave-env", r#"["AWS_*"]"#),
    ("any-version", r#"["node"]"#),
    ("labels", r#"{ pool = "gpu" }"#),
    ("bring-back", r#"["coverage/"]"#),
    ("accept-skips", r#"["needs a GPU"]"#),
    ("strict", "true"),
    ("reruns", "0"),
    ("fail-on-flaky", "true"),
    ("main-branches", r#"["main", "stable/*"]"#),
];
/// Keys with which people may try to name a cluster or its credentials.
const CLUSTER_KEYS: [&str; 7] =
    ["ca", "cluster", "coordinators", "monitor", "token", "token-file", "token_file"];

/// The kind of file that holds the settings.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Format {
    Own,
    Pyproject,
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: {what}")]
pub(super) struct Mistake {
    line: usize,
    what: String,
}

type Value<'a> = Spanned<DeValue<'a>>;

/// One key with its value, in the `text` of the file.
struct Entry<'a> {
    text: &'a str,
    key: &'a str,
    value: &'a Value<'a>,
}

/// Returns `None` for a `pyproject.toml` without our table.
pub(super) fn settings(text: &str, format: Format) -> Result<Option<Settings>, Mistake> {
    let document = match DeTable::parse(text) {
        Ok(document) => document.into_inner(),
        Err(_) if format == Format::Pyproject && !text.contains(PYPROJECT_TABLE) => return Ok(None),
        Err(error) => return Err(syntax_mistake(text, &error)),
    };

    let mut table = &document;
    if format == Format::Pyproject {
        let Some(ours) = document.get("tool").and_then(|tools| tools.get_ref().get("holdfast")) else {
            return Ok(None);
        };
        let no_table =
            || Mistake::at(text, ours.span().start, format!("write [{PYPROJECT_TABLE}] above the settings"));
        table = ours.get_ref().as_table().ok_or_else(no_table)?;
    }

    let mut settings = Settings::default();
    for (key, value) in table {
        let entry = Entry { text, key: key.get_ref(), value };
        match entry.key {
            "runner" => settings.runner = entry.runner()?,
            "arguments" => settings.arguments = entry.list(|_| Ok(()))?,
            "include" => settings.include = entry.list(check_included)?,
            "exclude" => settings.exclude = entry.list(check_sent_pattern)?,
            "env" => settings.env = entry.list(check_variable)?,
            "leave-env" => {
                settings.leave_env = entry.list(|pattern| check_name(&pattern.replace('*', "_")))?
            }
            "any-version" => settings.any_version = entry.list(check_program)?,
            "labels" => settings.labels = entry.labels()?,
            "bring-back" => settings.bring_back = entry.list(check_pattern)?,
            "accept-skips" => settings.accept_skips = entry.list(check_reason)?,
            "strict" => settings.strict = entry.flag()?,
            "reruns" => settings.reruns = Some(entry.reruns()?),
            "fail-on-flaky" => settings.fail_on_flaky = entry.flag()?,
            "main-branches" => settings.main_branches = Some(entry.list(check_branch_pattern)?),
            unknown => return Err(Mistake::at(text, key.span().start, explain_unknown_key(unknown))),
        }
    }

    if let Some(arguments) = table.get("arguments")
        && settings.runner.is_empty()
    {
        let what = r#"`arguments` needs a runner: add a line such as runner = "pytest""#;
        return Err(Mistake::at(text, arguments.span().start, what.to_owned()));
    }
    Ok(Some(settings))
}

impl Mistake {
    fn at(text: &str, offset: usize, what: String) -> Mistake {
        Mistake { line: 1 + text.bytes().take(offset).filter(|byte| *byte == b'\n').count(), what }
    }
}

impl Entry<'_> {
    fn mistake(&self, value: &Value<'_>, why: &str) -> Mistake {
        Mistake::at(self.text, value.span().start, format!("`{}`: {why}", self.key))
    }

    fn wrong_type(&self, value: &Value<'_>) -> Mistake {
        let found = value.get_ref().type_str();
        self.mistake(value, &format!("unexpected {found}; write it as in {}", example_for(self.key)))
    }

    fn string(&self, value: &Value<'_>) -> Result<String, Mistake> {
        value.get_ref().as_str().map(str::to_owned).ok_or_else(|| self.wrong_type(value))
    }

    fn flag(&self) -> Result<bool, Mistake> {
        self.value.get_ref().as_bool().ok_or_else(|| self.wrong_type(self.value))
    }

    fn reruns(&self) -> Result<u8, Mistake> {
        let count = self.value.get_ref().as_integer().ok_or_else(|| self.wrong_type(self.value))?;
        let count = count.as_str().parse().ok().filter(|count| *count <= 1);
        count.ok_or_else(|| self.mistake(self.value, "a test runs again at most once; write 0 or 1"))
    }

    /// Reads a list of strings, each of which must pass `check`.
    fn list(&self, check: impl Fn(&str) -> Result<(), String>) -> Result<Vec<String>, Mistake> {
        let items = self.value.get_ref().as_array().ok_or_else(|| self.wrong_type(self.value))?;
        let mut list = Vec::new();
        for item in items {
            let text = self.string(item)?;
            check(&text).map_err(|why| self.mistake(item, &why))?;
            list.push(text);
        }
        Ok(list)
    }

    fn labels(&self) -> Result<Vec<(String, String)>, Mistake> {
        let table = self.value.get_ref().as_table().ok_or_else(|| self.wrong_type(self.value))?;
        let mut labels = Vec::new();
        for (key, value) in table {
            let key = key.get_ref().to_string();
            if !value.get_ref().is_str() && KEYS.iter().any(|(known, _)| *known == key) {
                return Err(
                    self.mistake(value, &format!("`{key}` counts as a label here; move it above this table"))
                );
            }
            labels.push((key, self.string(value)?));
        }
        Ok(labels)
    }

    fn runner(&self) -> Result<Vec<String>, Mistake> {
        let words = Vec::from_iter(self.string(self.value)?.split_whitespace().map(str::to_owned));
        let choice = RunnerChoice::of(&words).map_err(|why| self.mistake(self.value, &why.to_string()))?;
        if !choice.arguments.is_empty() {
            return Err(self.mistake(
                self.value,
                &format!("move its arguments to a line such as {}", example_for("arguments")),
            ));
        }
        Ok(words)
    }
}

/// Returns a valid line for the key that `line` begins with, or else for `include`.
fn example_for(line: &str) -> String {
    let (key, value) = KEYS.iter().find(|(key, _)| line.trim_start().starts_with(key)).unwrap_or(&KEYS[2]);
    format!("{key} = {value}")
}

fn syntax_mistake(text: &str, error: &toml::de::Error) -> Mistake {
    let mut mistake = Mistake::at(text, error.span().map_or(0, |span| span.start), String::new());
    let line = text.lines().nth(mistake.line - 1).unwrap_or_default();

    let is_invisible =
        |c: &char| !c.is_ascii() && (c.is_whitespace() || matches!(c, '\u{200b}' | '\u{feff}'));
    let suggestion = if line.contains(['“', '”', '‘', '’', '„']) {
        "replace the curly quotes with straight ones".to_owned()
    } else if let Some(invisible) = line.chars().find(is_invisible) {
        format!("remove the invisible character U+{:04X}", u32::from(invisible))
    } else if line.starts_with("```") {
        "remove this Markdown fence".to_owned()
    } else if line.contains('\r') {
        "save the file with LF or CRLF line ends".to_owned()
    } else if line.contains('\\') {
        "separate folders with /, and put text with a backslash in single quotes".to_owned()
    } else {
        format!("write each key once, as in {}", example_for(line))
    };
    mistake.what = format!("invalid TOML ({}); {suggestion}", error.message());
    mistake
}

fn explain_unknown_key(key: &str) -> String {
    let known = KEYS.map(|(key, _)| key.to_owned());
    let suggestion = if CLUSTER_KEYS.contains(&key) {
        "this file names no cluster or token: use `holdfast login`, or HOLDFAST_COORDINATORS".to_owned()
    } else if ["tool", "holdfast"].contains(&key) {
        format!("remove this heading, because only pyproject.toml needs [{PYPROJECT_TABLE}]")
    } else if let Some(nearest) = program::config::nearest(&key.to_lowercase(), &known) {
        format!("did you mean `{nearest}`?")
    } else {
        format!("the keys are {}", known.join(", "))
    };
    format!("unknown key `{}`; {suggestion}", api::name::one_line(key, 60))
}

/// One teammate's line must not upload everybody's credentials.
fn check_included(pattern: &str) -> Result<(), String> {
    if may_match_credentials(pattern) {
        return Err(format!(
            "{pattern:?} may match a developer's credentials; to send your own, pass --include"
        ));
    }
    check_sent_pattern(pattern)
}

fn check_sent_pattern(pattern: &str) -> Result<(), String> {
    if !leads_outside(pattern) {
        return check_pattern(pattern);
    }
    glob::Pattern::new(pattern)
        .map(drop)
        .map_err(|error| format!("{pattern:?} is not a valid pattern: {}", error.msg))
}

/// Refuses the patterns that git would accept, but that can't match what their author meant.
fn check_branch_pattern(pattern: &str) -> Result<(), String> {
    if pattern.is_empty() || pattern.contains(char::is_whitespace) || glob::Pattern::new(pattern).is_err() {
        return Err(format!(
            "{pattern:?} matches no branch; write a name, or a pattern such as \"release/*\""
        ));
    }
    Ok(())
}

fn check_pattern(pattern: &str) -> Result<(), String> {
    let has_windows_separator =
        pattern.split('\\').skip(1).any(|rest| rest.starts_with(char::is_alphanumeric));
    if pattern.trim().is_empty() || pattern.starts_with('#') {
        Err(format!("{pattern:?} matches nothing; remove it"))
    } else if has_windows_separator || pattern.contains(char::is_control) {
        Err(format!("{pattern:?} has a backslash; separate folders with /"))
    } else if let Some(rest) = pattern.strip_prefix("./") {
        Err(format!("{pattern:?} matches nothing, as in .gitignore; write \"/{rest}\""))
    } else if leads_outside(pattern) || pattern.split('/').any(|name| name == "..") {
        Err(format!("{pattern:?} leaves its folder; name a path inside the project"))
    } else {
        GitPatterns::check(pattern).map_err(|why| format!("{why}; write it as in .gitignore"))
    }
}

fn check_reason(text: &str) -> Result<(), String> {
    if text.trim().is_empty() {
        return Err(format!("{text:?} would accept every skip; write a part of its reason"));
    }
    Ok(())
}

fn check_variable(given: &str) -> Result<(), String> {
    let name = given.split_once('=').map_or(given, |(name, _)| name);
    if name.starts_with("HOLDFAST_") {
        return Err(format!("{name} is Holdfast's own, and this file names no cluster or token; remove it"));
    }
    check_name(name)
}

fn check_name(name: &str) -> Result<(), String> {
    if name.is_empty() || !name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_') {
        return Err(format!(
            "{name:?} is not the name of a variable; write one name, such as \"DATABASE_URL\""
        ));
    }
    Ok(())
}

fn check_program(name: &str) -> Result<(), String> {
    let known = Vec::from_iter(runners::versions::names());
    if !known.contains(&name) {
        return Err(format!("the version of {name:?} is not compared; write one of {}", known.join(", ")));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use proptest::test_runner::{Config, RngSeed};

    fn every_key() -> String {
        KEYS.map(|(key, _)| example_for(key)).join("\n")
    }

    #[test]
    fn both_files_give_the_same_settings() {
        let own = settings(&every_key(), Format::Own).unwrap().unwrap();
        assert!(own.strict && own.fail_on_flaky && own.reruns == Some(0));
        assert_eq!(own.labels, [("pool".to_owned(), "gpu".to_owned())]);

        let pyproject = format!("[project]\nname = 'shop'\n[tool.holdfast]\n{}", every_key());
        assert_eq!(settings(&pyproject, Format::Pyproject), Ok(Some(own)));
        assert_eq!(settings("[tool.other]\nx = 1", Format::Pyproject), Ok(None));
        assert_eq!(settings("[broken", Format::Pyproject), Ok(None));
    }

    #[test]
    fn a_mistake_gets_its_line_and_a_suggestion() {
        for (text, line, suggestion) in [
            ("\nexlude = []", 2, "`exclude`"),
            ("include = ['~/.ssh']", 1, "--include"),
            ("leave_env = []", 1, "`leave-env`"),
            ("token = 'x'", 1, "holdfast login"),
            ("[tool.holdfast]", 1, "remove this heading"),
            ("include = '*.mo'", 1, r#"include = ["*.mo"]"#),
            ("include = [\n'a',\n'./b']", 3, "\"/b\""),
            (r#"exclude = ["config\tokens"]"#, 1, "separate folders"),
            ("runner = “pytest”", 1, "curly"),
            ("runner = 'pytset'", 1, "pytest"),
            ("runner = 'pytest -x'", 1, "arguments = "),
            ("arguments = ['-x']", 1, "runner = "),
            ("strict = 'yes'", 1, "strict = true"),
            ("reruns = 2", 1, "0 or 1"),
            ("accept-skips = ['']", 1, "every skip"),
            ("main-branches = ['main, next']", 1, "matches no branch"),
            ("env = ['$URL']", 1, "DATABASE_URL"),
            ("[labels]\npool = 'a'\nstrict = true", 3, "move it above"),
        ] {
            let mistake = settings(text, Format::Own).unwrap_err();
            assert!(mistake.line == line && mistake.what.contains(suggestion), "{text}: {mistake}");
        }
    }

    fn seeded() -> Config {
        let seed = std::env::var("HOLDFAST_SEED").ok().and_then(|seed| seed.parse().ok()).unwrap_or(1);
        Config { rng_seed: RngSeed::Fixed(seed), ..Config::with_cases(200) }
    }

    proptest! {
        #![proptest_config(seeded())]

        #[test]
        fn a_damaged_file_is_read_or_blamed_on_one_of_its_lines(at in 0..200_usize, typed in "[\\[\\]{}=,'\"\\\\\n\r.é a]{1,4}") {
            let mut text = every_key();
            text.insert_str(at, &typed);
            if let Err(mistake) = settings(&text, Format::Own) {
                prop_assert!(mistake.line <= text.split('\n').count());
            }
        }

        #[test]
        fn any_argument_that_init_writes_is_read_back(argument in "[\\PC\n\t\u{7f}]{0,20}") {
            let text = format!("runner = 'pytest'\narguments = [{}]", crate::project::init::quoted(&argument));
            prop_assert_eq!(settings(&text, Format::Own).unwrap().unwrap().arguments, [argument]);
        }
    }
}
