//! The API as a page for people: `GET /api/docs` on every node, and `docs/api.md`.
//!
//! Both are generated from the route table and the schemas of the OpenAPI document, so they describe exactly the routes
//! that clients can call. The page is written as Markdown, which `/api/docs` converts to HTML. The code reads the
//! OpenAPI document as plain JSON, so a missing key yields `null`.
//!
//! The page ends with a section that describes every type to which the page links. To find those types, the functions
//! pass along a set, `linked_types`. Whenever [`link_type`] makes a link, it adds the type's name to that set.

use super::openapi::document;
use super::{Body, Content, Endpoint, RouteAccess, table};
use api::ErrorCode;
use axum::http::header;
use axum::response::{Html, IntoResponse};
use pulldown_cmark::{CowStr, Event, Options, Parser, Tag, TagEnd};
use serde_json::Value;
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

By default a read is linearizable: on any node, it sees every write that was acknowledged before it began. Without a leader, \
it fails with `no_leader`. With `consistency=local`, the node answers from its own state, which may be slightly behind. \
`min_index=N` makes the node wait until it has applied log entry N. Use both to read your own write cheaply. A \
[fenced stray](operator_guide.md#stray-clusters) answers only reads with `consistency=stray`.
";

/// The query parameters that [`READ_OPTIONS`] describes.
const READ_PARAMETERS: [&str; 2] = ["consistency", "min_index"];

const ERRORS: &str = "
## Errors

An error is an RFC 9457 problem document ([Problem](#problem)). Decide by `code` and `retryable`, not by the text. A retryable \
error means that the request had no effect and may succeed later.

Any endpoint can return `unauthorized`, `forbidden`, `forbidden_origin`, `validation`, `overloaded` or `internal`. One that \
takes a body can also return `malformed_json`, `request_timeout`, `body_too_large` or `unsupported_media_type`. Each \
endpoint lists its other codes.

| code | status | retryable | meaning |
|---|---|---|---|
";

/// Codes that any endpoint can return. Some rows of the route table list them, but an endpoint's section omits them.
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
    let groups = endpoint_groups(&document);

    let mut page = INTRODUCTION.to_owned();
    write_contents(&mut page, &groups);
    page += READ_OPTIONS;
    write_error_codes(&mut page);

    // The section on errors has already linked to `Problem`.
    let mut linked_types = BTreeSet::from(["Problem".to_owned()]);
    for group in &groups {
        // The word "endpoints" keeps the heading's anchor apart from that of a type with the same name, such as `Work`.
        let _ = write!(page, "\n## {} endpoints\n\n{}\n", capitalised(group.tag), group.description);
        for row in client_rows().filter(|row| row.tag == group.tag) {
            let operation = &document["paths"][row.path][row.method.to_lowercase()];
            write_endpoint(&mut page, row, operation, &mut linked_types);
        }
    }

    write_types(&mut page, &document["components"]["schemas"], linked_types);
    page
}

/// The rows of the route table that the page shows. The routes for peers are left out.
fn client_rows() -> impl Iterator<Item = &'static Endpoint> {
    table().endpoints().iter().filter(|row| row.allowed != RouteAccess::Peers)
}

/// The endpoints that share an OpenAPI tag, such as `tasks`. Each group is one section of the page.
struct EndpointGroup<'a> {
    tag: &'a str,
    description: &'a str,
}

/// The groups that have endpoints for clients, in the order of the OpenAPI document.
fn endpoint_groups(document: &Value) -> Vec<EndpointGroup<'_>> {
    let mut groups = Vec::new();
    for entry in items_of(&document["tags"]) {
        if let Some(tag) = entry["name"].as_str()
            && let Some(description) = entry["description"].as_str()
            && client_rows().any(|row| row.tag == tag)
        {
            groups.push(EndpointGroup { tag, description });
        }
    }
    groups
}

