//! `recovery --check-config`: whether the daemon would start, and could start the nodes that it is responsible for.
//!
//! All hosts share one config, so a node on another host is not an error. It is an error if the daemon would start no
//! node at all.

use crate::act::Actuators;
use crate::config::{Config, LoadedConfig, NodeConfig, is_this_host};

/// Prints a line for each node and each fault. Returns whether there is no fault.
pub async fn passes(loaded: &LoadedConfig) -> bool {
    let config = &loaded.config;
    let saves_records = false;
    let actuators = Actuators::new(&loaded.actuators, &config.recovery_dir, saves_records)
        .with_engines(loaded.engines.clone());

    let mut is_valid = config.alerts.doubtful_labels().next().is_none();
    let mut skipped = 0;
    for node in &config.nodes {
        let line = match actuators.find_start_method(&node.id).await {
            Ok(how) => Ok(format!("started by `{how}`")),
            Err(why) => reason_to_skip(node, why).inspect(|_| skipped += 1),
        };
        is_valid &= line.is_ok();
        println!("{}: {}", node.id, line.unwrap_or_else(|fault| fault));
    }
    if skipped == config.nodes.len() {
        println!("this daemon would start no node: run it on a node's host, or name an `actuator`");
        is_valid = false;
    }

    let files_are_usable = check_files(config).inspect_err(|fault| println!("{fault}")).is_ok();
    files_are_usable && is_valid
}

/// Classifies a node that this daemon can't start. Returns `Ok` with the reason if the daemon need not start the node.
/// Otherwise returns the error to print, which is `why` unless a more exact one is known.
fn reason_to_skip(node: &NodeConfig, why: String) -> Result<String, String> {
    match &node.actuator {
        Some(actuator) if actuator.kind == "none" => {
            Ok("only watched, because its `actuator` is `none`".into())
        }
        None if !is_this_host(&node.address())? => Ok(format!("left to the daemon on {}", node.host)),
        None if !node.data_dir.exists() => Err(format!(
            "its `data_dir` {} does not exist on this host: correct that, or start the node first",
            node.data_dir.display()
        )),
        _ => Err(why),
    }
}

fn check_files(config: &Config) -> Result<(), String> {
    for (key, path) in config.needed_files() {
        let Some(path) = path else { continue };
        std::fs::File::open(path).map_err(|error| {
            format!("`{key}` {}: {}", path.display(), program::owner::explained(path, error))
        })?;
    }
    config.tls().map(drop).map_err(|error| error.to_string())
}
