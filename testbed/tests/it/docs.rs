//! The documents: their links lead somewhere, and the commands, files and configs that they name exist.
//!
//! Blocks that are marked `sh run` are run as well, by `guide.rs`, which has a cluster for it. `samples.rs` checks
//! the output in `console` blocks.

use pulldown_cmark::{CodeBlockKind, Event, Options, Parser, Tag, TagEnd};
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::process::Command;
use testbed::binaries::Binaries;

/// A page: where it is, and what of it can be wrong.
#[derive(Default)]
struct Page {
    path: PathBuf,
    anchors: BTreeSet<String>,
    links: Vec<String>,
    words: Vec<String>,
    /// Blocks of code with their language.
    blocks: Vec<(String, String)>,
}

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap().to_owned()
}

fn pages() -> Vec<Page> {
    let mut paths: Vec<PathBuf> =
        ["README.md", "CONTRIBUTING.md", "dashboards/README.md"].map(Into::into).into();
    for entry in std::fs::read_dir(root().join("docs")).unwrap() {
        let name = entry.unwrap().file_name();
        if Path::new(&name).extension().is_some_and(|kind| kind == "md") {
            paths.push(Path::new("docs").join(name));
        }
    }
    paths.into_iter().map(read).collect()
}

fn read(path: PathBuf) -> Page {
    let text = std::fs::read_to_string(root().join(&path)).unwrap();
    let mut page = Page { path, ..Page::default() };
    let mut heading: Option<String> = None;
    let mut block: Option<(String, String)> = None;
    for event in Parser::new_ext(&text, Options::ENABLE_TABLES) {
        match event {
            Event::Start(Tag::Heading { .. }) => heading = Some(String::new()),
            Event::End(TagEnd::Heading(_)) => {
                page.anchors.insert(anchor(&heading.take().unwrap()));
            }
            Event::Start(Tag::Link { dest_url, .. } | Tag::Image { dest_url, .. }) => {
                page.links.push(dest_url.into_string());
            }
            Event::Start(Tag::CodeBlock(CodeBlockKind::Fenced(kind))) => {
                block = Some((kind.split(' ').next().unwrap_or_default().to_owned(), String::new()));
            }
            Event::End(TagEnd::CodeBlock) => page.blocks.extend(block.take()),
            Event::Text(text) | Event::Code(text) if heading.is_some() => {
                heading.as_mut().unwrap().push_str(&text);
            }
            Event::Text(text) => {
                if let Some((_, code)) = &mut block {
                    code.push_str(&text);
                }
            }
            Event::Code(text) => page.words.push(text.into_string()),
            _ => {}
        }
    }
    page
}

/// The id of a heading, as GitHub and mdBook make it.
fn anchor(heading: &str) -> String {
    let kept = heading.chars().filter(|c| c.is_alphanumeric() || " -_".contains(*c));
    kept.collect::<String>().to_lowercase().replace(' ', "-")
}

