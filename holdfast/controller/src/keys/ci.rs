//! Keeps the Secret `holdfast-ci` in the namespaces whose jobs submit tests.

use super::Error;
use super::secrets::{Annotations, Files, Holder, Secret};
use kubernetes::Api;

/// The annotation that names the namespace of the cluster to which the Secret gives access.
const ORIGIN: &str = "holdfast/cluster-namespace";

/// Gives `holdfast-ci` in `namespace` these files, unless it is the user's.
pub async fn write(api: &Api, namespace: &str, files: &Files) -> Result<(), Error> {
    let failed = |why: String| Error::Ci { namespace: namespace.to_owned(), why };
    let name = Holder::Ci.secret();
    let origin = api.namespace()?;
    let there = Api { namespace: Some(namespace.to_owned()), ..api.clone() };

    let old = Secret::read(&there, name).await.map_err(|error| read_failure(namespace, error))?;
    if old.as_ref().is_some_and(|old| !old.is_managed) {
        return Ok(());
    }
    // Two controllers would otherwise overwrite each other's token at every pass.
    if let Some(other) = old.as_ref().and_then(|old| old.annotations.get(ORIGIN))
        && *other != origin
    {
        let why = format!("it belongs to the cluster in {other}; delete it if that cluster is gone");
        return Err(Error::CiGivenUp { namespace: namespace.to_owned(), why });
    }

    let annotations = Annotations::from([(ORIGIN.to_owned(), origin)]);
    let written = Secret::write(&there, name, old.as_ref(), files, annotations).await;
    written.map(drop).map_err(|error| failed(error.to_string()))
}

/// The controller's Role is deleted with its namespace, so a namespace that is gone answers "forbidden".
fn read_failure(namespace: &str, error: Error) -> Error {
    let namespace = namespace.to_owned();
    match error {
        Error::Kubernetes(error) if error.is_forbidden() => {
            let why = "the namespace or its Role holdfast-ci is gone. Take it off `ci.namespaces`, or apply the chart again";
            Error::CiGivenUp { namespace, why: why.to_owned() }
        }
        error => Error::Ci { namespace, why: error.to_string() },
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use reqwest::StatusCode;

    #[test]
    fn only_a_namespace_that_is_gone_is_given_up() {
        let failure =
            |status| read_failure("ci", kubernetes::Error::Refused { status, message: String::new() }.into());
        assert!(matches!(failure(StatusCode::FORBIDDEN), Error::CiGivenUp { .. }));
        assert!(matches!(failure(StatusCode::INTERNAL_SERVER_ERROR), Error::Ci { .. }));
    }
}
