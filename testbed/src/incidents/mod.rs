//! What an operator hears when something happens: whole incidents against the shipped rules and routes, in a real
//! Prometheus and Alertmanager.
//!
//! `chaos incidents` makes each on real processes ([`scene`]), and writes down what people were sent ([`pager`]). A test of
//! the routes alone divides their durations by one number ([`time_scale`]).

pub mod pager;
pub mod scene;
pub mod time_scale;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Incident {
    pub name: &'static str,
    /// What happens, as the table says it.
    pub what: &'static str,
}

const fn incident(name: &'static str, what: &'static str) -> Incident {
    Incident { name, what }
}

pub const ALL: [Incident; 14] = [
    incident("leader-dead", "the leader's process is killed and stays down"),
    incident("leader-repaired", "the leader's process is killed, and the recovery daemon starts it again"),
    incident("no-workers", "both workers are killed while tasks wait"),
    incident("missing-label", "8 tasks want a label that no worker has"),
    incident("disk-filling", "the disk of a node is 88 % full"),
    incident("stuttering", "a follower runs for 10 ms of every 2.5 s"),
    incident("monitor-dead", "the monitor is killed a minute after a node, which stays down"),
    incident("backlog", "tasks come twice as fast as workers can end them"),
    incident("failing-worker", "one of three workers fails every task"),
    incident("quorum-lost", "two of three coordinators are killed and stay down"),
    incident("crash-loop", "a node is killed every 45 s and started again each time"),
    incident("disk-full", "the disk of a node is full of foreign files"),
    incident("invalid-config", "a node is killed, and its config is invalid"),
    incident("all-dead", "repairs are paused, and all coordinators are killed"),
];
