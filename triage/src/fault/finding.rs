//! PURE. What may be wrong with a cluster, and how much it matters.
//!
//! The detectors make findings. The verdict, the monitor's events and pages, and the recovery daemon read them.

use crate::fault::cause::Cause;
use crate::fault::detail::Detail;
use jiff::Timestamp;
use program::condition::Reason;
use serde::{Deserialize, Serialize};

/// How much something matters.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, utoipa::ToSchema,
)]
#[serde(rename_all = "snake_case")]
pub enum Severity {
    Info,
    /// Someone should look at it by day.
    Warning,
    /// Someone should look at it now.
    Critical,
}

impl Severity {
    pub const ALL: [Severity; 3] = [Severity::Info, Severity::Warning, Severity::Critical];

    /// The name on the wire.
    pub const fn as_str(self) -> &'static str {
        match self {
            Severity::Info => "info",
            Severity::Warning => "warning",
            Severity::Critical => "critical",
        }
    }
}

impl std::fmt::Display for Severity {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.as_str())
    }
}

/// The kinds of fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum FaultKind {
    /// The process is gone.
    ProcessCrash,
    /// Nodes that run do not hear each other.
    NetworkPartition,
    /// The database file is damaged.
    DatabaseCorruption,
    /// The log is damaged, or differs from the quorum's.
    LogCorruption,
    /// More than one leader, more than one cluster, or another cluster than the known one.
    SplitBrain,
    /// The nodes' terms differ, or the leader changes too often.
    TermDivergence,
    /// Nodes have applied the same log, but their state machines differ.
    StateDivergence,
    /// A thread makes no progress while there is work.
    Deadlock,
    /// Disk, memory or descriptors run out.
    ResourceExhaustion,
    /// A voter stays behind while its link is up.
    SlowFollower,
    /// A node answers with something that is no report.
    BadReport,
    /// A node's wall clock is away from the others'.
    ClockOffset,
    /// A worker can't run what others can.
    WorkerHeld,
    /// Tasks wait that no worker can run.
    UnplaceableTasks,
    /// A voter is away, and no config names it any more.
    ForgottenVoter,
    /// Clients are not served, and no detector knows why.
    ServiceOutage,
    /// No recovery daemon is running.
    RecoveryDown,
    /// A node that is watched is not a member.
    NotMember,
    /// A database is not damaged, but lacks history, takes no writes or can't be checked.
    DatabaseDegraded,
}

impl FaultKind {
    pub const ALL: [FaultKind; 19] = [
        FaultKind::ProcessCrash,
        FaultKind::NetworkPartition,
        FaultKind::DatabaseCorruption,
        FaultKind::LogCorruption,
        FaultKind::SplitBrain,
        FaultKind::TermDivergence,
        FaultKind::StateDivergence,
        FaultKind::Deadlock,
        FaultKind::ResourceExhaustion,
        FaultKind::SlowFollower,
        FaultKind::BadReport,
        FaultKind::ClockOffset,
        FaultKind::WorkerHeld,
        FaultKind::UnplaceableTasks,
        FaultKind::ForgottenVoter,
        FaultKind::ServiceOutage,
        FaultKind::RecoveryDown,
        FaultKind::NotMember,
        FaultKind::DatabaseDegraded,
    ];

