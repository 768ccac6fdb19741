//! IO: asks the nodes for the load of the pools of workers, so that each round can add it to the history.
//!
//! The load is not part of a node's report, because it takes a pass over all workers and only the monitor needs it.

use crate::pages::cluster_lookup::LookupFailure;
use crate::shared::Shared;
use api::pool::Pools;
use std::sync::Arc;
use std::time::Duration;

/// The nodes' route, and the size limit of its answer.
pub(crate) const PATH: &str = "/api/pools";
pub(crate) const MAX_BYTES: usize = 8 << 20;
/// The shortest pause between two requests.
const MIN_PAUSE: Duration = Duration::from_secs(1);
/// The pause while the nodes run a release that lacks the route.
const UNSUPPORTED_PAUSE: Duration = Duration::from_secs(30);

/// Keeps [`Shared::unrecorded_pools`] filled, until it is dropped.
pub(crate) async fn follow(shared: Arc<Shared>) {
    loop {
        let mut pause = shared.interval.max(MIN_PAUSE);

        // Without a leader no task starts, however many workers there are. That time must leave a gap.
        if let Some(model) = shared.latest_model()
            && model.view.leader.is_some()
        {
            match shared.reader.ask_any::<Pools>(&model, PATH, MAX_BYTES).await.outcome {
                Ok(answer) => *shared.unrecorded_pools.lock() = Some(answer.value),
                Err(LookupFailure::Unsupported) => pause = pause.max(UNSUPPORTED_PAUSE),
                Err(LookupFailure::Unknown | LookupFailure::Nobody) => {}
            }
        }
        tokio::time::sleep(pause).await;
    }
}
