//! PURE. Is there an order of these operations on one task that explains what every client was told?
//!
//! An operation takes effect at one moment between its call and its answer. One whose outcome was never
//! reported may take effect at any moment after its call, or never. The search is that of Wing and Gong, with
//! a memory of what was tried (Lowe): the operations of one task are few, so that it ends soon.

use std::collections::HashSet;

/// A task's state, as far as these operations can tell.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum State {
    /// It has not been submitted.
    Absent,
    Pending,
    Cancelled,
}

/// What a client asked, and was told.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    /// Submitted; `created` says whether the answer was that it is new.
    Submit {
        /// New, or known before.
        created: bool,
    },
    /// Cancelled; none if the cluster refused since the task was in this state.
    Cancel {
        /// The state that forbade it.
        refused_in: Option<State>,
    },
    /// Put back into the queue, likewise.
    Retry {
        /// The state that forbade it.
        refused_in: Option<State>,
    },
    Read {
        seen: State,
    },
    /// A write without an answer.
    Unknown {
        /// What it does if it takes effect, by the state before.
        write: Write,
    },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Write {
    Submit,
    /// Of a task that waits.
    Cancel,
    /// Of a task that was cancelled.
    Retry,
}

impl Write {
    fn applied_to(self, state: State) -> State {
        match (self, state) {
            (Write::Submit, State::Absent) | (Write::Retry, State::Cancelled) => State::Pending,
            (Write::Cancel, State::Pending) => State::Cancelled,
            (_, unchanged) => unchanged,
        }
    }
}

/// One operation, with the microseconds of its call and its answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Operation {
    pub action: Action,
    /// When it was sent.
    pub called_us: u64,
    /// When the answer was there.
    pub answered_us: u64,
}

impl Operation {
    fn is_unknown(&self) -> bool {
        matches!(self.action, Action::Unknown { .. })
    }

    /// The state after it, if it can take effect in `state`.
    fn applied_to(&self, state: State) -> Option<State> {
        let write = |write: Write, refused_in: Option<State>| match refused_in {
            Some(in_state) => (state == in_state).then_some(state),
            None => Some(write.applied_to(state)).filter(|after| *after != state),
        };
        match self.action {
            Action::Submit { created: true } => write(Write::Submit, None),
            Action::Submit { created: false } => (state != State::Absent).then_some(state),
            Action::Cancel { refused_in } => write(Write::Cancel, refused_in),
            Action::Retry { refused_in } => write(Write::Retry, refused_in),
            Action::Read { seen } => (state == seen).then_some(state),
            Action::Unknown { write } => Some(write.applied_to(state)),
        }
    }
}

/// Whether such an order exists; the task is absent in the beginning.
pub fn is_linearizable(operations: &[Operation]) -> bool {
    let mut done = vec![false; operations.len()];
    explain(operations, &mut done, State::Absent, &mut HashSet::new())
}

fn explain(
    operations: &[Operation],
    done: &mut Vec<bool>,
    state: State,
    tried: &mut HashSet<(Vec<bool>, State)>,
) -> bool {
    let open = || operations.iter().enumerate().filter(|(at, _)| !done[*at]);
    // Whatever comes next was called before the first of the others was answered.
    let Some(first_answer) =
        open().filter(|(_, operation)| !operation.is_unknown()).map(|(_, o)| o.answered_us).min()
    else {
        return true;
    };
    if !tried.insert((done.clone(), state)) {
        return false;
    }
    let next: Vec<(usize, State)> = open()
        .filter(|(_, operation)| operation.called_us <= first_answer)
        .filter_map(|(at, operation)| Some((at, operation.applied_to(state)?)))
        .collect();
    next.into_iter().any(|(at, after)| {
        done[at] = true;
        let explained = explain(operations, done, after, tried);
        done[at] = false;
        explained
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn all(operations: &[(Action, u64, u64)]) -> bool {
        let operation = |&(action, called_us, answered_us)| Operation { action, called_us, answered_us };
        is_linearizable(&operations.iter().map(operation).collect::<Vec<_>>())
    }

    const NEW: Action = Action::Submit { created: true };
    const CANCEL: Action = Action::Cancel { refused_in: None };

    fn read(seen: State) -> Action {
        Action::Read { seen }
    }

    #[test]
    fn operations_at_the_same_time_may_come_in_any_order() {
        assert!(all(&[(NEW, 0, 10), (read(State::Absent), 5, 6), (read(State::Pending), 5, 7)]));
        assert!(all(&[(NEW, 0, 10), (CANCEL, 5, 8), (read(State::Cancelled), 9, 12)]));
    }

    #[test]
    fn a_stale_read_has_no_place() {
        assert!(!all(&[(NEW, 0, 10), (read(State::Absent), 11, 12)]));
        assert!(!all(&[(NEW, 0, 10), (CANCEL, 11, 20), (read(State::Pending), 21, 22)]));
        assert!(!all(&[(NEW, 0, 30), (read(State::Pending), 5, 6), (read(State::Absent), 7, 8)]));
    }

    #[test]
    fn what_was_done_twice_has_no_place() {
        assert!(!all(&[(NEW, 0, 10), (NEW, 11, 20)]));
        assert!(!all(&[(NEW, 0, 10), (CANCEL, 11, 20), (CANCEL, 12, 21)]));
    }

    #[test]
    fn a_write_without_an_answer_may_come_late_or_never() {
        let lost = Action::Unknown { write: Write::Submit };
        assert!(all(&[(lost, 0, 5), (read(State::Absent), 10, 11), (read(State::Pending), 20, 21)]));
        assert!(all(&[(lost, 0, 5), (read(State::Absent), 10, 11)]));
        assert!(!all(&[(lost, 10, 15), (read(State::Pending), 1, 2)]), "never before its call");
        assert!(!all(&[(lost, 0, 5), (read(State::Pending), 6, 7), (read(State::Absent), 8, 9)]));
    }
}
