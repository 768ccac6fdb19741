//! Writes with an `Idempotency-Key`: sent twice, done once.
//!
//! The replicated state stores the key, a hash of the request's path and body, and the reply. So the key stays valid
//! across a change of leader.
//!
//! Tasks that are submitted without an id get ids that derive from a random *salt*. The salt is stored with the key, so
//! a repeated request is answered with the same ids as the first request.

use crate::extract::{parse_json, take_body};
use crate::problem::{ApiError, ApiResult};
use crate::{App, fresh_id};
use api::{ErrorCode, IDEMPOTENCY_KEY, IDEMPOTENCY_REPLAYED};
use axum::extract::{FromRequest, Request};
use axum::http::{HeaderName, HeaderValue};
use axum::response::Response;
use coordinator_core::command::{Command, KeyedWrite, Reply, RequestKey};
use coordinator_node::AppliedCommand;
use serde::de::DeserializeOwned;
use xxhash_rust::xxh3::{Xxh3, xxh3_128};

/// The longest key, in bytes.
pub const MAX_KEY_BYTES: usize = 256;

/// A JSON body, with the request's key if it has one.
pub struct KeyedBody<T> {
    pub key: Option<RequestKey>,
    pub body: T,
}

/// Like [`KeyedBody`], but an empty body means the default.
pub struct KeyedOptional<T> {
    pub key: Option<RequestKey>,
    pub body: T,
}

impl<T: DeserializeOwned> KeyedBody<T> {
    /// Parses a request whose body has been read.
    pub(crate) fn parse(request: &Request, bytes: &[u8]) -> ApiResult<Self> {
        let key = key_of(request, bytes)?;
        if bytes.is_empty() {
            return Err(ApiError::new(
                ErrorCode::MalformedJson,
                "the body is empty; a JSON object is expected (line 1, column 0)",
            ));
        }
        Ok(KeyedBody { key, body: parse_json(bytes)? })
    }
}

impl<T: DeserializeOwned, S: Send + Sync> FromRequest<S> for KeyedBody<T> {
    type Rejection = ApiError;

    async fn from_request(mut request: Request, _state: &S) -> Result<Self, ApiError> {
        let bytes = take_body(&mut request).await?;
        KeyedBody::parse(&request, &bytes)
    }
}

impl<T: DeserializeOwned + Default, S: Send + Sync> FromRequest<S> for KeyedOptional<T> {
    type Rejection = ApiError;

    async fn from_request(mut request: Request, _state: &S) -> Result<Self, ApiError> {
        let bytes = take_body(&mut request).await?;
        let key = key_of(&request, &bytes)?;
        let body = if bytes.is_empty() { T::default() } else { parse_json(&bytes)? };
        Ok(KeyedOptional { key, body })
    }
}

/// Reads the request's key, and adds the request's hash and a fresh salt. Returns `None` if the request has no key.
fn key_of(request: &Request, body: &[u8]) -> ApiResult<Option<RequestKey>> {
    let Some(value) = request.headers().get(IDEMPOTENCY_KEY) else { return Ok(None) };
    let key = value.to_str().unwrap_or("").trim().to_owned();
    if key.is_empty() || key.len() > MAX_KEY_BYTES {
        let why = format!(
            "the Idempotency-Key must have 1 to {MAX_KEY_BYTES} visible ASCII characters; a UUID will do"
        );
        return Err(ApiError::new(ErrorCode::Validation, why));
    }

    let mut hasher = Xxh3::new();
    hasher.update(request.uri().path().as_bytes());
    hasher.update(&[0]);
    hasher.update(body);
    Ok(Some(RequestKey { key, request_hash: hasher.digest128(), salt: xxh3_128(fresh_id().as_bytes()) }))
}

/// Generates ids for tasks that have none: fresh ones, or those that follow from `salt`.
pub fn id_generator(salt: Option<u128>) -> impl FnMut() -> String {
    let mut ids_generated: u32 = 0;
    move || {
        let Some(salt) = salt else { return fresh_id() };
        ids_generated += 1;
        let bytes = [&salt.to_le_bytes()[..], &ids_generated.to_le_bytes()].concat();
        format!("{:032x}", xxh3_128(&bytes))
    }
}

/// The result of a write, which either this request or an earlier one with the same key has made.
pub struct IdempotentWrite {
    /// The index and reply; for a repeated request, those of the first.
    pub applied: AppliedCommand,
    /// For a repeated request, the salt of the first.
    pub original_salt: Option<u128>,
}

impl IdempotentWrite {
    /// Marks the response to a repeated request.
    pub fn mark_if_repeated(&self, mut response: Response) -> Response {
        if self.original_salt.is_some() {
            let name = HeaderName::from_static(IDEMPOTENCY_REPLAYED);
            response.headers_mut().insert(name, HeaderValue::from_static("true"));
        }
        response
    }
}

impl App {
    /// Proposes a write. With a key, it takes effect only once, however often it is sent.
    pub async fn write(&self, key: Option<RequestKey>, write: KeyedWrite) -> ApiResult<IdempotentWrite> {
        let command = match key {
            Some(key) => Command::Keyed { key, write },
            None => match write {
                KeyedWrite::Submit { tasks } => Command::Submit { tasks },
                KeyedWrite::Retry { task_id } => Command::Retry { task_id },
                KeyedWrite::RetryMany { filter } => Command::RetryMany { filter },
            },
        };

        let applied = self.propose(command).await?;
        Ok(match applied.reply {
            Reply::Repeated { salt, index, reply } => IdempotentWrite {
                applied: AppliedCommand { index, reply: *reply },
                original_salt: Some(salt),
            },
            reply => IdempotentWrite {
                applied: AppliedCommand { index: applied.index, reply },
                original_salt: None,
            },
        })
    }
}
