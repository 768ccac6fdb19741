//! Brings the backup from the controller to the nodes' init containers, which share no volume with it.
//!
//! A backup holds every task's input, so the port is open only during a restore, and the path contains the order's id.
//! With security, the controller also presents the nodes' own certificate, and wants a token that was signed for this
//! order. Only a holder of the nodes' keyring can make one.

use super::order::Order;
use crate::Error;
use crate::cluster::access_of_node;
use axum::Router;
use axum::body::Body;
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use base64::Engine;
use kubernetes::Api;
use listener::connections::{Limit, Tls, serve};
use node_config::Config;
use serde::Deserialize;
use sha2::{Digest, Sha256};
use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tempfile::TempDir;
use tokens::Tokens;
use tokio_util::io::ReaderStream;
use tokio_util::sync::{CancellationToken, DropGuard};

/// The controller's Service.
const HOST: &str = "controller";
const PORT: u16 = 8061;
const MAX_CONNECTIONS: usize = 32;
const CHUNK_BYTES: usize = 256 << 10;
const CONNECT_LIMIT: Duration = Duration::from_secs(5);
/// How long a download may stand still.
const STALL_LIMIT: Duration = Duration::from_secs(60);
/// A volume in memory, in which the controller has its credentials.
const PRIVATE_FOLDER: &str = "/run/holdfast";

/// The SHA-256 of a file, in hexadecimal.
pub fn checksum(path: &Path) -> std::io::Result<String> {
    let mut file = std::fs::File::open(path)?;
    let mut hash = Sha256::new();
    let mut chunk = vec![0; CHUNK_BYTES];
    while let count @ 1.. = file.read(&mut chunk)? {
        hash.update(&chunk[..count]);
    }
    Ok(hash.finalize().iter().map(|byte| format!("{byte:02x}")).collect())
}

fn route(order: &Order) -> String {
    format!("/restores/{}", order.id)
}

/// Serves an order's backup until it is dropped.
pub struct Offer {
    order_id: String,
    file: PathBuf,
    _stop: DropGuard,
    _certificate: Option<TempDir>,
}

impl Offer {
    pub async fn open(api: &Api, order: &Order, is_secure: bool) -> Result<Offer, Error> {
        let stop = CancellationToken::new();
        let stop_on_drop = stop.clone().drop_guard();

        let mut tokens = None;
        let mut tls = None;
        let mut certificate = None;
        if is_secure {
            let secret = NodeSecret::read(api).await?;
            let folder = tempfile::tempdir_in(PRIVATE_FOLDER);
            let folder = folder.map_err(Error::io("write into", Path::new(PRIVATE_FOLDER)))?;
            tokens = Some(secret.tokens()?);
            tls = Some(secret.tls(folder.path(), stop.clone())?);
            certificate = Some(folder);
        }

        let listening = listener::bind::listen(None, PORT).await;
        let socket =
            listening.map_err(|reason| Error::Io { what: format!("listen on port {PORT}"), reason })?;
        tokio::spawn(serve(socket, router(order, tokens).into(), Limit::new(MAX_CONNECTIONS), tls, stop));
        Ok(Offer {
            order_id: order.id.clone(),
            file: order.file.clone(),
            _stop: stop_on_drop,
            _certificate: certificate,
        })
    }

    pub fn is_for(&self, order: &Order) -> bool {
        self.order_id == order.id && self.file == order.file
    }
}

/// The one route, which needs no token if `tokens` is `None`.
fn router(order: &Order, tokens: Option<Tokens>) -> Router {
    let offered = Arc::new((order.clone(), tokens));
    let answer = move |headers: HeaderMap| async move {
        let (order, tokens) = &*offered;
        if tokens.as_ref().is_some_and(|tokens| !is_entitled(tokens, &order.id, &headers)) {
            return (StatusCode::UNAUTHORIZED, "only a node may fetch the backup").into_response();
        }
        send(&order.file).await
    };
    Router::new().route(&route(order), get(answer))
}

fn is_entitled(tokens: &Tokens, order_id: &str, headers: &HeaderMap) -> bool {
    let token =
        headers.get(header::AUTHORIZATION).and_then(|value| value.to_str().ok()?.strip_prefix("Bearer "));
    token.and_then(|token| tokens.credential(token).ok()).is_some_and(|credential| credential.id == order_id)
}

async fn send(file: &Path) -> Response {
    match tokio::fs::File::open(file).await {
        Ok(open) => Body::from_stream(ReaderStream::with_capacity(open, CHUNK_BYTES)).into_response(),
        Err(error) => (StatusCode::GONE, format!("{}: {error}", file.display())).into_response(),
    }
}

/// The Secret `holdfast-coordinator`.
#[derive(Deserialize)]
struct NodeSecret {
    data: BTreeMap<String, String>,
}

impl NodeSecret {
    async fn read(api: &Api) -> Result<NodeSecret, Error> {
        let found = api.get(&api.path("v1", "secrets/holdfast-coordinator")?).await?;
        found.ok_or_else(|| Error::Secret("it does not exist".into()))
    }

