//! The first check of every request: [`listener::guard`], and that no web page calls a path meant for peers.

use crate::App;
use crate::problem::{ApiError, ApiResult};
use api::ErrorCode;
use axum::extract::{Request, State};
use axum::http::header;
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use coordinator_config::Config;
use coordinator_config::access::peers::PIECE_PATHS;
use listener::names::Names;

/// Refuses a request with a foreign host or origin, or with the wrong content type.
pub fn check(app: &App, request: &Request) -> ApiResult<()> {
    check_names(&app.own_names, request)
}

/// Like [`check`], but takes the host names under which the node may be called, so that it needs no [`App`].
pub fn check_names(own_names: &Names, request: &Request) -> ApiResult<()> {
    let is_from_web_page = request.headers().contains_key(header::ORIGIN);
    let path = request.uri().path();
    if is_from_web_page && path.starts_with("/raft/") {
        let why = "only nodes call this path; the request comes from a page";
        return Err(ApiError::new(ErrorCode::ForbiddenOrigin, why));
    }

    // A health probe of `/` may use any host name, like a request to the health routes.
    let is_probe = path == "/" && !is_from_web_page;
    listener::guard::check_source(request, |name| is_probe || own_names.has(name))?;
    check_content_type(request)
}

/// Every body must be JSON, except a piece of a project. This exception is safe from web pages, because an HTML form
/// can't send a piece's content type.
///
/// The path alone decides, so that a piece which is sent with the wrong method is refused for its method.
fn check_content_type(request: &Request) -> ApiResult<()> {
    let json_check = listener::guard::check_content_type(request);
    let path = request.uri().path();
    let is_piece = ["/api/pieces", PIECE_PATHS]
        .into_iter()
        .any(|folder| path.strip_prefix(folder).is_some_and(|rest| rest.starts_with('/')));
    if !is_piece {
        return Ok(json_check?);
    }

    let wanted = api::tree::CONTENT_TYPE;
    if json_check.is_ok() || request.headers().get(header::CONTENT_TYPE).is_some_and(|given| given == wanted)
    {
        return Ok(());
    }
    Err(ApiError::new(ErrorCode::UnsupportedMediaType, format!("send a piece with `content-type: {wanted}`")))
}

/// [`check`] as a middleware, for the peers' routes and the metrics port.
pub async fn middleware(State(app): State<App>, request: Request, next: Next) -> Response {
    match check(&app, &request) {
        Ok(()) => next.run(request).await,
        Err(refusal) => refusal.into_response(),
    }
}

/// The names that the config has for this node, and for those that serve the same cluster.
pub fn own_names(config: &Config) -> impl Iterator<Item = &str> {
    let peers = config.peers.iter().map(|peer| peer.host.as_str());
    peers
        .chain([config.host.as_str()])
        .chain(config.listen.as_deref())
        .chain(config.host_names.iter().map(String::as_str))
}
