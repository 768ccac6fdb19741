//! Asks the running programs which keys they have.

use super::record::Record;
use super::secrets::{Found, Holder};
use super::{COMMAND_FOLDER, Error};
use api::access::{RevocationList, Role};
use client::Client;
use client::http::Access;
use kubernetes::Api;
use reqwest::tls::TlsInfo;
use serde_json::Value;
use site::keys::NodeFiles;
use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;
use tokens::Caller;

/// How long a program may take to answer.
const ANSWER_LIMIT: Duration = Duration::from_secs(3);
/// How long the token for these calls is valid. It is generous, because a node's clock may be ahead.
const TOKEN_LIFE: Duration = Duration::from_secs(3_600);
/// Every cluster has the nodes with the ordinals below this.
const FIRST_NODES: u64 = 3;

fn node_address(ordinal: u64) -> String {
    format!("coordinator-{ordinal}.coordinator:8080")
}

/// A client of the nodes, with a token that is signed for it, because the stored ones may be revoked. Returns `None`
/// until the controller has written its first files.
fn client(record: &Record, found: &Found, now_s: u64) -> Option<Client> {
    let caller = Caller { subject: "controller".to_owned(), role: Role::Operator, worker_id: None };
    let secret = record.token_secret(found).ok()?;
    let token = site::credentials::sign(&secret, &caller, TOKEN_LIFE, now_s, &site::keys::random()).ok()?;

    let authorities = Path::new(COMMAND_FOLDER).join("ca.crt");
    let access = Access::load(None, Some(token), Some(&authorities)).ok()?.without_proxy();
    let addresses = (0..FIRST_NODES).map(|ordinal| format!("https://{}", node_address(ordinal)));
    Some(Client::with_access(addresses, access).ok()?.with_deadline(ANSWER_LIMIT))
}

/// The ids of the tokens that an admin has revoked. Empty while the cluster does not answer, which only delays their
/// replacement.
pub async fn revoked_tokens(record: &Record, found: &Found, now_s: u64) -> BTreeSet<String> {
    let Some(client) = client(record, found, now_s) else { return BTreeSet::new() };
    match client.get::<RevocationList>("/api/auth/revocations").await {
        Ok(list) => list.revocations.into_iter().map(|revocation| revocation.id).collect(),
        Err(_) => BTreeSet::new(),
    }
}

/// Names a server that is not known to have the present content of its Secret. The text completes "waiting for".
pub async fn missing(api: &Api, record: &Record, found: &Found, now_s: u64) -> Result<Option<String>, Error> {
    let Some(client) = client(record, found, now_s) else {
        return Ok(Some("the controller's own credentials (its log says why)".to_owned()));
    };

    let name = Holder::Coordinator.secret();
    if !found.is_supplied(name) {
        let file = |key| found.value(name, key).unwrap_or_default();
        let files = NodeFiles {
            token_keyring: file("token.keyring"),
            cluster_keyring: file("cluster.keyring"),
            authorities: file("ca.crt"),
            certificate: Some(file("tls.crt")),
        };
        for ordinal in 0..replicas(api, "coordinator").await? {
            match client.at(&node_address(ordinal)).get::<Value>("/api/auth/keys").await {
                Ok(answer) if files.are_in_force(&answer) => {}
                Ok(_) => return Ok(Some(format!("coordinator-{ordinal} to get the new files"))),
                Err(error) => return Ok(Some(format!("coordinator-{ordinal} to answer ({error})"))),
            }
        }
    }

    for (holder, service, port) in [(Holder::Monitor, "monitor", 8090), (Holder::Recovery, "recovery", 8070)]
    {
        if found.is_supplied(holder.secret()) || replicas(api, service).await? == 0 {
            continue;
        }
        let expected = site::certificates::ids(found.value(holder.secret(), "tls.crt").unwrap_or_default());
        match served_certificate(client.access(), &format!("{service}:{port}")).await {
            Ok(id) if expected.first() == Some(&id) => {}
            Ok(_) => return Ok(Some(format!("{service}-0 to get the new files"))),
            Err(why) => return Ok(Some(format!("{service}-0 to answer ({why})"))),
        }
    }
    Ok(None)
}

/// How many pods of the StatefulSet should answer. A pod that starts later gets the Secret as it is then.
async fn replicas(api: &Api, name: &str) -> Result<u64, Error> {
    let path = api.path("apps/v1", &format!("statefulsets/{name}"))?;
    let set: Value = api.get(&path).await?.unwrap_or_default();
    let pods = set["spec"]["replicas"].as_u64().unwrap_or_default();

    // `kubectl scale` may have added pods beyond the cluster's count, which never start a node.
    let count =
        set["metadata"]["annotations"]["holdfast/replicas"].as_str().and_then(|text| text.parse().ok());
    Ok(pods.min(count.unwrap_or(pods)))
}

/// The id of the certificate that the server at `address` shows in a new handshake.
async fn served_certificate(access: &Access, address: &str) -> Result<String, String> {
    let builder = access.builder(true).map_err(|error| error.to_string())?;
    let http = builder.tls_info(true).timeout(ANSWER_LIMIT).build().map_err(|error| error.to_string())?;
    let request = http.get(format!("https://{address}/api/health"));
    let answer = request.send().await.map_err(|error| program::error_chain(&error.without_url()))?;

    let certificate = answer.extensions().get::<TlsInfo>().and_then(TlsInfo::peer_certificate);
    Ok(certificate.map(tokens::key_id).unwrap_or_default())
}
