//! IO: carries out what an operator confirmed on a page. An *order* is the request that this sends to a daemon or to
//! nodes.
//!
//! An operator is usually logged in at the cluster. The *operator's token* from that login stays in the monitor's
//! memory, and the browser gets a session cookie. A *local user* is an operator without a login, whose browser runs on
//! the monitor's machine.
//!
//! Invariants:
//! - An order carries the operator's token, and never the token with which the monitor itself polls the nodes.
//! - A session ends when the cluster refuses the operator's token, which happens once the user is removed.
//! - The operator's token goes to a daemon only if the config names that daemon, or over TLS with a certificate that is
//!   verified for a member's host.
//! - A local user may act only if the monitor listens on loopback, the page was opened at a loopback address, and the
//!   nodes ask for no token. Such a user could send the same requests to the nodes directly.
//! - A local user has no token, but the configured daemon may ask for one. That daemon then gets the token in
//!   `recovery_token_file`, but only while nodes answer and report that they need no token. Nobody else gets it.

mod order;

pub(crate) use order::{Action, Choices, Order};

use crate::access::{digest, new_secret};
use crate::config::MonitorConfig;
use crate::incidents::{EntryKind, TimelineEntry};
use crate::pages::PageModel;
use api::access::LoggedIn;
use api::integrity::{CheckOutcome, CheckResult, Verification};
use api::{AccessRole, Problem};
use axum::http::{HeaderMap, HeaderValue, StatusCode, Uri, header};
use client::http::{Access, scheme};
use jiff::Timestamp;
use order::Recipient;
use parking_lot::Mutex;
use serde_json::{Value, json};
use std::collections::VecDeque;
use std::time::Duration;
use triage::ScrapeFailure;
use triage::evidence::daemon_orders::OrderAnswer;
use triage::evidence::report::shorten;
use triage::evidence::scrape::ScraperError;

/// The cookie of a login at the cluster.
pub(crate) const COOKIE: &str = "holdfast_operator";
const MAX_SESSIONS: usize = 256;
const ANSWER_TIMEOUT: Duration = Duration::from_secs(30);
const MAX_ANSWER_BYTES: usize = 256 * 1024;

/// A user who may act.
#[derive(Clone)]
pub(crate) struct Operator {
    pub name: String,
    /// The operator's login at the cluster. `None` for a local user who needs no login.
    login: Option<LoggedIn>,
}

impl Operator {
    pub(crate) fn is_logged_in(&self) -> bool {
        self.login.is_some()
    }
}

/// The daemon that the config names, with the token that it asks for.
struct ConfiguredDaemon {
    url: String,
    access: Access,
}

/// Operators' sessions, and the client for their orders.
pub struct Actions {
    http: reqwest::Client,
    /// Whether the nodes are reached by TLS.
    secure: bool,
    /// Whether the monitor's own config allows local users: it listens on loopback, and neither asks for a token nor
    /// sends one.
    allows_local_users: bool,
    configured_daemon: Option<ConfiguredDaemon>,
    /// Each operator with the hash of the session's secret, the newest first.
    sessions: Mutex<VecDeque<([u8; 32], Operator)>>,
    /// The entries for the orders that were sent, until [`Actions::take_timeline_entries`] collects them.
    new_timeline_entries: Mutex<Vec<TimelineEntry>>,
}

impl std::fmt::Debug for Actions {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Actions").finish_non_exhaustive()
    }
}

