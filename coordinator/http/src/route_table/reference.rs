//! The API as a page for people: `GET /api/docs` on every node, and `docs/api.md`.
//!
//! Both are generated from the route table and the schemas of the OpenAPI document, so they describe exactly the routes
//! that clients can call.

use super::openapi::document;
use super::{Body, Content, Endpoint, RouteAccess, table};
use api::ErrorCode;
use axum::http::header;
use axum::response::{Html, IntoResponse};
use pulldown_cmark::{CowStr, Event, Options, Parser, Tag, TagEnd};
use serde_json::{Map, Value};
use std::collections::BTreeSet;
use std::fmt::Write;
use std::sync::LazyLock;

const INTRODUCTION: &str = "# HTTP API

Every coordinator serves these endpoints, and forwards a request to the leader if only the leader can answer it. Each node \
also serves this page at `/api/docs`, and an OpenAPI 3.1 document for client generators at `/api/openapi.json`.

Bodies are JSON, sent with `content-type: application/json`. Times are RFC 3339 in UTC. If `enable_auth` is set, send \
`authorization: Bearer TOKEN`; `POST /api/auth/login` issues tokens.
";

const READ_OPTIONS: &str = "
## Read options

By default a read is linearizable: on any node, it sees every write that was acknowledged before it began. With \
`consistency=local`, the node answers from its own state, which may be slightly behind. `min_index=N` makes the node wait until \
it has applied log entry N. Use both to read your own write cheaply. A [fenced stray](operator_guide.md#stray-clusters) answers only \
reads with `consistency=stray`.
";

/// The query parameters that [`READ_OPTIONS`] describes.
const READ_PARAMETERS: [&str; 2] = ["consistency", "min_index"];

const ERRORS: &str = "
## Errors

An error is an RFC 9457 problem document ([Problem](#problem)). Decide by `code` and `retryable`, not by the text. A retryable \
error means that the request had no effect and may succeed later.

Any endpoint can return `unauthorized`, `forbidden`, `forbidden_origin`, `validation` or `overloaded`. One that takes a body \
can also return `malformed_json`, `request_timeout`, `body_too_large` or `unsupported_media_type`. Each endpoint lists its \
other codes.

| code | status | retryable | meaning |
|---|---|---|---|
";

/// Codes that some rows list although any endpoint can return them.
const GENERAL_ERRORS: [ErrorCode; 2] = [ErrorCode::Validation, ErrorCode::Overloaded];

/// The HTML before the page's content.
const PAGE_START: &str = "<!doctype html><html lang=\"en\"><meta charset=\"utf-8\"><meta name=\"viewport\" content=\"width=device-width\">\
     <title>Holdfast: HTTP API</title><style>\
     :root{color-scheme:light dark}body{font:16px/1.5 system-ui,sans-serif;max-width:60rem;margin:auto;padding:1rem}\
     h2{margin-top:3rem}h3{margin-top:2rem;border-top:1px solid #8886;padding-top:1rem;overflow-wrap:anywhere}\
     table{display:block;overflow-x:auto;border-collapse:collapse}td,th{text-align:left;vertical-align:top;\
     padding:.25rem .75rem .25rem 0;border-bottom:1px solid #8884}code{font-size:.9em}</style><body>";
/// The HTML after the page's content.
const PAGE_END: &str = "</body></html>\n";

pub(crate) async fn show() -> impl IntoResponse {
    static PAGE: LazyLock<String> = LazyLock::new(|| format!("{PAGE_START}{}{PAGE_END}", html(&markdown())));
    let policy = "default-src 'none'; style-src 'unsafe-inline'";
    ([(header::CONTENT_SECURITY_POLICY, policy)], Html(PAGE.as_str()))
}

/// The text of `docs/api.md`.
fn markdown() -> String {
    let document = serde_json::to_value(document()).unwrap_or_default();
    let mut page = INTRODUCTION.to_owned();
    let mut types = BTreeSet::from(["Problem".to_owned()]);

    // The table of contents links to the tags that have routes for clients.
    let rows = || table().endpoints().iter().filter(|row| row.allowed != RouteAccess::Peers);
    let tags = document["tags"].as_array().into_iter().flatten();
    let tags: Vec<(&str, &str)> = tags
        .filter_map(|tag| Some((tag["name"].as_str()?, tag["description"].as_str()?)))
        .filter(|(name, _)| rows().any(|row| row.tag == *name))
        .collect();
    let contents: Vec<String> =
        tags.iter().map(|(name, _)| format!("[{}](#{name}-endpoints)", capitalised(name))).collect();
    let _ = write!(page, "\n[Errors](#errors) · {} · [Types](#types)\n", contents.join(" · "));
    page += READ_OPTIONS;
    write_error_codes(&mut page);

    // Write a section for each tag, and collect the types that its endpoints name.
    for (name, about) in tags {
        // Some types have the name of a tag, and need the plain anchor.
        let _ = write!(page, "\n## {} endpoints\n\n{about}\n", capitalised(name));
        for row in rows().filter(|row| row.tag == name) {
            write_endpoint(
                &mut page,
                row,
                &document["paths"][row.path][row.method.to_lowercase()],
                &mut types,
            );
        }
    }

    write_types(&mut page, &document["components"]["schemas"], types);
    page
}

/// Writes the section on types. It has `types`, and every type that they name directly or indirectly.
fn write_types(page: &mut String, schemas: &Value, mut types: BTreeSet<String>) {
    page.push_str("\n## Types\n");

    let mut written = BTreeSet::new();
    // A type's fields may name further types. Describe each type into a scratch string until no new name appears, and
    // only then write all types in alphabetical order.
    while let Some(name) = types.difference(&written).next().cloned() {
        let mut text = String::new();
        write_type(&mut text, &schemas[&name], schemas, &mut types);
        written.insert(name);
    }

    for name in &written {
        let _ = write!(page, "\n### {name}\n");
        write_type(page, &schemas[name], schemas, &mut types);
    }
}

fn write_error_codes(page: &mut String) {
    page.push_str(ERRORS);
    let mut codes = ErrorCode::MEANINGS.to_vec();
    codes.sort_by_key(|(code, _)| code.status());
    for (code, meaning) in codes {
        let retryable = if code.retryable() { "yes" } else { "" };
        let _ = writeln!(page, "| `{code}` | {} | {retryable} | {} |", code.status(), meaning.trim());
    }
}

/// Writes the section of one endpoint, and adds the types that it names to `types`.
fn write_endpoint(page: &mut String, row: &Endpoint, operation: &Value, types: &mut BTreeSet<String>) {
    let who = operation["description"].as_str().unwrap_or_default();
    let parameters = operation["parameters"].as_array().into_iter().flatten().filter(|p| p["in"] != "path");
    let (read_options, query): (Vec<&Value>, Vec<&Value>) =
        parameters.partition(|p| READ_PARAMETERS.contains(&p["name"].as_str().unwrap_or_default()));
    let options = if read_options.is_empty() { "" } else { " Takes the [read options](#read-options)." };
    let _ = write!(page, "\n### {} {}\n\n{} {who}{options}\n", row.method, row.path, row.summary);

    if !query.is_empty() {
        page.push_str("\n| parameter | type | meaning |\n|---|---|---|\n");
        for parameter in query {
            let place = if parameter["in"] == "header" { " (header)" } else { "" };
            let name = parameter["name"].as_str().unwrap_or_default();
            let kind = type_of(&parameter["schema"], types);
            let _ =
                writeln!(page, "| `{name}`{place} | {kind} | {} |", table_cell(&parameter["description"]));
        }
    }

    let body = &operation["requestBody"];
    if let Some(Body { content, required }) = row.body
        && referenced_name(&body["content"]["application/json"]["schema"]) != Some("Nothing")
    {
        let optional = if required { "" } else { ", optional" };
        let _ = write!(page, "\nBody{optional}: {}\n", content_type_name(content, body, types));
    }
    page.push('\n');
    for (status, what, content) in &row.answers {
        let answer = &operation["responses"][status.to_string()];
        let _ = writeln!(page, "- **{status}** {what} {}", content_type_name(*content, answer, types));
    }

    let specific = row.errors.iter().filter(|code| !GENERAL_ERRORS.contains(code));
    let errors: BTreeSet<String> = specific.map(|code| format!("`{code}`")).collect();
    if !errors.is_empty() {
        let _ = writeln!(page, "- Errors: {}", errors.into_iter().collect::<Vec<_>>().join(", "));
    }
}

/// Names the type of a request body or a response.
fn content_type_name(content: Content, described: &Value, types: &mut BTreeSet<String>) -> String {
    match content {
        Content::Empty => String::new(),
        Content::Json(_) => type_of(&described["content"]["application/json"]["schema"], types),
        Content::AnyJson => "JSON".into(),
        Content::Other(kind) => format!("`{kind}`"),
    }
}

/// Writes a type's description and its values or fields, and adds the types that it names to `types`.
fn write_type(page: &mut String, schema: &Value, schemas: &Value, types: &mut BTreeSet<String>) {
    let about = schema["description"].as_str().unwrap_or_default().replace("[`", "`").replace("`]", "`");
    if !about.is_empty() && !only_names_an_endpoint(&about) {
        let _ = write!(page, "\n{about}\n");
    }
    if let Some(values) = schema["enum"].as_array() {
        let values: Vec<String> = values.iter().filter_map(|v| Some(format!("`{}`", v.as_str()?))).collect();
        let _ = write!(page, "\nOne of {}.\n", values.join(", "));
    }

    let fields = fields_of(schema, schemas);
    if !fields.is_empty() {
        page.push_str("\n| field | type | meaning |\n|---|---|---|\n");
    }
    for (name, field, required) in fields {
        let about = table_cell(&field["description"]);
        let about = if about.is_empty() { table_cell(&field["oneOf"][0]["description"]) } else { about };
        let optional = if required { "" } else { ", optional" };
        let _ = writeln!(page, "| `{name}` | {}{optional} | {about} |", type_of(field, types));
    }
}

/// Whether a type's description only says where it is used, which the endpoint's section already shows.
fn only_names_an_endpoint(about: &str) -> bool {
    let rest = about.strip_prefix("Answer to ").unwrap_or(about);
    rest.starts_with('`') && rest.ends_with("`.") && rest.matches('`').count() == 2
}

/// Each field's name, its schema, and whether it is required. The fields of included types come first.
fn fields_of<'a>(schema: &'a Value, schemas: &'a Value) -> Vec<(&'a str, &'a Value, bool)> {
    if let Some(parts) = schema["allOf"].as_array() {
        return parts.iter().flat_map(|part| fields_of(resolve_reference(part, schemas), schemas)).collect();
    }
    let required = schema["required"].as_array();
    let is_required = |name: &str| required.is_some_and(|all| all.iter().any(|one| one == name));
    let all = schema["properties"].as_object().into_iter().flat_map(Map::iter);
    all.map(|(name, field)| (name.as_str(), field, is_required(name))).collect()
}

/// The name of the type that a `$ref` schema refers to.
fn referenced_name(schema: &Value) -> Option<&str> {
    schema["$ref"].as_str()?.rsplit('/').next()
}

fn resolve_reference<'a>(schema: &'a Value, schemas: &'a Value) -> &'a Value {
    referenced_name(schema).map_or(schema, |name| &schemas[name])
}

/// A type in a few words; a named one as a link to its description.
fn type_of(schema: &Value, types: &mut BTreeSet<String>) -> String {
    if let Some(name) = referenced_name(schema) {
        if name == "ErrorCode" {
            return "[error code](#errors)".into();
        }
        types.insert(name.to_owned());
        return format!("[{name}](#{})", name.to_lowercase());
    }
    if let Some(forms) = schema["oneOf"].as_array() {
        let forms = forms.iter().filter(|form| form["type"] != "null");
        return forms.map(|form| type_of(form, types)).collect::<Vec<_>>().join(" or ");
    }

    let kind = match &schema["type"] {
        Value::Array(kinds) => kinds.iter().find(|kind| *kind != "null"),
        kind => Some(kind),
    };
    match kind.and_then(Value::as_str) {
        Some("string") if schema["format"] == "date-time" => "time".into(),
        Some("string") => "text".into(),
        Some("boolean") => "boolean".into(),
        Some("array") => format!("list of {}", type_of(&schema["items"], types)),
        Some("object") if schema["additionalProperties"].is_object() => {
            format!("object of {}", type_of(&schema["additionalProperties"], types))
        }
        Some(other) => other.into(),
        None => "any JSON".into(),
    }
}

/// A description as it fits into a cell.
fn table_cell(text: &Value) -> String {
    text.as_str()
        .unwrap_or_default()
        .replace("[`", "`")
        .replace("`]", "`")
        .replace('\n', " ")
        .replace('|', "\\|")
}

fn capitalised(name: &str) -> String {
    let mut rest = name.chars();
    rest.next().map(|first| first.to_uppercase().chain(rest).collect()).unwrap_or_default()
}

/// Converts Markdown to HTML. Headings get the ids that GitHub and mdBook would give them, so the same links work on
/// all three.
fn html(markdown: &str) -> String {
    let mut events: Vec<Event> = Parser::new_ext(markdown, Options::ENABLE_TABLES).collect();
    let mut start = 0;
    for at in 0..events.len() {
        match &events[at] {
            Event::Start(Tag::Heading { .. }) => start = at,
            Event::End(TagEnd::Heading(_)) => {
                let text: String = events[start..at]
                    .iter()
                    .filter_map(
                        |event| if let Event::Text(text) = event { Some(text.as_ref()) } else { None },
                    )
                    .collect();
                if let Event::Start(Tag::Heading { id, .. }) = &mut events[start] {
                    *id = Some(CowStr::from(anchor(&text)));
                }
            }
            _ => {}
        }
    }

    let mut page = String::with_capacity(2 * markdown.len());
    pulldown_cmark::html::push_html(&mut page, events.into_iter());
    page
}

/// The id of a heading, such as `read-options` for "Read options".
fn anchor(heading: &str) -> String {
    let kept = heading.chars().filter(|c| c.is_alphanumeric() || " -_".contains(*c));
    kept.collect::<String>().to_lowercase().replace(' ', "-")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_page_of_the_api_is_current() {
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/api.md");
        let page = markdown();
        if std::env::var_os("UPDATE").is_some() {
            std::fs::write(path, &page).unwrap();
        }
        let found = std::fs::read_to_string(path).unwrap_or_default();
        assert!(
            found == page,
            "docs/api.md is not current: UPDATE=1 cargo test -p coordinator-http the_page_of_the_api_is_current"
        );
    }

    #[test]
    fn every_error_code_has_its_status_and_meaning() {
        let page = markdown();
        assert!(page.contains("| `no_leader` | 503 | yes | The node knows of no leader. |"));
        let document = serde_json::to_value(document()).unwrap();
        for code in document["components"]["schemas"]["ErrorCode"]["enum"].as_array().unwrap() {
            let code = code.as_str().unwrap();
            assert!(page.contains(&format!("\n| `{code}` | ")), "{code} has no row");
        }
    }

    #[test]
    fn every_link_of_the_page_leads_to_a_heading() {
        let page = html(&markdown());
        for link in page.split("href=\"#").skip(1) {
            let id = link.split('"').next().unwrap();
            assert_eq!(page.matches(&format!("id=\"{id}\"")).count(), 1, "headings with the id {id}");
        }
    }
}
