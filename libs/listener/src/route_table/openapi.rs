//! Writes an OpenAPI 3.1 document from a program's routes and the types that cross the wire.

use super::{Content, Route, schema_of};
use api::{ErrorCode, Problem};
use std::collections::{BTreeMap, BTreeSet};
use utoipa::ToSchema;
use utoipa::openapi::path::{HttpMethod, OperationBuilder, ParameterBuilder, ParameterIn, Paths};
use utoipa::openapi::request_body::RequestBodyBuilder;
use utoipa::openapi::response::{ResponseBuilder, ResponsesBuilder};
use utoipa::openapi::security::{Http, HttpAuthScheme, SecurityRequirement, SecurityScheme};
use utoipa::openapi::tag::TagBuilder;
use utoipa::openapi::{
    ComponentsBuilder, ContentBuilder, InfoBuilder, LicenseBuilder, ObjectBuilder, OpenApi, OpenApiBuilder,
    RefOr, Required, Schema, ServerBuilder, Type,
};

/// Where every program serves its document.
pub const PATH: &str = "/api/openapi.json";
/// The name of the security scheme for bearer tokens.
const BEARER: &str = "token";
const LICENSE: &str = "MIT OR Apache-2.0";

/// What a document says about its program.
pub struct Preface {
    pub title: &'static str,
    pub description: &'static str,
    /// Describes the server, whose address is that of the document.
    pub server: &'static str,
    /// When a token is required, and where it comes from.
    pub token: &'static str,
    /// The format of its tokens, if they all have the same.
    pub token_format: Option<&'static str>,
}

/// The parts of a route's description that the [`Route`] does not hold: its group, and who may call it.
pub struct Terms {
    /// The route's group.
    pub tag: &'static str,
    /// What the routes of that group are about.
    pub about_tag: Option<&'static str>,
    /// Who may call it, as a sentence.
    pub callers: String,
    pub needs_token: bool,
    /// What the program's layers may refuse before the handler runs.
    pub errors: Vec<ErrorCode>,
}

/// A document that is being written.
#[derive(Default)]
pub struct Document {
    paths: Paths,
    /// The named schemas that the routes refer to. A name may appear more than once.
    schemas: Vec<(String, RefOr<Schema>)>,
    /// The name of each group of routes, with its description.
    tags: BTreeMap<&'static str, Option<&'static str>>,
}

impl Document {
    /// Adds the schema of a type that a query refers to. The schemas of bodies and responses are added with their
    /// routes.
    pub fn add_schema<T: ToSchema>(&mut self) {
        schema_of::<T>(&mut self.schemas);
    }

    /// Describes a route.
    pub fn add<S>(&mut self, route: &Route<S>, terms: Terms) {
        // OpenAPI has no parameters that span several segments, so the router's `{*rest}` becomes `{rest}`.
        let path = route.path.replace("{*", "{");
        let mut operation = OperationBuilder::new()
            .tag(terms.tag)
            .operation_id(Some(operation_id(route)))
            .summary(Some(route.summary))
            .description(Some(terms.callers));

        for name in path_parameters(&path) {
            operation = operation.parameter(
                ParameterBuilder::new()
                    .name(name)
                    .parameter_in(ParameterIn::Path)
                    .required(Required::True)
                    .schema(Some(ObjectBuilder::new().schema_type(Type::String).build())),
            );
        }
        for parameter in &route.params {
            operation = operation.parameter(parameter.clone());
        }
        if let Some(body) = &route.body {
            let required = if body.required { Required::True } else { Required::False };
            let mut request_body = RequestBodyBuilder::new();
            if let Some((content_type, content)) = describe_content(body.content, &mut self.schemas) {
                request_body = request_body.content(content_type, content);
            }
            operation = operation.request_body(Some(request_body.required(Some(required)).build()));
        }

        operation = if terms.needs_token {
            operation.security(SecurityRequirement::new(BEARER, Vec::<String>::new()))
        } else {
            operation.securities(Some(Vec::<SecurityRequirement>::new()))
        };
        let problem = schema_of::<Problem>(&mut self.schemas);
        let errors = [&route.errors[..], &terms.errors[..]].concat();
        operation = operation.responses(responses(route, &errors, &problem, &mut self.schemas));

        self.paths.add_path_operation(path, vec![method_of(route)], operation.build());
        self.tags.insert(terms.tag, terms.about_tag);
    }

    /// The finished document.
    pub fn finish(self, preface: &Preface) -> OpenApi {
        let mut token = Http::new(HttpAuthScheme::Bearer);
        token.bearer_format = preface.token_format.map(str::to_owned);
        token.description = Some(preface.token.to_owned());

        let mut components = ComponentsBuilder::new().security_scheme(BEARER, SecurityScheme::Http(token));
        let mut seen = BTreeSet::new();
        for (name, schema) in self.schemas {
            if seen.insert(name.clone()) {
                components = components.schema(name, schema);
            }
        }

        let info = InfoBuilder::new()
            .title(preface.title)
            .version(api::VERSION)
            .description(Some(preface.description))
            .license(Some(LicenseBuilder::new().name(LICENSE).identifier(Some(LICENSE)).build()));
        let tags =
            self.tags.into_iter().map(|(tag, about)| TagBuilder::new().name(tag).description(about).build());
        OpenApiBuilder::new()
            .info(info.build())
            .servers(Some([ServerBuilder::new().url("/").description(Some(preface.server)).build()]))
            .tags(Some(tags))
            .paths(self.paths)
            .components(Some(components.build()))
            .build()
    }
}

