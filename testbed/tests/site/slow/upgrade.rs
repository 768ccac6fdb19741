//! Sites that run earlier releases are upgraded by `apply`.

use super::history;
use crate::lab::{APPLY, FIRST_INSTALL, INSTALL, Lab, manual};
use serde_json::Value;
use std::path::{Path, PathBuf};
use std::process::Command;
use testbed::released::{BEFORE_HISTORY_MIGRATION, BEFORE_SEPARATE_CREDENTIALS, released_programs};

/// Makes `released.deb` of this build's package, with the programs, units and scripts of a release.
const REPACK: &str = r#"package=$1 programs=$2 source=$3 commit=$4
dpkg-deb -R "$package" root
git -C "$source" archive "$commit" deploy | tar -x
for name in coordinator holdfast monitor recovery; do strip -o "root/usr/bin/$name" "$programs/$name"; done
cp deploy/systemd/* root/usr/lib/systemd/system
for kind in sysusers tmpfiles; do cp "deploy/debian/$kind.conf" "root/usr/lib/$kind.d/holdfast.conf"; done
cp deploy/debian/postinst deploy/debian/postrm deploy/debian/prerm root/DEBIAN
rm -f root/DEBIAN/md5sums
dpkg-deb -Znone -b root released.deb"#;
/// Adds a user as that release's manual says.
const ADD_ANN: &str = "user = dict(username='ann', role='operator', password_hash=open('hash').read().strip()); \
    it['node_config']['auth_users'] = it['monitor_config']['auth_users'] = [user]";
const AS_ANN: &str = "export XDG_CONFIG_HOME=$PWD/ann";

pub fn released_package(package: &Path, commit: &str, programs: &Path, folder: &Path) -> PathBuf {
    let source = Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap();
    let mut script = Command::new("sh");
    script.args(["-ec", REPACK, "sh"]).args([package, programs, source]).arg(commit).current_dir(folder);
    testbed::process::run(&mut script).unwrap();
    folder.join("released.deb")
}

/// The private files in `/etc/holdfast` that a unit's processes can read.
fn secrets_readable_by(lab: &Lab, unit: &str) -> String {
    let script = format!(
        "user=$(systemctl show -P User {unit}) group=$(systemctl show -P Group {unit})
        setpriv --reuid $user --regid ${{group:-$user}} --init-groups \
            find /etc/holdfast -type f ! -perm -o=r -readable -printf '%f\\n' | sort | xargs"
    );
    lab.root("ops", &script).trim().to_owned()
}

fn assert_credentials_are_separate(lab: &Lab) {
    let of_monitor = "monitor.json monitor.password monitor.pem monitor.token";
    assert_eq!(secrets_readable_by(lab, "holdfast-monitor"), of_monitor);
    assert_eq!(secrets_readable_by(lab, "holdfast-backup"), "backup.token");
    assert_eq!(secrets_readable_by(lab, "holdfast-coordinator@node"), "");
}

#[tokio::test]
async fn a_site_of_0_2_0_keeps_its_logins_and_its_backups() {
    let Some(programs) = released_programs(BEFORE_SEPARATE_CREDENTIALS) else { return };
    let folder = tempfile::tempdir().unwrap();
    let started = Lab::start_with(|package| {
        released_package(package, BEFORE_SEPARATE_CREDENTIALS, &programs, folder.path())
    });
    let Some(lab) = started.await else { return };

    lab.ok(manual("Create the site").lines().next().unwrap());
    lab.ok("echo her-password | holdfast hash-password >hash");
    lab.edit("prod/site.json", ADD_ANN);
    lab.ok(APPLY);
    let login =
        "holdfast login --user ann --coordinators https://a.example:8080 --ca prod/client/nodes-ca.pem";
    lab.ok(&format!("{AS_ANN}; echo her-password | {login}"));
    let old_backup = lab.root("ops", "ls /var/backups/holdfast/*.tar");
    assert!(secrets_readable_by(&lab, "holdfast-monitor").contains("backup.token"));

    lab.start_load();
    for host in ["a", "b", "c", "ops", "w1", "desk"] {
        lab.root(host, INSTALL);
    }
    let upgraded = lab.ok(APPLY);
    lab.ok(&format!("{AS_ANN}; holdfast workers"));
    lab.root("ops", &format!("coordinator backup verify {old_backup}"));
    assert_eq!(lab.root("ops", "ls /var/backups/holdfast/*.tar").lines().count(), 2);
    assert_credentials_are_separate(&lab);

    let rotation = upgraded.split('`').find(|quoted| quoted.ends_with(" monitor-ca")).unwrap();
    assert!(!lab.ok(rotation).contains("any web site"));
    lab.end_load();

    // Neither the next upgrade nor a reboot gives the monitor's config back to the shared group.
    lab.root("ops", INSTALL);
    lab.hosts["ops"].reboot().await.unwrap();
    lab.is_protected().await;
    assert_credentials_are_separate(&lab);
    assert_eq!(lab.pages(), "");

    lab.root("ops", &format!("{FIRST_INSTALL}; systemctl restart holdfast-monitor holdfast-backup"));
}

/// Installs a host's bundle with the release's programs, and without the keys that those don't know.
fn install_release(lab: &Lab, host: &str, programs: &Path) {
    for name in ["coordinator", "monitor", "recovery"] {
        lab.hosts[host].copy(&programs.join(name), &format!("/usr/bin/{name}")).unwrap();
    }
    let bundle = lab
        .run(&format!("holdfast site bundle prod {host}.example --out bundle >/dev/null; cat bundle"))
        .unwrap();
    // The release's worker does not take its id from its token.
    let bundle = bundle.replace("--slots auto", "--slots auto --id w1.example");
    let mut bundle: Value = serde_json::from_str(&bundle.replace("_keyring_file", "_secret_file")).unwrap();
    if let Some(file) =
        bundle.pointer_mut("/services/recovery").and_then(|files| files.as_array_mut()?.last_mut())
    {
        let mut config: serde_json::Map<_, _> =
            serde_json::from_str(file["content"].as_str().unwrap()).unwrap();
        config
            .retain(|key, _| !["cert_", "key_", "monitor_", "alerts"].iter().any(|new| key.starts_with(new)));
        file["content"] = Value::from(config).to_string().into();
    }
    lab.hosts[host].write("/bundle", &bundle.to_string()).unwrap();
    lab.root(host, "holdfast site install /bundle --only node monitor recovery worker");
    if host == "w1" {
        lab.hosts[host].copy(&programs.join("holdfast"), "/released").unwrap();
        lab.root(host, "mv /released /usr/bin/holdfast; systemctl restart 'holdfast-worker*'");
    }
}

#[tokio::test]
async fn a_site_of_0_1_1_keeps_its_history() {
    let Some(programs) = released_programs(BEFORE_HISTORY_MIGRATION) else { return };
    let Some(lab) = Lab::start().await else { return };
    let hosts = ["a", "b", "c", "ops", "w1"];
    let nodes = ["a", "b", "c"].map(String::from);

    lab.ok(manual("Create the site").lines().next().unwrap());
    for host in hosts {
        install_release(&lab, host, &programs);
    }
    lab.ok("mkdir .config; ln -s ../prod/client .config/holdfast");
    lab.ok("yes {} | head -n 200 | holdfast submit --type noop --id-prefix oldest --wait --quiet");
    history::fill(&lab, &nodes);

    lab.start_load();
    lab.root(
        "a",
        "holdfast repair pause --recovery 127.0.0.1:8070 --token-file /etc/holdfast/site/daemons.password",
    );
    for host in hosts {
        lab.root(host, INSTALL);
    }
    lab.refused(&format!("{APPLY} --timeout-seconds 60"), &["restart node", "paused"]);
    lab.ok("holdfast repair resume");

    lab.is_protected().await;
    history::check(&lab, &nodes);
    lab.end_load();
    assert_eq!(lab.pages(), "");
}
