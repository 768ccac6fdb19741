//! Access: the members don't accept the same callers. A caller whom one member refuses can then get in through another.
//!
//! Members with different access settings keep working together; otherwise authentication could not be turned on one node
//! at a time. Even an observer without a valid token can see a difference: some members refuse it, and another answers.

use super::{Cause, Finding, Limits, Window};
use crate::ScrapeFailure;
use crate::evidence::cluster_view::{ClusterView, NodeView};
use crate::evidence::difference::{Difference, difference};
use crate::fault::finding::Severity;
use api::access::TokenRefusal;

/// For this long after a member's restart, a difference in `auth_users` may be a rolling restart in progress.
const USERS_ROLL_OUT_SECONDS: f64 = 90.0;

/// One finding for the members that require no token, and one for those that differ otherwise.
pub fn detect(now: &ClusterView, window: &Window, limits: &Limits) -> Vec<Finding> {
    let confirmed = |cause, severity, find: fn(&ClusterView) -> Option<Difference>| {
        let (nodes, evidence) = find(now)?;
        let held = window.held(now, |then| find(then).is_some());
        held.at_least(limits.confirmations, 0.0).then(|| Finding::new(cause, severity, held, nodes, evidence))
    };

    let mut findings = Vec::new();
    findings.extend(confirmed(Cause::AuthenticationOff, Severity::Critical, members_without_authentication));

    let severity = if is_rolling_out_users(now) { Severity::Info } else { Severity::Critical };
    findings.extend(confirmed(Cause::AccessDiffers, severity, differing_settings));
    findings
}

/// Whether a member has just restarted, and no setting but `auth_users` differs. Adding a user is routine, and takes a
/// rolling restart.
fn is_rolling_out_users(view: &ClusterView) -> bool {
    let mut reports = members(view).filter_map(|node| node.report.as_ref());
    let has_just_restarted = reports.any(|report| report.status.uptime_seconds < USERS_ROLL_OUT_SECONDS);

    let other_settings = all_settings(view).filter(|(_, key, _)| *key != "auth_users");
    has_just_restarted && difference(other_settings).is_none()
}

/// The watched nodes that are members, sorted by name. Empty if several clusters answer, because those need not agree.
fn members(view: &ClusterView) -> impl Iterator<Item = &NodeView> {
    let mut members: Vec<&NodeView> = Vec::new();
    if view.cluster_ids.len() <= 1 {
        members.extend(view.nodes.iter().filter(|node| is_member(view, node.name())));
    }
    members.sort_by_key(|node| node.name());
    members.into_iter()
}

/// Whether any report lists the node as a voter or a learner.
fn is_member(view: &ClusterView, name: &str) -> bool {
    let mut listed =
        view.reporting().flat_map(|(_, report)| report.status.voters.iter().chain(&report.status.learners));
    listed.any(|id| id == name)
}

fn token_refusal(node: &NodeView) -> Option<TokenRefusal> {
    match node.failure {
        Some(ScrapeFailure::HttpStatus { token, .. }) => token,
        _ => None,
    }
}

/// Whether the node requires a token, or `None` if that is unknown. A node that has refused this observer's token gives
/// no report, but evidently requires one.
fn requires_token(node: &NodeView) -> Option<bool> {
    match &node.access {
        Some(rules) => Some(rules.requires_token),
        None => token_refusal(node).map(|_| true),
    }
}

/// The members that require no token, if other members do require one.
fn members_without_authentication(view: &ClusterView) -> Option<Difference> {
    let mut with_token: Vec<String> = Vec::new();
    let mut without_token: Vec<String> = Vec::new();
    for node in members(view) {
        match requires_token(node) {
            Some(true) => with_token.push(node.name().to_owned()),
            Some(false) => without_token.push(node.name().to_owned()),
            None => {}
        }
    }
    if with_token.is_empty() || without_token.is_empty() {
        return None;
    }

    let evidence =
        format!("a token is required on {}, but not on {}", with_token.join(", "), without_token.join(", "));
    Some((without_token, vec![evidence]))
}

/// What is known of a node's settings, as pairs of config key and value.
fn settings(node: &NodeView) -> impl Iterator<Item = (&str, &str)> {
    let reported = node.access.iter().flat_map(|rules| &rules.settings);
    let secret = describe_jwt_secret(node).map(|secret| ("jwt_secret", secret));
    reported.map(|(key, value)| (key.as_str(), value.as_str())).chain(secret)
}

/// A text that stands in for the node's `jwt_secret` when the settings are compared.
///
/// No node reports its secret. But the way in which it treats this observer's token shows whether its secret is the one
/// that signed the token.
fn describe_jwt_secret(node: &NodeView) -> Option<&'static str> {
    if let Some(rules) = &node.access {
        return rules.requires_token.then_some("the one that signed this program's token");
    }

    // A node that rejects the token's signature has another secret. Count that only if its peers hear the node. If they
    // don't, the cluster secret differs, which has its own cause.
    let has_other_secret = node.is_heard && token_refusal(node) == Some(TokenRefusal::Signature);
    has_other_secret.then_some("another one")
}

/// Rows of node, key and value.
fn all_settings(view: &ClusterView) -> impl Iterator<Item = (&str, &str, &str)> {
    members(view).flat_map(|node| settings(node).map(|(key, value)| (node.name(), key, value)))
}

fn differing_settings(view: &ClusterView) -> Option<Difference> {
    difference(all_settings(view))
}
