//! Wakes the owner thread, but only for inputs that it waits for.
//!
//! A lone write spends most of its time in context switches. So an input that lets the thread do nothing new stays in
//! the inbox until the next turn, which the next tick brings at the latest. The thread does not spin before it sleeps,
//! because that takes a core from the threads that it waits for.

use parking_lot::{Condvar, Mutex};
use std::time::Instant;

/// A set of kinds of inputs.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Kinds(u8);

impl Kinds {
    pub(super) const NONE: Kinds = Kinds(0);
    /// Inputs that always need a turn at once, such as the messages of peers.
    pub(super) const URGENT: Kinds = Kinds(1);
    /// The requests of clients.
    pub(super) const REQUESTS: Kinds = Kinds(2);
    /// The log writer's progress.
    pub(super) const DURABLE: Kinds = Kinds(4);
    /// The applier's progress.
    pub(super) const APPLIED: Kinds = Kinds(8);

    /// This set, with `more` added if `condition` holds.
    pub(super) fn and_if(self, condition: bool, more: Kinds) -> Kinds {
        if condition { Kinds(self.0 | more.0) } else { self }
    }

    pub(super) fn overlaps(self, other: Kinds) -> bool {
        self.0 & other.0 != 0
    }
}

#[derive(Default)]
pub(super) struct Bell {
    state: Mutex<State>,
    rung: Condvar,
}

#[derive(Default)]
struct State {
    /// What was queued since the last wait ended.
    arrived: Kinds,
    /// What the thread waits for. Empty while it is awake.
    awaited: Kinds,
}

impl Bell {
    /// Announces an input. It must be in its queue already.
    pub(super) fn ring(&self, kind: Kinds) {
        let mut state = self.state.lock();
        state.arrived.0 |= kind.0;
        let is_awaited = state.awaited.overlaps(kind);
        drop(state);

        if is_awaited {
            self.rung.notify_one();
        }
    }

    /// Sleeps until `deadline`, unless an awaited input arrives or has arrived since the last wait. The caller then
    /// reads the queues.
    pub(super) fn wait(&self, awaited: Kinds, deadline: Instant) {
        let mut state = self.state.lock();
        state.awaited = awaited;
        self.rung.wait_while_until(&mut state, |state| !state.arrived.overlaps(awaited), deadline);
        *state = State::default();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    const NEVER: Duration = Duration::from_secs(3_600);

    #[test]
    fn an_input_from_before_the_wait_ends_it() {
        let bell = Bell::default();
        let deadline = Instant::now() + NEVER;

        bell.ring(Kinds::APPLIED);
        bell.wait(Kinds::URGENT.and_if(true, Kinds::APPLIED), deadline);

        assert!(Instant::now() < deadline);
    }

    #[test]
    fn an_input_that_is_not_awaited_waits_for_the_deadline() {
        let bell = Bell::default();
        let deadline = Instant::now() + Duration::from_millis(20);

        bell.ring(Kinds::APPLIED);
        bell.wait(Kinds::URGENT.and_if(false, Kinds::APPLIED), deadline);

        assert!(Instant::now() >= deadline);
    }

    #[test]
    fn no_ring_is_lost_between_two_threads() {
        let (there, back) = (Bell::default(), Bell::default());
        let deadline = Instant::now() + NEVER;

        std::thread::scope(|scope| {
            scope.spawn(|| {
                for _ in 0..2_000 {
                    there.wait(Kinds::URGENT, deadline);
                    back.ring(Kinds::URGENT);
                }
            });
            for _ in 0..2_000 {
                there.ring(Kinds::URGENT);
                back.wait(Kinds::URGENT, deadline);
            }
        });

        assert!(Instant::now() < deadline);
    }
}
