//! `holdfast incidents`: lists and shows the incidents that the monitor has recorded.
//!
//! Other commands also parse times with [`to_monitor_time`].

use crate::id_prefix;
use cli_base::monitor::MonitorArgs;
use cli_base::style::Tone;
use cli_base::{CliError, print};
use program::units::Span;
use serde::Deserialize;
use serde_json::Value;
use std::collections::BTreeSet;

/// What to read.
#[derive(Debug, clap::Subcommand)]
pub enum IncidentsCommand {
    /// List incidents, the newest first.
    List {
        #[command(flatten)]
        monitor: MonitorArgs,
        /// How far back: a duration such as 24h or 7d, or a time.
        #[arg(long, default_value = "7d", value_name = "WHEN")]
        since: String,
        /// The most incidents to list.
        #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u16).range(1..=1000))]
        limit: u16,
    },
    /// Print one incident as Markdown, the draft of a postmortem.
    Show {
        #[command(flatten)]
        monitor: MonitorArgs,
        /// Its id or the start of it, from `incidents list` or `repair status`.
        id: String,
    },
}

/// Converts a time, or a duration that means "this long ago", into the form that the monitor accepts.
pub fn to_monitor_time(when: &str) -> Result<String, String> {
    /// Smaller numbers are durations whose unit was forgotten, not Unix times.
    const LEAST_UNIX_SECONDS: f64 = 100_000.0;

    if let Ok(number) = when.parse::<f64>()
        && number > 0.0
        && number < LEAST_UNIX_SECONDS
    {
        return Err(format!("it needs a unit, such as {when}h"));
    }
    if let Some(time) = when.strip_suffix(" UTC") {
        return Ok(format!("{}Z", time.replace(' ', "T")));
    }

    match crate::repair::parse_seconds(when) {
        Ok(ago) => Ok(format!("-{ago}s")),
        // The monitor parses any other form itself.
        Err(_) => Ok(when.to_owned()),
    }
}

/// Whether `when` is a date, or a date and a time, without a time zone.
fn lacks_zone(when: &str) -> bool {
    when.contains('-')
        && when.parse::<jiff::civil::DateTime>().is_ok()
        && when.parse::<jiff::Timestamp>().is_err()
}

/// Tells the user that a time without a zone is read as UTC, because operators often mean their local time.
pub fn note_zone(times: &[&str]) {
    if let Some(time) = times.iter().find(|time| lacks_zone(time)) {
        print::say(&format!("{time} is read as UTC; for another zone, add its offset, such as +09:00"));
    }
}

/// One incident in the monitor's list.
#[derive(Deserialize)]
struct Row {
    id: String,
    title: String,
    started_at: jiff::Timestamp,
    ended_at: Option<jiff::Timestamp>,
    outcome: String,
    /// Whether the fault has gone away, but may still return.
    #[serde(default)]
    is_cooling: bool,
    seconds_without_writes: f64,
    /// For how long during the incident the monitor did not know whether tasks were accepted.
    unobserved_seconds: f64,
    /// The durations as text. None if the monitor is of an earlier release.
    shown: Option<Durations>,
}

/// An incident's durations as the monitor's pages word them.
#[derive(Deserialize)]
struct Durations {
    lasted: String,
    without_writes: String,
}

impl Row {
    fn tone(&self) -> Tone {
        if self.ended_at.is_some() { Tone::Plain } else { Tone::Bad }
    }

    /// Formats the durations for a monitor that sends only the numbers.
    fn computed_durations(&self) -> Durations {
        let lasted = self.ended_at.map(|end| Span::from(end.duration_since(self.started_at).unsigned_abs()));
        // The monitor may have missed a pause while it was not observing. And a time that rounds to 0 s does not show
        // that writes never paused.
        let is_lower_bound = self.unobserved_seconds > 0.0 || self.seconds_without_writes < 0.5;
        let at_least = if is_lower_bound { " or more" } else { "" };
        Durations {
            lasted: print::or_dash(lasted),
            without_writes: format!("{:.0} s{at_least}", self.seconds_without_writes),
        }
    }

    fn cells(self) -> [String; 6] {
        let Durations { lasted, without_writes } = match self.shown {
            Some(shown) => shown,
            None => self.computed_durations(),
        };
        [
            self.started_at.strftime("%Y-%m-%d %H:%M:%S").to_string(),
            self.title,
            lasted,
            without_writes,
            if self.is_cooling { "cooling".to_owned() } else { self.outcome.replace('_', " ") },
            self.id,
        ]
        .map(|cell| print::visible(&cell))
    }
}