impl Actions {
    /// Builds the HTTP client, and reads the token files that the config names.
    pub fn new(config: &MonitorConfig) -> Result<Self, ScraperError> {
        let access = Access::from_flags(config.token_file.as_deref(), config.ca.as_deref())?;

        // A daemon may serve TLS although the nodes do not, so one client must speak both https and http. Setting up
        // TLS can fail. That is an error only if the nodes need TLS, so the second attempt follows `config.secure`.
        let with_tls = true;
        let http = access
            .builder(with_tls)
            .or_else(|_| access.builder(config.secure))?
            .https_only(false)
            .no_proxy()
            .redirect(reqwest::redirect::Policy::none())
            .build()?;

        let has_authentication = access.token().is_some()
            || config.access.enable_auth
            || config.access.access_token_file.is_some();
        let configured_daemon = match (&config.recovery, &config.recovery_token_file) {
            (Some(url), Some(file)) => {
                Some(ConfiguredDaemon { url: url.clone(), access: Access::load(Some(file), None, None)? })
            }
            _ => None,
        };

        Ok(Actions {
            http,
            secure: config.secure,
            allows_local_users: config.listen.ip().is_loopback() && !has_authentication,
            configured_daemon,
            sessions: Mutex::default(),
            new_timeline_entries: Mutex::default(),
        })
    }

    /// A client for nodes and daemons, which sends no token by itself.
    pub(crate) fn http(&self) -> &reqwest::Client {
        &self.http
    }

    /// The timeline entries for the orders that were sent since the last call.
    pub fn take_timeline_entries(&self) -> Vec<TimelineEntry> {
        std::mem::take(&mut self.new_timeline_entries.lock())
    }

    /// The operator who sends this request, or none if the sender must log in first.
    pub(crate) fn operator(&self, headers: &HeaderMap, model: &PageModel) -> Option<Operator> {
        let mut sessions = self.sessions.lock();
        let key = session_key(headers);

        // Drop the sessions whose login has expired, before looking for this one.
        sessions.retain(|(_, operator)| {
            operator.login.as_ref().is_some_and(|login| login.expires_at > Timestamp::now())
        });
        if let Some((_, operator)) = sessions.iter().find(|(stored_key, _)| Some(*stored_key) == key) {
            return Some(operator.clone());
        }

        // Without a session, only a local user may act.
        if self.needs_login(model) || !is_local(headers) {
            return None;
        }
        Some(Operator { name: "a local user".into(), login: None })
    }

    /// Whether even a local user must log in, because the monitor, the nodes or the daemon requires it.
    fn needs_login(&self, model: &PageModel) -> bool {
        let daemon_needs_login = if self.configured_daemon.is_some() {
            // The monitor has the daemon's token, but uses it for a local user only while nodes report that they need
            // no login. A lack of refusals is not enough, because nodes that are down refuse nobody.
            !has_no_logins(model)
        } else {
            daemon_asks_for_token(model)
        };
        !self.allows_local_users || nodes_ask_for_tokens(model) || daemon_needs_login
    }

    /// The token that goes with this operator's order: the operator's own, or, for a local user's order to the
    /// configured daemon, that daemon's token.
    fn token_for(&self, order: &Order, operator: &Operator) -> Option<String> {
        if let Some(login) = &operator.login {
            return Some(login.token.clone());
        }

        let configured = self.configured_daemon.as_ref()?;
        match &order.recipient {
            Recipient::Daemon(daemon) if daemon.url == configured.url => configured.access.token(),
            _ => None,
        }
    }

    /// Logs in at the cluster. Returns the operator, and the secret of the new session.
    pub(crate) async fn log_in(
        &self,
        model: &PageModel,
        name: &str,
        password: &str,
    ) -> Result<(Operator, String), String> {
        let (node, _) = model
            .view
            .acting_leader()
            .or(model.view.reporting().next())
            .ok_or("No node answers, so the login can't be checked. Use the command below.")?;
        let url = format!("{}://{}/api/auth/login", scheme(self.secure), node.address);
        let answer = self
            .post(url, &json!({"username": name, "password": password}), None)
            .await
            .map_err(|why| format!("The login at {} failed: {why}.", node.name()))?;
        let login: LoggedIn =
            serde_json::from_value(answer).map_err(|error| format!("The login can't be read: {error}."))?;
        if !matches!(login.role, AccessRole::Admin | AccessRole::Operator) {
            return Err(format!("{name} has the role {}. Only an operator or an admin may act.", login.role));
        }

        let operator = Operator { name: name.into(), login: Some(login) };
        let secret = new_secret()?;
        let mut sessions = self.sessions.lock();
        sessions.push_front((digest(&secret), operator.clone()));
        sessions.truncate(MAX_SESSIONS);
        Ok((operator, secret))
    }

