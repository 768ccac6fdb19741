//! Finds the local stack that `holdfast up` has started.

use crate::connection::Addresses;
use stack::layout::NodePlace;
use stack::record::Record;
use stack::registry;
use std::path::PathBuf;

/// The addresses of the running stack.
pub fn addresses() -> Option<Addresses> {
    registry::running().map(addresses_of)
}

/// The addresses of each running stack, the newest first.
pub fn all_addresses() -> Vec<Addresses> {
    registry::all_running().map(addresses_of).collect()
}

fn addresses_of(Record { layout, .. }: Record) -> Addresses {
    let nodes: Vec<String> = layout.node_places().iter().map(NodePlace::address).collect();
    Addresses {
        coordinators: nodes.join(","),
        recovery: Some(format!("127.0.0.1:{}", layout.recovery_port())),
        monitor: Some(layout.monitor_url("")),
    }
}

/// The token file of the local stack whose recovery daemon listens at `address`, if it has one.
pub fn recovery_token_file(address: &str) -> Option<PathBuf> {
    let listens = |record: &Record| address == format!("127.0.0.1:{}", record.layout.recovery_port());
    let Record { layout, .. } = registry::all_running().find(listens)?;
    Some(stack::observability::token_file(&layout)).filter(|file| file.is_file())
}
