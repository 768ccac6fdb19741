//! The table of reasons, which are the kinds of conditions. A new reason needs only a row here, because observers
//! display the message and remedy that each condition carries.

use api::condition::Area;
use std::time::Duration;

macro_rules! reasons {
    ($($reason:ident {
        name: $name:literal,
        area: $area:ident,
        patience_seconds: $patience_seconds:literal,
        needs_operator: $needs_operator:literal,
        headline: $headline:literal,
        meaning: $meaning:literal,
    })*) => {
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
                match self { $(Reason::$reason => $needs_operator,)* }
            }

            /// What it means, in a sentence.
            pub const fn meaning(self) -> &'static str {
                match self { $(Reason::$reason => $meaning,)* }
            }

            /// What has happened to these programs, as a sentence without its full stop.
            pub fn headline(self, programs: &[String]) -> String {
                let template = match self { $(Reason::$reason => $headline,)* };
                crate::headline::fill(template, "PROGRAM", programs, "a program")
            }

            /// The reason of that name; none if only a later release knows it.
            pub fn parse(name: &str) -> Option<Reason> {
                Reason::ALL.iter().copied().find(|reason| reason.as_str() == name)
            }
        }
    };
}

reasons! {
    WaitingForFile {
        name: "waiting_for_file",
        area: Start,
        patience_seconds: 0,
        needs_operator: true,
        headline: "PROGRAM can't start, because a file is missing",
        meaning: "A file that the config names does not exist.",
    }
    WaitingForVolume {
        name: "waiting_for_volume",
        area: Start,
        patience_seconds: 0,
        needs_operator: true,
        headline: "PROGRAM can't start, because the data volume is not mounted",
        meaning: "The file system of the data directory is not mounted.",
    }
    WaitingForAddress {
        name: "waiting_for_address",
        area: Start,
        patience_seconds: 0,
        needs_operator: true,
        headline: "PROGRAM can't start, because the host does not have the IP address in the config",
        meaning: "The host lacks the address to listen at.",
    }
    StartRefused {
        name: "start_refused",
        area: Start,
        patience_seconds: 0,
        needs_operator: true,
        headline: "PROGRAM can't start",
        meaning: "A node that was stopped on purpose ended with an error at its next start, or its program can't start.",
    }
    SecretDiffers {
        name: "secret_differs",
        area: Credentials,
        patience_seconds: 0,
        needs_operator: false,
        headline: "PROGRAM and another node have different cluster secrets",
        meaning: "A peer has another cluster secret, or none.",
    }
    NotJoined {
        name: "not_joined",
        area: Cluster,
        patience_seconds: 15,
        needs_operator: true,
        headline: "PROGRAM [has|have] no data, and can't join the cluster yet",
        meaning: "A node without data can neither join a cluster nor create one.",
    }
    Cloned {
        name: "cloned",
        area: Other,
        patience_seconds: 5,
        needs_operator: true,
        headline: "A second copy of a node is running, and keeps calling PROGRAM",
        meaning: "A second process calls with a member's identity.",
    }
    PeerRefused {
        name: "peer_refused",
        area: Cluster,
        patience_seconds: 20,
        needs_operator: false,
        headline: "PROGRAM [keeps|keep] refusing a node that is not allowed in the cluster",
        meaning: "A node keeps calling that may not take part.",
    }
    WorkerRefused {
        name: "worker_refused",
        area: Credentials,
        patience_seconds: 0,
        needs_operator: true,
        headline: "PROGRAM [refuses|refuse] a worker's token",
        meaning: "A worker keeps calling without a valid token.",
    }
    DaemonRefused {
        name: "daemon_refused",
        area: Credentials,
        patience_seconds: 0,
        needs_operator: false,
        headline: "PROGRAM [refuses|refuse] a recovery daemon's token",
        meaning: "A recovery daemon keeps calling without a valid token.",
    }
    HandshakeFails {
        name: "handshake_fails",
        area: Credentials,
        patience_seconds: 0,
        needs_operator: true,
        headline: "PROGRAM can't complete the TLS handshake with a worker's host",
        meaning: "TLS handshakes from a missing worker's address keep failing.",
    }
    ClientRefused {
        name: "client_refused",
        area: Credentials,
        patience_seconds: 0,
        needs_operator: true,
        headline: "PROGRAM [keeps|keep] refusing a client",
        meaning: "At least half of a client's attempts to submit work are refused.",
    }
    LoginRefused {
        name: "login_refused",
        area: Credentials,
        patience_seconds: 0,
        needs_operator: false,
        headline: "PROGRAM [keeps|keep] refusing a user who has logged in",
        meaning: "At least half of a logged-in user's attempts to submit work are refused.",
    }
    NameUnresolved {
        name: "name_unresolved",
        area: Cluster,
        patience_seconds: 20,
        needs_operator: false,
        headline: "PROGRAM can't resolve [its own host name|their own host names]",
        meaning: "The node can't resolve its own name.",
    }
    CannotFetch {
        name: "cannot_fetch",
        area: Cluster,
        patience_seconds: 20,
        needs_operator: true,
        headline: "PROGRAM can't catch up, because the download of a snapshot fails",
        meaning: "The node can't get a snapshot from its peers.",
    }
    CallsFail {
        name: "calls_fail",
        area: Cluster,
        patience_seconds: 20,
        needs_operator: false,
        headline: "PROGRAM can't get through to the cluster",
        meaning: "The cluster does not answer a worker, or refuses its calls.",
    }
    WorkerIdTaken {
        name: "worker_id_taken",
        area: Other,
        patience_seconds: 20,
        needs_operator: false,
        headline: "Two worker processes use the same id",
        meaning: "Two worker processes have one id.",
    }
    CannotSave {
        name: "cannot_save",
        area: Host,
        patience_seconds: 15,
        needs_operator: true,
        headline: "PROGRAM can't write a file",
        meaning: "A file can't be written.",
    }
    DatabaseDeleted {
        name: "database_deleted",
        area: Host,
        patience_seconds: 15,
        needs_operator: true,
        headline: "The database file of PROGRAM was deleted while it was in use",
        meaning: "A node's open database was deleted, and is not saved yet.",
    }
    CannotTidy {
        name: "cannot_tidy",
        area: Host,
        patience_seconds: 15,
        needs_operator: false,
        headline: "PROGRAM can't write a snapshot or delete old data",
        meaning: "Upkeep fails, such as a snapshot or the deletion of old data.",
    }
    RetentionSuspended {
        name: "retention_suspended",
        area: Other,
        patience_seconds: 0,
        needs_operator: false,
        headline: "PROGRAM [has|have] stopped deleting old history, because the clock jumped ahead",
        meaning: "The clock has jumped ahead, so a node keeps history that looks too old.",
    }
    CacheTooSmall {
        name: "cache_too_small",
        area: Other,
        patience_seconds: 0,
        needs_operator: false,
        headline: "PROGRAM [has|have] too little cache for the files that test runs upload",
        meaning: "A node's cache refuses pieces of projects, or drops some that a run still needs.",
    }
    CannotPrepare {
        name: "cannot_prepare",
        area: Other,
        patience_seconds: 0,
        needs_operator: false,
        headline: "PROGRAM can't set up the files for a test run",
        meaning: "A worker can't make its copy of a project.",
    }
    TaskBlocked {
        name: "task_blocked",
        area: Other,
        patience_seconds: 15,
        needs_operator: false,
        headline: "PROGRAM can't start tasks, because a folder or a program does not answer",
        meaning: "A worker's tasks can't start, because their folder or program does not answer.",
    }
    CannotMeasure {
        name: "cannot_measure",
        area: Host,
        patience_seconds: 20,
        needs_operator: false,
        headline: "PROGRAM can't measure memory or disk space",
        meaning: "The program can't measure its process or its disk.",
    }
    CannotAccept {
        name: "cannot_accept",
        area: Host,
        patience_seconds: 15,
        needs_operator: true,
        headline: "PROGRAM can't accept connections",
        meaning: "The program can't accept connections.",
    }
    Impaired {
        name: "impaired",
        area: Host,
        patience_seconds: 15,
        needs_operator: true,
        headline: "A part of PROGRAM has stopped working",
        meaning: "A part of the program does not work.",
    }
    FileUnusable {
        name: "file_unusable",
        area: Credentials,
        patience_seconds: 15,
        needs_operator: true,
        headline: "PROGRAM can't use a new certificate or token",
        meaning: "A changed certificate or token can't be used, so the old one stays.",
    }
    ConfigRefused {
        name: "config_refused",
        area: Other,
        patience_seconds: 15,
        needs_operator: false,
        headline: "PROGRAM can't use the changed config",
        meaning: "A changed config can't be used, so the old one stays.",
    }
    HeldBack {
        name: "held_back",
        area: Other,
        patience_seconds: 15,
        needs_operator: false,
        headline: "The restored cluster runs no task until you end its maintenance",
        meaning: "A restored cluster assigns no tasks until an operator allows it.",
    }
    ExportFailing {
        name: "export_failing",
        area: Other,
        patience_seconds: 20,
        needs_operator: false,
        headline: "PROGRAM can't export to the OpenTelemetry collector",
        meaning: "The OpenTelemetry collector does not take what is exported.",
    }
    CannotStartNode {
        name: "cannot_start_node",
        area: Host,
        patience_seconds: 45,
        needs_operator: true,
        headline: "If a node crashed, PROGRAM could not restart it",
        meaning: "A daemon would be unable to start a node of its host.",
    }
    RepairHalted {
        name: "repair_halted",
        area: Host,
        patience_seconds: 5,
        needs_operator: false,
        headline: "PROGRAM can't write the audit log, so [it repairs|they repair] nothing",
        meaning: "A daemon can't write its audit log. It has its own alert for that.",
    }
    AlertsUndelivered {
        name: "alerts_undelivered",
        area: Other,
        patience_seconds: 5,
        needs_operator: true,
        headline: "PROGRAM can't deliver alerts",
        meaning: "A daemon can't deliver its alerts to a receiver.",
    }
    DeliveryFailed {
        name: "delivery_failed",
        area: Other,
        patience_seconds: 0,
        needs_operator: false,
        headline: "PROGRAM could not deliver the last alert",
        meaning: "A daemon's last delivery failed, for a reason that may have passed.",
    }
    MonitoringBroken {
        name: "monitoring_broken",
        area: Cluster,
        patience_seconds: 45,
        needs_operator: true,
        headline: "PROGRAM can't get through to a part of the monitoring",
        meaning: "Calls to or from Prometheus, Alertmanager, a webhook or the monitor fail.",
    }
    MonitorBlind {
        name: "monitor_blind",
        area: Cluster,
        patience_seconds: 45,
        needs_operator: true,
        headline: "the monitor reaches no node, although a recovery daemon does",
        meaning: "The monitor answers a daemon, but gets no report from the nodes that the daemon sees.",
    }
    MonitorGone {
        name: "monitor_gone",
        area: Cluster,
        patience_seconds: 45,
        needs_operator: false,
        headline: "PROGRAM can't reach the monitor",
        meaning: "The monitor no longer answers a daemon. It has its own alert for that.",
    }
    UnitDisabled {
        name: "unit_disabled",
        area: Other,
        patience_seconds: 60,
        needs_operator: true,
        headline: "PROGRAM would not be started after a reboot",
        meaning: "A running unit would not be started at boot.",
    }
    FilesChanged {
        name: "files_changed",
        area: Host,
        patience_seconds: 60,
        needs_operator: true,
        headline: "A restart of PROGRAM would go wrong, because a file has changed",
        meaning: "A program's next start would fail, or use other secrets or data.",
    }
    BackupFailed {
        name: "backup_failed",
        area: Cluster,
        patience_seconds: 60,
        needs_operator: true,
        headline: "The nightly backup has failed, or its timer is off",
        meaning: "The nightly backup has failed, or its timer is off.",
    }
}
