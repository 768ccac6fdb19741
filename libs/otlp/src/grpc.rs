//! OTLP over gRPC, with the clients that the OpenTelemetry project generates from its protocol.

use crate::message::Message;
use crate::settings::Destination;
use crate::transport::CONNECT_TIMEOUT;
use base64::Engine;
use base64::engine::general_purpose::{STANDARD, STANDARD_NO_PAD};
use bytes::Bytes;
use http::header::{CONTENT_TYPE, RETRY_AFTER};
use http::{HeaderMap, Response, StatusCode, Uri};
use http_body_util::BodyExt;
use hyper_util::rt::TokioIo;
use opentelemetry_proto::tonic::collector::logs::v1::logs_service_client::LogsServiceClient;
use opentelemetry_proto::tonic::collector::metrics::v1::metrics_service_client::MetricsServiceClient;
use opentelemetry_proto::tonic::collector::trace::v1::trace_service_client::TraceServiceClient;
use prost::Message as _;
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use std::error::Error;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tonic::body::Body;
use tonic::codec::CompressionEncoding;
use tonic::metadata::MetadataMap;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Extensions, Request, Status};
use tonic_types::StatusExt;
use tower::ServiceExt;

/// A request on a connection that has been silent for this long comes with a ping. Without it, a connection to a host that
/// has vanished would be used until TCP gives up.
const PING_AFTER: Duration = Duration::from_secs(30);

/// One connection to the collector, which is opened when it is needed. Cheap to clone.
#[derive(Debug, Clone)]
pub(crate) struct GrpcClient {
    channel: Channel,
    gzip: bool,
    timeout: Duration,
}

impl GrpcClient {
    pub(crate) fn new(destination: &Destination, tls: Option<ClientConfig>) -> Result<GrpcClient, String> {
        let endpoint = Endpoint::from_shared(destination.url.clone())
            .map_err(|error| program::error_chain(&error))?
            .connect_timeout(CONNECT_TIMEOUT)
            .http2_keep_alive_interval(PING_AFTER)
            .keep_alive_timeout(destination.timeout);

        let channel = match tls {
            None => endpoint.connect_lazy(),
            Some(mut tls) => {
                tls.alpn_protocols = vec![b"h2".to_vec()];
                let connector = TlsConnector::from(Arc::new(tls));
                endpoint.connect_with_connector_lazy(tower::service_fn(move |uri| {
                    connect_tls(connector.clone(), uri)
                }))
            }
        };
        Ok(GrpcClient { channel, gzip: destination.gzip, timeout: destination.timeout })
    }

    /// Sends a message. Returns the collector's answer as the HTTP response of the same meaning, or says why none came.
    pub(crate) async fn export(
        self,
        message: Message,
        headers: HeaderMap,
    ) -> Result<Response<Bytes>, String> {
        // The limit also covers the wait for a connection, which the request's own deadline does not.
        let Ok(answer) = tokio::time::timeout(self.timeout, self.call(message, headers)).await else {
            return Err(format!("no answer by gRPC within {} ms", self.timeout.as_millis()));
        };

        match answer {
            Ok(body) => Ok(Response::new(body.into())),
            // Only a status that the client has made up has a source.
            Err(status) => match status.source() {
                Some(cause) => Err(format!("gRPC: {}", program::error_chain(cause))),
                None => Ok(refusal(&status)),
            },
        }
    }

    /// Calls the service of the message's signal, and returns its encoded response.
    async fn call(&self, message: Message, mut headers: HeaderMap) -> Result<Vec<u8>, Status> {
        headers.remove(CONTENT_TYPE);
        let metadata = MetadataMap::from_headers(headers);

        // The generated clients have the same methods, but no trait in common.
        macro_rules! export_with {
            ($client:ident, $message:expr) => {{
                let mut client = $client::new(self.channel.clone().map_response(without_broken_details));
                if self.gzip {
                    client = client.send_compressed(CompressionEncoding::Gzip);
                }
                let mut request = Request::from_parts(metadata, Extensions::new(), $message);
                request.set_timeout(self.timeout);
                client.export(request).await?.into_inner().encode_to_vec()
            }};
        }
        Ok(match message {
            Message::Traces(message) => export_with!(TraceServiceClient, message),
            Message::Logs(message) => export_with!(LogsServiceClient, message),
            Message::Metrics(message) => export_with!(MetricsServiceClient, message),
        })
    }
}