    pub(crate) fn log_out(&self, headers: &HeaderMap) {
        self.sessions.lock().retain(|(key, _)| Some(*key) != session_key(headers));
    }

    /// Sends an order and records it. Returns a message for the operator, which is `Ok` only if the order has had its
    /// full effect at every recipient.
    pub(crate) async fn carry_out(&self, order: &Order, operator: &Operator) -> Result<String, String> {
        if operator.is_logged_in()
            && let Some(why) = order.reason_to_withhold_token()
        {
            return Err(why);
        }

        let urls = self.urls_of(&order.recipient);
        let at = Timestamp::now();
        let token = self.token_for(order, operator);
        let token = token.as_deref();
        let answers = futures_util::future::join_all(
            urls.iter().map(|url| self.post(format!("{url}{}", order.path), &order.body, token)),
        )
        .await;

        let sentences = urls.iter().zip(&answers).map(|(url, answer)| describe_result(order, url, answer));
        let report = sentences.collect::<Vec<_>>().join(" ");
        let is_done = answers.iter().all(|answer| answer.as_ref().is_ok_and(is_complete));

        program::passing!(
            warn,
            by = operator.name,
            action = order.title,
            result = report,
            "an operator acted"
        );
        // A daemon records a successful order in its own audit. Every other order needs a timeline entry from here.
        if !is_done || matches!(order.recipient, Recipient::Nodes(_)) {
            self.new_timeline_entries.lock().push(TimelineEntry {
                by: Some(operator.name.clone()),
                // This mark lets a timeline drop the change that the nodes report for the same order.
                is_order: is_done && order.is_listed_as_change(),
                ..TimelineEntry::new(at, EntryKind::Operator, format!("{}. {report}", order.title))
            });
        }
        if is_done { Ok(report) } else { Err(report) }
    }

    /// The base URLs to which an order for `recipient` is posted.
    fn urls_of(&self, recipient: &Recipient) -> Vec<String> {
        match recipient {
            Recipient::Daemon(daemon) => vec![daemon.url.clone()],
            Recipient::Nodes(addresses) => {
                addresses.iter().map(|address| format!("{}://{address}", scheme(self.secure))).collect()
            }
        }
    }

    /// Posts `body`, and returns the JSON answer or the reason for the failure. If the recipient refuses `token` with a
    /// 401, the sessions with that token end.
    async fn post(&self, url: String, body: &Value, token: Option<&str>) -> Result<Value, String> {
        let is_integrity_check = url.ends_with("/verify");
        let failed = |error: reqwest::Error| {
            if is_integrity_check && error.is_timeout() {
                let seconds = ANSWER_TIMEOUT.as_secs();
                return format!(
                    "no result within {seconds} s. A check that has begun continues, and the node's page shows its progress"
                );
            }
            program::error_chain(&error.without_url())
        };

        let mut request = self.http.post(url).json(body);
        if let Some(token) = token {
            request = request.bearer_auth(token);
        }
        let answer = client::order::send(request, ANSWER_TIMEOUT).await.map_err(failed)?;
        let status = answer.status();
        let bytes = client::body::read(answer, MAX_ANSWER_BYTES).await.map_err(|error| error.to_string())?;
        if status.is_success() {
            let answer = serde_json::from_slice(&bytes).map_err(|error| error.to_string())?;
            return Ok(triage::evidence::released::admin_answer(answer));
        }

        if let (StatusCode::UNAUTHORIZED, Some(token)) = (status, token) {
            self.end_session_with(token);
        }
        Err(serde_json::from_slice::<Problem>(&bytes)
            .map_or(status.to_string(), |problem| shorten(&problem.detail, 400)))
    }

