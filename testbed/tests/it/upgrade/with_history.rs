//! Upgrades of clusters whose history is only in the databases that the release wrote.

use super::*;
use crate::aged::node_command;
use testbed::history::{self, Profile, Workload};
use testbed::released::BEFORE_HISTORY_MIGRATION;

const DATABASE: &str = "coordinator.duckdb";
const ORIGINAL: &str = "coordinator.duckdb.original";
const WORKLOADS: [Workload; 2] =
    [Workload { profile: Profile::Suites, tasks: 100 }, Workload { profile: Profile::Builds, tasks: 10_000 }];

/// A cluster that the release has filled.
struct Site {
    cluster: Cluster,
    released: Binaries,
    installed: tempfile::TempDir,
}

impl Site {
    async fn start(nodes: usize) -> Option<Site> {
        let released = Binaries::in_folder(released_programs(BEFORE_HISTORY_MIGRATION)?);
        let installed = tempfile::tempdir().unwrap();
        install(&released, installed.path());
        let cluster = Cluster::start_with(nodes, Binaries::in_folder(installed.path())).await.unwrap();
        for workload in WORKLOADS {
            history::age(&cluster.client().unwrap(), workload).await.unwrap();
        }
        // Otherwise a node could replay every task from its log.
        for index in 0..nodes {
            node_command(&cluster, index, "clean-up").await.unwrap();
        }
        Some(Site { cluster, released, installed })
    }

    fn file(&self, index: usize, name: &str) -> PathBuf {
        self.cluster.place(index).data_dir.join(name)
    }

    /// Stops a node, runs `script` in its data directory, and starts it with these programs.
    async fn restart(&mut self, index: usize, script: &str, programs: Binaries) {
        self.cluster.stop_node(index).unwrap();
        process::run(Command::new("sh").args(["-ec", script]).current_dir(self.file(index, ""))).unwrap();
        install(&programs, self.installed.path());
        self.cluster.start_node(index).unwrap();
        self.cluster.wait_ready(index, LIMIT).await.unwrap();
    }

    async fn upgrade(&mut self, index: usize) {
        self.restart(index, "", Binaries::find().unwrap()).await;
    }

    async fn assert_whole(&self) {
        for workload in WORKLOADS {
            history::check(&self.cluster.client().unwrap(), workload).await.unwrap();
        }
    }

    /// Has the release's check run out of memory. Returns the folder in quarantine that then holds the sound database.
    async fn fail_released_check(&mut self, index: usize) -> String {
        self.cluster.configure(index, &json!({"db_memory_limit": 32})).unwrap();
        self.restart(index, "", self.released.clone()).await;
        let printed = node_command(&self.cluster, index, "verify").await.unwrap_err().to_string();
        assert!(api::integrity::is_out_of_memory(&printed), "{printed}");
        // The release advises this. It may refuse because it has begun by itself.
        let _ = node_command(&self.cluster, index, "rebuild-db").await;
        self.cluster.configure(index, &json!({"db_memory_limit": 512})).unwrap();
        let set_aside = wait::until("the release to replace its database", LIMIT, || async {
            let (client, node) = (self.cluster.client().unwrap(), self.cluster.place(index).address());
            history::status(&client, &node).await.map_err(|e| e.to_string())?;
            let entries = self.file(index, "quarantine").read_dir().into_iter().flatten().flatten();
            let with_database = entries.filter(|entry| entry.path().join(DATABASE).exists());
            with_database.map(|entry| entry.file_name()).min().ok_or("none is in quarantine".to_owned())
        });
        set_aside.await.unwrap().into_string().unwrap()
    }
}

async fn await_file(path: &Path, exists: bool) {
    let what = format!("{} to {}", path.display(), if exists { "appear" } else { "disappear" });
    let look = || async { (path.exists() == exists).then_some(()).ok_or("it has not".to_owned()) };
    wait::until(&what, LIMIT, look).await.unwrap();
}

mod slow {
    use super::*;

    #[tokio::test]
    async fn old_and_new_nodes_rebuild_from_each_other() {
        let Some(mut site) = Site::start(3).await else { return };
        site.upgrade(0).await;
        site.assert_whole().await;
        // Both peers of this node run the release.
        site.restart(0, "rm -r coordinator.duckdb*", Binaries::find().unwrap()).await;
        site.assert_whole().await;

        site.upgrade(1).await;
        site.assert_whole().await;
        // Both peers of this node are upgraded.
        node_command(&site.cluster, 2, "rebuild-db").await.unwrap();
        site.assert_whole().await;
        assert!(site.file(1, ORIGINAL).join(DATABASE).exists(), "it stays until all are upgraded");

        site.upgrade(2).await;
        for index in 0..3 {
            await_file(&site.file(index, ORIGINAL), false).await;
        }
        site.assert_whole().await;
    }

    #[tokio::test]
    async fn kills_during_the_migration_lose_nothing() {
        let Some(mut site) = Site::start(1).await else { return };
        site.cluster.kill9(0);
        install(&Binaries::find().unwrap(), site.installed.path());
        // Each process lives longer than the last, so that the kills are spread over the whole migration.
        for step in 0..14 {
            site.cluster.start_node(0).unwrap();
            await_file(&site.file(0, ORIGINAL), true).await;
            tokio::time::sleep(Duration::from_millis(10 * step * step)).await;
            assert!(site.cluster.is_running(0));
            site.cluster.kill9(0);
        }
        site.upgrade(0).await;
        site.assert_whole().await;
        node_command(&site.cluster, 0, "verify").await.unwrap();
    }

    #[tokio::test]
    async fn a_node_goes_back_to_the_release_and_is_upgraded_again() {
        let Some(mut site) = Site::start(3).await else { return };
        site.upgrade(0).await;
        site.assert_whole().await;
        let (client, later) = (site.cluster.client().unwrap(), Workload { profile: Profile::Loud, tasks: 8 });
        history::age(&client, later).await.unwrap();

        let go_back = "new=$(mktemp -d upgraded.XXX) && mv coordinator.duckdb* $new && mv $new/coordinator.duckdb.original/* .";
        for (script, programs) in [(go_back, site.released.clone()), ("", Binaries::find().unwrap())] {
            site.restart(0, script, programs).await;
            site.assert_whole().await;
            history::check(&client, later).await.unwrap();
        }
    }

    #[tokio::test]
    async fn the_release_s_check_may_fail_half_way_through_the_upgrade() {
        let Some(mut site) = Site::start(3).await else { return };
        site.upgrade(0).await;
        for index in [1, 2] {
            site.fail_released_check(index).await;
        }
        for index in [1, 2] {
            site.upgrade(index).await;
        }
        site.assert_whole().await;
    }

    #[tokio::test]
    async fn import_history_brings_back_the_only_copy_that_the_release_set_aside() {
        let Some(mut site) = Site::start(1).await else { return };
        let (folder, node) = (site.fail_released_check(0).await, site.cluster.place(0).address());
        let (_, left) = history::status(&site.cluster.client().unwrap(), &node).await.unwrap();
        assert!(left < WORKLOADS[1].tasks, "the release kept {left} results");
        site.upgrade(0).await;
        history::run_program("holdfast", &["node", "import-history", &node, "--from", &folder])
            .await
            .unwrap();
        site.assert_whole().await;
    }
}
