//! PURE. Remembers each task's *place*: the trace context of the command that submitted or reopened the task.
//!
//! Every node learns the place from that command's log entry, so a new leader knows it too. Places are kept in memory
//! only, and are not part of the state machine or of snapshots. After a restart, replaying the log restores them. A
//! task that was submitted before the last snapshot continues without a trace.

use otlp::Context;
use std::collections::{BTreeMap, HashMap, HashSet};

/// The most tasks whose places are kept. Beyond this number, the oldest places are forgotten.
pub const MAX_TASKS: usize = 65_536;

/// The places of unfinished tasks. Each [`TaskPlaces::put`] gives its task the next *serial*, a number that starts at 1.
#[derive(Debug, Default)]
pub struct TaskPlaces {
    /// Each task's serial and place, by the task's id.
    by_id: HashMap<String, (u64, Context)>,
    /// Each task's id, by its serial.
    by_serial: BTreeMap<u64, String>,
    last_serial: u64,
    /// The first serial that [`TaskPlaces::take_overdue`] has not covered yet.
    first_unreported: u64,
}

impl TaskPlaces {
    /// Whether no task has a place.
    pub fn is_empty(&self) -> bool {
        self.by_id.is_empty()
    }

    /// The place that a task came from.
    pub fn get(&self, task_id: &str) -> Option<Context> {
        self.by_id.get(task_id).map(|(_, place)| *place)
    }

    /// Records that a task was submitted or reopened at this place.
    pub fn put(&mut self, task_id: &str, place: Context) {
        self.remove(task_id);
        if self.by_id.len() >= MAX_TASKS
            && let Some((_, oldest)) = self.by_serial.pop_first()
        {
            self.by_id.remove(&oldest);
        }
        self.last_serial += 1;
        self.by_id.insert(task_id.to_owned(), (self.last_serial, place));
        self.by_serial.insert(self.last_serial, task_id.to_owned());
    }

    /// The serial of the latest task, to be passed to [`TaskPlaces::take_overdue`] later.
    pub fn last_serial(&self) -> u64 {
        self.last_serial
    }

    /// Returns one unfinished task of each trace, among the tasks up to `through_serial` that no earlier call covered.
    pub fn take_overdue(&mut self, through_serial: u64) -> Vec<(String, Context)> {
        let unreported = self.by_serial.range(self.first_unreported..);
        let mut traces = HashSet::new();
        let mut overdue = Vec::new();
        for (_, task_id) in unreported.take_while(|(serial, _)| **serial <= through_serial) {
            let Some(place) = self.get(task_id) else { continue };
            let is_first_of_trace = traces.insert(place.trace);
            if is_first_of_trace {
                overdue.push((task_id.clone(), place));
            }
        }

        self.first_unreported = through_serial + 1;
        overdue
    }

    /// Forgets a task's place.
    pub fn remove(&mut self, task_id: &str) {
        if let Some((serial, _)) = self.by_id.remove(task_id) {
            self.by_serial.remove(&serial);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use otlp::{SpanId, TraceId};

    fn place(number: u64) -> Context {
        Context { trace: TraceId::from(1), span: SpanId::from(number) }
    }

    #[test]
    fn the_newest_place_counts_and_the_oldest_task_is_forgotten() {
        let mut places = TaskPlaces::default();
        (0..MAX_TASKS as u64).for_each(|n| places.put(&format!("t{n}"), place(n + 1)));
        places.put("t0", place(7_777_777));
        assert_eq!(places.get("t0"), Some(place(7_777_777)), "put again, it is the youngest");
        places.put("new", place(5));
        assert_eq!((places.get("t1"), places.get("t2")), (None, Some(place(3))));
        assert_eq!((places.by_id.len(), places.by_serial.len()), (MAX_TASKS, MAX_TASKS));
        places.remove("t2");
        places.remove("t2");
        assert_eq!((places.by_id.len(), places.by_serial.len()), (MAX_TASKS - 1, MAX_TASKS - 1));
    }

    #[test]
    fn a_trace_with_unfinished_tasks_is_overdue_once() {
        let of = |trace: u128| Context { trace: TraceId::from(trace), span: SpanId::from(1) };
        let mut places = TaskPlaces::default();
        for (id, trace) in [("finished", 1), ("a", 2), ("b", 2)] {
            places.put(id, of(trace));
        }
        let mark = places.last_serial();
        places.put("later", of(3));
        places.remove("finished");
        assert_eq!(places.take_overdue(mark), [("a".to_owned(), of(2))]);
        assert_eq!(places.take_overdue(mark), []);
        assert_eq!(places.take_overdue(places.last_serial()), [("later".to_owned(), of(3))]);
    }
}
