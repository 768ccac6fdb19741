//! PURE. Converts between the names in a JUnit report and the names that Holdfast gives to tests.
//!
//! A report gives each test a class and a name. Holdfast calls a test inside an entry `entry::class::name`, or
//! `entry::name` if the class adds no information.

use api::run::Case;

/// The separators between a test's class and its name.
pub(super) const SEPARATORS: [&str; 6] = ["::", ": ", ".", " ", "#", "/"];

/// Removes `cwd` and `./` from the front of a name. Lists and reports differ in whether they put these before a file.
pub(super) fn relative_name<'a>(name: &'a str, cwd: &str) -> &'a str {
    let inner = name.strip_prefix(cwd).and_then(|rest| rest.strip_prefix('/')).unwrap_or(name);
    inner.strip_prefix("./").unwrap_or(inner)
}

/// Returns the full name of a test inside `entry`.
pub(super) fn full_name(entry: &str, class: &str, name: &str) -> String {
    if class_adds_information(entry, class, name) {
        format!("{entry}::{class}::{name}")
    } else {
        format!("{entry}::{name}")
    }
}

fn class_adds_information(entry: &str, class: &str, name: &str) -> bool {
    !class.is_empty() && class != name && class != entry
}

/// Returns the class and the name of a test in its runner's report.
///
/// `entry_and_class` comes from the test's verdict. A test that is in no report has none, and keeps its listed name.
pub fn junit_names(test: &str, entry_and_class: Option<&Case>) -> (String, String) {
    let Some(Case { of: entry, class }) = entry_and_class else {
        return ("command".to_owned(), test.to_owned());
    };

    if test == entry {
        return (class.clone(), without_prefix(test, class).to_owned());
    }

    // Undo `full_name`: take the entry off the front of the name, and then the class.
    let name = without_prefix(test, entry);
    let name = match name.strip_prefix(&format!("{class}::")) {
        Some(without_class) if class_adds_information(entry, class, name) => without_class,
        _ => name,
    };
    (class.clone(), name.to_owned())
}

/// Removes `prefix` and the separator after it from the front of `name`. Any other name is returned unchanged.
fn without_prefix<'a>(name: &'a str, prefix: &str) -> &'a str {
    if prefix.is_empty() {
        return name;
    }
    let Some(rest) = name.strip_prefix(prefix) else { return name };
    SEPARATORS.into_iter().find_map(|separator| rest.strip_prefix(separator)).unwrap_or(name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_numbered_test_that_is_named_like_its_class_keeps_its_name() {
        let case = Case { of: "a.js".into(), class: "adds".into() };
        assert_eq!(junit_names("a.js::adds #2", Some(&case)), ("adds".into(), "adds #2".into()));
    }
}
