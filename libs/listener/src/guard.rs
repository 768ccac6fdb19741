//! PURE. Checks a request before it is served: its host, its origin and its content type.
//!
//! An operator's browser can reach the cluster. A foreign web page in that browser must not be able to read or change
//! anything. Three rules ensure that on every path:
//!
//! - The `Host` must be an IP address or one of this program's names ([`crate::names`]), because a foreign site can
//!   point its own name at our address. Health probes may use any name, because load balancers do. A request without a
//!   `Host` passes, because browsers always send that header.
//! - If a request has an `Origin`, the origin must be the host and port to which the request was sent.
//! - A body must have a JSON content type. An HTML form can't send that type, so no form can post here.
//!
//! Our own programs mark their requests with [`BY_PROGRAM`] and may use any name. They need that, because a node takes
//! a peer's name from its own config, and the peer may not know that name.

use crate::probe::is_probe;
use api::BY_PROGRAM;
use api::{ErrorCode, Problem};
use http::{HeaderMap, Method, Request, header};
use hyper::body::Body;
use std::net::{IpAddr, Ipv6Addr};

/// Refuses a request that has a foreign `Host` or a foreign `Origin`. `is_own` says whether a name is this program's.
pub fn check_source<B>(request: &Request<B>, is_own: impl Fn(&str) -> bool) -> Result<(), Problem> {
    let headers = request.headers();
    let is_from_web_page = headers.contains_key(header::ORIGIN);
    // Our own programs and health probes may use any name. A request from a web page never may.
    let may_use_any_name =
        !is_from_web_page && (headers.contains_key(BY_PROGRAM) || is_probe(request.uri().path()));
    if !may_use_any_name {
        check_host(headers, is_own)?;
    }
    if is_from_web_page { check_origin(headers) } else { Ok(()) }
}

/// Refuses a request whose `Host` is neither an IP address nor a name that `is_own` accepts.
pub fn check_host(headers: &HeaderMap, is_own: impl Fn(&str) -> bool) -> Result<(), Problem> {
    for value in headers.get_all(header::HOST) {
        let (host, _) = split_port(value.to_str().unwrap_or("unreadable"), "");
        if !host.is_empty() && !is_address(host) && !is_own(host) {
            return forbidden(format!(
                "`{}` is not a name of this program: use an IP address, or add the name to `host_names` in its config",
                shown(host)
            ));
        }
    }
    Ok(())
}

/// True if `host` is an IP address. Those are always allowed, because a third party can't point one at this program.
fn is_address(host: &str) -> bool {
    match host.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')) {
        Some(inner) => inner.split('%').next().is_some_and(|address| address.parse::<Ipv6Addr>().is_ok()),
        None => host.parse::<IpAddr>().is_ok(),
    }
}

/// Refuses a request from a page that this program did not serve.
fn check_origin(headers: &HeaderMap) -> Result<(), Problem> {
    let text = |name| headers.get(name).map(|value| value.to_str().unwrap_or("unreadable"));
    let origin = text(header::ORIGIN).unwrap_or_default();
    let host = text(header::HOST).unwrap_or_default();
    let (default_port, origin_authority) = match origin.split_once("://") {
        Some(("http", rest)) => ("80", rest),
        Some(("https", rest)) => ("443", rest),
        _ => return forbidden(format!("origin `{}` is not this program", shown(origin))),
    };

    let (host_name, host_port) = split_port(host, default_port);
    let (origin_name, origin_port) = split_port(origin_authority, default_port);
    if host_name.is_empty() || !host_name.eq_ignore_ascii_case(origin_name) || host_port != origin_port {
        let origin = shown(origin);
        let host = shown(host);
        return forbidden(format!("origin `{origin}` does not match the requested host `{host}`"));
    }
    Ok(())
}

/// Refuses a body that does not say that it is JSON.
pub fn check_content_type<B: Body>(request: &Request<B>) -> Result<(), Problem> {
    if !matches!(*request.method(), Method::POST | Method::PUT | Method::PATCH | Method::DELETE) {
        return Ok(());
    }

    let value = request.headers().get(header::CONTENT_TYPE);
    if value.is_some_and(|v| v.as_bytes() == b"application/json") {
        return Ok(());
    }

    let content_type = value.map(|v| v.to_str().unwrap_or("unreadable"));
    // The media type is the content type without parameters such as `; charset=utf-8`.
    let media_type = content_type.and_then(|v| v.split(';').next()).unwrap_or("").trim().to_ascii_lowercase();
    let why = match content_type {
        Some(_) if media_type == "application/json" || media_type.ends_with("+json") => return Ok(()),
        None if request.body().is_end_stream() => return Ok(()),
        None => "the body has no content type; send `content-type: application/json`".to_owned(),
        Some(other) => {
            format!("the content type is `{}`; send `content-type: application/json`", shown(other))
        }
    };
    Err(Problem::new(ErrorCode::UnsupportedMediaType, why))
}

fn forbidden(why: String) -> Result<(), Problem> {
    Err(Problem::new(ErrorCode::ForbiddenOrigin, why))
}

