//! Rules for the code that the compiler does not check.
//!
//! A `clippy.toml` applies to a whole crate, so it can only guard one that is pure throughout, as `coordinator/core` is.
//! Other pure modules share their crates with code that reads the clock and does I/O. Each has `PURE` in its module
//! comment; the marker of a `mod.rs` covers its folder.

use serde_json::Value;
use std::path::{Path, PathBuf};
use std::process::Command;

/// What a pure module must not touch, with the reason.
const FORBIDDEN: &[(&str, &str)] = &[
    ("tokio", "its caller decides on which thread and when"),
    ("axum", "it knows nothing of HTTP"),
    ("reqwest", "it asks nobody"),
    ("duckdb", "its effects are values; the store writes them"),
    ("SystemTime::now", "time is an argument, or two nodes would decide differently"),
    ("Instant::now", "time is an argument, or the simulation could not replay it"),
    ("Timestamp::now", "time is an argument, or two nodes would decide differently"),
    ("rand::", "randomness is an argument, or the simulation could not replay it"),
    ("getrandom", "randomness is an argument, or the simulation could not replay it"),
    ("std::fs", "what it needs is an argument"),
    ("std::env", "what it needs is an argument"),
    ("std::process", "its effects are values; its caller carries them out"),
    ("std::thread", "its caller decides on which thread and when"),
];

fn root() -> PathBuf {
    let own = Path::new(env!("CARGO_MANIFEST_DIR"));
    own.parent().expect("testbed lies in the workspace").to_owned()
}

/// The files that git knows or, outside a clone, every file below the root except build folders.
fn files() -> Vec<String> {
    let listed = Command::new("git").args(["ls-files", "-z"]).current_dir(root()).output();
    if let Ok(output) = listed
        && output.status.success()
        && !output.stdout.is_empty()
    {
        let text = String::from_utf8(output.stdout).expect("file names are UTF-8");
        let known = text.split('\0').filter(|name| !name.is_empty()).map(str::to_owned);
        return known.filter(|name| root().join(name).is_file()).collect();
    }
    let mut found = Vec::new();
    let mut folders = vec![root()];
    while let Some(folder) = folders.pop() {
        for entry in std::fs::read_dir(&folder).expect("the folder can be read").flatten() {
            let name = entry.file_name();
            if entry.path().is_dir() {
                if name != "target" && name != "node_modules" && !name.to_string_lossy().starts_with('.') {
                    folders.push(entry.path());
                }
            } else if let Ok(relative) = entry.path().strip_prefix(root()) {
                found.push(relative.to_string_lossy().into_owned());
            }
        }
    }
    found
}

/// A Rust file's lines with their numbers, up to its inline unit tests.
fn code(file: &str) -> Vec<(usize, String)> {
    let text = std::fs::read_to_string(root().join(file)).expect("a listed file can be read");
    let lines: Vec<&str> = text.lines().collect();
    let end = lines
        .windows(2)
        .position(|pair| pair[0] == "#[cfg(test)]" && pair[1].starts_with("mod ") && pair[1].ends_with('{'))
        .unwrap_or(lines.len());
    lines[..end].iter().enumerate().map(|(i, line)| (i + 1, (*line).to_owned())).collect()
}

fn is_test_file(file: &str) -> bool {
    file.contains("/tests/") || file.ends_with("tests.rs") || file.ends_with("_test.rs")
}

/// The files that are marked `PURE`, or lie below a `mod.rs` that is.
fn pure_files() -> Vec<String> {
    let mut sources = files();
    sources.retain(|file| file.ends_with(".rs") && !is_test_file(file));
    let is_marked =
        |file: &&String| code(file).iter().any(|(_, line)| line.starts_with("//!") && line.contains("PURE"));
    let marked: Vec<&str> = sources.iter().filter(is_marked).map(String::as_str).collect();
    let covers = |file: &str, marked: &str| file.starts_with(marked.strip_suffix("mod.rs").unwrap_or(marked));
    sources.iter().filter(|file| marked.iter().any(|marked| covers(file, marked))).cloned().collect()
}

/// Whether the line's code has this word. Comments don't count, nor does `reqwest::Url`, which only parses.
fn uses(line: &str, word: &str) -> bool {
    let code = line.split("//").next().unwrap_or_default().replace("reqwest::Url", "");
    code.match_indices(word).any(|(at, _)| {
        let before = code[..at].chars().next_back();
        !before.is_some_and(|c| c.is_alphanumeric() || c == '_')
    })
}

