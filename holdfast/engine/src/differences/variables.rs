//! Finds the variables of this shell that the tests may need.

use super::{Difference, relative_to};
use runners::{Runner, VariableReads};
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use trees::Snapshot;

/// The variables of the user's shell that every batch gets, because runners find, build and judge code by them.
/// `TRACESTATE` goes with the `TRACEPARENT` that a worker sets.
pub const ALWAYS_PASSED: [&str; 16] = [
    "CI",
    "PATH",
    "PYTHONPATH",
    "PYTHONWARNINGS",
    "PYTHONDEVMODE",
    "PYTEST_ADDOPTS",
    "PYTEST_PLUGINS",
    "PYTEST_DISABLE_PLUGIN_AUTOLOAD",
    "PYTEST_TIMEOUT",
    "GOFLAGS",
    "NODE_PATH",
    "CARGO_TARGET_DIR",
    "RUSTFLAGS",
    "NEXTEST_PROFILE",
    "NEXTEST_TEST_THREADS",
    otlp::context::TRACESTATE_VARIABLE,
];

/// Patterns of the variables that describe a machine or a terminal, so that a worker rightly has its own.
const OF_THE_MACHINE: &str = "_ HOME USER USERNAME LOGNAME HOSTNAME MAIL SHELL SHLVL PWD OLDPWD PS1 TMP TEMP TMPDIR XDG_* \
    LANG LANGUAGE LC_* TERM TERM_* TERMINFO* COLORTERM COLUMNS LINES NO_COLOR FORCE_COLOR CLICOLOR* PY_COLORS LS_COLORS TMUX* \
    EDITOR VISUAL PAGER LESS* WAYLAND_DISPLAY DBUS_* SSH_* VSCODE_* HTTP_PROXY HTTPS_PROXY ALL_PROXY NO_PROXY *_proxy \
    *SSL_CERT_FILE SSL_CERT_DIR *_CA_BUNDLE *_CA_CERTS LD_LIBRARY_PATH VIRTUAL_ENV* CONDA_* PYENV_* PIP_* UV UV_* NVM_* npm_* \
    CARGO CARGO_* RUSTUP_* RUST_BACKTRACE GOPATH GOROOT JAVA_HOME PYTHONUNBUFFERED PYTHONDONTWRITEBYTECODE PYTHONPYCACHEPREFIX \
    PYTEST_XDIST_* HOLDFAST_* TRACEPARENT";

/// Why a variable may matter.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Evidence {
    /// The tests, or a library of theirs, looked it up.
    Read,
    InFailure,
    InFile(PathBuf),
    /// The interpreter or a common library reads it, where neither a watch nor a search sees that.
    Implicit,
}

impl Evidence {
    pub fn describe(&self, cwd: &Path) -> String {
        match self {
            Evidence::Read => "the tests read it".to_owned(),
            Evidence::InFailure => "a failure names it".to_owned(),
            Evidence::InFile(file) => format!("{} names it", relative_to(cwd, file).display()),
            Evidence::Implicit => "the runtime or a library may read it".to_owned(),
        }
    }
}

/// Returns the names in this shell that are neither `decided` nor passed anyway, and that don't describe the machine.
pub fn undecided(decided: &[String]) -> BTreeSet<String> {
    let patterns =
        OF_THE_MACHINE.split_whitespace().chain(ALWAYS_PASSED).chain(decided.iter().map(String::as_str));
    let patterns = Vec::from_iter(patterns.flat_map(glob::Pattern::new));

    let names = std::env::vars_os().filter_map(|(name, _)| name.into_string().ok());
    names.filter(|name| !patterns.iter().any(|pattern| pattern.matches(name))).collect()
}

/// Returns a difference for each of the `undecided` variables that the suite may use.
///
/// `in_failures` are the names that failures mention. If `reads` is incomplete, the project's code is searched too.
pub fn of(
    undecided: &BTreeSet<String>,
    runner: Option<Runner>,
    reads: &VariableReads,
    in_failures: &BTreeSet<String>,
    snapshot: &Snapshot,
) -> Vec<Difference> {
    let mut in_files = BTreeMap::new();
    if reads.is_incomplete {
        in_files = snapshot.find_words(undecided, trees::default_cache_folder().as_deref());
    }

    let mut differences = Vec::new();
    for name in undecided {
        let evidence = if reads.names.contains(name) {
            Evidence::Read
        } else if in_failures.contains(name) {
            Evidence::InFailure
        } else if let Some(file) = in_files.remove(name) {
            Evidence::InFile(file)
        } else if is_read_implicitly(name, runner) {
            Evidence::Implicit
        } else {
            continue;
        };
        differences.push(Difference::Variable { name: name.clone(), evidence });
    }
    differences
}

fn is_read_implicitly(name: &str, runner: Option<Runner>) -> bool {
    let of_any_runner = ["TZ", "PGHOST", "PGPORT", "PGUSER", "PGPASSWORD", "PGDATABASE"];
    let of_this_runner: &[&str] = match runner {
        Some(Runner::Pytest) => {
            &["PYTHONOPTIMIZE", "PYTHONUTF8", "PYTHONSAFEPATH", "PYTHONWARNDEFAULTENCODING"]
        }
        Some(Runner::Cargo | Runner::Nextest) => {
            &["DATABASE_URL", "INSTA_UPDATE", "PROPTEST_CASES", "RUST_MIN_STACK"]
        }
        Some(Runner::Command) => &[
            "DATABASE_URL",
            "NODE_ENV",
            "NODE_OPTIONS",
            "PLAYWRIGHT_BROWSERS_PATH",
            "CGO_ENABLED",
            "GODEBUG",
            "RAILS_ENV",
        ],
        None => &[],
    };
    of_any_runner.contains(&name) || of_this_runner.contains(&name)
}
