//! Builds the actuator of a node that is run by an *engine*: Docker, Kubernetes, or the operator's own commands.

use super::NodeConfig;
use crate::act::engine::{Commands, Docker, Engine, Pod};
use kubernetes::Api;
use program::config::ConfigError;
use std::path::PathBuf;

const DOCKER_SOCKET: &str = "/var/run/docker.sock";

impl NodeConfig {
    /// The engine that runs this node's process, unless this host runs it directly.
    pub(super) fn engine(&self, position: usize, errors: &mut Vec<ConfigError>) -> Option<Engine> {
        let configured = self.actuator.as_ref()?;

        // In a compose file or a StatefulSet, a node's container or pod is named like its host.
        let short_host = || self.host.split('.').next().unwrap_or(&self.host).to_owned();
        match configured.kind.as_str() {
            "docker" => Some(Engine::Docker(Docker {
                socket: configured.socket.clone().unwrap_or_else(|| PathBuf::from(DOCKER_SOCKET)),
                container: configured.container.clone().unwrap_or_else(short_host),
            })),
            "kubernetes" => Some(Engine::Kubernetes(Pod {
                name: configured.pod.clone().unwrap_or_else(short_host),
                api: Api { namespace: configured.namespace.clone(), ..Api::of_this_pod() },
            })),
            "command" => {
                if [&configured.probe, &configured.start, &configured.restart].into_iter().any(Vec::is_empty)
                {
                    let why = "of type `command` needs `probe`, `start` and `restart`: lists of a program and its arguments";
                    errors.push(ConfigError::invalid(format!("nodes[{position}].actuator"), why));
                    return None;
                }
                let filled =
                    |command: &[String]| command.iter().map(|word| self.fill_placeholders(word)).collect();
                Some(Engine::Command(Commands {
                    probe: filled(&configured.probe),
                    start: filled(&configured.start),
                    restart: filled(&configured.restart),
                }))
            }
            _ => None,
        }
    }

    /// Replaces `{id}`, `{host}` and `{port}` in one word of a command with this node's values.
    fn fill_placeholders(&self, word: &str) -> String {
        word.replace("{id}", &self.id).replace("{host}", &self.host).replace("{port}", &self.port.to_string())
    }
}
