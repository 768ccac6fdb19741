//! Says where a run comes from: from CI or from a person, and from which branch.
//!
//! The cluster needs that to tell whose runs a failure concerns. One person's red branch alerts nobody, and a main branch
//! that stays red does. CI servers mostly check out a detached commit, so their variables count before git.

use api::name::one_line;
use api::run::{
    BRANCH_LABEL, BRANCH_ROLE_LABEL, BY_CI, BY_PERSON, MAIN_BRANCHES, MAIN_ROLE, SIDE_ROLE, STARTER_LABEL,
};
use runners::checkout::Branches;
use std::collections::BTreeMap;
use std::io::Read;
use std::sync::LazyLock;

const MAX_BRANCH_CHARS: usize = 200;
/// The most that is read of GitHub's description of an event.
const MAX_EVENT_BYTES: u64 = 32 << 20;

/// The variables in which one CI server describes a job. In each list, the first variable that is set counts.
struct CiServer {
    /// Set in all of its jobs.
    marker: &'static str,
    /// Set if the job tests a pull request.
    pull_request: &'static [&'static str],
    /// A pull request's own branch comes first, because the later variables may then name its target.
    branch: &'static [&'static str],
    commit: &'static str,
    default_branch: &'static [&'static str],
}

const CI_SERVERS: [CiServer; 9] = [
    CiServer {
        marker: "GITHUB_ACTIONS",
        pull_request: &["GITHUB_HEAD_REF"],
        branch: &["GITHUB_HEAD_REF", "GITHUB_REF", "GITHUB_REF_NAME"],
        commit: "GITHUB_SHA",
        default_branch: &[],
    },
    CiServer {
        marker: "GITLAB_CI",
        pull_request: &["CI_MERGE_REQUEST_IID", "CI_EXTERNAL_PULL_REQUEST_IID"],
        branch: &["CI_MERGE_REQUEST_SOURCE_BRANCH_NAME", "CI_COMMIT_BRANCH"],
        commit: "CI_COMMIT_SHA",
        default_branch: &["CI_DEFAULT_BRANCH"],
    },
    CiServer {
        marker: "JENKINS_URL",
        pull_request: &["CHANGE_ID", "GERRIT_CHANGE_NUMBER"],
        branch: &["CHANGE_BRANCH", "GERRIT_CHANGE_NUMBER", "BRANCH_NAME", "GIT_LOCAL_BRANCH", "GIT_BRANCH"],
        commit: "GIT_COMMIT",
        default_branch: &[],
    },
    CiServer {
        marker: "BUILDKITE",
        pull_request: &["BUILDKITE_PULL_REQUEST"],
        branch: &["BUILDKITE_BRANCH"],
        commit: "BUILDKITE_COMMIT",
        default_branch: &["BUILDKITE_PIPELINE_DEFAULT_BRANCH"],
    },
    CiServer {
        marker: "CIRCLECI",
        pull_request: &["CIRCLE_PR_NUMBER"],
        branch: &["CIRCLE_BRANCH"],
        commit: "CIRCLE_SHA1",
        default_branch: &[],
    },
    CiServer {
        marker: "TF_BUILD",
        pull_request: &["SYSTEM_PULLREQUEST_PULLREQUESTID"],
        branch: &["SYSTEM_PULLREQUEST_SOURCEBRANCH", "BUILD_SOURCEBRANCH"],
        commit: "BUILD_SOURCEVERSION",
        default_branch: &[],
    },
    CiServer {
        marker: "BITBUCKET_BUILD_NUMBER",
        pull_request: &["BITBUCKET_PR_ID"],
        branch: &["BITBUCKET_BRANCH"],
        commit: "BITBUCKET_COMMIT",
        default_branch: &[],
    },
    CiServer {
        marker: "TRAVIS",
        pull_request: &["TRAVIS_PULL_REQUEST"],
        branch: &["TRAVIS_PULL_REQUEST_BRANCH", "TRAVIS_BRANCH"],
        commit: "TRAVIS_COMMIT",
        default_branch: &[],
    },
    CiServer {
        marker: "DRONE",
        pull_request: &["DRONE_PULL_REQUEST"],
        branch: &["DRONE_SOURCE_BRANCH", "DRONE_BRANCH"],
        commit: "DRONE_COMMIT_SHA",
        default_branch: &["DRONE_REPO_BRANCH"],
    },
];
/// Set by CI servers whose variables name no branch.
const OTHER_MARKERS: [&str; 2] = ["CI", "TEAMCITY_VERSION"];

static CI_JOB: LazyLock<Option<CiJob>> = LazyLock::new(|| CiJob::read(|name| std::env::var(name).ok()));

/// What the environment says of the CI job that starts a run.
#[derive(Debug, Default)]
struct CiJob {
    branch: Option<String>,
    is_pull_request: bool,
    default_branch: Option<String>,
    commit: Option<String>,
}

