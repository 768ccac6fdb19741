//! `coordinator --check-config`: validates a node's config, and the files that it names, without starting the node.

use crate::boot;
use cli::{EXIT_NOT_SO, print};
use coordinator_config::access::Access;
use coordinator_config::effective::effective;
use coordinator_config::{Grade, Reading, Remark};
use std::process::ExitCode;

/// Prints the effective config on standard output, and warnings and errors on standard error.
pub async fn check_config(mut reading: Reading) -> ExitCode {
    if let Some(config) = &reading.config {
        print::json(&effective(config));
        reading.remarks.extend(boot::loopback_answers(config).await);
        // This is only a warning, because the service may run as another user than this check.
        if let Err(error) = coordinator_node::raft::data_dir::check_access(config) {
            let text = format!("keeps the node from starting as this user: {error}");
            reading.remarks.push(Remark { grade: Grade::Warning, key: "data_dir".into(), text });
        }
    }

    reading.remarks.iter().for_each(|remark| print::say(&remark.to_string()));
    let faults = faults(&reading);
    faults.iter().for_each(|fault| print::say(&format!("error: {fault}")));

    let warning_count = reading.remarks.iter().filter(|remark| remark.grade == Grade::Warning).count();
    let warnings = print::counted(warning_count, "warning");
    if let Some(config) = &reading.config
        && faults.is_empty()
    {
        print::say(&format!("the config of node {} is valid; {warnings}", config.node_id));
        return ExitCode::SUCCESS;
    }

    let errors = print::counted(faults.len(), "error");
    print::say(&format!("the config is not valid; {errors}, {warnings}"));
    ExitCode::from(EXIT_NOT_SO)
}

/// Returns the errors that would keep a node from starting with this config, or other nodes from talking to it.
fn faults(reading: &Reading) -> Vec<String> {
    if !reading.faults.is_empty() {
        return reading.faults.iter().map(ToString::to_string).collect();
    }
    let Some(config) = &reading.config else { return Vec::new() };

    // Certificates and secrets are read only if nothing else is wrong, because the config names their files.
    match Access::from_config(config) {
        Ok(access) => access.tls().and_then(|tls| tls.objection()).into_iter().collect(),
        Err(error) => vec![error.to_string()],
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use coordinator_config::Config;
    use coordinator_config::environment::Environment;
    use serde_json::json;

    #[test]
    fn a_file_that_is_named_and_can_not_be_used_is_a_fault() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("node.json");
        let said = |extra: (&str, bool, &str)| {
            let (key, enable_tls, file) = extra;
            let config = json!({"node_id": "n1", "host": "127.0.0.1", "data_dir": folder.path().join("d"),
                "enable_redundancy": false, "enable_tls": enable_tls, "cert_path": folder.path().join("c.pem"),
                "key_path": folder.path().join("k.pem"), key: folder.path().join(file)});
            std::fs::write(&path, config.to_string()).unwrap();
            faults(&Config::read(Some(&path), &Environment::new()))
        };
        assert_eq!(said(("log_file", false, "n1.log")), Vec::<String>::new());
        let missing = said(("cluster_secret_file", false, "secret"));
        assert!(missing.len() == 1 && missing[0].contains("secret"), "{missing:?}");
        let missing = said(("log_file", true, "n1.log"));
        assert!(missing.len() == 1 && missing[0].contains("c.pem"), "{missing:?}");
    }
}
