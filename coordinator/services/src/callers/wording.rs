//! The condition for a caller that is shut out.

use super::tally::{KnownCaller, RefusalKind, ShutOut};
use program::condition::{Reason, Trouble};

/// A client's and a worker's conditions alert an operator. A person reads the error, and observers judge a refused daemon
/// by what its absence costs.
pub(super) fn trouble(caller: &KnownCaller) -> Trouble {
    match caller {
        KnownCaller::Client(subject) => Reason::ClientRefused.about(subject),
        KnownCaller::Login(user) => Reason::LoginRefused.about(user),
        KnownCaller::Worker(host) => Reason::WorkerRefused.about(host),
        KnownCaller::Daemon(host) => Reason::DaemonRefused.about(host),
        KnownCaller::WorkerHost(host) => Reason::HandshakeFails.about(host),
    }
}

/// `missing_worker` is the id of the worker that last called from the address, if it has been away since.
pub(super) fn message(case: &ShutOut, missing_worker: Option<&str>) -> String {
    let ShutOut { caller, attempts, refused, commonest } = case;
    let what = match caller {
        KnownCaller::Client(subject) => format!("the client {subject} is refused"),
        KnownCaller::Login(user) => format!("the user {user} is refused"),
        KnownCaller::Worker(host) => format!("a worker on {host} is refused"),
        KnownCaller::Daemon(host) => format!("a recovery daemon on {host} is refused"),
        KnownCaller::WorkerHost(host) => format!("the TLS handshake with the worker's host {host} fails"),
    };
    let who = missing_worker.map(|id| format!("worker {id} can't come back: ")).unwrap_or_default();
    format!(
        "{who}{what} in {refused} of its last {attempts} attempts, most often with \"{}\"",
        commonest.error
    )
}

pub(super) fn remedy(case: &ShutOut) -> String {
    let new_token = |options: &str| {
        format!(
            "Give the caller a token from `holdfast token --role {}{options} --config NODE_CONFIG`, run on a node's \
             host. If it should have no access, stop it.",
            case.caller.needed_role()
        )
    };

    match (case.commonest.kind, &case.caller) {
        (RefusalKind::Handshake, _) => {
            "Read the worker's log, which has its side of the error. Compare its --ca file, its --coordinators and its \
             clock with the node's certificate."
                .to_owned()
        }
        (RefusalKind::Request, _) => "Correct what the caller sends, as the error says.".to_owned(),
        (RefusalKind::Token, KnownCaller::Login(_)) => {
            "The user must run `holdfast login` again, and needs the role operator to submit work.".to_owned()
        }
        (RefusalKind::Token, KnownCaller::Client(subject)) => {
            new_token(&format!(" --subject {}", program::shell_word(subject)))
        }
        (RefusalKind::Token, _) => new_token(""),
    }
}
