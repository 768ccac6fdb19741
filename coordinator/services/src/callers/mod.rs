//! Reports the callers that this node keeps refusing. They get no task through, so nothing else would show them.
//!
//! - `tally` counts each caller's attempts, and decides who is shut out.
//! - `hosts` remembers the addresses of workers and recovery daemons.
//! - `wording` turns a caller that is shut out into a condition.
//!
//! Invariant: a refusal counts only if the caller is *known*: it shows a token that this cluster has signed, or calls from
//! an address at which such a program was accepted before. So a stranger can't open an incident, or crowd one out.

mod hosts;
mod tally;
mod wording;

pub use tally::{KnownCaller, Refusal, RefusalKind};

use api::condition::Program;
use coordinator_node::Node;
use coordinator_node::raft::data_dir::CALLERS;
use hosts::Hosts;
use listener::connections::HandshakeWatch;
use parking_lot::Mutex;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tally::Tally;

const REVIEW_INTERVAL: Duration = Duration::from_millis(500);
/// How long a condition outlasts the last review that raised it.
const CONDITION_LIFE: Duration = Duration::from_secs(3);
const SAVE_INTERVAL: Duration = Duration::from_secs(2);

/// The outcomes of the known callers' attempts at this node.
#[derive(Debug)]
pub struct Callers {
    tally: Mutex<Tally>,
    hosts: Mutex<Hosts>,
    hosts_file: PathBuf,
    started_at: Instant,
}

impl Callers {
    /// Reads the saved addresses. If they can't be read, the node learns them again.
    pub fn open(data_dir: &Path) -> Callers {
        let hosts_file = data_dir.join(CALLERS);
        let saved = std::fs::read(&hosts_file).unwrap_or_default();
        Callers {
            tally: Mutex::default(),
            hosts: Mutex::new(Hosts::decode(&saved)),
            hosts_file,
            started_at: Instant::now(),
        }
    }

    /// Whether such a program was accepted from this address before.
    pub fn knows(&self, program: Program, host: IpAddr) -> bool {
        self.hosts.lock().contains(program, host)
    }

    /// Whether any client was refused lately. If not, an accepted client need not be identified.
    pub fn watches_clients(&self) -> bool {
        self.tally.lock().has_clients()
    }

    /// Whether a worker or a recovery daemon at this address was refused within the last seconds.
    pub fn refuses_program_on(&self, host: IpAddr) -> bool {
        let tally = self.tally.lock();
        tally.contains(&KnownCaller::Daemon(host)) || tally.contains(&KnownCaller::Worker(host))
    }

    /// The clients that get nothing through, and the addresses of refused workers while a worker may be missing there.
    ///
    /// A condition outlasts its last refusal by some seconds, but an address leaves this list as soon as its worker is back.
    pub fn blocked(&self, node: &Node) -> Vec<String> {
        let mut blocked = self.tally.lock().blocked_clients(self.now_ms());

        let refused_hosts = self.tally.lock().worker_hosts();
        for host in refused_hosts {
            let worker_id = self.hosts.lock().worker_at(host).cloned();
            if node.machine().misses_worker_beside(worker_id.as_deref()) {
                blocked.push(host.to_string());
            }
        }
        blocked
    }

    pub fn program_accepted(&self, program: Program, host: IpAddr) {
        self.hosts.lock().note(program, host);

        // This shows that the host's connections work. It says nothing about the token of another worker there.
        if program == Program::Worker {
            self.accepted(&KnownCaller::WorkerHost(host));
        }
    }

    /// Notes which worker has called from an accepted address, so that it can be named if it is shut out later.
    pub fn worker_called(&self, host: IpAddr, worker_id: &str) {
        self.hosts.lock().note_worker(host, worker_id);
    }

    pub fn accepted(&self, caller: &KnownCaller) {
        self.tally.lock().accepted(caller, self.now_ms());
    }

    pub fn refused(&self, caller: KnownCaller, refusal: Refusal) {
        self.tally.lock().refused(caller, refusal, self.now_ms());
    }

    fn now_ms(&self) -> u64 {
        self.started_at.elapsed().as_millis() as u64
    }

    /// Keeps the conditions and the saved addresses current, until it is aborted.
    pub async fn run(self: Arc<Self>, node: Node) {
        tokio::join!(self.keep_publishing(&node), self.keep_saving());
    }

    async fn keep_publishing(&self, node: &Node) {
        loop {
            let leads = node.leads();
            let shut_out = self.tally.lock().review(self.now_ms(), leads);
            for case in &shut_out {
                let worker_id =
                    case.caller.worker_host().and_then(|host| self.hosts.lock().worker_at(host).cloned());
                let is_missing = || node.machine().misses_worker(worker_id.as_deref());

                // Any program on a worker's host can fail a handshake, so that counts only while the worker is missing.
                if matches!(case.caller, KnownCaller::WorkerHost(_)) && !is_missing() {
                    continue;
                }

                let missing_worker = if is_missing() { worker_id.as_deref() } else { None };
                let message = wording::message(case, missing_worker);
                wording::trouble(&case.caller).recur(CONDITION_LIFE, message, wording::remedy(case));
            }
            tokio::time::sleep(REVIEW_INTERVAL).await;
        }
    }

    async fn keep_saving(&self) {
        loop {
            tokio::time::sleep(SAVE_INTERVAL).await;
            let Some(content) = self.hosts.lock().encode_if_changed() else { continue };

            let file = self.hosts_file.clone();
            let saved = tokio::task::spawn_blocking(move || program::durable::replace(&file, &content)).await;
            if let Ok(Err(error)) = saved {
                program::passing!(warn, %error, file = CALLERS, "can't save the addresses of the workers");
            }
        }
    }
}

impl HandshakeWatch for Callers {
    fn failed(&self, from: IpAddr, error: &std::io::Error) {
        if self.knows(Program::Worker, from) {
            let refusal = Refusal::new(RefusalKind::Handshake, &error.to_string());
            self.refused(KnownCaller::WorkerHost(from), refusal);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_handshake_counts_only_at_a_workers_address() {
        let folder = tempfile::tempdir().unwrap();
        let callers = Callers::open(folder.path());
        let worker = IpAddr::from([192, 0, 2, 1]);
        let stranger = IpAddr::from([192, 0, 2, 2]);
        callers.program_accepted(Program::Worker, worker);

        for host in [worker, stranger] {
            callers.failed(host, &std::io::Error::other("received fatal alert: UnknownCA"));
        }

        assert!(callers.tally.lock().contains(&KnownCaller::WorkerHost(worker)));
        assert!(!callers.tally.lock().contains(&KnownCaller::WorkerHost(stranger)));
    }
}
