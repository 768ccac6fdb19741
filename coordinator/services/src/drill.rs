//! The drill that was announced to this node. An announcement expires unless it is repeated.

use api::condition::LIFETIME;
use api::drill::Drill;
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Instant;

/// The newest announcement, and when it came.
#[derive(Clone, Default)]
pub struct AnnouncedDrill(Arc<Mutex<Option<(Drill, Instant)>>>);

impl AnnouncedDrill {
    /// Keeps an announcement, unless it is a delayed message about a drill that is known to have ended.
    pub fn receive(&self, drill: Drill) {
        let mut newest = self.0.lock();
        let has_ended = newest.as_ref().is_some_and(|(known, _)| known.id == drill.id && known.is_over);
        if !has_ended {
            *newest = Some((drill, Instant::now()));
        }
    }

    /// The drill that is under way.
    pub fn current(&self) -> Option<Drill> {
        let (drill, at) = self.0.lock().clone()?;
        (!drill.is_over && at.elapsed() < LIFETIME).then_some(drill)
    }
}
