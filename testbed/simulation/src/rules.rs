//! The rules as a table: what was tried to break each, what refused, and how it breaks without that.

use crate::runs::Run;
use crate::site::omissions::Omission;
use comfy_table::{Table, presets};

/// The rules, in a few words each.
pub const RULES: [&str; 11] = [
    "a quorum is left, and a spare where the node works",
    "one repair at a time, under the lease",
    "evidence is fresh and confirmed",
    "nothing is replaced without a copy",
    "a daemon that was killed remembers",
    "a policy with a fault changes nothing",
    "what operators hold back stays",
    "a dry run takes no step",
    "what does not help is not repeated",
    "where nobody can know, nothing is done",
    "no step makes a recoverable cluster unrecoverable",
];

/// What each safeguard's absence led to: the first seed in which its rule was broken, and how.
pub type RuleViolations = [(Omission, Option<(u64, String)>)];

/// One table of it all. `tests` has a line for each attempt of the daemon's own tests: rule, attempt and what
/// refused it, with tabs between.
pub fn rules_table(total: &Run, tests: &str, broken: &RuleViolations) -> String {
    let mut table = Table::new();
    table.load_style(presets::ASCII_MARKDOWN);
    table.set_header(["rule", "attempt", "refused by", "times"]);
    for (number, rule) in (1u8..).zip(RULES) {
        let title = format!("{number}. {rule}");
        let mut first = Some(title.as_str());
        let mut row = |attempt: &str, by: &str, times: &str| {
            table.add_row([first.take().unwrap_or_default(), attempt, by, times]);
        };
        for ((_, by), times) in total.tally.refused.iter().filter(|((of, _), _)| *of == number) {
            row("simulated cluster", by, &times.to_string());
        }
        for line in tests.lines() {
            if let [of, attempt, by] = line.split('\t').collect::<Vec<_>>()[..]
                && of == number.to_string()
            {
                row(attempt, by, "test");
            }
        }
        for (omission, caught) in broken.iter().filter(|(omission, _)| omission.rule() == number) {
            let attempt = format!("without the safeguard {omission:?}");
            match caught {
                Some((seed, why)) => {
                    let why: String =
                        why.split(": node").next().unwrap_or_default().chars().take(110).collect();
                    row(&attempt, &format!("nobody: {why}"), &format!("seed {seed}"));
                }
                None => row(&attempt, "NOT noticed", ""),
            }
        }
    }
    table.to_string()
}