impl IncidentsCommand {
    /// Runs the command, and returns the exit code.
    pub async fn run(self) -> Result<u8, CliError> {
        match self {
            IncidentsCommand::Show { monitor, id } => show_by_prefix(&monitor, &id).await?,
            IncidentsCommand::List { monitor, since, limit } => list(&monitor, &since, limit).await?,
        }
        Ok(0)
    }
}

/// Prints the incident with this id or, if the monitor knows none, the only incident whose id begins with it.
async fn show_by_prefix(monitor: &MonitorArgs, id: &str) -> Result<(), CliError> {
    match show(monitor, id).await {
        Err(unknown @ CliError::NotSo(_)) => {
            let ids = ids_beginning(monitor, id).await?;
            let full_id = id_prefix::only_match(id, &ids, unknown)?;
            show(monitor, &full_id).await
        }
        shown => shown,
    }
}

async fn list(monitor: &MonitorArgs, since: &str, limit: u16) -> Result<(), CliError> {
    let from = to_monitor_time(since).map_err(|why| CliError::Usage(format!("--since {since}: {why}")))?;
    note_zone(&[&from]);

    let query = [("from", from), ("limit", limit.to_string())];
    let answer = monitor.get_json(&["api", "history", "incidents"], &query).await?;
    let rows = Vec::<Row>::deserialize(&answer["incidents"]).map_err(|error| monitor.read_error(error))?;
    if rows.len() == usize::from(limit) {
        print::say("there may be more: raise --limit");
    }

    if monitor.json {
        print::json(&answer);
    } else if rows.is_empty() {
        print::out(&format!("no incident is on record (--since {since})"));
    } else {
        let header = ["STARTED (UTC)", "INCIDENT", "LASTED", "NO WRITES", "OUTCOME", "ID"];
        let outcome_column = 4;
        print::table_of_states(header, outcome_column, rows.into_iter().map(|row| (row.tone(), row.cells())));
    }
    Ok(())
}

/// The first id of this incident that begins with `prefix`, ignoring case. The ids of its repairs count too.
fn matching_id(incident: &Value, prefix: &str) -> Option<String> {
    let prefix = prefix.to_lowercase();
    let repair_ids = incident["repair_ids"].as_array().into_iter().flatten();
    let mut ids = std::iter::once(&incident["id"]).chain(repair_ids).filter_map(Value::as_str);
    ids.find(|id| id.to_lowercase().starts_with(&prefix)).map(str::to_owned)
}

/// Prints the incident with exactly this id.
async fn show(monitor: &MonitorArgs, id: &str) -> Result<(), CliError> {
    if monitor.json {
        print::json(&monitor.get_json(&["api", "incidents", id], &[]).await?);
    } else {
        let text = monitor.get(&["incidents", id, "postmortem.md"], &[]).await?;
        for line in text.lines() {
            print::verbatim(&print::visible(line));
        }
    }
    Ok(())
}

/// The ids that begin with `prefix`, one for each incident, among the open incidents and the newest 1,000.
async fn ids_beginning(monitor: &MonitorArgs, prefix: &str) -> Result<BTreeSet<String>, CliError> {
    let range = [("from", "-3650d".to_owned()), ("limit", "1000".to_owned())];
    let past = monitor.get_json(&["api", "history", "incidents"], &range).await?;
    let open = monitor.get_json(&["api", "incidents"], &[]).await.unwrap_or_default();

    let mut ids = BTreeSet::new();
    for answer in [&past, &open] {
        let incidents = answer["incidents"].as_array().into_iter().flatten();
        ids.extend(incidents.filter_map(|incident| matching_id(incident, prefix)));
    }
    Ok(ids)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_is_read_in_the_forms_that_operators_type() {
        let read = ["1h30m", "1w", "now", "1798332365", "2026-12-27 00:46:40 UTC"]
            .map(|when| to_monitor_time(when).unwrap());
        assert_eq!(read, ["-5400s", "-604800s", "now", "1798332365", "2026-12-27T00:46:40Z"]);
        assert!(to_monitor_time("12").unwrap_err().contains("12h"));
        assert!(["2026-12-27 02:00", "2026-12-27"].into_iter().all(lacks_zone));
        assert!(
            !["2026-12-27 02:00+09:00", "2026-12-27T02:00:00Z", "-5400s", "20261227"]
                .into_iter()
                .any(lacks_zone)
        );
    }
}