    /// The name on the wire and in labels.
    pub const fn as_str(self) -> &'static str {
        match self {
            FaultKind::ProcessCrash => "process_crash",
            FaultKind::NetworkPartition => "network_partition",
            FaultKind::DatabaseCorruption => "database_corruption",
            FaultKind::LogCorruption => "log_corruption",
            FaultKind::SplitBrain => "split_brain",
            FaultKind::TermDivergence => "term_divergence",
            FaultKind::StateDivergence => "state_divergence",
            FaultKind::Deadlock => "deadlock",
            FaultKind::ResourceExhaustion => "resource_exhaustion",
            FaultKind::SlowFollower => "slow_follower",
            FaultKind::BadReport => "bad_report",
            FaultKind::ClockOffset => "clock_offset",
            FaultKind::WorkerHeld => "worker_held",
            FaultKind::UnplaceableTasks => "unplaceable_tasks",
            FaultKind::ForgottenVoter => "forgotten_voter",
            FaultKind::ServiceOutage => "service_outage",
            FaultKind::RecoveryDown => "recovery_down",
            FaultKind::NotMember => "not_member",
            FaultKind::DatabaseDegraded => "database_degraded",
        }
    }

    /// The path of the node's API at which an operator can see a fault of this kind.
    pub const fn shown_at(self) -> &'static str {
        match self {
            FaultKind::DatabaseCorruption | FaultKind::DatabaseDegraded => "/api/health/db",
            FaultKind::LogCorruption => "/api/health/log",
            FaultKind::StateDivergence => "/api/health/state_checksum",
            FaultKind::ResourceExhaustion => "/api/health/resources",
            FaultKind::Deadlock => "/api/health/live",
            FaultKind::BadReport
            | FaultKind::ServiceOutage
            | FaultKind::RecoveryDown
            | FaultKind::UnplaceableTasks
            | FaultKind::ForgottenVoter => "/api/report",
            FaultKind::WorkerHeld => "/api/workers",
            _ => "/api/status",
        }
    }

    /// Whether such a fault or its repair may cost a node its history. If so, the incident lasts until the history is
    /// complete again.
    pub const fn endangers_history(self) -> bool {
        use FaultKind::*;
        matches!(
            self,
            ProcessCrash
                | DatabaseCorruption
                | DatabaseDegraded
                | LogCorruption
                | StateDivergence
                | SplitBrain
        )
    }

    /// The kind of that name.
    pub fn parse(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| kind.as_str() == name)
    }
}

impl std::fmt::Display for FaultKind {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.as_str())
    }
}

/// Something that is wrong.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Finding {
    /// The broad class of the fault. It is `cause.kind()`, unless the cause is not known.
    pub kind: FaultKind,
    /// The exact fault. It is `Cause::Unknown` in a finding that was rebuilt from a record that names no known cause.
    pub cause: Cause,
    /// The nodes it concerns (node id, else address). Empty if it concerns the cluster as a whole, or the
    /// culprit is unknown.
    pub nodes: Vec<String>,
    /// How bad it is.
    pub severity: Severity,
    /// What was seen, one sentence each. It is for people; code reads `detail`.
    pub evidence: Vec<String>,
    /// The facts that code needs about the finding, so that no code has to parse `evidence`.
    #[serde(skip)]
    pub detail: Detail,
    /// Where an operator can check it: address and path on the nodes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub look_at: Vec<String>,
    /// When the present streak of the finding began, as far back as the observer's rounds go.
    pub since: Timestamp,
    /// In how many rounds in a row the finding was seen, the present one included.
    pub rounds: u32,
    /// When the last event happened, if the finding counts events and so outlasts them. `None` means in this round.
    #[serde(skip)]
    pub last_event_at: Option<Timestamp>,
    /// What to do, if the finding was adopted from a recovery daemon or the monitor.
    #[serde(skip)]
    pub daemon_instruction: Option<String>,
    /// Set if the finding comes from a condition that a program reports. No daemon has steps for such a finding.
    #[serde(skip)]
    pub condition: Option<StatedCondition>,
}

/// What the diagnosis needs of a program's condition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StatedCondition {
    /// The name of the condition's reason. It is a string, because a newer program may have new reasons.
    pub reason: String,
    /// The message of the first program that reports the condition.
    pub message: String,
    /// The files, peers or receivers concerned.
    pub subjects: Vec<String>,
    pub area: api::condition::Area,
    /// The nodes whose incidents may explain it.
    pub depends_on: Vec<String>,
    /// The id of the worker that reports it, if one does.
    pub worker_id: Option<String>,
    /// Each remedy, with the programs that it is for. That list is empty if the remedy's text already names them.
    pub remedies: Vec<(String, Vec<String>)>,
}

impl StatedCondition {
    /// The programs that report the condition, each once.
    pub fn programs(&self) -> Vec<String> {
        let mut programs = Vec::from_iter(self.remedies.iter().flat_map(|(_, programs)| programs).cloned());
        programs.sort();
        programs.dedup();
        programs
    }

