//! Finds the runner in a workspace, and checks that its environment (interpreter, packages or built programs) is
//! equivalent to the client's.
//!
//! A *substitute* is an environment of the worker that takes the place of the client's. The files are *shared* if the
//! worker sees the very folder that the client uses.
//!
//! The messages here are shown to the user. In them, "yours" is the client's environment, and "it" is this worker.

use super::choice::Source;
use super::{ParsedBatch, Request, Workspace};
use crate::attempt;
use crate::process::{self, Spec, Stop};
use runners::needs::glibc_version;
use runners::python::{self, Python};
use runners::{PreparedFiles, Runner, Start, program, versions};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;
use trees::Role;

/// How long a program may take to start and describe itself or its environment.
const DESCRIBE_LIMIT: Duration = Duration::from_secs(120);

/// Returns why the client's environment can't run on this machine, if that can be known without trying it.
pub fn why_incompatible(parsed: &ParsedBatch) -> Option<String> {
    let client_environment = &parsed.context.environment;
    if client_environment.architecture != std::env::consts::ARCH {
        return Some(format!(
            "yours is for {}, and its processor is {}",
            client_environment.architecture,
            std::env::consts::ARCH
        ));
    }

    if let Some(python) = &client_environment.python
        && let Some(library) = python.system_library.as_ref().filter(|library| !library.exists())
    {
        let folder = library.parent().unwrap_or(library).display();
        return Some(format!(
            "yours needs the system's Python {}, and it has none in {folder}",
            python.version
        ));
    }

    // Programs that were built for a newer glibc may or may not run here. If this worker has nextest, it builds its own
    // programs instead. Otherwise it has no alternative, and so tries the client's.
    let (major, minor) = client_environment.prebuilt.as_ref()?.glibc?;
    let has_older_glibc = glibc_version().is_some_and(|version| version < (major, minor));
    let installed = Runner::installed(std::env::var_os("PATH").as_deref());
    let can_build = installed.iter().any(|(runner, _)| *runner == Runner::Nextest);
    (has_older_glibc && can_build)
        .then(|| format!("your programs were built for glibc {major}.{minor}, and it has an older one"))
}

/// Sets the workspace's runner and variables, and checks its environment. An error says why the tests can't run here as
/// they would on the client.
pub async fn check(
    workspace: &mut Workspace,
    request: &Request<'_>,
    parsed: &ParsedBatch,
    sources: &[Source],
) -> Result<(), String> {
    let client_environment = &parsed.context.environment;
    if parsed.runner == Runner::Cargo && client_environment.architecture != std::env::consts::ARCH {
        return Err(format!("the test programs were built for {}", client_environment.architecture));
    }

    let is_shared = workspace.files == PreparedFiles::Shared;
    let uses_substitute = sources.contains(&Source::Substitute);

    // Use the programs that the client has built, unless the worker shares its folder or has a substitute for them.
    if !is_shared && !uses_substitute {
        workspace.view.prebuilt.clone_from(&client_environment.prebuilt);
    }
    set_cargo_target_dir(workspace, parsed);
    workspace.program = find_runner(workspace, request, parsed)?;
    set_virtual_env(workspace);

    workspace.host.watches_variables = true;
    workspace.host.home = std::env::var_os("HOME").map(PathBuf::from);
    for name in client_environment.versions.keys() {
        let Some(question) = versions::question(name, &parsed.batch) else { continue };
        let answer = run_in(workspace, request, parsed, question).await?;
        let version = versions::version_in(&answer.stdout).unwrap_or_default();
        workspace.host.versions.insert(name.clone(), version.to_owned());
    }

    // The packages need no comparison if the tests run in the very folder that holds the client's environment. They
    // also need none if the user has accepted whatever the workers have, with `--workers-environment`.
    let has_environment = request.files.roots.iter().any(|summary| summary.root.role == Role::Environment);
    let shares_environment = is_shared && has_environment && !uses_substitute;
    let user_accepts_any_environment = client_environment.is_workers_own;
    if shares_environment || user_accepts_any_environment {
        return Ok(());
    }

    // Only Python's packages can be compared.
    let Some(python) = &client_environment.python else { return Ok(()) };
    let worker_python = describe_python(workspace, request, parsed, python).await?;
    let warnings = python.compare(&worker_python).map_err(|conflict| {
        format!("{conflict}: install the same there, or pass --workers-environment to accept what the workers have")
    })?;
    workspace.notes.extend(warnings);
    workspace.host.versions.insert("python".to_owned(), worker_python.version);
    Ok(())
}

