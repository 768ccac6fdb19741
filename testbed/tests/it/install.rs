//! The package that `cargo install` builds, and `holdfast up`, `drill` and `down` as a new user runs them.

use serde_json::Value;
use std::path::Path;
use std::process::Command;
use testbed::binaries::Binaries;
use testbed::layout::Layout;
use testbed::ports::Ports;
use testbed::{process, wait};

#[test]
fn the_install_package_is_current_and_alone_in_compiling_duckdb() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap();
    let features = |folder: &str, option: &str| {
        let mut tree = Command::new(env!("CARGO"));
        tree.args(["tree", option, "--invert", "libduckdb-sys", "--depth", "0", "--format", "{f}"]);
        process::run(tree.current_dir(root.join(folder))).expect("UPDATE=1 rewrites deploy/cargo/Cargo.lock")
    };
    if std::env::var_os("UPDATE").is_some() {
        std::fs::copy(root.join("Cargo.lock"), root.join("deploy/cargo/Cargo.lock")).unwrap();
        features("deploy/cargo", "--quiet");
    }
    let installed = features("deploy/cargo", "--locked");
    assert!(
        installed.contains("bundled") && installed.contains("parquet"),
        "backups need Parquet: {installed}"
    );
    assert!(!features("", "--locked").contains("bundled"));

    let read = |file| std::fs::read_to_string(root.join(file)).unwrap();
    let tested = read("Cargo.lock");
    for package in
        read("deploy/cargo/Cargo.lock").split("[[package]]\n").filter(|text| text.contains("checksum"))
    {
        let (name, _) = package.split_once("version").unwrap();
        let (with_version, _) = package.split_once("source").unwrap();
        assert!(tested.contains(with_version) || !tested.contains(name), "run with UPDATE=1: {with_version}");
    }
}

#[test]
fn packages_images_and_the_manual_name_this_version() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap();
    let version = api::VERSION;
    for (file, text) in [
        ("deploy/cargo/Cargo.toml", format!("version = \"{version}\"")),
        ("deploy/helm/holdfast/Chart.yaml", format!("\nversion: {version}\nappVersion: {version}\n")),
        ("deploy/kubernetes/base/kustomization.yaml", format!("newTag: {version}\n")),
        ("docs/install.md", format!("holdfast_{version}-")),
        ("CHANGELOG.md", format!("\n## {version} (20")),
    ] {
        assert!(std::fs::read_to_string(root.join(file)).unwrap().contains(&text), "{file} lacks {text:?}");
    }
}

/// Flux packs only regular files, so the chart has copies of what it ships.
#[test]
fn the_chart_has_current_copies_of_the_rules_and_dashboards() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap();
    let chart = root.join("deploy/helm/holdfast");
    let links = process::run(Command::new("find").arg(&chart).args(["-type", "l"])).unwrap();
    assert_eq!(links.trim(), "");

    let checksums = |folder: &Path| {
        let list = "sha256sum alerts/alertmanager.yml alerts/rules/*.yml dashboards/*.json";
        process::run(Command::new("sh").args(["-c", list]).current_dir(folder)).unwrap()
    };
    assert_eq!(checksums(&chart), checksums(root), "run scripts/kubernetes.sh generate");
}

/// A user with an empty home; whatever was started is stopped with it.
struct User {
    home: tempfile::TempDir,
    base_port: u16,
    _ports: Ports,
}

impl User {
    fn new() -> User {
        let ports = |base_port| Layout { data: "".into(), nodes: 3, base_port }.ports(true, false);
        let twice = |base| [base, base + 200].into_iter().flat_map(ports).map(|(port, _)| port).collect();
        let (base_port, _ports) = Ports::take_laid_out(twice).unwrap();
        User { home: tempfile::Builder::new().prefix("it's a home ").tempdir().unwrap(), base_port, _ports }
    }