#[test]
fn every_link_leads_somewhere_and_every_page_is_in_the_book() {
    let pages = pages();
    let anchors: BTreeMap<PathBuf, &BTreeSet<String>> =
        pages.iter().map(|page| (root().join(&page.path).canonicalize().unwrap(), &page.anchors)).collect();
    let docs = root().join("docs").canonicalize().unwrap();
    let mut wrong = Vec::new();
    let mut contents = BTreeSet::new();
    for page in &pages {
        let here = root().join(&page.path);
        for link in page.links.iter().filter(|link| !link.contains("://")) {
            let (file, part) = link.split_once('#').unwrap_or((link, ""));
            let target = if file.is_empty() { here.clone() } else { here.parent().unwrap().join(file) };
            let Ok(target) = target.canonicalize() else {
                wrong.push(format!("{}: {link} is not there", page.path.display()));
                continue;
            };
            if page.path.starts_with("docs") && !target.starts_with(&docs) {
                wrong.push(format!(
                    "{}: {link} leads out of the book; name the file instead",
                    page.path.display()
                ));
            }
            if !part.is_empty() && !anchors.get(&target).is_some_and(|all| all.contains(part)) {
                wrong.push(format!("{}: {link} names no heading", page.path.display()));
            }
            if page.path.ends_with("SUMMARY.md") {
                contents.insert(target);
            }
        }
    }
    for page in &pages {
        let path = root().join(&page.path).canonicalize().unwrap();
        if path.starts_with(&docs) && !page.path.ends_with("SUMMARY.md") && !contents.contains(&path) {
            wrong.push(format!("{} is missing in docs/SUMMARY.md", page.path.display()));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn every_link_that_a_release_contains_still_leads_to_its_section() {
    let list = include_str!("../compatibility/manual_links.txt");
    let links = list.lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
    let pages = pages();

    let is_there = |link: &str| {
        let (file, heading) = link.split_once('#').unwrap_or((link, ""));
        let page = pages.iter().find(|page| page.path == Path::new("docs").join(file));
        page.is_some_and(|page| heading.is_empty() || page.anchors.contains(heading))
    };
    let broken: Vec<&str> = links.filter(|link| !is_there(link)).collect();
    assert!(broken.is_empty(), "released alerts and messages link to these, so keep them: {broken:?}");
}

#[test]
fn every_file_that_the_documents_name_exists() {
    let folders: BTreeSet<String> = std::fs::read_dir(root())
        .unwrap()
        .map(|entry| entry.unwrap())
        .filter(|entry| entry.path().is_dir())
        .map(|entry| entry.file_name().into_string().unwrap())
        .filter(|name| !name.starts_with('.') && name != "target")
        .collect();
    let mut wrong = Vec::new();
    for page in pages() {
        for word in &page.words {
            let is_path = word.split_once('/').is_some_and(|(first, _)| folders.contains(first));
            let is_plain = word.chars().all(|c| c.is_alphanumeric() || "/._-@".contains(c));
            let is_label_or_annotation = word == api::worker::ONLY_LABEL || word == "holdfast/replicas";
            if is_path && is_plain && !is_label_or_annotation && !root().join(word).exists() {
                wrong.push(format!("{}: {word}", page.path.display()));
            }
        }
    }
    assert!(wrong.is_empty(), "files that are not there:\n{}", wrong.join("\n"));
}

const PROGRAMS: [&str; 4] = ["coordinator", "holdfast", "monitor", "recovery"];
/// Where the options of `holdfast test` end: at a runner, at `python -m pytest`, or at arguments for the settings' runner.
const RUNNER_STARTS: [&str; 6] = ["pytest", "cargo", "nextest", "command", "python", "--"];

/// Every call of one of our programs, and every `./dev`, is understood up to its last option: `--help` after
/// the others is answered only if these are right.
#[test]
fn every_command_in_the_documents_is_understood() {
    let mut calls: BTreeMap<Vec<String>, String> = BTreeMap::new();
    for page in pages() {
        let shell = page.blocks.iter().filter(|(kind, _)| kind == "sh").map(|(_, code)| code);
        for code in shell.chain(&page.words) {
            for call in calls_in(code) {
                calls.entry(call).or_insert_with(|| page.path.display().to_string());
            }
        }
    }
    assert!(calls.len() > 50, "only {} commands were found", calls.len());
    let programs = Binaries::find().unwrap();
    let help = Command::new(root().join("dev")).arg("help").output().unwrap();
    let help = String::from_utf8(help.stdout).unwrap();
    let clients = Command::new(programs.path("holdfast").unwrap()).arg("--help").output().unwrap();
    let clients = String::from_utf8(clients.stdout).unwrap();
    let mut wrong = Vec::new();
    for (call, page) in calls {
        if call[0] == "./dev" {
            let command = call[1..].iter().take_while(|word| !word.starts_with('-')).take(2);
            let command = command.cloned().collect::<Vec<_>>().join(" ");
            if !help.contains(&format!("\n  {command} ")) {
                wrong.push(format!("{page}: ./dev {command}"));
            }
            continue;
        }
        let mut arguments = call[1..].to_vec();
        // What follows a runner's name is the runner's.
        let runner = arguments.iter().position(|word| RUNNER_STARTS.contains(&word.as_str()));
        let end = runner.filter(|_| arguments[0] == "test").unwrap_or(arguments.len());
        arguments.truncate(end);
        arguments.push("--help".into());
        // The commands that both have are the same, and the client starts faster.
        let is_client = call[0] == "coordinator" && clients.contains(&format!("\n  {} ", call[1]));
        let program = PROGRAMS.into_iter().find(|name| *name == call[0]).filter(|_| !is_client);
        let program = program.unwrap_or("holdfast");
        let run = Command::new(programs.path(program).unwrap()).args(&arguments).output().unwrap();
        if !run.status.success() {
            let said = String::from_utf8_lossy(&run.stderr).lines().next().unwrap_or_default().to_owned();
            wrong.push(format!("{page}: {}: {said}", call.join(" ")));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

/// The calls in a piece of shell, each as its words. A placeholder gets a value that fits.
fn calls_in(code: &str) -> Vec<Vec<String>> {
    let code = code.replace("\\\n", " ").replace("\"$(", " ; ").replace("$(", " ; ").replace(')', " ; ");
    let mut calls: Vec<Vec<String>> = Vec::new();
    for line in code.lines() {
        let mut call: Option<Vec<String>> = None;
        let mut at_start = true;
        let mut is_compose = false;
        let mut names_service = false;
        for word in words(line) {
            let is_operator = ["|", "||", "&&", ";", "&", ">", ">>", "<"].contains(&word.as_str());
            if is_operator || word.starts_with('#') || word.contains('…') {
                calls.extend(call.take());
                at_start = is_operator;
                if !is_operator {
                    break;
                }
            } else if let Some(call) = &mut call {
                call.push(match word.as_str() {
                    "N" => "1".into(),
                    _ if word.starts_with('$') => "host:1".into(),
                    _ => word,
                });
            } else if names_service {
                // In `docker compose exec SERVICE COMMAND`, a service may have the name of a program.
                names_service = word.starts_with('-');
            } else if at_start && (PROGRAMS.contains(&word.as_str()) || word == "./dev") {
                call = Some(vec![word]);
            } else {
                // These precede a command; so do variables that are set for it.
                at_start = ["exec", "sudo", "--"].contains(&word.as_str()) || at_start && word.contains('=');
                is_compose |= word == "compose";
                names_service = is_compose && word == "exec";
            }
        }
        calls.extend(call);
    }
    calls.retain(|call| call.len() > 1);
    calls
}

/// The words of a line, without the quotes around them.
fn words(line: &str) -> Vec<String> {
    let (mut words, mut word, mut quote) = (Vec::new(), None::<String>, None);
    for c in line.chars() {
        match quote {
            Some(open) if c == open => quote = None,
            None if c == '\'' || c == '"' => {
                quote = Some(c);
                word.get_or_insert_default();
            }
            None if c.is_whitespace() => words.extend(word.take()),
            None if c == ';' => {
                words.extend(word.take());
                words.push(";".into());
            }
            _ => word.get_or_insert_default().push(c),
        }
    }
    words.extend(word);
    words
}

#[test]
fn every_config_in_the_documents_has_known_keys() {
    let folder = tempfile::tempdir().unwrap();
    let programs = Binaries::find().unwrap();
    let mut configs = 0;
    for page in pages() {
        for (_, code) in page.blocks.iter().filter(|(kind, _)| kind == "json") {
            let program = if code.contains("\"node_id\"") {
                "coordinator"
            } else if code.contains("\"recovery_dir\"") {
                "recovery"
            } else {
                continue;
            };
            configs += 1;
            let path = folder.path().join("config.json");
            std::fs::write(&path, code).unwrap();
            let run = Command::new(programs.path(program).unwrap())
                .args(["--check-config", "--config"])
                .arg(&path)
                .output()
                .unwrap();
            let said = String::from_utf8_lossy(&run.stderr);
            let is_right = !said.contains("unknown key") && !said.contains("not valid JSON");
            assert!(is_right, "{}: {said}", page.path.display());
        }
    }
    assert!(configs > 2, "only {configs} configs were found");
}