    fn value(&self, key: &str) -> Result<Vec<u8>, Error> {
        let decoded = self.data.get(key).and_then(|text| base64::prelude::BASE64_STANDARD.decode(text).ok());
        decoded.ok_or_else(|| Error::Secret(format!("it lacks {key}")))
    }

    fn tokens(&self) -> Result<Tokens, Error> {
        let keyring = self.value("token.keyring")?;
        let secrets = node_config::keyring::parse(&String::from_utf8_lossy(&keyring))
            .map_err(|why| Error::Secret(format!("token.keyring {why}")))?;

        // A keyring is never empty.
        let first = Tokens::new(secrets[0].as_bytes());
        Ok(secrets[1..].iter().fold(first, |tokens, secret| tokens.accepting(secret.as_bytes())))
    }

    /// Writes the certificate and its key into `folder`, and loads them.
    fn tls(&self, folder: &Path, stop: CancellationToken) -> Result<Tls, Error> {
        for key in ["tls.crt", "tls.key"] {
            let path = folder.join(key);
            std::fs::write(&path, self.value(key)?).map_err(Error::io("write", &path))?;
        }
        let loaded = listener::tls::Tls::load(folder.join("tls.crt"), folder.join("tls.key"));
        Ok(loaded.map_err(|error| Error::Secret(error.to_string()))?.start(stop))
    }
}

/// Downloads the order's backup to `target`, in the pod of the node that `config` describes.
pub async fn fetch(config: &Config, order: &Order, uses_tls: bool, target: &Path) -> Result<(), Error> {
    let failed = |error: &dyn std::error::Error| Error::Download(program::error_chain(error));
    let addresses = Vec::from_iter(tokio::net::lookup_host((HOST, PORT)).await.map_err(|e| failed(&e))?);

    // The nodes' certificate does not name the controller, so it is called by this node's own name.
    let host = config.advertised_host();
    let access = access_of_node(config, order.id.clone())?;
    let builder = access.builder(uses_tls).map_err(|e| failed(&e))?.resolve_to_addrs(&host, &addresses);
    let http =
        builder.connect_timeout(CONNECT_LIMIT).read_timeout(STALL_LIMIT).build().map_err(|e| failed(&e))?;

    let request = if uses_tls {
        access.authorize(http.get(format!("https://{host}:{PORT}{}", route(order))))
    } else {
        http.get(format!("http://{host}:{PORT}{}", route(order)))
    };
    save(request, order, target).await
}

/// Writes the answer to `target`, and checks it against the order.
async fn save(request: reqwest::RequestBuilder, order: &Order, target: &Path) -> Result<(), Error> {
    let failed = |error: reqwest::Error| Error::Download(program::error_chain(&error.without_url()));
    let mut response = request.send().await.map_err(failed)?;
    if !response.status().is_success() {
        return Err(Error::Download(client::body::refusal(response).await));
    }

    let mut file = std::fs::File::create(target).map_err(Error::io("write", target))?;
    while let Some(chunk) = response.chunk().await.map_err(failed)? {
        file.write_all(&chunk).map_err(Error::io("write", target))?;
    }

    if checksum(target).map_err(Error::io("read", target))? != order.checksum {
        let why = "it has changed since it was verified".to_owned();
        return Err(Error::BadBackup { path: order.file.clone(), why });
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::restore::order::Phase;
    use tokens::Caller;

    const SECRET: &[u8] = b"0123456789abcdef0123456789abcdef";

    fn token(secret: &[u8], id: &str) -> String {
        let life = Duration::from_secs(60);
        Tokens::new(secret).issue(&Caller::anybody(), life, tokens::now_s(), id.into()).unwrap().0
    }

    #[tokio::test]
    async fn only_a_token_for_the_order_gets_the_backup_and_only_unchanged() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("backup.tar");
        let target = folder.path().join("fetched.tar");
        std::fs::write(&file, "tasks").unwrap();
        let order = Order {
            id: "order".into(),
            installation: "u".into(),
            checksum: checksum(&file).unwrap(),
            file: file.clone(),
            nodes: [0, 1, 2].into(),
            keeps_maintenance: false,
            phase: Phase::Ordered,
            waits_for: None,
        };

        let socket = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}{}", socket.local_addr().unwrap(), route(&order));
        let routes = router(&order, Some(Tokens::new(SECRET))).into();
        tokio::spawn(serve(socket, routes, Limit::new(MAX_CONNECTIONS), None, CancellationToken::new()));
        let http = client::http::builder().build().unwrap();
        let request = |token: String| http.get(&url).bearer_auth(token);

        for refused in [http.get(&url), request(token(SECRET, "a login")), request(token(b"other", "order"))]
        {
            assert!(matches!(save(refused, &order, &target).await, Err(Error::Download(_))));
        }

        save(request(token(SECRET, "order")), &order, &target).await.unwrap();
        assert_eq!(std::fs::read(&target).unwrap(), b"tasks");

        std::fs::write(&file, "other tasks").unwrap();
        let changed = save(request(token(SECRET, "order")), &order, &target).await;
        assert!(matches!(changed, Err(Error::BadBackup { .. })));
    }
}
