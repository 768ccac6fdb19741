//! PURE. Which log lines are stored: those around an incident, within a budget.

use super::NodeLine;
use api::name::one_line;
use std::collections::VecDeque;

/// Lines that wait for an incident that has yet to be confirmed.
const WAITING_LINES: usize = 300;
/// Lines that may be stored after an incident began or ended. The last part is kept for warnings and errors.
const BUDGET_LINES: usize = 1_000;
const GRAVE_LINES: usize = 400;
const LINE_CHARS: usize = 500;
const LINE_FIELDS: usize = 12;

#[derive(Debug, Default)]
pub(super) struct LogCapture {
    waiting: VecDeque<NodeLine>,
    spent: usize,
}

impl LogCapture {
    pub(super) fn renew_budget(&mut self) {
        self.spent = 0;
    }

    /// Takes in new lines, and returns those to store.
    pub(super) fn take(&mut self, lines: Vec<NodeLine>, in_incident: bool) -> Vec<NodeLine> {
        self.waiting.extend(lines.into_iter().map(bounded));
        if !in_incident {
            self.waiting.drain(..self.waiting.len().saturating_sub(WAITING_LINES));
            return Vec::new();
        }
        let fits = |kept: &NodeLine| {
            let fits = self.spent + if kept.line.level == "INFO" { GRAVE_LINES } else { 0 } < BUDGET_LINES;
            self.spent += usize::from(fits);
            fits
        };
        self.waiting.drain(..).filter(fits).collect()
    }
}

fn bounded(mut kept: NodeLine) -> NodeLine {
    let line = &mut kept.line;
    line.message = one_line(&line.message, LINE_CHARS);
    line.fields = line
        .fields
        .iter()
        .take(LINE_FIELDS)
        .map(|(key, value)| (key.clone(), one_line(value, LINE_CHARS)))
        .collect();
    kept
}
