//! The tests of the whole product. They are one program, because each further one costs seconds to compile and link.

mod access;
mod aged;
mod alerts;
mod balancers;
mod changes;
mod clocks;
mod code_rules;
mod commands;
mod compose;
mod conditions;
mod dashboards;
mod docs;
mod drills;
mod dry_runs;
mod events;
mod exposure;
mod failpoints;
mod five_questions;
mod full_disk;
mod graceful_stop;
mod grafana;
mod guide;
mod hostile;
mod incidents;
mod injectors;
mod install;
mod kills;
mod leadership;
mod lessons;
mod local_stack;
mod measurements;
mod members;
mod metric_names;
mod metrics;
mod node_calls;
mod node_names;
mod nodes;
mod observability;
mod operation;
mod operator;
mod orders;
mod package;
mod pager;
mod pieces;
mod promises;
mod queries;
mod rated_counters;
mod rebuilds;
mod recover;
mod regions;
mod remedies;
mod repairs;
mod runs;
mod safeguards;
mod samples;
mod secrets;
mod sent_files;
mod service;
mod setups;
mod slo;
mod slow_clients;
mod stale_config;
mod storage;
mod suites;
mod systemd;
mod traces;
mod upgrade;
mod verdicts;

/// An output that is full, so that every write to it blocks, and its other end.
fn unread_output() -> (std::os::fd::OwnedFd, std::os::unix::net::UnixStream) {
    let (mut output, reader) = std::os::unix::net::UnixStream::pair().unwrap();
    output.set_nonblocking(true).unwrap();
    while std::io::Write::write(&mut output, &[b'x'; 4096]).is_ok() {}
    output.set_nonblocking(false).unwrap();
    (output.into(), reader)
}

/// For requests whose answer matters and whose speed does not. `wait::http` gives up after two seconds.
fn patient_http() -> reqwest::Client {
    client::http::builder().timeout(std::time::Duration::from_secs(30)).build().unwrap()
}
