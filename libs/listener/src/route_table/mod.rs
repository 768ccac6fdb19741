//! A route, declared once with its handler and its description.
//!
//! Invariant: a program makes both its router and its [`openapi`] document from one list of these. So every route that
//! it serves is described, and none is described that it does not serve.

pub mod openapi;

use api::ErrorCode;
use axum::Router;
use axum::handler::Handler;
use axum::routing::{self, MethodFilter, MethodRouter};
use utoipa::openapi::path::{Parameter, ParameterIn};
use utoipa::openapi::{RefOr, Schema};
use utoipa::{IntoParams, ToSchema};

/// A function that returns a type's schema, and adds the named schemas that it needs to the list. See [`schema_of`].
pub type SchemaOf = fn(&mut Vec<(String, RefOr<Schema>)>) -> RefOr<Schema>;

/// The content of a request's or a response's body.
#[derive(Clone, Copy)]
pub enum Content {
    /// There is no body.
    Empty,
    /// JSON of the type whose schema this function gives.
    Json(SchemaOf),
    /// JSON of any shape.
    AnyJson,
    /// A body of this content type, which is not JSON.
    Other(&'static str),
}

/// The body that a route takes.
#[derive(Clone, Copy)]
pub struct Body {
    /// The body's content.
    pub content: Content,
    /// False if the body may be left out.
    pub required: bool,
}

/// One method of one path, in a program whose handlers share an `S`.
#[derive(Clone)]
pub struct Route<S> {
    /// `GET`, `POST`, `PUT` or `DELETE`.
    pub method: &'static str,
    /// The path as the router has it.
    pub path: &'static str,
    /// One sentence for people.
    pub summary: &'static str,
    /// Parameters of the query and headers.
    pub params: Vec<Parameter>,
    /// The request's body, if the route takes one.
    pub body: Option<Body>,
    /// The route's regular responses, each with its status, description and content.
    pub answers: Vec<(u16, &'static str, Content)>,
    /// The errors that this route may return, in addition to those of every route.
    pub errors: Vec<ErrorCode>,
    /// The handler that serves the route.
    pub handler: MethodRouter<S>,
    /// The same method as `method`, in the form that the router needs.
    filter: MethodFilter,
}

impl<S: Clone + Send + Sync + 'static> Route<S> {
    fn new<H: Handler<T, S>, T: 'static>(
        (method, filter): (&'static str, MethodFilter),
        path: &'static str,
        summary: &'static str,
        handler: H,
    ) -> Self {
        Route {
            method,
            path,
            summary,
            params: Vec::new(),
            body: None,
            answers: Vec::new(),
            errors: Vec::new(),
            handler: routing::on(filter, handler),
            filter,
        }
    }

    /// A GET.
    pub fn get<H: Handler<T, S>, T: 'static>(path: &'static str, summary: &'static str, handler: H) -> Self {
        Route::new(("GET", MethodFilter::GET), path, summary, handler)
    }

    /// A POST.
    pub fn post<H: Handler<T, S>, T: 'static>(path: &'static str, summary: &'static str, handler: H) -> Self {
        Route::new(("POST", MethodFilter::POST), path, summary, handler)
    }

    /// A PUT.
    pub fn put<H: Handler<T, S>, T: 'static>(path: &'static str, summary: &'static str, handler: H) -> Self {
        Route::new(("PUT", MethodFilter::PUT), path, summary, handler)
    }

    /// A DELETE.
    pub fn delete<H: Handler<T, S>, T: 'static>(
        path: &'static str,
        summary: &'static str,
        handler: H,
    ) -> Self {
        Route::new(("DELETE", MethodFilter::DELETE), path, summary, handler)
    }

    /// Returns a router that serves this route's HTTP method with a different handler.
    pub fn answered_by<H: Handler<T, O>, T: 'static, O: Clone + Send + Sync + 'static>(
        &self,
        handler: H,
    ) -> MethodRouter<O> {
        routing::on(self.filter, handler)
    }

    /// Reads the whole body before the handler runs, and refuses one of more than `most_bytes`.
    pub fn reads_at_most(mut self, most_bytes: usize) -> Self {
        self.handler =
            self.handler.layer(axum::middleware::from_fn_with_state(most_bytes, crate::body::whole));
        self
    }
}

/// The router that serves these routes.
pub fn router<S: Clone + Send + Sync + 'static>(routes: impl IntoIterator<Item = Route<S>>) -> Router<S> {
    routes.into_iter().fold(Router::new(), |router, route| router.route(route.path, route.handler))
}

impl<S> Describe<S> for Route<S> {
    fn route_mut(&mut self) -> &mut Route<S> {
        self
    }
}

/// Builder methods that describe a route's requests and responses. A program that wraps [`Route`] in a type of its own
/// implements this trait for that type.
pub trait Describe<S>: Sized {
    /// The route that is described.
    fn route_mut(&mut self) -> &mut Route<S>;

    /// Adds the fields of `T` as the parameters of the route's query.
    fn query<T: IntoParams>(mut self) -> Self {
        self.route_mut().params.extend(T::into_params(|| Some(ParameterIn::Query)));
        self
    }

    /// Declares that the request must have a JSON body of type `T`.
    fn takes<T: ToSchema>(mut self) -> Self {
        self.route_mut().body = Some(Body { content: Content::Json(schema_of::<T>), required: true });
        self
    }

    /// Declares that the request may have a JSON body of type `T`.
    fn may_take<T: ToSchema>(mut self) -> Self {
        self.route_mut().body = Some(Body { content: Content::Json(schema_of::<T>), required: false });
        self
    }

    /// Declares that the request must have a JSON body, of any shape.
    fn takes_json(mut self) -> Self {
        self.route_mut().body = Some(Body { content: Content::AnyJson, required: true });
        self
    }

    /// Declares that the request must have a body of this content type, which is not JSON.
    fn takes_bytes(mut self, content_type: &'static str) -> Self {
        self.route_mut().body = Some(Body { content: Content::Other(content_type), required: true });
        self
    }

    /// Adds a JSON response of type `T`, with the description `what`.
    fn gives<T: ToSchema>(self, status: u16, what: &'static str) -> Self {
        self.answers(status, what, Content::Json(schema_of::<T>))
    }

    /// Adds a response with any content.
    fn answers(mut self, status: u16, what: &'static str, content: Content) -> Self {
        self.route_mut().answers.push((status, what, content));
        self
    }

    /// Adds errors that this route may return, in addition to those of every route.
    fn refuses(mut self, errors: &[ErrorCode]) -> Self {
        self.route_mut().errors.extend(errors);
        self
    }
}

/// Returns a reference to the schema of `T`. Adds that schema to `all`, with the schemas that it refers to.
pub fn schema_of<T: ToSchema>(all: &mut Vec<(String, RefOr<Schema>)>) -> RefOr<Schema> {
    let name = T::name().into_owned();
    if !all.iter().any(|(known, _)| *known == name) {
        all.push((name.clone(), T::schema()));
        T::schemas(all);
    }
    RefOr::Ref(utoipa::openapi::Ref::from_schema_name(name))
}
