//! Finds *omissions*: voters that lack a safeguard which other voters have. An omission is taken as a mistake.
//!
//! Voters also differ while a site is being set up or a host boots, so an omission is reported only once it has lasted.

use super::Site;
use super::members::member_check;
use crate::ClusterView;
use crate::evidence::report::seconds_between;
use api::protection::{Answer, Check, Safeguard};
use jiff::Timestamp;
use std::collections::BTreeMap;

/// How long an omission must last. Prometheus's default interval is a minute.
const MIN_DURATION_SECONDS: f64 = 75.0;
/// The safeguards on which the voters are compared.
const COMPARED: [Safeguard; 2] = [Safeguard::Restart, Safeguard::Prometheus];

/// Since when the observer has seen each omission, by safeguard and voter.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Omissions {
    first_seen_at: BTreeMap<(Safeguard, String), Timestamp>,
}

impl Omissions {
    /// The omissions after this round. An omission that has lasted is kept while the voter's answer is unknown, as
    /// during a restart.
    pub(crate) fn after(&self, view: &ClusterView) -> Omissions {
        let site = Site::new(view);
        let mut first_seen_at = BTreeMap::new();
        for safeguard in COMPARED.into_iter().filter(|safeguard| is_expected(&site, *safeguard)) {
            for name in site.voters() {
                let key = (safeguard, name.to_owned());
                let before = self.first_seen_at.get(&key).copied();
                let since = match member_check(&site, safeguard, name).answer {
                    Answer::NotSetUp => before.or(Some(view.at)),
                    Answer::Unknown => before.filter(|since| has_lasted(*since, view)),
                    Answer::Yes | Answer::No => None,
                };
                first_seen_at.extend(since.map(|since| (key, since)));
            }
        }
        Omissions { first_seen_at }
    }
}

fn has_lasted(since: Timestamp, view: &ClusterView) -> bool {
    seconds_between(since, view.at) >= MIN_DURATION_SECONDS
}

/// Whether every voter should have the safeguard: some voter has it, and the site has not declared it as left out.
fn is_expected(site: &Site<'_>, safeguard: Safeguard) -> bool {
    site.checks_of(safeguard).any(|check| check.answer == Answer::Yes && site.view.is_voter(&check.subject))
        && !site.does_without(safeguard)
}

/// If the check is an omission, changes its `NotSetUp` to `No`, or to `Unknown` while the omission is new.
///
/// A command has no earlier rounds, so a node's long uptime also counts as proof that the omission has lasted.
pub(super) fn escalate_if_omission(site: &Site<'_>, check: Check) -> Check {
    if check.answer != Answer::NotSetUp {
        return check;
    }
    let view = site.view;
    let Some(since) = view.omissions.first_seen_at.get(&(check.safeguard, check.subject.clone())) else {
        return check;
    };

    let has_long_uptime =
        view.report_of(&check.subject).is_some_and(|it| it.status.uptime_seconds >= MIN_DURATION_SECONDS);
    Check {
        answer: if has_long_uptime || has_lasted(*since, view) { Answer::No } else { Answer::Unknown },
        ..check
    }
}

/// The omissions of this safeguard that have lasted, on voters that answer.
pub(crate) fn lasting(site: &Site<'_>, safeguard: Safeguard) -> Vec<Check> {
    let view = site.view;
    let lasting = view.omissions.first_seen_at.iter().filter(|((omitted, name), since)| {
        *omitted == safeguard && has_lasted(**since, view) && view.report_of(name).is_some()
    });
    lasting.map(|((_, name), _)| escalate_if_omission(site, member_check(site, safeguard, name))).collect()
}