/// Writes the table of contents, which is one line of links.
fn write_contents(page: &mut String, groups: &[EndpointGroup<'_>]) {
    let links: Vec<String> = groups
        .iter()
        .map(|group| format!("[{}](#{}-endpoints)", capitalised(group.tag), group.tag))
        .collect();
    let _ = write!(page, "\n[Errors](#errors) · {} · [Types](#types)\n", links.join(" · "));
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

/// Writes the section of one endpoint. `operation` is the endpoint's entry in the OpenAPI document.
fn write_endpoint(page: &mut String, row: &Endpoint, operation: &Value, linked_types: &mut BTreeSet<String>) {
    // The heading shows the path's parameters, and the read options have their own section. The rest get a table.
    let parameters = items_of(&operation["parameters"]).iter().filter(|parameter| parameter["in"] != "path");
    let (read_options, other_parameters): (Vec<&Value>, Vec<&Value>) =
        parameters.partition(|parameter| is_read_option(parameter));

    // An operation's description says who may call it.
    let callers = operation["description"].as_str().unwrap_or_default();
    let options = if read_options.is_empty() { "" } else { " Takes the [read options](#read-options)." };
    let _ = write!(page, "\n### {} {}\n\n{} {callers}{options}\n", row.method, row.path, row.summary);

    write_parameters(page, &other_parameters, linked_types);
    write_request_body(page, row, &operation["requestBody"], linked_types);
    page.push('\n');
    write_responses(page, row, &operation["responses"], linked_types);
    write_specific_errors(page, row);
}

fn is_read_option(parameter: &Value) -> bool {
    READ_PARAMETERS.contains(&parameter["name"].as_str().unwrap_or_default())
}

fn write_parameters(page: &mut String, parameters: &[&Value], linked_types: &mut BTreeSet<String>) {
    if parameters.is_empty() {
        return;
    }

    page.push_str("\n| parameter | type | meaning |\n|---|---|---|\n");
    for parameter in parameters {
        let header_note = if parameter["in"] == "header" { " (header)" } else { "" };
        let name = parameter["name"].as_str().unwrap_or_default();
        let type_text = render_type(&parameter["schema"], linked_types);
        let meaning = table_cell(&parameter["description"]);
        let _ = writeln!(page, "| `{name}`{header_note} | {type_text} | {meaning} |");
    }
}

fn write_request_body(page: &mut String, row: &Endpoint, body: &Value, linked_types: &mut BTreeSet<String>) {
    let Some(Body { content, required }) = row.body else { return };
    // The type `Nothing` is an object without fields, so the caller has nothing to send.
    if referenced_name(json_schema_of(body)) == Some("Nothing") {
        return;
    }

    let optional = if required { "" } else { ", optional" };
    let _ = write!(page, "\nBody{optional}: {}\n", render_content(content, body, linked_types));
}

fn write_responses(
    page: &mut String,
    row: &Endpoint,
    responses: &Value,
    linked_types: &mut BTreeSet<String>,
) {
    for (status, meaning, content) in &row.answers {
        let type_text = render_content(*content, &responses[status.to_string()], linked_types);
        let _ = writeln!(page, "- **{status}** {meaning} {type_text}");
    }
}

/// Lists the endpoint's error codes in alphabetical order, without the [`GENERAL_ERRORS`].
fn write_specific_errors(page: &mut String, row: &Endpoint) {
    let specific = row.errors.iter().filter(|code| !GENERAL_ERRORS.contains(code));
    let errors: BTreeSet<String> = specific.map(|code| format!("`{code}`")).collect();
    if !errors.is_empty() {
        let _ = writeln!(page, "- Errors: {}", errors.into_iter().collect::<Vec<_>>().join(", "));
    }
}

/// Writes the section on types. It has `linked_types`, and every type to which those link, directly or indirectly.
fn write_types(page: &mut String, schemas: &Value, mut linked_types: BTreeSet<String>) {
    page.push_str("\n## Types\n");

    // Writing a type may link to further types, but the section must be in alphabetical order. So first find all
    // types: write each one into a string that is thrown away, until no new name appears.
    let mut visited = BTreeSet::new();
    while let Some(name) = linked_types.difference(&visited).next().cloned() {
        let mut discarded = String::new();
        write_type(&mut discarded, &schemas[&name], schemas, &mut linked_types);
        visited.insert(name);
    }

    for name in &visited {
        let _ = write!(page, "\n### {name}\n");
        write_type(page, &schemas[name], schemas, &mut linked_types);
    }
}

/// Writes a type's description, and its values or fields.
fn write_type(page: &mut String, schema: &Value, schemas: &Value, linked_types: &mut BTreeSet<String>) {
    let description = without_rustdoc_links(schema["description"].as_str().unwrap_or_default());
    if !description.is_empty() && !only_names_an_endpoint(&description) {
        let _ = write!(page, "\n{description}\n");
    }

    if let Some(values) = schema["enum"].as_array() {
        let values: Vec<String> =
            values.iter().filter_map(Value::as_str).map(|value| format!("`{value}`")).collect();
        let _ = write!(page, "\nOne of {}.\n", values.join(", "));
    }

    let fields = fields_of(schema, schemas);
    if !fields.is_empty() {
        page.push_str("\n| field | type | meaning |\n|---|---|---|\n");
    }
    for field in fields {
        let meaning = meaning_of_field(field.schema);
        let optional = if field.is_required { "" } else { ", optional" };
        let type_text = render_type(field.schema, linked_types);
        let _ = writeln!(page, "| `{}` | {type_text}{optional} | {meaning} |", field.name);
    }
}

/// Whether a type's description only names its endpoint, which the endpoint's section already shows. Such a
/// description is one code span and a full stop, perhaps after the words "Answer to".
fn only_names_an_endpoint(description: &str) -> bool {
    let rest = description.strip_prefix("Answer to ").unwrap_or(description);
    rest.starts_with('`') && rest.ends_with("`.") && rest.matches('`').count() == 2
}

/// One field of a JSON object.
struct Field<'a> {
    name: &'a str,
    schema: &'a Value,
    is_required: bool,
}

/// The fields of a type, including those that it gets through `#[serde(flatten)]`.
fn fields_of<'a>(schema: &'a Value, schemas: &'a Value) -> Vec<Field<'a>> {
    // A type with a flattened field is an `allOf`: the flattened types, and then an object with its own fields.
    if let Some(parts) = schema["allOf"].as_array() {
        return parts.iter().flat_map(|part| fields_of(resolve_reference(part, schemas), schemas)).collect();
    }

    let Some(properties) = schema["properties"].as_object() else { return Vec::new() };
    let required_names = items_of(&schema["required"]);
    let mut fields = Vec::new();
    for (name, field_schema) in properties {
        let name = name.as_str();
        let is_required = required_names.iter().any(|required| required.as_str() == Some(name));
        fields.push(Field { name, schema: field_schema, is_required });
    }
    fields
}

/// A field's description, as a table cell. An optional field of a named type is a `oneOf` of that type and null, and
/// has its description in the first of the two.
fn meaning_of_field(schema: &Value) -> String {
    let meaning = table_cell(&schema["description"]);
    if meaning.is_empty() { table_cell(&schema["oneOf"][0]["description"]) } else { meaning }
}

/// Renders the type of a request body or a response. `entry` describes that body or response in the OpenAPI document.
fn render_content(content: Content, entry: &Value, linked_types: &mut BTreeSet<String>) -> String {
    match content {
        Content::Empty => String::new(),
        Content::Json(_) => render_type(json_schema_of(entry), linked_types),
        Content::AnyJson => "JSON".into(),
        Content::Other(media_type) => format!("`{media_type}`"),
    }
}

/// Renders a type in a few words, such as "list of text". A named type becomes a link.
fn render_type(schema: &Value, linked_types: &mut BTreeSet<String>) -> String {
    if let Some(name) = referenced_name(schema) {
        return link_type(name, linked_types);
    }

    // A type that may be null has "null" among its alternatives or in a list of JSON types. The page omits that.
    if let Some(alternatives) = schema["oneOf"].as_array() {
        let not_null = alternatives.iter().filter(|alternative| alternative["type"] != "null");
        let texts: Vec<String> = not_null.map(|alternative| render_type(alternative, linked_types)).collect();
        return texts.join(" or ");
    }
    let json_type = match &schema["type"] {
        Value::Array(json_types) => json_types.iter().find(|json_type| *json_type != "null"),
        json_type => Some(json_type),
    };

    match json_type.and_then(Value::as_str) {
        Some("string") if schema["format"] == "date-time" => "time".into(),
        Some("string") => "text".into(),
        Some("boolean") => "boolean".into(),
        Some("array") => format!("list of {}", render_type(&schema["items"], linked_types)),
        Some("object") if schema["additionalProperties"].is_object() => {
            format!("object of {}", render_type(&schema["additionalProperties"], linked_types))
        }
        Some(other) => other.into(),
        None => "any JSON".into(),
    }
}

/// Returns a link to a named type, and adds the type to `linked_types`, so that the page will describe it.
fn link_type(name: &str, linked_types: &mut BTreeSet<String>) -> String {
    // The section on errors already describes the error codes.
    if name == "ErrorCode" {
        return "[error code](#errors)".into();
    }
    linked_types.insert(name.to_owned());
    format!("[{name}](#{})", name.to_lowercase())
}

/// The items of a JSON array. Any other value has none.
fn items_of(value: &Value) -> &[Value] {
    match value {
        Value::Array(items) => items.as_slice(),
        _ => &[],
    }
}

/// The schema in the OpenAPI entry of a JSON request body or response.
fn json_schema_of(entry: &Value) -> &Value {
    &entry["content"]["application/json"]["schema"]
}

/// The name of the type that a `$ref` schema refers to.
fn referenced_name(schema: &Value) -> Option<&str> {
    schema["$ref"].as_str()?.rsplit('/').next()
}

/// The schema that a `$ref` refers to. Any other schema is returned as it is.
fn resolve_reference<'a>(schema: &'a Value, schemas: &'a Value) -> &'a Value {
    referenced_name(schema).map_or(schema, |name| &schemas[name])
}

/// Turns a description into a cell of a Markdown table, which must be one line and have no bare `|`.
fn table_cell(description: &Value) -> String {
    without_rustdoc_links(description.as_str().unwrap_or_default()).replace('\n', " ").replace('|', "\\|")
}

/// Removes the brackets of links to Rust items. Descriptions come from doc comments, and only rustdoc can resolve
/// such links.
fn without_rustdoc_links(description: &str) -> String {
    description.replace("[`", "`").replace("`]", "`")
}

fn capitalised(name: &str) -> String {
    let mut rest = name.chars();
    rest.next().map(|first| first.to_uppercase().chain(rest).collect()).unwrap_or_default()
}

/// Converts Markdown to HTML. Headings get the ids that GitHub and mdBook would give them, so the same links work on
/// all three.
fn html(markdown: &str) -> String {
    let mut events: Vec<Event> = Parser::new_ext(markdown, Options::ENABLE_TABLES).collect();

    // A heading's id belongs in its start event, but depends on the text that follows. So set the id at the end event.
    let mut heading_start = 0;
    for position in 0..events.len() {
        match &events[position] {
            Event::Start(Tag::Heading { .. }) => heading_start = position,
            Event::End(TagEnd::Heading(_)) => {
                let heading = plain_text(&events[heading_start..position]);
                if let Event::Start(Tag::Heading { id, .. }) = &mut events[heading_start] {
                    *id = Some(CowStr::from(anchor(&heading)));
                }
            }
            _ => {}
        }
    }

    let mut page = String::with_capacity(2 * markdown.len());
    pulldown_cmark::html::push_html(&mut page, events.into_iter());
    page
}

/// Joins the text in these Markdown events, without any markup.
fn plain_text(events: &[Event<'_>]) -> String {
    let mut text = String::new();
    for event in events {
        if let Event::Text(part) = event {
            text.push_str(part);
        }
    }
    text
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