/// If nextest builds in a copy, keeps the build output inside that copy. Copies of different branches appear at the same
/// path. So if they had one target folder, cargo could mistake one branch's build for another's.
fn set_cargo_target_dir(workspace: &mut Workspace, parsed: &ParsedBatch) {
    if parsed.runner == Runner::Nextest
        && workspace.view.prebuilt.is_none()
        && let Some((project, _)) = workspace.view.copy_with(Path::new(&parsed.batch.cwd))
    {
        workspace.variables.insert("CARGO_TARGET_DIR".into(), project.join("target").display().to_string());
    }
}

/// If the runner is `bin/NAME` in a Python virtual environment, names that environment in `VIRTUAL_ENV`.
fn set_virtual_env(workspace: &mut Workspace) {
    let Some(folder) = workspace.program.parent().and_then(Path::parent) else { return };
    let is_virtual_env = workspace.view.locate(&folder.join("pyvenv.cfg")).is_file();
    if is_virtual_env {
        workspace.variables.insert("VIRTUAL_ENV".into(), folder.display().to_string());
    }
}

/// Returns the path of the runner's program, as the tests see it.
fn find_runner(
    workspace: &Workspace,
    request: &Request<'_>,
    parsed: &ParsedBatch,
) -> Result<PathBuf, String> {
    let client_program = Path::new(&parsed.batch.program);
    if workspace.view.prebuilt.is_some() {
        return Ok(client_program.to_owned());
    }

    // The client's shell may have found a shim, such as pyenv's, which is not among the sent files. If the real script
    // behind the shim was sent, use that script.
    let is_sent =
        |program: &Path| request.files.roots.iter().any(|summary| program.starts_with(&summary.root.path));
    if let Some(python) = &parsed.context.environment.python
        && workspace.files != PreparedFiles::Shared
        && !is_sent(client_program)
        && is_sent(&python.program)
        && program::is_program(&workspace.view.locate(&python.program))
    {
        return Ok(python.program.clone());
    }
    program::on_worker(parsed.runner, &parsed.batch, &workspace.view)
}

/// Starts pytest in the workspace, only to learn which packages and modules it sees.
async fn describe_python(
    workspace: &Workspace,
    request: &Request<'_>,
    parsed: &ParsedBatch,
    client_python: &Python,
) -> Result<Python, String> {
    let folder = tempfile::TempDir::with_prefix_in("holdfast-describe-", workspace.temporary_folder());
    let folder = folder.map_err(|error| format!("can't make a temporary folder: {error}"))?;
    let start = python::describe(&parsed.batch, &workspace.program, client_python, folder.path());
    let start = start.map_err(|error| format!("can't prepare pytest: {error}"))?;

    let outcome = run_in(workspace, request, parsed, start).await?;

    python::described(folder.path()).ok_or_else(|| {
        let last_error_line = outcome.stderr.lines().rfind(|line| !line.trim().is_empty()).map(str::to_owned);
        let why = last_error_line
            .or_else(|| attempt::bad_exit(&outcome, None))
            .unwrap_or_else(|| "it said nothing".into());
        format!("{} does not start there: {why}", workspace.program.display())
    })
}

/// Runs a short command where the tests will run.
async fn run_in(
    workspace: &Workspace,
    request: &Request<'_>,
    parsed: &ParsedBatch,
    start: Start,
) -> Result<process::ProcessOutcome, String> {
    let mut variables: BTreeMap<String, String> = workspace.variables.clone();
    variables.extend(start.env);
    let spec =
        attempt::process_of(request.task, start.command, Some(parsed.batch.cwd.clone()), variables, None)?;
    let spec = Spec { timeout: DESCRIBE_LIMIT, namespace: workspace.namespace.clone(), ..spec };
    Ok(process::run(&spec, &request.worker.guard, &Stop::default()).await)
}
