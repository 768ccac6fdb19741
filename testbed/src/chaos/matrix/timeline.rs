//! What a trial saw. Times are seconds since the run began, so that trials and the control cluster can be compared.

use crate::load::WriteOutcomes;
use serde::Deserialize;
use std::collections::BTreeSet;
use std::fmt;

/// An incident of the monitor, a plan of the daemon, or a record of its audit.
#[derive(Debug, Clone, Default, PartialEq, Deserialize)]
#[serde(default)]
pub struct Incident {
    /// Empty for an incident that is only news, of which the monitor keeps no record.
    #[serde(deserialize_with = "text_or_null")]
    pub id: String,
    pub kind: String,
    /// Programs from before `/api/incidents` name only the kind.
    pub cause: Option<String>,
    pub nodes: Vec<String>,
    pub severity: String,
    pub summary: String,
    pub evidence: Vec<String>,
    pub instruction: String,
    pub command: Option<String>,
    pub needs_operator: bool,
    pub standing: String,
}

fn text_or_null<'de, D: serde::Deserializer<'de>>(text: D) -> Result<String, D::Error> {
    Option::deserialize(text).map(Option::unwrap_or_default)
}

impl Incident {
    /// True if it is news, and nothing to act on.
    pub fn is_info(&self) -> bool {
        self.severity == "info"
    }
}

impl fmt::Display for Incident {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let cause = self.cause.as_ref().map_or(String::new(), |cause| format!("/{cause}"));
        write!(f, "{}{cause} [{}]", self.kind, self.nodes.join(" "))
    }
}

/// What monitor and daemon said at one moment.
#[derive(Debug, Clone, Default)]
pub struct Sample {
    pub at_s: f64,
    pub state: String,
    pub headline: String,
    pub incidents: Vec<Incident>,
    pub plans: Vec<Incident>,
}

impl Sample {
    /// The monitor's incidents above info.
    pub fn alarms(&self) -> impl Iterator<Item = &Incident> {
        self.incidents.iter().filter(|incident| !incident.is_info())
    }
}

/// One submission of the client.
#[derive(Debug, Clone)]
pub struct Write {
    pub sent_s: f64,
    pub ended_s: f64,
    pub error: Option<String>,
}

/// What one node has been, in its own words.
#[derive(Debug, Clone, Default)]
pub struct Lives {
    pub processes: BTreeSet<String>,
    pub identities: BTreeSet<String>,
    /// As leader, it counted fewer than three voters.
    pub lost_a_voter: bool,
    /// A containment kept leadership away from it.
    pub was_sidelined: bool,
}

#[derive(Debug, Default)]
pub struct Timeline {
    /// In the order in which they ended.
    pub writes: Vec<Write>,
    pub told: WriteOutcomes,
    pub samples: Vec<Sample>,
    pub lives: [Lives; 3],
    /// What the trial did, and how the nodes' roles changed.
    pub events: Vec<(f64, String)>,
}

impl Timeline {
    pub fn sent_between(&self, from_s: f64, to_s: f64) -> impl Iterator<Item = &Write> {
        self.writes.iter().filter(move |write| (from_s..to_s).contains(&write.sent_s))
    }

    /// The 99th percentile of the acknowledged writes that were sent in this time, by nearest rank.
    pub fn p99_s(&self, from_s: f64, to_s: f64) -> f64 {
        let acknowledged = self.sent_between(from_s, to_s).filter(|write| write.error.is_none());
        let mut took: Vec<f64> = acknowledged.map(|write| write.ended_s - write.sent_s).collect();
        took.sort_by(f64::total_cmp);
        took.get((took.len() * 99).div_ceil(100).saturating_sub(1)).copied().unwrap_or_default()
    }

    /// Start and end of every stretch of at least `least_s` without an acknowledgement.
    pub fn gaps(&self, least_s: f64) -> Vec<(f64, f64)> {
        let acknowledged = self.writes.iter().filter(|write| write.error.is_none());
        let moments: Vec<f64> = acknowledged.chain(self.writes.last()).map(|write| write.ended_s).collect();
        moments.windows(2).map(|pair| (pair[0], pair[1])).filter(|(from, to)| to - from >= least_s).collect()
    }

    /// For people: the writes of each second, and every change. Times count from `zero_s`.
    pub fn text(&self, zero_s: f64) -> String {
        let mut lines = self.events.clone();
        for second in
            self.writes.chunk_by(|a, b| (a.ended_s - zero_s).floor() == (b.ended_s - zero_s).floor())
        {
            let errors: Vec<&str> = second.iter().filter_map(|write| write.error.as_deref()).collect();
            let slowest_ms =
                second.iter().map(|write| write.ended_s - write.sent_s).fold(0.0, f64::max) * 1e3;
            let (ok, failed, error) =
                (second.len() - errors.len(), errors.len(), errors.last().unwrap_or(&""));
            lines.push((
                second[0].ended_s,
                format!("client: {ok} ok, {failed} failed, slowest {slowest_ms:.0} ms {error}"),
            ));
        }
        let brief = |i: &Incident| {
            format!(
                "{i} {}{}{}",
                i.severity,
                i.standing,
                if i.needs_operator { ", needs an operator" } else { "" }
            )
        };
        let gist =
            |s: &Sample| (s.state.clone(), s.incidents.iter().chain(&s.plans).map(brief).collect::<Vec<_>>());
        for sample in self.samples.chunk_by(|a, b| gist(a) == gist(b)).map(|same| &same[0]) {
            lines.push((sample.at_s, format!("headline: {}: {}", sample.state, sample.headline)));
            for (who, list) in [("monitor", &sample.incidents), ("daemon", &sample.plans)] {
                let line = |i: &Incident| {
                    format!("  {who}: {}: {} {}", brief(i), i.evidence.join("; "), i.instruction)
                };
                lines.extend(list.iter().map(|incident| (sample.at_s, line(incident))));
            }
        }
        lines.sort_by(|a, b| a.0.total_cmp(&b.0));
        lines.iter().map(|(at_s, line)| format!("{:7.2} {line}\n", at_s - zero_s)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_incident_without_a_record_is_read() {
        let incident: Incident = serde_json::from_str(r#"{"id": null, "severity": "info"}"#).unwrap();
        assert!(incident.id.is_empty() && incident.is_info());
    }
}
