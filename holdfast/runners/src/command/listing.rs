//! Prepares a run on the client: lists the entries with `--list`, and finds the folders that the workers need.

use super::names::relative_name;
use super::options::{Options, TESTS};
use crate::outcomes::shortened_name;
use crate::{ListError, ListRequest, ListedTest, Listing, Needs, command_list, versions};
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
    Ok(listing)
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
    let turns_off = |text: &str| {
        let text = text.to_lowercase().replace([' ', '-', '"', '\''], "");
        ["nofileparallelism", "fileparallelism=false", "fileparallelism:false"]
            .iter()
            .any(|it| text.contains(it))
    };
    let pattern = format!("{}/vite*.config.*", glob::Pattern::escape(&cwd.to_string_lossy()));
    let mut configs = glob::glob(&pattern).into_iter().flatten().flatten();
    turns_off(run) || configs.any(|file| std::fs::read_to_string(file).is_ok_and(|text| turns_off(&text)))
}