/// Shortens and escapes text from a request, for use in a message.
fn shown(text: &str) -> String {
    text.chars().take(80).flat_map(char::escape_debug).collect()
}

/// Splits `host:port` into the host and the port. If the port is missing, returns `default_port` for it.
fn split_port<'a>(authority: &'a str, default_port: &'a str) -> (&'a str, &'a str) {
    match authority.rsplit_once(':') {
        Some((host, port)) if !port.is_empty() && port.bytes().all(|b| b.is_ascii_digit()) => (host, port),
        _ => (authority, default_port),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use http_body_util::{Empty, Full};

    /// Is a GET of this path with these headers served?
    fn served(path: &str, headers: &[(&str, &str)]) -> bool {
        let mut request = Request::get(path);
        for (name, value) in headers {
            request = request.header(*name, value.as_bytes());
        }
        let is_own = |name: &str| ["node1.example.com", "localhost"].contains(&name.to_lowercase().as_str());
        check_source(&request.body(()).unwrap(), is_own).is_ok()
    }

    fn from_page(origin: &str, host: &str) -> bool {
        served("/api/tasks", &[("host", host), ("origin", origin)])
    }

    #[test]
    fn a_page_may_only_call_the_program_that_served_it() {
        assert!(from_page("http://127.0.0.1:8080", "127.0.0.1:8080"));
        assert!(from_page("http://localhost:8080", "LOCALHOST:8080"));
        assert!(from_page("http://[::1]:8080", "[::1]:8080"));
        assert!(from_page("http://node1.example.com", "node1.example.com:80"));
        assert!(from_page("https://node1.example.com", "node1.example.com"));
        assert!(!from_page("http://127.0.0.1:8081", "127.0.0.1:8080"), "another port");
        assert!(!from_page("http://evil.example", "127.0.0.1:8080"));
        assert!(!from_page("null", "127.0.0.1:8080"), "a sandboxed frame");
        assert!(!from_page("file://", "127.0.0.1:8080"));
        assert!(!from_page("http://127.0.0.1:8080", ""), "no host");
        assert!(
            !from_page("http://evil.example:8080", "evil.example:8080"),
            "a foreign name for our address"
        );
    }

    #[test]
    fn a_foreign_name_is_refused() {
        for own in [
            "127.0.0.1:8080",
            "203.0.113.7",
            "[::1]:8080",
            "[fe80::1%25eth0]:8080",
            "localhost:8081",
            "NODE1.example.com",
            "",
        ] {
            assert!(served("/api/backup", &[("host", own)]), "{own}");
        }
        for foreign in [
            "evil.example",
            "evil.example:8080",
            "127.0.0.1.evil.example",
            "localhost.evil.example",
            "[localhost]",
            "[evil.example]:8080",
            "evil.example:8080@127.0.0.1",
            "127.0.0.1:8080:x",
            "\u{e9}",
        ] {
            assert!(!served("/api/backup", &[("host", foreign)]), "{foreign}");
        }
        assert!(served("/api/backup", &[]), "without a host it is no browser");
        assert!(!served("/api/backup", &[("host", "localhost"), ("host", "evil.example")]));
    }

    #[test]
    fn probes_and_our_programs_may_use_any_name_and_pages_may_not() {
        let (host, origin) = (("host", "lb.example"), ("origin", "http://lb.example"));
        for path in ["/api/health", "/api/health/live", "/api/health?x"] {
            assert!(served(path, &[host]), "{path}");
            assert!(!served(path, &[host, origin]), "{path}");
        }
        assert!(!served("/api/healthy", &[host]));
        assert!(served("/raft/identity", &[host, (BY_PROGRAM, "1")]));
        assert!(!served("/raft/identity", &[host, origin, (BY_PROGRAM, "1")]));
    }

    fn content_type(method: Method, value: Option<&str>, has_body: bool) -> bool {
        let mut request = Request::builder().method(method);
        if let Some(value) = value {
            request = request.header(header::CONTENT_TYPE, value);
        }
        match has_body {
            true => check_content_type(&request.body(Full::new(&b"{}"[..])).unwrap()).is_ok(),
            false => check_content_type(&request.body(Empty::<&[u8]>::new()).unwrap()).is_ok(),
        }
    }

    #[test]
    fn a_post_must_be_json() {
        assert!(content_type(Method::POST, Some("application/json"), true));
        assert!(content_type(Method::POST, Some("Application/JSON; charset=utf-8"), true));
        assert!(!content_type(Method::POST, Some("application/x-www-form-urlencoded"), true));
        assert!(!content_type(Method::POST, Some("text/plain"), true));
        assert!(!content_type(Method::POST, None, true));
    }

    #[test]
    fn nothing_to_say_needs_no_content_type_but_a_form_stays_refused() {
        assert!(content_type(Method::POST, None, false));
        assert!(!content_type(Method::POST, Some("application/x-www-form-urlencoded"), false));
        assert!(content_type(Method::GET, Some("text/plain"), false));
    }
}
