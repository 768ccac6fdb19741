//! IO. What `/proc` shows of a local process that does not answer.

use super::observation::{HostView, Route};
use procfs::net::TcpState;
use procfs::process::{FDTarget, Process};
use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsStr;
use std::net::{SocketAddr, ToSocketAddrs, UdpSocket};
use std::time::Duration;

/// How long a round waits for an inspection. An inspection may block: in a DNS lookup, or in reading `/proc` of a
/// process that is itself blocked in the kernel.
const INSPECTION_LIMIT: Duration = Duration::from_secs(1);

/// Inspects the processes on this host. Each process has one inspection at a time, so that blocked reads don't pile up.
#[derive(Debug, Default)]
pub struct Hosts {
    /// The latest inspection of each node's process, by node id.
    inspections: BTreeMap<String, Inspection>,
}

/// One inspection of a process, which may still be running.
#[derive(Debug)]
struct Inspection {
    pid: i32,
    /// What the inspection has found so far. The channel closes when the inspection ends.
    view: tokio::sync::watch::Receiver<HostView>,
}

impl Hosts {
    /// What is known so far of the node's process, which the daemon asks at `address`.
    pub async fn inspect(&mut self, node: &str, pid: i32, address: &str) -> HostView {
        // Inspect a pid that is new. Inspect a known pid again only if its last inspection ended without a route.
        let is_due = self.inspections.get(node).is_none_or(|last| {
            let has_ended = last.view.has_changed().is_err();
            last.pid != pid || (has_ended && last.view.borrow().route == Route::Unknown)
        });
        if is_due {
            let (found, view) = tokio::sync::watch::channel(HostView::default());
            self.inspections.insert(node.to_owned(), Inspection { pid, view });
            let address = address.to_owned();
            let inspecting = tokio::task::spawn_blocking(move || {
                let watchdog = watchdog(pid);
                found.send_modify(|view| view.watchdog = watchdog);
                let route = route(pid, &address).unwrap_or_default();
                found.send_modify(|view| view.route = route);
            });
            let _ = tokio::time::timeout(INSPECTION_LIMIT, inspecting).await;
        }
        *self.inspections[node].view.borrow()
    }
}

/// The timeout of systemd's watchdog for the process, from the process's environment.
fn watchdog(pid: i32) -> Option<Duration> {
    let variables = Process::new(pid).ok()?.environ().ok()?;
    let number = |name: &str| variables.get(OsStr::new(name))?.to_str()?.parse::<u64>().ok();
    let is_watched = number("WATCHDOG_PID").is_none_or(|watched| watched == pid as u64);
    number("WATCHDOG_USEC").filter(|us| is_watched && *us > 0).map(Duration::from_micros)
}

/// Whether the process itself listens at `address`. Returns `None` if it listens nowhere, or if that can't be found
/// out.
fn route(pid: i32, address: &str) -> Option<Route> {
    let process = Process::new(pid).ok()?;
    let socket = |target| if let FDTarget::Socket(inode) = target { Some(inode) } else { None };
    let own_inodes: BTreeSet<u64> = process.fd().ok()?.flatten().filter_map(|fd| socket(fd.target)).collect();
    let sockets = [procfs::net::tcp(), procfs::net::tcp6()].into_iter().flatten().flatten();
    let listening =
        sockets.filter(|entry| entry.state == TcpState::Listen && own_inodes.contains(&entry.inode));
    let bound: Vec<SocketAddr> = listening.map(|entry| entry.local_address).collect();
    if bound.is_empty() {
        return None;
    }

    let is_bound = |asked: SocketAddr| {
        // Binding succeeds only for an address of this host, which makes it a test for that.
        let is_local = || UdpSocket::bind((asked.ip(), 0)).is_ok();
        let mut at_port = bound.iter().filter(|bound| bound.port() == asked.port());
        at_port.any(|bound| bound.ip() == asked.ip() || (bound.ip().is_unspecified() && is_local()))
    };
    Some(if address.to_socket_addrs().ok()?.any(is_bound) { Route::Direct } else { Route::Proxied })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn an_inspection_that_failed_is_repeated() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let (mut hosts, address) = (Hosts::default(), listener.local_addr().unwrap().to_string());
        for (address, expected) in [("no port", Route::Unknown), (&address, Route::Direct)] {
            hosts.inspect("n1", std::process::id() as i32, address).await;
            let mut view = hosts.inspections["n1"].view.clone();
            while view.changed().await.is_ok() {}
            assert_eq!(view.borrow().route, expected);
        }
    }

    #[test]
    fn a_route_is_direct_only_to_the_socket_of_the_process() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let (pid, port) = (std::process::id() as i32, listener.local_addr().unwrap().port());
        assert_eq!(route(pid, &format!("localhost:{port}")), Some(Route::Direct));
        assert_eq!(route(pid, &format!("127.0.0.2:{port}")), Some(Route::Proxied));
        assert_eq!(route(pid, "127.0.0.1:1"), Some(Route::Proxied));
    }
}
