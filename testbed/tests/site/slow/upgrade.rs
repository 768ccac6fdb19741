//! A site that the last release has made is upgraded by `apply`.

use crate::lab::{APPLY, FIRST_INSTALL, INSTALL, Lab, manual};
use std::path::{Path, PathBuf};
use std::process::Command;
use testbed::released::{LATEST, released_programs};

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

fn released_package(package: &Path, programs: &Path, folder: &Path) -> PathBuf {
    let source = Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap();
    let mut script = Command::new("sh");
    script.args(["-ec", REPACK, "sh"]).args([package, programs, source]).arg(LATEST).current_dir(folder);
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
async fn a_site_of_the_last_release_keeps_its_logins_and_its_backups() {
    let Some(programs) = released_programs(LATEST) else { return };
    let folder = tempfile::tempdir().unwrap();
    let started = Lab::start_with(|package| released_package(package, &programs, folder.path()));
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
