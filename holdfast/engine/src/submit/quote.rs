//! PURE. The `--template` of `submit`, which puts a line into a shell command as one quoted word.

use program::shell::{Quoting, quoting_after, shell_word};

/// A shell command with `{}` placeholders for the line.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Template {
    /// The text before, between and after the placeholders.
    parts: Vec<String>,
}

/// What is wrong with a template.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TemplateError {
    /// The template has no placeholder.
    #[error("the template {0:?} has no {{}} for the line")]
    NoPlace(String),
    /// The placeholder is inside quotes.
    #[error(
        "the template {0:?} has {{}} inside quotes; the line is quoted already, so write {{}} without them"
    )]
    PlaceInQuotes(String),
}

impl Template {
    /// Reads a template. `{}` inside quotes is refused: a quoted line in there would end the
    /// quotes, and the shell would read the line's own text as code.
    pub fn parse(text: &str) -> Result<Template, TemplateError> {
        let mut parts = Vec::new();
        let mut part_start = 0;
        for (position, placeholder) in text.match_indices("{}") {
            match quoting_after(&text[..position]) {
                Quoting::Escaped => continue,
                Quoting::Single | Quoting::Double => return Err(TemplateError::PlaceInQuotes(text.into())),
                Quoting::Nothing => parts.push(text[part_start..position].to_owned()),
            }
            part_start = position + placeholder.len();
        }

        if parts.is_empty() {
            return Err(TemplateError::NoPlace(text.into()));
        }
        parts.push(text[part_start..].to_owned());
        Ok(Template { parts })
    }

    /// Returns the command for a line.
    pub fn render(&self, line: &str) -> String {
        self.parts.join(&shell_word(line))
    }

    /// Whether the command mentions pytest. The input may then be the output of `pytest --collect-only`.
    pub fn runs_pytest(&self) -> bool {
        self.parts.iter().any(|part| part.contains("pytest"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::process::Command;

    /// What a real shell makes of `script`: the arguments of `printf`, each ended by a NUL.
    fn words(script: &str) -> Vec<String> {
        let output = Command::new("sh").arg("-c").arg(script).output().unwrap();
        assert!(output.status.success(), "{script:?}: {}", String::from_utf8_lossy(&output.stderr));
        let text = String::from_utf8(output.stdout).unwrap();
        text.split_terminator('\0').map(str::to_owned).collect()
    }

    #[test]
    fn every_place_takes_the_line() {
        let template = Template::parse("run {} --log {}.txt").unwrap();
        assert_eq!(template.render("a b"), "run 'a b' --log 'a b'.txt");
    }

    #[test]
    fn a_template_without_a_safe_place_is_refused() {
        assert!(matches!(Template::parse("pytest"), Err(TemplateError::NoPlace(_))));
        for quoted in ["pytest '{}'", "sh -c \"pytest {}\"", r#"echo "a\"{}""#] {
            assert!(matches!(Template::parse(quoted), Err(TemplateError::PlaceInQuotes(_))), "{quoted}");
        }
        for free in ["'a' {}", r"it\'s {}", r#""a\"" {}"#] {
            assert!(Template::parse(free).is_ok(), "{free}");
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]

        #[test]
        fn a_real_shell_gives_back_every_line(lines in proptest::collection::vec("[^\0]{0,40}", 1..20)) {
            let script = format!("printf '%s\\0' {}", lines.iter().map(|l| shell_word(l)).collect::<Vec<_>>().join(" "));
            prop_assert_eq!(words(&script), lines);
        }

        #[test]
        fn shell_syntax_in_a_line_is_only_text(line in "[a-c '\"\\\\$`;&|<>(){}*?#~!\\-=\n\t]{0,30}") {
            let template = Template::parse("printf '%s\\0' {}").unwrap();
            prop_assert_eq!(words(&template.render(&line)), vec![line]);
        }
    }
}
