//! Extractors whose refusals are problem documents that name the field.
//!
//! - [`JsonBody`]: broken JSON is 400 with line and column, a wrong type is 422 with the path of
//!   the field, a body above [`MAX_BODY_BYTES`] is 413.
//! - [`OptionalJson`]: the same, but an empty body stands for the default.
//! - [`Params`]: the query; an unknown or ill-typed parameter is 422.
//! - [`Id`]: the one parameter of a path, which must be a [`api::name`].
//!
//! These extractors don't check the content type. [`crate::layers::guard`] has done that, also for forwarded requests.

use super::problem::ApiError;
use api::ErrorCode;
use api::name;
use axum::body::Bytes;
use axum::extract::{FromRequest, FromRequestParts, Path, Query, Request};
use axum::http::request::Parts;
use coordinator_config::access::Caller;
use listener::body::BODY_LIMIT;
use serde::de::DeserializeOwned;

/// The largest body a request may have.
pub const MAX_BODY_BYTES: usize = 8 * 1024 * 1024;

/// The longest id in a path.
pub const MAX_ID_BYTES: usize = 256;

/// A JSON body that must be present.
#[derive(Debug)]
pub struct JsonBody<T>(pub T);

/// A JSON body that may be left out.
#[derive(Debug)]
pub struct OptionalJson<T>(pub T);

/// The parameters of the request's query.
#[derive(Debug)]
pub struct Params<T>(pub T);

/// The path's one parameter, decoded.
#[derive(Debug)]
pub struct Id(pub String);

impl<T: DeserializeOwned, S: Send + Sync> FromRequest<S> for JsonBody<T> {
    type Rejection = ApiError;

    async fn from_request(mut request: Request, _state: &S) -> Result<Self, ApiError> {
        let bytes = take_body(&mut request).await?;
        if bytes.is_empty() {
            return Err(ApiError::new(
                ErrorCode::MalformedJson,
                "the body is empty; a JSON object is expected (line 1, column 0)",
            ));
        }
        parse_json(&bytes).map(JsonBody)
    }
}

impl<T: DeserializeOwned + Default, S: Send + Sync> FromRequest<S> for OptionalJson<T> {
    type Rejection = ApiError;

    async fn from_request(mut request: Request, _state: &S) -> Result<Self, ApiError> {
        let bytes = take_body(&mut request).await?;
        if bytes.is_empty() { Ok(OptionalJson(T::default())) } else { parse_json(&bytes).map(OptionalJson) }
    }
}

impl<T: DeserializeOwned, S: Send + Sync> FromRequestParts<S> for Params<T> {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, _state: &S) -> Result<Self, ApiError> {
        Query::<T>::try_from_uri(&parts.uri).map(|Query(value)| Params(value)).map_err(|e| {
            let text = program::error_chain(&e);
            let why = text.strip_prefix("Failed to deserialize query string: ").unwrap_or(&text);
            ApiError::new(ErrorCode::Validation, format!("query: {why}"))
        })
    }
}

impl<S: Send + Sync> FromRequestParts<S> for Id {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, ApiError> {
        let Path(id) = Path::<String>::from_request_parts(parts, state).await.map_err(|e| {
            ApiError::new(ErrorCode::Validation, format!("the id in the path: {}", e.body_text()))
        })?;
        match name::fault(&id, MAX_ID_BYTES) {
            None => Ok(Id(id)),
            Some(why) => Err(ApiError::new(ErrorCode::Validation, format!("the id in the path {why}"))),
        }
    }
}

/// Reads the whole body, within its limits of size and time, and leaves the rest of the request.
pub async fn take_body(request: &mut Request) -> Result<Bytes, ApiError> {
    let body = std::mem::take(request.body_mut());
    Ok(listener::body::read(request.headers(), body, MAX_BODY_BYTES, BODY_LIMIT).await?)
}

/// Reads JSON; an error names line and column, or the field.
///
/// The first pass is serde_json alone. Only a document of the wrong shape is read a second time
/// with the tracker that knows the path, since tracking costs time on large batches.
pub fn parse_json<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, ApiError> {
    let error = match serde_json::from_slice::<T>(bytes) {
        // serde accepts an array of a struct's fields as the struct; clients should not send one.
        Ok(_) if bytes.iter().find(|b| !b.is_ascii_whitespace()) == Some(&b'[') => {
            let why = "the body: invalid type: sequence, expected a JSON object";
            return Err(ApiError::new(ErrorCode::Validation, why));
        }
        Ok(value) => return Ok(value),
        Err(error) => error,
    };

    if !error.is_data() {
        let line = error.line();
        let column = error.column();
        let text = error.to_string();
        let what = without_position(&text);
        return Err(ApiError::new(ErrorCode::MalformedJson, format!("line {line}, column {column}: {what}")));
    }

    let mut reader = serde_json::Deserializer::from_slice(bytes);
    let (path, what) = match serde_path_to_error::deserialize::<_, T>(&mut reader) {
        Ok(_) => (".".to_owned(), error.to_string()),
        Err(e) => (e.path().to_string(), e.inner().to_string()),
    };
    let what = without_position(&what);
    let detail = if path == "." { format!("the body: {what}") } else { format!("`{path}`: {what}") };
    Err(ApiError::new(ErrorCode::Validation, detail))
}

/// serde_json's message without its own position.
fn without_position(message: &str) -> &str {
    message.rfind(" at line ").map_or(message, |end| &message[..end])
}

/// The error for a caller that uses one worker's token to act as another worker.
pub fn wrong_worker_error(caller: &Caller) -> ApiError {
    let own = caller.worker_id.as_deref().unwrap_or("?");
    ApiError::new(ErrorCode::Forbidden, format!("this token is valid only for worker `{own}`"))
}

/// Refuses a caller whose token does not let it act as the worker `worker_id`.
pub fn check_may_act_as(caller: &Caller, worker_id: &str) -> Result<(), ApiError> {
    if caller.may_be(worker_id) { Ok(()) } else { Err(wrong_worker_error(caller)) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use api::task::NewBatch;

    fn fault(text: &str) -> (ErrorCode, String) {
        let problem = parse_json::<NewBatch>(text.as_bytes()).unwrap_err().0;
        (problem.code, problem.detail)
    }

    #[test]
    fn broken_json_names_line_and_column() {
        let (code, detail) = fault("{\n \"tasks\": [}");
        assert_eq!(code, ErrorCode::MalformedJson);
        assert!(detail.starts_with("line 2, column 12: expected value"), "{detail}");
        let (code, detail) = fault("{\"tasks\": []} trailing");
        assert_eq!(code, ErrorCode::MalformedJson);
        assert!(detail.contains("trailing characters"), "{detail}");
    }

    #[test]
    fn a_wrong_type_names_the_field() {
        let (code, detail) = fault(r#"{"tasks":[{"type":"noop","config":{}},{"type":7,"config":{}}]}"#);
        assert_eq!(code, ErrorCode::Validation);
        assert_eq!(detail, "`tasks[1].type`: invalid type: integer `7`, expected a string");
        let (_, detail) = fault(r#"{"tasks":[{"type":"noop","config":{},"prioritty":1}]}"#);
        assert!(detail.contains("unknown field `prioritty`"), "{detail}");
        for list in ["[]", r#" [[{"type":"noop"}]]"#] {
            let (code, detail) = fault(list);
            assert_eq!(code, ErrorCode::Validation);
            assert!(detail.contains("invalid"), "{detail}");
        }
    }
}
