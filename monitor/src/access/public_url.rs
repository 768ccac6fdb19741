//! PURE. The address under which browsers reach the monitor through a reverse proxy.
//!
//! The *public path* is the path of that address, such as `/holdfast`. Pages, redirects and cookies are made as if the
//! monitor were at the root of its host. The public path is added to their addresses as the response is sent, so that
//! no page can forget it: `/nodes` becomes `/holdfast/nodes`.

use std::borrow::Cow;

/// The attributes whose values a browser requests.
const ADDRESS_ATTRIBUTES: [&str; 4] = ["href", "src", "action", "data-stream"];
/// The monitor's own paths, which are refused as the public path. If the public path were `/nodes`, a request for
/// `/nodes` could mean either the page of nodes or the overview.
const OWN_PATHS: &[&str] = &[
    "/actions",
    "/anomalies",
    "/api",
    "/find",
    "/incidents",
    "/login",
    "/logout",
    "/logs",
    "/manual",
    "/metrics",
    "/nodes",
    "/protection",
    "/recovery",
    "/report",
    "/runs",
    "/static",
    "/tasks",
    "/workers",
];

/// The value of `public_url`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PublicUrl {
    /// Scheme, host and port, as a browser sends them in `Origin`.
    origin: String,
    host: String,
    /// The public path. It is empty, or has a slash at the beginning and none at the end.
    path: String,
}

impl PublicUrl {
    /// Reads an http or https URL. The error says what is wrong with it.
    pub fn parse(text: &str) -> Result<PublicUrl, &'static str> {
        let url = reqwest::Url::parse(text).map_err(|_| "is not a URL")?;
        let path = url.path().trim_end_matches('/');
        // Only plain characters are allowed, because the path goes into attributes and cookies without escaping. `//`
        // is refused, because a browser may read what follows it as a host.
        if !path.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"/-._~".contains(&byte))
            || path.contains("//")
        {
            return Err("may have only letters, digits and -._~ between the slashes of its path");
        }
        if OWN_PATHS.contains(&path) {
            return Err("has the path of one of the monitor's own pages; choose another, such as /holdfast/");
        }
        let host = url.host_str().unwrap_or_default().to_owned();
        Ok(PublicUrl { origin: url.origin().ascii_serialization(), host, path: path.to_owned() })
    }

    pub fn is_origin(&self, origin: &str) -> bool {
        self.origin.eq_ignore_ascii_case(origin)
    }

    pub fn is_host(&self, name: &str) -> bool {
        self.host.eq_ignore_ascii_case(name)
    }

    pub fn is_https(&self) -> bool {
        self.origin.starts_with("https:")
    }

    pub fn path(&self) -> &str {
        &self.path
    }

    /// Removes the public path from a request's path and query. None if the proxy has done that already.
    pub fn strip(&self, target: &str) -> Option<String> {
        if self.path.is_empty() {
            return None;
        }

        let rest = target.strip_prefix(&self.path)?;
        match rest.bytes().next() {
            Some(b'/') => Some(rest.to_owned()),
            Some(b'?') | None => Some(format!("/{rest}")),
            Some(_) => None,
        }
    }

    /// Puts the public path before every local address in a page or a fragment.
    ///
    /// The search is for text such as `href="/`, which has a quotation mark. The templates escape the quotation marks
    /// in users' text, so that text never matches.
    pub fn localize<'a>(&self, html: &'a str) -> Cow<'a, str> {
        if self.path.is_empty() {
            return html.into();
        }

        ADDRESS_ATTRIBUTES.iter().fold(html.into(), |html, name| {
            html.replace(&format!(" {name}=\"/"), &format!(" {name}=\"{}/", self.path)).into()
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_origin_is_spelled_as_a_browser_sends_it() {
        let url = PublicUrl::parse("HTTPS://Ops.Example:443/ci/holdfast/").unwrap();
        assert!(url.is_origin("https://ops.example") && url.is_host("OPS.example") && url.is_https());
        assert!(!url.is_origin("http://ops.example") && !url.is_origin("https://ops.example:8443"));
        assert!(PublicUrl::parse("http://[::1]:81").unwrap().is_origin("http://[::1]:81"));
    }

    #[test]
    fn only_the_whole_public_path_is_stripped() {
        let url = PublicUrl::parse("http://ops.example/hf/").unwrap();
        let stripped = ["/hf", "/hf?a=b", "/hf/", "/hf/tasks/a%2Fb"].map(|target| url.strip(target).unwrap());
        assert_eq!(stripped, ["/", "/?a=b", "/", "/tasks/a%2Fb"]);
        assert_eq!([url.strip("/hfs"), url.strip("/tasks")], [None, None]);
    }

    #[test]
    fn a_path_that_can_not_work_is_refused() {
        for path in ["//other.example", "/a;b", "/a'b", "/a b", "/runs/"] {
            assert!(PublicUrl::parse(&format!("http://ops.example{path}")).is_err(), "{path}");
        }
    }
}
