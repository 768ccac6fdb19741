//! Shows a worker's copies to the tests at the client's paths, in a mount namespace.
//!
//! Only a process with one thread can create a user namespace. So the worker starts its own program again with the
//! argument `--make-namespace`. That process makes the mounts of a [`Plan`] and exits, while the worker keeps the namespace
//! open. Each process of the run then enters it before its program begins.
//!
//! A copy is bind-mounted at the client's path, its *target*. The target may be missing on the worker, or lie in a folder
//! that the worker can't enter. The nearest accessible folder above it then gets a *cover*: a folder of ours that is
//! mounted over it, shows its other entries again, and in which we can create the target.
//!
//! Invariant: the tests gain no right. The worker's user is mapped to itself, so it loses every capability when a
//! program begins, and a folder that was closed to it stays closed.
//!
//! Invariant: no mount is visible outside the namespace. The worker stays outside, so it can delete the folders that
//! hold the mount points. If it saw the mounts, that recursive delete would also remove the mounted files, such as the
//! worker's own files that a cover shows.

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
use std::process::{Child, Command, Stdio};
use std::sync::Arc;

/// The argument with which the program makes a namespace instead of running a command.
const ARGUMENT: &str = "--make-namespace";

/// The mounts of a namespace. A plan without mounts only tests whether the system allows namespaces.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Plan {
    /// Pairs of a copy's folder and its target. A target comes before the targets inside it.
    pub binds: Vec<(PathBuf, PathBuf)>,
    /// The targets whose copy holds only single files, and must not hide the worker's other files in that folder.
    pub merged: Vec<PathBuf>,
    /// An empty folder for the mount points that the worker can't create at their real paths.
    pub covers: PathBuf,
    /// Folders that must stay visible, even below a folder that can't be listed.
    pub keep: Vec<PathBuf>,
    /// The folder with all of the worker's copies, which is hidden from the tests.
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
    /// Creates a namespace with the mounts of `plan`.
    pub fn make(plan: &Plan) -> Result<Namespace, NamespaceError> {
        Namespace::make_in_child(plan).unwrap_or_else(|error| Err(NamespaceError::Refused(error.to_string())))
    }

    /// Starts a child that creates the namespace. The inner result is the child's answer, and the outer error means
    /// that the exchange with the child failed.
    fn make_in_child(plan: &Plan) -> io::Result<Result<Namespace, NamespaceError>> {
        let mut command = Command::new("/proc/self/exe");
        command.arg0("holdfast").arg(ARGUMENT).stdin(Stdio::piped()).stdout(Stdio::piped());
        // The tests can inspect the child, so its environment must not have the worker's token.
        command.env_clear().envs(std::env::var_os("LD_LIBRARY_PATH").map(|path| ("LD_LIBRARY_PATH", path)));
        let mut child = command.spawn()?;

        let made = Namespace::send_plan(&mut child, plan);

        // Waiting closes the child's input, which tells it to exit.
        child.wait()?;
        made
    }

    /// Sends the plan to the child, waits for its answer, and opens the namespace that it has created.
    fn send_plan(child: &mut Child, plan: &Plan) -> io::Result<Result<Namespace, NamespaceError>> {
        let id = child.id();
        let input = child.stdin.as_mut().ok_or(io::ErrorKind::BrokenPipe)?;
        let output = child.stdout.as_mut().ok_or(io::ErrorKind::BrokenPipe)?;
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
    }

    /// Opens the namespaces that a process is in, which keeps them alive after it exits.
    fn of_process(id: u32) -> io::Result<Namespace> {
        let open = |kind: &str| File::open(format!("/proc/{id}/ns/{kind}"));
        let user = if rustix::process::geteuid().is_root() { None } else { Some(open("user")?) };
        Ok(Namespace { user, mount: open("mnt")? })
    }

    /// Makes `command` run in this namespace. `cwd` is its working folder, as a path inside the namespace.
    #[allow(unsafe_code)] // Only `pre_exec` can run code in a child before its program begins.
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

