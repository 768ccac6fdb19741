//! Opens a connection to a peer. If the cluster has a secret, both sides prove that they know it.

use crate::raft::handshake::HANDSHAKE;
use api::BY_PROGRAM;
use api::report::LinkFault;
use axum::body::Body;
use axum::http::{HeaderMap, Request, Response, StatusCode, header};
use client::names::{self, Unresolved};
use coordinator_config::access::outbound::Outbound;
use coordinator_config::access::peers::{ANSWER_PROOF, CHALLENGE, PROOF};
use hyper::body::Incoming;
use hyper::client::conn::http1::SendRequest;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite};

/// A TCP or TLS stream.
pub trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

/// Opens a connection to a peer, through TLS if the cluster has it.
async fn open(outbound: &Outbound, greeting: &Greeting<'_>) -> std::io::Result<Box<dyn Stream>> {
    let address = greeting.address;
    let socket_addresses = names::lookup(address, greeting.lookup_limit).await?;
    let tcp = tokio::net::TcpStream::connect(&socket_addresses[..]).await?;
    tcp.set_nodelay(true)?;
    let Some(tls) = outbound.tls() else { return Ok(Box::new(tcp)) };
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    let host = host.trim_start_matches('[').trim_end_matches(']').to_owned();
    let name = rustls::pki_types::ServerName::try_from(host).map_err(std::io::Error::other)?;
    let stream = tokio_rustls::TlsConnector::from(tls.client()).connect(name, tcp).await?;
    Ok(Box::new(stream))
}

/// The contents of the HTTP request that asks a peer to upgrade the connection.
pub struct Greeting<'a> {
    pub address: &'a str,
    /// The path of the upgrade.
    pub path: &'a str,
    /// The protocol to change to.
    pub protocol: &'a str,
    /// The value of the handshake header, in which this node says who it is.
    pub handshake: &'a str,
    /// How long the name server may take.
    pub lookup_limit: std::time::Duration,
}

/// Sends the upgrade request, and returns the peer's response.
///
/// If there is a cluster secret, the peer first responds with a challenge, and the request is sent again with a proof.
/// The second response must carry the peer's own proof, even if it is a refusal.
pub async fn send(outbound: &Outbound, greeting: &Greeting<'_>) -> std::io::Result<Response<Incoming>> {
    let stream = open(outbound, greeting).await?;
    let (mut sender, connection) =
        hyper::client::conn::http1::handshake(TokioIo::new(stream)).await.map_err(std::io::Error::other)?;
    tokio::spawn(connection.with_upgrades());

    let first = send_upgrade_request(&mut sender, greeting, None).await?;
    let Some(secret) = outbound.secret() else { return Ok(first) };
    let asks_for_proof = first.status() == StatusCode::UNAUTHORIZED;
    let challenge = if asks_for_proof { header_text(first.headers(), CHALLENGE) } else { None };
    let Some(challenge) = challenge else {
        return Err(denied("the peer asked for no proof, so it has no cluster secret"));
    };

    // Read the first response to its end, so that the connection can be used again.
    let limited = http_body_util::Limited::new(first.into_body(), 64 * 1024);
    http_body_util::BodyExt::collect(limited).await.map_err(std::io::Error::other)?;

    // The proof covers the request's body, which is empty, and its handshake header.
    let signed: [&[u8]; 2] = [b"", greeting.handshake.as_bytes()];
    let (proof, nonce) =
        secret.prove(&challenge, "GET", greeting.path, &signed).map_err(std::io::Error::other)?;
    let answer = send_upgrade_request(&mut sender, greeting, Some(proof)).await?;
    match header_text(answer.headers(), ANSWER_PROOF) {
        Some(proof) if secret.is_valid_answer_proof(&challenge, &nonce, &proof) => Ok(answer),
        _ if answer.status() == StatusCode::UNAUTHORIZED => {
            Err(denied("the peer rejected our proof: the cluster secrets differ"))
        }
        _ => Err(denied("the peer did not prove that it knows the cluster secret")),
    }
}

