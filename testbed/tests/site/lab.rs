//! Machines with systemd, sshd and the package, and an operator without root at another one.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};
use testbed::containers::{self, Container, DEBIAN_WITH_SSH, Podman};
use testbed::wait;

pub const FIRST_INSTALL: &str = "dpkg --force-unsafe-io --install /first.deb";
const MANUAL: &str = include_str!("../../../docs/site.md");
pub const APPLY: &str = "holdfast site apply prod";
pub const ROLL_BACK: &str = "holdfast site restore prod --backup backup.tar --roll-back --yes";
pub const INSTALL: &str = "dpkg --force-unsafe-io --install /holdfast.deb";
pub const PAGER_SECRET: &str = "secret-path";
pub const SUDO: &str = "echo 'oncall ALL=(ALL) NOPASSWD: ALL' >/etc/sudoers.d/oncall";
/// All machines share this one's processors, which is no reason for an election.
const TIMERS: &str = "[Service]
Environment=HOLDFAST_HEARTBEAT_INTERVAL=300 HOLDFAST_ELECTION_TIMEOUT_MIN=1500 HOLDFAST_ELECTION_TIMEOUT_MAX=3000
";
/// Each task notes its run on the worker.
const LOAD: &str = r#"while [ ! -e stop ]; do
  n=$(date +%s%N)
  if printf '%s\n' $n-1 $n-2 | holdfast submit --wait --quiet --cwd / --template 'echo {} >>/var/lib/holdfast/worker/ran; sleep 2' >last 2>&1 &&
    holdfast tasks list >last 2>&1; then echo $n >>passed; else { date; cat last; } >>failed; fi
done"#;

pub struct Lab {
    podman: Arc<Podman>,
    package: PathBuf,
    /// The package with which a machine begins.
    first_package: PathBuf,
    began: Instant,
    pub hosts: BTreeMap<String, Container>,
}

impl Lab {
    /// The manual's hosts, ready for its first command. None if this machine can't run them.
    pub async fn start() -> Option<Lab> {
        Lab::start_with(Path::to_owned).await
    }

    /// The same, with another package that is made of this build's. [`INSTALL`] then upgrades a machine.
    pub async fn start_with(first_package: impl FnOnce(&Path) -> PathBuf) -> Option<Lab> {
        let package = containers::lacking().map_or_else(containers::package, Err);
        let package = package.inspect_err(|why| testbed::skip::because(why)).ok()?;
        let mut lab = Lab {
            podman: Podman::new().unwrap(),
            first_package: first_package(&package),
            package,
            began: Instant::now(),
            hosts: BTreeMap::new(),
        };

        lab.boot("desk").await;
        lab.hosts["desk"].write("/pager.py", include_str!("pager.py")).unwrap();
        lab.hosts["desk"].write("/load.sh", LOAD).unwrap();
        lab.root("desk", &format!("{FIRST_INSTALL}; touch /var/log/pages; systemd-run python3 /pager.py"));
        lab.ok("ssh-keygen -q -t ed25519 -N '' -f .ssh/id_ed25519; echo StrictHostKeyChecking accept-new >.ssh/config");
        for host in ["a", "b", "c", "ops", "w1"] {
            lab.add(host).await;
        }
        lab.root("ops", "apt-get install -y --no-install-recommends prometheus prometheus-alertmanager");
        Some(lab)
    }

    async fn boot(&mut self, host: &str) {
        self.hosts.remove(host);
        let files = [(self.package.clone(), "/holdfast.deb"), (self.first_package.clone(), "/first.deb")];
        let machine = self.podman.boot_from(DEBIAN_WITH_SSH, &format!("{host}.example"), &files).await;
        self.hosts.insert(host.into(), machine.unwrap());
        self.root(host, "useradd -m -s /bin/bash oncall; install -d -o oncall ~oncall/.ssh");
    }

    /// Boots a new machine with the package. One that has this name is destroyed first.
    pub async fn add(&mut self, host: &str) {
        self.boot(host).await;
        self.hosts[host]
            .write("/etc/systemd/system/holdfast-coordinator@.service.d/timers.conf", TIMERS)
            .unwrap();
        let key = self.root("desk", "cat ~oncall/.ssh/id_ed25519.pub");
        self.root(host, &format!("echo '{key}' >~oncall/.ssh/authorized_keys; {SUDO}; {FIRST_INSTALL}"));
    }

