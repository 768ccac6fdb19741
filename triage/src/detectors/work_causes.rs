//! Which cause each of the leader's setbacks has, and which workers a cause blames.

use super::bad_worker::bad_workers;
use super::worker_held;
use crate::{Cause, ClusterView};
use api::outcome::{Outcome, Scope, Setback};
use std::collections::BTreeSet;

impl ClusterView {
    /// The setbacks that have this cause as their label, the worst first.
    pub(crate) fn setbacks(&self, cause: Cause) -> impl Iterator<Item = &Setback> {
        let all = self.trends().into_iter().flat_map(|trends| &trends.setbacks);
        all.filter(move |setback| self.label_of(setback) == cause)
    }

    /// The workers that an incident with this cause blames.
    pub(crate) fn workers_named_by(&self, cause: Cause) -> BTreeSet<&String> {
        let of_workers = self.setbacks(cause).filter(|setback| setback.scope == Scope::Workers);
        let mut named = BTreeSet::from_iter(of_workers.flat_map(|setback| &setback.names));

        match cause {
            Cause::BadWorker => named.extend(bad_workers(self).iter().map(|bad| &bad.worker_id)),
            Cause::WorkerHeld => {
                named.extend(worker_held::held(self).into_iter().flat_map(|held| held.keys()))
            }
            Cause::WorkerKeepsCrashing => {
                named.extend(self.crashing_workers().iter().map(|it| &it.worker_id))
            }
            _ => {}
        }
        named
    }

    fn label_of(&self, setback: &Setback) -> Cause {
        // The leader may have other evidence against the same workers. That is one incident, which has both.
        let listed = self.work_health().into_iter().flat_map(|work| &work.bad_workers);
        let listed_ids = BTreeSet::from_iter(listed.map(|bad| &bad.worker_id));
        let are_listed_as_bad = listed_ids == BTreeSet::from_iter(&setback.names);

        match setback.scope {
            Scope::Workers if setback.is_fault || are_listed_as_bad => Cause::BadWorker,
            Scope::Workers => Cause::WorkersDiffer,
            Scope::Test if setback.outcome == Outcome::Overdue => Cause::TestHangs,
            Scope::Test => Cause::TestFlaky,
            _ => Cause::RunsFailing,
        }
    }
}
