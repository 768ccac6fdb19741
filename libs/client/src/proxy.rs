//! The proxy that the environment names (`http_proxy` and its like).
//!
//! Such a variable is meant for the internet, but is often set for a whole machine. So requests to this machine never
//! use the proxy. If a request fails through the proxy, its error names the proxy.

use hyper_util::client::proxy::matcher::Matcher;

/// The variables that name the proxy for each scheme. The first variable that is not empty counts.
const HTTP: [&str; 4] = ["HTTP_PROXY", "http_proxy", "ALL_PROXY", "all_proxy"];
const HTTPS: [&str; 4] = ["HTTPS_PROXY", "https_proxy", "ALL_PROXY", "all_proxy"];
/// The addresses of this machine, which are reached directly whatever `no_proxy` says. So are its host names.
const LOCAL_ADDRESSES: &str = "localhost,127.0.0.0/8,::1,0.0.0.0,::,::ffff:127.0.0.0/104";

/// The name and the value of an environment variable.
type Variable = (&'static str, String);

/// The proxy for each scheme, with the variable that names it, and the hosts that need no proxy.
pub(crate) struct Proxies {
    http: Option<Variable>,
    https: Option<Variable>,
    /// The hosts that are reached without a proxy, in the format of `no_proxy`.
    direct: String,
}

impl Proxies {
    pub(crate) fn from_environment() -> Proxies {
        Proxies::read(|name| std::env::var(name).ok(), &program::machine::names())
    }

    /// Reads the proxy settings through `variable`. `own_names` are this machine's names, which are reached directly.
    fn read(variable: impl Fn(&str) -> Option<String>, own_names: &[String]) -> Proxies {
        let first_set = |names: &[&'static str]| {
            let if_set =
                |name: &&'static str| Some((*name, variable(name).filter(|value| !value.is_empty())?));
            let found = names.iter().find_map(if_set)?;
            // Ignore the variables in a CGI script, where REQUEST_METHOD is set. There, the sender of a request could
            // set HTTP_PROXY.
            variable("REQUEST_METHOD").is_none().then_some(found)
        };
        let listed = first_set(&["NO_PROXY", "no_proxy"]).map(|(_, hosts)| hosts).unwrap_or_default();
        let direct = format!("{LOCAL_ADDRESSES},{},{listed}", own_names.join(","));
        Proxies { http: first_set(&HTTP), https: first_set(&HTTPS), direct }
    }

    /// Makes `builder` use these proxies and no others.
    pub(crate) fn apply(&self, builder: reqwest::ClientBuilder) -> reqwest::ClientBuilder {
        let http = self.http.as_ref().map(|(_, url)| reqwest::Proxy::http(url));
        let https = self.https.as_ref().map(|(_, url)| reqwest::Proxy::https(url));
        // A value that is no address of a proxy is ignored, as other programs do.
        let proxies = http.into_iter().chain(https).flatten();
        let direct = reqwest::NoProxy::from_string(&self.direct);
        proxies.fold(builder.no_proxy(), |builder, proxy| builder.proxy(proxy.no_proxy(direct.clone())))
    }

    /// Returns a note for the error of a request to `url`. The note is empty if the request used no proxy.
    pub(crate) fn hint(&self, url: &str) -> String {
        let url_of =
            |proxy: &Option<Variable>| proxy.as_ref().map(|(_, url)| url.clone()).unwrap_or_default();
        let proxies = Matcher::builder()
            .http(url_of(&self.http))
            .https(url_of(&self.https))
            .no(&self.direct)
            .build_lossy();
        let Ok(url) = url.parse::<http::Uri>() else { return String::new() };
        let variable = if url.scheme_str() == Some("https") { &self.https } else { &self.http };
        let (Some(used_proxy), Some((variable_name, _))) = (proxies.intercept(&url), variable) else {
            return String::new();
        };

        format!(
            " (through the proxy {}, which {variable_name} names; hosts that are reached without it belong in no_proxy)",
            used_proxy.uri().to_string().trim_end_matches('/')
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hint(variables: &[(&str, &str)], url: &str) -> String {
        let set =
            |name: &str| variables.iter().find(|(known, _)| *known == name).map(|(_, v)| (*v).to_owned());
        Proxies::read(set, &["node-1".into(), "node-1.example".into()]).hint(url)
    }

    #[test]
    fn this_machine_is_reached_without_a_proxy() {
        let own_names = ["node-1", "node-1.example"];
        let addresses = ["127.0.0.1", "127.1.2.3", "localhost", "[::1]", "[::ffff:127.0.0.1]", "0.0.0.0"];
        for host in addresses.into_iter().chain(own_names) {
            for variable in ["http_proxy", "HTTP_PROXY", "all_proxy"] {
                let told =
                    hint(&[(variable, "http://proxy:3128")], &format!("http://{host}:8080/api/status"));
                assert_eq!(told, "", "{host}, {variable}");
            }
        }
    }

    #[test]
    fn a_proxy_that_was_taken_is_named_without_its_password() {
        let proxy = [("http_proxy", "http://me:secret@proxy:3128/"), ("no_proxy", ".lab,10.0.0.0/8")];
        let told = hint(&proxy, "http://ci.example:8080/api/status");
        assert!(told.contains("the proxy http://proxy:3128, which http_proxy names"), "{told}");
        assert!(told.contains("belong in no_proxy") && !told.contains("secret"), "{told}");
        for direct in ["http://n1.lab:8080/", "http://10.1.2.3:8080/", "https://ci.example:8080/"] {
            assert_eq!(hint(&proxy, direct), "", "{direct}");
        }
        let told = hint(&[("ALL_PROXY", "proxy:3128")], "https://ci.example/");
        assert!(told.contains("http://proxy:3128, which ALL_PROXY names"), "{told}");
    }
}
