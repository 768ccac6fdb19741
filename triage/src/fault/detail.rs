//! PURE. What a detector has seen, as values, for the parts of the diagnosis that act on it.
//!
//! A finding's evidence is text for people, and no code reads it. If code needs a fact about a finding, for example to
//! choose an instruction, that fact gets a variant here.

use crate::Cause;
use api::report::ReachedLimit;
use program::units::bytes;
use std::fmt;

/// What is known of a finding beyond its cause and its nodes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Detail {
    #[default]
    None,
    /// A node uses more of a resource than the observer's limit allows.
    Shortage(Usage),
    /// A node's disk has room, but its user's quota is used up.
    Quota,
    /// Submissions are refused at this limit of the cluster.
    Limit(ReachedLimit),
    /// Tasks wait while no worker runs, and none is known that could take them.
    NoWorker,
    /// Tasks wait for workers that were stopped in good order.
    WorkersStopped,
    /// Tasks wait for these workers, which were lost.
    WorkersLost(Vec<String>),
    /// These workers are no longer held, but still report the trouble that they have had. The incident only cools.
    WorkersReleased(Vec<String>),
    /// The busy workers say that their calls to the nodes fail.
    WorkersCutOff,
    /// The runs of this project stay red. That is for its developers, and no part of any other incident.
    RedProject(String),
    /// A link has been interrupted several times, which shows packet loss.
    Interruptions,
    /// Only the link between two nodes is broken.
    OneLink,
    /// Writes keep missing the latency objective.
    SlowWrites,
    /// A node's start makes no progress in this stage.
    StalledStart(api::start::StartStage),
    /// The finding was adopted from the monitor, and is about conditions with this reason.
    AdoptedCondition { reason: String },
    /// The finding was stored without a cause. This cause was guessed from its evidence, and gives it its title.
    Resembles(Cause),
    /// The nodes refuse a worker or a daemon, which may be why it is missing.
    Refused { reason: program::condition::Reason },
    /// What the hosts know about how the nodes' processes ended.
    LastWords(Vec<api::last_words::LastWords>),
    /// Kubernetes does not run the nodes' pods. The view has the reasons.
    Pod,
}

impl Detail {
    /// Whether the detail says why the fault happened. Operators who were alerted before that was known should be told.
    pub fn explains_cause(&self) -> bool {
        match self {
            Detail::Refused { .. } | Detail::Pod => true,
            Detail::LastWords(words) => {
                words.iter().any(|words| words.exit.out_of_memory || words.program.is_some())
            }
            _ => false,
        }
    }

    /// Merges in the detail of another finding of the same incident.
    pub(crate) fn join(&mut self, other: &Detail) {
        if let (Detail::LastWords(own), Detail::LastWords(others)) = (&mut *self, other) {
            own.extend_from_slice(others);
        }

        // The first detail stays, unless the other is a quota: advice to free space would not help that node.
        if *self == Detail::None || *other == Detail::Quota {
            self.clone_from(other);
        }
    }
}

/// How much of a resource a node uses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Usage {
    Disk {
        used_permille: u32,
        free_bytes: u64,
    },
    /// The share of the memory of its host or container.
    Memory {
        used_permille: u32,
    },
    /// Its memory, compared with its `max_memory_mb`.
    AllowedMemory {
        used_bytes: u64,
        limit_bytes: u64,
    },
    Descriptors {
        open: u64,
        most: u64,
    },
    /// The share of the time in which it waits for a processor.
    Cpu {
        waiting_percent: u32,
    },
}

/// Converts percent to tenths of a percent, so that a [`Usage`] holds only integers and can be `Eq`.
pub(crate) fn permille(percent: f64) -> u32 {
    (percent * 10.0).round() as u32
}

impl fmt::Display for Usage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let percent = |permille: u32| f64::from(permille) / 10.0;
        match *self {
            Usage::Disk { used_permille, free_bytes } => {
                write!(f, "disk {:.1} % used, {} free", percent(used_permille), bytes(free_bytes))
            }
            Usage::Memory { used_permille } => write!(f, "memory {:.1} % used", percent(used_permille)),
            Usage::AllowedMemory { used_bytes, limit_bytes } => {
                write!(f, "memory {} of {} (max_memory_mb) used", bytes(used_bytes), bytes(limit_bytes))
            }
            Usage::Descriptors { open, most } => write!(f, "{open} of {most} file descriptors open"),
            Usage::Cpu { waiting_percent } => write!(f, "it waits for CPU {waiting_percent} % of the time"),
        }
    }
}
