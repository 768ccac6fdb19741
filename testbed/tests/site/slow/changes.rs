//! A site is created, and then grows, is rebuilt, rotates its keys, is upgraded, shrinks and is restored.

use crate::lab::{APPLY, INSTALL, Lab, ROLL_BACK, manual};

/// When each file was written, and each unit started.
fn stamps(lab: &Lab) -> Vec<String> {
    let script = "find /etc/holdfast /etc/prometheus /var/lib/holdfast/site.json ~oncall/prod -type f -printf '%p %C@\\n' 2>&1 | sort
        systemctl show --property=InvocationID 'holdfast*' 'prometheus*' | sort";
    lab.hosts.keys().map(|host| lab.root(host, script)).collect()
}

fn rotates(lab: &Lab) {
    lab.ok(manual("Tokens for other clients"));
    lab.ok("holdfast members --token-file ci.token; cp -a prod old");
    lab.ok("holdfast token revoke ci.token");
    lab.refused("holdfast members --token-file ci.token", &["revoked"]);
    lab.root("a", "cp -a /etc/holdfast/site /old");
    for command in manual("Rotate keys").lines() {
        assert!(lab.ok(command).contains("The rotation is complete"));
    }
    lab.refused("holdfast members --token-file old/client/admin.token", &["not signed"]);
    lab.refused("holdfast members --ca old/client/nodes-ca.pem", &["certificate"]);
    lab.refused("holdfast login --user admin < old/client/admin.password", &["password"]);
    for (file, cause) in [("cluster.keyring", "secrets differ"), ("node.pem", "certificate")] {
        let check = format!(
            "sed s,/etc/holdfast/site/{file},/old/{file}, /etc/holdfast/node.json >/old/node.json; coordinator --config /old/node.json --check-peers 2>&1"
        );
        let said = lab.hosts["a"].sh(&check).unwrap_err();
        assert!(said.contains(cause), "{said}");
    }
    lab.refused("holdfast site apply old", &["a.example: this copy of the site is stale"]);
}

#[tokio::test]
async fn a_site_changes_under_load_without_a_failed_command_or_a_page() {
    let Some(mut lab) = Lab::start().await else { return };
    assert_eq!(manual("Create the site").lines().count(), 3);
    assert_eq!(lab.ok(manual("Create the site")).matches("\n  yes ").count(), 5);
    lab.root("desk", "grep HoldfastDrill /var/log/pages");
    lab.ok(manual("Prove it"));
    let before = stamps(&lab);
    assert!(lab.ok(manual("Change the site")).contains("Nothing to change."));
    assert_eq!(stamps(&lab), before);
    for place in [
        "a.example:8080/api/tasks",
        "a.example:8180/metrics",
        "ops.example:8090/api/cluster",
        "ops.example:9090",
        "ops.example:9093",
    ] {
        lab.refused(
            &format!("cat prod/client/*-ca.pem >both.pem; curl -sSf --cacert both.pem https://{place}"),
            &["401"],
        );
    }

    lab.start_load();
    rotates(&lab);
    lab.add("d").await;
    lab.add("e").await;
    lab.edit("prod/site.json", "it['nodes'] += ['d.example', 'e.example']");
    lab.ok(APPLY);
    assert_eq!(lab.ok("holdfast members").matches("voter").count(), 5);
    lab.root("a", "systemctl stop holdfast-recovery holdfast-coordinator@node");
    lab.add("a").await;
    lab.ok(APPLY);
    lab.is_protected().await;
    lab.edit("prod/site.json", "del it['nodes'][3:]");
    lab.ok(&format!("{APPLY} --remove d.example,e.example"));
    lab.root("d", "test -e /var/lib/holdfast/node/identity.json; test -z \"$(ls /etc/holdfast/site)\"; ! pgrep -x 'coordinator|recovery'");
    for host in ["a", "b", "c", "ops", "w1"] {
        lab.root(host, INSTALL);
    }
    let upgraded = lab.ok(APPLY);
    assert!(upgraded.contains("c.example: restart node") && upgraded.contains("restart worker"));
    lab.is_protected().await;
    lab.end_load();
    assert_eq!(lab.pages(), "");

    lab.ok(
        "echo true | holdfast submit --wait --cwd / --id-prefix kept; coordinator backup --out backup.tar",
    );
    lab.ok("echo true | holdfast submit --wait --cwd / --id-prefix later");
    lab.ok(&format!("cp prod/client/admin.token leaked; holdfast token revoke leaked; {APPLY}"));
    lab.ok(ROLL_BACK);
    lab.refused("holdfast members --token-file leaked", &["revoked"]);
    lab.ok("holdfast tasks show kept; echo true | timeout 120 holdfast submit --wait --cwd /");
    lab.refused("holdfast tasks show later", &["later"]);
    lab.is_protected().await;
}
