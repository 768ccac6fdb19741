//! Carries a message to the collector, by HTTP or by gRPC.

use crate::export::ExportError;
use crate::grpc::GrpcClient;
use crate::message::Message;
use crate::settings::{Destination, Protocol};
use bytes::Bytes;
use client::http::Access;
use flate2::write::GzEncoder;
use http::header::{CONTENT_ENCODING, CONTENT_LENGTH};
use http::{HeaderMap, HeaderValue, Response};
use rustls::ClientConfig;
use std::io::Write;
use std::path::Path;
use std::pin::Pin;
use std::time::Duration;

/// How long connecting to the collector may take.
pub(crate) const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

/// A request that must run on the Tokio runtime. It yields the collector's answer, or says why none came.
pub(crate) type Delivery = Pin<Box<dyn Future<Output = Result<Response<Bytes>, String>> + Send>>;

#[derive(Debug)]
pub(crate) enum Transport {
    Http { client: reqwest::Client, url: String, gzip: bool },
    Grpc(GrpcClient),
}

impl Transport {
    /// Sets up the way to a destination, but does not connect yet. `ca` replaces the destination's own authorities.
    ///
    /// This must be called within the Tokio runtime.
    pub(crate) fn to(destination: &Destination, ca: Option<&Path>) -> Result<Transport, ExportError> {
        let is_secure = destination.url.to_ascii_lowercase().starts_with("https://");
        let tls = if is_secure { Some(tls_config(destination, ca)?) } else { None };

        match destination.protocol {
            Protocol::Grpc => {
                Ok(Transport::Grpc(GrpcClient::new(destination, tls).map_err(ExportError::Client)?))
            }
            Protocol::Http => {
                let client = http_client(destination, tls).map_err(|error| client_error(&error))?;
                Ok(Transport::Http { client, url: destination.url.clone(), gzip: destination.gzip })
            }
        }
    }

    /// Prepares the request for a message. An HTTP body is encoded and compressed here, on the caller's thread.
    pub(crate) fn prepare(&self, message: Message, mut headers: HeaderMap) -> std::io::Result<Delivery> {
        // The SDK has measured the message before it was amended.
        headers.remove(CONTENT_LENGTH);

        match self {
            Transport::Grpc(client) => Ok(Box::pin(client.clone().export(message, headers))),
            Transport::Http { client, url, gzip } => {
                let mut body = message.encode();
                if *gzip {
                    let mut encoder = GzEncoder::new(Vec::new(), flate2::Compression::fast());
                    encoder.write_all(&body)?;
                    body = encoder.finish()?;
                    headers.insert(CONTENT_ENCODING, HeaderValue::from_static("gzip"));
                }
                Ok(Box::pin(fetch_response(client.post(url).headers(headers).body(body))))
            }
        }
    }

    /// Names the environment's proxy, if a request to `url` passes through it. gRPC always connects directly.
    pub(crate) fn proxy_note(&self, url: &str) -> String {
        match self {
            Transport::Http { .. } => client::http::proxy_note(url),
            Transport::Grpc(_) => String::new(),
        }
    }
}

fn client_error(error: &dyn std::error::Error) -> ExportError {
    ExportError::Client(program::error_chain(error))
}

fn tls_config(destination: &Destination, ca: Option<&Path>) -> Result<ClientConfig, ExportError> {
    let access = Access::load(None, None, ca.or(destination.ca.as_deref()));
    let trust = access.and_then(|access| access.tls_trust()).map_err(|error| client_error(&error))?;
    Ok(match &destination.client_certificate {
        Some(certificate) => trust.with_client_cert_resolver(certificate.clone()),
        None => trust.with_no_client_auth(),
    })
}

fn http_client(destination: &Destination, tls: Option<ClientConfig>) -> reqwest::Result<reqwest::Client> {
    let builder = client::http::marked()
        .connect_timeout(CONNECT_TIMEOUT)
        .timeout(destination.timeout)
        .tcp_nodelay(true)
        .redirect(reqwest::redirect::Policy::none());
    match tls {
        Some(tls) => builder.tls_backend_preconfigured(tls).build(),
        None => builder.build(),
    }
}

/// Sends a request, and returns the response with only the start of its body.
async fn fetch_response(request: reqwest::RequestBuilder) -> Result<Response<Bytes>, String> {
    let answer = request.send().await.map_err(|error| program::error_chain(&error.without_url()))?;
    let status = answer.status();
    let headers = answer.headers().clone();

    let mut response = Response::new(client::body::excerpt(answer).await.into());
    *response.status_mut() = status;
    *response.headers_mut() = headers;
    Ok(response)
}
