//! Reads the bodies of HTTP answers, always with a size limit, because the program at an address may send an endless
//! body.

use program::secrets::Secrets;
use reqwest::Response;
use serde::de::DeserializeOwned;

/// The limit for pages of tasks, tests and incidents.
pub const MAX_PAGE_BYTES: usize = 128 << 20;
/// The limit for every other answer.
pub const MAX_BYTES: usize = 8 << 20;
/// How much of an error response's body is read.
const EXCERPT_BYTES: usize = 16 << 10;

/// Why an answer can't be read.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum BodyError {
    /// The connection failed or timed out.
    #[error("{}", program::error_chain(.0))]
    Broken(reqwest::Error),
    /// The body is larger than this limit, in bytes.
    #[error("the answer is larger than {} MiB; check the address, or ask for less", .0.div_ceil(1 << 20))]
    TooLarge(usize),
    /// The body is not the expected JSON.
    #[error("the answer is not the expected JSON: {0}")]
    Unexpected(String),
}

/// Appends the response's body to `body`, up to `limit` bytes. After an error, `body` keeps what has been read.
async fn fill(body: &mut Vec<u8>, mut response: Response, limit: usize) -> Result<(), BodyError> {
    while let Some(chunk) = response.chunk().await.map_err(|error| BodyError::Broken(error.without_url()))? {
        let room = limit - body.len();
        // Grow the buffer by doubling, but never beyond the limit.
        if body.len() + chunk.len() > body.capacity() {
            body.reserve_exact(body.len().max(chunk.len()).min(room));
        }
        body.extend_from_slice(&chunk[..chunk.len().min(room)]);
        if chunk.len() > room {
            return Err(BodyError::TooLarge(limit));
        }
    }
    Ok(())
}

/// Reads the complete body, if it has at most `limit` bytes.
pub async fn read(response: Response, limit: usize) -> Result<Vec<u8>, BodyError> {
    let mut body = Vec::new();
    fill(&mut body, response, limit).await.map(|()| body)
}

/// Reads the complete body as text, if it has at most `limit` bytes.
pub async fn text(response: Response, limit: usize) -> Result<String, BodyError> {
    Ok(String::from_utf8_lossy(&read(response, limit).await?).into_owned())
}

/// Reads and parses a JSON body of at most [`MAX_BYTES`].
pub async fn json<T: DeserializeOwned>(response: Response) -> Result<T, BodyError> {
    let body = read(response, MAX_BYTES).await?;
    serde_json::from_slice(&body)
        .map_err(|error| BodyError::Unexpected(api::name::one_line(&error.to_string(), 300)))
}

/// Reads the beginning of a body. If the connection fails, returns the part that has arrived.
pub async fn excerpt(response: Response) -> Vec<u8> {
    let mut body = Vec::new();
    let _ = fill(&mut body, response, EXCERPT_BYTES).await;
    body
}

/// Describes an error response on one short line, with its status and the beginning of its body.
pub async fn refusal(response: Response) -> String {
    refusal_without(&Secrets::default(), response).await
}

/// Like [`refusal`], but hides each of `secrets` that the server has repeated in the body.
pub async fn refusal_without(secrets: &Secrets, response: Response) -> String {
    let status = response.status();
    let beginning = excerpt(response).await;
    let message = api::name::one_line(&secrets.hide(&String::from_utf8_lossy(&beginning)), 300);
    if message.is_empty() { status.to_string() } else { format!("{status}: {message}") }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::{Read, Write};

    fn endless_server() -> String {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        std::thread::spawn(move || {
            let (mut stream, _) = listener.accept().unwrap();
            assert!(stream.read(&mut [0; 4096]).unwrap() > 0);
            stream.write_all(b"HTTP/1.1 200 OK\r\n\r\n").unwrap();
            while stream.write_all(&[b'x'; 1 << 16]).is_ok() {}
        });
        format!("http://{address}")
    }

    #[tokio::test]
    async fn an_endless_answer_ends_at_the_limit() {
        let ask =
            async || crate::http::builder().build().unwrap().get(endless_server()).send().await.unwrap();
        assert!(matches!(json::<u8>(ask().await).await, Err(BodyError::TooLarge(MAX_BYTES))));
        assert!(refusal(ask().await).await.ends_with("xx…"));
        let error =
            crate::Client::new([endless_server()]).unwrap().get::<u8>("/api/status").await.unwrap_err();
        assert!(error.to_string().contains("larger than 8 MiB"), "{error}");
    }
}
