//! What needs no hosts: the folder, and whether each program accepts the config in its bundle.

use crate::lab::manual;
use serde_json::Value;
use std::path::Path;
use testbed::binaries::Binaries;

fn sh(folder: &Path, script: &str) -> Result<String, String> {
    let holdfast = Binaries::find().unwrap().path("holdfast").unwrap();
    let path = format!("{}:{}", holdfast.parent().unwrap().display(), std::env::var("PATH").unwrap());
    let mut shell = std::process::Command::new("sh");
    testbed::process::run(
        shell.args(["-ec", script]).current_dir(folder).env("PATH", path).env("HOLDFAST_PROFILE", "none"),
    )
}

fn init() -> &'static str {
    manual("Create the site").lines().next().unwrap()
}

#[test]
fn the_folder_is_private_and_is_never_overwritten() {
    let folder = tempfile::tempdir().unwrap();
    let sh = |script: &str| sh(folder.path(), script);
    assert!(sh(&format!("umask 0; {}", init())).unwrap().contains("Next: holdfast site apply prod"));
    assert_eq!(sh("holdfast site bundle prod w1.example >&2; find prod -perm /077").unwrap(), "");
    let keys = sh("cat prod/keys.json").unwrap();
    for (script, cause) in [
        (init(), "prod is not empty"),
        ("holdfast site bundle prod w2.example", "not a host in site.json"),
        ("holdfast site bundle prod w1.example --out prod/keys.json", "name a new file"),
        ("head -c 900 prod/bundles/w1.example.json | holdfast site install -", "the bundle is cut short"),
        ("sed -i s/workers/wrokers/ prod/site.json; holdfast site apply prod", "`workers`"),
    ] {
        let said = sh(script).unwrap_err();
        assert!(said.contains(cause), "{said}");
    }
    assert_eq!(sh("cat prod/keys.json").unwrap(), keys);
}

#[test]
fn without_prometheus_the_pager_gets_alertmanagers_format_unless_the_site_is_older() {
    let folder = tempfile::tempdir().unwrap();
    let sh = |script: &str| sh(folder.path(), script).unwrap();
    let format_of_daemon = || {
        let bundle = sh("holdfast site bundle prod a.example --out a.json >&2; cat a.json");
        let bundle: Value = serde_json::from_str(&bundle).unwrap();
        let files = bundle["services"]["recovery"].as_array().unwrap();
        let file = files.iter().find(|file| file["path"] == "/etc/holdfast/recovery_config.json").unwrap();
        let config: Value = serde_json::from_str(file["content"].as_str().unwrap()).unwrap();
        config["alerts"].get("webhook_format").cloned()
    };

    sh(&format!("HOLDFAST_PAGER_URL=http://pager.example/ {}", init().replace(" --prometheus", "")));
    assert_eq!(format_of_daemon(), Some("alertmanager".into()));

    std::fs::write(folder.path().join("prod/receivers.json"), r#"{"webhook": "http://pager.example/"}"#)
        .unwrap();
    assert_eq!(format_of_daemon(), None);
}

#[test]
fn each_program_accepts_its_config() {
    let folder = tempfile::tempdir().unwrap();
    let (root, sh) = (folder.path().display(), |script: &str| sh(folder.path(), script));
    sh(&init().replace("ops.example", "a.example")).unwrap();
    let bundle = sh("holdfast site bundle prod a.example --out a.json >&2; cat a.json").unwrap();
    let bundle = bundle.replace("/var/lib/", "/etc/lib/").replace("/etc/", &format!("{root}/"));
    let bundle: Value = serde_json::from_str(&bundle).unwrap();
    for file in bundle["services"].as_object().unwrap().values().flat_map(|files| files.as_array().unwrap()) {
        let path = Path::new(file["path"].as_str().unwrap());
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, file["content"].as_str().unwrap()).unwrap();
    }
    sh("coordinator --check-config --config holdfast/node.json; monitor --check-config --config holdfast/monitor.json").unwrap();
    // An invalid config gives 2, and nodes that are down give 1.
    sh("recovery --check-config --config holdfast/recovery_config.json || [ $? = 1 ]").unwrap();
    if sh("command -v promtool; command -v amtool").is_err() {
        return println!("SKIPPED: promtool or amtool is missing");
    }
    sh("cd prometheus/holdfast; promtool check config prometheus.yml; promtool check web-config web.yml; amtool check-config alertmanager.yml").unwrap();
}
