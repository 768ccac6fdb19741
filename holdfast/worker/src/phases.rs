//! How long the phases of a batch took. They travel among the `resources` of its result, for the run's timeline.

use api::timeline::{FIXTURE_PREFIX, FIXTURES_MS, PREPARING_MS, RETURNING_MS};
use std::collections::BTreeMap;
use std::time::Duration;

/// The most characters of a fixture's name. The cluster refuses a result with a resource name of over 256 bytes.
const NAME_CHARS: usize = 60;

/// The time that a batch took besides its tests.
pub struct Phases<'a> {
    /// From the batch's arrival until the worker had the run's files.
    pub preparing: Duration,
    /// The seconds of each fixture that several tests share.
    pub fixtures: &'a BTreeMap<String, f64>,
    /// From the runner's report until the files that the tests wrote were with the nodes.
    pub returning: Duration,
}

impl Phases<'_> {
    pub fn add_to(&self, resources: &mut BTreeMap<String, u64>) {
        resources.insert(PREPARING_MS.to_owned(), self.preparing.as_millis() as u64);
        resources.insert(RETURNING_MS.to_owned(), self.returning.as_millis() as u64);

        let Some((name, seconds)) = self.fixtures.iter().max_by(|a, b| a.1.total_cmp(b.1)) else { return };
        let millis = |seconds: f64| (seconds * 1e3) as u64;
        let plain = |letter: char| if letter.is_alphanumeric() { letter } else { '_' };
        let name: String = name.chars().take(NAME_CHARS).map(plain).collect();
        resources.insert(FIXTURES_MS.to_owned(), millis(self.fixtures.values().sum()));
        resources.insert(format!("{FIXTURE_PREFIX}{name}"), millis(*seconds));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_slowest_fixture_is_named_and_in_a_way_that_the_cluster_accepts() {
        let fixtures = BTreeMap::from([("quick".to_owned(), 0.5), (format!("a\n{}", "𠀀".repeat(300)), 2.0)]);
        let mut resources = BTreeMap::new();

        Phases { preparing: Duration::ZERO, fixtures: &fixtures, returning: Duration::ZERO }
            .add_to(&mut resources);

        let named = Vec::from_iter(resources.iter().filter(|(name, _)| name.starts_with(FIXTURE_PREFIX)));
        let [(name, 2_000)] = named[..] else { panic!("{resources:?}") };
        assert!(name.len() <= 256 && !name.contains('\n'), "{name}");
        assert_eq!(resources[FIXTURES_MS], 2_500);
    }
}
