//! A fault that an injector only claims would pass the matrix as "contained". These must reach a client.

use client::{Client, Repeat};
use serde_json::{Value, json};
use testbed::binaries::Binaries;
use testbed::chaos::faults::{Injection, Injector};
use testbed::cluster::READY_LIMIT;
use testbed::{Cluster, wait};

#[tokio::test(flavor = "multi_thread")]
async fn a_fault_on_every_node_stops_writes_until_it_is_lifted() {
    let mut cluster = Cluster::prepare(3, Binaries::find().unwrap(), "coordinator").unwrap();
    let injector = Injector::between((0..3).map(|node| cluster.place(node).clone()).collect()).await.unwrap();
    cluster.start_all().await.unwrap();
    let write = || async {
        let client =
            Client::new(cluster.addresses()).unwrap().with_deadline(std::time::Duration::from_secs(1));
        let task = json!({"type": "noop"});
        client.post::<_, Value>("/api/tasks", &task, Repeat::Never).await.map_err(|e| e.to_string())
    };
    let faults = [
        (Injection::SlowSyncs(600_000), ""),
        (Injection::LittleMemory, "max_memory_mb"),
        (Injection::Crowd, "connections"),
    ];
    for (way, words) in faults {
        for node in 0..3 {
            injector.preload(way, node).await.unwrap();
        }
        for node in 0..3 {
            injector.inject(way, node).await.unwrap();
        }
        wait::until(&format!("{way:?} to stop writes"), READY_LIMIT, || async {
            match write().await {
                Err(why) if why.contains(words) => Ok(()),
                other => Err(format!("{other:?}")),
            }
        })
        .await
        .unwrap();
        for node in 0..3 {
            injector.lift(way, node).await.unwrap();
        }
        wait::until(&format!("writes to succeed after {way:?}"), READY_LIMIT, write).await.unwrap();
    }
}