impl CiJob {
    /// Returns `None` outside CI.
    fn read(lookup: impl Fn(&str) -> Option<String>) -> Option<CiJob> {
        // Some servers write "false" where others leave a variable out.
        let variable =
            |name: &str| lookup(name).filter(|value| !matches!(value.as_str(), "" | "0" | "false"));
        let first_of = |names: &[&str]| names.iter().find_map(|name| variable(name));

        let Some(server) = CI_SERVERS.iter().find(|server| variable(server.marker).is_some()) else {
            return first_of(&OTHER_MARKERS).map(|_| CiJob::default());
        };
        let in_event = || default_branch_in_event(&variable("GITHUB_EVENT_PATH")?);
        Some(CiJob {
            branch: first_of(server.branch).as_deref().and_then(branch_of_reference),
            is_pull_request: first_of(server.pull_request).is_some(),
            default_branch: first_of(server.default_branch).or_else(in_event),
            commit: variable(server.commit).map(|commit| one_line(&commit, MAX_BRANCH_CHARS)),
        })
    }
}

/// The branch that a reference such as `refs/heads/main` or `origin/main` names. A tag names none.
fn branch_of_reference(reference: &str) -> Option<String> {
    if reference.starts_with("refs/tags/") {
        return None;
    }
    let prefixes = ["refs/heads/", "refs/remotes/origin/", "origin/"];
    let branch = prefixes.iter().find_map(|prefix| reference.strip_prefix(prefix));
    Some(branch.unwrap_or(reference).to_owned())
}

/// GitHub Actions has no variable for the default branch, and its checkout does not know it.
fn default_branch_in_event(file: &str) -> Option<String> {
    let reader = std::io::BufReader::new(std::fs::File::open(file).ok()?.take(MAX_EVENT_BYTES));
    let event: serde_json::Value = serde_json::from_reader(reader).ok()?;
    event["repository"]["default_branch"].as_str().map(str::to_owned)
}

/// All that shows where a run comes from.
struct Provenance<'a> {
    job: Option<&'a CiJob>,
    git: &'a Branches,
    /// The project's setting `main-branches`.
    main_branches: Option<&'a [String]>,
    has_service_token: bool,
    /// Whether the process knows its user's name, or has a person's login.
    has_user: bool,
}

impl Provenance<'_> {
    /// The labels for the run's record.
    fn labels(&self) -> BTreeMap<String, String> {
        let mut labels = BTreeMap::new();
        if self.job.is_some() || self.has_service_token {
            labels.insert(STARTER_LABEL.to_owned(), BY_CI.to_owned());
        } else if self.has_user {
            labels.insert(STARTER_LABEL.to_owned(), BY_PERSON.to_owned());
        }

        let in_job = self.job.and_then(|job| job.branch.as_ref());
        let Some(branch) = in_job.or(self.git.checked_out.as_ref()) else { return labels };
        let is_pull_request = self.job.is_some_and(|job| job.is_pull_request);

        // A pull request may come from a fork's branch with a main branch's name, and must not pass for that branch.
        let (name, role) = match (self.is_main(branch), is_pull_request) {
            (true, false) => (branch.clone(), MAIN_ROLE),
            (true, true) => (format!("{branch} (pull request)"), SIDE_ROLE),
            (false, _) => (branch.clone(), SIDE_ROLE),
        };
        labels.insert(BRANCH_LABEL.to_owned(), one_line(&name, MAX_BRANCH_CHARS));
        labels.insert(BRANCH_ROLE_LABEL.to_owned(), role.to_owned());
        labels
    }

    fn is_main(&self, branch: &str) -> bool {
        let in_job = self.job.and_then(|job| job.default_branch.as_ref());
        let is_default =
            in_job.or(self.git.default_of_remote.as_ref()).is_some_and(|default| default == branch);

        let fits = |pattern: &str| glob::Pattern::new(pattern).is_ok_and(|pattern| pattern.matches(branch));
        let is_listed = match self.main_branches {
            Some(patterns) => patterns.iter().any(|pattern| fits(pattern)),
            None => MAIN_BRANCHES.into_iter().any(fits),
        };
        is_default || is_listed
    }
}

/// The labels of a run that this process starts.
pub fn labels(
    client: &client::Client,
    git: &Branches,
    main_branches: Option<&[String]>,
) -> BTreeMap<String, String> {
    let access = client.access();
    let provenance = Provenance {
        job: CI_JOB.as_ref(),
        git,
        main_branches,
        has_service_token: access.has_service_token(),
        has_user: access.token().is_some() || crate::run_record::started_by().is_some(),
    };
    provenance.labels()
}

