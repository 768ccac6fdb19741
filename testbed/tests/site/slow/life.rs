//! One cluster's life: it starts on the last release with a history, is upgraded under load, and then meets drawn events.
//!
//! `HOLDFAST_SEED` repeats a life.

use super::usage::{Usage, fill_snapshots};
use crate::lab::{APPLY, INSTALL, Lab, ROLL_BACK, manual};
use rand::seq::{IndexedRandom, SliceRandom};
use rand::{SeedableRng, rngs::StdRng};
use serde_json::Value;
use std::collections::BTreeMap;
use std::path::Path;
use std::time::{Duration, Instant};
use testbed::released::{BEFORE_HISTORY_MIGRATION, released_programs};
use testbed::{binaries::Binaries, wait};

const EVENTS: usize = 30;
const HISTORY: &str =
    "builds --tasks 2000 --token-file prod/client/admin.token --ca prod/client/nodes-ca.pem";
/// Two crashes of one node within this time can be a crash loop, which does need a person.
const CRASH_SPACING: Duration = Duration::from_secs(600);
const UNIT: &str = "holdfast-coordinator@node";
const DATA: &str = "/var/lib/holdfast/node";

#[derive(Debug, Clone, Copy, PartialEq)]
enum Event {
    Crash,
    Hang,
    LostDatabase,
    LostLog,
    PowerCut,
    MonitorReboot,
    Resize,
    Rebuild,
    Replace,
    Rotate(&'static str),
    Renewal,
    Retention,
    Scrub,
    Backup,
    Restore,
}

/// Every kind once, then more of them, in a drawn order.
fn draw(random: &mut StdRng) -> Vec<Event> {
    use Event::*;
    let common = [Crash, Hang, LostDatabase, LostLog, PowerCut, Resize, Rebuild, Renewal, Scrub, Backup];
    let rotations = ["passwords", "token-secret", "cluster-secret", "ca"].map(Rotate);
    let mut events =
        [&common[..], &rotations, &[MonitorReboot, Resize, Replace, Retention, Restore]].concat();
    events.resize_with(EVENTS, || *common.choose(random).unwrap());
    events.shuffle(random);
    events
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

struct Life {
    lab: Lab,
    nodes: Vec<String>,
    hosts_added: usize,
    usage: Usage,
    crashed_at: BTreeMap<String, Instant>,
}

impl Life {
    async fn begin() -> Option<Life> {
        let programs = released_programs(BEFORE_HISTORY_MIGRATION)?;
        let lab = Lab::start().await?;
        let life = Life {
            lab,
            nodes: ["a", "b", "c"].map(String::from).into(),
            hosts_added: 0,
            usage: Usage::default(),
            crashed_at: BTreeMap::new(),
        };
        let (lab, hosts) = (&life.lab, ["a", "b", "c", "ops", "w1"]);
        lab.hosts["desk"]
            .copy(&Binaries::find().unwrap().path("testbed").unwrap(), "/usr/bin/testbed")
            .unwrap();
        lab.ok(manual("Create the site").lines().next().unwrap());
        hosts.iter().for_each(|host| install_release(lab, host, &programs));
        lab.ok("mkdir .config; ln -s ../prod/client .config/holdfast");
        // These are the oldest results, which retention deletes.
        lab.ok("yes {} | head -n 200 | holdfast submit --type noop --id-prefix oldest --wait --quiet");
        lab.ok(&life.history("fill"));
        fill_snapshots(lab);
        lab.start_load();
        lab.root("a", "holdfast repair pause --recovery 127.0.0.1:8070 --token-file /etc/holdfast/site/daemons.password");
        for host in hosts {
            lab.root(host, INSTALL);
        }
        lab.refused(&format!("{APPLY} --timeout-seconds 60"), &["restart node", "paused"]);
        lab.ok("holdfast repair resume");
        Some(life)
    }

    fn history(&self, verb: &str) -> String {
        let urls = Vec::from_iter(self.nodes.iter().map(|node| format!("https://{node}.example:8080")));
        format!("testbed history {verb} {HISTORY} --coordinators {}", urls.join(","))
    }

    async fn change_nodes(&mut self, added: usize, removed: &[String]) {
        for _ in 0..added {
            self.hosts_added += 1;
            let host = format!("n{}", self.hosts_added);
            self.lab.add(&host).await;
            self.nodes.push(host);
        }
        self.nodes.retain(|node| !removed.contains(node));
        self.lab.edit("prod/site.json", &format!("it['nodes'] = '{}'.split()", self.host_names()));
        self.lab.ok(&removed
            .iter()
            .fold(APPLY.to_owned(), |command, host| format!("{command} --remove {host}.example")));
        self.lab.hosts.retain(|host, _| !removed.contains(host));
    }

    fn host_names(&self) -> String {
        self.nodes.join(".example ") + ".example"
    }

    /// Runs `fault` on a host, and waits until the node's log shows `repair`.
    async fn break_node(&self, host: &str, fault: &str, repair: &str) {
        self.lab.root(host, &format!("date +@%s.%6N >/run/fault; {fault}"));
        let look = format!("journalctl -u {UNIT} --since $(cat /run/fault) | grep -E '{repair}'");
        wait::until(repair, Duration::from_secs(180), || async { self.lab.hosts[host].sh(&look) })
            .await
            .unwrap();
    }

    /// Puts the node first whose last crash is the longest ago, and waits until another would be no crash loop.
    async fn space_crashes(&mut self) {
        self.nodes.sort_by_key(|node| self.crashed_at.get(node).copied());
        if let Some(last) = self.crashed_at.get(&self.nodes[0]) {
            tokio::time::sleep(CRASH_SPACING.saturating_sub(last.elapsed())).await;
        }
        self.crashed_at.insert(self.nodes[0].clone(), Instant::now());
    }

    async fn meet(&mut self, event: Event) {
        let (lab, host) = (&self.lab, self.nodes[0].clone());
        match event {
            Event::Crash => self.break_node(&host, "pkill -KILL -x coordinator", "Started").await,
            Event::Hang => self.break_node(&host, "pkill -STOP -x coordinator", "Started").await,
            Event::LostDatabase => {
                self.break_node(&host, &format!("rm {DATA}/coordinator.duckdb"), "was rebuilt").await
            }
            Event::LostLog => self.break_node(&host, &format!("rm {DATA}/raft/*.raftlog"), "join").await,
            Event::PowerCut => lab.hosts[&host].reboot().await.unwrap(),
            Event::MonitorReboot => lab.hosts["ops"].reboot().await.unwrap(),
            Event::Resize if self.nodes.len() == 3 => self.change_nodes(2, &[]).await,
            Event::Resize => self.change_nodes(0, &[host, self.nodes[1].clone()]).await,
            Event::Replace => self.change_nodes(1, &[host]).await,
            Event::Rebuild => {
                lab.root(&host, &format!("systemctl stop holdfast-recovery {UNIT}"));
                self.lab.add(&host).await;
                self.lab.ok(APPLY);
            }
            Event::Rotate(kind) => drop(lab.ok(&format!("holdfast site rotate prod {kind}"))),
            Event::Renewal => {
                lab.edit(
                    "prod/keys.json",
                    "[old.update(end_s=old['end_s'] - 300 * 86400) for old in it['keys']['issued'].values()]",
                );
                assert!(lab.ok(APPLY).contains("node.pem"));
            }
            Event::Retention => self.expire_oldest(),
            Event::Scrub => drop(lab.ok(&format!("holdfast node verify {host}.example:8080"))),
            Event::Backup => drop(lab.root("ops", "systemctl start holdfast-backup")),
            Event::Restore => {
                lab.end_load();
                lab.ok("coordinator backup --out backup.tar");
                lab.ok(ROLL_BACK);
                lab.start_load();
            }
        }
    }

    fn expire_oldest(&self) {
        let lab = &self.lab;
        lab.end_load();
        let kept = 2000 + 2 * lab.run("cat passed").unwrap().lines().count();
        lab.edit("prod/site.json", &format!("it['node_config']['db_retention_rows'] = {kept}"));
        lab.ok(&format!(
            "{APPLY}; for host in {}; do holdfast node clean-up $host:8080; done",
            self.host_names()
        ));
        lab.refused("holdfast tasks show oldest", &["no task"]);
        lab.edit("prod/site.json", "it['node_config'].clear()");
        lab.ok(APPLY);
        lab.start_load();
    }

    /// Waits for full protection, compares every node's history, and measures what each program uses.
    async fn check(&mut self) {
        self.lab.is_protected().await;
        self.lab.ok(&self.history("check"));
        self.usage.measure(&self.lab);
    }
}

#[tokio::test]
async fn a_cluster_keeps_its_results_and_its_protection() {
    let seed = std::env::var("HOLDFAST_SEED").map_or_else(|_| rand::random(), |seed| seed.parse().unwrap());
    let mut random = StdRng::seed_from_u64(seed);
    let Some(mut life) = Life::begin().await else { return };
    life.check().await;
    for (index, event) in draw(&mut random).into_iter().enumerate() {
        life.nodes.shuffle(&mut random);
        if matches!(event, Event::Crash | Event::PowerCut) {
            life.space_crashes().await;
        }
        println!("\n=== seed {seed}, event {}: {event:?} at {}", index + 1, life.nodes[0]);
        life.meet(event).await;
        life.check().await;
        println!("pages so far: {}", life.lab.pages().lines().count());
    }
    life.lab.end_load();
    assert_eq!(life.lab.pages(), "", "none of these events needs a person");
    life.usage.assert_level();
}