#[test]
fn pure_modules_touch_nothing_outside() {
    let mut faults = Vec::new();
    for file in pure_files() {
        for (number, line) in code(&file) {
            for (word, why) in FORBIDDEN.iter().filter(|(word, _)| uses(&line, word)) {
                faults.push(format!("{file}:{number}: uses {word}: {why}"));
            }
        }
    }
    assert!(faults.is_empty(), "pure modules must stay pure:\n{}", faults.join("\n"));
}

#[test]
fn the_purity_rule_sees_uses_and_no_comments() {
    assert!(uses("    let now = Instant::now();", "Instant::now"));
    assert!(uses("use tokio::sync::mpsc;", "tokio"));
    assert!(!uses("// tokio is not used here", "tokio"));
    assert!(!uses("let strand::x = 1;", "rand::"));
    let pure = pure_files();
    let is_pure = |file: &str| pure.iter().any(|pure| pure == file);
    assert!(is_pure("triage/src/fault/cause.rs") && is_pure("triage/src/detectors/deadlock.rs"));
    assert!(!is_pure("recovery/src/driver.rs"));
}

/// The files in which a message of another program arrives, or a stored record is loaded.
const PLACES_OF_ARRIVAL: &[&str] = &[
    "holdfast/cli/src/node.rs",
    "holdfast/cli/src/repair/daemon.rs",
    "holdfast/cli_base/src/long_work.rs",
    "holdfast/cli_base/src/verdict.rs",
    "monitor/src/actions/mod.rs",
    "monitor/src/audit_feed.rs",
    "monitor/src/history/incidents.rs",
    "monitor/src/history/reader.rs",
    "monitor/src/last_lines.rs",
    "recovery/src/act/admin.rs",
    "recovery/src/act/outbox/saved.rs",
    "recovery/src/audit/incident_history.rs",
    "recovery/src/observe/mod.rs",
    "recovery/src/observe/recorded_look.rs",
    "triage/src/evidence/cluster_view/absence.rs",
    "triage/src/evidence/cluster_view/daemon_facts.rs",
    "triage/src/evidence/daemon_api.rs",
    "triage/src/evidence/scrape.rs",
    "triage/src/verdict/released.rs",
];

#[test]
fn the_translator_is_called_only_where_messages_arrive() {
    // The testbed has its own module of that name.
    let may_call =
        |file: &&String| file.ends_with(".rs") && !is_test_file(file) && !file.starts_with("testbed/");
    let calls = |file: &&String| code(file).iter().any(|(_, line)| uses(line, "released::"));

    let files = files();
    let mut callers = Vec::from_iter(files.iter().filter(may_call).filter(calls).map(String::as_str));
    callers.sort_unstable();
    assert_eq!(callers, PLACES_OF_ARRIVAL, "code that is downstream reads fields, and no sentences");
}

/// Words that programs up to 0.2.0 look for in what today's programs send or store, and the file that writes them.
/// The tests of `triage/src/evidence/released` pin the sentences that have several parts.
const READ_BY_RELEASES: &[(&str, &[&str])] = &[
    ("coordinator/core/src/machine/keys.rs", &["is reached (setting request_keys)"]),
    ("coordinator/core/src/machine/runs.rs", &["is reached (setting unfinished_runs)"]),
    ("coordinator/core/src/machine/submit.rs", &["the limit of {} (setting unfinished_tasks)"]),
    ("coordinator/http/src/layers/access.rs", &["this cluster requires a token", "know the cluster secret"]),
    ("coordinator/http/src/routes/admin.rs", &["\"`{id}` is still running"]),
    ("coordinator/node/src/node/service.rs", &["{limit} unfinished tasks (setting unfinished_tasks)"]),
    ("coordinator/node/src/raft/damage.rs", &["\"{BACK_UP_FIRST}: ", ". {instruction}\""]),
    (
        "coordinator/node/src/raft/dial.rs",
        &["no cluster secret", "cluster secrets differ", "knows the cluster secret"],
    ),
    ("coordinator/node/src/raft/transport.rs", &[" answers as node {}\""]),
    ("coordinator/services/src/admission.rs", &["{limit} unfinished tasks (setting unfinished_tasks)"]),
    ("coordinator/services/src/config_drift.rs", &["\"{member} {NOT_CONFIGURED}\""]),
    ("coordinator/services/src/history/mod.rs", &["\"an operator gave up missing history\""]),
    ("coordinator/services/src/self_repair/mod.rs", &["\"this node repaired itself\""]),
    ("coordinator/services/src/start_watch.rs", &["\"{} would not start again", ": {why}\""]),
    ("coordinator/src/server.rs", &["api::service::NO_METRICS"]),
    ("coordinator/store/src/lib.rs", &["\"accepting writes\""]),
    ("libs/api/types/src/cluster.rs", &["\"is a member, but not configured\""]),
    ("libs/api/types/src/service.rs", &["\"no metrics are served\"", "\"Take a backup first\""]),
    ("libs/api/types/src/witness.rs", &[" with its old data, where it is deployed: `"]),
    ("libs/api/types/src/worker.rs", &["\"no worker is running\""]),
    (
        "libs/tokens/src/lib.rs",
        &["the token has expired", "the token is not signed with this cluster's secret"],
    ),
    ("monitor/src/incidents/ending.rs", &["\"not repaired: "]),
    (
        "libs/api/types/src/repair_orders/released_form/shares.rs",
        &["\" (until \"", "\"%Y-%m-%d %H:%M:%S UTC)\"", "\"; and by \""],
    ),
];

