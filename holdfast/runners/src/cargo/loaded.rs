//! Finds what cargo's test programs may load or start, in cargo's messages about their build.

use super::{ProgramInvocation, environment_of};
use crate::built::{Built, is_library};
use serde::Deserialize;
use std::path::PathBuf;

/// The fields of interest in the messages `compiler-artifact` and `build-script-executed`.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Message {
    package_id: String,
    executable: Option<PathBuf>,
    filenames: Vec<PathBuf>,
    target: Option<super::Target>,
    out_dir: Option<PathBuf>,
}

/// Returns `programs` together with the files that they may load or start. `messages` is cargo's JSON output, one
/// message per line.
pub fn files_loaded_by(programs: &[ProgramInvocation], messages: &str) -> Built {
    let mut built = Built::default();
    for invocation in programs {
        built.test_programs.push(invocation.program.clone());
        built.others.push(environment_of(&invocation.program));

        let mut variables = invocation.environment.split('\0');
        let search_path =
            variables.find_map(|pair| pair.strip_prefix("LD_LIBRARY_PATH=")).unwrap_or_default();
        built
            .library_folders
            .extend(std::env::split_paths(search_path).filter(|folder| folder.is_absolute()));
    }

    for message in messages.lines().filter_map(|line| serde_json::from_str::<Message>(line).ok()) {
        built.others.extend(message.executable);

        let is_macro =
            message.target.is_some_and(|target| target.kind.iter().any(|kind| kind == "proc-macro"));
        if !is_macro {
            built
                .others
                .extend(message.filenames.into_iter().filter(|file| is_library(&file.to_string_lossy())));
        }

        // Only the output folders of the project's own build scripts are sent. Those of dependencies are large, and
        // their output is already compiled into the programs.
        let is_of_project = message.package_id.contains("path+file://");
        if is_of_project {
            built.others.extend(message.out_dir);
        }
    }
    built
}
