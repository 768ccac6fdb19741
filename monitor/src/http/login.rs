//! The login page, sessions, and the access check that runs before every route.
//!
//! `shared.gate` knows the monitor's users and their sessions, and decides who is admitted.

use super::{FORM, HTML, Route, html_page};
use crate::access::{guard, session_of};
use crate::pages;
use crate::shared::Shared;
use api::access::Login;
use api::{ErrorCode, Problem};
use askama::Template;
use axum::Json;
use axum::extract::rejection::JsonRejection;
use axum::extract::{Form, Query, Request, State};
use axum::http::{HeaderMap, Method, StatusCode, header};
use axum::middleware::Next;
use axum::response::{Html, IntoResponse, Redirect, Response};
use listener::answer::refuse;
use listener::connections::RemoteAddress;
use listener::passwords::LoginError;
use listener::route_table::{Content, Describe};
use serde::Deserialize;
use std::sync::Arc;

/// The size limit of a request's body.
const MAX_FORM_BYTES: usize = 16 * 1024;
/// Where `holdfast login` sends a password. The nodes have the same path.
const COMMAND_LOGIN_PATH: &str = "/api/auth/login";

pub(super) fn routes() -> Vec<Route> {
    vec![
        html_page("/login", "The login form.", login_form).reads_at_most(MAX_FORM_BYTES),
        Route::post("/login", "Logs a browser in.", log_in)
            .takes_bytes(FORM)
            .answers(303, "Sets the login's cookie.", Content::Empty)
            .answers(401, "The form again, with the reason.", HTML)
            .reads_at_most(MAX_FORM_BYTES),
        Route::post(COMMAND_LOGIN_PATH, "Issues a token for a name and its password.", log_in_command)
            .takes::<Login>()
            .gives::<api::access::LoggedIn>(200, "The token.")
            .refuses(&[ErrorCode::MalformedJson, ErrorCode::Unauthorized, ErrorCode::RateLimited])
            .reads_at_most(MAX_FORM_BYTES),
        Route::post("/logout", "Ends a browser's login.", log_out)
            .answers(303, "Leads to the login form.", Content::Empty)
            .reads_at_most(MAX_FORM_BYTES),
    ]
}

/// Renders a page with the given status.
fn page(status: StatusCode, page: &impl Template) -> Response {
    match page.render() {
        Ok(html) => (status, Html(html)).into_response(),
        Err(error) => refuse(&Problem::new(ErrorCode::Internal, format!("the page can't be drawn: {error}"))),
    }
}

fn header_text(headers: &HeaderMap, name: header::HeaderName) -> Option<&str> {
    headers.get(name).and_then(|value| value.to_str().ok())
}

/// Whether a path requires a login or the access token. A monitor that has neither users nor a token admits everyone.
pub(super) fn needs_login(path: &str) -> bool {
    !(path.starts_with("/static/")
        || path == "/login"
        || path == COMMAND_LOGIN_PATH
        || listener::probe::is_probe(path))
}