#[test]
fn the_words_that_released_programs_look_for_are_still_written() {
    for (file, phrases) in READ_BY_RELEASES {
        let lines = code(file);
        for phrase in *phrases {
            let is_written =
                lines.iter().any(|(_, line)| line.contains(phrase) && !line.trim_start().starts_with("//"));
            assert!(is_written, "{file} must keep writing {phrase}, because released programs read it");
        }
    }
}

#[test]
fn dependencies_point_down_the_layout() {
    // The node contains the command, for `coordinator worker` and its siblings. Nothing points back.
    let allowed = [
        ("holdfast", &["holdfast", "libs", "triage"][..]),
        ("triage", &["libs", "triage"]),
        ("libs", &["libs"]),
    ];
    let mut cargo = Command::new(env!("CARGO"));
    cargo.args(["metadata", "--no-deps", "--format-version", "1"]).current_dir(root());
    let workspace: Value = serde_json::from_str(&testbed::process::run(&mut cargo).unwrap()).unwrap();
    let lies_in = |path: &Value, folder: &str| {
        path.as_str().is_some_and(|path| Path::new(path).starts_with(root().join(folder)))
    };
    for (folder, below) in allowed {
        let mut packages = workspace["packages"].as_array().unwrap().clone();
        packages.retain(|package| lies_in(&package["manifest_path"], folder));
        assert!(!packages.is_empty(), "{folder}/ has no crate");
        for package in packages {
            for path in package["dependencies"].as_array().unwrap().iter().filter_map(|d| d.get("path")) {
                let name = &package["name"];
                assert!(below.iter().any(|to| lies_in(path, to)), "{name} in {folder}/ depends on {path}");
            }
        }
    }
}

#[test]
fn every_file_of_these_tests_is_a_module() {
    let declared = include_str!("main.rs");
    let files = files();
    let modules = files.iter().filter_map(|file| file.strip_prefix("testbed/tests/it/")?.strip_suffix(".rs"));
    for module in modules.filter(|module| *module != "main" && !module.contains('/')) {
        assert!(
            declared.contains(&format!("mod {module};")),
            "main.rs lacks `mod {module};`, so its tests don't run"
        );
    }
}

/// Whether the line logs a warning or an error without saying if the trouble lasts.
fn logs_unsorted(line: &str) -> bool {
    ["warn!", "error!", "event!"].iter().any(|name| uses(line, name))
}

#[test]
fn every_warning_is_a_passing_event_or_a_condition() {
    assert!(logs_unsorted("tracing::warn!(") && logs_unsorted("error!(") && !logs_unsorted("passing!(warn,"));
    let files = files();
    let rules = files.iter().filter(|file| file.starts_with("alerts/rules/"));
    let alerts: String = rules.map(|file| std::fs::read_to_string(root().join(file)).unwrap()).collect();
    let causes = std::fs::read_to_string(root().join("triage/src/fault/cause.rs")).unwrap();
    let is_known = |name: &str| {
        causes.contains(&format!("name: \"{name}\",")) || alerts.contains(&format!("alert: {name}\n"))
    };
    let is_exempt = |file: &str| {
        is_test_file(file) || file.starts_with("testbed/") || file == "libs/program/src/condition.rs"
    };
    let mut faults = Vec::new();
    for file in files.iter().filter(|file| file.ends_with(".rs") && !is_exempt(file)) {
        let lines = code(file);
        for (number, _) in lines.iter().filter(|(_, line)| logs_unsorted(line)) {
            faults.push(format!("{file}:{number}: raise a condition, or use passing! or diagnosed!"));
        }
        let text: String = lines.into_iter().map(|(_, line)| line).collect();
        let names = text.split("diagnosed!(").skip(1).filter_map(|call| call.split('"').nth(1));
        faults.extend(
            names.filter(|name| !is_known(name)).map(|name| format!("{file}: {name} is no cause or alert")),
        );
        for call in text.split("passing!(").skip(1).filter_map(|call| call.split('"').nth(1)) {
            if ["retrying", "still trying", "waiting for", "refusing"].iter().any(|word| call.contains(word))
            {
                faults.push(format!("{file}: \"{call}\" lasts, so it is a condition"));
            }
        }
    }
    assert!(faults.is_empty(), "see libs/program/src/condition.rs:\n{}", faults.join("\n"));
}