async fn send_upgrade_request(
    sender: &mut SendRequest<Body>,
    greeting: &Greeting<'_>,
    proof: Option<String>,
) -> std::io::Result<Response<Incoming>> {
    let mut request = Request::builder()
        .uri(greeting.path)
        .header(header::HOST, greeting.address.as_bytes())
        .header(BY_PROGRAM, "1")
        // As bytes, because a node's id need not be ASCII.
        .header(HANDSHAKE, greeting.handshake.as_bytes())
        .header(header::CONNECTION, "upgrade")
        .header(header::UPGRADE, greeting.protocol);
    if let Some(proof) = proof {
        request = request.header(PROOF, proof);
    }
    let request = request.body(Body::empty()).map_err(std::io::Error::other)?;
    sender.ready().await.map_err(std::io::Error::other)?;
    sender.send_request(request).await.map_err(std::io::Error::other)
}

fn header_text(headers: &HeaderMap, name: &str) -> Option<String> {
    headers.get(name).and_then(|v| v.to_str().ok()).map(str::to_owned)
}

/// A failure to connect, with the `LinkFault` that the failing code has already identified.
#[derive(Debug, thiserror::Error)]
#[error("{why}")]
struct KnownFault {
    fault: LinkFault,
    why: String,
}

/// An error that says `why`, and in which [`fault_of`] finds `fault`.
pub(super) fn failure(fault: LinkFault, why: String) -> std::io::Error {
    std::io::Error::other(KnownFault { fault, why })
}

/// What is behind an error on the link to a peer, if it is more than a broken connection.
pub(super) fn fault_of(error: &std::io::Error) -> Option<LinkFault> {
    let inner = error.get_ref()?;
    if let Some(known) = inner.downcast_ref::<KnownFault>() {
        return Some(known.fault.clone());
    }
    if inner.is::<Unresolved>() {
        return Some(LinkFault::NameUnresolved);
    }
    if inner.is::<OtherSecret>() {
        return Some(LinkFault::SecretDiffers);
    }

    let tls = inner.downcast_ref::<rustls::Error>()?;
    Some(LinkFault::Certificate { fault: program::certificate_fault(&tls.to_string())? })
}

/// The two nodes have different cluster secrets, or the peer has none.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
struct OtherSecret(&'static str);

/// An error that says that the two nodes do not share a cluster secret.
fn denied(why: &'static str) -> std::io::Error {
    std::io::Error::new(std::io::ErrorKind::PermissionDenied, OtherSecret(why))
}

/// Raises the `SecretDiffers` condition for this peer if `failure` is about the secret, and clears it otherwise.
pub(super) fn report_secret_mismatch(peer: &str, failure: Option<&std::io::Error>) {
    let differs = program::condition::Reason::SecretDiffers.about(peer);
    match failure.and_then(|error| error.get_ref()?.downcast_ref::<OtherSecret>()) {
        Some(why) => differs.recur(
            std::time::Duration::from_secs(3),
            format!("can't connect to {peer}: {why}"),
            "Give all nodes the same cluster secret, and restart those that you changed.",
        ),
        None => differs.clear(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Error;

    #[test]
    fn an_error_is_classified_by_its_type_and_keeps_its_words() {
        let unresolved = Error::other(Unresolved::Failed("no such name".into()));
        assert_eq!(fault_of(&unresolved), Some(LinkFault::NameUnresolved));
        assert_eq!(unresolved.to_string(), "no such name");
        let hung = Error::other(Unresolved::NoAnswer(std::time::Duration::from_secs(4)));
        assert_eq!(fault_of(&hung), Some(LinkFault::NameUnresolved));

        assert_eq!(fault_of(&denied("no proof")), Some(LinkFault::SecretDiffers));
        let expired = Error::other(rustls::Error::InvalidCertificate(rustls::CertificateError::Expired));
        assert!(matches!(fault_of(&expired), Some(LinkFault::Certificate { .. })));

        assert_eq!(fault_of(&rustix::io::Errno::MFILE.into()), None);
        assert_eq!(fault_of(&Error::other("the cluster secret answers as node x")), None);
    }
}
