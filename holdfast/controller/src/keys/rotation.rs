//! The steps of a rotation, which [`Phase`] names: accept the new key, use it, and remove the old key.
//!
//! `rotate` takes the first step, and `keep` the others. The record names the latest step, so a rotation outlives both
//! the command and the controller.
//!
//! Invariant: a step begins only when every pod has the previous one. Pods that are one step apart accept each other.

use super::Error;
use super::record::{Record, monitor_authority};
use super::secrets::Holder;
use clap::ValueEnum;
use serde::{Deserialize, Serialize};
use site::certificates::Authority;
use site::keys::{Kind, Phase, random, secret};

/// How long a changed Secret may take to reach a pod that can't be asked: up to 90 seconds for the kubelet, and more if
/// the Prometheus operator copies it first.
pub const DELIVERY_S: u64 = 150;

/// For how long a command is taken for the retry of one that did not see its rotation end. Whoever comes later wants
/// new keys.
const RETRY_WINDOW_S: u64 = 86_400;

/// The end of a rotation.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub struct Completion {
    pub kind: Kind,
    pub at_s: u64,
}

/// The latest step of the rotation that is in progress.
#[derive(Clone, Serialize, Deserialize)]
pub struct Rotation {
    pub kind: Kind,
    pub phase: Phase,
    /// Whether the next step waits for another order.
    pub is_stepwise: bool,
    /// When all Secrets first had this step.
    published_s: Option<u64>,
    pub progress: Progress,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Progress {
    /// The text completes "waiting for".
    WaitsFor(String),
    /// Every pod has the step.
    Finished,
    /// The command has told the operator so. Until then, repeating an interrupted command takes no further step.
    Reported,
}

/// The kind as the command line names it.
pub fn name_of(kind: Kind) -> String {
    kind.to_possible_value().unwrap_or_default().get_name().to_owned()
}

/// The holders whose Secrets change with a rotation of this kind.
fn affected_holders(kind: Kind) -> &'static [Holder] {
    use Holder::*;
    match kind {
        Kind::TokenSecret => &[Monitor, Recovery, Worker, Prometheus, Ci],
        Kind::ClusterSecret => &[],
        Kind::Ca => &[Monitor, Recovery, Worker, Prometheus, Alertmanager, Ci],
        Kind::MonitorCa | Kind::Passwords => &[Monitor, Recovery, Prometheus, Alertmanager],
    }
}

impl Record {
    /// Whether a step is on its way to the pods.
    pub fn is_rotating(&self) -> bool {
        self.rotation.as_ref().is_some_and(|rotation| matches!(rotation.progress, Progress::WaitsFor(_)))
    }

    /// Begins a rotation, or resumes an unfinished one of the same kind. Begins none if the last one's end has yet to be
    /// reported.
    pub fn order_rotation(&mut self, kind: Kind, is_stepwise: bool, now_s: u64) -> Result<(), Error> {
        if let Some(other) = self.rotation.as_ref().filter(|rotation| rotation.kind != kind) {
            return Err(Error::OtherRotation { kind: name_of(other.kind) });
        }
        if self.rotation.is_none()
            && self.unreported.is_some_and(|end| end.kind == kind && now_s < end.at_s + RETRY_WINDOW_S)
        {
            return Ok(());
        }

        let is_keyring = matches!(kind, Kind::TokenSecret | Kind::ClusterSecret);
        if is_keyring && self.supplied.contains(Holder::Coordinator.secret()) {
            return Err(Error::SuppliedKey);
        }

        let mut supplied = Vec::from_iter(affected_holders(kind).iter().map(|holder| holder.secret()));
        supplied.retain(|name| self.supplied.contains(*name));
        if !supplied.is_empty() && !is_stepwise {
            return Err(Error::NeedsSteps { names: supplied.join(", ") });
        }

        let Some(rotation) = &mut self.rotation else { return self.take_step(kind, is_stepwise, now_s) };
        rotation.is_stepwise = is_stepwise;
        match rotation.progress {
            Progress::WaitsFor(_) => Ok(()),
            Progress::Finished if is_stepwise => Ok(()),
            Progress::Finished | Progress::Reported => self.take_step(kind, is_stepwise, now_s),
        }
    }

    /// Notes how far the latest step has got, and takes the next one if it is due. Returns true if it has.
    ///
    /// `is_published` says that all Secrets have the step. `waits_for` names a pod that does not have it yet.
    pub fn continue_rotation(
        &mut self,
        is_published: bool,
        waits_for: Option<String>,
        now_s: u64,
    ) -> Result<bool, Error> {
        let Some(rotation) = &mut self.rotation else { return Ok(false) };
        rotation.published_s = is_published.then(|| rotation.published_s.unwrap_or(now_s));

        // Only the nodes have the cluster secret, and nothing follows the last step.
        let needs_delivery = rotation.kind != Kind::ClusterSecret && rotation.phase != Phase::Remove;
        let is_delivered = rotation.published_s.is_some_and(|at_s| now_s >= at_s + DELIVERY_S);
        let delivery = (needs_delivery && !is_delivered)
            .then(|| "Kubernetes to bring the Secrets to the workers and other clients".to_owned());
        if let Some(waits_for) = waits_for.or(delivery) {
            rotation.progress = Progress::WaitsFor(waits_for);
            return Ok(false);
        }

        let Rotation { kind, phase, is_stepwise, .. } = *rotation;
        rotation.progress = Progress::Finished;
        if phase == Phase::Remove {
            tracing::info!("the rotation of {} is complete", name_of(kind));
            self.rotation = None;
            self.unreported = Some(Completion { kind, at_s: now_s });
            return Ok(false);
        }
        if !is_stepwise {
            self.take_step(kind, is_stepwise, now_s)?;
        }
        Ok(!is_stepwise)
    }

    /// Moves the keys to the next step.
    fn take_step(&mut self, kind: Kind, is_stepwise: bool, now_s: u64) -> Result<(), Error> {
        let phase = Phase::after(self.rotation.as_ref().map(|rotation| rotation.phase));
        match kind {
            Kind::TokenSecret => self.tokens.apply_phase(phase, secret()),
            Kind::ClusterSecret => self.cluster.apply_phase(phase, secret()),
            Kind::Ca => {
                self.nodes_ca.apply_phase(phase, Authority::for_nodes(now_s)?);
                self.monitor_ca.apply_phase(phase, monitor_authority(now_s)?);
            }
            Kind::MonitorCa => self.monitor_ca.apply_phase(phase, monitor_authority(now_s)?),
            Kind::Passwords => {
                self.monitor_token.apply_phase(phase, secret());
                self.webhook_token.apply_phase(phase, secret());
                // A user has only one password. No program logs in with it, so it can change at once.
                if phase == Phase::Use {
                    self.admin_password = random();
                }
            }
        }

        self.generation = now_s.max(self.generation + 1);
        let progress = Progress::WaitsFor("the controller to write the Secrets".to_owned());
        self.rotation = Some(Rotation { kind, phase, is_stepwise, published_s: None, progress });
        Ok(())
    }
}
