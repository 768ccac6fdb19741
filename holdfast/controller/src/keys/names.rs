//! PURE. The names under which each server is reached, which its certificate must have.

use super::Options;
use super::secrets::Holder;

/// The most members that a cluster can have.
const MAX_COORDINATORS: usize = 16;
/// The names for `kubectl port-forward`, and for commands in the pod.
const LOOPBACK: [&str; 3] = ["localhost", "127.0.0.1", "::1"];

/// The names of the server `holder`. They don't depend on the number of replicas.
pub fn of(holder: Holder, options: &Options, namespace: &str) -> Vec<String> {
    let domain = options.cluster_domain.trim_matches('.');
    let in_namespace = |name: &str| {
        [
            format!("{name}.{namespace}"),
            format!("{name}.{namespace}.svc"),
            format!("{name}.{namespace}.svc.{domain}"),
        ]
    };
    let (service, pods) = match holder {
        Holder::Coordinator => ("coordinator", MAX_COORDINATORS),
        Holder::Monitor => ("monitor", 1),
        _ => ("recovery", 1),
    };

    let mut names = vec![service.to_owned()];
    names.extend(in_namespace(service));
    // The short names of the pods are listed, because a wildcard is valid only before two labels or more.
    for ordinal in 0..pods {
        names.extend([format!("{service}-{ordinal}"), format!("{service}-{ordinal}.{service}")]);
    }
    names.extend(in_namespace(&format!("*.{service}")));
    names.extend(LOOPBACK.map(str::to_owned));

    if holder == Holder::Coordinator {
        names.push("holdfast".to_owned());
        names.extend(in_namespace("holdfast"));
    }
    if holder != Holder::Recovery {
        names.extend(options.extra_names.iter().cloned());
    }
    names
}
