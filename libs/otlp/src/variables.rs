//! Reads `OTEL_*` variables as the specification's types, and keeps a warning for each one that has no effect.
//!
//! These variables are often set for a whole machine, with other programs in mind. An empty variable therefore counts
//! as unset, and an invalid one never stops a program. Warnings don't quote values, which may hold secrets.

use percent_encoding::percent_decode_str;
use program::input::unquoted;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

/// Prefixes of the variables that belong to the SDK of another language.
const OTHER_LANGUAGES: [&str; 7] =
    ["OTEL_JAVA", "OTEL_PYTHON_", "OTEL_NODE_", "OTEL_DOTNET_", "OTEL_PHP_", "OTEL_RUBY_", "OTEL_GO_"];

/// The environment, and what has been read from it.
pub(crate) struct Variables<'a> {
    all: &'a BTreeMap<String, String>,
    /// The variables that have been asked for. [`Variables::report_unread`] warns of the others.
    read_names: BTreeSet<String>,
    /// The warning for each variable, by its name. The text is printed after the name, as in "NAME is ignored: ...".
    pub(crate) warnings: BTreeMap<String, String>,
}

impl<'a> Variables<'a> {
    pub(crate) fn new(all: &'a BTreeMap<String, String>) -> Self {
        Variables { all, read_names: BTreeSet::new(), warnings: BTreeMap::new() }
    }

    /// The value as the SDK sees it: possibly empty, or in quotes.
    pub(crate) fn literal(&self, name: &str) -> Option<&'a str> {
        self.all.get(name).map(String::as_str)
    }

    /// Returns the value without its quotes, or `None` if it is unset or empty. Marks the variable as read.
    pub(crate) fn get(&mut self, name: &str) -> Option<&'a str> {
        self.read_names.insert(name.to_owned());
        self.literal(name).map(unquoted).filter(|value| !value.is_empty())
    }

    /// Records the warning that the variable is ignored.
    pub(crate) fn ignore(&mut self, name: &str, why: &str) {
        self.warnings.insert(name.to_owned(), format!("is ignored: {why}"));
    }

    /// The value that `parse` returns. If it returns none, the variable counts as unset and gets a warning.
    pub(crate) fn parse<T>(
        &mut self,
        name: &str,
        expected: &str,
        parse: impl FnOnce(&'a str) -> Option<T>,
    ) -> Option<T> {
        let value = parse(self.get(name)?);
        if value.is_none() {
            self.ignore(name, &format!("expected {expected}"));
        }
        value
    }

    /// The variable's value, which must be one of `words`. Upper and lower case are treated alike.
    pub(crate) fn word(&mut self, name: &str, words: &[&'static str]) -> Option<&'static str> {
        let find = |value: &str| words.iter().copied().find(|word| word.eq_ignore_ascii_case(value));
        self.parse(name, &words.join(" or "), find)
    }

    /// The variable's value, which must be a whole number in `range`.
    pub(crate) fn number(&mut self, name: &str, unit: &str, range: RangeInclusive<u32>) -> Option<u32> {
        let expected = format!("a whole number of {unit} from {} to {}", range.start(), range.end());
        self.parse(name, &expected, |value| value.parse().ok().filter(|number| range.contains(number)))
    }

    /// The entries of `key=value,key=value` that satisfy `is_valid`, with their values percent-decoded.
    pub(crate) fn pairs(&mut self, name: &str, is_valid: fn(&str, &str) -> bool) -> Vec<(String, String)> {
        let entries = self.get(name).unwrap_or_default().split(',').filter(|entry| !entry.trim().is_empty());
        let mut pairs = Vec::new();
        for (index, entry) in entries.enumerate() {
            let pair = entry.split_once('=').and_then(|(key, value)| {
                Some((key.trim(), percent_decode_str(value.trim()).decode_utf8().ok()?))
            });
            match pair.filter(|(key, value)| !key.is_empty() && !value.is_empty() && is_valid(key, value)) {
                Some((key, value)) => pairs.push((key.to_owned(), value.into_owned())),
                None => {
                    let number = index + 1;
                    let warning =
                        format!("has an entry that is ignored (number {number}): expected key=value");
                    self.warnings.insert(name.to_owned(), warning);
                }
            }
        }
        pairs
    }

    /// Warns of every `OTEL_*` variable that is set and was not read, so that none is ignored in silence.
    pub(crate) fn report_unread(&mut self) {
        for (name, value) in self.all.iter().filter(|(name, _)| name.starts_with("OTEL_")) {
            let is_foreign = OTHER_LANGUAGES.iter().any(|prefix| name.starts_with(prefix));
            if !is_foreign && !self.read_names.contains(name) && !unquoted(value).is_empty() {
                self.ignore(name, "Holdfast does not support it");
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    fn pairs(text: String) -> (Vec<(String, String)>, usize) {
        let all = BTreeMap::from([("OTEL_LIST".to_owned(), text)]);
        let mut variables = Variables::new(&all);
        (variables.pairs("OTEL_LIST", |_, _| true), variables.warnings.len())
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn encoded_pairs_are_read_back(written in prop::collection::vec(("[a-z.]{1,8}", ".{1,8}"), 0..4)) {
            let entries = written.iter().map(|(key, value)| format!(" {key} = {}", program::percent_encode(value)));
            prop_assert_eq!(pairs(entries.collect::<Vec<_>>().join(",")), (written, 0));
        }

        #[test]
        fn an_entry_is_either_read_or_reported(text in "[a=,%fF é]{0,16}") {
            let entries = text.split(',').filter(|entry| !entry.trim().is_empty()).count();
            let (read, warnings) = pairs(text);
            prop_assert_eq!(read.len() < entries, warnings == 1);
        }
    }
}
