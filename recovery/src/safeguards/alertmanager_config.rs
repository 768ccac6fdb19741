//! PURE. Finds the receivers of an Alertmanager that notify nobody. Alertmanager drops their alerts without an error.

use api::protection::{Answer, Check, Safeguard};

/// The receivers of the shipped routes that stand for people.
const FOR_PEOPLE: [&str; 2] = ["people", "people-urgent"];
/// The receiver of the shipped routes that stands for the daemons.
pub(crate) const FOR_DAEMONS: &str = "recovery";

/// The receivers that a route names, and that have no integration.
///
/// `config` is from `/api/v2/status`, where Alertmanager prints it in one fixed layout.
pub(crate) fn empty_receivers(config: &str) -> Vec<String> {
    let section = config.lines().skip_while(|line| *line != "receivers:").skip(1);
    let mut empty: Vec<&str> = Vec::new();
    // `current` is the receiver that is being read, for as long as it has shown no integration.
    let mut current = None;
    for line in section.take_while(|line| line.starts_with(['-', ' ']) || line.is_empty()) {
        if let Some(name) = line.strip_prefix("- name: ") {
            // The previous receiver ends here.
            empty.extend(current);
            current = Some(name);
        } else if line.ends_with("_configs:") {
            current = None;
        }
    }
    empty.extend(current);

    let routed =
        config.lines().filter_map(|line| line.trim_start_matches(['-', ' ']).strip_prefix("receiver: "));
    let routed = std::collections::BTreeSet::from_iter(routed);
    let used = empty.into_iter().filter(|name| routed.contains(name));
    used.map(|name| name.trim_matches(['"', '\'']).to_owned()).collect()
}

/// A failed check about `subject`, if a receiver that is meant for people is among the `empty` receivers.
pub(super) fn check(subject: &str, alertmanager: &str, empty: &[String]) -> Option<Check> {
    let names = Vec::from_iter(FOR_PEOPLE.into_iter().filter(|name| empty.iter().any(|it| it == name)));
    let evidence = format!("the {alertmanager} notifies nobody of what it routes to {}", names.join(" or "));
    let remedy = "Add a pager, chat or mail address under `receivers` in alertmanager.yml, reload Alertmanager, and run `holdfast drill page`.";
    (!names.is_empty())
        .then(|| Safeguard::Alertmanager.check(subject, Answer::NotSetUp, evidence).remedy(remedy))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), cases: 128, ..Default::default() })]
        #[test]
        fn only_routed_receivers_without_an_integration_are_empty(
            all in prop::collection::btree_map("[a-z][a-z-]{0,5}", any::<(bool, bool)>(), 0..6)
        ) {
            let (mut routes, mut receivers, mut expected) = (String::new(), String::new(), Vec::new());
            for (name, (is_routed, notifies)) in all {
                receivers += &format!("- name: {name}\n");
                if notifies {
                    receivers += "  slack_configs:\n  - text: |\n\n      - name: x\n";
                }
                if is_routed {
                    routes += &format!("  - receiver: {name}\n");
                    expected.extend((!notifies).then_some(name));
                }
            }
            let config = format!("route:\n  routes:\n{routes}receivers:\n{receivers}time_intervals:\n- name: a\n");
            prop_assert_eq!(empty_receivers(&config), expected);
        }
    }
}