    /// Ends the sessions that have this refused token, so that the next page asks for a login.
    fn end_session_with(&self, token: &str) {
        let has_it = |operator: &Operator| operator.login.as_ref().is_some_and(|login| login.token == token);
        self.sessions.lock().retain(|(_, operator)| !has_it(operator));
    }
}

/// Whether an accepted order has had its full effect: every daemon has it, and every integrity check has run.
fn is_complete(answer: &Value) -> bool {
    let has_missed_a_daemon = !OrderAnswer::read(answer).unreached().is_empty();
    let checks = serde_json::from_value::<Verification>(answer.clone());
    let has_missed_a_check = checks.is_ok_and(|checks| checks.outcome() == CheckOutcome::CouldNotRun);
    !has_missed_a_daemon && !has_missed_a_check
}

/// Tells the operator what became of `order` at the recipient `url`.
fn describe_result(order: &Order, url: &str, answer: &Result<Value, String>) -> String {
    match answer {
        Ok(answer) => {
            let result = describe_answer(url, answer).unwrap_or_else(|| order.result.clone());
            result + &notes_on_other_pauses(answer)
        }
        Err(why) => format!("Failed at {url}: {why}."),
    }
}

/// What a daemon's answer says of other operators' pauses, as sentences that each begin with a space.
fn notes_on_other_pauses(answer: &Value) -> String {
    let notes = OrderAnswer::read(answer).notes.into_iter().flatten();
    notes.map(|note| format!(" {}.", program::capital(&note))).collect()
}

/// What an answer says beyond the fact that the order was carried out. `None` if it says nothing more.
///
/// The kind of answer is recognized by its fields.
fn describe_answer(url: &str, answer: &Value) -> Option<String> {
    if let Some(result) = check_that_could_not_run(answer) {
        return Some(format!(
            "The {} check of {url} {}",
            result.check.part,
            triage::evidence::storage::describe_check(&result)
        ));
    }

    // An integrity check says whether it found damage.
    if let Some(is_undamaged) = answer["sound"].as_bool() {
        return Some(if is_undamaged {
            format!("No damage was found on {url}.")
        } else {
            format!("{url} found damage.")
        });
    }

    // A transfer of leadership names the new leader.
    if let Some(leader) = answer["leader"].as_str() {
        return Some(format!("{leader} leads now."));
    }
    describe_unreached_daemons(url, &OrderAnswer::read(answer))
}

/// If `answer` is that of an integrity check, a part of the check that could not run. `None` if another part found
/// damage, because damage is the worse outcome and is reported instead.
fn check_that_could_not_run(answer: &Value) -> Option<CheckResult> {
    let checks = serde_json::from_value::<Verification>(answer.clone()).ok()?;
    let worst = checks.parts.into_iter().max_by_key(CheckResult::outcome)?;
    (worst.outcome() == CheckOutcome::CouldNotRun).then_some(worst)
}

/// Says which other daemons did not get the order from the daemon at `url`. `None` if there is nothing to report.
fn describe_unreached_daemons(url: &str, answer: &OrderAnswer) -> Option<String> {
    let unreached = answer.unreached();
    if answer.relayed == Some(false) {
        let names = if unreached.is_empty() { "any other daemon".into() } else { unreached.join(", ") };
        return Some(format!(
            "Only the daemon at {url} has this order, because no node can pass it on right now. It has not reached {names}: repeat it with the holdfast command on each other daemon's host."
        ));
    }

    if unreached.is_empty() {
        return None;
    }
    Some(format!(
        "The daemon at {url} has carried it out. These others have not confirmed the order, and may still act as before: {}. Repeat it with the holdfast command on their hosts.",
        unreached.join(", ")
    ))
}

