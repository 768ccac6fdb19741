//! Lets a worker run nextest on the client's test programs, without a toolchain.
//!
//! nextest needs cargo only to build the programs and to describe the workspace. If it gets the results of both steps
//! as files, it runs without cargo. Those files and nextest itself are put into the target folder, and are sent to the
//! workers with the programs.

use super::{ask, without};
use crate::built::{self, Built, OWN_FOLDER};
use crate::needs::{Environment, Needs, Prebuilt, glibc_version};
use crate::nextest_config::option;
use crate::{ListRequest, program};
use serde_json::Value;
use std::io;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

const NEXTEST: &str = "cargo-nextest";
/// Options that say what cargo builds, with their number of values. nextest refuses them when nothing is built.
const BUILD_OPTIONS: [(&str, usize); 38] = [
    ("-p", 1),
    ("--package", 1),
    ("--workspace", 0),
    ("--exclude", 1),
    ("--all", 0),
    ("--lib", 0),
    ("--bin", 1),
    ("--bins", 0),
    ("--example", 1),
    ("--examples", 0),
    ("--test", 1),
    ("--tests", 0),
    ("--bench", 1),
    ("--benches", 0),
    ("--all-targets", 0),
    ("-F", 1),
    ("--features", 1),
    ("--all-features", 0),
    ("--no-default-features", 0),
    ("--build-jobs", 1),
    ("-r", 0),
    ("--release", 0),
    ("--cargo-profile", 1),
    ("--target", 1),
    ("--target-dir", 1),
    ("--unit-graph", 0),
    ("--timings", 0),
    ("--frozen", 0),
    ("--locked", 0),
    ("--offline", 0),
    ("--cargo-quiet", 0),
    ("--cargo-verbose", 0),
    ("--cargo-message-format", 1),
    ("--ignore-rust-version", 0),
    ("--future-incompat-report", 0),
    ("--manifest-path", 1),
    ("--config", 1),
    ("-Z", 1),
];

/// Returns what a worker needs: the programs that were built for `request`, nextest itself, and the two metadata files.
pub fn needs(request: &ListRequest) -> io::Result<Needs> {
    let subcommand = ["list", "--list-type=binaries-only", "--message-format=json", "--cargo-quiet"];
    let arguments = without(&request.arguments, &[("-E", 1), ("--filterset", 1), ("--cargo-quiet", 0)]);
    let binaries_text = ask(request, &subcommand, &arguments).map_err(io::Error::other)?;
    let binaries: Value = serde_json::from_str(&binaries_text)?;
    let build = &binaries["rust-build-meta"];
    let target = path_of(&build["target-directory"]).ok_or_else(|| io::Error::other("no target folder"))?;

    let platform = build["platforms"]["host"]["platform"]["triple"].as_str();
    let metadata = cargo_metadata(request, platform)?;
    let prebuilt = Prebuilt {
        nextest: copy_nextest(request, &target)?,
        binaries_metadata: built::write_json_by_hash(&target, binaries_text.as_bytes())?,
        cargo_metadata: built::write_json_by_hash(&target, &metadata)?,
        glibc: glibc_version(),
    };

    let mut built = built_by(&binaries, &target);
    built.others.extend(
        [&prebuilt.nextest, &prebuilt.binaries_metadata, &prebuilt.cargo_metadata].map(PathBuf::clone),
    );
    if !request.arguments.iter().any(|argument| argument == "--lib") {
        let examples = examples(&built, &binaries, &serde_json::from_slice(&metadata)?);
        built.others.extend(examples);
    }
    let environment = Environment { prebuilt: Some(prebuilt), ..Environment::default() };
    Ok(Needs { environment, ..built.needs()? })
}

/// Returns the built examples of the tested packages. Tests may start them, but nextest does not list them.
fn examples(built: &Built, binaries: &Value, metadata: &Value) -> Vec<PathBuf> {
    let is_tested =
        |package: &&Value| members(&binaries["rust-binaries"]).any(|it| it["package-id"] == package["id"]);
    let targets =
        members(&metadata["packages"]).filter(is_tested).flat_map(|package| members(&package["targets"]));
    let names =
        targets.filter(|target| target["kind"][0] == "example").filter_map(|target| target["name"].as_str());

    let folders = built.profile_folders();
    let files = names.flat_map(|name| folders.iter().map(move |folder| folder.join("examples").join(name)));
    files.filter(|file| file.is_file()).collect()
}