    fn command(&self, line: &str) -> Command {
        let mut command = Command::new(Binaries::find().unwrap().path("holdfast").unwrap());
        command.args(line.split(' ')).current_dir(&self.home).env("HOME", self.home.path());
        for variable in ["XDG_STATE_HOME", "HOLDFAST_COORDINATORS", "HOLDFAST_RECOVERY"] {
            command.env_remove(variable);
        }
        // Meant for another cluster: three nodes could not share it.
        command.env("HOLDFAST_DATA_DIR", "elsewhere");
        command
    }

    fn run(&self, line: &str) -> Result<String, String> {
        process::run(&mut self.command(line))
    }

    #[track_caller]
    fn refused(&self, line: &str, advice: &str) {
        let error = self.run(line).unwrap_err();
        assert!(error.contains(advice), "{error}");
    }

    async fn drill(&self, fault: &str, kind: &str) {
        let report: Value =
            serde_json::from_str(&self.run(&format!("drill {fault} --json")).unwrap()).unwrap();
        assert!(report["detected_as"] == kind && report["repaired_seconds"].is_number(), "{report}");
        assert!(report["writes_lost"] == 0 && report["writes_acknowledged"].as_u64() >= Some(20), "{report}");
        wait::answers(&wait::http(), report["incident_url"].as_str().unwrap()).await.unwrap();
    }
}

impl Drop for User {
    fn drop(&mut self) {
        let _ = self.run("down");
    }
}

#[test]
fn a_stack_that_uv_started_is_stopped_by_the_printed_command() {
    let user = User::new();
    let shell = |line: &str| {
        let mut command = Command::new("/bin/sh");
        command.args(["-c", line]).env_clear().env("HOME", user.home.path());
        process::run(
            command.env("PROGRAMS", Binaries::find().unwrap().path("holdfast").unwrap().parent().unwrap()),
        )
    };

    let up = format!(
        r#"UV=uv PATH="$PROGRAMS" holdfast up --detach --nodes 1 --workers 0 --base-port {}"#,
        user.base_port
    );
    let said = shell(&up).unwrap();
    let advice = said.lines().find_map(|line| line.split_once("stop it with: ")).unwrap().1;

    assert!(shell(advice).unwrap().contains("stopped node-1"));
}

#[tokio::test]
async fn a_stack_is_found_repairs_a_crash_and_keeps_its_data_on_other_ports() {
    let user = User::new();
    user.refused("drill crash", "holdfast up");
    user.run(&format!("up --detach --base-port {}", user.base_port)).unwrap();
    user.refused("up --detach", "holdfast down");
    assert!(user.run("status").unwrap().contains(&user.base_port.to_string()));
    user.drill("crash", "process_crash").await;
    let incidents_beside = |port: u16| {
        let mut command = user.command("incidents list");
        process::run(command.env("HOLDFAST_COORDINATORS", format!("127.0.0.1:{port}")))
    };
    assert!(incidents_beside(user.base_port).unwrap().contains("crashed-"));
    assert!(!incidents_beside(user.base_port + 200).unwrap_or_default().contains("crashed-"));
    user.run("settings set workers=4321").unwrap();
    user.run("repair pause").unwrap();
    user.refused("drill crash", "holdfast repair resume");
    user.run("down").unwrap();

    let _taken = std::net::TcpListener::bind(("127.0.0.1", user.base_port + 10)).unwrap();
    let remedy = format!("--base-port {}", user.base_port + 200);
    user.refused("up --detach", &remedy);
    user.run(&format!("up --detach {remedy}")).unwrap();
    assert!(user.run("settings get workers").unwrap().contains("4321"));
}

mod slow {
    use super::*;

    #[tokio::test]
    async fn the_other_drills_are_repaired_one_after_another() {
        let user = User::new();
        user.run(&format!("up --detach --data here --base-port {}", user.base_port)).unwrap();
        for (fault, kind) in
            [("hang", "deadlock"), ("database", "database_corruption"), ("log", "log_corruption")]
        {
            user.drill(fault, kind).await;
        }
    }
}
