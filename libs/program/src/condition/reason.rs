//! The table of reasons. A new row needs no rule elsewhere: observers show a condition by its own words.

use api::condition::Area;
use std::time::Duration;

const PAGES: bool = true;
const NOTE: bool = false;

macro_rules! reasons {
    ($($reason:ident $name:literal $area:ident $patience_seconds:literal $pages:ident $meaning:literal;)*) => {
        /// The type of a condition.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub enum Reason {
            $(#[doc = $meaning] $reason,)*
        }

        impl Reason {
            pub const ALL: &[Reason] = &[$(Reason::$reason),*];

            /// The name on the wire, in the log and in labels.
            pub const fn as_str(self) -> &'static str {
                match self { $(Reason::$reason => $name,)* }
            }

            /// What the condition depends on.
            pub const fn area(self) -> Area {
                match self { $(Reason::$reason => Area::$area,)* }
            }

            /// How long the trouble must last before it is published.
            pub const fn patience(self) -> Duration {
                Duration::from_secs(match self { $(Reason::$reason => $patience_seconds,)* })
            }

            /// Whether an operator is alerted.
            pub const fn needs_operator(self) -> bool {
                match self { $(Reason::$reason => $pages,)* }
            }
        }
    };
}

// Name, name on the wire, area, patience in seconds, whether it pages, and meaning.
reasons! {
    WaitingForFile "waiting_for_file" Start 0 PAGES "A file that the config names does not exist.";
    WaitingForVolume "waiting_for_volume" Start 0 PAGES "The file system of the data directory is not mounted.";
    WaitingForAddress "waiting_for_address" Start 0 PAGES "The host lacks the address to listen at.";
    StartRefused "start_refused" Start 0 PAGES "A node that was stopped on purpose ended with an error at its next start.";
    SecretDiffers "secret_differs" Credentials 0 NOTE "A peer has another cluster secret, or none.";
    NotJoined "not_joined" Cluster 15 PAGES "A node without data can neither join a cluster nor create one.";
    Cloned "cloned" Other 5 PAGES "A second process calls with a member's identity.";
    PeerRefused "peer_refused" Cluster 20 NOTE "A node keeps calling that may not take part.";
    WorkerRefused "worker_refused" Credentials 15 NOTE "A worker keeps calling without a valid token.";
    DaemonRefused "daemon_refused" Credentials 15 NOTE "A recovery daemon keeps calling without a valid token.";
    NameUnresolved "name_unresolved" Cluster 20 NOTE "The node can't resolve its own name.";
    CannotFetch "cannot_fetch" Cluster 20 PAGES "The node can't get a snapshot from its peers.";
    CallsFail "calls_fail" Cluster 20 NOTE "The cluster does not answer a worker, or refuses its calls.";
    WorkerIdTaken "worker_id_taken" Other 20 NOTE "Two worker processes have one id.";
    CannotSave "cannot_save" Host 15 PAGES "A file can't be written.";
    DatabaseDeleted "database_deleted" Host 15 PAGES "A node's open database was deleted, and is not saved yet.";
    CannotTidy "cannot_tidy" Host 15 NOTE "Upkeep fails, such as a snapshot or the deletion of old data.";
    RetentionSuspended "retention_suspended" Other 0 NOTE "The clock has jumped ahead, so a node keeps history that looks too old.";
    CacheTooSmall "cache_too_small" Other 0 NOTE "A node's cache refuses pieces of projects, or drops some that a run still needs.";
    CannotPrepare "cannot_prepare" Other 0 NOTE "A worker can't make its copy of a project.";
    TaskBlocked "task_blocked" Other 15 NOTE "A worker's tasks can't start, because their folder or program does not answer.";
    CannotMeasure "cannot_measure" Host 20 NOTE "The program can't measure its process or its disk.";
    CannotAccept "cannot_accept" Host 15 PAGES "The program can't accept connections.";
    Impaired "impaired" Host 15 PAGES "A part of the program does not work.";
    FileUnusable "file_unusable" Credentials 15 PAGES "A changed certificate or token can't be used, so the old one stays.";
    ConfigRefused "config_refused" Other 15 NOTE "A changed config can't be used, so the old one stays.";
    HeldBack "held_back" Other 15 NOTE "A restored cluster assigns no tasks until an operator allows it.";
    ExportFailing "export_failing" Other 20 NOTE "The OpenTelemetry collector does not take what is exported.";
    CannotStartNode "cannot_start_node" Host 45 PAGES "A daemon would be unable to start a node of its host.";
    RepairHalted "repair_halted" Host 5 NOTE "A daemon can't write its audit log. It has its own alert for that.";
    AlertsUndelivered "alerts_undelivered" Other 5 PAGES "A daemon can't deliver its alerts to a receiver.";
    DeliveryFailed "delivery_failed" Other 0 NOTE "A daemon's last delivery failed, for a reason that may have passed.";
    MonitoringBroken "monitoring_broken" Cluster 45 PAGES "Calls to or from Prometheus, Alertmanager, a webhook or the monitor fail.";
    MonitorGone "monitor_gone" Cluster 45 NOTE "The monitor no longer answers a daemon. It has its own alert for that.";
    UnitDisabled "unit_disabled" Other 60 PAGES "A running unit would not be started at boot.";
    FilesChanged "files_changed" Host 60 PAGES "A program's next start would fail, or use other secrets or data.";
    BackupFailed "backup_failed" Cluster 60 PAGES "The nightly backup has failed, or its timer is off.";
}
