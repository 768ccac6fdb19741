//! Prepares a run on the client: lists the entries with `--list`, and finds the folders that the workers need.

use super::names::relative_name;
use super::options::{Options, TESTS};
use crate::outcomes::shortened_name;
use crate::{ListError, ListRequest, ListedTest, Listing, Needs, command_list, versions};
use std::collections::HashSet;
use std::path::Path;
use std::process::Command;
use trees::{Role, Root, Rules, Selection};

/// Options that only print information, and so would always pass as a test. They are refused as test names even after
/// `--`, because npm, cargo and gotestsum pass the words after `--` on as options.
const INFO_OPTIONS: [&str; 7] = ["--version", "-version", "-V", "--help", "-help", "-h", "--list"];

/// Runs the command of `--list`, and returns one entry for each line that it prints.
pub fn list(shell: &Path, arguments: &[String], cwd: &Path) -> Result<Listing, ListError> {
    let options = Options::parse(arguments).map_err(ListError::Usage)?;
    let lines = command_list::lines(Command::new(shell).current_dir(cwd), &options.list)?;
    let lines = without_project_names(lines, cwd);
    let cwd = cwd.display().to_string();
    let listed = |entry: String| ListedTest { test: relative_name(&entry, &cwd).to_owned(), place: entry };
    let tests: Vec<ListedTest> = lines.into_iter().map(listed).collect();

    // A name that begins with a dash is safe only if `--run` has `--` before every `{tests}`. To check that,
    // remove each ` -- {tests}`, and see whether a `{tests}` is left.
    let ends_options = !options.run.replace(&format!(" -- {TESTS}"), "").contains(TESTS);
    let is_option = |name: &str| INFO_OPTIONS.contains(&name) || (name.starts_with('-') && !ends_options);
    if let Some(option) = tests.iter().find(|listed| is_option(&listed.place)) {
        return Err(ListError::Usage(format!(
            "--list names the test {:?}, which --run would take for an option: list it with ./ in front",
            shortened_name(&option.place)
        )));
    }

    let outputs =
        options.reports.iter().map(|pattern| Path::new(&cwd).join(pattern).components().collect()).collect();
    let runs_files_alone = is_node_test(&options.run);
    let mut listing = Listing { tests, outputs, runs_files_alone, ..Listing::default() };
    if is_serial_vitest(&options.run, Path::new(&cwd)) {
        listing.make_serial();
    }
    listing.warnings.extend(warn_of_coverage_minimum(&options.run, Path::new(&cwd)));
    Ok(listing)
}

/// With `projects`, Vitest lists `[unit] a.test.js` for each project that has the file, but takes only `a.test.js`, which
/// then runs in all of them.
fn without_project_names(lines: Vec<String>, cwd: &Path) -> Vec<String> {
    let mut files = HashSet::new();
    let entry = |line: String| match line.strip_prefix('[').and_then(|rest| rest.split_once("] ")) {
        Some((_project, file)) if cwd.join(file).is_file() && !cwd.join(&line).exists() => {
            files.insert(file.to_owned()).then(|| file.to_owned())
        }
        _ => Some(line),
    };
    lines.into_iter().filter_map(entry).collect()
}

/// The `node_modules` folders of the project, without the caches that tools keep in them, and the versions of the
/// programs that `--run` starts.
pub fn needs(request: &ListRequest, project: &Path, rules: &Rules) -> Needs {
    let mut needs = Needs::default();
    for folder in trees::project::node_modules_in(project, rules) {
        needs
            .exclude
            .extend([".cache", ".vite*"].map(|cache| format!("{}/{cache}", Rules::literal(&folder))));
        needs.roots.push(Root::new(folder, Role::Environment, Selection::Everything));
    }

    // A wrapper such as `make test` hides what it starts, but a project with `node_modules` needs Node.js.
    let run = Options::parse(&request.arguments).unwrap_or_default().run;
    needs.environment.versions = versions::on_client(request, &run);
    if needs.environment.versions.is_empty() && !needs.roots.is_empty() {
        needs.environment.versions = versions::on_client(request, "node");
    }
    needs
}

/// Whether the command starts Node's own test runner, whose reports name no files in Node 20. It starts a process for
/// each file anyway, so a batch for each costs little.
fn is_node_test(run: &str) -> bool {
    let is_node = |word: &str| ["node", "nodejs", "tsx"].iter().any(|name| Path::new(word).ends_with(name));
    run.split_whitespace().skip_while(|word| !is_node(word)).any(|word| word == "--test")
}

/// Whether the command line or Vitest's configuration file turns `fileParallelism` off.
fn is_serial_vitest(run: &str, cwd: &Path) -> bool {
    let settings = squeezed(run) + &squeezed_files(cwd, "vite*.config.*");
    ["nofileparallelism", "fileparallelism=false", "fileparallelism:false"]
        .iter()
        .any(|it| settings.contains(it))
}

/// Jest and Vitest compare each process's coverage with the project's minimum, which a part of the suite seldom reaches.
fn warn_of_coverage_minimum(run: &str, cwd: &Path) -> Option<String> {
    let has_word =
        |words: &[&str]| run.split_whitespace().any(|word| words.iter().any(|it| word.starts_with(it)));
    if has_word(&["--no-coverage", "--coverage=false", "--coverage.enabled=false", "--coverageThreshold"]) {
        return None;
    }

    let package = squeezed_files(cwd, "package.json");
    let jest = squeezed_files(cwd, "jest.config.*") + &package;
    let vitest = squeezed_files(cwd, "vite*.config.*");
    let is_asked_for = has_word(&["--coverage", "--collectCoverage"])
        || (has_word(&["npm", "pnpm", "yarn"]) && package.contains("test:jestcoverage"));

    let setting =
        if jest.contains("coveragethreshold:") && (is_asked_for || jest.contains("collectcoverage:true")) {
            "Jest checks coverageThreshold"
        } else if vitest.contains("thresholds:") && (is_asked_for || vitest.contains("enabled:true")) {
            "Vitest checks coverage.thresholds"
        } else {
            return None;
        };
    Some(format!(
        "{setting} against each batch, which has only a part of the tests: add --no-coverage to --run, and check the coverage in a plain run"
    ))
}

/// The text without what its formats differ in, so that one search finds a setting in any of them.
fn squeezed(text: &str) -> String {
    text.to_lowercase().replace([' ', '-', '"', '\''], "")
}

fn squeezed_files(folder: &Path, pattern: &str) -> String {
    let pattern = format!("{}/{pattern}", glob::Pattern::escape(&folder.to_string_lossy()));
    let files = glob::glob(&pattern).into_iter().flatten().flatten();
    files.map(|file| squeezed(&std::fs::read_to_string(file).unwrap_or_default())).collect()
}