/// Does the child's part: reads a plan from standard input, carries it out, and prints the outcome.
fn serve() {
    let mut line = String::new();
    if io::stdin().read_line(&mut line).is_err() {
        return;
    }
    let Ok(plan) = serde_json::from_str::<Plan>(&line) else { return };

    let unshared = unshare().map_err(|error| NamespaceError::Refused(error.to_string()));
    let outcome = unshared.and_then(|()| mount_all(&plan));
    let _ = writeln!(io::stdout(), "{}", serde_json::json!(outcome));

    // The worker opens the namespace through this process, and then closes the pipe.
    let _ = io::stdin().read(&mut [0]);
}

/// Moves this process into a new mount namespace, and also into a new user namespace unless it runs as root.
#[allow(unsafe_code)] // rustix has no safe wrapper for `unshare`.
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

    // The host's mounts still propagate into the namespace, but ours don't propagate out.
    Ok(rustix::mount::mount_change("/", MountPropagationFlags::DOWNSTREAM | MountPropagationFlags::REC)?)
}

/// Makes all mounts of the plan.
fn mount_all(plan: &Plan) -> Result<(), NamespaceError> {
    // If a target needs a cover for `/`, that cover comes first. It detaches all of the old mounts, so a folder that was
    // opened earlier could not be mounted afterwards.
    // There is only one such cover. So collect each name in `/` that is missing or closed on the way to any target.
    let mut blocked_in_root: Vec<OsString> = Vec::new();
    for (_, target) in &plan.binds {
        if let Some(blocked) = blocked_entry(target)
            && blocked.is_in_root()
        {
            blocked_in_root.push(blocked.name);
        }
    }
    if let Some(first) = blocked_in_root.first() {
        cover_root(plan, &blocked_in_root).map_err(failed_at(&Path::new("/").join(first)))?;
    }

    // Mounting one copy may hide the folder that holds the others. So every copy and cover is opened before the first mount.
    let mut binds = Vec::new();
    for (number, (copy, target)) in plan.binds.iter().enumerate() {
        let cover = plan.covers.join(number.to_string());
        binds.push(Bind::open(copy, &cover, target).map_err(failed_at(target))?);
    }
    for bind in &binds {
        bind.mount(plan, &blocked_in_root).map_err(failed_at(bind.target))?;
    }

    if let Some(hide) = plan.hide.as_deref().filter(|hide| hide.is_dir()) {
        let flags = MountFlags::NOSUID | MountFlags::NODEV;
        let hidden = rustix::mount::mount("tmpfs", hide, "tmpfs", flags, c"mode=700");
        hidden.map_err(io::Error::from).map_err(failed_at(hide))?;
    }
    Ok(())
}

fn failed_at(path: &Path) -> impl FnOnce(io::Error) -> NamespaceError {
    move |error| NamespaceError::Mount { path: path.to_owned(), cause: error.to_string() }
}

/// A copy that is ready to be mounted at its target.
struct Bind<'a> {
    copy: OpenFolder,
    /// An empty folder, which serves as the cover if the target needs one.
    cover: OpenFolder,
    target: &'a Path,
}

impl<'a> Bind<'a> {
    /// Creates the folder `cover`, and opens it and the copy.
    fn open(copy: &Path, cover: &Path, target: &'a Path) -> io::Result<Bind<'a>> {
        fs::create_dir(cover)?;
        Ok(Bind { copy: OpenFolder::open(copy)?, cover: OpenFolder::open(cover)?, target })
    }

    /// Mounts the copy at its target. `blocked_in_root` are the names that the cover of `/` leaves out.
    fn mount(&self, plan: &Plan, blocked_in_root: &[OsString]) -> io::Result<()> {
        let target = self.target;
        if let Some(blocked) = blocked_entry(target) {
            // If `/` already has a cover that leaves this name out, we can create the target there.
            let is_covered = blocked.is_in_root() && blocked_in_root.contains(&blocked.name);
            if !is_covered {
                let original = OpenFolder::open(blocked.folder)?;
                mount_bind_recursive(self.cover.path(), blocked.folder)?;
                let names = visible_names(&original.path(), blocked.folder, plan, &[blocked.name]);
                bind_entries(&original.path(), blocked.folder, &names);
            }
            fs::create_dir_all(target)?;
        }

        // A merged copy must not hide the worker's own files, so they are mounted again on top of it.
        let is_merged = plan.merged.iter().any(|merged| merged.as_path() == target);
        let own_folder = if is_merged { Some(OpenFolder::open(target)?) } else { None };
        mount_bind_recursive(self.copy.path(), target)?;
        if let Some(own_folder) = own_folder {
            let names = visible_names(&own_folder.path(), target, plan, &[]);
            bind_entries(&own_folder.path(), target, &names);
        }
        Ok(())
    }
}

/// The first entry on the way to a target that is missing or can't be entered.
struct BlockedEntry<'a> {
    /// The nearest folder above the target that can be entered.
    folder: &'a Path,
    /// The name of the entry in that folder.
    name: OsString,
}

