//! The piece cache of one node. What needs peers is in the testbed.

use super::*;
use ::pieces::PieceId;
use axum::http::Request;
use coordinator_node::capacity::DiskLevel;
use coordinator_services::piece_cache::CacheError;
use std::path::PathBuf;

struct Piece {
    id: PieceId,
    packed: Vec<u8>,
}

impl Piece {
    fn of(content: &[u8]) -> Piece {
        Piece { id: PieceId::of(content), packed: ::pieces::pack(content).unwrap() }
    }

    /// A piece that can't be compressed.
    fn noise(seed: u64, bytes: u64) -> Piece {
        let word =
            |number: u64| xxhash_rust::xxh3::xxh3_64_with_seed(&number.to_le_bytes(), seed).to_le_bytes();
        Piece::of(&(0..bytes / 8).flat_map(word).collect::<Vec<u8>>())
    }

    fn tree(listed: &[&Piece]) -> Piece {
        let ids: Vec<PieceId> = listed.iter().map(|piece| piece.id).collect();
        Piece::of(json!({"pieces": ids}).to_string().as_bytes())
    }
}

impl Live {
    async fn put_as(&self, id: PieceId, content_type: &str, body: &[u8]) -> Answer {
        let request = Request::put(format!("/api/pieces/{id}")).header(header::CONTENT_TYPE, content_type);
        self.send(request.body(Body::from(body.to_vec())).unwrap()).await
    }

    async fn try_put(&self, piece: &Piece) -> Answer {
        self.put_as(piece.id, api::tree::CONTENT_TYPE, &piece.packed).await
    }

    async fn put_all(&self, pieces: &[&Piece]) {
        for piece in pieces {
            let answer = self.try_put(piece).await;
            assert_eq!(answer.status, 204, "{}", answer.body);
        }
    }

    async fn missing(&self, tree: &Piece, pieces: &[&Piece]) -> Value {
        let ids: Vec<PieceId> = pieces.iter().map(|piece| piece.id).collect();
        let answer = self.post(&format!("/api/trees/{}/missing", tree.id), json!({"pieces": ids})).await;
        assert_eq!(answer.status, 200, "{}", answer.body);
        answer.body
    }

    /// Gives a new worker a task with these variables, and returns the lease's token.
    async fn hand_out(&self, worker: &str, env: Value) -> u64 {
        let registration = json!({"worker_id": worker, "slots": 1, "labels": {api::tree::LABEL: "yes"}});
        assert_eq!(self.post("/api/workers/register", registration).await.status, 200);
        let task = json!({"task_id": worker, "type": "command", "config": {"command": ["true"], "env": env}});
        let submitted = self.post("/api/tasks", task).await;
        assert_eq!(submitted.status, 201, "{}", submitted.body);
        tokens(&self.lease(worker, 1, 10_000, &[]).await)[0]
    }

    /// The packed piece, or the code of the refusal.
    async fn fetch(&self, worker: &str, token: u64, piece: &Piece, damaged: bool) -> Result<Vec<u8>, String> {
        let path = format!("/api/workers/{worker}/pieces?token={token}&piece={}&damaged={damaged}", piece.id);
        self.download(path).await
    }

    async fn fetch_returned(&self, piece: &Piece) -> Result<Vec<u8>, String> {
        self.download(format!("/api/pieces/returned/{}", piece.id)).await
    }

    async fn put_returned(&self, worker: &str, token: u64, piece: &Piece) -> Answer {
        let path = format!("/api/pieces/returned/{}?worker={worker}&token={token}", piece.id);
        let request = Request::put(path).header(header::CONTENT_TYPE, api::tree::CONTENT_TYPE);
        self.send(request.body(Body::from(piece.packed.clone())).unwrap()).await
    }

    async fn download(&self, path: String) -> Result<Vec<u8>, String> {
        let response = self.routes.answer(Request::get(path).body(Body::empty()).unwrap(), &|_| ()).await;
        let status = response.status();
        let body = response.into_body().collect().await.unwrap().to_bytes();
        if status == 200 {
            return Ok(body.to_vec());
        }
        Err(serde_json::from_slice::<api::Problem>(&body).unwrap().code.to_string())
    }

    fn piece_folder(&self) -> PathBuf {
        self.app.config.data_dir.join("pieces")
    }
}

fn naming(tree: &Piece) -> Value {
    json!({api::tree::VARIABLE: json!({"tree": tree.id}).to_string()})
}