/// Removes a status's details from the headers and the trailers, if they are not base64. tonic would panic on them, which
/// ends the program.
fn without_broken_details(mut response: Response<Body>) -> Response<Body> {
    fn remove_if_broken(headers: &mut HeaderMap) {
        let details = headers.get(Status::GRPC_STATUS_DETAILS);
        if details.is_some_and(|text| STANDARD.decode(text).is_err() && STANDARD_NO_PAD.decode(text).is_err())
        {
            headers.remove(Status::GRPC_STATUS_DETAILS);
        }
    }

    remove_if_broken(response.headers_mut());
    response.map(|body| {
        Body::new(body.map_frame(|mut frame| {
            if let Some(trailers) = frame.trailers_mut() {
                remove_if_broken(trailers);
            }
            frame
        }))
    })
}

async fn connect_tls(connector: TlsConnector, uri: Uri) -> io::Result<TokioIo<TlsStream<TcpStream>>> {
    let host = uri.host().unwrap_or_default().trim_matches(['[', ']']);
    let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;

    let stream = TcpStream::connect((host, uri.port_u16().unwrap_or(443))).await?;
    stream.set_nodelay(true)?;
    connector.connect(name, stream).await.map(TokioIo::new).map_err(explain_lack_of_tls)
}

/// The usual advice is to leave out `https://`, but for gRPC an address without a scheme means TLS too.
fn explain_lack_of_tls(error: io::Error) -> io::Error {
    match error.get_ref().and_then(|inner| inner.downcast_ref()) {
        Some(rustls::Error::InvalidMessage(_)) => {
            io::Error::other("it does not speak TLS; give its address as http://host:port")
        }
        _ => error,
    }
}

/// The HTTP response that makes the SDK treat a status as OTLP's specification asks: 503 is retried, and 400 is not.
fn refusal(status: &Status) -> Response<Bytes> {
    use Code::{Aborted, Cancelled, DataLoss, DeadlineExceeded, OutOfRange, ResourceExhausted, Unavailable};
    let pause = status.get_details_retry_info().and_then(|retry| retry.retry_delay);
    let may_retry = match status.code() {
        Cancelled | DeadlineExceeded | Aborted | OutOfRange | Unavailable | DataLoss => true,
        ResourceExhausted => pause.is_some(),
        _ => false,
    };

    let mut response = Response::new(Bytes::from(status.message().to_owned()));
    *response.status_mut() =
        if may_retry { StatusCode::SERVICE_UNAVAILABLE } else { StatusCode::BAD_REQUEST };
    response.extensions_mut().insert(status.code());
    if let Some(pause) = pause {
        response.headers_mut().insert(RETRY_AFTER, (pause.as_secs_f64().ceil() as u64).into());
    }
    response
}

#[cfg(test)]
mod tests {
    use super::*;
    use tonic_types::ErrorDetails;

    #[tokio::test]
    async fn a_status_with_broken_details_can_still_be_read() {
        let broken = HeaderMap::from_iter([
            (Status::GRPC_STATUS, 14.into()),
            (Status::GRPC_STATUS_DETAILS, "!!!".parse().unwrap()),
        ]);
        let trailers = std::future::ready(Some(Ok(broken.clone())));
        let mut response = Response::new(Body::new(Body::empty().with_trailers(trailers)));
        *response.headers_mut() = broken;

        let (parts, body) = without_broken_details(response).into_parts();
        for headers in [&parts.headers, body.collect().await.unwrap().trailers().unwrap()] {
            assert_eq!(Status::from_header_map(headers).unwrap().code(), Code::Unavailable);
        }
    }

    #[test]
    fn only_a_refusal_that_may_pass_is_retried() {
        let with_pause = ErrorDetails::with_retry_info(Some(Duration::from_millis(1_500)));
        for (status, expected, pause) in [
            (Status::unavailable("starting"), 503, None),
            (Status::unauthenticated("no token"), 400, None),
            (Status::resource_exhausted("too large"), 400, None),
            (Status::with_error_details(Code::ResourceExhausted, "busy", with_pause), 503, Some("2")),
        ] {
            let response = refusal(&status);
            let retry_after = response.headers().get(RETRY_AFTER).map(|value| value.to_str().unwrap());
            assert_eq!((response.status().as_u16(), retry_after), (expected, pause), "{status}");
        }
    }
}