/// Refuses a request from a foreign origin, or one that lacks a required login, before it reaches its route.
pub(super) async fn check(State(shared): State<Arc<Shared>>, request: Request, next: Next) -> Response {
    let headers = request.headers();
    let path = request.uri().path();
    let accepts_html =
        header_text(headers, header::ACCEPT).is_some_and(|accepted| accepted.contains("text/html"));

    // Static files skip all checks: they say nothing about the cluster, and the page that shows a refusal needs them.
    if path.starts_with("/static/") {
        return next.run(request).await;
    }
    match shared.gate.check_source(&request) {
        Err(refusal) if accepts_html => {
            return page(StatusCode::FORBIDDEN, &pages::refusal_page(shared.interval, &refusal.detail));
        }
        Err(refusal) => {
            let detail = format!("{}; behind a reverse proxy, set `public_url`", refusal.detail);
            return refuse(&Problem::new(refusal.code, detail));
        }
        Ok(()) => {}
    }

    if !needs_login(path) {
        return next.run(request).await;
    }
    let session = header_text(headers, header::COOKIE).and_then(session_of);
    // Accept the token without the prefix `Bearer ` too. The service discovery of Prometheus 2.42 sends no prefix
    // unless its config names one.
    let bearer = header_text(headers, header::AUTHORIZATION)
        .map(|value| value.strip_prefix("Bearer ").unwrap_or(value));
    if shared.gate.admits(session, bearer) {
        return next.run(request).await;
    }

    if accepts_html && request.method() == Method::GET {
        let target = request.uri().path_and_query().map_or("/", |target| target.as_str());
        return Redirect::to(&format!("/login?next={}", program::percent_encode(target))).into_response();
    }
    let why = "log in at /login, or send `Authorization: Bearer` with the token of `access_token_file`";
    let mut refused = refuse(&Problem::new(ErrorCode::Unauthorized, why));
    let scheme = header::HeaderValue::from_static("Bearer");
    refused.headers_mut().insert(header::WWW_AUTHENTICATE, scheme);
    refused
}

#[derive(Debug, Deserialize)]
struct LoginQuery {
    /// The path to which the browser goes after the login.
    next: Option<String>,
}

/// Shows the login form. A monitor that requires no login redirects at once.
async fn login_form(State(shared): State<Arc<Shared>>, Query(query): Query<LoginQuery>) -> Response {
    let next = guard::local_path(query.next.as_deref().unwrap_or("/"));
    if shared.gate.is_open() {
        return Redirect::to(next).into_response();
    }
    page(StatusCode::OK, &pages::login_page(shared.interval, next, None))
}

#[derive(Deserialize)]
struct LoginForm {
    username: String,
    password: String,
    #[serde(default)]
    next: String,
}

/// Logs a browser in: sets the session's cookie, or shows the form again with the reason.
async fn log_in(
    State(shared): State<Arc<Shared>>,
    RemoteAddress(from): RemoteAddress,
    Form(form): Form<LoginForm>,
) -> Response {
    let next = guard::local_path(&form.next);
    match shared.gate.log_in(&form.username, form.password, from).await {
        Ok(cookie) => ([(header::SET_COOKIE, cookie)], Redirect::to(next)).into_response(),
        Err(why) => {
            program::passing!(warn, username = triage::evidence::report::shorten(&form.username, 60), %from, why, "a login failed");
            page(StatusCode::UNAUTHORIZED, &pages::login_page(shared.interval, next, Some(why)))
        }
    }
}

/// Issues a token to `holdfast login`.
async fn log_in_command(
    State(shared): State<Arc<Shared>>,
    RemoteAddress(from): RemoteAddress,
    login: Result<Json<Login>, JsonRejection>,
) -> Response {
    let Ok(Json(Login { username, password })) = login else {
        return refuse(&Problem::new(ErrorCode::MalformedJson, "send JSON with `username` and `password`"));
    };

    match shared.gate.log_in_command(&username, password, from).await {
        Ok(logged_in) => Json(logged_in).into_response(),
        Err(error) => {
            let username = triage::evidence::report::shorten(&username, 60);
            program::passing!(warn, username, %from, why = %error, "a login failed");

            let code = match error {
                LoginError::Wrong => ErrorCode::Unauthorized,
                LoginError::Paused { .. } => ErrorCode::RateLimited,
                LoginError::Busy => ErrorCode::Overloaded,
            };
            refuse(&Problem::new(code, error.to_string()))
        }
    }
}

/// Ends both of a browser's sessions: the one for operators' actions, and the one for viewing pages.
async fn log_out(State(shared): State<Arc<Shared>>, headers: HeaderMap) -> Response {
    shared.actions.log_out(&headers);
    let cookie = shared.gate.log_out(header_text(&headers, header::COOKIE).and_then(session_of));
    ([(header::SET_COOKIE, cookie)], Redirect::to("/login")).into_response()
}
