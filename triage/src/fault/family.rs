//! PURE. The families of causes. The causes of one family are degrees or stages of one fault, such as a disk that is
//! slow, stalls and then fails. The ledger follows a family on a node as one signal, whatever its present cause.

use super::cause::Cause::{self, *};
use super::cause::Place;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Family {
    /// The process does not run.
    Process,
    /// The process runs, but is stuck.
    Progress,
    /// The node can't be reached, or only badly.
    Link,
    /// A disk may be nearly full for weeks, so its space is a signal apart from its health.
    DiskSpace,
    DiskHealth,
    Log,
    History,
    /// There is more than one cluster or leader.
    Split,
    /// The cluster does not serve, and no fault of a node explains that.
    Outage,
    /// Recovery daemons are missing.
    Daemons,
    /// The cause has no other degree or stage.
    Own(Cause),
}

impl Cause {
    pub fn family(self) -> Family {
        match self {
            CannotStart | CrashLoop | Crashed | Stopped => Family::Process,
            Hung | ThreadStuck | OperationOverdue => Family::Progress,
            SecretDiffers => Family::Link,
            _ if self.place() == Place::Network => Family::Link,
            DiskFull | DiskLow => Family::DiskSpace,
            DiskFailing | DiskStalled | SlowDisks | SlowDisk => Family::DiskHealth,
            DataRemoved | LogDamaged | LogDiffers => Family::Log,
            HistoryLost | HistoryBlocked | DatabaseUnavailable | DatabaseUnchecked => Family::History,
            ClusterReplaced | StrayCluster | TwoClusters | TwoLeaders | StaleLeader => Family::Split,
            RepeatedElections | NoLeader | Unknown => Family::Outage,
            RecoveryDown | Unguarded => Family::Daemons,
            _ => Family::Own(self),
        }
    }

    /// Whether it is a fault of the network between nodes that run. Heavy loss shows as each of these in turn.
    pub fn is_between_nodes(self) -> bool {
        matches!(self, Partition | FaultyLink | SlowNetwork)
    }

    /// The other families under which the same fault may appear to an observer with other evidence.
    pub fn look_alikes(self) -> &'static [Family] {
        match self {
            // Only the node's own host knows why it does not answer.
            Hung => &[Family::Process, Family::Link, Family::Own(Cpu), Family::Own(Connections)],
            // A container that has ended loses its address and its name.
            Unreachable | Names | AddressMismatch | ClientPath => &[Family::Process],
            // A node exits a moment before its host reports the failing disk.
            DiskFailing => &[Family::Process],
            // A node without authentication has no token secret, which may be the cluster secret too.
            SecretDiffers => &[Family::Process, Family::Own(AuthenticationOff)],
            _ => &[],
        }
    }
}
