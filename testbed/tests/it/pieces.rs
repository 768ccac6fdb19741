//! Three real nodes with a cluster secret pass pieces among themselves, and survive the loss of any one of them.

use ::pieces::PieceId;
use api::ErrorCode;
use api::tree::PieceList;
use api::worker::LeaseAnswer;
use client::{Client, Repeat};
use serde_json::{Value, json};
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::time::Duration;
use testbed::binaries::Binaries;
use testbed::{Cluster, runtime, wait};

const LIMIT: Duration = Duration::from_secs(60);
const WORKER: &str = "w1";

struct Piece {
    id: PieceId,
    packed: Vec<u8>,
}

impl Piece {
    fn of(content: &str) -> Piece {
        Piece { id: PieceId::of(content.as_bytes()), packed: ::pieces::pack(content.as_bytes()).unwrap() }
    }

    /// Its files on the nodes that have it.
    fn files(&self, cluster: &Cluster) -> Vec<PathBuf> {
        let file_on = |node| cluster.place(node).data_dir.join("pieces").join(self.id.to_string());
        (0..cluster.len()).map(file_on).filter(|file| file.exists()).collect()
    }
}

async fn connected_cluster() -> Cluster {
    let mut cluster = Cluster::prepare(3, Binaries::find().unwrap(), "coordinator").unwrap();
    let secret = cluster.folder().join("cluster.secret");
    std::fs::write(&secret, "0123456789abcdef0123456789abcdef").unwrap();
    std::fs::set_permissions(&secret, std::fs::Permissions::from_mode(0o600)).unwrap();
    for node in 0..3 {
        cluster.configure(node, &json!({"cluster_secret_file": secret})).unwrap();
    }
    cluster.start_all().await.unwrap();

    for node in 0..3 {
        wait::until("a node to reach both peers", LIMIT, || async {
            let peers = cluster.status(node).await?.peers;
            let reached = peers.iter().filter(|peer| peer.reachable).count();
            if reached == 2 { Ok(()) } else { Err(format!("{peers:?}")) }
        })
        .await
        .unwrap();
    }
    cluster
}

/// Leases a task that names the tree, and returns the token.
async fn lease_task_with(client: &Client, tree: PieceId) -> u64 {
    let worker =
        json!({"worker_id": WORKER, "slots": 1, "labels": {api::tree::LABEL: api::tree::LABEL_VALUE}});
    let _: Value = client.post("/api/workers/register", &worker, Repeat::Idempotent).await.unwrap();

    let env = json!({api::tree::VARIABLE: json!({"tree": tree}).to_string()});
    let task = json!({"task_id": "t", "type": "command", "config": {"command": ["true"], "env": env}});
    let _: Value = client.post("/api/tasks", &task, Repeat::Idempotent).await.unwrap();

    let request = json!({"slots": 1, "wait_ms": 5000});
    let path = format!("/api/workers/{WORKER}/lease");
    let leased: LeaseAnswer = client.post(&path, &request, Repeat::Idempotent).await.unwrap();
    leased.tasks[0].token
}

#[test]
fn pieces_outlive_damage_and_the_node_that_took_them() {
    runtime().block_on(async {
        let mut cluster = connected_cluster().await;
        let nodes: Vec<Client> =
            cluster.addresses().into_iter().map(|it| Client::new([it]).unwrap()).collect();
        let parts: Vec<Piece> = (0..8).map(|number| Piece::of(&format!("part {number}"))).collect();
        let ids: Vec<String> = parts.iter().map(|part| part.id.to_string()).collect();
        let tree = Piece::of(&json!({"pieces": ids}).to_string());
        let list = PieceList { pieces: ids };
        let missing =
            async |node: usize| nodes[node].missing_pieces(&tree.id.to_string(), &list).await.unwrap();
        let put =
            async |piece: &Piece| nodes[0].put_piece(&piece.id.to_string(), &piece.packed).await.unwrap();

        let token = lease_task_with(&cluster.client().unwrap(), tree.id).await;
        let get = async |node: usize, piece: &Piece, was_damaged: bool| {
            nodes[node].get_piece(WORKER, token, &piece.id.to_string(), was_damaged).await
        };

        // A worker waits at one node, and the client hears of it at another.
        let refusal = get(2, &parts[0], false).await.unwrap_err();
        assert_eq!(refusal.code(), Some(ErrorCode::UnknownPiece), "{refusal}");
        let answer = missing(0).await;
        assert!(answer.is_wanted && answer.missing == list.pieces, "{answer:?}");

        for piece in parts.iter().chain([&tree]) {
            put(piece).await;
            assert_eq!(piece.files(&cluster).len(), 2);
        }
        assert!(missing(1).await.missing.is_empty());

        // Both copies of a piece go bad. One request makes both nodes drop theirs, so the client sends it again.
        for file in parts[0].files(&cluster) {
            std::fs::write(file, "rot").unwrap();
        }
        assert_eq!(get(0, &parts[0], true).await.unwrap_err().code(), Some(ErrorCode::UnknownPiece));
        assert_eq!(missing(2).await.missing, [parts[0].id.to_string()]);
        put(&parts[0]).await;

        // Each survivor has about half of the copies, and gets the rest from the other.
        cluster.kill9(0);
        assert!(missing(1).await.missing.is_empty());
        for piece in parts.iter().chain([&tree]) {
            for node in [1, 2] {
                wait::until("a survivor to serve a piece", LIMIT, || async {
                    let packed = get(node, piece, false).await.map_err(|error| error.to_string())?;
                    assert_eq!(packed, piece.packed);
                    Ok(())
                })
                .await
                .unwrap();
            }
        }

        let late = Piece::of("sent while a node is down");
        nodes[1].put_piece(&late.id.to_string(), &late.packed).await.unwrap();
        assert_eq!(late.files(&cluster).len(), 2);
    });
}
