//! Accounts for the time that the client spends before it starts a run, which the cluster can't see.

use api::timeline::Part;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// A request that takes this long was held up by an outage.
const LATE_ANSWER: Duration = Duration::from_secs(1);

/// A stopwatch. Each *lap* is the time since the previous one, and is charged to a part.
pub struct LeadIn {
    lap_began: Instant,
    parts: BTreeMap<Part, Duration>,
}

impl LeadIn {
    pub fn since(began: Instant) -> LeadIn {
        LeadIn { lap_began: began, parts: BTreeMap::new() }
    }

    /// Charges the lap to `part`.
    pub fn lap(&mut self, part: Part) {
        self.charge(part, Duration::MAX);
    }

    /// Charges a lap that has only waited for an answer of the cluster.
    pub fn lap_of_request(&mut self) {
        let is_late = self.lap_began.elapsed() >= LATE_ANSWER;
        self.lap(if is_late { Part::Outages } else { Part::Other });
    }

    /// Charges at most `limit` of the lap to `part`, and leaves the rest to the next charge.
    pub fn charge(&mut self, part: Part, limit: Duration) {
        let charged = self.lap_began.elapsed().min(limit);
        *self.parts.entry(part).or_default() += charged;
        self.lap_began += charged;
    }

    /// The value of the run's label [`api::timeline::LEAD_IN_LABEL`].
    pub fn label(&self) -> String {
        let seconds = self.parts.iter().map(|(part, time)| (*part, time.as_millis() as f64 / 1e3));
        serde_json::to_string(&BTreeMap::from_iter(seconds)).unwrap_or_default()
    }
}