/// The hash of the secret in the request's cookie, by which its session is found.
fn session_key(headers: &HeaderMap) -> Option<[u8; 32]> {
    crate::access::cookie_of(COOKIE, headers.get(header::COOKIE)?.to_str().ok()?).map(digest)
}

/// Whether the browser asked for a loopback address, and no proxy says that it passed the request on.
fn is_local(headers: &HeaderMap) -> bool {
    let is_loopback = |value: &HeaderValue| {
        Uri::try_from(value.as_bytes()).is_ok_and(|uri| {
            let host = uri.host().unwrap_or_default().trim_matches(['[', ']']);
            host.parse().map_or(host == "localhost", |address: std::net::IpAddr| address.is_loopback())
        })
    };
    // `Origin` and `Referer` must be checked too, because a plain proxy sends the monitor's own address as `Host`.
    let mut pages = [header::ORIGIN, header::REFERER].into_iter().filter_map(|name| headers.get(name));
    headers.get(header::HOST).is_some_and(is_loopback)
        && pages.all(is_loopback)
        && !["forwarded", "x-forwarded-for", "x-real-ip"].iter().any(|name| headers.contains_key(*name))
}

/// Whether at least one node answers, and no node that answers requires a token. Such nodes offer no login.
pub(crate) fn has_no_logins(model: &PageModel) -> bool {
    let is_open = |node: &triage::NodeView| node.access.as_ref().is_some_and(|rules| !rules.requires_token);
    let mut reporting = model.view.reporting().peekable();
    reporting.peek().is_some() && reporting.all(|(node, _)| is_open(node))
}

/// Whether any node has refused the monitor's request for a report with 401 or 403.
fn nodes_ask_for_tokens(model: &PageModel) -> bool {
    let refuses = |node: &triage::NodeView| {
        matches!(node.failure, Some(ScrapeFailure::HttpStatus { status: 401 | 403, .. }))
    };
    model.view.nodes.iter().any(refuses)
}

/// Whether the daemon says in its status that it requires a token.
fn daemon_asks_for_token(model: &PageModel) -> bool {
    model.daemon().is_some_and(|daemon| daemon.health.as_ref().is_ok_and(|health| health.requires_token))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_order_is_done_only_if_every_daemon_has_it() {
        let said = |relayed: bool, unreached: &[&str]| {
            describe_answer("http://a:8070", &json!({"relayed": relayed, "unreached": unreached}))
                .unwrap_or_default()
        };
        assert!(is_complete(&json!({"unreached": []})) && !is_complete(&json!({"unreached": ["b"]})));
        assert_eq!(said(true, &[]), "");
        assert!(said(true, &["b (0.0.0.0:8070)"]).contains("have not confirmed the order"));
        assert!(said(false, &[]).contains("It has not reached any other daemon"));
        assert!(said(false, &["b (0.0.0.0:8070)"]).contains("It has not reached b (0.0.0.0:8070)"));
    }

    #[test]
    fn only_a_loopback_host_without_a_proxy_is_local() {
        let with = |pairs: &[(&str, &str)]| {
            is_local(
                &pairs.iter().map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap())).collect(),
            )
        };
        for host in ["localhost:8090", "127.0.0.1", "[::1]:8090"] {
            assert!(with(&[("host", host)]), "{host}");
        }
        for host in ["192.0.2.1:8090", "localhost.example.com", "127.0.0.1.example.com", ""] {
            assert!(!with(&[("host", host)]), "{host}");
        }
        assert!(!with(&[]) && !with(&[("host", "localhost"), ("x-forwarded-for", "192.0.2.1")]));
        for page in ["origin", "referer"] {
            assert!(with(&[("host", "127.0.0.1:8090"), (page, "http://localhost:8090")]));
            assert!(!with(&[("host", "127.0.0.1:8090"), (page, "https://ops.example")]));
        }
    }
}
