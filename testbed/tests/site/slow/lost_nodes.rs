//! A site that has lost two of its three nodes comes back, from the survivor and from a nightly backup.

use crate::lab::{Lab, ROLL_BACK, manual};

fn submit(lab: &Lab, id: &str) {
    lab.ok(&format!("echo true | timeout 120 holdfast submit --wait --cwd / --id-prefix {id}"));
}

async fn lose_two_nodes(lab: &mut Lab) {
    lab.add("a").await;
    lab.add("b").await;
}

#[tokio::test]
async fn a_site_is_restored_after_it_has_lost_two_nodes() {
    let Some(mut lab) = Lab::start().await else { return };
    lab.ok(&Vec::from_iter(manual("Create the site").lines().take(2)).join("\n"));
    submit(&lab, "early");
    lab.refused("holdfast site restore prod --nightly --yes", &["has a leader", "--roll-back"]);

    lab.ok("coordinator backup --out backup.tar");
    submit(&lab, "undone");
    lab.ok(ROLL_BACK);
    lab.refused("holdfast tasks show undone", &["undone"]);
    assert_eq!(lab.pages(), "");
    submit(&lab, "after-the-backup");

    lose_two_nodes(&mut lab).await;
    lab.refused("holdfast site restore prod --nightly </dev/null", &["--survivor", "not confirmed"]);
    lab.ok("head -c 9000 prod/backups/*.tar >cut.tar");
    lab.refused("holdfast site restore prod --backup cut.tar --yes", &["no service was changed"]);
    lab.root("c", "systemctl is-active holdfast-coordinator@node");

    lab.ok(&format!("echo prod | {}", manual("Restore")));
    lab.ok("holdfast tasks show early; holdfast tasks show after-the-backup");
    lab.root("c", "ls /var/lib/holdfast/node/quarantine/*");
    lab.root("ops", "systemctl start holdfast-backup");
    submit(&lab, "latest");

    lose_two_nodes(&mut lab).await;
    lab.ok("holdfast site restore prod --nightly --yes");
    lab.ok("holdfast tasks show after-the-backup");
    lab.refused("holdfast tasks show latest", &["latest"]);
    submit(&lab, "afterwards");
    lab.is_protected().await;
}
