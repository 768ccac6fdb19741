//! Peers and users as the config names them.

use program::config::ConfigError;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

/// A peer as the config names it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Peer {
    /// The peer's node id. If it is left out, as `PEERS` in the environment allows, the node asks the peer for it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub id: Option<String>,
    /// The peer's host name or IP address.
    pub host: String,
    /// The peer's API port.
    #[serde(default = "default_port")]
    pub port: u16,
}

const fn default_port() -> u16 {
    8080
}

impl Peer {
    /// `host:port`.
    pub fn address(&self) -> String {
        join_host_port(&self.host, self.port)
    }

    /// Reads `host:port` or `id=host:port`.
    fn parse(text: &str) -> Result<Peer, String> {
        if text.rsplit('=').next().is_some_and(|address| address.contains('@')) {
            return Err(
                "an address has a login, which nodes don't use; give host:port or id=host:port".into()
            );
        }
        let (id, address) = match text.split_once('=') {
            Some((id, address)) => (Some(id.trim().to_owned()), address),
            None => (None, text),
        };

        let (host, port) = address
            .trim()
            .rsplit_once(':')
            .ok_or_else(|| format!("`{text}` is not host:port or id=host:port"))?;
        let port = port.parse().map_err(|_| {
            let why = api::name::fault_of_address(address.trim()).unwrap_or_default();
            format!("`{text}`: `{port}` is not a port ({why})")
        })?;
        let host = host.trim_start_matches('[').trim_end_matches(']').to_owned();
        if host.is_empty() || id.as_deref() == Some("") {
            return Err(format!("`{text}` is not host:port or id=host:port"));
        }
        Ok(Peer { id, host, port })
    }
}

/// `host:port`, with brackets round an IPv6 address.
pub fn join_host_port(host: &str, port: u16) -> String {
    if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}

/// A user of the API.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AuthUser {
    /// The login name.
    pub username: String,
    /// The argon2id hash of the user's password.
    pub password_hash: String,
    /// The user's role. The default is the role that has the user's name, such as `admin`, or else `viewer`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub role: Option<api::AccessRole>,
}

/// Turns comma-separated text, such as `PEERS=host:port,id=host:port` or `HOST_NAMES=name,name`, into the lists that
/// a file would have. Every invalid peer is added to `faults`.
pub(super) fn expand(object: &mut Map<String, Value>, faults: &mut Vec<ConfigError>) {
    for key in ["host_names", "left_out"] {
        let Some(Value::String(text)) = object.get(key) else { continue };
        let names = text.split(',').map(str::trim).filter(|name| !name.is_empty());
        let names = names.map(Value::from).collect();
        object.insert(key.into(), Value::Array(names));
    }

    let Some(Value::String(text)) = object.get("peers") else { return };
    let mut peers = Vec::new();
    for part in text.split(',').filter(|part| !part.trim().is_empty()) {
        match Peer::parse(part) {
            Ok(Peer { id, host, port }) => {
                peers.push(serde_json::json!({"host": host, "port": port, "id": id}))
            }
            Err(why) => faults.push(ConfigError::invalid("peers", why)),
        }
    }
    object.insert("peers".into(), Value::Array(peers));
}