impl BlockedEntry<'_> {
    /// Whether the entry lies directly in `/`.
    fn is_in_root(&self) -> bool {
        self.folder.parent().is_none()
    }
}

/// Returns the entry that prevents a mount at `target`, or `None` if the target is a folder already.
fn blocked_entry(target: &Path) -> Option<BlockedEntry<'_>> {
    if target.is_dir() {
        return None;
    }

    // Looking up `.` in a folder succeeds only with the right to enter it.
    let folder = target.ancestors().skip(1).find(|folder| folder.join(".").is_dir())?;
    let name = target.strip_prefix(folder).ok()?.iter().next()?;
    Some(BlockedEntry { folder, name: name.to_owned() })
}

/// Replaces `/` with a folder of ours that has the same entries, except those in `left_out`.
fn cover_root(plan: &Plan, left_out: &[OsString]) -> io::Result<()> {
    let root = Path::new("/");
    let cover = plan.covers.join("root");
    fs::create_dir(&cover)?;
    mount_bind_recursive(&cover, &cover)?;
    bind_entries(root, &cover, &visible_names(root, root, plan, left_out));

    // With both paths the same, the old root is stacked on the new one, from where it is detached.
    rustix::process::chdir(&cover)?;
    rustix::process::pivot_root(".", ".")?;
    rustix::mount::unmount(".", UnmountFlags::DETACH)?;
    Ok(rustix::process::chdir("/")?)
}

/// Returns the names in `folder` that stay visible when something is mounted over it.
///
/// `original` is a path to the folder as it was before that mount.
fn visible_names(original: &Path, folder: &Path, plan: &Plan, left_out: &[OsString]) -> Vec<OsString> {
    let mut names: Vec<OsString> = Vec::new();
    if let Ok(entries) = fs::read_dir(original) {
        names.extend(entries.flatten().map(|entry| entry.file_name()));
    }

    // The folder may allow entering but not listing, so the way to each kept folder is added by name.
    let kept = plan.keep.iter().filter_map(|path| path.strip_prefix(folder).ok()?.iter().next());
    names.extend(kept.map(OsStr::to_owned));

    names.sort_unstable();
    names.dedup();
    names.retain(|name| !left_out.contains(name));
    names
}

/// Makes these entries of `from` appear in `to`.
fn bind_entries(from: &Path, to: &Path, names: &[OsString]) {
    for name in names {
        // An entry is skipped if `to` has it already, or if it has just been deleted, as happens in /tmp.
        let _ = bind_entry(&from.join(name), &to.join(name));
    }
}

/// Creates a mount point at `target`, and mounts `source` on it. A link is copied instead.
fn bind_entry(source: &Path, target: &Path) -> io::Result<()> {
    let metadata = source.symlink_metadata()?;
    if metadata.is_symlink() {
        return std::os::unix::fs::symlink(source.read_link()?, target);
    }

    if metadata.is_dir() {
        fs::create_dir(target)?;
    } else {
        File::create_new(target)?;
    }
    Ok(mount_bind_recursive(source, target)?)
}

/// An open folder, which can still be reached after something was mounted over it.
struct OpenFolder(OwnedFd);

impl OpenFolder {
    fn open(folder: &Path) -> io::Result<OpenFolder> {
        let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC;
        Ok(OpenFolder(rustix::fs::open(folder, flags, Mode::empty())?))
    }

    /// Returns a path that leads to the open folder, whatever is mounted at its real path.
    fn path(&self) -> PathBuf {
        format!("/proc/self/fd/{}", self.0.as_raw_fd()).into()
    }
}
