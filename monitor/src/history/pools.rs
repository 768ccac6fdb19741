//! PURE. The load of the pools of workers as samples, and what those samples say about a range of time.
//!
//! A pool's series has the pool's name where other series have a node's. The series of all pools together have no
//! name. So the tables are those that earlier releases read, and such a release just never asks for these metrics.

use super::Answer;
use super::metric::{self, Metric};
use super::sample::{Sample, Value};
use api::pool::{MAX_POOLS, PoolLoad, Pools};
use serde::Serialize;
use std::collections::BTreeMap;

/// The metrics that are stored for each pool.
pub const METRICS: [&Metric; 5] = [
    &metric::POOL_SLOTS,
    &metric::POOL_USED,
    &metric::POOL_FULL,
    &metric::POOL_SLOT_WAIT,
    &metric::POOL_OTHER_WAIT,
];

/// A shorter wait is no reason to change anything.
pub const NOTABLE_WAIT_MS: f64 = 5_000.0;
/// A pool is too small if tasks wait for its slots for this share of the time.
const OFTEN_PERCENT: f64 = 25.0;

/// The samples of each pool, and of all together. There are none in maintenance, when the slots are idle on purpose.
pub fn samples(pools: &Pools) -> Vec<Sample> {
    if pools.maintenance {
        return Vec::new();
    }

    let named = pools.pools.iter().take(MAX_POOLS).map(|(name, load)| (Some(name), load));
    let mut samples = Vec::new();
    for (name, load) in named.chain([(None, &pools.total)]) {
        for (metric, value) in METRICS.into_iter().zip(values(load)) {
            samples.push(Sample { metric, node: name.cloned(), peer: None, value: Value::Number(value) });
        }
    }
    samples
}

/// The values of [`METRICS`], in their order.
fn values(load: &PoolLoad) -> [f64; 5] {
    [
        load.slots as f64,
        load.used_slots as f64,
        if load.waiting_for_slot.tasks > 0 { 100.0 } else { 0.0 },
        load.waiting_for_slot.longest_ms as f64,
        load.waiting_otherwise.longest_ms as f64,
    ]
}

/// How a pool was used during a range of time.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize)]
pub struct PoolUse {
    /// The average share of the slots that were in use. `None` if the pool had no slots.
    pub used_percent: Option<f64>,
    /// The share of the time in which some task waited for a slot.
    pub full_percent: f64,
    pub longest_wait_for_slot_ms: f64,
    pub longest_other_wait_ms: f64,
}

/// Whether a pool needs more workers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Need {
    /// Tasks often waited for a slot.
    More,
    /// Tasks seldom waited for a slot, but then for long.
    MoreAtPeaks,
    /// Tasks waited for long only while slots were free.
    NotSlots,
    Enough,
}

impl PoolUse {
    /// Reads the use of the pool of that name, or of all pools together. `None` if nothing was recorded.
    pub fn of(answer: &Answer, pool: Option<&str>) -> Option<PoolUse> {
        let of = |metric: &Metric| points(answer, pool, metric);
        // A pool may exist for only a part of a step.
        let sum = |metric: &Metric| of(metric).iter().map(|point| point.mean * point.weight).sum::<f64>();
        let highest = |metric: &Metric| of(metric).iter().map(|point| point.max).fold(0.0, f64::max);

        let samples: f64 = of(&metric::POOL_FULL).iter().map(|point| point.weight).sum();
        if samples == 0.0 {
            return None;
        }

        let slots = sum(&metric::POOL_SLOTS);
        Some(PoolUse {
            used_percent: (slots > 0.0).then(|| 100.0 * sum(&metric::POOL_USED) / slots),
            full_percent: sum(&metric::POOL_FULL) / samples,
            longest_wait_for_slot_ms: highest(&metric::POOL_SLOT_WAIT),
            longest_other_wait_ms: highest(&metric::POOL_OTHER_WAIT),
        })
    }

    /// The use of each pool that has a sample, by name.
    pub fn of_each(answer: &Answer) -> BTreeMap<&str, PoolUse> {
        let one_for_each = answer.series.iter().filter(|series| series.metric.name == metric::POOL_FULL.name);
        let names = one_for_each.filter_map(|series| series.node.as_deref());
        names.filter_map(|name| Some((name, PoolUse::of(answer, Some(name))?))).collect()
    }

    pub fn need(&self) -> Need {
        // A run keeps only a few batches in the queue, so each may wait briefly although the pool is far too small.
        // The share of the time therefore counts before the length of the waits.
        if self.full_percent >= OFTEN_PERCENT {
            Need::More
        } else if self.longest_wait_for_slot_ms >= NOTABLE_WAIT_MS {
            Need::MoreAtPeaks
        } else if self.longest_other_wait_ms >= NOTABLE_WAIT_MS {
            Need::NotSlots
        } else {
            Need::Enough
        }
    }
}

/// The points of one metric for the pool of that name, or for all pools together.
pub fn points<'a>(answer: &'a Answer, pool: Option<&str>, metric: &Metric) -> &'a [super::Point] {
    let mut of_metric = answer.series.iter().filter(|series| series.metric.name == metric.name);
    of_metric.find(|series| series.node.as_deref() == pool).map_or(&[], |series| &series.points)
}
