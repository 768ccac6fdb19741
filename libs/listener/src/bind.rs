//! Listening on a port, also on a machine that is still booting.

use program::condition::Reason;
use socket2::{Domain, Socket, Type};
use std::io::{Error, ErrorKind, Result};
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;
use tokio::net::TcpListener;

/// The most connections that may wait to be accepted.
const BACKLOG: i32 = 1024;
/// The pause between two attempts to bind.
const PAUSE: Duration = Duration::from_secs(1);

/// Listens on a port of `host`, or of all addresses of this machine if none is given.
pub async fn listen(host: Option<&str>, port: u16) -> Result<TcpListener> {
    match host {
        None | Some("::") => match listen_on_wildcard(Domain::IPV6, (Ipv6Addr::UNSPECIFIED, port).into()) {
            Err(error) if !matches!(error.kind(), ErrorKind::AddrInUse | ErrorKind::PermissionDenied) => {
                // The system has no IPv6.
                listen_on_wildcard(Domain::IPV4, (Ipv4Addr::UNSPECIFIED, port).into())
            }
            outcome => outcome,
        },
        Some(host) => TcpListener::bind((host, port)).await,
    }
}

/// Listens on a wildcard address. An IPv6 socket also accepts IPv4, whatever the system's default is.
fn listen_on_wildcard(domain: Domain, address: SocketAddr) -> Result<TcpListener> {
    let socket = Socket::new(domain, Type::STREAM, None)?;
    if domain == Domain::IPV6 {
        socket.set_only_v6(false)?;
    }
    socket.set_reuse_address(true)?;
    socket.set_nonblocking(true)?;
    socket.bind(&address.into())?;
    socket.listen(BACKLOG)?;
    TcpListener::from_std(socket.into())
}

/// Like [`listen`], but keeps trying while `host` is not yet an address of this machine. `key` is the config key that
/// names the host, for the log.
pub async fn listen_when_possible(host: Option<&str>, port: u16, key: &str) -> Result<TcpListener> {
    let missing = Reason::WaitingForAddress.about(key);
    loop {
        let error = match listen(host, port).await {
            Err(error) if address_may_appear(&error) => error,
            outcome => {
                missing.clear();
                return outcome;
            }
        };
        let host = host.unwrap_or_default();
        let message = format!("`{key}`: {host} is no address of this machine yet; still trying: {error}");
        missing.raise(message, format!("Give the host that address, or correct `{key}` and restart."));
        tokio::time::sleep(PAUSE).await;
    }
}

/// True if the address may become available later. An error without an OS error code comes from the resolver.
fn address_may_appear(error: &Error) -> bool {
    error.kind() == ErrorKind::AddrNotAvailable || error.raw_os_error().is_none()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn without_a_host_every_address_is_served_and_a_taken_port_is_an_error() {
        let listener = listen(None, 0).await.unwrap();
        let port = listener.local_addr().unwrap().port();
        for host in ["127.0.0.1", "127.0.1.1"] {
            tokio::net::TcpStream::connect((host, port)).await.unwrap_or_else(|e| panic!("{host}: {e}"));
        }
        for host in [None, Some("127.0.0.1")] {
            let error = listen_when_possible(host, port, "port").await.unwrap_err();
            assert_eq!(error.kind(), ErrorKind::AddrInUse);
        }
    }

    #[tokio::test]
    async fn an_address_or_a_name_that_is_not_there_may_come() {
        // 192.0.2.0/24 belongs to documentation: no host has it.
        for host in ["192.0.2.1", "no-such-host.invalid"] {
            let error = listen(Some(host), 0).await.unwrap_err();
            assert!(address_may_appear(&error), "{host}: {error:?}");
        }
    }
}