fn warns_of(text: &str) -> bool {
    let conditions = program::condition::current();
    conditions.iter().any(|it| it.reason == "cache_too_small" && it.message.contains(text))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_waiting_worker_is_reported_and_gets_the_piece_once_it_is_sent() {
    let live = Live::leading().await;
    let piece = Piece::noise(1, ::pieces::MAX_CONTENT_BYTES as u64);
    let tree = Piece::tree(&[&piece]);
    let token = live.hand_out("w1", naming(&tree)).await;
    let at_first = json!({"missing": [tree.id, piece.id], "is_wanted": false, "cache_bytes": 4_u64 << 30});
    assert_eq!(live.missing(&tree, &[&tree, &piece]).await, at_first);

    assert_eq!(live.fetch("w1", token, &piece, false).await.unwrap_err(), "unknown_piece");
    assert_eq!(live.missing(&tree, &[]).await["is_wanted"], true);
    assert_eq!(live.missing(&piece, &[]).await["is_wanted"], false, "another tree");

    live.put_all(&[&tree, &piece]).await;
    assert_eq!(live.missing(&tree, &[&tree, &piece]).await["missing"], json!([]));
    assert_eq!(live.fetch("w1", token, &tree, false).await.unwrap(), tree.packed);
    assert!(live.fetch("w1", token, &piece, false).await.unwrap() == piece.packed);

    let metrics = live.app.telemetry.render().unwrap();
    assert!(metrics.contains("holdfast_piece_cache_size_bytes"));
    assert!(!metrics.contains("/pieces") && !metrics.contains("/api/trees"), "these requests are not timed");
    live.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_worker_reads_only_the_tree_of_a_task_that_it_holds() {
    let live = Live::leading().await;
    let own = Piece::of(b"own");
    let foreign = Piece::of(b"foreign");
    let own_tree = Piece::tree(&[&own]);
    let foreign_tree = Piece::tree(&[&foreign]);
    live.put_all(&[&own, &foreign, &own_tree, &foreign_tree]).await;
    let token = live.hand_out("w1", naming(&own_tree)).await;
    let without_tree = live.hand_out("w2", json!({})).await;

    assert_eq!(live.fetch("w1", token, &own, false).await.unwrap(), own.packed);
    assert_eq!(live.fetch("w1", token, &foreign, false).await.unwrap_err(), "forbidden");
    assert_eq!(live.fetch("w1", token, &foreign_tree, false).await.unwrap_err(), "forbidden");
    assert_eq!(live.fetch("w2", without_tree, &own, false).await.unwrap_err(), "forbidden");
    assert_eq!(live.fetch("w2", token, &own, false).await.unwrap_err(), "stale_token");

    assert_eq!(live.post("/api/tasks/w1/result", report(token, "w1")).await.status, 200);
    assert_eq!(live.fetch("w1", token, &own, false).await.unwrap_err(), "stale_token");
    live.end().await;
}

#[test]
fn operators_write_pieces_workers_read_them_and_viewers_do_neither() {
    use api::access::Role::{self, Admin, Operator, Worker};
    for (path, wanted) in [
        ("/api/pieces/{id}", [Admin, Operator]),
        ("/api/trees/{id}/missing", [Admin, Operator]),
        ("/api/workers/{id}/pieces", [Admin, Worker]),
    ] {
        let row = table().endpoints().iter().find(|row| row.path == path).unwrap();
        for role in Role::ALL {
            assert_eq!(row.allowed.allows(role), wanted.contains(&role), "{path} for {role}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn what_is_not_the_named_piece_is_refused() {
    let live = Live::idle();
    let piece = Piece::of(b"content");
    let bytes = api::tree::CONTENT_TYPE;
    let too_large = vec![0; ::pieces::MAX_PACKED_BYTES + 1];

    assert_eq!(code(&live.put_as(piece.id, bytes, &Piece::of(b"other").packed).await), "validation");
    assert_eq!(code(&live.put_as(piece.id, bytes, b"content").await), "validation");
    assert_eq!(code(&live.put_as(piece.id, bytes, &too_large).await), "body_too_large");
    assert_eq!(code(&live.put_as(piece.id, "text/plain", &piece.packed).await), "unsupported_media_type");
    let posted = live.post_text(&format!("/api/pieces/{}", piece.id), bytes, "content").await;
    assert_eq!(code(&posted), "method_not_allowed");
    assert!(!live.piece_folder().exists());

    let missing = format!("/api/trees/{}/missing", piece.id);
    assert_eq!(code(&live.post(&missing, json!({"pieces": ["../LOCK"]})).await), "validation");
    assert_eq!(code(&live.post_text(&missing, bytes, r#"{"pieces": []}"#).await), "unsupported_media_type");
    live.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_damaged_piece_is_dropped_and_asked_for_again() {
    let live = Live::leading().await;
    let piece = Piece::of(b"content");
    let tree = Piece::tree(&[&piece]);
    live.put_all(&[&tree, &piece]).await;
    let token = live.hand_out("w1", naming(&tree)).await;
    assert_eq!(live.fetch("w1", token, &piece, true).await.unwrap(), piece.packed, "damaged on the way");

    std::fs::write(live.piece_folder().join(piece.id.to_string()), "rot").unwrap();
    assert_eq!(live.fetch("w1", token, &piece, true).await.unwrap_err(), "unknown_piece");
    assert_eq!(live.missing(&tree, &[&tree, &piece]).await["missing"], json!([piece.id]));
    assert!(live.app.health.vitals().findings.is_empty());

    live.put_all(&[&piece]).await;
    assert_eq!(live.fetch("w1", token, &piece, false).await.unwrap(), piece.packed);
    live.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deleted_folder_only_makes_its_pieces_missing() {
    let live = Live::idle();
    let piece = Piece::of(b"content");
    let tree = Piece::tree(&[&piece]);
    live.put_all(&[&tree, &piece]).await;

    std::fs::remove_dir_all(live.piece_folder()).unwrap();
    live.put_all(&[&tree]).await;
    assert_eq!(live.missing(&tree, &[&tree, &piece]).await["missing"], json!([piece.id]));
    live.end().await;
}

/// Each test has its own process, and so its own conditions.
#[tokio::test(flavor = "multi_thread")]
async fn a_small_cache_drops_the_oldest_piece_and_names_its_setting() {
    let live = Live::with_config(json!({"piece_cache_mb": 1}));
    let [first, second, third] = [1, 2, 3].map(|seed| Piece::noise(seed, 400_000));
    live.put_all(&[&first, &second, &third]).await;
    assert_eq!(live.missing(&first, &[&first, &second, &third]).await["missing"], json!([first.id]));
    assert!(warns_of("`piece_cache_mb` is 1"));

    let refused = live.try_put(&Piece::noise(4, 2 << 20)).await;
    assert_eq!(code(&refused), "disk_full");
    assert!(refused.body["detail"].as_str().unwrap().contains("`piece_cache_mb` is 1"), "{}", refused.body);
    live.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cache_that_is_turned_off_says_so() {
    let live = Live::with_config(json!({"piece_cache_mb": 0}));
    let piece = Piece::of(b"content");
    assert_eq!(live.missing(&piece, &[]).await["cache_bytes"], 0);

    let refused = live.try_put(&piece).await;
    assert!(refused.body["detail"].as_str().unwrap().contains("`piece_cache_mb` is 0"), "{}", refused.body);
    live.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cleaning_up_a_full_disk_empties_the_cache_first() {
    let live = Live::leading().await;
    let piece = Piece::of(b"content");
    live.put_all(&[&piece]).await;

    let always_full =
        Config { disk_floor_percent: 0, disk_reserve_mb: 1 << 40, ..(*live.app.config).clone() };
    live.app.node.apply_config(&always_full);
    until("the disk is measured", || async { live.app.node.capacity().disk() != DiskLevel::Open }).await;

    let cleaned = live.post("/api/admin/cleanup_resources", json!({"by_hand": true})).await;
    let mut steps = cleaned.body["steps"].as_array().unwrap().iter().map(|step| step.as_str().unwrap());
    let first_on_disk = steps.find(|step| !step.contains("open files")).unwrap();
    assert!(first_on_disk.starts_with("emptied the cache of project files"), "{}", cleaned.body);
    assert_eq!(live.missing(&piece, &[&piece]).await["missing"], json!([piece.id]));
    live.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_worker_returns_files_only_for_a_task_that_it_holds() {
    let live = Live::leading().await;
    let piece = Piece::of(b"screenshot");
    let token = live.hand_out("w1", json!({})).await;

    assert_eq!(code(&live.put_returned("w2", token, &piece).await), "stale_token");
    assert_eq!(live.fetch_returned(&piece).await.unwrap_err(), "unknown_piece");
    assert_eq!(live.put_returned("w1", token, &piece).await.status, 204);

    assert_eq!(live.post("/api/tasks/w1/result", report(token, "w1")).await.status, 200);
    assert_eq!(code(&live.put_returned("w1", token, &piece).await), "stale_token");
    assert_eq!(live.fetch_returned(&piece).await.unwrap(), piece.packed);
    live.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn returned_pieces_neither_evict_nor_reveal_a_project() {
    let live = Live::with_config(json!({"piece_cache_mb": 1}));
    let project = Piece::noise(1, 1_000_000);
    let [first, second] = [2, 3].map(|seed| Piece::noise(seed, 200_000));
    live.put_all(&[&project]).await;

    let cache = &live.app.piece_cache;
    cache.put_returned(first.id, first.packed.clone().into()).await.unwrap();
    let refusal = cache.put_returned(second.id, second.packed.into()).await;
    assert!(matches!(refusal, Err(CacheError::ShareFull { .. })));

    assert_eq!(live.missing(&project, &[&project, &first]).await["missing"], json!([first.id]));
    assert_eq!(live.fetch_returned(&project).await.unwrap_err(), "unknown_piece");
    assert!(live.fetch_returned(&first).await.unwrap() == first.packed);
    live.end().await;
}
