//! One cluster's life: it starts on the previous release with a history, is upgraded, and then meets drawn events.
//! Throughout, the operator's machine submits shell tasks and runs a test suite on the worker's host.
//!
//! `HOLDFAST_SEED` repeats a life.

use super::history;
use super::upgrade::released_package;
use super::usage::{Usage, fill_snapshots};
use crate::lab::{APPLY, Lab, ROLL_BACK, manual};
use api::history::ResultCounts;
use rand::seq::{IndexedRandom, SliceRandom};
use rand::{SeedableRng, rngs::StdRng};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};
use tempfile::TempDir;
use testbed::released::{PREVIOUS_RELEASE, released_programs};
use testbed::wait;

const EVENTS: usize = 30;
/// Two crashes of one node within this time can be a crash loop, which does need a person.
const CRASH_SPACING: Duration = Duration::from_secs(600);
const UNIT: &str = "holdfast-coordinator@node";
const DATA: &str = "/var/lib/holdfast/node";
/// Creates a suite of two tests, which pass only on the worker's host.
const CREATE_SUITE: &str = r#"install -d -m 755 /srv/suite; cd /srv/suite
for name in first second; do echo 'sleep 1; [ "$(uname -n)" = w1.example ]' >$name.test; done; chmod 644 *.test"#;
/// Runs the suite again and again. Like the lab's load, it ends once the file `stop` exists.
const SUITE_LOAD: &str = r#"while [ ! -e stop ]; do
  if (cd /srv/suite && holdfast test command --list 'ls *.test' --run 'for file in {tests}; do sh $file || exit 1; done') >suite-last 2>&1 &&
    grep -q '2 passed' suite-last; then date >>suite-passed; else { date; cat suite-last; } >>suite-failed; fi
  sleep 3
done"#;
/// How many results retention must delete.
const OLDEST_TASKS: u64 = 200;
/// How many results lie between the oldest ones and the builds. Retention may delete these or not, so the test does not
/// depend on the number of tasks that `apply` runs to check the workers.
const MARGIN_TASKS: u64 = 100;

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

struct Life {
    lab: Lab,
    nodes: Vec<String>,
    hosts_added: usize,
    usage: Usage,
    crashed_at: BTreeMap<String, Instant>,
    /// Holds the previous release's package for as long as the machines run.
    _package_folder: TempDir,
}

impl Life {
    /// Creates a site with the previous release, and gives it a history.
    async fn begin() -> Option<Life> {
        let programs = released_programs(PREVIOUS_RELEASE)?;
        let folder = tempfile::tempdir().unwrap();
        let lab =
            Lab::start_with(|package| released_package(package, PREVIOUS_RELEASE, &programs, folder.path()))
                .await?;
        let nodes = Vec::from(["a", "b", "c"].map(String::from));
        lab.ok(manual("Create the site").lines().next().unwrap());
        lab.ok(APPLY);

        for (prefix, count) in [("oldest", OLDEST_TASKS), ("margin", MARGIN_TASKS)] {
            lab.ok(&format!(
                "yes {{}} | head -n {count} | holdfast submit --type noop --id-prefix {prefix} --wait --quiet"
            ));
        }
        history::fill(&lab, &nodes);
        fill_snapshots(&lab);

        lab.root("desk", CREATE_SUITE);
        lab.hosts["desk"].write("/suite.sh", SUITE_LOAD).unwrap();

        Some(Life {
            lab,
            nodes,
            hosts_added: 0,
            usage: Usage::default(),
            crashed_at: BTreeMap::new(),
            _package_folder: folder,
        })
    }

    /// Upgrades the site under load, by the steps of the manual.
    async fn upgrade(&mut self) {
        self.start_load();
        self.await_suite().await;
        self.lab.upgrade_packages();
        self.await_suite().await;
        self.lab.ok(APPLY);
        self.await_suite().await;
        self.lab.ok("holdfast upgrade finalize");
        self.await_suite().await;
    }

    fn start_load(&self) {
        self.lab.start_load();
        self.lab.root(
            "desk",
            "systemd-run --uid=oncall --working-directory=/home/oncall flock suite-load bash /suite.sh",
        );
    }

    /// Checks that every shell task and every run of the suite has passed.
    fn end_load(&self) {
        self.lab.end_load();
        assert_eq!(self.lab.ok("touch suite-failed; flock -w 120 suite-load cat suite-failed"), "");
    }

    /// Waits until one more run of the suite has ended, and checks that no run has failed so far.
    async fn await_suite(&self) {
        self.lab.run("rm -f suite-passed").unwrap();
        let has_ended = || async { self.lab.run("test -s suite-passed || test -s suite-failed") };
        wait::until("a run of the suite", Duration::from_secs(180), has_ended).await.unwrap();
        assert_eq!(self.lab.run("touch suite-failed; cat suite-failed").unwrap(), "");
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
                self.end_load();
                lab.ok("coordinator backup --out backup.tar");
                lab.ok(ROLL_BACK);
                self.start_load();
            }
        }
    }

    fn expire_oldest(&self) {
        let lab = &self.lab;
        self.end_load();
        let kept = self.finished_tasks() - OLDEST_TASKS - MARGIN_TASKS / 2;
        lab.edit("prod/site.json", &format!("it['node_config']['db_retention_rows'] = {kept}"));
        lab.ok(&format!(
            "{APPLY}; for host in {}; do holdfast node clean-up $host:8080; done",
            self.host_names()
        ));
        lab.refused("holdfast tasks show oldest", &["no task"]);
        lab.edit("prod/site.json", "it['node_config'].clear()");
        lab.ok(APPLY);
        self.start_load();
    }

    /// The number of finished tasks in the history.
    fn finished_tasks(&self) -> u64 {
        let request = format!(
            "curl -fsS --noproxy '*' --cacert prod/client/nodes-ca.pem \
            -H \"Authorization: Bearer $(cat prod/client/admin.token)\" https://{}.example:8080/api/results/counts",
            self.nodes[0]
        );
        let counts: ResultCounts = serde_json::from_str(&self.lab.ok(&request)).unwrap();
        counts.tasks.values().sum()
    }

    /// Waits for full protection and a run of the suite, compares every node's history, and measures what each program uses.
    async fn check(&mut self) {
        self.lab.is_protected().await;
        self.await_suite().await;
        history::check(&self.lab, &self.nodes);
        self.usage.measure(&self.lab);
    }
}

#[tokio::test]
async fn a_cluster_keeps_its_results_and_its_protection() {
    let seed = std::env::var("HOLDFAST_SEED").map_or_else(|_| rand::random(), |seed| seed.parse().unwrap());
    let mut random = StdRng::seed_from_u64(seed);
    let Some(mut life) = Life::begin().await else { return };
    life.upgrade().await;
    life.check().await;
    for (index, event) in draw(&mut random).into_iter().enumerate() {
        life.nodes.shuffle(&mut random);
        if matches!(event, Event::Crash | Event::PowerCut) {
            life.space_crashes().await;
        }
        println!("\n=== seed {seed}, event {}: {event:?} at {}", index + 1, life.nodes[0]);
        life.meet(event).await;
        life.check().await;
        assert_eq!(life.lab.pages(), "", "{event:?} needs no person");
    }
    life.end_load();
    assert_eq!(life.lab.pages(), "", "none of these events needs a person");
    life.usage.assert_level();
}
