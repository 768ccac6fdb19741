//! Shows a worker's copies to the tests at the client's paths, in a mount namespace.
//!
//! Only a process with one thread can create a user namespace. So the worker starts its own program again with the
//! argument `--make-namespace`. That process makes the mounts of a [`Plan`] and exits, while the worker keeps the namespace
//! open. Each process of the run then enters it before its program begins.
//!
//! Invariant: the tests gain no right. The worker's user is mapped to itself, so it loses every capability when a
//! program begins, and a folder that was closed to it stays closed.
//!
//! Invariant: no mount is visible outside the namespace. So the worker can delete its mount points without reaching
//! what was mounted on them.

use rustix::fs::{Mode, OFlags};
use rustix::mount::{MountFlags, MountPropagationFlags, UnmountFlags, mount_bind_recursive};
use rustix::thread::{LinkNameSpaceType, UnshareFlags, move_into_link_name_space};
use serde::{Deserialize, Serialize};
use std::ffi::{CString, OsStr, OsString};
use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, Read, Write};
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Arc;

/// The argument with which the program makes a namespace instead of running a command.
const ARGUMENT: &str = "--make-namespace";

/// The mounts of a namespace. Without any, making it only shows whether the system allows it.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Plan {
    /// Each copy, and the path at which it is shown. A root comes before those inside it.
    pub binds: Vec<(PathBuf, PathBuf)>,
    /// Those of the paths where the copy holds single files, and must not hide the worker's other files.
    pub merged: Vec<PathBuf>,
    /// An empty folder for the mount points that the worker can't create at their real paths.
    pub covers: PathBuf,
    /// Folders that must stay visible, even below a folder that can't be listed.
    pub keep: Vec<PathBuf>,
    /// The folder with all of the worker's copies.
    pub hide: Option<PathBuf>,
}

/// Why there is no namespace.
#[derive(Debug, thiserror::Error, Serialize, Deserialize)]
pub enum NamespaceError {
    /// A seccomp filter, AppArmor or a setting of the kernel forbids it.
    #[error("this worker may not create a namespace ({0})")]
    Refused(String),
    #[error("can't show the copy at {}: {cause}", .path.display())]
    Mount { path: PathBuf, cause: String },
}

/// A namespace, which lasts as long as this value or a process in it.
#[derive(Debug)]
pub struct Namespace {
    /// None if the worker is root, which needs no user namespace to mount.
    user: Option<File>,
    mount: File,
}

impl Namespace {
    pub fn make(plan: &Plan) -> Result<Namespace, NamespaceError> {
        Namespace::ask_child(plan).unwrap_or_else(|error| Err(NamespaceError::Refused(error.to_string())))
    }

    fn ask_child(plan: &Plan) -> io::Result<Result<Namespace, NamespaceError>> {
        let mut command = Command::new("/proc/self/exe");
        command.arg0("holdfast").arg(ARGUMENT).stdin(Stdio::piped()).stdout(Stdio::piped());
        // The tests can look into this process, so it must not have the worker's token.
        command.env_clear().envs(std::env::var_os("LD_LIBRARY_PATH").map(|path| ("LD_LIBRARY_PATH", path)));
        let mut child = command.spawn()?;

        let id = child.id();
        let mut converse = || {
            let (input, output) =
                child.stdin.as_mut().zip(child.stdout.as_mut()).ok_or(io::ErrorKind::BrokenPipe)?;
            writeln!(input, "{}", serde_json::to_string(plan)?)?;
            let mut answer = String::new();
            BufReader::new(output).read_line(&mut answer)?;
            if answer.is_empty() {
                return Err(io::Error::other("the process that tried it was killed"));
            }
            match serde_json::from_str::<Result<(), NamespaceError>>(&answer)? {
                Ok(()) => Namespace::of_process(id).map(Ok),
                Err(error) => Ok(Err(error)),
            }
        };
        let made = converse();

        // Waiting closes the child's input, which tells it to exit.
        child.wait()?;
        made
    }

    fn of_process(id: u32) -> io::Result<Namespace> {
        let open = |kind: &str| File::open(format!("/proc/{id}/ns/{kind}"));
        let user = if rustix::process::geteuid().is_root() { None } else { Some(open("user")?) };
        Ok(Namespace { user, mount: open("mnt")? })
    }

