//! Mistakes and interruptions are named with their host, and the cluster keeps serving.

use crate::lab::{APPLY, INSTALL, Lab, PAGER_SECRET, SUDO, manual};

/// Kills the command, and every second time its part on the hosts, at random moments. Then lets it finish.
fn interrupt(lab: &Lab, command: &str, longest_s: f64) {
    for turn in 0..6 {
        let after_s = rand::random_range(0.5..longest_s);
        lab.ok(&format!("timeout -s KILL {after_s:.2} {command} || [ $? = 137 ]"));
        for host in lab.hosts.keys().filter(|_| turn % 2 == 0) {
            lab.root(host, "pkill -KILL -f '^holdfast site install' || true");
        }
    }
    lab.ok(command);
    assert_eq!(lab.ok(&format!("{APPLY} --dry-run")), "Nothing to change.\n");
}

fn refuses_edit(lab: &Lab, file: &str, statement: &str, words: &[&str]) {
    lab.run(&format!("cp {file} before.json")).unwrap();
    lab.edit(file, statement);
    lab.refused(APPLY, words);
    lab.run(&format!("cp before.json {file}")).unwrap();
}

#[tokio::test]
async fn mistakes_are_refused_and_interrupted_commands_finish() {
    let Some(lab) = Lab::start().await else { return };
    lab.ok(manual("Create the site").lines().next().unwrap());
    lab.root("a", "rm /etc/sudoers.d/oncall");
    lab.root("b", "dpkg --purge holdfast");
    lab.root("c", "NODE_ID=other HOST=127.0.0.1 DATA_DIR=/var/lib/holdfast/node ENABLE_REDUNDANCY=false timeout 8 coordinator || true");
    lab.root("ops", "echo '# ours' >>/etc/prometheus/prometheus.yml");
    lab.root("w1", "systemctl stop ssh");
    let causes = [
        "a.example: the ssh user can't become root",
        "b.example: the package holdfast is not installed",
        "c.example: /var/lib/holdfast/node holds the data of another cluster",
        "ops.example: its prometheus may serve others: someone else wrote or edited /etc/prometheus/prometheus.yml",
        "w1.example: ssh failed",
    ];
    lab.refused(APPLY, &causes);
    lab.root("a", SUDO);
    lab.root("b", INSTALL);
    lab.root("c", "mv /var/lib/holdfast/node /other");
    lab.root("ops", "sed -i '$d' /etc/prometheus/prometheus.yml");
    lab.root("w1", "systemctl start ssh");
    interrupt(&lab, APPLY, 8.0);

    lab.start_load();
    for (statement, words) in [
        ("it['nodes'][2] = 'cc.example'", ["cc.example: ssh failed", "resolve"]),
        ("it['workers'] = []", ["w1.example: site.json no longer lists it", "--remove w1.example"]),
        ("it['node_config']['max_memroy_mb'] = 900", ["the new node config", "max_memory_mb"]),
        (
            "it['worker_arguments']['w1.example'] = '--slot 2'",
            ["w1.example: the new worker config", "--slots"],
        ),
    ] {
        refuses_edit(&lab, "prod/site.json", statement, &words);
    }
    let broken = format!("it['people'] = dict(webhook_configs=[dict(url='http://a b/{PAGER_SECRET}')])");
    refuses_edit(&lab, "prod/receivers.json", &broken, &["ops.example", "receivers.json"]);
    assert_eq!(lab.ok(&format!("{APPLY} --dry-run")), "Nothing to change.\n");
    lab.root("b", "echo >>/etc/holdfast/node.json");
    lab.refused(APPLY, &["b.example: someone else wrote or edited /etc/holdfast/node.json"]);
    lab.ok(&format!("{APPLY} --overwrite"));
    lab.root("b", "ls /etc/holdfast/node.json.*.saved");

    lab.edit("prod/site.json", "it['node_config']['db_memory_limit'] = 768");
    interrupt(&lab, APPLY, 6.0);
    interrupt(&lab, "holdfast site rotate prod token-secret", 16.0);
    lab.is_protected().await;
    lab.end_load();
    assert_eq!(lab.pages(), "");

    for host in ["a", "b", "c", "ops", "w1"] {
        lab.hosts[host].reboot().await.unwrap();
    }
    lab.is_protected().await;
    lab.root("w1", "systemctl stop ssh");
    lab.edit("prod/site.json", "it['workers'] = ['ops.example']");
    let removal = format!("{APPLY} --remove w1.example");
    assert!(lab.ok(&removal).contains("If it comes back"));
    lab.root("w1", "systemctl start ssh");
    assert!(lab.ok(&removal).contains("w1.example: stop worker"));
}