    /// The remedies, and where to apply them.
    pub fn instruction(&self) -> String {
        let sentences = self.remedies.iter().map(|(remedy, programs)| {
            if programs.is_empty() {
                remedy.clone()
            } else {
                format!("For {}: {remedy}", programs.join(", "))
            }
        });
        Vec::from_iter(sentences).join(" ")
    }
}

impl Finding {
    /// A warning that is seen for the first time.
    pub fn first_seen(cause: Cause, nodes: Vec<String>, evidence: Vec<String>, since: Timestamp) -> Self {
        Finding {
            kind: cause.kind(),
            cause,
            nodes,
            severity: Severity::Warning,
            evidence,
            detail: Detail::None,
            look_at: Vec::new(),
            since,
            rounds: 1,
            last_event_at: None,
            daemon_instruction: None,
            condition: None,
        }
    }

    /// Whether it names this node.
    pub fn names(&self, node: &str) -> bool {
        self.nodes.iter().any(|named| named == node)
    }

    /// Adds these nodes to the finding's, which are sorted afterwards.
    pub(crate) fn add_nodes(&mut self, nodes: &[String]) {
        self.nodes.extend_from_slice(nodes);
        self.nodes.sort();
        self.nodes.dedup();
    }

    /// The same finding with this detail.
    #[must_use]
    pub fn with_detail(self, detail: Detail) -> Self {
        Finding { detail, ..self }
    }

    /// The condition's reason, if the finding is about a condition that programs report.
    pub fn condition_reason(&self) -> Option<&str> {
        match &self.detail {
            Detail::AdoptedCondition { reason } => Some(reason),
            _ => self.condition.as_ref().map(|stated| stated.reason.as_str()),
        }
    }

    /// Whether the finding is a node's report that it refuses a worker or a daemon, which may explain why one is missing.
    pub fn is_refusal(&self) -> bool {
        let reason = self.condition_reason().and_then(Reason::parse);
        matches!(reason, Some(Reason::WorkerRefused | Reason::HandshakeFails | Reason::DaemonRefused))
    }

    /// Whether the finding only shows that its nodes are absent, given the test for that.
    pub fn follows_from_absence(&self, is_absent: impl Fn(&str) -> bool) -> bool {
        let is_symptom = self.cause == Cause::Crashed || Cause::Crashed.explains(self.cause);
        is_symptom
            && self.detail != Detail::Pod
            && !self.nodes.is_empty()
            && self.nodes.iter().all(|name| is_absent(name))
    }

    /// The project, if the finding is about one whose runs stay red.
    pub fn project(&self) -> Option<&str> {
        let Detail::RedProject(project) = &self.detail else { return None };
        Some(project)
    }

    /// Whether its workers are back in service, so that it is shown only in case they relapse.
    pub fn is_probation(&self) -> bool {
        matches!(self.detail, Detail::WorkersReleased(_))
    }

    /// Whether somebody must be notified of its incident. A red project is for its developers, and so needs no operator.
    pub(crate) fn needs_person(&self, needs_operator: bool) -> bool {
        needs_operator || self.project().is_some()
    }

    /// The cause under whose title it is shown. None if only its kind is known.
    pub fn titled_as(&self) -> Option<Cause> {
        // `cause` does not fit `kind` in a finding that was rebuilt from a record with a kind but no known cause. Its
        // detail may then hold a cause that was guessed from the evidence.
        if self.cause.kind() == self.kind {
            return Some(self.cause);
        }
        let Detail::Resembles(cause) = self.detail else { return None };
        Some(cause)
    }

    /// What is wrong, in words.
    pub fn title(&self) -> String {
        if self.cause == Cause::Condition
            && let Some(title) = super::condition_title::of_condition(self)
        {
            return title;
        }
        if let Some(project) = self.project() {
            return format!("runs of {project} are red");
        }
        if self.is_probation() {
            return "worker released".to_owned();
        }
        self.titled_as()
            .map_or_else(|| self.kind.as_str().replace('_', " "), |cause| cause.title().to_owned())
    }
}

/// Whether two lists of nodes share one, or are both empty and so about the whole cluster.
pub fn overlap(a: &[String], b: &[String]) -> bool {
    a == b || a.iter().any(|node| b.contains(node))
}