    /// Has the command run in this namespace, in the folder `cwd` as it is seen there.
    #[allow(unsafe_code)] // Nothing else runs code in a child before its program.
    pub fn enter_with(self: &Arc<Self>, command: &mut Command, cwd: &Path) -> io::Result<()> {
        let namespace = Arc::clone(self);
        let cwd = CString::new(cwd.as_os_str().as_bytes())?;
        let enter = move || {
            if let Some(user) = &namespace.user {
                move_into_link_name_space(user.as_fd(), Some(LinkNameSpaceType::User))?;
            }
            move_into_link_name_space(namespace.mount.as_fd(), Some(LinkNameSpaceType::Mount))?;
            Ok(rustix::process::chdir(cwd.as_c_str())?)
        };
        // SAFETY: between fork and exec this makes system calls only: it allocates nothing and takes no lock.
        unsafe { command.pre_exec(enter) };
        Ok(())
    }
}

/// If this process was started to make a namespace, does so and exits. Call it before any thread is started.
pub fn serve_if_asked() {
    if std::env::args_os().nth(1).is_some_and(|argument| argument == ARGUMENT) {
        serve();
        std::process::exit(0);
    }
}

fn serve() {
    let mut line = String::new();
    let plan = io::stdin().read_line(&mut line).ok().and_then(|_| serde_json::from_str::<Plan>(&line).ok());
    let Some(plan) = plan else { return };

    let unshared = unshare().map_err(|error| NamespaceError::Refused(error.to_string()));
    let outcome = unshared.and_then(|()| mount_all(&plan));
    let _ = writeln!(io::stdout(), "{}", serde_json::json!(outcome));

    // The worker opens the namespace through this process, and then closes the pipe.
    let _ = io::stdin().read(&mut [0]);
}

#[allow(unsafe_code)] // There is no safe call for it.
fn unshare() -> io::Result<()> {
    let user = rustix::process::geteuid();
    let group = rustix::process::getegid();
    let flags =
        if user.is_root() { UnshareFlags::NEWNS } else { UnshareFlags::NEWNS | UnshareFlags::NEWUSER };
    // SAFETY: the call is unsafe only with the flag that gives a thread its own table of descriptors.
    unsafe { rustix::thread::unshare_unsafe(flags) }?;

    if !user.is_root() {
        fs::write("/proc/self/setgroups", "deny")?;
        fs::write("/proc/self/uid_map", format!("{0} {0} 1", user.as_raw()))?;
        fs::write("/proc/self/gid_map", format!("{0} {0} 1", group.as_raw()))?;
    }
    // Mounts of the host still arrive here, but ours don't leave.
    Ok(rustix::mount::mount_change("/", MountPropagationFlags::DOWNSTREAM | MountPropagationFlags::REC)?)
}

