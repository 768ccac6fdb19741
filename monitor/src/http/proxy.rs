//! Serves the monitor under its public address, whether or not the proxy strips the path.

use crate::shared::Shared;
use api::{ErrorCode, Problem};
use axum::extract::{Request, State};
use axum::http::{HeaderMap, HeaderValue, header};
use axum::middleware::Next;
use axum::response::Response;
use listener::answer::refuse;
use std::sync::Arc;

/// Removes the path of `public_url` from the request, and adds that path to the response's links, redirect and cookies.
///
/// It runs before routing. With the path `/monitor`, for example, `/monitor/nodes` is routed as `/nodes`.
pub(super) async fn follow_public_url(
    State(shared): State<Arc<Shared>>,
    mut request: Request,
    next: Next,
) -> Response {
    let public = shared.gate.public_url();
    let target = request.uri().path_and_query().map_or("/", |target| target.as_str());
    if let Some(stripped_uri) = public.and_then(|url| url.strip(target)?.parse().ok()) {
        *request.uri_mut() = stripped_uri;
    }

    // Cookies are marked `Secure` only if the browser uses https. Its `Origin` takes precedence over `public_url`,
    // because a browser that bypasses the proxy and uses http would drop such a cookie.
    let is_https = match request.headers().get(header::ORIGIN) {
        Some(origin) => origin.as_bytes().starts_with(b"https:"),
        None => public.is_some_and(|url| url.is_https()),
    };

    let mut response = next.run(request).await;
    let path = public.map_or("", |url| url.path());
    let headers = response.headers_mut();
    rewrite_header(headers, header::LOCATION, |location| format!("{path}{location}"));
    rewrite_header(headers, header::SET_COOKIE, |cookie| {
        let secure = if is_https && !cookie.ends_with("; Secure") { "; Secure" } else { "" };
        let cookie =
            if path.is_empty() { cookie.into() } else { cookie.replace("Path=/;", &format!("Path={path};")) };
        format!("{cookie}{secure}")
    });

    let is_page =
        headers.get(header::CONTENT_TYPE).is_some_and(|kind| kind.as_bytes().starts_with(b"text/html"));
    if !is_page {
        return response;
    }
    let Some(public) = public else { return response };

    // Rewriting the links changes the length of the page.
    let (mut parts, body) = response.into_parts();
    parts.headers.remove(header::CONTENT_LENGTH);
    match axum::body::to_bytes(body, usize::MAX).await {
        Ok(html) => {
            Response::from_parts(parts, public.localize(&String::from_utf8_lossy(&html)).into_owned().into())
        }
        Err(error) => refuse(&Problem::new(ErrorCode::Internal, format!("the page can't be read: {error}"))),
    }
}

/// Replaces each value of the header `name` with the result of `rewrite`.
fn rewrite_header(headers: &mut HeaderMap, name: header::HeaderName, rewrite: impl Fn(&str) -> String) {
    let header::Entry::Occupied(mut values) = headers.entry(name) else { return };
    for value in values.iter_mut() {
        if let Some(changed) = value.to_str().ok().and_then(|text| HeaderValue::from_str(&rewrite(text)).ok())
        {
            *value = changed;
        }
    }
}
