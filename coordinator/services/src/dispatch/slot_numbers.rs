//! Gives a batch the slot numbers of the worker that it goes to.
//!
//! A client numbers the slots of all workers. In a large fleet it stores that table once, as `slots` in the run's
//! `origin`. Workers of every release look for their numbers in the batch's context, so the leader puts them there.

use api::fleet::CONTEXT_VARIABLE;
use api::run::TestBatch;
use serde::Deserialize;
use serde_json::value::{RawValue, to_raw_value};
use std::collections::BTreeMap;

#[derive(Deserialize)]
struct Origin<'a> {
    #[serde(borrow)]
    slots: BTreeMap<String, &'a RawValue>,
}

/// Returns the batch's config with the worker's numbers, or `None` if the run's `origin` has none for it.
pub(super) fn add_to(config: &RawValue, origin: &str, worker_id: &str) -> Option<Box<RawValue>> {
    let origin: Origin = serde_json::from_str(origin).ok()?;
    let own_slots = to_raw_value(&BTreeMap::from([origin.slots.get_key_value(worker_id)?])).ok()?;

    let mut batch: TestBatch = serde_json::from_str(config.get()).ok()?;
    let variable = batch.env.get_mut(CONTEXT_VARIABLE)?;
    let mut context: BTreeMap<&str, &RawValue> = serde_json::from_str(variable).ok()?;
    context.insert("slots", &own_slots);
    *variable = serde_json::to_string(&context).ok()?;
    to_raw_value(&batch).ok()
}