fn mount_all(plan: &Plan) -> Result<(), NamespaceError> {
    let failed_at = |path: &Path| {
        let path = path.to_owned();
        move |error: io::Error| NamespaceError::Mount { path, cause: error.to_string() }
    };

    // Covering `/` detaches every mount that was opened before, so it has to come first.
    let tops = plan.binds.iter().filter_map(|(_, target)| obstacle(target));
    let tops: Vec<OsString> =
        tops.filter(|(open, _)| open.parent().is_none()).map(|(_, name)| name).collect();
    if !tops.is_empty() {
        cover_root(plan, &tops).map_err(failed_at(&Path::new("/").join(&tops[0])))?;
    }

    // A mount may hide the cache, so everything in it is opened before the next one is made.
    let mut opened = Vec::new();
    for (number, (copy, target)) in plan.binds.iter().enumerate() {
        let cover = plan.covers.join(number.to_string());
        let handles = fs::create_dir(&cover).and_then(|()| Ok((Handle::of(copy)?, Handle::of(&cover)?)));
        opened.push(handles.map_err(failed_at(target))?);
    }

    for ((copy, cover), (_, target)) in opened.iter().zip(&plan.binds) {
        let bind = || {
            if let Some((open, in_the_way)) = obstacle(target) {
                // A cover that was made for another root, or for `/`, is ours to write in.
                let is_ours = open.parent().is_none() && tops.contains(&in_the_way);
                if !is_ours {
                    let hidden = Handle::of(open)?;
                    mount_bind_recursive(cover.path(), open)?;
                    bind_back(&hidden.path(), open, &names_in(&hidden.path(), open, plan, &[in_the_way]));
                }
                fs::create_dir_all(target)?;
            }

            let own = if plan.merged.contains(target) { Some(Handle::of(target)?) } else { None };
            mount_bind_recursive(copy.path(), target)?;
            if let Some(own) = own {
                bind_back(&own.path(), target, &names_in(&own.path(), target, plan, &[]));
            }
            Ok(())
        };
        bind().map_err(failed_at(target))?;
    }

    if let Some(hide) = plan.hide.as_deref().filter(|hide| hide.is_dir()) {
        let flags = MountFlags::NOSUID | MountFlags::NODEV;
        let hidden = rustix::mount::mount("tmpfs", hide, "tmpfs", flags, c"mode=700");
        hidden.map_err(io::Error::from).map_err(failed_at(hide))?;
    }
    Ok(())
}

/// If nothing can be mounted at `target`: the nearest folder above it that can be entered, and the name in that folder
/// which is missing or closed.
fn obstacle(target: &Path) -> Option<(&Path, OsString)> {
    if target.is_dir() {
        return None;
    }
    let open = target.ancestors().skip(1).find(|folder| folder.join(".").is_dir())?;
    let name = target.strip_prefix(open).ok()?.iter().next()?;
    Some((open, name.to_owned()))
}

/// Replaces `/` with a folder of ours that has the same entries, except those named.
fn cover_root(plan: &Plan, left_out: &[OsString]) -> io::Result<()> {
    let root = Path::new("/");
    let cover = plan.covers.join("root");
    fs::create_dir(&cover)?;
    mount_bind_recursive(&cover, &cover)?;
    bind_back(root, &cover, &names_in(root, root, plan, left_out));

    // With both paths the same, the old root is stacked on the new one, from where it is detached.
    rustix::process::chdir(&cover)?;
    rustix::process::pivot_root(".", ".")?;
    rustix::mount::unmount(".", UnmountFlags::DETACH)?;
    Ok(rustix::process::chdir("/")?)
}

/// The entries of `folder` that stay visible under its cover. `hidden` leads to the folder as it was.
fn names_in(hidden: &Path, folder: &Path, plan: &Plan, left_out: &[OsString]) -> Vec<OsString> {
    let listed = fs::read_dir(hidden).into_iter().flatten().flatten().map(|entry| entry.file_name());
    let kept = plan.keep.iter().filter_map(|path| path.strip_prefix(folder).ok()?.iter().next());
    let mut names: Vec<OsString> = listed.chain(kept.map(OsStr::to_owned)).collect();
    names.sort_unstable();
    names.dedup();
    names.retain(|name| !left_out.contains(name));
    names
}

/// Makes these entries of `from` appear in `to`. One that `to` has already is skipped, and so is one that has just been
/// deleted, as happens in /tmp.
fn bind_back(from: &Path, to: &Path, names: &[OsString]) {
    for name in names {
        let source = from.join(name);
        let target = to.join(name);
        let _ = source.symlink_metadata().and_then(|found| {
            if found.is_symlink() {
                return std::os::unix::fs::symlink(source.read_link()?, &target);
            }
            if found.is_dir() {
                fs::create_dir(&target)?;
            } else {
                File::create_new(&target)?;
            }
            Ok(mount_bind_recursive(&source, &target)?)
        });
    }
}

/// A folder that can still be reached after something was mounted over it.
struct Handle(OwnedFd);

impl Handle {
    fn of(folder: &Path) -> io::Result<Handle> {
        Ok(Handle(rustix::fs::open(
            folder,
            OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC,
            Mode::empty(),
        )?))
    }

    fn path(&self) -> PathBuf {
        format!("/proc/self/fd/{}", self.0.as_raw_fd()).into()
    }
}
