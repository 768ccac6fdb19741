//! Calls the Kubernetes API with a pod's service account.
//!
//! Callers bring their own types, with only the fields that they read.

use reqwest::{Method, StatusCode, header};
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The folder in which a pod finds its service account.
pub const ACCOUNT: &str = "/var/run/secrets/kubernetes.io/serviceaccount";

/// How long the API server may take to answer.
const ANSWER_LIMIT: Duration = Duration::from_secs(10);

/// Why a call failed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A file of the service account is missing, as it is outside a pod.
    #[error("can't read {}: {reason}", path.display())]
    Account { path: PathBuf, reason: std::io::Error },
    /// No answer came, or it was not the expected JSON.
    #[error("kubernetes at {server}: {reason}")]
    Unanswered { server: String, reason: String },
    /// The API server answered with an error.
    #[error("kubernetes: {message}")]
    Refused { status: StatusCode, message: String },
}

impl Error {
    /// Whether the object exists already, or has changed since it was read.
    pub fn is_conflict(&self) -> bool {
        matches!(self, Error::Refused { status: StatusCode::CONFLICT, .. })
    }

    /// Whether the service account lacks the right.
    pub fn is_forbidden(&self) -> bool {
        matches!(self, Error::Refused { status: StatusCode::FORBIDDEN, .. })
    }

    /// Whether there is no such object.
    pub fn is_not_found(&self) -> bool {
        matches!(self, Error::Refused { status: StatusCode::NOT_FOUND, .. })
    }
}

/// An API server, and the account and namespace in which to call it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Api {
    /// `https://host:port`.
    pub server: String,
    /// The folder of the service account, with its token, CA certificate and namespace.
    pub account: PathBuf,
    /// The account's own namespace by default.
    pub namespace: Option<String>,
}

impl Api {
    /// The API of the Kubernetes cluster in which this process runs.
    pub fn of_this_pod() -> Api {
        let variable = |name: &str, default: &str| std::env::var(name).unwrap_or_else(|_| default.to_owned());
        let host = variable("KUBERNETES_SERVICE_HOST", "kubernetes.default.svc");
        let host = if host.contains(':') { format!("[{host}]") } else { host };
        let server = format!("https://{host}:{}", variable("KUBERNETES_SERVICE_PORT", "443"));
        Api { server, account: ACCOUNT.into(), namespace: None }
    }

    /// The namespace of the objects that [`Api::path`] names.
    pub fn namespace(&self) -> Result<String, Error> {
        match &self.namespace {
            Some(name) => Ok(name.clone()),
            None => read(&self.account.join("namespace")),
        }
    }

    /// The path of a resource in the namespace, as in `path("v1", "pods/coordinator-0")` or
    /// `path("apps/v1", "statefulsets")`.
    pub fn path(&self, api_version: &str, resource: &str) -> Result<String, Error> {
        let root = if api_version.contains('/') { "apis" } else { "api" };
        Ok(format!("/{root}/{api_version}/namespaces/{}/{resource}", self.namespace()?))
    }

    /// Reads an object or a list. Returns `None` if there is no such object.
    pub async fn get<T: DeserializeOwned>(&self, path: &str) -> Result<Option<T>, Error> {
        match self.send(Method::GET, path, None).await {
            Err(error) if error.is_not_found() => Ok(None),
            answer => answer.map(Some),
        }
    }

    /// Adds `object` to the collection at `path`, and returns it as it was stored.
    pub async fn create<T: DeserializeOwned>(&self, path: &str, object: &Value) -> Result<T, Error> {
        self.send(Method::POST, path, Some(object)).await
    }

    /// Applies a JSON merge patch. With `metadata.resourceVersion`, it conflicts if the object has changed since.
    pub async fn patch<T: DeserializeOwned>(&self, path: &str, patch: &Value) -> Result<T, Error> {
        self.send(Method::PATCH, path, Some(patch)).await
    }

    /// Deletes an object with these `DeleteOptions`. An object that is already gone is no error.
    pub async fn delete(&self, path: &str, options: &Value) -> Result<(), Error> {
        match self.send::<Value>(Method::DELETE, path, Some(options)).await {
            Err(error) if error.is_not_found() => Ok(()),
            answer => answer.map(|_| ()),
        }
    }

    async fn send<T: DeserializeOwned>(
        &self,
        method: Method,
        path: &str,
        body: Option<&Value>,
    ) -> Result<T, Error> {
        let proxy = client::http::proxy_note(&self.server);
        let unanswered = |error: &dyn std::error::Error| Error::Unanswered {
            server: self.server.clone(),
            reason: format!("{}{proxy}", program::error_chain(error)),
        };

        // Read the token for each request, because Kubernetes renews it every hour.
        let token = read(&self.account.join("token"))?;
        let is_secure = self.server.starts_with("https://");
        let ca = is_secure.then(|| self.account.join("ca.crt"));
        let access =
            client::http::Access::load(None, Some(token), ca.as_deref()).map_err(|e| unanswered(&e))?;
        let builder = access.builder(is_secure).map_err(|e| unanswered(&e))?;
        let http = builder.timeout(ANSWER_LIMIT).build().map_err(|e| unanswered(&e))?;

        let is_patch = method == Method::PATCH;
        let mut request = access.authorize(http.request(method, format!("{}{path}", self.server)));
        if is_patch {
            request = request.header(header::CONTENT_TYPE, "application/merge-patch+json");
        }
        if let Some(body) = body {
            request = request.json(body);
        }

        let response = request.send().await.map_err(|e| unanswered(&e))?;
        let status = response.status();
        if !status.is_success() {
            let message = format!("{}{proxy}", client::body::refusal(response).await);
            return Err(Error::Refused { status, message });
        }
        client::body::json(response).await.map_err(|e| unanswered(&e))
    }
}

fn read(path: &Path) -> Result<String, Error> {
    match std::fs::read_to_string(path) {
        Ok(text) => Ok(text.trim().to_owned()),
        Err(reason) => Err(Error::Account { path: path.to_owned(), reason }),
    }
}