/// Returns the user's arguments without cargo's build options, and with the options that name the metadata files.
pub fn arguments(prebuilt: &Prebuilt, given: &[String]) -> Vec<String> {
    let mut arguments = vec![
        format!("--binaries-metadata={}", prebuilt.binaries_metadata.display()),
        format!("--cargo-metadata={}", prebuilt.cargo_metadata.display()),
    ];
    arguments.extend(without(given, &BUILD_OPTIONS));
    arguments
}

/// Reads nextest's description of a build.
fn built_by(binaries: &Value, target: &Path) -> Built {
    let build = &binaries["rust-build-meta"];
    let build_folder = path_of(&build["build-directory"]).unwrap_or_else(|| target.to_owned());
    let mut built = Built::default();
    built
        .test_programs
        .extend(members(&binaries["rust-binaries"]).filter_map(|it| path_of(&it["binary-path"])));

    let other_programs = members(&build["non-test-binaries"]).flat_map(members);
    built.others.extend(other_programs.filter_map(|it| path_of(&it["path"])).map(|path| target.join(path)));
    for out_folder in members(&build["build-script-out-dirs"]).filter_map(path_of) {
        // The file `output` beside the folder has the variables that the build script has set, and nextest reads it.
        let out_folder = build_folder.join(out_folder);
        built.others.extend([out_folder.with_file_name("output"), out_folder]);
    }

    let linked = members(&build["linked-paths"]).filter_map(path_of);
    built.library_folders.extend(linked.map(|path| build_folder.join(path)));
    built.library_folders.extend(path_of(&build["platforms"]["host"]["libdir"]["path"]));
    built
}

/// Returns the output of `cargo metadata` for the request's `--target`, or else for `platform`.
fn cargo_metadata(request: &ListRequest, platform: Option<&str>) -> io::Result<Vec<u8>> {
    let mut cargo = Command::new(&request.program);
    // Listing the tests has fetched whatever this needs.
    cargo.args(["metadata", "--format-version=1", "--all-features", "--offline"]);
    let platform = option(&request.arguments, "--target").or(platform);
    cargo.args(platform.map(|triple| format!("--filter-platform={triple}")));
    cargo.args(option(&request.arguments, "--manifest-path").map(|path| format!("--manifest-path={path}")));

    let output = cargo.current_dir(&request.cwd).stdin(Stdio::null()).output()?;
    if !output.status.success() {
        return Err(io::Error::other(format!("cargo metadata failed: {}", crate::end_of(&output.stderr))));
    }
    Ok(output.stdout)
}

/// Copies nextest into the target folder, unless the same one is there already.
fn copy_nextest(request: &ListRequest, target: &Path) -> io::Result<PathBuf> {
    let in_path = program::find_as_shell(NEXTEST, &request.cwd, std::env::var_os("PATH").as_deref());
    let original = in_path.unwrap_or_else(|| request.program.with_file_name(NEXTEST));
    let original_metadata = original.metadata()?;
    let folder = target.join(OWN_FOLDER);
    let copy = folder.join(NEXTEST);
    let is_current = |copy: std::fs::Metadata| {
        copy.len() == original_metadata.len() && copy.modified().ok() == original_metadata.modified().ok()
    };
    if copy.metadata().is_ok_and(is_current) {
        return Ok(copy);
    }

    std::fs::create_dir_all(&folder)?;
    let draft = tempfile::NamedTempFile::new_in(&folder)?;
    std::fs::copy(&original, draft.path())?;
    draft.as_file().set_modified(original_metadata.modified()?)?;
    draft.persist(&copy)?;
    Ok(copy)
}

/// The values of a JSON object or array.
fn members(value: &Value) -> impl Iterator<Item = &Value> {
    let of_object = value.as_object().into_iter().flat_map(|object| object.values());
    of_object.chain(value.as_array().into_iter().flatten())
}

fn path_of(value: &Value) -> Option<PathBuf> {
    value.as_str().map(PathBuf::from)
}
