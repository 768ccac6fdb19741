//! `GET /api/openapi.json`: the API as an OpenAPI 3.1 document, made from the table of routes and
//! the types that cross the wire.

use super::{Endpoint, RouteAccess, table};
use crate::read::Consistency;
use crate::routes::results::Format;
use crate::routes::{runs, tasks};
use api::ErrorCode;
use api::run::RunState;
use api::task::TaskState;
use axum::http::header;
use axum::response::IntoResponse;
use listener::route_table::openapi::{Document, Preface, Terms};
use std::sync::LazyLock;
use utoipa::openapi::OpenApi;

const PREFACE: Preface = Preface {
    title: "Holdfast coordinator",
    description: "Every node serves every path and forwards to the leader what only the leader can answer. \
        Errors are RFC 9457 problem documents: decide by `code` and `retryable`.",
    server: "The node that serves this.",
    token: "Required if `enable_auth` is set; POST /api/auth/login issues one.",
    token_format: Some("JWT"),
};

pub(crate) async fn show() -> impl IntoResponse {
    static TEXT: LazyLock<String> = LazyLock::new(|| document().to_pretty_json().unwrap_or_default());
    ([(header::CONTENT_TYPE, "application/json")], TEXT.as_str())
}

pub fn document() -> OpenApi {
    let mut document = Document::default();
    // Add the schemas that query parameters refer to. The schemas of bodies and responses are added with their routes.
    document.add_schema::<Consistency>();
    document.add_schema::<TaskState>();
    document.add_schema::<Format>();
    document.add_schema::<RunState>();
    document.add_schema::<runs::OutcomeQuery>();
    document.add_schema::<runs::TestOrderQuery>();
    document.add_schema::<tasks::TaskOrder>();
    document.add_schema::<runs::HistoryOrderQuery>();

    for endpoint in table().endpoints() {
        let terms = Terms {
            tag: endpoint.tag,
            about_tag: describe_tag(endpoint.tag),
            callers: describe_callers(endpoint.allowed),
            needs_token: matches!(endpoint.allowed, RouteAccess::Roles(_)),
            errors: common_errors(endpoint),
        };
        document.add(endpoint, terms);
    }
    document.finish(&PREFACE)
}

/// The errors that follow from the route's access rule, method, body and parameters, whatever its handler does.
fn common_errors(endpoint: &Endpoint) -> Vec<ErrorCode> {
    use ErrorCode::*;
    // Any request can be refused for its origin, or because there are too many connections.
    let mut codes = vec![ForbiddenOrigin, Overloaded];
    if endpoint.allowed != RouteAccess::Anybody {
        codes.extend([Unauthorized, Forbidden]);
    }
    if endpoint.method != "GET" {
        // Even a request without a body can time out, because its order may have expired.
        codes.extend([UnsupportedMediaType, RequestTimeout]);
    }
    if endpoint.body.is_some() {
        codes.extend([MalformedJson, BodyTooLarge, Validation]);
    }
    if !endpoint.params.is_empty() || endpoint.path.contains('{') {
        codes.push(Validation);
    }
    codes
}

/// What the routes of a tag are about.
fn describe_tag(tag: &str) -> Option<&'static str> {
    Some(match tag {
        "status" | "report" => "A node's report about itself; never waits for consensus.",
        "health" => "Health of a node; never waits for consensus.",
        "probe" => "Whether a node can serve a client; writes nothing to the log.",
        "debug" => "Entries of a node's log.",
        "logs" => "The last log lines of a node.",
        "events" => "Cluster events, as a node sees them.",
        "tasks" => "Submit, list, cancel and retry tasks, and report their results.",
        "results" => "Finished tasks, from the database.",
        "runs" => "Runs: what people start and wait for, with their tests.",
        "tests" => "Tests over all runs.",
        "workers" => "The worker protocol.",
        "pieces" => "The files of a project, cut into pieces. Nodes keep them in a cache for the workers.",
        "trees" => "A tree lists the pieces of one version of a project.",
        "work" => "Whether work gets done.",
        "maintenance" => "Maintenance mode, in which no new tasks are accepted or assigned.",
        "cluster" => "Members and leadership.",
        "leases" => "Named leases with fencing epochs.",
        "admin" => "Repairs of one node.",
        "backup" => "A consistent archive of the serving cluster.",
        "config" => "A node's own config.",
        "settings" => "Replicated settings, the same on all nodes.",
        "pools" => "The use of the workers' slots, and the tasks that wait for them.",
        "auth" => "Tokens.",
        "openapi" => "This description.",
        "peers" => "Requests between nodes.",
        _ => return None,
    })
}

fn describe_callers(allowed: RouteAccess) -> String {
    match allowed {
        RouteAccess::Anybody => "No authentication required.".into(),
        RouteAccess::Roles(roles) => {
            format!("Roles: {}.", roles.iter().map(|role| role.as_str()).collect::<Vec<_>>().join(", "))
        }
        RouteAccess::Peers => "Nodes of the cluster only.".into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn the_document_has_every_route_of_the_table_and_no_other() {
        let document = serde_json::to_value(document()).unwrap();
        let described: BTreeSet<(String, String)> = document["paths"]
            .as_object()
            .unwrap()
            .iter()
            .flat_map(|(path, item)| {
                item.as_object().unwrap().keys().map(|method| (path.clone(), method.to_uppercase()))
            })
            .collect();
        let rows: BTreeSet<(String, String)> =
            table().endpoints().iter().map(|e| (e.path.to_owned(), e.method.to_owned())).collect();
        assert_eq!(described, rows);
        assert!(document["openapi"].as_str().unwrap().starts_with("3.1"), "{}", document["openapi"]);
    }

    #[test]
    fn every_tag_says_what_it_is_about() {
        for endpoint in table().endpoints() {
            assert!(describe_tag(endpoint.tag).is_some(), "{} of {}", endpoint.tag, endpoint.path);
        }
    }

    #[test]
    fn every_reference_leads_somewhere() {
        let text = document().to_json().unwrap();
        let document = serde_json::to_value(document()).unwrap();
        for part in text.split("\"$ref\":\"#/components/schemas/").skip(1) {
            let name = part.split('"').next().unwrap();
            assert!(
                document["components"]["schemas"].get(name).is_some(),
                "{name} is referred to and missing"
            );
        }
    }
}