#[test]
fn the_manual_lists_every_condition() {
    let manual = std::fs::read_to_string(root().join("docs/causes.md")).unwrap();
    for name in program::condition::Reason::ALL.iter().map(|reason| reason.as_str()) {
        assert!(manual.contains(&format!("`{name}`")), "docs/causes.md lacks the reason {name}");
    }
}

/// The text between the parentheses of a call, without its string literals. `rest` begins after the opening parenthesis.
fn arguments_of_call(rest: &str) -> String {
    let mut arguments = String::new();
    let mut depth = 1;
    let mut is_in_string = false;
    let mut characters = rest.chars();
    while let Some(character) = characters.next() {
        match character {
            '\\' if is_in_string => _ = characters.next(),
            '"' => is_in_string = !is_in_string,
            _ if is_in_string => {}
            '(' => depth += 1,
            ')' if depth == 1 => break,
            ')' => depth -= 1,
            _ => {}
        }
        if !is_in_string {
            arguments.push(character);
        }
    }
    arguments
}

/// A log macro evaluates its arguments only if its level is on. A `?` among them would drop the error at a quieter level.
#[test]
fn no_error_is_returned_from_inside_a_log_line() {
    let macros = ["trace!(", "debug!(", "info!(", "warn!(", "error!(", "passing!(", "diagnosed!("];
    // In `?field`, the question mark only selects the debug format.
    let has_try_operator = |arguments: &str| {
        let mut pairs = arguments.chars().zip(arguments.chars().skip(1));
        pairs.any(|(before, next)| next == '?' && (before.is_alphanumeric() || before == ')'))
    };

    let mut found = Vec::new();
    for file in files().iter().filter(|file| file.ends_with(".rs") && !is_test_file(file)) {
        let text = Vec::from_iter(code(file).into_iter().map(|(_, line)| line)).join("\n");
        for (at, name) in macros.iter().flat_map(|name| text.match_indices(name)) {
            if has_try_operator(&arguments_of_call(&text[at + name.len()..])) {
                found.push(format!("{file}:{}", text[..at].lines().count()));
            }
        }
    }
    assert!(found.is_empty(), "evaluate the `?` before the log line in: {found:?}");
}

/// The stages of `triage`, in the order in which data flows through them, each with what the crate's root re-exports of it.
const STAGES: &[(&str, &[&str])] = &[
    ("fault", &["Cause", "Detail", "FaultKind", "Finding", "Severity"]),
    (
        "evidence",
        &["ClusterView", "Memory", "NodeReport", "NodeState", "NodeView", "ScrapeFailure", "Scraper"],
    ),
    ("detectors", &[]),
    ("diagnosis", &[]),
    ("ledger", &[]),
    ("changes", &[]),
    ("account", &["Incident", "diagnose", "diagnose_on_host"]),
    ("protection", &[]),
    ("verdict", &[]),
    ("observer.rs", &["observer", "Observer"]),
];

#[test]
fn each_stage_of_triage_uses_only_earlier_ones() {
    let files = files();
    let mut back_edges = Vec::new();

    for (position, (stage, _)) in STAGES.iter().enumerate() {
        let folder = format!("triage/src/{stage}");
        let sources =
            Vec::from_iter(files.iter().filter(|file| file.starts_with(&folder) && !is_test_file(file)));
        assert!(!sources.is_empty(), "{folder} is gone");

        let later = STAGES[position + 1..].iter().flat_map(|(stage, exports)| exports.iter().chain([stage]));
        let later_names = Vec::from_iter(later.copied());
        for file in sources {
            for (number, line) in code(file) {
                // The first name of a path, or all names in `crate::{…}`.
                let names = line.split("//").next().unwrap().split("crate::").skip(1).flat_map(|path| {
                    match path.strip_prefix('{') {
                        Some(list) => Vec::from_iter(list.split(|c: char| !c.is_alphanumeric() && c != '_')),
                        None => Vec::from_iter(path.split(|c: char| !c.is_alphanumeric() && c != '_').next()),
                    }
                });
                let later_ones = names.filter(|name| later_names.contains(name));
                back_edges.extend(later_ones.map(|name| format!("{file}:{number} uses {name}")));
            }
        }
    }
    assert!(back_edges.is_empty(), "move the shared code to the earlier stage:\n{}", back_edges.join("\n"));
}
