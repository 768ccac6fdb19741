//! What requests ask of the node: proposing a command, and waiting until a read is safe.
//!
//! Every write passes through here, so nothing here waits for the state machine's lock or clones the `RaftView`.
//!
//! The *driver* is the thread that runs Raft. A node is *fenced*, and refuses requests, if it has founded a second
//! cluster by mistake.

use super::Node;
use super::service::serves_repair;
use super::stray::leaves_no_trace;
use crate::error::NodeError;
use crate::raft::inbox::AppliedCommand;
use crate::raft::inbox::Input;
use api::cluster::Role;
use coordinator_core::command::Command;
use coordinator_core::machine::Limits;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;

/// How long a proposal's outcome is waited for.
pub(super) const PROPOSAL_LIMIT: Duration = Duration::from_secs(10);
/// How long a linearizable read is waited for.
const READ_LIMIT: Duration = Duration::from_secs(5);

impl Node {
    /// Whether this node is the leader, even if it has yet to apply an entry of its own term.
    pub fn leads(&self) -> bool {
        self.shared.view.borrow().role == Role::Leader
    }

    /// This node's current term.
    pub fn term(&self) -> u64 {
        self.shared.view.borrow().term
    }

    /// The replicated settings as they were after the last batch; never blocks.
    pub fn settings(&self) -> Arc<Limits> {
        self.shared.settings.current()
    }

    /// The revoked tokens, as of the last applied batch.
    pub fn revocations(&self) -> tokio::sync::watch::Receiver<Arc<coordinator_core::machine::Revocations>> {
        self.shared.settings.revocations.subscribe()
    }

    /// Queues a client's request for the driver. Fails if Raft is not running or the request can't be queued.
    pub(super) fn tell_driver(&self, input: Input) -> Result<(), NodeError> {
        let queued = self.shared.life.member(|member| member.inbox.client(input));
        queued.unwrap_or_else(|| Err(self.not_participating()))
    }

    /// Proposes a command on this node, which must lead, and waits until it is applied.
    pub async fn propose(&self, command: Command) -> Result<AppliedCommand, NodeError> {
        let step = super::orders::next_step(command.name());
        if let Some(step) = &step
            && let Some(applied) = Box::pin(self.applied_before(step, &command)).await?
        {
            return Ok(applied);
        }

        self.admit(&command)?;
        // Whether the cluster has ever had client data decides if it may be set aside as a stray. The state machine may
        // forget this write later, so record it in a file.
        if leaves_no_trace(&command) {
            Box::pin(self.note_client_data()).await;
        }

        let mut span = otlp::context::child("raft.propose", otlp::SpanKind::Internal);
        if let Some(span) = &mut span {
            span.put("holdfast.command", command.name());
        }
        let (reply, outcome) = oneshot::channel();
        // A task's result is not traced through Raft: no client waits for it, and a run has thousands.
        let is_result = matches!(command, Command::Complete { .. });
        let traced_span = if is_result { None } else { span.as_ref() };
        let input = Input::Propose(
            command.encode(),
            reply,
            traced_span.map(otlp::Span::context),
            step.map(|step| step.conditions),
        );
        self.unless_fenced(&command, || self.tell_driver(input))?;

        let applied_and_durable = async {
            // If the applier ended or time ran out, the entry may still be applied elsewhere.
            let applied = outcome.await.map_err(|_| NodeError::UnknownOutcome)??;
            // A committed entry may be in damaged logs, so also wait until a majority of intact logs has it. The
            // commands that repair a log can't wait for that.
            if !serves_repair(&command) {
                self.shared.settings.durability.confirm(applied.index).await?;
            }
            Ok(applied)
        };
        let answer = tokio::time::timeout(PROPOSAL_LIMIT, applied_and_durable)
            .await
            .unwrap_or(Err(NodeError::UnknownOutcome));

        if let Some(span) = &mut span {
            match &answer {
                Ok(applied) => span.put("holdfast.raft.index", applied.index as i64),
                Err(error) => span.fail(error.to_string()),
            }
        }
        answer
    }

    /// Fails if this node must serve no reads at all, not even to a reader that accepts stale data.
    pub fn check_readable(&self) -> Result<(), NodeError> {
        // A fenced node serves no reads. It runs a stray cluster, and would report the real cluster's tasks as
        // unknown.
        self.fenced().map_or_else(|| self.check_own_state(), |fence| Err(NodeError::Refusing(fence)))
    }

    /// Fails if this node's state does not follow its log, or differs from that of the majority.
    pub fn check_own_state(&self) -> Result<(), NodeError> {
        if let Some(why) = self.unreadable() {
            return Err(NodeError::Unavailable { role: self.view().role, why });
        }
        self.shared.life.member(|_| ()).ok_or_else(|| self.not_participating())
    }

    /// Waits until this node has applied everything that a linearizable read must see, and returns that index.
    pub async fn read_barrier(&self) -> Result<u64, NodeError> {
        self.check_readable()?;
        let (reply, outcome) = oneshot::channel();
        self.tell_driver(Input::Read(reply))?;
        match tokio::time::timeout(READ_LIMIT, outcome).await {
            Ok(Ok(answer)) => answer,
            Ok(Err(_)) | Err(_) => Err(NodeError::NoLeader),
        }
    }

    /// Waits until `index` is applied here.
    pub async fn wait_applied(&self, index: u64, limit: Duration) -> Result<(), NodeError> {
        let mut applied = self.watch_applied();
        let reached = applied.wait_for(|at| *at >= index);
        match tokio::time::timeout(limit, reached).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(_)) | Err(_) => Err(NodeError::NoLeader),
        }
    }
}
