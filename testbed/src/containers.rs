//! Real containers, with or without their own systemd, on a private network.
//!
//! Podman runs them. Their images are made from Debian's packages, without any registry, and Podman keeps them for
//! the next time. What was started here goes with the test; what a killed test left behind, with the next one.

use crate::{Error, process, wait};
use rustix::fs::{FlockOperation, flock};
use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

/// Debian without anything: what a program finds in a slim image.
pub const DEBIAN: &str = "localhost/holdfast-test/debian:12";
/// The same with systemd, for `/sbin/init`.
pub const DEBIAN_WITH_SYSTEMD: &str = "localhost/holdfast-test/systemd:12";
/// The same with sshd, sudo and Python. Prometheus and Alertmanager are in its cache of packages.
pub const DEBIAN_WITH_SSH: &str = "localhost/holdfast-test/sshd:12";
const BOOT_LIMIT: Duration = Duration::from_secs(60);
/// Debian's packages, and a file of each.
const NEEDED: [(&str, &str); 8] = [
    ("iproute2", "/bin/ip"),
    ("podman", "/usr/bin/podman"),
    ("runc", "/usr/sbin/runc"),
    ("netavark", "/usr/lib/podman/netavark"),
    ("aardvark-dns", "/usr/lib/podman/aardvark-dns"),
    ("iptables", "/usr/sbin/iptables"),
    ("catatonit", "/usr/bin/catatonit"),
    ("debootstrap", "/usr/sbin/debootstrap"),
];
/// Nothing of the system's own config is used or changed. Hard limits can't be raised everywhere.
const CONFIG: &str = r#"[containers]
default_ulimits = ["nofile=20000:20000", "nproc=20000:20000"]
[engine]
runtime = "runc"
[network]
network_backend = "netavark"
"#;
const PREFIX: &str = "holdfast-test-";
/// The packages come from where this machine has its own.
const MAKE_DEBIAN: &str = r#"set -e
mirror=$(sed -n 's/^URIs: //p' /etc/apt/sources.list.d/*.sources 2>/dev/null | head -n 1)
debootstrap --variant=minbase bookworm "$1/root" $mirror >&2
tar -C "$1/root" -c . | podman import --change 'ENV PATH=/usr/sbin:/usr/bin:/sbin:/bin' - "$2""#;
const ADD_SYSTEMD: &str = "RUN apt-get install -y --no-install-recommends systemd systemd-sysv dbus procps iproute2 curl ca-certificates && apt-get clean\n";
const ADD_SSH: &str = "RUN apt-get install -y --no-install-recommends openssh-server openssh-client sudo python3-minimal libpython3-stdlib \
    && apt-get clean && apt-get install -y --no-install-recommends --download-only prometheus prometheus-alertmanager\n";

/// The Debian package that `./dev release` has built for this machine.
pub fn package() -> Result<PathBuf, String> {
    let files = std::fs::read_dir(Path::new(env!("CARGO_MANIFEST_DIR")).with_file_name("release"));
    let mut paths = files.into_iter().flatten().flatten().map(|entry| entry.path());
    let ending = if cfg!(target_arch = "aarch64") { "_arm64.deb" } else { "_amd64.deb" };
    let found = paths.find(|path| path.to_string_lossy().ends_with(ending));
    found.ok_or_else(|| "there is no release/*.deb; ./dev release --profile debug makes one".to_owned())
}

/// Why there can be no containers here, if there can't.
pub fn lacking() -> Option<String> {
    if !rustix::process::geteuid().is_root() {
        return Some("only root can run a container with systemd".into());
    }
    let (package, file) = NEEDED.iter().find(|(_, file)| !Path::new(file).is_file())?;
    Some(format!("{file} is missing (Debian package {package})"))
}

/// Podman with its own config and network.
#[derive(Debug)]
pub struct Podman {
    folder: tempfile::TempDir,
    /// Before the names of its containers, and the name of its network.
    pub prefix: String,
}

/// A container that runs until this is dropped.
#[derive(Debug)]
pub struct Container {
    podman: Arc<Podman>,
    /// As Podman knows it; the others on the network know it by the name it was started with.
    pub name: String,
}

impl Podman {
    /// Makes the network. Containers on it find each other by name.
    pub fn new() -> Result<Arc<Podman>, Error> {
        static COUNT: AtomicUsize = AtomicUsize::new(0);
        let folder = tempfile::tempdir().map_err(Error::io("make a folder"))?;
        let config = folder.path().join("containers.conf");
        std::fs::write(&config, CONFIG).map_err(Error::io("write the config of podman"))?;
        let prefix = format!("{PREFIX}{}-{}", std::process::id(), COUNT.fetch_add(1, Ordering::Relaxed));
        let podman = Podman { folder, prefix };
        // Podman can't list containers whose network another mount namespace holds; those are in use.
        let _ = podman.remove_leftovers();
        podman.run(&["network", "create", &podman.prefix]).map_err(Error::Setting)?;
        Ok(Arc::new(podman))
    }

    /// Containers and networks of tests that were killed.
    fn remove_leftovers(&self) -> Result<(), String> {
        let is_left = |name: &&str| {
            let pid = name.strip_prefix(PREFIX).and_then(|rest| rest.split('-').next());
            pid.is_some_and(|pid| !Path::new("/proc").join(pid).exists())
        };
        for name in self.run(&["ps", "--all", "--format={{.Names}}"])?.lines().filter(is_left) {
            self.run(&["rm", "--force", "--time=0", "--volumes", name])?;
        }
        for name in self.run(&["network", "ls", "--format={{.Name}}"])?.lines().filter(is_left) {
            self.run(&["network", "rm", "--force", name])?;
        }
        Ok(())
    }

    /// Makes an image unless it is there. Of several tests, one makes it.
    pub fn have_image(&self, image: &str) -> Result<(), Error> {
        let lock = File::create(std::env::temp_dir().join("holdfast-images.lock"));
        let lock = lock.map_err(Error::io("make a lock file"))?;
        flock(&lock, FlockOperation::LockExclusive)
            .map_err(|e| Error::io("lock the making of images")(e.into()))?;
        let is_missing = |image| self.run(&["image", "exists", image]).is_err();
        let folder = self.folder.path();
        if is_missing(DEBIAN) {
            let mut script = self.command("sh");
            script.args(["-c", MAKE_DEBIAN, "sh"]).arg(folder).arg(DEBIAN);
            process::run(&mut script).map_err(Error::Setting)?;
        }
        let layers =
            [(DEBIAN, DEBIAN_WITH_SYSTEMD, ADD_SYSTEMD), (DEBIAN_WITH_SYSTEMD, DEBIAN_WITH_SSH, ADD_SSH)];
        let needed = layers.into_iter().take_while(|(base, ..)| *base != image);
        for (base, image, addition) in needed.filter(|(_, image, _)| is_missing(image)) {
            let file = folder.join("Containerfile");
            std::fs::write(&file, format!("FROM {base}\n{addition}"))
                .map_err(Error::io("write a Containerfile"))?;
            self.build(image, &file, folder, &[])?;
        }
        Ok(())
    }

    /// Builds an image; `debian` in a `FROM` can be [`DEBIAN`] by a build argument.
    pub fn build(&self, tag: &str, file: &Path, context: &Path, arguments: &[&str]) -> Result<(), Error> {
        let mut build = self.command("podman");
        build.args(["build", "--isolation=chroot", "--tag", tag, "--file"]).arg(file);
        build.args(arguments.iter().map(|argument| format!("--build-arg={argument}"))).arg(context);
        process::run(&mut build).map(drop).map_err(Error::Setting)
    }

    /// A program that finds this Podman's config, for instance `podman-compose`.
    pub fn command(&self, program: &str) -> Command {
        let mut command = Command::new(program);
        command.env("CONTAINERS_CONF", self.folder.path().join("containers.conf"));
        command
    }

    /// Runs podman: what it said on standard output, else what went wrong.
    pub fn run(&self, arguments: &[&str]) -> Result<String, String> {
        process::run(self.command("podman").args(arguments))
    }

    /// Starts a container that sees these files: path here, path there.
    pub fn start(
        self: &Arc<Podman>,
        name: &str,
        image: &str,
        files: &[(PathBuf, &str)],
        options: &[&str],
        command: &[&str],
    ) -> Result<Container, Error> {
        if [DEBIAN, DEBIAN_WITH_SYSTEMD, DEBIAN_WITH_SSH].contains(&image) {
            self.have_image(image)?;
        }
        let container = Container { podman: self.clone(), name: format!("{}-{name}", self.prefix) };
        let volumes = files.iter().map(|(here, there)| format!("--volume={}:{there}:ro", here.display()));
        let mut run = self.command("podman");
        run.args(["run", "--detach", "--name", &container.name, "--hostname", name]);
        run.args(["--network", &self.prefix, "--network-alias", name]);
        // On a busy machine all processes of a container together would get as much as one outside.
        run.arg("--cpu-shares=100000");
        run.args(volumes).args(options).arg(image).args(command);
        process::run(&mut run).map_err(Error::Setting)?;
        Ok(container)
    }

    /// Boots a machine with systemd that sees these files: path here, path there.
    pub async fn boot(self: &Arc<Podman>, name: &str, files: &[(PathBuf, &str)]) -> Result<Container, Error> {
        self.boot_from(DEBIAN_WITH_SYSTEMD, name, files).await
    }

    /// As [`Podman::boot`], from another image.
    pub async fn boot_from(
        self: &Arc<Podman>,
        image: &str,
        name: &str,
        files: &[(PathBuf, &str)],
    ) -> Result<Container, Error> {
        // Root of a machine may do that: systemd shows services the file system as their units say, and processes of
        // other users can be looked into. sshd and sudo need the other two.
        let options = ["--systemd=always", "--cap-add=SYS_ADMIN,SYS_PTRACE,SYS_CHROOT,AUDIT_WRITE"];
        let machine = self.start(name, image, files, &options, &["/sbin/init"])?;
        self.pin_gateway().map_err(Error::Setting)?;
        machine.has_booted().await?;
        Ok(machine)
    }

    /// A bridge takes the lowest hardware address of its ports, unless it is given one. When a machine came or went, the
    /// others would lose their gateway, which is also their resolver.
    fn pin_gateway(&self) -> Result<(), String> {
        let bridge = self.run(&["network", "inspect", "--format={{.NetworkInterface}}", &self.prefix])?;
        let script = r#"ip link set "$1" address "$(cat "/sys/class/net/$1/address")""#;
        process::run(Command::new("sh").args(["-c", script, "sh", bridge.trim()])).map(drop)
    }
}

impl Drop for Podman {
    fn drop(&mut self) {
        let _ = self.run(&["network", "rm", "--force", &self.prefix]);
    }
}

impl Container {
    /// Waits until systemd has started what it starts.
    pub async fn has_booted(&self) -> Result<(), Error> {
        wait::until("systemd to have booted", BOOT_LIMIT, || async {
            // It says `degraded` with exit code 1, if some unit of the system can't work in a container.
            let state = self.sh("systemctl is-system-running 2>&1 || true")?;
            if matches!(state.trim(), "running" | "degraded") { Ok(()) } else { Err(state) }
        })
        .await
    }

    /// Runs a script in it, with bash if it has it.
    pub fn sh(&self, script: &str) -> Result<String, String> {
        self.podman.run(&["exec", &self.name, "bash", "-c", script])
    }

    /// Writes a file in it.
    pub fn write(&self, path: &str, text: &str) -> Result<(), Error> {
        let draft = tempfile::NamedTempFile::new_in(self.podman.folder.path());
        let draft = draft.map_err(Error::io("make a draft"))?;
        std::fs::write(draft.path(), text).map_err(Error::io("write a draft"))?;
        self.copy(draft.path(), path)?;
        self.sh(&format!("chmod 644 {path}")).map(drop).map_err(Error::Setting)
    }

    /// Copies a file into it.
    pub fn copy(&self, file: &Path, path: &str) -> Result<(), Error> {
        let folder = Path::new(path).parent().unwrap_or(Path::new("/")).display().to_string();
        self.sh(&format!("mkdir -p {folder}")).map_err(Error::Setting)?;
        let target = format!("{}:{path}", self.name);
        let copied = self.podman.run(&["cp", &file.display().to_string(), &target]);
        copied.map(drop).map_err(Error::Setting)
    }

    /// Power off and on again.
    pub async fn reboot(&self) -> Result<(), Error> {
        self.podman.run(&["kill", &self.name]).map_err(Error::Setting)?;
        self.podman.run(&["start", &self.name]).map_err(Error::Setting)?;
        self.has_booted().await
    }
}

impl Drop for Container {
    fn drop(&mut self) {
        let _ = self.podman.run(&["rm", "--force", "--time=0", "--volumes", &self.name]);
    }
}
