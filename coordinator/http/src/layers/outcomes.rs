//! Tells [`coordinator_services::callers`] how the calls of workers, recovery daemons and submitting clients have ended.
//!
//! Only a refusal that is the caller's own counts. If the cluster is overloaded or has no leader, it refuses everybody,
//! and other checks report that.

use super::access::{OBSERVER_USER_AGENT, bearer_token};
use super::{forward, is_submission};
use crate::App;
use crate::problem::ApiError;
use api::ErrorCode;
use api::access::Role;
use api::condition::{Program, line};
use api::name::MAX_NODE_ID_BYTES;
use axum::extract::Request;
use axum::http::{HeaderValue, header};
use axum::response::Response;
use coordinator_config::access::token::Credential;
use coordinator_services::callers::{KnownCaller, Refusal, RefusalKind};
use std::net::IpAddr;

const HEARTBEAT_ROUTE: &str = "/api/workers/{id}/heartbeat";

#[derive(Clone, Copy, PartialEq, Eq)]
enum Purpose {
    /// A call that this kind of program makes all the time.
    Routine(Program),
    Submission,
    /// A call that precedes a submission. A client with a bad token gets no further.
    Preparation,
}

impl Purpose {
    fn of(request: &Request, route: &str) -> Option<Purpose> {
        if is_submission(request.method(), request.uri()) {
            return Some(Purpose::Submission);
        }

        match route {
            "/api/workers/register" | HEARTBEAT_ROUTE | "/api/workers/{id}/lease" => {
                Some(Purpose::Routine(Program::Worker))
            }
            "/api/admin/check_in" => Some(Purpose::Routine(Program::Daemon)),
            // An observer reports its own refused token.
            _ if listener::scrapes::is_from(OBSERVER_USER_AGENT, request.headers()) => None,
            "/api/workers"
            | "/api/runs/{run}/check_in"
            | "/api/runs/{run}/variables"
            | api::order::LEADER_TICKET_PATH => Some(Purpose::Preparation),
            _ => None,
        }
    }
}

/// A call whose outcome may count.
pub(crate) struct Call {
    purpose: Purpose,
    host: Option<IpAddr>,
    /// The worker that sends a heartbeat.
    worker_id: Option<String>,
    authorization: Option<HeaderValue>,
}

impl Call {
    /// `route` is the template of the request's route.
    pub(crate) fn of(app: &App, request: &Request, route: &str) -> Option<Call> {
        if !app.access.requires_token() && app.access.tls().is_none() {
            return None;
        }

        let id_in_path = if route == HEARTBEAT_ROUTE { request.uri().path().split('/').nth(3) } else { None };
        Some(Call {
            worker_id: id_in_path
                .map(|id| String::from_utf8_lossy(&program::percent_decode(id)).into_owned()),
            purpose: Purpose::of(request, route)?,
            host: forward::client_address(request),
            authorization: request.headers().get(header::AUTHORIZATION).cloned(),
        })
    }

    pub(crate) fn count(self, app: &App, response: &Response) {
        if response.status().is_success() {
            return self.count_accepted(app);
        }

        // A response that this node only passes on has no `ApiError`. The leader has counted that refusal itself.
        if let Some(ApiError(problem)) = response.extensions().get::<ApiError>()
            && let Some(kind) = self.refusal_kind(problem.code)
            && let Some(caller) = self.refused_caller(app, problem.code)
        {
            app.callers.refused(caller, Refusal::new(kind, &problem.detail));
        }
    }

    fn count_accepted(&self, app: &App) {
        if let Purpose::Routine(program) = self.purpose
            && let Some(host) = self.host
        {
            app.callers.program_accepted(program, host);
            if let Some(worker_id) = &self.worker_id {
                app.callers.worker_called(host, worker_id);
            }
        }

        // An accepted preparation proves nothing, since a token with the wrong role gets that far.
        if self.purpose == Purpose::Submission
            && app.callers.watches_clients()
            && let Some(token) = self.signed_token(app)
        {
            app.callers.accepted(&client_of(&token));
        }
    }

    fn refusal_kind(&self, code: ErrorCode) -> Option<RefusalKind> {
        use ErrorCode::*;
        match code {
            Unauthorized | Forbidden => Some(RefusalKind::Token),
            _ if matches!(self.purpose, Purpose::Routine(_)) => None,
            ForbiddenOrigin | MalformedJson | BodyTooLarge | UnsupportedMediaType | Validation
            | IdempotencyKeyReused => Some(RefusalKind::Request),
            _ => None,
        }
    }

    /// `None` for a stranger, and for a caller that has no work to submit.
    fn refused_caller(&self, app: &App, code: ErrorCode) -> Option<KnownCaller> {
        let signed = self.signed_token(app);
        if let Purpose::Routine(program) = self.purpose {
            let host = self.host?;
            if signed.is_none() && !app.callers.knows(program, host) {
                return None;
            }
            return Some(if program == Program::Worker {
                KnownCaller::Worker(host)
            } else {
                KnownCaller::Daemon(host)
            });
        }

        // Dashboards, workers and daemons make some of the calls with which a client prepares, though only those that
        // their role allows.
        let token = signed?;
        if self.purpose == Purpose::Preparation && code != ErrorCode::Forbidden {
            let may_submit = matches!(token.caller.role, Role::Operator | Role::Admin);
            let is_program = self.host.is_some_and(|host| app.callers.refuses_program_on(host));
            if !may_submit || is_program {
                return None;
            }
        }
        Some(client_of(&token))
    }

    /// The call's token if this cluster has signed it, even if it has expired or was revoked.
    fn signed_token(&self, app: &App) -> Option<Credential> {
        let token = bearer_token(self.authorization.as_ref()?)?;
        app.access.tokens()?.signed_credential(token).ok()
    }
}

fn client_of(token: &Credential) -> KnownCaller {
    let subject = line(&token.caller.subject, MAX_NODE_ID_BYTES);
    if token.is_login() { KnownCaller::Login(subject) } else { KnownCaller::Client(subject) }
}
