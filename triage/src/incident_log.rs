//! Logs one line when an incident opens, escalates or ends. Each line has the incident's id as its field `incident`, and a
//! span, so that a search of the traces finds an incident without a repair too.

use crate::fault::finding::Severity;
use otlp::context::IncidentScope;
use std::collections::BTreeMap;

/// An incident as an observer has it after a round.
#[derive(Debug, Clone, Copy)]
pub struct Standing<'a> {
    pub id: &'a str,
    /// The ids that it had before the observers agreed on one.
    pub former_ids: &'a [String],
    pub kind: &'a str,
    pub title: &'a str,
    pub nodes: &'a [String],
    pub severity: Severity,
    /// How many of its alerts fire.
    pub alerts: usize,
    pub has_ended: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Milestone {
    Opened,
    Renamed,
    Reopened,
    /// It has a higher severity than ever before, or another alert fires.
    Escalated,
    Ended,
}

impl Milestone {
    fn as_str(self) -> &'static str {
        match self {
            Milestone::Opened => "opened",
            Milestone::Renamed => "has a new id",
            Milestone::Reopened => "reopened",
            Milestone::Escalated => "escalated",
            Milestone::Ended => "ended",
        }
    }
}

/// What has been logged of an incident.
#[derive(Debug, Clone, Copy)]
struct Logged {
    highest_severity: Severity,
    alerts: usize,
    has_ended: bool,
}

/// One observer's lines about its incidents.
#[derive(Debug, Default)]
pub struct IncidentLog(BTreeMap<String, Logged>);

impl IncidentLog {
    /// A log for which these incidents are no news, because an earlier run of the program has logged them.
    pub fn knowing<'a>(incidents: impl IntoIterator<Item = Standing<'a>>) -> IncidentLog {
        let mut log = IncidentLog::default();
        log.advance(incidents);
        log
    }

    /// Logs what has changed since the last round. An incident that is not among these is forgotten.
    pub fn update<'a>(&mut self, incidents: impl IntoIterator<Item = Standing<'a>>) {
        for (milestone, incident) in self.advance(incidents) {
            let span = otlp::Export::installed().tracer().begin_rare("incident").map(|span| {
                span.with("holdfast.incident.id", incident.id.to_owned())
                    .with("holdfast.incident.title", incident.title.to_owned())
                    .with("holdfast.incident.step", milestone.as_str())
            });
            IncidentScope::new(incident.id, span.as_ref()).call(|| write_line(milestone, incident));
        }
    }

    fn advance<'a>(
        &mut self,
        incidents: impl IntoIterator<Item = Standing<'a>>,
    ) -> Vec<(Milestone, Standing<'a>)> {
        let before = std::mem::take(&mut self.0);
        let mut milestones = Vec::new();

        for incident in incidents {
            // The diagnosis may have joined two incidents, which then have one id.
            if self.0.contains_key(incident.id) {
                continue;
            }

            let mut reach = |milestone| milestones.push((milestone, incident));
            let under_former_id =
                incident.former_ids.iter().find_map(|id| before.get(id).filter(|it| !it.has_ended));
            let logged = match (before.get(incident.id), under_former_id) {
                (Some(logged), _) => *logged,
                (None, Some(logged)) => {
                    reach(Milestone::Renamed);
                    *logged
                }
                (None, None) => {
                    reach(Milestone::Opened);
                    Logged { highest_severity: incident.severity, alerts: 0, has_ended: false }
                }
            };

            if logged.has_ended && !incident.has_ended {
                reach(Milestone::Reopened);
            }
            if incident.severity > logged.highest_severity || incident.alerts > logged.alerts {
                reach(Milestone::Escalated);
            }
            if incident.has_ended && !logged.has_ended {
                reach(Milestone::Ended);
            }

            let highest_severity = logged.highest_severity.max(incident.severity);
            let now = Logged { highest_severity, alerts: incident.alerts, has_ended: incident.has_ended };
            self.0.insert(incident.id.to_owned(), now);
        }
        milestones
    }
}

fn write_line(milestone: Milestone, incident: Standing<'_>) {
    tracing::info!(
        kind = incident.kind,
        nodes = incident.nodes.join(","),
        severity = incident.severity.as_str(),
        alerts = incident.alerts,
        "incident {}: {}",
        milestone.as_str(),
        incident.title
    );
}

#[cfg(test)]
mod tests {
    use super::Milestone::*;
    use super::*;

    const WARNING: Standing<'static> = Standing {
        id: "disk_low-1",
        former_ids: &[],
        kind: "resource_exhaustion",
        title: "node-1 is low on disk space",
        nodes: &[],
        severity: Severity::Warning,
        alerts: 0,
        has_ended: false,
    };

    fn round(log: &mut IncidentLog, incident: Standing<'_>) -> Vec<Milestone> {
        log.advance([incident]).into_iter().map(|(milestone, _)| milestone).collect()
    }

    #[test]
    fn each_step_of_an_incident_is_logged_once() {
        let alerting = Standing { alerts: 1, ..WARNING };
        let critical = Standing { severity: Severity::Critical, ..alerting };
        let mut log = IncidentLog::default();

        for (incident, expected) in [
            (WARNING, &[Opened][..]),
            (WARNING, &[]),
            (alerting, &[Escalated]),
            (critical, &[Escalated]),
            (alerting, &[]),
            (critical, &[]),
            (Standing { has_ended: true, ..critical }, &[Ended]),
            (Standing { has_ended: true, ..WARNING }, &[]),
            (WARNING, &[Reopened]),
        ] {
            assert_eq!(round(&mut log, incident), expected, "{incident:?}");
        }
    }

    #[test]
    fn neither_a_new_id_nor_a_restart_opens_an_incident_again() {
        let mut log = IncidentLog::knowing([WARNING]);
        assert_eq!(round(&mut log, WARNING), []);
        let former_ids = [WARNING.id.to_owned()];
        assert_eq!(
            round(&mut log, Standing { id: "disk_low-0", former_ids: &former_ids, ..WARNING }),
            [Renamed]
        );
    }

    #[test]
    fn an_incident_that_was_over_before_it_was_known_has_both_lines() {
        assert_eq!(
            round(&mut IncidentLog::default(), Standing { has_ended: true, ..WARNING }),
            [Opened, Ended]
        );
    }
}
