//! Safeguards, and the checks that say whether they would work.
//!
//! A *safeguard* is something that must be in place before a failure, such as a backup. A *check* is what one program
//! has found out about one safeguard. Its *subject* is the node, program, receiver or credential that was checked. A
//! program sends its checks in its [`Statement`](crate::condition::Statement). Earlier releases send no checks.

use crate::condition::{MAX_TEXT_BYTES, line};
use crate::name::MAX_NODE_ID_BYTES;
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use std::fmt::Display;
use utoipa::ToSchema;

/// The most checks in one statement.
pub const MAX_CHECKS: usize = 32;
/// The subject of the `expiry` check for the token with which a node's last backup was taken.
pub const BACKUP_TOKEN: &str = "the backup's token";

/// Something that must be in place before a failure, in order to protect the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Safeguard {
    /// A recovery daemon would restart the node that is the subject.
    Restart,
    /// The subject would be started when its host boots.
    Reboot,
    /// After a restart, the subject's files would bring it back as it is running now.
    Files,
    /// Prometheus collects the subject's metrics.
    Prometheus,
    /// The always-firing alert reaches a recovery daemon through Alertmanager.
    Alertmanager,
    /// A recovery daemon can deliver to the receiver that is the subject.
    Receivers,
    /// A recovery daemon reaches the monitor.
    Monitor,
    /// A backup was stored and verified.
    Backup,
    /// The certificate or token that is the subject is still valid.
    Expiry,
    /// The subject's disk has room for the history's growth.
    Disk,
    /// The members have the same access rules, timers and version.
    Agreement,
    /// No host or zone has so many voters that its loss would cost the quorum.
    Spread,
    /// A drill's test alert has arrived. The subject names the path that the alert took, such as a receiver.
    TestAlert,
    /// A safeguard that a later release has added.
    #[serde(other)]
    Other,
}

impl Safeguard {
    /// The safeguards that a site's config may leave out on purpose.
    pub const OPTIONAL: [Safeguard; 7] = [
        Safeguard::Restart,
        Safeguard::Reboot,
        Safeguard::Prometheus,
        Safeguard::Alertmanager,
        Safeguard::Receivers,
        Safeguard::Backup,
        Safeguard::Spread,
    ];

    /// The name on the wire and in configs.
    pub const fn as_str(self) -> &'static str {
        match self {
            Safeguard::Restart => "restart",
            Safeguard::Reboot => "reboot",
            Safeguard::Files => "files",
            Safeguard::Prometheus => "prometheus",
            Safeguard::Alertmanager => "alertmanager",
            Safeguard::Receivers => "receivers",
            Safeguard::Monitor => "monitor",
            Safeguard::Backup => "backup",
            Safeguard::Expiry => "expiry",
            Safeguard::Disk => "disk",
            Safeguard::Agreement => "agreement",
            Safeguard::Spread => "spread",
            Safeguard::TestAlert => "test_alert",
            Safeguard::Other => "other",
        }
    }

    /// Creates a check of this safeguard, without a remedy or a time.
    pub fn check(self, subject: impl Display, answer: Answer, evidence: impl Display) -> Check {
        Check {
            safeguard: self,
            subject: subject.to_string(),
            answer,
            evidence: evidence.to_string(),
            remedy: String::new(),
            at: None,
        }
    }
}

/// Whether a safeguard would work.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
#[schema(as = CheckAnswer)]
pub enum Answer {
    /// The evidence shows that the safeguard would work.
    Yes,
    /// The safeguard is set up, but is broken.
    No,
    /// Nothing shows that the site has set the safeguard up.
    NotSetUp,
    /// There is no evidence either way.
    #[serde(other)]
    Unknown,
}

impl Answer {
    /// Every answer, the worst first.
    pub const ALL: [Answer; 4] = [Answer::No, Answer::NotSetUp, Answer::Unknown, Answer::Yes];

    /// The name on the wire and in labels.
    pub const fn as_str(self) -> &'static str {
        match self {
            Answer::Yes => "yes",
            Answer::No => "no",
            Answer::NotSetUp => "not_set_up",
            Answer::Unknown => "unknown",
        }
    }
}

/// What is known about one safeguard of one subject.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = SafeguardCheck)]
pub struct Check {
    /// What was checked.
    pub safeguard: Safeguard,
    /// The node, program, receiver or credential that was checked. Empty if the check is about the whole cluster.
    #[serde(default)]
    pub subject: String,
    /// Whether the safeguard would work.
    pub answer: Answer,
    /// The evidence for the answer, as a clause that makes sense alone.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub evidence: String,
    /// What an operator can do.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub remedy: String,
    /// For `expiry`, when the credential expires. For `disk`, when the disk will be full. For the other safeguards,
    /// when the safeguard last worked.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>, format = DateTime)]
    pub at: Option<Timestamp>,
}

impl Check {
    /// Sets what an operator can do.
    #[must_use]
    pub fn remedy(self, remedy: impl Display) -> Check {
        Check { remedy: remedy.to_string(), ..self }
    }

    /// Sets the check's time.
    #[must_use]
    pub fn at(self, at: Timestamp) -> Check {
        Check { at: Some(at), ..self }
    }

    /// Cuts every text to one line of bounded size.
    pub fn bound(&mut self) {
        self.subject = line(&self.subject, MAX_NODE_ID_BYTES);
        self.evidence = line(&self.evidence, MAX_TEXT_BYTES);
        self.remedy = line(&self.remedy, MAX_TEXT_BYTES);
    }
}
