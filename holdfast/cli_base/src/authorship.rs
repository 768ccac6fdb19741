//! Names who gives an order, and who gave one.

use crate::print;
use api::cluster::Maintenance;

/// The user of this command, as `user@host`.
pub fn author() -> String {
    let user = std::env::var("USER").or_else(|_| std::env::var("LOGNAME"));
    let user = user.unwrap_or_else(|_| format!("uid {}", rustix::process::getuid().as_raw()));
    let name = format!("{user}@{}", program::machine::host_name());
    name.chars().filter(|c| !c.is_control()).take(32).collect()
}

/// The words that follow "maintenance is on", such as ` since TIME, by USER`. Unknown parts are left out.
pub fn describe_since_and_by(state: &Maintenance) -> String {
    let since = state.since.map(|t| format!(" since {t}")).unwrap_or_default();
    let by = state.by.as_ref().map(|by| format!(", by {}", print::visible(by))).unwrap_or_default();
    format!("{since}{by}")
}
