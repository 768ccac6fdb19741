//! PURE. The verdict as series, so that alerts and dashboards say what the pages say.

use super::Row;
use crate::pages::PageModel;
use api::metrics::{MONITOR_OPEN_INCIDENT, MONITOR_VERDICT};
use monitor_observe::report::shorten;
use monitor_observe::{Incident, Severity};
use program::text::without_markup;

/// The most characters of a label that holds a sentence.
const MAX_TEXT_CHARS: usize = 1_000;

/// Alerts copy these labels into notifications.
fn text(sentence: &str) -> String {
    without_markup(&shorten(sentence, MAX_TEXT_CHARS))
}

/// One row for the headline, and one for each open incident.
pub fn rows(model: &PageModel) -> Vec<Row> {
    let verdict = model.verdict();
    let (service, next_step) = (&verdict.service, verdict.next_step.as_deref().unwrap_or_default());
    let labels = vec![service.state.as_str().to_owned(), text(&service.headline), text(next_step)];
    let open = model.incidents.iter().filter(|incident| incident.finding.severity > Severity::Info);
    let headline = (MONITOR_VERDICT.name, labels, u64::from(verdict.needs_operator()));
    open.map(|incident| row(model, incident)).chain([headline]).collect()
}

fn row(model: &PageModel, incident: &Incident) -> Row {
    let finding = &incident.finding;
    let labels = vec![
        model.record_of(finding).map(|record| record.id.clone()).unwrap_or_default(),
        finding.kind.as_str().to_owned(),
        finding.cause.as_str().to_owned(),
        finding.nodes.join(","),
        finding.severity.as_str().to_owned(),
        incident.stops_service.to_string(),
        text(&incident.summary),
        text(&incident.impact),
        text(&model.repair_status(incident)),
        text(&incident.instruction),
    ];
    (MONITOR_OPEN_INCIDENT.name, labels, u64::from(incident.needs_operator))
}
