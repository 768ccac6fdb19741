//! Carries out one step: by the node's API, by its process, or by a program.

use super::Actuators;
use super::admin::{AdminCalls, Authority};
use super::backup::Backups;
use crate::config::Config;
use crate::decide::preconditions::Preconditions;
use crate::decide::step::{Action, Step};
use crate::error::RecoveryError;
use std::path::PathBuf;
use triage::ClusterView;

/// Carries out steps through the actuators, the nodes' admin API and backups. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Executor {
    actuators: Actuators,
    calls: AdminCalls,
    backups: Backups,
}

impl Executor {
    /// Creates an executor that uses the token, CA and folders of the config.
    pub fn new(config: &Config, actuators: Actuators) -> Result<Self, RecoveryError> {
        let access =
            client::http::Access::from_flags(config.token_file.as_deref(), config.ca_path.as_deref())
                .map_err(|e| RecoveryError::Setup { what: "access to the nodes", why: e.to_string() })?;
        let backups = Backups {
            folder: config.recovery_dir.join("backups"),
            program: coordinator_program(),
            token_file: config.token_file.clone(),
            ca_path: config.ca_path.clone(),
            access: access.clone(),
        };
        Ok(Executor { actuators, calls: AdminCalls::new(access, config.enable_tls)?, backups })
    }

    /// The nodes' addresses, in the form that `coordinator --coordinators` takes.
    pub fn sources(nodes: &[String], cluster: &ClusterView, secure: bool) -> Vec<String> {
        let scheme = if secure { "https://" } else { "" };
        nodes.iter().filter_map(|node| Some(format!("{scheme}{}", cluster.node(node)?.address))).collect()
    }

    /// Takes the step. `sources` are the healthy nodes that can provide a backup.
    pub async fn carry_out(
        &self,
        step: &Step,
        authority: &Authority,
        sources: &[String],
        cluster: &ClusterView,
    ) -> Result<String, RecoveryError> {
        let node = &step.node;
        match step.action {
            Action::StartProcess | Action::RestartProcess => {
                let started = if matches!(step.action, Action::StartProcess) {
                    self.actuators.start(node).await?
                } else {
                    let required_proof = Preconditions::of(step).start;
                    self.actuators.restart(node, required_proof, authority.called_off.clone()).await?
                };

                match started.pid {
                    Some(pid) => {
                        program::passing!(warn, %node, pid, took_ms = started.took_ms, "process started")
                    }
                    None => program::passing!(warn, %node, "a new process was ordered"),
                }
                Ok(started.to_string())
            }
            Action::Backup => self.backups.take(step, sources).await,
            _ => self.calls.carry_out(step, authority, cluster).await,
        }
    }
}

/// The `coordinator` program in this executable's folder, or else the one on PATH.
pub fn coordinator_program() -> PathBuf {
    let beside = std::env::current_exe().ok().map(|exe| exe.with_file_name("coordinator"));
    beside.filter(|program| program.is_file()).unwrap_or_else(|| "coordinator".into())
}
