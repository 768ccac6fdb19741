//! Access: the members don't let the same callers in, so the cluster is as open as its most open node.
//!
//! Members with different access settings keep working together; otherwise authentication could not be turned on one node
//! at a time. Even an observer without a valid token can see a difference: some members refuse it, and another answers.

use super::{Cause, Finding, Limits, Window};
use crate::ScrapeFailure;
use crate::detectors::finding::Severity;
use crate::evidence::cluster_view::{ClusterView, NodeView};
use crate::evidence::difference::{Difference, difference};
use api::access::TokenRefusal;

/// For this long after a member's restart, a difference in users may be a rolling restart in progress.
const USERS_ROLL_OUT_SECONDS: f64 = 90.0;

/// One finding for the members that require no token, and one for those that differ otherwise.
pub fn detect(now: &ClusterView, window: &Window, limits: &Limits) -> Vec<Finding> {
    let confirmed = |cause, severity, find: fn(&ClusterView) -> Option<Difference>| {
        let (nodes, evidence) = find(now)?;
        let held = window.held(now, |then| find(then).is_some());
        held.at_least(limits.confirmations, 0.0).then(|| Finding::new(cause, severity, held, nodes, evidence))
    };

    let open = confirmed(Cause::AuthenticationOff, Severity::Critical, open_members);
    let severity = if is_rolling_out_users(now) { Severity::Info } else { Severity::Critical };
    open.into_iter().chain(confirmed(Cause::AccessDiffers, severity, differing_settings)).collect()
}

/// Whether only the users differ, and a member has just restarted. Adding a user is routine, and takes a rolling restart.
fn is_rolling_out_users(view: &ClusterView) -> bool {
    let mut reports = members(view).filter_map(|node| node.report.as_ref());
    let has_just_restarted = reports.any(|report| report.status.uptime_seconds < USERS_ROLL_OUT_SECONDS);

    has_just_restarted && difference(all_settings(view).filter(|(_, key, _)| *key != "auth_users")).is_none()
}

/// The watched nodes that are members, sorted by name. Empty if several clusters answer, because those need not agree.
fn members(view: &ClusterView) -> impl Iterator<Item = &NodeView> {
    let is_listed = move |node: &&NodeView| {
        let mut listed = view
            .reporting()
            .flat_map(|(_, report)| report.status.voters.iter().chain(&report.status.learners));
        view.cluster_ids.len() <= 1 && listed.any(|id| id == node.name())
    };
    let mut members = Vec::from_iter(view.nodes.iter().filter(is_listed));
    members.sort_by_key(|node| node.name());
    members.into_iter()
}

fn token_refusal(node: &NodeView) -> Option<TokenRefusal> {
    match node.failure {
        Some(ScrapeFailure::HttpStatus { token, .. }) => token,
        _ => None,
    }
}

/// Whether the node requires a token. It does if it says so, or if it has refused this observer's token.
fn requires_token(node: &NodeView) -> Option<bool> {
    match &node.access {
        Some(rules) => Some(rules.requires_token),
        None => token_refusal(node).map(|_| true),
    }
}

/// The members that require no token, if other members do require one.
fn open_members(view: &ClusterView) -> Option<Difference> {
    let members_where_required = |requires| {
        let nodes = members(view).filter(|node| requires_token(node) == Some(requires));
        Some(Vec::from_iter(nodes.map(|node| node.name().to_owned()))).filter(|names| !names.is_empty())
    };
    let closed = members_where_required(true)?;
    let open = members_where_required(false)?;
    let evidence = format!("a token is required on {}, but not on {}", closed.join(", "), open.join(", "));
    Some((open, vec![evidence]))
}

/// What is known of a node's settings, by config key.
fn settings(node: &NodeView) -> impl Iterator<Item = (&str, &str)> {
    let secret = match &node.access {
        Some(rules) => rules.requires_token.then_some("the one that signed this program's token"),
        // A node that rejects our token's signature has another JWT secret. Count that only if its peers hear the node:
        // if they don't, the cluster secret differs, which has its own cause.
        None => {
            (node.is_heard && token_refusal(node) == Some(TokenRefusal::Signature)).then_some("another one")
        }
    };
    let described = node.access.iter().flat_map(|rules| &rules.settings);
    described
        .map(|(key, value)| (key.as_str(), value.as_str()))
        .chain(secret.map(|secret| ("jwt_secret", secret)))
}

/// Rows of node, key and value.
fn all_settings(view: &ClusterView) -> impl Iterator<Item = (&str, &str, &str)> {
    members(view).flat_map(|node| settings(node).map(|(key, value)| (node.name(), key, value)))
}

fn differing_settings(view: &ClusterView) -> Option<Difference> {
    difference(all_settings(view))
}