    /// Installs this build's package on every machine. A machine that is added later begins with that package.
    pub fn upgrade_packages(&mut self) {
        for host in self.hosts.keys() {
            self.root(host, INSTALL);
        }
        self.first_package = self.package.clone();
    }

    pub fn root(&self, host: &str, script: &str) -> String {
        self.hosts[host]
            .sh(&format!("set -e; {script}"))
            .unwrap_or_else(|why| panic!("{host}: {script}: {why}"))
    }

    /// Runs a script as the operator. Both results have all its output.
    pub fn run(&self, script: &str) -> Result<String, String> {
        let script = format!(
            "set -e; exec 2>&1; export HOLDFAST_PAGER_URL=http://desk.example:8099/{PAGER_SECRET}\n{script}"
        );
        self.podman.run(&[
            "exec",
            "--user=oncall",
            "--workdir=/home/oncall",
            &self.hosts["desk"].name,
            "bash",
            "-c",
            &script,
        ])
    }

    fn show(&self, script: &str) -> Result<String, String> {
        println!("\n[{} s] $ {}", self.began.elapsed().as_secs(), script.trim());
        let outcome = self.run(script);
        let (Ok(said) | Err(said)) = &outcome;
        print!("{said}");
        let has_key = said.split(|c: char| !c.is_ascii_hexdigit()).any(|word| word.len() >= 64);
        assert!(
            !has_key && !["eyJ", "PRIVATE KEY", PAGER_SECRET].iter().any(|sign| said.contains(sign)),
            "a secret was shown"
        );
        outcome
    }

    #[track_caller]
    pub fn ok(&self, script: &str) -> String {
        self.show(script).expect("the command failed")
    }

    #[track_caller]
    pub fn refused(&self, script: &str, words: &[&str]) {
        let said = self.show(script).expect_err("the command succeeded");
        assert!(words.iter().all(|word| said.contains(word)), "expected {words:?}");
    }

    /// Changes a JSON file of the site with a Python statement about `it`.
    pub fn edit(&self, file: &str, statement: &str) {
        self.ok(&format!("python3 -c \"import json; it = json.load(open('{file}')); {statement}; json.dump(it, open('{file}', 'w'))\""));
    }

    pub async fn is_protected(&self) {
        let doctor = || async { self.run("holdfast doctor --no-archive --require-protection") };
        let said = wait::until("full protection", Duration::from_secs(180), doctor).await.unwrap();
        assert_eq!(said.matches("\n  yes ").count(), 5, "{said}");
    }

    /// The alerts that have reached a person, apart from drills.
    pub fn pages(&self) -> String {
        self.root("desk", "grep -v HoldfastDrill /var/log/pages || true")
    }

    pub fn start_load(&self) {
        self.root("desk", "rm -f ~oncall/stop; systemd-run --uid=oncall --working-directory=/home/oncall flock load bash /load.sh");
    }

    /// Checks that every command of the load has passed, and that each of its tasks ran exactly once.
    pub fn end_load(&self) {
        assert_eq!(self.ok("touch stop failed; flock -w 120 load cat failed"), "");
        let rounds = self.run("cat passed").unwrap();
        let expected: String = rounds.lines().map(|round| format!("{round}-1\n{round}-2\n")).collect();
        assert_eq!(self.root("w1", "sort /var/lib/holdfast/worker/ran"), expected);
        println!("{} tasks ran once each", expected.lines().count());
    }
}

impl Drop for Lab {
    /// With `TESTBED_KEEP` set, a failed test leaves its machines running until the next one starts.
    fn drop(&mut self) {
        if std::thread::panicking() && std::env::var_os("TESTBED_KEEP").is_some() {
            std::mem::forget(std::mem::take(&mut self.hosts));
        }
    }
}

/// The commands under a heading of the manual's page.
pub fn manual(heading: &str) -> &'static str {
    let (_, section) = MANUAL.split_once(&format!("## {heading}\n")).unwrap();
    section.split_once("```sh\n").unwrap().1.split_once("```").unwrap().0
}
