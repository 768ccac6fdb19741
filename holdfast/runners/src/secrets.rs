//! Keeps secrets out of the environment of every process that works on a project, because the project's hooks, filters
//! and tests may print the variables that they inherit.

use std::process::Command;

/// Variables that hold a token, a key or passwords. They belong to the worker, or to a node that was started in the
/// same environment.
const SECRET_VARIABLES: [&str; 10] = [
    "HOLDFAST_TOKEN",
    "HOLDFAST_TOKEN_FILE",
    "HOLDFAST_JWT_SECRET",
    "JWT_SECRET",
    "HOLDFAST_AUTH_USERS",
    "AUTH_USERS",
    "OTEL_EXPORTER_OTLP_HEADERS",
    "OTEL_EXPORTER_OTLP_TRACES_HEADERS",
    "OTEL_EXPORTER_OTLP_METRICS_HEADERS",
    "OTEL_EXPORTER_OTLP_LOGS_HEADERS",
];

/// What systemd tells the worker's own process. A test that inherits them would report as the worker's service.
const SYSTEMD_VARIABLES: [&str; 6] =
    ["NOTIFY_SOCKET", "WATCHDOG_USEC", "WATCHDOG_PID", "LISTEN_FDS", "LISTEN_PID", "LISTEN_FDNAMES"];

/// Variables with addresses, which may contain the login for a reverse proxy. A child gets them without the login.
const ADDRESS_VARIABLES: [&str; 3] = ["HOLDFAST_COORDINATORS", "HOLDFAST_MONITOR", "HOLDFAST_RECOVERY"];

/// Removes the secrets and systemd's variables from the environment that `command` inherits, and removes the logins
/// from the addresses.
pub fn withhold(command: &mut Command) -> &mut Command {
    for name in ADDRESS_VARIABLES {
        if let Some(given) = std::env::var(name).ok().filter(|given| given.contains('@')) {
            let addresses = program::input::list(&given).map(program::secrets::without_login);
            command.env(name, Vec::from_iter(addresses).join(","));
        }
    }
    SECRET_VARIABLES.iter().chain(&SYSTEMD_VARIABLES).fold(command, |command, name| command.env_remove(name))
}