/// The commit that this process's CI job tests.
pub fn commit_of_ci_job() -> Option<String> {
    CI_JOB.as_ref()?.commit.clone()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn job(variables: &str) -> Option<CiJob> {
        let pairs = BTreeMap::from_iter(variables.split_whitespace().filter_map(|pair| pair.split_once('=')));
        CiJob::read(|name| pairs.get(name).map(|value| (*value).to_owned()))
    }

    fn of_person<'a>(job: Option<&'a CiJob>, git: &'a Branches) -> Provenance<'a> {
        Provenance { job, git, main_branches: None, has_service_token: false, has_user: true }
    }

    /// The branch, its role and the starter, as far as they are known.
    fn shown(provenance: &Provenance) -> String {
        Vec::from_iter(provenance.labels().into_values()).join(", ")
    }

    #[test]
    fn a_detached_checkout_gets_its_branch_from_the_ci_server() {
        for (variables, expected) in [
            ("GITHUB_ACTIONS=true GITHUB_REF=refs/heads/main GITHUB_HEAD_REF=", "main, main, ci"),
            ("GITHUB_ACTIONS=true GITHUB_REF=refs/heads/release/2.1", "release/2.1, main, ci"),
            ("GITHUB_ACTIONS=true GITHUB_REF=refs/pull/7/merge GITHUB_HEAD_REF=fix", "fix, side, ci"),
            ("GITHUB_ACTIONS=true GITHUB_HEAD_REF=main", "main (pull request), side, ci"),
            (
                "GITHUB_ACTIONS=true GITHUB_REF=refs/heads/gh-readonly-queue/main/pr-7-abc",
                "gh-readonly-queue/main/pr-7-abc, side, ci",
            ),
            ("GITHUB_ACTIONS=true GITHUB_REF=refs/tags/v2 GITHUB_REF_NAME=v2", "ci"),
            ("GITLAB_CI=true CI_COMMIT_BRANCH=trunk CI_DEFAULT_BRANCH=trunk", "trunk, main, ci"),
            (
                "GITLAB_CI=true CI_MERGE_REQUEST_IID=7 CI_MERGE_REQUEST_SOURCE_BRANCH_NAME=fix",
                "fix, side, ci",
            ),
            ("JENKINS_URL=u GIT_BRANCH=origin/master", "master, main, ci"),
            ("JENKINS_URL=u BRANCH_NAME=PR-7 CHANGE_ID=7 CHANGE_BRANCH=fix", "fix, side, ci"),
            ("BUILDKITE=true BUILDKITE_BRANCH=main BUILDKITE_PULL_REQUEST=false", "main, main, ci"),
            (
                "TRAVIS=true TRAVIS_BRANCH=main TRAVIS_PULL_REQUEST=7 TRAVIS_PULL_REQUEST_BRANCH=fix",
                "fix, side, ci",
            ),
            ("TF_BUILD=True BUILD_SOURCEBRANCH=refs/heads/main", "main, main, ci"),
            ("CI=1", "ci"),
            ("CI=false GIT_BRANCH=main", "person"),
        ] {
            assert_eq!(
                shown(&of_person(job(variables).as_ref(), &Branches::default())),
                expected,
                "{variables}"
            );
        }
    }

    #[test]
    fn the_main_branches_are_the_remotes_default_and_those_of_the_setting() {
        let setting = ["stable/*".to_owned()];
        for (branch, main_branches, role) in [
            ("trunk", None, "main"),
            ("master", None, "main"),
            ("stable/2", None, "side"),
            ("stable/2", Some(&setting[..]), "main"),
            ("trunk", Some(&setting[..]), "main"),
            ("master", Some(&setting[..]), "side"),
        ] {
            let git = Branches { checked_out: Some(branch.into()), default_of_remote: Some("trunk".into()) };

            let labels = Provenance { main_branches, ..of_person(None, &git) }.labels();

            assert_eq!(labels[BRANCH_ROLE_LABEL], role, "{branch} {main_branches:?}");
        }
    }

    #[test]
    fn github_names_its_default_branch_in_the_event() {
        let event = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&event, r#"{"repository": {"default_branch": "trunk"}}"#).unwrap();

        let job = job(&format!(
            "GITHUB_ACTIONS=true GITHUB_REF_NAME=trunk GITHUB_EVENT_PATH={}",
            event.path().display()
        ));

        assert_eq!(shown(&of_person(job.as_ref(), &Branches::default())), "trunk, main, ci");
    }

    #[test]
    fn a_services_token_is_no_person_and_neither_is_a_process_without_a_user() {
        let git = Branches::default();

        assert_eq!(shown(&Provenance { has_service_token: true, ..of_person(None, &git) }), "ci");
        assert_eq!(shown(&Provenance { has_user: false, ..of_person(None, &git) }), "");
    }
}
