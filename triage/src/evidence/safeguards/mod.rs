//! PURE. Joins the [`Check`]s that the programs report on their safeguards.
//!
//! `members` compares the checks across programs, and `deadlines` compares them with the clock.

pub(crate) mod deadlines;
pub(crate) mod members;
pub(crate) mod omissions;

use super::cluster_view::ClusterView;
use api::condition::Program;
use api::protection::{Answer, Check, Safeguard};

/// A round's view, and the checks that the programs have reported in it.
pub(crate) struct Site<'a> {
    pub(crate) view: &'a ClusterView,
    checks: Vec<&'a Check>,
}

impl<'a> Site<'a> {
    pub(crate) fn new(view: &'a ClusterView) -> Self {
        let mut statements = view.statements();
        // Ignore the checks of non-members and of workers. A worker runs other people's code, so it can't be trusted.
        statements.retain(|it| it.program != Program::Worker && !view.non_members.contains(&it.name));
        Site { view, checks: statements.into_iter().flat_map(|statement| &statement.checks).collect() }
    }

    /// All checks of this safeguard that programs have reported.
    fn checks_of(&self, safeguard: Safeguard) -> impl Iterator<Item = &'a Check> {
        self.checks.iter().copied().filter(move |check| check.safeguard == safeguard)
    }

    /// The check that counts if several programs report on one subject. A yes wins, because one program that can do the
    /// job is enough.
    fn best_check(&self, safeguard: Safeguard, subject: &str) -> Option<&'a Check> {
        [Answer::Yes, Answer::No, Answer::Unknown, Answer::NotSetUp].into_iter().find_map(|answer| {
            self.checks_of(safeguard).find(|check| check.subject == subject && check.answer == answer)
        })
    }

    /// Whether the site has declared the safeguard as left out. Every voter that reports its `left_out` must list the
    /// safeguard, and there must be at least one such voter.
    pub(crate) fn does_without(&self, safeguard: Safeguard) -> bool {
        let mut declarations =
            self.voters().filter_map(|name| self.view.node(name)?.stated.as_ref()).peekable();
        declarations.peek().is_some() && declarations.all(|stated| stated.left_out.contains(&safeguard))
    }

    fn voters(&self) -> impl Iterator<Item = &'a str> {
        self.view.quorum.voters.iter().map(String::as_str)
    }

    /// An `Unknown` check if the node can't report checks, because it is silent or runs an earlier release.
    fn unknown_check_of(&self, safeguard: Safeguard, name: &str) -> Option<Check> {
        let why = match self.view.node(name).filter(|node| node.report.is_some()) {
            Some(node) if node.stated.is_some() => return None,
            Some(_) => "runs an earlier release, which does not report this",
            None => "does not answer",
        };
        Some(safeguard.check(name, Answer::Unknown, format!("{name} {why}")))
    }

    /// An `Unknown` check for each voter that can't report checks.
    fn unknown_checks_of_voters(&self, safeguard: Safeguard) -> Vec<Check> {
        self.voters().filter_map(|name| self.unknown_check_of(safeguard, name)).collect()
    }
}

impl ClusterView {
    /// The voters that some daemon reports on, but that no daemon would restart.
    pub fn merely_watched_voters(&self) -> Vec<&str> {
        let site = Site::new(self);
        let answer = |name| site.best_check(Safeguard::Restart, name).map(|check| check.answer);
        site.voters().filter(|name| matches!(answer(*name), Some(Answer::No | Answer::NotSetUp))).collect()
    }
}
