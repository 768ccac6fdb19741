//! The Prometheus endpoint, on `prometheus_port`.

use crate::problem::ApiError;
use axum::http::{HeaderMap, Uri, header};
use axum::response::{IntoResponse, Response};
use coordinator_telemetry::Telemetry;

/// `GET /metrics` and nothing else.
pub fn router(telemetry: Telemetry) -> axum::Router {
    let render = move |uri: Uri, headers: HeaderMap| std::future::ready(scrape(&telemetry, &uri, &headers));
    let unknown = || async {
        ApiError::new(
            api::ErrorCode::UnknownEndpoint,
            "this port serves GET /metrics and nothing else; for the API, use the node's `port`",
        )
    };
    axum::Router::new()
        .route("/metrics", axum::routing::get(render))
        .fallback(unknown)
        .layer(listener::compress::layer())
}

fn scrape(telemetry: &Telemetry, uri: &Uri, headers: &HeaderMap) -> Result<Response, ApiError> {
    let text = telemetry.render().map_err(|why| ApiError::new(api::ErrorCode::Internal, why))?;

    let accept = headers.get(header::ACCEPT).and_then(|value| value.to_str().ok());
    let (content_type, body) = api::openmetrics::answer_scrape(accept, uri.query(), text)
        .map_err(|why| ApiError::new(api::ErrorCode::Validation, why))?;
    Ok(([(header::CONTENT_TYPE, content_type)], body).into_response())
}

#[cfg(test)]
mod tests {
    use super::*;
    use http_body_util::BodyExt;
    use tower::ServiceExt;

    #[tokio::test]
    async fn metrics_have_their_content_type_and_the_rest_is_a_problem() {
        let router = router(Telemetry::new("n1").unwrap());
        let get = |path: &'static str| {
            router.clone().oneshot(axum::http::Request::get(path).body(axum::body::Body::empty()).unwrap())
        };
        let answer = get("/metrics").await.unwrap();
        assert_eq!(answer.headers()[header::CONTENT_TYPE], "text/plain; version=0.0.4; charset=utf-8");
        let text = answer.into_body().collect().await.unwrap().to_bytes();
        assert!(String::from_utf8_lossy(&text).contains("service_instance_id=\"n1\""));
        let answer = get("/elsewhere").await.unwrap();
        assert_eq!(answer.status(), 404);
        assert_eq!(answer.headers()[header::CONTENT_TYPE], listener::answer::PROBLEM_JSON);
    }
}