/// Lists what a document lacks: the routes that are missing or have no response, and the schemas that are referred to
/// but not defined.
pub fn omissions<'a, S: 'a>(
    document: &OpenApi,
    routes: impl IntoIterator<Item = &'a Route<S>>,
) -> Vec<String> {
    let document = serde_json::to_value(document).unwrap_or_default();
    let mut missing = Vec::new();

    for route in routes {
        let operation = &document["paths"][route.path.replace("{*", "{")][route.method.to_lowercase()];
        if operation.is_null() || route.answers.is_empty() {
            missing.push(format!("{} {}", route.method, route.path));
        }
    }

    for reference in document.to_string().split("\"$ref\":\"#/components/schemas/").skip(1) {
        let name = reference.split('"').next().unwrap_or_default();
        if document["components"]["schemas"].get(name).is_none() {
            missing.push(format!("the schema {name}"));
        }
    }
    missing
}

fn method_of<S>(route: &Route<S>) -> HttpMethod {
    match route.method {
        "POST" => HttpMethod::Post,
        "PUT" => HttpMethod::Put,
        "DELETE" => HttpMethod::Delete,
        _ => HttpMethod::Get,
    }
}

/// Describes a route's responses: the regular ones, and one for each other status in `errors`. `problem` is the schema
/// of an error's body.
fn responses<S>(
    route: &Route<S>,
    errors: &[ErrorCode],
    problem: &RefOr<Schema>,
    schemas: &mut Vec<(String, RefOr<Schema>)>,
) -> utoipa::openapi::Responses {
    let mut all = ResponsesBuilder::new();
    let mut described_statuses = BTreeSet::new();
    for (status, what, _) in &route.answers {
        if !described_statuses.insert(*status) {
            continue;
        }
        // One status may be listed several times, with different content types. They form one response.
        let mut response = ResponseBuilder::new().description(*what);
        for (_, _, variant) in route.answers.iter().filter(|(other, _, _)| other == status) {
            if let Some((content_type, content)) = describe_content(*variant, schemas) {
                response = response.content(content_type, content);
            }
        }
        all = all.response(status.to_string(), response.build());
    }

    for (status, codes) in by_status(errors) {
        if described_statuses.contains(&status) {
            continue;
        }
        let what =
            codes.iter().map(|code| format!("`{code}`: {}", code.title())).collect::<Vec<_>>().join("; ");
        let built = ResponseBuilder::new()
            .description(what)
            .content("application/problem+json", ContentBuilder::new().schema(Some(problem.clone())).build());
        all = all.response(status.to_string(), built.build());
    }
    all.build()
}

/// Groups error codes by their HTTP status, without duplicates.
fn by_status(errors: &[ErrorCode]) -> BTreeMap<u16, Vec<ErrorCode>> {
    let mut by_status: BTreeMap<u16, Vec<ErrorCode>> = BTreeMap::new();
    for code in errors {
        let list = by_status.entry(code.status()).or_default();
        if !list.contains(code) {
            list.push(*code);
        }
    }
    by_status
}

/// Returns the content type and the OpenAPI description of a body, or `None` for an empty body.
fn describe_content(
    content: Content,
    schemas: &mut Vec<(String, RefOr<Schema>)>,
) -> Option<(&'static str, utoipa::openapi::Content)> {
    let any = || {
        RefOr::T(Schema::Object(
            ObjectBuilder::new().schema_type(utoipa::openapi::schema::SchemaType::AnyValue).build(),
        ))
    };
    let (kind, schema) = match content {
        Content::Empty => return None,
        Content::Json(add_schema) => ("application/json", add_schema(schemas)),
        Content::AnyJson => ("application/json", any()),
        Content::Other(kind) => {
            (kind, RefOr::T(Schema::Object(ObjectBuilder::new().schema_type(Type::String).build())))
        }
    };
    Some((kind, ContentBuilder::new().schema(Some(schema)).build()))
}

/// The route's OpenAPI operation id, such as `get_api_tasks_id` for `GET /api/tasks/{id}`.
fn operation_id<S>(route: &Route<S>) -> String {
    let path: String = route
        .path
        .chars()
        .map(|c| if c.is_ascii_alphanumeric() { c } else { '_' })
        .collect::<String>()
        .split('_')
        .filter(|part| !part.is_empty())
        .collect::<Vec<_>>()
        .join("_");
    format!("{}_{path}", route.method.to_ascii_lowercase())
}

/// Returns the names of a path's parameters, such as `id` for `/api/tasks/{id}`.
fn path_parameters(path: &str) -> Vec<String> {
    path.split('/').filter_map(|part| Some(part.strip_prefix('{')?.strip_suffix('}')?.to_owned())).collect()
}
