//! Keeps announcing a drill to the nodes for as long as it lasts.

use api::drill::Drill;
use client::{Client, Repeat};
use std::time::Duration;
use tokio::task::JoinSet;

/// The pause between two announcements, and how long a node may take to accept one.
const INTERVAL: Duration = Duration::from_secs(1);

/// A drill that is announced again and again. If this is dropped, the nodes forget the drill within seconds.
pub struct Announcement {
    pub drill: Drill,
    nodes: Vec<Client>,
    /// The task that repeats the announcement. Dropping the set stops the task.
    repeating: JoinSet<()>,
}

impl Announcement {
    /// Announces to all `nodes` that the person `by` causes a fault of this `kind` on the node with the id `node`.
    pub async fn begin(nodes: Vec<Client>, kind: &str, node: &str, by: String) -> Announcement {
        let id = format!("{:08x}", rand::random::<u32>());
        let drill = Drill { id, kind: kind.into(), node: node.into(), by, is_over: false };
        send_to_all(&nodes, &drill).await;

        let mut repeating = JoinSet::new();
        let listeners = nodes.clone();
        let repeated = drill.clone();
        repeating.spawn(async move {
            loop {
                tokio::time::sleep(INTERVAL).await;
                send_to_all(&listeners, &repeated).await;
            }
        });
        Announcement { drill, nodes, repeating }
    }

    /// Withdraws the announcement, so that the next fault counts as a real one.
    pub async fn end(self) {
        drop(self.repeating);
        send_to_all(&self.nodes, &Drill { is_over: true, ..self.drill }).await;
    }
}

/// Sends `drill` to every node. Failures are ignored: it is enough that one node knows of the drill, and the drill may
/// have stopped a node.
async fn send_to_all(nodes: &[Client], drill: &Drill) {
    let calls = nodes.iter().map(|node| {
        let node = node.with_deadline(INTERVAL);
        let drill = drill.clone();
        async move { drop(node.post::<_, Drill>("/api/admin/drill", &drill, Repeat::Never).await) }
    });
    calls.collect::<JoinSet<()>>().join_all().await;
}
